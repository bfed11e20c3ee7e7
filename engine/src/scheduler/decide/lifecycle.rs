//! Starts, resumes, pauses and ends the run.

use super::ActiveRun;
use super::stopping::pause_reason;
use crate::event::{Event, Outcome};
use crate::plan::{ScopeId, ScopeKind, StepId, Vertex};
use crate::scheduler::timers::Timer;
use crate::scheduler::{RunMode, Scheduler, StepState};
use crate::stop::{StopAction, StopCause, StopRequest, StopRequests};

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

impl AfterStop {
    /// Returns the action for a request to roll back.
    pub(super) fn rollback(StopRequest { cause, by, why }: &StopRequest) -> AfterStop {
        AfterStop::Rollback { by: by.clone(), why: why.clone(), is_automatic: *cause == StopCause::Failure }
    }

    /// Returns the action as the journal records it.
    pub(super) fn action(&self) -> StopAction {
        match self {
            AfterStop::Pause(_) | AfterStop::Nothing => StopAction::Pause,
            AfterStop::Rollback { .. } => StopAction::Rollback,
            AfterStop::Abort => StopAction::Abort,
        }
    }
}

impl Scheduler {
    /// Starts or resumes the run. With `only`, no other failed step is retried.
    pub(super) fn start_run(&mut self, by: String, why: String, only: Option<StepId>) {
        if self.run.active || self.state.is_over() {
            return;
        }

        // A rollback or an abort that an earlier process has begun comes first.
        if let Some(rollback) = self.state.stops.rollback.clone() {
            let forward = false;
            self.activate(by, why, forward);
            let then = AfterStop::rollback(&rollback);
            return self.stop_resumed_run(rollback, then);
        }
        if let Some(stage) = self.state.stage_rollback {
            return self.stop_for_stage_rollback(stage, by, why);
        }
        if self.state.node_rollback.is_some() {
            return self.stop_for_node_rollback(by, why);
        }
        if let Some(step) = self.state.step_rollback {
            return self.stop_for_step_rollback(step, by, why);
        }
        if self.state.aborted && !self.state.rollback_started {
            // kup ended after the abort was recorded, but before the run was finished.
            if !matches!(self.state.mode, RunMode::Finished(_)) {
                self.emit(Event::RunFinished { outcome: Outcome::Failed });
            }
            return;
        }

        let forward = true;
        self.activate(by, why, forward);
        if self.state.rollback_started {
            self.resume_rollback();
        } else {
            self.continue_forward(only);
        }
    }

    /// Continues the run in a process that no person has started for this. A stop that the last process has begun comes first.
    pub(super) fn continue_run(&mut self, by: String) {
        let has_stopped = matches!(self.state.mode, RunMode::Paused | RunMode::Finished(_));
        if self.run.active || (has_stopped && self.state.stops.is_paused_by_person()) {
            return;
        }

        let StopRequests { pause, abort, .. } = self.state.stops.clone();
        let open_pause = pause.filter(|pause| !has_stopped && pause.cause.needs_a_person());
        let (stop, then) = match (abort, open_pause) {
            _ if self.state.aborted && !self.state.goes_back() => {
                return self.start_run(by, String::new(), None);
            }
            (Some(abort), _) => (abort, AfterStop::Abort),
            (None, Some(pause)) => {
                let then = AfterStop::Pause(pause_reason(&pause));
                (pause, then)
            }
            (None, None) => return self.start_run(by, String::new(), None),
        };

        self.activate(by, String::new(), false);
        self.stop_resumed_run(stop, then);
    }

    /// Puts the run in progress, and repeats what may have been interrupted. `forward` is false if the run
    /// only stops or rolls back.
    pub(super) fn activate(&mut self, by: String, why: String, forward: bool) {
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
            let is_chosen = only == Some(id) || record.skipped_by.is_some() || self.state.redo.contains(&id);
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
            let is_waiting = self.state.step(id).state == StepState::Waiting || self.state.redo.contains(&id);
            if is_waiting && self.plan.is_in(step.scope, lane) && self.state.is_free(step.vertex) {
                self.run.ready.push_back(Vertex::Step(id));
            }
        }
        self.open_lanes_within(lane);
    }

    /// Queues the scopes within a scope that can open or close.
    fn queue_scopes(&mut self, within: ScopeId) {
        for id in self.plan.within(within) {
            let scope = self.plan.scope(id);
            let record = self.state.scope(id);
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

    /// Continues after the last running step has ended.
    pub(super) fn stopped(&mut self) {
        if self.continue_node_rollback()
            || self.continue_step_rollback()
            || self.continue_stage_rollback()
            || self.restore_servers()
            || self.roll_back_failed_worker()
        {
            return;
        }

        let pauses = match self.run.after_stop {
            AfterStop::Pause(_) => !self.state.goes_back(),
            AfterStop::Rollback { .. } => self.point_of_no_return().is_some(),
            AfterStop::Abort | AfterStop::Nothing => false,
        };
        if pauses && self.return_needed_node() {
            return;
        }
        match std::mem::take(&mut self.run.after_stop) {
            AfterStop::Nothing => self.pause("stopped".to_string()),
            AfterStop::Pause(reason) => self.pause(reason),
            AfterStop::Rollback { by, why, .. } => self.start_rollback(by, why),
            AfterStop::Abort => self.finish(Outcome::Failed),
        }
    }

    pub(super) fn pause(&mut self, reason: String) {
        // The run may have continued after its last failure. The reader of a message from a hook has not seen that failure.
        let lacks_failure = !reason.contains(&self.run.reason) && self.state.failures(&self.plan) > 0;
        self.run.reason =
            if lacks_failure { format!("{reason}; {}", self.run.reason) } else { reason.clone() };

        // A run that a user has ended for good cannot be resumed, so it does not pause.
        if self.state.aborted && !self.state.rollback_started {
            return self.finish(Outcome::Failed);
        }
        self.emit(Event::RunPaused { reason });
        self.finish(Outcome::Paused);
    }

    /// Ends the run, as soon as its last hooks have ended.
    pub(super) fn finish(&mut self, outcome: Outcome) {
        if self.start_last_hooks(outcome) {
            return;
        }
        self.emit(Event::RunFinished { outcome });
        self.run = ActiveRun::default();
    }
}
