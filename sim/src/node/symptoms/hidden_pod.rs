//! F46: after a restart of the kubelet, the API does not show the pod of the apiserver for a while.

use std::time::Duration;

use crate::node::kubelet_sync::mirror_pods;
use crate::world::{FaultKind, SharedWorld, World};

/// How long the API does not show the pod.
const ABSENCE: Duration = Duration::from_secs(120);

/// Removes the pod from the API, because the kubelet has restarted. The process continues.
pub(crate) fn hide(shared: &SharedWorld, world: &mut World, name: &str) {
    let now = world.now();
    let key = (name.to_string(), "kube-apiserver".to_string());
    if !world.nodes.get_mut(name).is_some_and(|node| node.fault_begins(FaultKind::MirrorPod, now)) {
        return;
    }
    let removed = world.store.remove("pods", "kube-system", &format!("kube-apiserver-{name}"));
    if let Some(process) = world.static_pods.get(&key).cloned().filter(|_| removed.is_some()) {
        let follows = mirror_pods::follow_static_pod(shared.clone(), key, process, ABSENCE, Duration::ZERO);
        tokio::spawn(follows);
    }
}

/// Returns how long the API will still not show a static pod.
pub(crate) fn time_left(world: &mut World, name: &str, component: &str) -> Duration {
    let now = world.now();
    let node = world.nodes.get_mut(name).filter(|_| component == "kube-apiserver");
    let since = node.and_then(|node| node.fault(FaultKind::MirrorPod)).and_then(|fault| fault.since);
    since.map_or(Duration::ZERO, |since| (since + ABSENCE).saturating_sub(now))
}
