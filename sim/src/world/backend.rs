//! The servers behind webhooks and aggregated APIs. An annotation of their Service says what they do. Those of a shape accept each
//! request, because the simulator cannot know their answer.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::World;
use crate::object::{self, pod};

/// The behaviour of a Service's pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceBackend {
    /// They accept every request.
    Accepts,
    /// They add a sidecar to each pod.
    Injects,
    /// Their certificate has expired.
    Expired,
    /// They deny each pod that no controller creates.
    OnlyControllers,
    /// They deny each pod, but exempt administrators.
    OnlyAdministrators,
}

impl ServiceBackend {
    /// The annotation of the Service.
    pub const ANNOTATION: &str = "sim.kup.dev/backend";

    pub(crate) fn of(service: &Value) -> Option<ServiceBackend> {
        ServiceBackend::deserialize(&service["metadata"]["annotations"][ServiceBackend::ANNOTATION]).ok()
    }
}

/// Returns the scheduled pods that a Service selects.
pub(crate) fn pods(world: &World, service: &Value) -> Vec<Arc<Value>> {
    let selector = || object::fields(&service["spec"]["selector"]);
    let Some((key, value)) = selector().next() else { return Vec::new() };
    let label = format!("{key}={}", value.as_str().unwrap_or_default());
    let is_selected = |one: &Value| selector().all(|(key, value)| object::labels(one)[key] == *value);
    let candidates = world.store.read_pods_with(object::namespace(service), &label);
    candidates.filter(|one| is_selected(one) && !pod::node(one).is_empty()).collect()
}

/// Returns whether a pod is a ready endpoint.
pub(crate) fn is_ready(one: &Value) -> bool {
    pod::ready(one) && !object::terminating(one)
}
