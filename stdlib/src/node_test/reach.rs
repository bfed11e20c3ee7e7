//! Connects to targets from a pod or from a node. Each target gets several connections, because a broken link of a bond, or one
//! dead endpoint of a Service, fails only some of them.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use engine::inventory::Node;
use engine::problem::Failure;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use runtime::action::Context;
use runtime::port::Command;

use super::facts::{self, FAILED, FLAKY, OK};
use super::other_nodes;
use crate::host::{Host, dns};
use crate::scripts;
use crate::verb::Result;

/// The connections to each target from a pod. With four targets, a loss of one in five goes unnoticed in one of 200 rounds.
const FROM_POD: usize = 6;
/// The same from a node. etcd and the kubelet log each connection without a TLS handshake.
const FROM_NODE: usize = 3;

/// How many other nodes take part. If one of them is broken, the second one answers.
const OTHER_NODES: usize = 2;

/// How long kup waits for another node.
const ANSWER_LIMIT: Duration = Duration::from_secs(6);

/// A port on which the test pod does not listen. Its refusal is an answer.
pub(super) const CLOSED_PORT: u16 = 9;

pub(super) const REFUSED: &str = "refused the connection";

/// Something that a test connects to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ConnectionTarget {
    Tcp(SocketAddr),
    /// A name server that must resolve this name.
    Lookup(IpAddr, String),
    /// A name server from which any answer is enough. The query for this name is padded to a size in bytes.
    Datagram(IpAddr, String, usize),
}

impl ConnectionTarget {
    /// Returns the argument for the script.
    fn argument(&self) -> String {
        let (server, name, size) = match self {
            ConnectionTarget::Tcp(address) => return format!("tcp,{},{}", address.ip(), address.port()),
            ConnectionTarget::Lookup(server, name) => (server, name, 0),
            ConnectionTarget::Datagram(server, name, size) => (server, name, *size),
        };

        let query = dns::query(name, if name.ends_with(".arpa") { dns::PTR } else { dns::A });
        let mut argument = format!("dns,{server},{}", dns::escaped(&query));
        // `printf` makes spaces of this, and a server ignores what follows the query.
        if size > query.len() {
            argument += &format!("%{}s", size - query.len());
        }
        argument
    }

    /// Says what is wrong with an answer of the script.
    fn problem(&self, answer: &str) -> Option<String> {
        if let Some(code) = answer.strip_prefix("rcode-") {
            let ConnectionTarget::Lookup(_, name) = self else { return None };
            let error = match code {
                "2" => "SERVFAIL",
                "3" => "NXDOMAIN",
                "5" => "REFUSED",
                _ => "an error",
            };
            return Some(format!("{self} returned {error} for {name}"));
        }
        match (answer, self) {
            ("open", _) => None,
            ("refused", ConnectionTarget::Tcp(address)) if address.port() == CLOSED_PORT => None,
            ("refused", _) => Some(format!("{self} {REFUSED}")),
            ("silent", _) => Some(format!("{self} timed out")),
            _ => Some(format!("{self} is unreachable")),
        }
    }
}

impl fmt::Display for ConnectionTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConnectionTarget::Tcp(address) if address.port() == CLOSED_PORT => address.ip().fmt(f),
            ConnectionTarget::Tcp(address) => address.fmt(f),
            ConnectionTarget::Lookup(server, _) | ConnectionTarget::Datagram(server, ..) => server.fmt(f),
        }
    }
}

/// A test and one of its targets. A test has the best result of its targets.
pub(super) type ConnectionTest = (String, ConnectionTarget);

/// The result of a test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Reachability {
    /// [`OK`], [`FLAKY`] or [`FAILED`].
    pub(super) result: &'static str,
    /// What kup has seen of a failure.
    pub(super) detail: String,
}

/// The result of each test that could run.
pub(super) type ConnectionResults = BTreeMap<String, Reachability>;

/// Tries targets from the network of a process.
pub(super) async fn from_pod(host: &Host, pid: &str, tries: &[ConnectionTest]) -> Result<ConnectionResults> {
    run(host, pid, FROM_POD, tries).await
}

/// Tries targets from the network of a node.
pub(super) async fn from_node(host: &Host, tries: &[ConnectionTest]) -> Result<ConnectionResults> {
    let results = tokio::time::timeout(ANSWER_LIMIT, run(host, "0", FROM_NODE, tries)).await;
    results.map_err(|_| Failure::transient(format!("{} did not respond in time", host.name)))?
}

