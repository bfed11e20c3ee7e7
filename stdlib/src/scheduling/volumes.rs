//! The persistent volumes of a cluster, and the nodes from which a pod can reach its own.

use std::collections::HashMap;

use k8s_openapi::api::core::v1::{
    Node, NodeSelector, ObjectReference, PersistentVolume, Pod, VolumeNodeAffinity,
};
use runtime::failed_read::if_available;
use serde::Deserialize;

use crate::api;
use crate::scheduling::{matches_any, may_run};
use crate::verb::Result;

/// The parts of a PersistentVolume that matter for drains.
#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct VolumeSpec {
    claim_ref: Option<ObjectReference>,
    access_modes: Option<Vec<String>>,
    node_affinity: Option<VolumeNodeAffinity>,
    csi: Option<Csi>,
}

#[derive(Clone, Deserialize)]
struct Csi {
    driver: Option<String>,
}

/// The volumes by the namespace and the name of their claims.
#[derive(Clone, Default)]
pub struct Volumes(HashMap<(String, String), Volume>);

#[derive(Clone)]
struct Volume {
    /// The nodes that can use it. Without a selector, all of them can.
    nodes: Option<NodeSelector>,
    /// Whether pods on several nodes can use it at the same time.
    is_shared: bool,
    /// Its CSI driver.
    driver: Option<String>,
}

impl Volumes {
    /// Reads the volumes of a cluster.
    pub async fn read(kube: &kube::Client) -> Result<Volumes> {
        Ok(Volumes::new(api::parts::<PersistentVolume, _>("list the persistent volumes", kube).await?))
    }

    /// Reads them only if one of these pods has a PVC. Without the permission, no volume limits a pod, as in the forecast.
    pub(crate) async fn read_for(kube: &kube::Client, pods: &[&Pod]) -> Result<Volumes> {
        let has_claim = |pod: &&Pod| {
            let mut volumes = pod.spec.iter().flat_map(|spec| &spec.volumes).flatten();
            volumes.any(|volume| volume.persistent_volume_claim.is_some())
        };
        let read = if pods.iter().any(has_claim) { if_available(Volumes::read(kube).await)? } else { None };
        Ok(read.unwrap_or_default())
    }

    pub(crate) fn new(objects: Vec<api::Spec<VolumeSpec>>) -> Volumes {
        let mut volumes = HashMap::new();
        for spec in objects.into_iter().filter_map(|object| object.spec) {
            let Some(ObjectReference { namespace: Some(namespace), name: Some(name), .. }) = spec.claim_ref
            else {
                continue;
            };
            let is_shared = spec.access_modes.iter().flatten().any(|mode| mode.ends_with("Many"));
            let nodes = spec.node_affinity.and_then(|affinity| affinity.required);
            let driver = spec.csi.and_then(|csi| csi.driver);
            volumes.insert((namespace, name), Volume { nodes, is_shared, driver });
        }
        Volumes(volumes)
    }

    /// Returns the volumes that the successor of a pod needs. It gets new ephemeral ones, so these do not count.
    fn of(&self, pod: &Pod) -> Vec<&Volume> {
        let mut own = Vec::new();
        for volume in pod.spec.iter().flat_map(|spec| &spec.volumes).flatten() {
            if let Some(claim) = &volume.persistent_volume_claim {
                own.extend(
                    self.0.get(&(api::namespace(&pod.metadata).to_string(), claim.claim_name.clone())),
                );
            }
        }
        own
    }

    /// Returns whether these volumes include those of a pod on a node. A claim can be new, or have a new volume.
    pub(crate) fn explain(&self, pod: &Pod, node: &Node) -> bool {
        let volumes = pod.spec.iter().flat_map(|spec| &spec.volumes).flatten();
        let claims = volumes.filter(|volume| volume.persistent_volume_claim.is_some()).count();
        self.of(pod).len() == claims && self.selectors(pod).iter().all(|nodes| matches_any(node, nodes))
    }

    /// Returns a selector for each volume of a pod that only some nodes can reach.
    pub(crate) fn selectors(&self, pod: &Pod) -> Vec<&NodeSelector> {
        self.of(pod).into_iter().filter_map(|volume| volume.nodes.as_ref()).collect()
    }

    /// Returns the driver of each CSI volume of a pod.
    pub(crate) fn drivers(&self, pod: &Pod) -> Vec<String> {
        self.of(pod).into_iter().filter_map(|volume| volume.driver.clone()).collect()
    }

    /// Returns whether a pod has a volume that only one node can mount at a time.
    pub(crate) fn has_exclusive(&self, pod: &Pod) -> bool {
        self.of(pod).iter().any(|volume| !volume.is_shared)
    }

    /// Returns whether a pod has a volume that only some nodes can reach.
    pub fn has_limited(&self, pod: &Pod) -> bool {
        !self.selectors(pod).is_empty()
    }

    /// Returns whether a pod, with its volumes, may use a node that is in service and has room.
    pub fn may_run(&self, node: &Node, pod: &Pod) -> bool {
        pod.spec.as_ref().is_some_and(|spec| may_run(node, spec, &self.selectors(pod)))
    }
}
