//! The scheduler. Of the nodes that fit, it selects the one with the fewest soft taints that the pod does not tolerate, then with
//! the fewest pods of the same owner, then with the fewest pods. In the real scheduler too, taints have the highest weight.

use std::collections::VecDeque;

use rustc_hash::FxHashMap;
use serde_json::{Value, json};

use super::cache::{ControllerCache, NodeSummary, Resources};
use super::preemption::{make_room, priority};
use super::spread;
use crate::clock::stamp_before;
use crate::node::symptoms::new_apiserver;
use crate::object::{self, label_selector, pod};
use crate::store::ChangeKind;
use crate::world::{FaultKind, World};

/// The field with the affinity rules that a pod requires.
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

/// The nodes that suit pods with the same rules. There are few different rules, but thousands of pods and nodes.
#[derive(Default)]
pub(super) struct Placements(Vec<Placement>);

struct Placement {
    /// The tolerations, the node selector and the node affinity.
    rules: [Value; 3],
    /// Whether the rules allow each node, by its index in the cache.
    nodes: Vec<NodeEligibility>,
}

#[derive(Clone, Copy)]
enum NodeEligibility {
    Unknown,
    No,
    /// The number of soft taints that the pods do not tolerate.
    Yes(usize),
}

impl Placements {
    /// Forgets a node, because it has changed.
    pub(super) fn node_changed(&mut self, index: usize) {
        for allowed in self.0.iter_mut().filter_map(|placement| placement.nodes.get_mut(index)) {
            *allowed = NodeEligibility::Unknown;
        }
    }

    /// Returns which of `count` nodes suit a pod, as far as it is known.
    fn of(&mut self, object: &Value, count: usize) -> &mut [NodeEligibility] {
        let spec = object::field(object, "spec");
        let affinity = object::field_in(spec, "affinity", "nodeAffinity");
        let rules = [object::field(spec, "tolerations"), object::field(spec, "nodeSelector"), affinity];
        let is_it = |known: &Placement| known.rules.iter().zip(rules).all(|(a, b)| object::same(a, b));
        let known = self.0.iter().position(is_it).unwrap_or(self.0.len());
        if known == self.0.len() {
            self.0.push(Placement { rules: rules.map(Value::clone), nodes: Vec::new() });
        }
        let nodes = &mut self.0[known].nodes;
        nodes.resize(count, NodeEligibility::Unknown);
        nodes
    }
}

/// The nodes that are not cordoned, by the number of their pods, and then by name. Each is its index in [`ControllerCache::sorted`]. There
/// can be thousands of nodes, but the best one for a pod is mostly one of the first.
struct NodeOrder(Vec<VecDeque<usize>>);

impl NodeOrder {
    /// Sorts the nodes. `pods` is the number of pods on each node, by its index in the cache.
    fn new(cache: &ControllerCache, pods: &[i64]) -> NodeOrder {
        let mut order = NodeOrder(Vec::new());
        for (node, index) in cache.sorted.iter().enumerate() {
            if cache.node_at(*index).is_some_and(|(_, node)| !node.cordoned) {
                order.with(usize::try_from(pods[*index]).unwrap_or(0)).push_back(node);
            }
        }
        order
    }

    /// Returns the nodes with a number of pods.
    fn with(&mut self, pods: usize) -> &mut VecDeque<usize> {
        if self.0.len() <= pods {
            self.0.resize_with(pods + 1, VecDeque::new);
        }
        &mut self.0[pods]
    }

    /// Returns the number of pods of each node, and the node.
    fn iter(&self) -> impl Iterator<Item = (usize, usize)> {
        let all = self.0.iter().enumerate();
        all.flat_map(|(pods, nodes)| nodes.iter().map(move |node| (pods, *node)))
    }

    /// Adds a pod to a node with this number of pods.
    fn add_pod(&mut self, pods: usize, node: usize) {
        if let Ok(index) = self.with(pods).binary_search(&node) {
            self.with(pods).remove(index);
        }
        let more = self.with(pods + 1);
        more.insert(more.partition_point(|other| *other < node), node);
    }
}

