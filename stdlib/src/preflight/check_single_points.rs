//! `check single points`: reports components that have only one replica, and are therefore unavailable while their node is upgraded.

use engine::problem::Note;
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use runtime::action::Context;

use super::listing;
use crate::checks::{Findings, MOST_NAMED};
use crate::finding::SINGLE_POINT;
use crate::verb::{Result, first_of};
use crate::{api, args};

/// Implements `check single points`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let refuse = args::is(cx, "single", "refuse");
    let kube = api::client(&cx.ports)?;
    let mut findings = Findings::default();
    // Many clusters have single replicas on purpose. By default, this is therefore a note and not a warning.
    let mut report = |what: &str, text: String| match refuse {
        true => findings.refuse(SINGLE_POINT.at(what, text)),
        false => findings.note(text),
    };
    let apiservers: Vec<_> = cx.inventory.nodes.values().filter(|node| node.apiserver.is_some()).collect();
    if let [only] = apiservers.as_slice() {
        let text = format!("the only API server is on {}: the API is down while it restarts", only.name);
        report("apiserver", text);
    }
    let mut alone: Vec<String> = Vec::new();
    let mut note = |kind: &str, metadata: &ObjectMeta, replicas: Option<i32>| {
        if replicas.unwrap_or(1) == 1 {
            alone.push(format!("{kind} {}", api::full_name(metadata)));
        }
    };
    let unseen_deployments =
        listing::each::<Deployment, _>("list the Deployments", &kube, refuse, |deployment: Deployment| {
            note("Deployment", &deployment.metadata, deployment.spec.replicas);
        })
        .await?;
    let unseen_sets =
        listing::each::<StatefulSet, _>("list the StatefulSets", &kube, refuse, |set: StatefulSet| {
            note("StatefulSet", &set.metadata, set.spec.replicas);
        })
        .await?;
    let is_dns = |name: &String| name.starts_with("Deployment kube-system/") && name.contains("coredns");
    let (dns, alone): (Vec<String>, _) = alone.into_iter().partition(is_dns);
    if let Some(dns) = dns.first() {
        let text = format!("{dns} has one replica: cluster DNS is down while its node is drained");
        report("dns", text);
    }
    if !alone.is_empty() {
        let text = format!(
            "single-replica workloads are down while they are rescheduled: {}",
            first_of(&alone, MOST_NAMED)
        );
        report("workloads", text);
    }
    findings.warnings.extend(unseen_deployments.into_iter().chain(unseen_sets));
    findings.conclude("checked for single points of failure".to_string(), "add a second replica")
}

#[cfg(test)]
mod tests {
    use dsl::value::Value;
    use serde_json::json;

    use super::*;
    use crate::testing::{Cluster, context, named};

    fn workload(cluster: &Cluster, kind: &str, namespace: &str, name: &str, replicas: i32) {
        let spec = json!({ "replicas": replicas, "selector": {}, "serviceName": name, "template": {} });
        let object = json!({ "metadata": named(namespace, name), "spec": spec });
        cluster.put(&format!("/apis/apps/v1/namespaces/{namespace}/{kind}/{name}"), object);
    }

    #[tokio::test]
    async fn reports_single_replicas() {
        let cluster = Cluster::new();
        cluster.node("cp1", "v1.33.4", true);
        cluster.control_plane("cp1", "v1.33.4");
        workload(&cluster, "deployments", "kube-system", "coredns", 1);
        workload(&cluster, "deployments", "shop", "web", 2);
        workload(&cluster, "statefulsets", "shop", "db", 1);
        let cx = context(&cluster, "", &[("single", Value::Text("note".into()))]).await;
        let text = check(&cx).await.unwrap();
        assert_eq!(
            text,
            "checked for single points of failure; note: the only API server is on cp1: the API is down while it restarts; note: Deployment \
             kube-system/coredns has one replica: cluster DNS is down while its node is drained; note: single-replica \
             workloads are down while they are rescheduled: StatefulSet shop/db"
        );
        let cx = context(&cluster, "", &[("single", Value::Text("refuse".into()))]).await;
        assert!(check(&cx).await.unwrap_err().message.starts_with("the only API server is on cp1"));
    }

    #[tokio::test]
    async fn accepts_a_cluster_with_two_replicas() {
        let cluster = Cluster::new();
        for name in ["cp1", "cp2"] {
            cluster.node(name, "v1.33.4", true);
            cluster.control_plane(name, "v1.33.4");
        }
        workload(&cluster, "deployments", "kube-system", "coredns", 2);
        let cx = context(&cluster, "", &[("single", Value::Text("refuse".into()))]).await;
        assert_eq!(check(&cx).await.unwrap(), "checked for single points of failure");
    }
}
