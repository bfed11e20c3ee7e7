//! Chooses the next lane of an `each`: the first one whose pool has room. With `order by TASK(node) last`, the run asks again
//! before each lane, because the answers change. They are not in the journal, so a resumed run asks again, too.

use super::lifecycle::AfterStop;
use crate::event::Failure;
use crate::plan::{Lanes, ScopeId};
use crate::scheduler::state::Queue;
use crate::scheduler::{Operation, Scheduler};

/// How many lanes the run offers for a choice.
const CANDIDATES: usize = 64;

/// The known state of the turn of a lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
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
        let mut next = rest.first().copied();
        // The only lane that is left needs no question.
        for lane in rest.iter().copied().filter(|_| rest.len() > 1) {
            match self.run.turns.get(&lane).copied() {
                Some(Turn::Last) => continue,
                Some(Turn::Asked) => return None,
                Some(Turn::Next) => {}
                // All steps of such a lane are skipped.
                None if self.plan.node_of(lane).is_some_and(|node| self.state.is_excluded(node)) => {}
                None => {
                    self.run.turns.insert(lane, Turn::Asked);
                    self.operations.push_back(Operation::AskAboutLane(lane));
                    return None;
                }
            }
            next = Some(lane);
            break;
        }
        self.forget_answers(id);
        next.filter(|lane| {
            self.pools(id, lanes).any(|(queue, has_room)| has_room && queue.waiting.contains(lane))
        })
    }

    /// Returns the first lane of an `each` that has not opened. The order and the pools do not matter.
    pub(super) fn first_waiting(&self, id: ScopeId) -> Option<ScopeId> {
        self.state.queues[&id].iter().filter_map(|queue| queue.waiting.first()).min().copied()
    }

    /// Returns the queue of each pool, and whether the pool has room for another lane.
    fn pools<'s>(&'s self, id: ScopeId, lanes: &'s Lanes) -> impl Iterator<Item = (&'s Queue, bool)> {
        let batch = self.state.scope(id).batch;
        self.state.queues[&id].iter().enumerate().map(move |(at, queue)| {
            let limit = lanes.pools.all.get(at).and_then(|pool| pool.batches.get(batch));
            (queue, limit.is_none_or(|limit| queue.open.len() < *limit))
        })
    }

    /// Returns the first lane whose pool has room. It never passes a canary, or a lane that `order by` puts before it.
    pub(super) fn next_in_order(&self, id: ScopeId, lanes: &Lanes) -> Option<ScopeId> {
        let is_late = |lane: &ScopeId| self.state.is_postponed(&self.plan, *lane);
        let head = |(queue, has_room): (&Queue, bool)| {
            let lane = queue.waiting.iter().find(|lane| !is_late(lane)).or(queue.waiting.first())?;
            Some((is_late(lane), *lane, has_room))
        };
        let rank = |lane: ScopeId| match self.state.scope(id).missing_canaries(lanes) > 0 {
            true => lane.0 as usize,
            false => lanes.pools.barriers.partition_point(|barrier| *barrier <= lane),
        };
        let heads = self.pools(id, lanes).filter_map(head);
        let best = heads.min_by_key(|(is_late, lane, has_room)| (*is_late, rank(*lane), !has_room, *lane));
        best.filter(|(.., has_room)| *has_room).map(|(_, lane, _)| lane)
    }

    /// Returns the first lanes that could open instead of `first`, and this one. No `order by` puts them after it.
    pub(super) fn equal_lanes(&self, id: ScopeId, lanes: &Lanes, first: ScopeId) -> Vec<ScopeId> {
        let barrier = lanes.pools.barriers.iter().find(|barrier| **barrier > first);
        let is_equal = |lane: &&ScopeId| barrier.is_none_or(|barrier| *lane < barrier);
        let queues = self.pools(id, lanes).filter(|(_, has_room)| *has_room);
        let waiting =
            queues.flat_map(|(queue, _)| queue.waiting.range(first..).take_while(is_equal).take(CANDIDATES));
        let mut equal: Vec<ScopeId> =
            waiting.copied().filter(|lane| !self.state.is_postponed(&self.plan, *lane)).collect();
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
        if !self.is_going() || self.run.turns.get(&lane) != Some(&Turn::Asked) {
            return;
        }
        match answer {
            Ok(is_last) => {
                self.run.turns.insert(lane, if is_last { Turn::Last } else { Turn::Next });
                let Some(each) = self.plan.each_of(lane) else { return };
                self.open_lanes(each);
                let mut asked = self.run.turns.iter().filter(|(_, turn)| **turn == Turn::Asked);
                if !asked.any(|(other, _)| self.plan.each_of(*other) == Some(each)) {
                    // If the lane could not open, this answer will be too old later.
                    self.forget_answers(each);
                }
            }
            Err(failure) => {
                let task = self.plan.question(lane).map_or("", |question| question.task.as_str());
                let what = format!("`{task}` of `{}`", self.plan.scope(lane).key);
                let said = [failure.message.as_str(), failure.output.trim()].join(": ");
                let said = said.trim_end_matches(": ");
                let reason = format!("the order is unknown, because {what} failed: {said}");
                self.stop(what, String::new(), AfterStop::Pause(reason));
            }
        }
    }

    /// Returns whether the run waits for an answer about a lane.
    pub(super) fn awaits_an_answer(&self) -> bool {
        self.run.turns.values().any(|turn| *turn == Turn::Asked)
            || self.run.choices.values().any(Option::is_none)
    }
}
