//! Finds nodes for pods as the scheduler does: by taints, node selectors, affinity, topology spread, volumes, host ports and
//! free resources. A pod with a negative priority gives way to all that may preempt it, so its room counts as free for them.
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/>

pub(crate) mod doubts;
pub(crate) mod requests;

use std::collections::{BTreeMap, HashMap, HashSet};

use indexmap::{IndexMap, IndexSet};
use k8s_openapi::api::core::v1::{Node, NodeSelector, PodSpec, Toleration};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use self::doubts::{DroppedConstraints, UncheckedReason};
use self::requests::{HOST_PORT, ONE, PODS, PodRequests};
use super::ids::{NodeId, PodId, WorkloadIndex, index};
use crate::api;
use crate::document::thousandths;
use crate::scheduling::cordon::{CORDONED, CordonOwner};
use crate::scheduling::{may_run, node_affinity, selects};

/// The maximum number of fitting nodes among which the best one is chosen. The scheduler of a large cluster does not compare
/// all nodes either.
const CANDIDATES: usize = 10;

/// The amounts of resources, each after its index.
type Resources = Vec<(usize, i64)>;

/// The nodes of a cluster and what their pods use.
#[derive(Clone, Default)]
pub(crate) struct Placement {
    /// The nodes by their names.
    pub(crate) nodes: IndexMap<String, NodeState>,
    /// The names of the resources. The nodes have their amounts in the same order.
    resources: IndexSet<String>,
    /// The sets of nodes that pods can use, by what the pods require.
    node_sets: IndexMap<String, Vec<NodeId>>,
    /// The topologies by their keys.
    topologies: IndexMap<String, Topology>,
    /// The terms by their namespaces, their selector and their topology key.
    terms: IndexMap<String, AffinityTerm>,
    /// The terms by the namespace of the pods that they are about; an empty name means all namespaces.
    terms_of: HashMap<String, Vec<usize>>,
    /// The resources of the pods that hold other ones than their replacement will need.
    held: HashMap<PodId, Resources>,
    dropped: DroppedConstraints,
    /// The number of searches so far. Each begins at another node, so that the pods spread.
    searches: usize,
}

/// A node and its free resources.
#[derive(Clone, Default)]
pub(crate) struct NodeState {
    pub(crate) object: Node,
    /// The indices of its pods.
    pub(crate) pods: Vec<PodId>,
    /// Whether it takes no new pods now.
    pub(crate) is_out: bool,
    /// Whether kup makes it schedulable again. A node that someone else has cordoned stays cordoned.
    pub(crate) comes_back: bool,
    /// Whether the plan deletes it, and no node with its name joins.
    pub(crate) leaves: bool,
    /// Whether it does not exist yet, or not any more.
    pub(crate) is_absent: bool,
    /// The number of its pods by workload.
    workloads: BTreeMap<WorkloadIndex, usize>,
    free: Vec<i64>,
    /// The part of the free resources that pods with a negative priority use.
    lent: Vec<i64>,
}

index!(IndexMap<String, NodeState>, NodeId => NodeState);

impl NodeState {
    fn new(object: Node) -> NodeState {
        let owner = CordonOwner::of(api::is_cordoned(&object), api::annotation(&object.metadata, CORDONED));
        let is_out = owner != CordonOwner::None || !api::is_node_ready(&object);
        NodeState { is_out, comes_back: owner != CordonOwner::Other, object, ..NodeState::default() }
    }

    fn allocatable(&self, resource: &str) -> Option<i64> {
        thousandths(&self.object.status.as_ref()?.allocatable.as_ref()?.get(resource)?.0)
    }

    /// Returns how much of a resource a pod can get.
    fn available(&self, demand: &PodDemand, resource: usize) -> i64 {
        let (free, lent) = (self.free[resource], self.lent[resource]);
        // If more is lent than is free, another pod has preempted the borrowers.
        if demand.never_preempts && lent <= free { free - lent } else { free }
    }
}

/// The domains of a topology key, for example zones.
#[derive(Clone)]
struct Topology {
    /// The domain of each node, or `None` if the node does not have the label.
    domains: Vec<Option<usize>>,
    count: usize,
}

/// The pods that an affinity, an anti-affinity or a spread constraint is about.
#[derive(Clone)]
struct AffinityTerm {
    selector: LabelSelector,
    topology: usize,
    /// The number of these pods in each domain.
    pods: Vec<i32>,
    /// The number of pods in each domain that do not want these pods near them.
    opponents: Vec<i32>,
}

