//! Records the incidents of each workload during a run, and the changes of the run. Together they show whose trouble it is. Both
//! follow from the journal, so a resumed run does not take its own damage for an old problem.

use std::collections::{BTreeMap, BTreeSet};

use dsl::program::VerbKind;
use serde::{Deserialize, Serialize};

use crate::checkpoint::is_change;
use crate::event::Event;
use crate::plan::{Plan, StepId, service};
use crate::workloads::returned_node;

/// The incidents of one workload.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkloadHistory {
    /// The pods that were exiting regularly before the run's first change, and their successors.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub flapping: BTreeSet<String>,
    /// How these pods exited, each way with its shortest uptime in seconds.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub habits: BTreeMap<ExitKind, u64>,
    /// Whether most of its pods had a habit, so that any pod may have it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_habit_shared: bool,
    /// Whether its containers regularly exited with 0 before the run, as a CI runner does after each job.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub completes: bool,
    /// The revision that someone else is rolling out, until one of its pods has proven that it works.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollout: Option<String>,
    /// For how many seconds a pod of this revision has stayed Ready.
    #[serde(skip_serializing_if = "crate::default_fields::omits")]
    pub proven: u64,
    /// Whether it has exited on an unchanged node while the run had taken the API or another workload down.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_client: bool,
    /// How many pods something else has evicted since the workload was last complete.
    #[serde(skip_serializing_if = "crate::default_fields::omits")]
    pub evicted: u32,
    /// The other pods that have crashed after they were Ready.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub crashes: BTreeMap<String, PodCrashes>,
    /// Its latest trouble that is not a regression.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unrelated: Option<UnrelatedCause>,
}

impl WorkloadHistory {
    /// Returns whether a pod has crashed outside an outage.
    pub fn has_crashed(&self) -> bool {
        self.crashes.values().any(|crashes| crashes.count > 0)
    }

    /// Returns whether the revision before a rollout has failed repeatedly, and only on changed nodes. The rollout then excuses
    /// nothing: it may be a repair that has failed. An exit in an outage counts if the pod has also crashed outside it.
    pub fn had_regressed(&self) -> bool {
        let mut old = self.crashes.values().filter(|one| one.count > 0 && !one.in_rollout);
        let exits: u32 = old.clone().map(|one| one.count + u32::from(one.in_outage)).sum();
        exits > 1 && old.all(|one| one.on_changed_node)
    }
}

/// How a container has exited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExitKind {
    /// With code 0. Many programs do this when their liveness probe kills them.
    Success,
    /// It has exceeded its memory limit.
    OutOfMemory,
    /// The runtime has lost it, as in a reboot.
    Lost,
    /// In any other way.
    #[default]
    Error,
}

/// When the run has changed a node, in seconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeTime {
    /// The start of the first change.
    pub began: i64,
    /// The node's return to service.
    pub ended: i64,
}

/// The crashes of one pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PodCrashes {
    /// Its node.
    pub node: String,
    /// Whether kup had changed this node.
    pub on_changed_node: bool,
    /// How often it has crashed in a row. Exits that may have another cause, such as an outage, do not count.
    pub count: u32,
    /// How often its kubelet has restarted it during the run.
    #[serde(skip_serializing_if = "crate::default_fields::omits")]
    pub restarts: u32,
    /// Whether it has exited while the run had taken another workload down.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub in_outage: bool,
    /// Whether it belongs to a rollout that kup did not start.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub in_rollout: bool,
    /// When it first crashed, in seconds since the Unix epoch.
    #[serde(skip_serializing_if = "crate::default_fields::omits")]
    pub since: i64,
    /// When it crashed before the last time.
    #[serde(skip_serializing_if = "crate::default_fields::omits")]
    pub previous: i64,
    /// When it last crashed.
    pub at: i64,
    /// How many seconds it had run by then.
    pub uptime: u64,
    /// How long the cause has needed at most, if that differs: since the change of its node, or in an earlier crash.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub survived: Option<u64>,
    /// The container, its exit code and the reason.
    pub exit: String,
}

/// Why a workload's trouble is not a regression.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UnrelatedCause {
    /// It lacked these pods in the cluster baseline.
    AlreadyDegraded,
    /// It was crashing before the run.
    Flapping,
    /// Someone else has changed its pod template.
    Rollout,
    /// A kubelet, the scheduler or another client has evicted its pods.
    Evicted,
    /// A pod that kup has not moved lacks its image, a Secret or a ConfigMap.
    CannotStart,
    /// It restarted while the API was down.
    ApiOutage,
    /// It restarted while the run had taken another workload down.
    WorkloadOutage,
    /// A user has accepted its crash loop.
    Accepted,
}

