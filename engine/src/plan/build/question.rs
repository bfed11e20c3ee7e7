//! Expands the question of an `order by` or of a top-level `let` into its steps and its answer.

use dsl::code;
use dsl::diagnostic::Diagnostic;
use dsl::program::{Expr, ExprKind, Step as Call, Stmt, Task, TaskBody};
use dsl::value::{Type, Value};

use super::expand::{DEEPEST, too_deep};
use super::{Frame, PlanDraft, Result, plan_error};
use crate::plan::OrderQuestion;

impl PlanDraft<'_> {
    /// Returns the question that a call asks in this frame.
    pub(super) fn question(&mut self, call: &Call, frame: &Frame) -> Option<OrderQuestion> {
        let task = self.task(call).name.clone();
        let mut question =
            OrderQuestion { task, steps: Vec::new(), answer: no_answer(call), parsed_as: Vec::new() };
        let answer = self.answer(call, frame, 0, &mut question);
        Some(OrderQuestion { answer: self.keep(answer)?, ..question })
    }

    /// Expands a call of a question into steps, which it appends to `into`. Returns the result as an expression over
    /// the results of these steps.
    fn answer(&mut self, call: &Call, frame: &Frame, depth: usize, into: &mut OrderQuestion) -> Result<Expr> {
        let task = self.task(call);
        let args = self.args(call, frame)?;
        // A verb or a script is a single step, and its result is known by its index in `into`.
        let TaskBody::Steps { body, gives, slots, .. } = &task.body else {
            let step = self.single_step(call, args, frame);
            if !step.later.is_empty() {
                return Err(needs_result(call, task));
            }
            let index = into.steps.len();
            into.steps.push(step);

            let parsed_as = call.result.as_ref().and_then(|result| result.parsed_as.clone());
            into.parsed_as.extend(parsed_as.clone().map(|ty| (index, ty)));
            let ty = parsed_as.or_else(|| task.header.gives.clone()).unwrap_or(Type::Text);
            let kind = ExprKind::Result(index as u32, task.name.clone());
            return Ok(Expr { kind, ty, span: call.span });
        };

        if depth >= DEEPEST {
            return Err(too_deep(task, call.span));
        }
        // No argument may use a result of the plan: its index would be mistaken for that of a step in `into`.
        if depth == 0 && args.later.iter().any(|(_, value)| value.has_result()) {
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
            None => Ok(no_answer(call)),
        }
    }
}

fn no_answer(call: &Call) -> Expr {
    Expr { kind: ExprKind::Literal(Value::None), ty: Type::Text, span: call.span }
}

fn needs_result(call: &Call, task: &Task) -> Diagnostic {
    too_complex(call, format!("`{}` needs the result of another step", task.name))
}

fn too_complex(call: &Call, text: String) -> Diagnostic {
    let hints = [
        "kup evaluates this for an `order by` or a top-level `let`, so use only independent commands or a script, and `gives`",
    ];
    plan_error(code::K0606, Some(call.span), text, "evaluated outside the run's steps", &hints)
}
