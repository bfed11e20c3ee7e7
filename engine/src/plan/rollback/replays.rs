//! Tracks the waits and restarts that undos have made due. A run derives this from its journal, so a crash loses none of them.

use std::collections::BTreeMap;

use crate::plan::{Plan, StepId};

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Replays {
    /// The waits that followed an undone change and have not passed since, each with the changed node, if there is one.
    pub(crate) waits: BTreeMap<StepId, Option<String>>,
    /// The position of each step's last undo in the rollback.
    places: BTreeMap<StepId, u32>,
    count: u32,
}

impl Replays {
    /// Forgets the undos before a rollback. A failed handler was undone before its trigger, so that undo must run again.
    pub(crate) fn start(&mut self, plan: &Plan) {
        self.places.retain(|id, _| plan.handlers.contains(id));
    }

    /// Records that a step has succeeded in the run.
    pub(crate) fn done(&mut self, id: StepId) {
        self.waits.remove(&id);
        self.places.remove(&id);
    }

    /// Records that a step was undone, or a wait repeated.
    pub(crate) fn undone(&mut self, plan: &Plan, id: StepId) {
        self.count += 1;
        self.places.insert(id, self.count);

        // Equal waits would only see the same state again.
        if let Some(node) = self.waits.remove(&id) {
            self.waits.retain(|other, of| *of != node || plan.step(*other).text != plan.step(id).text);
        }

        let node = plan.owner(id);
        if !plan.needs_replay(id) {
            return;
        }
        // Without a node, the undo of a change may remove what its waits look for, unless the playbook asks for them.
        let needs_request = node.is_none() && plan.step(id).undo_after.is_empty();
        for later in plan.steps_beside(id).filter(|later| *later > id) {
            let step = plan.step(later);
            // Without a node, only the waits right after a restart are known to be about it.
            if node.is_none() && step.can_change() {
                break;
            }
            let is_in_other_lane = plan.rollback_unit(later) != plan.rollback_unit(id)
                && plan.common_scope(id, later).is_some_and(|scope| plan.lanes(scope).is_some());
            if step.is_wait()
                && (!needs_request || plan.repeated_waits.contains(&later))
                && !is_in_other_lane
                && plan.owner(later).is_none_or(|owner| Some(owner) == node)
            {
                self.waits.insert(later, node.map(str::to_string));
            }
        }
    }

    pub(super) fn has_undone(&self, id: StepId) -> bool {
        self.places.contains_key(&id)
    }

    /// Returns whether the rollback has undone both steps, and `later` more recently.
    pub(super) fn is_newer(&self, later: StepId, earlier: StepId) -> bool {
        self.has_undone(earlier) && self.places.get(&later) > self.places.get(&earlier)
    }
}
