//! Chooses the next lane of an `each` with `order by TASK(node) last`. The run asks again before each lane, because the
//! answers change. They are not in the journal, so a resumed run asks again, too.

use super::lifecycle::AfterStop;
use crate::event::Failure;
use crate::plan::{Lanes, ScopeId};
use crate::scheduler::{Operation, Scheduler};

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
    /// Returns the lane of an `each` that opens next, or `None` if the run has to wait for an answer first. Without
    /// `asks`, the order does not matter.
    pub(super) fn next_lane(&mut self, id: ScopeId, lanes: &Lanes, asks: bool) -> Option<ScopeId> {
        if lanes.questions.is_empty() {
            return lanes.lanes.get(self.state.scope(id).lanes_opened).copied();
        }
        let is_waiting = |lane: &ScopeId| !self.state.scope(*lane).opened;
        let rest: Vec<ScopeId> = lanes.lanes.iter().copied().filter(is_waiting).collect();
        let is_excluded = |node: &str| self.state.excluded_nodes.iter().any(|other| other == node);
        let mut next = rest.first().copied();
        // The only lane that is left needs no question.
        for lane in rest.iter().copied().filter(|_| asks && rest.len() > 1) {
            match self.run.turns.get(&lane).copied() {
                Some(Turn::Last) => continue,
                Some(Turn::Asked) => return None,
                Some(Turn::Next) => {}
                // All steps of such a lane are skipped.
                None if self.plan.node_of(lane).is_some_and(is_excluded) => {}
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
        next
    }

    /// Forgets the answers about the lanes of an `each`, because they are too old for the lane after the next one.
    fn forget_answers(&mut self, each: ScopeId) {
        let plan = &self.plan;
        self.run.turns.retain(|lane, _| plan.each_of(*lane) != Some(each));
    }

    /// Handles the answer to a question about a lane. An answer that no `each` waits for is ignored.
    pub(super) fn lane_answered(&mut self, now: u64, lane: ScopeId, answer: Result<bool, Failure>) {
        if !self.is_going() || self.run.turns.get(&lane) != Some(&Turn::Asked) {
            return;
        }
        match answer {
            Ok(is_last) => {
                self.run.turns.insert(lane, if is_last { Turn::Last } else { Turn::Next });
                let Some(each) = self.plan.each_of(lane) else { return };
                self.open_lanes(now, each);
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
                self.stop(now, what, String::new(), AfterStop::Pause(reason));
            }
        }
    }

    /// Returns whether the run waits for an answer about a lane.
    pub(super) fn awaits_an_answer(&self) -> bool {
        self.run.turns.values().any(|turn| *turn == Turn::Asked)
    }
}
