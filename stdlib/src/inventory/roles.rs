//! Finds out which nodes are control planes. The role label is weak evidence: users remove it, for example to let
//! load balancers send traffic to the node, or set it by mistake. kup first looks for apiservers in the Kubernetes
//! API. If the API shows none on a node that has the label, or the control plane role in the hosts file, kup asks the
//! node over ssh.

use std::collections::{BTreeMap, BTreeSet};

use engine::inventory::{Inventory, Node};
use engine::pool_labels::GROUPS;
use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Api, ListParams};
use runtime::hinted_error::HintedError;
use runtime::port::{Command, Ports};

use crate::host::failure;
use crate::hosts::{HostEntry, HostRole};
use crate::inventory::error::{InventoryError, expect_none};
use crate::verb::Result;
use crate::{api, scripts};

/// The role labels of a control plane node. Kubernetes used `master` until v1.24.
const LABELS: [&str; 2] = ["node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"];

/// The processes that are an apiserver or contain one.
const PROCESSES: [&str; 2] = ["kube-apiserver", "k3s-server"];

/// The manifest of an apiserver. The static pod may be stopped for the moment.
const MANIFEST: &str = "kube-apiserver.yaml";

/// The nodes that may be control planes by their label or the hosts file, although the API shows no apiserver there.
pub(crate) type RoleClaims = BTreeMap<String, RoleEvidence>;

/// The reasons to take a node for a control plane node.
pub(crate) struct RoleEvidence {
    /// The control plane label of the node, if it has one.
    label: Option<&'static str>,
    /// Whether the hosts file gives the node the role control-plane; `None` if it gives no role.
    hosts: Option<bool>,
}

/// Returns the control plane label of a node, if it has one.
pub(crate) fn label(node: &Node) -> Option<&'static str> {
    LABELS.into_iter().find(|label| node.labels.contains_key(*label))
}

/// Returns the addresses of the apiservers. Each apiserver writes its address to the EndpointSlice of the Service
/// `kubernetes`. Returns none if this user may not read it.
/// <https://kubernetes.io/docs/reference/command-line-tools-reference/kube-apiserver/>, `--endpoint-reconciler-type`
pub(crate) async fn addresses(kube: &kube::Client) -> Result<BTreeSet<String>> {
    let slices = Api::<EndpointSlice>::namespaced(kube.clone(), "default");
    let params = ListParams::default().labels("kubernetes.io/service-name=kubernetes");
    let slices = api::unless(&[403, 404], "list the API server endpoints", slices.list(&params)).await?;
    let endpoints = slices.into_iter().flat_map(|slices| slices.items).filter_map(|slice| slice.endpoints);
    Ok(endpoints.flatten().flat_map(|endpoint| endpoint.addresses).collect())
}

/// Returns the etcd hosts in the flags of an apiserver's static pod.
pub fn etcd_servers(apiserver: &Pod) -> Vec<String> {
    let urls = api::command_words(apiserver).filter_map(|word| word.strip_prefix("--etcd-servers="));
    let urls = urls.flat_map(|urls| urls.split(','));
    let host = |url: &str| Some(url.trim().parse::<http::Uri>().ok()?.host()?.to_string());
    urls.filter_map(host).map(|host| host.trim_matches(['[', ']']).to_string()).collect()
}

/// Sets the role of each node on which the API shows an apiserver. Returns the nodes that are still unclear, or the contradictions.
pub(crate) fn weigh(
    inventory: &mut Inventory,
    serving: &BTreeSet<String>,
    hosts: &[HostEntry],
) -> Result<RoleClaims, InventoryError> {
    let said: BTreeMap<&str, &[HostRole]> =
        hosts.iter().map(|host| (host.name.as_str(), host.roles.as_slice())).collect();
    let mut claims = RoleClaims::default();
    let mut against = Vec::new();
    for node in inventory.nodes.values_mut().filter(|node| !node.outside_cluster) {
        let hosts = match said.get(node.name.as_str()) {
            // Every node can be an etcd host, so the role etcd alone does not decide.
            None | Some([] | [HostRole::Etcd]) => None,
            Some(roles) => Some(roles.contains(&HostRole::ControlPlane)),
        };
        let claim = RoleEvidence { label: label(node), hosts };
        if serving.contains(&node.name) {
            node.control_plane = true;
            if hosts == Some(false) {
                against.push(no_worker(&node.name));
            }
        } else if claim.label.is_some() || hosts == Some(true) {
            node.control_plane = hosts.unwrap_or(true);
            // Nodes of a provider run no apiserver, and kup does not log in to them.
            match GROUPS.iter().any(|label| node.labels.contains_key(*label)) {
                true => against.extend(claim.without_apiserver(&node.name)),
                false => drop(claims.insert(node.name.clone(), claim)),
            }
        }
    }
    expect_none(against).map(|()| claims)
}

