//! Estimates how long a run takes. Each step takes as long as others with the same verb, and also waits for its pods.

mod estimator;

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dsl::program::{Effect, VerbKind};
use engine::inventory::Inventory;
use engine::plan::{Plan, Step, UsualDuration};
use engine::scheduler::Scheduler;
use runtime::journal::RunDir;
use stdlib::args::{SoakArgs, VerbArgs};
use stdlib::drain_forecast::{Pace, Timeline};

use self::estimator::Estimator;
use crate::Context;
use crate::library::shipped;
use crate::options::RunOptions;
use crate::options::stored::{is_run_of, load_run_options};
use crate::record::run_record::RunRecord;
use crate::record::summary::{RunSummary, StepActivity, StepResult};
use crate::wording::without_node;

pub(crate) use self::estimator::ALLOWANCE;
pub use self::estimator::Estimate;

/// The number of earlier runs among which kup looks for one with the same playbook.
const MAX_EARLIER_RUNS: usize = 20;

/// The file in the folder of a run with the waits for pods that its forecast expected.
const DELAYS_FILE: &str = "delays.json";

/// How long a drain needs for its requests, in milliseconds. The time in its header also has the wait for pods.
const DRAIN_REQUESTS: u64 = 2_000;

/// How long a command of a built-in playbook takes, in milliseconds. Those of users can take any time.
const BUILT_IN_COMMAND: u64 = 5_000;

/// The typical durations of steps. Those that a run has measured come first, and then those in the headers of the verbs.
#[derive(Clone, Debug, Default)]
pub struct StepDurations {
    /// The number of measured steps of each kind, and their total duration in milliseconds.
    measured: HashMap<(String, bool), (u64, u64)>,
    /// The earlier run that has measured them, if any.
    pub(crate) earlier_run: Option<String>,
    /// How long steps wait for pods according to the forecast, by key, in milliseconds.
    pub(crate) delays: HashMap<String, u64>,
    /// Whether the playbook is built in and unedited.
    is_built_in: bool,
}

impl StepDurations {
    /// Returns the defaults for a playbook.
    pub fn of_playbook(file: &Path) -> StepDurations {
        StepDurations { is_built_in: shipped::at(file).is_some(), ..StepDurations::default() }
    }

    /// Returns what the last real run of the same playbook has measured. `run` is the run that needs the durations, or
    /// an empty string before it starts. A simulated cluster is faster or slower than a real one, so it uses only the
    /// headers.
    pub(crate) fn of_last_run(cx: &Context, args: &RunOptions, run: &str) -> StepDurations {
        let mut durations = args.file.as_deref().map(StepDurations::of_playbook).unwrap_or_default();
        let Some(store) = cx.store().ok().filter(|_| args.sim.is_none()) else { return durations };
        let runs = store.begun().unwrap_or_default();
        let is_alike = |earlier: &&String| {
            let folder = store.open(Some(earlier.as_str()));
            earlier.as_str() != run && folder.is_ok_and(|folder| is_run_of(&folder, args))
        };
        let last = runs.iter().rev().take(MAX_EARLIER_RUNS).find(is_alike);
        if let Some(saved) = last.and_then(|run| RunRecord::load(cx, store.open(Some(run)).ok()?).ok()) {
            let summary = saved.summary();
            // A run that has changed nothing only shows how long its checks took.
            if summary.steps.values().any(|step| step.result == StepResult::Changed) {
                durations.delays = saved.folder.read_json(DELAYS_FILE).unwrap_or_default();
                durations.measure(&saved.stored.plan, &saved.stored.inventory, summary);
                durations.delays.clear();
                durations.earlier_run = Some(saved.folder.run().to_string());
            }
        }
        durations
    }

    /// Returns what was known about the steps of a stored run when it started.
    pub fn before(cx: &Context, folder: &RunDir) -> StepDurations {
        let args = load_run_options(folder);
        let known = args
            .map_or_else(StepDurations::default, |args| StepDurations::of_last_run(cx, &args, folder.run()));
        // Packed runs and those of older versions have no such file.
        StepDurations { delays: folder.read_json(DELAYS_FILE).unwrap_or_default(), ..known }
    }

    /// Stores the waits for pods, so that the time left continues the forecast. An error only makes that time less exact.
    pub(crate) fn save(&self, folder: &RunDir) {
        if !self.delays.is_empty()
            && let Err(error) = folder.write_json(DELAYS_FILE, &self.delays)
        {
            tracing::warn!(%error, "the forecast of the run was not saved");
        }
    }

    /// Adds the durations of the steps that a run has completed, without the waits for pods that its forecast expected.
    pub(crate) fn measure(&mut self, plan: &Plan, inventory: &Inventory, run: &RunSummary) {
        for (id, summary) in &run.steps {
            let step = plan.step(*id);
            // A change that was done already says nothing about its duration.
            let has_read = summary.result == StepResult::Unchanged && step.effect == Effect::Reads;
            if has_read || summary.result == StepResult::Changed {
                let (count, total) = self.measured.entry(kind(inventory, step)).or_default();
                *count += 1;
                let expected = self.delays.get(&step.key).copied().unwrap_or(0);
                *total += summary.time(StepActivity::Running, run.end).saturating_sub(expected);
            }
        }
    }

