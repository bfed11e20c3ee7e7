//! The order of the steps in all schedules of a plan, and the decisions of each `when`.
//!
//! One step comes before another in every schedule if it does so in two extreme ones: in the first, the branches of
//! each `parallel` run in the order of the text, and in the second in reverse order. So two numbers for each step
//! answer the question, and no pair of steps needs a search of the graph.

use std::cell::OnceCell;
use std::ops::Range;

use super::conditions::{ConditionDecision, Conditions};
use crate::plan::{Plan, ScopeId, ScopeKind, StepId};

/// The maximum number of open decisions that [`StepOrder::always`] tries with both values.
const MOST_DECISIONS: usize = 8;

pub(super) struct StepOrder<'p> {
    plan: &'p Plan,
    /// Computed on demand, because many plans need no order.
    places: OnceCell<StepPositions>,
}

struct StepPositions {
    steps: Vec<StepPosition>,
    /// The decisions with which the steps of each scope run. `None` if they never run.
    decisions: Vec<Option<Vec<ConditionDecision>>>,
    conditions: Conditions,
}

/// The position of a step. The id of a step is its index in the order of the text.
struct StepPosition {
    stage: ScopeId,
    scope: ScopeId,
    /// The position if the branches of each `parallel` run in reverse order.
    reverse: u32,
    has_work: bool,
}

impl StepPositions {
    /// Finds the stage and the position of each step, and the decisions of `when` under which each scope runs.
    fn new(plan: &Plan) -> StepPositions {
        let mut conditions = Conditions::default();
        let mut stages: Vec<ScopeId> = Vec::with_capacity(plan.scopes.len());
        let mut decisions: Vec<Option<Vec<ConditionDecision>>> = Vec::with_capacity(plan.scopes.len());

        // A parent comes before its children.
        for (id, scope) in plan.scope_ids().zip(&plan.scopes) {
            let parent = scope.parent.map(|parent| parent.0 as usize);
            let is_stage = matches!(scope.kind, ScopeKind::Stage(_));
            let stage = match parent {
                Some(parent) if !is_stage => stages[parent],
                _ => id,
            };
            stages.push(stage);

            // A scope runs with the decisions of its parent, and a branch also with its own.
            let mut made: Option<Vec<ConditionDecision>> =
                parent.map_or(Some(Vec::new()), |p| decisions[p].clone());
            if let ScopeKind::When(branch) = &scope.kind {
                match branch.known() {
                    Some(true) => {}
                    Some(false) => made = None,
                    None => {
                        let decision = conditions.of(branch);
                        made = made.and_then(|made| conditions.add(made, decision));
                    }
                }
            }
            decisions.push(made);
        }

        // `reverse` then fills in the positions for the schedule in which each `parallel` runs backward.
        let mut steps: Vec<StepPosition> = Vec::with_capacity(plan.steps.len());
        for step in &plan.steps {
            let stage = stages[step.scope.0 as usize];
            steps.push(StepPosition {
                stage,
                scope: step.scope,
                reverse: 0,
                has_work: step.work.is_wanted(),
            });
        }
        reverse(plan, &mut steps);
        StepPositions { steps, decisions, conditions }
    }
}

