//! Explains why a run or a node does not make progress. Each cause can have further causes, down to a pod, a
//! disruption budget or an image. All information comes from the journal, which contains the last reason that
//! each action reported.

mod blocked_by;

use dsl::wording::and_more;
use engine::event::Outcome;
use engine::excluded_nodes::NodeException;
use engine::plan::{Gate, Plan, StepId};
use engine::problem::{Failure, Reason};
use engine::scheduler::{OpenHook, RunMode, StepState};
use operations::record::root_causes;
use operations::record::run_location::store_of;
use operations::record::summary::AttemptNumber;
use operations::wording::{said_by, took};
use runtime::lock;
use serde::{Deserialize, Serialize};
use stdlib::host::log_cause::{chain, continuation, decisive_line};

use crate::report::{RunSnapshot, state_text};

/// The maximum number of causes to show. The others are only counted.
const SHOWN: usize = 20;

const EXCLUDED: &str = "was excluded from the run";

/// Something that is waiting or has failed, with its causes. `--json` prints it in this form.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct WhyCause {
    /// The kind of the cause.
    pub(crate) kind: CauseKind,
    /// The description. It can contain text from other sources.
    pub(crate) text: String,
    /// The key of the step, if the cause is about a step.
    step: Option<String>,
    /// The node of the step.
    node: Option<String>,
    /// The suggestion. Empty if there is none.
    pub(crate) hint: String,
    /// The causes of this one.
    pub(crate) causes: Vec<WhyCause>,
    /// Whether this is a line of output that adds nothing to the cause. Only the JSON has it.
    #[serde(skip)]
    is_context: bool,
}

/// The kind of a cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CauseKind {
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

