//! The summary of a run: when each step was active, why it waited or failed, how it ended, and who decided what.
//! The reports, `kup status`, `kup why` and the live view read it. It is the fold of the events, like the state
//! of the scheduler, which knows what happens next, but not what happened when.

use std::collections::{BTreeSet, HashMap};

use dsl::program::HookSubject;
use dsl::value::{Value, Version};
use engine::checkpoint::rollout_wait;
use engine::downtime_totals::Downtime;
use engine::event::{Event, HookEnd};
use engine::excluded_nodes::KUP;
use engine::law;
use engine::plan::{ExpectedWork, Gate, Plan, PlanHook, StepId};
use engine::problem::{AcceptedFinding, Awaited, Failure, Note, Remedy};
use engine::scheduler::RunState;
use indexmap::{IndexMap, IndexSet};
use runtime::credentials::mask_stdout;

use crate::one_line;
use crate::wording::said_by;

/// The summary of a run. All times are in milliseconds since its start.
#[derive(Debug, Default)]
pub struct RunSummary {
    /// The steps that have started or were skipped, in this order.
    pub steps: IndexMap<StepId, StepSummary>,
    /// The decisions of users, and the pauses of the run.
    pub decisions: Vec<RecordedDecision>,
    /// The last add-on that a user has asked to roll back.
    step_rollback: Option<StepId>,
    /// The finished step that shows the failure of a canary soak, until the run resumes.
    pub failed_soak: Option<StepId>,
    /// Since when steps and scopes wait for an approval.
    pub approvals: HashMap<Gate, u64>,
    /// Since when steps and scopes wait for their maintenance window.
    pub windows: HashMap<Gate, u64>,
    /// The steps that a user decided to skip and did not retry later, with the user and the reason.
    pub waived: IndexMap<StepId, String>,
    /// These steps, and those that kup skips itself.
    pub to_skip: BTreeSet<StepId>,
    /// The nodes that joined the cluster during the run, and have no steps.
    pub joined: Vec<String>,
    /// The nodes that left the cluster during the run.
    pub gone: BTreeSet<String>,
    /// The nodes that the run has cordoned, and has not uncordoned or deleted since.
    pub cordoned: BTreeSet<String>,
    /// The nodes that are left out and cannot run pods, each with the reason.
    pub(crate) broken: IndexMap<String, String>,
    /// The control plane nodes and the hosts of etcd that did not answer when the run stopped.
    pub(crate) lost_servers: Vec<String>,
    /// The workloads from which the drains of each node have taken pods.
    pub evicted: HashMap<String, BTreeSet<String>>,
    /// The measurements of the run.
    pub downtime: Downtime,
    /// The differences that changes have caused on nodes, each with the first node that has shown it.
    pub differences: IndexMap<String, String>,
    /// The checks that node tests had to skip, each with its nodes.
    pub untested: IndexMap<String, IndexSet<String>>,
    /// The warnings outside of step results, each with its nodes.
    pub warnings: IndexMap<String, IndexSet<String>>,
    /// The regressions that a user has accepted, each with its nodes.
    pub regressions: IndexMap<String, IndexSet<String>>,
    /// The reasons why hooks that do not hold the run have failed, by the event of the hook.
    pub failed_hooks: IndexMap<String, Vec<String>>,
    /// The time of the last event.
    pub end: u64,
    /// The number of failed attempts.
    failure_count: usize,
}

/// A decision of a user, or a pause.
#[derive(Debug)]
pub struct RecordedDecision {
    /// The time since the start of the run, in milliseconds.
    pub at: u64,
    /// The word for the decision.
    pub what: &'static str,
    /// The step, scope, node or finding. Empty if the decision is about the whole run.
    pub about: String,
    /// The user. Empty if the run itself paused or asked.
    pub by: String,
    /// The reason, or an empty text.
    pub why: String,
}

