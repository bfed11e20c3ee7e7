//! Finds what people have changed in the pods of kube-proxy and CoreDNS. An upgrade replaces both with the templates of
//! kubeadm. It only keeps their ConfigMaps and the number of replicas.

use std::sync::LazyLock;

use k8s_openapi::api::core::v1::PodTemplateSpec;

use crate::kubeadm::expected_pod::{self, Settings};
use crate::kubeadm::patches::Patches;
use crate::verb::*;

/// The file is part of the binary, and a test reads it.
static TEMPLATES: LazyLock<Vec<Json>> =
    LazyLock::new(|| document::documents(include_str!("addons.yaml")).expect("the templates are YAML"));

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
fn settings(name: &str, pods: &PodTemplateSpec) -> Settings {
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
    fn names_changed_settings() {
        let selector = json!({ "spec": { "nodeSelector": { "pool": "a" } } });
        assert_eq!(changed(0, json!({ "args": ["--v=4"] }), selector), ["--v", "nodeSelector"]);
        let memory = json!({ "resources": { "limits": { "memory": "1Gi" } } });
        assert_eq!(changed(1, memory, json!({})), ["resources.limits.memory"]);
    }
}
