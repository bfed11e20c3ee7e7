//! `kup status [RUN]`: prints the progress of a run, what it waits for, its failures and the next commands.

use dsl::wording::and_more;
use engine::event::Event;
use engine::plan::StepId;
use engine::problem::AcceptedFinding;
use engine::scheduler::StepState;
use indexmap::IndexMap;
use operations::advice::{next_command, remaining};
use operations::plan::estimate::{StepDurations, about};
use operations::plan::names::step_name;
use operations::record::remote_runs::{self, RemoteRun};
use operations::record::run_location::RunLocation;
use operations::record::run_record::RunRecord;
use operations::record::superseded::LaterRuns;
use operations::run::cluster_notes;
use operations::wording::{count, first_of, said_by, step_label, took, utc_time};
use operations::{Exit, Result, one_line, printable};

use super::remote_run;
use crate::cli::Cli;
use crate::report::cluster_state::ClusterState;
use crate::report::ending;
use crate::report::{
    NodesByPool, RunSnapshot, all_failures, downtime_lines, failure_rows, mode_word, node_lines, state_text,
    status_line, traffic_warnings, warn_of_exceptions, warning_lines,
};
use crate::run::next_steps::{how_to_accept, last_screen};
use crate::style::{BOLD, DIM, OutputStyle, RESET, YELLOW};
use crate::terminal::Console;

/// How many active steps and how many warnings a terminal shows.
const MOST_LINES: usize = 8;

/// Prints the status of a run.
pub(crate) fn status(cli: &Cli, run: Option<&str>) -> Result<Exit> {
    let console = cli.console;
    let is_meant = |remote: &RemoteRun| run.is_none_or(|run| run == remote.run);
    let mut saved = match RunRecord::open_to_show(&cli.context, run) {
        Ok(saved) => saved,
        Err(error) => {
            let mut found = remote_runs::of_selected_cluster(&cli.context).unwrap_or_default();
            found.retain(is_meant);
            found.iter().for_each(|remote| remote_run::print(cli, remote));
            return if found.is_empty() { Err(error) } else { Ok(Exit::Done) };
        }
    };
    if !saved.is_over() {
        cluster_notes::add_to(&cli.context, &mut saved);
    }
    let later = if saved.is_over() { None } else { Some(LaterRuns::of(&cli.context, &saved)) };
    let run = RunSnapshot::new(&saved);
    let left = run.time_left(|| StepDurations::before(&cli.context, &saved.folder));

    let mut remote = if run.alive { Vec::new() } else { cluster_notes::remote_beside(&cli.context, &saved) };
    let mut cluster = ClusterState::of(&cli.context, &saved);
    // An open run on another machine still needs its cordons.
    if !remote.is_empty() {
        cluster.leftovers = Some(Vec::new());
    }
    if console.style == OutputStyle::Json {
        let next = next_command::for_run(&cli.context, &saved, run.alive);
        console.result(&status_line(&run, left, later.as_ref(), cluster, next));
    } else if console.is_brief() {
        print_for_person(cli, &run, left, later.as_ref(), &cluster);
    } else {
        print_details(console, &run, left);
        for line in cluster.lines(&saved) {
            console.result(&format!("{YELLOW}{line}{RESET}"));
        }
        print_what_remains(cli, &run, later.as_ref());
    }

    // A script expects one object.
    remote.retain(|remote| console.style != OutputStyle::Json && is_meant(remote));
    for remote in &remote {
        console.result("");
        remote_run::print(cli, remote);
    }
    Ok(Exit::Done)
}

