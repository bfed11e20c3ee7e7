//! DaemonSets, which have one pod on each node that fits. Their pods are counted incrementally, because a DaemonSet can
//! have thousands of pods and is updated after each of them changes.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::cache::{ControllerCache, set_member};
use super::workload::{is_almost_right, unless_zero};
use super::{ControllerRound, scheduler};
use crate::object::{self, pod};
use crate::store::{ChangeKind, ObjectChange, ObjectKey};
use crate::world::World;
use crate::world::deletion::delete_pod;

/// The pods and nodes of each DaemonSet, by its UID.
#[derive(Default)]
pub(super) struct DaemonSets(BTreeMap<String, DaemonSet>);

#[derive(Default)]
struct DaemonSet {
    /// The revision of the template that the nodes were compared with.
    revision: String,
    /// The nodes to compare again.
    changed: BTreeSet<String>,
    /// The pods by node, as they were last counted. A terminating pod still occupies its node.
    pods: BTreeMap<String, BTreeMap<ObjectKey, PodState>>,
    counts: DaemonSetCounts,
    /// The nodes that fit.
    desired: BTreeSet<String>,
    /// The nodes that fit and have no pod.
    missing: BTreeSet<String>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct PodState {
    is_available: bool,
    is_updated: bool,
    is_old: bool,
}

#[derive(Default)]
struct DaemonSetCounts {
    all: usize,
    available: usize,
    updated: usize,
    old_available: BTreeSet<ObjectKey>,
    old_unavailable: BTreeSet<ObjectKey>,
}

impl DaemonSets {
    /// Applies a change of a pod of a DaemonSet.
    pub(super) fn pod_changed(&mut self, change: &ObjectChange) {
        let object = change.object();
        let Some(owner) = object::controller(object) else { return };
        let daemon_set = self.0.entry(object::text(owner, "uid").to_string()).or_default();
        let node = pod::node(object).to_string();
        let key = object::key(object);
        let pods = daemon_set.pods.entry(node.clone()).or_default();
        if change.kind != ChangeKind::Deleted {
            daemon_set.counts.all += usize::from(!pods.contains_key(&key));
            pods.entry(key).or_default();
        } else if let Some(state) = pods.remove(&key) {
            daemon_set.counts.all -= 1;
            daemon_set.counts.change(&key, state, PodState::default());
        }
        daemon_set.changed.insert(node);
    }

