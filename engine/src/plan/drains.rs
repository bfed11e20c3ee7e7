//! The steps with which a drain begins, and the one that waits for its workloads.

use std::collections::HashMap;

use dsl::program::VerbKind;

use super::{Plan, Step, StepId};
use crate::claim::ClaimName;

impl Step {
    /// Returns the node for whose workloads the step waits.
    pub fn recovered_node(&self) -> Option<&str> {
        self.node.as_deref().filter(|_| self.kind == VerbKind::Recovery)
    }
}

impl Plan {
    /// Returns the steps with which a drain begins, each with its node. A task of the user claims a drain at its last change, but
    /// its first one can evict the pods.
    pub fn drain_starts(&self) -> HashMap<StepId, String> {
        let drained =
            |id: StepId| Some((id, ClaimName::Drained.subject_in(&self.step(id).ensures)?.to_string()));
        let mut starts: HashMap<StepId, String> = self.ids().filter_map(drained).collect();
        if self.task_claims.is_empty() {
            return starts;
        }
        let ranges = self.step_ranges();
        for (id, node) in starts.clone() {
            let claims_it = |scope: &_| {
                let claims = self.task_claims.get(&self.scope(*scope).key);
                claims.is_some_and(|claims| claims.iter().any(|claim| claim.is(ClaimName::Drained, &node)))
            };
            let task = self.around(self.step(id).scope).find(claims_it);
            let steps = task.into_iter().flat_map(|task| ranges[task.0 as usize].clone()).map(StepId);
            starts.extend(
                steps
                    .filter(|step| *step < id && self.step(*step).can_change())
                    .map(|step| (step, node.clone())),
            );
        }
        starts
    }
}
