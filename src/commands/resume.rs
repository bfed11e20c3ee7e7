//! `kup resume [RUN]` and `kup rollback [RUN]`: continue a run from its journal, or roll it back.

use engine::event::Outcome;
use engine::finding::{Accepted, named};
use engine::scheduler::{Input, Mode, Scheduler};

use crate::cli::config::{Cli, whoami};
use crate::cli::console::{Console, RESET, YELLOW};
use crate::cli::error::Error;
use crate::cli::escape::one_line;
use crate::cli::exit::Exit;
use crate::cli::next_command;
use crate::commands::approve::print_approvals;
use crate::commands::control::{append, reason};
use crate::plan::accept;
use crate::record::saved_run::SavedRun;
use crate::run::control_socket::{Request, send};
use crate::run::execute::{self, Claim};

/// Continues a run.
pub(crate) fn resume(
    cli: &Cli,
    run: Option<&str>,
    without: &[String],
    (accept, why): (&[String], &[String]),
    yes: bool,
) -> Result<Exit, Error> {
    let console = cli.console;
    let accepted = accept::read(accept, why)?;
    let given = [("--without", without), ("--accept", accept), ("--why", why)];
    let given = given.into_iter().flat_map(|(name, all)| all.iter().map(move |one| (name, one.as_str())));
    let given: Vec<(&str, &str)> = given.collect();
    let why = reason((!why.is_empty()).then(|| why.join("; ")).as_deref())?;
    let mut saved = SavedRun::open_unfinished(cli, run, "resume", &given)?;
    if !saved.is_paused() {
        must_be_idle(&saved)?;
    }
    if let Some(exit) = is_over(console, &saved)? {
        return Ok(exit);
    }
    let accepted = accept::in_cluster(&accepted, &saved.stored.inventory)?;
    console.must_be_able_to_ask(yes, "kup status")?;
    let name = saved.folder.run().to_string();
    let scheduler = saved.scheduler();
    print_approvals(console, &saved);
    without.iter().try_for_each(|node| can_exclude(&saved, node))?;
    must_keep_work(&saved, &scheduler, without)?;
    saved.must_have_same_files(&scheduler)?;
    next_command::report_changed_playbook(cli, &saved);
    console.confirm(yes, &format!("Continue run {name} ({})?", saved.description()))?;
    if saved.has_other_process() {
        print_unfound(console, &saved, &accepted);
        let known = &scheduler.state().excluded_nodes;
        let without = without.iter().filter(|node| !known.contains(node)).cloned().collect();
        send(&saved, &[Request::Resume { by: whoami(), why, without, accepted }])?;
        if saved.is_alive() {
            console.say("the process that waits for this run continues it");
        }
        return Ok(Exit::Done);
    }
    for node in without.iter().filter(|node| !scheduler.state().excluded_nodes.contains(node)) {
        let (node, by, why) = (node.clone(), whoami(), why.clone());
        append(&saved, Input::ExcludeNode { node, by, why }, "it is being rolled back")?;
        saved = SavedRun::open(cli, Some(&name))?;
    }
    print_unfound(console, &saved, &accepted);
    let mut inputs: Vec<Input> = accepted.into_iter().map(Input::Accept).collect();
    inputs.push(Input::StartRun { by: whoami(), why });
    execute::resume(cli, saved.with_repaired_files(), inputs, Claim::Own)
}

/// Fails if another process is executing the run.
pub(crate) fn must_be_idle(saved: &SavedRun) -> Result<(), Error> {
    if saved.is_alive() {
        let message = format!("another kup works on run {}", saved.folder.run());
        return Err(Error::new(Exit::Locked, message).hint("wait for it, or look at it with `kup status`"));
    }
    Ok(())
}

/// Fails if the run cannot continue without a node.
fn can_exclude(saved: &SavedRun, node: &str) -> Result<(), Error> {
    let nodes = &saved.stored.inventory.nodes;
    let Some(known) = nodes.get(node) else {
        if saved.stored.inventory.excluded.iter().any(|excluded| excluded == node) {
            return Ok(());
        }
        let names = nodes.keys().map(String::as_str);
        return Err(Error::usage(format!("the run has no node `{node}`")).did_you_mean(node, names, ""));
    };
    if known.role() == "worker" {
        return Ok(());
    }
    let hint =
        format!("to replace a broken one: `kup run std/node-replace --set old={node} --set gone=true`");
    let error = Error::usage(format!("`{node}` cannot be left out: the other nodes need it"));
    Err(error.hint(saved.options.complete_hint(&hint)))
}

