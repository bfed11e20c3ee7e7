//! The notes of a plan: what a person should know, but need not act on.

use dsl::value::Value;
use engine::inventory::Inventory;
use engine::law::Law;
use engine::plan::{Plan, PlanNote};
use engine::problem::AcceptedFinding;
use stdlib::preflight::of_plan::relaxed_tests;
use stdlib::release::patches::{DEFAULT_AGE, PatchReleases};

use super::checks::drains::order_line;
use super::issue::{Level, PlanIssue};
use super::params::today;
use super::request::RunRequest;
use super::review::PlanReview;
use super::{laws, maintenance_windows, unpatched};
use crate::library::shipped;
use crate::one_line;

/// The subject of a note. Some formats show a kind in its own section.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoteKind {
    /// The playbook, its settings or the cluster.
    General,
    /// What the rehearsal has omitted or assumed.
    Rehearsal,
    /// A better node order.
    Order,
    /// The safety rules that the playbook lifts, or that cannot judge it.
    SafetyRules,
}

/// Returns all notes, the most important one first.
pub(super) fn all(request: &RunRequest, review: &PlanReview) -> Vec<PlanIssue> {
    let kinds = [
        (NoteKind::General, general(request, review)),
        (NoteKind::Rehearsal, review.rehearsed.notes.clone()),
        (NoteKind::Order, Vec::from_iter(review.forecast.drains.order.as_ref().map(order_line))),
        (NoteKind::SafetyRules, laws::notes(&review.plan, &request.sources)),
    ];
    let note = |kind, text: &String| PlanIssue {
        level: Level::Note(kind),
        text: one_line(text),
        ..PlanIssue::default()
    };
    kinds.iter().flat_map(|(kind, texts)| texts.iter().map(|text| note(*kind, text))).collect()
}

/// Names the accepted findings that no check reports, and the sets and texts that do not mean what one may expect.
fn general(request: &RunRequest, review: &PlanReview) -> Vec<String> {
    let plan = &review.plan;
    let mut all = maintenance_windows::notes(review, request.environment.is_real());
    all.extend(review.forecast.bottleneck.clone());
    all.extend(unpatched::note(plan, &review.session.inventory));
    for AcceptedFinding { finding, .. } in
        plan.accepted.iter().filter(|accepted| !accepted.found && !request.file_accepts(accepted))
    {
        all.push(format!("`{}` is accepted, but no check reports it now", one_line(finding)));
    }
    all.extend(request.unused.notes(review));
    all.extend(relaxed_tests(plan, &review.session.playbook_dir));
    all.extend(newer_patch(plan, &review.session.inventory));

    for (name, value) in &plan.readings {
        if let Value::List(items) = value
            && let [Value::Text(only)] = &items[..]
            && only.contains(' ')
        {
            all.push(format!(
                "`{name}` has a single item, which contains spaces; a list needs one item per line"
            ));
        }
    }

    // The other notes quote a set of nodes from the playbook.
    let set = |span| one_line(request.sources.slice(span));
    for span in &plan.unmatched {
        let is_shipped = shipped::text(request.sources.path(span.file)).is_some();
        if !is_shipped {
            all.push(format!("no node matches `{}`", set(*span)));
        }
    }
    for (span, what) in &plan.notes {
        let set = set(*span);
        all.push(match what {
            PlanNote::OneAtATime => format!(
                "control plane nodes are among `{set}`, and the steps may interrupt them, so all nodes go one at a time; \
                 write a separate `each` for the workers, or `allow {} \"reason\"` if the steps are harmless",
                Law::OneControlPlaneAtATime.name()
            ),
            PlanNote::NothingRead => format!("`{set}` was read and is empty, so its loop does nothing"),
            PlanNote::OnlyCanaries => {
                format!("`canary` covers all of `{set}`, so no nodes remain after the canaries")
            }
            PlanNote::Ungrouped(nodes) => {
                let nodes = one_line(&nodes.join(", "));
                format!("`{set}` puts ungrouped nodes in a group with an empty name: {nodes}")
            }
        });
    }
    all
}

/// Names the latest usable patch if an upgrade leads to an older one. The versions of vendors follow their own dates.
fn newer_patch(plan: &Plan, inventory: &Inventory) -> Option<String> {
    let target = plan.target()?;
    let is_upgrade = inventory.version.as_ref().is_some_and(|now| now < target) && target.vendor.is_empty();
    let newest = PatchReleases::known().latest_patch(target.minor(), DEFAULT_AGE, today());
    let newest = newest.ok().filter(|newest| is_upgrade && newest.version > *target)?;
    Some(format!("{} has a newer patch than {target}: {}", target.minor(), newest.version))
}
