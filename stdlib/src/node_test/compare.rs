//! Compares two looks at a node. A loss fails the node. Any other difference is only shown.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use engine::node_test::NodeTestFacts;
use engine::plan::effects::{Certainty, HostChange};

use super::facts::{
    self, ADDRESS, AT_BOOT, AT_REBOOT, CONFINEMENT, CSI, CSI_SOCKET, DEVICE, DISK, FAILED, FLAKY, HANDLER,
    HOST_PORT, KUBELET, LIMIT, MOUNT, MTU, NODE_PORT, OK, OWN, OWN_KUBELET, PORT, REACHED_PORT, REGISTRY,
    RESOURCE, ROUTE, RUNTIME, SERVICE, SYSTEM, TEST,
};
use super::host_paths::{HostPaths, is_within};
use super::host_ports::START_PATIENCE;
use super::intended_changes::IntendedChanges;
use super::observation::NodeObservation;
use super::reach::REFUSED;
use super::registries::{self, LOGIN};
use crate::components::settings::OMITTED_IF_FALSE;
use crate::release::removed_flags;
use crate::verb::first_of;
use crate::{api, document};

/// How long something may be missing. A network plugin needs some seconds after a boot.
pub(super) const PATIENCE: Duration = Duration::from_secs(90);
/// The same for slow services and what the pod of a driver registers, and for GPUs, whose driver may be built first.
const DRIVER_PATIENCE: Duration = Duration::from_secs(5 * 60);
const GPU_PATIENCE: Duration = Duration::from_secs(30 * 60);

/// An amount must keep this share. Memory, and the limits that follow from it, differ a little after each boot.
const KEPT_SHARE: f64 = 0.9;
/// A smaller change of an amount is not shown.
const NOISE: f64 = 0.02;

/// No program needs more open files than this. systemd has lowered its "infinity" to about this number.
const MANY_FILES: f64 = 1_048_576.0;

/// The file system that a baseline has for a mount which the user's steps have added.
const ADDED: &str = "unmounted";

/// The services that attach, mount or serve volumes. No object in the API says that its CSI driver needs one of them.
pub(super) const STORAGE_SERVICES: [&str; 7] =
    ["autofs", "glusterd", "iscsid", "multipathd", "nfs-server", "rpcbind", "tgt"];

/// The kubelet flag that kubeadm v1.34 moves to the configuration.
const MOVED_FLAG: &str = "container-runtime-endpoint";

/// A regression: something that a node had before, and has no more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NodeRegression {
    /// The place in the name of the finding. It is the same on each node.
    pub(super) name: String,
    /// What is wrong now, in words that are the same on each node.
    pub(super) text: String,
    /// The group and the name of the fact.
    pub(super) fact: (&'static str, String),
    /// How long kup waits for its return.
    pub(super) patience: Duration,
}

/// The result of a comparison.
#[derive(Debug, Default)]
pub(super) struct FactComparison {
    pub(super) regressions: Vec<NodeRegression>,
    pub(super) differences: Vec<String>,
}

/// One fact before and now.
struct FactChange<'f> {
    group: &'static str,
    name: &'f str,
    before: Option<&'f str>,
    now: Option<&'f str>,
}

/// Returns the facts of a group that differ. If one side could not read the group, there is nothing to compare.
fn changes<'f>(
    before: &'f NodeTestFacts,
    now: &'f NodeTestFacts,
    group: &'static str,
) -> Vec<FactChange<'f>> {
    let (Some(before), Some(now)) = (before.get(group), now.get(group)) else { return Vec::new() };
    let value = |all: &'f BTreeMap<String, String>, name: &str| all.get(name).map(String::as_str);
    let names: BTreeSet<&str> = before.keys().chain(now.keys()).map(String::as_str).collect();
    let all = names.into_iter().map(|name| FactChange {
        group,
        name,
        before: value(before, name),
        now: value(now, name),
    });
    all.filter(|change| change.before != change.now).collect()
}

