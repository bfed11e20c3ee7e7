//! Rolls back one node: undoes its lanes, back to the last change that must stay. The run first lets its running steps
//! finish, and pauses afterwards. A resumed run does the undone steps again, unless a user leaves the node out.
//!
//! Past the point of no return, `on failure { rollback }` does this for each failed worker. Its request stays in the journal until
//! the run pauses, so the next process continues after a crash.

use std::collections::BTreeSet;

use dsl::program::ArgumentRole;

use super::lifecycle::AfterStop;
use crate::claim::{Claim, ClaimName};
use crate::event::Event;
use crate::plan::{ScopeId, StepId, Undo};
use crate::scheduler::{RunMode, Scheduler, StepState};
use crate::stop::{StopCause, StopRequest};

impl Scheduler {
    /// Returns whether a rollback of this node can start or continue.
    pub fn can_roll_back_node(&self, node: &str) -> bool {
        if self.state.stage_rollback.is_some() || (self.state.goes_back() && !self.rolls_back_workers()) {
            return false;
        }
        if let Some(other) = self.node_in_rollback() {
            return other == node;
        }
        let Some(change) = self.last_change_of(node) else { return false };

        // If the node is back in service and only its way out has an undo, the rollback would drain it for nothing.
        let plan = &self.plan;
        let is_back = |id: StepId| plan.brings_back(id) && self.state.step(id).state == StepState::Done;
        let is_in_service = plan.steps_beside(change).any(is_back);
        let counts = |id: &StepId| !is_in_service || !(plan.takes_out(*id) || plan.brings_back(*id));
        self.undos_of_node(node).iter().any(counts)
    }

    /// Returns the node whose rollback has started and has not ended.
    pub fn node_in_rollback(&self) -> Option<&str> {
        self.plan.node_of(self.state.node_rollback?)
    }

    /// Returns the nodes that were rolled back alone, and that the run has not changed again.
    pub fn rolled_back_nodes(&self) -> Vec<&str> {
        self.state.rolled_back_lanes.iter().filter_map(|lane| self.plan.node_of(*lane)).collect()
    }

    /// Returns the nodes that can go back, and have a problem in the part that can be undone: a step or an undo has failed, or
    /// an aborted run has left a change unfinished.
    pub fn failed_nodes_that_can_go_back(&self) -> Vec<&str> {
        let plan = &self.plan;
        let mut seen = BTreeSet::new();
        let mut nodes = Vec::new();
        for id in plan.ids() {
            let record = self.state.step(id);
            let is_unfinished =
                matches!(record.state, StepState::Running { .. } | StepState::BackingOff { .. });
            let is_given_up = self.state.aborted && is_unfinished && self.has_found_work(id);
            if !record.failed && record.state != StepState::UndoFailed && !is_given_up {
                continue;
            }

            let Some(node) = plan.node_of(plan.lane_or_stage(id)) else { continue };
            let can_be_undone =
                self.point_of_no_return_beside(id).is_none_or(|end| end < id) || self.can_undo(id);
            if can_be_undone && seen.insert(node) && self.can_roll_back_node(node) {
                nodes.push(node);
            }
        }
        nodes
    }

    /// Returns the steps that a rollback of a node would undo now, in the order of the plan.
    pub fn undos_of_node(&self, node: &str) -> Vec<StepId> {
        let Some(last) = self.last_change_of(node) else { return Vec::new() };
        let kept = self.last_kept_change(node);
        let lane = |id: StepId| self.plan.lane_or_stage(id);
        let is_free = |id: StepId| kept.is_none_or(|kept| kept < id && lane(kept) != lane(id));

        let mut changes = self.changes_of(node);
        changes.retain(|id| *id < last && is_free(*id) && self.plan.node_of(lane(*id)) == Some(node));
        changes.push(last);
        Vec::from_iter(BTreeSet::from_iter(changes.into_iter().flat_map(|id| self.undos_beside(id))))
    }

