//! The one forecast of a run: its duration, its impact on each application, and its dangers. The plan, the change request, the
//! rehearsal and the time left of a run all read it from [`Planned`].

use std::collections::HashSet;
use std::sync::Arc;

use engine::problem::Failure;
use runtime::port::Ports;
use runtime::readonly::read_only;
use stdlib::drain_forecast::{self, DrainForecast, DrainVerdict, Pace, PlanForecast, Replacement, Seen};

use crate::Context;
use crate::environment::simulation::Simulation;
use crate::options::RunOptions;
use crate::plan::checks::drains::advise_on_budgets;
use crate::plan::checks::losses::join_refusals;
use crate::plan::checks::needs;
use crate::plan::estimate::{Durations, Estimate};
use crate::plan::planning::Planned;
use crate::plan::timetable::Timetable;

/// Adds the forecast to a plan. An application that a batch stops blocks the run, unless a person has accepted this.
#[runtime::boxed(?Send)]
pub async fn forecast(cx: &Context, args: &RunOptions, planned: &mut Planned) {
    planned.drains = match planned.view.take() {
        Some(view) => drains_of(planned, view.ports()).await,
        None => drains_of(planned, &planned.session.ports).await,
    };
    play_through(planned, Durations::of_last_run(cx, args, ""));

    // Each application that a batch stops is either accepted, or blocks the step with this key.
    for (key, finding) in &planned.drains.stopped {
        match planned.plan.accepted.iter().position(|accepted| accepted.finding == finding.name()) {
            Some(place) => Arc::make_mut(&mut planned.plan).accepted[place].found = true,
            None => {
                let step = planned.plan.ids().find(|id| planned.plan.step(*id).key == *key);
                planned.blockers.extend(step.map(|step| (step, Failure::of(vec![finding.clone()]))));
            }
        }
    }

    needs::check_forecast(cx, args, planned).await;
    join_refusals(&mut planned.blockers, &planned.drains.losses);
    join_refusals(&mut planned.risks, &planned.drains.losses);
    advise_on_budgets(planned, &cx.global);

    // Mark the accepted findings that the forecast has used.
    let losses = planned.drains.losses.all().flat_map(|loss| loss.accepted_as.iter().cloned());
    for name in losses.chain(planned.drains.given_up.iter().cloned()) {
        for accepted in Arc::make_mut(&mut planned.plan).accepted.iter_mut() {
            if accepted.finding == name {
                accepted.found = true;
            }
        }
    }
}

/// Adds the forecast to the plan of a rehearsal. It reads a second cluster with the same shape, so the rehearsal need not wait.
pub fn forecast_rehearsal(cx: &Context, args: &RunOptions, planned: &mut Planned, simulation: &Simulation) {
    planned.drains = sim::runtime_without_io().block_on(async {
        let cluster = simulation.cluster(0, Vec::new());
        drains_of(planned, &cluster.ports()).await
    });
    // Earlier runs on real machines show how long this one will take on them.
    play_through(planned, Durations::of_last_run(cx, &RunOptions { sim: None, ..args.clone() }, ""));
}

/// Reads the cluster whose drains are played through.
async fn drains_of(planned: &Planned, ports: &Ports) -> PlanForecast {
    let Planned { plan, session, .. } = planned;
    let inventory = &session.inventory;
    let replacement = Replacement::of(plan, inventory);
    if replacement.is_none() && !plan.steps.iter().any(|step| step.changes() && step.drains()) {
        return PlanForecast::default();
    }

    let Some(estimate) = Durations::default().estimate(plan, inventory, None, Pace::Usual, None) else {
        let unknown = vec!["the order of the steps is unknown".into()];
        return PlanForecast { unknown, ..PlanForecast::default() };
    };
    let mut forecast =
        drain_forecast::of_plan(&read_only(ports.clone()), plan, &estimate.changes, replacement).await;
    if let Some(cluster) = &mut forecast.cluster {
        std::sync::Arc::make_mut(cluster).note_logins(inventory);
    }
    forecast
}

/// Plays the run through at each pace, and adds its times, its drains, its impact and its dangers to the plan.
fn play_through(planned: &mut Planned, durations: Durations) {
    planned.durations = durations;
    if !planned.plan.has_work() {
        return;
    }

    let has_pods = planned.drains.cluster.is_some();
    let Some(usual) = planned.estimate(&planned.plan, Pace::Usual, None) else {
        if has_pods {
            planned.drains.unknown.push("kup cannot simulate this run to completion".to_string());
        }
        return;
    };
    // The other paces give the range.
    let mut others: Vec<Estimate> = Vec::new();
    if has_pods || usual.has_upper_limit(&planned.plan) {
        for pace in [Pace::Fast, Pace::Slow] {
            others.extend(planned.estimate(&planned.plan, pace, None));
        }
    }

    let seen: Vec<&Seen> = [&usual].into_iter().chain(&others).filter_map(|one| one.seen.as_ref()).collect();
    planned.drains.conclude(&planned.plan, &planned.session.inventory, &seen);

    // Keep the waits for pods, for later estimates that have no timeline.
    let key = |id| planned.plan.step(id).key.as_str();
    planned.durations.delays = usual.delays.iter().map(|(id, time)| (key(*id).to_string(), *time)).collect();
    planned.times = Some(Timetable::new(planned, &usual, &others));
}

/// Returns the nodes whose drains evict no pod.
pub fn nodes_without_pods(forecast: &PlanForecast) -> HashSet<&str> {
    let has_pods = |drain: &&DrainForecast| drain.pods > 0 || drain.verdict != DrainVerdict::Ok;
    let used: HashSet<&str> =
        forecast.drains.iter().filter(has_pods).map(|drain| drain.node.as_str()).collect();
    forecast.drains.iter().map(|drain| drain.node.as_str()).filter(|node| !used.contains(node)).collect()
}
