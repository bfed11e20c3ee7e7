//! Finds the changes that trigger other changes through `NAME.changed`, such as an edit and its restart.

use std::collections::{BTreeMap, HashMap, HashSet};

use dsl::program::{Kind, Read};

use crate::plan::triggers::results;
use crate::plan::{Plan, Step, StepId, Trigger};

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

/// Describes what a step changes. Its first argument is the path, the packages, the service or the field.
fn target(step: &Step, node: Option<&str>) -> String {
    let mut words = vec![step.action.clone()];
    words.extend(step.args.values().next().map(ToString::to_string));
    words.extend(step.named_object());
    words.extend(node.map(str::to_string));
    words.join(" ")
}
