//! Cordons and uncordons nodes. An annotation shows which cordons are those of kup.

use engine::problem::Failure;
use k8s_openapi::api::core::v1::Taint;
use runtime::action::Context;
use serde_json::{Value as Json, json};

use crate::api::{self, LiveNode};
use crate::args::node_of;
use crate::scheduling::node_marks;
use crate::verb::Result;

/// The key of the taint with which `mark old workers` marks a node.
pub(crate) const OLD: &str = "kup.dev/old";

/// The annotation with the ID of the run that cordoned the node.
pub(crate) const CORDONED: &str = "kup.dev/cordoned";

/// The annotation that says why a node must stay cordoned, although it looks healthy.
pub(crate) const BROKEN: &str = "kup.dev/broken";

/// The annotation with the facts that a node has lost in its test, as JSON. Without [`BROKEN`], kup itself has returned
/// the node to service despite them.
pub(crate) const LOST: &str = "kup.dev/lost";

/// The annotation with the facts of a node from before its first change, as JSON. It lasts as long as [`CORDONED`] or [`LOST`].
pub(crate) const BASELINE: &str = "kup.dev/baseline";

/// The taint of a cordoned node.
pub(crate) const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";

/// The message for a node that someone else cordoned.
pub(crate) const LEFT: &str = "cordoned by another client, so kup leaves it cordoned";

/// How often kup retries a patch when the node changes between the read and the patch.
const TRIES: u32 = 5;

/// The actor that cordoned a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CordonOwner {
    /// The node is schedulable.
    None,
    /// A run of kup cordoned the node.
    Kup,
    /// Another tool or a user cordoned the node.
    Other,
}

impl CordonOwner {
    /// Returns who cordoned a node. `mark` is its annotation [`CORDONED`].
    pub(crate) fn of(is_unschedulable: bool, mark: Option<&str>) -> CordonOwner {
        match (is_unschedulable, mark) {
            (false, _) => CordonOwner::None,
            (true, Some(_)) => CordonOwner::Kup,
            (true, None) => CordonOwner::Other,
        }
    }
}

/// Returns who cordoned a node.
pub(crate) fn cordon_owner(node: &LiveNode) -> CordonOwner {
    CordonOwner::of(node.is_unschedulable, node.cordoned_by.as_deref())
}

/// Cordons a node, unless it is already cordoned. Returns whether this call cordoned it.
pub(crate) async fn cordon(kube: &kube::Client, name: &str, run: &str) -> Result<bool> {
    cordon_with(kube, name, run, None).await
}

/// The same with the annotation [`BASELINE`].
pub(crate) async fn cordon_with(
    kube: &kube::Client,
    name: &str,
    run: &str,
    baseline: Option<String>,
) -> Result<bool> {
    change(kube, name, |node| {
        let mut patch = json!({
            "metadata": { "annotations": { CORDONED: run } },
            "spec": { "unschedulable": true },
        });
        if let Some(baseline) = &baseline {
            patch["metadata"]["annotations"][BASELINE] = json!(baseline);
        }
        // A cordoned node takes no pods, so it needs no mark.
        if let Some(taints) = other_taints(node) {
            patch["spec"]["taints"] = json!(taints);
        }
        // If a person has uncordoned a broken node, kup assumes that it is repaired.
        remove_broken(node, &mut patch);
        (cordon_owner(node) == CordonOwner::None).then_some(patch)
    })
    .await
}

/// Cordons a broken node that someone has uncordoned. Unlike [`cordon`], this keeps the record of its regressions.
pub(crate) async fn cordon_again(kube: &kube::Client, name: &str, run: &str) -> Result<bool> {
    let patch =
        json!({ "metadata": { "annotations": { CORDONED: run } }, "spec": { "unschedulable": true } });
    change(kube, name, |node| (!node.is_unschedulable).then(|| patch.clone())).await
}

/// Reverts a cordon of kup. That neither repairs nor accepts a regression, so its record stays for the next node test.
pub(crate) async fn revert(kube: &kube::Client, name: &str) -> Result<()> {
    change(kube, name, |node| uncordon_patch(node, node.has_regressions)).await.map(drop)
}

/// Returns the patch that uncordons a node if kup cordoned it. If a user has already uncordoned the node, it still removes the
/// annotation. Otherwise a later cordon by someone else would look like kup's.
fn uncordon_patch(node: &LiveNode, keeps_regressions: bool) -> Option<Json> {
    let mut patch = json!({});
    if node.cordoned_by.is_some() {
        patch =
            json!({ "metadata": { "annotations": { CORDONED: null } }, "spec": { "unschedulable": null } });
    }
    if node.broken.is_some() {
        patch["metadata"]["annotations"][BROKEN] = Json::Null;
    }
    if node.has_baseline && !keeps_regressions {
        patch["metadata"]["annotations"][BASELINE] = Json::Null;
    }
    if node.has_regressions && !keeps_regressions {
        patch["metadata"]["annotations"][LOST] = Json::Null;
    }
    node_marks::remove(node, &mut patch);
    if patch == json!({}) { None } else { Some(patch) }
}

/// Removes the record of regressions from a node that has passed its test.
pub(crate) async fn clear_regressions(kube: &kube::Client, name: &str) -> Result<bool> {
    change(kube, name, |node| {
        let mut patch = json!({ "metadata": { "annotations": { BROKEN: null, LOST: null } } });
        if cordon_owner(node) != CordonOwner::Kup {
            patch["metadata"]["annotations"][BASELINE] = Json::Null;
        }
        Some(patch)
    })
    .await
}

fn remove_broken(node: &LiveNode, patch: &mut Json) {
    if node.broken.is_some() {
        patch["metadata"]["annotations"][BROKEN] = Json::Null;
        patch["metadata"]["annotations"][LOST] = Json::Null;
    }
}

/// Uncordons the node of a step if kup cordoned it. The node has passed its test, or the user has skipped that.
pub(crate) async fn uncordon_step(cx: &Context) -> Result<()> {
    let keeps_regressions = false;
    change(&api::client(&cx.ports)?, node_of(cx)?, |node| uncordon_patch(node, keeps_regressions))
        .await
        .map(drop)
}

/// Reads a node and applies the patch that `wanted` returns. The patch has the resource version that
/// was read, so it cannot overwrite changes made in between. After a conflict, the node is read again.
pub(crate) async fn change(
    kube: &kube::Client,
    name: &str,
    wanted: impl Fn(&LiveNode) -> Option<serde_json::Value>,
) -> Result<bool> {
    let what = format!("patch node {name}");
    for _ in 0..TRIES {
        let node = api::live_node(kube, name).await?;
        let Some(mut patch) = wanted(&node) else { return Ok(false) };
        patch["metadata"]["resourceVersion"] = json!(node.resource_version);
        if api::unless(&[409], &what, api::patch_node(kube, name, &patch)).await?.is_some() {
            return Ok(true);
        }
    }
    Err(Failure::transient(format!("cannot {what}: another client keeps changing it")))
}

/// Returns the taints that a node has besides [`OLD`], or `None` if it does not have that one.
pub(crate) fn other_taints(node: &LiveNode) -> Option<Vec<&Taint>> {
    let all = &node.taints;
    all.iter().any(|taint| taint.key == OLD).then(|| all.iter().filter(|taint| taint.key != OLD).collect())
}
