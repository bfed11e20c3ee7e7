//! The operators that create disruption budgets which allow no eviction, but still let a drain finish: they react to the drain.

use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde::Deserialize;

use crate::api;
use crate::dated_table::{DatedTable, table};

#[derive(Deserialize)]
pub(crate) struct PdbOperatorTable {
    operator: Vec<PdbOperator>,
}

/// An operator that manages disruption budgets.
#[derive(Deserialize)]
pub(crate) struct PdbOperator {
    /// The name for messages.
    pub(crate) name: String,
    /// The domains of its labels and of its API group.
    pub(crate) domains: Vec<String>,
    #[serde(default)]
    labels: Vec<String>,
    /// How it reacts when a node is drained.
    pub(crate) does: String,
    /// The setting that the user must change if there is only one instance; empty if there is none.
    #[serde(default)]
    pub(crate) alone: String,
    /// A part of the name of the webhook without which it does not react; empty if it needs none.
    #[serde(default)]
    pub(crate) webhook: String,
    /// Whether its pods keep only temporary files in their emptyDirs.
    #[serde(default)]
    scratch: bool,
}

impl PdbOperator {
    /// Returns whether the operator lifts its budgets during a drain. Some operators need a second instance for this.
    pub(crate) fn lifts(&self, is_alone: bool) -> bool {
        !is_alone || self.alone.is_empty()
    }

    /// Returns whether the key of a label, or an API version, is in one of its domains.
    fn has_domain_of(&self, name: &str) -> bool {
        let domain = name.split_once('/').map_or("", |(domain, _)| domain);
        self.domains
            .iter()
            .any(|own| domain.strip_suffix(own).is_some_and(|rest| rest.is_empty() || rest.ends_with('.')))
    }
}

/// Returns whether the pods of a controller keep only temporary files in their emptyDirs.
pub(crate) fn has_only_scratch(controller: &OwnerReference) -> bool {
    let is_built_in = !controller.api_version.contains('.');
    !is_built_in
        && TABLE
            .operator
            .iter()
            .any(|operator| operator.scratch && operator.has_domain_of(&controller.api_version))
}

/// The labels and annotations with which GitOps tools track their objects.
const GITOPS: [(&str, [&str; 2]); 2] = [
    ("Argo CD", ["argocd.argoproj.io/tracking-id", "argocd.argoproj.io/instance"]),
    ("Flux", ["kustomize.toolkit.fluxcd.io/name", "helm.toolkit.fluxcd.io/name"]),
];

/// Names the operator that would write a budget again after a change: a known one, the controller of the budget, or a GitOps tool.
pub(crate) fn owner_of(budget: &PodDisruptionBudget) -> Option<String> {
    let controller = api::controller(&budget.metadata)
        .map(|owner| format!("the operator of {} {}", owner.kind, owner.name));
    let has =
        |key: &&str| api::label(&budget.metadata, key).or(api::annotation(&budget.metadata, key)).is_some();
    let tool = GITOPS.iter().find(|(_, keys)| keys.iter().any(has)).map(|(name, _)| name.to_string());
    of(budget).map(|operator| operator.name.clone()).or(controller).or(tool)
}

pub(crate) static TABLE: DatedTable<PdbOperatorTable> = table!("budget_operators.toml" in "../preflight");

/// Returns the operator that manages a budget, judging by the budget's owner, labels and selector.
pub(crate) fn of(budget: &PodDisruptionBudget) -> Option<&'static PdbOperator> {
    let owners = budget.metadata.owner_references.iter().flatten().map(|owner| owner.api_version.as_str());
    let selected = api::budget_selector(budget).and_then(|selector| selector.match_labels.as_ref());
    let labels: Vec<_> = budget.metadata.labels.iter().chain(selected).flatten().collect();
    let domains: Vec<&str> = owners.chain(labels.iter().map(|(key, _)| key.as_str())).collect();
    TABLE.operator.iter().find(|operator| {
        let is_label =
            |(key, value): &(&String, &String)| operator.labels.contains(&format!("{key}={value}"));
        domains.iter().any(|name| operator.has_domain_of(name)) || labels.iter().any(is_label)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn recognizes_an_operator_by_owner_label_or_selector() {
        let of = |metadata: serde_json::Value, labels: serde_json::Value| {
            let budget = json!({ "metadata": metadata, "spec": { "selector": { "matchLabels": labels } } });
            of(&serde_json::from_value(budget).unwrap()).map(|operator| operator.name.as_str())
        };
        let owner = |api: &str| json!({ "ownerReferences": [{ "apiVersion": api, "kind": "K", "name": "n", "uid": "u" }] });
        assert_eq!(of(owner("kubevirt.io/v1"), json!({})), Some("KubeVirt"));
        assert_eq!(of(owner("core.strimzi.io/v1beta2"), json!({})), Some("Strimzi"));
        assert_eq!(of(json!({}), json!({ "longhorn.io/managed-by": "longhorn-manager" })), Some("Longhorn"));
        assert_eq!(
            of(json!({ "labels": { "application": "spilo" } }), json!({})),
            Some("Zalando's Postgres operator")
        );
        assert_eq!(of(owner("apps/v1"), json!({ "app": "spilo" })), None);
        assert_eq!(of(json!({}), json!({ "notcnpg.io/x": "y" })), None);
    }
}
