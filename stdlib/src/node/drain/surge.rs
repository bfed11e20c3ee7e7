//! Starts the new pod of a Deployment with one replica before the old one is evicted. kup takes the old pod out of its ReplicaSet,
//! which then creates another one. The old pod still serves, and the Deployment itself never changes, so a crash leaves nothing to
//! repair there. <https://kubernetes.io/docs/concepts/workloads/controllers/replicaset/#isolating-pods-from-a-replicaset>
//!
//! `stdlib/src/workloads/may_surge.rs` decides whether the Deployment allows this.

use std::time::Duration;

use engine::problem::{Failure, FailureClass};
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{Api, ListParams, Patch, PatchParams};
use runtime::action::Context;
use serde_json::{Value as Json, json};

use super::drain_state;
use super::pods::{DrainedPod, pods_on};
use crate::api::{self, ListSource};
use crate::pod_owner::REPLACED;
use crate::verb::Result;

/// The label by which a ReplicaSet selects the pods of one revision. Its value is the end of the set's name.
pub(crate) const REVISION: &str = "pod-template-hash";

/// How long an undo waits until a ReplicaSet has taken its pod back.
const ADOPTION: Duration = Duration::from_secs(10);

/// Takes a pod out of its ReplicaSet. Returns false if a new pod could not start beside it, because only one node can mount
/// one of its volumes.
pub(super) async fn begin(kube: &kube::Client, pod: &DrainedPod) -> Result<bool> {
    let Some(set) = &pod.owner else { return Ok(false) };
    let namespace = &pod.target.namespace;
    for claim in pod.volumes.iter().filter_map(|volume| volume.persistent_volume_claim.as_ref()) {
        let what = format!("read PVC {namespace}/{}", claim.claim_name);
        let claim = api::find_in::<PersistentVolumeClaim>(&what, kube, namespace, &claim.claim_name).await?;
        let modes = claim.and_then(|claim| claim.spec?.access_modes).unwrap_or_default();
        if !modes.iter().any(|mode| mode.ends_with("Many")) {
            return Ok(false);
        }
    }
    let hint = "allow kup to patch pods, or accept the downtime and remove the kup.dev/surge annotation or the `surge` setting";
    let patched = patch(kube, pod, Json::Null, json!(set.name)).await;
    patched.map(|()| true).map_err(|failure| {
        if failure.class == FailureClass::Final { failure.with_hint(hint) } else { failure }
    })
}

/// Returns the pods of a node to their ReplicaSets. A set then deletes the pod that it does not need.
pub(super) async fn undo(cx: &Context, kube: &kube::Client, node: &str) -> Result<()> {
    let mut returned = Vec::new();
    for pod in pods_on(kube, node, ListSource::Etcd).await?.iter().filter(|pod| pod.end.is_none()) {
        if let Some((_, revision)) = pod.replaced.as_ref().and_then(|set| set.rsplit_once('-')) {
            patch(kube, pod, json!(revision), Json::Null).await?;
            returned.push(pod.target.clone());
        }
    }

    // Until its set has adopted a pod, the next attempt of the drain would refuse it as one without a controller.
    let limit = cx.ports.clock.now() + ADOPTION;
    while !returned.is_empty() && cx.ports.clock.now() < limit {
        cx.ports.clock.sleep(drain_state::POLL_INTERVAL).await;
        let pods = pods_on(kube, node, ListSource::Etcd).await?;
        returned.retain(|target| pods.iter().any(|pod| pod.target == *target && pod.owner.is_none()));
    }
    Ok(())
}

/// Does the same as [`undo`] for the pods of an earlier run. Fails if a set does not exist any more, because nothing would ever
/// delete its pod.
pub(crate) async fn restore(kube: &kube::Client, node: &str) -> Result<()> {
    let mut orphan = None;
    for pod in pods_on(kube, node, ListSource::Etcd).await?.iter().filter(|pod| pod.end.is_none()) {
        let Some(set) = &pod.replaced else { continue };
        let Some((_, revision)) = set.rsplit_once('-') else { continue };
        let sets = Api::<ReplicaSet>::namespaced(kube.clone(), &pod.target.namespace);
        let params = ListParams::default().fields(&format!("metadata.name={set}"));
        if api::list("list the ReplicaSets", &sets, params).await?.is_empty() {
            orphan = Some(pod.target.clone());
        } else {
            patch(kube, pod, json!(revision), Json::Null).await?;
        }
    }

    let Some(pod) = orphan else { return Ok(()) };
    let hint =
        format!("delete it if nothing needs it: `kubectl -n {} delete pod {}`", pod.namespace, pod.name);
    Err(Failure::last(format!("the ReplicaSet of pod {pod} no longer exists")).with_hint(hint))
}

async fn patch(kube: &kube::Client, pod: &DrainedPod, revision: Json, set: Json) -> Result<()> {
    let target = &pod.target;
    let patch = json!({ "metadata": { "labels": { REVISION: revision }, "annotations": { REPLACED: set } } });
    let pods = Api::<Pod>::namespaced(kube.clone(), &target.namespace);
    let params = PatchParams::default();
    api::find(&format!("patch pod {target}"), pods.patch(&target.name, &params, &Patch::Merge(patch)))
        .await
        .map(drop)
}
