//! Prints what a user can do next with a run, and which of its files have changed.

use std::collections::BTreeSet;
use std::path::Path;

use dsl::wording::and_more;
use engine::event::{Event, HookEnd};
use engine::stop::StopCause;
use engine::version_skew::versioned;
use operations::advice::addons::unapplied_correction;
use operations::advice::next_command::{
    accepting, alternatives, explanation, for_person, for_script, node_rollbacks, verb_for_person,
};
use operations::advice::remaining;
use operations::environment::simulation;
use operations::files::paths::short;
use operations::options::RunOptions;
use operations::options::stored::load_run_options;
use operations::plan::verdict::{PlanIssues, only_checks};
use operations::playbook::compile::{self, own_digest};
use operations::record::open_runs;
use operations::record::root_causes;
use operations::record::run_record::RunRecord;
use operations::wording::count;
use operations::{one_line, printable, shell_word};
use stdlib::finding::{OLD_NODES, OTHER_TOOL};

use crate::cli::Cli;
use crate::report::plan::verdict::verdict_line;
use crate::report::{
    RunSnapshot, ending, failure_rows, last_failures, node_lines, state_text, traffic_warnings, warning_lines,
};
use crate::style::{CYAN, RESET, YELLOW};
use crate::terminal::Console;

/// How many lines or commands of one kind the last screen has.
const MOST_ALIKE: usize = 3;

/// How many nodes the last screen lists for an accepted regression.
const MOST_NODES: usize = 20;

/// Returns the plain line with the command that accepts the findings of a run, if that lets it continue.
pub(crate) fn how_to_accept(saved: &RunRecord) -> Option<String> {
    let command = accepting(saved)?;
    Some(format!("{CYAN}to {}{RESET}: {}", one_line(&command.label()), command.line(saved)))
}

/// Prints the next commands for a run that no process works on.
pub(crate) fn print_next_commands(cli: &Cli, saved: &RunRecord) {
    if !cli.console.is_brief() {
        for (label, command) in for_script(&cli.context, saved, false) {
            cli.console.propose(&label, &command);
        }
        return;
    }
    if let Some(text) = proposal_rows(cli, saved, false) {
        cli.console.say(&text);
    }
}

/// Proposes one command for a run, such as `resume`.
pub(crate) fn propose(cli: &Cli, saved: &RunRecord, verb: &str, purpose: &str) {
    if !cli.console.is_brief() {
        return cli.console.next(&saved.command(verb));
    }
    let command = verb_for_person(&cli.context, saved, verb);
    cli.console.say(&cli.console.layout().proposals(&[(purpose.to_string(), command)]));
}

/// Returns the next commands with their purposes, for a terminal. They begin with an empty row.
pub(crate) fn proposal_rows(cli: &Cli, saved: &RunRecord, alive: bool) -> Option<String> {
    let mut all = alternatives(&cli.context, saved, alive);

    // The commands that roll back one node each must not push the result off the screen. Of many, the first stands for all.
    let mut of_nodes = node_rollbacks(saved);
    of_nodes.retain(|command| all.iter().any(|other| other.remedy() == command.remedy()));
    if let [first, others @ ..] = &of_nodes[..]
        && of_nodes.len() > MOST_ALIKE
    {
        all.retain(|command| others.iter().all(|other| other.remedy() != command.remedy()));
        for command in all.iter_mut().filter(|command| command.remedy() == first.remedy()) {
            command.purpose.push_str(" (or another node)");
        }
    }

    let rows = for_person(&cli.context, saved, &all);
    if rows.is_empty() {
        return None;
    }
    Some(format!("\n{}", cli.console.layout().proposals(&rows)))
}

