//! Warns if a plan takes a working node for lost, as after a mistyped name in `std/node-replace`. This is no refusal, because a
//! node stays Ready for almost a minute after its machine has stopped.

use dsl::value::Value;
use engine::claim::Name;

use crate::plan::planning::Planned;
use crate::plan::reasons::{Reason, Topic};

/// Returns a warning if a plan with `gone=true` deletes a node that is Ready, and does not drain it.
pub(super) fn ready_node(planned: &Planned) -> Vec<Reason> {
    let plan = &planned.plan;
    if plan.params.get("gone") != Some(&Value::Bool(true)) {
        return Vec::new();
    }

    for step in plan.steps.iter().filter(|step| step.changes()) {
        let Some(name) = Name::Deleted.subject_in(&step.ensures) else { continue };
        let is_drained = plan.steps.iter().any(|other| other.drains() && other.node.as_deref() == Some(name));
        if let Some(node) = planned.session.inventory.nodes.get(name)
            && node.ready
            && !is_drained
        {
            let member = if node.etcd { " and its etcd member" } else { "" };
            let text = format!("{name} is Ready, but `gone=true` removes it{member} without a drain");
            let fix = "check the node name; if the machine still works, run the same command without `--set gone=true`";
            return vec![Reason::new(Topic::Other, "gone", text).with_fix(fix)];
        }
    }
    Vec::new()
}
