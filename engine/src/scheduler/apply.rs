//! Applies events to the state. This module contains no policy: the same events applied to the same plan
//! always give the same state.
//!
//! ```text
//! step         event            becomes
//! ------------ ---------------- ------------------------------
//! Waiting      AttemptStarted   Running(probing)
//! Waiting      StepSkipped      Skipped
//! Running      StepSkipped      Skipped              (its probe confirms that it has no work)
//! Running      UnplannedWork    Waiting              (the same for PreparationNeeded)
//! Running      WindowAwaited    Waiting
//! Skipped      UnplannedWork    Waiting              (an unused preparation is needed after all)
//! Done         UnplannedWork    Waiting              (a check after such a preparation)
//! Running      WorkFound        Running(starting)
//! Running      WorkBegan        Running(following)
//! Running      AttemptFailed    BackingOff
//! Running      StepDone         Done
//! Running      StepFailed       Failed
//! Running      RunResumed       Running(probing | following)
//! BackingOff   AttemptStarted   Running(probing)
//! Failed       AttemptStarted   Running(probing)
//! Done         AttemptStarted   Running(probing)     (a check whose result is too old)
//! BackingOff   StepSkipped      Skipped              (a user skipped it)
//! Failed       StepSkipped      Skipped
//! Undone       StepSkipped      Skipped
//! UndoFailed   StepSkipped      Skipped
//! Running      NodeLeftOut      Failed               (and is then skipped)
//! Running      StepWaived       Waiting              (it has found no work, and is then skipped)
//! Undoing      NodeLeftOut      UndoFailed           (and is then skipped)
//! Done         UndoStarted      Undoing
//! Failed       UndoStarted      Undoing
//! Running      UndoStarted      Undoing
//! BackingOff   UndoStarted      Undoing
//! UndoFailed   UndoStarted      Undoing
//! Skipped      UndoStarted      Undoing              (a user skipped it after it had started)
//! Undone       UndoStarted      Undoing              (see `early_returns.rs` and `plan/rollback/order.rs`)
//! Waiting      UndoStarted      Undoing              (a rollback repeats a wait or restart that the run has not reached)
//! Undone       AttemptStarted   Running(probing)     (a step that failed or gave way, and was undone)
//! UndoFailed   AttemptStarted   Running(probing)     (a failed step whose undo failed)
//! Undoing      UndoDone         Undone
//! Undoing      UndoFailed       UndoFailed
//! UndoFailed   UndoDone         Undone               (a user has undone it by hand)
//! Done         WorkUndone       Waiting              (a person has undone it: see `redo.rs`)
//! any          RunResumed       Waiting              (its stage was rolled back: see `stage_reset.rs`)
//! Done         UndoStarted      Waiting              (of an earlier step, if only its node goes back: see `redo.rs`)
//!
//! gate         event            becomes
//! ------------ ---------------- ------------------------------
//! closed       ApprovalAsked    asked
//! asked        ApprovalGiven    approved                       (permanently)
//! asked        ApprovalRefused  closed
//! asked        RunResumed       closed                         (the run asks again)
//! asked        RunAborted       closed                         (or RollbackStarted: nothing new starts)
//!
//! window       event            becomes
//! ------------ ---------------- ------------------------------
//! not reached  WindowAwaited    awaited
//! awaited      ScopeOpened      not awaited                    (or AttemptStarted, StepSkipped)
//! awaited      RunResumed       not reached                    (or RunAborted, RollbackStarted)
//!
//! mode         event            becomes
//! ------------ ---------------- ------------------------------
//! Going        Stopping         Stopping
//! any          RollbackStarted  RollingBack
//! RollingBack  Stopping         Stopping
//! any          NodeRollbackStarted  Stopping
//! any          StepRollbackStarted  Stopping
//! any          StageRollbackStarted Stopping
//! any          RunPaused        Paused
//! any          RunFinished      Finished
//! any          RunResumed       Going, or RollingBack once a rollback has started
//! ```

use dsl::program::{Effect, HookEvent, HookSubject};
use dsl::value::Value;
use petgraph::stable_graph::NodeIndex;

use super::state::{
    AttemptPhase, LateStep, OpenHook, POSTPONER, RunMode, RunState, ScopeRecord, StepRecord, StepState,
};
use crate::event::{Event, FiredHook, HookEnd};
use crate::excluded_nodes::KUP;
use crate::plan::{Gate, Plan, ScopeId, ScopeKind, StepId, Vertex, service};
use crate::problem::{Failure, Reason};
use crate::retry::FailedAttempts;
use crate::soak::SoakPhase;
use crate::{check, law};

