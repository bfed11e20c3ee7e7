//! Caches all pods of a cluster, by workload and by node. It keeps only what the decisions about drains need, and counts as the
//! pods change, so that no decision has to read all pods of a large workload.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::{Index, IndexMut};
use std::sync::Arc;
use std::time::Duration;

use engine::downtime_totals::MeasuredState;
use engine::workload_history::WorkloadHistory;
use indexmap::{IndexMap, IndexSet};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{OwnerReference, Time};
use rustc_hash::{FxBuildHasher, FxHashMap};

use crate::api::{self, ContainerExit, PodObject};
use crate::pod_owner::{self, PodIdentity};
use crate::workloads::annotations;
use crate::workloads::controller::{Controller, parts};

/// How long a pod must be Ready before it counts. One that crashes at its start is often Ready for a moment.
pub(crate) const SETTLE: Duration = Duration::from_secs(5);

/// How far the time of the watch is ahead of the run's clock. That clock begins with the process, and most pods are older.
pub(crate) const HEAD_START: Duration = Duration::from_secs(365 * 24 * 3600);

/// A new revision works if one of its pods has been Ready for this long. After that, its trouble can be the run's.
pub(crate) const PROVEN: Duration = Duration::from_secs(2 * 60);

/// How long after an in-place resize the kubelet may restart the container.
const RESIZE_TIME: Duration = Duration::from_secs(5 * 60);

/// A change of a pod that can matter for its workload's history.
pub(crate) enum PodIncident {
    /// A container has exited after its pod was steady.
    Exit,
    /// The same, only a moment after the pod became Ready.
    EarlyExit,
    /// Any other exit or restart.
    Restart,
    /// It is the first pod of its revision.
    NewRevision,
    /// It has shown that its revision can stay up for a while.
    Proven,
    /// It has left with a `DisruptionTarget` condition.
    Evicted { is_preempted: bool },
}

/// The place of a workload in [`PodCache::workloads`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct WorkloadId(usize);

impl WorkloadId {
    /// Returns its place in a list that has an entry for each workload.
    pub(crate) fn place(self) -> usize {
        self.0
    }
}

impl Index<WorkloadId> for IndexMap<String, CachedWorkload> {
    type Output = CachedWorkload;

    fn index(&self, id: WorkloadId) -> &CachedWorkload {
        &self[id.0]
    }
}

impl IndexMut<WorkloadId> for IndexMap<String, CachedWorkload> {
    fn index_mut(&mut self, id: WorkloadId) -> &mut CachedWorkload {
        &mut self[id.0]
    }
}

/// The pods of a cluster.
#[derive(Default)]
pub(crate) struct PodCache {
    by_uid: FxHashMap<Arc<str>, CachedPod>,
    /// The workloads by their names, `NAMESPACE/KIND/NAME`. Each keeps its index.
    pub(crate) workloads: IndexMap<String, CachedWorkload>,
    /// The index of the workload of each controller, by its UID.
    owners: FxHashMap<String, WorkloadId>,
    /// The same by the name of the controller, `NAMESPACE/KIND/NAME`.
    owner_names: HashMap<String, WorkloadId>,
    /// The nodes by name.
    nodes: IndexMap<String, NodePods, FxBuildHasher>,
    /// The pods that each noted node takes from its workloads.
    taken: HashMap<String, BTreeMap<String, u32>>,
    /// The workloads whose pods have changed since this set was emptied.
    pub(crate) changed: BTreeSet<WorkloadId>,
    /// The changes that are not in the history yet.
    pub(crate) incidents: Vec<(PodIncident, CachedPod)>,
}

#[derive(Default)]
struct NodePods {
    uids: BTreeSet<Arc<str>>,
    /// Those that are neither ending nor leaving, sorted. Each choice of a lane reads this for thousands of nodes.
    present: Vec<PresentPod>,
    /// Whether a drain is about to take them.
    is_reserved: bool,
}

/// The facts about a pod that decide whether its node can be cordoned.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PresentPod {
    pub(crate) workload: WorkloadId,
    pub(crate) ready_since: Option<Duration>,
}

