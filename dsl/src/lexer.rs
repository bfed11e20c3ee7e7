//! Splits a text into tokens, even if it has syntax errors. The formatter and the editor features use them.
//! Unknown syntax is split into single characters. The grammar in `kup.pest` determines the meaning.

use std::borrow::Cow;
use std::ops::Range;

/// A token with the information about the white space before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Token<'t> {
    pub(crate) kind: TokenKind,
    /// The text as written.
    pub(crate) text: &'t str,
    /// The offset of the first byte.
    pub(crate) start: usize,
    /// The number of line breaks before the token, at most 2.
    pub(crate) breaks: u8,
    /// Whether there is white space before the token.
    pub(crate) space: bool,
    /// Whether the token is the first one on its line and is not indented.
    pub(crate) flush: bool,
}

/// The kind of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TokenKind {
    /// A word or a version.
    Word,
    /// Digits with a unit, or the shape of a cluster.
    Quantity,
    /// A string with its quotes, on one line or several.
    Text,
    /// A string without its closing quote. It ends at the end of the line, unless it starts with three quotes.
    OpenText,
    /// A comment, from `#` to the end of the line.
    Comment,
    /// An operator with spaces around it.
    Infix,
    /// Brackets, commas and all other characters.
    Mark,
}

impl Token<'_> {
    /// Returns whether the token is this mark or word.
    pub(crate) fn is(&self, text: &str) -> bool {
        self.kind != TokenKind::Text && self.text == text
    }

    /// Returns the offset after the last byte.
    pub(crate) fn end(&self) -> usize {
        self.start + self.text.len()
    }
}

/// Splits a part of a text into tokens. The offsets are relative to the start of the whole text.
pub(crate) fn tokens(text: &str, part: Range<usize>) -> Vec<Token<'_>> {
    let mut found: Vec<Token<'_>> = Vec::with_capacity(part.len() / 5);
    let bytes = text.as_bytes();
    let mut at = part.start;
    if text[part.clone()].starts_with('\u{feff}') {
        at += '\u{feff}'.len_utf8();
    }

    // These describe the white space before the next token.
    let mut breaks = 0u8;
    let mut space = true;
    let mut flush = true;
    while at < part.end {
        match bytes[at] {
            b'\n' => {
                breaks = (breaks + 1).min(2);
                space = true;
                flush = true;
                at += 1;
            }
            b' ' | b'\t' | b'\r' => {
                space = true;
                flush = false;
                at += 1;
            }
            _ => {
                let (kind, length) = first(&text[at..part.end], found.last());
                let written = &text[at..at + length];
                let text = match kind {
                    TokenKind::Comment => written.trim_end_matches([' ', '\t', '\r']),
                    _ => written,
                };
                found.push(Token { kind, text, start: at, breaks, space, flush });

                breaks = 0;
                space = false;
                flush = false;
                at += length;
            }
        }
    }
    found
}

/// Returns the kind and the length of the token at the start of a text. `before` is the previous token.
pub(crate) fn first(text: &str, before: Option<&Token<'_>>) -> (TokenKind, usize) {
    let bytes = text.as_bytes();
    let blank = |i: usize| bytes.get(i).is_none_or(|b| matches!(b, b' ' | b'\t' | b'\r' | b'\n'));
    match bytes[0] {
        b'#' => (TokenKind::Comment, text.find('\n').unwrap_or(text.len())),
        b'"' if text.starts_with("\"\"\"") => match text[3..].find("\"\"\"") {
            Some(end) => (TokenKind::Text, end + 6),
            None => (TokenKind::OpenText, text.len()),
        },
        b'"' => quoted(bytes),
        b'v' if bytes.get(1).is_some_and(u8::is_ascii_digit) => {
            let joins = |i: usize| matches!(bytes[i], b'.' | b'+') && alphanumeric(bytes, i + 1);
            (TokenKind::Word, length(bytes, |i| joins(i) || is_word_byte(bytes[i])))
        }
        b if b.is_ascii_alphabetic() => (TokenKind::Word, length(bytes, |i| is_word_byte(bytes[i]))),
        b if b.is_ascii_digit() => {
            if let Some(length) = shape(bytes) {
                return (TokenKind::Quantity, length);
            }
            let joins = |i: usize| bytes[i] == b'%' || bytes[i] == b'.' && alphanumeric(bytes, i + 1);
            (TokenKind::Quantity, length(bytes, |i| joins(i) || bytes[i].is_ascii_alphanumeric()))
        }
        b'=' | b'!' | b'<' | b'>' if bytes.get(1) == Some(&b'=') => (TokenKind::Infix, 2),
        b'<' | b'>' | b'|' | b'+' => (TokenKind::Infix, 1),
        b'-' if blank(1)
            && before.is_some_and(|b| b.kind != TokenKind::Mark || matches!(b.text, ")" | "]")) =>
        {
            (TokenKind::Infix, 1)
        }
        b'.' if text.starts_with("..") => (TokenKind::Mark, 2),
        _ => (TokenKind::Mark, text.chars().next().map_or(1, char::len_utf8)),
    }
}

