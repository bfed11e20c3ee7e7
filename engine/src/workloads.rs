//! The workloads of a cluster during a run: the settings for them, and how healthy they were before each
//! drain. The notes follow from the journal, so a resumed run compares with the same numbers.

use std::collections::{BTreeMap, BTreeSet};

use dsl::value::Value;
use serde::{Deserialize, Serialize};

use crate::claim::ClaimName;
use crate::downtime_totals::{MeasuredState, Measurement};
use crate::event::Event;
use crate::plan::{Plan, StepId};
use crate::workload_history::{ChangeTime, RunChanges, WorkloadHistory};

/// The kind of finding for something that has not recovered from a drain.
pub const NOT_RECOVERED: &str = "not-recovered";

/// The label with which the service controller and MetalLB send no traffic to a node. MetalLB ignores its value.
/// kubernetes/cloud-provider: controllers/service/controller.go; metallb/metallb: speaker/layer2_controller.go
pub const NO_TRAFFIC: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// The settings of a run for its workloads. `std/node` describes them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkloadSettings {
    /// Whether the run only reports what has not recovered, and does not wait for it.
    pub only_warns: bool,
    /// How long a workload may make no progress, in milliseconds.
    pub recovery_timeout: u64,
    /// The text of the user's file with gates for operators.
    pub gates: String,
    /// The addresses that the run measures.
    pub urls: Vec<String>,
    /// How long each of them may fail, in milliseconds.
    pub max_downtime: Option<u64>,
    /// The same for the API.
    pub max_api_downtime: Option<u64>,
    /// Whether the run compares the cluster with its baseline.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub checkpoints: bool,
    /// Whether the run moves pods back to its canaries.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub canary_pods: bool,
    /// The values that attachments give to some nodes.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub of_nodes: BTreeMap<String, NodeSettings>,
}

/// The settings of a node that replace those of the run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeSettings {
    /// Its own [`WorkloadSettings::only_warns`].
    pub only_warns: Option<bool>,
    /// Its own [`WorkloadSettings::recovery_timeout`].
    pub recovery_timeout: Option<u64>,
}

impl NodeSettings {
    /// Gives a value to a setting that has none. Returns whether the setting has this value now.
    pub(crate) fn set_once(&mut self, name: &str, value: &Value) -> bool {
        let new = WorkloadSettings::new(|wanted| (wanted == name).then_some(value));
        if name == "health" {
            *self.only_warns.get_or_insert(new.only_warns) == new.only_warns
        } else {
            *self.recovery_timeout.get_or_insert(new.recovery_timeout) == new.recovery_timeout
        }
    }
}

impl WorkloadSettings {
    /// Returns whether the run does not wait for the workloads of a node.
    pub fn only_warns_at(&self, node: &str) -> bool {
        self.of_nodes.get(node).and_then(|own| own.only_warns).unwrap_or(self.only_warns)
    }

    /// Returns how long a workload may make no progress while a node waits for it, in milliseconds.
    pub fn recovery_timeout_at(&self, node: &str) -> u64 {
        self.of_nodes.get(node).and_then(|own| own.recovery_timeout).unwrap_or(self.recovery_timeout)
    }

    /// Removes the own values of nodes that are stricter than a new value of the run. A user changes it to end a pause, and the
    /// pause can be at such a node.
    pub(crate) fn relax_nodes(&mut self, old: &WorkloadSettings) {
        for own in self.of_nodes.values_mut() {
            if self.only_warns && !old.only_warns {
                own.only_warns = None;
            }
            if self.recovery_timeout != old.recovery_timeout {
                own.recovery_timeout = own.recovery_timeout.filter(|time| *time > self.recovery_timeout);
            }
        }
    }

    /// Reads the settings by their names. The caller adds the text of the gates, because the engine reads no files.
    pub(crate) fn new<'v>(value: impl Fn(&str) -> Option<&'v Value>) -> WorkloadSettings {
        let duration = |name| if let Some(Value::Duration(ms)) = value(name) { Some(*ms) } else { None };
        let urls = if let Some(Value::List(urls)) = value("url") { urls.as_slice() } else { &[] };
        WorkloadSettings {
            only_warns: matches!(value("health"), Some(Value::Word(word)) if word == "warn"),
            recovery_timeout: duration("recovery_timeout").unwrap_or_default(),
            gates: String::new(),
            urls: urls.iter().map(Value::to_string).collect(),
            max_downtime: duration("max_downtime"),
            max_api_downtime: duration("max_api_downtime"),
            checkpoints: true,
            canary_pods: value("canary_pods") == Some(&Value::Bool(true)),
            of_nodes: BTreeMap::new(),
        }
    }
}

