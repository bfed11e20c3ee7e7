//! Adds the test of a node. Each playbook gets it before a step that returns a cordoned node, if the playbook has changed this node.

use std::collections::HashSet;

use dsl::program::{self, VerbKind};

use super::expand::ExpansionPlace;
use super::policies::Policies;
use super::{Frame, PlanDraft};
use crate::claim::{Claim, ClaimName};
use crate::plan::{Plan, service};

/// What the steps so far have done to the nodes.
#[derive(Default)]
pub(super) struct UntestedChanges {
    /// The number of steps that it has seen.
    seen: usize,
    cordoned: HashSet<String>,
    /// The nodes with a change after their last test.
    changed: HashSet<String>,
}

impl UntestedChanges {
    /// Looks at the new steps of a plan.
    fn update(&mut self, plan: &Plan) {
        for step in &plan.steps[self.seen..] {
            self.cordoned.extend(service::kept_out(step).map(str::to_string));
            if !step.prepares {
                self.changed.extend(step.changed_node().map(str::to_string));
            }

            // The run can skip a step in a `when`.
            if plan.whens(step.scope).next().is_some() {
                continue;
            }
            if let Some(node) = step.tested_node() {
                self.changed.remove(node);
            }
            if let Some(node) = service::returned(step) {
                self.cordoned.remove(node);
            }
        }
        self.seen = plan.steps.len();
    }
}

impl<'p> PlanDraft<'p> {
    /// Returns the node that a call returns to service, if it needs a test first.
    pub(super) fn untested_node(&mut self, call: &program::Step, frame: &Frame) -> Option<String> {
        let header = &self.task(call).header;
        let returns = header.ends.iter().any(|claim| matches!(claim.fact.as_str(), "cordoned" | "drained"));
        if self.program.node_test.is_none() || !returns || self.cluster.inventory.cluster.is_empty() {
            return None;
        }

        // The call itself reports an argument without a value.
        let args = self.args(call, frame).ok()?;
        let claims = self.claims(header, &args.known, None, frame.here.as_deref());
        let node = service::cordoned(&claims.ends).filter(|_| !ClaimName::Deleted.is_in(&claims.ensures))?;
        let is_node = self.cluster.inventory.nodes.get(node).is_some_and(|known| !known.outside_cluster);

        self.untested.update(&self.plan);
        let needs_test =
            is_node && self.untested.cordoned.contains(node) && self.untested.changed.contains(node);
        if needs_test { Some(node.to_string()) } else { None }
    }

    /// Adds the test of a node. `call` returns the node afterwards.
    pub(super) fn test_node(
        &mut self,
        node: String,
        call: &program::Step,
        place: &ExpansionPlace<'p>,
        frame: &Frame,
    ) {
        let Some(test) = &self.program.node_test else { return };
        let changed = Claim::from(format!("changed({node})"));

        // The policies of the block are meant for the user's steps.
        let place = ExpansionPlace {
            policies: Policies::default(),
            line: place.line.or(Some(call.span)),
            ..place.clone()
        };
        let first = self.plan.steps.len();
        self.call(test, &place, &mut Frame { here: Some(node), ..frame.clone() });

        // Unlike a test that the user has written, it needs a reason to run.
        for step in self.plan.steps[first..].iter_mut().filter(|step| step.kind == VerbKind::NodeTest) {
            step.follows.push(changed.clone());
        }
    }
}
