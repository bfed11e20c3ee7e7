//! When the stages of a plan run: how long each takes, when the run cannot be rolled back any more, and when it ends if
//! it has to wait for maintenance windows.

use std::collections::HashSet;
use std::time::Duration;

use dsl::program::Effect;
use dsl::window::Window;
use engine::plan::{self, Plan, ScopeId, Step, Work};
use indexmap::{IndexMap, IndexSet};

use crate::Context;
use crate::options::RunOptions;
use crate::plan::estimate::{Durations, about, rounded};
use crate::plan::names;
use crate::plan::planning::Planned;

/// The estimated duration of a stage or of the whole run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Estimated {
    /// The duration in milliseconds, without the steps whose duration is unknown.
    pub time: u64,
    /// Whether the durations of all steps are known.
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
    pub takes: Estimated,
}

/// The estimated times of a run.
#[derive(Debug)]
pub struct Timetable {
    /// The stages that do something, in their order.
    pub stages: Vec<StageTime>,
    /// The duration of the whole run if it never waits for an approval or a maintenance window.
    pub whole: Estimated,
    /// The verbs with an unknown duration.
    pub unknown: Vec<String>,
    /// When the first change starts that cannot be undone, in milliseconds since the start of the run.
    pub no_return: Option<u64>,
    /// When a run that starts now ends, if it needs maintenance windows.
    pub ends: Option<String>,
    /// Where the durations come from.
    source: String,
}

impl Estimated {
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
    /// Returns whether the run needs a maintenance window.
    pub fn has_windows(&self) -> bool {
        self.ends.is_some()
    }

    /// Estimates the times of a plan. Returns `None` if the plan changes nothing, or if it cannot run to its end.
    pub fn new(cx: &Context, args: &RunOptions, planned: &Planned) -> Option<Timetable> {
        let Planned { plan, session, .. } = planned;
        if !plan.has_work() {
            return None;
        }
        let mut durations = Durations::of_last_run(cx, args, "");
        durations.add_drains(&planned.plan, &planned.drains);
        let estimate_from = |time_of_day| durations.estimate(plan, &session.inventory, time_of_day);
        let estimate = estimate_from(None)?;
        let ends = plan.needed_windows().into_values().next().and_then(|text| {
            let window = Window::parse(&text).ok()?;
            let now = session.ports.clock.wall();
            let end = now + Duration::from_millis(estimate_from(Some(now))?.end);
            Some(window.local_time(i64::try_from(end.as_secs()).ok()?))
        });
        let unknown: IndexSet<&str> =
            estimate.unknown.iter().map(|id| plan.step(*id).action.as_str()).collect();
        let open: HashSet<ScopeId> =
            estimate.unknown.iter().filter_map(|id| plan.stage_of(plan.step(*id).scope)).collect();
        let stages = nodes_of_stages(plan).into_iter().map(|(stage, nodes)| {
            let (from, to) = estimate.scopes.get(&stage).copied().unwrap_or_default();
            StageTime {
                name: names::stage(plan, stage).unwrap_or_default().to_string(),
                nodes: plan::names(&nodes.into_iter().collect::<Vec<&str>>()),
                takes: Estimated { time: to - from, is_complete: !open.contains(&stage) },
            }
        });
        Some(Timetable {
            stages: stages.collect(),
            whole: Estimated { time: estimate.end, is_complete: unknown.is_empty() },
            unknown: unknown.into_iter().map(str::to_string).collect(),
            no_return: estimate.no_return,
            ends,
            source: match &durations.earlier_run {
                Some(run) => format!("run {run}"),
                None => "a small test cluster, where pods stop quickly".to_string(),
            },
        })
    }

    /// Returns the duration of the run on real machines, for users of simulated ones.
    pub fn on_real_machines(&self) -> String {
        let whole = self.whole.text();
        let source = &self.source;
        let without = self.not_included();
        format!("time on real machines, without faults: {whole} (from {source}{without})")
    }

    /// Names the verbs with an unknown duration, for the end of a sentence.
    pub fn not_included(&self) -> String {
        match self.unknown.as_slice() {
            [] => String::new(),
            verbs => format!("; not included: {}", verbs.join(", ")),
        }
    }

    /// Explains the times in sentences.
    pub fn explanation(&self) -> String {
        let mut text = format!("These times are estimated from {}.", self.source);
        if !self.unknown.is_empty() {
            text.push_str(&format!(" They do not include: {}.", self.unknown.join(", ")));
        }
        if let Some(ends) = &self.ends {
            text.push_str(&format!(" With its maintenance windows, a run that starts now ends at {ends}."));
        }
        text
    }
}

/// Returns the stages with steps that run, each with the nodes of these steps.
fn nodes_of_stages(plan: &Plan) -> IndexMap<ScopeId, IndexSet<&str>> {
    // A check that has passed runs again.
    let is_check = |step: &Step| step.effect == Effect::Reads && matches!(step.work, Work::Done(_));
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
        let text = |time, is_complete| Estimated { time, is_complete }.text();
        assert_eq!([text(90_000, true), text(90_000, false)], ["about 2m", "at least 2m"]);
        assert_eq!([text(5_000, true), text(5_000, false)], ["less than 1m", "unknown"]);
    }
}
