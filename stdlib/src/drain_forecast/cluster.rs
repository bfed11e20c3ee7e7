//! The pods of a cluster with their budgets, nodes and workloads. The state is built from the objects of the API, and changes
//! while the drains are forecast.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use engine::plan::Plan;
use indexmap::IndexMap;
use k8s_openapi::api::core::v1::{Node, Pod, PodSpec};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::ObjectMeta;

use super::data_loss::AwaitedPods;
use super::ids::{BudgetId, NodeId, PodId, WorkloadIndex, index};
use super::pdb::BudgetState;
use super::workload::ForecastWorkload;
use crate::health::lost_node::NodeAbsence;
use crate::node::drain::filters::{AllowedEvictions, PodAction, verdict};
use crate::node::drain::pods::{DrainedPod, VmMigration};
use crate::pod_owner::{Workload, has_equal_pods};
use crate::scheduling::pdb_index::BudgetIndex;
use crate::scheduling::placement::requests::{PodRequests, ResizeState};
use crate::scheduling::placement::{Placement, PodDemand};
use crate::scheduling::volumes::Volumes;
use crate::scheduling::webhooks::Webhook;
use crate::workloads::wait::startup_allowance;
use crate::workloads::{Controller, annotations};
use crate::{api, health};

/// The longest start of a pod that is believed, in seconds.
const LONGEST_START: u64 = 7200;

/// For how many seconds a new pod counts as starting, besides the time that its probes allow.
const USUAL_START: u64 = 300;

/// The objects that a forecast needs besides the pods.
#[derive(Default)]
pub(super) struct ForecastObjects {
    pub(super) nodes: Vec<Node>,
    pub(super) budgets: Vec<PodDisruptionBudget>,
    /// The `namespace/name` of all DaemonSets.
    pub(super) daemon_sets: BTreeSet<String>,
    pub(super) volumes: Volumes,
    /// The webhooks that must admit or mutate new pods, each with the `namespace/name` of the pods that answer.
    pub(super) webhooks: Vec<(Webhook, Vec<String>)>,
    /// The names of all webhooks, if kup may read them.
    pub(super) webhook_names: Option<Vec<String>>,
    /// When they were read, as the time since the Unix epoch.
    pub(super) read_at: Duration,
}

/// A cluster whose drains can be forecast.
#[derive(Clone, Default)]
pub struct ForecastCluster {
    pub(super) placement: Placement,
    pub(super) pods: Vec<PodState>,
    pub(super) budgets: Vec<BudgetState>,
    budget_index: BudgetIndex,
    /// The workloads by their namespace, their kind and their stable name.
    pub(super) workloads: IndexMap<String, ForecastWorkload>,
    /// The workload of each controller, by its UID.
    owners: HashMap<String, WorkloadIndex>,
    /// Whether the run waits for workloads.
    pub(super) waits: bool,
    pub(super) awaited_pods: Arc<AwaitedPods>,
    pub(super) read_at: Duration,
    daemon_sets: BTreeSet<String>,
    volumes: Volumes,
    webhooks: Vec<(Webhook, Vec<String>)>,
    webhook_names: Option<Vec<String>>,
    /// The pods that answer webhooks, by the index of the webhook.
    servers: Vec<Vec<PodId>>,
}

/// A pod, reduced to what matters for drains.
#[derive(Clone)]
pub(super) struct PodState {
    /// The namespace and the name.
    pub(super) name: String,
    namespace: String,
    /// Most pods of a controller share them.
    labels: Labels,
    pub(super) workload: WorkloadIndex,
    /// Its node. A pod that waits for a node has none.
    pub(super) node: Option<NodeId>,
    pub(super) demand: PodDemand,
    pub(super) requests: Arc<PodRequests>,
    resized: ResizeState,
    /// The driver of each of its CSI volumes.
    pub(super) drivers: Vec<String>,
    pub(super) priority: i32,
    /// The same, unless it never preempts other pods.
    pub(super) preempts: Option<i32>,
    /// The budgets that select it.
    pub(super) budgets: Vec<BudgetId>,
    /// Whether it is Ready while it has a node, after its start. A pod that is still starting will be Ready before the run.
    pub(super) is_ready: bool,
    /// Whether it has just moved to its node, and is not Ready yet.
    is_starting: bool,
    /// Whether the API evicts it without asking its budgets, because it is ending or has not started.
    is_free: bool,
    /// Whether its controller creates a new pod for it.
    pub(super) is_replaced: bool,
    /// Whether the new pod can only start after this one has ended.
    pub(super) is_followed: bool,
    /// Whether a drain leaves it on its node.
    pub(super) stays: bool,
    /// Why a drain without `emptydir=delete` refuses it, and without `unmanaged=delete`.
    pub(super) refusals: [Option<String>; 2],
    /// The grace period in seconds.
    pub(super) grace: u64,
    /// What an eviction does to its virtual machine, unless it shuts the machine down.
    pub(super) migration: Option<VmMigration>,
}

