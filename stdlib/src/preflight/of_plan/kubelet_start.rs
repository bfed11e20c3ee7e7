//! Whether the kubelet of a node can start again. It reads its settings only at its start, so a node
//! can work for months with settings that no longer work.

use dsl::value::Version;
use engine::inventory::{Inventory, Node};
use runtime::yaml::{self, YamlDialect};

use super::swap;
use crate::checks::Findings;
use crate::components::settings::{self, KubeletSettings, PathContent};
use crate::container_runtime::configuration;
use crate::finding::{BROKEN_CONFIGURATION, KUBELET_TOO_NEW, NOT_ENABLED, SWAP};
use crate::host::facts::{self, FactQuery, HostFacts, NamedCommand};
use crate::host::facts::{SWAPS, has_swap};
use crate::host::{failure, rancher, systemd};

const KUBELET_START: NamedCommand = ("kubelet start", "systemctl show kubelet -p LoadState,ExecStartPre");
const INSTALLED: NamedCommand = ("installed kubelet", "kubelet --version");

/// Returns whether a node has a kubelet with its own unit. k3s and RKE2 contain theirs, and allow swap.
pub(super) fn has_own_kubelet(node: &Node) -> bool {
    node.kubelet.is_some() && !node.outside_cluster && rancher::distribution(node).is_none()
}

/// Returns the commands that [`kubelet`] needs.
pub(crate) fn queries() -> Vec<FactQuery> {
    facts::queries(&[SWAPS, KUBELET_START])
}

/// Returns the commands that [`installed_version`] and the checks of the runtime need.
pub(super) fn other_queries(node: &Node) -> Vec<FactQuery> {
    let mut queries = Vec::new();
    // Only packages are updated without a person.
    if has_own_kubelet(node) && node.programs.is_empty() {
        queries.extend(facts::queries(&[INSTALLED]));
    }
    queries.extend(configuration::queries(node));
    queries
}

/// Reports the reasons why a kubelet does not start.
pub(crate) fn kubelet(kubelet: &KubeletSettings, findings: &mut Findings) {
    let facts = &kubelet.facts;
    let node = &facts.node.name;
    if has_swap(facts) && !swap::is_harmless(kubelet) {
        let text = "swap is on, and the kubelet will not start with it (failSwapOn)";
        let hint = "run `swapoff -a` on the node, and remove swap from /etc/fstab";
        findings.refuse(SWAP.on(node, text).with_hint(hint));
    }
    if !has_own_kubelet(&facts.node) {
        return;
    }

    if systemd::property(facts.of(KUBELET_START.0), "LoadState") == "masked" {
        let text = "the kubelet service is masked, so it cannot restart";
        findings.refuse(NOT_ENABLED.on(node, text).with_hint("run `systemctl unmask kubelet` on the node"));
    }

    let path = kubelet.path(PathContent::Configuration);
    if kubelet.files.iter().any(|(file, _)| *file == path) {
        return;
    }
    let text = facts.of(&path);
    // A kubelet in a container can have its file at another path than the node.
    let is_needed = kubelet.flag("config") == Some(settings::usual("kubelet", PathContent::Configuration));
    // The kubelet accepts a key that appears twice, as kubectl does.
    let problem = match yaml::documents(text, YamlDialect::Kubeconfig) {
        Err(why) => format!("is not valid YAML: {}", failure::printable(&why.message)),
        Ok(_) if is_needed && text.trim().is_empty() => "is missing or empty".to_string(),
        Ok(_) => return,
    };
    let text = format!("the kubelet cannot restart, because {path} {problem}");
    let hint = "fix the file; `kubeadm upgrade node phase kubelet-config` regenerates it from the cluster";
    findings.refuse(BROKEN_CONFIGURATION.on(node, text).with_hint(hint));
}

/// Returns whether the unit of a kubelet turns swap off before each start.
pub(super) fn turns_swap_off(facts: &HostFacts) -> bool {
    facts.of(KUBELET_START.0).contains("swapoff")
}

/// Reports a kubelet that was installed, but has not run yet. A restart would upgrade the node.
pub(super) fn installed_version(facts: &HostFacts, cluster: &Inventory, findings: &mut Findings) {
    let node = &facts.node;
    let installed =
        facts.of(INSTALLED.0).split_whitespace().last().and_then(|word| word.parse::<Version>().ok());
    let (Some(installed), Some(running)) = (installed, &node.kubelet) else { return };
    if installed.release() == running.release() {
        return;
    }

    let text = format!(
        "kubelet {running} is running, but {installed} is installed and takes over at the next restart"
    );
    match node.apiserver.as_ref().or(cluster.version.as_ref()) {
        Some(server) if installed.minor() > server.minor() => {
            let text = format!("{text}; it is newer than the API server ({server})");
            let hint = "upgrade the cluster first, or reinstall the running version and hold the package";
            findings.refuse(KUBELET_TOO_NEW.on(&node.name, text).with_hint(hint));
        }
        _ => {
            let hint = "if this is not intended, reinstall the running version and hold the package";
            findings.warn(KUBELET_TOO_NEW.on(&node.name, text).with_hint(hint));
        }
    }
}
