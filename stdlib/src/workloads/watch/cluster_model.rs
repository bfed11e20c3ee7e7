//! The run's model of the cluster: its nodes, and what each pod needs. The watch updates it, so no question about room lists
//! anything. It places pods with the same code as the forecast.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use engine::workloads::ResourceUsage;
use indexmap::IndexSet;
use k8s_openapi::api::core::v1::{Node, Pod, Taint};
use rustc_hash::{FxHashMap, FxHashSet};

use super::layout::{ModelPod, PodLayout};
use super::pod_cache::WorkloadId;
use crate::api::{self, NO_TRAFFIC, PodObject};
use crate::scheduling::cordon::{CORDONED, UNSCHEDULABLE};
use crate::scheduling::ids::PodId;
use crate::scheduling::placement::Placement;
use crate::scheduling::placement::requests::PodRequests;
use crate::scheduling::volumes::Volumes;

/// How long the room for an evicted pod stays reserved after that pod is gone. Its controller may create no other one.
const RESERVED_FOR: Duration = Duration::from_secs(60);

/// How long the scheduler may need to use new room. It backs off for up to 10 seconds.
pub(crate) const SCHEDULING_TIME: Duration = Duration::from_secs(15);

/// The nodes and pods of a cluster, as the scheduler sees them.
#[derive(Default)]
pub(crate) struct ClusterModel {
    pub(crate) nodes: BTreeMap<String, Node>,
    pub(crate) volumes: Volumes,
    /// The requests in the pod template of each workload whose controller kup has read.
    pub(crate) templates: FxHashMap<WorkloadId, PodRequests>,
    /// When a node last began to take more pods.
    opened_at: Duration,
    /// The pods that wait for a node, without those that have a scheduling gate.
    pending: BTreeSet<PodId>,
    /// The nodes whose drain has its turn. They take no pods, even before their cordon.
    drained: BTreeSet<String>,
    ids: FxHashMap<Box<str>, PodId>,
    last_id: usize,
    pods: FxHashMap<PodId, ModelPod>,
    shapes: FxHashSet<Arc<str>>,
    /// The evicted pods whose replacements do not exist yet.
    evicted: BTreeMap<(WorkloadId, PodId), EvictedPod>,
    /// It follows from the other fields. A change that it cannot follow drops it, and the next question builds it again.
    layout: Option<PodLayout>,
}

struct EvictedPod {
    uid: Box<str>,
    /// The node on which it stays if the API refuses the eviction.
    from: String,
    has_begun_to_end: bool,
    gone_at: Option<Duration>,
}

impl ClusterModel {
    /// Applies a node of a list or of the watch.
    pub(crate) fn set_node(&mut self, mut node: Node, now: Duration) {
        api::trim_node(&mut node);
        let name = api::name(&node.metadata).to_string();
        let is_new = self.nodes.get(&name).is_none_or(|old| !takes_same_pods(old, &node));
        if is_new {
            self.layout = None;
        }

        let was_closed = is_new || self.is_closed(&name);
        self.nodes.insert(name.clone(), node);
        self.open_or_close(&name, was_closed, now);
    }

    pub(crate) fn retain_nodes(&mut self, exists: impl Fn(&str) -> bool) {
        let known = self.nodes.len();
        self.nodes.retain(|name, _| exists(name));
        if self.nodes.len() < known {
            self.layout = None;
        }
    }

    pub(crate) fn set_volumes(&mut self, volumes: Volumes) {
        self.volumes = volumes;
        self.layout = None;
    }

    /// Records whether a node has its turn for a drain. The pods that a former turn has not evicted stay.
    pub(crate) fn set_drained(&mut self, node: &str, is_drained: bool, now: Duration) {
        let was_closed = self.is_closed(node);
        let has_changed =
            if is_drained { self.drained.insert(node.to_string()) } else { self.drained.remove(node) };
        if has_changed {
            let own = self.evicted.values().filter(|evicted| evicted.from == node);
            for uid in Vec::from_iter(own.map(|evicted| evicted.uid.clone())) {
                self.keep(&uid);
            }
            self.open_or_close(node, was_closed, now);
        }
    }