/// Asks each node that is still unclear whether it runs an apiserver. Returns the contradictions.
pub(crate) async fn settle(
    ports: &Ports,
    inventory: &Inventory,
    claims: &RoleClaims,
) -> Result<(), InventoryError> {
    let asked = inventory.nodes.values().filter_map(|node| Some((node, claims.get(&node.name)?)));
    let problems = asked.map(|(node, claim)| async move {
        match runs_apiserver(ports, node).await {
            Ok(true) => (claim.hosts == Some(false)).then(|| no_worker(&node.name)),
            Ok(false) => claim.without_apiserver(&node.name),
            Err(error) => Some(error.to_string().into()),
        }
    });
    expect_none(join_all(problems).await.into_iter().flatten().collect())
}

impl RoleEvidence {
    /// Returns what is wrong if the node runs no apiserver. Nothing is wrong if the hosts file calls it a worker.
    fn without_apiserver(&self, node: &str) -> Option<HintedError> {
        match (self.hosts, self.label) {
            (Some(true), _) => Some(HintedError::new(
                format!(
                    "the hosts file gives {node} the role control-plane, but no API server was found on it"
                ),
                &format!("fix `roles` for {node} in the hosts file, or start its API server first"),
            )),
            (None, Some(label)) => Some(HintedError::new(
                format!("node {node} has the label {label}, but no API server was found on it"),
                &format!(
                    "if it is a worker, run `kubectl label node {node} {label}-`, or set `roles = \
                     [\"worker\"]` in a hosts file; if it is a control plane node, start its API server \
                     first"
                ),
            )),
            (Some(false), _) | (None, None) => None,
        }
    }
}

fn no_worker(node: &str) -> HintedError {
    let message = format!("the hosts file gives {node} the role worker, but it runs an API server");
    HintedError::new(message, &format!("set `roles = [\"control-plane\"]` for {node} in the hosts file"))
}

