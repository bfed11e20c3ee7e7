//! Finds what people have changed in kube-proxy and CoreDNS. An upgrade replaces both with the templates of kubeadm, and only
//! keeps their configuration and the number of replicas. kup lets kubeadm skip an add-on that was removed, or that is newer.

use std::sync::LazyLock;

use dsl::value::Version;
use engine::problem::Class;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use kube::api::{Api, ApiResource, DynamicObject, ListParams};
use runtime::step_warnings::warn_in_step;
use serde_json::{Value as Json, json};

use crate::components::configuration::CLUSTER;
use crate::kubeadm::expected_pod::{self, PodFlags};
use crate::kubeadm::options::{self, Options};
use crate::kubeadm::patches::Patches;
use crate::kubeadm::registry;
use crate::release::numbers;
use crate::verb::Result;
use crate::{api, document};

/// The file is part of the binary, and a test reads it.
static TEMPLATES: LazyLock<Vec<Json>> =
    LazyLock::new(|| document::documents(include_str!("addons.yaml")).expect("the templates are YAML"));

pub(crate) const PROXY: &str = "kube-proxy";
pub(crate) const DNS: &str = "coredns";

/// The preflight checks of kubeadm that fail for a CoreDNS that is missing or too new, also if it skips this add-on.
/// kubernetes/kubernetes: cmd/kubeadm/app/phases/upgrade/preflight.go.
const DNS_CHECKS: [&str; 2] = ["CoreDNSUnsupportedPlugins", "CoreDNSMigration"];

/// Why kubeadm must leave an add-on as it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Spared {
    /// The cluster does not run it. Another program may replace it, as Cilium does for kube-proxy.
    Removed,
    /// Its image has the tag `now`, and kubeadm would go back to `then`.
    Newer { now: String, then: String },
}

/// Reads the DaemonSet or Deployment with the name of an add-on, whoever has installed it.
async fn workload(kube: &kube::Client, name: &str) -> Result<Option<DynamicObject>> {
    let kind = if name == PROXY {
        ApiResource::erase::<DaemonSet>(&())
    } else {
        ApiResource::erase::<Deployment>(&())
    };
    let objects = Api::<DynamicObject>::namespaced_with(kube.clone(), api::SYSTEM, &kind);
    let what = format!("read the {} {name}", kind.kind);
    Ok(match api::find(&what, objects.get(name)).await {
        // The rights of `std/preflight` in kup 0.2.0 only allow a list.
        Err(failure) if !failure.is_busy() => {
            let all = api::list(&what, &objects, ListParams::default()).await.map_err(|_| failure)?;
            all.into_iter().find(|object| api::name(&object.metadata) == name)
        }
        found => found?.filter(|object| api::name(&object.metadata) == name),
    })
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
) -> Option<Spared> {
    let Some(pods) = pods else { return Some(Spared::Removed) };
    // kube-proxy must not be newer than the API servers.
    if name == PROXY {
        return None;
    }

    let now = api::tag(image(name, pods)?)?.to_string();
    let then = api::tag(&registry::of_addon(cluster, name, to)?)?.to_string();
    let is_newer = !numbers(&then).is_empty() && numbers(&now) > numbers(&then);
    is_newer.then_some(Spared::Newer { now, then })
}

/// Adds the options with which the kubeadm of a version leaves these add-ons as they are.
pub(crate) async fn spare(kube: &kube::Client, to: &Version, options: &mut Options) -> Result<()> {
    let can_skip = options::can_skip_addons(to.minor());
    let Some(cluster) = CLUSTER.find(kube).await? else { return Ok(()) };

    let names: &[&str] = if can_skip { &[PROXY, DNS] } else { &[DNS] };
    for &name in names {
        let pods = match pods_of(kube, name).await {
            // A role from kup 0.4.0 can lack this right.
            Err(failure) if name == DNS && failure.class == Class::Final => {
                warn_in_step(format!("kubeadm may overwrite a customized CoreDNS: {failure}"));
                continue;
            }
            pods => pods?,
        };
        let why = spared(name, pods.as_ref(), &cluster.value, to);
        let phase = format!("addon/{name}");
        if can_skip && why.is_some() {
            options.skip(&phase);
        }

        let is_left_alone =
            why == Some(Spared::Removed) || options.skips(&phase) || cluster.value["dns"]["disabled"] == true;
        if name == DNS && is_left_alone {
            DNS_CHECKS.into_iter().for_each(|check| options.ignore(check));
        }
    }
    Ok(())
}

/// Returns the image of an add-on, if kubeadm would take it from another repository.
pub(crate) fn foreign_image<'a>(
    name: &str,
    pods: &'a PodTemplateSpec,
    cluster: &Json,
    to: &Version,
) -> Option<&'a str> {
    let now = image(name, pods)?;
    let then = registry::of_addon(cluster, name, to)?;
    (api::without_tag(now) != api::without_tag(&then)).then_some(now)
}

