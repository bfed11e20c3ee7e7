//! The driver: connects the scheduler with the outside world. It appends all events of a round to the
//! journal, with one sync, before it performs the first operation of that round. Only probes may start earlier.
//!
//! ```text
//!            inputs                      events
//!   users  ---------> .-----------.  -----------> journal (synced) ---> sink
//!   tasks  ---------> | scheduler |                     |
//!   clock  --Tick---> '-----------'  ------------------ v -------> tasks: one per operation
//!                           |          operations                       |
//!                           '------------------------------------> tasks: probes
//! ```
//!
//! A step needs one sync on its critical path, because its end and the start of its successors are written
//! together. Probes run while the disk is busy.

mod broken_scripts;
mod checkpoints;
mod downloads;
mod executor;
mod hook;
mod host_secrets;
mod maintenance_windows;
mod node_tests;
mod pending_changes;
mod previews;
mod probe;
mod question;
mod rebuild;
mod root_causes;
mod script_action;
mod script_context;
mod spans;
mod workloads;

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use thiserror::Error;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};

use crate::action::Actions;
use crate::hinted_error::HintedError;
use crate::journal::{Journal, JournalError};
use crate::logs::CommandLog;
use crate::port::Clock;
use crate::session::Session;
use crate::{audit_trail, local_files};
use dsl::program::VerbKind;
use engine::event::{Event, Outcome};
use engine::plan::{StepId, Undo};
use engine::scheduler::{Input, Operation, RunMode, Scheduler};

pub use self::broken_scripts::{BrokenScript, broken_scripts};
pub use self::downloads::downloads;
use self::executor::{Executor, OperationCalls};
pub use self::hook::reporting_hooks;
pub use self::maintenance_windows::MaintenanceWindows;
use self::pending_changes::PendingSteps;
pub use self::previews::previews;
pub use self::probe::{done_by_hand, expect_work, probe, probe_again};
pub use self::question::read;
pub use self::rebuild::rebuild;
pub use self::script_action::{NOT_SENT, unsendable};

/// The maximum number of inputs, and of operations, per sync. It limits how long events wait when there are many
/// of either.
const MAX_ROUND: usize = 256;

/// The maximum number of events to collect before they are written. Collecting more would only hold them in
/// memory twice.
const MAX_EVENTS: usize = 4096;

/// Everything that is needed to drive a run.
pub struct Run<'a> {
    /// The scheduler: new, or replayed from the journal.
    pub scheduler: &'a mut Scheduler,
    /// The journal, positioned at its end.
    pub journal: &'a mut Journal,
    /// The native verbs.
    pub actions: Actions,
    /// The data that the verbs share.
    pub session: Session,
}

/// An error that ended the run without an outcome. The recorded events remain valid, and `kup resume`
/// continues from there.
#[derive(Debug, Error)]
pub enum RunError {
    /// The journal cannot be written. The run stopped before the next operation.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// The run cannot do what was requested in its current state.
    #[error("{}", idle())]
    Idle,
    /// No further input can arrive: nothing is running, and no timer is set.
    #[error("internal error: the run is stuck with nothing to wait for; continue with `kup resume`")]
    Stuck,
}

/// Returns the message of [`RunError::Idle`] with its hint.
pub fn idle() -> HintedError {
    HintedError::new("the run has nothing to do", "check it with `kup status`")
}

/// Drives a run to its end. `inputs` receives the requests of users, beginning with [`Input::StartRun`]. `sink`
/// receives each event after it is on disk, with its time in milliseconds since the start of the run.
pub async fn drive(
    run: Run<'_>,
    inputs: mpsc::Receiver<Input>,
    sink: &mut (dyn FnMut(u64, &Event) + Send),
) -> Result<Outcome, RunError> {
    let mut driver = Driver::new(run, inputs, sink);
    driver.executor.remove_test_pods().await;
    driver.executor.reread_secrets(driver.scheduler).await;
    loop {
        let is_full = driver.collect_round().await?;
        driver.record()?;
        driver.unsettled.clear(driver.scheduler, &driver.executor, &mut driver.tasks.cleaning);
        driver.start_operations();

        if let Some(outcome) = driver.outcome {
            driver.end_tasks().await;
            return Ok(outcome);
        }
        if let Some(input) = driver.next_input(is_full).await? {
            driver.handle_inputs(input);
        }
    }
}

