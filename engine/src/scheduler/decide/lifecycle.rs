//! Starts, resumes, interrupts, pauses and ends the run.

use dsl::program::Effect;

use super::ActiveRun;
use crate::event::{Event, Outcome};
use crate::plan::{ScopeId, ScopeKind, StepId, Vertex};
use crate::scheduler::timers::Timer;
use crate::scheduler::{Mode, Phase, Scheduler, StepState};

/// The action to take when no step is running any more.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum AfterStop {
    /// Pause the run, for this reason.
    Pause(String),
    /// Roll back: who asked, and why. `is_automatic` is true if this is the `on failure` of the playbook.
    Rollback { by: String, why: String, is_automatic: bool },
    /// End the run for good.
    Abort,
    /// Nothing was requested.
    #[default]
    Nothing,
}

impl Scheduler {
    /// Starts or resumes the run. With `only`, no other failed step is retried.
    pub(super) fn start_run(&mut self, by: String, why: String, only: Option<StepId>) {
        if self.run.active || self.state.is_over() {
            return;
        }
        if self.state.aborted && !self.state.rollback_started {
            // kup ended after the abort was recorded, but before the run was finished.
            if !matches!(self.state.mode, Mode::Finished(_)) {
                self.emit(Event::RunFinished { outcome: Outcome::Failed });
            }
            return;
        }
        self.activate(by, why, true);
        match self.state.rollback_started {
            true => self.resume_rollback(),
            false => self.continue_forward(only),
        }
    }

    /// Puts the run in progress, and repeats what may have been interrupted. `forward` is false if the run
    /// only rolls back.
    fn activate(&mut self, by: String, why: String, forward: bool) {
        self.run = ActiveRun { active: true, ..ActiveRun::default() };
        if !self.state.started {
            return self.emit(Event::RunStarted);
        }
        self.emit(Event::RunResumed { by, why });
        self.repeat_cleanups();
        self.repeat_hooks(forward && !self.state.rollback_started);
    }

    /// Queues everything that can continue after a pause or a crash.
    fn continue_forward(&mut self, only: Option<StepId>) {
        self.queue_scopes(ScopeId(0));
        for id in self.plan.ids() {
            let record = self.state.step(id);
            let is_chosen = only == Some(id) || record.skipped_by.is_some();
            match record.state {
                StepState::Running { .. } => self.continue_attempt(id),
                StepState::Undoing => self.undo_step(id, true),
                StepState::BackingOff { until } if !is_chosen => {
                    self.run.timers.set(Timer::Backoff(id), until)
                }
                StepState::Failed | StepState::Undone | StepState::UndoFailed
                    if only.is_some() && !is_chosen => {}
                StepState::Done | StepState::Skipped => {}
                _ if self.state.is_free(self.plan.step(id).vertex) => {
                    self.run.ready.push_back(Vertex::Step(id));
                }
                _ => {}
            }
        }
        self.open_lanes_within(ScopeId(0));
    }

    /// Queues what can start in a lane that is back in service. Vertices that became free in the meantime
    /// were not queued.
    pub(super) fn wake(&mut self, lane: ScopeId) {
        self.queue_scopes(lane);
        for id in self.plan.ids() {
            let step = self.plan.step(id);
            let is_waiting = self.state.step(id).state == StepState::Waiting;
            if is_waiting && self.plan.is_in(step.scope, lane) && self.state.is_free(step.vertex) {
                self.run.ready.push_back(Vertex::Step(id));
            }
        }
        self.open_lanes_within(lane);
    }

    /// Queues the scopes within a scope that can open or close.
    fn queue_scopes(&mut self, within: ScopeId) {
        for id in self.plan.within(within) {
            let (scope, record) = (self.plan.scope(id), self.state.scope(id));
            if !record.opened && self.state.is_free(scope.open) {
                self.run.ready.push_back(Vertex::Open(id));
            } else if record.opened && !record.closed && self.state.is_free(scope.close) {
                self.run.ready.push_back(Vertex::Close(id));
            }
        }
    }

    fn open_lanes_within(&mut self, within: ScopeId) {
        let plan = self.plan.clone();
        for id in plan.within(within) {
            if matches!(plan.scope(id).kind, ScopeKind::Each(_)) && self.state.scope(id).opened {
                self.open_lanes(id);
            }
        }
    }

    /// Handles a request to roll back.
    pub(super) fn roll_back(&mut self, by: String, why: String) {
        // A refused rollback changes nothing: running steps and open approvals stay as they are.
        if !self.state.rollback_started && self.point_of_no_return().is_some() {
            return;
        }
        let then = AfterStop::Rollback { by: by.clone(), why: why.clone(), is_automatic: false };
        if self.run.active {
            // A run that is already stopping records the new reason at once.
            if !self.state.rollback_started && matches!(self.state.mode, Mode::Going | Mode::Stopping) {
                self.stop(by, why, then);
            }
            return;
        }
        if !self.state.started || self.state.mode == Mode::Finished(Outcome::Compensated) {
            return;
        }
        self.activate(by.clone(), why.clone(), false);
        if self.state.rollback_started {
            return self.resume_rollback();
        }
        self.stop(by, why, then);
        // Work in the background is followed to its end first. Other steps are undone in the state they are in.
        for id in self.plan.ids() {
            match self.state.step(id).state {
                StepState::Running { phase: Phase::Following } if !self.only_waits(id) => {
                    self.continue_attempt(id);
                }
                StepState::Running { .. } => drop(self.run.abandoned.insert(id)),
                _ => {}
            }
        }
    }

