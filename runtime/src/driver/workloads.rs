//! Connects a run with the watch of its workloads: starts it, and lets drains wait for their turn.

use std::sync::atomic::{AtomicBool, Ordering};

use dsl::program::Effect;
use engine::plan::{ScopeId, StepId};
use engine::problem::{Failure, Reason};
use engine::scheduler::Input;
use engine::workloads::WorkloadNotes;
use tokio::task::JoinSet;

use super::executor::{ActionJob, Executor};
use crate::action::Check;
use crate::workloads::{OnWait, WatchObservation, WatchedRun};

impl Executor {
    /// Starts to watch the workloads, if the run has any. The watch ends when the returned set is dropped.
    pub(super) fn watch_workloads(&mut self, notes: &WorkloadNotes) -> JoinSet<()> {
        let results = self.results.clone();
        let run = || WatchedRun {
            plan: self.plan.clone(),
            session: (*self.session).clone(),
            notes: notes.clone(),
            measures: self.actions.measures_downtime,
            send: Box::new(move |observation| {
                drop(results.send(match observation {
                    WatchObservation::Event(event) => Input::Observed(event),
                    WatchObservation::DowntimeSpent(reason) => Input::DowntimeSpent(reason),
                }));
            }),
        };
        self.workloads = self.actions.new_workloads.and_then(|new| new(run()));

        let mut task = JoinSet::new();
        if let Some(workloads) = self.workloads.clone() {
            task.spawn(async move { workloads.watch().await });
        }
        task
    }

    /// Returns the lane that opens next.
    pub(super) async fn choose_lane(&self, lanes: &[ScopeId]) -> Input {
        let nodes: Vec<&str> =
            lanes.iter().map(|lane| self.plan.node_of(*lane).unwrap_or_default()).collect();
        let place = match &self.workloads {
            Some(workloads) => workloads.choose(&nodes).await,
            None => 0,
        };
        Input::LaneChosen(lanes[place])
    }

    /// Waits for the turn of a drain whose check has found work. Returns the result of the check, or of a new one after a wait.
    pub(super) async fn await_turn(
        &self,
        job: &ActionJob,
        check: Check,
        (step, node): (StepId, &str),
        waiting: OnWait<'_>,
    ) -> Result<Check, Failure> {
        let Check::Needs { .. } = check else { return Ok(check) };
        let Some(workloads) = &self.workloads else { return Ok(check) };

        let has_waited = AtomicBool::new(false);
        let on_wait = |reason| {
            has_waited.store(true, Ordering::Relaxed);
            waiting(reason);
        };
        workloads.await_turn(&job.cx, node, step, &on_wait).await?;

        if !has_waited.into_inner() {
            return Ok(check);
        }
        waiting(Reason::default());
        job.check().await
    }

    /// Delays a step that changes its node, while the change of an earlier node may have broken a workload.
    pub(super) async fn await_stability(&self, id: StepId, attempt: u32) -> Result<(), Failure> {
        let step = self.plan.step(id);
        let (Some(workloads), Some(node)) = (&self.workloads, &step.node) else { return Ok(()) };
        let disrupts = step.effect == Effect::DisruptsNode;
        if !step.changes()
            || step.drains()
            || !(disrupts || (step.changed_node().is_some() && !step.prepares))
        {
            return Ok(());
        }
        workloads
            .await_stability(node, disrupts, &|reason| self.send(Input::Waiting(id, attempt, reason)))
            .await
    }

    /// Waits for the workloads of a node after a rollback has undone its drain.
    pub(super) async fn await_recovery(&self, step: StepId, attempt: u32) -> Result<(), Failure> {
        if !self.plan.step(step).drains() {
            return Ok(());
        }
        let Some(workloads) = &self.workloads else { return Ok(()) };
        let Some(node) = workloads.drained_by(step) else { return Ok(()) };

        workloads.await_recovery(node, &|reason| self.send(Input::Waiting(step, attempt, reason))).await
    }
}
