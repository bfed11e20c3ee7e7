//! The steps that belong together when one node goes back: its lane, and the steps that take it out of service and return it.

use std::ops::Range;

use super::{Plan, ScopeId, StepId, service};

impl Plan {
    /// Returns the outermost lane of a node that contains a scope.
    pub fn outer_lane(&self, scope: ScopeId) -> Option<ScopeId> {
        self.around(scope).filter(|id| self.node_of(*id).is_some()).last()
    }

    /// Returns the outermost lane of a node that contains a step. Without one, this is its stage or the playbook.
    pub(crate) fn lane_or_stage(&self, id: StepId) -> ScopeId {
        let scope = self.step(id).scope;
        self.outer_lane(scope).or_else(|| self.stage_of(scope)).unwrap_or_default()
    }

    /// Returns the node for which a step runs: that of its outermost lane, or else its own.
    pub fn owner(&self, id: StepId) -> Option<&str> {
        self.nodes_of(id).last()
    }

    /// Returns all steps in the [`Plan::lane_or_stage`] of a step, in order.
    pub(crate) fn steps_beside(&self, id: StepId) -> impl DoubleEndedIterator<Item = StepId> + use<> {
        self.steps_in(self.lane_or_stage(id))
    }

    /// Returns the scope that a rollback finishes in one go: the lane of a node, or else that of a list element, or else the stage.
    pub(crate) fn rollback_unit(&self, id: StepId) -> ScopeId {
        let scope = self.step(id).scope;
        self.outer_lane(scope).or_else(|| self.lane_of(scope)).unwrap_or_else(|| self.lane_or_stage(id))
    }

    /// Returns all steps in the [`Plan::rollback_unit`] of a step, in order.
    pub(crate) fn steps_in_unit(&self, id: StepId) -> impl DoubleEndedIterator<Item = StepId> + use<> {
        self.steps_in(self.rollback_unit(id))
    }

    /// Returns the drain or the cordon in the same lane that keeps the node of a step out of service when the step begins.
    pub(crate) fn drain_around(&self, id: StepId) -> Option<StepId> {
        let node = self.subject(id)?;
        let is_about_node = |other: &StepId| {
            let step = self.step(*other);
            service::kept_out(step).or(service::returned(step)) == Some(node)
        };
        let (first, all) = (self.steps_beside(id).next()?, self.cordon_steps());
        let earlier = all[..all.partition_point(|other| *other < id)].iter().rev().copied();
        earlier
            .take_while(|other| *other >= first)
            .find(is_about_node)
            .filter(|last| service::kept_out(self.step(*last)).is_some())
    }

    /// Returns whether a step only takes its node out of service: a cordon, a drain, `leave service`, or a step in the `before`
    /// of an attachment that has an `after`.
    pub(crate) fn takes_out(&self, id: StepId) -> bool {
        let step = self.step(id);
        service::kept_out(step).or(service::rotated_out(step)).is_some() || self.attached_point(id).is_some()
    }

    /// Returns whether a step ends such a step, or waits for the workloads afterwards.
    pub(crate) fn brings_back(&self, id: StepId) -> bool {
        let step = self.step(id);
        let node = service::returned(step).or(service::rotated_in(step)).or(step.recovered_node());
        node.is_some() || self.attached_block(step.scope).is_some_and(|block| block.before.is_some())
    }

    /// Returns the steps between the `before` that contains a step and its `after`.
    pub(crate) fn attached_point(&self, id: StepId) -> Option<&Range<u32>> {
        let before = self.attached_block(self.step(id).scope)?;
        let later = &self.attached[self.attached.partition_point(|other| other.scope <= before.scope)..];
        let after = later.iter().find(|after| after.before == Some(before.scope))?;
        Some(&after.point)
    }
}
