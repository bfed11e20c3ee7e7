//! Remembers the questions to registries and package repositories that have just passed. A run repeats the checks of its plan
//! right after the confirmation, and these questions are the slowest. A failure is never remembered, and neither is anything
//! about the cluster itself.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crate::session::Session;

/// How long a pass counts.
const MAX_AGE: Duration = Duration::from_secs(2 * 60);

/// By question, when it has passed, and with which note.
#[derive(Default)]
pub struct RecentPasses(Mutex<HashMap<String, (Duration, String)>>);

impl Session {
    /// Returns the note of a question that has just passed in the plan of this run. Each plan asks for itself.
    pub fn recent_pass(&self, question: &str) -> Option<String> {
        let passes = self.ports.recent_passes.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (at, note) = passes.get(question).filter(|_| !self.is_plan())?;
        // Unlike the monotonic clock, this one also runs while a laptop sleeps.
        (self.ports.clock.wall().abs_diff(*at) < MAX_AGE).then(|| note.clone())
    }

    /// Records that a question has passed, if this is a plan. The note can be empty.
    pub fn remember_pass(&self, question: String, note: String) {
        if self.is_plan() {
            let mut passes = self.ports.recent_passes.0.lock().unwrap_or_else(PoisonError::into_inner);
            passes.insert(question, (self.ports.clock.wall(), note));
        }
    }
}
