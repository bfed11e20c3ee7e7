//! `kup status [RUN]`: prints the progress of a run, what it waits for, its failures and the next commands.

use std::time::{SystemTime, UNIX_EPOCH};

use engine::event::Outcome;
use engine::finding::Accepted;
use engine::plan::{Plan, StepId};
use engine::scheduler::{Mode, Scheduler, StepState};

use crate::cli::config::Cli;
use crate::cli::console::{BOLD, CYAN, RED, RESET, Style, YELLOW};
use crate::cli::error::Error;
use crate::cli::escape::{one_line, printable};
use crate::cli::exit::Exit;
use crate::cli::next_command;
use crate::plan::accept;
use crate::plan::estimate::{Durations, about, time_left};
use crate::record::key::kept_in;
use crate::record::saved_run::{Place, SavedRun};
use crate::report::why::Why;
use crate::report::{
    AcceptedLine, Attempt, RunSummary, StatusLine, VERSION, count, for_people, left_out, line, node_lines,
    progress, said_by, step_state, took,
};

/// Prints the status of a run.
pub(crate) fn status(cli: &Cli, run: Option<&str>) -> Result<Exit, Error> {
    let saved = SavedRun::open(cli, run)?;
    if cli.console.style == Style::Json {
        cli.console.result(&line(&status_line(cli, &saved)));
        return Ok(Exit::Done);
    }
    let (scheduler, alive) = (saved.scheduler(), saved.is_alive());
    let (header, plan, state) = (&saved.recorded.header, &saved.stored.plan, scheduler.state());
    let say = |text: &str| cli.console.result(text);
    say(&format!("{BOLD}{}{RESET}", one_line(&plan.title)));
    say(&format!("run {}", printable(&header.run)));
    say(&one_line(&format!("begun {} by {} on {}", header.started, header.user, header.host)));
    if let (Place::Here, Some((_, namespace)), false) = (&saved.place, kept_in(&saved.folder), alive) {
        say(&format!("this machine has only a copy of the run; add `--journal {namespace}` for its state"));
    }
    let summary = saved.summary();
    say(&format!("state: {}", describe(state.mode, alive, &took(summary.end))));
    if let Some(last) = summary.decisions_about_run().next().filter(|last| !last.why.is_empty()) {
        say(&one_line(&format!("{} by {}", last.what, said_by(&last.by, &last.why))));
    }
    say(&format!("steps: {}", tally(&scheduler, &summary, alive)));
    let left_out = left_out(&saved.stored.inventory, &scheduler);
    if !left_out.is_empty() {
        let names = one_line(&left_out.join(", "));
        say(&format!("left out: {names}; after the repair, a new run of the playbook includes them"));
    }
    if !summary.joined.is_empty() {
        let names = one_line(&summary.joined.join(", "));
        say(&format!("joined during the run: {names}; the plan has no steps for new nodes"));
    }
    node_lines(&scheduler, &summary, alive).iter().for_each(|line| say(line));
    let durations = || Durations::before(cli, &saved.folder);
    if let Some(left) = left(&saved, &scheduler, &summary, alive, durations) {
        say(&format!("time left: {}", about(left)));
    }
    if let (Mode::Paused | Mode::Finished(Outcome::Paused), Some(why)) = (state.mode, summary.pause()) {
        say(&format!("{YELLOW}paused{RESET}: {}", one_line(why)));
    }
    for Accepted { finding, by, why, .. } in plan.accepted.iter().chain(&state.accepted) {
        say(&format!("accepted: {}", one_line(&format!("{finding} by {by}: {why}"))));
    }
    let is_open = |id: StepId| !matches!(state.step(id).state, StepState::Done | StepState::Skipped);
    for (id, said) in summary.waived.iter().filter(|(id, _)| is_open(**id) && !state.rollback_started) {
        say(&one_line(&format!("to be skipped: {} by {said}", plan.step(*id).key)));
    }
    for (gate, opens) in state.awaited_windows.iter().filter(|_| alive) {
        let key = one_line(plan.gate_key(*gate));
        say(&format!("  {YELLOW}…{RESET} {key} waits for its window, which opens {}", one_line(opens)));
    }
    for gate in &state.open_approvals {
        let question = plan.approvals.get(gate).map_or("", String::as_str);
        say(&format!("  {YELLOW}?{RESET} {} asks: {}", one_line(plan.gate_key(*gate)), one_line(question)));
    }
    for open in state.open_hooks().filter(|open| alive && !open.stopped) {
        let event = one_line(&plan.hooks[open.fired.hook as usize].text);
        let how = match open.waits.as_str() {
            "" => "under way".to_string(),
            waits => format!("waits: {}", one_line(waits)),
        };
        say(&format!("  {YELLOW}…{RESET} on {event}: {how}"));
    }
    let is_over = !alive && !state.can_go_forward();
    for id in plan.ids() {
        let how = match (step_state(&scheduler, id, alive), &*state.step(id).reason) {
            // No kup follows this step any more. The lines above name it if it may have changed something.
            (StepState::Running { .. } | StepState::BackingOff { .. }, _) if is_over => continue,
            (StepState::Undoing, "") => "is being undone".to_string(),
            (StepState::Undoing, reason) => format!("is being undone, and waits: {}", one_line(reason)),
            (StepState::Running { .. } | StepState::BackingOff { .. }, "") if alive => {
                "under way".to_string()
            }
            (StepState::Running { .. } | StepState::BackingOff { .. }, "") => {
                "was running; its node will be asked for the result".to_string()
            }
            (StepState::Running { .. } | StepState::BackingOff { .. }, reason) => {
                format!("waits: {}", one_line(reason))
            }
            _ => continue,
        };
        say(&format!("  {YELLOW}…{RESET} {}: {how}", name(plan, id)));
    }
    // The plan already has the warnings of the checks before the run.
    for (id, step) in summary.steps.iter().filter(|(id, _)| !plan.step(**id).preflight) {
        for warning in step.outcome.warnings() {
            say(&format!("  {YELLOW}!{RESET} {}: {warning}", name(plan, *id)));
        }
    }
    for (step, failed) in summary.failures() {
        let how = match (failed.attempt, &state.step(step).state) {
            (Attempt::LastUndo, _) => "cannot be undone",
            (_, StepState::Undone) => "failed, undone",
            (_, StepState::UndoFailed) => "failed, not undone",
            (_, StepState::Skipped) if summary.waived.contains_key(&step) => "failed, skipped",
            (_, StepState::Skipped) => "failed, left out",
            _ => "failed",
        };
        let failure = &failed.failure;
        say(&format!("  {RED}✗{RESET} {} {how}: {}", name(plan, step), one_line(&failure.message)));
        failure.output.lines().for_each(|line| say(&format!("      {}", printable(line))));
        let hint = failed.hint(state);
        if !hint.is_empty() {
            say(&format!("      {CYAN}hint{RESET}: {}", one_line(hint)));
        }
    }
    say(&format!("journal: {}", printable(&saved.folder.path().display().to_string())));
    next_command::explanation(&scheduler).into_iter().for_each(&say);
    for command in next_command::of_run(cli, &saved, &scheduler, alive) {
        say(&format!("next: {command}"));
    }
    if !alive && state.can_go_forward() {
        let open = accept::open(summary.failures().iter().map(|(_, failed)| &failed.failure));
        let resume = format!("kup resume {}", header.run);
        let resume = cli.global.of_run(&saved.folder).complete(&resume);
        for (what, command) in accept::commands(&open, &resume) {
            say(&format!("to accept {}: {}", printable(&what), printable(&command)));
        }
    }
    Ok(Exit::Done)
}

