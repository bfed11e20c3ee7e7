//! The configuration that kubeadm stores in the cluster, and which version of it each node uses. A
//! change applies to the ConfigMap immediately, but to the nodes only one by one.
//!
//! ```text
//! ConfigMap   data: the current configuration    annotation: the configuration that the nodes used before kup changed it
//! node        /var/lib/kup/reflects-MAP: the configuration that the node uses since kup changed it
//! ```
//! A node without this file uses the configuration in the annotation. Without an annotation, kup has never changed the
//! configuration, and the nodes use the current one.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use dsl::value::Version;
use engine::problem::Failure;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, Patch, PatchParams};
use serde_json::{Value as Json, json};

use crate::api;
use crate::document::{self, merge};
use crate::host::{FOLDER, Host, hash};
use crate::verb::Result;

/// The annotation with the configuration that the nodes used before kup changed it.
pub(crate) const REFLECTED: &str = "kup.dev/reflected";

/// The annotation with the run that keeps a way back open.
const ROLLBACK_WINDOW: &str = "kup.dev/way-back";

/// A configuration that kubeadm stores in the cluster.
#[derive(Debug)]
pub(crate) struct ConfigurationKind {
    /// The kind of the document.
    pub(crate) name: &'static str,
    /// The name of its ConfigMap.
    pub(crate) map: &'static str,
    /// The key in the ConfigMap.
    key: &'static str,
}

/// The configuration of the control plane.
pub(crate) const CLUSTER: ConfigurationKind =
    ConfigurationKind { name: "ClusterConfiguration", map: "kubeadm-config", key: "ClusterConfiguration" };

/// The configuration of the kubelets.
pub(crate) const KUBELET: ConfigurationKind =
    ConfigurationKind { name: "KubeletConfiguration", map: "kubelet-config", key: "kubelet" };

/// A configuration as it is stored in the cluster.
pub(crate) struct StoredConfiguration {
    /// The YAML text, as kubeadm or a user wrote it.
    pub(crate) text: String,
    /// The parsed document.
    pub(crate) value: Json,
    /// The configuration that the nodes used before kup changed it; `None` if kup never changed it.
    pub(crate) annotation: Option<String>,
    /// The run that keeps a way back open, if there is one.
    pub(crate) rollback_window: Option<String>,
}

/// Identifies the content of a configuration by two hashes. The local etcd has a separate hash,
/// because its static pod is updated separately.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConfigurationHash {
    /// The hash of everything except `etcd.local`.
    pub(crate) most: String,
    /// The hash of `etcd.local` in a ClusterConfiguration.
    pub(crate) etcd: String,
}

/// Fails if the cluster was not created by kubeadm. This blocks a plan, because no step can change it.
pub(crate) async fn refuse_other_clusters(kube: &kube::Client) -> Result<()> {
    CLUSTER.find(kube).await?.map(drop).ok_or_else(|| CLUSTER.missing().for_certain())
}

impl ConfigurationKind {
    /// Reads the configuration from the cluster. Fails if the ConfigMap does not exist.
    pub(crate) async fn read(&self, kube: &kube::Client) -> Result<StoredConfiguration> {
        self.find(kube).await?.ok_or_else(|| self.missing())
    }

    fn missing(&self) -> Failure {
        Failure::last(format!("ConfigMap kube-system/{} not found", self.map))
            .with_hint("this cluster was not created by kubeadm, or the object was removed")
    }

    /// Reads the configuration from the cluster, or returns `None` if the ConfigMap does not exist.
    pub(crate) async fn find(&self, kube: &kube::Client) -> Result<Option<StoredConfiguration>> {
        let what = format!("read ConfigMap {}", self.map);
        let Some(map) = api::find(&what, self.maps(kube).get(self.map)).await? else { return Ok(None) };
        let annotated = |key: &str| api::annotation(&map.metadata, key).map(str::to_string);
        let annotation = annotated(REFLECTED);
        let rollback_window = annotated(ROLLBACK_WINDOW);
        let text = map.data.unwrap_or_default().remove(self.key).unwrap_or_default();
        let documents = document::configuration(&text).unwrap_or_default();
        let Some(value) = documents.into_iter().find(|document| document["kind"] == self.name) else {
            let text = format!("ConfigMap kube-system/{} contains no {}", self.map, self.name);
            let hint = format!("check `kubectl -n kube-system get configmap {} -o yaml`", self.map);
            return Err(Failure::last(text).with_hint(hint));
        };
        Ok(Some(StoredConfiguration { text, value: Json::clone(&value), annotation, rollback_window }))
    }

