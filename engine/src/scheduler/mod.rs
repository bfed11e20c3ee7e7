//! The scheduler: a pure state machine that runs one plan. Inputs go in, events and operations come out. It has
//! no clock and no async runtime, and its only source of randomness is its seed.
//!
//! ```text
//! handle(now, input) --decide--> events --apply--> state        now = milliseconds of the run
//!                                  |
//!                                  +--> operations, which follow from events
//! ```

mod apply;
mod calls;
mod changes;
mod decide;
mod state;
mod timers;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;

use dsl::program::Kind;
use dsl::value::Value;

use crate::check::{Check, Returned};
use crate::event::{Event, Failure, Fired, HookEnd};
use crate::finding::Accepted;
use crate::inventory::Inventory;
use crate::law::{self, Guard, LiveCluster};
use crate::plan::{Gate, Plan, ScopeId, StepId};
use crate::reason::Reason;
use crate::stop::StopCause;

pub use self::calls::Call;
pub use self::decide::CLEANUP_TIMEOUT;
use self::decide::{ActiveRun, WindowState};
pub use self::state::{Mode, OpenHook, Phase, ScopeRecord, State, StepRecord, StepState};

/// The scheduler of one plan. The driver must make all events durable before it performs the operations.
#[derive(Clone, Debug, Default)]
pub struct Scheduler {
    plan: Arc<Plan>,
    seed: u64,
    /// The time of the input that is being handled, in milliseconds since the start of the run.
    now: u64,
    state: State,
    events: VecDeque<Event>,
    operations: VecDeque<Operation>,
    run: ActiveRun,
    /// Whether an operator can answer while the run continues.
    attended: bool,
    /// Whether the process of the run stays while the run only waits for a time.
    stays: bool,
    /// The names of the scripts that can neither stop the run nor let it wait.
    reporting_scripts: HashSet<String>,
    /// The facts about the nodes, for the laws. `None` if the driver cannot read the state of the cluster.
    guard: Option<Guard>,
    /// The nodes, for the laws about unplanned work.
    inventory: Option<Arc<Inventory>>,
    /// The control plane nodes and the hosts of etcd. A run without an API can have them too.
    servers: HashSet<String>,
    /// The approvals that the run needs. Gates without any work after them are left out.
    approvals: BTreeMap<Gate, String>,
    /// The approvals that can only be requested once a `when` is decided, by that `when`.
    deferred_approvals: BTreeMap<ScopeId, BTreeSet<Gate>>,
    /// The maintenance window that each gate waits for. Gates without any work after them are left out.
    windows: BTreeMap<Gate, String>,
    /// The steps that claim to drain each node, in order. These include the tasks of the user.
    drains: HashMap<String, Vec<StepId>>,
    /// The `each` blocks whose next lane the driver chooses.
    eaches_with_choice: HashSet<ScopeId>,
    /// The steps that only let time pass.
    soaks: Vec<StepId>,
    /// The state of each window, as last reported by the driver.
    window_states: BTreeMap<String, WindowState>,
}

impl Scheduler {
    /// Creates the scheduler of a run that has not started.
    pub fn new(plan: Arc<Plan>, seed: u64) -> Scheduler {
        Scheduler {
            seed,
            state: State::new(&plan),
            approvals: plan.needed_approvals(),
            deferred_approvals: plan.deferred_approvals(),
            windows: plan.needed_windows(),
            drains: law::drains(&plan),
            soaks: plan.ids().filter(|id| plan.step(*id).kind == Kind::Soak).collect(),
            plan,
            ..Scheduler::default()
        }
    }

    /// Declares that an operator can answer. The run then waits for an approval instead of pausing.
    pub fn set_attended(&mut self) {
        self.attended = true;
    }

    /// Declares that the process of the run stays. The run then also waits for a time that is far away instead of pausing.
    pub fn set_staying(&mut self) {
        self.stays = true;
    }

    /// Declares the scripts that can neither stop the run nor let it wait. A rollback does not wait for their hooks.
    pub fn set_reporting_scripts(&mut self, names: impl IntoIterator<Item = String>) {
        self.reporting_scripts = names.into_iter().collect();
    }

