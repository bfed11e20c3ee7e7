//! The pods of a node that is drained, and the DaemonSets. kup lists them often, so it reads only what a drain needs.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{Pod, Toleration, Volume, VolumeMount};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{OwnerReference, Time};
use kube::api::ListParams;

use super::contents::Contents;
use super::eviction::Target;
use super::kubevirt::Migration;
use crate::scheduling::cordon::UNSCHEDULABLE;
use crate::scheduling::{budget_operators, is_about};
use crate::verb::*;
use crate::workload::PodIdentity;
use crate::workload::REPLACED;

thread_local! {
    static PODS: api::Last<DrainedPod> = RefCell::default();
    static DAEMON_SETS: api::Last<Named> = RefCell::default();
}

/// A pod of a node that is drained.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(from = "Object")]
pub(crate) struct DrainedPod {
    pub(crate) target: Target,
    pub(super) labels: BTreeMap<String, String>,
    /// Its controller.
    pub(crate) owner: Option<OwnerReference>,
    /// Whether it is the mirror of a static pod.
    pub(crate) is_static: bool,
    /// Whether all its containers have ended.
    pub(crate) is_finished: bool,
    /// When it must have ended, if it is being deleted.
    pub(crate) end: Option<Time>,
    pub(crate) finalizers: Vec<String>,
    pub(crate) volumes: Vec<Volume>,
    /// Its own grace period in seconds.
    pub(crate) grace: Option<i64>,
    /// The ReplicaSet that kup has taken it out of, so that a new pod starts first.
    pub(crate) replaced: Option<String>,
    /// Whether its operator keeps only temporary files in its emptyDirs.
    pub(crate) has_only_scratch: bool,
    /// What an eviction does to its virtual machine, unless it shuts the machine down. The pod itself does not show this.
    pub(crate) migration: Option<Migration>,
    /// Whether it runs a virtual machine that its eviction shuts down.
    pub(super) is_shut_down: bool,
    /// Whether it can run on a cordoned node. It can come back after each eviction.
    pub(crate) tolerates_cordon: bool,
    pub(crate) contents: Contents,
}

/// Lists the pods of a node.
pub(crate) async fn pods_on(
    kube: &kube::Client,
    node: &str,
    source: api::Source,
) -> Result<Arc<Vec<DrainedPod>>> {
    api::list_pods(kube, node, source, &PODS).await
}

/// Returns the `namespace/name` of all DaemonSets.
pub(crate) async fn daemon_sets(kube: &kube::Client) -> Result<BTreeSet<String>> {
    let params = ListParams::default().limit(api::PAGE);
    let sets =
        api::list_again::<DaemonSet, _>("list the DaemonSets", kube, None, params, &DAEMON_SETS).await?;
    Ok(sets.iter().map(|set| format!("{}/{}", set.metadata.namespace, set.metadata.name)).collect())
}

#[derive(Clone, Deserialize)]
struct Named {
    metadata: Name,
}

#[derive(Clone, Deserialize)]
struct Name {
    namespace: String,
    name: String,
}

impl From<&Pod> for DrainedPod {
    fn from(pod: &Pod) -> DrainedPod {
        let meta = &pod.metadata;
        let spec = pod.spec.as_ref();
        let identity = PodIdentity {
            namespace: meta.namespace.as_deref().unwrap_or_default(),
            name: meta.name.as_deref().unwrap_or_default(),
            generate_name: meta.generate_name.as_deref(),
            controller: api::controller(meta),
            labels: meta.labels.as_ref(),
            replaced: api::annotation(meta, REPLACED),
        };
        let containers = spec.into_iter().flat_map(|spec| &spec.containers);
        let contents = Contents::new(
            identity,
            meta.creation_timestamp.as_ref(),
            spec.and_then(|spec| spec.restart_policy.as_deref()),
            spec.and_then(|spec| spec.volumes.as_deref()).unwrap_or_default(),
            containers.flat_map(|container| container.volume_mounts.iter().flatten()),
        );

        DrainedPod {
            contents,
            target: Target {
                namespace: meta.namespace.clone().unwrap_or_default(),
                name: meta.name.clone().unwrap_or_default(),
                uid: meta.uid.clone().unwrap_or_default(),
            },
            labels: meta.labels.clone().unwrap_or_default(),
            owner: api::controller(meta).cloned(),
            is_static: api::is_static(pod),
            is_finished: api::is_finished(pod),
            end: meta.deletion_timestamp.clone(),
            finalizers: meta.finalizers.clone().unwrap_or_default(),
            volumes: spec.and_then(|spec| spec.volumes.clone()).unwrap_or_default(),
            grace: spec.and_then(|spec| spec.termination_grace_period_seconds),
            replaced: api::annotation(meta, REPLACED).map(str::to_string),
            has_only_scratch: api::controller(meta).is_some_and(budget_operators::has_only_scratch),
            migration: None,
            is_shut_down: false,
            tolerates_cordon: tolerates_cordon(spec.and_then(|spec| spec.tolerations.as_deref())),
        }
    }
}

