//! Rolls back one add-on, also after the run's point of no return, and then pauses. A resumed run applies the add-on again,
//! unless a user skips it.

use super::lifecycle::AfterStop;
use crate::checkpoint::{is_addon, is_change, rollout_wait};
use crate::event::Event;
use crate::plan::StepId;
use crate::scheduler::{Scheduler, StepState};
use crate::stop::{StopCause, StopRequest};

/// How long the restored pods may take to roll out, in milliseconds. The waits for a rollout have the same timeout.
const ROLLOUT_TIMEOUT: u64 = 30 * 60 * 1000;

impl Scheduler {
    /// Returns whether a rollback of this step alone can start or continue.
    pub fn can_roll_back_step(&self, step: StepId) -> bool {
        if self.state.goes_back() || self.state.is_in_rollback() {
            return false;
        }
        if let Some(begun) = self.state.step_rollback {
            return begun == step;
        }
        is_addon(&self.plan, step) && self.can_undo(step) && self.change_after(step).is_none()
    }

    /// Returns the last change that may depend on an add-on. Other add-ons do not count.
    pub fn change_after(&self, addon: StepId) -> Option<StepId> {
        let plan = &self.plan;
        let later = plan.ids().filter(|id| *id > addon && self.has_changed(*id));
        later.filter(|id| is_change(plan.step(*id)) && !is_addon(plan, *id)).max()
    }

    /// Returns the add-ons that a user has rolled back, or has tried to, and that the run has not reached again.
    pub fn rolled_back_steps(&self) -> Vec<StepId> {
        let is_undone =
            |id: StepId| matches!(self.state.step(id).state, StepState::Undone | StepState::UndoFailed);
        self.state.redo.iter().copied().filter(|id| is_addon(&self.plan, *id) && is_undone(*id)).collect()
    }

    /// Returns the wait that is skipped together with an undone add-on, whose workloads may no longer exist.
    pub(super) fn wait_of_undone(&self, step: StepId) -> Option<StepId> {
        if self.state.step(step).state != StepState::Undone || !self.rolled_back_steps().contains(&step) {
            return None;
        }
        rollout_wait(&self.plan, step)
    }

    /// Returns the extra time for an undo that waits for its rollout.
    pub(super) fn rollout_timeout(&self, step: StepId) -> u64 {
        if self.state.step_rollback == Some(step) { ROLLOUT_TIMEOUT } else { 0 }
    }

    /// Handles a request to roll back one step.
    pub(super) fn roll_back_step(&mut self, step: StepId, by: String, why: String) {
        if self.run.active || !self.can_roll_back_step(step) {
            return;
        }
        if self.state.step_rollback.is_none() {
            self.emit(Event::StepRollbackStarted { step, by: by.clone(), why: why.clone() });
        }
        self.stop_for_step_rollback(step, by, why);
    }

    /// Takes over the run without starting any step. This also repeats an interrupted undo.
    pub(super) fn stop_for_step_rollback(&mut self, step: StepId, by: String, why: String) {
        let reason = format!("the rollback of `{}` is incomplete", self.plan.step(step).short_text());
        let stop = StopRequest { cause: StopCause::Person, by: by.clone(), why: why.clone() };
        self.activate(by, why, false);
        self.run.has_undone_step = self.state.step(step).state == StepState::Undoing;
        self.stop_resumed_run(stop, AfterStop::Pause(reason));
    }

    /// Starts the undo in a run that has stopped. Returns false if the run need not wait for one.
    pub(super) fn continue_step_rollback(&mut self) -> bool {
        let Some(step) = self.state.step_rollback else { return false };
        if self.state.step(step).state == StepState::Undone {
            if let AfterStop::Pause(reason) = &mut self.run.after_stop {
                let addon = self.plan.step(step).short_text();
                *reason = format!("`{addon}` was undone; fix or skip it before you resume");
            }
            return false;
        }
        if self.run.has_undone_step || self.run.interrupts > 0 || self.state.goes_back() {
            return false;
        }

        self.run.has_undone_step = true;
        self.undo_step(step, false);
        true
    }
}
