//! Lets the undos of the user's steps take effect. A restored file changes nothing until its service restarts, or its node reboots.
//! So a restart that follows such a step repeats itself as its undo, and the rollback runs this after the undo of the step. And
//! what ran on a drained node is undone on a drained node.

use std::sync::Arc;

use dsl::program::Kind;
use dsl::value::Value;

use super::{Plan, Step, StepId, Undo, UndoClaims, UndoStep, service};
use crate::claim::Name;

/// Adds these undos to a plan.
pub(super) fn pass(plan: &mut Plan) {
    if !plan.steps.iter().any(is_users_change) {
        return;
    }

    for id in plan.ids() {
        if is_restart(plan.step(id)) {
            repeat_restart(plan, id);
        } else if plan.step(id).undo == Undo::Nothing
            && let Some(way_out) = way_out_around_changes(plan, id)
        {
            plan.steps[id.0 as usize].undo = Undo::Steps(vec![copy(plan.step(way_out))]);
        }
    }
}

/// Returns whether a step changes its node in a way that only the user knows, and has an undo.
fn is_users_change(step: &Step) -> bool {
    let has_undo = matches!(step.undo, Undo::Itself | Undo::Steps(_));
    step.is_custom() && step.node.is_some() && has_undo && !is_restart(step)
}

fn is_reboot(step: &Step) -> bool {
    Name::Kernel.is_in(&step.ensures) && step.args.contains_key("always")
}

/// Returns whether a step only lets earlier changes take effect. A command that is its own undo does this too, such as `update-grub`.
fn is_restart(step: &Step) -> bool {
    match &step.undo {
        Undo::Nothing => step.kind == Kind::Restart || is_reboot(step),
        Undo::Steps(steps) => matches!(steps.as_slice(), [undo] if does_the_same(undo, step)),
        Undo::Itself | Undo::OneWay(_) => false,
    }
}

fn does_the_same(undo: &UndoStep, step: &Step) -> bool {
    let only_decides_whether = |name: &str| matches!(name, "always" | "stopped" | "unless");
    let is_same =
        |(name, value): (&String, &Value)| only_decides_whether(name) || undo.args.get(name) == Some(value);
    undo.action == step.action
        && undo.node == step.node
        && undo.later == step.later
        && step.args.iter().all(is_same)
}

fn repeat_restart(plan: &mut Plan, id: StepId) {
    let restart = plan.step(id);
    let changes = changes_before(plan, id);
    let Some(first) = changes.first() else { return };

    // The playbook may already repeat it: in the undo of the first change, or in that of the drain.
    let repeats_it =
        |other: StepId| plan.step(other).undo.steps().iter().any(|undo| does_the_same(undo, restart));
    let is_repeated = repeats_it(*first) || plan.drain_around(id).is_some_and(repeats_it);

    let step = &mut plan.steps[id.0 as usize];
    if is_repeated {
        step.undo = Undo::Nothing;
        return;
    }
    if step.kind != Kind::Command {
        step.undo = Undo::Steps(vec![copy(step)]);
    }
    step.undo_after = changes;
}

/// Returns the changes of the user that a restart lets take effect.
fn changes_before(plan: &Plan, restart: StepId) -> Vec<StepId> {
    let node = &plan.step(restart).node;
    let on_node: Vec<StepId> = plan.steps_beside(restart).filter(|id| plan.step(*id).node == *node).collect();
    let drain = plan.drain_around(restart);
    let is_return = |id: &StepId| *id > restart && service::returned(plan.step(*id)).is_some();
    let after_return: Vec<&Step> =
        on_node.iter().skip_while(|id| !is_return(id)).map(|id| plan.step(*id)).collect();

    let mut changes = Vec::new();
    for id in on_node.iter().copied().take_while(|id| *id < restart) {
        let step = plan.step(id);
        // A step before the drain that has a counterpart after the uncordon only takes the node out of service.
        let is_before_drain = drain.is_some_and(|drain| id < drain);
        let has_counterpart = after_return.iter().any(|later| later.action == step.action);
        if is_users_change(step) && !plan.takes_out(id) && !(is_before_drain && has_counterpart) {
            changes.push(id);
        }
    }
    changes
}

/// For a step that returns a node to service, returns the step that has taken it out, if the user changes the node between the two.
fn way_out_around_changes(plan: &Plan, back: StepId) -> Option<StepId> {
    let step = plan.step(back);
    let (node, way_out) = if let Some(node) = service::returned(step) {
        (node, plan.drain_around(back).filter(|_| service::deleted(step).is_none())?)
    } else {
        let node = service::rotated_in(step)?;
        (
            node,
            plan.steps_beside(back)
                .rfind(|id| *id < back && service::rotated_out(plan.step(*id)) == Some(node))?,
        )
    };

    // A local command in the lane of a node changes this node too.
    let changes_node = |id: StepId| {
        let change = plan.step(id);
        change.is_custom()
            && matches!(change.undo, Undo::Itself | Undo::Steps(_))
            && plan.subject(id) == Some(node)
    };
    // The undo of a drain returns the node. Without it, the node would stay out of service.
    let can_return = plan.step(way_out).undo != Undo::Nothing;
    (can_return && (way_out.0..back.0).map(StepId).any(changes_node)).then_some(way_out)
}

/// Returns a step as a step of an `undo` block.
fn copy(step: &Step) -> UndoStep {
    let mut args = step.args.clone();
    if is_reboot(step) {
        // An undo leaves no sign on the node that it needs a reboot.
        Arc::make_mut(&mut args).insert("always".to_string(), Value::Bool(true));
    }
    if step.kind == Kind::Restart && args.contains_key("stopped") {
        // The undos may have stopped the service, or removed it.
        Arc::make_mut(&mut args).insert("stopped".to_string(), Value::Word("skip".to_string()));
    }

    let Step {
        action,
        text,
        later,
        node,
        long,
        timeout,
        retry,
        kind,
        effect,
        needs,
        ensures,
        follows,
        ends,
        ..
    } = step.clone();
    let claims = UndoClaims { kind, effect, needs, ensures, follows, ends, allow: step.allow.clone() };
    UndoStep { action, text, args, later, node, long, timeout, retry, claims: Some(claims) }
}
