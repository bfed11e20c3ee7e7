//! When a run stops by itself, and what it verifies. Both follow from the steps and the settings of its plan.

use std::collections::BTreeSet;

use dsl::program::{Effect, Kind, OnFailure};
use dsl::value::duration;
use engine::plan::{Plan, Step, Work, names};
use indexmap::IndexSet;
use operations::wording::count;

/// Returns a sentence for each reason for which the run stops.
pub(super) fn stops(plan: &Plan) -> Vec<String> {
    let mut all = vec![match plan.on_failure {
        OnFailure::Pause(_) | OnFailure::Continue(0) => {
            "If a step still fails after its retries, kup finishes the nodes that it has begun, and pauses."
                .to_string()
        }
        OnFailure::Continue(most) => format!(
            "kup continues with up to {}. Such a worker stays out of service, and the pods that need it stay down. The next drain of the same application can then fail too. kup pauses if a canary or a control plane node fails.",
            count(most as usize, "failed worker")
        ),
        OnFailure::Rollback => "If a step still fails after its retries, kup rolls the run back.".to_string(),
        OnFailure::Abort => {
            "If a step still fails after its retries, kup ends the run, and undoes nothing.".to_string()
        }
    }];
    let drains = plan.steps.iter().filter(|step| step.changes() && step.drains());
    let timeouts: BTreeSet<u64> = drains.map(|step| step.timeout).collect();
    if let Some((shortest, longest)) = timeouts.first().zip(timeouts.last()) {
        let other = if longest > shortest {
            format!(", on some nodes after {}", duration(*longest))
        } else {
            String::new()
        };
        all.push(format!("A drain fails after {}{other}.", duration(*shortest)));
    }
    let Some(settings) = &plan.applications else { return all };
    all.extend((!timeouts.is_empty()).then(|| match settings.only_warns {
        true => "kup does not stop for applications that lack pods, because `health` is `warn`.".to_string(),
        false => format!(
            "When a node is back, kup waits for its applications. It pauses if one of them gets no new ready pod for {}. A startup probe or a GPU gives it more time.",
            duration(settings.recovery_timeout)
        ),
    }));
    if !settings.of_nodes.is_empty() {
        let nodes: Vec<&str> = settings.of_nodes.keys().map(String::as_str).collect();
        all.push(format!("An attachment gives another `health` or `recovery_timeout` to {}.", names(&nodes)));
    }
    for (budget, subject) in
        [(settings.harm, settings.urls.join(" or ")), (settings.api_harm, "the API".into())]
    {
        all.extend(
            budget.map(|budget| {
                format!("kup pauses if {subject} has failed for {} in total.", duration(budget))
            }),
        );
    }
    all
}

/// Returns a sentence for each thing that the run verifies.
pub(super) fn verifications(plan: &Plan) -> Vec<String> {
    let runs = |step: &&Step| {
        step.effect == Effect::Reads && (step.work.is_wanted() || matches!(step.work, Work::Done(_)))
    };
    let has_step =
        |kind: Kind| plan.steps.iter().filter(runs).any(|step| step.kind == kind && step.node.is_some());
    let settings = plan.applications.as_ref();
    let mut all = Vec::new();
    if has_step(Kind::Recovery) && settings.is_some_and(|settings| !settings.only_warns) {
        all.push(
            "After each node, kup waits until its applications have as many ready pods as before."
                .to_string(),
        );
    }
    if let Some(settings) = settings.filter(|settings| !settings.urls.is_empty()) {
        all.push(format!("During the run, kup requests {} once a second.", settings.urls.join(", ")));
    }
    let last_change = plan.steps.iter().rposition(Step::changes).map_or(0, |last| last + 1);
    let at_end = plan.steps[last_change..]
        .iter()
        .filter(runs)
        .filter(|step| step.kind != Kind::Recovery && step.later.is_empty());
    let at_end: IndexSet<String> = at_end.map(|step| format!("`{}`", step.action)).collect();
    all.push(match at_end.is_empty() {
        true => "The playbook has no check after its last change.".to_string(),
        false => {
            format!("The run is done only if these last steps pass: {}.", Vec::from_iter(at_end).join(", "))
        }
    });
    all
}
