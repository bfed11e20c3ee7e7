//! Secrets in scripts. A script receives a meaningless placeholder for each secret, and only a request to a
//! listed host contains the secret itself. If a script transforms the text, it transforms the placeholder.
//!
//! ```text
//! script        token                            "Bearer " + token, to_json(#{ a: token })
//! placeholder   KUPSECRET0123456789abcdefX0XZ    ...X0XjZ: escaped for JSON
//! request       hunter2
//! output        ***
//! ```

use std::hash::{BuildHasher, Hasher, RandomState};
use std::ops::Range;

use dsl::value::{Secret, Value};

use super::functions;
use crate::secret::MASK;

const OPEN: &str = "KUPSECRET";

/// An encoding that was applied to a placeholder: JSON string or URL. The placeholder has a letter for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Encoding {
    Json = b'j',
    Url = b'u',
}

/// The secrets of one script. Its placeholders cannot be guessed, so the answer of a server cannot request a secret.
#[derive(Clone, Debug)]
pub struct Placeholders {
    nonce: String,
    secrets: Vec<Secret>,
}

impl Default for Placeholders {
    fn default() -> Placeholders {
        let nonce = format!("{:016x}", RandomState::new().build_hasher().finish());
        Placeholders { nonce, secrets: Vec::new() }
    }
}

/// A placeholder in a text.
struct Placeholder<'t> {
    at: Range<usize>,
    nonce: &'t str,
    number: usize,
    encodings: &'t str,
}

impl Placeholders {
    /// Replaces the secrets in a value by placeholders.
    pub fn put(&mut self, value: Value) -> Value {
        match value {
            Value::Secret(secret) => {
                let known = self.secrets.iter().position(|known| *known == secret);
                let number = known.unwrap_or(self.secrets.len());
                self.secrets.extend(known.is_none().then_some(secret));
                Value::Text(format!("{OPEN}{}X{number}XZ", self.nonce))
            }
            Value::List(items) => Value::List(items.into_iter().map(|item| self.put(item)).collect()),
            Value::Record(fields) => {
                Value::Record(fields.into_iter().map(|(name, value)| (name, self.put(value))).collect())
            }
            value => value,
        }
    }

    /// Returns the secrets whose placeholders occur in a text.
    pub fn of<'m>(&'m self, text: &str) -> Vec<&'m Secret> {
        placeholders(text).filter_map(|placeholder| self.secret(&placeholder)).collect()
    }

    fn secret(&self, placeholder: &Placeholder<'_>) -> Option<&Secret> {
        self.secrets.get(placeholder.number).filter(|_| placeholder.nonce == self.nonce)
    }

    /// Replaces the placeholders in a text by the contents of their secrets.
    pub fn fill(&self, text: &str, content: impl Fn(&Secret) -> String) -> String {
        replaced(text, |placeholder| {
            let secret = self.secret(placeholder)?;
            Some(placeholder.encodings.chars().fold(content(secret), |content, form| match form {
                'j' => {
                    let quoted = serde_json::Value::String(content).to_string();
                    quoted[1..quoted.len() - 1].to_string()
                }
                _ => functions::url_encoded(&content),
            }))
        })
    }
}

/// Returns a text with all placeholders masked.
pub fn masked(text: &str) -> String {
    replaced(text, |_| Some(MASK.to_string()))
}

/// Records that all placeholders in a text were encoded in this form.
pub(super) fn with_encoding(text: &str, encoding: Encoding) -> String {
    replaced(text, |Placeholder { nonce, number, encodings, .. }| {
        Some(format!("{OPEN}{nonce}X{number}X{encodings}{}Z", char::from(encoding as u8)))
    })
}

fn replaced(text: &str, with: impl Fn(&Placeholder<'_>) -> Option<String>) -> String {
    let mut out = String::with_capacity(text.len());
    let mut from = 0;
    for placeholder in placeholders(text) {
        if let Some(with) = with(&placeholder) {
            out.push_str(&text[from..placeholder.at.start]);
            out.push_str(&with);
            from = placeholder.at.end;
        }
    }
    out.push_str(&text[from..]);
    out
}

/// Returns the placeholders in a text, from left to right.
fn placeholders(text: &str) -> impl Iterator<Item = Placeholder<'_>> {
    text.match_indices(OPEN).filter_map(|(start, _)| {
        let rest_of_text = &text[start + OPEN.len()..];
        let (nonce, rest) = rest_of_text.split_at_checked(16)?;
        let (number, rest) = rest.strip_prefix('X')?.split_once('X')?;
        let (encodings, _) = rest.split_once('Z')?;
        let is_valid = encodings.bytes().all(|b| matches!(b, b'j' | b'u'));
        let number = number.parse().ok().filter(|_| is_valid)?;
        let length = rest_of_text.len() - rest.len() + encodings.len() + 1;
        Some(Placeholder { at: start..start + OPEN.len() + length, nonce, number, encodings })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one_placeholder() -> (Placeholders, String) {
        let mut placeholders = Placeholders::default();
        let Value::Text(placeholder) = placeholders.put(Value::Secret(Secret::Env("T".into()))) else {
            unreachable!()
        };
        (placeholders, placeholder)
    }

    #[test]
    fn a_placeholder_is_a_secret_in_a_request_and_nothing_anywhere_else() {
        let (placeholders, placeholder) = one_placeholder();
        let text = format!("Bearer {placeholder}, {placeholder}!");
        assert_eq!(placeholders.fill(&text, |_| "a\"b".into()), "Bearer a\"b, a\"b!");
        assert_eq!(masked(&text), "Bearer ***, ***!");
        assert_eq!(placeholders.of(&text).len(), 2);
        assert!(placeholders.of("Bearer").is_empty());
    }

    #[test]
    fn what_is_written_into_json_or_an_address_keeps_its_form() {
        let (placeholders, placeholder) = one_placeholder();
        let json = with_encoding(&format!("{{\"a\":\"{placeholder}\"}}"), Encoding::Json);
        assert_eq!(placeholders.fill(&json, |_| "a\"b".into()), r#"{"a":"a\"b"}"#);
        let url = with_encoding(&json, Encoding::Url);
        assert_eq!(placeholders.fill(&url, |_| "\"".into()), r#"{"a":"%5C%22"}"#);
        assert_eq!(masked(&url), r#"{"a":"***"}"#);
    }

    #[test]
    fn the_placeholder_of_somebody_else_is_no_secret() {
        let (placeholders, placeholder) = one_placeholder();
        let (_, other) = one_placeholder();
        assert_ne!(placeholder, other);
        assert_eq!(placeholders.fill(&other, |_| "hunter2".into()), other);
        assert_eq!(masked(&other), "***");
        for torn in [
            &placeholder[..placeholder.len() - 1],
            &placeholder[1..],
            "KUPSECRET",
            "KUPSECRETü23456789abcdefX0XZ",
        ] {
            assert_eq!(placeholders.fill(torn, |_| "hunter2".into()), torn);
        }
    }

    #[test]
    fn one_secret_has_one_placeholder_wherever_it_stands() {
        let mut placeholders = Placeholders::default();
        let secret = || Value::Secret(Secret::Env("T".into()));
        let fields = [("a".to_string(), secret()), ("b".to_string(), Value::List(vec![secret()]))];
        let Value::Record(put) = placeholders.put(Value::Record(fields.into_iter().collect())) else {
            unreachable!()
        };
        assert_eq!(put["b"], Value::List(vec![put["a"].clone()]));
    }
}
