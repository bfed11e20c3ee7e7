//! Types that can be used as texts, the texts in values, and words for a shell.

use dsl::value::Value;

/// Lets a type be made from a `&str`, and be used as the text in one of its fields.
macro_rules! like_text {
    ($name:ident, $field:ident) => {
        impl From<&str> for $name {
            fn from(text: &str) -> $name {
                text.to_string().into()
            }
        }

        impl std::ops::Deref for $name {
            type Target = str;

            fn deref(&self) -> &str {
                &self.$field
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self)
            }
        }

        impl PartialEq<&str> for $name {
            fn eq(&self, other: &&str) -> bool {
                *self.$field == **other
            }
        }
    };
}

pub(crate) use like_text;

/// Changes all texts and paths in a value.
pub fn with_texts(value: Value, change: &dyn Fn(String) -> String) -> Value {
    match value {
        Value::Text(text) => Value::Text(change(text)),
        Value::Path(text) => Value::Path(change(text)),
        Value::List(items) => Value::List(items.into_iter().map(|item| with_texts(item, change)).collect()),
        Value::Record(fields) => {
            Value::Record(fields.into_iter().map(|(name, value)| (name, with_texts(value, change))).collect())
        }
        other => other,
    }
}

/// Quotes a word for a shell, if necessary. The result is one printable line, and the shell turns it into the same word.
pub fn shell_word(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "._-/@+=%:,".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        return word.to_string();
    }
    let is_hidden = |c: char| matches!(c, '\n' | '\t') || is_unsafe(c);
    if !word.chars().any(is_hidden) {
        return format!("'{}'", word.replace('\'', "'\\''"));
    }
    // All shells have `printf`, but they remove the line breaks at the end of its output. Only these need `$'...'`, which dash
    // does not know.
    let start = word.trim_end_matches('\n');
    let mut text = String::new();
    for c in start.chars() {
        match c {
            '\n' => text.push_str("\\n"),
            c if is_hidden(c) || "\\%'\"`!".contains(c) || (c == '-' && text.is_empty()) => {
                text.extend(c.to_string().bytes().map(|byte| format!("\\{byte:03o}")));
            }
            c => text.push(c),
        }
    }
    match word.len() - start.len() {
        0 => format!("\"$(printf '{text}')\""),
        breaks => format!("\"$(printf '{text}')\"$'{}'", "\\n".repeat(breaks)),
    }
}

/// Returns whether a terminal could interpret a character instead of showing it. This applies to control
/// characters, and to invisible characters that reorder or hide the text around them.
pub fn is_unsafe(c: char) -> bool {
    // Most characters are ASCII, and the text of a plan can have a million of them.
    if c.is_ascii() {
        return c.is_ascii_control() && c != '\n' && c != '\t';
    }
    c.is_control()
        || matches!(c, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}')
        || matches!(c, '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e0fff}')
        // Invisible filler characters, and code points that are not characters.
        || matches!(c, '\u{115f}' | '\u{1160}' | '\u{3164}' | '\u{ffa0}' | '\u{fdd0}'..='\u{fdef}')
        || u32::from(c) & 0xfffe == 0xfffe
}
