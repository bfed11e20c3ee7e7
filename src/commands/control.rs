//! `kup pause`, `abort`, `skip` and `retry`: decisions of a user about a run. An active run receives them
//! through its control socket. For an inactive run, they are written to the journal. In both cases, each
//! decision is an event.

use std::sync::Arc;

use engine::event::Event;
use engine::law;
use engine::plan::StepId;
use engine::scheduler::{Input, Mode, Scheduler, StepState};

use crate::cli::config::{Cli, whoami};
use crate::cli::console::{Console, RESET, YELLOW};
use crate::cli::error::Error;
use crate::cli::escape::{one_line, shell_word};
use crate::cli::exit::Exit;
use crate::cli::next_command;
use crate::plan::accept::check_reason;
use crate::record::saved_run::SavedRun;
use crate::report::{node_lines, step_state};
use crate::run::control_socket::{Request, send};
use crate::run::execute::{self, Claim};

/// Pauses an active run: no new steps start, as after the first Ctrl-C.
pub(crate) fn pause(cli: &Cli, run: Option<&str>, why: Option<&str>) -> Result<Exit, Error> {
    let why = reason(why)?;
    let saved = SavedRun::open_unfinished(cli, run, "pause", &[("--why", why.as_str())])?;
    let name = saved.folder.run();
    if !saved.has_other_process() {
        let message = format!("run {name} is not running, so there is nothing to pause");
        return Err(Error::usage(message).see_status(name));
    }
    // A second request would act like a second Ctrl-C, which cancels running steps.
    if saved.scheduler().state().mode == Mode::Stopping {
        let message = format!("run {name} is already stopping: running steps will finish");
        return Err(Error::usage(message).see_status(name));
    }
    send(&saved, &[Request::Pause { by: whoami(), why }])?;
    cli.console.say("asked to pause: running steps will finish, and no new ones will start");
    Ok(Exit::Done)
}

/// Ends a run permanently.
pub(crate) fn abort(cli: &Cli, run: Option<&str>, why: &str, yes: bool) -> Result<Exit, Error> {
    let (console, by, why) = (cli.console, whoami(), reason(Some(why))?);
    let saved = SavedRun::open_unfinished(cli, run, "abort", &[("--why", why.as_str())])?;
    let name = saved.folder.run();
    let too_late = "it has already ended, or is being rolled back";
    if !saved.has_other_process() && !saved.scheduler().state().can_go_forward() {
        return Err(not_changed(&saved, too_late));
    }
    console.must_be_able_to_ask(yes, "kup status")?;
    let question = format!("End run {name} ({}) for good? Nothing is undone.", saved.description());
    console.confirm(yes, &question)?;
    if saved.has_other_process() {
        send(&saved, &[Request::Abort { by, why }])?;
        console.say("asked to end: running steps will finish, and no new ones will start");
        return Ok(Exit::Done);
    }
    append(&saved, Input::Abort { by, why }, too_late)?;
    console.say(&format!("run {name} is over for good: it cannot be resumed"));
    let saved = SavedRun::open(cli, Some(name))?;
    let scheduler = saved.scheduler();
    node_lines(&scheduler, &saved.summary(), false).iter().for_each(|line| console.say(line));
    next_command::explanation(&scheduler).into_iter().for_each(|text| console.say(text));
    for command in next_command::of_run(cli, &saved, &scheduler, false) {
        console.say(&format!("next: {command}"));
    }
    Ok(Exit::Done)
}

