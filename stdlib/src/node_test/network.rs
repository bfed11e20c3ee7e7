//! Tries the network of the test pod, and the ports of a node. kup only connects to parts of Kubernetes and to name servers,
//! because some applications count an unknown connection as an attack.

use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use engine::node_test::Facts;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};

use super::facts::{
    self, API, DNS, FAILED, FROM_OTHER_NODE, LARGE_PACKETS, LOGS, MTU, NAME_SERVER, OK, PORT, REACHED_PORT,
    SECOND_ADDRESS, TEST, TO_OTHER_NODE, subject_of,
};
use super::look::Look;
use super::on_host::Tools;
use super::other_nodes;
use super::pod::Running;
use crate::scripts;
use crate::verb::*;

/// How many other nodes take part. If one of them is broken, the second one answers.
const OTHER_NODES: usize = 2;

/// How long kup waits for another node, and for the log of the pod.
const ANSWER_LIMIT: Duration = Duration::from_secs(4);

/// A port on which the test pod does not listen. Its refusal is an answer.
const CLOSED_PORT: u16 = 9;

/// Each name server knows the name of this address.
const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// The bytes of a packet that IPv6 and UDP need.
const HEADERS: usize = 48;

/// Something that a test connects to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    Tcp(SocketAddr),
    /// A name server, and the address whose name it is asked for. A server knows this name without the help of another one.
    Dns(IpAddr, IpAddr),
    /// The same with a query that is filled up to a size in bytes.
    LargeDns(IpAddr, IpAddr, usize),
}

impl Target {
    /// Returns the argument for the script.
    fn argument(&self) -> String {
        match self {
            Target::Tcp(address) => format!("tcp,{},{}", address.ip(), address.port()),
            Target::Dns(server, subject) => {
                let mut argument = format!("dns,{server},");
                for byte in reverse_query(*subject) {
                    // Writing to a string cannot fail.
                    let _ = write!(argument, "\\x{byte:02x}");
                }
                argument
            }
            // `printf` makes spaces of this, and a server ignores what follows the query.
            Target::LargeDns(server, subject, size) => {
                let spaces = size.saturating_sub(reverse_query(*subject).len());
                format!("{}%{spaces}s", Target::Dns(*server, *subject).argument())
            }
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Tcp(address) if address.port() == CLOSED_PORT => address.ip().fmt(f),
            Target::Tcp(address) => address.fmt(f),
            Target::Dns(server, _) | Target::LargeDns(server, ..) => server.fmt(f),
        }
    }
}