/// The room on the nodes, according to the forecast of a plan. A workload has the name `NAMESPACE/KIND/NAME`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedRoom {
    /// The total resource requests of each workload's pods.
    pub usage: BTreeMap<String, ResourceUsage>,
    /// The lowest number of ready pods that the plan announced for each workload while its new pods find no node.
    pub lowest: BTreeMap<String, u32>,
}

/// The requested CPU and memory, and the number of some pods, in thousandths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ResourceUsage(pub [i64; 3]);

impl ResourceUsage {
    /// Adds that of other pods.
    pub fn add(&mut self, other: ResourceUsage) {
        self.0 = std::array::from_fn(|resource| self.0[resource].saturating_add(other.0[resource]));
    }

    /// Returns by how much it exceeds an earlier one, if any of its parts does.
    pub fn beyond(self, earlier: ResourceUsage) -> Option<ResourceUsage> {
        let growth = std::array::from_fn(|resource| self.0[resource].saturating_sub(earlier.0[resource]));
        growth.iter().any(|amount| *amount > 0).then_some(ResourceUsage(growth))
    }
}

/// The replica count of a workload before the run took its pods.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaCount {
    /// The number of its ready pods.
    pub ready: u32,
    /// The number of pods that its controller wanted.
    pub wanted: u32,
    /// Whether a person has accepted that a drain evicts its last ready pod.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_stop: bool,
}

impl ReplicaCount {
    /// Returns how many of the ready pods remain if the controller wants this number now. A scale-down can remove any of them.
    pub fn kept(self, wanted: u32) -> u32 {
        self.ready.saturating_sub(self.wanted.saturating_sub(wanted))
    }
}

/// All workloads of a cluster, as `record workloads` has counted them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkloadBaseline {
    /// The folder of its file, as the playbook names it. A run can have several.
    pub folder: String,
    /// When they were counted, in RFC 3339.
    pub at: String,
    /// The Deployments, DaemonSets and StatefulSets.
    pub workloads: BTreeMap<String, ReplicaCount>,
}

/// The problems of an operator's object, each with its size. A larger one is worse.
pub type GateProblems = BTreeMap<String, u64>;

/// A node before its drain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeNote {
    /// The number of ready pods that the drain takes from each workload.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub takes: BTreeMap<String, u32>,
    /// The number of pods that these workloads lacked for other reasons than drains.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub lacked: BTreeMap<String, u32>,
    /// The DaemonSets and static pods that were ready on the node.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub stay: BTreeSet<String>,
    /// The conditions that were `True`, other than `Ready`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub conditions: BTreeSet<String>,
    /// The keys of its taints.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub taints: BTreeSet<String>,
    /// The objects of operators that depend on the node.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub objects: BTreeSet<String>,
    /// The labels and annotations that the drain adds for load balancers and autoscalers.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub marks: BTreeSet<String>,
    /// The Jobs, and the pods without a controller, that the drain ends. The run does not wait for them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub ends: BTreeSet<String>,
    /// Whether the node is in service again.
    #[serde(skip)]
    pub is_back: bool,
    /// Whether a step of the user has failed since the drain began. No further pod leaves the node until the lane continues.
    #[serde(skip)]
    pub has_failed: bool,
}

/// Whether a drained node is in the load balancers of Services.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TrafficState {
    /// kup labels it with [`NO_TRAFFIC`] until its uncordon.
    Excluded,
    /// It stays in them, because no other node can serve this Service.
    NeededBy(String),
    /// It stays in them, because kup may not label it.
    Unmanaged,
}

/// New notes, as the journal has them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NewWorkloadNotes {
    /// The node that is drained next, or whose workloads the run waits for. Empty for a step of the whole cluster.
    pub node: String,
    /// That node before its drain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<NodeNote>,
    /// The workloads that are counted for the first time, or again.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub counts: BTreeMap<String, ReplicaCount>,
    /// The same for the objects of operators.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub objects: BTreeMap<String, GateProblems>,
    /// All workloads, for the last wait of the run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub baseline: Option<WorkloadBaseline>,
    /// Whether the node is in the load balancers from now on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub traffic: Option<TrafficState>,
    /// The workloads whose history has changed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub history: BTreeMap<String, WorkloadHistory>,
    /// The revisions of all workloads before the run's first change.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub revisions: BTreeMap<String, Vec<String>>,
    /// The Job or other owner of each pod that its drain has evicted before the end of its work.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lost_jobs: Vec<String>,
    /// The UIDs of the Jobs for which its drain has waited in vain.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub outlasted_jobs: BTreeSet<String>,
    /// When the run has changed the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changed: Option<ChangeTime>,
}

