//! Finds out whether the workloads of a node can spare its pods, and counts these pods before the drain. A drain reserves all of them
//! at once, because two drains could otherwise wait for each other.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::plan;
use engine::workloads::{NodeNote, ReplicaCount};
use rustc_hash::FxHashMap;

use crate::pod_owner::is_known_to_end;
use crate::workloads::controller::{parts, title};
use crate::workloads::health::evidence::counts;
use crate::workloads::rules::{CordonDecision, OtherDrains, OwnPods, WorkloadCounts};
use crate::workloads::urgency::most_urgent_first;
use crate::workloads::wait::obstacle::{WaitObstacle, shortage};
use crate::workloads::watch::pod_cache::{DrainRole, WorkloadId};
use crate::workloads::watch::state::WatchState;

/// Returns whether a workload can spare its pods on a node. `soon` are its pods on other nodes that are about to be reserved.
fn can_spare(
    state: &WatchState,
    index: WorkloadId,
    node: &str,
    own: OwnPods,
    soon: u32,
    counts: WorkloadCounts,
) -> bool {
    let workload = &state.pods.workloads[index];
    let gone = workload.taken.get(node).map_or(0, |taken| taken.saturating_sub(own.ready));
    let own_reserved = if state.pods.is_reserved(node) { own.ready } else { 0 };
    let others = OtherDrains { reserved: soon + workload.reserved.saturating_sub(own_reserved) };
    let is_awaited = || workload.taken.keys().any(|other| other != node && is_active(state, other));
    // A node that is cordoned already has had its place in the queue.
    let counts = WorkloadCounts { spare: counts.spare.filter(|_| own_reserved == 0), ..counts };
    counts.cordon(OwnPods { gone, ..own }, others, is_awaited) == CordonDecision::Proceed
}

/// Returns whether the workloads of a noted node can still recover without another step of the run.
fn is_active(state: &WatchState, node: &str) -> bool {
    state.notes.nodes.get(node).is_some_and(|note| note.is_back && state.waits.contains_key(node))
}

/// Returns the first workload that cannot spare the pods of a node.
pub(crate) fn blocking_workload(state: &mut WatchState, node: &str, now: Duration) -> Option<WaitObstacle> {
    let (index, _) = state
        .workloads_on(node, now)
        .find(|(index, own)| !can_spare(state, *index, node, *own, 0, counts(state, *index, now)))?;

    let obstacle = shortage(state, index, now);
    let drained = state.pods.workloads[index].taken.keys().map(String::as_str);
    let others = Vec::from_iter(drained.filter(|other| *other != node && state.pods.is_reserved(other)));
    if others.is_empty() {
        return Some(obstacle);
    }

    let (workload, others) = (title(&obstacle.place), plan::names(&others));
    let reason = format!("{workload} cannot lose more replicas while {others} is out of service");
    Some(WaitObstacle { reason: reason.into(), ..obstacle })
}

/// Returns the place of the most urgent node for which the fewest workloads would have to wait. Among those, it prefers one
/// without Jobs, which may finish in the meantime.
pub(crate) fn least_blocked(state: &WatchState, nodes: &[&str], now: Duration) -> usize {
    // The ready pods that each workload has on the nodes whose drain begins soon.
    let mut soon = vec![0; state.pods.workloads.len()];
    for node in &state.expected {
        for pod in state.pods.present_on(node) {
            soon[pod.workload.place()] += u32::from(pod.ready_since.is_some());
        }
    }

    let moving = |node: &&str| {
        let workloads = state.pods.present_on(node).iter().map(|pod| pod.workload);
        workloads.filter(|index| state.pods.workloads[*index].role == DrainRole::Moves).collect()
    };
    let places = most_urgent_first(&Vec::from_iter(nodes.iter().map(moving)), |index| {
        let workload = &state.pods.workloads[index];
        (counts(state, index, now), workload.start.unwrap_or_default() + workload.settle())
    });

    // Many nodes have the same workloads, so each is counted only once.
    let mut counted: FxHashMap<WorkloadId, WorkloadCounts> = FxHashMap::default();
    let mut best = (usize::MAX, true, 0);
    for (rank, node) in places.iter().map(|place| nodes[*place]).enumerate() {
        let mut blocking = 0;
        for (index, own) in state.workloads_on(node, now) {
            let counts = *counted.entry(index).or_insert_with(|| counts(state, index, now));
            let soon = soon[index.place()];
            let others = OtherDrains { reserved: soon + state.pods.workloads[index].reserved };
            if counts.delays_drain(own, others) || !can_spare(state, index, node, own, soon, counts) {
                blocking += 1;
            }
            // A node with more obstacles than the best one cannot win, and one with as many only against Jobs.
            if blocking > best.0 || (blocking == best.0 && !best.1) {
                break;
            }
        }

        best = best.min((blocking, blocking > best.0 || has_job(state, node), rank));
        if best.0 == 0 && !best.1 {
            break;
        }
    }
    places.get(best.2).copied().unwrap_or_default()
}

