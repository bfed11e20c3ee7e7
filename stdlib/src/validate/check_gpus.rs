//! `check gpus`: checks that every node with GPUs offers all of them, and that the GPU vendor's pods are healthy.
//! If the device plugin or the driver did not come back, the node is Ready but accepts no GPU workloads.

use engine::problem::{Failure, FailureClass, Note, Reason, RootCause};
use k8s_openapi::api::core::v1::Pod;
use runtime::action::Context;

use crate::api;
use crate::checks::Findings;
use crate::health::is_excluded;
use crate::health::pod::not_ready_anywhere;
use crate::inventory::{self, devices};
use crate::node::wait_gpus::{driver, is_vendors};
use crate::verb::{Result, count};

/// The label that NVIDIA's feature discovery sets on a node with a GPU (NVIDIA/k8s-device-plugin: docs/gpu-feature-discovery).
const PRESENT: &str = "nvidia.com/gpu.present";

/// Implements `check gpus`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let kube = api::client(&cx.ports)?;
    let nodes = api::nodes(&kube).await?;
    let through_dra = devices::gpus_by_node(&kube, &cx.inventory).await?;
    let mut findings = Findings::default();
    let mut offered = 0;
    let mut cause = None;
    for node in &nodes {
        let name = api::name(&node.metadata);
        if cx.inventory.excluded.iter().any(|excluded| excluded == name) {
            continue;
        }
        let now = node.status.as_ref().map_or(0, inventory::gpus) + through_dra.get(name).unwrap_or(&0);
        // The capacity also has the unhealthy GPUs.
        let all = node.status.as_ref().map_or(0, |status| inventory::gpus_of(status.capacity.as_ref()));
        let before = cx.inventory.nodes.get(name).map_or(0, |node| node.gpu);
        let wanted = all.max(before);
        let present = api::label(&node.metadata, PRESENT) == Some("true");
        offered += now;
        let problem = match driver(node) {
            Ok(Some(why)) => Some(why),
            Err(failure) => Some(failure.message),
            Ok(None) if now < wanted => Some(format!("{name} advertises {now} of {}", count(wanted, "GPU"))),
            Ok(None) => (present && now == 0).then(|| format!("{name} has GPUs but advertises none")),
        };
        if problem.is_some() {
            cause.get_or_insert_with(|| Box::new(RootCause::node(name)));
        }
        findings.against.extend(problem);
    }
    if offered == 0 && findings.against.is_empty() {
        return Ok("no node has a GPU".into());
    }
    let pods = api::all::<Pod>("list the pods", &kube).await?;
    let sick = pods.iter().filter(|pod| is_vendors(pod) && !api::is_finished(pod) && !is_excluded(cx, pod));
    let sick: Vec<Reason> = sick.filter_map(not_ready_anywhere).collect();
    findings.against.extend(sick.iter().map(Reason::to_string));
    // The message ends with the causes of the last pod.
    let causes = sick.last().map(|why| why.causes().into()).unwrap_or_default();
    let hint = "check the device plugin or GPU operator, and `nvidia-smi` on that node";
    // After a kubelet restarts, the device plugin must register again. This takes a moment.
    let concluded = findings.conclude(format!("nodes advertise {}", count(offered, "GPU")), hint);
    concluded.map_err(|failure| Failure { class: FailureClass::Transient, causes, cause, ..failure })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::testing::fixture::Fixture;

    fn node(capacity: &str, allocatable: &str, present: bool) -> Fixture {
        let fixture = Fixture::default();
        fixture.cluster.node("n1", "v1.34.2", false);
        let mut node = fixture.cluster.get("/api/v1/nodes/n1");
        node["status"]["capacity"] = json!({ "cpu": "8", "nvidia.com/gpu": capacity });
        node["status"]["allocatable"] = json!({ "cpu": "8", "nvidia.com/gpu": allocatable });
        if present {
            node["metadata"]["labels"] = json!({ PRESENT: "true" });
        }
        fixture.cluster.put("/api/v1/nodes/n1", node);
        fixture
    }

    async fn check(fixture: &Fixture, before: u64) -> String {
        let mut cx = fixture.step(&[]);
        let mut inventory = (*cx.inventory).clone();
        inventory.nodes[0].gpu = before;
        cx.inventory = Arc::new(inventory);
        super::check(&cx)
            .await
            .map_or_else(|failure| format!("no: {}", failure.message), |note| note.to_string())
    }

    #[tokio::test]
    async fn every_node_must_offer_all_its_gpus() {
        assert_eq!(check(&node("4", "4", true), 4).await, "nodes advertise 4 GPUs");
        assert_eq!(check(&node("4", "3", true), 3).await, "no: n1 advertises 3 of 4 GPUs");
        assert_eq!(check(&node("0", "0", false), 4).await, "no: n1 advertises 0 of 4 GPUs");
        assert_eq!(check(&node("0", "0", true), 0).await, "no: n1 has GPUs but advertises none");
        assert_eq!(check(&node("0", "0", false), 0).await, "no node has a GPU");
    }

    #[tokio::test]
    async fn reports_unhealthy_pods_of_the_vendor() {
        let fixture = node("4", "4", true);
        fixture.cluster.pod("gpu-operator", "nvidia-driver-x", "n1", |pod| {
            pod["metadata"]["ownerReferences"][0]["kind"] = json!("DaemonSet");
            pod["status"]["conditions"] = json!([{ "type": "Ready", "status": "False" }]);
        });
        let said = check(&fixture, 4).await;
        assert!(said.starts_with("no: pod gpu-operator/nvidia-driver-x on n1 is not Ready"), "{said}");
    }
}
