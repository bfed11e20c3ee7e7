//! Inserts calls into a script where Rhai has no function to replace. All lines keep their numbers.
//!
//! ```text
//! x == ()                 x == kup_missing()               only this `()` can be compared with a number
//! labels["a"] ?? "b"      labels.kup_get("a") ?? "b"       a missing key is an error, unless the script tests for it
//! switch x { 0 => .. }    switch kup_case(0, x) { .. }     the cases are compared as with `==`
//! ```

use std::ops::Range;

use rhai::{Dynamic, Engine, NativeCallContext, Position, Token};

use super::compare::{MissingLiteral, matching_case};
use super::{calls, sandbox};

/// The bytes to replace, and their replacement.
type SourceEdit = (Range<usize>, String);

/// The inside of a pair of brackets of any kind.
#[derive(Default)]
struct BracketGroup {
    /// The index of the opening token.
    open: usize,
    /// The indexes of the `switch` keywords whose block has not ended.
    switches: Vec<usize>,
    /// Whether it is the block of a `switch`.
    has_arms: bool,
    cases: Vec<Dynamic>,
}

struct Tokens<'t> {
    text: &'t str,
    all: Vec<(Token, Position)>,
}

/// Returns the text to run, and registers the functions that it calls.
pub(super) fn rewritten(text: &str, engine: &mut Engine) -> String {
    let tokens = Tokens { text, all: calls::tokens(text).unwrap_or_default() };
    let (mut edits, switches) = tokens.edits();

    engine.register_fn("kup_missing", || MissingLiteral);
    engine.register_fn("kup_get", |cx: NativeCallContext, of: Dynamic, key: Dynamic| {
        cx.call_native_fn::<Dynamic>("get", (of, key))
    });
    engine.register_fn("kup_case", move |switch: i64, value: Dynamic| {
        matching_case(value, switches.get(switch as usize).map_or(&[][..], Vec::as_slice))
    });

    let mut text = text.to_string();
    edits.sort_by_key(|(bytes, _)| (bytes.start, bytes.end));
    for (bytes, replacement) in edits.into_iter().rev() {
        text.replace_range(bytes, &replacement);
    }
    text
}

impl Tokens<'_> {
    /// Returns the edits, and the cases of each `switch`.
    fn edits(&self) -> (Vec<SourceEdit>, Vec<Vec<Dynamic>>) {
        let mut edits = Vec::new();
        let mut switches = Vec::new();
        let mut outer = Vec::new();
        let mut group = BracketGroup::default();
        for (i, (token, _)) in self.all.iter().enumerate() {
            group.cases.extend(self.case(i));
            match token {
                Token::LeftBrace
                | Token::MapStart
                | Token::LeftParen
                | Token::LeftBracket
                | Token::QuestionBracket => {
                    outer.push(std::mem::replace(
                        &mut group,
                        BracketGroup { open: i, ..BracketGroup::default() },
                    ));
                }
                Token::RightBrace | Token::RightParen | Token::RightBracket => {
                    let inner = std::mem::replace(&mut group, outer.pop().unwrap_or_default());
                    if let Some(keyword) = group.switches.pop_if(|_| inner.has_arms) {
                        edits.push(self.edit(
                            keyword,
                            "switch".len(),
                            format!("switch kup_case({}, ", switches.len()),
                        ));
                        edits.push(self.edit(inner.open, 0, ")"));
                        switches.push(inner.cases);
                    } else if *token == Token::RightBracket && self.is_tested(i) {
                        edits.extend(self.optional_index(inner.open, i).into_iter().flatten());
                    }
                }
                Token::Switch => group.switches.push(i),
                Token::DoubleArrow => group.has_arms = true,
                Token::Identifier(name)
                    if matches!(self.before(i), Token::Period | Token::Elvis) && self.is_tested(i) =>
                {
                    edits.push(self.edit(i, name.len(), format!("kup_get(\"{name}\")")));
                }
                Token::Unit if self.is_compared_unit(i) => edits.push(self.edit(i, 0, " kup_missing")),
                _ => {}
            }
        }
        (edits, switches)
    }

    fn at(&self, i: usize) -> &Token {
        self.all.get(i).map_or(&Token::EOF, |(token, _)| token)
    }

    fn before(&self, i: usize) -> &Token {
        self.at(i.wrapping_sub(1))
    }

    fn edit(&self, i: usize, length: usize, replacement: impl Into<String>) -> SourceEdit {
        let start = sandbox::byte(self.text, self.all[i].1);
        (start..start + length, replacement.into())
    }

    /// Returns whether `??`, `== ()` or `!= ()` follows a token.
    fn is_tested(&self, i: usize) -> bool {
        matches!(
            (self.at(i + 1), self.at(i + 2)),
            (Token::DoubleQuestion, _) | (Token::EqualsTo | Token::NotEqualsTo, Token::Unit)
        )
    }

    /// Returns whether a `()` is an operand of `==` or `!=`, and not the end of a call.
    fn is_compared_unit(&self, i: usize) -> bool {
        let is_call = matches!(self.before(i), Token::Identifier(_) | Token::Reserved(_));
        let is_equality = |token: &Token| matches!(token, Token::EqualsTo | Token::NotEqualsTo);
        !is_call && (is_equality(self.before(i)) || is_equality(self.at(i + 1)))
    }

    /// Turns the brackets of an index into a call. Those of an array literal stay.
    fn optional_index(&self, open: usize, close: usize) -> Option<[SourceEdit; 2]> {
        let call = match (self.before(open), self.at(open)) {
            (_, Token::QuestionBracket) => self.edit(open, 2, "?.kup_get("),
            (Token::Identifier(_) | Token::RightParen | Token::RightBracket | Token::Unit, _) => {
                self.edit(open, 1, ".kup_get(")
            }
            _ => return None,
        };
        Some([call, self.edit(close, 1, ")")])
    }

    /// Returns the value of a literal that is placed like a case of a `switch`, or like the start of a range in one.
    fn case(&self, i: usize) -> Option<Dynamic> {
        let starts =
            matches!(self.before(i), Token::LeftBrace | Token::RightBrace | Token::Comma | Token::Pipe);
        let ends = matches!(
            self.at(i + 1),
            Token::DoubleArrow | Token::Pipe | Token::If | Token::ExclusiveRange | Token::InclusiveRange
        );
        match self.at(i) {
            _ if !(starts && ends) => None,
            Token::IntegerConstant(n) => Some((*n).into()),
            Token::FloatConstant(n) => Some((*n.0).into()),
            Token::StringConstant(text) => Some(text.to_string().into()),
            Token::CharConstant(c) => Some((*c).into()),
            Token::True => Some(true.into()),
            Token::False => Some(false.into()),
            Token::Unit => Some(Dynamic::UNIT),
            _ => None,
        }
    }
}
