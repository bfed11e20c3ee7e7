//! Summaries of pods and nodes. The controllers read them often, so the JSON is parsed only once per change.

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;
use rustc_hash::{FxBuildHasher, FxHashMap, FxHashSet};
use serde_json::Value;

use super::workload::{resource_of, template_hash};
use super::{WorkloadKey, preemption};
use crate::object::{self, pod};
use crate::quantity::thousandths;
use crate::store::{ChangeKind, ObjectChange, ObjectKey};

/// Summaries of all pods and nodes.
#[derive(Default)]
pub(super) struct ControllerCache {
    /// Pods by namespace and name.
    pods: BTreeMap<String, FxHashMap<String, PodSummary>>,
    /// The same pods by the UID of the owner that controls them. The UID is empty for pods without one. An owner keeps its index.
    pub(super) owned: IndexMap<String, OwnedPods, FxBuildHasher>,
    /// The indexes of the owners whose pods have changed.
    changed: BTreeSet<usize>,
    /// The revisions of templates by the UID of their workload.
    revisions: FxHashMap<String, String>,
    /// ReplicaSets by the UID of their Deployment.
    pub(super) replica_sets: BTreeMap<String, BTreeSet<ObjectKey>>,
    /// Nodes by name, or `None` for a name that only pods mention. A node keeps its index, by which the data below is found.
    pub(super) nodes: IndexMap<String, Option<NodeSummary>, FxBuildHasher>,
    /// The indexes of the nodes that exist, sorted by their names.
    pub(super) sorted: Vec<usize>,
    /// The number of pods on each node.
    pub(super) on_nodes: Vec<i64>,
    /// The resources in use on each node.
    pub(super) used: Vec<Resources>,
    /// The lowest priority that a pod has had, but at most 0.
    pub(super) lowest_priority: i64,
    /// Pods that are not scheduled yet.
    pub(super) unbound: BTreeSet<ObjectKey>,
}

/// The pods of one owner. They are counted incrementally, because an owner can have thousands of pods and is updated after each
/// of them changes.
#[derive(Default)]
pub(super) struct OwnedPods {
    /// The resource of the owner, if it is a workload.
    pub(super) resource: Option<&'static str>,
    /// The namespace and the name of the owner.
    key: ObjectKey,
    /// The names of the pods.
    pods: FxHashSet<String>,
    /// The number of pods that count as replicas.
    pub(super) active: i64,
    /// The number of these replicas that are ready.
    pub(super) ready: i64,
    /// The number of all pods on each node, by its index.
    pub(super) on_nodes: FxHashMap<usize, i64>,
}

/// The summary of a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PodSummary {
    /// Whether the pod is Ready. It does not matter any more when the pod is terminating.
    pub(super) ready: bool,
    pub(super) terminating: bool,
    pub(super) finished: bool,
    /// The index of its node, if it has one.
    pub(super) node: Option<usize>,
    /// The index of its owner.
    pub(super) owner: usize,
    /// The revision of the pod template that created it, if its owner is a StatefulSet or a DaemonSet.
    pub(super) revision: String,
    /// The resources that it requests.
    pub(super) needs: Resources,
}

/// The summary of a node.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct NodeSummary {
    pub(super) ready: bool,
    pub(super) cordoned: bool,
    pub(super) taints: Vec<Value>,
    pub(super) labels: Value,
    pub(super) room: i64,
    pub(super) offers: Resources,
}

/// The resources that the scheduler counts, in thousandths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Resources {
    cpu: u64,
    memory: u64,
    gpu: u64,
}

impl Resources {
    fn of(quantities: &Value) -> Resources {
        let amount = |name: &str| object::field(quantities, name).as_str().and_then(thousandths).unwrap_or(0);
        Resources { cpu: amount("cpu"), memory: amount("memory"), gpu: amount("nvidia.com/gpu") }
    }

    /// Returns what the containers of a pod request.
    pub(super) fn needed_by(pod: &Value) -> Resources {
        let containers = object::items(object::field_in(pod, "spec", "containers"));
        containers.map(Resources::requested_by).fold(Resources::default(), Resources::plus)
    }

    /// Returns what a container requests. GPUs have only a limit.
    fn requested_by(container: &Value) -> Resources {
        let part = |name: &str| Resources::of(object::field_in(container, "resources", name));
        Resources { gpu: part("limits").gpu, ..part("requests") }
    }

    pub(super) fn plus(self, other: Resources) -> Resources {
        self.combine(other, u64::saturating_add)
    }

    fn combine(self, other: Resources, with: impl Fn(u64, u64) -> u64) -> Resources {
        let Resources { cpu, memory, gpu } = other;
        Resources { cpu: with(self.cpu, cpu), memory: with(self.memory, memory), gpu: with(self.gpu, gpu) }
    }

    /// Returns whether a node that offers these resources has room for a pod.
    pub(super) fn have_room(self, used: Resources, needs: Resources) -> bool {
        let fits = |offer: u64, used: u64, need: u64| need == 0 || used.saturating_add(need) <= offer;
        fits(self.cpu, used.cpu, needs.cpu)
            && fits(self.memory, used.memory, needs.memory)
            && fits(self.gpu, used.gpu, needs.gpu)
    }
}

