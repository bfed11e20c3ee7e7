//! Asks the watch of the applications which pods a drain may evict now. The others wait for their round.

use std::collections::BTreeSet;

use engine::reason::Awaited;

use super::pods::DrainedPod;
use super::work::{DrainState, PodToEvict};
use super::{budget, surge};
use crate::applications::Watch;
use crate::applications::rounds::Round;
use crate::verb::*;

/// Why a pod stays that [`postpone`] has returned.
const POSTPONED: &str = "the pods of a disruption budget leave first";

/// The answer for one pod.
pub(super) enum Turn {
    /// The `resourceVersion` that the pod must still have, if that matters.
    Now(Option<String>),
    /// The reason, and the cordoned nodes that the pod waits for.
    Later(Reason, Vec<String>),
}

/// Returns the UIDs of the pods that stay until a disruption budget has released other ones. If it never does, the drain has
/// stopped no other application. The pods of the budget move to the front, so that the drain reports them.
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
    let order = watch.order(args::node_of(cx)?, &kept).await?;

    work.pods.sort_by_key(|victim| !order.first.contains(&victim.target.uid));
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

/// Decides whether a drain evicts a pod now. A run of an older version evicts all pods at once.
pub(super) async fn turn(
    cx: &Context,
    kube: &kube::Client,
    node: &str,
    victim: &PodToEvict,
    pods: &[DrainedPod],
) -> Result<Turn> {
    let Some(watch) = Watch::of(cx) else { return Ok(Turn::Now(None)) };
    let uid = &victim.target.uid;
    match watch.round(node, uid, args::is_true(cx, "surge")).await? {
        Round::Evict(version) => return Ok(Turn::Now(version)),
        Round::Wait(reason) => return Ok(Turn::Later(reason, Vec::new())),
        Round::NoNode(reason, homeless) => {
            let nodes = budget::cordoned_for(kube, node, &[*homeless]).await.unwrap_or_default();
            if !nodes.is_empty() {
                return Ok(Turn::Later(reason, nodes));
            }
        }
        Round::Surge => {
            let starts = || Turn::Later("its Deployment starts a new pod first".into(), Vec::new());
            // The first look of a large run knows only the names of the pods.
            let Some(pod) = victim.find(pods).filter(|pod| pod.owner.is_some()) else { return Ok(starts()) };
            if pod.replaced.is_some() || surge::begin(kube, pod).await? {
                return Ok(starts());
            }
        }
    }
    watch.evict(uid);
    Ok(Turn::Now(None))
}
