//! Prints what speaks against a run: what blocks it, its risks, its maintenance windows, and the verdict of its checks.

use dsl::diagnostic::Diagnostic;
use dsl::value::Value;
use engine::inventory::Inventory;
use engine::law::Law;
use engine::plan::{Note, Plan, StepId};
use engine::problem::{Accepted, Failure};
use indexmap::IndexMap;
use operations::library::shipped;
use operations::options::RunOptions;
use operations::options::hint::Hint;
use operations::plan::names::step_name;
use operations::plan::params::today;
use operations::plan::planning::Planned;
use operations::plan::request::RunRequest;
use operations::plan::verdict::{self, Verdict, only_checks};
use operations::plan::{accept, commands, drain_problems, gone, laws, logins, snapshots, windows};
use operations::playbook::position::{Place, place};
use operations::record::next_command::with_suggested_values;
use operations::wording::count;
use operations::{one_line, printable};
use runtime::driver;
use stdlib::release::patches::{DEFAULT_AGE, Patches};

use crate::cli::Cli;
use crate::report::plan::PlanView;
use crate::report::plan::verdict::verdict_line;
use crate::run::next_steps::print_how_to_accept;
use crate::style::{CYAN, RED, RESET, Style, YELLOW};
use crate::terminal::Console;

/// The command that the user has entered, with its options that [`RunOptions`] does not have.
#[derive(Default)]
pub(crate) struct Entered {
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
    console.style == Style::Human && !console.verbose && !console.quiet
}

/// A plan with the verdict of its checks.
pub(crate) struct Findings<'a> {
    cli: &'a Cli,
    args: &'a RunOptions,
    request: &'a RunRequest,
    planned: &'a Planned,
    /// The messages that cannot be sent, with the reasons.
    unsendable: Vec<(String, String)>,
    pub(crate) verdict: Verdict,
}

impl<'a> Findings<'a> {
    /// Judges a plan.
    pub(crate) async fn new(
        cli: &'a Cli,
        args: &'a RunOptions,
        request: &'a RunRequest,
        planned: &'a Planned,
    ) -> Findings<'a> {
        let unsendable = driver::unsendable(&planned.plan, &planned.session.secrets).await;
        let verdict = Verdict::of_plan(planned, &unsendable).with_windows(&request.program, planned);
        Findings { cli, args, request, planned, unsendable, verdict }
    }

    /// Returns the plan for its texts.
    pub(crate) fn view(&self) -> PlanView<'_> {
        let Findings { cli, args, request, planned, verdict, .. } = self;
        PlanView {
            global: &cli.context.global,
            args,
            request,
            planned,
            verdict,
            layout: cli.console.layout(),
        }
    }

    /// Prints the findings for a user who does not see the plan.
    pub(crate) fn print(&self, command: &Entered) {
        for warning in verdict::warnings_of_forecast(self.planned) {
            self.cli.console.warn(&warning.line());
        }
        self.print_details(command);
        self.print_verdict(command);
    }

    /// Prints the summary of the plan in about `room` rows. The findings that block the run follow it, and are never shortened.
    pub(crate) fn print_summary(&self, command: &Entered, room: usize) {
        let Findings { cli, args, request, planned, verdict, .. } = self;
        let console = cli.console;
        let room = if verdict.is_blocked() { 0 } else { room };
        console.result(&self.view().screen(&self.summary_notes(), room));
        // A run begins with its own empty row.
        if verdict.is_blocked() || !command.yes {
            console.result("");
        }

        if verdict.is_blocked() {
            print_broken_laws(console, request, planned);
            print_budget_changes(console, planned);
            print_blockers(cli, planned, command, args);
        }
    }

    /// Returns the notes that concern the user of a playbook, the most important one first.
    fn summary_notes(&self) -> Vec<String> {
        let Findings { request, planned, .. } = self;
        let mut all = windows::notes(planned, request.environment.is_real());
        all.extend(notes(request, planned, true));
        all.extend(planned.drains.order.as_ref().map(drain_problems::order_line));
        all.extend(laws::notes(&planned.plan, &request.sources));
        all
    }

    /// Prints the plan, with the findings below its verdict. With `is_whole`, it has each step.
    pub(crate) fn print_with_plan(&self, command: &Entered, is_whole: bool) {
        let console = self.cli.console;
        console.result(&wrapped(console, self.view().verdict_and_warnings(is_whole)));
        self.print_details(command);
        console.result(&wrapped(console, self.view().review(is_whole)));
        // The end of a long text stays visible.
        self.print_verdict(command);
    }

    fn print_details(&self, command: &Entered) {
        let Findings { cli, args, request, planned, unsendable, verdict } = self;
        let console = cli.console;
        for note in notes(request, planned, false) {
            console.note(&note);
        }
        print_risks(console, planned, unsendable);
        print_broken_laws(console, request, planned);
        print_budget_changes(console, planned);
        print_blockers(cli, planned, command, args);
        if !verdict.is_blocked() {
            print_failures(console, planned, "fails now", &planned.fails_now);
            print_windows(console, request, planned, verdict);
        }
    }

    fn print_verdict(&self, command: &Entered) {
        let plan = &self.planned.plan;
        let has_checks = plan.steps.iter().any(|step| step.preflight);
        let comes_later = command.name != "plan" && only_checks(plan);
        if self.verdict.is_blocked() || (has_checks && !comes_later) {
            self.cli.console.say(&wrapped(self.cli.console, verdict_line(&self.verdict)));
        }
    }
}

