//! The interface of native verbs: check, start, poll, undo and clean up. An action must not block for long.
//! Work that takes time runs in the background and is polled.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use dsl::value::Value;
use engine::check::UnfinishedChange;
use engine::inventory::{Inventory, Node};
use engine::law::LiveCluster;
use engine::plan::{Plan, ResultUse, Step, StepId};
use engine::problem::{Failure, Note, Reason};
use indexmap::IndexMap;

use crate::credentials;
use crate::download::Download;
use crate::logs::{FindLogs, LogFile};
use crate::node_tests::{NewNodeTests, NodeTests};
use crate::port::Ports;
use crate::preview::Preview;
use crate::session::Session;
use crate::soak::SoakRunner;
use crate::workloads::{NewWorkloads, WorkloadWatcher};

pub use engine::check::Check;

/// The arguments of a step by parameter.
pub type Arguments = IndexMap<String, Value>;

/// A verb implemented in Rust. Its types, effect and claims are declared in its header, which is written in kup.
#[async_trait]
pub trait Action: Send + Sync {
    /// Returns the parameters that are shell command lines. Values in them that come from outside the
    /// playbook, such as results of earlier steps, are quoted.
    fn lines(&self) -> &'static [&'static str] {
        &[]
    }

    /// Returns the parameters that can name a file or a folder on the local machine, although their type is not `path`.
    /// The hash of a plan covers their content.
    fn local_sources(&self) -> &'static [&'static str] {
        &[]
    }

    /// Returns whether a step with these arguments needs ssh: it runs something on a node, or reads facts that kup only gets
    /// there. If no step of a plan does, kup does not log in. Steps with `on=local` are not asked.
    fn needs_ssh(&self, _args: &Arguments, _inventory: &Inventory) -> bool {
        true
    }

    /// Finds out whether the work is already done, without changing anything. It is called when the plan is
    /// made, before each attempt, and when a run is resumed. A verb that only reads answers [`Check::Needs`].
    async fn check(&self, cx: &Context) -> Result<Check, Failure>;

    /// Starts the work. `before` is the state that `check` found. After a crash this may be called again
    /// although the outcome of the last call is unknown. So it must find the work that it started, or be
    /// idempotent.
    async fn start(&self, cx: &Context, before: &Value) -> Result<Progress, Failure>;

    /// Returns the progress of the work. It is called until the work has succeeded or failed, and the caller
    /// may be a different process than the one that started the work.
    async fn poll(&self, _cx: &Context, _handle: &Value) -> Result<Progress, Failure> {
        Ok(Progress::Done(Value::None))
    }

    /// Returns the cordoned nodes that a drain with this handle waits for, because only they can take a pod. The run uses
    /// this to find drains that wait for each other.
    fn blocked_by(&self, _handle: &Value) -> Vec<String> {
        Vec::new()
    }

    /// Undoes the change. This is called only for verbs whose header says `undo itself`.
    async fn undo(&self, _cx: &Context, _before: &Value) -> Result<(), Failure> {
        Ok(())
    }

    /// Returns what a finished undo still needs to take effect, such as a rollout. This is polled if a step is undone alone.
    async fn poll_undo(&self, _cx: &Context, _before: &Value) -> Result<Option<Reason>, Failure> {
        Ok(None)
    }

    /// Removes the files with the results of this attempt and earlier ones from the node. It is called after
    /// the result is in the journal, and may be called twice or never. Work that is still running must not be
    /// touched. This is called only for steps that are `long`.
    async fn clean(&self, _cx: &Context) {}

    /// Returns what the step downloads, also if its node has it already. This only reads, and does not need the mirrors,
    /// because the user fills them from this list.
    async fn downloads(&self, _cx: &Context) -> Result<Vec<Download>, Failure> {
        Ok(Vec::new())
    }

    /// Returns what a step of the kind `file` or `object` would change, for `--diff`. This only reads.
    async fn preview(&self, _cx: &Context) -> Result<Vec<Preview>, Failure> {
        Ok(Vec::new())
    }
}

