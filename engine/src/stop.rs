//! Why a run stops, who asked, and what follows. This results from the journal, so a new process knows it too.

use serde::{Deserialize, Serialize};

use crate::event::{Event, HookEnd, Outcome};
use crate::plan::Step;

/// The action of a run after its running steps have finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StopAction {
    /// The run pauses.
    Pause,
    /// The run is rolled back.
    Rollback,
    /// The run ends, and nothing is undone.
    Abort,
}

/// The origin of a request to stop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StopCause {
    /// `kup pause`, `kup rollback` or `kup abort`.
    #[default]
    Person,
    /// A signal asks the process to end.
    Signal,
    /// The run only waits for its maintenance window, so its process can end.
    Window,
    /// Another process has taken the lock of the cluster.
    Lock,
    /// The `on failure` of the playbook.
    Failure,
    /// A law, a hook, a condition, a repeated check or a refused approval.
    Guard,
}

impl StopCause {
    /// Returns whether a pause with this cause waits for a person. The other causes only end the process.
    pub fn needs_a_person(self) -> bool {
        match self {
            StopCause::Person | StopCause::Lock | StopCause::Failure | StopCause::Guard => true,
            StopCause::Signal | StopCause::Window => false,
        }
    }

    /// Orders the causes of a pause. A signal must not hide a failure, and nothing must hide a person.
    fn rank(self) -> u8 {
        u8::from(self.needs_a_person()) + u8::from(self == StopCause::Person)
    }
}

/// A request to stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StopRequest {
    /// The origin of the request.
    pub cause: StopCause,
    /// The user, the signal, or the part of the playbook.
    pub by: String,
    /// The reason, or an empty string.
    pub why: String,
}

/// The requests to stop that are still valid.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StopRequests {
    /// The pause, until the run is resumed.
    pub pause: Option<StopRequest>,
    /// The rollback, until it starts. A pause only delays it.
    pub rollback: Option<StopRequest>,
    /// The abort, until the run has ended.
    pub abort: Option<StopRequest>,
    /// Whether `kup pause` has occurred since the run last continued.
    is_pause_requested: bool,
    /// Whether a node or a step is rolling back. This pauses and resumes the run, but only for the repair.
    is_repairing: bool,
}

impl StopRequests {
    /// Applies an event.
    pub(crate) fn add(&mut self, event: &Event) {
        let StopRequests { mut is_pause_requested, mut is_repairing, .. } = *self;
        match event {
            Event::NodeRollbackStarted { .. } | Event::StepRollbackStarted { .. } => is_repairing = true,
            Event::RunFinished { .. } => is_repairing = false,
            Event::Stopping { cause: Some(StopCause::Person), .. } if !is_repairing => {
                is_pause_requested = true
            }
            Event::RunResumed { .. } if !is_repairing => is_pause_requested = false,
            _ => {}
        }

        self.update_requests(event);
        self.is_pause_requested = is_pause_requested;
        self.is_repairing = is_repairing;
    }

    fn update_requests(&mut self, event: &Event) {
        match event {
            Event::Stopping { by, why, then: Some(then), cause: Some(cause) } => {
                let stop = StopRequest { cause: *cause, by: by.clone(), why: why.clone() };
                match then {
                    StopAction::Pause => self.add_pause(stop),
                    StopAction::Rollback => {
                        *self = StopRequests { rollback: Some(stop), ..StopRequests::default() }
                    }
                    StopAction::Abort => {
                        *self = StopRequests { abort: Some(stop), ..StopRequests::default() }
                    }
                }
            }
            // A hook has replaced the `on failure` of the playbook by a pause.
            Event::HookEnded { end: HookEnd::Stopped(_), .. } => {
                let is_automatic = |stop: &mut StopRequest| stop.cause == StopCause::Failure;
                let replaced = self.rollback.take_if(is_automatic).or(self.abort.take_if(is_automatic));
                if let Some(stop) = replaced {
                    self.add_pause(stop);
                }
            }
            // The request was only about this stage.
            Event::StageRollbackStarted { .. } => {
                if let Some(stop) = self.rollback.take() {
                    self.add_pause(stop);
                }
            }
            // No user has asked for this pause, so the rollback was refused: a step without an undo has ended since.
            Event::RunPaused { .. } if self.pause.is_none() => self.pause = self.rollback.take(),
            Event::RunResumed { .. } => {
                *self = StopRequests { rollback: self.rollback.take(), ..StopRequests::default() }
            }
            Event::RunFinished { outcome: Outcome::Done | Outcome::Compensated | Outcome::Failed }
            | Event::RollbackStarted { .. }
            | Event::RunAborted { .. }
            | Event::Stopping { .. } => *self = StopRequests::default(),
            _ => {}
        }
    }

    /// Adds the pause after a failed step. The run can finish other nodes first, so its `Stopping` can come much later.
    pub(crate) fn add_failure(&mut self, step: &Step) {
        let by = format!("the failure of `{}`", step.key);
        self.pause.get_or_insert(StopRequest { cause: StopCause::Failure, by, why: String::new() });
    }

    fn add_pause(&mut self, stop: StopRequest) {
        if self.pause.as_ref().is_none_or(|known| stop.cause.rank() >= known.cause.rank()) {
            self.pause = Some(stop);
        }
    }

    /// Returns whether a pause with this cause would change what the next process does.
    pub fn is_new_pause(&self, cause: StopCause) -> bool {
        if cause == StopCause::Person && !self.is_repairing {
            return !self.is_paused_on_request();
        }
        self.pause.as_ref().is_none_or(|known| cause.rank() > known.cause.rank())
    }

    /// Returns whether `kup pause` has stopped the run, so that a repeated command must not continue it.
    pub fn is_paused_on_request(&self) -> bool {
        self.is_pause_requested && self.is_paused_by_person()
    }

    /// Returns whether a person has asked for the pause, so that only a person can end it.
    pub fn is_paused_by_person(&self) -> bool {
        self.pause.as_ref().is_some_and(|pause| pause.cause == StopCause::Person)
    }
}