async fn run(host: &Host, pid: &str, times: usize, tries: &[ConnectionTest]) -> Result<ConnectionResults> {
    let times = times.to_string();
    let targets: Vec<String> = tries.iter().map(|(_, target)| target.argument()).collect();
    let args: Vec<&str> = [pid, &times].into_iter().chain(targets.iter().map(String::as_str)).collect();
    let said = host.ask(Command::read(scripts::TEST_REACH.argv(&args)).as_root()).await?;
    Ok(results(&said, tries))
}

fn results(said: &str, tries: &[ConnectionTest]) -> ConnectionResults {
    let mut answers: BTreeMap<usize, Vec<&str>> = BTreeMap::new();
    for (number, answer) in said.lines().filter_map(|line| line.split_once(' ')) {
        if let Ok(number) = number.parse() {
            answers.entry(number).or_default().push(answer);
        }
    }

    let mut results = ConnectionResults::new();
    for (number, answers) in answers {
        let Some((test, target)) = tries.get(number) else { continue };
        let problems: Vec<String> = answers.iter().filter_map(|answer| target.problem(answer)).collect();
        let (result, detail) = match problems.first() {
            None => (OK, String::new()),
            Some(problem) if problems.len() == answers.len() => (FAILED, problem.clone()),
            Some(problem) => {
                (FLAKY, format!("{problem} in {} of {} attempts", problems.len(), answers.len()))
            }
        };
        keep_best(&mut results, test, Reachability { result, detail });
    }
    results
}

fn keep_best(results: &mut ConnectionResults, test: &str, new: Reachability) {
    if results.get(test).is_none_or(|known| facts::is_worse(known.result, new.result)) {
        results.insert(test.to_string(), new);
    }
}

/// Lets other nodes try their targets, until one of them has passed each test. There are no results without such a node, and it
/// is a failure if none of them answers.
pub(super) async fn from_others(
    cx: &Context,
    node: &Node,
    tries_of: &(dyn Fn(&Node) -> Vec<ConnectionTest> + Sync),
) -> Result<ConnectionResults> {
    let mut results = ConnectionResults::new();
    let mut last_failure = None;
    // The second pair takes part only if the first one is down.
    for others in other_nodes(cx, node, 2 * OTHER_NODES).chunks(OTHER_NODES) {
        let mut answers = FuturesUnordered::new();
        for other in others {
            let host = Host::named(cx, other);
            let tries = tries_of(other);
            if host.has_systemd() && !tries.is_empty() {
                answers.push(async move { from_node(&host, &tries).await });
            }
        }

        while let Some(answer) = answers.next().await {
            match answer {
                Ok(found) => {
                    for (test, reached) in found {
                        keep_best(&mut results, &test, reached);
                    }
                }
                Err(failure) => last_failure = Some(failure),
            }
            if !results.is_empty() && results.values().all(|reached| reached.result == OK) {
                break;
            }
        }
        if !results.is_empty() {
            return Ok(results);
        }
    }

    match last_failure {
        // The step must not wait for another node as if its own one were down.
        Some(failure) => {
            Err(Failure::last(format!("no other node could run the probe: {}", failure.message)))
        }
        None => Ok(results),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(target: ConnectionTarget, said: &str) -> (&'static str, String) {
        let Reachability { result, detail } = results(said, &[("test".to_string(), target)])["test"].clone();
        (result, detail)
    }

    #[test]
    fn one_failed_connection_makes_a_target_flaky() {
        let target = ConnectionTarget::Tcp("10.96.0.1:443".parse().unwrap());
        let detail = "10.96.0.1:443 timed out in 1 of 3 attempts".to_string();
        assert_eq!(result(target, "0 open\n0 silent\n0 open\n"), (FLAKY, detail));
    }

    #[test]
    fn servfail_resolves_no_name_but_shows_that_packets_arrive() {
        let server = "10.96.0.10".parse().unwrap();
        let detail = "10.96.0.10 returned SERVFAIL for a.b".to_string();
        assert_eq!(result(ConnectionTarget::Lookup(server, "a.b".into()), "0 rcode-2\n"), (FAILED, detail));
        assert_eq!(result(ConnectionTarget::Datagram(server, "a.b".into(), 0), "0 rcode-2\n").0, OK);
    }

    #[test]
    fn a_large_query_is_padded_to_its_size() {
        assert_eq!(&dns::query("a.local.", dns::A)[12..], b"\x01a\x05local\0\0\x01\0\x01");
        let target = ConnectionTarget::Datagram("10.0.0.1".parse().unwrap(), "a.local".into(), 1025);
        assert!(target.argument().ends_with("%1000s"));
    }
}
