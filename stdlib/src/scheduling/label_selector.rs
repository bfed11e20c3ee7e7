//! Reads a selector of labels as people write it: `team=data,tier!=web,env in (test,prod),!canary`.
//! <https://kubernetes.io/docs/concepts/overview/working-with-objects/labels/#label-selectors>

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};

/// Returns `None` if the text is not a selector. An empty text selects everything.
pub(crate) fn parse(text: &str) -> Option<LabelSelector> {
    let mut is_in_list = false;
    let is_separator = |c: char| {
        is_in_list = (is_in_list || c == '(') && c != ')';
        c == ',' && !is_in_list
    };

    let mut requirements = Vec::new();
    if !text.trim().is_empty() {
        for part in text.split(is_separator) {
            requirements.push(requirement(part.trim())?);
        }
    }
    Some(LabelSelector { match_expressions: Some(requirements), match_labels: None })
}

fn requirement(text: &str) -> Option<LabelSelectorRequirement> {
    let (key, operator, values) = if let Some((before, list)) = text.split_once('(') {
        let (key, word) = before.trim_end().rsplit_once(' ')?;
        let operator = match word {
            "in" => "In",
            "notin" => "NotIn",
            _ => return None,
        };
        (key, operator, list.strip_suffix(')')?.split(',').collect())
    } else if let Some((key, value)) = text.split_once("!=") {
        (key, "NotIn", vec![value])
    } else if let Some((key, value)) = text.split_once("==").or_else(|| text.split_once('=')) {
        (key, "In", vec![value])
    } else if let Some(key) = text.strip_prefix('!') {
        (key, "DoesNotExist", Vec::new())
    } else {
        (text, "Exists", Vec::new())
    };

    let key = key.trim().to_string();
    let values: Vec<String> = values.into_iter().map(|value| value.trim().to_string()).collect();
    let is_valid =
        !key.is_empty() && key.split('/').all(is_name) && values.iter().all(|value| is_name(value));
    is_valid.then(|| LabelSelectorRequirement { key, operator: operator.to_string(), values: Some(values) })
}

fn is_name(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::scheduling::selects;

    #[test]
    fn reads_each_form_of_a_condition() {
        let labels = BTreeMap::from([
            ("team".to_string(), "data".to_string()),
            ("a.io/b".to_string(), "1".to_string()),
        ]);
        let holds = |text: &str| parse(text).map(|selector| selects(&selector, Some(&labels)));

        for text in [
            "",
            "team=data",
            "team == data, a.io/b",
            "tier!=web,!canary",
            "team in (ci, data),a.io/b notin (2)",
        ] {
            assert_eq!(holds(text), Some(true), "{text}");
        }
        for text in ["team=ci", "team=data,tier", "!team", "team!=data", "team notin (ci,data)"] {
            assert_eq!(holds(text), Some(false), "{text}");
        }
        for text in ["team: data", "=data", "team in (ci", "team=data,", "team is (ci)"] {
            assert_eq!(holds(text), None, "{text}");
        }
    }
}
