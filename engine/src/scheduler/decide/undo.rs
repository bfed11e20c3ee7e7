//! Undoes steps. A step that failed for good is undone at once, whatever the run does next. A rollback executes its plan, one
//! step at a time. After a failed undo, it drains no other node, unless a user has left out the node of the failed undo. After a
//! failed undo on a control plane node, it changes no other one.

use std::collections::{HashSet, VecDeque};

use dsl::program::{Effect, VerbKind};
use dsl::value::Value;

use super::attempt::timeout;
use super::lifecycle::AfterStop;
use super::rollback_uncordon::HEALTH_TIMEOUT;
use crate::event::{Event, Outcome};
use crate::excluded_nodes::KUP;
use crate::law::{self, OutOfService};
use crate::plan::rollback::{Omission, RunProgress};
use crate::plan::{Plan, ScopeId, ScopeKind, Step, StepId, Undo, Vertex, service};
use crate::problem::{Failure, FailureClass};
use crate::retry::{self, FailedAttempts};
use crate::scheduler::calls::with_round;
use crate::scheduler::early_returns::EarlyReturn;
use crate::scheduler::timers::Timer;
use crate::scheduler::{HealthCheck, Operation, Scheduler, StepState, WorkStartedOnNode};

/// The steps of a rollback.
#[derive(Clone, Debug, Default)]
pub(super) struct RollbackQueue {
    pub(super) next: VecDeque<StepId>,
    /// The steps whose undo has failed, and those that must stay because the control plane has such a step.
    pub(super) not_undone: Vec<StepId>,
    /// The restarts that this process has queued a second time.
    pub(super) repeated: HashSet<StepId>,
    /// The undos that it has moved to the front. Each moves only once, so two servers cannot give way to each other forever.
    preferred: HashSet<StepId>,
}

/// An undo in progress.
#[derive(Clone, Debug)]
pub(super) struct OpenUndo {
    tries: FailedAttempts,
    /// Whether the undo waits for its next attempt.
    waits: bool,
    /// Whether the step is retried after the undo.
    retry: bool,
}

impl Scheduler {
    /// Returns the first step that made a change without an undo, and the reason why it has none. A rollback
    /// cannot start after such a step.
    pub fn point_of_no_return(&self) -> Option<(StepId, &str)> {
        self.plan.ids().find_map(|id| match &self.plan.step(id).undo {
            Undo::OneWay(why) if self.has_changed(id) => Some((id, why.as_str())),
            _ => None,
        })
    }

    /// Starts the rollback, unless one of the changes has no undo.
    pub(super) fn start_rollback(&mut self, by: String, why: String) {
        if let Some((id, why)) = self.point_of_no_return() {
            let key = &self.plan.step(id).key;
            let mut reason = format!("cannot roll back past `{key}`: {why}");
            if let Some(node) = self.incomplete_worker() {
                reason += &format!("; the rollback of {node} is incomplete");
            }
            return self.pause(reason);
        }

        // An interrupt before the rollback does not apply to the rollback.
        self.run.interrupts = 0;
        self.run.signals = 0;
        self.emit(Event::RollbackStarted { by, why });
        self.warn_of_omissions();
        self.queue_rollback();
        self.undo_next();
    }

    /// Continues a rollback after a pause or a crash.
    pub(super) fn resume_rollback(&mut self) {
        let is_running = |id: &StepId| matches!(self.state.step(*id).state, StepState::Running { .. });
        self.run.abandoned = self.plan.ids().filter(is_running).collect();
        self.queue_rollback();
    }

    /// Starts the next undo of the rollback, or ends the rollback.
    pub(super) fn undo_next(&mut self) {
        if !self.run.undos.is_empty() || self.start_next_undo_or_round() {
            return;
        }

        let has_failed = |id: StepId| {
            let counts = !self.plan.step(id).is_wait() || self.run.rollback.not_undone.contains(&id);
            counts && self.state.step(id).state == StepState::UndoFailed
        };
        let outcome = if self.plan.ids().any(has_failed) { Outcome::Failed } else { Outcome::Compensated };
        self.finish(outcome);
    }

