//! The rules for drains, as functions of a few numbers. A run takes the numbers from its watch, and the forecast from its timeline,
//! so the two cannot disagree about a rule.

use std::time::Duration;

use super::controller::{Controller, parts};

/// How long the last pod stays although its replacement finds no node. The scheduler may only need another try.
const NO_NODE: Duration = Duration::from_secs(30);

/// How long a pod stays, other than the last one, if the controller creates no replacement. An operator may wait for the node.
const NO_POD: Duration = Duration::from_secs(60);

/// The numbers of a workload.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    /// How many pods it should have.
    pub(crate) size: u32,
    /// How many ready pods it must have again after a drain; 0 if kup does not wait for it.
    pub(crate) need: u32,
    /// Its ready pods that are not leaving.
    pub(crate) available: u32,
    /// Those of them that have been Ready for long enough.
    pub(crate) steady: u32,
    pub(crate) has_budget: bool,
    pub(crate) has_equal_pods: bool,
    /// Whether kup waits for it.
    pub(crate) is_protected: bool,
    /// Whether a person has accepted that it stops.
    pub(crate) may_stop: bool,
}

/// The pods of a workload on one node.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OwnPods {
    pub(crate) ready: u32,
    /// Those of them that have been Ready for long enough.
    pub(crate) steady: u32,
    /// The ready pods that an earlier attempt of this drain has evicted.
    pub(crate) gone: u32,
}

/// A ready pod that a drain wants to evict.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PodFacts {
    pub(crate) is_steady: bool,
    /// Whether it is the only pod of a Deployment that gets its new pod first.
    pub(crate) surges: bool,
    /// Whether kup has asked for this new pod already.
    pub(crate) is_replaced: bool,
    /// Whether its node had all ready pods of the workload, and no other node may run them.
    pub(crate) is_pinned: bool,
}

/// The state of the pods that a workload lacks.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Missing {
    /// Whether an evicted pod has not ended yet.
    pub(crate) is_ending: bool,
    /// Whether a pod has a node, and is not Ready.
    pub(crate) is_starting: bool,
    /// Whether a pod finds no node.
    pub(crate) is_homeless: bool,
    /// Whether drains have evicted some of them.
    pub(crate) is_drained: bool,
    /// How long no pod of the workload has changed.
    pub(crate) quiet: Duration,
}

/// A mutating webhook that drains have stopped, as the drain of one of its clients sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InjectorOutage {
    /// Whether its new pods find no node.
    pub(crate) is_homeless: bool,
    /// Whether it has left another node, which returns without this drain.
    pub(crate) expects_node: bool,
    /// Whether an injector needs the node of this drain, so that other drains may be waiting for it.
    pub(crate) is_drain_awaited: bool,
}

impl InjectorOutage {
    /// Returns whether the pods that it covers stay. They leave if the wait could never end.
    pub(crate) fn holds_clients(self) -> bool {
        !self.is_homeless || (self.expects_node && !self.is_drain_awaited)
    }
}

/// A workload that still lacks pods after its node is back in service.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Recovering<'w> {
    /// `NAMESPACE/KIND/NAME`
    pub(crate) name: &'w str,
    pub(crate) controller: &'w Controller,
    /// Whether its missing pods exist, and have a node.
    pub(crate) is_scheduled: bool,
    /// Whether these nodes have shown that they run pods.
    pub(crate) is_on_proven_nodes: bool,
}

impl Recovering<'_> {
    /// Returns whether the next node may begin without these pods. kup cannot know which workloads form one database, so it
    /// waits for all that can have state.
    pub(crate) fn lets_next_begin(self) -> bool {
        let (_, kind, _) = parts(self.name);
        kind == "Deployment" && self.controller.is_plain && self.is_scheduled && self.is_on_proven_nodes
    }
}

/// What a drain does with a pod now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    Evict,
    /// It starts a new pod first.
    Surge,
    /// It waits until another pod has ended. The timeout of the drain limits this wait.
    Delay,
    /// It waits for a new pod. If nothing changes, the decision is another one after this time.
    Wait(Option<Duration>),
    /// The pod is the last one, and the new pods find no node. It stays only if the run has cordoned a node that can take them.
    NoNode,
}

impl Counts {
    /// Returns whether its last ready pod stays until another one is ready. This depends on the pods that it wants, and not on
    /// those that it had: an earlier run may have broken the others.
    pub(crate) fn keeps_last_pod(&self) -> bool {
        self.is_protected && self.size.max(self.need) > 1 && !self.may_stop
    }

    /// Returns how many ready pods it must keep during drains.
    pub(crate) fn floor(&self) -> u32 {
        if self.has_budget {
            // The API enforces the budget.
            return 1;
        }

        // A rolling update of a Deployment also takes a quarter. The pods of other kinds often need a majority.
        let spare = if self.has_equal_pods { (self.need / 4).max(1) } else { 1 };
        self.need.saturating_sub(spare).max(1)
    }

    /// Returns whether the drain of a node can begin. Other drains are about to take `reserved` ready pods, and `is_recovering`
    /// says whether the run waits for the workload after another drain.
    pub(crate) fn can_spare(
        &self,
        own: OwnPods,
        reserved: u32,
        is_recovering: impl FnOnce() -> bool,
    ) -> bool {
        if self.need == 1 && own.ready == 1 && self.available == 1 && self.keeps_last_pod() {
            // Its eviction would wait, so the node stays in service.
            return false;
        }
        if self.need == 0 || self.has_budget {
            return true;
        }
        if own.ready == 0 {
            // A broken pod can leave, and this may repair it. But one that replaces the pod of another drain gets its time.
            return !is_recovering();
        }

        let lacks_only_own = self.steady + own.gone >= self.need;
        (reserved == 0 && lacks_only_own) || self.steady >= self.floor() + reserved + own.steady
    }

