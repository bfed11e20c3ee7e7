//! Detects nodes that left the cluster during a run, for example because an autoscaler removed them, and nodes that are
//! out of service.

use std::collections::{BTreeSet, HashMap};

use engine::law::{LiveCluster, LiveServer, has_only_tainted_workers, is_combined};
use k8s_openapi::api::core::v1::Pod;
use runtime::action::{Ensured, NodePresence};
use runtime::port::Ports;

use crate::api::LiveNode;
use crate::binaries::component;
use crate::health::probe;
use crate::inventory::cluster_id;
use crate::inventory::node_identity::{self, HostIdentity};
use crate::node::cordon::{CordonOwner, cordon_owner};
use crate::verb::*;

/// The fact that `delete node` ensures when it removes a node from the cluster.
pub(crate) const DELETED: &str = "deleted";

/// The fact that `stop static pods` ensures when it stops the control plane of a node on purpose.
pub(crate) const STOPPED: &str = "stopped";

/// How long the API may take to list the nodes and the static pods.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns whether a step of the plan deletes a node. A new node may get the same name.
pub(crate) fn is_deleted(is_ensured: &Ensured<'_>, node: &str) -> bool {
    is_ensured(&format!("{DELETED}({node})"))
}

/// Looks nodes up in the Kubernetes API.
pub(crate) struct ApiPresence;

#[async_trait]
impl NodePresence for ApiPresence {
    async fn is_gone(
        &self,
        node: &Node,
        inventory: &Inventory,
        ports: &Ports,
        is_ensured: &Ensured<'_>,
    ) -> bool {
        let may_leave = !node.outside_cluster && !inventory.cluster.is_empty();
        let name = node.name.as_str();
        if !may_leave || is_deleted(is_ensured, name) {
            return false;
        }
        let Some(kube) = ports.kube.clone() else { return false };
        // Only a 404 means that the node is gone. An API that does not answer proves nothing.
        let has_left = match api::find_node(&kube, name).await {
            Ok(None) => true,
            // Another machine has its name. If it is still cordoned, a person must decide.
            Ok(Some(found)) => !api::is_cordoned(&found) && HostIdentity::of(&found).is_other(node),
            // An API that does not answer has not said that the node is gone.
            Err(_) => false,
        };
        // The address may now lead to another cluster, for example that of a restarted `kubectl proxy`. That cluster does not know this node.
        has_left && cluster_id(ports).await.is_some_and(|cluster| cluster == inventory.cluster)
    }

    async fn gone_nodes(
        &self,
        inventory: &Inventory,
        ports: &Ports,
        is_ensured: &Ensured<'_>,
    ) -> Vec<String> {
        let (seen, mut gone) = (node_identity::listed(ports).await, Vec::new());
        if seen.is_empty() {
            return gone;
        }
        // A check must fail if a control plane node or an etcd member has disappeared.
        for node in inventory.nodes.values().filter(|node| node.role() == "worker") {
            let is_same = seen.get(&node.name).is_some_and(|seen| !seen.is_other(node));
            if !is_same && self.is_gone(node, inventory, ports, is_ensured).await {
                gone.push(node.name.clone());
            }
        }
        gone
    }

