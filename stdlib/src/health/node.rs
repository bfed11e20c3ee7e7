//! Checks the health of a node: it is Ready, has no resource pressure, has reported recently, and its system pods are Ready.

use engine::inventory;
use engine::problem::{Failure, Reason, RootCause};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use kube::api::ObjectMeta;
use runtime::action::Context;
use runtime::api_time;
use runtime::port::Command;

use super::pod::not_ready;
use super::unready_pod::with_verdict;
use super::{PodStarts, cluster, control_plane, ready, renewed};
use crate::api::{self, ListSource, LiveNode};
use crate::host::{Host, failure, rancher};
use crate::verb::{HealthProblem, Result};

/// The namespace of the node leases. Each kubelet renews its lease every 10 seconds.
pub(crate) const LEASES: &str = "kube-node-lease";

/// The maximum age of a node's last heartbeat in seconds. After 40 seconds, the control plane marks the node as unreachable.
const HEARTBEAT_SECONDS: i64 = 40;

/// The conditions with which a kubelet reports a shortage of resources.
const PRESSURES: [&str; 3] = ["MemoryPressure", "DiskPressure", "PIDPressure"];

/// Checks a node, and also returns its state. A list of its pods from the cache may be outdated, so the last check of a wait must
/// read them from etcd.
pub(crate) async fn check(
    cx: &Context,
    name: &str,
    pods: ListSource,
    starts: &mut PodStarts,
) -> Result<(HealthProblem, LiveNode)> {
    let kube = &api::client(&cx.ports)?;
    let ((state, node), pods) = futures::try_join!(check_state(cx, name), api::pods_of(kube, name, pods))?;
    let pods: Vec<&Pod> = pods.iter().collect();
    let known = cx.inventory.nodes.get(name);
    let found = state
        .or_else(|| own_pods(cx, &pods))
        .or_else(|| known.and_then(|known| control_plane::of_node(known, &pods, starts, &not_ready)));
    let found = with_verdict(cx, found, &pods).await;
    Ok((found.map(|problem| problem.blaming(RootCause::node(name))), node))
}

/// Checks the API and a node without its pods, and also returns the state of the node.
pub(super) async fn check_state(cx: &Context, name: &str) -> Result<(HealthProblem, LiveNode)> {
    let kube = &api::client(&cx.ports)?;
    let what = format!("read the lease of {name}");
    let lease = api::find_in::<Lease>(&what, kube, LEASES, name);
    let ((api, now), node, lease) =
        futures::try_join!(ready(&cx.ports, kube), api::live_node(kube, name), lease)?;
    Ok((api.or_else(|| check_conditions(&node, lease.as_ref(), now)), node))
}

/// Checks the conditions of a node, and how recent its last heartbeat is.
pub(crate) fn check_conditions(node: &LiveNode, lease: Option<&Lease>, now: Timestamp) -> HealthProblem {
    let name = &node.name;
    let beat = node.ready.as_ref().and_then(|ready| ready.last_heartbeat_time.as_ref());
    let beat = beat
        .is_some_and(|time| api_time::convert(time.0) + SignedDuration::from_secs(HEARTBEAT_SECONDS) >= now);
    // A node still looks Ready for up to 40 seconds after its kubelet stops.
    let silent = || {
        let text = format!("the kubelet on {name} has not sent a heartbeat for {HEARTBEAT_SECONDS}s");
        Reason::from(text).blaming(RootCause::node(name).down())
    };
    let unnamed = || {
        Reason::from(format!("the kubelet on {name} has not reported its version"))
            .blaming(RootCause::node(name))
    };
    problem(node)
        .or_else(|| (!beat && !renewed(lease, now, HEARTBEAT_SECONDS)).then(silent))
        .or_else(|| node.kubelet_version.is_empty().then(unnamed))
}