    /// Returns whether a node takes no pods, whatever they request.
    fn is_closed(&self, name: &str) -> bool {
        self.drained.contains(name)
            || self.nodes.get(name).is_none_or(|node| {
                api::is_cordoned(node) || !api::is_node_ready(node) || condition_taint(node).is_some()
            })
    }

    /// Returns whether a node has a taint or a cordon that kup does not remove.
    pub(crate) fn may_stay_closed(&self, name: &str) -> bool {
        self.nodes.get(name).is_some_and(|node| {
            let has_other_cordon =
                api::is_cordoned(node) && api::annotation(&node.metadata, CORDONED).is_none();
            has_other_cordon || taints(node).any(|taint| !is_of_kubernetes(taint))
        })
    }

    fn open_or_close(&mut self, name: &str, was_closed: bool, now: Duration) {
        let is_closed = self.is_closed(name);
        if was_closed && !is_closed {
            self.opened_at = now;
        }
        if let Some(node) = self.layout.as_mut().and_then(|layout| layout.placement.nodes.get_mut(name)) {
            node.is_out = is_closed;
        }
    }

    /// Applies a pod of a list or of the watch that has not finished.
    pub(crate) fn set_pod(&mut self, object: &PodObject<'_>, workload: WorkloadId) {
        let uid = &*object.metadata.uid;
        if object.metadata.deletion_timestamp.is_some() {
            return self.end_pod(uid, None);
        }

        let known = self.ids.get(uid).copied();
        let old = known.and_then(|id| Some((id, self.pods.get(&id)?)));
        if old.is_some_and(|(id, old)| self.evicted.contains_key(&(old.workload, id))) {
            return;
        }

        // Most changes are about the status.
        let (node, digest) = (&*object.spec.node_name, object.shape_digest());
        let reason =
            object.status.condition("PodScheduled").and_then(|one| one.reason.parse::<String>().ok());
        let is_gated = reason.as_deref() == Some("SchedulingGated");
        let is_tried = !node.is_empty() || (reason.is_some() && !is_gated);
        let was_tried = old.is_some_and(|(_, old)| old.is_tried);
        let old_shape = old.filter(|(_, old)| old.digest == digest && old.workload == workload);
        if old_shape.is_some_and(|(_, old)| old.node == node && was_tried == is_tried) {
            return;
        }

        let shape = old_shape.map(|(_, old)| old.shape.clone());
        let shape = shape.unwrap_or_else(|| self.intern(&object.shape()));
        let id = known.unwrap_or_else(|| {
            self.last_id += 1;
            self.ids.insert(uid.into(), PodId(self.last_id));
            PodId(self.last_id)
        });

        // It replaces an evicted pod, and needs no reservation any more.
        let mut own = self.evicted.range((workload, PodId(0))..=(workload, PodId(usize::MAX)));
        if let Some((key, _)) = own.find(|(_, evicted)| evicted.has_begun_to_end).filter(|_| known.is_none())
        {
            self.cancel_reservation(*key);
        }

        let priority = object.spec.priority.unwrap_or(0);
        self.remove(id);
        self.insert(id, ModelPod { workload, shape, digest, priority, node: node.to_string(), is_tried });
        if node.is_empty() && !is_gated {
            self.pending.insert(id);
        }
    }

    /// Frees the room of a pod that is ending, or that is gone since a time. An evicted one keeps its reservation.
    pub(crate) fn end_pod(&mut self, uid: &str, gone_at: Option<Duration>) {
        let Some(id) = self.ids.get(uid).copied() else { return };
        if let Some(evicted) = self.evicted.get_mut(&(self.pods[&id].workload, id)) {
            evicted.has_begun_to_end = true;
            evicted.gone_at = evicted.gone_at.or(gone_at);
        } else {
            self.ids.remove(uid);
            self.remove(id);
        }
    }

