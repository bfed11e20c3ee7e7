//! Decides whether the next node may begin while the applications of this one recover. The wait after a drain must find a new node
//! that breaks pods. So the next node begins only if the missing pods just need time, on nodes that have shown that they run pods.

use super::pods::{PresentPod, Role, WorkloadId, is_steady};
use super::rules::Recovering;
use super::{State, Watch};
use crate::verb::*;

/// The findings of a wait so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Overlap {
    #[default]
    Undecided,
    /// The node itself is as healthy as before.
    NodeIsHealthy,
    /// A pod has failed. It can be Ready for a moment after each crash, so this lasts.
    Never,
}

impl State {
    /// Returns whether the next node may begin without the missing pods of some workloads.
    fn only_need_time(&mut self, workloads: &[WorkloadId], now: Duration) -> bool {
        // A drain takes all such pods, so a steady one has started after the change of its node.
        let pods = &self.pods;
        let is_proof = |pod: &PresentPod| {
            let workload = &pods.workloads[pod.workload];
            workload.role == Role::Moves && is_steady(pod.ready_since, workload.settle(), now)
        };
        self.untried.retain(|node| !pods.present_on(node).iter().any(is_proof));

        workloads.iter().all(|index| {
            let workload = &pods.workloads[*index];
            let Some((controller, _)) = &workload.controller else { return false };
            let mut unproven = self.untried.iter().flat_map(|node| pods.present_on(node));
            let recovering = Recovering {
                name: pods.name(*index),
                controller,
                is_scheduled: workload.without_node == 0 && workload.living >= self.need(*index),
                is_on_proven_nodes: !unproven.any(|pod| pod.workload == *index),
            };
            recovering.lets_next_begin()
        })
    }

    /// Notes in the workloads of a node whether it has let the next one begin, and still waits for them.
    pub(super) fn note_lending(&mut self, node: &str) {
        for index in self.lending.remove(node).unwrap_or_default() {
            self.pods.workloads[index].left_recovering -= 1;
        }

        let Some(note) = self.notes.nodes.get(node).filter(|note| note.is_back && note.has_let_next_begin)
        else {
            return;
        };
        let workloads: Vec<WorkloadId> = note.takes.keys().map(|name| self.pods.add_name(name)).collect();
        for index in &workloads {
            self.pods.workloads[*index].left_recovering += 1;
        }
        self.lending.insert(node.to_string(), workloads);
    }
}

impl Watch {
    /// Returns whether the next node may begin, although the wait after the drain of a node has not ended.
    pub(super) async fn lets_next_begin(&self, node: &str) -> bool {
        let is_worker = self.session.inventory.nodes.get(node).is_some_and(Node::is_worker);
        let Some(note) = self.state().notes.nodes.get(node).cloned() else { return false };
        // An operator can still copy data while all its pods are Ready.
        if !self.plan.allows_overlap()
            || !is_worker
            || !note.is_back
            || !note.objects.is_empty()
            || !self.is_watching()
        {
            return false;
        }

        let known = self.read_wait(node, |wait| wait.overlap);
        let workloads = self.state().recovering_workloads(node, self.now());
        if workloads.iter().any(|index| self.state().pods.workloads[*index].failing > 0) {
            self.note_overlap(node, Overlap::Never);
            return false;
        }
        if known == Overlap::Never
            || workloads.is_empty()
            || !self.state().only_need_time(&workloads, self.now())
        {
            return false;
        }

        // The node is read only until it has passed. The end of the wait looks at it again.
        if known == Overlap::Undecided {
            let Some(live) = self.recent_node(node).await.or_log().flatten() else { return false };
            if !live.is_ready() || !matches!(self.obstacle_on_node(&live, &note).await, Ok(None)) {
                return false;
            }
            self.note_overlap(node, Overlap::NodeIsHealthy);
        }
        true
    }

    fn note_overlap(&self, node: &str, overlap: Overlap) {
        if let Some(wait) = self.state().waits.get_mut(node) {
            wait.overlap = overlap;
        }
    }
}
