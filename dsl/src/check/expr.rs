//! Checks expressions: resolves names, determines types and adds implicit conversions.

use std::collections::BTreeSet;

use super::settings::setting_of_slot;
use super::{CheckResult, Checker, NameMeaning};
use crate::ast;
use crate::diagnostic::Diagnostic;
use crate::given_value::parse_value;
use crate::messages::{PlaybookProblem, name_list};
use crate::program::{BuiltInNodeSet, Expr, ExprKind, Func};
use crate::quantity::quantity;
use crate::scope::NameScope;
use crate::span::Span;
use crate::value::{Batch, BatchSize, CHANGED, LOCAL, Type, Value};
use crate::vocabulary::{CONSTANTS, Function, LATER_FACTS, fact, fact_names, function_names, is_taken};
use crate::written::WantedVersion;

/// The `task` of a [`ExprFrame`] in the header of a task. The undo step of a header is not a call from a body.
pub(super) const HEADER: u32 = u32::MAX;

/// The variables and the context of an expression. The default is the frame of a stage, before any loop.
#[derive(Clone, Default)]
pub(super) struct ExprFrame<'a> {
    /// The module that contains the expression.
    pub(super) module: usize,
    /// Whether the expression can read the parameters of the playbook, although it is in a module.
    pub(super) sees_playbook: bool,
    /// The task that contains the expression, if any, or [`HEADER`].
    pub(super) task: Option<u32>,
    /// Task parameters, loop variables and results, each with its type and slot.
    pub(super) locals: NameScope<'a, (Type, u32)>,
    /// The number of slots that are in use.
    pub(super) slots: u32,
    /// The slots of results, which are known only during the run.
    pub(super) results: BTreeSet<u32>,
    /// Those of them that have `.changed` in addition to their value.
    pub(super) changes: BTreeSet<u32>,
    /// Those of them that earlier stages give, each with the name in its `let`.
    pub(super) inherited: Vec<(u32, Span)>,
    /// The result of the step whose block is being checked. Only its `undo` can use it.
    pub(super) own_result: Option<(&'a str, Type, u32)>,
    /// The block of the stage that contains the expression.
    pub(super) stage: Option<Span>,
    /// The meaning of `here`.
    pub(super) here: HereMeaning,
    /// Whether the expression is in the condition of a `where`.
    pub(super) it: bool,
    /// Whether the expression is in a handler.
    pub(super) handler: bool,
    /// Whether the expression is in an `each` over nodes. A node that has started is always completed.
    pub(super) in_lane: bool,
    /// The block of the task that contains the expression.
    pub(super) body: Option<Span>,
    /// The result of the task.
    pub(super) given: Option<Expr>,
}

impl ExprFrame<'_> {
    /// Returns the frame at the top level of a module.
    pub(super) fn of(module: usize) -> Self {
        ExprFrame { module, ..ExprFrame::default() }
    }

    /// Returns the frame of an item with which a module changes the playbook.
    pub(super) fn of_extension(module: usize) -> Self {
        ExprFrame { sees_playbook: true, ..ExprFrame::of(module) }
    }

    /// Returns whether a slot has the result of an earlier stage.
    pub(super) fn inherits(&self, slot: u32) -> bool {
        self.inherited.iter().any(|(own, _)| *own == slot)
    }
}

/// The meaning of `here`.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum HereMeaning {
    /// There is no loop over nodes, so `here` is not valid.
    #[default]
    Nowhere,
    /// The node in a slot, either of the innermost loop or of a parameter of the task.
    Local(u32),
    /// The node of the loop from which the task is called.
    Task,
}

pub(super) type CheckedExpr = CheckResult<Expr>;

/// Returns the value of an optional parameter that was not given.
pub(super) fn none(ty: &Type, span: Span) -> Expr {
    Expr { kind: ExprKind::Literal(Value::None), ty: ty.clone(), span }
}

pub(super) fn literal(value: Value, ty: Type, span: Span) -> Expr {
    Expr { kind: ExprKind::Literal(value), ty, span }
}

