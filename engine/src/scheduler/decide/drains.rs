//! Keeps nodes drained for the steps that need this. A person or another tool can uncordon a node, for example while the
//! run is paused. The run then repeats its own drain before the next such step starts its work.

use std::collections::{BTreeMap, HashMap};

use dsl::program::Effect;

use crate::law::{self, LiveCluster};
use crate::plan::StepId;
use crate::scheduler::{Operation, Phase, Scheduler, StepState};

/// The state of the drains of a run.
#[derive(Clone, Debug, Default)]
pub(super) struct Drains {
    /// When each drain ended or was last repeated. After a pause or a crash, pods may have come back, or the repetition
    /// may be incomplete. So a resumed run starts without this.
    done: HashMap<StepId, u64>,
    /// The steps that wait until their drain is repeated.
    pub(super) awaited: BTreeMap<StepId, StepId>,
}

impl Scheduler {
    /// Returns the last drain of a node before a step that the run can repeat. Returns `None` if a user has skipped it.
    pub(super) fn last_drain(&self, node: &str, id: StepId) -> Option<StepId> {
        let last = self.earlier_drains(node, id).find(|drain| law::is_repeatable(self.plan.step(*drain)))?;
        self.state.step(last).skipped_by.is_none().then_some(last)
    }

    /// Returns the node that a step needs drained, if only a claim of the user says that it is. If a user has skipped the step
    /// with this claim, the pods may stay.
    pub(in crate::scheduler) fn claimed_drained(&self, id: StepId) -> Option<&str> {
        let node = law::needs_drained(self.plan.step(id))?;
        let last = self.earlier_drains(node, id).next()?;
        let claim = self.plan.step(last);
        let is_verb = claim.effect == Effect::DisruptsNode && law::is_repeatable(claim);
        (!is_verb && self.state.step(last).skipped_by.is_none()).then_some(node)
    }

    /// Returns the drains of a node that the run has reached before a step, the last one first. Drains in a `when` branch that
    /// does not run are left out.
    fn earlier_drains(&self, node: &str, id: StepId) -> impl Iterator<Item = StepId> {
        self.drains.get(node).into_iter().flatten().rev().copied().filter(move |drain| {
            let has_started = self.state.step(*drain).state != StepState::Waiting;
            *drain < id && has_started && self.skipped_by_when(self.plan.step(*drain).scope).is_none()
        })
    }

    /// Returns the drain that must be repeated before a step starts its work. `requested` is the time of the cluster's state.
    pub(super) fn lost_drain(&self, step: StepId, requested: u64, cluster: &LiveCluster) -> Option<StepId> {
        let drain = self.last_drain(law::needs_drained(self.plan.step(step))?, step)?;
        let (node, record) = (law::kept_out(self.plan.step(drain))?, self.state.step(drain));
        // The plan leaves out the drain of a node that was drained before the run.
        let is_returned = |id| law::returned(self.plan.step(StepId(id))) == Some(node);
        let was_drained = record.state == StepState::Skipped && !(drain.0..step.0).any(is_returned);
        let is_expected = was_drained || self.state.out_of_service.is_kept_out(node);
        if !is_expected {
            return None;
        }
        let done = self.run.drains.done.get(&drain);
        // In a simulation, an empty node is drained in the moment in which its state was requested.
        let is_drained = done.is_some_and(|at| *at >= requested || !cluster.schedulable.contains(node));
        (!is_drained).then_some(drain)
    }

    /// Repeats a drain before a step, with the timeout of the drain.
    pub(super) fn drain_again(&mut self, step: StepId, attempt: u32, drain: StepId) {
        self.set_timeout(step, self.plan.step(drain).timeout);
        self.run.drains.awaited.insert(step, drain);
        self.operations.push_back(Operation::DrainAgain { step, attempt, drain });
    }

    /// Continues with a step after its drain was repeated.
    pub(super) fn drained_again(&mut self, step: StepId, attempt: u32) {
        if self.phase(step, attempt) == Some(Phase::Probing)
            && let Some(drain) = self.run.drains.awaited.remove(&step)
        {
            self.run.drains.done.insert(drain, self.now);
            // The drain may have taken hours, so the step is probed again.
            self.continue_attempt(step);
        }
    }

    /// Remembers that a drain has ended.
    pub(super) fn note_drain(&mut self, step: StepId) {
        if law::kept_out(self.plan.step(step)).is_some() {
            self.run.drains.done.insert(step, self.now);
        }
    }
}
