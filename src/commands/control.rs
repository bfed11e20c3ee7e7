//! `kup pause`, `abort`, `skip` and `retry`: decisions of a user about a run. An active run receives them
//! through its control socket. For an inactive run, they are written to the journal. In both cases, each
//! decision is an event.

use engine::law;
use engine::plan::StepId;
use engine::scheduler::{Input, Mode, StepState};
use engine::stop::StopCause;

use crate::cli::config::whoami;
use crate::cli::{Cli, Console, Error, Exit, Result, next_command, one_line, shell_word};
use crate::plan::accept::check_reason;
use crate::record::key;
use crate::record::place::Place;
use crate::record::run_record::RunRecord;
use crate::report::step_state;
use crate::run::control_socket::{PAUSED, Request, send};
use crate::run::execute::{self, Claim};
use crate::run::stay;

/// Pauses a run: no new steps start, as after the first Ctrl-C. A run with a key needs no process for this, because its Job or
/// its fleet would start the next one.
pub(crate) fn pause(cli: &Cli, run: Option<&str>, why: Option<&str>) -> Result<Exit> {
    let why = reason(why)?;
    let mut saved = RunRecord::open_unfinished(cli, run, "pause", &[("--why", why.as_str())])?;
    let cause = StopCause::Person;
    let by = whoami();
    if !saved.has_other_process() {
        let can_continue = key::key_of(&saved.folder).is_some() && !stay::waits_for_a_person(&saved);
        if !can_continue || !saved.append_if_new(Input::Pause { cause, by, why })? {
            return Err(saved.refusal("is not running, so there is nothing to pause"));
        }
        cli.console.say(&format!("run {} starts no new steps until a person continues it", saved.id()));
        cli.console.next(&saved.command("resume"));
        return Ok(Exit::Done);
    }
    // A process that stays answers this itself, because the pause also replaces the decisions that it has just received.
    if matches!(saved.place, Place::Elsewhere(_)) && stay::waits_for_a_person(&saved) {
        return Err(Error::usage(PAUSED).see_status(saved.id()));
    }
    let only_ends_process =
        saved.state().stops.pause.as_ref().is_some_and(|pause| !pause.cause.needs_a_person());
    if saved.state().mode == Mode::Stopping && !only_ends_process {
        return Err(saved.refusal("is already stopping: running steps will finish"));
    }
    let text = "asked to pause: running steps will finish, and no new ones will start";
    hand_over(cli, &saved, &[Request::Pause { by, why, cause }], text)
}

/// Ends a run permanently.
pub(crate) fn abort(cli: &Cli, run: Option<&str>, why: &str, yes: bool) -> Result<Exit> {
    let console = cli.console;
    let by = whoami();
    let why = reason(Some(why))?;
    let mut saved = RunRecord::open_unfinished(cli, run, "abort", &[("--why", why.as_str())])?;
    let name = saved.id().to_string();
    let too_late = "it has already ended, or is being rolled back";
    if !saved.has_other_process() && !saved.state().can_go_forward() {
        return Err(saved.refusal(&format!("was not changed: {too_late}")));
    }
    console.must_be_able_to_ask(yes, "kup status")?;
    let question = format!("End {} for good? Nothing is undone.", saved.in_question());
    console.confirm(yes, &question)?;
    if saved.has_other_process() {
        let text = "asked to end: running steps will finish, and no new ones will start";
        return hand_over(cli, &saved, &[Request::Abort { by, why }], text);
    }
    saved.append(Input::Abort { by, why }, too_late)?;
    console.say(&format!("run {name} is over for good: it cannot be resumed"));
    next_command::print_with_nodes(cli, &saved);
    Ok(Exit::Done)
}

/// Opens the run of a decision about a step, and finds the step.
fn open_step(cli: &Cli, verb: &str, step: &str, run: Option<&str>, why: &str) -> Result<(RunRecord, StepId)> {
    let words = format!("{verb} {}", shell_word(step));
    let saved = RunRecord::open_unfinished(cli, run, &words, &[("--why", why)])?;
    saved.must_not_be_aborted()?;
    saved.must_not_await_rollback()?;
    find_step(&saved, step).map(|id| (saved, id))
}

/// Skips a step of a run. In a rollback, the step counts as undone.
pub(crate) fn skip(cli: &Cli, step: &str, run: Option<&str>, why: &str) -> Result<Exit> {
    let console = cli.console;
    let by = whoami();
    let why = reason(Some(why))?;
    let (mut saved, id) = open_step(cli, "skip", step, run, &why)?;
    let key = saved.plan().step(id).key.clone();
    let is_undo = saved.state().rollback_started;
    if !is_undo {
        warn_dependents(console, &saved, id);
    }
    if is_undo || is_idle(&saved) {
        must_be_open(&saved, id)?;
    }
    if saved.has_other_process() {
        send(&saved, &[Request::Skip { step: key.clone(), by, why }])?;
    } else {
        saved
            .append(Input::Skip { step: id, by, why }, "the step has already ended, or was skipped before")?;
        console.next(&saved.command(if is_undo { "rollback" } else { "resume" }));
    }
    let how = if is_undo { "counts as undone" } else { "is skipped when its turn comes" };
    console.say(&format!("`{}` {how}", one_line(&key)));
    Ok(Exit::Done)
}

