//! Work that the plan did not show. The plan predicts, and the probe at the turn of a step decides. If it finds work after all,
//! the run adds this work to its plan, with its preparations and followers. The new plan must obey the laws.

use std::sync::Arc;

use dsl::program::Effect;

use super::attempt::FoundWork;
use super::lifecycle::AfterStop;
use crate::event::Event;
use crate::law::{self, Law, LawGuard, Violation};
use crate::plan::{ExpectedWork, Plan, StepId, service, unplanned_steps};
use crate::scheduler::{Scheduler, StepState};

/// Why a preparation is skipped although its probe has found work.
const UNUSED: &str = "no later step makes a change";

impl Scheduler {
    /// Handles a probe that has found work although the plan expected none. The step gets this work, with its
    /// preparations and followers. The run pauses if that is unsafe, or if the user has agreed to exactly this plan.
    pub(super) fn found_unplanned_work(&mut self, step: StepId, attempt: u32, work: FoundWork) {
        self.clear_timeout(step);
        let steps = unplanned_steps(&self.plan, step, |id| self.can_get_work(id));
        if steps.is_empty() {
            return self.emit(Event::StepSkipped { step, reason: UNUSED.to_string() });
        }

        // These steps have had their turn, but must run before the work.
        let first = self.steps_to_catch_up(step, &steps);
        let found = format!("`{}` needs a change that was not in the plan", self.plan.step(step).key);
        if let Some(undecided) = self.undecided_attached_step(&steps) {
            self.run.abandoned.insert(step);
            let reason = format!(
                "{found}, but the `when` around the attached step `{}` was decided without it; run `kup abort` and start a new run",
                self.plan.step(undecided).key
            );
            return self.stop("an unplanned change".to_string(), String::new(), AfterStop::Pause(reason));
        }

        let event =
            Event::UnplannedWork { step, attempt, now: work.current, then: work.desired, steps, first };

        if let Some(Violation { law, text, .. }) = self.new_violation(&event) {
            self.run.abandoned.insert(step);
            let reason = format!(
                "{found}, which violates the safety rule {}: {text}; skip the step with `kup skip`, or abort the run with `kup abort`",
                law.name()
            );
            return self.stop(law.as_stopper(), String::new(), AfterStop::Pause(reason));
        }

        // The stop comes first in the journal. After a crash between both events, the run pauses once more instead of never.
        if self.plan.files.are_fixed {
            let reason = format!("{found}; apply it with `kup resume`, or skip it with `kup skip`");
            self.stop("an unplanned change".to_string(), String::new(), AfterStop::Pause(reason));
        }
        self.emit(event);
    }

    /// Adds unplanned work, the work of a person or new settings to the plan. Does nothing for other events.
    pub(in crate::scheduler) fn revise_plan(&mut self, event: &Event) {
        if let Event::SettingsChanged(settings) = event {
            settings.edits.apply(Arc::make_mut(&mut self.plan));
        }
        if let Event::DoneByHand { scope } = event {
            self.expect_no_work(*scope);
        }
        if !matches!(event, Event::UnplannedWork { .. }) {
            return;
        }
        add_work(Arc::make_mut(&mut self.plan), event);
        self.approvals.extend(self.plan.needed_approvals());
        if let (Some(guard), Some(inventory)) = (&mut self.guard, &self.inventory) {
            *guard = LawGuard::new(&self.plan, inventory);
        }
    }

    /// Returns whether the run can still start a step. An unused preparation or attached step can start after its turn.
    fn can_get_work(&self, id: StepId) -> bool {
        let step = self.plan.step(id);
        let record = self.state.step(id);
        let can_be_late = step.prepares || self.plan.is_attached(id);
        let is_open = !record.passed || (can_be_late && record.state == StepState::Skipped);
        is_open && record.skipped_by.is_none() && self.skipped_by_when(step.scope).is_none()
    }

    /// Returns the steps whose turn is over, but that must run before the unplanned work of a step: the skipped preparations,
    /// and the checks between a late drain and the step, which have seen the node with its pods.
    fn steps_to_catch_up(&self, step: StepId, unplanned: &[StepId]) -> Vec<StepId> {
        let plan = &self.plan;
        let mut late = self.deferred_for(step);
        late.retain(|id| !self.state.is_late(*id));
        late.extend(unplanned.iter().copied().filter(|id| self.state.step(*id).passed));
        let Some(node) = plan.subject(step) else { return late };
        let drain = late.iter().copied().find(|id| service::kept_out(plan.step(*id)) == Some(node));
        if let Some(drain) = drain {
            let between = (drain.0..step.0).map(StepId);
            late.extend(between.filter(|id| self.is_repeatable_check(*id, node)));
        }
        late
    }

    /// Returns whether a step is a check of a node that has passed, and can run again.
    fn is_repeatable_check(&self, id: StepId, node: &str) -> bool {
        let step = self.plan.step(id);
        let record = self.state.step(id);

        // Later steps and `when` conditions may have used a result already.
        let is_check =
            step.effect == Effect::Reads && step.gives.is_none() && self.plan.subject(id) == Some(node);
        let has_passed = record.passed && matches!(record.state, StepState::Done | StepState::Skipped);
        let is_excluded = record.skipped_by.is_some()
            || matches!(step.work, ExpectedWork::NotNeeded(_))
            || self.skipped_by_when(step.scope).is_some();
        is_check && has_passed && !is_excluded
    }

    /// Returns a law that the plan breaks only with some unplanned work.
    fn new_violation(&self, event: &Event) -> Option<Violation> {
        let inventory = self.inventory.as_ref()?;
        let mut revised = Plan::clone(&self.plan);
        add_work(&mut revised, event);

        let mut found = law::violations(&revised, inventory);
        // This law only warns.
        found.retain(|violation| violation.law != Law::UndoOrSaySo);
        if found.is_empty() {
            return None;
        }

        // An older version of kup can have accepted the plan.
        let old = law::violations(&self.plan, inventory);
        found.into_iter().find(|new| !old.iter().any(|old| (old.law, old.step) == (new.law, new.step)))
    }

    /// Returns whether a step with unplanned work must wait for a preparation that runs after its turn.
    pub(super) fn awaits_late_steps(&self, id: StepId) -> bool {
        let state = &self.state;
        if !state.unplanned.contains(&id) || state.step(id).state != StepState::Waiting {
            return false;
        }

        let cause = state.late.iter().find(|late| late.step == id).map_or(id, |late| late.cause);
        // A later step in the lane waits for one that runs again.
        let can_come_first = |late: StepId| late < id || !state.redo.contains(&id);
        let ahead = state.late.iter().take_while(|late| late.step != id);
        let mut ahead = ahead.filter(|late| can_come_first(late.step));
        // The late drain of one node does not hold another node, because it may wait for the `uncordon` of that node.
        ahead.any(|late| {
            let lane = self.plan.lane_node(self.plan.step(late.step).scope);
            late.cause == cause || lane.is_none() || lane == self.plan.subject(id)
        })
    }
}

/// Records in a plan that the steps of an [`Event::UnplannedWork`] have work.
fn add_work(plan: &mut Plan, event: &Event) {
    let Event::UnplannedWork { step: found, now, then, steps, first, .. } = event else { return };
    for id in steps.iter().chain(first) {
        let step = &mut plan.steps[id.0 as usize];
        step.work = if id == found {
            ExpectedWork::Change { current: now.clone(), desired: then.clone() }
        } else if step.effect == Effect::Reads {
            ExpectedWork::Runs
        } else {
            ExpectedWork::Change { current: String::new(), desired: String::new() }
        };
    }
}
