//! What later steps do with a result. This decides whether an empty or masked one can do damage.

use dsl::program::{ArgumentRole, Effect, Expr, ExprKind, VariableRead, VerbKind, VerbTraits};
use dsl::value::{Type, Value};
use indexmap::IndexMap;

use super::question::eval_with_results;
use super::{Plan, Step};

/// The riskiest use of a result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ResultUse {
    /// At most, it is compared or shown in a message.
    #[default]
    Condition,
    /// It becomes part of an argument, such as a command line.
    Argument,
    /// It is parsed, or written to a file or a field, even if it is empty.
    Content,
}

impl Plan {
    /// Returns the use of each step's result.
    pub fn result_uses(&self) -> Vec<ResultUse> {
        let mut uses = vec![ResultUse::Condition; self.steps.len()];

        // In reverse, because a command can pass a result on to a file.
        for (index, step) in self.steps.iter().enumerate().rev() {
            if step.kind == VerbKind::Condition || step.effect == Effect::Decides {
                continue;
            }
            let mut inputs = inputs_of(&step.later, &step.traits, uses[index] == ResultUse::Content);
            for undo in step.undo.steps() {
                inputs.extend(inputs_of(&undo.later, &undo.traits, false));
            }

            for (source, is_written) in inputs {
                let is_content = is_written && self.may_run_if_empty(step, source);
                let found = if is_content { ResultUse::Content } else { ResultUse::Argument };
                if let Some(known) = uses.get_mut(source as usize) {
                    *known = found.max(*known);
                }
            }
        }

        // An empty list would look like an answer.
        for id in &self.parsed_results {
            uses[id.0 as usize] = ResultUse::Content;
        }
        uses
    }

    /// Returns false if a `when` skips the step for an empty result of `source`.
    fn may_run_if_empty(&self, step: &Step, source: u32) -> bool {
        let result = |id| (id == source).then(|| Value::Text(String::new()));
        self.whens(step.scope).all(|(_, branch)| {
            eval_with_results(&branch.cond, result, |_| None) != Ok(Value::Bool(!branch.is))
        })
    }
}

/// Returns the steps whose results are in these arguments, and whether each one is written to a file or a field.
fn inputs_of(
    args: &IndexMap<String, Expr>,
    traits: &VerbTraits,
    is_output_written: bool,
) -> Vec<(u32, bool)> {
    let writes = traits.param(ArgumentRole::File).is_some() || traits.param(ArgumentRole::Key).is_some();
    let mut inputs = Vec::new();
    for (name, expr) in args.iter().filter(|(_, expr)| expr.ty != Type::Bool) {
        let is_content = writes && traits.params(ArgumentRole::Content).any(|param| param == name);
        for (variable, read) in expr.variables() {
            if let (ExprKind::Result(source, _), VariableRead::Value) = (variable, read) {
                inputs.push((*source, is_content || is_output_written));
            }
        }
    }
    inputs
}
