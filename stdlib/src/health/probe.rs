//! Asks etcd and the apiservers directly whether they are healthy. A kubelet first probes a static pod 10 seconds
//! after its start and then every 10 seconds (the probes of kubeadm 1.33), and reports the result through its own
//! apiserver. A direct question gives the same answer sooner.

use std::collections::BTreeSet;

use futures::future;
use http::StatusCode;
use k8s_openapi::api::core::v1::Pod;
use kube::client::Body;
use runtime::port::Ports;

use super::pod::runs;
use super::{Problem, node};
use crate::binaries::component::{SERVER, server_problem};
use crate::etcd::member::{MemberSearch, find};
use crate::verb::*;

/// The timeout for an answer. A component that takes longer is not healthy. etcdctl has the same timeout.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Asks every etcd and apiserver whose pod is running but not Ready. Returns the names of the pods
/// that are healthy. A component that kup cannot ask is not included.
pub(crate) async fn healthy_pods(
    inventory: &Inventory,
    ports: &Ports,
    kube: &kube::Client,
    pods: &[Pod],
) -> BTreeSet<String> {
    let asked = pods.iter().filter(|pod| {
        api::is_static(pod) && pod.metadata.deletion_timestamp.is_none() && runs(pod) && !api::is_ready(pod)
    });
    let answers = asked.map(|pod| async move {
        let on = api::node_name(pod)?;
        let host = node::control_planes(inventory).find(|node| node.name == on)?;
        let is_healthy = match api::component(pod)? {
            "etcd" => member_answers(ports, host).await,
            "kube-apiserver" => readiness(kube, pod).await?.is_success(),
            _ => false,
        };
        pod.metadata.name.clone().filter(|_| is_healthy)
    });
    future::join_all(answers).await.into_iter().flatten().collect()
}

/// Asks an apiserver through the API's proxy for pods. `/readyz` is also what the kubelet probes,
/// and it needs no rights in that apiserver.
async fn readiness(kube: &kube::Client, pod: &Pod) -> Option<StatusCode> {
    let (name, port) = (pod.metadata.name.as_ref()?, flag(pod, "--secure-port=").unwrap_or("6443"));
    let path = format!("/api/v1/namespaces/{}/pods/https:{name}:{port}/proxy/readyz", api::SYSTEM);
    let request = http::Request::get(path).body(Body::empty()).ok()?;
    Some(tokio::time::timeout(TIMEOUT, kube.send(request)).await.ok()?.ok()?.status())
}

/// Returns the problem of an apiserver that refuses connections or is not ready. It does this as soon as it begins to end, while
/// its container still runs and its pod can look Ready. Other answers prove nothing, for example that kup lacks a right.
pub(super) async fn refusal(kube: &kube::Client, pod: &Pod) -> Problem {
    // The proxy connects to the address of the pod.
    let address = pod.status.as_ref().and_then(|status| status.pod_ip.as_deref());
    let is_elsewhere = |own: &str| !["0.0.0.0", "::"].contains(&own) && Some(own) != address;
    if flag(pod, "--bind-address=").is_some_and(is_elsewhere) {
        return None;
    }
    let status = readiness(kube, pod).await.filter(StatusCode::is_server_error)?.as_u16();
    Some(format!("{} is not ready: its /readyz gives {status}", api::name(&pod.metadata)).into())
}

/// Returns the value of a flag of a pod. `name` ends with `=`.
fn flag<'p>(pod: &'p Pod, name: &str) -> Option<&'p str> {
    api::command_words(pod).filter_map(|word| word.strip_prefix(name)).next_back()
}

/// Asks a member whether it is healthy. The member reads a key, which needs a quorum.
pub(crate) async fn member_answers(ports: &Ports, node: &Node) -> bool {
    let shell = Host::on(ports, node).shell;
    let ask = async {
        let Ok(MemberSearch::Member(member)) = find(&*shell, Some(node)).await else { return false };
        let health = member.tool("etcdctl", &["endpoint", "health", "-w", "json"]);
        shell.run(&Command::read(health).as_root()).await.is_ok_and(|said| said.ok())
    };
    tokio::time::timeout(TIMEOUT, ask).await.unwrap_or(false)
}

/// Asks every member of etcd and every API server that runs as a service, because the API shows no pod for it.
pub(super) async fn services(cx: &Context) -> Problem {
    let servers = cx.inventory.nodes.values().filter(|node| node.programs.contains_key(SERVER));
    let servers = servers.map(|node| async move { server_problem(&Host::named(cx, node)).await });
    let hosts =
        cx.inventory.nodes.values().filter(|node| node.etcd && (node.outside_cluster || node.etcd_service));
    let asked = hosts.map(|host| async move {
        let answers = member_answers(&cx.ports, host).await;
        (!answers).then(|| format!("the etcd of {} does not answer well", host.name).into())
    });
    let (members, servers) = futures::join!(future::join_all(asked), future::join_all(servers));
    members.into_iter().chain(servers).flatten().next()
}
