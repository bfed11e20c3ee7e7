//! Writes the status of a Node object after its kubelet has stopped, started or restarted.

use std::time::Duration;

use serde_json::{Value, json};

use super::renewals::heartbeat_of;
use super::{unreachable, write_later};
use crate::node::container_runtime;
use crate::node::process::Process;
use crate::node::symptoms::{connection, stale_reports};
use crate::object;
use crate::world::{FaultKind, Heartbeat, Node, SharedWorld, World};

/// How long a node without heartbeats stays Ready (`node-monitor-grace-period`, 1.32 and later).
const NODE_GRACE_PERIOD: Duration = Duration::from_secs(50);
/// How long a kubelet takes from its start until its first status report.
const FIRST_REPORT: (Duration, Duration) = (Duration::from_millis(900), Duration::from_millis(2400));
/// How often a kubelet looks whether its status has changed (`nodeStatusUpdateFrequency`).
const STATUS_INTERVAL: Duration = Duration::from_secs(10);
/// How long it takes after the start of the kubelet until the node offers its GPUs again.
const GPU_PLUGIN: (Duration, Duration) = (Duration::from_secs(20), Duration::from_secs(60));

/// Records the initial state of all kubelets.
pub(crate) fn begin(world: &mut World) {
    let now = world.now();
    for node in world.nodes.values_mut().filter(|node| !node.outside_cluster) {
        node.heartbeat = Some(Heartbeat::of(node, now, None));
    }
}

/// Shows the nodes with an expired kubelet certificate as NotReady, because they went silent before the simulation began.
pub(super) fn show_expired(shared: &SharedWorld, world: &mut World) {
    let now = world.now();
    for name in world.shape.expired.clone().map(|expired| expired.kubelets).unwrap_or_default() {
        let Some(node) = world.nodes.get_mut(&name).filter(|node| !reports(node)) else { continue };
        let heartbeat = Heartbeat::of(node, now, Some(now));
        node.heartbeat = Some(heartbeat.clone());
        report(shared, world, name, heartbeat);
    }
}

/// Adds a new kubelet. It counts as silent until its first report.
pub(crate) fn register(world: &mut World, name: &str) {
    let now = world.now();
    let Some(node) = world.nodes.get_mut(name) else { return };
    node.heartbeat = Some(Heartbeat::of(node, now, Some(now)));
    world.nodes_changed();
}

/// Changes the version of a running kubelet, and shows it in the API at once.
pub(crate) fn set_version(world: &mut World, name: &str, version: &str) {
    let Some(node) = world.nodes.get_mut(name) else { return };
    node.kubelet_running = version.to_string();
    let show = |node: &mut Value| node["status"]["nodeInfo"]["kubeletVersion"] = json!(version);
    world.store.update("nodes", "", name, show);
}

/// Lets a kubelet report the release of its runtime with its next status.
pub(crate) fn report_runtime(process: &Process) {
    let name = process.node.clone();
    write_later(&process.shared, STATUS_INTERVAL, move |world| {
        let Some(host) = world.nodes.get(&name).filter(|host| host.up && host.kubelet_active) else { return };
        let runtime = container_runtime::reported(host);
        world.store.update("nodes", "", &name, |node| {
            node["status"]["nodeInfo"]["containerRuntimeVersion"] = json!(runtime);
        });
    });
}

/// Returns whether the kubelet of a node reports its status.
pub(super) fn reports(node: &Node) -> bool {
    let is_connected = !connection::is_lost(node) && !stale_reports::is_cut_off(node);
    // A real kubelet without its runtime reports that it is not Ready.
    let works = node.kubelet_active && node.kubelet_failure.is_none() && node.runtime_failure.is_none();
    node.up && works && is_connected
}

/// Detects kubelets that stopped, started or restarted. `accesses` is the number of accesses to nodes at the last call.
pub(super) fn detect_kubelet_changes(shared: &SharedWorld, world: &mut World, accesses: &mut u64) {
    let now = world.now();
    let heartbeat = |(_, node): (usize, &Node)| {
        let last = node.heartbeat.as_ref()?;
        let is_other = last.process != node.kubelet_since
            || last.version != node.kubelet_running
            || last.boot != node.boot_id;
        let heartbeat = match (reports(node), last.silent) {
            (false, None) => Heartbeat { silent: Some(now), ..last.clone() },
            (true, silent) if silent.is_some() || is_other => Heartbeat::of(node, now, None),
            _ => return None,
        };
        Some((node.name.clone(), heartbeat))
    };
    let changed: Vec<(String, Heartbeat)> =
        world.nodes.changed_since(*accesses).filter_map(heartbeat).collect();
    *accesses = world.nodes.accesses();
    for (name, heartbeat) in changed {
        let Some(node) = world.nodes.get_mut(&name) else { continue };
        node.heartbeat = Some(heartbeat.clone());
        let wait = match heartbeat.silent {
            Some(_) => NODE_GRACE_PERIOD,
            None => world.random.between(FIRST_REPORT.0, FIRST_REPORT.1),
        };
        let own = shared.clone();
        write_later(shared, wait, move |world| report(&own, world, name, heartbeat));
    }
}

