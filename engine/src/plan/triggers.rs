//! The changes that trigger other changes through `NAME.changed`, such as an edit and its restart.

use dsl::program::{Expr, ExprKind, Read};
use serde::{Deserialize, Serialize};

use super::{Plan, StepId};

/// A step whose change is pending until other steps have ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trigger {
    /// The step that makes the change.
    pub source: StepId,
    /// Identifies the change across runs. Unlike the step's key, it survives most corrections of the playbook.
    pub name: String,
    /// The steps that depend on the change, and can change something themselves.
    pub dependents: Vec<StepId>,
}

impl Plan {
    /// Returns the trigger of which a step is the source.
    pub fn trigger(&self, source: StepId) -> Option<&Trigger> {
        let index = self.triggers.binary_search_by_key(&source, |trigger| trigger.source).ok()?;
        Some(&self.triggers[index])
    }
}

/// Returns the steps whose results an expression reads.
pub(super) fn results(expr: &Expr) -> Vec<(StepId, Read)> {
    let mut results = Vec::new();
    for (variable, read) in expr.variables() {
        if let ExprKind::Result(step, _) = variable {
            results.push((StepId(*step), read));
        }
    }
    results
}
