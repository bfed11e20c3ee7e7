//! The plan of a rollback: the steps that it undoes on each node.

use indexmap::{IndexMap, IndexSet};
use operations::record::run_record::RunRecord;
use operations::wording::count;

use super::node_kinds::text_of;
use super::summary::with_names;
use crate::layout::Layout;
use crate::style::{BOLD, RESET};

/// How many groups of nodes the plan has. It counts the others.
const MOST_GROUPS: usize = 5;

/// The most columns for the names of a group.
const NAMES_WIDTH: usize = 24;

/// Returns a row for all nodes that undo the same steps, in the order of the rollback.
pub(crate) fn undos(layout: Layout, saved: &RunRecord) -> String {
    let plan = saved.plan();
    let scheduler = saved.scheduler();
    let mut ids: Vec<_> = plan.ids().filter(|id| scheduler.can_undo(*id)).collect();
    ids.reverse();
    if ids.is_empty() {
        return "The run has no steps to undo.".to_string();
    }

    // Collect the steps of each node, and then the nodes that have the same steps.
    let mut steps_of: IndexMap<&str, IndexSet<String>> = IndexMap::new();
    for id in &ids {
        let node = plan.subject(*id).unwrap_or_default();
        steps_of.entry(node).or_default().insert(text_of(plan.step(*id), node));
    }

    let mut nodes_of: IndexMap<Vec<String>, Vec<String>> = IndexMap::new();
    for (node, steps) in steps_of {
        let name = if node.is_empty() { "cluster" } else { node };
        nodes_of.entry(Vec::from_iter(steps)).or_default().push(name.to_string());
    }

    // The nodes of a group get one row of the screen, and its steps up to two.
    let mut rows = Vec::new();
    for (steps, nodes) in nodes_of.iter().take(MOST_GROUPS) {
        let nodes = with_names(layout, layout.width().saturating_sub(NAMES_WIDTH), "", nodes, 1);
        rows.push([format!("{BOLD}{nodes}{RESET}"), with_names(layout, NAMES_WIDTH + 4, "", steps, 2)]);
    }
    let others: usize = nodes_of.values().skip(MOST_GROUPS).map(Vec::len).sum();
    if others > 0 {
        rows.push([count(others, "more node"), String::new()]);
    }
    format!("The rollback will undo {}:\n\n{}", count(ids.len(), "step"), layout.table("  ", &rows, 1))
}
