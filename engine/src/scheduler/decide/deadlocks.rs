//! Ends deadlocks between the drains of a run. A drain can wait for a pod that only a cordoned node can take, while the drain
//! of that node waits for the first one. The first of these drains continues. The run undoes the others, which uncordons
//! their nodes, and starts them again after the lane of the first one.
//!
//! A drain only gives way to one that comes earlier in the plan or cannot give way itself, so the run always makes progress.
//!
//! In a run that stops, a drain also fails early if it waits only for nodes that do not come back.

use std::collections::{BTreeMap, HashMap};

use petgraph::algo::tarjan_scc;
use petgraph::graph::DiGraph;

use super::hold::Hold;
use crate::event::Event;
use crate::law;
use crate::plan::{StepId, Undo, Vertex, service};
use crate::problem::Failure;
use crate::scheduler::{RunMode, Scheduler, StepState};

/// How long a drain must be blocked before it counts, in milliseconds. Another node may come back in this time.
const MIN_BLOCKED: u64 = 30_000;

/// The time between two searches, in milliseconds. Hundreds of drains can report at the same time.
const SEARCH_INTERVAL: u64 = 5_000;

/// The drains that wait for other nodes.
#[derive(Clone, Debug, Default)]
pub(super) struct DrainDeadlocks {
    /// The steps whose drain is blocked: since when, and by which cordoned nodes.
    pub(super) blocked: BTreeMap<StepId, (u64, Vec<String>)>,
    /// The earliest time of the next search.
    next_search: u64,
}

impl Scheduler {
    /// Handles the report that the drain of a node waits for other nodes, or does not wait for any.
    pub(super) fn drain_blocked(&mut self, node: &str, by: Vec<String>) {
        let Some(step) = self.draining_step(node) else { return };
        let deadlocks = &mut self.run.deadlocks;
        if by.is_empty() {
            deadlocks.blocked.remove(&step);
            return;
        }
        deadlocks.blocked.entry(step).or_insert((self.now, Vec::new())).1 = by;

        // A run that stops lets its drains finish, so they must not block each other either.
        let may_undo =
            matches!(self.state.mode, RunMode::Going | RunMode::Stopping) && self.run.interrupts <= 1;
        if may_undo && self.now >= deadlocks.next_search {
            deadlocks.next_search = self.now.saturating_add(SEARCH_INTERVAL);
            for steps in self.deadlocks() {
                self.end_deadlock(&steps);
            }
            if self.state.mode == RunMode::Stopping || self.run.finishing.is_some() {
                self.fail_hopeless_drains();
            }
        }
    }

    /// Fails and undoes the drains that wait only for nodes that stay out of service. They would otherwise use their whole timeout.
    fn fail_hopeless_drains(&mut self) {
        let mut hopeless = Vec::new();
        for (step, (since, by)) in &self.run.deadlocks.blocked {
            let is_lasting = self.now.saturating_sub(*since) >= MIN_BLOCKED;
            if is_lasting && !by.iter().any(|node| self.may_return_for(node, *step)) {
                hopeless.push(*step);
            }
        }

        for step in hopeless {
            let attempt = self.cancel(step);
            let reason = &self.state.step(step).reason;
            let failure =
                Failure::last("the run is stopping, and the drain cannot finish").waiting_for(reason);
            self.step_failed(step, attempt, failure);
            self.undo_failed_step(step);
        }
    }

    /// Returns whether a node can come back while the drain of a step waits for it. The node of another blocked drain comes back
    /// when that drain gives way or fails.
    fn may_return_for(&self, node: &str, step: StepId) -> bool {
        match self.draining_step(node) {
            Some(other) if self.run.deadlocks.blocked.contains_key(&other) => other > step,
            _ => self.lanes_to_finish().any(|lane| self.plan.node_of(lane) == Some(node)),
        }
    }

