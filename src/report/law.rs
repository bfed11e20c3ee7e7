//! The JSON format of the laws of a plan: those that it breaks, those that the playbook lifts, and the steps that kup
//! cannot judge.

use dsl::source::Sources;
use engine::law::Violation;
use engine::plan::{Plan, StepId};
use serde::{Deserialize, Serialize};

use crate::cli::diagnostics::{Place, place};
use crate::plan::laws;

/// A law that a schedule of the plan breaks.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ViolationLine {
    code: String,
    law: String,
    /// Whether the law forbids the run.
    forbids_run: bool,
    step: String,
    message: String,
    /// The schedule, with one step in each text.
    schedule: Vec<String>,
    hint: String,
    #[serde(flatten)]
    place: Place,
}

/// A law that the playbook lifts with `allow`.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct AllowedLine {
    law: String,
    why: String,
}

/// A step that kup cannot judge.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct UnjudgedLine {
    step: String,
    file: String,
    line: usize,
}

impl ViolationLine {
    /// Converts a broken law.
    pub(crate) fn new(plan: &Plan, sources: &Sources, violation: &Violation) -> ViolationLine {
        let Violation { law, step, text, schedule, fix } = violation;
        ViolationLine {
            code: law.code().to_string(),
            law: law.name().to_string(),
            forbids_run: laws::forbids_run(*law),
            step: plan.step(*step).key.clone(),
            message: text.clone(),
            schedule: schedule.clone(),
            hint: fix.clone(),
            place: place(sources, plan.step(*step).span),
        }
    }
}

impl From<(&str, &str)> for AllowedLine {
    fn from((law, why): (&str, &str)) -> AllowedLine {
        AllowedLine { law: law.to_string(), why: why.to_string() }
    }
}

impl UnjudgedLine {
    /// Converts a step that kup cannot judge.
    pub(crate) fn new(plan: &Plan, sources: &Sources, step: StepId) -> UnjudgedLine {
        let Place { file, line, .. } = place(sources, plan.step(step).span);
        UnjudgedLine { step: plan.step(step).key.clone(), file, line }
    }
}