/// Prints all that is known about a run, for a log and for `--verbose`.
fn print_details(console: Console, run: &RunSnapshot<'_>, left: Option<u64>) {
    let saved = run.saved;
    print_state(console, run);
    for line in traffic_warnings(saved) {
        console.wrapped(&line);
    }
    if let Some(left) = left {
        console.result(&format!("time left: {}", about(left)));
    }

    // What has happened so far.
    for line in NodesByPool::of(saved).lines() {
        console.result(&line);
    }
    let mut downtime = downtime_lines(saved.scheduler().plan(), saved.summary());
    if !downtime.is_empty() {
        downtime.extend(run.last_measured().map(|when| format!("  last measured {when}")));
        console.wrapped(&(downtime.join("\n") + "\n"));
    }
    print_joined(console, saved);
    for line in node_lines(saved, run.alive)
        .into_iter()
        .chain(ending::regressions(saved, usize::MAX))
        .chain(ending::untested(saved))
        .chain(ending::stopped_gates(saved))
        .chain(ending::failed_hooks(saved, run.alive))
    {
        console.wrapped(&line);
    }

    // What the run does now, or why it does nothing.
    if let Some(why) = saved.pause() {
        console.wrapped(&format!("{YELLOW}paused{RESET}: {}", one_line(why)));
    }
    print_decisions(console, saved);
    print_waits(console, run);
    for (id, how) in active_steps(run) {
        console.wrapped(&format!("  {YELLOW}…{RESET} {}: {how}", one_line(&step_name(saved.plan(), id))));
    }
    print_problems(console, saved);

    console.result(&format!("journal: {}", printable(&saved.folder.path().display().to_string())));
}

/// Prints the work that remains, and the commands for it.
fn print_what_remains(cli: &Cli, run: &RunSnapshot<'_>, later: Option<&LaterRuns<'_>>) {
    let console = cli.console;
    let saved = run.saved;
    let mut notes = remaining::lines(&cli.context, saved);
    if let Some(later) = later {
        notes.extend(later.lines());
    }
    for note in notes {
        console.result(&format!("{YELLOW}{note}{RESET}"));
    }

    if let Some(text) = next_command::explanation(saved) {
        console.result(text);
    }
    for (label, command) in next_command::for_script(&cli.context, saved, run.alive) {
        console.result(&format!("{label}: {command}"));
    }

    // Only `kup resume` can accept a finding.
    let is_superseded = later.is_some_and(|later| later.superseded_by(later.own_direction()).is_some());
    if !run.alive
        && !is_superseded
        && let Some(line) = how_to_accept(saved)
    {
        console.result(&line);
    }
}

/// Prints the status for a terminal. It ends like the run itself, with the result and the next commands.
fn print_for_person(
    cli: &Cli,
    run: &RunSnapshot<'_>,
    left: Option<u64>,
    later: Option<&LaterRuns<'_>>,
    cluster: &ClusterState,
) {
    let console = cli.console;
    let layout = console.layout();
    let saved = run.saved;
    let header = &saved.recorded.header;
    console.wrapped(&format!("{BOLD}{}{RESET}", one_line(&saved.plan().title)));
    console.wrapped(&saved.cluster_line());
    let begun = one_line(&format!("run {}, started {} by {}", header.run, header.started, header.user));
    console.wrapped(&format!("{DIM}{begun}{RESET}\n"));
    for line in NodesByPool::of(saved).short_lines(layout) {
        console.result(&line);
    }

    print_joined(console, saved);
    print_decisions(console, saved);
    print_waits(console, run);

    let mut rows = Vec::new();
    let warnings = warning_lines(saved).into_iter().map(|warning| format!("  {YELLOW}!{RESET} {warning}"));
    for lines in [active_kinds(run), warnings.collect()] {
        rows.extend(lines.iter().take(MOST_LINES).map(|line| layout.line(line)));
        if let Some(more) = and_more(lines.len(), MOST_LINES) {
            rows.push(format!("  {more}; see `kup status --verbose`"));
        }
    }
    rows.extend(failure_rows(saved, layout, true));
    if !rows.is_empty() {
        console.result(&format!("{}\n", rows.join("\n")));
    }

    let mut notes = Vec::from_iter(note_about_copy(run));
    notes.extend(later.into_iter().flat_map(LaterRuns::lines));
    notes.extend(cluster.lines(saved));
    console.result(&last_screen(cli, run, left, &notes, run.last_measured().as_deref()));
}

