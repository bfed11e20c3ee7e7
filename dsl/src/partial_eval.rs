//! Evaluates expressions before the run, as far as that is possible. An expression that depends on the
//! results of steps is simplified. The remaining expression is stored in the plan and evaluated during the
//! run.

use crate::diagnostic::Diagnostic;
use crate::eval::{Env, eval, waits};
use crate::program::{Expr, ExprKind, Op};
use crate::span::Span;
use crate::value::{Type, Value, joined};

/// Simplifies an expression: to a literal, or to an expression that depends only on the results of steps. Text from a reading
/// stays apart from the text around it, so that a command can quote it.
pub fn simplify(expr: &Expr, env: &Env<'_>) -> Result<Expr, Diagnostic> {
    let literal = |value| Expr { kind: ExprKind::Literal(value), ty: expr.ty.clone(), span: expr.span };
    if !needs_result(expr, env) {
        if !uses_reading(expr, env) {
            return Ok(literal(eval(expr, env)?));
        }
        if matches!(
            expr.kind,
            ExprKind::Call(..) | ExprKind::Binary(..) | ExprKind::Not(_) | ExprKind::List(_)
        ) {
            return Ok(reading(eval(expr, env)?, &expr.ty, expr.span));
        }
    }

    let simple = simplify_parts(expr, env)?;
    let has_parts = matches!(simple.kind, ExprKind::Text(_) | ExprKind::Record(_) | ExprKind::Literal(_));
    if has_parts || simple.has_result() || !uses_reading(&simple, env) {
        return Ok(simple);
    }
    Ok(reading(eval(&simple, env)?, &expr.ty, expr.span))
}

/// Returns a value that comes from a reading. Only a value with free text needs the mark.
pub fn reading(value: Value, ty: &Type, span: Span) -> Expr {
    let has_text = matches!(value, Value::Text(_) | Value::Path(_) | Value::List(_) | Value::Record(_));
    let literal = Expr { kind: ExprKind::Literal(value), ty: ty.clone(), span };
    if has_text { Expr { kind: ExprKind::Reading(Box::new(literal)), ty: ty.clone(), span } } else { literal }
}

fn simplify_parts(expr: &Expr, env: &Env<'_>) -> Result<Expr, Diagnostic> {
    let part = |expr: &Expr| simplify(expr, env).map(Box::new);
    let parts = |exprs: &[Expr]| exprs.iter().map(|expr| simplify(expr, env)).collect::<Result<Vec<_>, _>>();
    let kind = match &expr.kind {
        ExprKind::Local(_) | ExprKind::Param(_) => env.later(expr).unwrap_or(expr).kind.clone(),
        ExprKind::Field(of, field) => match *part(of)? {
            // If only a part of a record is known, keep just the field that is accessed.
            Expr { kind: ExprKind::Record(fields), .. } if fields.iter().any(|(name, _)| name == field) => {
                let own = fields.into_iter().find(|(name, _)| name == field);
                own.map_or_else(|| expr.kind.clone(), |(_, of)| of.kind)
            }
            of => ExprKind::Field(Box::new(of), field.clone()),
        },
        ExprKind::Not(of) => ExprKind::Not(part(of)?),
        ExprKind::Call(func, args) => ExprKind::Call(*func, parts(args)?),
        ExprKind::Text(of) => ExprKind::Text(parts(of)?),
        ExprKind::List(of) => ExprKind::List(parts(of)?),
        ExprKind::Record(of) => {
            let field = |(name, of): &(String, Expr)| Ok((name.clone(), simplify(of, env)?));
            ExprKind::Record(of.iter().map(field).collect::<Result<_, Diagnostic>>()?)
        }
        ExprKind::Binary(op, left, right) => {
            let (left, right) = (part(left)?, part(right)?);
            match remaining(*op, &left, &right) {
                Some(operand) => operand.kind.clone(),
                None => ExprKind::Binary(*op, left, right),
            }
        }
        // Facts and `where` need nodes, and the result of a step never contains a node.
        ExprKind::Fact(..)
        | ExprKind::Where(..)
        | ExprKind::Literal(_)
        | ExprKind::Reading(_)
        | ExprKind::Result(..)
        | ExprKind::Here
        | ExprKind::Set(_)
        | ExprKind::It => expr.kind.clone(),
    };
    Ok(Expr { kind, ty: expr.ty.clone(), span: expr.span })
}

