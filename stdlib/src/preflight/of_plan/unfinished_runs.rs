//! Finds what a corrected playbook would miss after an abort: pending changes that no step adopts, and a node that would return
//! to service without its checks.

use dsl::printed::printable;
use dsl::program::Kind;
use engine::check::UnfinishedChange;
use engine::component::versioned;
use engine::plan::{Plan, StepId, Trigger, Work, service};
use indexmap::IndexMap;
use runtime::action::{PendingChanges, parse_record};

use super::Found;
use crate::commands::pending_changes::{self, Records};
use crate::finding::LEFTOVER;
use crate::host::together;
use crate::verb::*;

/// Checks the nodes that have steps of the user.
pub(super) async fn check(cx: &Context, plan: &Plan) -> Vec<Found> {
    let mut first_steps: IndexMap<&str, StepId> = IndexMap::new();
    for (id, step) in plan.ids().zip(&plan.steps) {
        if (step.is_custom() || plan.trigger(id).is_some())
            && let Some(node) = plan.subject(id)
        {
            let first = first_steps.entry(node).or_insert(id);
            if !uses_host(plan, *first) {
                *first = id;
            }
        }
    }

    let mut asks = Vec::new();
    for (name, step) in first_steps {
        if let Some(node) = cx.inventory.nodes.get(name) {
            asks.push(check_node(cx, plan, node, step));
        }
    }
    together(asks).await.into_iter().flatten().collect()
}

/// Without such a step, kup may have no login on the node.
fn uses_host(plan: &Plan, id: StepId) -> bool {
    plan.step(id).is_custom() && plan.step(id).node.is_some()
}

async fn check_node(cx: &Context, plan: &Plan, node: &Node, step: StepId) -> Vec<Found> {
    let name = &node.name;
    let mut all = Vec::new();
    let mut left = Vec::new();
    if uses_host(plan, step) {
        match retried(&cx.ports, || not_adopted(cx, plan, node)).await {
            Ok(changes) => left = changes,
            Err(failure) => {
                let finding = nameless(format!("kup cannot check for pending changes: {}", failure.message));
                all.push(Found { step, refuses: false, finding });
            }
        }
    }

    for (record, UnfinishedChange { run, key, paths, .. }) in &left {
        let mut what = "a pending change".to_string();
        if !paths.is_empty() {
            what += &format!(" to {}", first_of(paths, 3));
        } else if !key.is_empty() {
            what += &format!(" from `{key}`");
        }
        let text = printable(&format!("run {run} left {what}, which this playbook does not adopt"));
        let record = pending_changes::path(record);
        let hint = format!(
            "undo that run first with `kup rollback {run}`, or delete {record} on {name} to keep the change"
        );
        all.push(Found { step, refuses: false, finding: LEFTOVER.on(name, text).with_hint(hint) });
    }

    if node.unschedulable {
        all.extend(unchecked_return(cx, plan, name, !left.is_empty()).await);
    }
    all
}

/// Returns the pending changes on a node that no step adopts, each with the name of its record.
async fn not_adopted(cx: &Context, plan: &Plan, node: &Node) -> Result<Vec<(String, UnfinishedChange)>> {
    let host = Host::named(cx, node);
    let mut left = Vec::new();
    for name in Records.list(cx, node).await? {
        if plan.triggers_on(&node.name).iter().any(|trigger| trigger.record() == name) {
            continue;
        }
        let Some(text) = host.read(&pending_changes::path(&name)).await? else { continue };
        let changes = parse_record(&text, StepId(0), "");
        if plan.adopter(&node.name, &changes).is_some() {
            continue;
        }

        for change in changes {
            if pending_changes::is_in_place(cx, &host, &change).await? {
                left.push((name.clone(), change));
            }
        }
    }
    Ok(left)
}

/// Refuses to uncordon the node of an unfinished run while skipping the checks that it may have failed.
async fn unchecked_return(cx: &Context, plan: &Plan, node: &str, has_left_change: bool) -> Option<Found> {
    let step =
        plan.ids().find(|id| plan.step(*id).changes() && service::returned(plan.step(*id)) == Some(node))?;
    let how = missing_check(plan, node, has_left_change)?;

    let kube = cx.ports.kube.as_ref()?;
    let run = match retried(&cx.ports, || api::live_node(kube, node)).await {
        Ok(live) => printable(&live.cordoned_by?),
        Err(failure) => {
            let finding = LEFTOVER.on(node, format!("kup cannot check who cordoned it: {}", failure.message));
            return Some(Found { step, refuses: true, finding });
        }
    };
    let text = format!("run {run} left it cordoned, and this plan would uncordon it {how}");
    let hint = format!(
        "undo that run first with `kup rollback {run}`, or check the node and run `kubectl uncordon {node}`"
    );
    Some(Found { step, refuses: true, finding: LEFTOVER.on(node, text).with_hint(hint) })
}

/// Describes the check that a plan omits for a node, unless the plan continues the unfinished work there.
fn missing_check(plan: &Plan, node: &str, has_left_change: bool) -> Option<String> {
    let mut skipped = None;
    let mut continues = false;
    let mut runs_own_step = false;
    for id in plan.ids().filter(|id| plan.subject(*id) == Some(node)) {
        let step = plan.step(id);
        let triggers_it =
            |trigger: &Trigger| trigger.checks.contains(&id) || trigger.dependents.contains(&id);
        let is_triggered = plan.triggers.iter().any(triggers_it);
        if step.work.is_wanted() {
            continues |= is_triggered || plan.trigger(id).is_some() || versioned(step).next().is_some();
            runs_own_step |= step.is_custom() || step.kind == Kind::Query;
        }

        // A command other than a restart may be a check too.
        let is_check = !step.can_change() || (step.kind == Kind::Command && !plan.repeats_in_rollback(id));
        if is_check && is_triggered && matches!(step.work, Work::Unused(_)) && !plan.is_attached(id) {
            skipped = Some(step);
        }
    }

    if let Some(check) = skipped
        && (has_left_change || !continues)
    {
        return Some(format!("without `{}`", check.short_text()));
    }
    (has_left_change && !continues && !runs_own_step)
        .then(|| "without checking the pending change".to_string())
}
