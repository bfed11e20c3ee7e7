//! Warns about `{{ name }}` in a string: other tools replace it, but kup passes it on as it is.

use crate::messages::Problem;
use crate::program::{Expr, ExprKind};
use crate::span::Span;
use crate::value::Value;

use super::Checker;
use super::expr::Frame;

/// Words that Go templates use alone, such as in `kubectl -o go-template`.
const GO_WORDS: [&str; 4] = ["end", "else", "break", "continue"];

impl<'a> Checker<'a> {
    /// Checks the strings that are written in a step of the playbook. `args` also has the default values of the verb.
    pub(super) fn templates(&mut self, frame: &Frame<'a>, step: Span, args: &[Expr]) {
        for arg in args {
            arg.any(&mut |part| {
                let at = part.span;
                let is_written = at.file == step.file && step.start <= at.start && at.end <= step.end;
                if is_written && matches!(part.kind, ExprKind::Literal(Value::Text(_))) {
                    self.templates_in(frame, at);
                }
                false
            });
        }
    }

    /// Reports each `{{ name }}` in a string that names a variable, because kup would not replace it.
    fn templates_in(&mut self, frame: &Frame<'a>, string: Span) {
        let text = self.text(string);
        // A string with several lines has no `${ }`, so there is nothing to propose.
        if text.starts_with("\"\"\"") {
            return;
        }

        // Each piece follows a `{{`, which is at the offset `start`. `before` is the piece before it.
        let mut pieces = text.split("{{");
        let mut before = pieces.next().unwrap_or_default();
        let mut start = before.len();
        for piece in pieces {
            // The syntax of CI systems is `\${{ name }}`.
            let is_escaped = before.ends_with('$');
            if !is_escaped && let Some((inner, _)) = piece.split_once("}}") {
                let name = inner.trim();
                let place = string.range(start..start + inner.len() + "{{}}".len());
                let variable = self.variable(frame, name, place);
                // Do not propose `${name}` for a secret, because a string cannot contain one.
                if variable.is_some_and(|found| !found.ty.is_secret()) && !GO_WORDS.contains(&name) {
                    self.report(Problem::TemplateInString(name), place);
                }
            }
            before = piece;
            start += 2 + piece.len();
        }
    }
}
