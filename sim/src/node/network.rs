//! The network of pods: their addresses, and who reaches whom. Only the pods of the DNS and those that run the pause image get
//! an address, because nothing connects to the others.

use std::net::IpAddr;

use serde_json::{Value, json};

use super::symptoms::{new_apiserver, node_regressions, wrong_interface};
use crate::object::{self, pod};
use crate::world::{FaultKind, Node, World};

/// The outcome of a connection attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DialResult {
    Open,
    Refused,
    /// The packets are dropped.
    Silent,
}

/// Returns whether a pod runs the pause image, which each node has.
pub(crate) fn runs_pause(pod: &Value) -> bool {
    pod["spec"]["containers"][0]["image"].as_str().is_some_and(|image| image.contains("/pause:"))
}

fn is_dns(pod: &Value) -> bool {
    object::labels(pod)["k8s-app"] == "kube-dns"
}

/// Returns the address that a pod gets on its node. The last part is 2 for the DNS, and 3 for the pause image.
pub(crate) fn address_for(world: &World, pod: &Value) -> Option<String> {
    let host = if is_dns(pod) { 2 } else { runs_pause(pod).then_some(3)? };
    let (index, _, node) = world.nodes.get_full(pod::node(pod))?;
    let (high, low) = (128 + index / 256, index % 256);
    Some(if node.layout.ipv6 {
        format!("fd00:244:{index:x}::{host}")
    } else {
        format!("10.{high}.{low}.{host}")
    })
}

/// Adds an address to the status of a pod.
pub(crate) fn set_address(pod: &mut Value, address: &str) {
    pod["status"]["podIP"] = json!(address);
    pod["status"]["podIPs"] = json!([{"ip": address}]);
}

/// Gives addresses to the pods of the DNS that exist from the start.
pub(crate) fn begin(world: &mut World) {
    let pods: Vec<_> = world.store.read_pods_with("kube-system", "k8s-app=kube-dns").collect();
    for pod in pods {
        if let Some(address) = address_for(world, &pod) {
            world.store.update("pods", "kube-system", object::name(&pod), |pod| set_address(pod, &address));
        }
    }
}

/// Returns the node of a pod's address.
fn node_of_pod(world: &World, address: IpAddr) -> Option<&Node> {
    let index = match address {
        IpAddr::V4(address) => {
            let [_, high, low, _] = address.octets();
            usize::from(high.checked_sub(128)?) * 256 + usize::from(low)
        }
        IpAddr::V6(address) if address.segments()[1] == 0x244 => usize::from(address.segments()[2]),
        IpAddr::V6(_) => return None,
    };
    world.nodes.get_index(index).map(|(_, node)| node)
}

/// Returns the ports on which the programs of Kubernetes listen on a node, each with the name that the kernel shows.
pub(crate) fn listening(world: &World, node: &Node) -> Vec<(u16, &'static str)> {
    let mut ports = Vec::new();
    if node.kubelet_active && node.kubelet_failure.is_none() {
        ports.push((10250, "kubelet"));
    }
    if world.component_up(&node.name, "kube-apiserver") {
        ports.push((node.layout.api_port, "kube-apiserver"));
    }
    if world.etcd.members.get(&node.name).is_some_and(|member| member.up) {
        ports.extend([(2379, "etcd"), (2380, "etcd")]);
    }
    ports
}

/// Returns whether a node passes on the packets of pods.
fn forwards(node: &Node) -> bool {
    node.up && !node_regressions::has(node, FaultKind::Firewall)
}

/// Returns whether the pod network connects two nodes.
fn has_tunnel(world: &World, from: &Node, to: &Node) -> bool {
    from.name == to.name || !(wrong_interface::has(world, from) || wrong_interface::has(world, to))
}

/// Returns whether a node has the rules for Services. They survive the end of kube-proxy, but no boot.
fn has_service_rules(world: &World, node: &Node) -> bool {
    if new_apiserver::has(world, FaultKind::LostServices) {
        return false;
    }
    let pods = world.store.pods_on_in(&node.name, "kube-system");
    let proxies: Vec<_> = pods.filter(|pod| object::name(pod).starts_with("kube-proxy")).collect();
    node.boots == 0 || proxies.is_empty() || proxies.iter().any(|proxy| pod::ready(proxy))
}

/// Returns the address of the Service of the DNS.
pub(crate) fn dns_address(world: &World) -> Option<&str> {
    world.store.list_in("services", "kube-system").find(|service| is_dns(service))?["spec"]["clusterIP"]
        .as_str()
}

/// Returns the address of the Service of the API.
pub(crate) fn api_address(world: &World) -> Option<&str> {
    world.store.get("services", "default", "kubernetes")?["spec"]["clusterIP"].as_str()
}

/// Returns whether a Service has this NodePort.
fn is_node_port(world: &World, port: u16) -> bool {
    world.store.list("services").any(|service| {
        let mut ports = service["spec"]["ports"].as_array().into_iter().flatten();
        service["spec"]["healthCheckNodePort"] == port || ports.any(|own| own["nodePort"] == port)
    })
}

/// Connects from a node, or from one of its pods, to a port. Cluster DNS has one result for each of its endpoints.
pub(crate) fn connect(world: &World, from: &Node, is_pod: bool, address: &str, port: u16) -> Vec<DialResult> {
    let answer = |is_open: bool| if is_open { DialResult::Open } else { DialResult::Refused };
    let through = |node: &Node, is_open: bool| {
        if forwards(node) && has_tunnel(world, from, node) { answer(is_open) } else { DialResult::Silent }
    };
    if is_pod && !forwards(from) {
        return vec![DialResult::Silent];
    }

    let is_api = api_address(world) == Some(address);
    if is_api || dns_address(world) == Some(address) {
        if !has_service_rules(world, from) {
            return vec![DialResult::Silent];
        }
        if is_api {
            return vec![answer(world.api_up())];
        }
        let ready =
            world.store.read_pods_with("kube-system", "k8s-app=kube-dns").filter(|pod| pod::ready(pod));
        let endpoints: Vec<DialResult> = ready
            .map(|pod| {
                world.nodes.get(pod::node(&pod)).map_or(DialResult::Silent, |node| through(node, true))
            })
            .collect();
        return if endpoints.is_empty() { vec![DialResult::Refused] } else { endpoints };
    }

    if let Some(node) = address.parse().ok().and_then(|address| node_of_pod(world, address)) {
        return vec![through(node, port == 53 && address.ends_with('2'))];
    }
    vec![match world.nodes.values().find(|node| node.address == address && node.up) {
        Some(node) if listening(world, node).iter().any(|(own, _)| *own == port) => DialResult::Open,
        Some(node) if is_node_port(world, port) => through(node, has_service_rules(world, node)),
        Some(_) => DialResult::Refused,
        None => DialResult::Silent,
    }]
}
