//! Rebuilds a simulated cluster by repeating what the journal of a run records. The journal determines what
//! is done and when. So the cluster is restored even if the user has changed the playbook since, and no
//! approval is requested a second time.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::action::{Actions, Progress};
use crate::port::Clock;
use crate::session::Session;
use engine::event::{Event, Failure};
use engine::plan::StepId;
use engine::scheduler::{Operation, Scheduler};

use super::executor::{Calls, Executor};
use super::within;

/// The maximum time that a repeated step needs to get as far as it did before it failed or was interrupted, in
/// milliseconds.
const MOMENT: u64 = 1;

/// Repeats the events of a run on a new simulated cluster. `scheduler` must be new, too. Returns the steps that
/// succeeded in the original run but fail now. If there are any, the rebuilt cluster differs from the original.
pub async fn rebuild(
    session: Session,
    actions: Actions,
    mut scheduler: Scheduler,
    events: &[(u64, Event)],
) -> Vec<(StepId, Failure)> {
    let clock = session.ports.clock.clone();
    // The states in the journal need them. A missing one is reported by the step that uses it.
    let _ = session.secrets.reveal_all(scheduler.plan()).await;
    let results = mpsc::unbounded_channel().0;
    let mut executor = Executor::new(scheduler.plan().clone(), actions, session, results);
    // A drain evicts its pods in the same rounds as before.
    let _watch = executor.watch_applications(&scheduler.state().applications);
    let mut executor = Arc::new(executor);
    let at_once = failed_at_once(events);
    let start = clock.now();
    let mut under_way = UnderWay::default();
    let mut failed = Vec::new();
    for (at, event) in events {
        let rest = (start + Duration::from_millis(*at)).saturating_sub(clock.now());
        if !rest.is_zero() {
            clock.sleep(rest).await;
        }
        failed.extend(end_work(event, &mut under_way, &executor, &scheduler).await);
        scheduler.apply(*at, event);
        if let Some(applications) = &executor.applications {
            applications.note(event);
            applications.set_at_work(
                scheduler.is_at_work()
                    || scheduler.state().rollback_started
                    || scheduler.state().node_rollback.is_some(),
            );
        }
        if let Event::NodeLeftOut { .. } = event {
            executor = Arc::new(executor.without(&scheduler.state().excluded_nodes));
        }
        let Some(operation) = operation_of(event, &scheduler, &at_once) else { continue };
        let calls = executor.calls(&scheduler, &operation);
        under_way.begin(operation, calls, &executor);
    }
    // Work that had just started when kup ended must start in the rebuilt cluster, too.
    clock.sleep(Duration::from_millis(MOMENT)).await;
    under_way.0.into_values().for_each(|task| task.abort());
    failed
}

/// Ends the work whose end an event records. Returns a step that succeeded in the original run, but fails now.
async fn end_work(
    event: &Event,
    under_way: &mut UnderWay,
    executor: &Executor,
    scheduler: &Scheduler,
) -> Option<(StepId, Failure)> {
    let clock = &*executor.session.ports.clock;
    match event {
        Event::StepDone { step, .. } | Event::UndoDone { step } => {
            let ended = under_way.end(*step, clock, executor.plan.step(*step).timeout).await;
            // A check succeeds if a user has accepted all its findings.
            let judged = ended.map(|failure| failure.without(|finding| scheduler.acceptance(finding)));
            // If the node has left the cluster, there was nothing to undo in the original run either.
            if let Some(Err(failure)) = judged
                && !executor.is_gone(*step).await
            {
                return Some((*step, executor.session.secrets.mask_failure(failure)));
            }
        }
        // The step failed in the original run, or was only probed.
        Event::WorkFound { step, .. }
        | Event::AttemptFailed { step, .. }
        | Event::StepFailed { step, .. }
        | Event::StepSkipped { step, .. }
        | Event::UndoRetried { step, .. }
        | Event::UndoFailed { step, .. } => drop(under_way.end(*step, clock, MOMENT).await),
        Event::RunStarted
        | Event::RunResumed { .. }
        | Event::ScopeOpened { .. }
        | Event::ScopeClosed { .. }
        | Event::WhenDecided { .. }
        | Event::AttemptStarted { .. }
        | Event::WorkBegan { .. }
        | Event::StepWaiting { .. }
        | Event::StepSlow { .. }
        | Event::DrainGaveWay { .. }
        | Event::UndoStarted { .. }
        | Event::StepWaived { .. }
        | Event::NodeLeftOut { .. }
        | Event::RetryAsked { .. }
        | Event::FindingAccepted(_)
        | Event::RunAborted { .. }
        | Event::LockTaken { .. }
        | Event::NodesJoined { .. }
        | Event::SettingsChanged(_)
        | Event::ApplicationsNoted(_)
        | Event::Measured(_)
        | Event::UnplannedWork { .. }
        | Event::PreparationNeeded { .. }
        | Event::WindowAwaited { .. }
        | Event::ApprovalAsked { .. }
        | Event::ApprovalGiven { .. }
        | Event::ApprovalRefused { .. }
        | Event::HookStarted { .. }
        | Event::HookWaiting { .. }
        | Event::HookEnded { .. }
        | Event::RunPaused { .. }
        | Event::RollbackStarted { .. }
        | Event::NodeRollbackStarted { .. }
        | Event::NodeRollbackEnded { .. }
        | Event::Stopping { .. }
        | Event::RunFinished { .. } => {}
    }
    None
}

