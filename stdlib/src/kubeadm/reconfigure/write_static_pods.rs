//! `write static pods`: lets kubeadm write the manifests of a control plane node from the ClusterConfiguration,
//! one after another. Each pod must run with its new manifest before the next one is written.
//!
//! A pod runs with its new manifest when the API shows a new hash (`kubernetes.io/config.hash`) and the pod is Ready.

use std::net::SocketAddr;
use std::time::Duration;

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::{Failure, FailureClass};
use indexmap::IndexMap;
use runtime::action::{Action, Check, Context, Progress};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::components::component::{self, SERVER};
use crate::components::configuration::{CLUSTER, StoredConfiguration};
use crate::components::{settings, yaml};
use crate::host::Host;
use crate::kubeadm::manifest::{self, POLL_INTERVAL};
use crate::kubeadm::upgrade::{self, ControlPlanePod};
use crate::kubeadm::{options, warnings};
use crate::verb::{Result, done, needs_with, pending, read_text, text_fields};
use crate::{api, document, handle};

/// The configuration for kubeadm. It is outside the folder of the manifests, so that the kubelet does not run it.
const CONFIG: &str = "/etc/kubernetes/kup-kubeadm.yaml";

/// The components with the names of their kubeadm phases. etcd is first, because the apiserver needs it.
const COMPONENTS: [(&str, [&str; 2]); 4] = [
    ("etcd", ["etcd", "local"]),
    ("kube-apiserver", ["control-plane", "apiserver"]),
    ("kube-controller-manager", ["control-plane", "controller-manager"]),
    ("kube-scheduler", ["control-plane", "scheduler"]),
];

pub(crate) struct WriteStaticPods;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Handle {
    /// The index of the component that restarts.
    at: usize,
    /// The hash of its old pod; empty if the pod only has to be Ready.
    was: Option<String>,
    /// When its manifest was written, in seconds since the Unix epoch.
    since: u64,
}

#[async_trait]
impl Action for WriteStaticPods {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let kube = api::client(&cx.ports)?;
        let host = Host::of(cx)?;
        let kept = CLUSTER.read(&kube).await?;
        let mark = CLUSTER.marked(&host).await?;
        let named = outdated(&host, &kept, mark.as_deref());
        if named.is_empty() {
            return Ok(done("the static pods match the configuration"));
        }
        let pods = upgrade::components(&kube, &host.name).await?;
        let mut before = IndexMap::new();
        for name in &named {
            let text = manifest::read(&host, name).await?;
            before.insert(name.to_string(), text_fields([("text", text), ("hash", hash_of(&pods, name))]));
        }
        if let Some(mark) = mark {
            before.insert("mark".to_string(), Value::Text(mark));
        }
        Ok(needs_with("", named.join(", "), Value::Record(before)))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        next(cx, 0).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let Handle { at, was, since } = handle::read(handle)?;
        let (Some(&(name, _)), Some(was)) = (COMPONENTS.get(at), was) else {
            return Err(Failure::last("the saved state of `write static pods` is invalid"));
        };

        let is_new = |pod: &ControlPlanePod| was.is_empty() || pod.hash != was;
        match manifest::missing(cx, &host, name, &format!("{name} again"), is_new).await {
            None => match next(cx, at + 1).await {
                // The apiserver has just restarted and may not be stable yet.
                Err(failure) if failure.class == FailureClass::Transient => {
                    Ok(pending(handle, failure.message, POLL_INTERVAL))
                }
                ended => ended,
            },
            Some(_) if manifest::is_overdue(cx, &host, name, Duration::from_secs(since)).await => {
                let text = format!("{name} on {} does not start with the new configuration", host.name);
                let hint = format!(
                    "check `crictl ps -a --name {name}` and `crictl logs` on that node for an unknown flag"
                );
                Err(manifest::overdue(cx, &host, name, Failure::last(text).with_hint(hint)).await)
            }
            Some(reason) => Ok(pending(handle, reason, POLL_INTERVAL)),
        }
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let Value::Record(before) = before else { return Ok(()) };
        let host = Host::of(cx)?;
        for (name, _) in COMPONENTS {
            let Some(old) = before.get(name) else { continue };
            let text = read_text(old.get("text"));
            let hash = read_text(old.get("hash"));
            if manifest::replace(&host, name, text).await? {
                let is_old = |pod: &ControlPlanePod| hash.is_empty() || pod.hash == hash;
                manifest::wait(cx, &host, name, &format!("{name} again"), is_old).await?;
            }
        }
        CLUSTER.set_mark(&host, before.get("mark").and_then(Value::as_text)).await
    }
}

/// Returns the hash of a component's pod; empty if the API does not show it.
fn hash_of(pods: &[ControlPlanePod], name: &str) -> String {
    pods.iter().find(|pod| pod.name == name).map(|pod| pod.hash.clone()).unwrap_or_default()
}

