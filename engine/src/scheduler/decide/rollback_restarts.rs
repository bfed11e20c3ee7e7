//! A restart comes after the undo of each step that it followed in the run. The rollback arranges its undos so that one restart is
//! enough. Where that would reorder undos that may depend on each other, it repeats the restart at its end.

use std::collections::{BTreeSet, HashSet};

use dsl::program::{Kind, Role};
use dsl::value::Value;

use crate::claim::Name;
use crate::event::Event;
use crate::plan::{Pair, Pairs, Plan, ScopeId, Step, StepId, Undo, service};
use crate::scheduler::{Scheduler, StepState};

/// Consecutive undos for one lane, or for the steps of a stage between its lanes.
type Visit = Vec<StepId>;

/// A restart, and the steps that decide its place.
struct Restart {
    id: StepId,
    /// The changes and the earlier restarts that come first.
    follows: HashSet<StepId>,
    /// The steps whose undo must come later, such as the drain.
    inside: HashSet<StepId>,
}

impl Scheduler {
    /// Moves the restarts in a list of undos after the undos that they apply.
    pub(super) fn place_restarts(&self, undos: &[StepId]) -> Vec<StepId> {
        let plan = &self.plan;
        let by_lane = undos.chunk_by(|a, b| plan.lane_or_stage(*a) == plan.lane_or_stage(*b));
        let mut visits: Vec<Visit> = by_lane.map(<[StepId]>::to_vec).collect();
        for visit in &mut visits {
            restore_before_starts(plan, visit);
        }

        let mut restarts: Vec<StepId> = undos.iter().copied().filter(|id| is_restart(plan, *id)).collect();
        restarts.sort();

        for (index, id) in restarts.iter().enumerate() {
            let restart = self.restart(*id, &restarts[..index]);
            let Some(mut own) = visits.iter().position(|visit| visit.contains(id)) else { continue };
            let last = visits.iter().rposition(|visit| visit.iter().any(|id| restart.follows.contains(id)));

            if let Some(last) = last.filter(|last| *last > own) {
                if self.can_postpone(&restart, &visits[own..=last]) {
                    visits[own..=last].rotate_left(1);
                    own = last;
                } else {
                    self.bring_forward(&restart, &mut visits[own..=last]);
                }
            }
            place_in_visit(plan, &restart, &mut visits[own]);
        }
        visits.concat()
    }

    /// Warns of the commands that a change has triggered, and that kup does not know to be safe to repeat.
    pub(super) fn warn_of_unrepeated_commands(&mut self) {
        let plan = self.plan.clone();
        let mut lines = HashSet::new();
        for id in plan.triggers.iter().flat_map(|trigger| &trigger.dependents) {
            let step = plan.step(*id);
            let stays = step.kind == Kind::Command && step.undo == Undo::Nothing && self.has_changed(*id);
            if stays && lines.insert(step.span) {
                let text = format!(
                    "`{}` has no undo; if it loads a restored file, run it again after the rollback",
                    step.short_text()
                );
                self.emit(Event::Warned { node: None, text });
            }
        }
    }

    pub(super) fn pairs_around(&self, id: StepId) -> Vec<Pair> {
        self.pairs.get_or_init(|| Pairs::of(&self.plan)).around(&self.plan, id)
    }

    /// Describes a restart. `earlier` are the restarts before it that the rollback repeats.
    fn restart(&self, id: StepId, earlier: &[StepId]) -> Restart {
        let plan = &self.plan;
        // An equal restart takes care of the changes before it.
        let twin = earlier.iter().copied().rfind(|other| are_twins(plan, *other, id));
        let changes = &plan.step(id).undo_after;
        let mut follows: HashSet<StepId> =
            changes.iter().copied().filter(|change| Some(*change) > twin).collect();

        for other in earlier.iter().copied() {
            let shares_change = plan.step(other).undo_after.iter().any(|change| follows.contains(change));
            if shares_change && plan.is_before(other, id) {
                follows.insert(other);
            }
        }

        let inside = self.pairs_around(id).iter().map(|pair| pair.start).collect();
        Restart { id, follows, inside }
    }

    /// Returns whether the first of these visits can come last: it only restarts, and no node waits for it.
    fn can_postpone(&self, restart: &Restart, visits: &[Visit]) -> bool {
        let plan = &self.plan;
        let pairs = self.pairs_around(restart.id);
        let is_paired = |id: StepId| pairs.iter().any(|pair| pair.start == id || pair.end == id);

        !self.is_unfinished(restart.id)
            && visits[0].iter().all(|id| is_restart(plan, *id) || is_paired(*id))
            && !visits[1..].iter().flatten().any(|id| restart.inside.contains(id))
    }

    /// Returns whether the run has stopped in the lane of a step, so that its node may be down.
    pub(super) fn is_unfinished(&self, id: StepId) -> bool {
        self.plan.owner(id).is_some() && !self.state.scope(self.plan.lane_or_stage(id)).closed
    }

