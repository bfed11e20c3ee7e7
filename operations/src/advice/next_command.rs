//! Proposes the next commands for a run that has stopped. Each run stores the command that started it, so that kup can propose
//! the same command with other values.

use dsl::program::VerbKind;
use engine::claim::ClaimName;
use engine::event::Outcome;
use engine::law;
use engine::plan::{Gate, StepId};
use engine::problem::root_cause::RootCauseKind;
use engine::problem::{ParamValues, Remedy};
use engine::scheduler::{RunMode, StepState};
use stdlib::finding::{self, NODE_TEST};
use stdlib::name_to_accept;

use super::before_run::new_values;
use super::remaining::{deleted_nodes, for_excluded_nodes, for_other_nodes, only_for};
use super::{addons, release};
use crate::record::proposal::Proposal;
use crate::record::run_record::RunRecord;
use crate::record::superseded::LaterRuns;
use crate::record::{new_settings, root_causes, stored_playbook};
use crate::wording::first_of;
use crate::{Context, one_line};

/// Explains the proposed commands after a user has ended a run for good. The new run can also repeat work of the ended one: a reboot
/// with `always=true` and a command without `unless` have work in each run.
const AFTER_ABORT: &str = "a new run checks every step again and does whatever is still needed; a rollback \
                           undoes this run's changes";

/// Returns the [`proposals`] for a run, with the options by which they reach it.
pub fn for_run(cx: &Context, saved: &RunRecord, alive: bool) -> Vec<String> {
    proposals(cx, saved, alive).iter().map(|command| command.line(saved)).collect()
}

/// Returns the same, each after its label in plain output.
pub fn for_script(cx: &Context, saved: &RunRecord, alive: bool) -> Vec<(String, String)> {
    let all = proposals(cx, saved, alive);
    all.iter().map(|command| (command.plain_label(saved), command.line(saved))).collect()
}

/// Returns the label and the line of each command, for a person who enters it now. It names the run only if it has to.
pub fn for_person(cx: &Context, saved: &RunRecord, commands: &[Proposal]) -> Vec<(String, String)> {
    let run = if !commands.is_empty() && saved.is_last(cx) { "" } else { saved.id() };
    commands.iter().map(|command| (one_line(&command.label()), command.line_with(saved, run))).collect()
}

/// Returns a command such as `kup report` in the same form.
pub fn verb_for_person(cx: &Context, saved: &RunRecord, verb: &str) -> String {
    if saved.is_last(cx) { saved.options.complete(&format!("kup {verb}")) } else { saved.command(verb) }
}

/// Returns the command that continues a run with the findings of its failed checks accepted, if that unblocks it.
pub fn accepting(saved: &RunRecord) -> Option<Proposal> {
    let plan = saved.plan();
    let state = saved.state();
    let will_drain = plan.ids().any(|id| plan.step(id).drains() && saved.scheduler().may_still_start(id));
    let kept = kept_cordoned(saved);

    let mut accept = Vec::new();
    for (step, failed) in saved.summary().failures() {
        // A check that could not reach its node has found nothing, and the next step would fail there too.
        if failed.failure.unreachable {
            continue;
        }

        let node = plan.step(step).node.as_deref();
        // An excluded node blocks nothing, and accepting its regression would let the other nodes pass with it too.
        let is_excluded = node.is_some_and(|node| state.workloads.excluded_nodes.contains(node));
        if is_excluded && state.can_go_forward() {
            continue;
        }

        let holds_rollback = state.rollback_started && node.is_some_and(|node| kept.contains(&node));
        for finding in &failed.failure.findings {
            if !finding.never.is_empty() || (will_drain && finding::blocks_drains(finding)) {
                return None;
            }
            if will_drain && finding::fails_later(finding, plan, &saved.stored.inventory) {
                return None;
            }
            // The node test is the only check that a rollback repeats.
            let helps = state.can_go_forward() || (holds_rollback && NODE_TEST.is(finding));
            let name = name_to_accept(finding, node)?;
            if helps && !accept.contains(&name) {
                accept.push(name);
            }
        }
    }
    if accept.is_empty() {
        return None;
    }

    Some(Proposal::new(Remedy::Resume { set: ParamValues::new(), without: Vec::new(), accept }, ""))
}

/// Returns the next commands for a run: first the one for nodes that joined during the run, because a check may need it,
/// and then the one that continues the run. `alive` is true if a process works on the run, or waits for an answer.
pub fn proposals(cx: &Context, saved: &RunRecord, alive: bool) -> Vec<Proposal> {
    if alive && saved.state().mode != RunMode::Finished(Outcome::Paused) {
        return Vec::new();
    }
    let mut commands = by_own_state(cx, saved);
    if !saved.is_over() {
        LaterRuns::of(cx, saved).correct(cx, &mut commands);
    }
    commands
}

