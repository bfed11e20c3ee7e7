//! The wait of a drain for the load balancers of Services. kube-proxy passes their traffic on while the pods leave. So only the pods
//! behind such a Service wait, and the end of the drain.

use std::time::Duration;

use runtime::action::Context;

use super::drain_state::DrainState;
use super::pods::{DrainedPod, pods_on};
use crate::api::{self, ListSource, LiveNode};
use crate::args::{DrainArgs, VerbArgs};
use crate::scheduling::{balancers, node_marks};
use crate::verb::{HealthProblem, Result};
use crate::workloads::{SharedDrainState, WorkloadWatch};

/// Marks a node for load balancers and autoscalers. The wait begins if the node has left a load balancer that has an address.
pub(super) async fn add_marks(
    cx: &Context,
    kube: &kube::Client,
    node: &str,
    work: &mut DrainState,
) -> Result<()> {
    let Some(drains) = SharedDrainState::of(cx) else { return Ok(()) };
    let marks = drains.watch.labels_for(node);

    // The request comes first: after a failure, a second try would find the label, and would not wait.
    let has_traffic = marks.contains(api::NO_TRAFFIC) && !drains.balancers.with_address().await?.is_empty();
    if node_marks::add(kube, node, &marks).await? && has_traffic {
        work.leaves_balancers = Some(cx.ports.clock.wall() + DrainArgs::of(cx)?.balancer_wait);
    }
    Ok(())
}

/// Returns whether a drain was interrupted between its cordon and the label for load balancers.
pub(super) fn lacks_label(cx: &Context, node: &LiveNode) -> bool {
    let is_wanted =
        WorkloadWatch::of(cx).is_some_and(|watch| watch.labels_for(&node.name).contains(api::NO_TRAFFIC));
    is_wanted && node.cordoned_by.is_some() && !node.has_marks.contains(&api::NO_TRAFFIC)
}

/// Begins the wait for a node that could not leave the load balancers at its cordon, as soon as it can.
pub(super) async fn leave_late(
    cx: &Context,
    kube: &kube::Client,
    node: &str,
    work: &mut DrainState,
) -> Result<()> {
    let Some(drains) = SharedDrainState::of(cx) else { return Ok(()) };
    let Some(since) = Box::pin(drains.balancers.exclude_during_drain(node)).await? else { return Ok(()) };

    work.leaves_balancers = work.leaves_balancers.max(Some(since + DrainArgs::of(cx)?.balancer_wait));
    let pods = pods_on(kube, node, ListSource::Cache).await?;
    delay_pods(cx, node, work, &pods).await
}

/// Checks that the load balancers can do without an empty node.
pub(super) async fn check_spare(cx: &Context, node: &str) -> Result<()> {
    let Some(drains) = SharedDrainState::of(cx) else { return Ok(()) };
    Box::pin(drains.balancers.check_last_serving_node(cx, node)).await
}

/// Makes the last decision for a drain whose earlier attempt has emptied the node. Such a drain ends with its check.
pub(super) async fn leave_after_retry(cx: &Context, node: &str) -> Result<()> {
    let Some(drains) = SharedDrainState::of(cx).filter(|_| cx.attempt > 1) else { return Ok(()) };
    let Some(since) = Box::pin(drains.balancers.exclude_during_drain(node)).await? else {
        return check_spare(cx, node).await;
    };

    let until = since + DrainArgs::of(cx)?.balancer_wait;
    cx.ports.clock.sleep(until.saturating_sub(cx.ports.clock.wall())).await;
    Ok(())
}

/// Delays the eviction of the pods behind a load balancer until the wait is over.
pub(super) async fn delay_pods(
    cx: &Context,
    node: &str,
    work: &mut DrainState,
    pods: &[DrainedPod],
) -> Result<()> {
    let (Some(drains), Some(until)) = (SharedDrainState::of(cx), work.leaves_balancers) else {
        return Ok(());
    };
    let Some(why) = reason(work, node, cx.ports.clock.wall()) else { return Ok(()) };

    let services = drains.balancers.with_address().await?;
    for victim in &mut work.pods {
        let Some(pod) = victim.find(pods) else { continue };
        if services.iter().any(|service| balancers::may_reach(service, &pod.target.namespace, &pod.labels)) {
            victim.retry = until;
            victim.why = why.clone();
        }
    }
    Ok(())
}

/// Returns why a drain cannot end while the wait lasts.
pub(super) fn reason(work: &DrainState, node: &str, now: Duration) -> HealthProblem {
    let lasts = work.leaves_balancers.is_some_and(|until| now < until);
    lasts.then(|| format!("waiting for load balancers to stop sending traffic to {node}").into())
}
