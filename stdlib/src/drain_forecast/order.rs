//! Looks for workers to begin with, so that the drains disrupt less. An empty node early in the run can take pods for which no
//! node had room before.

use std::collections::{HashMap, HashSet};

use engine::inventory::Inventory;
use serde::{Deserialize, Serialize};

use super::cluster::ForecastCluster;
use super::{AvailabilityChange, DrainForecast, DrainVerdict};

/// The most drains for which another order is tried. In a larger cluster, the first few nodes make little difference.
pub(super) const MOST_DRAINS: usize = 500;

/// The most nodes that a proposal names.
const NAMED: usize = 5;

/// An order of the workers that disrupts less than the planned one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BetterOrder {
    /// The workers to begin with. The others follow in their usual order.
    pub first: Vec<String>,
    /// The disruption of the planned order.
    pub planned: Disruption,
    /// The disruption of this order.
    pub then: Disruption,
}

/// The downtime that the drains of a run do to the workloads. Blocked drains count more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Disruption {
    /// The number of drains that are blocked.
    pub blocked: usize,
    /// How often a workload has too few pods until a node is back.
    pub short: usize,
}

impl Disruption {
    fn of(drains: &[DrainForecast]) -> Disruption {
        Disruption {
            blocked: drains.iter().filter(|drain| drain.verdict == DrainVerdict::Blocked).count(),
            short: drains.iter().map(lasting_shortages).sum(),
        }
    }
}

fn lasting_shortages(drain: &DrainForecast) -> usize {
    drain.short.iter().filter(|short| !short.why.is_empty()).count()
}

/// Returns a better order than that of `availability_changes`, if there is one. `planned` is their forecast for this cluster, and
/// `named` has the current `first_workers`.
pub(super) fn better(
    cluster: &ForecastCluster,
    inventory: &Inventory,
    named: &[&str],
    availability_changes: &[AvailabilityChange],
    planned: &[DrainForecast],
) -> Option<BetterOrder> {
    let mut seen = HashSet::new();
    let is_worker = |name: &&str| inventory.nodes.get(*name).is_some_and(|node| node.role() == "worker");
    let drained = planned.iter().map(|drain| drain.node.as_str()).filter(is_worker);
    let workers: Vec<&str> = drained.filter(|name| seen.insert(*name)).collect();

    // Another order can help only if a drain is blocked, or leaves a workload short of pods.
    let is_hard =
        |drain: &&DrainForecast| drain.verdict == DrainVerdict::Blocked || lasting_shortages(drain) > 0;
    let hard: HashSet<&str> = planned.iter().filter(is_hard).map(|drain| drain.node.as_str()).collect();
    if hard.is_empty() {
        return None;
    }

    // Begin with the workers that are easy to drain, and have few pods.
    let mut first = workers.clone();
    first.sort_by_cached_key(|name| (hard.contains(name), cluster.leaving(name)));
    first.truncate(NAMED);
    let order = order_with(&first, &workers, inventory);
    // Name as few nodes as possible: leave out the last ones if they come next anyway.
    while first.split_last().is_some_and(|(_, fewer)| order_with(fewer, &workers, inventory) == order) {
        first.pop();
    }
    // With a batch, the run departs from the order of the current setting. It would do so with the new one too.
    let named = Vec::from_iter(named.iter().copied().filter(|name| workers.contains(name)));
    let current = order_with(&named, &workers, inventory);
    if first.is_empty() || order == workers || order == current {
        return None;
    }

    // Give the turn of each worker to the one that has its place in an order.
    let disruption = |order: &[&str]| {
        let replacements: HashMap<&str, &str> = workers.iter().copied().zip(order.iter().copied()).collect();
        let moved = availability_changes.iter().map(|change| {
            let node = replacements.get(change.node.as_str()).copied().unwrap_or(&change.node).to_string();
            AvailabilityChange { node, ..change.clone() }
        });
        Disruption::of(&cluster.play(&Vec::from_iter(moved)).drains)
    };

    // All orders are played in the same way, so that only the order makes a difference.
    let (before, then) = (disruption(&workers), disruption(&order));
    let helps = then < before && (current == workers || then < disruption(&current));
    let first = first.into_iter().map(str::to_string).collect();
    helps.then_some(BetterOrder { first, planned: before, then })
}

/// Returns the workers as the playbooks order them: `first`, then the others, but GPUs later and Windows last.
fn order_with<'n>(first: &[&'n str], workers: &[&'n str], inventory: &Inventory) -> Vec<&'n str> {
    let mut others: Vec<&str> = workers.iter().copied().filter(|name| !first.contains(name)).collect();
    others.sort_by_key(|name| inventory.nodes.get_index_of(*name));
    let mut all = [first, others.as_slice()].concat();
    all.sort_by_key(|name| inventory.nodes.get(*name).map(|node| (node.windows, node.gpu > 0)));
    all
}
