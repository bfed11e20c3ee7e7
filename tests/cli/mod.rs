//! Tests of the command line, one module per command or topic.

mod accept;
mod addon;
mod advice;
mod ahead;
mod ansible_inventories;
mod approval_codes;
mod approve;
mod before_after;
mod binaries;
mod capture;
mod causes;
mod change_request;
mod check;
mod check_apis;
mod cluster_name;
mod culprits;
mod default_cluster;
mod disk_errors;
mod doc;
mod doc_pages;
mod downgrade;
mod downloads;
mod drains;
mod drill;
mod etcd;
mod exceptions;
mod extensions;
mod faults;
mod fleet;
mod fleet_apply;
mod fmt;
mod hidden_settings;
mod hints;
mod hooks;
mod hosts;
mod http_requests;
mod input_files;
mod invalid_arguments;
mod joined_nodes;
mod journal;
mod judge;
mod k3s_rke2;
mod kubeadm_config;
mod kubeconfig;
mod later_runs;
mod law_messages;
mod laws;
mod layouts;
mod live_view;
mod logins;
mod lsp;
mod maintenance_window;
mod managed_clusters;
mod mcp;
mod modules;
mod needs;
mod new;
mod new_templates;
mod node_replace;
mod node_rollback;
mod notify;
mod offers;
mod open_upgrade;
mod operator_commands;
mod os_patch;
mod other_playbooks;
mod other_tools;
mod packages;
mod parameters;
mod plan_output;
mod plan_review;
mod plan_summary;
mod preflight;
mod provider_limits;
mod rbac;
mod record_parameters;
mod rehearse;
mod report;
mod resume_settings;
mod rollback;
mod run_access;
mod run_key;
mod run_screen;
mod runbooks;
mod safe_steps;
mod samples;
mod saved_files;
mod scripts;
mod secrets;
mod sent_commands;
mod settings;
mod signals;
mod signing_key;
mod simulation;
mod snapshot_folder;
mod spellings;
mod ssh_destination;
mod status;
mod step_results;
mod stops;
mod stored_runs;
mod sudo;
mod suse;
mod take_over;
mod telemetry;
mod test;
mod undo_again;
mod upgrade;
mod upgrade_command;
mod warnings;
mod watch;
mod way_back;
mod why;
mod windows_workers;

use std::path::PathBuf;

use crate::support::{Kup, Ran};

/// Returns the changes of a run in order: `action on node`, or only `action` if the step has no node.
fn changes(ran: &Ran) -> Vec<String> {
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
fn nodes_of<'c>(changes: &'c [String], action: &str) -> Vec<&'c str> {
    changes.iter().filter_map(|one| one.strip_prefix(action)?.strip_prefix(" on ")).collect()
}

/// Returns the actions that changed something on a node, in order.
fn actions_on<'c>(changes: &'c [String], node: &str) -> Vec<&'c str> {
    changes.iter().filter_map(|one| one.strip_suffix(node)?.strip_suffix(" on ")).collect()
}

/// Returns the position of a change.
#[track_caller]
fn position(changes: &[String], wanted: &str) -> usize {
    changes.iter().position(|one| one == wanted).unwrap_or_else(|| panic!("{wanted} is not in {changes:#?}"))
}

/// Returns how many steps with this action were undone.
fn undone(ran: &Ran, action: &str) -> usize {
    ran.json().iter().filter(|e| e["type"] == "undo_done" && e["action"] == action).count()
}

/// Returns the directory of the only run.
fn run_dir(kup: &Kup) -> PathBuf {
    std::fs::read_dir(kup.state().join("runs")).unwrap().next().unwrap().unwrap().path()
}

/// Returns the ID of the only run.
fn run_id(kup: &Kup) -> String {
    run_dir(kup).file_name().unwrap().to_str().unwrap().to_string()
}

/// Adds a playbook that works on files in the directory of the test, which it calls `HERE/`. All hosts share
/// this directory with kup.
fn with_playbook(kup: Kup, name: &str, text: &str) -> Kup {
    let here = kup.path("").display().to_string();
    kup.with(name, text.replace("HERE/", &here))
}