/// Returns whether a mount is gone or read-only, so that the comparison needs to know who uses it.
pub(super) fn has_other_mounts(before: &NodeTestFacts, now: &NodeTestFacts) -> bool {
    changes(before, now, MOUNT).iter().any(|change| change.before.is_some())
}

/// Returns the regression of a test that now has this result.
pub(super) fn failed_test(test: &str, result: &str) -> NodeRegression {
    let text = format!("{}{}", facts::failure_of(test), how_often(result));
    NodeRegression { name: test.to_string(), text, fact: (TEST, test.to_string()), patience: PATIENCE }
}

fn how_often(result: &str) -> &'static str {
    if result == FLAKY { " intermittently" } else { "" }
}

/// Compares a node with its earlier facts.
pub(super) fn compare(
    before: &NodeTestFacts,
    observation: &NodeObservation,
    paths: &HostPaths,
    intended: &IntendedChanges,
) -> FactComparison {
    let of = |group| changes(before, &observation.facts, group);
    let mut result = FactComparison::default();

    of(TEST).iter().for_each(|change| result.test(change));
    of(REGISTRY).iter().for_each(|change| result.registry(change));
    of(LIMIT).iter().for_each(|change| result.limit(change, intended));
    of(MTU).iter().for_each(|change| result.mtu(change, intended));
    for group in [RESOURCE, DEVICE] {
        of(group).iter().for_each(|change| result.resource(change, intended));
    }
    for group in [ADDRESS, CONFINEMENT, HANDLER, CSI] {
        of(group).iter().for_each(|change| result.feature(change, intended));
    }
    of(CSI_SOCKET).iter().for_each(|change| result.csi_socket(change));
    for change in of(MOUNT).iter().filter(|change| !is_mount_of_pod(change.name, before, observation, paths))
    {
        result.mount(change, observation, paths, is_retired(change, before, &observation.facts, intended));
    }
    of(ROUTE).iter().for_each(|change| result.route(change, intended));
    of(NODE_PORT).iter().for_each(|change| result.node_port(change));
    of(HOST_PORT).iter().for_each(|change| result.host_port(change, observation));
    for group in [PORT, REACHED_PORT] {
        of(group).iter().for_each(|change| result.port(change, before, intended));
    }
    of(SERVICE).iter().for_each(|change| result.service(change, intended));
    of(RUNTIME).iter().for_each(|change| result.runtime_setting(change, intended));
    result.kubelet_settings(before, &observation.facts, intended);
    of(SYSTEM).iter().for_each(|change| result.system(change));
    result
}

/// Returns whether a mount comes and goes with a pod.
fn is_mount_of_pod(
    mount: &str,
    before: &NodeTestFacts,
    observation: &NodeObservation,
    paths: &HostPaths,
) -> bool {
    if facts::get(before, AT_BOOT, mount).is_some() {
        return false;
    }
    // A disk for images or snapshots can be directly below such a directory, and containers are deeper.
    let outer = Path::new(mount).ancestors().nth(2).and_then(Path::to_str).unwrap_or_default();
    let is_of_container = observation.container_folders.iter().any(|folder| is_within(outer, folder));
    (is_of_container && paths.stored_on(mount).is_none()) || paths.may_be_of_pod(mount)
}

/// Adds to a baseline what a node has just before a reboot. New mounts and new disks in fstab must be there after it.
pub(super) fn note_reboot(before: &mut NodeTestFacts, now: &NodeTestFacts) {
    let Some(mounts) = now.get(MOUNT) else { return };
    let disks = now.get(AT_BOOT).into_iter().flatten().filter(|(_, how)| *how == DISK);
    let new_disks = Vec::from_iter(disks.filter(|(name, _)| facts::get(before, AT_BOOT, name).is_none()));
    for (name, _) in mounts.iter().chain(new_disks) {
        before.entry(MOUNT.to_string()).or_default().entry(name.clone()).or_insert(ADDED.to_string());
    }
    // Only the first reboot counts, because it may lose a mount itself.
    before.entry(AT_REBOOT.to_string()).or_insert(mounts.clone());
}