    /// Replaces the configuration and the annotation, but nothing else in the ConfigMap.
    pub(crate) async fn write(
        &self,
        kube: &kube::Client,
        text: &str,
        annotation: Option<&str>,
    ) -> Result<()> {
        let metadata = json!({ "annotations": { REFLECTED: annotation } });
        self.patch(kube, json!({ "metadata": metadata, "data": { self.key: text } })).await
    }

    /// Records which run keeps a way back open, or that there is none.
    pub(crate) async fn set_rollback_window(&self, kube: &kube::Client, run: Option<&str>) -> Result<()> {
        self.patch(kube, json!({ "metadata": { "annotations": { ROLLBACK_WINDOW: run } } })).await
    }

    async fn patch(&self, kube: &kube::Client, patch: Json) -> Result<()> {
        let params = PatchParams { field_manager: Some("kup".to_string()), ..PatchParams::default() };
        let what = format!("change ConfigMap {}", self.map);
        api::call(&what, self.maps(kube).patch(self.map, &params, &Patch::Merge(&patch))).await.map(drop)
    }

    fn maps(&self, kube: &kube::Client) -> Api<ConfigMap> {
        Api::namespaced(kube.clone(), api::SYSTEM)
    }

    fn mark(&self) -> String {
        format!("{FOLDER}/reflects-{}", self.map)
    }

    /// Returns the mark of a node: the configuration that the node uses.
    pub(crate) async fn marked(&self, host: &Host) -> Result<Option<String>> {
        host.read(&self.mark()).await
    }

    /// Sets or removes the mark of a node.
    pub(crate) async fn set_mark(&self, host: &Host, mark: Option<&str>) -> Result<()> {
        match mark {
            Some(mark) => host.write_private(&self.mark(), mark).await,
            None => host.change(&["rm", "-f", &self.mark()]).await,
        }
    }
}

impl StoredConfiguration {
    /// Returns the version of Kubernetes in a ClusterConfiguration.
    pub(crate) fn version(&self) -> Option<Version> {
        self.value["kubernetesVersion"].as_str()?.parse().ok()
    }

    /// Returns the hashes of this configuration.
    pub(crate) fn reflection(&self) -> ConfigurationHash {
        let mut most = self.value.clone();
        let etcd = most.get_mut("etcd").and_then(Json::as_object_mut).and_then(|etcd| etcd.remove("local"));
        let etcd = etcd.unwrap_or(Json::Null);
        if let Some(most) = most.as_object_mut() {
            // Only an upgrade changes the version, and it writes the manifests itself.
            most.remove("kubernetesVersion");
        }
        ConfigurationHash { most: hash(&most), etcd: hash(&etcd) }
    }

    /// Returns the configuration that a node with this mark uses.
    pub(crate) fn reflected_by(&self, mark: Option<&str>) -> ConfigurationHash {
        let read = |text: &str| {
            let (most, etcd) = text.trim().split_once(' ')?;
            Some(ConfigurationHash { most: most.to_string(), etcd: etcd.to_string() })
        };
        let known = mark.and_then(read).or_else(|| self.annotation.as_deref().and_then(read));
        known.unwrap_or_else(|| self.reflection())
    }
}

impl fmt::Display for ConfigurationHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.most, self.etcd)
    }
}

/// Returns a hash of a document that does not depend on the order of its keys.
fn hash(value: &Json) -> String {
    hash::of(canonical(value))[..32].to_string()
}

/// Writes a document with sorted keys, and without separators. The marks on nodes depend on this form.
fn canonical(value: &Json) -> String {
    match value {
        Json::Object(map) => {
            let sorted: BTreeMap<&String, &Json> = map.iter().collect();
            let fields = sorted.into_iter().map(|(key, value)| json!(key).to_string() + &canonical(value));
            format!("{{{}}}", fields.collect::<String>())
        }
        Json::Array(items) => format!("[{}]", items.iter().map(canonical).collect::<String>()),
        plain => plain.to_string(),
    }
}

