//! Detects nodes that left the cluster during a run, for example because an autoscaler removed them, and nodes that
//! joined it.

use std::collections::BTreeSet;

use async_trait::async_trait;
use engine::inventory::{Inventory, Node};
use engine::law::LiveCluster;
use runtime::action::{IsEnsured, NodePresence, StateSources};
use runtime::port::Ports;

use crate::api;
use crate::inventory::node_identity::{self, HostIdentity};
use crate::inventory::{cluster_id, live_cluster};

/// The fact that `delete node` ensures when it removes a node from the cluster.
pub(crate) const DELETED: &str = "deleted";

/// The fact that `etcd remove member` ensures.
pub(crate) const LEFT: &str = "left";

/// Returns whether a step of the plan deletes a node. A new node may get the same name.
pub(crate) fn is_deleted(is_ensured: &IsEnsured<'_>, node: &str) -> bool {
    is_ensured(&format!("{DELETED}({node})"))
}

/// Looks nodes up in the Kubernetes API.
pub(crate) struct ApiPresence;

#[async_trait]
impl NodePresence for ApiPresence {
    async fn is_gone(
        &self,
        node: &Node,
        inventory: &Inventory,
        ports: &Ports,
        is_ensured: &IsEnsured<'_>,
    ) -> bool {
        let may_leave = !node.outside_cluster && !inventory.cluster.is_empty();
        let name = node.name.as_str();
        if !may_leave || is_deleted(is_ensured, name) {
            return false;
        }
        let Some(kube) = ports.kube.clone() else { return false };
        // Only a 404 means that the node is gone. An API that does not answer proves nothing.
        let has_left = match api::find_node(&kube, name).await {
            Ok(None) => true,
            // Another machine has its name. If it is still cordoned, a person must decide.
            Ok(Some(found)) => !api::is_cordoned(&found) && HostIdentity::of(&found).is_other(node),
            // An API that does not answer has not said that the node is gone.
            Err(_) => false,
        };
        // The address may now lead to another cluster, for example that of a restarted `kubectl proxy`. That cluster does not know this node.
        has_left && cluster_id(ports).await.is_some_and(|cluster| cluster == inventory.cluster)
    }

    async fn gone_nodes(
        &self,
        inventory: &Inventory,
        ports: &Ports,
        is_ensured: &IsEnsured<'_>,
    ) -> Vec<String> {
        let seen = node_identity::listed(ports).await;
        let mut gone = Vec::new();
        if seen.is_empty() {
            return gone;
        }
        // A check must fail if a control plane node or an etcd member has disappeared.
        for node in inventory.nodes.values().filter(|node| node.role() == "worker") {
            let is_same = seen.get(&node.name).is_some_and(|seen| !seen.is_other(node));
            if !is_same && self.is_gone(node, inventory, ports, is_ensured).await {
                gone.push(node.name.clone());
            }
        }
        gone
    }

    async fn live_cluster(
        &self,
        inventory: &Inventory,
        ports: &Ports,
        is_ensured: &IsEnsured<'_>,
        sources: StateSources,
    ) -> Option<LiveCluster> {
        live_cluster::read(inventory, ports, is_ensured, sources).await
    }

    async fn joined_nodes(
        &self,
        inventory: &Inventory,
        ports: &Ports,
        is_ensured: &IsEnsured<'_>,
    ) -> Vec<String> {
        if inventory.cluster.is_empty() || is_upgraded_by_provider(inventory, is_ensured) {
            return Vec::new();
        }
        let is_known = |name: &String, seen: &HostIdentity| {
            let known = inventory.nodes.get(name);
            known.is_some_and(|known| !seen.is_other(known) || is_deleted(is_ensured, name))
                || inventory.excluded.contains(name)
        };
        let found = node_identity::listed(ports).await.into_iter();
        found.filter(|(name, seen)| !is_known(name, seen)).map(|(name, _)| name).collect()
    }
}

