//! Prints the events of a run, and a summary at its end.

use std::sync::Arc;

use engine::event::{Event, Outcome};
use engine::inventory::Inventory;
use engine::plan::Plan;
use engine::scheduler::Scheduler;
use runtime::journal::RunDir;

use crate::cli::args::Global;
use crate::cli::config::Cli;
use crate::cli::console::{BOLD, CYAN, Console, GREEN, RED, RESET, Style, YELLOW};
use crate::cli::environment::Environment;
use crate::cli::escape::{one_line, printable};
use crate::cli::next_command;
use crate::plan::accept;
use crate::plan::estimate::Durations;
use crate::plan::output::{Verdict, only_checks};
use crate::record::saved_run::SavedRun;
use crate::report::{Report, count, left_out, node_lines, reporter, took};
use crate::run::live_view::{self, LiveView};

/// Prints events as they happen, and collects the figures for the summary.
pub(crate) struct RunOutput {
    console: Console,
    reporter: Box<dyn Report + Send>,
    /// The live view, if the terminal has one.
    live: Option<LiveView>,
    /// The times of the start and of the last event, in milliseconds.
    start: u64,
    last: u64,
    changes: usize,
    /// Whether an earlier process of the run has changed something.
    has_changed: bool,
    /// The nodes that a person has left out.
    left_out: Vec<String>,
    /// The options for commands in hints.
    options: Global,
    /// Whether the playbook only checks the cluster, as `std/preflight` does.
    is_preflight: bool,
    /// Whether the run started to make changes.
    pub(crate) has_begun: bool,
}

impl RunOutput {
    /// Creates the output of a run that starts or continues at a time.
    pub(crate) fn new(
        cli: &Cli,
        environment: &Environment,
        folder: &RunDir,
        inventory: &Arc<Inventory>,
        scheduler: &Scheduler,
        start: u64,
    ) -> RunOutput {
        let console = cli.console;
        let durations = || Durations::before(cli, folder);
        let live = match console.style == Style::Human && !console.quiet {
            true => live_view::open(scheduler, inventory, durations, start, !environment.is_real()),
            false => None,
        };
        let (reporter, is_preflight) = (reporter(console), only_checks(scheduler.plan()));
        RunOutput {
            console,
            reporter,
            live,
            start,
            last: start,
            changes: 0,
            has_changed: scheduler.plan().ids().any(|id| scheduler.state().step(id).changed),
            left_out: left_out(inventory, scheduler),
            options: cli.global.of_run(folder),
            is_preflight,
            has_begun: false,
        }
    }

    /// Prints an event. With `--quiet`, only problems and questions are printed.
    pub(crate) fn event(&mut self, plan: &Plan, at: u64, event: &Event) {
        let mut event = event.clone();
        self.options.complete_event(&mut event);
        let event = &event;
        self.last = at;
        self.has_begun |= matches!(event, Event::WorkFound { .. } | Event::UndoStarted { .. });
        self.changes += usize::from(matches!(event, Event::StepDone { changed: true, .. }));
        let lines = self.reporter.event(plan, at, event);
        let is_important = matches!(
            event,
            Event::StepFailed { .. }
                | Event::UndoFailed { .. }
                | Event::RunPaused { .. }
                | Event::NodesJoined { .. }
                | Event::ApprovalAsked { .. }
        );
        if !lines.is_empty() && (!self.console.quiet || self.console.style == Style::Json || is_important) {
            self.console.result(&lines);
        }
        live_view::add(at, event);
    }

    /// Closes the live view.
    pub(crate) fn close(&mut self) {
        drop(self.live.take());
    }

    /// Prints the outcome, the duration and the path of the journal, the nodes to look at, and the next commands. `is_rollback`
    /// is true if the user asked for a rollback.
    pub(crate) fn summary(&self, cli: &Cli, folder: &RunDir, outcome: Outcome, is_rollback: bool) {
        let (console, run) = (self.console, folder.run());
        let (time, changes) = (took(self.last.saturating_sub(self.start)), count(self.changes, "change"));
        let left_out = match self.left_out.join(", ").as_str() {
            "" => String::new(),
            names => format!("; left out: {}", one_line(names)),
        };
        let saved = SavedRun::open(cli, Some(run));
        let has_failed = || saved.as_ref().is_ok_and(|saved| saved.summary().has_failed());
        let text = match outcome {
            Outcome::Done if self.changes == 0 && !self.has_changed => {
                format!(
                    "{GREEN}done{RESET}: {changes} in {time}, because nothing had to be changed{left_out}"
                )
            }
            Outcome::Done => format!("{GREEN}done{RESET}: {changes} in {time}{left_out}"),
            Outcome::Paused => format!("{YELLOW}paused{RESET} after {changes} and {time}"),
            Outcome::Compensated if is_rollback || !has_failed() => {
                format!("{GREEN}rolled back{RESET} in {time}")
            }
            Outcome::Compensated => format!("{YELLOW}failed, and rolled back{RESET} in {time}"),
            Outcome::Failed => {
                format!("{RED}failed{RESET} after {time}, and some changes remain")
            }
        };
        console.say(&format!("\n{BOLD}run {}{RESET} {text}", printable(run)));
        if self.is_preflight
            && let Ok(saved) = &saved
        {
            console.say(&Verdict::of_run(&saved.stored.plan, &saved.summary()).line());
        }
        console.say(&format!("journal: {}", printable(&folder.path().display().to_string())));
        let saved = match saved {
            Ok(saved) => saved,
            Err(error) => return console.error(&error),
        };
        let (scheduler, summary) = (saved.scheduler(), saved.summary());
        node_lines(&scheduler, &summary, false).iter().for_each(|line| console.say(line));
        next_command::explanation(&scheduler).into_iter().for_each(|text| console.say(text));
        for command in next_command::of_run(cli, &saved, &scheduler, false) {
            console.say(&format!("{CYAN}next{RESET}: {command}"));
        }
        if outcome == Outcome::Paused && scheduler.state().can_go_forward() {
            let failures = summary.failures().into_iter().map(|(_, failed)| &failed.failure);
            let resume = cli.global.of_run(folder).complete(&format!("kup resume {run}"));
            accept::tell(console, &accept::open(failures), &resume);
        }
    }
}
