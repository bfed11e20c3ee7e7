//! What the probes and the rehearsal have found about the steps of a plan.

use engine::plan::Plan;
use stdlib::drain_forecast::{DrainLosses, LossDecision, is_refusal};

use super::data_loss;
use crate::plan::failed_checks::{Failed, FailedChecks};
use crate::plan::issue::{IssueSource, Level, PlanIssue, Topic};
use crate::plan::names::step_name;
use crate::plan::review::PlanReview;

/// Returns the blockers, the checks that fail now, the warnings of all checks, and the steps that run although their probe failed.
pub(crate) fn issues(plan: &Plan, failed: &FailedChecks, losses: &DrainLosses) -> [Vec<PlanIssue>; 4] {
    let of = |level, topic, failures: &Failed| {
        Vec::from_iter(
            failures.iter().map(|(id, failure)| PlanIssue::of_failure(level, topic, plan, *id, failure)),
        )
    };

    let mut blockers = of(Level::Blocker, Topic::Other, &failed.blockers);
    for blocker in blockers.iter_mut().filter(|blocker| is_refusal(&blocker.fix)) {
        *blocker =
            std::mem::take(blocker).with_entries(data_loss::entries(&losses.with(LossDecision::Refused)));
    }
    [
        blockers,
        of(Level::Warning, Topic::FailsNow, &failed.fails_now),
        warnings_of_checks(plan, failed),
        of(Level::Warning, Topic::Risk, &failed.risks),
    ]
}

/// Returns the warnings of all checks, also of those that have failed for another reason.
fn warnings_of_checks(
    plan: &Plan,
    FailedChecks { blockers, fails_now, risks }: &FailedChecks,
) -> Vec<PlanIssue> {
    let passed = plan.ids().map(|id| (id, plan.step(id).work.findings()));
    let failed = blockers.iter().chain(fails_now).chain(risks).map(|(id, failure)| (*id, &*failure.warnings));

    let mut all = Vec::new();
    for (id, findings) in passed.chain(failed) {
        for finding in findings {
            all.push(PlanIssue::of_finding(Topic::Check, step_name(plan, id), finding));
        }
    }
    all
}

pub(super) fn rehearsal(review: &PlanReview) -> Vec<PlanIssue> {
    let warning = |text| PlanIssue {
        source: IssueSource::Rehearsal,
        ..PlanIssue::new(Topic::Other, "rehearsal", text)
    };
    review.rehearsed.warnings.iter().map(warning).collect()
}
