//! K1029: a policy that has no effect where it is written.

use std::collections::HashMap;

use crate::ast::{self, Item, PolicyKind};
use crate::messages::PlaybookProblem;
use crate::program::{Block, Stmt, TaskBody, VerbKind, WindowPolicy};
use crate::value::LOCAL;

use super::visit::{BlockOwner, blocks, stmts};
use super::{LintSubject, LintWarnings};

const HANDLER: &str = "in `on failure`";
const HOOK: &str = "in a hook";
const UNDO: &str = "in an `undo` block";

/// Reports the policy lines that the block around them ignores.
pub(super) fn in_block(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    let mut places = HashMap::new();
    for item in &subject.tree.items {
        let Item::On { event, block } = item else { continue };
        places.insert(block.span, if subject.text(*event) == "failure" { HANDLER } else { HOOK });
    }

    let (mut place, mut end) = ("", 0);
    let mut temporary_changes = Vec::new();
    blocks(subject.tree, &mut |owner, block| {
        if block.span.start >= end {
            (place, end) = places.get(&block.span).map_or(("", 0), |place| (*place, block.span.end));
        }
        for line in block.stmts.iter().filter_map(ast::Stmt::policy) {
            if let PolicyKind::Undo(undo) = &line.kind {
                places.insert(undo.span, UNDO);
            }
            if let PolicyKind::Handler(handler) = &line.kind {
                places.insert(handler.span, HANDLER);
            }
            if let PolicyKind::During(block) = &line.kind {
                temporary_changes.push(block.span.start..block.span.end);
            }

            // The `undo` of a temporary change also runs without a rollback.
            let is_temporary = || temporary_changes.iter().any(|range| range.contains(&line.span.start));
            let place = match (&line.kind, place) {
                (PolicyKind::Undo(_), UNDO) if is_temporary() => continue,
                (_, HANDLER)
                | (PolicyKind::Undo(_) | PolicyKind::Name(_), HOOK | UNDO)
                | (PolicyKind::Long, HOOK) => place,
                _ if matches!(owner, BlockOwner::Step) => continue,
                (PolicyKind::Undo(_) | PolicyKind::Name(_) | PolicyKind::Long, _) => "on a whole block",
                _ => continue,
            };
            let word = subject.text(line.span).split([' ', '{', '"']).next().unwrap_or_default();
            found.push(PlaybookProblem::DeadPolicy(word, place).at(line.span));
        }
    });
}

/// Reports the policies that do not apply to the verb of their step.
pub(super) fn on_step(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    subject.program.hooks.iter().for_each(|hook| skipped_gates(subject, &hook.body, HOOK, found));
    stmts(subject, &mut |stmt, around| {
        let Stmt::Step(step) = stmt else { return };
        let task = &subject.program.tasks[step.task.0 as usize];
        step.policy.undo.iter().for_each(|undo| skipped_gates(subject, undo, UNDO, found));

        let is_remote = || step.args.iter().all(|arg| subject.text(arg.span) != LOCAL);
        if step.policy.long && !(task.header.long || task.header.kind == VerbKind::Command && is_remote()) {
            found.push(
                PlaybookProblem::DeadPolicy("long", "except on a command that changes a node").at(step.span),
            );
        }
        if matches!(step.policy.window, Some(WindowPolicy::Text(_))) && !subject.program.can_change(stmt) {
            found.push(PlaybookProblem::DeadPolicy("window", "on a step that changes nothing").at(step.span));
        }
        let inherited =
            around.policies.iter().rev().find_map(|policy| policy.retry).filter(|retry| retry.times > 0);
        let posts = matches!(&task.body, TaskBody::Script(text) if text.contains("http_post("));
        if posts && inherited.is_some() && step.policy.retry.is_none() && !around.in_task {
            found.push(PlaybookProblem::InheritedRetry(&task.name).at(step.span));
        }
    });
}

/// Reports the calls of tasks with an approval or a window in a block that waits for neither.
fn skipped_gates(subject: &LintSubject<'_>, block: &Block, place: &str, found: &mut LintWarnings) {
    for call in block.steps() {
        let TaskBody::Steps { policy, body, .. } = &subject.program.tasks[call.task.0 as usize].body else {
            continue;
        };
        let policies = || body.steps().map(|step| &step.policy).chain([policy]);
        if policies()
            .any(|policy| policy.approve.is_some() || matches!(policy.window, Some(WindowPolicy::Text(_))))
        {
            found.push(PlaybookProblem::SkippedGate(place).at(call.span));
        }
    }
}
