//! `kup pause`, `abort`, `skip` and `retry`: decisions of a user about a run. An active run receives them
//! through its control socket. For an inactive run, they are written to the journal. In both cases, each
//! decision is an event.

use dsl::wording::and_more;
use engine::law;
use engine::plan::StepId;
use engine::scheduler::{Input, RunMode};
use engine::stop::StopCause;
use operations::identity::whoami;
use operations::record::control_socket::{ControlRequest, PAUSED, send};
use operations::record::remote_runs;
use operations::record::run_location::RunLocation;
use operations::record::run_record::RunRecord;
use operations::record::state::waits_for_a_person;
use operations::run::decision::{is_idle, must_be_open, open_step, reason};
use operations::run::launch::{self, LockClaim};
use operations::run::{cluster_notes, released_pods};
use operations::shell_word;
use operations::{Error, Exit, Result, one_line};
use runtime::soak;

use super::{remote_run, resume};
use crate::cli::Cli;
use crate::run::next_steps::{print_with_nodes, propose, report_changed_playbook};
use crate::terminal::Console;

/// Pauses a run: no new steps start, as after the first Ctrl-C.
pub(crate) fn pause(cli: &Cli, run: Option<&str>, why: Option<&str>) -> Result<Exit> {
    let why = reason(why)?;
    let mut saved = RunRecord::open_unfinished(&cli.context, run, "pause", &[("--why", why.as_str())])?;
    let cause = StopCause::Person;
    let by = whoami();

    // A run continues when its command is repeated, so it can be paused without a process.
    if !saved.has_other_process() {
        let only_awaits_approval = waits_for_a_person(&saved) && saved.state().stops.pause.is_none();
        if only_awaits_approval || !saved.append_if_new(Input::Pause { cause, by, why })? {
            return Err(saved.refusal("is not running, so there is nothing to pause"));
        }
        cli.console.say(&saved.cluster_line());
        cli.console.say(&format!("run {} will start no new steps until you resume it", saved.id()));
        propose(cli, &saved, "resume", "continue the run");
        return Ok(Exit::Done);
    }

    // A process that stays answers this itself, because the pause also replaces the decisions that it has just received.
    if matches!(saved.place, RunLocation::Elsewhere(_)) && waits_for_a_person(&saved) {
        return Err(Error::usage(PAUSED).see_status(saved.id()));
    }
    let only_ends_process =
        saved.state().stops.pause.as_ref().is_some_and(|pause| !pause.cause.needs_a_person());
    if saved.state().mode == RunMode::Stopping && !only_ends_process {
        return Err(saved.refusal("is already stopping: running steps will finish"));
    }

    let text = "pause requested: running steps will finish, and no new ones will start";
    hand_over(cli, &saved, &[ControlRequest::Pause { by, why, cause }], text)
}

/// Ends a run permanently.
pub(crate) fn abort(cli: &Cli, run: Option<&str>, why: &str, yes: bool) -> Result<Exit> {
    let console = cli.console;
    let by = whoami();
    let why = reason(Some(why))?;
    let opened = RunRecord::open_unfinished(&cli.context, run, "abort", &[("--why", why.as_str())]);
    let closable = opened.and_then(|mut saved| {
        if !saved.has_other_process() {
            cluster_notes::must_be_closable(&cli.context, &mut saved)?;
        }
        Ok(saved)
    });
    let mut saved = match (closable, run) {
        (Ok(saved), _) => saved,
        (Err(error), None) => return Err(error),
        (Err(error), Some(run)) => {
            let found = remote_runs::of_selected_cluster(&cli.context).unwrap_or_default();
            let remote = found.iter().find(|remote| remote.run == run).ok_or(error)?;
            return remote_run::abort(cli, remote, yes);
        }
    };
    let name = saved.id().to_string();

    let too_late = "it has already finished or is being rolled back";
    if !saved.has_other_process() && !saved.state().can_go_forward() {
        return Err(saved.refusal(&format!("was not changed: {too_late}")));
    }

    console.must_be_able_to_ask(yes, "kup status")?;
    let question =
        format!("Abort {}? It cannot be resumed, and nothing will be undone.", saved.in_question());
    console.confirm(yes, &question)?;

    if saved.has_other_process() {
        let text = "abort requested: running steps will finish, and no new ones will start";
        return hand_over(cli, &saved, &[ControlRequest::Abort { by, why }], text);
    }

    saved.append(Input::Abort { by, why }, too_late)?;
    cluster_notes::close(&cli.context, &saved);
    console.say(&saved.cluster_line());
    console.say(&format!("run {name} was aborted and cannot be resumed"));
    print_released_pods(cli, &saved);
    if saved.state().soaks.may_steer() {
        console.say(soak::LEFT_TAINTS);
    }
    print_with_nodes(cli, &saved);
    Ok(Exit::Done)
}

/// Names the pods that an interrupted `surge` has left. They would serve their old image for ever.
fn print_released_pods(cli: &Cli, saved: &RunRecord) {
    let Some(pods) = released_pods::of_run(&cli.context, saved) else {
        return cli.console.note("cannot check whether a `surge` pod remains from the interrupted drain");
    };
    for pod in pods {
        cli.console
            .say(&one_line(&format!("detached from its ReplicaSet: pod {} on {}", pod.name, pod.node)));
    }
}

