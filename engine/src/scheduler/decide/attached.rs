//! Decides about attached steps during the run: whether a lane is a canary, and which pairs of `before` and `after` are unfinished.

use std::ops::Range;

use crate::plan::{AttachedBlock, ScopeId, StepId, Work};
use crate::scheduler::{Scheduler, StepState};

impl Scheduler {
    /// Returns why a scope is skipped, if it is attached to the canary and its lane is none.
    pub(super) fn why_no_canary(&self, scope: ScopeId) -> Option<String> {
        let plan = &self.plan;
        let block = plan.attached_block(scope).filter(|block| block.is_for_canary)?;
        let lane = plan.scope(block.scope).parent?;
        let each = plan.each_of(lane)?;
        let node = &block.subject;
        // While canaries are missing, only so many lanes are open.
        if self.state.scope(each).missing_canaries(plan.lanes(each)?) == 0 {
            return Some(format!("{node} is not a canary"));
        }
        let is_idle = block.is_after && block.before.is_none() && !self.state.scope(lane).changed;
        is_idle.then(|| format!("nothing has changed on {node}, so it is not a canary"))
    }

    /// Returns a step that cannot run after its turn, although other steps of its attached block must: its `when` was decided
    /// without their results.
    pub(super) fn undecided_attached_step(&self, unplanned: &[StepId]) -> Option<StepId> {
        let plan = &self.plan;
        let late = unplanned.iter().filter(|id| self.state.step(**id).passed);
        let blocks: Vec<&AttachedBlock> =
            late.filter_map(|id| plan.attached_block(plan.step(*id).scope)).collect();
        if blocks.is_empty() {
            return None;
        }
        plan.ids().find(|id| {
            let step = plan.step(*id);
            let is_in_block = blocks.iter().any(|block| plan.is_in(step.scope, block.scope));
            is_in_block && matches!(step.work, Work::Unused(_)) && self.skipped_by_when(step.scope).is_some()
        })
    }

    /// Returns each `after` that has not run to its end, although a change of its `before` is in place.
    pub fn unfinished_pairs(&self) -> Vec<&AttachedBlock> {
        let plan = &self.plan;
        if plan.attached.is_empty() {
            return Vec::new();
        }
        let ranges = plan.step_ranges();
        let steps = |scope: ScopeId| Range::clone(&ranges[scope.0 as usize]).map(StepId);
        let is_in_place = |id: StepId| {
            let record = self.state.step(id);
            plan.step(id).can_change() && record.undo_state.is_some() && record.state != StepState::Undone
        };
        let is_missing = |id: StepId| {
            let record = self.state.step(id);
            let has_ended = matches!(record.state, StepState::Done | StepState::Skipped);
            let is_left_out = record.state == StepState::Skipped && record.skipped_by.is_some();
            plan.step(id).work.is_wanted() && (!has_ended || is_left_out)
        };
        let is_unfinished = |after: &&AttachedBlock| {
            after.before.is_some_and(|before| steps(before).any(is_in_place))
                && steps(after.scope).any(is_missing)
        };
        plan.attached.iter().filter(is_unfinished).collect()
    }
}
