//! Prints a plan and everything that a user should know before the run: its duration, what users of the cluster may
//! notice, what blocks it, its risks and its maintenance windows.

mod drains;
mod impact;
mod markdown;
mod timetable;
mod verdict;
mod windows;

use std::panic::resume_unwind;
use std::thread;

use dsl::diagnostic::Diagnostic;
use dsl::value::Value;
use engine::event::Failure;
use engine::finding::Accepted;
use engine::law::Law;
use engine::plan::{self, Note, Plan, StepId};
use indexmap::{IndexMap, IndexSet};
use runtime::driver;

pub(crate) use self::drains::{drains_for_estimate, forecast_drains};
use self::impact::interruptions;
pub(crate) use self::markdown::markdown;
pub(crate) use self::timetable::Timetable;
pub(crate) use self::verdict::{Reason, Verdict, only_checks, step_name};
use crate::cli::console::{CYAN, RED, RESET, YELLOW};
use crate::cli::diagnostics::{self, Place};
use crate::cli::hint::Hint;
use crate::cli::next_command::with_suggested_values;
use crate::cli::{Cli, Console, RunArgs, one_line, printable, shipped};
use crate::plan::accept;
use crate::plan::estimate::about;
use crate::plan::laws;
use crate::plan::planning::Planned;
use crate::report::count;
use crate::run::request::RunRequest;

/// Returns the plan as text: the status of the playbook, such as `experimental. ...`, the steps, and what to know before
/// the run.
pub(crate) fn text(cli: &Cli, args: &RunArgs, request: &RunRequest, planned: &Planned) -> String {
    // The commands that print this text also need the hash, which takes long for a large plan.
    thread::scope(|scope| {
        scope.spawn(|| planned.hash());
        describe(cli, args, request, planned)
    })
}

fn describe(cli: &Cli, args: &RunArgs, request: &RunRequest, planned: &Planned) -> String {
    let Planned { plan, session, .. } = planned;
    let status = status(request).map_or(String::new(), |status| format!("{status}\n\n"));
    // The estimate of a large plan also takes long.
    let (timetable, steps) = thread::scope(|scope| {
        let steps = scope.spawn(|| plan::show(plan, &session.inventory));
        let timetable = Timetable::new(cli, args, planned);
        (timetable, steps.join().unwrap_or_else(|panic| resume_unwind(panic)))
    });
    let laws: String = laws::notes(plan, &request.sources).into_iter().map(|note| note + "\n").collect();
    let mut text = format!("{status}{steps}{laws}\n{}", plan::legend(plan));
    if let Some(times) = &timetable {
        text.push('\n');
        let rows = stage_rows(times);
        let width = rows.iter().map(|[stage, ..]| stage.chars().count()).max().unwrap_or(0);
        for [stage, _, takes] in &rows {
            text.push_str(&format!("{stage:width$}  {takes}\n"));
        }
        text.push_str(&format!("{}\n", times.explanation()));
    }
    let interruptions = interruptions(planned);
    if !interruptions.is_empty() {
        text.push_str(&format!("\nusers may notice:\n  {}\n", interruptions.join("\n  ")));
    }
    let drains = drains::lines(&planned.drains);
    if !drains.is_empty() {
        text.push_str(&format!("\n{}\n", drains.join("\n")));
    }
    if plan.has_work() {
        text.push_str(&format!("\nway back: {}\n", way_back(plan, timetable.as_ref())));
    }
    text.extend(stdlib::tables::Tables::in_use().notes().iter().map(|note| format!("\n{note}")));
    printable(&text).trim_end().to_string()
}

/// Returns the status of a shipped playbook.
fn status(request: &RunRequest) -> Option<&str> {
    let sources = &request.sources;
    sources.files().next().and_then(|file| shipped::status(sources.text(file)))
}

/// Returns a row for each stage, and one for the whole run.
fn stage_rows(times: &Timetable) -> Vec<[String; 3]> {
    let stages =
        times.stages.iter().map(|stage| [stage.name.clone(), stage.nodes.clone(), stage.takes.text()]);
    stages.chain([["whole run".to_string(), String::new(), times.whole.text()]]).collect()
}

