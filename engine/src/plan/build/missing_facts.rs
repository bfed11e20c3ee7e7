//! Refuses a value that depends on a fact which a node does not have. A command would contain the word `none` instead. Also
//! finds other causes of this word, such as a parameter without a value. kup only warns about them, because playbooks for
//! kup 0.1.0 can rely on the word.

use dsl::code;
use dsl::diagnostic::Diagnostic;
use dsl::eval::{Env, eval_ref};
use dsl::partial_eval::simplify;
use dsl::program::{Expr, ExprKind, Func};
use dsl::value::{Type, Value};

use super::plan_error;

/// Fails if a value would be `none` because of a missing fact, or a text or a list with this `none`. Only a value of an
/// optional type can be `none`.
pub(crate) fn refuse_missing_facts(value: &Expr, ty: &Type, env: &Env<'_>) -> Result<(), Diagnostic> {
    let has_parts = matches!(value.kind, ExprKind::Text(_) | ExprKind::List(_));
    if matches!(ty, Type::Optional(_)) && !has_parts {
        return Ok(());
    }
    match missing_fact(value, env) {
        Some((fact, of)) => {
            let text = format!("the node's `{fact}` is unknown");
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

/// Returns the first part of a text that is `none`. With a list, looks at the texts in it.
pub(super) fn none_in_text<'e>(value: &'e Expr, env: &Env<'_>) -> Option<&'e Expr> {
    let (ExprKind::Text(parts) | ExprKind::List(parts)) = &value.kind else { return None };
    let is_text = matches!(value.kind, ExprKind::Text(_));
    let is_none = |part: &Expr| {
        let is_open = !matches!(part.kind, ExprKind::Literal(_));
        is_open && simplify(part, env).is_ok_and(|known| known.kind == ExprKind::Literal(Value::None))
    };
    parts.iter().find_map(|part| if is_text && is_none(part) { Some(part) } else { none_in_text(part, env) })
}