/// A run while this process drives it.
struct Driver<'a> {
    scheduler: &'a mut Scheduler,
    journal: &'a mut Journal,
    sink: &'a mut (dyn FnMut(u64, &Event) + Send),
    tasks: StepTasks,
    executor: Arc<Executor>,
    /// The watch of the workloads ends when this is dropped.
    _watch: JoinSet<()>,
    /// The answers of the tasks.
    results: mpsc::UnboundedReceiver<Input>,
    /// The requests of users.
    inputs: mpsc::Receiver<Input>,
    inputs_open: bool,
    has_input: bool,
    time: RunTime,
    windows: MaintenanceWindows,
    /// The time of this round, in milliseconds since the start of the run.
    now: u64,
    /// The events that are not in the journal yet.
    events: Vec<(u64, Event)>,
    /// The operations that wait until these events are on disk.
    operations: Vec<Operation>,
    unsettled: PendingSteps,
    /// Set when the end of the run is on disk.
    outcome: Option<Outcome>,
}

impl<'a> Driver<'a> {
    /// Prepares a run: tells the scheduler what this process can do, and starts the watch of the workloads.
    fn new(
        run: Run<'a>,
        inputs: mpsc::Receiver<Input>,
        sink: &'a mut (dyn FnMut(u64, &Event) + Send),
    ) -> Driver<'a> {
        let Run { scheduler, journal, actions, mut session } = run;
        let clock = session.ports.clock.clone();
        let time = RunTime { before: Duration::from_millis(journal.last_at()), start: clock.now(), clock };

        scheduler.set_inventory(&session.inventory);
        let can_read_cluster = actions.node_presence.is_some() && session.ports.kube.is_some();
        if can_read_cluster {
            scheduler.enforce_laws(&session.inventory);
        }
        scheduler.set_reporting_hooks(reporting_hooks(scheduler.plan()));
        scheduler.set_real_results(session.ports.http.is_some());

        let (sender, results) = mpsc::unbounded_channel();
        let plan = scheduler.plan().clone();
        let log = actions.command_log.clone();
        let log = log.map(|file| Arc::new(CommandLog::new(file, plan.clone(), session.clone())));
        if let Some(log) = &log
            && journal.last_at() > 0
            && matches!(scheduler.state().mode, RunMode::Going | RunMode::Stopping | RunMode::RollingBack)
        {
            log.of_run(
                "the previous kup process was interrupted, so its last commands may be missing here"
                    .to_string(),
            );
        }
        if actions.records_commands {
            let sender = sender.clone();
            let send =
                move |sent| drop(sender.send(Input::Observed(Box::new(Event::CommandSent(Box::new(sent))))));
            session.ports = audit_trail::ports(&session, log.clone(), send);
        }
        let mut executor = Executor::new(plan, actions, session, sender);
        executor.log = log;
        let _watch = executor.watch_workloads(&scheduler.state().workloads);
        executor.start_node_tests(scheduler.state());
        if executor.node_tests.is_some() {
            scheduler.enable_checkpoints();
        }
        if executor.workloads.is_some() {
            scheduler.let_driver_choose_nodes();
        }

        // The verbs ignore the nodes that a user has left out of the run.
        let executor = Arc::new(match scheduler.state().excluded_nodes.as_slice() {
            [] => executor,
            excluded => executor.without(excluded),
        });

