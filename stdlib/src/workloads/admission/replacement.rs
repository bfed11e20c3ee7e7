//! Builds the pod that a controller would create after an eviction.
//! kubernetes: pkg/controller/controller_utils.go, pkg/controller/statefulset/stateful_set_utils.go.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde_json::{Value as Json, json};

use crate::verb::Result;
use crate::workloads::controller::{self, Controller, ControllerLookup, parts};
use crate::workloads::watch::pod_cache::{DrainRole, PodCache};

pub(super) const REPLICA_SET_USER: &str = "system:serviceaccount:kube-system:replicaset-controller";
const STATEFUL_SET_USER: &str = "system:serviceaccount:kube-system:statefulset-controller";

/// A ready pod that stands for its workload.
pub(crate) struct SamplePod {
    /// `NAMESPACE/KIND/NAME`.
    pub(crate) workload: String,
    pub(crate) pod: String,
    pub(crate) is_only_pod: bool,
    /// Whether its node has all ready pods of the workload.
    pub(crate) is_on_one_node: bool,
    owner: OwnerReference,
}

impl SamplePod {
    pub(super) async fn read_pod(&self, kube: &kube::Client) -> Result<Option<Json>> {
        let name = format!("{}/Pod/{}", parts(&self.workload).0, self.pod);
        let ControllerLookup::Object(pod) = controller::find(kube, "v1", &name).await? else {
            return Ok(None);
        };
        Ok(Some(pod))
    }
}

/// Returns a sample of each workload that loses a ready pod if these nodes are drained.
pub(crate) fn samples<'n>(pods: &PodCache, nodes: impl IntoIterator<Item = &'n str>) -> Vec<SamplePod> {
    let mut samples = BTreeMap::new();
    for pod in nodes.into_iter().flat_map(|node| pods.on(node)) {
        let workload = &pods.workloads[pod.workload];
        let name = pods.name(pod.workload);
        let is_protected = workload.role == DrainRole::Moves && workload.is_awaited();
        if !is_protected || pod.ready_since.is_none() || samples.contains_key(name) {
            continue;
        }

        // During a rollout, an old ReplicaSet replaces its own pods.
        let own = workload.owners.iter().rfind(|owner| pod.name.starts_with(owner.name.as_str()));
        let Some(owner) = own.or(workload.owners.last()).cloned() else { continue };
        let is_only_pod = workload.ready == 1;
        let here = pods.present_on(pods.node_of(pod).unwrap_or_default()).iter();
        let ready_here = here.filter(|one| one.workload == pod.workload && one.ready_since.is_some()).count();
        let is_on_one_node = ready_here >= workload.available() as usize;
        let (workload, pod) = (name.to_string(), pod.name.to_string());
        samples.insert(name, SamplePod { workload, pod, is_only_pod, is_on_one_node, owner });
    }
    samples.into_values().collect()
}

/// A new pod.
pub(crate) struct ReplacementPod {
    pub(crate) pod: Json,
    /// The user of the controller. `None` if kup knows no template, and has copied the running pod.
    pub(super) creator: Option<&'static str>,
}

impl ReplacementPod {
    /// Returns `None` if the workload wants no new pod, or kup does not protect it.
    pub(crate) async fn read(kube: &kube::Client, sample: &SamplePod) -> Result<Option<ReplacementPod>> {
        let (namespace, workload_kind, _) = parts(&sample.workload);
        let OwnerReference { api_version, kind, name, .. } = &sample.owner;

        if api_version == "apps/v1" {
            let mut found =
                controller::find(kube, api_version, &format!("{namespace}/{kind}/{name}")).await?;
            if workload_kind == "Deployment" && !matches!(found, ControllerLookup::Object(_)) {
                found = controller::find(kube, api_version, &sample.workload).await?;
            }
            if let ControllerLookup::Object(object) = found {
                let owner = Controller::new(&object);
                if owner.is_deleted || owner.is_ignored || owner.wanted == Some(0) {
                    return Ok(None);
                }
                if let Some(new) = from_template(sample, &object) {
                    return Ok(Some(new));
                }
            }
        }

        Ok(sample.read_pod(kube).await?.map(|running| from_running_pod(sample, &running)))
    }
}

