//! Proposes the command that lets a plan run to its end. It must settle all that blocks the plan and each certain pause, or else
//! kup proposes none.

use engine::plan::Plan;
use engine::problem::{Advice, Remedy, Values};
use indexmap::IndexSet;
use stdlib::finding::fails_later;

use crate::options::RunOptions;
use crate::plan::checks::drains;
use crate::plan::laws;
use crate::plan::planning::Planned;

/// How many findings the purpose of a command names.
const MOST_NAMED: usize = 2;

/// The changes of a command with which its plan can run.
#[derive(Debug, Default, PartialEq)]
pub struct WayOut {
    /// The new values of parameters.
    pub set: Values,
    /// The findings to accept, because no value settles them.
    pub accept: Vec<String>,
}

/// Returns what a plan with its forecast needs. That is nothing if it is ready, and `None` if a person must do something first.
pub fn way_out(planned: &Planned, args: &RunOptions) -> Option<WayOut> {
    if planned.violations.iter().any(|violation| laws::forbids_run(violation.law)) {
        return None;
    }

    let mut set = Values::new();
    let mut settles = |advice: &Advice| {
        let values = new_values(advice, &planned.plan, Some(args));
        let has_values = !values.is_empty();
        set.extend(values);
        has_values
    };

    let mut accept = IndexSet::new();
    for (_, failure) in &planned.blockers {
        if failure.findings.is_empty() && !settles(&failure.hint) {
            return None;
        }
        for finding in failure.findings.iter().filter(|finding| !settles(&finding.hint)) {
            if !finding.never.is_empty() || fails_later(finding, &planned.plan, &planned.session.inventory) {
                return None;
            }
            accept.insert(finding.name());
        }
    }

    // To accept a finding does not end its pause.
    if !drains::certain_pauses(&planned.drains).iter().all(settles) {
        return None;
    }

    // The setting would also cover the workloads that are deployed later. But an explicit `refuse` overrides an acceptance.
    let emptydirs = planned.drains.losses.emptydir_findings();
    if !emptydirs.is_empty() && !planned.plan.is_set("emptydir") && set.shift_remove("emptydir").is_some() {
        accept.extend(emptydirs);
    }
    Some(WayOut { set, accept: accept.into_iter().collect() })
}

/// Returns the values of some advice that differ from those of a plan. A new run of the same playbook counts as its values.
pub(super) fn new_values(advice: &Advice, plan: &Plan, args: Option<&RunOptions>) -> Values {
    let file = args.and_then(|args| args.file.as_deref()?.file_stem()?.to_str());
    let mut values = Values::new();
    for remedy in advice.remedies() {
        match remedy {
            Remedy::Set { param, value, .. } => drop(values.insert(param.clone(), value.clone())),
            Remedy::Run { playbook, set, .. } if playbook.strip_prefix("std/") == file => {
                values.extend(set.clone())
            }
            _ => {}
        }
    }
    values.retain(|name, value| {
        dsl::aliases::find(name, |name| plan.params.get(name))
            .is_some_and(|known| known.to_string() != *value)
    });
    values
}

/// Names the findings that a command accepts, or counts them.
pub fn accepted_names(findings: &[String]) -> String {
    if findings.len() > MOST_NAMED { format!("all {}", findings.len()) } else { findings.join(" and ") }
}
