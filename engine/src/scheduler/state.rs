//! The state of a run. It is the fold of the run's events, and nothing else can change it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use dsl::program::{Effect, OnFailure, VerbKind};
use dsl::value::Value;
use petgraph::stable_graph::NodeIndex;
use petgraph::visit::{EdgeRef, IntoEdgeReferences};

use super::changes::ChangesOfRun;
use super::early_returns::EarlyReturns;
use super::suspect_nodes::SuspectNodes;
use crate::check::UnfinishedChange;
use crate::event::{FiredHook, Outcome};
use crate::excluded_nodes::NodeExceptions;
use crate::law::OutOfService;
use crate::node_test::NodeTestNotes;
use crate::plan::rollback::Replays;
use crate::plan::{Gate, LaneLimits, Lanes, Plan, ScopeId, StepId};
use crate::problem::{AcceptedFinding, Failure, Reason};
use crate::retry::FailedAttempts;
use crate::soak::SoakNotes;
use crate::stop::StopRequests;
use crate::workloads::WorkloadNotes;

/// The name in the journal for a skip of the downloads of a worker that does not answer.
pub const POSTPONER: &str = "`on failure`";

/// The state of a run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RunState {
    /// The mode of the run as a whole.
    pub mode: RunMode,
    /// Whether the run has started.
    pub started: bool,
    /// Whether a user ended the run for good.
    pub aborted: bool,
    /// Whether a rollback has started. After that, the run never continues forward.
    pub rollback_started: bool,
    /// The lane of the node whose rollback has started and has not ended.
    pub node_rollback: Option<ScopeId>,
    /// The stage whose rollback has started and is not complete.
    pub stage_rollback: Option<ScopeId>,
    /// The stage whose rollback is complete, until the run is resumed and repeats it.
    pub rolled_back_stage: Option<ScopeId>,
    /// The add-on whose rollback has started and has not ended.
    pub step_rollback: Option<StepId>,
    /// The requests to pause, roll back or abort the run.
    pub stops: StopRequests,
    /// The number of running steps.
    pub running: usize,
    /// The number of steps that wait for their next attempt.
    pub backing_off: usize,
    /// The gates that wait for an approval, in the order in which it was requested.
    pub open_approvals: Vec<Gate>,
    /// The gate whose approval was refused, until the run asks again.
    pub refused_approval: Option<Gate>,
    /// The gates that wait for their maintenance window, with the time at which it opens.
    pub awaited_windows: BTreeMap<Gate, String>,
    /// The nodes that a user excluded from the rest of the run.
    pub excluded_nodes: Vec<String>,
    /// The nodes that the run has left out or lost since its start.
    pub exceptions: NodeExceptions,
    /// The findings that were accepted after the run had started.
    pub accepted: Vec<AcceptedFinding>,
    /// How healthy the workloads were before the drains.
    pub workloads: WorkloadNotes,
    /// The facts of the nodes before their first change.
    pub node_tests: NodeTestNotes,
    /// The soaks after the canaries.
    pub soaks: SoakNotes,
    /// The gates whose approval was given.
    pub(super) approved: BTreeSet<Gate>,
    /// The nodes that the run has taken out of service.
    pub(super) out_of_service: OutOfService,
    /// The lanes of each `each`, in one queue for each of its pools.
    pub(super) queues: BTreeMap<ScopeId, Vec<LaneQueue>>,
    /// The workers that did not answer during their downloads. They count as failed, and their later lanes come last.
    pub(super) postponed: BTreeSet<String>,
    /// The nodes for which a step or an undo has waited in vain, and on which no step has found work since.
    pub(super) absent_nodes: BTreeSet<String>,
    /// The steps that got their work after the plan was made, or that wait for a preparation that was skipped.
    pub(super) unplanned: BTreeSet<StepId>,
    /// The steps that run after their turn because of unplanned work, and have not ended. They run in this order.
    pub(super) late: Vec<LateStep>,
    /// The preparations that the run has skipped until a later step needs them.
    pub(super) deferred: BTreeSet<StepId>,
    /// The steps that had succeeded, and must run again because of an undo.
    pub(super) redo: BTreeSet<StepId>,
    /// The lanes whose nodes were rolled back alone, until the run changes them again.
    pub(super) rolled_back_lanes: BTreeSet<ScopeId>,
    /// The drains that were undone before a pause.
    pub(super) early_returns: EarlyReturns,
    /// The restarts and waits that a rollback must repeat.
    pub(super) replays: Replays,
    /// The nodes that looked healthy, but could not run pods.
    pub(super) suspects: SuspectNodes,
    /// The changes so far that matter to later steps.
    pub(super) changes: ChangesOfRun,
    /// The number of failed attempts of all steps since a step last succeeded or the run was resumed.
    pub(super) failed_in_a_row: usize,
    /// The checks that passed since the run last changed the cluster, oldest first, with the time. The time
    /// is `None` if the check passed before the run was resumed, because the length of the pause is unknown.
    pub(super) passed_checks: VecDeque<(StepId, Option<u64>)>,
    /// The checks that are being repeated and have not passed yet.
    pub(super) repeated_checks: BTreeSet<StepId>,
    /// The hooks that have not let the run continue yet, by number.
    pub(super) hooks: BTreeMap<u32, OpenHook>,
    /// The hooks that a user has skipped, by their index in the plan. The end of the run does not start them again.
    pub(super) skipped_gates: BTreeSet<u32>,
    /// The number of hooks started so far.
    pub(super) last_hook: u32,
    pub(super) steps: Vec<StepRecord>,
    pub(super) scopes: Vec<ScopeRecord>,
    /// The number of unfinished predecessors of each vertex.
    pub(super) pending: Vec<u32>,
    /// The number of steps that have ended. It gives each of them its place in that order.
    pub(super) ended: u32,
}

