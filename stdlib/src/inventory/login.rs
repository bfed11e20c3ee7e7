//! Decides whether a plan needs ssh. Without it, a playbook also works on Talos and in CI.

use dsl::value::LOCAL;
use engine::law::takes_server_away;
use engine::plan::{Plan, UndoStep};
use indexmap::IndexMap;

use crate::verb::*;

/// The verbs that lose nothing without a login. Any other verb needs one, unless it runs on the local machine.
const ONLY_API: [&str; 41] = [
    "apply manifest",
    "begin attachment",
    "check addons",
    "check apis",
    "check disruption budgets",
    "check dns",
    "check drains",
    "check events",
    "check evictions",
    "check gpus",
    "check helm releases",
    "check manifest",
    "check nodes ready",
    "check release",
    "check requests",
    "check webhooks",
    "check workloads",
    "cordon",
    "drain",
    "end attachment",
    "ensure annotation",
    "ensure field",
    "ensure label",
    "helm upgrade",
    "note helm releases",
    "note pods",
    "note workloads",
    "require",
    "save workloads",
    "soak",
    "try new node",
    "try node",
    "try writes",
    "uncordon",
    "wait applications",
    "wait gpus",
    "wait manifest",
    "wait pods",
    "wait release",
    "wait rollout",
    "wait workloads",
];

/// Returns whether a step, an undo, a hook or a law of a plan needs a login to a node.
pub fn needs_login(plan: &Plan, inventory: &Inventory) -> bool {
    // Before a step takes one server away, kup asks the others on their hosts.
    if plan.reads_host_facts || takes_server_away(plan, inventory) {
        return true;
    }

    let hooks = plan.hooks.iter().flat_map(|hook| &hook.steps);
    let undos = plan.steps.iter().flat_map(|step| step.undo.steps());
    let questions = plan.scope_ids().filter_map(|id| plan.lanes(id)).flat_map(|lanes| &lanes.questions);
    let mut others = hooks.chain(undos).chain(questions.flat_map(|question| &question.steps));

    plan.steps.iter().any(|step| is_on_node(plan, inventory, &step.action, &step.args))
        || others.any(|UndoStep { action, args, .. }| is_on_node(plan, inventory, action, args))
}

fn is_on_node(plan: &Plan, inventory: &Inventory, action: &str, args: &IndexMap<String, Value>) -> bool {
    if let Some(script) = plan.scripts.get(action) {
        return inventory.host_facts().iter().any(|fact| script.contains(fact));
    }

    let node =
        |name: &str| if let Some(Value::Node(node)) = args.get(name) { Some(node.as_str()) } else { None };
    if action == "wait healthy" {
        let is_worker = node("node").and_then(|node| inventory.nodes.get(node)).is_some_and(Node::is_worker);
        return !is_worker || args.get("scope").and_then(Value::as_text) != Some("node");
    }
    node("on") != Some(LOCAL) && !ONLY_API.contains(&action)
}