/// Returns until when the run can be rolled back, and what is possible afterwards.
fn way_back(plan: &Plan, timetable: Option<&Timetable>) -> String {
    let ends = plan.ends_of_way_back();
    if ends.is_empty() {
        let excluded =
            plan.steps.iter().filter(|step| step.changes() && step.allows(Law::UndoOrSaySo)).count();
        return match excluded {
            0 => "`kup rollback` undoes the changes".to_string(),
            _ => format!(
                "`kup rollback` undoes the changes, but not those of {excluded} steps with `allow undo-or-say-so`"
            ),
        };
    }
    let mut actions: IndexMap<&str, IndexSet<Option<&str>>> = IndexMap::new();
    for (id, _) in &ends {
        let step = plan.step(*id);
        actions.entry(&step.action).or_default().insert(step.node.as_deref());
    }
    let starts = |(action, nodes): (&str, IndexSet<Option<&str>>)| {
        // A step without a node can start before those on nodes.
        let nodes: Option<Vec<&str>> = nodes.into_iter().collect();
        match nodes.unwrap_or_default().as_slice() {
            [] => format!("`{action}` starts"),
            [node] => format!("`{action}` starts on {node}"),
            nodes => format!("`{action}` starts on the first of {}", plan::names(nodes)),
        }
    };
    let until: Vec<String> = actions.into_iter().map(starts).collect();
    let at = timetable.and_then(|times| times.no_return);
    let wait =
        if timetable.is_some_and(Timetable::has_windows) { " and the wait for the window" } else { "" };
    let at = at.map_or(String::new(), |at| format!(", {} after the start{wait}", about(at)));
    let until = until.join(" or ");
    let why = plan::one_way_reasons(&ends);
    let longer = match plan.params.get("way_back") {
        Some(Value::Duration(0)) => {
            ". With `--set way_back=7d`, a minor upgrade can be rolled back for 7 days: `kup doc way-back`"
        }
        _ => "",
    };
    format!("`kup rollback` undoes the changes until {until}{at}. Then: {why}{longer}")
}

/// Returns why a run would change nothing.
pub(crate) fn nothing(planned: &Planned) -> &'static str {
    match planned.plan.steps.is_empty() {
        true => "nothing to do: the plan has no steps",
        false => "nothing to change: the work of each step is done or not needed",
    }
}

/// The command that the user has entered, with its options that [`RunArgs`] does not have.
#[derive(Default)]
pub(crate) struct Entered {
    /// `plan`, `run` or `rehearse`.
    pub(crate) name: &'static str,
    /// The options for its key, such as ` --key dev-1`.
    pub(crate) key: String,
    pub(crate) yes: bool,
}

/// Prints what speaks against a run, its maintenance windows, and the verdict of its checks.
pub(crate) async fn print_findings(
    cli: &Cli,
    args: &RunArgs,
    request: &RunRequest,
    planned: &Planned,
    command: Entered,
) -> Verdict {
    let console = cli.console;
    let plan = &planned.plan;
    let unsendable = driver::unsendable(plan, &planned.session.secrets).await;
    let verdict = Verdict::of_plan(planned, &unsendable).with_windows(cli, args, &request.program, planned);
    print_notes(console, request, planned);
    print_risks(console, planned, &unsendable);
    let broken = planned.violations.iter().map(|violation| laws::diagnostic(plan, violation));
    diagnostics::print(console, &request.sources, &broken.collect::<Vec<Diagnostic>>());
    print_blockers(cli, planned, &command, args);
    if !verdict.is_blocked() {
        print_failures(console, planned, "fails now", &planned.fails_now);
        print_windows(console, request, planned, &verdict);
    }
    let has_checks = plan.steps.iter().any(|step| step.preflight);
    let comes_later = command.name != "plan" && only_checks(plan);
    if verdict.is_blocked() || (has_checks && !comes_later) {
        console.say(&verdict.line());
    }
    verdict
}

/// Prints the failed checks that block a run, and the commands that help.
fn print_blockers(cli: &Cli, planned: &Planned, command: &Entered, args: &RunArgs) {
    let console = cli.console;
    let mut last = "";
    for (id, failure) in &planned.blockers {
        for finding in &failure.findings {
            let name = match finding.never.as_str() {
                "" => finding.name(),
                why => format!("{}, which cannot be accepted: {why}", finding.name()),
            };
            let sentence = sentence(planned, *id, &finding.message());
            console.alarm(&format!("{RED}blocked{RESET}: {sentence} [{}]", one_line(&name)));
        }
        if failure.findings.is_empty() {
            console.alarm(&format!("{RED}blocked{RESET}: {}", sentence(planned, *id, &failure.message)));
        }
        details(console, failure, last);
        last = &failure.hint;
    }
    let failures = planned.blockers.iter().map(|(_, failure)| failure);
    let line = |args: &RunArgs| args.command(command.name, &cli.global) + &command.key;
    let again = line(args) + if command.yes { " --yes" } else { "" };
    accept::tell(console, &accept::open(failures.clone()), &again);
    // Propose the same command with the parameter values that the hints suggest. They can delete data, so it has no `--yes`.
    let values = failures.flat_map(|failure| Hint::parse(&failure.hint).values);
    if let Some(args) = with_suggested_values(args.clone(), &planned.plan, values) {
        console.next(&line(&args));
    }
}

