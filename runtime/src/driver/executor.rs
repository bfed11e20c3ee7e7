//! Performs one operation: calls the action, and turns its answer into an input of the scheduler.

mod adopted;
mod health;
mod job;
mod repair;
mod single_step;
mod soak;
mod undo;

use std::any::Any;
use std::collections::{HashMap, HashSet};
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use dsl::program::ArgumentRole;
use dsl::value::{Type, Value};
use engine::check::{WorkResult, is_pending, split_adopted};
use engine::event::{Event, HookEnd};
use engine::inventory::{Inventory, Node};
use engine::law::{LiveCluster, is_server};
use engine::plan::{Plan, ResultUse, Step, StepId, parse_result};
use engine::problem::root_cause::LastingProblem;
use engine::problem::{Advice, Awaited, Failure, FailureClass, Reason, Remedy};
use engine::scheduler::{ActionCall, CLEANUP_TIMEOUT, Input, Operation, Scheduler};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::OnceCell;
use tokio::sync::mpsc::UnboundedSender;
use tracing::Instrument;

use super::{spans, within};
use crate::action::{Actions, Check, LONG_WAIT, Progress, StateSources};
use crate::credentials;
use crate::logs::{CommandLog, LogOrigin};
use crate::node_tests::{CheckpointMoment, NodeTests};
use crate::session::Session;
use crate::step_warnings::StepWarnings;
use crate::waits;
use crate::workloads::WorkloadWatcher;

pub(super) use self::job::ActionJob;

/// After this time, a step names the host that has not answered its poll.
const SLOW_RESPONSE: Duration = Duration::from_secs(10);

/// The call of the step of an operation, or those of the steps that undo it. See [`Scheduler::calls`].
pub(super) type OperationCalls = Result<Vec<ActionCall>, Failure>;

/// Receives each new reason for waiting, with the time until the next poll.
type OnWait<'a> = &'a (dyn Fn(Reason, Duration) + Sync);

/// Executes the operations of a run. All tasks share it.
#[derive(Clone)]
pub(super) struct Executor {
    pub(super) plan: Arc<Plan>,
    pub(super) actions: Actions,
    pub(super) session: Arc<Session>,
    /// The nodes of the inventory. All steps of a node share one value.
    pub(super) nodes: HashMap<String, Arc<Node>>,
    /// The control plane nodes and the hosts of etcd.
    servers: Vec<String>,
    /// Those of them that the run has removed, and the session without them.
    removed: Arc<Mutex<(Vec<String>, Arc<Session>)>>,
    /// Receives the results for the scheduler.
    pub(super) results: UnboundedSender<Input>,
    /// The watch of the run's workloads.
    pub(super) workloads: Option<Arc<dyn WorkloadWatcher>>,
    /// The tests of its nodes.
    pub(super) node_tests: Option<Arc<dyn NodeTests>>,
    pub(super) log: Option<Arc<CommandLog>>,
    warnings: StepWarnings,
    has_backups: bool,
    result_uses: Arc<[ResultUse]>,
    /// The names of the records of the plan's own pending changes.
    pub(super) own_records: Arc<HashSet<String>>,
    /// The names of the other records on each node, once a step has listed them.
    pub(super) other_records: Arc<HashMap<String, OnceCell<Vec<String>>>>,
}

impl Executor {
    pub(super) fn new(
        plan: Arc<Plan>,
        actions: Actions,
        session: Session,
        results: UnboundedSender<Input>,
    ) -> Executor {
        let nodes = session.inventory.nodes.iter().map(|(name, node)| (name.clone(), Arc::new(node.clone())));
        let nodes = nodes.collect();
        let servers = session.inventory.nodes.values().filter(|node| is_server(node));
        let servers = servers.map(|node| node.name.clone()).collect();

        let session = Arc::new(session);
        let removed = Arc::new(Mutex::new((Vec::new(), session.clone())));
        Executor {
            has_backups: plan.steps.iter().any(may_back_up),
            result_uses: plan.result_uses().into(),
            own_records: Arc::new(plan.reachable_triggers().map(|trigger| trigger.record()).collect()),
            other_records: Arc::new(
                session.inventory.nodes.keys().map(|name| (name.clone(), OnceCell::new())).collect(),
            ),
            plan,
            actions,
            nodes,
            session,
            servers,
            removed,
            results,
            workloads: None,
            node_tests: None,
            log: None,
            warnings: StepWarnings::default(),
        }
    }