    /// Starts the next undo of this round or of a further one. Returns false if the rollback has none left.
    pub(super) fn start_next_undo_or_round(&mut self) -> bool {
        if self.start_next_undo() {
            return true;
        }

        let is_excluded = |id: &StepId| self.state.excluded_node(&self.plan, *id).is_some();
        if !self.run.rollback.not_undone.iter().all(is_excluded) {
            return false;
        }
        self.queue_next_round();
        self.start_next_undo()
    }

    /// Lets the undos of a broken server go before one that a law holds because of it. Returns false if they cannot repair it.
    pub(super) fn give_way_to(&mut self, broken: &str, held: StepId) -> bool {
        let plan = &self.plan;
        let is_under_way =
            plan.steps_beside(held).any(|id| id != held && self.state.step(id).undo_attempt > 0);
        if !(self.state.rollback_started || self.state.stage_rollback.is_some())
            || is_under_way
            || (self.is_unfinished(held) && plan.drain_around(held).is_some())
        {
            return false;
        }

        let queue = &mut self.run.rollback;
        let is_its = |id: &StepId| plan.owner(*id) == Some(broken);
        let Some(first) = queue.next.iter().position(|id| is_its(id) && !plan.step(*id).is_wait()) else {
            return false;
        };
        let count =
            queue.next.iter().skip(first).take_while(|id| is_its(id) || plan.step(**id).is_wait()).count();
        let may_repair = queue.next.range(first..first + count).any(|id| plan.needs_replay(*id));
        if !may_repair || !queue.preferred.insert(queue.next[first]) {
            return false;
        }

        queue.next.push_front(held);
        queue.next.make_contiguous()[..=first + count].rotate_right(count);
        self.run.undos.remove(&held);
        true
    }

    /// Starts the next wait or undo of the queue. Returns false if none is left that may start.
    pub(super) fn start_next_undo(&mut self) -> bool {
        while let Some(id) = self.run.rollback.next.pop_front() {
            if self.plan.step(id).is_wait() {
                if self.start_repeated_wait(id) {
                    return true;
                }
                continue;
            }

            let not_undone = &self.run.rollback.not_undone;
            if not_undone.iter().any(|failed| self.holds_back(*failed, id)) {
                continue;
            }

            // The node of the failed undo may be down, so the control plane could lose its quorum with another one.
            let is_on_control_plane = |id: StepId| self.server_of(id).is_some();
            if !is_on_control_plane(id) || !not_undone.iter().copied().any(is_on_control_plane) {
                self.undo_step(id, false);
                return true;
            }
            self.run.rollback.not_undone.push(id);
        }
        false
    }

    /// Returns the control plane node or the host of etcd on which a step runs, or to whose lane it belongs.
    fn server_of(&self, id: StepId) -> Option<&str> {
        let step = self.plan.step(id);
        let of_lanes = self.plan.around(step.scope).filter_map(|scope| self.plan.node_of(scope));
        let of_undo = step.undo.steps().iter().filter_map(|undo| undo.node.as_deref());
        let mut nodes = step.node.as_deref().into_iter().chain(of_undo).chain(of_lanes);
        nodes.find(|node| self.servers.contains(*node))
    }

    /// Returns whether an earlier step must not be undone after a failed undo, because the failed step may depend on it.
    fn holds_back(&self, failed: StepId, earlier: StepId) -> bool {
        let plan = &self.plan;
        if !may_depend(plan, failed, earlier) {
            return false;
        }

        // A failed undo on a node that is left out says nothing about other nodes.
        let Some(node) = self.state.excluded_node(plan, failed) else { return true };

        // Steps in the lane of a node can also be about this node, for example those that change a load balancer.
        let step = plan.step(earlier);
        let is_lane = |scope| matches!(&plan.scope(scope).kind, ScopeKind::Lane { of, .. } if of == node);
        step.node.as_deref() == Some(node) || plan.around(step.scope).any(is_lane)
    }

