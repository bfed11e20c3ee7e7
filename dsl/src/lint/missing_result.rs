//! K1023: the result of a command that `unless=` can skip. A step that uses a missing result fails.

use crate::messages::PlaybookProblem;
use crate::program::{Block, Expr, ExprKind, Read, Step, Task, VerbKind};
use crate::value::Value;

use super::visit::bodies;
use super::{LintWarnings, Subject};

pub(super) fn check(subject: &Subject<'_>, found: &mut LintWarnings) {
    let program = subject.program;
    for (body, gives) in bodies(subject) {
        for step in body.steps() {
            if let Some(result) = &step.result
                && has_unless(step, &program.tasks[step.task.0 as usize])
                && reads_value(body, gives, result.slot)
            {
                found.push(PlaybookProblem::MissingResult(&result.name).at(result.span));
            }
        }
    }
}

/// `.changed` does not count, because it is never missing.
fn reads_value(body: &Block, gives: Option<&Expr>, slot: u32) -> bool {
    let mut parts = Vec::from_iter(gives);
    body.add_expressions(None, &mut parts);
    parts.iter().any(|part| part.variables().contains(&(&ExprKind::Local(slot), Read::Value)))
}

fn has_unless(step: &Step, verb: &Task) -> bool {
    let mut given =
        verb.params.iter().zip(&step.args).filter(|(_, arg)| arg.kind != ExprKind::Literal(Value::None));
    verb.header.kind == VerbKind::Command && given.any(|(param, _)| param.name == "unless")
}
