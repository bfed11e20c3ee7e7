//! Adds the step that waits for the applications of a drained node. Each playbook gets it, at the end of the lane or stage that
//! returns the node. So the steps after an `uncordon` come first: they can be what an application needs.

use std::collections::HashMap;

use dsl::program::{Kind, Task};
use dsl::span::Span;
use indexmap::IndexSet;

use super::build::{Draft, Frame};
use super::expand::Place;
use super::policies::Policies;
use super::{Plan, Step, StepId, UndoStep, service};
use crate::claim::Name;

impl<'p> Draft<'p> {
    /// Adds a wait for the applications of each node that a lane or a stage has returned to service, unless one of its
    /// steps waits already. `block` is its line, and `first` the index of its first step. At the end of the plan,
    /// `first` is `None` and all steps count.
    pub(super) fn await_recoveries(
        &mut self,
        first: Option<usize>,
        place: &Place<'p>,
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
                returned.extend(Name::Drained.subjects_in(&step.ends).map(str::to_string));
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
        let place =
            Place { policies: Policies::default(), line: place.line.or(Some(block)), ..place.clone() };
        for node in returned {
            let mut frame = Frame { here: Some(node), ..frame.clone() };
            self.call(call, &place, &mut frame);
        }
    }

    /// Returns whether a step runs whenever the block of a place does, or whenever its own lane does.
    fn is_certain_in(&self, step: &Step, place: &Place<'p>) -> bool {
        let is_outer = |(when, _)| self.plan.is_in(place.scope, when);
        self.plan.each_of(step.scope).is_some() || self.plan.whens(step.scope).all(is_outer)
    }
}

impl Step {
    /// Returns the node for whose applications the step waits.
    pub fn recovered_node(&self) -> Option<&str> {
        self.node.as_deref().filter(|_| self.kind == Kind::Recovery)
    }
}

impl UndoStep {
    /// Returns the node that the step drains.
    pub fn drained_node(&self) -> Option<&str> {
        Name::Drained.subject_in(&self.claims.as_ref()?.ensures)
    }
}

impl Plan {
    /// Returns the steps with which a drain begins, each with its node. A task of the user claims a drain at its last change, but
    /// its first one can evict the pods.
    pub fn drain_starts(&self) -> HashMap<StepId, String> {
        let drained = |id: StepId| Some((id, Name::Drained.subject_in(&self.step(id).ensures)?.to_string()));
        let mut starts: HashMap<StepId, String> = self.ids().filter_map(drained).collect();
        if self.task_claims.is_empty() {
            return starts;
        }
        let ranges = self.step_ranges();
        for (id, node) in starts.clone() {
            let claims_it = |scope: &_| {
                let claims = self.task_claims.get(&self.scope(*scope).key);
                claims.is_some_and(|claims| claims.iter().any(|claim| claim.is(Name::Drained, &node)))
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
