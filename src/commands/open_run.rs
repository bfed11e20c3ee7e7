//! `kup run`, `kup upgrade` and `kup plan` for a playbook that already has a run: an open one, or that of `--key`.

use engine::scheduler::{Input, StepState};
use operations::environment::same_machines::check_cluster;
use operations::identity::whoami;
use operations::options::RunOptions;
use operations::plan::accept;
use operations::plan::issue::{Level, PlanIssue};
use operations::plan::request::RunRequest;
use operations::plan::review::PlanReview;
use operations::record::run_location::RunLocation;
use operations::record::run_record::RunRecord;
use operations::record::state::{final_exit, waits_for_a_person};
use operations::record::superseded::{LaterRuns, RunDirection};
use operations::run::decision::ResumeChanges;
use operations::run::key::RunKey;
use operations::run::launch::{self, LockClaim};
use operations::run::open_run::{self, abort_command, cost_of_starting_over};
use operations::run::stay_paused;
use operations::wording::{count, first_of};
use operations::{Exit, Result, one_line};
use stdlib::finding::VERSION_SKEW;

use super::resume::{confirm, print_changes};
use super::run::NewRun;
use crate::cli::Cli;
use crate::run::findings::{EnteredCommand, ReviewPrinter};
use crate::run::next_steps::{print_exceptions, print_next_commands, print_with_nodes};

/// Returns the run that a command without a key continues, and what it changes there. If it needs a new run instead, warns of
/// the open one, and adds its options to the request. `plan` is the hash in `--plan`.
pub(super) fn choose(
    cli: &Cli,
    request: &mut RunRequest,
    plan: Option<&str>,
) -> Result<Option<(RunRecord, ResumeChanges)>> {
    let mut newest = None;
    for saved in open_run::find(&cli.context, &request.args) {
        match compare(cli, &saved, request, plan) {
            Ok(changes) => return Ok(Some((saved, changes))),
            Err(why) => newest = newest.or(Some((saved, why))),
        }
    }

    // A copy can refer to other files beside it, so it cannot continue the run.
    if newest.is_none()
        && let Some(original) = open_run::find_original(&cli.context, request)
    {
        keep_options(cli, &original, request)?;
    }
    if let Some((saved, why)) = newest {
        cli.console.warn_always(&format!(
            "run {} ({}) is still open, and this command does not continue it: {why}. Only that run can undo its changes. \
             Continue it with `{}`, or abort it with `{}`",
            saved.id(),
            saved.description(),
            saved.command("resume"),
            abort_command(&saved)
        ));
        keep_options(cli, &saved, request)?;
    }
    Ok(None)
}

fn compare(
    cli: &Cli,
    saved: &RunRecord,
    request: &RunRequest,
    plan: Option<&str>,
) -> Result<ResumeChanges, String> {
    let changes = open_run::compare(saved, request)?;
    let state = saved.state();
    let why = if plan.is_some_and(|wanted| !saved.stored.digest.starts_with(wanted)) {
        "it has a different plan"
    } else if saved.has_other_process() || !matches!(saved.place, RunLocation::Here) {
        "it has a key"
    } else if state.has_open_rollback() {
        "its rollback has not finished"
    } else if !request.args.fault.is_empty() || !request.args.answer.is_empty() {
        "`--fault` and `--answer` apply only to a new run"
    } else if LaterRuns::of(&cli.context, saved).must_allow(RunDirection::Forward(&changes.without)).is_err()
    {
        "a later run has superseded it"
    } else if cost_of_starting_over(saved).is_none() {
        "its results may be outdated, and it has not drained or restarted anything"
    } else {
        return Ok(changes);
    };
    Err(why.to_string())
}

/// Adds the options of an open run that a request omits.
pub(super) fn keep_options(cli: &Cli, saved: &RunRecord, request: &mut RunRequest) -> Result<()> {
    if let Some(args) = open_run::kept_options(saved, request) {
        cli.console.note_always(&one_line(&format!(
            "reusing omitted options from run {}: `{}`",
            saved.id(),
            args.words("run")
        )));
        *request = RunRequest::read(&cli.context, &args)?;
    }
    Ok(())
}