/// The name of a native verb, as written in its header, and its action.
pub type Verb = (&'static str, Arc<dyn Action>);

/// Returns a native verb.
pub fn verb(name: &'static str, action: impl Action + 'static) -> Verb {
    (name, Arc::new(action))
}

/// If the next poll is at least this far away, kup need not run until then: the run pauses as soon as nothing else is
/// left to do, and a resumed run polls again.
pub const LONG_WAIT: Duration = Duration::from_secs(24 * 3600);

/// The progress of the work.
#[derive(Clone, Debug, PartialEq)]
pub enum Progress {
    /// The work is still running.
    Pending {
        /// The handle that identifies the work. It is written to the journal when it first appears.
        handle: Value,
        /// The reason for waiting, with its causes.
        reason: Reason,
        /// How long to wait before the next poll. After `start`, kup waits only in a large cluster. See [`LONG_WAIT`].
        again: Duration,
    },
    /// The work is done. The value is its result.
    Done(Value),
    /// The work is done, and has a message with warnings instead of a result.
    Noted(Note),
}

/// The input of an action. It dereferences to the [`Session`], so `cx.ports` and `cx.inventory` are those of the run.
#[derive(Clone)]
pub struct Context {
    /// The data that all steps of the run share.
    pub session: Arc<Session>,
    /// The name for everything that the action leaves on its node. A resumed run finds it again. See [`engine::scheduler::ActionCall`].
    pub key: String,
    /// The number of the attempt, from 1.
    pub attempt: u32,
    /// The node that the step works on, if any.
    pub node: Option<Arc<Node>>,
    /// The arguments by parameter.
    pub args: Arc<Arguments>,
    /// How long an attempt may take.
    pub timeout: Duration,
    /// Whether it must run detached on its node.
    pub long: bool,
    /// Whether other steps can use the result.
    pub gives: bool,
    /// What they do with it.
    pub result_use: ResultUse,
    /// Whether a user wants the work to start again although its outcome is unknown.
    pub again: bool,
    /// Whether the run may have changed the settings of the service that the step restarts. `check` must then find work, even
    /// if the installed version runs already. For a step that waits, whether a step of the user may have changed a control
    /// plane node or an etcd host.
    pub has_new_settings: bool,
    /// Whether a step of the run may back up files, so that commands must record their edits of them.
    pub has_backups: bool,
    /// Whether the call belongs to the rollback of one node, whose kubelet may be broken until a later undo.
    pub repairs_node: bool,
    /// The names of the findings that a person has accepted, such as `data-loss@shop/cache`.
    pub accepted: Vec<String>,
    /// The watch of the run's workloads. A plan has none, and neither has the run of an older version.
    pub workloads: Option<Arc<dyn WorkloadWatcher>>,
    /// The tests of the run's nodes. A plan has none.
    pub node_tests: Option<Arc<dyn NodeTests>>,
}

impl Deref for Context {
    type Target = Session;

    fn deref(&self) -> &Session {
        &self.session
    }
}

impl DerefMut for Context {
    /// Changes the session of one step. Other steps keep the original.
    fn deref_mut(&mut self) -> &mut Session {
        Arc::make_mut(&mut self.session)
    }
}

/// Returns whether any step of the plan ensures a fact.
pub type IsEnsured<'p> = dyn Fn(&str) -> bool + Sync + 'p;

/// Where the state of a cluster comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateSources {
    /// From the API. This is enough for the steps on workers.
    Api,
    /// Also from each member of etcd and each API server, even if the API does not answer.
    Servers,
}

/// Finds out which nodes still exist and which are in service. The implementation belongs to the standard library,
/// like the verbs, because it depends on how nodes join and leave.
#[async_trait]
pub trait NodePresence: Send + Sync {
    /// Returns whether a node has left the cluster although the plan does not remove it. This is called after
    /// each failure on a node, so the implementation needs a timeout.
    async fn is_gone(
        &self,
        node: &Node,
        inventory: &Inventory,
        ports: &Ports,
        is_ensured: &IsEnsured<'_>,
    ) -> bool;

    /// Returns the workers of the inventory for which [`NodePresence::is_gone`] is true. Returns none if the API does not answer.
    async fn gone_nodes(
        &self,
        inventory: &Inventory,
        ports: &Ports,
        is_ensured: &IsEnsured<'_>,
    ) -> Vec<String>;

    /// Returns the state of the cluster, or `None` if no source answers. Steps wait for this, so the implementation needs
    /// timeouts.
    async fn live_cluster(
        &self,
        inventory: &Inventory,
        ports: &Ports,
        is_ensured: &IsEnsured<'_>,
        sources: StateSources,
    ) -> Option<LiveCluster>;

