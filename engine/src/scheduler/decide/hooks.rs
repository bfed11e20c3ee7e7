//! Hooks: which hooks an event starts, and how their answers are handled. A run, a stage or a node starts
//! only after the hooks of its start have let it continue. All other hooks run in parallel with the steps,
//! and the run waits for them only before it ends. If the playbook rolls back or aborts after a failure, the
//! hooks of the failure can prevent this, so the run waits for them first.
//!
//! If the script of a hook fails, the run continues. The exception is a gate, a hook that can stop the run:
//! the driver reports its failure as `Stopped`.

use dsl::program::{HookEvent, HookSubject};
use dsl::value::Value;

use super::hold::Hold;
use super::lifecycle::AfterStop;
use crate::event::{Event, Fired, HookEnd, Outcome};
use crate::plan::{Plan, PlanHook, ScopeId, ScopeKind, StepId, Vertex};
use crate::scheduler::{Mode, Operation, Scheduler, StepState};

/// An event as hooks see it.
pub(super) struct Trigger {
    when: HookEvent,
    /// The subjects of the event, and the scope of each.
    about: Vec<(HookSubject, ScopeId)>,
    step: Option<StepId>,
    attempt: u32,
    reason: String,
    output: String,
}

impl Trigger {
    fn of_scope(when: HookEvent, subject: HookSubject, scope: ScopeId) -> Trigger {
        Trigger {
            when,
            about: vec![(subject, scope)],
            step: None,
            attempt: 0,
            reason: String::new(),
            output: String::new(),
        }
    }
}

impl Scheduler {
    /// Returns what an event means for hooks. The end of the run is not included, because its hooks run before
    /// the event.
    pub(super) fn trigger(&self, event: &Event) -> Option<Trigger> {
        use HookEvent::{Done, Failed, Started, Waiting};
        use HookSubject::{Attempt, Node, Run, Stage, Step};

        if !self.run.active || self.plan.hooks.is_empty() {
            return None;
        }

        Some(match event {
            Event::RunStarted => Trigger::of_scope(Started, Run, ScopeId(0)),
            Event::ScopeOpened { scope } => self.scope_trigger(Started, *scope)?,
            Event::ScopeClosed { scope } if subject_of(&self.plan, *scope) == Some(Stage) => {
                Trigger { reason: self.exceptions(), ..self.scope_trigger(Done, *scope)? }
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
                Trigger { output, ..self.step_trigger(Done, *step, *attempt, &[Attempt, Step], "") }
            }
            _ => return None,
        })
    }

    /// Returns the trigger for an event of a stage or of a node that the run has not left out.
    fn scope_trigger(&self, when: HookEvent, scope: ScopeId) -> Option<Trigger> {
        if self.state.scope(scope).excluded {
            return None;
        }
        Some(Trigger::of_scope(when, subject_of(&self.plan, scope)?, scope))
    }

    /// Returns the trigger for an event of a step. `subjects` selects among the attempt, the step, its node and its stage.
    fn step_trigger(
        &self,
        when: HookEvent,
        step: StepId,
        attempt: u32,
        subjects: &[HookSubject],
        reason: &str,
    ) -> Trigger {
        let scope = self.plan.step(step).scope;
        let mut about = vec![(HookSubject::Attempt, scope), (HookSubject::Step, scope)];
        for id in self.plan.around(scope) {
            if let Some(subject) = subject_of(&self.plan, id) {
                about.push((subject, id));
            }
        }
        about.retain(|(subject, _)| subjects.contains(subject));

        Trigger { when, about, step: Some(step), attempt, reason: reason.to_string(), output: String::new() }
    }

    /// Returns the reason for the hooks of a run or a stage that is done: `except w2`, or an empty text.
    fn exceptions(&self) -> String {
        let later = &self.state.exceptions;
        self.inventory.as_ref().map_or_else(|| later.text(), |inventory| later.with_start(inventory).text())
    }

