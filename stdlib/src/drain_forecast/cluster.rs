//! The pods of a cluster with their budgets, nodes and applications. The state is built from the objects of the API, and changes
//! while the drains are forecast.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use indexmap::IndexMap;
use k8s_openapi::api::core::v1::{Node, NodeSelector, ObjectReference, Pod, PodSpec, VolumeNodeAffinity};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::ObjectMeta;
use serde::Deserialize;

use super::budget::BudgetState;
use super::placement::{Demand, Placement};
use crate::api;
use crate::applications::{annotations, startup_allowance};
use crate::node::drain::claims;
use crate::node::drain::filters::{AllowedEvictions, PodAction, verdict};
use crate::node::drain::pods::DrainedPod;
use crate::scheduling::budget_index::BudgetIndex;
use crate::scheduling::webhooks::Webhook;

/// The longest start of a pod that is believed, in seconds.
const LONGEST_START: u64 = 7200;

/// The objects that a forecast needs besides the pods.
#[derive(Default)]
pub(super) struct Objects {
    pub(super) nodes: Vec<Node>,
    pub(super) budgets: Vec<PodDisruptionBudget>,
    /// The `namespace/name` of all DaemonSets.
    pub(super) daemon_sets: BTreeSet<String>,
    pub(super) volumes: Vec<api::Spec<VolumeSpec>>,
    /// The webhooks without which no pod can be created, each with the `namespace/name` of the pods that answer.
    pub(super) webhooks: Vec<(Webhook, Vec<String>)>,
    /// The names of all webhooks, if kup may read them.
    pub(super) webhook_names: Option<Vec<String>>,
}

/// The parts of a PersistentVolume that a forecast needs.
#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct VolumeSpec {
    claim_ref: Option<ObjectReference>,
    access_modes: Option<Vec<String>>,
    node_affinity: Option<VolumeNodeAffinity>,
}

/// A cluster whose drains can be forecast.
#[derive(Clone, Default)]
pub struct Cluster {
    pub(super) placement: Placement,
    pub(super) pods: Vec<PodState>,
    pub(super) budgets: Vec<BudgetState>,
    budget_index: BudgetIndex,
    /// The applications by the UID of their controller.
    pub(super) apps: IndexMap<String, App>,
    daemon_sets: BTreeSet<String>,
    volumes: HashMap<(String, String), Volume>,
    webhooks: Vec<(Webhook, Vec<String>)>,
    webhook_names: Option<Vec<String>>,
    /// The pods that answer webhooks, by the index of the webhook.
    servers: Vec<Vec<usize>>,
}

/// A pod, reduced to what matters for drains.
#[derive(Clone)]
pub(super) struct PodState {
    /// The namespace and the name.
    pub(super) name: String,
    namespace: String,
    /// Most pods of a controller share them.
    labels: Labels,
    pub(super) app: usize,
    /// Its node. A pod that waits for a node has none.
    pub(super) node: Option<usize>,
    pub(super) demand: Demand,
    /// The budgets that select it.
    pub(super) budgets: Vec<usize>,
    /// Whether it is Ready while it has a node, after its start.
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
}

/// The labels of a pod. Most pods of a controller share them.
type Labels = Arc<BTreeMap<String, String>>;

/// The pods of one controller.
#[derive(Clone, Default)]
pub(super) struct App {
    /// The namespace and the name of the workload.
    pub(super) name: String,
    /// The name that a run has for the workload: `NAMESPACE/KIND/NAME`. Empty for a pod without a controller.
    pub(super) workload: String,
    /// How many pods its controller wants, if kup knows this.
    pub(super) wanted: Option<usize>,
    /// Whether it wants several pods and has only one that is Ready, which a run does not evict.
    pub(super) has_last_pod: bool,
    /// Whether its pods end by themselves.
    pub(super) is_job: bool,
    /// Whether its pods have an identity: they belong to a StatefulSet or to an operator.
    pub(super) is_stateful: bool,
    pub(super) pods: usize,
    pub(super) ready: usize,
    /// How many pods were Ready when the cluster was read.
    pub(super) need: usize,
    /// Whether its controller starts its pods again on other nodes.
    pub(super) moves: bool,
    /// Whether its pods have the annotation with which a run does not wait for them.
    pub(super) is_ignored: bool,
    /// Whether a run waits for its pods.
    pub(super) is_awaited: bool,
    pub(super) has_budget: bool,
    /// Whether a new pod starts before its only one is evicted.
    pub(super) surges: bool,
    /// How many seconds a pod needs until it is Ready, as measured with the fastest one.
    pub(super) start: Option<u64>,
    /// How long its startup probes let a pod start, in milliseconds.
    pub(super) start_allowed: u64,
    /// Its `minReadySeconds`, in milliseconds.
    pub(super) min_ready: u64,
    /// The longest grace period of its pods, in seconds.
    pub(super) grace: u64,
    /// Whether a rule, a volume or their size keeps its pods from meeting on a node.
    pub(super) is_apart: bool,
    /// The labels of its last pod, and the budgets that select them. Most pods of a controller have the same labels.
    selected: Option<(Labels, Vec<usize>)>,
}

