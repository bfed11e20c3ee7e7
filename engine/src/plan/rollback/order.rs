//! Orders the undos of a rollback: newest first, lane by lane. A restart or a handler comes after the undos of the changes that it
//! applies. Where that would reorder undos that may depend on each other, a later round repeats it.

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::{BTreeSet, HashSet};

use dsl::program::{ArgumentRole, VerbKind};
use dsl::value::Value;
use fixedbitset::FixedBitSet;
use rustc_hash::{FxHashMap, FxHashSet};

use super::{Replays, RollbackPlanner};
use crate::claim::ClaimName;
use crate::plan::undo::is_plain_change;
use crate::plan::{Plan, ScopeId, Step, StepId, Undo, service};

/// Consecutive undos for one lane, or for the steps of a stage between its lanes.
type LaneVisit = Vec<StepId>;

/// A restart, and the steps that decide its place.
struct Restart {
    id: StepId,
    /// The changes and the earlier restarts that come first.
    follows: FxHashSet<StepId>,
    /// The steps whose undo must come later, such as the drain.
    inside: HashSet<StepId>,
    /// Whether it is a handler whose undo may need other changes of its lane, such as a package. Its triggers then move instead.
    stays: bool,
}

impl RollbackPlanner<'_> {
    /// Sorts undos.
    pub(super) fn in_order(&self, ids: BTreeSet<StepId>) -> Vec<StepId> {
        let mut steps = Vec::new();
        for id in ids.into_iter().filter(|id| !self.plan.step(*id).is_wait()) {
            // A step that never ended counts as the newest.
            let place = self.progress.of_step(id).place;
            steps.push((id, if place == 0 { u32::MAX } else { place }));
        }
        let mut undos = self.place_restarts(&newest_first(self.plan, steps));

        // Restarts keep the order of the run, but a handler may build on the previous one.
        let plan = self.plan;
        let are_handlers = |a: &StepId, b: &StepId| {
            plan.handlers.contains(a)
                && plan.handlers.contains(b)
                && plan.step(*a).scope == plan.step(*b).scope
        };
        for handlers in undos.chunk_by_mut(are_handlers) {
            handlers.sort_by_key(|id| Reverse(*id));
        }
        undos
    }

    /// Moves the restarts in a list of undos after the undos that they apply.
    fn place_restarts(&self, undos: &[StepId]) -> Vec<StepId> {
        let plan = self.plan;
        let by_lane = undos.chunk_by(|a, b| plan.rollback_unit(*a) == plan.rollback_unit(*b));
        let mut visits: Vec<LaneVisit> = by_lane.map(<[StepId]>::to_vec).collect();
        for visit in &mut visits {
            restore_before_starts(plan, &self.analysis.commands.stop, visit);
        }
        let mut visit_of = vec![None; plan.steps.len()];
        locate(&mut visit_of, &visits, 0);

        let mut restarts: Vec<StepId> = undos.iter().copied().filter(|id| is_restart(plan, *id)).collect();
        restarts.sort_unstable();
        let mut placed: FxHashMap<StepId, FixedBitSet> = FxHashMap::default();
        for (number, id) in restarts.iter().copied().enumerate() {
            let restart = self.restart(id, &restarts, &placed);
            for change in &plan.step(id).undo_after {
                placed.entry(*change).or_default().grow_and_insert(number);
            }

            let Some(first) = visit_of[id.0 as usize] else { continue };
            let last = restart.follows.iter().filter_map(|id| visit_of[id.0 as usize]).max();
            let mut own = first;
            if let Some(last) = last.filter(|last| *last > first) {
                if self.can_postpone(&restart, &visits[first..=last]) {
                    visits[first..=last].rotate_left(1);
                    own = last;
                } else {
                    self.bring_forward(&restart, &mut visits[first..=last]);
                }
                locate(&mut visit_of, &visits[..=last], first);
            }
            place_in_visit(plan, &restart, &mut visits[own]);
        }
        visits.concat()
    }

    /// Describes one of the `restarts` of a rollback. `placed` has the positions of the earlier ones by the changes that they apply.
    fn restart(&self, id: StepId, restarts: &[StepId], placed: &FxHashMap<StepId, FixedBitSet>) -> Restart {
        let plan = self.plan;
        // An equal restart takes care of the changes before it.
        let twin =
            self.twins(id).into_iter().rfind(|other| *other < id && restarts.binary_search(other).is_ok());
        let mut changes = plan.step(id).undo_after.clone();
        changes.retain(|change| Some(*change) > twin);

        // A lane with its own change may still use what an earlier command or chart has installed. A broken node cannot wait.
        let is_own = |change: &StepId| plan.is_in(plan.step(*change).scope, plan.rollback_unit(id));
        let is_urgent = plan.outer_lane(plan.step(id).scope).is_some() && self.progress.is_unfinished(id);
        let has_own_change =
            changes.iter().any(|change| is_own(change) && self.progress.of_step(*change).has_found_work);
        if has_own_change && !is_urgent && plan.repeats_in_rollback(id) {
            changes.retain(|change| is_own(change) || !may_install(plan, *change));
        }

        let mut sharing = FixedBitSet::new();
        changes.iter().filter_map(|change| placed.get(change)).for_each(|others| sharing.union_with(others));
        let may_be_needed = |other: StepId| {
            other < id && !changes.contains(&other) && is_plain_change(plan, &self.analysis.pairs, other)
        };
        let stays = plan.handlers.contains(&id)
            && plan.steps_in_unit(id).any(may_be_needed)
            && changes.iter().all(|change| can_move(plan, *change, id));
        let earlier = sharing.ones().map(|number| restarts[number]);
        let follows = earlier.filter(|other| !stays && plan.is_before(*other, id)).chain(changes).collect();

        let inside = self.pairs_around(id).iter().map(|pair| pair.start).collect();
        Restart { id, follows, inside, stays }
    }

    /// Returns the restarts that do the same as this one, including itself.
    fn twins(&self, id: StepId) -> Vec<StepId> {
        let plan = self.plan;
        if plan.handlers.contains(&id) {
            return vec![id];
        }
        let step = plan.step(id);
        let all = self.analysis.restarts.get(&twin_key(plan, id)).into_iter().flatten();
        all.copied()
            .filter(|other| plan.step(*other).node == step.node && plan.step(*other).undo == step.undo)
            .collect()
    }

    /// Returns whether the first of these visits can come last: it only restarts, and no node waits for it.
    fn can_postpone(&self, restart: &Restart, visits: &[LaneVisit]) -> bool {
        let plan = self.plan;
        let pairs = self.pairs_around(restart.id);
        let is_paired = |id: StepId| pairs.iter().any(|pair| pair.start == id || pair.end == id);

        !self.progress.is_unfinished(restart.id)
            && visits[0].iter().all(|id| is_restart(plan, *id) || is_paired(*id))
            && !visits[1..].iter().flatten().any(|id| restart.inside.contains(id))
    }

    /// Moves the undos that a restart follows into the first of these visits, as far as this is safe.
    fn bring_forward(&self, restart: &Restart, visits: &mut [LaneVisit]) {
        let plan = self.plan;
        let node = plan.owner(restart.id);
        let is_urgent = self.progress.is_unfinished(restart.id);
        let takes_whole_lanes = is_urgent
            && plan.outer_lane(plan.step(restart.id).scope).is_some()
            && !visits[0].iter().any(|id| restart.inside.contains(id));

        let mut moved = Vec::new();
        let mut overtaken = BTreeSet::new();
        for id in visits[1..].iter().flatten().copied().filter(|id| !restart.inside.contains(id)) {
            let is_whole = takes_whole_lanes && plan.owner(id) == node;
            let is_wanted = restart.follows.contains(&id)
                && can_move(plan, id, restart.id)
                && (is_urgent || is_restart(plan, id) || !has_own_rollout(plan, id));

            // A restart after the uncordon would drain its node again. If it comes too early, a later round repeats it.
            let follows_drain = is_whole && is_restart(plan, id) && plan.drain_around(id).is_some();
            let is_free = || !must_follow_any(plan, id, &overtaken);

            if follows_drain || ((is_whole || is_wanted) && is_free()) {
                moved.push(id);
            } else if !is_restart(plan, id) && !plan.takes_out(id) && !plan.brings_back(id) {
                overtaken.insert(id);
            }
        }

        let is_moved = FxHashSet::from_iter(moved.iter().copied());
        for visit in &mut visits[1..] {
            visit.retain(|id| !is_moved.contains(id));
        }
        visits[0].extend(moved);
    }

    /// Returns the next restarts that later undos have made outdated, with the pairs around them. They belong to one `each`.
    pub(super) fn outdated_restarts(
        &self,
        replays: &Replays,
        repeated: &mut HashSet<StepId>,
    ) -> BTreeSet<StepId> {
        let plan = self.plan;
        let mut steps = BTreeSet::new();
        let mut group = None;
        for id in self.analysis.all_restarts.iter().copied() {
            if repeated.contains(&id) || plan.nodes_of(id).any(|node| self.progress.is_gone(node)) {
                continue;
            }
            let missing = self.missing_undos(id, replays);
            if !missing.is_empty() && *group.get_or_insert(group_of(plan, id)) == group_of(plan, id) {
                repeated.insert(id);
                steps.extend(missing);
            }
        }
        steps
    }

    /// Lets a round that was interrupted continue with the node that it has drained.
    pub(super) fn put_drained_node_first(&self, undos: &mut [StepId], replays: &Replays) {
        let plan = self.plan;
        let is_repeated = |drain: StepId| {
            let mut changes = plan.steps_beside(drain).filter(|id| plan.step(*id).can_change());
            changes.any(|id| replays.is_newer(id, drain) && plan.drain_around(id) == Some(drain))
        };
        if let Some(drain) = undos.iter().copied().find(|id| plan.takes_out(*id) && is_repeated(*id)) {
            undos.sort_by_key(|id| plan.owner(*id) != plan.owner(drain));
        }
    }

    /// Returns the undos that must run again because of a restart. After a crash, only its uncordon may be left.
    fn missing_undos(&self, id: StepId, replays: &Replays) -> Vec<StepId> {
        let plan = self.plan;
        let is_undone = |step: StepId| replays.has_undone(step) || self.progress.of_step(step).is_undone;
        let twins = LazyCell::new(|| self.twins(id));
        let is_applied = |change: StepId| twins.iter().any(|twin| replays.is_newer(*twin, change));
        let is_outdated = plan
            .step(id)
            .undo_after
            .iter()
            .any(|change| replays.is_newer(*change, id) && !is_applied(*change));

        let mut steps = Vec::new();
        if is_outdated {
            steps.push(id);
        }
        for pair in self.pairs_around(id) {
            // An undo block also works for a step that the run has not reached.
            let can_start_again = is_undone(pair.end) || matches!(plan.step(pair.end).undo, Undo::Steps(_));
            let is_drain = service::kept_out(plan.step(pair.start)).is_some();
            if !is_undone(pair.start) || !(can_start_again || is_drain) {
                continue;
            }

            if is_outdated && can_start_again {
                steps.push(pair.end);
            }
            if is_outdated || replays.is_newer(id, pair.start) {
                steps.push(pair.start);
            }
        }
        steps
    }
}

