//! Checks the rollout of a workload by the rules of `kubectl rollout status` (kubernetes/kubectl:
//! pkg/polymorphichelpers/rollout_status.go).

use engine::problem::Failure;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, StatefulSet};

use crate::api;
use crate::verb::Result;

/// Returns the finding for a workload whose controller has not yet processed its latest change.
fn unseen(name: &str, kind: &str) -> Option<String> {
    Some(format!("{kind} {name} has changed, but its controller has not observed the change yet"))
}

/// Returns what is missing in the rollout of a DaemonSet. With `OnDelete`, the user updates the
/// pods, so kup only waits until they are available. The pods of left-out nodes may be missing.
pub(crate) fn daemon_set(set: &DaemonSet, excluded: usize) -> Option<String> {
    let name = api::full_name(&set.metadata);
    let status = set.status.as_ref().filter(|s| s.observed_generation >= set.metadata.generation);
    let Some(status) = status else { return unseen(&name, "DaemonSet") };
    let wanted = status.desired_number_scheduled;
    let by_hand = set.spec.update_strategy.as_ref().is_some_and(|s| s.type_.as_deref() == Some("OnDelete"));
    let updated = status.updated_number_scheduled.unwrap_or_default();
    let needed = wanted.saturating_sub(i32::try_from(excluded).unwrap_or(i32::MAX));
    if !by_hand && updated < needed {
        return Some(format!("DaemonSet {name}: {updated} of {wanted} pods are updated"));
    }
    let available = status.number_available.unwrap_or_default();
    (available < needed).then(|| format!("DaemonSet {name}: {available} of {wanted} pods are available"))
}

/// Returns why a DaemonSet updates no more pods, if nodes that the run leaves out are the reason. The controller
/// replaces no available pod while `maxUnavailable` pods are unavailable, and the pod of a dead node stays unavailable
/// until the node is back or its Node object is deleted (kubernetes/kubernetes: pkg/controller/daemon/update.go).
pub(crate) fn held_up(set: &DaemonSet, excluded: &[String]) -> Option<String> {
    let status = set.status.as_ref().filter(|s| s.observed_generation >= set.metadata.generation)?;
    let wanted = status.desired_number_scheduled;
    let updated = status.updated_number_scheduled.unwrap_or(0);
    let unavailable = wanted - status.number_available.unwrap_or_default();
    let rolling = set.spec.update_strategy.as_ref().and_then(|strategy| strategy.rolling_update.as_ref());
    let most =
        rolling.and_then(|rolling| api::pod_count(rolling.max_unavailable.as_ref()?, wanted)).unwrap_or(1);
    let is_down = usize::try_from(unavailable).is_ok_and(|pods| (1..=excluded.len()).contains(&pods));
    (updated < wanted && is_down && unavailable >= most).then(|| {
        format!(
            "DaemonSet {}: {updated} of {wanted} pods are updated. The rest are updated when {} is back or deleted",
            api::full_name(&set.metadata),
            excluded.join(", ")
        )
    })
}

/// Returns what is missing in the rollout of a Deployment. If the Deployment exceeded its progress deadline, this is a failure.
pub(crate) fn deployment(deployment: &Deployment) -> Result<Option<String>> {
    let name = api::full_name(&deployment.metadata);
    let status =
        deployment.status.as_ref().filter(|s| s.observed_generation >= deployment.metadata.generation);
    let Some(status) = status else { return Ok(unseen(&name, "Deployment")) };
    let conditions = status.conditions.as_deref().unwrap_or_default();
    if let Some(gave_up) = conditions.iter().find(|c| {
        c.type_.as_deref() == Some("Progressing") && c.reason.as_deref() == Some("ProgressDeadlineExceeded")
    }) {
        let seconds = deployment.spec.progress_deadline_seconds.unwrap_or(600);
        let message = gave_up.message.as_deref().unwrap_or_default();
        return Err(Failure::last(format!(
            "Deployment {name} made no progress for {seconds}s (ProgressDeadlineExceeded): {message}"
        ))
        .with_hint(
            "fix what is blocking its pods; the rollout is retried when the Deployment next changes",
        ));
    }
    let wanted = deployment.spec.replicas.unwrap_or(1);
    let updated = status.updated_replicas.unwrap_or_default();
    if updated < wanted {
        let paused = deployment.spec.paused.unwrap_or_default();
        let why = if paused { ", and the rollout is paused" } else { "" };
        return Ok(Some(format!("Deployment {name}: {updated} of {wanted} pods are updated{why}")));
    }
    let old = status.replicas.unwrap_or_default() - updated;
    if old > 0 {
        return Ok(Some(format!("Deployment {name}: {old} old pods are pending termination")));
    }
    let available = status.available_replicas.unwrap_or_default();
    Ok((available < updated)
        .then(|| format!("Deployment {name}: {available} of {updated} updated pods are available")))
}

