//! The rules for drains, as pure functions of a few numbers. A run takes the numbers from its watch, and the forecast from its
//! timeline, so the two cannot disagree about a rule.
//!
//! | question | function |
//! | --- | --- |
//! | May this node be cordoned now? | [`WorkloadCounts::cordon`] |
//! | Is another node a better choice? | [`WorkloadCounts::delays_drain`] |
//! | May this pod be evicted now? | [`WorkloadCounts::eviction`] |
//! | Does a pod without a place stay? | [`WorkloadCounts::waits_for_room`] |
//! | Which pods leave first? | [`WorkloadCounts::goes_first`] |
//! | Will this PDB ever allow an eviction? | [`Pdb::verdict`] |
//! | May a pod be deleted past its PDB? | [`WorkloadCounts::delays_deletion`] |
//! | Does a pod wait for a sidecar injector? | [`InjectorOutage::holds_clients`] |
//!
//! The other drain rules need the pods themselves:
//!
//! | question | function |
//! | --- | --- |
//! | Is a pod evicted or skipped, or does it block the drain? | `verdict` in `stdlib/src/node/drain/filters.rs` |
//! | May a drain destroy an emptyDir, a Job or a pod without a controller? | `DrainLosses::add` in `stdlib/src/node/drain/emptydir_and_jobs.rs` |
//! | Is an eviction repeated after a 429? | `evict` in `stdlib/src/node/drain/evict_request.rs` |
//! | In which order do a node's pods leave? | `stdlib/src/workloads/eviction/order.rs` |
//! | Would an evicted pod preempt another one? | `stdlib/src/workloads/pre_cordon/preemption.rs` |

use std::time::Duration;

/// How long the last pod stays although its replacement finds no node. The scheduler may only need another try.
const NO_NODE: Duration = Duration::from_secs(30);

/// How long a pod stays, other than the last one, if the controller creates no replacement. An operator may wait for the node.
const NO_POD: Duration = Duration::from_secs(60);

/// The numbers of a workload.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WorkloadCounts {
    /// How many pods it should have.
    pub(crate) size: u32,
    /// How many ready pods it must have again after a drain; 0 if kup does not wait for it.
    pub(crate) need: u32,
    /// Its ready pods that are not leaving.
    pub(crate) available: u32,
    /// Those of them that have been Ready for long enough.
    pub(crate) steady: u32,
    pub(crate) has_budget: bool,
    /// How many pods its PDB lets be missing, if drains queue for it.
    pub(crate) spare: Option<u32>,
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

/// What the other drains of a run mean for a workload.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OtherDrains {
    /// The ready pods that they are about to evict.
    pub(crate) reserved: u32,
}

/// Whether a workload lets the drain of a node begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CordonDecision {
    Proceed,
    /// The node has its only ready pod, whose eviction would wait.
    KeepsLastPod,
    /// It has not recovered from another drain.
    Recovering,
    TooFewReady,
    /// Other cordoned nodes already wait for all that its PDB allows.
    Queued,
}

/// A pod that a drain wants to evict. The forecast leaves out the facts that depend on timing.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PodFacts {
    /// Whether it is not Ready, or nothing replaces it. Such a pod needs no protection.
    pub(crate) is_expendable: bool,
    pub(crate) is_steady: bool,
    /// Whether it is the only pod of a Deployment that gets its new pod first.
    pub(crate) surges: bool,
    /// Whether kup has asked for this new pod already.
    pub(crate) is_replaced: bool,
    /// Whether its node had all ready pods of the workload, and no other node may run them.
    pub(crate) is_pinned: bool,
    /// Whether the controller manager has not observed the last change to its Deployment.
    pub(crate) has_pending_rollout: bool,
    /// Whether a rollout with surplus pods has only just counted it as available.
    pub(crate) is_just_available: bool,
    /// Whether its workload has crashed on another node, and must still prove that it stays up.
    pub(crate) is_suspect: bool,
    /// Whether `health` is `warn` on its node.
    pub(crate) only_warns: bool,
}

/// The state of the pods that a workload lacks.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MissingPodState {
    /// Whether an evicted pod has not ended yet.
    pub(crate) is_ending: bool,
    /// Whether a pod has a node, and is not Ready.
    pub(crate) is_starting: bool,
    /// Whether a pod finds no node, or cannot be created because a required webhook finds none.
    pub(crate) is_unschedulable: bool,
    /// Whether drains have evicted some of them.
    pub(crate) is_drained: bool,
    /// How long no pod of the workload has changed.
    pub(crate) quiet: Duration,
}

