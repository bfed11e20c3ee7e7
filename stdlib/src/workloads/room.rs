//! Holds an eviction whose pod would find no node, if the plan has not announced that outage. As Karpenter does, it simulates the
//! scheduling just before the disruption. <https://karpenter.sh/docs/concepts/disruption/>
//!
//! Others change the cluster during a run, so it asks for a place before each cordon and eviction. The watch keeps one model for
//! this, which places pods with the forecast's code and reserves room for each evicted pod. The stored plan says which outages
//! were announced. A rollback has no forecast, so it waits only for a change that others have made. With an autoscaler nothing
//! waits, because it adds a node only for a Pending pod.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use engine::problem::{Reason, RootCause};
use k8s_openapi::api::core::v1::{self, Node};

use super::controller::title;
use super::health::evidence::counts;
use super::lost_room::{LostRoom, LostRoomKind};
use super::rules::RoomFacts;
use super::wait::obstacle::WaitObstacle;
use super::watch::WorkloadWatch;
use super::watch::cluster_model::SCHEDULING_TIME;
use super::watch::pod_cache::{CachedPod, DrainRole, WorkloadId};
use super::watch::state::{RoomWait, WatchState};
use crate::api;
use crate::finding::NOT_RECOVERED;
use crate::scheduling::cordon::UNSCHEDULABLE;
use crate::scheduling::is_about;
use crate::verb::rest_in_parens;

/// Why a drain waits for room.
pub(crate) struct NoRoom {
    pub(crate) obstacle: WaitObstacle,
    /// The drained nodes whose return would help. If only a person can help, this is the node that waits.
    pub(crate) blocked_by: Vec<String>,
}

/// Returns why a node must not be cordoned, or with `leaving`, why the pod with this UID must not be evicted.
pub(crate) fn check(
    watch: &WorkloadWatch,
    state: &mut WatchState,
    node: &str,
    leaving: Option<&str>,
) -> Option<NoRoom> {
    if watch.settings.only_warns_at(node) {
        return None;
    }

    let now = watch.now();
    let held = match leaving {
        Some(uid) => held_with_pod(watch, state, node, uid),
        None => held_workloads(watch, state, node, None),
    };
    let key = leaving.unwrap_or(node);
    if held.is_empty() {
        let obstacle = || WaitObstacle {
            since: now,
            ..WaitObstacle::other(node, "Pending pods get the new room first")
        };
        return awaits_pending_pods(state, key, now)
            .then(|| NoRoom { obstacle: obstacle(), blocked_by: Vec::new() });
    }
    let wait = state.room_waits.entry(key.to_string()).or_insert(RoomWait { began: now, confirmed: now });
    wait.confirmed = now;
    let since = wait.began;
    Some(describe(state, node, &held, since))
}

/// Returns the workload of a pod that must stay, and then the others of its node, so that one pause names them all.
fn held_with_pod(
    watch: &WorkloadWatch,
    state: &mut WatchState,
    node: &str,
    uid: &str,
) -> Vec<(WorkloadId, Option<LostRoom>)> {
    let Some(own) = state.pods.get(uid).map(|pod| pod.workload) else { return Vec::new() };
    let has_place = state.model.without_place(node, &[uid], watch.now()).is_empty();
    if has_place && state.pods.workloads[own].unschedulable == 0 {
        return Vec::new();
    }

    let mut held = held_workloads(watch, state, node, Some(uid));
    let (same, others): (Vec<_>, Vec<_>) =
        held_workloads(watch, state, node, None).into_iter().partition(|(index, _)| *index == own);
    if held.is_empty() && !has_place {
        // Its workload could spare it, but after that change, the drain could not finish anyway.
        let is_named =
            |lost: &LostRoom| !matches!(lost.loss, LostRoomKind::Drained | LostRoomKind::Unexplained);
        held.extend(same.into_iter().filter(|(_, lost)| lost.as_ref().is_some_and(is_named)));
    }
    if !held.is_empty() {
        held.extend(others);
    }
    held
}

/// Returns whether a wait for room goes on, so that the scheduler can first give the new room to the pods that are Pending.
fn awaits_pending_pods(state: &mut WatchState, key: &str, now: Duration) -> bool {
    let is_recent = state.room_waits.get(key).is_some_and(|wait| now < wait.confirmed + SCHEDULING_TIME);
    let waits = is_recent && state.pods.workloads.values().any(|workload| workload.without_node > 0);
    if !waits {
        state.room_waits.remove(key);
    }
    waits
}