/// Fails if the run has nothing to do without these nodes.
fn must_keep_work(saved: &SavedRun, scheduler: &Scheduler, without: &[String]) -> Result<(), Error> {
    let names: Vec<&str> = without.iter().map(String::as_str).collect();
    if names.is_empty() || !scheduler.changes_only(&names) {
        return Ok(());
    }
    let (run, names) = (saved.folder.run(), names.join("`, `"));
    let hint =
        format!("fix the cause, then `kup resume {run}`; or end the run: `kup abort {run} --why TEXT`");
    let error = Error::usage(format!("`{names}` cannot be left out: the run changes nothing else"));
    Err(error.hint(saved.options.complete_hint(&hint)))
}

/// Returns the exit code for a run that is over and cannot be continued. Returns `None` for any other run.
pub(crate) fn is_over(console: Console, saved: &SavedRun) -> Result<Option<Exit>, Error> {
    let name = saved.folder.run();
    match saved.scheduler().state().mode {
        Mode::Finished(Outcome::Done) => {
            console.say(&format!("run {name} is done: there is nothing left to do"));
            Ok(Some(Exit::Done))
        }
        Mode::Finished(Outcome::Compensated) => {
            console.say(&format!("run {name} was rolled back: it cannot be resumed"));
            Ok(Some(Exit::Compensated))
        }
        Mode::Finished(Outcome::Failed | Outcome::Paused)
        | Mode::Going
        | Mode::Paused
        | Mode::Stopping
        | Mode::RollingBack => saved.must_not_be_aborted().map(|()| None),
    }
}

/// Prints the accepted findings that no failed check of the run has reported.
fn print_unfound(console: Console, saved: &SavedRun, accepted: &[Accepted]) {
    let summary = saved.summary();
    let findings = summary.failures().into_iter().flat_map(|(_, failed)| &failed.failure.findings);
    let found: Vec<String> =
        findings.flat_map(|finding| finding.places.iter().map(|place| named(&finding.kind, place))).collect();
    for Accepted { finding, .. } in accepted.iter().filter(|accepted| !found.contains(&accepted.finding)) {
        let finding = one_line(finding);
        console.say(&format!(
            "{YELLOW}note{RESET}: `{finding}` is accepted, but no failed check has reported it"
        ));
    }
}

/// Rolls back a run.
pub(crate) fn rollback(cli: &Cli, run: Option<&str>, why: Option<&str>, yes: bool) -> Result<Exit, Error> {
    let (console, why) = (cli.console, reason(why)?);
    let saved = SavedRun::open_for_rollback(cli, run)?;
    let (name, scheduler) = (saved.folder.run(), saved.scheduler());
    if scheduler.state().mode == Mode::Finished(Outcome::Compensated) {
        console.say(&format!("run {name} was rolled back already"));
        return Ok(Exit::Done);
    }
    if !scheduler.state().rollback_started
        && let Some((step, why)) = scheduler.point_of_no_return()
    {
        let key = &saved.stored.plan.step(step).key;
        let text = format!("run {name} cannot be rolled back: `{key}` has no undo: {why}");
        return Err(Error::new(Exit::Blocked, text).hint("nothing was changed"));
    }
    console.must_be_able_to_ask(yes, "kup status")?;
    next_command::report_changed_files(cli, &saved);
    let question =
        format!("Roll back run {name} ({})? Its steps are undone in reverse order.", saved.description());
    console.confirm(yes, &question)?;
    if yes {
        console.say(&format!("rolling back run {name}: {}", one_line(&saved.stored.plan.title)));
    }
    if saved.has_other_process() {
        send(&saved, &[Request::Rollback { by: whoami(), why }])?;
        console.say(
            "asked to roll back: running steps will finish, no new ones will start, and then all are undone",
        );
        return Ok(Exit::Done);
    }
    execute::resume(cli, saved.with_repaired_files(), vec![Input::Rollback { by: whoami(), why }], Claim::Own)
}