impl RunState {
    /// Applies one event. Returns the vertices that can start because of it.
    #[expect(clippy::too_many_lines, reason = "one arm for each event")]
    pub(super) fn apply(&mut self, plan: &Plan, now: u64, event: &Event) -> Vec<Vertex> {
        self.stops.add(event);
        self.out_of_service.add(plan, now, event);
        self.suspects.add(plan, &self.out_of_service, event);
        self.changes.add(plan, event);
        self.exceptions.add(plan, event);
        self.workloads.add(plan, event);
        self.node_tests.add(plan, event);
        self.soaks.add(event);
        self.note_early_return(plan, event);

        match event {
            Event::RunStarted => self.started = true,
            Event::RunResumed { .. } => self.resume(plan),
            Event::RunPaused { .. } => self.mode = RunMode::Paused,
            Event::Stopping { .. } => self.mode = RunMode::Stopping,
            Event::RollbackStarted { .. } => {
                self.rollback_started = true;
                self.replays.start(plan);
                self.mode = RunMode::RollingBack;
                self.node_rollback = None;
                self.stage_rollback = None;
                self.step_rollback = None;
                self.redo.clear();
                self.close_gates();
            }
            Event::NodeRollbackStarted { scope, .. } => {
                self.node_rollback = Some(*scope);
                self.mode = RunMode::Stopping;
                self.close_gates();
            }
            Event::StepRollbackStarted { step, .. } => {
                self.step_rollback = Some(*step);
                self.mode = RunMode::Stopping;
                self.close_gates();
            }
            Event::StageRollbackStarted { scope, .. } => {
                self.stage_rollback = Some(*scope);
                self.replays.start(plan);
                self.mode = RunMode::Stopping;
                self.close_gates();
            }
            Event::StageRolledBack { scope } => self.note_stage_rolled_back(plan, *scope),
            Event::NodeRollbackEnded { complete, .. } => {
                if let Some(lane) = self.node_rollback.take()
                    && *complete
                {
                    self.rolled_back_lanes.insert(lane);
                    self.scope_mut(lane).begun = false;
                }
            }
            Event::RunAborted { .. } => {
                self.aborted = true;
                self.stage_rollback = None;
                self.close_gates();
            }
            Event::RunFinished { outcome } => {
                self.mode = RunMode::Finished(*outcome);
                self.step_rollback =
                    self.step_rollback.filter(|id| self.step(*id).state == StepState::Undoing);
            }

            Event::ScopeOpened { scope } => {
                self.awaited_windows.remove(&Gate::Scope(*scope));
                self.scope_mut(*scope).opened = true;
                if let Some(each) = plan.each_of(*scope) {
                    self.lane_opened(each, *scope);
                }
                return self.complete(plan, plan.scope(*scope).open);
            }
            Event::ScopeClosed { scope } => {
                self.scope_mut(*scope).closed = true;
                if let Some(each) = plan.each_of(*scope) {
                    self.lane_closed(plan, now, each, *scope);
                }
                return self.complete(plan, plan.scope(*scope).close);
            }
            Event::WhenDecided { scope, done, .. } => self.scope_mut(*scope).runs = Some(*done),

            Event::StepSkipped { step, .. } => return self.step_skipped(plan, now, *step),
            Event::AttemptStarted { step, attempt } => self.attempt_started(*step, *attempt),
            Event::UnplannedWork { step, steps, first, .. } => {
                self.unplanned.extend(steps);
                return self.run_first(first, *step);
            }
            Event::PreparationNeeded { step, first, .. } => return self.run_first(first, *step),
            Event::WorkFound { step, now: found, before, .. } => self.work_found(plan, *step, found, before),
            Event::WorkBegan { step, handle, .. } => {
                let record = self.set(*step, StepState::Running { phase: AttemptPhase::Following });
                record.handle = Some(handle.clone());
                record.reason = Reason::default();
            }
            Event::StepWaiting { step, reason, .. } => self.step_mut(*step).reason.clone_from(reason),
            Event::AttemptFailed { step, failure, until, .. } => {
                self.attempt_failed(now, *step, failure, *until)
            }
            Event::StepDone { step, changed, value, .. } => {
                self.replays.done(*step);
                return self.step_done(plan, now, *step, *changed, value);
            }
            Event::StepFailed { step, failure, .. } => self.step_failed(plan, now, *step, failure),

            Event::DrainGaveWay { step, to, .. } => self.step_mut(*step).gave_way_to = Some(*to),
            Event::UndoStarted { step, attempt } => {
                self.note_undo(plan, *step);
                if self.node_rollback.is_some() || self.step_rollback.is_some() {
                    self.drop_hooks(plan, |fired| fired.step == Some(*step));
                }
                // A restart that runs again must not find the files of its first time.
                if self.step(*step).state == StepState::Undone {
                    self.step_mut(*step).undo_round = self.step(*step).undo_attempt;
                }
                let record = self.set(*step, StepState::Undoing);
                record.undo_attempt = *attempt;
                record.reason = Reason::default();
            }
            Event::UndoDone { step } => {
                self.replays.undone(plan, *step);
                self.undo_ended(now, *step, StepState::Undone);
            }
            Event::UndoFailed { step, failure } => {
                self.note_absence(failure);
                self.undo_ended(now, *step, StepState::UndoFailed);
            }

            Event::StepWaived { step, by, why, .. } => self.skip_asked(plan, *step, by, why),
            Event::NodeExcluded { node, by, why } => self.exclude_node(plan, node, by, why),
            Event::RetryAsked { step, .. } => self.retry_asked(plan, *step),
            Event::FindingAccepted(accepted) => self.accepted.push(accepted.clone()),

            Event::WindowAwaited { gate, opens, .. } => {
                self.awaited_windows.insert(*gate, opens.clone());
                if let Gate::Step(step) = gate {
                    self.end_probe(*step);
                }
            }
            Event::ApprovalAsked { gate, .. } => {
                self.open_approvals.push(*gate);
                self.refused_approval = None;
            }
            Event::ApprovalGiven { gate, .. } => {
                self.open_approvals.retain(|open| open != gate);
                self.approved.insert(*gate);
            }
            Event::ApprovalRefused { gate, .. } => {
                self.open_approvals.retain(|open| open != gate);
                self.refused_approval = Some(*gate);
            }

            Event::HookStarted { fired, reason, output } => {
                self.last_hook = self.last_hook.max(fired.number);
                let (reason, output) = (reason.clone(), output.clone());
                let open = OpenHook { fired: *fired, reason, output, waits: String::new(), stopped: false };
                self.hooks.insert(fired.number, open);
            }
            Event::HookWaiting { fired, reason } => {
                if let Some(open) = self.hooks.get_mut(&fired.number) {
                    open.waits.clone_from(reason);
                }
            }
            Event::HookEnded { fired, end } => self.hook_ended(plan, *fired, end),

            Event::WorkUndone { step, .. } => self.note_lost_work(plan, *step),
            Event::NodePostponed { node } => drop(self.postponed.insert(node.clone())),
            Event::UndoRetried { step, .. } => self.step_mut(*step).again = false,
            // The time in which pods were moved does not count.
            Event::CanarySoak(report) if report.phase == SoakPhase::Started => {
                self.scope_mut(report.scope).canaries_done = now
            }
            Event::StepSlow { .. }
            | Event::LockTaken { .. }
            | Event::NodesJoined { .. }
            | Event::SettingsChanged(_)
            | Event::NodeCordoned { .. }
            | Event::DoneByHand { .. }
            | Event::ServersLost { .. }
            | Event::Warned { .. }
            | Event::WorkloadsNoted(_)
            | Event::ClusterChecked(_)
            | Event::CanarySoak(_)
            | Event::NodeTested(_)
            | Event::CommandSent(_)
            | Event::Measured(_) => {}
        }
        Vec::new()
    }

