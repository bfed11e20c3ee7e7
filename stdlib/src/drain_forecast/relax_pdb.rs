//! Finds the smallest changes after which no drain of a plan is blocked. kup plays the run through with its changes, and proposes
//! only those with which the drains finish. A budget has the same change for all drains.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use engine::problem::{Advice, Finding, Remedy};

use super::cluster::{ForecastCluster, existing};
use super::ids::{BudgetId, DrainId, NodeId, PodId, WorkloadIndex};
use super::pdb::{BudgetChange, BudgetState};
use super::timeline::{BlockedPods, NO_TARGET, TimelineEffects};
use super::{
    AvailabilityChange, DelayCause, DrainForecast, DrainStep, DrainVerdict, ForecastShortage, PlanForecast,
    StopObstacle,
};
use crate::api;
use crate::finding::NO_OTHER_NODE;
use crate::scheduling::pdbs::{allow_second_pod, commands, or_bypass};
use crate::scheduling::webhooks::Webhook;

/// The fix for pods that find no room after their node has left.
const ADD_NODES: &str = "add nodes that can run these pods, because the drained nodes are deleted";

/// How many nodes that a person has cordoned are tried, because each try plays the whole run.
const MOST_CORDONED: usize = 5;

/// The fix for pods that are still blocked after all changes.
const NO_CHANGE: &str = "changing the PDB does not help; move these pods manually, or exclude their node";

/// Some changes, and the run that follows from them.
struct BudgetTrial {
    /// The cluster before the run, with the changed budgets.
    cluster: ForecastCluster,
    availability_changes: Vec<AvailabilityChange>,
    seen: TimelineEffects,
    /// The budgets that release their pods as they are, each with what helps instead of a change.
    freed: BTreeMap<Vec<BudgetId>, Advice>,
}

/// Returns the drains of a timeline. Each blocked one has what blocks it, what helps, and which workloads are short of pods
/// then. `cluster` has the state before the first drain.
pub(super) fn propose(cluster: &ForecastCluster, seen: &TimelineEffects) -> Vec<DrainForecast> {
    let mut drains = seen.drains.clone();
    if seen.blocked.is_empty() {
        return drains;
    }

    // Try the changes on a copy of the cluster.
    let mut trial = BudgetTrial {
        cluster: cluster.clone(),
        availability_changes: seen.availability_changes.clone(),
        seen: seen.clone(),
        freed: BTreeMap::new(),
    };
    trial.try_uncordon();
    trial.try_surge();
    let bypassed = trial.cluster.bypass_proposal(&trial.seen);

    // A change can move more pods to nodes that are drained later, so the drains are repeated until no budget blocks them.
    let mut blocked = seen.blocked.clone();
    let mut known: BTreeSet<(DrainId, Vec<BudgetId>)> =
        blocked.iter().map(|pods| (pods.drain, pods.budgets.clone())).collect();
    loop {
        let new = trial.seen.blocked.iter().filter(|pods| known.insert((pods.drain, pods.budgets.clone())));
        blocked.extend(new.cloned());
        if !trial.change_budgets() {
            break;
        }
        trial.seen = trial.cluster.play(&trial.availability_changes);
    }

    // Mark each drain that was blocked in any of these tries.
    for pods in blocked {
        let forecast = &mut drains[pods.drain];
        if forecast.verdict != DrainVerdict::Blocked {
            // The causes so far only say why the drain is slow.
            forecast.causes.clear();
        }
        forecast.verdict = DrainVerdict::Blocked;
        forecast.ms = 0;
        let of_owner = pods.budgets.first().and_then(|id| cluster.budgets[*id].bypass_advice(&bypassed));
        let mut cause = trial.cause(pods, forecast.leaves);
        if matches!(&cause.budgets[..], [budget] if bypassed.contains(budget)) {
            if cause.fix.commands().next().is_some() {
                cause.fix = or_bypass(&cause.fix, &bypassed);
            } else if let Some(advice) = of_owner.filter(|_| !forecast.leaves) {
                cause.fix = advice;
            }
        }
        forecast.causes.push(cause);
    }
    drains
}

