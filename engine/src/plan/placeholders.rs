//! Placeholders in the texts of hooks, for values that are known only when the event happens, such as the reason of a failure.

use dsl::value::Value;

use crate::shell_template::ShellTemplate;
use crate::text::with_texts;

/// The delimiter around the name of a placeholder. No playbook text contains it.
const MARK: char = '\u{fdd0}';

pub(super) fn mark(name: &str) -> String {
    format!("{MARK}{name}{MARK}")
}

/// Replaces the placeholders in a value.
pub fn fill(value: &Value, with: &[(&str, &str)]) -> Value {
    let replace = |text: String, (name, is): &(&str, &str)| text.replace(&mark(name), is);
    with_texts(value.clone(), &|text| with.iter().fold(text, replace))
}

/// Replaces the placeholders in a shell command line. The inserted values are untrusted, so they are quoted
/// as their place requires.
pub fn fill_line(value: &Value, with: &[(&str, &str)]) -> Result<Value, String> {
    let Value::Text(text) = value else { return Ok(fill(value, with)) };
    let mut line = ShellTemplate::default();
    // Delimiters come in pairs, so every second part is the name of a placeholder.
    for (i, part) in text.split(MARK).enumerate() {
        match with.iter().find(|(name, _)| i % 2 == 1 && *name == part) {
            Some((_, is)) => line.push_value(is)?,
            None => line.push_text(part),
        }
    }
    Ok(Value::Text(line.into_text()))
}

/// Returns a text for display, with placeholders written like `<reason>`.
pub(super) fn unmarked(text: &str) -> String {
    // Quoted text contains the delimiter in its escaped form.
    let text = text.replace(&MARK.escape_debug().to_string(), &MARK.to_string());
    let brackets = [""].into_iter().chain(["<", ">"].into_iter().cycle());
    brackets.zip(text.split(MARK)).flat_map(|(bracket, part)| [bracket, part]).collect()
}
