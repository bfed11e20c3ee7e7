//! Returns a stage that was rolled back to its state before the run. The run then repeats it with its canaries, its approvals and
//! its conditions, because none of their earlier results still holds.

use super::state::{RunState, ScopeRecord, StepRecord, StepState};
use crate::plan::{Gate, Plan, ScopeId, StepId, Undo};

impl RunState {
    /// Returns whether a step was undone with its whole run or stage, and not only because it failed.
    pub fn was_rolled_back(&self, plan: &Plan, id: StepId) -> bool {
        let stage = self.stage_rollback.or(self.rolled_back_stage);
        self.step(id).state == StepState::Undone
            && (self.rollback_started || stage.is_some_and(|stage| plan.is_in(plan.step(id).scope, stage)))
    }

    /// Records the end of a stage's rollback. The steps keep their states until the run is resumed.
    pub(super) fn note_stage_rolled_back(&mut self, plan: &Plan, stage: ScopeId) {
        self.stage_rollback = None;
        self.rolled_back_stage = Some(stage);

        // A user who has skipped an undo has done it by hand. The step itself must run again.
        for id in plan.steps_in(stage) {
            if self.step(id).state == StepState::Undone && self.excluded_node(plan, id).is_none() {
                self.step_mut(id).skipped_by = None;
            }
        }
    }

    pub(super) fn reset_stage(&mut self, plan: &Plan, stage: ScopeId) {
        let mut initial = RunState::new(plan);
        let has_scope = |scope: ScopeId| plan.is_in(scope, stage);
        let has_step = |id: StepId| has_scope(plan.step(id).scope);

        // The stage's own predecessors have ended, so its beginning stays free.
        let mut vertices = Vec::new();
        for id in plan.within(stage) {
            let excluded = self.scope(id).excluded;
            *self.scope_mut(id) = ScopeRecord { excluded, ..*initial.scope(id) };
            self.queues.extend(initial.queues.remove_entry(&id));
            self.soaks.by_each.remove(&id);
            vertices.push(plan.scope(id).close);
            vertices.extend((id != stage).then_some(plan.scope(id).open));
        }
        for id in plan.steps_in(stage) {
            self.reset_step(plan, id);
            vertices.push(plan.step(id).vertex);
        }
        for vertex in vertices {
            self.pending[vertex.index()] = initial.pending[vertex.index()];
        }

        for steps in [&mut self.redo, &mut self.unplanned, &mut self.deferred, &mut self.repeated_checks] {
            steps.retain(|id| !has_step(*id));
        }
        self.late.retain(|late| !has_step(late.step) && !has_step(late.cause));
        self.passed_checks.retain(|(id, _)| !has_step(*id));
        self.early_returns.retain(|id, _| !has_step(*id));
        self.rolled_back_lanes.retain(|lane| !has_scope(*lane));
        self.approved.retain(|gate| match *gate {
            Gate::Step(id) => !has_step(id),
            Gate::Scope(id) => !has_scope(id),
        });
        self.drop_hooks(plan, |fired| has_scope(fired.scope));
    }

    /// Keeps only a user's skip, and the counters that name the step's attempts and its files on a node.
    fn reset_step(&mut self, plan: &Plan, id: StepId) {
        let step = plan.step(id);
        let old = self.step(id).clone();
        let needs_no_undo = step.undo == Undo::Nothing || !step.undo_after.is_empty();
        let round = match old.state {
            StepState::Undone => old.undo_attempt.max(old.round + 1),
            StepState::Done if needs_no_undo && old.changed => old.attempt.max(old.round + 1),
            // Its undo was left out. The first attempt's records must not stop the next one.
            _ if old.failed && old.undo_state.is_some() => old.attempt.max(old.round + 1),
            _ => old.round,
        };

        let StepRecord { attempt, undo_attempt, undo_round, skipped_by, .. } = old;
        *self.set(id, StepState::Waiting) =
            StepRecord { attempt, undo_attempt, undo_round, round, skipped_by, ..StepRecord::default() };
        self.replays.done(id);
    }
}
