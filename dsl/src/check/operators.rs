//! Checks the operators of expressions. The type of one side can decide what a bare word on the other side means.

use super::expr::{CheckedExpr, ExprFrame, fit, wrong};
use super::{CheckResult, Checker};
use crate::ast;
use crate::messages::PlaybookProblem;
use crate::program::{Expr, ExprKind, Op};
use crate::span::Span;
use crate::value::Type;
use crate::vocabulary::fact;

/// The operands of an operator.
type Operands = CheckResult<(Expr, Expr)>;

impl<'a> Checker<'a> {
    pub(super) fn binary(
        &mut self,
        frame: &ExprFrame<'a>,
        op: Op,
        [left, right]: [&ast::Expr; 2],
        span: Span,
    ) -> CheckedExpr {
        let (left, right) = if matches!(op, Op::And | Op::Or) {
            let (left, right) = (self.boolean(frame, left), self.boolean(frame, right));
            self.both(left, right)?
        } else if op == Op::In {
            self.element_and_set(frame, left, right)?
        } else {
            self.hidden_by_fact(frame, left, right).map_or_else(|| self.sides(frame, left, right), Err)?
        };
        let Some(ty) = op.result(left.ty.bare(), right.ty.bare()) else {
            let is_kernel = matches!(&left.kind, ExprKind::Fact(_, fact) if fact == "kernel");
            let (left, right) = (&left.ty.describe(), &right.ty.describe());
            let problem = PlaybookProblem::WrongOperands { op: op.sign(), left, right }.at(span);
            if is_kernel {
                return Err(problem.only_hint(
                    "`kernel` is a string; use `kernel_version` to compare with a version like `v5.13`",
                ));
            }
            return Err(problem);
        };
        Ok(Expr { kind: ExprKind::Binary(op, Box::new(left), Box::new(right)), ty, span })
    }

    /// Checks both sides of `in`.
    fn element_and_set(&mut self, frame: &ExprFrame<'a>, left: &ast::Expr, right: &ast::Expr) -> Operands {
        let whole = self.text(right.span);
        let is_text = fact(whole.rsplit('.').next().unwrap_or(whole)) == Some(Type::Text)
            || self.variable(frame, whole, right.span).is_some_and(|variable| variable.ty == Type::Text);
        let right = match self.set_or_list(frame, right) {
            Err(_) if is_text => {
                let hint =
                    format!("to test for a substring, write `contains({whole}, {})`", self.text(left.span));
                return Err(PlaybookProblem::NotASet(&Type::Text.describe()).at(right.span).hint(hint));
            }
            right => right?,
        };
        let of = if let Type::List(of) = &right.ty { of } else { &Type::Node };
        // In a `where`, a node can also be given by its name.
        let want = Some(of).filter(|of| !(frame.it && **of == Type::Node));
        let left = self.expr(frame, left, want)?;
        if want.is_none() && !matches!(left.ty, Type::Node | Type::Text) {
            return Err(wrong(&Type::Node, &left.ty, left.span));
        }
        Ok((left, right))
    }

    /// Checks a set or a list. Here, the name of a set means the set, even if there is a fact with the same name.
    pub(super) fn set_or_list(&mut self, frame: &ExprFrame<'a>, written: &ast::Expr) -> CheckedExpr {
        let is_list_fact = matches!(fact(self.text(written.span)), Some(Type::List(_)));
        let expr = self.expr(&ExprFrame { it: frame.it && is_list_fact, ..frame.clone() }, written, None)?;
        match &expr.ty {
            Type::Nodes | Type::List(_) => Ok(expr),
            other => Err(PlaybookProblem::NotASet(&other.describe()).at(expr.span)),
        }
    }

