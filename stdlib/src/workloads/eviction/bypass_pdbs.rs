//! Decides when a drain may delete a pod whose PDB is in `bypass_pdbs`. Its workload gets the rules of a StatefulSet without a PDB.
//! Each deletion also waits for the previous one, because a PDB can cover several workloads, and `health=warn` disables those rules.

use std::time::Duration;

use crate::verb::timestamp;
use crate::workloads::controller::title;
use crate::workloads::health::evidence::counts;
use crate::workloads::rules::{MissingPodState, WorkloadCounts};
use crate::workloads::watch::WorkloadWatch;
use crate::workloads::watch::pod_cache::{DrainRole, WorkloadId};
use crate::workloads::watch::state::WatchState;

/// How long after its grace period a Terminating pod delays deletions. On a dead node, it never ends.
const OVERDUE: Duration = Duration::from_secs(60);

/// Counts a pod as leaving, so that no other drain deletes one of the same PDB. Returns the obstacle if the pod must wait.
pub(crate) fn reserve_deletion(watch: &WorkloadWatch, node: &str, uid: &str, budget: &str) -> Option<String> {
    let now = watch.now();
    let mut state = watch.state();
    let is_current = state.status.is_current();
    let Some(pod) = state.pods.get(uid).filter(|_| is_current) else {
        return Some("kup has no current list of them".to_string());
    };
    let (own, is_ready) = (pod.workload, pod.ready_since.is_some());

    // The PDB may be newer than kup's list, or select only some pods. The eviction decision has then relied on wrong facts.
    let is_covered =
        |index: WorkloadId| state.pods.workloads[index].budgets.iter().any(|name| name == budget);
    if !is_covered(own) {
        state.pods.workloads[own].budgets.push(budget.to_string());
        return Some("kup is checking their workload".to_string());
    }

    for index in state.pods.ids().filter(|index| is_covered(*index)) {
        let workload = title(state.pods.name(index));
        if has_ending_pod(&state, index, watch.wall()) {
            return Some(format!("a pod of {workload} is still Terminating"));
        }
        if is_ready && awaits_replacement(&state, index, node, now) {
            return Some(format!("{workload} has not recovered yet"));
        }
    }
    state.evict(uid, now);
    None
}

fn has_ending_pod(state: &WatchState, index: WorkloadId, wall: Duration) -> bool {
    let overdue = timestamp(wall.saturating_sub(OVERDUE)).as_second();
    let mut endings = state.pods.ending(index).filter_map(|pod| pod.ending.as_ref());
    state.pods.of(index).any(|pod| pod.is_leaving)
        || (state.pods.workloads[index].ending > 0 && endings.any(|end| end.limit.0.as_second() > overdue))
}

fn awaits_replacement(state: &WatchState, index: WorkloadId, node: &str, now: Duration) -> bool {
    let workload = &state.pods.workloads[index];
    if workload.role != DrainRole::Moves {
        return false;
    }

    // The journal has no size for a workload that the run ignores.
    let counts = counts(state, index, now);
    let need = if workload.is_awaited() { counts.need } else { counts.size };

    let here = state.pods.on(node).filter(|pod| pod.workload == index && pod.ready_since.is_some());
    let gone = workload.taken.get(node).unwrap_or(&0).saturating_sub(here.count() as u32);
    let missing = MissingPodState { is_drained: !workload.taken.is_empty(), ..state.missing(index, now) };
    WorkloadCounts { need, ..counts }.delays_deletion(missing, gone)
}
