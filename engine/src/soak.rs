//! The time between the canaries of an `each` and its other lanes. It is not a step, because only the run knows which lanes are
//! canaries. The driver works through it in parts, and each result is an event.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::event::Event;
use crate::plan::{Plan, ScopeId, StepId};
use crate::problem::Failure;

/// The progress of a soak, as the journal has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SoakReport {
    /// The `each`.
    pub scope: ScopeId,
    /// The phase that the soak has reached.
    pub phase: SoakPhase,
    /// The same for people.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The pods that kup is about to evict.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pods: Vec<ChosenPod>,
    /// The finished step of a canary at which all views show the failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<StepId>,
    /// Why the soak has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
}

/// The kind of a [`SoakReport`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SoakPhase {
    /// kup has chosen the pods to move. Until the soak starts, nodes can have the taint that steers them.
    Moving,
    /// The soak time begins.
    Started,
    /// The current part waits. An empty message ends the wait.
    Waiting,
    /// The current part has failed. A resumed run repeats it.
    Failed,
    /// The other lanes may begin.
    Passed,
}

/// A pod whose replacement should run on a canary. Its UID makes a repeated eviction harmless.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChosenPod {
    /// Its Deployment, as `NAMESPACE/KIND/NAME`.
    pub workload: String,
    /// Its name.
    pub name: String,
    /// Its UID.
    pub uid: String,
    /// Its node.
    pub node: String,
}

/// A part of a soak for the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SoakTask {
    /// The `each`.
    pub each: ScopeId,
    /// The last step of its canaries. The commands and warnings of the soak are recorded with it.
    pub step: StepId,
    /// The nodes that the canaries have changed.
    pub nodes: Vec<String>,
    /// The pods that [`SoakPart::Choose`] has chosen.
    pub pods: Vec<ChosenPod>,
    /// The work.
    pub part: SoakPart,
}

/// The parts of a soak, in their order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SoakPart {
    /// Choose the pods to move, among the workloads that the canaries have lost.
    Choose(BTreeSet<String>),
    /// Move them, and say what runs on the canaries.
    Start,
    /// Watch the cluster, and then repeat the node tests.
    Watch {
        /// The remaining soak time, in milliseconds.
        rest: u64,
        /// The node tests that the canaries have passed.
        tests: Vec<StepId>,
    },
}

impl SoakTask {
    /// Returns a report about this soak.
    pub fn report(&self, phase: SoakPhase, message: String) -> SoakReport {
        SoakReport { scope: self.each, phase, message, pods: Vec::new(), step: None, failure: None }
    }

    /// Returns the report that pauses the run.
    pub fn failed(&self, step: StepId, failure: Failure) -> SoakReport {
        let message = format!("the canary soak failed: {}", failure.message);
        let failure = Failure { pauses: true, ..failure };
        SoakReport { step: Some(step), failure: Some(failure), ..self.report(SoakPhase::Failed, message) }
    }
}

/// The state of one soak.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SoakState {
    /// The lanes that have counted as canaries.
    pub(crate) canaries: Vec<ScopeId>,
    /// `None` until the choice is made.
    pub(crate) pods: Option<Vec<ChosenPod>>,
    pub(crate) has_started: bool,
    pub(crate) has_passed: bool,
}

impl SoakState {
    fn begin_again(&mut self) {
        *self = SoakState { canaries: std::mem::take(&mut self.canaries), ..SoakState::default() };
    }
}

/// The soaks of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SoakNotes {
    pub(crate) by_each: BTreeMap<ScopeId, SoakState>,
    /// The workloads that the drain of each possible canary has evicted.
    pub(crate) evicted: BTreeMap<String, BTreeSet<String>>,
    /// The last report since the run was started or resumed.
    pub last: Option<SoakReport>,
}

impl SoakNotes {
    /// Returns whether nodes can have the taint that steers pods to a canary.
    pub fn may_steer(&self) -> bool {
        self.by_each.values().any(|soak| !soak.has_started && soak.pods.iter().flatten().next().is_some())
    }

    /// Adds an event of the run.
    pub(crate) fn add(&mut self, event: &Event) {
        match event {
            Event::CanarySoak(report) => self.reported(report),
            Event::WorkloadsNoted(noted) => {
                if let Some(before) = &noted.before {
                    self.evicted.entry(noted.node.clone()).or_default().extend(before.takes.keys().cloned());
                }
            }
            Event::RunResumed { .. } => self.last = None,
            _ => {}
        }
    }

    /// Records the end of a lane.
    pub(crate) fn lane_closed(&mut self, plan: &Plan, each: ScopeId, lane: ScopeId, is_canary: bool) {
        if is_canary {
            self.by_each.entry(each).or_default().canaries.push(lane);
        } else if plan.lane_of(each).is_none()
            && let Some(node) = plan.node_of(lane)
        {
            self.evicted.remove(node);
        }
    }

    /// Records that a lane starts a change. A canary that is changed again, as after its rollback, needs a new soak.
    pub(crate) fn lane_changed(&mut self, plan: &Plan, lane: ScopeId) {
        let soak = plan.each_of(lane).and_then(|each| self.by_each.get_mut(&each));
        if let Some(soak) = soak.filter(|soak| soak.has_started && soak.canaries.contains(&lane)) {
            soak.begin_again();
        }
    }

    /// Records that a user has excluded a lane. If it was a canary in its soak, returns the `each`, which needs another one.
    pub(crate) fn lane_excluded(&mut self, plan: &Plan, lane: ScopeId) -> Option<ScopeId> {
        let each = plan.each_of(lane)?;
        let soak = self.by_each.get_mut(&each)?;
        if !soak.has_started || soak.has_passed || !soak.canaries.contains(&lane) {
            return None;
        }
        soak.canaries.retain(|canary| *canary != lane);
        soak.begin_again();
        Some(each)
    }

    fn reported(&mut self, report: &SoakReport) {
        let soak = self.by_each.entry(report.scope).or_default();
        match report.phase {
            // A user can set `canary_pods` during a pause, so the soak can begin again.
            SoakPhase::Moving => {
                soak.pods = Some(report.pods.clone());
                soak.has_started = false;
                soak.has_passed = false;
            }
            SoakPhase::Started => soak.has_started = true,
            SoakPhase::Passed => soak.has_passed = true,
            SoakPhase::Waiting | SoakPhase::Failed => {}
        }
        self.last = Some(report.clone());
    }
}

impl Plan {
    /// Returns whether the run moves pods back to its canaries.
    pub fn moves_canary_pods(&self) -> bool {
        self.workloads.canary_pods
    }
}