/// Returns the length of the shape of a simulated cluster, such as `3+5@v1.33.4`.
fn shape(bytes: &[u8]) -> Option<usize> {
    let digits = |from: usize| (from..bytes.len()).find(|i| !bytes[*i].is_ascii_digit());
    let plus = digits(0).filter(|i| bytes[*i] == b'+')?;
    let at = digits(plus + 1).filter(|i| bytes[*i] == b'@')?;
    let joins = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'+');
    Some((at + 1..bytes.len()).find(|i| !joins(bytes[*i])).unwrap_or(bytes.len()))
}

/// Returns a text with `\n` for each line break, whatever the line ends of its file are.
pub(crate) fn plain_line_ends(text: &str) -> Cow<'_, str> {
    if !text.contains("\r\n") {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len());
    for line in text.split_inclusive('\n') {
        match line.strip_suffix("\r\n") {
            Some(line) => {
                // A file that was converted twice has two `\r`.
                out.push_str(line.trim_end_matches('\r'));
                out.push('\n');
            }
            None => out.push_str(line),
        }
    }
    Cow::Owned(out)
}

/// Returns the lines of a `"""` string without their common indentation. Empty lines do not count for it.
pub(crate) fn unindented_lines(body: &str) -> impl Iterator<Item = &str> {
    let indent = |line: &str| line.len() - line.trim_start_matches([' ', '\t']).len();
    let common = body.lines().filter(|line| !line.trim().is_empty()).map(indent).min().unwrap_or(0);
    body.split('\n').map(move |line| &line[common.min(indent(line))..])
}

/// Returns whether a word begins like a version.
pub(crate) fn is_version(word: &str) -> bool {
    matches!(word.as_bytes(), [b'v', b'0'..=b'9', ..])
}

fn is_word_byte(b: u8) -> bool {
    b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-')
}

fn alphanumeric(bytes: &[u8], i: usize) -> bool {
    bytes.get(i).is_some_and(u8::is_ascii_alphanumeric)
}

/// Returns the length of the token that starts at the first byte.
fn length(bytes: &[u8], joins: impl Fn(usize) -> bool) -> usize {
    (1..bytes.len()).find(|i| !joins(*i)).unwrap_or(bytes.len())
}

/// Returns the kind and the length of a string on one line.
fn quoted(bytes: &[u8]) -> (TokenKind, usize) {
    let mut at = 1;
    while at < bytes.len() {
        match bytes[at] {
            b'"' => return (TokenKind::Text, at + 1),
            b'\n' => return (TokenKind::OpenText, at),
            b'\\' if bytes.get(at + 1).is_some_and(|b| *b != b'\n') => at += 2,
            _ => at += 1,
        }
    }
    (TokenKind::OpenText, bytes.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(text: &str) -> Vec<&str> {
        tokens(text, 0..text.len()).iter().map(|t| t.text).collect()
    }

    #[test]
    fn tokens_are_those_of_the_grammar() {
        assert_eq!(split("a-b==v1.34.2+k3s - c"), ["a-b", "==", "v1.34.2+k3s", "-", "c"]);
        assert_eq!(split("retry 3 backoff 2.5s..1m"), ["retry", "3", "backoff", "2.5s", "..", "1m"]);
        assert_eq!(split("use std/etcd,./x-y"), ["use", "std", "/", "etcd", ",", ".", "/", "x-y"]);
        assert_eq!(split("sim(3+5@v1.33.4) 3+5"), ["sim", "(", "3+5@v1.33.4", ")", "3", "+", "5"]);
        assert_eq!(split(r#"say "a \" # b" # why  "#), ["say", r#""a \" # b""#, "# why"]);
        assert_eq!(split("x \"\"\"a\n\"b\" # c\"\"\" y"), ["x", "\"\"\"a\n\"b\" # c\"\"\"", "y"]);
        assert_eq!(split("\u{feff}üb"), ["ü", "b"]);
    }

    #[test]
    fn a_string_without_its_closing_quote_ends_with_the_line() {
        let text = "x \"a\n😀 \"\"\"b\nc";
        let found: Vec<_> = tokens(text, 0..text.len()).iter().map(|t| (t.kind, t.text)).collect();
        let open = |text| (TokenKind::OpenText, text);
        assert_eq!(found, [(TokenKind::Word, "x"), open("\"a"), (TokenKind::Mark, "😀"), open("\"\"\"b\nc")]);
    }

    #[test]
    fn line_ends_become_plain_and_other_carriage_returns_stay() {
        assert_eq!(plain_line_ends("a\r\n\r\nb\r\r\nc\nd\re\r"), "a\n\nb\nc\nd\re\r");
        assert!(matches!(plain_line_ends("a\nb\rc"), Cow::Borrowed("a\nb\rc")));
    }

    #[test]
    fn line_breaks_before_a_token_are_counted_up_to_two() {
        let text = "a b\nc\n\n \n\nd";
        let breaks: Vec<u8> = tokens(text, 0..text.len()).iter().map(|t| t.breaks).collect();
        assert_eq!(breaks, [0, 0, 1, 2]);
    }
}
