//! Keeps nodes drained for each change between a drain and its `uncordon`. A person or another tool can uncordon a node, for example while the
//! run is paused. The run then repeats its own drain before the next change starts.

use std::collections::{BTreeMap, HashMap};

use dsl::program::Effect;

use crate::law::{self, Law, LiveCluster};
use crate::plan::{ExpectedWork, ScopeKind, StepId, service};
use crate::scheduler::{AttemptPhase, Operation, Scheduler, StepState};

/// The state of the drains of a run.
#[derive(Clone, Debug, Default)]
pub(super) struct DrainStates {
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
        if let Some(node) = law::needs_drained(self.plan.step(step))
            && let Some(drain) = self.last_drain(node, step)
            && self.is_lost(drain, step, requested, cluster)
        {
            return Some(drain);
        }

        for drain in self.drains_around(step) {
            // A command of the user can have deleted the node.
            let node = service::kept_out(self.plan.step(drain)).unwrap_or_default();
            let exists = cluster.workers.contains(node)
                || cluster.control_plane.iter().any(|server| server.node == node);
            if exists && self.is_lost(drain, step, requested, cluster) {
                return Some(drain);
            }
        }
        None
    }

    /// Returns whether a step changes something while a node must stay drained.
    pub(super) fn is_after_drain(&self, step: StepId) -> bool {
        !self.drains_around(step).is_empty()
    }

    /// Returns the drains in whose scope a change lies, although it does not say that it needs them. A step that is about no
    /// node can need each of them.
    fn drains_around(&self, id: StepId) -> Vec<StepId> {
        let step = self.plan.step(id);
        if self.drains.is_empty() || !step.uses_preparations() || step.allows(Law::DrainFirst) {
            return Vec::new();
        }

        let mut nodes: Vec<&str> = self.plan.nodes_of(id).collect();
        nodes.dedup();
        if self.plan.lane_node(step.scope).is_none() {
            nodes.extend(self.state.out_of_service.nodes());
        }

        let drains = nodes.into_iter().filter_map(|node| self.last_drain(node, id));
        drains.filter(|drain| self.lasts_until(*drain, id)).collect()
    }

    /// Returns whether the playbook keeps the node of a drain drained until a step has ended.
    fn lasts_until(&self, drain: StepId, id: StepId) -> bool {
        let plan = &self.plan;
        let is_unused = matches!(plan.step(drain).work, ExpectedWork::Unused(_) | ExpectedWork::NotNeeded(_));
        if is_unused || !plan.is_before(drain, id) {
            return false;
        }

        let node = service::kept_out(plan.step(drain));
        let ends = |other: &StepId| {
            service::returned(plan.step(*other)) == node
                && self.skipped_by_when(plan.step(*other).scope).is_none()
        };

        let Some(end) = plan.ids().skip(drain.0 as usize).find(ends) else {
            // An earlier command of the user can have uncordoned the node on purpose, and nothing would undo another drain.
            return !(drain.0..id.0).any(|other| plan.step(StepId(other)).is_custom());
        };

        // The claim of a task is attached to its last step, but an earlier one can do the work.
        let common = plan.common_scope(id, end).map(|scope| &plan.scope(scope).kind);
        let is_part_of_end = plan.step(end).is_custom() && matches!(common, Some(ScopeKind::Task(_)));
        (end == id || plan.is_before(id, end)) && !is_part_of_end
    }

    /// Returns whether the node of a drain may have pods again before a step.
    fn is_lost(&self, drain: StepId, step: StepId, requested: u64, cluster: &LiveCluster) -> bool {
        let Some(node) = service::kept_out(self.plan.step(drain)) else { return false };
        let record = self.state.step(drain);
        // The run skips the drain of a node that was drained before.
        let is_returned = |id| service::returned(self.plan.step(StepId(id))) == Some(node);
        let was_drained = record.state == StepState::Skipped && !(drain.0..step.0).any(is_returned);
        let is_expected = was_drained || self.state.out_of_service.is_kept_out(node);

        let done = self.run.drains.done.get(&drain);
        // In a simulation, an empty node is drained in the moment in which its state was requested.
        let is_drained = done.is_some_and(|at| *at >= requested || !cluster.schedulable.contains(node));
        is_expected && !is_drained
    }

    /// Repeats a drain before a step, with the timeout of the drain.
    pub(super) fn drain_again(&mut self, step: StepId, attempt: u32, drain: StepId) {
        self.set_timeout(step, self.plan.step(drain).timeout);
        self.run.drains.awaited.insert(step, drain);
        self.operations.push_back(Operation::DrainAgain { step, attempt, drain });
    }

    /// Continues with a step after its drain was repeated.
    pub(super) fn drained_again(&mut self, step: StepId, attempt: u32) {
        if self.phase(step, attempt) == Some(AttemptPhase::Probing)
            && let Some(drain) = self.run.drains.awaited.remove(&step)
        {
            self.run.drains.done.insert(drain, self.now);
            // The drain may have taken hours, so the step is probed again.
            self.continue_attempt(step);
        }
    }

    /// Remembers that a drain has ended.
    pub(super) fn note_drain(&mut self, step: StepId) {
        if service::kept_out(self.plan.step(step)).is_some() {
            self.run.drains.done.insert(step, self.now);
        }
    }
}