/// A step that runs after its turn.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct LateStep {
    pub(super) step: StepId,
    /// The step with the unplanned work.
    pub(super) cause: StepId,
}

/// The lanes of an `each` that have the same limits.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct LaneQueue {
    pub(super) waiting: BTreeSet<ScopeId>,
    pub(super) open: BTreeSet<ScopeId>,
    /// The number of those that have succeeded, and count as canaries and for the batch.
    pub(super) counted: usize,
    pub(super) limits: LaneLimits,
}

/// A hook that was started and has not let the run continue yet.
#[derive(Clone, Debug, PartialEq)]
pub struct OpenHook {
    /// Which hook, and for which scope or step.
    pub fired: FiredHook,
    /// The reason of the event, or an empty string.
    pub reason: String,
    /// The output of the step that triggered the hook, or an empty string.
    pub output: String,
    /// The reason why the hook waits, or an empty string.
    pub waits: String,
    /// Whether the hook answered "stop". A resumed run starts it again.
    pub stopped: bool,
}

impl OpenHook {
    /// Returns the operation that runs the hook.
    pub(super) fn operation(&self) -> super::Operation {
        super::Operation::Hook { fired: self.fired, reason: self.reason.clone(), output: self.output.clone() }
    }
}

/// The mode of the run as a whole.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RunMode {
    /// Steps run as planned.
    #[default]
    Going,
    /// The run is paused.
    Paused,
    /// Running steps may finish, but no new ones start.
    Stopping,
    /// The run undoes its changes.
    RollingBack,
    /// The run has ended.
    Finished(Outcome),
}

/// The state of a step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StepState {
    /// The step has not started.
    #[default]
    Waiting,
    /// An attempt is in progress.
    Running {
        /// The phase of the attempt.
        phase: AttemptPhase,
    },
    /// An attempt failed, and the next one will follow.
    BackingOff {
        /// When the next attempt starts, in milliseconds since the start of the run.
        until: u64,
    },
    /// The step succeeded.
    Done,
    /// The step failed for good.
    Failed,
    /// The step was skipped.
    Skipped,
    /// The step is being undone.
    Undoing,
    /// The step was undone.
    Undone,
    /// The step could not be undone.
    UndoFailed,
}

impl StepState {
    /// Returns whether another attempt can start, now or after a delay.
    pub(super) fn may_start(self) -> bool {
        matches!(
            self,
            StepState::Waiting
                | StepState::BackingOff { .. }
                | StepState::Failed
                | StepState::Undone
                | StepState::UndoFailed
        )
    }
}

/// The phase of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptPhase {
    /// The action checks whether there is work.
    Probing,
    /// The action starts the work.
    Starting,
    /// The work continues in the background, and the driver polls it.
    Following,
}

