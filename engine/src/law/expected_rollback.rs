//! The rollback that a plan expects: that of a run whose work has succeeded up to its point of no return.

use std::cell::LazyCell;
use std::collections::{HashMap, HashSet};

use petgraph::algo::toposort;

use super::{server_names, undo_needs_drained};
use crate::inventory::Inventory;
use crate::plan::rollback::{
    Replays, RollbackAnalysis, RollbackPlanner, RollbackStep, RunProgress, StepProgress, StepsToUndo,
    is_needless_restart,
};
use crate::plan::{ExpectedWork, Plan, ScopeId, ScopeKind, StepId, Undo, Vertex, service};

/// Returns the rollback of the whole run.
pub fn expected_rollback(plan: &Plan, inventory: &Inventory) -> Vec<RollbackStep> {
    rollback_after(plan, &RollbackAnalysis::of(plan), inventory, &undoable(plan), None)
}

/// Returns the rollback of each stage that has its own.
pub fn expected_stage_rollbacks(plan: &Plan, inventory: &Inventory) -> Vec<(ScopeId, Vec<RollbackStep>)> {
    let analysis = LazyCell::new(|| RollbackAnalysis::of(plan));
    let rollback =
        |stage| (stage, rollback_after(plan, &analysis, inventory, &undoable_in(plan, stage), Some(stage)));
    stages_with_rollback(plan).map(rollback).collect()
}

pub(super) fn stages_with_rollback(plan: &Plan) -> impl Iterator<Item = ScopeId> {
    plan.stage_handlers.iter().filter_map(|(stage, _)| plan.stage_with_rollback(*stage))
}

/// Returns the changes that the rollback of a stage can undo, whatever the earlier stages have done.
pub(super) fn undoable_in(plan: &Plan, stage: ScopeId) -> Vec<StepId> {
    let changes = plan.steps_in(stage).filter(|id| plan.step(*id).changes()).collect();
    until_no_return(plan, stage, changes, &mut HashSet::new())
}

/// Returns the rollback of one worker past the point of no return. It is empty unless a worker's whole lane can be undone there.
pub fn expected_worker_rollback(plan: &Plan, inventory: &Inventory) -> Vec<RollbackStep> {
    let is_final = |id: &StepId| plan.step(*id).changes() && matches!(plan.step(*id).undo, Undo::OneWay(_));
    let Some(end) = plan.ids().find(is_final) else { return Vec::new() };

    let servers = server_names(inventory);
    for id in
        plan.ids().filter(|id| *id > end && plan.step(*id).changes() && plan.step(*id).undo != Undo::Nothing)
    {
        let lane = plan.lane_or_stage(id);
        if plan.node_of(lane).is_none_or(|node| servers.contains(node)) {
            continue;
        }
        let changes: Vec<StepId> = plan.steps_beside(id).filter(|id| plan.step(*id).changes()).collect();
        if !changes.iter().any(is_final) {
            return rollback_after(plan, &RollbackAnalysis::of(plan), inventory, &changes, Some(lane));
        }
    }
    Vec::new()
}

/// Returns the changes of a run in the order of its rollback. One that the rollback passes over comes before its predecessor's undo.
pub(super) fn in_rollback_order(
    plan: &Plan,
    analysis: &RollbackAnalysis,
    inventory: &Inventory,
    changes: &[StepId],
) -> Vec<StepId> {
    let steps = rollback_after(plan, analysis, inventory, changes, None).into_iter();
    let undos: Vec<StepId> =
        steps.filter_map(RollbackStep::executed).filter(|id| plan.step(*id).can_change()).collect();
    let is_undone: HashSet<StepId> = undos.iter().copied().collect();

    let mut passed = Vec::new();
    let mut passed_before = HashMap::new();
    for id in changes.iter().rev().copied() {
        if !is_undone.contains(&id) {
            passed.push(id);
        } else if plan.step(id).undo_after.is_empty() {
            passed_before.insert(id, std::mem::take(&mut passed));
        }
    }

    let mut order = Vec::new();
    for id in undos {
        order.extend(passed_before.remove(&id).unwrap_or_default());
        order.push(id);
    }
    order.extend(passed);
    order
}