/// Prints the accepted findings that no check reports, and the sets and texts that do not mean what one may expect.
fn print_notes(console: Console, request: &RunRequest, planned: &Planned) {
    let plan = &planned.plan;
    for Accepted { finding, .. } in plan.accepted.iter().filter(|accepted| !accepted.found) {
        console.note(&format!("`{}` is accepted, but no check reports it now", one_line(finding)));
    }
    crate::plan::params::note_newer_patch(console, plan, &planned.session.inventory);
    planned.rehearsed.notes.iter().for_each(|text| console.note(&one_line(text)));
    let set = |span| one_line(request.sources.slice(span));
    for span in &plan.unmatched {
        console.note(&format!("no node matches `{}`", set(*span)));
    }
    for (span, what) in &plan.notes {
        let set = set(*span);
        console.note(&match what {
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
                let Place { file, line, .. } = diagnostics::place(&request.sources, *span);
                format!(
                    "`{set}` has no value, so the text in {}:{line} contains the word `none`; give it a value, or \
                     write `if {set} != none {{ ... }}` around the step",
                    one_line(&file)
                )
            }
        });
    }
}

/// Prints the steps whose check failed although they will run, the lost nodes, and the messages that cannot be sent.
fn print_risks(console: Console, planned: &Planned, unsendable: &[(String, String)]) {
    print_failures(console, planned, "risk", &planned.risks);
    for lost in &planned.lost {
        let node = one_line(&lost.node);
        let why = one_line(&verdict::lost_node(lost));
        console.say(&format!("{YELLOW}warning{RESET}: {node}: {why}"));
    }
    let unasked = stdlib::unasked_servers(&planned.plan, &planned.session.inventory);
    for warning in
        planned.session.inventory.warnings.iter().chain(&unasked).chain(&planned.rehearsed.warnings)
    {
        console.warn(warning);
    }
    for warning in super::logins::warning(&planned.plan).into_iter().chain(super::snapshots::warning(planned))
    {
        console.warn(&warning);
    }
    for (message, why) in unsendable {
        let message = one_line(message);
        let why = one_line(why);
        console.say(&format!("{YELLOW}risk{RESET}: {message} will not be sent: {why}"));
    }
}

/// Prints failures that do not block the run, each after the text `mark`.
fn print_failures(console: Console, planned: &Planned, mark: &str, failures: &[(StepId, Failure)]) {
    // Many nodes often have the same problem, so print it only once.
    let mut alike: IndexMap<(&str, &str), Vec<&(StepId, Failure)>> = IndexMap::new();
    for failed in failures {
        let step = planned.plan.step(failed.0).text.as_str();
        alike.entry((step, failed.1.message.as_str())).or_default().push(failed);
    }
    let mut last = "";
    for nodes in alike.values() {
        let (id, failure) = nodes[0];
        let more = match nodes.len() - 1 {
            0 => String::new(),
            more => format!(" (and on {})", count(more, "more node")),
        };
        let sentence = sentence(planned, *id, &failure.message);
        console.say(&format!("{YELLOW}{mark}{RESET}: {sentence}{more}"));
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
        console.alarm(&format!("{RED}does not fit{RESET}: window {}: {text}", one_line(window)));
    }
}

fn sentence(planned: &Planned, id: StepId, what: &str) -> String {
    format!("{}: {}", one_line(&step_name(&planned.plan, id)), printable(what))
}

/// Prints the output and the hint of a failure. The hint is omitted if it is the same as the previous one.
fn details(console: Console, failure: &Failure, last: &str) {
    for line in failure.output.lines() {
        console.alarm(&format!("  {}", printable(line)));
    }
    if !failure.hint.is_empty() && failure.hint != last {
        console.alarm(&format!("{CYAN}hint{RESET}: {}", printable(&failure.hint)));
    }
}
