//! Explains why a run or a node does not make progress. Each cause can have further causes, down to a pod, a
//! disruption budget or an image. All information comes from the journal, which contains the last reason that
//! each action reported.

mod blocked_by;

use engine::event::{Failure, Outcome};
use engine::plan::{Gate, Plan, StepId};
use engine::reason::Reason;
use engine::scheduler::{Mode, OpenHook, StepState};
use operations::record::culprits;
use operations::record::place::store_of;
use operations::record::summary::{Attempt, FailedAttempt};
use operations::wording::{said_by, took};
use runtime::lock;
use serde::{Deserialize, Serialize};
use stdlib::host::cause::{chain, continuation, decisive_line};

use crate::report::{Snapshot, state_text};

/// The maximum number of causes to show. The others are only counted.
const SHOWN: usize = 20;

const LEFT_OUT: &str = "was left out of the run";

/// Something that is waiting or has failed, with its causes. `--json` prints it in this form.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Cause {
    /// The kind of the cause.
    pub(crate) kind: Kind,
    /// The description. It can contain text from other sources.
    pub(crate) text: String,
    /// The key of the step, if the cause is about a step.
    step: Option<String>,
    /// The node of the step.
    node: Option<String>,
    /// The suggestion. Empty if there is none.
    pub(crate) hint: String,
    /// The causes of this one.
    pub(crate) causes: Vec<Cause>,
    /// Whether this is a line of output that adds nothing to the cause. Only the JSON has it.
    #[serde(skip)]
    is_context: bool,
}

/// The kind of a cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    /// The run as a whole.
    Run,
    /// An active step.
    Step,
    /// A failed step or attempt.
    Failure,
    /// An approval that was not given yet.
    Question,
    /// A hook that does not let the run continue yet.
    Hook,
    /// A node that has not started yet.
    Turn,
    /// A maintenance window that is not open yet.
    Window,
    /// The lock of the cluster.
    Lock,
    /// A reason that an action, a command or the playbook reported.
    Reason,
}

impl Cause {
    fn new(kind: Kind, text: impl Into<String>, causes: Vec<Cause>) -> Cause {
        Cause {
            kind,
            text: text.into(),
            step: None,
            node: None,
            hint: String::new(),
            causes,
            is_context: false,
        }
    }

    /// Returns the causes of this one that people see.
    pub(crate) fn shown(&self) -> Vec<&Cause> {
        self.causes.iter().filter(|cause| !cause.is_context).collect()
    }

    /// Nests the parts of a reason. `last_causes` are the causes of the last one.
    fn chain(reason: &Reason, last_causes: Vec<Cause>) -> Vec<Cause> {
        let nest = |causes, part: &str| vec![Cause::new(Kind::Reason, part, causes)];
        reason.parts().into_iter().rev().filter(|part| !part.trim().is_empty()).fold(last_causes, nest)
    }
}

