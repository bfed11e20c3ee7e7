//! `cordon`: makes a node unschedulable, and adds the ID of the run as an annotation in the same patch.
//! kup only ever uncordons nodes that it has cordoned itself, also after a crash and from another host.

use crate::api::LiveNode;
use crate::applications::marks;
use crate::node::old_workers;
use crate::verb::*;

/// The annotation with the ID of the run that cordoned the node.
pub(crate) const CORDONED: &str = "kup.dev/cordoned";

/// The taint of a cordoned node.
pub(crate) const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";

/// The message for a node that someone else cordoned.
pub(crate) const LEFT: &str = "cordoned by another client, so kup leaves it cordoned";

/// How often kup retries a patch when the node changes between the read and the patch.
const TRIES: u32 = 5;

pub(crate) struct Cordon;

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

/// Returns the node of a step: its argument `node`, or the node of its lane.
pub(crate) fn node_of(cx: &Context) -> Result<&str> {
    let named = args::node(cx, "node").or(cx.node.as_ref().map(|node| node.name.as_str()));
    named.ok_or_else(|| Failure::last("the step has no node").with_hint("give it `node=NAME`"))
}

/// Cordons a node, unless it is already cordoned. Returns whether this call cordoned it.
pub(crate) async fn cordon(kube: &kube::Client, name: &str, run: &str) -> Result<bool> {
    change(kube, name, |node| {
        let mut patch = json!({
            "metadata": { "annotations": { CORDONED: run } },
            "spec": { "unschedulable": true },
        });
        // A cordoned node takes no pods, so it needs no mark.
        if let Some(taints) = old_workers::other_taints(node) {
            patch["spec"]["taints"] = json!(taints);
        }
        (cordon_owner(node) == CordonOwner::None).then_some(patch)
    })
    .await
}

/// Uncordons a node if kup cordoned it. Returns whether it changed the node. If a user has already uncordoned
/// the node, this still removes the annotation. Otherwise a later cordon by someone else would look like kup's.
pub(crate) async fn uncordon(kube: &kube::Client, name: &str) -> Result<bool> {
    change(kube, name, |node| {
        let mut patch =
            json!({ "metadata": { "annotations": { CORDONED: null } }, "spec": { "unschedulable": null } });
        marks::remove(node, &mut patch);
        node.cordoned_by.is_some().then_some(patch)
    })
    .await
}

/// Uncordons the node of a step if kup cordoned it.
pub(crate) async fn uncordon_step(cx: &Context) -> Result<()> {
    uncordon(&api::client(&cx.ports)?, node_of(cx)?).await.map(drop)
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

#[async_trait]
impl Action for Cordon {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let node = api::live_node(&api::client(&cx.ports)?, node_of(cx)?).await?;
        Ok(match cordon_owner(&node) {
            CordonOwner::None => needs("schedulable", "cordoned"),
            CordonOwner::Kup => done("cordoned"),
            CordonOwner::Other => done(LEFT),
        })
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        cordon(&api::client(&cx.ports)?, node_of(cx)?, &cx.run_id).await?;
        Ok(Progress::Done(Value::None))
    }

    async fn undo(&self, cx: &Context, _: &Value) -> Result<()> {
        uncordon_step(cx).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Cluster, context};

    const W1: &str = "/api/v1/nodes/w1";

    #[tokio::test]
    async fn sets_the_run_id_in_the_same_patch() {
        let cluster = Cluster::new();
        cluster.node("w1", "v1.33.4", false);
        let cx = context(&cluster, "w1", &[]).await;
        assert!(
            matches!(Cordon.check(&cx).await, Ok(Check::Needs { current: now, .. }) if now == "schedulable")
        );
        Cordon.start(&cx, &Value::None).await.unwrap();
        let patch = json!({
            "metadata": { "annotations": { "kup.dev/cordoned": "run-1" }, "resourceVersion": "1" },
            "spec": { "unschedulable": true },
        });
        assert_eq!(cluster.sent("PATCH /api/v1/nodes/w1"), [patch]);
        assert_eq!(Cordon.check(&cx).await, Ok(Check::Done("cordoned".into())));
    }

    #[tokio::test]
    async fn undo_removes_the_annotation() {
        let cluster = Cluster::new();
        cluster.node("w1", "v1.33.4", false);
        let cx = context(&cluster, "w1", &[]).await;
        Cordon.start(&cx, &Value::None).await.unwrap();
        Cordon.undo(&cx, &Value::None).await.unwrap();
        let node = cluster.get(W1);
        assert_eq!((&node["spec"], &node["metadata"]["annotations"]), (&json!({}), &json!({})));
    }

    #[tokio::test]
    async fn leaves_nodes_that_a_user_cordoned() {
        let cluster = Cluster::new();
        cluster.node("w1", "v1.33.4", false);
        let mut node = cluster.get(W1);
        node["spec"]["unschedulable"] = json!(true);
        cluster.put(W1, node);
        let cx = context(&cluster, "w1", &[]).await;
        assert_eq!(Cordon.check(&cx).await, Ok(Check::Done(LEFT.into())));
        Cordon.start(&cx, &Value::None).await.unwrap();
        Cordon.undo(&cx, &Value::None).await.unwrap();
        assert_eq!(cluster.sent("PATCH /api/v1/nodes/w1"), Vec::<serde_json::Value>::new());
    }

    #[tokio::test]
    async fn reads_the_node_again_after_a_conflict() {
        let cluster = Cluster::new();
        cluster.node("w1", "v1.33.4", false);
        let conflict = json!({ "kind": "Status", "code": 409, "message": "modified" });
        cluster.answer("PATCH /api/v1/nodes/w1", 409, conflict);
        let cx = context(&cluster, "w1", &[]).await;
        Cordon.start(&cx, &Value::None).await.unwrap();
        assert_eq!(cluster.get(W1)["spec"]["unschedulable"], true);
    }

    #[tokio::test]
    async fn fails_without_a_cluster() {
        let cluster = Cluster::new();
        cluster.node("w1", "v1.33.4", false);
        let mut cx = context(&cluster, "w1", &[]).await;
        cx.ports.kube = None;
        let failure = Cordon.check(&cx).await.unwrap_err();
        assert_eq!(failure.message, "needs a cluster; kup was given hosts only");
    }
}
