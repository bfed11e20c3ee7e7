//! Finds the HTTP ports that DaemonSets open on a node, such as those of an ingress controller. The kubelet probes them from the
//! node itself, so their pods stay Ready behind a firewall that drops all clients.

use std::time::Duration;

use engine::inventory::Node;
use k8s_openapi::api::core::v1::PodSpec;
use runtime::action::Context;
use serde_json::json;

use super::ports::{HTTP_PORTS, is_http};
use crate::api::{self, ListSource};
use crate::verb::{Result, first_of};

/// The maximum number of host ports for one node.
const MOST: usize = 8;

/// How long a node test waits for a server that is still starting.
pub(super) const START_PATIENCE: Duration = Duration::from_secs(5 * 60);

/// The pods of k3s's ServiceLB only forward to a Service, whose last pod the drain may have evicted.
const FORWARDER_PREFIX: &str = "svclb-";

/// An HTTP port of a DaemonSet's pod.
pub(super) struct HostPort {
    pub(super) number: String,
    pub(super) daemon_set: String,
    pub(super) is_ready: bool,
}

/// Lists the ports of a node. Those of Ready pods come first, and among them the usual ones of an ingress.
pub(super) async fn of_node(cx: &Context, node: &Node) -> Result<Vec<HostPort>> {
    let pods = api::pods_of(&api::client(&cx.ports)?, &node.name, ListSource::Cache).await?;
    let mut all = Vec::new();
    for pod in pods.iter().filter(|pod| api::is_owned_by(pod, "DaemonSet")) {
        let (Some(owner), Some(spec)) = (api::controller(&pod.metadata), &pod.spec) else { continue };
        for number in declared(&owner.name, spec, node.internal_ip.as_deref()) {
            let daemon_set = format!("{}/{}", api::namespace(&pod.metadata), owner.name);
            all.push(HostPort { number, daemon_set, is_ready: api::is_ready(pod) });
        }
    }
    all.sort_by_key(|port| {
        (!port.is_ready, !port.number.parse().is_ok_and(|number| HTTP_PORTS.contains(&number)))
    });
    Ok(all)
}

/// Returns the ports for the baseline of a node.
pub(super) async fn for_baseline(cx: &Context, node: &Node) -> Result<Vec<HostPort>> {
    Ok(of_node(cx, node).await?.into_iter().filter(|port| port.is_ready).take(MOST).collect())
}

/// Names the ports of all DaemonSets for a plan.
pub(super) async fn name_all(kube: &kube::Client) -> Option<String> {
    let sets = match api::daemon_sets(kube).await {
        Ok(sets) => sets,
        Err(failure) => return Some(format!("HTTP host ports ({})", failure.message)),
    };

    let mut names = Vec::new();
    for set in sets.iter() {
        let Some(spec) = &set.spec.template.spec else { continue };
        for number in declared(api::name(&set.metadata), spec, None) {
            names.push(format!("{number} ({})", api::full_name(&set.metadata)));
        }
    }
    if names.is_empty() { None } else { Some(format!("host port {}", first_of(&names, MOST))) }
}

/// Returns the HTTP ports that the pod of a DaemonSet opens on its node's `address`.
fn declared(daemon_set: &str, spec: &PodSpec, address: Option<&str>) -> Vec<String> {
    let mut numbers = Vec::new();
    if daemon_set.starts_with(FORWARDER_PREFIX) {
        return numbers;
    }

    for port in spec.containers.iter().flat_map(|container| container.ports.iter().flatten()) {
        let number =
            if spec.host_network == Some(true) { port.container_port } else { port.host_port.unwrap_or(0) };
        let bound_to = port.host_ip.as_deref().filter(|ip| !matches!(*ip, "" | "0.0.0.0" | "::"));
        let serves_http =
            |number: i32| is_http(&json!({ "port": number, "name": port.name, "protocol": port.protocol }));
        if number > 0
            && (bound_to.is_none() || bound_to == address)
            && (serves_http(number) || serves_http(port.container_port))
        {
            numbers.push(number.to_string());
        }
    }
    numbers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_http_ports_on_the_address_of_the_node_count() {
        let ports = json!([
            {"containerPort": 8000, "hostPort": 80},
            {"containerPort": 9000, "name": "http"},
            {"containerPort": 8080, "hostPort": 8080, "hostIP": "127.0.0.1"},
            {"containerPort": 443, "hostPort": 443, "protocol": "UDP"},
            {"containerPort": 3306, "hostPort": 3306},
        ]);
        let mut spec: PodSpec =
            serde_json::from_value(json!({"containers": [{"name": "c", "ports": ports}]})).unwrap();
        assert_eq!(declared("ingress", &spec, Some("10.0.0.1")), ["80"]);
        assert_eq!(declared("svclb-traefik", &spec, None), [""; 0]);

        spec.host_network = Some(true);
        assert_eq!(declared("ingress", &spec, None), ["9000"]);
    }
}
