//! Tries the network of the test pod. It connects only to parts of Kubernetes and to name servers.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use engine::inventory::Node;
use engine::node_test::NodeTestFacts;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use runtime::action::Context;
use runtime::failed_read::OrLog;
use runtime::port::{self, Command};

use super::facts::{
    self, API, DNS, FAILED, FROM_OTHER_NODE, LARGE_PACKETS, LIMIT, LOGS, MTU, NAME_SERVER, OK,
    SECOND_ADDRESS, TEST, TO_OTHER_NODE, subject_of,
};
use super::observation::NodeObservation;
use super::on_host::HostTools;
use super::pod::RunningTestPod;
use super::reach::{self, CLOSED_PORT, ConnectionTarget, ConnectionTest};
use crate::host::Host;
use crate::verb::Result;
use crate::{api, scripts};

/// How long kup waits for the log of the pod.
const ANSWER_LIMIT: Duration = Duration::from_secs(4);

/// Each name server answers for this name without the help of another one.
const LOOPBACK: &str = "1.0.0.127.in-addr.arpa";

/// Returns the name servers for the test of the way out. If the host has never reached them, the cluster has no such way.
pub(super) async fn usable_name_servers(
    host: &Host,
    mut servers: Vec<IpAddr>,
    before: &NodeTestFacts,
) -> Vec<IpAddr> {
    servers.truncate(3);
    if servers.is_empty() || facts::get(before, TEST, NAME_SERVER).is_some() {
        return servers;
    }
    // The baseline has shown this already, and the node should not wait for silent servers again.
    if facts::get(before, TEST, API).is_some() {
        return Vec::new();
    }

    let tries: Vec<ConnectionTest> =
        servers.iter().map(|server| (NAME_SERVER.to_string(), name_server(*server))).collect();
    match reach::from_node(host, &tries).await {
        Ok(results) if results.values().all(|reached| reached.result == FAILED) => Vec::new(),
        // Without an answer, the pod tries them.
        Ok(_) | Err(_) => servers,
    }
}

fn name_server(address: IpAddr) -> ConnectionTarget {
    ConnectionTarget::Datagram(address, LOOPBACK.to_string(), 0)
}

/// Runs all tests that need the running pod.
pub(super) async fn try_pod(
    cx: &Context,
    node: &Node,
    pod: &RunningTestPod,
    tools: &HostTools,
    name_servers: &[IpAddr],
    before: &NodeTestFacts,
    observation: &mut NodeObservation,
) -> Result<()> {
    let kube = api::client(&cx.ports)?;
    let tests = [FROM_OTHER_NODE, SECOND_ADDRESS].into_iter().zip(&pod.addresses);
    let inward: Vec<ConnectionTest> = tests
        .map(|(test, address)| {
            (test.to_string(), ConnectionTarget::Tcp(SocketAddr::new(*address, CLOSED_PORT)))
        })
        .collect();
    let inward = |_: &Node| inward.clone();

    let (outward, inward, log) = futures::join!(
        try_from_pod(cx, node, pod, tools, name_servers, before, observation),
        reach::from_others(cx, node, &inward),
        read_log(&kube, &pod.name),
    );
    outward?;

    if let Some(inward) = observation.unless_unknown(FROM_OTHER_NODE, inward)? {
        if inward.is_empty() && tools.reads_host() && has_other_nodes(cx, node) {
            observation.cannot_test(subject_of(FROM_OTHER_NODE), "no other node could run the probe");
        }
        for (test, reached) in inward {
            observation.reached(&test, reached);
        }
    }
    match log? {
        Some(result) => observation.tested(LOGS, result),
        None => {
            observation.cannot_test(subject_of(LOGS), "kup is not allowed to read pods/log in kube-system")
        }
    }
    Ok(())
}

fn has_other_nodes(cx: &Context, node: &Node) -> bool {
    cx.inventory.nodes.values().any(|other| other.name != node.name && !other.outside_cluster)
}

