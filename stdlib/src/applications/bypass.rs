//! Protects the workloads of a PDB in `bypass_pdbs`, which the API no longer does. Their turns and rounds are those of a StatefulSet
//! without a PDB. Each deletion also waits for the previous one, because a PDB can cover several workloads, and `health=warn`
//! disables the rounds.

use super::follow::Sight;
use super::pods::{Role, WorkloadId};
use super::rules::{Counts, Missing};
use super::{State, Watch, title};
use crate::verb::*;

/// How long after its grace period a Terminating pod delays deletions. On a dead node, it never ends.
const OVERDUE: Duration = Duration::from_secs(60);

impl State {
    /// Returns whether a drain bypasses the PDB of a workload.
    pub(super) fn is_bypassed(&self, index: WorkloadId) -> bool {
        self.pods.workloads[index].budgets.iter().any(|budget| self.bypassed.contains(budget))
    }

    fn has_ending_pod(&self, index: WorkloadId, wall: Duration) -> bool {
        let overdue = timestamp(wall.saturating_sub(OVERDUE)).as_second();
        let mut endings = self.pods.ending(index).filter_map(|pod| pod.ending.as_ref());
        self.pods.of(index).any(|pod| pod.is_leaving)
            || (self.pods.workloads[index].ending > 0 && endings.any(|end| end.limit.0.as_second() > overdue))
    }

    fn awaits_replacement(&self, index: WorkloadId, node: &str, now: Duration) -> bool {
        let workload = &self.pods.workloads[index];
        if workload.role != Role::Moves {
            return false;
        }

        // The journal has no size for a workload that the run ignores.
        let counts = self.counts(index, now);
        let need = if workload.is_awaited() { counts.need } else { counts.size };

        let here = self.pods.on(node).filter(|pod| pod.workload == index && pod.ready_since.is_some());
        let gone = workload.taken.get(node).unwrap_or(&0).saturating_sub(here.count() as u32);
        let missing = Missing {
            is_starting: self.is_starting(index),
            is_homeless: workload.homeless > 0,
            is_drained: !workload.taken.is_empty(),
            ..Missing::default()
        };
        Counts { need, ..counts }.delays_deletion(missing, gone)
    }
}

impl Watch {
    /// Records the PDBs that a drain bypasses. `kup resume --set` can add some at any time.
    pub(super) fn note_bypassed(&self, drain: &DrainArgs) {
        self.state().bypassed.extend(drain.bypass_pdbs.iter().flatten().cloned());
    }

    /// Counts a pod as leaving, so that no other drain deletes one of the same PDB. Returns the obstacle if the pod must wait.
    pub(crate) fn reserve_deletion(&self, node: &str, uid: &str, budget: &str) -> Option<String> {
        let now = self.now();
        let mut state = self.state();
        let is_current = matches!(state.sight, Sight::Watching | Sight::Listed(_));
        let Some(pod) = state.pods.get(uid).filter(|_| is_current) else {
            return Some("kup has no current list of them".to_string());
        };
        let (own, is_ready) = (pod.workload, pod.ready_since.is_some());

        // The PDB may be newer than kup's list, or select only some pods. The round has then relied on wrong facts.
        let is_covered =
            |index: WorkloadId| state.pods.workloads[index].budgets.iter().any(|name| name == budget);
        if !is_covered(own) {
            state.pods.workloads[own].budgets.push(budget.to_string());
            return Some("kup is checking their workload".to_string());
        }

        for index in state.pods.ids().filter(|index| is_covered(*index)) {
            let workload = title(state.pods.name(index));
            if state.has_ending_pod(index, self.session.ports.clock.wall()) {
                return Some(format!("a pod of {workload} is still Terminating"));
            }
            if is_ready && state.awaits_replacement(index, node, now) {
                return Some(format!("{workload} has not recovered yet"));
            }
        }
        state.evict(uid, now);
        None
    }
}