/// Warns that this machine may not know the newest state of a run.
fn note_about_copy(run: &RunSnapshot<'_>) -> Option<String> {
    match &run.saved.place {
        RunLocation::Copy { namespace, .. } if !run.alive => Some(format!(
            "this machine has only a copy of the run; add `--journal {namespace}` for its current state"
        )),
        _ => None,
    }
}

/// Prints which run this is, its state, and how many steps are in each state.
fn print_state(console: Console, run: &RunSnapshot<'_>) {
    let saved = run.saved;
    let header = &run.saved.recorded.header;
    let say = |text: &str| console.wrapped(text);

    say(&format!("{BOLD}{}{RESET}", one_line(&saved.plan().title)));
    say(&saved.cluster_line());
    say(&format!("run {}", printable(&header.run)));
    say(&one_line(&format!("started {} by {} on {}", header.started, header.user, header.host)));
    if let Some(time) = saved.recorded.times.last() {
        let simulated = if saved.is_simulated() { ", in simulated time" } else { "" };
        say(&format!("last event {}{simulated}", utc_time(*time, 0)));
    }
    if let Some(note) = note_about_copy(run) {
        say(&note);
    }

    let word = mode_word(saved.state().mode);
    let took = took(saved.summary().end);
    say(&match saved.outcome() {
        Some(_) => format!("state: {} after {took}", warn_of_exceptions(saved, &state_text(saved))),
        None if run.alive => format!("state: {word} for {took}"),
        None => format!("state: interrupted while {word} after {took}: its kup process exited"),
    });
    if let Some(last) = saved.summary().decisions_about_run().next()
        && !last.why.is_empty()
    {
        say(&one_line(&format!("{} by {}", last.what, said_by(&last.by, &last.why))));
    }

    say(&format!("steps: {}", count_steps(run)));
    say(&format!("time: {}", run.time_spent().text()));
    if let Some(line) = ending::versions(saved) {
        say(&line);
    }
}

/// Prints the nodes that have joined during the run.
fn print_joined(console: Console, saved: &RunRecord) {
    let joined = &saved.summary().joined;
    if !joined.is_empty() {
        let names = one_line(&joined.join(", "));
        console.wrapped(&format!("joined during the run: {names}; the plan has no steps for new nodes"));
    }
}

/// Prints the accepted findings, and the steps that a user wants to skip.
fn print_decisions(console: Console, saved: &RunRecord) {
    let plan = saved.plan();
    let state = saved.state();
    if let Some(state) = saved.awaited_rollback() {
        console.wrapped(&format!("the run {state}"));
    }

    for AcceptedFinding { finding, by, why, .. } in plan.accepted.iter().chain(&state.accepted) {
        console.wrapped(&format!("accepted: {}", one_line(&format!("{finding} by {by}: {why}"))));
    }
    for (_, event) in &saved.recorded.events {
        if let Event::SettingsChanged(new) = event {
            console.wrapped(&one_line(&format!("set: {} by {}", new.text(), said_by(&new.by, &new.why))));
        }
    }

    for (id, said) in &saved.summary().waived {
        let is_open = !matches!(state.step(*id).state, StepState::Done | StepState::Skipped);
        if is_open && !state.rollback_started {
            console.wrapped(&one_line(&format!("to be skipped: {} by {said}", plan.step(*id).key)));
        }
    }
}

/// Prints the maintenance windows, the approvals and the hooks that the run waits for.
fn print_waits(console: Console, run: &RunSnapshot<'_>) {
    let plan = run.saved.plan();
    let state = run.saved.state();
    let say = |text: &str| console.wrapped(text);

    if run.alive {
        for (gate, opens) in &state.awaited_windows {
            let key = one_line(plan.gate_key(*gate));
            say(&format!(
                "  {YELLOW}…{RESET} {key} is waiting for the maintenance window, which opens {}",
                one_line(opens)
            ));
        }
    }

    for gate in &state.open_approvals {
        let question = plan.approvals.get(gate).map_or("", String::as_str);
        say(&format!(
            "  {YELLOW}?{RESET} {} needs approval: {}",
            one_line(plan.gate_key(*gate)),
            one_line(question)
        ));
    }

    for open in state.open_hooks().filter(|open| run.alive && !open.stopped) {
        let event = one_line(&plan.hooks[open.fired.hook as usize].text);
        let how = match open.waits.as_str() {
            "" => "in progress".to_string(),
            waits => format!("waiting: {}", one_line(waits)),
        };
        say(&format!("  {YELLOW}…{RESET} on {event}: {how}"));
    }
}