/// The needs of a pod.
#[derive(Clone, Default)]
pub(crate) struct PodDemand {
    workload: WorkloadIndex,
    node_set: usize,
    resources: Resources,
    rules: Vec<PlacementRule>,
    /// The terms that select the pod.
    terms: Vec<usize>,
    /// Whether it has a negative priority.
    gives_way: bool,
    /// Whether it cannot take the room of such pods.
    never_preempts: bool,
    /// What it has that the model lacks.
    lacking: Option<UncheckedReason>,
    /// Whether its rules omit an affinity that selects namespaces by their labels, which the model does not know.
    selects_namespaces: bool,
}

impl PodDemand {
    /// Returns whether the pod gets a node even if none has room. Nothing may be blocked because of such a pod.
    fn needs_no_room(&self) -> bool {
        self.gives_way || self.lacking.is_some()
    }

    /// Returns whether a required anti-affinity keeps the pod away from the other replicas.
    pub(crate) fn repels_itself(&self) -> bool {
        self.rules.iter().any(|rule| matches!(rule.kind, RuleKind::Apart) && self.terms.contains(&rule.term))
    }

    /// Returns whether the pod must be near other pods.
    pub(crate) fn needs_neighbours(&self) -> bool {
        self.rules.iter().any(|rule| matches!(rule.kind, RuleKind::Near))
    }
}

#[derive(Clone)]
struct PlacementRule {
    term: usize,
    kind: RuleKind,
}

#[derive(Clone, Copy)]
enum RuleKind {
    /// Only domains that have such a pod.
    Near,
    /// Only domains that have no such pod.
    Apart,
    /// Only domains that would have at most `skew` more of these pods than any other domain of the node set `among`. Nodes
    /// that are out of service count too, unless the rule honors taints. With fewer than `min_domains`, an empty one is assumed.
    Spread { skew: i32, among: usize, honors_taints: bool, min_domains: usize },
}

impl Placement {
    pub(crate) fn new(nodes: Vec<Node>) -> Placement {
        let named = |node: Node| (api::name(&node.metadata).to_string(), NodeState::new(node));
        Placement { nodes: nodes.into_iter().map(named).collect(), ..Placement::default() }
    }

    /// Returns the index of a node.
    pub(crate) fn node(&self, name: &str) -> Option<NodeId> {
        self.nodes.get_index_of(name).map(NodeId)
    }

    /// Returns the number of different selectors in the pods' affinities and spread constraints.
    pub(crate) fn term_count(&self) -> usize {
        self.terms.len()
    }

    /// Returns the name of a node.
    pub(crate) fn name(&self, node: NodeId) -> &str {
        api::name(&self.nodes[node].object.metadata)
    }

    /// Returns whether a pod cannot move to the node of another one like it. `node` is its own, and must still be empty.
    pub(crate) fn keeps_apart(&self, demand: &PodDemand, node: Option<NodeId>) -> bool {
        let fills = |node: NodeId| {
            let free = &self.nodes[node].free;
            self.checked_resources(demand)
                .any(|(resource, amount)| (free[*resource] / 2 + 1..=free[*resource]).contains(amount))
        };
        self.is_pinned(demand) || demand.repels_itself() || node.is_some_and(fills)
    }

    /// Returns whether volumes, node affinity or taints leave a pod no second node.
    pub(crate) fn is_pinned(&self, demand: &PodDemand) -> bool {
        self.node_sets[demand.node_set].len() < 2
    }

    /// Lets a pod use only one node, as `nodeName` in its template does.
    pub(crate) fn pin(&mut self, demand: &mut PodDemand, node: NodeId) {
        demand.node_set = self.node_sets.insert_full(self.name(node).to_string(), vec![node]).0;
    }

    /// Returns whether the free room is so small that a running pod could lose its place if the other pods were shuffled.
    pub(crate) fn is_tight(&self, demand: &PodDemand) -> bool {
        let nodes = &self.node_sets[demand.node_set];
        self.checked_resources(demand).any(|(resource, amount)| {
            let free =
                nodes.iter().map(|node| self.nodes[*node].free[*resource]).fold(0, i64::saturating_add);
            let is_slot =
                self.resources[*resource] == PODS || self.resources[*resource].starts_with(HOST_PORT);
            !is_slot && free < amount * (nodes.len() as i64 - 1)
        })
    }

