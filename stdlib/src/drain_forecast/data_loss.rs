//! Collects the losses of all drains of a plan while the forecast reads the pods.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use engine::claim::ClaimName;
use engine::plan::Plan;
use k8s_openapi::api::core::v1::Pod;

use super::{Pace, ReplacedNodes};
use crate::node::drain::allowed_deletions::{DrainPermissions, JobWait};
use crate::node::drain::emptydir_and_jobs::DrainLosses;
use crate::node::drain::job_failure;
use crate::node::drain::pods::DrainedPod;

/// The losses of a plan so far.
#[derive(Default)]
pub(super) struct PlannedLosses {
    /// The permissions of the first drain of each node.
    permissions: HashMap<String, DrainPermissions>,
    /// The `namespace/name` of all DaemonSets.
    pub(super) daemon_sets: BTreeSet<String>,
    pub(super) losses: DrainLosses,
    pub(super) awaited: AwaitedPods,
}

/// By node, the pods for whose end its drain waits.
pub(super) type AwaitedPods = HashMap<String, Vec<AwaitedPod>>;

/// A pod for whose end a drain waits.
#[derive(Clone)]
pub(super) struct AwaitedPod {
    /// The namespace and the name.
    pub(super) name: String,
    pub(super) job_uid: String,
    pub(super) wait: JobWait,
    /// How long it probably still runs, at most.
    remaining: Duration,
}

impl AwaitedPod {
    /// Returns how long its drain waits, in milliseconds.
    pub(super) fn wait_ms(&self, pace: Pace) -> u64 {
        let wait = match pace {
            Pace::Fast => Duration::ZERO,
            Pace::Usual => self.wait.limit.min(self.remaining),
            Pace::Slow => self.wait.limit,
        };
        wait.as_millis() as u64
    }
}

impl PlannedLosses {
    /// Begins with no pods. `now` is the time since the Unix epoch.
    pub(super) fn new(plan: &Plan, replacement: Option<&ReplacedNodes>, now: Duration) -> PlannedLosses {
        let mut permissions = HashMap::new();
        for step in plan.steps.iter().filter(|step| step.changes()) {
            // A drain with a wrong argument blocks the plan itself.
            if let Some(node) = ClaimName::Drained.subject_in(&step.ensures)
                && let Ok(own) = DrainPermissions::of_step(plan, step, now)
            {
                permissions.entry(node.to_string()).or_insert(own);
            }
        }
        for (step, nodes) in replacement.iter().flat_map(|replacement| &replacement.groups) {
            if let Ok(own) = DrainPermissions::of_step(plan, step, now) {
                permissions.extend(nodes.iter().map(|node| (node.clone(), own.clone())));
            }
        }
        PlannedLosses { permissions, ..PlannedLosses::default() }
    }

    /// Returns whether the loss of a pod depends on its Job, which kup must read first.
    pub(super) fn needs_job(&self, pod: &DrainedPod) -> bool {
        !self.permissions.is_empty() && job_failure::is_of_job(pod)
    }

    /// Adds a pod. Returns false if the evictions will not find it, because the plan counts on its end. Removes the emptyDirs
    /// whose loss is accepted, because they are no obstacle.
    pub(super) fn add(&mut self, pod: &Pod, drained: &mut DrainedPod) -> bool {
        let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref());
        // A pod that has no node yet can start on any of the drained ones.
        let permissions = match node {
            Some(node) => self.permissions.get(node),
            None => self.permissions.values().next(),
        };
        let Some(permissions) = permissions else { return true };

        let mut is_awaited = node.is_none() && drained.contents.ends_by_itself;
        if let Some(node) = node
            && let Some(wait) = self.losses.add(node, drained, &self.daemon_sets, permissions)
        {
            is_awaited = !wait.is_default;
            // Nothing shows when a Job ends. But on average, that of a CronJob is seen halfway through its work.
            let remaining =
                permissions.age(drained).filter(|_| drained.contents.is_periodic).unwrap_or(Duration::MAX);
            let (name, job_uid) = (drained.target.to_string(), drained.job_uid().to_string());
            self.awaited.entry(node.to_string()).or_default().push(AwaitedPod {
                name,
                job_uid,
                wait,
                remaining,
            });
        }
        if permissions.acceptance(drained).is_some() {
            drained.volumes.retain(|volume| volume.empty_dir.is_none());
        }
        !is_awaited
    }
}