index!(Vec<PodState>, PodId => PodState);
index!(Vec<BudgetState>, BudgetId => BudgetState);
index!([BudgetState], BudgetId => BudgetState);
index!(IndexMap<String, ForecastWorkload>, WorkloadIndex => ForecastWorkload);

/// The labels of a pod. Most pods of a controller share them.
pub(super) type Labels = Arc<BTreeMap<String, String>>;

impl PodState {
    /// Returns whether it is Ready now.
    pub(super) fn is_healthy(&self) -> bool {
        self.is_ready && self.node.is_some() && !self.is_starting
    }

    /// Returns whether a budget counts it as healthy while it has a node, after its start.
    pub(super) fn counts_for(&self, budget: BudgetId) -> bool {
        self.is_ready && self.budgets.contains(&budget)
    }
}

impl ForecastCluster {
    /// Creates a cluster without pods.
    pub(super) fn new(objects: ForecastObjects) -> ForecastCluster {
        let ForecastObjects { nodes, budgets, daemon_sets, volumes, webhooks, webhook_names, read_at } =
            objects;
        ForecastCluster {
            placement: Placement::new(nodes),
            daemon_sets,
            volumes,
            webhooks,
            webhook_names,
            read_at,
            budget_index: BudgetIndex::new(&budgets),
            budgets: budgets.into_iter().map(BudgetState::new).collect(),
            ..ForecastCluster::default()
        }
    }

    /// Adds a pod. A finished pod needs nothing, and can always be evicted.
    pub(super) fn add(&mut self, pod: &Pod, drained: &DrainedPod) {
        let Some(spec) = &pod.spec else { return };
        if drained.is_finished {
            return;
        }

        let namespace = drained.target.namespace.clone();
        let owner = drained.owner.as_ref();
        let is_ending = drained.end.is_some();
        let node = spec.node_name.as_deref().and_then(|node| self.placement.node(node));

        // A pod that is still starting will be Ready before the run.
        let is_young = !api::is_ready(pod) && node.is_some_and(|node| self.is_still_starting(pod, node));
        let is_ready = api::is_ready(pod) || is_young;

        // Count it for its workload and its budgets. No budget counts a pod that is ending.
        let workload = self.workload(&pod.metadata, drained);
        let (labels, mut budgets) = self.selection(workload, &namespace, &pod.metadata);
        for budget in &budgets {
            let absence =
                node.and_then(|node| NodeAbsence::of_node(&self.placement.nodes[node].object, self.read_at));
            self.budgets[*budget].stranded.add(pod, absence, self.workloads[workload].is_stateful);
        }
        if is_ending {
            budgets.clear();
        }
        for budget in &budgets {
            self.budgets[*budget].add(workload, pod, is_ready);
            if spec.node_name.is_none() {
                self.budgets[*budget].unscheduled.push(PodId(self.pods.len()));
            } else if !is_ready && self.keeps_failing(pod) {
                self.budgets[*budget].failing.push(PodId(self.pods.len()));
            }
        }
        self.describe_workload(workload, pod, spec, !budgets.is_empty());
        self.workloads[workload].has_young_pod |= is_young;

        // Find out which nodes it can use.
        let reachable = self.volumes.selectors(pod);
        let has_exclusive_volume = self.volumes.has_exclusive(pod);
        let demand = self.placement.demand(workload, &namespace, &labels, spec, &reachable);
        let requests = PodRequests::of(spec);
        if *self.workloads[workload].requests != requests {
            self.workloads[workload].requests = Arc::new(requests);
        }

        // Ask what a drain does with it if all is allowed, and if one permission is missing.
        let action = |allowed: AllowedEvictions| verdict(drained, &self.daemon_sets, allowed);
        let without_emptydir = AllowedEvictions { emptydir: false, unmanaged: true };
        let without_unmanaged = AllowedEvictions { emptydir: true, unmanaged: false };

        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        self.pods.push(PodState {
            name: api::full_name(&pod.metadata),
            namespace,
            labels,
            workload,
            node,
            demand,
            requests: self.workloads[workload].requests.clone(),
            resized: ResizeState::of(&pod.metadata),
            drivers: self.volumes.drivers(pod),
            priority: spec.priority.unwrap_or(0),
            preempts: spec.priority.filter(|_| spec.preemption_policy.as_deref() != Some("Never")),
            budgets,
            is_ready,
            is_starting: false,
            is_free: is_ending || (phase == Some("Pending") && !is_young),
            is_replaced: owner.is_some() && !is_ending,
            is_followed: has_exclusive_volume || owner.is_some_and(|owner| owner.kind == "StatefulSet"),
            stays: matches!(action(AllowedEvictions::ALL), PodAction::Stay),
            refusals: [action(without_emptydir).refusal(), action(without_unmanaged).refusal()],
            grace: spec.termination_grace_period_seconds.and_then(|s| u64::try_from(s).ok()).unwrap_or(30),
            migration: drained.migration.clone(),
        });
    }

