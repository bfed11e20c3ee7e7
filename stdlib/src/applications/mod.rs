//! Keeps the applications of a cluster as healthy as they were before each drain. One [`Watch`] serves all lanes of a run.
//!
//! ```text
//!   before the cordon   turn.rs      the node waits until its workloads can spare its pods, and is noted
//!                       returns.rs   their new pods must be admitted, and must find their images
//!   during the drain    rounds.rs    a pod leaves only if enough others are ready
//!                       injectors.rs and only while the webhooks that mutate it are up
//!   after the uncordon  recovery.rs  `wait applications` compares the cluster with the note
//!                       overlap.rs   the next node may begin while the last pods only need time
//!   at the end          baseline.rs  `wait workloads` compares all workloads with their numbers before the run
//!   all the time        follow.rs    one list and one watch of all pods;  harm.rs  measures the API and addresses
//!                       exclusion.rs a drained node is out of the load balancers whenever they can spare it
//! ```
//!
//! `rules.rs` has the decisions, which the forecast also uses. `health/` judges whether a workload has recovered.
//!
//! A turn reserves all pods of its node at once, because two drains could otherwise deadlock. The recovery
//! timeout restarts with each pod that becomes ready, because large workloads need longer. Only stateless
//! pods may overlap with the next node, because kup cannot know that several StatefulSets form one database.

pub(crate) mod admission;
pub(crate) mod annotations;
pub(crate) mod baseline;
mod bypass;
mod canary;
mod controller;
mod exclusion;
mod failed_create;
mod follow;
pub mod gates;
mod harm;
pub(crate) mod health;
mod images;
mod injectors;
mod lookups;
mod marks;
mod node;
mod overlap;
mod owners;
mod pods;
pub(crate) mod pull;
mod pull_credentials;
pub(crate) mod recovery;
pub(crate) mod returns;
pub(crate) mod rounds;
pub(crate) mod rules;
mod traffic;
mod turn;
mod waiting;
mod workloads;

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use engine::applications::{Noted, Notes, Settings};
use engine::event::Event;
use engine::plan::{Plan, StepId};
use runtime::applications::{Applications, Observation, OnWait, WatchedRun};
use runtime::session::Session;
use rustc_hash::FxHashMap;
use tokio::sync::watch;

pub(crate) use self::controller::{Controller, lacks_surge, title};
pub(crate) use self::lookups::PodState;
pub(crate) use self::marks::has_autoscaler_status;
pub(crate) use self::pods::SETTLE;
use self::pods::{Pods, WorkloadId};
use self::waiting::Wait;
pub(crate) use self::waiting::startup_allowance;
use crate::api::LiveNode;
use crate::scheduling::attachments::Attachments;
use crate::verb::*;

/// How far the time of the watch is ahead of the run's clock. That clock begins with the process, and most pods are older.
const HEAD_START: Duration = Duration::from_secs(365 * 24 * 3600);

/// Watches the applications for one process of a run.
pub(crate) struct Watch {
    plan: Arc<Plan>,
    settings: Settings,
    session: Session,
    kube: kube::Client,
    measures: bool,
    send: Box<dyn Fn(Observation) + Send + Sync>,
    /// The steps with which a drain begins, with their nodes.
    drains: HashMap<StepId, String>,
    is_at_work: watch::Sender<bool>,
    state: Mutex<State>,
    /// The objects that kup reads once for all lanes. A lane keeps the lock while it reads, so that no other one sends the same requests.
    shared: tokio::sync::Mutex<turn::Shared>,
    /// The attached volumes, which all drains share.
    pub(crate) attachments: tokio::sync::Mutex<Attachments>,
    /// See [`decide_alone`].
    decisions: tokio::sync::Mutex<()>,
    /// Held during dry runs, so that parallel drains do not add up to a burst.
    dry_runs: tokio::sync::Mutex<()>,
}