/// The number of soft taints that a pod does not tolerate, and of pods of the same owner, on a node.
type NodeLoad = (usize, i64);

/// A node on which a pod fits.
#[derive(Clone, Copy)]
struct CandidateNode<'a> {
    load: NodeLoad,
    /// The number of all pods on the node.
    pods: usize,
    /// Its index in [`ControllerCache::sorted`].
    at: usize,
    name: &'a str,
}

/// A node for a pod: its index in the cache, and its name.
pub(super) type ChosenNode<'a> = (usize, &'a str);

/// One round of the scheduler. It counts the pods that it binds, because the cache does not have them yet.
pub(super) struct SchedulerRound<'a> {
    cache: &'a ControllerCache,
    placements: &'a mut Placements,
    /// The version of the cache.
    revision: u64,
    /// The function that sets the status of a bound pod while the cluster is being created. Its pods are Ready at once.
    set_ready: Option<fn(&mut Value, &str)>,
    /// Whether the scheduler places pods.
    pub(super) is_up: bool,
    order: Option<NodeOrder>,
    /// The number of pods on each node. There can be thousands of owners and nodes, so it is only that of one owner.
    same: Vec<i64>,
    same_for: Option<usize>,
    /// The resources of the pods that this round has bound, by node.
    taken: FxHashMap<usize, Resources>,
    /// The nodes of these pods, by owner.
    bound: FxHashMap<usize, Vec<usize>>,
}

