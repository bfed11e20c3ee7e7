//! Decides whether a stop that occurs at every pace is certain, or whether the plan or an autoscaler may prevent it.

use std::collections::{HashMap, HashSet};
use std::path::Path;

use dsl::program::{Kind, Property, Role};
use engine::inventory::Inventory;
use engine::plan::effects::{Certainty, Change, HostEffects};
use engine::plan::{Plan, Step, StepId, Work};
use runtime::local_files;

use crate::args::{OsUpgradeArgs, VerbArgs};

/// What a stop depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Blocker {
    /// The spec of a PDB or a workload.
    Spec,
    /// New pods fit on no node.
    Room,
    /// Pods or a webhook are failing.
    Health,
}

impl Blocker {
    /// Returns whether a step with these effects could remove it.
    pub fn may_be_removed_by(self, step: &Step, effects: &HostEffects) -> bool {
        let may = |change| effects.does(change) != Certainty::No;
        // Moving the etcd leader counts as an object change, but has no namespace.
        let is_object = step.kind == Kind::Object && step.traits.param(Role::Namespace).is_some();
        let changes_objects = is_object || step.has(Property::InstallsAddon) || may(Change::Other);
        let changes_capacity =
            step.has(Property::ConfiguresKubelet) || may(Change::Kubelet) || may(Change::HugePages);
        match self {
            Blocker::Spec => changes_objects,
            Blocker::Room => changes_objects || changes_capacity,
            // Almost any change to a host can end a crash loop.
            Blocker::Health => changes_objects || !effects.only(&[Change::Files, Change::Download]),
        }
    }
}

/// How long each obstacle is certain to exist.
pub(super) struct Doubts<'p> {
    /// The drains that meet it, by their keys.
    certain: HashMap<(Blocker, &'p str), StepId>,
    /// Those that no step of the plan can remove.
    pub(super) left: Vec<Blocker>,
}

impl<'p> Doubts<'p> {
    pub(super) fn new(plan: &'p Plan, inventory: &Inventory, dir: &Path, may_add_nodes: bool) -> Doubts<'p> {
        let mut left = vec![Blocker::Spec, Blocker::Room, Blocker::Health];
        let downgrades = plan.steps.iter().any(Step::may_downgrade);
        left.retain(|obstacle| match obstacle {
            _ if has_unready_node(inventory) => false,
            Blocker::Spec => true,
            Blocker::Room => !may_add_nodes,
            Blocker::Health => !downgrades,
        });

        // `patch os` drains a node only if it has updates, which the plan has found.
        let has_updates =
            |step: &&Step| OsUpgradeArgs::is_of(step) && matches!(step.work, Work::Change { .. });
        let patched =
            plan.steps.iter().filter(has_updates).filter(|step| plan.whens(step.scope).count() == 1);
        let patched: HashSet<_> =
            patched.filter_map(|step| plan.whens(step.scope).next()).map(|(scope, _)| scope).collect();

        let mut certain = HashMap::new();
        for (id, step) in plan.ids().zip(&plan.steps).filter(|(_, step)| step.changes()) {
            let runs = !step.maybe
                || plan.whens(step.scope).next().is_some_and(|(scope, _)| patched.contains(&scope));
            if runs && (step.drains() || step.upgraded_group().is_some()) {
                certain.extend(left.iter().map(|obstacle| ((*obstacle, step.key.as_str()), id)));
            }
            let effects = local_files::effects(step, dir);
            left.retain(|obstacle| !obstacle.may_be_removed_by(step, &effects));
        }
        Doubts { certain, left }
    }

    /// Returns the drain with this key if it is certain to meet an obstacle.
    pub(super) fn certain_at(&self, key: &str, obstacle: Blocker) -> Option<StepId> {
        self.certain.get(&(obstacle, key)).copied()
    }
}

/// Returns whether a plan downgrades something, or works on a NotReady node. That may bring missing pods back.
pub fn is_repair(plan: &Plan, inventory: &Inventory) -> bool {
    plan.steps.iter().any(Step::may_downgrade) || has_unready_node(inventory)
}

fn has_unready_node(inventory: &Inventory) -> bool {
    inventory.nodes.values().any(|node| !node.ready && !node.outside_cluster)
}