/// What a run knows about the room for the pods that a drain is about to take from a workload.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RoomFacts {
    /// For how many of them kup finds no other node.
    pub(crate) without_place: u32,
    /// How many of them are still starting.
    pub(crate) starting: u32,
    /// Whether the plan has counted on room that they no longer find.
    pub(crate) has_lost_room: bool,
    /// Whether the scheduler finds no node for a pod that replaces an evicted one.
    pub(crate) has_pending_replacement: bool,
    /// The lowest number of ready pods that the plan has announced.
    pub(crate) announced: Option<u32>,
}

/// An injector that drains have stopped, as the drain of one of its clients sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InjectorOutage {
    /// Whether its new pods find no node.
    pub(crate) is_unschedulable: bool,
    /// Whether it has left another node, which returns without this drain.
    pub(crate) expects_node: bool,
    /// Whether an injector needs the node of this drain, so that other drains may be waiting for it.
    pub(crate) is_drain_awaited: bool,
}

impl InjectorOutage {
    /// Returns whether the pods that it covers stay. They leave if the wait could never end.
    pub(crate) fn holds_clients(self) -> bool {
        !self.is_unschedulable || (self.expects_node && !self.is_drain_awaited)
    }
}

/// What a drain does with a pod now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EvictionDecision {
    Evict,
    /// It starts a new pod first.
    Surge,
    /// It waits for something else than a new pod, for this reason. The timeout of the drain limits this wait.
    Delay(&'static str),
    /// It waits for a new pod. If nothing changes, the decision is another one after this time.
    Wait(Option<Duration>),
    /// It waits until a crashed pod has stayed up.
    Hold,
    /// The pod is the last one, and the new pods find no node. It stays only if the run has cordoned a node that can take them.
    NoNode,
}

/// A PDB at its best: every pod that can become Ready during a drain has done so.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pdb {
    /// Its healthy pods after the eviction.
    pub(crate) remaining: i32,
    /// Its `desiredHealthy`.
    pub(crate) required: i32,
    /// Whether the operator table says that it is lifted during a drain. An owner alone does not mean this.
    pub(crate) is_lifted: bool,
}

/// Whether a PDB will ever allow an eviction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PdbVerdict {
    Eventually,
    /// Only if its operator lifts it.
    IfLifted,
    Never,
}

impl Pdb {
    pub(crate) fn verdict(self) -> PdbVerdict {
        match (self.remaining >= self.required, self.is_lifted) {
            (true, _) => PdbVerdict::Eventually,
            (false, true) => PdbVerdict::IfLifted,
            (false, false) => PdbVerdict::Never,
        }
    }
}

impl WorkloadCounts {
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

    /// Returns how many of its pods can move at the same time, or `None` if kup knows no limit.
    pub(crate) fn pods_at_once(&self) -> Option<u32> {
        let pods = if self.has_budget { self.spare? } else { self.need.saturating_sub(self.floor()) };
        (self.need > 0).then_some(pods.max(1))
    }

    /// Decides whether the drain of a node can begin. `is_awaited` says whether the run waits for the workload after another drain.
    pub(crate) fn cordon(
        &self,
        own: OwnPods,
        others: OtherDrains,
        is_awaited: impl Fn() -> bool,
    ) -> CordonDecision {
        if self.need == 1 && own.ready == 1 && self.available == 1 && self.keeps_last_pod() {
            return CordonDecision::KeepsLastPod;
        }
        if self.need == 0 {
            return CordonDecision::Proceed;
        }
        if self.has_budget {
            // The API has no queue, so one of many drains could lose against the others for ever.
            let is_booked = self.spare.is_some_and(|spare| others.reserved >= spare.max(1));
            return if is_booked && own.ready > 0 { CordonDecision::Queued } else { CordonDecision::Proceed };
        }
        if own.ready == 0 {
            // A broken pod can leave, and this may repair it. But one that replaces the pod of another drain gets its time.
            return if is_awaited() { CordonDecision::Recovering } else { CordonDecision::Proceed };
        }

        let lacks_only_own = others.reserved == 0 && self.steady + own.gone >= self.need;
        let has_enough = self.steady >= self.floor() + others.reserved + own.steady;
        if lacks_only_own || has_enough { CordonDecision::Proceed } else { CordonDecision::TooFewReady }
    }

