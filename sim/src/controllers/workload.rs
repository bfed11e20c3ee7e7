//! Deployments, ReplicaSets and StatefulSets. Creates pods until the wanted number exists, and
//! replaces them when the template changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use engine::hash::{Sha256, hex};
use serde_json::{Value, json};

use super::cache::{ControllerCache, PodSummary};
use super::refusals::{replica_failure, set_replica_failure};
use super::{ControllerRound, NewPod, WorkloadKey, daemon_set};
use crate::api::admission::admit_from_controller;
use crate::object::{self, count, pod};
use crate::store::ObjectKey;
use crate::world::World;
use crate::world::deletion::delete_pod;

/// Returns the resource of an owner's kind, if it controls pods.
pub(super) fn resource_of(kind: &str) -> Option<&'static str> {
    match kind {
        "ReplicaSet" => Some("replicasets"),
        "StatefulSet" => Some("statefulsets"),
        "DaemonSet" => Some("daemonsets"),
        _ => None,
    }
}

/// The progress of each Deployment's rollout, and the time of its last progress.
#[derive(Default)]
pub(super) struct Rollouts(BTreeMap<ObjectKey, Rollout>);

/// The numbers that show whether a rollout makes progress.
#[derive(Clone, Copy)]
struct RolloutCounts {
    generation: i64,
    updated: i64,
    ready: i64,
    available: i64,
    old: i64,
}

impl RolloutCounts {
    /// A new generation starts the deadline again. Otherwise, progress means more updated, ready or available pods, or fewer
    /// old ones.
    fn is_progress_from(self, last: RolloutCounts) -> bool {
        self.generation != last.generation
            || self.updated > last.updated
            || self.ready > last.ready
            || self.available > last.available
            || self.old < last.old
    }
}

struct Rollout {
    counts: RolloutCounts,
    since: Duration,
    deadline: Duration,
    late: bool,
}

impl Rollouts {
    /// Returns the earliest time at which a rollout exceeds its progress deadline.
    pub(super) fn next(&self) -> Option<Duration> {
        let waiting = self.0.values().filter(|rollout| !rollout.late);
        waiting.map(|rollout| rollout.since + rollout.deadline).min()
    }

    /// Returns the rollouts that have exceeded their progress deadline and are not reported yet.
    pub(super) fn overdue(&self, now: Duration) -> impl Iterator<Item = ObjectKey> {
        let late = move |rollout: &Rollout| !rollout.late && rollout.since + rollout.deadline <= now;
        self.0.iter().filter(move |(_, rollout)| late(rollout)).map(|(key, _)| key.clone())
    }

    /// Records the progress of a rollout. Returns whether it has exceeded its progress deadline.
    fn record_progress(
        &mut self,
        key: ObjectKey,
        counts: RolloutCounts,
        deadline: Duration,
        now: Duration,
    ) -> bool {
        let rollout = self.0.entry(key).or_insert(Rollout { counts, since: now, deadline, late: false });
        if counts.is_progress_from(rollout.counts) {
            rollout.since = now;
        }
        rollout.counts = counts;
        rollout.deadline = deadline;
        rollout.late = rollout.since + rollout.deadline <= now;
        rollout.late
    }
}

/// Updates one workload: its pods and its status. Returns whether the status is late.
pub(super) fn reconcile(
    world: &mut World,
    round: &mut ControllerRound,
    (resource, key): &WorkloadKey,
) -> bool {
    let Some(owner) = world.store.get(resource, &key.0, &key.1).cloned() else {
        round.rollouts.0.remove(key);
        delete_orphans(world, round.cache, resource, key);
        return false;
    };
    match resource.as_str() {
        "deployments" => deployment(world, round.cache, round.rollouts, &owner),
        "replicasets" => return replica_set(world, round, &owner),
        "statefulsets" => stateful_set(world, round, &owner),
        "daemonsets" => return daemon_set::reconcile(world, round, &owner),
        _ => (),
    }
    false
}

/// Returns whether a controller has seen the current `spec` of an object.
pub(super) fn is_observed(object: &Value) -> bool {
    object::field_in(object, "status", "observedGeneration")
        == object::field_in(object, "metadata", "generation")
}

