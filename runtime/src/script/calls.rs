//! Finds the function calls of a script without running it. It reads the tokens, because `AST::walk` leaves out some
//! expressions, such as the value after `break`.

use std::collections::BTreeSet;
use std::sync::{LazyLock, mpsc};

use dsl::source::BadScript;
use rhai::{ASTNode, Expr, FnCallExpr, Position, Stmt, Token};

use super::sandbox::{self, Transcript};

/// The functions of Rhai and kup. Keywords such as `type_of` are not identifiers, and need no entry.
static KNOWN: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
    let engine = sandbox::engine(&Transcript::new(Vec::new()));
    BTreeSet::from_iter(engine.collect_fn_metadata(
        None,
        |function| Some(function.metadata.name.to_string()),
        true,
    ))
});

/// Returns the tokens of a script, or `None` if it cannot be parsed.
pub(super) fn tokens(text: &str) -> Option<Vec<(Token, Position)>> {
    let (sender, tokens) = mpsc::channel();
    let mut engine = sandbox::engine(&Transcript::new(Vec::new()));
    #[expect(deprecated, reason = "rhai uses this mark for interfaces that may change")]
    engine.set_strict_variables(false).on_parse_token(move |token, position, _| {
        let _ = sender.send((token.clone(), position));
        token
    });
    engine.compile(text).ok()?;
    Some(tokens.try_iter().collect())
}

/// Returns whether a script visibly ends with a condition, such as `errors < 5` or `return false`.
pub(super) fn returns_condition(text: &str) -> bool {
    let mut engine = sandbox::engine(&Transcript::new(Vec::new()));
    let Ok(ast) = engine.set_strict_variables(false).compile(text) else { return false };
    let returns_none = ast.clone_statements_only().walk(&mut |path: &[ASTNode]| {
        !matches!(path.last(), Some(ASTNode::Stmt(Stmt::Return(Some(value), ..))) if is_condition(value))
    });
    !returns_none || ends_with_condition(ast.statements())
}

fn ends_with_condition(statements: &[Stmt]) -> bool {
    match statements.last() {
        Some(Stmt::Expr(value)) => is_condition(value),
        Some(Stmt::FnCall(call, _)) => is_test(call),
        Some(Stmt::Block(block)) => ends_with_condition(block.statements()),
        Some(Stmt::If(flow, _)) => {
            [&flow.body, &flow.branch].iter().any(|block| ends_with_condition(block.statements()))
        }
        _ => false,
    }
}

fn is_condition(value: &Expr) -> bool {
    match value {
        Expr::BoolConstant(false, _) | Expr::And(..) | Expr::Or(..) => true,
        Expr::FnCall(call, _) | Expr::MethodCall(call, _) => is_test(call),
        Expr::Dot(chain, ..) | Expr::Index(chain, ..) => is_condition(&chain.rhs),
        Expr::Stmt(block) => ends_with_condition(block.statements()),
        _ => false,
    }
}

fn is_test(call: &FnCallExpr) -> bool {
    let name = call.name.as_str();
    ["==", "!=", "<", "<=", ">", ">=", "!", "contains", "is_empty", "starts_with", "ends_with", "all", "some"]
        .contains(&name)
}

/// The function names in a script.
#[derive(Default)]
pub(super) struct FunctionCalls {
    /// Each call, with its position.
    called: Vec<(String, Position)>,
    /// The script's own functions, and the map properties, which can hold one.
    defined: BTreeSet<String>,
}

impl FunctionCalls {
    /// Returns `None` if the script cannot be parsed.
    pub(super) fn of(text: &str) -> Option<FunctionCalls> {
        let mut calls = FunctionCalls::default();
        for pair in tokens(text)?.windows(2) {
            match (&pair[0].0, &pair[1].0) {
                (Token::Identifier(name), Token::LeftParen | Token::Unit) => {
                    calls.called.push((name.to_string(), pair[0].1));
                }
                (Token::Fn, Token::Identifier(name))
                | (Token::Identifier(name), Token::Colon | Token::Equals) => {
                    calls.defined.insert(name.to_string());
                }
                _ => {}
            }
        }
        Some(calls)
    }

    pub(super) fn has(&self, function: &str) -> bool {
        self.called.iter().any(|(name, _)| name == function)
    }

    /// Returns the calls of functions that exist for no argument types.
    pub(super) fn unknown(&self, text: &str) -> Vec<BadScript> {
        let mut found = Vec::new();
        for (name, at) in &self.called {
            if KNOWN.contains(name) || self.defined.contains(name) {
                continue;
            }
            let mut message = format!("unknown function `{name}`");
            if let Some(similar) = dsl::nearest(name, KNOWN.iter().map(String::as_str)) {
                message += &format!("; did you mean `{similar}`?");
            }
            found.push(BadScript { at: sandbox::byte(text, *at), message });
        }
        found
    }
}
