//! Lets the undos of the user's steps take effect. A restored file changes nothing until its service restarts, or its node reboots.
//! So a restart repeats itself as its undo, and lists the changes that it followed, in any stage. And what ran on a drained node is
//! undone on a drained node.

use std::collections::HashMap;

use dsl::program::{ArgumentRole, Effect, VerbKind, VerbProperty};
use dsl::value::Value;

use super::handlers;
use crate::claim::ClaimName;
use crate::plan::rollback::commands::reloads;
use crate::plan::rollback::follows_restart_outside_nodes;
use crate::plan::undo::{does_the_same, has_undo, is_users};
use crate::plan::{Plan, ScriptGate, Step, StepId, StepPairs, Undo, UndoClaims, UndoStep, service};

/// Adds these undos to a plan.
pub(super) fn pass(plan: &mut Plan) {
    for id in plan.ids() {
        let step = &mut plan.steps[id.0 as usize];
        let is_script = step.effect == Effect::Reads && plan.scripts.contains_key(&step.action);
        // Unlike its undo, a script has the node of its lane.
        let is_same_call = |undo: &UndoStep| undo.action == step.action && undo.args == step.args;
        let is_repeated_script = is_script && matches!(step.undo.steps(), [undo] if is_same_call(undo));
        if is_repeated_script || (step.arg(ArgumentRole::Interval).is_some() && is_own_undo(step)) {
            step.undo = Undo::Nothing;
            step.script_gate = is_script.then_some(ScriptGate::Reads);
            plan.repeated_waits.insert(id);
        }
    }
    if !plan.steps.iter().any(|step| is_users(plan, step)) {
        return;
    }

    let index = ChangeIndex::of(plan);
    let mut restarts = Vec::new();
    for id in plan.ids().filter(|id| is_restart(plan.step(*id))) {
        restarts.push((id, index.changes_before(id)));
    }
    let pairs = index.pairs;
    for (id, changes) in restarts {
        repeat_restart(plan, id, changes);
    }
    handlers::pass(plan, &pairs);

    for id in plan.ids() {
        // Only the workload of a repeated restart is known to exist after the undo.
        if plan.step(id).has(VerbProperty::AwaitsRollout) && follows_restart_outside_nodes(plan, id) {
            plan.steps[id.0 as usize].kind = VerbKind::Wait;
        }
        if plan.step(id).undo == Undo::Nothing
            && let Some(way_out) = way_out_around_changes(plan, id)
        {
            plan.steps[id.0 as usize].undo = Undo::Steps(vec![copy(plan.step(way_out))]);
        }
    }
}

fn is_own_undo(step: &Step) -> bool {
    matches!(step.undo.steps(), [undo] if does_the_same(undo, step))
}

fn is_reboot(step: &Step) -> bool {
    ClaimName::Kernel.is_in(&step.ensures) && step.arg(ArgumentRole::Force).is_some()
}

/// Returns whether a step only lets earlier changes take effect. A command that is its own undo does this too, such as `update-grub`.
fn is_restart(step: &Step) -> bool {
    match &step.undo {
        Undo::Nothing if step.kind == VerbKind::Command => reloads(step.text_arg(ArgumentRole::Command)),
        Undo::Nothing => step.kind == VerbKind::Restart || is_reboot(step),
        Undo::Steps(steps) => {
            let undo_reloads = steps.iter().all(|undo| reloads(undo.text_arg(ArgumentRole::Command)));
            is_own_undo(step) || (undo_reloads && reloads(step.text_arg(ArgumentRole::Command)))
        }
        Undo::Itself | Undo::OneWay(_) => false,
    }
}

fn repeat_restart(plan: &mut Plan, id: StepId, changes: Vec<StepId>) {
    let restart = plan.step(id);
    let Some(first) = changes.first() else { return };

    // The playbook may already repeat it: in the undo of the first change, or in that of the drain.
    let repeats_it =
        |other: StepId| plan.step(other).undo.steps().iter().any(|undo| does_the_same(undo, restart));
    let always_runs = |step: &Step| {
        step.kind == VerbKind::Command && !step.has_guard() && plan.whens(step.scope).next().is_none()
    };
    let covers_all = changes.len() == 1 || always_runs(plan.step(*first));
    let is_repeated = (covers_all && repeats_it(*first)) || plan.drain_around(id).is_some_and(repeats_it);

    let step = &mut plan.steps[id.0 as usize];
    if is_repeated {
        step.undo = Undo::Nothing;
        return;
    }
    if step.kind != VerbKind::Command || step.undo == Undo::Nothing {
        step.undo = Undo::Steps(vec![copy(step)]);
    }
    step.undo_after = changes;
}

/// The changes and the restarts of a plan by [`Plan::owner`], so that a plan for many nodes stays fast.
struct ChangeIndex<'p> {
    plan: &'p Plan,
    pairs: StepPairs,
    changes: HashMap<Option<&'p str>, Vec<StepId>>,
    restarts: HashMap<Option<&'p str>, Vec<StepId>>,
    /// The user's changes that have no node, or whose node never restarts. Any restart may be meant for them.
    shared: Vec<StepId>,
}

