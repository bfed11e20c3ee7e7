//! The root causes of a run that has stopped, and what a user can do about them. The lane in which a step has failed is often only
//! the one that waited.

use dsl::value::Value;
use engine::claim::ClaimName;
use engine::event::Outcome;
use engine::law::{self, is_server, must_go_back};
use engine::plan::{StepId, service};
use engine::problem::root_cause::RootCauseKind;
use engine::problem::{Failure, Remedy, RootCause};
use engine::scheduler::StepState;
use engine::stop::StopCause;
use stdlib::finding::{ADMISSION, MISSING_IMAGE, NODE_TEST, renews_certificates};
use stdlib::health::lost_node::remaining_servers;

use crate::record::proposal::Proposal;
use crate::record::run_record::RunRecord;
use crate::record::summary::AttemptNumber;

/// The maximum number of lines about what to repair.
const MOST_LINES: usize = 3;

const REPLACE: &str = "std/node-replace";

/// A step that has failed or cannot start, with one of its root causes.
#[derive(Debug)]
pub struct StepRootCause {
    /// The step.
    pub step: StepId,
    /// What someone has to repair.
    pub cause: RootCause,
    /// Whether the undo of the step has failed.
    pub is_undo: bool,
    /// Whether it still holds up the run. Otherwise the node of the step was left out.
    pub is_open: bool,
}

/// Returns the root causes of the failures that still matter, and those of the steps that a law holds.
pub fn blames(saved: &RunRecord) -> Vec<StepRootCause> {
    let state = saved.state();
    let mut all = Vec::new();
    if saved.outcome() == Some(Outcome::Compensated) {
        return all;
    }

    for (step, failed) in saved.unsolved_failures() {
        let is_undo = failed.attempt == AttemptNumber::LastUndo;
        let is_open = state.step(step).state != StepState::Skipped;
        for cause in of_failure(saved, &failed.failure) {
            all.push(StepRootCause { step, cause, is_undo, is_open });
        }
    }

    let is_held = saved.outcome() == Some(Outcome::Paused) && saved.scheduler().is_stopped_by_a_problem();
    // A law can hold a resumed run before it repeats the failed step. Then that failure is not what has stopped it.
    let is_guarded = state.stops.pause.as_ref().is_some_and(|stop| stop.cause == StopCause::Guard);
    if is_held && (is_guarded || !all.iter().any(|blame| blame.is_open)) {
        for step in saved.plan().ids().filter(|id| matches!(state.step(*id).state, StepState::Running { .. }))
        {
            let cause = state.step(step).reason.cause.as_deref().cloned();
            all.extend(cause.map(|cause| StepRootCause { step, cause, is_undo: false, is_open: true }));
        }
    }
    all
}

/// Returns each root cause that holds up a run once. A lost control plane node comes first.
pub fn of_run(saved: &RunRecord) -> Vec<RootCause> {
    let lost = saved.summary().lost_servers.iter().map(|node| RootCause::node(node).down());
    let blamed = blames(saved).into_iter().filter(|blame| blame.is_open).map(|blame| blame.cause);

    let mut all: Vec<RootCause> = Vec::new();
    for cause in lost.chain(blamed) {
        if !all.iter().any(|known| known.kind == cause.kind && known.name == cause.name) {
            all.push(cause);
        }
    }
    all
}

/// Returns the root cause of a failure, and the other nodes on which a check has found something.
fn of_failure(saved: &RunRecord, failure: &Failure) -> Vec<RootCause> {
    let Some(first) = failure.cause.as_deref() else { return Vec::new() };

    let mut all = vec![first.clone()];
    // The place of this finding is what has not recovered, and not the cause.
    for place in failure.findings.iter().filter(|_| !failure.pauses).flat_map(|finding| &finding.places) {
        if saved.stored.inventory.nodes.contains_key(place) && all.iter().all(|known| known.name != *place) {
            all.push(RootCause { waiting_helps: first.waiting_helps, ..RootCause::node(place) });
        }
    }
    all
}

