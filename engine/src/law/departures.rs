//! The nodes that leave the cluster. They keep their places until they join again: pods need a worker (`budget`), and the
//! control plane and etcd need a majority of their nodes (`one-control-plane-at-a-time`).

use std::collections::{HashMap, HashSet};

use dsl::program::ArgumentRole;

use super::facts::StepFact;
use super::{Law, LawChecker, is_command};
use crate::claim::ClaimName;
use crate::inventory::{Inventory, Node};
use crate::plan::service::{deleted, kept_out, rejoined};
use crate::plan::{Gate, Plan, ScopeId, StepId};

/// The number of members that etcd needs to work without one of them.
const FEWEST_WITH_SPARE: usize = 3;

/// Returns whether a taint keeps ordinary pods away from a node. The controllers set and remove some taints by themselves.
fn is_tainted(node: &Node) -> bool {
    let lasts = |taint: &String| !taint.starts_with("node.kubernetes.io/");
    node.taints.iter().any(|taint| lasts(taint) && !taint.ends_with(":PreferNoSchedule"))
}

/// Returns whether all workers have taints. The pods then tolerate them.
pub fn has_only_tainted_workers(inventory: &Inventory) -> bool {
    let mut workers = inventory.nodes.values().filter(|node| node.is_worker());
    workers.all(|node| node.windows || is_tainted(node))
}

/// Returns whether a plan deletes all nodes that can take pods, and none of them joins again.
pub fn all_workers_leave(plan: &Plan, inventory: &Inventory) -> bool {
    let wanted = || plan.steps.iter().filter(|step| step.work.is_wanted());
    let leaving: HashSet<&str> = wanted().filter_map(deleted).collect();
    let room = room(inventory);
    let is_all = !room.is_empty() && room.iter().all(|node| leaving.contains(node));
    is_all && !wanted().any(|step| rejoined(step).is_some())
}

/// Returns the nodes that can take pods. Returns none if kup does not know all nodes.
pub(super) fn room(inventory: &Inventory) -> HashSet<&str> {
    let ignores_taints = has_only_tainted_workers(inventory);
    let takes_pods = |node: &&Node| {
        let is_open = !is_tainted(node) || (ignores_taints && !node.control_plane);
        is_open && node.ready && !node.unschedulable && !node.windows && !node.outside_cluster
    };
    let nodes = inventory.nodes.values().filter(|_| inventory.excluded.is_empty());
    nodes.filter(takes_pods).map(|node| node.name.as_str()).collect()
}

/// Returns the two groups of servers that need a majority, each with its name in messages.
pub(super) fn servers(inventory: &Inventory) -> [(HashSet<&str>, &'static str); 2] {
    let names = |is_one: fn(&Node) -> bool| {
        inventory.nodes.values().filter(|node| is_one(node)).map(|node| node.name.as_str()).collect()
    };
    [(names(|node| node.control_plane), "control plane nodes"), (names(|node| node.etcd), "etcd members")]
}

pub(super) fn judge(checker: &mut LawChecker<'_>) {
    let leaves = |fact: &&StepFact<'_>| fact.name.is_departure() && !fact.is_done;
    let departures: Vec<&StepFact<'_>> = checker.facts.ensured.iter().filter(leaves).collect();
    if departures.is_empty() {
        return;
    }
    judge_workers(checker, &departures);
    let known = checker.found.len();
    for (servers, what) in servers(checker.inventory) {
        // Both groups have mostly the same nodes.
        if checker.found.len() == known {
            judge_majority(checker, &departures, &servers, what);
        }
    }
}

/// Reports a plan that drains the last worker although no step before can have added a new one.
fn judge_workers(checker: &mut LawChecker<'_>, departures: &[&StepFact<'_>]) {
    let plan = checker.plan;
    let room = room(checker.inventory);
    let deletions =
        departures.iter().filter(|fact| fact.name == ClaimName::Deleted && room.contains(fact.of));
    let deletions: HashMap<&str, StepId> = deletions.map(|fact| (fact.of, fact.step)).collect();
    let Some((node, last)) = deletions.iter().max_by_key(|(_, step)| **step) else { return };
    // A single worker can be replaced, as it can reboot.
    if room.len() < 2 || deletions.len() < room.len() {
        return;
    }
    let drains = |id: &StepId| plan.step(*id).work.is_wanted() && kept_out(plan.step(*id)) == Some(*node);
    let step = plan.ids().take(last.0 as usize).filter(drains).last().unwrap_or(*last);
    if may_be_replaced(checker, node, step) || !checker.is_new(step, Law::Budget) {
        return;
    }
    let others = deletions.values().copied().filter(|other| other != last).max();
    let text = format!("the playbook deletes all {} schedulable workers and adds no new ones", room.len());
    let fix = "check which nodes the `each` selects; to move to new workers, create them first and wait for them with \
               `wait until`";
    checker.report(Law::Budget, step, &[others.as_slice(), &[step, *last]].concat(), text, fix);
}

