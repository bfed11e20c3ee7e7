//! Proposes the command that lets a plan run to its end. It must settle all that blocks the plan and each certain pause, or else
//! kup proposes none.

use engine::plan::Plan;
use engine::problem::{Advice, ParamValues, Remedy};
use indexmap::IndexSet;
use stdlib::finding::fails_later;

use crate::options::RunOptions;
use crate::plan::checks::drains;
use crate::plan::issue::Level;
use crate::plan::offers::OpenOffer;
use crate::plan::review::PlanReview;

/// The changes of a command with which its plan can run.
#[derive(Debug, Default, PartialEq)]
pub struct CommandFix {
    /// The new values of parameters.
    pub set: ParamValues,
    /// The findings to accept, because no value settles them.
    pub accept: Vec<String>,
}

impl CommandFix {
    /// Returns the changes that stand for a yes to some offers.
    pub fn of_offers(offers: &[OpenOffer]) -> CommandFix {
        let with_value = offers.iter().filter(|offer| offer.findings.is_empty());
        CommandFix {
            set: with_value.map(|offer| (offer.param.clone(), offer.value.clone())).collect(),
            accept: offers.iter().flat_map(|offer| offer.findings.clone()).collect(),
        }
    }

    /// Returns the changed options. Only the user knows the reason for the findings.
    pub fn apply(&self, args: &RunOptions) -> RunOptions {
        let mut args = args.clone().with_values(&self.set);
        for finding in &self.accept {
            args.add_accepted(finding, "...");
        }
        args
    }
}

/// Returns what a plan with its forecast needs. That is nothing if it is ready, and `None` if a person must do something first.
pub fn way_out(review: &PlanReview, args: &RunOptions) -> Option<CommandFix> {
    if review.issues.is_blocked_by_law() {
        return None;
    }

    let mut set = ParamValues::new();
    let mut settles = |advice: &Advice| {
        let values = new_values(advice, &review.plan, Some(args));
        let has_values = !values.is_empty();
        set.extend(values);
        has_values
    };

    let mut accept = IndexSet::new();
    for (_, blocker) in review.issues.failures(Level::Blocker) {
        if blocker.findings.is_empty() && !settles(&blocker.fix) {
            return None;
        }
        for finding in blocker.findings.iter().filter(|finding| !settles(&finding.hint)) {
            if !finding.never.is_empty() || fails_later(finding, &review.plan, &review.session.inventory) {
                return None;
            }
            accept.insert(finding.name());
        }
    }

    // To accept a finding does not end its pause.
    if !drains::certain_pauses(review).into_iter().all(settles) {
        return None;
    }

    // The setting would also cover the workloads that are deployed later. But an explicit `refuse` overrides an acceptance.
    let emptydirs = review.forecast.drains.losses.emptydir_findings();
    if !emptydirs.is_empty() && !review.plan.is_set("emptydir") && set.shift_remove("emptydir").is_some() {
        accept.extend(emptydirs);
    }
    Some(CommandFix { set, accept: accept.into_iter().collect() })
}

/// Returns the values of some advice that differ from those of a plan. A new run of the same playbook counts as its values.
pub(super) fn new_values(advice: &Advice, plan: &Plan, args: Option<&RunOptions>) -> ParamValues {
    let file = args.and_then(|args| args.file.as_deref()?.file_stem()?.to_str());
    let mut values = ParamValues::new();
    for remedy in advice.remedies() {
        match remedy {
            Remedy::Set { param, value, .. } => drop(values.insert(param.clone(), value.clone())),
            Remedy::Run { playbook, set, .. } if playbook.strip_prefix("std/") == file => {
                values.extend(set.clone())
            }
            _ => {}
        }
    }
    values.retain(|name, value| plan.params.get(name).is_some_and(|known| known.to_string() != *value));
    values
}
