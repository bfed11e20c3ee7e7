//! Asks one question about each crashed pod: does it fail where the run has changed something, and not elsewhere or before?
//!
//! kup cannot know which pod needs which workload, so an exit during one of the run's outages does not count. It is still
//! recorded, and the pod must outlive it. Another team's release excuses no failure that the revision before it already had.
//! `tests/workloads/random_timelines/` keeps the score of false stops and missed faults; change no rule without it.
//!
//! Known limit: two causes in one workload can look like a third. `KUP_SEED=30019` of `random_timelines` stops for a release that
//! crashes exactly as an outage did, and `KUP_SEED=30657` takes a slow crash loop for an outage's echo.

use std::time::Duration;

use engine::workload_history::{PodCrashes, UnrelatedCause};

use super::WorkloadStability;
use super::attribution::{is_in_rollout, revision_uptime};
use super::habits::is_habit;
use super::watch_after_crash::{hold, suspicious_uptime};
use crate::workloads::watch::pod_cache::{CachedPod, WorkloadId};
use crate::workloads::watch::state::WatchState;

/// For how many seconds kup waits while a workload crashes on changed and unchanged nodes alike.
const PATIENCE: i64 = 10 * 60;

pub(super) fn stability(state: &WatchState, index: WorkloadId, now: Duration) -> WorkloadStability {
    let all = state.pods.workloads[index].history.crashes.iter();
    all.map(|(name, crashes)| judge_pod(state, index, name, crashes, now)).max().unwrap_or_default()
}

/// Returns the crashed pod that weighs most against a workload.
pub(super) fn worst_crash(
    state: &WatchState,
    index: WorkloadId,
    now: Duration,
) -> Option<(&String, &PodCrashes)> {
    let all = state.pods.workloads[index].history.crashes.iter();
    all.max_by_key(|(name, one)| (judge_pod(state, index, name, one, now), one.on_changed_node, one.at))
}

pub(super) fn judge_pod(
    state: &WatchState,
    index: WorkloadId,
    name: &str,
    crashes: &PodCrashes,
    now: Duration,
) -> WorkloadStability {
    let workload = &state.pods.workloads[index];
    let history = &workload.history;
    let is_affected = crashes.on_changed_node || crashes.in_outage || state.notes.changes.has_new_server;
    if !is_affected
        || state.notes.excluded_nodes.contains(&crashes.node)
        || !is_open(state, index, name, crashes, now)
    {
        return WorkloadStability::Stable;
    }

    // A new revision has no "before", so only another one of its pods can show that it works.
    if crashes.in_rollout && history.rollout.is_some() && revision_uptime(state, index, now) < hold(crashes) {
        let fails_anywhere =
            history.crashes.values().any(|one| one.in_rollout && one.count > 0 && !one.on_changed_node);
        let is_witness = |pod: &CachedPod| {
            let has_crashed = history.crashes.get(&*pod.name).is_some_and(|own| own.count > 0);
            pod.revision == workload.rolling_revision() && *pod.name != *name && pod.can_run() && !has_crashed
        };
        return match (fails_anywhere || !crashes.on_changed_node, state.pods.of(index).any(is_witness)) {
            (true, _) => WorkloadStability::Stable,
            (false, true) if crashes.count <= 2 => WorkloadStability::Unproven,
            (false, _) => WorkloadStability::Undecided,
        };
    }

    if crashes.count > 1 {
        let has_waited = crashes.at - crashes.since >= PATIENCE;
        // If the crashes began when the run took another workload down, this one may not be reachable again.
        let is_ours = match crashes_elsewhere(state, index, crashes, now) {
            0 => true,
            2.. if has_waited && !history.crashes.values().any(|one| one.in_outage) => {
                return WorkloadStability::Undecided;
            }
            2.. => has_waited,
            1 => false,
        };
        // After a resume, the user may have fixed the cause. So only a new crash stops the run again.
        return if is_ours && workload.has_crashed_again {
            WorkloadStability::Repeating
        } else {
            WorkloadStability::Unproven
        };
    }

    // In a large cluster, some pod on an unchanged node is always restarting. But restarts in an outage must end with it.
    let has_restarted = crashes.in_outage || history.unrelated == Some(UnrelatedCause::ApiOutage);
    let is_explained = has_restarted
        && history.is_client
        && crashes.count == 0
        && crashes.uptime > suspicious_uptime(history);
    if (crashes.on_changed_node || has_restarted) && !is_explained {
        WorkloadStability::Unproven
    } else {
        WorkloadStability::Stable
    }
}

/// Returns whether a crashed pod has yet to stay up, or to reach its usual end.
fn is_open(state: &WatchState, index: WorkloadId, name: &str, crashes: &PodCrashes, now: Duration) -> bool {
    let history = &state.pods.workloads[index].history;
    let has_stayed_up = |pod: &&CachedPod| {
        // A pod that never becomes Ready again is simply missing.
        let later = pod.exit.as_ref().filter(|exit| exit.at > crashes.at);
        pod.is_steady(hold(crashes), now)
            || later.is_some_and(|exit| crashes.count == 0 || is_habit(history, pod, exit))
    };

    // If the pod is gone, another one on a changed node must show that the workload can run there.
    let mut witnesses = Vec::from_iter(state.pods.of(index).filter(|pod| &*pod.name == name));
    if witnesses.is_empty() && crashes.count > 0 && history.flapping.is_empty() {
        // The pods of a new revision that fail are judged on their own.
        let can_show = |pod: &&CachedPod| !is_in_rollout(state, pod) || (pod.exit.is_none() && pod.can_run());
        witnesses.extend(state.pods.of(index).filter(|pod| state.is_on_changed_node(pod)).filter(can_show));
        if let Some(successor) = witnesses.iter().find(|pod| state.pods.node_of(pod) == Some(&crashes.node)) {
            witnesses = vec![successor];
        }
    }
    !witnesses.is_empty() && !witnesses.iter().any(has_stayed_up)
}

/// Returns how often at least half of the pods on unchanged nodes have crashed, unless they have outlived two of these crashes.
fn crashes_elsewhere(state: &WatchState, index: WorkloadId, crashes: &PodCrashes, now: Duration) -> u32 {
    if state.notes.changes.has_new_server {
        return 0;
    }

    // The crashes of a broken release say nothing about an older failure, and those of the pods that it has replaced still count.
    let history = &state.pods.workloads[index].history;
    let mut gone = history.crashes.clone();
    gone.retain(|_, one| !one.on_changed_node && one.at >= crashes.previous);
    let mut counts = Vec::new();
    for pod in state.pods.of(index) {
        gone.remove(&*pod.name);
        let own = history.crashes.get(&*pod.name).filter(|own| crashes.in_rollout || !own.in_rollout);
        if state.is_on_changed_node(pod) || history.flapping.contains(&*pod.name) {
            continue;
        }
        let started = pod.exit.as_ref().and_then(|exit| exit.running_since);
        counts.push(match own {
            Some(own) if !pod.is_steady(hold(crashes), now) => own.count.max(1),
            Some(_) => u32::from(started > Some(crashes.previous)),
            None => 0,
        });
    }
    counts.extend(gone.values().filter(|one| !one.in_rollout).map(|one| one.count));
    counts.sort_unstable();
    counts.get(counts.len() / 2).copied().unwrap_or(0)
}
