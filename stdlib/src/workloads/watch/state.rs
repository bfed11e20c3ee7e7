//! What a run knows about the workloads of its cluster: their pods now, and their numbers before each drain.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use engine::inventory::Inventory;
use engine::problem::Reason;
use engine::problem::root_cause::LastingProblem;
use engine::workloads::{ReplicaCount, WorkloadNotes};
use rustc_hash::FxHashMap;

use super::cluster_model::ClusterModel;
use super::outages::WorkloadOutages;
use super::pod_cache::{CachedPod, DrainRole, PodCache, WorkloadId, is_steady};
use crate::api::{LiveNode, PodObject};
use crate::verb::HealthProblem;
use crate::workloads::rules::{MissingPodState, OwnPods};

/// How current the pod cache is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum CacheStatus {
    /// It has not listed them yet.
    #[default]
    Unread,
    /// A watch reports each change.
    Watching,
    /// It knows them as they were at this time, or later.
    Listed(Duration),
    /// The API does not answer.
    Broken(Reason),
    /// kup lacks the right to list them.
    Forbidden,
}

impl CacheStatus {
    pub(crate) fn is_current(&self) -> bool {
        matches!(self, CacheStatus::Watching | CacheStatus::Listed(_))
    }

    /// Returns why the pods are not known as they are at a time, or later.
    pub(crate) fn problem(&self, since: Duration) -> HealthProblem {
        match self {
            CacheStatus::Watching | CacheStatus::Forbidden => None,
            CacheStatus::Listed(at) if *at >= since => None,
            CacheStatus::Unread | CacheStatus::Listed(_) => Some(Reason::default()),
            CacheStatus::Broken(why) => Some(why.clone()),
        }
    }
}

/// The state of one wait for workloads.
#[derive(Default)]
pub(crate) struct WorkloadWait {
    pub(crate) began: Duration,
    /// Since when the objects of operators have been healthy.
    pub(crate) healthy_since: Option<Duration>,
    /// How long it may make no progress, if its step has its own limit.
    pub(crate) limit: Option<Duration>,
    /// The last reason, and when kup made it.
    pub(crate) shown: Option<(Reason, Duration)>,
    pub(crate) lasting: LastingProblem,
}

/// A wait for room on other nodes.
#[derive(Clone, Copy)]
pub(crate) struct RoomWait {
    pub(crate) began: Duration,
    /// When there was no room for the last time.
    pub(crate) confirmed: Duration,
}

/// What the watch knows about the cluster.
#[derive(Default)]
pub(crate) struct WatchState {
    pub(crate) pods: PodCache,
    pub(crate) outages: WorkloadOutages,
    pub(crate) model: ClusterModel,
    pub(crate) status: CacheStatus,
    /// How current the model's nodes are.
    pub(crate) node_status: CacheStatus,
    /// When kup last listed the volumes.
    pub(crate) volumes_at: Option<Duration>,
    /// Whether Cluster Autoscaler writes its status, once kup has looked.
    pub(crate) has_autoscaler_status: Option<bool>,
    /// The waits for room, by the node that is not cordoned yet, or by the UID of the pod that stays.
    pub(crate) room_waits: FxHashMap<String, RoomWait>,
    /// Whether this process has listed the pods.
    pub(crate) has_listed: bool,
    /// What the journal has recorded about nodes and workloads.
    pub(crate) notes: WorkloadNotes,
    pub(crate) inventory: Arc<Inventory>,
    /// When kup last listed the PDBs.
    pub(crate) budgets_at: Option<Duration>,
    /// The PDBs that drains bypass.
    pub(crate) bypassed: BTreeSet<String>,
    /// Whether drains have a `job_wait`. They do not queue for PDBs, because these long waits would add up.
    pub(crate) waits_for_jobs: bool,
    /// The workloads that get no new pods because a required webhook finds no node, each with the workload of that webhook.
    pub(crate) refused: FxHashMap<WorkloadId, WorkloadId>,
    /// The nodes whose lane is open, and whose drain has not begun.
    pub(crate) expected: BTreeSet<String>,
    /// Since when each drained node is in service again.
    pub(crate) back_since: HashMap<String, Duration>,
    /// The drained nodes, each with the time at which kup has read it.
    pub(crate) recent_nodes: HashMap<String, (Option<LiveNode>, Duration)>,
    /// The wait of each node or step.
    pub(crate) waits: FxHashMap<String, WorkloadWait>,
    /// The warnings about things that kup cannot watch, each with whether a step has shown it.
    warnings: BTreeMap<String, bool>,
}

