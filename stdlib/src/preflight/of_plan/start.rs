//! Whether the kubelet and the container runtime of a node can start again. They read their settings only at their start, so a node
//! can work for months with settings that no longer work.

use runtime::yaml::{self, Dialect};

use super::swap;
use crate::components::settings::{self, Holds, Kubelet, Runtime};
use crate::finding::{BROKEN_CONFIGURATION, CGROUPS, KUBELET_TOO_NEW, NOT_ENABLED, SWAP};
use crate::host::facts::{self, Facts, NamedCommand, Query};
use crate::host::{rancher, systemd};
use crate::preflight::check_machines::{SWAPS, has_swap};
use crate::release::numbers;
use crate::verb::*;

const KUBELET_START: NamedCommand = ("kubelet start", "systemctl show kubelet -p LoadState,ExecStartPre");
const INSTALLED: NamedCommand = ("installed kubelet", "kubelet --version");

/// The names of the CRI plugin in the configuration of containerd: in version 1, and since version 2.
const CRI: [&str; 2] = ["cri", "io.containerd.grpc.v1.cri"];

/// Returns whether a node has a kubelet with its own unit. k3s and RKE2 contain theirs, and allow swap.
pub(super) fn has_own_kubelet(node: &Node) -> bool {
    node.kubelet.is_some() && !node.outside_cluster && rancher::distribution(node).is_none()
}

/// Returns the commands that [`kubelet`] needs.
pub(crate) fn queries() -> Vec<Query> {
    facts::queries(&[SWAPS, KUBELET_START])
}

/// Returns the commands that [`installed_version`] and [`runtime`] need.
pub(super) fn other_queries(node: &Node) -> Vec<Query> {
    let mut queries = Vec::new();
    // Only packages are updated without a person.
    if has_own_kubelet(node) && node.programs.is_empty() {
        queries.extend(facts::queries(&[INSTALLED]));
    }
    queries.extend(Runtime::of(node).map(|runtime| facts::file(&runtime.file)));
    queries
}

/// Reports the reasons why a kubelet does not start.
pub(crate) fn kubelet(kubelet: &Kubelet, findings: &mut Findings) {
    let facts = &kubelet.facts;
    let node = &facts.node.name;
    if has_swap(facts) && !swap::is_harmless(kubelet) {
        let text = "swap is on, and the kubelet does not start with it (failSwapOn)";
        let hint = "run `swapoff -a` there, and remove swap from /etc/fstab";
        findings.refuse(SWAP.on(node, text).with_hint(hint));
    }
    if !has_own_kubelet(&facts.node) {
        return;
    }

    if systemd::property(facts.of(KUBELET_START.0), "LoadState") == "masked" {
        let text = "the service kubelet is masked, so it cannot start again";
        findings.refuse(NOT_ENABLED.on(node, text).with_hint("run `systemctl unmask kubelet` there"));
    }

    let path = kubelet.path(Holds::Configuration);
    if kubelet.files.iter().any(|(file, _)| *file == path) {
        return;
    }
    let text = facts.of(&path);
    // A kubelet in a container can have its file at another path than the node.
    let is_needed = kubelet.flag("config") == Some(settings::usual("kubelet", Holds::Configuration));
    // The kubelet accepts a key that appears twice, as kubectl does.
    let problem = match yaml::documents(text, Dialect::Kubeconfig) {
        Err(why) => format!("is not valid YAML: {}", failure::printable(&why.message)),
        Ok(_) if is_needed && text.trim().is_empty() => "is missing or empty".to_string(),
        Ok(_) => return,
    };
    let text = format!("the kubelet cannot start again, because {path} {problem}");
    let hint =
        "repair this file; `kubeadm upgrade node phase kubelet-config` writes it again from the cluster";
    findings.refuse(BROKEN_CONFIGURATION.on(node, text).with_hint(hint));
}

/// Returns whether the unit of a kubelet turns swap off before each start.
pub(super) fn turns_swap_off(facts: &Facts) -> bool {
    facts.of(KUBELET_START.0).contains("swapoff")
}

/// Reports a kubelet that was installed, but has not run yet. A restart would upgrade the node.
pub(super) fn installed_version(facts: &Facts, cluster: &Inventory, findings: &mut Findings) {
    let node = &facts.node;
    let installed =
        facts.of(INSTALLED.0).split_whitespace().last().and_then(|word| word.parse::<Version>().ok());
    let (Some(installed), Some(running)) = (installed, &node.kubelet) else { return };
    if installed.release() == running.release() {
        return;
    }

    let text = format!("the kubelet {running} runs, but {installed} is installed and starts instead");
    match node.apiserver.as_ref().or(cluster.version.as_ref()) {
        Some(server) if installed.minor() > server.minor() => {
            let text = format!("{text}; it is newer than the apiserver, which is {server}");
            let hint = "upgrade the cluster first, or install the version that runs and hold it";
            findings.refuse(KUBELET_TOO_NEW.on(&node.name, text).with_hint(hint));
        }
        _ => {
            let hint = "if you do not want this, install the version that runs and hold it";
            findings.warn(KUBELET_TOO_NEW.on(&node.name, text).with_hint(hint));
        }
    }
}

/// Reports a configuration with which containerd does not start, or cannot run pods.
pub(super) fn runtime(kubelet: &Kubelet, findings: &mut Findings) {
    let node = &kubelet.facts.node;
    let (Some(version), Some(Runtime { file, .. })) =
        (node.runtime.strip_prefix("containerd://"), Runtime::of(node))
    else {
        return;
    };
    let text = kubelet.facts.of(file);
    let configuration: Json = match toml::from_str(text) {
        Ok(configuration) => configuration,
        Err(error) => {
            let why = failure::printable(error.message());
            let text = format!("containerd cannot start again, because {file} is not valid TOML: {why}");
            let hint = "repair this file; `containerd config dump` tests it";
            return findings.refuse(BROKEN_CONFIGURATION.on(&node.name, text).with_hint(hint));
        }
    };

    // Docker's package comes with such a file.
    let mut disabled = configuration["disabled_plugins"].as_array().into_iter().flatten();
    if disabled.any(|plugin| CRI.iter().any(|name| plugin == name)) {
        let text =
            format!("{file} turns off the CRI plugin, so containerd runs no pods after its next start");
        let hint = "remove it from `disabled_plugins`";
        findings.refuse(BROKEN_CONFIGURATION.on(&node.name, text).with_hint(hint));
    }

    // Since 2.0, containerd tells the kubelet its driver. https://github.com/kubernetes/kubernetes/issues/105762
    let imports = configuration["imports"].as_array().is_some_and(|files| !files.is_empty());
    let is_known = !text.is_empty() && !imports && numbers(version).first() == Some(&1);
    if is_known && kubelet.configuration["cgroupDriver"] == "systemd" && !uses_systemd(&configuration) {
        let text = format!(
            "the kubelet has the cgroup driver systemd, and {file} does not; with cgroups v2, pods then restart again and again"
        );
        let hint = "set `SystemdCgroup = true` in the options of runc";
        findings.warn(CGROUPS.on(&node.name, text).with_hint(hint));
    }
}

/// Returns whether any runtime in a configuration of containerd has the cgroup driver systemd.
fn uses_systemd(value: &Json) -> bool {
    let mut fields = value.as_object().into_iter().flatten();
    fields.any(|(key, inner)| {
        (["SystemdCgroup", "systemd_cgroup"].contains(&key.as_str()) && *inner == true) || uses_systemd(inner)
    })
}
