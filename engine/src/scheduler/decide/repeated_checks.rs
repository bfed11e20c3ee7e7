//! Accepted findings, and checks that must be repeated. A run may wait for hours: for its maintenance window,
//! for an approval, or because it is paused. The results of its checks are outdated after that, so they are
//! repeated before the next change.

use super::hold::Hold;
use crate::event::Event;
use crate::plan::StepId;
use crate::problem::AcceptedFinding;
use crate::scheduler::{Scheduler, StepState};
use crate::workloads::NOT_RECOVERED;

/// The maximum age of a check's result when a change starts, in milliseconds.
const MAX_AGE: u64 = 10 * 60 * 1000;

impl Scheduler {
    /// Accepts a finding after the run has started. Findings that were accepted earlier are part of the plan.
    pub(super) fn accept(&mut self, accepted: AcceptedFinding) {
        // A workload that a user has accepted can lose another pod.
        let is_new =
            self.acceptance(&accepted.finding).is_none() || accepted.finding.starts_with(NOT_RECOVERED);
        if self.state.started && is_new {
            self.emit(Event::FindingAccepted(accepted));
        }
    }

    /// Returns who accepted a finding and why, or `None` if it was not accepted.
    pub fn acceptance(&self, finding: &str) -> Option<&AcceptedFinding> {
        self.plan.accepted.iter().chain(&self.state.accepted).find(|accepted| accepted.finding == finding)
    }

    /// Returns whether a step must wait until checks are repeated.
    pub(super) fn awaits_checks(&self, step: StepId) -> bool {
        let is_next_change =
            self.plan.step(step).changes() && self.state.step(step).state == StepState::Waiting;
        is_next_change && (self.is_repeating_checks() || self.old_checks().next().is_some())
    }

    /// Returns the checks whose results are too old. Those in a failed lane do not block other lanes.
    fn old_checks(&self) -> impl Iterator<Item = StepId> {
        let oldest = self.now.saturating_sub(MAX_AGE);
        let is_old = move |(_, passed): &&(StepId, Option<u64>)| passed.is_none_or(|passed| passed < oldest);
        let old = self.state.passed_checks.iter().take_while(is_old).map(|(check, _)| *check);
        old.filter(|check| !self.is_out_of_service(self.plan.step(*check).scope))
    }

    pub(super) fn repeat_old_checks(&mut self) {
        for check in Vec::from_iter(self.old_checks()) {
            self.start_attempt(check);
        }
    }

    /// Queues the changes that waited for checks.
    pub(super) fn requeue_after_checks(&mut self) {
        if self.run.parked.contains_key(&Hold::Checks) && !self.is_repeating_checks() {
            self.unpark_all(Hold::Checks);
        }
    }

    fn is_repeating_checks(&self) -> bool {
        let mut checks = self.state.repeated_checks.iter();
        checks.any(|check| !self.is_out_of_service(self.plan.step(*check).scope))
    }
}
