//! Reports the control plane nodes that `std/os-patch` skips by default, so that its success does not imply a patched cluster.

use dsl::value::Value;
use engine::inventory::Inventory;
use engine::plan::Plan;

use crate::one_line;
use crate::plan::checks::selected_nodes::PATCH_CONTROL_PLANE;
use crate::record::run_record::RunRecord;
use crate::wording::first_of;

/// Returns the skipped nodes, except those that the user has deselected with `--only`.
pub fn nodes(plan: &Plan, inventory: &Inventory) -> Vec<String> {
    if plan.params.get(PATCH_CONTROL_PLANE) != Some(&Value::Bool(false)) {
        return Vec::new();
    }
    let skipped =
        inventory.nodes.values().filter(|node| node.control_plane && inventory.is_chosen(&node.name));
    skipped.map(|node| node.name.clone()).collect()
}

/// Returns the note for a plan. A warning would change the verdict of every default run.
pub fn note(plan: &Plan, inventory: &Inventory) -> Option<String> {
    let nodes = nodes(plan, inventory);
    let names = one_line(&first_of(&nodes));
    (!nodes.is_empty()).then(|| {
        format!("this plan skips the control plane ({names}); to patch it too, add `--set {PATCH_CONTROL_PLANE}=true`")
    })
}

/// Returns the line for a finished run.
pub(crate) fn after_run(saved: &RunRecord) -> Option<String> {
    let nodes = nodes(saved.plan(), &saved.stored.inventory);
    if nodes.is_empty() {
        return None;
    }

    let text = format!("this run skipped the control plane ({}); to patch it, run", first_of(&nodes));
    // A run from another machine does not have its command.
    let Some(mut args) = saved.run_options() else {
        return Some(format!("{text} the same playbook with `--only control-plane`"));
    };
    args.only = nodes;
    if saved.plan().is_set(PATCH_CONTROL_PLANE) {
        args.set_value(PATCH_CONTROL_PLANE, "true");
    }
    Some(format!("{text} `{}`", args.command("run", &saved.options)))
}