impl WatchState {
    /// Derives the state from the notes of earlier processes.
    pub(crate) fn new(notes: WorkloadNotes, inventory: Arc<Inventory>, now: Duration) -> WatchState {
        let mut state = WatchState { notes, inventory, ..WatchState::default() };
        for (name, history) in &state.notes.history {
            let index = state.pods.add_name(name);
            state.pods.workloads[index].history.clone_from(history);
        }
        state.notes.excluded_nodes.extend(state.inventory.excluded.iter().cloned());
        for node in Vec::from_iter(state.notes.nodes.keys().cloned()) {
            state.note_changed(&node, now);
        }
        state
    }

    /// Updates what follows from the note of a node.
    pub(crate) fn note_changed(&mut self, node: &str, now: Duration) {
        let note = self.notes.nodes.get(node);
        self.expected.remove(node);
        self.recent_nodes.remove(node);
        self.pods.reserve(node, note.is_some_and(|note| !note.is_back && !note.has_failed));
        self.model.set_drained(node, self.pods.is_reserved(node), now);
        if note.is_some_and(|note| note.is_back) {
            self.back_since.entry(node.to_string()).or_insert(now);
            return;
        }

        self.back_since.remove(node);
        self.pods.set_taken(node, note.map_or(&BTreeMap::new(), |note| &note.takes), now);
        if note.is_none() {
            self.waits.remove(node);
        }
    }

    /// Remembers that kup cannot watch something.
    pub(crate) fn warn(&mut self, warning: String) {
        self.warnings.entry(warning).or_default();
    }

    /// Returns the warnings that no step has shown yet.
    pub(crate) fn new_warnings(&mut self) -> Vec<String> {
        let mut new = Vec::new();
        for (text, is_shown) in &mut self.warnings {
            if !*is_shown {
                *is_shown = true;
                new.push(text.clone());
            }
        }
        new
    }

    /// Returns the workloads that a drain of a node moves, and that kup waits for.
    pub(crate) fn workloads_on(
        &self,
        node: &str,
        now: Duration,
    ) -> impl Iterator<Item = (WorkloadId, OwnPods)> {
        let by_workload = self.pods.present_on(node).chunk_by(|one, other| one.workload == other.workload);
        by_workload.filter_map(move |pods| {
            let index = pods[0].workload;
            let workload = &self.pods.workloads[index];
            if workload.role != DrainRole::Moves || !workload.is_awaited() {
                return None;
            }

            let mut own = OwnPods::default();
            for pod in pods {
                own.ready += u32::from(pod.ready_since.is_some());
                own.steady += u32::from(is_steady(pod.ready_since, workload.settle(), now));
            }
            Some((index, own))
        })
    }

    /// Returns the size of a workload as kup would note it now. It is the noted one, unless the workload has been scaled or has
    /// healed since.
    pub(crate) fn count(&self, index: WorkloadId) -> ReplicaCount {
        let workload = &self.pods.workloads[index];
        let Some(noted) = self.notes.counts.get(self.pods.name(index)) else {
            let ready = workload.ready_at_start.max(workload.ready).min(workload.size());
            return ReplicaCount {
                ready,
                wanted: workload.wanted().unwrap_or(workload.size()),
                may_stop: false,
            };
        };

        let wanted = workload.wanted().unwrap_or(noted.wanted);
        let ready = noted.kept(wanted).max(workload.available().min(wanted));
        ReplicaCount { ready, wanted, may_stop: noted.may_stop && ready < 2 }
    }

    /// Returns how many ready pods a workload must have. Pods that were not Ready before are excused, and so is a scale-down.
    pub(crate) fn need(&self, index: WorkloadId) -> u32 {
        self.need_with(index, self.count(index))
    }

    /// Returns the same for a workload with this size.
    pub(crate) fn need_with(&self, index: WorkloadId, count: ReplicaCount) -> u32 {
        if !self.is_protected(index) {
            return 0;
        }
        // The pods that it lacked before can be the same ones.
        let displaced = self.pods.workloads[index].displaced();
        count.ready.min(count.wanted.max(count.ready).saturating_sub(displaced))
    }

    /// Returns whether the rules apply to a workload.
    pub(crate) fn is_protected(&self, index: WorkloadId) -> bool {
        let workload = &self.pods.workloads[index];
        workload.is_awaited() && !workload.is_deleted()
    }

    /// Returns whether only its last ready pod is in the way. A user who accepts the workload then gives this pod up.
    pub(crate) fn is_about_last_pod(&self, index: WorkloadId) -> bool {
        self.pods.workloads[index].available() == 1 && self.need(index) < 2
    }