/// Returns the operand that remains if the other one is constant, either because it decides the result or
/// because it has no effect.
fn remaining<'e>(op: Op, left: &'e Expr, right: &'e Expr) -> Option<&'e Expr> {
    let is = |side: &Expr, wanted: bool| side.kind == ExprKind::Literal(Value::Bool(wanted));
    // `and` is false if one side is false, and equals the other side if one side is true. `or` is the
    // reverse.
    let (decides, has_no_effect) = match op {
        Op::And => (false, true),
        Op::Or => (true, false),
        _ => return None,
    };
    if is(left, decides) || is(right, has_no_effect) {
        return Some(left);
    }
    (is(right, decides) || is(left, has_no_effect)).then_some(right)
}

/// Returns whether an expression depends on the result of a step.
pub fn needs_result(expr: &Expr, env: &Env<'_>) -> bool {
    expr.any(&mut |part| matches!(part.kind, ExprKind::Result(..)) || env.later(part).is_some_and(waits))
}

/// Returns whether an expression depends on a value that a top-level `let` has read.
pub fn uses_reading(expr: &Expr, env: &Env<'_>) -> bool {
    expr.any(&mut |part| {
        matches!(part.kind, ExprKind::Reading(_)) || env.later(part).is_some_and(Expr::has_reading)
    })
}

/// Collects the steps whose results an expression needs.
pub fn needed_results(expr: &Expr, into: &mut Vec<u32>) {
    expr.any(&mut |part| {
        if let ExprKind::Result(step, _) = &part.kind {
            into.push(*step);
        }
        false
    });
}

/// Formats an expression of a plan. Parts that are not known yet are enclosed in `‹ ›`.
pub fn display(expr: &Expr) -> String {
    match &expr.kind {
        ExprKind::Literal(value) => value.to_string(),
        ExprKind::Reading(of) => display(of),
        ExprKind::Text(parts) => parts.iter().map(display).collect(),
        ExprKind::List(items) => joined(items, display),
        ExprKind::Record(fields) => {
            format!("{{{}}}", joined(fields, |(name, of)| format!("{name}: {}", display(of))))
        }
        _ => format!("‹{}›", source(expr)),
    }
}

/// Formats an expression that depends on results in kup syntax.
fn source(expr: &Expr) -> String {
    match &expr.kind {
        ExprKind::Literal(Value::Text(text)) => format!("{text:?}"),
        ExprKind::Literal(value) => value.to_string(),
        ExprKind::Reading(of) => source(of),
        ExprKind::Result(_, name) => name.clone(),
        ExprKind::Field(of, field) => format!("{}.{field}", source(of)),
        ExprKind::Not(of) => format!("not {}", operand(of)),
        ExprKind::Binary(op, left, right) => format!("{} {} {}", operand(left), op.sign(), operand(right)),
        ExprKind::Call(func, args) => {
            format!("{}({})", func.entry().name, joined(args, source))
        }
        ExprKind::Text(parts) => {
            let part = |part: &Expr| match &part.kind {
                ExprKind::Literal(value) => value.to_string(),
                _ => format!("${{{}}}", source(part)),
            };
            format!("{:?}", parts.iter().map(part).collect::<String>())
        }
        ExprKind::List(items) => {
            format!("[{}]", joined(items, source))
        }
        ExprKind::Record(fields) => {
            format!("{{ {} }}", joined(fields, |(name, of)| format!("{name}: {}", source(of))))
        }
        // These do not occur in plans.
        ExprKind::Param(_)
        | ExprKind::Local(_)
        | ExprKind::Here
        | ExprKind::Set(_)
        | ExprKind::Fact(..)
        | ExprKind::Where(..)
        | ExprKind::It => "...".to_string(),
    }
}

