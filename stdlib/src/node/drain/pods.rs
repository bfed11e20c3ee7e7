//! The pods of a node that is drained, and the DaemonSets. kup lists them often, so it reads only what a drain needs.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{Pod, Toleration, Volume, VolumeMount};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{OwnerReference, Time};
use kube::api::ListParams;
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::evict_request::EvictionTarget;
use super::pod_contents::PodContents;
use crate::api::{self, ListSource, PodObject};
use crate::pod_owner::PodIdentity;
use crate::scheduling::cordon::UNSCHEDULABLE;
use crate::scheduling::{is_about, pdb_operators};
use crate::verb::Result;
use crate::workloads::controller;

thread_local! {
    static PODS: api::LastAnswer<DrainedPod> = RefCell::default();
    static DAEMON_SETS: api::LastAnswer<Named> = RefCell::default();
}

/// A pod of a node that is drained.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct DrainedPod {
    pub(crate) target: EvictionTarget,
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
    pub(crate) migration: Option<VmMigration>,
    /// Whether it runs a virtual machine that its eviction shuts down.
    pub(super) is_shut_down: bool,
    /// Whether it can run on a cordoned node. It can come back after each eviction.
    pub(crate) tolerates_cordon: bool,
    /// Why its Job or its virtual machine would not restart after an eviction. The pod itself does not show this.
    pub(super) lost_for_good: Option<String>,
    /// How often its index has failed, in a Job with `backoffLimitPerIndex`.
    pub(super) index_failures: u64,
    pub(crate) contents: PodContents,
}