    /// After a failed undo, removes the lanes from the rollback that would drain another node. The node of the failed undo
    /// can stay cordoned. If the same problem blocked all drains, the cluster would lose one node after the other.
    fn drain_no_other_node(&mut self, failed: StepId) {
        if self.state.excluded_node(&self.plan, failed).is_some() {
            return;
        }

        let plan = &self.plan;
        let around_failed: Vec<ScopeId> = plan.around(plan.step(failed).scope).collect();
        // The largest scope around a step that does not contain the failed one.
        let lane = |id: StepId| {
            plan.around(plan.step(id).scope).take_while(|scope| !around_failed.contains(scope)).last()
        };

        let next = &mut self.run.rollback.next;
        // A node that has not come back from its restart is as much out of service as a cordoned one.
        if plan.step(failed).is_wait() || !plan.step(failed).undo_after.is_empty() {
            let out = &self.state.out_of_service;
            next.retain(|id| {
                plan.step(*id).is_wait() || plan.owner(*id).is_some_and(|node| out.is_kept_out(node))
            });
        }

        let drains =
            next.iter().copied().filter(|id| undo_would_drain(plan.step(*id), &self.state.out_of_service));
        let removed: HashSet<ScopeId> = drains.filter_map(lane).collect();
        next.retain(|id| lane(*id).is_none_or(|lane| !removed.contains(&lane)));
    }

    /// Undoes what a failed step has already changed, if the step has an undo.
    pub(super) fn undo_failed_step(&mut self, step: StepId) {
        if self.pauses_before_undo(step) {
            return;
        }

        if self.lacks_own_result(step) {
            let text = Omission::NoResult.warning(self.plan.step(step)).unwrap_or_default();
            self.emit(Event::Warned { node: None, text });
        }

        // A restart has nothing to undo. If a rollback follows, it undoes a handler after its trigger.
        let rollback_follows = self.state.goes_back() && self.point_of_no_return().is_none();
        if self.plan.repeats_in_rollback(step) || (self.plan.handlers.contains(&step) && rollback_follows) {
            return;
        }
        // The first interrupt lets running steps finish, and that includes this undo.
        if self.run.interrupts <= 1 && self.can_undo(step) {
            self.undo_step(step, false);
        }
    }

    /// Returns whether a person decides about the undo of a failed step. A local command for a node asks another system, such as a
    /// hypervisor, which may have refused it. Its undo would then revert something that the run has never changed.
    fn pauses_before_undo(&self, id: StepId) -> bool {
        let plan = &self.plan;
        let step = plan.step(id);
        let is_for_node = step.kind == VerbKind::Command && step.node.is_none() && plan.owner(id).is_some();
        let runs_command = step.undo_claims().any(|undo| undo.kind == VerbKind::Command);
        is_for_node && runs_command && plan.needs_replay(id) && self.state.pauses_after(plan, id)
    }

    /// Undoes a step. With `retry`, the step is retried afterwards, because the user resumed the run.
    pub(super) fn undo_step(&mut self, step: StepId, retry: bool) {
        let tries = FailedAttempts::since(self.state.step(step).undo_attempt + 1);
        self.run.undos.insert(step, OpenUndo { tries, waits: false, retry });
        self.start_undo_attempt(step);
    }

    /// Starts the next attempt to undo a step.
    pub(super) fn start_undo_attempt(&mut self, step: StepId) {
        let attempt = self.state.step(step).undo_attempt + 1;
        if let Some(undo) = self.run.undos.get_mut(&step) {
            undo.waits = false;
        }
        self.emit(Event::UndoStarted { step, attempt });
        // The undo ends the attempt of its step, and can end those of later steps.
        let state = &self.state;
        self.run.abandoned.retain(|id| matches!(state.step(*id).state, StepState::Running { .. }));
        self.start_lawful_undo(step);
    }

    /// Lets the driver perform the last attempt to undo a step.
    pub(super) fn perform_undo(&mut self, step: StepId) {
        self.operations.push_back(self.undo_operation(step));
        self.set_timeout(step, self.undo_timeout(step));
    }

    /// Returns the operation of the last attempt to undo a step.
    pub fn undo_operation(&self, step: StepId) -> Operation {
        let record = self.state.step(step);
        let node = self.plan.step(step).node.as_deref();
        Operation::Undo {
            step,
            attempt: record.undo_attempt,
            before: record.undo_state.clone().unwrap_or(Value::None),
            drain: self.drain_before_undo(step),
            is_drained: node.is_some_and(|node| self.state.out_of_service.is_drained(node)),
            unfinished: (self.plan.step(step).long && !record.passed).then(|| WorkStartedOnNode {
                key: with_round(self.plan.step(step).key.clone(), record.round),
                attempt: record.attempt,
            }),
            is_alone: self.state.step_rollback == Some(step),
            rolls_back: self.rolls_back(step),
            health: self.health_before_undo(step),
            awaits_server: self.ends_restore(step),
            settles: self.must_settle(step),
        }
    }