    /// Applies a change of a node.
    pub(super) fn node_changed(&mut self, node: &str) {
        for daemon_set in self.0.values_mut() {
            daemon_set.changed.insert(node.to_string());
        }
    }
}

impl DaemonSet {
    /// Counts the pods of the changed nodes again. After a change of the template, these are all nodes.
    fn refresh(&mut self, cache: &ControllerCache, template: &Value, revision: &str) {
        if self.revision != revision {
            self.revision = revision.to_string();
            self.changed.extend(cache.nodes.keys().chain(self.pods.keys()).cloned());
        }
        for name in std::mem::take(&mut self.changed) {
            let node = cache.nodes.get(&name).and_then(Option::as_ref);
            let fits = node.is_some_and(|node| scheduler::allows(template, node));
            // A real node controller also sets the pods of a dead node to not ready. The simulation keeps their status.
            let is_alive = node.is_none_or(|n| n.ready);
            let mut is_empty = true;
            for (key, state) in self.pods.get_mut(&name).into_iter().flatten() {
                is_empty = false;
                let Some(pod) = cache.pod(&key.0, &key.1) else { continue };
                let is_updated = pod.revision == revision;
                let new = PodState {
                    is_available: pod.active() && pod.ready && is_alive,
                    is_updated: pod.active() && is_updated,
                    is_old: pod.active() && !is_updated,
                };
                self.counts.change(key, std::mem::replace(state, new), new);
            }
            set_member(&mut self.missing, &name, fits && is_empty);
            set_member(&mut self.desired, &name, fits);
            if is_empty {
                self.pods.remove(&name);
            }
        }
    }
}

impl DaemonSetCounts {
    /// Applies a new state of a pod.
    fn change(&mut self, pod: &ObjectKey, old: PodState, new: PodState) {
        if old == new {
            return;
        }
        self.available = self.available + usize::from(new.is_available) - usize::from(old.is_available);
        self.updated = self.updated + usize::from(new.is_updated) - usize::from(old.is_updated);
        set_member(&mut self.old_available, pod, new.is_old && new.is_available);
        set_member(&mut self.old_unavailable, pod, new.is_old && !new.is_available);
    }
}

/// Creates missing pods, replaces old ones, and updates the status. Returns whether the status is late.
pub(super) fn reconcile(world: &mut World, round: &mut ControllerRound, owner: &Value) -> bool {
    let template = &owner["spec"]["template"];
    let revision = round.cache.revision(owner);
    let state = round.daemon_sets.0.entry(object::uid(owner).to_string()).or_default();
    state.refresh(round.cache, template, revision);
    create_missing_pods(world, owner, state);
    replace_old_pods(world, owner, state);
    write_status(world, owner, state, round.can_be_late)
}

fn create_missing_pods(world: &mut World, owner: &Value, state: &DaemonSet) {
    for node in &state.missing {
        let pod_name = format!("{}-{}", object::name(owner), world.random.suffix());
        let mut new = pod::from_template(owner, &owner["spec"]["template"], &pod_name);
        new["metadata"]["labels"]["controller-revision-hash"] = json!(state.revision);
        new["spec"]["nodeName"] = json!(node);
        world.store.insert("pods", new);
    }
}

/// Deletes as many pods of an old template as the update strategy allows.
fn replace_old_pods(world: &mut World, owner: &Value, state: &DaemonSet) {
    let desired = state.desired.len();
    let DaemonSetCounts { available, updated, old_available, old_unavailable, .. } = &state.counts;
    let unavailable = desired.saturating_sub(*available);
    let strategy = &owner["spec"]["updateStrategy"];
    let allowed = match &strategy["rollingUpdate"]["maxUnavailable"] {
        Value::String(share) => {
            (desired * share.trim_end_matches('%').parse().unwrap_or(0_usize)).div_ceil(100).max(1)
        }
        number => number.as_u64().unwrap_or(1) as usize,
    };
    if strategy["type"] != "OnDelete" && *updated < desired {
        // Old pods that are not available are always replaced, but since 1.31 they count as unavailable. The pod
        // of a dead node stays Terminating, so it blocks the rollout until its node returns or is deleted
        // (kubernetes: pkg/controller/daemon/update.go, `rollingUpdate`).
        let spare = allowed.saturating_sub(unavailable);
        for (namespace, name) in old_unavailable.iter().chain(old_available.iter().take(spare)) {
            delete_pod(world, namespace, name);
        }
    }
}

/// Writes the status, unless it can be late and is almost right. Returns whether it is late.
fn write_status(world: &mut World, owner: &Value, state: &DaemonSet, can_be_late: bool) -> bool {
    let desired = state.desired.len();
    let DaemonSetCounts { all, available, updated, .. } = state.counts;
    let unavailable = desired.saturating_sub(available);
    let counts = [("updatedNumberScheduled", updated as i64), ("numberAvailable", available as i64)];
    if can_be_late && is_almost_right(owner, counts, desired as i64) {
        return true;
    }
    world.store.update_status("daemonsets", owner, |status| {
        status["observedGeneration"] = owner["metadata"]["generation"].clone();
        status["desiredNumberScheduled"] = json!(desired);
        status["currentNumberScheduled"] = json!(desired.min(all));
        status["updatedNumberScheduled"] = json!(updated);
        status["numberReady"] = json!(available);
        status["numberAvailable"] = json!(available);
        unless_zero(status, "numberUnavailable", unavailable as i64);
        status["numberMisscheduled"] = json!(0);
    });
    false
}