    /// Declares the nodes of the run. Unplanned work must then obey the laws, and a failed undo on a control plane node or a
    /// host of etcd stops the undos on the others.
    pub fn set_inventory(&mut self, inventory: &Arc<Inventory>) {
        self.inventory = Some(inventory.clone());
        let servers = inventory.nodes.values().filter(|node| law::is_server(node));
        self.servers = servers.map(|node| node.name.clone()).collect();
    }

    /// Declares that the driver can read the state of the cluster. Steps that would break a law then wait.
    pub fn enforce_laws(&mut self, inventory: &Inventory) {
        self.guard = Some(Guard::new(&self.plan, inventory));
    }

    /// Creates the scheduler of a run from its journal: its events, each with the time at which it happened.
    /// The scheduler does nothing until it receives `StartRun` or `Rollback`.
    pub fn replay(plan: Arc<Plan>, seed: u64, events: impl IntoIterator<Item = (u64, Event)>) -> Scheduler {
        let mut scheduler = Scheduler::new(plan, seed);
        for (now, event) in events {
            scheduler.apply(now, &event);
        }
        scheduler
    }

    /// Applies one event of a journal, as [`Scheduler::replay`] does.
    pub fn apply(&mut self, now: u64, event: &Event) {
        self.revise_plan(event);
        self.state.apply(&self.plan, now, event);
    }

    /// Returns the next event to make durable.
    pub fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Returns the next operation for the driver to perform.
    pub fn poll_operation(&mut self) -> Option<Operation> {
        self.operations.pop_front()
    }

    /// Returns when to send an [`Input::Tick`] if no other input arrives before.
    pub fn poll_timeout(&self) -> Option<u64> {
        self.run.timers.next()
    }

    /// Returns the state, which is the fold of all events so far.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Returns whether the run is in progress: it was started or resumed, and has not ended or paused since.
    pub fn is_active(&self) -> bool {
        self.run.active
    }

    /// Returns whether the run has finished with all its nodes, so that it cannot include another one.
    pub fn is_past_its_nodes(&self) -> bool {
        let mut lanes = self.plan.scope_ids().filter(|id| self.plan.node_of(*id).is_some()).peekable();
        let has_lanes = lanes.peek().is_some();
        has_lanes && lanes.all(|id| self.state.scope(id).closed) && !self.state.rollback_started
    }

    /// Returns whether the run changes only these nodes and those that a user has left out. Without them, it has nothing to do.
    pub fn changes_only(&self, nodes: &[&str]) -> bool {
        let is_one_of_them = |node: &str| nodes.contains(&node) || self.state.is_excluded(node);
        let changes = |id: &StepId| self.plan.step(*id).changes() && self.plan.step(*id).touches_cluster();
        let mut changes = self.plan.ids().filter(changes).peekable();
        changes.peek().is_some() && changes.all(|id| self.plan.nodes_of(id).any(is_one_of_them))
    }

    /// Returns the plan that this scheduler runs, with the unplanned work so far.
    pub fn plan(&self) -> &Arc<Plan> {
        &self.plan
    }
}

