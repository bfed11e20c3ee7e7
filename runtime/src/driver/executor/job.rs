//! Builds the job for a step: its action, and the context that the action receives.

use std::sync::Arc;
use std::time::Duration;

use dsl::value::Value;
use engine::plan::{StepId, UndoStep};
use engine::problem::Failure;
use engine::scheduler::ActionCall;

use super::{Executor, guarded};
use crate::action::{Action, Check, Context, Progress};
use crate::download::Download;
use crate::driver::script_action::{Script, retries_left};
use crate::driver::script_context::ScriptContext;
use crate::preview::Preview;

/// An action with its input.
pub(in crate::driver) struct ActionJob {
    pub(super) action: Arc<dyn Action>,
    pub(in crate::driver) cx: Context,
}

impl ActionJob {
    pub(in crate::driver) async fn check(&self) -> Result<Check, Failure> {
        guarded(self.action.check(&self.cx)).await
    }

    pub(in crate::driver) async fn start(&self, before: &Value) -> Result<Progress, Failure> {
        guarded(self.action.start(&self.cx, before)).await
    }

    pub(in crate::driver) async fn downloads(&self) -> Result<Vec<Download>, Failure> {
        guarded(self.action.downloads(&self.cx)).await
    }

    pub(in crate::driver) async fn preview(&self) -> Result<Vec<Preview>, Failure> {
        guarded(self.action.preview(&self.cx)).await
    }
}

impl Executor {
    pub(in crate::driver) fn step(
        &self,
        id: StepId,
        attempt: u32,
        calls: Vec<ActionCall>,
    ) -> Result<ActionJob, Failure> {
        let step = self.plan.step(id);
        let call = calls.into_iter().next().unwrap_or_default();
        let retries = retries_left(&self.plan, id, attempt);
        let context = ScriptContext { step: Some(id), attempt, retries, ..ScriptContext::default() };
        let action = self.action(&step.action, &call, context)?;
        let session = (!call.postponed.is_empty()).then(|| self.without(&call.postponed).session);
        let mut cx = self.context(call, attempt, step.node.as_deref(), step.long);
        if let Some(session) = session {
            cx.session = session;
        }
        let timeout = Duration::from_millis(step.timeout);
        let result_use = self.result_uses[id.0 as usize];
        Ok(ActionJob { action, cx: Context { gives: step.gives.is_some(), result_use, timeout, ..cx } })
    }

    /// Returns the job of a step that is not part of the graph: one of an `undo` block, a hook or a question.
    pub(in crate::driver) fn single(
        &self,
        step: &UndoStep,
        call: ActionCall,
        attempt: u32,
        context: ScriptContext<'_>,
    ) -> Result<ActionJob, Failure> {
        let action = self.action(&step.action, &call, context)?;
        Ok(ActionJob { action, cx: self.context(call, attempt, step.node.as_deref(), step.long) })
    }

    /// Returns an action by its name: a script with its input, or a native verb.
    pub(super) fn action(
        &self,
        name: &str,
        call: &ActionCall,
        context: ScriptContext,
    ) -> Result<Arc<dyn Action>, Failure> {
        if let Some(script) = Script::of(self, name, call, context) {
            return Ok(Arc::new(script));
        }
        self.actions.get(name).cloned().ok_or_else(|| {
            Failure::last(format!("this version of kup has no verb `{name}`"))
                .with_hint("continue with the version of kup that started the run")
        })
    }

    /// Returns the input of an action. It has no timeout and expects no result, unless the caller changes this.
    pub(super) fn context(&self, call: ActionCall, attempt: u32, node: Option<&str>, long: bool) -> Context {
        let ActionCall {
            key,
            args,
            again,
            has_new_settings,
            repairs_node,
            accepted,
            claimed_drained: _,
            lane_node: _,
            postponed: _,
            adopted: _,
        } = call;
        Context {
            session: self.session_for(node),
            key,
            attempt,
            node: node.and_then(|name| self.nodes.get(name)).cloned(),
            args,
            timeout: Duration::MAX,
            long,
            gives: false,
            result_use: Default::default(),
            again,
            has_new_settings,
            has_backups: self.has_backups,
            repairs_node,
            accepted,
            workloads: self.workloads.clone(),
            node_tests: self.node_tests.clone(),
        }
    }

    /// Returns the job of a step with the arguments that the plan knows.
    pub(in crate::driver) fn before_run(&self, id: StepId) -> Result<ActionJob, Failure> {
        let step = self.plan.step(id);
        let accepted = self.plan.accepted_for(step, &[]);
        let call =
            ActionCall { key: step.key.clone(), args: step.args.clone(), accepted, ..ActionCall::default() };
        self.step(id, 1, vec![call])
    }
}
