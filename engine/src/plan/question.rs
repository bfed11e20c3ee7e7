//! The questions of the run before it opens a lane of `each node in nodes order by leads(node) last`. The steps of a question
//! are not part of the graph, because the run repeats them. A top-level `let` asks its question once, for the plan.

use dsl::eval::{ClusterFacts, Env, eval};
use dsl::output::parse_output;
use dsl::program::{BuiltInNodeSet, Expr};
use dsl::value::{Type, Value, Version};
use serde::{Deserialize, Serialize};

use super::UndoStep;
use crate::problem::Failure;

/// Read-only steps, and the value that follows from their results. If it is true for a lane, the lane comes last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OrderQuestion {
    /// The name of the task, for display.
    pub task: String,
    /// The steps to run. They only read, and none of them needs the result of another.
    pub steps: Vec<UndoStep>,
    /// The answer. `Result(0, ..)` in it is the result of the first step.
    pub answer: Expr,
    /// The types as which the output of some steps is parsed, by their index.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parsed_as: Vec<(usize, Type)>,
}

impl OrderQuestion {
    /// Returns the answer for the results of the steps.
    pub fn answer(&self, mut results: Vec<Value>) -> Result<Value, Failure> {
        for (index, ty) in &self.parsed_as {
            if let Some(result) = results.get_mut(*index) {
                *result = parse_result(result, ty)?;
            }
        }
        eval_with_results(&self.answer, |step| results.get(step as usize).cloned(), |_| None)
    }
}

/// Parses the output of a step as the type of its `let`.
pub fn parse_result(output: &Value, ty: &Type) -> Result<Value, Failure> {
    /// How many characters of the output a failure shows.
    const SHOWN: usize = 2000;

    let output = output.as_text().unwrap_or_default();
    parse_output(output, ty).map_err(|why| {
        Failure::last(format!("the output does not fit its `let`: {why}"))
            .with_output(output.chars().take(SHOWN).collect::<String>())
    })
}

/// Evaluates an expression during a run. `result` returns the result of a step, and `changed` whether it has changed something.
pub(crate) fn eval_with_results(
    expr: &Expr,
    result: impl Fn(u32) -> Option<Value>,
    changed: impl Fn(u32) -> Option<bool>,
) -> Result<Value, Failure> {
    let facts = StepResults { result, changed };
    let env = Env { params: &[], locals: &[], later: &[], here: None, it: None, facts: &facts };
    eval(expr, &env).map_err(|wrong| Failure::last(wrong.message))
}

/// The facts that are available during a run: only the results of steps.
struct StepResults<R, C> {
    result: R,
    changed: C,
}

impl<R: Fn(u32) -> Option<Value>, C: Fn(u32) -> Option<bool>> ClusterFacts for StepResults<R, C> {
    fn set(&self, _: BuiltInNodeSet) -> Vec<String> {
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
