//! A rollback uncordons a node only if it is healthy. Otherwise the pods of the next node would go there, and would not start.

use dsl::program::VerbKind;
use dsl::value::Value;

use crate::claim::ClaimName;
use crate::event::Event;
use crate::law::Law;
use crate::plan::{Step, StepId, Undo, service};
use crate::problem::{Failure, FailureClass};
use crate::scheduler::{HealthCheck, Scheduler};

/// How long a node has to become healthy in a rollback, and a server after its restore, in milliseconds.
pub const HEALTH_TIMEOUT: u64 = 2 * 60 * 1000;

impl Scheduler {
    /// Returns how the driver judges the node before it undoes a step, if this uncordons the node in a rollback.
    pub(super) fn health_before_undo(&self, drain: StepId) -> Vec<HealthCheck> {
        let Some(node) = service::kept_out(self.plan.step(drain)).filter(|_| self.must_be_healthy(drain))
        else {
            return Vec::new();
        };

        let health = match (self.test_before_undo(node, drain), self.state.suspects.cause(node)) {
            (Some(test), _) => Some(HealthCheck::Wait(test)),
            (None, Some(cause)) => Some(HealthCheck::Unknown(cause.to_string())),
            (None, None) => self.wait_before_undo(drain).map(HealthCheck::Wait),
        };
        let check = self.check_of_kept_change(drain).filter(|id| health != Some(HealthCheck::Wait(*id)));
        let check = check.map(|id| HealthCheck::FailedCheck(id, self.arguments_of_check(id)));
        health.into_iter().chain(check).collect()
    }

    /// Returns the check that has failed in the lane of a drain, after a change that `allow no-undo` keeps. The rollback has not
    /// repaired that change, however healthy the node looks.
    fn check_of_kept_change(&self, drain: StepId) -> Option<StepId> {
        let plan = &self.plan;
        let stays = |id: &StepId| {
            let step = plan.step(*id);
            let is_kept = step.undo == Undo::Nothing && step.allows(Law::UndoOrSaySo);
            is_kept && !plan.repeats_in_rollback(*id) && self.has_changed_its_node(*id)
        };
        let change = plan.steps_beside(drain).find(stays)?;

        // The node test and the wait for workloads have their own rules, which let a node return to end an outage.
        let is_own = |step: &Step| step.tested_node().is_none() && step.kind != VerbKind::Recovery;
        let later = || plan.steps_beside(drain).filter(|id| *id > change && is_own(plan.step(*id)));
        // The change itself has failed halfway, so only the check after it can show that the node works.
        if self.state.step(change).failed {
            let check =
                later().find(|id| plan.step(*id).kind == VerbKind::Query && plan.step(*id).work.is_wanted());
            return check.filter(|id| self.state.step(*id).skipped_by.is_none());
        }

        // A self-test can also be a command.
        let is_check = |step: &Step| {
            !step.can_change() || (step.kind == VerbKind::Command && step.undo == Undo::Nothing)
        };
        later().find(|id| self.state.step(*id).failed && is_check(plan.step(*id)))
    }

    /// Returns the wait or the node test before the failed undo of a drain. A user can skip it to get the node uncordoned.
    pub fn check_before_uncordon(&self, drain: StepId) -> Option<StepId> {
        if !self.awaits_decision_on_undo(drain) {
            return None;
        }
        let (HealthCheck::Wait(check) | HealthCheck::FailedCheck(check, _)) =
            self.health_before_undo(drain).pop()?
        else {
            return None;
        };
        Some(check).filter(|check| self.state.step(*check).skipped_by.is_none())
    }

    /// Returns whether a step is such a check.
    pub fn keeps_cordon(&self, check: StepId) -> bool {
        (self.state.rollback_started || self.state.stage_rollback.is_some())
            && self.plan.ids().any(|drain| self.check_before_uncordon(drain) == Some(check))
    }

    /// Returns whether the undo of a drain can follow changes of its node.
    fn must_be_healthy(&self, drain: StepId) -> bool {
        self.rolls_back(drain) || self.run.returned.contains(&drain)
    }

