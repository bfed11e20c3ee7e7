//! Restores a server before the run stops. If a new program does not start on a control plane node or a host of etcd, the cluster
//! lacks an API server or a member of etcd. So the run undoes the installation, which starts the old program again.
//!
//! A restart that has failed for good is enough. After an unfinished restart, or a failed wait behind it, the run asks the server.

use std::collections::{HashSet, VecDeque};

use dsl::program::VerbKind;

use super::lifecycle::AfterStop;
use crate::claim::ClaimName;
use crate::law::{LiveCluster, ServerSeverity};
use crate::plan::StepId;
use crate::scheduler::{Operation, Scheduler, StepState};

/// The restores of this process.
#[derive(Clone, Debug, Default)]
pub(super) struct BinaryRestores {
    /// The steps about which the run has decided.
    decided: HashSet<StepId>,
    /// The step for whose server the run awaits the state of the cluster.
    asked: Option<StepId>,
    /// The steps that are still to be undone, in this order.
    next: VecDeque<StepId>,
    /// The step that is being undone.
    current: Option<StepId>,
}

impl Scheduler {
    /// Starts the next undo that brings back a server after a failed restart, in a run that has stopped. Returns true
    /// if the run must wait for an undo, or for the answer of the servers.
    pub(super) fn restore_servers(&mut self) -> bool {
        if self.state.rollback_started || self.servers.is_empty() || !self.run.undos.is_empty() {
            return false;
        }
        if self.run.restores.asked.is_some() {
            return true;
        }

        // Find the next server to restore. If the journal does not show that it is down, ask it.
        for id in self.plan.ids() {
            if !self.run.restores.next.is_empty() {
                break;
            }
            if !self.may_need_restore(id) {
                continue;
            }
            // The answers to two requests cannot be told apart.
            if self.is_reading_cluster() {
                return true;
            }

            self.run.restores.decided.insert(id);
            let step = self.plan.step(id);
            let may_be_lost = step.node.as_ref().is_some_and(|node| self.state.absent_nodes.contains(node));
            if step.kind == VerbKind::Restart
                && self.state.step(id).state == StepState::Failed
                && !may_be_lost
            {
                self.run.restores.next = self.restoring_undos(id);
            } else if self.guard.is_some() {
                self.run.restores.asked = Some(id);
                self.operations.push_back(Operation::AskServers);
                return true;
            }
        }

        self.run.restores.current = self.run.restores.next.pop_front();
        let Some(id) = self.run.restores.current else { return false };
        let retry = false;
        self.undo_step(id, retry);
        true
    }

    /// Returns whether a step may have left the servers of its node stopped, and an undo can start them.
    pub(super) fn may_need_restore(&self, id: StepId) -> bool {
        !self.restoring_undos(id).is_empty() && !self.run.restores.decided.contains(&id)
    }

    /// Gives up the restore after a step, because its node does not answer.
    pub(super) fn cannot_restore(&mut self, id: StepId) {
        self.run.restores.decided.insert(id);
    }

    /// Returns the installation before the restart that a step leaves in doubt, and the changes since, the newest first.
    fn restoring_undos(&self, id: StepId) -> VecDeque<StepId> {
        let plan = &self.plan;
        let Some(restart) = self.doubted_restart(id) else { return VecDeque::new() };
        let record = self.state.step(id);

        let mut undos = self.undos_beside(id);
        undos.retain(|other| {
            let change = self.state.step(*other);
            // An older failure says nothing about a change that was made again.
            let has_seen_it = record.state != StepState::Failed || change.ended_at <= record.ended_at;
            let is_here = plan.step(*other).node == plan.step(id).node && !plan.takes_out(*other);
            *other < id && is_here && change.state == StepState::Done && has_seen_it
        });

        // The restore goes back to the first change that the restart follows.
        let is_followed = |other: &StepId| {
            let mut claims =
                plan.step(*other).ensures.iter().filter(|claim| claim.name != ClaimName::Changed);
            claims.any(|claim| plan.step(restart).follows.contains(claim))
        };
        let first = undos.iter().position(is_followed).unwrap_or(undos.len());
        undos.drain(first..).rev().collect()
    }

    /// Returns the restart on a server that a step leaves in doubt: the step itself if it has begun and has not succeeded, or the
    /// restart before a wait that has failed.
    fn doubted_restart(&self, id: StepId) -> Option<StepId> {
        let plan = &self.plan;
        let step = plan.step(id);
        let state = self.state.step(id).state;
        let is_open =
            matches!(state, StepState::Running { .. } | StepState::BackingOff { .. } | StepState::Failed);
        if !is_open || !step.node.as_ref().is_some_and(|node| self.servers.contains(node)) {
            return None;
        }

        if step.kind == VerbKind::Restart {
            return if self.has_found_work(id) { Some(id) } else { None };
        }
        if step.kind != VerbKind::Wait || state != StepState::Failed {
            return None;
        }
        self.restart_before(id)
    }

    /// Returns the last restart before a wait, unless another wait has succeeded since.
    pub(super) fn restart_before(&self, id: StepId) -> Option<StepId> {
        let plan = &self.plan;
        let step = plan.step(id);
        let is_restart_or_wait = |other: &StepId| {
            let earlier = plan.step(*other);
            let has_run = self.state.step(*other).state == StepState::Done;
            *other < id
                && has_run
                && earlier.node == step.node
                && matches!(earlier.kind, VerbKind::Restart | VerbKind::Wait)
        };
        let last = plan.steps_beside(id).rfind(is_restart_or_wait)?;
        if plan.step(last).kind == VerbKind::Restart { Some(last) } else { None }
    }

    /// Returns whether the next state of the cluster decides about a restore.
    pub(super) fn awaits_servers(&self) -> bool {
        self.run.restores.asked.is_some()
    }

    /// Restores the server if its API server or its member of etcd is certainly down, and its host answers.
    pub(super) fn servers_answered(&mut self, cluster: Option<&LiveCluster>) {
        let Some(id) = self.run.restores.asked.take() else { return };
        let node = self.plan.step(id).node.as_deref().unwrap_or_default();
        let Some(problem) = cluster.and_then(|cluster| cluster.problem_of(node)) else { return };

        let is_lost = problem.reason.cause.as_ref().is_some_and(|cause| cause.is_down);
        if !is_lost && matches!(problem.severity, ServerSeverity::ApiServer | ServerSeverity::Member) {
            self.run.restores.next = self.restoring_undos(id);
        }
    }

    /// Returns whether the server of a step must work again after its undo.
    pub(super) fn ends_restore(&self, id: StepId) -> bool {
        self.run.restores.current == Some(id) && self.run.restores.next.is_empty()
    }

    /// Handles the end of an undo. A restore ends with its last undo, or with one that has failed.
    pub(super) fn restoring_undo_ended(&mut self, id: StepId) {
        if self.run.restores.current.take_if(|current| *current == id).is_none() {
            return;
        }
        if self.state.step(id).state != StepState::Undone {
            return self.run.restores.next.clear();
        }

        let step = self.plan.step(id);
        if self.run.restores.next.is_empty()
            && let AfterStop::Pause(reason) = &mut self.run.after_stop
        {
            let node = step.node.as_deref().unwrap_or_default();
            reason.push_str(&format!(
                "; kup undid `{}`, so the control plane components on {node} are running",
                step.short_text()
            ));
        }
    }
}
