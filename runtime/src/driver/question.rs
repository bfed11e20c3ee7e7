//! Asks whether a lane comes last: `order by TASK(node) last`.

use std::time::Duration;

use dsl::value::Value;

use super::executor::{Executor, Job, no_answer};
use super::script_context::ScriptContext;
use super::within;
use engine::plan::{ScopeId, UndoStep};
use engine::problem::{Class, Failure};
use engine::scheduler::Call;

impl Executor {
    /// Runs the steps of the question about a lane, and returns the answer.
    pub(super) async fn ask_about(&self, lane: ScopeId) -> Result<bool, Failure> {
        let Some(question) = self.plan.question(lane) else { return Ok(false) };

        let mut results = Vec::with_capacity(question.steps.len());
        for (i, step) in question.steps.iter().enumerate() {
            let key = format!("{}/order/{}", self.plan.scope(lane).key, i + 1);
            let node = step.node.as_deref();
            let context = ScriptContext { scope: Some(lane), node, ..ScriptContext::default() };
            let call = Call { key, args: step.args.clone(), ..Call::default() };

            let mut job = self.single(step, call, 1, context)?;
            job.cx.gives = true;
            let result = self.read(step, &job).await;
            if result.is_err() && self.has_left(node).await {
                // All steps of this node will be skipped, so its place does not matter.
                return Ok(false);
            }

            let about = |why: Failure| Failure { message: format!("{}: {}", step.text, why.message), ..why };
            results.push(result.map_err(about)?);
        }
        question.answer(&results)
    }

    /// Runs a step that only reads, with its timeout and its retries.
    async fn read(&self, step: &UndoStep, job: &Job) -> Result<Value, Failure> {
        let clock = &self.session.ports.clock;
        let mut retries = 0;
        loop {
            let result = within(&**clock, step.timeout, self.run_to_end(job, &|_, _| ())).await;
            match result.unwrap_or_else(|| Err(no_answer(step.timeout))) {
                Err(failure) if failure.class != Class::Final && retries < step.retry.times => {
                    retries += 1;
                    clock.sleep(Duration::from_millis(step.retry.min)).await;
                }
                result => return result,
            }
        }
    }
}
