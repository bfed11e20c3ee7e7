//! The versions that the components of a cluster have. `engine/src/version_skew.rs` defines the allowed skew.

use dsl::value::Version;
use engine::inventory::{Inventory, Node};
use engine::problem::Failure;

/// Returns the failure for a cluster without the version of an apiserver.
pub(crate) fn unknown_apiserver() -> Failure {
    Failure::last("the API server version is unknown")
        .with_hint("check the image tag of the `kube-apiserver-NODE` pods")
}

/// Returns the versions of a component by node, without vendor suffixes.
pub(crate) fn versions(cluster: &Inventory, of: fn(&Node) -> Option<&Version>) -> Vec<(&str, Version)> {
    cluster.nodes.values().filter_map(|node| Some((node.name.as_str(), of(node)?.release()))).collect()
}

/// Returns the apiservers by node. A managed control plane counts as one apiserver.
pub(crate) fn apiservers(cluster: &Inventory) -> Vec<(&str, Version)> {
    let of_nodes = versions(cluster, Node::server_version);
    match &cluster.version {
        Some(version) if of_nodes.is_empty() => vec![("the cluster", version.release())],
        _ => of_nodes,
    }
}
