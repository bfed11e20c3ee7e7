//! What a drain sees while it waits. It looks every second, so it reads from the watch of the run.
//!
//! It asks the API itself only where an old answer could do harm:
//!
//! | moment | request | harm of an old answer |
//! | --- | --- | --- |
//! | after the cordon | the pods of the node | a pod with data is evicted without a decision |
//! | before each round of evictions | the node | pods are evicted from a node to which they can return |
//! | before the eviction of a pod that the watch lacks | the pods of the node | the budget of its successor refuses the eviction for ever |
//! | before `surge` changes a pod | the same | a second pod starts beside a volume that only one can use |
//! | before the eviction of one of two pods, or of the only one | its controller | a rollout or a scale-up is missed |
//! | at the end | the pods, and then the node | a node with pods counts as drained |

use std::sync::Arc;
use std::time::Duration;

use engine::problem::Failure;
use runtime::action::Context;

use super::drain_state::DrainState;
use super::pods::{DrainedPod, pods_on};
use crate::api::{self, ListSource, LiveNode};
use crate::verb::Result;
use crate::workloads::{PodState, WorkloadWatch};

/// How long kup uses the state of a node while it waits for pods. Kubernetes needs 40 seconds to notice that a kubelet is gone.
const NODE_AGE: Duration = Duration::from_secs(5);

/// The same before an eviction. This only saves a second request in one poll.
const JUST_READ: Duration = Duration::from_millis(100);

/// Fails if another client has uncordoned the node.
pub(super) async fn expect_cordon(cx: &Context, kube: &kube::Client, node: &str) -> Result<()> {
    let is_schedulable = |live: Option<LiveNode>| live.is_some_and(|live| !live.is_unschedulable);
    if let Some(watch) = WorkloadWatch::of(cx)
        && !is_schedulable(watch.recent_node(node, JUST_READ).await?)
    {
        return Ok(());
    }

    // Even a recent copy can be older than the cordon.
    if is_schedulable(api::find_live_node(kube, node).await?) { Err(uncordoned(node)) } else { Ok(()) }
}

/// Returns the failure with which a drain starts over, as often as its `retry` allows.
pub(super) fn uncordoned(node: &str) -> Failure {
    Failure::transient(format!("{node} was uncordoned by another client during its drain"))
        .with_hint(format!("ask your team, and check for controllers that uncordon {node}"))
}

/// Returns the pods that are left of a drain, and its node. Of each pod, only the name and the end are certain to be there.
pub(super) async fn node_and_pods(
    cx: &Context,
    kube: &kube::Client,
    node: &str,
    work: &mut DrainState,
) -> Result<(Arc<Vec<DrainedPod>>, Option<LiveNode>)> {
    let Some(watch) = WorkloadWatch::of(cx).filter(|watch| watch.is_watching()) else {
        return futures::try_join!(pods_on(kube, node, ListSource::Cache), api::find_live_node(kube, node));
    };

    let live = watch.recent_node(node, NODE_AGE).await?;
    let mut pods = Vec::new();
    for victim in &work.pods {
        let pod = DrainedPod { target: victim.target.clone(), ..DrainedPod::default() };
        match watch.pod_state(&victim.target.uid) {
            PodState::Ending(ending) => {
                pods.push(DrainedPod { end: Some(ending.limit), finalizers: ending.finalizers, ..pod });
            }
            PodState::Unknown if victim.evicted => {}
            PodState::Unknown => return Ok((current_pods(kube, node, work).await?, live)),
            PodState::Living => pods.push(pod),
        }
    }
    Ok((Arc::new(pods), live))
}

/// Lists the pods of a node, and forgets those that are gone. The watch cannot tell them from pods that have finished.
async fn current_pods(
    kube: &kube::Client,
    node: &str,
    work: &mut DrainState,
) -> Result<Arc<Vec<DrainedPod>>> {
    let pods = pods_on(kube, node, ListSource::Etcd).await?;
    work.pods.retain(|victim| victim.find(&pods).is_some());
    Ok(pods)
}
