//! Lets kubeadm skip kube-proxy or CoreDNS if it was removed, or is newer than kubeadm's. `edited_addons.rs` keeps their edits.

use dsl::value::Version;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use kube::api::{Api, ApiResource, DynamicObject};
use serde_json::{Value as Json, json};

use crate::api;
use crate::components::configuration::CLUSTER;
use crate::kubeadm::options::{self, KubeadmOptions};
use crate::kubeadm::registry;
use crate::release::numbers;
use crate::verb::Result;

pub(crate) const PROXY: &str = "kube-proxy";
pub(crate) const DNS: &str = "coredns";

/// The preflight checks of kubeadm that fail for a CoreDNS that is missing or too new, also if it skips this add-on.
/// kubernetes/kubernetes: cmd/kubeadm/app/phases/upgrade/preflight.go.
const DNS_CHECKS: [&str; 2] = ["CoreDNSUnsupportedPlugins", "CoreDNSMigration"];

/// Why kubeadm must leave an add-on as it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AddonSkipReason {
    /// The cluster does not run it. Another program may replace it, as Cilium does for kube-proxy.
    Removed,
    /// Its image has the tag `now`, and kubeadm would go back to `then`.
    Newer { now: String, then: String },
}

/// Returns the API for the workload of an add-on, and its kind.
pub(crate) fn workloads(kube: &kube::Client, name: &str) -> (Api<DynamicObject>, String) {
    let kind = if name == PROXY {
        ApiResource::erase::<DaemonSet>(&())
    } else {
        ApiResource::erase::<Deployment>(&())
    };
    (Api::namespaced_with(kube.clone(), api::SYSTEM, &kind), kind.kind)
}

/// Reads the DaemonSet or Deployment with the name of an add-on, whoever has installed it.
async fn workload(kube: &kube::Client, name: &str) -> Result<Option<DynamicObject>> {
    let (objects, kind) = workloads(kube, name);
    let found = api::find(&format!("read the {kind} {name}"), objects.get(name)).await?;
    Ok(found.filter(|object| api::name(&object.metadata) == name))
}

/// Reads the pod template of an add-on, or returns `None` if the cluster does not run that of kubeadm. A template that kup
/// cannot parse counts as empty.
pub(crate) async fn pods_of(kube: &kube::Client, name: &str) -> Result<Option<PodTemplateSpec>> {
    let found = workload(kube, name).await?;
    // With `from_value`, the compiler would build a second parser for all parts of a pod.
    let template = found
        .filter(|object| !is_replaced(name, &object.data))
        .map(|object| object.data["spec"]["template"].to_string());
    Ok(template.map(|template| serde_json::from_str(&template).unwrap_or_default()))
}

/// Names a workload or a pod that needs the ConfigMap of an add-on. The CoreDNS chart and kube-router mount those of kubeadm.
pub(crate) async fn config_map_user(kube: &kube::Client, name: &str) -> Result<Option<String>> {
    if workload(kube, name).await?.is_some_and(|own| uses_config_map(&own.data["spec"], name)) {
        return Ok(Some(format!("{} {name}", if name == PROXY { "DaemonSet" } else { "Deployment" })));
    }
    let pods = api::other_system_pods(kube).await?;
    let user = pods.iter().find(|pod| uses_config_map(&json!(pod.spec), name));
    Ok(user.map(|pod| format!("pod {}", api::name(&pod.metadata))))
}

/// Searches volumes, projected volumes, `env` and `envFrom`.
fn uses_config_map(part: &Json, name: &str) -> bool {
    let mut inner = part
        .as_array()
        .into_iter()
        .flatten()
        .chain(part.as_object().into_iter().flat_map(|map| map.values()));
    ["configMap", "configMapRef", "configMapKeyRef"].iter().any(|field| part[field]["name"] == name)
        || inner.any(|part| uses_config_map(part, name))
}

/// Returns whether an add-on exists, but is no longer kubeadm's. Calico's eBPF mode switches kube-proxy off with a node selector,
/// and the CoreDNS chart has another selector, which kubeadm could not change: kubernetes/kubeadm#1499.
fn is_replaced(name: &str, object: &Json) -> bool {
    if name == PROXY {
        let image = object["spec"]["template"]["spec"]["containers"][0]["image"].as_str();
        return api::is_switched_off(&object["status"]) || image.is_some_and(api::replaces_proxy);
    }
    object["spec"]["selector"]
        .get("matchLabels")
        .is_some_and(|labels| *labels != json!({ "k8s-app": "kube-dns" }))
}

/// Returns why the kubeadm of a version must leave an add-on as it is. `cluster` is the ClusterConfiguration.
pub(crate) fn spared(
    name: &str,
    pods: Option<&PodTemplateSpec>,
    cluster: &Json,
    to: &Version,
) -> Option<AddonSkipReason> {
    let Some(pods) = pods else { return Some(AddonSkipReason::Removed) };
    // kube-proxy must not be newer than the API servers.
    if name == PROXY {
        return None;
    }

    let now = api::tag(image(name, pods)?)?.to_string();
    let then = api::tag(&registry::of_addon(cluster, name, to)?)?.to_string();
    let is_newer = !numbers(&then).is_empty() && numbers(&now) > numbers(&then);
    is_newer.then_some(AddonSkipReason::Newer { now, then })
}

/// Adds the options with which the kubeadm of a version leaves these add-ons as they are.
pub(crate) async fn spare(kube: &kube::Client, to: &Version, options: &mut KubeadmOptions) -> Result<()> {
    let can_skip = options::can_skip_addons(to.minor());
    let Some(cluster) = CLUSTER.find(kube).await? else { return Ok(()) };

    let names: &[&str] = if can_skip { &[PROXY, DNS] } else { &[DNS] };
    for &name in names {
        let pods = pods_of(kube, name).await?;
        let why = spared(name, pods.as_ref(), &cluster.value, to);
        let phase = format!("addon/{name}");
        if can_skip && why.is_some() {
            options.skip(&phase);
        }

        let is_left_alone = why == Some(AddonSkipReason::Removed)
            || options.skips(&phase)
            || cluster.value["dns"]["disabled"] == true;
        if name == DNS && is_left_alone {
            DNS_CHECKS.into_iter().for_each(|check| options.ignore(check));
        }
    }
    Ok(())
}

/// Returns the image of an add-on.
pub(super) fn image<'a>(name: &str, pods: &'a PodTemplateSpec) -> Option<&'a str> {
    pods.spec.as_ref()?.containers.iter().find(|container| container.name == name)?.image.as_deref()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn spares_only_a_coredns_that_is_newer_than_that_of_kubeadm() {
        let to: Version = "v1.36.8".parse().unwrap();
        let judge = |image: &str, cluster: Json| {
            let pods = json!({ "spec": { "containers": [{ "name": DNS, "image": image }] } });
            let pods: PodTemplateSpec = serde_json::from_value(pods).unwrap();
            spared(DNS, Some(&pods), &cluster, &to).is_some()
        };
        let usual = |tag: &str| format!("registry.k8s.io/coredns/coredns:{tag}");
        assert!(!judge(&usual("v1.13.1"), json!({})));
        assert!(!judge(&usual("v1.14.2"), json!({})));
        assert!(judge(&usual("v1.14.10"), json!({})));
        assert!(!judge(&usual("v1.14.6"), json!({ "dns": { "imageTag": "v1.14.6" } })));
        assert!(!judge("own.example/coredns:1.13.1", json!({})));
    }
}
