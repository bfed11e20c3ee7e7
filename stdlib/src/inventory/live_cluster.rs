//! Reads the state of the cluster with which the laws compare a step during a run.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use dsl::value::Version;
use engine::inventory::{Inventory, Node};
use engine::law::{
    LiveCluster, LiveServer, ServerProblem, ServerSeverity, has_only_tainted_workers, is_combined, is_server,
};
use engine::problem::{Failure, Reason, RootCause};
use k8s_openapi::api::core::v1::Pod;
use runtime::action::{IsEnsured, StateSources};
use runtime::failed_read::{OrLog, retried};
use runtime::port::Ports;
use runtime::throttling;
use rustc_hash::FxHashMap;

use super::presence::{LEFT, is_deleted};
use crate::api::{self, LiveNode};
use crate::components::component;
use crate::health::heartbeat::{self, SilentNodes};
use crate::health::servers::{self, ApiView, ServerProblems};
use crate::host::Host;
use crate::scheduling::cordon::{CordonOwner, cordon_owner};
use crate::verb::Result;

/// How long the API may take to list the nodes and the static pods, and a host to show the version of its API server.
const TIMEOUT: Duration = Duration::from_secs(10);

/// How long the search for silent nodes may take.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(20);

/// What kup lacks if the search for silent nodes has failed.
const MISSING_LEASES: &str =
    "access to the node leases; without it, kup may miss a node that failed in the last minute";

/// Returns the state of the cluster, or `None` if no source answers.
pub(super) async fn read(
    inventory: &Inventory,
    ports: &Ports,
    is_ensured: &IsEnsured<'_>,
    sources: StateSources,
) -> Option<LiveCluster> {
    // No law is about hosts without a cluster.
    let Some(kube) = ports.kube.as_ref() else { return Some(LiveCluster::default()) };
    let Some((nodes, pods)) = retried(ports, || nodes_and_static_pods(kube)).await.or_log() else {
        return match sources {
            StateSources::Api => None,
            StateSources::Servers => Some(without_api(inventory, ports, is_ensured).await),
        };
    };
    let (silent, versions) =
        futures::join!(silent_workers(inventory, ports, &nodes), external_versions(inventory, ports));
    let missing_access = match &silent {
        Some(silent) => silent.lacks_right.then(|| heartbeat::MISSING_RIGHT.to_string()),
        None => Some(MISSING_LEASES.to_string()),
    };
    let objects = nodes.iter().map(|node| (node.name.as_str(), node)).collect();
    let shown = ShownNodes { objects, pods: &pods, silent: silent.unwrap_or_default() };
    // The run itself can replace a node. This looks through the whole plan, so it comes last.
    let is_replaced = |node: &Node| shown.has_left(node) && is_deleted(is_ensured, &node.name);
    // The servers come last, so that their answers are the newest.
    let mut problems = match sources {
        StateSources::Api => ServerProblems::new(),
        StateSources::Servers => {
            let view =
                ApiView { answers: true, is_down: &|node| shown.is_down(node) || shown.has_left(node) };
            ask_servers(inventory, ports, is_ensured, &view, &is_replaced).await
        }
    };
    add_node_problems(&mut problems, inventory, &shown, &is_replaced);
    let version = |node: &Node| versions.get(&node.name).cloned().or_else(|| shown.server_version(node));
    let cluster = of_servers(inventory, problems, &version);
    Some(LiveCluster { missing_access, ..with_nodes(cluster, inventory, &nodes, &shown) })
}

/// Adds the problems that the API shows for the nodes of the servers.
fn add_node_problems(
    problems: &mut ServerProblems,
    inventory: &Inventory,
    shown: &ShownNodes<'_>,
    is_replaced: &dyn Fn(&Node) -> bool,
) {
    for node in inventory.nodes.values().filter(|node| is_server(node) && !node.outside_cluster) {
        if let Some(reason) = shown.problem(node).filter(|_| !is_replaced(node)) {
            let problem = ServerProblem::new(
                ServerSeverity::Node,
                Reason::from(reason.as_str()).blaming(RootCause::node(&node.name)),
            );
            // A node that has left has nothing more to answer.
            let known = problems.entry(node.name.clone()).or_insert(problem);
            if shown.has_left(node) {
                let cause = known.reason.cause.take();
                known.reason = reason.into();
                known.reason.cause = cause;
            }
        }
    }
}