/// Retries a step, and continues with the steps that depend on it. In a rollback, retries its undo. Cancels an earlier skip of the
/// step.
pub(crate) fn retry(cli: &Cli, step: &str, run: Option<&str>, why: Option<&str>) -> Result<Exit> {
    let by = whoami();
    let why = reason(why)?;
    let (mut saved, id) = open_step(cli, "retry", step, run, &why)?;
    let key = saved.plan().step(id).key.clone();
    let is_new = saved.state().step(id).attempt == 0;
    if saved.state().rollback_started || is_idle(&saved) {
        must_be_open(&saved, id)?;
        if is_new && !saved.scheduler().is_to_be_skipped(id) {
            return Err(Error::usage(format!("`{key}` was not tried yet"))
                .hint(format!("continue with `kup resume {}`", saved.id())));
        }
    }
    let how = if is_new { "is not skipped any more" } else { "is tried again" };
    let text = format!("`{}` {how}", one_line(&key));
    if is_new && !saved.has_other_process() {
        saved.append(Input::Retry { step: id, by, why }, "the step has already ended")?;
        cli.console.say(&text);
        cli.console.next(&saved.command("resume"));
        return Ok(Exit::Done);
    }
    next_command::report_changed_playbook(cli, &saved);
    if saved.has_other_process() {
        return hand_over(cli, &saved, &[Request::Retry { step: key, by, why }], &text);
    }
    execute::resume(cli, saved.with_repaired_files(), vec![Input::Retry { step: id, by, why }], Claim::Own)
}

/// Sends requests to the process that works on a run, and then prints a text.
pub(super) fn hand_over(cli: &Cli, run: &RunRecord, requests: &[Request], text: &str) -> Result<Exit> {
    send(run, requests)?;
    cli.console.say(text);
    Ok(Exit::Done)
}

/// Returns whether no process executes steps of a run.
fn is_idle(saved: &RunRecord) -> bool {
    saved.is_stopped() || !saved.is_alive()
}

/// Reads the reason for a decision. It can be omitted, but it must have a letter.
pub(super) fn reason(why: Option<&str>) -> Result<String> {
    let Some(why) = why else { return Ok(String::new()) };
    check_reason(why)?;
    Ok(why.trim().to_string())
}

/// Finds a step by its key, or by the end of its key if only one step matches.
fn find_step(saved: &RunRecord, wanted: &str) -> Result<StepId> {
    let plan = saved.plan();
    if let Some(id) = plan.ids().find(|id| plan.step(*id).key == wanted) {
        return Ok(id);
    }
    let end = format!("/{wanted}");
    let fits: Vec<StepId> = plan.ids().filter(|id| plan.step(*id).key.ends_with(&end)).collect();
    match fits.as_slice() {
        [one] => Ok(*one),
        [] => {
            let keys = plan.steps.iter().map(|step| step.key.as_str());
            let otherwise = format!("`kup show {} --json` has the keys of its steps", saved.id());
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
fn must_be_open(saved: &RunRecord, id: StepId) -> Result<()> {
    let scheduler = saved.scheduler();
    if scheduler.may_still_start(id) || (is_idle(saved) && scheduler.awaits_decision_on_undo(id)) {
        return Ok(());
    }
    let name = saved.id();
    let key = &saved.plan().step(id).key;
    if let StepState::Running { .. } = step_state(scheduler, id, false) {
        let message = format!("`{key}` was running when the run ended, and its outcome is unknown");
        return Err(Error::usage(message).hint(format!("`kup resume {name}` asks its node first")));
    }
    let message = format!("it is too late for `{key}`: it has ended, or the run is being rolled back");
    Err(Error::usage(message).see_status(name))
}

/// Warns if later steps depend on this step.
fn warn_dependents(console: Console, saved: &RunRecord, id: StepId) {
    let plan = saved.plan();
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
        console.warn_always(&format!("`{}` depends on this step: {advice}", plan.step(other).key));
    }
    let held = law::held_without(plan, &saved.stored.inventory, id);
    if let (Some(first), Some(node)) = (held.first(), law::upgraded_server(plan.step(id))) {
        let key = one_line(&plan.step(*first).key);
        let node = one_line(node);
        let more = if held.len() > 1 { format!(" and {} more", held.len() - 1) } else { String::new() };
        let text = format!("`{key}`{more} cannot start before the API server of {node} is upgraded");
        console.warn_always(&format!("{text}: upgrade it yourself first"));
    }
}
