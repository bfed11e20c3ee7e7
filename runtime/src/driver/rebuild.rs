//! Rebuilds a simulated cluster by repeating what the journal of a run records. The journal determines what
//! is done and when. So the cluster is restored even if the user has changed the playbook since, and no
//! approval is requested a second time.
//!
//! Simulated commands take random times, so the repetition can be late. It never cuts work short to catch up, because
//! the cluster would lack the changes of that work, and a broken node would be healthy again.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinHandle, JoinSet};

use crate::action::{Actions, Check, Progress};
use crate::port::Clock;
use crate::session::Session;
use engine::check::{is_pending, split_adopted};
use engine::event::Event;
use engine::plan::StepId;
use engine::problem::{Awaited, Failure, FailureClass, Reason};
use engine::scheduler::{AttemptPhase, CLEANUP_TIMEOUT, Operation, Scheduler, StepState};

use super::executor::{Executor, OperationCalls};
use super::pending_changes::PendingSteps;
use super::{millis, within};

/// The time in which work that has just started takes its first step, in milliseconds.
const MOMENT: u64 = 1;

/// How much longer than in the original run an attempt can take to reach its failure, in milliseconds.
const SLACK: u64 = 30_000;

/// The time in which a command ends whose connection has broken.
const AFTER_BREAK: Duration = Duration::from_secs(5);

/// Repeats the events of a run on a new simulated cluster. `scheduler` must be new, too. Returns the steps that
/// succeeded in the original run but fail now. If there are any, the rebuilt cluster differs from the original.
pub async fn rebuild(
    session: Session,
    actions: Actions,
    mut scheduler: Scheduler,
    events: &[(u64, Event)],
) -> Vec<(StepId, Failure)> {
    let clock = session.ports.clock.clone();
    // The states in the journal need the secrets. A missing one is reported by the step that uses it.
    let _ = session.secrets.reveal_all(scheduler.plan()).await;
    let (mut executor, mut _watch) = start_executor(&scheduler, &actions, &session);

    let not_to_repeat = failed_at_once(events);
    let mut run_start = clock.now();
    let mut under_way = RunningSteps {
        clock: clock.clone(),
        at: 0,
        work: BTreeMap::new(),
        started: started_attempts(events),
    };
    let mut failed = Vec::new();
    let mut unsettled = PendingSteps::of(&scheduler, events.first().map_or(0, |(at, _)| *at));
    let mut cleaning = JoinSet::new();

    for (at, event) in events {
        // A resume means that the earlier process has ended. The time of the run continues from its last event.
        if let Event::RunResumed { .. } = event {
            under_way.end_process().await;
            run_start = clock.now().saturating_sub(Duration::from_millis(under_way.at));
            // A new process knows about the workloads only what the journal has.
            (executor, _watch) = start_executor(&scheduler, &actions, &session);
        }

        // Wait until the time of the event.
        let rest = (run_start + Duration::from_millis(*at)).saturating_sub(clock.now());
        if !rest.is_zero() {
            clock.sleep(rest).await;
        }

        // End the work that the event ends, and bring the scheduler and the workloads up to date.
        under_way.at = *at;
        failed.extend(end_work(event, &mut under_way, &executor, &scheduler).await);
        scheduler.apply(*at, event);
        if let Some(tests) = &executor.node_tests {
            tests.note(event);
        }
        if let Some(workloads) = &executor.workloads {
            workloads.note(event);
            workloads.set_at_work(scheduler.is_at_work() || scheduler.state().is_in_rollback());
        }

        // Follow the changes that the original run has made to its plan and its nodes.
        if let Event::SettingsChanged(_) = event {
            // The process that followed had the plan with the new settings.
            (executor, _watch) = start_executor(&scheduler, &actions, &session);
        }
        if let Event::NodeExcluded { .. } = event {
            executor = Arc::new(executor.without(&scheduler.state().excluded_nodes));
        }
        if let Event::NodeCordoned { node, .. } = event {
            let was_in_run = true;
            executor.cordon_if_broken(node, was_in_run, &scheduler).await;
        }

        // Start the work that followed the event in the original run.
        unsettled.note(&executor.plan, event);
        unsettled.clear(&scheduler, &executor, &mut cleaning);
        let operations = match event {
            Event::RunResumed { .. } => followed_work(&scheduler),
            event => Vec::from_iter(operation_of(event, &scheduler, &not_to_repeat)),
        };
        for operation in operations {
            let calls = executor.calls(&scheduler, &operation);
            under_way.begin(operation, calls, &executor);
        }
    }

    under_way.end_process().await;
    while cleaning.join_next().await.is_some() {}
    let regressions = &scheduler.state().node_tests.cluster.regressed;
    if let Some(tests) = &executor.node_tests
        && !regressions.is_empty()
    {
        tests.restore_regressions(&session, regressions).await;
    }
    executor.remove_test_pods().await;
    failed
}

