//! A run can end between an edit and its restart or check, and the next run would find nothing to edit. So the cluster records
//! such a change before it starts, and until its lane has succeeded. A later run adopts it, together with its undo.
//!
//! A record is a JSON list with one entry for each unfinished run. Each step writes
//! a separate record, so parallel steps cannot collide. If a playbook no longer has that step, another one for the same path adopts it.

use std::sync::Arc;

use dsl::program::Effect;
use dsl::value::Value;
use engine::check::{self, UnfinishedChange};
use engine::event::Event;
use engine::plan::{Plan, ScopeKind, StepId, Trigger, Undo};
use engine::problem::Failure;
use engine::scheduler::{CLEANUP_TIMEOUT, Scheduler};
use tokio::task::JoinSet;

use super::executor::Executor;
use super::within;
use crate::action::{Check, PendingChange, PendingChanges, parse_record, recorded_undos};
use crate::credentials;
use crate::failed_read::{OrLog, retried};
use crate::step_warnings::warn_in_step;

/// The largest undo state in the Lease, in bytes. All annotations of an object share 256 KiB.
const MAX_STATE_IN_LEASE: usize = 4096;

impl Executor {
    /// Locates a record that a step uses.
    fn pending_change<'a>(
        &'a self,
        id: StepId,
        name: &'a str,
    ) -> Option<(&'a dyn PendingChanges, PendingChange<'a>)> {
        let step = self.plan.step(id);
        let host = match &step.node {
            Some(node) if step.effect != Effect::ChangesCluster => Some(&**self.nodes.get(node)?),
            _ => None,
        };
        Some((self.actions.pending_changes.as_deref()?, PendingChange { session: &self.session, host, name }))
    }

    /// Returns the names of a step's own record, and of those that it adopts by path.
    async fn record_names(&self, id: StepId) -> Result<Vec<String>, Failure> {
        let Some(own) = self.plan.trigger(id).map(Trigger::record) else { return Ok(Vec::new()) };
        let mut names = vec![own.clone()];
        let Some((records, PendingChange { session, host: Some(host), .. })) = self.pending_change(id, &own)
        else {
            return Ok(names);
        };
        if self.plan.step(id).restored_paths().is_empty() {
            return Ok(names);
        }

        // Only another run can add such a record, so one list for each host is enough.
        let list = async {
            let list = || async move { records.list(session, host).await };
            let mut found = Box::pin(retried(&session.ports, list)).await?;
            found.retain(|name| !self.own_records.contains(name));
            Ok::<_, Failure>(found)
        };
        for name in self.other_records[&host.name].get_or_try_init(|| list).await? {
            if *name != own && self.plan.adopter(&host.name, &self.read_record(id, name).await?) == Some(id) {
                names.push(name.clone());
            }
        }
        Ok(names)
    }

    /// Reads the entries of all these records.
    pub(super) async fn read_pending(&self, id: StepId) -> Result<Vec<UnfinishedChange>, Failure> {
        let mut entries = Vec::new();
        for name in self.record_names(id).await? {
            entries.extend(self.read_record(id, &name).await?);
        }
        Ok(entries)
    }

    /// The scheduler does not retry a user's command, so the read has its own retries.
    async fn read_record(&self, id: StepId, name: &str) -> Result<Vec<UnfinishedChange>, Failure> {
        let Some((records, change)) = self.pending_change(id, name) else { return Ok(Vec::new()) };
        let read = || async move { records.read(change).await };
        let Some(text) = Box::pin(retried(&self.session.ports, read)).await? else { return Ok(Vec::new()) };

        let mut entries = parse_record(&text, id, &self.plan.step(id).key);
        if change.host.is_none() {
            limit_for_lease(&mut entries);
        }
        Ok(entries)
    }

    async fn write_record(
        &self,
        id: StepId,
        name: &str,
        mut entries: Vec<UnfinishedChange>,
    ) -> Result<(), Failure> {
        let Some((records, change)) = self.pending_change(id, name) else { return Ok(()) };
        if entries.is_empty() {
            return records.remove(change).await;
        }

        if change.host.is_none() {
            limit_for_lease(&mut entries);
            // Many users can read Leases. The run's own rollback has the state in its journal.
            for entry in &mut entries {
                entry.undo_state.take_if(|state| has_credential(state));
            }
        }
        let text = serde_json::json!(entries).to_string();
        let text = text.as_str();
        Box::pin(retried(&self.session.ports, || async move { records.write(change, text).await })).await
    }

    /// Lets a step adopt the changes that other runs have left pending. It then has work, even if it is done.
    pub(super) async fn with_pending_change(&self, id: StepId, found: Check) -> Result<Check, Failure> {
        if self.plan.trigger(id).is_none() {
            return Ok(found);
        }

        let undo = &self.plan.step(id).undo;
        let has_undo = *undo == Undo::Itself || !undo.steps().is_empty();
        let mut adopted = match &found {
            Check::Done(_) => Box::pin(self.read_pending(id)).await?,
            Check::Needs { .. } if self.session.is_plan() || !has_undo => Vec::new(),
            // The change may repair the disk or the API, so it must not wait for them.
            Check::Needs { .. } => Box::pin(self.read_pending(id)).await.unwrap_or_else(|failure| {
                warn_in_step(format!("a rollback will not cover unfinished runs: {}", failure.message));
                Vec::new()
            }),
        };
        adopted.retain(|change| change.run != self.session.run_id);
        if adopted.is_empty() {
            return Ok(found);
        }

        let (current, desired, own) = match found {
            Check::Done(_) => ("changed by an unfinished run".into(), "in effect".into(), check::pending()),
            Check::Needs { current, desired, undo_state } => (current, desired, undo_state),
        };
        Ok(Check::Needs { current, desired, undo_state: check::with_adopted(own, adopted) })
    }

    /// Records a change before it starts. A failure only warns, because the change may repair the disk or the API.
    pub(super) async fn record_pending_change(&self, id: StepId, key: &str, masked_state: Value) {
        Box::pin(self.record_restart(id)).await;
        if self.plan.trigger(id).is_none() {
            return;
        }

        let run = self.session.run_id.clone();
        let own = UnfinishedChange {
            run,
            position: id.0,
            key: key.into(),
            undo_state: Some(masked_state),
            restarts: Vec::new(),
            paths: self.plan.step(id).restored_paths().into_iter().map(str::to_string).collect(),
            undo: recorded_undos(self.plan.step(id)),
        };
        if let Err(failure) = Box::pin(self.add_pending(id, own)).await {
            let cause = failure.message;
            warn_in_step(format!("cannot record this change, so resume this run if it stops: {cause}"));
        }
    }

    /// Adds a restart to the records of the changes that it is about to apply. Without this, a later rollback only warns.
    async fn record_restart(&self, id: StepId) {
        for source in self.plan.recording_triggers(id) {
            let name = self.plan.restart_name(id);
            for record in self.record_names(source).await.or_log().unwrap_or_default() {
                let Some(mut entries) = self.read_record(source, &record).await.or_log() else { continue };
                if let Some(newest) = entries.last_mut()
                    && !newest.restarts.contains(&name)
                {
                    newest.restarts.push(name.clone());
                    self.write_record(source, &record, entries).await.or_log();
                }
            }
        }
    }

    async fn add_pending(&self, id: StepId, own: UnfinishedChange) -> Result<(), Failure> {
        let Some(name) = self.plan.trigger(id).map(Trigger::record) else { return Ok(()) };
        let mut entries = self.read_record(id, &name).await?;
        // Only the first attempt has seen the original state.
        if entries.iter().any(|entry| entry.run == own.run && entry.key == own.key) {
            return Ok(());
        }
        entries.retain(|entry| entry.run != own.run);
        entries.push(own);
        self.write_record(id, &name, entries).await
    }

    /// Removes the entry of a change that this run has made and undone.
    pub(super) async fn clear_undone_change(&self, id: StepId) {
        self.forget_change(id, (self.session.run_id.as_str(), id.0)).await;
    }

    /// Removes an entry from a step's records, by its [`UnfinishedChange::order`].
    pub(super) async fn forget_change(&self, id: StepId, order: (&str, u32)) {
        for name in self.record_names(id).await.or_log().unwrap_or_default() {
            let Some(mut entries) = self.read_record(id, &name).await.or_log() else { continue };
            if entries.iter().any(|entry| entry.order() == order) {
                entries.retain(|entry| entry.order() != order);
                self.write_record(id, &name, entries).await.or_log();
            }
        }
    }

    /// Removes a step's records. If this fails, the next plan shows a needless restart.
    async fn clear_pending_change(&self, id: StepId) {
        // After a change outside of the lanes, the excluded nodes still need their restart.
        let plan = &self.plan;
        let mut dependents = plan.trigger(id).map_or(&[][..], |trigger| trigger.dependents.as_slice()).iter();
        let is_for_all_nodes =
            plan.subject(id).is_none() && dependents.any(|step| plan.subject(*step).is_some());
        if is_for_all_nodes && !self.session.inventory.excluded.is_empty() {
            return;
        }

        for name in self.record_names(id).await.or_log().unwrap_or_default() {
            let Some((records, change)) = self.pending_change(id, &name) else { return };
            retried(&self.session.ports, || async move { records.remove(change).await }).await.or_log();
        }
    }
}

