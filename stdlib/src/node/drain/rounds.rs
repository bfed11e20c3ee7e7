//! Asks the watch of the applications which pods a drain may evict now. The others wait for their round.

use std::collections::BTreeSet;

use engine::problem::Awaited;
use k8s_openapi::api::core::v1::{Node, PodSpec};

use super::pods::{DrainedPod, pods_on};
use super::work::{DrainState, PodToEvict};
use super::{budget, surge};
use crate::api::Source;
use crate::applications::rounds::Round;
use crate::applications::{Watch, title};
use crate::checks::MOST_NAMED;
use crate::scheduling::cordon::CORDONED;
use crate::scheduling::{is_about, is_selected, is_tolerated};
use crate::verb::*;

/// Why a pod stays that [`postpone`] has returned.
const POSTPONED: &str = "pods that are covered by a PDB are evicted first";

/// The answer for one pod.
pub(super) enum Turn {
    /// The `resourceVersion` that the pod must still have, if that matters.
    Now(Option<String>),
    /// The reason, and the cordoned nodes that the pod waits for.
    Later(Reason, Vec<String>),
}

/// Fails before the cordon if a drain would keep a last pod for nodes that do not return in this run. Otherwise each attempt
/// would take the other pods for nothing.
pub(super) async fn ensure_room(cx: &Context, kube: &kube::Client, node: &str) -> Result<()> {
    let Some(watch) = Watch::of(cx) else { return Ok(()) };
    if cx.inventory.excluded.is_empty() || watch.goes_back() {
        return Ok(());
    }
    let workloads = watch.workloads_only_on(node);
    if workloads.is_empty() {
        return Ok(());
    }

    let (nodes, pods) = futures::try_join!(api::nodes(kube), api::pods_of(kube, node, Source::Etcd))?;
    for pod in pods.iter() {
        let (Some(uid), Some(spec)) = (&pod.metadata.uid, &pod.spec) else { continue };
        let Some(workload) = watch.workload_name(uid).filter(|name| workloads.contains(name)) else {
            continue;
        };

        let mut others = Vec::new();
        let mut are_cordoned = true;
        for other in &nodes {
            let name = api::name(&other.metadata);
            if name != node && is_tolerated(other, spec) && is_selected(other, spec) {
                are_cordoned &=
                    api::is_cordoned(other) && api::annotation(&other.metadata, CORDONED).is_some();
                others.push(name.to_string());
            }
        }
        if are_cordoned && are_left_out(cx, &others) {
            return Err(no_room(node, &workload, &others));
        }
    }
    Ok(())
}

/// Records in the watch which workloads can only run on a node. Their pods leave together, because no new one can start meanwhile.
pub(super) async fn note_pinned_workloads(cx: &Context, kube: &kube::Client, node: &str) -> Result<()> {
    let Some(watch) = Watch::of(cx) else { return Ok(()) };
    let mut workloads = watch.workloads_only_on(node);
    workloads.retain(|workload| !watch.selects_other_worker(workload, node));

    // The inventory has no taints, and a node can have joined since the plan.
    if !workloads.is_empty() {
        let (nodes, pods) = futures::try_join!(api::nodes(kube), api::pods_of(kube, node, Source::Etcd))?;
        for pod in pods.iter() {
            let (Some(uid), Some(spec)) = (&pod.metadata.uid, &pod.spec) else { continue };
            // The taint of a worker can be gone in a moment, for example after its reboot.
            let may_run = |other: &Node| {
                let name = api::name(&other.metadata);
                let is_control_plane = cx.inventory.nodes.get(name).is_some_and(|known| known.control_plane);
                name != node && is_selected(other, spec) && !(is_control_plane && is_reserved(other, spec))
            };
            if nodes.iter().any(may_run) {
                let movable = watch.workload_name(uid);
                workloads.retain(|workload| Some(workload) != movable.as_ref());
            }
        }
    }
    watch.note_pinned(node, workloads);
    Ok(())
}

/// Returns whether a node has the taint of the control plane, and a pod does not tolerate it.
fn is_reserved(node: &Node, pod: &PodSpec) -> bool {
    const TAINT: &str = "node-role.kubernetes.io/control-plane";
    let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    let mut tolerations = pod.tolerations.iter().flatten();
    taints.any(|taint| taint.key == TAINT && taint.effect == "NoSchedule")
        && !tolerations.any(|toleration| is_about(toleration, TAINT, "NoSchedule"))
}

