//! The promises that a random run checks at each event and each operation.

use super::*;

impl World {
    /// Checks that a step whose turn has come waits only if it has a hold. After a failure, the run starts fewer steps.
    pub(super) fn check_holds(&self) {
        let state = self.scheduler.state();
        let has_failed = self.plan.ids().any(|id| state.step(id).failed)
            || self.plan.scope_ids().any(|id| state.scope(id).failed);
        if !self.scheduler.is_active() || state.mode != RunMode::Going || has_failed || self.disturbed {
            return;
        }
        for id in self.plan.ids() {
            let is_next =
                state.step(id).state == StepState::Waiting && state.is_free(self.plan.step(id).vertex);
            assert!(
                !is_next || self.scheduler.hold(id).is_some(),
                "`{}` waits for nothing",
                self.plan.step(id).key
            );
        }
    }

    /// Checks that the files of an attempt are removed only after its end is in the journal.
    pub(super) fn check_clean(&self, id: StepId, attempt: u32, undo: u32) {
        let mut open = BTreeSet::new();
        for (_, event) in &self.journal {
            match event {
                Event::AttemptStarted { step, attempt: n } if *step == id => {
                    open.insert((false, *n));
                }
                Event::UndoStarted { step, attempt } if *step == id => {
                    open.insert((true, *attempt));
                }
                Event::AttemptFailed { step, attempt, .. } if *step == id => {
                    open.remove(&(false, *attempt));
                }
                Event::UndoRetried { step, attempt, .. } if *step == id => {
                    open.remove(&(true, *attempt));
                }
                Event::StepDone { step, .. }
                | Event::StepFailed { step, .. }
                | Event::StepSkipped { step, .. }
                | Event::UndoDone { step }
                | Event::UndoFailed { step, .. }
                    if *step == id =>
                {
                    open.clear();
                }
                _ => {}
            }
        }
        let removed = |(is_undo, n): &(bool, u32)| *n <= if *is_undo { undo } else { attempt };
        assert!(!open.iter().any(removed), "{id:?}: {open:?} is cleaned up before its end is known");
    }

