//! Finds the flags that kubeadm would write on one control plane node. They depend on its name and its address. kup asks the kubeadm
//! of the node in a dry run, and fills the same facts into `flags.toml` if it gets no answer.

use runtime::action::Context;
use runtime::port::Command;
use serde_json::{Value as Json, json};

use crate::components::settings::flags_of;
use crate::components::yaml::yaml;
use crate::host::facts::HostFacts;
use crate::host::flags::MANIFESTS;
use crate::host::{Host, failure};
use crate::verb::Result;
use crate::{document, scripts};

/// The annotation of the API server from which `kubeadm upgrade` takes the address and the port of a node.
/// kubernetes/kubernetes: cmd/kubeadm/app/util/config/cluster.go.
pub(crate) const ENDPOINT: &str = "kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint";

/// Returns a ClusterConfiguration with the field `node` for [`super::expected_pod::after_upgrade`]. `facts` has the manifests.
pub(crate) fn with_node(cluster: &Json, facts: &HostFacts) -> Json {
    let pod = |component: &str| document::object(facts.of(component)).unwrap_or_default();
    let flag = |component: &str, name: &str| flags_of(component, &pod(component)).remove(name);
    let mut node = json!({ "name": facts.node.name });

    let endpoint = pod("kube-apiserver")["metadata"]["annotations"][ENDPOINT].as_str().map(str::to_string);
    let endpoint = endpoint.as_deref().and_then(|endpoint| endpoint.rsplit_once(':'));
    // Without the annotation, the other members of etcd still know the address.
    let peer = flag("etcd", "initial-advertise-peer-urls");
    let of_peer = peer.as_deref().and_then(|url| url.strip_prefix("https://")?.strip_suffix(":2380"));
    let host = endpoint.map(|(host, _)| host).or(of_peer.filter(|host| !host.contains(',')));

    node["host"] = json!(host);
    node["address"] = json!(endpoint.map(|(host, _)| host.trim_matches(['[', ']'])));
    node["port"] = json!(endpoint.map(|(_, port)| port));
    node["loopback"] = json!(host.map(|host| if host.starts_with('[') { "[::1]" } else { "127.0.0.1" }));

    if let Some(folder) = cluster["certificatesDir"].as_str() {
        let file = |name: &str| format!("{folder}/{name}");
        node["etcd"] = json!({
            "caFile": file("etcd/ca.crt"), "certFile": file("apiserver-etcd-client.crt"), "keyFile": file("apiserver-etcd-client.key"),
        });
        // With an external certificate authority, the flags are empty.
        if flag("kube-controller-manager", "cluster-signing-key-file").is_some_and(|path| !path.is_empty()) {
            node["signingDir"] = json!(folder);
        }
    }
    if cluster["etcd"]["external"].is_object() {
        node["etcd"] = cluster["etcd"]["external"].clone();
    }

    let mut cluster = cluster.clone();
    cluster["node"] = node;
    cluster
}

/// Does the same, and adds the answers of the node's kubeadm.
pub(crate) async fn asked(cx: &Context, cluster: &Json, facts: &HostFacts) -> Result<Json> {
    let mut whole = with_node(cluster, facts);
    let port = whole["node"]["port"].as_str().and_then(|port| port.parse::<u16>().ok());
    let (Some(address), Some(port)) = (whole["node"]["address"].as_str(), port) else { return Ok(whole) };

    let node = json!({
        "apiVersion": cluster["apiVersion"], "kind": "InitConfiguration",
        "localAPIEndpoint": { "advertiseAddress": address, "bindPort": port },
        "nodeRegistration": { "name": facts.node.name, "criSocket": "unix:///run/unused.sock" },
    });
    let host = Host::named(cx, &facts.node);
    let kubeadm = host.program("kubeadm").map_or("kubeadm", |program| &program.path);
    let stdin = [yaml(cluster), yaml(&node)].join("---\n").into();
    let output =
        host.run(Command { stdin, ..Command::read(scripts::OWN_FLAGS.argv(&[kubeadm])).as_root() }).await?;
    if !output.ok() {
        tracing::debug!(
            "kubeadm on {} does not print its static pods: {}",
            host.name,
            failure::tail(&output.stderr)
        );
        return Ok(whole);
    }

    for pod in document::documents(&output.stdout).unwrap_or_default() {
        if let Some((component, _)) =
            MANIFESTS.iter().find(|(component, _)| pod["metadata"]["name"] == *component)
        {
            whole["node"]["answers"][*component] = json!(flags_of(component, &pod));
        }
    }
    Ok(whole)
}
