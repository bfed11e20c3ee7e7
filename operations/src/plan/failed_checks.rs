//! The failures that a plan predicts, and the one place where `--accept` lifts those that no step's own probe reports.

use engine::plan::{Plan, StepId};
use engine::problem::Failure;
use stdlib::preflight::of_plan::StepFinding;

use super::checks::duplicate_findings::ReportedFindings;

/// Failures, each with its step.
pub type Failed = Vec<(StepId, Failure)>;

/// The failed checks of a plan, by what they mean for its run.
#[derive(Debug, PartialEq)]
pub struct FailedChecks {
    /// Those that block the run.
    pub blockers: Failed,
    /// Those that fail now, but run again after a change. If they still fail then, the run pauses.
    pub fails_now: Failed,
    /// The others. Their steps run anyway, and may fail.
    pub risks: Failed,
}

impl FailedChecks {
    /// Adds findings as blockers or risks. An accepted one is only a risk. `used` are the acceptances that a forecast has applied.
    pub(crate) fn add(&mut self, plan: &mut Plan, found: Vec<StepFinding>, mut used: Vec<String>) {
        for StepFinding { step, refuses, finding } in found {
            // `without` gives a note if the finding is accepted, and otherwise the failure that remains.
            let open = Failure::of(vec![finding]).without(|name| {
                used.push(name.to_string());
                plan.acceptance(name)
            });
            match open {
                Ok(note) => self.risks.push((step, Failure::of(note.findings().to_vec()))),
                Err(failure) if refuses => {
                    // A check of the playbook may report this already, and stop the run before the step.
                    let earlier = self.fails_now.iter().chain(&self.risks).filter(|(id, _)| *id < step);
                    let mut known = ReportedFindings::default();
                    known.add(self.blockers.iter().chain(earlier).flat_map(|(_, failure)| &failure.findings));
                    if !known.has_all(&failure.findings) {
                        self.blockers.push((step, failure));
                    }
                }
                Err(failure) => self.risks.push((step, failure)),
            }
        }

        for accepted in &mut plan.accepted {
            accepted.found |= used.contains(&accepted.finding);
        }
    }
}
