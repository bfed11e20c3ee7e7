//! Runs a playbook on a simulated cluster in virtual time, with faults that depend on a seed, and without writing to disk. The
//! observers of `sim` judge each run. They watch the simulated cluster, and know nothing of what kup reports.
//!
//! Every plan is also rehearsed once, without faults:
//!
//! - The model has the control plane and at most 24 workers, because a full copy of a large cluster would take minutes. The
//!   forecast covers the real pods instead.
//! - If the playbook has its own commands, files or claims, both outcomes of each `when` are tried.
//! - A violation refuses a plan. The simulator does not know every binary, so a step that it cannot verify needs `--accept`
//!   instead.
//! - A verb that fails there blocks the plan only if `stdlib/src/preflight/of_plan/rehearsal.rs` confirms the cause on the real
//!   nodes. The model copies only the inventory, so any other failure is a warning.
//! - Scripts read facts that the model lacks, so `runtime/src/driver/broken_scripts.rs` tries them with the real inventory, up to
//!   their first request.
//!
//! Known limits: a rehearsal proves nothing about a binary that the simulator does not know. The simulated shell deliberately has
//! no loops or functions.

mod assumptions;
mod branches;
pub mod capture;
mod claims;
pub mod cluster_copy;
mod faults;
mod judge;
mod model;
mod pass;
pub mod playbook_test;
mod step_commands;
#[cfg(test)]
mod tests;
mod witness;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use engine::event::{Event, Outcome};
use engine::params::GivenValue;
use engine::plan::{Gate, Plan, StepId};
use engine::problem::Failure;
use engine::scheduler::{Input, Scheduler};
use indexmap::IndexMap;
use runtime::action::Actions;
use runtime::driver::{self, Run, RunError};
use runtime::journal::{Journal, PlanKeys};
use runtime::session::Session;
use serde::{Deserialize, Serialize};
use sim::faults::FaultKind;
use sim::world::lock;
use sim::{AvailabilityObserver, Cluster, Fault, LawBreach, Shortage};
use tokio::runtime::Runtime;
use tokio::sync::{Notify, mpsc};

use crate::environment::simulation::Simulation;
use crate::options::RunOptions;
use crate::plan::estimate::StepDurations;
use crate::plan::laws;
use crate::plan::planning::{PlanRefusal, ProbedPlan};
use crate::plan::request::RunRequest;
use crate::plan::review::PlanReview;
use crate::record::run_record::SIMULATED;
use crate::review::review;
use crate::{Context, library};

pub use self::faults::choose;
pub(crate) use self::judge::judge;
pub(crate) use self::witness::RunObservers;

/// A run that takes longer is stuck. Every maintenance window opens once a week.
const STUCK_AFTER: Duration = Duration::from_secs(8 * 24 * 3600);

/// The time until a person notices that the machine with kup has crashed.
const CRASH_NOTICED_AFTER: Duration = Duration::from_secs(600);

/// The data that all rehearsals of a playbook share.
pub struct Rehearsals<'r> {
    /// The playbook.
    pub request: &'r RunRequest,
    /// The cluster.
    pub simulation: &'r Simulation,
    /// The values of the parameters.
    pub given: &'r IndexMap<String, GivenValue>,
    /// The build of kup that runs the playbook.
    pub build: RehearsedBuild,
}

/// A new cluster, before the run.
pub struct InitialCluster {
    seed: u64,
    faults: Vec<Fault>,
    /// The simulated cluster.
    pub cluster: Cluster,
    availability: AvailabilityObserver,
    /// The runtime with the tasks of the cluster.
    runtime: Runtime,
}

/// The events of a run, each with its time in milliseconds.
type TimedEvents = Vec<(u64, Event)>;

/// How and why a run ended, and its duration in milliseconds.
type RunEnd = (RehearsalEnd, StopReason, u64);

/// The build of kup that is rehearsed. Tests rehearse broken ones.
pub struct RehearsedBuild {
    /// The verbs.
    pub(crate) actions: Actions,
    /// Returns what the journal contains after a crash, of all events of the run.
    pub(crate) journal: fn(&Plan, TimedEvents) -> TimedEvents,
    /// Whether a person rolls the run back when it is done or paused.
    pub(crate) rolls_back: bool,
}

impl Default for RehearsedBuild {
    fn default() -> RehearsedBuild {
        RehearsedBuild { actions: library::actions(), journal: |_, records| records, rolls_back: false }
    }
}

