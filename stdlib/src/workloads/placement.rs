//! Finds the workloads whose pods no other node can take, so that a drain does not wait for a replacement that cannot start.

use std::collections::BTreeMap;

use engine::workloads::ReplicaCount;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{Api, ListParams};

use super::watch::WorkloadWatch;
use super::watch::state::WatchState;
use crate::scheduling::cordon::CORDONED;
use crate::scheduling::volumes::Volumes;
use crate::verb::Result;
use crate::workloads::health::evidence::counts;
use crate::{api, health};

/// Returns the workloads that have several ready pods, all of them on a node, and that can only run there. Their pods leave
/// together, because no new one can start meanwhile. With a disruption budget, the API decides.
pub(crate) fn pinned_workloads(watch: &WorkloadWatch, node: &str) -> Vec<String> {
    let (state, now) = (watch.state(), watch.now());
    let without_passing_taints = |other: &Node| {
        let mut other = other.clone();
        let known = state.inventory.nodes.get(api::name(&other.metadata));
        keep_lasting_taints(&mut other, known.is_some_and(|known| known.control_plane));
        other
    };

    let mut names = Vec::new();
    for (index, own) in state.workloads_on(node, now) {
        let counts = counts(&state, index, now);
        let mut pods = state.pods.moving_on(node).filter(|(_, pod)| pod.workload == index);
        if own.ready >= counts.available.max(2)
            && counts.keeps_last_pod()
            && !counts.has_budget
            && !pods.any(|(uid, _)| fits_elsewhere(&state, uid, node, without_passing_taints))
        {
            names.push(state.pods.name(index).to_string());
        }
    }
    names
}

/// Gives up the only ready pod of each workload whose other pods are unschedulable, if no other node may run them. A single node
/// has such workloads with the defaults of many charts.
pub(crate) fn release_pinned_pods(watch: &WorkloadWatch, node: &str) {
    let (mut state, now) = (watch.state(), watch.now());
    let mut released = BTreeMap::new();
    for (index, own) in state.workloads_on(node, now) {
        let (workload, counts) = (&state.pods.workloads[index], counts(&state, index, now));
        let are_others_pending = workload.unschedulable > 0 && workload.unschedulable + 1 == workload.living;
        // A Pending pod counts too: in a StatefulSet, its volume can be on a node that returns.
        let mut pods = state.model.pods().filter(|(_, pod)| pod.workload == index);
        if own.ready == 1
            && counts.need == 1
            && counts.keeps_last_pod()
            && are_others_pending
            && !pods.any(|(uid, _)| fits_elsewhere(&state, uid, node, Node::clone))
        {
            released.insert(
                state.pods.name(index).to_string(),
                ReplicaCount { may_stop: true, ..state.count(index) },
            );
        }
    }
    watch.record_counts(&mut state, node, released);
}

/// Returns whether a pod may use another node than this one, whether that has room or not.
fn fits_elsewhere(state: &WatchState, uid: &str, node: &str, as_judged: impl Fn(&Node) -> Node) -> bool {
    let mut others = state.model.nodes.iter().filter(|(name, _)| *name != node);
    let pod = state.model.parsed(uid).filter(|_| state.model.nodes.contains_key(node));
    pod.is_none_or(|pod| others.any(|(_, other)| state.model.volumes.may_run(&as_judged(other), &pod)))
}

/// Returns the other nodes that kup drains and that may take a pod for which there is no node now. It starts when one of them is back.
pub(crate) async fn cordoned_for(kube: &kube::Client, drained: &str, pods: &[Pod]) -> Result<Vec<String>> {
    let pending: Vec<&Pod> = pods.iter().filter(|pod| health::pod::unschedulable(pod).is_some()).collect();
    if pending.is_empty() {
        return Ok(Vec::new());
    }

    let volumes = Volumes::read_for(kube, &pending).await?;
    let cordoned = ListParams::default().fields("spec.unschedulable=true");
    let nodes = api::list("list the cordoned nodes", &Api::<Node>::all(kube.clone()), cordoned).await?;
    let may_take = |node: &&Node| {
        let is_ours = api::annotation(&node.metadata, CORDONED).is_some();
        is_ours && pending.iter().any(|pod| volumes.may_run(node, pod))
    };
    let names = nodes.iter().filter(may_take).filter_map(|node| node.metadata.name.clone());
    Ok(names.filter(|name| name != drained).collect())
}

/// Removes all taints except that of the control plane. The others can be gone in a moment, for example after a reboot.
fn keep_lasting_taints(node: &mut Node, is_control_plane: bool) {
    if let Some(taints) = node.spec.as_mut().and_then(|spec| spec.taints.as_mut()) {
        taints.retain(|taint| is_control_plane && taint.key == "node-role.kubernetes.io/control-plane");
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_control_plane_node_takes_only_the_pods_that_tolerate_its_taint() {
        let taint = json!([{ "key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule" }]);
        for (taints, tolerations, expected) in [
            (json!([]), json!([]), false),
            (taint.clone(), json!([]), true),
            (taint.clone(), json!([{ "operator": "Exists" }]), false),
            (taint, json!([{ "key": "gpu", "operator": "Exists" }]), true),
        ] {
            let mut node = serde_json::from_value(json!({ "spec": { "taints": taints } })).unwrap();
            keep_lasting_taints(&mut node, true);
            let pod =
                serde_json::from_value(json!({ "containers": [], "tolerations": tolerations })).unwrap();
            assert_eq!(!crate::scheduling::may_run(&node, &pod, &[]), expected, "{taints} {tolerations}");
        }
    }
}
