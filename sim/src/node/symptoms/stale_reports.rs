//! F67 and F68: a component fails between two steps of a run, and the API still shows its last report.
//!
//! The faults occur when the run has returned another node to service, or begins a command of the user on the local host. No
//! node is being changed then, so kup can notice the failure before its next step.

use crate::node::power::power_off;
use crate::node::static_pods::stop_static_pod;
use crate::world::{FaultKind, Node, World};

/// Lets the faults occur. `returned` is the node that was just uncordoned, or an empty text.
pub(crate) fn occur(world: &mut World, returned: &str) {
    let faults =
        world.faults.iter().filter(|fault| fault.kind.leaves_stale_report() && fault.node != returned);
    for fault in faults.cloned().collect::<Vec<_>>() {
        let name = &fault.node;
        let Some(node) = world.nodes.get(name).filter(|node| node.up) else { continue };
        let is_member = world.etcd.members.contains_key(name);
        let is_server = node.control_plane || is_member;
        let follows_its_kind = world.nodes.get(returned).is_none_or(|other| other.control_plane == is_server);
        if !follows_its_kind || (is_server && !can_lose_server(world, name)) {
            continue;
        }
        let now = world.now();
        let Some(node) = world.nodes.get_mut(name) else { continue };
        let loses_power = fault.kind == FaultKind::SilentNode;
        if (loses_power || is_member) && node.fault_begins(fault.kind, now) {
            if loses_power { power_off(world, name) } else { stop_static_pod(world, name, "etcd") }
        }
    }
}

/// Returns whether the API still answers without a server. Otherwise nothing could show an old report.
fn can_lose_server(world: &World, name: &str) -> bool {
    let members = &world.etcd.members;
    let keeps_quorum = !members.contains_key(name) || members.len() > 2;
    let all_work = members.values().all(|member| member.up && !member.learner)
        && world.control_plane().all(|node| world.component_up(node, "kube-apiserver"));
    keeps_quorum && all_work && world.control_plane().any(|node| node != name)
}

/// Returns whether the member of a node is down because of F67.
pub(crate) fn has_lost_member(node: &Node) -> bool {
    let fault = node.faults.iter().find(|fault| fault.kind == FaultKind::SilentMember);
    fault.is_some_and(|fault| fault.since.is_some())
}

/// Returns whether the kubelet of a node has lost its API server because of F67.
pub(crate) fn is_cut_off(node: &Node) -> bool {
    has_lost_member(node) && node.uses_only_own_member()
}

/// Ends F67, because the member of the node starts again.
pub(crate) fn end(node: &mut Node) {
    if let Some(fault) = node.fault(FaultKind::SilentMember) {
        fault.since = None;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use crate::world::lock;
    use crate::{Cluster, Fault, Shape, object, runtime};

    /// Starts a cluster with a fault, and lets a client cordon and uncordon a node.
    async fn after_return_of(node: &str, fault: &str) -> Cluster {
        let faults = vec![Fault::parse(fault).unwrap()];
        let cluster = Cluster::start(Shape::parse("3+2@v1.33.4").unwrap(), 7, faults);
        for is_cordoned in [true, false] {
            assert_eq!(cluster.missed_faults().len(), 1);
            let body = json!({ "spec": { "unschedulable": is_cordoned } }).to_string();
            let request = axum::http::Request::patch(format!("/api/v1/nodes/{node}"))
                .header("content-type", "application/merge-patch+json");
            let kube = cluster.ports().kube.unwrap();
            kube.request_text(request.body(body.into_bytes()).unwrap()).await.unwrap();
        }
        cluster
    }

    async fn is_ready_after(cluster: &Cluster, seconds: u64, key: [&str; 3]) -> bool {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        object::condition(lock(&cluster.world).store.get(key[0], key[1], key[2]).unwrap(), "Ready")
    }

    #[test]
    fn f67_the_pod_of_a_stopped_member_stays_ready_as_long_as_its_node() {
        runtime().block_on(async {
            let cluster = after_return_of("cp1", "F67@cp3").await;
            let node = ["nodes", "", "cp3"];
            let member = ["pods", "kube-system", "etcd-cp3"];
            assert!(!lock(&cluster.world).etcd.is_up("cp3"));
            assert!(is_ready_after(&cluster, 45, node).await && is_ready_after(&cluster, 0, member).await);
            assert!(!is_ready_after(&cluster, 10, node).await && !is_ready_after(&cluster, 0, member).await);
            crate::node::power::reboot(&cluster.world, "cp3");
            assert!(is_ready_after(&cluster, 60, node).await && lock(&cluster.world).etcd.is_up("cp3"));
        });
    }

    #[test]
    fn f68_a_node_without_power_stays_ready_for_50_seconds() {
        runtime().block_on(async {
            let cluster = after_return_of("w1", "F68@w2").await;
            assert!(!lock(&cluster.world).nodes["w2"].up);
            assert!(is_ready_after(&cluster, 45, ["nodes", "", "w2"]).await);
            assert!(!is_ready_after(&cluster, 10, ["nodes", "", "w2"]).await);
        });
    }

    #[test]
    fn the_faults_need_the_return_of_another_node_of_the_same_kind() {
        runtime().block_on(async {
            for (node, fault) in [("cp3", "F67@cp3"), ("w1", "F67@cp3"), ("cp1", "F68@w2")] {
                assert_eq!(after_return_of(node, fault).await.missed_faults().len(), 1, "{fault}");
            }
        });
    }
}