fn tolerates_cordon(tolerations: Option<&[Toleration]>) -> bool {
    tolerations.into_iter().flatten().any(|toleration| is_about(toleration, UNSCHEDULABLE, "NoSchedule"))
}

/// The parts of a Pod object that a drain needs.
#[derive(Deserialize)]
struct Object {
    metadata: Metadata,
    spec: Option<Spec>,
    status: Option<Status>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    namespace: Option<String>,
    name: Option<String>,
    generate_name: Option<String>,
    uid: Option<String>,
    labels: Option<BTreeMap<String, String>>,
    creation_timestamp: Option<Time>,
    owner_references: Option<Vec<OwnerReference>>,
    annotations: Option<BTreeMap<String, String>>,
    deletion_timestamp: Option<Time>,
    finalizers: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    volumes: Option<Vec<Volume>>,
    termination_grace_period_seconds: Option<i64>,
    tolerations: Option<Vec<Toleration>>,
    restart_policy: Option<String>,
    containers: Option<Vec<Container>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Container {
    volume_mounts: Option<Vec<VolumeMount>>,
}

#[derive(Deserialize)]
struct Status {
    phase: Option<String>,
}

impl From<Object> for DrainedPod {
    fn from(Object { metadata, spec, status }: Object) -> DrainedPod {
        let spec = spec.unwrap_or_default();
        let mut annotations = metadata.annotations.unwrap_or_default();
        let owner = metadata.owner_references.into_iter().flatten().find(api::is_controller);
        let identity = PodIdentity {
            namespace: metadata.namespace.as_deref().unwrap_or_default(),
            name: metadata.name.as_deref().unwrap_or_default(),
            generate_name: metadata.generate_name.as_deref(),
            controller: owner.as_ref(),
            labels: metadata.labels.as_ref(),
            replaced: annotations.get(REPLACED).map(String::as_str),
        };
        let containers = spec.containers.iter().flatten();
        let contents = Contents::new(
            identity,
            metadata.creation_timestamp.as_ref(),
            spec.restart_policy.as_deref(),
            spec.volumes.as_deref().unwrap_or_default(),
            containers.flat_map(|container| container.volume_mounts.iter().flatten()),
        );

        DrainedPod {
            contents,
            target: Target {
                namespace: metadata.namespace.unwrap_or_default(),
                name: metadata.name.unwrap_or_default(),
                uid: metadata.uid.unwrap_or_default(),
            },
            labels: metadata.labels.unwrap_or_default(),
            has_only_scratch: owner.as_ref().is_some_and(budget_operators::has_only_scratch),
            owner,
            is_static: annotations.contains_key(api::MIRROR),
            replaced: annotations.remove(REPLACED),
            migration: None,
            is_shut_down: false,
            tolerates_cordon: tolerates_cordon(spec.tolerations.as_deref()),
            is_finished: api::has_ended(status.and_then(|status| status.phase).as_deref()),
            end: metadata.deletion_timestamp,
            finalizers: metadata.finalizers.unwrap_or_default(),
            volumes: spec.volumes.unwrap_or_default(),
            grace: spec.termination_grace_period_seconds,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_same_from_an_answer_and_from_a_whole_pod() {
        let owner = |kind: &str, controls: bool| json!({ "apiVersion": "apps/v1", "kind": kind, "name": "db", "uid": "u", "controller": controls });
        let full = json!({
            "metadata": {
                "namespace": "shop", "name": "db-1", "uid": "uid-1", "labels": { "app": "db" },
                "ownerReferences": [owner("Backup", false), owner("StatefulSet", true)],
                "annotations": { "kubernetes.io/config.mirror": "hash" },
                "deletionTimestamp": "2026-11-21T12:00:00Z", "finalizers": ["example.com/hold"],
            },
            "spec": {
                "nodeName": "w1", "containers": [{ "name": "db", "volumeMounts": [{ "name": "tmp", "mountPath": "/tmp" }] }], "terminationGracePeriodSeconds": 60,
                "volumes": [{ "name": "tmp", "emptyDir": {} }],
            },
            "status": { "phase": "Succeeded", "conditions": [] },
        });
        let empty = json!({ "metadata": {}, "spec": null });
        for object in [full, empty] {
            let whole: Pod = serde_json::from_value(object.clone()).unwrap();
            let read: DrainedPod = serde_json::from_value(object).unwrap();
            assert_eq!(read, DrainedPod::from(&whole));
            if !read.target.name.is_empty() {
                assert_eq!((read.target.to_string().as_str(), read.grace), ("shop/db-1", Some(60)));
                assert!(read.is_static && read.is_finished && read.end.is_some());
                assert_eq!(read.owner.unwrap().kind, "StatefulSet");
                assert!(read.volumes[0].empty_dir.is_some());
                assert_eq!(read.finalizers, ["example.com/hold"]);
            }
        }
    }
}
