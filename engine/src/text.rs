//! Types that can be used as texts, and the texts in values.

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
                self.$field == *other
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
