//! The attempts of a step: an attempt probes the step, starts its work and follows it. After a failure, the step
//! is retried or fails for good.

use dsl::program::{Effect, OnFailure};
use dsl::value::Value;

use super::lifecycle::AfterStop;
use crate::check::{Check, WorkResult};
use crate::event::Event;
use crate::plan::StepId;
use crate::problem::{Failure, FailureClass, Reason};
use crate::retry;
use crate::scheduler::timers::Timer;
use crate::scheduler::{AttemptPhase, Operation, RunMode, RunState, Scheduler, StepState};
use crate::stop::StopCause;

/// The work that a probe has found.
#[derive(Clone, Debug)]
pub(super) struct FoundWork {
    /// The current state; may be empty.
    pub(super) current: String,
    /// The state after the step; may be empty.
    pub(super) desired: String,
    /// The data that an undo needs.
    undo_state: Value,
}

impl Scheduler {
    /// Starts the next attempt of a step with a probe.
    pub(super) fn start_attempt(&mut self, step: StepId) {
        let attempt = self.state.step(step).attempt + 1;
        self.emit(Event::AttemptStarted { step, attempt });
        self.probe(step);
    }

    /// Continues with a step that was running: polls the work if it had started, and probes the step otherwise.
    pub(super) fn continue_attempt(&mut self, step: StepId) {
        let record = self.state.step(step);
        let (StepState::Running { phase: AttemptPhase::Following }, Some(handle)) =
            (record.state, record.handle.clone())
        else {
            return self.probe(step);
        };

        self.operations.push_back(Operation::Follow { step, attempt: record.attempt, handle });
        self.set_timeout(step, self.plan.step(step).timeout);
    }

    /// Sets the timeout of an attempt. When half of the time is over, the run reports the step as slow.
    pub(super) fn set_timeout(&mut self, step: StepId, timeout: u64) {
        self.run.timers.set(Timer::Slow(step), self.now.saturating_add(timeout / 2));
        self.run.timers.set(Timer::Timeout(step), self.now.saturating_add(timeout));
    }

    /// Clears the timeout of an attempt that has ended or is no longer waited for.
    pub(super) fn clear_timeout(&mut self, step: StepId) {
        self.run.timers.clear(Timer::Slow(step));
        self.run.timers.clear(Timer::Timeout(step));
        self.run.drains.awaited.remove(&step);
        self.run.deadlocks.blocked.remove(&step);
    }

    /// Stops waiting for the last attempt of a step, and returns its number.
    pub(super) fn cancel(&mut self, step: StepId) -> u32 {
        let attempt = self.state.step(step).attempt;
        self.clear_timeout(step);
        self.operations.push_back(Operation::Cancel(step, attempt));
        attempt
    }

    /// Returns the phase of an attempt, or `None` if its answer is no longer waited for.
    pub(super) fn phase(&self, step: StepId, attempt: u32) -> Option<AttemptPhase> {
        let record = self.state.steps.get(step.0 as usize)?;
        let StepState::Running { phase } = record.state else { return None };
        let is_awaited = self.run.active && record.attempt == attempt && !self.run.abandoned.contains(&step);
        is_awaited.then_some(phase)
    }

    /// Handles the answer of a probe: the step is skipped, is done, or starts its work as soon as it may. An answer for
    /// another attempt is ignored.
    pub(super) fn probed(&mut self, step: StepId, attempt: u32, check: Check) {
        if self.phase(step, attempt) != Some(AttemptPhase::Probing) {
            return;
        }

        match check {
            // The probe confirms the plan, which expected no work.
            Check::Done(note) if self.plan.step(step).was_done() && !self.has_found_work(step) => {
                self.clear_timeout(step);
                self.emit(Event::StepSkipped { step, reason: note.to_string() });
                self.note_drain(step);
            }
            Check::Done(note) => self.step_done(step, attempt, note.into()),
            Check::Needs { .. } if self.state.mode == RunMode::Stopping => {
                // The work has not started, and the run starts nothing new. The step stays as it is, and a
                // resumed run probes the same attempt again.
                self.clear_timeout(step);
                self.run.abandoned.insert(step);
            }
            Check::Needs { current, desired, undo_state } => {
                let work = FoundWork { current, desired, undo_state };
                if self.plan.step(step).was_done() {
                    self.found_unplanned_work(step, attempt, work);
                } else if self.awaits_window_to_change(step) {
                    self.end_attempt_for_window(step);
                } else if let Some(first) = self.missing_preparations(step) {
                    self.clear_timeout(step);
                    self.emit(Event::PreparationNeeded { step, attempt, first });
                } else {
                    self.start_lawful_work(step, attempt, work);
                }
            }
        }
    }

