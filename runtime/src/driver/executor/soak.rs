//! Connects a run with the [`crate::soak::SoakRunner`] of its canaries.

use std::sync::{Mutex, PoisonError};

use engine::event::Event;
use engine::problem::Reason;
use engine::scheduler::Input;
use engine::soak::{SoakPhase, SoakTask};

use super::{Executor, OperationCalls, guarded};
use crate::driver::within;
use crate::soak::LEFT_TAINTS;

/// How long a run that stops tries to remove its taints, in milliseconds.
const REMOVAL_TIMEOUT: u64 = 30_000;

impl Executor {
    /// Performs a part of a soak, and sends its reports.
    pub(super) async fn soak(&self, task: &SoakTask, calls: OperationCalls) {
        let cx = self.context(calls.unwrap_or_default().pop().unwrap_or_default(), 1, None, false);
        let shown = Mutex::new(Reason::default());
        let waiting = |reason: Reason| {
            let mut shown = shown.lock().unwrap_or_else(PoisonError::into_inner);
            if *shown != reason {
                self.send(Input::Soaked(Box::new(task.report(SoakPhase::Waiting, reason.to_string()))));
                *shown = reason;
            }
        };

        let mut report =
            task.report(SoakPhase::Failed, "internal error: kup cannot test the canary".to_string());
        if let Some(soaker) = &self.actions.soaker {
            let work = async {
                report = guarded(soaker.perform(&cx, &self.plan, task, &waiting)).await?;
                Ok(())
            };
            let result = self.reporting_warnings(task.step, Box::pin(work)).await;
            if let Err(failure) = result {
                report = task.failed(task.step, failure);
            }
        }
        self.send(Input::Soaked(Box::new(report)));
    }

    /// Removes the taints of an interrupted soak. Returns a warning if they may remain.
    pub(in crate::driver) async fn stop_steering(&self) -> Option<Event> {
        let removal = guarded(self.actions.soaker.as_ref()?.stop_steering(&self.session));
        match within(&*self.session.ports.clock, REMOVAL_TIMEOUT, removal).await {
            Some(Ok(())) => None,
            Some(Err(_)) | None => Some(Event::Warned { node: None, text: LEFT_TAINTS.to_string() }),
        }
    }
}
