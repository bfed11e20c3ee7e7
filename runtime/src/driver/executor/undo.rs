//! Undoes a step, and repeats the drain that a step or its undo needs.

use std::time::Duration;

use dsl::value::Value;
use engine::check::is_pending;
use engine::problem::{Advice, Awaited, Reason, Remedy};

use crate::action::Check;
use engine::plan::{StepId, Undo, UndoStep};
use engine::problem::Failure;
use engine::scheduler::{ActionCall, Input, WorkStartedOnNode};

use super::adopted::restores_kept_files;
use super::{ActionJob, Executor, OperationCalls, guarded};
use crate::driver::script_context::ScriptContext;

impl Executor {
    /// Waits until the work of an interrupted step has ended on its node. Otherwise the undo would find nothing to do, and the
    /// change would come after it.
    pub(in crate::driver) async fn await_unfinished(
        &self,
        step: StepId,
        undo: u32,
        unfinished: Option<WorkStartedOnNode>,
    ) -> Result<(), Failure> {
        let Some(WorkStartedOnNode { key, attempt }) = unfinished else { return Ok(()) };
        let Some(work) = &self.actions.background_work else { return Ok(()) };

        let node = self.plan.step(step).node.as_deref();
        let cx = self.context(ActionCall { key, ..ActionCall::default() }, attempt, node, true);
        if !guarded(work.is_running(&cx)).await? {
            return Ok(());
        }

        self.send(Input::Waiting(step, undo, "work that is still running on the node".into()));
        while guarded(work.is_running(&cx)).await? {
            cx.ports.clock.sleep(Duration::from_secs(1)).await;
        }
        self.send(Input::Waiting(step, undo, Reason::default()));
        Ok(())
    }

    /// Undoes a step. `drain` is the drain that it needed, and `is_drained` says whether the run still keeps the node
    /// drained.
    pub(in crate::driver) async fn undo(
        &self,
        step: StepId,
        attempt: u32,
        calls: OperationCalls,
        before: &Value,
        drain: Option<StepId>,
        is_drained: bool,
    ) -> Result<(), Failure> {
        let mut calls = calls?;
        let what = self.plan.step(step);

        // An empty reason means that the undo continues.
        let continues = || self.send(Input::Waiting(step, attempt, Reason::default()));
        if let Some(drain) = drain {
            self.drain_again(step, attempt, drain, calls.remove(0), is_drained).await?;
            continues();
        }

        let adopted = calls.last().map(|call| call.adopted.clone()).unwrap_or_default();
        let adopted = Box::pin(self.changes_to_undo(adopted)).await?;
        let has_own_change = !is_pending(before);
        match &what.undo {
            Undo::Nothing if what.is_wait() => self.repeat_wait(step, attempt, calls).await,
            Undo::Nothing => Ok(()),
            Undo::OneWay(_) if !has_own_change => Ok(()),
            Undo::OneWay(why) => Err(Failure::last(format!("it cannot be undone: {why}"))),
            Undo::Itself => {
                if has_own_change {
                    let ActionJob { action, cx } = self.step(step, attempt, calls)?;
                    let before = self.session.secrets.restore_state(before.clone())?;
                    guarded(action.undo(&cx, &before)).await?;
                }
                self.undo_adopted(attempt, &adopted, has_own_change).await?;
                self.release_adopted(&adopted).await;
                Ok(())
            }
            Undo::Steps(steps) => {
                // This run has read its results after the change, so they do not describe the old state.
                if !has_own_change
                    && steps.iter().any(|undo| !undo.later.is_empty())
                    && let Some(newest) = adopted.first()
                {
                    return self.expect_reverted(attempt, newest).await;
                }

                for (undo, call) in steps.iter().zip(calls) {
                    continues();
                    self.run_undo_step(step, attempt, undo, call, steps.len() > 1).await?;
                    if restores_kept_files(what, undo) {
                        self.undo_adopted(attempt, &adopted, has_own_change).await?;
                    }
                }
                self.release_adopted(&adopted).await;
                Ok(())
            }
        }
    }