/// Returns a line for each kind of active step, with its nodes.
fn active_kinds(run: &RunSnapshot<'_>) -> Vec<String> {
    let plan = run.saved.plan();
    let mut kinds: IndexMap<String, Vec<String>> = IndexMap::new();
    for (id, how) in active_steps(run) {
        let step = plan.step(id);
        kinds.entry(format!("{}: {how}", step_label(step))).or_default().extend(step.node.clone());
    }

    let mut lines = Vec::new();
    for (text, nodes) in kinds {
        lines.push(format!("  {YELLOW}…{RESET} {}", one_line(&format!("{} {text}", first_of(&nodes)))));
    }
    lines
}

/// Returns the active steps, each with what it does.
fn active_steps(run: &RunSnapshot<'_>) -> Vec<(StepId, String)> {
    let plan = run.saved.plan();
    let mut steps = Vec::new();
    for id in plan.ids() {
        let state = run.step_state(id);
        // The lines about nodes name an abandoned step if it may have changed something.
        let is_running = matches!(state, StepState::Running { .. } | StepState::BackingOff { .. });
        let how = match (state, &*run.saved.state().step(id).reason) {
            (StepState::Undoing, "") => "undoing".to_string(),
            (StepState::Undoing, reason) => format!("undoing, waiting: {}", one_line(reason)),
            _ if !is_running || run.is_abandoned() => continue,
            (_, "") if run.alive => "in progress".to_string(),
            (_, "") => "was running; kup will get the result from the node on resume".to_string(),
            (_, reason) => one_line(reason),
        };
        steps.push((id, how));
    }
    steps
}

/// Prints the warnings and the failures of steps.
fn print_problems(console: Console, saved: &RunRecord) {
    for warning in warning_lines(saved) {
        console.wrapped(&format!("  {YELLOW}!{RESET} {warning}"));
    }
    for line in all_failures(saved) {
        console.wrapped(&line);
    }
}

/// Counts the steps by state.
fn count_steps(run: &RunSnapshot<'_>) -> String {
    let mut counts: IndexMap<&str, usize> = IndexMap::new();
    for id in run.saved.plan().ids() {
        let has_failed = run.saved.summary().steps.get(&id).is_some_and(|step| step.failed);
        let word = match run.step_state(id) {
            StepState::Waiting => "pending",
            StepState::Running { .. } | StepState::BackingOff { .. } if run.is_abandoned() => "not finished",
            StepState::Running { .. } | StepState::BackingOff { .. } => "in progress",
            StepState::Done => "done",
            StepState::Failed => "failed",
            StepState::Skipped if has_failed || is_excluded(run.saved, id) => "skipped",
            StepState::Skipped => "not needed",
            StepState::Undoing => "being undone",
            StepState::Undone if has_failed => "failed and undone",
            StepState::Undone => "undone",
            StepState::UndoFailed if has_failed => "failed and not undone",
            StepState::UndoFailed => "not undone",
        };
        *counts.entry(word).or_default() += 1;
    }

    let parts: Vec<String> = counts.iter().map(|(word, n)| format!("{n} {word}")).collect();
    format!("{} ({})", count(run.saved.plan().steps.len(), "step"), parts.join(", "))
}

/// Returns whether a person has skipped a step, or has left out its node.
fn is_excluded(saved: &RunRecord, id: StepId) -> bool {
    let excluded = &saved.state().excluded_nodes;
    saved.summary().waived.contains_key(&id)
        || saved.plan().nodes_of(id).any(|node| excluded.iter().any(|other| other == node))
}
