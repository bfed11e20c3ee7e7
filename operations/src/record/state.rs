//! Reads from the state of a run what its steps do, and whether it needs a person.

use engine::event::Outcome;
use engine::plan::StepId;
use engine::scheduler::{RunMode, Scheduler, StepState};

use crate::Exit;
use crate::record::run_record::RunRecord;

/// Returns the state of a step for people. A step counts as not started if the run has only probed it and then stopped: nothing
/// has changed, and a resumed run probes it again. `alive` is true if a process executes the run.
pub fn step_state(scheduler: &Scheduler, id: StepId, alive: bool) -> StepState {
    let run = scheduler.state();
    let step = scheduler.state().step(id);
    let is_running = matches!(step.state, StepState::Running { .. });
    let is_going = alive && matches!(run.mode, RunMode::Going | RunMode::Stopping);
    let has_stopped = match run.rollback_started {
        true => is_running || matches!(step.state, StepState::BackingOff { .. }),
        // The reason says what must happen before the step can start.
        false => is_running && !is_going && step.reason.is_empty(),
    };
    if has_stopped && step.undo_state.is_none() { StepState::Waiting } else { step.state }
}

/// Returns whether a paused run needs the answer of a person. If a signal or a window has paused it, or if it only waits for a
/// time, the next process continues it.
pub fn waits_for_a_person(saved: &RunRecord) -> bool {
    if !saved.is_paused() {
        return false;
    }
    if let Some(pause) = &saved.state().stops.pause {
        return pause.cause.needs_a_person();
    }
    // The run has paused because nothing could start.
    let is_running = |id| matches!(step_state(saved.scheduler(), id, false), StepState::Running { .. });
    !saved.plan().ids().any(is_running)
}

/// Returns the exit code of a run that has ended, or `None` if it can continue.
pub fn final_exit(saved: &RunRecord) -> Option<Exit> {
    saved.outcome().filter(|outcome| *outcome != Outcome::Paused).map(|outcome| Exit::of(outcome, false))
}