    /// Returns whether its `own` ready pods on a drained node leave before the ready pods of other workloads. Its budget lets
    /// `spare` pods be missing. If that is too few and no new pod `is_starting`, the drain may never finish, and the other
    /// workloads would lose their pods for nothing.
    pub(crate) fn goes_first(&self, own: u32, spare: u32, is_starting: impl FnOnce() -> bool) -> bool {
        own > 0 && self.available + spare < self.size + own && !is_starting()
    }

    /// Returns whether a drain must wait before it deletes another ready pod of this workload's PDB. It has removed `gone` of them,
    /// and does not wait for replacements that can only start after it.
    pub(crate) fn delays_deletion(&self, missing: Missing, gone: u32) -> bool {
        let can_recover = missing.is_starting || self.available > self.steady || !missing.is_homeless;
        let awaits_other_node = missing.is_drained && self.steady + gone < self.need;
        self.steady < self.need && (can_recover || awaits_other_node)
    }

    /// Decides about a ready pod on a drained node.
    pub(crate) fn round(&self, pod: PodFacts, missing: impl FnOnce() -> Missing) -> Decision {
        if pod.surges && !pod.is_replaced && !self.may_stop {
            return Decision::Surge;
        }

        // The pod can leave if no wait can save the workload, if it needs no protection, or if it keeps enough steady pods.
        let others = self.steady.saturating_sub(u32::from(pod.is_steady));
        let is_kept = self.keeps_last_pod() || (pod.is_replaced && !self.may_stop);
        if pod.is_pinned || (self.need < 2 && !is_kept) || others >= self.floor() {
            return Decision::Evict;
        }

        let missing = missing();
        if missing.is_ending {
            return Decision::Delay;
        }

        // Wait for pods that are starting or settling, because they will soon count.
        let is_last = self.available == 1;
        let is_settling = self.available > others + 1;
        // If no drain has taken the other pods, even one that finds no node is no reason to give this one up.
        let has_lost_to_drains = self.need > 1 && missing.is_drained;
        let is_only_one = is_last && !has_lost_to_drains && !pod.is_replaced;
        if missing.is_starting || is_settling || is_only_one {
            return Decision::Wait(None);
        }

        // No new pod is on its way: it finds no node, or does not exist. The last pod then stays, unless its successor finds no node
        // and a budget protects it anyway. Other pods leave, but first give the controller some time to create one.
        match (missing.is_homeless, is_last) {
            (true, true) if self.has_budget => Decision::Evict,
            (true, true) if missing.quiet < NO_NODE => Decision::Wait(Some(NO_NODE - missing.quiet)),
            (true, true) => Decision::NoNode,
            (false, true) => Decision::Wait(None),
            (false, false) if missing.quiet < NO_POD => Decision::Wait(Some(NO_POD - missing.quiet)),
            (_, false) => Decision::Evict,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns a Deployment that has `ready` of its `size` pods.
    fn deployment(ready: u32, size: u32) -> Counts {
        let awaited = Counts { is_protected: true, has_equal_pods: true, ..Counts::default() };
        Counts { size, need: size, available: ready, steady: ready, ..awaited }
    }

    #[test]
    fn the_last_pod_leaves_only_if_its_replacement_keeps_finding_no_node() {
        let pod = PodFacts { is_steady: true, ..PodFacts::default() };
        let last = |missing: Missing| deployment(1, 2).round(pod, || missing);
        let drained = Missing { is_drained: true, ..Missing::default() };
        let homeless = Missing { is_homeless: true, ..drained };

        assert_eq!(deployment(2, 2).round(pod, Missing::default), Decision::Evict);
        assert_eq!(last(Missing { is_ending: true, ..drained }), Decision::Delay);
        assert_eq!(last(Missing { is_starting: true, ..drained }), Decision::Wait(None));
        assert_eq!(last(homeless), Decision::Wait(Some(NO_NODE)));
        assert_eq!(last(Missing { quiet: NO_NODE, ..homeless }), Decision::NoNode);
        assert_eq!(last(Missing { quiet: NO_NODE, is_drained: false, ..homeless }), Decision::Wait(None));
    }

    #[test]
    fn only_a_plain_deployment_lets_the_next_node_begin() {
        let allows = |name: &str, controller: Controller| {
            Recovering { name, controller: &controller, is_scheduled: true, is_on_proven_nodes: true }
                .lets_next_begin()
        };
        let with_volume = |kind: &str| {
            let volumes = json!([{ "name": "tmp", "emptyDir": {} }, { "name": "data", kind: {} }]);
            Controller::new(&json!({ "spec": { "template": { "spec": { "volumes": volumes } } } }))
        };
        let owned = json!({ "metadata": { "ownerReferences": [{ "kind": "CephCluster" }] } });

        assert!(allows("shop/Deployment/web", with_volume("configMap")));
        assert!(!allows("shop/StatefulSet/db", with_volume("configMap")));
        assert!(!allows("shop/Deployment/mon-a", Controller::new(&owned)));
        assert!(!allows("shop/Deployment/unreadable", Controller::default()));
        for kind in ["persistentVolumeClaim", "hostPath", "nfs"] {
            assert!(!allows("shop/Deployment/db", with_volume(kind)), "{kind}");
        }
    }

    #[test]
    fn pods_go_first_while_their_budget_may_keep_them_for_ever() {
        assert!(!deployment(3, 3).goes_first(1, 1, || false));
        assert!(deployment(3, 3).goes_first(1, 0, || false));
        assert!(deployment(2, 3).goes_first(1, 1, || false));
        assert!(!deployment(2, 3).goes_first(1, 1, || true));
    }
}