/// Returns what a cause depends on, if it blocks a drain at every pace.
pub(super) fn at_every_pace(
    cluster: &ForecastCluster,
    cause: &DelayCause,
    all: &[&TimelineEffects],
) -> Option<StopObstacle> {
    let is_own = |pods: &&BlockedPods| {
        pods.budgets.iter().map(|id| cluster.budgets[*id].to_string()).eq(cause.budgets.iter().cloned())
    };
    let at_pace = |seen: &&TimelineEffects| match (&cause.pods[..], &cause.budgets[..]) {
        ([], _) => None,
        // Pods that the drain refuses, and virtual machines, do not depend on the pace.
        (_, []) => Some(if *cause.fix == *NO_TARGET { StopObstacle::Room } else { StopObstacle::Spec }),
        _ => seen.blocked.iter().filter(is_own).find_map(|pods| pods.obstacle),
    };
    all.iter().map(at_pace).collect::<Option<Vec<StopObstacle>>>()?.into_iter().max()
}

impl PlanForecast {
    /// Returns all that slows down or blocks the drains.
    pub fn causes(&self) -> impl Iterator<Item = &DelayCause> {
        self.drains.iter().flat_map(|drain| &drain.causes)
    }

    /// Returns the findings of `check disruption budgets` that these causes supersede. The check knows neither the order of the
    /// drains, nor the nodes that a provider adds.
    pub fn superseded_findings(&self) -> Vec<Finding> {
        let budgets = self.causes().flat_map(|cause| cause.budgets.iter().map(move |budget| (budget, cause)));
        budgets.map(|(budget, cause)| NO_OTHER_NODE.at(budget, &cause.text)).collect()
    }

    /// Returns the proposed commands that free the drains, each once. Those that delete a budget come before its patches.
    pub fn commands(&self) -> BTreeSet<&str> {
        self.causes().flat_map(|cause| cause.fix.commands()).collect()
    }
}

impl ForecastCluster {
    /// Drains some nodes one after another. Returns the budgets that release all their pods because a second pod starts first,
    /// each with the advice that leads to this. `surge` is the setting of the drains.
    pub(crate) fn freed_by_surge(&self, nodes: &BTreeSet<String>, surge: bool) -> BTreeMap<String, Advice> {
        let drain = DrainStep { has_rounds: true, surge, timeout: u64::MAX, ..DrainStep::default() };
        let mut availability_changes = Vec::new();
        for node in nodes {
            for drain in [Some(drain.clone()), None] {
                availability_changes.push(AvailabilityChange {
                    at: 0,
                    node: node.clone(),
                    drain,
                    is_new: false,
                });
            }
        }

        let seen = self.play(&availability_changes);
        let mut freed = Vec::new();
        for (index, budget) in self.budgets.iter().enumerate() {
            let blocks = seen.blocked.iter().any(|pods| pods.budgets.contains(&BudgetId(index)));
            if !blocks && !budget.workloads.is_disjoint(&seen.surged) {
                freed.push(BudgetId(index));
            }
        }

        let all = self.workloads_of(&freed);
        freed
            .iter()
            .map(|budget| (self.budgets[*budget].to_string(), self.surge_advice(&[*budget], &all)))
            .collect()
    }

    fn workloads_of(&self, budgets: &[BudgetId]) -> BTreeSet<WorkloadIndex> {
        budgets.iter().flat_map(|budget| &self.budgets[*budget].workloads).copied().collect()
    }

    /// Returns the workloads that only get a second pod with the setting `surge`.
    fn doubled_by_setting(&self) -> BTreeSet<WorkloadIndex> {
        let pods = (0..self.pods.len()).map(PodId);
        let doubled = pods.filter(|pod| self.surges(*pod, true) && !self.surges(*pod, false));
        doubled.map(|pod| self.pods[pod].workload).collect()
    }

    /// Returns how the Deployments of some budgets get a second pod. `all` are those of all budgets that need this.
    fn surge_advice(&self, budgets: &[BudgetId], all: &BTreeSet<WorkloadIndex>) -> Advice {
        // The setting leaves nothing behind in the cluster, but it must not double other workloads.
        let doubled = self.doubled_by_setting();
        if doubled.is_subset(all) {
            let question = "Start a surge pod before each eviction? Single-replica Deployments will briefly run two pods.";
            let effect = " starts a surge pod first, so the PDB can stay unchanged. Use it only if every \
                single-replica Deployment can safely run two pods for a moment";
            return Advice::new("", Remedy::offer("surge", "true", question), effect);
        }

        let own = self.workloads_of(budgets);
        let names =
            own.intersection(&doubled).filter_map(|workload| self.workloads[*workload].name.split_once('/'));
        commands(names.map(|(namespace, name)| allow_second_pod(namespace, name)).collect())
    }
}

