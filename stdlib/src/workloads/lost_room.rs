//! Finds what has taken the room that the plan had for a pod, by comparing the cluster with the plan's inventory and forecast.

use std::collections::BTreeSet;

use engine::inventory;
use k8s_openapi::api::core::v1::{Node, NodeSpec, Pod, Taint};
use kube::api::ObjectMeta;

use super::controller::{parts, title};
use super::watch::cluster_model::{condition_taint, taints};
use super::watch::pod_cache::{DrainRole, WorkloadId};
use super::watch::state::WatchState;
use super::watch::{WorkloadWatch, returns_in_lane};
use crate::api;
use crate::checks::MOST_NAMED;
use crate::scheduling::cordon::CORDONED;
use crate::verb::first_of;

/// A change since the plan that can leave a pod without a node.
pub(crate) struct LostRoom {
    pub(crate) loss: LostRoomKind,
    /// The nodes that it is about.
    pub(crate) nodes: Vec<String>,
    pub(crate) text: String,
    /// What undoes it, if a command does.
    pub(crate) repair: Option<String>,
}

/// The kinds of changes. Of several, kup names the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LostRoomKind {
    /// The pod could not return to its own node after the drain.
    OwnNode,
    /// The run has drained another node, and returns it.
    Drained,
    /// Someone has cordoned, tainted or relabeled another node.
    Closed,
    /// Another node is broken or gone.
    Down,
    /// The run has cordoned and excluded another node.
    Excluded,
    /// A workload requests more than it did.
    Filled,
    /// Nothing else explains it. The scheduler may have placed the moved pods differently from the forecast.
    Unexplained,
}

impl LostRoom {
    /// Returns the change that matters most for a pod on a node.
    pub(crate) fn find(
        watch: &WorkloadWatch,
        state: &mut WatchState,
        node: &str,
        workload: WorkloadId,
        pod: &Pod,
    ) -> Option<LostRoom> {
        let inventory = state.inventory.clone();
        let in_service =
            inventory.nodes.values().filter(|one| one.ready && !one.unschedulable && !one.outside_cluster);

        let mut usable = BTreeSet::new();
        let (mut direct, mut indirect) = (Vec::new(), Vec::new());
        for other in in_service {
            let change = change_of(watch, state, other, pod);
            if other.name == node {
                let stays_closed =
                    |lost: &LostRoom| lost.loss == LostRoomKind::Closed && !state.is_going_back();
                let own = change.filter(stays_closed);
                direct.extend(own.map(|lost| LostRoom { loss: LostRoomKind::OwnNode, ..lost }));
            } else if state.model.volumes.may_run(&as_planned(other), pod) {
                usable.insert(other.name.as_str());
                direct.extend(change);
            } else {
                // Its pods may have moved to the nodes that this pod needs.
                indirect.extend(
                    change.filter(|lost| matches!(lost.loss, LostRoomKind::Closed | LostRoomKind::Down)),
                );
            }
        }

        // A rollback may be the repair, so it waits only for what others have done.
        let counts = |lost: &LostRoom| !state.is_going_back() || lost.loss == LostRoomKind::Closed;
        direct.retain(counts);
        indirect.retain(counts);
        // Without a forecast, or in a rollback, nobody has promised anything.
        let planned = watch.plan.room.as_ref().filter(|_| !state.is_going_back());
        let unexplained = |text: &str| LostRoom {
            loss: LostRoomKind::Unexplained,
            nodes: Vec::new(),
            text: text.into(),
            repair: None,
        };
        if direct.is_empty() && usable.is_empty() {
            // A single worker and a local volume leave no choice, but a new workload with a node selector is news.
            let is_new = planned.is_some_and(|room| !room.usage.contains_key(state.pods.name(workload)));
            let has_other_worker =
                inventory.nodes.values().any(|other| !other.control_plane && other.name != node);
            if is_new && has_other_worker && !state.model.volumes.has_limited(pod) {
                return Some(unexplained(&format!(
                    "it was created after the plan, and can only run on {node}"
                )));
            }

            // This pod never had another node. But its workload may have lost pods on other ones.
            let is_announced =
                planned.is_some_and(|room| room.lowest.contains_key(state.pods.name(workload)));
            let fewer = is_announced.then(|| unexplained("it has fewer ready pods than the plan counted on"));
            let workload = &state.pods.workloads[workload];
            return merged(indirect).or(fewer).filter(|_| workload.available() < workload.size());
        }
        let shuffled =
            planned.map(|_| unexplained("other pods have taken the room that the plan counted on"));
        merged(direct).or_else(|| filled(watch, state, &usable)).or_else(|| merged(indirect)).or(shuffled)
    }
}

/// Returns the first of the most important changes, with the nodes of all like it.
fn merged(mut changes: Vec<LostRoom>) -> Option<LostRoom> {
    changes.sort_by_key(|change| change.loss);
    let mut changes = changes.into_iter();
    let mut first = changes.next()?;
    let others =
        Vec::from_iter(changes.filter(|other| other.loss == first.loss).flat_map(|other| other.nodes));
    if first.loss == LostRoomKind::OwnNode {
        first.text += ", so they could not return to it either";
    } else if !others.is_empty() {
        first.text += &format!("; also unavailable: {}", first_of(&others, MOST_NAMED));
    }
    first.nodes.extend(others);
    Some(first)
}

