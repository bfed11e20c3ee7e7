//! Converts plans, runs, rehearsals and fleets to texts for people, logs and programs. The caller prints them.

mod annotation;
pub(crate) mod cluster_state;
pub(crate) mod diagnostics;
pub(crate) mod downloads;
mod downtime;
pub(crate) mod ending;
mod failures;
mod finding;
pub(crate) mod fleet_metrics;
mod json;
mod json_events;
pub(crate) mod logs;
mod node_lines;
pub(crate) mod package_plans;
mod page;
pub(crate) mod plan;
mod pools;
pub(crate) mod rehearsal;
mod results;
pub(crate) mod row_steps;
pub(crate) mod rows;
mod snapshot;
mod status;
mod text;
mod traffic;
pub(crate) mod why;

use engine::event::{Event, Outcome};
use engine::plan::Plan;
use engine::scheduler::RunMode;
use operations::one_line;
use operations::record::run_record::RunRecord;

pub(crate) use self::annotation::annotations;
pub(crate) use self::downtime::{downtime_lines, downtime_now};
pub(crate) use self::failures::{all_failures, failure_rows, last_failures, root_cause};
pub(crate) use self::json::{
    EstimateLine, UnmetExpectation, VERSION, diagnostics_line, formatted_line, line, plan_line, tested_line,
    typed_line,
};
pub(crate) use self::node_lines::{node_lines, warning_lines};
pub(crate) use self::page::{LiveData, page};
pub(crate) use self::pools::NodesByPool;
pub(crate) use self::results::name_of_gate;
pub(crate) use self::snapshot::RunSnapshot;
pub(crate) use self::status::{status_line, why_line};
pub(crate) use self::text::{open_waits, stamp};
pub(crate) use self::traffic::traffic_warnings;
use crate::layout::Layout;
use crate::style::{OutputStyle, RESET, YELLOW};

/// Converts events to lines of text for stdout.
pub(crate) trait EventPrinter {
    /// Returns the lines to print for an event. `at` is the time since the start of the run in milliseconds, and
    /// `time` is the clock time, if the run has one. An empty string means that nothing is printed.
    fn event(&mut self, plan: &Plan, at: u64, time: Option<u64>, event: &Event) -> String;

    /// Sets the room for the next lines, if the reporter fits them to a terminal itself.
    fn fit(&mut self, _layout: Layout) {}
}

/// Returns the reporter that shows only the results of a run.
pub(crate) fn short_reporter(saved: &RunRecord) -> Box<dyn EventPrinter + Send> {
    Box::new(results::ResultReporter::new(saved))
}

/// Returns the reporter for the output format. `is_replay` is true if the events are read from the journal.
pub(crate) fn reporter(
    style: OutputStyle,
    is_verbose: bool,
    saved: &RunRecord,
    is_replay: bool,
) -> Box<dyn EventPrinter + Send> {
    match style {
        OutputStyle::Human => Box::new(text::TextReporter::terminal(is_replay).with_commands(is_verbose)),
        OutputStyle::Plain => Box::new(text::TextReporter::log(saved.exceptions()).with_commands(is_verbose)),
        OutputStyle::Json => {
            Box::new(json_events::JsonEvents { cluster: Some(saved.cluster()), except: saved.exceptions() })
        }
    }
}

/// Returns the word for the state of a run in JSON.
pub(crate) fn mode_word(mode: RunMode) -> &'static str {
    match mode {
        RunMode::Going => "running",
        RunMode::Stopping => "stopping",
        RunMode::RollingBack => "rolling back",
        RunMode::Paused | RunMode::Finished(Outcome::Paused) => "paused",
        RunMode::Finished(Outcome::Done) => "done",
        RunMode::Finished(Outcome::Compensated) => "compensated",
        RunMode::Finished(Outcome::Failed) => "failed",
    }
}

/// Returns the state of a run for people, such as `paused` or `done, except w2`.
pub(crate) fn state_text(saved: &RunRecord) -> String {
    if saved.outcome() == Some(Outcome::Done) {
        one_line(&saved.exceptions().done())
    } else {
        for_people(mode_word(saved.state().mode)).to_string()
    }
}

/// Gives a text about a run the color of a warning, if the run is done with exceptions.
pub(crate) fn warn_of_exceptions(saved: &RunRecord, text: &str) -> String {
    if saved.is_done_with_exceptions() { format!("{YELLOW}{text}{RESET}") } else { text.to_string() }
}

/// Returns the word for people of a state or an outcome: JSON keeps `compensated`, the word of the first release.
pub(crate) fn for_people(state: &str) -> &str {
    if state == "compensated" { "rolled back" } else { state }
}
