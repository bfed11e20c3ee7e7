//! Decides whether PDBs block a drain for good. The timeline never lets an unready pod recover, but a real one may.

use std::collections::BTreeSet;

use super::{PauseCause, Timeline};
use crate::drain_forecast::StopObstacle;
use crate::drain_forecast::ids::{BudgetId, PodId};
use crate::workloads::rules::PdbVerdict;

impl Timeline {
    /// Returns why some budgets would keep pods on a node even if every pod that can recover became Ready.
    pub(super) fn obstacle(&self, budgets: &[BudgetId], kept: &[PodId]) -> Option<StopObstacle> {
        let pods = &self.cluster.pods;
        let [id] = budgets else { return Some(StopObstacle::Spec) };
        let budget = &self.cluster.budgets[*id];
        if budget.never.is_some() {
            return Some(StopObstacle::Spec);
        }

        let is_own = |pod: &&PodId| pods[**pod].budgets.contains(id);
        let pending = self.unschedulable.iter().filter(is_own).chain(&budget.unscheduled);
        let pending: BTreeSet<&PodId> = pending.filter(|pod| pods[**pod].node.is_none()).collect();
        // The replacement of a failing pod may work.
        let is_there = |pod: &&PodId| self.evictions.iter().all(|(_, evicted)| evicted != *pod);
        let failing = budget.failing.iter().filter(is_there).chain(self.refused.iter().filter(is_own));

        let keeps_ready_pod = kept.iter().any(|pod| pods[*pod].is_ready);
        let blocks = |down: usize| {
            let remaining = budget.most_ready() - down as i32 - i32::from(keeps_ready_pod);
            down > 0 && budget.verdict(remaining) == PdbVerdict::Never
        };
        let failing: BTreeSet<&PodId> = failing.collect();
        if blocks(failing.len().max(budget.stranded.lost)) {
            return Some(StopObstacle::Health);
        }
        // A pod that has lost the race for its returned node may win it in the run.
        let is_by_chance = budget
            .workloads
            .iter()
            .any(|workload| self.seen.pauses.contains_key(&(*workload, PauseCause::Displaced)));
        (!is_by_chance && blocks(failing.union(&pending).count())).then_some(StopObstacle::Room)
    }
}