fn has_job(state: &WatchState, node: &str) -> bool {
    let mut workloads = state.pods.present_on(node).iter().map(|pod| pod.workload);
    workloads.any(|index| {
        state.pods.workloads[index].role == DrainRole::Ends
            && is_known_to_end(parts(state.pods.name(index)).1)
    })
}

/// Adds the pods of a node to its note. Returns the sizes of the workloads whose note is missing or outdated.
pub(crate) fn note_pods(
    state: &WatchState,
    node: &str,
    note: &mut NodeNote,
    now: Duration,
) -> BTreeMap<String, ReplicaCount> {
    let mut counts = BTreeMap::new();
    for (index, own) in state.workloads_on(node, now) {
        let name = state.pods.name(index);
        let workload = &state.pods.workloads[index];
        let count = state.count(index);
        if state.notes.counts.get(name) != Some(&count) {
            counts.insert(name.to_string(), count);
        }

        // A repeated drain keeps the numbers of its first attempt.
        if note.takes.contains_key(name) {
            continue;
        }

        // Note how many pods the workload lacks for other reasons than drains.
        let reserved = if state.pods.is_reserved(node) { own.ready } else { 0 };
        let present_or_drained = workload.available() + state.taken_by_others(index, node, reserved);
        // A pod that is starting counts as taken, so that kup waits for the one that replaces it.
        let starting = u32::from(own.ready == 0 && !workload.budgets.is_empty());
        let lacked = state.need(index).saturating_sub(present_or_drained + starting);
        if lacked > 0 {
            note.lacked.insert(name.to_string(), lacked);
        }
        note.takes.insert(name.to_string(), own.ready);
    }

    // Note the pods that do not move: those that stay on the node, and those that end.
    for pod in state.pods.on(node) {
        let name = state.pods.name(pod.workload);
        let workload = &state.pods.workloads[pod.workload];
        match workload.role {
            DrainRole::Stays if pod.ready_since.is_some() && workload.is_awaited() => {
                note.stay.insert(name.to_string());
            }
            DrainRole::Ends => {
                note.ends.insert(name.to_string());
            }
            DrainRole::Stays | DrainRole::Moves => {}
        }
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workloads::watch::tests::{NOW, drain, state_with, web};

    #[test]
    fn a_node_waits_while_another_drain_takes_pods_of_the_same_workload() {
        for (pods, drained, expected) in [
            ("a@w1 b@w2 c@w3", None, None),
            ("a@w1 b@w2 c@w3", Some("w2"), Some("cannot lose more replicas while w2 is out of service")),
            ("a@w1 b@w2:starting c@w3", None, Some("has 2 ready pods (was 3)")),
            ("a@w3 b@w2 c@w3", Some("w2"), None),
        ] {
            let mut state = state_with(pods);
            web(&mut state, 3);
            drained.inspect(|node| drain(&mut state, node));

            let reason = blocking_workload(&mut state, "w1", NOW).map(|obstacle| obstacle.reason.to_string());

            assert_eq!(reason.is_some(), expected.is_some(), "{pods}: {reason:?}");
            assert!(reason.unwrap_or_default().contains(expected.unwrap_or_default()), "{pods}");
        }
    }

    #[test]
    fn a_node_whose_pdb_is_used_up_is_chosen_last() {
        for (pods, spare, chosen) in
            [("a@w1 b@w2 c@w3", 1, 0), ("a@w1 b@w2:starting c@w3", 1, 1), ("a@w1 b@w2:starting c@w3", 2, 0)]
        {
            let mut state = state_with(pods);
            web(&mut state, 3);
            for workload in state.pods.workloads.values_mut() {
                (workload.budgets, workload.spare) = (vec!["shop/web".into()], Some(spare));
            }

            assert_eq!(least_blocked(&state, &["w1", "w4"], NOW), chosen, "{pods} {spare}");
        }
    }
}