    /// Returns an executor for the same run whose verbs ignore some nodes. The undo of a step can still use its node.
    pub(super) fn without(&self, nodes: &[String]) -> Executor {
        let inventory = Arc::new(self.session.inventory.without(nodes));
        let session = Arc::new(Session { inventory, ..(*self.session).clone() });
        Executor { session, ..self.clone() }
    }

    /// Sends a result to the scheduler, with masked secrets. If the run is over, the result is dropped.
    pub(super) fn send(&self, input: Input) {
        let secrets = &self.session.secrets;
        let mask_failure = |why| secrets.mask_failure(why);
        let masked = match input {
            Input::Probed(step, attempt, check) => Input::Probed(step, attempt, secrets.mask_check(check)),
            Input::WorkStarted(step, attempt, handle) => {
                Input::WorkStarted(step, attempt, secrets.mask_state(handle))
            }
            Input::Waiting(step, attempt, why) => {
                Input::Waiting(step, attempt, why.map(|_, part| secrets.mask(part.to_string())))
            }
            Input::Done(step, attempt, end) => Input::Done(step, attempt, secrets.mask_returned(end)),
            Input::Failed(step, attempt, why) => Input::Failed(step, attempt, mask_failure(why)),
            Input::NodeGone(step, attempt, why) => Input::NodeGone(step, attempt, mask_failure(why)),
            Input::Undone(step, attempt, how) => Input::Undone(step, attempt, how.map_err(mask_failure)),
            Input::StaysCordoned(step, attempt, why) => {
                Input::StaysCordoned(step, attempt, mask_failure(why))
            }
            Input::LaneAnswered(lane, answer) => Input::LaneAnswered(lane, answer.map_err(mask_failure)),
            Input::ClusterCompared(why) => Input::ClusterCompared(why.map(|why| secrets.mask(why))),
            Input::Soaked(mut report) => {
                report.message = secrets.mask(std::mem::take(&mut report.message));
                report.failure = report.failure.take().map(mask_failure);
                Input::Soaked(report)
            }
            Input::HookWaiting(fired, why) => Input::HookWaiting(fired, secrets.mask(why)),
            Input::HookEnded(fired, end) => {
                let end = match end {
                    HookEnd::Passed(said) => HookEnd::Passed(secrets.mask(said)),
                    HookEnd::Stopped(why) => HookEnd::Stopped(secrets.mask(why)),
                    HookEnd::Failed(why) => HookEnd::Failed(secrets.mask(why)),
                };
                Input::HookEnded(fired, end)
            }
            // These have no text from a node or from a script.
            input @ (Input::DrainedAgain(..)
            | Input::WorkUndone { .. }
            | Input::DoneByHand(_)
            | Input::UndoNodeGone(..)
            | Input::ClusterRead(_)
            | Input::WaitsLong(..)
            | Input::LaneChosen(_)
            | Input::Observed(_)
            | Input::DowntimeSpent(_)
            | Input::DrainBlocked { .. }
            | Input::StartRun { .. }
            | Input::Tick
            | Input::Continue { .. }
            | Input::Interrupt { .. }
            | Input::Pause { .. }
            | Input::RollbackLater { .. }
            | Input::Rollback { .. }
            | Input::RollbackNode { .. }
            | Input::RollbackStep { .. }
            | Input::Skip { .. }
            | Input::Retry { .. }
            | Input::ExcludeNode { .. }
            | Input::Accept(_)
            | Input::ChangeSettings(_)
            | Input::Abort { .. }
            | Input::LockTaken { .. }
            | Input::Window { .. }
            | Input::SkipGates { .. }
            | Input::Approval { .. }) => input,
        };

        drop(self.results.send(masked));
    }