/// Returns whether the status of a workload differs only by a few pods, and can be written later. `counts` are `wanted` if the
/// workload is complete. Its status is never late then, because clients wait for it.
pub(super) fn is_almost_right(owner: &Value, counts: [(&str, i64); 2], wanted: i64) -> bool {
    let is_close = |(field, now): &(&str, i64)| 20 * (count(owner, field) - now).abs() <= wanted;
    is_observed(owner) && counts.iter().all(is_close) && counts.iter().any(|(_, now)| *now != wanted)
}

/// Deletes what a deleted workload has left, as the garbage collector does.
fn delete_orphans(world: &mut World, cache: &ControllerCache, resource: &str, key: &ObjectKey) {
    let (namespace, name) = key;
    if resource == "deployments" {
        let sets = world.store.list_in("replicasets", namespace);
        let sets = sets.filter(|set| object::controller(set).is_some_and(|owner| owner["name"] == *name));
        for set in sets.cloned().collect::<Vec<_>>() {
            world.store.remove("replicasets", namespace, object::name(&set));
        }
        return;
    }
    let pods = cache.pods_of_name(resource, key).into_iter();
    for (name, _) in pods.filter(|(_, pod)| !pod.terminating) {
        delete_pod(world, namespace, name);
    }
}

/// Returns the revision of a template: the first ten digits of its digest.
pub(crate) fn template_hash(template: &Value) -> String {
    hex(&Sha256::digest(serde_json::to_vec(template).unwrap_or_default())[..5])
}

fn replicas(object: &Value) -> i64 {
    object::field_in(object, "spec", "replicas").as_i64().unwrap_or(1)
}

fn deployment(world: &mut World, cache: &ControllerCache, rollouts: &mut Rollouts, owner: &Value) {
    let keys = cache.replica_sets.get(object::uid(owner)).into_iter().flatten();
    let sets: Vec<_> =
        keys.filter_map(|key| world.store.get("replicasets", &key.0, &key.1).cloned()).collect();
    let hash = cache.revision(owner);
    let Some(new) = sets.iter().find(|set| *object::field(object::labels(set), "pod-template-hash") == hash)
    else {
        let first = if sets.is_empty() { replicas(owner) } else { 0 };
        world.store.insert("replicasets", replica_set_of(owner, hash, first));
        return;
    };
    roll(world, replicas(owner), &sets, new);
    write_status(world, rollouts, owner, &sets, new);
}

/// Returns the sum of a number in the status of all ReplicaSets.
fn sum(sets: &[Arc<Value>], field: &str) -> i64 {
    sets.iter().map(|set| count(set, field)).sum()
}

/// Scales the new ReplicaSet up, or the old ones down. A quarter of the wanted pods can be added, or be unavailable.
fn roll(world: &mut World, wanted: i64, sets: &[Arc<Value>], new: &Arc<Value>) {
    let surge = (wanted + 3) / 4;
    let unavailable = wanted / 4;
    let mut scale = |set: &Value, to: i64| {
        let namespace = object::namespace(set);
        let name = object::name(set);
        world.store.update("replicasets", namespace, name, |set| set["spec"]["replicas"] = json!(to));
    };
    let total: i64 = sets.iter().map(|set| replicas(set)).sum();
    let more = (wanted - replicas(new)).min(wanted + surge - total);
    if sets.len() == 1 && replicas(new) != wanted {
        scale(new, wanted);
    } else if more > 0 {
        scale(new, replicas(new) + more);
    } else {
        let mut spare = sum(sets, "availableReplicas") - (wanted - unavailable);
        for old in sets.iter().filter(|set| !Arc::ptr_eq(set, new)) {
            let less = replicas(old).min(spare);
            if less > 0 {
                scale(old, replicas(old) - less);
                spare -= less;
            }
        }
    }
}

