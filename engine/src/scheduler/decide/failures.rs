//! Limits the damage of one failed node. Before the run pauses, it finishes the other nodes that it has started, so that they
//! do not stay cordoned. If the playbook allows failures, a worker that does not answer during its downloads comes last.

use std::collections::BTreeSet;

use dsl::program::OnFailure;

use super::lifecycle::AfterStop;
use crate::event::Event;
use crate::plan::{ScopeId, StepId, service};
use crate::problem::Failure;
use crate::scheduler::Scheduler;
use crate::scheduler::state::POSTPONER;
use crate::stop::{StopCause, StopRequest};

/// A run that only finishes some nodes, and then pauses.
#[derive(Clone, Debug)]
pub(super) struct FinishingRun {
    /// The cause that stops the run.
    stop: StopRequest,
    /// The lanes that drain their node, and were open at the time of the failure.
    lanes: BTreeSet<ScopeId>,
}

impl Scheduler {
    /// Stops the run when its open lanes have ended. An abort and a rollback of the whole run do not wait for them.
    pub(super) fn stop_after_lanes(&mut self, cause: StopCause, by: String, then: AfterStop) {
        let stop = StopRequest { cause, by, why: String::new() };
        let mut lanes = self.opened_lanes_with_drain();
        let pauses = matches!(then, AfterStop::Pause(_)) || self.is_worker_rollback(&then);
        if !pauses || !lanes.iter().any(|lane| self.is_under_way(*lane)) {
            return self.stop_for(stop, then);
        }

        lanes.retain(|lane| !self.state.scope(*lane).closed);
        self.run.after_stop = then;
        self.run.finishing = Some(FinishingRun { stop, lanes });
        for step in self.plan.ids() {
            self.end_needless_wait(step);
        }
    }

    /// Returns the lanes of nodes that have opened, and whose plan has a drain.
    fn opened_lanes_with_drain(&self) -> BTreeSet<ScopeId> {
        let plan = &self.plan;
        let mut lanes = BTreeSet::new();
        for step in plan.steps.iter() {
            if step.changes()
                && service::kept_out(step).is_some()
                && let Some(lane) = plan.around(step.scope).find(|id| plan.node_of(*id).is_some())
                && self.state.scope(lane).opened
            {
                lanes.insert(lane);
            }
        }
        lanes
    }

    /// Returns whether an open lane has neither ended nor failed.
    fn is_under_way(&self, lane: ScopeId) -> bool {
        !self.state.scope(lane).closed && !self.is_out_of_service(lane)
    }

    /// Returns the lanes that the run still finishes before it pauses.
    pub(super) fn lanes_to_finish(&self) -> impl Iterator<Item = ScopeId> {
        let lanes = self.run.finishing.iter().flat_map(|finishing| &finishing.lanes);
        lanes.copied().filter(|lane| self.is_under_way(*lane))
    }

    /// Returns whether nothing may start in a scope, because the run only finishes other nodes.
    pub(super) fn is_held_back(&self, scope: ScopeId) -> bool {
        let is_outside =
            |finishing: &FinishingRun| !self.plan.around(scope).any(|id| finishing.lanes.contains(&id));
        self.run.finishing.as_ref().is_some_and(is_outside)
    }

    /// Stops a run that has finished its nodes as far as it can.
    pub(super) fn end_finishing(&mut self) {
        if let Some(FinishingRun { stop, .. }) = self.run.finishing.take() {
            let then = std::mem::take(&mut self.run.after_stop);
            self.stop_for(stop, then);
        }
    }

    /// Returns the worker that makes a repeated check fail because it does not answer, if the playbook allows this failure. Such
    /// a check runs when the window opens, and one worker must not cost the others their window.
    pub(super) fn worker_to_postpone(&self, check: StepId, failure: &Failure) -> Option<String> {
        let OnFailure::Continue(allowed) = *self.plan.on_failure_in(self.plan.step(check).scope) else {
            return None;
        };
        let node = &failure.cause.as_ref().filter(|cause| cause.is_down)?.name;
        let is_worker = self.guard.as_ref().is_some_and(|guard| !guard.is_server(node));
        let is_allowed =
            self.state.postponed.contains(node) || self.state.failures(&self.plan) < allowed as usize;
        let is_of_cluster = self.state.repeated_checks.contains(&check) && self.plan.subject(check).is_none();
        let is_new = !self.run.checked_without.contains(&(check, node.clone()));
        (self.is_going() && is_worker && is_allowed && is_of_cluster && is_new).then(|| node.clone())
    }

    /// Postpones that worker, and gives the check another attempt.
    pub(super) fn check_without(&mut self, node: String, step: StepId, attempt: u32, failure: Failure) {
        self.emit(Event::AttemptFailed { step, attempt, failure, until: self.now });
        if !self.state.postponed.contains(&node) {
            self.emit(Event::NodePostponed { node: node.clone() });
        }
        self.run.checked_without.insert((step, node));
        self.start_attempt(step);
    }

    /// Skips the downloads of a worker after one of them has failed, so that the next stage can start. The steps that upgrade
    /// the worker download what they need. Does nothing if the lane of the step does more than downloads.
    pub(super) fn postpone_worker(&mut self, step: StepId) {
        let plan = self.plan.clone();
        let Some(node) = plan.step(step).node.as_deref() else { return };
        if self.guard.as_ref().is_none_or(|guard| guard.is_server(node)) {
            return;
        }

        let lane = plan.lane_of(plan.step(step).scope);
        let steps: Vec<StepId> = plan.ids().filter(|id| plan.lane_of(plan.step(*id).scope) == lane).collect();
        if steps.iter().all(|id| plan.step(*id).only_downloads()) {
            for id in steps {
                self.skip(id, POSTPONER.to_string(), format!("{node} is unreachable, so it goes last"), None);
            }
        }
    }
}
