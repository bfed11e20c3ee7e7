//! The checks of a plan, and the one place where their issues merge.
//!
//! To add a warning, write a function from `&PlanReview` to `Vec<PlanIssue>`, and list it in `CHECKS`. If it must read a node or
//! the API, add a finding in `stdlib/src/preflight/of_plan/` instead.

mod batch_size;
mod bypass_pdbs;
pub mod canary;
mod commands;
pub(crate) mod data_loss;
pub mod drains;
pub(super) mod duplicate_findings;
pub(super) mod expired_kubelet;
mod hosts;
pub(super) mod in_place;
pub(crate) mod local_node;
pub(super) mod node_replace;
mod outages;
mod plain_text_secrets;
mod rollback;
pub(crate) mod selected_nodes;
pub mod snapshots;
pub(crate) mod steps;
pub(crate) mod stopped_runs;
mod upgrade;
pub(super) mod urls;

use self::duplicate_findings::ReportedFindings;
use super::issue::{IssueSource, Level, PlanIssue, Topic};
use super::maintenance_windows::{self, WindowOverrun};
use super::request::RunRequest;
use super::review::PlanReview;
use super::unused_settings::shadows_window;
use super::{notes, other_upgrades};
use crate::options::GlobalOptions;

/// The checks of a reviewed plan. If two report the same finding, the earlier one keeps it.
const CHECKS: &[fn(&PlanReview) -> Vec<PlanIssue>] = &[
    upgrade::old_kubelets,
    upgrade::no_preflight,
    upgrade::steps_after_first_pass,
    drains::blocked_drains,
    drains::pauses,
    bypass_pdbs::warnings,
    data_loss::warnings,
    drains::cordoned_nodes,
    drains::stopped_workloads,
    drains::other_findings,
    in_place::warning,
    batch_size::tight_window,
    batch_size::small_batch,
    node_replace::ready_node,
    hosts::unreachable,
    hosts::hosts_file,
    hosts::unasked_servers,
    outages::warnings,
    urls::warnings,
    steps::rehearsal,
    plain_text_secrets::stored_as_plain_text,
    commands::warnings,
    rollback::omissions,
    snapshots::warning,
];

/// Fills the issues of a review. `found` has those of earlier checks, with a list for each. Proposed upgrades keep the user's
/// options.
pub(crate) fn add_issues(
    review: &mut PlanReview,
    found: Vec<Vec<PlanIssue>>,
    request: &RunRequest,
    global: &GlobalOptions,
) {
    let plan = review.plan.clone();
    let mut reported = ReportedFindings::new(&plan);
    reported.add(&review.forecast.drains.superseded_findings());
    let mut merge = |review: &mut PlanReview, mut issues: Vec<PlanIssue>| {
        issues.retain(|issue| issue.level == Level::Blocker || !reported.has_all(&issue.findings));
        reported.add(issues.iter().flat_map(|issue| &issue.findings));
        review.issues.0.extend(issues);
    };

    merge(review, Vec::from_iter(other_upgrades::early_kubelets(review, &request.args)));
    for issues in found {
        merge(review, issues);
    }
    for check in CHECKS {
        merge(review, check(review));
    }
    merge(review, of_windows(request, review));

    for PlanIssue { fix, .. } in &mut review.issues.0 {
        let with_options =
            other_upgrades::with_settings(fix, &request.args, &plan, &review.session.inventory);
        *fix = global.complete_advice(&with_options);
    }
    let notes = notes::all(request, review);
    review.issues.0.extend(notes);
}

fn of_windows(request: &RunRequest, review: &PlanReview) -> Vec<PlanIssue> {
    let mut all = Vec::new();
    if shadows_window(&request.program, &review.plan) {
        let text = "the playbook's `param window` shadows the maintenance window, so changes do not wait";
        all.push(PlanIssue::new(Topic::Other, "window", text).with_fix("remove or rename it"));
    }
    if let Some(WindowOverrun { window, text, is_parameter }) =
        maintenance_windows::overrun(&request.program, review)
    {
        let source = if is_parameter { IssueSource::WindowSetting } else { IssueSource::Plan };
        all.push(PlanIssue { source, ..PlanIssue::new(Topic::Overrun, format!("window {window}"), text) });
    }
    all
}
