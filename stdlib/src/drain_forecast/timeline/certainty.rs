//! Decides whether a PDB blocks a drain regardless of timing and scheduling. A lack of capacity never counts, because it depends on
//! where the scheduler puts other pods.

use std::collections::BTreeSet;

use super::Timeline;
use crate::applications::rules::PdbVerdict;
use crate::drain_forecast::ids::{BudgetId, NodeId, PodId};
use crate::health::lost::Absence;

impl Timeline {
    /// Returns whether a budget would keep some pods on a node even if every pod that can recover became Ready.
    pub(super) fn is_certain(&self, budgets: &[BudgetId], kept: &[PodId]) -> bool {
        let pods = &self.cluster.pods;
        let ([id], Some(node)) = (budgets, kept.iter().find_map(|pod| pods[*pod].node)) else { return false };
        let budget = &self.cluster.budgets[*id];
        // `check disruption budgets` judges one that can never be met.
        if budget.never.is_some() {
            return false;
        }

        let unschedulable = self.unschedulable.iter().filter(|pod| pods[**pod].budgets.contains(id));
        let mut down: BTreeSet<PodId> =
            unschedulable.chain(&budget.unscheduled).chain(&budget.failing).copied().collect();
        down.retain(|pod| match pods[*pod].node {
            // The replacement of a failing pod may work.
            Some(_) => {
                self.evictions.iter().all(|(_, evicted)| evicted != pod) && budget.failing.contains(pod)
            }
            None => !self.has_other_node(*pod, node),
        });

        let down = down.len().max(budget.stranded.lost);
        let keeps_ready_pod = kept.iter().any(|pod| pods[*pod].is_ready);
        let remaining = budget.most_ready() - down as i32 - i32::from(keeps_ready_pod);
        down > 0 && budget.verdict(remaining) == PdbVerdict::Never
    }

    /// Returns whether a pod could ever run on a node other than the drained one, if that had room.
    fn has_other_node(&self, pod: PodId, drained: NodeId) -> bool {
        let (pods, placement) = (&self.cluster.pods, &self.cluster.placement);
        let own = &pods[pod];
        for node in (0..placement.nodes.len()).map(NodeId) {
            let state = &placement.nodes[node];
            let is_lost = Absence::of_node(&state.object, self.cluster.read_at) == Some(Absence::Lost);
            let is_open = node != drained && state.comes_back && !is_lost;
            if !is_open || !placement.may_use(&own.demand, node) {
                continue;
            }
            if !own.demand.repels_itself() || self.pods_on(node).all(|other| pods[other].app != own.app) {
                return true;
            }
        }
        false
    }
}
