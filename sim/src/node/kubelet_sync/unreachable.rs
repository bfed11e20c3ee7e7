//! What happens to the pods of a node whose kubelet does not report: they stop being Ready, and are evicted after five minutes.
//! kubernetes:pkg/controller/nodelifecycle, `MarkPodsNotReady`, and plugin/pkg/admission/defaulttolerationseconds

use std::time::Duration;

use serde_json::Value;

use crate::object::{self, pod};
use crate::world::World;
use crate::world::deletion::delete_pod;

/// How long a pod tolerates an unreachable node, unless it has a toleration of its own.
pub(super) const TOLERATION: Duration = Duration::from_secs(300);

/// The reason in the condition `Ready` of such a pod. The simulation needs it to tell these pods from those that have failed.
const REASON: &str = "NodeNotReady";

/// Marks the pods of a node as not Ready. Their containers keep their last status, because no kubelet writes it.
pub(super) fn mark_pods(world: &mut World, node: &str) {
    let now = world.clock.stamp();
    for (namespace, name) in pods_on(world, node, pod::ready) {
        world.store.update("pods", &namespace, &name, |pod| {
            object::set_condition(pod, ("Ready", "False", REASON, ""), &now)
        });
    }
}

/// Returns whether a pod is not Ready because of its node.
pub(crate) fn is_marked(pod: &Value) -> bool {
    object::items(&pod["status"]["conditions"]).any(|condition| condition["reason"] == REASON)
}

/// Makes the marked pods Ready again, because their kubelet is back. A static pod that has stopped meanwhile has its own report.
pub(super) fn unmark_pods(world: &mut World, node: &str) {
    let now = world.clock.stamp();
    let is_back = |pod: &Value| {
        let component = object::labels(pod)["component"].as_str();
        let has_stopped = component
            .and_then(|component| world.static_pod(node, component))
            .is_some_and(|process| !process.up);
        !has_stopped && is_marked(pod)
    };
    for (namespace, name) in pods_on(world, node, is_back) {
        world.store.update("pods", &namespace, &name, |pod| {
            object::set_condition(pod, ("Ready", "True", "", ""), &now)
        });
    }
}

/// Deletes the pods that do not tolerate an unreachable node. They stay until a kubelet confirms their end.
pub(super) fn evict_pods(world: &mut World, node: &str) {
    let must_go = |pod: &Value| {
        let is_of_daemon_set = pod["metadata"]["ownerReferences"][0]["kind"] == "DaemonSet";
        let tolerates_all =
            object::items(&pod["spec"]["tolerations"]).any(|toleration| toleration["key"].is_null());
        !is_of_daemon_set && !tolerates_all && !pod::finished(pod)
    };
    for (namespace, name) in pods_on(world, node, must_go) {
        delete_pod(world, &namespace, &name);
    }
}

fn pods_on(world: &World, node: &str, is_wanted: impl Fn(&Value) -> bool) -> Vec<(String, String)> {
    world.store.pods_on(node).filter(|pod| is_wanted(pod)).map(|pod| object::key(pod)).collect()
}
