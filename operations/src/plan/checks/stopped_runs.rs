//! Compares a plan with the journals of stopped runs. Nodes record only the changes that a later run can adopt, so only a journal
//! has the other commands and the check that a canary has failed.

use std::collections::HashSet;

use dsl::program::VerbKind;
use engine::plan::{Plan, Step};
use engine::scheduler::StepState;
use runtime::action::recorded_undos;
use stdlib::preflight::of_plan::{StepFinding, unfinished_runs};

use crate::Context;
use crate::options::RunOptions;
use crate::plan::planning::ProbedPlan;
use crate::record::open_runs;
use crate::record::run_record::RunRecord;
use crate::record::superseded::LaterRuns;

/// Returns the cordoned nodes that the plan would return too early, and the undos that it would lose.
pub(crate) fn findings(cx: &Context, args: &RunOptions, planned: &ProbedPlan) -> Vec<StepFinding> {
    let (plan, inventory) = (&planned.plan, &planned.session.inventory);
    if !plan.steps.iter().any(Step::is_custom) && !inventory.nodes.values().any(|node| node.unschedulable) {
        return Vec::new();
    }
    let mut runs = open_runs::for_command(cx, args);
    runs.retain(|saved| saved.stored.inventory.cluster == inventory.cluster);

    let mut found = Vec::new();
    let mut seen = HashSet::new();
    for saved in &runs {
        for (id, _) in saved.unsolved_failures() {
            let Some(node) = saved.plan().subject(id).and_then(|name| inventory.nodes.get(name)) else {
                continue;
            };
            if node.unschedulable && saved.summary().cordoned.contains(&node.name) && seen.insert(&node.name)
            {
                found.extend(unfinished_runs::early_return(
                    plan,
                    &node.name,
                    saved.id(),
                    saved.plan().step(id),
                ));
            }
        }
    }

    // Only the next run of the same playbook is its correction.
    if let Some(aborted) = runs.iter().find(|saved| saved.is_aborted() && saved.plan().title == plan.title)
        && LaterRuns::of(cx, aborted).all.is_empty()
    {
        found.extend(lost_undos(plan, aborted));
    }
    found
}

/// Returns the commands in the unfinished lanes of a run whose undo a plan lacks.
fn lost_undos(plan: &Plan, aborted: &RunRecord) -> Vec<StepFinding> {
    let (old, state) = (aborted.plan(), aborted.state());
    let mut found = Vec::new();
    for (id, step) in old.ids().zip(&old.steps) {
        let is_in_place = state.step(id).changed && state.step(id).state != StepState::Undone;
        let is_unfinished = old.outer_lane(step.scope).is_some_and(|lane| !state.scope(lane).closed);
        let is_recorded = old.trigger(id).is_some() || old.is_attached(id) || old.repeats_in_rollback(id);
        let Some(node) = old.subject(id).filter(|_| step.kind == VerbKind::Command) else { continue };
        if !is_in_place || !is_unfinished || is_recorded {
            continue;
        }

        let own = Vec::from_iter(plan.ids().filter(|id| plan.subject(*id) == Some(node)));
        let mut lost = recorded_undos(step);
        lost.retain(|undo| !own.iter().any(|id| recorded_undos(plan.step(*id)).contains(undo)));
        if let Some(first) = own.first().filter(|_| !lost.is_empty()) {
            found.push(unfinished_runs::lost_undo(
                *first,
                node,
                aborted.id(),
                &format!("`{}`", lost.join("`, `")),
            ));
        }
    }
    found
}
