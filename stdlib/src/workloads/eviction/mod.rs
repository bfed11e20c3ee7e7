//! Decides when a drain may evict a pod. A workload with several pods on the node loses them a few at a time, as if it had a PDB, and
//! its last ready pod stays until another one is Ready.

pub(crate) mod bypass_pdbs;
mod injectors;
mod order;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use engine::problem::Reason;
use runtime::action::Context;

use self::injectors::{InjectorHold, Injectors, read_injectors};
use self::order::{EvictionOrder, order};
use super::controller::parts;
use super::health::crashes::{held_on, refuse_crashes_beside};
use super::health::evidence::counts;
use super::placement::{cordoned_for, pinned_workloads};
use super::room::{self, NoRoom};
use super::rules::{EvictionDecision, PodFacts};
use super::wait::explain;
use super::wait::obstacle::{WaitObstacle, shortage};
use super::watch::cluster_model::SCHEDULING_TIME;
use super::watch::pod_cache::{DrainRole, SETTLE};
use super::watch::reads::ReadMoment;
use super::watch::state::{CacheStatus, WatchState};
use super::watch::{WorkloadWatch, lock};
use crate::args::{DrainArgs, VerbArgs};
use crate::verb::Result;

/// What a drain does with a pod now.
pub(crate) enum EvictionAction {
    /// It evicts the pod. If this fails, it must call [`WorkloadWatch::keep`]. With a `resourceVersion`, the decision holds only for
    /// that version of the pod.
    Now(Option<String>),
    /// The pod is the only one of its Deployment, and the user wants a new one first.
    Surge,
    /// The reason, and the cordoned nodes that the pod waits for.
    Later(Reason, Vec<String>),
}

/// Decides when drains may evict their pods.
pub(crate) struct EvictionControl {
    watch: Arc<WorkloadWatch>,
    injectors: Mutex<Injectors>,
    /// By drained node, the workloads that have all their ready pods there, and that no other node may run.
    pinned: Mutex<HashMap<String, Vec<String>>>,
    /// By UID, when a last pod most recently waited for a cordoned node.
    awaited_at: Mutex<HashMap<String, Duration>>,
}

impl EvictionControl {
    pub(crate) fn new(watch: Arc<WorkloadWatch>) -> EvictionControl {
        let (injectors, pinned, awaited_at) = Default::default();
        EvictionControl { watch, injectors, pinned, awaited_at }
    }

    /// Prepares the drain of a node that is not cordoned yet.
    pub(crate) fn prepare(&self, node: &str) {
        let workloads = pinned_workloads(&self.watch, node);
        lock(&self.pinned).insert(node.to_string(), workloads);
    }

    /// Returns the order of the pods that a drain has not evicted yet.
    pub(crate) async fn order(&self, cx: &Context, node: &str, uids: &[&str]) -> Result<EvictionOrder> {
        let drain = DrainArgs::of(cx)?;
        self.watch.note_options(&drain);
        if self.watch.settings.only_warns_at(node) || !self.watch.state().status.is_current() {
            return Ok(EvictionOrder::default());
        }

        // Another process has run the checks before the cordon of a resumed drain.
        if self.watch.state().budgets_at.is_none() {
            self.watch.read_budgets().await?;
        }
        if drain.orders_injectors {
            read_injectors(&self.watch, &self.injectors).await?;
        }
        let state = self.watch.state();
        Ok(order(&state, &lock(&self.injectors), node, uids, self.watch.now()))
    }

    /// Returns whether a pod serves an injector.
    pub(crate) fn is_injector_pod(&self, uid: &str) -> bool {
        let index = self.watch.state().pods.get(uid).map(|pod| pod.workload);
        index.is_some_and(|index| lock(&self.injectors).is_injector(index))
    }