/// Updates the status of a Deployment from its ReplicaSets.
fn write_status(world: &mut World, rollouts: &mut Rollouts, owner: &Value, sets: &[Arc<Value>], new: &Value) {
    let key = object::key(owner);
    let now = world.clock.stamp();
    let wanted = replicas(owner);
    let updated = count(new, "replicas");
    let [all, ready, available] = ["replicas", "readyReplicas", "availableReplicas"].map(|f| sum(sets, f));
    let is_late = if updated >= wanted && all == updated && available >= wanted {
        rollouts.0.remove(&key);
        false
    } else {
        let seconds = owner["spec"]["progressDeadlineSeconds"].as_u64().unwrap_or(600);
        let generation = owner["metadata"]["generation"].as_i64().unwrap_or(0);
        let counts = RolloutCounts { generation, updated, ready, available, old: all - updated };
        rollouts.record_progress(key, counts, Duration::from_secs(seconds), world.now())
    };
    let refusal = sets.iter().find_map(|set| replica_failure(object::field(set, "status")));
    let clock = world.clock;
    world.store.update_status("deployments", owner, |state| {
        set_replica_failure(state, refusal, clock);
        state["observedGeneration"] = owner["metadata"]["generation"].clone();
        state["replicas"] = json!(all);
        state["updatedReplicas"] = json!(updated);
        state["readyReplicas"] = json!(ready);
        state["availableReplicas"] = json!(available);
        unless_zero(state, "unavailableReplicas", wanted - available);
        let (status, reason) = match available >= wanted - wanted / 4 {
            true => ("True", "MinimumReplicasAvailable"),
            false => ("False", "MinimumReplicasUnavailable"),
        };
        object::set_condition_in(state, ("Available", status, reason, ""), &now);
        if is_late {
            let message = format!("ReplicaSet \"{}\" has timed out progressing.", object::name(new));
            let late = ("Progressing", "False", "ProgressDeadlineExceeded", message.as_str());
            object::set_condition_in(state, late, &now);
        } else {
            let reason = if updated >= wanted { "NewReplicaSetAvailable" } else { "ReplicaSetUpdated" };
            object::set_condition_in(state, ("Progressing", "True", reason, ""), &now);
        }
    });
}

/// Returns the ReplicaSet for the current template of a Deployment.
pub(crate) fn replica_set_of(owner: &Value, hash: &str, replicas: i64) -> Value {
    let mut template = owner["spec"]["template"].clone();
    template["metadata"]["labels"]["pod-template-hash"] = json!(hash);
    let mut selector = owner["spec"]["selector"].clone();
    selector["matchLabels"]["pod-template-hash"] = json!(hash);
    let name = format!("{}-{hash}", object::name(owner));
    let namespace = object::namespace(owner);
    let labels = object::labels(&template);
    let owner = object::owner_reference(owner);
    json!({
        "apiVersion": "apps/v1",
        "kind": "ReplicaSet",
        "metadata": {"name": name, "namespace": namespace, "labels": labels, "ownerReferences": [owner]},
        "spec": {"replicas": replicas, "selector": selector, "template": template},
        "status": {"replicas": 0},
    })
}

/// Creates missing pods, deletes those that are not needed, and updates the status. Returns whether the status is late.
fn replica_set(world: &mut World, round: &mut ControllerRound, owner: &Arc<Value>) -> bool {
    let cache = round.cache;
    let (have, ready) =
        cache.owned.get(object::uid(owner)).map_or((0, 0), |owned| (owned.active, owned.ready));
    let wanted = replicas(owner);
    let refusal =
        if have < wanted { create_pods(world, round, owner, (wanted - have) as usize).err() } else { None };
    match &refusal {
        Some(why) => round.refusals.record(world, "replicasets", owner, &format!("Error creating: {why}")),
        None => round.refusals.forget(owner),
    }
    if have > wanted {
        let mut spare = cache.pods_of(object::uid(owner));
        spare.retain(|(_, p)| p.active());
        spare.sort_by_key(|(name, p)| (p.ready, p.node.is_some(), *name));
        for (name, _) in spare.into_iter().take((have - wanted) as usize) {
            delete_pod(world, object::namespace(owner), name);
        }
    }
    if round.can_be_late && is_almost_right(owner, [("replicas", have), ("readyReplicas", ready)], wanted) {
        return true;
    }
    let clock = world.clock;
    world.store.update_status("replicasets", owner, |status| {
        set_replica_failure(status, refusal.as_deref(), clock);
        status["observedGeneration"] = owner["metadata"]["generation"].clone();
        status["replicas"] = json!(have);
        status["fullyLabeledReplicas"] = json!(have);
        status["readyReplicas"] = json!(ready);
        status["availableReplicas"] = json!(ready);
    });
    false
}

