//! Finds the brackets of a text before it is parsed, and hides quotes from the parser that would make it slow.

use std::borrow::Cow;

use crate::lexer::{TokenKind, first};

/// Finds the brackets that are neither in a string nor in a comment. If a quote is not closed on its line, also
/// finds the further quotes on this line.
pub(super) struct BracketScanner<'t> {
    text: &'t str,
    at: usize,
    /// The end of the last line with a quote that is not closed. All further quotes on this line are escaped, so
    /// none of them is closed either.
    open_line: usize,
}

impl<'t> BracketScanner<'t> {
    pub(super) fn new(text: &'t str) -> BracketScanner<'t> {
        BracketScanner { text, at: 0, open_line: 0 }
    }
}

impl Iterator for BracketScanner<'_> {
    /// The offset of a bracket or a quote, and the character itself.
    type Item = (usize, u8);

    fn next(&mut self) -> Option<(usize, u8)> {
        while let Some(&byte) = self.text.as_bytes().get(self.at) {
            let at = self.at;
            self.at += 1;
            match byte {
                b'(' | b')' | b'[' | b']' | b'{' | b'}' => return Some((at, byte)),
                b'"' if at < self.open_line => return Some((at, byte)),
                b'"' | b'#' => {
                    let rest = &self.text[at..];
                    let (kind, length) = first(rest, None);
                    // After a quote that is never closed, the rest of the text is not part of a string.
                    if kind != TokenKind::OpenText {
                        self.at = at + length;
                    } else if !rest.starts_with("\"\"\"") {
                        self.open_line = at + length;
                    }
                }
                _ => {}
            }
        }
        None
    }
}

/// Returns a text for the parser, with the same offsets. See [`hide`].
pub(super) fn parser_input(text: &str) -> Cow<'_, str> {
    let quotes: Vec<usize> =
        BracketScanner::new(text).filter(|(_, mark)| *mark == b'"').map(|(at, _)| at).collect();
    hide(text, &quotes)
}

/// Replaces the quotes that follow an unclosed quote on the same line. They start no string, but the parser would search
/// the rest of the line for the end of each. The new character is an apostrophe, which has no meaning in the grammar.
pub(super) fn hide<'t>(text: &'t str, quotes: &[usize]) -> Cow<'t, str> {
    if quotes.is_empty() {
        return Cow::Borrowed(text);
    }
    let mut bytes = text.as_bytes().to_vec();
    for at in quotes {
        bytes[*at] = b'\'';
    }
    Cow::Owned(String::from_utf8(bytes).expect("both characters have one byte"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_are_hidden_only_after_a_quote_that_is_not_closed() {
        let text = "f(\")\") \"]\\\"} # (\\\"\n{\"}\\\"\" }";
        let marks: Vec<(usize, char)> =
            BracketScanner::new(text).map(|(at, mark)| (at, char::from(mark))).collect();
        assert_eq!(marks, [(1, '('), (5, ')'), (8, ']'), (10, '"'), (11, '}'), (19, '{'), (26, '}')]);
        assert_eq!(parser_input(text), "f(\")\") \"]\\'} # (\\\"\n{\"}\\\"\" }");
        assert!(matches!(parser_input("x \"\\\"\" \"\"\"\n\"\" {}"), Cow::Borrowed(_)));
    }
}