/// Returns whether the playbook has unmounted a disk for good, or made it read-only. The node knows better than the steps' text.
fn is_retired(
    mount: &FactChange,
    before: &NodeTestFacts,
    now: &NodeTestFacts,
    intended: &IntendedChanges,
) -> bool {
    let is_named = intended.has(HostChange::Unmount, &mount.name.replace("\\040", " "));
    let is_enabled = matches!(facts::get(now, AT_BOOT, mount.name), Some("enabled" | DISK));
    match before.get(AT_REBOOT).map(|mounts| mounts.contains_key(mount.name)) {
        _ if mount.now.is_none() && is_enabled => false,
        // A step may need a mount only for its own work, and a rollback removes a new one.
        _ if mount.before == Some(ADDED) => true,
        _ if mount.now.is_some() => is_named,
        // A busy disk cannot be unmounted, so a step removes it from fstab, and the reboot does the rest.
        Some(true) => is_named && facts::get(before, AT_BOOT, mount.name).is_some(),
        Some(false) => true,
        None => is_named,
    }
}

impl FactComparison {
    fn lose(&mut self, change: &FactChange, name: &str, text: String, patience: Duration) {
        // Commas separate the names in `--accept`, and a shell must not need quotes for them.
        let name = name.replace(|c: char| !c.is_ascii_alphanumeric() && !"./-_:".contains(c), "-");
        self.regressions.push(NodeRegression {
            name,
            text,
            fact: (change.group, change.name.to_string()),
            patience,
        });
    }

    /// Adds a loss, or only shows it if `is_harmless`.
    fn lose_unless(
        &mut self,
        is_harmless: bool,
        change: &FactChange,
        name: &str,
        text: String,
        patience: Duration,
    ) {
        if is_harmless {
            self.differences.push(text);
        } else {
            self.lose(change, name, text, patience);
        }
    }

    fn test(&mut self, change: &FactChange) {
        let text = facts::failure_of(change.name);
        match (change.before, change.now) {
            (Some(before), Some(now)) if facts::is_worse(now, before) => {
                self.regressions.push(failed_test(change.name, now))
            }
            (Some(FAILED), Some(OK)) => self.differences.push(format!("fixed: {text}")),
            _ => {}
        }
    }

    fn registry(&mut self, change: &FactChange) {
        let (Some(before), Some(now)) = (change.before, change.now) else { return };
        let registry = api::registry_of(change.name);
        let text = match now {
            LOGIN => format!("registry {registry} denies access to the container runtime"),
            _ => format!("the container runtime cannot reach registry {registry}"),
        };
        if registries::rank(now) < registries::rank(before) {
            self.lose(change, registry, text, PATIENCE);
        }
    }

    fn limit(&mut self, change: &FactChange, intended: &IntendedChanges) {
        let (Some(before), Some(now)) = (change.before, change.now) else { return };
        let most = if change.name == "open-files" { MANY_FILES } else { f64::MAX };
        let amounts = |text: &str| {
            text.split(' ').map(|word| word.parse().unwrap_or(f64::MAX).min(most)).collect::<Vec<f64>>()
        };
        let pairs: Vec<(f64, f64)> = amounts(before).into_iter().zip(amounts(now)).collect();
        if !pairs.iter().any(|(before, now)| is_other_amount(*before, *now)) {
            return;
        }

        let words = |text: &str| match text.split_once(' ') {
            Some((soft, hard)) if soft != hard => format!("{soft} (hard: {hard})"),
            _ => text.split(' ').next().unwrap_or(text).to_string(),
        };
        let text =
            format!("the {} limit in pods changed from {} to {}", change.name, words(before), words(now));
        // No workload needs a core file to run.
        let is_harmless = intended.limits
            || change.name == "core-file-size"
            || pairs.iter().all(|(before, now)| *now >= before * KEPT_SHARE);
        self.lose_unless(is_harmless, change, change.name, text, Duration::ZERO);
    }

