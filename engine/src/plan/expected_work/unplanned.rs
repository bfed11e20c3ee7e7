//! Finds the other steps that get work during a run, when a step has work although the plan expected none.

use super::{OnChange, PlanOrder, WorkExpectation, stands_alone};
use crate::plan::{ExpectedWork, Plan, StepId};

/// Returns the steps that get work because the probe of `found` has found some, in the order in which they run: its
/// preparations, the step itself, and the steps that follow it. The list is empty if `found` is an unused preparation.
///
/// `can_run` returns whether the run can still start a step.
pub(crate) fn unplanned_steps(plan: &Plan, found: StepId, can_run: impl Fn(StepId) -> bool) -> Vec<StepId> {
    let at = found.0 as usize;
    let order = PlanOrder::of(plan);
    let is_done = |id: StepId| id != found && matches!(plan.step(id).work, ExpectedWork::Done(_));
    let expectation =
        WorkExpectation::new(plan, &order, plan.ids().map(is_done).collect(), vec![None; plan.steps.len()]);

    // `counts` marks the steps that can still get work: they had none in the plan, and the run can start them. Attached
    // steps join them later, if their points get work.
    let is_planned = |id: StepId| plan.step(id).work.is_wanted();
    let is_open = |id: StepId| {
        matches!(plan.step(id).work, ExpectedWork::Done(_) | ExpectedWork::Unused(_)) && can_run(id)
    };
    let on_change = OnChange::of(plan);
    let planned: Vec<bool> = plan.ids().map(is_planned).collect();
    let mut idle = on_change.idle(&planned);
    let mut open: Vec<bool> = plan.ids().map(|id| is_open(id) && !idle[id.0 as usize]).collect();
    let mut counts = expectation.blocks.without_attached(&open);
    counts[at] = true;

    // A probe cannot decide about a preparation. It has work only if a planned step uses it, or if it is a purpose of
    // the playbook.
    let purposes = expectation.purposes();
    if plan.step(found).prepares {
        let mut wanted: Vec<bool> = plan.ids().map(|id| is_planned(id) && can_run(id)).collect();
        expectation.prepare(&counts, &purposes, &mut wanted);
        if !wanted[at] {
            return Vec::new();
        }
    }

    // Begin with `found` alone: the steps that had work in the plan have their preparations and followers already.
    let mut wanted = vec![false; plan.steps.len()];
    wanted[at] = true;
    // Add preparations and followers, then the branches that they trigger and the steps attached to them, until nothing is new.
    loop {
        let no_purposes = vec![false; plan.steps.len()];
        expectation.complete(&counts, &no_purposes, &mut wanted);

        let has_work: Vec<bool> = planned.iter().zip(&wanted).map(|(old, new)| *old || *new).collect();
        let woken = on_change.wake(&mut idle, &has_work);
        for i in woken.iter().copied().filter(|i| is_open(StepId(*i as u32))) {
            open[i] = true;
            counts[i] = !expectation.blocks.is_attached[i];
            wanted[i] = counts[i] && (stands_alone(&plan.steps[i]) || purposes[i]);
        }

        if woken.is_empty() && !add_attached(&expectation, found, &open, (&mut counts, &mut wanted)) {
            return order.steps.iter().copied().filter(|id| wanted[id.0 as usize]).collect();
        }
    }
}

/// Adds the attached steps whose points have got work to the steps that count and that are wanted. Returns whether there are any.
fn add_attached(
    expectation: &WorkExpectation<'_>,
    found: StepId,
    open: &[bool],
    (counts, wanted): (&mut [bool], &mut [bool]),
) -> bool {
    let WorkExpectation { plan, blocks, .. } = expectation;
    let can_run: Vec<bool> =
        plan.steps.iter().map(|step| !matches!(step.work, ExpectedWork::NotNeeded(_))).collect();
    let needed = blocks.all().zip(blocks.needed(&can_run, wanted)).filter(|(_, is_needed)| *is_needed);
    // A point that only reads is not repeated.
    let due = needed.filter(|((block, steps), _)| blocks.can_change(block) || steps.start > found.0 as usize);
    let mut has_added = false;
    for i in due.flat_map(|((_, steps), _)| steps).filter(|i| open[*i]) {
        if !std::mem::replace(&mut counts[i], true) {
            wanted[i] = matches!(plan.steps[i].work, ExpectedWork::Unused(_)) && stands_alone(&plan.steps[i]);
            has_added = true;
        }
    }
    has_added
}
