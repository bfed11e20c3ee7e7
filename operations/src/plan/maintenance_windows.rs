//! What the maintenance windows of a plan mean for a run that starts now: which steps do not wait, and whether the others fit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dsl::maintenance_window::MaintenanceWindow;
use dsl::program::{Program, WINDOW};
use dsl::value::{Batch, BatchSize, Value};
use engine::params::ValueOrigin;
use engine::plan::{self, Gate, Plan, StepId};
use indexmap::IndexSet;
use stdlib::drain_forecast::Pace;

use crate::plan::estimate::{Estimate, about};
use crate::plan::names::stage;
use crate::plan::review::PlanReview;

/// Work that resumes after this time, in milliseconds, may use another window: the playbook has waited on purpose, as with `rollback_window=7d`.
const LONG_SOAK: u64 = 24 * 60 * 60 * 1000;

/// The work does not fit into one opening of a window.
#[derive(Debug, PartialEq)]
pub struct WindowOverrun {
    /// The window, as it is written.
    pub window: String,
    /// When it closes, and what would help.
    pub text: String,
    /// Whether the window is the value of a parameter.
    pub(super) is_parameter: bool,
}

/// Converts a time since the Unix epoch for a [`MaintenanceWindow`].
pub fn seconds(time: Duration) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}

/// Returns a sentence about each window, which names the stages that do not wait.
pub fn notes(review: &PlanReview, is_real: bool) -> Vec<String> {
    let plan = &*review.plan;
    let now = seconds(review.session.ports.clock.wall());
    let windows = plan.needed_windows();

    let mut notes = Vec::new();
    for text in windows.values().collect::<BTreeSet<&String>>() {
        let Ok(window) = MaintenanceWindow::parse(text) else { continue };
        let standing = window.at(now);
        if standing.until == i64::MAX {
            continue; // the window is always open
        }

        // The changes outside of all windows come before the first window, or after it.
        let changes = plan.ids().filter(|id| plan.step(*id).changes());
        let mut early = Vec::new();
        let mut late = Vec::new();
        let mut has_window_begun = false;
        for id in changes {
            if plan.window_at(Gate::Step(id)).is_some() {
                has_window_begun = true;
            } else if has_window_begun {
                late.push(id);
            } else {
                early.push(id);
            }
        }

        // Write the sentence. It ends with the stages that ignore the window.
        let exceptions =
            stage_list(plan, "starts now", &early) + &stage_list(plan, "also ignores the window", &late);
        let waiting_steps = if exceptions.is_empty() { "all changes" } else { "the steps inside it" };
        let (next_change, effect) = if standing.open {
            ("closes", "steps that have not started by then wait until it reopens".to_string())
        } else {
            ("opens", format!("{waiting_steps} wait until then"))
        };
        let until = window.local_time(standing.until);
        let simulated = if is_real { "" } else { ", in simulated time" };
        notes.push(format!("the window {text} {next_change} {until}{simulated}: {effect}{exceptions}"));

        // A values file also applies its window to an urgent repair.
        let is_from_file =
            plan.is_set(WINDOW) && plan.origins.get(WINDOW) != Some(&ValueOrigin::Set.to_string());
        if is_from_file
            && !standing.open
            && plan.params.get(WINDOW).and_then(Value::as_text) == Some(text.as_str())
        {
            notes.push("to start now, add `--window none`".to_string());
        }

        // A snapshot that is taken long before the changes lacks all that happens until then.
        let saves_early =
            early.iter().any(|id| plan.step(*id).ensures.iter().any(|fact| *fact == "snapshot(cluster)"));
        if saves_early && !standing.open {
            let age = about((standing.until - now).unsigned_abs() * 1000);
            notes.push(format!(
                "the etcd snapshot does not wait for the window, and will be {age} old when it opens; give its stage the same `window`"
            ));
        }
    }
    notes
}

/// Returns the part of a note that names the stages of some steps, or an empty text if there are none.
fn stage_list(plan: &Plan, label: &str, steps: &[StepId]) -> String {
    let names: IndexSet<&str> =
        steps.iter().filter_map(|id| stage(plan, plan.stage_of(plan.step(*id).scope)?)).collect();
    if names.is_empty() {
        return String::new();
    }
    format!("; {label}: {}", Vec::from_iter(names).join(", "))
}