/// Skips a step of a run. In a rollback, the step counts as undone.
pub(crate) fn skip(cli: &Cli, step: &str, run: Option<&str>, why: &str) -> Result<Exit, Error> {
    let (console, by, why) = (cli.console, whoami(), reason(Some(why))?);
    let words = format!("skip {}", shell_word(step));
    let saved = SavedRun::open_unfinished(cli, run, &words, &[("--why", why.as_str())])?;
    saved.must_not_be_aborted()?;
    let id = find_step(&saved, step)?;
    let key = saved.stored.plan.step(id).key.clone();
    let is_undo = saved.scheduler().state().rollback_started;
    if !is_undo {
        warn_dependents(console, &saved, id);
    }
    if is_undo || saved.is_stopped() || !saved.is_alive() {
        must_be_open(&saved, id)?;
    }
    if saved.has_other_process() {
        send(&saved, &[Request::Skip { step: key.clone(), by, why }])?;
    } else {
        append(
            &saved,
            Input::Skip { step: id, by, why },
            "the step has already ended, or was skipped before",
        )?;
        let next = format!("kup {} {}", if is_undo { "rollback" } else { "resume" }, saved.folder.run());
        console.say(&format!("next: {}", cli.global.of_run(&saved.folder).complete(&next)));
    }
    console.say(&match is_undo {
        true => format!("`{}` counts as undone", one_line(&key)),
        false => format!("`{}` is skipped when its turn comes", one_line(&key)),
    });
    Ok(Exit::Done)
}

/// Retries a step, and continues with the steps that depend on it. In a rollback, retries its undo. Cancels an earlier skip of the
/// step.
pub(crate) fn retry(cli: &Cli, step: &str, run: Option<&str>, why: Option<&str>) -> Result<Exit, Error> {
    let (by, why) = (whoami(), reason(why)?);
    let words = format!("retry {}", shell_word(step));
    let saved = SavedRun::open_unfinished(cli, run, &words, &[("--why", why.as_str())])?;
    saved.must_not_be_aborted()?;
    let id = find_step(&saved, step)?;
    let key = saved.stored.plan.step(id).key.clone();
    let scheduler = saved.scheduler();
    let is_new = scheduler.state().step(id).attempt == 0;
    if scheduler.state().rollback_started || saved.is_stopped() || !saved.is_alive() {
        must_be_open(&saved, id)?;
        if is_new && !scheduler.is_to_be_skipped(id) {
            return Err(Error::usage(format!("`{key}` was not tried yet"))
                .hint(format!("continue with `kup resume {}`", saved.folder.run())));
        }
    }
    let how = if is_new { "is not skipped any more" } else { "is tried again" };
    if is_new && !saved.has_other_process() {
        append(&saved, Input::Retry { step: id, by, why }, "the step has already ended")?;
        cli.console.say(&format!("`{}` {how}", one_line(&key)));
        let next = saved.options.complete(&format!("kup resume {}", saved.folder.run()));
        cli.console.say(&format!("next: {next}"));
        return Ok(Exit::Done);
    }
    next_command::report_changed_playbook(cli, &saved);
    if saved.has_other_process() {
        send(&saved, &[Request::Retry { step: key.clone(), by, why }])?;
        cli.console.say(&format!("`{}` {how}", one_line(&key)));
        return Ok(Exit::Done);
    }
    execute::resume(cli, saved.with_repaired_files(), vec![Input::Retry { step: id, by, why }], Claim::Own)
}

/// Reads the reason for a decision. It can be omitted, but it must have a letter.
pub(super) fn reason(why: Option<&str>) -> Result<String, Error> {
    let Some(why) = why else { return Ok(String::new()) };
    check_reason(why)?;
    Ok(why.trim().to_string())
}

/// Finds a step by its key, or by the end of its key if only one step matches.
fn find_step(saved: &SavedRun, wanted: &str) -> Result<StepId, Error> {
    let plan = &saved.stored.plan;
    if let Some(id) = plan.ids().find(|id| plan.step(*id).key == wanted) {
        return Ok(id);
    }
    let end = format!("/{wanted}");
    let fits: Vec<StepId> = plan.ids().filter(|id| plan.step(*id).key.ends_with(&end)).collect();
    match fits.as_slice() {
        [one] => Ok(*one),
        [] => {
            let keys = plan.steps.iter().map(|step| step.key.as_str());
            let otherwise = format!("`kup show {} --json` has the keys of its steps", saved.folder.run());
            let error = Error::usage(format!("the run has no step `{wanted}`"));
            Err(error.did_you_mean(wanted, keys, &otherwise))
        }
        many => {
            let names = many.iter().take(3).map(|id| format!("`{}`", plan.step(*id).key));
            let names = names.collect::<Vec<_>>().join(", ");
            Err(Error::usage(format!("`{wanted}` fits {} steps: {names}", many.len()))
                .hint("give the whole key"))
        }
    }
}

