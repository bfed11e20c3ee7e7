//! Preparations that only a `when` can make necessary. The run skips them at their turn, and runs them directly before the first
//! change that needs them. So a second run of an upgrade saves no snapshot, although an update of packages could follow.

use crate::claim::ClaimName;
use crate::plan::{StepId, service};
use crate::scheduler::Scheduler;

/// Why such a preparation is skipped.
pub(super) const DEFERRED: &str = "no step needs it yet";

impl Scheduler {
    /// Returns whether a step can wait until a later step needs it.
    pub(super) fn can_defer(&self, id: StepId) -> bool {
        let record = self.state.step(id);
        if !self.plan.may_defer(id) || record.passed || record.attempt > 0 {
            return false;
        }
        service::kept_out(self.plan.step(id)).is_none_or(|node| self.has_only_idle_followers(id, node))
    }

    /// Returns whether all changes up to the `uncordon` only follow a change of the node, and the run has made none. Otherwise a
    /// later `when` may read something that depends on the drain.
    fn has_only_idle_followers(&self, drain: StepId, node: &str) -> bool {
        if self.has_changed_node_of(drain) {
            return false;
        }

        for step in &self.plan.steps[drain.0 as usize + 1..] {
            if service::returned(step) == Some(node) {
                break;
            }
            if !step.changes() || !step.uses_preparations() {
                continue;
            }

            let is_in_when = self.plan.whens(step.scope).next().is_some();
            let follows_node = step.follows.iter().any(|claim| claim.is(ClaimName::Changed, node));
            if !step.maybe || is_in_when || !follows_node {
                return false;
            }
        }
        true
    }

    /// Returns whether a step only looks at changes, with the help of a preparation that no change has needed.
    pub(super) fn looks_at_no_change(&self, id: StepId) -> bool {
        let step = self.plan.step(id);
        let is_needed = |preparation: &StepId| {
            self.plan.step(*preparation).ensures.iter().any(|claim| step.needs.contains(claim))
        };
        !step.can_change() && !step.follows.is_empty() && self.state.deferred.iter().any(is_needed)
    }

    /// Returns the skipped preparations that must run before the work of a step.
    pub(super) fn deferred_for(&self, id: StepId) -> Vec<StepId> {
        let plan = &self.plan;
        let step = plan.step(id);
        let mut needed = Vec::new();
        for other in self.state.deferred.iter().copied() {
            if !plan.is_before(other, id) {
                continue;
            }

            let preparation = plan.step(other);
            let is_needed = match service::kept_out(preparation).or(service::rotated_out(preparation)) {
                Some(node) => {
                    step.uses_preparations() && plan.subject(id).is_none_or(|subject| subject == node)
                }
                None => step.uses_preparations() || service::kept_out(step).is_some(),
            };
            if is_needed {
                needed.push(other);
            }
        }
        needed
    }

    /// Returns the preparations to start for a step that has found work. The list is empty if they have begun for another
    /// step, and `None` if the step needs none.
    pub(super) fn missing_preparations(&self, step: StepId) -> Option<Vec<StepId>> {
        let mut needed = self.deferred_for(step);
        needed.extend(self.old_snapshot(step));
        if needed.is_empty() {
            return None;
        }
        needed.retain(|id| !self.state.is_late(*id));
        Some(needed)
    }
}
