//! The decisions about workloads. A wait for them has its own time limit, which depends on their progress. If they do not
//! recover, the run pauses, whatever its `on failure` says. Of the next nodes, it prefers one whose workloads can spare pods.

use std::collections::BTreeMap;

use dsl::program::Effect;

use super::lifecycle::AfterStop;
use crate::event::Event;
use crate::plan::{Lanes, ScopeId, StepId};
use crate::problem::{Awaited, Failure, Reason};
use crate::scheduler::timers::Timer;
use crate::scheduler::{AttemptPhase, Operation, RunMode, Scheduler, StepState};
use crate::stop::StopCause;

/// The choices of the next lane, by their `each`. `None` while the answer is missing.
pub(super) type LaneChoices = BTreeMap<ScopeId, Option<ScopeId>>;

impl Scheduler {
    /// Declares that the driver can say which node disturbs the workloads least.
    pub fn let_driver_choose_nodes(&mut self) {
        self.eaches_with_choice.clear();
        for drain in self.drains.values().flatten() {
            if let Some(lane) = self.plan.lane_of(self.plan.step(*drain).scope)
                && self.plan.node_of(lane).is_some()
                && let Some(each) = self.plan.each_of(lane)
            {
                self.eaches_with_choice.insert(each);
            }
        }
    }

    /// Returns whether a step or an undo is running, other than a soak.
    pub fn is_at_work(&self) -> bool {
        let is_running = |id: &&StepId| matches!(self.state.step(**id).state, StepState::Running { .. });
        self.state.running > self.soaks.iter().filter(is_running).count()
            || self.state.backing_off > 0
            || !self.run.undos.is_empty()
    }

    /// Records what the driver has seen of the workloads.
    pub(super) fn observed(&mut self, event: Event) {
        if self.run.active {
            self.emit(event);
        }
    }

    /// Finishes the nodes that are in progress, and pauses.
    pub(super) fn downtime_spent(&mut self, reason: String) {
        if self.is_going() && self.run.finishing.is_none() && self.run.ending.is_none() {
            self.run.reason.clone_from(&reason);
            self.stop_after_lanes(
                StopCause::Guard,
                "the downtime limit".to_string(),
                AfterStop::Pause(reason),
            );
        }
    }

    /// Stops the timeout of a step during a wait that has its own time limit, and starts it again afterwards.
    pub(super) fn time_the_wait(&mut self, step: StepId, reason: &Reason) {
        let has_own_limit = |reason: &Reason| {
            matches!(reason.awaited, Some(Awaited::Workloads | Awaited::NodeTest | Awaited::Checkpoint))
        };
        if has_own_limit(reason) {
            self.run.timers.clear(Timer::Slow(step));
            self.run.timers.clear(Timer::Timeout(step));
        } else if has_own_limit(&self.state.step(step).reason)
            && self.run.timers.at(Timer::Timeout(step)).is_none()
        {
            let timeout = if self.run.undos.contains_key(&step) {
                self.undo_timeout(step)
            } else {
                self.plan.step(self.drain_of(step)).timeout
            };
            self.set_timeout(step, timeout);
        }
    }

    fn awaits_workloads(&self, step: StepId) -> bool {
        matches!(self.state.step(step).reason.awaited, Some(Awaited::Workloads | Awaited::Checkpoint))
    }

    /// Returns whether a step waits for workloads before it takes their pods.
    fn awaits_its_turn(&self, step: StepId) -> bool {
        let is_probing = self.state.step(step).state == StepState::Running { phase: AttemptPhase::Probing };
        is_probing && self.awaits_workloads(step) && self.drain_of(step) == step
    }

    /// Returns whether a step does nothing but wait for workloads, so that a run that stops need not wait for it.
    pub(super) fn only_awaits_workloads(&self, step: StepId) -> bool {
        let is_running = matches!(self.state.step(step).state, StepState::Running { .. });
        let reads = self.plan.step(step).effect == Effect::Reads;
        self.awaits_its_turn(step) || (is_running && reads && self.awaits_workloads(step))
    }

    /// Gives up a wait for workloads if the run stops. A node that is not drained yet needs no finishing.
    pub(super) fn end_needless_wait(&mut self, step: StepId) {
        let is_finishing = self.run.finishing.is_some() && self.awaits_its_turn(step);
        if is_finishing || (self.state.mode == RunMode::Stopping && self.only_awaits_workloads(step)) {
            self.let_go(step);
        }
    }

    /// Handles workloads that have not recovered. A drain that has not begun continues to wait as long as other steps work,
    /// or wait for a window or a person, because they can bring the missing pods back.
    pub(super) fn not_recovered(&mut self, step: StepId, attempt: u32, failure: Failure) {
        let others_wait = self.awaits_approval() || !self.state.awaited_windows.is_empty();
        let can_wait_longer = self.is_going()
            && self.awaits_its_turn(step)
            && (others_wait || self.plan.ids().any(|id| self.makes_progress(id)));

        if can_wait_longer {
            self.continue_attempt(step);
        } else {
            self.attempt_failed(step, attempt, failure);
        }
    }

    /// Returns whether a step is in progress, and waits neither for workloads nor for a law.
    fn makes_progress(&self, id: StepId) -> bool {
        match self.state.step(id).state {
            StepState::Running { .. } => {
                !self.run.abandoned.contains(&id) && !self.awaits_its_turn(id) && !self.is_held_by_law(id)
            }
            state => matches!(state, StepState::BackingOff { .. }),
        }
    }

    /// Returns the lane that opens instead of `first`, or `None` while the run waits for the choice.
    pub(super) fn chosen_lane(&mut self, each: ScopeId, lanes: &Lanes, first: ScopeId) -> Option<ScopeId> {
        if !self.eaches_with_choice.contains(&each) {
            return Some(first);
        }

        let record = self.state.scope(each);
        let has_choice =
            self.kept_places(each) > 0 && record.missing_canaries(lanes) == 0 && !self.is_first_worker(first);
        let candidates = if has_choice { self.equal_lanes(each, lanes, first) } else { Vec::new() };

        match self.run.choices.get(&each).copied() {
            // The driver has not answered yet.
            Some(None) => None,
            Some(Some(chosen)) => {
                self.run.choices.remove(&each);
                Some(if candidates.contains(&chosen) { chosen } else { first })
            }
            None if candidates.len() < 2 => Some(first),
            None => {
                self.run.choices.insert(each, None);
                self.operations.push_back(Operation::ChooseLane(candidates));
                None
            }
        }
    }

    /// Returns whether the setting `first_workers` names the node of a lane. No other lane passes it.
    fn is_first_worker(&self, lane: ScopeId) -> bool {
        self.plan
            .first_workers()
            .zip(self.plan.node_of(lane))
            .is_some_and(|(named, node)| named.contains(&node))
    }

    /// Handles the choice of a lane.
    pub(super) fn lane_chosen(&mut self, lane: ScopeId) {
        let Some(each) = self.plan.each_of(lane) else { return };
        if let Some(choice @ None) = self.run.choices.get_mut(&each) {
            *choice = Some(lane);
            self.open_lanes(each);
            // If the lane could not open, this choice will be too old later.
            self.run.choices.retain(|_, choice| choice.is_none());
        }
    }
}
