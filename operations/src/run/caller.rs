//! The side of the caller in a run: it follows the events, and sends signals and approvals as inputs.

use std::sync::Arc;

use engine::event::{Event, Outcome};
use engine::inventory::Inventory;
use engine::plan::Plan;
use engine::scheduler::Input;
use tokio::sync::mpsc::Sender;

use crate::Exit;
use crate::record::run_record::RunRecord;

/// The caller of a run.
pub trait RunCaller {
    /// Begins to attend a run that starts or continues now. Until the run stops, it takes the `inputs`.
    fn attend(
        &self,
        saved: &RunRecord,
        inventory: &Arc<Inventory>,
        inputs: Sender<Input>,
    ) -> Box<dyn RunAttendance>;
}

/// Follows a run while this process executes it.
pub trait RunAttendance: Send {
    /// Returns whether a person answers the requests for approvals. Otherwise, the run pauses for them.
    fn gives_approvals(&self) -> bool;

    /// Receives an event that is in the journal. `at` is the time since the start of the run in milliseconds, and `time`
    /// is the clock time, if the run has one.
    fn event(&mut self, plan: &Plan, at: u64, time: Option<u64>, event: &Event);

    /// The run takes no more inputs. It still has the lock of the cluster.
    fn stopped(&mut self, exit: Exit);

    /// The run has paused or ended without an error. `is_rollback` is true if a person has asked for a rollback. After this,
    /// kup can wait some seconds for the servers of its monitoring.
    fn ended(&mut self, saved: &RunRecord, outcome: Outcome, is_rollback: bool);
}
