//! Starts the hooks of an event, and handles their results. A gate is a hook that can stop the run. It blocks the next steps, and
//! the rollback or the abort of `on failure`. All other hooks only report: they run in the background, and the run waits for them
//! only before it ends.

use std::collections::BTreeSet;

use dsl::program::{HookEvent, HookSubject};
use dsl::value::Value;

use super::hold::Hold;
use super::lifecycle::AfterStop;
use crate::event::{Event, FiredHook, HookEnd, Outcome};
use crate::plan::{Plan, ScopeId, ScopeKind, StepId, Vertex};
use crate::scheduler::{AttemptPhase, OpenHook, Operation, RunMode, Scheduler, StepState};

/// The work that gates delay in this process, besides the parked vertices.
#[derive(Clone, Debug, Default)]
pub(super) struct HookWaits {
    /// The attempts that have started, but whose probe waits for a gate of their step.
    probes: BTreeSet<StepId>,
    /// The gates that judge a node or a stage as soon as its undone steps have run again, by number.
    postponed: BTreeSet<u32>,
}

/// An event as hooks see it.
#[derive(Clone, Debug)]
pub(in crate::scheduler) struct HookTrigger {
    when: HookEvent,
    /// The subjects of the event, and the scope of each.
    about: Vec<(HookSubject, ScopeId)>,
    step: Option<StepId>,
    attempt: u32,
    reason: String,
    output: String,
    /// The hooks that have started for it, by their index in the plan.
    started: Vec<u32>,
}

impl HookTrigger {
    fn of_scope(when: HookEvent, subject: HookSubject, scope: ScopeId) -> HookTrigger {
        HookTrigger {
            when,
            about: vec![(subject, scope)],
            step: None,
            attempt: 0,
            reason: String::new(),
            output: String::new(),
            started: Vec::new(),
        }
    }
}

impl Scheduler {
    /// Returns what an event means for hooks. The end of the run is not included, because its hooks run before
    /// the event.
    fn trigger(&self, event: &Event) -> Option<HookTrigger> {
        use HookEvent::{Done, Failed, Started, Waiting};
        use HookSubject::{Attempt, Node, Run, Stage, Step};

        if self.plan.hooks.is_empty() {
            return None;
        }

        Some(match event {
            Event::RunStarted => HookTrigger::of_scope(Started, Run, ScopeId(0)),
            Event::ScopeOpened { scope } => self.scope_trigger(Started, *scope)?,
            Event::ScopeClosed { scope } if subject_of(&self.plan, *scope) == Some(Stage) => {
                HookTrigger { reason: self.exceptions(), ..self.scope_trigger(Done, *scope)? }
            }
            Event::ScopeClosed { scope } => self.scope_trigger(Done, *scope)?,

            // The probe only confirms that the step is skipped.
            Event::AttemptStarted { step, .. } if self.plan.step(*step).was_done() => return None,
            Event::UnplannedWork { step, attempt, .. } => {
                self.step_trigger(Started, *step, *attempt, &[Step], "")
            }
            Event::AttemptStarted { step, attempt } => {
                let subjects: &[HookSubject] = if *attempt == 1 { &[Attempt, Step] } else { &[Attempt] };
                self.step_trigger(Started, *step, *attempt, subjects, "")
            }
            // An undo starts no hooks.
            Event::StepWaiting { step, attempt, reason }
                if self.state.step(*step).state != StepState::Undoing =>
            {
                self.step_trigger(Waiting, *step, *attempt, &[Attempt, Step, Node, Stage], reason)
            }
            Event::AttemptFailed { step, attempt, failure, .. } => {
                self.step_trigger(Failed, *step, *attempt, &[Attempt], &failure.message)
            }
            Event::StepFailed { step, attempt, failure } => {
                self.step_trigger(Failed, *step, *attempt, &[Attempt, Step, Node, Stage], &failure.message)
            }
            Event::StepDone { step, attempt, value, .. } => {
                let output = if *value == Value::None { String::new() } else { value.to_string() };
                HookTrigger { output, ..self.step_trigger(Done, *step, *attempt, &[Attempt, Step], "") }
            }
            _ => return None,
        })
    }