/// An input: what the driver reports to the scheduler, or what a user asks for.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// Start the run, or resume it after a pause or a crash.
    StartRun {
        /// The user who asked.
        by: String,
        /// The reason, or an empty string.
        why: String,
    },
    /// Continue the run in a process that no person has started for this, such as the next pod of a Job. If the last process
    /// ended while the run was stopping, this only finishes the stop.
    Continue {
        /// The user of the process.
        by: String,
    },
    /// The result of `Action::check`.
    Probed(StepId, u32, Check),
    /// The action has started work that continues in the background; the value is the handle to poll.
    WorkStarted(StepId, u32, Value),
    /// The step now waits for a different reason.
    Waiting(StepId, u32, Reason),
    /// The step waits for a time that is far away, so kup need not run until then. A resumed run continues to wait.
    WaitsLong(StepId, u32),
    /// The drain of a node waits for a pod that only cordoned nodes can take. The driver repeats this while it lasts.
    DrainBlocked {
        /// The node that is drained.
        node: String,
        /// The cordoned nodes; empty if the drain does not wait for them any more.
        by: Vec<String>,
    },
    /// The attempt succeeded; the value is its result.
    Done(StepId, u32, Returned),
    /// The attempt failed.
    Failed(StepId, u32, Failure),
    /// The attempt failed, and its node is no longer in the cluster.
    NodeGone(StepId, u32, Failure),
    /// The drain that the step needs was repeated, or its node was still drained.
    DrainedAgain(StepId, u32),
    /// An attempt to undo the step succeeded or failed.
    Undone(StepId, u32, Result<(), Failure>),
    /// An attempt to undo the step failed, and its node is no longer in the cluster.
    UndoNodeGone(StepId, u32),
    /// A hook waits for something.
    HookWaiting(Fired, String),
    /// A hook has ended.
    HookEnded(Fired, HookEnd),
    /// A deadline from `poll_timeout` has passed.
    Tick,
    /// A signal interrupts the run. The first interrupt starts no new steps, the second cancels the steps
    /// that are safe to cancel, and the third exits at once.
    Interrupt {
        /// The signal.
        by: String,
        /// The reason, or an empty string.
        why: String,
    },
    /// Pause the run, as the first interrupt does. If the run is not in progress, the pause holds for its next process.
    Pause {
        /// The origin of the request.
        cause: StopCause,
        /// The user or the cause.
        by: String,
        /// The reason, or an empty string.
        why: String,
    },
    /// Record a rollback for the next process of a run that is not in progress.
    RollbackLater {
        /// The user who asked.
        by: String,
        /// The reason, or an empty string.
        why: String,
    },
    /// Roll the run back.
    Rollback {
        /// The user who asked.
        by: String,
        /// The reason, or an empty string.
        why: String,
    },
    /// Skip a step that the plan wants to run.
    Skip {
        /// The step to skip.
        step: StepId,
        /// The user who asked.
        by: String,
        /// The reason.
        why: String,
    },
    /// Skip all remaining steps of a node. The run must be paused or interrupted.
    ExcludeNode {
        /// The node to skip.
        node: String,
        /// The user who asked.
        by: String,
        /// The reason, or an empty string.
        why: String,
    },
    /// Retry a step now. If the run is paused, this resumes it and retries no other failed step.
    Retry {
        /// The step to retry.
        step: StepId,
        /// The user who asked.
        by: String,
        /// The reason.
        why: String,
    },
    /// Accept a finding of a check, so that it no longer fails the run.
    Accept(Accepted),
    /// End the run for good. Running steps may finish, and nothing is rolled back.
    Abort {
        /// The user who asked.
        by: String,
        /// The reason.
        why: String,
    },
    /// The cluster's lock was taken over from another user.
    LockTaken {
        /// The new owner.
        by: String,
        /// The previous owner.
        from: String,
        /// The reason.
        why: String,
    },
    /// The state of the cluster, or `None` if the API does not answer.
    ClusterRead(Option<LiveCluster>),
    /// Whether a lane comes last.
    LaneAnswered(ScopeId, Result<bool, Failure>),
    /// The lane that opens next.
    LaneChosen(ScopeId),
    /// The driver has noted or measured something of the applications. The event goes into the journal.
    Observed(Box<Event>),
    /// An address has failed for longer than the user allows. The text is the reason for the pause.
    HarmSpent(String),
    /// Whether a maintenance window is open. The driver sends this before the run starts and at each change.
    Window {
        /// The window, as written in the plan.
        window: String,
        /// Whether it is open now.
        open: bool,
        /// When the window closes (if it is open) or opens, in words and in its own time zone.
        until: String,
    },
    /// An answer to a request for approval.
    Approval {
        /// The gate that waits for the approval.
        gate: Gate,
        /// Whether the approval was given.
        yes: bool,
        /// The user who answered.
        by: String,
        /// The time of the answer, as RFC 3339.
        when: String,
        /// The reason, or an empty string.
        why: String,
    },
}