    /// Runs one step of an `undo` block to its end. `has_siblings` says whether the block has other steps.
    async fn run_undo_step(
        &self,
        step: StepId,
        attempt: u32,
        undo: &UndoStep,
        call: ActionCall,
        has_siblings: bool,
    ) -> Result<(), Failure> {
        let waiting = |mut reason: Reason, _| {
            // The event names only the step that is undone, so the reason says which step of the block waits.
            if has_siblings && !reason.is_empty() && reason.awaited.is_none() {
                reason = Reason::from(format!("`{}`", undo.text)).because(reason);
            }
            self.send(Input::Waiting(step, attempt, reason));
        };

        let node = undo.node.as_deref();
        let mut limits = undo.limits();
        let retries = limits.retry.map(|retry| retry.times);
        let context = ScriptContext { step: Some(step), node, retries, ..ScriptContext::default() };
        let mut job = self.single(undo, call, attempt, context)?;
        if let Some(node) = undo.drained_node() {
            // A drain waits this long for the end of a pod that it must not evict. Only the scheduler times the drain itself,
            // because waits for workloads do not count.
            job.cx.timeout = Duration::from_millis(limits.timeout.take().unwrap_or(undo.timeout));

            // A drain first waits until the workloads can spare the pods of its node.
            let check = job.check().await?;
            let check =
                self.await_turn(&job, check, (step, node), &|why| waiting(why, Duration::ZERO)).await?;
            let Check::Needs { undo_state, .. } = check else { return Ok(()) };
            if retries.is_none() {
                return self.work_to_end(&job, &undo_state, &waiting).await.map(drop);
            }
        }
        self.run_single(undo, &job, limits, &waiting).await.map(drop)
    }

    /// Returns the input for a failed undo, after it has checked whether the node still exists.
    pub(super) async fn undo_failed(&self, step: StepId, attempt: u32, failure: Failure) -> Input {
        let node = self.plan.step(step).node.as_deref();
        if !self.is_missing(node).await {
            // A rollback takes no `--accept` for an unhealthy workload. A certain loss has its own advice.
            let hint = "fix the workload or annotate it with kup.dev/health=ignore, then retry the rollback";
            let failure = if failure.pauses && !failure.certain { failure.with_hint(hint) } else { failure };
            return Input::Undone(step, attempt, Err(failure));
        }
        if self.is_worker(node) {
            return Input::UndoNodeGone(step, attempt);
        }
        // Its machine may still run an API server or an etcd member, so only a user can decide.
        let text = format!("{} has left the cluster: if it does not return, ", node.unwrap_or_default());
        let hint = Advice::new(&text, Remedy::SKIP, " lets a rollback continue without it");
        Input::Undone(step, attempt, Err(failure.with_hint(hint)))
    }

    /// Repeats the drain that a step or its undo needs, unless the node is still drained. The run, a person or another tool
    /// may have uncordoned it since. `call` is that of the drain, which `Scheduler::calls` returns first. With
    /// `is_drained`, the node counts as drained if the API does not answer.
    pub(super) async fn drain_again(
        &self,
        step: StepId,
        attempt: u32,
        drain: StepId,
        call: ActionCall,
        is_drained: bool,
    ) -> Result<(), Failure> {
        let what = self.plan.step(drain);
        let node = what.node.as_deref().unwrap_or_default();
        let action = self.action(&what.action, &call, ScriptContext::default())?;
        let mut job = ActionJob { action, cx: self.context(call, attempt, what.node.as_deref(), false) };
        job.cx.timeout = Duration::from_millis(what.timeout);

        let drained = match job.check().await {
            Ok(Check::Done(_)) => return Ok(()),
            // The undo may repair the API, so it cannot wait for it.
            Err(failure) if is_drained && failure.is_busy() => return Ok(()),
            Ok(check @ Check::Needs { .. }) => {
                // Report each wait of the drain as a wait of the step that needs it.
                let why = format!("another drain, because {node} is no longer drained");
                let why = Reason::from(why).awaiting(Awaited::AnotherDrain);
                self.send(Input::Waiting(step, attempt, why.clone()));
                let waiting = |cause: Reason| {
                    let awaited = cause.awaited.unwrap_or(Awaited::AnotherDrain);
                    self.send(Input::Waiting(step, attempt, why.clone().because(cause).awaiting(awaited)));
                };

                // After the wait for its turn, the drain may have no work left.
                match self.await_turn(&job, check, (drain, node), &waiting).await {
                    Ok(Check::Needs { undo_state, .. }) => {
                        self.announce(drain).await;
                        self.work_to_end(&job, &undo_state, &|cause, _| waiting(cause)).await
                    }
                    other => other.map(|_| Value::None),
                }
            }
            Err(failure) => Err(failure),
        };

        drained.map(drop).map_err(|failure| Failure {
            message: format!("{node} must be drained first: {}", failure.message),
            ..failure
        })
    }
}
