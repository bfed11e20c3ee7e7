//! Finds the bound PersistentVolumes whose data exists only on nodes that a run removes.

use std::collections::BTreeSet;

use engine::problem::Finding;
use k8s_openapi::api::core::v1::{Node, NodeSelector, ObjectReference, PersistentVolume, Pod};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::api;
use crate::finding::DATA_LOSS;
use crate::scheduling::matches_any;
use crate::verb::Result;

#[derive(Clone, Deserialize)]
struct Volume {
    spec: Spec,
    #[serde(default)]
    status: serde_json::Value,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    claim_ref: Option<ObjectReference>,
    node_affinity: Option<Affinity>,
    local: Option<IgnoredAny>,
    host_path: Option<IgnoredAny>,
}

#[derive(Clone, Deserialize)]
struct Affinity {
    required: Option<NodeSelector>,
}

/// Returns a finding for each volume that is lost with these nodes, and one of its nodes. Its subject is the PVC, so that
/// accepting a workload's emptyDir does not give up its database.
pub(crate) async fn lost_with(
    kube: &kube::Client,
    removed: &BTreeSet<&str>,
) -> Result<Vec<(String, Finding)>> {
    let mut volumes = api::parts::<PersistentVolume, Volume>("list the persistent volumes", kube).await?;
    volumes.retain(|Volume { spec, status }| {
        status["phase"] == "Bound" && (spec.node_affinity.is_some() || spec.host_path.is_some())
    });
    if volumes.is_empty() {
        return Ok(Vec::new());
    }

    let nodes = api::nodes(kube).await?;
    let mut pods = Vec::new();
    api::each::<Pod>("list the pods", kube, |pod| pods.extend(claims(&pod))).await?;

    let mut all = Vec::new();
    for Volume { spec, .. } in volumes {
        let Some(ObjectReference { namespace: Some(namespace), name: Some(name), .. }) = &spec.claim_ref
        else {
            continue;
        };
        let claim = format!("{namespace}/{name}");
        let users: Vec<&PvcMount> = pods.iter().filter(|mount| mount.claim == claim).collect();
        let Some(node) = spec.lost_on(&nodes, &users, removed) else { continue };

        let user = users.first().map(|mount| format!(", which pod {} uses", mount.pod)).unwrap_or_default();
        let text = format!("removing {node} loses the local volume of PVC {claim}{user}");
        all.push((node.to_string(), DATA_LOSS.at(&claim, text).with_hint("move or back up its data first")));
    }
    Ok(all)
}

/// The use of a PVC by a pod.
struct PvcMount {
    claim: String,
    pod: String,
    node: String,
}

fn claims(pod: &Pod) -> impl Iterator<Item = PvcMount> {
    let volumes = pod.spec.iter().flat_map(|spec| &spec.volumes).flatten();
    volumes.filter_map(|volume| volume.persistent_volume_claim.as_ref()).map(|claim| PvcMount {
        claim: format!("{}/{}", api::namespace(&pod.metadata), claim.claim_name),
        pod: api::name(&pod.metadata).to_string(),
        node: api::node_name(pod).unwrap_or_default().to_string(),
    })
}

impl Spec {
    /// Returns a removed node that has the data, unless a remaining node has it too.
    fn lost_on<'a>(
        &self,
        nodes: &[Node],
        users: &[&PvcMount],
        removed: &BTreeSet<&'a str>,
    ) -> Option<&'a str> {
        let Some(selector) = self.node_affinity.as_ref().and_then(|affinity| affinity.required.as_ref())
        else {
            // Such a directory is wherever its pod runs.
            self.host_path?;
            return users.iter().find_map(|mount| removed.get(mount.node.as_str()).copied());
        };

        let mut lost = None;
        for node in nodes.iter().filter(|node| matches_any(node, selector)) {
            let name = removed.get(api::name(&node.metadata))?;
            if self.local.is_some() || self.host_path.is_some() || names_node(selector, node) {
                lost = Some(*name);
            }
        }
        lost
    }
}

/// CSI drivers for local disks select a node by name, each with its own label. A cloud disk selects a zone, and outlives its nodes.
fn names_node(selector: &NodeSelector, node: &Node) -> bool {
    let names = [Some(api::name(&node.metadata)), api::label(&node.metadata, "kubernetes.io/hostname")];
    let terms = selector.node_selector_terms.iter();
    let requirements =
        terms.flat_map(|term| term.match_expressions.iter().chain(&term.match_fields)).flatten();
    requirements.flat_map(|one| &one.values).flatten().any(|value| names.contains(&Some(value.as_str())))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn only_data_without_another_home_is_lost() {
        let node = |name: &str, zone: &str| {
            from_value(json!({"metadata": {"name": name, "labels": {"node": name, "zone": zone}}})).unwrap()
        };
        let nodes = [node("w1", "a"), node("w2", "b")];
        let mount = PvcMount { claim: String::new(), pod: String::new(), node: "w1".into() };
        let is_lost = |source: &str, key: &str, values: &[&str], removed: &[&str]| {
            let term = json!({"matchExpressions": [{"key": key, "operator": "In", "values": values}]});
            let affinity = (!key.is_empty()).then(|| json!({"required": {"nodeSelectorTerms": [term]}}));
            let spec: Spec = from_value(json!({source: {}, "nodeAffinity": affinity})).unwrap();
            spec.lost_on(&nodes, &[&mount], &removed.iter().copied().collect()).is_some()
        };

        assert!(is_lost("local", "zone", &["a"], &["w1"]) && !is_lost("csi", "zone", &["a"], &["w1"]));
        assert!(is_lost("csi", "node", &["w1"], &["w1"]) && !is_lost("csi", "node", &["w1"], &["w2"]));
        assert!(is_lost("csi", "node", &["w1", "w2"], &["w1", "w2"]));
        assert!(!is_lost("csi", "node", &["w1", "w2"], &["w1"]));
        assert!(is_lost("hostPath", "", &[], &["w1"]) && !is_lost("hostPath", "", &[], &["w2"]));
        assert!(!is_lost("nfs", "", &[], &["w1"]));
    }
}