/// The record of a step.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StepRecord {
    /// The current state.
    pub state: StepState,
    /// The number of the last attempt. Numbers are never reused, not even after a resume.
    pub attempt: u32,
    /// The reason why the step waits; empty if it does not.
    pub reason: Reason,
    /// The state before the first change, which an undo needs. From then on the step may have
    /// changed something.
    pub undo_state: Option<Value>,
    /// How often the step has started its work.
    pub(super) starts: u32,
    /// How many of these starts have failed with evidence that they changed nothing.
    pub(super) harmless_starts: u32,
    /// The changes of unfinished runs that the step has taken over.
    pub adopted: Vec<UnfinishedChange>,
    /// The minor version before the first change, if the state that the step has found is a version.
    pub(super) minor_before: Option<u32>,
    /// Whether the step changed something.
    pub changed: bool,
    /// The step to which this drain has given way in a deadlock, until its next attempt.
    pub(super) gave_way_to: Option<StepId>,
    /// Whether the last attempt failed for good.
    pub(super) failed: bool,
    /// Whether the step has ended once, so that its successors can start.
    pub(super) passed: bool,
    /// The user who skipped the step although the plan wanted it, and the reason.
    pub(super) skipped_by: Option<String>,
    /// The result, if the step did its work in this run and its verb has a result.
    pub(super) value: Option<Value>,
    /// The handle of work that continues in the background.
    pub handle: Option<Value>,
    /// The failed attempts since the retries were last counted from the start.
    pub(super) tries: FailedAttempts,
    /// The number of the last attempt to undo the step.
    pub(super) undo_attempt: u32,
    /// The number of attempts to undo the step before it last started again after an undo; 0 if it never did. Older files of the
    /// step on its node do not count.
    pub(super) round: u32,
    /// The number of attempts to undo the step before it last found work. Older files of the undo do not count.
    pub(super) undo_round: u32,
    /// Whether a user wants the next attempt to start the work again although its outcome is unknown.
    pub(super) again: bool,
    /// The step's place in the order in which steps ended, from 1; 0 if it has not ended.
    pub(super) end_place: u32,
    /// When the step last ended or was undone, in milliseconds since the start of the run.
    pub(super) ended_at: Option<u64>,
}

impl StepRecord {
    /// Returns whether the step is still open, and each start of its work has failed without changing anything.
    pub fn has_failed_harmlessly(&self) -> bool {
        self.harmless_starts > 0 && self.undo_state.is_none() && !self.passed
    }
}

/// The record of a scope.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScopeRecord {
    /// Whether its first step can start.
    pub opened: bool,
    /// Whether all its steps have ended.
    pub closed: bool,
    /// For a `when` branch: whether its steps run. `None` until the condition is decided.
    pub runs: Option<bool>,
    /// For a lane: whether one of its steps failed for good.
    pub failed: bool,
    /// For an `each`: the number of lanes that were opened.
    pub lanes_opened: usize,
    /// For an `each`: the number of lanes that succeeded.
    pub lanes_closed: usize,
    /// For an `each`: the number of those lanes that count as canaries and enlarge the batch.
    pub(super) lanes_counted: usize,
    /// Whether it contains a step that can change something.
    pub(super) can_change: bool,
    /// Whether one of its steps has started a change.
    pub(super) changed: bool,
    /// Whether one of its steps has started a change of something that runs. A download is no such change.
    pub(super) begun: bool,
    /// For the lane of a node: whether a user has left the node out, or the node has left the cluster.
    pub(super) excluded: bool,
    /// For an `each`: when its soak time began.
    pub canaries_done: u64,
    /// For an `each`: the index of the current batch size in [`Lanes::batches`].
    pub(super) batch: usize,
    /// For an `each`: the number of lanes that were counted with the current batch size.
    pub(super) closed_in_batch: usize,
}

impl ScopeRecord {
    /// Returns how many canaries of an `each` must still succeed. A lane that changes nothing is not a canary.
    pub fn missing_canaries(&self, lanes: &Lanes) -> usize {
        lanes.canary.saturating_sub(self.lanes_counted)
    }

    /// Returns whether the open lanes of an `each` must end before another one opens, because they may be its canaries.
    pub fn awaits_canaries(&self, lanes: &Lanes) -> bool {
        let missing = self.missing_canaries(lanes);
        // The laws rely on the end of the first lanes, even if some of them change nothing.
        let awaits_first_lanes = self.lanes_opened >= lanes.canary && self.lanes_closed < lanes.canary;
        awaits_first_lanes || (missing > 0 && self.lanes_opened - self.lanes_closed >= missing)
    }

    /// Returns how many lanes of an `each` may be open at once now.
    pub fn batch_size(&self, lanes: &Lanes) -> usize {
        lanes.batches.get(self.batch).copied().unwrap_or(1).max(1)
    }
}

impl RunState {
    /// Creates the state of a run that has not started.
    pub(super) fn new(plan: &Plan) -> RunState {
        // Count the predecessors of each vertex.
        let vertices = plan.graph.node_indices().map(|vertex| vertex.index() + 1).max().unwrap_or(0);
        let mut pending = vec![0; vertices];
        for edge in plan.graph.edge_references() {
            pending[edge.target().index()] += 1;
        }

        let steps = vec![StepRecord::default(); plan.steps.len()];
        let mut scopes = vec![ScopeRecord::default(); plan.scopes.len()];
        for step in plan.steps.iter().filter(|step| step.can_change()) {
            for scope in plan.around(step.scope) {
                scopes[scope.0 as usize].can_change = true;
            }
        }

        // The lanes of an `each` wait in one queue for each set of limits.
        let mut queues = BTreeMap::new();
        for id in plan.scope_ids() {
            let Some(each) = plan.lanes(id) else { continue };
            let mut of_each = Vec::new();
            for (limits, lanes) in plan.lanes_by_limits(each) {
                of_each.push(LaneQueue {
                    waiting: lanes.into_iter().collect(),
                    limits,
                    ..LaneQueue::default()
                });
            }
            queues.insert(id, of_each);
        }

        RunState { steps, scopes, pending, queues, ..RunState::default() }
    }