/// Reads the facts of the pod's process, and tries what a pod must reach.
pub(super) async fn try_from_pod(
    cx: &Context,
    node: &Node,
    pod: &RunningTestPod,
    tools: &HostTools,
    name_servers: &[IpAddr],
    before: &NodeTestFacts,
    observation: &mut NodeObservation,
) -> Result<()> {
    if !tools.reads_host() {
        return Ok(());
    }
    let Some(container) = &pod.container else {
        observation.cannot_read(LIMIT, "the kubelet did not report the test pod's container ID");
        return Ok(());
    };
    let host = Host::named(cx, node);
    let kube = api::client(&cx.ports)?;
    let process = host.ask(Command::read(scripts::TEST_PROCESS.argv(&[container])).as_root());
    let (said, dns_pods) = futures::join!(process, dns_pods(&kube));
    let Some(said) = observation.unless_unknown(LIMIT, said)? else { return Ok(()) };
    let dns_pods = observation.unless_unknown(TO_OTHER_NODE, dns_pods)?.unwrap_or_default();

    let mut read = facts::read(&said);
    let Some(given) = read.remove("given") else {
        observation.cannot_read(LIMIT, "the test pod's process was not found");
        return Ok(());
    };
    facts::add(&mut observation.facts, read);
    if !tools.enters_pods() {
        return Ok(());
    }

    let tries = outward_tries(cx, node, &given, &dns_pods, name_servers, observation);
    let results = reach::from_pod(&host, given.get("pid").map_or("", String::as_str), &tries).await;
    let Some(mut results) = observation.unless_unknown(API, results)? else { return Ok(()) };
    for (test, _) in tries.iter().filter(|(test, _)| !results.contains_key(test)) {
        observation.cannot_read(test, "kup cannot run its probe in the test pod's network namespace");
    }
    // If small packets do not arrive, large ones show nothing new.
    if results.get(TO_OTHER_NODE).is_some_and(|reached| reached.result != OK) {
        results.remove(LARGE_PACKETS);
    }

    // If other nodes do not reach a target any better, this node is not at fault.
    let is_lost = |test: &str| {
        let expected = facts::get(before, TEST, test).unwrap_or(FAILED);
        results.get(test).is_some_and(|reached| facts::is_worse(reached.result, expected))
    };
    let lost: Vec<ConnectionTest> = tries.into_iter().filter(|(test, _)| is_lost(test)).collect();
    // Without an answer of other nodes, the regression stands.
    for (test, there) in reach::from_others(cx, node, &|_| lost.clone()).await.or_log().unwrap_or_default() {
        if !facts::is_worse(results[&test].result, there.result) {
            observation.fails_elsewhere.insert(test);
        }
    }
    for (test, reached) in results {
        observation.reached(&test, reached);
    }
    Ok(())
}

/// Returns what the pod must reach. `given` has the addresses that its kubelet has given to it.
fn outward_tries(
    cx: &Context,
    node: &Node,
    given: &BTreeMap<String, String>,
    dns_pods: &[Pod],
    name_servers: &[IpAddr],
    observation: &mut NodeObservation,
) -> Vec<ConnectionTest> {
    let address = |name: &str| given.get(name)?.parse::<IpAddr>().ok();
    let mut tries = Vec::new();
    let mut add = |test: &str, target: ConnectionTarget| tries.push((test.to_string(), target));

    if let (Some(api), Some(port)) =
        (address("api"), given.get("api-port").and_then(|port| port.parse().ok()))
    {
        add(API, ConnectionTarget::Tcp(SocketAddr::new(api, port)));
    }

    let name =
        format!("kubernetes.default.{}", given.get("domain").map_or("svc.cluster.local", String::as_str));
    // The drain of the only node has also evicted the DNS.
    if !dns_pods.is_empty() && !dns_pods.iter().any(api::is_ready) {
        observation.cannot_test(subject_of(DNS), "no CoreDNS pod was Ready during the test");
    } else if let Some(server) = address("dns") {
        add(DNS, ConnectionTarget::Lookup(server, name.clone()));
    }

    let elsewhere =
        dns_pods.iter().filter(|pod| api::is_ready(pod) && api::node_name(pod) != Some(&node.name));
    let addresses = elsewhere.filter_map(|pod| pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok());
    let addresses: Vec<IpAddr> = addresses.take(3).collect();
    if addresses.is_empty() && has_other_nodes(cx, node) {
        observation.cannot_test(subject_of(TO_OTHER_NODE), "no other node has a Ready CoreDNS pod");
    }
    let mtu: Option<usize> = facts::get(&observation.facts, MTU, "pods").and_then(|mtu| mtu.parse().ok());
    for server in addresses {
        add(TO_OTHER_NODE, ConnectionTarget::Tcp(SocketAddr::new(server, 53)));
        if let Some(mtu) = mtu {
            // the headers of IP and UDP
            let headers = if server.is_ipv4() { 28 } else { 48 };
            add(LARGE_PACKETS, ConnectionTarget::Datagram(server, name.clone(), mtu.saturating_sub(headers)));
        }
    }

    for server in name_servers {
        add(NAME_SERVER, name_server(*server));
    }
    tries
}

async fn dns_pods(kube: &kube::Client) -> Result<Vec<Pod>> {
    let pods = Api::<Pod>::namespaced(kube.clone(), api::SYSTEM);
    api::list("list the CoreDNS pods", &pods, ListParams::default().labels(api::DNS_LABEL).match_any()).await
}

/// Reads the log of a pod, for which the API server asks the kubelet. Returns `None` if kup lacks the right.
async fn read_log(kube: &kube::Client, pod: &str) -> Result<Option<Result<(), String>>> {
    let path = format!("/api/v1/namespaces/kube-system/pods/{pod}/log?container=pause&limitBytes=1");
    let read = async {
        kube.request_text(http::Request::get(path).body(Vec::new()).map_err(kube::Error::HttpError)?).await
    };
    match tokio::time::timeout(ANSWER_LIMIT, read).await {
        Ok(Ok(_)) => Ok(Some(Ok(()))),
        Ok(Err(kube::Error::Api(status))) if status.code == 403 && status.message.contains("pods/log") => {
            Ok(None)
        }
        Ok(Err(kube::Error::Api(status))) => {
            let said = port::api_message(&status);
            // The message begins with the long address of the log.
            Ok(Some(Err(said.split_once("\": ").map_or(said.as_str(), |(_, error)| error).to_string())))
        }
        Ok(Err(error)) => Err(api::failure("read the test pod's log", &error)),
        Err(_) => Ok(Some(Err("timed out".to_string()))),
    }
}
