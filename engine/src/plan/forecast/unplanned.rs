//! Continues the forecast during a run, when a step has work although the plan expected none.

use super::{Forecast, Order};
use crate::plan::{Plan, StepId, Work};

/// Returns the steps that get work because the probe of `found` has found some, in the order in which they run: its
/// preparations, the step itself, and the steps that follow it. The list is empty if `found` is an unused preparation.
///
/// `can_run` returns whether the run can still start a step.
pub(crate) fn unplanned_steps(plan: &Plan, found: StepId, can_run: impl Fn(StepId) -> bool) -> Vec<StepId> {
    let at = found.0 as usize;
    let order = Order::of(plan);
    let is_done = |id: StepId| id != found && matches!(plan.step(id).work, Work::Done(_));
    let forecast =
        Forecast::new(plan, &order, plan.ids().map(is_done).collect(), vec![None; plan.steps.len()]);
    let is_planned = |id: StepId| plan.step(id).work.is_wanted();
    let is_open = |id: StepId| matches!(plan.step(id).work, Work::Done(_) | Work::Unused(_)) && can_run(id);
    let mut counts: Vec<bool> = plan.ids().map(is_open).collect();
    counts[at] = true;

    if plan.step(found).prepares {
        let mut wanted: Vec<bool> = plan.ids().map(|id| is_planned(id) && can_run(id)).collect();
        forecast.prepare(&counts, &forecast.purposes(), &mut wanted);
        if !wanted[at] {
            return Vec::new();
        }
    }
    // The steps that had work in the plan have their preparations and followers already.
    let mut wanted = vec![false; plan.steps.len()];
    wanted[at] = true;
    forecast.complete(&counts, &vec![false; plan.steps.len()], &mut wanted);
    order.steps.iter().copied().filter(|id| wanted[id.0 as usize]).collect()
}
