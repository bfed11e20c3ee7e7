//! `kup takeover [RUN]`: continues a run whose lock is held by another process. It waits until the lease has
//! expired, or takes the lock immediately if a reason is given.

use engine::scheduler::Input;

use crate::cli::config::{Cli, whoami};
use crate::cli::error::Error;
use crate::cli::exit::Exit;
use crate::commands::approve::print_approvals;
use crate::commands::resume::{exit_if_over, must_be_idle};
use crate::record::run_record::RunRecord;
use crate::run::execute::{self, Claim};

/// Takes over the lock and continues the run.
pub(crate) fn takeover(
    cli: &Cli,
    run: Option<&str>,
    force: Option<String>,
    yes: bool,
) -> Result<Exit, Error> {
    if force.as_ref().is_some_and(|why| why.trim().is_empty()) {
        return Err(Error::usage("`--force` is empty").hint("write the reason for the readers of the report"));
    }
    let options = [("--force", force.as_deref().unwrap_or_default())];
    let saved = RunRecord::open_unfinished(cli, run, "takeover", &options)?;
    must_be_idle(&saved)?;
    saved.must_be_here("takeover")?;
    if let Some(exit) = exit_if_over(cli.console, &saved)? {
        return Ok(exit);
    }
    cli.console.must_be_able_to_ask(yes, "kup status")?;
    print_approvals(cli.console, &saved);
    let run = saved.in_question();
    let question = match force {
        Some(_) => {
            format!("Take the lock of {run} now? The kup that holds it must not be running any more.")
        }
        None => format!("Wait until the lock expires, and continue {run}?"),
    };
    cli.console.confirm(yes, &question)?;
    let inputs = vec![Input::StartRun { by: whoami(), why: String::new() }];
    execute::resume(cli, saved, inputs, Claim::TakeOver { force })
}
