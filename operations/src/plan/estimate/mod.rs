//! Estimates how long a run takes. The scheduler of the run continues in virtual time until the run ends, so batches,
//! canaries and maintenance windows count as in the run itself. Each step takes as long as others with the same verb.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use dsl::program::{Effect, Kind};
use dsl::value::Value;
use engine::check::Check;
use engine::event::{Event, HookEnd, Outcome};
use engine::inventory::Inventory;
use engine::plan::{self, Gate, Plan, ScopeId, ScopeKind, Step, StepId, Takes, Undo};
use engine::scheduler::{Input, Operation, Scheduler};
use runtime::driver::Windows;
use runtime::journal::RunDir;

use crate::Context;
use crate::options::RunOptions;
use crate::options::stored::{is_run_of, load_run_options};
use crate::playbook::compile;
use crate::record::run_record::RunRecord;
use crate::record::summary::{Activity, RunSummary, StepResult};
use crate::wording::without_node;

/// The number of earlier runs among which kup looks for one with the same playbook.
const MAX_EARLIER_RUNS: usize = 20;

/// The remaining time is unknown if this is so for more than this fraction (1/5) of the remaining steps.
const UNKNOWN_FRACTION: usize = 5;

/// A run that would take longer than this, in milliseconds, has no estimate: 400 days.
const MAX_DURATION: u64 = 400 * 24 * 60 * 60 * 1000;

/// The durations in the headers of all verbs, for the stored plans of older versions. Other plans contain them, because it
/// takes time to check all modules.
static SHIPPED: LazyLock<BTreeMap<String, Takes>> = LazyLock::new(|| {
    let uses: String = crate::library::modules().iter().map(|(name, _)| format!("use {name}\n")).collect();
    let text = uses + "playbook \"all\"\nstage all { soak 1s }\n";
    compile::check(Path::new("all.kup"), &text, &[]).program.as_ref().map(plan::durations).unwrap_or_default()
});

/// The typical durations of steps. Those that a run has measured come first, and then those in the headers of the verbs.
#[derive(Clone, Debug, Default)]
pub struct Durations {
    /// The number of measured steps of each kind, and their total duration in milliseconds.
    measured: HashMap<(String, bool), (u64, u64)>,
    /// The earlier run that has measured them, if any.
    pub(crate) earlier_run: Option<String>,
    /// The steps that take longer than usual, by key, with their durations in milliseconds.
    pub(crate) slow: HashMap<String, u64>,
    /// How long steps also wait for applications, by key, in milliseconds. Their timeout does not run meanwhile.
    pub(crate) waits: HashMap<String, u64>,
}

impl Durations {
    /// Returns what the last real run of the same playbook has measured. `run` is the run that needs the durations, or
    /// an empty string before it starts. A simulated cluster is faster or slower than a real one, so it uses only the
    /// headers.
    pub(crate) fn of_last_run(cx: &Context, args: &RunOptions, run: &str) -> Durations {
        let mut durations = Durations::default();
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
                durations.measure(&saved.stored.plan, &saved.stored.inventory, summary);
                durations.earlier_run = Some(saved.folder.run().to_string());
            }
        }
        durations
    }

    /// Returns what was known about the steps of a stored run when it started.
    pub fn before(cx: &Context, folder: &RunDir) -> Durations {
        let args = load_run_options(folder);
        args.map_or_else(Durations::default, |args| Durations::of_last_run(cx, &args, folder.run()))
    }

    /// Adds the durations of the steps that a run has completed.
    pub(crate) fn measure(&mut self, plan: &Plan, inventory: &Inventory, run: &RunSummary) {
        for (id, summary) in &run.steps {
            let step = plan.step(*id);
            // A change that was done already says nothing about its duration.
            let has_read = summary.result == StepResult::Unchanged && step.effect == Effect::Reads;
            if has_read || summary.result == StepResult::Changed {
                let (count, total) = self.measured.entry(kind(inventory, step)).or_default();
                *count += 1;
                *total += summary.time(Activity::Running, run.end);
            }
        }
    }

    /// Estimates a run that has not started. See [`Estimator::estimate`].
    pub fn estimate(
        &self,
        plan: &Arc<Plan>,
        inventory: &Inventory,
        time_of_day: Option<Duration>,
    ) -> Option<Estimate> {
        let scheduler = new_run(plan);
        let summary = &RunSummary::default();
        Estimator { scheduler, summary, inventory, durations: self, now: 0 }.estimate(time_of_day)
    }

    /// Returns the duration of a step in milliseconds, or `None` if it is unknown.
    fn of(&self, plan: &Plan, inventory: &Inventory, step: &Step) -> Option<u64> {
        self.usual(plan, inventory, step).max(self.slow.get(&step.key).copied())
    }

    /// Returns the typical duration of steps like this one.
    fn usual(&self, plan: &Plan, inventory: &Inventory, step: &Step) -> Option<u64> {
        if step.kind == Kind::Soak
            && let Some(Value::Duration(time)) = step.args.get("time")
        {
            return Some(*time);
        }
        // Without measured durations, do not copy the text of each step.
        if !self.measured.is_empty()
            && let Some((count, total)) = self.measured.get(&kind(inventory, step))
        {
            return Some(total / count);
        }
        let verbs = if plan.takes.is_empty() { &SHIPPED } else { &plan.takes };
        let of_role = |takes: &Takes| {
            if is_on_control_plane(inventory, step) { takes.on_control_plane } else { takes.usually }
        };
        // A preflight check takes less than a second.
        verbs.get(&step.action).map(of_role).or(step.preflight.then_some(0))
    }
}

