//! The one forecast of a run: its duration, its impact on each workload, and its dangers.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use engine::inventory::Inventory;
use engine::plan::Plan;
use runtime::readonly::read_only;
use stdlib::drain_forecast::{
    self, DrainForecast, DrainVerdict, Pace, PlanForecast, ReplacedNodes, TimelineEffects,
};

use crate::plan::estimate::{Estimate, StepDurations, about};
use crate::plan::planning::ProbedPlan;
use crate::plan::timetable::Timetable;
use crate::wording::first_of;

/// What a run without faults will do.
pub struct Forecast {
    /// Its drains, and their impact.
    pub drains: PlanForecast,
    /// Its times. `None` if it changes nothing.
    pub times: Option<Timetable>,
    /// The PDBs or workloads that set its pace, and the time that a loose PDB would save.
    pub(crate) bottleneck: Option<String>,
    /// The durations of its steps.
    pub(crate) durations: StepDurations,
}

impl Forecast {
    /// Reads the pods, and plays the run through.
    pub(crate) async fn of(planned: &ProbedPlan, durations: StepDurations) -> Forecast {
        let mut forecast =
            Forecast { drains: drains_of(planned).await, times: None, bottleneck: None, durations };
        if planned.plan.has_work() {
            forecast.play_through(planned);
        }
        forecast
    }

    /// Estimates a run on this cluster. `plan` is the forecast's own, or the same one with another batch.
    pub(super) fn estimate(
        &self,
        plan: &Arc<Plan>,
        nodes: &Arc<Inventory>,
        pace: Pace,
        start: Option<Duration>,
    ) -> Option<Estimate> {
        self.durations.estimate(plan, nodes, self.drains.timeline(pace), pace, start)
    }

    /// Plays the run through at each pace.
    fn play_through(&mut self, planned: &ProbedPlan) {
        let (plan, inventory) = (&planned.plan, &planned.session.inventory);
        let has_pods = self.drains.cluster.is_some();
        let Some(usual) = self.estimate(plan, inventory, Pace::Usual, None) else {
            if has_pods {
                self.drains.unknown.push("kup cannot simulate this run to completion".to_string());
            }
            return;
        };
        // The other paces give the range.
        let mut others: Vec<Estimate> = Vec::new();
        if has_pods || usual.has_upper_limit(plan) {
            for pace in [Pace::Fast, Pace::Slow] {
                others.extend(self.estimate(plan, inventory, pace, None));
            }
        }

        let seen: Vec<&TimelineEffects> =
            [&usual].into_iter().chain(&others).filter_map(|one| one.seen.as_ref()).collect();
        self.drains.conclude(plan, inventory, &planned.session.playbook_dir, &seen);

        self.bottleneck = self.bottleneck(planned, &usual);

        // Keep the waits for pods, for later estimates that have no timeline.
        self.durations.delays =
            usual.delays.iter().map(|(id, time)| (plan.step(*id).key.clone(), *time)).collect();
        self.times = Some(Timetable::new(planned, self, &usual, &others));
    }

    fn bottleneck(&self, planned: &ProbedPlan, usual: &Estimate) -> Option<String> {
        const WORTH_SAYING: u64 = 10 * 60_000;

        let time = usual.work.max(2 * WORTH_SAYING) / 2;
        let saved_by = |timeline| {
            let inventory = &planned.session.inventory;
            let relaxed =
                self.durations.estimate(&planned.plan, inventory, Some(timeline), Pace::Usual, None)?;
            let saved = usual.end.checked_sub(relaxed.end)?;
            (saved >= WORTH_SAYING.max(usual.work / 10)).then(|| about(saved))
        };

        if let Some((names, timeline)) = self.drains.with_relaxed_budgets(time)
            && let Some(saved) = saved_by(timeline)
        {
            let subject = if names.len() == 1 { "a PDB sets" } else { "PDBs set" };
            return Some(format!(
                "{subject} the pace: {}; `maxUnavailable: 25%` would save {saved}",
                first_of(&names)
            ));
        }
        let (names, timeline) = self.drains.with_added_budgets(time)?;
        let (subject, saved) = (
            if names.len() == 1 { "a workload without a PDB sets" } else { "workloads without a PDB set" },
            saved_by(timeline)?,
        );
        Some(format!(
            "{subject} the pace, one pod at a time: {}; a PDB with `maxUnavailable: 25%` would save {saved}",
            first_of(&names)
        ))
    }
}

/// Reads the cluster whose drains are played through.
async fn drains_of(planned: &ProbedPlan) -> PlanForecast {
    let ProbedPlan { plan, session, view, .. } = planned;
    let inventory = &session.inventory;
    let replacement = ReplacedNodes::of(plan, inventory);
    if replacement.is_none() && !plan.steps.iter().any(|step| step.changes() && step.drains()) {
        return PlanForecast::default();
    }

    let Some(estimate) = StepDurations::default().estimate(plan, inventory, None, Pace::Usual, None) else {
        let unknown = vec!["the order of the steps is unknown".into()];
        return PlanForecast { unknown, ..PlanForecast::default() };
    };
    let mut forecast =
        drain_forecast::of_plan(&read_only(view.ports().clone()), plan, &estimate.changes, replacement).await;
    if let Some(cluster) = &mut forecast.cluster {
        Arc::make_mut(cluster).note_logins(inventory);
    }
    forecast
}

/// Returns the nodes whose drains evict no pod.
pub fn nodes_without_pods(forecast: &PlanForecast) -> HashSet<&str> {
    let has_pods = |drain: &&DrainForecast| drain.pods > 0 || drain.verdict != DrainVerdict::Ok;
    let used: HashSet<&str> =
        forecast.drains.iter().filter(has_pods).map(|drain| drain.node.as_str()).collect();
    forecast.drains.iter().map(|drain| drain.node.as_str()).filter(|node| !used.contains(node)).collect()
}
