//! An outage comes first. If applications are down because a node with a failure is cordoned, and this node works, the run
//! uncordons it before it pauses. A resumed run drains it again.

use dsl::program::{Effect, Kind};

use crate::claim::Name;
use crate::plan::{StepId, Undo, service};
use crate::scheduler::{Scheduler, StepState};

impl Scheduler {
    /// Returns the cordoned nodes whose drain has taken the pods of an application that has no ready pod now.
    pub fn needed_nodes(&self) -> Vec<&str> {
        let notes = &self.state.applications;
        let mut nodes = Vec::new();
        for (node, note) in &notes.nodes {
            let has_stopped_one = note.takes.keys().any(|workload| notes.down.contains(workload));
            if has_stopped_one && self.state.out_of_service.is_kept_out(node) {
                nodes.push(node.as_str());
            }
        }
        nodes
    }

    /// Starts to return such a node. Returns whether the run must wait for this.
    pub(super) fn return_needed_node(&mut self) -> bool {
        if self.state.goes_back() || self.state.aborted || self.run.interrupts > 0 {
            return false;
        }
        let mut drains = self.needed_nodes().into_iter().filter_map(|node| self.drains.get(node)).flatten();
        let Some(drain) = drains.find(|drain| self.can_return(**drain)).copied() else { return false };

        self.run.returned.insert(drain);
        let retry = false;
        self.undo_step(drain, retry);
        true
    }

    /// Returns whether a drain still holds, its lane has failed, and no change after it is half done.
    fn can_return(&self, drain: StepId) -> bool {
        let step = self.plan.step(drain);
        let Some(node) = service::kept_out(step) else { return false };
        let is_own_drain = self.state.step(drain).state == StepState::Done && step.undo == Undo::Itself;
        if !is_own_drain || self.run.returned.contains(&drain) || self.state.absent_nodes.contains(node) {
            return false;
        }

        let later: Vec<StepId> = self.plan.steps_beside(drain).filter(|id| *id > drain).collect();
        let has_ended_it =
            |id: &StepId| service::returned(self.plan.step(*id)) == Some(node) && self.state.step(*id).passed;
        later.iter().any(|id| self.state.step(*id).failed)
            && !later.iter().any(has_ended_it)
            && later.iter().all(|id| self.is_settled(*id, &later))
    }

    /// Returns whether a step leaves its node in a state that can run pods. `later` are all steps after the drain.
    fn is_settled(&self, id: StepId, later: &[StepId]) -> bool {
        let step = self.plan.step(id);
        let record = self.state.step(id);

        // A restart or a wait that has failed says nothing about a node that was restored since.
        if step.kind == Kind::Restart || step.effect == Effect::Reads {
            let is_restored = |other: &StepId| {
                let change = self.state.step(*other);
                *other < id && change.state == StepState::Undone && change.ended_at >= record.ended_at
            };
            return !record.failed || later.iter().any(is_restored);
        }
        if !self.has_changed(id) {
            return true;
        }

        // kup does not know what a command of the user has taken from the node. An installation needs its restart.
        let is_open_follower = |other: &StepId| {
            let follower = self.plan.step(*other);
            let follows = follower
                .follows
                .iter()
                .any(|claim| claim.name != Name::Changed && step.ensures.contains(claim));
            follows && follower.changes() && self.state.step(*other).state != StepState::Done
        };
        record.state == StepState::Done && !step.is_custom() && !later.iter().any(is_open_follower)
    }
}