/// A pod that has not finished.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CachedPod {
    pub(crate) name: Arc<str>,
    pub(crate) workload: WorkloadId,
    /// The place of its node in [`PodCache::nodes`], if it has one.
    node: Option<usize>,
    /// Since when it is Ready. `None` if it is not, or is ending.
    pub(crate) ready_since: Option<Duration>,
    /// Its `resourceVersion`, while it can become Ready.
    pub(crate) unready_version: Option<Arc<str>>,
    pub(crate) ending: Option<Box<TerminatingPod>>,
    /// Whether it is not Ready, and one of its containers has crashed or cannot start.
    pub(crate) is_failing: bool,
    /// Whether the scheduler finds no node for it.
    pub(crate) is_unschedulable: bool,
    /// Whether kup has decided to evict it. It is missing from then on, whatever the watch says.
    pub(crate) is_leaving: bool,
    /// Whether kup has taken it out of its ReplicaSet.
    pub(crate) is_replaced: bool,
    /// Whether it lacks its image, a Secret or a ConfigMap.
    pub(crate) cannot_start: bool,
    /// Its place in [`CachedWorkload::revisions`].
    pub(crate) revision: Option<usize>,
    pub(crate) exit: Option<Box<ContainerExit>>,
    /// How often it had restarted when this process first saw it.
    pub(crate) earlier_restarts: u32,
    /// Its resources, if an in-place resize restarts a container.
    resources: Option<Box<str>>,
    /// When they were changed, until the next exit.
    resized_at: Option<Duration>,
    /// Whether it was steady after its last exit, but is not Ready now.
    was_steady: bool,
    has_been_ready: bool,
}

/// What a drain needs of a pod that is being deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TerminatingPod {
    /// When it must have ended.
    pub(crate) limit: Time,
    pub(crate) finalizers: Vec<String>,
}

impl CachedPod {
    pub(crate) fn is_ending(&self) -> bool {
        self.ending.is_some()
    }

    pub(crate) fn can_run(&self) -> bool {
        !self.is_unschedulable && !self.cannot_start
    }

    /// Returns whether it has been Ready for long enough.
    pub(crate) fn is_steady(&self, settle: Duration, now: Duration) -> bool {
        is_steady(self.ready_since, settle, now)
    }

    /// Returns for how long it has been Ready.
    pub(crate) fn uptime(&self, now: Duration) -> Duration {
        self.ready_since.map_or(Duration::ZERO, |since| now.saturating_sub(since))
    }

    /// Returns its entry in the list of its node, unless it is ending or leaving.
    fn present(&self) -> Option<PresentPod> {
        let is_present = !self.is_ending() && !self.is_leaving;
        is_present.then_some(PresentPod { workload: self.workload, ready_since: self.ready_since })
    }
}

/// Returns whether a pod has been Ready for long enough.
pub(crate) fn is_steady(ready_since: Option<Duration>, settle: Duration, now: Duration) -> bool {
    ready_since.is_some_and(|since| since <= now.saturating_sub(settle))
}

/// What happens to the pods of a workload in a drain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum DrainRole {
    /// Their controller creates new ones.
    #[default]
    Moves,
    /// They belong to a DaemonSet, or are static.
    Stays,
    /// They run to their end, as those of a Job do, or have no controller.
    Ends,
}

