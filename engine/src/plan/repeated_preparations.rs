//! Finds the preparations that only repeat an earlier one, such as the second `drain` of a lane in which a `when` can drain first.
//! If the first one runs, the second has no work, and what is attached to it must not run again.

use super::{AttachedBlock, Plan, StepId, service};

impl Plan {
    /// Returns the earlier calls of the same verb that have taken the node of a step out of service, since its last return.
    pub(crate) fn earlier_preparations(&self, id: StepId) -> Vec<StepId> {
        let step = self.step(id);
        let mut earlier = Vec::new();
        let Some(node) = service::kept_out(step).or(service::rotated_out(step)).filter(|_| step.prepares)
        else {
            return earlier;
        };

        // Go back through its lane or stage, up to the step that has returned the node in the matching way.
        for other_id in self.steps_beside(id).rev().filter(|other| *other < id) {
            let other = self.step(other_id);
            let returned = if service::kept_out(step).is_some() {
                service::returned(other)
            } else {
                service::rotated_in(other)
            };
            if returned == Some(node) {
                break;
            }
            let is_same = other.action == step.action && other.node == step.node;
            if is_same && !self.is_attached(other_id) && self.is_before(other_id, id) {
                earlier.push(other_id);
            }
        }
        earlier
    }

    /// Returns whether each change in the point of a block repeats an earlier preparation for which `runs` holds.
    pub(crate) fn is_repeated_point(&self, block: &AttachedBlock, runs: impl Fn(StepId) -> bool) -> bool {
        let steps = block.point.clone().map(StepId);
        let mut changes = steps.filter(|id| self.step(*id).can_change() && !self.is_attached(*id)).peekable();
        let is_repeated = |id: StepId| {
            self.earlier_preparations(id)
                .into_iter()
                .any(|earlier| earlier.0 < block.point.start && runs(earlier))
        };
        changes.peek().is_some() && changes.all(is_repeated)
    }
}
