//! Decides how to undo each step: by its `undo` block if it has one, and otherwise as the header of the verb
//! defines for these arguments.

use dsl::diagnostic::Diagnostic;
use dsl::program::{self, Block, Effect, Kind, Policy, Stmt, Task, TaskBody, UndoClass};
use dsl::value::Value;
use serde::{Deserialize, Serialize};

use super::build::{Args, Draft, Frame, finding};
use super::expand::{DEEPEST, elements, node_of, too_deep};
use super::policies::Policies;
use super::{Step, Undo, UndoStep, Work};
use crate::claim::Claim;
use crate::law::Law;

/// The claims of a step in an `undo` block, for the laws. [`Step`] describes the fields.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UndoClaims {
    #[serde(default, skip_serializing_if = "super::serialize::is_ordinary")]
    pub(crate) kind: Kind,
    pub(crate) effect: Effect,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) needs: Vec<Claim>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) ensures: Vec<Claim>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) follows: Vec<Claim>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) ends: Vec<Claim>,
    /// The laws that the `undo` block itself lifts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) allow: Vec<(String, String)>,
}

impl Step {
    /// Returns the claims of the steps in the `undo` block.
    pub(crate) fn undo_claims(&self) -> impl DoubleEndedIterator<Item = &UndoClaims> {
        self.undo.steps().iter().filter_map(|undo| undo.claims.as_ref())
    }

    /// Returns the steps of the `undo` block as steps in the place of this one, so that the laws can judge them.
    pub(crate) fn undo_block(&self) -> Vec<Step> {
        let step = |undo: &UndoStep| {
            let UndoClaims { kind, effect, needs, ensures, follows, ends, mut allow } =
                undo.claims.clone()?;
            allow.extend(self.allow.iter().cloned());
            Some(Step {
                key: self.key.clone(),
                action: undo.action.clone(),
                text: undo.text.clone(),
                node: undo.node.clone(),
                args: undo.args.clone(),
                later: undo.later.clone(),
                gives: None,
                retry: undo.retry,
                undo: Undo::Nothing,
                work: Work::Runs,
                kind,
                effect,
                needs,
                ensures,
                follows,
                ends,
                allow,
                ..*self
            })
        };
        self.undo.steps().iter().filter_map(step).collect()
    }

    /// Returns the laws that the playbook lifts for the step or in its `undo` block, each with its reason.
    pub fn lifted_laws(&self) -> impl Iterator<Item = &(String, String)> {
        self.allow.iter().chain(self.undo_claims().flat_map(|claims| &claims.allow))
    }
}

impl<'p> Draft<'p> {
    /// Returns how to undo a call of a verb.
    pub(super) fn undo(
        &mut self,
        task: &'p Task,
        call: &'p program::Step,
        args: &Args,
        frame: &Frame,
    ) -> Result<Undo, Diagnostic> {
        let mut steps = Vec::new();
        if let Some(block) = &call.policy.undo {
            self.flatten(block, frame, 0, &mut steps)?;
            return Ok(if steps.is_empty() { Undo::Nothing } else { Undo::Steps(steps) });
        }
        let here = frame.here.as_deref();
        let is_lifted = call.policy.allow.iter().any(|(law, _)| law == Law::UndoOrSaySo.name());
        for (class, when) in &task.header.undo {
            if let Some(when) = when
                && *self.eval_header(when, &args.known, here)? != Value::Bool(true)
            {
                continue;
            }
            return Ok(match class {
                UndoClass::Repeatable => Undo::Nothing,
                UndoClass::Itself => Undo::Itself,
                // The author of the step knows more about it than the header does.
                UndoClass::OneWay(_) if is_lifted => Undo::Nothing,
                UndoClass::OneWay(why) => Undo::OneWay(why.clone()),
                UndoClass::By(step) => {
                    let (locals, later, here) = (args.known.clone(), args.later.clone(), frame.here.clone());
                    self.flatten_step(step, &Frame { locals, later, here }, 0, &mut steps)?;
                    Undo::Steps(steps)
                }
            });
        }
        Ok(Undo::Nothing)
    }

    /// Expands an `undo` block or a hook into one sequence of steps.
    pub(super) fn flatten(
        &mut self,
        block: &'p Block,
        frame: &Frame,
        depth: usize,
        into: &mut Vec<UndoStep>,
    ) -> Result<(), Diagnostic> {
        for stmt in &block.0 {
            match stmt {
                Stmt::Step(step) => self.flatten_step(step, frame, depth, into)?,
                // An `undo` can call a task that contains a `when`.
                Stmt::When(choice) => {
                    let text = "kup builds an undo before the run, but this `when` is decided during the run";
                    let hints = ["call a task without `when` in the `undo`"];
                    return Err(finding("K0606", Some(choice.span), text, "decided during the run", &hints));
                }
                Stmt::Parallel(block) | Stmt::Sequence(block) => self.flatten(block, frame, depth, into)?,
                Stmt::If(choice) => {
                    let holds = self.eval_in(&choice.cond, frame)? == Value::Bool(true);
                    self.flatten(if holds { &choice.then } else { &choice.other }, frame, depth, into)?;
                }
                Stmt::Each(each) => {
                    let (mut inner, first) = (frame.clone(), into.len());
                    for element in elements(self.eval_in(&each.over, frame)?) {
                        inner.set_element(each.slot, element);
                        self.flatten(&each.body, &inner, depth, into)?;
                    }
                    lift_laws(&mut into[first..], &each.policy);
                }
            }
        }
        Ok(())
    }

    fn flatten_step(
        &mut self,
        call: &'p program::Step,
        frame: &Frame,
        depth: usize,
        into: &mut Vec<UndoStep>,
    ) -> Result<(), Diagnostic> {
        if let Some(program::Binding { name, .. }) = &call.result {
            let text =
                format!("kup builds an undo before the run, but `{name}` is known only during the run");
            let hints = ["call a task without `let` in the `undo`"];
            return Err(finding("K0606", Some(call.span), text, "known during the run", &hints));
        }
        let task = &self.program.tasks[call.task.0 as usize];
        let args = self.args(task, &call.args, frame)?;
        let first = into.len();
        if let TaskBody::Steps { body, slots, policy, .. } = &task.body {
            if depth >= DEEPEST {
                return Err(too_deep(task, call.span));
            }
            let inner = Frame::of(args, *slots, frame.here.clone());
            self.flatten(body, &inner, depth + 1, into)?;
            let claims = self.claims(&task.header, &inner.locals, None, inner.here.as_deref());
            add_task_claims(&mut into[first..], claims);
            lift_laws(&mut into[first..], policy);
        } else {
            let node = node_of(task, &args.known);
            let claims = Some(self.claims(&task.header, &args.known, node.as_deref(), frame.here.as_deref()));
            into.push(UndoStep { claims, ..self.single_step(task, call, args, frame) });
        }
        lift_laws(&mut into[first..], &call.policy);
        Ok(())
    }

    /// Returns the call of a native verb or a script as a step that is not part of the graph.
    pub(super) fn single_step(
        &mut self,
        task: &'p Task,
        call: &'p program::Step,
        args: Args,
        frame: &Frame,
    ) -> UndoStep {
        let (timeout, retry) = Policies::default().with(&call.policy).limits(&task.header.policy);
        let (action, node) = (self.action(task), node_of(task, &args.known));
        let text = self.text(task, &args, frame.here.as_deref());
        let (args, later) = args.by_name(task);
        let long = task.header.long || call.policy.long;
        UndoStep { action, text, args, later, node, long, timeout, retry, claims: None }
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
