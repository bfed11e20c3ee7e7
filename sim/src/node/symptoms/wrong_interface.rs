//! F82: a manifest binds the CNI's tunnel to an interface that other nodes cannot reach. Restoring the old pod ends the fault.

use crate::world::{FaultKind, Node, World};

/// Returns whether the tunnel of a node is broken now.
pub(crate) fn has(world: &World, node: &Node) -> bool {
    if !node.faults.iter().any(|fault| fault.kind == FaultKind::WrongInterface) {
        return false;
    }
    world.store.pods_on_in(&node.name, "kube-flannel").any(|pod| {
        let mut variables = pod["spec"]["containers"][0]["env"].as_array().into_iter().flatten();
        variables.any(|variable| variable["name"] == "FLANNELD_IFACE")
    })
}

/// Counts the fault.
pub(crate) fn update(world: &mut World) {
    let faults: Vec<_> =
        world.faults.iter().filter(|fault| fault.kind == FaultKind::WrongInterface).cloned().collect();
    for fault in faults {
        if world.nodes.get(&fault.node).is_some_and(|node| has(world, node)) {
            world.fault_occurs(&fault.node, fault.kind);
        }
    }
}
