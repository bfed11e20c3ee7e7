//! `join node`: joins a host to the cluster as a replacement for the node with the same name. kup creates the token
//! and the certificate key on another control plane node. They never appear in an argument or in the journal: kubeadm
//! reads them from a file, which kup deletes when kubeadm has ended.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::Node;
use engine::problem::{Failure, FailureClass};
use k8s_openapi::api::core::v1 as core;
use runtime::action::{Action, Check, Context, Progress};
use runtime::port::{Command, Output};
use serde_json::{Value as Json, json};

use crate::api;
use crate::components::configuration::{CLUSTER, StoredConfiguration, refuse_other_clusters};
use crate::components::yaml::yaml;
use crate::host::runtimes::Runtime;
use crate::host::{Host, background, failure, unit_log};
use crate::kubeadm::reconfigure::write_static_pods;
use crate::kubeadm::{options, patches, warnings};
use crate::verb::{Result, done, needs, pending};

/// The file with the join configuration. It is in /run, so that a reboot deletes it if kup cannot.
const CONFIG: &str = "/run/kup/join.yaml";
/// The kubeconfig of a kubelet that has joined a cluster.
pub(super) const KUBELET: &str = "/etc/kubernetes/kubelet.conf";
const WHAT: &str = "`kubeadm join`";
/// The label that `kubeadm join` sets on a control plane node in its last phase (`mark-control-plane`).
const MARK: &str = "node-role.kubernetes.io/control-plane";
/// How often kup checks whether the node has registered.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) struct JoinNode;

#[async_trait]
impl Action for JoinNode {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        let kube = api::client(&cx.ports)?;
        // A plan asks this too, so it is blocked before a step deletes the old node.
        refuse_other_clusters(&kube).await?;
        let found = api::find_node(&kube, &host.name).await?;
        let known = known(cx, &host)?;
        // The old node still exists, so this is a plan. During a run, a command may already have set up etcd on the new machine.
        if found.is_some() && known.etcd && !known.stacked() {
            return Err(Failure::last(format!(
                "{} runs an etcd member that kubeadm did not set up, and the new machine would not run one",
                host.name
            ))
            .with_hint("replace the node with the tool that installed etcd, such as Kubespray")
            .for_certain());
        }
        match found {
            Some(node) if has_joined(known, &node) && lost_settings(known, &node).is_none() => {
                Ok(done(format!("{} has already joined", host.name)))
            }
            _ => Ok(needs("", known.role().replace('_', " "))),
        }
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        if let Some(handle) = background::find(cx, &host).await? {
            return Ok(background::started(cx, &handle, &host, WHAT));
        }
        let node = known(cx, &host)?;
        if host.read(KUBELET).await?.is_some() {
            let text =
                format!("{} has kubeadm state from an earlier join, but is not a working node", host.name);
            let incomplete = Failure::last(text).with_hint("run `kubeadm reset` on it, then resume");
            return joined(cx, &host, node).await?.map(Progress::Done).ok_or(incomplete);
        }
        let config = joining(cx, &host, node).await?;
        host.make_folder(background::FOLDER).await?;
        host.write(CONFIG, &config, 0o600).await?;
        let command = Command::change(["kubeadm", "join", "--config", CONFIG]);
        background::start(cx, &host, &command, WHAT).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        unit_log::log_on_failure(&Host::of(cx)?, "kubelet");
        background::follow(cx, handle, WHAT, async |host, output| ended(cx, &host, handle, output).await)
            .await
    }

    async fn clean(&self, cx: &Context) {
        background::clean(cx).await;
    }
}

/// Evaluates a join that has ended, and waits until the node has registered.
async fn ended(cx: &Context, host: &Host, handle: &Value, output: Output) -> Result<Progress> {
    host.change(&["rm", "-f", CONFIG]).await?;
    if !output.ok() {
        return Err(failure::classify_work(WHAT, &output)
            .with_hint(format!("check {}: `kubeadm reset` cleans up an incomplete join", host.name)));
    }
    match joined(cx, host, known(cx, host)?).await {
        Ok(Some(said)) => Ok(warnings::done(cx, said, output)),
        Ok(None) => Ok(pending(handle, format!("waiting for {} to register", host.name), POLL_INTERVAL)),
        // The apiserver that has just joined may receive this request and may not be ready yet.
        Err(failure) if failure.class == FailureClass::Transient => {
            Ok(pending(handle, failure.message, POLL_INTERVAL))
        }
        Err(failure) => Err(failure),
    }
}

