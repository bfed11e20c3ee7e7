//! Records the steps that must run again, because a step was undone after its successors had started. They keep their place
//! in the graph, where they count as passed. `decide/redo.rs` gives them their order.

use dsl::program::{Effect, VerbKind};

use super::state::{AttemptPhase, RunState, StepState};
use crate::claim::ClaimName;
use crate::plan::{Plan, StepId, Undo, rollback, service};
use crate::version_skew::versioned;

impl RunState {
    /// Records that the undo of a step starts. Does nothing for a step that has not succeeded, or in a rollback of the whole run
    /// or of a stage.
    pub(super) fn note_undo(&mut self, plan: &Plan, undone: StepId) {
        if self.rollback_started
            || self.stage_rollback.is_some()
            || !matches!(self.step(undone).state, StepState::Done | StepState::Skipped)
        {
            return;
        }
        self.add_redo(plan, undone);

        let block = |id: StepId| plan.attached_block(plan.step(id).scope).map(|block| block.scope);
        let only_returns_node = plan.takes_out(undone);
        for id in plan.steps_beside(undone).filter(|id| *id != undone) {
            let is_later = id > undone;
            let is_in_same_block = block(id).is_some() && block(id) == block(undone);
            let is_outdated = is_in_same_block || (is_later && (!only_returns_node || plan.brings_back(id)));

            match self.step(id).state {
                StepState::Running { .. } | StepState::BackingOff { .. } if is_later => {
                    self.end_attempt(plan, id)
                }
                StepState::Done if is_outdated && self.can_repeat(plan, id) => self.repeat(plan, id),
                _ => {}
            }
        }
    }

    /// Records that a person has undone a step. It runs again with the steps that follow it, and its node leaves service for this
    /// as it did the first time. The step keeps the state that its undo needs.
    pub(super) fn note_lost_work(&mut self, plan: &Plan, lost: StepId) {
        self.add_redo(plan, lost);
        let record = self.set(lost, StepState::Waiting);
        if plan.step(lost).kind == VerbKind::Restart {
            record.round = record.attempt;
        }

        // A law may hold a kubelet until this API server is back, which waits for all attempts.
        if ClaimName::ApiServer.is_in(&plan.step(lost).ensures) {
            for id in plan.ids().filter(|id| *id > lost && versioned(plan.step(*id)).next().is_some()) {
                if self.step(id).state == (StepState::Running { phase: AttemptPhase::Probing }) {
                    self.end_attempt(plan, id);
                }
            }
        }

        let mut ensured = Vec::from_iter(&plan.step(lost).ensures);
        for id in plan.steps_beside(lost).filter(|id| *id > lost) {
            if matches!(self.step(id).state, StepState::Running { .. } | StepState::BackingOff { .. }) {
                self.end_attempt(plan, id);
            }
            let step = plan.step(id);
            let follows = step.follows.iter().any(|claim| ensured.contains(&claim));
            if follows && self.step(id).state == StepState::Done && self.can_repeat(plan, id) {
                self.repeat(plan, id);
                ensured.extend(&step.ensures);
            }
        }

        // A pair such as `drain` and `uncordon` is repeated if it had ended, and a change between them runs again.
        let done: Vec<StepId> =
            plan.steps_beside(lost).filter(|id| self.step(*id).state == StepState::Done).collect();
        for out in done.iter().copied().filter(|id| plan.takes_out(*id)) {
            let ends =
                |id: &StepId| plan.step(*id).ends.iter().any(|claim| plan.step(out).ensures.contains(claim));
            let end = match plan.attached_point(out) {
                Some(point) => done.iter().copied().find(|id| id.0 >= point.end && plan.brings_back(*id)),
                None => done.iter().copied().filter(|id| *id > out).find(ends),
            };
            let Some(end) = end else { continue };
            if !self.redo.range(out..end).any(|id| plan.step(*id).can_change() && !plan.takes_out(*id)) {
                continue;
            }

            let block = |id: StepId| plan.attached_block(plan.step(id).scope);
            let before = block(out).map(|block| block.scope);
            for id in done.iter().copied() {
                let step = plan.step(id);
                let is_after = before.is_some() && block(id).is_some_and(|block| block.before == before);
                let node = service::kept_out(plan.step(out));
                let judges_node =
                    node.is_some() && id > out && step.recovered_node().or(step.tested_node()) == node;
                let is_end = before.is_none() && id == end;
                if (id == out || is_end || is_after || judges_node) && !self.redo.contains(&id) {
                    self.repeat(plan, id);
                    self.step_mut(id).round = self.step(id).attempt;
                }
            }
        }
    }

    fn add_redo(&mut self, plan: &Plan, id: StepId) {
        self.redo.insert(id);
        if let Some(node) = self.excluded_node(plan, id) {
            self.step_mut(id).skipped_by.get_or_insert(format!("{node} was excluded"));
        }
    }

    /// Returns whether a step that has succeeded can run again without an undo. Later steps may have used its result.
    fn can_repeat(&self, plan: &Plan, id: StepId) -> bool {
        let step = plan.step(id);
        let needs_no_undo = step.undo == Undo::Nothing || self.is_needless_in_lane(plan, id);
        step.gives.is_none() && (needs_no_undo || !self.step(id).changed)
    }

    /// Returns whether a step is a restart that a rollback need not repeat.
    pub(super) fn is_needless_restart(&self, plan: &Plan, id: StepId) -> bool {
        rollback::is_needless_restart(plan, id, self.step(id).end_place, |other| {
            let record = self.step(other);
            (record.changed || record.undo_attempt > 0).then_some(record.end_place)
        })
    }

    /// Returns whether a restart need not be repeated if only its own lane is undone.
    pub(super) fn is_needless_in_lane(&self, plan: &Plan, id: StepId) -> bool {
        let restart = plan.step(id);
        let is_in_lane = |change: &StepId| plan.lane_or_stage(*change) == plan.lane_or_stage(id);
        let is_for_other_lanes = plan.repeats_in_rollback(id) && !restart.undo_after.iter().any(is_in_lane);
        (is_for_other_lanes && restart.kind != VerbKind::Command) || self.is_needless_restart(plan, id)
    }

    /// Lets a step that has succeeded run again, such as the restart after an installation.
    fn repeat(&mut self, plan: &Plan, id: StepId) {
        self.add_redo(plan, id);
        self.passed_checks.retain(|(check, _)| *check != id);

        let step = plan.step(id);
        let record = self.set(id, StepState::Waiting);
        record.changed = false;
        record.undo_state = None;
        // A reboot must not find the note of its first time. A command of the user that runs only once must find it.
        let has_no_undo = step.undo == Undo::Nothing || !step.undo_after.is_empty();
        if has_no_undo && step.effect != Effect::Reads && !step.is_custom() {
            record.round = record.attempt;
        }
    }

    /// Ends an attempt for which the run no longer waits. Otherwise a resumed run would continue it before the undone step.
    fn end_attempt(&mut self, plan: &Plan, id: StepId) {
        let step = plan.step(id);
        let has_change =
            step.can_change() && step.undo != Undo::Nothing && self.step(id).undo_state.is_some();
        let record = self.set(id, if has_change { StepState::Failed } else { StepState::Waiting });
        record.reason = Default::default();
        record.handle = None;
    }
}
