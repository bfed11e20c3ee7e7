//! Sorts the commands of a rehearsal by the steps of the real plan.

use std::collections::{BTreeMap, HashMap};

use engine::plan::{Plan, StepId};

use super::pass::Pass;
use crate::plan::planning::{CommandsByStep, StepCommands};

impl CommandsByStep {
    /// Adds the commands of a pass. A step keeps those of the first pass in which it has completed its change.
    pub(super) fn add(&mut self, real: &Plan, pass: &Pass) {
        let by_key: HashMap<&str, StepId> = real.ids().map(|id| (real.step(id).key.as_str(), id)).collect();
        let in_real = |id: StepId| by_key.get(pass.plan.step(id).key.as_str()).copied();

        let mut steps: BTreeMap<StepId, StepCommands> = BTreeMap::new();
        for sent in &pass.commands {
            match sent.step.and_then(in_real) {
                Some(id) => steps.entry(id).or_default().sent.push(sent.clone()),
                None => self.others.push(sent.clone()),
            }
        }
        for id in pass.completed_changes.iter().copied().filter_map(in_real) {
            steps.entry(id).or_default().has_changed = true;
        }

        for (id, new) in steps {
            if self.steps.get(&id).is_none_or(|old| new.has_changed && !old.has_changed) {
                self.steps.insert(id, new);
            }
        }
    }
}
