//! `kup rollback --step STEP`: undoes one manifest or chart.

use engine::plan::StepId;
use engine::scheduler::{Input, StepState};
use operations::identity::whoami;
use operations::record::control_socket::ControlRequest;
use operations::record::run_record::RunRecord;
use operations::record::superseded::LaterRuns;
use operations::run::decision::reason;
use operations::run::launch::{self, LockClaim};
use operations::run::rollback_refusals::{open_for_step, step_must_allow_rollback};
use operations::{Exit, Result, one_line};

use crate::cli::Cli;
use crate::commands::control::hand_over;
use crate::run::next_steps::print_next_commands;

/// Undoes one step. The run is paused afterwards, but the command has succeeded if the cluster works again.
pub(crate) fn rollback_step(
    cli: &Cli,
    run: Option<&str>,
    step: &str,
    why: Option<&str>,
    yes: bool,
) -> Result<Exit> {
    let console = cli.console;
    let why = reason(why)?;
    let (saved, step) = open_for_step(&cli.context, run, step)?;
    let text = one_line(&saved.plan().step(step).short_text());
    if is_undone(&saved, step) {
        console.say(&format!("`{text}` is already undone"));
        print_next_commands(cli, &saved);
        return Ok(Exit::Done);
    }
    step_must_allow_rollback(&saved, step)?;
    LaterRuns::of(&cli.context, &saved).must_allow_undo(step)?;

    console.must_be_able_to_ask(yes, "kup status")?;
    console.confirm(yes, &format!("Undo only `{text}` in {}?", saved.in_question()))?;
    if saved.has_other_process() {
        let request =
            ControlRequest::RollbackStep { step: saved.plan().step(step).key.clone(), by: whoami(), why };
        return hand_over(
            cli,
            &saved,
            &[request],
            &format!("undo of `{text}` requested; the run will pause afterward"),
        );
    }

    let name = saved.id().to_string();
    let inputs = vec![Input::RollbackStep { step, by: whoami(), why }];
    let exit = launch::resume(&cli.context, cli, saved.with_repaired_files(), inputs, LockClaim::Own)?;
    let saved = RunRecord::open(&cli.context, Some(&name))?;
    Ok(if is_undone(&saved, step) { Exit::Done } else { exit })
}

fn is_undone(saved: &RunRecord, step: StepId) -> bool {
    saved.state().step(step).state == StepState::Undone && saved.state().step_rollback != Some(step)
}
