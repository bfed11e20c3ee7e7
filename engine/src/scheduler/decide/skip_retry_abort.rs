//! Decisions that change the plan of a started run: skip a step, retry it, exclude a node, or abort the run. Each
//! is recorded as an event with its author and the reason. After a rollback has stopped, a user can skip or retry an
//! undo that has failed. kup itself skips the steps of a node that has left the cluster, for example because an
//! autoscaler removed it. They do not count as failures.

use std::collections::BTreeSet;

use super::lifecycle::AfterStop;
use crate::event::{Event, Outcome};
use crate::excluded_nodes::KUP;
use crate::plan::{ExpectedWork, NewSettings, ScopeId, StepId, Vertex};
use crate::problem::Failure;
use crate::scheduler::timers::Timer;
use crate::scheduler::{AttemptPhase, RunMode, Scheduler, StepState};

impl Scheduler {
    /// Returns whether the step may still start, so that a user can decide about it.
    pub fn may_still_start(&self, step: StepId) -> bool {
        let is_open = self.state.step(step).state.may_start();
        // When the run has stopped, nothing waits for a probe any more.
        (is_open || (self.is_only_probed(step) && !self.run.active)) && !self.state.rollback_started
    }

    /// Returns whether a user has decided to skip the step, but the run has not reached it. A retry cancels this.
    pub fn is_to_be_skipped(&self, step: StepId) -> bool {
        let is_skipped = self.state.step(step).skipped_by.is_some();
        is_skipped && self.state.excluded_node(&self.plan, step).is_none() && self.may_still_start(step)
    }

    /// Returns whether the undo of the step has failed in a rollback that has stopped, so that a user can decide about it.
    pub fn awaits_decision_on_undo(&self, step: StepId) -> bool {
        let has_failed = self.state.step(step).state == StepState::UndoFailed;
        has_failed && (self.state.rollback_started || self.state.stage_rollback.is_some()) && !self.run.active
    }

    /// Returns the changes that remain on other hosts for the nodes that the run has left out, each with its node. A node can
    /// still be out of its load balancer, for example.
    pub fn changes_for_excluded_nodes(&self) -> Vec<(&str, StepId)> {
        let plan = &self.plan;
        let lane_of =
            |id: StepId| plan.around(plan.step(id).scope).find(|lane| self.state.scope(*lane).excluded);
        let skipped = plan.ids().filter(|id| self.state.step(*id).skipped_by.is_some());
        let unfinished: BTreeSet<ScopeId> = skipped.filter_map(lane_of).collect();

        let mut changes = Vec::new();
        for id in plan.ids() {
            let record = self.state.step(id);
            if record.state != StepState::Done || !record.changed {
                continue;
            }
            if let Some(lane) = lane_of(id)
                && unfinished.contains(&lane)
                && let Some(node) = plan.node_of(lane)
                && plan.step(id).node.as_deref() != Some(node)
            {
                changes.push((node, id));
            }
        }
        changes
    }

    /// Returns whether an attempt has only probed the step, and no attempt has ever found work. So nothing has changed.
    fn is_only_probed(&self, step: StepId) -> bool {
        let record = self.state.step(step);
        record.state == (StepState::Running { phase: AttemptPhase::Probing }) && record.undo_state.is_none()
    }

    /// Skips a step. It keeps its place in the order: its successors still wait for its predecessors.
    pub(super) fn skip(&mut self, step: StepId, by: String, why: String, gone: Option<String>) {
        if self.awaits_decision_on_undo(step) {
            // The user has undone the step by hand.
            self.emit(Event::StepWaived { step, by, why, gone });
            return self.emit(Event::UndoDone { step });
        }
        if self.keeps_cordon(step) {
            return self.emit(Event::StepWaived { step, by, why, gone });
        }

        let is_skipped = self.state.step(step).skipped_by.is_some();
        if is_skipped || self.state.aborted {
            return;
        }
        if let Some(wait) = self.wait_of_undone(step) {
            self.skip(wait, by.clone(), why.clone(), None);
        }
        // A law can hold the step while the run continues.
        if self.may_still_start(step) || (self.is_only_probed(step) && self.release(step)) {
            self.decided(step, Event::StepWaived { step, by, why, gone });
        }
    }