/// Returns what a person can choose from: the [`proposals`], and the command that accepts the findings.
pub fn alternatives(cx: &Context, saved: &RunRecord, alive: bool) -> Vec<Proposal> {
    let mut all = proposals(cx, saved, alive);
    if all.iter().any(Proposal::resumes) || (saved.state().rollback_started && !all.is_empty()) {
        all.extend(accepting(saved));
    }
    all
}

/// Returns the command that gives an open approval.
pub fn approval() -> Proposal {
    Proposal::new(Remedy::Approve, "approve and continue")
}

/// Returns the next commands that follow from the journal of a run.
fn by_own_state(cx: &Context, saved: &RunRecord) -> Vec<Proposal> {
    let state = saved.state();
    if saved.scheduler().awaits_stage_rollback() {
        return vec![Proposal::new(Remedy::resume(), "roll back the failed stage")];
    }
    if state.stops.rollback.is_some() {
        // If a step without an undo has started since, `kup rollback` refuses. The run then finishes this step, and pauses.
        let is_possible = saved.scheduler().point_of_no_return().is_none();
        if is_possible {
            return vec![Proposal::new(Remedy::Rollback { node: None }, "start the rollback")];
        }
        return vec![Proposal::new(Remedy::resume(), "finish the running steps")];
    }
    if let Some(node) = saved.scheduler().node_in_rollback() {
        return vec![node_rollback(node)];
    }
    if let Some(step) = state.step_rollback {
        return vec![addons::rollback(saved, step)];
    }

    // The commands for a broken add-on, for new nodes and for open decisions come first.
    let mut commands = addons::rollbacks(saved);
    if !state.rollback_started && !state.aborted {
        commands.extend(only_for(cx, saved, saved.summary().joined.clone()));
    }
    let decisions = decisions(saved);
    let needs_decision = !decisions.is_empty();
    commands.extend(decisions);

    // The mode of the run decides which ways forward and back it has.
    let resume = resume(saved);
    let can_roll_back = state.rollback_started || saved.scheduler().point_of_no_return().is_none();
    let purpose = if state.rollback_started { "retry the rollback" } else { "roll back the whole run" };
    let rollback = can_roll_back.then(|| Proposal::new(Remedy::Rollback { node: None }, purpose));
    match state.mode {
        RunMode::Finished(Outcome::Done) => {
            commands.extend(for_other_nodes(cx, saved));
            commands.extend(for_excluded_nodes(cx, saved));
        }
        RunMode::Finished(Outcome::Compensated) => {}
        RunMode::RollingBack => commands.push(resume),
        RunMode::Finished(Outcome::Failed) if state.can_go_forward() => {
            commands.push(resume);
            commands.extend(node_rollbacks(saved));
            commands.extend(rollback);
        }
        RunMode::Finished(Outcome::Failed) => {
            if saved.is_aborted() {
                commands.extend(new_run(saved));
            }
            commands.extend(node_rollbacks(saved));
            // A new rollback retries a failed undo. If it always fails, the user has to undo the step by hand.
            commands.extend(rollback);
            if state.rollback_started {
                commands.extend(with_other_settings(saved).filter(Proposal::resumes));
            }
            if !needs_decision {
                commands.extend(skip_of_failed_undo(saved));
            }
            if saved.is_aborted() {
                commands.extend(release::proposal(saved));
            }
        }
        RunMode::Going | RunMode::Paused | RunMode::Stopping | RunMode::Finished(Outcome::Paused) => {
            commands.extend(root_causes::worker_downgrade(saved));
            commands.extend(ways_forward(saved));
            if state.stage_rollback.is_some() && !needs_decision {
                commands.extend(skip_of_failed_undo(saved));
            }
            commands.extend(node_rollbacks(saved));
            commands.extend(root_causes::renewal_of_others(saved));
            let undoes_nothing = saved.kept_certificates().is_some()
                && !saved.plan().ids().any(|id| saved.scheduler().can_undo(id));
            if saved.plan().has_work() && !undoes_nothing && !root_causes::is_beyond_rollback(saved) {
                commands.extend(rollback);
            }
        }
    }

    commands.extend(root_causes::replacement(saved));

    // While workloads are down, the first command is the one that brings their node back.
    let mut needed = saved.scheduler().needed_nodes();
    let tried = kept_cordoned(saved);
    needed.retain(|node| !tried.contains(node));
    let ends_outage = |command: &Proposal| matches!(command.remedy(), Some(Remedy::Rollback { node: Some(node) }) if needed.contains(&node.as_str()));
    if !needs_decision && let Some(place) = commands.iter().position(ends_outage) {
        commands[..=place].rotate_right(1);
        commands[0].purpose = "resolve the outage first".to_string();
    }
    commands
}

