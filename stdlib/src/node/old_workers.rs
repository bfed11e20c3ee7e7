//! `mark old workers` and `unmark workers`: a soft taint on the workers that are still to be upgraded. The scheduler then prefers
//! the other nodes for evicted pods, so that most pods move only once. A cordon removes the taint from its node.
//! The soak uses the same taint to steer pods to the canaries.

use std::sync::Arc;

use async_trait::async_trait;
use dsl::value::{Value, Version};
use engine::inventory::{Inventory, Node};
use futures::{StreamExt, TryStreamExt};
use runtime::action::{Action, Arguments, Check, Context, Progress};
use runtime::port::Ports;
use serde_json::{Value as Json, json};

use crate::api::{self, LiveNode};
use crate::args;
use crate::scheduling::cordon::{self, CordonOwner, OLD, cordon_owner, other_taints};
use crate::verb::{Result, count, done, needs};

/// How many nodes are patched at the same time.
const AT_ONCE: usize = 8;

/// The value of the taints of a soak, which must leave those of `mark old workers` in place.
const FOR_CANARY: &str = "canary";

/// Returns the patch that a node needs, if any.
type PatchOf = fn(&LiveNode) -> Option<Json>;

pub(crate) struct MarkOldWorkers;

pub(crate) struct UnmarkWorkers;

fn mark(node: &LiveNode) -> Option<Json> {
    with_taint(node, json!({ "key": OLD, "effect": "PreferNoSchedule" }))
}

fn mark_for_canary(node: &LiveNode) -> Option<Json> {
    with_taint(node, json!({ "key": OLD, "value": FOR_CANARY, "effect": "PreferNoSchedule" }))
}

/// Returns the patch that marks a node. A cordoned node takes no pods, so it needs no mark.
fn with_taint(node: &LiveNode, taint: Json) -> Option<Json> {
    if cordon_owner(node) != CordonOwner::None || other_taints(node).is_some() {
        return None;
    }
    let mut all = json!(node.taints);
    all.as_array_mut()?.push(taint);
    Some(json!({ "spec": { "taints": all } }))
}

fn unmark(node: &LiveNode) -> Option<Json> {
    other_taints(node).map(|others| json!({ "spec": { "taints": others } }))
}

fn unmark_for_canary(node: &LiveNode) -> Option<Json> {
    node.taints.iter().find(|taint| taint.key == OLD && taint.value.as_deref() == Some(FOR_CANARY))?;
    unmark(node)
}

/// Returns the nodes for which a patch is needed.
fn wanting(nodes: &[LiveNode], patch: PatchOf) -> Vec<String> {
    nodes.iter().filter(|node| patch(node).is_some()).map(|node| node.name.clone()).collect()
}

/// Patches nodes. A node that has left the cluster needs no patch.
async fn change(kube: &kube::Client, names: Vec<String>, patch: PatchOf) -> Result<()> {
    let changes = names.into_iter().map(|name| async move {
        match cordon::change(kube, &name, patch).await {
            Err(failure) if api::find_live_node(kube, &name).await?.is_some() => Err(failure),
            Ok(_) | Err(_) => Ok(()),
        }
    });
    futures::stream::iter(changes).buffer_unordered(AT_ONCE).try_collect().await
}

/// Removes the mark from one node.
pub(crate) async fn unmark_one(kube: &kube::Client, name: &str) -> Result<()> {
    change(kube, vec![name.to_string()], unmark).await
}

/// Patches all nodes of a cluster that need it.
async fn change_all(ports: &Ports, patch: PatchOf) -> Result<()> {
    let kube = api::client(ports)?;
    let names = wanting(&api::live_nodes(&kube).await?, patch);
    change(&kube, names, patch).await
}

/// Marks all nodes of the run except the canaries.
pub(crate) async fn steer_to(cx: &Context, canaries: &[String]) -> Result<()> {
    let kube = api::client(&cx.ports)?;
    let mut others = wanting(&api::live_nodes(&kube).await?, mark_for_canary);
    others.retain(|name| cx.inventory.nodes.contains_key(name) && !canaries.contains(name));
    change(&kube, others, mark_for_canary).await
}

/// Removes the marks of [`steer_to`].
pub(crate) async fn stop_steering(ports: &Ports) -> Result<()> {
    change_all(ports, unmark_for_canary).await
}

/// Returns the workers of the run that are older than its target.
async fn old_workers(cx: &Context, kube: &kube::Client) -> Result<Vec<LiveNode>> {
    let to = args::version(cx, "to")?;
    let mut nodes = Arc::unwrap_or_clone(api::live_nodes(kube).await?);
    nodes.retain(|node| {
        let known = cx.inventory.nodes.get(&node.name);
        known.is_some_and(|known| known.role() == "worker")
            && node.kubelet_version.parse().is_ok_and(|kubelet: Version| kubelet < to)
    });
    Ok(nodes)
}

/// Returns a control plane node that takes ordinary pods.
fn open_control_plane(cx: &Context) -> Option<&str> {
    let is_open = |node: &&Node| {
        let keeps_out = |taint: &String| taint.ends_with(":NoSchedule") || taint.ends_with(":NoExecute");
        node.control_plane && !node.unschedulable && !node.taints.iter().any(keeps_out)
    };
    cx.inventory.nodes.values().find(is_open).map(|node| node.name.as_str())
}