/// Returns a list, which is a literal if all its parts are literals.
fn list_of(parts: Vec<Expr>, ty: Type, span: Span) -> Expr {
    match parts.iter().map(value).collect() {
        Some(values) => literal(Value::List(values), ty, span),
        None => Expr { kind: ExprKind::List(parts), ty, span },
    }
}

impl<'a> Checker<'a> {
    /// Checks a condition and records its errors.
    pub(super) fn condition(&mut self, frame: &ExprFrame<'a>, written: &ast::Expr) -> Option<Expr> {
        let expr = self.boolean(frame, written);
        self.keep(expr)
    }

    pub(super) fn boolean(&mut self, frame: &ExprFrame<'a>, written: &ast::Expr) -> CheckedExpr {
        let expr = self.expr(frame, written, None)?;
        match &expr.ty {
            Type::Bool => Ok(expr),
            other => Err(PlaybookProblem::NotACondition(&other.describe()).at(expr.span)),
        }
    }

    /// Checks an expression. If `want` is given, the expression is converted to this type.
    pub(super) fn expr(
        &mut self,
        frame: &ExprFrame<'a>,
        written: &ast::Expr,
        want: Option<&Type>,
    ) -> CheckedExpr {
        let span = written.span;
        let expr = match &written.kind {
            ast::ExprKind::Word => self.word(frame, span, want)?,
            ast::ExprKind::Endless => return Err(PlaybookProblem::TooLong.at(span)),
            ast::ExprKind::Quantity => self.quantity(span, want)?,
            ast::ExprKind::Version => self.version(frame, span, want)?,
            // A path in a module means the file next to this module, if there is one.
            ast::ExprKind::Text(text) if frame.module > 0 && want.map(Type::bare) == Some(&Type::Path) => {
                let module = &self.loaded.modules[frame.module].path;
                let own = self.loader.file_of_module(&self.root().path, module, text);
                literal(Value::Text(own.unwrap_or_else(|| text.clone())), Type::Text, span)
            }
            ast::ExprKind::Text(text) => literal(Value::Text(text.clone()), Type::Text, span),
            ast::ExprKind::Interpolated(parts) => {
                let parts = parts.iter().map(|p| self.expr(frame, p, None)).collect();
                let parts = self.all(parts)?;
                if let Some(secret) = parts.iter().find(|part| part.ty.is_secret()) {
                    return Err(PlaybookProblem::SecretInString.at(secret.span));
                }
                Expr { kind: ExprKind::Text(parts), ty: Type::Text, span }
            }
            ast::ExprKind::List(items) => self.list(frame, items, span, want)?,
            ast::ExprKind::Record(fields) => self.record(frame, fields, span, want)?,
            // Named arguments occur only in calls, which check the name.
            ast::ExprKind::Named(_, value) => self.expr(frame, value, want)?,
            ast::ExprKind::Call(name, args) => self.call(frame, *name, args, span)?,
            ast::ExprKind::Fact(of, name) => self.fact(frame, of, *name, span)?,
            ast::ExprKind::Not(of) => {
                let of = self.boolean(frame, of)?;
                Expr { kind: ExprKind::Not(Box::new(of)), ty: Type::Bool, span }
            }
            ast::ExprKind::Binary(op, left, right) => self.binary(frame, *op, [left, right], span)?,
            ast::ExprKind::Where(set, cond) => self.filter(frame, set, cond, span)?,
        };

        match want {
            Some(want) => fit(expr, want),
            None => Ok(expr),
        }
    }

    fn quantity(&self, span: Span, want: Option<&Type>) -> CheckedExpr {
        let text = self.text(span);
        let value = quantity(text).map_err(|why| {
            let version = format!("v{text}");
            let wanted = want.map(Type::bare).filter(|want| matches!(want, Type::Version | Type::Minor));
            let is_version = wanted.is_some_and(|want| parse_value(&version, want).is_ok());
            PlaybookProblem::invalid(text, why).at(span).replace(is_version.then_some(&version))
        })?;
        let ty = [Type::Share, Type::Size, Type::Duration].into_iter().find(|ty| ty.holds(&value));
        Ok(literal(value, ty.unwrap_or(Type::Number), span))
    }

