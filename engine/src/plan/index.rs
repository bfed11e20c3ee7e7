//! Answers the frequent questions about the structure of a complete plan from a cache, so that long playbooks stay fast.

use std::ops::Range;
use std::sync::OnceLock;

use fixedbitset::FixedBitSet;

use super::{Plan, ScopeId, StepId, service};

/// The answers so far. Most are by scope.
#[derive(Clone, Debug, Default)]
pub struct PlanIndex {
    /// Each set is computed on demand, because all of them can need much memory.
    stages_before: OnceLock<Vec<OnceLock<Box<FixedBitSet>>>>,
    steps: OnceLock<Vec<Range<u32>>>,
    /// By step.
    stages: OnceLock<Vec<Option<ScopeId>>>,
    cordon_steps: OnceLock<Vec<StepId>>,
}

impl Plan {
    /// Returns the steps within a scope, in order.
    pub(crate) fn steps_in(&self, scope: ScopeId) -> impl DoubleEndedIterator<Item = StepId> + use<> {
        self.range_of(scope).clone().map(StepId)
    }

    fn range_of(&self, scope: ScopeId) -> &Range<u32> {
        &self.index.steps.get_or_init(|| self.step_ranges())[scope.0 as usize]
    }

    /// Returns the steps that cordon, drain or uncordon a node, in order.
    pub(super) fn cordon_steps(&self) -> &[StepId] {
        let counts =
            |id: &StepId| service::kept_out(self.step(*id)).or(service::returned(self.step(*id))).is_some();
        self.index.cordon_steps.get_or_init(|| self.ids().filter(counts).collect())
    }

    /// Returns whether a step has always ended before another one starts.
    pub(crate) fn is_before(&self, a: StepId, b: StepId) -> bool {
        let stages = self
            .index
            .stages
            .get_or_init(|| self.steps.iter().map(|step| self.stage_of(step.scope)).collect());
        if let (Some(first), Some(second)) = (stages[a.0 as usize], stages[b.0 as usize])
            && first != second
        {
            return self.is_stage_before(first, second);
        }

        let common = || self.around(self.step(b).scope).find(|scope| self.range_of(*scope).contains(&a.0));
        a < b && common().is_some_and(|scope| self.scope(scope).kind.keeps_order())
    }

    /// Returns whether a stage must end before another one starts.
    pub(crate) fn is_stage_before(&self, first: ScopeId, second: ScopeId) -> bool {
        let all = self.index.stages_before.get_or_init(|| vec![OnceLock::new(); self.scopes.len()]);
        let find = || {
            let mut before = FixedBitSet::with_capacity(all.len());
            let mut next = vec![second];
            while let Some(stage) = next.pop() {
                match all[stage.0 as usize].get() {
                    Some(known) => before.union_with(known),
                    None => {
                        next.extend(self.waits_for(stage).filter(|earlier| !before.put(earlier.0 as usize)))
                    }
                }
            }
            Box::new(before)
        };
        all[second.0 as usize].get_or_init(find).contains(first.0 as usize)
    }
}
