//! The events of a run by the clock. The time in the journal stops during a pause, but the time on the page does not.

use engine::event::Event;
use engine::scheduler::RunMode;
use operations::record::run_record::RunRecord;
use operations::record::summary::{RunSummary, StepPeriod};
use operations::wording::{clock, local_time};

use crate::report::{for_people, mode_word};

/// A run with its pauses. All times are in milliseconds since its first event.
pub(super) struct RunHistory {
    pub(super) summary: RunSummary,
    pub(super) pauses: Vec<Pause>,
    /// The clock time of the first event. Runs of older versions have none, and their pauses have no length.
    start: Option<u64>,
    has_several_days: bool,
}

/// A period in which no kup process executed the run.
pub(super) struct Pause {
    pub(super) from: u64,
    /// `None` if the run is still paused.
    pub(super) to: Option<u64>,
    pub(super) why: String,
}

impl RunHistory {
    /// Reads the history of a run. A pause lasts from the end of one kup process to the start of the next one.
    pub(super) fn of(saved: &RunRecord) -> RunHistory {
        let start = saved.recorded.time(0);
        let mut summary = RunSummary::default();
        let mut pauses = Vec::new();
        let mut open_pause: Option<Pause> = None;
        // The last time at which a process is known to have worked.
        let mut last_work = 0;

        for (index, (at, event)) in saved.recorded.events.iter().enumerate() {
            // Use the clock if the journal has it, because `at` does not count the pauses.
            let at = match (saved.recorded.time(index), start) {
                (Some(time), Some(start)) => time.saturating_sub(start),
                _ => *at,
            };
            // The clock of a machine can go back.
            let at = at.max(summary.end);

            // Only the summary knows which events are decisions of a person.
            let decisions = summary.decisions.len();
            summary.add(saved.plan(), at, event);
            let is_decision = summary.decisions.len() != decisions;

            if let Event::RunFinished { outcome } = event {
                // `kup abort` ends a pause without a resume.
                if let Some(pause) = open_pause {
                    pauses.push(Pause { to: Some(at), ..pause });
                }
                let state = for_people(mode_word(RunMode::Finished(*outcome)));
                let why = if state == "paused" { summary.pause().unwrap_or(state) } else { state };
                open_pause = Some(Pause { from: at, to: None, why: why.to_string() });
            } else if let Event::RunResumed { .. } = event {
                // Without an open pause, the last process has ended without recording it.
                let why = "kup exited unexpectedly at or after this time".to_string();
                let pause = open_pause.take().unwrap_or(Pause { from: last_work, to: None, why });
                pauses.push(Pause { to: Some(at), ..pause });
                last_work = at;
            } else if !is_decision {
                // A person can also decide while no process executes the run.
                last_work = at;
            }
        }
        if saved.is_paused() {
            pauses.extend(open_pause);
        }

        let has_several_days =
            start.is_some_and(|start| local_time(start, "%F") != local_time(start + summary.end, "%F"));
        RunHistory { summary, pauses, start, has_several_days }
    }

    /// Formats a time of the run, with its day if the run has several.
    pub(super) fn clock(&self, at: u64) -> String {
        self.start.map_or_else(|| clock(at), |start| self.time(start + at))
    }

    /// Formats a clock time in the same way.
    pub(super) fn time(&self, time: u64) -> String {
        local_time(time, if self.has_several_days { "%b %d %T" } else { "%T" })
    }

    /// Returns the times of the first and the last event, with their time zone.
    pub(super) fn period(&self) -> Option<String> {
        const FORM: &str = "%a %F %T %Z";
        let start = self.start?;
        Some(format!("{} to {}", local_time(start, FORM), local_time(start + self.summary.end, FORM)))
    }

    /// Returns the length of a period of a step without the pauses in it. After a crash, a period continues until the resume.
    pub(super) fn work(&self, period: &StepPeriod) -> u64 {
        let to = period.to.unwrap_or(self.summary.end);
        let mut work = to.saturating_sub(period.from);
        for pause in &self.pauses {
            let overlap = pause.to.unwrap_or(to).min(to).saturating_sub(pause.from.max(period.from));
            work = work.saturating_sub(overlap);
        }
        work
    }

    /// Returns how long a pause took, if it has ended and the run has clock times.
    pub(super) fn length(&self, pause: &Pause) -> Option<u64> {
        self.start.and(pause.to).map(|to| to - pause.from)
    }
}
