//! Writes a configuration as YAML.

use serde_json::{Value as Json, json};

/// Formats a document as YAML in block style, which is easy to read in a ConfigMap.
pub(crate) fn yaml(value: &Json) -> String {
    match value {
        Json::Object(map) => map.iter().map(|(key, value)| yaml_field(key, value)).collect(),
        Json::Array(items) => items.iter().map(yaml_item).collect(),
        plain => format!("{}\n", scalar(plain)),
    }
}

fn yaml_field(key: &str, value: &Json) -> String {
    let key = scalar(&json!(key));
    match value {
        Json::Object(map) if !map.is_empty() => format!("{key}:\n{}", indented(value)),
        Json::Array(items) if !items.is_empty() && !items.iter().any(Json::is_array) => {
            format!("{key}:\n{}", yaml(value))
        }
        plain => format!("{key}: {}\n", scalar(plain)),
    }
}

fn yaml_item(value: &Json) -> String {
    match value {
        // The first line of an item starts after its dash.
        Json::Object(map) if !map.is_empty() => format!("- {}", indented(value).trim_start()),
        plain => format!("- {}\n", scalar(plain)),
    }
}

fn indented(value: &Json) -> String {
    yaml(value).lines().map(|line| format!("  {line}\n")).collect()
}

/// Formats a value on one line. A text is quoted if YAML could read it as another type.
fn scalar(value: &Json) -> String {
    match value {
        Json::String(word) if is_plain(word) => word.clone(),
        // JSON is valid YAML.
        other => other.to_string(),
    }
}

fn is_plain(word: &str) -> bool {
    const OTHERS: [&str; 9] = ["true", "false", "null", "yes", "no", "on", "off", "y", "n"];
    word.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/')
        && word.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c))
        && !OTHERS.contains(&word.to_lowercase().as_str())
}
