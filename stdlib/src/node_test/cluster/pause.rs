//! The failures of a checkpoint: what has regressed, after which steps, and which rollback can help.

use dsl::program::{Effect, VerbKind};
use dsl::wording::and_more;
use engine::checkpoint::{CheckpointNotes, node_in_turn};
use engine::plan::{Plan, StepId, Undo};
use engine::problem::{Advice, Failure, FailureClass, Finding, RootCause};
use indexmap::IndexSet;
use runtime::action::Context;

use super::{Regression, WORKLOAD};
use crate::node_test::outcome;
use crate::verb::first_of;

/// How many regressions, steps or nodes a message names.
const MOST_NAMED: usize = 3;

const WAY_OUT: &str = "to continue without cluster checkpoints, add `checkpoints` to the `turn_off` setting";

pub(super) const NO_RETURN: &str = "evicted pods would not be rescheduled";

/// Returns the failure that pauses the run at a step.
pub(super) fn failure(
    cx: &Context,
    plan: &Plan,
    notes: &CheckpointNotes,
    step: Option<StepId>,
    regressions: Vec<Regression>,
) -> Failure {
    let mut cause = match regressions.first().map(|first| &first.fact) {
        Some((WORKLOAD, name)) if notes.addons.is_empty() => RootCause::workload(name),
        _ => RootCause::cluster(),
    };
    if !step.is_some_and(|step| can_undo_own_node(plan, notes, step)) {
        cause = cause.everywhere();
    }

    let mut findings = Vec::new();
    for Regression { finding, .. } in regressions {
        findings.push(Finding { text: outcome::shown(cx, &finding.text), ..finding });
    }
    let named = &findings[..findings.len().min(MOST_NAMED)];
    let mut problems = Vec::from_iter(named.iter().map(|finding| finding.text.as_str())).join("; ");
    if let Some(more) = and_more(findings.len(), MOST_NAMED) {
        problems += &format!("; {more}");
    }

    let mut hints = Vec::from_iter(named.iter().map(|finding| finding.hint.clone()));
    if let Some(addon) = notes.addons.last().filter(|_| !notes.inherited) {
        let addon = plan.step(*addon).short_text();
        hints.insert(0, format!("`{addon}` is the likely cause: undo it first, then fix it").into());
    } else if notes.unchecked.iter().any(|id| plan.step(*id).kind == VerbKind::Object) {
        hints.push("if the new manifest or chart is the cause, apply the previous one".into());
    }

    let failure = Failure::last(format!("the cluster regressed {}: {problems}", when(plan, notes, step)));
    Failure { findings, pauses: true, is_regression: true, ..failure.with_hint(Advice::join(&hints)) }
        .blaming(cause.lasting())
}

/// Returns the failure of an undo that has not ended a regression.
pub(super) fn despite_undo(regression: &Failure) -> Failure {
    let problems = Vec::from_iter(regression.findings.iter().map(|finding| finding.text.clone()));
    let hints = regression.findings.iter().take(MOST_NAMED).map(|finding| &finding.hint);
    let problems = first_of(&problems, MOST_NAMED);
    Failure::last(format!("its objects are restored, but the cluster has not recovered: {problems}"))
        .with_hint(Advice::join(hints))
        .blaming(RootCause::cluster().lasting())
}

/// Returns whether a rollback of the step's node would undo all changes since the last checkpoint.
fn can_undo_own_node(plan: &Plan, notes: &CheckpointNotes, step: StepId) -> bool {
    let is_undone = |id: &StepId| {
        node_in_turn(plan, *id) == node_in_turn(plan, step) && !matches!(plan.step(*id).undo, Undo::OneWay(_))
    };
    !notes.unchecked.is_empty() && notes.unchecked.iter().all(is_undone)
}

/// Names the changes since the last checkpoint that has passed.
fn when(plan: &Plan, notes: &CheckpointNotes, step: Option<StepId>) -> String {
    if notes.inherited {
        return "during an earlier run".to_string();
    }
    if notes.unchecked.is_empty() {
        let is_soak = step.is_some_and(|step| plan.step(step).kind == VerbKind::Soak);
        return if is_soak { "during the soak" } else { "during this run, since its last checkpoint" }
            .to_string();
    }

    // Drains and installations are rarely the cause if something has also restarted.
    let takes_effect = |id: &StepId| {
        let step = plan.step(*id);
        !step.prepares
            && (step.effect != Effect::ChangesNode || step.is_custom() || step.kind == VerbKind::Restart)
    };
    let mut changes = Vec::from_iter(notes.unchecked.iter().copied().filter(takes_effect));
    if changes.is_empty() {
        changes.extend(&notes.unchecked);
    }

    let steps: IndexSet<String> =
        changes.iter().map(|id| format!("`{}`", plan.step(*id).short_text())).collect();
    let nodes: IndexSet<String> =
        changes.iter().filter_map(|id| node_in_turn(plan, *id)).map(String::from).collect();
    let mut text = format!("during this run, after {}", first_of(&Vec::from_iter(steps), MOST_NAMED));
    if !nodes.is_empty() {
        text += &format!(" on {}", first_of(&Vec::from_iter(nodes), MOST_NAMED));
    }
    text
}

/// Returns the failure of a drain in a cluster whose scheduler was already broken before the run.
pub(super) fn without_scheduler(finding: Finding) -> Failure {
    let failure = Failure::of(vec![Finding { text: format!("{NO_RETURN}: {}", finding.text), ..finding }]);
    Failure { pauses: true, ..failure }.blaming(RootCause::cluster().lasting().everywhere())
}

/// Returns the failure of a first change for which kup could not take the baseline.
pub(super) fn without_baseline(failure: Failure) -> Failure {
    explained("cannot take the cluster baseline", failure)
}

/// Returns the failure of a checkpoint whose facts have stayed unknown.
pub(super) fn without_answer(failure: Failure) -> Failure {
    let failure = explained("cannot compare the cluster with its baseline", failure);
    Failure { class: FailureClass::Final, pauses: true, ..failure }
}

fn explained(what: &str, failure: Failure) -> Failure {
    let message = format!("{what}: {}", failure.message);
    let hint = Advice::join([&failure.hint, &Advice::from(WAY_OUT)]);
    Failure { message, hint, ..failure }.blaming(RootCause::cluster())
}
