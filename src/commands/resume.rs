//! `kup resume [RUN]` and `takeover`: continue a run from its journal.

use engine::event::Outcome;
use engine::plan::StepId;
use engine::problem::AcceptedFinding;
use engine::scheduler::Input;
use operations::identity::whoami;
use operations::plan::accept;
use operations::record::control_socket::{ControlRequest, send};
use operations::record::run_record::RunRecord;
use operations::record::superseded::{LaterRuns, RunDirection};
use operations::run::decision::{ResumeChanges, must_be_excludable, must_be_idle, must_keep_work, reason};
use operations::run::launch::{self, LockClaim};
use operations::run::{changed_values, cluster_notes, new_settings};
use operations::{Error, Exit, Result, one_line};
use stdlib::finding;

use crate::cli::Cli;
use crate::cli::args::ResumeArgs;
use crate::commands::approve::print_approvals;
use crate::run::downgrades;
use crate::run::next_steps::{print_exceptions, print_with_nodes, report_changed_playbook};
use crate::terminal::Console;

/// Continues a run.
pub(crate) fn resume(cli: &Cli, args: &ResumeArgs) -> Result<Exit> {
    let console = cli.console;
    let ResumeArgs { run, without, set, accept, why, yes } = args;
    let accepted = accept::read(accept, why)?;
    let mut given: Vec<(&str, &str)> = Vec::new();
    for (name, values) in [("--without", without), ("--set", set), ("--accept", accept), ("--why", why)] {
        for value in values {
            given.push((name, value.as_str()));
        }
    }
    let why = if why.is_empty() { None } else { Some(why.join("; ")) };
    let why = reason(why.as_deref())?;

    // Make sure that the run can continue in this way.
    let mut saved = RunRecord::open_unfinished(&cli.context, run.as_deref(), "resume", &given)?;
    if !saved.is_paused() {
        must_be_idle(&saved)?;
    }
    cluster_notes::add_to(&cli.context, &mut saved);
    LaterRuns::of(&cli.context, &saved).must_be_current()?;
    if let Some(exit) = exit_if_over(cli, &saved)? {
        return Ok(exit);
    }
    let without = &saved.stored.inventory.select(without);
    let mut accepted = accept::in_cluster(&accepted, &saved.stored.inventory)?;
    let mut notes = Vec::new();
    if let Some(file) = &cli.context.global.values {
        let in_file = changed_values::new_acceptances(&saved, file)?;
        notes.extend(in_file.iter().map(|new| format!("accepted for the rest of the run: {}", new.finding)));
        accept::add_new(&mut accepted, in_file);
    }
    let later = LaterRuns::of(&cli.context, &saved);
    let direction =
        if saved.state().goes_back() { later.own_direction() } else { RunDirection::Forward(without) };
    later.must_allow(direction)?;
    check_values(cli, &saved, "resume", set)?;
    let settings = new_settings::read(&saved, set, &why)?.map(Box::new);

    // Show what follows, and ask.
    console.must_be_able_to_ask(*yes, "kup status")?;
    for node in without {
        must_be_excludable(&saved, node)?;
    }
    must_keep_work(&saved, without)?;
    let accepts_finding = !accepted.is_empty();
    let mut changes = ResumeChanges {
        settings,
        without: without.clone(),
        accepts_finding,
        notes,
        ..ResumeChanges::default()
    };
    confirm(cli, &saved, &changes, *yes)?;

    changes.without.retain(|node| !saved.state().excluded_nodes.contains(node));
    if saved.has_other_process() {
        console.say(&saved.cluster_line());
        print_unreported(console, &saved, &accepted);
        let ResumeChanges { settings, without, .. } = changes;
        send(&saved, &[ControlRequest::Resume { by: whoami(), why, without, accepted, settings }])?;
        if saved.is_alive() {
            console.say("the waiting kup process will continue the run");
        }
        return Ok(Exit::Done);
    }

    // No process waits, so this one records the decisions and continues the run.
    changes.record(&mut saved, &why)?;
    print_unreported(console, &saved, &accepted);
    let mut inputs: Vec<Input> = accepted.into_iter().map(Input::Accept).collect();
    inputs.push(Input::StartRun { by: whoami(), why });
    launch::resume(&cli.context, cli, saved.with_repaired_files(), inputs, LockClaim::Own)
}

/// Reports how the values file differs from a run that is about to continue.
pub(super) fn check_values(cli: &Cli, saved: &RunRecord, verb: &str, set: &[String]) -> Result<()> {
    for warning in changed_values::check(&cli.context, saved, verb, set)? {
        cli.console.warn_always(&one_line(&warning));
    }
    Ok(())
}

