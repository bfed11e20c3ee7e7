//! Tries the ports of a node from other nodes: those of Kubernetes, and a few NodePorts and host ports. These must be for HTTP,
//! which gets TCP health checks all day. A database can block a host that opens empty connections.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use engine::inventory::Node;
use kube::api::ListParams;
use runtime::action::Context;
use serde_json::Value as Json;

use super::facts::{self, HOST_PORT, NODE_PORT, OK, PORT, REACHED_PORT};
use super::observation::{ExtraTests, NodeObservation};
use super::other_nodes;
use super::reach::{self, ConnectionTarget, ConnectionTest};
use crate::api;
use crate::scheduling::balancers;
use crate::verb::Result;

/// The maximum number of NodePorts for one node.
pub(super) const MOST: usize = 4;

pub(super) const HTTP_PORTS: [u64; 4] = [80, 443, 8080, 8443];
const HTTP_WORDS: [&str; 8] = ["http", "https", "http2", "h2c", "web", "websecure", "ws", "wss"];

/// A NodePort that a drained node must serve too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NodePort {
    pub(super) number: String,
    pub(super) service: String,
}

/// Lists these ports. Returns `None` if kup may not list Services.
pub(super) async fn exposed(kube: &kube::Client) -> Result<Option<Vec<NodePort>>> {
    let services = api::objects("list the Services", kube, "/api/v1/services", ListParams::default()).await?;
    let Some(mut services) = services else { return Ok(None) };

    // Those behind a load balancer certainly have clients.
    services.sort_by_key(|service| !balancers::has_address(service));
    Ok(Some(services.iter().flat_map(of_service).collect()))
}

fn of_service(service: &Json) -> Vec<NodePort> {
    let spec = &service["spec"];
    // A node without a pod drops the traffic of a `Local` Service, but kube-proxy still answers its health check.
    let numbers = if balancers::is_local(service) {
        vec![&spec["healthCheckNodePort"]]
    } else {
        let ports = spec["ports"].as_array().into_iter().flatten();
        ports.filter(|port| is_http(port)).map(|port| &port["nodePort"]).collect()
    };
    let numbers = numbers.into_iter().filter_map(Json::as_u64);
    numbers.map(|number| NodePort { number: number.to_string(), service: balancers::name(service) }).collect()
}

/// Judges a port in the form that a Service has.
pub(super) fn is_http(port: &Json) -> bool {
    let names_http =
        |text: &str| text.to_lowercase().split(['-', '/']).any(|word| HTTP_WORDS.contains(&word));
    if port["protocol"].as_str().is_some_and(|protocol| protocol != "TCP") {
        return false;
    }
    if let Some(protocol) = port["appProtocol"].as_str() {
        return names_http(protocol);
    }
    port["name"].as_str().is_some_and(names_http) || HTTP_PORTS.iter().any(|number| port["port"] == *number)
}

/// Lets other nodes try the extra ports, and the ports that a look has found.
pub(super) async fn try_all(
    cx: &Context,
    node: &Node,
    extras: &ExtraTests,
    observation: &mut NodeObservation,
) -> Result<()> {
    let ExtraTests { node_ports, host_ports, .. } = extras;
    let own = observation.facts.get(PORT).into_iter().flat_map(BTreeMap::keys);
    let mut numbers: Vec<String> = own.chain(node_ports.iter().map(|port| &port.number)).cloned().collect();
    let host_ports = Vec::from_iter(host_ports.iter().filter(|port| !numbers.contains(&port.number)));
    numbers.extend(host_ports.iter().map(|port| port.number.clone()));
    let results = reach::from_others(cx, node, &|_| tries(node, &numbers)).await;
    let Some(results) = observation.unless_unknown(REACHED_PORT, results)? else { return Ok(()) };

    let mut failed = Vec::new();
    for (number, reached) in results {
        if let Some(port) = host_ports.iter().find(|port| port.number == number) {
            facts::set(&mut observation.facts, HOST_PORT, &number, reached.result);
            if reached.result != OK {
                observation
                    .details
                    .insert(number, format!("DaemonSet {}: {}", port.daemon_set, reached.detail));
            }
            continue;
        }
        let Some(port) = node_ports.iter().find(|port| port.number == number) else {
            facts::set(&mut observation.facts, REACHED_PORT, &number, reached.result);
            continue;
        };
        facts::set(&mut observation.facts, NODE_PORT, &number, reached.result);
        if reached.result != OK {
            observation
                .details
                .insert(number.clone(), format!("Service {}: {}", port.service, reached.detail));
            failed.push(number);
        }
    }

    // The drain may have evicted the only pod of a Service. Then the other nodes do not serve it any better.
    let elsewhere = reach::from_others(cx, node, &|other| tries(other, &failed)).await;
    for (number, there) in observation.unless_unknown(REACHED_PORT, elsewhere)?.unwrap_or_default() {
        if facts::get(&observation.facts, NODE_PORT, &number)
            .is_some_and(|here| !facts::is_worse(here, there.result))
        {
            observation.fails_elsewhere.insert(number);
        }
    }
    Ok(())
}

/// Returns the NodePorts that fail in a look, but work on another node with the same role. A firewall can close them for a whole role.
pub(super) async fn served_by_peers(
    cx: &Context,
    node: &Node,
    observation: &NodeObservation,
) -> Result<Vec<String>> {
    let results = observation.facts.get(NODE_PORT).into_iter().flatten();
    let failed: Vec<String> =
        results.filter(|(_, result)| *result != OK).map(|(number, _)| number.clone()).collect();

    let mut served = Vec::new();
    if failed.is_empty() {
        return Ok(served);
    }
    for peer in other_nodes(cx, node, 2) {
        if peer.control_plane != node.control_plane {
            continue;
        }
        let results = reach::from_others(cx, peer, &|_| tries(peer, &failed)).await?;
        for (number, there) in results {
            if there.result == OK {
                served.push(number);
            }
        }
    }
    Ok(served)
}

fn tries(node: &Node, numbers: &[String]) -> Vec<ConnectionTest> {
    let Some(Ok(address)) = node.internal_ip.as_ref().map(|address| address.parse()) else {
        return Vec::new();
    };
    let ports = numbers.iter().filter_map(|number| number.parse::<u16>().ok());
    ports.map(|port| (port.to_string(), ConnectionTarget::Tcp(SocketAddr::new(address, port)))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn numbers(spec: Json) -> Vec<String> {
        of_service(&json!({ "spec": spec })).into_iter().map(|port| port.number).collect()
    }

    #[test]
    fn only_http_ports_get_connections() {
        let ports = json!([
            {"port": 80, "nodePort": 30001},
            {"port": 9000, "name": "http-admin", "nodePort": 30002},
            {"port": 3306, "name": "mysql", "nodePort": 30003},
            {"port": 443, "appProtocol": "mysql", "nodePort": 30004},
            {"port": 443, "protocol": "UDP", "nodePort": 30005},
            {"port": 8080},
        ]);
        assert_eq!(numbers(json!({ "ports": ports })), ["30001", "30002"]);

        let local = json!({"ports": ports, "externalTrafficPolicy": "Local", "healthCheckNodePort": 31000});
        assert_eq!(numbers(local), ["31000"]);
    }
}
