//! Connects a run with its cluster checkpoints, which are a part of the step before or after them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use dsl::law::Law;
use engine::event::Event;
use engine::plan::StepId;
use engine::problem::{Awaited, Failure, Finding, Reason, accepting};
use engine::scheduler::Input;

use super::executor::Executor;
use super::within;
use crate::action::Context;
use crate::node_tests::CheckpointMoment;

/// A checkpoint that passes within this many milliseconds shows no wait.
const QUIET_TIME: u64 = 5_000;

impl Executor {
    /// Takes the baseline or compares the cluster with it, if this is due.
    pub(super) async fn pass_checkpoint(
        &self,
        step: StepId,
        moment: CheckpointMoment,
        cx: &Context,
    ) -> Result<(), Failure> {
        let Some(tests) = &self.node_tests else { return Ok(()) };
        if !tests.has_checkpoint(step, moment) {
            return Ok(());
        }

        let has_waited = AtomicBool::new(false);
        let waiting = |reason: Reason| {
            has_waited.store(true, Ordering::Relaxed);
            self.send(Input::Waiting(step, cx.attempt, reason.awaiting(Awaited::Checkpoint)));
        };

        // A wait stops the timeout of the step, so it must be reported well before that.
        let quiet_time = QUIET_TIME.min(self.plan.step(step).timeout / 4);
        let mut checkpoint = tests.checkpoint(cx, step, moment, &waiting);
        let early = Box::pin(within(&*self.session.ports.clock, quiet_time, &mut checkpoint)).await;
        if early.is_none() && !has_waited.load(Ordering::Relaxed) {
            waiting("the cluster checks".into());
        }
        let result = match early {
            Some(result) => result,
            None => checkpoint.await,
        };

        if has_waited.load(Ordering::Relaxed) {
            self.send(Input::Waiting(step, cx.attempt, Reason::default()));
        }
        result
    }

    /// Compares the cluster after all steps have ended. Returns why the run must pause.
    pub(super) async fn last_checkpoint(&self, change: StepId, cx: &Context) -> Option<String> {
        let tests = self.node_tests.as_ref()?;
        let mask = |text: &str| self.session.secrets.mask(text.to_string());
        let record = |event: Event| self.send(Input::Observed(Box::new(event)));

        // No step is running, so the wait is shown at the last change.
        let shown = Mutex::new(Reason::default());
        let waiting = |reason: Reason| {
            let mut shown = shown.lock().unwrap_or_else(PoisonError::into_inner);
            if *shown != reason {
                record(Event::StepWaiting {
                    step: change,
                    attempt: cx.attempt,
                    reason: reason.map(|_, part| mask(part)),
                });
                *shown = reason;
            }
        };
        let result = tests.checkpoint(cx, change, CheckpointMoment::End, &waiting).await;
        waiting(Reason::default());

        let failure = result.err()?;
        let reason = format!("{}; {}", failure.message, failure.hint);
        if failure.is_regression {
            let accept = accepting(&Vec::from_iter(failure.findings.iter().map(Finding::name)));
            return Some(format!("{reason}; or accept it: `kup resume {}`", accept.trim()));
        }
        // A step that lifts this law may have stopped the API on purpose.
        if self.plan.step(change).allows(Law::OneControlPlaneAtATime) {
            record(Event::Warned { node: None, text: mask(&failure.message) });
            return None;
        }
        Some(mask(&reason))
    }
}
