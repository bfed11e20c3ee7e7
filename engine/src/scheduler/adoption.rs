//! Decides when a change stops being pending, and which changes of unfinished runs an undo also reverts.

use std::collections::BTreeSet;

use dsl::program::VerbKind;

use super::state::RunState;
use super::{ActionCall, Operation, Scheduler, StepState};
use crate::check::{UnfinishedChange, is_pending};
use crate::claim::ClaimName;
use crate::law;
use crate::plan::{Plan, ScopeId, StepId};
use crate::problem::Failure;

/// A change that this run has taken over from an unfinished one.
#[derive(Clone, Debug, PartialEq)]
pub struct AdoptedChange {
    /// The step that has adopted the change.
    pub step: StepId,
    /// That step's call.
    pub call: ActionCall,
    /// The record of the change.
    pub change: UnfinishedChange,
    /// Names a step that the user may have to repeat after the undo.
    pub warning: Option<String>,
}

/// The changes of unfinished runs that an undo also reverts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AdoptedUndos {
    /// The changes that this run has adopted.
    pub changes: Vec<AdoptedChange>,
    /// Other steps for the same file or field. An unfinished run may have reached them, although this one has not.
    pub other_editors: Vec<(StepId, ActionCall)>,
}

impl Scheduler {
    /// Returns when a change stopped being pending. It stays pending if a person has skipped a change that depends on it.
    pub fn settled_at(&self, source: StepId) -> Option<u64> {
        let trigger = self.plan.trigger(source)?;
        let steps = [&source].into_iter().chain(&trigger.dependents).chain(&trigger.checks);
        let steps = steps.chain(&trigger.later_restarts);
        for id in steps.clone().rev() {
            let lane = self.state.scope(self.settling_scope(*id));
            if !lane.closed || lane.failed || lane.excluded {
                return None;
            }
        }
        for id in &trigger.dependents {
            let record = self.state.step(*id);
            let is_needless = record.state == StepState::Skipped && record.skipped_by.is_none();
            if record.state != StepState::Done && !is_needless {
                return None;
            }
        }

        let mut seen = BTreeSet::new();
        let mut last = None;
        for id in steps {
            if seen.insert(self.plan.lane_or_stage(*id)) {
                let ends = self.plan.steps_beside(*id).filter_map(|step| self.state.step(step).ended_at);
                last = last.max(ends.max());
            }
        }
        Some(last.unwrap_or_default())
    }

    /// Returns the lane of a step, or else its stage.
    fn settling_scope(&self, id: StepId) -> ScopeId {
        let scope = self.plan.step(id).scope;
        let lane = self.plan.outer_lane(scope).or_else(|| self.plan.lane_of(scope));
        lane.unwrap_or_else(|| self.plan.lane_or_stage(id))
    }

    /// Returns the adopted changes to revert after a step's own undo. Each backup holds the whole file, so a change is reverted
    /// together with the last step that covers it.
    pub(super) fn adopted_undos(
        &self,
        id: StepId,
        is_line: &dyn Fn(&str, &str) -> bool,
    ) -> Result<AdoptedUndos, Failure> {
        let state = &self.state;
        let mut undos = AdoptedUndos::default();

        // No restart follows the undo of a failed attempt, so it leaves earlier changes pending.
        let rolls_back = state.is_in_rollback() || state.step_rollback.is_some();
        let has_adopted =
            self.plan.triggers.iter().any(|trigger| !state.step(trigger.source).adopted.is_empty());
        if !has_adopted || (!rolls_back && self.has_own_change(id)) {
            return Ok(undos);
        }

        let mut editors = self.plan.editors(id);
        editors.retain(|step| *step == id || state.step(*step).skipped_by.is_none());
        let (mut open, finished): (Vec<StepId>, Vec<StepId>) =
            editors.into_iter().partition(|step| *step != id && self.can_undo(*step));

        // The rollback of one lane cannot wait for other stages, unless they have overwritten the change anyway.
        let is_overwritten = self.has_own_change(id) && self.plan.step(id).kind != VerbKind::Command;
        if !state.rollback_started && !is_overwritten {
            open.retain(|step| self.plan.lane_or_stage(*step) == self.plan.lane_or_stage(id));
        }

        let call_of = |step: StepId| -> Result<ActionCall, Failure> {
            let call = self.calls(&Operation::Probe(step, 0), is_line)?.remove(0);
            Ok(ActionCall {
                again: state.step(id).again,
                repairs_node: state.node_rollback.is_some(),
                ..call
            })
        };
        for step in finished {
            for change in &state.step(step).adopted {
                let is_due = step == id || self.covers_change(id, change);
                if is_due && !open.iter().any(|other| self.covers_change(*other, change)) {
                    let warning = self.warning_after_undo(step, id, &change.run);
                    undos.changes.push(AdoptedChange {
                        step,
                        call: call_of(step)?,
                        change: change.clone(),
                        warning,
                    });
                }
            }

            // An `undo` block would not run, and a step that the run has not reached may lack its arguments.
            if step != id
                && self.plan.step(step).undo.steps().len() <= 1
                && let Ok(call) = call_of(step)
            {
                undos.other_editors.push((step, call));
            }
        }
        Ok(undos)
    }

