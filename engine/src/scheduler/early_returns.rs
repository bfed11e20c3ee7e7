//! The drains that a run has undone to end an outage, while the changes after them remain. A rollback of these changes must drain
//! the node again, and then undo the drain a second time.

use std::collections::BTreeMap;

use super::state::{RunState, StepState};
use crate::event::Event;
use crate::plan::{Plan, StepId, service};

/// The state of the node of each such drain.
pub(super) type EarlyReturns = BTreeMap<StepId, EarlyReturn>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EarlyReturn {
    InService,
    DrainedAgain,
}

impl RunState {
    /// Adds an event of the run.
    pub(super) fn note_early_return(&mut self, plan: &Plan, event: &Event) {
        let rolls_back = self.is_in_rollback();
        match event {
            Event::UndoDone { step } if !rolls_back => {
                let is_drain = service::kept_out(plan.step(*step)).is_some();
                if is_drain && plan.steps_beside(*step).any(|id| id > *step && self.step(id).failed) {
                    self.early_returns.insert(*step, EarlyReturn::InService);
                }
            }
            Event::UndoStarted { step, .. } if rolls_back => {
                if let Some(drain) = self.early_return_around(plan, *step) {
                    self.early_returns.insert(drain, EarlyReturn::DrainedAgain);
                }
            }
            Event::UndoDone { step } | Event::AttemptStarted { step, .. } => {
                self.early_returns.remove(step);
            }
            _ => {}
        }
    }

    /// Returns the drain under which a step has run, if its node has returned early. The same goes for a restart that
    /// only an unfinished run has reached, unless this run has drained the node.
    pub(super) fn early_return_around(&self, plan: &Plan, id: StepId) -> Option<StepId> {
        if self.is_adopted_restart(plan, id) {
            let drain = plan.drain_around(id)?;
            let record = self.step(drain);
            return (record.state != StepState::Done && record.skipped_by.is_none()).then_some(drain);
        }
        if self.early_returns.is_empty() || plan.step(id).is_wait() {
            return None;
        }
        plan.drain_around(id).filter(|drain| self.early_returns.contains_key(drain))
    }
}