    /// Returns the call of the step of an operation, or those of the steps that undo it.
    pub(super) fn calls(&self, scheduler: &Scheduler, operation: &Operation) -> OperationCalls {
        self.note_removed(scheduler);
        let mut calls = scheduler.calls(operation, &|action, name| self.actions.is_line(action, name))?;
        if let Some(step) = operation.step()
            && let Some(call) = calls.first_mut()
        {
            call.has_new_settings |= self.servers.iter().any(|node| scheduler.follows_own_change(step, node));
        }
        Ok(calls)
    }

    /// Updates the list of the control plane nodes and etcd members that the run has removed.
    fn note_removed(&self, scheduler: &Scheduler) {
        let now: Vec<String> =
            self.servers.iter().filter(|node| scheduler.has_removed(node)).cloned().collect();
        let mut removed = self.removed.lock().unwrap_or_else(PoisonError::into_inner);
        if removed.0 != now {
            let session = self.session_without(|name| now.contains(name));
            *removed = (now, session);
        }
    }

    /// Returns the session for a step on a node. Its verb does not know the other servers that the run has removed.
    fn session_for(&self, node: Option<&str>) -> Arc<Session> {
        let (names, rest) = &*self.removed.lock().unwrap_or_else(PoisonError::into_inner);
        if names.is_empty() {
            return self.session.clone();
        }
        let Some(own) = node.filter(|node| names.iter().any(|name| name == node)) else {
            return rest.clone();
        };
        self.session_without(|name| name != own && names.contains(name))
    }

    /// Returns a session whose inventory lacks some nodes.
    fn session_without(&self, is_gone: impl Fn(&String) -> bool) -> Arc<Session> {
        let mut inventory = Inventory::clone(&self.session.inventory);
        inventory.nodes.retain(|name, _| !is_gone(name));
        Arc::new(Session { inventory: Arc::new(inventory), ..Session::clone(&self.session) })
    }

    /// Performs an operation until it has an answer. The logs attribute all that it does to its step.
    pub(super) fn perform(
        self: Arc<Self>,
        operation: Operation,
        calls: OperationCalls,
    ) -> BoxFuture<'static, ()> {
        let span = spans::of(&self.plan, &operation);
        let is_undo = matches!(operation, Operation::Undo { .. } | Operation::Clean { undo: 1.., .. });
        let origin = LogOrigin { step: operation.step(), is_undo };
        let can_fail = origin.step.is_some() || matches!(operation, Operation::Hook { .. });
        let log = self.log.clone();

