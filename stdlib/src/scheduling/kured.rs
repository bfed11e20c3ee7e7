//! Finds kured, which drains and reboots nodes on its own.

use engine::problem::Finding;
use k8s_openapi::api::apps::v1::DaemonSet;

use crate::api::{self, images_of, without_tag};
use crate::finding::ADDON;

/// Warns about kured, which reboots nodes: a second control plane node may be away during the upgrade of another one. kured waits while its lock is taken.
/// <https://kured.dev/docs/operation/#disabling-reboots>
pub(crate) fn reboots(set: &DaemonSet) -> Option<Finding> {
    const LOCK: &str = "weave.works/kured-node-lock";
    let program = |image: &String| without_tag(image).rsplit('/').next() == Some("kured");
    let is_held = || api::annotation(&set.metadata, LOCK).is_some_and(|lock| lock.contains("\"manual\""));
    if !images_of(&set.spec.template).any(program) || is_held() {
        return None;
    }
    let namespace = api::namespace(&set.metadata);
    let name = api::name(&set.metadata);
    let annotate = format!("kubectl -n {namespace} annotate daemonset {name} {LOCK}");
    let text = "kured may reboot a node while another one is being upgraded";
    let hint = format!(
        "take its lock during the upgrade: `{annotate}='{{\"nodeID\":\"manual\"}}'`, and release it afterward: `{annotate}-`"
    );
    Some(ADDON.at("kured", text).with_hint(hint))
}