impl UnrelatedCause {
    /// Returns whether the run has taken away something that the workload may need.
    pub(crate) fn is_outage(self) -> bool {
        matches!(self, UnrelatedCause::ApiOutage | UnrelatedCause::WorkloadOutage)
    }

    /// Describes the workload in a few words.
    pub fn text(self) -> &'static str {
        match self {
            UnrelatedCause::AlreadyDegraded => "already degraded before the run",
            UnrelatedCause::Flapping => "already crashing before the run",
            UnrelatedCause::Rollout => "a rollout that kup did not start",
            UnrelatedCause::Evicted => "evicted by something other than kup",
            UnrelatedCause::CannotStart => "missing image or configuration on an unchanged node",
            UnrelatedCause::ApiOutage => "restarted while the API was down",
            UnrelatedCause::WorkloadOutage => "restarted while kup was moving another workload",
            UnrelatedCause::Accepted => "its crashes were accepted",
        }
    }
}

/// The changes that a run has made so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunChanges {
    /// Whether the first change has begun.
    pub has_begun: bool,
    /// The nodes in the middle of a change, where restarts are expected.
    pub changing: BTreeSet<String>,
    /// The nodes that have returned to service after a change.
    pub changed: BTreeSet<String>,
    /// When it has changed them, if it was watching the pods.
    pub times: BTreeMap<String, ChangeTime>,
    /// Whether it has upgraded an API server, which can break a pod on any node.
    pub has_new_server: bool,
    /// Whether it replaces nodes with new ones.
    pub replaces_nodes: bool,
    /// Whether it has applied a manifest or a chart, or has edited an API object.
    pub edits_objects: bool,
    /// Where it has run the user's own steps. `None` is the local machine.
    pub custom_hosts: BTreeSet<Option<String>>,
    /// The workloads whose pods it has evicted.
    pub drained: BTreeSet<String>,
    /// The places at which a step has failed, including workloads.
    pub failed: BTreeSet<String>,
    /// Whether a rollback is under way.
    pub is_undoing: bool,
}

impl RunChanges {
    /// Adds an event of the run.
    pub(crate) fn add(&mut self, plan: &Plan, event: &Event) {
        match event {
            Event::WorkFound { step, .. } => self.begin(plan, *step),
            Event::StepDone { step, .. } if plan.lane_node(plan.step(*step).scope).is_none() => {
                self.finish(plan.step(*step).changed_node());
            }
            Event::StepDone { step, .. } => self.finish(returned_node(plan, *step)),
            Event::ScopeClosed { scope } => self.finish(plan.node_of(*scope)),
            Event::WorkloadsNoted(noted) => {
                self.drained.extend(noted.before.iter().flat_map(|note| note.takes.keys().cloned()));
                self.times.extend(noted.changed.map(|time| (noted.node.clone(), time)));
            }
            Event::StepFailed { failure, .. } => {
                self.failed.extend(failure.findings.iter().flat_map(|finding| finding.places.clone()));
            }
            Event::NodeRollbackStarted { node, .. } => {
                self.changed.remove(node);
                self.changing.remove(node);
                self.is_undoing = true;
            }
            Event::RollbackStarted { .. }
            | Event::StageRollbackStarted { .. }
            | Event::StepRollbackStarted { .. } => self.is_undoing = true,
            _ => {}
        }
    }

    fn begin(&mut self, plan: &Plan, id: StepId) {
        let step = plan.step(id);
        self.is_undoing = false;
        if step.is_custom() {
            self.custom_hosts.insert(step.node.clone());
        }
        if matches!(step.kind, VerbKind::Recovery | VerbKind::Soak) {
            self.finish(plan.subject(id));
        }
        if !is_change(step) {
            return;
        }

        self.has_begun = true;
        self.has_new_server |= service::upgraded_server(step).is_some();
        self.replaces_nodes |= step.upgraded_group().or(service::deleted(step)).is_some();
        self.edits_objects |= step.kind == VerbKind::Object;
        if !step.prepares {
            self.changing.extend(step.changed_node().map(str::to_string));
        }
    }

    fn finish(&mut self, node: Option<&str>) {
        self.changed.extend(node.and_then(|node| self.changing.take(node)));
    }
}
