//! The plan of a rollback: a pure function from a plan and the progress of its run to a list of steps. The scheduler executes this
//! list, the laws judge it, and plans and prompts print it.
//!
//! The first round undoes every change. Each further round repeats the restarts of one `each` that later undos have outdated.
//!
//! The order, which only a failure or a broken control plane node changes:
//!
//! - Stages, lanes and steps are undone newest first. Each lane is drained again, undone, restarted, checked and uncordoned
//!   before the next. If an undo fails, no more nodes are drained, and the next rollback starts with the same node.
//! - A step under `when X.changed` is undone after X, unless its undo needs X, as `systemctl disable` does.
//! - A restart follows the undos of all changes that it applied. A lane with its own change and restart finishes before earlier
//!   installations and rollouts are undone, and then restarts again.
//!
//! These steps are repeated:
//!
//! - restart verbs, `reboot`, a node's `wait healthy`, and `wait rollout` after a restart
//! - a command, script or `wait until` that is its own `undo`
//! - a command with `allow no-undo` that only restarts or reloads, like `docker restart $(docker ps -q)` or `restart-app.sh`
//! - a lane's last `wait until` if it passed, unless it has `allow no-undo`, runs on a drained worker or looks for a new value or
//!   service; likewise a script that calls `wait` or `stop`, unless it calls `http_post`
//! - a wait outside the lanes of nodes, after a restart
//!
//! Hooks, and waits before a lane's first change, are not repeated, because the change may be what blocks them.
//!
//! Known limits: playbooks do not declare which commands are restarts, or which waits check health. The rollback therefore goes
//! by their effects, and omits and reports a step that it cannot classify. It handles one node at a time, because no canary has
//! tested the undos and only forward steps enforce pool limits.

pub(crate) mod commands;
mod omissions;
mod order;
mod replays;
mod waits;

use std::collections::{HashMap, HashSet};

use dsl::span::Span;

use self::commands::CommandSteps;
pub use self::omissions::Omission;
pub(crate) use self::order::is_needless_restart;
use self::order::twin_key;
pub(crate) use self::replays::Replays;
pub(super) use self::waits::follows_restart_outside_nodes;
use super::{Plan, ScopeId, StepId, StepPair, StepPairs, service};

/// One entry in the plan of a rollback.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RollbackStep {
    /// Repeats this drain of the run, as the first part of the next undo.
    Drain(StepId),
    /// Undoes a change.
    Undo(StepId),
    /// Runs a restart or a wait again.
    Repeat(StepId),
    /// Neither undoes nor repeats a step.
    Omit(StepId, Omission),
}

impl RollbackStep {
    /// Returns the step whose undo the journal records for this entry.
    pub fn executed(self) -> Option<StepId> {
        match self {
            RollbackStep::Undo(id) | RollbackStep::Repeat(id) => Some(id),
            RollbackStep::Drain(_) | RollbackStep::Omit(..) => None,
        }
    }
}

/// How far a run has come. The scheduler answers from the journal, and a plan assumes that all its work succeeds.
pub(crate) trait RunProgress {
    fn of_step(&self, id: StepId) -> StepProgress;
    /// Returns whether the run has stopped in the lane of a step, so that its node may be down.
    fn is_unfinished(&self, id: StepId) -> bool;
    /// Returns whether a node was excluded or removed.
    fn is_gone(&self, node: &str) -> bool;
    fn is_cordoned(&self, node: &str) -> bool;
    /// Returns the drain that the undo of a step needs.
    fn needed_drain(&self, id: StepId) -> Option<StepId>;
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StepProgress {
    /// Its position in the order in which the steps ended, from 1; 0 if it has not ended.
    pub(crate) place: u32,
    pub(crate) has_found_work: bool,
    pub(crate) has_passed: bool,
    pub(crate) has_failed: bool,
    pub(crate) is_undone: bool,
    /// Whether its undo needs a result that it has not given.
    pub(crate) lacks_result: bool,
    /// Whether the run has skipped it, or has chosen another branch.
    pub(crate) is_skipped: bool,
    /// Whether a user has skipped it in the rollback.
    pub(crate) is_waived: bool,
}

/// The facts about a plan that its rollbacks need. They are computed once.
#[derive(Clone, Debug, Default)]
pub(crate) struct RollbackAnalysis {
    pairs: StepPairs,
    commands: CommandSteps,
    /// The restarts and handlers, in order.
    all_restarts: Vec<StepId>,
    /// The same by their [`twin_key`].
    restarts: HashMap<String, Vec<StepId>>,
}

impl RollbackAnalysis {
    pub(crate) fn of(plan: &Plan) -> RollbackAnalysis {
        let mut restarts: HashMap<String, Vec<StepId>> = HashMap::new();
        let all_restarts = Vec::from_iter(plan.ids().filter(|id| !plan.step(*id).undo_after.is_empty()));
        for id in &all_restarts {
            restarts.entry(twin_key(plan, *id)).or_default().push(*id);
        }
        RollbackAnalysis {
            pairs: StepPairs::of(plan),
            commands: CommandSteps::of(plan),
            all_restarts,
            restarts,
        }
    }
}

/// The steps that a rollback covers.
#[derive(Default)]
pub(crate) struct StepsToUndo {
    /// The steps to undo.
    pub(crate) open: HashSet<StepId>,
    /// The steps that are undone already. They still decide the order, or a resumed rollback could start with another node while
    /// the last one is drained.
    pub(crate) done: Vec<StepId>,
}

/// Plans a rollback.
pub(crate) struct RollbackPlanner<'a> {
    pub(crate) plan: &'a Plan,
    pub(crate) analysis: &'a RollbackAnalysis,
    pub(crate) progress: &'a dyn RunProgress,
    /// The control plane nodes and the etcd hosts.
    pub(crate) servers: &'a HashSet<String>,
    /// The part that is rolled back alone: a stage, or the last lane of a node.
    pub(crate) part: Option<ScopeId>,
}

