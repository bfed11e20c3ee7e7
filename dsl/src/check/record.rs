//! Checks record literals and puts their fields into the order of the type.

use indexmap::IndexMap;

use crate::ast;
use crate::messages::PlaybookProblem;
use crate::program::{Expr, ExprKind};
use crate::span::Span;
use crate::value::{Type, Value};

use super::expr::{CheckedExpr, ExprFrame, literal, none, value};
use super::{CheckResult, Checker, NameMeaning};

/// The checked fields of a record, with their names.
type CheckedFields = Vec<(String, Expr)>;

impl<'a> Checker<'a> {
    /// Checks a record. If `want` is a record type, it determines the fields and their order.
    pub(super) fn record(
        &mut self,
        frame: &ExprFrame<'a>,
        fields: &[(Span, ast::Expr)],
        span: Span,
        want: Option<&Type>,
    ) -> CheckedExpr {
        let wanted = match want.map(Type::bare) {
            Some(Type::Record(fields)) => Some(fields),
            _ => None,
        };

        let mut given: CheckedFields = Vec::with_capacity(fields.len());
        for (name, value) in fields {
            let text = self.text(*name).to_string();
            if given.iter().any(|(known, _)| *known == text) {
                return Err(PlaybookProblem::Duplicate { what: "field", name: &text }.at(*name));
            }
            let ty = match wanted {
                Some(wanted) => Some(self.field(wanted, *name)?),
                None => {
                    self.references.add(*name, NameMeaning::Field);
                    None
                }
            };
            given.push((text, self.expr(frame, value, ty.as_ref())?));
        }

        let ty = match wanted {
            Some(wanted) => {
                given = complete(given, wanted, span)?;
                Type::Record(wanted.clone())
            }
            None => Type::Record(given.iter().map(|(name, of)| (name.clone(), of.ty.clone())).collect()),
        };

        // A record of literals is a literal itself.
        let values: Option<IndexMap<String, Value>> =
            given.iter().map(|(name, of)| Some((name.clone(), value(of)?))).collect();
        Ok(match values {
            Some(values) => literal(Value::Record(values), ty, span),
            None => Expr { kind: ExprKind::Record(given), ty, span },
        })
    }
}

/// Puts the fields into the order of the type. Optional fields that are missing become `none`.
fn complete(mut given: CheckedFields, wanted: &[(String, Type)], span: Span) -> CheckResult<CheckedFields> {
    let mut all = Vec::with_capacity(wanted.len());
    for (name, ty) in wanted {
        all.push(match given.iter().position(|(known, _)| known == name) {
            Some(at) => given.swap_remove(at),
            None if matches!(ty, Type::Optional(_)) => (name.clone(), none(ty, span)),
            None => {
                return Err(PlaybookProblem::MissingField {
                    name,
                    ty: &ty.describe(),
                    example: &ty.example(),
                }
                .at(span));
            }
        });
    }
    Ok(all)
}
