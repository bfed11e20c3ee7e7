//! The flags with which an API server stops gracefully. `graceful_shutdown=true` adds them to the ClusterConfiguration, where they stay.
//! A value that the user has set always wins.
//!
//! `--shutdown-send-retry-after` is not among them, because it answers 429 on open connections.
//! kubernetes/apiserver: pkg/server/genericapiserver.go, `RunWithContext`.

use engine::problem::Failure;
use runtime::action::Context;
use serde_json::Value as Json;

use crate::components::component::SERVER;
use crate::components::configuration::{CLUSTER, set_flag};
use crate::components::shutdown::{DELAY, WATCHES};
use crate::components::yaml::yaml;
use crate::host::{Host, facts, flags};
use crate::kubeadm::etcd_servers::FLAG as MEMBERS;
use crate::kubeadm::expected_pod::{self, PodSettings};
use crate::kubeadm::manifest;
use crate::kubeadm::options::KubeadmOptions;
use crate::kubeadm::patches::KubeadmPatches;
use crate::verb::Result;
use crate::{api, document};

const NAMES: [&str; 2] = [DELAY.0, WATCHES.0];

/// Returns the names of the flags that would help a cluster, and that its ClusterConfiguration does not have.
fn unset(cx: &Context, cluster: &Json) -> Vec<&'static str> {
    if facts::control_planes(cx).count() < 2 {
        return Vec::new();
    }
    let given = expected_pod::given(SERVER, cluster);
    NAMES.into_iter().filter(|name| !given.contains_key(*name)).collect()
}

/// Returns the names of the flags that `graceful_shutdown=true` adds: those that no patch of any node sets either.
async fn to_add(cx: &Context, options: &KubeadmOptions, cluster: &Json) -> Result<Vec<&'static str>> {
    let mut names = unset(cx, cluster);
    for node in facts::control_planes(cx) {
        if names.is_empty() {
            break;
        }
        let patches = patches_of(&Host::named(cx, node), options).await?;
        names.retain(|name| !patches.sets_flag(SERVER, name));
        if let Some(file) = patches.file_with_index(SERVER).filter(|_| !names.is_empty()) {
            let text = format!(
                "{file} on {} patches a flag by index, and `graceful_shutdown` would shift that index",
                node.name
            );
            let hint = "make the patch append its flag (`/command/-`), or remove `graceful_shutdown=true`";
            return Err(Failure::last(text).with_hint(hint).for_certain());
        }
    }
    Ok(names)
}

async fn patches_of(host: &Host, options: &KubeadmOptions) -> Result<KubeadmPatches> {
    let Some(folder) = &options.patches else { return Ok(KubeadmPatches::default()) };
    Ok(KubeadmPatches::read(host, folder).await?.unwrap_or_default())
}

/// Returns the note of a plan: the offer of the setting, or what it adds.
pub(crate) async fn note(cx: &Context, options: &KubeadmOptions, cluster: &Json) -> Result<Option<String>> {
    if options.graceful_shutdown {
        let names = to_add(cx, options, cluster).await?;
        let flags: Vec<String> = names.iter().map(|name| format!("--{name}")).collect();
        let text = format!(
            "`graceful_shutdown` permanently adds {} to the API servers. The delay helps only if your load \
             balancer checks /readyz, not /healthz as in the kubeadm examples",
            flags.join(", ")
        );
        return Ok((!names.is_empty()).then_some(text));
    }

    let offer = "with `--set graceful_shutdown=true`, a load balancer that checks /readyz can fail over before an API \
        server restarts. This permanently adds two flags, and each shutdown takes 7 seconds longer (`kup \
        doc how-it-works`)";
    Ok((!unset(cx, cluster).is_empty()).then(|| offer.to_string()))
}

/// Adds the flags to the ClusterConfiguration. The next `kubeadm upgrade` of each node puts them into effect.
pub(crate) async fn configure(cx: &Context, options: &KubeadmOptions) -> Result<()> {
    let kube = api::client(&cx.ports)?;
    let mut kept = CLUSTER.read(&kube).await?;
    let names = to_add(cx, options, &kept.value).await?;
    if names.is_empty() {
        return Ok(());
    }

    for (name, value) in [DELAY, WATCHES] {
        if names.contains(&name) {
            set_flag(&mut kept.value, "apiServer", name, Some(value));
        }
    }
    CLUSTER.write(&kube, &yaml(&kept.value), kept.annotation.as_deref()).await
}

/// The API server of a node as it is, and as kubeadm will write it.
pub(crate) struct ServerChange {
    now: PodSettings,
    then: PodSettings,
}

impl ServerChange {
    pub(crate) async fn of(host: &Host, options: &KubeadmOptions, cluster: &Json) -> Result<ServerChange> {
        let pod = document::object(&manifest::read(host, SERVER).await?).unwrap_or_default();
        let patches = patches_of(host, options).await?;
        let then = expected_pod::after_upgrade(SERVER, &pod, cluster, &patches).map_err(Failure::last)?;
        Ok(ServerChange { now: expected_pod::settings(SERVER, &pod), then })
    }

    /// Returns whether the server uses only one member of etcd now, and will use several.
    pub(crate) fn gains_members(&self) -> bool {
        let members = |all: &PodSettings| {
            all.get(&format!("--{MEMBERS}")).map_or(0, |list| flags::listed(list).count())
        };
        members(&self.now) == 1 && members(&self.then) > 1
    }

    fn has_flags(&self) -> bool {
        NAMES.iter().map(|name| format!("--{name}")).all(|flag| self.now.get(&flag) == self.then.get(&flag))
    }
}

/// Returns whether the cluster or a node still lacks a flag that `graceful_shutdown=true` adds.
pub(crate) async fn is_missing(
    cx: &Context,
    host: &Host,
    options: &KubeadmOptions,
    cluster: &Json,
) -> Result<bool> {
    Ok(!to_add(cx, options, cluster).await?.is_empty()
        || !ServerChange::of(host, options, cluster).await?.has_flags())
}
