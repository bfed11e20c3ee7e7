//! Compares a node with its state before the drain: its DaemonSet and static pods must be Ready again, and it must have no new
//! bad condition or taint.

use std::time::Duration;

use dsl::value::Value;
use engine::problem::Reason;
use engine::workloads::NodeNote;

use crate::api::LiveNode;
use crate::health;
use crate::scheduling::cordon::UNSCHEDULABLE;
use crate::verb::{HealthProblem, Result, duration_value};
use crate::workloads::controller::{self, Controller, ControllerLookup, parts, title};
use crate::workloads::health::attribution::is_unrelated;
use crate::workloads::wait::obstacle::WaitObstacle;
use crate::workloads::watch::WorkloadWatch;
use crate::workloads::watch::pod_cache::{CachedPod, SETTLE};

/// Returns whether a condition is good if it is `True`. Those of the kubelet and of the node problem detector name problems,
/// but others are like `NetworkingReady` of EKS, or `EtcdIsVoter` of k3s.
fn is_good(condition: &str) -> bool {
    let has_good_end =
        ["Ready", "Healthy", "Available", "IsVoter"].iter().any(|end| condition.ends_with(end));
    has_good_end && !condition.contains("Not")
}

/// Returns why a node is not as healthy as before its drain, for `wait healthy`.
pub(crate) async fn problem_of_node(watch: &WorkloadWatch, node: &LiveNode) -> Result<HealthProblem> {
    let Some(mut note) = watch.state().notes.nodes.get(&node.name).cloned() else { return Ok(None) };
    if watch.settings.only_warns_at(&node.name) {
        return Ok(None);
    }

    // Find out whether a workload that the drain has moved has a pod that finds no node.
    let has_unschedulable = {
        let state = watch.state();
        if let Some(unknown) = state.status.problem(Duration::ZERO) {
            return Ok(Some(Reason::from("listing the cluster's pods").because(unknown)));
        }
        let mut workloads = note.takes.keys().filter_map(|name| state.pods.id_of(name));
        workloads.any(|index| state.pods.workloads[index].unschedulable > 0)
    };

    // Look at the node itself, and then at its agents: the pods that stay on it.
    let mut obstacle = changed_node(watch, node, &note);
    if obstacle.is_none() {
        // An agent can need a pod that only this node can take, such as that of the DNS. Then it is judged after the uncordon.
        if has_unschedulable && node.is_unschedulable {
            note.stay.clear();
        }
        obstacle = unready_agent(watch, &node.name, &note, Duration::ZERO).await?;
    }
    let Some(obstacle) = obstacle else { return Ok(None) };

    // Add what the pod says about the cause.
    let Some((name, _)) = &obstacle.pod else { return Ok(Some(obstacle.reason)) };
    let pod = watch.read_pod(parts(&obstacle.place).0, name).await;
    let mut reason =
        obstacle.reason.because(pod.as_ref().and_then(health::pod::not_ready).unwrap_or_default());
    if let Some(pod) = pod {
        reason = reason.because(health::unready_pod::details(&watch.session, &pod).await);
    }
    Ok(Some(reason))
}

/// Returns why a node is not as healthy as before its drain, after it has returned.
pub(crate) async fn obstacle_on_node(
    watch: &WorkloadWatch,
    node: &LiveNode,
    note: &NodeNote,
) -> Result<Option<WaitObstacle>> {
    match changed_node(watch, node, note) {
        Some(obstacle) => Ok(Some(obstacle)),
        None => unready_agent(watch, &node.name, note, SETTLE).await,
    }
}

/// Returns a condition or a taint that has become worse.
fn changed_node(watch: &WorkloadWatch, node: &LiveNode, note: &NodeNote) -> Option<WaitObstacle> {
    let name = &node.name;
    let problem = first_change(node, note, |key| is_in_playbook(watch, key))?;
    if watch.state().notes.accepted.contains(name) {
        return None;
    }
    Some(WaitObstacle::other(name, format!("node {name} {problem}")))
}

