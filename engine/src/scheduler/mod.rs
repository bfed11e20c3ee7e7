//! The scheduler: a pure state machine that runs one plan. Inputs go in, events and operations come out. It has
//! no clock and no async runtime, and its only source of randomness is its seed.
//!
//! ```text
//! handle(now, input) --decide--> events --apply--> state        now = milliseconds of the run
//!                                  |
//!                                  +--> operations, which follow from events
//! ```
//!
//! - The plan does not decide which steps to skip, because the cluster changes between planning and execution.
//! - A resume does not trust the journal alone, because an administrator can undo a step during a pause.
//! - Every reason to wait is a variant of `Hold`, computed without side effects. That lets `kup why` use the scheduler's own
//!   rules.

mod adoption;
mod apply;
mod calls;
mod changes;
mod decide;
mod early_returns;
mod input;
mod operation;
mod redo;
mod stage_reset;
mod state;
mod suspect_nodes;
mod timers;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::{Arc, OnceLock};

use dsl::program::VerbKind;

use crate::event::Event;
use crate::inventory::Inventory;
use crate::law::{self, LawGuard};
use crate::plan::rollback::RollbackAnalysis;
use crate::plan::{Gate, Plan, ScopeId, StepId};

pub use self::adoption::{AdoptedChange, AdoptedUndos};
pub use self::calls::ActionCall;
use self::decide::{ActiveRun, HookTrigger, LaneSteps, WindowState};
pub use self::decide::{CLEANUP_TIMEOUT, HEALTH_TIMEOUT, Hold};
pub use self::input::Input;
pub use self::operation::{HealthCheck, Operation, WorkStartedOnNode};
pub use self::state::{
    AttemptPhase, OpenHook, POSTPONER, RunMode, RunState, ScopeRecord, StepRecord, StepState,
};

/// The scheduler of one plan. The driver must make all events durable before it performs the operations.
#[derive(Clone, Debug, Default)]
pub struct Scheduler {
    plan: Arc<Plan>,
    seed: u64,
    /// The time of the input that is being handled, in milliseconds since the start of the run.
    now: u64,
    state: RunState,
    events: VecDeque<Event>,
    operations: VecDeque<Operation>,
    run: ActiveRun,
    /// Whether an operator can answer while the run continues.
    attended: bool,
    /// Whether the process of the run stays while the run only waits for a time.
    stays: bool,
    /// Whether the driver can compare the cluster with its baseline.
    has_checkpoints: bool,
    /// Whether the results of steps come from real commands.
    has_real_results: bool,
    /// The hooks that cannot stop the run, by their index in the plan.
    reporting_hooks: HashSet<u32>,
    /// The latest event that calls for hooks, until they have all started.
    latest_trigger: Option<HookTrigger>,
    /// The facts about the nodes, for the laws. `None` if the driver cannot read the state of the cluster.
    guard: Option<LawGuard>,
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
    /// The steps of each lane, if the run prepares nodes ahead.
    lane_steps: HashMap<ScopeId, LaneSteps>,
    /// The facts about the plan that only a rollback needs.
    analysis: OnceLock<RollbackAnalysis>,
    /// The steps that only let time pass.
    soaks: Vec<StepId>,
    /// For snapshots of earlier processes: their attempt, and how long the run has been paused since, in milliseconds.
    paused_since: HashMap<StepId, (u32, u64)>,
    /// The state of each window, as last reported by the driver.
    window_states: BTreeMap<String, WindowState>,
}

impl Scheduler {
    /// Creates the scheduler of a run that has not started.
    pub fn new(plan: Arc<Plan>, seed: u64) -> Scheduler {
        let approvals = plan.needed_approvals();
        Scheduler {
            seed,
            state: RunState::new(&plan),
            approvals,
            deferred_approvals: plan.deferred_approvals(),
            windows: plan.needed_windows(),
            drains: law::drains(&plan),
            lane_steps: decide::lane_steps(&plan),
            soaks: plan.ids().filter(|id| plan.step(*id).kind == VerbKind::Soak).collect(),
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

    /// Declares whether the results of steps come from real commands. A simulation invents an empty one for each unknown command.
    pub fn set_real_results(&mut self, are_real: bool) {
        self.has_real_results = are_real;
    }

    /// Declares the hooks that cannot stop the run, by their index in the plan. Nothing but the end of the run waits for them.
    pub fn set_reporting_hooks(&mut self, hooks: HashSet<u32>) {
        self.reporting_hooks = hooks;
    }

    /// Declares the nodes of the run. Unplanned work must then obey the laws, and a failed undo on a control plane node or a
    /// host of etcd stops the undos on the others.
    pub fn set_inventory(&mut self, inventory: &Arc<Inventory>) {
        self.inventory = Some(inventory.clone());
        self.servers = law::server_names(inventory);
    }

    /// Declares that the driver can read the state of the cluster. Steps that would break a law then wait.
    pub fn enforce_laws(&mut self, inventory: &Inventory) {
        self.guard = Some(LawGuard::new(&self.plan, inventory));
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
        self.note_owed_hooks(event);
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
    pub fn state(&self) -> &RunState {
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