    /// Returns the drain that the undo of a step needs.
    pub(super) fn drain_before_undo(&self, id: StepId) -> Option<StepId> {
        let returned =
            self.state.early_return_around(&self.plan, id).filter(|drain| self.has_changed(*drain));
        let node = match returned {
            // Only an unfinished run has reached this drain.
            Some(drain) if self.state.step(drain).attempt == 0 => return Some(drain),
            Some(drain) => service::kept_out(self.plan.step(drain)),
            None => law::undo_needs_drained(self.plan.step(id)),
        };
        self.last_drain(node?, id)
    }

    /// Returns the timeout of an undo attempt. It may have to drain the node first, or wait for its health.
    pub(super) fn undo_timeout(&self, id: StepId) -> u64 {
        let step = self.plan.step(id);
        let drain = self.drain_before_undo(id).map_or(0, |drain| self.plan.step(drain).timeout);
        let own = match &step.undo {
            Undo::Steps(steps) => steps.iter().map(|s| s.timeout).fold(0, u64::saturating_add).max(1),
            _ => step.timeout.saturating_add(self.rollout_timeout(id)),
        };
        let health = self.health_before_undo(id);
        let awaits_health = health.iter().any(|check| !matches!(check, HealthCheck::Unknown(_)))
            || self.ends_restore(id)
            || self.must_settle(id);
        own.saturating_add(drain).saturating_add(if awaits_health {
            HEALTH_TIMEOUT * health.len().max(1) as u64
        } else {
            0
        })
    }

    /// Handles the answer of an undo attempt.
    pub(super) fn undone(&mut self, step: StepId, attempt: u32, result: Result<(), Failure>) {
        if self.is_undoing(step, attempt) {
            match result {
                Ok(()) => self.end_undo(step, Event::UndoDone { step }),
                Err(failure) => self.undo_attempt_failed(step, attempt, failure),
            }
        }
    }

    /// Handles an undo attempt whose node has left the cluster.
    pub(super) fn undo_node_gone(&mut self, step: StepId, attempt: u32) {
        if self.is_undoing(step, attempt) {
            let node = self.plan.step(step).node.clone().unwrap_or_default();
            let why = format!("{node} has left the cluster, so there is nothing to undo");
            self.emit(Event::StepWaived { step, by: KUP.to_string(), why, gone: Some(node.to_string()) });
            self.end_undo(step, Event::UndoDone { step });
        }
    }

    /// Handles an undo attempt that reached its timeout.
    pub(super) fn undo_timed_out(&mut self, step: StepId) {
        let record = self.state.step(step);
        let attempt = record.undo_attempt;
        let failure = timeout(self.undo_timeout(step), &record.reason);
        // A drain has waited for its whole time, so another attempt would take too long again. A `retry` in the playbook
        // still counts, because users may rely on it.
        let is_last = !record.reason.is_empty() && !self.plan.step(step).own_retry;
        let failure = if is_last { Failure { class: FailureClass::Final, ..failure } } else { failure };
        self.operations.push_back(Operation::Cancel(step, attempt));
        self.undo_attempt_failed(step, attempt, failure);
    }

    /// Returns whether the scheduler waits for the answer of this undo attempt.
    pub(super) fn is_undoing(&self, step: StepId, attempt: u32) -> bool {
        let is_awaited = self.run.undos.get(&step).is_some_and(|undo| !undo.waits);
        is_awaited && self.state.step(step).undo_attempt == attempt
    }

    /// Returns whether the run has to wait for an undo. After an interrupt, it does not wait for further attempts.
    pub(super) fn awaits_undo(&self) -> bool {
        self.run.undos.values().any(|undo| !undo.waits || self.run.interrupts == 0)
    }

