//! Writes the command log. A changing command is logged when it ends. A read that exits with an error is often just an answer,
//! such as that of `test -e`, so it is logged only if its step fails. So are the logs of nodes.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use dsl::program::Kind;
use engine::event::{Event, HookEnd};
use engine::inventory::Node;
use engine::plan::{Plan, StepId};
use engine::problem::Failure;
use futures::future::{BoxFuture, join_all};
use indexmap::IndexMap;

use super::LogFile;
use super::entry::{Entry, EntryKind};
use crate::command_line::describe;
use crate::port::{Command, Ports};
use crate::session::Session;

/// How many different failed reads a step keeps. The latest ones are closest to its failure.
const MAX_FAILED_READS: usize = 8;

/// How long kup waits for the log of a node, which may be down.
const TIMEOUT: Duration = Duration::from_secs(10);

tokio::task_local! {
    static CURRENT: (Arc<CommandLog>, Origin);
}

/// The work to which an entry belongs.
#[derive(Clone, Copy, Default)]
pub(crate) struct Origin {
    /// `None` for a hook.
    pub(crate) step: Option<StepId>,
    pub(crate) is_undo: bool,
}

impl Origin {
    fn of(step: StepId, is_undo: bool) -> Origin {
        Origin { step: Some(step), is_undo }
    }

    fn current() -> Option<Origin> {
        CURRENT.try_with(|(_, origin)| *origin).ok()
    }
}

/// A log on a node, such as the journal of a systemd unit.
pub struct NodeLog {
    /// The node.
    pub node: String,
    /// The unit or the pod. A failure fetches each one once.
    pub source: String,
    /// The read-only command that prints it.
    pub command: Command,
}

/// Returns the logs that explain most problems of a node.
pub type NodeLogs = fn(&Ports, &Node) -> Vec<NodeLog>;

/// Adds a node's log to the command log if the current step fails.
pub fn on_failure(log: NodeLog) {
    if let Ok((commands, origin)) = CURRENT.try_with(Clone::clone) {
        commands.steps().entry(origin.step).or_default().add(log);
    }
}

/// The command log of a run in one process.
pub(crate) struct CommandLog {
    file: Arc<LogFile>,
    plan: Arc<Plan>,
    /// Its ports record nothing, so a failed read of a log is not blamed on a step.
    session: Session,
    steps: Mutex<HashMap<Option<StepId>, Evidence>>,
}

/// What a step adds to the log if it fails.
#[derive(Default)]
struct Evidence {
    /// The last failure of each read, by its host and its command line.
    failed_reads: IndexMap<(Option<String>, String), Entry>,
    /// By node and source.
    node_logs: IndexMap<(String, String), Command>,
}

impl Evidence {
    fn add(&mut self, log: NodeLog) {
        self.node_logs.insert((log.node, log.source), log.command);
    }
}

/// A step that has failed for good. Its entry follows the logs of its nodes, and is also written if kup stops waiting for them.
pub(crate) struct FailedStep {
    log: Arc<CommandLog>,
    origin: Origin,
    entry: Entry,
    /// Whether the failure quotes a command.
    has_output: bool,
    evidence: Evidence,
}

impl CommandLog {
    pub(crate) fn new(file: Arc<LogFile>, plan: Arc<Plan>, session: Session) -> CommandLog {
        CommandLog { file, plan, session, steps: Mutex::default() }
    }

    fn steps(&self) -> MutexGuard<'_, HashMap<Option<StepId>, Evidence>> {
        self.steps.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Attributes the commands of some work to a step.
    pub(crate) fn attribute(
        self: &Arc<Self>,
        origin: Origin,
        work: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(CURRENT.scope((self.clone(), origin), work))
    }

    /// Logs a command that may have changed something. `entry` lacks the time and the step.
    pub(crate) fn change(&self, entry: Entry) {
        self.write(self.dated(Origin::current().unwrap_or_default(), entry));
    }

    /// Keeps a failed read until its step ends.
    pub(crate) fn failed_read(&self, entry: Entry) {
        let Some(origin) = Origin::current() else { return };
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
        let Some(Origin { step, .. }) = Origin::current() else { return };
        if let Some(evidence) = self.steps().get_mut(&step) {
            evidence.node_logs.retain(|(_, source), _| source != unit);
        }
    }

    /// Follows an event of the journal. Returns the step that it ends with a failure, if any.
    pub(crate) fn note(self: &Arc<Self>, event: &Event) -> Option<FailedStep> {
        match event {
            Event::StepDone { step, .. } | Event::StepSkipped { step, .. } | Event::UndoDone { step } => {
                drop(self.steps().remove(&Some(*step)))
            }
            Event::AttemptFailed { step, attempt, failure, .. } => {
                self.retried(Origin::of(*step, false), format!("attempt {attempt} failed"), failure);
            }
            Event::UndoRetried { step, attempt, failure, .. } => {
                self.retried(Origin::of(*step, true), format!("attempt {attempt} failed"), failure);
            }
            Event::StepFailed { step, failure, .. } => {
                return Some(self.failed(Origin::of(*step, false), failure));
            }
            Event::UndoFailed { step, failure } => {
                return Some(self.failed(Origin::of(*step, true), failure));
            }
            Event::HookEnded { end: HookEnd::Stopped(why) | HookEnd::Failed(why), .. } => {
                self.write_failed_reads(None);
                self.write(self.failure(
                    Origin::default(),
                    "hook failed".to_string(),
                    &Failure::last(why.clone()),
                ));
            }
            Event::HookEnded { .. } => drop(self.steps().remove(&None)),
            _ => {}
        }
        None
    }