    /// Returns whether a pod that is not Ready has failed for long. One that is Ready between its crashes lets a drain finish.
    fn keeps_failing(&self, pod: &Pod) -> bool {
        // Three times the kubelet's longest restart backoff, in seconds.
        const LONG: u64 = 15 * 60;

        let changed = api::condition(pod, "Ready").and_then(|ready| ready.last_transition_time.as_ref());
        let Some(since) = changed.or(pod.metadata.creation_timestamp.as_ref()) else { return false };
        let down_for = self.read_at.as_secs().saturating_sub(since.0.as_second().unsigned_abs());
        health::pod::has_failed(pod) && down_for > LONG + startup_allowance(pod).as_secs()
    }

    /// Returns whether a pod that is not Ready is young, and shows no sign of a failure.
    fn is_still_starting(&self, pod: &Pod, node: NodeId) -> bool {
        let Some(created) = &pod.metadata.creation_timestamp else { return false };
        let age = self.read_at.as_secs().saturating_sub(created.0.as_second().unsigned_abs());

        let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
        let delays =
            containers.filter_map(|container| container.readiness_probe.as_ref()?.initial_delay_seconds);
        let delay = u64::try_from(delays.max().unwrap_or(0)).unwrap_or(0);
        let allowed = delay.max(startup_allowance(pod).as_secs());

        allowed <= LONGEST_START
            && age < allowed + USUAL_START
            && pod.metadata.deletion_timestamp.is_none()
            && !health::pod::has_failed(pod)
            && api::is_node_ready(&self.placement.nodes[node].object)
    }

    /// Adds what a pod shows about its workload.
    fn describe_workload(&mut self, workload: WorkloadIndex, pod: &Pod, spec: &PodSpec, has_budget: bool) {
        let owner = api::controller(&pod.metadata);
        let ends = matches!(spec.restart_policy.as_deref(), Some("Never" | "OnFailure"));

        let state = &mut self.workloads[workload];
        state.pods += usize::from(pod.metadata.deletion_timestamp.is_none());
        state.start = state.start.into_iter().chain(start_time(pod)).min();
        state.has_budget |= has_budget;
        state.start_allowed = startup_allowance(pod).as_millis() as u64;
        state.is_ignored |= annotations::ignores(api::annotation(&pod.metadata, annotations::HEALTH));
        state.moves |=
            !ends && owner.is_some_and(|owner| !matches!(owner.kind.as_str(), "DaemonSet" | "Node" | "Job"));
    }

    /// Returns the labels of a pod, and the budgets that select them. They are often those of the workload's last pod.
    fn selection(
        &mut self,
        workload: WorkloadIndex,
        namespace: &str,
        metadata: &ObjectMeta,
    ) -> (Labels, Vec<BudgetId>) {
        let none = BTreeMap::new();
        let labels = metadata.labels.as_ref().unwrap_or(&none);
        if let Some(last) = self.workloads[workload].selected.as_ref().filter(|(known, _)| **known == *labels)
        {
            return last.clone();
        }
        let selected = (Arc::new(labels.clone()), self.selecting(namespace, labels));
        self.workloads[workload].selected.insert(selected).clone()
    }