    /// Returns the test after a drain, if the node has failed it, if the rollback has undone a user's change, or if changes stay.
    /// Such a node looks healthy, so only this test shows whether it works as before.
    fn test_before_undo(&self, node: &str, drain: StepId) -> Option<StepId> {
        if self.can_end_outage(node) {
            return None;
        }

        let has_failed = self.state.node_tests.before.get(node).is_some_and(|before| before.has_failed);
        let is_undone = |id: StepId| self.plan.needs_replay(id) && self.state.step(id).undo_attempt > 0;
        let keeps_changes = self.run.returned.contains(&drain);
        if !has_failed && !keeps_changes && !self.plan.steps_beside(drain).any(is_undone) {
            return None;
        }
        let test = self
            .plan
            .ids()
            .skip(drain.0 as usize)
            .find(|id| self.plan.step(*id).tested_node() == Some(node))?;

        // A user who skips the test has accepted the node as it is.
        let is_skipped = self.state.step(test).skipped_by.is_some() && !self.state.is_excluded(node);
        if is_skipped || self.plan.step(test).is_turned_off() { None } else { Some(test) }
    }

    /// Returns the wait that must succeed before a rollback undoes a drain or a cordon. It is the one with which the playbook
    /// itself returns the node, so kup has the rights for it. A node that the run has not changed needs none.
    pub(super) fn wait_before_undo(&self, drain: StepId) -> Option<StepId> {
        let plan = &self.plan;
        if !self.must_be_healthy(drain) {
            return None;
        }
        let node = service::kept_out(plan.step(drain))?;
        let own = || plan.steps_beside(drain).filter(|id| plan.step(*id).node.as_deref() == Some(node));
        if !own().any(|id| self.has_changed_its_node(id)) {
            return None;
        }

        let later = own().filter(|id| *id > drain);
        let mut before_return = later.take_while(|id| service::returned(plan.step(*id)).is_none());
        let wait = before_return.find(|id| asks_for_health(plan.step(*id), node))?;

        // A user who skips the wait has accepted the node as it is.
        let is_skipped = self.state.step(wait).skipped_by.is_some() && !self.state.is_excluded(node);
        (!is_skipped).then_some(wait)
    }

    /// Returns whether a step has ever begun to change its node. Downloads, and the way out of service and back, do not count.
    fn has_changed_its_node(&self, id: StepId) -> bool {
        let plan = &self.plan;
        let record = self.state.step(id);
        let has_worked = self.has_found_work(id) || record.round > 0 || record.undo_attempt > 0;
        has_worked && !plan.takes_out(id) && !plan.brings_back(id) && !plan.step(id).only_downloads()
    }

    /// Handles the undo of a drain whose node is not healthy. The earlier changes of the node can be the cause, so the rollback
    /// first undoes these, and then tries once more.
    pub(super) fn stays_cordoned(&mut self, drain: StepId, attempt: u32, failure: Failure) {
        if !self.is_undoing(drain, attempt) {
            return;
        }
        let failure = Failure { class: FailureClass::Final, ..failure };

        // The next attempt returns the node without another test.
        let node = service::kept_out(self.plan.step(drain)).unwrap_or_default();
        if failure.pods_work && self.needed_nodes().contains(&node) {
            self.emit(Event::UndoRetried { step: drain, attempt, failure, until: self.now });
            return self.start_undo_attempt(drain);
        }

        let plan = self.plan.clone();
        let lane = plan.lane_or_stage(drain);
        let next = &mut self.run.rollback.next;
        let may_repair = |id: &StepId| {
            let step = plan.step(*id);
            let is_on_node = step.node.as_deref() == service::kept_out(plan.step(drain));
            if (plan.lane_or_stage(*id) == lane || self.state.node_rollback.is_some()) && is_on_node {
                return !plan.takes_out(*id) && !step.is_wait();
            }
            let is_shared =
                plan.owner(*id).is_none() && (step.kind == VerbKind::Object || !step.undo_after.is_empty());
            (is_on_node || is_shared) && plan.needs_replay(*id)
        };
        if !next.iter().any(may_repair) {
            return self.undone(drain, attempt, Err(failure));
        }

        // The new order: the repairs, this drain again, and then the rest.
        let (repairs, others): (Vec<StepId>, Vec<StepId>) = next.drain(..).partition(may_repair);
        for id in repairs.into_iter().chain([drain]).chain(others).rev() {
            next.push_front(id);
        }
        self.end_undo(drain, Event::UndoFailed { step: drain, failure });
    }
}

/// Returns whether a step waits for the health of a node after its changes, and for nothing else.
fn asks_for_health(step: &Step, node: &str) -> bool {
    // A wait with a command or a version can expect the very change that was undone.
    let is_plain = step.args.values().all(|value| matches!(value, Value::Word(_) | Value::Node(_)));
    let follows_node = step.follows.iter().any(|claim| claim.is(ClaimName::Changed, node));
    step.kind == VerbKind::Wait && is_plain && follows_node
}