/// Returns the status for programs.
fn status_line(cli: &Cli, saved: &SavedRun) -> StatusLine {
    let (why, summary) = (Why::new(saved), saved.summary());
    let (scheduler, alive) = (why.scheduler(), why.is_alive());
    let (header, plan, state) = (&saved.recorded.header, &saved.stored.plan, scheduler.state());
    let is_paused = matches!(state.mode, Mode::Paused | Mode::Finished(Outcome::Paused));
    let (steps, stages) = progress(scheduler, alive);
    StatusLine {
        v: VERSION,
        kind: "status".to_string(),
        run: header.run.clone(),
        title: plan.title.clone(),
        state: word(state.mode).to_string(),
        alive,
        started: header.started.clone(),
        by: format!("{}@{}", header.user, header.host),
        at: saved.now(alive),
        left: left(saved, scheduler, &summary, alive, || Durations::before(cli, &saved.folder)),
        paused: summary.pause().filter(|_| is_paused).unwrap_or_default().to_string(),
        steps,
        stages,
        accepted: plan.accepted.iter().chain(&state.accepted).map(AcceptedLine::from).collect(),
        joined: summary.joined,
        causes: why.run().causes,
        next: next_command::of_run(cli, saved, scheduler, alive),
    }
}

/// Estimates how long a run still takes, in milliseconds. For a run that is paused, this is the time after it is resumed.
/// `durations` returns what was known about its steps when it started.
pub(super) fn left(
    saved: &SavedRun,
    scheduler: &Scheduler,
    summary: &RunSummary,
    alive: bool,
    durations: impl FnOnce() -> Durations,
) -> Option<u64> {
    let mode = scheduler.state().mode;
    if !matches!(mode, Mode::Going | Mode::Paused | Mode::Finished(Outcome::Paused)) {
        return None;
    }
    let time_of_day = SystemTime::now().duration_since(UNIX_EPOCH).ok().filter(|_| !saved.is_simulated());
    time_left(scheduler, summary, &saved.stored.inventory, durations(), saved.now(alive), time_of_day)
}