/// Returns the executor of a run in its current state, and the watch of its workloads.
fn start_executor(
    scheduler: &Scheduler,
    actions: &Actions,
    session: &Session,
) -> (Arc<Executor>, JoinSet<()>) {
    let results = mpsc::unbounded_channel().0;
    let mut executor = Executor::new(scheduler.plan().clone(), actions.clone(), session.clone(), results);
    // A drain evicts its pods in the same rounds as before.
    let watch = executor.watch_workloads(&scheduler.state().workloads);
    executor.start_node_tests(scheduler.state());
    match scheduler.state().excluded_nodes.as_slice() {
        [] => (Arc::new(executor), watch),
        excluded => (Arc::new(executor.without(excluded)), watch),
    }
}

/// Ends the work whose end an event records. Returns a step that succeeded in the original run, but fails now.
async fn end_work(
    event: &Event,
    under_way: &mut RunningSteps,
    executor: &Executor,
    scheduler: &Scheduler,
) -> Option<(StepId, Failure)> {
    match event {
        Event::StepDone { step, .. } | Event::UndoDone { step } => {
            let new_failure = under_way.end(*step, executor.plan.step(*step).timeout).await;
            // A check succeeds if a user has accepted all its findings.
            let judged = new_failure.map(|failure| failure.without(|finding| scheduler.acceptance(finding)));
            // If the node has left the cluster, there was nothing to undo in the original run either.
            if let Some(Err(failure)) = judged
                && !executor.is_gone(*step).await
            {
                return Some((*step, executor.session.secrets.mask_failure(failure)));
            }
        }

        Event::AttemptFailed { step, failure, .. }
        | Event::StepFailed { step, failure, .. }
        | Event::UndoRetried { step, failure, .. }
        | Event::UndoFailed { step, failure } => {
            // More time could finish the work that a timeout has stopped.
            let slack = if failure.timed_out { 0 } else { SLACK };
            under_way.stop(*step, slack).await;
        }

        // The earlier work of the step is over. A change gets the time that it had, and other work only a moment.
        Event::WorkFound { step, .. } => match under_way.kind(*step) {
            Some(WorkKind::Change) => under_way.stop(*step, SLACK).await,
            Some(WorkKind::Probe | WorkKind::Cleanup) | None => drop(under_way.end(*step, MOMENT).await),
        },
        Event::StepSkipped { step, .. } => match under_way.kind(*step) {
            Some(WorkKind::Change) => under_way.stop(*step, 0).await,
            Some(WorkKind::Probe | WorkKind::Cleanup) | None => drop(under_way.end(*step, MOMENT).await),
        },

        Event::WorkBegan { step, .. } => under_way.note_handle(*step),
        Event::RunFinished { .. } => under_way.finish().await,

        Event::RunStarted
        | Event::RunResumed { .. }
        | Event::ScopeOpened { .. }
        | Event::ScopeClosed { .. }
        | Event::WhenDecided { .. }
        | Event::AttemptStarted { .. }
        | Event::StepWaiting { .. }
        | Event::StepSlow { .. }
        | Event::DrainGaveWay { .. }
        | Event::UndoStarted { .. }
        | Event::StepWaived { .. }
        | Event::NodeExcluded { .. }
        | Event::RetryAsked { .. }
        | Event::FindingAccepted(_)
        | Event::RunAborted { .. }
        | Event::LockTaken { .. }
        | Event::NodesJoined { .. }
        | Event::SettingsChanged(_)
        | Event::NodeCordoned { .. }
        | Event::WorkUndone { .. }
        | Event::DoneByHand { .. }
        | Event::NodePostponed { .. }
        | Event::ServersLost { .. }
        | Event::Warned { .. }
        | Event::WorkloadsNoted(_)
        | Event::ClusterChecked(_)
        | Event::CanarySoak(_)
        | Event::NodeTested(_)
        | Event::CommandSent(_)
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
        | Event::StepRollbackStarted { .. }
        | Event::StageRollbackStarted { .. }
        | Event::StageRolledBack { .. }
        | Event::NodeRollbackStarted { .. }
        | Event::NodeRollbackEnded { .. }
        | Event::Stopping { .. } => {}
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
        Event::StepWaiting { step, attempt, reason } => Operation::DrainAgain {
            step: *step,
            attempt: *attempt,
            drain: lost_drain(scheduler, *step, reason)?,
        },
        event => scheduler.cleanup(event)?,
    })
}

