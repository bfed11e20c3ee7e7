//! Decides how to undo each step: by its `undo` block if it has one, and otherwise as the header of the verb
//! defines for these arguments.

use dsl::code;
use dsl::law::Law;
use dsl::program::{Binding, Block, Effect, Policy, Step as Call, Stmt, TaskBody, UndoClass, VerbKind};
use dsl::value::Value;

use super::each::elements;
use super::expand::{DEEPEST, node_of, too_deep};
use super::policies::{self, Policies};
use super::{CallArgs, Frame, PlanDraft, Result, plan_error};
use crate::plan::{Undo, UndoClaims, UndoStep};

impl PlanDraft<'_> {
    /// Returns how to undo a call of a verb.
    pub(super) fn undo(&mut self, call: &Call, args: &CallArgs, frame: &Frame) -> Result<Undo> {
        let Some(block) = &call.policy.undo else { return self.undo_of_header(call, args, frame) };

        // The files that a command `keeps` come back before the steps of its block.
        let mut steps = Vec::new();
        if self.task(call).header.kind == VerbKind::Command {
            steps.extend_from_slice(self.undo_of_header(call, args, frame)?.steps());
        }
        steps.extend(self.flatten(block, frame, 0)?);
        Ok(if steps.is_empty() { Undo::Nothing } else { Undo::Steps(steps) })
    }

    fn undo_of_header(&mut self, call: &Call, args: &CallArgs, frame: &Frame) -> Result<Undo> {
        let here = frame.here.as_deref();
        let is_lifted = call.policy.allows(Law::UndoOrSaySo);
        for (class, when) in &self.task(call).header.undo {
            if !self.applies(when, &args.known, here)? {
                continue;
            }
            return Ok(match class {
                UndoClass::Repeatable => Undo::Nothing,
                UndoClass::Itself => Undo::Itself,
                // The author of the step knows more about it than the header does.
                UndoClass::OneWay(_) if is_lifted => Undo::Nothing,
                UndoClass::OneWay(why) => Undo::OneWay(why.clone()),
                UndoClass::By(step) => {
                    Undo::Steps(self.flatten_step(step, &frame.inner(args.clone(), 0), 0)?)
                }
            });
        }
        Ok(Undo::Nothing)
    }

    /// Expands an `undo` block or a hook into one sequence of steps.
    pub(super) fn flatten(&mut self, block: &Block, frame: &Frame, depth: usize) -> Result<Vec<UndoStep>> {
        let mut steps = Vec::new();
        for stmt in &block.0 {
            match stmt {
                Stmt::Step(step) => steps.extend(self.flatten_step(step, frame, depth)?),
                // An `undo` can call a task that contains a `when`.
                Stmt::When(choice) => {
                    let text = "kup builds an undo before the run, but this `when` is decided during the run";
                    let hints = ["call a task without `when` in the `undo`"];
                    return Err(plan_error(
                        code::K0606,
                        Some(choice.span),
                        text,
                        "decided during the run",
                        &hints,
                    ));
                }
                Stmt::Parallel(block) | Stmt::Sequence(block) => {
                    steps.extend(self.flatten(block, frame, depth)?)
                }
                Stmt::If(choice) => {
                    let holds = self.eval_in(&choice.cond, frame)? == Value::Bool(true);
                    let chosen = if holds { &choice.then } else { &choice.other };
                    steps.extend(self.flatten(chosen, frame, depth)?);
                }
                Stmt::Each(each) => {
                    let mut inner = frame.clone();
                    let first = steps.len();
                    for element in elements(self.eval_in(&each.over, frame)?) {
                        self.enter_lane(each, element, &mut inner);
                        steps.extend(self.flatten(&each.body, &inner, depth)?);
                    }
                    lift_laws(&mut steps[first..], &each.policy);
                }
            }
        }
        Ok(steps)
    }

    /// Expands one call in an `undo` block or a hook: a verb becomes one step, and a task that is made of steps becomes
    /// all of them. `depth` counts the tasks around the call.
    fn flatten_step(&mut self, call: &Call, frame: &Frame, depth: usize) -> Result<Vec<UndoStep>> {
        if let Some(Binding { name, .. }) = &call.result {
            let text =
                format!("kup builds an undo before the run, but `{name}` is known only during the run");
            let hints = ["call a task without `let` in the `undo`"];
            return Err(plan_error(code::K0606, Some(call.span), text, "known during the run", &hints));
        }

        // Attachments add no steps here, but their settings and policies apply.
        let matches = self.matches_of_call(call, None, frame);
        let with_settings = if matches.is_empty() { None } else { Some(self.frame_at(&matches, frame)) };
        let frame = with_settings.as_ref().unwrap_or(frame);

        let task = self.task(call);
        let args = self.args(call, frame)?;
        let mut steps = if let TaskBody::Steps { body, slots, policy, .. } = &task.body {
            if depth >= DEEPEST {
                return Err(too_deep(task, call.span));
            }
            let inner = self.frame_of_task(call, args, *slots, frame);
            let mut steps = self.flatten(body, &inner, depth + 1)?;
            let claims = self.claims(&task.header, &inner.locals, None, inner.here.as_deref());
            add_task_claims(&mut steps, claims);
            lift_laws(&mut steps, policy);
            steps
        } else {
            let node = node_of(task, &args.known);
            let claims = Some(self.claims(&task.header, &args.known, node.as_deref(), frame.here.as_deref()));
            let mut step = self.single_step(call, args, frame);
            self.render_template(call, &mut step.args, node.as_deref(), frame)?;

            // The last attachment that sets a limit wins.
            let timeout = matches
                .policies()
                .rev()
                .find_map(|policy| policies::timeout(policy, self.settings(frame)))
                .unwrap_or(step.timeout);
            let retry = matches.policies().rev().find_map(|policy| policy.retry).unwrap_or(step.retry);
            vec![UndoStep { claims, timeout, retry, ..step }]
        };

        lift_laws(&mut steps, &call.policy);
        Ok(steps)
    }

    /// Returns the call of a native verb or a script as a step that is not part of the graph.
    pub(super) fn single_step(&mut self, call: &Call, args: CallArgs, frame: &Frame) -> UndoStep {
        let task = self.task(call);
        let (timeout, retry) =
            Policies::default().with(&call.policy).limits(&task.header.policy, self.settings(frame));
        let action = self.action(task);
        let node = node_of(task, &args.known);
        let text = self.text(task, &args, frame.here.as_deref());
        let (args, later) = args.by_name(task);
        let long = task.header.long || call.policy.long;
        let traits = task.header.traits.clone();
        UndoStep { action, traits, text, args, later, node, long, timeout, retry, claims: None }
    }
}

/// Adds the claims of a task that is written in kup to its steps: the first change has the needs, and the last one the others.
fn add_task_claims(steps: &mut [UndoStep], task: UndoClaims) {
    let all = steps.iter_mut().filter_map(|step| step.claims.as_mut());
    let mut changes: Vec<&mut UndoClaims> = all.filter(|claims| claims.effect != Effect::Reads).collect();
    if let Some(first) = changes.first_mut() {
        first.needs.extend(task.needs);
    }
    if let Some(last) = changes.last_mut() {
        last.ensures.extend(task.ensures);
        last.ends.extend(task.ends);
    }
}

/// Applies the `allow` lines of a policy to some steps.
fn lift_laws(steps: &mut [UndoStep], policy: &Policy) {
    for claims in steps.iter_mut().filter_map(|step| step.claims.as_mut()) {
        claims.allow.extend(policy.allow.iter().cloned());
    }
}