    /// Returns the budgets that select a pod.
    pub(super) fn selecting(&self, namespace: &str, labels: &BTreeMap<String, String>) -> Vec<BudgetId> {
        let candidates = self.budget_index.candidates(namespace, Some(labels)).into_iter().map(BudgetId);
        candidates.filter(|budget| self.budgets[*budget].selects(labels)).collect()
    }

    /// Marks the workloads whose pods one of these Services selects.
    pub(super) fn note_balancers(&mut self, services: &[serde_json::Value]) {
        let mut selectors: HashMap<&str, Vec<_>> = HashMap::new();
        for service in services {
            if let Some(selector) =
                service["spec"]["selector"].as_object().filter(|selector| !selector.is_empty())
            {
                selectors
                    .entry(service["metadata"]["namespace"].as_str().unwrap_or_default())
                    .or_default()
                    .push(selector);
            }
        }
        for pod in &self.pods {
            let has_label = |(name, value): (&String, &serde_json::Value)| {
                pod.labels.get(name).is_some_and(|own| value == own)
            };
            let mut own = selectors.get(pod.namespace.as_str()).into_iter().flatten();
            self.workloads[pod.workload].has_balancer |= own.any(|selector| selector.iter().all(has_label));
        }
    }

    /// Returns whether Cluster Autoscaler has a pod, or Karpenter a node.
    pub(super) fn shows_autoscaler(&self) -> bool {
        let mut labels =
            self.placement.nodes.values().filter_map(|node| node.object.metadata.labels.as_ref());
        self.workloads.values().any(|workload| workload.name.contains("cluster-autoscaler"))
            || labels.any(|labels| labels.contains_key("karpenter.sh/nodepool"))
    }

    /// Returns all workloads with their places.
    pub(super) fn all_workloads(&self) -> impl Iterator<Item = (WorkloadIndex, &ForecastWorkload)> {
        self.workloads.values().enumerate().map(|(place, workload)| (WorkloadIndex(place), workload))
    }

    /// Returns how many pods a drain of this node evicts now.
    pub(super) fn leaving(&self, node: &str) -> usize {
        let Some(node) = self.placement.node(node) else { return 0 };
        self.placement.nodes[node].pods.iter().filter(|pod| !self.pods[**pod].stays).count()
    }

    /// Returns the workload of a pod, and adds it if it is new.
    fn workload(&mut self, metadata: &ObjectMeta, pod: &DrainedPod) -> WorkloadIndex {
        // A known owner gives the workload at once. But the static pods of a node have the same owner, and a replaced pod can
        // still have its ReplicaSet.
        let has_own_owner = !pod.is_static && pod.replaced.is_none();
        let owner = if has_own_owner { pod.owner.as_ref() } else { None };
        if let Some(workload) = owner.and_then(|owner| self.owners.get(&owner.uid)) {
            return *workload;
        }

        let workload = Workload::of(metadata);
        let Workload { namespace, kind, stable_name, .. } = workload;
        let entry = self.workloads.entry(format!("{namespace}/{kind}/{stable_name}"));
        let index = WorkloadIndex(entry.index());
        entry.or_insert_with(|| ForecastWorkload {
            name: workload.name_in_plan(),
            full_name: workload.to_string(),
            is_job: kind == "Job",
            is_daemon_set: kind == "DaemonSet",
            is_stateful: kind != "Pod" && !has_equal_pods(kind),
            ..ForecastWorkload::default()
        });

        if let Some(owner) = owner {
            self.owners.insert(owner.uid.clone(), index);
        }
        index
    }