/// Returns what is missing in the rollout of a StatefulSet. Pods below the partition keep their old version.
pub(crate) fn stateful_set(set: &StatefulSet) -> Option<String> {
    let name = api::full_name(&set.metadata);
    let status = set.status.as_ref().filter(|s| s.observed_generation.is_some());
    let status = status.filter(|s| s.observed_generation >= set.metadata.generation);
    let Some(status) = status else { return unseen(&name, "StatefulSet") };
    let wanted = set.spec.replicas.unwrap_or(1);
    let ready = status.ready_replicas.unwrap_or_default();
    if ready < wanted {
        return Some(format!("StatefulSet {name}: {ready} of {wanted} pods are ready"));
    }
    let strategy = set.spec.update_strategy.as_ref();
    if strategy.is_some_and(|s| s.type_.as_deref() == Some("OnDelete")) {
        return None;
    }
    let updated = status.updated_replicas.unwrap_or_default();
    let partition = strategy.and_then(|s| s.rolling_update.as_ref()?.partition).unwrap_or_default();
    let due = wanted - partition.min(wanted);
    if partition > 0 {
        return (updated < due).then(|| format!("StatefulSet {name}: {updated} of {due} pods are updated"));
    }
    let differs = status.update_revision != status.current_revision;
    differs.then(|| format!("StatefulSet {name}: {updated} of {wanted} pods are updated"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;

    fn of<T: serde::de::DeserializeOwned>(spec: Json, status: Json) -> T {
        let meta = json!({ "name": "x", "namespace": "n", "generation": 2 });
        let mut spec = spec;
        spec["selector"] = json!({});
        spec["serviceName"] = json!("x");
        spec["template"] = json!({});
        serde_json::from_value(json!({ "metadata": meta, "spec": spec, "status": status })).unwrap()
    }

    fn told(spec: Json, status: Json) -> String {
        match deployment(&of(spec, status)) {
            Ok(found) => found.unwrap_or("done".into()),
            Err(failure) => format!("fails: {}", failure.message),
        }
    }

    #[test]
    fn a_deployment_needs_updated_and_available_pods() {
        let three = json!({ "replicas": 3 });
        let status = |updated: i32, all: i32, available: i32| json!({ "observedGeneration": 2, "updatedReplicas": updated, "replicas": all, "availableReplicas": available });
        let seen = |status| told(three.clone(), status);
        assert_eq!(
            seen(
                json!({ "observedGeneration": 1, "updatedReplicas": 3, "replicas": 3, "availableReplicas": 3 })
            ),
            "Deployment n/x has changed, but its controller has not observed the change yet"
        );
        assert_eq!(seen(status(1, 4, 4)), "Deployment n/x: 1 of 3 pods are updated");
        assert_eq!(seen(status(3, 4, 4)), "Deployment n/x: 1 old pods are pending termination");
        assert_eq!(seen(status(3, 3, 2)), "Deployment n/x: 2 of 3 updated pods are available");
        assert_eq!(seen(status(3, 3, 3)), "done");
        let mut late = status(1, 4, 3);
        late["conditions"] = json!([{ "type": "Progressing", "status": "False", "reason": "ProgressDeadlineExceeded",
            "message": "ReplicaSet \"x-1\" has timed out progressing." }]);
        assert_eq!(
            told(json!({ "replicas": 3, "progressDeadlineSeconds": 60 }), late),
            "fails: Deployment n/x made no progress for 60s (ProgressDeadlineExceeded): ReplicaSet \"x-1\" has timed out progressing."
        );
    }

    #[test]
    fn a_daemon_set_needs_updated_and_available_pods() {
        let seen = |spec: Json, updated: i32, available: i32| {
            let status = json!({ "observedGeneration": 2, "desiredNumberScheduled": 3, "currentNumberScheduled": 3,
                "numberMisscheduled": 0, "numberReady": 0, "updatedNumberScheduled": updated, "numberAvailable": available });
            daemon_set(&of(spec, status), 0).unwrap_or("done".into())
        };
        assert_eq!(seen(json!({}), 1, 3), "DaemonSet n/x: 1 of 3 pods are updated");
        assert_eq!(seen(json!({}), 3, 2), "DaemonSet n/x: 2 of 3 pods are available");
        assert_eq!(seen(json!({}), 3, 3), "done");
        assert_eq!(seen(json!({ "updateStrategy": { "type": "OnDelete" } }), 0, 3), "done");
    }

    #[test]
    fn a_dead_node_holds_up_a_daemon_set_if_it_uses_up_the_unavailable_pods() {
        let reason = |spec: Json, updated: i32, available: i32, excluded: &[&str]| {
            let status = json!({ "observedGeneration": 2, "desiredNumberScheduled": 4, "currentNumberScheduled": 4,
                "numberMisscheduled": 0, "numberReady": available, "updatedNumberScheduled": updated, "numberAvailable": available });
            let excluded: Vec<String> = excluded.iter().map(|node| node.to_string()).collect();
            held_up(&of(spec, status), &excluded)
        };
        let text = "DaemonSet n/x: 0 of 4 pods are updated. The rest are updated when w2 is back or deleted";
        assert_eq!(reason(json!({}), 0, 3, &["w2"]).as_deref(), Some(text));
        assert_eq!(reason(json!({}), 0, 3, &[]), None, "no node is left out");
        assert_eq!(reason(json!({}), 0, 2, &["w2"]), None, "another pod is unavailable, too");
        assert_eq!(reason(json!({}), 0, 4, &["w2"]), None, "the node left out is well");
        assert_eq!(reason(json!({}), 4, 3, &["w2"]), None, "all are updated");
        let half = json!({ "updateStrategy": { "rollingUpdate": { "maxUnavailable": "50%" } } });
        assert_eq!(reason(half, 0, 3, &["w2"]), None, "one more pod may be unavailable");
    }

    #[test]
    fn a_stateful_set_is_updated_up_to_its_partition() {
        let seen = |spec: Json, ready: i32, updated: i32, revision: &str| {
            let status = json!({ "observedGeneration": 2, "replicas": 3, "readyReplicas": ready, "updatedReplicas": updated,
                "currentRevision": "a", "updateRevision": revision });
            let mut spec = spec;
            spec["replicas"] = json!(3);
            stateful_set(&of(spec, status)).unwrap_or("done".into())
        };
        let partition = json!({ "updateStrategy": { "rollingUpdate": { "partition": 1 } } });
        assert_eq!(seen(json!({}), 2, 3, "a"), "StatefulSet n/x: 2 of 3 pods are ready");
        assert_eq!(seen(json!({}), 3, 1, "b"), "StatefulSet n/x: 1 of 3 pods are updated");
        assert_eq!(seen(partition.clone(), 3, 1, "b"), "StatefulSet n/x: 1 of 2 pods are updated");
        assert_eq!((seen(partition, 3, 2, "b"), seen(json!({}), 3, 3, "a")), ("done".into(), "done".into()));
    }
}