    /// Checks `of.name`: a fact of a node, or a field of a record.
    fn fact(&mut self, frame: &ExprFrame<'a>, of: &ast::Expr, name: Span, span: Span) -> CheckedExpr {
        let of = self.expr(frame, of, None)?;
        let text = self.text(name);
        if text == CHANGED && matches!(of.kind, ExprKind::Local(slot) if frame.changes.contains(&slot)) {
            return Ok(Expr { kind: ExprKind::Field(Box::new(of), text.to_string()), ty: Type::Bool, span });
        }
        if let Type::Record(fields) = of.ty.bare() {
            let ty = self.field(fields, name)?;
            return Ok(Expr { kind: ExprKind::Field(Box::new(of), text.to_string()), ty, span });
        }
        let is_result = matches!(of.kind, ExprKind::Local(slot) if frame.results.contains(&slot));
        if of.ty == Type::Text && (is_result || matches!(of.kind, ExprKind::Reading(_))) {
            return Err(PlaybookProblem::FieldOfString { name: self.text(of.span), field: text }.at(of.span));
        }
        self.in_time(frame, &of, "the node of a fact")?;
        let ty = fact(text)
            .ok_or_else(|| PlaybookProblem::UnknownFact(text).at(name).suggest(text, fact_names()))?;
        self.references.add(name, NameMeaning::Fact);
        if *of.ty.bare() != Type::Node {
            return Err(wrong(&Type::Node, &of.ty, of.span));
        }
        Ok(Expr { kind: ExprKind::Fact(Box::new(of), text.to_string()), ty, span })
    }

    /// Resolves a bare word. The first meaning wins: a member of the wanted type, a fact, a variable, a set, a constant.
    fn word(&mut self, frame: &ExprFrame<'a>, span: Span, want: Option<&Type>) -> CheckedExpr {
        let name = self.text(span);
        let bare_want = want.map(Type::bare);
        let wanted_element = bare_want.map(Type::element);
        let variable = self.variable(frame, name, span);

        if let Some(wanted @ Type::Word(members)) = wanted_element
            && members.iter().any(|member| member == name)
        {
            // Only a variable of a fitting type hides a member.
            if let Some(variable) = variable
                && variable.ty.bare().is_part_of(wanted)
            {
                return Ok(self.used(variable));
            }
            self.references.add(span, NameMeaning::Member);
            return Ok(literal(Value::Word(name.to_string()), Type::Word(members.clone()), span));
        }

        // A fact that a later version of kup has added does not hide a variable.
        let keeps_variable = variable.is_some() && LATER_FACTS.contains(&name);
        let is_in_where = frame.it;
        let wants_set = bare_want == Some(&Type::Nodes);
        if is_in_where
            && !wants_set
            && !keeps_variable
            && let Some(ty) = fact(name)
        {
            self.references.add(span, NameMeaning::Fact);
            let it = Expr { kind: ExprKind::It, ty: Type::Node, span };
            return Ok(Expr { kind: ExprKind::Fact(Box::new(it), name.to_string()), ty, span });
        }

        if let Some(variable) = variable {
            return Ok(self.used(variable));
        }
        if let Some(set) = BuiltInNodeSet::named(name) {
            self.references.add(span, NameMeaning::Set);
            return Ok(Expr { kind: ExprKind::Set(set), ty: Type::Nodes, span });
        }

        if CONSTANTS.doc(name).is_some() {
            self.references.add(span, NameMeaning::Constant);
        }
        let is_optional = matches!(want, Some(Type::Optional(_)));
        match name {
            "true" | "false" => Ok(literal(Value::Bool(name == "true"), Type::Bool, span)),
            "none" if is_optional => Ok(none(want.unwrap_or(&Type::Bool), span)),
            "local" => Ok(literal(Value::Node(LOCAL.to_string()), Type::Node, span)),
            "here" => {
                here(frame.here, span, is_optional).ok_or_else(|| PlaybookProblem::HereOutsideEach.at(span))
            }
            _ => Err(self.unknown_name(frame, span, bare_want)),
        }
    }

