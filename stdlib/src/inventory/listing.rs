//! Lists the nodes of a cluster with their addresses and roles, for a new hosts file. This asks only the API, and logs
//! in to no node.

use std::collections::HashMap;

use dsl::value::{Minor, Version};
use engine::inventory::{Inventory, Node};
use engine::pool_labels::GROUPS;
use k8s_openapi::api::core::v1 as core;
use runtime::failed_read::if_available;

use super::{cluster, order, roles};
use crate::api;
use crate::components::configuration::CLUSTER;
use crate::components::installers::Installer;
use crate::hosts::HostRole;
use crate::verb::Result;

/// A cluster, as its API shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterListing {
    /// The lowest version of all API servers.
    pub version: Option<Version>,
    /// The newest known release of the next minor version.
    pub next: Option<Version>,
    /// The nodes, in the order of the inventory.
    pub nodes: Vec<ListedNode>,
}

/// A node, as the API shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedNode {
    /// The name of the node.
    pub name: String,
    /// The roles of the node.
    pub roles: Vec<HostRole>,
    /// The addresses of the node, each after its type, such as `InternalIP`.
    pub addresses: Vec<(String, String)>,
}

/// Lists the nodes of a cluster.
#[runtime::boxed]
pub async fn list(kube: &kube::Client) -> Result<ClusterListing> {
    let (mut inventory, objects) = futures::try_join!(cluster(kube), api::nodes(kube))?;
    inventory.nodes.sort_by(|_, a, _, b| order(a, b));
    let addresses = objects.into_iter().map(|node| {
        let addresses = node.status.and_then(|status| status.addresses).unwrap_or_default();
        let addresses = addresses.into_iter().map(|one| (one.type_, one.address)).collect();
        (node.metadata.name.unwrap_or_default(), addresses)
    });
    let mut addresses: HashMap<String, Vec<(String, String)>> = addresses.collect();
    let nodes = inventory.nodes.into_values().map(|node| {
        let roles = match (node.control_plane, node.etcd) {
            (true, true) => vec![HostRole::ControlPlane, HostRole::Etcd],
            (true, false) => vec![HostRole::ControlPlane],
            (false, true) => vec![HostRole::Etcd],
            (false, false) => vec![HostRole::Worker],
        };
        ListedNode { addresses: addresses.remove(&node.name).unwrap_or_default(), name: node.name, roles }
    });
    let nodes = nodes.collect();
    let next =
        inventory.version.as_ref().map(|version| Minor { minor: version.minor + 1, ..version.minor() });
    let next = inventory.releases.releases.into_iter().find(|release| Some(release.minor()) == next);
    Ok(ClusterListing { version: inventory.version, next, nodes })
}

/// Reads a cluster from its API, with the facts of its hosts that the API suggests: the installer, and control plane hosts
/// that are not nodes. Their names are `cp1`, `cp2`, ...
#[runtime::boxed]
pub async fn guess(kube: &kube::Client) -> Result<Inventory> {
    let mut inventory = cluster(kube).await?;
    if inventory.nodes.values().any(|node| node.control_plane) {
        // The user may not be allowed to read it.
        let kept = if_available(CLUSTER.find(kube).await)?.flatten();
        let installer =
            kept.and_then(|kept| Installer::of_certificates(kept.value["certificatesDir"].as_str()?));
        for node in inventory.nodes.values_mut() {
            node.installer = installer.map(|known| known.name.clone());
        }
        return Ok(inventory);
    }
    // A provider also hides its control plane, but it marks its version or its nodes.
    let has_provider = |node: &core::Node| node.spec.as_ref().is_some_and(|spec| spec.provider_id.is_some());
    let is_marked = inventory.version.as_ref().is_some_and(|version| !version.vendor.is_empty())
        || inventory.nodes.values().any(|node| GROUPS.iter().any(|label| node.labels.contains_key(*label)))
        || api::nodes(kube).await?.iter().any(has_provider);
    for number in (1..=roles::addresses(kube).await?.len()).filter(|_| !is_marked) {
        let name = format!("cp{number}");
        let host = Node { name: name.clone(), control_plane: true, outside_cluster: true, ..Node::default() };
        inventory.nodes.entry(name).or_insert(host);
    }
    Ok(inventory)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::Cluster;

    #[tokio::test]
    async fn nodes_are_listed_with_their_roles_and_addresses() {
        let cluster = Cluster::new();
        for name in ["w1", "cp1"] {
            cluster.node(name, "v1.33.4", name == "cp1");
            let path = format!("/api/v1/nodes/{name}");
            let mut node = cluster.get(&path);
            node["status"]["addresses"] =
                json!([{ "type": "InternalIP", "address": format!("10.0.0.{}", name.len()) }]);
            cluster.put(&path, node);
        }
        cluster.control_plane("cp1", "v1.33.4");
        let found = list(&cluster.client()).await.unwrap();
        let node = |name: &str, roles: &[HostRole], address: &str| ListedNode {
            name: name.to_string(),
            roles: roles.to_vec(),
            addresses: vec![("InternalIP".to_string(), address.to_string())],
        };
        let cp1 = node("cp1", &[HostRole::ControlPlane, HostRole::Etcd], "10.0.0.3");
        assert_eq!(found.nodes, [cp1, node("w1", &[HostRole::Worker], "10.0.0.2")]);
        assert_eq!(found.version, Some("v1.33.4".parse().unwrap()));
        assert!(found.next.unwrap().to_string().starts_with("v1.34."));
    }
}