impl<'p> StepOrder<'p> {
    pub(super) fn new(plan: &'p Plan) -> StepOrder<'p> {
        StepOrder { plan, places: OnceCell::new() }
    }

    fn places(&self) -> &StepPositions {
        self.places.get_or_init(|| StepPositions::new(self.plan))
    }

    /// Returns whether one step is completed before another one starts, in every schedule.
    pub(super) fn is_before(&self, a: StepId, b: StepId) -> bool {
        let steps = &self.places().steps;
        let (first, second) = (&steps[a.0 as usize], &steps[b.0 as usize]);
        if first.stage == second.stage {
            return a < b && first.reverse < second.reverse;
        }
        self.plan.is_stage_before(first.stage, second.stage)
    }

    /// Returns the decisions with which all these steps run, or `None` if no schedule contains all of them.
    pub(super) fn decisions(
        &self,
        steps: impl IntoIterator<Item = StepId>,
    ) -> Option<Vec<ConditionDecision>> {
        let mut all = Vec::new();
        for id in steps {
            for decision in self.of(id)? {
                all = self.places().conditions.add(all, *decision)?;
            }
        }
        Some(all)
    }

    /// Returns whether a step has work, or `None` if this depends on other decisions.
    pub(super) fn runs(&self, id: StepId, made: &[ConditionDecision]) -> Option<bool> {
        let StepPositions { steps, conditions, .. } = self.places();
        let Some(needed) = self.of(id).filter(|_| steps[id.0 as usize].has_work) else { return Some(false) };
        let mut is_certain = true;
        for (when, is) in needed {
            match conditions.value(*when, made) {
                Some(value) if value == *is => {}
                Some(_) => return Some(false),
                None => is_certain = false,
            }
        }
        is_certain.then_some(true)
    }

    /// Returns whether a claim is true in every schedule with these decisions. `claim` must assume the worst about open
    /// decisions. If it is then false, the open decisions of `steps` are tried with both values.
    pub(super) fn always(
        &self,
        made: &[ConditionDecision],
        steps: impl FnOnce() -> Vec<StepId>,
        claim: &dyn Fn(&[ConditionDecision]) -> bool,
    ) -> bool {
        // In most plans, the claim is true and needs no list of steps.
        claim(made) || self.always_decided(made, &steps(), MOST_DECISIONS, claim)
    }

    /// Returns whether a claim is true with both values of each open decision of the steps. Tries at most `most` of them.
    fn always_decided(
        &self,
        made: &[ConditionDecision],
        steps: &[StepId],
        most: usize,
        claim: &dyn Fn(&[ConditionDecision]) -> bool,
    ) -> bool {
        let conditions = &self.places().conditions;
        let is_open = |when: &usize| conditions.value(*when, made).is_none();
        let mut open = steps.iter().filter_map(|id| self.of(*id)).flatten().map(|(when, _)| *when);
        let Some(when) = open.find(is_open).filter(|_| most > 0) else { return false };
        [true, false].into_iter().all(|is| {
            // No schedule has decisions that contradict one another.
            let more = conditions.add(made.to_vec(), (when, is));
            more.is_none_or(|more| claim(&more) || self.always_decided(&more, steps, most - 1, claim))
        })
    }

    fn of(&self, id: StepId) -> Option<&Vec<ConditionDecision>> {
        let StepPositions { steps, decisions, .. } = self.places();
        decisions[steps[id.0 as usize].scope.0 as usize].as_ref()
    }
}

/// The steps in a scope. They follow one another in the order of the text, and also in reverse order.
#[derive(Clone, Copy)]
struct StepRange {
    /// The ids of the steps, `first..end`.
    first: u32,
    end: u32,
    /// The position of the block in reverse order.
    reverse: u32,
    /// `None` if the children keep their order. Otherwise the end of the canaries, which come before all other children.
    canaries: Option<u32>,
}

impl StepRange {
    /// Returns the position of a child with the steps `first..end` in reverse order.
    fn position(&self, first: u32, end: u32) -> u32 {
        let steps_before = match self.canaries {
            None => first - self.first,
            Some(canaries) if end <= canaries => canaries - end,
            Some(canaries) => (canaries - self.first) + (self.end - end),
        };
        self.reverse + steps_before
    }
}

/// Computes the position of each step if the branches of each `parallel` run in reverse order.
fn reverse(plan: &Plan, steps: &mut [StepPosition]) {
    let block =
        |steps: Range<u32>| StepRange { first: steps.start, end: steps.end, reverse: 0, canaries: None };
    let mut blocks: Vec<StepRange> = plan.step_ranges().into_iter().map(block).collect();
    for (i, scope) in plan.scopes.iter().enumerate() {
        let StepRange { first, end, .. } = blocks[i];
        if end == 0 {
            continue; // an empty scope
        }
        blocks[i].reverse = scope.parent.map_or(0, |parent| blocks[parent.0 as usize].position(first, end));
        let ends = scope.kind.canaries().iter().map(|lane| blocks[lane.0 as usize].end);
        blocks[i].canaries = (!scope.kind.keeps_order()).then(|| ends.fold(first, u32::max));
    }
    for (id, step) in (0..).zip(steps) {
        step.reverse = blocks[step.scope.0 as usize].position(id, id + 1);
    }
}
