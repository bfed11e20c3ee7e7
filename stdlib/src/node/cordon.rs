//! `cordon`: makes a node unschedulable, and adds the ID of the run as an annotation in the same patch.
//! kup only ever uncordons nodes that it has cordoned itself, also after a crash and from another host.

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::Inventory;
use runtime::action::{Action, Arguments, Check, Context, Progress};

use crate::api;
use crate::args::node_of;
use crate::node_test::baseline;
use crate::scheduling::cordon::{CordonOwner, LEFT, cordon_owner, cordon_with, revert};
use crate::verb::{Result, done, needs};

pub(crate) struct Cordon;

#[async_trait]
impl Action for Cordon {
    fn needs_ssh(&self, _: &Arguments, _: &Inventory) -> bool {
        false
    }

    async fn check(&self, cx: &Context) -> Result<Check> {
        let node = api::live_node(&api::client(&cx.ports)?, node_of(cx)?).await?;
        Ok(match cordon_owner(&node) {
            CordonOwner::None => needs("schedulable", "cordoned"),
            CordonOwner::Kup => done("cordoned"),
            CordonOwner::Other => done(LEFT),
        })
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let node = node_of(cx)?;
        cordon_with(&api::client(&cx.ports)?, node, &cx.run_id, baseline::for_cordon(cx, node)).await?;
        Ok(Progress::Done(Value::None))
    }

    async fn undo(&self, cx: &Context, _: &Value) -> Result<()> {
        revert(&api::client(&cx.ports)?, node_of(cx)?).await
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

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
        assert_eq!(failure.message, "requires a cluster, but kup has only a hosts file");
    }
}
