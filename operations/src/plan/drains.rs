//! Forecasts the drains of a plan, and adds their times to its estimate.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use engine::event::Failure;
use engine::plan::Plan;
use runtime::port::Ports;
use runtime::readonly::read_only;
use stdlib::drain_forecast::{self, DrainForecast, DrainVerdict, PlanForecast};

use crate::plan::estimate::Durations;
use crate::plan::planning::Planned;

/// Forecasts the drains of a plan, and adds the result to the plan. An application that a batch stops blocks the run, unless a
/// person has accepted this.
pub async fn forecast_drains(planned: &mut Planned) {
    planned.drains = drains_of(planned, &planned.session.ports).await;
    for (key, finding) in &planned.drains.stopped {
        match planned.plan.accepted.iter().position(|accepted| accepted.finding == finding.name()) {
            Some(place) => Arc::make_mut(&mut planned.plan).accepted[place].found = true,
            None => {
                let step = planned.plan.ids().find(|id| planned.plan.step(*id).key == *key);
                planned.blockers.extend(step.map(|step| (step, Failure::of(vec![finding.clone()]))));
            }
        }
    }
}

/// Forecasts the drains for the estimate of a rehearsal, which then includes the time of slow drains. In a large cluster, the forecast
/// would have to list all pods only for this, so the estimate treats all drains as usual ones.
pub async fn drains_for_estimate(planned: &Planned, ports: &Ports) -> PlanForecast {
    match planned.session.is_large_run() {
        true => PlanForecast::default(),
        false => drains_of(planned, ports).await,
    }
}

/// Forecasts the drains of a plan, in the order in which the scheduler would start them.
async fn drains_of(planned: &Planned, ports: &Ports) -> PlanForecast {
    let Planned { plan, session, .. } = planned;
    if !plan.steps.iter().any(|step| step.changes() && step.drains()) {
        return PlanForecast::default();
    }
    let inventory = &session.inventory;
    let Some(estimate) = Durations::default().estimate(plan, inventory, None) else {
        let unknown = vec!["the order of the steps is unknown".into()];
        return PlanForecast { unknown, ..PlanForecast::default() };
    };
    drain_forecast::of_plan(&read_only(ports.clone()), inventory, plan, &estimate.changes).await
}

impl Durations {
    /// Adds the durations of the slow drains, and the waits for applications.
    pub(super) fn add_drains(&mut self, plan: &Plan, forecast: &PlanForecast) {
        let slow = forecast.drains.iter().filter(|drain| drain.verdict == DrainVerdict::Slow);
        self.slow = slow.map(|drain| (drain.step.clone(), drain.ms)).collect();
        let by_step: HashMap<&str, &DrainForecast> =
            forecast.drains.iter().map(|drain| (drain.step.as_str(), drain)).collect();
        let mut recoveries: HashMap<&str, u64> = HashMap::new();
        for step in &plan.steps {
            if let Some(drain) = by_step.get(step.key.as_str()) {
                self.waits.insert(step.key.clone(), drain.waits_ms);
                recoveries.insert(&drain.node, drain.recovery_ms);
            } else if let Some(time) = step.recovered_node().and_then(|node| recoveries.remove(node)) {
                self.waits.insert(step.key.clone(), time);
            }
        }
    }
}

/// Returns the nodes whose drains evict no pod.
pub fn nodes_without_pods(forecast: &PlanForecast) -> HashSet<&str> {
    let has_pods = |drain: &&DrainForecast| drain.pods > 0 || drain.verdict != DrainVerdict::Ok;
    let used: HashSet<&str> =
        forecast.drains.iter().filter(has_pods).map(|drain| drain.node.as_str()).collect();
    forecast.drains.iter().map(|drain| drain.node.as_str()).filter(|node| !used.contains(node)).collect()
}
