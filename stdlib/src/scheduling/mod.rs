//! What decides where pods run and whether they can move: cordons, disruption budgets and admission webhooks.
//!
//! This file checks whether a node could run a pod. It only considers cordons, taints, node selectors, node affinity and volumes. Free memory and other
//! resources are ignored because they change all the time. <https://kubernetes.io/docs/concepts/scheduling-eviction/assign-pod-node/>

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, Pod, PodSpec, Taint, Toleration,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use crate::api;

pub(crate) mod attachments;
pub(crate) mod balancers;
pub(crate) mod cordon;
pub(crate) mod ids;
pub(crate) mod kured;
pub(crate) mod label_selector;
pub(crate) mod local_volumes;
pub(crate) mod node_marks;
pub(crate) mod pdb_index;
pub(crate) mod pdb_operators;
pub(crate) mod pdbs;
pub(crate) mod placement;
pub(crate) mod volumes;
pub(crate) mod webhooks;

/// Returns whether a node may be able to run a pod.
pub fn may_take(node: &Node, pod: &Pod) -> bool {
    !api::is_cordoned(node) && pod.spec.as_ref().is_none_or(|spec| may_run(node, spec, &[]))
}

/// Returns whether a pod may use a node that is in service and has room. `volumes` selects the nodes that reach each of its
/// volumes. The forecast and the run both decide with this rule.
pub(crate) fn may_run(node: &Node, pod: &PodSpec, volumes: &[&NodeSelector]) -> bool {
    is_tolerated(node, pod)
        && is_selected(node, pod)
        && volumes.iter().all(|volume| matches_any(node, volume))
}

/// Returns whether a pod tolerates the taints of a node.
fn is_tolerated(node: &Node, pod: &PodSpec) -> bool {
    let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default();
    let tolerations = pod.tolerations.as_deref().unwrap_or_default();
    let repels = |taint: &Taint| {
        // Kubernetes adds and removes these taints depending on the node's health.
        !taint.key.starts_with("node.kubernetes.io/")
            && taint.effect != "PreferNoSchedule"
            && !tolerations.iter().any(|toleration| tolerates(toleration, taint))
    };
    !taints.iter().any(repels)
}

/// Returns whether the node selector and the node affinity of a pod allow a node.
fn is_selected(node: &Node, pod: &PodSpec) -> bool {
    let mut selector = pod.node_selector.iter().flatten();
    selector.all(|(key, value)| api::label(&node.metadata, key) == Some(value))
        && node_affinity(pod).is_none_or(|terms| matches_any(node, terms))
}

/// Returns the required node affinity of a pod.
pub(crate) fn node_affinity(pod: &PodSpec) -> Option<&NodeSelector> {
    let affinity = pod.affinity.as_ref()?.node_affinity.as_ref()?;
    affinity.required_during_scheduling_ignored_during_execution.as_ref()
}

/// Returns whether a node matches one of the terms.
fn matches_any(node: &Node, terms: &NodeSelector) -> bool {
    terms.node_selector_terms.iter().any(|term| fits(node, term))
}

fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let value = toleration.operator.as_deref() == Some("Exists")
        || toleration.value.as_deref().unwrap_or_default() == taint.value.as_deref().unwrap_or_default();
    is_about(toleration, &taint.key, &taint.effect) && value
}

/// Returns whether a toleration is about taints with this key and this effect. An empty field matches all.
pub(crate) fn is_about(toleration: &Toleration, key: &str, effect: &str) -> bool {
    let is = |own: &Option<String>, other| own.as_deref().is_none_or(|own| own.is_empty() || own == other);
    is(&toleration.key, key) && is(&toleration.effect, effect)
}

fn fits(node: &Node, term: &NodeSelectorTerm) -> bool {
    let labels = term.match_expressions.iter().flatten();
    let fields = term.match_fields.iter().flatten();
    let holds =
        |wanted: &NodeSelectorRequirement, found| holds(&wanted.operator, wanted.values.as_deref(), found);
    labels.clone().all(|wanted| holds(wanted, api::label(&node.metadata, &wanted.key)))
        && fields.clone().all(|wanted| holds(wanted, node.metadata.name.as_deref()))
        // An empty term matches no node.
        && labels.count() + fields.count() > 0
}

/// Returns whether a selector of policy/v1 matches these labels. An empty selector matches all pods.
pub fn selects(selector: &LabelSelector, labels: Option<&BTreeMap<String, String>>) -> bool {
    let label = |key: &str| labels.and_then(|labels| labels.get(key)).map(String::as_str);
    let mut expressions = selector.match_expressions.iter().flatten();
    selector.match_labels.iter().flatten().all(|(key, value)| label(key) == Some(value.as_str()))
        && expressions.all(|wanted| holds(&wanted.operator, wanted.values.as_deref(), label(&wanted.key)))
}

fn holds(operator: &str, values: Option<&[String]>, found: Option<&str>) -> bool {
    let values = values.unwrap_or_default();
    let is_listed = found.is_some_and(|found| values.iter().any(|value| value == found));
    let numbers = || Some((found?.parse::<i64>().ok()?, values.first()?.parse::<i64>().ok()?));
    match operator {
        "In" => is_listed,
        "NotIn" => !is_listed,
        "Exists" => found.is_some(),
        "DoesNotExist" => found.is_none(),
        "Gt" => numbers().is_some_and(|(found, bound)| found > bound),
        "Lt" => numbers().is_some_and(|(found, bound)| found < bound),
        // Unknown operators count as a match.
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value as Json, json};

    fn takes(node: Json, pod: Json) -> bool {
        let mut node = node;
        node["metadata"]["name"] = json!("w2");
        let pod = json!({ "spec": pod });
        let mut pod: Json = pod;
        pod["spec"]["containers"] = json!([]);
        may_take(&serde_json::from_value(node).unwrap(), &serde_json::from_value(pod).unwrap())
    }

    #[test]
    fn cordons_and_taints_keep_a_pod_away() {
        let tainted = |effect: &str| json!({ "spec": { "taints": [{ "key": "team", "value": "a", "effect": effect }] } });
        assert!(takes(json!({}), json!({})));
        assert!(!takes(json!({ "spec": { "unschedulable": true } }), json!({})));
        assert!(!takes(tainted("NoSchedule"), json!({})));
        assert!(takes(tainted("PreferNoSchedule"), json!({})));
        assert!(takes(tainted("NoExecute"), json!({ "tolerations": [{ "operator": "Exists" }] })));
        assert!(takes(tainted("NoSchedule"), json!({ "tolerations": [{ "key": "team", "value": "a" }] })));
        assert!(!takes(tainted("NoSchedule"), json!({ "tolerations": [{ "key": "team", "value": "b" }] })));
    }

    #[test]
    fn node_selectors_must_match() {
        let node = || json!({ "metadata": { "labels": { "zone": "a", "cpus": "8" } } });
        let affinity = |requirement: Json| {
            let terms = json!({ "nodeSelectorTerms": [{ "matchExpressions": [requirement] }] });
            json!({ "affinity": { "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": terms } } })
        };
        assert!(takes(node(), json!({ "nodeSelector": { "zone": "a" } })));
        assert!(!takes(node(), json!({ "nodeSelector": { "zone": "b" } })));
        assert!(takes(node(), affinity(json!({ "key": "zone", "operator": "In", "values": ["a", "b"] }))));
        assert!(!takes(node(), affinity(json!({ "key": "zone", "operator": "NotIn", "values": ["a"] }))));
        assert!(!takes(node(), affinity(json!({ "key": "cpus", "operator": "Gt", "values": ["8"] }))));
    }
}