    /// Starts the work that a probe has found.
    pub(super) fn start_work(&mut self, step: StepId, attempt: u32, work: FoundWork) {
        // The window may have closed while a law held the step.
        if self.awaits_window_to_change(step) {
            return self.end_attempt_for_window(step);
        }
        let FoundWork { current, desired, undo_state } = work;
        let before = undo_state.clone();
        self.emit(Event::WorkFound { step, attempt, now: current, then: desired, before });
        self.operations.push_back(Operation::Start { step, attempt, before: undo_state });
    }

    pub(super) fn work_started(&mut self, step: StepId, attempt: u32, handle: Value) {
        if self.phase(step, attempt) == Some(AttemptPhase::Starting) {
            self.emit(Event::WorkBegan { step, attempt, handle: handle.clone() });
            self.operations.push_back(Operation::Follow { step, attempt, handle });
        }
    }

    pub(super) fn waiting(&mut self, step: StepId, attempt: u32, reason: Reason) {
        let is_awaited = self.phase(step, attempt).is_some() || self.is_undoing(step, attempt);
        if !is_awaited {
            return;
        }

        self.time_the_wait(step, &reason);
        if self.state.step(step).reason != reason {
            self.emit(Event::StepWaiting { step, attempt, reason: reason.clone() });
        }
        self.prepare_next_node(step, &reason);
        self.end_needless_wait(step);
    }

    pub(super) fn done(&mut self, step: StepId, attempt: u32, returned: WorkResult) {
        if matches!(self.phase(step, attempt), Some(AttemptPhase::Starting | AttemptPhase::Following)) {
            self.step_done(step, attempt, returned);
        }
    }

    fn step_done(&mut self, step: StepId, attempt: u32, returned: WorkResult) {
        self.clear_timeout(step);
        // If an earlier probe found work and this one finds none, the step itself made the change. It must
        // count as a change, or a rollback would not undo it. So does work that a person has done after a harmless failure.
        let changed = self.has_found_work(step) || self.state.step(step).harmless_starts > 0;
        self.emit(Event::StepDone {
            step,
            attempt,
            changed,
            value: returned.value,
            warnings: returned.warnings,
        });
        self.note_drain(step);
    }

    /// Handles a failed attempt. If a user has accepted all its findings, the step succeeds.
    pub(super) fn failed(&mut self, step: StepId, attempt: u32, failure: Failure) {
        if self.phase(step, attempt).is_none() {
            return;
        }

        if failure.pauses {
            return self.not_recovered(step, attempt, failure);
        }
        match failure.without(|finding| self.acceptance(finding)) {
            Ok(note) => self.step_done(step, attempt, note.into()),
            Err(failure) => self.attempt_failed(step, attempt, failure),
        }
    }

    /// Handles a failed attempt: schedules the next one, or lets the step fail for good and undoes it.
    pub(super) fn attempt_failed(&mut self, step: StepId, attempt: u32, mut failure: Failure) {
        self.clear_timeout(step);

        let policy = self.plan.step(step);
        let reads = policy.effect == Effect::Reads;
        let tries = self.state.step(step).tries.after(&failure, self.now);
        let round = tries.round(attempt);
        let mut may_retry = tries.can_help(&failure, reads)
            && tries.allow_more(attempt, &policy.retry, policy.timeout, self.now);

        // If many attempts of other steps have failed in a row, the run stops retrying. The step's own attempts do not count
        // here, because its retry policy limits them.
        let other_failures = self.state.failed_in_a_row.saturating_sub(round as usize - 1);
        let budget = retry::budget(self.state.running + self.state.backing_off);
        // Reading again does no harm, so steps that only read may retry for as long as their policy allows.
        let is_failing = failure.class == FailureClass::Transient && !failure.is_outage() && !reads;
        if may_retry && is_failing && other_failures > budget {
            may_retry = false;
            failure.add_remark(&retry::spent(other_failures));
        }

        if !may_retry {
            if let Some(worker) = self.worker_to_postpone(step, &failure) {
                return self.check_without(worker, step, attempt, failure);
            }
            self.step_failed(step, attempt, failure);
            return self.undo_failed_step(step);
        }

        // If the outcome is unknown, the next probe finds it out, so it needs no delay.
        let at_once = failure.class == FailureClass::Unknown;
        let delay = if at_once { 0 } else { retry::delay(&policy.retry, self.seed, step, attempt, round) };
        let until = self.now.saturating_add(delay);
        self.emit(Event::AttemptFailed { step, attempt, failure, until });
        match self.state.mode {
            RunMode::Going if at_once => self.start_attempt(step),
            RunMode::Going => self.run.timers.set(Timer::Backoff(step), until),
            _ => {}
        }
    }

