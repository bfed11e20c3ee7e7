//! The work that remains after a run for the nodes that it has excluded, lost or left behind, or that have joined, and the command for it.

use engine::claim::ClaimName;
use engine::event::Outcome;
use engine::excluded_nodes::NodeException;
use engine::plan::StepId;
use engine::scheduler::StepState;
use engine::version_skew::versioned;
use runtime::journal::RunDir;

use crate::options::sim::first_run;
use crate::options::stored::{has_playbook_of, load_run_options};
use crate::options::{RunOptions, UpgradeForm};
use crate::plan::unpatched;
use crate::record::cluster_summary::ClusterSummary;
use crate::record::proposal::Proposal;
use crate::record::run_record::RunRecord;
use crate::wording::first_of;
use crate::{Context, one_line, shell_word};

/// Returns the command for the nodes that a finished run has left out.
pub(super) fn for_excluded_nodes(cx: &Context, saved: &RunRecord) -> Option<Proposal> {
    only_for(cx, saved, exceptions(saved, NodeException::Excluded))
}

/// Returns the command that finishes an upgrade that `--only` has limited.
pub(super) fn for_other_nodes(cx: &Context, saved: &RunRecord) -> Option<Proposal> {
    let mut nodes = ClusterSummary::of_run(saved).behind(saved.target()?);
    nodes.retain(|node| !saved.stored.inventory.is_chosen(node));
    if nodes.is_empty() || saved.outcome() != Some(Outcome::Done) || has_outdated_versions(cx, saved) {
        return None;
    }

    let upgrade = load_run_options(&saved.folder)?.upgrade;
    let args = RunOptions { only: Vec::new(), without: saved.excluded(), upgrade, ..saved.run_options()? };
    Some(Proposal::new_run(args.with_exact_version(), format!("upgrade {}", first_of(&nodes))))
}

/// Names the nodes that are behind the control plane after any other run, with the command that upgrades them.
pub fn old_nodes(cx: &Context, saved: &RunRecord) -> Option<String> {
    // A downgrade leaves its nodes behind on purpose.
    let is_downgrade = saved.target().is_none() && saved.plan().steps.iter().any(|step| step.may_downgrade());
    if !saved.is_over() || is_downgrade || for_other_nodes(cx, saved).is_some() {
        return None;
    }

    let summary = ClusterSummary::of_run(saved);
    let version = summary.newest_server()?;
    let without = saved.excluded();
    let mut nodes = summary.behind(version);
    nodes.retain(|node| !without.contains(node));
    if nodes.is_empty() || has_outdated_versions(cx, saved) {
        return None;
    }

    let RunOptions { sim, ssh, hosts, values, .. } = saved.run_options()?;
    let form = UpgradeForm { version: version.to_string(), target: version.to_string(), options: Vec::new() };
    let args = RunOptions { sim, ssh, hosts, values, without, upgrade: Some(form), ..RunOptions::default() };
    let command = args.command("run", &saved.options);
    Some(one_line(&format!(
        "older than the control plane: {}; to catch up, run `{command}`",
        first_of(&nodes)
    )))
}

fn changes_versions(saved: &RunRecord) -> bool {
    saved.outcome() != Some(Outcome::Compensated)
        && saved.plan().steps.iter().any(|step| step.changes() && versioned(step).next().is_some())
}

fn has_outdated_versions(cx: &Context, saved: &RunRecord) -> bool {
    later_runs(cx, saved, |_| true).iter().any(changes_versions)
}

/// Returns the command that runs the playbook only for some nodes, unless later runs have included them.
pub(super) fn only_for(cx: &Context, saved: &RunRecord, nodes: Vec<String>) -> Option<Proposal> {
    let only = not_included_later(cx, saved, nodes.clone());
    if only.is_empty() {
        return None;
    }
    let mut args = saved.run_options()?;
    args.without = saved.stored.inventory.select(&args.without);
    args.without.retain(|node| !nodes.contains(node));
    let purpose = format!("repeat the run on {}", first_of(&only));
    Some(Proposal::new_run(RunOptions { only, ..args }, purpose))
}

