//! Connects a run with the tests of its nodes: the first change of a node waits for a test, and no test pod stays behind.

use engine::plan::StepId;
use engine::problem::{Awaited, Failure, Reason};
use engine::scheduler::{Input, RunState};

use super::executor::Executor;
use super::within;
use crate::action::Context;
use crate::node_tests::TestedRun;

/// How long kup tries to delete test pods, in milliseconds. The API can be down, and such a pod ends by itself.
const REMOVAL_TIMEOUT: u64 = 5_000;

impl Executor {
    /// Prepares the tests of the nodes, if the run has a cluster.
    pub(super) fn start_node_tests(&mut self, state: &RunState) {
        let Some(new) = self.actions.new_node_tests.filter(|_| self.session.ports.kube.is_some()) else {
            return;
        };
        let results = self.results.clone();
        self.node_tests = Some(new(TestedRun {
            plan: self.plan.clone(),
            inventory: self.session.inventory.clone(),
            notes: state.node_tests.clone(),
            is_resumed: state.started,
            send: Box::new(move |event| drop(results.send(Input::Observed(Box::new(event))))),
        }));
    }

    /// Tests the node of a step that has work, if this is its first change or a restart. The result reaches the scheduler before
    /// the answer of the probe, so it is on disk before the change begins.
    pub(super) async fn test_before_change(
        &self,
        step: StepId,
        attempt: u32,
        cx: &Context,
    ) -> Result<(), Failure> {
        let Some(tests) = &self.node_tests else { return Ok(()) };
        tests.before_restart(cx, step).await?;
        let Some(node) = tests.untested_node(step) else { return Ok(()) };

        let is_group = cx.node.is_none() && !cx.inventory.nodes.contains_key(node);
        let tested = if is_group { format!("a node in {node}") } else { node.to_string() };
        let reason = Reason::from(format!("the baseline node test on {tested}"));
        self.send(Input::Waiting(step, attempt, reason.awaiting(Awaited::NodeTest)));
        let result = tests.test_before(cx, node).await;
        self.send(Input::Waiting(step, attempt, Reason::default()));
        result
    }

    /// Deletes the test pods that a killed process or a cancelled step has left.
    pub(super) async fn remove_test_pods(&self) {
        if let Some(tests) = self.node_tests.as_ref().filter(|tests| tests.may_have_pods()) {
            within(&*self.session.ports.clock, REMOVAL_TIMEOUT, tests.remove_pods(&self.session)).await;
        }
    }
}
