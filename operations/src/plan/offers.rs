//! The decisions that a person can make before a run. Each is a remedy that sets a parameter, and that has a question.

use engine::params::GivenValue;
use engine::problem::{Advice, Remedy, accepting};
use stdlib::drain_forecast::{self, LossDecision, LossKind, is_refusal};

use crate::options::RunOptions;
use crate::plan::checks::data_loss;
use crate::plan::issue::{Affected, Level, PlanIssue};
use crate::plan::params::GivenValues;
use crate::plan::review::PlanReview;
use crate::wording::count;

/// A value for a parameter about which the user has not decided.
#[derive(Debug)]
pub struct OpenOffer {
    /// The name of the parameter.
    pub param: String,
    /// Its value.
    pub value: String,
    /// One short question. A yes sets the value, unless there are `findings`.
    pub question: String,
    /// The findings that a yes accepts instead, because the value would also cover what the question does not list.
    pub findings: Vec<String>,
    /// The findings that the value settles.
    pub reasons: Vec<String>,
    /// The workloads that the decision is about. Those that stand out come first.
    pub entries: Vec<Affected>,
    /// Whether the plan cannot run without the value.
    pub is_needed: bool,
}

impl OpenOffer {
    /// Returns the offer for a problem, if its advice is one remedy with a question.
    fn of(advice: &Advice, reason: String) -> Option<OpenOffer> {
        let [Remedy::Set { param, value, question }] = advice.remedies() else { return None };
        let (param, value, question) = (param.clone(), value.clone(), question.clone());
        let offer = OpenOffer {
            param,
            value,
            question,
            findings: Vec::new(),
            reasons: vec![reason],
            entries: Vec::new(),
            is_needed: false,
        };
        (!offer.question.is_empty()).then_some(offer)
    }

    /// Returns the options that stand for a yes.
    pub fn options(&self) -> String {
        if self.findings.is_empty() {
            Remedy::set(&self.param, &self.value).line("")
        } else {
            accepting(&self.findings).trim_start().to_string()
        }
    }

    /// Records a yes. The plan is then the same as with its options.
    pub fn accept(&self, args: &mut RunOptions, given: &mut GivenValues) {
        for finding in &self.findings {
            args.add_accepted(finding, "confirmed at the prompt");
        }
        if self.findings.is_empty() {
            args.set_value(&self.param, &self.value);
            given.insert(self.param.clone(), GivenValue::set(&self.value));
        }
    }

    /// Returns whether the playbook has the parameter, and the user has not chosen its value.
    fn is_open(&self, review: &PlanReview, given: &GivenValues) -> bool {
        let now = review.plan.params.get(&self.param);
        !given.contains_key(&self.param) && now.is_some_and(|now| now.to_string() != self.value)
    }
}

/// Returns the open offers of a plan with its forecast, first those that it needs. There are none if the plan would still be
/// blocked with all of them.
pub fn open(review: &PlanReview, given: &GivenValues) -> Vec<OpenOffer> {
    if review.issues.is_blocked_by_law() {
        return Vec::new();
    }

    // Each blocker needs offers that settle it.
    let mut all = Vec::new();
    for (_, blocker) in review.issues.failures(Level::Blocker) {
        let Some(offers) = that_settle(review, blocker) else { return Vec::new() };
        for offer in offers {
            if !offer.is_open(review, given) {
                return Vec::new();
            }
            add(&mut all, OpenOffer { is_needed: true, ..offer });
        }
    }

    // The offers against warnings are optional.
    if review.plan.has_work() {
        for offer in of_warnings(review).into_iter().filter(|offer| offer.is_open(review, given)) {
            add(&mut all, offer);
        }
    }
    all
}

/// Returns the offers that settle a blocker, or `None` if a part of it has no offer.
fn that_settle(review: &PlanReview, blocker: &PlanIssue) -> Option<Vec<OpenOffer>> {
    if is_refusal(&blocker.fix) {
        let refused = review.forecast.drains.losses.with(LossDecision::Refused);
        let has_other_loss = refused.iter().any(|loss| loss.kind == LossKind::BarePod);
        return if has_other_loss { None } else { Some(vec![of_emptydirs(review)?]) };
    }
    if blocker.findings.is_empty() {
        return None;
    }
    blocker.findings.iter().map(|finding| OpenOffer::of(&finding.hint, finding.message())).collect()
}

/// Returns the offer to delete the emptyDirs, if a drain refuses some.
fn of_emptydirs(review: &PlanReview) -> Option<OpenOffer> {
    let mut refused = review.forecast.drains.losses.with(LossDecision::Refused);
    refused.retain(|loss| loss.kind == LossKind::EmptyDirs);
    if refused.is_empty() {
        return None;
    }

    let reason = format!(
        "Draining deletes the emptyDir volumes of {}. Persistent volumes are not affected.",
        count(refused.len(), "workload")
    );
    let offer = OpenOffer::of(&drain_forecast::allow_emptydir(), reason)?;
    // If they are accepted and still refused, the playbook itself says `emptydir=refuse`.
    let findings = review.forecast.drains.losses.emptydir_findings();
    if findings.iter().all(|finding| review.plan.acceptance(finding).is_some()) {
        return None;
    }
    Some(OpenOffer { findings, entries: data_loss::entries(&refused), ..offer })
}

/// Returns the offers of all that does not block the run.
fn of_warnings(review: &PlanReview) -> Vec<OpenOffer> {
    let mut offers = Vec::from_iter(of_emptydirs(review));
    for cause in review.forecast.drains.causes().filter(|cause| !is_refusal(&cause.fix)) {
        offers.extend(OpenOffer::of(&cause.fix, cause.text.clone()));
    }

    let failed = review.issues.failures(Level::Warning).flat_map(|(_, issue)| &issue.findings);
    for finding in failed.chain(review.plan.steps.iter().flat_map(|step| step.work.findings())) {
        if !is_refusal(&finding.hint) {
            offers.extend(OpenOffer::of(&finding.hint, finding.message()));
        }
    }
    offers
}

/// Adds an offer. A parameter gets only one question.
fn add(all: &mut Vec<OpenOffer>, offer: OpenOffer) {
    let Some(known) = all.iter_mut().find(|known| known.param == offer.param) else { return all.push(offer) };
    if known.value == offer.value && known.is_needed == offer.is_needed {
        for reason in offer.reasons {
            if !known.reasons.contains(&reason) {
                known.reasons.push(reason);
            }
        }
    }
}
