//! `uncordon`: makes a node schedulable again if kup cordoned it.

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::Inventory;
use engine::problem::Note;
use runtime::action::{Action, Arguments, Check, Context, Progress};

use crate::node::drain::surge;
use crate::scheduling::cordon::{self, CordonOwner, LEFT};
use crate::verb::{Result, done, needs_with};
use crate::{api, args};

pub(crate) struct Uncordon;

#[async_trait]
impl Action for Uncordon {
    fn needs_ssh(&self, _: &Arguments, _: &Inventory) -> bool {
        false
    }

    async fn check(&self, cx: &Context) -> Result<Check> {
        let node = api::live_node(&api::client(&cx.ports)?, args::node_of(cx)?).await?;
        let claimed = node.cordoned_by.is_some();
        let is_of_earlier_run = node.cordoned_by.as_ref().is_some_and(|run| *run != cx.run_id);
        let before = if is_of_earlier_run { Value::Bool(true) } else { Value::None };
        Ok(match cordon::cordon_owner(&node) {
            CordonOwner::None if claimed => {
                needs_with("uncordoned manually, still annotated by kup", "schedulable", before)
            }
            CordonOwner::None => done("schedulable"),
            CordonOwner::Kup => needs_with("cordoned", "schedulable", before),
            CordonOwner::Other => done(left_cordoned(args::node_of(cx)?)),
        })
    }

    async fn start(&self, cx: &Context, is_of_earlier_run: &Value) -> Result<Progress> {
        // The drain of that run may have ended in the middle of a `surge`.
        let mut warning = None;
        if *is_of_earlier_run == Value::Bool(true) {
            let restored = surge::restore(&api::client(&cx.ports)?, args::node_of(cx)?).await;
            warning = restored.err().map(|failure| format!("{}; see `kup run std/release`", failure.message));
        }

        cordon::uncordon_step(cx).await?;
        Ok(match warning {
            Some(warning) => Progress::Noted(Note::from("schedulable").with_warnings([warning])),
            None => Progress::Done(Value::None),
        })
    }
}

/// Returns the result for a node that kup leaves cordoned. Pods that find no other node do not start again.
fn left_cordoned(node: &str) -> Note {
    let warning = format!("{node} stays unschedulable until you run `kubectl uncordon {node}`");
    Note::from(LEFT).with_warnings([warning])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{Cluster, context};

    async fn after(spec: serde_json::Value, annotations: serde_json::Value) -> (Check, serde_json::Value) {
        let cluster = Cluster::new();
        cluster.node("w1", "v1.33.4", false);
        let mut node = cluster.get("/api/v1/nodes/w1");
        node["spec"] = spec;
        node["metadata"]["annotations"] = annotations;
        cluster.put("/api/v1/nodes/w1", node);
        let cx = context(&cluster, "w1", &[]).await;
        let check = Uncordon.check(&cx).await.unwrap();
        Uncordon.start(&cx, &Value::None).await.unwrap();
        let node = cluster.get("/api/v1/nodes/w1");
        (check, json!([node["spec"], node["metadata"]["annotations"]]))
    }

    #[tokio::test]
    async fn uncordons_nodes_that_any_run_of_kup_cordoned() {
        let (check, node) =
            after(json!({ "unschedulable": true }), json!({ "kup.dev/cordoned": "run-0" })).await;
        assert!(matches!(check, Check::Needs { current: now, .. } if now == "cordoned"));
        assert_eq!(node, json!([{}, {}]));
    }

    #[tokio::test]
    async fn leaves_nodes_that_a_user_cordoned() {
        let (check, node) = after(json!({ "unschedulable": true }), json!({})).await;
        let note = Note::from("cordoned by another client, so kup leaves it cordoned");
        let warning = "w1 stays unschedulable until you run `kubectl uncordon w1`".to_string();
        assert_eq!(check, Check::Done(note.with_warnings([warning])));
        assert_eq!(node, json!([{ "unschedulable": true }, {}]));
    }

    #[tokio::test]
    async fn removes_the_annotation_from_a_node_that_a_user_uncordoned() {
        let (check, node) = after(json!({}), json!({ "kup.dev/cordoned": "run-0" })).await;
        assert!(matches!(check, Check::Needs { .. }));
        assert_eq!(node, json!([{}, {}]));
    }
}