fn operand(expr: &Expr) -> String {
    match &expr.kind {
        ExprKind::Binary(..) | ExprKind::Not(_) => format!("({})", source(expr)),
        _ => source(expr),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::eval::ClusterFacts;
    use crate::program::BuiltInNodeSet;
    use crate::span::FileId;

    struct NoFacts;
    impl ClusterFacts for NoFacts {
        fn set(&self, _: BuiltInNodeSet) -> Vec<String> {
            Vec::new()
        }
        fn fact(&self, _: &str, _: &str) -> Option<Value> {
            None
        }
        fn label(&self, _: &str, _: &str) -> Option<String> {
            None
        }
        fn hops(&self, _: &crate::value::Version) -> Result<Vec<Value>, String> {
            Ok(Vec::new())
        }
        fn result(&self, step: u32) -> Option<Value> {
            let count = ("count".to_string(), Value::Number(i64::from(step)));
            Some(Value::Record([count, ("wanted".to_string(), Value::Bool(true))].into()))
        }
    }

    fn expr(kind: ExprKind, ty: Type) -> Expr {
        Expr { kind, ty, span: Span { file: FileId(0), start: 0, end: 0 } }
    }

    fn literal(value: Value, ty: Type) -> Expr {
        expr(ExprKind::Literal(value), ty)
    }

    fn field(of: ExprKind, name: &str, ty: Type) -> Expr {
        expr(ExprKind::Field(Box::new(expr(of, Type::Text)), name.to_string()), ty)
    }

    /// Simplifies an expression with a frame in which slot 0 is known and slot 1 waits for step 7.
    fn reduced(of: &Expr) -> Expr {
        let locals = [Value::Number(3), Value::None];
        let later = [(1, expr(ExprKind::Result(7, "todo".to_string()), Type::Text))];
        let env = Env { params: &[], locals: &locals, later: &later, here: None, it: None, facts: &NoFacts };
        simplify(of, &env).unwrap()
    }

    fn both(op: Op, left: Expr, right: Expr) -> Expr {
        expr(ExprKind::Binary(op, Box::new(left), Box::new(right)), Type::Bool)
    }

    #[test]
    fn known_parts_are_evaluated_and_the_others_stay() {
        let count = field(ExprKind::Local(1), "count", Type::Number);
        let more = both(Op::Gt, count, expr(ExprKind::Local(0), Type::Number));
        let left = reduced(&more);
        assert_eq!(display(&left), "‹todo.count > 3›");
        let mut steps = Vec::new();
        needed_results(&left, &mut steps);
        assert_eq!(steps, [7]);
        let env = Env { params: &[], locals: &[], later: &[], here: None, it: None, facts: &NoFacts };
        assert_eq!(eval(&left, &env), Ok(Value::Bool(true)));
    }

    #[test]
    fn a_condition_can_be_decided_by_one_side() {
        let wanted = || field(ExprKind::Local(1), "wanted", Type::Bool);
        let constant = |is| literal(Value::Bool(is), Type::Bool);
        let kind = |op, left, right| reduced(&both(op, left, right)).kind;
        assert_eq!(kind(Op::And, wanted(), constant(false)), constant(false).kind);
        assert_eq!(kind(Op::Or, constant(true), wanted()), constant(true).kind);
        assert_eq!(display(&reduced(&both(Op::And, constant(true), wanted()))), "‹todo.wanted›");
        assert_eq!(display(&reduced(&both(Op::Or, wanted(), constant(false)))), "‹todo.wanted›");
    }

    #[test]
    fn a_string_shows_its_known_parts() {
        let parts = vec![
            literal(Value::Text("at most ".into()), Type::Text),
            expr(ExprKind::Local(0), Type::Number),
            literal(Value::Text(" of ".into()), Type::Text),
            field(ExprKind::Local(1), "count", Type::Number),
        ];
        assert_eq!(display(&reduced(&expr(ExprKind::Text(parts), Type::Text))), "at most 3 of ‹todo.count›");
    }
}
