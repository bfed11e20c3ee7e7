//! Orders the undos of handlers, the steps under `when X.changed`. A handler applies X, so its undo must see the restored X.

use dsl::program::{ArgumentRole, VariableRead, VerbKind};

use crate::plan::rollback::commands::{reloads, runs_file, tears_down, uninstalls};
use crate::plan::triggers::results;
use crate::plan::undo::{has_undo, is_plain_change, saved_paths};
use crate::plan::{Plan, Step, StepId, StepPairs};

/// Lets the undo of each handler follow that of its trigger. Restarts already do.
pub(super) fn pass(plan: &mut Plan, pairs: &StepPairs) {
    for id in plan.ids() {
        let step = plan.step(id);
        // The first undo step of a command that keeps files only restores them.
        let has_undo_block = step.undo.steps().len() > usize::from(!saved_paths(step).is_empty());
        let can_apply = has_undo_block || (step.arg(ArgumentRole::Key).is_some() && !step.edits_own_node());
        if !can_apply || !step.can_change() || !step.undo_after.is_empty() || !plan.needs_replay(id) {
            continue;
        }

        let changes = applied_changes(plan, pairs, id);
        if !changes.is_empty() && !pairs.contains(plan, id) {
            plan.steps[id.0 as usize].undo_after = changes;
            plan.handlers.insert(id);
        }
    }
}

/// Returns the triggers of a step, and the changes in its lane since the first one, except for those that its undo needs.
fn applied_changes(plan: &Plan, pairs: &StepPairs, id: StepId) -> Vec<StepId> {
    let mut changes = Vec::new();
    for (_, branch) in plan.whens(plan.step(id).scope).filter(|(_, branch)| branch.is) {
        for (source, read) in results(&branch.cond) {
            if matches!(read, VariableRead::Changed) && has_undo(plan.step(source)) {
                changes.push(source);
            }
        }
    }
    changes.retain(|change| can_undo_after(plan.step(id), plan.step(*change)));
    let Some(first) = changes.iter().copied().min() else { return changes };

    for other in plan.steps_in_unit(id).filter(|other| first < *other && *other < id) {
        if is_plain_change(plan, pairs, other) && can_undo_after(plan.step(id), plan.step(other)) {
            changes.push(other);
        }
    }
    changes.sort();
    changes.dedup();
    changes
}

/// Returns whether the undo of a handler still works when a change is undone. `systemctl disable` needs its unit file, for example.
fn can_undo_after(handler: &Step, change: &Step) -> bool {
    if handler.arg(ArgumentRole::Key).is_some() {
        return handler.named_object() != change.named_object();
    }
    if may_restore_same_file(handler, change)
        || handler.undo_claims().any(|undo| undo.kind == VerbKind::Setup)
    {
        return false;
    }

    let may_remove_binary = change.kind == VerbKind::Setup || uninstalls(change);
    for line in handler.undo.steps().iter().filter_map(|undo| undo.text_arg(ArgumentRole::Command)) {
        let runs_change = change.written_file().is_some_and(|path| runs_file(line, path));
        if runs_change || (!reloads(Some(line)) && (may_remove_binary || tears_down(line))) {
            return false;
        }
    }
    true
}

/// The later backup of a file contains the earlier change, so it must be restored first.
fn may_restore_same_file(handler: &Step, change: &Step) -> bool {
    let others = saved_paths(change);
    saved_paths(handler).iter().any(|own| {
        others.is_empty() || others.iter().any(|other| own.starts_with(*other) || other.starts_with(*own))
    })
}
