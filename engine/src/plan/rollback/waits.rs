//! A rollback repeats the health waits that followed the user's changes, before it goes to the next node. The journal records a
//! repeated wait as the undo of that wait, so a retry never repeats the undo before it.

use dsl::law::Law;
use dsl::program::{ArgumentRole, VerbKind, VerbProperty};

use super::{Omission, OmittedWaits, Replays, RollbackPlanner, RollbackStep};
use crate::plan::{Plan, ScriptGate, Step, StepId};

impl RollbackPlanner<'_> {
    /// Puts the waits between some undos, and adds all of them to `replays`.
    pub(super) fn with_waits(&self, mut undos: &[StepId], replays: &mut Replays) -> Vec<RollbackStep> {
        let plan = self.plan;
        let mut lines = OmittedWaits::new();
        let mut steps = Vec::new();
        loop {
            while let Some(wait) = self.next_wait(undos, replays) {
                let Some(omission) = self.omission(wait, replays.waits[&wait].as_deref(), &mut lines) else {
                    steps.push(RollbackStep::Repeat(wait));
                    replays.undone(plan, wait);
                    continue;
                };
                replays.waits.remove(&wait);
                if omission != Omission::Skipped {
                    steps.push(RollbackStep::Omit(wait, omission));
                }
            }

            let Some((&id, rest)) = undos.split_first() else { return steps };
            steps.push(if plan.repeats_in_rollback(id) {
                RollbackStep::Repeat(id)
            } else {
                RollbackStep::Undo(id)
            });
            replays.undone(plan, id);
            undos = rest;
        }
    }

    /// Returns a wait whose turn comes before the `next` undos.
    fn next_wait(&self, next: &[StepId], replays: &Replays) -> Option<StepId> {
        for (wait, node) in &replays.waits {
            let node = node.as_deref();
            if self.covers(*wait)
                && !self.has_undos_before(*wait, node, next)
                && !self.needs_later_undo(*wait, node, next)
            {
                return Some(*wait);
            }
        }
        None
    }

    /// Returns whether the next undos still change the subject of a wait.
    fn has_undos_before(&self, wait: StepId, node: Option<&str>, next: &[StepId]) -> bool {
        let plan = self.plan;
        let pairs = self.pairs_around(wait);
        let ends_pair = |id: StepId| pairs.iter().any(|pair| pair.start == id);
        let next = next.iter().copied();

        if node.is_none() || follows_restart_outside_nodes(plan, wait) {
            let mut in_unit =
                next.take_while(|id| plan.is_in(plan.step(*id).scope, plan.rollback_unit(wait)));
            return in_unit.any(|id| id < wait && !ends_pair(id));
        }
        for id in next.take_while(|id| plan.owner(*id).is_none_or(|owner| Some(owner) == node)) {
            // The node is about to leave service for an earlier stage.
            if plan.brings_back(id) && plan.lane_or_stage(id) != plan.lane_or_stage(wait) {
                return self.progress.is_unfinished(wait);
            }
            if plan.owner(id).is_some() && !ends_pair(id) {
                return true;
            }
        }
        false
    }

    /// Returns whether a later undo may remove the cause of a failed wait. Of several servers, each must be healthy before the next.
    fn needs_later_undo(&self, wait: StepId, node: Option<&str>, next: &[StepId]) -> bool {
        let plan = self.plan;
        if !self.progress.of_step(wait).has_failed || (self.is_server(node) && self.servers.len() > 1) {
            return false;
        }
        next.iter().copied().any(|id| {
            plan.needs_replay(id)
                && plan.lane_or_stage(id) != plan.lane_or_stage(wait)
                && (plan.owner(id).is_none_or(|owner| Some(owner) == node) || self.progress.is_unfinished(id))
        })
    }

    fn is_server(&self, node: Option<&str>) -> bool {
        node.is_some_and(|node| self.servers.contains(node))
    }

    /// Returns whether the rollback repeats a wait after an undo on a node.
    pub(crate) fn repeats_wait(&self, wait: StepId, node: Option<&str>) -> bool {
        self.omission(wait, node, &mut OmittedWaits::new()).is_none()
    }

    fn omission(&self, wait: StepId, node: Option<&str>, lines: &mut OmittedWaits) -> Option<Omission> {
        let plan = self.plan;
        let step = plan.step(wait);
        if self.progress.of_step(wait).is_skipped || node.is_some_and(|node| self.progress.is_gone(node)) {
            return Some(Omission::Skipped);
        }

        let is_requested = plan.repeated_waits.contains(&wait);
        // kup's own waits may cover workers that are not rolled back yet.
        let is_about_restart =
            node.is_none() && (is_users_check(step) || step.has(VerbProperty::AwaitsRollout));
        if plan.owner(wait).is_none() && !self.is_server(node) && !is_about_restart && !is_requested {
            return Some(Omission::ChecksCluster);
        }
        if step.is_health_wait() {
            return None;
        }

        let of_line =
            *lines.entry((step.span, step.action.clone())).or_insert_with(|| self.omission_of_line(wait));
        if is_requested {
            return of_line.filter(|omission| *omission == Omission::Skipped);
        }
        if of_line.is_some() || step.kind == VerbKind::Wait {
            return of_line;
        }
        self.omission_of_command(wait, node)
    }

    /// A wait must have passed somewhere. A user who skips it in the rollback does so for all nodes.
    fn omission_of_line(&self, wait: StepId) -> Option<Omission> {
        let plan = self.plan;
        let step = plan.step(wait);
        let mut omission = Some(Omission::NeverPassed);
        for id in
            plan.ids().filter(|id| plan.step(*id).span == step.span && plan.step(*id).action == step.action)
        {
            let same = self.progress.of_step(id);
            if same.is_waived {
                return Some(Omission::Skipped);
            }
            if same.has_passed {
                omission = None;
            }
        }
        omission
    }

    /// Returns why a wait with the user's command or script may be unable to pass after the undo.
    fn omission_of_command(&self, wait: StepId, node: Option<&str>) -> Option<Omission> {
        let plan = self.plan;
        let step = plan.step(wait);
        let own: Vec<StepId> = plan.steps_in_unit(wait).filter(|id| plan.owner(*id) == node).collect();
        let (earlier, later): (Vec<StepId>, Vec<StepId>) =
            own.iter().copied().filter(|id| plan.step(*id).can_change()).partition(|id| *id < wait);

        // The `allow` of a whole block is meant for its changes.
        let mut allows = step.allow.iter().filter(|(law, _)| law == Law::UndoOrSaySo.name());
        if allows.any(|allow| !earlier.iter().chain(&later).any(|id| plan.step(*id).allow.contains(allow))) {
            return Some(Omission::Allowed);
        }

        // A wait between a stop and a start, for example, expects a state that does not last.
        let is_temporary = self.pairs_around(wait).iter().any(|pair| Some(&pair.start) == earlier.last());
        let has_later_wait = later.first().is_some_and(|change| {
            node.is_some() && own.iter().any(|id| id > change && is_users_check(plan.step(*id)))
        });
        let polls = step.arg(ArgumentRole::Interval).is_some() || step.script_gate.is_some();
        if is_temporary || has_later_wait || (!polls && !self.is_server(node)) {
            return Some(Omission::ChecksRun);
        }

        if step.script_gate == Some(ScriptGate::Posts) {
            return Some(Omission::MayNotify);
        }

        // On a drained worker, the node test shows its health.
        let is_doubtful_on_worker = plan.drain_around(wait).is_some() || self.ends_with_new_service(&earlier);
        let is_doubtful = !step.later.is_empty()
            || self.analysis.commands.expect_change.contains(&wait)
            || (is_doubtful_on_worker && !self.is_server(node));
        is_doubtful.then_some(if polls { Omission::MayExpectChange } else { Omission::ChecksRun })
    }

    /// Returns whether the last of some changes sets up or restarts something that their undos remove.
    fn ends_with_new_service(&self, changes: &[StepId]) -> bool {
        let plan = self.plan;
        let mut changes = changes.to_vec();
        changes.retain(|id| self.progress.of_step(*id).has_found_work && plan.needs_replay(*id));
        let Some(last) = changes.last() else { return false };
        if self.analysis.commands.install.contains(last) {
            return true;
        }

        // A service that the lane has stopped and started again is not new.
        let Some(service) = plan.step(*last).text_arg(ArgumentRole::Service) else {
            return plan.step(*last).kind == VerbKind::Setup;
        };
        let mut setups =
            changes.iter().map(|id| plan.step(*id)).filter(|change| change.kind == VerbKind::Setup);
        let first = setups.find(|setup| setup.args.values().any(|value| value.to_string().contains(service)));
        first.is_some_and(|setup| !setup.stops_service())
    }

    /// Returns whether an undo changes a static pod, and no wait will notice its restart. The old process still answers for a
    /// while, so the laws would let the next server begin.
    pub(crate) fn must_settle(&self, id: StepId) -> bool {
        let plan = self.plan;
        let node = plan.owner(id);
        if !self.is_server(node) || self.servers.len() < 2 || !plan.needs_replay(id) {
            return false;
        }

        let later: Vec<StepId> = plan.steps_beside(id).filter(|other| *other > id).collect();
        let may_restart = self.analysis.commands.change_manifest.contains(&id)
            || later.iter().any(|other| plan.step(*other).kind == VerbKind::Soak);
        may_restart && !later.iter().any(|wait| plan.step(*wait).is_wait() && self.repeats_wait(*wait, node))
    }
}

pub(super) fn is_users_check(step: &Step) -> bool {
    step.kind == VerbKind::Query || step.script_gate.is_some()
}

/// Returns whether a wait follows a restart outside the lanes of nodes, such as that of a namespace's pods.
pub(in crate::plan) fn follows_restart_outside_nodes(plan: &Plan, wait: StepId) -> bool {
    if plan.outer_lane(plan.step(wait).scope).is_some() {
        return false;
    }
    let last = plan.steps_in_unit(wait).rfind(|id| *id < wait && plan.step(*id).can_change());
    last.is_some_and(|id| {
        !plan.step(id).undo_after.is_empty() && plan.rollback_unit(id) == plan.rollback_unit(wait)
    })
}
