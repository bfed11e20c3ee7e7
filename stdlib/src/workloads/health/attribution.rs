//! Finds the pods that fail through no fault of the run: in an old crash loop, in another team's rollout, or after another
//! client's eviction.

use std::time::Duration;

use engine::inventory::Node;
use engine::workload_history::{PodCrashes, UnrelatedCause, WorkloadHistory};

use super::UnrelatedPods;
use super::watch_after_crash::hold_after;
use crate::api::{self, ContainerExit};
use crate::workloads::controller::parts;
use crate::workloads::watch::pod_cache::{CachedPod, PROVEN, SETTLE, WorkloadId};
use crate::workloads::watch::state::WatchState;

/// Returns the pods that a workload lacks through no fault of the run.
pub(crate) fn unrelated(state: &WatchState, index: WorkloadId, now: Duration) -> Option<UnrelatedPods> {
    let workload = &state.pods.workloads[index];
    let history = &workload.history;
    let has_history = !history.flapping.is_empty() || history.rollout.is_some() || history.evicted > 0;
    let cannot_start = workload.failing > 0 && state.pods.unready(index).any(|pod| pod.cannot_start);
    if !has_history && !cannot_start && !has_accepted_crashes(state, index) {
        return None;
    }

    // The successor of a flapping or evicted pod inherits its excuse.
    let original =
        state.pods.of(index).filter(|pod| !pod.is_leaving && history.flapping.contains(&*pod.name));
    let mut flapping = history.flapping.len().saturating_sub(original.count());
    let mut evicted = history.evicted;
    let proven = revision_uptime(state, index, now);

    let mut causes = Vec::new();
    let mut others = 0;
    for pod in state.pods.of(index).filter(|pod| !pod.is_leaving) {
        if pod.is_steady(workload.settle(), now) {
            others += 1;
        } else if let Some(cause) = own_cause(state, pod, proven, now) {
            causes.push(cause);
        } else if flapping > 0 && pod.can_run() {
            flapping -= 1;
            causes.push(UnrelatedCause::Flapping);
        } else if evicted > 0 && !state.is_on_touched_node(pod) {
            evicted -= 1;
            causes.push(UnrelatedCause::Evicted);
        } else {
            others += 1;
        }
    }

    let uncreated = workload.size().saturating_sub(others + causes.len() as u32);
    causes.extend(std::iter::repeat_n(UnrelatedCause::Flapping, flapping.min(uncreated as usize)));
    Some(UnrelatedPods { cause: *causes.first()?, pods: causes.len() as u32, others })
}

/// Returns how many of the `needed` pods of a workload the run must answer for.
pub(crate) fn without_unrelated(state: &WatchState, index: WorkloadId, needed: u32, now: Duration) -> u32 {
    unrelated(state, index, now).map_or(needed, |unrelated| unrelated.lower(needed))
}

/// Returns whether the run is not at fault if this pod fails.
pub(crate) fn is_unrelated(state: &WatchState, pod: &CachedPod, now: Duration) -> bool {
    own_cause(state, pod, revision_uptime(state, pod.workload, now), now).is_some()
}

/// `proven` is the result of [`revision_uptime`].
fn own_cause(state: &WatchState, pod: &CachedPod, proven: Duration, now: Duration) -> Option<UnrelatedCause> {
    let (name, history) = (state.pods.name(pod.workload), &state.pods.workloads[pod.workload].history);
    if history.flapping.contains(&*pod.name) && pod.can_run() {
        return Some(UnrelatedCause::Flapping);
    }
    if pod.exit.is_some() && has_accepted_crashes(state, pod.workload) {
        return Some(UnrelatedCause::Accepted);
    }
    let needed = pod.exit.as_ref().map_or(PROVEN, |exit| hold_after(exit.uptime).max(PROVEN));
    let is_unproven = is_in_rollout(state, pod) && proven < needed;
    if is_unproven && !history.had_regressed() && !fails_only_here(state, pod, now) {
        return Some(UnrelatedCause::Rollout);
    }
    let is_untouched = !state.is_on_touched_node(pod) && !may_have_evicted(state, name);
    (pod.cannot_start && is_untouched).then_some(UnrelatedCause::CannotStart)
}

/// A crash loop has no fixed number of ready pods that a user could accept.
pub(super) fn has_accepted_crashes(state: &WatchState, index: WorkloadId) -> bool {
    state.pods.workloads[index].history.crashes.values().any(|crashes| crashes.count > 1)
        && state.notes.before_accepting.contains_key(state.pods.name(index))
}

