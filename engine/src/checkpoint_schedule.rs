//! Decides when a run compares the cluster with its baseline. A checkpoint is not a step: it ends the last wait after a change, or
//! else delays the next node. So every playbook has checkpoints, and its plan stays as it was written.
//!
//! A separate step would break users' `expect plan` tests.
//!
//! Known limits: a slow fault is found one checkpoint late. While API server versions differ, a dry run may reach an old one.

use std::collections::BTreeSet;

use dsl::law::Law;
use dsl::program::{Effect, VerbKind};

use crate::checkpoint::{CheckpointNotes, is_change, node_in_turn};
use crate::inventory::Inventory;
use crate::law::is_server;
use crate::plan::{Plan, ScopeId, StepId, service};

/// The steps of a plan that matter for its checkpoints.
#[derive(Clone, Debug, Default)]
pub struct CheckpointSchedule {
    /// The changes that can break the whole cluster: those of the control plane, manifests and charts.
    cluster_wide: BTreeSet<StepId>,
    /// The steps that can end with a checkpoint.
    waits: BTreeSet<StepId>,
    /// The one of them that follows the last change.
    last_wait: Option<StepId>,
}

impl CheckpointSchedule {
    /// Returns `None` if the run of a plan has no checkpoints.
    pub fn of(plan: &Plan, inventory: &Inventory) -> Option<CheckpointSchedule> {
        // A restore replaces all objects on purpose.
        let restores = plan.steps.iter().any(|step| step.kind == VerbKind::Restore);
        if !plan.workloads.checkpoints || restores || inventory.cluster.is_empty() {
            return None;
        }

        let cluster_wide = BTreeSet::from_iter(plan.ids().filter(|id| is_cluster_wide(plan, inventory, *id)));
        let moves_pods = plan.steps.iter().any(|step| step.drains() || step.upgraded_group().is_some());
        if cluster_wide.is_empty() && !moves_pods {
            return None;
        }

        let mut schedule = CheckpointSchedule { cluster_wide, ..CheckpointSchedule::default() };
        schedule.find_waits(plan);
        Some(schedule)
    }

    /// Finds the last wait before each change, unless it is in the middle of a node's turn.
    fn find_waits(&mut self, plan: &Plan) {
        let lane = |id: StepId| plan.outer_lane(plan.step(id).scope);

        let mut recent: Vec<StepId> = Vec::new();
        for id in plan.ids().filter(|id| plan.step(*id).work.is_wanted()) {
            let step = plan.step(id);
            if is_soak(plan, id) {
                self.waits.extend(recent.pop());
                recent.clear();
                self.waits.insert(id);
            } else if step.can_change() {
                recent.retain(|wait| lane(id).is_none() || lane(*wait) != lane(id));
                self.waits.extend(recent.pop());
                recent.clear();
            } else if is_wait(plan, id) {
                recent.push(id);
            }
        }
        self.waits.extend(recent.pop());

        let is_last = |wait: &StepId| {
            let mut later = plan.steps.iter().skip(wait.0 as usize);
            !later.any(|step| step.changes() && is_change(step))
        };
        self.last_wait = self.waits.last().copied().filter(is_last);
    }

    /// Returns whether the run must take its baseline before a step.
    pub fn needs_baseline(&self, plan: &Plan, notes: &CheckpointNotes, id: StepId) -> bool {
        !notes.has_begun && !notes.is_fresh && plan.step(id).changes() && is_change(plan.step(id))
    }