/// Fails if it is too late to skip or retry a step or its undo.
fn must_be_open(saved: &SavedRun, id: StepId) -> Result<(), Error> {
    let scheduler = saved.scheduler();
    let is_idle = saved.is_stopped() || !saved.is_alive();
    if scheduler.may_still_start(id) || (is_idle && scheduler.awaits_decision_on_undo(id)) {
        return Ok(());
    }
    let (name, key) = (saved.folder.run(), &saved.stored.plan.step(id).key);
    let running = matches!(step_state(&scheduler, id, false), StepState::Running { .. });
    Err(match running {
        true => Error::usage(format!("`{key}` was running when the run ended, and its outcome is unknown"))
            .hint(format!("`kup resume {name}` asks its node first")),
        false => {
            Error::usage(format!("it is too late for `{key}`: it has ended, or the run is being rolled back"))
                .see_status(name)
        }
    })
}

/// Warns if later steps depend on this step.
fn warn_dependents(console: Console, saved: &SavedRun, id: StepId) {
    let plan = &saved.stored.plan;
    let ensures = &plan.step(id).ensures;
    let advice = match law::kept_out(plan.step(id)) {
        // After a failed drain, kup has uncordoned the node.
        Some(node) => format!("drain {} yourself first, and leave it cordoned", one_line(node)),
        None => "make sure that it can run without it".to_string(),
    };
    let relies = |other: &StepId| {
        let other = plan.step(*other);
        other.work.is_wanted() && other.needs.iter().any(|need| ensures.contains(need))
    };
    for other in plan.ids().filter(relies) {
        let key = one_line(&plan.step(other).key);
        console.alarm(&format!("{YELLOW}warning{RESET}: `{key}` depends on this step: {advice}"));
    }
    let held = law::held_without(plan, &saved.stored.inventory, id);
    if let (Some(first), Some(node)) = (held.first(), law::upgraded_server(plan.step(id))) {
        let (key, node) = (one_line(&plan.step(*first).key), one_line(node));
        let more = if held.len() > 1 { format!(" and {} more", held.len() - 1) } else { String::new() };
        console.alarm(&format!(
            "{YELLOW}warning{RESET}: `{key}`{more} cannot start before the API server of {node} is upgraded: \
             upgrade it yourself first"
        ));
    }
}

/// Writes a decision to the journal of an inactive run, which does not continue. `otherwise` explains why a decision has no
/// effect.
pub(crate) fn append(saved: &SavedRun, input: Input, otherwise: &str) -> Result<(), Error> {
    let (mut journal, recorded) = saved.open_journal()?;
    let (at, plan) = (journal.last_at(), Arc::new(saved.stored.plan.clone()));
    let mut scheduler = Scheduler::replay(plan, recorded.header.seed, recorded.events);
    scheduler.handle(at, input);
    let events = std::iter::from_fn(|| scheduler.poll_event());
    // For a retry, the scheduler would also continue the run.
    let events = events.take_while(|event| !matches!(event, Event::RunStarted | Event::RunResumed { .. }));
    let events: Vec<_> = events.map(|event| (at, event)).collect();
    if events.is_empty() {
        return Err(not_changed(saved, otherwise));
    }
    journal.append(&events)?;
    Ok(())
}

fn not_changed(saved: &SavedRun, why: &str) -> Error {
    let name = saved.folder.run();
    Error::usage(format!("run {name} was not changed: {why}")).see_status(name)
}
