//! When a run stops by itself, and what it verifies. Both follow from the steps and the settings of its plan.

use std::collections::BTreeSet;

use dsl::program::{Effect, OnFailure, VerbKind};
use dsl::value::duration;
use engine::plan::{ExpectedWork, Gate, Plan, ScopeId, Step, names};
use indexmap::IndexSet;
use operations::wording::count;

/// Returns a sentence for each reason for which the run stops.
pub(super) fn stops(plan: &Plan) -> Vec<String> {
    let mut all = vec![after_a_failure(plan)];

    let drains = plan.steps.iter().filter(|step| step.changes() && step.drains());
    let timeouts: BTreeSet<u64> = drains.map(|step| step.timeout).collect();
    if let Some((shortest, longest)) = timeouts.first().zip(timeouts.last()) {
        let mut text = format!("A drain times out after {}", duration(*shortest));
        if longest > shortest {
            text += &format!(", on some nodes after {}", duration(*longest));
        }
        all.push(text + ".");
    }

    let settings = &plan.workloads;
    let has_drains = !timeouts.is_empty();
    if has_drains && settings.only_warns {
        all.push("kup does not pause for degraded workloads, because `health` is `warn`.".to_string());
    } else if has_drains {
        all.push(format!(
            "After each node, kup waits for its workloads to recover, and pauses if one of them gains no \
             ready pod for {}. Workloads with a startup probe or a GPU get more time.",
            duration(settings.recovery_timeout)
        ));
    }
    if !settings.of_nodes.is_empty() {
        let nodes: Vec<&str> = settings.of_nodes.keys().map(String::as_str).collect();
        all.push(format!("An attachment overrides `health` or `recovery_timeout` for {}.", names(&nodes)));
    }

    // A budget is the total time for which the addresses, or the API, may fail.
    let budgets =
        [(settings.max_downtime, settings.urls.join(" or ")), (settings.max_api_downtime, "the API".into())];
    for (budget, subject) in budgets {
        if let Some(budget) = budget {
            all.push(format!("kup pauses if {subject} is down for {} in total.", duration(budget)));
        }
    }
    all
}

/// Describes what the run does if a step fails.
fn after_a_failure(plan: &Plan) -> String {
    let mut text = usual_handler(plan);
    for (stage, handler) in &plan.stage_handlers {
        let action = match handler {
            OnFailure::Pause(_) | OnFailure::Continue(0) => "pauses".to_string(),
            OnFailure::Continue(most) => format!("continues with up to {}", count(*most as usize, "failure")),
            OnFailure::Rollback => "rolls back only that stage, and pauses".to_string(),
            OnFailure::Abort => "aborts the run".to_string(),
        };
        text += &format!(" In stage {}, kup {action}.", plan.scope(*stage).key);
    }
    text
}

fn usual_handler(plan: &Plan) -> String {
    match plan.on_failure {
        OnFailure::Pause(_) | OnFailure::Continue(0) => {
            "If a step still fails after its retries, kup finishes the nodes in progress and pauses."
                .to_string()
        }
        OnFailure::Continue(most) => format!(
            "kup continues with up to {}. A failed worker stays out of service, and pods that depend on it \
             stay down, which can block the next drain that affects the same workload. kup pauses if a \
             canary or a control plane node fails.",
            count(most as usize, "failed worker")
        ),
        OnFailure::Rollback if !plan.points_of_no_return().is_empty() => {
            "If a step still fails after its retries, kup rolls the run back. Past the point of no return, it \
             rolls back only the failed workers whose changes can all be undone, and pauses."
                .to_string()
        }
        OnFailure::Rollback => "If a step still fails after its retries, kup rolls the run back.".to_string(),
        OnFailure::Abort => {
            "If a step still fails after its retries, kup aborts the run without undoing anything."
                .to_string()
        }
    }
}

/// Returns a sentence for each thing that the run verifies.
pub(super) fn verifications(plan: &Plan) -> Vec<String> {
    let mut all = Vec::new();
    if let Some(test) =
        plan.steps.iter().find(|step| step.kind == VerbKind::NodeTest && step.work.is_wanted())
    {
        let text = if test.is_turned_off() {
            "Node tests are disabled, because `turn_off` includes `node_test`."
        } else {
            "Before a changed node returns to service, kup runs a test pod on it and compares the results \
             with those from before the change."
        };
        all.push(text.to_string());
    }
    let settings = &plan.workloads;
    let waits_for_recovery = plan
        .steps
        .iter()
        .any(|step| is_check(step) && step.kind == VerbKind::Recovery && step.node.is_some());
    if waits_for_recovery && !settings.only_warns {
        let text = "After each node, kup waits until its workloads have as many ready pods as before.";
        all.push(text.to_string());
    }
    all.extend(canary_load(plan).map(|text| format!("Before the other nodes start, {text}.")));
    if !settings.urls.is_empty() {
        all.push(format!("During the run, kup probes {} once a second.", settings.urls.join(", ")));
    }

    // Only the checks after the last change verify the result of the whole run.
    let after_changes = plan.steps.iter().rposition(Step::changes).map_or(0, |last| last + 1);
    let mut last_checks = IndexSet::new();
    for step in &plan.steps[after_changes..] {
        if is_check(step)
            && !matches!(step.kind, VerbKind::Recovery | VerbKind::NodeTest)
            && step.later.is_empty()
        {
            last_checks.insert(format!("`{}`", step.action));
        }
    }

    if last_checks.is_empty() {
        all.push("The playbook has no check after its last change.".to_string());
    } else {
        let names = Vec::from_iter(last_checks).join(", ");
        all.push(format!("The run is done only if these final checks pass: {names}."));
    }
    all
}

/// Says what runs on a drained canary while the other nodes wait for it.
pub(super) fn canary_load(plan: &Plan) -> Option<&'static str> {
    let moves_pods = plan.moves_canary_pods();
    let awaits_canary = |each: ScopeId| {
        let Some(lanes) = plan.lanes(each) else { return false };
        let waits = moves_pods || lanes.soak > 0 || plan.approvals.contains_key(&Gate::Scope(each));
        waits && (1..lanes.lanes.len()).contains(&lanes.canary)
    };
    let mut drains = plan.steps.iter().filter(|step| step.changes() && step.drains());
    drains.find(|drain| plan.around(drain.scope).any(awaits_canary))?;

    Some(if moves_pods {
        "kup moves one pod of each replicated, stateless Deployment back to the canary"
    } else {
        "the canary will be nearly empty (move pods back: `--set canary_pods=true`)"
    })
}

/// Returns whether a step only reads, and is a part of the run. A check that has passed in the plan runs again.
fn is_check(step: &Step) -> bool {
    step.effect == Effect::Reads && (step.work.is_wanted() || matches!(step.work, ExpectedWork::Done(_)))
}
