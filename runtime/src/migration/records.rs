//! Reads the records that earlier versions have left on nodes and in the cluster.

use engine::check::UnfinishedChange;
use engine::plan::StepId;

/// The former titles of built-in playbooks, each with the current one. They identify a playbook in plans, notes and users' copies.
const TITLES: [(&str, &str); 5] = [
    ("Replace a node by a fresh one of the same name", "Replace a node with a new one of the same name"),
    ("Patch the operating system of the workers", "Patch the operating system"),
    ("Look whether the cluster could be upgraded", "Check whether the cluster can be upgraded"),
    ("Upgrade a RKE2 cluster, servers first", "Upgrade an RKE2 cluster, servers first"),
    (
        "Look whether the cluster is healthy and of one version",
        "Check that the cluster is healthy and runs one version",
    ),
];

/// Returns the title that a playbook has today.
pub fn current_title(title: &str) -> &str {
    TITLES.iter().find(|(former, _)| *former == title).map_or(title, |(_, current)| current)
}

/// Reads a pending change that has only the ID of its run. It assumes that the step has kept its key.
pub(crate) fn pending_change(run: &str, id: StepId, key: &str) -> UnfinishedChange {
    UnfinishedChange {
        run: run.into(),
        position: id.0,
        key: key.into(),
        undo_state: None,
        restarts: Vec::new(),
        paths: Vec::new(),
        undo: Vec::new(),
    }
}