    /// Returns whether its PDB would hold the first eviction from a node that may be cordoned. That node would only wait, and
    /// keep its place in the batch.
    pub(crate) fn delays_drain(&self, own: OwnPods, others: OtherDrains) -> bool {
        let missing = self.need.saturating_sub(self.available) + others.reserved;
        self.has_budget && own.ready > 0 && self.spare.is_some_and(|spare| missing >= spare.max(1))
    }

    /// Returns whether it would have fewer ready pods than the plan has announced, if these pods stayed Pending.
    pub(crate) fn needs_room(&self, room: RoomFacts) -> bool {
        let lowest = match (room.announced, self.spare.filter(|_| self.has_budget)) {
            // It may have been scaled down since.
            (Some(announced), _) => announced.min(self.size.saturating_sub(1).max(1)),
            (None, Some(spare)) => self.need.saturating_sub(spare).max(1),
            (None, None) => self.floor(),
        };
        let left = (self.available + room.starting).saturating_sub(room.without_place.max(1));
        self.is_protected && !self.may_stop && left < lowest
    }

    /// Decides whether a drain waits for room. The scheduler has the last word, unless a PDB protects the pods anyway.
    pub(crate) fn waits_for_room(&self, room: RoomFacts) -> bool {
        let is_refused = room.has_pending_replacement && !self.has_budget;
        let lacks_room = if room.without_place > 0 { room.has_lost_room } else { is_refused };
        lacks_room && self.needs_room(room)
    }

    /// Returns whether its `own` ready pods on a drained node leave before the ready pods of other workloads. Its budget lets
    /// `spare` pods be missing. If that is too few and no new pod `is_starting`, the drain may never finish, and the other
    /// workloads would lose their pods for nothing.
    pub(crate) fn goes_first(&self, own: u32, spare: u32, is_starting: impl FnOnce() -> bool) -> bool {
        own > 0 && self.available + spare < self.size + own && !is_starting()
    }

    /// Returns whether a drain must wait before it deletes another ready pod of this workload's PDB. It has removed `gone` of them,
    /// and does not wait for replacements that can only start after it.
    pub(crate) fn delays_deletion(&self, missing: MissingPodState, gone: u32) -> bool {
        let can_recover = missing.is_starting || self.available > self.steady || !missing.is_unschedulable;
        let awaits_other_node = missing.is_drained && self.steady + gone < self.need;
        self.steady < self.need && (can_recover || awaits_other_node)
    }

    /// Decides whether a drain may evict a pod now.
    pub(crate) fn eviction(&self, pod: PodFacts, missing: MissingPodState) -> EvictionDecision {
        let decision = match self.by_numbers(pod, missing) {
            _ if pod.is_expendable => EvictionDecision::Evict,
            // The rollout can still count the evicted pod, and stop the only other one. kubeadm starts one for CoreDNS just
            // before a drain.
            _ if pod.has_pending_rollout && self.available == 2 && self.keeps_last_pod() => {
                EvictionDecision::Delay(
                    "the controller manager has not observed the change to its Deployment yet",
                )
            }
            wait @ EvictionDecision::Wait(_) => wait,
            _ if pod.is_suspect => EvictionDecision::Hold,
            // A rollout stops the old pods as soon as it counts a new one, and the watch shows this a moment later.
            EvictionDecision::Evict if pod.is_just_available && self.size == 2 && self.keeps_last_pod() => {
                EvictionDecision::Delay("it only just became Ready, and its Deployment is rolling out")
            }
            other => other,
        };

        // With `health=warn`, a drain waits only for a new pod that kup itself asks for.
        let is_own_request = decision == EvictionDecision::Surge || pod.is_replaced;
        if pod.only_warns && !is_own_request { EvictionDecision::Evict } else { decision }
    }

