//! Prints the events of a run, and a summary at its end.

use std::sync::Arc;
use std::time::Duration;

use dsl::value::Value;
use engine::event::{Event, Outcome};
use engine::inventory::Inventory;
use engine::plan::Plan;
use engine::stop::StopCause;
use operations::plan::estimate::StepDurations;
use operations::plan::verdict::{PlanIssues, only_checks};
use operations::record::run_record::RunRecord;
use operations::wording::{count, took};
use operations::{printable, shell_word};

use crate::cli::Cli;
use crate::report::plan::verdict::verdict_line;
use crate::report::{
    EventPrinter, downtime_lines, ending, open_waits, reporter, short_reporter, state_text, traffic_warnings,
    warning_lines,
};
use crate::run::next_steps::{how_to_accept, print_exceptions, print_unfinished_run, print_with_nodes};
use crate::style::{BOLD, GREEN, OutputStyle, RED, RESET, YELLOW};
use crate::terminal::Console;

/// How often a real run looks for waits that have lasted long enough for a line.
const TICK: Duration = Duration::from_millis(500);

/// Prints events as they happen, and collects the figures for the summary.
pub(crate) struct RunOutput {
    console: Console,
    reporter: Box<dyn EventPrinter + Send>,
    /// Whether the reporter prints only results, and fits them to the terminal.
    is_short: bool,
    /// Whether the lines of some waits are printed later than their events.
    holds_waits: bool,
    /// The thread that prints them ends when this value is dropped.
    _running: Arc<()>,
    /// Whether a row for an event was printed.
    has_rows: bool,
    /// The time at which this process began, in milliseconds since the start of the run.
    start: u64,
    changes: usize,
    /// Whether an earlier process of the run has changed something.
    has_changed: bool,
}

impl RunOutput {
    /// Creates the output of a run that starts or continues, with a live view if there is a terminal.
    pub(crate) fn new(cli: &Cli, saved: &RunRecord, inventory: &Arc<Inventory>) -> RunOutput {
        let console = cli.console;
        let start = saved.summary().end;
        let is_watched = console.style == OutputStyle::Human && !console.quiet;
        if is_watched {
            let durations = || StepDurations::before(&cli.context, &saved.folder);
            console.view.open(saved, inventory, console.layout(), durations);
        }

        let is_short = is_watched && !console.verbose;
        let is_replay = false;
        let reporter = if is_short {
            short_reporter(saved)
        } else {
            reporter(console.style, console.verbose, saved, is_replay)
        };

        // A log shows a wait only if it lasts. No event may come by then, so a thread prints it. The thread ends when `running` is
        // dropped with this output.
        let holds_waits = console.style == OutputStyle::Plain && !console.quiet;
        if holds_waits {
            console.waits.begin(open_waits(saved), console.verbose);
        }
        let running = Arc::new(());
        if holds_waits && !saved.is_simulated() {
            let running = Arc::downgrade(&running);
            std::thread::spawn(move || {
                while running.strong_count() > 0 {
                    std::thread::sleep(TICK);
                    console.waits.tick(|line| console.result(line));
                }
            });
        }

        let has_changed = saved.plan().ids().any(|id| saved.state().step(id).changed);
        RunOutput {
            console,
            reporter,
            is_short,
            holds_waits,
            _running: running,
            has_rows: false,
            start,
            changes: 0,
            has_changed,
        }
    }

    /// Prints an event. With `--quiet`, only problems and questions are printed.
    pub(crate) fn event(&mut self, plan: &Plan, at: u64, time: Option<u64>, event: &Event) {
        let console = self.console;
        self.changes += usize::from(matches!(event, Event::StepDone { changed: true, .. }));
        console.view.event(at, event);

        let layout = console.layout();
        self.reporter.fit(layout);
        let lines = self.reporter.event(plan, at, time, event);
        // `waits` prints the lines itself, at once or later.
        if self.holds_waits {
            return console.waits.event(at, time, event, &lines, |line| console.result(line));
        }

        let is_important = matches!(
            event,
            Event::StepFailed { .. }
                | Event::UndoFailed { .. }
                | Event::RunPaused { .. }
                | Event::NodesJoined { .. }
                | Event::NodeCordoned { .. }
                | Event::WorkUndone { .. }
                | Event::NodePostponed { .. }
                | Event::ServersLost { .. }
                | Event::Warned { .. }
                | Event::UnplannedWork { .. }
                | Event::ApprovalAsked { .. }
        );
        let is_hidden = console.quiet && console.style != OutputStyle::Json && !is_important;
        if lines.is_empty() || is_hidden {
            return;
        }

        // The short reporter fits its rows to the terminal itself, and an empty row comes before its first one.
        match console.style {
            OutputStyle::Human if self.is_short && !self.has_rows => console.result(&format!("\n{lines}")),
            OutputStyle::Human if !self.is_short => console.result(&layout.line(&lines)),
            OutputStyle::Human | OutputStyle::Plain | OutputStyle::Json => console.result(&lines),
        }
        self.has_rows = true;
    }