fn rollback_after(
    plan: &Plan,
    analysis: &RollbackAnalysis,
    inventory: &Inventory,
    changes: &[StepId],
    part: Option<ScopeId>,
) -> Vec<RollbackStep> {
    let mut run =
        ExpectedRun { plan, places: changes.iter().copied().zip(1..).collect(), cordoned: HashSet::new() };
    let mut undos = StepsToUndo::default();
    for id in changes.iter().copied() {
        let step = plan.step(id);
        run.cordoned.extend(service::kept_out(step));
        if let Some(node) = service::returned(step) {
            run.cordoned.remove(node);
        }

        let is_needless =
            is_needless_restart(plan, id, run.places[&id], |other| run.places.get(&other).copied());
        if step.undo != Undo::Nothing && !is_needless {
            undos.open.insert(id);
        }
    }

    let servers = server_names(inventory);
    RollbackPlanner { plan, analysis, progress: &run, servers: &servers, part }
        .steps(&undos, Replays::default())
}

struct ExpectedRun<'p> {
    plan: &'p Plan,
    /// The position of each change in the run, from 1.
    places: HashMap<StepId, u32>,
    cordoned: HashSet<&'p str>,
}

impl RunProgress for ExpectedRun<'_> {
    fn of_step(&self, id: StepId) -> StepProgress {
        let step = self.plan.step(id);
        let is_ruled_out = self.plan.whens(step.scope).any(|(_, branch)| branch.known() == Some(false));
        StepProgress {
            place: self.places.get(&id).copied().unwrap_or(0),
            has_found_work: self.places.contains_key(&id),
            has_passed: true,
            is_skipped: is_ruled_out
                || matches!(step.work, ExpectedWork::NotNeeded(_) | ExpectedWork::Unused(_)),
            ..StepProgress::default()
        }
    }

    fn is_unfinished(&self, _: StepId) -> bool {
        false
    }

    fn is_gone(&self, _: &str) -> bool {
        false
    }

    fn is_cordoned(&self, node: &str) -> bool {
        self.cordoned.contains(node)
    }

    fn needed_drain(&self, id: StepId) -> Option<StepId> {
        undo_needs_drained(self.plan.step(id))?;
        self.plan.drain_around(id)
    }
}

/// Returns the changes that a rollback can undo, in an order in which they run. It cannot start after a change without an undo.
pub(super) fn undoable(plan: &Plan) -> Vec<StepId> {
    let mut changes_by_stage: HashMap<ScopeId, Vec<StepId>> = HashMap::new();
    for id in plan.ids().filter(|id| plan.step(*id).changes()) {
        changes_by_stage
            .entry(plan.stage_of(plan.step(id).scope).unwrap_or(ScopeId(0)))
            .or_default()
            .push(id);
    }

    // The stages and `when` branches in which the way back has ended.
    let mut closed = HashSet::new();
    let mut undoable = Vec::new();
    // Visit the stages in an order in which they can run.
    for vertex in toposort(&plan.graph, None).unwrap_or_default() {
        let Vertex::Open(stage) = plan.graph[vertex] else { continue };
        if !matches!(plan.scope(stage).kind, ScopeKind::Stage(_)) {
            continue;
        }
        if plan.waits_for(stage).any(|earlier| closed.contains(&earlier)) {
            closed.insert(stage);
        }

        let changes = changes_by_stage.remove(&stage).unwrap_or_default();
        undoable.extend(until_no_return(plan, stage, changes, &mut closed));
    }
    undoable
}

/// Returns the changes of a stage up to the first one without an undo. Adds the scopes in which that one ends the way back.
fn until_no_return(
    plan: &Plan,
    stage: ScopeId,
    changes: Vec<StepId>,
    closed: &mut HashSet<ScopeId>,
) -> Vec<StepId> {
    let mut undoable = Vec::new();
    for id in changes {
        let step = plan.step(id);
        if plan.around(step.scope).any(|scope| closed.contains(&scope)) {
            continue;
        }
        if !matches!(step.undo, Undo::OneWay(_)) {
            undoable.push(id);
            continue;
        }

        // A change without an undo ends the way back only where it is certain to run.
        let undecided = plan.whens(step.scope).find(|(_, branch)| branch.known().is_none());
        if let Some((branch, _)) = undecided {
            closed.insert(branch);
        } else if !step.maybe {
            closed.insert(stage);
        }
    }
    undoable
}
