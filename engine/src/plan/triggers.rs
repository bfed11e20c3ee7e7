//! Finds the changes that trigger other changes through `NAME.changed`, such as an edit and its restart.

use std::collections::{BTreeMap, HashMap, HashSet};

use dsl::program::{Expr, ExprKind, Kind, Read};
use serde::{Deserialize, Serialize};

use super::{Plan, Step, StepId};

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

/// Adds the triggers to a plan.
pub(super) fn pass(plan: &mut Plan) {
    let mut dependents: BTreeMap<StepId, Vec<StepId>> = BTreeMap::new();
    let mut used_values = HashSet::new();
    for (id, step) in plan.ids().zip(&plan.steps) {
        let conditions = plan.whens(step.scope).map(|(_, branch)| &branch.cond);
        for (source, read) in conditions.chain(step.later.values()).flat_map(results) {
            match read {
                Read::Changed if step.can_change() => dependents.entry(source).or_default().push(id),
                Read::Changed => {}
                Read::Value => _ = used_values.insert(source),
            }
        }
        let of_undo = step.undo.steps().iter().flat_map(|undo| undo.later.values());
        used_values.extend(of_undo.flat_map(results).map(|(source, _)| source));
    }

    let mut occurrences: HashMap<String, usize> = HashMap::new();
    for (source, dependents) in dependents {
        let target = target(plan.step(source), plan.subject(source));
        let occurrence = occurrences.entry(target.clone()).or_default();
        *occurrence += 1;
        plan.triggers.push(Trigger { source, name: format!("{target} #{occurrence}"), dependents });

        // The limits of a result must not fail a command whose output is unused.
        let step = &mut plan.steps[source.0 as usize];
        if step.kind == Kind::Command && !used_values.contains(&source) {
            step.gives = None;
        }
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

/// Describes what a step changes. Its first argument is the path, the packages, the service or the field.
fn target(step: &Step, node: Option<&str>) -> String {
    let mut words = vec![step.action.clone()];
    words.extend(step.args.values().next().map(ToString::to_string));
    words.extend(step.named_object());
    words.extend(node.map(str::to_string));
    words.join(" ")
}
