//! The policy of a run. Each decision is an event, and operations follow from events.

mod approvals_and_windows;
mod attached;
mod attempt;
mod cleanup;
mod deadlocks;
mod deferred;
mod download_ahead;
mod drains;
mod failures;
mod hold;
mod hooks;
mod last_checkpoint;
mod laws;
mod lifecycle;
mod next;
mod next_lane;
mod node_rollback;
mod outage_uncordon;
mod outdated_steps;
mod redo;
mod repeated_checks;
mod restore_old_binary;
mod rollback_plan;
mod rollback_uncordon;
mod root_causes;
mod skip_retry_abort;
mod soak;
mod stage_rollback;
mod step_rollback;
mod stopping;
mod undo;
mod unplanned;
mod workloads;

use std::collections::{BTreeMap, HashSet, VecDeque};

pub(super) use self::approvals_and_windows::WindowState;
pub use self::cleanup::CLEANUP_TIMEOUT;
use self::deadlocks::DrainDeadlocks;
pub(super) use self::download_ahead::{LaneSteps, lane_steps};
use self::drains::DrainStates;
use self::failures::FinishingRun;
pub use self::hold::Hold;
use self::hold::ParkedVertices;
pub(super) use self::hooks::HookTrigger;
use self::hooks::HookWaits;
use self::last_checkpoint::LastCheckpoint;
use self::laws::ClusterWatch;
use self::lifecycle::AfterStop;
use self::next_lane::LaneTurn;
use self::restore_old_binary::BinaryRestores;
pub use self::rollback_uncordon::HEALTH_TIMEOUT;
use self::undo::{OpenUndo, RollbackQueue};
use self::workloads::LaneChoices;
use super::timers::Timers;
use super::{Input, RunMode, Scheduler};
use crate::event::{Event, Outcome};
use crate::plan::{ScopeId, StepId, Vertex};
use crate::stop::StopRequest;

/// The data that the scheduler keeps only while a run is in progress. It is not in the journal, and a resumed run
/// starts without it.
#[derive(Clone, Debug, Default)]
pub(super) struct ActiveRun {
    /// Whether the run is in progress: true from `StartRun` until the run ends or pauses.
    pub(super) active: bool,
    pub(super) timers: Timers,
    /// Vertices that can start, in the order in which they became free.
    ready: VecDeque<Vertex>,
    parked: ParkedVertices,
    hook_waits: HookWaits,
    /// Whether a hook has passed or become void since the run last looked at what waits for hooks.
    has_closed_hook: bool,
    cluster: ClusterWatch,
    drains: DrainStates,
    deadlocks: DrainDeadlocks,
    /// The questions about lanes that the run has asked since the last one of their `each` opened.
    turns: BTreeMap<ScopeId, LaneTurn>,
    choices: LaneChoices,
    last_checkpoint: LastCheckpoint,
    /// The `each` blocks for which the driver performs a part of the soak.
    soaking: HashSet<ScopeId>,
    /// Steps that are probably still running, but whose results the scheduler no longer waits for.
    abandoned: HashSet<StepId>,
    /// The undos in progress: of failed steps, or the next one of the rollback.
    undos: BTreeMap<StepId, OpenUndo>,
    rollback: RollbackQueue,
    /// Whether this queue has the steps of the node that goes back.
    has_queued_node: bool,
    /// Whether it has those of the stage that goes back.
    has_queued_stage: bool,
    /// The nodes that this process has started to roll back alone.
    handled_workers: Vec<String>,
    /// Whether this process has started to undo the add-on that goes back alone.
    has_undone_step: bool,
    restores: BinaryRestores,
    /// The drains that the run has undone, or has tried to, because workloads were down without their nodes.
    returned: HashSet<StepId>,
    /// The checks that have got another attempt without a worker, each with this worker.
    checked_without: HashSet<(StepId, String)>,
    /// How urgent the stop is: the number of signals, or 1 after `kup pause` alone.
    interrupts: u32,
    /// The number of signals.
    signals: u32,
    after_stop: AfterStop,
    /// Set after a failure, while the run finishes the other nodes that it has started.
    finishing: Option<FinishingRun>,
    /// The outcome of the run. It is set while the last hooks are still running.
    ending: Option<Outcome>,
    /// The reason why the run pauses or rolls back, as passed to hooks.
    reason: String,
}

