//! After the canary, a lane lends its place in the batch while its last step only waits for pods that need time. Its node is in
//! service again by then. It lends the place only to the next batch, so a pod that never starts stops the run there.

use std::collections::{BTreeMap, HashMap, HashSet};

use dsl::program::Kind;

use super::hold::Hold;
use crate::plan::{Gate, Plan, ScopeId, StepId};
use crate::scheduler::{Scheduler, StepState};

/// Returns the last step of each lane that can lend its place. A hook, an approval or a question about the order can need the end of
/// the previous lane.
pub(in crate::scheduler) fn last_waits(
    plan: &Plan,
    approvals: &BTreeMap<Gate, String>,
) -> HashMap<ScopeId, StepId> {
    let mut all = HashMap::new();
    let is_possible = plan.applications.as_ref().is_some_and(|settings| settings.uses_batch_setting);
    if !is_possible || !plan.hooks.is_empty() {
        return all;
    }

    let mut with_approvals = HashSet::new();
    for gate in approvals.keys() {
        let scope = match *gate {
            Gate::Step(id) => plan.step(id).scope,
            Gate::Scope(id) => id,
        };
        with_approvals.extend(plan.around(scope).filter_map(|lane| plan.each_of(lane)));
    }

    for (lane, steps) in plan.scope_ids().zip(plan.step_ranges()) {
        if let Some(each) = plan.each_of(lane).filter(|each| !with_approvals.contains(each))
            && plan.lanes(each).is_some_and(|lanes| lanes.questions.is_empty())
            && let Some(last) = steps.last().map(StepId)
            && plan.step(last).kind == Kind::Recovery
            && plan.step(last).node.as_deref() == plan.node_of(lane)
        {
            all.insert(lane, last);
        }
    }
    all
}

impl Plan {
    /// Returns whether a lane of an `each` can lend its place to a later one.
    pub fn can_overlap(&self, each: ScopeId) -> bool {
        let Some(lanes) = self.lanes(each) else { return false };
        let waits = self.applications.as_ref().is_some_and(|settings| !settings.only_warns);
        if !waits
            || !self.allows_overlap()
            || lanes.lanes.len() <= lanes.canary.max(1) + lanes.largest_batch()
        {
            return false;
        }

        let last_waits = last_waits(self, &self.needed_approvals());
        lanes.lanes.iter().any(|lane| last_waits.contains_key(lane))
    }
}

impl Scheduler {
    /// Lets the next lane begin, now that a step has said that it may.
    pub(super) fn lend_place(&mut self, step: StepId) {
        let lane = self.plan.lane_of(self.plan.step(step).scope);
        if let Some(each) = lane.and_then(|lane| self.plan.each_of(lane)) {
            self.unpark_all(Hold::PreviousLane);
            self.open_lanes(each);
        }
    }

    /// Returns whether a lane only waits for pods that need time, and its `each` has a canary that has succeeded.
    pub(super) fn only_needs_time(&self, each: ScopeId, lane: ScopeId) -> bool {
        let (Some(last), Some(lanes)) = (self.last_waits.get(&lane), self.plan.lanes(each)) else {
            return false;
        };
        let last = self.state.step(*last);
        matches!(last.state, StepState::Running { .. })
            && last.reason.lets_next_begin
            && self.state.scope(each).lanes_counted >= lanes.canary.max(1)
            && self.plan.allows_overlap()
    }

    /// Returns how many of some open lanes lend their place to the lane that opens next.
    pub(super) fn lent_places<'l>(&self, each: ScopeId, open: impl Iterator<Item = &'l ScopeId>) -> usize {
        let Some(lanes) = self.plan.lanes(each).filter(|_| !self.last_waits.is_empty()) else { return 0 };
        let record = self.state.scope(each);
        let batch = record.batch_size(lanes);

        let is_recent = |lane: ScopeId| record.lanes_opened - self.state.scope(lane).opened_after < 2 * batch;
        open.filter(|lane| is_recent(**lane) && self.only_needs_time(each, **lane)).take(batch).count()
    }

    /// Returns how many open lanes of an `each` keep their place. This includes the failed ones.
    pub(super) fn kept_places(&self, each: ScopeId) -> usize {
        let record = self.state.scope(each);
        let open = self.state.queues[&each].iter().flat_map(|queue| &queue.open);
        record.lanes_opened - record.lanes_closed - self.lent_places(each, open)
    }
}
