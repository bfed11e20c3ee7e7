//! Builds the state of a watch from short descriptions of pods, for the table tests of all parts.

use std::time::Duration;

use engine::workloads::{NodeNote, ReplicaCount};
use serde_json::json;

use super::pod_cache::WorkloadId;
use super::state::WatchState;
use crate::verb::timestamp;
use crate::workloads::controller::Controller;

pub(crate) const NOW: Duration = Duration::from_secs(100_000);
pub(crate) const WEB: &str = "shop/Deployment/web";

/// Shows the watch pods of [`WEB`], each as `NAME@NODE:STATE`. Without a state, a pod has been Ready for an hour.
pub(crate) fn see(state: &mut WatchState, pods: &str) {
    for pod in pods.split_whitespace() {
        let (pod, kind) = pod.split_once(':').unwrap_or((pod, "ready"));
        let (name, node) = pod.split_once('@').unwrap_or((pod, ""));
        let since =
            timestamp(if kind == "fresh" { NOW } else { NOW - Duration::from_secs(3600) }).to_string();
        let condition = match kind {
            "pending" => json!({ "type": "PodScheduled", "status": "False" }),
            "starting" => json!({ "type": "Ready", "status": "False" }),
            _ => json!({ "type": "Ready", "status": "True", "lastTransitionTime": since }),
        };

        let owner = json!({ "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web-5d78c9869d", "uid": "set", "controller": true });
        let mut metadata =
            json!({ "namespace": "shop", "name": name, "uid": name, "ownerReferences": [owner] });
        metadata["labels"] = json!({ "pod-template-hash": "5d78c9869d" });
        if kind == "ending" {
            metadata["deletionTimestamp"] = json!(since);
        }
        let text = json!({ "metadata": metadata, "spec": { "nodeName": node }, "status": { "conditions": [condition] } }).to_string();
        state.pods.apply(&serde_json::from_str(&text).unwrap(), kind == "deleted", (NOW, NOW));
    }
}

pub(crate) fn state_with(pods: &str) -> WatchState {
    let mut state = WatchState::default();
    see(&mut state, pods);
    state
}

/// Gives [`WEB`] its controller, and records that all its replicas were Ready before the run.
pub(crate) fn web(state: &mut WatchState, replicas: u32) -> WorkloadId {
    let index = state.pods.id_of(WEB).unwrap();
    state.pods.workloads[index].controller =
        Some((Controller::new(&json!({ "spec": { "replicas": replicas } })), NOW));
    state
        .notes
        .counts
        .insert(WEB.into(), ReplicaCount { ready: replicas, wanted: replicas, may_stop: false });
    index
}

/// Records the start of a node's drain.
pub(crate) fn drain(state: &mut WatchState, node: &str) {
    let takes = [(WEB.to_string(), state.pods.on(node).count() as u32)].into();
    state.notes.nodes.insert(node.into(), NodeNote { takes, ..NodeNote::default() });
    state.note_changed(node, NOW);
}
