//! Keeps the process of a paused run until a person answers with `kup resume`, `kup approve` and similar commands (`--stay`).
//! While it waits, the process has no lock on the cluster and no connections.

use std::time::Duration;

use engine::event::{Event, Outcome};
use engine::scheduler::{Input, StepState};
use tokio::sync::mpsc;

use crate::cli::config::whoami;
use crate::cli::loader::reason;
use crate::cli::{Cli, Error, Exit, Result};
use crate::record::key::RunKey;
use crate::record::place::Place;
use crate::record::run_record::RunRecord;
use crate::report::step_state;
use crate::run::control_socket;
use crate::run::execute;
use crate::run::signal;

/// How long to wait for more answers. `kup approve` can give several ones.
const MORE_ANSWERS: Duration = Duration::from_secs(1);
/// How often to check whether another process has taken over the run.
const OWNER_CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// Continues a run each time a person answers, until it ends. `exit` is the exit code so far. Returns early if a signal asks
/// kup to end.
pub(crate) fn stay(cli: &Cli, key: &RunKey, mut exit: Exit) -> Result<Exit> {
    while exit == Exit::Paused && !signal::has_interrupted() {
        let saved = key.saved(cli)?;
        if !waits_for_a_person(&saved) {
            break;
        }
        cli.console.say("kup waits for a command such as `kup approve`, and then continues the run");
        let Some(inputs) = answers(cli, &saved)? else { break };
        exit = match carry_out(cli, key, saved, inputs) {
            Ok(exit) => exit,
            // Nothing has happened, for example because a node does not answer.
            Err(error) if key.saved(cli)?.is_paused() => {
                cli.console.error(&error);
                Exit::Paused
            }
            Err(error) => return Err(error),
        };
    }
    Ok(exit)
}

/// Returns whether a paused run needs the answer of a person. If a signal or a window has paused it, or if it only waits for a
/// time, the next process continues it.
pub(crate) fn waits_for_a_person(saved: &RunRecord) -> bool {
    if !saved.is_paused() {
        return false;
    }
    if let Some(pause) = &saved.state().stops.pause {
        return pause.cause.needs_a_person();
    }
    // The run has paused because nothing could start, or an older version has written the journal.
    let is_running = |id| matches!(step_state(saved.scheduler(), id, false), StepState::Running { .. });
    let events = saved.recorded.events.iter().rev().map(|(_, event)| event);
    let mut since_start =
        events.take_while(|event| !matches!(event, Event::RunStarted | Event::RunResumed { .. }));
    let is_interrupted =
        since_start.any(|event| matches!(event, Event::Stopping { by, .. } if signal::is_signal(by)));
    !is_interrupted && !saved.plan().ids().any(is_running)
}

/// Waits for the answer of a person. Returns `None` if a signal arrives first.
fn answers(cli: &Cli, saved: &RunRecord) -> Result<Option<Vec<Input>>> {
    let cannot = |e: std::io::Error| Error::environment(format!("cannot wait: {}", reason(&e)));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(cannot)?;
    runtime.block_on(async {
        let (sender, mut receiver) = mpsc::channel(64);
        let _control = control_socket::listen(saved, sender.clone(), true)
            .inspect_err(|why| cli.console.say(&format!("other commands cannot reach this process: {why}")))
            .ok();
        if let Place::Owned(owner) = &saved.place {
            owner.listen(saved.scheduler().plan().clone(), sender.clone(), true, std::sync::Arc::default());
        }
        let mut ended = std::pin::pin!(signal::wait());
        let mut given: Vec<Input> = Vec::new();
        // kup carries out such a decision at once, so that the next command finds the new state of the run.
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
                    Place::Owned(owner) => owner.must_own()?,
                    Place::Here | Place::Copy { .. } | Place::Elsewhere(_) => {}
                },
            }
        }
        // The commands that sent these answers have already reported success.
        receiver.close();
        while let Some(input) = receiver.recv().await {
            given.push(input);
        }
        Ok((!given.is_empty()).then_some(given))
    })
}

/// Returns whether a decision replaces earlier ones that would continue the run.
fn replaces_earlier(input: &Input) -> bool {
    matches!(input, Input::Pause { .. } | Input::Rollback { .. } | Input::Abort { .. })
}

/// Carries out the answers of people in their order. If they contradict each other, the last one counts. Returns the exit
/// code for the state of the run after that.
pub(crate) fn carry_out(cli: &Cli, key: &RunKey, mut saved: RunRecord, inputs: Vec<Input>) -> Result<Exit> {
    let report = |done: Result<()>| match done {
        // An answer can arrive too late. The others may still have an effect.
        Err(error) if error.exit == Exit::Usage => {
            cli.console.error(&error);
            Ok(())
        }
        done => done,
    };
    let is_waiting = waits_for_a_person(&saved);
    let mut pause = None;
    // Writes a decision to the journal without continuing the run.
    let mut record = |input: Input| report(saved.append(input, "it is too late for this decision"));
    let continues = |input: &Input| {
        matches!(input, Input::StartRun { .. } | Input::Rollback { .. } | Input::Retry { .. })
    };
    let mut rest: Vec<Input> = Vec::new();
    for input in inputs {
        if replaces_earlier(&input) {
            rest.retain(|earlier| !continues(earlier));
        }
        match input {
            Input::Skip { .. } | Input::ExcludeNode { .. } => record(input)?,
            // The run does not continue, but the approvals before this decision stay valid.
            Input::Pause { .. } => {
                rest.drain(..).try_for_each(&mut record)?;
                pause = Some(input);
            }
            Input::Abort { .. } => rest.drain(..).chain([input]).try_for_each(&mut record)?,
            input => rest.push(input),
        }
    }
    // `kup resume` also retries these steps. After it, the scheduler would ignore the retries, because the steps are running.
    if rest.iter().any(|input| matches!(input, Input::StartRun { .. })) {
        rest.extract_if(.., |input| matches!(input, Input::Retry { .. })).try_for_each(&mut record)?;
    }
    if let Some(pause) = pause.filter(|_| !is_waiting) {
        saved.append_if_new(pause)?;
    }
    // The person has already got an answer, so the rollback must not be lost if kup ends before it has reached the nodes.
    for input in &rest {
        if let Input::Rollback { by, why } = input {
            saved.append_if_new(Input::RollbackLater { by: by.clone(), why: why.clone() })?;
        }
    }
    // A run that continues asks again for the approvals that it does not have.
    rest.sort_by_key(continues);
    let approval = rest.iter().find_map(|input| {
        let Input::Approval { by, .. } = input else { return None };
        Some(by.clone())
    });
    if let Some(by) = approval
        && !rest.iter().any(continues)
    {
        rest.push(Input::StartRun { by, why: String::new() });
    }
    // The last process has ended in the middle of the run.
    if !saved.is_stopped() && !rest.iter().any(continues) {
        rest.push(Input::Continue { by: whoami() });
    }
    if !rest.is_empty() {
        report(execute::resume(cli, key.saved(cli)?.with_repaired_files(), rest, key.claim()).map(drop))?;
    }
    Ok(ended(&key.saved(cli)?).unwrap_or(Exit::Paused))
}

/// Returns the exit code of a run that has ended, or `None` if it can continue.
pub(crate) fn ended(saved: &RunRecord) -> Option<Exit> {
    saved.outcome().filter(|outcome| *outcome != Outcome::Paused).map(|outcome| Exit::of(outcome, false))
}
