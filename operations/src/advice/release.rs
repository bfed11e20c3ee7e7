//! The command that returns what a run has taken from its cluster.

use std::path::Path;

use dsl::program::{VerbKind, WINDOW};
use engine::plan::StepId;
use engine::scheduler::StepState;

use crate::options::{RunOptions, sets};
use crate::playbook::compile;
use crate::record::proposal::Proposal;
use crate::record::run_record::RunRecord;

const PLAYBOOK: &str = "std/release";
const PURPOSE: &str = "clean up without upgrading";

/// Returns the command, unless the run has changed nothing on its cluster. Only the cluster knows whether something is left.
pub(super) fn proposal(saved: &RunRecord) -> Option<Proposal> {
    let plan = saved.plan();
    let has_changed = |id: StepId| {
        let step = plan.step(id);
        let record = saved.state().step(id);
        let can_take =
            (step.touches_cluster() && !step.only_downloads()) || step.kind == VerbKind::AttachmentBegin;
        can_take && record.undo_state.is_some() && record.state != StepState::Undone
    };
    if !plan.ids().any(has_changed) {
        return None;
    }
    command(saved, &[])
}

/// Returns the command for the cluster of a run, with the values of this run. It leaves out no node with which a line of
/// `leftovers` begins.
pub(crate) fn command(saved: &RunRecord, leftovers: &[String]) -> Option<Proposal> {
    // Such a run has its own proposals: a new run after an abort, and one for the nodes that it has left out.
    if saved.plan().steps.iter().any(|step| step.kind == VerbKind::Release) {
        return None;
    }

    // A run from another machine does not have its command.
    let old = saved.run_options().or_else(|| (!saved.is_simulated()).then(RunOptions::default))?;
    let mut args = RunOptions {
        file: Some(PLAYBOOK.into()),
        without: saved.stored.inventory.select(&old.without),
        sim: old.sim.clone(),
        ssh: old.ssh.clone(),
        hosts: old.hosts.clone(),
        no_cluster: old.no_cluster,
        ..RunOptions::default()
    };
    args.without.retain(|node| !leftovers.iter().any(|line| line.starts_with(&format!("{node}: "))));
    if !saved.scheduler().unfinished_pairs().is_empty() {
        args.with.clone_from(&old.with);
        args.path.clone_from(&old.path);
    }

    let program =
        compile::read(Path::new(PLAYBOOK), &args.path, &args.with).ok().and_then(|checked| checked.program);
    let Some(program) = program else {
        // An extension has changed, or is gone. The playbook names its `after` without it.
        return Some(Proposal::new_run(RunOptions { with: Vec::new(), path: Vec::new(), ..args }, PURPOSE));
    };
    // The cleanup returns nodes to service, so it must not wait for the next window.
    for param in program.params.iter().filter(|param| param.name != WINDOW) {
        add_value(&mut args, &param.name, saved, &old);
    }
    Some(Proposal::new_run(args, PURPOSE))
}

/// Gives a parameter the value that it has in the run, unless that is its default.
fn add_value(args: &mut RunOptions, name: &str, saved: &RunRecord, old: &RunOptions) {
    let is_own = |pair: &&String| sets(pair, name);
    if let Some(pair) = old.set.iter().rfind(is_own) {
        return args.set.push(pair.clone());
    }
    if let Some(pair) = old.set_file.iter().rfind(is_own) {
        return args.set_file.push(pair.clone());
    }

    let plan = saved.plan();
    if plan.is_set(name)
        && let Some(value) = plan.params.get(name)
    {
        args.set.push(format!("{name}={value}"));
    }
}