/// Returns a text that equal restarts share.
pub(super) fn twin_key(plan: &Plan, id: StepId) -> String {
    let undos = plan.step(id).undo.steps().iter().map(|undo| undo.text.as_str());
    Vec::from_iter(plan.owner(id).into_iter().chain(undos)).join("\n")
}

fn is_restart(plan: &Plan, id: StepId) -> bool {
    !plan.step(id).undo_after.is_empty()
}

/// Returns whether a step is a restart that a rollback need not repeat: the steps before it have changed nothing, or the rollback
/// repeats the same restart of a later step. `place` returns when a step has ended, if it had work.
pub(crate) fn is_needless_restart(
    plan: &Plan,
    id: StepId,
    own_place: u32,
    place: impl Fn(StepId) -> Option<u32>,
) -> bool {
    let restart = plan.step(id);
    // A command of the user runs as often as the playbook says.
    if !plan.repeats_in_rollback(id) || restart.kind == VerbKind::Command {
        return false;
    }

    let is_later_twin = |other: StepId| {
        let is_newer = other > id && place(other) > Some(own_place);
        is_newer && plan.step(other).undo == restart.undo && plan.drain_around(other) == plan.drain_around(id)
    };
    restart.undo_after.iter().all(|change| place(*change).is_none())
        || plan.steps_beside(id).any(is_later_twin)
}

