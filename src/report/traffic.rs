//! Warns of failed nodes that are still in the load balancers of Services. Requests can fail there although every pod is Ready.

use std::collections::BTreeSet;

use engine::event::Outcome;
use engine::workloads::{NO_TRAFFIC, TrafficState};
use operations::one_line;
use operations::record::run_record::RunRecord;

use crate::style::{RED, RESET};

/// How many nodes get their own line.
const MOST_NODES: usize = 3;

/// Returns a line for each failed node that can still receive traffic.
pub(crate) fn traffic_warnings(saved: &RunRecord) -> Vec<String> {
    let mut lines = Vec::new();
    for node in failed_nodes(saved) {
        let Some(traffic) = saved.state().workloads.traffic.get(&node) else { continue };
        let why = match traffic {
            TrafficState::NeededBy(service) => format!("no other node can serve {service}"),
            TrafficState::Excluded if saved.summary().cordoned.contains(&node) => continue,
            TrafficState::Excluded | TrafficState::Unmanaged => {
                format!(
                    "if other nodes can serve each Service, run `kubectl label node {node} {NO_TRAFFIC}=true`, \
                     and remove the label after the repair"
                )
            }
        };
        let text = one_line(&format!("{node} can still receive LoadBalancer traffic: {why}"));
        lines.push(format!("{RED}{text}{RESET}"));
    }

    if lines.len() > MOST_NODES {
        let more = lines.split_off(MOST_NODES - 1).len();
        lines.push(format!("{RED}The same applies to {more} more failed nodes.{RESET}"));
    }
    lines
}

/// Returns the nodes that a failure blames, and the drained nodes with a failed step. A blocked drain leaves its node intact.
fn failed_nodes(saved: &RunRecord) -> BTreeSet<String> {
    let mut nodes = BTreeSet::new();
    for (id, failed) in saved.unsolved_failures() {
        if let Some(node) = failed.failure.cause.as_ref().and_then(|cause| cause.as_node()) {
            nodes.insert(node.to_string());
        }
        if let Some(node) = saved.plan().subject(id)
            && saved.summary().cordoned.contains(node)
            && !saved.plan().step(id).drains()
        {
            nodes.insert(node.to_string());
        }
    }

    // A complete rollback has repaired its nodes, unless it returned one only to end an outage.
    let rolled_back = saved.scheduler().rolled_back_nodes();
    nodes.retain(|node| {
        let is_back = saved.outcome() == Some(Outcome::Compensated) || rolled_back.contains(&node.as_str());
        !is_back || saved.state().node_tests.returned.contains(node)
    });
    nodes.retain(|node| !saved.summary().gone.contains(node));
    nodes
}
