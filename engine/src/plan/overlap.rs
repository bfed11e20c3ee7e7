//! Whether a plan lets the next worker begin early.

use super::Plan;

impl Plan {
    /// Returns whether the next worker may begin while the applications of the previous one recover.
    pub fn allows_overlap(&self) -> bool {
        let Some(settings) = &self.applications else { return false };
        settings.overlaps && settings.uses_batch_setting && !self.is_set("batch")
    }
}
