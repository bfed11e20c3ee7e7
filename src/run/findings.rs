//! Prints the issues of a plan, with or without the plan itself.

use dsl::diagnostic::Diagnostic;
use operations::advice::before_run::{CommandFix, way_out};
use operations::options::RunOptions;
use operations::plan::issue::{Level, MOST_FINDINGS, NoteKind, PlanIssue, Topic};
use operations::plan::laws;
use operations::plan::other_upgrades::around_skew;
use operations::plan::request::RunRequest;
use operations::plan::review::PlanReview;
use operations::plan::verdict::only_checks;
use operations::{one_line, printable};

use crate::cli::Cli;
use crate::report::plan::PlanView;
use crate::report::plan::summary::PlanDepth;
use crate::report::plan::verdict::verdict_line;
use crate::style::{CYAN, OutputStyle, RED, RESET, YELLOW};
use crate::terminal::Console;

/// The command that the user has entered, with its options that [`RunOptions`] does not have.
#[derive(Default)]
pub(crate) struct EnteredCommand {
    /// `plan`, `run` or `rehearse`.
    pub(crate) name: &'static str,
    /// The options for its key, such as ` --key dev-1`.
    pub(crate) key: String,
    pub(crate) yes: bool,
    /// Whether it runs only a reviewed plan.
    pub(crate) is_reviewed: bool,
}

/// Returns whether a plan is shown as its summary. Pipes and `--verbose` get its details, and `--quiet` needs none.
pub(crate) fn shows_summary(console: Console) -> bool {
    console.is_brief() && !console.quiet
}

/// Prints the review of a plan.
pub(crate) struct ReviewPrinter<'a> {
    pub(crate) cli: &'a Cli,
    pub(crate) request: &'a RunRequest,
    pub(crate) review: &'a PlanReview,
}

impl ReviewPrinter<'_> {
    /// Returns the plan for its texts.
    pub(crate) fn view(&self) -> PlanView<'_> {
        let ReviewPrinter { cli, request, review } = self;
        PlanView {
            global: &cli.context.global,
            args: &request.args,
            request,
            review,
            layout: cli.console.layout(),
        }
    }

    /// Prints the findings for a user who does not see the plan.
    pub(crate) fn print(&self, command: &EnteredCommand) {
        let console = self.cli.console;
        for note in self.review.issues.notes(|_| true) {
            console.note(&note);
        }
        print_warnings(console, &self.review.issues.warnings());
        self.print_obstacles(command);
        self.print_verdict(command);
    }

    /// Prints the summary of the plan, and then what blocks it.
    pub(crate) fn print_summary(&self, command: &EnteredCommand) {
        let console = self.cli.console;
        let is_blocked = self.review.issues.is_blocked();
        let notes = self.review.issues.notes(|kind| kind != NoteKind::Rehearsal);
        console.result(&self.view().text(PlanDepth::Summary, &notes));
        // A run begins with its own empty row.
        if is_blocked || !command.yes {
            console.result("");
        }
        if is_blocked {
            self.print_obstacles(command);
        }
    }

    /// Prints the details of the plan, and then what blocks it.
    pub(crate) fn print_with_plan(&self, command: &EnteredCommand, depth: PlanDepth) {
        let console = self.cli.console;
        let view = self.view();
        console.result(&view.text(depth, &self.review.issues.notes(|_| true)));
        if console.style == OutputStyle::Plain {
            console.result(&view.script_lines());
        }
        self.print_obstacles(command);
    }

    /// Prints what blocks the run, and the commands that help.
    fn print_obstacles(&self, command: &EnteredCommand) {
        let ReviewPrinter { cli, request, review } = self;
        print_broken_laws(cli.console, request, review);
        print_budget_changes(cli, review);
        print_blockers(cli.console, review);
        if review.issues.failures(Level::Blocker).next().is_some() {
            self.print_way_out(command);
        }
        for (why, args) in around_skew(review, &self.request.args) {
            cli.console.note(&one_line(&why));
            cli.console.next(&self.changed_command(command, &args));
        }
    }

    /// Returns the entered command with other options. They change the plan, so after a review it is a `kup plan`.
    fn changed_command(&self, command: &EnteredCommand, args: &RunOptions) -> String {
        let global = &self.cli.context.global;
        if command.is_reviewed {
            args.command("plan", global)
        } else {
            args.command(command.name, global) + &command.key
        }
    }

    /// Returns whether the run must pause, even without a fault.
    pub(crate) fn must_pause(&self) -> bool {
        way_out(self.review, &self.request.args) != Some(CommandFix::default())
    }

    /// Proposes the same command with the values and the acceptances that let its run finish, if there are such.
    pub(crate) fn print_way_out(&self, command: &EnteredCommand) {
        let console = self.cli.console;
        let Some(way) = way_out(self.review, &self.request.args) else { return };

        if command.is_reviewed {
            console.note(
                "accepting a finding or changing a value produces a different plan, which needs a new review",
            );
        }

        // New values can delete data, so their plan needs a new yes.
        let keeps_yes = command.yes && !command.is_reviewed && way.set.is_empty() && !way.accept.is_empty();
        let args = way.apply(&self.request.args);
        // The reason comes last, where it is easy to edit.
        let (accepting, args_before) = args.split_accepted();
        let yes = if keeps_yes { " --yes" } else { "" };
        let line = format!("{}{yes}{accepting}", self.changed_command(command, &args_before));
        console.propose(&args.label(&self.request.args), &line);
    }

    fn print_verdict(&self, command: &EnteredCommand) {
        let plan = &self.review.plan;
        let has_checks = plan.steps.iter().any(|step| step.preflight);
        let comes_later = command.name != "plan" && only_checks(plan);
        if self.review.issues.is_blocked() || (has_checks && !comes_later) {
            self.cli.console.say(&wrapped(self.cli.console, verdict_line(&self.review.issues)));
        }
    }
}