    /// Returns how many pods other nodes have taken from a workload so far. `own` are its reserved pods on this node.
    pub(crate) fn taken_by_others(&self, index: WorkloadId, node: &str, own: u32) -> u32 {
        let workload = &self.pods.workloads[index];
        let others = workload.taken.values().sum::<u32>() - workload.taken.get(node).copied().unwrap_or(0);
        others.saturating_sub(workload.reserved.saturating_sub(own))
    }

    /// Records the progress of a workload that lacks pods. Returns the time of its last progress.
    pub(crate) fn note_progress(&mut self, index: WorkloadId, now: Duration) -> Duration {
        let workload = &mut self.pods.workloads[index];
        let steady = workload.steady(now);

        // Only a new highest number of steady pods is progress.
        if steady > workload.progress.0 {
            workload.progress = (steady, now);
        }
        workload.progress.1
    }

    /// Applies a pod of a list or of the watch. The last argument has the time of the watch and of the wall.
    pub(crate) fn apply(&mut self, object: &PodObject<'_>, is_deleted: bool, clocks: (Duration, Duration)) {
        // The replacement of a pod that someone else evicts competes for the same room.
        let is_evicted = object.metadata.deletion_timestamp.is_some()
            && object.status.condition("DisruptionTarget").is_some_and(|one| one.status == "True");
        let old = self
            .pods
            .get(&object.metadata.uid)
            .filter(|old| is_evicted && !old.is_ending() && !old.is_replaced);
        if old.is_some_and(|old| self.pods.workloads[old.workload].role == DrainRole::Moves) {
            self.model.evict(&object.metadata.uid);
        }

        self.pods.apply(object, is_deleted, clocks);
        match self.pods.get(&object.metadata.uid) {
            Some(pod) => self.model.set_pod(object, pod.workload),
            None => self.model.end_pod(&object.metadata.uid, Some(clocks.0)),
        }
    }

    /// Counts a pod as missing from now on, and reserves room for its replacement.
    pub(crate) fn evict(&mut self, uid: &str, now: Duration) {
        self.pods.set_leaving(uid, true);
        let Some((index, is_replaced)) = self.pods.get(uid).map(|pod| (pod.workload, pod.is_replaced)) else {
            return;
        };
        let workload = &mut self.pods.workloads[index];
        workload.progress = (workload.steady(now), now);
        if !is_replaced {
            self.model.evict(uid);
        }
    }

    /// Counts a pod again whose eviction has not happened.
    pub(crate) fn keep(&mut self, uid: &str) {
        self.pods.set_leaving(uid, false);
        self.model.keep(uid);
    }

    /// Returns the state of the pods that a workload lacks.
    pub(crate) fn missing(&self, index: WorkloadId, now: Duration) -> MissingPodState {
        let workload = &self.pods.workloads[index];
        MissingPodState {
            is_ending: workload.ending > 0 || workload.available() < workload.ready,
            is_starting: self.pods.unready(index).any(|pod| !pod.is_unschedulable),
            is_unschedulable: workload.unschedulable > 0 || self.refused.contains_key(&index),
            is_drained: workload.taken.values().sum::<u32>() > workload.reserved,
            quiet: now.saturating_sub(workload.changed_at),
        }
    }

    /// Returns whether the run, or one of its nodes, is being rolled back.
    pub(crate) fn is_going_back(&self) -> bool {
        self.notes.goes_back || self.notes.changes.is_undoing
    }

    /// Returns whether a drain bypasses the PDB of a workload.
    pub(crate) fn is_bypassed(&self, index: WorkloadId) -> bool {
        self.pods.workloads[index].budgets.iter().any(|budget| self.bypassed.contains(budget))
    }

    pub(crate) fn unready_in_service(&self, index: WorkloadId) -> impl Iterator<Item = &CachedPod> {
        let excluded = &self.notes.excluded_nodes;
        self.pods
            .unready(index)
            .filter(move |pod| self.pods.node_of(pod).is_none_or(|node| !excluded.contains(node)))
    }

    /// Returns whether the run has changed or added a node.
    pub(crate) fn is_changed(&self, node: &str) -> bool {
        let changes = &self.notes.changes;
        changes.changed.contains(node) || (changes.replaces_nodes && !self.inventory.nodes.contains_key(node))
    }

    /// Returns whether a pod is on a node that the run has changed or added.
    pub(crate) fn is_on_changed_node(&self, pod: &CachedPod) -> bool {
        self.pods.node_of(pod).is_some_and(|node| self.is_changed(node))
    }

    pub(crate) fn is_on_touched_node(&self, pod: &CachedPod) -> bool {
        let Some(node) = self.pods.node_of(pod) else { return false };
        self.is_changed(node)
            || self.notes.changes.changing.contains(node)
            || self.notes.nodes.contains_key(node)
    }
}
