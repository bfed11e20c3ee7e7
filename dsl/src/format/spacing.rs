//! Decides where spaces are placed between the tokens of a line. Spaces are added or removed only where this
//! cannot change the meaning. All other spaces are kept.

use crate::lexer::{Token, TokenKind};

/// The kind of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LineRole {
    /// `use a, b`: can be broken after commas.
    Uses,
    /// `param name: type = value`
    Param,
    /// The head of a task. The `=` before a default has spaces around it.
    Task,
    /// `needs`, `ensures`, `follows`, `ends`: can be broken after commas.
    Claims,
    /// Any other clause of a native task.
    Clause,
    /// All other lines: can be broken before `name=value`.
    Plain,
}

/// Keywords of expressions. An operand follows them, not an argument.
const OPERATORS: [&str; 7] = ["not", "and", "or", "in", "where", "if", "when"];

/// Returns whether there is a space between two tokens of a line.
pub(super) fn needs_space(before: Token<'_>, token: Token<'_>, role: LineRole, depth: usize) -> bool {
    if matches!(before.text, "(" | "[") || matches!(token.text, ")" | "]" | "," | ";") {
        return false;
    }
    // These are the braces of a record. The braces of a block are written separately.
    match (before.text, token.text) {
        ("{", "}") | ("}", "." | "?") => return false,
        ("{", _) | (_, "}") => return true,
        (_, ":") => return false,
        (":", _) => return true,
        _ => {}
    }
    if matches!(before.text, "," | ";" | "}")
        || before.kind == TokenKind::Infix
        || token.kind == TokenKind::Infix
    {
        return true;
    }
    // At this depth, `=` starts a default value. Inside further brackets, it names an argument:
    // `hops(to=target)`.
    let declares = match role {
        LineRole::Param => depth == 0,
        LineRole::Task => depth == 1,
        LineRole::Uses | LineRole::Claims | LineRole::Clause | LineRole::Plain => false,
    };
    if declares && (before.text == "=" || token.text == "=") {
        return true;
    }
    let head = token.is("(") && role == LineRole::Task && depth == 0;
    let after_bracket = matches!(before.text, ")" | "]") && token.kind != TokenKind::Mark;
    let operand = token.kind == TokenKind::Text || matches!(token.text, "(" | "[" | "{");
    head || after_bracket || operand && OPERATORS.contains(&before.text) || token.space
}