    /// Prepares the state for a resumed run: forgets the failures, waits and times that were valid only before the
    /// pause.
    fn resume(&mut self, plan: &Plan) {
        self.mode = if self.rollback_started { RunMode::RollingBack } else { RunMode::Going };
        self.failed_in_a_row = 0;
        self.close_gates();
        if let Some(stage) = self.rolled_back_stage.take() {
            self.reset_stage(plan, stage);
        }

        // The run starts `on run done` anew when it reaches its end.
        self.drop_hooks(plan, |fired| {
            let hook = &plan.hooks[fired.hook as usize];
            (hook.on, hook.when) == (HookSubject::Run, HookEvent::Done)
        });
        for open in self.hooks.values_mut() {
            open.stopped = false;
            open.waits.clear();
        }
        // The length of the pause is unknown, and so is the age of the checks.
        for (_, passed) in &mut self.passed_checks {
            *passed = None;
        }
        for scope in &mut self.scopes {
            scope.failed = false;
        }

        for record in &mut self.steps {
            record.tries.outages = 0;
            // The work may have started again before kup ended, so the user must decide once more.
            record.again &= !matches!(record.state, StepState::Running { .. } | StepState::Undoing);
            // If kup ended while it was starting the work, the outcome is unknown, so the step is probed again.
            if record.state == (StepState::Running { phase: AttemptPhase::Starting }) {
                record.state = StepState::Running { phase: AttemptPhase::Probing };
            }
        }
    }