    /// Checks both sides of an operator. The type of one side determines the meaning of a bare word on the
    /// other side.
    fn sides(&mut self, frame: &ExprFrame<'a>, left: &ast::Expr, right: &ast::Expr) -> Operands {
        let (left, right) = match self.expr(frame, left, None) {
            Ok(left) => {
                let right = self.right_side(frame, &left, right)?;
                (left, right)
            }
            // The left side can be a bare word that needs the type of the right side.
            Err(problem) => match self.expr(frame, right, None) {
                // The first attempt did not know the possible members. Only a word is checked twice, because a chain
                // of comparisons would take exponential time.
                Ok(right) if is_word(left) && matches!(right.ty.bare(), Type::Word(_)) => {
                    (self.expr(frame, left, Some(&right.ty))?, right)
                }
                // Check the word again as a string, so that the hint proposes quotes.
                Ok(right) if is_word(left) && is_like_text(&right) => {
                    (self.expr(frame, left, Some(&Type::Text))?, right)
                }
                Ok(_) => return Err(problem),
                Err(other) => return self.both(Err(problem), Err(other)),
            },
        };

        // Convert both sides to the less specific type: a version is compared with a minor version by its
        // minor version, and a node with a string by its name.
        let to = match (left.ty.bare(), right.ty.bare()) {
            (Type::Version, Type::Minor) | (Type::Minor, Type::Version) => Type::Minor,
            (Type::Text, Type::Path | Type::Node) | (Type::Path | Type::Node, Type::Text) => Type::Text,
            _ => return Ok((left, right)),
        };
        Ok((fit(left, &to)?, fit(right, &to)?))
    }

    /// Checks the right side of an operator. The type of the left side determines the meaning of its words and record fields.
    fn right_side(&mut self, frame: &ExprFrame<'a>, left: &Expr, right: &ast::Expr) -> CheckedExpr {
        let is_none = matches!(right.kind, ast::ExprKind::Word) && self.text(right.span) == "none";
        let want = match (&left.ty, left.ty.bare()) {
            (Type::Optional(_), _) if is_none => Some(&left.ty),
            (_, Type::Word(_) | Type::Record(_)) => Some(&left.ty),
            _ => None,
        };

        match self.expr(frame, right, want) {
            // Check the word again as a string, so that the hint proposes quotes.
            Err(_) if is_word(right) && is_like_text(left) => self.expr(frame, right, Some(&Type::Text)),
            checked => checked,
        }
    }
}

/// Returns whether an unknown word that is compared with this value is probably a string without its quotes. Next to a
/// literal, it is probably the name of a missing parameter.
fn is_like_text(value: &Expr) -> bool {
    let is_literal = matches!(value.kind, ExprKind::Literal(_));
    !is_literal && matches!(value.ty.bare(), Type::Text | Type::Path | Type::Node)
}

/// Returns whether an expression is a word without quotes. A version counts as one.
fn is_word(written: &ast::Expr) -> bool {
    matches!(written.kind, ast::ExprKind::Word | ast::ExprKind::Version)
}

impl Op {
    /// Returns the type of the result, or `None` if the operator does not accept these types.
    fn result(self, left: &Type, right: &Type) -> Option<Type> {
        let ordered = [Type::Number, Type::Duration, Type::Size, Type::Share, Type::Version, Type::Minor];
        match (self, left, right) {
            // Secrets cannot be compared, because the result would reveal information about them.
            _ if left.is_secret() || right.is_secret() => None,
            (Op::And | Op::Or | Op::In, ..) | (Op::Eq | Op::Ne, Type::Word(_), Type::Word(_)) => {
                Some(Type::Bool)
            }
            (Op::Add | Op::Sub, Type::Nodes, Type::Nodes | Type::Node)
            | (Op::Add, Type::Node, Type::Nodes | Type::Node) => Some(Type::Nodes),
            _ if left != right => None,
            (Op::Add | Op::Sub, ..) => {
                matches!(left, Type::Number | Type::Duration | Type::Size).then(|| left.clone())
            }
            (Op::Eq | Op::Ne, ..) => Some(Type::Bool),
            (Op::Lt | Op::Le | Op::Gt | Op::Ge, ..) => ordered.contains(left).then_some(Type::Bool),
        }
    }
}