    /// Checks an event against the journal so far.
    #[expect(clippy::too_many_lines, reason = "one arm for each event")]
    pub(super) fn check(&self, event: &Event) {
        let happened = |wanted: &dyn Fn(&Event) -> bool| self.journal.iter().any(|(_, e)| wanted(e));
        let is_complete = |vertex: Vertex| match vertex {
            Vertex::Step(id) => happened(&|e| match e {
                Event::StepDone { step, .. } | Event::StepSkipped { step, .. } => *step == id,
                _ => false,
            }),
            Vertex::Open(id) => happened(&|e| *e == Event::ScopeOpened { scope: id }),
            Vertex::Close(id) => happened(&|e| *e == Event::ScopeClosed { scope: id }),
        };
        if let Event::UndoStarted { step, .. } = event {
            let last = self.journal.iter().rev().find(|(_, e)| match e {
                Event::UndoDone { step: id } | Event::AttemptStarted { step: id, .. } => id == step,
                _ => false,
            });
            assert!(
                matches!(last, Some((_, Event::AttemptStarted { .. }))),
                "{event:?}: it is taken back twice"
            );
            assert_eq!(self.plan.step(*step).undo, Undo::Itself);
            assert_ne!(self.plan.step(*step).effect, Effect::Reads);
        }
        let gates = match event {
            // A step that starts was not skipped, so its approvals must have been given.
            Event::AttemptStarted { step: id, .. } if self.plan.step(*id).changes() => {
                [vec![Gate::Step(*id)], self.asked_about(*id)].concat()
            }
            Event::AttemptStarted { step: id, .. } => vec![Gate::Step(*id)],
            // A skipped scope needs no approval.
            Event::ScopeOpened { scope: id } if self.is_excluded(*id) => vec![],
            Event::ScopeOpened { scope: id } => {
                self.gates_of(*id).into_iter().filter(|gate| !self.is_late(*gate)).collect()
            }
            _ => vec![],
        };
        // Only the first change of a node must be inside the window.
        let begins = match event {
            Event::AttemptStarted { step: id, attempt: 1 } if !self.has_begun(*id) => Some(Gate::Step(*id)),
            Event::ScopeOpened { scope: id } if !self.is_excluded(*id) => Some(Gate::Scope(*id)),
            _ => None,
        };
        if let Event::WorkFound { step, .. } = event
            && self.plan.step(*step).effect != Effect::Reads
        {
            // Unplanned work also needs the approvals that the plan did not expect.
            let gates = self.asked_about(*step).into_iter().chain([Gate::Step(*step)]);
            for gate in gates.filter(|gate| self.plan.approvals.contains_key(gate)) {
                let is_given =
                    |e: &Event| matches!(e, Event::ApprovalGiven { gate: given, .. } if *given == gate);
                assert!(happened(&is_given), "{event:?} without an approval of {gate:?}");
            }
        }
        if let Some(window) = begins.and_then(|gate| self.held.get(&gate)) {
            assert!(self.is_open(window), "{event:?} outside of its window");
        }
        for gate in gates.into_iter().filter(|gate| self.questions.contains_key(gate)) {
            assert!(
                happened(&|e| matches!(e, Event::ApprovalGiven { gate: given, .. } if *given == gate)),
                "{event:?} without an approval of {gate:?}"
            );
        }
        match event {
            Event::AttemptStarted { step: id, .. } => {
                // A retry cancels an earlier skip.
                let last = self.journal.iter().rev().find(|(_, e)| match e {
                    Event::StepWaived { step, .. } | Event::RetryAsked { step, .. } => step == id,
                    _ => false,
                });
                assert!(!matches!(last, Some((_, Event::StepWaived { .. }))), "waived");
            }
            Event::ApprovalGiven { gate, .. } | Event::ApprovalRefused { gate, .. } => {
                let last = self.journal.iter().rev().find(|(_, e)| match e {
                    Event::ApprovalAsked { gate: of, .. }
                    | Event::ApprovalGiven { gate: of, .. }
                    | Event::ApprovalRefused { gate: of, .. } => of == gate,
                    _ => false,
                });
                assert!(matches!(last, Some((_, Event::ApprovalAsked { .. }))), "{event:?} was not asked");
            }
            Event::RollbackStarted { by, .. } => hooks::check_rollback(&self.plan, &self.journal, by),
            _ => {}
        }
        assert!(
            !happened(&|e| matches!(e, Event::RunAborted { .. }))
                || !matches!(
                    event,
                    Event::AttemptStarted { .. } | Event::ScopeOpened { .. } | Event::WorkFound { .. }
                ),
            "{event:?} behind the end"
        );
        stops::check_direction(&self.journal, event);
        node_rollback::check(&self.plan, &self.journal, &self.done, event);
        let vertex = match event {
            Event::AttemptStarted { step: id, .. } => {
                assert!(!self.is_excluded(self.plan.step(*id).scope), "{event:?}, and it is left out");
                self.plan.step(*id).vertex
            }
            Event::StepSkipped { step: id, .. } => self.plan.step(*id).vertex,
            Event::WhenDecided { scope, .. } => {
                let twice =
                    |e: &Event| matches!(e, Event::WhenDecided { scope: other, .. } if other == scope);
                assert!(!happened(&twice), "{event:?}: it is decided twice");
                self.plan.scope(*scope).open
            }
            Event::ScopeOpened { scope: id } => self.plan.scope(*id).open,
            Event::ScopeClosed { scope: id } => self.plan.scope(*id).close,
            _ => return,
        };
        for before in self.plan.graph.neighbors_directed(vertex, petgraph::Direction::Incoming) {
            assert!(is_complete(self.plan.graph[before]), "{event:?} before {:?}", self.plan.graph[before]);
        }
        let can_repeat = match event {
            Event::StepSkipped { .. } => happened(&|e| matches!(e, Event::NodeRollbackStarted { .. })),
            _ => matches!(event, Event::AttemptStarted { .. }),
        };
        assert!(!happened(&|e| e == event) || can_repeat, "{event:?} happens twice");
        if let Event::AttemptStarted { step: id, .. } = event {
            self.check_held(*id);
            assert!(!happened(&|e| e == event), "an attempt's number is used twice");
        }
        if let Event::ScopeOpened { scope: lane } = event {
            self.check_window(*lane);
        }
    }

    /// Checks that all hooks for the start of the scopes around a step have answered.
    pub(super) fn check_held(&self, step: StepId) {
        let mut open = Vec::new();
        for (_, event) in &self.journal {
            match event {
                Event::HookStarted { fired, .. }
                    if self.plan.hooks[fired.hook as usize].when == dsl::program::HookEvent::Started
                        && fired.step.is_none() =>
                {
                    open.push(*fired);
                }
                Event::HookEnded { fired, end: HookEnd::Passed(_) | HookEnd::Failed(_) } => {
                    open.retain(|of| of.number != fired.number);
                }
                _ => {}
            }
        }
        let mut at = Some(self.plan.step(step).scope);
        while let Some(id) = at {
            assert!(open.iter().all(|fired| fired.scope != id), "{step:?} begins before a hook has answered");
            at = self.plan.scope(id).parent;
        }
    }
}