impl Scheduler {
    /// Handles an input that arrived `now` milliseconds after the start of the run.
    pub fn handle(&mut self, now: u64, mut input: Input) {
        self.now = now;
        self.identify_root_cause(&mut input);
        match input {
            Input::StartRun { by, why } => self.start_run(by, why, None),
            Input::Continue { by } => self.continue_run(by),
            Input::Probed(step, attempt, check) => self.probed(step, attempt, check),
            Input::WorkStarted(step, attempt, handle) => self.work_started(step, attempt, handle),
            Input::Waiting(step, attempt, reason) => self.waiting(step, attempt, reason),
            Input::WaitsLong(step, attempt) => self.waits_long(step, attempt),
            Input::DrainBlocked { node, by } => self.drain_blocked(&node, by),
            Input::Done(step, attempt, value) => self.done(step, attempt, value),
            Input::Failed(step, attempt, failure) => self.failed(step, attempt, failure),
            Input::NodeGone(step, attempt, failure) => self.node_gone(step, attempt, failure),
            Input::DrainedAgain(step, attempt) => self.drained_again(step, attempt),
            Input::Undone(step, attempt, result) => self.undone(step, attempt, result),
            Input::UndoNodeGone(step, attempt) => self.undo_node_gone(step, attempt),
            Input::StaysCordoned(step, attempt, failure) => self.stays_cordoned(step, attempt, failure),
            Input::HookWaiting(fired, reason) => self.hook_waits(fired, reason),
            Input::HookEnded(fired, end) => self.hook_ended(fired, end),
            Input::Tick => self.tick(),
            Input::Interrupt { by, why } => self.interrupt(by, why),
            Input::Pause { cause, by, why } => self.request_pause(StopRequest { cause, by, why }),
            Input::RollbackLater { by, why } => self.roll_back_later(by, why),
            Input::Rollback { by, why } => self.roll_back(by, why),
            Input::RollbackStep { step, by, why } => self.roll_back_step(step, by, why),
            Input::RollbackNode { node, by, why } => self.roll_back_node(node, by, why),
            Input::Skip { step, by, why } => self.skip(step, by, why, None),
            Input::SkipGates { event, by, why } => self.skip_gates(&event, &by, &why),
            Input::ExcludeNode { node, by, why } => self.exclude_node(node, by, why),
            Input::Retry { step, by, why } => self.retry(step, by, why),
            Input::Accept(accepted) => self.accept(accepted),
            Input::ChangeSettings(settings) => self.change_settings(settings),
            Input::WorkUndone { step, now } => self.work_undone(step, now),
            Input::DoneByHand(lane) => self.lane_done_by_hand(lane),
            Input::Abort { by, why } => self.abort(by, why),
            Input::LockTaken { by, from, why } => {
                if self.state.started {
                    self.emit(Event::LockTaken { by, from, why });
                }
            }
            Input::ClusterRead(cluster) if self.awaits_servers() => self.servers_answered(cluster.as_ref()),
            Input::ClusterRead(cluster) => self.cluster_read(cluster),
            Input::LaneAnswered(lane, answer) => self.lane_answered(lane, answer),
            Input::LaneChosen(lane) => self.lane_chosen(lane),
            Input::ClusterCompared(regression) => self.cluster_compared(regression),
            Input::Soaked(report) => self.soaked(*report),
            Input::Observed(event) => self.observed(*event),
            Input::DowntimeSpent(reason) => self.downtime_spent(reason),
            Input::Window { window, open, until } => self.window_changed(window, open, until),
            // An answer that was not requested is ignored.
            Input::Approval { gate, .. } if !self.state.open_approvals.contains(&gate) => {}
            Input::Approval { gate, yes: true, by, when, why } => self.approved(gate, by, when, why),
            Input::Approval { gate, yes: false, by, when, why } => self.refused(gate, by, when, why),
        }

        self.advance();
    }

    /// Records an event and applies it. Vertices that it frees are queued.
    fn emit(&mut self, mut event: Event) {
        self.complete_root_cause(&mut event);
        self.revise_plan(&event);
        let open_hooks = self.state.hooks.len();
        let freed = self.state.apply(&self.plan, self.now, &event);
        self.run.ready.extend(freed);
        self.run.has_closed_hook |= self.state.hooks.len() < open_hooks;

        self.operations.extend(self.cleanup(&event));
        // A resumed run records the hooks that an earlier process owes before it starts any hook.
        let starts_hooks = self.run.active && !matches!(event, Event::RunResumed { .. });
        if starts_hooks {
            self.note_owed_hooks(&event);
        }
        self.events.push_back(event);
        if starts_hooks {
            let hooks = self.record_owed_hooks();
            self.operations.extend(hooks);
        }
    }

    /// Starts everything that can start, and ends the run if nothing is left to do.
    fn advance(&mut self) {
        self.requeue_after_checks();
        if std::mem::take(&mut self.run.has_closed_hook) && self.is_going() {
            self.release_from_hooks();
        }
        while self.is_going() {
            let next = self.run.ready.pop_front().or_else(|| self.next_after_deadlock());
            let Some(vertex) = next.or_else(|| self.next_after_redo()) else { break };
            self.reach(vertex);
        }
        self.start_postponed_hooks();

        if !self.run.active {
            return;
        }
        if let Some(outcome) = self.run.ending {
            return self.finish(outcome);
        }
        // After a failure, the run finishes the nodes that it has started. It stops when none is left, or none can
        // continue.
        if self.run.finishing.is_some() && (self.lanes_to_finish().next().is_none() || !self.waits()) {
            self.end_finishing();
        }

        let running = self.state.running - self.run.abandoned.len();
        match self.state.mode {
            RunMode::Going if self.is_done() => self.finish_checked(),
            RunMode::Going if !self.waits() => {
                if !self.return_needed_node() {
                    self.pause(self.why_nothing_can_start());
                }
            }
            RunMode::Stopping if running == 0 && !self.awaits_undo() && !self.awaits_failure_hooks() => {
                self.stopped();
            }
            RunMode::RollingBack => self.undo_next(),
            RunMode::Going | RunMode::Stopping | RunMode::Paused | RunMode::Finished(_) => {}
        }
    }

    /// Returns whether all steps have ended. kup may have ended after the last scope closed, but before the run was finished. A
    /// check that is repeated can fail after its lane has closed. Then the run is not done.
    fn is_done(&self) -> bool {
        self.state.scope(ScopeId(0)).closed
            && self.state.repeated_checks.is_empty()
            && self.state.redo.is_empty()
            && self.state.late.is_empty()
    }

    /// Returns whether a run that goes forward waits for something that can let it continue.
    fn waits(&self) -> bool {
        self.state.running > self.run.abandoned.len()
            || self.state.backing_off > 0
            || !self.run.undos.is_empty()
            || self.run.timers.next().is_some()
            || self.is_soaking()
            || self.awaits_approval()
            || self.awaits_a_window()
            || self.awaits_an_answer()
            || self.has_running_hooks(true)
    }

    /// Returns whether the run is in progress and goes forward.
    fn is_going(&self) -> bool {
        self.run.active && self.state.mode == RunMode::Going
    }
}
