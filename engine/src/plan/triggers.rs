//! The changes that stay pending until their lane has succeeded, and the steps that they trigger through `NAME.changed`.

use dsl::program::{Expr, ExprKind, Read};
use serde::{Deserialize, Serialize};

use super::{Plan, StepId};

/// A step whose change is pending until its lane, and those of the steps that depend on it, have succeeded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trigger {
    /// The step that makes the change.
    pub source: StepId,
    /// Identifies the change across runs. Unlike the step's key, it survives most corrections of the playbook.
    pub name: String,
    /// The steps that depend on the change, and can change something themselves.
    pub dependents: Vec<StepId>,
    /// The read-only steps that depend on the change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checks: Vec<StepId>,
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