impl<'a> SchedulerRound<'a> {
    /// Begins a round. `revision` is the version of the cache.
    pub(super) fn new(
        world: &World,
        cache: &'a ControllerCache,
        placements: &'a mut Placements,
        revision: u64,
        is_new: bool,
    ) -> SchedulerRound<'a> {
        SchedulerRound {
            cache,
            placements,
            revision,
            set_ready: is_new.then(|| world.store.ready_setter()),
            is_up: world.first_up("kube-scheduler").is_some()
                && !new_apiserver::has(world, FaultKind::IdleScheduler),
            order: None,
            same: Vec::new(),
            same_for: None,
            taken: FxHashMap::default(),
            bound: FxHashMap::default(),
        }
    }

    /// Binds every unscheduled pod that fits on a node. Sets the reason on the others.
    pub(super) fn bind_all(&mut self, world: &mut World) {
        let cache = self.cache;
        let now = world.clock.stamp();
        let mut unbound = Vec::from_iter(&cache.unbound);
        unbound.sort_by_cached_key(|(namespace, name)| {
            world.store.get("pods", namespace, name).map(|pod| -priority(pod))
        });
        // The room that a preemption makes is reserved. Here, all pods with a lower priority wait for that moment.
        let mut nominated = i64::MIN;
        for (namespace, name) in unbound {
            let Some(object) = world.store.get("pods", namespace, name).cloned() else { continue };
            let Some(summary) = cache.pod(namespace, name) else { continue };
            let host = match wanted_node(&object) {
                None if priority(&object) < nominated => continue,
                Some(wanted) => Some(wanted).filter(|wanted| fits_on(world, cache, &object, wanted)),
                None => self.select(world, &object, summary.owner, summary.needs).map(|(_, host)| host),
            };
            let Some(host) = host else {
                if priority(&object) > cache.lowest_priority && wanted_node(&object).is_none() {
                    let suits = self.suitable_nodes(world, &object);
                    if make_room(world, cache, &object, |index| suits.contains(&index)) {
                        nominated = priority(&object);
                    }
                }
                let message = format!("0/{} nodes are available: no node fits the pod.", cache.sorted.len());
                world.store.update("pods", namespace, name, |p| {
                    object::set_condition(p, ("PodScheduled", "False", "Unschedulable", &message), &now);
                });
                continue;
            };
            world.store.update("pods", namespace, name, |p| self.bind(p, host, &now));
        }
    }

    /// Selects nodes for new pods of an owner, if the cluster is large. The pods then need no version without a node.
    pub(super) fn select_early(&mut self, world: &World, owner: &Value, count: usize) -> Vec<ChosenNode<'a>> {
        let template = object::field_in(owner, "spec", "template");
        // A template has no namespace in which its claims, or the pods of its topology spread, could be found.
        let is_early = self.is_up
            && world.store.has_many_pods()
            && pod::node(template).is_empty()
            && pod::claims(template).next().is_none()
            && spread::constraints(template).next().is_none();
        let Some(owner) = self.cache.owned.get_index_of(object::uid(owner)).filter(|_| is_early) else {
            return Vec::new();
        };
        let needs = Resources::needed_by(template);
        (0..count).map_while(|_| self.select(world, template, owner, needs)).collect()
    }

    /// Changes a pod that is bound to a node.
    pub(super) fn bind(&self, object: &mut Value, host: &str, now: &str) {
        object["spec"]["nodeName"] = json!(host);
        object::set_condition(object, ("PodScheduled", "True", "", ""), now);
        if let Some(set_ready) = self.set_ready {
            set_ready(object, now);
            let delay = pod::startup_delay(object);
            if !delay.is_zero() {
                pod::set_scheduled(object, &stamp_before(delay));
            }
        }
    }

    /// Selects a node for a pod, and counts the pod there. `owner` is the index of its owner.
    fn select(
        &mut self,
        world: &World,
        object: &Value,
        owner: usize,
        needs: Resources,
    ) -> Option<ChosenNode<'a>> {
        let cache = self.cache;
        if self.order.is_none() {
            self.order = Some(NodeOrder::new(cache, &count_pods(world, cache, self.revision)));
        }
        self.count_pods_of(owner);
        let best = self.best_node(world, object, needs)?;
        let index = cache.sorted[best.at];
        self.order.as_mut()?.add_pod(best.pods, best.at);
        self.same[index] += 1;
        self.bound.entry(owner).or_default().push(index);
        let used = self.taken.entry(index).or_default();
        *used = used.plus(needs);
        Some((index, best.name))
    }

    /// Returns the nodes that would take a pod if they had room. Its owner must be the last one that was counted.
    fn suitable_nodes(&self, world: &World, object: &Value) -> Vec<usize> {
        let (volumes, keeps_spread) =
            (volume_terms(world, object), spread::filter(world, self.cache, object));
        let suits = |index: &usize| {
            let is_free = !wants_own_node(object) || self.same[*index] == 0;
            self.cache
                .node_at(*index)
                .is_some_and(|(_, node)| is_free && keeps_spread(node) && reaches(&volumes, node))
        };
        self.cache.sorted.iter().copied().filter(suits).collect()
    }

    /// Counts the pods of an owner on each node, unless the last pod had the same owner.
    fn count_pods_of(&mut self, owner: usize) {
        if self.same_for == Some(owner) {
            return;
        }
        self.same_for = Some(owner);
        self.same.clear();
        self.same.resize(self.cache.on_nodes.len(), 0);
        for (node, count) in &self.cache.owned[owner].on_nodes {
            self.same[*node] = *count;
        }
        for node in self.bound.get(&owner).into_iter().flatten() {
            self.same[*node] += 1;
        }
    }

    /// Returns the node with the lowest load on which a pod fits.
    fn best_node(&mut self, world: &World, object: &Value, needs: Resources) -> Option<CandidateNode<'a>> {
        let cache = self.cache;
        let (volumes, keeps_spread) = (volume_terms(world, object), spread::filter(world, cache, object));
        let allowed = self.placements.of(object, cache.on_nodes.len());
        let wants_own_node = wants_own_node(object);
        // Of equal nodes, the first one is selected.
        let mut best: Option<CandidateNode<'a>> = None;
        for (pods, at) in self.order.as_ref()?.iter() {
            let index = cache.sorted[at];
            let others = self.same[index];
            if best.is_some_and(|CandidateNode { load: (taints, least), .. }| taints == 0 && others >= least)
            {
                continue;
            }
            let Some((host, node)) = cache.node_at(index) else { continue };
            if pods as i64 >= node.room || (wants_own_node && others > 0) || !keeps_spread(node) {
                continue;
            }
            if !reaches(&volumes, node) {
                continue;
            }
            if let NodeEligibility::Unknown = allowed[index] {
                let taints = || NodeEligibility::Yes(untolerated(object, node, true));
                allowed[index] = if allows(object, node) { taints() } else { NodeEligibility::No };
            }
            let NodeEligibility::Yes(taints) = allowed[index] else { continue };
            let taken = self.taken.get(&index).copied().unwrap_or_default();
            if best.is_none_or(|best| (taints, others) < best.load)
                && node.offers.have_room(cache.used[index].plus(taken), needs)
            {
                best = Some(CandidateNode { load: (taints, others), pods, at, name: host });
                if (taints, others) == (0, 0) {
                    break;
                }
            }
        }
        best
    }
}