        let mut windows = MaintenanceWindows::of(scheduler.plan());
        windows.tell(scheduler, millis(time.elapsed()), time.clock.wall());
        let unsettled = PendingSteps::of(scheduler, journal.last_at());
        Driver {
            scheduler,
            journal,
            sink,
            tasks: StepTasks::default(),
            executor,
            _watch,
            results,
            inputs,
            inputs_open: true,
            has_input: false,
            now: millis(time.elapsed()),
            time,
            windows,
            events: Vec::new(),
            operations: Vec::new(),
            unsettled,
            outcome: None,
        }
    }

    /// Takes the events and operations of one round from the scheduler. Returns whether the round is full, so
    /// that the scheduler may have more.
    async fn collect_round(&mut self) -> Result<bool, JournalError> {
        self.collect_events().await?;
        for _ in 0..MAX_ROUND {
            let Some(operation) = self.scheduler.poll_operation() else { return Ok(false) };
            self.probe_or_queue(operation);
            self.collect_events().await?;
        }
        Ok(true)
    }

    /// Takes all events from the scheduler. When the run ends or resumes, it also turns to the cluster, and adds events about it.
    /// That can take a while, so the earlier events are written and shown first.
    async fn collect_events(&mut self) -> Result<(), JournalError> {
        while let Some(event) = self.scheduler.poll_event() {
            // Before the run ends, name the nodes that have joined since the plan was made, because it no longer includes them.
            let ends = matches!(event, Event::RunFinished { outcome: Outcome::Done | Outcome::Paused });
            // A restore also brings back nodes that have left since its snapshot.
            let restores = || self.scheduler.plan().steps.iter().any(|step| step.kind == VerbKind::Restore);
            if ends && self.scheduler.is_past_its_nodes() && !restores() {
                self.record()?;
                let nodes = self.executor.joined_nodes().await;
                // This changes no decision, so it is not an input of the scheduler.
                if !nodes.is_empty() {
                    self.collect(Event::NodesJoined { nodes });
                }
            }

            // Any failure can hide a server that is down, so name such servers before the run stops.
            let stops = matches!(event, Event::RunFinished { outcome: Outcome::Paused | Outcome::Failed });
            if stops && self.scheduler.is_stopped_by_a_problem() {
                self.record()?;
                let nodes = self.executor.lost_servers().await;
                if !nodes.is_empty() {
                    self.collect(Event::ServersLost { nodes });
                }
            }

            // After a resume, cordon the broken nodes that the run leaves out. Otherwise each drain would send them more pods.
            let is_resumed = matches!(event, Event::RunResumed { .. });
            let is_stopping = matches!(event, Event::Stopping { .. });
            self.collect(event);
            if is_stopping {
                self.end_soaks().await?;
            }
            if is_resumed && !self.executor.session.inventory.excluded.is_empty() {
                self.record()?;
                let cordoned = self.executor.cordon_broken_nodes(self.scheduler).await;
                for event in cordoned {
                    self.collect(event);
                }
            }

            if self.events.len() >= MAX_EVENTS {
                self.record()?;
            }
        }
        Ok(())
    }

    /// Ends the soaks of a run that stops, and removes their taints before a rollback can evict pods.
    async fn end_soaks(&mut self) -> Result<(), JournalError> {
        for soak in self.tasks.soaks.drain(..) {
            soak.abort();
        }
        if self.scheduler.state().soaks.may_steer() {
            self.record()?;
            if let Some(warning) = self.executor.stop_steering().await {
                self.collect(warning);
            }
        }
        Ok(())
    }

    /// Queues an event for the journal. The next probe starts before the sync, and must know whether a checkpoint is due.
    fn collect(&mut self, event: Event) {
        if let Some(tests) = &self.executor.node_tests {
            tests.note(&event);
        }
        self.events.push((self.now, event));
    }

    /// A probe changes nothing, so it does not have to wait for the disk. If it needs no I/O, its answer is
    /// there at once, and the events that follow share the same sync. All other operations wait for the sync.
    fn probe_or_queue(&mut self, operation: Operation) {
        let waits = |step| self.operations.iter().any(|earlier| earlier.step() == Some(step));
        match operation {
            Operation::Probe(step, _) if !waits(step) && !self.tasks.is_busy(step) => {
                let calls = checked_calls(&self.executor, self.scheduler, &operation);
                self.tasks.spawn(Some(step), self.executor.clone().perform(operation, calls));
                while let Ok(more) = self.results.try_recv() {
                    self.scheduler.handle(self.now, more);
                }
            }
            operation => self.operations.push(operation),
        }
    }

    /// Writes the collected events to the journal, and then reports them.
    fn record(&mut self) -> Result<(), JournalError> {
        self.journal.append(&self.events)?;
        for (at, event) in self.events.drain(..) {
            if let Some(workloads) = &self.executor.workloads {
                workloads.note(&event);
            }
            for explanation in self.executor.log.iter().flat_map(|log| log.note(&event)) {
                // Without logs to fetch, the entry precedes those of the next attempt.
                let mut write = Box::pin(explanation.write(self.executor.actions.find_logs));
                if (&mut write).now_or_never().is_none() {
                    self.tasks.cleaning.spawn(write);
                }
            }
            spans::note(&self.executor.plan, &event);
            (self.sink)(at, &event);
            self.unsettled.note(&self.executor.plan, &event);
            if let Event::RunFinished { outcome } = event {
                self.outcome = Some(outcome);
            }
        }
        Ok(())
    }

    /// Starts the collected operations. Their events must be on disk.
    fn start_operations(&mut self) {
        if let Some(workloads) = &self.executor.workloads {
            workloads.set_at_work(self.scheduler.is_at_work() || self.scheduler.is_soaking());
        }
        for operation in self.operations.drain(..) {
            // The run can have stopped in the same round.
            if matches!(operation, Operation::Soak(_)) && !self.scheduler.is_soaking() {
                continue;
            }
            let calls = checked_calls(&self.executor, self.scheduler, &operation);
            self.tasks.start(operation, calls, &self.executor);
        }
    }

    /// Aborts the tasks of a run that has ended, and waits for its clean-ups.
    async fn end_tasks(&mut self) {
        self.tasks.set.shutdown().await;
        self.executor.remove_test_pods().await;
        // Each clean-up has a timeout. kup does not wait for them if the user sends another request.
        tokio::select! {
            biased;
            () = async { while self.tasks.cleaning.join_next().await.is_some() {} } => {}
            Some(_) = self.inputs.recv(), if self.inputs_open => {}
        }
    }

    /// Returns how long the run can sleep: until its next timer, or until a maintenance window changes.
    fn timeout(&self) -> Option<Duration> {
        let rest = |at| Duration::from_millis(at).saturating_sub(self.time.elapsed());
        let timer = self.scheduler.poll_timeout().map(rest);
        let window = self.scheduler.awaits_a_window().then(|| self.windows.rest(self.time.clock.wall()));
        timer.into_iter().chain(window).min()
    }

    /// Waits until something happens, and returns its input if it has one. After a full round, it does not wait.
    async fn next_input(&mut self, is_full: bool) -> Result<Option<Input>, RunError> {
        // A user has sent a request, but it had no effect, for example because the run is already over.
        if self.has_input && !self.scheduler.is_active() && self.inputs.is_empty() {
            return Err(RunError::Idle);
        }

        // Without a user, a timer or a task, nothing could end the wait.
        let timeout = self.timeout();
        let awaits_task = !self.tasks.set.is_empty() || !self.results.is_empty();
        if !is_full && !self.inputs_open && timeout.is_none() && !awaits_task {
            return Err(RunError::Stuck);
        }

        let due = async {
            match timeout {
                Some(rest) => self.time.clock.sleep(rest).await,
                None => std::future::pending().await,
            }
        };

        // `biased` makes simulated runs reproducible. Requests of users come first, so that busy tasks cannot
        // delay them.
        let input = tokio::select! {
            biased;
            input = self.inputs.recv(), if self.inputs_open => {
                self.inputs_open = input.is_some();
                self.has_input |= self.inputs_open;
                input
            }
            Some(input) = self.results.recv() => Some(input),
            Some(_) = self.tasks.set.join_next() => None,
            () = std::future::ready(()), if is_full => None,
            () = due => Some(Input::Tick),
        };
        Ok(input)
    }

    /// Passes an input to the scheduler, and then the answers that have already arrived.
    fn handle_inputs(&mut self, first: Input) {
        // All inputs of a round share one time, because the deadline in an event must agree with its time in
        // the journal.
        self.now = millis(self.time.elapsed());
        self.windows.tell(self.scheduler, self.now, self.time.clock.wall());
        self.scheduler.handle(self.now, first);
        for _ in 1..MAX_ROUND {
            let Ok(more) = self.results.try_recv() else { break };
            self.scheduler.handle(self.now, more);
        }
    }
}

