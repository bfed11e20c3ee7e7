//! Describes mistakes in TOML files, and finds pasted characters in any file. A file can contain a password, so a message
//! about a mistake has its position, and never quotes a line or a value.

use std::ops::Range;

const BACKSLASH: &str =
    "in double quotes, a backslash starts an escape sequence; use single quotes, or write `\\\\`";

/// Describes a mistake in a TOML file, from the `span` and the `message` of the parser's error.
pub fn toml_mistake(text: &str, span: Option<Range<usize>>, message: &str) -> String {
    let Some(before) = span.and_then(|span| text.get(..span.start)) else { return without_value(message) };
    let start = before.rfind('\n').map_or(0, |at| at + 1);
    let (at, why) = match pasted_character(text[start..].lines().next().unwrap_or_default()) {
        Some((at, why)) => (start + at, why.to_string()),
        None if text.trim_start().starts_with('{') => (before.len(), "this is JSON, not TOML".to_string()),
        None if ["unicode value", "escape"].iter().any(|word| message.contains(word)) => {
            (before.len(), BACKSLASH.to_string())
        }
        None => (before.len(), without_value(message)),
    };
    let (line, column) = (before.matches('\n').count() + 1, text[start..at].chars().count() + 1);
    format!("line {line}, column {column}: {why}")
}

/// Finds a character that word processors and web pages insert. It is allowed in a string or a comment.
fn pasted_character(line: &str) -> Option<(usize, &'static str)> {
    const QUOTES: &str = "these are typographic quotes; use plain quotes: `\"`";
    let mut open = None;
    let mut is_escaped = false;
    let mut last_quote = None;
    for (at, c) in line.char_indices() {
        let is_typographic = is_typographic_quote(c);
        match open {
            Some(quote) if c == quote && !is_escaped => (open, last_quote) = (None, None),
            Some(_) if is_typographic => last_quote = Some((at, QUOTES)),
            Some(_) => {}
            None if c == '#' => break,
            None if matches!(c, '"' | '\'') => open = Some(c),
            None if is_typographic => return Some((at, QUOTES)),
            None if is_odd_space(c) => {
                return Some((at, "this character is not a plain space; replace it with one, or remove it"));
            }
            None => {}
        }
        is_escaped = open == Some('"') && c == '\\' && !is_escaped;
    }
    // The string has no end, so this quote was meant to close it.
    last_quote
}

/// Returns whether a character is a quote of a word processor.
pub(crate) fn is_typographic_quote(c: char) -> bool {
    matches!(c, '\u{2018}'..='\u{201f}' | '«' | '»')
}

/// Returns whether a character is invisible or looks like a plain space, such as a no-break space.
pub fn is_odd_space(c: char) -> bool {
    !c.is_ascii() && (c.is_whitespace() || "\u{ad}\u{200b}\u{2060}\u{feff}".contains(c))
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
    use super::*;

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
