//! Adds and removes the marks of a drained node, for load balancers and autoscalers. The annotation [`MARKS`] lists what kup
//! has added, so that it removes nothing else: kubeadm itself labels control plane nodes.

use std::collections::BTreeSet;

use serde_json::{Value as Json, json};

use crate::api::{LiveNode, NO_DISRUPTION, NO_SCALE_DOWN, NO_TRAFFIC};
use crate::scheduling::cordon;
use crate::verb::Result;

/// The annotation with the keys that kup has added, separated by commas.
const MARKS: &str = "kup.dev/marks";

/// Adds marks to a node that kup has cordoned. Returns whether the node has just left the load balancers.
pub(crate) async fn add(kube: &kube::Client, node: &str, marks: &BTreeSet<String>) -> Result<bool> {
    if marks.is_empty() {
        return Ok(false);
    }
    let has_changed = cordon::change(kube, node, |node| {
        let new: Vec<&String> =
            marks.iter().filter(|mark| !node.has_marks.contains(&mark.as_str())).collect();
        let mut patch = json!({});
        new.iter().for_each(|mark| set(&mut patch, mark, json!("true")));
        let all: BTreeSet<&str> = own(node).chain(new.iter().map(|mark| mark.as_str())).collect();
        patch["metadata"]["annotations"][MARKS] = json!(Vec::from_iter(all).join(","));
        (node.cordoned_by.is_some() && !new.is_empty()).then_some(patch)
    });
    Ok(has_changed.await? && marks.contains(NO_TRAFFIC))
}

/// Returns a node to the load balancers, and leaves its other marks. Returns whether kup had taken it out.
pub(crate) async fn return_to_balancers(kube: &kube::Client, node: &str) -> Result<bool> {
    let patch = |node: &LiveNode| {
        own(node).find(|mark| *mark == NO_TRAFFIC)?;
        let others: Vec<&str> = own(node).filter(|mark| *mark != NO_TRAFFIC).collect();
        let mut patch = json!({ "metadata": { "annotations": { MARKS: others.join(",") } } });
        set(&mut patch, NO_TRAFFIC, Json::Null);
        Some(patch)
    };
    cordon::change(kube, node, patch).await
}

/// Adds the removal of kup's marks to a patch of a node.
pub(crate) fn remove(node: &LiveNode, patch: &mut Json) {
    own(node).for_each(|mark| set(patch, mark, Json::Null));
    if node.own_marks.is_some() {
        patch["metadata"]["annotations"][MARKS] = Json::Null;
    }
}

/// Returns the marks that kup has added to a node.
pub(crate) fn own(node: &LiveNode) -> impl Iterator<Item = &str> {
    let listed = node.own_marks.iter().flat_map(|marks| marks.split(','));
    listed.filter(|mark| [NO_TRAFFIC, NO_SCALE_DOWN, NO_DISRUPTION].contains(mark))
}

fn set(patch: &mut Json, mark: &str, value: Json) {
    patch["metadata"][if mark == NO_TRAFFIC { "labels" } else { "annotations" }][mark] = value;
}