/// Returns whether a pod must let others go first, because its replacement would take their last room. `kept` are the pods that the
/// drain can evict next.
pub(crate) fn yields(
    watch: &WorkloadWatch,
    state: &mut WatchState,
    node: &str,
    uid: &str,
    kept: &[String],
    is_rival: impl Fn(WorkloadId) -> bool,
) -> bool {
    if watch.settings.only_warns_at(node) {
        return false;
    }

    // Usually, all pods find a place.
    let now = watch.now();
    let is_next = |other: &&str| *other != uid && state.pods.get(other).is_some_and(|pod| !pod.is_leaving);
    let all = Vec::from_iter([uid].into_iter().chain(kept.iter().map(String::as_str).filter(is_next)));
    let without_place = state.model.without_place(node, &all, now);
    let takes_room = if without_place.contains(&uid) {
        // A StatefulSet creates its new pod only after the old one has ended.
        state.model.fits_into_reserved_room(uid)
    } else if without_place.is_empty() {
        false
    } else {
        let mut at_risk = workloads_at_risk(watch, state, &moving_pods(state, node, None));
        at_risk.retain(|index, facts| {
            // Only the end of the drain counts, when the replacements that have a node are Ready.
            let starting =
                state.pods.unready(*index).filter(|pod| state.pods.node_of(pod).is_some()).count() as u32;
            is_rival(*index) && counts(state, *index, now).needs_room(RoomFacts { starting, ..*facts })
        });
        let is_at_risk =
            |uid: &&str| state.pods.get(uid).is_some_and(|pod| at_risk.contains_key(&pod.workload));
        let rivals = Vec::from_iter(all.iter().copied().filter(is_at_risk));
        let is_spared = !rivals.contains(&uid);
        let mut lacking = |uids: &[&str]| state.model.without_place(node, uids, now).len();
        is_spared && lacking(&[&[uid], &rivals[..]].concat()) > lacking(&rivals)
    };
    takes_room && !has_autoscaler(state)
}

/// Returns the pods that a drain must still evict, or only the one that is `leaving`. A broken pod needs no place.
fn moving_pods(state: &WatchState, node: &str, leaving: Option<&str>) -> Vec<(Arc<str>, CachedPod)> {
    let mut pods = Vec::new();
    for (uid, pod) in state.pods.moving_on(node).filter(|(uid, _)| leaving.is_none_or(|own| own == &***uid)) {
        // Neither does a pod whose surge pod has a node.
        let is_surged = pod.is_replaced && state.pods.workloads[pod.workload].unschedulable == 0;
        if !pod.is_failing && !is_surged {
            pods.push((uid.clone(), pod.clone()));
        }
    }
    pods
}

/// Returns the workloads that cannot spare these pods if they find no place. Most can.
fn workloads_at_risk(
    watch: &WorkloadWatch,
    state: &WatchState,
    pods: &[(Arc<str>, CachedPod)],
) -> BTreeMap<WorkloadId, RoomFacts> {
    let mut all: BTreeMap<WorkloadId, RoomFacts> = BTreeMap::new();
    for (_, pod) in pods {
        let planned = watch.plan.room.as_ref();
        let announced = planned.and_then(|room| room.lowest.get(state.pods.name(pod.workload))).copied();
        // A pod that is not Ready is only starting if its workload has worked before.
        let is_ready = pod.ready_since.is_some();
        if is_ready || announced.is_some() || state.need(pod.workload) > 0 {
            let facts = all.entry(pod.workload).or_insert(RoomFacts { announced, ..RoomFacts::default() });
            facts.without_place += 1;
            facts.starting += u32::from(!is_ready);
        }
    }

    all.retain(|index, facts| {
        let (workload, counts) = (&state.pods.workloads[*index], counts(state, *index, watch.now()));
        let is_accepted = state.notes.before_accepting.contains_key(state.pods.name(*index));
        // Without its own node, an announced outage would never end.
        let is_lasting = || state.model.may_stay_closed(state.pods.node_of(&pods[0].1).unwrap_or_default());
        let needs_room = counts.needs_room(*facts)
            || (is_lasting() && counts.needs_room(RoomFacts { announced: None, ..*facts }));
        // A pod with `nodeName` restarts where it is.
        let is_fixed =
            workload.controller.as_ref().is_some_and(|(controller, _)| controller.node_name.is_some());
        workload.role == DrainRole::Moves && workload.priority >= 0 && !is_accepted && !is_fixed && needs_room
    });
    all
}

