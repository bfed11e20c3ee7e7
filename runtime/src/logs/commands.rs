//! Writes the command log. A changing command is logged when it ends. A read that exits with an error is often just an answer,
//! such as that of `test -e`, so it is logged only if its step fails. So are the logs of nodes.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use dsl::program::VerbKind;
use engine::event::{Event, HookEnd};
use engine::plan::{Plan, StepId};
use engine::problem::{Failure, Reason};
use futures::future::BoxFuture;
use indexmap::IndexMap;

use super::LogFile;
use super::entry::{EntryKind, LogEntry};
use super::explanation::{LogSearch, NodeLog, StopExplanation};
use crate::session::Session;

/// How many different failed reads a step keeps. The latest ones are closest to its failure.
const MAX_FAILED_READS: usize = 8;

tokio::task_local! {
    static CURRENT: (Arc<CommandLog>, LogOrigin);
}

/// The work to which an entry belongs.
#[derive(Clone, Copy, Default)]
pub(crate) struct LogOrigin {
    /// `None` for a hook.
    pub(crate) step: Option<StepId>,
    pub(crate) is_undo: bool,
}

impl LogOrigin {
    fn of(step: StepId, is_undo: bool) -> LogOrigin {
        LogOrigin { step: Some(step), is_undo }
    }

    fn current() -> Option<LogOrigin> {
        CURRENT.try_with(|(_, origin)| *origin).ok()
    }
}

/// Adds a node's log to the command log if the current step fails.
pub fn on_failure(log: NodeLog) {
    if let Ok((commands, origin)) = CURRENT.try_with(Clone::clone) {
        let key = (log.node.clone(), log.source.clone());
        commands.steps().entry(origin.step).or_default().node_logs.insert(key, log);
    }
}

/// The command log of a run in one process.
pub(crate) struct CommandLog {
    file: Arc<LogFile>,
    plan: Arc<Plan>,
    /// Its ports record nothing, so a failed read of a log is not blamed on a step.
    pub(super) session: Session,
    steps: Mutex<BTreeMap<Option<StepId>, FailureEvidence>>,
    /// When a search has last found each log, by node and source.
    found_at: Mutex<HashMap<(String, String), Duration>>,
}

/// What a step adds to the log if it fails.
#[derive(Default)]
struct FailureEvidence {
    /// The last failure of each read, by its host and its command line.
    failed_reads: IndexMap<(Option<String>, String), LogEntry>,
    /// By node and source.
    node_logs: IndexMap<(String, String), NodeLog>,
    /// What the step waits for, if that is a problem.
    problem: Option<Reason>,
    is_undo: bool,
}

impl CommandLog {
    pub(crate) fn new(file: Arc<LogFile>, plan: Arc<Plan>, session: Session) -> CommandLog {
        CommandLog { file, plan, session, steps: Mutex::default(), found_at: Mutex::default() }
    }

    fn steps(&self) -> MutexGuard<'_, BTreeMap<Option<StepId>, FailureEvidence>> {
        self.steps.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Attributes the commands of some work to a step.
    pub(crate) fn attribute(
        self: &Arc<Self>,
        origin: LogOrigin,
        work: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(CURRENT.scope((self.clone(), origin), work))
    }

    /// Logs a command that may have changed something. `entry` lacks the time and the step.
    pub(crate) fn change(&self, entry: LogEntry) {
        let origin = LogOrigin::current().unwrap_or_default();

        // The step has acted on those answers, for example by pulling a missing image.
        if !entry.failed
            && let Some(evidence) = self.steps().get_mut(&origin.step)
        {
            evidence.failed_reads.retain(|(host, _), _| *host != entry.host);
        }
        self.write(self.dated(origin, entry));
    }

    /// Keeps a failed read until its step ends.
    pub(crate) fn failed_read(&self, entry: LogEntry) {
        let Some(origin) = LogOrigin::current() else { return };
        let key = (entry.host.clone(), entry.text.clone());

        let mut steps = self.steps();
        let reads = &mut steps.entry(origin.step).or_default().failed_reads;
        reads.shift_remove(&key);
        if reads.len() == MAX_FAILED_READS {
            reads.shift_remove_index(0);
        }
        reads.insert(key, self.dated(origin, entry));
    }

    /// Forgets the log of a unit whose whole output is logged now.
    pub(crate) fn unit_has_ended(&self, unit: &str) {
        let Some(LogOrigin { step, .. }) = LogOrigin::current() else { return };
        if let Some(evidence) = self.steps().get_mut(&step) {
            evidence.node_logs.retain(|(_, source), _| source != unit);
        }
    }

    /// Logs what happens to the whole run.
    pub(crate) fn of_run(&self, text: String) {
        self.write(
            self.dated(LogOrigin::default(), LogEntry { kind: EntryKind::Run, text, ..LogEntry::default() }),
        );
    }

