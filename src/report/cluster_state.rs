//! The cluster of a run in `kup status`: its other open runs, its old nodes, and its leftovers.

use engine::problem::Remedy;
use operations::advice::remaining;
use operations::record::open_runs;
use operations::record::proposal::Proposal;
use operations::record::run_record::RunRecord;
use operations::run::leftovers;
use operations::{Context, one_line};

/// The other open runs and the leftovers.
pub(crate) struct ClusterState {
    pub(super) open_runs: Vec<RunRecord>,
    /// `None` if kup could not ask the cluster.
    pub(crate) leftovers: Option<Vec<String>>,
    old_nodes: Option<String>,
}

impl ClusterState {
    pub(crate) fn of(cx: &Context, saved: &RunRecord) -> ClusterState {
        ClusterState {
            open_runs: open_runs::beside(cx, saved),
            leftovers: leftovers::of_cluster(cx, saved),
            old_nodes: remaining::old_nodes(cx, saved),
        }
    }

    /// Returns a line for each of them.
    pub(crate) fn lines(&self, saved: &RunRecord) -> Vec<String> {
        let mut lines = Vec::new();
        for open in &self.open_runs {
            let command = open.command("status");
            lines.push(one_line(&format!(
                "open: run {} ({}); see `{command}`",
                open.id(),
                open.description()
            )));
        }

        // An open upgrade has its own commands.
        if self.open_runs.iter().all(|open| open.target().is_none()) {
            lines.extend(self.old_nodes.clone());
        }

        let Some(leftovers) = &self.leftovers else {
            lines
                .push("could not query the cluster, so this status is based only on the journal".to_string());
            return lines;
        };
        lines.extend(leftovers.iter().map(|leftover| format!("left behind: {leftover}")));

        // An open run returns its own nodes.
        if !leftovers.is_empty() && self.open_runs.is_empty() {
            let command = Proposal::new(Remedy::run("std/release", &[]), "").line(saved);
            lines.push(format!("to clean up, run `{command}`"));
        }
        lines
    }
}
