//! What the probes, the laws and the rehearsal have found about the steps of a plan.

use engine::law::Violation;
use engine::plan::{Plan, StepId};
use engine::problem::Failure;
use stdlib::drain_forecast::{LossDecision, is_refusal};

use super::data_loss;
use crate::plan::failed_checks::FailedChecks;
use crate::plan::laws::forbids_run;
use crate::plan::names::step_name;
use crate::plan::reasons::{Concern, Topic};
use crate::plan::review::PlanReview;

/// Returns the failed checks and the broken laws that forbid the run.
pub(super) fn blockers(review: &PlanReview) -> Vec<Concern> {
    let mut all = Vec::new();
    for failed in &review.failed.blockers {
        let mut blocker = of_failure(Topic::Other, &review.plan, failed);
        if is_refusal(&blocker.fix) {
            blocker = blocker
                .with_entries(data_loss::entries(&review.forecast.drains.losses.with(LossDecision::Refused)));
        }
        all.push(blocker);
    }
    all.extend(review.violations.iter().filter(|broken| forbids_run(broken.law)).map(of_law));
    all
}

/// Returns the checks that fail now, but run again after a change.
pub(super) fn failing_now(review: &PlanReview) -> Vec<Concern> {
    let mut all = Vec::new();
    for failed in &review.failed.fails_now {
        let mut warning = of_failure(Topic::FailsNow, &review.plan, failed);
        warning.text += "; checked again during the run";
        all.push(warning);
    }
    all
}

/// Returns the warnings of all checks, also of those that have failed for another reason.
pub(super) fn warnings_of_checks(review: &PlanReview) -> Vec<Concern> {
    let PlanReview { plan, failed: FailedChecks { blockers, fails_now, risks }, .. } = review;
    let passed = plan.ids().map(|id| (id, plan.step(id).work.findings()));
    let failed = blockers.iter().chain(fails_now).chain(risks).map(|(id, failure)| (*id, &*failure.warnings));

    let mut all = Vec::new();
    for (id, findings) in passed.chain(failed) {
        for finding in findings {
            all.push(Concern::of_finding(Topic::Check, step_name(plan, id), finding));
        }
    }
    all
}

/// Returns the steps that run although their probe has failed.
pub(super) fn risks(review: &PlanReview) -> Vec<Concern> {
    review.failed.risks.iter().map(|failed| of_failure(Topic::Risk, &review.plan, failed)).collect()
}

/// Returns the broken laws that still allow the run.
pub(super) fn broken_laws(review: &PlanReview) -> Vec<Concern> {
    review.violations.iter().filter(|broken| !forbids_run(broken.law)).map(of_law).collect()
}

pub(super) fn rehearsal(review: &PlanReview) -> Vec<Concern> {
    review.rehearsed.warnings.iter().map(|text| Concern::new(Topic::Other, "rehearsal", text)).collect()
}

fn of_failure(topic: Topic, plan: &Plan, (id, failure): &(StepId, Failure)) -> Concern {
    let reason = Concern::new(topic, step_name(plan, *id), &failure.message).with_fix(&failure.hint);
    Concern { output: failure.output.clone(), findings: failure.findings.clone(), ..reason }
}

fn of_law(broken: &Violation) -> Concern {
    Concern::new(Topic::Law, format!("safety rule {}", broken.law.name()), &broken.text)
}
