//! The process of a node's kubelet: how it starts and stops, and why it fails.

use std::time::Duration;

use indoc::formatdoc;

use super::process::Process;
use super::static_pods::restart_static_pod;
use super::symptoms::{hidden_pod, node_regressions, swap};
use super::{certificates, rancher, windows};
use crate::release::{Release, removed};
use crate::world::node::COPIED_KUBELET;
use crate::world::{FaultKind, Node, World};

/// How long the initial certificates are valid. The cluster was created some weeks before the simulation starts.
pub(super) const INITIAL_CERTIFICATE_LIFETIME: Duration = Duration::from_secs(300 * 24 * 3600);

/// How long a certificate from kubeadm is valid.
pub(crate) const CERTIFICATE_LIFETIME: Duration = Duration::from_secs(365 * 24 * 3600);

/// How long systemd waits before it restarts a kubelet that has exited (`RestartSec` of its unit).
pub(crate) const RESTART_SECONDS: u64 = 10;

/// After how many seconds each static pod runs again under a new kubelet. etcd is first, because the apiserver needs it.
const POD_RESTART_SECONDS: [(&str, u64); 4] =
    [("etcd", 9), ("kube-apiserver", 19), ("kube-controller-manager", 22), ("kube-scheduler", 22)];

/// The file in which kubeadm writes flags for the kubelet.
pub(crate) const KUBEADM_FLAGS: &str = "/var/lib/kubelet/kubeadm-flags.env";

/// The flag that kubeadm writes up to v1.34, and that the kubelet has lost in v1.35.
pub(crate) const PAUSE_FLAG: &str = "pod-infra-container-image";

/// The error of a kubelet that cannot use its container runtime.
const NO_RUNTIME: &str = "\"command failed\" err=\"failed to run Kubelet: validate service connection: validate CRI v1 \
    runtime API for endpoint: rpc error: code = Unimplemented desc = unknown service runtime.v1.RuntimeService\"";

/// Returns the error of a kubelet that does not support one of its flags, as its journal shows it.
pub(crate) fn unknown_flag(name: &str) -> String {
    format!("\"command failed\" err=\"failed to parse kubelet flag: unknown flag: --{name}\"")
}

/// Returns the kubelet configuration that kubeadm of a release writes.
pub(crate) fn config(release: Release) -> String {
    let minor = release.minor;
    formatdoc! {"
        apiVersion: kubelet.config.k8s.io/v1beta1
        kind: KubeletConfiguration
        cgroupDriver: systemd
        # kubeadm v1.{minor}
        staticPodPath: /etc/kubernetes/manifests
    "}
}

/// Starts the installed kubelet. Returns whether it starts.
pub(crate) fn start(world: &mut World, name: &str) -> bool {
    let now = world.now();
    let Some(node) = world.nodes.get_mut(name) else { return false };
    node.kubelet_since = now;
    node_regressions::begin(node, now);
    node.kubelet_failure = start_error(node);
    node.kubelet_active = node.kubelet_failure.is_none();
    if node.kubelet_active
        && let Some(version) = installed(node)
    {
        node.kubelet_running = version;
    }
    if node.kubelet_active && rancher::unit(node).is_some() {
        // k3s and RKE2 renew certificates that expire soon: https://docs.k3s.io/cli/certificate
        node.certificates = now + CERTIFICATE_LIFETIME;
        node.etcd_certificates = node.certificates;
    }
    let active = node.kubelet_active;
    world.nodes_changed();
    active
}

/// Returns the error with which the installed kubelet exits before its first report.
fn start_error(node: &mut Node) -> Option<String> {
    if node.runtime_failure.is_some() {
        return Some(NO_RUNTIME.to_string());
    }
    let has_unknown_flag =
        (changes_minor(node) && node.fault_occurs(FaultKind::KubeletFlag)) || windows::has_unknown_flag(node);
    if has_unknown_flag {
        return Some(unknown_flag(PAUSE_FLAG));
    }
    removed_flag_error(node)
        .or_else(|| swap::error(node).map(String::from))
        .or_else(|| certificates::kubelet_error(node))
}

/// Returns the error for a removed flag in the files that the unit of kubeadm's kubelet reads.
fn removed_flag_error(node: &Node) -> Option<String> {
    let release = node.packages.version("kubelet").filter(|_| !node.windows)?;
    [KUBEADM_FLAGS, "/etc/default/kubelet"].into_iter().find_map(|path| {
        let text = node.files.text(path)?;
        let words =
            text.lines().filter(|line| !line.starts_with('#')).flat_map(|line| line.split([' ', '"', '=']));
        removed::kubelet_flag(words, release).map(unknown_flag)
    })
}

/// Marks the unit as started by a command. The process runs only after [`start`].
pub(super) fn begin_start(process: &Process, failure: Option<&str>) {
    let now = process.now();
    process.on(|node| {
        node.kubelet_active = true;
        node.kubelet_since = now;
        node.kubelet_failure = failure.map(str::to_string);
    });
    process.world(|world| world.nodes_changed());
}

/// Stops the kubelet process.
pub(crate) fn stop(process: &Process) {
    process.on(|node| {
        node.kubelet_active = false;
        node.kubelet_failure = None;
    });
    process.world(|world| world.nodes_changed());
}

/// Restarts the kubelet. The process starts within a second and reports its status. After a change of the
/// minor version, all static pods of a control plane restart once, some seconds after the node became Ready
/// (observed on real clusters, 1.33 to 1.34).
pub(crate) fn restart(process: &Process) {
    begin_start(process, process.on(start_error).as_deref());
    let own = process.clone();
    process.later(1, move |world, name| {
        let before = world.nodes[name].kubelet_minor();
        let runs = start(world, name);
        hidden_pod::hide(&own.shared, world, name);
        let node = &world.nodes[name];
        if runs && node.control_plane && !node.self_built && node.kubelet_minor() != before {
            for (component, seconds) in POD_RESTART_SECONDS {
                // A pod that was stopped before waits for the kubelet, and starts only once.
                if (node.etcd || component != "etcd") && world.component_up(name, component) {
                    restart_static_pod(&own, component, 3, seconds);
                }
            }
        }
    });
}

/// Starts a kubelet that has failed once more, as systemd does until it stays up.
pub(crate) fn retry(process: &Process) {
    process.later(RESTART_SECONDS, |world, name| {
        if world.nodes[name].kubelet_failure.is_some() {
            start(world, name);
        }
    });
}

/// Returns the version of the binary that the kubelet's unit starts.
fn installed(node: &Node) -> Option<String> {
    let copy = node.files.text(COPIED_KUBELET).map(|text| text.trim().to_string());
    let package = || node.packages.version("kubelet").map(|release| format!("v{release}"));
    copy.or_else(package).or_else(|| node.binary_version())
}

/// Returns whether the installed kubelet has another minor version than the running one.
fn changes_minor(node: &Node) -> bool {
    let installed = installed(node).and_then(|version| Release::minor_of(&version));
    node.kubelet_minor().zip(installed).is_some_and(|(old, new)| old != new)
}
