//! Checks what the steps of a plan need, also if its playbook has no check for it.

use std::sync::Arc;

use engine::plan::{Plan, StepId};
use engine::problem::Failure;
use runtime::session::Session;
use stdlib::preflight::of_plan::{self, Found};

use super::repeats::Reported;
use super::{drains, stopped_runs};
use crate::Context;
use crate::options::RunOptions;
use crate::plan::planning::Planned;

type Failed = Vec<(StepId, Failure)>;

/// Adds the findings that block the run, and the others as risks. An accepted finding is only a risk.
pub(crate) async fn check(
    plan: &mut Plan,
    session: &Session,
    blockers: &mut Failed,
    fails_now: &Failed,
    risks: &mut Failed,
) {
    let found = of_plan::check(plan, session.for_probes()).await;
    add(found, plan, blockers, fails_now, risks);
}

/// Does the same for the findings that depend on the forecast or on stored runs.
pub(crate) async fn check_forecast(cx: &Context, args: &RunOptions, planned: &mut Planned) {
    let mut found = drains::certain_failures(planned);
    found.extend(stopped_runs::findings(cx, args, planned));
    if let Some(times) = &planned.times {
        found.extend(
            of_plan::certificates::check(&planned.plan, planned.session.for_probes(), &times.starts).await,
        );
    }
    for Found { finding, .. } in &mut found {
        finding.hint = cx.global.complete_advice(&finding.hint);
    }

    if !found.is_empty() {
        let Planned { plan, blockers, fails_now, risks, .. } = planned;
        add(found, Arc::make_mut(plan), blockers, fails_now, risks);
    }
}

fn add(found: Vec<Found>, plan: &mut Plan, blockers: &mut Failed, fails_now: &Failed, risks: &mut Failed) {
    // `without` gives a note if the finding is accepted, and otherwise the failure that remains.
    let mut reported = Vec::new();
    for Found { step, refuses, finding } in found {
        let failure = Failure::of(vec![finding]);
        let open = failure.without(|name| {
            reported.push(name.to_string());
            plan.acceptance(name)
        });
        match open {
            Ok(note) => risks.push((step, Failure::of(note.findings().to_vec()))),
            Err(failure) if refuses => {
                // A check of the playbook may report this already, and stop the run before the step.
                let earlier = fails_now.iter().chain(risks.iter()).filter(|(id, _)| *id < step);
                let mut known = Reported::default();
                known.add(blockers.iter().chain(earlier).flat_map(|(_, failure)| &failure.findings));
                if !known.has_all(&failure.findings) {
                    blockers.push((step, failure));
                }
            }
            Err(failure) => risks.push((step, failure)),
        }
    }

    // Mark the acceptances that a finding has used.
    for accepted in &mut plan.accepted {
        accepted.found |= reported.contains(&accepted.finding);
    }
}
