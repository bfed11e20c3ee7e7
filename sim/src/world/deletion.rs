//! Deletes objects as Kubernetes does: after their grace period, and when they have no finalizers.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};

use super::World;
use crate::clock::stamp;
use crate::object::{self, pod};
use crate::store::PodId;

/// Deletes an object. A running pod gets a deadline, an object with finalizers gets a deletion timestamp, and
/// everything else is removed at once. `asked` is the grace period in the request, in seconds. `also` can change more of the
/// object in the same version.
pub(crate) fn mark_deleted(
    world: &mut World,
    resource: &str,
    object: Arc<Value>,
    asked: Option<i64>,
    also: impl FnOnce(&mut Value),
) -> Arc<Value> {
    let (namespace, name) = object::key(&object);
    let runs = resource == "pods" && !pod::node(&object).is_empty() && !pod::finished(&object);
    let asked = asked.and_then(|seconds| u64::try_from(seconds).ok());
    let usual = object["spec"]["terminationGracePeriodSeconds"].as_u64();
    let grace = if runs { asked.or(usual).unwrap_or(30) } else { 0 };
    let deadline = stamp(world.now() + Duration::from_secs(grace));
    // The store would have to copy an object that something else still has.
    drop(object);
    let marked = world.store.update_in_place(resource, &namespace, &name, |o| {
        let is_new = !object::terminating(o);
        also(o);
        let sooner = o["metadata"]["deletionGracePeriodSeconds"].as_u64().is_none_or(|old| grace < old);
        if sooner {
            o["metadata"]["deletionTimestamp"] = json!(deadline);
            o["metadata"]["deletionGracePeriodSeconds"] = json!(grace);
        }
        is_new || sooner
    });
    // The caller has just read the object, so it exists.
    let marked = marked.unwrap_or_default();
    remove_if_free(world, resource, &marked);
    marked
}

/// Removes an object that is being deleted, once its grace period is over and it has no finalizers.
pub(crate) fn remove_if_free(world: &mut World, resource: &str, object: &Value) {
    let is_over = object["metadata"]["deletionGracePeriodSeconds"] == 0;
    if object::terminating(object) && !has_finalizers(object) && is_over {
        world.store.remove(resource, object::namespace(object), object::name(object));
    }
}

/// Returns whether a deleted object stays until its finalizers are removed.
fn has_finalizers(object: &Value) -> bool {
    object::field_in(object, "metadata", "finalizers").as_array().is_some_and(|all| !all.is_empty())
}

/// Deletes a pod as a controller does, without checking budgets.
pub(crate) fn delete_pod(world: &mut World, namespace: &str, name: &str) {
    if let Some(object) = world.store.get("pods", namespace, name).cloned() {
        mark_deleted(world, "pods", object, None, |_| ());
    }
}

/// Removes a pod after its kubelet has stopped it, and returns its last state. Does nothing if the pod was replaced. A pod with
/// finalizers stays.
pub(crate) fn remove_stopped_pod(world: &mut World, id: &PodId) -> Option<Arc<Value>> {
    let object = id.find(&world.store)?;
    let is_removed = object::terminating(object) && !has_finalizers(object);
    let clock = world.clock;
    let stop = |p: &mut Value| {
        pod::set_stopped(p, &clock.stamp());
        p["metadata"]["deletionGracePeriodSeconds"] = json!(0);
    };
    match is_removed {
        // Nothing reads the last status, so a large cluster saves the time for it.
        true if world.store.has_many_pods() => world.store.remove("pods", &id.namespace, &id.name),
        true => world.store.remove_after("pods", &id.namespace, &id.name, stop),
        false => world.store.update("pods", &id.namespace, &id.name, stop),
    }
}
