//! Decides whether a stop that occurs at every pace is certain, or whether the plan or an autoscaler may prevent it.
//!
//! A certain stop blocks the plan, and any other is a warning. `earlier_steps.rs` lists the steps that cannot prevent one, for
//! the forecast and the rehearsal; everything else may.

use std::collections::{HashMap, HashSet};
use std::path::Path;

use engine::inventory::Inventory;
use engine::plan::{ExpectedWork, Plan, Step, StepId};

use super::StopObstacle;
use crate::args::{OsUpgradeArgs, VerbArgs};

/// How long each obstacle is certain to exist.
pub(super) struct StopCertainty<'p> {
    /// The drains that meet it, by their keys.
    certain: HashMap<(StopObstacle, &'p str), StepId>,
    /// Those that no step of the plan can remove.
    pub(super) left: Vec<StopObstacle>,
}

impl<'p> StopCertainty<'p> {
    pub(super) fn new(
        plan: &'p Plan,
        inventory: &Inventory,
        dir: &Path,
        may_add_nodes: bool,
    ) -> StopCertainty<'p> {
        let downgrades = plan.steps.iter().any(Step::may_downgrade);
        // The forecast lacks the room of a host that joins.
        let is_new_host =
            |name: &String| inventory.nodes.get(name).is_some_and(|node| node.outside_cluster && !node.etcd);
        let joins =
            plan.steps.iter().position(|step| step.changes() && step.node.as_ref().is_some_and(is_new_host));

        // Find the first step that is no longer certain to meet each obstacle.
        let ends = [StopObstacle::Spec, StopObstacle::Room, StopObstacle::Health].map(|obstacle| {
            let by_cluster = match obstacle {
                _ if has_unready_node(inventory) => Some(0),
                StopObstacle::Spec | StopObstacle::Software => None,
                StopObstacle::Room => may_add_nodes.then_some(0).or(joins),
                StopObstacle::Health => downgrades.then_some(0),
            };
            let by_plan = obstacle.first_doubt(plan, dir, None).map(|doubt| doubt.from);
            (obstacle, by_cluster.into_iter().chain(by_plan).min())
        });

        // `patch os` drains a node only if it has updates, which the plan has found.
        let has_updates =
            |step: &&Step| OsUpgradeArgs::is_of(step) && matches!(step.work, ExpectedWork::Change { .. });
        let patched =
            plan.steps.iter().filter(has_updates).filter(|step| plan.whens(step.scope).count() == 1);
        let patched: HashSet<_> =
            patched.filter_map(|step| plan.whens(step.scope).next()).map(|(scope, _)| scope).collect();

        let mut certain = HashMap::new();
        for (id, step) in plan.ids().zip(&plan.steps).filter(|(_, step)| step.changes()) {
            let runs = !step.maybe
                || plan.whens(step.scope).next().is_some_and(|(scope, _)| patched.contains(&scope));
            if runs && (step.drains() || step.upgraded_group().is_some()) {
                let met = ends.iter().filter(|(_, end)| end.is_none_or(|end| (id.0 as usize) < end));
                certain.extend(met.map(|(obstacle, _)| ((*obstacle, step.key.as_str()), id)));
            }
        }
        let left = ends.iter().filter(|(_, end)| end.is_none()).map(|(obstacle, _)| *obstacle).collect();
        StopCertainty { certain, left }
    }

    /// Returns the drain with this key if it is certain to meet an obstacle.
    pub(super) fn certain_at(&self, key: &str, obstacle: StopObstacle) -> Option<StepId> {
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
