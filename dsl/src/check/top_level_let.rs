//! Checks each top-level `let`: a constant, or a *reading*, which is a read-only step that runs once for the plan. Both are
//! parameters that nobody can set.

use super::Checker;
use super::expr::ExprFrame;
use super::settings::{ParamIdSet, ParamReadFinder};
use crate::ast::{self, Arg, LetValue, PolicyKind};
use crate::messages::PlaybookProblem;
use crate::program::{Binding, Definition, Expr, ExprKind, Step};
use crate::value::Type;
use crate::vocabulary::is_taken;

impl<'a> Checker<'a> {
    /// Adds a `let` to the scope of its module. The step of a reading is checked later, when the verbs are known.
    pub(super) fn declare_let(&mut self, module: usize, written: &'a ast::Let) {
        let name = self.text(written.name);
        if self.is_declared_twice(module, "value", written.name) {
            return;
        }
        if is_taken(name) {
            return self.report(PlaybookProblem::ReservedName(name), written.name);
        }

        let Some((ty, value)) = self.type_and_value(module, written) else {
            self.broken_names.insert(name);
            return;
        };
        let param = self.add_param(module, written.name, written.span, ty);
        param.definition =
            Some(if value.is_some() { Definition::Constant } else { Definition::Reading(None) });
        param.default = value;
    }

    /// Returns the type of a `let`, and its value if it is a constant.
    fn type_and_value(&mut self, module: usize, written: &ast::Let) -> Option<(Type, Option<Expr>)> {
        let declared = match &written.ty {
            Some(ty) => Some(self.ty(ty)?),
            None => None,
        };
        let frame = ExprFrame::of_extension(module);
        let constant = match &written.value {
            LetValue::Constant(value) if !self.is_verb(&frame, value) => value,
            LetValue::Constant(_) | LetValue::Reading(_) => {
                return Some((declared.unwrap_or(Type::Text), None));
            }
        };

        let value = match &declared {
            Some(ty) => self.default_value(&frame, constant, ty),
            None => self.expr(&frame, constant, None),
        };
        let value = self.keep(value)?;
        Some((declared.unwrap_or_else(|| value.ty.clone()), Some(value)))
    }

    /// Returns whether a value is a single word that only names a task.
    fn is_verb(&self, frame: &ExprFrame<'a>, value: &ast::Expr) -> bool {
        let word = self.text(value.span);
        let mut tasks = self.loaded.modules.iter().flat_map(|module| module.ast.tasks());
        matches!(value.kind, ast::ExprKind::Word)
            && !is_taken(word)
            && self.param_id(frame, word).is_none()
            && tasks.any(|task| self.text(task.name()) == word)
    }

    /// Checks the steps of all readings. The bodies of the tasks must be checked.
    pub(super) fn readings(&mut self) {
        let loaded = self.loaded;
        for (module, file) in loaded.modules.iter().enumerate() {
            for item in &file.ast.items {
                let ast::Item::Let(written) = item else { continue };
                let Some(id) = self.param_scopes[module].get(self.text(written.name)).copied() else {
                    continue;
                };
                let param = &self.params[id as usize];
                if param.span == written.name && matches!(param.definition, Some(Definition::Reading(_))) {
                    let step = self.reading(module, id, written).map(Box::new);
                    self.params[id as usize].definition = Some(Definition::Reading(step));
                }
            }
        }
    }

    fn reading(&mut self, module: usize, id: u32, written: &'a ast::Let) -> Option<Step> {
        let mut frame = ExprFrame::of_extension(module);
        let step = match &written.value {
            LetValue::Reading(step) => {
                self.only_limits(step);
                self.whole_step(&mut frame, step)?.0
            }
            LetValue::Constant(verb) => {
                let call =
                    ast::Step { args: vec![Arg::Plain(vec![verb.clone()])], block: None, span: verb.span };
                let step = self.step(&frame, &call);
                self.keep(step)?
            }
        };
        if let Some(verb) = self.changes(&step, 0) {
            self.report(PlaybookProblem::ChangeInReading(&verb), step.span);
            return None;
        }
        self.refuse_later_readings(id, &step);

        let declared = self.params[id as usize].ty.clone();
        let parsed_as = self.parsed_type(&step, &declared, written.name, true);
        let parsed_as = self.keep(parsed_as)?;
        let name = self.text(written.name).to_string();
        Some(Step { result: Some(Binding { name, slot: 0, parsed_as, span: written.name }), ..step })
    }

    /// Reports the policies of a reading other than `timeout` and `retry`, because it is no step of the run.
    fn only_limits(&mut self, step: &ast::Step) {
        for line in step.block.iter().flat_map(|block| &block.stmts).filter_map(ast::Stmt::policy) {
            if !matches!(line.kind, PolicyKind::Timeout(_) | PolicyKind::Retry(..)) {
                let hint = "a top-level `let` accepts only `timeout` and `retry`";
                self.found.push(PlaybookProblem::PolicyNotAllowed.at(line.span).only_hint(hint));
            }
        }
    }

    /// Reports a reading that needs itself or a later one, also inside a task.
    fn refuse_later_readings(&mut self, id: u32, step: &Step) {
        let mut read = ParamIdSet::new();
        ParamReadFinder::new(&self.tasks).step(step, &mut read);
        let later = self.with_defaults(read).split_off(&id);

        if let Some(param) =
            later.iter().map(|id| &self.params[*id as usize]).find(|param| param.needs_reading())
        {
            let user = &format!("`{}`", self.params[id as usize].name);
            self.found.push(PlaybookProblem::ReadTooLate { name: &param.name, user }.at(step.span));
        }
    }

    /// Reports a reading in a value that kup needs before it connects. `user` describes this value.
    pub(super) fn refuse_reading(&mut self, value: &Expr, user: &str) {
        let mut params = value.params().into_iter().map(|(id, _)| &self.params[id as usize]);
        if let Some(param) = params.find(|param| param.needs_reading()) {
            self.found.push(PlaybookProblem::ReadTooLate { name: &param.name, user }.at(value.span));
        }
    }

    /// Returns the use of a parameter, with a mark on each part that is read. A constant such as `"rm ${file}"` is spelled out,
    /// so that a command quotes only `file`.
    pub(super) fn with_reading_marked(&self, id: u32, variable: Expr) -> Expr {
        let param = &self.params[id as usize];
        if !param.needs_reading() {
            return variable;
        }

        let (ty, span) = (variable.ty.clone(), variable.span);
        match param.default.as_ref().map(|value| &value.kind) {
            Some(kind @ (ExprKind::Text(_) | ExprKind::Record(_))) => Expr { kind: kind.clone(), ty, span },
            _ => Expr { kind: ExprKind::Reading(Box::new(variable)), ty, span },
        }
    }
}