    fn mtu(&mut self, change: &FactChange, intended: &IntendedChanges) {
        let (Some(before), Some(now)) = (change.before, change.now) else { return };
        let text = format!("the MTU of {} changed from {before} to {now}", change.name);
        // To an unknown binary, a number can mean anything.
        let is_asked = intended.effects.does_to(HostChange::Mtu, Some(now)) == Certainty::Yes;
        let is_harmless = now.parse::<u32>().ok() > before.parse().ok() || is_asked;
        self.lose_unless(is_harmless, change, "mtu", text, PATIENCE);
    }

    fn resource(&mut self, change: &FactChange, intended: &IntendedChanges) {
        let amount = |text: Option<&str>| text.and_then(approximate).unwrap_or(0.0);
        let (before, now) = (amount(change.before), amount(change.now));
        let name = change.name;
        let is_device = change.group == DEVICE || name.contains('/');
        if !is_device && !is_other_amount(before, now) {
            return;
        }

        let subject = if change.group == DEVICE { "the device count of" } else { "allocatable" };
        let text =
            format!("{subject} {name} changed from {} to {}", in_words(name, before), in_words(name, now));
        if is_device {
            let patience = if name.contains("gpu") || name.starts_with("nvidia.com/") {
                GPU_PATIENCE
            } else {
                DRIVER_PATIENCE
            };
            self.lose_unless(now >= before, change, name, text, patience);
        } else {
            let is_asked = intended.kubelet
                || (name.starts_with("hugepages")
                    && intended.effects.does_to(HostChange::HugePages, None) != Certainty::No);
            self.lose_unless(is_asked || now >= before * KEPT_SHARE, change, name, text, PATIENCE);
        }
    }

    /// Compares something that a node either has or lacks.
    fn feature(&mut self, change: &FactChange, intended: &IntendedChanges) {
        let name = change.name;
        let (has, lacks) = match change.group {
            ADDRESS => (format!("pods get an {name} address"), format!("pods get no {name} address")),
            CONFINEMENT => (format!("{name} confines pods"), format!("{name} does not confine pods")),
            HANDLER => {
                (format!("runtime handler {name} is available"), format!("runtime handler {name} is missing"))
            }
            _ => (
                format!("the CSI driver {name} is registered"),
                format!("the CSI driver {name} is not registered"),
            ),
        };
        if change.now.is_some() {
            self.differences.push(has);
            return;
        }
        let patience = if change.group == CSI { DRIVER_PATIENCE } else { PATIENCE };
        let is_asked = change.group == HANDLER && intended.has(HostChange::Runtime, name);
        self.lose_unless(is_asked, change, &name.to_lowercase(), lacks, patience);
    }

    fn csi_socket(&mut self, change: &FactChange) {
        let name = change.name.to_lowercase();
        if change.now.is_none() && !self.regressions.iter().any(|regression| regression.name == name) {
            self.lose(
                change,
                &name,
                format!("the CSI driver {} is not running", change.name),
                DRIVER_PATIENCE,
            );
        }
    }

    fn route(&mut self, change: &FactChange, intended: &IntendedChanges) {
        if change.now.is_some() {
            return;
        }
        let destination = change.name;
        let text = match destination {
            "default" => "the default route is missing".to_string(),
            _ => format!("the route to {destination} is missing"),
        };
        let is_asked = intended.has(HostChange::RemoveRoute, destination);
        self.lose_unless(
            is_asked || change.before != Some("static"),
            change,
            &format!("route-{destination}"),
            text,
            PATIENCE,
        );
    }

    fn node_port(&mut self, change: &FactChange) {
        let (Some(before), Some(now)) = (change.before, change.now) else { return };
        if facts::is_worse(now, before) {
            let text = format!("other nodes cannot reach its NodePort {}{}", change.name, how_often(now));
            self.lose(change, &format!("node-port-{}", change.name), text, PATIENCE);
        }
    }

