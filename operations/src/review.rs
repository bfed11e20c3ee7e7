//! Turns a probed plan into its finished review. Every command that shows or starts a plan gets it from here.

use std::sync::{Arc, OnceLock};

use dsl::program::{VerbKind, VerbProperty};
use engine::plan::Plan;
use runtime::driver::{self, BrokenScript};
use stdlib::finding::{REHEARSAL_FAILURE, UNJUDGED_STEPS};
use stdlib::node::extras::{self, ExtraStepFacts};
use stdlib::preflight::of_plan::{StepFinding, certificates, rehearsal};

use crate::Context;
use crate::environment::simulation::Simulation;
use crate::plan::checks::{self, data_loss, drains, local_node, steps, stopped_runs};
use crate::plan::estimate::StepDurations;
use crate::plan::forecast::Forecast;
use crate::plan::issue::{PlanIssue, Topic};
use crate::plan::names::step_name;
use crate::plan::planning::ProbedPlan;
use crate::plan::request::RunRequest;
use crate::plan::review::{PlanReview, Rehearsed};
use crate::plan::verdict::PlanIssues;
use crate::plan::{laws, other_upgrades};
use crate::record::cluster_name::ClusterName;
use crate::rehearsal::judge;

/// Rehearses and forecasts a plan, and judges all that was found. `durations` are those of an earlier run.
#[runtime::boxed(?Send)]
pub async fn review(
    cx: &Context,
    request: &RunRequest,
    planned: ProbedPlan,
    durations: StepDurations,
) -> PlanReview {
    let ProbedPlan { plan, session, .. } = &planned;
    let address_holder = extras::address_holder(plan, session).await;
    let shape = request.environment.simulation().map(Simulation::shape);
    let mut rehearsed = judge(&planned, &request.program, shape, address_holder.as_deref());
    let forecast = Forecast::of(&planned, durations).await;
    let drains = &forecast.drains;

    // A user cannot add an `allow` to a shipped playbook, which has its own tests. So its rehearsal only warns.
    let is_shipped = laws::is_shipped(&request.sources);
    let mut found = of_rehearsal(plan, &mut rehearsed, is_shipped);
    if !is_shipped {
        found.extend(predicted_failure(&planned, &rehearsed).await);
    }
    found.extend(driver::broken_scripts(plan, session).into_iter().map(|broken| of_script(plan, broken)));
    for (key, finding) in &drains.stopped {
        let step = plan.ids().find(|id| plan.step(*id).key == *key);
        found.extend(step.map(|step| StepFinding { step, refuses: true, finding: finding.clone() }));
    }
    found.extend(drains::certain_failures(plan, &session.inventory, drains));
    found.extend(stopped_runs::findings(cx, &request.args, &planned));
    if let Some(times) = &forecast.times {
        found.extend(certificates::check(plan, session.for_probes(), &times.starts).await);
    }

    let mut early_warnings = planned.selection_warnings.clone();
    if request.environment.is_real() {
        early_warnings.extend(local_node::warning(&planned).await);
    }
    for (step, why) in driver::unsendable(plan, &session.secrets).await {
        early_warnings.push(PlanIssue::new(
            Topic::Risk,
            step,
            format!("its request will not be sent: {why}"),
        ));
    }
    let around = ExtraStepFacts {
        address_holder,
        node_ports: extras::node_ports(plan, session).await,
        shortcuts: extras::shortcuts(plan, session).await,
        has_balancers: drains.has_balancers,
        has_autoscaler: drains.has_autoscaler,
    };

    // Apply the acceptances, and complete the advice.
    let ProbedPlan { mut plan, session, mut failed, mut violations, lost, paths, .. } = planned;
    let used = drains.losses.all().flat_map(|loss| &loss.accepted_as).chain(&drains.given_up);
    failed.add(Arc::make_mut(&mut plan), found, used.cloned().collect());
    data_loss::join_refusals(&mut failed.blockers, &drains.losses);
    data_loss::join_refusals(&mut failed.risks, &drains.losses);
    drains::advise_on_budgets(&mut failed, &plan, &session.inventory, drains);
    for (_, failure) in failed.blockers.iter_mut().chain(&mut failed.fails_now).chain(&mut failed.risks) {
        failure.hint = other_upgrades::with_settings(&failure.hint, &request.args, &plan, &session.inventory);
        cx.global.complete_failure(failure);
    }
    violations.extend(rehearsed.violations.iter().filter(|_| !is_shipped).cloned());

    let [blockers, fails_now, warnings, risks] = steps::issues(&plan, &failed, &drains.losses);
    let broken_laws = violations.into_iter().map(PlanIssue::of_violation).collect();
    let issues = vec![blockers, early_warnings, fails_now, warnings, risks, broken_laws];

    let mut review = PlanReview {
        own_steps: extras::describe(&plan, &session.inventory, &around),
        cluster: ClusterName { simulated: !request.environment.is_real(), ..ClusterName::default() },
        issues: PlanIssues::default(),
        hash: OnceLock::new(),
        rollback: OnceLock::new(),
        stage_rollbacks: OnceLock::new(),
        plan,
        session,
        forecast,
        rehearsed,
        lost,
        paths,
    };
    checks::add_issues(&mut review, issues, request, &cx.global);
    review
}

