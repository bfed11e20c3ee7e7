//! Explains why a step has not started yet: because of earlier steps in the plan that are not done, or
//! because of other lanes that come first.

use std::collections::HashSet;

use dsl::wording::and_more;
use engine::plan::{Gate, Lanes, ScopeId, ScopeKind, StepId, Vertex};
use engine::scheduler::{Hold, RunMode, StepState};
use operations::wording::took;

use super::{CauseKind, WhyCause, shortened};
use crate::report::RunSnapshot;

/// The maximum number of causes to show for a step.
const SHOWN: usize = 5;

impl RunSnapshot<'_> {
    /// Explains why a waiting step has not started.
    pub(super) fn blocked_by(&self, id: StepId) -> Vec<WhyCause> {
        let around: Vec<ScopeId> = self.around(id).collect();
        if !self.alive || self.saved.state().mode != RunMode::Going {
            return vec![self.explain()];
        }

        let mut causes = self.gates(|gate| self.is_before(*gate, id));
        let scheduler = self.saved.scheduler();
        causes.extend(
            self.hooks(|open| around.iter().any(|id| scheduler.gates_of(*id).any(|gate| gate == open))),
        );
        if causes.is_empty() {
            causes.extend(self.held(id));
        }
        if causes.is_empty() {
            causes = self.before(id, &around);
        }
        shortened(causes, SHOWN)
    }

    /// Describes the hold of a step whose turn has come. Approvals, windows and hooks have their own causes.
    fn held(&self, id: StepId) -> Option<WhyCause> {
        let scheduler = self.saved.scheduler();
        let text = match scheduler.hold(id)? {
            Hold::Redo => "earlier steps must run again first",
            Hold::PreviousLane => "its node is prepared, but the previous node has not finished",
            Hold::OtherDrain => "it yielded to another drain, whose pods need its node",
            Hold::LateSteps => "a preparatory step must run first",
            Hold::Checks => "checks must run again first, because their results are stale",
            Hold::Hook | Hold::Approval(_) | Hold::ApprovalAround | Hold::Window(_) => return None,
        };
        let active = self.plan().ids().filter_map(|id| self.step(id)).take(SHOWN).collect();
        Some(WhyCause::new(
            CauseKind::Turn,
            format!("`{}` is waiting: {text}", self.plan().step(id).key),
            active,
        ))
    }

    /// Returns whether a step waits for an approval or a maintenance window.
    pub(super) fn is_before(&self, gate: Gate, id: StepId) -> bool {
        match gate {
            Gate::Step(step) => step == id,
            // The approval of an `each` applies to the lanes after its canary lanes, which have not started.
            Gate::Scope(scope) => self.around(id).any(|around| around == scope),
        }
    }

    /// Returns the scopes that contain a step.
    fn around(&self, id: StepId) -> impl Iterator<Item = ScopeId> {
        self.plan().around(self.plan().step(id).scope)
    }

    /// Finds the active and failed steps that must complete before a step, by a search backwards through the plan. `around` are the
    /// scopes that contain the step.
    fn before(&self, id: StepId, around: &[ScopeId]) -> Vec<WhyCause> {
        let mut found = Vec::new();
        let mut seen = HashSet::new();
        let mut stack = vec![Vertex::Step(id)];
        while let Some(vertex) = stack.pop() {
            for before in self.plan().before(vertex) {
                if self.is_complete(before) || !seen.insert(before) {
                    continue;
                }

                // The search ends at a lane that waits for its turn in an open `each`. If it is the step's own lane, the lanes
                // ahead of it are the cause. Other lanes are represented by their own steps.
                if let Vertex::Open(scope) = before
                    && let Some((each, lanes)) = self.lanes_of(scope)
                    && self.saved.state().scope(each).opened
                {
                    if around.contains(&scope) {
                        found.push(self.lanes_first(each, lanes));
                    }
                    continue;
                }

                // The search continues before a step that only waits itself.
                let causes = match before {
                    Vertex::Step(id) => {
                        self.held(id).map_or_else(|| self.active_or_failed(id), |held| vec![held])
                    }
                    Vertex::Open(_) | Vertex::Close(_) => Vec::new(),
                };
                if causes.is_empty() {
                    stack.push(before);
                } else {
                    found.extend(causes);
                }
            }
        }
        found
    }

    /// Describes an active or failed step. Returns nothing for a step that is itself waiting to start.
    fn active_or_failed(&self, id: StepId) -> Vec<WhyCause> {
        self.step(id).map_or_else(|| self.failures(|failed| failed == id), |cause| vec![cause])
    }

    /// Explains which lanes come before a lane that has not started.
    fn lanes_first(&self, each: ScopeId, lanes: &Lanes) -> WhyCause {
        let state = self.saved.state();
        let record = *state.scope(each);
        let mut open_lanes = lanes.lanes.clone();
        open_lanes.retain(|lane| state.scope(*lane).opened && !state.scope(*lane).closed);

        let names: Vec<&str> =
            open_lanes.iter().filter_map(|lane| self.lane_name(*lane)).take(SHOWN).collect();
        let more = and_more(open_lanes.len(), names.len()).map(|more| format!(" {more}")).unwrap_or_default();
        let names = format!("{}{more}", names.join(", "));

        let end_of_soak = record.canaries_done.saturating_add(lanes.soak);
        let text = if record.missing_canaries(lanes) > 0 {
            format!("the canaries must succeed first: {names}")
        } else if lanes.canary > 0 && open_lanes.is_empty() && self.now < end_of_soak {
            format!("the canary soak ends in {}", took(end_of_soak - self.now))
        } else {
            let batch = record.batch_size(lanes);
            format!("{batch} at a time, and these go first: {names}")
        };

        // The steps of the open lanes explain why these have not ended.
        let inside = self.plan().ids().filter(|id| self.around(*id).any(|scope| open_lanes.contains(&scope)));
        let causes = inside.flat_map(|id| self.active_or_failed(id)).take(SHOWN).collect();
        WhyCause::new(CauseKind::Turn, text, causes)
    }

    fn lanes_of(&self, scope: ScopeId) -> Option<(ScopeId, &Lanes)> {
        let each = self.plan().each_of(scope)?;
        Some((each, self.plan().lanes(each)?))
    }

    fn lane_name(&self, lane: ScopeId) -> Option<&str> {
        let ScopeKind::Lane { of, .. } = &self.plan().scope(lane).kind else { return None };
        Some(of)
    }

    fn is_complete(&self, vertex: Vertex) -> bool {
        let state = self.saved.state();
        match vertex {
            Vertex::Step(id) => matches!(state.step(id).state, StepState::Done | StepState::Skipped),
            Vertex::Open(scope) => state.scope(scope).opened,
            Vertex::Close(scope) => state.scope(scope).closed,
        }
    }
}
