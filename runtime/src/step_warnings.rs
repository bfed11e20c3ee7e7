//! The warnings that a step collects while it works, such as a check that a missing permission has prevented. They reach
//! the plan or the journal with the step's result.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use engine::plan::StepId;
use indexmap::IndexSet;

tokio::task_local! {
    static CURRENT: (StepWarnings, StepId);
}

/// Adds a warning to the step that is being probed, executed or undone. Outside a step, it is only logged.
pub fn warn_in_step(warning: String) {
    tracing::warn!("{warning}");
    if let Ok((all, step)) = CURRENT.try_with(Clone::clone) {
        all.by_step().entry(step).or_default().insert(warning);
    }
}

/// Returns the step that is being probed, executed, undone or cleaned up.
pub(crate) fn current_step() -> Option<StepId> {
    CURRENT.try_with(|(_, step)| *step).ok()
}

/// The warnings of the unfinished steps of a run.
#[derive(Clone, Default)]
pub(crate) struct StepWarnings(Arc<Mutex<HashMap<StepId, IndexSet<String>>>>);

impl StepWarnings {
    /// Attributes the warnings of some work to a step.
    pub(crate) fn collect<F: Future>(self, step: StepId, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope((self, step), work)
    }

    /// Removes and returns the warnings of a step.
    pub(crate) fn take(&self, step: StepId) -> IndexSet<String> {
        self.by_step().remove(&step).unwrap_or_default()
    }

    fn by_step(&self) -> MutexGuard<'_, HashMap<StepId, IndexSet<String>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
