//! Removes the files that a detached step left on its node. This happens only after the end of the step is on
//! disk, because until then these files are the only record of how the work ended.
//!
//! A clean-up is not an event, since nothing depends on it. If kup was killed during one, the resumed run repeats it.

use crate::event::Event;
use crate::plan::StepId;
use crate::scheduler::{Operation, Scheduler, StepState};

/// The timeout of a clean-up, in milliseconds. Files that it has not removed by then stay until the step's
/// next attempt or the node's next boot. They do no harm.
pub const CLEANUP_TIMEOUT: u64 = 30_000;

impl Scheduler {
    /// Returns the clean-up that follows the end of a step or of its undo.
    pub fn cleanup(&self, event: &Event) -> Option<Operation> {
        match event {
            Event::StepDone { step, .. }
            | Event::StepFailed { step, .. }
            | Event::StepSkipped { step, .. } => self.cleanup_of(*step, false),
            Event::UndoDone { step } | Event::UndoFailed { step, .. } => self.cleanup_of(*step, true),
            _ => None,
        }
    }

    /// Repeats the clean-ups that may have been in progress when kup ended.
    pub(super) fn repeat_cleanups(&mut self) {
        for id in self.plan.ids() {
            let record = self.state.step(id);
            let is_undone = match record.state {
                StepState::Done | StepState::Failed | StepState::Skipped => false,
                StepState::Undone | StepState::UndoFailed => true,
                // The step is not over, so its files may still be needed.
                _ => continue,
            };
            if record.ended_at.is_some_and(|ended| self.now.saturating_sub(ended) <= CLEANUP_TIMEOUT) {
                self.operations.extend(self.cleanup_of(id, is_undone));
            }
        }
    }

    fn cleanup_of(&self, id: StepId, is_undone: bool) -> Option<Operation> {
        let step = self.plan.step(id);
        let record = self.state.step(id);
        let attempt = if step.long { record.attempt } else { 0 };
        let undo_is_long = is_undone && step.undo.steps().iter().any(|undo| undo.long);
        let undo = if undo_is_long { record.undo_attempt } else { 0 };
        (attempt > 0 || undo > 0).then_some(Operation::Clean { step: id, attempt, undo })
    }
}
