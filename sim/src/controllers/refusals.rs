//! Pods that the API refuses. Their controller records a `FailedCreate` event, and retries with a growing delay.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};

use super::WorkloadKey;
use crate::clock::Clock;
use crate::object;
use crate::world::World;

/// The delay doubles from the first to the longest, so a controller can notice a repair many minutes later.
/// Source: kubernetes/client-go, util/workqueue/default_rate_limiters.go
const FIRST_DELAY: Duration = Duration::from_millis(5);
const MAX_DELAY: Duration = Duration::from_secs(1000);

/// The workloads whose last pod was refused.
#[derive(Default)]
pub(super) struct PodRefusals {
    counts: BTreeMap<String, u32>,
    retries: BTreeMap<WorkloadKey, Duration>,
}

impl PodRefusals {
    /// Returns the time of the next retry.
    pub(super) fn next(&self) -> Option<Duration> {
        self.retries.values().min().copied()
    }

    /// Removes and returns the workloads whose retry is due.
    pub(super) fn take_due(&mut self, now: Duration) -> Vec<WorkloadKey> {
        let due = self.retries.iter().filter(|(_, time)| **time <= now).map(|(key, _)| key.clone()).collect();
        self.retries.retain(|_, time| *time > now);
        due
    }

    /// Resets the delay of a workload whose pod was admitted.
    pub(super) fn forget(&mut self, owner: &Value) {
        self.counts.remove(object::uid(owner));
    }

    /// Records the event of a refusal, and schedules the retry.
    pub(super) fn record(&mut self, world: &mut World, resource: &str, owner: &Value, message: &str) {
        let uid = object::uid(owner);
        let count = self.counts.entry(uid.to_string()).or_default();
        let delay = FIRST_DELAY.saturating_mul(2_u32.saturating_pow(*count)).min(MAX_DELAY);
        *count += 1;
        self.retries.insert((resource.to_string(), object::key(owner)), world.now() + delay);

        let (namespace, name) = object::key(owner);
        let event = format!("{name}.{uid}");
        let now = world.clock.stamp();
        world.store.create(json!({
            "apiVersion": "v1", "kind": "Event", "metadata": {"name": event, "namespace": namespace},
            "involvedObject": {"apiVersion": "apps/v1", "kind": owner["kind"], "name": name, "namespace": namespace, "uid": uid},
            "type": "Warning", "reason": "FailedCreate", "firstTimestamp": now,
        }));
        world.store.update("events", &namespace, &event, |stored| {
            stored["message"] = json!(message);
            stored["count"] = json!(*count);
            stored["lastTimestamp"] = json!(now);
        });
    }
}

/// Returns the message of the condition `ReplicaFailure`, which only ReplicaSets and Deployments have.
pub(super) fn replica_failure(status: &Value) -> Option<&str> {
    let mut conditions = object::items(object::field(status, "conditions"));
    conditions
        .find(|condition| is_replica_failure(condition))
        .map(|condition| object::text(condition, "message"))
}

/// Sets or removes this condition.
pub(super) fn set_replica_failure(status: &mut Value, message: Option<&str>, clock: Clock) {
    if let Some(message) = message {
        object::set_condition_in(status, ("ReplicaFailure", "True", "FailedCreate", message), &clock.stamp());
    } else if replica_failure(status).is_some()
        && let Some(conditions) = status["conditions"].as_array_mut()
    {
        conditions.retain(|condition| !is_replica_failure(condition));
    }
}

fn is_replica_failure(condition: &Value) -> bool {
    object::text(condition, "type") == "ReplicaFailure"
}