    fn by_numbers(&self, pod: PodFacts, missing: MissingPodState) -> EvictionDecision {
        if pod.surges && !pod.is_replaced && !self.may_stop {
            return EvictionDecision::Surge;
        }

        // The pod can leave if no wait can save the workload, if it needs no protection, or if it keeps enough steady pods.
        let others = self.steady.saturating_sub(u32::from(pod.is_steady));
        let is_kept = self.keeps_last_pod() || (pod.is_replaced && !self.may_stop);
        if pod.is_pinned || (self.need < 2 && !is_kept) || others >= self.floor() {
            return EvictionDecision::Evict;
        }

        if missing.is_ending {
            return EvictionDecision::Delay("another pod of its workload must be replaced first");
        }

        // Wait for pods that are starting or settling, because they will soon count.
        let is_last = self.available == 1;
        let is_settling = self.available > others + 1;
        // If no drain has taken the other pods, even one that finds no node is no reason to give this one up.
        let has_lost_to_drains = self.need > 1 && missing.is_drained;
        let is_only_one = is_last && !has_lost_to_drains && !pod.is_replaced;
        if missing.is_starting || is_settling || is_only_one {
            return EvictionDecision::Wait(None);
        }

        // No new pod is on its way: it finds no node, or does not exist. The last pod then stays, unless its successor finds no node
        // and a budget protects it anyway. Other pods leave, but first give the controller some time to create one.
        match (missing.is_unschedulable, is_last) {
            (true, true) if self.has_budget => EvictionDecision::Evict,
            (true, true) if missing.quiet < NO_NODE => EvictionDecision::Wait(Some(NO_NODE - missing.quiet)),
            (true, true) => EvictionDecision::NoNode,
            (false, true) => EvictionDecision::Wait(None),
            (false, false) if missing.quiet < NO_POD => EvictionDecision::Wait(Some(NO_POD - missing.quiet)),
            (_, false) => EvictionDecision::Evict,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a Deployment that has `ready` of its `size` pods.
    fn deployment(ready: u32, size: u32) -> WorkloadCounts {
        let awaited =
            WorkloadCounts { is_protected: true, has_equal_pods: true, ..WorkloadCounts::default() };
        WorkloadCounts { size, need: size, available: ready, steady: ready, ..awaited }
    }

    #[test]
    fn a_node_is_cordoned_only_if_its_workloads_can_spare_its_pods() {
        let alone = OtherDrains::default();
        let with_pdb = WorkloadCounts { has_budget: true, spare: Some(1), ..deployment(2, 3) };
        for (what, counts, here, others, is_awaited, expected) in [
            ("all pods on the node", deployment(3, 3), 3, alone, false, CordonDecision::Proceed),
            (
                "a quarter may be down",
                deployment(8, 8),
                1,
                OtherDrains { reserved: 1 },
                false,
                CordonDecision::Proceed,
            ),
            (
                "but no more",
                deployment(8, 8),
                1,
                OtherDrains { reserved: 2 },
                false,
                CordonDecision::TooFewReady,
            ),
            ("degraded", deployment(2, 3), 1, alone, false, CordonDecision::TooFewReady),
            ("the API enforces a PDB", with_pdb, 1, alone, false, CordonDecision::Proceed),
            (
                "another drain waits for it",
                with_pdb,
                1,
                OtherDrains { reserved: 1 },
                false,
                CordonDecision::Queued,
            ),
            (
                "but not for a broken pod",
                with_pdb,
                0,
                OtherDrains { reserved: 1 },
                false,
                CordonDecision::Proceed,
            ),
            (
                "last of two",
                WorkloadCounts { need: 1, ..deployment(1, 2) },
                1,
                alone,
                false,
                CordonDecision::KeepsLastPod,
            ),
            ("a broken pod", deployment(2, 3), 0, alone, false, CordonDecision::Proceed),
            ("a starting replacement", deployment(2, 3), 0, alone, true, CordonDecision::Recovering),
        ] {
            let own = OwnPods { ready: here, steady: here, gone: 0 };
            assert_eq!(counts.cordon(own, others, || is_awaited), expected, "{what}");
        }
    }

    #[test]
    fn the_last_pod_leaves_only_if_its_replacement_keeps_finding_no_node() {
        let pod = PodFacts { is_steady: true, ..PodFacts::default() };
        let drained = MissingPodState { is_drained: true, ..MissingPodState::default() };
        let pending = MissingPodState { is_unschedulable: true, ..drained };
        for (missing, expected) in [
            (MissingPodState { is_starting: true, ..drained }, EvictionDecision::Wait(None)),
            (pending, EvictionDecision::Wait(Some(NO_NODE))),
            (MissingPodState { quiet: NO_NODE, ..pending }, EvictionDecision::NoNode),
            (MissingPodState { quiet: NO_NODE, is_drained: false, ..pending }, EvictionDecision::Wait(None)),
        ] {
            assert_eq!(deployment(1, 2).eviction(pod, missing), expected, "{missing:?}");
        }
        assert!(matches!(
            deployment(1, 2).eviction(pod, MissingPodState { is_ending: true, ..drained }),
            EvictionDecision::Delay(_)
        ));
    }

    #[test]
    fn each_fact_about_a_pod_decides_its_eviction() {
        let pod = PodFacts { is_steady: true, ..PodFacts::default() };
        for (ready, size, facts, expected) in [
            (2, 2, pod, "Evict"),
            (1, 2, pod, "Wait"),
            (1, 2, PodFacts { is_expendable: true, is_suspect: true, ..pod }, "Evict"),
            (1, 2, PodFacts { is_pinned: true, ..pod }, "Evict"),
            (1, 2, PodFacts { only_warns: true, ..pod }, "Evict"),
            (1, 1, PodFacts { surges: true, only_warns: true, ..pod }, "Surge"),
            (1, 1, PodFacts { surges: true, is_replaced: true, only_warns: true, ..pod }, "Wait"),
            (2, 2, PodFacts { has_pending_rollout: true, ..pod }, "Delay"),
            (3, 3, PodFacts { has_pending_rollout: true, ..pod }, "Evict"),
            (3, 2, PodFacts { is_just_available: true, ..pod }, "Delay"),
            (3, 3, PodFacts { is_suspect: true, ..pod }, "Hold"),
        ] {
            let decision = deployment(ready, size).eviction(facts, MissingPodState::default());
            assert!(
                format!("{decision:?}").starts_with(expected),
                "{ready} of {size}, {facts:?}: {decision:?}"
            );
        }
    }

    #[test]
    fn a_pod_without_a_place_stays_unless_the_plan_has_announced_the_outage() {
        let lost = RoomFacts { without_place: 1, has_lost_room: true, ..RoomFacts::default() };
        let refused = RoomFacts { has_pending_replacement: true, ..RoomFacts::default() };
        let with_pdb = WorkloadCounts { has_budget: true, spare: Some(1), ..deployment(2, 3) };
        for (what, counts, room, expected) in [
            ("the only pod", deployment(1, 1), lost, true),
            ("it has a place", deployment(1, 1), RoomFacts { without_place: 0, ..lost }, false),
            ("it never had one", deployment(1, 1), RoomFacts { has_lost_room: false, ..lost }, false),
            ("announced", deployment(1, 1), RoomFacts { announced: Some(0), ..lost }, false),
            ("worse than announced", deployment(2, 4), RoomFacts { announced: Some(2), ..lost }, true),
            ("scaled down", deployment(4, 4), RoomFacts { announced: Some(8), ..lost }, false),
            ("still starting", deployment(0, 1), RoomFacts { starting: 1, ..lost }, true),
            ("within the usual quarter", deployment(8, 8), RoomFacts { without_place: 2, ..lost }, false),
            ("beyond it", deployment(8, 8), RoomFacts { without_place: 3, ..lost }, true),
            ("beyond its PDB", with_pdb, lost, true),
            ("the scheduler refuses", deployment(3, 4), refused, true),
            ("as announced", deployment(3, 4), RoomFacts { announced: Some(0), ..refused }, false),
            ("its PDB protects it", with_pdb, refused, false),
            ("given up", WorkloadCounts { may_stop: true, ..deployment(1, 2) }, lost, false),
        ] {
            assert_eq!(counts.waits_for_room(room), expected, "{what}");
        }
    }

    #[test]
    fn a_pdb_that_needs_the_evicted_pod_depends_on_its_operator() {
        for (remaining, is_lifted, expected) in [
            (2, false, PdbVerdict::Eventually),
            (2, true, PdbVerdict::Eventually),
            (1, true, PdbVerdict::IfLifted),
            (1, false, PdbVerdict::Never),
        ] {
            assert_eq!(Pdb { remaining, required: 2, is_lifted }.verdict(), expected);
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