/// Returns what steps with the same duration have in common: the verb or the command, and whether their node belongs to
/// the control plane.
fn kind(inventory: &Inventory, step: &Step) -> (String, bool) {
    let node = step.node.as_deref().unwrap_or_default();
    let name = match matches!(step.kind, Kind::Command | Kind::Query) {
        true => without_node(&step.text, node),
        false => step.action.clone(),
    };
    (name, is_on_control_plane(inventory, step))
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

/// Everything that is needed to estimate a run.
struct Estimator<'r> {
    /// The run in its current state. The estimate continues it.
    scheduler: Scheduler,
    /// The events of the run so far.
    summary: &'r RunSummary,
    /// The nodes of the run.
    inventory: &'r Inventory,
    /// The durations of steps.
    durations: &'r Durations,
    /// The current time of the run, in milliseconds since its start.
    now: u64,
}

/// How a run will probably continue. All times are in milliseconds since its start.
#[derive(Debug, Default)]
pub struct Estimate {
    /// When the run ends.
    pub end: u64,
    /// When each scope starts and ends.
    pub(crate) scopes: HashMap<ScopeId, (u64, u64)>,
    /// The steps that change something, with the times at which they start.
    pub changes: Vec<(u64, StepId)>,
    /// When each change ends.
    pub ends: HashMap<StepId, u64>,
    /// The gates that wait for their maintenance window, with the times at which they start to wait.
    pub waits: Vec<(u64, Gate)>,
    /// When the first change starts that cannot be undone.
    pub no_return: Option<u64>,
    /// The steps with an unknown duration. They count as if they took no time.
    pub unknown: Vec<StepId>,
    /// The number of steps that run.
    steps: usize,
}

impl Estimate {
    /// Returns how long the run still takes, unless the duration of too many steps is unknown.
    pub(crate) fn left(&self, now: u64) -> Option<u64> {
        (self.unknown.len() * UNKNOWN_FRACTION <= self.steps).then(|| self.end.saturating_sub(now))
    }

    /// Adds an event. Returns the answer if it asks for an approval.
    fn add(&mut self, plan: &Plan, now: u64, event: Event) -> Option<Input> {
        if let Event::ScopeOpened { scope } | Event::ScopeClosed { scope } = event {
            self.scopes.entry(scope).or_insert((now, now)).1 = now;
        }
        if let Event::WorkFound { step, .. } = event
            && plan.step(step).changes()
        {
            self.changes.push((now, step));
            if matches!(plan.step(step).undo, Undo::OneWay(_)) {
                self.no_return.get_or_insert(now);
            }
        }
        if let Event::StepDone { step, changed: true, .. } = event {
            self.ends.insert(step, now);
        }
        if let Event::WindowAwaited { gate, .. } = event {
            self.waits.push((now, gate));
        }
        let Event::ApprovalAsked { gate, .. } = event else { return None };
        Some(Input::Approval { gate, yes: true, by: String::new(), when: String::new(), why: String::new() })
    }
}