/// Returns the static pods whose manifests do not match the configuration.
fn outdated(host: &Host, kept: &StoredConfiguration, mark: Option<&str>) -> Vec<&'static str> {
    let now = kept.reflection();
    let reflected = kept.reflected_by(mark);
    let stacked = host.node.as_ref().is_some_and(|node| node.etcd && !node.etcd_service);
    let is_outdated = |name: &str| match name {
        "etcd" => stacked && now.etcd != reflected.etcd,
        _ => now.most != reflected.most,
    };
    COMPONENTS.into_iter().map(|(name, _)| name).filter(|name| is_outdated(name)).collect()
}

/// Writes the next outdated manifest, starting with the component at the index `from`. If there is none, marks the node as up to date.
async fn next(cx: &Context, from: usize) -> Result<Progress> {
    let kube = api::client(&cx.ports)?;
    let host = Host::of(cx)?;
    let kept = CLUSTER.read(&kube).await?;
    let mark = CLUSTER.marked(&host).await?;
    let named = outdated(&host, &kept, mark.as_deref());
    let found = COMPONENTS.iter().enumerate().skip(from).find(|(_, (name, _))| named.contains(name));
    let Some((at, &(name, [phase, part]))) = found else {
        host.change(&["rm", "-f", CONFIG]).await?;
        CLUSTER.set_mark(&host, Some(&kept.reflection().to_string())).await?;
        return Ok(Progress::Done(Value::None));
    };
    let hash = hash_of(&upgrade::components(&kube, &host.name).await?, name);
    let old = manifest::read(&host, name).await?;
    write_configuration(cx, &host, &kept).await?;
    let warned =
        warnings::run(cx, &host, &["kubeadm", "init", "phase", phase, part, "--config", CONFIG]).await?;
    // If the manifest has not changed, the pod does not restart and only has to be Ready. This also
    // applies to a second attempt after a crash.
    let was = if manifest::read(&host, name).await? == old { String::new() } else { hash };
    let handle = handle::write(&Handle { at, was: Some(was), since: now(cx) });
    Ok(warnings::add(pending(&handle, format!("waiting for {name} on {}", host.name), POLL_INTERVAL), warned))
}

/// Writes the file that each `kubeadm init phase` needs on a control plane node, and returns its path.
pub(crate) async fn write_configuration(
    cx: &Context,
    host: &Host,
    kept: &StoredConfiguration,
) -> Result<&'static str> {
    host.write(CONFIG, &configuration(cx, host, kept).await?, 0o600).await.map(|()| CONFIG)
}

/// Returns the configuration for kubeadm: the ClusterConfiguration, and the settings of this node. Otherwise
/// kubeadm would guess the node's address from the default route, and its name from the host name.
async fn configuration(cx: &Context, host: &Host, kept: &StoredConfiguration) -> Result<String> {
    let endpoint = api_endpoint(host).await?;
    let node = api::node(&api::client(&cx.ports)?, &host.name).await?;
    let mut registration = json!({ "name": host.name });
    if let Some(socket) = api::annotation(&node.metadata, "kubeadm.alpha.kubernetes.io/cri-socket") {
        registration["criSocket"] = socket.into();
    }
    let mut own = json!({
        "apiVersion": kept.value["apiVersion"], "kind": "InitConfiguration",
        "localAPIEndpoint": { "advertiseAddress": endpoint.ip().to_string(), "bindPort": endpoint.port() }, "nodeRegistration": registration,
    });
    if let Some(folder) = options::patches(cx)? {
        own["patches"] = json!({ "directory": folder });
    }
    Ok(format!("{}---\n{}", yaml::yaml(&own), kept.text))
}

/// Returns the address and the port that the API server of a node advertises.
pub(crate) async fn api_endpoint(host: &Host) -> Result<SocketAddr> {
    let pod = document::object(&manifest::read(host, SERVER).await?).unwrap_or_default();
    let flags = settings::flags_of(SERVER, &pod);
    let Some(address) = flags.get("advertise-address").and_then(|address| address.parse().ok()) else {
        let text = format!("the kube-apiserver manifest on {} has no --advertise-address", host.name);
        let hint = "kubeadm did not generate this manifest; add the flag with the node's IP address";
        return Err(Failure::last(text).with_hint(hint));
    };
    Ok(SocketAddr::new(address, component::server_port(&flags)))
}