    /// Returns the trigger for an event of a stage or of a node that the run has not left out.
    fn scope_trigger(&self, when: HookEvent, scope: ScopeId) -> Option<HookTrigger> {
        if self.state.scope(scope).excluded {
            return None;
        }
        Some(HookTrigger::of_scope(when, subject_of(&self.plan, scope)?, scope))
    }

    /// Returns the trigger for an event of a step. `subjects` selects among the attempt, the step, its node and its stage.
    fn step_trigger(
        &self,
        when: HookEvent,
        step: StepId,
        attempt: u32,
        subjects: &[HookSubject],
        reason: &str,
    ) -> HookTrigger {
        let scope = self.plan.step(step).scope;
        let mut about = vec![(HookSubject::Attempt, scope), (HookSubject::Step, scope)];
        for id in self.plan.around(scope) {
            if let Some(subject) = subject_of(&self.plan, id) {
                about.push((subject, id));
            }
        }
        about.retain(|(subject, _)| subjects.contains(subject));

        let reason = reason.to_string();
        HookTrigger {
            about,
            step: Some(step),
            attempt,
            reason,
            ..HookTrigger::of_scope(when, HookSubject::Step, scope)
        }
    }

    /// Returns the reason for the hooks of a run or a stage that is done: `except w2`, or an empty text.
    fn exceptions(&self) -> String {
        let later = &self.state.exceptions;
        self.inventory.as_ref().map_or_else(|| later.text(), |inventory| later.with_start(inventory).text())
    }

    /// Records which hooks an event calls for. A replay does this too, so it finds those that a kill has kept from starting.
    pub(in crate::scheduler) fn note_owed_hooks(&mut self, event: &Event) {
        if let (Event::HookStarted { fired, .. }, Some(trigger)) = (event, &mut self.latest_trigger) {
            trigger.started.push(fired.hook);
        } else if let Some(trigger) = self.trigger(event) {
            self.latest_trigger = Some(trigger);
        }
    }

    /// Records the start of the hooks that are owed, and returns the operations that run them.
    pub(super) fn record_owed_hooks(&mut self) -> Vec<Operation> {
        let Some(HookTrigger { when, about, step, attempt, reason, output, started }) =
            self.latest_trigger.take()
        else {
            return Vec::new();
        };

        let plan = self.plan.clone();
        let mut operations = Vec::new();
        for (subject, scope) in about {
            for (hook, declared) in (0..).zip(&plan.hooks) {
                let is_for_scope = declared.scope.is_none_or(|of| of == scope);
                if declared.on != subject || declared.when != when || !is_for_scope || started.contains(&hook)
                {
                    continue;
                }

                let fired = FiredHook { number: self.state.last_hook + 1, hook, scope, step, attempt };
                self.emit(Event::HookStarted { fired, reason: reason.clone(), output: output.clone() });
                operations.push(self.state.hooks[&fired.number].operation());
            }
        }
        operations
    }

    /// Starts the hooks that had not ended when the run was paused or kup was killed. `forward` is false if the run only stops or
    /// rolls back, and needs no gate's permission.
    pub(super) fn repeat_hooks(&mut self, forward: bool) {
        self.record_owed_hooks();
        for open in self.state.hooks.values() {
            if self.guards_progress(open.fired) && !forward {
                continue;
            }
            if self.judges_undone_work(open.fired) {
                self.run.hook_waits.postponed.insert(open.fired.number);
            } else {
                self.operations.push_back(open.operation());
            }
        }
    }

    /// Returns whether a gate would judge a node or a stage that was done, and has gone back since.
    fn judges_undone_work(&self, fired: FiredHook) -> bool {
        let is_end = fired.step.is_none() && self.plan.hooks[fired.hook as usize].when == HookEvent::Done;
        is_end && self.is_gate(fired) && self.awaits_redo(Vertex::Close(fired.scope))
    }

    /// Starts the postponed gates whose steps have run again.
    pub(super) fn start_postponed_hooks(&mut self) {
        for number in std::mem::take(&mut self.run.hook_waits.postponed) {
            let Some(open) = self.state.hooks.get(&number) else { continue };
            if !self.is_going() || self.judges_undone_work(open.fired) {
                self.run.hook_waits.postponed.insert(number);
            } else {
                self.operations.push_back(open.operation());
            }
        }
    }

