//! Warns of the steps that a rollback omits because kup cannot tell what they do.

use std::collections::HashSet;

use dsl::program::OnFailure;
use engine::law::expected_worker_rollback;
use engine::plan::rollback::{Omission, RollbackStep};
use engine::plan::{Plan, StepId};

use crate::plan::issue::{PlanIssue, Topic};
use crate::plan::review::PlanReview;

/// Returns one warning for each such line of the playbook.
pub(super) fn omissions(review: &PlanReview) -> Vec<PlanIssue> {
    let plan = &review.plan;
    if !plan.ids().any(|id| plan.step(id).changes() && plan.needs_replay(id)) {
        return Vec::new();
    }
    let mut steps = review.rollback().to_vec();
    if plan.on_failure == OnFailure::Rollback {
        steps.extend(expected_worker_rollback(plan, &review.session.inventory));
    }
    steps.extend(review.stage_rollbacks().iter().flat_map(|(_, steps)| steps));

    let mut lines = HashSet::new();
    let mut warnings = Vec::new();
    for step in steps {
        let RollbackStep::Omit(id, omission) = step else { continue };
        let step = plan.step(id);
        if let Some(fix) = omission.fix(step)
            && !(omission == Omission::MayApplyChange && only_follows_nodes(plan, id))
            && lines.insert(step.span)
        {
            let text = format!("a rollback will not repeat `{}`: {}", step.short_text(), omission.reason());
            warnings.push(PlanIssue::new(Topic::Other, "rollback", text).with_fix(fix));
        }
    }
    warnings
}

/// A local command after changes to nodes is usually a notification. The rollback's list still shows its omission.
fn only_follows_nodes(plan: &Plan, command: StepId) -> bool {
    let mut changes = plan.ids().filter(|id| *id < command && plan.needs_replay(*id));
    plan.owner(command).is_none() && changes.all(|id| plan.owner(id).is_some())
}
