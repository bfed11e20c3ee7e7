//! The exceptions of a run: the nodes that it has excluded or lost, or that have joined since its plan. A run with exceptions is "done, except" these nodes.

use dsl::wording::first_of;
use indexmap::IndexMap;
use serde::{Deserialize, Serialize};

use crate::event::Event;
use crate::inventory::Inventory;
use crate::plan::Plan;

/// The name in the journal for what kup itself skips because a node has left the cluster. The reason for such a skip
/// begins with the name of this node.
pub const KUP: &str = "kup";

/// The maximum number of nodes that a text names.
const NAMED: usize = 3;

/// Why a run does not finish a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeException {
    /// A user has left it out, before the start or later.
    #[serde(rename = "left_out")]
    Excluded,
    /// It has left the cluster during the run.
    Lost,
    /// It has joined the cluster during the run, so the plan has no steps for it.
    Joined,
}

/// The exceptions of a run, by the names of their nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeExceptions(IndexMap<String, NodeException>);

impl NodeExceptions {
    /// Applies an event.
    pub fn add(&mut self, plan: &Plan, event: &Event) {
        if let Event::NodeExcluded { node, .. } = event {
            self.0.entry(node.clone()).or_insert(NodeException::Excluded);
        } else if let Event::NodesJoined { nodes } = event {
            self.0.retain(|_, why| *why != NodeException::Joined);
            for node in nodes {
                self.0.entry(node.clone()).or_insert(NodeException::Joined);
            }
        } else if let Event::StepWaived { step, gone: Some(node), .. } = event
            && plan.nodes_of(*step).any(|own| own == node)
            && self.of(node) != Some(NodeException::Lost)
            && !plan.ensures(&format!("deleted({node})"))
        {
            self.0.insert(node.to_string(), NodeException::Lost);
        }
    }

    /// Adds the nodes that were left out before the start, which have no event. With `--only`, the other nodes are not a
    /// part of the job.
    pub fn with_start(&self, inventory: &Inventory) -> NodeExceptions {
        let before = inventory.excluded.iter().map(|node| (node.clone(), NodeException::Excluded));
        let counts = |(node, why): &(String, NodeException)| {
            *why == NodeException::Joined || inventory.is_chosen(node)
        };
        NodeExceptions(before.chain(self.0.clone()).filter(counts).collect())
    }

    /// Returns whether there are no such nodes.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns why the run does not finish a node, if it is an exception.
    pub fn of(&self, node: &str) -> Option<NodeException> {
        self.0.get(node).copied()
    }

    /// Returns the nodes with one kind of exception.
    pub fn nodes(&self, wanted: NodeException) -> Vec<String> {
        self.0.iter().filter(|(_, why)| **why == wanted).map(|(node, _)| node.clone()).collect()
    }

    /// Returns a text such as `except w2, w5`. It is empty if there are no exceptions.
    pub fn text(&self) -> String {
        let nodes: Vec<&str> = self.0.keys().map(String::as_str).collect();
        if nodes.is_empty() { String::new() } else { format!("except {}", first_of(&nodes, NAMED)) }
    }

    /// Returns the state of a run that has reached its end: `done`, or `done, except w2`.
    pub fn done(&self) -> String {
        if self.is_empty() { "done".to_string() } else { format!("done, {}", self.text()) }
    }
}
