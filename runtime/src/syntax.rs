//! The code that the parsers of all YAML and TOML files share. Each of these files can contain a password, so a
//! message about a mistake has its position, and never quotes a line or a value.

use std::ops::Range;

use serde_json::Value as Json;
use serde_saphyr::{Error, Options};

/// A character for private use. After a number, it makes the parser read a text.
const NO_NUMBER: char = '\u{10fffd}';

/// The stack for the YAML parser, in bytes. Each level of a document can take more than 20 KB, depending on the build, and
/// most threads have only 2 MiB.
const STACK: usize = 6 << 20;

/// Parses all YAML documents in a text. As in kubectl, a word such as the commit `12e4567` is a text, because it is too
/// large for a number. The text of an error can quote the file, so only print its position.
pub fn yaml(text: &str, options: Options) -> Result<Vec<Json>, Box<Error>> {
    let parse = |text: &str| {
        let read = || serde_saphyr::from_multiple_with_options::<Json>(text, options.clone());
        stacker::maybe_grow(STACK, STACK, read).map_err(Box::new)
    };
    match parse(text) {
        Err(error) if matches!(cause(&error), Error::NonFiniteFloat { .. }) && !text.contains(NO_NUMBER) => {
            Ok(parse(&mark_huge_numbers(text))?.into_iter().map(without_marks).collect())
        }
        parsed => parsed,
    }
}

/// Returns the innermost error of the YAML parser.
pub fn cause(error: &Error) -> &Error {
    match error.without_snippet() {
        Error::AliasError { error, .. } => cause(error),
        error => error,
    }
}

fn mark_huge_numbers(text: &str) -> String {
    let is_outside = |c: char| !c.is_alphanumeric() && !"._+-".contains(c);
    let mut marked = String::with_capacity(text.len());
    for piece in text.split_inclusive(is_outside) {
        let word = piece.trim_end_matches(is_outside);
        marked.push_str(word);
        if word.ends_with(|c: char| c.is_ascii_digit()) && word.parse::<f64>().is_ok_and(f64::is_infinite) {
            marked.push(NO_NUMBER);
        }
        marked.push_str(&piece[word.len()..]);
    }
    marked
}

fn without_marks(value: Json) -> Json {
    let field = |(key, value): (String, Json)| (key.replace(NO_NUMBER, ""), without_marks(value));
    match value {
        Json::String(text) => Json::String(text.replace(NO_NUMBER, "")),
        Json::Array(items) => items.into_iter().map(without_marks).collect(),
        Json::Object(fields) => Json::Object(fields.into_iter().map(field).collect()),
        other => other,
    }
}

/// Describes a mistake in a TOML file, from the `span` and the `message` of the parser's error.
pub fn toml_mistake(text: &str, span: Option<Range<usize>>, message: &str) -> String {
    let Some(before) = span.and_then(|span| text.get(..span.start)) else { return without_value(message) };
    let start = before.rfind('\n').map_or(0, |at| at + 1);
    let (at, why) = match pasted_character(text[start..].lines().next().unwrap_or_default()) {
        Some((at, why)) => (start + at, why.to_string()),
        None if text.trim_start().starts_with('{') => (before.len(), "this is JSON, not TOML".to_string()),
        None => (before.len(), without_value(message)),
    };
    let (line, column) = (before.matches('\n').count() + 1, text[start..at].chars().count() + 1);
    format!("line {line}, column {column}: {why}")
}

/// Finds a character that word processors and web pages insert. It is allowed in a string or a comment.
fn pasted_character(line: &str) -> Option<(usize, &'static str)> {
    const QUOTES: &str = "these are typographic quotes; write plain quotes: `\"`";
    let (mut open, mut is_escaped, mut last_quote) = (None, false, None);
    for (at, c) in line.char_indices() {
        let is_typographic = matches!(c, '\u{2018}'..='\u{201f}' | '«' | '»');
        match open {
            Some(quote) if c == quote && !is_escaped => (open, last_quote) = (None, None),
            Some(_) if is_typographic => last_quote = Some((at, QUOTES)),
            Some(_) => {}
            None if c == '#' => break,
            None if matches!(c, '"' | '\'') => open = Some(c),
            None if is_typographic => return Some((at, QUOTES)),
            None if !c.is_ascii() && (c.is_whitespace() || "\u{ad}\u{200b}\u{2060}\u{feff}".contains(c)) => {
                return Some((at, "this character is not a plain space; write a plain space, or remove it"));
            }
            None => {}
        }
        is_escaped = open == Some('"') && c == '\\' && !is_escaped;
    }
    // The string has no end, so this quote was meant to close it.
    last_quote
}

/// Removes the value from a message of serde such as `invalid type: string "abc", expected a map`.
fn without_value(message: &str) -> String {
    let is_about_value = ["invalid type: ", "invalid value: "].iter().any(|start| message.starts_with(start));
    match message.rsplit_once(", expected ").filter(|_| is_about_value) {
        Some((found, expected)) => {
            format!("{}, expected {expected}", found.split(['"', '`']).next().unwrap_or_default().trim_end())
        }
        None => message.trim_end().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_number_that_is_too_large_is_a_text() {
        let text = "a: 12e4567 # 12e4567\n9e999: [-1e400, 1e3, \"12e4567\"]\nb: |\n  x 12e4567\nc: &c 5E888\nd: *c\n";
        let expected = json!({
            "a": "12e4567", "9e999": ["-1e400", 1000.0, "12e4567"], "b": "x 12e4567\n", "c": "5E888", "d": "5E888",
        });
        assert_eq!(yaml(text, Options::default()).unwrap(), [expected]);
        assert!(yaml("a: .inf", Options::default()).is_err());
    }

    #[test]
    fn a_pasted_character_counts_only_outside_of_strings_and_comments() {
        for (line, column) in [
            ("a = “b”", Some(4)),
            ("a =\u{a0}1", Some(3)),
            ("a = \"b”", Some(6)),
            ("a = \"\\\"“b”\u{a0}\" x", None),
            ("a = b # “b”", None),
        ] {
            assert_eq!(pasted_character(line).map(|(at, _)| at), column, "{line}");
        }
    }

    #[test]
    fn a_mistake_has_its_position_but_no_value() {
        let message = "invalid type: string \"a, expected b\", expected a map";
        let mistake = toml_mistake("a = 1\nü = \"a, expected b\"", Some(11..26), message);
        assert_eq!(mistake, "line 2, column 5: invalid type: string, expected a map");
    }
}