/// The current state of the watch.
#[derive(Default)]
struct State {
    pods: Pods,
    notes: Notes,
    inventory: Arc<Inventory>,
    /// The nodes that the plan drains.
    planned_drains: BTreeSet<String>,
    outage: health::history::Outage,
    /// Whether the run had made changes before this process began to follow the pods.
    has_missed_changes: bool,
    sight: follow::Sight,
    /// Whether this process has listed the pods.
    has_listed: bool,
    /// Whether this process has listed the disruption budgets.
    has_budgets: bool,
    /// The PDBs that drains bypass.
    bypassed: BTreeSet<String>,
    /// The nodes whose lane is open, and whose drain has not begun.
    expected: BTreeSet<String>,
    /// Since when each noted node is in service again.
    back_since: HashMap<String, Duration>,
    /// The wall time at which a node left the load balancers late, until its drain has seen this.
    excluded_at: HashMap<String, Duration>,
    /// The noted nodes, each with the time at which kup has read it.
    recent_nodes: HashMap<String, (Option<LiveNode>, Duration)>,
    /// The nodes that may have had no steady pod of an application since their last drain.
    untried: BTreeSet<String>,
    /// The nodes that have let the next one begin, each with its workloads.
    lending: FxHashMap<String, Vec<WorkloadId>>,
    /// The wait of each node.
    waits: FxHashMap<String, Wait>,
    /// By drained node, the workloads that have all their ready pods there, and that no other node may run.
    pinned: HashMap<String, Vec<String>>,
    /// By UID, when a last pod most recently waited for a cordoned node.
    awaited_node_at: HashMap<String, Duration>,
    /// By workload, the last dry run since the control plane has changed.
    admissions: HashMap<String, returns::Tested>,
    images: images::Images,
    injectors: Vec<injectors::Injector>,
    /// When kup last listed them.
    injectors_at: Option<Duration>,
    /// The workloads that lack pods, until the journal has their number.
    short: BTreeSet<WorkloadId>,
    /// The warnings about things that kup cannot watch, each with whether a step has shown it.
    warnings: BTreeMap<String, bool>,
}

/// Creates the watch of a run, unless an older version has made its plan, or it has nothing to watch.
pub(crate) fn new(run: WatchedRun) -> Option<Arc<dyn Applications>> {
    let WatchedRun { plan, session, notes, measures, send } = run;
    let settings = plan.applications.clone()?;
    let kube = session.ports.kube.clone()?;
    let drains = plan.drain_starts();
    let measures = measures && plan.steps.iter().any(|step| step.changes() && step.touches_cluster());
    if drains.is_empty() && !measures && !baseline::is_awaited_in(&plan) {
        return None;
    }

    // A run that continues has notes already. The state is derived from them.
    let noted: Vec<String> = notes.nodes.keys().cloned().collect();
    let has_missed_changes = notes.changes.has_begun;
    let mut state =
        State { notes, has_missed_changes, inventory: session.inventory.clone(), ..State::default() };
    state.planned_drains.extend(drains.values().cloned());
    for (name, history) in &state.notes.history {
        let index = state.pods.add_name(name);
        state.pods.workloads[index].history.clone_from(history);
    }
    state.notes.left_out_nodes.extend(session.inventory.excluded.iter().cloned());
    state.untried.extend(session.inventory.nodes.keys().cloned());
    for node in &noted {
        state.note_changed(node, HEAD_START + session.ports.clock.now());
    }

    Some(Arc::new(Watch {
        plan,
        settings,
        session,
        kube,
        measures,
        send,
        drains,
        is_at_work: watch::Sender::new(false),
        state: Mutex::new(state),
        shared: tokio::sync::Mutex::default(),
        attachments: tokio::sync::Mutex::default(),
        decisions: tokio::sync::Mutex::default(),
        dry_runs: tokio::sync::Mutex::default(),
    }))
}

/// Locks out the other lanes while a step decides whether the cluster can spare something, and records this. Otherwise two
/// lanes could each count on the node of the other.
pub(crate) async fn decide_alone(cx: &Context) -> Option<tokio::sync::MutexGuard<'_, ()>> {
    Some(Watch::of(cx)?.decisions.lock().await)
}

