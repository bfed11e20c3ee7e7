//! Finds what a corrected playbook would miss after an abort: pending changes that no step adopts, the undo of a replaced command,
//! and a node that would return to service without its checks.

use dsl::printed::printable;
use dsl::program::VerbKind;
use engine::check::UnfinishedChange;
use engine::inventory::Node;
use engine::plan::{ExpectedWork, Plan, Step, StepId, Trigger, service};
use engine::version_skew::versioned;
use indexmap::IndexMap;
use runtime::action::{Context, PendingChanges, lost_undos, parse_record};
use runtime::failed_read::retried;

use super::StepFinding;
use crate::api;
use crate::checks::nameless;
use crate::commands::pending_changes::{self, PendingRecords};
use crate::finding::LEFTOVER;
use crate::host::{Host, together};
use crate::verb::{Result, first_of};

/// Checks the nodes that have steps of the user.
pub(super) async fn check(cx: &Context, plan: &Plan) -> Vec<StepFinding> {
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

async fn check_node(cx: &Context, plan: &Plan, node: &Node, step: StepId) -> Vec<StepFinding> {
    let name = &node.name;
    let mut all = Vec::new();
    let mut pending = Vec::new();
    if uses_host(plan, step) {
        match retried(&cx.ports, || read_pending(cx, plan, node)).await {
            Ok(changes) => pending = changes,
            Err(failure) => {
                let finding = nameless(format!("kup cannot check for pending changes: {}", failure.message));
                all.push(StepFinding { step, refuses: false, finding });
            }
        }
    }

    for LeftoverChange { record, adopter, change } in &pending {
        let UnfinishedChange { run, key, paths, .. } = change;
        if let Some(adopter) = adopter {
            all.extend(
                lost_undos(change, plan.step(*adopter)).map(|undos| lost_undo(*adopter, name, run, &undos)),
            );
            continue;
        }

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
        all.push(StepFinding { step, refuses: false, finding: LEFTOVER.on(name, text).with_hint(hint) });
    }

    if node.unschedulable {
        all.extend(unchecked_return(cx, plan, name, &pending).await);
    }
    all
}

/// A change that an unfinished run has left on a node.
struct LeftoverChange {
    /// The name of its record.
    record: String,
    /// The step that adopts it.
    adopter: Option<StepId>,
    change: UnfinishedChange,
}

async fn read_pending(cx: &Context, plan: &Plan, node: &Node) -> Result<Vec<LeftoverChange>> {
    let host = Host::named(cx, node);
    let mut pending = Vec::new();
    for record in PendingRecords.list(cx, node).await? {
        let Some(text) = host.read(&pending_changes::path(&record)).await? else { continue };
        let changes = parse_record(&text, StepId(0), "");
        let own = plan.triggers_on(&node.name).into_iter().find(|trigger| trigger.record() == record);
        let adopter = own.map(|trigger| trigger.source).or_else(|| plan.adopter(&node.name, &changes));

        for change in changes {
            if adopter.is_some() || pending_changes::is_in_place(cx, &host, &change).await? {
                pending.push(LeftoverChange { record: record.clone(), adopter, change });
            }
        }
    }
    Ok(pending)
}

/// Returns the warning that a run has left a command whose `undos` a plan lacks.
pub fn lost_undo(step: StepId, node: &str, run: &str, undos: &str) -> StepFinding {
    let text = format!(
        "run {run} left a command whose undo this playbook lacks, so a rollback will not run {undos}"
    );
    let hint = format!("undo that run first with `kup rollback {run}`");
    StepFinding { step, refuses: false, finding: LEFTOVER.on(node, printable(&text)).with_hint(hint) }
}

/// Refuses a plan that returns a node to service before it repeats the step at which a run has failed there.
pub fn early_return(plan: &Plan, node: &str, run: &str, failed: &Step) -> Option<StepFinding> {
    let step = first_return(plan, node)?;
    let is_same = |id: &StepId| {
        let other = plan.step(*id);
        plan.subject(*id) == Some(node)
            && other.work.is_wanted()
            && (other.key == failed.key || other.text == failed.text)
    };
    let again = plan.ids().find(is_same).filter(|again| is_in_later_lane(plan, *again, step))?;
    Some(refuse_return(step, node, run, &format!("before it repeats `{}`", plan.step(again).short_text())))
}

/// Returns the first step that uncordons a node.
fn first_return(plan: &Plan, node: &str) -> Option<StepId> {
    plan.ids().find(|id| plan.step(*id).changes() && service::returned(plan.step(*id)) == Some(node))
}

fn is_in_later_lane(plan: &Plan, id: StepId, other: StepId) -> bool {
    id > other && plan.outer_lane(plan.step(id).scope) != plan.outer_lane(plan.step(other).scope)
}

fn refuse_return(step: StepId, node: &str, run: &str, how: &str) -> StepFinding {
    let text = format!("run {run} left it cordoned, and this plan would uncordon it {how}");
    let hint = format!(
        "undo that run first with `kup rollback {run}`, or check the node and run `kubectl uncordon {node}`"
    );
    StepFinding { step, refuses: true, finding: LEFTOVER.on(node, text).with_hint(hint) }
}

/// Refuses to uncordon the node of an unfinished run without the checks that it may have failed, or before them.
async fn unchecked_return(
    cx: &Context,
    plan: &Plan,
    node: &str,
    pending: &[LeftoverChange],
) -> Option<StepFinding> {
    let step = first_return(plan, node)?;
    let has_left_change = pending.iter().any(|change| change.adopter.is_none());
    let later =
        pending.iter().filter_map(|change| change.adopter).find(|id| is_in_later_lane(plan, *id, step));
    let too_early =
        later.map(|id| format!("before it checks the pending change of `{}`", plan.step(id).short_text()));
    let how = missing_check(plan, node, has_left_change).or(too_early)?;

    let kube = cx.ports.kube.as_ref()?;
    let run = match retried(&cx.ports, || api::live_node(kube, node)).await {
        Ok(live) => printable(&live.cordoned_by?),
        Err(failure) => {
            let finding = LEFTOVER.on(node, format!("kup cannot check who cordoned it: {}", failure.message));
            return Some(StepFinding { step, refuses: true, finding });
        }
    };
    Some(refuse_return(step, node, &run, &how))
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
            runs_own_step |= step.is_custom() || step.kind == VerbKind::Query;
        }

        // A command other than a restart may be a check too.
        let is_check =
            !step.can_change() || (step.kind == VerbKind::Command && !plan.repeats_in_rollback(id));
        if is_check && is_triggered && matches!(step.work, ExpectedWork::Unused(_)) && !plan.is_attached(id) {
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