    /// Estimates a run that has not started. See [`Estimator::estimate`].
    pub fn estimate(
        &self,
        plan: &Arc<Plan>,
        inventory: &Inventory,
        timeline: Option<Timeline>,
        pace: Pace,
        time_of_day: Option<Duration>,
    ) -> Option<Estimate> {
        let scheduler = new_run(plan);
        let summary = &RunSummary::default();
        Estimator { scheduler, summary, inventory, durations: self, now: 0, pace, timeline }
            .estimate(time_of_day)
    }

    /// Returns the typical duration of a step in milliseconds, or `None` if it is unknown. `has_delay` means that its wait for pods
    /// counts separately.
    fn of(&self, plan: &Plan, inventory: &Inventory, step: &Step, has_delay: bool) -> Option<u64> {
        if let Some(soak) = SoakArgs::of_step(step) {
            return u64::try_from(soak.time.as_millis()).ok();
        }
        // Without measured durations, do not copy the text of each step.
        if !self.measured.is_empty()
            && let Some((count, total)) = self.measured.get(&kind(inventory, step))
        {
            return Some(total / count);
        }
        if has_delay && step.kind == VerbKind::Drain {
            return Some(DRAIN_REQUESTS);
        }
        let of_role = |takes: &UsualDuration| {
            if is_on_control_plane(inventory, step) { takes.on_control_plane } else { takes.usually }
        };
        if let Some(takes) = plan.takes.get(&step.action) {
            return Some(of_role(takes) * repetitions(inventory, step));
        }
        let is_command = matches!(step.kind, VerbKind::Command | VerbKind::Query);
        if is_command && self.is_built_in && plan.attached_block(step.scope).is_none() {
            return Some(BUILT_IN_COMMAND);
        }
        // A preflight check takes less than a second.
        step.preflight.then_some(0)
    }
}

/// Returns what steps with the same duration have in common: the verb or the command, and whether their node belongs to
/// the control plane.
fn kind(inventory: &Inventory, step: &Step) -> (String, bool) {
    let node = step.node.as_deref().unwrap_or_default();
    let is_command = matches!(step.kind, VerbKind::Command | VerbKind::Query);
    let name = if is_command { without_node(&step.text, node) } else { step.action.clone() };
    (name, is_on_control_plane(inventory, step))
}

/// Returns how often a step needs the time in its header. By default, providers upgrade a group's nodes one at a time.
fn repetitions(inventory: &Inventory, step: &Step) -> u64 {
    let Some(group) = step.upgraded_group() else { return 1 };
    inventory.nodes.values().filter(|node| node.group() == group).count().max(1) as u64
}

fn is_on_control_plane(inventory: &Inventory, step: &Step) -> bool {
    let node = step.node.as_ref().and_then(|name| inventory.nodes.get(name));
    node.is_some_and(|node| node.control_plane)
}

/// Creates the scheduler of a run that has not started. It has no hooks: they take no time in an estimate, but the
/// scheduler compares each event with those of all nodes.
fn new_run(plan: &Arc<Plan>) -> Scheduler {
    let mut plan = plan.clone();
    // Most plans have no hooks, and need no copy.
    if !plan.hooks.is_empty() {
        Arc::make_mut(&mut plan).hooks.clear();
    }
    Scheduler::new(plan, 0)
}

/// Estimates how long a run still takes, in milliseconds. `durations` contains those that were known when it started.
/// Returns `None` if too little is known.
pub fn time_left(
    scheduler: &Scheduler,
    summary: &RunSummary,
    inventory: &Inventory,
    mut durations: StepDurations,
    now: u64,
    time_of_day: Option<Duration>,
) -> Option<u64> {
    durations.measure(scheduler.plan(), inventory, summary);
    let scheduler = scheduler.clone();
    let estimator = Estimator {
        scheduler,
        summary,
        inventory,
        durations: &durations,
        now,
        pace: Pace::Usual,
        timeline: None,
    };
    estimator.estimate(time_of_day)?.left(now)
}

/// Formats an estimated duration in milliseconds: `about 5m`.
pub fn about(ms: u64) -> String {
    if ms < 60_000 { "less than 1m".to_string() } else { format!("about {}", rounded(ms)) }
}

/// Rounds a duration up: to minutes, from three hours on to steps of five minutes, and from two days on to hours. Seconds would
/// promise more than an estimate can know.
pub fn rounded(ms: u64) -> String {
    match ms.div_ceil(60_000) {
        minutes @ 0..60 => format!("{minutes}m"),
        minutes @ 60..180 => format!("{}h{:02}m", minutes / 60, minutes % 60),
        minutes @ 2880.. => {
            let hours = minutes.div_ceil(60);
            format!("{}d{:02}h", hours / 24, hours % 24)
        }
        minutes => {
            let minutes = minutes.div_ceil(5) * 5;
            format!("{}h{:02}m", minutes / 60, minutes % 60)
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
