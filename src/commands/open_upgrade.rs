//! `kup run`, `kup upgrade` and `kup plan` on a cluster that has an open upgrade.

use operations::plan::request::RunRequest;
use operations::record::run_record::RunRecord;
use operations::run::open_upgrade::{self, Additions};
use operations::{Exit, Result, one_line};

use super::resume::resume;
use super::run::NewRun;
use crate::cli::Cli;
use crate::cli::args::ResumeArgs;

/// Continues the open upgrade if the command is the one that has started it. Returns `None` if the command needs a new run.
pub(super) fn continue_it(cli: &Cli, command: &NewRun, request: &RunRequest) -> Result<Option<Exit>> {
    let console = cli.console;
    let Some(saved) = find(cli, request) else { return Ok(None) };
    let is_other_plan = command.plan.as_ref().is_some_and(|wanted| !saved.stored.digest.starts_with(wanted));
    let compared =
        if is_other_plan { Err("it has another plan") } else { open_upgrade::compare(&saved, request) };
    let Additions { set, without } = match compared {
        Ok(additions) => additions,
        Err(why) => {
            warn_of_second_run(cli, &saved, why);
            return Ok(None);
        }
    };

    console.note(&one_line(&format!(
        "this command has started run {}, which is still open, so kup continues it; to plan again instead, first enter `{}`",
        saved.id(),
        abort(&saved)
    )));
    console.confirm(command.yes, &format!("Continue {}?", saved.in_question()))?;
    let args = &command.args;
    let run = Some(saved.id().to_string());
    let resumed =
        ResumeArgs { run, without, set, accept: args.accept.clone(), why: args.why.clone(), yes: true };
    let error = match resume(cli, &resumed) {
        Ok(exit) => return Ok(Some(exit)),
        Err(error) => error,
    };

    // A new plan can fit where the old one does not, for example after a machine was replaced.
    let has_continued = RunRecord::open(&cli.context, Some(saved.id()))?.summary().end != saved.summary().end;
    if has_continued || !matches!(error.exit, Exit::Blocked | Exit::Environment | Exit::Usage) {
        return Err(error);
    }
    warn_of_second_run(cli, &saved, &error.message);
    Ok(None)
}

/// Tells the reader of a plan about the open upgrade.
pub(super) fn mention(cli: &Cli, request: &RunRequest) {
    let Some(saved) = find(cli, request) else { return };
    match open_upgrade::compare(&saved, request) {
        Ok(_) => cli.console.note(&format!("run {} is open, and this command would continue it", saved.id())),
        Err(why) => warn_of_second_run(cli, &saved, why),
    }
}

/// Returns the open upgrade, if the command is an upgrade too. Other playbooks can be repairs.
fn find(cli: &Cli, request: &RunRequest) -> Option<RunRecord> {
    let has_target = request.program.params.iter().any(|param| param.name == "target");
    if has_target { open_upgrade::find(&cli.context, &request.args) } else { None }
}

fn warn_of_second_run(cli: &Cli, saved: &RunRecord, why: &str) {
    cli.console.warn(&one_line(&format!(
        "run {} ({}) is still open, and this command does not continue it: {why}. Only that run can undo its changes. \
         Continue it with `{}`, or end it with `{}`",
        saved.id(),
        saved.description(),
        saved.command("resume"),
        abort(saved)
    )));
}

fn abort(saved: &RunRecord) -> String {
    saved.options.complete(&format!("kup abort {} --why 'a new plan'", saved.id()))
}
