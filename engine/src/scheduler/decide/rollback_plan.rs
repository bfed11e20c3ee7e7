//! Plans the rollback of this run with `plan/rollback/`, and queues it. Only a failure or a broken server changes its order.

use std::collections::HashSet;

use super::undo::RollbackQueue;
use crate::event::Event;
use crate::inventory::Inventory;
use crate::law::{self, ServerSeverity};
use crate::plan::rollback::{
    Omission, RollbackAnalysis, RollbackPlanner, RollbackStep, RunProgress, StepProgress, StepsToUndo,
};
use crate::plan::{ScopeId, StepId};
use crate::problem::{Advice, Failure, Remedy};
use crate::scheduler::{Scheduler, StepState};

impl RunProgress for Scheduler {
    fn of_step(&self, id: StepId) -> StepProgress {
        let plan = &self.plan;
        let record = self.state.step(id);
        let is_chosen =
            plan.whens(plan.step(id).scope).all(|(scope, _)| self.state.scope(scope).runs != Some(false));
        StepProgress {
            place: record.end_place,
            has_found_work: self.has_found_work(id),
            has_passed: record.passed,
            has_failed: record.failed,
            is_undone: record.state == StepState::Undone,
            lacks_result: self.lacks_own_result(id),
            is_skipped: !is_chosen || record.state == StepState::Skipped || record.skipped_by.is_some(),
            is_waived: record.undo_attempt > 0
                && record.skipped_by.is_some()
                && !self.state.scope(plan.lane_or_stage(id)).excluded,
        }
    }

    fn is_unfinished(&self, id: StepId) -> bool {
        self.plan.owner(id).is_some() && !self.state.scope(self.plan.lane_or_stage(id)).closed
    }

    fn is_gone(&self, node: &str) -> bool {
        self.state.is_excluded(node) || self.has_removed(node)
    }

    fn is_cordoned(&self, node: &str) -> bool {
        self.state.out_of_service.is_kept_out(node)
    }

    fn needed_drain(&self, id: StepId) -> Option<StepId> {
        self.state.early_return_around(&self.plan, id).or_else(|| self.drain_before_undo(id))
    }
}

impl Scheduler {
    /// Returns what a rollback of the run, or of one node, would do now.
    pub fn rollback_plan(&self, inventory: &Inventory, node: Option<&str>) -> Vec<RollbackStep> {
        let lane = node.and_then(|node| self.lane_to_roll_back(node));
        if node.is_some() && lane.is_none() {
            return Vec::new();
        }
        self.rollback_steps(&law::server_names(inventory), lane)
    }

    /// Returns the stage or the node's lane that is being rolled back alone.
    fn part_in_rollback(&self) -> Option<ScopeId> {
        self.state.node_rollback.or(self.state.stage_rollback)
    }

    fn rollback_steps(&self, servers: &HashSet<String>, part: Option<ScopeId>) -> Vec<RollbackStep> {
        let mut replays = self.state.replays.clone();
        if !self.state.rollback_started {
            replays.start(&self.plan);
        }
        RollbackPlanner { servers, ..self.planner(part) }.steps(&self.undos(part), replays)
    }

