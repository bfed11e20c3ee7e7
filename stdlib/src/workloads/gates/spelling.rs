//! Reads the parts of a gate as people write them for kubectl, in CRDs and in templates. A spelling with one meaning becomes the
//! usual one. A part that could never match is a mistake.

use serde::de::Error;
use serde::{Deserialize, Deserializer};

use crate::verb::Result;

/// The statuses of a condition.
const STATUSES: [&str; 3] = ["True", "False", "Unknown"];

/// Reads a list of values. A single value is a list too, and needs no quotes if it is a number, `true` or `false`.
pub(super) fn values<'de, D: Deserializer<'de>>(source: D) -> Result<Vec<String>, D::Error> {
    let items = match toml::Value::deserialize(source)? {
        toml::Value::Array(items) => items,
        single => vec![single],
    };

    let mut values = Vec::new();
    for item in items {
        values.push(match item {
            toml::Value::String(text) => text.trim().to_string(),
            toml::Value::Integer(number) => number.to_string(),
            toml::Value::Boolean(is) => is.to_string(),
            _ => return Err(D::Error::custom("expected a list of strings, such as `[\"Ready\"]`")),
        });
    }
    Ok(values)
}

/// Reads the name of a CRD. [`super::discovery`] finds the plural for a singular or a kind.
pub(super) fn crd(written: &str) -> String {
    written.trim().to_lowercase()
}

/// Reads a field, also as a JSONPath: `.status.phase`, `{.status.phase}` or `$.status.phase`.
pub(super) fn field(written: &str) -> String {
    written.trim_start_matches(['{', '$', '.', ' ']).trim_end_matches(['}', ' ']).to_string()
}

/// Reads a label with its value: with `=`, `==` or `:`, and with the usual brackets around `name` and `namespace`.
pub(super) fn label(written: &str) -> String {
    let mut label: String = written.split_whitespace().collect();
    for (other, usual) in
        [("==", "="), ("${", "{"), ("{{", "{"), ("}}", "}"), ("{.", "{"), ("{metadata.", "{")]
    {
        label = label.replace(other, usual);
    }
    label.retain(|c| !matches!(c, '"' | '\''));
    if label.contains('=') { label } else { label.replacen(':', "=", 1) }
}

/// Returns why no object can have a field.
pub(super) fn field_mistake(field: &str) -> Option<String> {
    let is_name = |name: &str| {
        !name.is_empty() && !name.contains(|c: char| c.is_whitespace() || "[]{}\\*=".contains(c))
    };
    if field.split('.').all(is_name) && !field.starts_with("status.conditions.") {
        return None;
    }
    let right = if field.contains("conditions") {
        "for a condition, write `condition = \"Ready\"`"
    } else {
        "use a dot-separated path, such as `status.phase`"
    };
    Some(format!("has an invalid field `{field}`; {right}"))
}

/// Returns why no pod can have a label.
pub(super) fn label_mistake(label: &str) -> Option<String> {
    let plain = label.replace("{name}", "").replace("{namespace}", "");
    let is_valid = plain.chars().all(|c| c.is_ascii_alphanumeric() || "-_./=,".contains(c));
    (!is_valid).then(|| {
        format!(
            "has `{label}` in `pods`; use labels, whose values may contain `{{name}}` and `{{namespace}}`"
        )
    })
}

/// Returns why no condition can have a status.
pub(super) fn status_mistake(status: &str) -> Option<String> {
    let is_known = status.is_empty() || STATUSES.iter().any(|known| known.eq_ignore_ascii_case(status));
    (!is_known).then(|| {
        format!("compares a condition with `{status}`, but its status is `True`, `False` or `Unknown`")
    })
}