    /// Connects the pods with their nodes, budgets and webhooks. All pods must have been added.
    pub(super) fn connect(&mut self) {
        for pod in &mut self.pods {
            self.placement.connect(&mut pod.demand, &pod.namespace, &pod.labels);
            let workload = &mut self.workloads[pod.workload];
            workload.grace = workload.grace.max(pod.grace);
            workload.is_apart = self.placement.keeps_apart(&pod.demand, pod.node);
        }

        // Only now do the pods use the resources of their nodes, and count for their workloads and budgets.
        for pod in (0..self.pods.len()).map(PodId) {
            if let Some(node) = self.pods[pod].node {
                self.placement.put(pod, &self.pods[pod].demand, node);
                self.count_on_node(pod);
            }
        }

        // A pod that waits for a node will be Ready there if others of its workload are.
        for pod in self.pods.iter_mut().filter(|pod| pod.node.is_none()) {
            pod.is_ready = pod.is_replaced && self.workloads[pod.workload].ready > 0;
        }
        for workload in self.workloads.values_mut() {
            workload.need = workload.ready;
        }

        let mut first_nodes = HashMap::new();
        let mut spread = BTreeSet::new();
        for pod in self.pods.iter().filter(|pod| pod.node.is_some()) {
            if *first_nodes.entry(pod.workload).or_insert(pod.node) != pod.node {
                spread.insert(pod.workload);
            }
        }
        for budget in &mut self.budgets {
            let is_alone = budget.workloads.is_disjoint(&spread);
            budget.conclude(is_alone, self.webhook_names.as_deref());
        }

        // Find the pods that answer each webhook.
        if !self.webhooks.is_empty() {
            let known: HashMap<&str, PodId> =
                self.pods.iter().enumerate().map(|(place, pod)| (pod.name.as_str(), PodId(place))).collect();
            let id = |name: &String| known.get(name.as_str()).copied();
            let servers = self.webhooks.iter().map(|(_, names)| names.iter().filter_map(id).collect());
            self.servers = servers.collect();
        }
    }

    /// Lets the forecast wait for workloads if `waits`, as a run with `health=wait` does. `controllers` has the Deployments and
    /// StatefulSets by `NAMESPACE/KIND/NAME`.
    pub(super) fn expect_waits(&mut self, waits: bool, mut controllers: HashMap<String, Controller>) {
        self.waits = waits;
        for workload in self.workloads.values_mut().filter(|workload| workload.moves) {
            workload.controller = controllers.remove(&workload.full_name).unwrap_or_default();
            workload.is_awaited = waits && !workload.is_ignored && !workload.controller.is_ignored;
            // A rollout has more pods than it needs.
            workload.need = workload.ready.min(workload.size());
        }

        // A pod that was resized in place returns with the requests of its template.
        for (place, pod) in self.pods.iter_mut().enumerate().filter(|(_, pod)| pod.node.is_some()) {
            let template = &self.workloads[pod.workload].controller.requests;
            if pod.resized != ResizeState::No && *pod.requests != *template {
                let new = pod.requests.of_replacement(template, pod.resized);
                if new != *pod.requests {
                    self.placement.expect_requests(&mut pod.demand, &new, Some(PodId(place)));
                }
            }
        }

        // A pod with `nodeName` restarts on its cordoned node. That satisfies a PDB, but the pod can be down until the node is back.
        for pod in self.pods.iter_mut().filter(|pod| pod.budgets.is_empty()) {
            let node_name = self.workloads[pod.workload].controller.node_name.as_deref();
            if let Some(node) = node_name.and_then(|name| self.placement.node(name)) {
                self.placement.pin(&mut pod.demand, node);
            }
        }

        // A run does not wait for a second pod if no pod of the workload fits on another node.
        for pod in self.pods.iter().filter(|pod| pod.is_healthy()) {
            let workload = &mut self.workloads[pod.workload];
            let mut own = self.pods.iter().filter(|other| other.workload == pod.workload);
            let is_last = workload.has_last_pod() && workload.broken == 0 && workload.pods > 1;
            workload.may_stop |=
                is_last && !own.any(|other| self.placement.fits_elsewhere(&other.demand, pod.node));
        }
    }

    /// Lets the forecast wait for no workload whose pods are all on nodes with `health=warn`.
    pub(super) fn expect_waits_only(&mut self, waits_at: impl Fn(&str) -> bool) {
        let mut is_awaited: BTreeMap<WorkloadIndex, bool> = BTreeMap::new();
        for pod in &self.pods {
            let Some(node) = pod.node else { continue };
            *is_awaited.entry(pod.workload).or_default() |= waits_at(self.placement.name(node));
        }
        for (workload, is_awaited) in is_awaited {
            self.workloads[workload].is_awaited &= is_awaited;
        }
    }