    async fn live_cluster(
        &self,
        inventory: &Inventory,
        ports: &Ports,
        is_ensured: &Ensured<'_>,
    ) -> Option<LiveCluster> {
        // No law is about hosts without a cluster.
        let Some(kube) = ports.kube.as_ref() else { return Some(LiveCluster::default()) };
        let read = async { futures::try_join!(api::live_nodes(kube), api::static_pods(kube)) };
        let (nodes, pods) = tokio::time::timeout(TIMEOUT, read).await.ok()?.ok()?;
        let objects: HashMap<&str, &LiveNode> = nodes.iter().map(|node| (node.name.as_str(), node)).collect();
        let object = |node: &Node| objects.get(node.name.as_str()).copied();
        // A kubelet reports a new pod only after up to 20 seconds, so kup asks the component itself.
        let healthy = probe::healthy_pods(inventory, ports, kube, &pods);
        let (members, servers) =
            (external_members(inventory, ports, is_ensured), external_servers(inventory, ports, is_ensured));
        let (healthy, external, servers) = futures::join!(healthy, members, servers);
        let of_cluster = || inventory.nodes.values().filter(|node| !node.outside_cluster);
        let server = |node: &Node| live_server(node, object(node), &pods, &healthy, is_ensured);
        let is_worker = |node: &&Node| !node.control_plane && object(node).is_some();
        // Workers that had failed before the run do not count.
        let has_failed = |node: &&Node| {
            let is_down = || object(node).is_some_and(|object| !object.is_ready());
            !node.control_plane && node.ready && is_down()
        };
        let is_schedulable =
            |node: &&Node| object(node).is_some_and(|object| cordon_owner(object) == CordonOwner::None);
        let ignores_taints = has_only_tainted_workers(inventory);
        let takes_pods = |object: &&LiveNode| {
            let known = inventory.nodes.get(&object.name);
            let is_tainted = object.taints.iter().any(|taint| taint.effect != "PreferNoSchedule");
            object.is_ready()
                && !object.is_unschedulable
                && !known.is_some_and(|node| node.windows)
                && (!is_tainted || (ignores_taints && !known.is_some_and(|node| node.control_plane)))
        };
        let control_plane = of_cluster().filter(|node| node.control_plane).map(server);
        Some(LiveCluster {
            etcd: of_cluster().filter(|node| node.etcd).map(server).chain(external).collect(),
            room: nodes.iter().filter(takes_pods).map(|object| object.name.clone()).collect(),
            control_plane: control_plane.chain(servers).collect(),
            workers: of_cluster().filter(is_worker).map(|node| node.name.clone()).collect(),
            failed_workers: of_cluster().filter(has_failed).map(|node| node.name.clone()).collect(),
            schedulable: of_cluster().filter(is_schedulable).map(|node| node.name.clone()).collect(),
        })
    }

    async fn joined_nodes(
        &self,
        inventory: &Inventory,
        ports: &Ports,
        is_ensured: &Ensured<'_>,
    ) -> Vec<String> {
        if inventory.cluster.is_empty() {
            return Vec::new();
        }
        let is_known = |name: &String, seen: &HostIdentity| {
            let known = inventory.nodes.get(name);
            known.is_some_and(|known| !seen.is_other(known) || is_deleted(is_ensured, name))
                || inventory.excluded.contains(name)
        };
        let found = node_identity::listed(ports).await.into_iter();
        found.filter(|(name, seen)| !is_known(name, seen)).map(|(name, _)| name).collect()
    }
}

/// Returns the state of a control plane node or an etcd member. `healthy` are the static pods that say so themselves.
fn live_server(
    node: &Node,
    object: Option<&LiveNode>,
    pods: &[Pod],
    healthy: &BTreeSet<String>,
    is_ensured: &Ensured<'_>,
) -> LiveServer {
    let name = &node.name;
    let pods: Vec<&Pod> = pods.iter().filter(|pod| api::node_name(pod) == Some(name)).collect();
    let combined = object.and_then(|object| object.kubelet_version.parse().ok()).filter(is_combined);
    let version = pods.iter().find_map(|pod| api::image_version(pod, "kube-apiserver")).or(combined);
    // The run itself can stop a control plane, or replace a node. This looks through the whole plan, so it comes last.
    let is_planned =
        || is_ensured(&format!("{STOPPED}({name})")) || (object.is_none() && is_deleted(is_ensured, name));
    // The kubelet removes the pod together with its manifest.
    let has_no_server = node.apiserver.is_some()
        && version.is_none()
        && !pods.iter().any(|pod| api::component(pod) == Some("kube-apiserver"));
    let missing = || has_no_server.then(|| format!("the kube-apiserver of {name} does not run"));
    let is_broken = |pod: &&Pod| !api::is_ready(pod) && !healthy.contains(api::name(&pod.metadata));
    let broken: Vec<&Pod> = pods.iter().copied().filter(is_broken).collect();
    let problem = problem(name, object, &broken).or_else(missing).filter(|_| !is_planned());
    LiveServer { node: name.clone(), version, problem }
}

/// Asks the API servers on hosts that are not nodes for their versions and their health.
async fn external_servers(inventory: &Inventory, ports: &Ports, is_ensured: &Ensured<'_>) -> Vec<LiveServer> {
    let hosts = inventory.nodes.values().filter(|node| node.outside_cluster && node.control_plane);
    let asked = hosts.map(|node| async move {
        let host = Host::on(ports, node);
        let ask =
            async { futures::join!(component::server_version(&host), component::server_problem(&host)) };
        let (version, problem) =
            tokio::time::timeout(TIMEOUT, ask).await.unwrap_or((None, Some(host.no_answer())));
        // The run itself can stop a server.
        let problem = problem.filter(|_| !is_ensured(&format!("{STOPPED}({})", node.name)));
        LiveServer { node: node.name.clone(), version, problem: problem.map(|reason| reason.to_string()) }
    });
    futures::future::join_all(asked).await
}