/// The summary of a step.
#[derive(Debug, Default)]
pub struct StepSummary {
    /// How the step ended.
    pub result: StepResult,
    /// Whether the last attempt failed, even if the step was undone later.
    pub failed: bool,
    /// The change or result of the step, or why it failed or was skipped.
    pub outcome: Note,
    /// Its result, if this is a version.
    pub(crate) version: Option<Version>,
    /// The number of its attempts.
    pub attempts: u32,
    pub(crate) failures: Vec<FailedAttempt>,
    /// Its activities, oldest first.
    pub periods: Vec<StepPeriod>,
    /// When the step started, if it is active. A retry does not change this.
    pub active_since: Option<u64>,
    /// The reason for its current wait, and when that began.
    pub waits_for: Option<(String, u64)>,
    /// When the step started for the first time, or when a rollback started to undo it.
    first_start: Option<u64>,
    change: String,
    /// Whether its check has named the state before and after the change.
    pub has_both_states: bool,
    /// The number of attempts to undo the step.
    undo_attempts: usize,
}

/// A period in which a step did one thing.
#[derive(Debug)]
pub struct StepPeriod {
    /// The activity of the step.
    pub activity: StepActivity,
    /// The start, in milliseconds since the start of the run.
    pub from: u64,
    /// `None` if it has not ended.
    pub to: Option<u64>,
    /// The reason for the wait or the retry.
    pub reason: String,
}

/// The activity of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepActivity {
    /// An attempt is running.
    Running,
    /// The running attempt waits for something.
    Waiting,
    /// An attempt failed, and the next one has not started.
    BackingOff,
    /// The step is being undone.
    Undoing,
}

/// A failed attempt.
#[derive(Debug)]
pub struct FailedAttempt {
    /// The time since the start of the run, in milliseconds.
    pub at: u64,
    /// Which attempt has failed.
    pub attempt: AttemptNumber,
    /// Why it has failed.
    pub failure: Failure,
    /// Whether the failure is the reason for the current state: it was the last attempt, and no new one has started.
    is_current: bool,
    /// The number of this failure in the run, from 1.
    number: usize,
}

/// Identifies an attempt of a step by its number. After a last attempt, no retry follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptNumber {
    /// An attempt after which another one follows.
    Retried(u32),
    /// The last attempt.
    Last(u32),
    /// An attempt of the undo after which another one follows.
    UndoRetried(u32),
    /// The last attempt of the undo.
    LastUndo,
}

/// How a step ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StepResult {
    /// It has not ended.
    #[default]
    Active,
    /// It has changed something.
    Changed,
    /// Its work was already done, or it only reads.
    Unchanged,
    /// It was skipped.
    Skipped,
    /// It has failed.
    Failed,
    /// It was undone.
    Undone,
    /// Its undo has failed.
    NotUndone,
}

impl AttemptNumber {
    /// Returns whether no retry follows.
    pub fn is_last(self) -> bool {
        matches!(self, AttemptNumber::Last(_) | AttemptNumber::LastUndo)
    }
}

impl RecordedDecision {
    fn of(plan: &Plan, at: u64, event: &Event) -> Option<RecordedDecision> {
        let decision = |what, about: &str, by: &str, why: &str| {
            let about = about.to_string();
            let by = by.to_string();
            let why = why.to_string();
            Some(RecordedDecision { at, what, about, by, why })
        };
        match event {
            Event::RunResumed { by, why } => decision("resumed", "", by, why),
            Event::RunAborted { by, why } => decision("aborted", "", by, why),
            Event::RollbackStarted { by, why } => decision("rolled back", "", by, why),
            Event::NodeRollbackStarted { node, by, why, .. } => decision("rolled back", node, by, why),
            Event::StageRollbackStarted { scope, by } => {
                decision("rolled back", &plan.scope(*scope).key, by, "")
            }
            Event::StepRollbackStarted { step, by, why } => {
                decision("rolled back", &plan.step(*step).key, by, why)
            }
            Event::Stopping { by, why, .. } => decision("stopped", "", by, why),
            Event::RunPaused { reason } => decision("paused", "", "", reason),
            Event::StepWaived { step, by, why, .. } => {
                decision("skip requested", &plan.step(*step).key, by, why)
            }
            Event::RetryAsked { step, by, why } => {
                decision("retry requested", &plan.step(*step).key, by, why)
            }
            Event::NodeExcluded { node, by, why } => decision("excluded", node, by, why),
            Event::FindingAccepted(AcceptedFinding { finding, by, why, .. }) => {
                decision("accepted", finding, by, why)
            }
            Event::SettingsChanged(new) => decision("set", &new.text(), &new.by, &new.why),
            Event::LockTaken { by, from, why } => decision("lock taken", &format!("from {from}"), by, why),
            Event::UnplannedWork { step, now, then, .. } => {
                decision("unplanned change", &plan.step(*step).key, "", &change(now, then))
            }
            Event::NodesJoined { nodes } => decision("joined", &nodes.join(", "), "", ""),
            Event::ApprovalAsked { gate, question } => decision("asked", plan.gate_key(*gate), "", question),
            Event::ApprovalGiven { gate, by, when, why } => {
                decision("approved", plan.gate_key(*gate), by, if why.is_empty() { when } else { why })
            }
            Event::ApprovalRefused { gate, by, when } => decision("refused", plan.gate_key(*gate), by, when),
            // `RunSummary::add` names all events.
            _ => None,
        }
    }
}