/// Mentions the other open runs on the cluster. Fails if a new plan would override a decision in one of them.
pub(super) async fn check_new_plan(
    cli: &Cli,
    args: &RunOptions,
    key: &str,
    review: &PlanReview,
) -> Result<()> {
    for note in open_run::check_new_plan(&cli.context, args, key, review).await? {
        cli.console.note(&one_line(&note));
    }
    Ok(())
}

/// Continues the run of a repeated command, or reports why it cannot continue.
pub(super) fn continue_run(
    cli: &Cli,
    command: &NewRun,
    request: &RunRequest,
    key: Option<&RunKey>,
    mut saved: RunRecord,
    mut changes: ResumeChanges,
) -> Result<Exit> {
    let console = cli.console;
    let run = saved.id().to_string();
    changes.checkout.enter(&mut saved)?;

    // The repeated command has the same `--accept`, so record only what is new.
    let mut accepted = request.accepted()?;
    if key.is_none() || final_exit(&saved).is_none() {
        accepted = accept::in_cluster(&accepted, &saved.stored.inventory)?;
    }
    let known = saved.plan().accepted.iter().chain(&saved.state().accepted);
    accepted.retain(|new| !known.clone().any(|known| known.finding == new.finding));
    changes.accepts_finding = !accepted.is_empty();
    for new in &accepted {
        changes.notes.push(format!("accepted for the rest of the run: {}", new.finding));
    }

    // An answer from another process can continue this run, so the changes must be in its journal first.
    let asks_early =
        key.is_some() && !changes.is_empty() && (command.stay || cli.context.global.journal.is_some());
    if let Some(key) = key {
        if asks_early {
            confirm(cli, &saved, &changes, command.yes)?;
            std::mem::take(&mut changes).record(&mut saved, "")?;
        }
        let answers = key.answers(&saved)?;
        if !answers.is_empty() {
            return stay_paused::carry_out(&cli.context, cli, key, saved, answers);
        }
        if let Some(exit) = final_exit(&saved) {
            return report_end(cli, &saved, exit);
        }
    }

    // Without `--stay`, the same command retries a failed step. But a script repeats it too, so it never ends a person's pause.
    let stays_paused = match key {
        Some(_) => waits_for_a_person(&saved) && (command.stay || saved.state().stops.is_paused_by_person()),
        None => saved.state().stops.is_paused_on_request(),
    };
    if stays_paused {
        print_pause(cli, &saved, &changes);
        return Ok(Exit::Paused);
    }

    announce_resume(cli, &saved, key.is_some());
    if !asks_early {
        confirm(cli, &saved, &changes, command.yes)?;
    }
    let why = command.args.why.join("; ");
    changes.record(&mut saved, &why)?;

    let (saved, start, claim) = match key {
        Some(key) => (saved, Input::Continue { by: whoami() }, key.claim()),
        // A killed process has not finished its abort.
        None if saved.state().stops.abort.is_some() => {
            (saved, Input::Continue { by: whoami() }, LockClaim::Own)
        }
        None => (saved.with_repaired_files(), Input::StartRun { by: whoami(), why }, LockClaim::Own),
    };
    let inputs = accepted.into_iter().map(Input::Accept).chain([start]).collect();
    let only = saved.stored.inventory.only.join(",");
    let all = saved.run_options().map(|args| RunOptions { only: Vec::new(), ..args });
    let exit = launch::resume(&cli.context, cli, saved, inputs, claim)?;

    if exit == Exit::Done && !only.is_empty() && command.args.only.is_empty() {
        console.warn_always(&format!("run {run} kept `--only {only}`, so the other nodes are unchanged"));
        console.next(&all.as_ref().unwrap_or(&command.args).command("run", &cli.context.global));
    }
    Ok(exit)
}

/// Says that this command does not do all the work anew. A cron job's log needs this even with `--quiet`.
fn announce_resume(cli: &Cli, saved: &RunRecord, has_key: bool) {
    let why = match cost_of_starting_over(saved) {
        Some(cost) if !has_key => {
            format!("Starting over would {cost}; to do so anyway, first run `{}`", abort_command(saved))
        }
        _ => "To start over, use a new `--key`".to_string(),
    };
    cli.console.note_always(&one_line(&format!(
        "run {} is still open, so kup will continue it without repeating its finished steps. {why}",
        saved.id()
    )));
}