    /// Removes what new work waits for. A resumed run asks again. After an abort or in a rollback, no new work starts.
    fn close_gates(&mut self) {
        self.open_approvals.clear();
        self.awaited_windows.clear();
    }

    /// Records that an attempt of a step begins with its probe, and clears the traces of the previous one.
    fn attempt_started(&mut self, step: StepId, attempt: u32) {
        self.awaited_windows.remove(&Gate::Step(step));
        let was = self.step(step).state;
        // A check that is repeated no longer counts as passed.
        if was == StepState::Done {
            self.passed_checks.retain(|(check, _)| *check != step);
            self.repeated_checks.insert(step);
        }

        let record = self.set(step, StepState::Running { phase: AttemptPhase::Probing });
        record.attempt = attempt;
        record.handle = None;
        record.failed = false;
        record.gave_way_to = None;

        if was == StepState::Undone {
            // Nothing of the earlier attempt is left, so the next probe records the state that an undo needs.
            record.undo_state = None;
            record.value = None;
            record.round = record.undo_attempt;
        }
        // Only an attempt after a backoff continues the count of the retries.
        if !matches!(was, StepState::BackingOff { .. }) {
            record.tries = FailedAttempts::since(attempt);
        }
        // During an outage, the step still waits for the same reason.
        if record.tries.outages == 0 {
            record.reason = Reason::default();
        }
    }

    fn step_skipped(&mut self, plan: &Plan, now: u64, step: StepId) -> Vec<Vertex> {
        self.awaited_windows.remove(&Gate::Step(step));
        if self.step(step).state == StepState::Undone {
            // An undone step has left nothing that could be undone.
            self.step_mut(step).undo_state = None;
        }
        // A step that was skipped halfway is undone in its place in the order, because later steps
        // now build on it.
        self.end(now, step, StepState::Skipped);
        self.pass(plan, step)
    }

    fn work_found(&mut self, plan: &Plan, step: StepId, found: &str, before: &Value) {
        self.note_change(plan, step);
        self.absent_nodes.retain(|node| plan.step(step).node.as_ref() != Some(node));
        // Downloads can run days before the window. The checks must still run again when it opens.
        let keeps_checks = plan.step(step).only_downloads() && !plan.windows.is_empty();

        if plan.step(step).touches_cluster() && !keeps_checks {
            self.passed_checks.clear();
        }

        let record = self.set(step, StepState::Running { phase: AttemptPhase::Starting });
        record.starts += 1;
        record.undo_round = record.undo_attempt;
        if record.undo_state.as_ref().is_none_or(check::is_pending) {
            let (own, adopted) = check::split_adopted(before);
            record.undo_state = Some(own);
            record.adopted = adopted;
            record.minor_before = law::minor(found);
        }
        if record.tries.outages == 0 {
            // The step may have waited because of a law.
            record.reason = Reason::default();
        }
    }

    fn attempt_failed(&mut self, now: u64, step: StepId, failure: &Failure, until: u64) {
        self.note_harmless_start(step, failure);
        self.failed_in_a_row += usize::from(!failure.is_outage());
        let record = self.set(step, StepState::BackingOff { until });
        record.again = false;
        record.tries = record.tries.after(failure, now);
        // The next attempt waits for the same reason.
        record.reason = if failure.is_outage() { failure.reason() } else { Reason::default() };
    }