/// Returns the query for the name of an address (RFC 1035, 3.5 and 4.1; RFC 3596, 2.5). It never has the byte of a line break,
/// at which bash would begin a second datagram.
fn reverse_query(address: IpAddr) -> Vec<u8> {
    let mut labels: Vec<String> = match address {
        IpAddr::V4(address) => address.octets().iter().map(u8::to_string).collect(),
        IpAddr::V6(address) => format!("{:032x}", u128::from(address)).chars().map(String::from).collect(),
    };
    labels.reverse();
    labels.extend([if address.is_ipv4() { "in-addr" } else { "ip6" }, "arpa"].map(String::from));

    let mut query = vec![b'k', b'u', 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in labels {
        query.push(label.len() as u8);
        query.extend(label.bytes());
    }
    query.extend([0, 0, 12, 0, 1]);
    query
}

/// A test and one of its targets. A test passes if one of its targets answers.
type Try = (String, Target);

/// The result of each test that could run. A failure has what kup has seen.
type Results = BTreeMap<String, Result<(), String>>;

/// Tries targets from the network of a process, or of the host if `pid` is 0.
async fn reach(host: &Host, pid: &str, tries: &[Try]) -> Result<Results> {
    let targets: Vec<String> = tries.iter().map(|(_, target)| target.argument()).collect();
    let args: Vec<&str> = [pid].into_iter().chain(targets.iter().map(String::as_str)).collect();
    let said = host.ask(Command::read(scripts::TEST_REACH.argv(&args)).as_root()).await?;

    let mut answers: Vec<(usize, &str)> = Vec::new();
    for (number, answer) in said.lines().filter_map(|line| line.split_once(' ')) {
        answers.extend(
            number.parse().ok().filter(|number| *number < tries.len()).map(|number| (number, answer)),
        );
    }
    answers.sort_unstable();

    let mut results = Results::new();
    for (number, answer) in answers {
        let (test, target) = &tries[number];
        let result = match (answer, target) {
            ("open", _) => Ok(()),
            ("refused", Target::Tcp(address)) if address.port() == CLOSED_PORT => Ok(()),
            ("refused", _) => Err(format!("{target} refuses the connection")),
            ("silent", _) => Err(format!("{target} does not answer")),
            _ => Err(format!("{target} is unreachable")),
        };
        add_result(&mut results, test, result);
    }
    Ok(results)
}

/// Adds a result of a test, unless the test has passed.
fn add_result(results: &mut Results, test: &str, result: Result<(), String>) {
    if result.is_ok() || !results.contains_key(test) {
        results.insert(test.to_string(), result);
    }
}

/// Tries targets from other nodes, until one of them has passed each test. A node that does not answer has no results.
async fn reach_from_others(cx: &Context, node: &Node, tries: &[Try]) -> Results {
    let mut hosts: Vec<Host> =
        other_nodes(cx, node, OTHER_NODES).into_iter().map(|other| Host::named(cx, other)).collect();
    hosts.retain(|host| host.has_systemd() && !tries.is_empty());
    let mut answers: FuturesUnordered<_> =
        hosts.iter().map(|host| tokio::time::timeout(ANSWER_LIMIT, reach(host, "0", tries))).collect();

    let mut results = Results::new();
    while let Some(answer) = answers.next().await {
        for (test, result) in answer.ok().and_then(Result::ok).unwrap_or_default() {
            add_result(&mut results, &test, result);
        }
        if tries.iter().all(|(test, _)| results.get(test) == Some(&Ok(()))) {
            break;
        }
    }
    results
}

/// Returns the name servers for the test of the way out. If the host has never reached them, the cluster has no such way.
pub(super) async fn usable_name_servers(
    host: &Host,
    mut servers: Vec<IpAddr>,
    before: &Facts,
) -> Vec<IpAddr> {
    servers.truncate(3);
    if servers.is_empty() || facts::get(before, TEST, NAME_SERVER).is_some() {
        return servers;
    }
    let tries: Vec<Try> =
        servers.iter().map(|server| (NAME_SERVER.to_string(), Target::Dns(*server, LOOPBACK))).collect();
    let results = reach(host, "0", &tries).await.unwrap_or_default();
    if results.get(NAME_SERVER) == Some(&Ok(())) { servers } else { Vec::new() }
}

/// Lets other nodes try the ports that a look has found.
pub(super) async fn try_ports(cx: &Context, node: &Node, look: &mut Look) {
    let Some(address) = node.internal_ip.as_ref().and_then(|address| address.parse().ok()) else { return };
    let mut tries = Vec::new();
    for port in look.facts.get(PORT).into_iter().flat_map(BTreeMap::keys) {
        tries
            .extend(port.parse().map(|number| (port.clone(), Target::Tcp(SocketAddr::new(address, number)))));
    }
    for (port, result) in reach_from_others(cx, node, &tries).await {
        facts::set(&mut look.facts, REACHED_PORT, &port, if result.is_ok() { OK } else { FAILED });
    }
}

/// Runs all tests that need the running pod.
pub(super) async fn try_pod(
    cx: &Context,
    node: &Node,
    pod: &Running,
    tools: &Tools,
    name_servers: &[IpAddr],
    before: &Facts,
    look: &mut Look,
) -> Result<()> {
    let kube = api::client(&cx.ports)?;
    let tests = [FROM_OTHER_NODE, SECOND_ADDRESS].into_iter().zip(&pod.addresses);
    let inward: Vec<Try> = tests
        .map(|(test, address)| (test.to_string(), Target::Tcp(SocketAddr::new(*address, CLOSED_PORT))))
        .collect();

    let (outward, inward, log) = futures::join!(
        try_from_pod(cx, node, pod, tools, name_servers, before, look),
        reach_from_others(cx, node, &inward),
        read_log(&kube, &pod.name),
    );
    outward?;

    if inward.is_empty() && tools.reads_host() && has_other_nodes(cx, node) {
        look.cannot_test(subject_of(FROM_OTHER_NODE), "no other node could try it");
    }
    for (test, result) in inward {
        look.tested(&test, result);
    }
    match log? {
        Some(result) => look.tested(LOGS, result),
        None => look.cannot_test(subject_of(LOGS), "kup may not read pods/log in kube-system"),
    }
    Ok(())
}

fn has_other_nodes(cx: &Context, node: &Node) -> bool {
    cx.inventory.nodes.values().any(|other| other.name != node.name && !other.outside_cluster)
}

/// Reads the facts of the pod's process, and tries what a pod must reach.
async fn try_from_pod(
    cx: &Context,
    node: &Node,
    pod: &Running,
    tools: &Tools,
    name_servers: &[IpAddr],
    before: &Facts,
    look: &mut Look,
) -> Result<()> {
    const SUBJECT: &str = "the network of pods";
    if !tools.reads_host() {
        return Ok(());
    }
    let Some(container) = &pod.container else {
        look.cannot_test(SUBJECT, "the kubelet does not name the container of the test pod");
        return Ok(());
    };
    let host = Host::named(cx, node);
    let kube = api::client(&cx.ports)?;
    let process = host.ask(Command::read(scripts::TEST_PROCESS.argv(&[container])).as_root());
    let (said, dns_pods) = futures::join!(process, dns_pods(&kube));
    let Some(said) = look.unless_refused(SUBJECT, said)? else { return Ok(()) };
    let dns_pods = look.unless_refused(subject_of(TO_OTHER_NODE), dns_pods)?.unwrap_or_default();

    let mut read = facts::read(&said);
    let Some(given) = read.remove("given") else {
        look.cannot_test(SUBJECT, "kup does not find the process of the test pod");
        return Ok(());
    };
    facts::add(&mut look.facts, read);
    if !tools.enters_pods() {
        return Ok(());
    }

    let tries = outward_tries(cx, node, &given, &dns_pods, name_servers, look);
    let results = reach(&host, given.get("pid").map_or("", String::as_str), &tries).await;
    let Some(mut results) = look.unless_refused(SUBJECT, results)? else { return Ok(()) };
    // If small packets do not arrive, large ones show nothing new.
    if results.get(TO_OTHER_NODE).is_some_and(Result::is_err) {
        results.remove(LARGE_PACKETS);
    }
    if results.is_empty() {
        look.cannot_test(SUBJECT, "kup cannot enter the network of the test pod");
    }

    // If other nodes do not reach a target either, this node is not at fault.
    let is_lost = |test: &str| {
        results.get(test).is_some_and(Result::is_err) && facts::get(before, TEST, test) == Some(OK)
    };
    let lost: Vec<Try> = tries.into_iter().filter(|(test, _)| is_lost(test)).collect();
    let elsewhere = reach_from_others(cx, node, &lost).await;
    look.fails_elsewhere
        .extend(elsewhere.into_iter().filter(|(_, result)| result.is_err()).map(|(test, _)| test));
    for (test, result) in results {
        look.tested(&test, result);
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
    look: &mut Look,
) -> Vec<Try> {
    let address = |name: &str| given.get(name)?.parse::<IpAddr>().ok();
    let mut tries = Vec::new();
    let mut add = |test: &str, target: Target| tries.push((test.to_string(), target));

    if let (Some(api), Some(port)) =
        (address("api"), given.get("api-port").and_then(|port| port.parse().ok()))
    {
        add(API, Target::Tcp(SocketAddr::new(api, port)));
    }

    // The drain of the only node has also evicted the DNS.
    if !dns_pods.is_empty() && !dns_pods.iter().any(api::is_ready) {
        look.cannot_test(subject_of(DNS), "none of its pods is Ready");
    } else if let Some(server) = address("dns") {
        add(DNS, Target::Dns(server, address("api").unwrap_or(LOOPBACK)));
    }

    let elsewhere =
        dns_pods.iter().filter(|pod| api::is_ready(pod) && api::node_name(pod) != Some(&node.name));
    let addresses = elsewhere.filter_map(|pod| pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok());
    let addresses: Vec<IpAddr> = addresses.take(3).collect();
    if addresses.is_empty() && has_other_nodes(cx, node) {
        look.cannot_test(subject_of(TO_OTHER_NODE), "no other node has a Ready pod of the DNS");
    }
    let mtu: Option<usize> = facts::get(&look.facts, MTU, "pods").and_then(|mtu| mtu.parse().ok());
    for server in addresses {
        add(TO_OTHER_NODE, Target::Tcp(SocketAddr::new(server, 53)));
        if let Some(mtu) = mtu {
            add(
                LARGE_PACKETS,
                Target::LargeDns(server, address("api").unwrap_or(LOOPBACK), mtu.saturating_sub(HEADERS)),
            );
        }
    }

    for server in name_servers {
        add(NAME_SERVER, Target::Dns(*server, LOOPBACK));
    }
    tries
}

async fn dns_pods(kube: &kube::Client) -> Result<Vec<Pod>> {
    let pods = Api::<Pod>::namespaced(kube.clone(), api::SYSTEM);
    api::list("list the pods of the DNS", &pods, ListParams::default().labels(api::DNS_LABEL).match_any())
        .await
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
            let said = runtime::port::api_message(&status);
            // The message begins with the long address of the log.
            Ok(Some(Err(said.split_once("\": ").map_or(said.as_str(), |(_, error)| error).to_string())))
        }
        Ok(Err(error)) => Err(api::failure("read the log of the test pod", &error)),
        Err(_) => Ok(Some(Err("no answer".to_string()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn asks_for_the_name_of_an_address_in_one_datagram() {
        let query = reverse_query("10.96.0.1".parse().unwrap());
        assert_eq!(&query[12..], b"\x011\x010\x0296\x0210\x07in-addr\x04arpa\0\0\x0c\0\x01");

        let query = reverse_query("fd0a::a".parse().unwrap());
        assert!(
            query[12..].starts_with(b"\x01a\x010")
                && query.ends_with(b"\x01d\x01f\x03ip6\x04arpa\0\0\x0c\0\x01")
        );
        assert!(!query.contains(&b'\n'));
    }
}
