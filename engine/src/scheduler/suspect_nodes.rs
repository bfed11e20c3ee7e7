//! The nodes that looked healthy, but could not run pods. No pod starts on a cordoned node, so a rollback cannot see whether it
//! has repaired such a node. It leaves the node cordoned once, and a user decides by repeating the rollback.

use std::collections::BTreeMap;

use dsl::program::VerbKind;

use crate::event::Event;
use crate::law::OutOfService;
use crate::plan::{Plan, StepId, service};
use crate::problem::Failure;

/// These nodes, by name.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct SuspectNodes(BTreeMap<String, SuspectNode>);

#[derive(Clone, Debug, PartialEq)]
struct SuspectNode {
    cause: String,
    /// The step that has failed because of the node.
    step: Option<StepId>,
    /// Whether a rollback has left the node cordoned.
    is_reported: bool,
}

impl SuspectNodes {
    /// Adds an event of the run.
    pub(super) fn add(&mut self, plan: &Plan, out: &OutOfService, event: &Event) {
        match event {
            Event::StepFailed { step, failure, .. } => self.add_failure(plan, out, *step, failure),
            Event::UndoFailed { step, failure } => {
                self.add_failure(plan, out, *step, failure);
                if let Some(suspect) =
                    service::kept_out(plan.step(*step)).and_then(|node| self.0.get_mut(node))
                {
                    suspect.is_reported = true;
                }
            }
            Event::NodeCordoned { node, why } => {
                self.0
                    .insert(node.clone(), SuspectNode { cause: why.clone(), step: None, is_reported: false });
            }
            Event::StepDone { step, .. } => self.0.retain(|_, suspect| suspect.step != Some(*step)),
            Event::RunResumed { .. } => self.0.retain(|_, suspect| !suspect.is_reported),
            _ => {}
        }
    }

    fn add_failure(&mut self, plan: &Plan, out: &OutOfService, step: StepId, failure: &Failure) {
        let lasting =
            failure.cause.as_ref().filter(|root_cause| !root_cause.waiting_helps && !root_cause.is_down);
        let Some(node) = lasting.and_then(|root_cause| root_cause.as_node()) else { return };

        // A command on the node, or a check with findings, can fail for reasons that no pod notices.
        let is_elsewhere = plan.subject(step) != Some(node) || plan.step(step).kind == VerbKind::Recovery;
        let is_about_pods = is_elsewhere && (failure.findings.is_empty() || failure.pauses);
        if is_about_pods && out.has_returned(node) {
            let cause = failure.reason().causes().last().unwrap_or(&failure.message).clone();
            self.0.insert(node.to_string(), SuspectNode { cause, step: Some(step), is_reported: false });
        }
    }

    /// Returns why a node could not run pods.
    pub(super) fn cause(&self, node: &str) -> Option<&str> {
        self.0.get(node).map(|suspect| suspect.cause.as_str())
    }
}
