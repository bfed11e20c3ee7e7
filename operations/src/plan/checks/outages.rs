//! Warns of commands of the user that can interrupt a service on several nodes at once. No law forbids this, because kup does not
//! know whether these nodes have the replicas of one service.

use std::collections::HashSet;
use std::path::Path;

use dsl::program::VerbKind;
use engine::plan::effects::{Certainty, HostChange};
use engine::plan::{Plan, Step};
use runtime::local_files;

use crate::plan::issue::{PlanIssue, Topic};
use crate::plan::review::PlanReview;

/// The changes that interrupt no service.
const HARMLESS: &[HostChange] = {
    use HostChange::*;
    &[Files, Content, Reload, Start, Enable, Disable, HugePages, Repositories, Download, Holds, Harmless]
};

/// Returns a warning for each line of the playbook that runs such a command on nodes that are not drained. The certain ones come
/// first.
pub(super) fn warnings(review: &PlanReview) -> Vec<PlanIssue> {
    let PlanReview { plan, session, .. } = review;
    let mut lines = HashSet::new();
    let mut found: Vec<(Certainty, PlanIssue)> = Vec::new();
    for step in &plan.steps {
        if step.kind == VerbKind::Command
            && step.changes()
            && step.touches_cluster()
            && lines.insert(step.span)
        {
            found.extend(warning(plan, step, &session.playbook_dir));
        }
    }

    found.sort_by_key(|(answer, _)| *answer != Certainty::Yes);
    found.into_iter().map(|(_, warning)| warning).collect()
}

/// Returns whether the command of a step interrupts a service, and the warning, if the step needs one.
fn warning(plan: &Plan, step: &Step, playbook_dir: &Path) -> Option<(Certainty, PlanIssue)> {
    let lane = plan.lane_of(step.scope)?;
    let each = plan.lanes(plan.each_of(lane)?)?;
    let nodes = each.lanes.len();
    let at_once = each.batches.iter().copied().max()?.min(nodes);
    let node = step.node.as_deref().or(plan.node_of(lane)).unwrap_or_default();
    // One node at a time needs no warning, and neither does a node that the plan drains.
    if at_once < 2 || plan.ensures(&format!("drained({node})")) {
        return None;
    }

    // An unknown binary gets a milder warning. So does a package, whose scripts can restart its service.
    let effects = local_files::effects(step, playbook_dir);
    let doubt = if effects.only(HARMLESS) { Certainty::No } else { Certainty::Unknown };
    let answer = effects.does(HostChange::Interrupt).max(doubt);
    let danger = match answer {
        Certainty::No => return None,
        Certainty::Unknown => {
            ", and kup cannot tell whether it interrupts a service. If it does, and these nodes run all its replicas"
        }
        Certainty::Yes => ". If these nodes run all replicas of a service",
    };
    let text = format!(
        "`{}` runs on {at_once} of {nodes} nodes at the same time{danger}, that service goes down",
        step.text
    );
    let fix = "use `batch=1`, and add `wait until` to wait for the service to recover";
    Some((answer, PlanIssue::new(Topic::Other, "commands", text).with_fix(fix)))
}
