//! The state of a run's nodes before their first change. `try node` compares each node with this. The notes follow from
//! the journal, so a resumed run compares with the same facts.

use std::collections::{BTreeMap, BTreeSet};

use dsl::program::{ArgumentRole, VerbKind};
use dsl::value::Value;
use serde::{Deserialize, Serialize};

use crate::checkpoint::CheckpointNotes;
use crate::claim::ClaimName;
use crate::default_fields::omits;
use crate::event::Event;
use crate::plan::{ExpectedWork, Plan, Step, StepId, service};

/// The facts of a node: the value of each name in each group, such as the limits of its pods. A group that kup could not read is
/// missing. The standard library knows their meaning.
pub type NodeTestFacts = BTreeMap<String, BTreeMap<String, String>>;

/// The group with the result of each test. A test that could not run is missing.
pub const TEST: &str = "test";
/// The result of a test that has passed.
pub const OK: &str = "ok";

/// The result of a test, as the journal has it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeTestRecord {
    /// The node. For the test before a provider replaces the nodes of a group, it is this group.
    pub node: String,
    /// Its facts, if this is the test before its first change, or adds to that test.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<NodeTestFacts>,
    /// The differences after the change, except those that an earlier node has shown.
    #[serde(skip_serializing_if = "omits")]
    pub differences: Vec<String>,
    /// The tests that kup could not run, each with the reason.
    #[serde(skip_serializing_if = "omits")]
    pub untested: Vec<String>,
    /// The regressions of this node that a user has accepted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accepted: Vec<String>,
}

/// A node before its first change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeBaseline {
    /// Its facts.
    pub facts: NodeTestFacts,
    /// Whether a person has had the time to edit its settings: the run has stopped between the change and the test.
    pub may_be_edited: bool,
    /// Whether a change of the node has begun since.
    pub has_begun: bool,
    /// Whether the node has failed its test.
    pub has_failed: bool,
}

/// All notes of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeTestNotes {
    /// The nodes from their first test until they pass the second one.
    pub before: BTreeMap<String, NodeBaseline>,
    /// The same for the whole cluster.
    pub cluster: CheckpointNotes,
    /// The nodes that have passed their second test.
    pub passed: BTreeSet<String>,
    /// The differences that the run has shown.
    pub shown: BTreeSet<String>,
    /// The nodes that are back in service although they failed their test, because workloads were down.
    pub returned: BTreeSet<String>,
    /// The nodes that were excluded after a failed test, until the run starts more work. A later uncordon means a repair.
    pub to_cordon: BTreeSet<String>,
    /// The nodes on which pods worked in a failed test. A change or a pause makes this result outdated.
    pub(crate) pods_work: BTreeSet<String>,
    /// The last test that has started on each node, until the node passes.
    last_tests: BTreeMap<String, StepId>,
    excluded: BTreeSet<String>,
    /// The baselines of the nodes that have passed, for the test after the undo of the user's changes.
    for_rollback: BTreeMap<String, NodeTestFacts>,
    /// The nodes that have this baseline again, until they are uncordoned.
    restored: BTreeSet<String>,
    /// The baselines for the test at the end of a canary soak.
    pub for_soak: BTreeMap<String, NodeBaseline>,
    /// The user's steps in `when` blocks that the run has skipped. They have asked for no change.
    pub untaken: BTreeSet<StepId>,
}

impl NodeTestNotes {
    /// Returns whether a node is between its two tests, or was left out.
    pub fn is_changing(&self, node: &str) -> bool {
        self.before.contains_key(node) || self.excluded.contains(node)
    }

    /// Returns whether the last test of a node guards its uncordon. Other tests, as in `std/validate`, only read.
    pub fn guards_uncordon(&self, plan: &Plan, node: &str) -> bool {
        let Some(test) = self.last_tests.get(node) else { return false };
        let mut later = plan.steps.iter().skip(test.0 as usize);
        let next = later.find(|step| service::kept_out(step).or(service::returned(step)) == Some(node));
        next.is_some_and(|step| {
            service::returned(step).is_some() && !matches!(step.work, ExpectedWork::NotNeeded(_))
        })
    }

