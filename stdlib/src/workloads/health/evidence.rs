//! Collects the facts about one workload that the drain rules and the health verdict need.

use std::time::Duration;

use engine::workloads::ReplicaCount;
use runtime::action::Context;

use super::WorkloadEvidence;
use super::attribution::{unrelated, without_unrelated};
use super::controller_status::ControllerStatus;
use super::stability::stability;
use crate::pod_owner::has_equal_pods;
use crate::workloads::controller::parts;
use crate::workloads::rules::WorkloadCounts;
use crate::workloads::watch::WorkloadWatch;
use crate::workloads::watch::pod_cache::WorkloadId;
use crate::workloads::watch::state::WatchState;

impl ControllerStatus {
    /// Returns the evidence for a comparison with an earlier size. A run without a watch knows only the numbers.
    pub(crate) fn evidence(
        &self,
        cx: &Context,
        watch: Option<&WorkloadWatch>,
        name: &str,
        before: ReplicaCount,
    ) -> WorkloadEvidence {
        let mut evidence = WorkloadEvidence { before, now: self.count, ..WorkloadEvidence::default() };
        if let Some(watch) = watch {
            let state = watch.state();
            evidence = common_evidence(&state, name, before, self.count, watch.now());
            // The pods that it lacked before can be the same ones.
            let lacked = self.count.wanted - evidence.had();
            evidence.excluded = pods_of_excluded_nodes(&state, name, self.count).saturating_sub(lacked);
        }

        if self.is_daemon_set {
            evidence.excluded = evidence.excluded.max(cx.inventory.excluded.len() as u32);
        }
        evidence.is_exempt |= self.is_ignored;
        evidence
    }
}

/// Returns the numbers of a workload for the rules.
pub(crate) fn counts(state: &WatchState, index: WorkloadId, now: Duration) -> WorkloadCounts {
    let workload = &state.pods.workloads[index];
    let (_, kind, _) = parts(state.pods.name(index));
    let count = state.count(index);
    let mut need = state.need_with(index, count);
    // Other kinds often need a majority, whoever has taken the missing pods.
    if has_equal_pods(kind) {
        need = without_unrelated(state, index, need, now);
    }
    let is_bypassed = state.is_bypassed(index);
    WorkloadCounts {
        size: workload.size().saturating_sub(workload.displaced()),
        need,
        available: workload.available(),
        steady: workload.steady(now),
        has_budget: !workload.budgets.is_empty() && !is_bypassed,
        spare: workload.spare.filter(|_| !state.waits_for_jobs),
        has_equal_pods: has_equal_pods(kind) && !is_bypassed,
        is_protected: state.is_protected(index),
        may_stop: count.may_stop,
    }
}

/// Returns the evidence for a workload whose pods the watch counts itself.
pub(crate) fn watched_evidence(state: &WatchState, index: WorkloadId, now: Duration) -> WorkloadEvidence {
    let count = state.count(index);
    // The `replicas` of an operator need not be its number of pods.
    let before = ReplicaCount { wanted: count.wanted.max(count.ready), ..count };
    let steady = ReplicaCount { ready: state.pods.workloads[index].steady(now), ..before };

    let mut evidence = common_evidence(state, state.pods.name(index), before, steady, now);
    evidence.is_exempt = !state.is_protected(index);
    evidence.excluded = stranded_pods(state, index);
    // Its count already follows an acceptance, and grows again when it heals.
    evidence.accepted = evidence.accepted.and(Some(count.ready));
    evidence
}

fn common_evidence(
    state: &WatchState,
    name: &str,
    before: ReplicaCount,
    count: ReplicaCount,
    now: Duration,
) -> WorkloadEvidence {
    let mut evidence = WorkloadEvidence { before, now: count, ..WorkloadEvidence::default() };
    evidence.unawaited_on = state.notes.unawaited.get(name).cloned();
    if state.notes.before_accepting.contains_key(name) {
        let counted = state.notes.counts.get(name).filter(|_| !state.notes.accepted.contains(name));
        evidence.accepted = Some(counted.map_or(0, |counted| counted.kept(count.wanted)));
    }

    if let Some(index) = state.pods.id_of(name) {
        evidence.is_exempt = state.pods.workloads[index].has_ignored_pods;
        evidence.displaced = state.pods.workloads[index].displaced();
        evidence.unrelated = unrelated(state, index, now);
        evidence.stability = stability(state, index, now);
    }
    evidence
}

/// Returns how many missing pods of a workload belong to nodes that are left out.
fn pods_of_excluded_nodes(state: &WatchState, name: &str, count: ReplicaCount) -> u32 {
    let pods = match parts(name) {
        (_, "DaemonSet", _) => state.notes.excluded_nodes.len() as u32,
        _ => state.notes.excluded.get(name).copied().unwrap_or(0),
    };
    let Some(index) = state.pods.id_of(name) else { return pods };

    let missing = count.wanted.saturating_sub(count.ready);
    pods.max(unready_on_excluded_nodes(state, index)).min(without_new_node(state, index, missing))
}

/// Returns how many pods of a workload wait for the repair of a node that is left out. A StatefulSet does not replace them.
fn stranded_pods(state: &WatchState, index: WorkloadId) -> u32 {
    let unready = unready_on_excluded_nodes(state, index);
    if unready == 0 {
        return 0;
    }

    let workload = &state.pods.workloads[index];
    let missing = workload.size().saturating_sub(workload.available());
    unready.min(without_new_node(state, index, missing))
}

fn unready_on_excluded_nodes(state: &WatchState, index: WorkloadId) -> u32 {
    let there = state.notes.excluded_nodes.iter().flat_map(|node| state.pods.all_on(node));
    there.filter(|pod| pod.workload == index && pod.ready_since.is_none()).count() as u32
}

/// Returns how many of the `missing` pods of a workload have not found a node in service. The others must start there.
fn without_new_node(state: &WatchState, index: WorkloadId, missing: u32) -> u32 {
    let elsewhere = state.unready_in_service(index).filter(|pod| !pod.is_unschedulable).count();
    missing.saturating_sub(elsewhere as u32)
}