    fn has_own_change(&self, id: StepId) -> bool {
        !self.state.step(id).undo_state.as_ref().is_some_and(is_pending)
    }

    /// Returns whether a step has made or adopted a newer change.
    fn covers_change(&self, id: StepId, change: &UnfinishedChange) -> bool {
        self.has_own_change(id)
            || self.state.step(id).adopted.iter().any(|other| other.order() > change.order())
    }

    /// Returns a warning if the rollback may not apply the undo of a change that `source` has adopted. It is part of `undone`.
    fn warning_after_undo(&self, source: StepId, undone: StepId, run: &str) -> Option<String> {
        let plan = &self.plan;
        if let Some(restart) = self.missed_restart(source) {
            let restart = plan.step(restart).short_text();
            return Some(format!(
                "this run did not reach `{restart}`; if run {run} did, repeat it after the rollback"
            ));
        }

        let was_early = |id: &StepId| {
            let step = plan.step(*id);
            let applies =
                if *id == source { step.undo.steps().len() > 1 } else { step.undo_after.contains(&source) };
            applies && self.state.step(*id).state == StepState::Undone && !step.undo_after.contains(&undone)
        };
        let early = plan.step(plan.steps_beside(source).find(was_early)?).short_text();
        Some(format!(
            "`{early}` was undone before the change by run {run}; if its undo loads that change, repeat it"
        ))
    }

    /// Returns a restart that neither this run nor its rollback performs.
    fn missed_restart(&self, source: StepId) -> Option<StepId> {
        let is_later_restart = |id: &StepId| {
            let step = self.plan.step(*id);
            (*id > source && step.kind == VerbKind::Restart) || step.undo_after.contains(&source)
        };
        let restarts = self.plan.steps_beside(source).filter(is_later_restart);
        let trigger = self.plan.trigger(source)?;
        let restarts = restarts.chain(trigger.later_restarts.iter().copied());
        let dependents = trigger.dependents.iter().copied();
        let commands =
            dependents.filter(|id| matches!(self.plan.step(*id).kind, VerbKind::Restart | VerbKind::Command));
        restarts
            .chain(commands)
            .find(|id| self.state.step(*id).state == StepState::Waiting && !self.can_undo(*id))
    }
}

impl RunState {
    /// Returns whether only an unfinished run has reached a restart or handler, and a rollback must repeat or undo it.
    pub(super) fn is_adopted_restart(&self, plan: &Plan, id: StepId) -> bool {
        let record = self.step(id);
        let needs_results = plan.step(id).undo.steps().iter().any(|undo| !undo.later.is_empty());
        if record.state != StepState::Waiting || record.passed || record.skipped_by.is_some() || needs_results
        {
            return false;
        }

        let was_applied = |source: &StepId| {
            let source = self.step(*source);
            source.passed
                && source.adopted.iter().any(|change| change.restarts.contains(&plan.restart_name(id)))
        };
        let Some(source) = plan.applied_triggers(id).into_iter().find(was_applied) else { return false };

        // The rollback can make up for a drain. Any other missing step may be what makes the restart safe.
        let drain = plan.drain_around(id).filter(|drain| {
            let step = plan.step(*drain);
            law::is_repeatable(step) && ClaimName::Drained.is_in(&step.ensures) && step.later.is_empty()
        });
        let editors = plan.editors(source);
        for other in plan.steps_beside(id).filter(|other| *other < id && Some(*other) != drain) {
            let is_change = plan.needs_replay(other) && plan.step(other).undo_after.is_empty();
            let is_needed = plan.takes_out(other) || (is_change && !editors.contains(&other));
            if is_needed && !self.step(other).passed {
                return false;
            }
        }
        true
    }
}
