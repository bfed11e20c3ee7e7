//! A run can end between an edit and its restart, and the next run would find nothing to edit. So the cluster records such a
//! change before it starts, and until the steps that depend on it have ended. A later run counts it as its own change.

use std::sync::Arc;

use dsl::program::Effect;
use engine::check;
use engine::event::Event;
use engine::plan::{Plan, StepId};
use engine::problem::Failure;
use engine::scheduler::{CLEANUP_TIMEOUT, Scheduler};
use tokio::task::JoinSet;

use super::executor::Executor;
use super::within;
use crate::action::{Check, PendingChange, PendingChanges};
use crate::failed_read::{OrLog, retried};
use crate::step_warnings::warn_in_step;

impl Executor {
    /// Returns the record for a step, if other steps depend on its change.
    fn pending_change(&self, id: StepId) -> Option<(&dyn PendingChanges, PendingChange<'_>)> {
        let name = &self.plan.trigger(id)?.name;
        let step = self.plan.step(id);
        let host = match &step.node {
            Some(node) if step.effect != Effect::ChangesCluster => Some(&**self.nodes.get(node)?),
            _ => None,
        };
        Some((self.actions.pending_changes.as_deref()?, PendingChange { session: &self.session, host, name }))
    }

    /// Gives work to a step that is done, if another run has left its change pending.
    pub(super) async fn with_pending_change(&self, id: StepId, found: Check) -> Result<Check, Failure> {
        let (Check::Done(_), Some((records, change))) = (&found, self.pending_change(id)) else {
            return Ok(found);
        };

        // The scheduler does not retry a user's command, so the read has its own retries.
        let read = || async move { records.run_of(change).await };
        let run = Box::pin(retried(&self.session.ports, read)).await?;
        if run.is_none_or(|run| run == self.session.run_id) {
            return Ok(found);
        }
        Ok(Check::Needs {
            current: "changed by an unfinished run".to_string(),
            desired: "in effect".to_string(),
            undo_state: check::pending(),
        })
    }

    /// Records a change before it starts. A failure only warns, because the change may repair the disk or the API.
    pub(super) async fn record_pending_change(&self, id: StepId) {
        let Some((records, change)) = self.pending_change(id) else { return };

        // The record of an earlier run must outlast a rollback of this one.
        let record = || async move {
            if records.run_of(change).await?.is_none() { records.add(change).await } else { Ok(()) }
        };
        if let Err(failure) = Box::pin(retried(&self.session.ports, record)).await {
            let cause = failure.message;
            warn_in_step(format!("cannot record this change, so resume this run if it stops: {cause}"));
        }
    }

    /// Removes the record of a change that this run has made and undone.
    pub(super) async fn clear_undone_change(&self, id: StepId) {
        let Some((records, change)) = self.pending_change(id) else { return };
        if records.run_of(change).await.or_log().flatten().as_ref() == Some(&self.session.run_id) {
            records.remove(change).await.or_log();
        }
    }

    /// Removes a record. If this fails, the next plan shows a needless restart.
    async fn clear_pending_change(&self, id: StepId) {
        let Some((records, change)) = self.pending_change(id) else { return };

        // After a change outside of the lanes, the excluded nodes still need their restart.
        let plan = &self.plan;
        let mut dependents = plan.trigger(id).map_or(&[][..], |trigger| trigger.dependents.as_slice()).iter();
        let is_for_all_nodes =
            plan.subject(id).is_none() && dependents.any(|step| plan.subject(*step).is_some());
        if is_for_all_nodes && !self.session.inventory.excluded.is_empty() {
            return;
        }

        retried(&self.session.ports, || async move { records.remove(change).await }).await.or_log();
    }
}

/// The steps of a run whose change is recorded as pending.
pub(super) struct Unsettled(Vec<StepId>);

impl Unsettled {
    /// Finds the records that a previous process may have left. Its journal ends at the time `end`.
    pub(super) fn of(scheduler: &Scheduler, end: u64) -> Unsettled {
        let mut sources = Vec::new();
        for trigger in &scheduler.plan().triggers {
            let settled = scheduler.settled_at(trigger.source);
            let is_cleared = settled.is_some_and(|at| end.saturating_sub(at) > CLEANUP_TIMEOUT);
            if scheduler.state().step(trigger.source).changed && !is_cleared {
                sources.push(trigger.source);
            }
        }
        Unsettled(sources)
    }

    pub(super) fn note(&mut self, plan: &Plan, event: &Event) {
        if let Event::StepDone { step, changed: true, .. } = event
            && plan.trigger(*step).is_some()
        {
            self.0.push(*step);
        }
    }

    /// Starts to remove the records of the changes that have taken effect.
    pub(super) fn clear(&mut self, scheduler: &Scheduler, executor: &Arc<Executor>, tasks: &mut JoinSet<()>) {
        for source in std::mem::take(&mut self.0) {
            if scheduler.settled_at(source).is_none() {
                self.0.push(source);
                continue;
            }

            let executor = executor.clone();
            tasks.spawn(async move {
                let clock = &*executor.session.ports.clock;
                within(clock, CLEANUP_TIMEOUT, executor.clear_pending_change(source)).await;
            });
        }
    }
}