/// Returns what a person needs for the next decision: the result, the state of the cluster, and the next commands. It is short
/// enough for one screen. `left` is the estimated time until the end, and `notes` are further lines before the commands.
/// `past` says when the measurements ended, unless they are current.
pub(crate) fn last_screen(
    cli: &Cli,
    run: &RunSnapshot<'_>,
    left: Option<u64>,
    notes: &[String],
    past: Option<&str>,
) -> String {
    let saved = run.saved;
    let layout = cli.console.layout();
    let mut lines: Vec<String> = traffic_warnings(saved).iter().map(|line| layout.line(line)).collect();
    lines.push(layout.wrap("", &ending::headline(run, left)));

    // Each fact about the state gets its own line.
    let mut facts = Vec::from_iter(ending::reason_of_pause(saved));
    if !ending::headline_has_versions(saved) {
        facts.extend(ending::versions(saved));
    }
    if only_checks(saved.plan()) && saved.is_stopped() {
        facts.push(verdict_line(&PlanIssues::of_run(saved.plan(), saved.summary())));
    }
    facts.extend(without_repeats(node_lines(saved, run.alive)));
    let regressions = ending::regressions(saved, MOST_NODES);
    let hooks = [ending::stopped_gates(saved), ending::failed_hooks(saved, run.alive)].concat();
    for line in regressions.iter().chain(&hooks).chain(&remaining::lines(&cli.context, saved)).chain(notes) {
        facts.push(format!("{YELLOW}{line}{RESET}"));
    }
    facts.extend(explanation(saved).map(str::to_string));
    facts.extend(simulated_repair(saved));
    lines.extend(facts.iter().map(|fact| layout.line(fact)));

    // The effects, the time and the command for the report share a paragraph.
    let mut sentences = ending::effects(saved, past);
    let spent = run.time_spent();
    if spent.has_waited() && saved.is_over() {
        sentences.push(format!("Total time: {}.", spent.text()));
    }
    if !run.alive
        && let Some(node) = node_for_logs(saved)
    {
        let command = verb_for_person(&cli.context, saved, "logs");
        sentences.push(format!("See `{command}{node}` for the full output."));
    }
    if saved.is_over() {
        if let Some(dir) = saved.last_snapshot().and_then(|(_, file)| Path::new(file).parent()) {
            let verb = if saved.is_simulated() { "would be" } else { "is" };
            let dir = Path::new(".").join(short(dir.into()));
            sentences.push(one_line(&format!("The etcd snapshot {verb} in {}.", dir.display())));
        }
        sentences.push(format!("See `{}` for details.", verb_for_person(&cli.context, saved, "report")));
    }
    if !sentences.is_empty() {
        lines.push(layout.wrap("", &sentences.join(" ")));
    }

    lines.extend(proposal_rows(cli, saved, run.alive));
    lines.join("\n")
}

/// Replaces the lines after the first ones with the same heading by their number.
fn without_repeats(lines: Vec<String>) -> Vec<String> {
    let heading = |line: &str| line.split(": ").next().unwrap_or_default().to_string();

    let mut kept = Vec::new();
    for alike in lines.chunk_by(|one, other| heading(one) == heading(other)) {
        let shown = if alike.len() > MOST_ALIKE { MOST_ALIKE - 1 } else { alike.len() };
        kept.extend_from_slice(&alike[..shown]);
        kept.extend(and_more(alike.len(), shown).map(|more| format!("  {more}; see `kup status --verbose`")));
    }
    kept
}

/// Warns that a run is done with exceptions.
pub(crate) fn print_exceptions(console: Console, saved: &RunRecord) {
    if saved.is_done_with_exceptions() {
        console.alarm(&format!("run {} is {YELLOW}{}{RESET}", printable(saved.id()), state_text(saved)));
    }
}

/// Prints the failures and the nodes that need attention after a run has stopped, and the next commands.
pub(crate) fn print_with_nodes(cli: &Cli, saved: &RunRecord) {
    if cli.console.is_brief() {
        return print_last_screen(cli, saved);
    }

    let say = |text: &str| cli.console.say(&cli.console.layout().line(text));
    let failures = last_failures(saved);
    if !failures.is_empty() {
        say(&format!("\n{}", failures.join("\n")));
    }
    if let Some(node) = node_for_logs(saved) {
        let command = saved.options.complete(&format!("kup logs {}{node}", saved.id()));
        cli.console.say(&format!("{CYAN}logs{RESET}: {command}"));
    }
    if saved.plan().steps.iter().any(|step| versioned(step).next().is_some())
        && let Some(line) = ending::versions(saved)
    {
        say(&line);
    }
    for line in node_lines(saved, false).into_iter().chain(ending::regressions(saved, usize::MAX)) {
        say(&line);
    }
    for line in ending::stopped_gates(saved).into_iter().chain(ending::failed_hooks(saved, false)) {
        cli.console.alarm(&format!("{YELLOW}{line}{RESET}"));
    }
    for line in remaining::lines(&cli.context, saved) {
        say(&format!("{YELLOW}{line}{RESET}"));
    }
    if let Some(text) = explanation(saved) {
        say(text);
    }
    if let Some(text) = simulated_repair(saved) {
        say(&text);
    }
    print_next_commands(cli, saved);
}

/// Returns the last argument of `kup logs` after a pause or a failure. It is empty unless all failures are on one node.
fn node_for_logs(saved: &RunRecord) -> Option<String> {
    let failures = saved.unsolved_failures();
    if failures.is_empty() && !is_stopped_by_a_guard(saved) && !saved.scheduler().is_stopped_by_a_problem() {
        return None;
    }

    let mut nodes = BTreeSet::new();
    for (step, failed) in failures {
        let cause = failed.failure.cause.as_ref().and_then(|root_cause| root_cause.as_node());
        let cause = cause.filter(|node| saved.stored.inventory.nodes.contains_key(*node));
        nodes.insert(cause.or(saved.plan().subject(step)));
        nodes.extend(saved.plan().subject(step).map(Some));
    }
    Some(match Vec::from_iter(nodes)[..] {
        [Some(node)] => format!(" {}", printable(&shell_word(node))),
        _ => String::new(),
    })
}