    /// Handles a failed attempt to undo a step: schedules the next one, or gives the undo up.
    fn undo_attempt_failed(&mut self, step: StepId, attempt: u32, failure: Failure) {
        self.clear_timeout(step);
        let timeout = self.undo_timeout(step);
        let Some(undo) = self.run.undos.get_mut(&step) else { return };
        let policy = &self.plan.step(step).retry;
        undo.tries = undo.tries.after(&failure, self.now);
        let only_reads = false;
        let may_retry = undo.tries.can_help(&failure, only_reads)
            && undo.tries.allow_more(attempt, policy, timeout, self.now);
        if !may_retry {
            let failure = self.failed_wait(step, failure);
            if self.rolls_back(step) {
                self.run.rollback.not_undone.push(step);
            }
            if self.state.rollback_started || self.state.stage_rollback.is_some() {
                self.drain_no_other_node(step);
            }
            if !self.state.rollback_started
                && let AfterStop::Pause(reason) = &mut self.run.after_stop
            {
                let key = &self.plan.step(step).key;
                *reason = format!("{reason}; `{key}` could not be undone: {}", failure.message);
            }
            return self.end_undo(step, Event::UndoFailed { step, failure });
        }

        undo.waits = true;
        let round = undo.tries.round(attempt);
        // The high bit gives undo attempts other random delays than normal attempts.
        let until = self.now.saturating_add(retry::delay(policy, self.seed, step, attempt | 1 << 31, round));
        self.emit(Event::UndoRetried { step, attempt, failure, until });
        // After an interrupt, this process starts no further attempt.
        if self.run.interrupts == 0 {
            self.run.timers.set(Timer::Backoff(step), until);
        }
    }

    pub(super) fn end_undo(&mut self, step: StepId, event: Event) {
        self.clear_timeout(step);
        let retry = self.run.undos.remove(&step).is_some_and(|undo| undo.retry);
        self.emit(event);
        self.restoring_undo_ended(step);
        if retry {
            self.run.ready.push_back(Vertex::Step(step));
        }
    }

    /// Returns whether the step has an undo, and may have made a change that was not undone.
    pub fn can_undo(&self, id: StepId) -> bool {
        let has_undo = matches!(self.plan.step(id).undo, Undo::Itself | Undo::Steps(_));
        if has_undo && self.state.is_adopted_restart(&self.plan, id) {
            return true;
        }
        has_undo
            && self.has_changed(id)
            && !self.state.is_needless_restart(&self.plan, id)
            && (!self.lacks_own_result(id) || self.plan.step(id).restoring_steps() > 0)
    }

    /// Returns whether the step may have made a change that was not undone.
    pub(super) fn has_changed(&self, id: StepId) -> bool {
        match self.state.step(id).state {
            _ if self.state.early_returns.get(&id) == Some(&EarlyReturn::DrainedAgain) => true,
            StepState::Done => self.state.step(id).changed,
            StepState::Undoing | StepState::UndoFailed => true,
            // It runs again, because a person has undone a part of its work.
            StepState::Waiting => self.state.step(id).changed && self.has_found_work(id),
            StepState::Undone => false,
            // A user who skips a failed step may have done its work manually.
            StepState::Skipped if self.state.step(id).harmless_starts > 0 => true,
            // A skipped step may have started before a user skipped it.
            StepState::Running { .. }
            | StepState::BackingOff { .. }
            | StepState::Failed
            | StepState::Skipped => self.has_found_work(id),
        }
    }

    /// Returns whether a probe has found work that changes something.
    pub(in crate::scheduler) fn has_found_work(&self, id: StepId) -> bool {
        self.state.step(id).undo_state.is_some() && self.plan.step(id).effect != Effect::Reads
    }
}

/// Returns whether the undo of a step takes a node out of service that is in service now.
fn undo_would_drain(step: &Step, out: &OutOfService) -> bool {
    let node = service::kept_out(step)
        .or_else(|| service::returned(step))
        .or_else(|| step.undo_claims().find_map(|claims| service::cordoned(&claims.ensures)))
        .or_else(|| law::undo_needs_drained(step));
    // If the run has not uncordoned the node yet, the undo does this.
    node.is_some_and(|node| !out.is_kept_out(node))
}

/// Returns whether `later` may depend on `earlier`. Steps in different lanes do not depend on each other.
fn may_depend(plan: &Plan, later: StepId, earlier: StepId) -> bool {
    let common = plan.common_scope(later, earlier);
    common.is_some_and(|scope| !matches!(plan.scope(scope).kind, ScopeKind::Each(_) | ScopeKind::Parallel))
}
