//! Finds the workload of a pod from the pod alone. The run, the forecast, the checks and `kup capture` all ask here.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::ObjectMeta;

use crate::api;

/// The annotation of a pod that kup has taken out of its ReplicaSet, with the name of the ReplicaSet.
pub(crate) const REPLACED: &str = "kup.dev/replaced";

/// The labels with the hash in the name of a ReplicaSet, each with the API version and the kind of the owner of such sets.
const OWNERS_OF_SETS: [(&str, &str, &str); 2] = [
    ("pod-template-hash", "apps/v1", "Deployment"),
    ("rollouts-pod-template-hash", "argoproj.io/v1alpha1", "Rollout"),
];

/// The minutes since 1970 with which a CronJob ends the names of its Jobs: `getJobName` in `pkg/controller/cronjob`. These are
/// the years from 2017 to 2084, so a date such as `20261229` is not among them.
const SCHEDULED_MINUTES: Range<u64> = 25_000_000..60_000_000;

/// The parts of a pod that show its workload.
#[derive(Clone, Copy, Default)]
pub(crate) struct PodIdentity<'p> {
    pub(crate) namespace: &'p str,
    pub(crate) name: &'p str,
    pub(crate) generate_name: Option<&'p str>,
    /// `None` for a static pod, although its node owns it.
    pub(crate) controller: Option<&'p OwnerReference>,
    pub(crate) labels: Option<&'p BTreeMap<String, String>>,
    /// The value of its annotation [`REPLACED`].
    pub(crate) replaced: Option<&'p str>,
}

/// The object that controls a pod, or the pod itself. A ReplicaSet counts as its Deployment. It is shown as
/// `NAMESPACE/KIND/NAME`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Workload<'p> {
    /// The namespace of the object.
    pub namespace: &'p str,
    /// The API version of the object.
    pub api_version: &'p str,
    /// The kind of the object.
    pub kind: &'p str,
    /// The name of the object.
    pub name: &'p str,
    /// The name that it shares with the objects before and after it: that of its CronJob, or its `generateName`.
    pub stable_name: &'p str,
}

impl<'p> Workload<'p> {
    /// Returns the workload of the pod with these metadata.
    pub fn of(pod: &'p ObjectMeta) -> Workload<'p> {
        let is_static = api::annotation(pod, api::MIRROR).is_some();
        Workload::new(PodIdentity {
            namespace: api::namespace(pod),
            name: api::name(pod),
            generate_name: pod.generate_name.as_deref(),
            controller: if is_static { None } else { api::controller(pod) },
            labels: pod.labels.as_ref(),
            replaced: api::annotation(pod, REPLACED),
        })
    }

    /// Returns the workload of a pod of which kup has read only some parts.
    pub(crate) fn new(pod: PodIdentity<'p>) -> Workload<'p> {
        let namespace = pod.namespace;
        let named = |api_version: &'p str, kind: &'p str, name: &'p str| Workload {
            namespace,
            api_version,
            kind,
            name,
            stable_name: name,
        };

        if let Some((deployment, _)) = pod.replaced.and_then(|set| set.rsplit_once('-')) {
            return named("apps/v1", "Deployment", deployment);
        }
        let Some(owner) = pod.controller else {
            let prefix = pod.generate_name.unwrap_or_default().trim_end_matches('-');
            let stable_name = if prefix.is_empty() { pod.name } else { prefix };
            return Workload { stable_name, ..named("v1", "Pod", pod.name) };
        };

        for (label, api_version, kind) in OWNERS_OF_SETS {
            if owner.kind == "ReplicaSet"
                && let Some(hash) = pod.labels.and_then(|labels| labels.get(label))
                && let Some(prefix) = owner.name.strip_suffix(hash.as_str())
                && let Some(name) = prefix.strip_suffix('-')
            {
                return named(api_version, kind, name);
            }
        }

        let mut workload = named(&owner.api_version, &owner.kind, &owner.name);
        if owner.kind == "Job"
            && let Some((cron_job, minutes)) = owner.name.rsplit_once('-')
            && minutes.parse::<u64>().is_ok_and(|minutes| SCHEDULED_MINUTES.contains(&minutes))
        {
            workload.stable_name = cron_job;
        }
        workload
    }

    /// Returns its name in a plan, `NAMESPACE/NAME`. It stays the same while pods and Jobs come and go.
    pub fn name_in_plan(&self) -> String {
        format!("{}/{}", self.namespace, self.stable_name)
    }
}

/// Returns the namespace in the name of a workload.
pub(crate) fn namespace_of(workload: &str) -> &str {
    workload.split('/').next().unwrap_or_default()
}

impl fmt::Display for Workload<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.namespace, self.kind, self.name)
    }
}

