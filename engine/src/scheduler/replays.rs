//! The steps that a rollback must repeat after its undos. This follows from the journal, so a crash loses no restart and no wait.

use std::collections::BTreeMap;

use crate::event::Event;
use crate::plan::{Plan, StepId};

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Replays {
    /// The waits that followed an undone change and have not passed since, each with the changed node.
    pub(super) waits: BTreeMap<StepId, String>,
    /// The position of each step's last undo in the rollback.
    places: BTreeMap<StepId, u32>,
    count: u32,
}

impl Replays {
    /// Adds an event of the run.
    pub(super) fn add(&mut self, plan: &Plan, event: &Event) {
        match event {
            Event::RollbackStarted { .. } => self.places.clear(),
            Event::StepDone { step, .. } => drop(self.waits.remove(step)),
            Event::UndoDone { step } => self.undone(plan, *step),
            _ => {}
        }
    }

    fn undone(&mut self, plan: &Plan, id: StepId) {
        self.count += 1;
        self.places.insert(id, self.count);

        // Equal waits would only see the same state again.
        if let Some(node) = self.waits.remove(&id) {
            self.waits.retain(|other, of| *of != node || plan.step(*other).text != plan.step(id).text);
        }

        if plan.needs_replay(id)
            && let Some(node) = plan.owner(id)
        {
            for wait in plan.steps_beside(id).filter(|later| *later > id && plan.step(*later).is_wait()) {
                if plan.owner(wait).is_none_or(|owner| owner == node) {
                    self.waits.insert(wait, node.to_string());
                }
            }
        }
    }

    /// Returns whether the rollback has undone both steps, and `later` more recently.
    pub(super) fn is_newer(&self, later: StepId, earlier: StepId) -> bool {
        self.places.contains_key(&earlier) && self.places.get(&later) > self.places.get(&earlier)
    }
}
