//! The upgrade of a node group, one node after another. A real provider replaces the nodes; here they keep their names.
//!
//! ```text
//! a new instance joins (2 minutes)  ->  the pods of the old one are evicted, within their budgets  ->  the next node (4 minutes)
//! ```

use std::time::Duration;

use crate::api::evict::evict_pod;
use crate::node::kubelet_sync::node_status;
use crate::node::symptoms::node_regressions;
use crate::object;
use crate::shape::Provider;
use crate::world::managed::{NodeReplacement, OperationStatus, ProviderOperation};
use crate::world::{FaultKind, World};

/// When the new instance has joined, when a node is done at the earliest, and when a missing instance is a failure. These are
/// minutes of the provider, since the beginning of the node.
const JOINED: u32 = 2;
const REPLACED: u32 = 4;
const NOT_JOINED: u32 = 15;

/// Continues the upgrade of a group until now.
pub(super) fn upgrade(
    world: &mut World,
    provider: Provider,
    minute: Duration,
    op: &mut ProviderOperation,
) -> OperationStatus {
    let version = op.shown(provider);
    let group = op.part.clone();
    let mut free_since = op.began;
    loop {
        if op.turn.is_none() {
            let is_own = |name: &str| {
                world.shape.pool_of(name).is_some_and(|(pool, _)| pool.node_group() == Some(&group))
            };
            let next =
                world.nodes.values().find(|node| is_own(&node.name) && node.kubelet_running != version);
            op.turn =
                next.map(|node| NodeReplacement { node: node.name.clone(), began: free_since, pods: None });
        }
        let Some(turn) = &mut op.turn else { return OperationStatus::Done };
        let now = world.now();
        let began = turn.began;
        let has_taken = |minutes: u32| now >= began + minute * minutes;

        if provider == Provider::Eks && world.fault_occurs(&turn.node, FaultKind::NewInstance) {
            let text = format!(
                "Couldn't proceed with upgrade process as new nodes are not joining node group {group}"
            );
            let failed = OperationStatus::Failed("NodeCreationFailure", text, vec![turn.node.clone()]);
            return if has_taken(NOT_JOINED) { failed } else { OperationStatus::Running };
        }
        if !has_taken(JOINED) {
            return OperationStatus::Running;
        }

        let is_overdue = has_taken(JOINED + patience(provider));
        let forces = is_overdue && (op.force || provider == Provider::Gke);
        match drain(world, turn, forces) {
            Some(pod) if is_overdue => {
                let text = format!(
                    "Reached max retries while trying to evict pods from nodes in node group {group}"
                );
                return OperationStatus::Failed("PodEvictionFailure", text, vec![turn.node.clone(), pod]);
            }
            None if has_taken(REPLACED) => {}
            _ => return OperationStatus::Running,
        }

        if let Some(node) = world.nodes.get_mut(&turn.node) {
            node.kubelet_since = now;
        }
        node_status::set_version(world, &turn.node, &version);
        world.nodes_changed();
        free_since = (began + minute * REPLACED).max(now.saturating_sub(minute));
        op.turn = None;
    }
}

/// Returns for how many minutes a provider waits for a disruption budget. Then GKE deletes the pods, and the others fail.
fn patience(provider: Provider) -> u32 {
    match provider {
        Provider::Eks => 15,
        Provider::Aks => 30,
        Provider::Gke => 60,
    }
}

/// Evicts the pods of the old instance. Returns one that may not leave.
fn drain(world: &mut World, turn: &mut NodeReplacement, forces: bool) -> Option<String> {
    let mut pods = Vec::new();
    for (namespace, name) in world.pods_to_evict(&turn.node) {
        if let Some(pod) = world.store.get("pods", &namespace, &name).filter(|pod| !object::terminating(pod))
        {
            pods.push((pod["metadata"]["uid"].to_string(), namespace, name));
        }
    }

    // Pods that come later run on the new instance, and meet its faults.
    let now = world.now();
    let old = turn.pods.get_or_insert_with(|| {
        if let Some(node) = world.nodes.get_mut(&turn.node) {
            node_regressions::begin(node, now);
        }
        pods.iter().map(|(id, ..)| id.clone()).collect()
    });

    let mut blocked = None;
    for (_, namespace, name) in pods.iter().filter(|(id, ..)| old.contains(id)) {
        if evict_pod(world, namespace, name) {
            continue;
        }
        if forces {
            world.has_own_drains = true;
            world.store.remove("pods", namespace, name);
        } else {
            blocked = Some(format!("{namespace}/{name}"));
        }
    }
    blocked
}
