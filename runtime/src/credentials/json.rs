//! Finds the credentials in a line of JSON. Each one lies within a string, so masking keeps the JSON valid.

use super::names::{is_credential, is_literal};
use super::{Spans, positions};

/// Returns whether a line is a JSON document, or a string field of an indented one.
pub(super) fn is_json(line: &str) -> bool {
    let is_document = line.trim_start_matches('[').starts_with("{\"") && line.ends_with(['}', ']']);
    is_document
        || (line.starts_with('"') && line.contains("\": \"") && line.trim_end_matches(',').ends_with('"'))
}

pub(super) fn find(line: &str) -> Spans {
    let has_secret = line.contains(r#""kind":"Secret"#);
    let mut found = Spans::new();
    let mut is_in_data = false;
    // The three strings before the current one.
    let mut earlier = [""; 3];
    let mut done = 0;
    while let Some((start, end)) = next_string(line, done) {
        let (gap, string) = (line[done..start - 1].trim_ascii(), &line[start..end]);
        let name = match earlier {
            ["name", variable, "value"] => variable,
            [_, _, name] => name,
        };
        is_in_data |= has_secret && matches!(name, "data" | "stringData") && gap == ":{";
        is_in_data &= !gap.contains('}');

        let is_value = gap == ":" || (gap == "," && name.starts_with("--") && !string.starts_with('-'));
        if is_value && ((is_in_data && is_literal(string)) || is_credential(name, string)) {
            found.push(start..end);
        } else if string.len() >= 8 {
            let inner = in_string(&line[start - 1..=end], &positions);
            found.extend(inner.into_iter().map(|span| start + span.start..start + span.end));
        }

        earlier = [earlier[1], earlier[2], string];
        done = end + 1;
    }
    found
}

/// Searches the strings of a line, except for the names of fields.
pub(super) fn in_values(line: &str, search: &dyn Fn(&str) -> Spans) -> Spans {
    let mut found = Spans::new();
    let mut done = 0;
    while let Some((start, end)) = next_string(line, done) {
        done = end + 1;
        if !line[done..].starts_with(':') {
            let inner = in_string(&line[start - 1..=end], search);
            found.extend(inner.into_iter().map(|span| start + span.start..start + span.end));
        }
    }
    found
}

/// Returns where the content of the next string starts and ends.
fn next_string(line: &str, from: usize) -> Option<(usize, usize)> {
    let start = from + line[from..].find('"')? + 1;
    let mut end = start;
    loop {
        match line.as_bytes().get(end)? {
            b'"' => return Some((start, end)),
            b'\\' => end += 2,
            _ => end += 1,
        }
    }
}

/// Returns the credentials in a quoted string, as positions in its escaped content.
fn in_string(quoted: &str, search: &dyn Fn(&str) -> Spans) -> Spans {
    let escaped = &quoted[1..quoted.len() - 1];
    let decoded = if escaped.contains('\\') { serde_json::from_str::<String>(quoted).ok() } else { None };
    let Some(decoded) = decoded else { return search(escaped) };
    let spans = search(&decoded);
    if spans.is_empty() {
        return spans;
    }

    let mut offsets = Vec::with_capacity(decoded.len() + 1);
    let mut at = 0;
    for c in decoded.chars() {
        offsets.extend(std::iter::repeat_n(at, c.len_utf8()));
        at += match escaped.as_bytes()[at..] {
            [b'\\', b'u', ..] => 6 * c.len_utf16(),
            [b'\\', ..] => 2,
            _ => c.len_utf8(),
        };
    }
    offsets.push(at);
    spans.into_iter().map(|span| offsets[span.start]..offsets[span.end]).collect()
}