/// All notes of a run. A workload or an object has the name `NAMESPACE/KIND/NAME`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WorkloadNotes {
    /// The workloads whose pods the run has taken.
    pub counts: BTreeMap<String, ReplicaCount>,
    /// The objects of operators, with the problems that they had before the run took one of their nodes.
    pub objects: BTreeMap<String, GateProblems>,
    /// The nodes from the start of their drain until their workloads have recovered.
    pub nodes: BTreeMap<String, NodeNote>,
    /// The workloads and objects whose state a person has accepted. Each leaves this set when it is counted again.
    pub accepted: BTreeSet<String>,
    /// All that a person has accepted so far, each with its count before the first time. The default stands for no count.
    pub before_accepting: BTreeMap<String, ReplicaCount>,
    /// The baselines by their folder.
    pub baselines: BTreeMap<String, WorkloadBaseline>,
    /// How many pods of each workload the drains have taken from nodes that were then left out.
    pub excluded: BTreeMap<String, u32>,
    /// The nodes that the run has left out.
    pub excluded_nodes: BTreeSet<String>,
    /// The [`NodeNote::marks`] that these nodes keep while they are cordoned.
    pub excluded_marks: BTreeMap<String, BTreeSet<String>>,
    /// The workloads that had pods on a node with `health=warn`, each with this node. The last wait does not wait for them either.
    pub unawaited: BTreeMap<String, String>,
    /// The noted nodes on which no work has begun since their turn came, for example because a law holds their drain.
    pub unused_turns: BTreeSet<String>,
    /// The workloads that had no ready pod when this process of the run last saw them.
    pub down: BTreeSet<String>,
    /// The workloads whose pods an undone drain had evicted from each node. The next drain can begin before they are back.
    pub evicted_earlier: BTreeMap<String, BTreeSet<String>>,
    /// The UIDs of the Jobs for which a drain has waited in vain. No other drain waits for them.
    pub outlasted_jobs: BTreeSet<String>,
    /// Whether a rollback of the whole run has started. It can return the nodes that were left out.
    pub goes_back: bool,
    /// The last decision for each node that was in a load balancer before its drain.
    pub traffic: BTreeMap<String, TrafficState>,
    /// The workloads that have had an incident.
    pub history: BTreeMap<String, WorkloadHistory>,
    /// The revisions of all workloads before the run's first change.
    pub revisions: BTreeMap<String, Vec<String>>,
    /// The changes that the run has made.
    pub changes: RunChanges,
}

impl WorkloadNotes {
    /// Adds an event of the run. Returns the nodes whose notes have changed.
    pub fn add(&mut self, plan: &Plan, event: &Event) -> Vec<String> {
        self.changes.add(plan, event);
        match event {
            // A drain that has not begun has no undo, so its pods would stay reserved, and hold up the drains of the rollback.
            Event::RollbackStarted { .. }
            | Event::StageRollbackStarted { .. }
            | Event::NodeRollbackStarted { .. } => {
                self.goes_back |= matches!(event, Event::RollbackStarted { .. });
                let unused = std::mem::take(&mut self.unused_turns);
                self.nodes.retain(|node, _| !unused.contains(node));
                unused.into_iter().collect()
            }
            // An undo can drain a node too, and the journal has only its end.
            Event::WorkFound { step, .. } | Event::UndoDone { step } | Event::UndoFailed { step, .. } => {
                let drained = ClaimName::Drained.subjects_in(&plan.step(*step).ensures);
                for node in plan.nodes_of(*step).chain(drained) {
                    self.unused_turns.remove(node);
                }
                Vec::from_iter(self.change_note(plan, event).map(str::to_string))
            }
            _ => Vec::from_iter(self.change_note(plan, event).map(str::to_string)),
        }
    }

