//! The progress of a run in nodes: a row for each pool, and a row for each node that needs attention.

use dsl::wording::and_more;
use indexmap::IndexMap;
use operations::one_line;
use operations::record::node_progress::{self, NodeProgress, NodeState};
use operations::record::run_record::RunRecord;
use operations::wording::first_of;

use crate::layout::Layout;
use crate::style::{RESET, YELLOW};

/// The maximum number of nodes that need attention in the terminal. The JSON and the report have all.
const SHOWN: usize = 10;

/// The states that most runs do not have. They share a column.
const RARE: [NodeState; 4] = [NodeState::Failed, NodeState::Excluded, NodeState::Lost, NodeState::RolledBack];

/// The nodes of a run.
pub(crate) struct NodesByPool(Vec<NodeProgress>);

impl NodesByPool {
    /// The headings of [`NodesByPool::rows`].
    pub(super) const HEADS: [&str; 6] = ["pool", "done", "in progress", "pending", "kubelets", ""];

    /// The headings of [`NodesByPool::problems`].
    pub(super) const PROBLEM_HEADS: [&str; 5] = ["node", "pool", "state", "kubelet", "problem"];

    /// Reads the nodes of a run.
    pub(crate) fn of(saved: &RunRecord) -> NodesByPool {
        NodesByPool(node_progress::of_run(saved))
    }

    /// Returns a text such as `30 of 43 done, 1 failed`; empty if the run has no steps on nodes.
    pub(super) fn total(&self) -> String {
        let nodes: Vec<&NodeProgress> = self.0.iter().collect();
        if nodes.is_empty() {
            return String::new();
        }

        let mut text = format!("{} of {} done", names(&nodes, NodeState::Done).len(), nodes.len());
        for state in [NodeState::InProgress, NodeState::ToDo].into_iter().chain(RARE) {
            let count = names(&nodes, state).len();
            if count > 0 {
                text += &format!(", {count} {}", state.words());
            }
        }
        text
    }

    /// Returns a row for each pool.
    pub(super) fn rows(&self) -> Vec<[String; 6]> {
        let mut pools: IndexMap<&str, Vec<&NodeProgress>> = IndexMap::new();
        for node in &self.0 {
            pools.entry(&node.pool).or_default().push(node);
        }
        pools.iter().map(|(pool, nodes)| row(pool, nodes).map(|cell| one_line(&cell))).collect()
    }

    /// Returns a row for each node that needs attention.
    pub(super) fn problems(&self) -> Vec<[String; 5]> {
        let mut rows = Vec::new();
        for node in self.0.iter().filter(|node| !node.problem.is_empty()) {
            let mut version = node.version.as_deref().unwrap_or("-").to_string();
            if let Some(installed) = &node.installed {
                version += &format!(" ({installed} installed)");
            }
            rows.push(
                [node.node.as_str(), &node.pool, node.state.words(), &version, &node.problem].map(one_line),
            );
        }
        rows
    }

    /// Returns the table of the pools and that of the nodes with problems, in few columns for a terminal of any width.
    pub(crate) fn short_lines(&self, layout: Layout) -> Vec<String> {
        let mut pools = Vec::new();
        for [pool, done, in_progress, _, kubelets, rare] in self.rows() {
            // These share the last column. `rare` names the nodes in unusual states.
            let kubelets = if kubelets == "-" { String::new() } else { format!("kubelet {kubelets}") };
            let mut texts = vec![kubelets, rare];
            if in_progress != "0" {
                texts.push(format!("in progress: {in_progress}"));
            }
            texts.retain(|text| !text.is_empty());
            // A short name such as `w` would look like a node.
            let name = if pool.len() > 3 { pool } else { format!("pool {pool}") };
            pools.push([name, format!("{done} done"), texts.join("; ")]);
        }

        let mut problems = Vec::new();
        for [node, _, _, kubelet, problem] in self.problems() {
            let kubelet = if kubelet == "-" { String::new() } else { format!("; kubelet {kubelet}") };
            problems.push([format!("{YELLOW}{node}{RESET}"), format!("{problem}{kubelet}")]);
        }
        let shown = &problems[..problems.len().min(SHOWN)];

        let mut lines = Vec::new();
        if !pools.is_empty() {
            lines.extend([layout.table("  ", &pools, 2), String::new()]);
        }
        if !shown.is_empty() {
            lines.push(layout.table("  ", shown, 1));
            if let Some(more) = and_more(problems.len(), SHOWN) {
                lines.push(format!("  {more}; see `kup report`"));
            }
            lines.push(String::new());
        }
        lines
    }

    /// Returns the lines with all columns.
    pub(crate) fn lines(&self) -> Vec<String> {
        if self.0.is_empty() {
            return Vec::new();
        }
        let mut lines =
            vec![format!("\nnodes: {}", self.total()), indented(NodesByPool::HEADS, &self.rows())];

        let problems = self.problems();
        let shown = &problems[..problems.len().min(SHOWN)];
        if !shown.is_empty() {
            lines.push(format!("\n{YELLOW}nodes that need attention{RESET}:"));
            lines.push(indented(NodesByPool::PROBLEM_HEADS, shown));
        }
        if let Some(more) = and_more(problems.len(), SHOWN) {
            lines.push(format!("  {more}; see `kup report`"));
        }
        lines.push(String::new());
        lines
    }
}

fn row(pool: &str, nodes: &[&NodeProgress]) -> [String; 6] {
    let in_progress = match names(nodes, NodeState::InProgress).as_slice() {
        [] => "0".to_string(),
        names => format!("{} ({})", names.len(), first_of(names)),
    };

    let mut rare = Vec::new();
    for state in RARE {
        let names = names(nodes, state);
        if !names.is_empty() {
            rare.push(format!("{}: {}", state.words(), first_of(&names)));
        }
    }

    [
        pool.to_string(),
        format!("{} of {}", names(nodes, NodeState::Done).len(), nodes.len()),
        in_progress,
        names(nodes, NodeState::ToDo).len().to_string(),
        versions(nodes),
        rare.join("; "),
    ]
}

/// Counts the versions of the kubelets: `v1.37.3 (2), v1.36.8 (4)`.
fn versions(nodes: &[&NodeProgress]) -> String {
    let mut counts: IndexMap<&str, usize> = IndexMap::new();
    for node in nodes {
        *counts.entry(node.version.as_deref().unwrap_or("-")).or_default() += 1;
    }

    let mut texts = Vec::new();
    for (version, count) in &counts {
        texts.push(if counts.len() == 1 { version.to_string() } else { format!("{version} ({count})") });
    }
    texts.join(", ")
}

fn names(nodes: &[&NodeProgress], state: NodeState) -> Vec<String> {
    nodes.iter().filter(|node| node.state == state).map(|node| node.node.clone()).collect()
}

fn indented<const N: usize>(heads: [&str; N], rows: &[[String; N]]) -> String {
    let all = [&[heads.map(str::to_string)][..], rows].concat();
    Layout::UNLIMITED.table("  ", &all, 0)
}
