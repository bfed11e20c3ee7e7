//! Rejects decisions that would be outdated. Conditions and the sets of loops are evaluated when the plan is
//! made. If one of them reads a fact that an earlier step of the same plan changes, its result would be
//! wrong.

use std::collections::HashMap;

use dsl::code;

use super::{FactsRead, PlanDraft, plan_error};
use crate::claim::ANY;
use crate::plan::{Plan, StepId};

/// Reports each condition or set that reads a fact of a node which an earlier step changes.
pub(super) fn pass(draft: &mut PlanDraft<'_>) {
    if draft.facts_read.is_empty() {
        return;
    }

    let plan = &draft.plan;
    // The steps that change a fact of a node, in the order of the plan.
    let mut changes: HashMap<(&str, &str), Vec<StepId>> = HashMap::new();
    for id in plan.ids() {
        for claim in &plan.step(id).ensures {
            changes.entry(claim.parts()).or_default().push(id);
        }
    }

    let mut findings = Vec::new();
    for read in &draft.facts_read {
        // Find an earlier step that changes one of the facts, on this node or on any node.
        let changed = read.facts.iter().find_map(|(node, fact)| {
            let steps = [node.as_str(), ANY].into_iter();
            let mut steps = steps.filter_map(|node| changes.get(&(fact.as_str(), node))).flatten();
            Some((node, fact, *steps.find(|id| is_earlier(plan, **id, read))?))
        });
        if let Some((node, fact, step)) = changed {
            let verb = &plan.step(step).action;
            let text =
                format!("this reads the `{fact}` of {node}, but `{verb}` changes it earlier in the plan");
            let hints = [
                "kup evaluates this at plan time, before any step runs",
                "use a fact that no step changes, or a second playbook that runs after this one",
            ];
            findings.push(plan_error(code::K0605, Some(read.span), text, "evaluated before the run", &hints));
        }
    }

    for finding in findings {
        draft.find(finding);
    }
}

/// Returns whether a step comes before the place that reads facts.
fn is_earlier(plan: &Plan, id: StepId, read: &FactsRead) -> bool {
    let Some(stage) = plan.stage_of(plan.step(id).scope) else { return false };
    if stage == read.stage { (id.0 as usize) < read.steps } else { plan.is_stage_before(stage, read.stage) }
}
