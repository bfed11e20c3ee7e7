//! Collects the losses of all drains of a plan while the forecast reads the pods.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use engine::claim::Name;
use engine::plan::Plan;
use k8s_openapi::api::core::v1::Pod;

use super::ReplacedNodes;
use crate::node::drain::allowed_deletions::Permissions;
use crate::node::drain::emptydir_and_jobs::Losses;
use crate::node::drain::pods::DrainedPod;

/// The losses of a plan so far.
#[derive(Default)]
pub(super) struct PlannedLosses {
    /// The permissions of the first drain of each node.
    permissions: HashMap<String, Permissions>,
    /// The `namespace/name` of all DaemonSets.
    pub(super) daemon_sets: BTreeSet<String>,
    pub(super) losses: Losses,
}

impl PlannedLosses {
    /// Begins with no pods. `now` is the time since the Unix epoch.
    pub(super) fn new(plan: &Plan, replacement: Option<&ReplacedNodes>, now: Duration) -> PlannedLosses {
        let mut permissions = HashMap::new();
        for step in plan.steps.iter().filter(|step| step.changes()) {
            // A drain with a wrong argument blocks the plan itself.
            if let Some(node) = Name::Drained.subject_in(&step.ensures)
                && let Ok(own) = Permissions::of_step(plan, step, now)
            {
                permissions.entry(node.to_string()).or_insert(own);
            }
        }
        for (step, nodes) in replacement.iter().flat_map(|replacement| &replacement.groups) {
            if let Ok(own) = Permissions::of_step(plan, step, now) {
                permissions.extend(nodes.iter().map(|node| (node.clone(), own.clone())));
            }
        }
        PlannedLosses { permissions, ..PlannedLosses::default() }
    }

    /// Adds a pod. Returns false if the evictions will not find it, because its drain waits for its end. Removes the emptyDirs
    /// whose loss is accepted, because they are no obstacle.
    pub(super) fn add(&mut self, pod: &Pod, drained: &mut DrainedPod) -> bool {
        let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref());
        // A pod that has no node yet can start on any of the drained ones.
        let permissions = match node {
            Some(node) => self.permissions.get(node),
            None => self.permissions.values().next(),
        };
        let Some(permissions) = permissions else { return true };

        let is_awaited = match node {
            Some(node) => self.losses.add(node, drained, &self.daemon_sets, permissions),
            None => drained.contents.ends_by_itself,
        };
        if permissions.acceptance(drained).is_some() {
            drained.volumes.retain(|volume| volume.empty_dir.is_none());
        }
        !is_awaited
    }
}