/// Restores the labels and taints of a node that has joined. Returns `None` if the join is not complete yet.
async fn joined(cx: &Context, host: &Host, known: &Node) -> Result<Option<Value>> {
    let kube = api::client(&cx.ports)?;
    let found = api::find_node(&kube, &host.name).await?;
    let Some(node) = found.filter(|node| has_joined(known, node)) else { return Ok(None) };
    if let Some(patch) = lost_settings(known, &node) {
        let what = format!("restore the labels and taints of {}", host.name);
        api::call(&what, api::patch_node(&kube, &host.name, &patch)).await?;
    }
    Ok(Some(Value::Text(format!("{} has joined", host.name))))
}

/// Returns the node as it was when the plan was made.
fn known<'a>(cx: &'a Context, host: &Host) -> Result<&'a Node> {
    let node = cx.inventory.nodes.get(&host.name);
    node.ok_or_else(|| Failure::last(format!("{} is not in the inventory", host.name)))
}

/// Creates the token and the certificate key, and returns the configuration for kubeadm.
async fn joining(cx: &Context, host: &Host, node: &Node) -> Result<String> {
    let others =
        cx.inventory.nodes.values().filter(|other| other.apiserver.is_some() && other.name != host.name);
    let Some(other) = others.max_by_key(|other| other.ready) else {
        let hint =
            "the only control plane node cannot be replaced: run std/etcd-backup, then set up a new cluster";
        return Err(Failure::last(format!("{} is the only control plane node", host.name)).with_hint(hint));
    };
    let other = Host::named(cx, other);
    let folder = options::patches(cx)?;
    let patches = patches::present(host, folder).await?;
    if let Some(folder) = folder.filter(|_| node.control_plane && patches.is_none()) {
        let text = format!("{} has no directory {folder}, so kubeadm would fail", host.name);
        let hint = format!(
            "copy it from {}, or create an empty one if the node needs no patches; then resume the run",
            other.name
        );
        return Err(Failure::last(text).with_hint(hint));
    }
    let token = bootstrap_token(&other).await?;
    let kept = CLUSTER.read(&api::client(&cx.ports)?).await?;
    let mut document = json!({
        "apiVersion": kept.value["apiVersion"], "kind": "JoinConfiguration",
        "discovery": { "bootstrapToken": token },
        "nodeRegistration": { "name": host.name },
    });
    if let Some(socket) = socket(host, node).await? {
        document["nodeRegistration"]["criSocket"] = json!(socket);
    }
    if let Some(folder) = patches {
        document["patches"] = json!({ "directory": folder });
    }
    if node.control_plane {
        let addresses =
            host.run(Command::read(["ip", "-o", "address", "show", "scope", "global"]).as_root()).await?;
        let endpoint = like(write_static_pods::api_endpoint(&other).await?, &addresses.stdout);
        let key = certificate_key(cx, &other, &kept).await?;
        document["controlPlane"] = json!({ "certificateKey": key, "localAPIEndpoint": endpoint });
    }
    Ok(yaml(&document))
}

/// Returns the endpoint of a new API server, with the port and in the network of another one. Otherwise kubeadm uses 6443 and the
/// default route, and prefers IPv4. `addresses` is the output of `ip -o address` on the new host.
fn like(other: SocketAddr, addresses: &str) -> Json {
    let mut endpoint = json!({ "bindPort": other.port() });
    if let Some(own) = addresses.lines().find_map(|line| in_network(line, other.ip())) {
        endpoint["advertiseAddress"] = json!(own.to_string());
    } else if other.is_ipv6() {
        // kubeadm then takes the default route of IPv6 (apimachinery: util/net, `ResolveBindAddress`).
        endpoint["advertiseAddress"] = json!("::");
    }
    endpoint
}

/// Returns the address in a line of `ip -o address`, if its network also has another address.
fn in_network(line: &str, other: IpAddr) -> Option<IpAddr> {
    let (own, length) = line.split_whitespace().nth(3)?.split_once('/')?;
    let own: IpAddr = own.parse().ok()?;
    let common = match (own, other) {
        (IpAddr::V4(own), IpAddr::V4(other)) => (own.to_bits() ^ other.to_bits()).leading_zeros(),
        (IpAddr::V6(own), IpAddr::V6(other)) => (own.to_bits() ^ other.to_bits()).leading_zeros(),
        _ => return None,
    };
    let is_lasting =
        !line.split_whitespace().any(|word| ["secondary", "temporary", "deprecated"].contains(&word));
    (is_lasting && common >= length.parse::<u32>().ok()?).then_some(own)
}

