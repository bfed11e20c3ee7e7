//! Prints what speaks against a run: what blocks it, its risks, its maintenance windows, and the verdict of its checks.

use dsl::diagnostic::Diagnostic;
use dsl::value::Value;
use engine::inventory::Inventory;
use engine::law::Law;
use engine::plan::{Note, Plan, StepId};
use engine::problem::{Accepted, Failure, accepting};
use indexmap::IndexMap;
use operations::advice::before_run::{WayOut, accepted_names, way_out, with_values};
use operations::library::shipped;
use operations::options::RunOptions;
use operations::plan::names::step_name;
use operations::plan::params::today;
use operations::plan::planning::Planned;
use operations::plan::request::RunRequest;
use operations::plan::verdict::{self, Verdict, only_checks};
use operations::plan::{commands, drain_problems, gone, laws, logins, snapshots, windows};
use operations::playbook::position::{Place, place};
use operations::wording::count;
use operations::{one_line, printable};
use runtime::driver;
use stdlib::release::patches::{DEFAULT_AGE, Patches};

use crate::cli::Cli;
use crate::report::plan::PlanView;
use crate::report::plan::summary::Depth;
use crate::report::plan::verdict::verdict_line;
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
        let verdict = verdict.map_advice(|advice| cli.context.global.complete_advice(advice));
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
            is_plain: cli.console.style != Style::Human,
        }
    }

    /// Prints the findings for a user who does not see the plan.
    pub(crate) fn print(&self, command: &Entered) {
        for warning in verdict::warnings_of_forecast(self.planned) {
            let fix = self.cli.context.global.complete_advice(&warning.fix);
            self.cli.console.warn(&warning.with_fix(fix).line());
        }
        self.print_details(command);
        self.print_verdict(command);
    }

    /// Prints the summary of the plan in about `room` rows. The findings that block the run follow it, and are never shortened.
    pub(crate) fn print_summary(&self, command: &Entered, room: usize) {
        let console = self.cli.console;
        let is_blocked = self.verdict.is_blocked();
        console.result(&self.view().screen(&self.notes(Depth::Summary), if is_blocked { 0 } else { room }));
        // A run begins with its own empty row.
        if is_blocked || !command.yes {
            console.result("");
        }
        if is_blocked {
            self.print_obstacles(command);
        }
    }

    /// Returns the notes for a terminal, the most important one first.
    fn notes(&self, depth: Depth) -> Vec<String> {
        let Findings { request, planned, .. } = self;
        let mut all = windows::notes(planned, request.environment.is_real());
        all.extend(notes(request, planned, depth));
        all.extend(planned.drains.order.as_ref().map(drain_problems::order_line));
        all.extend(laws::notes(&planned.plan, &request.sources));
        all
    }

    /// Prints the details of the plan, and then what blocks it.
    pub(crate) fn print_with_plan(&self, command: &Entered, depth: Depth) {
        let console = self.cli.console;
        if console.style == Style::Human {
            console.result(&self.view().text(depth, &self.notes(depth), usize::MAX));
            return self.print_obstacles(command);
        }

        // Scripts get the other notes on stderr, each with its own first word.
        let notes = laws::notes(&self.planned.plan, &self.request.sources);
        console.result(&self.view().text(depth, &notes, usize::MAX));
        self.print_details(command);
        self.print_verdict(command);
    }

    /// Prints what blocks the run, and the commands that help.
    fn print_obstacles(&self, command: &Entered) {
        let Findings { cli, request, planned, .. } = self;
        print_broken_laws(cli.console, request, planned);
        print_budget_changes(cli, planned);
        print_blockers(cli.console, planned);
        if !planned.blockers.is_empty() {
            self.print_way_out(command);
        }
    }

    /// Returns whether the run must pause, even without a fault.
    pub(crate) fn must_pause(&self) -> bool {
        way_out(self.planned, self.args) != Some(WayOut::default())
    }

    /// Proposes the same command with the values and the acceptances that let its run finish, if there are such.
    pub(crate) fn print_way_out(&self, command: &Entered) {
        let console = self.cli.console;
        let Some(WayOut { set, accept }) = way_out(self.planned, self.args) else { return };

        // The proposal changes the plan. So after a review, it is a `kup plan`, which starts no run.
        let (subcommand, key) =
            if command.is_reviewed { ("plan", "") } else { (command.name, command.key.as_str()) };
        if command.is_reviewed {
            console.note(
                "if you accept a finding or change a value, you get another plan, which needs a new review",
            );
        }

        let line = with_values(self.args.clone(), &set).command(subcommand, &self.cli.context.global) + key;
        if accept.is_empty() {
            return console.next(&line);
        }
        // New values can delete data, so their plan needs a new yes.
        let yes = if command.yes && !command.is_reviewed && set.is_empty() { " --yes" } else { "" };
        let line = format!("{line}{yes}{}", accepting(&accept));
        console.alarm(&format!(
            "{CYAN}to accept {}{RESET}: {}",
            one_line(&accepted_names(&accept)),
            printable(&line)
        ));
    }

    fn print_details(&self, command: &Entered) {
        let Findings { cli, request, planned, unsendable, verdict, .. } = self;
        let console = cli.console;
        for note in notes(request, planned, Depth::Details) {
            console.note(&note);
        }
        print_risks(console, planned, unsendable);
        self.print_obstacles(command);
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
fn print_budget_changes(cli: &Cli, planned: &Planned) {
    let console = cli.console;
    let commands = planned.drains.commands().into_iter();
    let commands: Vec<String> =
        commands.map(|command| cli.context.global.complete_kubectl(command)).collect();
    if commands.len() > 1 {
        // A note would wrap the command.
        console.say(&format!(
            "{YELLOW}note{RESET}: this command changes all budgets that block drains: {}",
            one_line(&commands.join(" && "))
        ));
    }
}

/// Prints the failed checks that block a run, each with its advice.
fn print_blockers(console: Console, planned: &Planned) {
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
}

/// Names the accepted findings that no check reports, and the sets and texts that do not mean what one may expect. The summary
/// has no notes about kup's own rehearsal.
fn notes(request: &RunRequest, planned: &Planned, depth: Depth) -> Vec<String> {
    let plan = &planned.plan;
    let mut all = Vec::new();
    for Accepted { finding, .. } in plan.accepted.iter().filter(|accepted| !accepted.found) {
        all.push(format!("`{}` is accepted, but no check reports it now", one_line(finding)));
    }
    all.extend(newer_patch(plan, &planned.session.inventory));
    if depth >= Depth::Details {
        all.extend(planned.rehearsed.notes.iter().map(|text| one_line(text)));
    }

    // The other notes quote the playbook: a set of nodes, or for `NoneInText` a value.
    let set = |span| one_line(request.sources.slice(span));
    for span in &plan.unmatched {
        let is_shipped = shipped::text(request.sources.path(span.file)).is_some();
        if !is_shipped {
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
