//! Decides when a drain may evict a pod. A workload with several pods on the node loses them in rounds, as if it had a disruption
//! budget, and its last ready pod stays until another one is ready.

use std::collections::{BTreeMap, BTreeSet};

use super::controller::parts;
use super::follow::Sight;
use super::pods::{Role, WorkloadId};
use super::rules::{Decision, Missing, PodFacts};
use super::waiting::Obstacle;
use super::workloads::Moment;
use super::{State, Watch};
use crate::verb::*;

/// The next action of a drain for a pod.
pub(crate) enum Round {
    /// It evicts the pod. If this fails, it must call [`Watch::keep`].
    Evict,
    /// The pod is the only one of its Deployment, and the user wants a new one first.
    Surge,
    Wait(Reason),
    /// The pod is the last one, and this pod, which should replace another one, finds no node. The drain waits only if the
    /// run has cordoned a node that can take it.
    NoNode(Reason, Box<k8s_openapi::api::core::v1::Pod>),
}

/// The pods that leave a node before the others, because a budget may keep them for ever.
#[derive(Default)]
pub(crate) struct Order {
    /// The UIDs of the ready pods that go first.
    pub(crate) first: BTreeSet<String>,
    /// The UIDs of the ready pods that wait for them.
    pub(crate) later: BTreeSet<String>,
}

/// A decision that still needs requests.
enum Answer {
    Evict,
    Surge,
    Delay,
    /// A rollout is about to begin.
    Rollout,
    Wait(Obstacle),
    NoNode(Obstacle),
}

impl State {
    /// Counts a pod as missing from now on.
    fn evict(&mut self, uid: &str, now: Duration) {
        self.pods.set_leaving(uid, true);
        if let Some(index) = self.pods.get(uid).map(|pod| pod.workload) {
            let workload = &mut self.pods.workloads[index];
            workload.progress = (workload.steady(now), now);
        }
    }

    /// Returns whether a workload has a pod on a node that is not Ready.
    fn is_starting(&self, index: WorkloadId) -> bool {
        self.pods.unready(index).any(|pod| !pod.is_homeless)
    }

    /// Collects the facts about a pod, and asks the rules whether a drain may evict it now. `surge_setting` is `surge` of the drain.
    fn decide(&mut self, uid: &str, surge_setting: bool, now: Duration) -> Answer {
        // An earlier decision about this pod does not count. A pod that is not Ready, or does not move, needs no protection.
        self.pods.set_leaving(uid, false);
        let Some(pod) = self.pods.get(uid) else { return Answer::Evict };
        let index = pod.workload;
        let workload = &self.pods.workloads[index];
        if pod.ready_since.is_none() || workload.role != Role::Moves {
            return Answer::Evict;
        }

        let (_, kind, _) = parts(self.pods.name(index));
        let controller = workload.controller.as_ref().map(|(controller, _)| controller);
        let deployment = controller.filter(|_| kind == "Deployment");
        let counts = self.counts(index, now);

        // Wait for a rollout that is about to begin: it can still count the evicted pod, and stop the only other one. kubeadm starts
        // a rollout of CoreDNS just before a drain.
        if counts.available == 2 && counts.keeps_last_pod() && deployment.is_some_and(|own| own.is_behind) {
            return Answer::Rollout;
        }

        let surges = workload.living == 1 && deployment.is_some_and(|own| own.surges(surge_setting));
        let facts = PodFacts {
            is_steady: pod.is_steady(workload.settle(), now),
            surges,
            is_replaced: pod.is_replaced,
        };
        let decision = counts.round(facts, || Missing {
            is_ending: workload.ending > 0 || workload.available() < workload.ready,
            is_starting: self.is_starting(index),
            is_homeless: self.pods.unready(index).any(|pod| pod.is_homeless),
            is_drained: workload.taken.values().sum::<u32>() > workload.reserved,
            quiet: now.saturating_sub(workload.changed_at),
        });

        match decision {
            Decision::Evict => Answer::Evict,
            Decision::Surge => Answer::Surge,
            Decision::Delay => Answer::Delay,
            Decision::Wait(_) => Answer::Wait(self.shortage(index, now)),
            Decision::NoNode => Answer::NoNode(self.shortage(index, now)),
        }
    }

