//! Decides when a drain may evict a pod. A workload with several pods on the node loses them in rounds, as if it had a disruption
//! budget, and its last ready pod stays until another one is ready.

use std::collections::{BTreeMap, BTreeSet};

use super::controller::parts;
use super::follow::Sight;
use super::injectors::Hold;
use super::pods::{Role, SETTLE, WorkloadId};
use super::rules::{Decision, Missing, PodFacts};
use super::waiting::Obstacle;
use super::workloads::Moment;
use super::{State, Watch};
use crate::verb::*;

/// How long the scheduler may need to use a node after its uncordon. It backs off for up to 10 seconds.
const SCHEDULING_TIME: Duration = Duration::from_secs(15);

/// The next action of a drain for a pod.
pub(crate) enum Round {
    /// It evicts the pod. If this fails, it must call [`Watch::keep`]. With a `resourceVersion`, the decision holds only for
    /// that version of the pod.
    Evict(Option<String>),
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
    /// A rollout has just begun to count the pod.
    Successor,
    Injector(Hold),
    Wait(Obstacle),
    NoNode(Obstacle),
}

impl State {
    /// Counts a pod as missing from now on.
    pub(super) fn evict(&mut self, uid: &str, now: Duration) {
        self.pods.set_leaving(uid, true);
        if let Some(index) = self.pods.get(uid).map(|pod| pod.workload) {
            let workload = &mut self.pods.workloads[index];
            workload.progress = (workload.steady(now), now);
        }
    }

    /// Returns whether a workload has a pod on a node that is not Ready.
    pub(super) fn is_starting(&self, index: WorkloadId) -> bool {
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
        let pinned = self.pods.node_of(pod).and_then(|node| self.pinned.get(node));
        let facts = PodFacts {
            is_pinned: pinned.is_some_and(|all| all.iter().any(|name| name == self.pods.name(index))),
            is_steady: pod.is_steady(workload.settle(), now),
            surges,
            is_replaced: pod.is_replaced,
        };
        let decision = counts.round(facts, || Missing {
            is_ending: workload.ending > 0 || workload.available() < workload.ready,
            is_starting: self.is_starting(index),
            is_homeless: self.pods.workloads[index].homeless > 0,
            is_drained: workload.taken.values().sum::<u32>() > workload.reserved,
            quiet: now.saturating_sub(workload.changed_at),
        });

        // A rollout stops the old pods as soon as it counts a new one, and the watch shows this a moment later.
        let is_successor = deployment.is_some_and(|own| {
            let is_just_counted =
                pod.is_steady(own.min_ready, now) && !pod.is_steady(own.min_ready + SETTLE, now);
            is_just_counted && counts.size == 2 && workload.living > 2 && counts.keeps_last_pod()
        });

        if !matches!(decision, Decision::Wait(_))
            && let Some(obstacle) =
                self.pods.node_of(pod).and_then(|node| self.held_on(node, Some(index), now))
        {
            return Answer::Wait(obstacle);
        }

        match decision {
            Decision::Evict if is_successor => Answer::Successor,
            Decision::Evict => Answer::Evict,
            Decision::Surge => Answer::Surge,
            Decision::Delay => Answer::Delay,
            Decision::Wait(_) => Answer::Wait(self.shortage(index, now)),
            Decision::NoNode => Answer::NoNode(self.shortage(index, now)),
        }
    }

    /// Returns the version in which a pod of a Deployment is not Ready. If it becomes Ready before its eviction arrives, a rollout
    /// stops the old pods, and it can be the last one. With a disruption budget, the API itself decides.
    fn version_to_evict(&self, uid: &str, now: Duration) -> Option<String> {
        let pod = self.pods.get(uid)?;
        let version = pod.unready_version.as_deref()?;
        let (_, kind, _) = parts(self.pods.name(pod.workload));
        let counts = self.counts(pod.workload, now);
        (kind == "Deployment" && counts.keeps_last_pod() && !counts.has_budget).then(|| version.to_string())
    }

