//! A run whose playbook has no wait after its last change still ends with a cluster checkpoint.

use super::lifecycle::AfterStop;
use crate::event::Outcome;
use crate::plan::StepId;
use crate::scheduler::{Operation, Scheduler};

/// How far this process is with that checkpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LastCheckpoint {
    #[default]
    NotStarted,
    Running,
    Passed,
}

impl Scheduler {
    /// Declares that the driver can compare the cluster with its baseline.
    pub fn enable_checkpoints(&mut self) {
        self.has_checkpoints = true;
    }

    /// Ends a run whose steps have all ended, as soon as its changes are checked.
    pub(super) fn finish_checked(&mut self) {
        match (self.run.last_checkpoint, self.unchecked_change()) {
            (LastCheckpoint::Running, _) => {}
            (LastCheckpoint::NotStarted, Some(change)) => {
                self.run.last_checkpoint = LastCheckpoint::Running;
                self.operations.push_back(Operation::CompareCluster(change));
            }
            (LastCheckpoint::NotStarted | LastCheckpoint::Passed, _) => self.finish(Outcome::Done),
        }
    }

    fn unchecked_change(&self) -> Option<StepId> {
        let change = *self.state.node_tests.cluster.unchecked.last()?;
        // A user who skips the last wait has accepted the cluster as it is.
        let is_skipped = |id: StepId| id > change && self.state.step(id).skipped_by.is_some();
        if self.has_checkpoints && !self.plan.ids().any(is_skipped) { Some(change) } else { None }
    }

    pub(super) fn cluster_compared(&mut self, regression: Option<String>) {
        match regression {
            None => self.run.last_checkpoint = LastCheckpoint::Passed,
            Some(reason) if self.is_going() => {
                self.stop("the final checkpoint".to_string(), String::new(), AfterStop::Pause(reason));
            }
            Some(_) => {}
        }
    }
}