/// The volume of a claim.
#[derive(Clone)]
struct Volume {
    /// The nodes that can use it. Without a selector, all of them can.
    nodes: Option<NodeSelector>,
    /// Whether pods on several nodes can use it at the same time.
    is_shared: bool,
}

impl PodState {
    /// Returns whether it is Ready now.
    pub(super) fn is_healthy(&self) -> bool {
        self.is_ready && self.node.is_some() && !self.is_starting
    }

    /// Returns whether a budget counts it as healthy while it has a node, after its start.
    pub(super) fn counts_for(&self, budget: usize) -> bool {
        self.is_ready && self.budgets.contains(&budget)
    }
}

impl Cluster {
    /// Creates a cluster without pods.
    pub(super) fn new(objects: Objects) -> Cluster {
        let Objects { nodes, budgets, daemon_sets, volumes, webhooks, webhook_names } = objects;
        Cluster {
            placement: Placement::new(nodes),
            daemon_sets,
            volumes: volumes.into_iter().filter_map(volume).collect(),
            webhooks,
            webhook_names,
            budget_index: BudgetIndex::new(&budgets),
            budgets: budgets.into_iter().map(BudgetState::new).collect(),
            ..Cluster::default()
        }
    }

    /// Adds a pod. A finished pod needs nothing, and can always be evicted.
    pub(super) fn add(&mut self, pod: Pod) {
        let Some(spec) = pod.spec.as_ref().filter(|_| !api::is_finished(&pod)) else { return };
        let name = api::full_name(&pod.metadata);
        let namespace = api::namespace(&pod.metadata).to_string();
        let owner = api::controller(&pod.metadata);
        let is_ending = pod.metadata.deletion_timestamp.is_some();
        let app = self.app(&name, &pod.metadata, owner);
        let state = &mut self.apps[app];
        state.pods += usize::from(!is_ending);
        state.start = state.start.into_iter().chain(start_time(&pod)).min();
        let (labels, mut budgets) = self.selection(app, &namespace, &pod.metadata);
        if is_ending {
            budgets.clear();
        }
        for budget in &budgets {
            self.budgets[*budget].add(app, &pod);
        }
        self.describe_app(app, &pod, spec, !budgets.is_empty());
        let drained = DrainedPod::from(&pod);
        let claims = claims(&drained);
        let volumes: Vec<&Volume> = claims.iter().filter_map(|claim| self.volumes.get(claim)).collect();
        let reachable: Vec<&NodeSelector> =
            volumes.iter().filter_map(|volume| volume.nodes.as_ref()).collect();
        let is_alone = volumes.iter().any(|volume| !volume.is_shared);
        let demand = self.placement.demand(app, &namespace, &labels, spec, &reachable);
        let verdict = |emptydir, unmanaged| {
            verdict(&drained, &self.daemon_sets, AllowedEvictions { emptydir, unmanaged })
        };
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        let node = spec.node_name.as_deref().and_then(|node| self.placement.node(node));
        self.pods.push(PodState {
            app,
            node,
            demand,
            budgets,
            is_ready: api::is_ready(&pod),
            is_starting: false,
            is_free: is_ending || phase == Some("Pending"),
            is_replaced: owner.is_some() && !is_ending,
            is_followed: is_alone || owner.is_some_and(|owner| owner.kind == "StatefulSet"),
            stays: matches!(verdict(true, true), PodAction::Stay),
            refusals: [verdict(false, true).refusal(), verdict(true, false).refusal()],
            grace: spec.termination_grace_period_seconds.and_then(|s| u64::try_from(s).ok()).unwrap_or(30),
            name,
            namespace,
            labels,
        });
    }

