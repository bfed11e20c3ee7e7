//! What the users of a cluster may notice during a run.

use dsl::program::Effect;
use engine::claim::Name;
use engine::inventory::Inventory;
use engine::law::{Law, all_workers_leave};
use engine::plan::{Plan, Step};
use indexmap::IndexSet;
use operations::plan::drains::nodes_without_pods;
use operations::plan::planning::Planned;

/// Returns one sentence for each kind of interruption. An empty list does not mean that there is none, because kup
/// does not know what commands do.
pub(super) fn interruptions(planned: &Planned) -> Vec<String> {
    let plan = &planned.plan;
    let inventory = &planned.session.inventory;
    let empty = nodes_without_pods(&planned.drains);
    let is_control_plane = |node: &str| inventory.nodes.get(node).is_some_and(|node| node.control_plane);
    let drained = nodes_with_step(plan, |step, node| {
        !empty.contains(node) && step.ensures.iter().any(|claim| claim.is(Name::Drained, node))
    });
    // A drain moves pods, and a restart of the kubelet leaves them running. But a restart of k3s or RKE2 also
    // restarts the API server.
    let servers = nodes_with_step(plan, |step, node| {
        let ensures = |name| step.ensures.iter().any(|claim| claim.is(name, node));
        step.effect == Effect::DisruptsNode
            && is_control_plane(node)
            && !step.prepares
            && (ensures(Name::ApiServer) || !ensures(Name::Kubelet))
    });
    let undrained = nodes_with_step(plan, |step, _| step.changes() && step.allows(Law::DrainFirst));
    let cluster = plan.steps.iter().filter(|step| step.effect == Effect::ChangesCluster && step.changes());
    let cluster: IndexSet<&str> = cluster.map(|step| step.action.as_str()).collect();
    let mut found = Vec::new();
    if !drained.is_empty() {
        let again = where_pods_start(inventory);
        found.push(format!("pods on {} stop, and start again {again}", name_or_count(&drained)));
    }
    if all_workers_leave(plan, inventory) {
        found.push(
            "all workers that can take pods are deleted; before the last one, kup waits for a new worker"
                .to_string(),
        );
    }
    if !undrained.is_empty() {
        found.push(format!("pods on {} may be interrupted without a drain", name_or_count(&undrained)));
    }
    if !servers.is_empty() {
        let alone = outage_of_api(inventory);
        found.push(format!("the API server on {} may stop and start again{alone}", name_or_count(&servers)));
    }
    if !cluster.is_empty() {
        let verbs: Vec<&str> = cluster.into_iter().collect();
        found.push(format!("steps for the whole cluster: {}", verbs.join(", ")));
    }
    found
}

/// Returns the nodes on which such a step has work, in the order of the plan.
fn nodes_with_step(plan: &Plan, is_meant: impl Fn(&Step, &str) -> bool) -> Vec<&str> {
    let steps = plan.steps.iter().filter(|step| step.work.is_wanted());
    let nodes = steps.filter_map(|step| Some((step, step.node.as_deref()?)));
    let meant: IndexSet<&str> =
        nodes.filter(|(step, node)| is_meant(step, node)).map(|(_, node)| node).collect();
    meant.into_iter().collect()
}

/// Returns the end of a sentence that says where the pods of a drained node start again.
fn where_pods_start(inventory: &Inventory) -> &'static str {
    // A node that the user has left out still takes pods.
    let members = inventory.nodes.values().filter(|node| !node.outside_cluster).count();
    match members + inventory.excluded.len() {
        1 => "when it is uncordoned, because there is no other node",
        _ => "on other nodes",
    }
}

/// Returns the end of a sentence that says why the API is down while one server restarts. It is empty if the API stays up.
fn outage_of_api(inventory: &Inventory) -> &'static str {
    let members = || inventory.nodes.values().filter(|node| node.etcd);
    let has_two_members =
        inventory.excluded.is_empty() && members().count() == 2 && members().any(|node| node.control_plane);
    match inventory.nodes.values().filter(|node| node.control_plane).count() {
        1 => "; meanwhile the API does not answer, because there is no other one",
        _ if has_two_members => {
            "; meanwhile the API does not answer, because etcd needs both of its two members"
        }
        _ => "",
    }
}

/// The plan names the nodes already, so their number is enough.
fn name_or_count(nodes: &[&str]) -> String {
    match nodes {
        [node] => node.to_string(),
        nodes => format!("{} nodes", nodes.len()),
    }
}