/// Returns what the servers themselves say while the API does not answer.
async fn without_api(inventory: &Inventory, ports: &Ports, is_ensured: &IsEnsured<'_>) -> LiveCluster {
    let view = ApiView { answers: false, is_down: &|_| false };
    let problems = ask_servers(inventory, ports, is_ensured, &view, &|_| false).await;
    LiveCluster { is_api_silent: true, ..of_servers(inventory, problems, &|_| None) }
}

/// Asks the servers, except those that the run has removed. If etcd still counts the member of such a server, it reports this.
async fn ask_servers(
    inventory: &Inventory,
    ports: &Ports,
    is_ensured: &IsEnsured<'_>,
    view: &ApiView<'_>,
    is_replaced: &(dyn Fn(&Node) -> bool + Sync),
) -> ServerProblems {
    let leaves_etcd = |node: &Node| node.outside_cluster && is_ensured(&format!("{LEFT}({})", node.name));
    let stays = |node: &&Node| is_server(node) && !is_replaced(node) && !leaves_etcd(node);
    let nodes: Vec<&Node> = inventory.nodes.values().filter(stays).collect();
    servers::ask(ports, inventory, &nodes, view).await
}

/// Returns a state that only has the servers.
fn of_servers(
    inventory: &Inventory,
    mut problems: ServerProblems,
    version: &dyn Fn(&Node) -> Option<Version>,
) -> LiveCluster {
    let mut cluster = LiveCluster::default();
    for node in inventory.nodes.values().filter(|node| is_server(node)) {
        let problem = problems.shift_remove(&node.name);
        let group = if node.control_plane { &mut cluster.control_plane } else { &mut cluster.etcd };
        group.push(LiveServer { node: node.name.clone(), version: version(node), problem });
    }
    let other = |(node, problem)| LiveServer { node, version: None, problem: Some(problem) };
    cluster.etcd.extend(problems.into_iter().map(other));
    cluster
}

/// Adds the state of the nodes.
fn with_nodes(
    cluster: LiveCluster,
    inventory: &Inventory,
    nodes: &[LiveNode],
    shown: &ShownNodes<'_>,
) -> LiveCluster {
    let names = |has: &dyn Fn(&Node) -> bool| {
        let of_cluster = inventory.nodes.values().filter(|node| !node.outside_cluster);
        of_cluster.filter(|node| has(node)).map(|node| node.name.clone()).collect()
    };
    let is_schedulable =
        |node: &Node| shown.object(node).is_some_and(|object| cordon_owner(object) == CordonOwner::None);
    let ignores_taints = has_only_tainted_workers(inventory);
    let takes_pods = |object: &&LiveNode| {
        let known = inventory.nodes.get(&object.name);
        let is_tainted = object.taints.iter().any(|taint| taint.effect != "PreferNoSchedule");
        shown.is_ready(object)
            && !object.is_unschedulable
            && !known.is_some_and(|node| node.windows)
            && (!is_tainted || (ignores_taints && !known.is_some_and(|node| node.control_plane)))
    };
    LiveCluster {
        room: nodes.iter().filter(takes_pods).map(|object| object.name.clone()).collect(),
        workers: names(&|node| !node.control_plane && !shown.has_left(node)),
        // Workers that had failed before the run do not count.
        failed_workers: names(&|node| !node.control_plane && node.ready && shown.is_down(node)),
        newest_kubelet: newest_kubelet(inventory, nodes, shown),
        schedulable: names(&is_schedulable),
        is_small: nodes.len() <= heartbeat::FEW_NODES,
        ..cluster
    }
}

/// Returns the worker with the newest kubelet, and its minor version. A worker that is not ready can show a version that it no
/// longer has.
fn newest_kubelet(
    inventory: &Inventory,
    nodes: &[LiveNode],
    shown: &ShownNodes<'_>,
) -> Option<(String, u32)> {
    let mut newest: Option<(String, u32)> = None;
    for object in nodes.iter().filter(|object| shown.is_ready(object)) {
        let is_worker = inventory.nodes.get(&object.name).is_none_or(|known| !known.control_plane);
        if let Ok(Version { minor, .. }) = object.kubelet_version.parse()
            && is_worker
            && newest.as_ref().is_none_or(|(_, known)| minor > *known)
        {
            newest = Some((object.name.clone(), minor));
        }
    }
    newest
}

