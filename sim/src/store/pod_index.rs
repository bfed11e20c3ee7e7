//! Finds pods by their nodes and labels.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustc_hash::{FxHashMap, FxHashSet};
use serde_json::Value;

use super::ObjectKey;
use crate::object::{self, pod};

/// The pods by their nodes and labels.
#[derive(Default)]
pub(super) struct PodIndex {
    /// The number of all pods.
    pub(super) count: usize,
    /// Pods by `spec.nodeName`. Unscheduled pods have the empty name.
    on_nodes: FxHashMap<String, BTreeSet<Arc<ObjectKey>>>,
    /// Pods by each of their labels, such as `tier=control-plane`. Thousands of pods can have the same label, and few requests need
    /// their order.
    labelled: FxHashMap<String, FxHashSet<Arc<ObjectKey>>>,
}

impl PodIndex {
    /// Returns the pods of a node, sorted by namespace and name.
    pub(super) fn on_node(&self, node: &str) -> impl Iterator<Item = &ObjectKey> {
        self.on_nodes.get(node).into_iter().flatten().map(|key| &**key)
    }

    /// Returns the number of pods on a node.
    pub(super) fn count_on(&self, node: &str) -> usize {
        self.on_nodes.get(node).map_or(0, BTreeSet::len)
    }

    /// Returns the pods with a label, sorted by namespace and name.
    pub(super) fn with_label(&self, label: &str) -> Vec<&ObjectKey> {
        let pods = self.labelled.get(label).into_iter().flatten();
        let mut pods: Vec<&ObjectKey> = pods.map(|key| &**key).collect();
        pods.sort_unstable();
        pods
    }

    /// Applies a change. `before` is missing if the pod is new, and `now` if it is deleted.
    pub(super) fn change(&mut self, before: Option<&Value>, now: Option<&Value>) {
        let (old, new) = (before.map(object::labels), now.map(object::labels));
        let has_same_labels = old.zip(new).is_some_and(|(old, new)| object::same(old, new));
        let (from, to) = (before.map(pod::node), now.map(pod::node));
        if has_same_labels && from == to {
            return;
        }
        let Some(key) = now.or(before).map(|pod| Arc::new(object::key(pod))) else { return };
        self.count = self.count + usize::from(before.is_none()) - usize::from(now.is_none());
        if !has_same_labels {
            for label in old.into_iter().flat_map(labels) {
                if let Some(pods) = self.labelled.get_mut(&label) {
                    pods.remove(&key);
                }
            }
            for label in new.into_iter().flat_map(labels) {
                self.labelled.entry(label).or_default().insert(key.clone());
            }
        }
        if from != to {
            if let Some(pods) = from.and_then(|node| self.on_nodes.get_mut(node)) {
                pods.remove(&key);
            }
            if let Some(node) = to {
                self.on_nodes.entry(node.to_string()).or_default().insert(key);
            }
        }
    }
}

/// Returns the texts of labels in the form `tier=control-plane`.
fn labels(labels: &Value) -> impl Iterator<Item = String> {
    object::fields(labels).filter_map(|(key, value)| Some([key, "=", value.as_str()?].concat()))
}