/// Returns the nodes that a rollback could not uncordon.
fn kept_cordoned(saved: &RunRecord) -> Vec<&str> {
    let plan = saved.plan();
    let failed = plan.ids().filter(|id| saved.state().step(*id).state == StepState::UndoFailed);
    failed.filter_map(|id| law::kept_out(plan.step(id))).collect()
}

/// Returns the command that continues a run as it is.
fn resume(saved: &RunRecord) -> Proposal {
    let all = root_causes::of_run(saved);
    let named = all.iter().filter(|cause| cause.kind != RootCauseKind::Cluster);
    let broken: Vec<String> = named.map(|cause| cause.name.clone()).collect();

    let purpose = if saved.state().goes_back() || saved.state().stage_rollback.is_some() {
        "continue the rollback".to_string()
    } else if !addons::skips(saved).is_empty() {
        "after fixing the add-on".to_string()
    } else if saved.unsolved_failures().iter().any(|(step, _)| root_causes::has_commands(saved, *step)) {
        "after running the hinted command".to_string()
    } else if !broken.is_empty() {
        format!("after repairing {}", first_of(&broken))
    } else if all.is_empty() {
        "continue the run".to_string()
    } else {
        "after fixing the cause".to_string()
    };
    Proposal::new(Remedy::resume(), purpose)
}

/// Returns the commands that roll back the nodes with a failure and the rejected canaries, one node each.
pub fn node_rollbacks(saved: &RunRecord) -> Vec<Proposal> {
    let scheduler = saved.scheduler();
    let mut nodes = root_causes::nodes_to_roll_back(saved);
    if let Some(Gate::Scope(each)) = saved.state().refused_approval
        && let Some(each) = saved.plan().lanes(each).filter(|_| nodes.is_empty())
    {
        let canaries = each.lanes.iter().filter_map(|lane| saved.plan().node_of(*lane));
        nodes.extend(canaries.filter(|node| scheduler.can_roll_back_node(node)).map(str::to_string));
    }
    // For the only node of a run, `kup rollback` does the same.
    nodes
        .retain(|node| !scheduler.changes_only(&[node.as_str()]) || scheduler.point_of_no_return().is_some());
    nodes.iter().map(|node| node_rollback(node)).collect()
}

/// Returns the command that rolls back one node.
pub(crate) fn node_rollback(node: &str) -> Proposal {
    Proposal::new(Remedy::Rollback { node: Some(node.to_string()) }, format!("roll back {node}"))
}

/// Returns the commands that continue a paused or interrupted run, or replace it by one with other values.
fn ways_forward(saved: &RunRecord) -> Vec<Proposal> {
    let state = saved.state();
    let mut commands = if state.open_approvals.is_empty() { vec![resume(saved)] } else { vec![approval()] };
    if state.mode == RunMode::Finished(Outcome::Paused) {
        commands.extend(with_other_settings(saved));
    }
    commands.extend(addons::skips(saved));
    commands.extend(addons::rollback_during_rollout(saved));

    let without = root_causes::workers_to_exclude(saved);
    if without.is_empty() {
        commands.extend(skip_of_last_wait(saved));
    } else if state.can_go_forward() {
        let purpose = format!("continue without {}", first_of(&without));
        commands.push(Proposal::new(
            Remedy::Resume { set: ParamValues::new(), without, accept: Vec::new() },
            purpose,
        ));
    }
    commands
}

fn skip(saved: &RunRecord, step: StepId, why: &str, purpose: &str) -> Proposal {
    Proposal::new(Remedy::Skip { step: saved.plan().step(step).key.clone(), why: why.to_string() }, purpose)
}

/// Returns the command that ends a run whose last wait has failed after a node was left out. Some pods can run only on that node.
fn skip_of_last_wait(saved: &RunRecord) -> Option<Proposal> {
    let plan = saved.plan();
    let summary = saved.summary();
    let last_change = plan.ids().filter(|id| plan.step(*id).changes()).last()?;
    let is_open =
        |id: &StepId| *id > last_change && plan.step(*id).node.is_none() && !summary.to_skip.contains(id);
    let wait = summary.failures().into_iter().map(|(id, _)| id).find(is_open)?;
    (!saved.state().excluded_nodes.is_empty())
        .then(|| skip(saved, wait, "it waits for an excluded node", "finish without this wait"))
}