    /// Returns whether a checkpoint must pass before a step begins.
    pub fn is_due_before(&self, plan: &Plan, notes: &CheckpointNotes, id: StepId) -> bool {
        if !can_compare(notes) {
            return false;
        }
        if is_soak(plan, id) {
            return !notes.unchecked.is_empty();
        }
        let step = plan.step(id);
        // A change of the whole cluster can also close a rollback window.
        let follows_delay = notes.is_stale && is_change(step);
        let can_wait = follows_delay || step.changed_node().or(step.upgraded_group()).is_some();
        if !step.changes() || !can_wait {
            return false;
        }

        let node = node_in_turn(plan, id).or(step.upgraded_group());
        let follows_server =
            self.last_cluster_wide(notes).is_some_and(|last| node_in_turn(plan, last) != node);
        let follows_canary = notes.unchecked_canary.is_some() && notes.canary_lane(plan, id).is_none();
        // A change of the control plane may be the repair for the regression of an earlier run.
        let follows_run = notes.inherited && !self.cluster_wide.contains(&id);
        // A node whose turn has begun is completed first.
        let has_begun = notes.unchecked.last().is_some_and(|last| node_in_turn(plan, *last) == node);
        (follows_server || follows_canary || follows_run || follows_delay) && !has_begun
    }

    /// Returns whether a checkpoint must pass before a step ends.
    pub fn is_due_after(&self, plan: &Plan, notes: &CheckpointNotes, id: StepId) -> bool {
        if !self.waits.contains(&id) || !can_compare(notes) {
            return false;
        }
        is_soak(plan, id)
            || self.last_cluster_wide(notes).is_some()
            || notes.unchecked_canary.is_some()
            || (!notes.unchecked.is_empty() && self.ends_run(plan, notes, id))
    }

    /// Returns whether a checkpoint must pass after all steps have ended.
    pub fn is_due_at_end(&self, notes: &CheckpointNotes) -> bool {
        can_compare(notes) && !notes.unchecked.is_empty()
    }

    /// Returns the last unchecked change that can break the whole cluster.
    pub fn last_cluster_wide(&self, notes: &CheckpointNotes) -> Option<StepId> {
        self.cluster_wide.iter().rev().copied().find(|id| notes.unchecked.contains(id))
    }

    /// Returns whether a wait is the last one. If a run ends with an `each`, any of its last lanes can finish last.
    fn ends_run(&self, plan: &Plan, notes: &CheckpointNotes, id: StepId) -> bool {
        let Some(last) = self.last_wait else { return false };
        let Some(each) = each_around(plan, last) else { return id == last };
        let lanes = plan.lanes(each).map_or(0, |lanes| lanes.lanes.len());
        let are_all_open = notes.opened.get(&each).is_some_and(|opened| *opened >= lanes);
        id == last || (are_all_open && each_around(plan, id) == Some(each))
    }
}

/// While a node is out of service, its pods may have nowhere to run.
pub fn can_compare(notes: &CheckpointNotes) -> bool {
    notes.baseline.is_some() && notes.out_of_service.is_empty()
}

fn is_cluster_wide(plan: &Plan, inventory: &Inventory, id: StepId) -> bool {
    let step = plan.step(id);
    // A playbook that lifts this law may stop the whole control plane on purpose.
    if !is_change(step) || step.allows(Law::OneControlPlaneAtATime) {
        return false;
    }
    match node_in_turn(plan, id) {
        Some(node) => inventory.nodes.get(node).is_some_and(is_server),
        None => step.kind == VerbKind::Object || service::upgraded_server(step).is_some(),
    }
}

fn is_wait(plan: &Plan, id: StepId) -> bool {
    let step = plan.step(id);
    let reads_cluster = step.kind == VerbKind::Ordinary && step.node.is_none() && step.gives.is_none();
    let waits = reads_cluster || matches!(step.kind, VerbKind::Wait | VerbKind::Recovery);
    waits && step.effect == Effect::Reads && !step.preflight
}

/// A soak in each lane would make the cost grow with workloads times nodes.
fn is_soak(plan: &Plan, id: StepId) -> bool {
    plan.step(id).kind == VerbKind::Soak && each_around(plan, id).is_none()
}

/// Returns the outermost `each` over nodes that contains a step.
pub fn each_around(plan: &Plan, id: StepId) -> Option<ScopeId> {
    plan.each_of(plan.outer_lane(plan.step(id).scope)?)
}