/// The time of a run. A resumed run continues where its journal ends, so a pause does not count.
struct RunTime {
    clock: Arc<dyn Clock>,
    /// How long the run has taken before this process.
    before: Duration,
    /// The time of the clock when this process began to drive the run.
    start: Duration,
}

impl RunTime {
    fn elapsed(&self) -> Duration {
        self.before + self.clock.now().saturating_sub(self.start)
    }
}

/// Returns the calls of an operation. Fails if the operation would read a local file that must not change, and has changed.
fn checked_calls(executor: &Executor, scheduler: &Scheduler, operation: &Operation) -> OperationCalls {
    let calls = executor.calls(scheduler, operation)?;

    let plan = &executor.plan;
    let reads_files = match operation {
        Operation::Undo { step, .. } => matches!(plan.step(*step).undo, Undo::Steps(_)),
        operation => matches!(operation, Operation::Probe(..) | Operation::Start { .. }),
    };
    if reads_files && plan.files.are_fixed {
        for call in &calls {
            local_files::must_be_same(&plan.files, &executor.session.playbook_dir, &call.args)?;
        }
    }
    Ok(calls)
}

/// Converts a duration to milliseconds.
pub fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Awaits a future for at most `limit` milliseconds.
async fn within<T>(clock: &dyn Clock, limit: u64, future: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        result = future => Some(result),
        () = clock.sleep(Duration::from_millis(limit)) => None,
    }
}

