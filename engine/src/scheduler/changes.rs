//! The changes of a run that matter to its later steps: the nodes on which steps of the user had work, and the
//! nodes that the run has removed. This follows from the journal, so it is the same after a crash.

use std::collections::{BTreeMap, BTreeSet};

use dsl::program::Effect;

use super::Scheduler;
use crate::claim::{ANY, Name};
use crate::event::Event;
use crate::plan::{Plan, Step, StepId};

/// The changes of a run.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Changes {
    /// The number of steps of the user that had work.
    count: u32,
    /// That number at the last such step on each node.
    own: BTreeMap<String, u32>,
    /// That number when a step that waits after changes of any node last ended, by the text of the step.
    awaited: BTreeMap<String, u32>,
    /// The nodes that the run has removed from etcd or from the cluster, and that have not joined again.
    removed: BTreeSet<String>,
}

impl Changes {
    /// Adds an event of the run.
    pub(super) fn add(&mut self, plan: &Plan, event: &Event) {
        if let Event::WorkFound { step, .. } = event
            && let Some(node) = changed_by_user(plan, plan.step(*step))
        {
            self.count += 1;
            self.own.insert(node.to_string(), self.count);
        }
        let Event::StepDone { step, .. } = event else { return };
        let step = plan.step(*step);
        if self.count > 0 && follows_change_of(step, ANY) {
            self.awaited.insert(step.text.clone(), self.count);
        }
        if step.changes() {
            for node in Name::Deleted.subjects_in(&step.follows) {
                self.removed.remove(node);
            }
        }
        let departures = step.ensures.iter().filter(|claim| claim.name.is_departure());
        self.removed.extend(departures.map(|claim| claim.subject().to_string()));
    }
}

/// Returns the node that a command, a script or a file of the user may change. On the local host, this is the node of its lane.
fn changed_by_user<'p>(plan: &'p Plan, step: &'p Step) -> Option<&'p str> {
    // Verbs that change settings claim it, and wait for the result themselves.
    if !step.is_custom() || Name::KubeletConfigured.is_in(&step.ensures) {
        return None;
    }
    let own = step.node.as_deref().filter(|_| step.touches_cluster());
    own.or_else(|| plan.around(step.scope).find_map(|scope| plan.node_of(scope)))
}

/// Returns whether a step only reads, and does this after changes of a node. `*` stands for any node.
fn follows_change_of(step: &Step, node: &str) -> bool {
    step.effect == Effect::Reads && step.follows.iter().any(|claim| claim.is(Name::Changed, node))
}

impl Scheduler {
    /// Returns whether a step waits for the result of a command, a script or a file of the user on a node. An equal step that
    /// has ended since the change has seen this result already.
    pub fn follows_own_change(&self, id: StepId, node: &str) -> bool {
        let (step, changes) = (self.plan.step(id), &self.state.changes);
        let Some(change) = changes.own.get(node) else { return false };
        let is_new = changes.awaited.get(&step.text).is_none_or(|awaited| awaited < change);
        follows_change_of(step, node) || (follows_change_of(step, ANY) && is_new)
    }

    /// Returns whether the run has removed a node from etcd or from the cluster, and it has not joined again.
    pub fn has_removed(&self, node: &str) -> bool {
        self.state.changes.removed.contains(node)
    }
}