    fn step_done(
        &mut self,
        plan: &Plan,
        now: u64,
        step: StepId,
        changed: bool,
        value: &Value,
    ) -> Vec<Vertex> {
        // The text of a successful check is a message and not a result, because the work was already done.
        let was_probed = self.step(step).state == StepState::Running { phase: AttemptPhase::Probing };
        self.failed_in_a_row = 0;
        self.end(now, step, StepState::Done);

        let record = self.step_mut(step);
        record.changed = changed;
        if plan.step(step).gives.is_some() && !was_probed {
            record.value = Some(value.clone());
        }
        if was_probed && plan.step(step).effect == Effect::Reads {
            self.passed_checks.push_back((step, Some(now)));
        }

        self.pass(plan, step)
    }

    fn step_failed(&mut self, plan: &Plan, now: u64, step: StepId, failure: &Failure) {
        self.note_harmless_start(step, failure);
        self.note_absence(failure);
        self.end(now, step, StepState::Failed);
        self.step_mut(step).failed = true;

        if let Some(lane) = plan.lane_of(plan.step(step).scope) {
            self.scope_mut(lane).failed = true;
        }

        if self.mode == RunMode::Going
            && (RunState::overrides_handler(plan, step, failure) || self.pauses_after(plan, step))
        {
            self.stops.add_failure(plan.step(step));
        }
    }

    /// A step has nothing to undo only if each of its starts has shown this. One that kup has lost track of has not.
    fn note_harmless_start(&mut self, step: StepId, failure: &Failure) {
        let record = self.step_mut(step);
        record.harmless_starts += u32::from(failure.changed_nothing);
        if failure.changed_nothing && record.harmless_starts == record.starts && record.adopted.is_empty() {
            record.undo_state = None;
        }
    }

    fn note_absence(&mut self, failure: &Failure) {
        if let Some(cause) = &failure.cause
            && cause.is_down
        {
            self.absent_nodes.insert(cause.name.clone());
        }
    }

    fn undo_ended(&mut self, now: u64, step: StepId, state: StepState) {
        let record = self.set(step, state);
        record.again = false;
        record.ended_at = Some(now);
        record.reason = Reason::default();
    }

    fn skip_asked(&mut self, plan: &Plan, step: StepId, by: &str, why: &str) {
        if by == POSTPONER {
            self.postponed.extend(plan.step(step).node.clone());
        }
        if by == KUP {
            self.leave_lane_out(plan, step);
        }
        self.end_probe(step);
        self.drop_hooks(plan, |fired| fired.step == Some(step));
        self.step_mut(step).skipped_by = Some(format!("skipped by {by}: {why}"));
        self.forget_failure(plan, step);
    }

    fn retry_asked(&mut self, plan: &Plan, step: StepId) {
        // The last decision about the step counts, but a node that was left out stays out.
        let cancels_skip = !self.rollback_started && self.excluded_node(plan, step).is_none();
        let record = self.step_mut(step);
        record.again = record.attempt > 0;
        record.gave_way_to = None;
        if cancels_skip {
            record.skipped_by = None;
        }
        self.forget_failure(plan, step);
    }

    /// Ends an attempt that has not started its work, if there is one.
    fn end_probe(&mut self, step: StepId) {
        if matches!(self.step(step).state, StepState::Running { .. }) {
            self.set(step, StepState::Waiting).reason = Reason::default();
        }
    }

    /// Records in the scopes around a step that it starts its work.
    fn note_change(&mut self, plan: &Plan, id: StepId) {
        let step = plan.step(id);
        if !step.can_change() {
            return;
        }

        if !step.only_downloads() {
            self.rolled_back_lanes.retain(|lane| plan.node_of(*lane) != plan.node_of(plan.lane_or_stage(id)));
        }

        for scope in plan.around(step.scope) {
            self.soaks.lane_changed(plan, scope);
            let record = self.scope_mut(scope);
            // An attached change alone makes no canary.
            record.changed |= !plan.is_attached(id);
            record.begun |= step.touches_cluster() && !step.only_downloads();
        }
    }

    /// Records that the node of a step has left the cluster, if the step is in the lane of this node.
    fn leave_lane_out(&mut self, plan: &Plan, id: StepId) {
        let Some(node) = plan.subject(id) else { return };
        for lane in plan.around(plan.step(id).scope) {
            if plan.node_of(lane) == Some(node) {
                self.scope_mut(lane).excluded = true;
            }
        }
    }

