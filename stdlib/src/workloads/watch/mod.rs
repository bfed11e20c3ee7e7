//! The view of the cluster that all drains and waits of a run share: a cache of all pods, and what the journal has recorded about
//! each drained node.

pub(super) mod cluster_model;
mod layout;
mod outages;
pub(super) mod pod_cache;
pub(super) mod reads;
pub(super) mod state;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use dsl::program::VerbProperty;
use engine::claim::ClaimName;
use engine::event::Event;
use engine::plan::{Plan, Step, StepId};
use engine::workloads::{NewWorkloadNotes, ReplicaCount, WorkloadBaseline, WorkloadSettings};
use runtime::action::Context;
use runtime::session::Session;
use runtime::workloads::{WatchObservation, WatchedRun};

use self::pod_cache::{DrainRole, HEAD_START, TerminatingPod};
use self::state::{CacheStatus, WatchState, WorkloadWait};
use super::controller::parts;
use crate::args::DrainArgs;
use crate::pod_owner::is_known_to_end;

/// The view of the cluster that all steps of one process share.
pub(crate) struct WorkloadWatch {
    pub(crate) plan: Arc<Plan>,
    pub(crate) settings: WorkloadSettings,
    pub(crate) session: Session,
    pub(crate) kube: kube::Client,
    pub(crate) measures: bool,
    pub(crate) send: Box<dyn Fn(WatchObservation) + Send + Sync>,
    /// The steps with which a drain begins, with their nodes.
    pub(crate) drains: HashMap<StepId, String>,
    pub(crate) is_at_work: tokio::sync::watch::Sender<bool>,
    /// Lock this before the state of any part.
    state: Mutex<WatchState>,
    /// Held while a lane reads what all lanes need, so that no other one sends the same requests.
    pub(crate) reads: tokio::sync::Mutex<()>,
    /// Held while a step decides whether the cluster can spare something, and records this. Otherwise two lanes could each count
    /// on the node of the other.
    pub(crate) decisions: tokio::sync::Mutex<()>,
    /// Held during dry runs, so that parallel drains do not add up to a burst.
    pub(crate) dry_runs: tokio::sync::Mutex<()>,
}

/// The state of a pod in the watch.
pub(crate) enum PodState {
    /// It is gone, has finished, or is newer than the watch.
    Unknown,
    Living,
    Ending(TerminatingPod),
}

/// How long the choice of a lane waits for the first list of the pods, and how often it looks.
const FIRST_LIST_WAIT: Duration = Duration::from_secs(5);
const FIRST_LIST_POLL: Duration = Duration::from_millis(50);

/// For how long a new Ready pod counts as progress. A drain asks for a refused eviction again within this time.
const RECENT_GAIN: Duration = Duration::from_secs(15);

/// Locks a state that stays usable after a panic.
pub(crate) fn lock<T>(state: &Mutex<T>) -> MutexGuard<'_, T> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

impl WorkloadWatch {
    /// Creates the watch, unless an older version has made the plan, or the run has no cluster.
    pub(crate) fn new(run: WatchedRun) -> Option<WorkloadWatch> {
        let WatchedRun { plan, session, notes, measures, send } = run;
        let state = WatchState::new(notes, session.inventory.clone(), HEAD_START + session.ports.clock.now());
        Some(WorkloadWatch {
            settings: plan.workloads.clone(),
            kube: session.ports.kube.clone()?,
            measures: measures && plan.steps.iter().any(|step| step.changes() && step.touches_cluster()),
            drains: plan.drain_starts(),
            plan,
            session,
            send,
            is_at_work: tokio::sync::watch::Sender::new(false),
            state: Mutex::new(state),
            reads: tokio::sync::Mutex::default(),
            decisions: tokio::sync::Mutex::default(),
            dry_runs: tokio::sync::Mutex::default(),
        })
    }

