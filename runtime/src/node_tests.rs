//! The interface of the part that compares each node, and the whole cluster, with the time before its first change. The standard
//! library implements it.

use std::any::Any;
use std::sync::Arc;

use async_trait::async_trait;
use engine::event::Event;
use engine::inventory::Inventory;
use engine::node_test::NodeTestNotes;
use engine::plan::{Plan, StepId};
use engine::problem::{Failure, Finding};

use crate::action::Context;
use crate::session::Session;
use crate::workloads::OnWait;

/// The place of a cluster checkpoint in a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckpointMoment {
    /// Before its probe.
    Before,
    /// After it has succeeded. Such a step only reads.
    After,
    /// After all steps, of which it was the last change.
    End,
    /// After it was undone alone.
    Undone,
    /// During the canary soak that follows it.
    Soak,
}

/// Tests the nodes for one process of a run. All steps share it.
#[async_trait]
pub trait NodeTests: Any + Send + Sync {
    /// Learns of an event of the run, before any step that follows it is probed.
    fn note(&self, event: &Event);

    /// Returns the node that needs a test before a step starts its work.
    fn untested_node(&self, step: StepId) -> Option<&str>;

    /// Reads a node just before a step restarts its kubelet or reboots it. After a failure, the step must not begin.
    async fn before_restart(&self, cx: &Context, step: StepId) -> Result<(), Failure>;

    /// Tests a node before its first change. After a failure, the change must not begin. It has its own time limit.
    async fn test_before(&self, cx: &Context, node: &str) -> Result<(), Failure>;

    /// Returns whether the cluster baseline or a checkpoint is due.
    fn has_checkpoint(&self, step: StepId, moment: CheckpointMoment) -> bool;

    /// Takes the baseline, or waits until the cluster works as it did then. It has its own time limit.
    async fn checkpoint(
        &self,
        cx: &Context,
        step: StepId,
        moment: CheckpointMoment,
        waiting: OnWait<'_>,
    ) -> Result<(), Failure>;

    /// Records the open regressions on a rebuilt simulated cluster, as a checkpoint of the original run has.
    async fn restore_regressions(&self, session: &Session, findings: &[Finding]);

    /// Returns whether a step is a soak of which only the checkpoint is left.
    fn has_soaked(&self, step: StepId) -> bool;

    /// Returns whether an APIService was available before the run, if the baseline knows this.
    fn was_available(&self, api_service: &str) -> Option<bool>;

    /// Returns whether this process or an earlier one may have left a test pod.
    fn may_have_pods(&self) -> bool;

    /// Deletes the test pods of the run.
    async fn remove_pods(&self, session: &Session);
}

/// The run whose nodes are tested.
pub struct TestedRun {
    /// The plan.
    pub plan: Arc<Plan>,
    /// Its nodes.
    pub inventory: Arc<Inventory>,
    /// The notes that earlier processes of the run have made.
    pub notes: NodeTestNotes,
    /// Whether an earlier process has worked on the run.
    pub is_resumed: bool,
    /// Sends a result to the journal.
    pub send: Box<dyn Fn(Event) + Send + Sync>,
}

/// Creates the tests of a run.
pub type NewNodeTests = fn(TestedRun) -> Arc<dyn NodeTests>;