/// The pods of one controller.
#[derive(Default)]
pub(crate) struct CachedWorkload {
    pub(crate) role: DrainRole,
    pub(crate) api_version: String,
    /// The direct owners of its pods, such as the ReplicaSets of a Deployment.
    pub(crate) owners: Vec<OwnerReference>,
    /// The labels of its first pod.
    pub(crate) labels: BTreeMap<String, String>,
    /// Whether its pods have the annotation that tells kup not to wait.
    pub(crate) has_ignored_pods: bool,
    /// The PDBs that select its pods, as `NAMESPACE/NAME`.
    pub(crate) budgets: Vec<String>,
    /// How many pods this budget lets be missing, unless an operator manages it.
    pub(crate) spare: Option<u32>,
    /// The priority of its pods. With a negative one, the scheduler gives their room to others.
    pub(crate) priority: i32,
    /// Whether its pods have a PVC.
    pub(crate) has_claim: bool,
    /// Whether its pods must be near other pods.
    pub(crate) needs_neighbours: bool,
    /// How long its startup probes let a pod start, and the time until it counts. This limit still applies when the pod is Ready.
    pub(crate) start_allowed: Duration,
    /// How long its fastest pod needed on its node until it was Ready.
    pub(crate) start: Option<Duration>,
    /// Its controller, and when kup read it.
    pub(crate) controller: Option<(Controller, Duration)>,
    /// Whether it has got more pods than the controller wanted when kup read it.
    pub(crate) has_grown: bool,
    /// The number of pods that are not ending.
    pub(crate) living: u32,
    pub(crate) ending: u32,
    pub(crate) ready: u32,
    /// The number of ready pods when this process first saw the cluster.
    pub(crate) ready_at_start: u32,
    /// The number of ready pods that are leaving.
    leaving: u32,
    /// The number of the other ready pods on reserved nodes.
    pub(crate) reserved: u32,
    /// The living pods that are not Ready.
    unready: BTreeSet<Arc<str>>,
    /// For how many of them the scheduler finds no node.
    pub(crate) unschedulable: u32,
    /// How many of them have no node yet. This includes those that the scheduler has not tried.
    pub(crate) without_node: u32,
    /// How many of them have a container that has crashed or cannot start.
    pub(crate) failing: u32,
    /// How many of the available pods have been Ready since each time.
    ready_since: BTreeMap<Duration, u32>,
    /// How many pods each noted node takes. This is empty again when the workload is complete.
    pub(crate) taken: BTreeMap<String, u32>,
    /// The highest number of steady pods since the last eviction, and when it was reached.
    pub(crate) progress: (u32, Duration),
    /// When one of its pods last became Ready for the first time.
    pub(crate) gained_at: Duration,
    /// When one of its pods last changed.
    pub(crate) changed_at: Duration,
    /// The lowest number of ready pods that this process has recorded.
    pub(crate) lowest: Option<u32>,
    /// The last reading that it has recorded.
    pub(crate) reading: Option<MeasuredState>,
    /// Its living pods.
    uids: BTreeSet<Arc<str>>,
    /// The pod templates that this process has seen: the ReplicaSets of a Deployment, or else the revision hashes.
    pub(crate) revisions: IndexSet<String>,
    pub(crate) history: WorkloadHistory,
    /// Whether this process has seen a pod repeat its crash.
    pub(crate) has_crashed_again: bool,
}

impl CachedWorkload {
    /// Returns the revision that someone else is rolling out.
    pub(crate) fn rolling_revision(&self) -> Option<usize> {
        self.revisions.get_index_of(self.history.rollout.as_ref()?)
    }

    /// Returns whether kup waits for its pods.
    pub(crate) fn is_awaited(&self) -> bool {
        !self.has_ignored_pods
            && self.controller.as_ref().is_none_or(|(controller, _)| !controller.is_ignored)
    }

    /// Returns whether its controller is gone, or is being deleted.
    pub(crate) fn is_deleted(&self) -> bool {
        self.controller.as_ref().is_some_and(|(controller, _)| controller.is_deleted)
    }

    /// Returns how many of its pods have given way to others, and find no node. kup does not wait for them.
    pub(crate) fn displaced(&self) -> u32 {
        if self.priority < 0 { self.unschedulable } else { 0 }
    }

    /// Returns how many pods its controller wants, if kup knows this.
    pub(crate) fn wanted(&self) -> Option<u32> {
        self.controller.as_ref()?.0.wanted
    }

    /// Returns how many pods it should have. The `replicas` of an operator need not be its number of pods.
    pub(crate) fn size(&self) -> u32 {
        if self.api_version == "apps/v1" { self.wanted().unwrap_or(self.living) } else { self.living }
    }

    /// Returns how long its pods must be Ready before they count.
    pub(crate) fn settle(&self) -> Duration {
        self.controller.as_ref().map_or(SETTLE, |(controller, _)| controller.min_ready.max(SETTLE))
    }

    /// Returns the number of ready pods that are not leaving.
    pub(crate) fn available(&self) -> u32 {
        self.ready - self.leaving
    }

