//! The pods of a cluster in the course of a run. The estimate of a plan gives it each step when that step begins, and learns when
//! a drain or a wait for workloads ends. So the duration of a run and its impact come from the same events.
//!
//! ```text
//!   drains.rs    what kup does                 stalls.rs    what blocks a drain, and how the timeline continues
//!   pods.rs      what the cluster does         records.rs   the forecast of each drain
//!   turns.rs     a run without a plan
//! ```
//!
//! All times are in milliseconds since the start of the run.

mod certainty;
mod drains;
mod injectors;
mod pods;
mod records;
mod stalls;
mod turns;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use dsl::program::VerbProperty;
use engine::claim::ClaimName;
use engine::plan::{Plan, Step, StepId};

use self::records::DrainRecord;
pub(super) use self::stalls::{BlockedPods, NO_TARGET};
use super::cluster::ForecastCluster;
use super::ids::{DrainId, NodeId, PodId, WorkloadIndex, index};
use super::{AvailabilityChange, DrainForecast, DrainStep, Pace, returned_node};
use crate::args::{HealthScope, KubeadmUpgradeArgs, VerbArgs, WaitHealthyArgs, WaitRolloutArgs};

/// How long Kubernetes needs to replace kube-proxy on one node. It takes one node at a time.
const PROXY_PER_NODE: u64 = 5_000;

/// A cluster while a run drains its nodes.
#[derive(Default)]
pub struct Timeline {
    cluster: ForecastCluster,
    pace: Pace,
    now: u64,
    /// The future changes, by their time and then in the order in which they were added.
    changes: BTreeMap<(u64, usize), TimelineEvent>,
    added: usize,
    workloads: Vec<WorkloadCounters>,
    /// The pods that have replaced evicted ones.
    new_pods: HashMap<PodId, NewPod>,
    /// The new pods that get their nodes at the end of this moment.
    created: Vec<PodId>,
    /// The new pods for which no node has room.
    unschedulable: Vec<PodId>,
    /// The workloads whose new pods have waited for room, each with one such pod and its old node.
    without_room: BTreeMap<WorkloadIndex, (PodId, NodeId)>,
    /// The preempted members of PDBs and StatefulSets, each with the pod that has taken its place, and the drained node.
    preempted: Vec<(PodId, PodId, NodeId)>,
    /// The new pods that a webhook refuses, because it does not answer.
    refused: Vec<PodId>,
    /// The steps that wait for pods, by their node.
    tasks: BTreeMap<NodeId, WaitingStep>,
    /// The step of the plan for each of these tasks.
    steps: HashMap<NodeId, StepId>,
    /// The nodes whose step may be able to continue now.
    due: BTreeSet<NodeId>,
    /// The nodes whose step looks again when another node is back.
    awaiting_room: BTreeSet<NodeId>,
    /// One record for each drain, in the order in which they have begun.
    records: Vec<DrainRecord>,
    /// The record of each node whose workloads have not recovered yet.
    last_records: HashMap<NodeId, DrainId>,
    /// The evicted pods, each after its time.
    evictions: Vec<(u64, PodId)>,
    /// The nodes whose lane is open, and whose drain has not begun, each with its ready pods by workload.
    expected: HashMap<NodeId, BTreeMap<WorkloadIndex, usize>>,
    /// The pods that were on each drained node, until its workloads have recovered.
    drained: HashMap<NodeId, Vec<PodId>>,
    /// The UIDs of the Jobs for which a drain has waited, each with the end of this wait.
    awaited_jobs: HashMap<String, u64>,
    /// When kube-proxy has its new version on all nodes.
    proxies_at: u64,
    /// When the last pod that is starting will be Ready, of those for which a run waits.
    all_ready_at: u64,
    /// The nodes whose task has just ended.
    ended: Vec<NodeId>,
    seen: TimelineEffects,
}

/// The effects of a timeline on the workloads.
#[derive(Clone, Debug, Default)]
pub struct TimelineEffects {
    /// The drains in the order in which they have begun. The pods that budgets block are only in `blocked`.
    pub(super) drains: Vec<DrainForecast>,
    pub(super) blocked: Vec<BlockedPods>,
    /// The drains and returns of nodes, in the order of the run.
    pub(super) availability_changes: Vec<AvailabilityChange>,
    /// One entry for each workload of the cluster.
    pub(super) workloads: Vec<WorkloadEffects>,
    /// The nodes at which the run pauses, by workload and cause.
    pub(super) pauses: BTreeMap<(WorkloadIndex, PauseCause), Vec<NodeId>>,
    /// The workloads that a preemption would harm, each with the one that needs the room.
    pub(super) preemptions: BTreeMap<WorkloadIndex, WorkloadIndex>,
    /// The workloads whose new pod has started before the old one was evicted.
    pub(super) surged: BTreeSet<WorkloadIndex>,
    /// The most nodes that were waiting for their drain, drained or recovering at the same time.
    pub(super) most_nodes: usize,
}