    /// Decides about a pod on a node. `kept` are the pods that its drain can evict next. Fails if the workload that it waits
    /// for has stopped making progress.
    pub(crate) async fn decide(
        &self,
        cx: &Context,
        node: &str,
        uid: &str,
        kept: &[String],
    ) -> Result<EvictionAction> {
        let watch = &*self.watch;
        let later = |reason: Reason| Ok(EvictionAction::Later(reason, Vec::new()));

        // Begin the wait of the node if it has none, and find the workload, unless the pods are not known.
        watch.start_of_wait(node);
        let workload = {
            let state = watch.state();
            match &state.status {
                CacheStatus::Forbidden => return Ok(EvictionAction::Now(None)),
                CacheStatus::Unread => return later("listing the cluster's pods".into()),
                CacheStatus::Broken(why) => return later(why.clone()),
                CacheStatus::Watching | CacheStatus::Listed(_) => {}
            }
            if let Some(why) = state.node_status.problem(Duration::ZERO) {
                return later(if why.is_empty() { "listing the cluster's nodes".into() } else { why });
            }
            let workload = state.pods.get(uid).map(|pod| pod.workload);
            workload.filter(|index| state.pods.workloads[*index].role == DrainRole::Moves)
        };

        refuse_crashes_beside(watch, node).await?;

        // The rules need its PDB and its controller.
        if let Some(index) = workload {
            if watch.state().pods.workloads[index].controller.is_none() {
                watch.read_budgets().await?;
            }
            watch.read_controllers(&[index], ReadMoment::Eviction).await?;
            watch.complete_model(node).await?;
        }

        let drain = DrainArgs::of(cx)?;
        let only_warns = watch.settings.only_warns_at(node);
        let mut blocked_by = Vec::new();
        let (decision, obstacle) = 'decided: {
            let mut state = watch.state();
            let now = watch.now();
            watch.count_accepted(&mut state, node);
            // An earlier decision about this pod does not count.
            state.keep(uid);
            if let Some(NoRoom { obstacle, blocked_by: nodes }) =
                room::check(watch, &mut state, node, Some(uid))
            {
                blocked_by = nodes;
                break 'decided (EvictionDecision::Wait(None), Some(obstacle));
            }

            lock(&self.injectors).note_refusals(&mut state, now);
            let (decision, obstacle) =
                ask_rules(&mut state, uid, &lock(&self.pinned), (drain.surge, only_warns), now);

            let injectors = (drain.orders_injectors && !only_warns).then(|| lock(&self.injectors));
            let hold = injectors.and_then(|all| all.hold(watch, &mut state, cx, node, uid, kept));
            match (hold, decision) {
                (Some(InjectorHold::ForClient(reason)), _) => return later(reason),
                (Some(InjectorHold::ForInjector(obstacle)), _) => {
                    (EvictionDecision::Wait(None), Some(*obstacle))
                }
                (None, EvictionDecision::Evict) => {
                    let injectors = lock(&self.injectors);
                    // An injector waits for the other pods, so they cannot wait for it.
                    let is_rival = |workload| !injectors.is_injector(workload);
                    if room::yields(watch, &mut state, node, uid, kept, is_rival) {
                        return later("its replacement would take the room that another pod needs".into());
                    }
                    // No other drain may decide before it sees that this pod leaves.
                    state.evict(uid, now);
                    return Ok(EvictionAction::Now(version_to_evict(&state, uid, now)));
                }
                (None, EvictionDecision::Delay(why)) => return later(why.into()),
                (None, _) => (decision, obstacle),
            }
        };

        // A wait gets its reason only now, because this needs requests.
        match obstacle {
            Some(obstacle) if decision == EvictionDecision::NoNode => {
                self.without_node(cx, node, uid, obstacle).await
            }
            Some(obstacle) => Ok(EvictionAction::Later(explain(watch, node, obstacle).await?, blocked_by)),
            None => Ok(EvictionAction::Surge),
        }
    }

    /// Decides about a last pod whose replacement is unschedulable. It stays for the cordoned nodes that could run that one, or for
    /// a node that has just returned.
    async fn without_node(
        &self,
        cx: &Context,
        node: &str,
        uid: &str,
        obstacle: WaitObstacle,
    ) -> Result<EvictionAction> {
        let watch = &*self.watch;
        let name = obstacle.pod.as_ref().map_or("", |(name, _)| name);
        let pending = watch.read_pod(parts(&obstacle.place).0, name).await;
        let reason = explain(watch, node, obstacle).await?;
        let Some(pending) = pending else { return Ok(EvictionAction::Later(reason, Vec::new())) };

        let mut nodes = match cordoned_for(&watch.kube, node, &[pending]).await {
            Ok(nodes) => nodes,
            // Only this pod waits: the watch already counts the others of this pass as evicted.
            Err(failure) => return Ok(EvictionAction::Later(reason.because(failure.message), Vec::new())),
        };
        // Only a rollback returns an excluded node.
        nodes.retain(|other| !cx.inventory.excluded.contains(other) || watch.goes_back());

        if !nodes.is_empty() {
            lock(&self.awaited_at).insert(uid.to_string(), watch.now());
        }
        if lock(&self.awaited_at).get(uid).is_some_and(|at| watch.now() < *at + SCHEDULING_TIME) {
            return Ok(EvictionAction::Later(reason, nodes));
        }
        watch.evict(uid);
        Ok(EvictionAction::Now(None))
    }
}

