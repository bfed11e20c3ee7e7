//! Warns of hosts that kup cannot reach, or does not know.

use crate::plan::issue::{PlanIssue, Topic};
use crate::plan::review::PlanReview;

/// Returns the nodes that do not answer, although the plan can run without them.
pub(super) fn unreachable(review: &PlanReview) -> Vec<PlanIssue> {
    let mut all = Vec::new();
    for lost in &review.lost {
        let text = format!("unreachable, but the plan does not need this node: {}", lost.reason);
        all.push(PlanIssue::new(Topic::Other, &lost.node, text));
    }
    all
}

pub(super) fn hosts_file(review: &PlanReview) -> Vec<PlanIssue> {
    let warnings = review.session.inventory.warnings.iter();
    warnings.map(|text| PlanIssue::new(Topic::Other, "hosts file", text)).collect()
}

/// Returns the servers whose health kup cannot check before it takes another one out of service.
pub(super) fn unasked_servers(review: &PlanReview) -> Vec<PlanIssue> {
    let warnings = stdlib::unasked_servers(&review.plan, &review.session.inventory);
    warnings.into_iter().map(|text| PlanIssue::new(Topic::Other, "control plane", text)).collect()
}