/// Records the visit of each undo, starting with the visit `first`.
fn locate(visit_of: &mut [Option<usize>], visits: &[LaneVisit], first: usize) {
    for (index, visit) in visits.iter().enumerate().skip(first) {
        for id in visit {
            visit_of[id.0 as usize] = Some(index);
        }
    }
}

/// Returns whether a change may install something for the whole cluster.
fn may_install(plan: &Plan, id: StepId) -> bool {
    let step = plan.step(id);
    let only_edits = step.arg(ArgumentRole::Key).is_some();
    plan.outer_lane(step.scope).is_none()
        && matches!(step.kind, VerbKind::Command | VerbKind::Object)
        && !only_edits
}

fn group_of(plan: &Plan, id: StepId) -> ScopeId {
    let scope = plan.lane_or_stage(id);
    plan.each_of(scope).unwrap_or(scope)
}

/// Returns whether an undo can run just before a restart. A step that ran on a drained node is undone on one.
fn can_move(plan: &Plan, id: StepId, restart: StepId) -> bool {
    plan.owner(id).is_none_or(|node| Some(node) == plan.owner(restart))
        && (plan.drain_around(id).is_none() || plan.drain_around(restart).is_some())
}

/// Returns whether a change took effect in its own lane. Later stages may rely on every node having it, as in a key rotation.
fn has_own_rollout(plan: &Plan, change: StepId) -> bool {
    let is_sign = |id: StepId| {
        let step = plan.step(id);
        step.is_wait() || plan.brings_back(id) || (is_restart(plan, id) && step.kind != VerbKind::Command)
    };
    plan.owner(change).is_some() && plan.steps_beside(change).filter(|id| *id > change).any(is_sign)
}

