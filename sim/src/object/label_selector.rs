//! The `LabelSelector` with which a workload or a budget selects its pods.

use serde_json::Value;

use crate::object;

/// Returns whether a `LabelSelector` object matches these labels. An empty selector matches all, a missing
/// one matches none.
pub(crate) fn selects(selector: &Value, labels: &Value) -> bool {
    let holds = |rule: &Value| {
        let label = object::field(labels, object::text(rule, "key")).as_str();
        let is_listed =
            || object::items(&rule["values"]).any(|value| label.is_some_and(|label| value == label));
        match object::text(rule, "operator") {
            "In" => is_listed(),
            "NotIn" => !is_listed(),
            "Exists" => label.is_some(),
            "DoesNotExist" => label.is_none(),
            _ => false,
        }
    };
    let mut equal = object::fields(object::field(selector, "matchLabels"));
    selector.is_object()
        && equal.all(|(key, value)| object::field(labels, key) == value)
        && object::items(object::field(selector, "matchExpressions")).all(holds)
}

/// Returns the keys and values of some labels, of which each object that a `LabelSelector` selects has at least one. The list is
/// empty if the selector requires no value.
pub(crate) fn required_labels(selector: &Value) -> Vec<(&str, &str)> {
    let equal = object::fields(&selector["matchLabels"]).map(|(key, value)| (key.as_str(), value));
    let lists = object::items(&selector["matchExpressions"]).filter(|rule| rule["operator"] == "In");
    let listed =
        lists.flat_map(|rule| object::items(&rule["values"]).map(|value| (object::text(rule, "key"), value)));
    equal.chain(listed).filter_map(|(key, value)| Some((key, value.as_str()?))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_expressions_of_an_object_select_labels() {
        let selected = |key: &str, operator: &str| {
            let expression = json!({"key": key, "operator": operator, "values": ["api", "web"]});
            selects(&json!({"matchExpressions": [expression]}), &json!({"app": "web", "tier": "x"}))
        };
        for (operator, expected) in [
            ("In", [true, false, false]),
            ("NotIn", [false, true, true]),
            ("Exists", [true, true, false]),
            ("DoesNotExist", [false, false, true]),
            ("Other", [false, false, false]),
        ] {
            assert_eq!(["app", "tier", "gone"].map(|key| selected(key, operator)), expected, "{operator}");
        }
    }
}