    /// Adds an event of the run.
    pub fn add(&mut self, plan: &Plan, event: &Event) {
        self.cluster.add(plan, event);
        self.follow_failures(plan, event);

        match event {
            Event::NodeTested(tested) => {
                self.shown.extend(tested.differences.iter().cloned());
                if let Some(facts) = &tested.before {
                    self.before.entry(tested.node.clone()).or_default().facts = facts.clone();
                }
            }

            Event::StepSkipped { step, .. } if plan.step(*step).maybe && plan.step(*step).is_custom() => {
                self.untaken.insert(*step);
            }
            Event::WorkFound { step, .. } => {
                self.untaken.remove(step);
                let changed = plan.step(*step).changed_node().or(plan.step(*step).upgraded_group());
                if let Some(before) = changed.and_then(|node| self.before.get_mut(node)) {
                    before.has_begun = true;
                }
            }
            Event::StepDone { step, .. } => self.step_done(plan, *step),

            Event::UndoStarted { step, .. } => {
                if let Some(node) = service::kept_out(plan.step(*step))
                    && let Some(facts) = self.for_rollback.get(node)
                    && !self.before.contains_key(node)
                {
                    let before = NodeBaseline {
                        facts: facts.clone(),
                        may_be_edited: true,
                        has_begun: true,
                        has_failed: false,
                    };
                    self.before.insert(node.to_string(), before);
                    self.restored.insert(node.to_string());
                }
            }
            Event::UndoDone { step } => {
                if let Some(node) = service::kept_out(plan.step(*step))
                    && self.restored.remove(node)
                {
                    self.before.remove(node);
                }
            }

            // A rollback can still return a node that was left out, and tests it first.
            Event::StepSkipped { step, .. } => {
                if let Some(node) =
                    plan.step(*step).tested_node().filter(|node| !self.excluded.contains(*node))
                {
                    self.before.remove(node);
                }
            }
            Event::StepFailed { step, .. } => {
                let tested = plan.step(*step).tested_node();
                if let Some(node) = tested {
                    let before = self.before.entry(node.to_string()).or_default();
                    before.has_begun = true;
                    before.has_failed = true;
                }
            }

            Event::NodeExcluded { node, .. } => drop(self.excluded.insert(node.clone())),
            // The wait can take days, so a node that is still unchanged is tested again afterwards.
            Event::WindowAwaited { .. } => self.before.retain(|_, before| before.has_begun),
            Event::RunResumed { .. } => {
                self.before.retain(|_, before| before.has_begun);
                for before in self.before.values_mut() {
                    before.may_be_edited |= !before.has_failed;
                }
            }
            _ => {}
        }
    }

    /// Records what becomes of the nodes that fail their test.
    fn follow_failures(&mut self, plan: &Plan, event: &Event) {
        match event {
            Event::AttemptStarted { step, .. } => {
                if let Some(node) = plan.step(*step).tested_node() {
                    self.last_tests.insert(node.to_string(), *step);
                    self.pods_work.remove(node);
                    self.returned.remove(node);
                }
            }
            Event::StepFailed { step, failure, .. } | Event::UndoRetried { step, failure, .. }
                if failure.pods_work =>
            {
                self.pods_work.extend(plan.step(*step).node.clone());
            }
            Event::WorkFound { step, .. } => {
                self.to_cordon.clear();
                if let Some(node) = service::kept_out(plan.step(*step)) {
                    self.returned.remove(node);
                }
            }
            Event::UndoStarted { step, .. } => {
                if let Some(node) = &plan.step(*step).node
                    && !plan.takes_out(*step)
                {
                    self.pods_work.remove(node);
                }
            }
            Event::UndoDone { step } | Event::UndoFailed { step, .. } => {
                let Some(node) = service::kept_out(plan.step(*step)) else { return };
                if matches!(event, Event::UndoDone { .. }) && self.pods_work.contains(node) {
                    self.returned.insert(node.to_string());
                } else {
                    self.returned.remove(node);
                }
            }
            // The node has passed, which can also happen in a rollback.
            Event::NodeTested(tested) if tested.before.is_none() => {
                self.pods_work.remove(&tested.node);
                self.last_tests.remove(&tested.node);
            }
            Event::NodeExcluded { node, .. } => {
                let has_failed = self.before.get(node).is_some_and(|before| before.has_failed);
                if has_failed && !self.returned.contains(node) && self.guards_uncordon(plan, node) {
                    self.to_cordon.insert(node.clone());
                }
            }
            Event::RunResumed { .. } => self.pods_work.clear(),
            _ => {}
        }
    }

    fn step_done(&mut self, plan: &Plan, id: StepId) {
        let step = plan.step(id);
        if let Some(node) = step.tested_node() {
            if let Some(before) = self.before.get(node).filter(|before| !before.facts.is_empty())
                && plan.around(step.scope).filter_map(|scope| plan.lanes(scope)).any(|lanes| lanes.soak > 0)
            {
                self.for_soak.insert(node.to_string(), NodeBaseline { has_failed: false, ..before.clone() });
            }
            if let Some(before) = self.before.remove(node)
                && plan.steps_beside(id).any(|other| plan.needs_replay(other))
            {
                self.for_rollback.entry(node.to_string()).or_insert(before.facts);
            }
            self.passed.insert(node.to_string());
        }
        // Another machine can join under this name.
        if let Some(node) = ClaimName::Deleted.subject_in(&step.ensures) {
            self.before.remove(node);
        }
    }
}

impl Step {
    /// Returns the node that the step tests.
    pub fn tested_node(&self) -> Option<&str> {
        self.node.as_deref().filter(|_| self.kind == VerbKind::NodeTest)
    }

    /// Returns whether the step is a test that `turn_off` leaves out.
    pub fn is_turned_off(&self) -> bool {
        self.kind == VerbKind::NodeTest && self.arg(ArgumentRole::Tests) == Some(&Value::Bool(false))
    }

    /// Returns the node that the step changes, unless it only downloads, or returns the node to service.
    pub fn changed_node(&self) -> Option<&str> {
        if self.only_downloads() || !(self.prepares || self.uses_preparations()) {
            return None;
        }
        ClaimName::Changed.subject_in(&self.ensures)
    }
}
