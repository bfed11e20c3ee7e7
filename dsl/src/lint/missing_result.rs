//! K1023: the result of a command that `unless=` can skip. A step that uses a missing result fails.

use crate::messages::PlaybookProblem;
use crate::program::{Block, Expr, ExprKind, Step, Task, VariableRead, VerbKind};
use crate::span::Span;
use crate::value::Value;

use super::visit::bodies;
use super::{LintSubject, LintWarnings};

pub(super) fn check(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    let program = subject.program;
    for (body, gives) in bodies(subject) {
        for step in body.steps() {
            if let Some(result) = &step.result
                && has_unless(step, &program.tasks[step.task.0 as usize])
                && (reads_value(body, gives, result.slot) || is_read_by_later_stage(subject, result.span))
            {
                found.push(PlaybookProblem::MissingResult(&result.name).at(result.span));
            }
        }
    }
}

fn is_read_by_later_stage(subject: &LintSubject<'_>, result: Span) -> bool {
    subject.program.stages.iter().any(|stage| {
        stage.inherited.iter().any(|(slot, name)| *name == result && reads_value(&stage.body, None, *slot))
    })
}

/// `.changed` does not count, because it is never missing.
fn reads_value(body: &Block, gives: Option<&Expr>, slot: u32) -> bool {
    let mut parts = Vec::from_iter(gives);
    body.add_expressions(None, &mut parts);
    parts.iter().any(|part| part.variables().contains(&(&ExprKind::Local(slot), VariableRead::Value)))
}

fn has_unless(step: &Step, verb: &Task) -> bool {
    let mut given =
        verb.params.iter().zip(&step.args).filter(|(_, arg)| arg.kind != ExprKind::Literal(Value::None));
    verb.header.kind == VerbKind::Command && given.any(|(param, _)| param.name == "unless")
}
