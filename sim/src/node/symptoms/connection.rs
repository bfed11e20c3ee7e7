//! F21: a kubelet keeps its connection to an apiserver that has stopped. It notices this after 15 minutes, or
//! when it restarts.

use std::time::Duration;

use crate::world::{FaultKind, Node, SharedWorld, World, lock};

/// How long Linux sends the same packets again until it closes a connection (`tcp_retries2`).
const TCP_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// Cuts off the kubelets with this fault, because an apiserver has stopped.
pub(crate) fn lose(shared: &SharedWorld, world: &mut World) {
    let now = world.now();
    let mut is_lost = false;
    for node in world.nodes.values_mut() {
        is_lost |= node.fault_begins(FaultKind::OldConnection, now);
    }
    if is_lost {
        world.nodes_changed();
        let shared = shared.clone();
        tokio::spawn(async move {
            tokio::time::sleep(TCP_TIMEOUT).await;
            let mut world = lock(&shared);
            let faults = world.nodes.values_mut().filter_map(|node| node.fault(FaultKind::OldConnection));
            faults.filter(|fault| fault.since == Some(now)).for_each(|fault| fault.since = None);
            world.nodes_changed();
        });
    }
}

/// Returns whether the kubelet of a node reaches no apiserver now.
pub(crate) fn is_lost(node: &Node) -> bool {
    let fault = node.faults.iter().find(|fault| fault.kind == FaultKind::OldConnection);
    let since = fault.and_then(|fault| fault.since);
    since.is_some_and(|since| node.kubelet_since <= since)
}
