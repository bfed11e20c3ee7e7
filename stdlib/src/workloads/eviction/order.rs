//! The order in which a drain evicts the pods of a node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::injectors::Injectors;
use crate::workloads::health::evidence::counts;
use crate::workloads::watch::pod_cache::{CachedPod, DrainRole, WorkloadId};
use crate::workloads::watch::state::WatchState;

/// The pods that leave a node before others.
#[derive(Default)]
pub(crate) struct EvictionOrder {
    /// The UIDs of the ready pods that go first.
    pub(crate) first: BTreeSet<String>,
    /// The UIDs of the ready pods that wait for them.
    pub(crate) later: BTreeSet<String>,
    /// Describes the pods that go first.
    pub(crate) who: &'static str,
}

/// Returns the order of the pods that a drain has not evicted yet.
pub(super) fn order(
    state: &WatchState,
    injectors: &Injectors,
    node: &str,
    uids: &[&str],
    now: Duration,
) -> EvictionOrder {
    let mut ready: BTreeMap<WorkloadId, Vec<&str>> = BTreeMap::new();
    for uid in uids {
        if let Some(pod) = state.pods.get(uid)
            && pod.ready_since.is_some()
            && !pod.is_leaving
        {
            ready.entry(pod.workload).or_default().push(uid);
        }
    }

    // Pods that their budget may never release go first. Otherwise the other workloads could lose their pods for nothing.
    let mut order = EvictionOrder { who: "pods that are covered by a PDB", ..EvictionOrder::default() };
    let mut others = Vec::new();
    for (index, pods_here) in ready.clone() {
        let workload = &state.pods.workloads[index];
        // After a failed drain, the new pod can start on the same node. That does not show that another node has room.
        let is_elsewhere = |pod: &CachedPod| !pod.is_unschedulable && state.pods.node_of(pod) != Some(node);
        let starts_elsewhere = || state.pods.unready(index).any(is_elsewhere);
        if let Some(spare) = workload.spare
            && !workload.needs_neighbours
            && !state.is_bypassed(index)
            && counts(state, index, now).goes_first(pods_here.len() as u32, spare, starts_elsewhere)
        {
            order.first.extend(pods_here.into_iter().map(str::to_string));
        } else {
            others.extend(pods_here);
        }
    }

    if !order.first.is_empty() {
        order.later.extend(others.into_iter().map(str::to_string));
        return order;
    }

    // A database with one pod leaves after its possible clients. Their new pods may not start without it, and the drain would wait
    // for them while the database waits for its node.
    order.who = "pods that may need its data";
    for (index, pods_here) in ready {
        let workload = &state.pods.workloads[index];
        let awaits_others = workload.needs_neighbours
            || injectors.is_injector(index)
            || (!workload.budgets.is_empty() && workload.spare.is_none());
        if workload.has_claim && workload.size() == 1 {
            order.later.extend(pods_here.into_iter().map(str::to_string));
        } else if !workload.has_claim
            && workload.role == DrainRole::Moves
            && workload.size() > 1
            && !awaits_others
        {
            order.first.extend(pods_here.into_iter().map(str::to_string));
        }
    }
    if order.first.is_empty() || order.later.is_empty() { EvictionOrder::default() } else { order }
}