/// Sets or removes a flag in a part of a ClusterConfiguration, such as `apiServer`.
pub(crate) fn set_flag(cluster: &mut Json, part: &str, name: &str, value: Option<&str>) {
    // `extraArgs` is a list since v1beta4, and a map before.
    let args = if cluster["apiVersion"] == "kubeadm.k8s.io/v1beta3" {
        json!({ name: value })
    } else {
        let mut list = cluster[part]["extraArgs"].as_array().cloned().unwrap_or_default();
        list.retain(|arg| arg["name"] != name);
        list.extend(value.map(|value| json!({ "name": name, "value": value })));
        if list.is_empty() { Json::Null } else { Json::Array(list) }
    };
    merge(cluster, &json!({ part: { "extraArgs": args } }));
}

/// Returns the paths at which two documents differ. Lists are compared as a whole.
pub(crate) fn differences(one: &Json, other: &Json) -> Vec<String> {
    differences_below("", one, other)
}

fn differences_below(path: &str, one: &Json, other: &Json) -> Vec<String> {
    let (Json::Object(a), Json::Object(b)) = (one, other) else {
        return if one == other { Vec::new() } else { vec![path.to_string()] };
    };
    let mut found = Vec::new();
    for key in a.keys().chain(b.keys()).collect::<BTreeSet<_>>() {
        let inner = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
        // kubeadm treats a missing value and an empty object in the same way.
        let missing = if one[key].is_object() || other[key].is_object() { json!({}) } else { Json::Null };
        let (left, right) = (a.get(key).unwrap_or(&missing), b.get(key).unwrap_or(&missing));
        found.extend(differences_below(&inner, left, right));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::components::yaml::yaml;

    const TEXT: &str = "apiServer:\n  extraArgs:\n  - name: audit-log-path\n    value: /var/log/audit.log\n  - name: v\n    value: \"2\"\n\
        etcd:\n  local:\n    dataDir: /var/lib/etcd\nkind: ClusterConfiguration\nkubernetesVersion: v1.33.4\nscheduler: {}\n";

    fn kept(text: &str) -> StoredConfiguration {
        let value = document::documents(text).unwrap().remove(0);
        StoredConfiguration { text: text.to_string(), value, annotation: None, rollback_window: None }
    }

    #[test]
    fn written_yaml_is_read_back_unchanged() {
        assert_eq!(yaml(&kept(TEXT).value), TEXT);
        let odd = json!({ "a": ["1", 2, true, null, "true", "x: y", ""], "b": [], "c d": { "e": {} }, "f": [["g"]] });
        assert_eq!(document::documents(&yaml(&odd)).unwrap(), [odd]);
    }

    #[test]
    fn merge_keeps_other_fields_and_null_removes_a_field() {
        let mut value = json!({ "a": { "b": 1, "c": 2 }, "d": [1, 2] });
        let before = value.clone();
        merge(&mut value, &json!({ "a": { "b": null, "e": 3 }, "d": [4] }));
        assert_eq!(value, json!({ "a": { "c": 2, "e": 3 }, "d": [4] }));
        assert_eq!(differences(&before, &value), ["a.b", "a.e", "d"]);
        assert_eq!(differences(&json!({ "a": {} }), &json!({})), [""; 0]);
    }

    #[test]
    fn the_version_does_not_count_and_etcd_has_a_separate_hash() {
        let now = kept(TEXT).reflection();
        assert_eq!(kept(&TEXT.replace("v1.33.4", "v1.34.2")).reflection(), now);
        let etcd = kept(&TEXT.replace("/var/lib/etcd", "/data/etcd")).reflection();
        assert!(etcd.most == now.most && etcd.etcd != now.etcd);
        let flag = kept(&TEXT.replace("audit.log", "other.log")).reflection();
        assert!(flag.most != now.most && flag.etcd == now.etcd);
    }

    #[test]
    fn uses_the_mark_then_the_annotation_then_the_current_configuration() {
        let mut kept = kept(TEXT);
        assert_eq!(kept.reflected_by(None), kept.reflection());
        kept.annotation = Some("a b".to_string());
        assert_eq!(kept.reflected_by(None).to_string(), "a b");
        assert_eq!(kept.reflected_by(Some("c d\n")).to_string(), "c d");
    }
}
