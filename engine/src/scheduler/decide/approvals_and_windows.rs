//! Gates: new work waits for an approval, and then for its maintenance window. Work that has started is
//! completed. Steps that do not depend on a gate continue.
//!
//! A window guards the first change of each node, and each change outside of the lanes of nodes. Stages and lanes also wait
//! before they open, so that their hooks and checks do not run hours too early.
//!
//! The scheduler does not know the time of day, so the driver reports when a window opens or closes.

use super::hold::Hold;
use super::lifecycle::AfterStop;
use crate::event::Event;
use crate::plan::{Gate, StepId, Vertex};
use crate::scheduler::Scheduler;

/// Whether a maintenance window is open, and until when.
#[derive(Clone, Debug)]
pub(in crate::scheduler) struct WindowState {
    open: bool,
    until: String,
}

impl Scheduler {
    /// Returns whether a gate needs its own approval now.
    pub(super) fn lacks_approval(&self, gate: Gate) -> bool {
        self.is_unapproved(gate) && !self.is_deferred(gate) && !self.repeats_approval(gate)
    }

    fn is_unapproved(&self, gate: Gate) -> bool {
        self.approvals.contains_key(&gate) && !self.state.approved.contains(&gate)
    }

    fn is_deferred(&self, gate: Gate) -> bool {
        self.deferred_approvals.values().any(|gates| gates.contains(&gate))
    }

    /// Returns the open scopes whose approval a `when` branch or unplanned work needs.
    pub(super) fn missing_approvals_around(&self, vertex: Vertex) -> Vec<Gate> {
        let mut gates: Vec<Gate> = Vec::new();
        match vertex {
            Vertex::Open(when) => gates.extend(self.deferred_approvals.get(&when).into_iter().flatten()),
            Vertex::Step(step) if self.state.unplanned.contains(&step) => {
                gates.extend(self.plan.around(self.plan.step(step).scope).map(Gate::Scope));
                gates.reverse();
            }
            Vertex::Step(_) | Vertex::Close(_) => {}
        }

        // The approval of an `each` comes after its canaries, and this lane can be one of them.
        let is_canary = |gate: Gate| {
            matches!(gate, Gate::Scope(each)
                if self.plan.lanes(each).is_some_and(|lanes| self.state.scope(each).missing_canaries(lanes) > 0))
        };
        gates.retain(|gate| self.is_unapproved(*gate) && !is_canary(*gate));
        gates
    }

    /// Requests these approvals. A branch asks its own question at the same time.
    pub(super) fn request_approvals_around(&mut self, vertex: Vertex) {
        for gate in self.missing_approvals_around(vertex) {
            self.request_approval(gate);
        }
        if let Vertex::Open(when) = vertex
            && self.lacks_approval(Gate::Scope(when))
        {
            self.request_approval(Gate::Scope(when));
        }
    }

    /// Requests the approval of a gate once.
    pub(super) fn request_approval(&mut self, gate: Gate) {
        if !self.state.open_approvals.contains(&gate) {
            self.emit(Event::ApprovalAsked { gate, question: self.question(gate).to_string() });
        }
    }

    /// Handles an approval.
    pub(super) fn approved(&mut self, gate: Gate, by: String, when: String, why: String) {
        self.emit(Event::ApprovalGiven { gate, by, when, why });
        if self.is_going() {
            self.unpark_all(Hold::ApprovalAround);
            self.queue_gate(gate);
        }
    }

    /// Handles the refusal of an approval.
    pub(super) fn refused(&mut self, gate: Gate, by: String, when: String, why: String) {
        let reason = format!("{by} declined: {}", self.question(gate));
        self.emit(Event::ApprovalRefused { gate, by: by.clone(), when });
        if self.is_going() {
            self.stop(by, why, AfterStop::Pause(reason));
        }
    }

    /// Queues the vertex that waited at a gate.
    fn queue_gate(&mut self, gate: Gate) {
        match gate {
            Gate::Step(id) => self.run.ready.push_back(Vertex::Step(id)),
            Gate::Scope(id) if self.plan.lanes(id).is_some() => self.open_lanes(id),
            Gate::Scope(id) => match self.plan.each_of(id) {
                Some(each) => self.open_lanes(each),
                None => self.run.ready.push_back(Vertex::Open(id)),
            },
        }
    }

    /// Returns whether the run waits for an approval that an operator can still give.
    pub(super) fn awaits_approval(&self) -> bool {
        self.attended && !self.state.open_approvals.is_empty()
    }