/// Wraps each line of a text, if the output is a terminal.
fn wrapped(console: Console, text: String) -> String {
    if console.style == Style::Human { console.layout().line(&text) } else { text }
}

fn print_broken_laws(console: Console, request: &RunRequest, planned: &Planned) {
    let broken = planned.violations.iter().map(|violation| laws::diagnostic(&planned.plan, violation));
    console.diagnostics(&request.sources, &broken.collect::<Vec<Diagnostic>>());
}

/// Prints one command for all budgets that block drains, if there are several.
fn print_budget_changes(console: Console, planned: &Planned) {
    let commands = Vec::from_iter(planned.drains.budget_commands());
    if commands.len() > 1 {
        // A note would wrap the command.
        console.say(&format!(
            "{YELLOW}note{RESET}: this command changes all budgets that block drains: {}",
            one_line(&commands.join(" && "))
        ));
    }
}

/// Prints the failed checks that block a run, and the commands that help.
fn print_blockers(cli: &Cli, planned: &Planned, command: &Entered, args: &RunOptions) {
    let console = cli.console;
    let mut last = "";
    for (id, failure) in &planned.blockers {
        for finding in &failure.findings {
            let name = match finding.never.as_str() {
                "" => finding.name(),
                why => format!("{}, which cannot be accepted: {why}", finding.name()),
            };
            let sentence = sentence(planned, *id, &finding.message());
            console
                .alarm(&wrapped(console, format!("{RED}blocked{RESET}: {sentence} [{}]", one_line(&name))));
        }
        if failure.findings.is_empty() {
            let sentence = sentence(planned, *id, &failure.message);
            console.alarm(&wrapped(console, format!("{RED}blocked{RESET}: {sentence}")));
        }
        details(console, failure, last);
        last = &failure.hint;
    }

    print_ways_out(cli, planned, command, args);
}

/// Proposes the commands that accept the findings of a blocked plan, or that set the values from their hints.
fn print_ways_out(cli: &Cli, planned: &Planned, command: &Entered, args: &RunOptions) {
    let console = cli.console;
    let failures = planned.blockers.iter().map(|(_, failure)| failure);

    // Each proposal changes the plan. So after a review, it is a `kup plan`, which starts no run.
    let (subcommand, key_options) =
        if command.is_reviewed { ("plan", "") } else { (command.name, command.key.as_str()) };
    let command_with = |args: &RunOptions| args.command(subcommand, &cli.context.global) + key_options;
    if command.is_reviewed && !planned.blockers.is_empty() {
        console.note(
            "if you accept a finding or change a value, you get another plan, which needs a new review",
        );
    }

    // Propose the same command with `--accept` for the findings.
    let keeps_yes = command.yes && !command.is_reviewed;
    let same_command = command_with(args) + if keeps_yes { " --yes" } else { "" };
    print_how_to_accept(console, &accept::open(failures.clone()), &same_command);

    // Propose the same command with the parameter values that the hints suggest. They can delete data, so it has no `--yes`.
    let mut hints: Vec<&str> = failures.map(|failure| failure.hint.as_str()).collect();
    if !hints.is_empty() {
        // With these, the next plan does not stop at the next problem.
        hints.extend(planned.drains.fixes());
    }
    let values = hints.into_iter().flat_map(|hint| Hint::parse(hint).values);
    if let Some(args) = with_suggested_values(args.clone(), &planned.plan, values) {
        console.next(&command_with(&args));
    }
}

/// Names the accepted findings that no check reports, and the sets and texts that do not mean what one may expect. The summary
/// has no notes about kup's own rehearsal, nor about the empty sets of shipped playbooks.
fn notes(request: &RunRequest, planned: &Planned, is_for_summary: bool) -> Vec<String> {
    let plan = &planned.plan;
    let mut all = Vec::new();
    for Accepted { finding, .. } in plan.accepted.iter().filter(|accepted| !accepted.found) {
        all.push(format!("`{}` is accepted, but no check reports it now", one_line(finding)));
    }
    all.extend(newer_patch(plan, &planned.session.inventory));
    if !is_for_summary {
        all.extend(planned.rehearsed.notes.iter().map(|text| one_line(text)));
    }

    // The other notes quote the playbook: a set of nodes, or for `NoneInText` a value.
    let set = |span| one_line(request.sources.slice(span));
    for span in &plan.unmatched {
        let is_shipped = shipped::text(request.sources.path(span.file)).is_some();
        if !(is_for_summary && is_shipped) {
            all.push(format!("no node matches `{}`", set(*span)));
        }
    }
    for (span, what) in &plan.notes {
        let set = set(*span);
        all.push(match what {
            Note::OneAtATime => format!(
                "control plane nodes are among `{set}`, and the steps may interrupt them, so all nodes go one at a time; \
                 write a separate `each` for the workers, or `allow {} \"reason\"` if the steps are harmless",
                Law::OneControlPlaneAtATime.name()
            ),
            Note::OnlyCanaries => {
                format!("`canary` takes all of `{set}`, so nothing is left to go after the canaries")
            }
            Note::Ungrouped(nodes) => {
                let nodes = one_line(&nodes.join(", "));
                format!("`{set}` has a group with an empty name for nodes that are in no other: {nodes}")
            }
            Note::NoneInText => {
                let Place { file, line, .. } = place(&request.sources, *span);
                format!(
                    "`{set}` has no value, so the text in {}:{line} contains the word `none`; give it a value, or \
                     write `if {set} != none {{ ... }}` around the step",
                    one_line(&file)
                )
            }
        });
    }
    all
}