impl Watch {
    /// Returns the watch of a step's run.
    pub(crate) fn of(cx: &Context) -> Option<&Watch> {
        let applications: &dyn Any = cx.applications.as_deref()?;
        applications.downcast_ref()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> Duration {
        HEAD_START + self.session.ports.clock.now()
    }

    /// Returns whether the cluster is simulated.
    fn is_simulated(&self) -> bool {
        self.session.ports.http.is_none()
    }

    /// Returns when kup may send requests that no step waits for. Simulated time would rush ahead while the run is idle.
    async fn await_work(&self) {
        if self.is_simulated() {
            // The sender lives as long as the watch.
            drop(self.is_at_work.subscribe().wait_for(|is_at_work| *is_at_work).await);
        }
    }

    /// Adds notes at once, so that no other lane can take the same pods, and sends them to the journal.
    fn record(&self, state: &mut State, noted: Noted) {
        let event = Event::ApplicationsNoted(Box::new(noted));
        self.apply(state, &event);
        (self.send)(Observation::Event(Box::new(event)));
    }

    fn apply(&self, state: &mut State, event: &Event) {
        let had_begun = state.notes.changes.has_begun;
        for node in state.notes.add(&self.plan, event) {
            state.note_changed(&node, self.now());
        }

        // The run may have waited days for its window.
        if !had_begun && state.notes.changes.has_begun && state.has_listed {
            self.note_flapping(state, &Default::default());
        }
        if let Event::WorkFound { step, .. } | Event::StepDone { step, .. } | Event::StepFailed { step, .. } =
            event
        {
            state.outage.follow(self.plan.step(*step), matches!(event, Event::WorkFound { .. }), self.now());
        }

        if let Event::StepDone { step, .. } = event
            && self.may_change_admission(self.plan.step(*step))
        {
            state.admissions.clear();
        }

        if let Event::ScopeOpened { scope } = event
            && let Some(node) = self.plan.node_of(*scope)
        {
            state.expected.insert(node.to_string());
        } else if let Event::ScopeClosed { scope } = event
            && let Some(node) = self.plan.node_of(*scope)
        {
            state.expected.remove(node);
        } else if let Event::StepFailed { step, .. } = event
            && let Some(node) = self.plan.lane_node(self.plan.step(*step).scope)
        {
            state.expected.remove(node);
        }
    }
}

impl State {
    /// Updates what follows from the note of a node.
    fn note_changed(&mut self, node: &str, now: Duration) {
        self.note_lending(node);
        let note = self.notes.nodes.get(node);
        self.expected.remove(node);
        self.recent_nodes.remove(node);
        self.pods.reserve(node, note.is_some_and(|note| !note.is_back && !note.has_failed));
        match note {
            Some(note) if note.is_back => {
                self.back_since.entry(node.to_string()).or_insert(now);
                self.untried.insert(node.to_string());
            }
            Some(note) => {
                self.back_since.remove(node);
                self.pods.set_taken(node, &note.takes, now);
            }
            None => {
                self.back_since.remove(node);
                self.waits.remove(node);
                self.pods.set_taken(node, &BTreeMap::new(), now);
            }
        }
    }

    /// Remembers that kup cannot watch something.
    fn warn(&mut self, warning: String) {
        self.warnings.entry(warning).or_default();
    }

    /// Returns the warnings that no step has shown yet.
    fn new_warnings(&mut self) -> Vec<String> {
        let mut new = Vec::new();
        for (text, is_shown) in &mut self.warnings {
            if !*is_shown {
                *is_shown = true;
                new.push(text.clone());
            }
        }
        new
    }
}

#[async_trait]
impl Applications for Watch {
    async fn watch(&self) {
        let pods = async {
            let needs_pods = self.may_drain() || (self.measures && baseline::is_awaited_in(&self.plan));
            if !needs_pods {
                // The run can still find unplanned work.
                self.await_first_look().await;
                let mut state = self.state();
                state.has_missed_changes = state.notes.changes.has_begun;
            }
            self.follow_pods().await;
        };
        futures::join!(pods, self.measure(), self.record_lasting_shortages(), self.guard_traffic());
    }

    fn note(&self, event: &Event) {
        self.apply(&mut self.state(), event);
    }

    fn set_at_work(&self, is_at_work: bool) {
        self.is_at_work.send_if_modified(|known| std::mem::replace(known, is_at_work) != is_at_work);
    }

    async fn choose(&self, nodes: &[&str]) -> usize {
        if nodes.iter().all(|node| self.settings.only_warns_at(node)) {
            return 0;
        }
        self.await_first_list().await;
        self.state().least_blocked(nodes, self.now())
    }

    fn drained_by(&self, step: StepId) -> Option<&str> {
        self.drains.get(&step).map(String::as_str)
    }

    async fn await_turn(&self, cx: &Context, node: &str, step: StepId, waiting: OnWait<'_>) -> Result<()> {
        self.wait(node, waiting, || self.take_turn(cx, node, step, waiting)).await
    }

    async fn await_recovery(&self, node: &str, waiting: OnWait<'_>) -> Result<()> {
        {
            let mut state = self.state();
            let Some(note) = state.notes.nodes.get_mut(node) else { return Ok(()) };
            note.is_back = true;
            state.note_changed(node, self.now());
        }
        self.wait(node, waiting, || self.look_at_recovery(node)).await
    }
}
