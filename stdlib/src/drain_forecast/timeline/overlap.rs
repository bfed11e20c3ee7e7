//! Lets the next node begin if the missing pods of a node only need time. [`Recovering`] has the rule.

use super::{Change, Timeline};
use crate::applications::SETTLE;
use crate::applications::rules::Recovering;
use crate::drain_forecast::ids::{AppId, NodeId, PodId};

impl Timeline {
    /// Looks at a node that waits for applications. `apps` has the application of each of its pods.
    pub(super) fn lend_place(&mut self, node: NodeId, apps: &[AppId]) {
        if !self.cluster.allows_overlap
            || self.lending.contains(&node)
            || self.lends_at.get(&node).is_some_and(|at| self.now < *at)
        {
            return;
        }

        let mut pods = self.drained.get(&node).into_iter().flatten().copied();
        let Some(pod) = pods.find(|pod| !self.only_needs_time(*pod, node)) else {
            self.lending.insert(node);
            self.new_lending.push(node);
            for app in apps {
                self.apps[*app].left_recovering += 1;
            }
            return;
        };

        // Look again when its node has a steady pod, or else when its application changes.
        let host = self.cluster.pods[pod].node.into_iter();
        let first = host.flat_map(|host| self.pods_on(host)).filter_map(|other| self.steady_at(other)).min();
        match first.filter(|at| *at > self.now) {
            Some(at) => {
                self.lends_at.insert(node, at);
                self.schedule(at - self.now, Change::Look(node));
            }
            None => drop(self.apps[self.cluster.pods[pod].app].waiting.insert(node)),
        }
    }

    /// Notes that the applications of a node have recovered.
    pub(super) fn end_lending(&mut self, node: NodeId, apps: &[AppId]) {
        self.lends_at.remove(&node);
        if self.lending.remove(&node) {
            for app in apps {
                self.apps[*app].left_recovering = self.apps[*app].left_recovering.saturating_sub(1);
            }
        }
    }

    fn only_needs_time(&self, id: PodId, node: NodeId) -> bool {
        let is_proof = |pod: PodId| self.cluster.pods[pod].is_healthy() && self.is_steady(pod);
        let pod = &self.cluster.pods[id];
        if is_proof(id) {
            return true;
        }

        let app = &self.cluster.apps[pod.app];
        let recovering = Recovering {
            name: &app.workload,
            controller: &app.controller,
            is_scheduled: self.steady_at(id).is_some(),
            is_on_proven_nodes: pod.node.is_some_and(|host| self.pods_on(host).any(is_proof)),
        };
        recovering.lets_next_begin() || !self.is_short(pod.app, node)
    }

    /// Returns when a pod that is starting or settling will count.
    fn steady_at(&self, pod: PodId) -> Option<u64> {
        let new = self.new_pods.get(&pod)?;
        new.steady_at.or(new.ready_at.map(|at| at + SETTLE.as_millis() as u64))
    }
}
