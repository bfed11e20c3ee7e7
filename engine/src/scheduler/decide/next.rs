//! Decides what starts next: the vertices whose predecessors are all done, and the lanes of each `each`.

use dsl::wording::and_more;

use super::deferred::DEFERRED;
use super::hold::Hold;
use super::lifecycle::AfterStop;
use crate::event::Event;
use crate::plan::{Branch, ExpectedWork, Gate, ScopeId, ScopeKind, StepId, Vertex};
use crate::scheduler::Scheduler;
use crate::scheduler::timers::Timer;

impl Scheduler {
    /// Handles a vertex whose predecessors are all done.
    pub(super) fn reach(&mut self, vertex: Vertex) {
        let scope = match vertex {
            Vertex::Open(id) | Vertex::Close(id) => id,
            Vertex::Step(id) => self.plan.step(id).scope,
        };
        if self.is_held_back(scope) {
            return;
        }
        if let Some(hold) = self.hold_of_vertex(vertex) {
            return self.park(vertex, hold);
        }

        match vertex {
            Vertex::Open(id) => self.open(id),
            Vertex::Step(id) => self.start_step(id),
            Vertex::Close(id) if self.state.scope(id).closed => {}
            Vertex::Close(id) => {
                self.emit(Event::ScopeClosed { scope: id });
                if let Some(each) = self.plan.each_of(id) {
                    self.unpark_all(Hold::PreviousLane);
                    self.open_lanes(each);
                }
            }
        }
    }

    /// Opens a scope whose predecessors have ended, unless it must wait for its condition, an approval or a window.
    fn open(&mut self, id: ScopeId) {
        let plan = self.plan.clone();
        let kind = &plan.scope(id).kind;
        // A lane is opened by its `each`, which counts the open lanes.
        let is_lane = matches!(kind, ScopeKind::Lane { .. });
        if is_lane || self.state.scope(id).opened || self.is_out_of_service(id) {
            return;
        }

        if let ScopeKind::When(branch) = kind
            && !self.decide_when(id, branch)
        {
            return;
        }

        // The approval of an `each` comes after its canaries.
        let is_each = matches!(kind, ScopeKind::Each(_));
        if !is_each
            && self.skipped_by_when(id).is_none()
            && let Some(hold) = self.hold_of_scope(id)
        {
            return self.park(Vertex::Open(id), hold);
        }

        self.emit(Event::ScopeOpened { scope: id });
        if is_each {
            self.open_lanes(id);
        }
    }

    /// Decides a `when` branch, unless it is already decided or lies in a skipped branch. Returns false if
    /// the run has to pause because the condition cannot be evaluated.
    fn decide_when(&mut self, id: ScopeId, branch: &Branch) -> bool {
        if self.state.scope(id).runs.is_some() || self.skipped_by_when(id).is_some() {
            return true;
        }
        match self.evaluate(branch) {
            Ok(done) => {
                self.emit(Event::WhenDecided { scope: id, done, reason: branch.reason(done) });
                true
            }
            // The condition does not matter, for example in the lane of a node that was left out.
            Err(failure) if self.are_all_steps_skipped(id) || self.why_no_point(id).is_some() => {
                self.emit(Event::WhenDecided { scope: id, done: false, reason: failure.message });
                true
            }
            Err(failure) => {
                let reason = format!(
                    "cannot evaluate `when {}`: {}; skip its steps with `kup skip`, or abort the run with `kup abort`",
                    branch.text, failure.message
                );
                self.stop(format!("`when {}`", branch.text), String::new(), AfterStop::Pause(reason));
                false
            }
        }
    }

    /// Returns whether there is a request to skip all steps of a scope that could run.
    fn are_all_steps_skipped(&self, scope: ScopeId) -> bool {
        let can_run = |id: &StepId| {
            !matches!(self.plan.step(*id).work, ExpectedWork::Unused(_) | ExpectedWork::NotNeeded(_))
        };
        let steps = self.plan.ids().filter(|id| self.plan.is_in(self.plan.step(*id).scope, scope));
        steps.filter(can_run).all(|id| self.state.step(id).skipped_by.is_some())
    }

