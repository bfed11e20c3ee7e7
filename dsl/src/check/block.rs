//! Checks blocks: their statements, conditions and the failure handler.

use crate::ast::{self, PolicyKind, Stmt as Written};
use crate::messages::PlaybookProblem;
use crate::program::{
    Block, Effect, ExprKind, If, OnFailure, ParamRole, Policy, Step, Stmt, Task, TaskId, VerbProperty,
};
use crate::span::Span;
use crate::value::Value;

use super::Checker;
use super::expr::{ExprFrame, HereMeaning};
use super::step::one_line;

/// The steps of the `before` and `after` blocks of a scope or a step, including those that `during` stands for.
#[derive(Default)]
pub(super) struct SurroundingSteps {
    pub(super) before: Option<Block>,
    pub(super) after: Option<Block>,
}

impl SurroundingSteps {
    fn is_empty(&self) -> bool {
        self.before.is_none() && self.after.is_none()
    }

    /// Puts other steps between these and their scope.
    pub(super) fn enclose(&mut self, inner: SurroundingSteps) {
        if let Some(before) = inner.before {
            self.before.get_or_insert_default().0.extend(before.0);
        }
        if let Some(after) = inner.after {
            self.after.get_or_insert_default().0.splice(..0, after.0);
        }
    }

    /// Puts these steps around a step, if there are any.
    pub(super) fn around_step(self, step: Step) -> Stmt {
        if self.is_empty() { Stmt::Step(step) } else { Stmt::Sequence(self.with(vec![Stmt::Step(step)])) }
    }

    /// Puts these steps around the statements of a scope.
    pub(super) fn with(self, stmts: Vec<Stmt>) -> Block {
        if self.is_empty() {
            return Block(stmts);
        }
        let (before, after) = (self.before.unwrap_or_default(), self.after.unwrap_or_default());
        Block(before.0.into_iter().chain(stmts).chain(after.0).collect())
    }
}

impl<'a> Checker<'a> {
    /// Checks the block of a scope, which contains policy and then steps. The steps of its `before` and
    /// `after` blocks become the first and the last steps.
    pub(super) fn scope(&mut self, frame: &mut ExprFrame<'a>, block: &'a ast::Block) -> (Policy, Block) {
        let (policy, around, body) = self.scope_of(frame, block, frame.in_lane);
        (policy, around.with(body.0))
    }

    /// Checks the block of a scope, and keeps its `before` and `after` apart. `in_lane` is true inside the lane of a node.
    /// The results of a stage stay in its frame, for later stages.
    pub(super) fn scope_of(
        &mut self,
        frame: &mut ExprFrame<'a>,
        block: &'a ast::Block,
        in_lane: bool,
    ) -> (Policy, SurroundingSteps, Block) {
        // Collect the policy lines. `after` is kept apart, because it is checked after the steps.
        let mut policies = Vec::new();
        let mut after = Vec::new();
        let mut has_step = false;
        for stmt in &block.stmts {
            match stmt {
                Written::Policy(policy) if has_step && is_approval(policy) => {}
                // `stage` checks it.
                Written::Policy(ast::Policy { kind: PolicyKind::Handler(_), .. })
                    if frame.stage == Some(block.span) => {}
                Written::Policy(policy) if has_step => {
                    self.report(PlaybookProblem::PolicyNotFirst, policy.span)
                }
                Written::Policy(policy) if matches!(policy.kind, PolicyKind::After(_)) => after.push(policy),
                Written::Policy(policy) => policies.push(policy),
                _ => has_step = true,
            }
        }

        let (policy, mut around) = self.policies(frame, &policies);

        let was_in_lane = std::mem::replace(&mut frame.in_lane, in_lane);
        let outer_locals = frame.locals.len();
        let first_step = block.stmts.iter().take_while(|stmt| stmt.policy().is_some()).count();
        let in_order = true;
        let body = self.statements(frame, block, first_step, in_order);

        // The `after` block can use the results of the steps before it.
        let (_, closing) = self.policies(frame, &after);
        if let Some(after) = closing.after {
            around.after.get_or_insert_default().0.extend(after.0);
        }
        self.note_bracket(&[policies, after].concat());

        if frame.stage != Some(block.span) {
            frame.locals.truncate(outer_locals);
        }
        frame.in_lane = was_in_lane;
        (policy, around, body)
    }

    /// Checks a block that can contain only policy.
    pub(super) fn only_policy(
        &mut self,
        frame: &mut ExprFrame<'a>,
        block: &'a ast::Block,
    ) -> (Policy, SurroundingSteps) {
        let mut policies = Vec::new();
        for stmt in &block.stmts {
            match stmt {
                Written::Policy(policy) => policies.push(policy),
                stmt => self.report(PlaybookProblem::StepInStepBlock, stmt.span()),
            }
        }
        if policies.len() < block.stmts.len() {
            // The statements can have other errors, too.
            let mut inner = lenient(frame, block);
            self.block(&mut inner, block, true);
            frame.slots = inner.slots;
        }
        self.note_bracket(&policies);
        self.policies(frame, &policies)
    }