    /// Returns the resources for which a pod needs room.
    fn checked_resources<'d>(&'d self, demand: &'d PodDemand) -> impl Iterator<Item = &'d (usize, i64)> {
        let is_checked = |resource| !demand.needs_no_room() && !self.dropped.has_resource(demand, resource);
        demand.resources.iter().filter(move |(resource, _)| is_checked(*resource))
    }

    /// Returns whether a pod may use any node other than this one.
    pub(crate) fn fits_elsewhere(&self, demand: &PodDemand, node: Option<NodeId>) -> bool {
        self.node_sets[demand.node_set].iter().any(|other| Some(*other) != node)
    }

    /// Returns whether a pod may use a node, whether it has room or not.
    pub(crate) fn may_use(&self, demand: &PodDemand, node: NodeId) -> bool {
        self.node_sets[demand.node_set].binary_search(&node).is_ok()
    }

    /// Returns what a pod needs. `volumes` are the nodes from which its volumes can be reached.
    pub(crate) fn demand(
        &mut self,
        workload: WorkloadIndex,
        namespace: &str,
        labels: &BTreeMap<String, String>,
        pod: &PodSpec,
        volumes: &[&NodeSelector],
    ) -> PodDemand {
        let gives_way = pod.priority.is_some_and(|priority| priority < 0);
        let mut demand = PodDemand {
            workload,
            node_set: self.node_set(pod, volumes),
            resources: self.resources_of(&PodRequests::of(pod)),
            gives_way,
            never_preempts: gives_way || pod.preemption_policy.as_deref() == Some("Never"),
            lacking: UncheckedReason::of(pod),
            ..PodDemand::default()
        };
        self.add_affinity_rules(&mut demand, namespace, pod);
        self.add_spread_rules(&mut demand.rules, namespace, labels, pod);
        demand
    }

    /// Gives a demand the requests of a pod's replacement. If that pod is `running`, it keeps its own until it is taken.
    pub(crate) fn expect_requests(
        &mut self,
        demand: &mut PodDemand,
        requests: &PodRequests,
        running: Option<PodId>,
    ) {
        let own = std::mem::replace(&mut demand.resources, self.resources_of(requests));
        if let Some(pod) = running {
            self.held.entry(pod).or_insert(own);
        }
    }

    /// Adds the rules for the required affinity and anti-affinity of a pod.
    fn add_affinity_rules(&mut self, demand: &mut PodDemand, namespace: &str, pod: &PodSpec) {
        let affinity = pod.affinity.as_ref();
        let near = affinity.and_then(|affinity| affinity.pod_affinity.as_ref());
        let near = near.and_then(|near| near.required_during_scheduling_ignored_during_execution.as_deref());
        let apart = affinity.and_then(|affinity| affinity.pod_anti_affinity.as_ref());
        let apart =
            apart.and_then(|apart| apart.required_during_scheduling_ignored_during_execution.as_deref());

        for (terms, kind) in [(near, RuleKind::Near), (apart, RuleKind::Apart)] {
            for term in terms.unwrap_or_default() {
                let Some(selector) = &term.label_selector else { continue };
                let namespaces = match (&term.namespace_selector, term.namespaces.as_deref()) {
                    (None, None | Some([])) => vec![namespace.to_string()],
                    (None, Some(named)) => named.to_vec(),
                    (Some(all), _) if *all == LabelSelector::default() => vec![String::new()],
                    (Some(_), _) => {
                        demand.selects_namespaces = true;
                        continue;
                    }
                };
                let term = self.term(namespaces, selector.clone(), &term.topology_key);
                demand.rules.push(PlacementRule { term, kind });
            }
        }
    }

