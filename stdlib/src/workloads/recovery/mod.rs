//! The wait after a drain: all that worked before must work again. These are the workloads that had pods on the node, the pods that
//! stayed, the node itself, and the custom resources of operators.

pub(crate) mod all_workloads;
pub(crate) mod moved;
pub(crate) mod node;
pub(crate) mod owners;

use std::collections::BTreeMap;

use engine::workloads::ReplicaCount;

use self::moved::recovering_workloads;
use self::node::obstacle_on_node;
use super::gates::OperatorGates;
use super::health::crashes::{refuse_crashes, suspect};
use super::wait::obstacle::first_shortage;
use super::wait::{WorkloadReadiness, stale_cache};
use super::watch::WorkloadWatch;
use super::watch::pod_cache::WorkloadId;
use super::watch::reads::ReadMoment;
use super::watch::state::WatchState;
use crate::api;
use crate::verb::Result;

/// Compares a node and its workloads with their state before its drain.
pub(crate) async fn check_recovery(
    watch: &WorkloadWatch,
    gates: &OperatorGates,
    node: &str,
) -> Result<WorkloadReadiness> {
    let Some(note) = watch.state().notes.nodes.get(node).cloned() else {
        return Ok(WorkloadReadiness::Ready);
    };
    if let Some(unknown) = stale_cache(watch, node) {
        return Ok(unknown);
    }
    if watch.settings.only_warns_at(node) {
        return Ok(WorkloadReadiness::Ready);
    }

    refuse_crashes(watch).await?;

    // First the workloads, which need no request while pods are missing.
    let workloads: Vec<WorkloadId> = {
        let state = watch.state();
        note.takes.keys().filter_map(|name| state.pods.id_of(name)).collect()
    };
    watch.read_controllers(&workloads, ReadMoment::Check).await?;
    let of_workloads = {
        let mut state = watch.state();
        watch.count_accepted(&mut state, node);
        let short = recovering_workloads(&state, node, watch.now());
        first_shortage(&mut state, short, watch.now())
    };
    if let Some(obstacle) = of_workloads {
        return Ok(WorkloadReadiness::Blocked(obstacle));
    }
    count_healed(watch, &mut watch.state(), node, &workloads);

    // Then the node with the pods that have stayed, and the objects of operators.
    if let Some(live) = api::find_live_node(&watch.kube, node).await?
        && let Some(obstacle) = obstacle_on_node(watch, &live, &note).await?
    {
        return Ok(WorkloadReadiness::Blocked(obstacle));
    }
    if let Some(obstacle) = suspect(&watch.state(), |_| true, watch.now()) {
        return Ok(WorkloadReadiness::Blocked(obstacle));
    }
    Ok(gates
        .obstacle_of_operators(node, &note)
        .await?
        .map_or(WorkloadReadiness::Ready, WorkloadReadiness::Blocked))
}

/// Protects the only pod of some workloads again, if a user has given up the one before it.
fn count_healed(watch: &WorkloadWatch, state: &mut WatchState, node: &str, workloads: &[WorkloadId]) {
    let mut counts = BTreeMap::new();
    for index in workloads {
        let count = state.count(*index);
        if count.may_stop && count.ready == count.wanted {
            counts.insert(state.pods.name(*index).to_string(), ReplicaCount { may_stop: false, ..count });
        }
    }
    watch.record_counts(state, node, counts);
}