/// Describes the first way in which a node is worse than before its drain. `is_intended` excuses a taint.
fn first_change(node: &LiveNode, note: &NodeNote, is_intended: impl Fn(&str) -> bool) -> Option<String> {
    for condition in &node.problems {
        if !is_good(condition) && !note.conditions.contains(condition) {
            return Some(format!("has a new condition: {condition}"));
        }
    }

    for condition in &note.conditions {
        if is_good(condition) && !node.problems.contains(condition) {
            return Some(format!("no longer has the condition {condition}"));
        }
    }

    for taint in &node.taints {
        let is_new = taint.key != UNSCHEDULABLE && !note.taints.contains(&taint.key);
        if is_new && taint.effect != "PreferNoSchedule" && !is_intended(&taint.key) {
            return Some(format!("has a new taint: {}:{}", taint.key, taint.effect));
        }
    }
    None
}

/// Returns whether a command of the playbook names a taint. It then sets the taint on purpose.
fn is_in_playbook(watch: &WorkloadWatch, key: &str) -> bool {
    let arguments = watch.plan.steps.iter().flat_map(|step| step.args.values());
    arguments.filter_map(Value::as_text).any(|text| text.contains(key))
}

/// Returns the first pod that was Ready on a node before its drain, and has not been Ready for the time `settle` now.
async fn unready_agent(
    watch: &WorkloadWatch,
    node: &str,
    note: &NodeNote,
    settle: Duration,
) -> Result<Option<WaitObstacle>> {
    for name in &note.stay {
        // Find the pod of this DaemonSet or static pod on the node. Of several, a Ready one counts.
        let pod: Option<CachedPod> = {
            let state = watch.state();
            if state.notes.accepted.contains(name) {
                continue;
            }
            let own = state.pods.on(node).filter(|pod| state.pods.name(pod.workload) == name);
            own.max_by_key(|pod| pod.ready_since.is_some()).cloned()
        };

        // `wait healthy` has already seen that the static pods are stable.
        let settle = if parts(name).1 == "DaemonSet" { settle } else { Duration::ZERO };
        let reason = match &pod {
            Some(pod) if pod.is_steady(settle, watch.now()) => continue,
            Some(pod) if is_unrelated(&watch.state(), pod, watch.now()) => continue,
            Some(CachedPod { ready_since: Some(_), .. }) => {
                let reason =
                    format!("{} on {node} must stay Ready for {}", title(name), duration_value(settle));
                return Ok(Some(WaitObstacle::other(name, reason)));
            }
            Some(_) => format!("{} was healthy on {node} before the drain", title(name)),
            None => format!("{} has no pod on {node}, but had one before the drain", title(name)),
        };

        // The playbook may have removed it on purpose.
        if is_wanted(watch, name, pod.is_some()).await? {
            let pod = pod.map(|pod| (pod.name.to_string(), Some(node.to_string())));
            return Ok(Some(WaitObstacle { pod, ..WaitObstacle::other(name, reason) }));
        }
    }
    Ok(None)
}

/// Returns whether kup waits for a pod of a DaemonSet, or for a static pod. A playbook can remove either from the node.
async fn is_wanted(watch: &WorkloadWatch, name: &str, exists: bool) -> Result<bool> {
    if parts(name).1 != "DaemonSet" {
        return Ok(exists);
    }
    Ok(match controller::find(&watch.kube, "apps/v1", name).await? {
        ControllerLookup::Object(set) => {
            let number = |field: &str| set["status"][field].as_u64().unwrap_or(0);
            let lacks_pods = number("numberReady") < number("desiredNumberScheduled");
            !Controller::new(&set).is_ignored && (exists || lacks_pods)
        }
        ControllerLookup::Missing => false,
        ControllerLookup::Forbidden(_) | ControllerLookup::UnknownKind => exists,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_new_problem_or_a_lost_good_condition_is_a_change() {
        for (before, now, expected) in [
            ("", "DiskPressure", Some("has a new condition: DiskPressure")),
            ("DiskPressure", "DiskPressure", None),
            ("DiskPressure", "", None),
            ("", "EtcdIsVoter", None),
            ("EtcdIsVoter", "", Some("no longer has the condition EtcdIsVoter")),
            ("", "KubeletNotReady", Some("has a new condition: KubeletNotReady")),
        ] {
            let note = NodeNote {
                conditions: before.split_whitespace().map(String::from).collect(),
                ..NodeNote::default()
            };
            let conditions =
                Vec::from_iter(now.split_whitespace().map(|name| json!({ "type": name, "status": "True" })));
            let node = json!({ "metadata": { "name": "w1" }, "status": { "conditions": conditions } });
            let node: LiveNode = serde_json::from_str(&node.to_string()).unwrap();
            assert_eq!(first_change(&node, &note, |_| false).as_deref(), expected);
        }
    }
}