    /// Ends the pods that a complete list does not have.
    pub(crate) fn retain_pods(&mut self, exists: impl Fn(&str) -> bool, now: Duration) {
        for uid in Vec::from_iter(self.ids.keys().filter(|uid| !exists(uid)).cloned()) {
            self.end_pod(&uid, Some(now));
        }
    }

    /// Reserves room for the replacement of a pod, so that no later eviction counts on the same room.
    pub(crate) fn evict(&mut self, uid: &str) {
        let Some(id) = self.ids.get(uid).copied() else { return };
        if self.evicted.contains_key(&(self.pods[&id].workload, id)) {
            return;
        }

        self.lay_out();
        let Some(pod) = self.remove(id) else { return };
        let node = self.layout.as_mut().and_then(|layout| {
            let demand = layout.of_replacement(&pod, &self.templates);
            let node = layout.placement.find(&demand)?;
            Some(layout.placement.name(node).to_string())
        });
        let evicted =
            EvictedPod { uid: uid.into(), from: pod.node.clone(), has_begun_to_end: false, gone_at: None };
        self.evicted.insert((pod.workload, id), evicted);
        self.insert(id, ModelPod { node: node.unwrap_or_default(), ..pod });
    }

    /// Returns a pod to its node, unless its eviction has been accepted.
    pub(crate) fn keep(&mut self, uid: &str) {
        let Some(id) = self.ids.get(uid).copied() else { return };
        let key = (self.pods[&id].workload, id);
        if self.evicted.get(&key).is_some_and(|evicted| !evicted.has_begun_to_end)
            && let (Some(evicted), Some(pod)) = (self.evicted.remove(&key), self.remove(id))
        {
            self.insert(id, ModelPod { node: evicted.from, ..pod });
        }
    }

    fn cancel_reservation(&mut self, (workload, id): (WorkloadId, PodId)) {
        if let Some(evicted) = self.evicted.remove(&(workload, id)) {
            self.ids.remove(&evicted.uid);
            self.remove(id);
        }
    }

