//! Decides when a drain may evict a pod. A workload with several pods on the node loses them in rounds, as if it had a disruption
//! budget, and its last ready pod stays until another one is ready.

use super::controller::parts;
use super::follow::Sight;
use super::pods::Role;
use super::waiting::Obstacle;
use super::workloads::Moment;
use super::{State, Watch};
use crate::verb::*;

/// How long the last pod stays although its replacement finds no node. The scheduler may only need another try.
pub(crate) const NO_NODE: Duration = Duration::from_secs(30);

/// How long a pod stays, other than the last one, if the controller creates no replacement. An operator may wait for the node.
const NO_POD: Duration = Duration::from_secs(60);

/// What a drain does with a pod now.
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

/// A decision that still needs requests.
enum Decision {
    Evict,
    Surge,
    /// The timeout of the drain limits this wait.
    Delay(Reason),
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

    fn decide(&mut self, uid: &str, surges: bool, now: Duration) -> Decision {
        self.pods.set_leaving(uid, false);
        let Some(pod) = self.pods.get(uid).cloned() else { return Decision::Evict };
        let index = pod.workload;
        let workload = &self.pods.workloads[pod.workload];
        if pod.ready_since.is_none() || workload.role != Role::Moves {
            return Decision::Evict;
        }

        let (_, kind, _) = parts(self.pods.name(index));
        let others = workload.steady(now) - u32::from(pod.is_steady(workload.settle(), now));
        let controller =
            workload.controller.as_ref().filter(|_| kind == "Deployment" && workload.living == 1);
        let may_stop = self.count(index).may_stop;
        if !pod.is_replaced
            && !may_stop
            && controller.is_some_and(|(controller, _)| controller.surges(surges))
        {
            return Decision::Surge;
        }
        let is_kept = self.keeps_last_pod(index) || (pod.is_replaced && !may_stop);
        if (self.need(index) < 2 && !is_kept) || others >= self.floor(index) {
            return Decision::Evict;
        }

        let is_last = workload.available() == 1;
        let quiet = now.saturating_sub(workload.changed_at);
        if workload.ending > 0 || workload.available() < workload.ready {
            return Decision::Delay("another pod of its workload must be replaced first".into());
        }
        let is_starting =
            workload.available() > others + 1 || self.pods.unready(index).any(|pod| !pod.is_homeless);
        let has_homeless = self.pods.unready(index).any(|pod| pod.is_homeless);
        let has_budget = workload.has_budget;
        // If no drain has taken the other pods, even one that finds no node is no reason to give this one up.
        let has_lost_to_drains =
            self.need(index) > 1 && workload.taken.values().sum::<u32>() > workload.reserved;
        let is_only_one = is_last && !has_lost_to_drains && !pod.is_replaced;
        let obstacle = self.shortage(index, now);

        match (has_homeless, is_last) {
            _ if is_starting || is_only_one => Decision::Wait(obstacle),
            (true, true) if has_budget => Decision::Evict,
            (true, true) if quiet < NO_NODE => Decision::Wait(obstacle),
            (true, true) => Decision::NoNode(obstacle),
            (true, false) => Decision::Evict,
            (false, false) if quiet >= NO_POD => Decision::Evict,
            (false, _) => Decision::Wait(obstacle),
        }
    }
}

impl Watch {
    /// Decides about a pod on a node. `surges` is the setting of the drain. Fails if its workload has stopped making progress.
    pub(crate) async fn round(&self, node: &str, uid: &str, surges: bool) -> Result<Round> {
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

        if let Some(index) = workload {
            // A resumed drain has had its turn in another process.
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
            let decision = match state.decide(uid, surges, now) {
                Decision::Surge => Decision::Surge,
                decision if is_replaced || !self.settings.only_warns => decision,
                _ => Decision::Evict,
            };
            // No other drain may decide before it sees that this pod leaves.
            if let Decision::Evict = decision {
                state.evict(uid, now);
            }
            decision
        };

        Ok(match decision {
            Decision::Evict => Round::Evict,
            Decision::Surge => Round::Surge,
            Decision::Delay(reason) => Round::Wait(reason),
            Decision::Wait(obstacle) => Round::Wait(self.explain(node, obstacle).await?),
            Decision::NoNode(obstacle) => {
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