/// Returns whether the plan deletes a worker, and a command or a person can add new ones before a step. The run then looks
/// whether they are ready.
pub(super) fn may_be_replaced(checker: &LawChecker<'_>, worker: &str, step: StepId) -> bool {
    let plan = checker.plan;
    let room = room(checker.inventory);
    let may_add = |id: StepId| {
        let other = plan.step(id);
        let is_elsewhere = other.node.as_deref().is_none_or(|node| !room.contains(node));
        let is_own = is_command(other) || other.arg(ArgumentRole::Command).is_some();
        other.work.is_wanted()
            && (rejoined(other).is_some() || (is_own && is_elsewhere))
            && !checker.order.is_before(step, id)
    };
    let is_deleted = plan.steps.iter().any(|step| deleted(step) == Some(worker));
    let asks = plan.approvals.keys().any(|gate| *gate != Gate::Scope(ScopeId(0)));
    is_deleted && (asks || plan.ids().any(may_add))
}

/// Reports steps after which fewer than a majority of the servers are left. Also reports a server that goes out of service
/// while so many have left that the others need it.
fn judge_majority(
    checker: &mut LawChecker<'_>,
    departures: &[&StepFact<'_>],
    servers: &HashSet<&str>,
    what: &str,
) {
    const LAW: Law = Law::OneControlPlaneAtATime;
    let plan = checker.plan;
    let all = servers.len();
    let departures: Vec<&&StepFact<'_>> =
        departures.iter().filter(|fact| servers.contains(fact.of)).collect();
    // The verbs refuse to remove the only server.
    if departures.is_empty() || all < 2 {
        return;
    }

    // The steps that bring a server back, each with its node.
    let mut joins: Vec<(&str, StepId)> = Vec::new();
    for id in plan.ids().filter(|id| plan.step(*id).work.is_wanted()) {
        if let Some(node) = rejoined(plan.step(id))
            && servers.contains(node)
        {
            joins.push((node, id));
        }
    }

    for fact in checker.facts.ensured.iter().filter(|fact| servers.contains(fact.of) && !fact.is_done) {
        let id = fact.step;
        let leaves = fact.name.is_departure();
        let is_outage =
            fact.name == ClaimName::Interrupted && fact.disrupts && rejoined(plan.step(id)).is_none();
        if !(leaves || is_outage) || !checker.is_new(id, LAW) {
            continue;
        }

        // The other servers that can be away at this step, and the number that stays in service during it.
        let gone = gone_at(checker, fact, &departures, &joins);
        let left = all - gone.len() - 1;
        let is_broken = match (leaves, gone.len()) {
            // One of two servers can be replaced.
            (true, 0) => left <= all / 2 && !joins.iter().any(|(node, _)| *node == fact.of),
            (true, _) => left <= all / 2,
            // An outage breaks this rule only if others have left, and etcd has no member to spare.
            (false, 0) => false,
            (false, _) => left + 1 < FEWEST_WITH_SPARE,
        };
        if is_broken {
            let start = checker.can_run(id);
            let text = format!("{start}, leaving only {left} of {all} {what} in service");
            let fix = "add `join node` to the `each` that removes the node, as std/node-replace does; a new node with \
                       a different name must join before the run";
            return checker.report(LAW, id, &[gone, vec![id]].concat(), text, fix);
        }
    }
}

/// Returns the departure of each other server that can be away at the step of a fact.
fn gone_at(
    checker: &LawChecker<'_>,
    fact: &StepFact<'_>,
    departures: &[&&StepFact<'_>],
    joins: &[(&str, StepId)],
) -> Vec<StepId> {
    let id = fact.step;
    let order = checker.order;
    // Lanes that run one at a time can have an order that only the run knows.
    let is_earlier = |a: StepId| {
        order.is_before(a, id) || (!order.is_before(id, a) && checker.side_by_side(a, id).is_none())
    };

    let mut nodes = HashSet::new();
    let mut gone = Vec::new();
    for other in departures {
        // Skip the own node, later departures, and those that never run together with this step.
        if other.of == fact.of
            || order.is_before(id, other.step)
            || order.decisions([id, other.step]).is_none()
        {
            continue;
        }
        let is_back = joins
            .iter()
            .any(|(node, join)| *node == other.of && order.is_before(other.step, *join) && is_earlier(*join));
        if !is_back && nodes.insert(other.of) {
            gone.push(other.step);
        }
    }
    gone
}
