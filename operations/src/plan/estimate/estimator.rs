//! Continues the scheduler of a run in virtual time until the run ends. So batches, canaries and maintenance windows count as in the
//! run itself. A timeline of the pods says when each drain ends.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::time::Duration;

use dsl::program::{Effect, VerbKind};
use dsl::value::Value;
use engine::check::Check;
use engine::event::{Event, HookEnd, Outcome};
use engine::inventory::Inventory;
use engine::plan::{Gate, Plan, ScopeId, ScopeKind, Step, StepId, Undo};
use engine::problem::{Awaited, Reason};
use engine::scheduler::{Input, Operation, Scheduler};
use runtime::driver::MaintenanceWindows;
use stdlib::drain_forecast::{Pace, Timeline, TimelineEffects};

use super::StepDurations;
use crate::record::summary::RunSummary;

/// The remaining time is unknown if this is so for more than this fraction (1/5) of the remaining steps.
const UNKNOWN_FRACTION: usize = 5;

/// A run that would take longer than this, in milliseconds, has no estimate: 400 days.
const MAX_DURATION: u64 = 400 * 24 * 60 * 60 * 1000;

/// How long a download, or a wait of unknown duration, takes at the slow pace, in milliseconds.
pub(crate) const ALLOWANCE: u64 = 60_000;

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
    /// The steps with an unknown duration. Only the slow pace counts time for some of them.
    pub unknown: Vec<StepId>,
    /// How long at least one step works.
    pub(crate) work: u64,
    /// How long the run only waits for pods.
    pub(crate) for_pods: u64,
    /// How long each step waits for pods.
    pub(crate) delays: Vec<(StepId, u64)>,
    /// The effects on the workloads, if the estimate has their pods.
    pub(crate) seen: Option<TimelineEffects>,
    /// The number of steps that run.
    steps: usize,
}

impl Estimate {
    /// Returns how long the run still takes, unless the duration of too many steps is unknown.
    pub(crate) fn left(&self, now: u64) -> Option<u64> {
        (self.unknown.len() * UNKNOWN_FRACTION <= self.steps).then(|| self.end.saturating_sub(now))
    }

    /// Returns whether the slow pace counts time for all steps.
    pub(crate) fn has_upper_limit(&self, plan: &Plan) -> bool {
        self.unknown.iter().all(|id| is_short(plan.step(*id)))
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

/// Returns whether [`ALLOWANCE`] is a usual limit for a step. A command can take any time.
fn is_short(step: &Step) -> bool {
    !matches!(step.kind, VerbKind::Command | VerbKind::Query)
        && (step.prepares || step.effect == Effect::Reads)
}

/// Everything that is needed to estimate a run.
pub(super) struct Estimator<'r> {
    /// The run in its current state. The estimate continues it.
    pub(super) scheduler: Scheduler,
    /// The events of the run so far.
    pub(super) summary: &'r RunSummary,
    pub(super) inventory: &'r Inventory,
    pub(super) durations: &'r StepDurations,
    /// The current time of the run, in milliseconds since its start.
    pub(super) now: u64,
    pub(super) pace: Pace,
    /// The pods of the cluster. Without them, each step waits for pods as long as the forecast before the run has said.
    pub(super) timeline: Option<Timeline>,
}

/// The state of an estimate.
#[derive(Default)]
struct EstimateState {
    now: u64,
    estimate: Estimate,
    inputs: VecDeque<Input>,
    /// The answers of the running steps, by the time at which they arrive.
    answers: BTreeMap<(u64, StepId), Input>,
    /// The steps that wait for the timeline, each with its start and its answer.
    held: HashMap<StepId, (u64, Input)>,
    /// Until when a step works, as far as it is known.
    works_until: u64,
    /// The same for a step that waits for pods.
    awaits_until: u64,
}

impl EstimateState {
    /// Advances the clock, and accounts for the elapsed time.
    fn pass_until(&mut self, time: u64) {
        let works_until = self.works_until.clamp(self.now, time);
        let awaits_until =
            if self.held.is_empty() { self.awaits_until.clamp(works_until, time) } else { time };
        self.estimate.work += works_until - self.now;
        self.estimate.for_pods += awaits_until - works_until;
        self.now = time;
    }
}

impl Estimator<'_> {
    /// Estimates the rest of the run, as if all approvals were given at once, every `when` found work, and failed steps
    /// were retried. `time_of_day` is the time since the Unix epoch; without it, all maintenance windows are open.
    /// Returns `None` if the run cannot end.
    pub(super) fn estimate(mut self, time_of_day: Option<Duration>) -> Option<Estimate> {
        let plan = self.scheduler.plan().clone();
        self.prepare(&plan, time_of_day.is_some());
        let mut windows = MaintenanceWindows::of(&plan);

        // Run the real scheduler in virtual time, and answer its operations until the run ends.
        let mut estimate_state = EstimateState { now: self.now, ..EstimateState::default() };
        estimate_state.inputs.push_back(Input::StartRun { by: String::new(), why: String::new() });
        while estimate_state.now - self.now < MAX_DURATION {
            let clock = time_of_day.map(|start| start + Duration::from_millis(estimate_state.now - self.now));
            if let Some(clock) = clock {
                windows.tell(&mut self.scheduler, estimate_state.now, clock);
            }

            if let Some(outcome) = self.handle_inputs(&plan, &mut estimate_state) {
                let seen = self.timeline.map(Timeline::finish);
                if outcome != Outcome::Done {
                    return None;
                }
                return Some(Estimate { end: estimate_state.now, seen, ..estimate_state.estimate });
            }

            // Skip the time until the next answer, change of pods, timer or window.
            let answer = estimate_state.answers.first_key_value().map(|((at, _), _)| *at);
            let window = match clock {
                Some(clock) if self.scheduler.awaits_a_window() => {
                    Some(estimate_state.now + 1 + windows.rest(clock).as_millis() as u64)
                }
                _ => None,
            };
            let next =
                [answer, self.next_change_of_pods(&estimate_state), self.scheduler.poll_timeout(), window];
            estimate_state.pass_until(next.into_iter().flatten().min()?.max(estimate_state.now));

            // Give the scheduler the next answer that is due, or else only the new time.
            self.release_held_steps(&mut estimate_state);
            let answer =
                estimate_state.answers.first_entry().filter(|entry| entry.key().0 <= estimate_state.now);
            estimate_state.inputs.push_back(answer.map_or(Input::Tick, |entry| entry.remove()));
        }
        None
    }

