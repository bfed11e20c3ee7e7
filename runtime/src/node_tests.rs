//! The interface of the part that tests a node before its first change. The standard library implements it, together with the
//! verb that tests the node again.

use std::any::Any;
use std::sync::Arc;

use async_trait::async_trait;
use engine::event::Event;
use engine::node_test::{Notes, Tested};
use engine::plan::{Plan, StepId};
use engine::problem::Failure;

use crate::action::Context;
use crate::session::Session;

/// Tests the nodes for one process of a run. All steps share it.
#[async_trait]
pub trait NodeTests: Any + Send + Sync {
    /// Learns of an event of the run, after it is in the journal.
    fn note(&self, event: &Event);

    /// Returns the node that needs a test before a step starts its work.
    fn untested_node(&self, step: StepId) -> Option<&str>;

    /// Tests a node before its first change. After a failure, the change must not begin. It has its own time limit.
    async fn test_before(&self, cx: &Context, node: &str) -> Result<(), Failure>;

    /// Returns whether this process or an earlier one may have left a test pod.
    fn may_have_pods(&self) -> bool;

    /// Deletes the test pods of the run.
    async fn remove_pods(&self, session: &Session);
}

/// The run whose nodes are tested.
pub struct TestedRun {
    /// The plan.
    pub plan: Arc<Plan>,
    /// The notes that earlier processes of the run have made.
    pub notes: Notes,
    /// Whether an earlier process has worked on the run.
    pub is_resumed: bool,
    /// Sends a result to the journal.
    pub send: Box<dyn Fn(Tested) + Send + Sync>,
}

/// Creates the tests of a run.
pub type NewNodeTests = fn(TestedRun) -> Arc<dyn NodeTests>;
