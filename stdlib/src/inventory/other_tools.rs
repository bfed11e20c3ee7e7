//! Recognizes the nodes that another tool upgrades: Cluster API and Talos.

use engine::inventory::Inventory;
use engine::problem::Finding;
use k8s_openapi::api::core::v1 as core;

use super::error::{self, InventoryError};
use crate::api;
use crate::finding::OTHER_TOOL;
use crate::verb::Result;

/// Cluster API writes the name of the Machine into this annotation of its Node. Source: its reference "Supported Annotations".
const MACHINE: &str = "cluster.x-k8s.io/machine";

/// Returns whether a node has a Machine of Cluster API.
pub(super) fn has_machine(node: &core::Node) -> bool {
    api::annotation(&node.metadata, MACHINE).is_some()
}

/// Returns why kup must not change a version on these nodes, if Cluster API owns one of them.
pub(crate) fn cluster_api(inventory: &Inventory, changed: &[&str]) -> Option<Finding> {
    let node = changed.iter().find(|node| inventory.of_cluster_api.contains(**node))?;
    let text = format!(
        "Cluster API manages this cluster: {node} has the annotation {MACHINE}. Its Machines would keep the old version, \
         and so would every new node"
    );
    let hint = "change the version in the management cluster: `spec.topology.version` of the Cluster, or \
                the version of its control plane and MachineDeployments; accept this only if Cluster API no longer manages the cluster";
    Some(OTHER_TOOL.here(text).with_hint(hint))
}

/// Fails if a node runs Talos. Without this, the error would ask for ssh, which Talos does not have.
pub fn must_not_run_talos(inventory: &Inventory) -> Result<(), InventoryError> {
    let Some(node) = inventory.nodes.values().find(|node| node.os.starts_with("Talos (")) else {
        return Ok(());
    };
    Err(error::with_hint(
        &format!("{} runs {}, which has no SSH and is upgraded through its own API", node.name, node.os),
        "use `talosctl upgrade-k8s --nodes NODE --to VERSION` for Kubernetes, and `talosctl upgrade` for Talos",
    ))
}