/// Returns the operation that followed an event in the original run, unless it must not be repeated.
fn operation_of(
    event: &Event,
    scheduler: &Scheduler,
    failed_at_once: &HashSet<(StepId, u32)>,
) -> Option<Operation> {
    Some(match event {
        Event::WorkFound { step, attempt, .. } if failed_at_once.contains(&(*step, *attempt)) => return None,
        Event::AttemptStarted { step, attempt } => Operation::Probe(*step, *attempt),
        Event::WorkFound { step, attempt, before, .. } => {
            Operation::Start { step: *step, attempt: *attempt, before: before.clone() }
        }
        Event::UndoStarted { step, .. } => scheduler.undo_operation(*step),
        event => scheduler.cleanup(event)?,
    })
}

/// Returns the attempts that failed in the same moment in which they found work. They changed nothing, but a
/// repetition could change something if the user has fixed a file since.
fn failed_at_once(events: &[(u64, Event)]) -> HashSet<(StepId, u32)> {
    let mut found = HashMap::new();
    let mut failed = HashSet::new();
    for (at, event) in events {
        if let Event::WorkFound { step, attempt, .. } = event {
            found.insert((*step, *attempt), *at);
        } else if let Event::AttemptFailed { step, attempt, .. } | Event::StepFailed { step, attempt, .. } =
            event
            && found.get(&(*step, *attempt)) == Some(at)
        {
            failed.insert((*step, *attempt));
        }
    }
    failed
}

/// The steps that are running, being undone or cleaned up.
#[derive(Default)]
struct UnderWay(HashMap<StepId, JoinHandle<Result<(), Failure>>>);

impl UnderWay {
    fn begin(&mut self, operation: Operation, calls: Calls, executor: &Arc<Executor>) {
        let Some(step) = operation.step() else { return };
        let task = tokio::spawn(repeat(executor.clone(), operation, calls));
        if let Some(before) = self.0.insert(step, task) {
            before.abort();
        }
    }

    /// Ends a step after at most `limit` milliseconds. Returns its failure.
    async fn end(&mut self, step: StepId, clock: &dyn Clock, limit: u64) -> Option<Failure> {
        let mut task = self.0.remove(&step)?;
        let ended = within(clock, limit, &mut task).await;
        task.abort();
        ended.map_or(Some(Failure::last("it does not finish")), |ended| ended.ok()?.err())
    }
}

/// Performs an operation completely.
async fn repeat(executor: Arc<Executor>, operation: Operation, calls: Calls) -> Result<(), Failure> {
    match operation {
        Operation::Probe(step, attempt) => {
            executor.check(executor.step(step, attempt, calls?)?).await.map(drop)
        }
        Operation::Start { step, attempt, before } => {
            let job = executor.step(step, attempt, calls?)?;
            let before = executor.session.secrets.restore_state(before)?;
            match job.start(&before).await? {
                Progress::Done(_) | Progress::Noted(_) => Ok(()),
                Progress::Pending { handle, .. } => executor.follow(&job, handle, &|_, _| ()).await.map(drop),
            }
        }
        Operation::Undo { step, attempt, before, drain, is_drained, unfinished, health, .. } => {
            executor.await_unfinished(step, attempt, unfinished).await?;
            executor.await_health(step, attempt, health).await?;
            executor.undo(step, attempt, calls, &before, drain, is_drained).await
        }
        // The original run did not wait for it either. On a lost node it takes so long that all later steps would be late.
        operation @ Operation::Clean { .. } => {
            executor.perform(operation, calls).await;
            Ok(())
        }
        Operation::DrainAgain { .. }
        | Operation::Follow { .. }
        | Operation::Cancel(..)
        | Operation::ReadCluster
        | Operation::AskServers
        | Operation::AskAboutLane(_)
        | Operation::ChooseLane(_)
        | Operation::Hook { .. } => Ok(()),
    }
}
