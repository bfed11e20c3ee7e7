//! An `emptydir=refuse` that the user has written is stronger than an accepted loss of data. The default is not.

use dsl::program::ArgumentRole;

use super::{Plan, Step};
use crate::problem::AcceptedFinding;

pub(super) const REFUSE: &str = "refuse";

/// The kind of the finding with which a user accepts the loss.
const DATA_LOSS: &str = "data-loss";

/// Among the accepted findings of a step, this says that `data-loss` does not cover emptyDirs. It still covers Jobs.
pub const KEEPS_EMPTYDIRS: &str = "emptydir=refuse";

impl Plan {
    /// Returns the names of the accepted findings that count for a step. `later` are those that were accepted during the run.
    pub fn accepted_for(&self, step: &Step, later: &[AcceptedFinding]) -> Vec<String> {
        let mut names: Vec<String> =
            self.accepted.iter().chain(later).map(|one| one.finding.clone()).collect();
        if names.iter().any(|name| name.starts_with(DATA_LOSS)) && self.keeps_emptydirs(step) {
            names.push(KEEPS_EMPTYDIRS.to_string());
        }
        names
    }

    fn keeps_emptydirs(&self, step: &Step) -> bool {
        let Some(setting) = refusing_setting(step) else { return false };
        if self.is_set(setting) {
            return true;
        }

        let Some(node) = &step.node else { return false };
        let mut attached = self.attachments.iter().flat_map(|attachment| &attachment.values);
        attached.any(|value| value.text == format!("{setting}={REFUSE}") && value.subjects.contains(node))
            || self.refusing_drains.iter().any(|id| self.step(*id).node == step.node)
    }
}

/// Returns the setting for emptyDirs, if a step refuses to delete them. The undo of a step can be a drain too.
pub(super) fn refusing_setting(step: &Step) -> Option<&str> {
    if step.text_arg(ArgumentRole::Emptydir) == Some(REFUSE) {
        return step.traits.param(ArgumentRole::Emptydir);
    }
    let drain =
        step.undo.steps().iter().find(|undo| undo.text_arg(ArgumentRole::Emptydir) == Some(REFUSE))?;
    drain.traits.param(ArgumentRole::Emptydir)
}