/// An operation for the driver. Each answer names its attempt, and answers of older attempts are ignored.
#[derive(Clone, Debug, PartialEq)]
pub enum Operation {
    /// Call `Action::check` to find out whether the step has work. Answer: `Probed` or `Failed`.
    Probe(StepId, u32),
    /// Call `Action::start` to start the work. Answer: `WorkStarted`, `Done` or `Failed`.
    Start {
        /// The step to start.
        step: StepId,
        /// The number of the attempt.
        attempt: u32,
        /// The state that the probe found before the change.
        before: Value,
    },
    /// Call `Action::poll` until the work in the background ends. Answers: `Waiting`, then `Done` or `Failed`.
    Follow {
        /// The step to follow.
        step: StepId,
        /// The number of the attempt.
        attempt: u32,
        /// The handle that `Action::start` returned.
        handle: Value,
    },
    /// Repeat the drain that the step needs, unless the node is still drained. Answer: `DrainedAgain` or `Failed`.
    DrainAgain {
        /// The step that waits.
        step: StepId,
        /// The number of the attempt.
        attempt: u32,
        /// The step that has drained the node.
        drain: StepId,
    },
    /// Undo the step with `Action::undo`, or with the steps of its `undo` block. If the step needed a drained node,
    /// first repeat the drain. Answer: `Undone`.
    Undo {
        /// The step to undo.
        step: StepId,
        /// The number of the attempt to undo.
        attempt: u32,
        /// The state that the first probe found before the change.
        before: Value,
        /// The step that has drained the node, if the step needed this.
        drain: Option<StepId>,
        /// Whether a step of the run has drained the node, and the run has not uncordoned it since. A repeated drain does not
        /// count, because it may be incomplete.
        is_drained: bool,
        /// The work of a `long` step that has not succeeded. It may still run on its node.
        unfinished: Option<UnfinishedWork>,
        /// Whether the undo is part of a rollback.
        rolls_back: bool,
    },
    /// Stop waiting for the attempt. Its answer will be ignored.
    Cancel(StepId, u32),
    /// Call `Action::clean` to remove the files that the step and its undo left on their nodes, for all
    /// attempts up to these numbers. The run does not wait for it, and any other operation of the same step
    /// replaces it.
    Clean {
        /// The step to clean up after.
        step: StepId,
        /// The last attempt of the step; 0 if it left nothing.
        attempt: u32,
        /// The last attempt to undo the step; 0 if it left nothing.
        undo: u32,
    },
    /// Read the state of the cluster. Answer: `ClusterRead`, always within 30 seconds.
    ReadCluster,
    /// Do the same, and then ask each member of etcd and each API server. Answer: `ClusterRead`, always within 50 seconds.
    AskServers,
    /// Ask the question of a lane. Answer: `LaneAnswered`, always.
    AskAboutLane(ScopeId),
    /// Choose the lane whose node disturbs the applications least. Answer: `LaneChosen`, always.
    ChooseLane(Vec<ScopeId>),
    /// Run a hook. Answers: `HookWaiting`, then `HookEnded`.
    Hook {
        /// Which hook, and for which scope or step.
        fired: Fired,
        /// The reason of the event, or an empty string.
        reason: String,
        /// The output of the step that triggered the hook, or an empty string.
        output: String,
    },
}

/// Work that a step has started on its node.
#[derive(Clone, Debug, PartialEq)]
pub struct UnfinishedWork {
    /// The key of its call.
    pub key: String,
    /// The number of its last attempt.
    pub attempt: u32,
}

impl Operation {
    /// Returns the step that this operation belongs to, if it belongs to one.
    pub fn step(&self) -> Option<StepId> {
        match self {
            Operation::Probe(step, _)
            | Operation::Cancel(step, _)
            | Operation::Start { step, .. }
            | Operation::Follow { step, .. }
            | Operation::DrainAgain { step, .. }
            | Operation::Undo { step, .. }
            | Operation::Clean { step, .. } => Some(*step),
            Operation::ReadCluster
            | Operation::AskServers
            | Operation::AskAboutLane(_)
            | Operation::ChooseLane(_)
            | Operation::Hook { .. } => None,
        }
    }
}
