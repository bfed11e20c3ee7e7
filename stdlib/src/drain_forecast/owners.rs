//! Finds the namespaces whose pods a drain moves, with the names of their owners.

use std::collections::{BTreeMap, BTreeSet};

use engine::plan::{Plan, StepId};
use engine::problem::Failure;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::Api;
use runtime::failed_read::OrLog;
use runtime::port::Ports;

use super::{DrainVerdict, availability_changes, read};
use crate::api::{self, ListSource};
use crate::node::drain::filters::{AllowedEvictions, PodAction, verdict};
use crate::node::drain::pods::{daemon_sets, pods_on};

/// The annotation of a namespace with the name of its owners.
pub const OWNERS: &str = "kup.dev/notify";

/// A namespace whose pods a drain moves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MovedNamespace {
    /// The name of the namespace.
    pub name: String,
    /// The name of its owners. `None` if it has no annotation [`OWNERS`].
    pub owners: Option<String>,
    /// The number of pods that move.
    pub pods: usize,
}

/// Returns the node that a step drains, or `None` if it drains none.
pub fn drained_node(plan: &Plan, step: StepId) -> Option<String> {
    let availability_change = availability_changes(plan, &[(0, step)]).pop()?;
    availability_change.drain.map(|_| availability_change.node)
}

/// Returns the namespaces that have pods on a node which a drain moves, without those that are already `known`.
#[runtime::boxed]
pub async fn moved_namespaces(
    ports: &Ports,
    node: &str,
    known: &BTreeSet<String>,
) -> Result<Vec<MovedNamespace>, Failure> {
    let kube = api::client(ports)?;
    let pods = pods_on(&kube, node, ListSource::Etcd);
    let (pods, daemon_sets) = futures::try_join!(pods, daemon_sets(&kube))?;

    // If the drain refuses a pod, it fails before it moves any.
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for pod in pods.iter().filter(|pod| !pod.is_finished) {
        if matches!(verdict(pod, &daemon_sets, AllowedEvictions::ALL), PodAction::Evict) {
            *counts.entry(pod.target.namespace.clone()).or_default() += 1;
        }
    }

    let namespaces = Api::<Namespace>::all(kube);
    let mut moved = Vec::new();
    for (name, pods) in counts.into_iter().filter(|(name, _)| !known.contains(name)) {
        let namespace = api::find(&format!("read namespace {name}"), namespaces.get(&name)).await?;
        let owners = namespace.and_then(|found| api::annotation(&found.metadata, OWNERS).map(str::to_string));
        moved.push(MovedNamespace { name, owners, pods });
    }
    Ok(moved)
}

/// Forecasts how long the drain of a step takes, in milliseconds. Returns `None` if this is unknown, or if the drain
/// needs help to finish.
#[runtime::boxed]
pub async fn drain_time(ports: &Ports, plan: &Plan, step: StepId) -> Option<u64> {
    let (cluster, _) = read(ports).await.or_log()?;
    let drain = cluster.forecast(&availability_changes(plan, &[(0, step)])).pop()?;
    (drain.verdict != DrainVerdict::Blocked).then_some(drain.ms)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::fixture::Fixture;
    use crate::testing::{Cluster, named};

    #[tokio::test]
    async fn finds_the_owners_of_the_pods_that_leave_a_node() {
        let cluster = Cluster::new();
        for (name, annotations) in
            [("shop", json!({ OWNERS: "shop-team" })), ("pay", json!({})), ("idle", json!({}))]
        {
            let mut metadata = named("", name);
            metadata["annotations"] = annotations;
            cluster.put(&format!("/api/v1/namespaces/{name}"), json!({ "metadata": metadata }));
        }
        let set = json!({ "metadata": named("idle", "agent") });
        cluster.put("/apis/apps/v1/namespaces/idle/daemonsets/agent", set);
        cluster.pod("idle", "agent-1", "w1", |pod| {
            pod["metadata"]["ownerReferences"][0]["kind"] = json!("DaemonSet");
            pod["metadata"]["ownerReferences"][0]["name"] = json!("agent");
        });
        cluster.pod("idle", "report-1", "w1", |pod| pod["status"]["phase"] = json!("Succeeded"));
        for (namespace, name, node) in
            [("shop", "web-1", "w1"), ("shop", "web-2", "w1"), ("pay", "db-1", "w1"), ("shop", "web-3", "w2")]
        {
            cluster.pod(namespace, name, node, |_| {});
        }
        let ports = Fixture::unreachable().ports(Some(&cluster));
        let moved = |name: &str, owners: Option<&str>, pods| MovedNamespace {
            name: name.to_string(),
            owners: owners.map(str::to_string),
            pods,
        };
        let pay = moved("pay", None, 1);
        let shop = moved("shop", Some("shop-team"), 2);
        let found = moved_namespaces(&ports, "w1", &BTreeSet::new()).await.unwrap();
        assert_eq!(found, [pay.clone(), shop]);
        let known = BTreeSet::from(["shop".to_string()]);
        assert_eq!(moved_namespaces(&ports, "w1", &known).await.unwrap(), [pay]);
    }
}
