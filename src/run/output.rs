//! Prints the events of a run, and a summary at its end.

use std::sync::Arc;

use dsl::value::Value;
use engine::event::{Event, Outcome};
use engine::inventory::Inventory;
use engine::plan::Plan;
use operations::plan::accept;
use operations::plan::estimate::Durations;
use operations::plan::verdict::{Verdict, only_checks};
use operations::record::run_record::RunRecord;
use operations::wording::{count, took};
use operations::{printable, shell_word};

use crate::cli::Cli;
use crate::report::plan::verdict::verdict_line;
use crate::report::{Report, harm_lines, reporter, state_text, warning_lines};
use crate::run::next_steps::{print_exceptions, print_how_to_accept, print_unfinished_run, print_with_nodes};
use crate::style::{BOLD, GREEN, RED, RESET, Style, YELLOW};
use crate::terminal::Console;

/// Prints events as they happen, and collects the figures for the summary.
pub(crate) struct RunOutput {
    console: Console,
    reporter: Box<dyn Report + Send>,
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
        if console.style == Style::Human && !console.quiet {
            console.view.open(saved, inventory, || Durations::before(&cli.context, &saved.folder));
        }
        let has_changed = saved.plan().ids().any(|id| saved.state().step(id).changed);
        let reporter = reporter(console.style, saved, false);
        RunOutput { console, reporter, start, changes: 0, has_changed }
    }

    /// Prints an event. With `--quiet`, only problems and questions are printed.
    pub(crate) fn event(&mut self, plan: &Plan, at: u64, time: Option<u64>, event: &Event) {
        self.changes += usize::from(matches!(event, Event::StepDone { changed: true, .. }));
        let lines = self.reporter.event(plan, at, time, event);
        let is_important = matches!(
            event,
            Event::StepFailed { .. }
                | Event::UndoFailed { .. }
                | Event::RunPaused { .. }
                | Event::NodesJoined { .. }
                | Event::NodeCordoned { .. }
                | Event::ServersLost { .. }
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
        let text = match outcome {
            Outcome::Done => {
                let is_unchanged = self.changes == 0 && !self.has_changed;
                let because = if is_unchanged { ", because nothing had to be changed" } else { "" };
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
        console.say(&format!("\n{BOLD}run {}{RESET} {text}", printable(saved.id())));
        if console.quiet {
            print_exceptions(console, saved);
        }
        let spent = saved.time_spent(summary.end);
        if spent.has_waited() || self.start > 0 {
            console.say(&format!("time of the whole run: {}", spent.text()));
        }
        if only_checks(saved.plan()) {
            console.say(&verdict_line(&Verdict::of_run(saved.plan(), summary)));
        }
        harm_lines(saved.plan(), summary).iter().for_each(|line| console.say(line));
        console.say(&format!("journal: {}", printable(&saved.folder.path().display().to_string())));
        // A run can be done although a part of its work is missing, for example because a node was left out.
        for warning in warning_lines(saved).iter().filter(|_| outcome == Outcome::Done) {
            console.say(&format!("{YELLOW}warning{RESET}: {warning}"));
        }
        print_with_nodes(cli, saved);
        if outcome == Outcome::Paused && saved.state().can_go_forward() {
            let failures = summary.failures().into_iter().map(|(_, failed)| &failed.failure);
            print_how_to_accept(console, &accept::open_in_run(failures), &saved.command("resume"));
        }
        print_unfinished_run(cli, saved);
        explain_backups(console, saved);
    }
}

impl Drop for RunOutput {
    fn drop(&mut self) {
        // This restores the terminal after a panic too.
        self.console.view.close();
    }
}

/// Explains where the backups of a simulated run are, because their paths do not exist on this machine.
fn explain_backups(console: Console, saved: &RunRecord) {
    for (_, event) in saved.recorded.events.iter().filter(|_| saved.is_simulated()) {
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
pub(crate) fn print_events(console: Console, reporter: &mut dyn Report, saved: &RunRecord, first: usize) {
    let events = saved.recorded.events.iter().enumerate().skip(first);
    let lines = events
        .map(|(index, (at, event))| reporter.event(saved.plan(), *at, saved.recorded.time(index), event));
    lines.filter(|lines| !lines.is_empty()).for_each(|lines| console.result(&lines));
}
