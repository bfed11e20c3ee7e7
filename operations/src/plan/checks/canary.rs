//! Predicts the canaries of an OS patch, and warns if they miss its riskiest update.

use std::collections::{HashMap, HashSet};

use dsl::program::FIRST_WORKERS;
use engine::plan::{Lanes, Plan, ScopeId};
use stdlib::os::Risk;

use crate::plan::reasons::{Concern, Topic};
use crate::plan::review::PlanReview;
use crate::wording::first_of;

/// Returns the lanes that will probably be the canaries. The run passes over a node that turns out to have no work.
pub fn expected(plan: &Plan, each: &Lanes) -> Vec<ScopeId> {
    if each.canary == 0 {
        return Vec::new();
    }

    let mut with_work = HashSet::new();
    for step in plan.steps.iter().filter(|step| step.changes()) {
        if !step.maybe || Risk::of_step(step).is_some() {
            with_work.extend(plan.around(step.scope));
        }
    }
    let mut lanes = each.lanes.clone();
    lanes.sort_by_key(|lane| !with_work.contains(lane));
    lanes.truncate(each.canary);
    lanes
}

pub(super) fn warnings(review: &PlanReview) -> Vec<Concern> {
    let PlanReview { plan, session, .. } = review;
    let risks =
        plan.steps.iter().filter_map(|step| Some((plan.outer_lane(step.scope)?, Risk::of_step(step)?)));
    let risks: HashMap<ScopeId, Risk> = risks.collect();
    let names = |lanes: &[ScopeId]| {
        Vec::from_iter(lanes.iter().filter_map(|lane| plan.node_of(*lane)).map(str::to_string))
    };

    let mut all = Vec::new();
    for each in plan.scope_ids().filter_map(|id| plan.lanes(id)).filter(|each| each.canary > 0) {
        let highest = each.lanes.iter().filter_map(|lane| risks.get(lane)).max();
        let update = match highest {
            Some(Risk::Kernel) => "kernel",
            Some(Risk::Runtime) => "container runtime",
            Some(Risk::Ordinary) | None => continue,
        };
        let risky = Vec::from_iter(each.lanes.iter().copied().filter(|lane| risks.get(lane) == highest));
        let canaries = expected(plan, each);
        if canaries.iter().any(|lane| risky.contains(lane)) {
            continue;
        }

        let (canaries, nodes) = (names(&canaries), names(&risky));
        let text = format!("does not test the {update} update for {}", first_of(&nodes));
        let mut warning = Concern::new(Topic::Check, format!("canary {}", first_of(&canaries)), text);

        // The setting moves no node past a control plane node, or against `order by`.
        let is_server =
            |name: &String| session.inventory.nodes.get(name).is_some_and(|node| node.control_plane);
        let is_fixed =
            canaries.iter().any(is_server) || each.pools.barriers.iter().any(|barrier| *barrier <= risky[0]);
        if !is_fixed
            && plan.params.contains_key(FIRST_WORKERS)
            && plan.shown_name(FIRST_WORKERS) != FIRST_WORKERS
        {
            warning = warning.with_fix(format!("`--set first_workers={0}` makes {0} the canary", nodes[0]));
        }
        all.push(warning);
    }
    all
}
