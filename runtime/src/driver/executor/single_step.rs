//! Runs a step that is not part of the graph, with its timeout and its retries. The journal does not count these attempts, so a
//! resumed run starts with the first one.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use dsl::value::Value;
use engine::plan::{StepId, UndoStep, WrittenLimits};
use engine::problem::{Failure, FailureClass, Reason};
use engine::retry;

use super::{ActionJob, Executor, OnWait};
use crate::driver::within;

impl Executor {
    /// Runs the job of a step in a hook, an `undo` block or a question, and returns its result.
    pub(in crate::driver) async fn run_single(
        &self,
        step: &UndoStep,
        job: &ActionJob,
        limits: WrittenLimits,
        waiting: OnWait<'_>,
    ) -> Result<Value, Failure> {
        let mut attempt = 0;
        loop {
            attempt += 1;
            let (failure, retry) =
                match (self.attempt(step, job, limits.timeout, waiting).await, limits.retry) {
                    (Err(failure), Some(retry)) if failure.class != FailureClass::Final => (failure, retry),
                    (result, _) => return result,
                };
            if attempt > retry.times {
                // The innermost policy applies, so the scheduler repeats a whole undo only during an outage.
                return Err(if failure.is_outage() {
                    failure
                } else {
                    Failure { class: FailureClass::Final, ..failure }
                });
            }

            if job.cx.long {
                // The next attempt would only find the failed unit.
                job.action.clean(&job.cx).await;
            }
            let delay = Duration::from_millis(retry::delay(&retry, 0, StepId(0), attempt, attempt));
            waiting(Reason::from(format!("attempt {}", attempt + 1)).because(failure.message), delay);
            job.cx.ports.clock.sleep(delay).await;
        }
    }

    async fn attempt(
        &self,
        step: &UndoStep,
        job: &ActionJob,
        timeout: Option<u64>,
        waiting: OnWait<'_>,
    ) -> Result<Value, Failure> {
        let last = Mutex::new(Reason::default());
        let waiting = |reason: Reason, again| {
            last.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&reason);
            waiting(reason, again);
        };
        let work = async {
            // A script starts with a poll, so that its first wait is reported at once.
            if self.plan.scripts.contains_key(&step.action) {
                return Ok(self.follow(job, Value::None, &waiting).await?.value);
            }
            self.run_to_end(job, &waiting).await
        };

        let Some(timeout) = timeout else { return work.await };
        within(&*job.cx.ports.clock, timeout, work).await.unwrap_or_else(|| {
            let reason = last.lock().unwrap_or_else(PoisonError::into_inner);
            // Work that has waited for its full timeout would take too long again, and detached work is still running.
            let class =
                if reason.is_empty() && !job.cx.long { FailureClass::Transient } else { FailureClass::Final };
            let failure = Failure::transient(format!("timed out after {}", Value::Duration(timeout)));
            Err(Failure { class, timed_out: true, ..failure }.waiting_for(&reason))
        })
    }
}