/// Returns the workers that hold up a run, if it can continue without them.
pub(crate) fn workers_to_exclude(saved: &RunRecord) -> Vec<String> {
    let plan = saved.plan();
    let inventory = &saved.stored.inventory;
    let is_active_worker = |name: &str| {
        let is_excluded = saved.state().excluded_nodes.iter().any(|node| node == name);
        inventory.nodes.get(name).is_some_and(|node| node.role() == "worker") && !is_excluded
    };

    let mut blames = blames(saved);
    blames.sort_by_key(|blame| (plan.step(blame.step).node.is_none(), blame.step));

    // A node that has gone back would only fail again.
    let mut of_lanes = saved.scheduler().rolled_back_nodes();
    of_lanes.retain(|node| is_active_worker(node));
    let mut broken = of_lanes.clone();
    for StepRootCause { step, cause, .. } in &blames {
        let step = plan.step(*step);
        let node = cause.as_node().unwrap_or(&cause.blocks);
        // A change of the whole cluster, such as the upgrade of a node group, does not ignore the nodes that are left out.
        if !is_active_worker(node) || (step.node.is_none() && step.touches_cluster()) {
            continue;
        }
        if !broken.contains(&node) && inventory.nodes.len() > broken.len() + 1 {
            broken.push(node);
        }
        if step.node.is_some() {
            of_lanes.push(node);
        }
    }

    // The API servers cannot go back while a newer kubelet runs, so only a dead worker can keep one.
    let has_ended = |id: StepId| matches!(saved.state().step(id).state, StepState::Done | StepState::Skipped);
    broken.retain(|name| {
        let is_down = blames.iter().any(|blame| blame.cause.is_down && blame.cause.name == *name);
        is_down || !inventory.nodes.get(*name).is_some_and(|node| must_go_back(plan, node, &has_ended))
    });

    // A check of the cluster that fails for all workers needs a repair: without them, it checks nothing.
    let stays = |name: &String| {
        !broken.contains(&name.as_str()) && is_active_worker(name) && inventory.is_chosen(name)
    };
    if !inventory.nodes.keys().any(stays) {
        broken.retain(|name| of_lanes.contains(name));
    }
    if saved.scheduler().changes_only(&broken) {
        return Vec::new();
    }
    broken.into_iter().map(str::to_string).collect()
}

/// Returns the nodes whose rollback can help. A node that has only waited for another one is not among them.
pub(crate) fn nodes_to_roll_back(saved: &RunRecord) -> Vec<String> {
    let scheduler = saved.scheduler();
    let mut nodes: Vec<String> =
        scheduler.failed_nodes_that_can_go_back().into_iter().map(String::from).collect();
    let blames = blames(saved);
    let is_blamed = |name: &str| blames.iter().any(|blame| blame.cause.as_node() == Some(name));

    for StepRootCause { step, cause, .. } in blames.iter().filter(|blame| blame.is_open) {
        let Some(node) = cause.as_node() else { continue };
        let own = saved.plan().subject(*step);
        nodes.retain(|name| Some(name.as_str()) != own || is_blamed(name));

        let is_new = own != Some(node) && !nodes.iter().any(|name| name == node);
        if is_new && !cause.is_down && scheduler.can_roll_back_node(node) {
            nodes.push(node.to_string());
        }
    }

    for (step, failed) in saved.unsolved_failures() {
        if is_on_every_node(&failed.failure) {
            nodes.retain(|name| Some(name.as_str()) != saved.plan().subject(step) || is_blamed(name));
        }
    }

    // An older kubelet does not repair what the new API server has broken.
    if saved.stored.inventory.nodes.len() == 1 && is_caused_by_upgrade(saved) {
        nodes.retain(|node| !restores_only_kubelet(saved, node));
    }

    // A rollback needs an answer from its node.
    nodes.retain(|node| !saved.summary().lost_servers.contains(node));
    nodes
}

fn restores_only_kubelet(saved: &RunRecord, node: &str) -> bool {
    let mut undone = saved.scheduler().undos_of_node(node).into_iter().map(|id| saved.plan().step(id));
    undone.all(|step| step.prepares || ClaimName::KubeletInstalled.is_in(&step.ensures))
}

/// Returns whether a failure would be the same on any other node.
fn is_on_every_node(failure: &Failure) -> bool {
    failure.cause.as_ref().is_some_and(|cause| cause.is_everywhere)
}

/// Returns whether the whole cluster has a problem that began with a new API server version. A node test or a drain can notice it
/// before the next checkpoint does.
pub(crate) fn is_caused_by_upgrade(saved: &RunRecord) -> bool {
    let unchecked = &saved.state().node_tests.cluster.unchecked;
    if !unchecked.iter().any(|id| service::upgraded_server(saved.plan().step(*id)).is_some()) {
        return false;
    }
    // Without a second node, kup cannot tell a broken node from a broken cluster.
    let is_single_node = saved.stored.inventory.nodes.len() == 1;
    saved.unsolved_failures().iter().any(|(_, failed)| {
        can_downgrade_help(&failed.failure) || (is_single_node && has_lost_services(&failed.failure))
    })
}

