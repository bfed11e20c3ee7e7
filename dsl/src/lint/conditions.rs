//! Lints about the conditions of `if`, `when` and `where`.

use std::collections::HashSet;

use crate::messages::PlaybookProblem;
use crate::program::{Expr, ExprKind, Func, Op, Stmt};
use crate::value::Value;

use super::visit::stmts;
use super::{LintSubject, LintWarnings};

/// K1006: a constant condition, which is always true or always false.
pub(super) fn constant_condition(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    stmts(subject, &mut |stmt, _| {
        let cond = match stmt {
            Stmt::If(choice) | Stmt::When(choice) => &choice.cond,
            Stmt::Each(each) => match &each.over.kind {
                ExprKind::Where(_, cond) => cond,
                _ => return,
            },
            Stmt::Step(_) | Stmt::Parallel(_) | Stmt::Sequence(_) => return,
        };
        if !depends(cond) {
            found.push(PlaybookProblem::ConstantCondition.at(cond.span));
        }
        cond.any(&mut |part| {
            if let Some(text) = impossible_runtime(part) {
                found.push(PlaybookProblem::ImpossibleRuntime(text).at(part.span));
            }
            false
        });
    });
}

/// Returns the text with which an expression compares the fact `runtime`, if no node can have this value. For a list, returns its
/// first text, if no node can have any of its values.
fn impossible_runtime(expr: &Expr) -> Option<&str> {
    let ExprKind::Binary(op, left, right) = &expr.kind else { return None };
    let ((Op::Eq | Op::Ne | Op::In, ExprKind::Fact(_, fact), ExprKind::Literal(value))
    | (Op::Eq | Op::Ne, ExprKind::Literal(value), ExprKind::Fact(_, fact))) = (op, &left.kind, &right.kind)
    else {
        return None;
    };
    let values =
        if let Value::List(values) = value { values.as_slice() } else { std::slice::from_ref(value) };
    // A host without a cluster has an empty text.
    let is_impossible =
        |value: &Value| matches!(value, Value::Text(text) if !text.is_empty() && !text.contains("://"));
    let Some(Value::Text(first)) = values.first() else { return None };
    (fact == "runtime" && values.iter().all(is_impossible)).then_some(first.as_str())
}

/// Returns whether the value of an expression can vary.
fn depends(expr: &Expr) -> bool {
    expr.any(&mut |part| match &part.kind {
        ExprKind::Param(_)
        | ExprKind::Local(_)
        | ExprKind::Result(..)
        | ExprKind::Here
        | ExprKind::Set(_)
        | ExprKind::It => true,
        // `label` reads the node that `where` tests.
        ExprKind::Call(func, _) => matches!(func, Func::Label | Func::Hops | Func::Nodes),
        ExprKind::Literal(_)
        | ExprKind::Fact(..)
        | ExprKind::Field(..)
        | ExprKind::Not(_)
        | ExprKind::Reading(_)
        | ExprKind::Text(_)
        | ExprKind::List(_)
        | ExprKind::Record(_)
        | ExprKind::Binary(..)
        | ExprKind::Where(..) => false,
    })
}

/// K1020: a `when` that does not depend on any result. Its value is known before the run, so it should be an
/// `if`.
pub(super) fn when_without_result(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    // In a task, a parameter can hold a result, so only stages are checked.
    for stage in &subject.program.stages {
        let mut results: HashSet<u32> = stage.inherited.iter().map(|(slot, _)| *slot).collect();
        for stmt in stage.body.all() {
            match stmt {
                Stmt::Step(step) => results.extend(step.result.as_ref().map(|result| result.slot)),
                // K1006 already reports a constant condition.
                Stmt::When(choice)
                    if depends(&choice.cond)
                        && !choice.cond.slots().iter().any(|(slot, _)| results.contains(slot)) =>
                {
                    found.push(PlaybookProblem::WhenWithoutResult.at(choice.cond.span));
                }
                Stmt::Each(_) | Stmt::If(_) | Stmt::When(_) | Stmt::Parallel(_) | Stmt::Sequence(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {

    use expect_test::expect;

    use crate::tests::steps;

    #[test]
    fn a_constant_condition_is_reported() {
        steps(
            "if 1 == 2 { run command \"a\" on=local }\nif count(workers) > 3 { run command \"b\" on=local }\n\
             each node in workers where not true { drain }\neach node in workers where label(\"a\") == \"b\" { drain }",
            expect![[r#"
                3:4 `1 == 2` warning K1006 this condition is always true or always false
                    compare a parameter, a fact or the loop variable, or remove the condition
                5:28 `not true` warning K1006 this condition is always true or always false
                    compare a parameter, a fact or the loop variable, or remove the condition
                ok
            "#]],
        );
    }

    #[test]
    fn a_container_runtime_without_its_version_is_reported() {
        steps(
            "each node in workers where runtime != \"containerd\" { drain }\n\
             each node in workers where runtime in [\"containerd\", \"cri-o\"] { drain }\n\
             each node in workers where runtime in [\"containerd\", \"containerd://1.7.27\"] { drain }\n\
             each node in workers {\n \
             if node.runtime == \"containerd://1.7.27\" or node.runtime == \"\" { drain }\n}",
            expect![[r#"
                3:28 `runtime != "containerd"` warning K1006 `runtime` includes the version, so it never equals `containerd`
                    compare with the full value, such as `containerd://1.7.27`, or use `runtime_version`
                4:28 `runtime in ["containerd", "cri-o"]` warning K1006 `runtime` includes the version, so it never equals `containerd`
                    compare with the full value, such as `containerd://1.7.27`, or use `runtime_version`
                ok
            "#]],
        );
    }

    #[test]
    fn a_when_without_a_result_is_reported() {
        steps(
            "each node in workers {\nlet a = read command \"a\"\nwhen node.gpu > 0 { drain }\n\
             when node.gpu > 0 and a == \"x\" { uncordon }\n}",
            expect![[r#"
                5:6 `node.gpu > 0` warning K1020 this condition is known at plan time
                    use `if`, so that the plan contains only the steps that run
                ok
            "#]],
        );
    }
}