/// Returns the node that the affinity of a pod requires by its name.
fn wanted_node(object: &Value) -> Option<&str> {
    let affinity = object::field_in(object, "spec", "affinity");
    affinity["nodeAffinity"][REQUIRED]["nodeSelectorTerms"][0]["matchFields"][0]["values"][0].as_str()
}

/// Returns whether such a pod fits on its node. If it tolerates all taints, a cordon does not stop it.
fn fits_on(world: &World, cache: &ControllerCache, object: &Value, name: &str) -> bool {
    let Some(Some(node)) = cache.nodes.get(name) else { return false };
    let mut tolerations = object::items(&object["spec"]["tolerations"]);
    let tolerates_all = tolerations.any(|one| one["operator"] == "Exists" && one["key"].is_null());
    allows(object, node)
        && (tolerates_all || !node.cordoned)
        && (world.store.count_on(name) as i64) < node.room
}

/// Returns the terms of each volume of a pod that only some nodes can reach. A node must match one term of each.
fn volume_terms<'w>(world: &'w World, object: &Value) -> Vec<&'w Value> {
    let mut all = Vec::new();
    for claim in pod::claims(object) {
        if let Some(claim) = world.store.get("persistentvolumeclaims", object::namespace(object), claim)
            && let Some(name) = claim["spec"]["volumeName"].as_str()
            && let Some(volume) = world.store.get("persistentvolumes", "", name)
        {
            let terms = &volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"];
            if terms.is_array() {
                all.push(terms);
            }
        }
    }
    all
}

fn reaches(volumes: &[&Value], node: &NodeSummary) -> bool {
    volumes.iter().all(|terms| object::items(terms).any(|term| label_selector::selects(term, &node.labels)))
}

/// Returns the number of pods on each node, by its index. This round has already created and deleted pods that the cache does not
/// have yet.
fn count_pods(world: &World, cache: &ControllerCache, revision: u64) -> Vec<i64> {
    let mut pods = cache.on_nodes.clone();
    let changes = world.store.changes_after(revision).into_iter().flatten();
    for change in changes.filter(|change| change.resource == "pods") {
        let Some(index) = cache.nodes.get_index_of(pod::node(change.object())) else { continue };
        pods[index] += match change.kind {
            ChangeKind::Added => 1,
            ChangeKind::Modified => 0,
            ChangeKind::Deleted => -1,
        };
    }
    pods
}

/// Returns whether a pod selects a node, and tolerates all of its taints that prevent scheduling.
pub(super) fn allows(object: &Value, node: &NodeSummary) -> bool {
    untolerated(object, node, false) == 0 && selects(object, node)
}

/// Returns whether the `nodeSelector` and the required node affinity of a pod match a node.
pub(super) fn selects(object: &Value, node: &NodeSummary) -> bool {
    let affinity = &object["spec"]["affinity"]["nodeAffinity"][REQUIRED]["nodeSelectorTerms"];
    object::fields(&object["spec"]["nodeSelector"]).all(|(key, value)| node.labels[key] == *value)
        && affinity
            .as_array()
            .is_none_or(|terms| terms.iter().any(|term| label_selector::selects(term, &node.labels)))
}

/// Returns how many taints of a node a pod does not tolerate. Soft taints only make a node less attractive.
pub(super) fn untolerated(object: &Value, node: &NodeSummary, is_soft: bool) -> usize {
    let taints = node.taints.iter().filter(|taint| (taint["effect"] == "PreferNoSchedule") == is_soft);
    taints.filter(|taint| !tolerates(object, taint)).count()
}

