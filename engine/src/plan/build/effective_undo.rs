//! Lets the undos of the user's steps take effect. A restored file changes nothing until its service restarts, or its node reboots.
//! So a restart repeats itself as its undo, and lists the changes that it followed, in any stage. And what ran on a drained node is
//! undone on a drained node.

use std::collections::HashMap;

use dsl::program::{Kind, Role};
use dsl::value::Value;

use crate::claim::Name;
use crate::plan::undo::{does_the_same, has_undo, is_users};
use crate::plan::{Pairs, Plan, Step, StepId, Undo, UndoClaims, UndoStep, service};

/// Words of commands that load the current configuration.
const RESTART_VERBS: &[&str] = &[
    "restart",
    "reload",
    "daemon-reload",
    "daemon-reexec",
    "try-restart",
    "reload-or-restart",
    "try-reload-or-restart",
    "--reload",
    "--reload-rules",
    "-HUP",
    "update-grub",
    "grub2-mkconfig",
    "update-initramfs",
    "update-ca-certificates",
    "update-ca-trust",
    "ldconfig",
];

/// Words of commands that only check something before or after a restart.
const CHECK_VERBS: &[&str] = &["status", "is-active", "configtest", "validate", "--check", "--test"];

/// Adds these undos to a plan.
pub(super) fn pass(plan: &mut Plan) {
    if !plan.steps.iter().any(|step| is_users(plan, step)) {
        return;
    }

    let index = Index::of(plan);
    let mut restarts = Vec::new();
    for id in plan.ids().filter(|id| is_restart(plan.step(*id))) {
        restarts.push((id, index.changes_before(id)));
    }
    for (id, changes) in restarts {
        repeat_restart(plan, id, changes);
    }

    for id in plan.ids() {
        if plan.step(id).undo == Undo::Nothing
            && let Some(way_out) = way_out_around_changes(plan, id)
        {
            plan.steps[id.0 as usize].undo = Undo::Steps(vec![copy(plan.step(way_out))]);
        }
    }
}

fn is_reboot(step: &Step) -> bool {
    Name::Kernel.is_in(&step.ensures) && step.arg(Role::Force).is_some()
}

/// Returns whether a step only lets earlier changes take effect. A command that is its own undo does this too, such as `update-grub`.
fn is_restart(step: &Step) -> bool {
    match &step.undo {
        Undo::Nothing if step.kind == Kind::Command => {
            step.text_arg(Role::Command).is_some_and(only_restarts)
        }
        Undo::Nothing => step.kind == Kind::Restart || is_reboot(step),
        Undo::Steps(steps) => matches!(steps.as_slice(), [undo] if does_the_same(undo, step)),
        Undo::Itself | Undo::OneWay(_) => false,
    }
}

/// Returns whether a command line without an undo is safe to repeat, such as `systemctl daemon-reload && systemctl restart app`.
fn only_restarts(line: &str) -> bool {
    let mut restarts = false;
    for command in line.replace("2>&1", "").split(['&', '|', ';', '\n']) {
        let words: Vec<&str> = command.split_whitespace().collect();
        let Some(program) = words.first().and_then(|path| path.rsplit('/').next()) else { continue };
        let is_verb = |word: &&str| RESTART_VERBS.contains(word);

        let applies =
            matches!((program, &words[1..]), ("sysctl", ["--system" | "-p", ..]) | ("netplan", ["apply"]));
        let checks = matches!(
            (program, &words[1..]),
            ("sleep" | "true" | "test", _) | ("haproxy", ["-c", ..]) | (_, ["-t"])
        );

        if applies || words.iter().any(is_verb) || program.split(['-', '_', '.']).any(|part| is_verb(&part)) {
            restarts = true;
        } else if !checks && !words.iter().any(|word| CHECK_VERBS.contains(word)) {
            return false;
        }
    }
    restarts
}