impl RunSummary {
    /// Summarizes the events of a run.
    pub(crate) fn of(plan: &Plan, events: &[(u64, Event)]) -> RunSummary {
        let mut summary = RunSummary::default();
        events.iter().for_each(|(at, event)| summary.add(plan, *at, event));
        summary
    }

    /// Ends an attempt that has not started its work, if there is one.
    fn end_probe(&mut self, id: StepId, at: u64) {
        if let Some(step) = self.steps.get_mut(&id) {
            step.end_periods(at);
        }
    }

    /// Adds an event.
    #[expect(clippy::too_many_lines, reason = "one arm for each event")]
    pub fn add(&mut self, plan: &Plan, at: u64, event: &Event) {
        self.end = at;
        self.decisions.extend(RecordedDecision::of(plan, at, event));
        self.note_cordon(plan, event);
        if let Event::NodeTested(tested) = event
            && tested.before.is_none()
        {
            self.forget_failed_tests(plan, &tested.node);
        }
        if let Event::UndoDone { step } = event
            && self.step_rollback.take() == Some(*step)
        {
            self.forget_failures_of_addon(plan, *step);
        }
        self.downtime.add(at, event);

        match event {
            Event::NodesJoined { nodes } => self.joined.clone_from(nodes),
            Event::NodeCordoned { node, why } => {
                self.cordoned.insert(node.clone());
                self.broken.insert(node.clone(), why.clone());
            }
            Event::Warned { node, text } => {
                self.warnings.entry(text.clone()).or_default().extend(node.clone())
            }
            Event::ServersLost { nodes } => self.lost_servers.clone_from(nodes),
            Event::RunResumed { .. } => {
                self.lost_servers.clear();
                if let Some(step) = self.failed_soak.take().and_then(|id| self.steps.get_mut(&id)) {
                    step.failures.iter_mut().for_each(|failed| failed.is_current = false);
                }
            }
            Event::CanarySoak(report) => {
                if let (Some(step), Some(failure)) = (report.step, &report.failure) {
                    self.fail(step, at, AttemptNumber::Last(1), failure);
                    self.failed_soak = Some(step);
                }
            }
            Event::StepWaived { step, by, why, .. } => self.skip(plan, *step, by, why),
            Event::RetryAsked { step, .. } => {
                self.to_skip.remove(step);
                self.waived.shift_remove(step);
            }
            Event::RollbackStarted { .. }
            | Event::StageRollbackStarted { .. }
            | Event::StageRolledBack { .. }
            | Event::NodeRollbackStarted { .. }
            | Event::NodeRollbackEnded { .. } => {
                self.steps.values_mut().for_each(|step| step.first_start = None);
            }
            Event::StepRollbackStarted { step, .. } => {
                self.step_rollback = Some(*step);
                self.steps.entry(*step).or_default().first_start = None;
            }
            // When a run ends, none of its steps is active any more.
            Event::RunFinished { .. } => self.steps.values_mut().for_each(|step| step.end_periods(at)),
            Event::ApprovalAsked { gate, .. } => drop(self.approvals.insert(*gate, at)),
            Event::WindowAwaited { gate, .. } => {
                self.windows.entry(*gate).or_insert(at);
                if let Gate::Step(step) = gate {
                    self.end_probe(*step, at);
                }
            }
            Event::UnplannedWork { step, .. } | Event::PreparationNeeded { step, .. } => {
                self.end_probe(*step, at)
            }
            Event::AttemptStarted { step, attempt } => {
                let step = self.start(*step, at, StepActivity::Running);
                step.failures.iter_mut().for_each(|failed| failed.is_current = false);
                step.attempts = *attempt;
                step.result = StepResult::Active;
                step.failed = false;
            }
            Event::WorkFound { step, now, then, .. } => {
                let step = self.steps.entry(*step).or_default();
                step.change = change(now, then);
                step.has_both_states = !now.is_empty() && !then.is_empty();
            }
            Event::StepWaiting { step, reason, .. } => self.steps.entry(*step).or_default().wait(at, reason),
            Event::AttemptFailed { step, attempt, failure, .. } => {
                let step = self.fail(*step, at, AttemptNumber::Retried(*attempt), failure);
                step.end_periods(at);
                step.begin_period(at, StepActivity::BackingOff, &failure.message);
            }
            Event::StepDone { step, changed, value, warnings, .. } => {
                let result = if *changed { StepResult::Changed } else { StepResult::Unchanged };
                // The journal keeps a result that later steps use unmasked.
                let command = &plan.step(*step).text;
                let text = value.as_text().filter(|_| plan.step(*step).gives.is_some());
                let masked = text.map(|text| Value::Text(mask_stdout(command, text)));
                let value = masked.as_ref().unwrap_or(value);

                let step = self.end(*step, at, result);
                if let Value::Version(version) = value {
                    step.version = Some(version.clone());
                }
                // With a warning, the step may have done less than its check has announced.
                let has_warnings = !warnings.is_empty();
                step.outcome = if *changed && !step.change.is_empty() && !has_warnings {
                    step.change.as_str().into()
                } else {
                    Note::of_step(value, warnings).map(one_line)
                };
            }
            Event::StepFailed { step, attempt, failure } => {
                self.fail(*step, at, AttemptNumber::Last(*attempt), failure);
                let step = self.end(*step, at, StepResult::Failed);
                step.failed = true;
                step.outcome = one_line(&failure.message).into();
            }
            Event::StepSkipped { step, reason } => {
                let note = match &plan.step(*step).work {
                    ExpectedWork::Done(note) if **note == **reason => note.map(one_line),
                    _ => one_line(reason).into(),
                };
                self.end(*step, at, StepResult::Skipped).outcome = note;
            }
            Event::UndoStarted { step, .. } => {
                let step = self.start(*step, at, StepActivity::Undoing);
                step.undo_attempts += 1;
                step.forget_failed_undos();
            }
            Event::UndoRetried { step, attempt, failure, .. } => {
                self.fail(*step, at, AttemptNumber::UndoRetried(*attempt), failure);
            }
            // After a failed undo, a user can undo the step by hand.
            Event::UndoDone { step } => self.end(*step, at, StepResult::Undone).forget_failed_undos(),
            Event::UndoFailed { step, failure } => {
                self.fail(*step, at, AttemptNumber::LastUndo, failure);
                self.end(*step, at, StepResult::NotUndone);
            }
            Event::WorkloadsNoted(noted) => {
                let workloads = noted.before.iter().flat_map(|before| before.takes.keys().cloned());
                self.evicted.entry(noted.node.clone()).or_default().extend(workloads);
            }
            Event::NodeTested(tested) => {
                for difference in &tested.differences {
                    self.differences.entry(difference.clone()).or_insert_with(|| tested.node.clone());
                }
                for regression in &tested.accepted {
                    self.regressions.entry(regression.clone()).or_default().insert(tested.node.clone());
                }
                for gap in &tested.untested {
                    self.untested.entry(gap.clone()).or_default().insert(tested.node.clone());
                }
            }
            Event::HookEnded { fired, end } => self.note_hook(&plan.hooks[fired.hook as usize], end),
            Event::RunStarted
            | Event::ClusterChecked(_)
            | Event::ScopeOpened { .. }
            | Event::ScopeClosed { .. }
            | Event::WhenDecided { .. }
            | Event::WorkBegan { .. }
            | Event::StepSlow { .. }
            | Event::DrainGaveWay { .. }
            | Event::NodeExcluded { .. }
            | Event::FindingAccepted(_)
            | Event::SettingsChanged(_)
            | Event::RunAborted { .. }
            | Event::Measured(_)
            | Event::CommandSent(_)
            | Event::WorkUndone { .. }
            | Event::DoneByHand { .. }
            | Event::NodePostponed { .. }
            | Event::LockTaken { .. }
            | Event::ApprovalGiven { .. }
            | Event::ApprovalRefused { .. }
            | Event::HookStarted { .. }
            | Event::HookWaiting { .. }
            | Event::RunPaused { .. }
            | Event::Stopping { .. } => {}
        }
    }

