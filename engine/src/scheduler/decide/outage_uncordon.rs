//! An outage comes first. If workloads are down because a node with a failure is cordoned, and pods work there, the run
//! returns it to service before it pauses. A resumed run drains it again.

use dsl::program::{Effect, VerbKind};

use crate::claim::ClaimName;
use crate::plan::{StepId, Undo, service};
use crate::scheduler::early_returns::EarlyReturn;
use crate::scheduler::{Scheduler, StepState};

impl Scheduler {
    /// Returns the cordoned nodes whose drain has taken the pods of a workload that has no ready pod now.
    pub fn needed_nodes(&self) -> Vec<&str> {
        let notes = &self.state.workloads;
        let mut nodes = Vec::new();
        for (node, note) in &notes.nodes {
            let mut evicted = note.takes.keys().chain(notes.evicted_earlier.get(node).into_iter().flatten());
            let has_stopped_one = evicted.any(|workload| notes.down.contains(workload));
            if has_stopped_one && self.state.out_of_service.is_kept_out(node) {
                nodes.push(node.as_str());
            }
        }
        nodes
    }

    /// Returns whether workloads need a node that has failed its test, and pods work there.
    pub(super) fn can_end_outage(&self, node: &str) -> bool {
        self.state.node_tests.pods_work.contains(node) && self.needed_nodes().contains(&node)
    }

    /// Returns the nodes that are back in service before the end of their lane.
    pub fn returned_nodes(&self) -> Vec<&str> {
        self.returned_drains().filter_map(|drain| service::kept_out(self.plan.step(drain))).collect()
    }

    fn returned_drains(&self) -> impl Iterator<Item = StepId> {
        let all = self.state.early_returns.iter();
        all.filter(|(_, state)| **state == EarlyReturn::InService).map(|(drain, _)| *drain)
    }

    /// Starts to return a needed node. Returns whether the run must wait for this.
    pub(super) fn return_needed_node(&mut self) -> bool {
        if self.state.aborted || self.run.interrupts > 0 {
            return false;
        }

        let retry = false;
        let attached = self.returned_drains().find_map(|drain| self.open_attachment(drain));
        if let Some(step) = attached {
            self.undo_step(step, retry);
            return true;
        }

        let mut drains = self.needed_nodes().into_iter().filter_map(|node| self.drains.get(node)).flatten();
        let Some(drain) = drains.find(|drain| self.can_return(**drain)).copied() else { return false };

        self.run.returned.insert(drain);
        self.undo_step(drain, retry);
        true
    }

    /// Returns the last attached step that still keeps the node of an undone drain out of service, such as out of a load balancer.
    fn open_attachment(&self, drain: StepId) -> Option<StepId> {
        let plan = &self.plan;
        let unfinished = self.unfinished_pairs();
        let is_open = |id: &StepId| {
            let mut befores = unfinished.iter().filter_map(|after| after.before);
            *id < drain
                && self.can_undo(*id)
                && befores.any(|before| plan.is_in(plan.step(*id).scope, before))
        };

        // After a failed undo, the earlier steps stay.
        plan.steps_beside(drain).rfind(is_open).filter(|id| self.state.step(*id).state == StepState::Done)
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
            && (self.lacks_only_test(node, &later) || later.iter().all(|id| self.is_settled(*id, &later)))
    }

    /// Returns whether all steps before the uncordon of a node have succeeded, except for a test in which pods worked.
    fn lacks_only_test(&self, node: &str, later: &[StepId]) -> bool {
        let mut steps = later.iter().take_while(|id| service::returned(self.plan.step(**id)) != Some(node));
        let is_complete = |id: &StepId| {
            let has_ended = matches!(self.state.step(*id).state, StepState::Done | StepState::Skipped);
            has_ended || self.plan.step(*id).tested_node() == Some(node)
        };
        self.state.node_tests.pods_work.contains(node) && steps.all(is_complete)
    }

    /// Returns whether a step leaves its node in a state that can run pods. `later` are all steps after the drain.
    fn is_settled(&self, id: StepId, later: &[StepId]) -> bool {
        let step = self.plan.step(id);
        let record = self.state.step(id);

        if step.tested_node().is_some_and(|node| self.state.node_tests.pods_work.contains(node)) {
            return true;
        }
        // A restart or a wait that has failed says nothing about a node that was restored since.
        if step.kind == VerbKind::Restart || step.effect == Effect::Reads {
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
                .any(|claim| claim.name != ClaimName::Changed && step.ensures.contains(claim));
            follows && follower.changes() && self.state.step(*other).state != StepState::Done
        };
        record.state == StepState::Done && !step.is_custom() && !later.iter().any(is_open_follower)
    }
}