/// Returns whether there are some nodes, and the run has left out all of them.
fn are_left_out(cx: &Context, nodes: &[String]) -> bool {
    !nodes.is_empty() && nodes.iter().all(|node| cx.inventory.excluded.contains(node))
}

/// Returns the failure of a drain whose pods need one of the nodes that are `left_out`. It has no finding to accept: the
/// workload is healthy as soon as its node is in service, so the next attempt would count all of its pods again.
fn no_room(node: &str, workload: &str, left_out: &[String]) -> Failure {
    let message = format!(
        "the pods of {} fit on no node except {node}, because the run has cordoned and excluded {}",
        title(workload),
        first_of(left_out, MOST_NAMED)
    );
    let first = &left_out[0];
    let before =
        format!("add a node, or fix {first} and run `kubectl uncordon {first}`; then resume the run. With ");
    let after =
        format!(", the run no longer waits for any workload, and this one is down until {node} is back");
    let hint = Advice::new(&before, Remedy::set("health", "warn"), &after);
    let failure = Failure::last(message).with_hint(hint).blaming(Culprit::cluster().blocking(node));
    Failure { pauses: true, ..failure }
}

/// Returns the UIDs of the pods that stay until a disruption budget has released other ones. If it never does, the drain has
/// stopped no other application. The pods of the budget move to the front, so that the drain reports them, and those of
/// injectors to the end.
pub(super) async fn postpone(
    cx: &Context,
    work: &mut DrainState,
    pods: &[DrainedPod],
    own: Option<&str>,
) -> Result<BTreeSet<String>> {
    let Some(watch) = Watch::of(cx) else { return Ok(BTreeSet::new()) };
    let mut kept: Vec<&str> = Vec::new();
    for victim in &work.pods {
        // The pod of kup itself always leaves last.
        if victim.is_kept(pods) && own != Some(victim.target.uid.as_str()) {
            kept.push(&victim.target.uid);
        }
    }
    let order = watch.order(cx, args::node_of(cx)?, &kept).await?;

    work.pods.sort_by_cached_key(|victim| {
        (!order.first.contains(&victim.target.uid), watch.is_injector_pod(&victim.target.uid))
    });
    for victim in work.pods.iter_mut().filter(|victim| order.later.contains(&victim.target.uid)) {
        // The pods that go first decide whether the timeout of the drain runs.
        victim.why = Reason::from(POSTPONED).awaiting(Awaited::Applications);
    }
    Ok(order.later)
}

/// Returns whether a pod only waits for the pods that go first.
pub(super) fn is_postponed(victim: &PodToEvict) -> bool {
    victim.why.parts() == [POSTPONED]
}

/// Decides whether a drain evicts a pod now. `kept` are the UIDs of the pods that it can evict next. A run of an older version
/// evicts all pods at once.
pub(super) async fn turn(
    cx: &Context,
    kube: &kube::Client,
    node: &str,
    victim: &PodToEvict,
    kept: &[String],
) -> Result<Turn> {
    let Some(watch) = Watch::of(cx) else { return Ok(Turn::Now(None)) };
    let uid = &victim.target.uid;
    match watch.round(cx, node, uid, kept).await? {
        Round::Evict(version) => return Ok(Turn::Now(version)),
        Round::Wait(reason) => return Ok(Turn::Later(reason, Vec::new())),
        Round::NoNode(reason, homeless) => {
            let nodes = match budget::cordoned_for(kube, node, &[*homeless]).await {
                Ok(nodes) => nodes,
                // Only this pod waits: the watch already counts the others of this round as evicted.
                Err(failure) => return Ok(Turn::Later(reason.because(failure.message), Vec::new())),
            };
            if are_left_out(cx, &nodes) && !watch.goes_back() {
                return Err(no_room(node, &watch.workload_name(uid).unwrap_or_default(), &nodes));
            }
            if watch.awaits_node(uid, &nodes) {
                return Ok(Turn::Later(reason, nodes));
            }
        }
        Round::Surge => {
            let starts = || Turn::Later("its Deployment is starting a surge pod".into(), Vec::new());
            let pods = pods_on(kube, node, Source::Etcd).await?;
            let Some(pod) = victim.find(&pods).filter(|pod| pod.owner.is_some()) else { return Ok(starts()) };
            if pod.replaced.is_some() || surge::begin(kube, pod).await? {
                return Ok(starts());
            }
        }
    }
    watch.evict(uid);
    Ok(Turn::Now(None))
}
