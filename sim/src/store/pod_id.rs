//! Finds a pod again later, unless another pod with the same name has replaced it.

use std::sync::Arc;

use serde_json::Value;

use super::ObjectStore;
use crate::object::{self, pod};

/// The identity of a pod, and its node. The tasks of kubelets keep only this, because thousands of pods can start or stop at the
/// same time.
pub(crate) struct PodId {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) node: String,
    uid: String,
}

impl PodId {
    pub(crate) fn of(pod: &Value) -> PodId {
        let (namespace, name) = object::key(pod);
        PodId { namespace, name, node: pod::node(pod).to_string(), uid: object::uid(pod).to_string() }
    }

    /// Returns whether this is the pod, and not a later one with the same name.
    pub(crate) fn is(&self, pod: &Value) -> bool {
        object::uid(pod) == self.uid
    }

    /// Returns the pod, unless it was removed or replaced.
    pub(crate) fn find<'s>(&self, store: &'s ObjectStore) -> Option<&'s Arc<Value>> {
        store.get("pods", &self.namespace, &self.name).filter(|pod| self.is(pod))
    }
}
