//! Keeps the `before` and `after` of a lane from causing a restart or a drain on a node whose work is done.
//!
//! Unlike attached blocks, they still run. The cluster has no record of them, so only a repeat returns a node that an aborted
//! run has left out of its load balancer.

use std::collections::BTreeSet;
use std::ops::Range;

use dsl::program::{ArgumentRole, Effect, VerbKind};
use dsl::value::Value;

use super::{InBranch, WorkExpectation, own_claims};
use crate::plan::{Step, StepId};

/// A lane with a `before` or an `after`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrappedLane {
    /// The indexes of the steps in both blocks.
    pub around: Vec<usize>,
    /// The indexes of the steps between them.
    pub body: Range<usize>,
}

impl WorkExpectation<'_> {
    /// Returns the steps around finished lanes, and lets them create no work for other steps.
    pub(super) fn find_finished_lanes(
        &mut self,
        branches: &[InBranch],
        purposes: &[bool],
        surpassed: &[bool],
    ) -> BTreeSet<StepId> {
        let plan = self.plan;
        let mut found = BTreeSet::new();
        if plan.wrapped_lanes.is_empty() {
            return found;
        }

        let runs: Vec<bool> = branches.iter().map(|branch| matches!(branch, InBranch::Runs)).collect();
        let mut counts = self.blocks.without_attached(&runs);
        for i in plan.wrapped_lanes.iter().flat_map(|lane| &lane.around) {
            counts[*i] &= !is_incidental(&plan.steps[*i]);
        }
        let wanted = self.wanted(&counts, purposes, &[]);

        for lane in &plan.wrapped_lanes {
            let mut changes = lane.body.clone().filter(|i| plan.steps[*i].uses_preparations());
            let has_work = changes.clone().any(|i| wanted[i]);
            // If a lane only restarts, its `before` makes the actual change.
            let is_done = changes.any(|i| !only_reacts(&plan.steps[i]) && (self.is_done[i] || surpassed[i]));
            if has_work || !is_done {
                continue;
            }

            for i in lane.around.iter().copied().filter(|i| is_incidental(&plan.steps[*i])) {
                self.without_followers.insert(i);
                self.reopen_nothing.push(i);
                found.insert(StepId(i as u32));
            }
        }
        found
    }
}

/// Returns whether a change declares nothing that a restart could apply, such as a file on the node or a version.
fn is_incidental(step: &Step) -> bool {
    let keeps_files =
        matches!(step.arg(ArgumentRole::KeptFiles), Some(Value::List(files)) if !files.is_empty());
    let edits_node = step.node.is_some() && (step.kind == VerbKind::File || keeps_files);
    let is_plain = step.effect != Effect::DisruptsNode && own_claims(step).next().is_none();
    step.uses_preparations() && is_plain && !edits_node
}

fn only_reacts(step: &Step) -> bool {
    step.kind == VerbKind::Restart || !step.follows.is_empty()
}
