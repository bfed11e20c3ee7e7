//! `check requests`: reports pods that request no CPU or no memory. After a drain, the scheduler can put them on a node that is
//! full already, and the forecast of drains cannot know whether they fit.

use std::collections::BTreeSet;

use engine::problem::Note;
use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};
use runtime::action::Context;

use crate::checks::{Findings, MOST_NAMED};
use crate::pod_owner::Workload;
use crate::verb::{Result, count, first_of};
use crate::{api, args};

/// Implements `check requests`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let mut total = 0;
    let mut lacking = 0;
    let mut workloads = BTreeSet::new();
    api::each("list the pods", &api::client(&cx.ports)?, |pod: Pod| {
        total += usize::from(evictable(&pod));
        if evictable(&pod) && !has_requests(&pod) {
            lacking += 1;
            workloads.insert(Workload::of(&pod.metadata).name_in_plan());
        }
    })
    .await?;
    let mut findings = Findings::default();
    if lacking > 0 {
        let workloads = first_of(&Vec::from_iter(workloads), MOST_NAMED);
        let text =
            format!("pods without CPU or memory requests can overload the node they move to: {workloads}");
        findings.add(args::is(cx, "missing", "refuse"), text);
    }
    let summary =
        format!("{} of {} to be evicted have resource requests", total - lacking, count(total, "pod"));
    findings
        .conclude(summary, "set `resources.requests` on their containers, or add a LimitRange with defaults")
}

/// Returns whether a drain moves a pod. It leaves DaemonSet pods and static pods on the node, and nothing replaces pods that have
/// finished or are ending.
fn evictable(pod: &Pod) -> bool {
    let is_ending = pod.metadata.deletion_timestamp.is_some();
    !api::is_owned_by(pod, "DaemonSet") && !is_ending && !api::is_static(pod) && !api::is_finished(pod)
}

/// Returns whether CPU and memory are requested, by the pod as a whole or by each of its containers.
fn has_requests(pod: &Pod) -> bool {
    let Some(spec) = &pod.spec else { return true };
    ["cpu", "memory"].iter().all(|name| {
        let asks = |resources: &Option<ResourceRequirements>| {
            resources.iter().flat_map(|all| &all.requests).any(|requests| requests.contains_key(*name))
        };
        asks(&spec.resources) || spec.containers.iter().all(|container| asks(&container.resources))
    })
}

#[cfg(test)]
mod tests {
    use dsl::value::Value;
    use serde_json::json;

    use super::*;
    use crate::testing::{Cluster, context};

    #[tokio::test]
    async fn reports_the_pods_without_requests_that_a_drain_moves() {
        let cluster = Cluster::new();
        cluster.node("w1", "v1.33.4", false);
        let both = json!({ "requests": { "cpu": "1", "memory": "1Gi" } });
        cluster.pod("a", "sized", "w1", |pod| pod["spec"]["containers"][0]["resources"] = both.clone());
        cluster.pod("b", "whole", "w1", |pod| pod["spec"]["resources"] = both.clone());
        cluster
            .pod("c", "log", "w1", |pod| pod["metadata"]["ownerReferences"][0]["kind"] = json!("DaemonSet"));
        cluster.pod("d", "ended", "w1", |pod| pod["status"]["phase"] = json!("Succeeded"));
        let cx = context(&cluster, "", &[]).await;
        assert_eq!(check(&cx).await.unwrap(), "2 of 2 pods to be evicted have resource requests");
        cluster.pod("shop", "api-5d9-x", "w1", |pod| {
            pod["spec"]["containers"][0]["resources"] = json!({ "requests": { "cpu": "1" } });
            pod["metadata"]["ownerReferences"][0]["name"] = json!("api-5d9");
            pod["metadata"]["labels"]["pod-template-hash"] = json!("5d9");
        });
        assert!(check(&cx).await.unwrap().ends_with("can overload the node they move to: shop/api"));
        let cx = context(&cluster, "", &[("missing", Value::Word("refuse".into()))]).await;
        assert!(check(&cx).await.unwrap_err().message.ends_with("shop/api"));
    }
}