    /// Moves the undos that a restart follows into the first of these visits, as far as this is safe.
    fn bring_forward(&self, restart: &Restart, visits: &mut [Visit]) {
        let plan = &self.plan;
        let node = plan.owner(restart.id);
        let is_urgent = self.is_unfinished(restart.id);
        let takes_whole_lanes = is_urgent && !visits[0].iter().any(|id| restart.inside.contains(id));

        let mut moved = Vec::new();
        let mut overtaken: Vec<StepId> = Vec::new();
        for id in visits[1..].iter().flatten().copied().filter(|id| !restart.inside.contains(id)) {
            let is_whole = takes_whole_lanes && plan.owner(id) == node;
            let is_wanted = restart.follows.contains(&id)
                && can_move(plan, id, restart.id)
                && (is_urgent || is_restart(plan, id) || !has_own_rollout(plan, id));

            if (is_whole || is_wanted) && !overtaken.iter().any(|other| must_follow(plan, id, *other)) {
                moved.push(id);
            } else if !is_restart(plan, id) && !plan.takes_out(id) && !plan.brings_back(id) {
                overtaken.push(id);
            }
        }

        for visit in &mut visits[1..] {
            visit.retain(|id| !moved.contains(id));
        }
        visits[0].extend(moved);
    }

    /// Returns the next restarts that later undos have made outdated, with the pairs around them. They belong to one `each`.
    pub(super) fn outdated_restarts(&mut self) -> Vec<StepId> {
        let plan = self.plan.clone();
        let mut steps = BTreeSet::new();
        let mut group = None;
        for id in plan.ids().filter(|id| is_restart(&plan, *id)) {
            if self.run.rollback.repeated.contains(&id) || self.state.left_out_node(&plan, id).is_some() {
                continue;
            }
            let missing = self.missing_undos(id);
            if !missing.is_empty() && *group.get_or_insert(group_of(&plan, id)) == group_of(&plan, id) {
                self.run.rollback.repeated.insert(id);
                steps.extend(missing);
            }
        }
        Vec::from_iter(steps)
    }

    /// Returns the undos that must run again because of a restart. After a crash, only its uncordon may be left.
    fn missing_undos(&self, id: StepId) -> Vec<StepId> {
        let plan = &self.plan;
        let replays = &self.state.replays;
        let is_applied = |change: StepId| {
            plan.ids().any(|twin| are_twins(plan, twin, id) && replays.is_newer(twin, change))
        };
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
            let can_start_again = self.state.step(pair.end).state == StepState::Undone
                || matches!(plan.step(pair.end).undo, Undo::Steps(_));
            let is_drain = service::kept_out(plan.step(pair.start)).is_some();
            if self.state.step(pair.start).state != StepState::Undone || !(can_start_again || is_drain) {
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

fn is_restart(plan: &Plan, id: StepId) -> bool {
    !plan.step(id).undo_after.is_empty()
}

fn are_twins(plan: &Plan, a: StepId, b: StepId) -> bool {
    let (first, second) = (plan.step(a), plan.step(b));
    first.node == second.node && first.undo == second.undo && plan.owner(a) == plan.owner(b)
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
        step.is_wait() || plan.brings_back(id) || (is_restart(plan, id) && step.kind != Kind::Command)
    };
    plan.owner(change).is_some() && plan.steps_beside(change).filter(|id| *id > change).any(is_sign)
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
    (step.kind == Kind::Command && plan.owner(id).is_none()) || have_same_target(step, plan.step(other))
}

fn have_same_target(a: &Step, b: &Step) -> bool {
    let object = |step: &Step| step.text_arg(Role::Object).map(str::to_lowercase);
    object(a) == object(b) && (object(a).is_some() || a.node == b.node)
}

/// The undo of a stop starts its service. So the files that the run changed just before the stop are restored first.
fn restore_before_starts(plan: &Plan, visit: &mut [StepId]) {
    // A reboot starts the service once more.
    if visit.iter().any(|id| is_restart(plan, *id) && Name::Kernel.is_in(&plan.step(*id).ensures)) {
        return;
    }

    let mut stop: Option<usize> = None;
    for (index, id) in Vec::from(&*visit).into_iter().enumerate() {
        let step = plan.step(id);
        let keeps_files = matches!(step.arg(Role::KeptFiles), Some(Value::List(paths)) if !paths.is_empty());

        if step.stops_service() {
            stop = stop.or(Some(index));
        } else if let Some(place) = stop
            && (step.kind == Kind::File || keeps_files)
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
fn place_in_visit(plan: &Plan, restart: &Restart, visit: &mut Visit) {
    let Some(old) = visit.iter().position(|id| *id == restart.id) else { return };
    let mut rest = visit.split_off(old);
    rest.remove(0);

    let is_followed = |id: &StepId| restart.follows.contains(id);
    if let Some(end) = rest.iter().position(|id| restart.inside.contains(id)) {
        visit.extend(rest.drain(..end));
        visit.extend(rest.iter().filter(|id| is_followed(id) && can_move(plan, **id, restart.id)));
        rest.retain(|id| !visit.contains(id));
    } else if let Some(last) = rest.iter().rposition(is_followed) {
        visit.extend(rest.drain(..=last));
    }

    visit.push(restart.id);
    visit.extend(rest);
}
