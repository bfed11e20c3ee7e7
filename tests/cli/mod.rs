//! Tests of the command line. A file has the tests of one command, and a folder those of a subject that several commands share.

pub(crate) mod access;
mod ansible_inventories;
mod approve;
mod capture;
mod check;
mod check_apis;
mod cluster_summary;
mod doc;
mod doc_pages;
mod doc_search;
mod fleet;
mod fleet_apply;
mod fmt;
mod input;
mod logs;
mod lsp;
pub(crate) mod mcp;
mod new;
mod new_templates;
mod packages;
mod rbac;
mod rehearse;
mod report;
mod reuse;
pub(crate) mod run;
mod runs_list;
mod status;
mod storage;
mod test;
mod test_scripts;
mod upgrade;
mod upgrade_command;
pub(crate) mod watch;
mod why;

use std::path::PathBuf;

use crate::support::{Kup, Ran};

/// Returns the changes of a run in order: `action on node`, or only `action` if the step has no node.
pub(crate) fn changes(ran: &Ran) -> Vec<String> {
    let all = ran.json();
    let changed = all.iter().filter(|e| e["type"] == "step_done" && e["changed"] == true);
    let name = |e: &serde_json::Value| {
        let action = e["action"].as_str().unwrap_or_default();
        match e["node"].as_str() {
            None | Some("") => action.to_string(),
            Some(node) => format!("{action} on {node}"),
        }
    };
    changed.map(name).collect()
}

/// Returns the nodes on which an action changed something, in order.
pub(crate) fn nodes_of<'c>(changes: &'c [String], action: &str) -> Vec<&'c str> {
    changes.iter().filter_map(|one| one.strip_prefix(action)?.strip_prefix(" on ")).collect()
}

/// Returns the actions that changed something on a node, in order.
pub(crate) fn actions_on<'c>(changes: &'c [String], node: &str) -> Vec<&'c str> {
    changes.iter().filter_map(|one| one.strip_suffix(node)?.strip_suffix(" on ")).collect()
}

/// Returns the position of a change.
#[track_caller]
pub(crate) fn position(changes: &[String], wanted: &str) -> usize {
    changes.iter().position(|one| one == wanted).unwrap_or_else(|| panic!("{wanted} is not in {changes:#?}"))
}

/// Returns how many steps with this action were undone.
pub(crate) fn undone(ran: &Ran, action: &str) -> usize {
    ran.json().iter().filter(|e| e["type"] == "undo_done" && e["action"] == action).count()
}

/// Returns the directory of the only run.
pub(crate) fn run_dir(kup: &Kup) -> PathBuf {
    std::fs::read_dir(kup.state().join("runs")).unwrap().next().unwrap().unwrap().path()
}

/// Returns the ID of the only run.
pub(crate) fn run_id(kup: &Kup) -> String {
    run_dir(kup).file_name().unwrap().to_str().unwrap().to_string()
}

/// Adds a playbook that works on files in the directory of the test, which it calls `HERE/`. All hosts share
/// this directory with kup.
pub(crate) fn with_playbook(kup: Kup, name: &str, text: &str) -> Kup {
    let here = kup.path("").display().to_string();
    kup.with(name, text.replace("HERE/", &here))
}