impl BudgetTrial {
    /// Returns the nodes that a person has cordoned to service, as far as this frees a budget. It comes first, because it
    /// changes no workload.
    fn try_uncordon(&mut self) {
        let nodes = self.cluster.placement.nodes.values().enumerate();
        let cordoned = nodes.filter(|(_, node)| !node.comes_back && api::is_node_ready(&node.object));
        let cordoned: Vec<NodeId> = cordoned.map(|(index, _)| NodeId(index)).take(MOST_CORDONED).collect();

        for node in cordoned {
            let without_room = self.seen.blocked.iter().filter(|pods| pods.lacks_room);
            let mut freed: BTreeSet<Vec<BudgetId>> = without_room.map(|pods| pods.budgets.clone()).collect();
            if freed.is_empty() {
                return;
            }

            let mut cluster = self.cluster.clone();
            cluster.placement.nodes[node].is_out = false;
            cluster.placement.nodes[node].comes_back = true;
            let seen = cluster.play(&self.availability_changes);
            freed.retain(|budgets| seen.blocked.iter().all(|pods| pods.budgets != *budgets));
            if !freed.is_empty() {
                let advice =
                    commands(vec![Remedy::shell(&["kubectl", "uncordon", cluster.placement.name(node)])]);
                self.freed.extend(freed.into_iter().map(|budgets| (budgets, advice.clone())));
                self.cluster = cluster;
                self.seen = seen;
            }
        }
    }

    /// Gives Deployments a second pod if this frees their budgets. The workload then loses no pod at all.
    fn try_surge(&mut self) {
        let candidates = self.seen.blocked.iter().filter(|pods| pods.could_surge);
        let mut freed: BTreeSet<Vec<BudgetId>> = candidates.map(|pods| pods.budgets.clone()).collect();

        // A budget that a second pod does not free leaves room for the others, so try again without it.
        while !freed.is_empty() {
            let all = self.cluster.workloads_of(&Vec::from_iter(freed.iter().flatten().copied()));
            let mut cluster = self.cluster.clone();
            for workload in &all {
                cluster.workloads[*workload].controller.surge.get_or_insert(true);
            }

            let seen = cluster.play(&self.availability_changes);
            let tried = freed.len();
            freed.retain(|budgets| seen.blocked.iter().all(|pods| pods.budgets != *budgets));
            if freed.len() == tried {
                for budgets in freed {
                    let advice = self.cluster.surge_advice(&budgets, &all);
                    self.freed.insert(budgets, advice);
                }
                self.cluster = cluster;
                self.seen = seen;
                return;
            }
        }
    }

    /// Changes what blocks the drains. Returns false if nothing blocks them, or if no further change is known.
    fn change_budgets(&mut self) -> bool {
        let blocked = &self.seen.blocked;
        if ignore_webhooks(&mut self.cluster, blocked) {
            return true;
        }

        let budgets = &mut self.cluster.budgets;
        let before: Vec<BudgetChange> = budgets.iter().map(|budget| budget.change.clone()).collect();
        delete_surplus(budgets, blocked);
        for loosening in blocked.iter().filter_map(|pods| pods.loosening) {
            budgets[loosening.budget].loosen(loosening);
        }
        budgets.iter().zip(&before).any(|(budget, before)| budget.change != *before)
    }

    /// Describes some blocked pods with their fix. `leaves` says whether the plan deletes their node.
    fn cause(&self, blocked: BlockedPods, leaves: bool) -> DelayCause {
        let BlockedPods { drain, budgets, text, webhook, lacks_room, pods, .. } = blocked;
        let stranded = budgets.iter().find_map(|budget| self.cluster.budgets[*budget].stranded.advice());
        let mut then = Vec::new();
        let fix = if leaves && lacks_room {
            // With a lower budget, the workload would lose these pods for good.
            ADD_NODES.into()
        } else if self.seen.blocked.iter().any(|other| other.budgets == budgets) {
            stranded.unwrap_or_else(|| NO_CHANGE.into())
        } else if let Some(advice) = self.freed.get(&budgets).filter(|_| !self.is_changed(&budgets)) {
            advice.clone()
        } else if let Some(advice) = stranded {
            advice
        } else {
            then = shortages(&self.cluster, &budgets, &self.seen.drains[drain]);
            fix(&self.cluster.budgets, &budgets, webhook.and_then(|name| self.cluster.webhook(&name)))
        };
        let budgets = budgets.iter().map(|budget| self.cluster.budgets[*budget].to_string()).collect();
        DelayCause { text, pods, fix, budgets, then, stops: None }
    }

    fn is_changed(&self, budgets: &[BudgetId]) -> bool {
        budgets.iter().any(|budget| self.cluster.budgets[*budget].change != BudgetChange::default())
    }
}