fn report_end(cli: &Cli, saved: &RunRecord, exit: Exit) -> Result<Exit> {
    check_cluster(&cli.context, saved)?;
    let how = match exit {
        Exit::Compensated if !saved.summary().has_failed() => "rolled back",
        Exit::Done => "done",
        exit => exit.meaning(),
    };
    cli.console.alarm(&format!("run {} has already finished: {how}", saved.id()));
    print_exceptions(cli.console, saved);
    print_next_commands(cli, saved);
    Ok(exit)
}

fn print_pause(cli: &Cli, saved: &RunRecord, changes: &ResumeChanges) {
    let why = one_line(saved.summary().pause().unwrap_or("requested by a user"));
    cli.console.alarm(&format!("run {} is paused: {why}", saved.id()));
    if !changes.is_empty() {
        cli.console.warn_always("the new `--set` or `--without` was not applied; pass it to `kup resume`");
    }
    print_with_nodes(cli, saved);
}

/// Shows what a repeated command would do: its changes, and the rest of the stored plan.
pub(super) fn preview(cli: &Cli, saved: &RunRecord, changes: &ResumeChanges) -> Result<()> {
    let console = cli.console;
    let is_paused = saved.state().stops.is_paused_on_request();
    let mut scheduler = saved.scheduler().clone();
    if !is_paused {
        console.note(&format!("run {} is open, and this command would continue it", saved.id()));
        for step in print_changes(cli, saved, changes)? {
            scheduler.handle(saved.now(false), Input::WorkUndone { step, now: String::new() });
        }
    }

    if let Some(settings) = &changes.settings {
        scheduler.handle(saved.now(false), Input::ChangeSettings(settings.clone()));
    }

    // Nodes with the same remaining steps share one list.
    let plan = scheduler.plan();
    let excluded = [saved.excluded(), changes.without.clone()].concat();
    let mut lanes: Vec<(Vec<String>, Vec<&str>)> = Vec::new();
    for id in plan.ids() {
        let is_left = scheduler.may_still_start(id)
            || matches!(saved.state().step(id).state, StepState::Running { .. });
        let is_skipped = saved.scheduler().is_to_be_skipped(id)
            || plan.nodes_of(id).any(|node| excluded.iter().any(|name| name == node));
        if is_left && !is_skipped && plan.step(id).work.is_wanted() {
            let node = plan.subject(id).unwrap_or("cluster");
            match lanes.last_mut() {
                Some((nodes, steps)) if nodes[0] == node => steps.push(&plan.step(id).text),
                _ => lanes.push((vec![node.to_string()], vec![plan.step(id).text.as_str()])),
            }
        }
    }
    let total: usize = lanes.iter().map(|(_, steps)| steps.len()).sum();
    lanes.dedup_by(|next, first| {
        let is_same = next.1 == first.1;
        if is_same {
            first.0.append(&mut next.0);
        }
        is_same
    });

    console.result(&format!("{} left in {}", count(total, "step"), saved.in_question()));
    for (nodes, steps) in lanes {
        console.result(&format!("  {}", one_line(&first_of(&nodes))));
        for step in steps {
            console.result(&format!("    {}", one_line(step)));
        }
    }
    if is_paused {
        print_pause(cli, saved, changes);
    }
    Ok(())
}

/// Returns whether the remaining work of an open run has a blocker. The versions of a half-upgraded cluster block a new run,
/// but not the one that has installed them.
pub(super) fn is_blocked(review: &PlanReview) -> bool {
    let is_skew = |blocker: &PlanIssue| {
        !blocker.findings.is_empty() && blocker.findings.iter().all(|finding| VERSION_SKEW.is(finding))
    };
    !review.issues.0.iter().filter(|issue| issue.level == Level::Blocker).all(is_skew)
}

/// Ends a preview with the verdict on the remaining work.
pub(super) fn conclude_preview(
    findings: &ReviewPrinter<'_>,
    entered: &EnteredCommand,
    args: &RunOptions,
    saved: &RunRecord,
) -> Exit {
    let cli = findings.cli;
    if is_blocked(findings.review) {
        findings.print(entered);
        cli.console
            .note(&format!("this blocks a new run; `{}` continues the open one", saved.command("resume")));
        return Exit::Blocked;
    }

    if !saved.state().stops.is_paused_on_request() {
        cli.console.next(&args.command("run", &cli.context.global));
    }
    Exit::Done
}