/// The effects on one workload.
#[derive(Clone, Debug, Default)]
pub(super) struct WorkloadEffects {
    /// The lowest number of ready pods.
    pub(super) lowest: usize,
    /// When it first had this number, and the node whose drain was the cause.
    pub(super) first: Option<(u64, NodeId)>,
    /// How long it had this number, in total.
    pub(super) lasts: u64,
    /// Whether it still lacks pods that find no node when the run ends.
    pub(super) stays_short: bool,
    /// Whether a pod could only restart after its node had returned.
    pub(super) until_back: bool,
    /// Whether a new pod has found no node.
    pub(super) lacks_room: bool,
    /// The most ready pods that it had on a node at its cordon.
    pub(super) most_on_node: usize,
    /// The same without pods that had moved there. Chance decides where they go.
    pub(super) most_unmoved: usize,
    /// The shortest timeout of the drains that have evicted its pods.
    pub(super) timeout: Option<DrainTimeout>,
}

/// The time limit of a drain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DrainTimeout {
    pub(super) ms: u64,
    pub(super) node: NodeId,
}

/// Why a run pauses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PauseCause {
    /// A disruption budget keeps a pod for longer than the timeout of the drain.
    Budget,
    /// A pod needs longer to stop than the timeout of the drain.
    SlowStop,
    /// A new pod finds no node.
    NoNode,
    /// Its node is back, but other pods have won the race for the room.
    Displaced,
    /// A new pod needs the drained node, and the playbook waits for it before the uncordon.
    EarlyWait,
    /// A new pod fits only by preempting one that this workload needs.
    Preempted,
    /// A disruption budget never releases a pod.
    Blocked,
    /// A workload has only one of its pods, and kup keeps this one.
    LastPod,
}

#[derive(Clone, Copy)]
enum TimelineEvent {
    /// The controller creates the pod that replaces an evicted one.
    Created(PodId),
    /// The scheduler looks for nodes for the pods that have just been created.
    Scheduled,
    Ready(PodId),
    /// The pod has been Ready for long enough to count.
    Steady(PodId),
    /// An evicted pod of this workload has ended.
    Ended(WorkloadIndex),
    /// The step of this node looks again.
    Look(NodeId),
}

/// The numbers of a workload, besides those that [`ForecastCluster`] has.
#[derive(Clone, Default)]
struct WorkloadCounters {
    /// The pods that are Ready, but not yet for long enough.
    settling: usize,
    starting: usize,
    unschedulable: usize,
    ending: usize,
    /// The ready pods on cordoned nodes.
    reserved: usize,
    /// The ready pods on nodes whose drain begins soon.
    expected: usize,
    /// How many ready pods each drained node takes.
    taken: BTreeMap<NodeId, usize>,
    changed_at: u64,
    /// Since when it has its lowest number of ready pods.
    lowest_since: Option<u64>,
    /// When one of its pods last became Ready.
    gained_at: Option<u64>,
    /// The nodes on which its budget keeps pods.
    held_on: BTreeSet<NodeId>,
    /// The nodes whose step looks again when these numbers change.
    waiting: BTreeSet<NodeId>,
}

index!(Vec<WorkloadCounters>, WorkloadIndex => WorkloadCounters);
index!(Vec<WorkloadEffects>, WorkloadIndex => WorkloadEffects);
index!(Vec<DrainRecord>, DrainId => DrainRecord);

#[derive(Clone, Copy, Default)]
struct NewPod {
    /// When it is Ready, while it is starting.
    ready_at: Option<u64>,
    /// When it counts, while it is settling.
    steady_at: Option<u64>,
    /// The eviction of the pod that it replaces.
    eviction: Option<Eviction>,
}

#[derive(Clone, Copy)]
struct Eviction {
    at: u64,
    record: DrainId,
}

/// A step that waits for pods.
struct WaitingStep {
    began: u64,
    /// `None` for the wait after the return of the node.
    drain: Option<Drain>,
    /// The workload for which it waits.
    awaited: Option<WorkloadIndex>,
    /// Set for a wait before the uncordon: the workload as `NAMESPACE/kind/NAME`, or an empty string for all workloads.
    early_wait: Option<String>,
}

impl WaitingStep {
    /// Returns the place of its drain among all drains. A recovery has none.
    fn place(&self) -> Option<DrainId> {
        self.drain.as_ref().map(|drain| drain.record)
    }
}