async fn nodes_and_static_pods(kube: &kube::Client) -> Result<(Arc<Vec<LiveNode>>, Arc<Vec<Pod>>)> {
    let read = async { futures::try_join!(api::live_nodes(kube), api::static_pods(kube)) };
    throttling::timeout(TIMEOUT, read).await.ok_or_else(|| Failure::busy("listing the nodes timed out"))?
}

/// Returns the workers in service that only look Ready, or `None` if the API does not answer. A cordoned worker is out of service
/// in any case, and the run may be restarting it.
async fn silent_workers(inventory: &Inventory, ports: &Ports, nodes: &[LiveNode]) -> Option<SilentNodes> {
    let is_worker = |name: &String| {
        inventory.nodes.get(name).is_none_or(|known| !known.control_plane)
            && !inventory.excluded.contains(name)
    };
    let in_service =
        nodes.iter().filter(|node| node.is_ready() && !node.is_unschedulable && is_worker(&node.name));
    let names: Vec<&str> = in_service.map(|node| node.name.as_str()).collect();
    let search = retried(ports, || heartbeat::silent_nodes(ports, inventory, &names));
    throttling::timeout(SEARCH_TIMEOUT, search).await?.or_log()
}

/// Asks the API servers on hosts that are not nodes for their versions.
async fn external_versions(inventory: &Inventory, ports: &Ports) -> HashMap<String, Version> {
    let hosts = inventory.nodes.values().filter(|node| node.outside_cluster && node.control_plane);
    let asked = hosts.map(|node| async move {
        let host = Host::on(ports, node);
        let version =
            tokio::time::timeout(TIMEOUT, component::server_version(ports, &host)).await.or_log()??;
        Some((node.name.clone(), version))
    });
    futures::future::join_all(asked).await.into_iter().flatten().collect()
}

/// What the API shows of the nodes, and the workers for which this is not true any more.
struct ShownNodes<'a> {
    objects: FxHashMap<&'a str, &'a LiveNode>,
    pods: &'a [Pod],
    silent: SilentNodes,
}

