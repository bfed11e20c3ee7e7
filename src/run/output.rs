//! Prints the events of a run, and a summary at its end.

use std::sync::Arc;

use engine::event::{Event, Outcome};
use engine::inventory::Inventory;
use engine::plan::Plan;

use crate::cli::console::{BOLD, GREEN, RED, RESET, Style, YELLOW};
use crate::cli::{Cli, Console, next_command, one_line, printable};
use crate::plan::accept;
use crate::plan::estimate::Durations;
use crate::plan::output::{Verdict, only_checks};
use crate::record::run_record::RunRecord;
use crate::report::{Report, count, harm_lines, reporter, took, warning_lines};

/// Prints events as they happen, and collects the figures for the summary.
pub(crate) struct RunOutput {
    console: Console,
    reporter: Box<dyn Report + Send>,
    /// The time at which this process began, in milliseconds since the start of the run.
    start: u64,
    changes: usize,
    /// Whether an earlier process of the run has changed something.
    has_changed: bool,
    /// Whether the run started to make changes.
    pub(crate) has_begun: bool,
}

impl RunOutput {
    /// Creates the output of a run that starts or continues, with a live view if there is a terminal.
    pub(crate) fn new(cli: &Cli, saved: &RunRecord, inventory: &Arc<Inventory>) -> RunOutput {
        let console = cli.console;
        let start = saved.summary().end;
        if console.style == Style::Human && !console.quiet {
            console.view.open(saved, inventory, || Durations::before(cli, &saved.folder));
        }
        let has_changed = saved.plan().ids().any(|id| saved.state().step(id).changed);
        let reporter = reporter(console, saved, false);
        RunOutput { console, reporter, start, changes: 0, has_changed, has_begun: false }
    }

    /// Prints an event. With `--quiet`, only problems and questions are printed.
    pub(crate) fn event(&mut self, plan: &Plan, at: u64, time: Option<u64>, event: &Event) {
        self.has_begun |= matches!(event, Event::WorkFound { .. } | Event::UndoStarted { .. });
        self.changes += usize::from(matches!(event, Event::StepDone { changed: true, .. }));
        let lines = self.reporter.event(plan, at, time, event);
        let is_important = matches!(
            event,
            Event::StepFailed { .. }
                | Event::UndoFailed { .. }
                | Event::RunPaused { .. }
                | Event::NodesJoined { .. }
                | Event::UnplannedWork { .. }
                | Event::ApprovalAsked { .. }
        );
        if !lines.is_empty() && (!self.console.quiet || self.console.style == Style::Json || is_important) {
            self.console.result(&lines);
        }
        self.console.view.event(at, event);
    }

    /// Prints the outcome, the duration and the path of the journal, the nodes to look at, and the next commands. `is_rollback`
    /// is true if the user asked for a rollback.
    pub(crate) fn summary(&self, cli: &Cli, saved: &RunRecord, outcome: Outcome, is_rollback: bool) {
        let console = self.console;
        let summary = saved.summary();
        let time = took(summary.end.saturating_sub(self.start));
        let changes = count(self.changes, "change");
        let left_out = match saved.left_out().join(", ").as_str() {
            "" => String::new(),
            names => format!("; left out: {}", one_line(names)),
        };
        let text = match outcome {
            Outcome::Done => {
                let is_unchanged = self.changes == 0 && !self.has_changed;
                let because = if is_unchanged { ", because nothing had to be changed" } else { "" };
                format!("{GREEN}done{RESET}: {changes} in {time}{because}{left_out}")
            }
            Outcome::Paused => format!("{YELLOW}paused{RESET} after {changes} and {time}"),
            Outcome::Compensated if is_rollback || !summary.has_failed() => {
                format!("{GREEN}rolled back{RESET} in {time}")
            }
            Outcome::Compensated => format!("{YELLOW}failed, and rolled back{RESET} in {time}"),
            Outcome::Failed => format!("{RED}failed{RESET} after {time}, and some changes remain"),
        };
        console.say(&format!("\n{BOLD}run {}{RESET} {text}", printable(saved.id())));
        if only_checks(saved.plan()) {
            console.say(&Verdict::of_run(saved.plan(), summary).line());
        }
        harm_lines(saved.plan(), summary).iter().for_each(|line| console.say(line));
        console.say(&format!("journal: {}", printable(&saved.folder.path().display().to_string())));
        // A run can be done although a part of its work is missing, for example because a node was left out.
        for warning in warning_lines(saved).iter().filter(|_| outcome == Outcome::Done) {
            console.say(&format!("{YELLOW}warning{RESET}: {warning}"));
        }
        next_command::print_with_nodes(cli, saved);
        if outcome == Outcome::Paused && saved.state().can_go_forward() {
            let failures = summary.failures().into_iter().map(|(_, failed)| &failed.failure);
            accept::tell(console, &accept::open(failures), &saved.command("resume"));
        }
    }
}

impl Drop for RunOutput {
    fn drop(&mut self) {
        // This restores the terminal after a panic too.
        self.console.view.close();
    }
}
