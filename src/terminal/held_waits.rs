//! Holds back the plain lines of waits that have no cause, such as `the download runs`. Nearly each step waits for a moment, so
//! such a line is news only after a while. Also repeats the open waits after a resume, because their events are in the log of an
//! earlier process.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use engine::event::Event;
use engine::plan::Gate;
use indexmap::IndexMap;
use runtime::driver::millis;

use crate::report::stamp;

/// How long a step waits before it gets a line, and between two such lines.
const A_WHILE_MS: u64 = 10_000;

/// How long a resumed step has to report newer facts, before its last known wait gets a line.
const AFTER_RESUME_MS: u64 = 1000;

/// The waits that have no line yet.
#[derive(Default)]
pub(crate) struct HeldWaits(Mutex<Waits>);

/// All times are in milliseconds since the start of the run.
#[derive(Default)]
struct Waits {
    /// The time at which each wait gets a line, and its newest line without the time.
    lines: IndexMap<Gate, (u64, String)>,
    /// The lines for the waits that were open when this process began.
    open: Vec<(Gate, String)>,
    /// Whether a wait without a cause gets its line at once.
    is_verbose: bool,
    /// The time of the last event, and its clock time.
    at: u64,
    time: Option<u64>,
    /// When this process received it.
    heard: Option<Instant>,
}

impl HeldWaits {
    /// Starts the output of a run. `open` are the lines for the waits that it will continue.
    pub(crate) fn begin(&self, open: Vec<(Gate, String)>, is_verbose: bool) {
        *self.waits() = Waits { open, is_verbose, ..Waits::default() };
    }

    /// Prints the waits that have lasted long enough, and then the lines of an event, unless they have to wait too. `at` is
    /// the time of the event in the run, and `time` its clock time.
    pub(crate) fn event(&self, at: u64, time: Option<u64>, event: &Event, lines: &str, print: impl Fn(&str)) {
        let mut waits = self.waits();
        waits.print_until(at, &print);
        waits.at = at;
        waits.time = time;
        waits.heard = Some(Instant::now());

        match event {
            Event::RunResumed { .. } => {
                for (gate, line) in std::mem::take(&mut waits.open) {
                    waits.lines.insert(gate, (at + AFTER_RESUME_MS, line.trim_start().to_string()));
                }
            }
            // Hold back a wait without a cause. A newer line replaces that of its step, and is due at the same time.
            Event::StepWaiting { step, reason, .. }
                if !lines.is_empty()
                    && !waits.is_verbose
                    && reason.causes().is_empty()
                    && reason.cause.is_none()
                    && reason.awaited.is_none() =>
            {
                let due = waits.lines.get(&Gate::Step(*step)).map_or(at + A_WHILE_MS, |(due, _)| *due);
                // Remove the time, because the line gets a new one when it is printed.
                let text = lines.split_once(' ').map_or(lines, |(_, text)| text);
                waits.lines.insert(Gate::Step(*step), (due, text.to_string()));
                return;
            }
            // Other news of a step makes its held line outdated.
            Event::StepWaiting { step, .. }
            | Event::StepDone { step, .. }
            | Event::StepSkipped { step, .. }
            | Event::StepFailed { step, .. }
            | Event::AttemptFailed { step, .. }
            | Event::DrainGaveWay { step, .. }
            | Event::AttemptStarted { step, .. }
            | Event::WorkBegan { step, .. }
            | Event::UndoStarted { step, .. }
            | Event::UndoRetried { step, .. }
            | Event::UndoDone { step }
            | Event::UndoFailed { step, .. } => drop(waits.lines.shift_remove(&Gate::Step(*step))),
            // The run no longer waits for a soak.
            Event::RollbackStarted { .. }
            | Event::NodeRollbackStarted { .. }
            | Event::StepRollbackStarted { .. }
            | Event::StageRollbackStarted { .. }
            | Event::Stopping { .. } => waits.lines.retain(|gate, _| matches!(gate, Gate::Step(_))),
            Event::RunPaused { .. } | Event::RunFinished { .. } => waits.print_all(&print),
            _ => {}
        }
        if !lines.is_empty() {
            print(lines);
        }
    }

    /// Prints the waits that have lasted long enough since the last event of a real run.
    pub(crate) fn tick(&self, print: impl Fn(&str)) {
        let mut waits = self.waits();
        let now = waits.at + waits.heard.map_or(0, |heard| millis(heard.elapsed()));
        waits.print_until(now, &print);
    }

    /// Prints all waits, so that the log says where kup was when it ended.
    pub(crate) fn end(&self, print: impl Fn(&str)) {
        self.waits().print_all(&print);
    }

    fn waits(&self) -> MutexGuard<'_, Waits> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Waits {
    fn print_until(&mut self, now: u64, print: &impl Fn(&str)) {
        // The waits of a resume come first, and all others are held for the same time. So the first one is due first.
        while let Some((_, (due, text))) = self.lines.first()
            && *due <= now
        {
            print(&self.line(*due, text));
            self.lines.shift_remove_index(0);
        }
    }

    fn print_all(&mut self, print: &impl Fn(&str)) {
        for (_, text) in std::mem::take(&mut self.lines).into_values() {
            print(&self.line(self.at, &text));
        }
    }

    fn line(&self, at: u64, text: &str) -> String {
        format!("{} {text}", stamp(at, self.time.map(|time| time + at.saturating_sub(self.at))))
    }
}