impl WhyCause {
    fn new(kind: CauseKind, text: impl Into<String>, causes: Vec<WhyCause>) -> WhyCause {
        WhyCause {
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
    pub(crate) fn shown(&self) -> Vec<&WhyCause> {
        self.causes.iter().filter(|cause| !cause.is_context).collect()
    }

    /// Nests the parts of a reason. `last_causes` are the causes of the last one.
    fn chain(reason: &Reason, last_causes: Vec<WhyCause>) -> Vec<WhyCause> {
        let mut causes = last_causes;
        for part in reason.parts().into_iter().rev() {
            if !part.trim().is_empty() {
                causes = vec![WhyCause::new(CauseKind::Reason, part, causes)];
            }
        }
        causes
    }
}

impl RunSnapshot<'_> {
    fn plan(&self) -> &Plan {
        self.saved.plan()
    }

    /// Explains the state of the run.
    pub(crate) fn explain(&self) -> WhyCause {
        let mut causes = self.gates(|_| true);
        causes.extend(self.hooks(|_| true));
        causes.extend(self.failures(|_| true));
        for id in self.plan().ids() {
            if !self.makes_progress(id) {
                causes.extend(self.step(id));
            }
        }

        let mut causes = shortened(causes, SHOWN);
        causes.extend(self.lock());
        if causes.is_empty()
            && let Some(text) = self.saved.pause()
        {
            causes = WhyCause::chain(&text.into(), Vec::new());
        }
        WhyCause::new(
            CauseKind::Run,
            format!("run {} {}", self.saved.recorded.header.run, self.state_in_words()),
            causes,
        )
    }

    /// Returns whether a step runs, and waits for nothing.
    fn makes_progress(&self, id: StepId) -> bool {
        let is_running = matches!(self.step_state(id), StepState::Running { .. });
        is_running && self.alive && self.saved.state().step(id).reason.is_empty()
    }

    /// Returns the end of a sentence that begins with the run.
    fn state_in_words(&self) -> String {
        let state = self.saved.state();
        // Name the last user who has decided something other than to resume.
        let mut decisions = self.saved.summary().decisions_about_run();
        let by = match decisions.find(|decision| decision.what != "resumed") {
            Some(decision) => format!(", requested by {}", said_by(&decision.by, &decision.why)),
            None => String::new(),
        };

        match state.mode {
            RunMode::Finished(Outcome::Done) if self.saved.is_done_with_exceptions() => {
                format!("is {}", state_text(self.saved))
            }
            RunMode::Finished(Outcome::Done) => "is done".to_string(),
            RunMode::Finished(Outcome::Compensated) if !self.saved.summary().has_failed() => {
                "was rolled back".to_string()
            }
            RunMode::Finished(Outcome::Compensated) => "failed, and was rolled back".to_string(),
            RunMode::Finished(Outcome::Failed) if state.aborted => format!("was aborted{by}"),
            RunMode::Finished(Outcome::Failed) => "failed, and some changes remain".to_string(),
            RunMode::Paused | RunMode::Finished(Outcome::Paused) => "is paused".to_string(),
            RunMode::Going | RunMode::Stopping | RunMode::RollingBack if !self.alive => {
                "was interrupted: its kup process exited".to_string()
            }
            RunMode::Going => "is in progress".to_string(),
            RunMode::Stopping => format!("is stopping{by}"),
            RunMode::RollingBack => format!("is being rolled back{by}"),
        }
    }

    /// Explains the state of a node. Returns `None` if the run has no steps on this node.
    pub(crate) fn explain_node(&self, node: &str) -> Option<Vec<WhyCause>> {
        let steps: Vec<StepId> =
            self.plan().ids().filter(|id| self.plan().step(*id).node.as_deref() == Some(node)).collect();
        if steps.is_empty() {
            let excluded = WhyCause::new(CauseKind::Turn, format!("{node} {EXCLUDED}"), Vec::new());
            return self
                .saved
                .exceptions()
                .of(node)
                .filter(|why| *why != NodeException::Joined)
                .map(|_| vec![excluded]);
        }

        // A step on another node may have failed because of this node.
        let mut blames = root_causes::blames(self.saved);
        blames.retain(|blame| blame.cause.as_node() == Some(node) && !steps.contains(&blame.step));
        let blamed: Vec<StepId> = blames.iter().map(|blame| blame.step).collect();

        let mut causes = self.gates(|gate| steps.iter().any(|id| self.is_before(*gate, *id)));
        causes.extend(self.failures(|id| steps.contains(&id) || blamed.contains(&id)));
        causes.extend(steps.iter().chain(&blamed).filter_map(|id| self.step(*id)));
        if causes.is_empty() {
            let (how, reasons) = self.idle_node(node, &steps);
            causes.push(WhyCause::new(CauseKind::Turn, format!("{node} {how}"), reasons));
        }
        Some(causes)
    }

    /// Explains a node without an active or failed step. Returns the end of a sentence that begins with its name, and the causes.
    fn idle_node(&self, node: &str, steps: &[StepId]) -> (String, Vec<WhyCause>) {
        let state = self.saved.state();
        if state.excluded_nodes.iter().any(|excluded| excluded == node) {
            return (EXCLUDED.to_string(), Vec::new());
        }
        if self.saved.summary().gone.contains(node) {
            return ("has left the cluster".to_string(), Vec::new());
        }

        if state.rollback_started && steps.iter().any(|id| self.saved.scheduler().can_undo(*id)) {
            // Until the rollback ends, the node may only wait for its turn.
            let is_over = state.mode == RunMode::Finished(Outcome::Failed);
            let failed = self.failures(|id| is_over && self.step_state(id) == StepState::UndoFailed);
            return ("is not rolled back yet".to_string(), failed);
        }

        // A node that has gone back alone waits for its next turn.
        let is_undone = steps.iter().any(|id| self.step_state(*id) == StepState::Undone);
        let next = steps.iter().find(|id| self.step_state(**id) == StepState::Waiting);
        if is_undone && (state.rollback_started || next.is_none()) {
            return ("was undone".to_string(), Vec::new());
        }
        let Some(&next) = next else { return ("is done".to_string(), Vec::new()) };

        let has_begun = steps.iter().any(|id| self.step_state(*id) == StepState::Done);
        let how = if has_begun {
            format!("is waiting to start `{}`", self.plan().step(next).text)
        } else {
            "has not started".to_string()
        };
        (how, self.blocked_by(next))
    }

    /// Describes an active step and its causes. Returns `None` for any other step.
    fn step(&self, id: StepId) -> Option<WhyCause> {
        let record = self.saved.state().step(id);
        let summary = self.saved.summary().steps.get(&id);
        // If kup retries the step or its undo, the last failure is a cause.
        let failure = summary.and_then(|step| step.retried_failure());
        let failure = failure.map_or(Vec::new(), |failure| WhyCause::chain(&chain(failure), Vec::new()));

        let (what, causes) = match self.step_state(id) {
            StepState::Running { .. } => {
                // A running step has a reason only while it waits.
                let what = match (&*record.reason, self.alive) {
                    ("", true) => "is in progress".to_string(),
                    ("", false) => "was in progress when kup exited".to_string(),
                    (_, true) => {
                        let since = summary.and_then(|step| step.waits_since()).unwrap_or(self.now);
                        format!("has been waiting for {}", took(self.now.saturating_sub(since)))
                    }
                    (_, false) => "was waiting when kup exited".to_string(),
                };
                (what, WhyCause::chain(&record.reason, Vec::new()))
            }
            StepState::BackingOff { until, .. } => {
                let what = if self.alive && self.saved.state().mode == RunMode::Going {
                    format!("will retry in {}", took(until.saturating_sub(self.now)))
                } else {
                    "will be retried".to_string()
                };
                (
                    what,
                    vec![WhyCause::new(
                        CauseKind::Failure,
                        format!("attempt {} failed", record.attempt),
                        failure,
                    )],
                )
            }
            StepState::Undoing if record.reason.is_empty() => ("is being undone".to_string(), failure),
            StepState::Undoing => {
                ("is being undone".to_string(), WhyCause::chain(&record.reason, Vec::new()))
            }
            StepState::Waiting
            | StepState::Done
            | StepState::Failed
            | StepState::Skipped
            | StepState::Undone
            | StepState::UndoFailed => return None,
        };
        Some(self.named(CauseKind::Step, id, &what, causes))
    }

    fn failures(&self, wanted: impl Fn(StepId) -> bool) -> Vec<WhyCause> {
        let mut all = Vec::new();
        for (step, failed) in self.saved.summary().failures() {
            if !wanted(step) {
                continue;
            }

            let what = match (failed.attempt, self.saved.state().step(step).state) {
                (AttemptNumber::LastUndo, _) if self.saved.plan().step(step).is_wait() => {
                    "failed during rollback"
                }
                (AttemptNumber::LastUndo, _) => "cannot be undone",
                (_, StepState::Undone) => "failed, and was undone",
                (_, StepState::Skipped) if !self.saved.summary().to_skip.contains(&step) => {
                    "failed, and was excluded"
                }
                _ => "failed",
            };
            let failure = &failed.failure;
            let causes = WhyCause::chain(&failure.reason(), output(failure));
            let hint = failed.hint(self.saved.state()).to_string();
            all.push(WhyCause { hint, ..self.named(CauseKind::Failure, step, what, causes) });
        }
        all
    }

    /// Describes the approvals that the run waits for, and then the maintenance windows.
    fn gates(&self, wanted: impl Fn(&Gate) -> bool) -> Vec<WhyCause> {
        let plan = self.plan();
        let state = self.saved.state();
        let mut all = Vec::new();
        for gate in state.open_approvals.iter().filter(|gate| wanted(gate)) {
            let question = plan.approvals.get(gate).map_or("", String::as_str);
            let text = format!("{} is waiting for approval", plan.gate_key(*gate));
            let cause =
                WhyCause::new(CauseKind::Question, text, WhyCause::chain(&question.into(), Vec::new()));
            all.push(WhyCause { hint: self.saved.command("approve"), ..cause });
        }

        for (gate, opens) in state.awaited_windows.iter().filter(|(gate, _)| wanted(gate)) {
            let window = plan.window_at(*gate).map_or("", String::as_str);
            let text = format!("{} is waiting for the maintenance window", plan.gate_key(*gate));
            let opens = WhyCause::new(CauseKind::Reason, format!("{window} opens {opens}"), Vec::new());
            all.push(WhyCause::new(CauseKind::Window, text, vec![opens]));
        }
        all
    }

    fn hooks(&self, wanted: impl Fn(&OpenHook) -> bool) -> Vec<WhyCause> {
        let mut all = Vec::new();
        for open in self.saved.state().open_hooks().filter(|open| wanted(open)) {
            let event = &self.plan().hooks[open.fired.hook as usize].text;
            let how = match (open.stopped, self.alive) {
                (true, _) => "stopped the run",
                (false, true) if !self.saved.scheduler().is_gate(open.fired) => "is in progress",
                (false, true) => "is holding up the run",
                (false, false) => "was holding up the run when kup exited",
            };
            let causes = WhyCause::chain(&open.waits.as_str().into(), Vec::new());
            all.push(WhyCause::new(CauseKind::Hook, format!("on {event} {how}"), causes));
        }
        all
    }

    /// Returns the run that holds the local lock of the cluster, if this prevents the current run from
    /// continuing.
    fn lock(&self) -> Option<WhyCause> {
        let over = self.saved.is_stopped() && !self.saved.is_paused();
        if self.alive || over || self.saved.is_simulated() {
            return None;
        }

        let root = store_of(&self.saved.folder)?;
        let holder = lock::holder(root, &self.saved.stored.inventory.cluster)?;
        let text = format!("run {} has held the cluster lock since {}", holder.run, holder.since);
        let status = self.saved.options.complete(&format!("kup status {}", holder.run));
        let hint = format!("wait for it to finish: {status}");
        Some(WhyCause { hint, ..WhyCause::new(CauseKind::Lock, text, Vec::new()) })
    }

    /// Describes a step. If it has a node, the node comes first.
    fn named(&self, kind: CauseKind, id: StepId, what: &str, causes: Vec<WhyCause>) -> WhyCause {
        let step = self.plan().step(id);
        let about = WhyCause {
            step: Some(step.key.clone()),
            node: step.node.clone(),
            ..WhyCause::new(kind, "", Vec::new())
        };
        match &step.node {
            Some(node) => {
                let of_step = WhyCause { text: step.text.clone(), causes, ..about.clone() };
                WhyCause { text: format!("{node} {what}"), causes: vec![of_step], ..about }
            }
            None => WhyCause { text: format!("{} {what}", step.text), causes, ..about },
        }
    }
}

/// Replaces the causes after the first ones by their number.
fn shortened(mut causes: Vec<WhyCause>, shown: usize) -> Vec<WhyCause> {
    let more = and_more(causes.len(), shown);
    causes.truncate(shown);
    causes.extend(more.map(|more| WhyCause::new(CauseKind::Reason, more, Vec::new())));
    causes
}

/// Returns some lines of the output of a failed command: those at its decisive line, or else the last ones.
fn output(failure: &Failure) -> Vec<WhyCause> {
    const LINES: usize = 3;
    let lines: Vec<&str> = failure.output.lines().map(str::trim).filter(|line| !line.is_empty()).collect();

    let decisive = decisive_line(&failure.output);
    let place = decisive.and_then(|decisive| lines.iter().rposition(|line| line.contains(decisive)));
    let length = 1 + usize::from(continuation(&failure.output).is_some());
    let has_cause = chain(failure) == failure.reason();
    let first = place.unwrap_or(usize::MAX).min(lines.len().saturating_sub(LINES));

    let mut causes = Vec::new();
    for (index, line) in lines.iter().enumerate().skip(first).take(LINES) {
        let is_beside_decisive = place.is_some_and(|place| !(place..place + length).contains(&index));
        let is_context = has_cause || is_beside_decisive;
        causes.push(WhyCause { is_context, ..WhyCause::new(CauseKind::Reason, *line, Vec::new()) });
    }
    causes
}