fn repeat_restart(plan: &mut Plan, id: StepId, changes: Vec<StepId>) {
    let restart = plan.step(id);
    let Some(first) = changes.first() else { return };

    // The playbook may already repeat it: in the undo of the first change, or in that of the drain.
    let repeats_it =
        |other: StepId| plan.step(other).undo.steps().iter().any(|undo| does_the_same(undo, restart));
    let always_runs = |step: &Step| {
        step.kind == Kind::Command && !step.has_guard() && plan.whens(step.scope).next().is_none()
    };
    let covers_all = changes.len() == 1 || always_runs(plan.step(*first));
    let is_repeated = (covers_all && repeats_it(*first)) || plan.drain_around(id).is_some_and(repeats_it);

    let step = &mut plan.steps[id.0 as usize];
    if is_repeated {
        step.undo = Undo::Nothing;
        return;
    }
    if step.kind != Kind::Command || step.undo == Undo::Nothing {
        step.undo = Undo::Steps(vec![copy(step)]);
    }
    step.undo_after = changes;
}

/// The changes and the restarts of a plan by [`Plan::owner`], so that a plan for many nodes stays fast.
struct Index<'p> {
    plan: &'p Plan,
    pairs: Pairs,
    changes: HashMap<Option<&'p str>, Vec<StepId>>,
    restarts: HashMap<Option<&'p str>, Vec<StepId>>,
    /// The user's changes that have no node, or whose node never restarts. Any restart may be meant for them.
    shared: Vec<StepId>,
}

impl<'p> Index<'p> {
    fn of(plan: &'p Plan) -> Index<'p> {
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
        Index { plan, pairs: Pairs::of(plan), changes, restarts, shared }
    }

    /// Returns the changes that a restart follows, in the order of the plan.
    fn changes_before(&self, id: StepId) -> Vec<StepId> {
        let plan = self.plan;
        let restart = plan.step(id);
        let node = plan.owner(id);
        let temporary = self.temporary_changes(id);
        let is_followed = |change: &StepId| {
            let counts = is_users(plan, restart) || is_users(plan, plan.step(*change));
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
        changes.sort();
        changes.dedup();
        changes
    }

    /// Returns the changes that only make a restart safe: the run ends them afterwards, without restarting again.
    fn temporary_changes(&self, id: StepId) -> Vec<StepId> {
        let plan = self.plan;
        let restart = plan.step(id);
        let others = self.restarts.get(&plan.owner(id)).into_iter().flatten().copied();
        let last_twin = others.filter(|other| plan.step(*other).args == restart.args).max();

        let mut pairs = self.pairs.around(plan, id);
        pairs.retain(|pair| last_twin < Some(pair.end));
        // A local command restarts pods, and these read objects.
        pairs.retain(|pair| restart.node.is_some() || plan.step(pair.start).kind != Kind::Object);
        pairs.iter().map(|pair| pair.start).collect()
    }
}

/// Returns whether a restart starts what one of kup's verbs has installed in its lane.
fn completes_installation(plan: &Plan, id: StepId) -> bool {
    let follows = &plan.step(id).follows;
    let earlier = plan.steps_beside(id).filter(|other| *other < id);
    earlier
        .flat_map(|other| &plan.step(other).ensures)
        .any(|claim| claim.name != Name::Changed && follows.contains(claim))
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
    repeated.set_arg(Role::Force, Value::Bool(true));
    if is_restart(step) {
        // It describes the state after the run.
        repeated.set_arg(Role::Guard, Value::None);
    }
    // The undos may have stopped the service, or removed it.
    repeated.set_arg(Role::IfStopped, Value::Word("skip".to_string()));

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
    let claims = UndoClaims { kind, effect, needs, ensures, follows, ends, allow };
    UndoStep { action, traits, text, args, later, node, long, timeout, retry, claims: Some(claims) }
}

#[cfg(test)]
mod tests {
    use super::only_restarts;

    #[test]
    fn a_command_is_repeated_only_if_each_part_reloads_or_checks() {
        for line in ["sysctl --system >/dev/null 2>&1", "nginx -t && systemctl reload nginx", "update-grub"] {
            assert!(only_restarts(line), "{line}");
        }
        for line in [
            "rm -r /data && systemctl restart db",
            "sysctl -w a=1",
            "nginx -t",
            "docker run --restart=always a",
        ] {
            assert!(!only_restarts(line), "{line}");
        }
    }
}