    /// Lets the drains evict the last ready pods that a plan gives up. Returns the accepted findings with which it does so.
    pub(super) fn give_up_last_pods(&mut self, plan: &Plan) -> Vec<String> {
        let mut accepted = Vec::new();
        let preempts = self.pods.iter().any(|pod| pod.preempts > Some(0) && !pod.stays);
        for workload in
            self.workloads.values_mut().filter(|workload| plan.acceptance(&workload.finding()).is_some())
        {
            workload.may_be_preempted = true;
            accepted.extend((workload.has_last_pod() || preempts).then(|| workload.finding()));
            workload.may_stop |= workload.has_last_pod();
        }
        accepted
    }

    /// Counts the ready pods of each workload among some pods.
    pub(super) fn ready_by_workload(
        &self,
        pods: impl Iterator<Item = PodId>,
    ) -> BTreeMap<WorkloadIndex, usize> {
        let mut counts = BTreeMap::new();
        for pod in pods.map(|pod| &self.pods[pod]).filter(|pod| pod.is_healthy() && !pod.stays) {
            *counts.entry(pod.workload).or_default() += 1;
        }
        counts
    }

    /// Puts a new pod on a node.
    pub(super) fn join(&mut self, id: PodId, node: NodeId) {
        self.pods[id].node = Some(node);
        self.placement.assume(id, &self.pods[id].demand, node);
        self.count_on_node(id);
    }

    /// Counts a pod that has a node for its workload and its budgets.
    fn count_on_node(&mut self, id: PodId) {
        let pod = &self.pods[id];
        self.workloads[pod.workload].broken += usize::from(pod.is_replaced && !pod.is_ready);
        self.count(id, 1);
    }

    /// Puts a new pod on a node, where it is not Ready yet.
    pub(super) fn start(&mut self, id: PodId, node: NodeId) {
        self.pods[id].is_starting = true;
        self.join(id, node);
    }

    /// Lets a pod be Ready that has started, if it is still on a node.
    pub(super) fn end_start(&mut self, id: PodId) {
        let pod = &mut self.pods[id];
        if std::mem::take(&mut pod.is_starting) {
            pod.is_free &= !pod.is_ready;
            self.count(id, 1);
        }
    }

    /// Changes how many Ready pods its workload and its budgets have, if it is Ready.
    fn count(&mut self, id: PodId, change: i32) {
        let pod = &self.pods[id];
        if pod.is_healthy() {
            let ready = &mut self.workloads[pod.workload].ready;
            *ready = ready.saturating_add_signed(change as isize);
            for budget in &pod.budgets {
                self.budgets[*budget].healthy += change;
            }
        }
    }

    /// Takes a pod from its node.
    pub(super) fn leave(&mut self, id: PodId) {
        self.count(id, -1);
        self.pods[id].is_starting = false;
        self.move_away(id);
    }

    /// Takes a pod from its node that continues to run somewhere else, where no drain reaches it.
    pub(super) fn move_away(&mut self, id: PodId) {
        let pod = &mut self.pods[id];
        if let Some(node) = pod.node.take() {
            self.workloads[pod.workload].broken -= usize::from(pod.is_replaced && !pod.is_ready);
            self.placement.take(id, &pod.demand, node);
        }
    }

    /// Returns whether the API evicts a pod now. With `is_lifted`, operators have lifted their budgets.
    pub(super) fn allows(&self, pod: &PodState, is_lifted: bool) -> bool {
        self.asks_budget(pod, |budget| {
            budget.allows(pod.is_healthy()) || (is_lifted && budget.operator.is_some())
        })
    }

    /// Returns whether the API evicts a ready pod after its successor has become Ready.
    pub(super) fn allows_with_second_pod(&self, pod: PodId) -> bool {
        self.asks_budget(&self.pods[pod], BudgetState::allows_with_second_pod)
    }

    /// Returns the answer of a pod's budget. The API evicts no pod that has several.
    fn asks_budget(&self, pod: &PodState, allows: impl FnOnce(&BudgetState) -> bool) -> bool {
        let mut budgets = self.budgets_of(pod);
        match (budgets.next(), budgets.next()) {
            _ if pod.is_free => true,
            (None, _) => true,
            (Some(budget), None) => allows(budget),
            (Some(_), Some(_)) => false,
        }
    }

