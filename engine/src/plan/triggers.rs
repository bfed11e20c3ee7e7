//! The changes that stay pending until their lane has succeeded, and the steps that they trigger through `NAME.changed`.

use dsl::program::{ArgumentRole, Expr, ExprKind, VariableRead};
use dsl::value::Value;
use serde::{Deserialize, Serialize};

use super::undo::saved_paths;
use super::{Plan, Step, StepId, Undo, UndoStep};
use crate::check::UnfinishedChange;
use crate::hash::Sha256;

/// A step whose change is pending until its lane, and those of the steps that depend on it, have succeeded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trigger {
    /// The step that makes the change.
    pub source: StepId,
    /// Identifies the change across runs. Unlike the step's key, it survives most corrections of the playbook.
    pub name: String,
    /// The steps that depend on the change, and can change something themselves.
    pub dependents: Vec<StepId>,
    /// The read-only steps that depend on the change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checks: Vec<StepId>,
    /// The restarts in later stages that apply the change, if its own lane has none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub later_restarts: Vec<StepId>,
}

impl Trigger {
    /// Returns the name of the change's record.
    pub fn record(&self) -> String {
        short_hash(&self.name)
    }
}

impl Step {
    /// Returns the steps of the `undo` block that the playbook has written, without the one that restores kept files.
    pub fn written_undos(&self) -> impl Iterator<Item = &UndoStep> {
        let kept = self.arg(ArgumentRole::KeptFiles);
        self.undo.steps().iter().filter(move |undo| kept.is_none() || undo.args.values().next() != kept)
    }

    /// Returns the files, directories and patterns that the step's undo restores on its node.
    pub fn restored_paths(&self) -> Vec<&str> {
        if self.node.is_none() {
            return Vec::new();
        }
        if let Some(Value::List(kept)) = self.arg(ArgumentRole::KeptFiles) {
            return kept.iter().filter_map(|path| path.as_text()).collect();
        }
        Vec::from_iter(self.written_file().filter(|_| self.undo == Undo::Itself))
    }
}

impl Plan {
    /// Returns the changes that the run can reach.
    pub fn reachable_triggers(&self) -> impl Iterator<Item = &Trigger> {
        self.triggers.iter().filter(|trigger| {
            self.whens(self.step(trigger.source).scope).all(|(_, branch)| branch.known() != Some(false))
        })
    }

    /// Returns those of them that change a node.
    pub fn triggers_on(&self, node: &str) -> Vec<&Trigger> {
        self.reachable_triggers()
            .filter(|trigger| self.step(trigger.source).node.as_deref() == Some(node))
            .collect()
    }

    /// Returns the step that adopts a record by path, because the playbook no longer has the step that wrote it.
    pub fn adopter(&self, node: &str, record: &[UnfinishedChange]) -> Option<StepId> {
        let paths: Vec<&String> = record.iter().flat_map(|change| &change.paths).collect();
        let mut candidates = self.triggers_on(node);
        candidates.retain(|trigger| {
            let step = self.step(trigger.source);
            let overlaps = |own: &str| paths.iter().any(|path| includes(own, path) || includes(path, own));
            // A rollback must not run the `undo` block of a command that no run has executed.
            let may_undo_too_much = step.has_guard() && step.undo.steps().len() > 1;
            !may_undo_too_much && step.restored_paths().into_iter().any(overlaps)
        });

        // Prefer a step that always runs, and that triggers the checks and the restart.
        let best = candidates.into_iter().min_by_key(|trigger| {
            let scope = self.step(trigger.source).scope;
            let is_conditional = self.whens(scope).any(|(_, branch)| branch.known().is_none());
            (is_conditional, trigger.checks.is_empty(), trigger.dependents.is_empty())
        });
        Some(best?.source)
    }

    /// Returns the changes in the lane of a restart or handler that it applies, and that can be pending.
    pub fn applied_triggers(&self, restart: StepId) -> Vec<StepId> {
        let changes = &self.step(restart).undo_after;
        if changes.is_empty() {
            return Vec::new();
        }
        self.steps_beside(restart).filter(|id| self.trigger(*id).is_some() && changes.contains(id)).collect()
    }

    /// Returns those of them whose records name the restart. With a `when`, its own triggers are enough. Otherwise each handler
    /// of a long lane would rewrite all earlier records.
    pub fn recording_triggers(&self, restart: StepId) -> Vec<StepId> {
        let all = self.applied_triggers(restart);
        let mut own = all.clone();
        own.retain(|id| self.trigger(*id).is_some_and(|trigger| trigger.dependents.contains(&restart)));
        if own.is_empty() { all } else { own }
    }

    /// Identifies a restart across runs, without revealing its command.
    pub fn restart_name(&self, restart: StepId) -> String {
        short_hash(&self.step(restart).text)
    }

    /// Returns a step, and those in any stage that share a file or a field with it, directly or through each other.
    pub(crate) fn editors(&self, id: StepId) -> Vec<StepId> {
        let mut editors = vec![id];
        let mut next = 0;
        while let Some(editor) = editors.get(next).copied() {
            next += 1;
            for other in self.ids() {
                if self.restore_same_target(editor, other) && !editors.contains(&other) {
                    editors.push(other);
                }
            }
        }
        editors
    }

    fn restore_same_target(&self, first: StepId, second: StepId) -> bool {
        let a = self.step(first);
        let b = self.step(second);
        if a.node != b.node || !restores_by_itself(a) || !restores_by_itself(b) {
            return false;
        }
        if a.arg(ArgumentRole::Key).is_some() {
            return a.action == b.action
                && a.arg(ArgumentRole::Key) == b.arg(ArgumentRole::Key)
                && a.named_object() == b.named_object()
                && self.subject(first) == self.subject(second);
        }

        // Only `keeps` can name a directory or a pattern.
        let covers = |step: &Step, path: &str| match step.written_file() {
            Some(file) => file == path,
            None => saved_paths(step).iter().any(|kept| path.starts_with(*kept)),
        };
        saved_paths(a).into_iter().any(|path| covers(b, path))
            || saved_paths(b).into_iter().any(|path| covers(a, path))
    }

    /// Returns the trigger of which a step is the source.
    pub fn trigger(&self, source: StepId) -> Option<&Trigger> {
        let index = self.triggers.binary_search_by_key(&source, |trigger| trigger.source).ok()?;
        Some(&self.triggers[index])
    }
}

/// Returns the steps whose results an expression reads.
pub(super) fn results(expr: &Expr) -> Vec<(StepId, VariableRead)> {
    let mut results = Vec::new();
    for (variable, read) in expr.variables() {
        if let ExprKind::Result(step, _) = variable {
            results.push((StepId(*step), read));
        }
    }
    results
}

/// Returns whether the undo of a step restores a saved state, and needs no results of the run.
fn restores_by_itself(step: &Step) -> bool {
    if let Undo::Steps(steps) = &step.undo {
        return step.arg(ArgumentRole::KeptFiles).is_some() && steps.iter().all(|undo| undo.later.is_empty());
    }
    step.undo == Undo::Itself
}

/// Returns whether a file, directory or pattern includes a path. Only the literal start and end of a pattern are compared.
fn includes(outer: &str, path: &str) -> bool {
    if let Some((start, rest)) = outer.split_once(['*', '?', '[']) {
        return path.starts_with(start)
            && path.ends_with(rest.rsplit(['*', '?', ']']).next().unwrap_or(rest));
    }
    path.strip_prefix(outer.trim_end_matches('/'))
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn short_hash(text: &str) -> String {
    let mut hash = Sha256::default();
    hash.update(text.as_bytes());
    format!("{:.12}", hash.hex())
}
