//! The commands that a plan sends, as `--json` lists them for each kind of node. They come from its rehearsal, so they are those of
//! the real verbs.

use engine::plan::Step;
use engine::sent_commands::{Port, SentCommand};
use indexmap::{IndexMap, IndexSet};
use operations::plan::review::PlanReview;
use operations::wording::with_node_as;
use serde::{Deserialize, Serialize};
use stdlib::args::{DrainArgs, VerbArgs};

use super::node_kinds::kind_of;

/// Stands for the name of a node.
pub(super) const NODE: &str = "<node>";

/// The command that prepares another node for an only pod.
pub(super) const PULL: &str = "crictl pull <image>";

/// A word with so many hexadecimal digits is an ID.
const ID_DIGITS: usize = 8;

/// The different commands for one kind of node, in the order of their first use.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct NodeCommands {
    /// The kind of node, `local` or `API`.
    pub(crate) on: String,
    pub(crate) commands: Vec<String>,
}

/// Returns the commands of a plan.
pub(crate) fn all(review: &PlanReview) -> Vec<NodeCommands> {
    let mut kinds: IndexMap<&str, IndexSet<String>> = IndexMap::new();
    for sent in &review.rehearsed.commands {
        let node = sent.node.as_ref().and_then(|name| review.session.inventory.nodes.get(name));
        let kind = match (sent.port, node) {
            (Port::Ssh, Some(node)) => kind_of(node),
            (Port::Ssh, None) => "hosts",
            (Port::Local | Port::Api, _) => sent.place(),
        };
        kinds.entry(kind).or_default().insert(pattern(sent));
    }
    for kind in pulling_kinds(review) {
        if let Some(commands) = kinds.get_mut(kind) {
            commands.insert(PULL.to_string());
        }
    }
    kinds.sort_by_cached_key(|kind, _| *kind == "API");
    kinds
        .into_iter()
        .map(|(on, all)| NodeCommands { on: on.to_string(), commands: all.into_iter().collect() })
        .collect()
}

/// Returns the kinds of nodes that may pull the images of an only pod. A rehearsal does not have the real workloads.
fn pulling_kinds(review: &PlanReview) -> IndexSet<&str> {
    if !review.plan.steps.iter().any(may_pull_images) {
        return IndexSet::new();
    }

    let nodes = review.session.inventory.nodes.values().filter(|node| !node.windows && !node.outside_cluster);
    let has_workers = nodes.clone().any(|node| !node.control_plane);
    nodes.filter(|node| !(has_workers && node.control_plane)).map(kind_of).collect()
}

/// Returns whether a step is a drain that pulls the images of an only pod before it evicts it.
pub(super) fn may_pull_images(step: &Step) -> bool {
    step.changes() && DrainArgs::of_step(step).is_some_and(|drain| drain.pulls_images)
}

/// Returns a command without the names that differ from node to node, and from run to run.
pub(super) fn pattern(sent: &SentCommand) -> String {
    if sent.port == Port::Api {
        let mut parts: Vec<&str> = sent.command.split('/').collect();
        for at in 1..parts.len() {
            match parts[at - 1] {
                "nodes" => parts[at] = NODE,
                "pods" => parts[at] = "<pod>",
                _ => {}
            }
        }
        // Only the namespace of a workload differs.
        if let [.., namespace, "pods", _, "eviction"] = &mut parts[..] {
            *namespace = "<namespace>";
        }
        return parts.join("/");
    }

    let text = with_node_as(&sent.command, sent.node.as_deref().unwrap_or_default(), NODE);
    let mut out = String::new();
    for part in text.split_inclusive(|c: char| !c.is_ascii_alphanumeric()) {
        let word = part.trim_end_matches(|c: char| !c.is_ascii_alphanumeric());
        let is_id = word.len() >= ID_DIGITS && word.chars().all(|c| c.is_ascii_hexdigit());
        out.push_str(if is_id { "<id>" } else { word });
        out.push_str(&part[word.len()..]);
    }
    out
}
