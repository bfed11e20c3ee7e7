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

mod applications;
mod executor;
mod hook;
mod probe;
mod question;
mod rebuild;
mod script_action;
mod script_context;
mod window;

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
use crate::hinted::Hinted;
use crate::journal::{Journal, JournalError};
use crate::local_files;
use crate::port::Clock;
use crate::session::Session;
use engine::event::{Event, Outcome};
use engine::plan::{StepId, Undo};
use engine::scheduler::{Input, Operation, Scheduler};

use self::executor::{Calls, Executor};
pub use self::probe::{forecast, probe};
pub use self::rebuild::rebuild;
pub use self::script_action::unsendable;
pub use self::window::Windows;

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
    #[error("a bug in kup: the run waits for nothing; continue with `kup resume`")]
    Stuck,
}

/// Returns the message of [`RunError::Idle`] with its hint.
pub fn idle() -> Hinted {
    Hinted::new("the run has nothing to do", "look at it with `kup status`")
}

/// Drives a run to its end. `inputs` receives the requests of users, beginning with [`Input::StartRun`]. `sink`
/// receives each event after it is on disk, with its time in milliseconds since the start of the run.
pub async fn drive(
    run: Run<'_>,
    mut inputs: mpsc::Receiver<Input>,
    sink: &mut (dyn FnMut(u64, &Event) + Send),
) -> Result<Outcome, RunError> {
    let Run { scheduler, journal, actions, session } = run;
    let clock = session.ports.clock.clone();
    // A resumed run continues its time where the journal ends. The pause does not count.
    let base = Duration::from_millis(journal.last_at());
    let start = clock.now();
    let elapsed = || base + clock.now().saturating_sub(start);
    let (sender, mut results) = mpsc::unbounded_channel();
    scheduler.set_inventory(&session.inventory);
    if actions.node_presence.is_some() && session.ports.kube.is_some() {
        scheduler.enforce_laws(&session.inventory);
    }
    scheduler.set_reporting_scripts(hook::reporting_scripts(scheduler.plan()));
    let is_large = session.is_large_run();
    let mut executor = Executor::new(scheduler.plan().clone(), actions, session, sender);
    let _watch = executor.watch_applications(&scheduler.state().applications);
    let applications = executor.applications.clone();
    // In a large cluster, few of the next nodes share a small workload.
    if applications.is_some() && !is_large {
        scheduler.let_driver_choose_nodes();
    }
    let sink = &mut |at, event: &Event| {
        applications.iter().for_each(|applications| applications.note(event));
        sink(at, event);
    };
    let executor = Arc::new(match scheduler.state().excluded_nodes.as_slice() {
        [] => executor,
        excluded => executor.without(excluded),
    });
    let mut tasks = Tasks::default();
    let mut inputs_open = true;
    let mut windows = Windows::of(scheduler.plan());
    windows.tell(scheduler, millis(elapsed()), clock.wall());
    let mut now = millis(elapsed());
    let mut has_input = false;
    let mut events = Vec::new();
    let mut operations: Vec<Operation> = Vec::new();
    loop {
        // A probe changes nothing, so it does not have to wait for the disk. If it needs no I/O, its answer
        // is there at once, and the events that follow share the same sync. All other operations wait for the
        // sync.
        let mut room = MAX_ROUND;
        let mut outcome = None;
        let flood = loop {
            while let Some(event) = scheduler.poll_event() {
                let ends = matches!(event, Event::RunFinished { outcome: Outcome::Done | Outcome::Paused });
                if ends && scheduler.is_past_its_nodes() {
                    outcome = record(journal, &mut events, sink)?.or(outcome);
                    let nodes = executor.joined_nodes().await;
                    // This changes no decision, so it is not an input of the scheduler.
                    events.extend((!nodes.is_empty()).then_some((now, Event::NodesJoined { nodes })));
                }
                events.push((now, event));
                if events.len() >= MAX_EVENTS {
                    outcome = record(journal, &mut events, sink)?.or(outcome);
                }
            }
            if room == 0 {
                break true;
            }
            room -= 1;
            let Some(operation) = scheduler.poll_operation() else { break false };
            let waits = |step| operations.iter().any(|earlier| earlier.step() == Some(step));
            match operation {
                Operation::Probe(step, _) if !waits(step) && !tasks.is_busy(step) => {
                    let calls = checked_calls(&executor, scheduler, &operation);
                    tasks.spawn(Some(step), executor.clone().perform(operation, calls));
                    while let Ok(more) = results.try_recv() {
                        scheduler.handle(now, more);
                    }
                }
                operation => operations.push(operation),
            }
        };
        outcome = record(journal, &mut events, sink)?.or(outcome);
        applications.iter().for_each(|applications| applications.set_at_work(scheduler.is_at_work()));
        for operation in operations.drain(..) {
            let calls = checked_calls(&executor, scheduler, &operation);
            tasks.start(operation, calls, &executor);
        }
        if let Some(outcome) = outcome {
            tasks.set.shutdown().await;
            // Each clean-up has a timeout. kup does not wait for them if the user sends another request.
            tokio::select! {
                biased;
                () = async { while tasks.cleaning.join_next().await.is_some() {} } => {}
                Some(_) = inputs.recv(), if inputs_open => {}
            }
            return Ok(outcome);
        }
        // The request had no effect, for example because the run is already over.
        if has_input && !scheduler.is_active() && inputs.is_empty() {
            return Err(RunError::Idle);
        }
        let timeout = scheduler.poll_timeout().map(|at| Duration::from_millis(at).saturating_sub(elapsed()));
        let window = scheduler.awaits_a_window().then(|| windows.rest(clock.wall()));
        let timeout = timeout.into_iter().chain(window).min();
        if !flood && !inputs_open && timeout.is_none() && tasks.set.is_empty() && results.is_empty() {
            return Err(RunError::Stuck);
        }
        let due = async {
            match timeout {
                Some(rest) => clock.sleep(rest).await,
                None => std::future::pending().await,
            }
        };
        // `biased` makes simulated runs reproducible. Requests of users come first, so that busy tasks cannot
        // delay them.
        let first = tokio::select! {
            biased;
            input = inputs.recv(), if inputs_open => {
                inputs_open = input.is_some();
                has_input |= inputs_open;
                input
            }
            Some(input) = results.recv() => Some(input),
            Some(_) = tasks.set.join_next() => None,
            () = std::future::ready(()), if flood => None,
            () = due => Some(Input::Tick),
        };
        let Some(first) = first else { continue };
        // All inputs of a round share one time, because the deadline in an event must agree with its time in
        // the journal.
        now = millis(elapsed());
        windows.tell(scheduler, now, clock.wall());
        scheduler.handle(now, first);
        for _ in 1..MAX_ROUND {
            let Ok(more) = results.try_recv() else { break };
            scheduler.handle(now, more);
        }
    }
}

