//! Checks the results of steps, which are known only during the run: their scope, and whether a value is
//! needed earlier. An argument can be a result only if the called task does not need the value of this
//! parameter earlier. This is therefore checked after all bodies.

use std::collections::HashMap;

use crate::ast::{self, Item, Stmt, TaskBody};
use crate::messages::PlaybookProblem;
use crate::program::{self, ArgumentRole, Binding, Expr, ExprKind, Step, UndoClass};
use crate::span::{FileId, Span};
use crate::value::{CHANGED, Type};
use crate::vocabulary::is_taken;

use super::expr::ExprFrame;
use super::{CheckResult, Checker};

impl<'a> Checker<'a> {
    /// Checks `let name: type = STEP`. The name is in scope in the step's `undo`, and from here to the end of the block.
    pub(super) fn binding(
        &mut self,
        frame: &mut ExprFrame<'a>,
        name: Span,
        declared: Option<&ast::Type>,
        written: &'a ast::Step,
        block: Span,
    ) -> Option<program::Stmt> {
        let text = self.text(name);
        let step = self.step(frame, written);
        let step = self.keep(step);
        let Some((ty, parsed_as)) = step.as_ref().and_then(|step| self.result_type(step, name, declared))
        else {
            self.broken_names.insert(text);
            return self.with_block(frame, step, written).map(|(step, around)| around.around_step(step));
        };

        let slot = frame.slots;
        let task = &self.tasks[step.as_ref()?.task.0 as usize];
        if task.reports_change() && ty != Type::change_report() {
            frame.changes.insert(slot);
        }
        if is_taken(text) {
            self.report(PlaybookProblem::ReservedName(text), name);
        }
        if frame.locals.named(text).any(|(_, slot)| frame.results.contains(slot) && !frame.inherits(*slot)) {
            self.duplicate("result", name);
        }

        frame.slots += 1;
        frame.results.insert(slot);
        self.references.declare(slot, text, &ty, name, Span { start: written.span.end, ..block });

        // In the `undo`, a parameter or a variable with the same name keeps its meaning.
        let other = self.variable(frame, text, name);
        let is_free =
            other.is_none_or(|other| matches!(other.kind, ExprKind::Local(slot) if frame.inherits(slot)));
        frame.own_result = is_free.then(|| (text, ty.clone(), slot));
        let checked = self.with_block(frame, step, written);
        frame.own_result = None;
        frame.locals.push(text, (ty, slot));

        let (step, around) = checked?;
        let result = Some(Binding { name: text.to_string(), slot, parsed_as, span: name });
        Some(around.around_step(Step { result, ..step }))
    }

    /// Returns the type of a `let` in a block, and its [`Binding::parsed_as`].
    fn result_type(
        &mut self,
        step: &Step,
        name: Span,
        declared: Option<&ast::Type>,
    ) -> Option<(Type, Option<Type>)> {
        // The body of the task determines the type of the result. A task that calls itself is reported separately.
        if !self.body(step.task.0 as usize) {
            return None;
        }
        let ty = match declared {
            Some(declared) => self.ty(declared)?,
            None => self.tasks[step.task.0 as usize].result().unwrap_or(Type::Text),
        };
        let parsed_as = self.parsed_type(step, &ty, name, false);
        Some((ty, self.keep(parsed_as)?))
    }

