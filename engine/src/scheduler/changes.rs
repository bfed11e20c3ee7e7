//! The changes of a run that matter to its later steps: the nodes that it has changed or removed, and those on which
//! steps of the user had work. This follows from the journal, so it is the same after a crash.

use std::collections::{BTreeMap, BTreeSet};

use dsl::program::Effect;

use super::Scheduler;
use crate::check;
use crate::claim::{ANY, ClaimName};
use crate::event::Event;
use crate::plan::{Plan, Step, StepId};

/// The changes of a run.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ChangesOfRun {
    /// The first step that has changed each node.
    first: BTreeMap<String, StepId>,
    /// The number of steps of the user that had work.
    count: u32,
    /// That number at the last such step on each node.
    own: BTreeMap<String, u32>,
    /// That number when a step that waits after changes of any node last ended, by the text of the step.
    awaited: BTreeMap<String, u32>,
    /// The nodes that the run has removed from etcd or from the cluster, and that have not joined again.
    removed: BTreeSet<String>,
}

impl ChangesOfRun {
    /// Adds an event of the run.
    pub(super) fn add(&mut self, plan: &Plan, event: &Event) {
        // A step that has found work may change its node from now on.
        if let Event::WorkFound { step, before, .. } = event {
            let spares_node = plan.step(*step).only_downloads() || check::is_outside_of_node(before);
            if !spares_node && !plan.around_finished_lanes.contains(step) {
                for node in ClaimName::Changed.subjects_in(&plan.step(*step).ensures) {
                    self.first.entry(node.to_string()).or_insert(*step);
                }
            }
            if let Some(node) = changed_by_user(plan, *step) {
                self.count += 1;
                self.own.insert(node.to_string(), self.count);
            }
        }

        let Event::StepDone { step, .. } = event else { return };
        let step = plan.step(*step);
        // A step that waits after changes of any node has now seen all changes of the user so far.
        if self.count > 0 && follows_change_of(step, ANY) {
            self.awaited.insert(step.text.clone(), self.count);
        }

        // A change that follows the deletion of a node lets it join again.
        if step.changes() {
            for node in ClaimName::Deleted.subjects_in(&step.follows) {
                self.removed.remove(node);
            }
        }
        let departures = step.ensures.iter().filter(|claim| claim.name.is_departure());
        self.removed.extend(departures.map(|claim| claim.subject().to_string()));
    }
}

/// Returns the node that a command, a script or a file of the user may change. On the local host, this is the node of its lane.
fn changed_by_user(plan: &Plan, id: StepId) -> Option<&str> {
    let step = plan.step(id);
    // Verbs that change settings claim it, and wait for the result themselves.
    if !step.is_custom() || ClaimName::KubeletConfigured.is_in(&step.ensures) {
        return None;
    }
    plan.subject(id)
}

/// Returns whether a step only reads, and does this after changes of a node. `*` stands for any node.
fn follows_change_of(step: &Step, node: &str) -> bool {
    step.effect == Effect::Reads && step.follows.iter().any(|claim| claim.is(ClaimName::Changed, node))
}

impl Scheduler {
    /// Returns whether another step of the run has changed the node of a step.
    pub(super) fn has_changed_node_of(&self, id: StepId) -> bool {
        let first = self.plan.subject(id).and_then(|node| self.state.changes.first.get(node));
        first.is_some_and(|first| *first != id)
    }

    /// Returns the node that must still be in the cluster before a step on the local host starts. Returns `None` after a
    /// command of the user for this node, which may have removed it on purpose.
    pub(super) fn node_of_local_step(&self, id: StepId) -> Option<&str> {
        let step = self.plan.step(id);
        if step.node.is_some() || !step.can_change() {
            return None;
        }
        self.plan.subject(id).filter(|node| !self.state.changes.own.contains_key(*node))
    }

    /// Returns whether a step waits for the result of a command, a script or a file of the user on a node. An equal step that
    /// has ended since the change has seen this result already.
    pub fn follows_own_change(&self, id: StepId, node: &str) -> bool {
        let step = self.plan.step(id);
        let changes = &self.state.changes;
        let Some(change) = changes.own.get(node) else { return false };
        let is_new = changes.awaited.get(&step.text).is_none_or(|awaited| awaited < change);
        follows_change_of(step, node) || (follows_change_of(step, ANY) && is_new)
    }

    /// Returns whether the run has removed a node from etcd or from the cluster, and it has not joined again.
    pub fn has_removed(&self, node: &str) -> bool {
        self.state.changes.removed.contains(node)
    }
}