    /// Adds the rules for the required topology spread of a pod.
    fn add_spread_rules(
        &mut self,
        rules: &mut Vec<PlacementRule>,
        namespace: &str,
        labels: &BTreeMap<String, String>,
        pod: &PodSpec,
    ) {
        let spread = pod.topology_spread_constraints.iter().flatten();
        for rule in spread.filter(|rule| rule.when_unsatisfiable == "DoNotSchedule") {
            let Some(mut selector) = rule.label_selector.clone() else { continue };
            let keys = rule.match_label_keys.iter().flatten();
            let same = keys.filter_map(|key| Some((key.clone(), labels.get(key)?.clone())));
            selector.match_labels.get_or_insert_default().extend(same);

            let term = self.term(vec![namespace.to_string()], selector, &rule.topology_key);
            let honors_taints = rule.node_taints_policy.as_deref() == Some("Honor");
            let honors_affinity = rule.node_affinity_policy.as_deref() != Some("Ignore");
            let any_taint = Toleration { operator: Some("Exists".to_string()), ..Toleration::default() };
            let honored = PodSpec {
                tolerations: if honors_taints { pod.tolerations.clone() } else { Some(vec![any_taint]) },
                node_selector: pod.node_selector.clone().filter(|_| honors_affinity),
                affinity: pod.affinity.clone().filter(|_| honors_affinity),
                ..PodSpec::default()
            };
            let among = self.node_set(&honored, &[]);
            let min_domains = rule.min_domains.unwrap_or(1).unsigned_abs() as usize;
            let kind = RuleKind::Spread { skew: rule.max_skew, among, honors_taints, min_domains };
            rules.push(PlacementRule { term, kind });
        }
    }

    /// Finds the terms that select a pod. All pods must be known before.
    pub(crate) fn connect(&self, demand: &mut PodDemand, namespace: &str, labels: &BTreeMap<String, String>) {
        let terms = [namespace, ""].into_iter().filter_map(|name| self.terms_of.get(name)).flatten();
        let is_meant = |term: &usize| selects(&self.terms[*term].selector, Some(labels));
        demand.terms = terms.copied().filter(is_meant).collect();
    }

    /// Puts a pod on the node where it really runs, and drops the constraints that it violates there.
    pub(crate) fn put(&mut self, pod: PodId, demand: &PodDemand, node: NodeId) {
        self.doubt(demand, node);
        self.put_back(pod, demand, node);
    }

    /// Puts a future pod on a node that `find` or `fits` has allowed. A pod whose room is unchecked may really stay Pending, so it
    /// takes none that the node lacks.
    pub(crate) fn assume(&mut self, pod: PodId, demand: &PodDemand, node: NodeId) {
        if self.lacks_room(demand, node) {
            let checked = self.checked_resources(demand).copied().collect();
            self.held.insert(pod, checked);
        }
        self.put_back(pod, demand, node);
    }

    /// Takes a pod from its node.
    pub(crate) fn take(&mut self, pod: PodId, demand: &PodDemand, node: NodeId) {
        self.lift(pod, demand, node);
        self.held.remove(&pod);
    }

    /// Takes a pod from its node until `put_back`, to see what would fit without it.
    pub(crate) fn lift(&mut self, pod: PodId, demand: &PodDemand, node: NodeId) {
        self.nodes[node].pods.retain(|other| *other != pod);
        self.count(pod, demand, node, -1);
    }

    /// Undoes `lift`.
    pub(crate) fn put_back(&mut self, pod: PodId, demand: &PodDemand, node: NodeId) {
        self.nodes[node].pods.push(pod);
        self.count(pod, demand, node, 1);
    }

    fn count(&mut self, pod: PodId, demand: &PodDemand, node: NodeId, by: i32) {
        let state = &mut self.nodes[node];
        for (resource, amount) in self.held.get(&pod).unwrap_or(&demand.resources) {
            if demand.gives_way {
                state.lent[*resource] += amount * i64::from(by);
            } else {
                state.free[*resource] -= amount * i64::from(by);
            }
        }

        let siblings = state.workloads.entry(demand.workload).or_default();
        *siblings = siblings.saturating_add_signed(by as isize);
        if *siblings == 0 {
            state.workloads.remove(&demand.workload);
        }

        for term in &demand.terms {
            let AffinityTerm { topology, pods, .. } = &mut self.terms[*term];
            if let Some(domain) = self.topologies[*topology].domains[node.0] {
                pods[domain] += by;
            }
        }
        for rule in demand.rules.iter().filter(|rule| matches!(rule.kind, RuleKind::Apart)) {
            let AffinityTerm { topology, opponents, .. } = &mut self.terms[rule.term];
            if let Some(domain) = self.topologies[*topology].domains[node.0] {
                opponents[domain] += by;
            }
        }
    }