/// Returns why the changes of a run that starts now do not fit into a window, or `None` if they fit.
pub(super) fn overrun(program: &Program, review: &PlanReview) -> Option<WindowOverrun> {
    let plan = &review.plan;
    if plan.windows.is_empty() {
        return None;
    }

    let now = review.session.ports.clock.wall();
    let (text, closes) = review.closes_early(plan, now)?;
    let window = MaintenanceWindow::parse(&text).ok()?;

    // Propose the smallest change with which the run fits.
    let reopens = Duration::from_secs(window.at(closes).until.unsigned_abs());
    let help = if window.at(seconds(now)).open && review.closes_early(plan, reopens).is_none() {
        "the run fits if you start it after that time".to_string()
    } else if let Some(batch) = review.batch_that_fits(program, now) {
        format!("the run fits with `--set batch={batch}`")
    } else if let Some(bottleneck) = &review.forecast.bottleneck {
        format!("the run needs a longer window, and {bottleneck}")
    } else {
        "the run needs a longer window".to_string()
    };

    Some(WindowOverrun {
        is_parameter: plan.params.values().any(|value| matches!(value, Value::Text(given) if *given == text)),
        text: format!(
            "closes {}, before the changes finish, so the remaining nodes wait until {}; {help}",
            window.local_time(closes),
            window.local_time(seconds(reopens))
        ),
        window: text,
    })
}

impl Estimate {
    /// Returns the first window that closes before its changes are done, and when. `start` is the time since the Unix epoch.
    pub(super) fn closes_early(&self, plan: &Plan, start: Duration) -> Option<(String, i64)> {
        let clock = |at: u64| seconds(start + Duration::from_millis(at));

        // List each change and each wait in a window: its start, its end, and the window.
        let changes = self
            .changes
            .iter()
            .filter_map(|(at, id)| Some((*at, *self.ends.get(id)?, plan.window_at(Gate::Step(*id))?)));
        let waits = self.waits.iter().filter_map(|(at, gate)| Some((*at, *at, plan.window_at(*gate)?)));
        let mut work: Vec<(u64, u64, &String)> = changes.chain(waits).collect();
        work.sort_unstable();

        // For each window in use: when it closes, and when its last change has ended.
        let mut used: BTreeMap<&String, (i64, u64)> = BTreeMap::new();
        for (from, to, text) in work {
            // Work belongs to the same opening of its window as the work before it, unless a long soak is between them.
            let closes = match used.get(text) {
                Some((closes, last)) if from < last + LONG_SOAK => *closes,
                _ => match MaintenanceWindow::parse(text).ok()?.at(clock(from)) {
                    standing if standing.open => standing.until,
                    _ => continue,
                },
            };
            if clock(to) >= closes {
                return Some((text.clone(), closes));
            }
            used.insert(text, (closes, to));
        }
        None
    }
}

impl PlanReview {
    /// Returns the first window that closes too early at the usual pace, and when.
    fn closes_early(&self, plan: &Arc<Plan>, start: Duration) -> Option<(String, i64)> {
        let estimate = self.forecast.estimate(plan, &self.session.inventory, Pace::Usual, Some(start))?;
        estimate.closes_early(plan, start)
    }

    /// Returns the smallest value of the parameter `batch` with which the changes fit. It is a percentage, because that also
    /// protects small pools.
    fn batch_that_fits(&self, program: &Program, now: Duration) -> Option<Value> {
        let PlanReview { plan, session, .. } = self;
        let at =
            plan.params.get_index_of("batch").filter(|at| matches!(plan.params[*at], Value::Batch(_)))?;
        let fits = |batch: &Value| {
            let mut values: Vec<Value> = plan.params.values().cloned().collect();
            values[at] = batch.clone();
            let other = plan::build(program, &session.inventory, &values).ok();
            // The batch changes only the blocks. The steps of the first plan know whether they have work.
            other.filter(|other| other.steps.len() == plan.steps.len()).is_some_and(|other| {
                let other = Plan { scopes: other.scopes, ..Plan::clone(plan) };
                self.closes_early(&Arc::new(other), now).is_none()
            })
        };
        let batches: Vec<Value> =
            (1..20).map(|n| Value::Batch(Batch(vec![BatchSize::Share(n * 500)]))).collect();
        batches.get(batches.partition_point(|batch| !fits(batch))).cloned()
    }
}