pub(super) fn tolerates(object: &Value, taint: &Value) -> bool {
    object::items(&object["spec"]["tolerations"]).any(|t| {
        let effect = t["effect"].as_str().is_none_or(|e| e.is_empty() || taint["effect"] == e);
        let key = t["key"].as_str().is_none_or(|k| k.is_empty() || taint["key"] == k);
        let value = t["operator"] == "Exists" || t["value"].as_str() == taint["value"].as_str();
        effect && key && value
    })
}

/// Returns whether a pod shares no node with the others of its owner. All such rules are assumed to be about them.
fn wants_own_node(object: &Value) -> bool {
    let mut rules = object::items(&object["spec"]["affinity"]["podAntiAffinity"][REQUIRED]);
    rules.any(|rule| rule["topologyKey"] == "kubernetes.io/hostname")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::world::lock;
    use crate::{Cluster, Shape, runtime};

    #[test]
    fn nodes_are_sorted_by_the_number_of_their_pods() {
        let mut order = NodeOrder(vec![VecDeque::from([1]), VecDeque::from([0, 2])]);
        let all = |order: &NodeOrder| order.iter().collect::<Vec<_>>();
        assert_eq!(all(&order), [(0, 1), (1, 0), (1, 2)]);
        order.add_pod(0, 1);
        assert_eq!(all(&order), [(1, 0), (1, 1), (1, 2)]);
        order.add_pod(1, 0);
        assert_eq!(all(&order), [(1, 1), (1, 2), (2, 0)]);
    }

    #[test]
    fn a_pod_waits_for_a_node_with_its_label() {
        runtime().block_on(async {
            let cluster = Cluster::start(Shape::parse("1+2@v1.33.4").unwrap(), 7, Vec::new());
            lock(&cluster.world).store.create(json!({
                "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "new", "namespace": "default" },
                "spec": { "nodeSelector": { "disk": "ssd" }, "containers": [{ "name": "main", "image": "new:1" }] },
            }));
            let node_of_pod = async || {
                tokio::time::sleep(Duration::from_secs(10)).await;
                let world = lock(&cluster.world);
                pod::node(world.store.get("pods", "default", "new").unwrap()).to_string()
            };
            assert_eq!(node_of_pod().await, "");
            lock(&cluster.world).store.update("nodes", "", "w2", |node| {
                node["metadata"]["labels"]["disk"] = json!("ssd");
            });
            assert_eq!(node_of_pod().await, "w2");
        });
    }

    #[test]
    fn a_node_with_a_soft_taint_takes_only_pods_for_which_the_others_have_no_room() {
        runtime().block_on(async {
            let cluster = Cluster::start(Shape::parse("1+2@v1.33.4").unwrap(), 7, Vec::new());
            tokio::time::sleep(Duration::from_secs(60)).await;
            {
                let store = &mut lock(&cluster.world).store;
                let taint = json!([{ "key": "old", "effect": "PreferNoSchedule" }]);
                store.update("nodes", "", "w1", |node| node["spec"]["taints"] = taint);
                let room = store.count_on("w2") + 3;
                store.update("nodes", "", "w2", |node| {
                    node["status"]["allocatable"]["pods"] = json!(room.to_string());
                });
                let labels = json!({ "app": "new" });
                store.create(json!({
                    "apiVersion": "apps/v1", "kind": "Deployment", "status": {},
                    "metadata": { "name": "new", "namespace": "default" },
                    "spec": {
                        "replicas": 5, "selector": { "matchLabels": labels },
                        "template": { "metadata": { "labels": labels }, "spec": { "containers": [{ "name": "main", "image": "new:1" }] } },
                    },
                }));
            }
            tokio::time::sleep(Duration::from_secs(60)).await;
            let store = &lock(&cluster.world).store;
            let is_new = |pod: &&std::sync::Arc<Value>| pod["metadata"]["labels"]["app"] == "new";
            assert_eq!(["w1", "w2"].map(|node| store.pods_on(node).filter(is_new).count()), [2, 3]);
        });
    }
}