    /// Adds what a pod shows about its application.
    fn describe_app(&mut self, app: usize, pod: &Pod, spec: &PodSpec, has_budget: bool) {
        let owner = api::controller(&pod.metadata);
        let ends = matches!(spec.restart_policy.as_deref(), Some("Never" | "OnFailure"));
        let state = &mut self.apps[app];
        state.has_budget |= has_budget;
        state.start_allowed = startup_allowance(pod).as_millis() as u64;
        state.is_ignored |= annotations::ignores(api::annotation(&pod.metadata, annotations::HEALTH));
        state.moves =
            !ends && owner.is_some_and(|owner| !matches!(owner.kind.as_str(), "DaemonSet" | "Node" | "Job"));
    }

    /// Returns the labels of a pod, and the budgets that select them. They are often those of the application's last pod.
    fn selection(&mut self, app: usize, namespace: &str, metadata: &ObjectMeta) -> (Labels, Vec<usize>) {
        let none = BTreeMap::new();
        let labels = metadata.labels.as_ref().unwrap_or(&none);
        let last = &mut self.apps[app].selected;
        last.take_if(|(known, _)| **known != *labels);
        let select = || {
            let mut budgets = self.budget_index.candidates(namespace, Some(labels));
            budgets.retain(|budget| self.budgets[*budget].selects(labels));
            (Arc::new(labels.clone()), budgets)
        };
        last.get_or_insert_with(select).clone()
    }

    /// Returns how many pods a drain of this node evicts now.
    pub(super) fn leaving(&self, node: &str) -> usize {
        let node = self.placement.node(node);
        self.pods.iter().filter(|pod| node.is_some() && pod.node == node && !pod.stays).count()
    }

    /// Returns the application of a pod.
    fn app(&mut self, pod: &str, metadata: &ObjectMeta, owner: Option<&OwnerReference>) -> usize {
        let known = owner.map_or(pod, |owner| owner.uid.as_str());
        if let Some(app) = self.apps.get_index_of(known) {
            return app;
        }
        let hash = api::label(metadata, "pod-template-hash").unwrap_or_default();
        let name = owner.map_or(pod.to_string(), |owner| {
            // The ReplicaSet of a Deployment has the hash in its name.
            let deployment = owner.name.strip_suffix(&format!("-{hash}")).filter(|_| !hash.is_empty());
            format!("{}/{}", api::namespace(metadata), deployment.unwrap_or(&owner.name))
        });
        let kind = owner.map(|owner| owner.kind.as_str());
        let is_stateful = !matches!(kind, None | Some("ReplicaSet" | "ReplicationController"));
        let workload = crate::workload::Workload::of(metadata).to_string();
        let app = App { name, workload, is_job: kind == Some("Job"), is_stateful, ..App::default() };
        self.apps.insert_full(known.to_string(), app).0
    }

    /// Connects the pods with their nodes, budgets and webhooks. All pods must have been added.
    pub(super) fn connect(&mut self) {
        for pod in &mut self.pods {
            self.placement.connect(&mut pod.demand, &pod.namespace, &pod.labels);
            let app = &mut self.apps[pod.app];
            app.grace = app.grace.max(pod.grace);
            app.is_apart = self.placement.keeps_apart(&pod.demand, pod.node);
        }
        for pod in 0..self.pods.len() {
            if let Some(node) = self.pods[pod].node.take() {
                self.join(pod, node);
            }
        }
        // A pod that waits for a node will be Ready there if others of its application are.
        for pod in self.pods.iter_mut().filter(|pod| pod.node.is_none()) {
            pod.is_ready = pod.is_replaced && self.apps[pod.app].ready > 0;
        }
        self.apps.values_mut().for_each(|app| app.need = app.ready);
        for budget in &mut self.budgets {
            budget.conclude(
                budget.apps.iter().all(|app| self.apps[*app].pods < 2),
                self.webhook_names.as_deref(),
            );
        }
        if !self.webhooks.is_empty() {
            let known: HashMap<&str, usize> =
                self.pods.iter().enumerate().map(|(id, pod)| (pod.name.as_str(), id)).collect();
            let id = |name: &String| known.get(name.as_str()).copied();
            let servers = self.webhooks.iter().map(|(_, names)| names.iter().filter_map(id).collect());
            self.servers = servers.collect();
        }
    }

    /// Puts a pod on a node.
    pub(super) fn join(&mut self, id: usize, node: usize) {
        let pod = &mut self.pods[id];
        pod.node = Some(node);
        self.placement.put(id, &pod.demand, node);
        self.count(id, 1);
    }

