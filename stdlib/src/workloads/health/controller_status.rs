//! Deployments, StatefulSets and DaemonSets as their controllers report them.

use std::collections::BTreeMap;

use engine::workloads::ReplicaCount;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, StatefulSet};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::api::{Api, ListParams, ObjectMeta};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};

use crate::api::{self, ResourceKind};
use crate::host::hash;
use crate::verb::Result;
use crate::workloads::annotations;

/// The fields that kup reads of all three kinds.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct Object {
    metadata: ObjectMeta,
    spec: Spec,
    status: Status,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct Spec {
    replicas: Option<u32>,
    selector: LabelSelector,
    template: Template,
    #[serde(rename = "updateStrategy")]
    update_strategy: Json,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct Template {
    metadata: ObjectMeta,
    spec: Option<Box<RawValue>>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    #[serde(alias = "numberReady")]
    ready_replicas: u32,
    #[serde(alias = "updatedNumberScheduled")]
    updated_replicas: u32,
    replicas: u32,
    desired_number_scheduled: u32,
    observed_generation: Option<i64>,
    conditions: Option<Vec<Json>>,
}

/// A workload as it is now.
pub(crate) struct ControllerStatus {
    pub(crate) count: ReplicaCount,
    /// A hash of its UID and generation.
    pub(crate) generation: String,
    /// A hash of its pod template.
    template: String,
    /// Whether all its pods are Ready and have that template.
    pub(crate) is_complete: bool,
    pub(crate) is_daemon_set: bool,
    pub(crate) is_on_delete: bool,
    pub(crate) is_ignored: bool,
    pub(crate) selector: LabelSelector,
    /// Why its controller cannot create pods.
    pub(crate) refusal: Option<String>,
}

/// A workload in the baseline: `READY WANTED GENERATION TEMPLATE`.
pub(crate) struct RecordedWorkload<'f> {
    pub(crate) count: ReplicaCount,
    pub(crate) generation: &'f str,
    pub(crate) template: &'f str,
}

impl<'f> RecordedWorkload<'f> {
    pub(crate) fn read(fact: &'f str) -> RecordedWorkload<'f> {
        let word = |index: usize| fact.split(' ').nth(index).unwrap_or_default();
        let number = |index: usize| word(index).parse::<u32>().unwrap_or(0);
        let count = ReplicaCount { ready: number(0), wanted: number(1), may_stop: false };
        RecordedWorkload { count, generation: word(2), template: word(3) }
    }
}

/// Returns a fact that no rollout excuses. The rollout of a regressed workload is an attempt to repair it, which can fail.
pub(crate) fn without_template(fact: &str) -> String {
    let ReplicaCount { ready, wanted, .. } = RecordedWorkload::read(fact).count;
    format!("{ready} {wanted}")
}

impl ControllerStatus {
    fn new(kind: &str, Object { metadata, spec, status }: Object) -> ControllerStatus {
        let is_daemon_set = kind == "DaemonSet";
        let wanted = if is_daemon_set { status.desired_number_scheduled } else { spec.replicas.unwrap_or(1) };
        let is_updated = status.observed_generation >= metadata.generation
            && status.updated_replicas >= wanted.max(status.replicas);

        let short_hash = |parts: Json| format!("{:.8}", hash::of(parts.to_string()));
        let pod = &spec.template;
        let pod_spec = pod.spec.as_deref().map(RawValue::get);
        let failure =
            status.conditions.iter().flatten().find(|condition| condition["type"] == "ReplicaFailure");
        ControllerStatus {
            count: ReplicaCount { ready: status.ready_replicas, wanted, may_stop: false },
            generation: short_hash(json!([metadata.uid, metadata.generation])),
            template: short_hash(json!([
                metadata.uid,
                pod.metadata.labels,
                pod.metadata.annotations,
                pod_spec
            ])),
            is_complete: is_updated && status.ready_replicas >= wanted,
            is_daemon_set,
            is_on_delete: spec.update_strategy["type"] == "OnDelete",
            is_ignored: annotations::ignores(api::annotation(&metadata, annotations::HEALTH)),
            refusal: failure.and_then(|condition| condition["message"].as_str()).map(str::to_string),
            selector: spec.selector,
        }
    }

    pub(crate) fn fact(&self) -> String {
        format!("{} {} {} {}", self.count.ready, self.count.wanted, self.generation, self.template)
    }

    /// Scaling changes only the generation, and the defaults of a new API server change only the template.
    pub(crate) fn has_new_template(&self, before: &RecordedWorkload<'_>) -> bool {
        !before.template.is_empty()
            && self.generation != before.generation
            && self.template != before.template
    }
}

/// The workloads by `NAMESPACE/KIND/NAME`.
pub(crate) type ControllerStatuses = BTreeMap<String, ControllerStatus>;

/// Lists all three kinds of workloads. Returns `None` if a permission is missing and the list `is_optional`.
pub(crate) async fn list_all(kube: &kube::Client, is_optional: bool) -> Result<Option<ControllerStatuses>> {
    let lists = futures::try_join!(
        list_kind::<Deployment>(kube, "Deployment", is_optional),
        list_kind::<StatefulSet>(kube, "StatefulSet", is_optional),
        list_kind::<DaemonSet>(kube, "DaemonSet", is_optional),
    )?;
    let (Some(deployments), Some(sets), Some(daemons)) = lists else { return Ok(None) };
    Ok(Some(deployments.into_iter().chain(sets).chain(daemons).collect()))
}

/// Returns `None` without the permission, if the kind `is_optional`.
pub(crate) async fn list_kind<K: ResourceKind>(
    kube: &kube::Client,
    kind: &str,
    is_optional: bool,
) -> Result<Option<ControllerStatuses>> {
    let mut all = ControllerStatuses::new();
    let add = |object: Object| {
        if object.metadata.deletion_timestamp.is_none() {
            let name = format!("{}/{kind}/{}", api::namespace(&object.metadata), api::name(&object.metadata));
            all.insert(name, ControllerStatus::new(kind, object));
        }
    };
    let what = format!("list the {kind}s");
    let objects = Api::<K>::all(kube.clone());
    let tolerated: &[u16] = if is_optional { &[403] } else { &[] };
    let is_allowed = api::pages_unless(tolerated, &what, &objects, ListParams::default(), add).await?;
    Ok(if is_allowed { Some(all) } else { None })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn web(generation: u32, replicas: u32, pod: Json) -> ControllerStatus {
        let object = json!({
            "metadata": { "uid": "u", "generation": generation },
            "spec": { "replicas": replicas, "template": { "spec": pod } },
            "status": { "readyReplicas": 2 },
        });
        ControllerStatus::new("Deployment", serde_json::from_str(&object.to_string()).unwrap())
    }

    #[test]
    fn only_an_edited_template_is_a_rollout() {
        let fact = web(1, 3, json!({ "image": "web:1" })).fact();
        let before = RecordedWorkload::read(&fact);
        assert_eq!((before.count.ready, before.count.wanted), (2, 3));

        assert!(web(2, 3, json!({ "image": "web:2" })).has_new_template(&before));
        assert!(
            !web(2, 3, json!({ "image": "web:2" }))
                .has_new_template(&RecordedWorkload::read(&without_template(&fact)))
        );
        assert!(!web(2, 5, json!({ "image": "web:1" })).has_new_template(&before));
        assert!(!web(1, 3, json!({ "image": "web:1", "newDefault": true })).has_new_template(&before));
    }
}
