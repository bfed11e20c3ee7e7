//! Distinguishes a node that a playbook never covers from one that it skips because the node is up to date.

use dsl::program::Program;
use dsl::value::{Type, Value};

use super::{Frame, IndexedInventory, PlanDraft, expand, values_by_id};
use crate::inventory::Inventory;

/// The facts that no run changes.
const PERMANENT: [&str; 9] =
    ["name", "role", "control_plane", "etcd", "stacked", "worker", "windows", "arch", "package_manager"];

/// Returns whether a plan depends on a version, a label or other changeable state of the nodes that `--only` selects.
pub fn reads_selected_state(program: &Program, inventory: &Inventory, params: &[Value]) -> bool {
    let Ok(values) = values_by_id(program, params, inventory, None) else { return true };
    let mut draft = PlanDraft::new(program, inventory, &values);

    for param in program.params_in_order() {
        if let Some(default) = &param.default
            && (!param.is_setting || param.ty == Type::Nodes)
            && draft.eval_in(default, &Frame::default()).is_err()
        {
            return true;
        }
    }
    expand::pass(&mut draft);
    draft.cluster.has_read_selected_state.get()
}

impl IndexedInventory<'_> {
    pub(super) fn note_read(&self, node: &str, fact: &str) {
        if !self.has_read_selected_state.get() && !PERMANENT.contains(&fact) && self.inventory.is_chosen(node)
        {
            self.has_read_selected_state.set(true);
        }
    }
}