/// Collects the facts about a pod, and asks the rules. A decision to wait for a pod comes with its obstacle. The tuple has the
/// drain's `surge`, and whether `health` is `warn`.
fn ask_rules(
    state: &mut WatchState,
    uid: &str,
    pinned: &HashMap<String, Vec<String>>,
    (surge, only_warns): (bool, bool),
    now: Duration,
) -> (EvictionDecision, Option<WaitObstacle>) {
    let Some(pod) = state.pods.get(uid) else { return (EvictionDecision::Evict, None) };
    let index = pod.workload;
    let (workload, name) = (&state.pods.workloads[index], state.pods.name(index));
    let node = state.pods.node_of(pod);
    let controller = workload.controller.as_ref().map(|(controller, _)| controller);
    let deployment = controller.filter(|_| parts(name).1 == "Deployment");
    let crash = node.and_then(|node| held_on(state, node, Some(index), now));

    let is_new = |after: Duration| pod.is_steady(after, now) && !pod.is_steady(after + SETTLE, now);
    let facts = PodFacts {
        is_expendable: pod.ready_since.is_none() || workload.role != DrainRole::Moves,
        is_steady: pod.is_steady(workload.settle(), now),
        surges: workload.living == 1 && deployment.is_some_and(|own| own.surges(surge)),
        is_replaced: pod.is_replaced,
        is_pinned: node.and_then(|node| pinned.get(node)?.iter().find(|one| *one == name)).is_some(),
        has_pending_rollout: deployment.is_some_and(|own| own.is_behind),
        is_just_available: workload.living > 2 && deployment.is_some_and(|own| is_new(own.min_ready)),
        is_suspect: crash.is_some(),
        only_warns,
    };

    match counts(state, index, now).eviction(facts, state.missing(index, now)) {
        EvictionDecision::Hold => (EvictionDecision::Hold, crash),
        wait @ EvictionDecision::Wait(_) => (wait, Some(shortage(state, index, now))),
        EvictionDecision::NoNode => {
            let without_node = state.refused.get(&index).copied().unwrap_or(index);
            (EvictionDecision::NoNode, Some(shortage(state, without_node, now)))
        }
        other @ (EvictionDecision::Evict | EvictionDecision::Surge | EvictionDecision::Delay(_)) => {
            (other, None)
        }
    }
}

/// Returns the version in which a pod of a Deployment is not Ready. If it becomes Ready before its eviction arrives, a rollout
/// stops the old pods, and it can be the last one. With a disruption budget, the API itself decides.
fn version_to_evict(state: &WatchState, uid: &str, now: Duration) -> Option<String> {
    let pod = state.pods.get(uid)?;
    let version = pod.unready_version.as_deref()?;
    let (_, kind, _) = parts(state.pods.name(pod.workload));
    let counts = counts(state, pod.workload, now);
    (kind == "Deployment" && counts.keeps_last_pod() && !counts.has_budget).then(|| version.to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;
    use crate::api::PodObject;
    use crate::workloads::controller::Controller;
    use crate::workloads::watch::pod_cache::WorkloadId;

    const START: Duration = Duration::from_secs(1000);

    /// Shows the watch a pod of CoreDNS. If it is new and Ready, it has been so for a minute.
    fn see(state: &mut WatchState, uid: &str, version: &str, ready: &str, now: Duration) {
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
    fn rollout() -> (WatchState, WorkloadId) {
        let mut state = WatchState::default();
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
            let mut state = WatchState::default();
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
            assert_eq!(counts(&state, index, START).keeps_last_pod(), priority == 0);
        }
    }

    #[test]
    fn a_starting_pod_is_evicted_only_in_the_version_that_is_not_ready() {
        let (mut state, index) = rollout();
        assert!(matches!(
            ask_rules(&mut state, "new", &HashMap::new(), (false, false), START).0,
            EvictionDecision::Evict
        ));
        assert_eq!(version_to_evict(&state, "new", START).as_deref(), Some("3"));
        assert_eq!(version_to_evict(&state, "old-1", START), None);

        let later = START + SETTLE;
        see(&mut state, "new", "4", "False", later);
        assert_eq!(version_to_evict(&state, "new", later).as_deref(), Some("4"));
        assert_eq!(state.pods.workloads[index].changed_at, START, "a version is no progress");
    }

    #[test]
    fn a_pod_that_has_just_become_ready_in_a_rollout_stays() {
        let (mut state, _) = rollout();
        see(&mut state, "new", "4", "True", START);

        assert!(matches!(
            ask_rules(&mut state, "new", &HashMap::new(), (false, false), START).0,
            EvictionDecision::Delay(_)
        ));
        assert!(matches!(
            ask_rules(&mut state, "new", &HashMap::new(), (false, false), START + SETTLE).0,
            EvictionDecision::Evict
        ));
    }

    #[test]
    fn a_pdb_leaves_the_decision_about_a_starting_pod_to_the_api() {
        let (mut state, index) = rollout();
        state.pods.workloads[index].budgets.push("coredns".to_string());
        assert_eq!(version_to_evict(&state, "new", START), None);
        assert_eq!(version_to_evict(&state, "deleted", START), None);
    }
}
