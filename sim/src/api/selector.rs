//! The label and field selectors in the query of a list or watch request.

use serde_json::Value;

use super::error::ApiError;
use super::field_rules::FIELDS;
use crate::object;
use crate::store::ObjectVersion;

/// The selectors of a list or watch request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Selector {
    labels: Vec<LabelRequirement>,
    fields: Vec<(String, bool, String)>,
}

/// A requirement for a label.
#[derive(Clone, Debug, PartialEq, Eq)]
struct LabelRequirement {
    key: String,
    /// The values that match. If there are none, each value matches.
    values: Vec<String>,
    /// Whether the label must match, or must not.
    must_match: bool,
}

impl Selector {
    /// Parses `labelSelector` and `fieldSelector`.
    pub(super) fn parse(labels: &str, fields: &str) -> Result<Selector, ApiError> {
        let labels = split(labels).into_iter().map(label).collect::<Result<_, _>>()?;
        let fields = split(fields).into_iter().map(field).collect::<Result<_, _>>()?;
        Ok(Selector { labels, fields })
    }

    /// Returns whether the selectors match an object.
    pub(super) fn wants(&self, object: &Value) -> bool {
        self.labels.iter().all(|label| label.wants(object::labels(object)))
            && self.fields.iter().all(|(path, equal, value)| {
                let found = path.split('.').fold(object, |o, part| object::field(o, part));
                let same = match found {
                    Value::String(text) => text == value,
                    Value::Null => value.is_empty() || (path == "spec.unschedulable" && value == "false"),
                    Value::Bool(flag) => value == if *flag { "true" } else { "false" },
                    Value::Number(_) | Value::Array(_) | Value::Object(_) => false,
                };
                same == *equal
            })
    }

    /// Returns whether the selectors match a stored object. A large cluster has too many pods to parse each of them.
    pub(super) fn wants_stored(&self, version: &ObjectVersion) -> bool {
        if !self.fields.is_empty() {
            return self.wants(&version.read());
        }

        let labels = version.labels();
        self.labels.iter().all(|label| label.wants(&labels))
    }

    /// Takes out the node name, if the selector asks for the pods of one node only.
    pub(super) fn take_node(&mut self) -> Option<String> {
        let index = self.fields.iter().position(|(path, equal, _)| path == "spec.nodeName" && *equal)?;
        Some(self.fields.remove(index).2)
    }

    /// Takes out a label that all selected objects have, such as `tier=control-plane`.
    pub(super) fn take_label(&mut self) -> Option<String> {
        let index = self.labels.iter().position(|label| label.must_match && label.values.len() == 1)?;
        let LabelRequirement { key, values, .. } = self.labels.remove(index);
        Some(format!("{key}={}", values[0]))
    }
}

impl LabelRequirement {
    fn wants(&self, labels: &Value) -> bool {
        let is_listed = |value: &str| self.values.is_empty() || self.values.iter().any(|one| one == value);
        object::field(labels, &self.key).as_str().is_some_and(is_listed) == self.must_match
    }
}

/// Splits the text at commas that are outside parentheses.
fn split(text: &str) -> Vec<&str> {
    let mut depth = 0;
    text.split(|c| {
        match c {
            '(' => depth += 1,
            ')' => depth -= 1,
            _ => (),
        }
        c == ',' && depth == 0
    })
    .map(str::trim)
    .filter(|part| !part.is_empty())
    .collect()
}

fn label(text: &str) -> Result<LabelRequirement, ApiError> {
    let wrong = || ApiError::bad_request(format!("unable to parse requirement: `{text}`"));
    let (key, must_match, values) = if let Some((head, values)) = text.split_once('(') {
        let values = values.strip_suffix(')').ok_or_else(wrong)?.split(',').collect();
        match head.split_whitespace().collect::<Vec<_>>()[..] {
            [key, operator @ ("in" | "notin")] => (key, operator == "in", values),
            _ => return Err(wrong()),
        }
    } else if let Some((key, equal, value)) = equality(text) {
        (key, equal, vec![value])
    } else {
        (text.strip_prefix('!').unwrap_or(text), !text.starts_with('!'), Vec::new())
    };
    let values = values.into_iter().map(|value| value.trim().to_string()).collect();
    Ok(LabelRequirement { key: key.trim().to_string(), values, must_match })
}

/// Splits `key=value`, `key==value` or `key!=value`, and returns whether both must be equal.
fn equality(text: &str) -> Option<(&str, bool, &str)> {
    let (key, value) = text.split_once('=')?;
    Some(match key.strip_suffix('!') {
        Some(key) => (key, false, value),
        None => (key, true, value.strip_prefix('=').unwrap_or(value)),
    })
}

fn field(text: &str) -> Result<(String, bool, String), ApiError> {
    let wrong = || ApiError::bad_request(format!("invalid selector: '{text}'; can't understand '{text}'"));
    let (path, equal, value) = equality(text).ok_or_else(wrong)?;
    if !FIELDS.selectable.iter().any(|known| known == path) {
        return Err(ApiError::bad_request(format!("field label not supported: {path}")));
    }
    Ok((path.to_string(), equal, value.to_string()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::object::label_selector::selects;

    #[test]
    fn selectors_read_equality_sets_and_fields() {
        let pod = json!({"metadata": {"name": "a", "labels": {"app": "web", "tier": "x"}}, "spec": {"nodeName": "w1"}});
        let wants = |labels, fields| Selector::parse(labels, fields).unwrap().wants(&pod);
        assert!(wants("app=web,tier!=y", "spec.nodeName=w1"));
        assert!(wants("app == web", "spec.nodeName==w1") && !wants("app != web", ""));
        assert!(wants("app in (web, api),!gone,tier", ""));
        assert!(!wants("app notin (web)", ""));
        assert!(!wants("", "metadata.name!=a"));
        assert!(Selector::parse("", "spec.hostname=a").is_err());
        assert!(selects(&json!({}), &json!({})) && !selects(&Value::Null, &json!({})));
    }

    #[test]
    fn a_node_and_a_label_can_be_taken_out() {
        let mut select = Selector::parse("tier!=x,app=web", "spec.nodeName!=w2,spec.nodeName=w1").unwrap();
        assert_eq!(select.take_node().as_deref(), Some("w1"));
        assert_eq!(select.take_label().as_deref(), Some("app=web"));
        assert_eq!(select, Selector::parse("tier!=x", "spec.nodeName!=w2").unwrap());
        assert_eq!((select.take_node(), select.take_label()), (None, None));
    }
}
