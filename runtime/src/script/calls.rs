//! Finds the function calls of a script without running it. It reads the tokens, because `AST::walk` leaves out some
//! expressions, such as the value after `break`.

use std::collections::BTreeSet;
use std::sync::{LazyLock, mpsc};

use dsl::source::BadScript;
use rhai::{Position, Token};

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

/// The function names in a script.
#[derive(Default)]
pub(super) struct Calls {
    /// Each call, with its position.
    called: Vec<(String, Position)>,
    /// The script's own functions, and the map properties, which can hold one.
    defined: BTreeSet<String>,
}

impl Calls {
    /// Returns `None` if the script cannot be parsed.
    pub(super) fn of(text: &str) -> Option<Calls> {
        let (sender, tokens) = mpsc::channel();
        let mut engine = sandbox::engine(&Transcript::new(Vec::new()));
        #[expect(deprecated, reason = "rhai uses this mark for interfaces that may change")]
        engine.set_strict_variables(false).on_parse_token(move |token, position, _| {
            let _ = sender.send((token.clone(), position));
            token
        });
        engine.compile(text).ok()?;

        let mut calls = Calls::default();
        for pair in Vec::from_iter(tokens.try_iter()).windows(2) {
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