/// Returns whether a pod fails on a changed node, while the same revision runs for longer on an unchanged one.
fn fails_only_here(state: &WatchState, pod: &CachedPod, now: Duration) -> bool {
    let longer = SETTLE + Duration::from_secs(pod.exit.as_ref().map_or(0, |exit| exit.uptime));
    let mut equals = state.pods.of(pod.workload).filter(|other| other.revision == pod.revision);
    state.is_on_changed_node(pod)
        && equals.any(|other| {
            !state.is_on_changed_node(other) && other.exit.is_none() && other.is_steady(longer, now)
        })
}

/// Returns whether a pod has the revision that someone else is rolling out.
pub(super) fn is_in_rollout(state: &WatchState, pod: &CachedPod) -> bool {
    pod.revision.is_some() && pod.revision == state.pods.workloads[pod.workload].rolling_revision()
}

/// Returns whether that revision can be the cause of an exit. It is not if the one before it had failed in the same way.
pub(super) fn follows_rollout(
    state: &WatchState,
    history: &WorkloadHistory,
    pod: &CachedPod,
    exit: &ContainerExit,
) -> bool {
    if history.had_regressed() {
        return is_in_rollout(state, pod) && !state.is_on_changed_node(pod);
    }
    let mut old = history.crashes.values().filter(|old| !old.in_rollout);
    let is_alike = |old: &PodCrashes| old.exit.split(" after ").next() == exit.text.split(" after ").next();
    is_in_rollout(state, pod)
        && !old.any(|old| is_alike(old) && old.uptime.abs_diff(exit.uptime) <= 2 + exit.uptime / 10)
}

/// Returns the longest time for which a pod of that revision has stayed Ready.
pub(super) fn revision_uptime(state: &WatchState, index: WorkloadId, now: Duration) -> Duration {
    let uptimes = state.pods.of(index).filter(|pod| is_in_rollout(state, pod)).map(|pod| pod.uptime(now));
    uptimes.fold(Duration::from_secs(state.pods.workloads[index].history.proven), Duration::max)
}

/// Returns whether the run itself may have edited a workload. An upgrade replaces the system's add-ons, and a user's command
/// can be `kubectl`. The rollout of a regressed workload is an attempt to repair it, which can fail.
pub(crate) fn may_have_edited(state: &WatchState, name: &str) -> bool {
    let changes = &state.notes.changes;
    let is_worker = |host: &String| state.inventory.nodes.get(host).is_some_and(Node::is_worker);
    parts(name).0 == api::SYSTEM
        || changes.edits_objects
        || changes.failed.contains(name)
        || !changes.custom_hosts.iter().all(|host| host.as_ref().is_some_and(is_worker))
}

pub(crate) fn may_have_evicted(state: &WatchState, name: &str) -> bool {
    let changes = &state.notes.changes;
    changes.drained.contains(name) || changes.replaces_nodes || may_have_edited(state, name)
}

/// Returns whether the pod that has preempted one of a workload can be the replacement of an evicted pod, or come from a change
/// of the run. The scheduler does not name it, but it has a higher priority, and no node yet.
pub(crate) fn may_have_preempted(state: &WatchState, index: WorkloadId) -> bool {
    let changes = &state.notes.changes;
    let victim = state.pods.workloads[index].priority;
    let mut waiting =
        state.pods.workloads.iter().filter(|(_, one)| one.without_node > 0 && one.priority > victim);
    changes.replaces_nodes
        || changes.edits_objects
        || waiting.any(|(name, one)| !one.taken.is_empty() || parts(name).0 == api::SYSTEM)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workloads::watch::tests::{drain, state_with, web};

    #[test]
    fn a_preemption_is_the_runs_only_if_an_evicted_pod_can_have_caused_it() {
        for (pods, is_drained, victim_priority, is_ours) in [
            ("a@w1 b:pending", true, -1, true),
            ("a@w1 b:pending", true, 0, false),
            ("a@w1 b:pending", false, -1, false),
            ("a@w1 b@w2:starting", true, -1, false),
        ] {
            let mut state = state_with(pods);
            web(&mut state, 2);
            if is_drained {
                drain(&mut state, "w1");
            }
            let victim = state.pods.add_name("shop/Deployment/batch");
            state.pods.workloads[victim].priority = victim_priority;
            assert_eq!(may_have_preempted(&state, victim), is_ours, "{pods} {is_drained} {victim_priority}");
        }
    }
}
