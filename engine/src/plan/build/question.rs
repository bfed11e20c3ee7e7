//! Expands the question of an `order by` into its steps and its answer.

use dsl::code;
use dsl::diagnostic::Diagnostic;
use dsl::program::{Expr, ExprKind, Step as Call, Stmt, Task, TaskBody};
use dsl::value::{Type, Value};

use super::expand::{DEEPEST, too_deep};
use super::{Draft, Frame, Result, plan_error};
use crate::plan::{Question, UndoStep};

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
    let hints = ["kup evaluates this before each lane, so use only commands or a script, and `gives`"];
    plan_error(code::K0606, Some(call.span), text, "used to order the lanes", &hints)
}
