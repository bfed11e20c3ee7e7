//! Writes the commands that move an edit to where kubeadm looks for it, so that each upgrade writes it again.

use engine::problem::{Advice, Remedy};
use serde_json::{Value as Json, json};

use crate::components::configuration::ConfigurationKind;
use crate::document::merge;
use crate::host::quote::quoted;

/// The patches directory in kubeadm's documentation.
pub(crate) const USUAL_PATCHES: &str = "/etc/kubernetes/patches";

/// Returns the commands that add the edits of all nodes to a configuration of the cluster.
pub(crate) fn for_all_nodes(kind: &ConfigurationKind, edits: &Json) -> Advice {
    let mut document = json!({ "kind": kind.name });
    merge(&mut document, edits);
    let file = format!("{}-edits.json", kind.map);
    let write = format!("printf %s {} > {file}", quoted(&document.to_string()));

    let upload = Remedy::run("std/kubeadm-config", &[("from", &file), ("omitted", "keep")]);
    let text = format!("add the edits to the {}: `{write}`, then `{}`", kind.name, upload.line(""));
    Advice::with_remedies(&text, vec![Remedy::Shell { command: write }, upload])
}

/// Returns the commands that keep a kubelet setting of some nodes in a patch.
pub(crate) fn kubelet_patch(patches: Option<&str>, field: &str, value: &Json) -> Advice {
    let directory = patches.unwrap_or(USUAL_PATCHES).trim_end_matches('/');
    let file = quoted(&format!("{directory}/kubeletconfiguration-{field}+merge.json"));
    let patch = quoted(&json!({ field: value }).to_string());
    let text = format!(
        "on these nodes, keep it in a patch: `sudo mkdir -p {} && printf %s {patch} | sudo tee {file}`",
        quoted(directory)
    );
    if patches.is_some() {
        return text.into();
    }
    let text = format!("{text}. Create that directory on the control plane nodes too, and add ");
    Advice::new(&text, Remedy::set("patches", directory), "")
}