/// Returns the lines that say what remains to do for the exceptions of a run.
pub fn lines(cx: &Context, saved: &RunRecord) -> Vec<String> {
    let is_done = saved.outcome() == Some(Outcome::Done);
    let mut finished = saved.exceptions().nodes(NodeException::Excluded);
    let open = not_included_later(cx, saved, finished.clone());
    finished.retain(|node| !open.contains(node));

    let mut lines = Vec::new();
    let joined = not_included_later(cx, saved, saved.summary().joined.clone());
    if is_done && !joined.is_empty() {
        lines.push(format!("left to do: {}, which joined during the run", joined.join(", ")));
    }
    if !finished.is_empty() {
        lines.push(format!("excluded: {}; completed by a later run", finished.join(", ")));
    }
    if !open.is_empty() {
        // A run from another machine does not have its command.
        let how = if is_done && load_run_options(&saved.folder).is_some() {
            "run the command below".to_string()
        } else {
            format!("run the same playbook with `--only {}`", shell_word(&open.join(",")))
        };
        lines.push(format!("excluded: {}; once repaired, {how}", open.join(", ")));

        for later in later_runs(cx, saved, |_| true) {
            for node in open.iter().filter(|node| later.summary().cordoned.contains(*node)) {
                lines.push(format!("cordoned by run {}: {node}", later.id()));
            }
        }
    }

    // This is not a next command, because it fails while the node is not in the cluster.
    let lost = exceptions(saved, NodeException::Lost);
    if is_done && let Some(command) = only_for(cx, saved, lost.clone()) {
        let joins = if lost.len() == 1 { "the lost node rejoins" } else { "the lost nodes rejoin" };
        lines.push(format!("if {joins}: {}", command.line(saved)));
    }

    if is_done {
        lines.extend(unpatched::after_run(saved));
    }
    if saved.is_aborted() {
        for node in deleted_nodes(saved) {
            lines.push(format!(
                "deleted by this run: {node}; to rejoin it, run the command that `kubeadm token create --print-join-command` prints"
            ));
        }
    }
    lines.iter().map(|line| one_line(line)).collect()
}

/// Returns the nodes that a run has deleted, and has not joined again as it had planned.
pub(super) fn deleted_nodes(saved: &RunRecord) -> Vec<&str> {
    let plan = saved.plan();
    let is_done = |id: StepId| saved.state().step(id).state == StepState::Done;
    let mut deleted = Vec::new();
    let mut waiting = Vec::new();
    for id in plan.ids() {
        let step = plan.step(id);
        if is_done(id) {
            deleted.extend(ClaimName::Deleted.subject_in(&step.ensures));
        } else if step.changes() {
            waiting.extend(ClaimName::Deleted.subject_in(&step.follows));
        }
    }
    deleted.retain(|node| waiting.contains(node));
    deleted
}

/// Returns the nodes with an exception. If one has joined the cluster again, the command for joined nodes includes it.
fn exceptions(saved: &RunRecord, kind: NodeException) -> Vec<String> {
    let mut nodes = saved.exceptions().nodes(kind);
    nodes.retain(|node| !saved.summary().joined.contains(node));
    nodes
}

/// Removes the nodes that a later run of the same playbook has finished.
fn not_included_later(cx: &Context, saved: &RunRecord, mut nodes: Vec<String>) -> Vec<String> {
    if nodes.is_empty() {
        return nodes;
    }
    let Some(args) = load_run_options(&saved.folder) else { return nodes };

    for later in later_runs(cx, saved, |folder| has_playbook_of(folder, &args)) {
        if later.outcome() == Some(Outcome::Done) {
            let inventory = &later.stored.inventory;
            let exceptions = later.exceptions();
            nodes.retain(|node| {
                !inventory.nodes.contains_key(node)
                    || !inventory.is_chosen(node)
                    || exceptions.of(node).is_some()
            });
        }
    }
    nodes
}

/// Returns the runs that started later on the same cluster, newest first.
fn later_runs(cx: &Context, saved: &RunRecord, is_wanted: impl Fn(&RunDir) -> bool) -> Vec<RunRecord> {
    let mut found = Vec::new();
    let runs = cx.store().ok().and_then(|store| store.begun().ok()).unwrap_or_default();
    for run in runs.iter().rev().take_while(|run| run.as_str() != saved.id()) {
        // Reading a journal takes much longer than this comparison.
        let Some(folder) = cx.store().ok().and_then(|store| store.get(run)) else { continue };
        if first_run(&folder) != first_run(&saved.folder) || !is_wanted(&folder) {
            continue;
        }

        let Ok(later) = RunRecord::open(cx, Some(run)) else { continue };
        // The nodes of another cluster can have the same names.
        if later.stored.inventory.cluster == saved.stored.inventory.cluster {
            found.push(later);
        }
    }
    found
}