impl ShownNodes<'_> {
    fn object(&self, node: &Node) -> Option<&LiveNode> {
        self.objects.get(node.name.as_str()).copied()
    }

    fn is_ready(&self, object: &LiveNode) -> bool {
        object.is_ready() && !self.silent.names.contains(&object.name)
    }

    fn is_down(&self, node: &Node) -> bool {
        self.object(node).is_some_and(|object| !self.is_ready(object))
    }

    fn has_left(&self, node: &Node) -> bool {
        !node.outside_cluster && self.object(node).is_none()
    }

    fn pods_of(&self, node: &Node) -> impl Iterator<Item = &Pod> {
        self.pods.iter().filter(|pod| api::node_name(pod) == Some(&node.name))
    }

    /// Returns the version of the API server of a node.
    fn server_version(&self, node: &Node) -> Option<Version> {
        let combined = || self.object(node)?.kubelet_version.parse().ok().filter(is_combined);
        self.pods_of(node).find_map(|pod| api::image_version(pod, component::SERVER)).or_else(combined)
    }

    /// Returns why a server is out of service, as far as the API shows it.
    fn problem(&self, node: &Node) -> Option<String> {
        let name = &node.name;
        // The kubelet removes the pod together with its manifest.
        let has_no_server = node.apiserver.is_some()
            && self.server_version(node).is_none()
            && !self.pods_of(node).any(|pod| api::component(pod) == Some(component::SERVER));
        if self.has_left(node) {
            Some(format!("{name} has left the cluster"))
        } else if self.is_down(node) {
            Some(format!("{name} is NotReady"))
        } else {
            has_no_server.then(|| format!("kube-apiserver on {name} is not running"))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::Cluster;
    use crate::testing::servers::{self, ServerState};

    /// Changes the first condition of this type in an object.
    fn set_condition(cluster: &Cluster, path: &str, kind: &str, status: &str) {
        let mut object = cluster.get(path);
        let conditions = object["status"]["conditions"].as_array_mut().unwrap();
        conditions.iter_mut().find(|condition| condition["type"] == kind).unwrap()["status"] = json!(status);
        cluster.put(path, object);
    }

    async fn cluster() -> (Cluster, Inventory) {
        let cluster = Cluster::new();
        for name in ["cp1", "cp2", "cp3", "w1", "w2", "w3"] {
            let control_plane = name.starts_with("cp");
            cluster.node(name, "v1.33.4", control_plane);
            if control_plane {
                cluster.control_plane(name, "v1.33.4");
            }
        }
        let inventory = crate::inventory::cluster(&cluster.client()).await.unwrap();
        (cluster, inventory)
    }

    fn problems(live: LiveCluster) -> Vec<String> {
        let servers = live.control_plane.into_iter().chain(live.etcd);
        servers.filter_map(|server| Some(server.problem?.reason.parts()[0].to_string())).collect()
    }

    #[tokio::test]
    async fn reads_which_nodes_are_out_of_service() {
        let (cluster, mut inventory) = cluster().await;
        inventory.nodes["w3"].ready = false;
        let live = async |states: [ServerState; 3], ensured: &str| {
            let fixture = servers::with(&[("cp1", states[0]), ("cp2", states[1]), ("cp3", states[2])]);
            let ports = fixture.ports(Some(&cluster));
            read(&inventory, &ports, &|fact| fact == ensured, StateSources::Servers).await.unwrap()
        };
        let all = [ServerState::Healthy; 3];
        let healthy = live(all, "").await;
        assert!(healthy.control_plane.iter().all(|server| server.version == "v1.33.4".parse().ok()));
        assert!(healthy.failed_workers.is_empty() && problems(healthy.clone()).is_empty());
        assert_eq!(Vec::from_iter(healthy.workers), ["w1", "w2", "w3"]);
        let mut cordoned = cluster.get("/api/v1/nodes/w1");
        cordoned["spec"]["unschedulable"] = json!(true);
        cluster.put("/api/v1/nodes/w1", cordoned);
        assert_eq!(Vec::from_iter(live(all, "").await.schedulable), ["cp1", "cp2", "cp3", "w2", "w3"]);
        for node in ["w2", "w3", "cp2"] {
            set_condition(&cluster, &format!("/api/v1/nodes/{node}"), "Ready", "Unknown");
        }
        assert_eq!(
            Vec::from_iter(live(all, "").await.failed_workers),
            ["w2"],
            "w3 had failed before the run"
        );
        let stopped = [ServerState::Healthy, ServerState::Healthy, ServerState::StoppedMember];
        assert_eq!(problems(live(stopped, "").await), ["cp2 is NotReady", "etcd on cp3 is not ready"]);
        cluster.remove("/api/v1/nodes/w1");
        assert_eq!(Vec::from_iter(live(all, "").await.workers), ["w2", "w3"]);
        cluster.remove("/api/v1/nodes/cp2");
        assert_eq!(problems(live(all, "").await), ["cp2 has left the cluster"]);
        assert_eq!(problems(live(all, "deleted(cp2)").await), [""; 0]);
        let lost = [ServerState::Healthy, ServerState::Unreachable, ServerState::Healthy];
        assert_eq!(problems(live(lost, "deleted(cp2)").await), ["etcd member cp2 is not ready"]);
    }

    #[tokio::test]
    async fn the_servers_answer_while_the_api_does_not() {
        let (cluster, inventory) = cluster().await;
        let fixture = servers::with(&[
            ("cp1", ServerState::Healthy),
            ("cp2", ServerState::Healthy),
            ("cp3", ServerState::StoppedMember),
        ]);
        let ports = fixture.ports(Some(&cluster));
        cluster.down(true);
        assert_eq!(read(&inventory, &ports, &|_| false, StateSources::Api).await, None);
        assert_eq!(fixture.sent(), "", "a step on a worker needs no answer of the servers");
        let live = read(&inventory, &ports, &|_| false, StateSources::Servers).await.unwrap();
        assert!(live.is_api_silent);
        assert_eq!(problems(live), ["etcd on cp3 is not ready"]);
    }

    #[tokio::test]
    async fn a_worker_that_only_looks_ready_has_failed_and_takes_no_pods() {
        let (cluster, inventory) = cluster().await;
        cluster.lease("kube-node-lease", "w2", "2026-11-21T11:59:40.000000Z");
        let ports = servers::healthy(&[]).ports(Some(&cluster));
        let live = read(&inventory, &ports, &|_| false, StateSources::Api).await.unwrap();
        assert!(live.room.contains("w1") && !live.room.contains("w2") && live.missing_access.is_none());
        assert_eq!(Vec::from_iter(live.failed_workers), ["w2"]);
        let list = "GET /apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
        cluster.answer(list, 403, json!({ "kind": "Status", "code": 403, "message": "forbidden" }));
        let live = read(&inventory, &ports, &|_| false, StateSources::Api).await.unwrap();
        assert_eq!(live.missing_access.as_deref(), Some(heartbeat::MISSING_RIGHT));
    }
}
