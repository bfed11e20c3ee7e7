//! The decisions that a person can make before a run. Each is the value of a parameter that a check or the forecast offers.

use engine::params::GivenValue;
use engine::plan::Work;
use engine::problem::{Failure, Finding, Offer};
use stdlib::drain_forecast::{Decision, LossKind, is_refusal};

use crate::options::RunOptions;
use crate::plan::params::Given;
use crate::plan::planning::Planned;
use crate::plan::reasons::Entry;
use crate::plan::{laws, losses};
use crate::shell_word;

/// A value for a parameter about which the user has not decided.
pub struct OpenOffer {
    /// The parameter, its value and the question.
    pub offer: Offer,
    /// The findings that the value settles.
    pub reasons: Vec<String>,
    /// The applications that the decision is about. Those that stand out come first.
    pub entries: Vec<Entry>,
    /// Whether the plan cannot run without the value.
    pub is_needed: bool,
}

impl OpenOffer {
    /// Returns the option that gives the value.
    pub fn option(&self) -> String {
        format!("--set {}", shell_word(&format!("{}={}", self.offer.param, self.offer.value)))
    }

    /// Sets the value, as its option does. The plan is then the same as with this option.
    pub fn accept(&self, args: &mut RunOptions, given: &mut Given) {
        let Offer { param, value, .. } = &self.offer;
        args.set_value(param, value);
        given.insert(param.clone(), GivenValue::set(value));
    }
}

/// Returns the open offers of a plan with its forecast, first those that it needs. There are none if the plan would still be
/// blocked with all of them.
pub fn open(planned: &Planned, given: &Given) -> Vec<OpenOffer> {
    if planned.violations.iter().any(|violation| laws::forbids_run(violation.law)) {
        return Vec::new();
    }

    // Each blocker needs offers that settle it.
    let mut all = Vec::new();
    for (_, failure) in &planned.blockers {
        let Some(offers) = that_settle(planned, failure) else { return Vec::new() };
        for offer in offers {
            if !is_open(planned, given, &offer) {
                return Vec::new();
            }
            let is_needed = true;
            add(&mut all, planned, offer, is_needed);
        }
    }

    // The offers against warnings are optional.
    if planned.plan.has_work() {
        for offer in of_warnings(planned) {
            if is_open(planned, given, &offer) {
                let is_needed = false;
                add(&mut all, planned, offer, is_needed);
            }
        }
    }
    all
}

/// Returns the offers that settle a failure, or `None` if a part of it has no offer.
fn that_settle(planned: &Planned, failure: &Failure) -> Option<Vec<Offer>> {
    if is_refusal(&failure.hint) {
        let losses = &planned.drains.losses;
        let has_other_loss =
            losses.with(Decision::Refused).iter().any(|loss| loss.kind != LossKind::EmptyDirs);
        return if has_other_loss { None } else { Some(vec![losses.offer()?]) };
    }
    if failure.findings.is_empty() {
        return None;
    }
    failure.findings.iter().map(Finding::offered).collect()
}

/// Returns the offers of all that does not block the run.
fn of_warnings(planned: &Planned) -> Vec<Offer> {
    let mut offers = Vec::from_iter(planned.drains.losses.offer());
    offers.extend(planned.drains.offers());
    for (_, failure) in planned.fails_now.iter().chain(&planned.risks) {
        offers.extend(failure.findings.iter().filter_map(Finding::offered));
    }
    for step in &planned.plan.steps {
        if let Work::Done(note) = &step.work {
            offers.extend_from_slice(note.offers());
        }
    }
    offers
}

/// Returns whether the playbook has the parameter, and nobody has chosen its value.
fn is_open(planned: &Planned, given: &Given, offer: &Offer) -> bool {
    let now = planned.plan.params.get(&offer.param);
    !given.contains_key(&offer.param) && now.is_some_and(|now| now.to_string() != offer.value)
}

/// Adds an offer. A parameter gets only one question.
fn add(all: &mut Vec<OpenOffer>, planned: &Planned, offer: Offer, is_needed: bool) {
    if let Some(known) = all.iter_mut().find(|known| known.offer.param == offer.param) {
        let is_same = known.offer.value == offer.value && known.is_needed == is_needed;
        if is_same && !known.reasons.contains(&offer.reason) {
            known.reasons.push(offer.reason);
        }
        return;
    }

    let mut entries = Vec::new();
    if planned.drains.losses.offer().as_ref() == Some(&offer) {
        let mut refused = planned.drains.losses.with(Decision::Refused);
        refused.retain(|loss| loss.kind == LossKind::EmptyDirs);
        entries = losses::entries(&refused);
    }
    all.push(OpenOffer { reasons: vec![offer.reason.clone()], offer, entries, is_needed });
}