    /// Returns those of some pods of a node that find no other one, if they all leave in this order.
    pub(crate) fn without_place<'u>(&mut self, node: &str, uids: &[&'u str], now: Duration) -> Vec<&'u str> {
        let is_over = |evicted: &EvictedPod| evicted.gone_at.is_some_and(|at| now > at + RESERVED_FOR);
        let over = self.evicted.iter().filter(|(_, evicted)| is_over(evicted)).map(|(key, _)| *key);
        for key in Vec::from_iter(over) {
            self.cancel_reservation(key);
        }

        self.lay_out();
        let Some(layout) = &mut self.layout else { return Vec::new() };
        let Some(own) = layout.placement.node(node) else { return Vec::new() };

        // The replacements that have no place yet come first. So do Pending pods, unless no node has opened since they were tried.
        let is_open = |id: &PodId| {
            let found = layout.placement.node(&self.pods[id].node);
            found.is_some_and(|found| found != own && !layout.placement.nodes[found].is_out)
        };
        let may_fit = |id: &PodId| {
            let is_checked = layout.placement.unchecked(&layout.needs[&self.pods[id].shape].demand).is_none();
            is_checked && (!self.pods[id].is_tried || now < self.opened_at + SCHEDULING_TIME)
        };
        let unplaced = self.evicted.keys().map(|(_, id)| *id).filter(|id| !is_open(id));
        let earlier = unplaced.chain(self.pending.iter().copied().filter(may_fit));
        let own_ids = Vec::from_iter(uids.iter().filter_map(|uid| Some((*uid, *self.ids.get(*uid)?))));
        let moving = earlier.chain(own_ids.iter().map(|(_, id)| *id)).collect::<IndexSet<PodId>>();
        let moving = Vec::from_iter(moving.into_iter().map(|id| (id, &self.pods[&id])));

        let was_out = std::mem::replace(&mut layout.placement.nodes[own].is_out, true);
        let stuck = layout.try_moves(&moving, &self.templates);
        layout.placement.nodes[own].is_out = was_out;
        own_ids.into_iter().filter(|(_, id)| stuck.contains(id)).map(|(uid, _)| uid).collect()
    }

    /// Returns whether a pod would fit on another node after the pods with a lower priority had left it.
    pub(crate) fn fits_by_preempting(&mut self, uid: &str) -> bool {
        let Some(own) = self.pod(uid).map(|pod| pod.priority) else { return false };
        let lower = self.pods.iter().filter(|(_, other)| other.priority < own);
        self.fits_instead_of(uid, &Vec::from_iter(lower.map(|(id, _)| *id)))
    }

    /// Returns whether a pod would fit into the room that is reserved for other workloads.
    pub(crate) fn fits_into_reserved_room(&mut self, uid: &str) -> bool {
        let own = self.pod(uid).map(|pod| pod.workload);
        let others = self.evicted.keys().filter(|(workload, _)| Some(*workload) != own);
        self.fits_instead_of(uid, &Vec::from_iter(others.map(|(_, id)| *id)))
    }

    fn fits_instead_of(&mut self, uid: &str, others: &[PodId]) -> bool {
        self.lay_out();
        let pod = self.ids.get(uid).map(|id| &self.pods[id]);
        let (Some(pod), Some(layout)) = (pod, &mut self.layout) else { return false };

        let demand = layout.of_replacement(pod, &self.templates);
        let others =
            others.iter().map(|id| (*id, &self.pods[id])).filter(|(_, other)| other.node != pod.node);
        let others = Vec::from_iter(others);
        layout.without(&others, |placement| {
            let freed =
                BTreeSet::from_iter(others.iter().filter_map(|(_, other)| placement.node(&other.node)));
            freed.into_iter().any(|node| placement.fits(&demand, node))
        })
    }

    /// Returns what the pods of each workload request together. Those with a negative priority take no room from others.
    pub(crate) fn usage(&mut self) -> BTreeMap<WorkloadId, ResourceUsage> {
        self.lay_out();
        let mut all: BTreeMap<WorkloadId, ResourceUsage> = BTreeMap::new();
        let Some(layout) = &self.layout else { return all };
        for (id, pod) in &self.pods {
            if pod.priority >= 0 && !self.evicted.contains_key(&(pod.workload, *id)) {
                all.entry(pod.workload).or_default().add(layout.needs[&pod.shape].requests.usage());
            }
        }
        all
    }

    pub(crate) fn pod(&self, uid: &str) -> Option<&ModelPod> {
        self.pods.get(self.ids.get(uid)?)
    }

    /// Returns all pods with their UIDs. An evicted pod is on the node that is reserved for its replacement.
    pub(crate) fn pods(&self) -> impl Iterator<Item = (&str, &ModelPod)> {
        self.ids.iter().map(|(uid, id)| (&**uid, &self.pods[id]))
    }

    /// Returns the parts of a pod that the scheduler reads.
    pub(crate) fn parsed(&self, uid: &str) -> Option<Pod> {
        serde_json::from_str(&self.pod(uid)?.shape).ok()
    }

    fn intern(&mut self, shape: &str) -> Arc<str> {
        // The Jobs of a long run would otherwise add up.
        if self.shapes.len() > 2 * self.pods.len() + 100 {
            self.layout = None;
            self.shapes.retain(|shape| Arc::strong_count(shape) > 1);
        }
        if let Some(known) = self.shapes.get(shape) {
            return known.clone();
        }
        let shape: Arc<str> = shape.into();
        self.shapes.insert(shape.clone());
        shape
    }

    fn insert(&mut self, id: PodId, pod: ModelPod) {
        if let Some(layout) = &mut self.layout {
            let known_terms = layout.placement.term_count();
            if let Some(object) = layout.read(&pod, &self.volumes) {
                layout.connect(&pod, &object);
            }
            let is_reserved = self.evicted.contains_key(&(pod.workload, id));
            let reserved = self.evicted.keys().filter_map(|(_, id)| Some((*id, self.pods.get(id)?)));
            layout.add(id, &pod, is_reserved, reserved);
            // The other pods do not count for its new affinity yet.
            if layout.placement.term_count() > known_terms {
                self.layout = None;
            }
        }
        self.pods.insert(id, pod);
    }

    fn remove(&mut self, id: PodId) -> Option<ModelPod> {
        let pod = self.pods.remove(&id)?;
        self.pending.remove(&id);
        if let Some(PodLayout { placement, needs }) = &mut self.layout
            && let Some(node) = placement.node(&pod.node)
        {
            placement.take(id, &needs[&pod.shape].demand, node);
        }
        Some(pod)
    }

    /// Builds the layout, unless it is current.
    fn lay_out(&mut self) {
        if self.layout.is_some() {
            return;
        }
        let placement = Placement::new(self.nodes.values().cloned().collect());
        let mut layout = PodLayout { placement, needs: FxHashMap::default() };
        for (name, node) in &mut layout.placement.nodes {
            node.is_out = self.is_closed(name);
        }

        // A pod counts for the affinities of all others, so these must be known first.
        let parsed = Vec::from_iter(
            self.pods.values().filter_map(|pod| Some((pod, layout.read(pod, &self.volumes)?))),
        );
        for (pod, object) in parsed {
            layout.connect(pod, &object);
        }

        // Only the real pods can show that the model is wrong.
        let is_reserved = |(id, pod): &(&PodId, &ModelPod)| self.evicted.contains_key(&(pod.workload, **id));
        let (reserved, real): (Vec<_>, Vec<_>) = self.pods.iter().partition(is_reserved);
        for (id, pod) in real {
            if let Some(node) = layout.placement.node(&pod.node) {
                layout.placement.put(*id, &layout.needs[&pod.shape].demand, node);
            }
        }
        for (id, pod) in reserved {
            layout.add(*id, pod, true, std::iter::empty());
        }
        self.layout = Some(layout);
    }
}

