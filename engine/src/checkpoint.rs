//! The cluster baseline of a run, and the changes since its last checkpoint. The notes follow from the journal, so a resumed run
//! compares with the same facts.

use std::collections::{BTreeMap, BTreeSet};

use dsl::program::{Effect, VerbKind};
use serde::{Deserialize, Serialize};

use crate::event::Event;
use crate::node_test::NodeTestFacts;
use crate::plan::{Gate, Plan, ScopeId, Step, StepId, Undo, service};
use crate::problem::Finding;

/// The group of facts with the workloads. Each value begins with the number of Ready pods.
pub const WORKLOAD: &str = "workload";

/// The baseline or a passed checkpoint, as the journal has it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CheckpointRecord {
    /// The facts before the run's first change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub baseline: Option<NodeTestFacts>,
    /// Whether the baseline includes facts that an earlier run has lost.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub inherited: bool,
    /// The facts that replace those of the baseline, after a completed rollout.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub updated: NodeTestFacts,
}

/// The checkpoint state of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CheckpointNotes {
    /// The facts that must still hold.
    pub baseline: Option<NodeTestFacts>,
    /// Whether no checkpoint has passed since an earlier run found a regression.
    pub inherited: bool,
    /// Whether the first change has begun.
    pub has_begun: bool,
    /// The changes since the last passed checkpoint.
    pub unchecked: BTreeSet<StepId>,
    /// The findings with which checkpoints have failed since then.
    pub regressed: Vec<Finding>,
    /// The add-ons that no other change has followed. They stay suspect after a checkpoint, because their effect can be delayed.
    pub addons: BTreeSet<StepId>,
    /// Whether the run has gone on without a pause since it took the baseline.
    pub(crate) is_fresh: bool,
    /// Whether the run has waited for an approval or a canary soak since the last passed checkpoint.
    pub(crate) is_stale: bool,
    /// The nodes that the run has cordoned, stopped or deleted.
    pub(crate) out_of_service: BTreeSet<String>,
    /// The canaries of each `each`: its first lanes with a change.
    canaries: BTreeMap<ScopeId, BTreeSet<ScopeId>>,
    /// The last change of a canary, until a checkpoint passes.
    pub(crate) unchecked_canary: Option<StepId>,
    /// The `each` blocks whose canaries have changed, until their soak is over.
    soaking: BTreeSet<ScopeId>,
    /// The number of opened lanes of each `each`.
    pub(crate) opened: BTreeMap<ScopeId, usize>,
    /// The soaks that have begun, each with whether only its checkpoint is left.
    soaks: BTreeMap<StepId, bool>,
}

impl CheckpointNotes {
    /// Adds an event of the run.
    pub(crate) fn add(&mut self, plan: &Plan, event: &Event) {
        self.follow_service(plan, event);
        match event {
            Event::ClusterChecked(checked) => self.checked(checked),
            Event::WorkFound { step, .. } if is_change(plan.step(*step)) => self.changed(plan, *step),
            Event::WorkFound { step, .. } if plan.step(*step).kind == VerbKind::Soak => {
                self.soaks.entry(*step).or_default();
            }
            Event::StepFailed { step, failure, .. } => {
                if failure.is_regression {
                    self.regressed.extend(failure.findings.iter().cloned());
                }
                if let Some(is_over) = self.soaks.get_mut(step) {
                    *is_over |= failure.pauses;
                }
            }
            Event::CanarySoak(report) => {
                if let Some(failure) = report.failure.as_ref().filter(|failure| failure.is_regression) {
                    self.regressed.extend(failure.findings.iter().cloned());
                }
            }
            Event::StepDone { step, .. } => {
                self.soaks.remove(step);
            }
            Event::UndoDone { step } => {
                self.addons.remove(step);
            }
            Event::ScopeOpened { scope } => {
                if let Some(each) = plan.each_of(*scope) {
                    *self.opened.entry(each).or_default() += 1;
                    if !self.needs_canary(plan, each) && self.soaking.remove(&each) {
                        self.is_stale = true;
                    }
                }
            }
            // An approval in each lane would make the cost grow with workloads times nodes.
            Event::ApprovalGiven { gate, .. } if self.has_begun && !is_in_lane(plan, *gate) => {
                self.is_stale = true
            }
            Event::NodeExcluded { node, .. } => {
                for lanes in self.canaries.values_mut() {
                    lanes.retain(|lane| plan.node_of(*lane) != Some(node.as_str()));
                }
            }
            Event::RunPaused { .. } | Event::WindowAwaited { .. } => self.is_fresh = false,
            _ => {}
        }
    }

    /// Returns whether a soak has run to its end, and then failed its checkpoint. It must not begin again.
    pub fn has_soaked(&self, step: StepId) -> bool {
        self.soaks.get(&step) == Some(&true)
    }

