//! Rolls back the stage whose own `on failure` says so, also past the run's point of no return, and then pauses. A resumed run
//! first completes this rollback. Once it is complete, the next one repeats the stage.

use dsl::program::OnFailure;

use super::lifecycle::AfterStop;
use crate::event::Event;
use crate::plan::{ScopeId, StepId, Undo};
use crate::scheduler::{Scheduler, StepState};
use crate::stop::{StopCause, StopRequest};

impl Scheduler {
    /// Returns whether the journal's request to roll back is about a stage, and not about the whole run.
    pub fn awaits_stage_rollback(&self) -> bool {
        let request = self.state.stops.rollback.as_ref();
        request.is_some_and(|stop| self.is_stage_rollback(&AfterStop::rollback(stop)))
    }

    /// The playbook's own `rollback` covers every stage, so it wins if a step under it has failed too.
    fn is_stage_rollback(&self, then: &AfterStop) -> bool {
        let plan = &self.plan;
        if plan.stage_handlers.is_empty() || !matches!(then, AfterStop::Rollback { is_automatic: true, .. }) {
            return false;
        }

        let failed = plan.ids().filter(|id| self.state.step(*id).failed).map(|id| plan.step(id).scope);
        let (of_stages, of_run): (Vec<ScopeId>, Vec<ScopeId>) = failed
            .filter(|scope| *plan.on_failure_in(*scope) == OnFailure::Rollback)
            .partition(|scope| plan.stage_with_rollback(*scope).is_some());
        plan.on_failure != OnFailure::Rollback || (!of_stages.is_empty() && of_run.is_empty())
    }

    /// Starts the next undo of the stage, in a run that has stopped. Returns false if the run need not wait for one.
    pub(super) fn continue_stage_rollback(&mut self) -> bool {
        if self.is_stage_rollback(&self.run.after_stop) {
            self.start_stage_rollback();
        }
        let Some(stage) = self.state.stage_rollback else { return false };
        // An interrupt, or a rollback of the whole run, takes precedence.
        if self.run.interrupts > 0 || self.state.goes_back() {
            return false;
        }

        if !std::mem::replace(&mut self.run.has_queued_stage, true) {
            self.set_pause_reason(self.unfinished_stage_rollback(stage));
            self.queue_rollback();
        }
        if self.start_next_undo_or_round() {
            return true;
        }

        if self.plan.steps_in(stage).all(|id| !self.must_still_undo(id)) {
            let name = &self.plan.scope(stage).key;
            self.set_pause_reason(format!("stage `{name}` was rolled back, and runs again when you resume"));
            self.emit(Event::StageRolledBack { scope: stage });
        }
        false
    }

    /// Replaces the request to roll back by a pause, before which the failed stage is undone if that is possible.
    fn start_stage_rollback(&mut self) {
        let plan = self.plan.clone();
        self.run.after_stop = AfterStop::Pause(self.run.reason.clone());

        // A repeated check can fail after its stage has ended. Later stages then build on that stage.
        let failed = plan.ids().filter(|id| self.state.step(*id).failed);
        let mut stages = failed.filter_map(|id| Some((id, plan.stage_with_rollback(plan.step(id).scope)?)));
        let Some((step, stage)) = stages.find(|(_, stage)| !self.state.scope(*stage).closed) else { return };

        for id in plan.steps_in(stage) {
            if let Undo::OneWay(why) = &plan.step(id).undo
                && self.has_changed(id)
            {
                let (name, key) = (&plan.scope(stage).key, &plan.step(id).key);
                return self.set_pause_reason(format!("cannot roll back stage `{name}` past `{key}`: {why}"));
            }
        }

        let by = format!("the failure of `{}`", plan.step(step).key);
        self.emit(Event::StageRollbackStarted { scope: stage, by });
        self.warn_of_omissions();
    }

    /// Takes over a run only to complete the rollback of its stage.
    pub(super) fn stop_for_stage_rollback(&mut self, stage: ScopeId, by: String, why: String) {
        let stop = StopRequest { cause: StopCause::Failure, by: by.clone(), why: why.clone() };
        self.activate(by, why, false);
        self.stop_resumed_run(stop, AfterStop::Pause(self.unfinished_stage_rollback(stage)));
    }

    fn must_still_undo(&self, id: StepId) -> bool {
        let is_failed_wait = self.state.step(id).state == StepState::UndoFailed && self.is_wait_due(id);
        (self.can_undo(id) || is_failed_wait) && self.state.excluded_node(&self.plan, id).is_none()
    }

    fn unfinished_stage_rollback(&self, stage: ScopeId) -> String {
        format!("the rollback of stage `{}` is incomplete", self.plan.scope(stage).key)
    }
}
