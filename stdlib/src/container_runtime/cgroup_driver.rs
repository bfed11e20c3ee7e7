//! Compares the cgroup driver of a kubelet with that of its runtime. With different ones, pods restart again and again, or do not
//! start. <https://github.com/kubernetes/kubernetes/issues/105762>

use dsl::value::Minor;

use super::configuration;
use crate::checks::Findings;
use crate::components::settings::KubeletSettings;
use crate::finding::CGROUPS;
use crate::host::facts::{self, FactQuery, HostFacts};
use crate::host::failure;
use crate::host::runtimes::{self, CONTAINERD, Runtime};
use crate::release::is_older;

const SYSTEMD: &str = "systemd";
const CGROUPFS: &str = "cgroupfs";

/// The name of the command that prints the settings of containerd, with those of imported files.
const DUMP: &str = "runtimes of containerd";

/// From this minor version on, a kubelet takes the driver of a runtime that tells it: containerd 2.0, and CRI-O 1.28.
/// <https://kubernetes.io/docs/setup/production-environment/container-runtimes/#systemd-cgroup-driver>
const ASKS_RUNTIME: Minor = Minor { major: 1, minor: 31 };

/// Returns the command that reads the driver of a runtime.
pub(super) fn query(runtime: &Runtime) -> Option<FactQuery> {
    if runtime.name == CONTAINERD {
        let words = r"SystemdCgroup\|systemd_cgroup\|default_runtime_name\|.runtimes.";
        return Some((DUMP.to_string(), format!("containerd config dump | grep '{words}'")));
    }
    (!runtime.configuration.is_empty()).then(|| facts::folder(&runtime.configuration))
}

/// Warns of a node whose kubelet and runtime have different drivers. The facts must have [`configuration::queries`].
pub(crate) fn check(kubelet: &KubeletSettings, findings: &mut Findings) {
    let facts = &kubelet.facts;
    let node = &facts.node;
    let Some(runtime) = Runtime::of(node) else { return };
    let is_containerd = runtime.name == CONTAINERD;

    let default = (!kubelet.files.is_empty()).then_some(CGROUPFS);
    let of_kubelet =
        kubelet.flag("cgroup-driver").or(kubelet.configuration["cgroupDriver"].as_str()).or(default);
    let of_runtime =
        if is_containerd { of_containerd(facts) } else { of_crio(facts, &runtime.configuration) };
    let (Some(of_kubelet), Some(of_runtime)) = (of_kubelet, of_runtime) else { return };
    if of_kubelet == of_runtime {
        return;
    }

    let tells_driver = !is_containerd || !is_older(runtimes::reported(&node.runtime).1, "2.0");
    let follows =
        tells_driver && node.kubelet.as_ref().is_some_and(|version| version.minor() >= ASKS_RUNTIME);
    if follows && of_runtime == SYSTEMD {
        return;
    }
    let effect = if follows {
        "the kubelet follows the runtime, which is unsafe with systemd"
    } else {
        "pods may restart repeatedly"
    };
    let hint = match (of_runtime, is_containerd) {
        (SYSTEMD, _) => "set `cgroupDriver: systemd` for the kubelet, then drain and reboot the node",
        (_, true) => "set `SystemdCgroup = true` in the runc options, then drain and reboot the node",
        (_, false) => "set `cgroup_manager = \"systemd\"` for CRI-O, then drain and reboot the node",
    };
    let name = &runtime.name;
    let of_kubelet = failure::printable(of_kubelet);
    let text =
        format!("the kubelet uses the cgroup driver {of_kubelet}, but {name} uses {of_runtime}; {effect}");
    findings.warn(CGROUPS.on(&node.name, text).with_hint(hint));
}

/// Returns the value in a line of TOML such as `key = "value"  # comment`, if the line has this key.
fn value_of<'a>(line: &'a str, key: &str) -> Option<&'a str> {
    let value = line.trim_start().strip_prefix(key)?.trim_start().strip_prefix('=')?;
    Some(value.split('#').next()?.trim().trim_matches(['"', '\'']))
}

/// Returns the driver of containerd's default runtime, or `None` if it is unknown.
fn of_containerd(facts: &HostFacts) -> Option<&'static str> {
    let file = configuration::usual_text(facts)?;
    // sudo may not find the program. The file is enough then, unless it imports others.
    let text = match facts.of(DUMP) {
        "" if file.is_empty()
            || file.lines().any(|line| value_of(line, "imports").is_some_and(|all| all != "[]")) =>
        {
            return None;
        }
        "" => file,
        dump => dump,
    };

    let default = text.lines().find_map(|line| value_of(line, "default_runtime_name")).unwrap_or("runc");
    let mut is_in_default = false;
    for line in text.lines() {
        if line.trim_start().starts_with('[') {
            is_in_default = line.replace(['"', '\''], "").contains(&format!(".runtimes.{default}."));
        }
        let is_on = |key: &str| value_of(line, key) == Some("true");
        if (is_in_default && is_on("SystemdCgroup")) || is_on("systemd_cgroup") {
            return Some(SYSTEMD);
        }
    }
    Some(CGROUPFS)
}

/// Returns the driver of CRI-O, or `None` if the node has no configuration for it. The last file counts (crio.conf.d(5)).
fn of_crio(facts: &HostFacts, folder: &str) -> Option<&'static str> {
    let files = facts.files_in(folder);
    let lines =
        files.iter().filter(|(path, _)| path.contains("/crio.conf")).flat_map(|(_, text)| text.lines());

    match lines.filter_map(|line| value_of(line, "cgroup_manager")).next_back() {
        _ if files.is_empty() => None,
        Some(CGROUPFS) => Some(CGROUPFS),
        _ => Some(SYSTEMD),
    }
}