/// Lists the pods of a node.
pub(crate) async fn pods_on(
    kube: &kube::Client,
    node: &str,
    source: ListSource,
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

impl<'de> Deserialize<'de> for DrainedPod {
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<DrainedPod, D::Error> {
        DrainedPod::new(PodObject::deserialize(source)?).map_err(D::Error::custom)
    }
}

/// A pod with all its fields, and as a drain sees it. The forecast needs both.
#[derive(Clone)]
pub(crate) struct WholePod(pub(crate) Pod, pub(crate) DrainedPod);

impl<'de> Deserialize<'de> for WholePod {
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<WholePod, D::Error> {
        let text = <&RawValue>::deserialize(source)?.get();
        let whole = serde_json::from_str(text).map_err(D::Error::custom)?;
        Ok(WholePod(whole, serde_json::from_str(text).map_err(D::Error::custom)?))
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Container {
    volume_mounts: Option<Vec<VolumeMount>>,
}

impl DrainedPod {
    fn new(PodObject { metadata, spec, status }: PodObject<'_>) -> serde_json::Result<DrainedPod> {
        let labels: BTreeMap<String, String> = metadata.labels.parse()?;
        let generate_name: Option<String> = metadata.generate_name.parse()?;
        let created: Option<Time> = metadata.creation_timestamp.parse()?;
        let volumes: Vec<Volume> = spec.volumes.parse()?;
        let containers: Vec<Container> = spec.containers.parse()?;
        let tolerations: Vec<Toleration> = spec.tolerations.parse()?;
        let owner = metadata.owner_references.into_iter().flatten().find(api::is_controller);

        let identity = PodIdentity {
            namespace: &metadata.namespace,
            name: &metadata.name,
            generate_name: generate_name.as_deref(),
            controller: owner.as_ref(),
            labels: Some(&labels),
            replaced: metadata.annotations.replaced.as_deref(),
        };
        let mounts = containers.iter().flat_map(|container| container.volume_mounts.iter().flatten());
        let contents =
            PodContents::new(identity, created.as_ref(), spec.restart_policy.as_deref(), &volumes, mounts);

        Ok(DrainedPod {
            contents,
            target: EvictionTarget {
                namespace: metadata.namespace.into_owned(),
                name: metadata.name.into_owned(),
                uid: metadata.uid.into_owned(),
            },
            labels,
            has_only_scratch: owner.as_ref().is_some_and(pdb_operators::has_only_scratch),
            owner,
            is_static: metadata.annotations.mirror.is_some(),
            replaced: metadata.annotations.replaced,
            migration: None,
            is_shut_down: false,
            lost_for_good: None,
            index_failures: metadata
                .annotations
                .index_failures
                .and_then(|text| text.parse().ok())
                .unwrap_or(0),
            tolerates_cordon: tolerations.iter().any(|one| is_about(one, UNSCHEDULABLE, "NoSchedule")),
            is_finished: api::has_ended(status.phase.as_deref()),
            end: metadata.deletion_timestamp,
            finalizers: metadata.finalizers.unwrap_or_default(),
            volumes,
            grace: spec.termination_grace_period_seconds,
        })
    }

    /// Returns the UID of its Job or other controller, or else its own. A later Job can have the same name.
    pub(crate) fn job_uid(&self) -> &str {
        self.owner.as_ref().map_or(&self.target.uid, |owner| &owner.uid)
    }

    /// Returns whether its template sets `nodeName`. Its replacement then bypasses the scheduler, and with it the cordon.
    pub(super) async fn has_fixed_node(&self, kube: &kube::Client) -> Result<bool> {
        let Some(owner) = self.owner.as_ref().filter(|owner| owner.api_version == "apps/v1") else {
            return Ok(false);
        };
        if self.is_finished || self.end.is_some() {
            return Ok(false);
        }
        controller::sets_node_name(kube, &format!("{}/{}/{}", self.target.namespace, owner.kind, owner.name))
            .await
    }

    /// Reads a pod that a test has built.
    #[cfg(test)]
    pub(crate) fn of(pod: &Pod) -> DrainedPod {
        serde_json::from_str(&serde_json::json!(pod).to_string()).unwrap()
    }
}

/// The migration of a KubeVirt VM that an eviction does not shut down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum VmMigration {
    /// It moves to another node while it runs.
    Live,
    /// It must migrate and cannot, so KubeVirt denies each eviction. The text names the machine and the cause.
    Denied(String),
}

/// How long after its grace period a pod counts as stuck.
const SLACK: Duration = Duration::from_secs(10);

/// Returns whether a pod has not ended within its grace period.
pub(super) fn overdue(pod: &DrainedPod, now: Duration) -> bool {
    let end = pod.end.as_ref().map(|end| i128::from(end.0.as_second()));
    end.is_some_and(|end| end + i128::from(SLACK.as_secs()) < i128::from(now.as_secs()))
}

/// Returns the namespace and name of each volume claim of a pod. The claim of a generic ephemeral
/// volume is named after the pod and the volume.
pub(super) fn claims(pod: &DrainedPod) -> Vec<(String, String)> {
    let claim = |volume: &Volume| match (&volume.persistent_volume_claim, &volume.ephemeral) {
        (Some(claim), _) => Some(claim.claim_name.clone()),
        (None, Some(_)) => Some(format!("{}-{}", pod.target.name, volume.name)),
        (None, None) => None,
    };
    pod.volumes.iter().filter_map(claim).map(|name| (pod.target.namespace.clone(), name)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn reads_what_a_drain_needs() {
        let owner = |kind: &str, controls: bool| json!({ "apiVersion": "apps/v1", "kind": kind, "name": "db", "uid": "u", "controller": controls });
        let pod = json!({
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

        let read: DrainedPod = serde_json::from_str(&pod.to_string()).unwrap();
        assert_eq!((read.target.to_string().as_str(), read.grace), ("shop/db-1", Some(60)));
        assert!(read.is_static && read.is_finished && read.end.is_some());
        assert_eq!(read.owner.unwrap().kind, "StatefulSet");
        assert_eq!(read.contents.emptydirs[0].path, "/tmp");
        assert_eq!(read.finalizers, ["example.com/hold"]);
    }

    #[test]
    fn volumes_that_cannot_be_read_are_an_error() {
        assert!(serde_json::from_str::<DrainedPod>(r#"{ "spec": { "volumes": 7 } }"#).is_err());
    }
}