    /// Passes the estimate's assumptions to the scheduler.
    fn prepare(&mut self, plan: &Plan, has_clock: bool) {
        self.scheduler.set_attended();
        if self.timeline.is_some() {
            self.scheduler.let_driver_choose_nodes();
        }
        for id in plan.scope_ids() {
            let is_open = self.scheduler.state().scope(id).runs.is_none();
            if is_open && matches!(plan.scope(id).kind, ScopeKind::When(_)) {
                let decided = Event::WhenDecided { scope: id, done: true, reason: String::new() };
                self.scheduler.apply(self.now, &decided);
            }
        }
        if !has_clock {
            for window in plan.windows.values().cloned().collect::<BTreeSet<String>>() {
                self.scheduler.handle(self.now, Input::Window { window, open: true, until: String::new() });
            }
        }
    }

    /// Handles all inputs of this moment. Returns the outcome if the run has ended.
    fn handle_inputs(&mut self, plan: &Plan, estimate_state: &mut EstimateState) -> Option<Outcome> {
        while let Some(input) = estimate_state.inputs.pop_front() {
            self.scheduler.handle(estimate_state.now, input);
            while let Some(event) = self.scheduler.poll_event() {
                if let Event::RunFinished { outcome } = event {
                    return Some(outcome);
                }
                self.tell_timeline(plan, &event);
                estimate_state.inputs.extend(estimate_state.estimate.add(plan, estimate_state.now, event));
            }
            while let Some(operation) = self.scheduler.poll_operation() {
                let Some(answer) = answer(plan, self.timeline.as_ref(), operation) else { continue };
                if let Input::Probed(step, attempt, Check::Done(_)) | Input::Done(step, attempt, _) = answer {
                    self.begin_step(plan, step, attempt, answer, estimate_state);
                } else {
                    estimate_state.inputs.push_back(answer);
                }
            }
        }
        None
    }

    fn tell_timeline(&mut self, plan: &Plan, event: &Event) {
        let Some(timeline) = &mut self.timeline else { return };
        if let Event::ScopeOpened { scope } | Event::ScopeClosed { scope } = event
            && let Some(node) = plan.node_of(*scope)
        {
            timeline.lane_changed(node, matches!(event, Event::ScopeOpened { .. }));
        }
        if let Event::StepDone { step, changed: true, .. } = event {
            timeline.changed_by(plan.step(*step));
        }
    }