    /// Returns a node that can take a pod. Of those that fit, it prefers the one with the fewest pods of the same
    /// workload, and then with the fewest pods.
    pub(crate) fn find(&mut self, demand: &PodDemand) -> Option<NodeId> {
        self.searches += 1;
        let nodes = &self.node_sets[demand.node_set];
        let (before, after) = nodes.split_at(self.searches % nodes.len().max(1));
        let least = self.least_pods(demand);
        let fitting = after.iter().chain(before).filter(|node| self.takes(demand, &least, **node));

        let load = |node: &NodeId| {
            let state = &self.nodes[*node];
            let siblings = state.workloads.get(&demand.workload).copied().unwrap_or_default();
            (self.lacks_room(demand, *node), siblings, state.pods.len())
        };
        fitting.take(CANDIDATES).copied().min_by_key(load)
    }

    /// Returns which of these pods get a node if all of them move, one after another. Each has its index, its demand and its
    /// current node. Afterwards, all are where they were.
    pub(crate) fn movable(&mut self, pods: &[(PodId, &PodDemand, Option<NodeId>)]) -> Vec<PodId> {
        // Free the room that the pods have now.
        let placed = pods.iter().filter_map(|(pod, demand, node)| Some((*pod, *demand, (*node)?)));
        let held = self.held.clone();
        for (pod, demand, node) in placed.clone() {
            self.take(pod, demand, node);
        }

        // Find a node for each one, in their order.
        let mut moved = Vec::new();
        let mut without_room = HashSet::new();
        for (pod, demand, _) in pods {
            // The next pods of the same workload get no node either.
            let kind = (demand.workload, demand.node_set);
            if without_room.contains(&kind) {
                continue;
            }
            if let Some(node) = self.find(demand) {
                self.assume(*pod, demand, node);
                moved.push((*pod, *demand, node));
            } else {
                without_room.insert(kind);
            }
        }

        // Put all pods back.
        for (pod, demand, node) in &moved {
            self.take(*pod, demand, *node);
        }
        self.held = held;
        for (pod, demand, node) in placed {
            self.put_back(pod, demand, node);
        }
        moved.into_iter().map(|(pod, ..)| pod).collect()
    }

    /// Returns whether one node can take a pod.
    pub(crate) fn fits(&self, demand: &PodDemand, node: NodeId) -> bool {
        self.may_use(demand, node) && self.takes(demand, &self.least_pods(demand), node)
    }

    /// Returns why no node can take a pod.
    pub(crate) fn why_none(&self, demand: &PodDemand) -> String {
        let nodes = &self.node_sets[demand.node_set];
        if self.is_pinned(demand) {
            return "no other node can run it because of taints, node selectors or volumes".to_string();
        }

        let open: Vec<&NodeId> = nodes.iter().filter(|node| !self.nodes[**node].is_out).collect();
        if open.is_empty() {
            return "all other nodes that can run it are out of service".to_string();
        }

        let is_short = |(resource, amount): &&(usize, i64)| {
            open.iter().all(|node| self.nodes[**node].available(demand, *resource) < *amount)
        };
        let short = self
            .checked_resources(demand)
            .find(is_short)
            .map(|(resource, _)| self.resources[*resource].as_str());
        match short {
            Some(PODS) => "every other node is at its pod limit".to_string(),
            Some(resource) => format!("no other node has enough free {resource} for it"),
            None if demand.rules.is_empty() => "no other node has room for it".to_string(),
            None => "its affinity or topology spread constraints rule out every node with room".to_string(),
        }
    }

    /// Returns whether a node has room for a pod and keeps its rules. `least` is the result of `least_pods`.
    fn takes(&self, demand: &PodDemand, least: &[i32], node: NodeId) -> bool {
        let state = &self.nodes[node];
        if state.is_out || demand.lacking.is_some() {
            return !state.is_out;
        }
        if self
            .checked_resources(demand)
            .any(|(resource, amount)| state.available(demand, *resource) < *amount)
        {
            return false;
        }

        // Other pods may not want it near them.
        for term in demand.terms.iter().filter(|term| !self.dropped.terms.contains(term)) {
            if self.domain(*term, node).is_some_and(|domain| self.terms[*term].opponents[domain] != 0) {
                return false;
            }
        }

        demand.rules.iter().zip(least).all(|(rule, least)| self.keeps(demand, rule, *least, node))
    }

    /// Returns whether a node is too full for a pod's requests, even if `takes` overlooks that.
    pub(crate) fn lacks_room(&self, demand: &PodDemand, node: NodeId) -> bool {
        demand
            .resources
            .iter()
            .any(|(resource, amount)| self.nodes[node].available(demand, *resource) < *amount)
    }