/// Returns the word for the state of a run in JSON.
pub(crate) fn word(mode: Mode) -> &'static str {
    match mode {
        Mode::Going => "running",
        Mode::Stopping => "stopping",
        Mode::RollingBack => "rolling back",
        Mode::Paused | Mode::Finished(Outcome::Paused) => "paused",
        Mode::Finished(Outcome::Done) => "done",
        Mode::Finished(Outcome::Compensated) => "compensated",
        Mode::Finished(Outcome::Failed) => "failed",
    }
}

fn describe(mode: Mode, alive: bool, took: &str) -> String {
    match mode {
        Mode::Finished(_) | Mode::Paused => format!("{} after {took}", for_people(word(mode))),
        Mode::Going | Mode::Stopping | Mode::RollingBack if alive => format!("{} since {took}", word(mode)),
        Mode::Going | Mode::Stopping | Mode::RollingBack => {
            format!("interrupted while {} after {took}: its kup process has ended", word(mode))
        }
    }
}

fn name(plan: &Plan, id: StepId) -> String {
    let step = plan.step(id);
    match &step.node {
        Some(node) => one_line(&format!("{node} {}", step.text)),
        None => one_line(&step.text),
    }
}

/// Counts the steps by state.
fn tally(scheduler: &Scheduler, summary: &RunSummary, alive: bool) -> String {
    let is_over = !alive && !scheduler.state().can_go_forward();
    let mut counts: Vec<(&str, usize)> = Vec::new();
    for id in scheduler.plan().ids() {
        let has_failed = summary.steps.get(&id).is_some_and(|step| step.failed);
        let word = match step_state(scheduler, id, alive) {
            StepState::Waiting => "to do",
            StepState::Running { .. } | StepState::BackingOff { .. } if is_over => "not finished",
            StepState::Running { .. } | StepState::BackingOff { .. } => "under way",
            StepState::Done => "done",
            StepState::Failed => "failed",
            StepState::Skipped => "not needed",
            StepState::Undoing => "being undone",
            StepState::Undone if has_failed => "failed and undone",
            StepState::Undone => "undone",
            StepState::UndoFailed if has_failed => "failed and not undone",
            StepState::UndoFailed => "not undone",
        };
        match counts.iter_mut().find(|(w, _)| *w == word) {
            Some((_, n)) => *n += 1,
            None => counts.push((word, 1)),
        }
    }
    let parts: Vec<String> = counts.iter().map(|(word, n)| format!("{n} {word}")).collect();
    format!("{} ({})", count(scheduler.plan().steps.len(), "step"), parts.join(", "))
}