/// Creates a token on a control plane node, and returns the part of the configuration with which a node uses it.
async fn bootstrap_token(host: &Host) -> Result<Json> {
    let create = ["kubeadm", "token", "create", "--ttl", "30m", "--print-join-command"];
    let said = host.ask(Command { sensitive: true, ..Command::change(create) }).await?;
    let after = |flag: &str| said.split_whitespace().skip_while(|word| *word != flag).nth(1);
    let [Some(endpoint), Some(token), Some(hash)] =
        ["join", "--token", "--discovery-token-ca-cert-hash"].map(after)
    else {
        let hint = format!("try it manually on {}: kubeadm token create --print-join-command", host.name);
        return Err(
            Failure::last("`kubeadm token create` did not print an endpoint, token and hash").with_hint(hint)
        );
    };
    Ok(json!({ "apiServerEndpoint": endpoint, "token": token, "caCertHashes": [hash] }))
}

/// Uploads the certificates of a control plane node, and returns the key that decrypts them. Without the configuration, kubeadm
/// assumes a stacked etcd and the default folder. <https://github.com/kubernetes/kubeadm/issues/1886>
async fn certificate_key(cx: &Context, host: &Host, kept: &StoredConfiguration) -> Result<String> {
    let config = write_static_pods::write_configuration(cx, host, kept).await?;
    let upload = ["kubeadm", "init", "phase", "upload-certs", "--upload-certs", "--config", config];
    let said = host.ask(Command { sensitive: true, ..Command::change(upload) }).await;
    host.change(&["rm", "-f", config]).await?;
    let said = said?;
    let is_key = |line: &&str| line.len() == 64 && line.bytes().all(|b| b.is_ascii_hexdigit());
    let key = said.lines().map(str::trim).rfind(is_key).map(str::to_string);
    key.ok_or_else(|| Failure::last("`kubeadm init phase upload-certs` printed no certificate key"))
}

/// Returns the socket of the old node's container runtime, if the new machine has it too. Without it, kubeadm stops on a
/// machine with two runtimes. New releases of kubeadm write no annotation, so the usual socket of the runtime counts too.
async fn socket(host: &Host, old: &Node) -> Result<Option<String>> {
    let usual = Runtime::of(old).map(|runtime| runtime.socket.as_str());
    for socket in [old.runtime_socket.as_deref(), old.cri_socket.as_deref(), usual].into_iter().flatten() {
        let path = socket.trim_start_matches("unix://");
        if host.exists(path).await? {
            return Ok(Some(format!("unix://{path}")));
        }
    }
    Ok(None)
}

/// Returns whether kubeadm has completed the join. A control plane node registers long before it
/// runs etcd and an apiserver, but gets its label last.
fn has_joined(known: &Node, now: &core::Node) -> bool {
    !known.control_plane || api::label(&now.metadata, MARK).is_some()
}