    /// Returns the variable with this name, if there is one.
    pub(super) fn variable(&self, frame: &ExprFrame<'a>, name: &str, span: Span) -> Option<Expr> {
        if let Some((ty, slot)) = frame.locals.get(name) {
            // An attachment inside the task can give the setting another value.
            let kind = setting_of_slot(&self.tasks, frame, *slot).unwrap_or(ExprKind::Local(*slot));
            return Some(Expr { kind, ty: ty.clone(), span });
        }
        let id = self.param_id(frame, name)?;
        Some(Expr { kind: ExprKind::Param(id), ty: self.params[id as usize].ty.clone(), span })
    }

    fn used(&mut self, variable: Expr) -> Expr {
        match variable.kind {
            ExprKind::Param(id) => {
                self.note_use(id, variable.span);
                self.references.add(variable.span, NameMeaning::Param(id));
                return self.with_reading_marked(id, variable);
            }
            ExprKind::Local(slot) => self.references.add_local(variable.span, slot),
            _ => {}
        }
        variable
    }

    /// Returns the type of a record's field.
    pub(super) fn field(&mut self, fields: &[(String, Type)], name: Span) -> CheckResult<Type> {
        let text = self.text(name);
        if let Some((_, ty)) = fields.iter().find(|(field, _)| field == text) {
            self.references.add(name, NameMeaning::Field);
            return Ok(ty.clone());
        }
        let names = || fields.iter().map(|(field, _)| field.as_str());
        let problem = PlaybookProblem::UnknownField { name: text, known: &name_list(names()) };
        Err(problem.at(name).suggest(text, names()))
    }

