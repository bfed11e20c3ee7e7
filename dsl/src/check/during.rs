//! Expands `during { STEP { undo { ... } } }` to a `before` and an `after` that undo each other.
//!
//! The block itself is the `before`. The `after` has its undos, newest first, and each of them gets its step as its own undo.

use super::block::SurroundingSteps;
use super::expr::ExprFrame;
use super::{CheckResult, Checker};
use crate::ast;
use crate::diagnostic::{Diagnostic, Severity};
use crate::messages::PlaybookProblem;
use crate::program::{Block, Each, If, Policy, Step, Stmt, TaskBody};
use crate::span::Span;

const SPELL_IT_OUT: &str = "write this change with `before` and `after`";

impl<'a> Checker<'a> {
    /// Checks a `during` block.
    pub(super) fn during(&mut self, frame: &mut ExprFrame<'a>, written: &'a ast::Block) -> SurroundingSteps {
        let errors_before = self.found.len();
        let start = self.inner(frame, written);
        for step in
            start.steps().flat_map(|step| step.policy.undo.iter().flat_map(Block::steps).chain([step]))
        {
            self.body(step.task.0 as usize);
        }
        let has_errors = self.found[errors_before..].iter().any(|found| found.severity == Severity::Error);

        let end = self.reversed(&start).and_then(|end| {
            let hint = "write `during { STEP { undo { ... } } }`";
            if end.0.is_empty() {
                Err(refusal("this block changes nothing", hint, written.span))
            } else {
                Ok(end)
            }
        });
        SurroundingSteps { after: if has_errors { None } else { self.keep(end) }, before: Some(start) }
    }

    /// Returns the steps that end the changes of a block.
    fn reversed(&mut self, block: &Block) -> CheckResult<Block> {
        let mut ends = Vec::new();
        for (index, stmt) in block.0.iter().enumerate().rev() {
            match stmt {
                Stmt::Step(step) if self.changes(step, 0).is_none() => {}
                Stmt::Step(step) => ends.extend(self.end_of(step, self.repetition(block, index))?),
                Stmt::Parallel(inner) => ends.extend(self.reversed(inner)?.0),
                Stmt::If(choice) => ends.extend(self.reversed_choice(choice)?.map(Stmt::If)),
                Stmt::When(choice) => ends.extend(self.reversed_choice(choice)?.map(Stmt::When)),
                Stmt::Each(each) => ends.extend(self.reversed_loop(each)?.map(Stmt::Each)),
                Stmt::Sequence(inner) => {
                    if let Some(step) = inner.steps().next() {
                        return Err(refusal(
                            "a step here cannot have steps around it",
                            SPELL_IT_OUT,
                            step.span,
                        ));
                    }
                }
            }
        }
        Ok(Block(ends))
    }

    fn reversed_choice(&mut self, choice: &If) -> CheckResult<Option<Box<If>>> {
        let (then, other) = (self.reversed(&choice.then)?, self.reversed(&choice.other)?);
        let has_changes = !then.0.is_empty() || !other.0.is_empty();
        Ok(has_changes.then(|| Box::new(If { then, other, ..choice.clone() })))
    }

    fn reversed_loop(&mut self, each: &Each) -> CheckResult<Option<Box<Each>>> {
        let body = self.reversed(&each.body)?;
        let used = body.used_slots();
        let mut results = each.body.steps().filter_map(|step| step.result.as_ref());
        if let Some(result) = results.find(|result| used.contains(&result.slot)) {
            let why = format!("`{}` ends with its lane, before the undo runs", result.name);
            return Err(refusal(&why, "move the `during` into the `each`", result.span));
        }

        // The lanes end without the canaries and the approval of their start.
        let policy = Policy { approve: None, ..each.policy.clone() };
        let end = Each { body, policy, canary: None, soak: None, before: 0, after: 0, ..each.clone() };
        Ok((!end.body.0.is_empty()).then(|| Box::new(end)))
    }

    /// Returns the `undo` block of a change as steps of the run. `repetition` undoes them.
    fn end_of(&mut self, step: &Step, repetition: Block) -> CheckResult<Vec<Stmt>> {
        let Some(undo) = &step.policy.undo else {
            let hint = "add `{ undo { ... } }` to the step that makes the change, or move it to `before`";
            return Err(refusal("this change has no `undo` block to end it", hint, step.span));
        };
        if let Some(result) = step.result.as_ref().filter(|result| undo.used_slots().contains(&result.slot)) {
            let why =
                format!("a rollback repeats this step, and its undo would keep the old `{}`", result.name);
            let hint =
                "use a fixed name instead of the result, or use the `let` in a step or stage of its own";
            return Err(refusal(&why, hint, result.span));
        }

        // The first change stands for the whole block, so the others have nothing to undo.
        let mut repetition = Some(repetition);
        let mut ends = Vec::new();
        for stmt in &undo.0 {
            let Stmt::Step(end) = stmt else {
                return Err(refusal(
                    "this step's `undo` may contain only plain steps",
                    SPELL_IT_OUT,
                    step.span,
                ));
            };
            let mut end = end.clone();
            if self.changes(&end, 0).is_some() {
                if matches!(self.tasks[end.task.0 as usize].body, TaskBody::Steps { .. }) {
                    return Err(refusal(
                        "an `undo` here cannot call a task that makes changes",
                        SPELL_IT_OUT,
                        end.span,
                    ));
                }
                end.policy.undo = Some(repetition.take().unwrap_or_default());
                self.brackets.push((step.span, end.span));
            }
            ends.push(Stmt::Step(end));
        }
        Ok(ends)
    }

    /// Returns the steps that make a change again: it, and the checks and waits that follow it. The first change also gets those
    /// before it.
    fn repetition(&self, block: &Block, change: usize) -> Block {
        let is_check = |stmt: &&Stmt| matches!(stmt, Stmt::Step(step) if self.changes(step, 0).is_none());
        let (earlier, later) = (&block.0[..change], &block.0[change + 1..]);
        let first = if earlier.iter().all(|stmt| is_check(&stmt)) { 0 } else { change };
        let last = change + later.iter().take_while(is_check).count();

        let mut steps = Vec::new();
        for (index, stmt) in block.0.iter().enumerate().take(last + 1).skip(first) {
            // An undo asks nobody, and keeps the results of the run.
            if let Stmt::Step(step) = stmt
                && (index == change || (step.result.is_none() && step.policy.approve.is_none()))
            {
                let Policy { timeout, retry, long, .. } = step.policy;
                let policy = Policy { timeout, retry, long, ..Policy::default() };
                steps.push(Stmt::Step(Step { result: None, policy, ..step.clone() }));
            }
        }
        Block(steps)
    }
}

fn refusal(why: &str, hint: &str, span: Span) -> Diagnostic {
    PlaybookProblem::NotReversible { why, hint }.at(span)
}