    /// Lets a step fail for good, and does what `on failure` says.
    pub(super) fn step_failed(&mut self, step: StepId, attempt: u32, failure: Failure) {
        let plan = self.plan.clone();
        let key = &plan.step(step).key;
        let reason = format!("`{key}` failed: {}", failure.message);
        self.run.reason.clone_from(&reason);

        // Only a worker that may be lost is postponed. A missing image or a broken mirror would also break the node later.
        let may_be_lost = failure.class != FailureClass::Final && !failure.is_busy();
        let pauses = RunState::overrides_handler(&plan, step, &failure);
        if failure.unreachable {
            self.cannot_restore(step);
        }
        self.emit(Event::StepFailed { step, attempt, failure });

        // The run is already stopping, so `on failure` does not apply again.
        if self.state.mode != RunMode::Going || self.run.finishing.is_some() {
            return;
        }

        let by = format!("the failure of `{key}`");
        let lane = plan.lane_of(plan.step(step).scope);
        // Only a repeated check fails in a lane that has ended. It guards all later changes, and not only this lane.
        let guards_all = lane.is_some_and(|lane| self.state.scope(lane).closed);

        // Decide what follows when the running steps have ended.
        let then = match plan.on_failure_in(plan.step(step).scope) {
            _ if pauses => AfterStop::Pause(reason),
            OnFailure::Pause(text) if text.is_empty() => AfterStop::Pause(reason),
            OnFailure::Pause(text) => AfterStop::Pause(format!("{reason}; {text}")),
            OnFailure::Rollback => {
                AfterStop::Rollback { by: by.clone(), why: String::new(), is_automatic: true }
            }
            OnFailure::Abort => AfterStop::Abort,
            // A server may be down, and only a run that has stopped restores it.
            OnFailure::Continue(_) if self.may_need_restore(step) => AfterStop::Pause(reason),
            // Only a run that has stopped returns the node.
            OnFailure::Continue(_)
                if plan.step(step).tested_node().is_some_and(|node| self.can_end_outage(node)) =>
            {
                AfterStop::Pause(reason)
            }
            // The playbook accepts this failure, so the run continues.
            OnFailure::Continue(_) if !self.state.pauses_after(&plan, step) => {
                if may_be_lost {
                    self.postpone_worker(step);
                }
                if let Some(each) =
                    lane.and_then(|lane| plan.each_of(lane)).filter(|each| plan.spare_places(*each) > 0)
                {
                    self.open_lanes(each);
                }
                return;
            }
            OnFailure::Continue(_) if lane.is_none() || guards_all => AfterStop::Pause(reason),
            OnFailure::Continue(budget) => {
                let failed = self.state.failures(&plan);
                AfterStop::Pause(format!(
                    "{reason}; {failed} failed so far, and the playbook allows {budget}"
                ))
            }
        };
        if guards_all {
            self.stop(by, String::new(), then);
        } else {
            self.stop_after_lanes(StopCause::Failure, by, then);
        }
    }

    pub(super) fn tick(&mut self) {
        while let Some(timer) = self.run.timers.pop(self.now) {
            match timer {
                Timer::Slow(step) => self.report_slow(step),
                Timer::Timeout(step) if self.run.undos.contains_key(&step) => self.undo_timed_out(step),
                Timer::Timeout(step) => self.timed_out(step),
                Timer::Backoff(step) if self.run.undos.contains_key(&step) => self.start_undo_attempt(step),
                Timer::Backoff(step) => match self.state.step(step).skipped_by.clone() {
                    Some(reason) => self.emit(Event::StepSkipped { step, reason }),
                    None => self.start_attempt(step),
                },
                Timer::Soak(each) => self.open_lanes(each),
                Timer::Cluster => self.read_cluster(),
            }
        }
    }

    fn report_slow(&mut self, step: StepId) {
        let record = self.state.step(step);
        let attempt = if record.state == StepState::Undoing { record.undo_attempt } else { record.attempt };
        if let Some(until) = self.run.timers.at(Timer::Timeout(step)) {
            self.emit(Event::StepSlow { step, attempt, until });
        }
    }

    fn timed_out(&mut self, step: StepId) {
        let drain = self.run.drains.awaited.get(&step).copied();

        let attempt = self.cancel(step);
        let record = self.state.step(step);
        let failure = timeout(self.plan.step(drain.unwrap_or(step)).timeout, &record.reason);
        let cause = self.usual_root_cause(step, &failure);
        let failure = failure.blaming(cause);

        if record.state != (StepState::Running { phase: AttemptPhase::Following }) && drain.is_none() {
            return self.attempt_failed(step, attempt, failure);
        }
        // The work ran for its full timeout, so another attempt would take too long again.
        self.step_failed(step, attempt, Failure { class: FailureClass::Final, ..failure });
        // A detached command is still running, so the step must not be undone now.
        if !self.plan.step(step).long {
            self.undo_failed_step(step);
        }
    }
}

/// Returns the failure of an attempt that has reached its timeout. `reason` says what it has waited for.
pub(super) fn timeout(limit: u64, reason: &Reason) -> Failure {
    let failure = Failure::transient(format!("timed out after {}", Value::Duration(limit)));
    Failure { timed_out: true, ..failure }.waiting_for(reason)
}
