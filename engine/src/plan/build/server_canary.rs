//! Makes the first control plane node the canary of a cluster without workers. Playbooks give `soak`, `canary_question` and
//! `canary_pods` to their loop over the workers, where they would have no effect.

use std::collections::BTreeSet;

use dsl::value::Value;

use super::PlanDraft;
use crate::plan::{Gate, ScopeId, ScopeKind, service};

pub(super) fn pass(draft: &mut PlanDraft<'_>) {
    let plan = &mut draft.plan;
    let soak = if let Some(Value::Duration(ms)) = plan.params.get("soak") { *ms } else { 0 };
    let question = plan.params.get("canary_question").and_then(Value::as_text).map(str::to_string);
    let is_wanted =
        soak > 0 || question.is_some() || plan.params.get("canary_pods") == Some(&Value::Bool(true));
    let has_workers = draft.cluster.inventory.nodes.values().any(|node| node.is_worker() && !node.etcd);
    if !is_wanted || has_workers || plan.params.get("canary") == Some(&Value::Number(0)) {
        return;
    }

    let disruptions = plan.steps.iter().filter(|step| service::taken_out(step).is_some());
    let loops: BTreeSet<ScopeId> =
        disruptions.filter_map(|step| plan.each_of(plan.outer_lane(step.scope)?)).collect();

    // The nearest loop does for the control plane what the empty one would do for workers.
    let nearest = |empty: &ScopeId| loops.range(..empty).next_back().or(loops.first()).copied();
    let mut chosen: Vec<ScopeId> = draft.empty_canary_loops.iter().filter_map(nearest).collect();

    // A hop that workers may skip has no such loop, but it gives the control plane a new version too.
    for hop in draft.hop_loops.iter().filter_map(|each| plan.lanes(*each)).flat_map(|hops| &hops.lanes) {
        let own: Vec<ScopeId> = loops.iter().copied().filter(|each| plan.is_in(*each, *hop)).collect();
        let has_canary =
            |each: &ScopeId| chosen.contains(each) || plan.lanes(*each).is_some_and(|lanes| lanes.canary > 0);
        if plan.params.contains_key("canary") && !own.iter().any(has_canary) {
            chosen.extend(own.last());
        }
    }

    for each in chosen {
        let ScopeKind::Each(lanes) = &mut plan.scopes[each.0 as usize].kind else { continue };
        if lanes.lanes.len() < 2 || lanes.canary > 0 {
            continue;
        }
        lanes.canary = 1;
        lanes.soak = soak;

        // An approval of the whole loop must still come before its first node.
        if let Some(own) = plan.approvals.remove(&Gate::Scope(each)) {
            let first = plan.approvals.entry(Gate::Scope(lanes.lanes[0])).or_default();
            *first = if first.is_empty() { own } else { format!("{own}; {first}") };
        }
        plan.approvals.extend(question.clone().map(|question| (Gate::Scope(each), question)));
    }
}