    /// Returns the order of the pods that a drain has not evicted yet.
    fn order(&self, uids: &[&str], now: Duration) -> Order {
        let mut ready: BTreeMap<WorkloadId, Vec<&str>> = BTreeMap::new();
        for uid in uids {
            if let Some(pod) = self.pods.get(uid)
                && pod.ready_since.is_some()
                && !pod.is_leaving
            {
                ready.entry(pod.workload).or_default().push(uid);
            }
        }

        // Pods that their budget may never release go first. Otherwise the other workloads could lose their pods for nothing.
        let mut order = Order::default();
        let mut others = Vec::new();
        for (index, pods_here) in ready {
            let workload = &self.pods.workloads[index];
            if let Some(spare) = workload.spare
                && !workload.needs_neighbours
                && self
                    .counts(index, now)
                    .goes_first(pods_here.len() as u32, spare, || self.is_starting(index))
            {
                order.first.extend(pods_here.into_iter().map(str::to_string));
            } else {
                others.extend(pods_here);
            }
        }

        // The others wait only if there is something to wait for.
        if !order.first.is_empty() {
            order.later.extend(others.into_iter().map(str::to_string));
        }
        order
    }
}

impl Watch {
    /// Returns the order of the pods that a drain has not evicted yet.
    pub(crate) async fn order(&self, node: &str, uids: &[&str]) -> Result<Order> {
        if self.settings.only_warns_at(node)
            || !matches!(self.state().sight, Sight::Watching | Sight::Listed(_))
        {
            return Ok(Order::default());
        }

        // A resumed drain has had its turn in another process.
        if !self.state().has_budgets {
            self.read_budgets().await?;
        }
        Ok(self.state().order(uids, self.now()))
    }

    /// Decides about a pod on a node. `surges` is the setting of the drain. Fails if its workload has stopped making progress.
    pub(crate) async fn round(&self, node: &str, uid: &str, surges: bool) -> Result<Round> {
        // Begin the wait of the node if it has none, and find the workload, unless the pods are not known.
        self.wait_of(node);
        let workload = {
            let state = self.state();
            match &state.sight {
                Sight::Forbidden => return Ok(Round::Evict),
                Sight::Unread => return Ok(Round::Wait("kup reads the pods of the cluster".into())),
                Sight::Broken(why) => return Ok(Round::Wait(why.clone())),
                Sight::Watching | Sight::Listed(_) => {}
            }
            let workload = state.pods.get(uid).map(|pod| pod.workload);
            workload.filter(|index| state.pods.workloads[*index].role == Role::Moves)
        };

        // The rules need its budget and its controller.
        if let Some(index) = workload {
            if self.state().pods.workloads[index].controller.is_none() {
                self.read_budgets().await?;
            }
            self.read_controllers(&[index], Moment::Eviction).await?;
        }

        let decision = {
            let mut state = self.state();
            let now = self.now();
            self.count_accepted(&mut state, node);
            let is_replaced = state.pods.get(uid).is_some_and(|pod| pod.is_replaced);
            // If kup only warns at this node, the drain does not wait, except for a new pod that kup itself asks for.
            let decision = match state.decide(uid, surges, now) {
                Answer::Surge => Answer::Surge,
                decision if is_replaced || !self.settings.only_warns_at(node) => decision,
                _ => Answer::Evict,
            };
            // No other drain may decide before it sees that this pod leaves.
            if let Answer::Evict = decision {
                state.evict(uid, now);
            }
            decision
        };

        // A wait gets its reason only now, because this needs requests.
        Ok(match decision {
            Answer::Evict => Round::Evict,
            Answer::Surge => Round::Surge,
            Answer::Delay => Round::Wait("another pod of its workload must be replaced first".into()),
            Answer::Rollout => {
                Round::Wait("the controller manager has not seen the change of its Deployment yet".into())
            }
            Answer::Wait(obstacle) => Round::Wait(self.explain(node, obstacle).await?),
            Answer::NoNode(obstacle) => {
                let name = obstacle.pod.as_ref().map_or("", |(name, _)| name);
                let homeless = self.read_pod(parts(&obstacle.place).0, name).await;
                let reason = self.explain(node, obstacle).await?;
                homeless.map_or(Round::Wait(reason.clone()), |pod| Round::NoNode(reason, Box::new(pod)))
            }
        })
    }

    /// Records that a drain evicts a pod.
    pub(crate) fn evict(&self, uid: &str) {
        self.state().evict(uid, self.now());
    }

    /// Returns the name of the workload of a pod.
    pub(crate) fn workload_name(&self, uid: &str) -> Option<String> {
        let state = self.state();
        state.pods.get(uid).map(|pod| state.pods.name(pod.workload).to_string())
    }

    /// Records that the API has not accepted the eviction of a pod.
    pub(crate) fn keep(&self, uid: &str) {
        self.state().pods.set_leaving(uid, false);
    }
}