/// Continues as if the webhooks answered that refuse the new pods of some budgets. A person must repair them in any case, because a
/// change of these budgets would leave the workloads without pods. Returns whether there are such webhooks.
fn ignore_webhooks(cluster: &mut ForecastCluster, blocked: &[BlockedPods]) -> bool {
    let mut is_any = false;
    for BlockedPods { budgets, webhook, .. } in blocked {
        if let Some(webhook) = webhook {
            cluster.ignore_webhook(webhook);
            for budget in budgets {
                cluster.budgets[*budget].add_missing();
            }
            is_any = true;
        }
    }
    is_any
}

/// Returns the workloads of some budgets that are short of pods during a drain, or none if the budgets cannot be changed.
fn shortages(
    cluster: &ForecastCluster,
    budgets: &[BudgetId],
    drain: &DrainForecast,
) -> Vec<ForecastShortage> {
    let budgets: Vec<&BudgetState> = budgets.iter().map(|budget| &cluster.budgets[*budget]).collect();
    if budgets.iter().any(|budget| budget.obstacle().is_some()) {
        return Vec::new();
    }
    let workloads = budgets.iter().flat_map(|budget| &budget.workloads);
    let workloads: BTreeSet<&str> =
        workloads.map(|workload| cluster.workloads[*workload].name.as_str()).collect();
    drain.short.iter().filter(|short| workloads.contains(short.workload.as_str())).cloned().collect()
}

/// Deletes budgets until at most one selects each blocked pod, because the API evicts no pod with several budgets.
fn delete_surplus(all: &mut [BudgetState], blocked: &[BlockedPods]) {
    let shared: BTreeSet<&[BudgetId]> =
        blocked.iter().map(|pods| pods.budgets.as_slice()).filter(|budgets| budgets.len() > 1).collect();

    // Budgets that share a pod are rivals. Delete one after another, until none has a rival.
    let mut deleted = Vec::new();
    loop {
        let mut rivals: BTreeMap<BudgetId, BTreeSet<BudgetId>> = BTreeMap::new();
        for budgets in shared.iter().map(|budgets| existing(all, budgets)).filter(|left| left.len() > 1) {
            for budget in &budgets {
                rivals.entry(*budget).or_default().extend(&budgets);
            }
        }

        // Delete one that no operator manages, and that has the most rivals. Of equal ones, the budget stays that releases
        // pods, or else the one that protects more.
        let rank = |(budget, rivals): &(&BudgetId, &BTreeSet<BudgetId>)| {
            let budget = &all[**budget];
            (!budget.is_managed(), rivals.len(), !budget.allows(true), Reverse(budget.size()))
        };
        let Some(worst) = rivals.iter().max_by_key(rank).map(|(budget, _)| *budget) else { break };
        all[worst].change.is_deleted = true;
        deleted.push(worst);
    }

    // A later deletion can make an earlier one unnecessary. So restore each budget, and delete it only if it then has a rival.
    for budget in deleted {
        all[budget].change.is_deleted = false;
        all[budget].change.is_deleted = shared.iter().any(|budgets| existing(all, budgets).len() > 1);
    }

    // The status of the remaining budgets can be old, so their pods must be counted again.
    for budget in shared.iter().flat_map(|budgets| existing(all, budgets)).collect::<Vec<BudgetId>>() {
        all[budget].change.is_kept = true;
    }
}

/// Returns the changes that release the pods of some budgets. `webhook` is the one that refuses their new pods.
fn fix(all: &[BudgetState], budgets: &[BudgetId], webhook: Option<&Webhook>) -> Advice {
    let mut budgets: Vec<&BudgetState> = budgets.iter().map(|budget| &all[*budget]).collect();
    if let Some(obstacle) = budgets.iter().find_map(|budget| budget.obstacle()) {
        return obstacle.into();
    }

    // The pods of the last budget must be counted after the others are deleted.
    budgets.sort_by_key(|budget| !budget.change.is_deleted);
    let repair =
        webhook.map(|webhook| Advice::from(webhook.or_fail_open(&format!("fix webhook {}", webhook.name))));
    let changes: Vec<Advice> =
        repair.into_iter().chain(budgets.into_iter().filter_map(BudgetState::fix)).collect();
    if changes.is_empty() {
        return "the fixes for the other drains also unblock this one".into();
    }

    // The commands alone help only if a person has nothing else to do.
    let all = Advice::join(&changes);
    if changes.iter().any(|change| change.remedies().is_empty()) {
        return all.to_string().into();
    }
    commands(all.remedies().to_vec())
}