/// Returns whether a law, a condition or a hook has stopped the run. None of them fails a step.
fn is_stopped_by_a_guard(saved: &RunRecord) -> bool {
    if saved.state().stops.pause.as_ref().is_some_and(|pause| pause.cause == StopCause::Guard) {
        return true;
    }
    let latest = saved.recorded.events.iter().rev().map(|(_, event)| event);
    let mut since_resume = latest.take_while(|event| !matches!(event, Event::RunResumed { .. }));
    saved.is_paused()
        && since_resume.any(|event| matches!(event, Event::HookEnded { end: HookEnd::Stopped(_), .. }))
}

/// Names the command that repairs a simulated node, if its fault has paused the run. ssh and kubectl do not reach it.
fn simulated_repair(saved: &RunRecord) -> Option<String> {
    if !saved.is_simulated() || saved.pause().is_none() {
        return None;
    }

    let faulty = simulation::faulty_nodes(saved);
    let mut blamed = root_causes::of_run(saved).into_iter().flat_map(|cause| [cause.name, cause.blocks]);
    let node = blamed.find(|node| faulty.contains(node))?;
    Some(format!("to simulate the repair, run `kup runs repair {node}`"))
}

fn print_last_screen(cli: &Cli, saved: &RunRecord) {
    let console = cli.console;
    for row in failure_rows(saved, console.layout(), false) {
        console.say(&row);
    }

    // A run can be done although a part of its work is missing, for example because a node was left out.
    let mut notes = work_for_others(saved);
    let warnings = warning_lines(saved).len();
    if warnings > 0 {
        notes.push(format!("The run logged {}; see `kup status`.", count(warnings, "warning")));
    }
    console.say(&format!("\n{}", last_screen(cli, &RunSnapshot::stopped(saved), None, &notes, None)));
}

/// Returns the warnings about the part of an upgrade that kup leaves to a person or to another tool.
fn work_for_others(saved: &RunRecord) -> Vec<String> {
    let late = saved.summary().steps.iter().filter(|(id, _)| !saved.plan().step(**id).preflight);
    let warnings = late.flat_map(|(_, step)| step.outcome.findings());
    let left = warnings.filter(|warning| OLD_NODES.is(warning) || OTHER_TOOL.is(warning));
    left.map(|warning| one_line(&format!("! {}", warning.text))).collect()
}

/// Leads back to the run that has waited for a repair.
pub(crate) fn print_unfinished_run(cli: &Cli, repair: &RunRecord) {
    let Some(saved) = open_runs::after_repair(&cli.context, repair) else { return };
    let text = one_line(&format!("run {} ({}) is not finished", saved.id(), saved.description()));
    cli.console.say(&format!("{YELLOW}{text}{RESET}"));
    print_next_commands(cli, &saved);
}

/// Reports the local files of the steps that have changed since the run started.
pub(crate) fn report_changed_files(cli: &Cli, saved: &RunRecord) {
    for path in saved.changed_files() {
        let path = one_line(path);
        cli.console.alarm(&format!("{YELLOW}note{RESET}: `{path}` has changed since this run started"));
    }
}

/// Reports that the playbook of a run has changed since the run started, and proposes a new run with the new text.
pub(crate) fn report_changed_playbook(cli: &Cli, saved: &RunRecord) {
    report_changed_files(cli, saved);
    if let Some(warning) = unapplied_correction(saved) {
        cli.console.warn_always(&one_line(&warning));
    }

    let Some(args) = load_run_options(&saved.folder).map(RunOptions::corrected) else { return };
    // A pipe cannot be read again.
    let Some(file) = args.file.as_deref().filter(|file| file.is_file() || !args.with.is_empty()) else {
        return;
    };
    let Ok(now) = compile::read(file, &args.path, &args.with) else { return };
    let before = &saved.stored.playbook_digest;
    if before.is_empty() || own_digest(&now.sources) == *before {
        return;
    }

    let name = one_line(&file.to_string_lossy());
    let text = format!("`{name}` or one of its modules has changed since this run started");
    cli.console.note(&format!("{text}; the run keeps its original plan"));
    // A new run cannot continue a rollback, and does not know the commands that still run after a crash.
    if saved.is_stopped() && !saved.state().rollback_started {
        let command = saved.options.complete(&args.words("run"));
        cli.console
            .say(&format!("{CYAN}hint{RESET}: to use the new version, start a new run instead: `{command}`"));
    }
}
