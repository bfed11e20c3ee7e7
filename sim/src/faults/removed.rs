//! F33 and F54: an API or a feature gate that a later minor version removes or locks.

use super::FaultKind;
use super::setups::add_flag;
use crate::node::Node;

use crate::node::removed::{RemovedApi, next_api, next_gate, next_locked_gate};

/// Returns the deprecated API that a client of the node's apiserver uses.
pub(crate) fn used_api(node: &mut Node, minor: u32) -> Option<RemovedApi> {
    if node.fault_occurs(FaultKind::RemovedApi) { next_api(minor) } else { None }
}

/// Adds a removed feature gate to the manifest of the apiserver. The kubelet of a worker gets the other value of a locked one.
pub(super) fn add_gate(node: &mut Node) {
    let minor = node.kubelet_minor().map_or(0, u32::from);
    if !node.control_plane {
        if let Some((gate, locked)) = next_locked_gate(minor) {
            let value = !locked;
            let flags = format!("KUBELET_EXTRA_ARGS=--feature-gates={gate}={value}\n");
            node.files.write("/etc/default/kubelet", flags, 0o644);
        }
    } else if let Some(gate) = next_gate(minor) {
        add_flag(node, &format!("--feature-gates={gate}=true"));
    }
}