/// Caches why the waits of a playbook line are omitted on all nodes.
type OmittedWaits = HashMap<(Span, String), Option<Omission>>;

impl RollbackPlanner<'_> {
    /// Returns the rest of the rollback, provided that each step succeeds. The omitted steps come last.
    pub(crate) fn steps(&self, undos: &StepsToUndo, mut replays: Replays) -> Vec<RollbackStep> {
        let mut steps = self.first_round(undos, &mut replays);
        let mut repeated = HashSet::new();
        while let Some(round) = self.next_round(&mut replays, &mut repeated) {
            steps.extend(round);
        }

        let (executed, mut omitted): (Vec<_>, Vec<_>) =
            steps.into_iter().partition(|step| step.executed().is_some());
        omitted.extend(self.omitted_commands(undos));
        omitted.extend(self.omitted_waits(undos));
        [self.with_drains(executed), omitted].concat()
    }

    /// Returns the round that undoes the changes, and adds it to `replays`.
    pub(crate) fn first_round(&self, undos: &StepsToUndo, replays: &mut Replays) -> Vec<RollbackStep> {
        let mut ids = self.in_order(undos.open.iter().chain(&undos.done).copied().collect());
        ids.retain(|id| undos.open.contains(id));
        self.with_waits(&ids, replays)
    }

    /// Returns the round after `replays`, if there is one. No restart is `repeated` twice.
    pub(crate) fn next_round(
        &self,
        replays: &mut Replays,
        repeated: &mut HashSet<StepId>,
    ) -> Option<Vec<RollbackStep>> {
        if self.part.is_some_and(|part| self.plan.node_of(part).is_some()) {
            return None;
        }
        let mut ids = self.in_order(self.outdated_restarts(replays, repeated));
        self.put_drained_node_first(&mut ids, replays);
        Some(self.with_waits(&ids, replays)).filter(|round| !round.is_empty())
    }

    /// Adds a drain before each undo that needs one while its node is in service.
    fn with_drains(&self, undos: Vec<RollbackStep>) -> Vec<RollbackStep> {
        let plan = self.plan;
        let mut cordoned: HashMap<&str, bool> = HashMap::new();
        let mut steps = Vec::new();
        for undo in undos {
            let Some(id) = undo.executed() else { continue };
            if let Some(drain) = self.progress.needed_drain(id)
                && let Some(node) = service::kept_out(plan.step(drain))
                && !cordoned.insert(node, true).unwrap_or_else(|| self.progress.is_cordoned(node))
            {
                steps.push(RollbackStep::Drain(drain));
            }
            steps.push(undo);

            let step = plan.step(id);
            cordoned.extend(step.undo.steps().iter().filter_map(|undo| Some((undo.drained_node()?, true))));
            cordoned.extend(service::kept_out(step).map(|node| (node, false)));
        }
        steps
    }

    fn covers(&self, id: StepId) -> bool {
        let plan = self.plan;
        self.part.is_none_or(|part| match plan.node_of(part) {
            Some(node) => plan.node_of(plan.lane_or_stage(id)) == Some(node),
            None => plan.is_in(plan.step(id).scope, part),
        })
    }

    /// Returns the steps that the rollback covers, in order.
    fn covered(&self) -> impl Iterator<Item = StepId> {
        let stage = self.part.filter(|part| self.plan.node_of(*part).is_none());
        self.plan.steps_in(stage.unwrap_or_default()).filter(|id| self.covers(*id))
    }

    fn pairs_around(&self, id: StepId) -> Vec<StepPair> {
        self.analysis.pairs.around(self.plan, id)
    }
}