#[async_trait]
impl Action for MarkOldWorkers {
    fn needs_ssh(&self, _: &Arguments, _: &Inventory) -> bool {
        false
    }

    async fn check(&self, cx: &Context) -> Result<Check> {
        if let Some(node) = open_control_plane(cx) {
            return Ok(done(format!("not tainted, because {node} would receive most of the evicted pods")));
        }
        let old = old_workers(cx, &api::client(&cx.ports)?).await?;
        Ok(match wanting(&old, mark).len() {
            0 => done("no old workers to taint"),
            unmarked => needs(count(unmarked, "old worker"), "tainted"),
        })
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let kube = api::client(&cx.ports)?;
        let unmarked = wanting(&old_workers(cx, &kube).await?, mark);
        change(&kube, unmarked, mark).await?;
        Ok(Progress::Done(Value::None))
    }

    async fn undo(&self, cx: &Context, _: &Value) -> Result<()> {
        change_all(&cx.ports, unmark).await
    }
}

/// Its undo changes nothing, because a rollback needs no marks.
#[async_trait]
impl Action for UnmarkWorkers {
    fn needs_ssh(&self, _: &Arguments, _: &Inventory) -> bool {
        false
    }

    async fn check(&self, cx: &Context) -> Result<Check> {
        let nodes = api::live_nodes(&api::client(&cx.ports)?).await?;
        Ok(match wanting(&nodes, unmark).len() {
            0 => done("no worker is tainted"),
            marked => needs(count(marked, "tainted worker"), "untainted"),
        })
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        change_all(&cx.ports, unmark).await?;
        Ok(Progress::Done(Value::None))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Cluster, context};

    /// Returns a control plane node that takes no pods, two old workers and a new one. The first worker has a taint.
    fn cluster() -> Cluster {
        let cluster = Cluster::new();
        cluster.node("cp1", "v1.34.2", true);
        for (worker, version) in [("w1", "v1.33.4"), ("w2", "v1.33.4"), ("w3", "v1.34.2")] {
            cluster.node(worker, version, false);
        }
        set_taints(
            &cluster,
            "cp1",
            json!([{ "key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule" }]),
        );
        set_taints(&cluster, "w1", json!([{ "key": "disk", "value": "slow", "effect": "PreferNoSchedule" }]));
        cluster
    }

    fn set_taints(cluster: &Cluster, node: &str, taints: Json) {
        let path = format!("/api/v1/nodes/{node}");
        let mut object = cluster.get(&path);
        object["spec"]["taints"] = taints;
        cluster.put(&path, object);
    }

    /// Returns the keys of the taints of each worker.
    fn keys(cluster: &Cluster) -> [Vec<String>; 3] {
        ["w1", "w2", "w3"].map(|node| {
            let node = cluster.get(&format!("/api/v1/nodes/{node}"));
            let taints = node["spec"]["taints"].as_array().cloned().unwrap_or_default();
            taints.iter().map(|taint| taint["key"].as_str().unwrap().to_string()).collect()
        })
    }

    async fn upgrade(cluster: &Cluster) -> Context {
        context(cluster, "w1", &[("to", Value::Version("v1.34.2".parse().unwrap()))]).await
    }

    #[tokio::test]
    async fn marks_only_old_workers_and_keeps_their_other_taints() {
        let cluster = cluster();
        let cx = upgrade(&cluster).await;
        assert_eq!(MarkOldWorkers.check(&cx).await, Ok(needs("2 old workers", "tainted")));
        MarkOldWorkers.start(&cx, &Value::None).await.unwrap();
        assert_eq!(keys(&cluster), [vec!["disk", OLD], vec![OLD], vec![]]);
        assert_eq!(MarkOldWorkers.check(&cx).await, Ok(Check::Done("no old workers to taint".into())));
        assert_eq!(UnmarkWorkers.check(&cx).await, Ok(needs("2 tainted workers", "untainted")));
        UnmarkWorkers.start(&cx, &Value::None).await.unwrap();
        assert_eq!(keys(&cluster), [vec!["disk"], vec![], vec![]]);
        assert_eq!(UnmarkWorkers.check(&cx).await, Ok(Check::Done("no worker is tainted".into())));
    }

    #[tokio::test]
    async fn a_cordon_and_an_undo_remove_marks() {
        let cluster = cluster();
        let cx = upgrade(&cluster).await;
        MarkOldWorkers.start(&cx, &Value::None).await.unwrap();
        cordon::cordon(cx.ports.kube.as_ref().unwrap(), "w1", "run-1").await.unwrap();
        assert_eq!(keys(&cluster), [vec!["disk"], vec![OLD], vec![]]);
        assert_eq!(MarkOldWorkers.check(&cx).await, Ok(Check::Done("no old workers to taint".into())));
        MarkOldWorkers.undo(&cx, &Value::None).await.unwrap();
        assert_eq!(keys(&cluster), [vec!["disk"], vec![], vec![]]);
    }

    #[tokio::test]
    async fn marks_nothing_if_control_plane_nodes_take_pods() {
        let cluster = cluster();
        set_taints(&cluster, "cp1", json!([]));
        let check = MarkOldWorkers.check(&upgrade(&cluster).await).await;
        assert!(matches!(check, Ok(Check::Done(why)) if why.contains("cp1 would receive")));
    }
}