    fn planner(&self, part: Option<ScopeId>) -> RollbackPlanner<'_> {
        let analysis = self.analysis.get_or_init(|| RollbackAnalysis::of(&self.plan));
        RollbackPlanner { plan: &self.plan, analysis, progress: self, servers: &self.servers, part }
    }

    fn undos(&self, part: Option<ScopeId>) -> StepsToUndo {
        let steps = match part {
            Some(lane) if let Some(node) = self.plan.node_of(lane) => self.undos_of_node(node),
            Some(stage) => self.plan.steps_in(stage).collect(),
            None => self.plan.ids().collect(),
        };

        let mut undos = StepsToUndo::default();
        for id in steps {
            if self.can_undo(id) {
                undos.open.insert(id);
                // This drain needs another undo, because the undo of the step repeats it.
                undos.open.extend(self.state.early_return_around(&self.plan, id));
            } else if self.state.step(id).state == StepState::Undone {
                undos.done.push(id);
            }
        }
        undos
    }

    /// Queues the first round of the rollback that has started.
    pub(super) fn queue_rollback(&mut self) {
        let part = self.part_in_rollback();
        let round = self.planner(part).first_round(&self.undos(part), &mut self.state.replays.clone());

        self.run.undos.clear();
        self.run.rollback = RollbackQueue::default();
        self.run.rollback.next.extend(round.into_iter().filter_map(RollbackStep::executed));
    }

    /// Queues its next round. This starts from the journal again, because a failure can have reordered the last one.
    pub(super) fn queue_next_round(&mut self) {
        let mut repeated = std::mem::take(&mut self.run.rollback.repeated);
        let round = self.planner(None).next_round(&mut self.state.replays.clone(), &mut repeated);
        self.run.rollback.repeated = repeated;
        self.run.rollback.next.extend(round.into_iter().flatten().filter_map(RollbackStep::executed));
    }

    /// Warns once for each playbook line that the rollback omits although it may be needed.
    pub(super) fn warn_of_omissions(&mut self) {
        let mut lines = HashSet::new();
        for step in self.rollback_steps(&self.servers, self.part_in_rollback()) {
            if let RollbackStep::Omit(id, omission) = step
                && let Some(text) = omission.warning(self.plan.step(id))
                // The failure of a step has reported its missing result.
                && !(omission == Omission::NoResult && self.state.step(id).failed)
                && lines.insert(self.plan.step(id).span)
            {
                self.emit(Event::Warned { node: None, text });
            }
        }
    }

    /// Returns whether the rollback must still repeat a wait.
    pub fn is_wait_due(&self, wait: StepId) -> bool {
        let node = self.state.replays.waits.get(&wait);
        node.is_some_and(|node| self.planner(None).repeats_wait(wait, node.as_deref()))
    }

    /// Starts a wait of the queue. Returns false if its undos have not succeeded, or if it must come later.
    pub(super) fn start_repeated_wait(&mut self, wait: StepId) -> bool {
        let plan = &self.plan;
        let Some(node) = self.state.replays.waits.get(&wait).map(Option::as_deref) else { return false };
        let has_failed = self.run.rollback.not_undone.iter().any(|id| *id == wait || plan.owner(*id) == node);
        if has_failed || !self.is_wait_due(wait) {
            return false;
        }

        // Without the other server, etcd may have no quorum. Meanwhile the laws protect the servers that work.
        let is_on_broken_server = |id: &StepId| {
            let other = plan.owner(*id).filter(|other| Some(*other) != node);
            other.is_some_and(|other| self.last_severity(other) > Some(ServerSeverity::Node))
        };
        let next = &self.run.rollback.next;
        if node.is_some_and(|node| self.servers.contains(node))
            && let Some(repair) =
                next.iter().rposition(|id| plan.needs_replay(*id) && is_on_broken_server(id))
        {
            let waits = next.iter().skip(repair + 1).take_while(|id| plan.step(**id).is_wait()).count();
            self.run.rollback.next.insert(repair + 1 + waits, wait);
            return false;
        }

        self.undo_step(wait, false);
        true
    }

    /// Returns whether the kubelet needs time to notice an undo, before the next server is changed.
    pub(super) fn must_settle(&self, id: StepId) -> bool {
        self.rolls_back(id) && self.planner(None).must_settle(id)
    }

    /// Adds the way forward to the failure of a repeated wait.
    pub(super) fn failed_wait(&self, wait: StepId, failure: Failure) -> Failure {
        let step = self.plan.step(wait);
        let Some(node) = self.state.replays.waits.get(&wait) else { return failure };
        let node = node.as_deref().unwrap_or("the cluster");
        let problem = if !step.is_health_wait() {
            format!("this wait fails on {node} after the undo")
        } else if self.state.out_of_service.is_kept_out(node) {
            format!("{node} is not healthy, so it stays cordoned")
        } else {
            format!("{node} is not healthy after the undo")
        };

        let skip = Remedy::Skip { step: step.key.clone(), why: "checked manually".to_string() };
        let hint = format!("repair {node} and retry the rollback, or skip this wait first with ");
        let explained =
            Failure::last(problem).because(failure.reason()).with_hint(Advice::new(&hint, skip, ""));
        Failure { timed_out: failure.timed_out, ..explained }
    }
}
