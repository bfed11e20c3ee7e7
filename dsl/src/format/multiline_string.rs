//! Changes the indentation of multi-line strings to match their step. The value stays the same, because the
//! parser removes the common indentation.

use std::borrow::Cow;

use crate::lexer::{plain_line_ends, unindented_lines};

/// Formats a `"""` string for a line with the given indentation.
pub(super) fn indented(text: &str, indent: usize) -> Cow<'_, str> {
    let text = plain_line_ends(text);
    let body = text.strip_prefix("\"\"\"\n").and_then(|t| t.strip_suffix("\"\"\""));
    let Some(body) = body.filter(|body| !body.trim().is_empty()) else { return text };
    let mut out = String::with_capacity(text.len() + 16);
    out.push_str("\"\"\"\n");
    let mut lines = unindented_lines(body).peekable();
    while let Some(line) = lines.next() {
        let is_last = lines.peek().is_none();
        if !line.is_empty() {
            out.extend(std::iter::repeat_n(' ', indent + 2));
        } else if is_last {
            out.extend(std::iter::repeat_n(' ', indent));
        }
        out.push_str(line);
        if !is_last {
            out.push('\n');
        }
    }
    out.push_str("\"\"\"");
    Cow::Owned(out)
}

#[cfg(test)]
mod tests {
    use super::indented;

    #[test]
    fn a_string_is_indented_with_its_step() {
        let text = "\"\"\"\n        a\n\n          b\n  \"\"\"";
        assert_eq!(indented(text, 2), "\"\"\"\n    a\n\n      b\n  \"\"\"");
        assert_eq!(indented("\"\"\"as it is\n  b\"\"\"", 2), "\"\"\"as it is\n  b\"\"\"");
        assert_eq!(indented("\"\"\"\n a\n b\"\"\"", 4), "\"\"\"\n      a\n      b\"\"\"");
    }

    #[test]
    fn windows_line_ends_are_removed() {
        assert_eq!(indented("\"\"\"\r\n a\r\n\r\n b\r\n\"\"\"", 2), "\"\"\"\n    a\n\n    b\n  \"\"\"");
        assert_eq!(indented("\"\"\"a\r\nb\"\"\"", 2), "\"\"\"a\nb\"\"\"");
    }
}