    fn version(&mut self, frame: &ExprFrame<'a>, span: Span, want: Option<&Type>) -> CheckedExpr {
        let text = self.text(span);
        match WantedVersion::read(text) {
            Ok(WantedVersion::Patch(version)) => {
                return Ok(literal(Value::Version(version), Type::Version, span));
            }
            Ok(WantedVersion::Minor(minor)) => return Ok(literal(Value::Minor(minor), Type::Minor, span)),
            Err(_) => {}
        }
        if text.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-')) {
            return self.word(frame, span, want);
        }
        let why = "is not a version; expected a version like `v1.34.2` or a minor version like `v1.34`";
        Err(PlaybookProblem::invalid(text, why).at(span))
    }

    fn list(
        &mut self,
        frame: &ExprFrame<'a>,
        items: &[ast::Expr],
        span: Span,
        want: Option<&Type>,
    ) -> CheckedExpr {
        match want.map(Type::bare) {
            Some(Type::Batch) => self.batch_list(frame, items, span),
            Some(Type::Nodes) => {
                let parts = items.iter().map(|i| self.expr(frame, i, Some(&Type::Node))).collect();
                Ok(Expr { kind: ExprKind::List(self.all(parts)?), ty: Type::Nodes, span })
            }
            Some(Type::List(of)) => self.uniform_list(frame, items, span, Some((**of).clone())),
            _ => self.uniform_list(frame, items, span, None),
        }
    }

    /// Checks a list of batch sizes, such as `[1, 10%]`.
    fn batch_list(&mut self, frame: &ExprFrame<'a>, items: &[ast::Expr], span: Span) -> CheckedExpr {
        let mut parts = Vec::with_capacity(items.len());
        for item in items {
            parts.push(self.expr(frame, item, None).and_then(|part| match part.ty {
                Type::Number | Type::Share => Ok(part),
                _ => Err(wrong(&Type::Batch, &part.ty, part.span)),
            }));
        }
        let parts = self.all(parts)?;
        if parts.is_empty() {
            return Err(PlaybookProblem::EmptyList.at(span));
        }

        // The sizes can be checked now only if all of them are literals.
        let values: Option<Vec<Value>> = parts.iter().map(value).collect();
        let Some(values) = values else {
            return Ok(Expr { kind: ExprKind::List(parts), ty: Type::Batch, span });
        };
        let sizes = parts.iter().zip(&values).map(|(part, value)| batch_size(value, part.span));
        let batch = Batch(sizes.collect::<Result<_, _>>()?);
        Ok(literal(Value::Batch(batch), Type::Batch, span))
    }

    /// Checks a list whose items have one type. If `item_type` is not given, the first valid item determines it.
    fn uniform_list(
        &mut self,
        frame: &ExprFrame<'a>,
        items: &[ast::Expr],
        span: Span,
        mut item_type: Option<Type>,
    ) -> CheckedExpr {
        let mut parts = Vec::with_capacity(items.len());
        for item in items {
            let part = self.expr(frame, item, item_type.as_ref());
            if item_type.is_none()
                && let Ok(part) = &part
            {
                item_type = Some(part.ty.clone());
            }
            parts.push(part);
        }

        let parts = self.all(parts)?;
        let Some(item_type) = item_type else { return Err(PlaybookProblem::EmptyList.at(span)) };
        Ok(list_of(parts, Type::List(Box::new(item_type)), span))
    }

    /// Checks several values that are joined by commas.
    pub(super) fn joined(&mut self, frame: &ExprFrame<'a>, values: &[ast::Expr], want: &Type) -> CheckedExpr {
        let [_, second, ..] = values else { return self.expr(frame, &values[0], Some(want)) };
        if !matches!(want.bare(), Type::List(_) | Type::Batch | Type::Nodes) {
            let hint = "commas separate list items; separate arguments with a space";
            return Err(wrong_value(want, "a second value", second.span).only_hint(hint));
        }
        fit(self.list(frame, values, ast::span_of(values), Some(want))?, want)
    }

    /// Checks the call of a function, such as `first(workers)`.
    fn call(&mut self, frame: &ExprFrame<'a>, name: Span, args: &[ast::Expr], span: Span) -> CheckedExpr {
        let text = self.text(name);
        let Some(func) = Func::named(text) else {
            return Err(PlaybookProblem::UnknownFunction(text).at(name).suggest(text, function_names()));
        };
        let Function { takes, argument, result, .. } = func.entry();
        self.references.add(name, NameMeaning::Function);
        self.refuse_argument_name(func, text, args)?;

        // Functions with several arguments have their own checks.
        let arg = match (func, args) {
            (Func::Groups, [set, key]) => return self.groups(frame, set, key, span),
            (Func::Nodes, [_, ..]) => return self.named_nodes(frame, args, span),
            (Func::Contains, [whole, part]) => return self.with_two(frame, func, [whole, part], span),
            (Func::ForNode, [line, node]) => {
                let call = self.with_two(frame, func, [line, node], span)?;
                // A result must stay one word of a command line.
                self.in_time(frame, &call, "the command of `for_node`")?;
                return Ok(call);
            }
            (Func::Join, [list, separator]) => return self.join(frame, list, separator, span),
            (Func::Label, [key, default]) if matches!(default.kind, ast::ExprKind::Named(..)) => {
                return self.label_with_default(frame, key, default, span);
            }
            (Func::Groups | Func::Contains | Func::ForNode | Func::Join, _) | (_, [] | [_, _, ..]) => {
                return Err(PlaybookProblem::WrongArguments { func: text, takes }.at(span));
            }
            (_, [arg]) => arg,
        };

        // Outside a `where`, `label` refers to the node of the loop, which becomes its second argument.
        let mut node = None;
        if func == Func::Label && !frame.it {
            let is_optional = false;
            node = Some(
                here(frame.here, span, is_optional)
                    .ok_or_else(|| PlaybookProblem::LabelOutsideWhere.at(span))?,
            );
        }

        // `first` and `rest` of a list get their types from this list.
        let mut want = argument;
        let mut ty = result;
        if matches!(func, Func::First | Func::Rest)
            && let Some(Type::List(of)) = self.listed(frame, arg)
        {
            ty = if func == Func::Rest { Type::List(of.clone()) } else { (*of).clone() };
            want = Some(Type::List(of));
        }

        let arg = match want {
            Some(want) => self.expr(frame, arg, Some(&want))?,
            None => self.set_or_list(frame, arg)?,
        };
        Ok(Expr { kind: ExprKind::Call(func, std::iter::once(arg).chain(node).collect()), ty, span })
    }

    /// Refuses the first argument with a name, unless the function has it. `text` is the name of the function.
    fn refuse_argument_name(&self, func: Func, text: &str, args: &[ast::Expr]) -> CheckResult<()> {
        let name = args.iter().find_map(|arg| match &arg.kind {
            ast::ExprKind::Named(name, _) => Some(*name),
            _ => None,
        });
        let Some(name) = name else { return Ok(()) };
        let known = match (func, self.text(name)) {
            (Func::Hops, "to") => return Ok(()),
            (Func::Label, "default") if !matches!(args[0].kind, ast::ExprKind::Named(..)) => return Ok(()),
            (Func::Hops, _) => "only `to` by name",
            (Func::Label, _) => "a key, and then only `default` by name",
            _ => "no named arguments",
        };
        let of = &format!("`{text}`");
        let hint = &format!("`{text}` takes {known}");
        Err(PlaybookProblem::UnknownArgument { name: self.text(name), of, hint }.at(name))
    }

    /// Checks `label("key", default="value")`.
    fn label_with_default(
        &mut self,
        frame: &ExprFrame<'a>,
        key: &ast::Expr,
        default: &ast::Expr,
        span: Span,
    ) -> CheckedExpr {
        let node = if frame.it {
            Expr { kind: ExprKind::It, ty: Type::Node, span }
        } else {
            here(frame.here, span, false).ok_or_else(|| PlaybookProblem::LabelOutsideWhere.at(span))?
        };
        let key = self.expr(frame, key, Some(&Type::Text));
        let default = self.expr(frame, default, Some(&Type::Text));
        let (key, default) = self.both(key, default)?;

        let call = Expr { kind: ExprKind::Call(Func::Label, vec![key, node, default]), ty: Type::Text, span };
        self.in_time(frame, &call, "a label with a default")?;
        Ok(call)
    }

    /// Checks `join(list, "separator")`.
    fn join(
        &mut self,
        frame: &ExprFrame<'a>,
        list: &ast::Expr,
        separator: &ast::Expr,
        span: Span,
    ) -> CheckedExpr {
        let list = self.set_or_list(frame, list);
        let separator = self.expr(frame, separator, Some(&Type::Text));
        let (list, separator) = self.both(list, separator)?;
        if list.ty.is_secret() {
            return Err(PlaybookProblem::SecretInString.at(list.span));
        }
        Ok(Expr { kind: ExprKind::Call(Func::Join, vec![list, separator]), ty: Type::Text, span })
    }

    /// Checks a call with a text and a second argument.
    fn with_two(
        &mut self,
        frame: &ExprFrame<'a>,
        func: Func,
        args: [&ast::Expr; 2],
        span: Span,
    ) -> CheckedExpr {
        let wanted = if func == Func::ForNode { Type::Node } else { Type::Text };
        let first = self.expr(frame, args[0], Some(&Type::Text));
        let second = self.expr(frame, args[1], Some(&wanted));
        let (first, second) = self.both(first, second)?;
        Ok(Expr { kind: ExprKind::Call(func, vec![first, second]), ty: func.entry().result, span })
    }

    /// Checks `nodes("a", "b")`. Only the plan knows whether these nodes exist.
    fn named_nodes(&mut self, frame: &ExprFrame<'a>, names: &[ast::Expr], span: Span) -> CheckedExpr {
        let names = names.iter().map(|name| self.expr(frame, name, Some(&Type::Text))).collect();
        let nodes = Expr { kind: ExprKind::Call(Func::Nodes, self.all(names)?), ty: Type::Nodes, span };
        self.in_time(frame, &nodes, "a node name")?;
        Ok(nodes)
    }

    /// Checks the default of a parameter of the playbook. As in `--set`, a node can be given by its name.
    pub(super) fn default_value(
        &mut self,
        frame: &ExprFrame<'a>,
        written: &ast::Expr,
        ty: &Type,
    ) -> CheckedExpr {
        let name = self.text(written.span);
        let span = written.span;
        let is_param =
            |item: &ast::Item| matches!(item, ast::Item::Param(param) if self.text(param.name) == name);
        let is_declared = self.loaded.modules[frame.module].ast.items.iter().any(is_param);
        let is_variable = is_declared || self.variable(frame, name, span).is_some();
        let is_known = is_taken(name) || self.broken_names.contains(name) || is_variable;
        let name = match &written.kind {
            ast::ExprKind::Word if *ty.bare() == Type::Node && !is_known => name,
            ast::ExprKind::Text(name) if *ty.bare() == Type::Node && name != LOCAL => name.as_str(),
            _ => return self.expr(frame, written, Some(ty)),
        };
        let call = |func, of, ty| Expr { kind: ExprKind::Call(func, vec![of]), ty, span };
        let nodes = call(Func::Nodes, literal(Value::Text(name.to_string()), Type::Text, span), Type::Nodes);
        Ok(call(Func::First, nodes, Type::Node))
    }

    /// Checks `groups(set, fact)`. The fact is read of each node, as in a `where`.
    fn groups(&mut self, frame: &ExprFrame<'a>, set: &ast::Expr, key: &ast::Expr, span: Span) -> CheckedExpr {
        let set = self.expr(frame, set, Some(&Type::Nodes));
        let key = self.expr(&ExprFrame { it: true, ..frame.clone() }, key, None);
        let (set, key) = self.both(set, key)?;
        self.in_time(frame, &set, "the set of `groups`")?;
        self.in_time(frame, &key, "the fact of `groups`")?;
        let is_of_node =
            key.any(&mut |part| matches!(part.kind, ExprKind::It | ExprKind::Call(Func::Label, _)));
        if !is_of_node || matches!(key.ty.bare(), Type::Nodes | Type::List(_) | Type::Record(_)) {
            let expected = "a node fact or label";
            let found = &key.ty.describe();
            let example = "groups(workers, label(\"rack\"))";
            return Err(PlaybookProblem::WrongType { expected, found, example }.at(key.span));
        }
        let ty = Func::Groups.entry().result;
        Ok(Expr { kind: ExprKind::Call(Func::Groups, vec![set, key]), ty, span })
    }

    /// Returns the type if the expression is known to be a list. `first` and `rest` then return its elements
    /// instead of nodes.
    fn listed(&self, frame: &ExprFrame<'a>, written: &ast::Expr) -> Option<Type> {
        let ty = match &written.kind {
            ast::ExprKind::Word => self.variable(frame, self.text(written.span), written.span)?.ty,
            ast::ExprKind::Call(name, args) => match (Func::named(self.text(*name))?, args.as_slice()) {
                (func @ (Func::Hops | Func::Pools | Func::Zones | Func::Groups), _) => func.entry().result,
                (Func::Rest, [of]) => self.listed(frame, of)?,
                _ => return None,
            },
            _ => return None,
        };
        matches!(ty, Type::List(_)).then_some(ty)
    }

    /// Checks `set where cond`.
    fn filter(
        &mut self,
        frame: &ExprFrame<'a>,
        set: &ast::Expr,
        cond: &ast::Expr,
        span: Span,
    ) -> CheckedExpr {
        let written = self.text(set.span);
        let variable = self.variable(frame, written.split('.').next().unwrap_or(written), set.span);
        let is_data =
            variable.is_some_and(|found| matches!(found.ty.bare(), Type::List(_) | Type::Record(_)));
        let set = match self.expr(frame, set, Some(&Type::Nodes)) {
            Err(problem) if is_data => {
                let hint = format!(
                    "`where` selects only nodes; write `each item in {written} {{ if CONDITION {{ ... }} }}`"
                );
                return Err(problem.only_hint(&hint));
            }
            set => set,
        };
        let cond = self.boolean(&ExprFrame { it: true, ..frame.clone() }, cond);
        let (set, cond) = self.both(set, cond)?;
        self.in_time(frame, &set, "the set of a `where`")?;
        self.in_time(frame, &cond, "the condition of a `where`")?;
        Ok(Expr { kind: ExprKind::Where(Box::new(set), Box::new(cond)), ty: Type::Nodes, span })
    }
}