/// The result of a rehearsal.
#[derive(Clone, Debug)]
pub struct Rehearsal {
    /// The seed of the simulation.
    pub seed: u64,
    /// The faults of the cluster.
    pub faults: Vec<Fault>,
    /// How the run ended.
    pub end: RehearsalEnd,
    /// Why the run did not reach its end.
    pub reason: StopReason,
    /// The duration of the run, in milliseconds.
    pub time: u64,
    /// The laws that the run has broken, and the changes that it should have undone.
    pub broken: Vec<String>,
    /// The moment in which a workload had the fewest ready replicas.
    pub worst: Option<Shortage>,
    /// The workloads with several replicas that have lost their last ready one.
    pub outages: Vec<String>,
    /// The lowest number of ready replicas of each workload that has lacked some.
    pub lowest: BTreeMap<String, u64>,
}

impl Rehearsal {
    /// Returns what is wrong with the playbook or with kup.
    pub fn mistakes(&self) -> Vec<String> {
        let mut mistakes = self.broken.clone();
        let stops = match self.end {
            RehearsalEnd::Stuck => Some("stuck"),
            RehearsalEnd::Finished => None,
            RehearsalEnd::Blocked
            | RehearsalEnd::Paused
            | RehearsalEnd::RolledBack
            | RehearsalEnd::Failed => {
                self.faults.is_empty().then_some("the run does not complete, even without faults")
            }
        };
        mistakes.extend(stops.map(|stops| format!("{stops}: {}", self.reason.text)));
        mistakes
    }
}

/// How a rehearsal ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RehearsalEnd {
    /// All steps have succeeded.
    Finished,
    /// A check or a law refused the run before its first change.
    Blocked,
    /// The run paused.
    Paused,
    /// The run failed, and was rolled back.
    RolledBack,
    /// The run failed, and some of its changes remain.
    Failed,
    /// The run did not end, or kup crashed.
    Stuck,
}

/// Why a run did not reach its end.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StopReason {
    /// The whole text.
    pub text: String,
    /// The text without the causes at its end.
    pub short: String,
    /// The node of the failed step, or an empty text.
    pub node: String,
}

impl StopReason {
    /// Creates a reason without a node and without causes.
    pub fn new(text: impl Into<String>) -> StopReason {
        let text = text.into();
        StopReason { short: text.clone(), text, node: String::new() }
    }

    fn of_step(plan: &Plan, id: StepId, failure: &Failure) -> StopReason {
        let step = plan.step(id);
        let reason =
            failure.findings.first().map_or_else(|| failure.reason(), |first| first.message().into());
        let parts = reason.parts();
        let [first, second] = [0, 1].map(|index| parts.get(index).copied().unwrap_or_default());
        // A timeout alone says too little, so it keeps what the step has waited for.
        let timeout = Failure::last(first).waiting_for(&second.into()).message;
        let short =
            format!("{}: {}", step.action, if reason.starts_with(&timeout) { &timeout } else { first });
        let node = step.node.clone().unwrap_or_default();
        StopReason { text: format!("{}: {reason}", step.action), short, node }
    }
}

/// Returns why kup would not start a run, or `None` if it would.
pub fn obstacle(planned: &ProbedPlan) -> Option<StopReason> {
    let ProbedPlan { plan, failed, violations, .. } = planned;
    let check = failed.blockers.first().map(|(id, failure)| StopReason::of_step(plan, *id, failure));
    let law = violations.iter().find(|violation| laws::forbids_run(violation.law));
    check.or_else(|| law.map(|violation| StopReason::new(violation.text.as_str())))
}