    /// Starts the hooks of an event.
    pub(super) fn start_hooks(&mut self, trigger: &Trigger) {
        let plan = self.plan.clone();
        for (subject, scope) in trigger.about.iter().copied() {
            for (hook, declared) in (0..).zip(&plan.hooks) {
                let is_for_scope = declared.scope.is_none_or(|of| of == scope);
                if declared.on != subject || declared.when != trigger.when || !is_for_scope {
                    continue;
                }

                let fired = Fired {
                    number: self.state.last_hook + 1,
                    hook,
                    scope,
                    step: trigger.step,
                    attempt: trigger.attempt,
                };
                let reason = trigger.reason.clone();
                let output = trigger.output.clone();
                self.emit(Event::HookStarted { fired, reason: reason.clone(), output: output.clone() });
                self.operations.push_back(Operation::Hook { fired, reason, output });
            }
        }
    }

    /// Starts the hooks again that were running when the run was paused or kup was killed.
    pub(super) fn repeat_hooks(&mut self, also_holding: bool) {
        for open in self.state.hooks.values() {
            if also_holding || !self.plan.hooks[open.fired.hook as usize].holds() {
                self.operations.push_back(Operation::Hook {
                    fired: open.fired,
                    reason: open.reason.clone(),
                    output: open.output.clone(),
                });
            }
        }
    }

    /// Records a new reason why a hook waits.
    pub(super) fn hook_waits(&mut self, fired: Fired, reason: String) {
        if self.is_hook_running(fired) && self.state.hooks[&fired.number].waits != reason {
            self.emit(Event::HookWaiting { fired, reason });
        }
    }

    /// Handles the end of a hook: releases the steps that wait for hooks, or pauses the run if the hook says stop.
    pub(super) fn hook_ended(&mut self, fired: Fired, end: HookEnd) {
        if !self.is_hook_running(fired) {
            return;
        }

        self.emit(Event::HookEnded { fired, end: end.clone() });
        let HookEnd::Stopped(why) = end else {
            return self.unpark_all(Hold::Hook);
        };

        let name = format!("`on {}`", self.plan.hooks[fired.hook as usize].text);
        let reason = format!("{name} stopped the run: {why}");
        match (self.run.ending, self.state.mode) {
            // The run would have succeeded, but it pauses instead. A resumed run starts the hook again.
            (Some(Outcome::Done), Mode::Going) => {
                self.run.ending = None;
                self.pause(reason);
            }
            (None, Mode::Going) => self.stop(name, String::new(), AfterStop::Pause(reason)),
            // The pause replaces the rollback or the abort of `on failure`, but not one that a user has asked for.
            (None, Mode::Stopping) if self.follows_on_failure() => {
                self.run.after_stop = AfterStop::Pause(reason);
            }
            _ => {}
        }
    }

    /// Returns whether a vertex must wait for a hook.
    pub(super) fn awaits_hook(&self, vertex: Vertex) -> bool {
        let scope = match vertex {
            Vertex::Open(id) => self.plan.scope(id).parent,
            Vertex::Close(id) => Some(id),
            Vertex::Step(id) => Some(self.plan.step(id).scope),
        };
        scope.is_some_and(|scope| self.state.scope(scope).blocking_hooks > 0)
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
            let trigger = Trigger { reason, ..Trigger::of_scope(when, HookSubject::Run, ScopeId(0)) };
            self.start_hooks(&trigger);
        }

        self.has_running_hooks(false)
    }

    /// Returns whether the run must wait for hooks of a failure, because they can still prevent the rollback or the
    /// abort that the playbook wants.
    pub(super) fn awaits_failure_hooks(&self) -> bool {
        let can_prevent =
            |hook: &PlanHook| hook.when == HookEvent::Failed && hook.can_stop(&self.reporting_scripts);
        self.follows_on_failure()
            && self.state.hooks.values().any(|open| can_prevent(&self.plan.hooks[open.fired.hook as usize]))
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

    /// Returns whether a hook is still running. With `also_holding`, this includes hooks that hold back a
    /// run, stage or node.
    pub(super) fn has_running_hooks(&self, also_holding: bool) -> bool {
        let counts = |hook: u32| also_holding || !self.plan.hooks[hook as usize].holds();
        self.state.hooks.values().any(|open| !open.stopped && counts(open.fired.hook))
    }

    fn is_hook_running(&self, fired: Fired) -> bool {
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