/// Returns [`unfit`] with its root cause. The control plane reports the status `Unknown` for a kubelet that does not answer.
pub(crate) fn problem(node: &LiveNode) -> HealthProblem {
    let reason = Reason::from(unfit(node)?);
    let is_down = node.ready.as_ref().is_some_and(|ready| ready.status == "Unknown");
    Some(reason.blaming(RootCause { is_down, ..RootCause::node(&node.name) }))
}

/// Checks the system DaemonSet pods on the node, except those that were stuck before the run. Other DaemonSets may have been
/// unhealthy for weeks, so they only count if they worked before a drain.
fn own_pods(cx: &Context, pods: &[&Pod]) -> HealthProblem {
    let running = pods.iter().filter(|pod| api::is_owned_by(pod, "DaemonSet") && !api::is_finished(pod));
    let running = running.filter(|pod| !cx.inventory.unhealthy.contains(&cluster::owner(pod)));
    running.filter(|pod| is_critical(&pod.metadata, pod.spec.as_ref())).find_map(|pod| not_ready(pod))
}

/// Returns whether a workload is critical for the system, judging by its namespace and its priority class.
pub(super) fn is_critical(metadata: &ObjectMeta, pod: Option<&PodSpec>) -> bool {
    let class = pod.and_then(|pod| pod.priority_class_name.as_deref()).unwrap_or_default();
    metadata.namespace.as_deref() == Some(api::SYSTEM) || class.starts_with("system-")
}

/// Returns the nodes that run an apiserver as a static pod.
pub(crate) fn control_planes(inventory: &inventory::Inventory) -> impl Iterator<Item = &inventory::Node> {
    inventory.nodes.values().filter(|node| node.control_plane && node.apiserver.is_some())
}

/// Returns why a node is unhealthy, judging by its conditions.
pub(crate) fn unfit(node: &LiveNode) -> Option<String> {
    let name = &node.name;
    let Some(ready) = &node.ready else { return Some(format!("node {name} has never been Ready")) };
    if !node.is_ready() {
        let reason = ready.reason.as_deref().filter(|reason| !matches!(*reason, "" | "KubeletNotReady"));
        let why = reason.or(ready.message.as_deref()).filter(|why| !why.is_empty());
        let why = why.map(|why| format!(" ({why})")).unwrap_or_default();
        return Some(format!("node {name} is NotReady{why}"));
    }
    let pressure = PRESSURES.into_iter().find(|kind| node.problems.iter().any(|problem| problem == kind));
    pressure.map(|kind| format!("node {name} has {kind}"))
}

/// Returns the hint for a silent kubelet on a running machine.
pub(crate) fn kubelet_hint(host: &Host) -> String {
    let unit = rancher::kubelet_unit(host);
    format!("on {}, check `journalctl -u {unit}`; `systemctl restart {unit}` often fixes it", host.name)
}

/// Returns the failure of a step that the kubelet of a node prevents. If kup logs in to the node, it contains the state of the
/// kubelet's service, or why the node cannot be reached.
pub(crate) async fn kubelet_failure(cx: &Context, name: &str, why: String) -> Failure {
    let known = cx.inventory.nodes.get(name).map(|node| Host::named(cx, node));
    let Some(host) = known.filter(Host::has_systemd) else {
        let hint = format!("check `kubectl describe node {name}`");
        return Failure::last(why).with_hint(hint).blaming(RootCause::node(name).down());
    };
    let unit = rancher::kubelet_unit(&host);
    match host.run(Command::read(["systemctl", "is-active", unit])).await {
        Ok(output) => {
            let cause = format!("its {unit} service is {}", failure::printable(&failure::said(&output)));
            // A kubelet that runs can find its API server again.
            let root_cause = RootCause { waiting_helps: output.ok(), ..RootCause::node(name) };
            Failure::last(why).because(cause).with_hint(kubelet_hint(&host)).blaming(root_cause)
        }
        Err(failure) => Failure::last(why).because(failure.reason()).with_hint(failure.hint),
    }
}