    /// Skips all remaining steps of a node and of its lanes. A step that is running there counts as failed.
    fn exclude_node(&mut self, plan: &Plan, node: &str, by: &str, why: &str) {
        self.excluded_nodes.push(node.to_string());
        self.drop_hooks(plan, |fired| plan.lane_node(fired.scope) == Some(node));
        let why = if why.is_empty() { String::new() } else { format!(": {why}") };

        for lane in plan.scope_ids().filter(|lane| plan.node_of(*lane) == Some(node)) {
            self.scope_mut(lane).excluded = true;
            if let Some(each) = self.soaks.lane_excluded(plan, lane) {
                self.scope_mut(each).lanes_counted -= 1;
            }
        }

        for id in plan.ids().filter(|id| plan.nodes_of(*id).any(|other| other == node)) {
            let state = match self.step(id).state {
                StepState::Done | StepState::Skipped => continue,
                StepState::Running { .. } => StepState::Failed,
                StepState::Undoing => StepState::UndoFailed,
                other => other,
            };
            self.set(id, state).skipped_by = Some(format!("{node} was excluded by {by}{why}"));
            self.forget_failure(plan, id);
        }
    }

    /// Clears the failure of a step after a user decided about it. Its lane continues unless another of its
    /// steps failed.
    fn forget_failure(&mut self, plan: &Plan, id: StepId) {
        self.step_mut(id).failed = false;
        let Some(lane) = plan.lane_of(plan.step(id).scope) else { return };
        let fails = |id: StepId| self.step(id).failed && plan.lane_of(plan.step(id).scope) == Some(lane);
        if self.scope(lane).failed && !plan.ids().any(fails) {
            self.scope_mut(lane).failed = false;
        }
    }

    /// Records the end of a hook. A `started` or `done` gate that stopped the run stays open, so it runs again on resume.
    fn hook_ended(&mut self, plan: &Plan, fired: FiredHook, end: &HookEnd) {
        let has_refused =
            matches!(end, HookEnd::Stopped(_)) && plan.hooks[fired.hook as usize].is_about_progress();
        match self.hooks.get_mut(&fired.number) {
            Some(open) if has_refused => open.stopped = true,
            Some(open) if open.stopped => {
                self.skipped_gates.insert(fired.hook);
                self.hooks.remove(&fired.number);
            }
            _ => drop(self.hooks.remove(&fired.number)),
        }
    }

    /// Forgets the open hooks about progress that has become void.
    pub(super) fn drop_hooks(&mut self, plan: &Plan, is_void: impl Fn(FiredHook) -> bool) {
        self.hooks.retain(|_, open| {
            !plan.hooks[open.fired.hook as usize].is_about_progress() || !is_void(open.fired)
        });
    }

    fn lane_opened(&mut self, each: ScopeId, lane: ScopeId) {
        self.scope_mut(each).lanes_opened += 1;
        for queue in self.queues.get_mut(&each).into_iter().flatten() {
            queue.open.extend(queue.waiting.take(&lane));
        }
    }

    /// Records that a lane of an `each` has ended. If it counts, it can complete the canaries or enlarge the batch.
    fn lane_closed(&mut self, plan: &Plan, now: u64, each: ScopeId, lane: ScopeId) {
        let ScopeKind::Each(lanes) = &plan.scope(each).kind else { return };
        let ScopeRecord { changed, excluded, .. } = *self.scope(lane);
        // A node without a change says nothing about the change. If the lanes only read, each one counts.
        let counts = !excluded && (changed || !self.scope(each).can_change);
        let is_canary = counts && self.scope(each).missing_canaries(lanes) > 0;
        self.soaks.lane_closed(plan, each, lane, is_canary);

        for queue in self.queues.get_mut(&each).into_iter().flatten() {
            if queue.open.remove(&lane) && counts {
                queue.counted += 1;
            }
        }

        let record = self.scope_mut(each);
        record.lanes_closed += 1;
        if !counts {
            return;
        }

        record.lanes_counted += 1;
        record.closed_in_batch += 1;
        if record.lanes_counted == lanes.canary {
            record.canaries_done = now;
        }

        // After a full batch, the next size applies. The last size stays.
        if record.batch + 1 < lanes.batches.len() && record.closed_in_batch >= lanes.batches[record.batch] {
            record.batch += 1;
            record.closed_in_batch = 0;
        }
    }