/// Returns why a node that was in service at the time of the plan does not take a pod now.
fn change_of(
    watch: &WorkloadWatch,
    state: &WatchState,
    planned: &inventory::Node,
    pod: &Pod,
) -> Option<LostRoom> {
    let name = &planned.name;
    let lost = |loss, text: &str, repair| {
        Some(LostRoom { loss, nodes: vec![name.clone()], text: format!("{name} {text}"), repair })
    };
    let uncordon = format!("run `kubectl uncordon {name}`");

    let Some(node) = state.model.nodes.get(name) else {
        return lost(LostRoomKind::Down, "was deleted", None);
    };
    let is_cordoned = api::is_cordoned(node);
    let is_ours = api::annotation(&node.metadata, CORDONED) == Some(&watch.session.run_id);
    if is_cordoned && state.notes.excluded_nodes.contains(name) {
        let repair = format!("add a node, or fix {name} and {uncordon}");
        return lost(LostRoomKind::Excluded, "is cordoned, and the run has excluded it", Some(repair));
    }
    if is_cordoned && !is_ours && !may_have_cordoned(watch, state, name) {
        return lost(
            LostRoomKind::Closed,
            "was cordoned, not by this run",
            Some(format!("when {name} may take pods, {uncordon}")),
        );
    }

    let before = as_planned(planned);
    if !state.model.volumes.may_run(node, pod) && state.model.volumes.may_run(&before, pod) {
        let is_new = |taint: &&Taint| {
            !taint.key.starts_with("node.kubernetes.io/") && taints(&before).all(|old| !is_same(old, taint))
        };
        return match taints(node).find(is_new) {
            Some(Taint { key, effect, .. }) => {
                let repair =
                    format!("when {name} may take pods, run `kubectl taint node {name} {key}:{effect}-`");
                lost(LostRoomKind::Closed, &format!("has the new taint {key}:{effect}"), Some(repair))
            }
            None => lost(LostRoomKind::Closed, "has other labels than it had in the plan", None),
        };
    }

    if is_cordoned || state.pods.is_reserved(name) {
        // The plan has counted on no node that returns only after all drains.
        return lost(LostRoomKind::Drained, "is drained by this run", None)
            .filter(|_| returns_in_lane(&watch.plan, name));
    }
    let fix = Some(format!("fix {name} or add a node"));
    if !api::is_node_ready(node) {
        return lost(LostRoomKind::Down, "is NotReady", fix);
    }
    condition_taint(node)
        .and_then(|taint| lost(LostRoomKind::Down, &format!("has the taint {}", taint.key), fix))
}

/// Returns whether a command of the playbook may have cordoned a node. That leaves no annotation.
fn may_have_cordoned(watch: &WorkloadWatch, state: &WatchState, node: &str) -> bool {
    let plan = &watch.plan;
    let own = plan.ids().filter(|id| plan.subject(*id) == Some(node)).map(|id| plan.step(id));
    let mut until_drain = own.take_while(|step| step.is_custom() || !step.drains());
    let has_begun = state.expected.contains(node) || state.notes.nodes.contains_key(node);
    has_begun && until_drain.any(|step| step.is_custom())
}

/// Returns the workload that has grown most since the plan, of those with pods on some nodes.
fn filled(watch: &WorkloadWatch, state: &mut WatchState, nodes: &BTreeSet<&str>) -> Option<LostRoom> {
    let planned = &watch.plan.room.as_ref()?.usage;
    let mut grown = Vec::new();
    for (index, now) in state.model.usage() {
        let name = state.pods.name(index);
        // The forecast has one name for the static pods of all nodes.
        let is_static = state.pods.workloads[index].role == DrainRole::Stays && parts(name).1 == "Pod";
        let growth = now.beyond(planned.get(name).copied().unwrap_or_default()).filter(|_| !is_static);
        let mut pods = state.pods.of(index);
        let node = growth.and_then(|_| pods.find_map(|pod| nodes.get(state.pods.node_of(pod)?)));
        grown.extend(growth.zip(node).map(|(growth, node)| (growth, name, *node)));
    }

    let (_, name, node) = grown.into_iter().max()?;
    let text = format!("{} has taken room on {node} since the plan", title(name));
    Some(LostRoom { loss: LostRoomKind::Filled, nodes: vec![node.to_string()], text, repair: None })
}

/// Returns a node with the labels and taints that it had at the time of the plan.
fn as_planned(node: &inventory::Node) -> Node {
    let taints = node.taints.iter().filter_map(|text| {
        let (key, (value, effect)) =
            text.split_once('=').and_then(|(key, rest)| Some((key, rest.split_once(':')?)))?;
        Some(Taint { key: key.into(), value: Some(value.into()), effect: effect.into(), time_added: None })
    });
    let labels = Some(node.labels.clone().into_iter().collect());
    Node {
        metadata: ObjectMeta { name: Some(node.name.clone()), labels, ..ObjectMeta::default() },
        spec: Some(NodeSpec { taints: Some(taints.collect()), ..NodeSpec::default() }),
        status: None,
    }
}

fn is_same(one: &Taint, other: &Taint) -> bool {
    let [value, other_value] = [one, other].map(|taint| taint.value.as_deref().unwrap_or_default());
    one.key == other.key && one.effect == other.effect && value == other_value
}