    /// Returns the record of a step.
    pub fn step(&self, id: StepId) -> &StepRecord {
        &self.steps[id.0 as usize]
    }

    /// Returns the record of a scope.
    pub fn scope(&self, id: ScopeId) -> &ScopeRecord {
        &self.scopes[id.0 as usize]
    }

    /// Returns the hooks that have not let the run continue yet.
    pub fn open_hooks(&self) -> impl Iterator<Item = &OpenHook> {
        self.hooks.values()
    }

    /// Returns whether the run has succeeded or was rolled back, so that nothing can follow.
    pub(super) fn is_over(&self) -> bool {
        matches!(self.mode, RunMode::Finished(Outcome::Done | Outcome::Compensated))
    }

    /// Returns whether the run can go forward, now or after `kup resume`. A run that a user has ended for good can only be
    /// rolled back.
    pub fn can_go_forward(&self) -> bool {
        !self.is_over() && !self.aborted && !self.rollback_started
    }

    /// Returns whether a rollback has started, or starts as soon as the run continues.
    pub fn goes_back(&self) -> bool {
        self.rollback_started || self.stops.rollback.is_some()
    }

    /// Returns whether the run, a stage or a node is being rolled back.
    pub fn is_in_rollback(&self) -> bool {
        self.rollback_started || self.stage_rollback.is_some() || self.node_rollback.is_some()
    }

    /// Returns whether any rollback is requested or unfinished, also that of an add-on.
    pub fn has_open_rollback(&self) -> bool {
        self.goes_back() || self.is_in_rollback() || self.step_rollback.is_some()
    }

    /// Returns whether a user has left out a node.
    pub(super) fn is_excluded(&self, node: &str) -> bool {
        self.excluded_nodes.iter().any(|excluded| excluded == node)
    }

    /// Returns the node of a step or of its lane if a user has left it out, for example because its machine is lost.
    pub(super) fn excluded_node<'p>(&self, plan: &'p Plan, step: StepId) -> Option<&'p str> {
        plan.nodes_of(step).find(|node| self.is_excluded(node))
    }

    /// Returns the number of nodes that failed since the run was started or resumed, including the postponed workers. A failed
    /// lane outside of all nodes counts like a node.
    pub(super) fn failures(&self, plan: &Plan) -> usize {
        let mut nodes: BTreeSet<&str> = self.postponed.iter().map(String::as_str).collect();
        let mut others = 0;
        for lane in plan.scope_ids().filter(|id| self.scope(*id).failed) {
            match plan.lane_node(lane) {
                Some(node) => drop(nodes.insert(node)),
                None => others += 1,
            }
        }
        nodes.len() + others
    }

    /// Returns whether a step runs after its turn, and has not ended.
    pub(super) fn is_late(&self, id: StepId) -> bool {
        self.late.iter().any(|late| late.step == id)
    }

    /// Returns whether a failure pauses the run, whatever `on failure` says. Only the waits that protect workloads do this
    /// against a rollback, which would drain more nodes. A check that the user has written leads to the user's handler.
    pub(super) fn overrides_handler(plan: &Plan, failed: StepId, failure: &Failure) -> bool {
        let step = plan.step(failed);
        let is_own_check =
            step.effect == Effect::Reads && step.kind != VerbKind::Recovery && !failure.is_regression;
        let ends_run = matches!(plan.on_failure_in(step.scope), OnFailure::Rollback | OnFailure::Abort);
        failure.pauses && !(is_own_check && ends_run)
    }

    /// Returns whether `on failure` pauses the run, now that a step has failed.
    pub(super) fn pauses_after(&self, plan: &Plan, failed: StepId) -> bool {
        match *plan.on_failure_in(plan.step(failed).scope) {
            OnFailure::Pause(_) => true,
            OnFailure::Continue(budget) => {
                let lane = plan.lane_of(plan.step(failed).scope);
                lane.is_none_or(|lane| self.scope(lane).closed) || self.failures(plan) > budget as usize
            }
            OnFailure::Rollback | OnFailure::Abort => false,
        }
    }

    /// Returns whether a lane belongs to a worker that did not answer during its downloads.
    pub(super) fn is_postponed(&self, plan: &Plan, lane: ScopeId) -> bool {
        plan.node_of(lane).is_some_and(|node| self.postponed.contains(node))
    }

    /// Returns whether all predecessors of a vertex are done.
    pub(super) fn is_free(&self, vertex: NodeIndex) -> bool {
        self.pending[vertex.index()] == 0
    }
}