/// Returns the taints that keep pods away.
pub(crate) fn taints(node: &Node) -> impl Iterator<Item = &Taint> {
    let all = node.spec.iter().flat_map(|spec| &spec.taints).flatten();
    all.filter(|taint| taint.effect != "PreferNoSchedule")
}

/// Returns a taint that Kubernetes has set for a condition of the node, such as `DiskPressure`.
pub(crate) fn condition_taint(node: &Node) -> Option<&Taint> {
    // The taint of a cordon outlasts it for a moment.
    taints(node).find(|taint| is_of_kubernetes(taint) && taint.key != UNSCHEDULABLE)
}

fn is_of_kubernetes(taint: &Taint) -> bool {
    taint.key.starts_with("node.kubernetes.io/")
}

/// Returns whether two versions of a node differ at most in being open or closed.
fn takes_same_pods(old: &Node, new: &Node) -> bool {
    fn labels(node: &Node) -> impl Iterator<Item = (&String, &String)> {
        node.metadata.labels.iter().flatten().filter(|(key, _)| *key != NO_TRAFFIC)
    }
    let is_lasting = |taint: &&Taint| !is_of_kubernetes(taint);
    let [old_room, new_room] = [old, new].map(|node| node.status.as_ref().map(|status| &status.allocatable));
    labels(old).eq(labels(new))
        && taints(old).filter(is_lasting).eq(taints(new).filter(is_lasting))
        && old_room == new_room
}