/// Shows how a run would continue, and fails unless the user agrees.
pub(super) fn confirm(cli: &Cli, saved: &RunRecord, changes: &ResumeChanges, yes: bool) -> Result<()> {
    saved.must_have_same_files()?;
    print_changes(cli, saved, changes)?;
    cli.console.confirm(yes, &format!("Continue {}?", saved.in_question()))
}

/// Prints what a run waits for, and what will differ from its plan. Returns the steps that a person has undone.
pub(super) fn print_changes(cli: &Cli, saved: &RunRecord, changes: &ResumeChanges) -> Result<Vec<StepId>> {
    let console = cli.console;
    print_what_follows(console, saved);
    for note in &changes.notes {
        console.note(&one_line(note));
    }
    if let Some(settings) = &changes.settings {
        console.say(&one_line(&format!("set for the rest of the run: {}", settings.text())));
    }
    if !changes.without.is_empty() {
        console.say(&one_line(&format!("excluded for the rest of the run: {}", changes.without.join(", "))));
    }
    report_changed_playbook(cli, saved);
    let shown = downgrades::print(cli, saved, &changes.without);
    // An accepted finding may let the version check pass.
    if changes.accepts_finding { Ok(shown.unwrap_or_default()) } else { shown }
}

/// Continues a run whose lock is held by another process. It waits until the lease has expired, or takes the lock
/// immediately if a reason is given.
pub(crate) fn takeover(cli: &Cli, run: Option<&str>, force: Option<String>, yes: bool) -> Result<Exit> {
    if force.as_ref().is_some_and(|why| why.trim().is_empty()) {
        return Err(Error::usage("`--force` is empty").hint("give a reason; it appears in the report"));
    }

    let options = [("--force", force.as_deref().unwrap_or_default())];
    let mut saved = RunRecord::open_unfinished(&cli.context, run, "takeover", &options)?;
    cluster_notes::add_to(&cli.context, &mut saved);
    LaterRuns::of(&cli.context, &saved).must_be_current()?;
    must_be_idle(&saved)?;
    saved.must_be_here("takeover")?;
    if let Some(exit) = exit_if_over(cli, &saved)? {
        return Ok(exit);
    }

    check_values(cli, &saved, "takeover", &[])?;
    cli.console.must_be_able_to_ask(yes, "kup status")?;
    print_what_follows(cli.console, &saved);
    downgrades::print(cli, &saved, &[])?;
    let run = saved.in_question();
    let question = match force {
        Some(_) => {
            format!(
                "Take over the lock for {run} now? The kup process that holds it must no longer be running."
            )
        }
        None => format!("Wait for the lock to expire, then continue {run}?"),
    };
    cli.console.confirm(yes, &question)?;

    let inputs = vec![Input::StartRun { by: whoami(), why: String::new() }];
    launch::resume(&cli.context, cli, saved, inputs, LockClaim::TakeOver { force })
}

/// Prints the rollback that the run starts when it continues, or else the approvals that it waits for.
fn print_what_follows(console: Console, saved: &RunRecord) {
    match saved.awaited_rollback() {
        Some(state) => console.alarm(&format!("run {} {state}", saved.id())),
        None => print_approvals(console, saved),
    }
}

/// Returns the exit code for a run that is over and cannot be continued. Returns `None` for any other run.
fn exit_if_over(cli: &Cli, saved: &RunRecord) -> Result<Option<Exit>> {
    let console = cli.console;
    if saved.is_done_with_exceptions() {
        print_exceptions(console, saved);
        print_with_nodes(cli, saved);
        return Ok(Some(Exit::Done));
    }
    let (exit, how) = match saved.outcome() {
        Some(Outcome::Done) => (Exit::Done, "is done: there is nothing left to do"),
        Some(Outcome::Compensated) => (Exit::Compensated, "was rolled back and cannot be resumed"),
        Some(Outcome::Failed | Outcome::Paused) | None => return saved.must_not_be_aborted().map(|()| None),
    };
    console.say(&format!("run {} {how}", saved.id()));
    Ok(Some(exit))
}

/// Prints the accepted findings that no failed check of the run has reported.
fn print_unreported(console: Console, saved: &RunRecord, accepted: &[AcceptedFinding]) {
    let mut found = Vec::new();
    for (step, failed) in saved.summary().failures() {
        for finding in &failed.failure.findings {
            found.extend(finding::accepting_names(finding, saved.plan().step(step).node.as_deref()));
        }
    }

    // A drain asks for this one itself.
    let data_loss = finding::DATA_LOSS.here("").kind;
    let others = accepted.iter().filter(|accepted| !accepted.finding.starts_with(&data_loss));
    for AcceptedFinding { finding, .. } in others.filter(|accepted| !found.contains(&accepted.finding)) {
        console.note(&format!("`{}` is accepted, but no failed check has reported it", one_line(finding)));
    }
}