        let mut work = self.work(operation, calls);
        if let Some(log) = log
            && can_fail
        {
            work = log.attribute(origin, work);
        }
        if span.is_disabled() { work } else { Box::pin(work.instrument(span)) }
    }

    /// Returns the work of an operation.
    ///
    /// Each kind of operation has a separate future, which is as small as possible, because a hundred thousand
    /// steps may wait at the same time.
    fn work(self: Arc<Self>, operation: Operation, calls: OperationCalls) -> BoxFuture<'static, ()> {
        let warnings = self.warnings.clone();
        match operation {
            Operation::Probe(step, attempt) => {
                Box::pin(warnings.collect(step, self.find_work(step, attempt, calls)))
            }
            Operation::Start { step, attempt, before } => {
                Box::pin(warnings.collect(step, self.start_work(step, attempt, calls, before)))
            }
            Operation::Follow { step, attempt, handle } => {
                Box::pin(warnings.collect(step, self.follow_work(step, attempt, calls, handle)))
            }
            Operation::DrainAgain { step, attempt, drain } => Box::pin(async move {
                // Unlike an undo, a step cannot continue while the API does not confirm the drain, so `is_drained` is false.
                let drained = async { self.drain_again(step, attempt, drain, calls?.remove(0), false).await };
                let drained = self.reporting_warnings(step, Box::pin(drained)).await;
                self.answer(step, attempt, drained.map(|()| Input::DrainedAgain(step, attempt))).await;
            }),
            Operation::Undo {
                step,
                attempt,
                before,
                drain,
                is_drained,
                unfinished,
                rolls_back,
                health,
                awaits_server,
                is_alone,
                settles,
            } => {
                Box::pin(async move {
                    // An unhealthy node stays cordoned, unless it has left the cluster: then there is nothing to undo.
                    let healthy = Box::pin(self.await_health(step, attempt, health, &calls));
                    let healthy = self.reporting_warnings(step, healthy).await;
                    if let Err(failure) = healthy
                        && !self.is_missing(self.plan.step(step).node.as_deref()).await
                    {
                        return self.send(Input::StaysCordoned(step, attempt, failure));
                    }

                    // Wait for work that still runs, undo the step, and wait until the cluster has recovered.
                    let undone = async {
                        self.await_unfinished(step, attempt, unfinished).await?;
                        self.undo(step, attempt, calls.clone(), &before, drain, is_drained).await?;
                        if is_alone {
                            self.await_repair(step, attempt, calls, &before).await?;
                        }
                        self.clear_undone_change(step).await;
                        if settles {
                            self.await_kubelet(step, attempt).await;
                        }
                        if awaits_server {
                            self.await_server(step, attempt).await?;
                        }
                        if rolls_back { self.await_recovery(step, attempt).await } else { Ok(()) }
                    };

                    match self.reporting_warnings(step, Box::pin(undone)).await {
                        Ok(()) => self.send(Input::Undone(step, attempt, Ok(()))),
                        Err(failure) => self.send(self.undo_failed(step, attempt, failure).await),
                    }
                })
            }
            Operation::ReadCluster => Box::pin(async move { self.read_cluster(StateSources::Api).await }),
            Operation::AskServers => Box::pin(async move { self.read_cluster(StateSources::Servers).await }),
            Operation::AskAboutLane(lane) => {
                Box::pin(async move { self.send(Input::LaneAnswered(lane, self.ask_about(lane).await)) })
            }
            Operation::CompareCluster(change) => Box::pin(async move {
                let call = calls.unwrap_or_default().pop().unwrap_or_default();
                let cx = self.context(call, 1, None, false);
                self.send(Input::ClusterCompared(self.last_checkpoint(change, &cx).await));
            }),
            Operation::Soak(task) => Box::pin(async move { self.soak(&task, calls).await }),
            Operation::ChooseLane(lanes) => {
                Box::pin(async move { self.send(self.choose_lane(&lanes).await) })
            }
            Operation::Hook { fired, reason, output } => Box::pin(async move {
                self.send(Input::HookEnded(fired, self.hook(fired, &reason, &output).await));
            }),
            // The step already has its result, so further warnings are only logged.
            Operation::Clean { step, attempt, undo } => {
                Box::pin(StepWarnings::default().collect(step, self.clean(step, attempt, undo, calls)))
            }
            // `StepTasks::start` has already aborted the task.
            Operation::Cancel(..) => Box::pin(std::future::ready(())),
        }
    }

    /// Awaits work that has no step result to carry its warnings, and sends them to the journal.
    async fn reporting_warnings(
        &self,
        step: StepId,
        work: BoxFuture<'_, Result<(), Failure>>,
    ) -> Result<(), Failure> {
        let result = self.warnings.clone().collect(step, work).await;
        for warning in self.warnings.take(step) {
            let node = self.plan.step(step).node.clone();
            let text = self.session.secrets.mask(warning);
            self.send(Input::Observed(Box::new(Event::Warned { node, text })));
        }
        result
    }

    /// Returns the job of an attempt, and a state from the journal with its secrets. If that is impossible, the attempt fails.
    fn prepare(
        &self,
        step: StepId,
        attempt: u32,
        calls: OperationCalls,
        state: Value,
    ) -> Option<(ActionJob, Value)> {
        let job = calls.and_then(|calls| self.step(step, attempt, calls));
        match job.and_then(|job| Ok((job, self.session.secrets.restore_state(state)?))) {
            Ok(prepared) => Some(prepared),
            Err(failure) => {
                self.send(Input::Failed(step, attempt, failure));
                None
            }
        }
    }

    /// Finds out whether an attempt has work.
    async fn find_work(self: Arc<Self>, step: StepId, attempt: u32, calls: OperationCalls) {
        // The warnings of an earlier attempt may no longer apply.
        self.warnings.take(step);

        let claimed = calls.as_ref().ok().and_then(|calls| calls.first()?.claimed_drained.clone());

        // A step on the local host would not notice that its node is gone.
        if let Some(node) = calls.as_ref().ok().and_then(|calls| calls.first()?.lane_node.clone())
            && Box::pin(self.has_left(Some(&node))).await
        {
            let failure = Failure::transient(format!("{node} has left the cluster"));
            return self.send(Input::NodeGone(step, attempt, failure));
        }

        let Some((job, _)) = self.prepare(step, attempt, calls, Value::None) else { return };
        if let Err(failure) = self.pass_checkpoint(step, CheckpointMoment::Before, &job.cx).await {
            return self.send(Input::Failed(step, attempt, failure));
        }
        if let Err(failure) = Box::pin(self.await_stability(step, attempt)).await {
            return self.send(Input::Failed(step, attempt, failure));
        }

        let test_context = self.node_tests.is_some().then(|| Box::new(job.cx.clone()));
        let drained = self.workloads.as_ref().and_then(|workloads| workloads.drained_by(step));
        let mut check = match drained {
            Some(node) => {
                let waiting = |reason| self.send(Input::Waiting(step, attempt, reason));
                Box::pin(async { self.await_turn(&job, job.check().await?, (step, node), &waiting).await })
                    .await
            }
            None => self.check_with_pods(job, claimed).await,
        };
        if let Ok(found) = check {
            check = self.with_pending_change(step, found).await;
        }
        if let (Ok(found), Some(cx)) = (&check, test_context) {
            let tested = match found {
                Check::Needs { .. } => Box::pin(self.test_before_change(step, attempt, &cx)).await,
                Check::Done(_) => self.pass_checkpoint(step, CheckpointMoment::After, &cx).await,
            };
            check = tested.and(check);
        }

        let check = check.map(|check| self.with_warnings(step, check));
        self.answer(step, attempt, check.map(|check| Input::Probed(step, attempt, check))).await;
    }

    /// Adds the warnings of a step to a check that ends it.
    fn with_warnings(&self, step: StepId, check: Check) -> Check {
        match check {
            Check::Done(note) => Check::Done(note.with_warnings(self.warnings.take(step))),
            Check::Needs { .. } => check,
        }
    }

    /// Checks a step. If it has work, the node that a user has `claimed` to be drained must have no pods.
    async fn check_with_pods(&self, job: ActionJob, claimed: Option<String>) -> Result<Check, Failure> {
        let check = self.check(job).await?;
        if let Check::Needs { .. } = check
            && let Some(node) = claimed
            && let Some(pods) = &self.actions.drain_check
        {
            guarded(pods.expect_drained(&node, &self.session.ports)).await?;
        }
        Ok(check)
    }

    /// Starts the work of an attempt. The scheduler continues with `Follow` once its handle is on disk.
    async fn start_work(self: Arc<Self>, step: StepId, attempt: u32, calls: OperationCalls, before: Value) {
        let (masked, _) = split_adopted(&before);
        if is_pending(&masked) {
            return self.send(Input::Done(step, attempt, Value::None.into()));
        }

        let Some((job, before)) = self.prepare(step, attempt, calls, masked.clone()) else { return };
        self.record_pending_change(step, &job.cx.key, masked).await;
        self.announce(step).await;

        let has_soaked = self.node_tests.as_ref().is_some_and(|tests| tests.has_soaked(step));
        let mut progress =
            if has_soaked { Ok(Progress::Done(Value::None)) } else { job.start(&before).await };
        if matches!(progress, Ok(Progress::Done(_) | Progress::Noted(_))) {
            progress = self.pass_checkpoint(step, CheckpointMoment::After, &job.cx).await.and(progress);
        }

        let input = progress.map(|progress| match progress {
            Progress::Done(value) => self.done(step, attempt, value.into()),
            Progress::Noted(note) => self.done(step, attempt, note.into()),
            Progress::Pending { handle, reason, .. } => {
                self.send(Input::WorkStarted(step, attempt, handle));
                Input::Waiting(step, attempt, reason)
            }
        });
        self.answer(step, attempt, input).await;
    }

    /// Follows the work of an attempt to its end.
    async fn follow_work(self: Arc<Self>, step: StepId, attempt: u32, calls: OperationCalls, handle: Value) {
        let Some((job, handle)) = self.prepare(step, attempt, calls, handle) else { return };
        let waiting = |reason, again| {
            self.send(Input::Waiting(step, attempt, reason));
            // In a simulation, a long time passes at once.
            if self.session.ports.http.is_some() && again >= LONG_WAIT {
                self.send(Input::WaitsLong(step, attempt));
            }
        };

        let mut end = self.follow(&job, handle, &waiting).await;
        if end.is_ok() {
            end = self.pass_checkpoint(step, CheckpointMoment::After, &job.cx).await.and(end);
        }
        self.answer(step, attempt, end.map(|returned| self.done(step, attempt, returned))).await;
    }

    /// Sends the answer of an attempt. After a failure, first checks whether the node still exists.
    async fn answer(&self, step: StepId, attempt: u32, answer: Result<Input, Failure>) {
        self.send(match answer {
            Ok(input) => input,
            Err(failure) if self.is_gone(step).await => Input::NodeGone(step, attempt, failure),
            Err(failure) => Input::Failed(step, attempt, failure),
        });
    }

    /// Returns whether the node of a step is a worker that has left the cluster although the plan does not remove it.
    pub(super) async fn is_gone(&self, step: StepId) -> bool {
        self.has_left(self.plan.step(step).node.as_deref()).await
    }

    /// Returns whether a node is a worker that has left the cluster although the plan does not remove it. A run cannot
    /// continue by itself if a control plane node or an etcd member disappears.
    pub(super) async fn has_left(&self, node: Option<&str>) -> bool {
        self.is_worker(node) && self.is_missing(node).await
    }

    fn is_worker(&self, node: Option<&str>) -> bool {
        node.and_then(|name| self.nodes.get(name)).is_some_and(|node| node.role() == "worker")
    }

    /// Returns whether a node has left the cluster although the plan does not remove it. This can also be a node that a user
    /// has left out of the run.
    async fn is_missing(&self, node: Option<&str>) -> bool {
        let Session { inventory, ports, .. } = &*self.session;
        let node = node.and_then(|name| self.nodes.get(name));
        let Some(node) = node else { return false };
        let Some(presence) = &self.actions.node_presence else { return false };
        presence.is_gone(node, inventory, ports, &|fact| self.plan.ensures(fact)).await
    }

    /// Sends the state of the cluster to the scheduler.
    async fn read_cluster(&self, sources: StateSources) {
        // After a panic, the state of the cluster is unknown.
        let cluster = guarded(self.live_cluster(sources).map(Ok)).await;
        self.send(Input::ClusterRead(cluster.ok().flatten()));
    }

    /// Returns the state of the cluster, or `None` if it is unknown.
    pub(super) async fn live_cluster(&self, sources: StateSources) -> Option<LiveCluster> {
        let Session { inventory, ports, .. } = &*self.session;
        let presence = self.actions.node_presence.as_ref()?;
        presence.live_cluster(inventory, ports, &|fact| self.plan.ensures(fact), sources).await
    }

    /// Returns the nodes that joined the cluster after the plan was made.
    pub(super) async fn joined_nodes(&self) -> Vec<String> {
        let Session { inventory, ports, .. } = &*self.session;
        let Some(presence) = &self.actions.node_presence else { return Vec::new() };
        presence.joined_nodes(inventory, ports, &|fact| self.plan.ensures(fact)).await
    }

    /// Returns the input for a successful attempt. The result must have the type that the verb declares.
    fn done(&self, step: StepId, attempt: u32, mut returned: WorkResult) -> Input {
        returned.warnings.extend(self.warnings.take(step));

        let what = self.plan.step(step);
        let value = &returned.value;
        match &what.gives {
            Some(ty) if self.plan.parsed_results.contains(&step) => match parse_result(value, ty) {
                Ok(value) => Input::Done(step, attempt, WorkResult { value, ..returned }),
                Err(_) if self.plan.has_sample_results => {
                    Input::Done(step, attempt, WorkResult { value: dsl::output::sample(ty), ..returned })
                }
                // A service that is still starting may answer properly next time. A change is not repeated for its output.
                Err(failure) if what.can_change() => {
                    let hint = "the command has run, so check what it did: `kup retry` runs it again";
                    let hint = Advice::with_remedies(hint, vec![Remedy::RETRY]);
                    Input::Failed(step, attempt, failure.with_hint(hint))
                }
                Err(failure) => {
                    Input::Failed(step, attempt, Failure { class: FailureClass::Transient, ..failure })
                }
            },
            Some(ty) if *ty == Type::change_report() => {
                returned.value = ty.implied_result(true).unwrap_or(Value::None);
                Input::Done(step, attempt, returned)
            }
            Some(ty) if !ty.holds(value) => {
                let text =
                    format!("internal error: `{}` returned `{value}`, which is not a `{ty}`", what.action);
                Input::Failed(step, attempt, Failure::last(text))
            }
            Some(_) => Input::Done(step, attempt, returned),
            None => {
                // No step uses this text. Declared secrets come first, because a partly masked one is unrecognizable.
                if let Value::Text(text) = &mut returned.value {
                    *text =
                        credentials::mask_stdout(&what.text, &self.session.secrets.mask_data(text.clone()));
                }
                Input::Done(step, attempt, returned)
            }
        }
    }

    /// Announces the work of a step before it starts.
    async fn announce(&self, step: StepId) {
        if let Some(announcer) = &self.actions.announcer {
            // The step starts even after a panic.
            drop(guarded(announcer.announce(&self.session.ports, &self.plan, step).map(Ok)).await);
        }
    }

    /// Removes what a step and the steps of its undo left on their nodes, within a time limit. `attempt` and `undo_attempt` are the
    /// last attempts of each, or 0 if it left nothing.
    async fn clean(self: Arc<Self>, step: StepId, attempt: u32, undo_attempt: u32, calls: OperationCalls) {
        let Ok(calls) = calls else { return };

        // Only `long` steps leave something. The first call is that of the step, and the others are those of its undo.
        let long = true;
        let what = self.plan.step(step);
        let mut calls = calls.into_iter();
        let mut to_clean = Vec::new();
        let own = calls.next().unwrap_or_default();
        if attempt > 0 {
            to_clean.push((&what.action, self.context(own, attempt, what.node.as_deref(), long)));
        }
        if undo_attempt > 0 {
            for (step, call) in what.undo.steps().iter().zip(calls) {
                if step.long {
                    let cx = self.context(call, undo_attempt, step.node.as_deref(), long);
                    to_clean.push((&step.action, cx));
                }
            }
        }

        let clean_all = async {
            for (name, cx) in to_clean {
                // Scripts leave nothing. If this version of kup lacks a verb, it has not started it either.
                if let Some(action) = self.actions.get(name) {
                    action.clean(&cx).await;
                }
            }
        };
        within(&*self.session.ports.clock, CLEANUP_TIMEOUT, clean_all).await;
    }

    /// Probes a step before a run.
    pub(super) async fn probe(&self, id: StepId) -> Result<Check, Failure> {
        let job = self.before_run(id)?;
        let check = self.warnings.clone().collect(id, job.check()).await?;
        let check = self.with_pending_change(id, check).await?;
        Ok(self.with_warnings(id, check))
    }

    /// Calls `Action::check`. A check of several nodes fails if one of them has left the cluster. It is then repeated
    /// without such nodes.
    pub(super) async fn check(&self, mut job: ActionJob) -> Result<Check, Failure> {
        let checked = job.check().await;
        if checked.is_ok() || job.cx.node.is_some() {
            return checked;
        }

        let Some(presence) = &self.actions.node_presence else { return checked };
        let Session { inventory, ports, .. } = &*self.session;
        let gone = presence.gone_nodes(inventory, ports, &|fact| self.plan.ensures(fact)).await;
        if gone.is_empty() {
            return checked;
        }

        job.cx.session = self.session_without(|name| gone.contains(name));
        job.check().await
    }

    /// Runs an action from `check` to its end, and returns its result.
    pub(super) async fn run_to_end(&self, job: &ActionJob, waiting: OnWait<'_>) -> Result<Value, Failure> {
        let Check::Needs { undo_state, .. } = job.check().await? else {
            return Ok(Value::None);
        };
        self.work_to_end(job, &undo_state, waiting).await
    }

    /// Runs the work of an action that its check has found, and returns the result.
    async fn work_to_end(
        &self,
        job: &ActionJob,
        before: &Value,
        waiting: OnWait<'_>,
    ) -> Result<Value, Failure> {
        match job.start(before).await? {
            Progress::Done(value) => Ok(value),
            Progress::Noted(note) => Ok(WorkResult::from(note).value),
            Progress::Pending { handle, again, .. } => {
                job.cx.ports.clock.sleep(again).await;
                Ok(self.follow(job, handle, waiting).await?.value)
            }
        }
    }

    /// Polls the work until it ends, or until its node has left the cluster. `waiting` receives each new reason for the wait.
    pub(super) async fn follow(
        &self,
        job: &ActionJob,
        mut handle: Value,
        waiting: OnWait<'_>,
    ) -> Result<WorkResult, Failure> {
        let ActionJob { action, cx } = job;
        let clock = &cx.ports.clock;
        let mut last_reason = Reason::default();
        let start = clock.now();
        let mut was_blocked = false;
        let mut lasting_problem = LastingProblem::default();

        loop {
            let polled = guarded(action.poll(cx, &handle));
            // Otherwise a lost connection would show the last reason until ssh gives up. A simulation has no ssh.
            let progress = if cx.ports.http.is_some() {
                let report = |text: &str| {
                    last_reason = format!("{text} to respond").into();
                    waiting(last_reason.clone(), Duration::ZERO);
                };
                Box::pin(waits::reporting(SLOW_RESPONSE, report, polled)).await
            } else {
                polled.await
            };

            match progress? {
                Progress::Done(value) => return Ok(value.into()),
                Progress::Noted(note) => return Ok(note.into()),
                Progress::Pending { handle: next_handle, reason, again } => {
                    // A problem that lasts ends the wait early. The wait for workloads ends by itself, with a finding that a user
                    // can accept.
                    if reason.awaited != Some(Awaited::Workloads) {
                        lasting_problem.note(&reason, clock.now())?;
                    }
                    if reason != last_reason {
                        waiting(reason.clone(), again);
                        last_reason = reason;
                    }

                    if let Some(node) = &cx.node {
                        // The scheduler also needs to know when a drain is no longer blocked.
                        let by = action.blocked_by(&next_handle);
                        let is_blocked = !by.is_empty();
                        if is_blocked || was_blocked {
                            self.send(Input::DrainBlocked { node: node.name.clone(), by });
                        }
                        was_blocked = is_blocked;

                        // Look for the node if its host does not answer. Some verbs only ask the API and do not notice this, so also
                        // look shortly before the timeout.
                        let is_near_timeout = clock.now().saturating_sub(start) >= cx.timeout / 10 * 9;
                        if (is_near_timeout || last_reason.awaited == Some(Awaited::Host))
                            && Box::pin(self.has_left(Some(&node.name))).await
                        {
                            return Err(Failure::transient(format!("{} has left the cluster", node.name)));
                        }
                    }

                    handle = next_handle;
                    clock.sleep(again).await;
                }
            }
        }
    }
}

/// Returns false if a step certainly saves no file for its undo.
fn may_back_up(step: &Step) -> bool {
    let keeps_nothing =
        matches!(step.arg(ArgumentRole::KeptFiles), Some(Value::List(paths)) if paths.is_empty());
    step.changes() && !keeps_nothing
}

/// Returns the failure of a step that has not answered within `limit` milliseconds.
pub(super) fn no_answer(limit: u64) -> Failure {
    Failure::transient(format!("no response within {}", Value::Duration(limit)))
}

/// Awaits an action. If the action panics, only its step fails and the run continues.
async fn guarded<T>(future: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    match AssertUnwindSafe(future).catch_unwind().await {
        Ok(result) => result,
        Err(panic) => Err(Failure::last(format!("internal error: {}", panic_message(&*panic)))
            .with_hint("please report this bug with the file from `kup runs pack`; other steps continue")),
    }
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    formatted.or(panic.downcast_ref::<&str>().copied()).unwrap_or("a panic without a message")
}
