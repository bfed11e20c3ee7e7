//! The order of the steps that run again after their node has gone back. They run one at a time, before the later steps of their
//! lane. A lane that had ended waits until the open lanes have ended, and then runs alone. An open lane waits only for the
//! earlier lanes of its node, and for an API server, because its kubelet must not be newer.

use super::hold::Hold;
use crate::claim::ClaimName;
use crate::plan::{ScopeId, StepId, Vertex};
use crate::scheduler::{Scheduler, StepState};
use crate::version_skew::versioned;

impl Scheduler {
    /// Returns a vertex that has waited, and can start now.
    pub(super) fn next_after_redo(&mut self) -> Option<Vertex> {
        loop {
            match self.unpark_first(Hold::Redo, Scheduler::awaits_redo)? {
                Vertex::Open(each) if self.state.scope(each).opened => self.open_lanes(each),
                vertex => return Some(vertex),
            }
            if let Some(vertex) = self.run.ready.pop_front() {
                return Some(vertex);
            }
        }
    }

    /// Returns whether a vertex must wait for steps that run again. For an `each` that is open, `Open` stands for its next lanes.
    pub(super) fn awaits_redo(&self, vertex: Vertex) -> bool {
        let plan = &self.plan;
        if self.state.redo.is_empty() {
            return false;
        }

        match vertex {
            Vertex::Open(each) if self.state.scope(each).opened => self.awaits_ended_lane(each),
            // A `when` can need the result of such a step. The vertices have the order of the text.
            Vertex::Open(scope) => self.state.redo.iter().any(|id| {
                plan.step(*id).vertex < plan.scope(scope).open && plan.is_in(scope, plan.lane_or_stage(*id))
            }),
            Vertex::Close(scope) => self.state.redo.iter().any(|id| plan.is_in(plan.step(*id).scope, scope)),
            Vertex::Step(id) => self.step_awaits_redo(id),
        }
    }

    fn step_awaits_redo(&self, id: StepId) -> bool {
        let plan = &self.plan;
        let scope = plan.step(id).scope;
        // The steps that run again can wait for these.
        if self.state.repeated_checks.contains(&id)
            || (self.state.is_late(id) && plan.outer_lane(scope).is_none())
        {
            return false;
        }

        // A lost snapshot is taken again at once, before any further change.
        let saves =
            |id: &StepId| ClaimName::Snapshot.is_in(&plan.step(*id).ensures) && !plan.step(*id).is_custom();
        if saves(&id) && self.state.redo.contains(&id) {
            return false;
        }
        if plan.step(id).can_change() && self.state.redo.range(..id).any(saves) {
            return true;
        }

        if self.state.redo.range(..id).any(|earlier| plan.is_in(scope, plan.lane_or_stage(*earlier))) {
            return true;
        }

        if self.awaits_server(id) || self.awaits_own_lane(id) {
            return true;
        }
        if !self.state.redo.contains(&id) {
            let is_under_way = matches!(self.state.step(id).state, StepState::BackingOff { .. });
            return !is_under_way && !self.state.is_late(id) && self.awaits_ended_lane(scope);
        }
        self.is_in_ended_lane(id) && (self.next_in_ended_lane() != Some(id) || self.has_other_work(id))
    }

    /// Returns whether the next step of a worker would bring a version, while an earlier API server must get its own again.
    fn awaits_server(&self, id: StepId) -> bool {
        let plan = &self.plan;
        let record = self.state.step(id);
        let is_server = |other: StepId| ClaimName::ApiServer.is_in(&plan.step(other).ensures);
        let is_next = matches!(record.state, StepState::Waiting | StepState::Failed | StepState::Undone)
            && record.skipped_by.is_none()
            && self.state.is_free(plan.step(id).vertex);
        is_next
            && versioned(plan.step(id)).next().is_some()
            && self.is_open(plan.lane_or_stage(id))
            && self.state.redo.range(..id).any(|other| is_server(*other) && self.is_in_ended_lane(*other))
            && !plan.steps_beside(id).any(is_server)
    }

    /// Returns whether a step of an open lane must wait until its node has repeated an earlier lane.
    fn awaits_own_lane(&self, id: StepId) -> bool {
        let plan = &self.plan;
        let is_own = |other: StepId| plan.owner(other) == plan.owner(id) && self.is_in_ended_lane(other);
        plan.outer_lane(plan.step(id).scope).is_some_and(|lane| self.is_open(lane))
            && self.state.redo.range(..id).any(|other| is_own(*other))
    }

    /// Returns whether a scope outside of the open lanes must wait for a lane that runs again.
    fn awaits_ended_lane(&self, scope: ScopeId) -> bool {
        let is_in_open_lane = self.plan.outer_lane(scope).is_some_and(|lane| self.is_open(lane));
        !is_in_open_lane && self.next_in_ended_lane().is_some()
    }

    fn next_in_ended_lane(&self) -> Option<StepId> {
        self.state.redo.iter().copied().find(|id| self.is_in_ended_lane(*id))
    }

    /// Returns whether a step runs again in a lane that had ended. A step that is skipped disturbs no other one.
    fn is_in_ended_lane(&self, id: StepId) -> bool {
        self.state.scope(self.plan.lane_or_stage(id)).closed && self.state.step(id).skipped_by.is_none()
    }

    /// Returns whether the lane of a node is open and can continue, or another change is in progress.
    fn has_other_work(&self, own: StepId) -> bool {
        let plan = &self.plan;
        let is_changing = |id: StepId| {
            let state = self.state.step(id).state;
            id != own
                && plan.step(id).can_change()
                && matches!(state, StepState::Running { .. } | StepState::BackingOff { .. })
        };
        let has_open_lane = plan.scope_ids().any(|id| plan.node_of(id).is_some() && self.is_open(id));
        let is_awaited = |id: StepId| self.awaits_server(id) || self.awaits_own_lane(id);
        (has_open_lane && !plan.ids().any(is_awaited)) || plan.ids().any(is_changing)
    }

    fn is_open(&self, scope: ScopeId) -> bool {
        self.state.scope(scope).opened && !self.state.scope(scope).closed
    }
}