    /// Returns a message that lists the open approvals, for a run that has nothing else to do.
    pub(super) fn unanswered_approvals(&self) -> Option<String> {
        let open: Vec<&str> = self.state.open_approvals.iter().map(|gate| self.question(*gate)).collect();
        (!open.is_empty()).then(|| format!("needs approval: {}", open.join("; ")))
    }

    fn question(&self, gate: Gate) -> &str {
        self.approvals.get(&gate).map_or("", String::as_str)
    }

    /// Records that a window opened or closed, and queues the work that waited for it.
    pub(super) fn window_changed(&mut self, window: String, open: bool, until: String) {
        let waits = |gate: &Gate| self.plan.window_at(*gate) == Some(&window);
        let gates: Vec<Gate> = self.state.awaited_windows.keys().copied().filter(waits).collect();
        self.window_states.insert(window, WindowState { open, until });
        if self.is_going() {
            for gate in gates {
                self.queue_gate(gate);
            }
        }
    }

    /// Returns whether a scope must wait for its maintenance window before it opens.
    pub(super) fn needs_closed_window(&self, gate: Gate) -> bool {
        self.windows.contains_key(&gate) && self.is_window_closed(gate)
    }

    /// Returns whether a step must wait for its maintenance window before its probe.
    pub(super) fn awaits_window_to_start(&self, step: StepId) -> bool {
        let gate = Gate::Step(step);
        let expects_work = self.windows.contains_key(&gate) || self.state.awaited_windows.contains_key(&gate);
        expects_work && self.awaits_window_to_change(step)
    }

    /// Returns whether a step that has found work must wait for its maintenance window.
    pub(super) fn awaits_window_to_change(&self, step: StepId) -> bool {
        !self.plan.windows.is_empty() && self.is_first_change(step) && self.is_window_closed(Gate::Step(step))
    }

    /// Ends the attempt of such a step.
    pub(super) fn end_attempt_for_window(&mut self, step: StepId) {
        self.park(Vertex::Step(step), Hold::Window(Gate::Step(step)));
        self.clear_timeout(step);
    }

    /// Returns whether the work of a step begins something new. A step or a node that has begun is always completed.
    fn is_first_change(&self, id: StepId) -> bool {
        let step = self.plan.step(id);
        let mut lanes = self.plan.around(step.scope).filter(|scope| self.plan.node_of(*scope).is_some());
        // A step that runs again begins anew if its node is back in service.
        let was_tried = self.has_found_work(id) || self.state.step(id).round > 0;
        let has_begun = (was_tried && !self.state.redo.contains(&id))
            || lanes.any(|lane| self.state.scope(lane).begun)
            || self.plan.subject(id).is_some_and(|node| self.state.out_of_service.is_kept_out(node));
        step.can_change() && !has_begun
    }

    /// Returns whether the nearest window of a gate is closed. It counts as closed until the driver has reported its state.
    fn is_window_closed(&self, gate: Gate) -> bool {
        let window = self.plan.window_at(gate);
        window.is_some_and(|window| self.window_states.get(window).is_none_or(|state| !state.open))
    }

    /// Records that a gate waits for its window.
    pub(super) fn await_window(&mut self, gate: Gate) {
        let Some(window) = self.plan.window_at(gate) else { return };
        let opens =
            self.window_states.get(window).map_or("at an unknown time", |state| &state.until).to_string();
        if self.state.awaited_windows.get(&gate) != Some(&opens) {
            self.emit(Event::WindowAwaited { gate, window: window.clone(), opens });
        }
    }

    /// Returns whether some work waits for a maintenance window and can start when it opens.
    pub fn awaits_a_window(&self) -> bool {
        self.is_going()
            && self.run.finishing.is_none()
            && self.state.awaited_windows.keys().any(|gate| self.can_start_in_window(*gate))
    }

    /// Returns whether only its window holds back the work at a gate.
    fn can_start_in_window(&self, gate: Gate) -> bool {
        let scope = match gate {
            Gate::Step(id) => return !self.is_out_of_service(self.plan.step(id).scope),
            Gate::Scope(id) => id,
        };
        if self.is_out_of_service(scope) {
            return false;
        }

        // A waiting lane may have lost its place: failed lanes keep theirs, and the batch size may have
        // become smaller. With pools, another lane may have become the next one.
        let Some(each) = self.plan.each_of(scope) else { return true };
        if !self.has_place(each) {
            return false;
        }
        match self.plan.lanes(each) {
            Some(lanes) if lanes.questions.is_empty() => self.first_lanes(each, lanes).contains(&scope),
            _ => true,
        }
    }
}
