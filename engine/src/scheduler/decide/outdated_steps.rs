//! The journal says what the run has done, and not what still holds. A person can undo a step during a pause, and a snapshot gets
//! old. The run repeats both before it relies on them. A person can also upgrade a node, which then needs no drain.

use std::collections::HashSet;
use std::sync::Arc;

use dsl::program::VerbKind;

use crate::claim::{Claim, ClaimName};
use crate::event::Event;
use crate::plan::{ExpectedWork, ScopeId, Step, StepId};
use crate::problem::Note;
use crate::scheduler::{Scheduler, StepState};
use crate::version_skew;

/// The maximum age of a snapshot when the first step that needs it starts, in milliseconds.
const MAX_SNAPSHOT_AGE: u64 = 60 * 60 * 1000;

impl Scheduler {
    /// Returns the steps whose version must still be in place: they have brought it or found it, and the run has not gone on to
    /// another one.
    pub fn lasting_steps(&self) -> Vec<StepId> {
        let mut lasting = Vec::new();
        let mut replaced: HashSet<&Claim> = HashSet::new();
        for id in (0..self.plan.steps.len() as u32).rev().map(StepId) {
            let step = self.plan.step(id);
            let record = self.state.step(id);
            let is_replaced = step.ensures.iter().chain(&step.follows).any(|claim| replaced.contains(claim));
            let had_no_work =
                record.state == StepState::Skipped && step.was_done() && record.skipped_by.is_none();
            let is_done = record.state == StepState::Done || had_no_work;
            if is_done && has_version(step) && !is_replaced && self.is_still_in_run(id) {
                lasting.push(id);
            }

            if self.has_found_work(id) {
                replaced.extend(step.ensures.iter().filter(|claim| names_version(claim)));
            }
        }
        lasting.reverse();
        lasting
    }

    /// Returns the lanes that would drain their node for a new version and have not begun this, each with its open changes. The
    /// last change that brings a version comes first.
    pub fn lanes_to_upgrade(&self) -> Vec<(ScopeId, Vec<StepId>)> {
        let plan = &self.plan;
        let mut lanes = Vec::new();
        for drain in plan.ids().filter(|id| plan.step(*id).drains() && plan.step(*id).changes()) {
            let lane = plan.lane_or_stage(drain);
            if plan.node_of(lane).is_none()
                || self.state.step(drain).attempt > 0
                || !self.is_still_in_run(drain)
            {
                continue;
            }

            let mut open: Vec<StepId> =
                plan.steps_beside(drain).filter(|id| plan.step(*id).changes()).collect();
            // A failed step, or a step of the user, has its own reasons to run.
            let is_plain = |id: &StepId| {
                let step = plan.step(*id);
                let is_settled = matches!(
                    self.state.step(*id).state,
                    StepState::Waiting | StepState::Done | StepState::Skipped
                );
                let keeps_node_out = plan.takes_out(*id) && self.has_found_work(*id);
                is_settled
                    && !keeps_node_out
                    && !step.is_custom()
                    && !plan.is_attached(*id)
                    && step.later.is_empty()
            };
            if !open.iter().all(is_plain) {
                continue;
            }
            open.retain(|id| !self.state.step(*id).passed && !plan.step(*id).prepares);
            let installs = |step: &Step| has_version(step) && step.kind != VerbKind::Restart;
            if let Some(last) = open.iter().rposition(|id| installs(plan.step(*id))) {
                open.swap(0, last);
                lanes.push((lane, open));
            }
        }
        lanes.dedup();
        lanes
    }

    /// Handles the report that all changes of such a lane are done.
    pub(super) fn lane_done_by_hand(&mut self, scope: ScopeId) {
        if self.can_look_again() {
            self.emit(Event::DoneByHand { scope });
        }
    }

    /// Lets the plan expect no work in a lane. Each change is still probed at its turn, and gets its drain if it has work then.
    pub(super) fn expect_no_work(&mut self, lane: ScopeId) {
        let is_open =
            |id: &StepId| self.plan.is_in(self.plan.step(*id).scope, lane) && !self.state.step(*id).passed;
        let open: Vec<StepId> = self.plan.ids().filter(is_open).collect();
        for id in open {
            let step = &mut Arc::make_mut(&mut self.plan).steps[id.0 as usize];
            let follows_change = !step.follows.is_empty() && step.kind != VerbKind::Wait;
            if !step.work.is_wanted() {
                continue;
            }
            if step.can_change() && !step.prepares {
                step.work = ExpectedWork::Done(Note::default());
            } else if step.prepares || follows_change || step.tested_node().is_some() {
                step.work = ExpectedWork::Unused("already done manually on this node".to_string());
            }
        }
    }

    /// Returns whether the run stands still, and goes forward when it continues.
    pub fn can_look_again(&self) -> bool {
        let is_idle = !self.run.active && !self.state.is_in_rollback() && !self.state.goes_back();
        is_idle && self.state.can_go_forward()
    }

    fn is_still_in_run(&self, id: StepId) -> bool {
        let is_excluded = |scope| self.state.scope(scope).excluded;
        self.state.excluded_node(&self.plan, id).is_none()
            && !self.plan.around(self.plan.step(id).scope).any(is_excluded)
    }

    /// Handles the report that a finished step has work again. The run must not be in progress.
    pub(super) fn work_undone(&mut self, step: StepId, now: String) {
        if self.can_look_again() && self.state.step(step).state == StepState::Done {
            self.emit(Event::WorkUndone { step, now });
        }
    }

    /// Declares how long the run has been paused since a snapshot, in milliseconds. The time of a run does not include this.
    pub fn set_paused_since(&mut self, snapshot: StepId, time: u64) {
        self.paused_since.insert(snapshot, (self.state.step(snapshot).attempt, time));
    }

    /// Returns the snapshot that a step needs, if it is too old. After the first step that has relied on it, it stays: only this
    /// one has the cluster as it was before.
    pub(super) fn old_snapshot(&self, id: StepId) -> Option<StepId> {
        let relies = |id: StepId| ClaimName::Snapshot.is_in(&self.plan.step(id).needs);
        if !relies(id) {
            return None;
        }
        let is_snapshot = |other: &StepId| {
            ClaimName::Snapshot.is_in(&self.plan.step(*other).ensures) && self.state.step(*other).attempt > 0
        };
        let snapshot = (0..id.0).rev().map(StepId).find(is_snapshot)?;
        let record = self.state.step(snapshot);
        let is_used =
            (snapshot.0..=id.0).map(StepId).any(|other| relies(other) && self.has_found_work(other));
        if is_used || record.state != StepState::Done || self.plan.step(snapshot).is_custom() {
            return None;
        }

        let paused = self.paused_since.get(&snapshot).filter(|(attempt, _)| *attempt == record.attempt);
        let age =
            self.now.saturating_sub(record.ended_at?).saturating_add(paused.map_or(0, |(_, time)| *time));
        (age > MAX_SNAPSHOT_AGE).then_some(snapshot)
    }
}

/// Returns whether a claim is about the version of a single program of Kubernetes, or of its repository.
fn names_version(claim: &Claim) -> bool {
    version_skew::ComponentKind::of(claim.name).is_some()
        || matches!(
            claim.parts().0,
            "applied" | "repository" | "kubeadm_installed" | "k3s_installed" | "rke2_installed"
        )
}

/// Returns whether a verb of kup installs or starts such a version.
fn has_version(step: &Step) -> bool {
    let has_claim = step.ensures.iter().any(|claim| names_version(claim) || claim.parts().0 == "binaries");
    has_claim && !step.is_custom() && step.later.is_empty()
}
