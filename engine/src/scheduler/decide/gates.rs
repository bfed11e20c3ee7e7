//! Gates: new work waits for an approval, and then for its maintenance window. Work that has started is
//! completed. Steps that do not depend on a gate continue.
//!
//! The scheduler does not know the time of day, so the driver reports when a window opens or closes.

use super::lifecycle::AfterStop;
use crate::event::Event;
use crate::plan::{Gate, ScopeId, Vertex};
use crate::scheduler::Scheduler;

/// Whether a maintenance window is open, and until when.
#[derive(Clone, Debug)]
pub(in crate::scheduler) struct WindowState {
    open: bool,
    until: String,
}

impl Scheduler {
    /// Returns whether the gate must wait for an approval, and requests it if necessary.
    pub(super) fn must_await_approval(&mut self, gate: Gate) -> bool {
        self.approvals.contains_key(&gate) && !self.is_deferred(gate) && self.request_approval(gate)
    }

    /// Returns whether a `when` branch must wait for the approval of a scope around it, and requests it if necessary.
    pub(super) fn must_await_deferred_approval(&mut self, when: ScopeId) -> bool {
        let mut must_wait = false;
        for gate in self.deferred_approvals.get(&when).cloned().unwrap_or_default() {
            must_wait |= self.request_approval(gate);
        }
        if must_wait {
            self.run.awaiting_approval.push(Vertex::Open(when));
        }
        must_wait
    }

    fn is_deferred(&self, gate: Gate) -> bool {
        self.deferred_approvals.values().any(|gates| gates.contains(&gate))
    }

    /// Requests the approval of a gate once. Returns false if it is given or not needed.
    fn request_approval(&mut self, gate: Gate) -> bool {
        let is_open = !self.state.approved.contains(&gate);
        let Some(question) = self.approvals.get(&gate).filter(|_| is_open) else { return false };
        if !self.state.open_approvals.contains(&gate) {
            self.emit(Event::ApprovalAsked { gate, question: question.clone() });
        }
        true
    }

    /// Handles an approval.
    pub(super) fn approved(&mut self, gate: Gate, by: String, when: String, why: String) {
        self.emit(Event::ApprovalGiven { gate, by, when, why });
        if self.is_going() {
            match self.is_deferred(gate) {
                true => self.run.ready.extend(self.run.awaiting_approval.drain(..)),
                false => self.queue_gate(gate),
            }
        }
    }

    /// Handles the refusal of an approval.
    pub(super) fn refused(&mut self, gate: Gate, by: String, when: String, why: String) {
        let reason = format!("{by} refused: {}", self.question(gate));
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
        let waits = |gate: &Gate| self.windows.get(gate) == Some(&window);
        let gates: Vec<Gate> = self.state.awaited_windows.keys().copied().filter(waits).collect();
        self.window_states.insert(window, WindowState { open, until });
        if self.is_going() {
            for gate in gates {
                self.queue_gate(gate);
            }
        }
    }

    /// Returns whether the gate must wait for its maintenance window. A window counts as closed until the
    /// driver has reported its state.
    pub(super) fn must_await_window(&mut self, gate: Gate) -> bool {
        let Some(window) = self.windows.get(&gate) else { return false };
        let opens = match self.window_states.get(window) {
            Some(state) if state.open => return false,
            Some(state) => state.until.clone(),
            None => "at an unknown time".to_string(),
        };
        if self.state.awaited_windows.get(&gate) != Some(&opens) {
            self.emit(Event::WindowAwaited { gate, window: window.clone(), opens });
        }
        true
    }

    /// Returns whether some work waits for a maintenance window and can start when it opens.
    pub fn awaits_a_window(&self) -> bool {
        // A waiting lane may have lost its place: failed lanes keep theirs, and the batch size may have
        // become smaller. With pools, another lane may have become the next one.
        let is_next = |each: ScopeId, lane: ScopeId| {
            let in_order = self.plan.lanes(each).filter(|lanes| lanes.questions.is_empty());
            self.has_place(each) && in_order.is_none_or(|lanes| self.next_in_order(each, lanes) == Some(lane))
        };
        let may_start = |gate: &Gate| match *gate {
            Gate::Step(id) => !self.is_out_of_service(self.plan.step(id).scope),
            Gate::Scope(id) => {
                !self.is_out_of_service(id) && self.plan.each_of(id).is_none_or(|each| is_next(each, id))
            }
        };
        self.is_going() && self.run.finishing.is_none() && self.state.awaited_windows.keys().any(may_start)
    }
}
