//! Plays a timeline from a list of [`AvailabilityChange`]s, without a plan. kup uses this to try a change: another budget, order or batch.

use std::collections::{BTreeSet, HashMap, VecDeque};

use super::{Timeline, TimelineEffects};
use crate::drain_forecast::ids::NodeId;
use crate::drain_forecast::{AvailabilityChange, ForecastCluster, Pace};

/// A drain with the return of its node, or a return without a drain.
struct Lane<'t> {
    node: NodeId,
    first: &'t AvailabilityChange,
    back: Option<&'t AvailabilityChange>,
    /// How many lanes must have closed before it opens.
    follows: usize,
}

/// A lane whose node is drained, out of service or recovering.
struct OpenLane<'t> {
    since: u64,
    lane: Lane<'t>,
}

/// The lanes of a timeline. A lane opens later than planned if the ones before it have taken longer.
struct Lanes<'t> {
    timeline: Timeline,
    waiting: VecDeque<Lane<'t>>,
    open: HashMap<NodeId, OpenLane<'t>>,
    /// When each empty node returns.
    returns: BTreeSet<(u64, NodeId)>,
    closed: usize,
    /// How much later than planned the last lane has opened.
    late: u64,
}

impl ForecastCluster {
    /// Plays some availability changes through at the usual pace.
    pub(in crate::drain_forecast) fn play(
        &self,
        availability_changes: &[AvailabilityChange],
    ) -> TimelineEffects {
        self.play_at(availability_changes, Pace::Usual)
    }

    /// Does the same at any pace.
    pub(in crate::drain_forecast) fn play_at(
        &self,
        availability_changes: &[AvailabilityChange],
        pace: Pace,
    ) -> TimelineEffects {
        let mut lanes = Lanes {
            timeline: Timeline::new(self.clone(), pace),
            waiting: self.lanes(availability_changes),
            open: HashMap::new(),
            returns: BTreeSet::new(),
            closed: 0,
            late: 0,
        };

        while !lanes.waiting.is_empty() || !lanes.open.is_empty() {
            lanes.return_nodes();
            lanes.open_next();
            lanes.pass_time();
        }
        lanes.timeline.finish()
    }

    /// Pairs each drain with the return of its node.
    /// A lane `follows` as many lanes as have closed before it in `availability_changes`. A return without a drain is a separate lane.
    fn lanes<'t>(&self, availability_changes: &'t [AvailabilityChange]) -> VecDeque<Lane<'t>> {
        let mut lanes: VecDeque<Lane<'t>> = VecDeque::new();
        let mut lane_of_drained: HashMap<NodeId, usize> = HashMap::new();
        let mut returned = 0;
        for availability_change in availability_changes {
            let Some(node) = self.placement.node(&availability_change.node) else { continue };
            if availability_change.drain.is_some() {
                lane_of_drained.insert(node, lanes.len());
            } else if let Some(lane) = lane_of_drained.remove(&node) {
                lanes[lane].back = Some(availability_change);
                returned += 1;
                continue;
            }
            lanes.push_back(Lane { node, first: availability_change, back: None, follows: returned });
        }

        // A lane whose node does not return closes before the later ones open.
        let mut without_return: Vec<u64> = Vec::new();
        for lane in &mut lanes {
            lane.follows += without_return.partition_point(|at| *at < lane.first.at);
            if lane.first.drain.is_some() && lane.back.is_none() {
                without_return.push(lane.first.at);
            }
        }
        lanes
    }
}

impl Lanes<'_> {
    /// Returns when the next lane opens, or `None` if it waits for another one.
    fn next_opening(&self) -> Option<u64> {
        let lane = self.waiting.front()?;
        let is_free = self.closed >= lane.follows && !self.open.contains_key(&lane.node);
        is_free.then_some(lane.first.at + self.late)
    }

    fn open_next(&mut self) {
        let now = self.timeline.now;
        while self.next_opening().is_some_and(|at| at <= now)
            && let Some(lane) = self.waiting.pop_front()
        {
            self.late = now - lane.first.at;
            if let Some(options) = &lane.first.drain {
                self.timeline.begin_drain(lane.node, options.clone());
                self.open.insert(lane.node, OpenLane { since: now, lane });
            } else {
                self.timeline.return_node(lane.node, lane.first.is_new);
            }
        }
    }

    fn return_nodes(&mut self) {
        while self.returns.first().is_some_and(|(at, _)| *at <= self.timeline.now)
            && let Some((_, node)) = self.returns.pop_first()
        {
            let back = self.open.get_mut(&node).and_then(|open| open.lane.back.take());
            self.timeline
                .return_node(node, back.is_some_and(|availability_change| availability_change.is_new));
            self.timeline.begin_recovery(node, None);
        }
    }

    /// Continues to the next moment at which something happens.
    fn pass_time(&mut self) {
        let next_return = self.returns.first().map(|(at, _)| *at);
        let times = [self.timeline.next_change(), next_return, self.next_opening()];
        let Some(next) = times.into_iter().flatten().min() else { return self.timeline.unblock() };

        let now = next.max(self.timeline.now);
        for node in self.timeline.pass_until(now) {
            let Some(OpenLane { since, lane }) = self.open.get(&node) else { continue };
            if let Some(back) = lane.back {
                self.returns.insert((since + back.at.saturating_sub(lane.first.at), node));
            } else {
                self.open.remove(&node);
                self.closed += 1;
                let state = &mut self.timeline.cluster.placement.nodes[node];
                state.is_absent = state.leaves;
            }
        }
    }
}
