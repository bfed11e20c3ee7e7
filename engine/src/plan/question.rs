//! The questions of the run before it opens a lane of `each node in nodes order by leads(node) last`. The steps of a question
//! are not part of the graph, because the run repeats them.

use dsl::code;
use dsl::diagnostic::Diagnostic;
use dsl::eval::{Env, Facts, eval};
use dsl::program::{Expr, ExprKind, Set, Step as Call, Stmt, Task, TaskBody};
use dsl::value::{Type, Value, Version};
use serde::{Deserialize, Serialize};

use super::UndoStep;
use super::build::{Draft, Frame, Result, plan_error};
use super::expand::{DEEPEST, too_deep};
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

impl<R: Fn(u32) -> Option<Value>, C: Fn(u32) -> Option<bool>> Facts for Results<R, C> {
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

impl Draft<'_> {
    /// Returns the question for the lane with this frame.
    pub(super) fn question(&mut self, call: &Call, frame: &Frame) -> Option<Question> {
        let mut steps = Vec::new();
        let answer = self.answer(call, frame, 0, &mut steps);
        let answer = self.keep(answer)?;
        Some(Question { task: self.task(call).name.clone(), steps, answer })
    }

    /// Expands a call of a question into steps, which it appends to `into`. Returns the result as an expression over
    /// the results of these steps.
    fn answer(&mut self, call: &Call, frame: &Frame, depth: usize, into: &mut Vec<UndoStep>) -> Result<Expr> {
        let task = self.task(call);
        let args = self.args(call, frame)?;
        // A verb or a script is a single step, and its result is known by its index in `into`.
        let TaskBody::Steps { body, gives, slots, .. } = &task.body else {
            let step = self.single_step(call, args, frame);
            if !step.later.is_empty() {
                return Err(needs_result(call, task));
            }
            let kind = ExprKind::Result(into.len() as u32, task.name.clone());
            into.push(step);
            let ty = task.header.gives.clone().unwrap_or(Type::Text);
            return Ok(Expr { kind, ty, span: call.span });
        };

        if depth >= DEEPEST {
            return Err(too_deep(task, call.span));
        }
        // No argument may use a result of the plan: its index would be mistaken for that of a step in `into`.
        if depth == 0 && !args.later.is_empty() {
            return Err(needs_result(call, task));
        }

        let mut inner = self.frame_of_task(call, args, *slots, frame);
        for stmt in &body.0 {
            let Stmt::Step(step) = stmt else {
                return Err(too_complex(call, format!("`{}` contains a loop or a condition", task.name)));
            };
            let result = self.answer(step, &inner, depth + 1, into)?;
            if let Some(binding) = &step.result {
                inner.bind(binding.slot, result);
            }
        }

        match gives {
            Some(gives) => self.simplify(gives, &inner),
            None => Ok(Expr { kind: ExprKind::Literal(Value::None), ty: Type::Text, span: call.span }),
        }
    }
}

fn needs_result(call: &Call, task: &Task) -> Diagnostic {
    too_complex(call, format!("`{}` needs the result of another step", task.name))
}

fn too_complex(call: &Call, text: String) -> Diagnostic {
    let hints = ["kup asks this before each lane, so use only commands or a script, and `gives`"];
    plan_error(code::K0606, Some(call.span), text, "asked for an order", &hints)
}