/// Does the same as [`must_follow`] for many steps.
fn must_follow_any(plan: &Plan, id: StepId, others: &BTreeSet<StepId>) -> bool {
    // A restart follows no step after its last change.
    let last = plan.step(id).undo_after.last().copied().unwrap_or(StepId(u32::MAX));
    others.range(..=last).any(|other| must_follow(plan, id, *other))
}

/// Returns whether the undo of a step must come after that of another one.
fn must_follow(plan: &Plan, id: StepId, other: StepId) -> bool {
    let step = plan.step(id);
    if is_restart(plan, id) {
        return step.undo_after.contains(&other);
    }
    if plan.takes_out(id) || plan.brings_back(id) {
        return false;
    }

    // The undo of a command for the whole run can remove anything that other undos need, such as a backup.
    (step.kind == VerbKind::Command && plan.owner(id).is_none()) || have_same_target(step, plan.step(other))
}

fn have_same_target(a: &Step, b: &Step) -> bool {
    let object = |step: &Step| step.text_arg(ArgumentRole::Object).map(str::to_lowercase);
    object(a) == object(b) && (object(a).is_some() || a.node == b.node)
}

/// The undo of a stop starts its service. So the files that the run changed just before the stop are restored first.
fn restore_before_starts(plan: &Plan, stops: &HashSet<StepId>, visit: &mut [StepId]) {
    // A reboot starts the service once more.
    if visit.iter().any(|id| is_restart(plan, *id) && ClaimName::Kernel.is_in(&plan.step(*id).ensures)) {
        return;
    }

    let mut stop: Option<usize> = None;
    for (index, id) in Vec::from(&*visit).into_iter().enumerate() {
        let step = plan.step(id);
        let keeps_files =
            matches!(step.arg(ArgumentRole::KeptFiles), Some(Value::List(paths)) if !paths.is_empty());

        if stops.contains(&id) {
            stop = stop.or(Some(index));
        } else if let Some(place) = stop
            && (step.kind == VerbKind::File || keeps_files)
            && step.node == plan.step(visit[place]).node
        {
            visit[place..=index].rotate_right(1);
            stop = Some(place + 1);
        } else if !plan.takes_out(id) {
            stop = None;
        }
    }
}

/// Puts a restart after the undos of its visit that it follows, and all of them before the node returns to service.
fn place_in_visit(plan: &Plan, restart: &Restart, visit: &mut LaneVisit) {
    let Some(old) = visit.iter().position(|id| *id == restart.id) else { return };
    let mut rest = visit.split_off(old);
    rest.remove(0);

    let is_followed = |id: &StepId| restart.follows.contains(id);
    if restart.stays {
        visit.extend(rest.extract_if(.., |id| is_followed(id)));
    } else if let Some(end) = rest.iter().position(|id| restart.inside.contains(id)) {
        visit.extend(rest.drain(..end));
        visit.extend(rest.iter().filter(|id| is_followed(id) && can_move(plan, **id, restart.id)));
        rest.retain(|id| !visit.contains(id));
    } else if let Some(last) = rest.iter().rposition(is_followed) {
        visit.extend(rest.drain(..=last));
    }

    visit.push(restart.id);
    visit.extend(rest);
}

/// Sorts steps for a rollback by the place at which they ended. Within each scope, the element that ended last is
/// undone first and completely. So lanes are not mixed, and a step is undone only after the steps that depend on it.
fn newest_first(plan: &Plan, mut steps: Vec<(StepId, u32)>) -> Vec<StepId> {
    // The newest end within each scope; 0 if the scope contains none of the steps.
    let mut newest = vec![0; plan.scopes.len()];
    for (id, ended) in &steps {
        for scope in plan.around(plan.step(*id).scope) {
            newest[scope.0 as usize] = (*ended).max(newest[scope.0 as usize]);
        }
    }

    steps.sort_by_cached_key(|(id, ended)| {
        // The path from the playbook down to the step. Each element holds its end and its id.
        let around = plan.around(plan.step(*id).scope).map(|scope| (newest[scope.0 as usize], scope.0));
        let mut path: Vec<(u32, u32)> = std::iter::once((*ended, id.0)).chain(around).collect();
        path.reverse();
        Reverse(path)
    });
    steps.into_iter().map(|(id, _)| id).collect()
}
