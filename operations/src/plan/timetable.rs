//! When the stages of a plan run: how long each takes, when the run cannot be rolled back any more, and when it ends if
//! it has to wait for maintenance windows.

use std::collections::HashSet;
use std::time::Duration;

use dsl::maintenance_window::MaintenanceWindow;
use dsl::program::{Effect, VerbKind};
use engine::plan::{self, ExpectedWork, Plan, ScopeId, Step, StepId};
use indexmap::{IndexMap, IndexSet};
use stdlib::drain_forecast::Pace;

use crate::plan::estimate::{ALLOWANCE, Estimate, about, rounded};
use crate::plan::forecast::Forecast;
use crate::plan::maintenance_windows::seconds;
use crate::plan::names;
use crate::plan::planning::ProbedPlan;

/// The estimated duration of a stage or of the whole run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EstimatedDuration {
    /// The duration in milliseconds, without the steps whose duration is unknown.
    pub time: u64,
    /// Whether kup knows the durations of all steps that can take long.
    pub(crate) is_complete: bool,
}

/// A stage that does something.
#[derive(Debug)]
pub struct StageTime {
    /// The name of the stage.
    pub name: String,
    /// The nodes of its steps, for example `w1 .. w9 (9)`.
    pub nodes: String,
    /// Its duration.
    pub takes: EstimatedDuration,
}

/// The estimated times of a run.
#[derive(Debug)]
pub struct Timetable {
    /// The stages that do something, in their order.
    pub stages: Vec<StageTime>,
    /// The duration of the whole run if it never waits for an approval or a maintenance window.
    pub whole: EstimatedDuration,
    /// The verbs with an unknown duration.
    pub unknown: Vec<String>,
    /// When the first change starts that cannot be undone, in milliseconds since the start of the run.
    pub no_return: Option<u64>,
    /// The shortest and the longest duration. `None` if a step can take any time, such as a command.
    pub range: Option<(u64, u64)>,
    /// The part of the whole in which a step runs, as `kup status` counts it. The rest are soak times.
    pub work: u64,
    /// The part of the work in which all steps only wait for pods.
    pub for_pods: u64,
    /// The times of a run that starts now, if it needs maintenance windows.
    pub in_windows: Option<InWindows>,
    /// When each change starts, in milliseconds from now. This includes the waits for maintenance windows.
    pub(crate) starts: Vec<(u64, StepId)>,
    /// The earlier run that has measured the durations of the steps.
    earlier_run: Option<String>,
}

/// The times of a run that waits for maintenance windows.
#[derive(Debug)]
pub struct InWindows {
    /// How long it waits for them, in milliseconds.
    pub waits: u64,
    /// The clock time at which it ends.
    pub ends: String,
    /// The same at the slow pace, if the duration has an upper limit.
    pub ends_at_worst: Option<String>,
    /// The window that closes too early, if this happens only at the slow pace.
    pub(super) tight: Option<String>,
    starts: Vec<(u64, StepId)>,
}

impl InWindows {
    fn new(planned: &ProbedPlan, forecast: &Forecast, without_windows: &Estimate) -> Option<InWindows> {
        let plan = &planned.plan;
        let window = MaintenanceWindow::parse(&plan.needed_windows().into_values().next()?).ok()?;
        let now = planned.session.ports.clock.wall();
        let estimate = |pace| forecast.estimate(plan, &planned.session.inventory, pace, Some(now));
        let clock = |end| window.local_time(seconds(now + Duration::from_millis(end)));
        let usual = estimate(Pace::Usual)?;
        let slow = estimate(Pace::Slow)?;
        let tight = slow.closes_early(plan, now).filter(|_| usual.closes_early(plan, now).is_none());
        Some(InWindows {
            waits: usual.end.saturating_sub(without_windows.end),
            ends: clock(usual.end),
            ends_at_worst: usual.has_upper_limit(plan).then(|| clock(slow.end.max(usual.end))),
            tight: tight.map(|(window, _)| window),
            starts: usual.changes,
        })
    }
}

impl EstimatedDuration {
    /// Formats the duration for people.
    pub fn text(self) -> String {
        match self.is_complete {
            true => about(self.time),
            false if self.time < 60_000 => "unknown".to_string(),
            false => format!("at least {}", rounded(self.time)),
        }
    }
}

