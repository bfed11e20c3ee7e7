//! The commands for an add-on that has broken the cluster: first undo it, and then continue with or without it.

use engine::checkpoint::rollout_wait;
use engine::plan::StepId;
use engine::problem::Remedy;
use engine::scheduler::StepState;

use crate::record::proposal::Proposal;
use crate::record::run_record::RunRecord;

/// Returns the commands that undo the add-ons which have stopped a run, the last one first.
pub(crate) fn rollbacks(saved: &RunRecord) -> Vec<Proposal> {
    let mut commands = Vec::new();
    for addon in saved.state().node_tests.cluster.addons.iter().rev().copied() {
        if is_suspect(saved, addon) && saved.scheduler().can_roll_back_step(addon) {
            commands.push(rollback(saved, addon));
        }
    }
    commands
}

/// Returns the undo of an add-on whose rollout was interrupted without a known problem. It is not the first choice.
pub(super) fn rollback_during_rollout(saved: &RunRecord) -> Option<Proposal> {
    let addon = *saved.state().node_tests.cluster.addons.last()?;
    let wait = saved.state().step(rollout_wait(saved.plan(), addon)?);
    let is_open = matches!(wait.state, StepState::Running { .. }) && !is_suspect(saved, addon);
    (is_open && saved.scheduler().can_roll_back_step(addon)).then(|| rollback(saved, addon))
}

fn is_suspect(saved: &RunRecord, addon: StepId) -> bool {
    let state = saved.state();
    let wait = rollout_wait(saved.plan(), addon);
    if saved.unsolved_failures().iter().any(|(id, failed)| failed.failure.is_regression || Some(*id) == wait)
    {
        return true;
    }

    // No step has failed if a user has interrupted a stuck rollout or a checkpoint, or if the run's last checkpoint has paused it.
    let is_interrupted = wait.is_some_and(|wait| !state.step(wait).reason.causes().is_empty());
    let has_ended = |id: StepId| matches!(state.step(id).state, StepState::Done | StepState::Skipped);
    let is_at_end = !saved.is_over() && saved.plan().ids().all(has_ended);
    is_interrupted || (is_at_end && state.node_tests.cluster.unchecked.contains(&addon))
}

/// Returns the command that undoes one add-on.
pub(crate) fn rollback(saved: &RunRecord, addon: StepId) -> Proposal {
    Proposal::new(Remedy::RollbackStep { step: short_key(saved, addon) }, "undo only the add-on")
}

/// Returns the commands that keep a resumed run from applying its undone add-ons again.
pub(super) fn skips(saved: &RunRecord) -> Vec<Proposal> {
    let mut commands = Vec::new();
    for addon in saved.scheduler().rolled_back_steps() {
        if !saved.scheduler().is_to_be_skipped(addon) {
            let skip =
                Remedy::Skip { step: short_key(saved, addon), why: "it broke the cluster".to_string() };
            commands.push(Proposal::new(skip, "skip the add-on"));
        }
    }
    commands
}

/// Warns if a resumed run will not apply a corrected file, because its step is done.
pub fn unapplied_correction(saved: &RunRecord) -> Option<String> {
    let addons = &saved.state().node_tests.cluster.addons;
    let addon = addons.iter().copied().find(|id| {
        let is_done = saved.state().step(*id).state == StepState::Done;
        is_done && saved.scheduler().can_roll_back_step(*id) && saved.has_changed_file(*id)
    })?;
    Some(format!(
        "`{}` is already done, so the run ignores later edits; to apply them, first run `{}`",
        saved.plan().step(addon).short_text(),
        rollback(saved, addon).line(saved)
    ))
}

/// Returns the last part of a step's key if that is unique, because the whole key contains the manifest's path.
fn short_key(saved: &RunRecord, id: StepId) -> String {
    let key = saved.plan().step(id).key.as_str();
    let last = key.rsplit('/').next().unwrap_or(key);
    let alike = saved.plan().steps.iter().filter(|step| step.key.rsplit('/').next() == Some(last));
    if alike.count() == 1 { last.to_string() } else { key.to_string() }
}
