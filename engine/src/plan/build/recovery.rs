//! Adds the step that waits for the workloads of a drained node. Each playbook gets it, at the end of the lane or stage that
//! returns the node. So the steps after an `uncordon` come first: they can be what a workload needs.

use dsl::program::Task;
use dsl::span::Span;
use indexmap::IndexSet;

use super::expand::ExpansionPlace;
use super::policies::Policies;
use super::{Frame, PlanDraft};
use crate::claim::ClaimName;
use crate::plan::{Step, service};

impl<'p> PlanDraft<'p> {
    /// Adds a wait for the workloads of each node that a lane or a stage has returned to service, unless one of its
    /// steps waits already. `block` is its line, and `first` the index of its first step. At the end of the plan,
    /// `first` is `None` and all steps count.
    pub(super) fn await_recoveries(
        &mut self,
        first: Option<usize>,
        place: &ExpansionPlace<'p>,
        frame: &Frame,
        block: Span,
    ) {
        let Some(call) = &self.program.recovery else { return };
        let follows_deletion = |task: &Task| task.header.follows.iter().any(|claim| claim.fact == "deleted");
        let may_join_later = || first.is_some() && self.program.called().any(follows_deletion);

        // The nodes that have returned, and for which no step has waited since.
        let mut returned: IndexSet<String> = IndexSet::new();
        for step in &self.plan.steps[first.unwrap_or(0)..] {
            // The pods of a deleted node can need the node that replaces it, so their wait comes later.
            let awaits_replacement = service::deleted(step).is_some() && may_join_later();
            if !awaits_replacement {
                returned.extend(ClaimName::Drained.subjects_in(&step.ends).map(str::to_string));
            }
            returned.extend(service::rejoined(step).map(str::to_string));
            // A wait in a `when` does not count, because the run can skip it.
            if let Some(node) = step.recovered_node()
                && self.is_certain_in(step, place)
            {
                returned.shift_remove(node);
            }
        }

        // The policies of the block are meant for the user's steps.
        let place = ExpansionPlace {
            policies: Policies::default(),
            line: place.line.or(Some(block)),
            ..place.clone()
        };
        for node in returned {
            let mut frame = Frame { here: Some(node), ..frame.clone() };
            self.call(call, &place, &mut frame);
        }
    }

    /// Returns whether a step runs whenever the block of a place does, or whenever its own lane does.
    fn is_certain_in(&self, step: &Step, place: &ExpansionPlace<'p>) -> bool {
        let is_outer = |(when, _)| self.plan.is_in(place.scope, when);
        self.plan.each_of(step.scope).is_some() || self.plan.whens(step.scope).all(is_outer)
    }
}
