//! Checks whether a run, a node or an add-on can be rolled back. A refusal has the commands that work instead.

use engine::checkpoint::is_addon;
use engine::event::Outcome;
use engine::plan::StepId;

use crate::advice::addons;
use crate::advice::next_command::{node_rollback, node_rollbacks};
use crate::plan::rollback_options;
use crate::record::run_record::RunRecord;
use crate::run::decision::{find_node, find_step, is_idle};
use crate::{Context, Error, Exit, Result, shell_word};

/// Fails if a run has made a change without an undo.
pub fn must_allow_rollback(saved: &RunRecord) -> Result<()> {
    let scheduler = saved.scheduler();
    let end = scheduler.point_of_no_return().filter(|_| !scheduler.state().rollback_started);
    let Some((step, why)) = end else { return Ok(()) };

    let key = &saved.plan().step(step).key;
    let text = format!("run {} cannot be rolled back: `{key}` has no undo: {why}", saved.id());
    let mut error = Error::new(Exit::Blocked, text).hint("nothing was changed");

    for command in addons::rollbacks(saved) {
        error = error.hint(format!("the add-on can still be undone: `{}`", command.line(saved)));
    }
    let mut commands = node_rollbacks(saved);
    if commands.is_empty() {
        // The last nodes of the inventory are workers.
        let mut nodes = saved.stored.inventory.nodes.keys().rev();
        commands
            .extend(nodes.find(|node| scheduler.can_roll_back_node(node)).map(|node| node_rollback(node)));
    }
    for command in commands {
        error = error.hint(format!("a single node can still be rolled back: `{}`", command.line(saved)));
    }
    Err(with_new_runs(saved, error))
}

/// Opens the run in which a node goes back.
pub fn open_for_node(cx: &Context, run: Option<&str>, node: &str) -> Result<RunRecord> {
    let saved = RunRecord::open_to_undo(cx, run, Some(node), &format!(" --node {}", shell_word(node)))?;
    find_node(&saved, node)?;
    Ok(saved)
}

/// Returns whether a node has gone back as far as it can, alone or with the whole run.
pub fn is_rolled_back(saved: &RunRecord, node: &str) -> bool {
    // An older kup has undone only the node's last stage.
    let is_back =
        saved.scheduler().rolled_back_nodes().contains(&node) && !saved.scheduler().can_roll_back_node(node);
    is_back || saved.outcome() == Some(Outcome::Compensated)
}

/// Returns a sentence for each change that the rollback of a node keeps.
pub fn kept_changes(saved: &RunRecord, node: &str) -> Vec<String> {
    let kept = saved.scheduler().kept_changes(node).into_iter();
    kept.map(|(id, why)| format!("`{}` will not be undone: {why}", saved.plan().step(id).text)).collect()
}

/// Fails if a node cannot go back alone.
pub fn node_must_allow_rollback(saved: &RunRecord, node: &str) -> Result<()> {
    let scheduler = saved.scheduler();
    let run = saved.id();
    if scheduler.can_roll_back_node(node) {
        return Ok(());
    }
    if saved.state().goes_back() {
        let error =
            Error::usage(format!("cannot roll back only {node}: all of run {run} is being rolled back"));
        return Err(error.hint(format!("continue with `{}`", saved.command("rollback"))));
    }
    if let Some(other) = scheduler.node_in_rollback() {
        let error =
            Error::usage(format!("cannot roll back {node} yet: the rollback of {other} is unfinished"));
        return Err(error.hint(format!("finish it first: `{}`", node_rollback(other).line(saved))));
    }

    let why = match scheduler.point_of_no_return_of(node) {
        Some(end) => format!("`{}` cannot be undone on a single node", saved.plan().step(end).key),
        None => kept_changes(saved, node)
            .pop()
            .unwrap_or(format!("run {run} has no changes to undo on this node")),
    };
    let error =
        Error::new(Exit::Blocked, format!("{node} cannot be rolled back: {why}")).hint("nothing was changed");
    Err(match scheduler.point_of_no_return() {
        None if !saved.changes(None) => error,
        None => error.hint(format!("you can roll back the whole run: `{}`", saved.command("rollback"))),
        Some(_) => with_new_runs(saved, error),
    })
}

/// Opens the run in which one step is undone, and finds the step.
pub fn open_for_step(cx: &Context, run: Option<&str>, step: &str) -> Result<(RunRecord, StepId)> {
    let saved = RunRecord::open_to_undo(cx, run, None, &format!(" --step {}", shell_word(step)))?;
    let id = find_step(&saved, step)?;
    Ok((saved, id))
}

/// Fails if a step cannot be undone alone.
pub fn step_must_allow_rollback(saved: &RunRecord, id: StepId) -> Result<()> {
    let scheduler = saved.scheduler();
    let plan = saved.plan();
    let mut hint = format!("`{}` shows the next commands", saved.command("status"));

    let why = if !is_addon(plan, id) {
        "`--step` undoes only manifests, charts and API objects outside of a node's steps".to_string()
    } else if !is_idle(saved) {
        hint = format!("pause it first: `{}`", saved.command("pause"));
        "the run is in progress".to_string()
    } else if scheduler.can_roll_back_step(id) {
        return Ok(());
    } else if !scheduler.can_undo(id) {
        "it changed nothing".to_string()
    } else if let Some(later) = scheduler.change_after(id) {
        if let Some(node) = plan.subject(later).filter(|node| scheduler.can_roll_back_node(node)) {
            hint = format!("roll back {node} first: `{}`", node_rollback(node).line(saved));
        }
        format!("the later change `{}` may depend on it", plan.step(later).key)
    } else {
        "another rollback is unfinished".to_string()
    };
    let message = format!("`{}` cannot be undone alone: {why}", plan.step(id).key);
    Err(Error::new(Exit::Blocked, message).hint("nothing was changed").hint(hint))
}

/// Adds the playbooks that go back after the point of no return.
fn with_new_runs(saved: &RunRecord, mut error: Error) -> Error {
    for phase in rollback_options::for_run(saved) {
        let label = phase.label();
        let purpose = label.trim_start_matches(rollback_options::LATER);
        let command = phase.command.unwrap_or_default();
        error = error.hint(format!("downgrade in a new run ({purpose}): `{command}`"));
    }
    error
}