    /// Follows an event of the journal. Returns the problems that it reports, whose logs still have to be fetched.
    pub(crate) fn note(self: &Arc<Self>, event: &Event) -> Vec<StopExplanation> {
        match event {
            Event::StepDone { step, .. } | Event::StepSkipped { step, .. } | Event::UndoDone { step } => {
                self.steps().remove(&Some(*step));
            }
            Event::UndoStarted { step, .. } => self.steps().entry(Some(*step)).or_default().is_undo = true,
            Event::StepWaiting { step, reason, .. } => {
                let is_problem = reason.cause.is_some() || !reason.causes().is_empty();
                self.steps().entry(Some(*step)).or_default().problem = is_problem.then(|| reason.clone());
            }

            Event::AttemptFailed { step, attempt, failure, .. } => {
                return vec![self.retried(LogOrigin::of(*step, false), *attempt, failure)];
            }
            Event::UndoRetried { step, attempt, failure, .. } => {
                return vec![self.retried(LogOrigin::of(*step, true), *attempt, failure)];
            }
            Event::StepFailed { step, failure, .. } => {
                return vec![self.stopped(LogOrigin::of(*step, false), "failed", failure)];
            }
            Event::UndoFailed { step, failure } => {
                return vec![self.stopped(LogOrigin::of(*step, true), "failed", failure)];
            }
            Event::HookEnded { fired, end: HookEnd::Stopped(why) | HookEnd::Failed(why) } => {
                let result = format!("hook `{}` failed", self.plan.hooks[fired.hook as usize].text);
                return vec![self.stopped(LogOrigin::default(), &result, &Failure::last(why.clone()))];
            }
            Event::HookEnded { .. } => drop(self.steps().remove(&None)),

            Event::RunPaused { reason } => {
                self.of_run(format!("paused: {reason}"));
                return self.open_waits();
            }
            Event::RunResumed { by, .. } => self.of_run(format!("resumed by {by}")),
            Event::RollbackStarted { .. } => self.of_run("rollback started".to_string()),
            _ => {}
        }
        Vec::new()
    }

    /// Explains a failure that kup retries. Later attempts usually repeat the first one, so they get no logs.
    fn retried(self: &Arc<Self>, origin: LogOrigin, attempt: u32, failure: &Failure) -> StopExplanation {
        let mut node_logs = Vec::new();
        if let Some(evidence) = self.steps().get_mut(&origin.step) {
            self.write_failed_reads(evidence);
            evidence.problem = None;
            if attempt == 1 {
                node_logs.extend(evidence.node_logs.values().cloned());
            }
        }

        let entry = LogEntry {
            stdout: String::new(),
            ..LogEntry::of_failure(&format!("attempt {attempt} failed"), failure)
        };
        StopExplanation { log: self.clone(), origin, entry, node_logs, search: LogSearch::Nowhere }
    }

    fn stopped(self: &Arc<Self>, origin: LogOrigin, result: &str, failure: &Failure) -> StopExplanation {
        let mut evidence = self.steps().remove(&origin.step).unwrap_or_default();
        self.write_failed_reads(&mut evidence);
        let entry = LogEntry::of_failure(result, failure);

        // The logs of Kubernetes do not explain a user's command, and a node's journals add little to a known error.
        let kind = origin.step.map(|id| self.plan.step(id).kind);
        let is_explained = !failure.output.is_empty() || !evidence.node_logs.is_empty();
        let search = match (kind, &entry.host) {
            (None | Some(VerbKind::Command | VerbKind::Query), _) => LogSearch::Nowhere,
            (_, Some(node)) if !is_explained => LogSearch::Node(node.clone()),
            _ => LogSearch::Cluster,
        };
        StopExplanation {
            log: self.clone(),
            origin,
            entry,
            node_logs: evidence.node_logs.into_values().collect(),
            search,
        }
    }

    /// Explains the waits that a pause has interrupted, so that they never fail.
    fn open_waits(self: &Arc<Self>) -> Vec<StopExplanation> {
        let mut waits = Vec::new();
        for (step, evidence) in self.steps().iter_mut() {
            if let Some(reason) = evidence.problem.take() {
                let failure = Failure { cause: reason.cause.clone(), ..Failure::last(reason.to_string()) };
                waits.push((LogOrigin { step: *step, is_undo: evidence.is_undo }, failure));
            }
        }
        waits.iter().map(|(origin, failure)| self.stopped(*origin, "still waiting", failure)).collect()
    }

    fn write_failed_reads(&self, evidence: &mut FailureEvidence) {
        for (_, entry) in evidence.failed_reads.drain(..) {
            self.write(entry);
        }
    }

    /// Returns whether no search has found this log within the given time.
    pub(super) fn is_new(&self, log: &NodeLog, within: Duration) -> bool {
        let now = self.session.ports.clock.now();
        let mut found_at = self.found_at.lock().unwrap_or_else(PoisonError::into_inner);
        let earlier = found_at.insert((log.node.clone(), log.source.clone()), now);
        earlier.is_none_or(|earlier| now > earlier + within)
    }

    pub(super) fn write(&self, entry: LogEntry) {
        // An entry has only strings and numbers, so this cannot fail.
        if let Ok(line) = serde_json::to_string(&entry.cleaned(&self.session.secrets)) {
            self.file.append(&(line + "\n"));
        }
    }

    /// Adds the time and the step to an entry.
    pub(super) fn dated(&self, LogOrigin { step, is_undo }: LogOrigin, entry: LogEntry) -> LogEntry {
        LogEntry {
            time: u64::try_from(self.session.ports.clock.wall().as_millis()).unwrap_or(u64::MAX),
            step: step.map(|id| self.plan.step(id).key.clone()),
            node: step.and_then(|id| self.plan.subject(id)).map(str::to_string),
            undo: is_undo,
            ..entry
        }
    }
}