/// Writes the status of a node, unless its kubelet has changed again.
fn report(shared: &SharedWorld, world: &mut World, name: String, heartbeat: Heartbeat) {
    let is_unchanged = |host: &&Node| host.heartbeat.as_ref() == Some(&heartbeat);
    let Some(host) = world.nodes.get(&name).filter(is_unchanged) else { return };
    let now = world.clock.stamp();
    let mut gpus = false;
    world.store.update("nodes", "", &name, |node| {
        if heartbeat.silent.is_some() {
            for kind in ["MemoryPressure", "DiskPressure", "PIDPressure", "Ready"] {
                let message = "Kubelet stopped posting node status.";
                object::set_condition(node, (kind, "Unknown", "NodeStatusUnknown", message), &now);
            }
        } else {
            let info = &mut node["status"]["nodeInfo"];
            info["kubeletVersion"] = json!(heartbeat.version);
            info["bootID"] = json!(heartbeat.boot);
            info["machineID"] = json!(host.machine_id);
            info["kernelVersion"] = json!(host.kernel());
            info["containerRuntimeVersion"] = json!(container_runtime::reported(host));
            set_healthy(node, &now);
            gpus = node["status"]["capacity"].get("nvidia.com/gpu").is_some();
            if gpus {
                node["status"]["allocatable"]["nvidia.com/gpu"] = json!("0");
            }
        }
        set_unreachable(node, heartbeat.silent.is_some());
    });

    if heartbeat.silent.is_some() {
        unreachable::mark_pods(world, &name);
        return write_later(shared, unreachable::TOLERATION, move |world| {
            if heartbeat_of(world, &name) == Some(&heartbeat) {
                unreachable::evict_pods(world, &name);
            }
        });
    }
    unreachable::unmark_pods(world, &name);
    if gpus && !world.fault_occurs(&name, FaultKind::GpuDriver) {
        let wait = world.random.between(GPU_PLUGIN.0, GPU_PLUGIN.1);
        write_later(shared, wait, move |world| offer_gpus(world, &name, &heartbeat));
    }
}

/// Makes the GPUs allocatable, because a device plugin has registered again with a restarted kubelet.
fn offer_gpus(world: &mut World, name: &str, heartbeat: &Heartbeat) {
    if heartbeat_of(world, name) == Some(heartbeat) {
        world.store.update("nodes", "", name, |node| {
            let status = &mut node["status"];
            status["allocatable"]["nvidia.com/gpu"] = status["capacity"]["nvidia.com/gpu"].clone();
        });
    }
}

/// Sets the conditions of a healthy node.
pub(crate) fn set_healthy(node: &mut Value, now: &str) {
    let conditions = [
        ("MemoryPressure", "False", "KubeletHasSufficientMemory", "kubelet has sufficient memory available"),
        ("DiskPressure", "False", "KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
        ("PIDPressure", "False", "KubeletHasSufficientPID", "kubelet has sufficient PID available"),
        ("Ready", "True", "KubeletReady", "kubelet is posting ready status"),
    ];
    for condition in conditions {
        object::set_condition(node, condition, now);
    }
}

/// Adds or removes the taints of a node whose kubelet does not report.
pub(crate) fn set_unreachable(node: &mut Value, is_unreachable: bool) {
    let key = "node.kubernetes.io/unreachable";
    let mut taints = node["spec"]["taints"].as_array().cloned().unwrap_or_default();
    taints.retain(|t| t["key"] != key);
    if is_unreachable {
        taints.push(json!({"key": key, "effect": "NoSchedule"}));
        taints.push(json!({"key": key, "effect": "NoExecute"}));
    }
    if taints.is_empty() {
        node["spec"].as_object_mut().map(|spec| spec.shift_remove("taints"));
    } else {
        node["spec"]["taints"] = json!(taints);
    }
}