    /// Probes the current attempt of a step, as soon as the gates of this step have passed.
    pub(super) fn probe(&mut self, step: StepId) {
        if self.is_going() && self.gates().any(|open| open.fired.step == Some(step)) {
            self.run.hook_waits.probes.insert(step);
            return;
        }
        self.operations.push_back(Operation::Probe(step, self.state.step(step).attempt));
        self.set_timeout(step, self.plan.step(step).timeout);
    }

    /// Removes and returns the attempts that still wait for their probe.
    pub(super) fn take_held_probes(&mut self) -> Vec<StepId> {
        let held = std::mem::take(&mut self.run.hook_waits.probes).into_iter();
        held.filter(|id| self.phase(*id, self.state.step(*id).attempt) == Some(AttemptPhase::Probing))
            .collect()
    }

    /// Lets everything that waits for a gate look again whether it can start.
    pub(super) fn release_from_hooks(&mut self) {
        for step in self.take_held_probes() {
            self.probe(step);
        }
        for vertex in self.run.parked.remove(&Hold::Hook).unwrap_or_default() {
            match vertex {
                Vertex::Open(each) if self.state.scope(each).opened => self.open_lanes(each),
                vertex => self.run.ready.push_back(vertex),
            }
        }
    }

    /// Records a new reason why a hook waits.
    pub(super) fn hook_waits(&mut self, fired: FiredHook, reason: String) {
        if self.is_hook_running(fired) && self.state.hooks[&fired.number].waits != reason {
            self.emit(Event::HookWaiting { fired, reason });
        }
    }

    /// Handles the end of a hook, and pauses the run if the hook says stop.
    pub(super) fn hook_ended(&mut self, fired: FiredHook, end: HookEnd) {
        if !self.is_hook_running(fired) {
            return;
        }

        self.emit(Event::HookEnded { fired, end: end.clone() });
        let HookEnd::Stopped(why) = end else { return };

        let name = format!("`on {}`", self.plan.hooks[fired.hook as usize].text);
        let reason = format!("{name} stopped the run: {why}");
        match (self.run.ending, self.state.mode) {
            // The run would have succeeded, but it pauses instead. A resumed run starts the hook again.
            (Some(Outcome::Done), RunMode::Going) => {
                self.run.ending = None;
                self.pause(reason);
            }
            (None, RunMode::Going) => self.stop(name, String::new(), AfterStop::Pause(reason)),
            // The pause replaces the rollback or the abort of `on failure`, but not one that a user has asked for.
            (None, RunMode::Stopping) if self.follows_on_failure() => {
                self.run.after_stop = AfterStop::Pause(reason);
            }
            _ => {}
        }
    }

    /// Lets the gates of an event pass that have stopped the run, because a user says so.
    pub(super) fn skip_gates(&mut self, event: &str, by: &str, why: &str) {
        let is_meant =
            |open: &&OpenHook| open.stopped && self.plan.hooks[open.fired.hook as usize].text == event;
        let gates = Vec::from_iter(self.state.hooks.values().filter(is_meant).map(|open| open.fired));
        if self.run.active || !self.state.can_go_forward() {
            return;
        }
        for fired in gates {
            self.emit(Event::HookEnded { fired, end: HookEnd::Passed(format!("skipped by {by}: {why}")) });
        }
    }

    /// Returns whether a vertex must wait for a hook.
    pub(super) fn awaits_hook(&self, vertex: Vertex) -> bool {
        let scope = match vertex {
            Vertex::Open(id) => self.plan.scope(id).parent,
            Vertex::Close(id) => Some(id),
            Vertex::Step(id) => Some(self.plan.step(id).scope),
        };
        scope.is_some_and(|scope| self.gates_of(scope).next().is_some())
    }

    /// Returns the gates that keep the next steps and scopes directly in a scope from starting, and the scope from closing.
    pub fn gates_of(&self, scope: ScopeId) -> impl Iterator<Item = &OpenHook> {
        let plan = &self.plan;
        self.gates().filter(move |OpenHook { fired, .. }| {
            match (fired.step, plan.hooks[fired.hook as usize].when) {
                // With `on failure { continue }`, the next node follows a failure.
                (Some(step), HookEvent::Failed) => plan.is_in(plan.step(step).scope, scope),
                (Some(step), _) => plan.step(step).scope == scope,
                (None, HookEvent::Done) => plan.scope(fired.scope).parent == Some(scope),
                (None, _) => fired.scope == scope,
            }
        })
    }

