//! Finds out whether the kubelet of a node can stop pods. If it cannot, a drain would only wait for its timeout.

use std::time::Duration;

use engine::problem::root_cause::ABSENCE;
use engine::problem::{Reason, RootCause};
use runtime::action::Context;

use super::drain_state::DrainState;
use super::pods::{DrainedPod, overdue};
use crate::api::LiveNode;
use crate::args::{DrainArgs, VerbArgs};
use crate::health;
use crate::verb::{HealthProblem, Result};

/// A kubelet that only restarts is back after this time. Then kup asks its node.
const USUAL_RESTART: Duration = Duration::from_secs(30);

/// Returns why the kubelet of a node cannot stop pods now, or `None` if it can. Fails if this lasts too long. Ignores a node
/// that was not Ready when the plan was made, because the user has accepted this.
pub(super) async fn problem(
    cx: &Context,
    node: Option<&LiveNode>,
    pods: &[DrainedPod],
    work: &mut DrainState,
    now: Duration,
) -> Result<HealthProblem> {
    let name = node.map_or("", |node| node.name.as_str());
    let was_ready = cx.inventory.nodes.get(name).is_some_and(|known| known.ready);
    let Some(why) = node.filter(|_| was_ready).and_then(|node| judge(node, pods, now)) else {
        work.away = None;
        return Ok(None);
    };

    let waited = now.saturating_sub(*work.away.get_or_insert(now));
    if waited < USUAL_RESTART {
        return Ok(Some(Reason::from(why).blaming(RootCause::node(name))));
    }

    // The run gives up earlier if the node answers, and its kubelet stays stopped.
    let failure = health::node::kubelet_failure(cx, name, why).await;
    if waited < ABSENCE { Ok(Some(failure.reason())) } else { Err(failure) }
}

/// Returns whether a drain must end after one pass, because no pod can end before the playbook or a rollback has repaired
/// the kubelet. Further passes would never come: a StatefulSet replaces no pod that has not ended.
pub(super) fn awaits_repair(cx: &Context, node: &LiveNode) -> Result<bool> {
    let is_silent = node.ready.as_ref().is_some_and(|ready| ready.status == "Unknown");
    Ok(is_silent && (cx.repairs_node || DrainArgs::of(cx)?.repairs_kubelet))
}

/// A kubelet that reports a problem can often still stop pods. So only a pod that does not end proves that it cannot.
fn judge(node: &LiveNode, pods: &[DrainedPod], now: Duration) -> Option<String> {
    let ready = node.ready.as_ref()?;
    let is_stuck = |pod: &DrainedPod| overdue(pod, now) && pod.finalizers.is_empty();
    let is_away = match ready.status.as_str() {
        "True" => false,
        "Unknown" => true,
        _ => pods.iter().any(is_stuck),
    };
    let why = health::node::unfit(node).filter(|_| is_away)?;
    Some(format!("{why}{}, so its pods cannot terminate", health::since(ready.last_transition_time.as_ref())))
}
