//! Keeps missing values out of steps: a label or a fact that a node does not have, or an optional value that is `none`. A command
//! would contain an empty text or the word `none` instead. A task can still get such a text, and test it.

use dsl::code;
use dsl::diagnostic::Diagnostic;
use dsl::eval::{Env, eval_ref};
use dsl::partial_eval::simplify;
use dsl::program::{Expr, ExprKind, Func, Task, TaskBody};
use dsl::span::Span;
use dsl::value::{Type, Value};

use super::{Frame, PlanDraft, plan_error};

/// A value that a text was made from, although it does not exist.
#[derive(Clone, Debug)]
pub(super) struct MissingValue {
    span: Span,
    message: String,
    hint: String,
    /// In a record, the fields that it concerns.
    fields: Vec<String>,
}

impl MissingValue {
    pub(super) fn error(&self) -> Diagnostic {
        plan_error(code::K0610, Some(self.span), &self.message, "has no value", &[&self.hint])
    }

    fn of_node(span: Span, node: &str, what: &str, hint: String) -> MissingValue {
        MissingValue { span, message: format!("{node} has no {what}"), hint, fields: Vec::new() }
    }
}

/// Returns whether a task acts on its arguments. A task of steps passes them on, and a script that cannot stop the run only puts
/// them into a message.
pub(super) fn acts_on_arguments(task: &Task) -> bool {
    match &task.body {
        TaskBody::Steps { .. } => false,
        TaskBody::Script(text) => text.contains("stop(") || text.contains("wait("),
        TaskBody::Native => true,
    }
}

impl PlanDraft<'_> {
    /// Returns the first missing value that an expression turns into text. Conditions turn nothing into text.
    pub(super) fn missing_value(&self, expr: &Expr, frame: &Frame) -> Option<MissingValue> {
        let env = self.env(frame);
        let value = |expr: &Expr| eval_ref(expr, &env).ok().map(|value| value.into_owned());
        let is_empty = || value(expr).is_some_and(|value| value.as_text() == Some(""));
        let first_of = |parts: &[Expr]| parts.iter().find_map(|part| self.missing_value(part, frame));

        match &expr.kind {
            ExprKind::Local(slot) => frame.missing.get(slot).cloned(),
            ExprKind::Param(id)
                if matches!(expr.ty, Type::Text | Type::Path | Type::List(_) | Type::Optional(_)) =>
            {
                let default = self.program.param(*id).default.as_ref()?;
                let missing = self.missing_value(default, &Frame::default())?;
                (eval_ref(default, &self.env(&Frame::default())).ok().as_deref() == value(expr).as_ref())
                    .then_some(missing)
            }
            ExprKind::Call(Func::Label, operands) if let [key, node] = &operands[..] => {
                let key = value(key).filter(|_| is_empty())?;
                let hint = format!(
                    "add a default, as in `label(\"{key}\", default=\"VALUE\")`, or select the nodes with `where label(\"{key}\") != \"\"`"
                );
                Some(MissingValue::of_node(
                    expr.span,
                    &value(node)?.to_string(),
                    &format!("label `{key}`"),
                    hint,
                ))
            }
            ExprKind::Fact(node, fact) if expr.ty == Type::Text && is_empty() => {
                let hint = format!("select the nodes with `where {fact} != \"\"`");
                Some(MissingValue::of_node(expr.span, &value(node)?.to_string(), &format!("`{fact}`"), hint))
            }
            ExprKind::Field(of, field) => {
                let missing = self.missing_value(of, frame)?;
                let concerns = missing.fields.is_empty() || missing.fields.contains(field);
                concerns.then(|| MissingValue { fields: Vec::new(), ..missing })
            }
            ExprKind::Text(parts) => first_of(parts)
                .or_else(|| parts.iter().find_map(|part| none_in(part, &env)))
                .or_else(|| parts.windows(2).find_map(|pair| unnamed_group(in_path(pair)?, &env))),
            ExprKind::List(parts) => first_of(parts),
            ExprKind::Record(fields) => {
                let missing = fields
                    .iter()
                    .filter_map(|(name, of)| Some((name.clone(), self.missing_value(of, frame)?)));
                let (fields, missing): (Vec<String>, Vec<MissingValue>) = missing.unzip();
                Some(MissingValue { fields, ..missing.into_iter().next()? })
            }
            ExprKind::Call(Func::Label, operands) => first_of(operands.get(2..)?).filter(|_| is_empty()),
            ExprKind::Call(Func::Join | Func::ForNode | Func::Env | Func::File | Func::Command, operands) => {
                first_of(operands)
            }
            _ => None,
        }
    }
}

