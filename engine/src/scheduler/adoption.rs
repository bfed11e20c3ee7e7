//! Decides when a change stops being pending, and which changes of unfinished runs an undo also reverts.

use std::collections::BTreeSet;

use dsl::program::{Kind, Role};

use super::{Call, Operation, Scheduler, StepState};
use crate::check::{UnfinishedChange, is_pending};
use crate::plan::{ScopeId, StepId};
use crate::problem::Failure;

/// A change that this run has taken over from an unfinished one.
#[derive(Clone, Debug, PartialEq)]
pub struct Adopted {
    /// The step that has adopted the change.
    pub step: StepId,
    /// That step's call, with the key from the unfinished run.
    pub call: Call,
    /// The record of the change.
    pub change: UnfinishedChange,
    /// A restart that this run has not reached, although the unfinished run may have.
    pub missed_restart: Option<StepId>,
}

impl Scheduler {
    /// Returns when a change stopped being pending. It stays pending if a person has skipped a change that depends on it.
    pub fn settled_at(&self, source: StepId) -> Option<u64> {
        let trigger = self.plan.trigger(source)?;
        let steps = [&source].into_iter().chain(&trigger.dependents).chain(&trigger.checks);
        for id in steps.clone().rev() {
            let lane = self.state.scope(self.settling_scope(*id));
            if !lane.closed || lane.failed || lane.left_out {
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

    /// Returns the adopted changes to revert after a step's own undo, newest first.
    pub(super) fn adopted_undos(
        &self,
        id: StepId,
        is_line: &dyn Fn(&str, &str) -> bool,
    ) -> Result<Vec<Adopted>, Failure> {
        let state = &self.state;
        let record = state.step(id);

        // No restart follows the undo of a failed attempt, so it leaves earlier changes pending.
        let rolls_back =
            state.rollback_started || state.node_rollback.is_some() || state.step_rollback.is_some();
        if !rolls_back && !record.undo_state.as_ref().is_some_and(is_pending) {
            return Ok(Vec::new());
        }

        // Each backup holds the whole file, so all edits by this run must be undone before the older ones.
        let editors = self.editors_of_file(id);
        let awaits_undo =
            |step: StepId| state.step(step).state == StepState::Done && state.step(step).changed;
        if editors.iter().any(|step| *step != id && awaits_undo(*step)) {
            return Ok(Vec::new());
        }

        let mut all = Vec::new();
        for step in editors {
            for change in &state.step(step).adopted {
                let call = Call {
                    key: change.key.clone(),
                    again: record.again,
                    repairs_node: state.node_rollback.is_some(),
                    ..self.calls(&Operation::Probe(step, 0), is_line)?.remove(0)
                };
                let missed_restart = self.missed_restart(step);
                all.push(Adopted { step, call, change: change.clone(), missed_restart });
            }
        }
        // The ID of a run begins with its start time.
        all.sort_by_key(|adopted| (adopted.change.run.clone(), adopted.change.position));
        all.reverse();
        Ok(all)
    }

    /// Returns a step, and the others in its lane that edit the same file.
    fn editors_of_file(&self, id: StepId) -> Vec<StepId> {
        let step = self.plan.step(id);
        let Some(path) = step.text_arg(Role::File) else { return vec![id] };
        let is_editor = |other: &StepId| {
            let other = self.plan.step(*other);
            other.node == step.node && other.undo == step.undo && other.text_arg(Role::File) == Some(path)
        };
        self.plan.steps_beside(id).filter(is_editor).collect()
    }

    fn missed_restart(&self, source: StepId) -> Option<StepId> {
        let is_later_restart = |id: &StepId| *id > source && self.plan.step(*id).kind == Kind::Restart;
        let restarts = self.plan.steps_beside(source).filter(is_later_restart);
        let dependents = self.plan.trigger(source)?.dependents.iter().copied();
        let commands =
            dependents.filter(|id| matches!(self.plan.step(*id).kind, Kind::Restart | Kind::Command));
        restarts.chain(commands).find(|id| self.state.step(*id).state == StepState::Waiting)
    }
}
