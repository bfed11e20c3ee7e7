//! What `kubeadm upgrade` changes for a kubelet besides its configuration. kubeadm v1.34 moves the socket of the container runtime
//! from the flags to another file, and deletes it from the Node. An older kubelet would then use the socket of containerd, and an
//! older kubeadm needs the annotation. kubernetes/kubernetes: cmd/kubeadm/app/phases/upgrade/postupgrade.go, kubeletconfig.go.

use dsl::value::{Value, Version};
use engine::inventory::Node;
use engine::problem::{Advice, Remedy};
use runtime::action::Context;
use serde_json::json;

use crate::api;
use crate::components::configuration::CLUSTER;
use crate::components::settings;
use crate::host::runtimes::Runtime;
use crate::host::{Host, flags};
use crate::verb::{Result, record};

/// The configuration of the kubelet, as kubeadm writes it.
pub(super) const CONFIG: &str = "/var/lib/kubelet/config.yaml";
pub(super) const FLAGS: &str = "/var/lib/kubelet/kubeadm-flags.env";
/// The settings that kubeadm keeps for this node alone, since v1.34.
pub(crate) const INSTANCE: &str = "/var/lib/kubelet/instance-config.yaml";
pub(crate) const ANNOTATION: &str = "kubeadm.alpha.kubernetes.io/cri-socket";
pub(super) const SOCKET_FLAG: &str = "container-runtime-endpoint";

/// The first minor version whose kubeadm moves the socket.
const MOVED: u32 = 34;

/// Returns the advice for a Node that has lost its annotation, for example because its kubelet registered it again.
pub(crate) fn annotation_hint(node: &Node) -> Advice {
    let Some(socket) = node.runtime_socket.as_ref().or(Runtime::of(node).map(|runtime| &runtime.socket))
    else {
        return format!("set the annotation {ANNOTATION} of {} to its runtime's socket", node.name).into();
    };
    let annotation = format!("{ANNOTATION}={socket}");
    let command = Remedy::shell(&["kubectl", "annotate", "node", &node.name, &annotation]);
    Advice::new("restore the annotation: ", command, "")
}

/// The files and the annotation of a node. `None` means that it does not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KubeletFiles {
    flags: Option<String>,
    instance: Option<String>,
    socket: Option<String>,
}

impl KubeletFiles {
    pub(crate) async fn read(cx: &Context, host: &Host) -> Result<KubeletFiles> {
        let socket = api::live_node(&api::client(&cx.ports)?, &host.name).await?.cri_socket;
        Ok(KubeletFiles { flags: host.read(FLAGS).await?, instance: host.read(INSTANCE).await?, socket })
    }

    /// Returns whether the socket is still where older versions of kubeadm have put it, although that of `version` moves it.
    pub(crate) async fn predate(cx: &Context, host: &Host, version: &Version) -> Result<bool> {
        if version.minor < MOVED || host.is_windows() || host.read(INSTANCE).await?.is_some() {
            return Ok(false);
        }
        if !host.read(FLAGS).await?.is_some_and(|text| flags::of_environment(&text).contains_key(SOCKET_FLAG))
        {
            return Ok(false);
        }

        let cluster = CLUSTER.read(&api::client(&cx.ports)?).await?;
        Ok(cluster.value["featureGates"]["NodeLocalCRISocket"] != false)
    }

    /// Returns the state for an undo, together with the configuration of the kubelet.
    pub(crate) fn with_configuration(&self, configuration: Option<String>) -> Value {
        let text = |text: &Option<String>| text.clone().map_or(Value::None, Value::Text);
        record([
            ("configuration", text(&configuration)),
            ("flags", text(&self.flags)),
            ("instance", text(&self.instance)),
            ("socket", text(&self.socket)),
        ])
    }

    /// Reads the state for an undo: the configuration, and the rest. Older versions of kup saved only the configuration.
    pub(crate) fn saved(state: &Value) -> (Option<&str>, Option<KubeletFiles>) {
        let Value::Record(_) = state else { return (state.as_text(), None) };
        let text = |name: &str| state.get(name).and_then(Value::as_text);
        let [flags, instance, socket] =
            ["flags", "instance", "socket"].map(|name| text(name).map(String::from));
        (text("configuration"), Some(KubeletFiles { flags, instance, socket }))
    }

    /// Returns the state that a kubelet and a kubeadm of an older version need. kubeadm keeps no backup of it.
    pub(crate) fn for_version(&self, version: &Version) -> KubeletFiles {
        let instance = self.instance.as_deref().filter(|_| version.minor < MOVED).unwrap_or_default();
        let Some(socket) = settings::values(instance, "containerRuntimeEndpoint").next() else {
            return self.clone();
        };
        let with_socket = |text: &String| match flags::of_environment(text).contains_key(SOCKET_FLAG) {
            true => text.clone(),
            false => text.replacen("_ARGS=\"", &format!("_ARGS=\"--{SOCKET_FLAG}={socket} "), 1),
        };
        KubeletFiles {
            flags: self.flags.as_ref().map(with_socket),
            instance: self.instance.clone(),
            socket: self.socket.clone().or_else(|| Some(socket.to_string())),
        }
    }

    /// Gives a node this state. Returns whether one of its files has changed.
    pub(crate) async fn write(&self, cx: &Context, host: &Host) -> Result<bool> {
        let mut has_changed = false;
        for (path, wanted) in [(FLAGS, &self.flags), (INSTANCE, &self.instance)] {
            if host.read(path).await? == *wanted {
                continue;
            }
            has_changed = true;
            match wanted {
                Some(text) => host.write(path, text, 0o644).await?,
                None => host.change(&["rm", "-f", path]).await?,
            }
        }
        let kube = api::client(&cx.ports)?;
        if api::live_node(&kube, &host.name).await?.cri_socket != self.socket {
            let patch = json!({ "metadata": { "annotations": { ANNOTATION: self.socket } } });
            let what = format!("restore the CRI socket annotation of {}", host.name);
            api::call(&what, api::patch_node(&kube, &host.name, &patch)).await?;
        }
        Ok(has_changed)
    }
}