impl Rehearsals<'_> {
    /// Runs the playbook once. The same seed and faults always give the same result.
    pub fn rehearse(&self, seed: u64, faults: Vec<Fault>) -> Rehearsal {
        let run = || {
            let (start, planned) = self.start(seed, faults.clone());
            self.finish(
                start,
                planned.map_err(of_refusal).and_then(|planned| obstacle(&planned).map_or(Ok(planned), Err)),
            )
        };
        // The message of a crash is already printed.
        let ended = catch_unwind(AssertUnwindSafe(run));
        ended.unwrap_or_else(|_| Rehearsal {
            seed,
            faults: faults.clone(),
            end: RehearsalEnd::Stuck,
            reason: StopReason::new("kup crashed; see the message above"),
            time: 0,
            broken: Vec::new(),
            worst: None,
            outages: Vec::new(),
            lowest: BTreeMap::new(),
        })
    }

    /// Starts a cluster, and makes the plan for it.
    pub fn start(&self, seed: u64, faults: Vec<Fault>) -> (InitialCluster, Result<ProbedPlan, PlanRefusal>) {
        let runtime = sim::runtime_without_io();
        let (cluster, availability, planned) = runtime.block_on(async {
            let cluster = self.simulation.cluster(seed, faults.clone());
            let availability = AvailabilityObserver::start(&cluster);
            let planned = self.request.plan_with(&cluster.ports(), self.given).await;
            (cluster, availability, planned)
        });
        (InitialCluster { seed, faults, cluster, availability, runtime }, planned)
    }

    /// Reviews the plan of a started cluster.
    pub fn review(&self, cx: &Context, start: &InitialCluster, planned: ProbedPlan) -> PlanReview {
        // Earlier runs on real machines show how long this one will take on them.
        let durations =
            StepDurations::of_last_run(cx, &RunOptions { sim: None, ..self.request.args.clone() }, "");
        start.runtime.block_on(review(cx, self.request, planned, durations))
    }

    /// Runs the plan unless it is refused or blocked, and judges the run.
    fn finish(&self, start: InitialCluster, runnable: Result<ProbedPlan, StopReason>) -> Rehearsal {
        let InitialCluster { seed, faults, cluster, availability, runtime } = start;
        runtime.block_on(async move {
            let mut broken = Vec::new();
            let (end, reason, time) = match runnable {
                Err(reason) => (RehearsalEnd::Blocked, reason, 0),
                Ok(ProbedPlan { plan, session, view, .. }) => {
                    drop(view);
                    // The witness collects the broken laws. The run gets all approvals in advance.
                    let mut observers = RunObservers::start(&cluster, &plan, &[]);
                    let approvals = plan.approvals.keys().copied().collect();
                    let (end, reason, time) =
                        self.build.run(&mut observers, session, seed, approvals, &mut |_| {}).await;
                    broken.extend(observers.breaches().iter().map(LawBreach::to_string));
                    if matches!(end, RehearsalEnd::Finished | RehearsalEnd::RolledBack) {
                        broken.extend(observers.leftovers());
                    }
                    (end, reason, time)
                }
            };

            let worst = availability.worst();
            Rehearsal {
                seed,
                faults,
                end,
                reason,
                time,
                broken,
                worst,
                outages: availability.stopped(),
                lowest: availability.lowest(),
            }
        })
    }
}

impl RehearsedBuild {
    /// Runs the plan of a witness on its cluster, and waits for the effects. `watch` gets each event.
    async fn run(
        &self,
        observers: &mut RunObservers,
        session: Session,
        seed: u64,
        approvals: Vec<Gate>,
        watch: &mut (dyn FnMut(&Event) + Send),
    ) -> RunEnd {
        let plan = observers.plan.clone();

        // Follow the events, to know when and why the run has stopped.
        let mut time = 0;
        let mut reason = StopReason::default();
        let mut is_stopping = false;
        let mut read = |at: u64, event: &Event| {
            time = at;
            watch(event);
            match event {
                // The last failure before the run stops is the one that stops it.
                Event::StepFailed { step, failure, .. } if !is_stopping => {
                    reason = StopReason::of_step(&plan, *step, failure);
                }
                Event::Stopping { .. } => is_stopping = true,
                Event::RunPaused { reason: why } if reason.text.is_empty() => {
                    reason = StopReason::new(why.as_str());
                }
                _ => {}
            }
        };

        let driven = self.drive(observers, &session, seed, approvals, &mut read);
        let ended = tokio::time::timeout(STUCK_AFTER, driven).await;
        observers.settle().await;

        let end = match ended {
            Ok(Ok(Outcome::Done)) => return (RehearsalEnd::Finished, StopReason::default(), time),
            Ok(Ok(Outcome::Paused)) => RehearsalEnd::Paused,
            Ok(Ok(Outcome::Compensated)) => RehearsalEnd::RolledBack,
            Ok(Ok(Outcome::Failed)) => RehearsalEnd::Failed,
            Ok(Err(error)) => return (RehearsalEnd::Stuck, StopReason::new(error.to_string()), time),
            Err(_) => {
                return (
                    RehearsalEnd::Stuck,
                    StopReason::new("the run did not finish within eight days"),
                    time,
                );
            }
        };
        (end, reason, time)
    }