/// Returns the value of `here` in a frame, or `None` if `here` is not valid.
pub(super) fn here(here: HereMeaning, span: Span, optional: bool) -> Option<Expr> {
    let kind = match here {
        HereMeaning::Local(slot) => ExprKind::Local(slot),
        HereMeaning::Task => ExprKind::Here,
        HereMeaning::Nowhere if optional => {
            return Some(none(&Type::Optional(Box::new(Type::Node)), span));
        }
        HereMeaning::Nowhere => return None,
    };
    Some(Expr { kind, ty: Type::Node, span })
}

pub(super) fn value(expr: &Expr) -> Option<Value> {
    if let ExprKind::Literal(value) = &expr.kind { Some(value.clone()) } else { None }
}

pub(super) fn wrong(want: &Type, found: &Type, span: Span) -> Diagnostic {
    let found = match (want, found) {
        // These types have the same description, so mention the `none`.
        (Type::Optional(_), _) | (_, Type::Optional(_)) if want.bare() == found.bare() => {
            format!("{}, or none", found.describe())
        }
        _ => found.describe(),
    };
    wrong_value(want, &found, span)
}

fn wrong_value(want: &Type, found: &str, span: Span) -> Diagnostic {
    PlaybookProblem::WrongType { expected: &want.describe(), found, example: &want.example() }.at(span)
}

