//! Finds the disruption budgets that may select a pod, without a comparison of each pod with each budget.

use std::collections::{BTreeMap, HashMap};

use k8s_openapi::api::policy::v1::PodDisruptionBudget;

use crate::api;

/// A namespace, and a label with its value. The label is empty for budgets that require none.
type LabelKey = (String, String, String);

/// The numbers of some budgets, by a label that their pods must have.
#[derive(Clone, Debug, Default)]
pub struct BudgetIndex(HashMap<LabelKey, Vec<usize>>);

impl BudgetIndex {
    /// Creates the index. The number of a budget is its place in the list.
    pub fn new(budgets: &[PodDisruptionBudget]) -> BudgetIndex {
        let mut index: HashMap<LabelKey, Vec<usize>> = HashMap::new();
        for (number, budget) in budgets.iter().enumerate() {
            let Some(selector) = api::budget_selector(budget) else { continue };
            let namespace = api::namespace(&budget.metadata);
            let key = |label: &str, value: &str| (namespace.into(), label.into(), value.into());
            let labels = selector.match_labels.iter().flatten().map(|(label, value)| vec![key(label, value)]);
            let lists = selector.match_expressions.iter().flatten().filter(|rule| rule.operator == "In");
            let lists =
                lists.map(|rule| rule.values.iter().flatten().map(|value| key(&rule.key, value)).collect());
            // Many budgets can share a label, for example that of their operator. The rarest one is best.
            let others = |keys: &Vec<LabelKey>| {
                keys.iter().filter_map(|key| index.get(key)).map(Vec::len).sum::<usize>()
            };
            let keys = labels.chain(lists).min_by_key(others).unwrap_or_else(|| vec![key("", "")]);
            keys.into_iter().for_each(|key| index.entry(key).or_default().push(number));
        }
        BudgetIndex(index)
    }

    /// Returns the numbers of the budgets that may select a pod, in order. The others do not select it.
    pub fn candidates(&self, namespace: &str, labels: Option<&BTreeMap<String, String>>) -> Vec<usize> {
        let labels = labels.into_iter().flatten().map(|(label, value)| (label.clone(), value.clone()));
        let keys =
            labels.chain([Default::default()]).map(|(label, value)| (namespace.to_string(), label, value));
        let mut found: Vec<usize> = keys.filter_map(|key| self.0.get(&key)).flatten().copied().collect();
        found.sort_unstable();
        found.dedup();
        found
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;

    #[test]
    fn a_pod_is_compared_only_with_the_budgets_for_its_labels() {
        let budget = |namespace: &str, selector: Json| {
            serde_json::from_value(
                json!({ "metadata": { "namespace": namespace }, "spec": { "selector": selector } }),
            )
            .unwrap()
        };
        let rule = |operator: &str| json!({ "matchExpressions": [{ "key": "name", "operator": operator, "values": ["a", "n7"] }] });
        let mut budgets: Vec<PodDisruptionBudget> = vec![
            budget("shop", json!({})),
            budget("shop", rule("In")),
            budget("shop", rule("NotIn")),
            budget("shop", Json::Null),
            budget("other", json!({})),
        ];
        budgets.extend(
            (5..1000)
                .map(|i| budget("shop", json!({ "matchLabels": { "app": "db", "name": format!("n{i}") } }))),
        );
        let index = BudgetIndex::new(&budgets);
        let labels =
            [("app", "db"), ("name", "n7")].map(|(label, value)| (label.to_string(), value.to_string()));
        assert_eq!(index.candidates("shop", Some(&labels.into())), [0, 1, 2, 5, 7]);
        assert_eq!(index.candidates("shop", None), [0, 2]);
    }
}
