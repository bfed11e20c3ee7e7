//! The one way to wait. A vertex whose predecessors have ended can still have a [`Hold`]. The functions that find it change
//! nothing, so `kup why` can ask them too. Only `park` acts: it asks for the approval, or repeats the checks.

use std::collections::BTreeMap;

use crate::plan::{Gate, ScopeId, StepId, Vertex};
use crate::scheduler::{Scheduler, StepState};

/// Why a vertex cannot start although its turn has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hold {
    /// A hook that can stop the run has not passed yet.
    Hook,
    /// Earlier steps run again.
    Redo,
    /// Its node is only prepared until the previous lane has ended.
    PreviousLane,
    /// It is a drain that has given way to another one.
    OtherDrain,
    /// Its own approval is missing.
    Approval(Gate),
    /// A scope around it has opened without its approval, because it seemed to have no work.
    ApprovalAround,
    /// A preparation runs after its turn.
    LateSteps,
    /// Its maintenance window is closed.
    Window(Gate),
    /// Checks are repeated, because their results are too old.
    Checks,
}

/// The vertices that wait, each list in the order of their arrival.
pub(super) type ParkedVertices = BTreeMap<Hold, Vec<Vertex>>;

impl Scheduler {
    /// Returns the hold of a step, if its predecessors have ended and it has not started.
    pub fn hold(&self, step: StepId) -> Option<Hold> {
        let is_next = matches!(self.state.step(step).state, StepState::Waiting | StepState::Undone);
        if !is_next || !self.state.is_free(self.plan.step(step).vertex) {
            return None;
        }

        // A step that waits for its window goes on waiting if another step begins its node.
        let gate = Gate::Step(step);
        let window = self.state.awaited_windows.contains_key(&gate).then_some(Hold::Window(gate));
        self.hold_of_vertex(Vertex::Step(step)).or_else(|| self.hold_of_attempt(step)).or(window)
    }

    /// Returns the hold that also applies if the vertex is only skipped.
    pub(super) fn hold_of_vertex(&self, vertex: Vertex) -> Option<Hold> {
        if self.awaits_hook(vertex) {
            Some(Hold::Hook)
        } else if self.awaits_redo(vertex) {
            Some(Hold::Redo)
        } else {
            None
        }
    }

    /// Returns why no attempt of a step can start.
    pub(super) fn hold_of_attempt(&self, step: StepId) -> Option<Hold> {
        let gate = Gate::Step(step);
        if self.is_ahead(step) {
            Some(Hold::PreviousLane)
        } else if self.gives_way(step) {
            Some(Hold::OtherDrain)
        } else if self.lacks_approval(gate) {
            Some(Hold::Approval(gate))
        } else if !self.missing_approvals_around(Vertex::Step(step)).is_empty() {
            Some(Hold::ApprovalAround)
        } else if self.awaits_late_steps(step) {
            Some(Hold::LateSteps)
        } else if self.awaits_window_to_start(step) {
            Some(Hold::Window(gate))
        } else if self.awaits_checks(step) {
            Some(Hold::Checks)
        } else {
            None
        }
    }

    /// Returns why a scope cannot open. The approval comes before the window, so that a person can answer by day for work that
    /// starts at night.
    pub(super) fn hold_of_scope(&self, scope: ScopeId) -> Option<Hold> {
        let gate = Gate::Scope(scope);
        if !self.missing_approvals_around(Vertex::Open(scope)).is_empty() {
            Some(Hold::ApprovalAround)
        } else if self.lacks_approval(gate) {
            Some(Hold::Approval(gate))
        } else if self.needs_closed_window(gate) {
            Some(Hold::Window(gate))
        } else {
            None
        }
    }

    /// Lets a vertex wait, and starts what ends its hold.
    pub(super) fn park(&mut self, vertex: Vertex, hold: Hold) {
        match hold {
            // The state of the run has these waits, and the event that ends one queues its vertex.
            Hold::Approval(gate) => return self.request_approval(gate),
            Hold::Window(gate) => return self.await_window(gate),
            Hold::LateSteps => return,

            Hold::ApprovalAround => self.request_approvals_around(vertex),
            Hold::Checks => self.repeat_old_checks(),
            Hold::Hook | Hold::PreviousLane | Hold::Redo | Hold::OtherDrain => {}
        }

        // The run looks at these after each input, so their lists must stay short.
        let is_polled = matches!(hold, Hold::Redo | Hold::OtherDrain);
        let parked = self.run.parked.entry(hold).or_default();
        if !is_polled || !parked.contains(&vertex) {
            parked.push(vertex);
        }
    }

    /// Queues all vertices with a hold. Each looks again whether it can start.
    pub(super) fn unpark_all(&mut self, hold: Hold) {
        self.run.ready.extend(self.run.parked.remove(&hold).unwrap_or_default());
    }

    /// Removes and returns the first vertex with a hold for which this hold has ended.
    pub(super) fn unpark_first(
        &mut self,
        hold: Hold,
        lasts: fn(&Scheduler, Vertex) -> bool,
    ) -> Option<Vertex> {
        let place = self.run.parked.get(&hold)?.iter().position(|vertex| !lasts(self, *vertex))?;
        Some(self.run.parked.get_mut(&hold)?.remove(place))
    }
}
