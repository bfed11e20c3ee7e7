//! Runs the steps of a question: whether a lane comes last in `order by TASK(node) last`, or the value of a top-level `let`.

use std::sync::Arc;

use dsl::value::Value;
use engine::plan::{OrderQuestion, Plan, ResultUse, ScopeId, WrittenLimits};
use engine::problem::Failure;
use engine::scheduler::ActionCall;
use tokio::sync::mpsc;

use super::executor::Executor;
use super::script_context::ScriptContext;
use crate::action::Actions;
use crate::port::Ports;
use crate::readonly::read_only;
use crate::session::Session;

/// Reads the value of a top-level `let`. Only a script's requests can leave the read-only ports, to the `hosts` of the playbook.
pub async fn read(
    plan: Plan,
    question: &OrderQuestion,
    actions: &Actions,
    session: &Session,
) -> Result<Value, Failure> {
    let ports = Ports { http: session.ports.http.clone(), ..read_only(session.ports.clone()) };
    let session = Session { ports, ..session.clone() };
    let executor = Executor::new(Arc::new(plan), actions.clone(), session, mpsc::unbounded_channel().0);

    let secrets = &executor.session.secrets;
    let results = executor.results_of(question, None).await.map_err(|(_, failure)| failure);
    results.and_then(|results| question.answer(results)).map_err(|failure| secrets.mask_failure(failure))
}

impl Executor {
    /// Runs the steps of the question about a lane, and returns the answer.
    pub(super) async fn ask_about(&self, lane: ScopeId) -> Result<bool, Failure> {
        let Some(question) = self.plan.question(lane) else { return Ok(false) };
        match self.results_of(question, Some(lane)).await {
            Ok(results) => Ok(question.answer(results)? == Value::Bool(true)),
            // All steps of this node will be skipped, so its place does not matter.
            Err((index, _)) if self.has_left(question.steps[index].node.as_deref()).await => Ok(false),
            Err((index, failure)) => Err(Failure {
                message: format!("{}: {}", question.steps[index].text, failure.message),
                ..failure
            }),
        }
    }

    /// Returns the result of each step, or the index of the first one that fails. Only a top-level `let` has no lane.
    async fn results_of(
        &self,
        question: &OrderQuestion,
        lane: Option<ScopeId>,
    ) -> Result<Vec<Value>, (usize, Failure)> {
        let prefix = lane.map_or("let", |lane| &self.plan.scope(lane).key);
        let mut results = Vec::with_capacity(question.steps.len());
        for (index, step) in question.steps.iter().enumerate() {
            let key = format!("{prefix}/order/{}", index + 1);
            let node = step.node.as_deref();
            let retries = Some(step.retry.times);
            let context = ScriptContext { scope: lane, node, retries, ..ScriptContext::default() };
            let call = ActionCall { key, args: step.args.clone(), ..ActionCall::default() };

            let mut job = self.single(step, call, 1, context).map_err(|failure| (index, failure))?;
            job.cx.gives = true;
            if lane.is_none() {
                job.cx.result_use = ResultUse::Content;
            }
            let limits = WrittenLimits { timeout: Some(step.timeout), retry: Some(step.retry) };
            let result = self.run_single(step, &job, limits, &|_, _| ()).await;
            results.push(result.map_err(|failure| (index, failure))?);
        }
        Ok(results)
    }
}