    /// Records a hook that has failed without an effect on the run.
    fn note_hook(&mut self, hook: &PlanHook, end: &HookEnd) {
        let why = match end {
            HookEnd::Failed(why) => why,
            // The run has stopped already.
            HookEnd::Stopped(why) if hook.on == HookSubject::Run && !hook.is_about_progress() => why,
            HookEnd::Stopped(_) | HookEnd::Passed(_) => return,
        };
        self.failed_hooks.entry(hook.text.clone()).or_default().push(why.clone());
    }

    /// Records that a step is to be skipped.
    fn skip(&mut self, plan: &Plan, step: StepId, by: &str, why: &str) {
        self.to_skip.insert(step);
        // kup itself skips only the steps of a node that has left the cluster.
        if let Some(node) = plan.step(step).node.as_ref().filter(|_| by == KUP) {
            self.cordoned.remove(node);
            self.gone.insert(node.clone());
        } else {
            self.waived.insert(step, said_by(by, why));
        }
    }

    /// Records which nodes are cordoned after an event. The undo of a drain uncordons its node, and the other way round.
    fn note_cordon(&mut self, plan: &Plan, event: &Event) {
        let of = |step: &StepId| (law::kept_out(plan.step(*step)), law::returned(plan.step(*step)));
        let (cordoned, returned) = match event {
            Event::WorkFound { step, .. } => (of(step).0, None),
            // These drains are part of other steps, and have no separate events.
            Event::StepWaiting { step, reason, .. } if reason.awaited == Some(Awaited::AnotherDrain) => {
                (law::needs_drained(plan.step(*step)), None)
            }
            Event::StepWaiting { step, .. } if of(step).1.is_some() && self.is_undoing(*step) => {
                (of(step).1, None)
            }
            // A rollback can have drained a node again that had returned early.
            Event::UndoStarted { step, .. }
                if self.steps.get(step).is_some_and(|step| step.undo_attempts > 0) =>
            {
                (of(step).0, None)
            }
            Event::StepDone { step, .. } => of(step),
            Event::UndoDone { step } if self.was_kept_cordoned(plan, *step) => return,
            Event::UndoDone { step } => (of(step).1, of(step).0),
            _ => return,
        };
        if let Some(node) = returned {
            self.cordoned.remove(node);
        }
        self.cordoned.extend(cordoned.map(str::to_string));
    }