    fn note_bracket(&mut self, lines: &[&ast::Policy]) {
        let before = lines.iter().find(|line| matches!(line.kind, PolicyKind::Before(_)));
        let after = lines.iter().find(|line| matches!(line.kind, PolicyKind::After(_)));
        self.brackets.extend(before.zip(after).map(|(before, after)| (before.span, after.span)));
    }

    /// Checks the statements of a block. Its policy is already checked.
    fn block(&mut self, frame: &mut ExprFrame<'a>, block: &'a ast::Block, in_order: bool) -> Block {
        let known = frame.locals.len();
        let block = self.statements(frame, block, 0, in_order);
        frame.locals.truncate(known);
        block
    }

    /// Checks the statements from the index `first` on, and keeps their results in scope. If the statements can run in any order, none of
    /// them can use the result of another.
    pub(super) fn statements(
        &mut self,
        frame: &mut ExprFrame<'a>,
        block: &'a ast::Block,
        first: usize,
        in_order: bool,
    ) -> Block {
        let mut stmts = Vec::with_capacity(block.stmts.len());
        let outer_locals = frame.locals.len();
        for (at, stmt) in block.stmts.iter().enumerate().skip(first) {
            if !in_order {
                frame.locals.truncate(outer_locals);
            }
            match stmt {
                Written::Policy(line) if is_approval(line) && in_order => {
                    stmts.extend(self.approval(frame, line));
                }
                // The caller checks the policy lines.
                Written::Policy(_) => {}
                Written::Step(step) => {
                    stmts.extend(self.whole_step(frame, step).map(|(step, around)| around.around_step(step)));
                }
                Written::Let(name, ty, step) => {
                    stmts.extend(self.binding(frame, *name, ty.as_deref(), step, block.span))
                }
                Written::Each(each) => {
                    stmts.extend(self.each(frame, each).map(|e| Stmt::Each(Box::new(e))));
                }
                Written::If(choice) => stmts.extend(self.choice(frame, choice, false)),
                Written::When(choice) => stmts.extend(self.choice(frame, choice, true)),
                Written::Parallel(block) => {
                    self.no_policy(block, false);
                    stmts.push(Stmt::Parallel(self.block(frame, block, false)));
                }
                Written::Gives(value) => {
                    let is_last = at + 1 == block.stmts.len();
                    self.gives_back(frame, value, block, is_last);
                }
            }
        }
        Block(stmts)
    }

    /// Checks a block that is not a scope and therefore cannot have policy.
    pub(super) fn inner(&mut self, frame: &mut ExprFrame<'a>, block: &'a ast::Block) -> Block {
        self.no_policy(block, true);
        self.block(frame, block, true)
    }

    /// Reports the policies in a block. Between steps that run in order, `approve` is a step itself.
    pub(super) fn no_policy(&mut self, block: &ast::Block, in_order: bool) {
        for policy in block.stmts.iter().filter_map(Written::policy) {
            if !(in_order && is_approval(policy)) {
                self.report(PlaybookProblem::PolicyNotAllowed, policy.span);
            }
        }
    }

    /// Turns an `approve` between steps into a step that only has this policy.
    fn approval(&mut self, frame: &mut ExprFrame<'a>, line: &'a ast::Policy) -> Option<Stmt> {
        let (policy, _) = self.policies(frame, &[line]);
        let waits = |task: &Task| task.header.traits.properties.contains(&VerbProperty::AwaitsApproval);
        let task = TaskId(self.tasks.iter().position(waits)? as u32);

        let text = one_line(self.text(line.span));
        Some(Stmt::Step(Step { policy, ..Step::new(task, Vec::new(), text, line.span) }))
    }

    pub(super) fn whole_step(
        &mut self,
        frame: &mut ExprFrame<'a>,
        written: &'a ast::Step,
    ) -> Option<(Step, SurroundingSteps)> {
        let step = self.step(frame, written);
        let step = self.keep(step);
        self.with_block(frame, step, written)
    }

    /// Checks the block of a step, also if the step itself has an error.
    pub(super) fn with_block(
        &mut self,
        frame: &mut ExprFrame<'a>,
        step: Option<Step>,
        written: &'a ast::Step,
    ) -> Option<(Step, SurroundingSteps)> {
        let (policy, around) = match &written.block {
            Some(block) if step.is_some() || has_only_policy(block) => self.only_policy(frame, block),
            Some(block) => {
                self.broken_block(frame, written.span, block);
                (Policy::default(), SurroundingSteps::default())
            }
            None => (Policy::default(), SurroundingSteps::default()),
        };
        step.map(|step| (Step { policy, ..step }, around))
    }

