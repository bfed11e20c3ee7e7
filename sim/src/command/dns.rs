//! A DNS query to the cluster's DNS, sent as a datagram by `bash -c CODE kup-dns SERVER QUERY`. The script
//! writes QUERY to /dev/udp and prints the response with `od`. The answers come from the Services in the
//! store. There is an answer only if a CoreDNS pod is Ready and kube-proxy works on the node.

use std::net::IpAddr;
use std::sync::Arc;

use serde_json::Value;

use crate::cli::{ToolResult, success};
use crate::node::process::Process;
use crate::node::symptoms::new_apiserver;
use crate::object::{self, pod};
use crate::world::{FaultKind, World};

/// The DNS suffix of every simulated cluster.
const DOMAIN: &str = ".svc.cluster.local";
/// How long the script waits for a response, in milliseconds.
const TIMEOUT: (u64, u64) = (3000, 3050);

/// Runs the script. Prints the response of the server, or nothing after a timeout.
pub(super) async fn ask(process: &Process, server: &str, query: &str) -> ToolResult {
    let query = unescaped(query);
    let answer = process.world(|w| responds(w, &process.node, server).then(|| response(w, &query)).flatten());
    let Some(answer) = answer else {
        process.busy(TIMEOUT.0, TIMEOUT.1).await?;
        return Ok(success(""));
    };
    process.busy(4, 12).await?;
    let line = |bytes: &[u8]| bytes.iter().map(|byte| format!(" {byte:02x}")).collect::<String>() + "\n";
    Ok(success(answer.chunks(16).map(line).collect::<String>()))
}

/// Returns the bytes that `printf` prints for `\xNN`.
fn unescaped(text: &str) -> Vec<u8> {
    text.split("\\x").filter_map(|byte| u8::from_str_radix(byte.get(..2)?, 16).ok()).collect()
}

/// Returns whether there is a DNS response at an address: it is the address of the DNS Service, a CoreDNS pod
/// is Ready, and kube-proxy is Ready on the node.
fn responds(world: &World, node: &str, server: &str) -> bool {
    let of_dns = |labels: &Value| labels["k8s-app"] == "kube-dns";
    let is_server = |s: &Arc<Value>| of_dns(&s["metadata"]["labels"]) && s["spec"]["clusterIP"] == *server;
    let ready = |p: &Arc<Value>| object::name(p).contains("coredns") && pod::ready(p);
    let pods = world.store.pods_on_in(node, "kube-system");
    let proxies: Vec<_> = pods.filter(|p| object::name(p).starts_with("kube-proxy")).collect();
    world.store.list_in("services", "kube-system").any(is_server)
        && !new_apiserver::has(world, FaultKind::LostServices)
        && world.store.list_in("pods", "kube-system").any(ready)
        && (proxies.is_empty() || proxies.iter().any(|p| pod::ready(p)))
}

/// Creates the response to a query: the address of a Service, or the error that the name does not exist.
fn response(world: &World, query: &[u8]) -> Option<Vec<u8>> {
    let mut labels = Vec::new();
    let mut at = 12;
    while let length @ 1.. = usize::from(*query.get(at)?) {
        labels.push(String::from_utf8_lossy(query.get(at + 1..at + 1 + length)?).into_owned());
        at += 1 + length;
    }
    let name = labels.join(".");
    let service = name.strip_suffix(DOMAIN).and_then(|name| name.split_once('.'));
    let service = service.and_then(|(name, namespace)| world.store.get("services", namespace, name));
    let address: Option<IpAddr> =
        service.and_then(|service| service["spec"]["clusterIP"].as_str()?.parse().ok());
    let mut bytes = query.to_vec();
    bytes[2] = 0x85;
    bytes[3] = 0x80 | if address.is_some() { 0 } else { 3 };
    // A Service has no record of the type of the other family.
    let (kind, octets) = match (address, *query.get(at + 2)?) {
        (Some(IpAddr::V4(address)), kind @ 1) => (kind, address.octets().to_vec()),
        (Some(IpAddr::V6(address)), kind @ 28) => (kind, address.octets().to_vec()),
        _ => return Some(bytes),
    };
    bytes[7] = 1;
    bytes.extend([0xc0, 0x0c, 0, kind, 0, 1, 0, 0, 0, 30, 0, u8::try_from(octets.len()).ok()?]);
    bytes.extend(octets);
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use runtime::port::Command;

    use crate::{Cluster, Shape};

    /// Queries the address of `NAME.default.svc.cluster.local` on the only node.
    async fn ask(cluster: &Cluster, server: &str, name: &str) -> String {
        let query = format!(
            "\\x00\\x01\\x01\\x00\\x00\\x01\\x00\\x00\\x00\\x00\\x00\\x00{}\\x00\\x00\\x01\\x00\\x01",
            {
                let labels = [name, "default", "svc", "cluster", "local"];
                labels
                    .map(|label| {
                        std::iter::once(label.len() as u8)
                            .chain(label.bytes())
                            .map(|b| format!("\\x{b:02x}"))
                            .collect::<String>()
                    })
                    .concat()
            }
        );
        let words = ["bash", "-c", "", "kup-dns", server, &query];
        cluster.ports().shells.on("cp1").run(&Command::read(words)).await.unwrap().stdout
    }

    #[tokio::test(start_paused = true)]
    async fn services_are_known_by_their_names_where_a_coredns_answers() {
        let cluster = Cluster::start(Shape::parse("1+0@v1.33.4").unwrap(), 1, Vec::new());
        assert!(ask(&cluster, "10.96.0.10", "kubernetes").await.ends_with(" 00 04 0a 60 00 01\n"));
        let unknown = ask(&cluster, "10.96.0.10", "nope").await;
        assert_eq!(&unknown[6..12], " 85 83");
        assert_eq!(ask(&cluster, "10.96.0.99", "kubernetes").await, "");
    }
}
