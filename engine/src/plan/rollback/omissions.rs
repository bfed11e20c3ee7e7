//! The steps that a rollback neither undoes nor repeats, and how an author can change that.

use std::collections::{BTreeSet, HashMap};

use dsl::law::Law;
use dsl::program::VerbKind;

use super::waits::is_users_check;
use super::{RollbackPlanner, RollbackStep, StepsToUndo};
use crate::plan::triggers::results;
use crate::plan::undo::does_the_same;
use crate::plan::{Step, StepId, Undo};

/// Why a rollback omits a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Omission {
    /// The playbook says that it needs no undo.
    Allowed,
    /// The command has no undo, and follows a change that it may apply.
    MayApplyChange,
    /// The undo needs the step's own result, but the step has ended without one.
    NoResult,
    /// The wait may be unable to pass without the change.
    MayExpectChange,
    /// The script waits or stops, but also sends POST requests.
    MayNotify,
    /// The wait follows a change that belongs to no node.
    OutsideLanes,
    /// The wait is about a state that only the run has.
    ChecksRun,
    /// The wait is about all workers, and the others are not rolled back yet.
    ChecksCluster,
    /// The wait has passed on no node, so it may be wrong.
    NeverPassed,
    /// The run or a user has skipped the wait, or its node is gone. A rollback does not list it.
    Skipped,
}

impl Omission {
    /// Returns the reason as a clause.
    pub fn reason(self) -> &'static str {
        match self {
            Omission::Allowed => "it has `allow no-undo`",
            Omission::MayApplyChange => "kup cannot tell whether it is safe to run again",
            Omission::NoResult => "it returned no result for its undo",
            Omission::MayExpectChange => "kup cannot tell whether it checks health or the change itself",
            Omission::MayNotify => "it sends a POST request, so it may be a notification",
            Omission::OutsideLanes => "it belongs to no node, so only its own `undo` would repeat it",
            Omission::ChecksRun => "it checks the change itself",
            Omission::ChecksCluster => "it checks the whole cluster",
            Omission::NeverPassed => "it never passed in the run",
            Omission::Skipped => "it was skipped",
        }
    }

    /// Returns what to write in the playbook, if kup could not decide.
    pub fn fix(self, step: &Step) -> Option<String> {
        let undo = format!("`undo {{ {} ... }}` with the same arguments", step.action);
        if self == Omission::MayApplyChange {
            return Some(format!("if it loads an earlier change, replace `allow no-undo` with {undo}"));
        }
        matches!(self, Omission::MayExpectChange | Omission::MayNotify)
            .then(|| format!("to repeat it, add {undo}; otherwise add `allow no-undo \"reason\"`"))
    }

    /// Returns the warning of a rollback, if kup could not decide.
    pub(crate) fn warning(self, step: &Step) -> Option<String> {
        let text = step.short_text();
        if self == Omission::NoResult {
            let undo = step.undo.steps().iter().skip(step.restoring_steps()).map(|undo| undo.text.as_str());
            let undo = Vec::from_iter(undo).join("`, `");
            return Some(format!(
                "`{text}` returned no result, so kup omits `{undo}`; check whether it left a change"
            ));
        }
        if self == Omission::MayApplyChange {
            return Some(format!(
                "`{text}` has no undo; if it loads a restored file, run it again after the rollback"
            ));
        }
        matches!(self, Omission::MayExpectChange | Omission::MayNotify)
            .then(|| format!("the rollback omits `{text}`; if it checks health, run it manually"))
    }
}

impl RollbackPlanner<'_> {
    /// Returns the user's waits that directly follow an undone change without a node. No round has considered them.
    pub(super) fn omitted_waits(&self, undos: &StepsToUndo) -> Vec<RollbackStep> {
        let plan = self.plan;
        let mut omitted = Vec::new();
        for id in BTreeSet::from_iter(undos.open.iter().copied().filter(|id| plan.owner(*id).is_none())) {
            if !plan.needs_replay(id) || !plan.step(id).undo_after.is_empty() {
                continue;
            }
            let later = plan.steps_beside(id).filter(|later| *later > id);
            for wait in later.take_while(|later| !plan.step(*later).can_change()) {
                let step = plan.step(wait);
                let is_open = step.is_wait() && is_users_check(step) && !plan.repeated_waits.contains(&wait);
                if is_open && plan.owner(wait).is_none() && self.progress.of_step(wait).has_passed {
                    omitted.push(RollbackStep::Omit(wait, Omission::OutsideLanes));
                }
            }
        }
        omitted
    }

    /// Returns the commands without an undo that have run.
    pub(super) fn omitted_commands(&self, undos: &StepsToUndo) -> Vec<RollbackStep> {
        let plan = self.plan;
        let mut earlier: HashMap<Option<&str>, Vec<StepId>> = HashMap::new();
        let mut omitted = Vec::new();
        for id in self.covered() {
            let step = plan.step(id);
            let progress = self.progress.of_step(id);
            if progress.lacks_result && !progress.is_undone {
                omitted.push(RollbackStep::Omit(id, Omission::NoResult));
            }
            if undos.open.contains(&id) || progress.is_undone {
                earlier.entry(plan.owner(id)).or_default().push(id);
                continue;
            }
            let has_no_undo = step.kind == VerbKind::Command && step.undo == Undo::Nothing;
            if !has_no_undo || !step.allows(Law::UndoOrSaySo) || !progress.has_found_work {
                continue;
            }

            let related: Vec<StepId> = match plan.owner(id) {
                Some(node) if plan.outer_lane(step.scope).is_some() => {
                    [earlier.get(&Some(node)), earlier.get(&None)]
                        .into_iter()
                        .flatten()
                        .flatten()
                        .copied()
                        .collect()
                }
                _ => earlier.values().flatten().copied().collect(),
            };
            // The playbook may run the same command in the undo of an earlier step.
            if related
                .iter()
                .flat_map(|other| plan.step(*other).undo.steps())
                .any(|undo| does_the_same(undo, step))
            {
                continue;
            }

            let mut conditions = plan.whens(step.scope).flat_map(|(_, branch)| results(&branch.cond));
            let is_handler = conditions.any(|(source, _)| undos.open.contains(&source));
            let may_apply = self.analysis.commands.may_reload.contains(&id)
                && !plan.takes_out(id)
                && !plan.brings_back(id)
                && (related.iter().any(|other| plan.needs_replay(*other)) || is_handler);
            omitted.push(RollbackStep::Omit(
                id,
                if may_apply { Omission::MayApplyChange } else { Omission::Allowed },
            ));
        }
        omitted
    }
}