/// Returns the drain that a step begins to repeat, if this is why it waits. The journal has only the name of the node.
fn lost_drain(scheduler: &Scheduler, step: StepId, reason: &Reason) -> Option<StepId> {
    let is_probing =
        scheduler.state().step(step).state == StepState::Running { phase: AttemptPhase::Probing };
    if !is_probing || reason.awaited != Some(Awaited::AnotherDrain) || !reason.causes().is_empty() {
        return None;
    }

    (0..step.0).rev().map(StepId).find(|id| {
        let drain = scheduler.plan().step(*id);
        let is_named = reason.split(' ').any(|word| Some(word) == drain.node.as_deref());
        drain.drains() && is_named && scheduler.state().step(*id).state != StepState::Waiting
    })
}

/// Returns the work that a resumed run continues to follow. No event records this.
fn followed_work(scheduler: &Scheduler) -> Vec<Operation> {
    let mut operations = Vec::new();
    if scheduler.state().rollback_started {
        return operations;
    }

    for step in scheduler.plan().ids() {
        let record = scheduler.state().step(step);
        if let (StepState::Running { phase: AttemptPhase::Following }, Some(handle)) =
            (record.state, &record.handle)
        {
            operations.push(Operation::Follow { step, attempt: record.attempt, handle: handle.clone() });
        }
    }
    operations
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

/// Returns the attempts whose `start` has succeeded, or that had no work.
fn started_attempts(events: &[(u64, Event)]) -> HashSet<(StepId, u32)> {
    let mut started = HashSet::new();
    for (_, event) in events {
        if let Event::WorkBegan { step, attempt, .. } | Event::StepDone { step, attempt, .. } = event {
            started.insert((*step, *attempt));
        }
    }
    started
}

/// The steps that are running, being undone or cleaned up.
struct RunningSteps {
    clock: Arc<dyn Clock>,
    /// The time of the last event in the journal, in milliseconds.
    at: u64,
    work: BTreeMap<StepId, RepeatedWork>,
    /// See [`started_attempts`].
    started: HashSet<(StepId, u32)>,
}

/// An operation that is being repeated.
struct RepeatedWork {
    kind: WorkKind,
    task: JoinHandle<Result<(), Failure>>,
    /// When it began in the journal, in milliseconds.
    at: u64,
    /// When it began on the clock.
    began: Duration,
    /// Closes when the action's `start` has returned.
    starting: oneshot::Receiver<()>,
    /// Whether the journal has the handle of this work.
    has_handle: bool,
}

impl RepeatedWork {
    /// Lets the action's `start` return, if it has done so in the original run. A later process only follows such work, and
    /// would wait for a command that has never started.
    async fn await_start(&mut self, clock: &dyn Clock) {
        if self.has_handle {
            within(clock, SLACK, &mut self.starting).await;
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum WorkKind {
    Probe,
    Change,
    Cleanup,
}

impl RunningSteps {
    fn begin(&mut self, operation: Operation, calls: OperationCalls, executor: &Arc<Executor>) {
        let Some(step) = operation.step() else { return };
        let kind = match operation {
            Operation::Probe(..) => WorkKind::Probe,
            Operation::Clean { .. } => WorkKind::Cleanup,
            _ => WorkKind::Change,
        };

        let (sender, starting) = oneshot::channel();
        let sender = matches!(operation, Operation::Start { .. }).then_some(sender);
        let has_started = match &operation {
            Operation::Start { attempt, .. } => self.started.contains(&(step, *attempt)),
            _ => false,
        };
        let task = tokio::spawn(repeat(executor.clone(), operation, calls, sender, has_started));
        let work =
            RepeatedWork { kind, task, at: self.at, began: self.clock.now(), starting, has_handle: false };
        if let Some(before) = self.work.insert(step, work) {
            before.task.abort();
        }
    }

    fn note_handle(&mut self, step: StepId) {
        if let Some(work) = self.work.get_mut(&step) {
            work.has_handle = true;
        }
    }

    fn kind(&self, step: StepId) -> Option<WorkKind> {
        self.work.get(&step).map(|work| work.kind)
    }

    /// Ends a step after at most `limit` milliseconds. Returns its failure.
    async fn end(&mut self, step: StepId, limit: u64) -> Option<Failure> {
        let mut task = self.work.remove(&step)?.task;
        let ended = within(&*self.clock, limit, &mut task).await;
        task.abort();
        ended.map_or(Some(Failure::last("it did not finish")), |ended| ended.ok()?.err())
    }

    /// Ends a step when it has had as much time as in the original run, and `slack` milliseconds more.
    async fn stop(&mut self, step: StepId, slack: u64) {
        let Some(work) = self.work.get_mut(&step) else { return };
        work.await_start(&*self.clock).await;

        let due = work.began + Duration::from_millis(self.at.saturating_sub(work.at) + slack);
        let rest = millis(due.saturating_sub(self.clock.now()));
        self.end(step, rest.max(MOMENT)).await;
    }

    /// Ends all work as a run that stops does: it waits only for its clean-ups.
    async fn finish(&mut self) {
        for step in Vec::from_iter(self.work.keys().copied()) {
            if self.kind(step) == Some(WorkKind::Cleanup) {
                self.end(step, CLEANUP_TIMEOUT).await;
            } else {
                self.stop(step, 0).await;
            }
        }
    }

    /// Ends all work, because the process of kup has ended. Only a killed one still has work.
    async fn end_process(&mut self) {
        // Work that had just started when kup ended must start in the rebuilt cluster, too.
        let mut due = self.clock.now();
        for work in
            self.work.values().filter(|work| work.kind == WorkKind::Change && !work.task.is_finished())
        {
            due = due.max(work.began + Duration::from_millis(self.at.saturating_sub(work.at)));
        }
        self.clock.sleep(due - self.clock.now() + Duration::from_millis(MOMENT)).await;

        for mut work in std::mem::take(&mut self.work).into_values() {
            work.await_start(&*self.clock).await;
            work.task.abort();
        }
    }
}

/// Performs an operation completely. It drops `starting` when the work has started. `has_started` says whether it
/// has done so in the original run.
async fn repeat(
    executor: Arc<Executor>,
    operation: Operation,
    calls: OperationCalls,
    starting: Option<oneshot::Sender<()>>,
    has_started: bool,
) -> Result<(), Failure> {
    match operation {
        Operation::Probe(step, attempt) => {
            executor.check(executor.step(step, attempt, calls?)?).await.map(drop)
        }
        Operation::Start { step, attempt, before } => {
            let (before, _) = split_adopted(&before);
            if is_pending(&before) {
                return Ok(());
            }

            let job = executor.step(step, attempt, calls?)?;
            executor.record_pending_change(step, &job.cx.key, before.clone()).await;
            let before = executor.session.secrets.restore_state(before)?;
            let progress = match job.start(&before).await {
                // With other random times, a connection breaks during another command. A run would check, and try again.
                Err(failure) if has_started && failure.class == FailureClass::Unknown => {
                    executor.session.ports.clock.sleep(AFTER_BREAK).await;
                    let Check::Needs { .. } = job.check().await? else { return Ok(()) };
                    job.start(&before).await?
                }
                first => first?,
            };
            drop(starting);

            match progress {
                Progress::Done(_) | Progress::Noted(_) => Ok(()),
                Progress::Pending { handle, .. } => executor.follow(&job, handle, &|_, _| ()).await.map(drop),
            }
        }
        Operation::Follow { step, attempt, handle } => {
            let job = executor.step(step, attempt, calls?)?;
            let handle = executor.session.secrets.restore_state(handle)?;
            executor.follow(&job, handle, &|_, _| ()).await.map(drop)
        }
        Operation::Undo { step, attempt, before, drain, is_drained, unfinished, health, .. } => {
            executor.await_unfinished(step, attempt, unfinished).await?;
            executor.await_health(step, attempt, health, &calls).await?;
            executor.undo(step, attempt, calls, &before, drain, is_drained).await?;
            executor.clear_undone_change(step).await;
            Ok(())
        }
        // No event has their results.
        operation @ (Operation::Clean { .. } | Operation::DrainAgain { .. }) => {
            executor.perform(operation, calls).await;
            Ok(())
        }
        Operation::Cancel(..)
        | Operation::ReadCluster
        | Operation::AskServers
        | Operation::AskAboutLane(_)
        | Operation::ChooseLane(_)
        | Operation::CompareCluster(_)
        | Operation::Soak(_)
        | Operation::Hook { .. } => Ok(()),
    }
}