    /// Returns the number of those that have been Ready for long enough.
    pub(crate) fn steady(&self, now: Duration) -> u32 {
        let latest = now.saturating_sub(self.settle());
        let fresh = self.ready_since.iter().rev().take_while(|(since, _)| **since > latest);
        self.available() - fresh.map(|(_, pods)| pods).sum::<u32>()
    }
}

impl PodCache {
    pub(crate) fn len(&self) -> usize {
        self.by_uid.len()
    }

    pub(crate) fn get(&self, uid: &str) -> Option<&CachedPod> {
        self.by_uid.get(uid)
    }

    /// Returns the pods of a node that are not ending.
    pub(crate) fn on(&self, node: &str) -> impl Iterator<Item = &CachedPod> {
        self.all_on(node).filter(|pod| !pod.is_ending())
    }

    /// Returns the pods of a node that are neither ending nor leaving, in the order of their workloads.
    pub(crate) fn present_on(&self, node: &str) -> &[PresentPod] {
        self.nodes.get(node).map_or(&[], |node| &node.present)
    }

    /// Returns all pods of a node.
    pub(crate) fn all_on(&self, node: &str) -> impl Iterator<Item = &CachedPod> {
        let uids = self.nodes.get(node).into_iter().flat_map(|node| &node.uids);
        uids.map(|uid| &self.by_uid[uid])
    }

    /// Returns the pods that a drain must still evict from a node, with their UIDs.
    pub(crate) fn moving_on(&self, node: &str) -> impl Iterator<Item = (&Arc<str>, &CachedPod)> {
        let uids = self.nodes.get(node).into_iter().flat_map(|node| &node.uids);
        let moves = |pod: &CachedPod| {
            pod.present().is_some() && self.workloads[pod.workload].role != DrainRole::Stays
        };
        uids.map(|uid| (uid, &self.by_uid[uid])).filter(move |(_, pod)| moves(pod))
    }