    /// Drives the run of a witness to its end. A person gives these approvals. If the machine with kup crashes, the person
    /// later continues the run from its journal. `read` gets each event after the witness.
    pub(crate) async fn drive(
        &self,
        observers: &mut RunObservers,
        session: &Session,
        seed: u64,
        approvals: Vec<Gate>,
        read: &mut (dyn FnMut(u64, &Event) + Send),
    ) -> Result<Outcome, RunError> {
        let plan = observers.plan.clone();
        let cluster = &observers.cluster;
        let crash = Arc::new(Notify::new());
        let can_crash = lock(&cluster.world).faults.iter().any(|fault| fault.kind == FaultKind::Crash);
        if can_crash {
            let crash = crash.clone();
            cluster.on_crash(move || crash.notify_one());
        }

        let mut records = given_in_advance(approvals);
        let mut journal = Journal::forgotten(PlanKeys::new(&plan));
        let has_later_process = can_crash || self.rolls_back;
        let mut is_rollback = false;

        // Each round is one process of kup: the first one, one after a crash, or the rollback.
        loop {
            let inputs = only_input(is_rollback);
            let run = Run {
                scheduler: &mut Scheduler::replay(plan.clone(), seed, records.clone()),
                journal: &mut journal,
                actions: self.actions.clone(),
                session: Session { run_id: SIMULATED.to_string(), ..session.clone() },
            };
            let mut sink = |at: u64, event: &Event| {
                if has_later_process {
                    records.push((at, event.clone()));
                }
                observers.event(event);
                read(at, event);
            };

            if !has_later_process {
                return driver::drive(run, inputs, &mut sink).await;
            }
            // A crash drops the driver at any point, as a killed process would.
            tokio::select! {
                biased;
                ended = driver::drive(run, inputs, &mut sink) => match ended {
                    Ok(Outcome::Done | Outcome::Paused) if self.rolls_back && !is_rollback => is_rollback = true,
                    ended => return ended,
                },
                () = crash.notified() => {}
            }

            // The next process knows only what the journal has kept.
            records = (self.journal)(&plan, records);
            tokio::time::sleep(CRASH_NOTICED_AFTER).await;
        }
    }
}

/// Returns a journal in which these approvals are already given.
fn given_in_advance(approvals: Vec<Gate>) -> TimedEvents {
    let approvals = approvals.into_iter().map(|gate| {
        let by = SIMULATED.to_string();
        (0, Event::ApprovalGiven { gate, by, when: String::new(), why: String::new() })
    });
    approvals.collect()
}

/// Returns a closed channel with the input that starts a run or rolls it back.
fn only_input(is_rollback: bool) -> mpsc::Receiver<Input> {
    let (people, inputs) = mpsc::channel(1);
    let by = SIMULATED.to_string();
    let why = String::new();
    let first = if is_rollback { Input::Rollback { by, why } } else { Input::StartRun { by, why } };
    // This cannot fail, because the new channel has enough capacity.
    let _ = people.try_send(first);
    // Without people, the driver reports a run that waits for nothing.
    drop(people);
    inputs
}

/// Returns the messages that say why there is no plan.
fn messages(refusal: PlanRefusal) -> Vec<String> {
    match refusal {
        PlanRefusal::Inventory(error) => vec![error.to_string()],
        PlanRefusal::Usage { message, .. } => vec![message],
        PlanRefusal::Params(wrong) => wrong.into_iter().map(|error| error.message).collect(),
        PlanRefusal::Playbook(found) => found.into_iter().map(|d| d.message).collect(),
        PlanRefusal::Sudo(nodes) => vec![format!("kup cannot become root on {} nodes", nodes.len())],
        PlanRefusal::Repository(_, cause) => vec![cause.clone()],
    }
}

/// Returns the first texts of a list, and then how many others it has.
fn shortened(texts: impl IntoIterator<Item = String>, shown: usize) -> Vec<String> {
    let mut texts = texts.into_iter();
    let first: Vec<String> = texts.by_ref().take(shown).collect();
    let more = Some(texts.count()).filter(|more| *more > 0);
    first.into_iter().chain(more.map(|more| format!("{more} more"))).collect()
}

/// Returns why there is no plan.
pub(crate) fn of_refusal(refusal: PlanRefusal) -> StopReason {
    // The other lines are hints.
    StopReason::new(messages(refusal).join("; ").lines().next().unwrap_or_default())
}

/// Rehearses with each seed, on all processors. Returns the results in the order of the seeds.
pub fn side_by_side(
    seeds: &RangeInclusive<u64>,
    rehearse: impl Fn(u64) -> Rehearsal + Sync,
) -> Vec<Rehearsal> {
    let next = AtomicU64::new(*seeds.start());
    let results = Mutex::new(Vec::new());
    let threads = thread::available_parallelism().map_or(1, usize::from);
    let next_seed = || next.fetch_add(1, Ordering::Relaxed);
    let work = |mut seed: u64| {
        while seeds.contains(&seed) {
            let result = rehearse(seed);
            results.lock().unwrap_or_else(PoisonError::into_inner).push(result);
            seed = next_seed();
        }
    };

    thread::scope(|scope| {
        // The first cluster may exist already, and its memory belongs to this thread.
        let first = next_seed();
        for _ in 1..threads {
            scope.spawn(|| work(next_seed()));
        }
        work(first);
    });

    let mut results = results.into_inner().unwrap_or_else(PoisonError::into_inner);
    results.sort_by_key(|result: &Rehearsal| result.seed);
    results
}
