//! The sources of a plan's blockers and warnings, and the one place where they merge.
//!
//! To add a warning, write a function from `&PlanReview` to `Vec<Reason>`, and list it in `WARNINGS`. If it must
//! read a node or the API, add a finding in `stdlib/src/preflight/of_plan/` instead. Duplicates are merged
//! here.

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
mod steps;
pub(crate) mod stopped_runs;
mod upgrade;
pub(super) mod urls;

use self::duplicate_findings::Reported;
use super::reasons::{Concern, ranked};
use super::review::PlanReview;

/// Each source of warnings. If two report the same finding, the earlier one keeps it.
const WARNINGS: &[fn(&PlanReview) -> Vec<Concern>] = &[
    |review| review.early_warnings.clone(),
    steps::failing_now,
    steps::warnings_of_checks,
    upgrade::old_kubelets,
    upgrade::no_preflight,
    upgrade::steps_after_first_pass,
    steps::risks,
    steps::broken_laws,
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

/// Returns the blockers and the warnings of a plan, the most urgent one first.
pub(super) fn all(review: &PlanReview) -> (Vec<Concern>, Vec<Concern>) {
    let blockers = steps::blockers(review);
    let mut reported = Reported::default();
    reported.add(blockers.iter().flat_map(|blocker| &blocker.findings));
    reported.add(&review.forecast.drains.superseded_findings());

    let mut warnings = Vec::new();
    for source in WARNINGS {
        let mut found = source(review);
        found.retain(|warning| !reported.has_all(&warning.findings));
        reported.add(found.iter().flat_map(|warning| &warning.findings));
        warnings.extend(found);
    }
    (ranked(blockers), ranked(warnings))
}
