//! The impact of a run on each workload: how few ready pods it has, when, and for how long.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use super::cluster::ForecastCluster;
use super::ids::WorkloadIndex;
use super::timeline::TimelineEffects;
use super::workload::ForecastWorkload;

/// The worst moment of a workload in a run without faults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkloadImpact {
    /// The namespace and the name of the workload.
    #[serde(rename = "application")]
    pub workload: String,
    /// How many ready pods it has before the run.
    pub before: usize,
    /// The lowest number of ready pods that kup expects.
    pub lowest: usize,
    /// The same with bad luck. The scheduler of Kubernetes decides how many pods meet on a node.
    pub at_worst: usize,
    /// The same with good luck.
    pub at_best: usize,
    /// The node whose drain first leads to the lowest number.
    pub node: String,
    /// When this happens, in milliseconds since the start of the run, without waits for windows.
    pub at: u64,
    /// How long it has the lowest number in total, in milliseconds.
    pub ms: u64,
    /// Whether the pods are still missing when the run ends.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stays: bool,
    /// Whether a pod cannot move, for example because of a local volume, and is down until its node is back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub until_back: bool,
    /// Whether a Service of the type LoadBalancer selects its pods, so that users outside notice it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub balancer: bool,
}

impl ForecastWorkload {
    /// Returns how many of its pods can meet on one node. `seen` is the number in the timelines.
    pub(super) fn most_on_node(&self, seen: usize) -> usize {
        if self.is_apart { seen } else { (seen + 1).min(self.need) }
    }
}

impl ForecastCluster {
    /// Returns how many ready pods each workload keeps as long as its new pods find nodes: by kup's rounds, or by its budget.
    pub(super) fn floors(&self) -> Vec<usize> {
        let of_rounds = |workload: &ForecastWorkload| {
            if workload.is_awaited && workload.need > 1 { workload.counts().floor() as usize } else { 0 }
        };
        let mut floors: Vec<usize> = self.workloads.values().map(of_rounds).collect();

        for budget in &self.budgets {
            let (_, needed) = budget.size();
            let spare = usize::try_from(budget.healthy.saturating_sub(needed)).unwrap_or(0).max(1);
            for workload in &budget.workloads {
                floors[workload.0] =
                    floors[workload.0].max(self.workloads[*workload].need.saturating_sub(spare));
            }
        }
        floors
    }
}

/// Returns the workloads that lose pods: those behind a load balancer first, and then the worst one. `all` has a timeline for each pace, the usual one first.
pub(super) fn of_all(cluster: &ForecastCluster, all: &[&TimelineEffects]) -> Vec<WorkloadImpact> {
    let mut found = Vec::from_iter(by_workload(cluster, all).map(|(_, impact)| impact));
    found.sort_by_key(|impact| (!impact.balancer, impact.lowest * 1000 / impact.before, Reverse(impact.ms)));
    found
}

/// Returns the same in the order of the cluster.
pub(super) fn by_workload(
    cluster: &ForecastCluster,
    all: &[&TimelineEffects],
) -> impl Iterator<Item = (WorkloadIndex, WorkloadImpact)> {
    let floors = cluster.floors();
    let nodes = all.iter().map(|seen| seen.most_nodes).max().unwrap_or(0);
    let moving = cluster.all_workloads().filter(|(_, workload)| workload.moves);
    moving.filter_map(move |(index, _)| Some((index, of_one(cluster, index, all, floors[index.0], nodes)?)))
}

/// Returns the impact on one workload, if it loses pods. `nodes` is the most nodes that are drained at the same time.
/// `all` has a timeline for each pace, the usual one first. `floor` is how many ready pods it keeps as long as new ones find nodes.
fn of_one(
    cluster: &ForecastCluster,
    index: WorkloadIndex,
    all: &[&TimelineEffects],
    floor: usize,
    nodes: usize,
) -> Option<WorkloadImpact> {
    let workload = &cluster.workloads[index];
    let at_each_pace = all.iter().map(|seen| &seen.workloads[index]);
    let usual = at_each_pace.clone().find(|seen| seen.first.is_some())?;
    let (at, node) = usual.first?;

    // With bad luck, all drained nodes have as many of its pods as can meet there.
    let lost_together = if workload.is_awaited {
        nodes * workload.most_on_node(at_each_pace.clone().map(|seen| seen.most_on_node).max()?)
    } else {
        // The run drains the next node while pods are still starting.
        workload.need
    };
    let lowest = at_each_pace.clone().map(|seen| seen.lowest).min()?;
    let at_worst = lowest.min(workload.need.saturating_sub(lost_together).max(floor));

    // With good luck, it loses only pods that have not moved. Below the floor, it lacks nodes, and no luck helps.
    let highest = at_each_pace.map(|seen| seen.lowest).max()?;
    let after_certain_loss = workload.need.saturating_sub(usual.most_unmoved).max(floor);
    let at_best = if highest < floor { highest } else { highest.max(after_certain_loss) };

    Some(WorkloadImpact {
        workload: workload.name.clone(),
        before: workload.need,
        lowest: usual.lowest,
        at_worst,
        at_best,
        node: cluster.placement.name(node).to_string(),
        at,
        ms: usual.lasts,
        stays: usual.stays_short,
        until_back: usual.until_back,
        balancer: workload.has_balancer,
    })
}
