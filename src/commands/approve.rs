//! `kup approve [RUN]`: gives the approvals that a run waits for, and continues it. If the run has codes, this needs a
//! terminal or a code.

use engine::plan::Gate;
use engine::scheduler::Input;
use operations::identity::{timestamp, whoami};
use operations::record::control_socket::ControlRequest;
use operations::record::run_record::RunRecord;
use operations::record::superseded::{LaterRuns, RunDirection};
use operations::run::approval::{ApprovalCodes, answer};
use operations::run::decision::reason;
use operations::run::launch::{self, LockClaim};
use operations::{Error, Exit, Result, one_line};

use super::resume;
use crate::cli::Cli;
use crate::cli::args::ApproveArgs;
use crate::commands::control::hand_over;
use crate::run::downgrades;
use crate::run::next_steps::report_changed_files;
use crate::style::{RESET, YELLOW};
use crate::terminal::Console;

/// Gives the approvals that a run waits for, and continues it. A code gives only its own approval.
pub(crate) fn approve(cli: &Cli, args: &ApproveArgs) -> Result<Exit> {
    let why = reason(args.why.as_deref())?;
    let options = [("--code", args.code.as_deref().unwrap_or_default()), ("--why", why.as_str())];
    let saved = RunRecord::open_unfinished(&cli.context, args.run.as_deref(), "approve", &options)?;

    saved.must_not_be_aborted()?;
    saved.must_not_await_rollback()?;
    if saved.state().open_approvals.is_empty() {
        return Err(saved.refusal("is not waiting for approval"));
    }
    LaterRuns::of(&cli.context, &saved).must_allow(RunDirection::Forward(&[]))?;

    resume::check_values(cli, &saved, "approve", &[])?;
    print_approvals(cli.console, &saved);
    report_changed_files(cli, &saved);
    downgrades::print(cli, &saved, &[])?;
    let approvals = authorized(cli.console, args, &saved)?;

    if saved.has_other_process() {
        let mut requests = Vec::new();
        for gate in approvals {
            let gate = saved.plan().gate_key(gate).to_string();
            requests.push(ControlRequest::Approve {
                gate,
                by: whoami(),
                when: timestamp(),
                why: why.clone(),
            });
        }
        return hand_over(cli, &saved, &requests, "approved");
    }

    let mut inputs: Vec<Input> = approvals.iter().map(|gate| answer(*gate, true, why.clone())).collect();
    inputs.push(Input::StartRun { by: whoami(), why: String::new() });
    launch::resume(&cli.context, cli, saved, inputs, LockClaim::Own)
}

/// Returns the open approvals that the user may give: with a code, with the name of the run, or after a question.
fn authorized(console: Console, args: &ApproveArgs, saved: &RunRecord) -> Result<Vec<Gate>> {
    let name = saved.id();
    let mut approvals = saved.state().open_approvals.clone();
    let approve = saved.command("approve");

    match (args.code.as_deref(), ApprovalCodes::read(&saved.folder)?) {
        (Some(code), Some(codes)) => {
            approvals.retain(|gate| codes.fits(saved.plan().gate_key(*gate), code));
            if approvals.is_empty() {
                return Err(Error::usage(format!("`{code}` does not match any approval above"))
                    .hint("the run printed its codes when it started"));
            }
        }
        (Some(_), None) => {
            return Err(Error::usage(format!("run {name} was started without approval codes")).hint(approve));
        }
        // A user who names the run knows what it waits for. Otherwise, ask first, because the user may mean
        // another run.
        (None, None) if args.run.is_some() => {}
        (None, None) if args.yes => {
            return Err(Error::usage("`--yes` requires a run ID").hint(approve));
        }
        (None, None) if !console.can_ask() => {
            return Err(
                Error::usage("cannot prompt without a terminal, and no run ID was given").hint(approve)
            );
        }
        (None, Some(_)) if !console.can_ask() => {
            let with_code = saved.options.complete(&format!("kup approve {name} --code CODE"));
            return Err(Error::usage(format!("run {name} requires a terminal or an approval code"))
                .hint(format!("the run printed its codes when it started: {with_code}")));
        }
        (None, Some(_) | None) => {
            console.confirm(false, &format!("Approve and continue {}?", saved.in_question()))?
        }
    }
    Ok(approvals)
}

/// Prints the approvals that a run waits for.
pub(crate) fn print_approvals(console: Console, saved: &RunRecord) {
    let plan = saved.plan();
    for gate in &saved.state().open_approvals {
        let question = plan.approvals.get(gate).map_or("", String::as_str);
        let key = one_line(plan.gate_key(*gate));
        console.alarm(&format!("{YELLOW}asked{RESET}: {} ({key})", one_line(question)));
    }
}