    /// Returns whether a pod keeps one of its rules on a node. `least` is the result of `least_pods` for this rule.
    fn keeps(&self, demand: &PodDemand, rule: &PlacementRule, least: i32, node: NodeId) -> bool {
        let Some(domain) = self.domain(rule.term, node) else { return matches!(rule.kind, RuleKind::Apart) };
        let pods = &self.terms[rule.term].pods;
        let selects_itself = demand.terms.contains(&rule.term);

        match rule.kind {
            RuleKind::Apart => pods[domain] == 0 || self.dropped.terms.contains(&rule.term),
            // The first of several pods that want to be near each other can go anywhere.
            RuleKind::Near => pods[domain] > 0 || (selects_itself && pods.iter().all(|count| *count == 0)),
            RuleKind::Spread { skew, .. } => pods[domain] + i32::from(selects_itself) - least <= skew,
        }
    }

    /// Returns the domain of a node in the topology of a term.
    fn domain(&self, term: usize, node: NodeId) -> Option<usize> {
        self.topologies[self.terms[term].topology].domains[node.0]
    }

    /// Returns for each rule that spreads pods the smallest number of them in a domain.
    fn least_pods(&self, demand: &PodDemand) -> Vec<i32> {
        let least = |rule: &PlacementRule| {
            let RuleKind::Spread { among, honors_taints, min_domains, .. } = rule.kind else { return 0 };
            let AffinityTerm { topology, pods, .. } = &self.terms[rule.term];
            let domains = &self.topologies[*topology].domains;
            let counts = |node: &NodeState| !(node.is_absent || (honors_taints && node.is_out));
            let nodes = self.node_sets[among].iter().filter(|node| counts(&self.nodes[**node]));
            let counted = nodes.filter_map(|node| domains[node.0]);
            if min_domains > 1 && counted.clone().collect::<HashSet<_>>().len() < min_domains {
                return 0;
            }
            counted.map(|domain| pods[domain]).min().unwrap_or_default()
        };
        demand.rules.iter().map(least).collect()
    }

    /// Returns the nodes that a pod may use, whether they have room or not.
    fn node_set(&mut self, pod: &PodSpec, volumes: &[&NodeSelector]) -> usize {
        let demand = (&pod.node_selector, node_affinity(pod), &pod.tolerations, volumes);
        let known = serde_json::to_string(&demand).unwrap_or_default();
        if let Some(id) = self.node_sets.get_index_of(&known) {
            return id;
        }

        let nodes = self.nodes.values().enumerate().filter(|(_, node)| may_run(&node.object, pod, volumes));
        self.node_sets.insert_full(known, nodes.map(|(place, _)| NodeId(place)).collect()).0
    }

    fn term(&mut self, namespaces: Vec<String>, selector: LabelSelector, key: &str) -> usize {
        let known = serde_json::to_string(&(&namespaces, &selector, key)).unwrap_or_default();
        if let Some(id) = self.terms.get_index_of(&known) {
            return id;
        }

        let topology = self.topology(key);
        let none = vec![0; self.topologies[topology].count];
        let term = AffinityTerm { selector, topology, pods: none.clone(), opponents: none };
        let (id, _) = self.terms.insert_full(known, term);
        for namespace in namespaces {
            self.terms_of.entry(namespace).or_default().push(id);
        }
        id
    }

    fn topology(&mut self, key: &str) -> usize {
        if let Some(id) = self.topologies.get_index_of(key) {
            return id;
        }
        let mut known = IndexSet::new();
        let values = self.nodes.values().map(|node| api::label(&node.object.metadata, key));
        let domains = values.map(|value| Some(known.insert_full(value?).0)).collect();
        self.topologies.insert_full(key.to_string(), Topology { domains, count: known.len() }).0
    }

    fn resources_of(&mut self, requests: &PodRequests) -> Resources {
        requests.total().into_iter().map(|(name, amount)| (self.resource(name), amount)).collect()
    }

    fn resource(&mut self, name: &str) -> usize {
        if let Some(id) = self.resources.get_index_of(name) {
            return id;
        }
        for node in self.nodes.values_mut() {
            node.lent.push(0);
            // Without the resources of vendors, such as GPUs, a node does not report them. It always reports the others.
            node.free.push(node.allocatable(name).unwrap_or(match name {
                port if port.starts_with(HOST_PORT) => ONE,
                vendor if vendor.contains('/') => 0,
                _ => i64::MAX,
            }));
        }
        self.resources.insert_full(name.to_string()).0
    }
}