    /// Prints how the run has ended, the nodes to look at, and the next commands. `is_rollback` is true if the user asked for a
    /// rollback.
    pub(crate) fn summary(&self, cli: &Cli, saved: &RunRecord, outcome: Outcome, is_rollback: bool) {
        let console = self.console;
        let has_details = !console.is_brief() || console.quiet;
        // The short last screen begins with these.
        if !console.is_brief() {
            for line in traffic_warnings(saved) {
                console.alarm(&line);
            }
        }
        if has_details {
            self.print_details(saved, outcome, is_rollback);
        }

        // No step has failed if a law or a hook pauses the run. The short last screen has the reason itself.
        let is_held = saved.state().stops.pause.as_ref().is_some_and(|stop| stop.cause == StopCause::Guard);
        if is_held
            && !console.is_brief()
            && let Some(reason) = ending::reason_of_pause(saved)
        {
            console.say(&reason);
        }
        print_with_nodes(cli, saved);

        if has_details
            && (outcome == Outcome::Paused || saved.state().rollback_started)
            && let Some(line) = how_to_accept(saved)
        {
            console.alarm(&line);
        }
        print_unfinished_run(cli, saved);
        if has_details {
            explain_backups(console, saved);
        }
    }

    /// Prints the ID, the outcome and the figures of the run, and the path of its journal.
    fn print_details(&self, saved: &RunRecord, outcome: Outcome, is_rollback: bool) {
        let console = self.console;
        let say = |text: &str| console.say(&console.layout().line(text));
        if console.style != OutputStyle::Json && !console.is_brief() {
            say(&format!("\n{}", ending::log_paragraph(saved)));
        }

        // The time and the changes are those of this process, which may have continued an earlier one.
        let summary = saved.summary();
        let time = took(summary.end.saturating_sub(self.start));
        let changes = count(self.changes, "change");
        let text = match outcome {
            Outcome::Done => {
                let is_unchanged = self.changes == 0 && !self.has_changed;
                let because = if !is_unchanged {
                    ""
                } else if !ending::skips_control_plane(saved) {
                    ", already up to date"
                } else if saved.stored.inventory.nodes.values().any(|node| node.is_worker()) {
                    ", workers already up to date"
                } else {
                    ", no workers to patch"
                };
                let color = if saved.is_done_with_exceptions() { YELLOW } else { GREEN };
                format!("{color}{}{RESET}: {changes} in {time}{because}", state_text(saved))
            }
            Outcome::Paused => format!("{YELLOW}paused{RESET} after {changes} and {time}"),
            Outcome::Compensated if is_rollback || !summary.has_failed() => {
                format!("{GREEN}rolled back{RESET} in {time}")
            }
            Outcome::Compensated => format!("{YELLOW}failed, and rolled back{RESET} in {time}"),
            Outcome::Failed => format!("{RED}failed{RESET} after {time}, and some changes remain"),
        };
        say(&format!("\n{BOLD}run {}{RESET} {text}", printable(saved.id())));
        if console.quiet {
            print_exceptions(console, saved);
        }

        let spent = saved.time_spent(summary.end);
        if spent.has_waited() || self.start > 0 {
            say(&format!("total time: {}", spent.text()));
        }
        if only_checks(saved.plan()) && !console.is_brief() {
            say(&verdict_line(&PlanIssues::of_run(saved.plan(), summary)));
        }
        for line in downtime_lines(saved.scheduler().plan(), summary) {
            say(&line);
        }
        say(&format!("journal: {}", printable(&saved.folder.path().display().to_string())));

        // A run can be done although a part of its work is missing, for example because a node was left out.
        if outcome == Outcome::Done {
            for warning in warning_lines(saved) {
                say(&format!("{YELLOW}warning{RESET}: {warning}"));
            }
        }
    }
}

impl Drop for RunOutput {
    fn drop(&mut self) {
        // This restores the terminal after a panic too.
        self.console.end_run();
    }
}

/// Explains where the backups of a simulated run are, because their paths do not exist on this machine.
fn explain_backups(console: Console, saved: &RunRecord) {
    if !saved.is_simulated() {
        return;
    }

    for (_, event) in &saved.recorded.events {
        if let Event::StepDone { step, value, .. } = event
            && saved.plan().step(*step).action == "etcd backup"
            && let Some(path) = value.get("path").and_then(Value::as_text)
        {
            let restore = format!("`kup run std/etcd-restore --set {}`", shell_word(&format!("from={path}")));
            let restore = saved.options.complete_hint(&restore);
            console.note(&format!("the snapshot exists only in this simulation; to restore it: {restore}"));
        }
    }
}

/// Prints the events of a journal, from the one with the index `first`.
pub(crate) fn print_events(
    console: Console,
    reporter: &mut dyn EventPrinter,
    saved: &RunRecord,
    first: usize,
) {
    let events = saved.recorded.events.iter().enumerate().skip(first);
    let lines = events
        .map(|(index, (at, event))| reporter.event(saved.plan(), *at, saved.recorded.time(index), event));
    for lines in lines.filter(|lines| !lines.is_empty()) {
        if console.style == OutputStyle::Human {
            console.wrapped(&lines);
        } else {
            console.result(&lines);
        }
    }
}