impl ControllerCache {
    /// Applies a change of a pod. Returns the index of its owner if its summary has changed.
    pub(super) fn pod_changed(&mut self, change: &ObjectChange) -> Option<usize> {
        let object = change.object();
        self.lowest_priority = self.lowest_priority.min(preemption::priority(object));
        let new = (change.kind != ChangeKind::Deleted).then(|| {
            let node = Some(pod::node(object)).filter(|node| !node.is_empty());
            PodSummary::of(
                object,
                node.map(|node| self.index_of_node(node)),
                self.index_of_controller(object),
            )
        });
        self.replace(object::namespace(object), object::name(object), new)
    }

    /// Replaces the summary of a pod, in the same way.
    pub(super) fn replace(&mut self, namespace: &str, name: &str, new: Option<PodSummary>) -> Option<usize> {
        let pods = match self.pods.get_mut(namespace) {
            Some(pods) => pods,
            None => self.pods.entry(namespace.to_string()).or_default(),
        };
        let known = pods.get(name);
        let matters = known != new.as_ref();
        let owner = new.as_ref().or(known)?.owner;
        // A StatefulSet also looks at the pods themselves.
        if matters || self.owned[owner].resource == Some("statefulsets") {
            self.changed.insert(owner);
        }
        if !matters {
            return None;
        }
        let old = match new.clone() {
            None => pods.remove(name),
            Some(new) => match pods.get_mut(name) {
                Some(known) => Some(std::mem::replace(known, new)),
                None => pods.insert(name.to_string(), new),
            },
        };
        self.update_indexes(namespace, name, old.as_ref(), new.as_ref());
        Some(owner)
    }

    /// Updates the counts, the pods of each owner and the unscheduled pods after a change of a summary.
    fn update_indexes(
        &mut self,
        namespace: &str,
        name: &str,
        old: Option<&PodSummary>,
        new: Option<&PodSummary>,
    ) {
        // Most changes are those of a status, and leave a pod where it is.
        let position = |pod: &PodSummary| (pod.owner, pod.node, pod.finished, pod.needs);
        let has_moved = old.map(position) != new.map(position);
        old.into_iter().for_each(|old| self.count(old, -1, has_moved));
        new.into_iter().for_each(|new| self.count(new, 1, has_moved));
        let old_owner = old.map(|pod| pod.owner);
        let new_owner = new.map(|pod| pod.owner);
        if old_owner != new_owner {
            if let Some(owner) = old_owner {
                self.owned[owner].pods.remove(name);
                self.changed.insert(owner);
            }
            if let Some(owner) = new_owner {
                self.owned[owner].pods.insert(name.to_string());
            }
        }
        let is_unbound = |pod: &PodSummary| pod.node.is_none() && pod.active();
        if old.into_iter().chain(new).any(is_unbound) {
            let key = (namespace.to_string(), name.to_string());
            set_member(&mut self.unbound, &key, new.is_some_and(is_unbound));
        }
    }

    /// Adds a pod to the counts, or removes it from them if `by` is -1. The counts of the nodes change only if it has moved.
    fn count(&mut self, pod: &PodSummary, by: i64, has_moved: bool) {
        let owned = &mut self.owned[pod.owner];
        owned.active += by * i64::from(pod.active());
        owned.ready += by * i64::from(pod.active() && pod.ready);
        let Some(node) = pod.node.filter(|_| has_moved) else { return };
        *owned.on_nodes.entry(node).or_default() += by;
        self.on_nodes[node] += by;
        if !pod.finished {
            let change = if by > 0 { u64::saturating_add } else { u64::saturating_sub };
            self.used[node] = self.used[node].combine(pod.needs, change);
        }
    }

    /// Returns the summary of a pod.
    pub(super) fn pod(&self, namespace: &str, name: &str) -> Option<&PodSummary> {
        self.pods.get(namespace)?.get(name)
    }

    /// Returns the index of the owner that controls a pod, and gives it one if it is new.
    fn index_of_controller(&mut self, object: &Value) -> usize {
        let owner = object::controller(object).unwrap_or(&Value::Null);
        let text = |name: &str| object::text(owner, name);
        if let Some(index) = self.owned.get_index_of(text("uid")) {
            return index;
        }
        let key = (object::namespace(object).to_string(), text("name").to_string());
        let owned = OwnedPods { resource: resource_of(text("kind")), key, ..OwnedPods::default() };
        self.owned.insert_full(text("uid").to_string(), owned).0
    }

    /// Returns the resources, namespaces and names of the workloads whose pods have changed since the last call.
    pub(super) fn take_changed(&mut self) -> Vec<WorkloadKey> {
        let owners = std::mem::take(&mut self.changed).into_iter().map(|owner| &self.owned[owner]);
        owners.filter_map(|owned| Some((owned.resource?.to_string(), owned.key.clone()))).collect()
    }

