//! `check nodes ready`: checks that every node is Ready, still has its kubelet, and has no resource pressure. A plan also
//! shows the leftovers of earlier runs with this check, because nearly each playbook has it.

use engine::problem::{Failure, FailureClass, Note};
use runtime::action::Context;

use crate::checks::{Findings, nameless};
use crate::finding::NODE_NOT_READY;
use crate::health::lost_node::NodeAbsence;
use crate::health::{self, heartbeat};
use crate::host::Host;
use crate::verb::{Result, count};
use crate::{api, args, leftovers};

/// Implements `check nodes ready`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let kube = api::client(&cx.ports)?;
    let excluded = &cx.inventory.excluded;
    let all = api::live_nodes(&kube).await?;
    let mut names = Vec::new();
    let mut unfit = Vec::new();
    let mut cordoned = Vec::new();
    let mut to_repair = Vec::new();
    for node in all.iter().filter(|node| !excluded.contains(&node.name)) {
        let was_down = cx.inventory.nodes.get(&node.name).is_some_and(|known| !known.ready);
        if was_down && args::has_node(cx, "repairs", &node.name) && cx.inventory.is_chosen(&node.name) {
            to_repair
                .extend(health::node::unfit(node).map(|why| format!("{why}; the run starts with this node")));
            continue;
        }
        names.push(node.name.as_str());
        unfit.extend(health::node::problem(node).map(|why| (node.name.clone(), why)));
        if node.is_unschedulable {
            cordoned.push(node.name.clone());
        }
    }
    let mut silent = heartbeat::SilentNodes::default();
    if unfit.is_empty() {
        silent = heartbeat::silent_nodes(&cx.ports, &cx.inventory, &names).await?;
        unfit.extend(silent.names.iter().map(|name| (name.clone(), heartbeat::problem(name))));
    }

    let mut findings = Findings::default();
    // During the run, its own cordons would count too.
    if cx.is_plan() {
        leftovers::warn(cx, &mut findings).await;
        // A run that has no work on such a node does not test it.
        for node in all.iter().filter(|node| node.has_regressions && node.broken.is_none()) {
            let text = format!("{} is in service although it failed its last node test", node.name);
            findings.warn(nameless(text).with_hint("retest it with `kup run std/validate`"));
        }
    }
    if let Some((_, first)) = unfit.first() {
        for (name, why) in &unfit {
            let hint = all.iter().find(|node| node.name == *name).and_then(|node| advice(cx, node));
            findings.refuse(NODE_NOT_READY.at(name, why.to_string()).with_hint(hint.unwrap_or_default()));
        }
        let failed = findings.conclude(String::new(), "fix these nodes before you upgrade");
        // The node may become Ready a moment later.
        return failed.map_err(|failure| Failure {
            class: FailureClass::Transient,
            cause: first.cause.clone(),
            ..failure
        });
    }

    let mut ready = format!("{} Ready", count(names.len(), "node"));
    if !excluded.is_empty() {
        ready.push_str(&format!("; excluded: {}", excluded.join(", ")));
    }
    if !cordoned.is_empty() {
        ready.push_str(&format!("; already cordoned: {}", cordoned.join(", ")));
    }
    to_repair.into_iter().for_each(|text| findings.warn(nameless(text)));
    if silent.lacks_right {
        findings.warn(nameless(format!("your user needs {}", heartbeat::MISSING_RIGHT)));
    }
    findings.conclude(ready, "")
}

/// Returns the advice for a node whose kubelet no longer reports.
fn advice(cx: &Context, node: &api::LiveNode) -> Option<String> {
    let name = &node.name;
    let absence = NodeAbsence::of(node.ready.as_ref(), cx.ports.clock.wall())?;

    let is_up = absence.with_login(&cx.inventory, name) == NodeAbsence::KubeletOnly;
    Some(match cx.inventory.nodes.get(name).filter(|_| is_up) {
        Some(known) => health::node::kubelet_hint(&Host::named(cx, known)),
        None => absence.advice(&cx.inventory, name),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Cluster, context};
    use serde_json::json;

    #[tokio::test]
    async fn counts_nodes_and_reports_cordoned_ones() {
        let cluster = Cluster::new();
        for name in ["cp1", "w1", "w2"] {
            cluster.node(name, "v1.33.4", name == "cp1");
        }
        let cx = context(&cluster, "", &[]).await;
        assert_eq!(check(&cx).await.unwrap(), "3 nodes Ready");
        let mut w2 = cluster.get("/api/v1/nodes/w2");
        w2["spec"]["unschedulable"] = json!(true);
        cluster.put("/api/v1/nodes/w2", w2);
        assert_eq!(check(&cx).await.unwrap(), "3 nodes Ready; already cordoned: w2");
    }

    #[tokio::test]
    async fn reports_a_node_whose_kubelet_has_just_stopped() {
        let cluster = Cluster::new();
        cluster.node("w1", "v1.33.4", false);
        cluster.lease("kube-node-lease", "w1", "2026-11-21T11:59:40.000000Z");
        let cx = context(&cluster, "", &[]).await;
        let failure = check(&cx).await.unwrap_err();
        assert_eq!(
            failure.message,
            "node w1 still shows Ready, but its kubelet has stopped sending heartbeats"
        );
        let list = "GET /apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
        cluster.answer(list, 403, json!({ "kind": "Status", "code": 403, "message": "forbidden" }));
        assert!(check(&cx).await.unwrap().warnings()[0].contains("`kup rbac`"));
    }

    #[tokio::test]
    async fn ignores_excluded_nodes() {
        let cluster = Cluster::new();
        cluster.node("w1", "v1.33.4", false);
        cluster.put("/api/v1/nodes/w2", json!({ "metadata": { "name": "w2" }, "spec": {}, "status": {} }));
        let mut cx = context(&cluster, "", &[]).await;
        assert_eq!(check(&cx).await.unwrap_err().message, "node w2 has never been Ready");
        cx.inventory = std::sync::Arc::new(cx.inventory.without(&["w2".to_string()]));
        assert_eq!(check(&cx).await.unwrap(), "1 node Ready; excluded: w2");
    }

    #[tokio::test]
    async fn reports_all_unhealthy_nodes() {
        let cluster = Cluster::new();
        for (name, condition) in [("w1", "DiskPressure"), ("w2", "Ready")] {
            cluster.node(name, "v1.33.4", false);
            let mut node = cluster.get(&format!("/api/v1/nodes/{name}"));
            let status = if condition == "Ready" { "Unknown" } else { "True" };
            node["status"]["conditions"] = json!([
                { "type": condition, "status": status, "reason": "NodeStatusUnknown" },
                { "type": if condition == "Ready" { "PIDPressure" } else { "Ready" }, "status": if condition == "Ready" { "False" } else { "True" } },
            ]);
            cluster.put(&format!("/api/v1/nodes/{name}"), node);
        }
        let cx = context(&cluster, "", &[]).await;
        let failure = check(&cx).await.unwrap_err();
        assert_eq!(failure.message, "node w1 has DiskPressure; node w2 is NotReady (NodeStatusUnknown)");
    }
}