/// Skips a step of a run. In a rollback, the step counts as undone.
pub(crate) fn skip(cli: &Cli, step: &str, run: Option<&str>, why: &str) -> Result<Exit> {
    let console = cli.console;
    let by = whoami();
    let why = reason(Some(why))?;
    if let Some(event) = step.strip_prefix("on ") {
        return skip_gates(cli, event, run, by, why);
    }
    let (mut saved, id) = open_step(&cli.context, "skip", step, run, &why)?;
    let key = saved.plan().step(id).key.clone();

    let is_undo = saved.state().rollback_started || saved.scheduler().awaits_decision_on_undo(id);
    if !is_undo {
        warn_dependents(console, &saved, id);
    }
    if is_undo || is_idle(&saved) {
        must_be_open(&saved, id)?;
    }

    console.say(&saved.cluster_line());
    if saved.has_other_process() {
        send(&saved, &[ControlRequest::Skip { step: key.clone(), by, why }])?;
    } else {
        saved.append(Input::Skip { step: id, by, why }, "the step has already finished or been skipped")?;
        if is_undo {
            propose(cli, &saved, "rollback", "continue the rollback");
        } else {
            propose(cli, &saved, "resume", "continue the run");
        }
    }

    let how = if is_undo { "counts as undone" } else { "will be skipped" };
    console.say(&format!("`{}` {how}", one_line(&key)));
    Ok(Exit::Done)
}

/// Lets a paused run continue without the gates of an event that have stopped it.
fn skip_gates(cli: &Cli, event: &str, run: Option<&str>, by: String, why: String) -> Result<Exit> {
    let command = format!("skip {}", shell_word(&format!("on {event}")));
    let mut saved = RunRecord::open_unfinished(&cli.context, run, &command, &[("--why", why.as_str())])?;
    if saved.has_other_process() {
        return Err(saved.refusal("is in progress; a gate can only be skipped after it has stopped the run"));
    }

    let input = Input::SkipGates { event: event.to_string(), by, why };
    saved.append(input, &one_line(&format!("no hook `on {event}` is holding it")))?;
    cli.console.say(&saved.cluster_line());
    propose(cli, &saved, "resume", "continue the run");
    cli.console.say(&one_line(&format!("`on {event}` counts as passed this time")));
    Ok(Exit::Done)
}

/// Retries a step, and continues with the steps that depend on it. In a rollback, retries its undo. Cancels an earlier skip of the
/// step.
pub(crate) fn retry(cli: &Cli, step: &str, run: Option<&str>, why: Option<&str>) -> Result<Exit> {
    let by = whoami();
    let why = reason(why)?;
    let (mut saved, id) = open_step(&cli.context, "retry", step, run, &why)?;
    let key = saved.plan().step(id).key.clone();

    let is_new = saved.state().step(id).attempt == 0;
    if saved.state().rollback_started || is_idle(&saved) {
        must_be_open(&saved, id)?;
        if is_new && !saved.scheduler().is_to_be_skipped(id) {
            return Err(Error::usage(format!("`{key}` has not run yet"))
                .hint(format!("continue with `kup resume {}`", saved.id())));
        }
    }

    let how = if is_new { "will no longer be skipped" } else { "will be retried" };
    let text = format!("`{}` {how}", one_line(&key));

    // This only takes back a `kup skip`, so the run does not continue.
    if is_new && !saved.has_other_process() {
        saved.append(Input::Retry { step: id, by, why }, "the step has already finished")?;
        cli.console.say(&saved.cluster_line());
        cli.console.say(&text);
        propose(cli, &saved, "resume", "continue the run");
        return Ok(Exit::Done);
    }

    resume::check_values(cli, &saved, &format!("retry {}", operations::shell_word(&key)), &[])?;
    report_changed_playbook(cli, &saved);
    if saved.has_other_process() {
        return hand_over(cli, &saved, &[ControlRequest::Retry { step: key, by, why }], &text);
    }
    let inputs = vec![Input::Retry { step: id, by, why }];
    launch::resume(&cli.context, cli, saved.with_repaired_files(), inputs, LockClaim::Own)
}

/// Sends requests to the process that works on a run, and then prints a text.
pub(super) fn hand_over(cli: &Cli, run: &RunRecord, requests: &[ControlRequest], text: &str) -> Result<Exit> {
    cli.console.say(&run.cluster_line());
    send(run, requests)?;
    cli.console.say(text);
    Ok(Exit::Done)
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
    for other in &plan.steps {
        let relies_on_it = other.needs.iter().any(|need| ensures.contains(need));
        if other.work.is_wanted() && relies_on_it {
            console.warn_always(&format!("`{}` depends on this step: {advice}", other.key));
        }
    }

    // A law can also hold steps back that do not need this one.
    let held = law::held_without(plan, &saved.stored.inventory, id);
    if let Some(first) = held.first()
        && let Some(node) = law::upgraded_server(plan.step(id))
    {
        let key = one_line(&plan.step(*first).key);
        let node = one_line(node);
        let more = and_more(held.len(), 1).map(|more| format!(" {more}")).unwrap_or_default();
        let text = format!("`{key}`{more} cannot start before the API server on {node} is upgraded");
        console.warn_always(&format!("{text}: upgrade it yourself first"));
    }
}