    /// Returns the index of a node, and gives it one if it is new.
    fn index_of_node(&mut self, node: &str) -> usize {
        if let Some(index) = self.nodes.get_index_of(node) {
            return index;
        }
        self.on_nodes.push(0);
        self.used.push(Resources::default());
        self.nodes.insert_full(node.to_string(), None).0
    }

    /// Applies a change of a workload that can be more than a new status.
    pub(super) fn workload_changed(&mut self, object: &Value) {
        let revision = template_hash(object::field_in(object, "spec", "template"));
        self.revisions.insert(object::uid(object).to_string(), revision);
    }

    /// Returns the revision of the template of a workload.
    pub(super) fn revision(&self, owner: &Value) -> &str {
        self.revisions.get(object::uid(owner)).map_or("", String::as_str)
    }

    /// Applies a change of a ReplicaSet. It gets an index before it has pods, because the scheduler needs it for the first ones.
    pub(super) fn replica_set_changed(&mut self, change: &ObjectChange) {
        let key = object::key(change.object());
        let new = OwnedPods { resource: Some("replicasets"), key: key.clone(), ..OwnedPods::default() };
        self.owned.entry(object::uid(change.object()).to_string()).or_insert(new);
        let Some(owner) = object::controller(change.object()) else { return };
        let sets = self.replica_sets.entry(object::text(owner, "uid").to_string()).or_default();
        set_member(sets, &key, change.kind != ChangeKind::Deleted);
    }

    /// Applies a change of a node. Returns its index if the change can affect a controller.
    pub(super) fn node_changed(&mut self, change: &ObjectChange) -> Option<usize> {
        let name = object::name(change.object());
        let new = (change.kind != ChangeKind::Deleted).then(|| NodeSummary::of(change.object()));
        let index = self.index_of_node(name);
        if self.nodes[index] == new {
            return None;
        }
        let exists = new.is_some();
        let existed = std::mem::replace(&mut self.nodes[index], new).is_some();
        if exists != existed {
            let name_at = |index: &usize| self.nodes.get_index(*index).map_or("", |(name, _)| name.as_str());
            let at = self.sorted.partition_point(|index| name_at(index) < name);
            if exists {
                self.sorted.insert(at, index);
            } else {
                self.sorted.remove(at);
            }
        }
        Some(index)
    }

    /// Returns the name and the summary of the node at an index, if it exists.
    pub(super) fn node_at(&self, index: usize) -> Option<(&String, &NodeSummary)> {
        let (name, node) = self.nodes.get_index(index)?;
        Some((name, node.as_ref()?))
    }

    /// Returns the pods that an owner controls, sorted by name.
    pub(super) fn pods_of(&self, uid: &str) -> Vec<(&str, &PodSummary)> {
        self.sorted_pods(self.owned.get(uid).into_iter())
    }

    /// Returns the pods of all owners with a name, sorted. The owners can be deleted already.
    pub(super) fn pods_of_name(&self, resource: &str, key: &ObjectKey) -> Vec<(&str, &PodSummary)> {
        let is_it = |owned: &&OwnedPods| owned.resource == Some(resource) && owned.key == *key;
        self.sorted_pods(self.owned.values().filter(is_it))
    }

    fn sorted_pods<'a>(
        &'a self,
        owners: impl Iterator<Item = &'a OwnedPods>,
    ) -> Vec<(&'a str, &'a PodSummary)> {
        let pods_of = |owned: &'a OwnedPods| {
            let known = self.pods.get(&owned.key.0);
            owned.pods.iter().filter_map(move |name| Some((name.as_str(), known?.get(name)?)))
        };
        let mut pods: Vec<(&str, &PodSummary)> = owners.flat_map(pods_of).collect();
        pods.sort_unstable_by_key(|(name, _)| *name);
        pods
    }
}

/// Adds an item to a set, or removes it.
pub(super) fn set_member<T: Clone + Ord>(set: &mut BTreeSet<T>, item: &T, belongs: bool) {
    if !belongs {
        set.remove(item);
    } else if !set.contains(item) {
        set.insert(item.clone());
    }
}

impl PodSummary {
    pub(super) fn of(object: &Value, node: Option<usize>, owner: usize) -> PodSummary {
        let terminating = object::terminating(object);
        PodSummary {
            ready: !terminating && pod::ready(object),
            terminating,
            finished: pod::finished(object),
            node,
            owner,
            revision: object::text(object::labels(object), "controller-revision-hash").to_string(),
            needs: Resources::needed_by(object),
        }
    }

    /// Returns whether the pod counts as a replica of its owner.
    pub(super) fn active(&self) -> bool {
        !self.terminating && !self.finished
    }
}

impl NodeSummary {
    fn of(object: &Value) -> NodeSummary {
        let allocatable = &object["status"]["allocatable"];
        NodeSummary {
            ready: pod::ready(object),
            cordoned: object["spec"]["unschedulable"] == true,
            taints: object["spec"]["taints"].as_array().cloned().unwrap_or_default(),
            labels: object["metadata"]["labels"].clone(),
            room: allocatable["pods"].as_str().and_then(|p| p.parse().ok()).unwrap_or(110),
            offers: Resources::of(allocatable),
        }
    }
}