#[derive(Default)]
struct Drain {
    options: DrainStep,
    /// Its record.
    record: DrainId,
    is_cordoned: bool,
    /// When its wait for Jobs ends.
    jobs_end: u64,
    /// The pods that it has not evicted yet.
    pods: Vec<PodId>,
    wait: Option<DrainWait>,
    /// When its last round was.
    last_round: Option<u64>,
    /// When the last evicted pod has ended, and its workload.
    last_end: Option<(u64, WorkloadIndex)>,
    /// Since when its timeout runs. It does not run while kup itself waits for new pods.
    timed_since: Option<u64>,
    /// The node that must be back before this drain starts again, after it has given way.
    follows: Option<NodeId>,
}

/// The reason why a drain cannot evict its next pod yet.
#[derive(Clone, Copy)]
enum DrainWait {
    Budget { since: u64 },
    Workloads { since: u64 },
}

impl Timeline {
    /// Begins a run.
    pub(super) fn new(cluster: ForecastCluster, pace: Pace) -> Timeline {
        let seen = cluster
            .workloads
            .values()
            .map(|workload| WorkloadEffects { lowest: workload.need, ..WorkloadEffects::default() });
        let mut timeline = Timeline {
            workloads: vec![WorkloadCounters::default(); cluster.workloads.len()],
            seen: TimelineEffects { workloads: seen.collect(), ..TimelineEffects::default() },
            cluster,
            pace,
            ..Timeline::default()
        };

        for id in (0..timeline.cluster.pods.len()).map(PodId) {
            let pod = &timeline.cluster.pods[id];
            if pod.node.is_none() && pod.is_replaced {
                timeline.add_unschedulable(id);
            }
        }
        timeline.finish_jobs_early();
        timeline
    }

    /// Notes that the lane of a node has opened or closed.
    pub fn lane_changed(&mut self, node: &str, is_open: bool) {
        let Some(node) = self.cluster.placement.node(node) else { return };
        self.stop_expecting(node);
        if is_open {
            let pods =
                self.cluster.ready_by_workload(self.cluster.placement.nodes[node].pods.iter().copied());
            for (workload, ready) in &pods {
                self.workloads[*workload].expected += ready;
            }
            self.expected.insert(node, pods);
        }
    }

    fn stop_expecting(&mut self, node: NodeId) {
        for (workload, pods) in self.expected.remove(&node).unwrap_or_default() {
            self.workloads[workload].expected -= pods;
        }
    }

    /// Begins a step. Returns true if the pods decide when it ends; [`Timeline::advance`] then returns it.
    pub fn begin(&mut self, plan: &Plan, id: StepId) -> bool {
        let step = plan.step(id);
        let drained = if step.changes() { ClaimName::Drained.subject_in(&step.ensures) } else { None };
        let one = WaitRolloutArgs::of_step(step).map(|own| [own.namespace, own.kind, own.name].join("/"));
        let wait = one.or_else(|| step.has(VerbProperty::AwaitsWorkloads).then(String::new));
        let node = drained.or(step.recovered_node()).and_then(|name| self.cluster.placement.node(name));
        let node = node.or_else(|| wait.as_ref().and_then(|_| self.node_out_during(plan, id)));
        let Some(node) = node.filter(|node| !self.tasks.contains_key(node)) else { return false };

        self.steps.insert(node, id);
        if drained.is_some() {
            let leaves = self.cluster.placement.nodes[node].leaves;
            self.begin_drain(node, DrainStep { leaves, ..DrainStep::of(step) });
        } else {
            self.begin_recovery(node, wait);
        }
        true
    }

    /// Returns the drained node without which a wait must succeed. A conditional wait, or one outside a lane, counts at only one
    /// pace, so the plan only warns. That is the fast one, because a predicted pause shortens the estimate.
    fn node_out_during(&self, plan: &Plan, wait: StepId) -> Option<NodeId> {
        let is_out = |node: &NodeId| self.cluster.placement.nodes[*node].is_out;
        match plan.subject(wait) {
            Some(_) if plan.step(wait).maybe && self.pace != Pace::Fast => None,
            Some(lane) => self.cluster.placement.node(lane).filter(is_out),
            None if self.pace == Pace::Fast => self.drained.keys().copied().filter(is_out).min(),
            None => None,
        }
    }