    /// Returns whether Cluster Autoscaler has a pod.
    pub(crate) fn has_cluster_autoscaler(&self) -> bool {
        self.workloads.keys().any(|name| parts(name).2.contains("cluster-autoscaler"))
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = WorkloadId> + use<> {
        (0..self.workloads.len()).map(WorkloadId)
    }

    /// Returns the living pods of a workload.
    pub(crate) fn of(&self, workload: WorkloadId) -> impl Iterator<Item = &CachedPod> {
        self.workloads[workload].uids.iter().map(|uid| &self.by_uid[uid])
    }

    /// Returns the living pods of a workload that are not Ready.
    pub(crate) fn unready(&self, workload: WorkloadId) -> impl Iterator<Item = &CachedPod> {
        self.workloads[workload].unready.iter().map(|uid| &self.by_uid[uid])
    }

    /// Returns the pods of a workload that are ending. This reads all pods, so it is only for a workload that is stuck.
    pub(crate) fn ending(&self, workload: WorkloadId) -> impl Iterator<Item = &CachedPod> {
        self.by_uid.values().filter(move |pod| pod.workload == workload && pod.is_ending())
    }

    /// Returns the node of a pod, if it has one.
    pub(crate) fn node_of(&self, pod: &CachedPod) -> Option<&str> {
        let (name, _) = self.nodes.get_index(pod.node?)?;
        Some(name.as_str())
    }

    /// Returns the workload with a name.
    pub(crate) fn id_of(&self, name: &str) -> Option<WorkloadId> {
        self.workloads.get_index_of(name).map(WorkloadId)
    }

    /// Returns the workload of the pods that a controller owns. For a ReplicaSet, this can be a Deployment.
    pub(crate) fn id_of_owner(&self, owner: &str) -> Option<WorkloadId> {
        self.owner_names.get(owner).copied()
    }

    /// Returns the workload with a name, and adds it if it has had no pod in this process.
    pub(crate) fn add_name(&mut self, name: &str) -> WorkloadId {
        let entry = self.workloads.entry(name.to_string());
        let index = WorkloadId(entry.index());
        entry.or_default();
        index
    }

    /// Returns the name of a workload.
    pub(crate) fn name(&self, workload: WorkloadId) -> &str {
        self.workloads.get_index(workload.0).map_or("", |(name, _)| name)
    }

    /// Returns whether a drain is about to take the pods of a node.
    pub(crate) fn is_reserved(&self, node: &str) -> bool {
        self.nodes.get(node).is_some_and(|node| node.is_reserved)
    }

    /// Reserves the pods of a node for its drain, or releases them.
    pub(crate) fn reserve(&mut self, node: &str, is_reserved: bool) {
        let index = self.index_of_node(node);
        if self.nodes[index].is_reserved == is_reserved {
            return;
        }

        // The counts of the workloads depend on the reservation, so each pod is removed and inserted again.
        let uids: Vec<Arc<str>> = self.nodes[index].uids.iter().cloned().collect();
        let pods: Vec<_> = uids.into_iter().filter_map(|uid| Some((self.remove(&uid)?, uid))).collect();
        self.nodes[index].is_reserved = is_reserved;
        for (pod, uid) in pods {
            self.insert(uid, CachedPod { is_leaving: false, ..pod });
        }
    }

    /// Sets the pods that a node takes from its workloads.
    pub(crate) fn set_taken(&mut self, node: &str, takes: &BTreeMap<String, u32>, now: Duration) {
        for name in self.taken.remove(node).unwrap_or_default().keys() {
            self.workloads[name].taken.remove(node);
        }
        for (name, pods) in takes {
            // After a resume, a workload can have no pod at all.
            let workload = self.workloads.entry(name.clone()).or_default();
            workload.taken.insert(node.to_string(), *pods);
            workload.progress = (0, now);
        }
        if !takes.is_empty() {
            self.taken.insert(node.to_string(), takes.clone());
        }
    }

    /// Records whether kup evicts a pod.
    pub(crate) fn set_leaving(&mut self, uid: &str, is_leaving: bool) {
        let known = self.by_uid.get_key_value(uid).filter(|(_, pod)| pod.is_leaving != is_leaving);
        let Some(uid) = known.map(|(uid, _)| uid.clone()) else { return };
        if let Some(pod) = self.remove(&uid) {
            self.insert(uid, CachedPod { is_leaving, ..pod });
        }
    }

    /// Applies a pod of a list or of the watch. The last argument has the time of the watch and of the wall.
    pub(crate) fn apply(
        &mut self,
        object: &PodObject<'_>,
        is_deleted: bool,
        (now, wall): (Duration, Duration),
    ) {
        let PodObject { metadata, status, .. } = object;
        let mut old = self.by_uid.get(&*metadata.uid).cloned();
        // A test pod of kup is no workload.
        let is_gone =
            is_deleted || api::has_ended(status.phase.as_deref()) || metadata.annotations.test.is_some();
        let new = if is_gone { None } else { Some(self.read(object, old.as_ref(), (now, wall))) };

        // A new version alone does not change the workload.
        if let (Some(old), Some(new)) = (&mut old, &new)
            && old.unready_version != new.unready_version
            && let Some(known) = self.by_uid.get_mut(&*metadata.uid)
        {
            known.unready_version.clone_from(&new.unready_version);
            old.unready_version.clone_from(&new.unready_version);
        }
        if new == old {
            return;
        }

        if let Some(old) = old.as_ref().filter(|old| !old.is_ending()) {
            let rolling = self.workloads[old.workload].rolling_revision();
            if old.is_steady(PROVEN, now) && rolling.is_some() && old.revision == rolling {
                self.incidents.push((PodIncident::Proven, old.clone()));
            }
            if new.as_ref().is_none_or(CachedPod::is_ending)
                && !old.is_leaving
                && let Some(target) = status.condition("DisruptionTarget").filter(|one| one.status == "True")
            {
                let is_preempted =
                    target.reason.parse::<String>().is_ok_and(|why| why == "PreemptionByScheduler");
                self.incidents.push((PodIncident::Evicted { is_preempted }, old.clone()));
            }
        }

        // Replace the pod, which also updates the numbers of its workload.
        self.remove(&metadata.uid);
        for workload in old.iter().chain(&new).map(|pod| pod.workload) {
            self.changed.insert(workload);
            self.workloads[workload].changed_at = now;
        }

        if let Some(pod) = new {
            let index = pod.workload;
            self.insert(Arc::from(&*metadata.uid), pod);
            let workload = &mut self.workloads[index];
            // More pods than the controller wanted suggest a scale-up since kup read it.
            if old.is_none() && workload.wanted().is_some_and(|wanted| workload.living > wanted) {
                workload.has_grown = true;
            }
        }
    }

    /// Returns what kup keeps of a pod. `old` is what it has known so far.
    fn read(
        &mut self,
        object: &PodObject<'_>,
        old: Option<&CachedPod>,
        (now, wall): (Duration, Duration),
    ) -> CachedPod {
        let PodObject { metadata, spec, status } = object;
        let ending = metadata.deletion_timestamp.clone().map(|limit| {
            Box::new(TerminatingPod { limit, finalizers: metadata.finalizers.clone().unwrap_or_default() })
        });
        let is_ending = ending.is_some();

        let exit = if is_ending { None } else { object.last_exit().map(Box::new) };
        let has_exited =
            old.is_some_and(|old| exit.as_ref().map(|new| new.at) > old.exit.as_ref().map(|old| old.at));
        let was_steady = old.is_some_and(|old| old.was_steady || old.is_steady(SETTLE, now));

        // For a known pod, kup uses the time at which it has seen it become Ready. For a new one, it uses the age of the condition.
        let mut ready_since = None;
        if let Some(ready) = status.condition("Ready")
            && ready.status == "True"
            && !is_ending
        {
            ready_since = Some(match old {
                Some(_) if has_exited => now,
                Some(old) => old.ready_since.unwrap_or(now),
                // A simulated cluster begins at the same moment as its clock. Its first pods stand for old ones.
                None if now.saturating_sub(ready.age(wall)) == HEAD_START => Duration::ZERO,
                // A container can restart so quickly that its pod stays Ready.
                None => {
                    let exited = exit.as_ref().map_or(0, |exit| exit.at.unsigned_abs());
                    now.saturating_sub(ready.age(wall).min(wall.saturating_sub(Duration::from_secs(exited))))
                }
            });
        }

        // A pod that kup returns to its ReplicaSet has no controller for a moment.
        let is_orphan = metadata.owner_references.iter().flatten().next().is_none();
        let workload = match old {
            Some(old) if old.is_replaced && is_orphan => old.workload,
            _ => self.index_of_workload(object),
        };

        let known_revisions = self.workloads[workload].revisions.len();
        let revision = match old {
            Some(old) if old.workload == workload => old.revision,
            _ => revision_of(object).map(|name| self.workloads[workload].revisions.insert_full(name).0),
        };

        let resources = spec.restarting_resources();
        let resized_at =
            old.and_then(|old| if old.resources == resources { old.resized_at } else { Some(now) });
        let is_failing = ready_since.is_none() && !is_ending && status.shows_failure();
        let has_version = ready_since.is_none() && !is_ending && !metadata.resource_version.is_empty();
        let pod = CachedPod {
            name: old.map_or_else(|| Arc::from(&*metadata.name), |old| old.name.clone()),
            workload,
            node: if spec.node_name.is_empty() { None } else { Some(self.index_of_node(&spec.node_name)) },
            ready_since,
            unready_version: has_version.then(|| Arc::from(&*metadata.resource_version)),
            ending,
            is_failing,
            is_unschedulable: status.condition("PodScheduled").is_some_and(|one| one.status == "False"),
            is_leaving: old.is_some_and(|old| old.is_leaving),
            is_replaced: metadata.annotations.replaced.is_some(),
            cannot_start: is_failing && status.cannot_start(),
            revision,
            earlier_restarts: old
                .map_or(exit.as_ref().map_or(0, |exit| exit.restarts()), |old| old.earlier_restarts),
            exit,
            resources,
            resized_at: resized_at.filter(|_| !has_exited),
            was_steady: was_steady && !has_exited && ready_since.is_none(),
            has_been_ready: ready_since.is_some() || old.is_some_and(|old| old.has_been_ready),
        };
        if let Some(since) = ready_since.filter(|_| old.is_none_or(|old| !old.has_been_ready)) {
            let workload = &mut self.workloads[workload];
            workload.gained_at = since.max(workload.gained_at);
            workload.start = workload.start.into_iter().chain(status.start_time()).min();
        }

        // A pod that never becomes Ready is simply missing.
        if has_exited && resized_at.is_none_or(|at| now > at + RESIZE_TIME) {
            let incident = match (was_steady, old.and_then(|old| old.ready_since)) {
                (true, _) => PodIncident::Exit,
                (false, Some(_)) => PodIncident::EarlyExit,
                (false, None) => PodIncident::Restart,
            };
            self.incidents.push((incident, pod.clone()));
        } else if old.is_some_and(|old| old.exit != pod.exit) {
            self.incidents.push((PodIncident::Restart, pod.clone()));
        }
        if revision == Some(known_revisions) {
            self.incidents.push((PodIncident::NewRevision, pod.clone()));
        }
        pod
    }

    /// Removes the pods that a complete list does not have.
    pub(crate) fn keep_only(&mut self, listed: &HashSet<String>) {
        let gone: Vec<Arc<str>> =
            self.by_uid.keys().filter(|uid| !listed.contains(&***uid)).cloned().collect();
        for uid in gone {
            let workload = self.remove(&uid).map(|pod| pod.workload);
            self.changed.extend(workload);
        }
    }

    fn insert(&mut self, uid: Arc<str>, pod: CachedPod) {
        self.tally(&uid, &pod, true);
        self.by_uid.insert(uid, pod);
    }

    fn remove(&mut self, uid: &str) -> Option<CachedPod> {
        let (uid, pod) = self.by_uid.remove_entry(uid)?;
        self.tally(&uid, &pod, false);
        Some(pod)
    }

    /// Adds a pod to its node and to the numbers of its workload, or takes it from both.
    fn tally(&mut self, uid: &Arc<str>, pod: &CachedPod, is_added: bool) {
        let list =
            |uids: &mut BTreeSet<_>| if is_added { uids.insert(uid.clone()) } else { uids.remove(uid) };
        let count = |number: &mut u32, counts: bool| {
            *number = if is_added { *number + u32::from(counts) } else { *number - u32::from(counts) };
        };

        let is_reserved = pod.node.is_some_and(|node| self.nodes[node].is_reserved);
        if let Some(node) = pod.node.map(|node| &mut self.nodes[node]) {
            list(&mut node.uids);
            match pod.present().map(|present| (present, node.present.binary_search(&present))) {
                Some((present, Ok(place) | Err(place))) if is_added => node.present.insert(place, present),
                Some((_, Ok(place))) => _ = node.present.remove(place),
                Some((_, Err(_))) | None => {}
            }
        }

        let workload = &mut self.workloads[pod.workload];
        count(&mut workload.ending, pod.is_ending());
        count(&mut workload.living, !pod.is_ending());
        count(&mut workload.ready, pod.ready_since.is_some());
        if !pod.is_ending() {
            list(&mut workload.uids);
        }
        // A ready pod is either leaving or available. An available one is also reserved if a drain is about to take it.
        match pod.ready_since {
            Some(_) if pod.is_leaving => count(&mut workload.leaving, true),
            Some(since) => {
                count(&mut workload.reserved, is_reserved);
                count(workload.ready_since.entry(since).or_default(), true);
                if workload.ready_since[&since] == 0 {
                    workload.ready_since.remove(&since);
                }
            }
            None if pod.is_ending() => {}
            None => {
                list(&mut workload.unready);
                count(&mut workload.unschedulable, pod.is_unschedulable);
                count(&mut workload.without_node, pod.node.is_none());
                count(&mut workload.failing, pod.is_failing);
            }
        }
    }

    fn index_of_node(&mut self, node: &str) -> usize {
        let known = self.nodes.get_index_of(node);
        known.unwrap_or_else(|| self.nodes.insert_full(node.to_string(), NodePods::default()).0)
    }

    /// Returns the workload of a pod, and adds it if it is new.
    fn index_of_workload(&mut self, object: &PodObject<'_>) -> WorkloadId {
        let metadata = &object.metadata;
        // The owner of a static pod is its node.
        let is_static = metadata.annotations.mirror.is_some();
        let mut owners = metadata.owner_references.iter().flatten();
        let owner = if is_static { None } else { owners.find(|owner| api::is_controller(owner)) };

        let known = owner.and_then(|owner| self.owners.get(&owner.uid).copied());
        let index = known.unwrap_or_else(|| self.add_workload(object, owner));
        self.workloads[index].has_ignored_pods |=
            annotations::ignores(metadata.annotations.health.as_deref());
        index
    }

    /// Adds the workload of a pod whose `owner` is new or missing. Several owners can belong to one workload.
    fn add_workload(&mut self, object: &PodObject<'_>, owner: Option<&OwnerReference>) -> WorkloadId {
        let PodObject { metadata, spec, .. } = object;
        let labels: BTreeMap<String, String> = metadata.labels.parse().unwrap_or_default();
        let found = pod_owner::Workload::new(PodIdentity {
            namespace: &metadata.namespace,
            name: &metadata.name,
            generate_name: None,
            controller: owner,
            labels: Some(&labels),
            replaced: metadata.annotations.replaced.as_deref(),
        });

        let role = match found.kind {
            "DaemonSet" if found.api_version.starts_with("apps/") => DrainRole::Stays,
            "Pod" if metadata.annotations.mirror.is_some() => DrainRole::Stays,
            "Pod" | "Job" => DrainRole::Ends,
            _ if matches!(spec.restart_policy.as_deref(), Some("Never" | "OnFailure")) => DrainRole::Ends,
            _ => DrainRole::Moves,
        };

        let entry = self.workloads.entry(found.to_string());
        let index = WorkloadId(entry.index());
        let workload = entry.or_default();
        // The workload is new, so its first pod describes it.
        if workload.api_version.is_empty() {
            workload.role = role;
            workload.needs_neighbours = spec.needs_neighbours();
            workload.priority = spec.priority.unwrap_or(0);
            workload.has_claim = spec.volumes.contains("persistentVolumeClaim");
            workload.api_version = found.api_version.to_string();
            workload.labels = labels;
        }

        if let Some(owner) = owner {
            workload.owners.push(owner.clone());
            self.owners.insert(owner.uid.clone(), index);
            self.owner_names.insert(format!("{}/{}/{}", metadata.namespace, owner.kind, owner.name), index);
        }
        index
    }
}

fn revision_of(object: &PodObject<'_>) -> Option<String> {
    let owner = object.metadata.owner_references.iter().flatten().find(|owner| api::is_controller(owner))?;
    if owner.kind == "ReplicaSet" {
        return Some(owner.name.clone());
    }
    let mut labels: BTreeMap<String, String> = object.metadata.labels.parse().unwrap_or_default();
    labels.remove("controller-revision-hash")
}

#[cfg(test)]
mod tests {
    use crate::workloads::watch::tests::{WEB, state_with};

    #[test]
    fn a_workload_counts_its_pods_by_their_state() {
        // ready, living, unschedulable and ending pods
        for (pods, expected) in [
            ("a@w1 b@w2", (2, 2, 0, 0)),
            ("a@w1 b@w2:starting", (1, 2, 0, 0)),
            ("a@w1 b:pending", (1, 2, 1, 0)),
            ("a@w1 b@w2 b@w2:ending", (1, 1, 0, 1)),
            ("a@w1 b:pending b:deleted", (1, 1, 0, 0)),
        ] {
            let web = &state_with(pods).pods.workloads[WEB];
            assert_eq!((web.ready, web.living, web.unschedulable, web.ending), expected, "{pods}");
        }
    }

    #[test]
    fn an_evicted_pod_is_missing_at_once_and_no_longer_reserved() {
        let mut cache = state_with("a@w1 b@w1 c@w2").pods;
        cache.reserve("w1", true);
        cache.set_leaving("a", true);
        assert_eq!((cache.workloads[WEB].available(), cache.workloads[WEB].reserved), (2, 1));

        cache.reserve("w1", false);
        assert_eq!((cache.workloads[WEB].available(), cache.workloads[WEB].reserved), (3, 0));
    }
}
