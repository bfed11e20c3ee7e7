//! Finds the changes that a later run can adopt, and the steps that they trigger through `NAME.changed`.

use std::collections::{BTreeMap, HashMap, HashSet};

use dsl::program::{ArgumentRole, VariableRead, VerbKind};
use dsl::value::Value;

use crate::plan::triggers::results;
use crate::plan::{Plan, Step, StepId, Trigger, Undo};

/// Adds the triggers to a plan.
pub(super) fn pass(plan: &mut Plan) {
    let mut dependents: BTreeMap<StepId, Vec<StepId>> = BTreeMap::new();
    let mut used_values = HashSet::new();
    for (id, step) in plan.ids().zip(&plan.steps) {
        if is_adoptable(plan, step) {
            dependents.entry(id).or_default();
        }

        let conditions = plan.whens(step.scope).map(|(_, branch)| &branch.cond);
        for (source, read) in conditions.chain(step.later.values()).flat_map(results) {
            match read {
                VariableRead::Changed if step.can_change() || plan.step(source).can_change() => {
                    dependents.entry(source).or_default().push(id);
                }
                VariableRead::Changed => {}
                VariableRead::Value => _ = used_values.insert(source),
            }
        }
        let of_undo = step.undo.steps().iter().flat_map(|undo| undo.later.values());
        used_values.extend(of_undo.flat_map(results).map(|(source, _)| source));
    }

    let mut restarts = later_restarts(plan);
    let mut triggers = Vec::new();
    for (source, all) in dependents {
        let (dependents, checks) = all.into_iter().partition(|id| plan.step(*id).can_change());
        let name = target(plan.step(source), plan.subject(source));
        let later_restarts = restarts.remove(&source).unwrap_or_default();
        triggers.push(Trigger { source, name, dependents, checks, later_restarts });
    }

    // The names identify records on nodes, and number the changes with dependents first.
    triggers.sort_by_key(|trigger| trigger.dependents.is_empty());
    let mut occurrences: HashMap<String, usize> = HashMap::new();
    for trigger in &mut triggers {
        let occurrence = occurrences.entry(trigger.name.clone()).or_default();
        *occurrence += 1;
        trigger.name += &format!(" #{occurrence}");

        // The limits of a result must not fail a command whose output is unused.
        let step = &mut plan.steps[trigger.source.0 as usize];
        let is_read = !trigger.dependents.is_empty() || !trigger.checks.is_empty();
        let is_used = used_values.contains(&trigger.source) || plan.parsed_results.contains(&trigger.source);
        if step.kind == VerbKind::Command && is_read && !is_used {
            step.gives = None;
        }
    }
    triggers.sort_by_key(|trigger| trigger.source);
    plan.triggers = triggers;
}

/// Returns the restarts for each change that only later stages apply to its node.
fn later_restarts(plan: &Plan) -> HashMap<StepId, Vec<StepId>> {
    let mut all: HashMap<StepId, Vec<StepId>> = HashMap::new();
    let mut is_applied_in_lane = vec![false; plan.steps.len()];
    for id in plan.ids().filter(|id| plan.repeats_in_rollback(*id)) {
        let node = plan.subject(id);
        for change in plan.step(id).undo_after.iter().copied() {
            if is_applied_in_lane[change.0 as usize] || (node.is_some() && node != plan.subject(change)) {
                continue;
            }
            if plan.lane_or_stage(id) == plan.lane_or_stage(change) {
                is_applied_in_lane[change.0 as usize] = true;
                all.remove(&change);
            } else {
                all.entry(change).or_default().push(id);
            }
        }
    }
    all
}

/// Returns whether a step is a user's change to a node that the next run's rollback would miss, because that run finds it done
/// or backs up the changed files. Unfinished attached blocks are tracked separately.
fn is_adoptable(plan: &Plan, step: &Step) -> bool {
    if !step.is_custom() || step.node.is_none() || plan.attached_block(step.scope).is_some() {
        return false;
    }

    let keeps_files =
        matches!(step.arg(ArgumentRole::KeptFiles), Some(Value::List(paths)) if !paths.is_empty());
    let has_guard = step.text_arg(ArgumentRole::Guard).is_some();
    step.undo == Undo::Itself || (!step.undo.steps().is_empty() && (keeps_files || has_guard))
}

/// Describes what a step changes. Its first argument is the path, the packages, the service or the field.
fn target(step: &Step, node: Option<&str>) -> String {
    let mut words = vec![step.action.clone()];
    words.extend(step.args.values().next().map(ToString::to_string));
    words.extend(step.named_object());
    words.extend(node.map(str::to_string));
    words.join(" ")
}