fn has_lost_services(failure: &Failure) -> bool {
    failure
        .findings
        .iter()
        .any(|finding| NODE_TEST.is(finding) && finding.places.iter().any(|test| test == "api"))
}

fn can_downgrade_help(failure: &Failure) -> bool {
    if failure.is_regression {
        // The drains and rollouts of a downgrade need the scheduler.
        return !failure.findings.iter().any(|finding| finding.places == ["scheduler"]);
    }
    let is_of_workload = failure.cause.as_ref().is_some_and(|cause| cause.kind == RootCauseKind::Workload);
    // A downgrade drains the same node while the new API server still refuses the pod.
    let blocks_drain = failure.findings.iter().any(|finding| ADMISSION.is(finding));
    is_of_workload && is_on_every_node(failure) && !lacks_image(failure) && !blocks_drain
}

fn lacks_image(failure: &Failure) -> bool {
    failure.findings.iter().any(|finding| MISSING_IMAGE.is(finding))
}

/// Returns whether a run has stopped because pods cannot come back, and none of its changes can be the cause. A rollback repairs nothing,
/// and its drains would evict more such pods.
pub(crate) fn is_beyond_rollback(saved: &RunRecord) -> bool {
    let plan = saved.plan();
    let nodes = &saved.stored.inventory.nodes;
    let may_be_cause = |id: StepId| {
        let step = plan.step(id);
        let is_on_worker =
            plan.subject(id).and_then(|name| nodes.get(name)).is_some_and(|node| !is_server(node));
        let has_begun = saved.state().step(id).undo_state.is_some();
        has_begun && step.touches_cluster() && !step.only_downloads() && !is_on_worker
    };

    // A checkpoint blames the run's changes, whichever nodes they were on.
    let is_refusal = |failure: &Failure| is_on_every_node(failure) && !failure.is_regression;
    let failures = saved.unsolved_failures();
    !failures.is_empty()
        && failures.iter().all(|(_, failed)| is_refusal(&failed.failure))
        && (failures.iter().all(|(_, failed)| lacks_image(&failed.failure)) || !plan.ids().any(may_be_cause))
}

/// Returns the command that takes back a left-out worker, if a check has found that its kubelet keeps the API servers from
/// going back.
pub(crate) fn worker_downgrade(saved: &RunRecord) -> Option<Proposal> {
    for (_, failed) in saved.unsolved_failures() {
        for remedy in failed.failure.hint.remedies() {
            if let Some(node) = downgraded_worker(remedy) {
                return Some(Proposal::new(remedy.clone(), format!("downgrade {node} first")));
            }
        }
    }
    None
}

/// Returns the worker that a remedy takes back to an older version, if it names one.
pub(super) fn downgraded_worker(remedy: &Remedy) -> Option<&str> {
    value_for(remedy, "std/rollback-worker", "which")
}

/// Returns the node that a remedy replaces, if it does.
pub(super) fn replaced_node(remedy: &Remedy) -> Option<&str> {
    value_for(remedy, REPLACE, "old")
}

fn value_for<'r>(remedy: &'r Remedy, wanted: &str, param: &str) -> Option<&'r str> {
    match remedy {
        Remedy::Run { playbook, set, .. } if playbook == wanted => set.get(param).map(String::as_str),
        _ => None,
    }
}

/// Returns the command that replaces a lost control plane node, if the others can do this.
pub(crate) fn replacement(saved: &RunRecord) -> Option<Proposal> {
    let node = replaceable_server(saved)?;
    let patches =
        saved.plan().params.get("patches").filter(|folder| **folder != Value::None).map(Value::to_string);
    let mut set = vec![("old", node), ("gone", "true")];
    set.extend(patches.as_deref().map(|folder| ("patches", folder)));
    Some(Proposal::new(Remedy::run(REPLACE, &set), format!("replace {node} if it is gone for good")))
}

/// Returns the run that finishes a renewal without the API on the nodes that are still up.
pub(crate) fn renewal_of_others(saved: &RunRecord) -> Option<Proposal> {
    let mut down = Vec::new();
    for (step, failed) in saved.unsolved_failures() {
        down.extend(saved.plan().step(step).node.as_deref().filter(|_| failed.failure.unreachable));
    }
    let ssh =
        remaining_servers(&saved.stored.inventory, &down).filter(|_| renews_certificates(saved.plan()))?;

    let mut args = saved.run_options().filter(|args| args.only.is_empty())?;
    args.ssh = Some(ssh);
    args.hosts = None;
    args.no_cluster = true;
    args.without.clear();
    Some(Proposal::new_run(args, format!("renew without {}; may interrupt the API", down.join(", "))))
}