    /// Returns the step that drains a node now: a drain, or a step that repeats one.
    fn draining_step(&self, node: &str) -> Option<StepId> {
        let drains = self.drains.get(node)?;
        let repeats = self.run.drains.awaited.iter().filter(|(_, drain)| drains.contains(drain));
        let own = drains.iter().filter(|drain| law::is_repeatable(self.plan.step(**drain)));
        let mut steps = own.chain(repeats.map(|(step, _)| step)).copied();
        steps.find(|step| self.phase(*step, self.state.step(*step).attempt).is_some())
    }

    /// Returns the drain that a step performs or repeats.
    pub(super) fn drain_of(&self, step: StepId) -> StepId {
        self.run.drains.awaited.get(&step).copied().unwrap_or(step)
    }

    /// Returns the groups of steps that wait for each other.
    fn deadlocks(&self) -> Vec<Vec<StepId>> {
        let mut graph = DiGraph::<StepId, ()>::new();
        let mut vertices = Vec::new();
        let mut by_node = HashMap::new();
        // Each drain that has been blocked long enough is a vertex. `by` has the cordoned nodes that block it.
        for (step, (since, by)) in &self.run.deadlocks.blocked {
            if self.now.saturating_sub(*since) < MIN_BLOCKED {
                continue;
            }
            let vertex = graph.add_node(*step);
            vertices.push((vertex, by));
            if let Some(node) = service::kept_out(self.plan.step(self.drain_of(*step))) {
                by_node.insert(node, vertex);
            }
        }

        // An edge leads from a drain to each drain whose node it waits for.
        for (vertex, by) in vertices {
            for other in by.iter().filter_map(|node| by_node.get(node.as_str())) {
                graph.add_edge(vertex, *other, ());
            }
        }

        // In a strongly connected component, each drain waits for all others.
        let groups = tarjan_scc(&graph).into_iter().filter(|group| group.len() > 1);
        groups.map(|group| group.into_iter().map(|vertex| graph[vertex]).collect()).collect()
    }

    /// Lets one of the steps continue, and undoes the others.
    fn end_deadlock(&mut self, steps: &[StepId]) {
        // A repeated drain belongs to a step in the middle of the work on its node.
        let can_yield =
            |step: &StepId| self.drain_of(*step) == *step && self.plan.step(*step).undo == Undo::Itself;
        let (mut others, stays): (Vec<StepId>, Vec<StepId>) = steps.iter().copied().partition(can_yield);
        others.sort_unstable();
        let Some(first) = stays.iter().min().or(others.first()).copied() else { return };
        others.retain(|step| *step != first);
        if others.is_empty() {
            return;
        }

        for step in others {
            let attempt = self.cancel(step);
            self.emit(Event::DrainGaveWay { step, attempt, to: first });
            self.undo_step(step, true);
        }

        // The time in the deadlock does not count.
        self.run.deadlocks.blocked.remove(&first);
        self.set_timeout(first, self.plan.step(self.drain_of(first)).timeout);
    }

    /// Returns a drain that has given way and can start again.
    pub(super) fn next_after_deadlock(&mut self) -> Option<Vertex> {
        self.unpark_first(
            Hold::OtherDrain,
            |all, vertex| matches!(vertex, Vertex::Step(id) if all.gives_way(id)),
        )
    }

    /// Returns whether the step to which a drain has given way still has its turn. Its pods may have no other node, so the
    /// turn lasts until its lane ends.
    pub(super) fn gives_way(&self, step: StepId) -> bool {
        let Some(first) = self.state.step(step).gave_way_to else { return false };
        let scope = self.plan.step(first).scope;
        let own_scope = self.plan.step(step).scope;

        match self.plan.lane_of(scope) {
            Some(lane) if !self.plan.is_in(own_scope, lane) => {
                !self.state.scope(lane).closed && !self.is_out_of_service(scope)
            }
            _ => !matches!(self.state.step(first).state, StepState::Done | StepState::Skipped),
        }
    }
}
