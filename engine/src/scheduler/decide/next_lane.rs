//! Chooses the next lane of an `each`: the first one whose pool has room, and whose window is open. With `order by TASK(node) last`, the run asks again
//! before each lane, because the answers change. They are not in the journal, so a resumed run asks again, too.

use super::hold::Hold;
use super::lifecycle::AfterStop;
use crate::plan::{Gate, Lanes, PoolLimits, ScopeId, Vertex};
use crate::problem::Failure;
use crate::scheduler::state::LaneQueue;
use crate::scheduler::{Operation, Scheduler};

/// How many lanes the run offers for a choice.
const CANDIDATES: usize = 64;

/// The known state of the turn of a lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LaneTurn {
    /// The question has no answer yet.
    Asked,
    /// The lane can open.
    Next,
    /// The lane comes last.
    Last,
}

impl Scheduler {
    /// Returns the lane of an `each` that opens next, or `None` if the run has to wait for an answer or for room in a pool.
    pub(super) fn next_lane(&mut self, id: ScopeId, lanes: &Lanes) -> Option<ScopeId> {
        if lanes.questions.is_empty() {
            let first = self.next_in_order(id, lanes)?;
            return self.chosen_lane(id, lanes, first);
        }

        let is_waiting = |lane: &ScopeId| !self.state.scope(*lane).opened;
        let rest: Vec<ScopeId> = lanes.lanes.iter().copied().filter(is_waiting).collect();
        // The only lane that is left needs no question.
        let next = if rest.len() > 1 { self.first_by_answers(&rest)? } else { rest.first().copied()? };

        self.forget_answers(id);
        let queues = self.queues(id, lanes);
        let has_room = queues.iter().any(|(queue, has_room)| *has_room && queue.waiting.contains(&next));
        has_room.then_some(next)
    }

    /// Returns the first of some lanes that does not come last, or else the first one. Returns `None` while an answer is missing.
    fn first_by_answers(&mut self, lanes: &[ScopeId]) -> Option<ScopeId> {
        for lane in lanes.iter().copied() {
            match self.run.turns.get(&lane).copied() {
                Some(LaneTurn::Last) => {}
                Some(LaneTurn::Asked) => return None,
                Some(LaneTurn::Next) => return Some(lane),
                // All steps of such a lane are skipped.
                None if self.plan.node_of(lane).is_some_and(|node| self.state.is_excluded(node)) => {
                    return Some(lane);
                }
                None => {
                    self.run.turns.insert(lane, LaneTurn::Asked);
                    self.operations.push_back(Operation::AskAboutLane(lane));
                    return None;
                }
            }
        }
        lanes.first().copied()
    }

    /// Returns the first lane of an `each` that has not opened. The order and the pools do not matter.
    pub(super) fn first_waiting(&self, id: ScopeId) -> Option<ScopeId> {
        self.state.queues[&id].iter().filter_map(|queue| queue.waiting.first()).min().copied()
    }

    /// Returns each queue of an `each`, and whether its pool and its groups have room for another lane.
    fn queues(&self, id: ScopeId, lanes: &Lanes) -> Vec<(&LaneQueue, bool)> {
        let PoolLimits { all, groups, .. } = &lanes.pools;
        let queues = &self.state.queues[&id];

        // Count the open lanes of each pool and of each group.
        let mut in_pool = vec![0; all.len()];
        let mut in_group = vec![0; groups.len()];
        for queue in queues {
            if let Some(pool) = queue.limits.pool {
                in_pool[pool] += queue.open.len();
                // A batch that the user has set for a pool is strict.
                if !lanes.pools.has_own_windows {
                    let free = self.failed_in_spare_places(id, queue.open.iter());
                    in_pool[pool] -= free.min(queue.open.len());
                }
            }
            for group in queue.limits.groups.iter() {
                in_group[*group] += queue.open.len();
            }
        }

        let batch = self.state.scope(id).batch;
        let is_pool_full =
            |pool: usize| all[pool].batches.get(batch).is_some_and(|size| in_pool[pool] >= *size);
        let is_group_full = |group: &usize| {
            in_group[*group] >= groups[*group].batch_after(self.succeeded_in_group(id, *group))
        };
        let has_room = |queue: &LaneQueue| {
            !queue.limits.pool.is_some_and(is_pool_full) && !queue.limits.groups.iter().any(is_group_full)
        };
        queues.iter().map(|queue| (queue, has_room(queue))).collect()
    }

    /// Returns how many lanes of a group have succeeded with a change.
    pub(super) fn succeeded_in_group(&self, each: ScopeId, group: usize) -> usize {
        let queues = self.state.queues[&each].iter().filter(|queue| queue.limits.groups.contains(&group));
        queues.map(|queue| queue.counted).sum()
    }