    /// Returns whether the undo of a drain has failed because of its node, and no other attempt has started. If a user skips
    /// this undo, the node still has its cordon.
    fn was_kept_cordoned(&self, plan: &Plan, step: StepId) -> bool {
        let Some(node) = law::kept_out(plan.step(step)) else { return false };
        let Some(failed) = self.steps.get(&step).and_then(|step| step.failures.last()) else { return false };

        let is_blamed = failed.failure.cause.as_ref().is_some_and(|cause| cause.as_node() == Some(node));
        failed.attempt == AttemptNumber::LastUndo && failed.is_current && is_blamed
    }

    /// A node can also pass its test in a rollback, without a new attempt of the step that has failed.
    fn forget_failed_tests(&mut self, plan: &Plan, node: &str) {
        if self.failure_count == 0 {
            return;
        }
        let failed_steps = self.steps.iter_mut().filter(|(_, step)| !step.failures.is_empty());
        let tests = failed_steps.filter(|(id, _)| plan.step(**id).tested_node() == Some(node));
        for failed in tests.flat_map(|(_, test)| &mut test.failures) {
            failed.is_current = false;
        }
    }

    /// The undo of an add-on ends with a checkpoint, so the failures that it caused are over.
    fn forget_failures_of_addon(&mut self, plan: &Plan, addon: StepId) {
        let wait = rollout_wait(plan, addon);
        for (id, step) in &mut self.steps {
            for failed in &mut step.failures {
                failed.is_current &= !failed.failure.is_regression && Some(*id) != wait;
            }
        }
    }