fn from_template(sample: &SamplePod, owner: &Json) -> Option<ReplacementPod> {
    let spec = &owner["spec"];
    spec["template"]["spec"]["containers"].as_array()?;
    let mut pod = manifest(sample, &spec["template"]);
    if sample.owner.kind != "StatefulSet" {
        return Some(ReplacementPod { pod, creator: Some(REPLICA_SET_USER) });
    }

    // A pod below the partition returns with its old revision.
    let ordinal = sample.pod.rsplit('-').next()?;
    if spec["updateStrategy"]["rollingUpdate"]["partition"].as_u64() > ordinal.parse::<u64>().ok() {
        return None;
    }
    pod["metadata"]["labels"]["statefulset.kubernetes.io/pod-name"] = json!(sample.pod);
    pod["metadata"]["labels"]["apps.kubernetes.io/pod-index"] = json!(ordinal);

    let mut volumes = pod["spec"]["volumes"].as_array().cloned().unwrap_or_default();
    for claim in spec["volumeClaimTemplates"].as_array().into_iter().flatten() {
        let name = claim["metadata"]["name"].as_str()?;
        volumes.retain(|volume| volume["name"] != name);
        volumes.push(json!({ "name": name, "persistentVolumeClaim": { "claimName": format!("{name}-{}", sample.pod) } }));
    }
    pod["spec"]["volumes"] = Json::Array(volumes);
    Some(ReplacementPod { pod, creator: Some(STATEFUL_SET_USER) })
}

fn from_running_pod(sample: &SamplePod, running: &Json) -> ReplacementPod {
    let mut pod = manifest(sample, running);
    if let Some(spec) = pod["spec"].as_object_mut() {
        for added_later in ["nodeName", "ephemeralContainers", "priority", "preemptionPolicy", "overhead"] {
            spec.remove(added_later);
        }
    }
    ReplacementPod { pod, creator: None }
}

fn manifest(sample: &SamplePod, template: &Json) -> Json {
    // Policies often require an owner. `blockOwnerDeletion` would need another permission.
    let owner = OwnerReference { block_owner_deletion: None, ..sample.owner.clone() };
    let mut metadata = json!({
        "namespace": parts(&sample.workload).0,
        // The name is taken, which the API server checks last. So not even a proxy that drops `dryRun` creates a pod.
        "name": sample.pod,
        "generateName": format!("{}-", owner.name),
        "ownerReferences": [owner],
    });
    for field in ["labels", "annotations"] {
        if template["metadata"][field].is_object() {
            metadata[field] = template["metadata"][field].clone();
        }
    }
    json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template["spec"] })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(kind: &str) -> SamplePod {
        let owner = OwnerReference { kind: kind.into(), name: "db".into(), ..OwnerReference::default() };
        SamplePod {
            workload: format!("shop/{kind}/db"),
            pod: "db-1".into(),
            is_only_pod: false,
            is_on_one_node: false,
            owner,
        }
    }

    #[test]
    fn the_pod_of_a_statefulset_gets_its_name_and_its_volumes() {
        let template =
            json!({ "spec": { "containers": [], "volumes": [{ "name": "data", "emptyDir": {} }] } });
        let mut set = json!({ "spec": { "template": template, "volumeClaimTemplates": [{ "metadata": { "name": "data" } }] } });
        let pod = from_template(&sample("StatefulSet"), &set).unwrap().pod;
        assert_eq!(pod["metadata"]["name"], "db-1");
        assert_eq!(
            pod["spec"]["volumes"],
            json!([{ "name": "data", "persistentVolumeClaim": { "claimName": "data-db-1" } }])
        );

        set["spec"]["updateStrategy"] = json!({ "rollingUpdate": { "partition": 2 } });
        assert!(from_template(&sample("StatefulSet"), &set).is_none());
    }

    #[test]
    fn a_copy_lacks_what_the_cluster_has_added() {
        let running = json!({ "metadata": { "uid": "u" }, "spec": { "containers": [], "nodeName": "w1", "priority": 0 } });
        let pod = from_running_pod(&sample("Cluster"), &running).pod;
        assert_eq!(pod["spec"], json!({ "containers": [] }));
        assert!(pod["metadata"]["uid"].is_null());
    }
}