/// Returns whether a provider upgrades the cluster in this run. New nodes are then its result, and need no steps.
fn is_upgraded_by_provider(inventory: &Inventory, is_ensured: &IsEnsured<'_>) -> bool {
    if !inventory.hides_control_plane() {
        return false;
    }
    let groups: BTreeSet<&str> = inventory.nodes.values().map(Node::group).collect();
    is_ensured("apiserver(cluster)") || groups.iter().any(|group| is_ensured(&format!("kubelet({group})")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::fixture::Fixture;
    use crate::testing::{Cluster, named};

    /// Returns whether kup regards the node as gone, given one fact that a step ensures.
    async fn is_gone(node: Node, cluster: &Cluster, ensured: &str) -> bool {
        let inventory = Inventory { cluster: "cluster-1".into(), ..Inventory::default() };
        let ports = Fixture::unreachable().ports(Some(cluster));
        ApiPresence.is_gone(&node, &inventory, &ports, &|fact| fact == ensured).await
    }

    fn worker(name: &str) -> Node {
        Node { name: name.into(), ..Node::default() }
    }

    #[tokio::test]
    async fn only_deleted_nodes_are_gone() {
        let cluster = Cluster::new();
        cluster.put("/api/v1/nodes/w1", json!({ "metadata": named("", "w1") }));
        assert!(!is_gone(worker("w1"), &cluster, "").await);
        assert!(is_gone(worker("w2"), &cluster, "deleted(w1)").await);
        assert!(!is_gone(worker("w2"), &cluster, "deleted(w2)").await);
        assert!(is_gone(Node { control_plane: true, ..worker("cp2") }, &cluster, "").await);
        let outside = Node { outside_cluster: true, ..worker("etcd1") };
        assert!(!is_gone(outside, &cluster, "").await, "the API does not know this host");
        cluster.down(true);
        assert!(!is_gone(worker("w2"), &cluster, "").await, "an API that is down says nothing of nodes");
    }

    #[tokio::test]
    async fn finds_the_nodes_that_are_gone() {
        let cluster = Cluster::new();
        cluster.node("w1", "v1.33.4", false);
        let mut inventory = Inventory { cluster: "cluster-1".into(), ..Inventory::default() };
        for name in ["cp1", "w1", "w2"] {
            let node = Node { control_plane: name == "cp1", ..worker(name) };
            inventory.nodes.insert(name.to_string(), node);
        }
        let ports = Fixture::unreachable().ports(Some(&cluster));
        assert_eq!(ApiPresence.gone_nodes(&inventory, &ports, &|_| false).await, ["w2"]);
        cluster.down(true);
        assert!(ApiPresence.gone_nodes(&inventory, &ports, &|_| false).await.is_empty());
    }

    #[tokio::test]
    async fn a_new_host_with_the_name_of_a_node_is_another_node() {
        let cluster = Cluster::new();
        cluster.node("w1", "v1.33.4", false);
        let node = |id: &str| Node { machine_id: id.into(), ..worker("w1") };
        assert!(!is_gone(node("id-w1"), &cluster, "").await);
        assert!(!is_gone(node(""), &cluster, "").await, "nothing is known of its machine");
        assert!(is_gone(node("id-before"), &cluster, "").await);
        assert!(!is_gone(node("id-before"), &cluster, "deleted(w1)").await, "the run itself replaces it");
        let mut cordoned = cluster.get("/api/v1/nodes/w1");
        cordoned["spec"]["unschedulable"] = json!(true);
        cluster.put("/api/v1/nodes/w1", cordoned);
        assert!(!is_gone(node("id-before"), &cluster, "").await, "somebody must uncordon it");
    }

    #[tokio::test]
    async fn another_cluster_at_the_same_address_proves_nothing() {
        let cluster = Cluster::new();
        assert!(is_gone(worker("w1"), &cluster, "").await);
        let other = json!({ "metadata": { "name": "kube-system", "uid": "cluster-2" } });
        cluster.put("/api/v1/namespaces/kube-system", other);
        assert!(!is_gone(worker("w1"), &cluster, "").await);
    }
}