    /// Returns why the steps of a scope are skipped, or `None` if they are not.
    pub(super) fn skipped_by_when(&self, scope: ScopeId) -> Option<String> {
        let (_, branch) = self.plan.whens(scope).find(|(id, _)| self.state.scope(*id).runs == Some(false))?;
        Some(branch.reason(false))
    }

    /// Starts an attempt of a step whose turn has come, or skips the step. Does nothing if it must still wait.
    fn start_step(&mut self, id: StepId) {
        let step = self.plan.step(id);
        let record = self.state.step(id);
        // A step in backoff is only queued here if a user asked for it.
        if !record.state.may_start() || self.is_out_of_service(step.scope) {
            return;
        }
        if let Some(reason) = self.why_excluded(id) {
            return self.emit(Event::StepSkipped { step: id, reason });
        }

        if let Some(hold) = self.hold_of_attempt(id) {
            return self.park(Vertex::Step(id), hold);
        }

        match &self.plan.step(id).work {
            ExpectedWork::Unused(reason) | ExpectedWork::NotNeeded(reason) => {
                self.emit(Event::StepSkipped { step: id, reason: reason.clone() });
            }
            ExpectedWork::Runs | ExpectedWork::Change { .. } if self.can_defer(id) => {
                self.emit(Event::StepSkipped { step: id, reason: DEFERRED.to_string() });
            }
            ExpectedWork::Runs | ExpectedWork::Change { .. } if self.looks_at_no_change(id) => {
                self.emit(Event::StepSkipped {
                    step: id,
                    reason: "no earlier step changed anything".to_string(),
                });
            }
            // The state may have changed since the plan was made, so the step is probed again.
            ExpectedWork::Runs | ExpectedWork::Change { .. } | ExpectedWork::Done(_) => {
                self.start_attempt(id)
            }
        }
    }

    /// Returns why a step is skipped without a probe: because of a user, of a `when`, or of a point that does not occur.
    fn why_excluded(&self, id: StepId) -> Option<String> {
        if let Some(reason) = &self.state.step(id).skipped_by {
            return Some(reason.clone());
        }

        let step = self.plan.step(id);
        if let Some(reason) = self.skipped_by_when(step.scope) {
            return Some(reason);
        }
        if step.work.is_wanted() { self.why_no_point(step.scope) } else { None }
    }

    /// Opens as many lanes as the canaries and the batch size allow. A failed lane keeps its place, because
    /// its node is out of service.
    pub(super) fn open_lanes(&mut self, id: ScopeId) {
        let plan = self.plan.clone();
        let ScopeKind::Each(lanes) = &plan.scope(id).kind else { return };
        if self.is_out_of_service(id) || self.is_held_back(id) {
            return;
        }
        if self.gates_of(id).next().is_some() {
            return self.park(Vertex::Open(id), Hold::Hook);
        }
        if self.awaits_redo(Vertex::Open(id)) {
            return self.park(Vertex::Open(id), Hold::Redo);
        }

        // Lanes whose steps are all skipped open at once.
        let is_skipped = self.skipped_by_when(id).is_some();
        while self.is_going() {
            let record = *self.state.scope(id);
            if record.lanes_opened >= lanes.lanes.len() {
                return;
            }

            if is_skipped && let Some(lane) = self.first_waiting(id) {
                self.emit(Event::ScopeOpened { scope: lane });
                continue;
            }

            // The other lanes wait for the canaries, and for the soak after them.
            if record.awaits_canaries(lanes) || self.continue_soak(id, lanes) {
                return;
            }
            let are_canaries_done = record.missing_canaries(lanes) == 0;
            let end_of_soak = record.canaries_done.saturating_add(lanes.soak);
            if lanes.canary > 0 && are_canaries_done && self.now < end_of_soak {
                return self.run.timers.set(Timer::Soak(id), end_of_soak);
            }

            // The approval of an `each` comes after its canaries.
            if !self.has_place(id) {
                return;
            }
            if are_canaries_done && self.lacks_approval(Gate::Scope(id)) {
                return self.park(Vertex::Open(id), Hold::Approval(Gate::Scope(id)));
            }
            let Some(lane) = self.next_lane(id, lanes) else { return };
            if let Some(hold) = self.hold_of_scope(lane) {
                return self.park_lane(id, lanes, lane, hold);
            }
            self.emit(Event::ScopeOpened { scope: lane });
        }
    }