/// Returns the command with the values that the failures advise. It continues the run if these values fit its plan, and otherwise
/// starts a new one.
fn with_other_settings(saved: &RunRecord) -> Option<Proposal> {
    let options = saved.run_options();
    let mut set = ParamValues::new();
    for (_, failed) in saved.summary().failures() {
        set.extend(new_values(&failed.failure.hint, saved.scheduler().plan(), options.as_ref()));
    }
    if set.is_empty() {
        return None;
    }

    match stored_playbook::read(saved).map(|playbook| new_settings::change(saved, &playbook, &set)) {
        Some(Ok(None)) => None,
        Some(Ok(Some(_))) => {
            let resume = Remedy::Resume { set, without: Vec::new(), accept: Vec::new() };
            Some(Proposal::new(resume, "continue with new settings"))
        }
        Some(Err(_)) | None => {
            Some(Proposal::new_run(options?.with_values(&set), "start over with new settings"))
        }
    }
}

/// Explains the commands for a run that a user has ended for good, if the user can choose.
pub fn explanation(saved: &RunRecord) -> Option<&'static str> {
    (saved.is_aborted() && saved.scheduler().point_of_no_return().is_none()).then_some(AFTER_ABORT)
}

/// Returns the command that starts the playbook again after a user has ended its run for good.
fn new_run(saved: &RunRecord) -> Option<Proposal> {
    // A new run knows only the nodes of the cluster.
    if !deleted_nodes(saved).is_empty() || has_replaced_its_nodes(saved) {
        return None;
    }
    let mut args = saved.run_options()?;
    let plan = &saved.stored.plan;
    // Only the ended run could go back, so the new one finishes the upgrade without a way back. But std/kubeadm-hops has another
    // soak if more minor versions follow, and these need their own way back.
    let mut soaks = plan.ids().filter(|id| plan.step(*id).kind == VerbKind::Soak).peekable();
    let is_last = soaks.peek().is_some() && soaks.all(|id| saved.state().step(id).attempt > 0);
    if is_last && plan.has_rollback_window() {
        args.set_value("rollback_window", "0s");
    }
    Some(Proposal::new_run(args, "finish in a new run"))
}

/// Returns whether a run replaces nodes, and all new machines have joined. The same command would remove them again.
fn has_replaced_its_nodes(saved: &RunRecord) -> bool {
    let plan = saved.plan();
    let is_join = |id: &StepId| ClaimName::Deleted.subject_in(&plan.step(*id).follows).is_some();
    let mut joins = plan.ids().filter(is_join).peekable();
    joins.peek().is_some() && joins.all(|id| saved.state().step(id).state == StepState::Done)
}

/// Returns the commands for the first step about which only a user can decide: the outcome of the step or of its undo is
/// unknown, or the undo needs a control plane node or an etcd member that has left the cluster.
fn decisions(saved: &RunRecord) -> Vec<Proposal> {
    let scheduler = saved.scheduler();
    let summary = saved.summary();
    let can_start =
        |id| scheduler.may_still_start(id) && !scheduler.state().aborted && !summary.waived.contains_key(&id);
    for (id, failed) in summary.failures() {
        let is_undo = scheduler.awaits_decision_on_undo(id);
        if failed.proposes(&Remedy::RETRY) && (is_undo || can_start(id)) {
            let retry = Remedy::Retry { step: saved.plan().step(id).key.clone() };
            if is_undo && failed.failure.hint.remedies().first() == Some(&Remedy::SKIP) {
                return vec![
                    skip(saved, id, "edited later", "keep the later edit and skip this undo"),
                    Proposal::new(retry, "undo anyway, overwriting the later edit"),
                ];
            }
            return vec![
                Proposal::new(retry, "retry the step"),
                skip(saved, id, "done manually", "if you did it manually"),
            ];
        }
        // While the run goes forward, a missing control plane node must stop it.
        if failed.proposes(&Remedy::SKIP) && is_undo {
            return vec![skip(saved, id, "the node is gone", "if the node is gone")];
        }
    }
    Vec::new()
}

/// Returns the command that gets a rollback past a failed undo or wait.
fn skip_of_failed_undo(saved: &RunRecord) -> Option<Proposal> {
    let scheduler = saved.scheduler();
    let summary = saved.summary();
    let (id, failed) =
        summary.failures().into_iter().find(|(id, _)| scheduler.awaits_decision_on_undo(*id))?;
    if saved.plan().step(id).is_wait() {
        return Some(skip(saved, id, "checked manually", "roll back without this wait"));
    }

    // Skipping the drain would leave its node cordoned.
    if let Some(check) = scheduler.check_before_uncordon(id)
        && !failed.failure.pauses
    {
        return Some(skip(saved, check, "checked manually", "uncordon without this check"));
    }
    Some(skip(saved, id, "undone manually", "if you undid it manually"))
}