    /// Returns the changes of a node that stay after its rollback, each with the reason.
    pub fn kept_changes(&self, node: &str) -> Vec<(StepId, String)> {
        let undos = self.undos_of_node(node);
        let last = self.last_kept_change(node).map(|id| self.plan.step(id).short_text()).unwrap_or_default();
        let lane = self.lane_to_roll_back(node);
        let usual = format!("it goes with `{last}`, which stays");

        let mut kept = self.changes_of(node);
        kept.retain(|id| self.has_changed(*id) && !undos.contains(id));
        kept.into_iter().map(|id| (id, self.why_kept(id, lane).unwrap_or(&usual).to_string())).collect()
    }

    /// Returns the lasting changes of a node in all stages, also those that were undone since.
    fn changes_of(&self, node: &str) -> Vec<StepId> {
        let plan = &self.plan;
        let lasts = |id: &StepId| {
            let is_temporary = plan.takes_out(*id) || plan.brings_back(*id) || plan.repeats_in_rollback(*id);
            let has_worked = self.has_changed(*id) || self.state.step(*id).undo_attempt > 0;
            has_worked && !is_temporary && plan.step(*id).can_change() && plan.step(*id).undo != Undo::Nothing
        };
        plan.ids().filter(|id| plan.nodes_of(*id).any(|other| other == node)).filter(lasts).collect()
    }

    /// Returns the change at which the rollback of a node ends. The earlier lanes stay with it.
    fn last_kept_change(&self, node: &str) -> Option<StepId> {
        let last = self.last_change_of(node)?;
        let lane = Some(self.plan.lane_or_stage(last));
        let stays = |id: &StepId| *id < last && self.has_changed(*id) && self.why_kept(*id, lane).is_some();
        self.point_of_no_return_beside(last).or_else(|| self.changes_of(node).into_iter().rfind(stays))
    }

    /// Returns why a change must stay. Outside of the `last` lane, only a node's own Kubernetes packages and their configuration
    /// can go back: later stages may rely on every node having any other change, as in a key rotation.
    fn why_kept(&self, id: StepId, last: Option<ScopeId>) -> Option<&'static str> {
        let plan = &self.plan;
        let step = plan.step(id);
        let lane = plan.lane_or_stage(id);
        let installs = |it: &Claim| it.name == ClaimName::Repository || it.parts().0.ends_with("_installed");
        let mut claims = step.ensures.iter().chain(&step.follows);
        let is_package = claims.any(installs) || step.arg(ArgumentRole::Packages).is_some();
        let is_own = plan.node_of(lane).is_some_and(|node| plan.subject(id) == Some(node));
        let mut later = plan.ids().skip(id.0 as usize);
        let is_hop =
            |hop: StepId| ClaimName::ApiServer.is_in(&plan.step(hop).ensures) && self.has_changed(hop);

