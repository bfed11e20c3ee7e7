//! The interface of the part that watches the workloads of a cluster during a run. The standard library implements it,
//! because it depends on how Kubernetes runs pods.

use std::any::Any;
use std::sync::Arc;

use async_trait::async_trait;
use engine::event::Event;
use engine::plan::{Plan, StepId};
use engine::problem::{Failure, Reason};
use engine::workloads::WorkloadNotes;

use crate::action::Context;
use crate::session::Session;

/// Receives each new reason for waiting.
pub type OnWait<'a> = &'a (dyn Fn(Reason) + Sync);

/// Watches the workloads for one process of a run. All steps share it.
#[async_trait]
pub trait WorkloadWatcher: Any + Send + Sync {
    /// Follows the cluster, and measures the downtime of the run. The driver drops this future when the run ends.
    async fn watch(&self);

    /// Learns of an event of the run, after it is in the journal.
    fn note(&self, event: &Event);

    /// Learns whether the run is at work, or only waits for a time or a person.
    fn set_at_work(&self, is_at_work: bool);

    /// Returns the place of the node whose drain would wait least now.
    async fn choose(&self, nodes: &[&str]) -> usize;

    /// Returns the node whose drain begins with a step.
    fn drained_by(&self, step: StepId) -> Option<&str>;

    /// Waits until the workloads of a node can spare its pods, and notes how healthy they are. `step` drains the node.
    async fn await_turn(
        &self,
        cx: &Context,
        node: &str,
        step: StepId,
        waiting: OnWait<'_>,
    ) -> Result<(), Failure>;

    /// Waits before a step changes a node, as long as a workload may be crashing on another one.
    async fn await_stability(&self, node: &str, disrupts: bool, waiting: OnWait<'_>) -> Result<(), Failure>;

    /// Waits until the workloads of a node have recovered, after a rollback has undone its drain.
    async fn await_recovery(&self, node: &str, waiting: OnWait<'_>) -> Result<(), Failure>;
}

/// The run whose workloads are watched.
pub struct WatchedRun {
    /// The plan.
    pub plan: Arc<Plan>,
    /// The session.
    pub session: Session,
    /// The notes that earlier processes of the run have made.
    pub notes: WorkloadNotes,
    /// Whether to measure the downtime. A rehearsal has its own observers.
    pub measures: bool,
    /// Sends an observation to the run.
    pub send: Box<dyn Fn(WatchObservation) + Send + Sync>,
}

/// A report of the watch to its run.
pub enum WatchObservation {
    /// A note or a measurement for the journal.
    Event(Box<Event>),
    /// A budget for harm is spent. The text says which one.
    DowntimeSpent(String),
}

/// Creates the watch for a run. Returns `None` if there is nothing to watch.
pub type NewWorkloads = fn(WatchedRun) -> Option<Arc<dyn WorkloadWatcher>>;
