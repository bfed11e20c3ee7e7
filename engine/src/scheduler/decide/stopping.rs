//! Handles requests to stop: the run records the request, starts nothing new, and lets its running steps finish.

use dsl::program::{Effect, VerbKind};

use super::lifecycle::AfterStop;
use crate::event::{Event, Outcome};
use crate::plan::StepId;
use crate::scheduler::timers::Timer;
use crate::scheduler::{AttemptPhase, RunMode, Scheduler, StepState};
use crate::stop::{StopAction, StopCause, StopRequest};

impl Scheduler {
    /// Handles a request to roll back.
    pub(super) fn roll_back(&mut self, by: String, why: String) {
        if !self.may_roll_back() {
            return;
        }

        let stop = StopRequest { cause: StopCause::Person, by: by.clone(), why: why.clone() };
        let then = AfterStop::rollback(&stop);
        if self.run.active {
            // A run that is already stopping records the new reason at once.
            // During the last hooks it is too late, because the end of the run would drop the request.
            if !self.state.rollback_started
                && self.run.ending.is_none()
                && matches!(self.state.mode, RunMode::Going | RunMode::Stopping)
            {
                self.stop_for(stop, then);
            }
            return;
        }

        // The run is not in progress. Take it over, only to roll it back.
        let forward = false;
        self.activate(by, why, forward);
        if self.state.rollback_started {
            self.resume_rollback();
        } else {
            self.stop_resumed_run(stop, then);
        }
    }

    /// Records a rollback for the next process.
    pub(super) fn roll_back_later(&mut self, by: String, why: String) {
        if self.may_roll_back() && !self.run.active && !self.state.rollback_started {
            self.record_stop(StopRequest { cause: StopCause::Person, by, why }, StopAction::Rollback);
        }
    }

    /// Returns whether a rollback can start or continue. A refused rollback changes nothing: running steps and open approvals
    /// stay as they are.
    fn may_roll_back(&self) -> bool {
        let is_open = self.state.started && self.state.mode != RunMode::Finished(Outcome::Compensated);
        is_open && (self.state.rollback_started || self.point_of_no_return().is_none())
    }

    /// Stops a run that this process has just taken over. Work in the background is followed to its end. Other steps stay in
    /// the state they are in.
    pub(super) fn stop_resumed_run(&mut self, stop: StopRequest, then: AfterStop) {
        let action = then.action();
        self.stop_for(stop, then);

        for id in self.plan.ids() {
            let is_followed = !self.only_waits(id) && !self.state.rollback_started;
            match self.state.step(id).state {
                StepState::Running { phase: AttemptPhase::Following } if is_followed => {
                    self.continue_attempt(id)
                }
                StepState::Running { .. } => drop(self.run.abandoned.insert(id)),
                // A rollback repeats the undo in its own order.
                StepState::Undoing if action != StopAction::Rollback && !self.rolls_back(id) => {
                    self.undo_step(id, false)
                }
                _ => {}
            }
        }
    }

    /// Handles a signal.
    pub(super) fn interrupt(&mut self, by: String, why: String) {
        if !self.run.active {
            return;
        }

        self.run.signals += 1;
        self.run.interrupts = self.run.interrupts.max(self.run.signals);
        self.start_pause(StopRequest { cause: StopCause::Signal, by, why });

        // The first signal ends only waits, the second one cancels the steps that it can, and the third one waits for none.
        match self.run.interrupts {
            _ if self.run.ending.is_some() => {}
            0 | 1 => self.cancel_waits(),
            2 => self.cancel_what_is_safe(),
            _ => match std::mem::take(&mut self.run.after_stop) {
                AfterStop::Pause(reason) => self.pause(reason),
                _ => self.pause("interrupted".to_string()),
            },
        }
    }

    /// Handles a request to pause. Unlike a second signal, it never cancels a running step.
    pub(super) fn request_pause(&mut self, stop: StopRequest) {
        if self.run.active {
            self.run.interrupts = self.run.interrupts.max(1);
            return self.start_pause(stop);
        }

        let is_paused = match self.state.mode {
            RunMode::Paused | RunMode::Finished(Outcome::Paused) => true,
            RunMode::Going | RunMode::Stopping | RunMode::RollingBack => false,
            RunMode::Finished(Outcome::Done | Outcome::Compensated | Outcome::Failed) => return,
        };
        if !self.state.started || !self.state.stops.is_new_pause(stop.cause) {
            return;
        }

        let reason = pause_reason(&stop);
        self.record_stop(stop, StopAction::Pause);
        // After a crash, the next process first lets the running steps finish.
        if is_paused {
            self.emit(Event::RunPaused { reason });
            self.emit(Event::RunFinished { outcome: Outcome::Paused });
        }
    }

    /// Lets a run in progress pause after its running steps.
    fn start_pause(&mut self, stop: StopRequest) {
        if self.awaits_last_gates() {
            // Without their answer, the run is not done.
            self.run.ending = None;
        } else if self.run.ending.is_some() {
            // Only the last hooks are still running. An interrupt means that the user does not want to wait for them.
            self.run.interrupts = 2;
            return;
        }

        // After an interrupt, nothing waits for another attempt.
        self.run.timers.retain(|timer| !matches!(timer, Timer::Backoff(_)));
        self.abandon_held_undos();
        self.end_finishing();
        let then = AfterStop::Pause(pause_reason(&stop));

        if self.state.mode != RunMode::Stopping {
            return self.stop_for(stop, then);
        }
        // The journal keeps the rollback for the next process.
        if !matches!(self.run.after_stop, AfterStop::Pause(_) | AfterStop::Abort) {
            self.run.after_stop = then;
        }
        if self.state.stops.is_new_pause(stop.cause) {
            self.record_stop(stop, StopAction::Pause);
        }
    }

