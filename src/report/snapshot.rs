//! A run at one moment. The answer to whether a process works on it stays the same for a whole report.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use engine::plan::StepId;
use engine::scheduler::{RunMode, StepState};
use operations::plan::estimate::{StepDurations, time_left};
use operations::record::run_record::RunRecord;
use operations::record::state::step_state;
use operations::record::time_spent::TimeSpent;
use operations::wording::took;

/// A run at one moment.
pub(crate) struct RunSnapshot<'a> {
    /// The record of the run.
    pub(crate) saved: &'a RunRecord,
    /// Whether a process is executing the run.
    pub(crate) alive: bool,
    /// The time since the start of the run, in milliseconds.
    pub(super) now: u64,
}

impl RunSnapshot<'_> {
    /// Looks at a run now.
    pub(crate) fn new(saved: &RunRecord) -> RunSnapshot<'_> {
        let alive = saved.is_alive();
        RunSnapshot { saved, alive, now: saved.now(alive) }
    }

    /// Looks at a run that no process executes any more.
    pub(crate) fn stopped(saved: &RunRecord) -> RunSnapshot<'_> {
        RunSnapshot { saved, alive: false, now: saved.now(false) }
    }

    /// Says when the run last measured the workloads, unless it still does.
    pub(crate) fn last_measured(&self) -> Option<String> {
        let saved = self.saved;
        if self.alive && !saved.is_stopped() {
            return None;
        }

        let mut text = "when the run stopped".to_string();
        if !saved.is_simulated()
            && let Some(time) = saved.last_worked()
            && let Ok(age) = (UNIX_EPOCH + Duration::from_millis(time)).elapsed()
        {
            text += &format!(" {} ago", took(age.as_secs() * 1000));
        }
        Some(text)
    }

    /// Returns the state of a step for people.
    pub(crate) fn step_state(&self, id: StepId) -> StepState {
        step_state(self.saved.scheduler(), id, self.alive)
    }

    /// Returns how the run has spent its time so far.
    pub(crate) fn time_spent(&self) -> TimeSpent {
        self.saved.time_spent(self.now)
    }

    /// Returns whether no kup process will ask for the results of the steps that were running.
    pub(crate) fn is_abandoned(&self) -> bool {
        !self.alive && !self.saved.state().can_go_forward()
    }

    /// Estimates how long the run still takes, in milliseconds. For a paused run, this is the time after it is resumed.
    /// `durations` returns what was known about its steps when it started.
    pub(crate) fn time_left(&self, durations: impl FnOnce() -> StepDurations) -> Option<u64> {
        let saved = self.saved;
        if saved.state().mode != RunMode::Going && !saved.is_paused() {
            return None;
        }

        let time_of_day =
            if saved.is_simulated() { None } else { SystemTime::now().duration_since(UNIX_EPOCH).ok() };
        time_left(
            saved.scheduler(),
            saved.summary(),
            &saved.stored.inventory,
            durations(),
            self.now,
            time_of_day,
        )
    }
}
