//! Keeps `std/node-replace` from removing the wrong node.

use dsl::program::Program;
use dsl::value::Value;
use engine::claim::ClaimName;
use engine::inventory::Inventory;
use engine::params::ParamError;
use runtime::port::Ports;
use stdlib::health::lost_node;

use crate::plan::issue::{PlanIssue, Topic};
use crate::plan::params::GivenValues;
use crate::plan::review::PlanReview;

/// Returns the error if the node to replace does not exist. The usual one suggests the nearest name, which is a healthy node.
pub(in crate::plan) async fn unknown_node(
    ports: &Ports,
    program: &Program,
    given: &GivenValues,
    inventory: &Inventory,
) -> Option<ParamError> {
    let param = |name: &str| program.params.iter().find(|param| param.name == name);
    let old = param("gone").and(param("old"))?;
    let Ok(Value::Node(name)) = given.get("old")?.value(&old.ty) else { return None };
    if inventory.nodes.contains_key(&name) {
        return None;
    }

    let hint = if inventory.excluded.contains(&name) {
        format!("remove `--without {name}`")
    } else {
        lost_node::deleted_node(ports, inventory, &name).await
    };
    Some(ParamError { message: format!("`old`: unknown node `{name}`"), hint, missing: None })
}

/// Returns a warning if a plan with `gone=true` deletes a node that is Ready, and does not drain it. It does not block the plan,
/// because a node stays Ready for almost a minute after its machine has stopped.
pub(super) fn ready_node(review: &PlanReview) -> Vec<PlanIssue> {
    let plan = &review.plan;
    if plan.params.get("gone") != Some(&Value::Bool(true)) {
        return Vec::new();
    }

    for step in plan.steps.iter().filter(|step| step.changes()) {
        let Some(name) = ClaimName::Deleted.subject_in(&step.ensures) else { continue };
        let is_drained = plan.steps.iter().any(|other| other.drains() && other.node.as_deref() == Some(name));
        if let Some(node) = review.session.inventory.nodes.get(name)
            && node.ready
            && !is_drained
        {
            let member = if node.etcd { " and its etcd member" } else { "" };
            let text = format!("{name} is Ready, but `gone=true` removes it{member} without a drain");
            let fix = "check the node name; if the machine still works, run the same command without `--set gone=true`";
            return vec![PlanIssue::new(Topic::Other, "gone", text).with_fix(fix)];
        }
    }
    Vec::new()
}
