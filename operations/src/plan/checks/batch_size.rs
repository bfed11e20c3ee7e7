//! Warns if the `batch` of a run does not suit its window, or the failures that it allows.

use dsl::program::OnFailure;

use crate::plan::issue::{PlanIssue, Topic};
use crate::plan::review::PlanReview;
use crate::wording::count;

/// Warns if the changes fit into their window only at the usual speed.
pub(super) fn tight_window(review: &PlanReview) -> Vec<PlanIssue> {
    let tight = review.forecast.times.as_ref().and_then(|times| times.in_windows.as_ref()?.tight.as_ref());
    let Some(window) = tight else { return Vec::new() };

    let text = "may close before the changes finish if steps or pods are slow";
    let fix = "use a longer window or a larger `batch`, or reserve the next window too";
    vec![PlanIssue::new(Topic::Delay, format!("window {window}"), text).with_fix(fix)]
}

/// Warns if the run pauses before as many workers have failed as the playbook allows.
pub(super) fn small_batch(review: &PlanReview) -> Vec<PlanIssue> {
    let PlanReview { plan, session, .. } = review;
    let OnFailure::Continue(allowed) = plan.on_failure else { return Vec::new() };
    let is_worker = |node: &str| session.inventory.nodes.get(node).is_some_and(|node| node.is_worker());
    let drains = plan.steps.iter().filter(|step| step.changes() && step.drains());
    let drains = drains.filter(|step| step.node.as_deref().is_some_and(is_worker));
    let places = |each| {
        let lanes = plan.lanes(each)?;
        Some(lanes.batches.iter().max()? + plan.spare_places(each)).filter(|size| *size < lanes.lanes.len())
    };
    let largest = drains.filter_map(|step| places(plan.each_of(plan.lane_of(step.scope)?)?)).min();
    let Some(largest) = largest.filter(|largest| *largest <= allowed as usize) else { return Vec::new() };

    let text = format!(
        "the playbook allows {}, but the run pauses after {largest}: a failed worker stays out of service, and `batch` allows only {largest}",
        count(allowed as usize, "failed worker")
    );
    let fix = format!(
        "use a `batch` of {} or more, if your workloads can tolerate that many nodes being down",
        allowed + 1
    );
    vec![PlanIssue::new(Topic::PossiblePause, "failures", text).with_fix(fix)]
}
