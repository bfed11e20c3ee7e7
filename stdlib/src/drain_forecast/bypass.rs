//! The PDBs that drains bypass: what this costs, and for which ones kup proposes it.

use std::collections::BTreeSet;

use super::cluster::ForecastCluster;
use super::ids::{BudgetId, PodId};
use super::timeline::{BlockedPods, TimelineEffects};
use super::{AvailabilityChange, DrainStep, Pace, WorkloadImpact};

/// A PDB that does not protect its pods in a run.
#[derive(Clone, Debug)]
pub struct BypassedPdb {
    /// `NAMESPACE/NAME`
    pub budget: String,
    /// The operator that would otherwise move the pods.
    pub operator: Option<String>,
    /// Its workloads that lose pods.
    pub workloads: Vec<WorkloadImpact>,
}

impl ForecastCluster {
    /// Returns the existing PDBs that some drains bypass.
    fn bypassed_by(&self, availability_changes: &[AvailabilityChange]) -> BTreeSet<BudgetId> {
        let lists = availability_changes
            .iter()
            .filter_map(|availability_change| availability_change.drain.as_ref()?.bypass_pdbs.as_ref());
        let names: BTreeSet<&String> = lists.flatten().collect();
        (0..self.budgets.len())
            .map(BudgetId)
            .filter(|id| names.contains(&self.budgets[*id].to_string()))
            .collect()
    }

    /// Applies kup's own rules to the workloads whose PDB some drains bypass.
    pub(crate) fn expect_bypass(&mut self, availability_changes: &[AvailabilityChange]) {
        for budget in self.bypassed_by(availability_changes) {
            for workload in &self.budgets[budget].workloads {
                self.workloads[*workload].is_bypassed = true;
            }
        }
    }

    /// Returns the PDB of a pod if a drain bypasses it. A pod with several PDBs is never deleted.
    pub(super) fn bypassed_budget(&self, pod: PodId, drain: &DrainStep) -> Option<BudgetId> {
        let [budget] = self.pods[pod].budgets[..] else { return None };
        let mut names = drain.bypass_pdbs.iter().flatten();
        names.any(|name| *name == self.budgets[budget].to_string()).then_some(budget)
    }

    pub(super) fn bypass_costs(
        &self,
        availability_changes: &[AvailabilityChange],
        impacts: &[WorkloadImpact],
    ) -> Vec<BypassedPdb> {
        let mut all = Vec::new();
        for id in self.bypassed_by(availability_changes) {
            let budget = &self.budgets[id];
            let is_own = |impact: &&WorkloadImpact| {
                budget.workloads.iter().any(|workload| self.workloads[*workload].name == impact.workload)
            };
            all.push(BypassedPdb {
                budget: budget.to_string(),
                operator: budget.operator.map(|operator| operator.name.to_string()),
                workloads: impacts.iter().filter(is_own).cloned().collect(),
            });
        }
        all
    }

    /// Returns the value of `bypass_pdbs` that also covers the PDBs that never allow an eviction, or whose pods find no node. A
    /// PDB with an unhealthy pod is left out, because one more deletion can break a quorum.
    pub(super) fn bypass_proposal(&self, seen: &TimelineEffects) -> Vec<String> {
        let mut drains = seen
            .availability_changes
            .iter()
            .filter_map(|availability_change| availability_change.drain.as_ref());
        if drains.any(|drain| drain.bypass_pdbs.is_none()) {
            return Vec::new();
        }

        // The deleted pods start on other nodes than the evicted ones would, so further PDBs can block then.
        let mut all = self.bypassed_by(&seen.availability_changes);
        let mut blocked = seen.blocked.clone();
        loop {
            let known = all.len();
            all.extend(blocked.iter().filter_map(|pods| self.needs_bypass(pods)));
            let names = Vec::from_iter(all.iter().map(|id| self.budgets[*id].to_string()));
            if all.len() == known {
                return names;
            }

            let mut availability_changes = seen.availability_changes.clone();
            for drain in availability_changes
                .iter_mut()
                .filter_map(|availability_change| availability_change.drain.as_mut())
            {
                drain.bypass_pdbs = Some(names.clone());
            }
            let mut cluster = self.clone();
            cluster.expect_bypass(&availability_changes);
            blocked = [Pace::Usual, Pace::Fast]
                .into_iter()
                .flat_map(|pace| cluster.play_at(&availability_changes, pace).blocked)
                .collect();
        }
    }

    fn needs_bypass(&self, blocked: &BlockedPods) -> Option<BudgetId> {
        let [id] = blocked.budgets[..] else { return None };
        let budget = &self.budgets[id];
        // Deployments have no quorum. And nothing else helps with the PDB of an operator whose second pod never finds a node.
        let has_no_quorum =
            budget.workloads.iter().all(|workload| self.workloads[*workload].counts().has_equal_pods);
        let pending = if has_no_quorum || budget.is_managed() { budget.unscheduled.len() as i32 } else { 0 };
        let is_healthy = budget.healthy + pending >= budget.expected && blocked.webhook.is_none();
        ((budget.never.is_some() || blocked.lacks_room) && is_healthy && budget.may_be_bypassed())
            .then_some(id)
    }
}
