//! Undoes the changes that a run has adopted. Each verb receives the unfinished run's ID and key, so it finds that run's backup.

use dsl::program::{ArgumentRole, VerbKind};
use dsl::value::Value;
use engine::plan::{Step, UndoStep};
use engine::problem::{Advice, Failure, Remedy};
use engine::scheduler::{ActionCall, AdoptedChange, AdoptedUndos};

use super::{ActionJob, Executor, guarded};
use crate::action::{Check, lost_undos};
use crate::driver::script_context::ScriptContext;
use crate::step_warnings::warn_in_step;

impl Executor {
    /// Returns the adopted changes and the pending ones that were made on top of them, newest first.
    pub(super) async fn changes_to_undo(&self, undos: AdoptedUndos) -> Result<Vec<AdoptedChange>, Failure> {
        let mut all = undos.changes;
        if all.is_empty() {
            return Ok(all);
        }

        for (step, call) in undos.other_editors {
            for change in self.read_pending(step).await? {
                let is_newer = all.iter().any(|known| known.change.order() < change.order());
                let is_known = all.iter().any(|known| known.change.order() == change.order());
                if is_newer && !is_known && change.run != self.session.run_id {
                    all.push(AdoptedChange { step, call: call.clone(), change, warning: None });
                }
            }
        }
        all.sort_by(|a, b| b.change.order().cmp(&a.change.order()));
        Ok(all)
    }

    /// Undoes adopted changes in order.
    pub(super) async fn undo_adopted(
        &self,
        attempt: u32,
        all: &[AdoptedChange],
        has_own_change: bool,
    ) -> Result<(), Failure> {
        for (index, adopted) in all.iter().enumerate() {
            let run = &adopted.change.run;
            let step = self.plan.step(adopted.step);
            let restore = step.undo.steps().iter().find(|undo| restores_kept_files(step, undo));
            let is_file = restore.is_some() || step.kind == VerbKind::File;
            let is_overwritten = has_own_change || index > 0;

            // A file's backup describes itself, but other verbs need their recorded state.
            if !is_file && adopted.change.undo_state.is_none() {
                if !is_overwritten {
                    return self.expect_reverted(attempt, adopted).await;
                }
                warn_in_step(unknown_state(run));
                return Ok(());
            }

            let mut job = self.adopted_job(attempt, adopted, restore)?;
            if is_overwritten {
                // Without a backup, a verb compares with this playbook's value, and would report a false conflict.
                job.cx.again = !is_file;
                job.cx.repairs_node &= !is_file;
            }

            // Another verb may have made the backup.
            let backups = self.actions.pending_changes.as_ref().filter(|_| !adopted.change.paths.is_empty());
            if backups.is_none()
                && restore.is_some()
                && !is_overwritten
                && matches!(job.check().await?, Check::Done(_))
            {
                // The unfinished run kept no files, unless an earlier attempt has restored them.
                self.expect_reverted(attempt, adopted).await?;
            }

            let undone = if let Some(backups) = backups {
                let state = adopted.change.undo_state.clone().unwrap_or(Value::None);
                guarded(backups.restore(&job.cx, &state)).await
            } else if restore.is_some() {
                self.run_to_end(&job, &|_, _| ()).await.map(drop)
            } else {
                let state = adopted.change.undo_state.clone().unwrap_or(Value::None);
                let state = self.session.secrets.restore_state(state)?;
                guarded(job.action.undo(&job.cx, &state)).await
            };

            let Err(failure) = undone else { continue };
            if !is_file || !failure.hint.remedies().contains(&Remedy::SKIP) {
                return Err(failure);
            }

            let message = format!(
                "the change by run {run} stays: {}; the edit may come from another step of either run",
                failure.message
            );
            if !is_overwritten {
                return Err(Failure { message, ..failure });
            }
            // The file was edited between the two changes, and the rollback has just restored that edit.
            warn_in_step(message);
            return Ok(());
        }
        Ok(())
    }

    fn adopted_job(
        &self,
        attempt: u32,
        adopted: &AdoptedChange,
        restore: Option<&UndoStep>,
    ) -> Result<ActionJob, Failure> {
        let mut job = match restore {
            Some(undo) => {
                let call = ActionCall { args: undo.args.clone(), ..adopted.call.clone() };
                self.single(undo, call, attempt, ScriptContext::default())?
            }
            None => self.step(adopted.step, attempt, vec![adopted.call.clone()])?,
        };
        job.cx.key = adopted.change.key.clone();
        job.cx.run_id = adopted.change.run.clone();
        Ok(job)
    }

    /// Fails while a change that kup cannot undo is still in place.
    pub(super) async fn expect_reverted(&self, attempt: u32, adopted: &AdoptedChange) -> Result<(), Failure> {
        let call = ActionCall { key: adopted.change.key.clone(), ..adopted.call.clone() };
        let job = self.step(adopted.step, attempt, vec![call])?;
        if let Check::Needs { .. } = job.check().await? {
            self.forget_change(adopted.step, adopted.change.order()).await;
            return Ok(());
        }

        let run = &adopted.change.run;
        let failure = Failure::last(unknown_state(run));
        // The rollback of one node accepts no decision about an undo.
        if adopted.call.repairs_node {
            return Err(failure.with_hint("revert the change manually, and roll back again"));
        }
        let hint = format!("roll back run {run} and retry this step, or skip it to keep the change");
        Err(failure.with_hint(Advice::with_remedies(&hint, vec![Remedy::RETRY, Remedy::SKIP])))
    }

    /// Removes the records of adopted changes after their undo.
    pub(super) async fn release_adopted(&self, all: &[AdoptedChange]) {
        for adopted in all {
            self.forget_change(adopted.step, adopted.change.order()).await;
            if let Some(warning) = &adopted.warning {
                warn_in_step(warning.clone());
            }
            if let Some(lost) = lost_undos(&adopted.change, self.plan.step(adopted.step)) {
                let run = &adopted.change.run;
                warn_in_step(format!("the command of run {run} also had the undo {lost}; run that by hand"));
            }
        }
    }
}

/// Returns whether an undo step restores the files that a command keeps.
pub(super) fn restores_kept_files(step: &Step, undo: &UndoStep) -> bool {
    step.arg(ArgumentRole::KeptFiles).is_some_and(|paths| undo.args.values().next() == Some(paths))
}

fn unknown_state(run: &str) -> String {
    format!("the unfinished run {run} changed this, and this run does not know the state before it")
}