    /// Skips the remaining steps of a node. The run must be paused or interrupted.
    pub(super) fn exclude_node(&mut self, node: String, by: String, why: String) {
        let is_idle = !self.run.active && self.state.node_rollback.is_none();
        if self.may_change() && is_idle && !self.state.is_excluded(&node) {
            self.emit(Event::NodeExcluded { node, by, why });
        }
    }

    /// Changes settings. The run must not be in progress, because a driver reads the plan at its start.
    pub(super) fn change_settings(&mut self, settings: Box<NewSettings>) {
        if self.state.started && !self.state.is_over() && !self.run.active {
            self.emit(Event::SettingsChanged(settings));
        }
    }

    pub(super) fn retry(&mut self, step: StepId, by: String, why: String) {
        let has_started = self.state.step(step).state != StepState::Waiting;
        let can_retry = has_started || self.is_to_be_skipped(step);
        let is_open = self.may_still_start(step) && can_retry && !self.state.aborted;
        if is_open || self.awaits_decision_on_undo(step) {
            if let Some(wait) = self.wait_of_undone(step) {
                self.decided(wait, Event::RetryAsked { step: wait, by: by.clone(), why: why.clone() });
            }
            self.decided(step, Event::RetryAsked { step, by: by.clone(), why: why.clone() });
            self.start_run(by, why, Some(step));
        }
    }

    /// Records what a user decided about a step, and queues the step at once.
    fn decided(&mut self, step: StepId, event: Event) {
        let scope = self.plan.step(step).scope;
        let failed_lane = self.plan.lane_of(scope).filter(|lane| self.state.scope(*lane).failed);
        self.emit(event);
        if !self.is_going() {
            return;
        }
        if let Some(lane) = failed_lane
            && !self.state.scope(lane).failed
        {
            self.wake(lane);
        }

        // If the lane stays out of service, the step's own timer ends its backoff.
        if self.is_out_of_service(scope) {
            return;
        }
        self.run.timers.clear(Timer::Backoff(step));
        if self.state.is_free(self.plan.step(step).vertex) {
            self.run.ready.push_back(Vertex::Step(step));
        }
    }

    /// Aborts the run for good.
    pub(super) fn abort(&mut self, by: String, why: String) {
        if !self.may_change() {
            return;
        }
        self.emit(Event::RunAborted { by: by.clone(), why: why.clone() });
        match self.state.mode {
            // The run is not in progress, so no hooks start.
            _ if !self.run.active => self.emit(Event::RunFinished { outcome: Outcome::Failed }),
            RunMode::Going => self.stop(by, why, AfterStop::Abort),
            RunMode::Stopping => self.run.after_stop = AfterStop::Abort,
            // Only the last hooks of the pause are still running.
            RunMode::Paused => self.run.ending = Some(Outcome::Failed),
            RunMode::RollingBack | RunMode::Finished(_) => {}
        }
    }

    /// Returns whether the run has started and can still go forward.
    fn may_change(&self) -> bool {
        self.state.started && self.state.can_go_forward()
    }

    /// Ends an attempt whose node has left the cluster, and skips all remaining steps of that node and of its lanes.
    pub(super) fn node_gone(&mut self, step: StepId, attempt: u32, failure: Failure) {
        if self.phase(step, attempt).is_none() {
            return;
        }

        let plan = self.plan.clone();
        let Some(node) = plan.subject(step) else {
            return self.attempt_failed(step, attempt, failure);
        };

        self.clear_timeout(step);
        self.emit(Event::AttemptFailed { step, attempt, failure, until: self.now });
        if self.state.mode != RunMode::Going {
            // A resumed run will notice again that the node is missing.
            return;
        }

        for id in plan.ids() {
            let never_runs = matches!(plan.step(id).work, ExpectedWork::NotNeeded(_));
            if id == step || (plan.nodes_of(id).any(|other| other == node) && !never_runs) {
                self.skip(
                    id,
                    KUP.to_string(),
                    format!("{node} is no longer in the cluster"),
                    Some(node.to_string()),
                );
            }
        }
    }
}
