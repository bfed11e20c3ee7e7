//! Decides which attached blocks run. The steps of the playbook decide this, and not the attached ones: a block runs if its point
//! has a change with work. So a second run of an upgrade takes no node out of a load balancer. If a point only reads, the changes of
//! the whole playbook decide. An `after` also runs if the cluster records that an earlier run has left it unfinished.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use dsl::program::VerbKind;

use super::ProbeResult;
use crate::check::Check;
use crate::plan::{AttachedBlock, Plan, StepId};

/// The attached blocks of a plan, with their steps.
pub(super) struct AttachedBlocks<'p> {
    plan: &'p Plan,
    /// The indexes of the steps of each block.
    steps: Vec<Range<usize>>,
    /// For each step, whether it is in one of the blocks.
    pub(super) is_attached: Vec<bool>,
    /// For each block, whether it is an `after` that an earlier run has left unfinished.
    is_unfinished: Vec<bool>,
}

impl<'p> AttachedBlocks<'p> {
    pub(super) fn of(plan: &'p Plan) -> AttachedBlocks<'p> {
        let ranges = if plan.attached.is_empty() { Vec::new() } else { plan.step_ranges() };
        let steps: Vec<Range<usize>> =
            plan.attached.iter().map(|block| indexes(&ranges[block.scope.0 as usize])).collect();
        let mut is_attached = vec![false; plan.steps.len()];
        steps.iter().for_each(|steps| is_attached[steps.clone()].fill(true));
        AttachedBlocks { plan, is_unfinished: vec![false; steps.len()], steps, is_attached }
    }

    /// Finds the unfinished blocks in the probes of their last steps.
    pub(super) fn note_unfinished(&mut self, probes: &[Option<&ProbeResult>]) {
        let has_record = |i: usize| {
            self.plan.steps[i].kind == VerbKind::AttachmentEnd
                && matches!(probes[i], Some(Ok(Check::Needs { .. })))
        };

        // Several points can have the same record, as in an upgrade over several versions. The last one that is certain to come
        // finishes it.
        let mut finished = HashSet::new();
        for (index, block) in self.plan.attached.iter().enumerate().rev() {
            let key = (block.attachment, &block.subject);
            if self.steps[index].clone().next_back().is_some_and(has_record) && !finished.contains(&key) {
                self.is_unfinished[index] = true;
                if self.plan.whens(block.scope).next().is_none() {
                    finished.insert(key);
                }
            }
        }
    }

    /// Returns each block with the indexes of its steps.
    pub(super) fn all(&self) -> impl Iterator<Item = (&'p AttachedBlock, Range<usize>)> {
        self.plan.attached.iter().zip(self.steps.iter().cloned())
    }

    /// Returns some marks without those of the attached steps.
    pub(super) fn without_attached(&self, marks: &[bool]) -> Vec<bool> {
        marks.iter().zip(&self.is_attached).map(|(mark, is_attached)| *mark && !is_attached).collect()
    }

    /// Returns the indexes of the steps of a point, without attached ones.
    pub(super) fn own_steps(&self, block: &AttachedBlock) -> impl Iterator<Item = usize> + Clone {
        indexes(&block.point).filter(|i| !self.is_attached[*i])
    }

    /// Returns whether the point of a block has a step that can change something.
    pub(super) fn can_change(&self, block: &AttachedBlock) -> bool {
        self.own_steps(block).any(|i| self.plan.steps[i].can_change())
    }

    /// Returns for each block whether it runs. `counts` marks the steps that can run, and `wanted` those with work.
    pub(super) fn needed(&self, counts: &[bool], wanted: &[bool]) -> Vec<bool> {
        let steps = &self.plan.steps;
        let has_work = |i: usize| steps[i].can_change() && wanted[i];
        let mut changes =
            (0..steps.len()).filter(|i| !self.is_attached[*i] && steps[*i].can_change()).peekable();
        let has_playbook_work = changes.peek().is_none() || changes.any(has_work);
        let is_needed = |block: &AttachedBlock| {
            let mut own = self.own_steps(block).peekable();
            match self.can_change(block) {
                true => own.any(has_work),
                false => has_playbook_work && (own.peek().is_none() || own.any(|i| counts[i])),
            }
        };
        let blocks = self.plan.attached.iter().zip(&self.is_unfinished);
        blocks
            .map(|(block, is_unfinished)| *is_unfinished || (!block.is_of_earlier_run && is_needed(block)))
            .collect()
    }

    /// Adds the blocks that run to the steps that count. An attached change can need a drain or a snapshot, which can be a point
    /// too. Returns the steps that count at the end.
    pub(super) fn settle(&self, counts: &[bool], wanted_of: impl Fn(&[bool]) -> Vec<bool>) -> Vec<bool> {
        let mut settled = self.without_attached(counts);
        while !self.steps.is_empty() {
            let before = settled.clone();
            let needed = self.needed(counts, &wanted_of(&settled));
            for (steps, _) in self.steps.iter().zip(needed).filter(|(_, is_needed)| *is_needed) {
                settled[steps.clone()].copy_from_slice(&counts[steps.clone()]);
            }
            if settled == before {
                break;
            }
        }
        settled
    }

    /// Returns the indexes of the steps that do not run if an earlier step takes their node out of service.
    pub(super) fn of_repeated_points(&self, wanted: &[bool]) -> Vec<usize> {
        let runs = |earlier: StepId| wanted[earlier.0 as usize];
        self.all()
            .filter(|(block, _)| self.plan.is_repeated_point(block, runs))
            .flat_map(|(_, steps)| steps)
            .collect()
    }

    /// Returns the steps for a canary whose lane comes after enough other lanes with work. They run only if one of those does not
    /// become a canary.
    pub(super) fn of_later_canaries(&self, wanted: &[bool]) -> Vec<StepId> {
        let plan = self.plan;
        let mut seen = HashMap::new();
        let mut later = Vec::new();
        for (block, steps) in
            self.all().filter(|(block, steps)| block.is_for_canary && wanted[steps.clone()].contains(&true))
        {
            let Some(each) = plan.scope(block.scope).parent.and_then(|lane| plan.each_of(lane)) else {
                continue;
            };
            let lanes: &mut usize = seen.entry((each, block.attachment, block.is_after)).or_default();
            *lanes += 1;
            if plan.lanes(each).is_some_and(|each| *lanes > each.canaries().len()) {
                later.extend(steps.map(|i| StepId(i as u32)));
            }
        }
        later
    }
}

/// Returns the indexes of some steps. The range of a scope without steps ends before its start.
fn indexes(ids: &Range<u32>) -> Range<usize> {
    ids.start.min(ids.end) as usize..ids.end as usize
}