/// Looks for an apiserver in the processes and manifests of a node.
async fn runs_apiserver(ports: &Ports, node: &Node) -> Result<bool> {
    let look = Command::read(scripts::PROCESSES.argv(&[])).as_root();
    let said = ports.shells.on(&node.ssh).run(&look).await.map_err(|error| failure::shell(&error))?;
    failure::expect_answer(&format!("listing the processes on {}", node.name), &said)?;
    Ok(said.stdout.lines().map(str::trim).any(|line| PROCESSES.contains(&line) || line == MANIFEST))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::inventory::read;
    use crate::testing::Cluster;
    use crate::testing::fixture::Fixture;

    const ASK: &str = "cat /etc/machine-id /proc/sys/kernel/osrelease /proc/self/cgroup /etc/os-release";

    /// Returns a cluster with `cp1`, which runs an apiserver, and `w1`.
    fn cluster() -> (Cluster, Fixture) {
        let cluster = Cluster::new();
        let mut fixture = Fixture::default();
        for name in ["cp1", "w1"] {
            cluster.node(name, "v1.34.2", name == "cp1");
            let says = format!("id-{name}\n6.12\n0::/\nID=debian\n");
            fixture = fixture.on(name).says(ASK, &says);
        }
        cluster.control_plane("cp1", "v1.34.2");
        (cluster, fixture)
    }

    fn relabel(cluster: &Cluster, node: &str, labels: serde_json::Value) {
        let path = format!("/api/v1/nodes/{node}");
        let mut object = cluster.get(&path);
        object["metadata"]["labels"] = labels;
        cluster.put(&path, object);
    }

    /// Returns the roles of all nodes, or the error.
    async fn roles(cluster: &Cluster, fixture: &Fixture, hosts: &str) -> String {
        let hosts = (!hosts.is_empty()).then(|| crate::hosts::parse(hosts).unwrap());
        match read(&fixture.ports(Some(cluster)), hosts.as_deref(), &[]).await {
            Ok(found) => {
                let role = |node: &Node| format!("{} {}", node.name, node.role());
                found.nodes.values().map(role).collect::<Vec<_>>().join(", ")
            }
            Err(error) => error.to_string(),
        }
    }

    #[tokio::test]
    async fn the_apiserver_proves_the_role_without_a_label() {
        let (cluster, fixture) = cluster();
        relabel(&cluster, "cp1", json!({}));
        assert_eq!(roles(&cluster, &fixture, "").await, "cp1 control_plane, w1 worker");
        assert_eq!(
            fixture.sent().lines().count(),
            4,
            "each machine shows its identity and its kubelet, and nothing else"
        );
    }

    #[tokio::test]
    async fn the_address_of_an_apiserver_proves_the_role_without_static_pods() {
        let (cluster, fixture) = cluster();
        relabel(&cluster, "cp1", json!({}));
        for pod in ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "etcd"] {
            cluster.remove(&format!("/api/v1/namespaces/kube-system/pods/{pod}-cp1"));
        }
        let mut node = cluster.get("/api/v1/nodes/cp1");
        node["status"]["addresses"] = json!([{ "type": "InternalIP", "address": "10.0.0.1" }]);
        cluster.put("/api/v1/nodes/cp1", node);
        let mut slice = json!({ "metadata": crate::testing::named("default", "kubernetes"), "addressType": "IPv4",
            "endpoints": [{ "addresses": ["10.0.0.1"] }] });
        slice["metadata"]["labels"] = json!({ "kubernetes.io/service-name": "kubernetes" });
        cluster.put("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes", slice);
        assert_eq!(roles(&cluster, &fixture, "").await, "cp1 control_plane, w1 worker");
        // A user who may not read the addresses still gets the rest of the inventory.
        let path = "GET /apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
        cluster.answer(path, 403, json!({ "kind": "Status", "code": 403, "message": "forbidden" }));
        assert_eq!(roles(&cluster, &fixture, "").await, "cp1 worker, w1 worker");
    }

    #[tokio::test]
    async fn reports_contradictions_with_a_hint() {
        let (cluster, fixture) = cluster();
        relabel(&cluster, "w1", json!({ "node-role.kubernetes.io/control-plane": "" }));
        let look = scripts::PROCESSES.argv(&[]).join(" ");
        let w1_runs = |processes: &str| self::cluster().1.on("w1").says(&look, processes);
        let worker = w1_runs("systemd\nkubelet\n");
        let text = roles(&cluster, &worker, "").await;
        assert!(
            text.starts_with("node w1 has the label node-role.kubernetes.io/control-plane, but"),
            "{text}"
        );
        assert!(text.contains("`kubectl label node w1 node-role.kubernetes.io/control-plane-`"), "{text}");
        // The role in the hosts file resolves the contradiction.
        let host = |role: &str| format!("[[host]]\nname = \"w1\"\nroles = [\"{role}\"]");
        assert_eq!(roles(&cluster, &worker, &host("worker")).await, "cp1 control_plane, w1 worker");
        let text = roles(&cluster, &worker, &host("control-plane")).await;
        assert!(text.starts_with("the hosts file gives w1 the role control-plane, but"), "{text}");
        // An apiserver that runs as a systemd service, and one that is stopped for the moment.
        for said in [
            "systemd\nkube-apiserver\n",
            "k3s-server\n",
            "/etc/kubernetes/kup-stopped:\nkube-apiserver.yaml\n",
        ] {
            let plane = w1_runs(said);
            assert_eq!(roles(&cluster, &plane, "").await, "cp1 control_plane, w1 control_plane", "{said}");
            let text = roles(&cluster, &plane, &host("worker")).await;
            assert!(text.starts_with("the hosts file gives w1 the role worker, but"), "{text}");
        }
        let text = roles(&cluster, &fixture, "[[host]]\nname = \"cp1\"\nroles = [\"worker\"]").await;
        assert!(text.starts_with("the hosts file gives cp1 the role worker, but"), "{text}");
    }

    #[tokio::test]
    async fn does_not_log_in_to_a_managed_node_with_the_label() {
        let cluster = Cluster::new();
        cluster.node("w1", "v1.34.2-eks-1", false);
        let labels = json!({ "eks.amazonaws.com/nodegroup": "a", "node-role.kubernetes.io/master": "" });
        relabel(&cluster, "w1", labels);
        let fixture = Fixture::unreachable();
        let text = roles(&cluster, &fixture, "").await;
        assert!(text.contains("`kubectl label node w1 node-role.kubernetes.io/master-`"), "{text}");
        assert!(fixture.sent().is_empty());
    }

    #[tokio::test]
    async fn finds_an_external_etcd_by_the_flags_of_the_apiservers() {
        let (cluster, fixture) = cluster();
        cluster.remove("/api/v1/namespaces/kube-system/pods/etcd-cp1");
        let path = "/api/v1/namespaces/kube-system/pods/kube-apiserver-cp1";
        let mut pod = cluster.get(path);
        let flags = ["kube-apiserver", "--etcd-servers=https://10.0.0.1:2379,https://[fd00::1]:2379"];
        pod["spec"]["containers"][0]["command"] = json!(flags);
        cluster.put(path, pod);
        let at = async |address: &str| {
            let mut node = cluster.get("/api/v1/nodes/cp1");
            node["status"]["addresses"] = json!([{ "type": "InternalIP", "address": address }]);
            cluster.put("/api/v1/nodes/cp1", node);
            let found = read(&fixture.ports(Some(&cluster)), None, &[]).await.unwrap();
            (found.nodes["cp1"].etcd, found.nodes["cp1"].stacked())
        };
        assert_eq!(at("10.0.0.1").await, (true, false));
        assert_eq!(at("fd00::1").await, (true, false));
        assert_eq!(at("10.0.0.9").await, (false, false));
    }
}
