//! Finds the workloads that stop only because several nodes are drained at the same time. No disruption budget protects them,
//! and their pods have no other node.

use std::collections::{BTreeMap, HashMap, HashSet};

use engine::problem::Finding;

use super::cluster::ForecastCluster;
use super::ids::WorkloadIndex;
use super::{AvailabilityChange, DrainForecast, ForecastShortage};
use crate::finding::BATCH_TOO_LARGE;

/// The time between two drains that run one after the other, in milliseconds. All pods have started by then.
const APART: u64 = 24 * 3600 * 1000;

/// Returns a finding for each workload that stops only because several of its nodes are drained together,
/// with the key of a drain at which it stops. `planned` is the forecast of `availability_changes` for this cluster.
pub(crate) fn stopped_by_batches(
    cluster: &ForecastCluster,
    availability_changes: &[AvailabilityChange],
    planned: &[DrainForecast],
) -> Vec<(String, Finding)> {
    let mut stopped = stopped(cluster, planned);
    stopped.retain(|name, _| is_drained_together(name, availability_changes, planned));
    if stopped.is_empty() {
        return Vec::new();
    }

    // Those that also stop with one node at a time are not the fault of the batch.
    let alone = cluster.play(&one_at_a_time(availability_changes)).drains;
    let anyway = self::stopped(cluster, &alone);
    let mut findings = Vec::new();
    for (name, (drain, short)) in stopped {
        if anyway.contains_key(name) {
            continue;
        }

        let ForecastShortage { ready, wanted, .. } = short;
        let majority = if *ready > 0 { " (less than a majority)" } else { "" };
        let text = format!(
            "{name} would have {ready} of {wanted} pods{majority}, because several of its nodes are drained together"
        );
        let hint = "use a smaller `batch` for these nodes, or add a PDB for the workload";
        findings.push((drain.step.clone(), BATCH_TOO_LARGE.at(name, text).with_hint(hint)));
    }
    findings
}

/// Returns the workloads without a budget that stop until a node is back, each at its worst moment. One whose pods have an
/// identity, such as a database, usually needs a majority of them.
fn stopped<'f>(
    cluster: &ForecastCluster,
    drains: &'f [DrainForecast],
) -> BTreeMap<&'f str, (&'f DrainForecast, &'f ForecastShortage)> {
    let protected: HashSet<WorkloadIndex> =
        cluster.budgets.iter().flat_map(|budget| &budget.workloads).copied().collect();
    let workloads =
        cluster.all_workloads().filter(|(id, workload)| !protected.contains(id) && !workload.is_job);
    let is_stateful: HashMap<&str, bool> =
        workloads.map(|(_, workload)| (workload.name.as_str(), workload.is_stateful)).collect();

    let mut stopped: BTreeMap<&str, (&DrainForecast, &ForecastShortage)> = BTreeMap::new();
    for drain in drains {
        for short in drain.short.iter().filter(|short| !short.why.is_empty()) {
            let Some(is_stateful) = is_stateful.get(short.workload.as_str()) else { continue };
            // One of two pods is the most that a drain can leave.
            if short.ready == 0 || (*is_stateful && short.wanted > 2 && 2 * short.ready <= short.wanted) {
                let worst = stopped.entry(&short.workload).or_insert((drain, short));
                if short.ready < worst.1.ready {
                    *worst = (drain, short);
                }
            }
        }
    }
    stopped
}

/// Returns whether several nodes are out of service at the same time whose pods of a workload find no other node. Otherwise
/// the workload stops for another reason, for example because its pods start slowly.
fn is_drained_together(
    workload: &str,
    availability_changes: &[AvailabilityChange],
    planned: &[DrainForecast],
) -> bool {
    let is_meant = |short: &ForecastShortage| short.workload == workload && !short.why.is_empty();
    let own = planned.iter().filter(|drain| !drain.leaves && drain.short.iter().any(is_meant));
    let own: HashSet<&str> = own.map(|drain| drain.node.as_str()).collect();

    let mut out: HashSet<&str> = HashSet::new();
    for availability_change in availability_changes
        .iter()
        .filter(|availability_change| own.contains(availability_change.node.as_str()))
    {
        match availability_change.drain {
            Some(_) => out.insert(availability_change.node.as_str()),
            None => out.remove(availability_change.node.as_str()),
        };
        if out.len() > 1 {
            return true;
        }
    }
    false
}

/// Returns the same availability changes, but each node is back before the next one is drained.
fn one_at_a_time(availability_changes: &[AvailabilityChange]) -> Vec<AvailabilityChange> {
    let mut drained: HashMap<&str, u64> = HashMap::new();
    let mut apart = Vec::new();
    for (place, availability_change) in (0..).zip(availability_changes) {
        if availability_change.drain.is_some() {
            drained.insert(&availability_change.node, place);
        }
        let place = drained.get(availability_change.node.as_str()).copied().unwrap_or(place);
        apart.push(AvailabilityChange { at: place * APART, ..availability_change.clone() });
    }
    apart.sort_by_key(|availability_change| availability_change.at);
    apart
}
