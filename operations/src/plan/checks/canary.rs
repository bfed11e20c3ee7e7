//! Predicts the canaries of an OS patch, and chooses one that tests its riskiest update.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use dsl::program::{FIRST_WORKERS, Program};
use engine::inventory::Inventory;
use engine::params::{GivenValue, ValueOrigin};
use engine::plan::{Lanes, Plan, ScopeId};
use indexmap::IndexSet;
use stdlib::os::UpdateRisk;

/// Returns the lanes that will probably be the canaries. The run passes over a node that turns out to have no work.
pub fn expected(plan: &Plan, each: &Lanes) -> Vec<ScopeId> {
    if each.canary == 0 {
        return Vec::new();
    }

    let mut with_work = HashSet::new();
    for step in plan.steps.iter().filter(|step| step.changes()) {
        if !step.maybe || UpdateRisk::of_step(step).is_some() {
            with_work.extend(plan.around(step.scope));
        }
    }
    let mut lanes = each.lanes.clone();
    lanes.sort_by_key(|lane| !with_work.contains(lane));
    lanes.truncate(each.canary);
    lanes
}

/// Returns a value for `first_workers` if the canaries miss the riskiest update, and the user has not chosen them.
pub(in crate::plan) fn first_workers(
    program: &Program,
    plan: &Plan,
    inventory: &Inventory,
) -> Option<GivenValue> {
    // A parameter of the user can have the name of the setting.
    let has_setting = program.params.iter().any(|param| param.name == FIRST_WORKERS && param.is_shipped);
    if !has_setting || plan.is_set(FIRST_WORKERS) {
        return None;
    }

    let risks =
        plan.steps.iter().filter_map(|step| Some((plan.outer_lane(step.scope)?, UpdateRisk::of_step(step)?)));
    let risks: HashMap<ScopeId, UpdateRisk> =
        risks.filter(|(_, risk)| *risk > UpdateRisk::Ordinary).collect();
    let is_worker = |lane: &ScopeId| {
        plan.node_of(*lane).and_then(|name| inventory.nodes.get(name)).is_some_and(|node| !node.control_plane)
    };

    let mut chosen = IndexSet::new();
    for each in plan.scope_ids().filter_map(|id| plan.lanes(id)).filter(|each| each.canary > 0) {
        // The setting moves no node past a control plane node, or against `order by`.
        let barrier = each.pools.barriers.first();
        let movable = each.lanes.iter().take_while(|lane| is_worker(lane) && Some(*lane) != barrier);
        let Some(riskiest) = movable.min_by_key(|lane| Reverse(risks.get(*lane))) else { continue };
        if expected(plan, each).iter().all(|canary| risks.get(canary) < risks.get(riskiest)) {
            chosen.extend(plan.node_of(*riskiest));
        }
    }

    let origin = ValueOrigin::Playbook("riskiest OS update".to_string());
    (!chosen.is_empty()).then(|| GivenValue { origin, ..GivenValue::set(Vec::from_iter(chosen).join(",")) })
}