    pub(in crate::workloads) fn state(&self) -> MutexGuard<'_, WatchState> {
        lock(&self.state)
    }

    pub(crate) fn now(&self) -> Duration {
        HEAD_START + self.session.ports.clock.now()
    }

    pub(crate) fn wall(&self) -> Duration {
        self.session.ports.clock.wall()
    }

    pub(crate) async fn sleep(&self, time: Duration) {
        self.session.ports.clock.sleep(time).await;
    }

    /// Returns whether the cluster is simulated.
    pub(crate) fn is_simulated(&self) -> bool {
        self.session.ports.http.is_none()
    }

    /// Returns when kup may send requests that no step waits for. Simulated time would rush ahead while the run is idle.
    pub(crate) async fn await_work(&self) {
        if self.is_simulated() {
            // The sender lives as long as the watch.
            drop(self.is_at_work.subscribe().wait_for(|is_at_work| *is_at_work).await);
        }
    }

    /// Returns whether the plan expects work for a drain.
    pub(crate) fn may_drain(&self) -> bool {
        self.drains.keys().any(|step| self.plan.step(*step).changes())
    }

    /// Returns whether the plan has steps that wait for workloads, other than those of a drain.
    pub(crate) fn awaits_workloads(&self) -> bool {
        let waits =
            |step: &Step| step.has(VerbProperty::AwaitsWorkloads) || step.has(VerbProperty::AwaitsPods);
        self.plan.steps.iter().any(waits)
    }

    /// Gives the first list of the pods a moment, if it is under way.
    pub(crate) async fn await_first_list(&self) {
        let limit = self.now() + FIRST_LIST_WAIT;
        while self.state().status == CacheStatus::Unread && self.may_drain() && self.now() < limit {
            self.sleep(FIRST_LIST_POLL).await;
        }
    }

    /// Adds notes at once, so that no other lane can take the same pods, and sends them to the journal.
    pub(crate) fn record(&self, state: &mut WatchState, noted: NewWorkloadNotes) {
        let event = Event::WorkloadsNoted(Box::new(noted));
        self.apply(state, &event);
        (self.send)(WatchObservation::Event(Box::new(event)));
    }

    /// Adds an event of the journal to the notes.
    pub(crate) fn apply(&self, state: &mut WatchState, event: &Event) {
        for node in state.notes.add(&self.plan, event) {
            state.note_changed(&node, self.now());
        }
    }

    /// Records the sizes of some workloads, if there are any.
    pub(crate) fn record_counts(
        &self,
        state: &mut WatchState,
        node: &str,
        counts: BTreeMap<String, ReplicaCount>,
    ) {
        if !counts.is_empty() {
            self.record(
                state,
                NewWorkloadNotes { node: node.to_string(), counts, ..NewWorkloadNotes::default() },
            );
        }
    }

    /// Records the workloads that a user has accepted, with as many ready pods as they have now.
    pub(crate) fn count_accepted(&self, state: &mut WatchState, node: &str) {
        let mut counts = BTreeMap::new();
        for name in &state.notes.accepted {
            let Some(index) = state.pods.id_of(name) else { continue };
            let workload = &state.pods.workloads[index];
            if workload.role == DrainRole::Moves {
                let count = state.count(index);
                let ready = count.ready.min(workload.available());
                let may_stop = count.may_stop || state.is_about_last_pod(index);
                counts.insert(name.clone(), ReplicaCount { ready, may_stop, ..count });
            }
        }
        self.record_counts(state, node, counts);
    }

    /// Notes the size of a workload for which a step waits, unless it has a note. The next process would take it as normal.
    pub(crate) fn count_once(&self, state: &mut WatchState, node: &str, name: &str, count: ReplicaCount) {
        if !state.notes.counts.contains_key(name) {
            self.record_counts(state, node, BTreeMap::from([(name.to_string(), count)]));
        }
    }

    /// Begins a new wait for a node.
    pub(crate) fn begin_wait(&self, node: &str) {
        self.state()
            .waits
            .insert(node.to_string(), WorkloadWait { began: self.now(), ..WorkloadWait::default() });
    }

    /// Reads the wait of a node. A resumed step has none yet, so its wait begins now.
    pub(crate) fn read_wait<T>(&self, node: &str, read: impl FnOnce(&WorkloadWait) -> T) -> T {
        let mut state = self.state();
        if let Some(wait) = state.waits.get(node) {
            return read(wait);
        }
        read(
            state
                .waits
                .entry(node.to_string())
                .or_insert(WorkloadWait { began: self.now(), ..WorkloadWait::default() }),
        )
    }

    /// Returns when the wait of a node has begun.
    pub(crate) fn start_of_wait(&self, node: &str) -> Duration {
        self.read_wait(node, |wait| wait.began)
    }

    /// Lets the time limit of a step begin again.
    pub(crate) fn forget_wait(&self, cx: &Context) {
        self.state().waits.remove(&cx.key);
    }

    /// Writes a baseline to the journal.
    pub(crate) fn note_baseline(&self, baseline: WorkloadBaseline) {
        self.record(
            &mut self.state(),
            NewWorkloadNotes { baseline: Some(baseline), ..NewWorkloadNotes::default() },
        );
    }

    /// Returns the baseline that the journal has for a folder.
    pub(crate) fn baseline(&self, folder: &str) -> Option<WorkloadBaseline> {
        self.state().notes.baselines.get(folder).cloned()
    }

    /// Returns how many pods of a workload have only just become Ready, as one in a crash loop does again and again.
    pub(crate) fn unsettled_pods(&self, name: &str) -> u32 {
        let state = self.state();
        let workload = state.pods.workloads.get(name).filter(|own| own.role == DrainRole::Moves);
        workload.map_or(0, |own| own.available() - own.steady(self.now()))
    }

    /// Returns whether another node than `own_node` still waits for a workload.
    pub(crate) fn is_awaited_elsewhere(&self, name: &str, own_node: Option<&str>) -> bool {
        let state = self.state();
        let mut others = state.notes.nodes.iter().filter(|(node, _)| Some(node.as_str()) != own_node);
        others.any(|(_, note)| note.is_back && note.takes.contains_key(name))
    }

    /// Removes the Jobs from the note of a node that have finished while its drain waited for them.
    pub(crate) fn forget_finished(&self, node: &str) {
        let mut state = self.state();
        let Some(mut note) = state.notes.nodes.get(node).cloned() else { return };
        note.ends.retain(|name| state.pods.on(node).any(|pod| state.pods.name(pod.workload) == name));
        self.record(
            &mut state,
            NewWorkloadNotes { node: node.to_string(), before: Some(note), ..NewWorkloadNotes::default() },
        );
    }

    /// Returns the labels and annotations that a drain of a node adds.
    pub(crate) fn labels_for(&self, node: &str) -> BTreeSet<String> {
        self.state().notes.nodes.get(node).map(|note| note.marks.clone()).unwrap_or_default()
    }

    /// Records how a drain treats PDBs. `kup resume --set` can change this at any time.
    pub(crate) fn note_options(&self, drain: &DrainArgs) {
        let mut state = self.state();
        state.bypassed.extend(drain.bypass_pdbs.iter().flatten().cloned());
        state.waits_for_jobs |=
            drain.job_wait.is_some_and(|wait| !wait.is_zero()) || drain.job_selector.is_some();
    }

    /// Returns whether the PDB of a pod has just gained a new Ready pod, and can allow evictions at all.
    pub(crate) fn has_budget_gained(&self, uid: &str) -> bool {
        let state = self.state();
        let Some(own) = state.pods.get(uid).map(|pod| &state.pods.workloads[pod.workload]) else {
            return false;
        };
        let mut gained = state.pods.workloads.values().filter(|one| self.now() < one.gained_at + RECENT_GAIN);
        own.spare != Some(0)
            && gained.any(|one| one.budgets.iter().any(|budget| own.budgets.contains(budget)))
    }

    /// Returns the name of a pod's workload if its work is lost in an eviction.
    pub(crate) fn job_name(&self, uid: &str) -> Option<String> {
        let state = self.state();
        let index = state.pods.get(uid).filter(|pod| !pod.is_ending())?.workload;
        let name = state.pods.name(index);
        (state.pods.workloads[index].role == DrainRole::Ends && is_known_to_end(parts(name).1))
            .then(|| name.to_string())
    }

    pub(crate) fn note_lost_jobs(&self, node: &str, lost_jobs: Vec<String>) {
        if !lost_jobs.is_empty() {
            self.record(
                &mut self.state(),
                NewWorkloadNotes { node: node.to_string(), lost_jobs, ..NewWorkloadNotes::default() },
            );
        }
    }

    /// Returns the UIDs of the Jobs for which a drain has waited in vain.
    pub(crate) fn outlasted_jobs(&self) -> BTreeSet<String> {
        self.state().notes.outlasted_jobs.clone()
    }

    pub(crate) fn note_outlasted_jobs(&self, node: &str, outlasted_jobs: BTreeSet<String>) {
        if !outlasted_jobs.is_empty() {
            self.record(
                &mut self.state(),
                NewWorkloadNotes { node: node.to_string(), outlasted_jobs, ..NewWorkloadNotes::default() },
            );
        }
    }

    /// Returns how many pods of a pod's workload are on nodes whose drain has begun.
    pub(crate) fn siblings_on_drained_nodes(&self, uid: &str) -> usize {
        let pods = &self.state().pods;
        let siblings = pods.get(uid).into_iter().flat_map(|pod| pods.of(pod.workload));
        siblings.filter(|pod| pods.node_of(pod).is_some_and(|node| pods.is_reserved(node))).count()
    }

    /// Returns whether each change of a pod arrives at once.
    pub(crate) fn is_watching(&self) -> bool {
        self.state().status == CacheStatus::Watching
    }

    pub(crate) fn pod_state(&self, uid: &str) -> PodState {
        match self.state().pods.get(uid).map(|pod| pod.ending.clone()) {
            None => PodState::Unknown,
            Some(None) => PodState::Living,
            Some(Some(ending)) => PodState::Ending(*ending),
        }
    }

    /// Returns whether the run replaces nodes with new ones.
    pub(crate) fn replaces_nodes(&self) -> bool {
        self.state().notes.changes.replaces_nodes
    }

    /// Returns whether a rollback of the whole run has started.
    pub(crate) fn goes_back(&self) -> bool {
        self.state().notes.goes_back
    }

    /// Returns the name of the workload of a pod.
    pub(crate) fn workload_name(&self, uid: &str) -> Option<String> {
        let state = self.state();
        state.pods.get(uid).map(|pod| state.pods.name(pod.workload).to_string())
    }

    /// Records that a drain evicts a pod.
    pub(crate) fn evict(&self, uid: &str) {
        self.state().evict(uid, self.now());
    }

    /// Records that the API has not accepted the eviction of a pod.
    pub(crate) fn keep(&self, uid: &str) {
        self.state().keep(uid);
    }
}

/// Returns whether the lane that drains a node also uncordons it. Otherwise the node may stay cordoned until all are drained.
pub(crate) fn returns_in_lane(plan: &Plan, node: &str) -> bool {
    let drain = plan.steps.iter().find(|step| ClaimName::Drained.subject_in(&step.ensures) == Some(node));
    let Some(lane) = drain.and_then(|drain| plan.lane_of(drain.scope)) else { return false };
    let is_return = |step: &Step| ClaimName::Drained.subject_in(&step.ends) == Some(node);
    plan.steps.iter().any(|step| is_return(step) && plan.lane_of(step.scope) == Some(lane))
}

#[cfg(test)]
pub(super) mod tests;