    /// Checks the blocks of items that could not be parsed.
    pub(super) fn broken_items(&mut self) {
        for item in &self.root().ast.items {
            if let ast::Item::Broken { head, block } = item {
                // The lines of an `at` are not steps.
                if !self.text(*head).starts_with("at ") {
                    self.broken_block(&mut ExprFrame::default(), *head, block);
                }
            }
        }
    }

    /// Checks a block whose own step could not be parsed or has an unknown verb. The words before the block can be
    /// names that it declares.
    fn broken_block(&mut self, frame: &mut ExprFrame<'a>, head: Span, block: &'a ast::Block) {
        let is_part = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-');
        let mut names: Vec<&str> = self.text(head).split(|c| !is_part(c)).collect();
        names.retain(|name| self.broken_names.insert(*name));
        let mut inner = lenient(frame, block);
        self.scope(&mut inner, block);
        frame.slots = inner.slots;
        for name in names {
            self.broken_names.remove(name);
        }
    }

    /// Checks an `if`, or a `when`, which is evaluated during the run.
    fn choice(&mut self, frame: &mut ExprFrame<'a>, choice: &'a ast::If, is_when: bool) -> Option<Stmt> {
        if choice.arms.len() > 64 {
            self.report(PlaybookProblem::TooLong, choice.arms[64].0.span);
            return None;
        }
        let mut arms = Vec::with_capacity(choice.arms.len());
        for (cond, block) in &choice.arms {
            let cond = self.condition(frame, cond);
            if !is_when {
                self.must_be_in_time(frame, cond.as_ref(), "the condition of an `if`");
            }
            arms.push((cond, self.inner(frame, block)));
        }
        let mut other = choice.other.as_ref().map_or_else(Block::default, |b| self.inner(frame, b));
        // Convert `else if` to an `if` inside `else`.
        for (cond, then) in arms.into_iter().rev() {
            let cond = cond?;
            let span = cond.span;
            let choice = Box::new(If { cond, text: one_line(self.text(span)), then, other, span });
            other = Block(vec![if is_when { Stmt::When(choice) } else { Stmt::If(choice) }]);
        }
        other.0.pop()
    }

    /// Checks `on failure { }`, which must contain exactly one step that decides how the run continues.
    pub(super) fn handler(
        &mut self,
        module: usize,
        event: Span,
        block: &'a ast::Block,
        is_of_stage: bool,
    ) -> Option<OnFailure> {
        let mut frame = ExprFrame { handler: true, ..ExprFrame::of(module) };
        let [Written::Step(written)] = block.stmts.as_slice() else {
            self.report(PlaybookProblem::HandlerNeedsDecision, event);
            // The statements can have other errors, too.
            self.block(&mut lenient(&frame, block), block, true);
            return None;
        };

        self.no_interruption(block);
        let (step, _) = self.whole_step(&mut frame, written)?;
        let task = &self.tasks[step.task.0 as usize];
        if task.header.effect != Effect::Decides {
            self.report(PlaybookProblem::HandlerNeedsDecision, written.span);
            return None;
        }

        let argument = step.args.first().map(|a| (&a.kind, a.span));
        match (task.name.as_str(), argument) {
            ("pause", Some((ExprKind::Literal(value), _))) => Some(OnFailure::Pause(value.to_string())),
            ("continue", Some((ExprKind::Literal(Value::Number(n)), _))) => {
                Some(OnFailure::Continue(u32::try_from(*n).unwrap_or(u32::MAX)))
            }
            // The plan gets the number from the parameter.
            ("continue", Some((ExprKind::Param(id), _))) if !is_of_stage => {
                self.params[*id as usize].role = Some(ParamRole::Failures);
                Some(OnFailure::Continue(0))
            }
            ("rollback", _) => Some(OnFailure::Rollback),
            ("abort", _) => Some(OnFailure::Abort),
            (_, argument) => {
                let span = argument.map_or(written.span, |(_, span)| span);
                self.report(PlaybookProblem::NotLiteral("a handler argument"), span);
                None
            }
        }
    }
}

/// Returns a frame for a block in a wrong place or after text that could not be parsed. It allows `here`, because
/// the block may belong into a loop.
fn lenient<'a>(frame: &ExprFrame<'a>, block: &ast::Block) -> ExprFrame<'a> {
    let here = if frame.here == HereMeaning::Nowhere { HereMeaning::Task } else { frame.here };
    ExprFrame { here, body: Some(block.span), ..frame.clone() }
}

fn is_approval(line: &ast::Policy) -> bool {
    matches!(line.kind, PolicyKind::Approve(_))
}

fn has_only_policy(block: &ast::Block) -> bool {
    block.stmts.iter().all(|stmt| matches!(stmt, Written::Policy(_)))
}