    /// Returns the type as which the output of a step must be parsed, or `None` if its result has the declared type already.
    pub(super) fn parsed_type(
        &self,
        step: &Step,
        declared: &Type,
        name: Span,
        is_top_level: bool,
    ) -> CheckResult<Option<Type>> {
        let task = &self.tasks[step.task.0 as usize];
        let given = task.result().ok_or_else(|| PlaybookProblem::NoResult(&task.name).at(step.span))?;
        let is_secret_in_plan = is_top_level && given.is_secret();
        if given == *declared && !is_secret_in_plan {
            return Ok(None);
        }

        let refuse = |why: &str, hint: &str| Err(PlaybookProblem::NotParsable { why, hint }.at(name));
        let has_nodes = declared.contains(&Type::Node) || declared.contains(&Type::Nodes);
        if is_secret_in_plan || declared.is_secret() {
            refuse("a result is stored, so it cannot be a secret", "use `read secret` in a stage")
        } else if given != Type::Text || matches!(task.body, program::TaskBody::Steps { .. }) {
            let hint = format!(
                "write `let {}: {given} = ...`; only the output of a command or a script is parsed",
                self.text(name)
            );
            refuse(&format!("`{}` returns {}", task.name, given.describe()), &hint)
        } else if declared.contains(&Type::Path) || declared.contains(&Type::Batch) {
            refuse("output cannot be parsed as a `path` or a `batch`", "use `string` or `number`")
        } else if has_nodes && !is_top_level {
            refuse("nodes must be known at plan time", "move the `let` to the top level of the file")
        } else if matches!(declared.bare(), Type::Record(fields) if fields.iter().any(|(field, _)| field == CHANGED))
        {
            refuse("`.changed` says whether the step has made a change", "remove this field from the type")
        } else {
            Ok(Some(declared.clone()))
        }
    }

    /// Checks `gives EXPR`, which must be the last statement of a task.
    pub(super) fn gives_back(
        &mut self,
        frame: &mut ExprFrame<'a>,
        value: &ast::Expr,
        block: &ast::Block,
        is_last: bool,
    ) {
        if frame.body != Some(block.span) || !is_last {
            self.report(PlaybookProblem::MisplacedGives, value.span);
        }
        if frame.body.is_some() {
            let value = self.expr(frame, value, None);
            frame.given = self.keep(value);
        }
    }

    /// Reports an error if an expression that is needed for building the plan depends on a result. `what`
    /// describes the construct that needs it.
    pub(super) fn in_time(&mut self, frame: &ExprFrame<'a>, expr: &Expr, what: &str) -> CheckResult<()> {
        for (slot, span) in expr.slots() {
            if frame.results.contains(&slot) {
                return Err(PlaybookProblem::OnlyDuringTheRun { name: self.text(span), what }.at(span));
            }
            if let Some(task) = frame.task {
                self.early.insert((task, slot));
            }
        }
        Ok(())
    }

    /// Does the same as [`Self::in_time`] for an optional expression, and records the error.
    pub(super) fn must_be_in_time(&mut self, frame: &ExprFrame<'a>, expr: Option<&Expr>, what: &str) {
        if let Some(expr) = expr {
            let result = self.in_time(frame, expr, what);
            self.keep(result);
        }
    }

    /// Records the arguments of a call that depend on results, or on parameters that could be results.
    pub(super) fn pass_on(&mut self, frame: &ExprFrame<'a>, called: u32, args: &[Expr]) {
        for (at, arg) in args.iter().enumerate() {
            for (slot, span) in &arg.slots() {
                let to = (called, at as u32);
                match frame.task {
                    _ if frame.results.contains(slot) => self.late.push((*span, to)),
                    Some(task) => self.passed.push(((task, *slot), to)),
                    None => {}
                }
            }
        }
    }

    /// Records the parameters that a verb with a header needs when the plan is built: its nodes, its template, and the
    /// parameters in its claims and in its undo.
    pub(super) fn early_params(&mut self, id: usize) {
        let task = &self.tasks[id];
        let mut parts: Vec<&Expr> = task.header.claim_parts().collect();
        for (class, when) in &task.header.undo {
            parts.extend(when);
            if let UndoClass::By(step) = class {
                parts.extend(&step.args);
            }
        }
        let nodes =
            (0..).zip(&task.params).filter(|(_, param)| matches!(param.ty.bare(), Type::Node | Type::Nodes));
        let nodes = nodes.map(|(slot, _)| slot);
        let template = task.header.traits.param(ArgumentRole::Template).and_then(|name| task.slot_of(name));
        let early = parts.into_iter().flat_map(Expr::slots).map(|(slot, _)| slot);
        let early = early.chain(nodes).chain(template.map(|slot| slot as u32));
        self.early.extend(early.map(|slot| (id as u32, slot)));
    }

