//! The kubelets start the pods that were scheduled, and stop those that were deleted.

use std::time::Duration;

use serde_json::{Value, json};

use super::kubelet_and_api_up;
use crate::node::symptoms::pod_start;
use crate::node::{network, static_pods};
use crate::object::{self, pod};
use crate::store::{ChangeKind, PodId};
use crate::world::deletion::remove_stopped_pod;
use crate::world::{SharedWorld, World, lock};

/// How long a pod takes from being scheduled until it is Ready.
const POD_START: (Duration, Duration) = (Duration::from_millis(1500), Duration::from_millis(4500));
/// The same for the pause image, which needs no pull and has no probe.
const PAUSE_START: Duration = Duration::from_millis(900);
/// How often a kubelet tries to start a pod that has a problem.
const POD_RETRY: Duration = Duration::from_secs(10);
/// How long a process takes to exit after SIGTERM.
const POD_STOP: (Duration, Duration) = (Duration::from_millis(500), Duration::from_millis(2500));

/// Watches the pods for as long as the runtime lives. Starts pods that were scheduled, and stops pods that
/// were deleted.
pub(crate) async fn watch_pods(shared: SharedWorld) {
    let (mut changes, mut revision) = {
        let world = lock(&shared);
        (world.store.watch(), world.store.revision())
    };
    while changes.changed().await.is_ok() {
        let mut guard = lock(&shared);
        let world = &mut *guard;
        changes.mark_unchanged();
        for change in world.store.unread(revision) {
            if change.resource != "pods" || change.kind == ChangeKind::Deleted {
                continue;
            }
            let object = change.object();
            let begins = !object::terminating(object);
            let is_due = match begins {
                true => pod::phase(object) == "Pending" && change.before.is_none_or(|b| !b.had_node),
                false => change.before.is_none_or(|b| !b.was_terminating),
            };
            if !is_due || pod::node(object).is_empty() || is_mirror(object) {
                continue;
            }
            let shared = shared.clone();
            let id = PodId::of(object);
            if begins && network::runs_pause(object) {
                tokio::spawn(start_pause(shared, id));
            } else if begins {
                let wait = world.random.between(POD_START.0, POD_START.1) + world.pod_lag;
                tokio::spawn(start_pod(shared, id, wait, pod::startup_delay(object)));
            } else {
                let grace = object["metadata"]["deletionGracePeriodSeconds"].as_u64().unwrap_or(30);
                let wait = world.random.between(POD_STOP.0, POD_STOP.1).min(Duration::from_secs(grace));
                tokio::spawn(stop_pod(shared, id, wait));
            }
        }
        revision = world.store.revision();
    }
}

fn is_mirror(object: &Value) -> bool {
    !object["metadata"]["annotations"]["kubernetes.io/config.mirror"].is_null()
}

/// Starts a pod after a delay. `loads` is how long it then takes until it is Ready.
async fn start_pod(shared: SharedWorld, id: PodId, wait: Duration, loads: Duration) {
    tokio::time::sleep(wait).await;
    kubelet_and_api_up(&shared, &id.node).await;
    let mut shown = "";
    loop {
        let problem = pod_start::problem(&mut lock(&shared), &id);
        let Some(problem) = problem else { break };
        if problem.reason != shown {
            shown = problem.reason;
            update_pod(&mut lock(&shared), &id, |pod, now| pod::set_waiting(pod, now, &problem));
        }
        tokio::time::sleep(POD_RETRY).await;
        kubelet_and_api_up(&shared, &id.node).await;
    }
    if !loads.is_zero() {
        update_pod(&mut lock(&shared), &id, |pod, now| pod::set_started(pod, now, 0));
        tokio::time::sleep(loads).await;
        kubelet_and_api_up(&shared, &id.node).await;
    }
    let mut world = lock(&shared);
    let set_ready = world.store.ready_setter();
    // Only pods of kube-system get an address, and a large cluster has few of them.
    let system_pod = if id.namespace == "kube-system" { id.find(&world.store) } else { None };
    let address = system_pod.and_then(|pod| network::address_for(&world, pod));
    update_pod(&mut world, &id, |pod, now| {
        set_ready(pod, now);
        if let Some(address) = address {
            network::set_address(pod, &address);
        }
        if network::runs_pause(pod) {
            pod::set_ready(pod, now, 0);
            pod["status"]["containerStatuses"][0]["containerID"] =
                json!(format!("containerd://{}", static_pods::hash(&id.name)));
        }
    });
}

/// Starts a pod with the pause image. It has not passed the scheduler, so only its kubelet looks whether the node has room.
async fn start_pause(shared: SharedWorld, id: PodId) {
    kubelet_and_api_up(&shared, &id.node).await;
    {
        let mut world = lock(&shared);
        let room = world
            .store
            .get("nodes", "", &id.node)
            .and_then(|node| node["status"]["allocatable"]["pods"].as_str()?.parse().ok());
        if room.is_some_and(|room: usize| world.store.count_on(&id.node) > room) {
            let message = "Pod was rejected: Node didn't have enough resource: pods";
            let status = json!({"phase": "Failed", "reason": "OutOfpods", "message": message});
            return update_pod(&mut world, &id, |pod, _| pod["status"] = status);
        }
    }
    start_pod(shared, id, PAUSE_START, Duration::ZERO).await;
}

/// Updates the status of a pod, unless it was replaced or is being deleted.
fn update_pod(world: &mut World, id: &PodId, status: impl FnOnce(&mut Value, &str)) {
    let now = world.clock.stamp();
    world.store.update_in_place("pods", &id.namespace, &id.name, |pod| {
        let runs = id.is(pod) && !object::terminating(pod);
        if runs {
            status(pod, &now);
        }
        runs
    });
}

/// Stops a pod after a delay, and removes it.
async fn stop_pod(shared: SharedWorld, id: PodId, wait: Duration) {
    tokio::time::sleep(wait).await;
    kubelet_and_api_up(&shared, &id.node).await;
    let mut world = lock(&shared);
    if let Some(last) = remove_stopped_pod(&mut world, &id) {
        pod_start::detach_later(&shared, &world, &last);
    }
}