    /// Returns the order of the pods that a drain has not evicted yet.
    fn order(&self, node: &str, uids: &[&str], now: Duration) -> Order {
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
            // After a failed drain, the new pod can start on the same node. That does not show that another node has room.
            let starts_elsewhere = || {
                self.pods.unready(index).any(|pod| !pod.is_homeless && self.pods.node_of(pod) != Some(node))
            };
            if let Some(spare) = workload.spare
                && !workload.needs_neighbours
                && !self.is_bypassed(index)
                && self.counts(index, now).goes_first(pods_here.len() as u32, spare, starts_elsewhere)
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
    pub(crate) async fn order(&self, cx: &Context, node: &str, uids: &[&str]) -> Result<Order> {
        let drain = DrainArgs::of(cx)?;
        self.note_bypassed(&drain);
        if self.settings.only_warns_at(node)
            || !matches!(self.state().sight, Sight::Watching | Sight::Listed(_))
        {
            return Ok(Order::default());
        }

        // A resumed drain has had its turn in another process.
        if !self.state().has_budgets {
            self.read_budgets().await?;
        }
        if self.orders_injectors(&drain, node) {
            self.read_injectors().await?;
        }
        Ok(self.state().order(node, uids, self.now()))
    }

    /// Decides about a pod on a node. `kept` are the pods that its drain can evict next. Fails if the workload that it waits
    /// for has stopped making progress.
    pub(crate) async fn round(&self, cx: &Context, node: &str, uid: &str, kept: &[String]) -> Result<Round> {
        // Begin the wait of the node if it has none, and find the workload, unless the pods are not known.
        self.start_of_wait(node);
        let workload = {
            let state = self.state();
            match &state.sight {
                Sight::Forbidden => return Ok(Round::Evict(None)),
                Sight::Unread => return Ok(Round::Wait("listing the cluster's pods".into())),
                Sight::Broken(why) => return Ok(Round::Wait(why.clone())),
                Sight::Watching | Sight::Listed(_) => {}
            }
            let workload = state.pods.get(uid).map(|pod| pod.workload);
            workload.filter(|index| state.pods.workloads[*index].role == Role::Moves)
        };

        self.refuse_crashes_beside(node).await?;

        // The rules need its budget and its controller.
        if let Some(index) = workload {
            if self.state().pods.workloads[index].controller.is_none() {
                self.read_budgets().await?;
            }
            self.read_controllers(&[index], Moment::Eviction).await?;
        }

        let drain = DrainArgs::of(cx)?;
        let (decision, version) = {
            let mut state = self.state();
            let now = self.now();
            self.count_accepted(&mut state, node);
            let is_replaced = state.pods.get(uid).is_some_and(|pod| pod.is_replaced);
            // If kup only warns at this node, the drain does not wait, except for a new pod that kup itself asks for.
            let decision = match state.decide(uid, drain.surge, now) {
                Answer::Surge => Answer::Surge,
                decision if is_replaced || !self.settings.only_warns_at(node) => decision,
                _ => Answer::Evict,
            };
            let hold = if self.orders_injectors(&drain, node) {
                self.injector_hold(&mut state, cx, node, uid, kept)
            } else {
                None
            };
            let decision = match hold {
                Some(hold) => Answer::Injector(hold),
                None => decision,
            };
            // No other drain may decide before it sees that this pod leaves.
            if let Answer::Evict = decision {
                state.evict(uid, now);
            }
            (decision, state.version_to_evict(uid, now))
        };

        // A wait gets its reason only now, because this needs requests.
        Ok(match decision {
            Answer::Evict => Round::Evict(version),
            Answer::Surge => Round::Surge,
            Answer::Delay => Round::Wait("another pod of its workload must be replaced first".into()),
            Answer::Rollout => {
                Round::Wait("the controller manager has not observed the change to its Deployment yet".into())
            }
            Answer::Successor => {
                Round::Wait("it only just became Ready, and its Deployment is rolling out".into())
            }
            Answer::Injector(Hold::ForClient(reason)) => Round::Wait(reason),
            Answer::Injector(Hold::ForInjector(obstacle)) => {
                Round::Wait(self.explain(node, *obstacle).await?)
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

    /// Returns the workloads that have several ready pods, and all of them on one node. Its drain cannot finish unless another
    /// node takes one. With a disruption budget, the API decides.
    pub(crate) fn workloads_only_on(&self, node: &str) -> Vec<String> {
        let state = self.state();
        let now = self.now();

        let mut names = Vec::new();
        for (index, own) in state.workloads_on(node, now) {
            let counts = state.counts(index, now);
            if own.ready >= counts.available.max(2) && counts.keeps_last_pod() && !counts.has_budget {
                names.push(state.pods.name(index).to_string());
            }
        }
        if self.settings.only_warns_at(node) { Vec::new() } else { names }
    }

    /// Returns whether the node selector of a workload fits a worker of the inventory other than `node`.
    pub(crate) fn selects_other_worker(&self, workload: &str, node: &str) -> bool {
        let state = self.state();
        let selector = &state.pods.workloads[workload].node_selector;
        self.session.inventory.nodes.values().any(|other| {
            let is_worker = other.name != node && !other.control_plane && !other.outside_cluster;
            is_worker && selector.iter().all(|(key, value)| other.labels.get(key) == Some(value))
        })
    }

    /// Returns whether a last pod stays for the `cordoned` nodes that could run its replacement, or for one that has just returned.
    pub(crate) fn awaits_node(&self, uid: &str, cordoned: &[String]) -> bool {
        let now = self.now();
        let mut state = self.state();
        if !cordoned.is_empty() {
            state.awaited_node_at.insert(uid.to_string(), now);
        }
        state.awaited_node_at.get(uid).is_some_and(|at| now < *at + SCHEDULING_TIME)
    }

    /// Records the workloads of a node that no other node may run.
    pub(crate) fn note_pinned(&self, node: &str, workloads: Vec<String>) {
        self.state().pinned.insert(node.to_string(), workloads);
    }

    /// Returns whether a rollback of the whole run has started.
    pub(crate) fn goes_back(&self) -> bool {
        self.state().notes.goes_back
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::PodObject;
    use crate::applications::controller::Controller;

    const START: Duration = Duration::from_secs(1000);

    /// Shows the watch a pod of CoreDNS. If it is new and Ready, it has been so for a minute.
    fn see(state: &mut State, uid: &str, version: &str, ready: &str, now: Duration) {
        let owner = json!({
            "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "coredns-5d78c9869d", "uid": "set", "controller": true,
        });
        let pod = json!({
            "metadata": {
                "namespace": "kube-system", "name": uid, "uid": uid, "resourceVersion": version,
                "labels": { "pod-template-hash": "5d78c9869d" }, "ownerReferences": [owner],
            },
            "spec": { "nodeName": "cp1" },
            "status": { "phase": "Running", "conditions": [{ "type": "Ready", "status": ready }] },
        });
        let text = pod.to_string();
        let object: PodObject<'_> = serde_json::from_str(&text).unwrap();
        state.pods.apply(&object, false, (now, Duration::from_secs(60)));
    }

    /// Returns two ready pods, and a new one that is starting.
    fn rollout() -> (State, WorkloadId) {
        let mut state = State::default();
        see(&mut state, "old-1", "1", "True", START);
        see(&mut state, "old-2", "2", "True", START);
        see(&mut state, "new", "3", "False", START);

        let index = state.pods.id_of("kube-system/Deployment/coredns").unwrap();
        let controller = Controller::new(&json!({ "spec": { "replicas": 2 } }));
        state.pods.workloads[index].controller = Some((controller, START));
        (state, index)
    }

    #[test]
    fn a_pod_with_a_negative_priority_that_finds_no_node_is_not_needed() {
        for (priority, need) in [(-10, 1), (0, 2)] {
            let mut state = State::default();
            let mut show = |uid: &str, condition: Json| {
                let owner = json!({ "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "spare", "uid": "set", "controller": true });
                let metadata =
                    json!({ "namespace": "shop", "name": uid, "uid": uid, "ownerReferences": [owner] });
                let pod = json!({ "metadata": metadata, "spec": { "priority": priority }, "status": { "conditions": [condition] } });
                let text = pod.to_string();
                state.pods.apply(&serde_json::from_str(&text).unwrap(), false, (START, START));
            };
            show("spare-0", json!({ "type": "Ready", "status": "True" }));
            show("spare-1", json!({ "type": "PodScheduled", "status": "False" }));
            let index = state.pods.id_of("shop/StatefulSet/spare").unwrap();
            state.pods.workloads[index].ready_at_start = 2;

            assert_eq!(state.need(index), need);
            assert_eq!(state.counts(index, START).keeps_last_pod(), priority == 0);
        }
    }

    #[test]
    fn a_starting_pod_is_evicted_only_in_the_version_that_is_not_ready() {
        let (mut state, index) = rollout();
        assert!(matches!(state.decide("new", false, START), Answer::Evict));
        assert_eq!(state.version_to_evict("new", START).as_deref(), Some("3"));
        assert_eq!(state.version_to_evict("old-1", START), None);

        let later = START + SETTLE;
        see(&mut state, "new", "4", "False", later);
        assert_eq!(state.version_to_evict("new", later).as_deref(), Some("4"));
        assert_eq!(state.pods.workloads[index].changed_at, START, "a version is no progress");
    }

    #[test]
    fn a_pod_that_has_just_become_ready_in_a_rollout_stays() {
        let (mut state, _) = rollout();
        see(&mut state, "new", "4", "True", START);

        assert!(matches!(state.decide("new", false, START), Answer::Successor));
        assert!(matches!(state.decide("new", false, START + SETTLE), Answer::Evict));
    }
}
