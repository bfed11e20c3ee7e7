//! Remembers the questions to registries and package repositories that have just passed. A run repeats the checks of its plan
//! right after the confirmation, and these questions are the slowest. A failure is never remembered, and neither is anything
//! about the cluster itself.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// How long a pass counts.
const MAX_AGE: Duration = Duration::from_secs(2 * 60);

/// By question, when it has passed, and with which note.
#[derive(Default)]
pub struct RecentPasses(Mutex<HashMap<String, (Duration, String)>>);

impl RecentPasses {
    /// Returns the note of a question that has just passed. `now` is the time since the Unix epoch, which also passes while a
    /// laptop sleeps.
    pub fn get(&self, question: &str, now: Duration) -> Option<String> {
        let passes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (at, note) = passes.get(question)?;
        (now.abs_diff(*at) < MAX_AGE).then(|| note.clone())
    }

    /// Records that a question has passed. The note can be empty.
    pub fn add(&self, question: String, now: Duration, note: String) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(question, (now, note));
    }
}