/// Returns whether the advice of a step's failure has the commands that end it. Its root cause then needs no repair.
pub(crate) fn has_commands(saved: &RunRecord, step: StepId) -> bool {
    let failures = saved.unsolved_failures();
    failures.iter().any(|(id, failed)| *id == step && failed.failure.hint.commands().next().is_some())
}

/// Returns the first lost control plane node, if kubeadm has set it up and the cluster still works without the lost ones.
fn replaceable_server(saved: &RunRecord) -> Option<&str> {
    let nodes = &saved.stored.inventory.nodes;
    let lost = &saved.summary().lost_servers;
    let has_server = nodes.values().any(|node| node.control_plane && !lost.contains(&node.name));
    let node = lost.iter().filter_map(|name| nodes.get(name)).find(|node| node.apiserver.is_some())?;
    let is_of_kubeadm = node.kubelet.as_ref().is_some_and(|version| !law::is_combined(version));
    (is_of_kubeadm && has_server && has_quorum(saved)).then_some(node.name.as_str())
}

/// Returns whether etcd has a quorum without the lost nodes.
fn has_quorum(saved: &RunRecord) -> bool {
    let members = || saved.stored.inventory.nodes.values().filter(|node| node.etcd);
    let lost = members().filter(|node| saved.summary().lost_servers.contains(&node.name)).count();
    lost == 0 || 2 * lost < members().count()
}

/// Returns the lines about the root causes of a run, each with its heading. A step that has failed on its own node needs none.
pub fn lines(saved: &RunRecord) -> Vec<(&'static str, String)> {
    let summary = saved.summary();
    let mut lines = Vec::from_iter(warning(saved).map(|text| ("warning", text)));

    for StepRootCause { step, cause, .. } in blames(saved).iter().filter(|blame| blame.is_open) {
        let name = &cause.name;
        let is_own = saved.plan().step(*step).node.as_ref() == Some(name);
        let what = match cause.kind {
            RootCauseKind::Node if is_own || summary.lost_servers.contains(name) => continue,
            RootCauseKind::Node if cause.is_down => format!("node {name} (unreachable)"),
            RootCauseKind::Node => format!("node {name}"),
            RootCauseKind::Workload if has_commands(saved, *step) => continue,
            RootCauseKind::Workload => name.clone(),
            RootCauseKind::Cluster => continue,
        };
        let line = (
            "needs repair",
            if cause.waiting_helps { what } else { format!("{what}; waiting will not help") },
        );
        if !lines.contains(&line) && lines.len() < MOST_LINES {
            lines.push(line);
        }
    }

    for (node, why) in summary.broken.iter().filter(|(node, _)| summary.cordoned.contains(*node)) {
        lines.push((
            "kept cordoned",
            format!("{node}, because {why}; once repaired: kubectl uncordon {node}"),
        ));
    }
    lines
}

/// Returns the warning about lost control plane nodes and hosts of etcd, with the way out.
fn warning(saved: &RunRecord) -> Option<String> {
    const NO_DOWNGRADE: &str = "replacing a control plane node rules out a control plane downgrade";
    let lost = &saved.summary().lost_servers;
    let first = lost.first()?;
    let names = lost.join(", ");
    // An aborted run never learns of a repair or a replacement.
    let (verb, then) = if saved.is_aborted() {
        (if lost.len() == 1 { "was" } else { "were" }, "start a new run")
    } else {
        (if lost.len() == 1 { "is" } else { "are" }, "resume the run")
    };

    let nodes = &saved.stored.inventory.nodes;
    let has_others = nodes.values().any(|node| is_server(node) && !lost.contains(&node.name));
    let danger = if has_others { ", so do not restart another control plane node" } else { "" };
    let way_out = match replaceable_server(saved) {
        Some(node) => {
            format!(
                "if {node} is gone for good, make sure that it is powered off, replace it with std/node-replace and start a new run; {NO_DOWNGRADE}"
            )
        }
        None if has_others && has_quorum(saved) => {
            format!(
                "if a machine is gone for good, make sure that it is powered off, replace it and start a new run; {NO_DOWNGRADE}"
            )
        }
        None => "if that is impossible, restore etcd (see `kup doc maintain`)".to_string(),
    };
    let them = if lost.len() == 1 { first } else { "them" };
    Some(format!("{names} {verb} unreachable{danger}. Bring {them} back up and {then}; {way_out}"))
}