    /// Returns the nodes that joined the cluster after the inventory was read, also those with the name of an earlier node.
    /// Returns none if the API does not answer.
    async fn joined_nodes(
        &self,
        inventory: &Inventory,
        ports: &Ports,
        is_ensured: &IsEnsured<'_>,
    ) -> Vec<String>;
}

/// Checks the claim of a user that a node is drained.
#[async_trait]
pub trait DrainCheck: Send + Sync {
    /// Fails if the node has pods that a drain would evict.
    async fn expect_drained(&self, node: &str, ports: &Ports) -> Result<(), Failure>;
}

/// Keeps pods away from a node that a run leaves out.
#[async_trait]
pub trait Quarantine: Send + Sync {
    /// Cordons the node if it cannot run pods, and evicts those that are stuck there. Returns why, if this has changed something.
    /// `was_in_run` is false if the node was left out before the start.
    async fn cordon_if_broken(
        &self,
        session: &Session,
        node: &str,
        was_in_run: bool,
        has_failed_test: bool,
    ) -> Result<Option<String>, Failure>;

    /// Records on the cluster why a node that kup has cordoned must stay cordoned, although it looks healthy.
    async fn note_broken(&self, session: &Session, node: &str, why: &str) -> Result<(), Failure>;
}

/// Looks for the work of a `long` step, which continues on its node without kup.
#[async_trait]
pub trait BackgroundWork: Send + Sync {
    /// Returns whether an attempt of the step still runs.
    async fn is_running(&self, cx: &Context) -> Result<bool, Failure>;
}

/// Identifies the record of a change whose lane has not succeeded yet.
#[derive(Clone, Copy)]
pub struct PendingChange<'a> {
    /// The run or the plan that asks.
    pub session: &'a Session,
    /// The changed host; `None` for an object or the local machine.
    pub host: Option<&'a Node>,
    /// Identifies the change across runs.
    pub name: &'a str,
}