impl<'p> ChangeIndex<'p> {
    fn of(plan: &'p Plan) -> ChangeIndex<'p> {
        let mut changes: HashMap<Option<&str>, Vec<StepId>> = HashMap::new();
        let mut restarts: HashMap<Option<&str>, Vec<StepId>> = HashMap::new();
        for id in plan.ids() {
            let step = plan.step(id);
            if is_restart(step) {
                restarts.entry(plan.owner(id)).or_default().push(id);
            } else if has_undo(step) && !plan.takes_out(id) && !plan.brings_back(id) {
                changes.entry(plan.owner(id)).or_default().push(id);
            }
        }

        let mut shared = Vec::new();
        for (node, steps) in &changes {
            if node.is_some() && restarts.contains_key(node) {
                continue;
            }
            for id in steps {
                if plan.needs_replay(*id) && !plan.step(*id).edits_own_node() {
                    shared.push(*id);
                }
            }
        }
        ChangeIndex { plan, pairs: StepPairs::of(plan), changes, restarts, shared }
    }

    /// Returns the changes that a restart follows, in the order of the plan.
    fn changes_before(&self, id: StepId) -> Vec<StepId> {
        let plan = self.plan;
        let restart = plan.step(id);
        let node = plan.owner(id);
        let temporary = self.temporary_changes(id);
        let is_users_restart = is_users(plan, restart);
        let is_followed = |change: &StepId| {
            let counts = is_users_restart || is_users(plan, plan.step(*change));
            counts && !temporary.contains(change) && plan.is_before(*change, id)
        };

        let own = self.changes.get(&node).into_iter().flatten().copied();
        let mut changes: Vec<StepId> = own.filter(is_followed).collect();
        if completes_installation(plan, id) {
            return changes;
        }

        // If two nodes each have their own change and restart, neither has to restart for the other.
        if node.is_some() && !changes.is_empty() {
            changes.extend(self.shared.iter().copied().filter(is_followed));
        } else {
            changes.extend(self.changes.values().flatten().copied().filter(is_followed));
        }
        // The same holds for the elements of a list, such as namespaces.
        let unit = plan.rollback_unit(id);
        if let Some(each) = plan.each_of(unit)
            && plan.node_of(unit).is_none()
            && changes.iter().any(|change| plan.rollback_unit(*change) == unit)
        {
            changes.retain(|change| plan.common_scope(*change, id) != Some(each));
        }
        changes.sort();
        changes.dedup();
        changes
    }

    /// Returns the changes that only make a restart safe: the run ends them afterwards, without restarting again.
    fn temporary_changes(&self, id: StepId) -> Vec<StepId> {
        let plan = self.plan;
        let restart = plan.step(id);
        let mut pairs = self.pairs.around(plan, id);
        if pairs.is_empty() {
            return Vec::new();
        }

        let mut others = self.restarts.get(&plan.owner(id)).into_iter().flatten().copied();
        let last_twin = others.rfind(|other| plan.step(*other).args == restart.args);
        pairs.retain(|pair| last_twin < Some(pair.end));
        // A local command restarts pods, and these read objects.
        pairs.retain(|pair| restart.node.is_some() || plan.step(pair.start).kind != VerbKind::Object);
        pairs.iter().map(|pair| pair.start).collect()
    }
}

/// Returns whether a restart starts what one of kup's verbs has installed in its lane.
fn completes_installation(plan: &Plan, id: StepId) -> bool {
    let earlier = || plan.steps_beside(id).take_while(|other| *other < id);
    let mut follows = plan.step(id).follows.iter().filter(|claim| claim.name != ClaimName::Changed);
    follows.any(|claim| earlier().any(|other| plan.step(other).ensures.contains(claim)))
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

    // A command on another host, such as a hypervisor, can change this node too.
    let changes_node = |id: StepId| {
        let change = plan.step(id);
        let is_own = plan.needs_replay(id) || (change.is_custom() && has_undo(change));
        is_own && (plan.owner(id).is_none() || plan.nodes_of(id).any(|other| other == node))
    };
    // The undo of a drain returns the node. Without it, the node would stay out of service.
    let can_return = plan.step(way_out).undo != Undo::Nothing;
    (can_return && (way_out.0..back.0).map(StepId).any(changes_node)).then_some(way_out)
}

/// Returns a step as a step of an `undo` block.
fn copy(step: &Step) -> UndoStep {
    let mut repeated = step.clone();
    // An undo leaves no sign on the node that it needs a reboot.
    repeated.set_arg(ArgumentRole::Force, Value::Bool(true));
    if is_restart(step) {
        // It describes the state after the run.
        repeated.set_arg(ArgumentRole::Guard, Value::None);
    }
    // The undos may have stopped the service, or removed it.
    repeated.set_arg(ArgumentRole::IfStopped, Value::Word("skip".to_string()));

    let Step {
        action,
        traits,
        text,
        args,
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
        allow,
        ..
    } = repeated;
    let claims = UndoClaims { kind, effect, needs, ensures, follows, ends, allow, limits: None };
    UndoStep { action, traits, text, args, later, node, long, timeout, retry, claims: Some(claims) }
}