fn now(cx: &Context) -> u64 {
    cx.ports.clock.wall().as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::components::configuration::{ConfigurationHash, REFLECTED};
    use crate::testing::fixture::{self, Fixture};
    use crate::verb::record;

    const TEXT: &str = "apiVersion: kubeadm.k8s.io/v1beta4\netcd:\n  local:\n    dataDir: /var/lib/etcd\nkind: ClusterConfiguration\nkubernetesVersion: v1.33.4\n";
    const APISERVER: &str = "spec:\n  containers:\n  - command:\n    - kube-apiserver\n    - --advertise-address=10.0.0.1\n    - --secure-port=6444\n";

    /// Returns a control plane whose nodes use the configuration in the annotation.
    fn node(annotation: &str) -> (Fixture, Context) {
        let fixture = COMPONENTS
            .into_iter()
            .fold(Fixture::default(), |fixture, (name, _)| fixture.file(&manifest::path(name), APISERVER));
        let mut map =
            json!({ "metadata": { "name": "kubeadm-config" }, "data": { "ClusterConfiguration": TEXT } });
        if !annotation.is_empty() {
            map["metadata"]["annotations"] = json!({ REFLECTED: annotation });
        }
        fixture.cluster.put("/api/v1/namespaces/kube-system/configmaps/kubeadm-config", map);
        fixture.cluster.node("n1", "v1.33.4", true);
        fixture.cluster.control_plane("n1", "v1.33.4");
        let mut cx = fixture.step(&[]);
        fixture::node(&mut cx).etcd = true;
        (fixture, cx)
    }

    fn now() -> ConfigurationHash {
        let value = crate::document::documents(TEXT).unwrap().remove(0);
        StoredConfiguration { text: String::new(), value, annotation: None, rollback_window: None }
            .reflection()
    }

    async fn todo(annotation: &str) -> String {
        match WriteStaticPods.check(&node(annotation).1).await.unwrap() {
            Check::Needs { desired: then, .. } => then,
            Check::Done(why) => why.to_string(),
        }
    }

    #[tokio::test]
    async fn writes_etcd_only_if_its_configuration_changed() {
        let ConfigurationHash { most, etcd } = now();
        assert_eq!(todo("").await, "the static pods match the configuration");
        assert_eq!(todo(&format!("{most} {etcd}")).await, "the static pods match the configuration");
        assert_eq!(
            todo(&format!("x {etcd}")).await,
            "kube-apiserver, kube-controller-manager, kube-scheduler"
        );
        assert_eq!(todo(&format!("{most} x")).await, "etcd");
    }

    #[tokio::test]
    async fn passes_the_settings_of_the_node_to_kubeadm() {
        let (fixture, cx) = node(&format!("x {}", now().etcd));
        let fixture = fixture
            .says("kubeadm init phase control-plane apiserver --config /etc/kubernetes/kup-kubeadm.yaml", "");
        let Ok(Progress::Pending { handle, .. }) = WriteStaticPods.start(&cx, &Value::None).await else {
            panic!()
        };
        let given = fixture.content(CONFIG).unwrap();
        let own = "localAPIEndpoint:\n  advertiseAddress: \"10.0.0.1\"\n  bindPort: 6444\nnodeRegistration:\n  name: n1\n---\n";
        assert!(given.contains(own) && given.ends_with(TEXT), "{given}");
        // The manifest has not changed, so the pod only has to be Ready before the next manifest is written.
        let failure = WriteStaticPods.poll(&cx, &handle).await.unwrap_err();
        assert!(failure.message.contains("kubeadm init phase"), "{failure:?}");
        assert!(fixture.sent().contains("kubeadm init phase control-plane controller-manager"));
    }

    #[tokio::test]
    async fn shows_the_warnings_of_a_phase_at_the_end_of_the_step() {
        let (fixture, cx) = node(&format!("{} x", now().most));
        let phase = "kubeadm init phase etcd local --config /etc/kubernetes/kup-kubeadm.yaml";
        fixture.ends(phase, 0, "", "W1220 15:43:57.150917    6624 strict.go:55] unknown field\n");
        let verb = warnings::KeepWarnings(WriteStaticPods);

        let Ok(Progress::Pending { handle, .. }) = verb.start(&cx, &Value::None).await else { panic!() };
        let Ok(Progress::Noted(note)) = verb.poll(&cx, &handle).await else { panic!() };
        assert_eq!(note.warnings(), ["kubeadm: unknown field"]);
    }

    #[tokio::test]
    async fn blames_the_configuration_only_if_the_node_is_ready() {
        let (fixture, cx) = node("");
        let change = |path: &str, index: usize, status: &str| {
            let mut object = fixture.cluster.get(path);
            object["status"]["conditions"][index] = json!({
                "type": "Ready", "status": status, "reason": "NodeStatusUnknown",
                "lastTransitionTime": "2026-11-21T12:01:00Z",
            });
            fixture.cluster.put(path, object);
        };
        change("/api/v1/namespaces/kube-system/pods/kube-apiserver-n1", 0, "False");
        let [at, since] = [1, 0].map(Value::Number);
        let handle = record([("at", at), ("was", Value::Text(String::new())), ("since", since)]);
        let failure = WriteStaticPods.poll(&cx, &handle).await.unwrap_err();
        assert_eq!(failure.message, "kube-apiserver on n1 does not start with the new configuration");
        change("/api/v1/nodes/n1", 1, "Unknown");
        let failure = WriteStaticPods.poll(&cx, &handle).await.unwrap_err();
        assert_eq!(
            failure.message,
            "kube-apiserver on n1 is not Ready <- node n1 is NotReady (NodeStatusUnknown) since 2026-11-21 12:01 UTC"
        );
        assert!(!failure.hint.contains("flag"), "{}", failure.hint);
    }
}