        if matches!(step.undo, Undo::OneWay(_)) {
            Some("it has no undo")
        } else if Some(lane) == last {
            self.is_built_upon(id).then_some("other nodes depend on it")
        } else if !is_package || !is_own || step.is_custom() || ClaimName::Snapshot.is_in(&step.needs) {
            Some("it is outside of the node's last stage, and other nodes may depend on it")
        } else {
            let is_needed = ClaimName::KubeletInstalled.is_in(&step.ensures) && later.any(is_hop);
            is_needed.then_some("a later control plane upgrade depends on it")
        }
    }

    /// Returns the last change in the lane of a node that its rollback cannot undo.
    pub fn point_of_no_return_of(&self, node: &str) -> Option<StepId> {
        self.point_of_no_return_beside(self.last_change_of(node)?)
    }

    /// Returns the last step in the lanes of a node that has changed it, also if it was undone since.
    fn last_change_of(&self, node: &str) -> Option<StepId> {
        let plan = &self.plan;
        let mut last = None;
        for id in plan.ids() {
            let has_worked = self.has_changed(id) || self.state.step(id).undo_attempt > 0;
            if !has_worked || plan.step(id).only_downloads() {
                continue;
            }

            let lane = plan.lane_or_stage(id);
            if plan.node_of(lane) == Some(node) && self.state.node_rollback.is_none_or(|begun| begun == lane)
            {
                last = Some(id);
            }
        }
        last
    }

    /// Returns the last change in the lane of a step that must stay: it has no undo, or other nodes have built on it.
    fn point_of_no_return_beside(&self, beside: StepId) -> Option<StepId> {
        let has_no_undo = |id: StepId| matches!(self.plan.step(id).undo, Undo::OneWay(_));
        let mut steps = self.plan.steps_beside(beside);
        steps.rfind(|id| self.has_changed(*id) && (has_no_undo(*id) || self.is_built_upon(*id)))
    }

    /// Returns whether a step has changed the whole cluster, and a change outside of its lane has followed this.
    fn is_built_upon(&self, id: StepId) -> bool {
        let plan = &self.plan;
        let lane = plan.lane_or_stage(id);
        for claim in plan.step(id).ensures.iter().filter(|claim| claim.subject() == "cluster") {
            for later in plan.ids().skip(id.0 as usize) {
                let step = plan.step(later);
                let uses_it = step.needs.contains(claim) || step.follows.contains(claim);
                if uses_it && !plan.is_in(step.scope, lane) && self.has_changed(later) {
                    return true;
                }
            }
        }
        false
    }

    /// Returns the steps in the lane of a step that can be undone. Before the end of the way back, these are only the steps
    /// that keep the node out of service.
    pub(super) fn undos_beside(&self, beside: StepId) -> Vec<StepId> {
        let plan = &self.plan;
        let is_open = |id: &StepId| {
            let is_failed_wait = self.state.step(*id).state == StepState::UndoFailed && self.is_wait_due(*id);
            is_failed_wait || (self.can_undo(*id) && !self.state.is_needless_in_lane(plan, *id))
        };
        let mut steps: Vec<StepId> = plan.steps_beside(beside).filter(is_open).collect();
        if let Some(end) = self.point_of_no_return_beside(beside) {
            let lasts_beyond = |id: StepId| plan.attached_point(id).is_none_or(|point| point.end > end.0);
            steps.retain(|id| *id > end || (*id < end && plan.takes_out(*id) && lasts_beyond(*id)));
        }
        steps
    }

    /// Handles a request to roll back one node.
    pub(super) fn roll_back_node(&mut self, node: String, by: String, why: String) {
        if !self.can_roll_back_node(&node) || self.run.ending.is_some() {
            return;
        }
        let is_stopping = self.run.active && self.state.mode == RunMode::Stopping;

        if self.state.node_rollback.is_none() {
            self.start_node_rollback(node, by.clone(), why.clone());
        }
        if !is_stopping {
            self.stop_for_node_rollback(by, why);
        }
    }

    pub(super) fn lane_to_roll_back(&self, node: &str) -> Option<ScopeId> {
        Some(self.plan.lane_or_stage(self.last_change_of(node)?))
    }

    fn start_node_rollback(&mut self, node: String, by: String, why: String) {
        if let Some(scope) = self.lane_to_roll_back(&node) {
            self.emit(Event::NodeRollbackStarted { node, scope, by, why });
            self.warn_of_omissions();
        }
    }

    fn rolls_back_workers(&self) -> bool {
        self.is_worker_rollback(&self.run.after_stop)
    }

    /// Returns whether `on failure` asks for a rollback that only single workers can still have.
    pub(super) fn is_worker_rollback(&self, then: &AfterStop) -> bool {
        matches!(then, AfterStop::Rollback { is_automatic: true, .. })
            && self.inventory.is_some()
            && self.point_of_no_return().is_some()
    }

    /// Starts the rollback of the next failed worker. Returns false if the run need not wait for one.
    pub(super) fn roll_back_failed_worker(&mut self) -> bool {
        let AfterStop::Rollback { by, why, .. } = self.run.after_stop.clone() else { return false };
        // After an incomplete rollback, no other node is drained.
        while self.rolls_back_workers() && self.run.interrupts == 0 && self.incomplete_worker().is_none() {
            let mut failed = self.failed_nodes_that_can_go_back().into_iter();
            let Some(node) = failed.find(|node| self.can_roll_back_unattended(node)).map(str::to_string)
            else {
                break;
            };

            self.start_node_rollback(node, by.clone(), why.clone());
            if self.continue_node_rollback() {
                return true;
            }
        }
        false
    }

    /// A node that would keep a change without an undo must not return to service unless a user decides so.
    fn can_roll_back_unattended(&self, node: &str) -> bool {
        !self.servers.contains(node)
            && !self.state.absent_nodes.contains(node)
            && !self.run.handled_workers.iter().any(|handled| handled == node)
            && self.point_of_no_return_of(node).is_none()
            && self.last_change_of(node).is_some_and(|change| {
                // A later upgrade of the control plane may depend on the worker's new version.
                let mut later = self.plan.ids().filter(|id| *id > change && self.has_changed(*id));
                !later.any(|id| matches!(self.plan.step(id).undo, Undo::OneWay(_)))
            })
    }

    /// Returns a worker whose automatic rollback has not succeeded.
    pub(super) fn incomplete_worker(&self) -> Option<&str> {
        let rolled_back = self.rolled_back_nodes();
        self.run.handled_workers.iter().map(String::as_str).find(|node| !rolled_back.contains(node))
    }

    /// Lets the running steps finish, also those of an earlier process.
    pub(super) fn stop_for_node_rollback(&mut self, by: String, why: String) {
        let then = AfterStop::Pause(self.unfinished_node_rollback());
        let stop = StopRequest { cause: StopCause::Person, by: by.clone(), why: why.clone() };
        if self.run.active {
            return self.stop_for(stop, then);
        }
        self.activate(by, why, false);
        self.stop_resumed_run(stop, then);
    }

    fn unfinished_node_rollback(&self) -> String {
        format!("the rollback of {} is incomplete", self.node_in_rollback().unwrap_or_default())
    }

    /// Starts the next undo of the node, in a run that has stopped. Returns false if the run need not wait for one.
    pub(super) fn continue_node_rollback(&mut self) -> bool {
        let Some(node) = self.node_in_rollback().map(str::to_string) else { return false };
        // An interrupt, or a rollback of the whole run, takes precedence.
        if self.run.interrupts > 0 || (self.state.goes_back() && !self.rolls_back_workers()) {
            return false;
        }

        // The first call queues the undos. Until all have succeeded, the reason of the pause says that they are
        // unfinished.
        if !self.run.has_queued_node {
            self.run.has_queued_node = true;
            self.set_pause_reason(self.unfinished_node_rollback());
            self.run.handled_workers.push(node.clone());
            self.queue_rollback();
        }
        if self.start_next_undo() {
            return true;
        }

        // No undo can start any more, so the rollback of the node ends.
        let complete = self.undos_of_node(&node).is_empty();
        if complete {
            self.set_pause_reason(match self.point_of_no_return_of(&node) {
                Some(end) => {
                    format!("{node} was rolled back, except for `{}`", self.plan.step(end).short_text())
                }
                None => format!("{node} was rolled back"),
            });
        }
        self.run.has_queued_node = false;
        self.emit(Event::NodeRollbackEnded { node, complete });
        false
    }

    pub(super) fn set_pause_reason(&mut self, text: String) {
        if let AfterStop::Pause(reason) = &mut self.run.after_stop {
            *reason = text;
        }
    }

    /// Returns whether the undo of a step belongs to a rollback, of the run, of its stage or of its node.
    pub(super) fn rolls_back(&self, id: StepId) -> bool {
        let is_its = |node: &str| self.plan.node_of(self.plan.lane_or_stage(id)) == Some(node);
        let has_it = |stage: ScopeId| self.plan.is_in(self.plan.step(id).scope, stage);
        self.state.rollback_started
            || self.state.stage_rollback.is_some_and(has_it)
            || self.node_in_rollback().is_some_and(is_its)
    }
}
