//! The kubelets. They watch the simulated hosts and write the state into the API, each at its own pace and
//! only while an apiserver responds.
//!
//! ```text
//!   hosts (kubelet process, static pods) --observe--> Node status, mirror pods
//!   store (bound pods, deleted pods) -----follow----> Running and Ready, or removed
//! ```

pub(crate) mod clients;
pub(crate) mod mirror_pods;
pub(crate) mod node_status;
pub(crate) mod pods;
pub(crate) mod renewals;
pub(crate) mod unreachable;

use std::time::Duration;

use self::mirror_pods::{detect_static_pod_changes, show_added_flags};
use self::node_status::{detect_kubelet_changes, reports};
use self::renewals::move_leader_leases;
use super::network;
use crate::world::{SharedWorld, World, lock};

/// Watches hosts and static pods for as long as the runtime lives.
pub(crate) async fn watch_nodes(shared: SharedWorld) {
    show_added_flags(&mut lock(&shared));
    network::begin(&mut lock(&shared));
    node_status::show_expired(&shared, &mut lock(&shared));
    let mut changes = lock(&shared).watch_nodes();
    let mut seen = lock(&shared).static_pods.clone();
    let mut accesses = 0;
    while changes.changed().await.is_ok() {
        let mut world = lock(&shared);
        changes.mark_unchanged();
        detect_kubelet_changes(&shared, &mut world, &mut accesses);
        detect_static_pod_changes(&shared, &mut world, &mut seen);
        move_leader_leases(&mut world);
    }
}

/// Changes the world after a delay, as soon as the API responds.
pub(crate) fn write_later(
    shared: &SharedWorld,
    wait: Duration,
    change: impl FnOnce(&mut World) + Send + 'static,
) {
    let shared = shared.clone();
    tokio::spawn(async move {
        tokio::time::sleep(wait).await;
        api_up(&shared).await;
        change(&mut lock(&shared));
    });
}

/// Waits until the API responds.
pub(crate) async fn api_up(shared: &SharedWorld) {
    wait_until(shared, World::api_up).await;
}

/// Waits until a kubelet can write the status of its pods. On a control plane node, it uses the API server of this node, which
/// needs the etcd member next to it (kubeadm since 1.33, KEP-4471).
async fn kubelet_and_api_up(shared: &SharedWorld, node: &str) {
    let alive = |world: &World| world.nodes.get(node).is_some_and(reports);
    wait_until(shared, |world| alive(world) && world.api_up() && world.reaches_etcd(node)).await;
}

/// Waits until a change of the nodes brings a state.
pub(super) async fn wait_until(shared: &SharedWorld, reached: impl Fn(&World) -> bool) {
    while !reached(&lock(shared)) {
        let waiters = lock(shared).node_waiters.clone();
        waiters.notified().await;
    }
}