    fn is_undoing(&self, step: StepId) -> bool {
        let periods = self.steps.get(&step).into_iter().flat_map(|step| step.periods.iter().rev());
        let mut own = periods.filter(|period| period.activity != StepActivity::Waiting);
        own.next().is_some_and(|last| last.activity == StepActivity::Undoing)
    }

    /// Returns the reason for the last pause.
    pub fn pause(&self) -> Option<&str> {
        let is_pause = |decision: &&RecordedDecision| decision.about.is_empty() && decision.by.is_empty();
        self.decisions.iter().rev().find(is_pause).map(|decision| decision.why.as_str())
    }

    /// Returns the decisions of users about the whole run, starting with the last one.
    pub fn decisions_about_run(&self) -> impl Iterator<Item = &RecordedDecision> {
        self.decisions.iter().rev().filter(|decision| decision.about.is_empty() && !decision.by.is_empty())
    }

    /// Returns how long a step has taken up to the last event, with all its attempts.
    pub fn time_of(&self, step: StepId) -> u64 {
        let first_start = self.steps.get(&step).and_then(|step| step.first_start);
        self.end.saturating_sub(first_start.unwrap_or(self.end))
    }

    /// Returns whether a step has failed, even if it was undone later. Otherwise, only a person can have asked for a rollback.
    pub fn has_failed(&self) -> bool {
        self.steps.values().any(|step| step.failed && step.result != StepResult::Skipped)
    }

    /// Returns the failures of steps and of their undo after which no other attempt has started, in their order.
    pub fn failures(&self) -> Vec<(StepId, &FailedAttempt)> {
        self.failed_attempts().into_iter().filter(|(_, failed)| failed.is_current).collect()
    }

    /// Returns all failed attempts, in their order.
    pub fn failed_attempts(&self) -> Vec<(StepId, &FailedAttempt)> {
        let all =
            self.steps.iter().flat_map(|(id, step)| step.failures.iter().map(move |failed| (*id, failed)));
        let mut all: Vec<_> = all.collect();
        all.sort_unstable_by_key(|(_, failed)| failed.number);
        all
    }

    /// Records that an attempt of a step or of its undo has started.
    fn start(&mut self, step: StepId, at: u64, activity: StepActivity) -> &mut StepSummary {
        let step = self.steps.entry(step).or_default();
        step.end_periods(at);
        step.begin_period(at, activity, "");
        step.first_start.get_or_insert(at);
        step.active_since.get_or_insert(at);
        step.waits_for = None;
        step
    }

    fn fail(&mut self, step: StepId, at: u64, attempt: AttemptNumber, failure: &Failure) -> &mut StepSummary {
        self.failure_count += 1;
        let step = self.steps.entry(step).or_default();
        step.set_reason(at, &failure.message);
        let is_current = attempt.is_last();
        let failure = failure.clone();
        let number = self.failure_count;
        step.failures.push(FailedAttempt { at, attempt, failure, is_current, number });
        step
    }

    fn end(&mut self, step: StepId, at: u64, result: StepResult) -> &mut StepSummary {
        let step = self.steps.entry(step).or_default();
        step.end_periods(at);
        step.result = result;
        step.active_since = None;
        step.waits_for = None;
        step
    }
}

impl FailedAttempt {
    /// Returns whether the advice has this remedy.
    pub(crate) fn proposes(&self, remedy: &Remedy) -> bool {
        self.failure.hint.remedies().contains(remedy)
    }

    /// Returns the hint. It is empty if it proposes to retry or skip the step, but the run cannot go forward any more. After a
    /// rollback has started, a user can still decide about a failed undo.
    pub fn hint(&self, run: &RunState) -> &str {
        let is_open =
            run.can_go_forward() || (run.rollback_started && self.attempt == AttemptNumber::LastUndo);
        let needs_open_run = self.proposes(&Remedy::RETRY) || self.proposes(&Remedy::SKIP);
        if needs_open_run && !is_open { "" } else { &self.failure.hint }
    }
}