/// Returns the calls of an operation. Fails if the operation would read a local file that must not change, and has changed.
fn checked_calls(executor: &Executor, scheduler: &Scheduler, operation: &Operation) -> Calls {
    let calls = executor.calls(scheduler, operation)?;
    let plan = &executor.plan;
    let reads_files = match operation {
        Operation::Undo { step, .. } => matches!(plan.step(*step).undo, Undo::Steps(_)),
        operation => matches!(operation, Operation::Probe(..) | Operation::Start { .. }),
    };
    for call in calls.iter().filter(|_| reads_files && plan.files.are_fixed) {
        local_files::must_be_same(&plan.files, &executor.session.playbook_dir, &call.args)?;
    }
    Ok(calls)
}

/// Writes events to the journal, passes them to `sink` and clears the list. Returns the outcome if the run has ended.
fn record(
    journal: &mut Journal,
    events: &mut Vec<(u64, Event)>,
    sink: &mut (dyn FnMut(u64, &Event) + Send),
) -> Result<Option<Outcome>, JournalError> {
    journal.append(events)?;
    let mut outcome = None;
    for (at, event) in events.drain(..) {
        sink(at, &event);
        if let Event::RunFinished { outcome: end } = event {
            outcome = Some(end);
        }
    }
    Ok(outcome)
}

fn millis(time: Duration) -> u64 {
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
struct Tasks {
    set: JoinSet<()>,
    /// Clean-ups. Only the end of the run waits for them.
    cleaning: JoinSet<()>,
    of: HashMap<StepId, AbortHandle>,
}

impl Tasks {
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
    fn start(&mut self, operation: Operation, calls: Calls, executor: &Arc<Executor>) {
        // A hook does not belong to a step.
        let step = operation.step();
        // The previous task of the step has results or is no longer waited for. A clean-up that is still
        // running must stop, because it could remove files that the step's next attempt needs.
        if let Some(running) = step.and_then(|step| self.of.remove(&step)) {
            running.abort();
        }
        match (&operation, step) {
            (Operation::Cancel(..), _) => {}
            (Operation::Clean { .. }, Some(step)) => {
                while self.cleaning.try_join_next().is_some() {}
                let task = executor.clone().perform(operation, calls);
                self.of.insert(step, self.cleaning.spawn(task));
            }
            _ => self.spawn(step, executor.clone().perform(operation, calls)),
        }
    }
}