    /// Returns the gates that have not passed yet.
    fn gates(&self) -> impl Iterator<Item = &OpenHook> {
        self.state.hooks.values().filter(|open| self.is_gate(open.fired))
    }

    /// Returns whether a hook can stop the run.
    pub fn is_gate(&self, fired: FiredHook) -> bool {
        !self.reporting_hooks.contains(&fired.hook)
    }

    /// Returns whether a hook is a gate whose answer only matters to a run that goes forward.
    fn guards_progress(&self, fired: FiredHook) -> bool {
        self.is_gate(fired) && self.plan.hooks[fired.hook as usize].is_about_progress()
    }

    /// Returns whether the run would be done, if its last gates passed.
    pub(super) fn awaits_last_gates(&self) -> bool {
        self.run.ending == Some(Outcome::Done) && self.gates().next().is_some()
    }

    /// Starts the hooks for the end of the run. Returns whether this end must wait, because all running hooks may finish.
    pub(super) fn start_last_hooks(&mut self, outcome: Outcome) -> bool {
        if self.plan.hooks.is_empty() || self.run.interrupts > 1 {
            return false;
        }

        if self.run.ending.is_none() {
            self.run.ending = Some(outcome);
            let when = match outcome {
                Outcome::Done => HookEvent::Done,
                Outcome::Paused => HookEvent::Waiting,
                Outcome::Compensated | Outcome::Failed => HookEvent::Failed,
            };
            let reason = std::mem::take(&mut self.run.reason);
            let reason = if outcome == Outcome::Done { self.exceptions() } else { reason };
            let trigger = HookTrigger { reason, ..HookTrigger::of_scope(when, HookSubject::Run, ScopeId(0)) };
            // A resumed run is repeating the hooks that a kill has cut off.
            let repeated = self.state.hooks.values().map(|open| open.fired.hook);
            let started = repeated.chain(self.state.skipped_gates.iter().copied()).collect();
            self.latest_trigger = Some(HookTrigger { started, ..trigger });
            let hooks = self.record_owed_hooks();
            self.operations.extend(hooks);
        }

        self.has_running_hooks(outcome == Outcome::Done)
    }

    /// Returns whether the run must wait for hooks of a failure, because they can still prevent the rollback or the
    /// abort that the playbook wants.
    pub(super) fn awaits_failure_hooks(&self) -> bool {
        let is_of_failure =
            |open: &OpenHook| self.plan.hooks[open.fired.hook as usize].when == HookEvent::Failed;
        self.follows_on_failure() && self.gates().any(is_of_failure)
    }

    /// Returns whether a run that is stopping will roll back or abort because of the playbook's `on failure`, and
    /// not because a user asked for it.
    fn follows_on_failure(&self) -> bool {
        match self.run.after_stop {
            AfterStop::Rollback { is_automatic, .. } => is_automatic,
            AfterStop::Abort => !self.state.aborted,
            AfterStop::Pause(_) | AfterStop::Nothing => false,
        }
    }

    /// Returns whether the run waits for a hook that is still running. `forward` is false if it pauses or rolls back.
    pub(super) fn has_running_hooks(&self, forward: bool) -> bool {
        let is_running =
            |open: &&OpenHook| !open.stopped && !self.run.hook_waits.postponed.contains(&open.fired.number);
        self.state.hooks.values().filter(is_running).any(|open| forward || !self.guards_progress(open.fired))
    }

    fn is_hook_running(&self, fired: FiredHook) -> bool {
        self.run.active && self.state.hooks.get(&fired.number).is_some_and(|open| !open.stopped)
    }
}

/// Returns what a hook calls a scope, if hooks can be about it.
fn subject_of(plan: &Plan, scope: ScopeId) -> Option<HookSubject> {
    match plan.scope(scope).kind {
        ScopeKind::Stage(_) => Some(HookSubject::Stage),
        ScopeKind::Lane { is_node: true, .. } => Some(HookSubject::Node),
        _ => None,
    }
}