/// Converts a count or a share to the size of a batch.
pub(crate) fn batch_size(value: &Value, span: Span) -> Result<BatchSize, Diagnostic> {
    let why = match value {
        Value::Number(n) if *n > i64::from(u32::MAX) => "this number is too large for a batch",
        _ => "a batch must be at least 1",
    };
    BatchSize::from_value(value).ok_or_else(|| PlaybookProblem::OutOfRange(why).at(span))
}

/// Converts an expression to the type `want` if an implicit conversion exists. An expression that is not a
/// literal only gets the new type, and [`crate::eval`] converts its value.
pub(super) fn fit(expr: Expr, want: &Type) -> CheckedExpr {
    if expr.ty == *want {
        return Ok(expr);
    }

    let span = expr.span;
    let retyped = |expr: Expr| Ok(Expr { ty: want.clone(), ..expr });
    match (&expr.ty, want) {
        (_, Type::Optional(_)) if expr.kind == ExprKind::Literal(Value::None) => retyped(expr),
        (_, Type::Optional(of)) => fit(expr, of),
        (Type::Version, Type::Minor) => match expr.kind {
            ExprKind::Literal(Value::Version(v)) => Ok(literal(Value::Minor(v.minor()), Type::Minor, span)),
            _ => Ok(Expr { kind: ExprKind::Call(Func::Minor, vec![expr]), ty: Type::Minor, span }),
        },
        (Type::Number | Type::Share, Type::Batch) => match &expr.kind {
            ExprKind::Literal(value) => {
                let batch = Batch(vec![batch_size(value, span)?]);
                Ok(literal(Value::Batch(batch), Type::Batch, span))
            }
            _ => retyped(expr),
        },
        (Type::Text, Type::Path) => match expr.kind {
            ExprKind::Literal(Value::Text(text)) => Ok(literal(Value::Path(text), Type::Path, span)),
            _ => retyped(expr),
        },
        (Type::Text, Type::Node) => match expr.kind {
            ExprKind::Literal(Value::Text(text)) => Ok(literal(Value::Node(text), Type::Node, span)),
            _ => Err(wrong(want, &expr.ty, span)),
        },
        (Type::Path | Type::Node | Type::Word(_), Type::Text) | (Type::Node, Type::Nodes) => retyped(expr),
        (own, _) if own.is_part_of(want) => retyped(expr),
        (Type::List(of), Type::List(to)) if of.is_part_of(to) => retyped(expr),
        (Type::List(_), Type::List(_)) => Err(wrong(want, &expr.ty, span)),
        // The order of the fields does not matter.
        (Type::Record(own), Type::Record(fields)) => {
            let has_same_fields = own.len() == fields.len() && fields.iter().all(|field| own.contains(field));
            if has_same_fields { retyped(expr) } else { Err(wrong(want, &expr.ty, span)) }
        }
        // A single value becomes a list with one element.
        (_, Type::List(of)) => {
            let found = expr.ty.clone();
            let one = fit(expr, of).map_err(|_| wrong(want, &found, span))?;
            Ok(list_of(vec![one], want.clone(), span))
        }
        (found, want) => Err(wrong(want, found, span)),
    }
}
