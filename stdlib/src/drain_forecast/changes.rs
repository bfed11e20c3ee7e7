//! Finds the smallest changes of budgets after which no drain of a plan is blocked. A budget has the same change for all drains.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::budget::BudgetState;
use super::cluster::{Cluster, existing};
use super::drains::{BlockedPods, Progress};
use super::{Cause, DrainForecast, DrainVerdict, Shortage, Turn};

/// The fix for pods that find no room after their node has left.
const ADD_NODES: &str = "add nodes that can run these pods, because the drained ones do not come back";

/// Adds to the forecasts of blocked drains what blocks them, what helps, and which applications are short of pods then.
/// `cluster` has the state before the first drain.
pub(super) fn propose(
    mut cluster: Cluster,
    turns: &[Turn],
    drains: &mut [DrainForecast],
    mut blocked: Vec<BlockedPods>,
) {
    ignore_webhooks(&mut cluster, &blocked);
    // A change can move more pods to nodes that are drained later, so the drains are repeated until no budget blocks them.
    let changed = loop {
        delete_surplus(&mut cluster.budgets, &blocked);
        let Progress { cluster: after, blocked: more, drains, .. } =
            Progress::new(cluster.clone(), turns, true);
        if more.is_empty() {
            break drains;
        }
        if !ignore_webhooks(&mut cluster, &more) {
            for (budget, changed) in cluster.budgets.iter_mut().zip(after.budgets) {
                budget.change = changed.change;
            }
        }
        let mut known: BTreeSet<(usize, Vec<usize>)> =
            blocked.iter().map(|pods| (pods.drain, pods.budgets.clone())).collect();
        blocked.extend(more.into_iter().filter(|pods| known.insert((pods.drain, pods.budgets.clone()))));
    };
    for BlockedPods { drain, budgets, text, webhook, lacks_room, pods } in blocked {
        let forecast = &mut drains[drain];
        if forecast.verdict != DrainVerdict::Blocked {
            // They say why the drain is slow.
            forecast.causes.clear();
        }
        forecast.verdict = DrainVerdict::Blocked;
        forecast.ms = 0;
        // With a lower budget, the application would lose these pods for good.
        let (fix, then) = if forecast.leaves && lacks_room {
            (ADD_NODES.to_string(), Vec::new())
        } else {
            let then = shortages(&cluster, &budgets, &changed[drain]);
            (fix(&cluster.budgets, &budgets, webhook.as_deref()), then)
        };
        forecast.causes.push(Cause { text, pods, fix, then });
    }
}

/// Continues as if the webhooks answered that refuse the new pods of some budgets. A person must repair them in any case, because a
/// change of these budgets would leave the applications without pods. Returns whether there are such webhooks.
fn ignore_webhooks(cluster: &mut Cluster, blocked: &[BlockedPods]) -> bool {
    let mut is_any = false;
    for BlockedPods { budgets, webhook, .. } in blocked {
        if let Some(webhook) = webhook {
            cluster.ignore_webhook(webhook);
            budgets.iter().for_each(|budget| cluster.budgets[*budget].add_missing());
            is_any = true;
        }
    }
    is_any
}

/// Returns the applications of some budgets that are short of pods during a drain, or none if the budgets cannot be changed.
fn shortages(cluster: &Cluster, budgets: &[usize], drain: &DrainForecast) -> Vec<Shortage> {
    let budgets: Vec<&BudgetState> = budgets.iter().map(|budget| &cluster.budgets[*budget]).collect();
    if budgets.iter().any(|budget| budget.obstacle().is_some()) {
        return Vec::new();
    }
    let apps = budgets.iter().flat_map(|budget| &budget.apps);
    let apps: BTreeSet<&str> = apps.map(|app| cluster.apps[*app].name.as_str()).collect();
    drain.short.iter().filter(|short| apps.contains(short.application.as_str())).cloned().collect()
}

/// Deletes budgets until at most one selects each blocked pod, because the API evicts no pod with several budgets.
fn delete_surplus(all: &mut [BudgetState], blocked: &[BlockedPods]) {
    let shared: BTreeSet<&[usize]> =
        blocked.iter().map(|pods| pods.budgets.as_slice()).filter(|budgets| budgets.len() > 1).collect();
    let mut deleted = Vec::new();
    loop {
        let mut rivals: BTreeMap<usize, BTreeSet<usize>> = BTreeMap::new();
        for budgets in shared.iter().map(|budgets| existing(all, budgets)).filter(|left| left.len() > 1) {
            for budget in &budgets {
                rivals.entry(*budget).or_default().extend(&budgets);
            }
        }
        // Few deletions are best. Then, the budget stays that releases pods, or else the one that protects more.
        let rank = |(budget, rivals): &(&usize, &BTreeSet<usize>)| {
            let budget = &all[**budget];
            (!budget.is_managed(), rivals.len(), !budget.allows(true), Reverse(budget.size()))
        };
        let Some(worst) = rivals.iter().max_by_key(rank).map(|(budget, _)| *budget) else { break };
        all[worst].change.is_deleted = true;
        deleted.push(worst);
    }
    // A later deletion can make an earlier one unnecessary.
    for budget in deleted {
        all[budget].change.is_deleted = false;
        all[budget].change.is_deleted = shared.iter().any(|budgets| existing(all, budgets).len() > 1);
    }
    for budget in shared.iter().flat_map(|budgets| existing(all, budgets)).collect::<Vec<usize>>() {
        all[budget].change.is_kept = true;
    }
}

/// Returns the changes that release the pods of some budgets. `webhook` is the one that refuses their new pods.
fn fix(all: &[BudgetState], budgets: &[usize], webhook: Option<&str>) -> String {
    let mut budgets: Vec<&BudgetState> = budgets.iter().map(|budget| &all[*budget]).collect();
    if let Some(obstacle) = budgets.iter().find_map(|budget| budget.obstacle()) {
        return obstacle;
    }
    // The pods of the last budget must be counted after the others are deleted.
    budgets.sort_by_key(|budget| !budget.change.is_deleted);
    let fail_open = "let it fail open during the upgrade (failurePolicy: Ignore)";
    let repair = webhook.map(|webhook| format!("repair the webhook {webhook}, or {fail_open}")).into_iter();
    let changes: Vec<String> = repair.chain(budgets.into_iter().filter_map(BudgetState::fix)).collect();
    if changes.is_empty() {
        return "the changes for the other drains also help here".to_string();
    }
    let is_command = |change: &String| change.starts_with("kubectl ");
    changes.join(if changes.iter().all(is_command) { " && " } else { "; " })
}