    /// Decides when a step gives its answer.
    fn begin_step(
        &mut self,
        plan: &Plan,
        id: StepId,
        attempt: u32,
        answer: Input,
        estimate_state: &mut EstimateState,
    ) {
        let step = plan.step(id);
        if step.was_done() {
            estimate_state.answers.insert((estimate_state.now, id), answer);
            return;
        }

        // The timeline predicts the wait for workloads. Without one, the saved delays are used.
        let is_held = self.timeline.as_mut().is_some_and(|timeline| timeline.begin(plan, id));
        let delay = match &self.timeline {
            Some(timeline) => Some(timeline.wait_of(step)).filter(|time| *time > 0),
            None => self.durations.delays.get(&step.key).copied(),
        };
        if is_held || delay.is_some() {
            // This stops its timeout. The timeline itself reports a drain that takes too long.
            estimate_state.inputs.push_back(Input::Waiting(
                id,
                attempt,
                Reason::default().awaiting(Awaited::Workloads),
            ));
        }

        // A held step answers only when the timeline releases it.
        if is_held {
            estimate_state.held.insert(id, (estimate_state.now, answer));
            return;
        }
        if let Some(delay) = delay {
            estimate_state.estimate.delays.push((id, delay));
        }
        self.finish_step(id, delay, answer, estimate_state);
    }

    /// Lets a step end after its wait for pods and its own work. A step that is running has used some of this time.
    fn finish_step(&self, id: StepId, delay: Option<u64>, answer: Input, estimate_state: &mut EstimateState) {
        let plan = self.scheduler.plan();
        let step = plan.step(id);
        let usual = self.durations.of(plan, self.inventory, step, delay.is_some());
        estimate_state.estimate.steps += 1;
        estimate_state.estimate.unknown.extend(usual.is_none().then_some(id));
        let own = match usual {
            Some(time) if step.kind == VerbKind::Soak => time,
            Some(time) if self.pace == Pace::Slow && step.only_downloads() => {
                self.pace.of_step(time).max(ALLOWANCE)
            }
            Some(time) => self.pace.of_step(time),
            None if self.pace == Pace::Slow && is_short(step) => ALLOWANCE,
            None => 0,
        };
        let own = own.min(step.timeout);
        let started = self.summary.steps.get(&id).and_then(|step| step.active_since);
        let gone = started.map_or(0, |started| self.now.saturating_sub(started));
        let end = estimate_state.now + (delay.unwrap_or(0) + own).saturating_sub(gone);
        if step.kind != VerbKind::Soak {
            estimate_state.works_until = estimate_state.works_until.max(estimate_state.now + own);
            estimate_state.awaits_until = estimate_state.awaits_until.max(end);
        }
        estimate_state.answers.insert((end, id), answer);
    }

    /// Returns when a pod changes next. If all steps wait for pods and none will change, the timeline must find a way on.
    fn next_change_of_pods(&mut self, estimate_state: &EstimateState) -> Option<u64> {
        let timeline = self.timeline.as_mut()?;
        if timeline.next_change().is_none()
            && estimate_state.answers.is_empty()
            && !estimate_state.held.is_empty()
        {
            timeline.unblock();
        }
        timeline.next_change()
    }

    fn release_held_steps(&mut self, estimate_state: &mut EstimateState) {
        let ended = self.timeline.as_mut().map(|timeline| timeline.advance(estimate_state.now));
        for id in ended.unwrap_or_default() {
            if let Some((start, answer)) = estimate_state.held.remove(&id) {
                estimate_state.estimate.delays.push((id, estimate_state.now - start));
                self.finish_step(id, Some(0), answer, estimate_state);
            }
        }
    }
}

/// Returns the answer to an operation if all goes well.
fn answer(plan: &Plan, timeline: Option<&Timeline>, operation: Operation) -> Option<Input> {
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
        Operation::CompareCluster(_) => Input::ClusterCompared(None),
        // Without a cluster, a soak is only a timer.
        Operation::Soak(_) => return None,
        Operation::ChooseLane(lanes) => {
            let nodes: Vec<&str> = lanes.iter().map(|lane| plan.node_of(*lane).unwrap_or_default()).collect();
            Input::LaneChosen(*lanes.get(timeline.map_or(0, |timeline| timeline.choose(&nodes)))?)
        }
        Operation::Hook { fired, .. } => Input::HookEnded(fired, HookEnd::Passed(String::new())),
        Operation::Cancel(..) | Operation::Clean { .. } => return None,
    })
}