/// Prints the steps whose check failed although they will run, the lost nodes, the other warnings about the cluster and the plan,
/// and the messages that cannot be sent. `unsendable` has these with their reasons.
fn print_risks(console: Console, planned: &Planned, unsendable: &[(String, String)]) {
    print_failures(console, planned, "risk", &planned.risks);
    if let Some(warning) = gone::warning(planned) {
        console.warn(&warning);
    }
    for lost in &planned.lost {
        console.warn(&format!("{}: {}", lost.node, verdict::lost_node(lost)));
    }

    let unasked = stdlib::unasked_servers(&planned.plan, &planned.session.inventory);
    let of_inventory = &planned.session.inventory.warnings;
    for warning in of_inventory.iter().chain(&unasked).chain(&planned.rehearsed.warnings) {
        console.warn(warning);
    }
    for warning in logins::warning(&planned.plan).into_iter().chain(snapshots::warning(planned)) {
        console.warn(&warning);
    }
    for warning in commands::warnings(planned) {
        console.warn(&warning);
    }

    for (message, why) in unsendable {
        let message = one_line(message);
        let why = one_line(why);
        console.say(&wrapped(console, format!("{YELLOW}risk{RESET}: {message} will not be sent: {why}")));
    }
}

/// Prints failures that do not block the run, each after the text `mark`.
fn print_failures(console: Console, planned: &Planned, mark: &str, failures: &[(StepId, Failure)]) {
    // Many nodes often have the same problem, so print it only once.
    let mut alike: IndexMap<(&str, &str), Vec<&(StepId, Failure)>> = IndexMap::new();
    for failed @ (id, failure) in failures {
        let step = planned.plan.step(*id).text.as_str();
        alike.entry((step, failure.message.as_str())).or_default().push(failed);
    }

    let mut last = "";
    for nodes in alike.values() {
        let (id, failure) = nodes[0];
        let more = match nodes.len() - 1 {
            0 => String::new(),
            more => format!(" (and on {})", count(more, "more node")),
        };
        let sentence = sentence(planned, *id, &failure.message);
        console.say(&wrapped(console, format!("{YELLOW}{mark}{RESET}: {sentence}{more}")));
        if !console.quiet {
            details(console, failure, last);
        }
        last = &failure.hint;
    }
}

/// Prints the state of each maintenance window, and whether the changes fit.
fn print_windows(console: Console, request: &RunRequest, planned: &Planned, verdict: &Verdict) {
    for note in windows::notes(planned, request.environment.is_real()) {
        console.note(&one_line(&note));
    }
    if let Some(windows::Overrun { window, text, .. }) = &verdict.overrun {
        console.alarm(&wrapped(
            console,
            format!("{RED}does not fit{RESET}: window {}: {text}", one_line(window)),
        ));
    }
}

fn sentence(planned: &Planned, id: StepId, what: &str) -> String {
    format!("{}: {}", one_line(&step_name(&planned.plan, id)), printable(what))
}

/// Prints the output and the hint of a failure. The hint is omitted if it is the same as the previous one.
fn details(console: Console, failure: &Failure, last: &str) {
    for line in failure.output.lines() {
        console.alarm(&wrapped(console, format!("  {}", printable(line))));
    }
    if !failure.hint.is_empty() && failure.hint != last {
        console.alarm(&wrapped(console, format!("{CYAN}hint{RESET}: {}", printable(&failure.hint))));
    }
}

/// Names the newest good patch if an upgrade leads to an older one. The versions of vendors follow their own dates.
fn newer_patch(plan: &Plan, inventory: &Inventory) -> Option<String> {
    let Some(Value::Version(target)) = plan.params.get("target") else { return None };
    let is_upgrade = inventory.version.as_ref().is_some_and(|now| now < target) && target.vendor.is_empty();
    let newest = Patches::known().newest_good(target.minor(), DEFAULT_AGE, today());
    let newest = newest.ok().filter(|newest| is_upgrade && newest.version > *target)?;
    Some(format!("{} has a newer patch than {target}: {}", target.minor(), newest.version))
}
