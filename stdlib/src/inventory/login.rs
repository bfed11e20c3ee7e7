//! Decides whether a plan needs ssh. Without it, a playbook also works on Talos and in CI.

use dsl::program::HOST_PARAM;
use dsl::value::{LOCAL, Value};
use engine::inventory::Inventory;
use engine::law::takes_server_away;
use engine::plan::Plan;
use runtime::action::{Actions, Arguments};

/// Returns whether a step, an undo, a hook or a law of a plan needs a login to a node.
pub fn needs_login(plan: &Plan, inventory: &Inventory, actions: &Actions) -> bool {
    // Before a step takes one server away, kup asks the others on their hosts.
    if plan.reads_host_facts || takes_server_away(plan, inventory) {
        return true;
    }

    let hooks = plan.hooks.iter().flat_map(|hook| &hook.steps);
    let undos = plan.steps.iter().flat_map(|step| step.undo.steps());
    let questions = plan.scope_ids().filter_map(|id| plan.lanes(id)).flat_map(|lanes| &lanes.questions);
    let mut others = hooks.chain(undos).chain(questions.flat_map(|question| &question.steps));

    let needs_ssh = |verb: &str, args: &Arguments| {
        if let Some(script) = plan.scripts.get(verb) {
            return inventory.host_facts().iter().any(|fact| script.contains(fact));
        }
        let is_local = matches!(args.get(HOST_PARAM), Some(Value::Node(host)) if host == LOCAL);
        !is_local && actions.get(verb).is_none_or(|action| action.needs_ssh(args, inventory))
    };
    plan.steps.iter().any(|step| needs_ssh(&step.action, &step.args))
        || others.any(|step| needs_ssh(&step.action, &step.args))
}