    fn budgets_of<'c>(&'c self, pod: &'c PodState) -> impl Iterator<Item = &'c BudgetState> {
        pod.budgets.iter().map(|budget| &self.budgets[*budget]).filter(|budget| !budget.change.is_deleted)
    }

    /// Returns how many pods the budget of a pod can spare. `None` if it has no budget, or if it may have to wait for other pods:
    /// because an operator may lift its budget, or because it must be near them.
    pub(super) fn spare(&self, pod: &PodState) -> Option<u32> {
        let spare = self.budgets_of(pod).map(BudgetState::spare).min()?;
        let follows_others =
            pod.demand.needs_neighbours() || self.budgets_of(pod).any(BudgetState::is_listed);
        (!follows_others && !self.workloads[pod.workload].is_bypassed).then_some(spare)
    }

    /// Returns whether a new pod starts before this one is evicted. `setting` is that of the drain.
    pub(super) fn surges(&self, pod: PodId, setting: bool) -> bool {
        let pod = &self.pods[pod];
        let workload = &self.workloads[pod.workload];
        workload.pods == 1 && !workload.is_stateful && !pod.is_followed && workload.controller.surges(setting)
    }

    /// Returns which webhooks answer now.
    pub(super) fn answering(&self) -> Vec<bool> {
        let is_healthy = |pod: &PodId| self.pods[*pod].is_healthy();
        self.servers.iter().map(|pods| pods.iter().any(is_healthy)).collect()
    }

    /// Returns which webhooks answered when the cluster was read.
    pub(super) fn answered(&self) -> Vec<bool> {
        self.webhooks.iter().map(|(_, servers)| !servers.is_empty()).collect()
    }

    /// Returns the webhook that prevents the creation of a pod because it does not answer.
    pub(super) fn silent_webhook(&self, id: PodId, answering: &[bool]) -> Option<&str> {
        let pod = &self.pods[id];
        for ((webhook, _), answers) in self.webhooks.iter().zip(answering) {
            if webhook.must_answer && !*answers && webhook.covers(&pod.namespace, Some(&*pod.labels)) {
                return Some(webhook.name.as_str());
            }
        }
        None
    }

    /// Returns the index of each webhook that new pods need, with the pods that answer it.
    pub(super) fn injectors(&self) -> impl Iterator<Item = (usize, &[PodId])> {
        let all = self.servers.iter().map(Vec::as_slice).enumerate();
        all.filter(|(index, _)| self.webhooks[*index].0.is_injector())
    }

    /// Returns whether one of these webhooks covers the replacement of a pod.
    pub(super) fn is_client(&self, injector: usize, id: PodId) -> bool {
        let pod = &self.pods[id];
        pod.is_replaced
            && !self.servers[injector].contains(&id)
            && self.webhooks[injector].0.covers(&pod.namespace, Some(&*pod.labels))
    }

    pub(super) fn webhook(&self, name: &str) -> Option<&Webhook> {
        self.webhooks.iter().map(|(webhook, _)| webhook).find(|webhook| webhook.name == name)
    }

    /// Continues as if a webhook were no longer required.
    pub(super) fn ignore_webhook(&mut self, name: &str) {
        for (webhook, _) in self.webhooks.iter_mut().filter(|(webhook, _)| webhook.name == name) {
            webhook.must_answer = false;
        }
    }
}

/// Returns those of some budgets that are not deleted.
pub(super) fn existing(all: &[BudgetState], budgets: &[BudgetId]) -> Vec<BudgetId> {
    budgets.iter().copied().filter(|budget| !all[*budget].change.is_deleted).collect()
}

/// Returns how many seconds a pod needed on its node until it was Ready, or `None` if this is unknown.
fn start_time(pod: &Pod) -> Option<u64> {
    if !api::is_ready(pod) {
        return None;
    }
    let since = |kind| Some(api::condition(pod, kind)?.last_transition_time.as_ref()?.0.as_second());
    let time = u64::try_from(since("Ready")? - since("PodScheduled")?).ok();
    // The condition has only the last time. It is probably not that of the start if the pod was Ready so late.
    time.filter(|seconds| *seconds <= LONGEST_START)
}