impl Timetable {
    /// Collects the times of a plan. `estimate` has the usual pace.
    pub(super) fn new(
        planned: &ProbedPlan,
        forecast: &Forecast,
        estimate: &Estimate,
        other_paces: &[Estimate],
    ) -> Timetable {
        let plan = &planned.plan;
        let is_complete = estimate.has_upper_limit(plan);
        let ends = other_paces.iter().chain([estimate]).map(|one| one.end);
        let range = if is_complete { ends.clone().min().zip(ends.max()) } else { None };

        // Find the verbs whose duration is unknown, and their stages.
        let mut unknown: IndexSet<&str> = IndexSet::new();
        let mut uncertain_stages: HashSet<ScopeId> = HashSet::new();
        for id in &estimate.unknown {
            let step = plan.step(*id);
            // A step that only looks at the cluster ends at once, unless it waits for pods, and the forecast has that wait.
            if step.can_change() || step.kind == VerbKind::Query || forecast.drains.cluster.is_none() {
                unknown.insert(step.action.as_str());
                uncertain_stages.extend(plan.stage_of(step.scope));
            }
        }

        let mut stages = Vec::new();
        for (stage, nodes) in nodes_of_stages(plan) {
            let (from, to) = estimate.scopes.get(&stage).copied().unwrap_or_default();
            let time = to - from;
            // A stage with such a verb still gets a time if the whole run has one, and its known steps take at least a minute.
            let is_known = !uncertain_stages.contains(&stage) || (is_complete && time >= 60_000);
            stages.push(StageTime {
                name: names::stage(plan, stage).unwrap_or_default().to_string(),
                nodes: plan::names(&nodes.into_iter().collect::<Vec<&str>>()),
                takes: EstimatedDuration { time, is_complete: is_known },
            });
        }

        let in_windows = InWindows::new(planned, forecast, estimate);
        Timetable {
            starts: in_windows.as_ref().map_or(&estimate.changes, |times| &times.starts).clone(),
            stages,
            whole: EstimatedDuration { time: estimate.end, is_complete },
            unknown: unknown.into_iter().map(str::to_string).collect(),
            no_return: estimate.no_return,
            range,
            work: estimate.work + estimate.for_pods,
            for_pods: estimate.for_pods,
            in_windows,
            earlier_run: forecast.durations.earlier_run.clone(),
        }
    }

    /// Returns the duration with its range: `about 46m (between 30m and 2h50m)`.
    pub fn with_range(&self) -> String {
        let range = match self.range {
            Some((0..60_000, longest @ 60_000..)) => format!(" (at most {})", rounded(longest)),
            Some((shortest, longest @ 60_000..)) => {
                format!(" ({} to {})", rounded(rounded_down(shortest)), rounded(longest))
            }
            Some(_) | None => String::new(),
        };
        self.whole.text() + &range
    }

    /// Returns the work apart from the waits, or `None` if the run hardly waits.
    pub fn parts(&self) -> Option<String> {
        let soak = self.whole.time - self.work;
        let pods = (self.for_pods >= 60_000)
            .then(|| format!(" ({} of it waiting for pods)", rounded(self.for_pods)));
        let soak = (soak >= 60_000).then(|| format!(", {} of soak time", rounded(soak)));
        let waits: String = pods.into_iter().chain(soak).collect();
        (!waits.is_empty()).then(|| format!("{} of work{waits}", rounded(self.work)))
    }

    /// Names the verbs with an unknown duration.
    pub fn not_included(&self) -> Option<String> {
        let limit = self.range.map(|_| format!("; the upper limit allows {} for each", rounded(ALLOWANCE)));
        let verbs = self.unknown.join(", ");
        (!verbs.is_empty()).then(|| format!("not included: {verbs}{}", limit.unwrap_or_default()))
    }

    /// Describes the wait for maintenance windows.
    pub fn wait_for_windows(&self) -> Option<String> {
        let InWindows { waits, ends, ends_at_worst, .. } = self.in_windows.as_ref()?;
        let waits = if *waits < 60_000 {
            String::new()
        } else {
            format!("waits {} for its window and ", about(*waits))
        };
        let worst = ends_at_worst.as_ref().map(|worst| format!(", at worst {worst}")).unwrap_or_default();
        Some(format!("a run started now {waits}finishes {ends}{worst}"))
    }

    /// Names the earlier run that has measured the steps.
    pub fn measured_by(&self) -> Option<String> {
        self.earlier_run.as_ref().map(|run| format!("step durations are based on run {run}"))
    }

    /// Says where the times come from.
    pub fn explanation(&self) -> String {
        let source = match &self.earlier_run {
            Some(run) => format!("based on run {run}"),
            None => "kup's defaults; downloads, reboots and cloud providers can be much slower".to_string(),
        };
        format!(
            "Step durations are {source}. The upper limit assumes slower steps, and that every pod uses its full grace period."
        )
    }
}

/// Returns the longest time that is not above this one, and that [`rounded`] keeps.
fn rounded_down(ms: u64) -> u64 {
    let step = match ms / 60_000 {
        0..180 => 60_000,
        180..2880 => 300_000,
        2880.. => 3_600_000,
    };
    ms - ms % step
}

/// Returns the stages with steps that run, each with the nodes of these steps.
fn nodes_of_stages(plan: &Plan) -> IndexMap<ScopeId, IndexSet<&str>> {
    // A check that has passed runs again.
    let is_check = |step: &Step| step.effect == Effect::Reads && matches!(step.work, ExpectedWork::Done(_));
    let mut stages: IndexMap<ScopeId, IndexSet<&str>> = IndexMap::new();
    for step in plan.steps.iter().filter(|step| step.work.is_wanted() || is_check(step)) {
        if let Some(stage) = plan.stage_of(step.scope) {
            stages.entry(stage).or_default().extend(step.node.as_deref());
        }
    }
    stages
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_duration_with_an_unknown_part_is_a_lower_limit() {
        let text = |time, is_complete| EstimatedDuration { time, is_complete }.text();
        assert_eq!([text(90_000, true), text(90_000, false)], ["about 2m", "at least 2m"]);
        assert_eq!([text(5_000, true), text(5_000, false)], ["less than 1m", "unknown"]);
    }
}