    /// Ends the read-only waits on nodes. A node test continues, because it must remove its pod and record its result.
    fn cancel_waits(&mut self) {
        for id in self.plan.ids() {
            let StepState::Running { phase } = self.state.step(id).state else { continue };
            let step = self.plan.step(id);
            let waits = step.kind == VerbKind::Wait || phase == AttemptPhase::Following;
            let only_reads = step.effect == Effect::Reads && !step.long && step.tested_node().is_none();
            if waits && only_reads && !self.verifies_server_restart(id) {
                self.let_go(id);
            }
        }
    }

    /// Returns whether the failure of a wait could make the run restore an API server or an etcd member.
    fn verifies_server_restart(&self, id: StepId) -> bool {
        let step = self.plan.step(id);
        let is_on_server = step.node.as_ref().is_some_and(|node| self.servers.contains(node));
        is_on_server && step.kind == VerbKind::Wait && self.restart_before(id).is_some()
    }

    /// Stops waiting for running steps, except for steps marked `long`: commands such as dpkg and kubeadm are
    /// never abandoned halfway while kup can still watch them. A step that waits for another drain has not started its command.
    /// The run also waits for a restart on a server, which it may have to restore.
    fn cancel_what_is_safe(&mut self) {
        for id in self.plan.ids() {
            let is_running = matches!(self.state.step(id).state, StepState::Running { .. });
            if is_running && self.plan.step(id).kind == VerbKind::Restart && self.may_need_restore(id) {
                continue;
            }
            if is_running && (!self.plan.step(id).long || self.run.drains.awaited.contains_key(&id)) {
                self.let_go(id);
            }
        }
    }

    /// Stops waiting for a running step. A resumed run continues with it.
    pub(super) fn let_go(&mut self, id: StepId) {
        if self.run.abandoned.insert(id) {
            self.cancel(id);
        }
    }

    /// Handles a step that waits for a time that is far away. If nothing else is left to do, the run pauses.
    pub(super) fn waits_long(&mut self, step: StepId, attempt: u32) {
        if !self.stays && self.phase(step, attempt) == Some(AttemptPhase::Following) {
            self.let_go(step);
        }
    }

    /// Returns whether a step only waits for a time or for a state of the cluster, so that nothing is lost without it.
    fn only_waits(&self, id: StepId) -> bool {
        let step = self.plan.step(id);
        let is_following =
            self.state.step(id).state == (StepState::Running { phase: AttemptPhase::Following });
        let reads = step.effect == Effect::Reads && step.node.is_none() && !step.long;
        (is_following && reads) || self.only_awaits_workloads(id)
    }

    /// Stops the run for an abort, or because of its playbook. When no step is running any more, `then` follows.
    pub(super) fn stop(&mut self, by: String, why: String, then: AfterStop) {
        let cause = match then {
            AfterStop::Abort if self.state.aborted => StopCause::Person,
            AfterStop::Abort | AfterStop::Rollback { .. } => StopCause::Failure,
            AfterStop::Pause(_) | AfterStop::Nothing => StopCause::Guard,
        };
        self.stop_for(StopRequest { cause, by, why }, then);
    }

    /// Starts nothing new. When no step is running any more, `then` follows.
    pub(super) fn stop_for(&mut self, stop: StopRequest, then: AfterStop) {
        let action = then.action();
        // A failure stays the reason of the pause, also if a law ends the work on the other nodes.
        let was_pausing =
            self.run.finishing.take().is_some() && matches!(self.run.after_stop, AfterStop::Pause(_));
        if !was_pausing || action != StopAction::Pause {
            self.run.after_stop = then;
        }

        let undos = &self.run.undos;
        let holds_undos = self.holds_undos();
        self.run.timers.retain(|timer| match timer {
            Timer::Slow(_) | Timer::Timeout(_) => true,
            Timer::Backoff(step) => undos.contains_key(&step),
            Timer::Cluster => holds_undos,
            Timer::Soak(_) => false,
        });

        self.abandon_held_steps();
        let unprobed = self.take_held_probes();
        self.run.abandoned.extend(unprobed);
        let waits: Vec<StepId> = self.plan.ids().filter(|id| self.only_waits(*id)).collect();
        for id in waits {
            self.let_go(id);
        }

        self.record_stop(stop, action);
    }

    fn record_stop(&mut self, StopRequest { cause, by, why }: StopRequest, action: StopAction) {
        self.emit(Event::Stopping { by, why, then: Some(action), cause: Some(cause) });
    }
}

/// Returns the reason of a pause for people.
pub(super) fn pause_reason(StopRequest { by, why, .. }: &StopRequest) -> String {
    match why.as_str() {
        "" => format!("interrupted by {by}"),
        why => format!("interrupted by {by}: {why}"),
    }
}