    /// Puts a new pod on a node, where it is not Ready yet.
    pub(super) fn start(&mut self, id: usize, node: usize) {
        self.pods[id].is_starting = true;
        self.join(id, node);
    }

    /// Lets a pod be Ready that has started, if it is still on a node.
    pub(super) fn end_start(&mut self, id: usize) {
        if std::mem::take(&mut self.pods[id].is_starting) {
            self.count(id, 1);
        }
    }

    /// Changes how many Ready pods its application and its budgets have, if it is Ready.
    fn count(&mut self, id: usize, change: i32) {
        let pod = &self.pods[id];
        if pod.is_healthy() {
            let ready = &mut self.apps[pod.app].ready;
            *ready = ready.saturating_add_signed(change as isize);
            pod.budgets.iter().for_each(|budget| self.budgets[*budget].healthy += change);
        }
    }

    /// Takes a pod from its node.
    pub(super) fn leave(&mut self, id: usize) {
        self.count(id, -1);
        self.pods[id].is_starting = false;
        self.move_away(id);
    }

    /// Takes a pod from its node that continues to run somewhere else, where no drain reaches it.
    pub(super) fn move_away(&mut self, id: usize) {
        let pod = &mut self.pods[id];
        if let Some(node) = pod.node.take() {
            self.placement.take(id, &pod.demand, node);
        }
    }

    /// Evicts a pod if the API allows it now. `asks` is true if no drain can continue otherwise. Operators then lift their budgets,
    /// and a pod that waits for its round leaves, because its replacement cannot start.
    pub(super) fn evict(&mut self, id: usize, asks: bool) -> bool {
        let is_allowed = self.allows(&self.pods[id], asks) && (asks || !self.awaits_round(id));
        if is_allowed {
            self.leave(id);
        }
        is_allowed
    }

    pub(super) fn allows(&self, pod: &PodState, asks: bool) -> bool {
        match existing(&self.budgets, &pod.budgets)[..] {
            _ if pod.is_free => true,
            [] => true,
            [budget] => {
                let budget = &self.budgets[budget];
                budget.allows(pod.is_healthy()) || (asks && budget.operator.is_some())
            }
            _ => false,
        }
    }

    /// Returns which webhooks answer now.
    pub(super) fn answering(&self) -> Vec<bool> {
        let is_healthy = |pod: &usize| self.pods[*pod].is_healthy();
        self.servers.iter().map(|pods| pods.iter().any(is_healthy)).collect()
    }

    /// Returns which webhooks answered when the cluster was read.
    pub(super) fn answered(&self) -> Vec<bool> {
        self.webhooks.iter().map(|(_, servers)| !servers.is_empty()).collect()
    }

    /// Returns the webhook that prevents the creation of a pod because it does not answer.
    pub(super) fn silent_webhook(&self, id: usize, answering: &[bool]) -> Option<&str> {
        let pod = &self.pods[id];
        let silent = self.webhooks.iter().zip(answering);
        let mut silent = silent.filter(|((webhook, _), answers)| webhook.must_answer && !**answers);
        let is_called = |webhook: &Webhook| webhook.covers(&pod.namespace, Some(&*pod.labels));
        silent.find(|((webhook, _), _)| is_called(webhook)).map(|((webhook, _), _)| webhook.name.as_str())
    }

    /// Continues as if a webhook were no longer required.
    pub(super) fn ignore_webhook(&mut self, name: &str) {
        for (webhook, _) in self.webhooks.iter_mut().filter(|(webhook, _)| webhook.name == name) {
            webhook.must_answer = false;
        }
    }
}

/// Returns those of some budgets that are not deleted.
pub(super) fn existing(all: &[BudgetState], budgets: &[usize]) -> Vec<usize> {
    budgets.iter().copied().filter(|budget| !all[*budget].change.is_deleted).collect()
}

/// Returns a volume by the namespace and the name of its claim.
fn volume(volume: api::Spec<VolumeSpec>) -> Option<((String, String), Volume)> {
    let spec = volume.spec?;
    let claim = spec.claim_ref?;
    let is_shared = spec.access_modes.iter().flatten().any(|mode| mode.ends_with("Many"));
    let nodes = spec.node_affinity.and_then(|affinity| affinity.required);
    Some(((claim.namespace?, claim.name?), Volume { nodes, is_shared }))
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
