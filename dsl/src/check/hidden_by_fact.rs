//! Finds variables that a `where` cannot access, because the nodes have a fact with the same name.

use crate::ast::{Expr, ExprKind};
use crate::diagnostic::Diagnostic;
use crate::messages::PlaybookProblem;
use crate::span::Span;
use crate::vocabulary::{LATER_FACTS, fact};

use super::Checker;
use super::expr::ExprFrame;

impl<'a> Checker<'a> {
    /// In a `where`, a bare name is the fact of the node. `zone == zone` compares it with itself, although a
    /// parameter or a loop variable `zone` is meant on one side; so do `zone == "${zone}"` and `label("rack") == zone`.
    pub(super) fn hidden_by_fact(
        &self,
        frame: &ExprFrame<'a>,
        left: &Expr,
        right: &Expr,
    ) -> Option<Diagnostic> {
        if !frame.it {
            return None;
        }
        let word = |side: &Expr| matches!(side.kind, ExprKind::Word).then(|| self.text(side.span));
        // The value can only be meant for a comparison with a parameter or a loop variable.
        let wants_value = |side: &Expr, name: &str| match side.kind {
            ExprKind::Word => word(side) == Some(name),
            ExprKind::Call(..) => true,
            _ => false,
        };
        let hides = |side: &Expr, other: &Expr| {
            mentioned(side).into_iter().find(|span| {
                let name = self.text(*span);
                fact(name).is_some()
                    && !LATER_FACTS.contains(&name)
                    && self.variable(frame, name, *span).is_some()
                    && wants_value(other, name)
            })
        };
        let span = hides(right, left).or_else(|| hides(left, right))?;
        Some(PlaybookProblem::HiddenByFact(self.text(span)).at(span))
    }
}

/// Returns the names whose value an expression has, also as a part of a text.
fn mentioned(expr: &Expr) -> Vec<Span> {
    match &expr.kind {
        ExprKind::Word => vec![expr.span],
        ExprKind::Interpolated(parts) => parts.iter().flat_map(mentioned).collect(),
        _ => Vec::new(),
    }
}