    /// Sets the state of a step that has ended.
    fn end(&mut self, now: u64, id: StepId, state: StepState) {
        self.ended += 1;
        // A step that runs again keeps its place, because the later steps still build on it.
        let ended = if self.redo.contains(&id) { self.step(id).end_place } else { self.ended };

        let record = self.set(id, state);
        record.end_place = ended;
        record.ended_at = Some(now);
        record.again = false;
        record.reason = Reason::default();
        // The handle is not used again, and that of a drain names all pods of its node.
        record.handle = None;
    }

    /// Sets the state of a step, and returns its record.
    pub(super) fn set(&mut self, id: StepId, to: StepState) -> &mut StepRecord {
        let from = std::mem::replace(&mut self.step_mut(id).state, to);
        let running = |state: StepState| usize::from(matches!(state, StepState::Running { .. }));
        let backing_off = |state: StepState| usize::from(matches!(state, StepState::BackingOff { .. }));
        self.running = self.running + running(to) - running(from);
        self.backing_off = self.backing_off + backing_off(to) - backing_off(from);
        self.step_mut(id)
    }

    /// Lets some steps run after their turn, and another one wait for them. Returns the vertices to start.
    fn run_first(&mut self, first: &[StepId], cause: StepId) -> Vec<Vertex> {
        let starting = || first.iter().copied().chain([cause]);
        self.unplanned.extend(starting());
        self.late.extend(first.iter().map(|late| LateStep { step: *late, cause }));
        self.passed_checks.retain(|(check, _)| !first.contains(check));
        for id in starting() {
            // A snapshot that is taken again must not find its first file.
            if self.step(id).state == StepState::Done && self.step(id).changed {
                self.step_mut(id).round = self.step(id).attempt;
            }
            self.set(id, StepState::Waiting).reason = Reason::default();
        }
        starting().map(Vertex::Step).collect()
    }

    /// Records the end of a step in the preparations that can still be needed. A drain is not needed after its `uncordon`,
    /// and `leave service` not after its `return to service`.
    fn update_deferred(&mut self, plan: &Plan, id: StepId) {
        let record = self.step(id);
        if plan.may_defer(id) && record.attempt == 0 && record.skipped_by.is_none() {
            self.deferred.insert(id);
        } else if !self.deferred.is_empty() {
            let returned = service::returned(plan.step(id));
            let rotated_in = service::rotated_in(plan.step(id));
            let has_ended = |other: &StepId| {
                (returned.is_some() && service::kept_out(plan.step(*other)) == returned)
                    || (rotated_in.is_some() && service::rotated_out(plan.step(*other)) == rotated_in)
            };
            self.deferred.retain(|other| *other != id && !has_ended(other));
        }
    }

    /// Frees the successors of a step. This happens only once: a repeated check has already freed them. So has a late
    /// step, which frees the unplanned work instead.
    fn pass(&mut self, plan: &Plan, id: StepId) -> Vec<Vertex> {
        self.repeated_checks.remove(&id);
        self.redo.remove(&id);
        self.update_deferred(plan, id);

        if let Some(at) = self.late.iter().position(|late| late.step == id) {
            self.late.remove(at);
            let waits = |id: &StepId| {
                self.step(*id).state == StepState::Waiting && self.is_free(plan.step(*id).vertex)
            };
            return self.unplanned.iter().copied().filter(waits).map(Vertex::Step).collect();
        }
        let has_passed_before = std::mem::replace(&mut self.step_mut(id).passed, true);
        if has_passed_before {
            return Vec::new();
        }
        self.complete(plan, plan.step(id).vertex)
    }

    fn complete(&mut self, plan: &Plan, vertex: NodeIndex) -> Vec<Vertex> {
        let mut freed = Vec::new();
        for next in plan.graph.neighbors(vertex) {
            let pending = &mut self.pending[next.index()];
            *pending -= 1;
            if *pending == 0 {
                freed.push(plan.graph[next]);
            }
        }
        // petgraph returns the newest edge first, but steps must start in the order of the text.
        freed.reverse();
        freed
    }

    pub(super) fn step_mut(&mut self, id: StepId) -> &mut StepRecord {
        &mut self.steps[id.0 as usize]
    }

    pub(super) fn scope_mut(&mut self, id: ScopeId) -> &mut ScopeRecord {
        &mut self.scopes[id.0 as usize]
    }
}