    /// Returns how many lanes of an `each` are open. This includes the failed ones.
    pub(super) fn kept_places(&self, each: ScopeId) -> usize {
        let record = self.state.scope(each);
        record.lanes_opened - record.lanes_closed
    }

    /// Returns whether an `each` can open another lane now.
    pub(super) fn has_place(&self, id: ScopeId) -> bool {
        let ScopeKind::Each(lanes) = &self.plan.scope(id).kind else { return false };
        let taken = self.kept_places(id).saturating_sub(self.failed_in_spare_places(id, lanes.lanes.iter()));
        taken < self.state.scope(id).batch_size(lanes)
    }

    /// Returns how many of these lanes have failed, and take no place in the batch of their `each`.
    pub(super) fn failed_in_spare_places<'l>(
        &self,
        each: ScopeId,
        lanes: impl Iterator<Item = &'l ScopeId>,
    ) -> usize {
        let is_failed = |lane: &&ScopeId| self.state.scope(**lane).failed && !self.state.scope(**lane).closed;
        lanes.filter(is_failed).take(self.plan.spare_places(each)).count()
    }

    /// Returns whether the scope lies in a failed lane.
    pub(super) fn is_out_of_service(&self, scope: ScopeId) -> bool {
        self.plan.around(scope).any(|id| self.state.scope(id).failed)
    }

    /// Returns why the run pauses when nothing else can start.
    pub(super) fn why_nothing_can_start(&self) -> String {
        let mut reasons = Vec::new();
        reasons.extend(self.unanswered_approvals());
        for id in self.plan.ids().filter(|id| self.run.abandoned.contains(id)) {
            reasons.push(format!("{}: waiting for {}", self.plan.step(id).text, self.state.step(id).reason));
        }
        reasons.extend(self.failed_lanes_message());

        if reasons.is_empty() {
            return "no remaining step can start".to_string();
        }
        reasons.join("; ")
    }

    /// Returns a message about the failed lanes, for a run that has nothing else to do.
    fn failed_lanes_message(&self) -> Option<String> {
        let failed: Vec<ScopeId> = self.plan.scope_ids().filter(|id| self.state.scope(*id).failed).collect();
        let full = self.full_batch(&failed);
        let lanes = full.as_ref().map_or(&failed, |(lanes, _)| lanes);
        let first = self.plan.scope(*lanes.first()?);

        let (who, keep) = match and_more(lanes.len(), 1) {
            None => (format!("`{}` failed", first.key), " and still counts"),
            Some(more) => (format!("`{}` {more} failed", first.key), " and still count"),
        };

        let Some((_, size)) = full else { return Some(format!("{who}, and no other step can start")) };
        let other = if matches!(first.kind, ScopeKind::Lane { is_node: true, .. }) { "node" } else { "lane" };
        Some(format!(
            "{who}{keep} against the batch size of {size}, so no other {other} can start; \
             fix the cause and run `kup resume`, or use a larger `batch` for workers in a new run"
        ))
    }

    /// Returns the lanes that have failed and take all places of a batch, and the size of the batch. Returns `None` if a
    /// larger batch would not let another lane start.
    fn full_batch(&self, failed: &[ScopeId]) -> Option<(Vec<ScopeId>, usize)> {
        // A lane also counts as failed if it contains an `each` with a failed lane.
        let contains_failed = |lane: &ScopeId| failed.iter().any(|id| self.plan.is_in(*id, *lane));
        let around = failed.iter().flat_map(|id| self.plan.around(*id));
        for each in around.filter_map(|lane| self.plan.each_of(lane)) {
            let Some(lanes) = self.plan.lanes(each) else { continue };
            let record = self.state.scope(each);
            if record.lanes_opened == lanes.lanes.len()
                || record.awaits_canaries(lanes)
                || self.is_out_of_service(each)
            {
                continue;
            }

            let full: Vec<ScopeId> = lanes.lanes.iter().copied().filter(contains_failed).collect();
            let size = record.batch_size(lanes) + self.plan.spare_places(each);
            if full.len() >= size {
                return Some((full, size));
            }
        }
        None
    }
}