impl Estimator<'_> {
    /// Estimates the rest of the run, as if all approvals were given at once, every `when` found work, and failed steps
    /// were retried. `time_of_day` is the time since the Unix epoch; without it, all maintenance windows are open.
    /// Returns `None` if the run cannot end.
    fn estimate(mut self, time_of_day: Option<Duration>) -> Option<Estimate> {
        let plan = self.scheduler.plan().clone();
        self.scheduler.set_attended();
        for id in plan.scope_ids() {
            let is_open = self.scheduler.state().scope(id).runs.is_none();
            if is_open && matches!(plan.scope(id).kind, ScopeKind::When(_)) {
                let decided = Event::WhenDecided { scope: id, done: true, reason: String::new() };
                self.scheduler.apply(self.now, &decided);
            }
        }
        let mut windows = Windows::of(&plan);
        if time_of_day.is_none() {
            for window in plan.windows.values().cloned().collect::<BTreeSet<String>>() {
                self.scheduler.handle(self.now, Input::Window { window, open: true, until: String::new() });
            }
        }
        let mut estimate = Estimate::default();
        let mut inputs = VecDeque::from([Input::StartRun { by: String::new(), why: String::new() }]);
        // The answers of the running steps, by the time at which they arrive.
        let mut answers: BTreeMap<(u64, StepId), Input> = BTreeMap::new();
        let mut now = self.now;
        while now - self.now < MAX_DURATION {
            let clock = time_of_day.map(|start| start + Duration::from_millis(now - self.now));
            if let Some(clock) = clock {
                windows.tell(&mut self.scheduler, now, clock);
            }
            while let Some(input) = inputs.pop_front() {
                self.scheduler.handle(now, input);
                while let Some(event) = self.scheduler.poll_event() {
                    if let Event::RunFinished { outcome } = event {
                        estimate.end = now;
                        return (outcome == Outcome::Done).then_some(estimate);
                    }
                    inputs.extend(estimate.add(&plan, now, event));
                }
                while let Some(operation) = self.scheduler.poll_operation() {
                    let Some(answer) = answer(&plan, operation) else { continue };
                    if let Input::Probed(step, _, Check::Done(_)) | Input::Done(step, ..) = answer {
                        answers.insert((now + self.rest_of(step, &mut estimate), step), answer);
                    } else {
                        inputs.push_back(answer);
                    }
                }
            }
            let answer = answers.first_key_value().map(|((at, _), _)| *at);
            let clock = clock.filter(|_| self.scheduler.awaits_a_window());
            let window = clock.map(|clock| now + 1 + windows.rest(clock).as_millis() as u64);
            now = now.max([answer, self.scheduler.poll_timeout(), window].into_iter().flatten().min()?);
            let answer = answers.first_entry().filter(|entry| entry.key().0 <= now);
            inputs.push_back(answer.map_or(Input::Tick, |entry| entry.remove()));
        }
        None
    }

    /// Returns how long a step takes from now on. A step that is running has used some of its time.
    fn rest_of(&self, id: StepId, estimate: &mut Estimate) -> u64 {
        let step = self.scheduler.plan().step(id);
        if step.was_done() {
            return 0;
        }
        estimate.steps += 1;
        let Some(duration) = self.durations.of(self.scheduler.plan(), self.inventory, step) else {
            estimate.unknown.push(id);
            return 0;
        };
        let started = self.summary.steps.get(&id).and_then(|step| step.active_since);
        let gone = started.map_or(0, |started| self.now.saturating_sub(started));
        // The durations of an earlier run include its waits.
        let waits = self.durations.waits.get(&step.key).filter(|_| self.durations.earlier_run.is_none());
        let timeout = if step.recovered_node().is_some() { u64::MAX } else { step.timeout };
        duration.saturating_sub(gone).min(timeout) + waits.copied().unwrap_or(0)
    }
}

/// Estimates how long a run still takes, in milliseconds. `durations` contains those that were known when it started.
/// Returns `None` if too little is known.
pub fn time_left(
    scheduler: &Scheduler,
    summary: &RunSummary,
    inventory: &Inventory,
    mut durations: Durations,
    now: u64,
    time_of_day: Option<Duration>,
) -> Option<u64> {
    durations.measure(scheduler.plan(), inventory, summary);
    let scheduler = scheduler.clone();
    let estimator = Estimator { scheduler, summary, inventory, durations: &durations, now };
    estimator.estimate(time_of_day)?.left(now)
}

/// Returns the answer to an operation if all goes well.
fn answer(plan: &Plan, operation: Operation) -> Option<Input> {
    Some(match operation {
        // A change finds its work at once.
        Operation::Probe(step, attempt) if plan.step(step).changes() => Input::Probed(
            step,
            attempt,
            Check::Needs { current: String::new(), desired: String::new(), undo_state: Value::None },
        ),
        Operation::Probe(step, attempt) => Input::Probed(step, attempt, Check::Done("".into())),
        Operation::Start { step, attempt, .. } | Operation::Follow { step, attempt, .. } => {
            Input::Done(step, attempt, Value::None.into())
        }
        Operation::DrainAgain { step, attempt, .. } => Input::DrainedAgain(step, attempt),
        Operation::Undo { step, attempt, .. } => Input::Undone(step, attempt, Ok(())),
        // Without an answer of the API, no step waits because of a law.
        Operation::ReadCluster | Operation::AskServers => Input::ClusterRead(None),
        Operation::AskAboutLane(lane) => Input::LaneAnswered(lane, Ok(false)),
        Operation::ChooseLane(lanes) => Input::LaneChosen(*lanes.first()?),
        Operation::Hook { fired, .. } => Input::HookEnded(fired, HookEnd::Passed(String::new())),
        Operation::Cancel(..) | Operation::Clean { .. } => return None,
    })
}

/// Formats an estimated duration in milliseconds: `about 5m`.
pub fn about(ms: u64) -> String {
    if ms < 60_000 { "less than 1m".to_string() } else { format!("about {}", rounded(ms)) }
}

/// Rounds a duration up: to minutes, from one hour on to steps of five minutes, and from two days on to hours. Seconds would
/// promise more than an estimate can know.
pub(super) fn rounded(ms: u64) -> String {
    match ms.div_ceil(60_000) {
        minutes @ 0..60 => format!("{minutes}m"),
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