    /// Returns the lanes whose turn it is, in order: the first one that has room, and with their own windows that of each queue.
    /// They never pass a lane that `order by` puts before them, or a canary that the plan names.
    pub(super) fn first_lanes(&self, id: ScopeId, lanes: &Lanes) -> Vec<ScopeId> {
        let is_late = |lane: &ScopeId| self.state.is_postponed(&self.plan, *lane);
        let keeps_canaries = self.state.scope(id).missing_canaries(lanes) > 0 && !lanes.pools.has_own_windows;

        // Each queue offers one lane. Only those with the lowest rank have their turn.
        let mut heads = Vec::new();
        for (queue, has_room) in self.queues(id, lanes) {
            let Some(lane) = queue.waiting.iter().find(|lane| !is_late(lane)).or(queue.waiting.first())
            else {
                continue;
            };
            let barriers = lanes.pools.barriers.partition_point(|barrier| barrier <= lane);
            let rank = (is_late(lane), if keeps_canaries { lane.0 as usize } else { barriers });
            heads.push((rank, *lane, has_room));
        }

        let best = heads.iter().map(|(rank, ..)| *rank).min();
        heads.retain(|(rank, _, has_room)| *has_room && Some(*rank) == best);
        heads.sort_unstable();
        if !lanes.pools.has_own_windows {
            heads.truncate(1);
        }
        heads.into_iter().map(|(_, lane, _)| lane).collect()
    }

    /// Returns the first of these lanes whose window is open. Without one, it returns the first.
    fn next_in_order(&self, id: ScopeId, lanes: &Lanes) -> Option<ScopeId> {
        let first = self.first_lanes(id, lanes);
        first.iter().find(|lane| !self.lets_others_pass(lanes, **lane)).or(first.first()).copied()
    }

    /// Returns whether a lane has to wait for a window that other lanes do not have.
    fn lets_others_pass(&self, lanes: &Lanes, lane: ScopeId) -> bool {
        lanes.pools.has_own_windows && self.needs_closed_window(Gate::Scope(lane))
    }

    /// Lets the next lane wait at its gate. The lanes with other windows then wait too, so that the first window that opens lets
    /// the run continue.
    pub(super) fn park_lane(&mut self, id: ScopeId, lanes: &Lanes, lane: ScopeId, hold: Hold) {
        self.park(Vertex::Open(lane), hold);
        for other in self.first_lanes(id, lanes) {
            if self.lets_others_pass(lanes, other)
                && let Some(hold) = self.hold_of_scope(other)
            {
                self.park(Vertex::Open(other), hold);
            }
        }
    }

    /// Returns the first lanes that could open instead of `first`, and this one. No `order by` puts them after it.
    pub(super) fn equal_lanes(&self, id: ScopeId, lanes: &Lanes, first: ScopeId) -> Vec<ScopeId> {
        let barrier = lanes.pools.barriers.iter().find(|barrier| **barrier > first);
        let is_equal = |lane: &&ScopeId| barrier.is_none_or(|barrier| *lane < barrier);
        let mut equal: Vec<ScopeId> = Vec::new();
        for (queue, has_room) in self.queues(id, lanes) {
            if has_room {
                equal.extend(queue.waiting.range(first..).take_while(is_equal).take(CANDIDATES));
            }
        }

        equal.retain(|lane| {
            !self.state.is_postponed(&self.plan, *lane) && !self.lets_others_pass(lanes, *lane)
        });
        equal.sort_unstable();
        equal.truncate(CANDIDATES);
        equal
    }

    /// Forgets the answers about the lanes of an `each`, because they are too old for the lane after the next one.
    fn forget_answers(&mut self, each: ScopeId) {
        let plan = &self.plan;
        self.run.turns.retain(|lane, _| plan.each_of(*lane) != Some(each));
    }

    /// Handles the answer to a question about a lane. An answer that no `each` waits for is ignored.
    pub(super) fn lane_answered(&mut self, lane: ScopeId, answer: Result<bool, Failure>) {
        if !self.is_going() || self.run.turns.get(&lane) != Some(&LaneTurn::Asked) {
            return;
        }
        match answer {
            Ok(is_last) => {
                self.run.turns.insert(lane, if is_last { LaneTurn::Last } else { LaneTurn::Next });
                let Some(each) = self.plan.each_of(lane) else { return };
                self.open_lanes(each);

                let mut asked = self.run.turns.iter().filter(|(_, turn)| **turn == LaneTurn::Asked);
                if !asked.any(|(other, _)| self.plan.each_of(*other) == Some(each)) {
                    // If the lane could not open, this answer will be too old later.
                    self.forget_answers(each);
                }
            }
            Err(failure) => {
                let task = self.plan.question(lane).map_or("", |question| question.task.as_str());
                let what = format!("`{task}` for `{}`", self.plan.scope(lane).key);
                let said = [failure.message.as_str(), failure.output.trim()].join(": ");
                let said = said.trim_end_matches(": ");
                let reason = format!("cannot determine the order, because {what} failed: {said}");
                self.stop(what, String::new(), AfterStop::Pause(reason));
            }
        }
    }

    /// Returns whether the run waits for an answer about a lane.
    pub(super) fn awaits_an_answer(&self) -> bool {
        self.run.turns.values().any(|turn| *turn == LaneTurn::Asked)
            || self.run.choices.values().any(Option::is_none)
    }
}