/// Drops the undo states that are large or contain a list. Many controllers can write Leases, and must not be able to choose
/// the objects that an undo patches or deletes.
fn limit_for_lease(entries: &mut [UnfinishedChange]) {
    for entry in entries {
        entry.paths.clear();
        entry.undo.clear();
        entry.undo_state.take_if(|state| {
            has_list(state) || serde_json::json!(state).to_string().len() > MAX_STATE_IN_LEASE
        });
    }
}

fn has_credential(state: &Value) -> bool {
    let text = state.to_string();
    !credentials::in_value("", state).is_empty() || credentials::mask(&text) != text
}

fn has_list(state: &Value) -> bool {
    if let Value::Record(fields) = state {
        return fields.values().any(has_list);
    }
    matches!(state, Value::List(items) if !items.is_empty())
}

/// The steps of a run whose change is recorded as pending.
pub(super) struct PendingSteps {
    sources: Vec<StepId>,
    /// Whether one of them may have settled since the last look. A long lane has many, and ends only once.
    is_due: bool,
}

impl PendingSteps {
    /// Finds the records that a previous process may have left. Its journal ends at the time `end`.
    pub(super) fn of(scheduler: &Scheduler, end: u64) -> PendingSteps {
        let mut sources = Vec::new();
        for trigger in &scheduler.plan().triggers {
            let settled = scheduler.settled_at(trigger.source);
            let is_cleared = settled.is_some_and(|at| end.saturating_sub(at) > CLEANUP_TIMEOUT);
            if scheduler.state().step(trigger.source).changed && !is_cleared {
                sources.push(trigger.source);
            }
        }
        PendingSteps { sources, is_due: true }
    }

    pub(super) fn note(&mut self, plan: &Plan, event: &Event) {
        if let Event::StepDone { step, changed: true, .. } = event
            && plan.trigger(*step).is_some()
        {
            self.sources.push(*step);
        }
        self.is_due |= match event {
            Event::ScopeClosed { scope } => {
                !matches!(plan.scope(*scope).kind, ScopeKind::Task(_) | ScopeKind::When(_))
            }
            _ => matches!(event, Event::RunPaused { .. } | Event::RunFinished { .. }),
        };
    }

    /// Starts to remove the records of the changes whose lanes have succeeded.
    pub(super) fn clear(&mut self, scheduler: &Scheduler, executor: &Arc<Executor>, tasks: &mut JoinSet<()>) {
        if !std::mem::take(&mut self.is_due) {
            return;
        }
        for source in std::mem::take(&mut self.sources) {
            if scheduler.settled_at(source).is_none() {
                self.sources.push(source);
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