/// Returns a missing value if a part of a text is `none`.
fn none_in(part: &Expr, env: &Env<'_>) -> Option<MissingValue> {
    if matches!(part.kind, ExprKind::Literal(_))
        || simplify(part, env).ok()?.kind != ExprKind::Literal(Value::None)
    {
        return None;
    }
    let place = env.here.map(|node| format!(" for {node}")).unwrap_or_default();
    Some(MissingValue {
        span: part.span,
        message: format!("this value is not set, so a step{place} would get the word `none`"),
        hint: "set it, or write `if VALUE != none { ... }` around the step".to_string(),
        fields: Vec::new(),
    })
}

/// Fails if a value would be `none` because of a missing fact, or a text or a list with this `none`. Only a value of an
/// optional type can be `none`.
pub(crate) fn refuse_missing_facts(value: &Expr, ty: &Type, env: &Env<'_>) -> Result<(), Diagnostic> {
    let has_parts = matches!(value.kind, ExprKind::Text(_) | ExprKind::List(_));
    if matches!(ty, Type::Optional(_)) && !has_parts {
        return Ok(());
    }
    match missing_fact(value, env) {
        Some((fact, of)) => {
            let node = if let ExprKind::Fact(node, _) = &of.kind { eval_ref(node, env).ok() } else { None };
            let text = match node.as_deref() {
                Some(Value::Node(node)) => format!("`{fact}` is unknown for {node}"),
                _ => format!("the node's `{fact}` is unknown"),
            };
            let hints = ["read the fact from another node, or exclude the nodes that do not have it"];
            Err(plan_error(code::K0610, Some(of.span), text, "this would be `none`", &hints))
        }
        None => Ok(()),
    }
}

/// Returns the name of the first missing fact, and the expression that reads it.
fn missing_fact<'e>(value: &'e Expr, env: &Env<'_>) -> Option<(&'e str, &'e Expr)> {
    if let ExprKind::Fact(_, fact) = &value.kind {
        let is_missing = eval_ref(value, env).is_ok_and(|found| *found == Value::None);
        return is_missing.then_some((fact.as_str(), value));
    }
    let (ExprKind::Text(parts) | ExprKind::List(parts) | ExprKind::Call(Func::Minor | Func::Bare, parts)) =
        &value.kind
    else {
        return None;
    };
    parts.iter().find_map(|part| missing_fact(part, env))
}

/// Returns a missing value if a part of a path is the name of the group of nodes without a zone, pool or label. Elsewhere, the
/// empty name is this group's name.
fn unnamed_group(part: &Expr, env: &Env<'_>) -> Option<MissingValue> {
    let ExprKind::Field(group, field) = &part.kind else { return None };
    let group = eval_ref(group, env).ok().filter(|_| field == "name")?;
    let (Some(""), Value::Nodes(nodes)) = (group.get("name")?.as_text(), group.get("nodes")?) else {
        return None;
    };
    let hint = "test it with `if GROUP.name != \"\" { ... }`".to_string();
    Some(MissingValue::of_node(part.span, nodes.first()?, "value to group by", hint))
}

/// Returns the one of two neighboring parts of a text that a slash in the other one touches.
fn in_path(pair: &[Expr]) -> Option<&Expr> {
    match (&pair[0].kind, &pair[1].kind) {
        (ExprKind::Literal(Value::Text(before)), _) if before.ends_with('/') => Some(&pair[1]),
        (_, ExprKind::Literal(Value::Text(after))) if after.starts_with('/') => Some(&pair[0]),
        _ => None,
    }
}