/// Returns the findings of a rehearsal. Those of a shipped playbook become its warnings.
fn of_rehearsal(plan: &Plan, rehearsed: &mut Rehearsed, is_shipped: bool) -> Vec<StepFinding> {
    let hint = "confirm that these steps violate no safety rule, for example that they need no drain";
    let mut found = Vec::new();
    for (step, why) in &rehearsed.unjudged {
        let finding = UNJUDGED_STEPS.here(format!("unverified: {why}")).with_hint(hint);
        found.push(StepFinding { step: *step, refuses: true, finding });
    }
    if is_shipped {
        let broken =
            rehearsed.violations.iter().map(|broken| format!("{}: {}", broken.law.name(), broken.text));
        let unverified =
            found.drain(..).map(|one| format!("{}: {}", step_name(plan, one.step), one.finding.text));
        rehearsed.warnings.extend(broken.chain(unverified));
    }
    found
}

/// Returns the finding for a script that fails before any request. It only warns if the run may skip the step.
fn of_script(plan: &Plan, BrokenScript { step, action, error }: BrokenScript) -> StepFinding {
    let whose = if plan.step(step).action == action { "" } else { "in a hook, " };
    let text = format!("{whose}the script `{action}` fails before any request: {error}");
    StepFinding { step, refuses: !plan.step(step).maybe, finding: REHEARSAL_FAILURE.at(&action, text) }
}

/// Returns the first failure of one of kup's verbs in the rehearsal. It blocks the plan if the real cluster confirms its cause.
async fn predicted_failure(planned: &ProbedPlan, rehearsed: &Rehearsed) -> Option<StepFinding> {
    let plan = &planned.plan;
    let mut doubt = None;
    let mut has_assumed_change = false;
    for (id, failure) in &rehearsed.failures {
        // The model lacks the user's commands, files and objects, so their failures predict nothing.
        let step = plan.step(*id);
        let is_users =
            step.is_custom() || matches!(step.kind, VerbKind::Query | VerbKind::Condition | VerbKind::Object);
        let failure = if is_users || plan.scripts.contains_key(&step.action) {
            None
        } else if step.has(VerbProperty::AwaitsRollout) {
            rehearsal::unfinished_rollout(step, planned.session.for_probes()).await
        } else {
            Some(failure.clone())
        };

        if let Some(failure) = failure {
            let finding = |text| REHEARSAL_FAILURE.at(&step.action, text).with_hint(&failure.hint);
            if !has_assumed_change
                && let Some(step) = rehearsal::confirm(plan, planned.session.for_probes(), *id).await
            {
                let text = format!("the run will stop here, as its rehearsal did: {}", failure.message);
                return Some(StepFinding { step, refuses: true, finding: finding(text) });
            }
            let gap = match rehearsal::doubt(plan, &planned.session.playbook_dir, *id) {
                Some(other) => format!("cannot tell what {other} does"),
                None => "cannot simulate everything".to_string(),
            };
            let text = format!("the run may stop here; its rehearsal did, but {gap}: {}", failure.message);
            doubt.get_or_insert(StepFinding { step: *id, refuses: false, finding: finding(text) });
        }
        has_assumed_change |= step.changes();
    }
    doubt
}
