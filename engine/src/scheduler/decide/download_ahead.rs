//! With a batch of one, the next node is prepared while the workloads of the previous one recover. It only gets files that no
//! running program uses, such as a new kubeadm. Each other step still waits until the previous lane has closed.

use std::collections::HashMap;
use std::ops::Range;

use dsl::program::{Effect, VerbKind};

use crate::event::Event;
use crate::plan::{Gate, Plan, ScopeId, Step, StepId};
use crate::problem::{Awaited, Reason};
use crate::scheduler::Scheduler;

/// The claims of the steps that change nothing that runs.
const HARMLESS: [&str; 2] = ["repository", "kubeadm_installed"];

/// The steps of the lane of a node.
#[derive(Clone, Debug)]
pub(in crate::scheduler) struct LaneSteps {
    /// Whether its first steps have work that can be done ahead.
    has_preparation: bool,
    /// The steps after these.
    rest: Range<u32>,
}

/// Returns the steps of each node's lane, or nothing if the plan prepares no node ahead. A hook can need the end of the previous
/// lane. And a node that has begun is always completed, even if its window has closed meanwhile.
pub(in crate::scheduler) fn lane_steps(plan: &Plan) -> HashMap<ScopeId, LaneSteps> {
    let mut all = HashMap::new();
    if !plan.hooks.is_empty() || !plan.windows.is_empty() {
        return all;
    }

    for (lane, steps) in plan.scope_ids().zip(plan.step_ranges()) {
        if plan.node_of(lane).is_none() {
            continue;
        }
        let Some(first) = steps.clone().find(|id| !only_prepares(plan.step(StepId(*id)))) else { continue };
        let has_preparation = (steps.start..first).any(|id| plan.step(StepId(id)).changes());
        all.insert(lane, LaneSteps { has_preparation, rest: first..steps.end });
    }
    all
}

fn only_prepares(step: &Step) -> bool {
    if step.effect != Effect::ChangesNode || step.is_custom() || !step.needs.is_empty() {
        return false;
    }
    step.only_downloads() || step.ensures.iter().any(|claim| HARMLESS.contains(&claim.parts().0))
}

impl Scheduler {
    /// Opens the next lane if a step that waits for workloads is the last one of the only open lane.
    pub(super) fn prepare_next_node(&mut self, step: StepId, reason: &Reason) {
        let recovers =
            self.plan.step(step).kind == VerbKind::Recovery && reason.awaited == Some(Awaited::Workloads);
        if !recovers || !self.is_going() || self.run.finishing.is_some() || !self.state.redo.is_empty() {
            return;
        }
        if let Some(next) = self.lane_after(step) {
            self.emit(Event::ScopeOpened { scope: next });
        }
    }

    /// Returns the next lane of an `each` if its preparation can start early, while `step` runs as the last step of the
    /// only open lane.
    fn lane_after(&self, step: StepId) -> Option<ScopeId> {
        let plan = &self.plan;
        let lane = plan.lane_of(plan.step(step).scope)?;
        let each = plan.each_of(lane)?;
        let lanes = plan.lanes(each)?;
        let record = self.state.scope(each);

        let is_last = self.lane_steps.get(&lane)?.rest.end == step.0 + 1;
        let is_alone = record.batch_size(lanes) == 1 && record.lanes_opened == record.lanes_closed + 1;
        let awaits_canaries = record.missing_canaries(lanes) > 0 || record.lanes_closed < lanes.canary;
        // A question or a group of nodes can decide which lane is next.
        let has_fixed_order = lanes.questions.is_empty() && lanes.pools.groups.is_empty();
        if !is_last || !is_alone || awaits_canaries || !has_fixed_order || self.is_out_of_service(lane) {
            return None;
        }

        // The next lane must have something to prepare, and its node must be neither postponed nor left out.
        let next = self.first_waiting(each)?;
        if !self.lane_steps.get(&next)?.has_preparation
            || self.state.is_postponed(plan, next)
            || self.state.is_excluded(plan.node_of(next)?)
        {
            return None;
        }

        // A person who approves a node wants to see the result of the previous one.
        let is_inside = |gate: &Gate| match *gate {
            Gate::Step(id) => plan.is_in(plan.step(id).scope, next),
            Gate::Scope(id) => plan.is_in(id, next),
        };
        if self.approvals.keys().any(is_inside) { None } else { Some(next) }
    }

    /// Returns whether a step must wait because its lane may only prepare its node so far.
    pub(super) fn is_ahead(&self, step: StepId) -> bool {
        let plan = &self.plan;
        for lane in plan.around(plan.step(step).scope) {
            let Some(steps) = self.lane_steps.get(&lane) else { continue };
            let Some(each) = plan.each_of(lane) else { continue };
            let is_serial =
                plan.lanes(each).is_some_and(|lanes| self.state.scope(each).batch_size(lanes) == 1);
            if !is_serial
                || !steps.has_preparation
                || !steps.rest.contains(&step.0)
                || self.is_past_preparation(lane)
            {
                continue;
            }

            // A run that only finishes its nodes takes no further one out of service.
            let open = self.state.queues[&each].iter().flat_map(|queue| &queue.open);
            let mut open =
                open.filter(|other| self.failed_in_spare_places(each, std::iter::once(*other)) == 0);
            if self.run.finishing.is_some() || open.any(|other| self.is_past_preparation(*other)) {
                return true;
            }
        }
        false
    }

    fn is_past_preparation(&self, lane: ScopeId) -> bool {
        let Some(steps) = self.lane_steps.get(&lane) else { return false };
        steps.rest.clone().any(|id| self.state.step(StepId(id)).attempt > 0)
    }
}