/// Asks the members of an external etcd whether they are healthy, if the plan changes one of their hosts.
async fn external_members(inventory: &Inventory, ports: &Ports, is_ensured: &Ensured<'_>) -> Vec<LiveServer> {
    let hosts = || inventory.nodes.values().filter(|node| node.outside_cluster && node.etcd);
    let has = |fact: &str, host: &Node| is_ensured(&format!("{fact}({})", host.name));
    if !hosts().any(|host| has("changed", host)) {
        return Vec::new();
    }
    let asked = hosts().map(|host| async move {
        // The run itself can stop or remove a member.
        let is_broken =
            !probe::member_answers(ports, host).await && !has(STOPPED, host) && !has("left", host);
        let problem = is_broken.then(|| format!("the etcd of {} is not ready", host.name));
        LiveServer { node: host.name.clone(), version: None, problem }
    });
    futures::future::join_all(asked).await
}

/// Returns why a control plane node is out of service. `broken` are its static pods that do not work.
fn problem(name: &str, object: Option<&LiveNode>, broken: &[&Pod]) -> Option<String> {
    let Some(object) = object else { return Some(format!("{name} has left the cluster")) };
    if !object.is_ready() {
        return Some(format!("{name} is not ready"));
    }
    let mut components = broken.iter().filter_map(|pod| api::component(pod));
    // The cluster does not need all schedulers and controller managers.
    let broken = components.find(|component| matches!(*component, "etcd" | "kube-apiserver"))?;
    Some(format!("the {broken} of {name} is not ready"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::bench::Bench;
    use crate::testing::{Cluster, named};

    /// Returns whether kup regards the node as gone, given one fact that a step ensures.
    async fn is_gone(node: Node, cluster: &Cluster, ensured: &str) -> bool {
        let inventory = Inventory { cluster: "cluster-1".into(), ..Inventory::default() };
        let ports = Bench::unreachable().ports(Some(cluster));
        ApiPresence.is_gone(&node, &inventory, &ports, &|fact| fact == ensured).await
    }

    fn worker(name: &str) -> Node {
        Node { name: name.into(), ..Node::default() }
    }

    #[tokio::test]
    async fn only_deleted_nodes_are_gone() {
        let cluster = Cluster::new();
        cluster.put("/api/v1/nodes/w1", json!({ "metadata": named("", "w1") }));
        assert!(!is_gone(worker("w1"), &cluster, "").await);
        assert!(is_gone(worker("w2"), &cluster, "deleted(w1)").await);
        assert!(!is_gone(worker("w2"), &cluster, "deleted(w2)").await);
        assert!(is_gone(Node { control_plane: true, ..worker("cp2") }, &cluster, "").await);
        let outside = Node { outside_cluster: true, ..worker("etcd1") };
        assert!(!is_gone(outside, &cluster, "").await, "the API does not know this host");
        cluster.down(true);
        assert!(!is_gone(worker("w2"), &cluster, "").await, "an API that is down says nothing of nodes");
    }

    #[tokio::test]
    async fn finds_the_nodes_that_are_gone() {
        let cluster = Cluster::new();
        cluster.node("w1", "v1.33.4", false);
        let mut inventory = Inventory { cluster: "cluster-1".into(), ..Inventory::default() };
        for name in ["cp1", "w1", "w2"] {
            let node = Node { control_plane: name == "cp1", ..worker(name) };
            inventory.nodes.insert(name.to_string(), node);
        }
        let ports = Bench::unreachable().ports(Some(&cluster));
        assert_eq!(ApiPresence.gone_nodes(&inventory, &ports, &|_| false).await, ["w2"]);
        cluster.down(true);
        assert!(ApiPresence.gone_nodes(&inventory, &ports, &|_| false).await.is_empty());
    }

    #[tokio::test]
    async fn a_new_host_with_the_name_of_a_node_is_another_node() {
        let cluster = Cluster::new();
        cluster.node("w1", "v1.33.4", false);
        let node = |id: &str| Node { machine_id: id.into(), ..worker("w1") };
        assert!(!is_gone(node("id-w1"), &cluster, "").await);
        assert!(!is_gone(node(""), &cluster, "").await, "nothing is known of its machine");
        assert!(is_gone(node("id-before"), &cluster, "").await);
        assert!(!is_gone(node("id-before"), &cluster, "deleted(w1)").await, "the run itself replaces it");
        let mut cordoned = cluster.get("/api/v1/nodes/w1");
        cordoned["spec"]["unschedulable"] = json!(true);
        cluster.put("/api/v1/nodes/w1", cordoned);
        assert!(!is_gone(node("id-before"), &cluster, "").await, "somebody must uncordon it");
    }

    /// Changes the first condition of this type in an object.
    fn set_condition(cluster: &Cluster, path: &str, kind: &str, status: &str) {
        let mut object = cluster.get(path);
        let conditions = object["status"]["conditions"].as_array_mut().unwrap();
        conditions.iter_mut().find(|condition| condition["type"] == kind).unwrap()["status"] = json!(status);
        cluster.put(path, object);
    }

    #[tokio::test]
    async fn reads_which_nodes_are_out_of_service() {
        let (cluster, mut inventory) = (Cluster::new(), Inventory::default());
        for name in ["cp1", "cp2", "cp3", "w1", "w2", "w3"] {
            let control_plane = name.starts_with("cp");
            cluster.node(name, "v1.33.4", control_plane);
            if control_plane {
                cluster.control_plane(name, "v1.33.4");
            }
            let node = Node { control_plane, ready: name != "w3", ..worker(name) };
            inventory.nodes.insert(name.to_string(), node);
        }
        let live = async |ensured: &str| {
            let ports = Bench::unreachable().ports(Some(&cluster));
            ApiPresence.live_cluster(&inventory, &ports, &|fact| fact == ensured).await
        };
        let problems = async |ensured: &str| {
            let servers = live(ensured).await.unwrap().control_plane;
            servers.into_iter().filter_map(|server| server.problem).collect::<Vec<String>>()
        };
        let healthy = live("").await.unwrap();
        assert!(healthy.control_plane.iter().all(|server| server.version == "v1.33.4".parse().ok()));
        assert!(healthy.failed_workers.is_empty() && problems("").await.is_empty());
        assert_eq!(healthy.workers.into_iter().collect::<Vec<String>>(), ["w1", "w2", "w3"]);
        let mut cordoned = cluster.get("/api/v1/nodes/w1");
        cordoned["spec"]["unschedulable"] = json!(true);
        cluster.put("/api/v1/nodes/w1", cordoned);
        let schedulable = live("").await.unwrap().schedulable;
        assert_eq!(schedulable.into_iter().collect::<Vec<String>>(), ["cp1", "cp2", "cp3", "w2", "w3"]);
        for node in ["w2", "w3", "cp2"] {
            set_condition(&cluster, &format!("/api/v1/nodes/{node}"), "Ready", "Unknown");
        }
        let etcd = "/api/v1/namespaces/kube-system/pods/etcd-cp3";
        set_condition(&cluster, etcd, "Ready", "False");
        let failed = live("").await.unwrap().failed_workers;
        assert_eq!(failed.into_iter().collect::<Vec<String>>(), ["w2"], "w3 had failed before the run");
        assert_eq!(problems("").await, ["cp2 is not ready", "the etcd of cp3 is not ready"]);
        assert_eq!(problems("stopped(cp3)").await, ["cp2 is not ready"]);
        cluster.remove("/api/v1/nodes/w1");
        assert_eq!(live("").await.unwrap().workers.into_iter().collect::<Vec<String>>(), ["w2", "w3"]);
        cluster.remove("/api/v1/nodes/cp2");
        assert_eq!(problems("stopped(cp3)").await, ["cp2 has left the cluster"]);
        assert_eq!(problems("deleted(cp2)").await, ["the etcd of cp3 is not ready"]);
        cluster.down(true);
        assert_eq!(live("").await, None);
    }

    #[tokio::test]
    async fn another_cluster_at_the_same_address_proves_nothing() {
        let cluster = Cluster::new();
        assert!(is_gone(worker("w1"), &cluster, "").await);
        let other = json!({ "metadata": { "name": "kube-system", "uid": "cluster-2" } });
        cluster.put("/api/v1/namespaces/kube-system", other);
        assert!(!is_gone(worker("w1"), &cluster, "").await);
    }
}
