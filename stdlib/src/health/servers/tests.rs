//! Tests what kup concludes from the answers of the servers.

use super::*;
use crate::testing::fixture::Fixture;
use crate::testing::servers::{self, READYZ, ServerState};

const KUBECTL: &str = "kubectl --kubeconfig=/etc/kubernetes/admin.conf --server=https://127.0.0.1:6443 \
    --tls-server-name=kubernetes --request-timeout=5s get --raw=/readyz";

/// Returns a cluster of kubeadm with these control plane nodes.
fn inventory(names: &[&str], etcd: bool) -> Inventory {
    let node = |name: &&str| {
        let apiserver = "v1.34.2".parse().ok();
        let name = name.to_string();
        (
            name.clone(),
            Node { ssh: name.clone(), name, control_plane: true, etcd, apiserver, ..Node::default() },
        )
    };
    Inventory { cluster: "c0ffee".into(), nodes: names.iter().map(node).collect(), ..Inventory::default() }
}

/// Returns the problems of all servers. `down` is the node that the API shows as not ready.
async fn found(fixture: &Fixture, inventory: &Inventory, down: &str) -> Vec<(ServerSeverity, String)> {
    let nodes: Vec<&Node> = inventory.nodes.values().collect();
    let view = ApiView { answers: true, is_down: &|node| node.name == down };
    let problems = ask(&fixture.ports(None), inventory, &nodes, &view).await;
    problems.into_values().map(|problem| (problem.severity, problem.reason.to_string())).collect()
}

async fn of_three(states: [ServerState; 3], down: &str) -> Vec<(ServerSeverity, String)> {
    let names = ["cp1", "cp2", "cp3"];
    let fixture = servers::with(&Vec::from_iter(names.into_iter().zip(states)));
    found(&fixture, &inventory(&names, true), down).await
}

async fn severities(states: [ServerState; 3]) -> Vec<ServerSeverity> {
    of_three(states, "").await.into_iter().map(|(severity, _)| severity).collect()
}

#[tokio::test]
async fn each_server_answers_for_itself() {
    assert_eq!(severities([ServerState::Healthy; 3]).await, []);
    for (state, severity, reason) in [
        (
            ServerState::StoppedMember,
            ServerSeverity::Member,
            "etcd on cp3 is not ready <- etcd is not running on cp3",
        ),
        (
            ServerState::FailingMember,
            ServerSeverity::Member,
            "etcd on cp3 is not ready <- context deadline exceeded",
        ),
        (
            ServerState::FailingApiServer,
            ServerSeverity::ApiServer,
            "kube-apiserver on cp3 is not ready <- https://",
        ),
        (ServerState::NoSudo, ServerSeverity::Unknown, "kup cannot check etcd on cp3 <- "),
        (ServerState::Unreachable, ServerSeverity::Unknown, "etcd on cp3 is not ready <- cannot reach cp3"),
    ] {
        let found = of_three([ServerState::Healthy, ServerState::Healthy, state], "").await;
        assert!(found.len() == 1 && found[0].0 == severity && found[0].1.starts_with(reason), "{found:?}");
    }
}

#[tokio::test]
async fn a_host_is_lost_if_neither_kup_nor_the_api_hears_from_it() {
    let found = of_three([ServerState::Healthy, ServerState::Healthy, ServerState::Unreachable], "cp3").await;
    assert_eq!(found, [(ServerSeverity::Member, "cp3 is not ready".to_string())]);
}

#[tokio::test]
async fn a_member_is_not_broken_because_etcd_as_a_whole_fails() {
    assert_eq!(severities([ServerState::NoQuorum; 3]).await, [ServerSeverity::Etcd; 3]);
    assert_eq!(severities([ServerState::Alarm; 3]).await, [ServerSeverity::Etcd; 3]);
}

#[tokio::test]
async fn answers_that_contradict_a_working_api_prove_nothing() {
    assert_eq!(severities([ServerState::StoppedMember; 3]).await, [ServerSeverity::Unknown; 3]);
    assert_eq!(severities([ServerState::FailingMember; 3]).await, [ServerSeverity::Unknown; 3]);
    let silent = Fixture::default().on("cp1").says(READYZ, "000").on("cp2").says(READYZ, "000");
    let found = found(&silent, &inventory(&["cp1", "cp2"], false), "").await;
    assert!(
        found.len() == 2 && found.iter().all(|(severity, _)| *severity == ServerSeverity::Unknown),
        "{found:?}"
    );
}

#[tokio::test]
async fn a_member_on_an_unknown_host_counts() {
    let with = |state| {
        servers::with(&[("cp1", ServerState::Healthy), ("cp2", ServerState::Healthy), ("old", state)])
    };
    let inventory = inventory(&["cp1", "cp2"], true);
    assert_eq!(found(&with(ServerState::Healthy), &inventory, "").await, []);
    let lost = (ServerSeverity::Member, "etcd member old is not ready".to_string());
    assert_eq!(found(&with(ServerState::Unreachable), &inventory, "").await, [lost]);
}

#[tokio::test]
async fn an_api_server_is_asked_at_the_address_in_its_manifest() {
    let manifest =
        "spec:\n  containers:\n  - command: [kube-apiserver, --bind-address=10.0.0.1, --secure-port=8443]\n";
    let fixture = Fixture::default()
        .on("cp1")
        .file("/etc/kubernetes/manifests/kube-apiserver.yaml", manifest)
        .says(&READYZ.replace("127.0.0.1:6443", "10.0.0.1:8443"), "200");
    assert_eq!(found(&fixture, &inventory(&["cp1"], false), "").await, []);
}

#[tokio::test]
async fn kubectl_asks_if_curl_is_missing_or_refused() {
    let inventory = inventory(&["cp1"], false);
    let without_curl = || Fixture::default().on("cp1");
    let refused = || without_curl().says(READYZ, "401");
    let error = "Error from server (InternalError): [-]etcd failed\n";
    assert_eq!(found(&without_curl().says(KUBECTL, "ok"), &inventory, "").await, []);
    assert_eq!(
        found(&refused().ends(KUBECTL, 1, "", error), &inventory, "").await[0].0,
        ServerSeverity::ApiServer
    );
    assert_eq!(found(&refused(), &inventory, "").await, [], "the server is up, and nothing shows more");
    let (severity, reason) = found(&without_curl(), &inventory, "").await.remove(0);
    assert!(severity == ServerSeverity::Unknown && reason.contains("; install it"), "{reason}");
}

#[test]
fn the_plan_names_what_kup_cannot_ask() {
    let names = ["cp1", "cp2"];
    assert_eq!(blind_spots(&inventory(&names, true)), [""; 0]);
    assert!(blind_spots(&inventory(&names, false))[0].starts_with("no etcd hosts are known"));
    let hosts = Inventory { cluster: String::new(), ..inventory(&names, true) };
    assert!(blind_spots(&hosts)[0].starts_with("without a kubeconfig, kup does not check etcd health"));
    let mut other = inventory(&names, true);
    other.nodes.values_mut().for_each(|node| node.apiserver = None);
    assert!(blind_spots(&other)[0].starts_with("kup cannot check the API server on cp1, cp2,"));
    other.nodes.values_mut().for_each(|node| node.kubelet = "v1.34.2+k3s1".parse().ok());
    assert_eq!(blind_spots(&other), [""; 0]);
    other.nodes["cp2"].control_plane = false;
    assert!(blind_spots(&other)[0].starts_with("kup cannot check etcd on cp2,"));
}