    fn checked(&mut self, checked: &CheckpointRecord) {
        self.inherited = checked.inherited;
        self.unchecked.clear();
        self.regressed.clear();
        self.unchecked_canary = None;
        self.is_stale = false;

        if checked.baseline.is_some() {
            self.baseline.clone_from(&checked.baseline);
            self.is_fresh = true;
        }
        if let Some(baseline) = &mut self.baseline {
            for (group, values) in &checked.updated {
                baseline.entry(group.clone()).or_default().extend(values.clone());
            }
        }
    }

    fn changed(&mut self, plan: &Plan, step: StepId) {
        self.has_begun = true;
        if self.unchecked.is_empty() || !is_addon(plan, step) {
            self.addons.clear();
        }
        if is_addon(plan, step) {
            self.addons.insert(step);
        }
        if self.baseline.is_none() {
            return;
        }

        self.unchecked.insert(step);
        if let Some((each, lane)) = self.canary_lane(plan, step) {
            self.canaries.entry(each).or_default().insert(lane);
            self.unchecked_canary = Some(step);
            if plan.lanes(each).is_some_and(|lanes| lanes.soak > 0) {
                self.soaking.insert(each);
            }
        }
    }

    /// Returns the `each` and the lane of a step, if this lane is a canary or becomes one with its first change.
    pub(crate) fn canary_lane(&self, plan: &Plan, step: StepId) -> Option<(ScopeId, ScopeId)> {
        let lane = plan.outer_lane(plan.step(step).scope)?;
        let each = plan.each_of(lane)?;
        let is_known = self.canaries.get(&each).is_some_and(|lanes| lanes.contains(&lane));
        if is_known || self.needs_canary(plan, each) { Some((each, lane)) } else { None }
    }

    fn needs_canary(&self, plan: &Plan, each: ScopeId) -> bool {
        let known = self.canaries.get(&each).map_or(0, BTreeSet::len);
        plan.lanes(each).is_some_and(|lanes| known < lanes.canary)
    }

    fn follow_service(&mut self, plan: &Plan, event: &Event) {
        let back = match event {
            Event::WorkFound { step, .. } => {
                self.out_of_service.extend(taken_out(plan.step(*step)).map(str::to_string));
                // A wait for workloads ends with a checkpoint, so its node must already count as back.
                brought_back(plan.step(*step))
            }
            Event::StepDone { step, .. } | Event::StepSkipped { step, .. } => brought_back(plan.step(*step)),
            Event::UndoDone { step } => taken_out(plan.step(*step)),
            Event::NodeExcluded { node, .. } => Some(node.as_str()),
            _ => None,
        };
        if let Some(node) = back {
            self.out_of_service.remove(node);
        }
    }
}

/// Returns whether a step can change how the cluster works.
pub(crate) fn is_change(step: &Step) -> bool {
    let upgrades = service::upgraded_server(step).or(step.upgraded_group()).is_some();
    (step.touches_cluster() && !step.only_downloads()) || (step.can_change() && upgrades)
}

/// Returns whether a step applies a manifest or a chart, or edits an API object, outside of any node's turn.
pub fn is_addon(plan: &Plan, id: StepId) -> bool {
    let step = plan.step(id);
    step.kind == VerbKind::Object && step.undo == Undo::Itself && node_in_turn(plan, id).is_none()
}

/// Returns the step after an add-on, if it waits for the same file or release.
pub fn rollout_wait(plan: &Plan, addon: StepId) -> Option<StepId> {
    let next = plan.steps.get(addon.0 as usize + 1)?;
    let is_its_wait = next.effect == Effect::Reads && next.args.first() == plan.step(addon).args.first();
    is_its_wait.then_some(StepId(addon.0 + 1))
}

fn is_in_lane(plan: &Plan, gate: Gate) -> bool {
    let scope = match gate {
        Gate::Step(step) => plan.step(step).scope,
        Gate::Scope(scope) => scope,
    };
    plan.outer_lane(scope).is_some()
}

fn taken_out(step: &Step) -> Option<&str> {
    service::kept_out(step).or(service::stopped(step))
}

fn brought_back(step: &Step) -> Option<&str> {
    // The pods of a deleted node can need its replacement, which comes before the wait for workloads.
    if service::deleted(step).is_some() {
        return None;
    }
    service::returned(step).or(service::started(step)).or(step.recovered_node())
}

/// Returns the node whose turn a step belongs to, even if it runs elsewhere.
pub fn node_in_turn(plan: &Plan, id: StepId) -> Option<&str> {
    let step = plan.step(id);
    plan.outer_lane(step.scope).and_then(|lane| plan.node_of(lane)).or(step.node.as_deref())
}