    /// Adds the availability change, the record and the task for the drain of a node. The next look at the node starts its work.
    fn begin_drain(&mut self, node: NodeId, options: DrainStep) {
        let name = self.cluster.placement.name(node).to_string();
        let availability_change = AvailabilityChange {
            at: self.now,
            node: name.clone(),
            drain: Some(options.clone()),
            is_new: false,
        };
        self.seen.availability_changes.push(availability_change);

        let record = DrainId(self.records.len());
        self.last_records.insert(node, record);
        self.records.push(DrainRecord {
            forecast: DrainForecast {
                step: options.step.clone(),
                node: name,
                at: self.now,
                leaves: options.leaves,
                ..DrainForecast::default()
            },
            node,
            comes_back: self.cluster.placement.nodes[node].comes_back && !options.leaves,
            timeout: options.timeout,
            ..DrainRecord::default()
        });

        let drain = Some(Drain { options, record, ..Drain::default() });
        self.tasks.insert(node, WaitingStep { began: self.now, drain, awaited: None, early_wait: None });
        self.due.insert(node);

        // A node that waits here can get its turn sooner in the run, where pods land elsewhere.
        let waiting = self.tasks.keys().filter(|node| !self.drained.contains_key(node)).count();
        let busy = self.drained.len() + waiting;
        self.seen.most_nodes = self.seen.most_nodes.max(busy);
    }

    fn begin_recovery(&mut self, node: NodeId, early_wait: Option<String>) {
        self.tasks.insert(node, WaitingStep { began: self.now, drain: None, awaited: None, early_wait });
        self.due.insert(node);
    }

    /// Returns a node to service. A new node with the same name is not cordoned.
    fn return_node(&mut self, node: NodeId, is_new: bool) {
        let name = self.cluster.placement.name(node).to_string();
        self.seen.availability_changes.push(AvailabilityChange {
            at: self.now,
            node: name,
            drain: None,
            is_new,
        });
        self.cluster.placement.nodes[node].comes_back |= is_new;
        self.cluster.placement.nodes[node].is_absent = false;
        self.reopen(node);
    }

    /// Returns how long any other step waits for pods from now on.
    pub fn wait_of(&self, step: &Step) -> u64 {
        let node = step.node.as_deref().and_then(|node| self.cluster.placement.node(node));
        let until = if WaitHealthyArgs::of_step(step).is_some_and(|wait| wait.scope == HealthScope::Cluster) {
            self.proxies_at
        } else if step.has(VerbProperty::AwaitsWorkloads) {
            self.all_ready_at
        } else if step.has(VerbProperty::AwaitsPods) {
            let pods = node.and_then(|node| self.drained.get(&node)).into_iter().flatten();
            pods.filter_map(|pod| self.new_pods.get(pod)?.ready_at).max().unwrap_or(0)
        } else {
            0
        };
        until.saturating_sub(self.now)
    }

    /// Notes that a step has made its change.
    pub fn changed_by(&mut self, step: &Step) {
        if KubeadmUpgradeArgs::is_of(step) && ClaimName::ApiServer.is_in(&step.ensures) {
            let nodes = self.cluster.placement.nodes.len() as u64;
            self.proxies_at = self.now + self.pace.of_step(nodes * PROXY_PER_NODE);
        }

        let Some((name, is_new)) = returned_node(step) else { return };
        if let Some(node) = self.cluster.placement.node(name) {
            self.return_node(node, is_new);
        }
    }

    /// Returns when something happens next.
    pub fn next_change(&self) -> Option<u64> {
        let next = self.changes.first_key_value().map(|((at, _), _)| *at);
        if self.due.is_empty() { next } else { Some(self.now) }
    }

    /// Lets the time pass. Returns the steps that have ended.
    pub fn advance(&mut self, now: u64) -> Vec<StepId> {
        self.pass_until(now).iter().filter_map(|node| self.steps.remove(node)).collect()
    }

    /// Lets the time pass. Returns the nodes whose task has ended.
    fn pass_until(&mut self, now: u64) -> Vec<NodeId> {
        while let Some(entry) = self.changes.first_entry().filter(|entry| entry.key().0 <= now) {
            let ((at, _), change) = entry.remove_entry();
            self.now = at;
            self.apply(change);
        }
        self.now = now;

        while !self.due.is_empty() {
            // If drains compete for a budget, the one that has begun first asks first.
            let mut due = Vec::from_iter(self.due.iter().copied());
            due.sort_by_key(|node| self.tasks.get(node).map(WaitingStep::place));
            for node in due {
                self.due.remove(&node);
                self.look(node);
            }
        }
        std::mem::take(&mut self.ended)
    }

    /// Ends the run, and lets the last pods start.
    pub fn finish(mut self) -> TimelineEffects {
        while let Some(at) = self.next_change() {
            self.pass_until(at);
        }

        self.note_tight_fits();
        self.seen.drains = self.conclude_drains();
        for (workload, seen) in self.workloads.iter().zip(&mut self.seen.workloads) {
            seen.lasts += workload.lowest_since.map_or(0, |since| self.now - since);
            seen.stays_short = workload.lowest_since.is_some();
        }
        self.seen
    }

    fn schedule(&mut self, after: u64, change: TimelineEvent) {
        self.added += 1;
        self.changes.insert((self.now + after, self.added), change);
    }
}
