//! Decides about attached steps during the run: whether a lane is a canary, whether a point only repeats an earlier one, and which pairs of `before` and `after` are unfinished.

use std::ops::Range;

use crate::plan::{AttachedBlock, ExpectedWork, Gate, ScopeId, StepId};
use crate::scheduler::{Scheduler, StepState};

impl Scheduler {
    /// Returns why a scope is skipped, if it is attached to a point that does not occur in this run.
    pub(super) fn why_no_point(&self, scope: ScopeId) -> Option<String> {
        let block = self.plan.attached_block(scope)?;
        if block.is_for_canary {
            return self.why_no_canary(block);
        }

        if self.plan.is_repeated_point(block, |id| self.is_part_of_run(id)) {
            return Some(format!("an earlier step already took {} out of service", block.subject));
        }
        None
    }

    /// Returns whether the plan wants a step, and neither a user nor a `when` has left it out.
    fn is_part_of_run(&self, id: StepId) -> bool {
        let step = self.plan.step(id);
        let is_excluded =
            self.state.step(id).skipped_by.is_some() || self.skipped_by_when(step.scope).is_some();
        step.work.is_wanted() && !is_excluded
    }

    /// Returns whether a person has answered the question of a step for the earlier preparation that it repeats.
    pub(super) fn repeats_approval(&self, gate: Gate) -> bool {
        let Gate::Step(id) = gate else { return false };
        let mut earlier = self.plan.earlier_preparations(id).into_iter().map(Gate::Step);
        earlier.any(|earlier| {
            self.state.approved.contains(&earlier)
                && self.approvals.get(&earlier) == self.approvals.get(&gate)
        })
    }

    /// Returns why the lane of a block is neither a canary, nor the first lane that its attachment matches.
    fn why_no_canary(&self, block: &AttachedBlock) -> Option<String> {
        let plan = &self.plan;
        let lane = plan.scope(block.scope).parent?;
        let each = plan.each_of(lane)?;
        let lanes = plan.lanes(each)?;
        let node = &block.subject;

        // While canaries are missing, only so many lanes are open.
        let group = lanes.pools.groups.iter().position(|group| group.canary_of == Some(block.attachment));
        let is_first = group.is_some_and(|group| self.succeeded_in_group(each, group) == 0);
        if self.state.scope(each).missing_canaries(lanes) == 0 && !is_first {
            return Some(format!("{node} is not a canary"));
        }
        let is_idle = block.is_after && block.before.is_none() && !self.state.scope(lane).changed;
        is_idle.then(|| format!("nothing changed on {node}, so it is not a canary"))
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
            is_in_block
                && matches!(step.work, ExpectedWork::Unused(_))
                && self.skipped_by_when(step.scope).is_some()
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
        let mut unfinished = Vec::new();
        for after in plan.attached.iter() {
            let Some(before) = after.before else { continue };
            if steps(before).any(|id| self.is_change_in_place(id))
                && steps(after.scope).any(|id| self.is_work_missing(id))
            {
                unfinished.push(after);
            }
        }
        unfinished
    }

    /// Returns the playbook's own temporary changes that are still in place, each with a step that would end it.
    pub fn switched_off(&self) -> Vec<(StepId, StepId)> {
        let mut open = Vec::new();
        if !self.plan.ids().any(|id| self.plan.step(id).is_custom() || self.plan.needs_replay(id)) {
            return open;
        }
        for (start, ends) in self.plan.temporary_changes() {
            if self.is_change_in_place(start) {
                open.extend(
                    ends.into_iter().filter(|end| self.is_work_missing(*end)).map(|end| (start, end)),
                );
            }
        }
        open
    }

    /// Returns whether a step has begun a change that was not undone.
    fn is_change_in_place(&self, id: StepId) -> bool {
        let record = self.state.step(id);
        self.plan.step(id).can_change() && record.undo_state.is_some() && record.state != StepState::Undone
    }

    /// Returns whether the plan wants a step that has not ended, or that a user has skipped.
    fn is_work_missing(&self, id: StepId) -> bool {
        let record = self.state.step(id);
        let has_ended = matches!(record.state, StepState::Done | StepState::Skipped);
        let is_excluded = record.state == StepState::Skipped && record.skipped_by.is_some();
        self.plan.step(id).work.is_wanted() && (!has_ended || is_excluded)
    }
}
