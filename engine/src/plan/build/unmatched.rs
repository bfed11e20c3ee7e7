//! Reports the attachments that match nothing in a plan, and their lines without an effect.

use dsl::code;
use dsl::diagnostic::Diagnostic;
use dsl::eval::ClusterFacts;
use dsl::program::{self, ExprKind, Program};
use dsl::value::Value;
use indexmap::IndexSet;

use super::{PlanDraft, build, plan_error, values_by_id};
use crate::inventory::Inventory;
use crate::plan::{Plan, PlanAttachment};

pub(super) const ALLOW: &str =
    "if this is expected on some clusters, add `allow no-match \"reason\"` to its block";

/// Returns an error for each attachment that matches nothing in a plan, and for each of their lines without an effect. `params`
/// are the values of the plan's parameters.
pub fn unmatched_attachments(
    program: &Program,
    inventory: &Inventory,
    params: &[Value],
    plan: &Plan,
) -> Vec<Diagnostic> {
    let misses = |attachment: &PlanAttachment| attachment.matches == 0 && attachment.may_miss.is_none();
    if (!plan.attachments.iter().any(misses) && plan.idle_lines.is_empty()) || program.releases() {
        return Vec::new();
    }

    // The nodes that `--only` leaves out count too. Those of `--without` are unknown, so each of them may match.
    let mut whole = None;
    if !inventory.only.is_empty() {
        whole = build(program, &Inventory { only: Vec::new(), ..inventory.clone() }, params).ok();
    }
    let plan = whole.as_ref().unwrap_or(plan);
    let knows_all_nodes = inventory.excluded.is_empty();

    let mut errors = Vec::new();
    for (planned, written) in plan.attachments.iter().zip(&program.attachments) {
        // A condition that holds for no node of the cluster is probably a typo.
        let fits_cluster = || {
            let values = values_by_id(program, params, inventory, None);
            values.is_ok_and(|values| PlanDraft::new(program, inventory, &values).holds_somewhere(written))
        };
        let is_for_other_playbooks = || written.is_optional && (planned.points == 0 || fits_cluster());
        if misses(planned) && knows_all_nodes && !is_for_other_playbooks() {
            errors.push(no_match(planned, written, inventory));
        }
    }
    for line in plan.idle_lines.iter().filter(|line| line.is_about_a_node || knows_all_nodes) {
        errors.push(line.error.clone());
    }
    errors
}

/// Returns the error for an attachment that matches nothing: the plan lacks its point, or its condition never holds.
fn no_match(planned: &PlanAttachment, written: &program::Attachment, inventory: &Inventory) -> Diagnostic {
    let text = &planned.text;
    let span = Some(written.span);
    if planned.points == 0 {
        return plan_error(
            code::K0901,
            span,
            format!("`{text}` matches nothing in this plan"),
            "no such point",
            &[ALLOW],
        );
    }

    // The hints show the values that the nodes have for each fact in the condition.
    let mut facts = IndexSet::new();
    if let Some(filter) = &written.filter {
        filter.any(&mut |part| {
            if let ExprKind::Fact(_, fact) = &part.kind {
                facts.insert(fact.as_str());
            }
            // Visit all parts.
            false
        });
    }
    let hints: Vec<String> = facts.into_iter().filter_map(|fact| values_of(fact, inventory)).collect();
    let hints: Vec<&str> = hints.iter().map(String::as_str).chain([ALLOW]).collect();
    plan_error(code::K0902, span, format!("`{text}` matches no node"), "the condition is never true", &hints)
}

/// Returns a sentence with the first values that the nodes have for a fact.
fn values_of(fact: &str, inventory: &Inventory) -> Option<String> {
    const MOST: usize = 10;
    let values = inventory.nodes.keys().filter_map(|node| inventory.fact(node, fact));
    let mut values: Vec<String> =
        values.map(|value| value.to_string()).filter(|text| !text.is_empty()).collect();
    values.sort();
    values.dedup();
    let more = if values.len() > MOST { ", and more" } else { "" };
    values.truncate(MOST);
    (!values.is_empty())
        .then(|| format!("the nodes have these values for `{fact}`: {}{more}", values.join(", ")))
}