    pub(super) fn interrupt(&mut self, by: String, why: String) {
        if !self.run.active {
            return;
        }
        self.run.interrupts += 1;
        if self.run.ending.is_some() {
            // Only the last hooks are still running. An interrupt means that the user does not want to wait for them.
            self.run.interrupts = 2;
            return;
        }
        // After an interrupt, nothing waits for another attempt.
        self.run.timers.retain(|timer| !matches!(timer, Timer::Backoff(_)));
        self.abandon_held_undos();
        let reason = match why.as_str() {
            "" => format!("interrupted by {by}"),
            why => format!("interrupted by {by}: {why}"),
        };
        match (self.state.mode, &self.run.after_stop) {
            (Mode::Stopping, AfterStop::Pause(_) | AfterStop::Abort) => {}
            (Mode::Stopping, _) => self.run.after_stop = AfterStop::Pause(reason),
            _ => self.stop(by, why, AfterStop::Pause(reason)),
        }
        match self.run.interrupts {
            0 | 1 => {}
            2 => self.cancel_what_is_safe(),
            _ => match std::mem::take(&mut self.run.after_stop) {
                AfterStop::Pause(reason) => self.pause(reason),
                _ => self.pause("interrupted".to_string()),
            },
        }
    }

    /// Stops waiting for running steps, except for steps marked `long`: commands such as dpkg and kubeadm are
    /// never abandoned halfway while kup can still watch them. A step that waits for another drain has not started its command.
    fn cancel_what_is_safe(&mut self) {
        for id in self.plan.ids() {
            let is_running = matches!(self.state.step(id).state, StepState::Running { .. });
            if is_running && (!self.plan.step(id).long || self.run.drains.awaited.contains_key(&id)) {
                self.let_go(id);
            }
        }
    }

    /// Stops waiting for a running step. A resumed run continues with it.
    fn let_go(&mut self, id: StepId) {
        if self.run.abandoned.insert(id) {
            self.cancel(id);
        }
    }

    /// Handles a step that waits for a time that is far away. If nothing else is left to do, the run pauses.
    pub(super) fn waits_long(&mut self, step: StepId, attempt: u32) {
        if !self.stays && self.phase(step, attempt) == Some(Phase::Following) {
            self.let_go(step);
        }
    }

    /// Returns whether a step only waits for a time or for a state of the cluster, so that nothing is lost without it.
    fn only_waits(&self, id: StepId) -> bool {
        let step = self.plan.step(id);
        let is_following = self.state.step(id).state == (StepState::Running { phase: Phase::Following });
        is_following && step.effect == Effect::Reads && step.node.is_none() && !step.long
    }

    /// Starts nothing new. When no step is running any more, `then` follows.
    pub(super) fn stop(&mut self, by: String, why: String, then: AfterStop) {
        // A failure stays the reason of the pause, also if an interrupt or a law ends the work on the other nodes.
        if self.run.finishing.take().is_none() || !matches!(then, AfterStop::Pause(_)) {
            self.run.after_stop = then;
        }
        let (undos, holds_undos) = (&self.run.undos, self.holds_undos());
        self.run.timers.retain(|timer| match timer {
            Timer::Slow(_) | Timer::Timeout(_) => true,
            Timer::Backoff(step) => undos.contains_key(&step),
            Timer::Cluster => holds_undos,
            Timer::Soak(_) => false,
        });
        self.abandon_held_steps();
        let waits: Vec<StepId> = self.plan.ids().filter(|id| self.only_waits(*id)).collect();
        waits.into_iter().for_each(|id| self.let_go(id));
        self.emit(Event::Stopping { by, why });
    }

    /// Continues after the last running step has ended.
    pub(super) fn stopped(&mut self) {
        match std::mem::take(&mut self.run.after_stop) {
            AfterStop::Nothing => self.pause("stopped".to_string()),
            AfterStop::Pause(reason) => self.pause(reason),
            AfterStop::Rollback { by, why, .. } => self.start_rollback(by, why),
            AfterStop::Abort => self.finish(Outcome::Failed),
        }
    }

    pub(super) fn pause(&mut self, reason: String) {
        self.run.reason.clone_from(&reason);
        // A run that a user has ended for good cannot be resumed, so it does not pause.
        if self.state.aborted && !self.state.rollback_started {
            return self.finish(Outcome::Failed);
        }
        self.emit(Event::RunPaused { reason });
        self.finish(Outcome::Paused);
    }

    /// Ends the run, as soon as its last hooks have ended.
    pub(super) fn finish(&mut self, outcome: Outcome) {
        if self.must_await_hooks(outcome) {
            return;
        }
        self.emit(Event::RunFinished { outcome });
        self.run = ActiveRun::default();
    }
}