/// Wraps each line of a text, if the output is a terminal.
fn wrapped(console: Console, text: String) -> String {
    if console.style == OutputStyle::Human { console.layout().line(&text) } else { text }
}

fn print_broken_laws(console: Console, request: &RunRequest, review: &PlanReview) {
    let broken = review.issues.violations().map(|violation| laws::diagnostic(&review.plan, violation));
    console.diagnostics(&request.sources, &broken.collect::<Vec<Diagnostic>>());
}

/// Prints one command for all budgets that block drains, if there are a few.
fn print_budget_changes(cli: &Cli, review: &PlanReview) {
    let console = cli.console;
    let commands = review.forecast.drains.commands().into_iter();
    let commands: Vec<String> =
        commands.map(|command| cli.context.global.complete_kubectl(command)).collect();
    if (2..=MOST_FINDINGS).contains(&commands.len()) {
        // A note would wrap the command.
        console.say(&format!(
            "{YELLOW}note{RESET}: this command changes all PDBs that block drains: {}",
            one_line(&commands.join(" && "))
        ));
    }
}

/// Prints the failed checks that block a run, each with its advice.
fn print_blockers(console: Console, review: &PlanReview) {
    let mut last = String::new();
    for (_, whole) in review.issues.failures(Level::Blocker) {
        let (blocker, rest) = &whole.shortened();
        for finding in &blocker.findings {
            let name = match finding.never.as_str() {
                "" => finding.name(),
                why => format!("{}, which cannot be accepted: {why}", finding.name()),
            };
            let sentence = sentence(blocker, &finding.message());
            console
                .alarm(&wrapped(console, format!("{RED}blocked{RESET}: {sentence} [{}]", one_line(&name))));
        }
        if blocker.findings.is_empty() {
            let sentence = sentence(blocker, &blocker.text);
            console.alarm(&wrapped(console, format!("{RED}blocked{RESET}: {sentence}")));
        }
        if let Some(rest) = rest {
            console.alarm(&wrapped(console, format!("{RED}blocked{RESET}: {}", sentence(blocker, rest))));
        }
        details(console, &blocker.output, &blocker.fix, &last);
        last = blocker.fix.to_string();
    }
}

/// Prints each warning after a word for its topic.
fn print_warnings(console: Console, warnings: &[PlanIssue]) {
    let mut last = "";
    for warning in warnings {
        let sentence = sentence(warning, &warning.text);
        match warning.topic {
            Topic::Overrun => {
                console.alarm(&wrapped(console, format!("{RED}does not fit{RESET}: {sentence}")))
            }
            Topic::FailsNow | Topic::Risk => {
                let word = if warning.topic == Topic::Risk { "risk" } else { "fails now" };
                console.say(&wrapped(console, format!("{YELLOW}{word}{RESET}: {sentence}")));
                if !console.quiet {
                    details(console, &warning.output, &warning.fix, last);
                }
                last = &warning.fix;
            }
            // Its diagnostic follows, with the line of the playbook.
            Topic::Law => {}
            _ => console.warn(&warning.line()),
        }
    }
}

fn sentence(issue: &PlanIssue, what: &str) -> String {
    format!("{}: {}", one_line(&issue.about), printable(what))
}

/// Prints the output and the hint of a failure. The hint is omitted if it is the same as the previous one.
fn details(console: Console, output: &str, hint: &str, last: &str) {
    for line in output.lines() {
        console.alarm(&wrapped(console, format!("  {}", printable(line))));
    }
    if !hint.is_empty() && hint != last {
        console.alarm(&wrapped(console, format!("{CYAN}hint{RESET}: {}", printable(hint))));
    }
}