/// The running tasks: one per step.
#[derive(Default)]
struct StepTasks {
    set: JoinSet<()>,
    /// Clean-ups, and the logs of failed steps. Only the end of the run waits for them.
    cleaning: JoinSet<()>,
    of: HashMap<StepId, AbortHandle>,
    /// The parts of canary soaks, which belong to no step.
    soaks: Vec<AbortHandle>,
}

impl StepTasks {
    /// Returns whether a task of the step is still running.
    fn is_busy(&self, step: StepId) -> bool {
        self.of.get(&step).is_some_and(|task| !task.is_finished())
    }

    /// Polls a future once, and spawns a task for it only if it is not ready.
    fn spawn(&mut self, step: Option<StepId>, mut future: BoxFuture<'static, ()>) {
        if (&mut future).now_or_never().is_none() {
            let task = self.set.spawn(future);
            if let Some(step) = step {
                self.of.insert(step, task);
            }
        }
    }

    /// Starts an operation after the previous one of its step was aborted.
    fn start(&mut self, operation: Operation, calls: OperationCalls, executor: &Arc<Executor>) {
        // A hook does not belong to a step.
        let step = operation.step();
        // The previous task of the step has results or is no longer waited for. A clean-up that is still
        // running must stop, because it could remove files that the step's next attempt needs.
        if let Some(running) = step.and_then(|step| self.of.remove(&step)) {
            running.abort();
        }

        match (&operation, step) {
            (Operation::Cancel(..), _) => {}
            (Operation::Soak(_), _) => {
                self.soaks.push(self.set.spawn(executor.clone().perform(operation, calls)));
            }
            (Operation::Clean { .. }, Some(step)) => {
                while self.cleaning.try_join_next().is_some() {}
                let task = executor.clone().perform(operation, calls);
                self.of.insert(step, self.cleaning.spawn(task));
            }
            _ => self.spawn(step, executor.clone().perform(operation, calls)),
        }
    }
}