/// Stores pending changes where a later run finds them without the journal.
#[async_trait]
pub trait PendingChanges: Send + Sync {
    /// Returns the record, if it exists.
    async fn read(&self, change: PendingChange<'_>) -> Result<Option<String>, Failure>;

    /// Creates or replaces the record.
    async fn write(&self, change: PendingChange<'_>, record: &str) -> Result<(), Failure>;

    /// Removes the record, if it exists.
    async fn remove(&self, change: PendingChange<'_>) -> Result<(), Failure>;

    /// Returns the names of all records on a host.
    async fn list(&self, session: &Session, host: &Node) -> Result<Vec<String>, Failure>;

    /// Restores the files that a step of any verb has backed up. The context has that step's run ID and key.
    async fn restore(&self, cx: &Context, undo_state: &Value) -> Result<(), Failure>;
}

/// Parses the record of a pending change of a step.
pub fn parse_record(text: &str, id: StepId, key: &str) -> Vec<UnfinishedChange> {
    let mut entries: Vec<UnfinishedChange> =
        serde_json::from_str(text).unwrap_or_else(|_| vec![crate::migration::pending_change(text, id, key)]);
    for entry in &mut entries {
        // The ID becomes part of a path.
        entry.run.retain(|c| c.is_ascii_alphanumeric() || c == '-');
    }
    entries
}

/// Returns a step's `undo` block as a record has it.
pub fn recorded_undos(step: &Step) -> Vec<String> {
    step.written_undos().map(|undo| credentials::mask(&undo.text).to_string()).collect()
}

/// Names the steps in the `undo` block of a pending change that its adopter lacks, because the playbook has replaced the command.
pub fn lost_undos(change: &UnfinishedChange, adopter: &Step) -> Option<String> {
    let own = recorded_undos(adopter);
    let lost: Vec<&str> = change.undo.iter().filter(|undo| !own.contains(undo)).map(String::as_str).collect();
    (!lost.is_empty()).then(|| format!("`{}`", lost.join("`, `")))
}

/// Notifies other people of the work of a step before it starts.
#[async_trait]
pub trait Announcer: Send + Sync {
    /// Announces a step that has work. The step waits for this, so the implementation needs a timeout. It is called
    /// for each attempt.
    async fn announce(&self, ports: &Ports, plan: &Plan, step: StepId);
}

/// All native verbs by name, and the optional [`NodePresence`], [`DrainCheck`] and [`Announcer`].
#[derive(Clone, Default)]
pub struct Actions {
    verbs: IndexMap<&'static str, Arc<dyn Action>>,
    /// Finds out whether a node is still in its cluster.
    pub node_presence: Option<Arc<dyn NodePresence>>,
    pub(crate) drain_check: Option<Arc<dyn DrainCheck>>,
    pub(crate) quarantine: Option<Arc<dyn Quarantine>>,
    pub(crate) background_work: Option<Arc<dyn BackgroundWork>>,
    pub(crate) pending_changes: Option<Arc<dyn PendingChanges>>,
    pub(crate) announcer: Option<Arc<dyn Announcer>>,
    pub(crate) new_workloads: Option<NewWorkloads>,
    pub(crate) new_node_tests: Option<NewNodeTests>,
    pub(crate) soaker: Option<Arc<dyn SoakRunner>>,
    pub(crate) measures_downtime: bool,
    pub(crate) records_commands: bool,
    pub(crate) command_log: Option<Arc<LogFile>>,
    pub(crate) find_logs: Option<FindLogs>,
}

impl Actions {
    /// Creates the collection from a list of verbs.
    pub fn new(verbs: impl IntoIterator<Item = Verb>) -> Actions {
        Actions { verbs: verbs.into_iter().collect(), ..Actions::default() }
    }

    /// Adds a verb, or replaces the action of a verb.
    pub fn with(mut self, (name, action): Verb) -> Actions {
        self.verbs.insert(name, action);
        self
    }

    /// Adds a [`NodePresence`]. Without one, all nodes count as present.
    pub fn with_node_presence(self, node_presence: Arc<dyn NodePresence>) -> Actions {
        Actions { node_presence: Some(node_presence), ..self }
    }

    /// Adds a [`DrainCheck`]. Without one, kup believes all claims.
    pub fn with_drain_check(self, drain_check: Arc<dyn DrainCheck>) -> Actions {
        Actions { drain_check: Some(drain_check), ..self }
    }

    /// Adds a [`Quarantine`]. Without one, a node that is left out stays as it is.
    pub fn with_quarantine(self, quarantine: Arc<dyn Quarantine>) -> Actions {
        Actions { quarantine: Some(quarantine), ..self }
    }

    /// Adds a [`BackgroundWork`]. Without one, an undo does not wait for such work.
    pub fn with_background_work(self, background_work: Arc<dyn BackgroundWork>) -> Actions {
        Actions { background_work: Some(background_work), ..self }
    }

    /// Adds [`PendingChanges`]. Without them, `.changed` only covers the changes of this run.
    pub fn with_pending_changes(self, pending_changes: Arc<dyn PendingChanges>) -> Actions {
        Actions { pending_changes: Some(pending_changes), ..self }
    }

    /// Adds an [`Announcer`].
    pub fn with_announcer(self, announcer: Arc<dyn Announcer>) -> Actions {
        Actions { announcer: Some(announcer), ..self }
    }

    /// Lets each run watch its [`WorkloadWatcher`].
    pub fn with_workloads(self, new: NewWorkloads) -> Actions {
        Actions { new_workloads: Some(new), ..self }
    }

    /// Lets each run have its [`NodeTests`], and repeat them in its canary soaks.
    pub fn with_node_tests(self, new: NewNodeTests, soaker: Arc<dyn SoakRunner>) -> Actions {
        Actions { new_node_tests: Some(new), soaker: Some(soaker), ..self }
    }

    /// Lets the watch also measure the downtime of the run.
    pub fn measuring_downtime(self) -> Actions {
        Actions { measures_downtime: true, ..self }
    }

    /// Lets the run record each command that may change something.
    pub fn recording_commands(self) -> Actions {
        Actions { records_commands: true, ..self }
    }

    /// Lets the run also log the output of its commands.
    pub fn logging_commands(self, file: Arc<LogFile>) -> Actions {
        Actions { command_log: Some(file), ..self.recording_commands() }
    }

    /// Lets the command log add the logs that explain most failures.
    pub fn with_usual_logs(self, find: FindLogs) -> Actions {
        Actions { find_logs: Some(find), ..self }
    }

    /// Returns the action of a verb.
    pub fn get(&self, name: &str) -> Option<&Arc<dyn Action>> {
        self.verbs.get(name)
    }

    /// Returns whether a parameter of a verb is a shell command line.
    pub fn is_line(&self, name: &str, param: &str) -> bool {
        self.get(name).is_some_and(|action| action.lines().contains(&param))
    }

    /// Returns the names of all verbs.
    pub fn names(&self) -> impl Iterator<Item = &'static str> + '_ {
        self.verbs.keys().copied()
    }
}
