//! Reporters, which convert the events of a run to output for people, logs or programs. They are used for
//! active runs and for replaying a journal.

mod annotation;
mod finding;
mod harm;
mod json;
mod json_events;
mod node_lines;
mod page;
mod snapshot;
mod status;
mod summary;
mod text;
pub(crate) mod why;

use engine::event::{Event, Outcome};
use engine::plan::{Plan, ScopeId, ScopeKind, StepId};
use engine::scheduler::{Mode, Scheduler, StepState};
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::cli::Console;
use crate::cli::console::Style;
use crate::record::run_record::RunRecord;

pub(crate) use annotation::annotations;
pub(crate) use harm::harm_lines;
pub(crate) use json::{
    EstimateLine, Miss, VERSION, diagnostics_line, formatted_line, line, plan_line, tested_line, typed_line,
};
pub(crate) use node_lines::{node_lines, warning_lines};
pub(crate) use page::{Live, page};
pub(crate) use snapshot::Snapshot;
pub(crate) use status::{status_line, why_line};
pub(crate) use summary::{Activity, Attempt, FailedAttempt, RunSummary, StepResult};

/// Converts events to lines of text for stdout.
pub(crate) trait Report {
    /// Returns the lines to print for an event. `at` is the time since the start of the run in milliseconds, and
    /// `time` is the clock time, if the run has one. An empty string means that nothing is printed.
    fn event(&mut self, plan: &Plan, at: u64, time: Option<u64>, event: &Event) -> String;

    /// Prints the events of a journal, from the one with the index `first`.
    fn print(&mut self, console: Console, saved: &RunRecord, first: usize) {
        let events = saved.recorded.events.iter().enumerate().skip(first);
        let lines = events
            .map(|(index, (at, event))| self.event(saved.plan(), *at, saved.recorded.time(index), event));
        lines.filter(|lines| !lines.is_empty()).for_each(|lines| console.result(&lines));
    }
}

/// Returns the reporter for the output format. `is_replay` is true if the events are read from the journal.
pub(crate) fn reporter(console: Console, saved: &RunRecord, is_replay: bool) -> Box<dyn Report + Send> {
    match console.style {
        Style::Human => Box::new(text::Text::terminal(is_replay)),
        Style::Plain => Box::new(text::Text::log()),
        Style::Json => Box::new(json_events::JsonEvents { cluster: Some(saved.cluster()) }),
    }
}

/// Returns the name of a stage, or `None` if the scope is not a stage.
pub(crate) fn stage(plan: &Plan, scope: ScopeId) -> Option<&str> {
    match &plan.scope(scope).kind {
        ScopeKind::Stage(name) => Some(name),
        _ => None,
    }
}

/// Returns the word for the state of a run in JSON.
pub(crate) fn mode_word(mode: Mode) -> &'static str {
    match mode {
        Mode::Going => "running",
        Mode::Stopping => "stopping",
        Mode::RollingBack => "rolling back",
        Mode::Paused | Mode::Finished(Outcome::Paused) => "paused",
        Mode::Finished(Outcome::Done) => "done",
        Mode::Finished(Outcome::Compensated) => "compensated",
        Mode::Finished(Outcome::Failed) => "failed",
    }
}

/// Returns the word for people of a state or an outcome: JSON keeps `compensated`, the word of the first release.
pub(crate) fn for_people(state: &str) -> &str {
    if state == "compensated" { "rolled back" } else { state }
}

/// Returns the state of a step for people. A step counts as not started if the run has only probed it and then stopped: nothing
/// has changed, and a resumed run probes it again. `alive` is true if a process executes the run.
pub(crate) fn step_state(scheduler: &Scheduler, id: StepId, alive: bool) -> StepState {
    let run = scheduler.state();
    let step = scheduler.state().step(id);
    let is_running = matches!(step.state, StepState::Running { .. });
    let is_going = alive && matches!(run.mode, Mode::Going | Mode::Stopping);
    let has_stopped = match run.rollback_started {
        true => is_running || matches!(step.state, StepState::BackingOff { .. }),
        // The reason says what must happen before the step can start.
        false => is_running && !is_going && step.reason.is_empty(),
    };
    if has_stopped && step.undo_state.is_none() { StepState::Waiting } else { step.state }
}

/// Writes a count with its noun: `1 step`, `3 steps`.
pub(crate) fn count(n: usize, noun: &str) -> String {
    if n == 1 { format!("1 {noun}") } else { format!("{n} {noun}s") }
}

/// Returns the first three names, and how many more there are.
pub(crate) fn first_of(names: &[String]) -> String {
    let (named, rest) = names.split_at(names.len().min(3));
    let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
    named.join(", ") + &more
}

/// Replaces the name of a node with `*`, where it is a separate word.
pub(crate) fn without_node(text: &str, node: &str) -> String {
    let is_word = |c: char| c.is_alphanumeric() || matches!(c, '-' | '_' | '.');
    let mut out = String::with_capacity(text.len());
    for part in text.split_inclusive(|c: char| !is_word(c)) {
        let word = part.trim_end_matches(|c: char| !is_word(c));
        out.push_str(if !node.is_empty() && word == node { "*" } else { word });
        out.push_str(&part[word.len()..]);
    }
    out
}

/// Formats who requested something, and the reason if there is one. The result is not escaped.
pub(crate) fn said_by(by: &str, why: &str) -> String {
    if why.is_empty() { by.to_string() } else { format!("{by}: {why}") }
}

/// Formats a duration in milliseconds with at most two units. Durations below ten seconds have one decimal.
pub(crate) fn took(ms: u64) -> String {
    let s = ms / 1000;
    match s {
        0..10 if ms % 1000 >= 100 => format!("{s}.{}s", ms % 1000 / 100),
        0..60 => format!("{s}s"),
        60..3600 => format!("{}m{:02}s", s / 60, s % 60),
        3600..172_800 => format!("{}h{:02}m", s / 3600, s / 60 % 60),
        _ => format!("{}d{:02}h", s / 86_400, s / 3600 % 24),
    }
}

/// Formats a clock time for logs and programs, as RFC 3339 with this number of decimals.
pub(crate) fn utc_time(time: u64, decimals: usize) -> String {
    format!("{:.decimals$}", timestamp(time))
}

/// Formats a clock time for people, in the time zone of this machine.
pub(crate) fn local_time(time: u64, format: &str) -> String {
    let zone = TimeZone::try_system().unwrap_or(TimeZone::UTC);
    timestamp(time).to_zoned(zone).strftime(format).to_string()
}

fn timestamp(time: u64) -> Timestamp {
    Timestamp::from_millisecond(i64::try_from(time).unwrap_or(i64::MAX)).unwrap_or_default()
}

/// Formats the time since the start of a run as a clock: `00:12:07`.
pub(crate) fn clock(ms: u64) -> String {
    let s = ms / 1000;
    format!("{:02}:{:02}:{:02}", s / 3600, s / 60 % 60, s % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_short() {
        assert_eq!([took(0), took(1_250), took(61_000), took(3_720_000)], ["0s", "1.2s", "1m01s", "1h02m"]);
        assert_eq!([took(172_799_000), took(605_100_000)], ["47h59m", "7d00h"]);
        assert_eq!(clock(3_727_000), "01:02:07");
    }
}
