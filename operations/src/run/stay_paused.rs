//! Keeps the process of a paused run until a person answers with `kup resume`, `kup approve` and similar commands (`--stay`).
//! While it waits, the process has no lock on the cluster and no connections.

use std::sync::Arc;
use std::time::Duration;

use engine::scheduler::Input;
use tokio::sync::mpsc;

use crate::error::reason;
use crate::identity::whoami;
use crate::record::control_socket;
use crate::record::run_location::RunLocation;
use crate::record::run_record::RunRecord;
use crate::record::state::{final_exit, waits_for_a_person};
use crate::run::caller::RunCaller;
use crate::run::key::RunKey;
use crate::run::launch;
use crate::{Context, Error, Exit, Notice, Result};

/// How long to wait for more answers. `kup approve` can give several ones.
const MORE_ANSWERS: Duration = Duration::from_secs(1);
/// How often to check whether another process has taken over the run.
const OWNER_CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// Waits for the answer of a person. Returns `None` if the `interruption` comes first.
pub fn answers(
    cx: &Context,
    saved: &RunRecord,
    interruption: impl Future<Output = std::io::Result<()>>,
) -> Result<Option<Vec<Input>>> {
    let cannot = |e: std::io::Error| Error::environment(format!("cannot wait: {}", reason(&e)));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(cannot)?;

    runtime.block_on(async {
        // Answers come from other commands on this machine, and for a run with an owner also from other machines.
        let (sender, mut receiver) = mpsc::channel(64);
        let is_paused = true;
        let _control = control_socket::listen(saved, sender.clone(), is_paused)
            .inspect_err(|why| cx.report(Notice::NoSocketForPause { why }))
            .ok();
        if let RunLocation::Owned(owner) = &saved.place {
            owner.listen(saved.scheduler().plan().clone(), sender.clone(), is_paused, Arc::default());
        }

        let mut ended = std::pin::pin!(interruption);
        let mut given: Vec<Input> = Vec::new();
        // Collect answers until no more follow. kup carries out a pause, a rollback or an abort at once, so that the next command
        // finds the new state of the run.
        while !given.last().is_some_and(replaces_earlier) {
            let pause = if given.is_empty() { OWNER_CHECK_INTERVAL } else { MORE_ANSWERS };
            tokio::select! {
                // This cannot be `None`, because `sender` exists.
                input = receiver.recv() => given.extend(input),
                // kup has taken these answers, so it carries them out even after a signal.
                ended = &mut ended, if given.is_empty() => {
                    ended.map_err(cannot)?;
                    break;
                }
                () = tokio::time::sleep(pause) => match &saved.place {
                    _ if !given.is_empty() => break,
                    // Another process may have taken the run over.
                    RunLocation::Owned(owner) => owner.must_own()?,
                    RunLocation::Here | RunLocation::Copy { .. } | RunLocation::Elsewhere(_) => {}
                },
            }
        }

        // The commands that sent these answers have already reported success.
        receiver.close();
        while let Some(input) = receiver.recv().await {
            given.push(input);
        }
        Ok(if given.is_empty() { None } else { Some(given) })
    })
}

/// Returns whether a decision replaces earlier ones that would continue the run.
fn replaces_earlier(input: &Input) -> bool {
    matches!(
        input,
        Input::Pause { .. }
            | Input::Rollback { .. }
            | Input::RollbackNode { .. }
            | Input::RollbackStep { .. }
            | Input::Abort { .. }
    )
}

/// Carries out the answers of people in their order. If they contradict each other, the last one counts. Returns the exit
/// code for the state of the run after that.
pub fn carry_out(
    cx: &Context,
    operator: &dyn RunCaller,
    key: &RunKey,
    mut saved: RunRecord,
    inputs: Vec<Input>,
) -> Result<Exit> {
    let report = |done: Result<()>| match done {
        // An answer can arrive too late. The others may still have an effect.
        Err(error) if error.exit == Exit::Usage => {
            cx.report(Notice::Error(&error));
            Ok(())
        }
        done => done,
    };

    let is_waiting = waits_for_a_person(&saved);
    let mut pause = None;
    // Writes a decision to the journal without continuing the run.
    let mut record = |input: Input| report(saved.append(input, "it is too late for this decision"));
    let mut for_run: Vec<Input> = Vec::new();

    // Record the decisions that need no running run. The others go to the run when it continues.
    for input in inputs {
        if replaces_earlier(&input) {
            for_run.retain(|earlier| !continues(earlier));
        }
        match input {
            Input::Skip { .. } | Input::ExcludeNode { .. } | Input::ChangeSettings(_) => record(input)?,
            // The run does not continue, but the approvals before this decision stay valid.
            Input::Pause { .. } => {
                for_run.drain(..).try_for_each(&mut record)?;
                pause = Some(input);
            }
            Input::Abort { .. } => for_run.drain(..).chain([input]).try_for_each(&mut record)?,
            input => for_run.push(input),
        }
    }

    // `kup resume` also retries these steps. After it, the scheduler would ignore the retries, because the steps are running.
    if for_run.iter().any(|input| matches!(input, Input::StartRun { .. })) {
        for_run.extract_if(.., |input| matches!(input, Input::Retry { .. })).try_for_each(&mut record)?;
    }

    // A run that already waits for a person needs no pause.
    if let Some(pause) = pause
        && !is_waiting
    {
        saved.append_if_new(pause)?;
    }

    // The person has already got an answer, so the rollback must not be lost if kup ends before it has reached the nodes.
    for input in &for_run {
        if let Input::Rollback { by, why } = input {
            saved.append_if_new(Input::RollbackLater { by: by.clone(), why: why.clone() })?;
        } else if let Input::RollbackNode { .. } | Input::RollbackStep { .. } = input {
            saved.append_if_new(input.clone())?;
        }
    }

    let for_run = with_continuation(for_run, &saved);
    if !for_run.is_empty() {
        let saved = key.saved(cx)?.with_repaired_files();
        report(launch::resume(cx, operator, saved, for_run, key.claim()).map(drop))?;
    }
    Ok(final_exit(&key.saved(cx)?).unwrap_or(Exit::Paused))
}

/// Returns whether an input lets a paused run continue.
fn continues(input: &Input) -> bool {
    matches!(
        input,
        Input::StartRun { .. }
            | Input::Rollback { .. }
            | Input::RollbackNode { .. }
            | Input::RollbackStep { .. }
            | Input::Retry { .. }
    )
}

/// Ends the inputs with those that continue the run. Adds one after an approval, and for an interrupted run.
fn with_continuation(mut inputs: Vec<Input>, saved: &RunRecord) -> Vec<Input> {
    // A run that continues asks again for the approvals that it does not have.
    inputs.sort_by_key(continues);
    if inputs.iter().any(continues) {
        return inputs;
    }
    let approver = inputs.iter().find_map(|input| {
        let Input::Approval { by, .. } = input else { return None };
        Some(by.clone())
    });
    match approver {
        Some(by) => inputs.push(Input::StartRun { by, why: String::new() }),
        // The last process has ended in the middle of the run.
        None if !saved.is_stopped() => inputs.push(Input::Continue { by: whoami() }),
        None => {}
    }
    inputs
}
