//! Decides whether the next node may begin while the workloads of this one recover. The wait after a drain must find a new node
//! that breaks pods. So the next node begins only if the missing pods just need time, on nodes that have shown that they run pods.

use super::moved::recovering_workloads;
use super::node::obstacle_on_node;
use crate::applications::prelude::*;
use crate::applications::rules::Recovering;
use crate::applications::watch::pod_cache::{PresentPod, is_steady};
use crate::applications::watch::state::Overlap;

/// Returns whether the next node may begin, although the wait after the drain of a node has not ended.
pub(crate) async fn lets_next_begin(watch: &Watch, node: &str) -> bool {
    let is_worker = watch.session.inventory.nodes.get(node).is_some_and(Node::is_worker);
    let Some(note) = watch.state().notes.nodes.get(node).cloned() else { return false };
    // An operator can still copy data while all its pods are Ready.
    let is_eligible = is_worker && note.is_back && note.objects.is_empty();
    if !is_eligible || !watch.plan.allows_overlap() || !watch.is_watching() {
        return false;
    }

    let known = watch.read_wait(node, |wait| wait.overlap);
    let workloads = recovering_workloads(&watch.state(), node, watch.now());
    if workloads.iter().any(|index| watch.state().pods.workloads[*index].failing > 0) {
        note_overlap(watch, node, Overlap::Never);
        return false;
    }
    if known == Overlap::Never
        || workloads.is_empty()
        || !only_need_time(&mut watch.state(), &workloads, watch.now())
    {
        return false;
    }

    // The node is read only until it has passed. The end of the wait looks at it again.
    if known == Overlap::Undecided {
        let Some(live) = watch.recent_node(node).await.or_log().flatten() else { return false };
        if !live.is_ready() || !matches!(obstacle_on_node(watch, &live, &note).await, Ok(None)) {
            return false;
        }
        note_overlap(watch, node, Overlap::NodeIsHealthy);
    }
    true
}

fn note_overlap(watch: &Watch, node: &str, overlap: Overlap) {
    if let Some(wait) = watch.state().waits.get_mut(node) {
        wait.overlap = overlap;
    }
}

/// Returns whether the next node may begin without the missing pods of some workloads.
fn only_need_time(state: &mut State, workloads: &[WorkloadId], now: Duration) -> bool {
    // A drain takes all such pods, so a steady one has started after the change of its node.
    let pods = &state.pods;
    let is_proof = |pod: &PresentPod| {
        let workload = &pods.workloads[pod.workload];
        workload.role == Role::Moves && is_steady(pod.ready_since, workload.settle(), now)
    };
    state.unproven.retain(|node| !pods.present_on(node).iter().any(is_proof));

    workloads.iter().all(|index| {
        let workload = &pods.workloads[*index];
        let Some((controller, _)) = &workload.controller else { return false };
        let mut unproven = state.unproven.iter().flat_map(|node| pods.present_on(node));
        let recovering = Recovering {
            name: pods.name(*index),
            controller,
            is_scheduled: workload.without_node == 0 && workload.living >= state.need(*index),
            is_on_proven_nodes: !unproven.any(|pod| pod.workload == *index),
        };
        recovering.lets_next_begin()
    })
}
