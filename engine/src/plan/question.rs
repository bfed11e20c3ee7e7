//! The questions of the run before it opens a lane of `each node in nodes order by leads(node) last`. The steps of a question
//! are not part of the graph, because the run repeats them.

use dsl::eval::{ClusterFacts, Env, eval};
use dsl::program::{Expr, Set};
use dsl::value::{Value, Version};
use serde::{Deserialize, Serialize};

use super::UndoStep;
use crate::problem::Failure;

/// A question about a lane. If the answer is true, the lane comes last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Question {
    /// The name of the task, for display.
    pub task: String,
    /// The steps to run. They only read, and none of them needs the result of another.
    pub steps: Vec<UndoStep>,
    /// The answer. `Result(0, ..)` in it is the result of the first step.
    pub answer: Expr,
}

impl Question {
    /// Returns the answer for the results of the steps.
    pub fn answer(&self, results: &[Value]) -> Result<bool, Failure> {
        let answer = eval_with_results(&self.answer, |step| results.get(step as usize).cloned(), |_| None)?;
        Ok(answer == Value::Bool(true))
    }
}

/// Evaluates an expression during a run. `result` returns the result of a step, and `changed` whether it has changed something.
pub(crate) fn eval_with_results(
    expr: &Expr,
    result: impl Fn(u32) -> Option<Value>,
    changed: impl Fn(u32) -> Option<bool>,
) -> Result<Value, Failure> {
    let facts = Results { result, changed };
    let env = Env { params: &[], locals: &[], later: &[], here: None, it: None, facts: &facts };
    eval(expr, &env).map_err(|wrong| Failure::last(wrong.message))
}

/// The facts that are available during a run: only the results of steps.
struct Results<R, C> {
    result: R,
    changed: C,
}

impl<R: Fn(u32) -> Option<Value>, C: Fn(u32) -> Option<bool>> ClusterFacts for Results<R, C> {
    fn set(&self, _: Set) -> Vec<String> {
        Vec::new()
    }

    fn fact(&self, _: &str, _: &str) -> Option<Value> {
        None
    }

    fn label(&self, _: &str, _: &str) -> Option<String> {
        None
    }

    fn hops(&self, _: &Version) -> Result<Vec<Value>, String> {
        Ok(Vec::new())
    }

    fn result(&self, step: u32) -> Option<Value> {
        (self.result)(step)
    }

    fn changed(&self, step: u32) -> Option<bool> {
        (self.changed)(step)
    }
}