/// Creates pods of a ReplicaSet. They differ only in their names and nodes. Fails with the first refusal of the API.
fn create_pods(
    world: &mut World,
    round: &mut ControllerRound,
    owner: &Arc<Value>,
    count: usize,
) -> Result<(), String> {
    let template = object::field_in(owner, "spec", "template");
    let mut new = pod::from_template(owner, template, "");
    let hosts = round.scheduler.select_early(world, owner, count);
    if let Some((_, host)) = hosts.first() {
        round.scheduler.bind(&mut new, host, &world.clock.stamp());
    }
    let index = round.cache.owned.get_index_of(object::uid(owner)).filter(|_| pod::node(template).is_empty());
    let summary = index.map(|owner| PodSummary::of(&new, None, owner));
    // The next round creates the pods that fit on no node.
    let count = if hosts.is_empty() { count } else { hosts.len() };
    for number in 1..=count {
        let name = format!("{}-{}", object::name(owner), world.random.suffix());
        new["metadata"]["name"] = name.as_str().into();
        admit_from_controller(world, &mut new)?;
        let host = hosts.get(number - 1);
        if let Some((_, host)) = host {
            new["spec"]["nodeName"] = json!(host);
        }
        // These pods are complete, so their trees are not needed.
        let is_stored = if round.is_new && host.is_some() {
            world.store.insert_text("pods", &mut new)
        } else {
            let object = if number < count { new.clone() } else { new.take() };
            world.store.insert("pods", object).is_some()
        };
        if is_stored && let Some(summary) = &summary {
            let pod = PodSummary { node: host.map(|(index, _)| *index), ..summary.clone() };
            round.created.insert(world.store.revision(), NewPod { name, owner: owner.clone(), pod });
        }
    }
    Ok(())
}

fn stateful_set(world: &mut World, round: &mut ControllerRound, owner: &Value) {
    let cache = round.cache;
    let (namespace, name) = object::key(owner);
    let wanted = replicas(owner);
    let hash = cache.revision(owner);
    for index in 0..wanted {
        let pod_name = format!("{name}-{index}");
        if !world.store.has("pods", &namespace, &pod_name) {
            let mut new = pod::from_template(owner, &owner["spec"]["template"], &pod_name);
            new["metadata"]["labels"]["controller-revision-hash"] = json!(hash);
            new["metadata"]["labels"]["statefulset.kubernetes.io/pod-name"] = json!(pod_name);
            for template in object::items(object::field_in(owner, "spec", "volumeClaimTemplates")) {
                let volume = object::name(template);
                pod::add_claim(&mut new["spec"], volume, &format!("{volume}-{pod_name}"));
            }
            if let Err(why) = admit_from_controller(world, &mut new) {
                let message = format!("create Pod {pod_name} in StatefulSet {name} failed error: {why}");
                round.refusals.record(world, "statefulsets", owner, &message);
                break;
            }
            round.refusals.forget(owner);
            world.store.insert("pods", new);
        }
    }
    let pods = cache.pods_of(object::uid(owner));
    let ready = pods.iter().filter(|(_, p)| p.ready && p.active()).count() as i64;
    // A pod without a revision was created by hand. It counts as current.
    let old = |p: &PodSummary| !p.revision.is_empty() && p.revision != hash;
    let updated = pods.iter().filter(|(_, p)| !old(p) && p.active()).count();
    if ready == wanted
        && let Some((name, _)) = pods.iter().rev().find(|(_, p)| old(p))
    {
        delete_pod(world, &namespace, name);
    }
    world.store.update_status("statefulsets", owner, |status| {
        status["observedGeneration"] = owner["metadata"]["generation"].clone();
        status["replicas"] = json!(pods.len());
        status["readyReplicas"] = json!(ready);
        status["availableReplicas"] = json!(ready);
        status["currentReplicas"] = json!(updated);
        status["updatedReplicas"] = json!(updated);
        status["currentRevision"] = json!(format!("{}-{hash}", object::name(owner)));
        status["updateRevision"] = status["currentRevision"].clone();
    });
}

/// Sets a count, or removes the field if the count is 0, as the real server does.
pub(super) fn unless_zero(status: &mut Value, field: &str, count: i64) {
    if count > 0 {
        status[field] = json!(count);
    } else if let Some(status) = status.as_object_mut() {
        status.remove(field);
    }
}