/// Returns whether the pods of a kind of workload are interchangeable. Those of other kinds often need a majority.
pub(crate) fn has_equal_pods(kind: &str) -> bool {
    matches!(kind, "Deployment" | "ReplicaSet" | "ReplicationController" | "Rollout")
}

/// Returns whether the pods of a kind of owner run to an end. The restart policy alone does not show this: Longhorn and KubeVirt
/// restart their pods themselves. `Pod` stands for a pod without an owner, and for the executors of Spark.
pub(crate) fn is_known_to_end(kind: &str) -> bool {
    // The names cover the Jobs of Kubeflow and Volcano, and the TaskRun of Tekton.
    kind.ends_with("Job")
        || kind.ends_with("Run")
        || matches!(kind, "Pod" | "Workflow" | "SparkApplication" | "EphemeralRunner")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;

    /// Returns the stable name and the workload of a pod with a controller, unless `kind` is empty.
    fn names(kind: &str, owner: &str, mut pod: Json) -> String {
        pod["namespace"] = json!("shop");
        pod["name"] = json!("pod-x7k2p");
        if !kind.is_empty() {
            pod["ownerReferences"] =
                json!([{ "apiVersion": "v1", "kind": kind, "name": owner, "uid": "u", "controller": true }]);
        }

        let pod: ObjectMeta = serde_json::from_value(pod).unwrap();
        let workload = Workload::of(&pod);
        format!("{workload} {}", workload.name_in_plan())
    }

    #[test]
    fn all_revisions_of_a_workload_have_its_name() {
        let web = "shop/Deployment/web shop/web";
        assert_eq!(names("ReplicaSet", "web-5d", json!({ "labels": { "pod-template-hash": "5d" } })), web);
        assert_eq!(names("", "", json!({ "annotations": { REPLACED: "web-77" } })), web);

        let of_argo = json!({ "labels": { "rollouts-pod-template-hash": "5d" } });
        assert_eq!(names("ReplicaSet", "web-5d", of_argo), "shop/Rollout/web shop/web");
        assert_eq!(names("ReplicaSet", "web-5d", json!({})), "shop/ReplicaSet/web-5d shop/web-5d");
    }

    #[test]
    fn jobs_and_pods_that_follow_each_other_are_one_workload() {
        assert_eq!(names("Job", "sum-29975302", json!({})), "shop/Job/sum-29975302 shop/sum");
        assert_eq!(names("Job", "sum-20261229", json!({})), "shop/Job/sum-20261229 shop/sum-20261229");
        assert_eq!(names("", "", json!({ "generateName": "pod-" })), "shop/Pod/pod-x7k2p shop/pod");
        assert_eq!(names("", "", json!({})), "shop/Pod/pod-x7k2p shop/pod-x7k2p");
    }

    #[test]
    fn a_static_pod_is_its_own_workload() {
        let mirror = json!({ "annotations": { api::MIRROR: "hash" } });
        assert_eq!(names("Node", "cp1", mirror), "shop/Pod/pod-x7k2p shop/pod-x7k2p");
    }
}
