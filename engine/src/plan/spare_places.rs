//! Lets failed workers count beside the default `batch`. In the batch, they would stop the run before it has used its `failures`.

use dsl::program::OnFailure;

use super::{Plan, ScopeId};
use crate::params::ValueOrigin;

impl Plan {
    /// Gives spare places to each `each` that takes the default of `batch`. Needs [`Plan::origins`].
    pub fn add_spare_places(&mut self, workers: usize) {
        for each in std::mem::take(&mut self.eaches_with_batch_setting) {
            let OnFailure::Continue(allowed) = *self.on_failure_in(each) else { continue };
            let places = allowed as usize + 1;
            // Only a user may take more than half of the workers out of service.
            if self.is_set("batch") || places > workers.div_ceil(2) {
                continue;
            }

            let batch = self.lanes(each).map_or(places, |lanes| lanes.largest_batch());
            if places > batch {
                self.spare.push((each, places - batch));
            }
        }
    }

    /// Returns how many failed lanes of an `each` take no place in its batch.
    pub fn spare_places(&self, each: ScopeId) -> usize {
        self.spare.iter().find(|(id, _)| *id == each).map_or(0, |(_, places)| *places)
    }

    /// Returns whether the user or the playbook has given a value to a setting.
    pub fn is_set(&self, setting: &str) -> bool {
        self.origins.get(setting).is_some_and(|origin| *origin != ValueOrigin::Default.to_string())
    }
}