    /// Reports results that are passed to parameters whose value is needed when the plan is built.
    pub(super) fn late_results(&mut self) {
        let mut early = std::mem::take(&mut self.early);
        // A parameter is also needed early if it is passed on to a parameter that is needed early.
        let mut known = 0;
        while early.len() > known {
            known = early.len();
            for (from, to) in &self.passed {
                if early.contains(to) {
                    early.insert(*from);
                }
            }
        }
        for (span, to) in std::mem::take(&mut self.late) {
            if early.contains(&to) {
                let task = &self.tasks[to.0 as usize];
                let what = format!("`{}` of `{}`", task.params[to.1 as usize].name, task.name);
                self.report(PlaybookProblem::OnlyDuringTheRun { name: self.text(span), what: &what }, span);
            }
        }
    }

    /// Explains why a name is not in scope, if a `let` elsewhere in the file declares it.
    pub(super) fn result_elsewhere<'n>(&self, name: &'n str, at: Span) -> Option<PlaybookProblem<'n>> {
        let first = *self.lets.get_or_init(|| self.all_lets()).get(&(at.file, name))?;
        if at.start <= first.start {
            return Some(PlaybookProblem::ResultOutOfScope { name, why: "its `let` comes later" });
        }
        if at.end <= first.end {
            return Some(PlaybookProblem::ResultInOwnBlock(name));
        }
        let why = if self.stage_results.contains_key(name) {
            "this is not a stage that waits for exactly one such `let`"
        } else {
            "its `let` is in another block or lane, or in a `when` that may be skipped"
        };
        Some(PlaybookProblem::ResultOutOfScope { name, why })
    }

    fn all_lets(&self) -> HashMap<(FileId, &'a str), Span> {
        let mut lets = Vec::new();
        for item in self.loaded.modules.iter().flat_map(|module| &module.ast.items) {
            match item {
                Item::Stage { block, .. } => bindings(block, &mut lets),
                Item::Let(value) => lets.push((value.name, None)),
                Item::At(at) => bindings(&at.block, &mut lets),
                Item::Task(ast::Task { body: TaskBody::Block(block), .. }) => bindings(block, &mut lets),
                _ => {}
            }
        }
        let mut first = HashMap::with_capacity(lets.len());
        for (name, block) in lets {
            first.entry((name.file, self.text(name))).or_insert(block.unwrap_or(name));
        }
        first
    }

    /// Reports `let` and `when` in an undo block, because its steps must be known when the plan is built.
    pub(super) fn only_planned_steps(&mut self, block: &ast::Block) {
        for stmt in &block.stmts {
            match stmt {
                Stmt::Let(name, ..) => self.report(PlaybookProblem::NotInAnUndo("`let`"), *name),
                Stmt::When(_) => self.report(PlaybookProblem::NotInAnUndo("`when`"), stmt.span()),
                Stmt::Gives(value) => self.report(PlaybookProblem::MisplacedGives, value.span),
                Stmt::Step(_) | Stmt::Each(_) | Stmt::If(_) | Stmt::Parallel(_) | Stmt::Policy(_) => {
                    stmt.blocks().into_iter().for_each(|block| self.only_planned_steps(block))
                }
            }
        }
    }
}

/// Collects the names that `let` declares in a block, each with the block of its step.
fn bindings(block: &ast::Block, into: &mut Vec<(Span, Option<Span>)>) {
    for stmt in &block.stmts {
        if let Stmt::Let(name, _, step) = stmt {
            into.push((*name, step.block.as_ref().map(|block| block.span)));
        }
        stmt.blocks().into_iter().for_each(|block| bindings(block, into));
    }
}