    fn host_port(&mut self, change: &FactChange, observation: &NodeObservation) {
        let (Some(before), Some(now)) = (change.before, change.now) else { return };
        if facts::is_worse(now, before) {
            // A pod without a readiness probe is Ready before it listens.
            let is_closed =
                observation.details.get(change.name).is_some_and(|detail| detail.ends_with(REFUSED));
            let patience = if is_closed { START_PATIENCE } else { PATIENCE };
            let text = format!("other nodes cannot reach its host port {}{}", change.name, how_often(now));
            self.lose(change, &format!("{HOST_PORT}-{}", change.name), text, patience);
        }
    }

    fn mount(
        &mut self,
        change: &FactChange,
        observation: &NodeObservation,
        paths: &HostPaths,
        is_retired: bool,
    ) {
        let path = &change.name.replace("\\040", " ");
        let is_read_only = |value: &str| value.ends_with("read-only");
        let (mut text, is_worse) = match (change.before, change.now) {
            (Some(_), None) => (format!("{path} is not mounted"), true),
            (Some(before), Some(now)) if is_read_only(now) && !is_read_only(before) => {
                (format!("{path} is read-only"), true)
            }
            (Some(before), Some(now)) => (format!("{path} changed from {before} to {now}"), false),
            (None, _) => (format!("{path} is mounted"), false),
        };

        let is_shared = |dir: &String| is_within(dir, path) || (dir != "/" && is_within(path, dir));
        let has_data = observation.folders.iter().any(is_shared);
        let user = paths.user_of(path);
        if let Some(user) = user.filter(|_| is_worse && !has_data) {
            text += &format!(", and {user} uses it");
        }
        // The server of an unused network share may be down, or wait for this node's uncordon.
        let lacks_disk =
            change.now.is_none() && facts::get(&observation.facts, AT_BOOT, change.name) == Some(DISK);
        let matters = is_worse && (has_data || user.is_some() || lacks_disk);
        self.lose_unless(!matters || is_retired, change, path, text, PATIENCE);
    }

    fn port(&mut self, change: &FactChange, before: &NodeTestFacts, intended: &IntendedChanges) {
        let port = change.name;
        // The kernel keeps only 15 characters of a name.
        let program = match facts::get(before, PORT, port).or(change.now).unwrap_or_default() {
            "kube-controller" => "kube-controller-manager",
            program => program,
        };
        let text = match (change.group, change.before, change.now) {
            (PORT, Some(_), None) => format!("{program} no longer listens on port {port} externally"),
            (PORT, None, Some(_)) => {
                return self.differences.push(format!("{program} now listens on port {port} externally"));
            }
            (REACHED_PORT, Some(before), Some(now)) if facts::is_worse(now, before) => {
                format!("other nodes cannot reach {program} on port {port}{}", how_often(now))
            }
            _ => return,
        };

        let has_new_settings = match program {
            "kubelet" => intended.kubelet,
            "containerd" | "crio" => intended.runtime,
            "kube-proxy" => false,
            "etcd" | "kube-apiserver" | "kube-controller-manager" | "kube-scheduler" => intended.static_pods,
            _ => intended.static_pods || intended.fewer_programs,
        };
        let is_asked =
            (has_new_settings && change.group == PORT) || intended.has(HostChange::ClosePort, port);
        self.lose_unless(is_asked, change, &format!("port-{port}"), text, PATIENCE);
    }