fn image<'a>(name: &str, pods: &'a PodTemplateSpec) -> Option<&'a str> {
    pods.spec.as_ref()?.containers.iter().find(|container| container.name == name)?.image.as_deref()
}

/// Returns the names of the settings in the pods of an add-on that kubeadm would remove or change. `target` is its name
/// in a folder of patches.
pub(crate) fn lost(name: &str, target: &str, pods: &PodTemplateSpec, patches: &Patches) -> Vec<String> {
    let Some(mut new) = TEMPLATES.iter().find(|one| one["metadata"]["name"] == name).cloned() else {
        return Vec::new();
    };
    // The templates are not complete. If a patch does not fit them, its effect is unknown.
    let Ok(()) = patches.apply(target, &mut new) else { return Vec::new() };
    // With `from_value`, the compiler would build a second parser for all types of a pod.
    let Ok(new) = serde_json::from_str(&new["spec"]["template"].to_string()) else { return Vec::new() };
    let then = settings(name, &new);
    let is_lost = |(setting, value): &(String, String)| match then.get(setting) {
        // The templates have no volumes.
        Some(new) => new != value && !setting.starts_with(&expected_pod::mount("")),
        // `kubectl rollout restart` sets the first one. kubeadm copies the others from its environment.
        None => !setting.ends_with("/restartedAt") && !setting.to_lowercase().ends_with("_proxy"),
    };
    settings(name, pods).into_iter().filter(is_lost).map(|(setting, _)| setting).collect()
}

/// The type of the API gives all fields the same order. Values that have the same meaning get the same spelling.
fn settings(name: &str, pods: &PodTemplateSpec) -> PodFlags {
    let mut all = expected_pod::settings(name, &serde_json::to_value(pods).unwrap_or_default());
    all.values_mut().for_each(|value| {
        *value = value.replace("\"apiVersion\":\"v1\",", "").replace("[\"all\"]", "[\"ALL\"]")
    });
    all
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::document::merge;

    fn changed(at: usize, container: Json, pod: Json) -> Vec<String> {
        let mut pods = TEMPLATES[at]["spec"]["template"].clone();
        merge(&mut pods["spec"]["containers"][0], &container);
        merge(&mut pods, &pod);
        let name = TEMPLATES[at]["metadata"]["name"].as_str().unwrap();
        lost(name, "", &serde_json::from_value(pods).unwrap(), &Patches::default())
    }

    #[test]
    fn what_kubeadm_and_the_api_add_is_not_a_change() {
        let container = json!({ "image": "a", "terminationMessagePolicy": "File", "env": [{ "name": "NO_PROXY", "value": "a" }] });
        let pod = json!({
            "metadata": { "annotations": { "kubectl.kubernetes.io/restartedAt": "now" } },
            "spec": { "dnsPolicy": "ClusterFirst", "securityContext": {}, "volumes": [{ "name": "kube-proxy", "configMap": {} }] },
        });
        assert_eq!(changed(0, container, pod), [""; 0]);
        assert_eq!(changed(1, json!({}), json!({})), [""; 0]);
    }

    #[test]
    fn spares_only_a_coredns_that_is_newer_than_that_of_kubeadm() {
        let to: Version = "v1.36.8".parse().unwrap();
        let judge = |image: &str, cluster: Json| {
            let pods = json!({ "spec": { "containers": [{ "name": DNS, "image": image }] } });
            let pods: PodTemplateSpec = serde_json::from_value(pods).unwrap();
            (
                spared(DNS, Some(&pods), &cluster, &to).is_some(),
                foreign_image(DNS, &pods, &cluster, &to).is_some(),
            )
        };
        let usual = |tag: &str| format!("registry.k8s.io/coredns/coredns:{tag}");
        assert_eq!(judge(&usual("v1.13.1"), json!({})), (false, false));
        assert_eq!(judge(&usual("v1.14.2"), json!({})), (false, false));
        assert_eq!(judge(&usual("v1.14.10"), json!({})), (true, false));
        assert_eq!(judge(&usual("v1.14.6"), json!({ "dns": { "imageTag": "v1.14.6" } })), (false, false));
        assert_eq!(judge("own.example/coredns:1.13.1", json!({})), (false, true));
        assert_eq!(
            judge("own.example/coredns:1.13.1", json!({ "imageRepository": "own.example" })),
            (false, false)
        );
    }

    #[test]
    fn names_changed_settings() {
        let selector = json!({ "spec": { "nodeSelector": { "pool": "a" } } });
        assert_eq!(changed(0, json!({ "args": ["--v=4"] }), selector), ["--v", "nodeSelector"]);
        let memory = json!({ "resources": { "limits": { "memory": "1Gi" } } });
        assert_eq!(changed(1, memory, json!({})), ["resources.limits.memory"]);
    }
}