impl Snapshot<'_> {
    fn plan(&self) -> &Plan {
        self.saved.plan()
    }

    /// Explains the state of the run.
    pub(crate) fn explain(&self) -> Cause {
        let mut causes = self.gates(|_| true);
        causes.extend(self.hooks(|_| true));
        causes.extend(self.failures(|_| true));
        let makes_progress = |id: StepId| {
            let is_running = matches!(self.step_state(id), StepState::Running { .. });
            is_running && self.alive && self.saved.state().step(id).reason.is_empty()
        };
        causes.extend(self.plan().ids().filter(|id| !makes_progress(*id)).filter_map(|id| self.step(id)));
        let mut causes = shortened(causes, SHOWN);
        causes.extend(self.lock());
        let state = self.saved.state();
        if let Some(text) = self.saved.pause().filter(|_| causes.is_empty()) {
            causes = Cause::chain(&text.into(), Vec::new());
        }
        let mut decisions = self.saved.summary().decisions_about_run();
        let by = decisions.find(|decision| decision.what != "resumed");
        let by = by.map_or(String::new(), |end| format!(", asked by {}", said_by(&end.by, &end.why)));
        let how = match state.mode {
            Mode::Finished(Outcome::Done) if self.saved.is_done_with_exceptions() => {
                format!("is {}", state_text(self.saved))
            }
            Mode::Finished(Outcome::Done) => "is done: nothing waits".to_string(),
            Mode::Finished(Outcome::Compensated) if !self.saved.summary().has_failed() => {
                "was rolled back".to_string()
            }
            Mode::Finished(Outcome::Compensated) => "failed, and was rolled back".to_string(),
            Mode::Finished(Outcome::Failed) if state.aborted => format!("was ended for good{by}"),
            Mode::Finished(Outcome::Failed) => "failed, and something of it is still there".to_string(),
            Mode::Paused | Mode::Finished(Outcome::Paused) => "is paused".to_string(),
            Mode::Going | Mode::Stopping | Mode::RollingBack if !self.alive => {
                "was interrupted: the kup that did it is gone".to_string()
            }
            Mode::Going => "is under way".to_string(),
            Mode::Stopping => format!("is stopping{by}"),
            Mode::RollingBack => format!("is being rolled back{by}"),
        };
        Cause::new(Kind::Run, format!("run {} {how}", self.saved.recorded.header.run), causes)
    }

    /// Explains the state of a node. Returns `None` if the run has no steps on this node.
    pub(crate) fn explain_node(&self, node: &str) -> Option<Vec<Cause>> {
        let steps: Vec<StepId> =
            self.plan().ids().filter(|id| self.plan().step(*id).node.as_deref() == Some(node)).collect();
        let state = |id: &StepId| self.step_state(*id);
        if steps.is_empty() {
            let left_out = Cause::new(Kind::Turn, format!("{node} {LEFT_OUT}"), Vec::new());
            return self.saved.exceptions().of(node).map(|_| vec![left_out]);
        }
        let mut causes = self.gates(|gate| steps.iter().any(|id| self.is_before(*gate, *id)));
        // A step on another node may have failed because of this node.
        let mut blames = culprits::blames(self.saved);
        blames.retain(|blame| blame.culprit.as_node() == Some(node) && !steps.contains(&blame.step));
        let blamed: Vec<StepId> = blames.iter().map(|blame| blame.step).collect();
        causes.extend(self.failures(|id| steps.contains(&id) || blamed.contains(&id)));
        causes.extend(steps.iter().chain(&blamed).filter_map(|id| self.step(*id)));
        if !causes.is_empty() {
            return Some(causes);
        }
        let turn = |how: &str, causes| Some(vec![Cause::new(Kind::Turn, format!("{node} {how}"), causes)]);
        let is_excluded = self.saved.state().excluded_nodes.iter().any(|excluded| excluded == node);
        if self.saved.summary().gone.contains(node) || is_excluded {
            let how = if is_excluded { LEFT_OUT } else { "has left the cluster" };
            return turn(how, Vec::new());
        }
        if self.saved.state().rollback_started && steps.iter().any(|id| self.saved.scheduler().can_undo(*id))
        {
            // Until the rollback ends, the node may only wait for its turn.
            let is_over = self.saved.state().mode == Mode::Finished(Outcome::Failed);
            let failed = self.failures(|id| is_over && state(&id) == StepState::UndoFailed);
            return turn("is not rolled back yet", failed);
        }
        let back = steps.iter().any(|id| state(id) == StepState::Undone);
        let is_rolled_back = back && self.saved.state().rollback_started;
        let waits = steps.iter().find(|id| state(id) == StepState::Waiting && !is_rolled_back);
        let Some(first) = waits else {
            let how = if back { "was undone" } else { "is done: nothing waits" };
            return turn(how, Vec::new());
        };
        let begun = steps.iter().any(|id| state(id) == StepState::Done);
        let step = &self.plan().step(*first).text;
        let how = if begun { &format!("waits for the turn of `{step}`") } else { "has not begun" };
        turn(how, self.blocked_by(*first))
    }

    /// Describes an active step and its causes. Returns `None` for any other step.
    fn step(&self, id: StepId) -> Option<Cause> {
        let record = self.saved.state().step(id);
        let summary = self.saved.summary().steps.get(&id);
        let failure = summary.and_then(|step| step.retried_failure());
        let failure = failure.map_or(Vec::new(), |failure| Cause::chain(&chain(failure), Vec::new()));
        let (what, causes) = match self.step_state(id) {
            StepState::Running { .. } => {
                let what = match (&*record.reason, self.alive) {
                    ("", true) => "is under way".to_string(),
                    ("", false) => "was under way when kup ended".to_string(),
                    (_, true) => {
                        let since = summary.and_then(|step| step.waits_since()).unwrap_or(self.now);
                        format!("waits {}", took(self.now.saturating_sub(since)))
                    }
                    (_, false) => "waited when kup ended".to_string(),
                };
                (what, Cause::chain(&record.reason, Vec::new()))
            }
            StepState::BackingOff { until, .. } => {
                let what = match self.alive && self.saved.state().mode == Mode::Going {
                    true => format!("tries again in {}", took(until.saturating_sub(self.now))),
                    false => "is to be tried again".to_string(),
                };
                (what, vec![Cause::new(Kind::Failure, format!("attempt {} failed", record.attempt), failure)])
            }
            StepState::Undoing if record.reason.is_empty() => ("is being undone".to_string(), failure),
            StepState::Undoing => ("is being undone".to_string(), Cause::chain(&record.reason, Vec::new())),
            StepState::Waiting
            | StepState::Done
            | StepState::Failed
            | StepState::Skipped
            | StepState::Undone
            | StepState::UndoFailed => return None,
        };
        Some(self.named(Kind::Step, id, &what, causes))
    }

    fn failures(&self, wanted: impl Fn(StepId) -> bool) -> Vec<Cause> {
        let failures = self.saved.summary().failures().into_iter().filter(|(step, _)| wanted(*step));
        let cause = |(step, failed): (StepId, &FailedAttempt)| {
            let what = match (failed.attempt, self.saved.state().step(step).state) {
                (Attempt::LastUndo, _) => "cannot be undone",
                (_, StepState::Undone) => "failed, and was undone",
                (_, StepState::Skipped) if !self.saved.summary().to_skip.contains(&step) => {
                    "failed, and was left out"
                }
                _ => "failed",
            };
            let failure = &failed.failure;
            let causes = Cause::chain(&failure.reason(), output(failure));
            let hint = failed.hint(self.saved.state()).to_string();
            Cause { hint, ..self.named(Kind::Failure, step, what, causes) }
        };
        failures.map(cause).collect()
    }

    /// Describes the approvals that the run waits for, and then the maintenance windows.
    fn gates(&self, wanted: impl Fn(&Gate) -> bool) -> Vec<Cause> {
        let plan = self.plan();
        let state = self.saved.state();
        let mut all = Vec::new();
        for gate in state.open_approvals.iter().filter(|gate| wanted(gate)) {
            let question = plan.approvals.get(gate).map_or("", String::as_str);
            let text = format!("{} waits for an answer", plan.gate_key(*gate));
            let cause = Cause::new(Kind::Question, text, Cause::chain(&question.into(), Vec::new()));
            all.push(Cause { hint: self.saved.command("approve"), ..cause });
        }
        for (gate, opens) in state.awaited_windows.iter().filter(|(gate, _)| wanted(gate)) {
            let window = plan.window_at(*gate).map_or("", String::as_str);
            let text = format!("{} waits for its window", plan.gate_key(*gate));
            let opens = Cause::new(Kind::Reason, format!("{window} opens {opens}"), Vec::new());
            all.push(Cause::new(Kind::Window, text, vec![opens]));
        }
        all
    }

    fn hooks(&self, wanted: impl Fn(&OpenHook) -> bool) -> Vec<Cause> {
        let open = self.saved.state().open_hooks().filter(|open| wanted(open));
        let cause = |open: &OpenHook| {
            let event = &self.plan().hooks[open.fired.hook as usize].text;
            let how = match (open.stopped, self.alive) {
                (true, _) => "says stop",
                (false, true) => "has not allowed the run to continue",
                (false, false) => "had not allowed the run to continue when kup ended",
            };
            let causes = Cause::chain(&open.waits.as_str().into(), Vec::new());
            Cause::new(Kind::Hook, format!("on {event} {how}"), causes)
        };
        open.map(cause).collect()
    }

    /// Returns the run that holds the local lock of the cluster, if this prevents the current run from
    /// continuing.
    fn lock(&self) -> Option<Cause> {
        let over = self.saved.is_stopped() && !self.saved.is_paused();
        if self.alive || over || self.saved.is_simulated() {
            return None;
        }
        let root = store_of(&self.saved.folder)?;
        let holder = lock::holder(root, &self.saved.stored.inventory.cluster)?;
        let text = format!("run {} has the lock of the cluster since {}", holder.run, holder.since);
        let status = self.saved.options.complete(&format!("kup status {}", holder.run));
        let hint = format!("wait for its end: {status}");
        Some(Cause { hint, ..Cause::new(Kind::Lock, text, Vec::new()) })
    }

    /// Describes a step. If it has a node, the node comes first.
    fn named(&self, kind: Kind, id: StepId, what: &str, causes: Vec<Cause>) -> Cause {
        let step = self.plan().step(id);
        let about = |text: String, causes| Cause {
            step: Some(step.key.clone()),
            node: step.node.clone(),
            ..Cause::new(kind, text, causes)
        };
        match &step.node {
            Some(node) => about(format!("{node} {what}"), vec![about(step.text.clone(), causes)]),
            None => about(format!("{} {what}", step.text), causes),
        }
    }
}

/// Replaces the causes after the first ones by their number.
fn shortened(mut causes: Vec<Cause>, shown: usize) -> Vec<Cause> {
    let more = causes.len().saturating_sub(shown);
    causes.truncate(shown);
    causes.extend((more > 0).then(|| Cause::new(Kind::Reason, format!("and {more} more"), Vec::new())));
    causes
}

/// Returns some lines of the output of a failed command: those at its decisive line, or else the last ones.
fn output(failure: &Failure) -> Vec<Cause> {
    const LINES: usize = 3;
    let lines: Vec<&str> = failure.output.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let decisive = decisive_line(&failure.output);
    let place = decisive.and_then(|decisive| lines.iter().rposition(|line| line.contains(decisive)));
    let length = 1 + usize::from(continuation(&failure.output).is_some());
    let has_cause = chain(failure) == failure.reason();
    let cause = |(index, line): (usize, &&str)| Cause {
        is_context: has_cause || place.is_some_and(|place| !(place..place + length).contains(&index)),
        ..Cause::new(Kind::Reason, *line, Vec::new())
    };
    let first = place.unwrap_or(usize::MAX).min(lines.len().saturating_sub(LINES));
    lines.iter().enumerate().skip(first).take(LINES).map(cause).collect()
}