    fn service(&mut self, change: &FactChange, intended: &IntendedChanges) {
        let name = change.name;
        let unit = format!("{name}.service");
        let is_for_volumes = STORAGE_SERVICES.contains(&name);
        match (change.before, change.now) {
            (Some(before), Some(FAILED)) if matches!(before, "running" | "active") || is_for_volumes => {
                self.lose(change, &unit, format!("service {name} has failed"), PATIENCE);
            }
            (Some("running" | "active"), None | Some("starting")) if is_for_volumes => {
                let is_asked = intended.fewer_packages
                    || intended.has(HostChange::Stop, name)
                    || intended.has(HostChange::Disable, name);
                let text = format!("service {name} is not running, but volumes depend on it");
                self.lose_unless(is_asked, change, &unit, text, PATIENCE);
            }
            // It can still fail at its start timeout.
            (Some("running"), Some("starting")) => {
                self.lose(change, &unit, format!("service {name} is still starting"), DRIVER_PATIENCE);
            }
            (_, Some(FAILED)) => {
                self.differences.push(format!("service {name} has failed (it was not running before)"))
            }
            (Some("running"), None) => self.differences.push(format!("service {name} is no longer running")),
            (None | Some(FAILED), Some("running")) => {
                self.differences.push(format!("service {name} is now running"))
            }
            _ => {}
        }
    }

    fn runtime_setting(&mut self, change: &FactChange, intended: &IntendedChanges) {
        if change.before == Some(OWN) && change.now.is_none() {
            let text = format!("containerd no longer applies your setting {}", change.name);
            self.lose_unless(intended.runtime, change, change.name, text, Duration::ZERO);
        }
    }

    /// Compares the settings of the kubelet. Those that are no loss become one difference, because a new version changes several.
    fn kubelet_settings(&mut self, before: &NodeTestFacts, now: &NodeTestFacts, intended: &IntendedChanges) {
        let mut others = Vec::new();
        for change in changes(before, now, KUBELET) {
            let name = change.name;
            let text = match (change.before, change.now) {
                (_, None) => format!("{name} was removed"),
                (_, Some(now)) if now.starts_with('#') => format!("{name} has a new value"),
                (Some(before), Some(now)) if !before.starts_with('#') => {
                    format!("{name} changed from {before} to {now}")
                }
                (_, Some(now)) => format!("{name} is {now}"),
            };

            // A new value in the user's own file is the work of the user.
            let own_file = facts::get(before, OWN_KUBELET, name)
                .filter(|_| facts::get(now, OWN_KUBELET, name).is_none());
            let has_vanished =
                change.now.is_none() && !intended.overwrites_edits && !is_removed_by_kubeadm(&change);
            if intended.kubelet || (own_file.is_none() && !has_vanished) {
                others.push(text);
                continue;
            }

            let source = own_file.map(|file| format!(" from {file}")).unwrap_or_default();
            let text = format!("the kubelet lost a setting{source}: {text}");
            self.lose(&change, name.trim_start_matches('-'), text, Duration::ZERO);
        }
        if !others.is_empty() {
            self.differences.push(format!("kubelet settings: {}", first_of(&others, 8)));
        }
    }

    fn system(&mut self, change: &FactChange) {
        let (Some(before), Some(now)) = (change.before, change.now) else { return };
        let is_noise =
            matches!((before.parse(), now.parse()), (Ok(before), Ok(now)) if !is_other_amount(before, now));
        if !is_noise {
            self.differences.push(format!("{} changed from {before} to {now}", change.name));
        }
    }
}

/// Returns whether kubeadm drops a flag or a setting of the kubelet on purpose.
fn is_removed_by_kubeadm(change: &FactChange) -> bool {
    match change.name.strip_prefix("--") {
        Some(flag) => flag == MOVED_FLAG || removed_flags::taken_out_by(flag).is_some(),
        None => change.before == Some("false") && OMITTED_IF_FALSE.contains(&change.name),
    }
}

fn is_other_amount(before: f64, now: f64) -> bool {
    (now - before).abs() > before * NOISE
}

/// Reads a quantity of Kubernetes.
fn approximate(quantity: &str) -> Option<f64> {
    document::thousandths(quantity).map(|amount| amount as f64 / 1000.0)
}

/// Returns an amount of a resource for a message.
fn in_words(resource: &str, amount: f64) -> String {
    let is_size = matches!(resource, "memory" | "ephemeral-storage") || resource.starts_with("hugepages");
    if is_size { format!("{:.1}Gi", amount / f64::from(1 << 30)) } else { amount.to_string() }
}

#[cfg(test)]
mod tests;
