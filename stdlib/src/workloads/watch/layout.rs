//! Puts the pods of the run's model on their nodes, in the form that the scheduler's model reads.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use rustc_hash::{FxHashMap, FxHashSet};

use super::pod_cache::WorkloadId;
use crate::api;
use crate::scheduling::ids::{PodId, WorkloadIndex};
use crate::scheduling::placement::requests::{PodRequests, ResizeState};
use crate::scheduling::placement::{Placement, PodDemand};
use crate::scheduling::volumes::Volumes;

/// A pod that is not ending, or the room that is reserved for its replacement.
pub(crate) struct ModelPod {
    pub(crate) workload: WorkloadId,
    /// See [`api::PodObject::shape`]. Most pods of a controller share it.
    pub(crate) shape: Arc<str>,
    pub(super) digest: u64,
    pub(super) priority: i32,
    /// Empty if it has none.
    pub(crate) node: String,
    /// Whether the scheduler has found it a node, or has found none.
    pub(super) is_tried: bool,
}

/// The nodes with their pods.
pub(super) struct PodLayout {
    pub(super) placement: Placement,
    pub(super) needs: FxHashMap<Arc<str>, PodNeeds>,
}

/// What the pods of one shape need.
pub(super) struct PodNeeds {
    pub(super) demand: PodDemand,
    pub(super) requests: PodRequests,
    resized: ResizeState,
}

impl PodLayout {
    /// Learns what a pod needs. Returns the pod if its shape is new. That still needs [`PodLayout::connect`].
    pub(super) fn read(&mut self, pod: &ModelPod, volumes: &Volumes) -> Option<Pod> {
        if self.needs.contains_key(&pod.shape) {
            return None;
        }
        let mut object: Pod = serde_json::from_str(&pod.shape).unwrap_or_default();
        let spec = object.spec.clone().unwrap_or_default();
        let labels = object.metadata.labels.get_or_insert_default().clone();

        let (workload, namespace) = (WorkloadIndex(pod.workload.place()), api::namespace(&object.metadata));
        let demand = self.placement.demand(workload, namespace, &labels, &spec, &volumes.selectors(&object));
        let needs =
            PodNeeds { demand, requests: PodRequests::of(&spec), resized: ResizeState::of(&object.metadata) };
        self.needs.insert(pod.shape.clone(), needs);
        Some(object)
    }

    pub(super) fn connect(&mut self, pod: &ModelPod, object: &Pod) {
        if let (Some(needs), Some(labels)) = (self.needs.get_mut(&pod.shape), &object.metadata.labels) {
            self.placement.connect(&mut needs.demand, api::namespace(&object.metadata), labels);
        }
    }

    /// Puts a pod or a reservation on its node. The scheduler does not know the `reserved` room, and may give it to this pod.
    pub(super) fn add<'p>(
        &mut self,
        id: PodId,
        pod: &ModelPod,
        is_reserved: bool,
        reserved: impl Iterator<Item = (PodId, &'p ModelPod)>,
    ) {
        let Some(node) = self.placement.node(&pod.node) else { return };
        let demand = &self.needs[&pod.shape].demand;
        if is_reserved {
            self.placement.assume(id, demand, node);
        } else if self.placement.lacks_room(demand, node) {
            let demand = demand.clone();
            self.without(&Vec::from_iter(reserved), |placement| placement.put(id, &demand, node));
        } else {
            self.placement.put_back(id, demand, node);
        }
    }

    /// Returns the pods that find no node if they move one after another. Afterwards, all are where they were.
    pub(super) fn try_moves(
        &mut self,
        pods: &[(PodId, &ModelPod)],
        templates: &FxHashMap<WorkloadId, PodRequests>,
    ) -> Vec<PodId> {
        let (mut moved, mut lifted, mut stuck) = (Vec::new(), Vec::new(), Vec::new());
        let mut without_room = FxHashSet::default();
        for (id, pod) in pods {
            // The later pods still count for a topology spread. Without a pod that leaves, a failed search would fail again.
            if let Some(node) = self.placement.node(&pod.node) {
                self.placement.lift(*id, &self.needs[&pod.shape].demand, node);
                lifted.push((*id, pod, node));
            } else if without_room.contains(&pod.shape) {
                continue;
            }

            let demand = self.of_replacement(pod, templates);
            if let Some(node) = self.placement.find(&demand) {
                self.placement.put_back(*id, &demand, node);
                moved.push((*id, demand, node));
            } else {
                without_room.insert(&pod.shape);
                stuck.push(*id);
            }
        }

        for (id, demand, node) in moved {
            self.placement.lift(id, &demand, node);
        }
        for (id, pod, node) in lifted {
            self.placement.put_back(id, &self.needs[&pod.shape].demand, node);
        }
        stuck
    }

    /// Calls a function while some pods are off their nodes.
    pub(super) fn without<T>(
        &mut self,
        pods: &[(PodId, &ModelPod)],
        call: impl FnOnce(&mut Placement) -> T,
    ) -> T {
        let PodLayout { placement, needs } = self;
        let placed = pods
            .iter()
            .filter_map(|(id, pod)| Some((*id, &needs[&pod.shape].demand, placement.node(&pod.node)?)));
        let placed = Vec::from_iter(placed);
        placed.iter().for_each(|(id, demand, node)| placement.lift(*id, demand, *node));
        let result = call(placement);
        placed.iter().for_each(|(id, demand, node)| placement.put_back(*id, demand, *node));
        result
    }

    /// Returns what the replacement of a pod needs. An in-place resize does not reach it.
    pub(super) fn of_replacement(
        &mut self,
        pod: &ModelPod,
        templates: &FxHashMap<WorkloadId, PodRequests>,
    ) -> PodDemand {
        let PodNeeds { demand, requests, resized } = &self.needs[&pod.shape];
        let mut demand = demand.clone();
        if let Some(template) =
            templates.get(&pod.workload).filter(|one| *resized != ResizeState::No && *one != requests)
        {
            self.placement.expect_requests(&mut demand, &requests.of_replacement(template, *resized), None);
        }
        demand
    }
}