    /// Adds an event that changes the note of at most one node, and returns this node.
    fn change_note<'e>(&mut self, plan: &'e Plan, event: &'e Event) -> Option<&'e str> {
        match event {
            Event::WorkloadsNoted(noted) => {
                self.accepted
                    .retain(|name| !noted.counts.contains_key(name) && !noted.objects.contains_key(name));
                self.counts.extend(noted.counts.clone());
                self.objects.extend(noted.objects.clone());
                self.history.extend(noted.history.clone());
                self.revisions.extend(noted.revisions.clone());
                self.outlasted_jobs.extend(noted.outlasted_jobs.clone());
                if let Some(baseline) = &noted.baseline {
                    self.baselines.entry(baseline.folder.clone()).or_insert_with(|| baseline.clone());
                }
                if let Some(traffic) = &noted.traffic {
                    self.set_traffic(&noted.node, traffic);
                }

                let before = noted.before.as_ref()?;
                let own = plan.workloads.of_nodes.get(&noted.node);
                if own.is_some_and(|own| own.only_warns == Some(true)) {
                    self.unawaited.extend(before.takes.keys().map(|name| (name.clone(), noted.node.clone())));
                }
                if self.nodes.insert(noted.node.clone(), before.clone()).is_none() {
                    self.unused_turns.insert(noted.node.clone());
                }
                Some(&noted.node)
            }
            Event::Measured(Measurement { of, state, .. }) => {
                if matches!(
                    state,
                    MeasuredState::Low { ready: 0, .. } | MeasuredState::Short { ready: 0, .. }
                ) {
                    self.down.insert(of.clone());
                } else {
                    self.down.remove(of);
                }
                None
            }
            // A drain that the user has written continues.
            Event::WorkFound { step, .. } => {
                let node = plan.subject(*step)?;
                std::mem::take(&mut self.nodes.get_mut(node)?.has_failed).then_some(node)
            }
            Event::RunResumed { .. } => {
                self.down.clear();
                None
            }
            Event::RunStarted => {
                for accepted in &plan.accepted {
                    self.accept(&accepted.finding);
                }
                None
            }
            Event::FindingAccepted(accepted) => {
                self.accept(&accepted.finding);
                None
            }
            Event::StepDone { step, .. } => match returned_node(plan, *step) {
                Some(node) => {
                    self.nodes.get_mut(node)?.is_back = true;
                    Some(node)
                }
                None => self.forget(plan.step(*step).recovered_node()?),
            },
            Event::StepSkipped { step, .. } => self.forget(plan.step(*step).recovered_node()?),
            // The run may continue with other nodes, and a retry waits for a new turn.
            Event::StepFailed { step, .. } => {
                let drained = ClaimName::Drained.subject_in(&plan.step(*step).ensures);
                if let Some(node) = drained.filter(|node| self.unused_turns.contains(*node)) {
                    return self.forget(node);
                }
                let node = plan.subject(*step).filter(|_| plan.step(*step).is_custom())?;
                self.nodes.get_mut(node)?.has_failed = true;
                Some(node)
            }
            Event::UndoDone { step } => {
                let node = ClaimName::Drained.subject_in(&plan.step(*step).ensures)?;
                if let Some(note) = self.nodes.get(node) {
                    let evicted = self.evicted_earlier.entry(node.to_string()).or_default();
                    evicted.extend(note.takes.keys().cloned());
                }
                self.forget(node)
            }
            Event::NodeExcluded { node, .. } => {
                self.excluded_nodes.insert(node.clone());
                let note = self.nodes.get(node)?;
                if !note.is_back {
                    self.excluded_marks.insert(node.clone(), note.marks.clone());
                }
                for (name, pods) in &note.takes {
                    *self.excluded.entry(name.clone()).or_default() += pods;
                }
                self.forget(node)
            }
            _ => None,
        }
    }

    fn set_traffic(&mut self, node: &str, traffic: &TrafficState) {
        self.traffic.insert(node.to_string(), traffic.clone());

        let Some(note) = self.nodes.get_mut(node) else { return };
        if *traffic == TrafficState::Excluded {
            note.marks.insert(NO_TRAFFIC.to_string());
        } else {
            note.marks.remove(NO_TRAFFIC);
        }
    }

    fn accept(&mut self, finding: &str) {
        if let Some((NOT_RECOVERED, place)) = finding.split_once('@') {
            let count = self.counts.get(place).copied().unwrap_or_default();
            self.before_accepting.entry(place.to_string()).or_insert(count);
            self.accepted.insert(place.to_string());
        }
    }

    fn forget<'n>(&mut self, node: &'n str) -> Option<&'n str> {
        self.unused_turns.remove(node);
        self.nodes.remove(node).map(|_| node)
    }
}

/// Returns the drained node that a step returns to service, or deletes.
pub fn returned_node(plan: &Plan, step: StepId) -> Option<&str> {
    ClaimName::Drained.subject_in(&plan.step(step).ends)
}