impl StepSummary {
    /// Returns the total time that the step spent on an activity. `end` is the end of the run.
    pub fn time(&self, activity: StepActivity, end: u64) -> u64 {
        self.periods_of(activity).map(|period| period.to.unwrap_or(end).saturating_sub(period.from)).sum()
    }

    /// Returns the periods that the step spent on an activity.
    pub fn periods_of(&self, activity: StepActivity) -> impl Iterator<Item = &StepPeriod> {
        self.periods.iter().filter(move |period| period.activity == activity)
    }

    /// Returns whether a period ended with a failure, even if a later attempt succeeded.
    pub fn failed_in(&self, period: &StepPeriod) -> bool {
        self.failures.iter().any(|failed| period.to == Some(failed.at))
    }

    /// Returns since when the current attempt has been waiting, even if the reason has changed.
    pub fn waits_since(&self) -> Option<u64> {
        let of_attempt =
            self.periods.iter().rev().take_while(|period| period.activity == StepActivity::Waiting);
        of_attempt.last().map(|first| first.from)
    }

    /// Records that the attempt waits. An empty reason means that it continues.
    fn wait(&mut self, at: u64, reason: &str) {
        self.set_reason(at, reason);
        if let Some(last) = self.periods.last_mut().filter(|last| last.activity == StepActivity::Waiting) {
            last.to.get_or_insert(at);
        }
        if !reason.is_empty() {
            self.begin_period(at, StepActivity::Waiting, reason);
        }
    }

    /// Returns the last failure after which kup retried the step or its undo.
    pub fn retried_failure(&self) -> Option<&Failure> {
        self.failures.iter().rfind(|failed| !failed.attempt.is_last()).map(|failed| &failed.failure)
    }

    /// Returns whether each attempt to undo the step has failed because kup had no connection to its node.
    pub fn has_only_unreachable_undos(&self) -> bool {
        let is_undo = |failed: &&FailedAttempt| {
            matches!(failed.attempt, AttemptNumber::UndoRetried(_) | AttemptNumber::LastUndo)
        };
        let unreachable = self.failures.iter().filter(is_undo).filter(|failed| failed.failure.unreachable);
        self.undo_attempts > 0 && unreachable.count() == self.undo_attempts
    }

    /// Records that a failed undo is not the reason for the current state.
    fn forget_failed_undos(&mut self) {
        let undos = self.failures.iter_mut().filter(|failed| failed.attempt == AttemptNumber::LastUndo);
        undos.for_each(|failed| failed.is_current = false);
    }

    fn set_reason(&mut self, at: u64, reason: &str) {
        if self.waits_for.as_ref().is_none_or(|(before, _)| before != reason) {
            self.waits_for = Some((reason.to_string(), at));
        }
    }

    fn begin_period(&mut self, from: u64, activity: StepActivity, reason: &str) {
        self.periods.push(StepPeriod { activity, from, to: None, reason: reason.to_string() });
    }

    /// Ends the last activity, and the wait that is part of it.
    fn end_periods(&mut self, at: u64) {
        for period in self.periods.iter_mut().rev() {
            period.to.get_or_insert(at);
            if period.activity != StepActivity::Waiting {
                break;
            }
        }
    }
}

/// Formats a change. Either side can be empty.
pub fn change(now: &str, then: &str) -> String {
    match (one_line(now), one_line(then)) {
        (now, then) if now.is_empty() => then,
        (now, then) if then.is_empty() => now,
        (now, then) => format!("{now} -> {then}"),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_new_reason_ends_only_the_wait_before_it() {
        let mut step = StepSummary::default();
        step.begin_period(0, StepActivity::Running, "");
        for at in 1..1000 {
            step.wait(at, &format!("pod {at}"));
            let open = step.periods.iter().filter(|period| period.to.is_none()).count();
            assert_eq!(open, 2, "only the attempt and this wait have no end");
        }
        assert_eq!((step.periods.len(), step.waits_since()), (1000, Some(1)));
        step.end_periods(1000);
        assert!(step.periods.iter().all(|period| period.to.is_some()));
    }
}