/// Returns the workloads that must keep their pods on a node, each with the cause. The scheduler may know one that kup does not.
fn held_workloads(
    watch: &WorkloadWatch,
    state: &mut WatchState,
    node: &str,
    leaving: Option<&str>,
) -> Vec<(WorkloadId, Option<LostRoom>)> {
    let now = watch.now();
    let pods = moving_pods(state, node, leaving);
    let mut held = Vec::new();
    for (index, mut facts) in workloads_at_risk(watch, state, &pods) {
        // Each workload is tried alone, because chance decides how several share the room. The evictions then reserve it. But a pod
        // that must be near others follows them.
        let (own, mut order): (Vec<_>, Vec<_>) = pods.iter().partition(|(_, pod)| pod.workload == index);
        order.retain(|_| state.pods.workloads[index].needs_neighbours);
        let own = Vec::from_iter(own.into_iter().map(|(uid, _)| &**uid));
        let order = Vec::from_iter(order.into_iter().map(|(uid, _)| &**uid).chain(own.iter().copied()));
        let mut homeless = state.model.without_place(node, &order, now);
        homeless.retain(|uid| own.contains(uid));

        facts.without_place = homeless.len() as u32;
        facts.has_pending_replacement = leaving.is_some()
            && !state.is_going_back()
            && state.pods.workloads[index].unschedulable > 0
            && state.missing(index, now).is_drained;
        if homeless.is_empty() && !facts.has_pending_replacement {
            continue;
        }

        let uid = homeless.first().unwrap_or(&own[0]);
        let Some(pod) = state.model.parsed(uid).filter(|pod| !tolerates_cordon(pod)) else { continue };
        let lost = LostRoom::find(watch, state, node, index, &pod);
        facts.has_lost_room = lost.is_some();
        // Without its own node, an announced outage would never end.
        let is_lasting = lost.as_ref().is_some_and(|lost| lost.loss == LostRoomKind::OwnNode);
        let counts = counts(state, index, now);
        let waits = counts.waits_for_room(facts)
            || (is_lasting && counts.waits_for_room(RoomFacts { announced: None, ..facts }));
        if waits && !has_autoscaler(state) && !may_preempt(state, uid, &pod, facts) {
            // The scheduler's verdict on a Pending pod explains more than a guess.
            let has_verdict = state.pods.workloads[index].unschedulable > 0;
            held.push((index, lost.filter(|lost| lost.loss != LostRoomKind::Unexplained || !has_verdict)));
        }
    }
    held
}

fn tolerates_cordon(pod: &v1::Pod) -> bool {
    let mut tolerations = pod.spec.iter().flat_map(|spec| &spec.tolerations).flatten();
    tolerations.any(|toleration| is_about(toleration, UNSCHEDULABLE, "NoSchedule"))
}

/// Returns whether the scheduler makes room for a pod. `pre_cordon/preemption.rs` decides whether that does harm.
fn may_preempt(state: &mut WatchState, uid: &str, pod: &v1::Pod, facts: RoomFacts) -> bool {
    let policy = pod.spec.as_ref().and_then(|spec| spec.preemption_policy.as_deref());
    !facts.has_pending_replacement && policy != Some("Never") && state.model.fits_by_preempting(uid)
}

/// Returns whether an autoscaler runs. It adds a node only for a Pending pod, so waiting would not help.
fn has_autoscaler(state: &WatchState) -> bool {
    let has_label = |node: &Node| api::label(&node.metadata, "karpenter.sh/nodepool").is_some();
    state.has_autoscaler_status == Some(true)
        || state.pods.has_cluster_autoscaler()
        || state.model.nodes.values().any(has_label)
}

/// Describes the wait of a node for some workloads. The first one gives the cause.
fn describe(
    state: &WatchState,
    node: &str,
    held: &[(WorkloadId, Option<LostRoom>)],
    since: Duration,
) -> NoRoom {
    let (name, lost) = (state.pods.name(held[0].0), held[0].1.as_ref());
    let mut reason = Reason::from(format!(
        "waiting for room for the pods of {}{}",
        title(name),
        rest_in_parens(held.len())
    ));
    reason = reason.because(lost.map_or("the scheduler finds no node for a replacement", |lost| &lost.text));

    // A node that the run has excluded does not return by itself.
    let loss = lost.map(|lost| lost.loss);
    let cause = RootCause::cluster().blocking(node);
    let reason = reason.blaming(if loss == Some(LostRoomKind::Excluded) { cause.lasting() } else { cause });

    let repair = lost.and_then(|lost| lost.repair.as_deref()).unwrap_or("add a node or free some room");
    let hint = if state.is_going_back() {
        format!(
            "{repair}, then retry the rollback. To evict the pods anyway, annotate their workloads with kup.dev/health=ignore"
        )
    } else {
        format!(
            "{repair}, then resume the run. If you accept the finding, kup evicts the pods that no PDB protects"
        )
    };
    let finding = |(index, lost): &(WorkloadId, Option<LostRoom>)| {
        let name = state.pods.name(*index);
        let cause = lost.as_ref().map(|lost| format!(": {}", lost.text)).unwrap_or_default();
        let text = format!("no other node can take the pods of {}{cause}", title(name));
        NOT_RECOVERED.at(name, text).with_hint(hint.clone())
    };
    let findings = held.iter().map(finding).collect();

    let blocked_by = match lost {
        Some(lost) if lost.loss == LostRoomKind::Drained => lost.nodes.clone(),
        Some(_) | None => vec![node.to_string()],
    };
    // The scheduler says best why it finds no node.
    let pending = state.pods.unready(held[0].0).find(|pod| pod.is_unschedulable).filter(|_| lost.is_none());
    let pod = pending.map(|pod| (pod.name.to_string(), None));
    NoRoom {
        obstacle: WaitObstacle {
            since,
            findings,
            pod,
            keeps_hint: state.is_going_back(),
            ..WaitObstacle::other(name, reason)
        },
        blocked_by,
    }
}