    /// Logs a failure that kup retries. Only the last attempt gets the details, which are usually the same.
    fn retried(&self, origin: Origin, result: String, failure: &Failure) {
        self.write_failed_reads(origin.step);
        self.write(Entry { stdout: String::new(), ..self.failure(origin, result, failure) });
    }

    fn failed(self: &Arc<Self>, origin: Origin, failure: &Failure) -> FailedStep {
        self.write_failed_reads(origin.step);
        let evidence = self.steps().remove(&origin.step).unwrap_or_default();
        let entry = self.failure(origin, "failed".to_string(), failure);
        FailedStep { log: self.clone(), origin, entry, has_output: !failure.output.is_empty(), evidence }
    }

    fn write_failed_reads(&self, step: Option<StepId>) {
        let reads = self.steps().get_mut(&step).map(|evidence| std::mem::take(&mut evidence.failed_reads));
        for entry in reads.unwrap_or_default().into_values() {
            self.write(entry);
        }
    }

    fn failure(&self, origin: Origin, result: String, failure: &Failure) -> Entry {
        let mut details = failure.output.clone();
        if !failure.hint.is_empty() {
            details += &format!("\nhint: {}", &*failure.hint);
        }
        let entry = Entry {
            kind: EntryKind::Failure,
            host: failure.culprit.as_ref().and_then(|culprit| culprit.as_node()).map(str::to_string),
            text: failure.message.clone(),
            result,
            failed: true,
            stdout: details.trim_start_matches('\n').to_string(),
            ..Entry::default()
        };
        self.dated(origin, entry)
    }

    /// Returns the entry for the log of a node, or for the reason why it is missing.
    async fn fetch(&self, origin: Origin, node: &str, command: &Command) -> Option<Entry> {
        let ports = &self.session.ports;
        let shell = ports.shells.on(&self.session.inventory.nodes.get(node)?.ssh);
        let ended = tokio::select! {
            biased;
            ended = shell.run(command) => ended.map_err(|error| error.to_string()),
            () = ports.clock.sleep(TIMEOUT) => Err(format!("no answer within {}s", TIMEOUT.as_secs())),
        };

        let entry = match ended {
            Ok(output) => Entry::of_output(&output, command.sensitive),
            Err(result) => Entry { result, failed: true, ..Entry::default() },
        };
        let text = describe(&self.session, command).0;
        Some(
            self.dated(
                origin,
                Entry { kind: EntryKind::NodeLog, host: Some(node.to_string()), text, ..entry },
            ),
        )
    }

    fn write(&self, entry: Entry) {
        // An entry has only strings and numbers, so this cannot fail.
        if let Ok(line) = serde_json::to_string(&entry.cleaned(&self.session.secrets)) {
            self.file.append(&(line + "\n"));
        }
    }

    /// Adds the time and the step to an entry.
    fn dated(&self, Origin { step, is_undo }: Origin, entry: Entry) -> Entry {
        Entry {
            time: u64::try_from(self.session.ports.clock.wall().as_millis()).unwrap_or(u64::MAX),
            step: step.map(|id| self.plan.step(id).key.clone()),
            node: step.and_then(|id| self.plan.subject(id)).map(str::to_string),
            undo: is_undo,
            ..entry
        }
    }
}

impl FailedStep {
    /// Logs the failure after the logs that its verb has named. If neither they nor a command explain it, adds those of the node that caused it.
    pub(crate) async fn write(mut self, node_logs: Option<NodeLogs>) {
        let kind = self.origin.step.map(|id| self.log.plan.step(id).kind);
        let is_of_user = matches!(kind, Some(Kind::Command | Kind::Query));
        let cause = self.entry.host.as_ref().and_then(|name| self.log.session.inventory.nodes.get(name));
        if let (Some(node_logs), Some(node)) = (node_logs, cause)
            && !is_of_user
            && !self.has_output
            && self.evidence.node_logs.is_empty()
        {
            for log in node_logs(&self.log.session.ports, node) {
                self.evidence.add(log);
            }
        }

        let logs = self.evidence.node_logs.iter();
        let fetches: Vec<_> =
            logs.map(|((node, _), command)| self.log.fetch(self.origin, node, command)).collect();
        for entry in join_all(fetches).await.into_iter().flatten() {
            self.log.write(entry);
        }
    }
}

impl Drop for FailedStep {
    fn drop(&mut self) {
        self.log.write(std::mem::take(&mut self.entry));
    }
}