/// Returns the patch that restores the missing labels and taints of a node, or `None` if there are none.
fn lost_settings(known: &Node, now: &core::Node) -> Option<Json> {
    let lost = known.labels.iter().filter(|(key, _)| api::label(&now.metadata, key).is_none());
    let lost: serde_json::Map<String, Json> = lost.map(|(key, value)| (key.clone(), json!(value))).collect();
    let taints = now.spec.as_ref().and_then(|spec| spec.taints.clone()).unwrap_or_default();
    let plain =
        |taint: &core::Taint| json!({ "key": taint.key, "value": taint.value, "effect": taint.effect });
    let mut all: Vec<Json> = taints.iter().map(plain).collect();
    for text in &known.taints {
        let Some((pair, effect)) = text.rsplit_once(':') else { continue };
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        // Kubernetes sets these taints itself, depending on the state of the node.
        let own = key.starts_with("node.kubernetes.io/");
        if !own && !taints.iter().any(|taint| taint.key == key && taint.effect == effect) {
            all.push(json!({ "key": key, "value": value, "effect": effect }));
        }
    }
    let is_complete = lost.is_empty() && all.len() == taints.len();
    (!is_complete).then(|| json!({ "metadata": { "labels": lost }, "spec": { "taints": all } }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::Fixture;

    /// Repeats the step on a host where kubeadm has started and its kubelet has registered the node.
    async fn again(control_plane: bool, labels: Json) -> Result<Progress> {
        let fixture = Fixture::default().file(KUBELET, "kind: Config\n").says(
            "systemctl show kup-r1-a2906e1d50-1.service -p LoadState,ActiveState,SubState,Result,ExecMainCode,ExecMainStatus",
            "LoadState=not-found\nActiveState=inactive\nSubState=dead\n",
        );
        fixture.cluster.node("n1", "v1.34.2", false);
        let mut node = fixture.cluster.get("/api/v1/nodes/n1");
        node["metadata"]["labels"] = labels;
        fixture.cluster.put("/api/v1/nodes/n1", node);
        let mut cx = fixture.step(&[]);
        let mut inventory = (*cx.inventory).clone();
        inventory.nodes[0].control_plane = control_plane;
        cx.inventory = std::sync::Arc::new(inventory);
        let ended = JoinNode.start(&cx, &Value::None).await;
        assert!(!fixture.sent().contains("kubeadm join"), "never twice on one machine");
        ended
    }

    #[tokio::test]
    async fn an_incomplete_control_plane_node_has_not_joined() {
        let failure = again(true, json!({})).await.unwrap_err();
        assert!(failure.message.contains("is not a working node"), "{failure:?}");
        assert!(matches!(again(true, json!({ MARK: "" })).await, Ok(Progress::Done(_))));
        assert!(matches!(again(false, json!({})).await, Ok(Progress::Done(_))));
    }

    #[test]
    fn a_new_api_server_is_in_the_network_of_the_others() {
        let addresses = "2: eth0    inet 203.0.113.7/24 scope global eth0\n\
                         3: eth1    inet 10.0.1.7/16 scope global eth1\n\
                         3: eth1    inet6 fd00::a:b/64 scope global temporary dynamic\n\
                         3: eth1    inet6 fd00::7/64 scope global\n";
        for (other, own) in [
            ("10.0.0.1:8443", Some("10.0.1.7")),
            ("[fd00::1]:8443", Some("fd00::7")),
            ("10.9.0.1:8443", None),
            ("[fd99::1]:8443", Some("::")),
        ] {
            let endpoint = like(other.parse().unwrap(), addresses);
            assert_eq!(
                (endpoint["advertiseAddress"].as_str(), endpoint["bindPort"].as_u64()),
                (own, Some(8443))
            );
        }
    }

    #[test]
    fn restores_missing_labels_and_taints() {
        let known = Node {
            labels: [("a", "1"), ("b", "2")]
                .map(|(k, v)| (k.to_string(), v.to_string()))
                .into_iter()
                .collect(),
            taints: vec!["gpu=yes:NoSchedule".into(), "node.kubernetes.io/not-ready=:NoExecute".into()],
            ..Node::default()
        };
        let now: core::Node = serde_json::from_value(json!({
            "metadata": { "labels": { "a": "other" } }, "spec": { "taints": [{ "key": "x", "effect": "NoExecute" }] },
        }))
        .unwrap();
        let patch = lost_settings(&known, &now).unwrap();
        assert_eq!(patch["metadata"]["labels"], json!({ "b": "2" }), "what it says of itself by now counts");
        let keys: Vec<&str> =
            patch["spec"]["taints"].as_array().unwrap().iter().filter_map(|t| t["key"].as_str()).collect();
        assert_eq!(keys, ["x", "gpu"]);
        let full: core::Node = serde_json::from_value(json!({
            "metadata": { "labels": { "a": "1", "b": "2" } },
            "spec": { "taints": [{ "key": "gpu", "value": "yes", "effect": "NoSchedule" }] },
        }))
        .unwrap();
        assert_eq!(lost_settings(&known, &full), None);
    }

    #[tokio::test]
    async fn joins_with_the_runtime_of_the_old_node_if_the_machine_has_it() {
        let docker = "unix:///var/run/cri-dockerd.sock";
        for (noted, there, wanted) in [
            (Some("/run/own.sock"), "/run/own.sock", Some("unix:///run/own.sock")),
            (None, "/var/run/cri-dockerd.sock", Some(docker)),
            (Some(docker), "/var/run/containerd/containerd.sock", None),
        ] {
            let fixture = Fixture::default().says(&format!("test -e {there}"), "").says(
                "kubeadm token create --ttl 30m --print-join-command",
                "kubeadm join a:6443 --token t --discovery-token-ca-cert-hash h",
            );
            let map = json!({ "metadata": { "name": "kubeadm-config" }, "data": { "ClusterConfiguration": "kind: ClusterConfiguration" } });
            fixture.cluster.put("/api/v1/namespaces/kube-system/configmaps/kubeadm-config", map);
            let mut cx = fixture.step(&[]);
            let mut inventory = (*cx.inventory).clone();
            let server = Node { name: "cp1".into(), apiserver: "v1.34.2".parse().ok(), ..Node::default() };
            inventory.nodes.insert("cp1".into(), server);
            cx.inventory = inventory.into();
            let old = Node {
                cri_socket: noted.map(str::to_string),
                runtime: "docker://27.1".into(),
                ..Node::default()
            };
            let text = joining(&cx, &Host::of(&cx).unwrap(), &old).await.unwrap();
            let document = crate::document::object(&text).unwrap();
            assert_eq!(document["nodeRegistration"]["criSocket"].as_str(), wanted, "{there}");
        }
    }
}
