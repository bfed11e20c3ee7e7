//! Writes a configuration as YAML.

use serde_json::Value as Json;

/// Formats a document as YAML in block style, which is easy to read in a ConfigMap.
pub(crate) fn yaml(value: &Json) -> String {
    // Each value stays on one line, because kup also edits these documents line by line.
    let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
    serde_saphyr::to_string_with_options(value, options).expect("every JSON value is valid YAML")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// kubeadm reads YAML 1.1, in which more words are booleans, numbers and dates than in YAML 1.2.
    #[test]
    fn a_string_that_kubeadm_would_misread_is_quoted() {
        for text in ["on", "no", "y", "1.30", "0755", "1_000", "~", "2001-12-14T21:59:43Z", "a\nb\n"] {
            assert_eq!(yaml(&json!({ "a": text })), format!("a: {text:?}\n"));
        }
    }
}
