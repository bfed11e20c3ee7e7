//! Stores the objects of the API with their versions. Objects are JSON values, stored by plural resource, namespace and name.

mod changes;
pub(crate) mod kind;
mod namespace_index;
mod pod_id;
mod pod_index;
pub(crate) mod text;
mod version;

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use serde_json::{Map, Value, json};

pub(crate) use self::changes::{ChangeKind, ObjectChange};
use self::changes::{ChangeLog, MANY_PODS};
use self::kind::KINDS;
pub(crate) use self::kind::ObjectKind;
use self::namespace_index::VersionsByName;
pub(crate) use self::pod_id::PodId;
pub(crate) use self::text::CalculatedValues;
pub(crate) use self::version::ObjectVersion;
use crate::clock::Clock;
use crate::object::{self, pod};
use crate::random::Random;

/// If there are many pods, how many of those that have settled can have a tree, because they were read last.
const MAX_IN_USE: usize = 500;

/// The namespace (empty for cluster-wide objects) and the name.
pub(crate) type ObjectKey = (String, String);

/// All objects of the API.
#[derive(Default)]
pub struct ObjectStore {
    objects: Objects,
    changes: ChangeLog,
    random: Random,
    /// The pods that have settled and got a tree again, in this order.
    in_use: RefCell<VecDeque<ObjectKey>>,
}

/// A copy of all objects at one moment.
#[derive(Clone, Default)]
pub struct StoreSnapshot(Objects);

/// The objects by plural resource, namespace and name.
type Objects = BTreeMap<String, BTreeMap<String, VersionsByName>>;

/// A stored object with its namespace and its name.
pub(crate) type StoredObject<'s> = (&'s str, &'s str, &'s ObjectVersion);

impl ObjectStore {
    /// Creates an empty store.
    pub fn new(clock: Clock, seed: u64) -> ObjectStore {
        ObjectStore {
            changes: ChangeLog::new(clock),
            random: Random::new(seed ^ 0x75_6964),
            ..ObjectStore::default()
        }
    }

    /// Returns an object. For cluster-wide objects the namespace is empty.
    pub fn get(&self, resource: &str, namespace: &str, name: &str) -> Option<&Arc<Value>> {
        self.version(resource, namespace, name).map(|version| self.tree(version))
    }

    /// Returns whether an object exists.
    pub fn has(&self, resource: &str, namespace: &str, name: &str) -> bool {
        self.version(resource, namespace, name).is_some()
    }

    /// Returns all objects of a resource, sorted by namespace and name.
    pub fn list(&self, resource: &str) -> impl Iterator<Item = &Arc<Value>> {
        self.versions_after(resource, "", "").map(move |(.., version)| self.tree(version))
    }

    /// Returns the objects of a resource in one namespace, sorted by name.
    pub fn list_in(&self, resource: &str, namespace: &str) -> impl Iterator<Item = &Arc<Value>> {
        self.versions_in(resource, namespace).map(move |version| self.tree(version))
    }

    /// Returns the same objects for a look at each of them. The trees of thousands of pods do not stay in memory.
    pub fn read_in(&self, resource: &str, namespace: &str) -> impl Iterator<Item = Arc<Value>> {
        self.versions_in(resource, namespace).map(ObjectVersion::read)
    }

    /// Returns the pods with a label such as `app=web` in one namespace, in the same way.
    pub(crate) fn read_pods_with(&self, namespace: &str, label: &str) -> impl Iterator<Item = Arc<Value>> {
        let pods = self.versions_with(label).filter(move |(other, ..)| *other == namespace);
        pods.map(|(.., version)| version.read())
    }

    /// Returns the pods of a node, sorted by namespace and name. For an empty node name, returns the
    /// unscheduled pods.
    pub fn pods_on(&self, node: &str) -> impl Iterator<Item = &Arc<Value>> {
        self.versions_on(node).map(move |(.., version)| self.tree(version))
    }

    /// Returns the pods of a node in one namespace, sorted by name.
    pub fn pods_on_in(&self, node: &str, namespace: &str) -> impl Iterator<Item = &Arc<Value>> {
        let keys = self.changes.pods.on_node(node);
        let pods = self.pods(keys.filter(move |(other, _)| other == namespace));
        pods.map(move |(.., version)| self.tree(version))
    }

    /// Returns the stored version of an object.
    pub(crate) fn version(&self, resource: &str, namespace: &str, name: &str) -> Option<&ObjectVersion> {
        self.objects.get(resource)?.get(namespace)?.get(name)
    }

    /// Returns the objects of a resource after a namespace and a name, sorted by both.
    pub(crate) fn versions_after(
        &self,
        resource: &str,
        namespace: &str,
        name: &str,
    ) -> impl Iterator<Item = StoredObject<'_>> {
        let all = self.objects.get(resource).into_iter();
        let first: (Bound<&str>, Bound<&str>) = (Bound::Included(namespace), Bound::Unbounded);
        let all = all.flat_map(move |all| all.range::<str, _>(first));
        all.flat_map(move |(other, named)| {
            let rest = named.after(if other == namespace { name } else { "" });
            rest.map(move |(name, version)| (other.as_str(), name, version))
        })
    }

    fn versions_in(&self, resource: &str, namespace: &str) -> impl Iterator<Item = &ObjectVersion> {
        let named = self.objects.get(resource).and_then(|all| all.get(namespace));
        named.into_iter().flat_map(|named| named.after("")).map(|(_, version)| version)
    }

    /// Returns the pods of a node, sorted by namespace and name.
    pub(crate) fn versions_on(&self, node: &str) -> impl Iterator<Item = StoredObject<'_>> {
        self.pods(self.changes.pods.on_node(node))
    }

    /// Returns the pods with a label such as `tier=control-plane`, sorted by namespace and name.
    pub(crate) fn versions_with(&self, label: &str) -> impl Iterator<Item = StoredObject<'_>> {
        self.pods(self.changes.pods.with_label(label).into_iter())
    }

    fn pods<'s>(
        &'s self,
        keys: impl Iterator<Item = &'s ObjectKey>,
    ) -> impl Iterator<Item = StoredObject<'s>> {
        let all = self.objects.get("pods");
        keys.filter_map(move |(namespace, name)| {
            Some((namespace.as_str(), name.as_str(), all?.get(namespace)?.get(name)?))
        })
    }

    /// Returns the tree of a stored version. A pod that was at rest is in use then.
    fn tree<'s>(&'s self, version: &'s ObjectVersion) -> &'s Arc<Value> {
        let was_at_rest = version.is_at_rest();
        let tree = version.tree();
        if was_at_rest {
            self.in_use.borrow_mut().push_back(object::key(tree));
        }
        tree
    }

    /// Returns the number of pods on a node.
    pub fn count_on(&self, node: &str) -> usize {
        self.changes.pods.count_on(node)
    }

    /// Returns whether the cluster is so large that the simulation saves time and memory.
    pub(crate) fn has_many_pods(&self) -> bool {
        self.changes.has_many_pods()
    }

    /// Returns the function that sets the status of a pod whose containers are running and ready, and have never restarted.
    pub(crate) fn ready_setter(&self) -> fn(&mut Value, &str) {
        if self.has_many_pods() { pod::set_ready_briefly } else { |pod, now| pod::set_ready(pod, now, 0) }
    }

    /// Stores a new object and sets its UID, version and creation time. Returns `None` if the name is already used.
    pub fn insert(&mut self, resource: &str, mut object: Value) -> Option<Arc<Value>> {
        let (namespace, name) = object::key(&object);
        let named = self.objects.entry(resource.to_string()).or_default().entry(namespace).or_default();
        if named.get(&name).is_some() {
            return None;
        }
        let meta = &mut object["metadata"];
        if meta["uid"].is_null() {
            meta["uid"] = Value::String(self.random.uuid());
        }
        if meta["creationTimestamp"].is_null() {
            meta["creationTimestamp"] = Value::String(self.changes.clock.stamp());
        }
        if has_generation(resource) {
            meta["generation"] = json!(1);
        }
        let mut version = self.changes.record(resource, object, None);
        let stored = settle(&mut version, resource, self.changes.has_many_pods());
        named.insert(&name, version);
        self.rest_others();
        Some(stored)
    }

    /// Stores a new object of a built-in kind. Returns `None` if the name is already used.
    pub fn create(&mut self, object: Value) -> Option<Arc<Value>> {
        let kind = KINDS.iter().find(|kind| object["kind"] == kind.name)?;
        self.insert(&kind.resource, object)
    }

    /// Stores a new object, but only its text. The caller can make the next object from the same tree, and that one gets another UID.
    /// Returns whether the name was free.
    pub(crate) fn insert_text(&mut self, resource: &str, object: &mut Value) -> bool {
        let (namespace, name) = object::key(object);
        if self.has(resource, &namespace, &name) {
            return false;
        }
        object["metadata"]["uid"] = Value::Null;
        let Some(stored) = self.insert(resource, object.take()) else { return false };
        let named = self.objects.get_mut(resource).and_then(|all| all.get_mut(&namespace));
        if let Some(version) = named.and_then(|named| named.get_mut(&name)) {
            version.rest(resource);
        }
        if let Some(change) = self.changes.log.back_mut() {
            change.rest();
        }
        // Nothing else has this tree, so it is not copied.
        *object = Arc::unwrap_or_clone(stored);
        true
    }

    /// Changes an object. Returns `None` if it does not exist. As in the real server, a change without effect
    /// creates no version.
    pub fn update(
        &mut self,
        resource: &str,
        namespace: &str,
        name: &str,
        change: impl FnOnce(&mut Value),
    ) -> Option<Arc<Value>> {
        self.replace(resource, namespace, name, |before| {
            let mut object = before.clone();
            change(&mut object);
            changed(resource, before, object)
        })
    }

    /// Replaces an object, in the same way.
    pub(crate) fn put(&mut self, resource: &str, object: Value) -> Option<Arc<Value>> {
        let (namespace, name) = object::key(&object);
        self.replace(resource, &namespace, &name, |before| changed(resource, before, object))
    }

    /// Changes the status of the stored object with the same name. Most controllers write a status that is already there, and then
    /// this needs no copy of the whole object.
    pub(crate) fn update_status(&mut self, resource: &str, object: &Value, change: impl FnOnce(&mut Value)) {
        self.replace(resource, object::namespace(object), object::name(object), |before| {
            let mut status = object::field(before, "status").clone();
            change(&mut status);
            let is_same = object::same(&status, object::field(before, "status"));
            (!is_same).then(|| with_status(before, status))
        });
    }

    /// Changes an object like [`ObjectStore::update`], but needs no copy of a pod in a large cluster. `change` must only change the status
    /// and the marks of a deleted object. It returns whether it has changed anything.
    pub(crate) fn update_in_place(
        &mut self,
        resource: &str,
        namespace: &str,
        name: &str,
        change: impl FnOnce(&mut Value) -> bool,
    ) -> Option<Arc<Value>> {
        if resource != "pods" || !self.has_many_pods() {
            return self.update(resource, namespace, name, |object| _ = change(object));
        }
        let stored = self.objects.get_mut(resource)?.get_mut(namespace)?.get_mut(name)?;
        self.changes.change_pod(stored, change);
        Some(settle(stored, resource, self.changes.has_many_pods()))
    }

    /// Replaces an object by the next one, unless `next` returns none. Returns the stored object.
    fn replace(
        &mut self,
        resource: &str,
        namespace: &str,
        name: &str,
        next: impl FnOnce(&Value) -> Option<Value>,
    ) -> Option<Arc<Value>> {
        let stored = self.objects.get_mut(resource)?.get_mut(namespace)?.get_mut(name)?;
        let old = stored.awake();
        let Some(object) = next(old.tree()) else { return Some(old.read()) };
        *stored = self.changes.record(resource, object, Some(old));
        Some(settle(stored, resource, self.changes.has_many_pods()))
    }

    /// Removes an object and returns its last state.
    pub fn remove(&mut self, resource: &str, namespace: &str, name: &str) -> Option<Arc<Value>> {
        self.remove_after(resource, namespace, name, |_| ())
    }

    /// Removes an object after a last change, which can change the same as [`ObjectStore::update_in_place`]. Both have the same version.
    pub(crate) fn remove_after(
        &mut self,
        resource: &str,
        namespace: &str,
        name: &str,
        change: impl FnOnce(&mut Value),
    ) -> Option<Arc<Value>> {
        let last = self.objects.get_mut(resource)?.get_mut(namespace)?.remove(name)?.take();
        Some(self.changes.remove(resource, last, change).read())
    }

    /// Returns a copy of all stored objects. A run replaces most pods, so the copy soon has the only version of the old ones, and
    /// many of them must be at rest.
    pub fn snapshot(&self) -> StoreSnapshot {
        let mut objects = self.objects.clone();
        objects.iter_mut().for_each(|(resource, all)| rest_many(resource, all));
        StoreSnapshot(objects)
    }

    /// Restores an earlier copy: removes newer objects and brings back deleted ones. Versions continue to
    /// rise, as after an etcd restore that bumps the revision.
    pub fn restore(&mut self, snapshot: &StoreSnapshot) {
        let saved =
            |resource: &str, namespace: &str, name: &str| snapshot.0.get(resource)?.get(namespace)?.get(name);
        for [resource, namespace, name] in keys(&self.objects) {
            if saved(&resource, &namespace, &name).is_none() {
                self.remove(&resource, &namespace, &name);
            }
        }
        for [resource, namespace, name] in keys(&snapshot.0) {
            let Some(wanted) = saved(&resource, &namespace, &name) else { continue };
            let now = self.version(&resource, &namespace, &name);
            if now.is_some_and(|now| now.is(wanted)) {
                continue;
            }
            let old = now.map(ObjectVersion::awake);
            let object = Arc::unwrap_or_clone(wanted.read());
            let mut stored = self.changes.record(&resource, object, old);
            settle(&mut stored, &resource, self.changes.has_many_pods());
            let all = self.objects.entry(resource).or_default();
            all.entry(namespace).or_default().insert(&name, stored);
        }
    }

    /// Removes the trees of pods that have settled and were not read last.
    fn rest_others(&mut self) {
        let in_use = self.in_use.get_mut();
        while in_use.len() > MAX_IN_USE
            && let Some((namespace, name)) = in_use.pop_front()
        {
            let pods = self.objects.get_mut("pods").and_then(|all| all.get_mut(&namespace));
            if let Some(pod) = pods.and_then(|named| named.get_mut(&name)).filter(|pod| !pod.is_at_rest()) {
                settle(pod, "pods", true);
            }
        }
    }

    /// Begins the log for watches, because the cluster is complete. The controllers must have read all changes.
    pub(crate) fn begin_log(&mut self) {
        self.changes.begin();
        // The first pods have kept their trees.
        if let Some(pods) = self.objects.get_mut("pods") {
            rest_many("pods", pods);
        }
    }
}

/// Returns the next version of an object, or `None` if it has not changed. A new `spec` begins a new generation.
fn changed(resource: &str, before: &Value, mut object: Value) -> Option<Value> {
    // Most changes are in the status, so it is compared first.
    let is_same = |part: &str| object::same(object::field(&object, part), object::field(before, part));
    if is_same("status") && object::same(&object, before) {
        return None;
    }
    if has_generation(resource) && !is_same("spec") {
        object["metadata"]["generation"] = json!(before["metadata"]["generation"].as_u64().unwrap_or(0) + 1);
    }
    Some(object)
}

/// Removes the trees of the objects of a resource, if there are many.
fn rest_many(resource: &str, all: &mut BTreeMap<String, VersionsByName>) {
    if all.values().map(VersionsByName::len).sum::<usize>() > MANY_PODS {
        all.values_mut().flat_map(VersionsByName::all_mut).for_each(|version| version.rest(resource));
    }
}

/// Returns a stored object. If there are many pods, a pod that has settled keeps only its text: no kubelet works on it, because it
/// has no node, is Ready or has finished, and is not being deleted. The pods of `kube-system` keep their trees, because each test of
/// a node reads them.
fn settle(stored: &mut ObjectVersion, resource: &str, has_many_pods: bool) -> Arc<Value> {
    let object = stored.read();
    let is_idle = || pod::node(&object).is_empty() || pod::ready(&object) || pod::finished(&object);
    let may_rest = has_many_pods && resource == "pods" && object::namespace(&object) != "kube-system";
    if may_rest && !object::terminating(&object) && is_idle() {
        stored.rest(resource);
    }
    object
}

/// Returns a copy of an object with another status. It does not copy the old one, which is a large part of the object.
fn with_status(object: &Value, status: Value) -> Value {
    let mut status = Some(status);
    let mut copy = Map::with_capacity(object.as_object().map_or(0, Map::len));
    for (name, value) in object::fields(object) {
        let new = if name == "status" { status.take() } else { None };
        copy.insert(name.clone(), new.unwrap_or_else(|| value.clone()));
    }
    copy.extend(status.map(|status| ("status".to_string(), status)));
    Value::Object(copy)
}

/// Returns the resource, namespace and name of all objects.
fn keys(objects: &Objects) -> Vec<[String; 3]> {
    let mut keys = Vec::new();
    for (resource, all) in objects {
        for (namespace, named) in all {
            let names = named.after("").map(|(name, _)| name.to_string());
            keys.extend(names.map(|name| [resource.clone(), namespace.clone(), name]));
        }
    }
    keys
}

/// Returns whether objects of a resource have a generation. Nodes and namespaces have none. Pods have one
/// since 1.34, but no code here reads it.
fn has_generation(resource: &str) -> bool {
    matches!(
        resource,
        "daemonsets" | "deployments" | "replicasets" | "statefulsets" | "poddisruptionbudgets" | "jobs"
    )
}

#[cfg(test)]
mod tests {

    use super::*;

    fn pod(name: &str, node: &str) -> Value {
        json!({"metadata": {"name": name, "namespace": "shop"}, "spec": {"nodeName": node}})
    }

    #[test]
    fn changes_have_versions_and_pods_are_found_by_node() {
        crate::runtime().block_on(async {
            let mut store = ObjectStore::new(Clock::start(), 1);
            let start = store.revision();
            assert!(store.insert("pods", pod("a", "w1")).is_some());
            assert!(store.insert("pods", pod("a", "w1")).is_none(), "the name is taken");
            store.update("pods", "shop", "a", |p| p["spec"]["nodeName"] = json!("w2"));
            store.update("pods", "shop", "a", |_| ());
            assert_eq!((store.count_on("w1"), store.count_on("w2")), (0, 1));
            store.remove("pods", "shop", "a");
            assert_eq!(store.pods_on("w2").count(), 0);
            let kinds: Vec<ChangeKind> = store.changes_after(start).unwrap().map(|c| c.kind).collect();
            assert_eq!(kinds, [ChangeKind::Added, ChangeKind::Modified, ChangeKind::Deleted]);
        });
    }

    #[test]
    fn one_tree_can_become_several_objects() {
        crate::runtime().block_on(async {
            let [mut texts, mut trees] = [(); 2].map(|()| ObjectStore::new(Clock::start(), 1));
            let mut tree = pod("", "w1");
            for (name, is_free) in [("a", true), ("b", true), ("a", false)] {
                tree["metadata"]["name"] = json!(name);
                assert_eq!(texts.insert_text("pods", &mut tree), is_free);
                trees.insert("pods", pod(name, "w1"));
            }
            assert!(texts.versions_on("w1").all(|(.., version)| version.is_at_rest()));
            let all = |store: &ObjectStore| store.pods_on("w1").cloned().collect::<Vec<_>>();
            assert_eq!((all(&texts), texts.revision()), (all(&trees), trees.revision()));
        });
    }

    #[test]
    fn pods_are_found_by_their_labels() {
        crate::runtime().block_on(async {
            let mut store = ObjectStore::new(Clock::start(), 1);
            for (name, tier) in [("c", "node"), ("b", "control-plane"), ("a", "control-plane")] {
                let mut pod = pod(name, "cp1");
                pod["metadata"]["labels"] = json!({"tier": tier, "app": name});
                store.insert("pods", pod);
            }
            let found = |store: &ObjectStore| {
                let pods = store.versions_with("tier=control-plane");
                pods.map(|(_, name, _)| name.to_string()).collect::<Vec<_>>()
            };
            assert_eq!(found(&store), ["a", "b"]);
            store.update("pods", "shop", "a", |p| p["metadata"]["labels"]["tier"] = json!("node"));
            store.update("pods", "shop", "c", |p| p["metadata"]["labels"]["tier"] = json!("control-plane"));
            store.remove("pods", "shop", "b");
            assert_eq!(found(&store), ["c"]);
        });
    }

    #[test]
    fn objects_are_listed_in_order_from_every_place() {
        crate::runtime().block_on(async {
            let mut store = ObjectStore::new(Clock::start(), 1);
            for (namespace, name) in [("b", "1"), ("a", "2"), ("c", "1"), ("a", "10"), ("b", "3")] {
                store.insert("pods", json!({"metadata": {"name": name, "namespace": namespace}}));
            }
            let keys = |objects: &mut dyn Iterator<Item = &Arc<Value>>| {
                objects.map(|o| format!("{}/{}", object::namespace(o), object::name(o))).collect::<Vec<_>>()
            };
            let after = |namespace: &str, name: &str| {
                let versions = store.versions_after("pods", namespace, name);
                versions.map(|(namespace, name, _)| format!("{namespace}/{name}")).collect::<Vec<_>>()
            };
            let all = ["a/10", "a/2", "b/1", "b/3", "c/1"];
            assert_eq!(keys(&mut store.list("pods")), all);
            assert_eq!(after("a", "10"), all[1..]);
            assert_eq!(after("b", "2"), all[3..]);
            assert_eq!(after("ab", ""), all[2..]);
            assert_eq!(keys(&mut store.list_in("pods", "b")), all[2..4]);
            assert_eq!(keys(&mut store.pods_on("")), all);
            assert_eq!(keys(&mut store.pods_on_in("", "b")), all[2..4]);
        });
    }

    #[test]
    fn what_was_stored_once_is_stored_again_under_new_versions() {
        crate::runtime().block_on(async {
            let mut store = ObjectStore::new(Clock::start(), 1);
            store.insert("pods", pod("a", "w1"));
            store.insert("pods", pod("b", "w1"));
            let snapshot = store.snapshot();
            let before = store.revision();
            store.remove("pods", "shop", "a");
            store.update("pods", "shop", "b", |p| p["spec"]["nodeName"] = json!("w2"));
            store.insert("pods", pod("c", "w2"));
            store.restore(&snapshot);
            let names: Vec<&str> =
                store.pods_on("w1").filter_map(|p| p["metadata"]["name"].as_str()).collect();
            assert_eq!((names, store.count_on("w2")), (vec!["a", "b"], 0));
            assert!(store.revision() > before);
        });
    }

    #[test]
    fn a_snapshot_of_many_objects_has_all_their_fields() {
        crate::runtime().block_on(async {
            let mut store = ObjectStore::new(Clock::start(), 1);
            for number in 0..=MANY_PODS {
                store.insert("pods", pod(&number.to_string(), "w1"));
            }
            let snapshot = store.snapshot();
            let revision = store.revision();
            store.restore(&snapshot);
            assert_eq!(store.revision(), revision, "nothing has changed");
            let old = store.remove("pods", "shop", "7").unwrap();
            store.restore(&snapshot);
            let new = store.get("pods", "shop", "7").unwrap();
            assert_eq!((object::uid(new), pod::node(new)), (object::uid(&old), "w1"));
        });
    }

    #[test]
    fn in_a_large_cluster_pods_rest_after_they_have_settled() {
        crate::runtime().block_on(async {
            let mut store = ObjectStore::new(Clock::start(), 1);
            let start = store.revision();
            let ready = json!({"conditions": [{"type": "Ready", "status": "True"}]});
            let pods: Vec<Arc<Value>> = (0..=MANY_PODS)
                .map(|number| {
                    let mut pod = pod(&number.to_string(), "w1");
                    pod["status"] = ready.clone();
                    store.insert("pods", pod).unwrap()
                })
                .collect();
            let rests = |store: &ObjectStore, number: usize| {
                store.version("pods", "shop", &number.to_string()).unwrap().is_at_rest()
            };
            assert!(!rests(&store, 0) && rests(&store, MANY_PODS));
            let first = store.changes_after(start).unwrap().next().unwrap();
            assert!(first.new.is_at_rest());
            assert_eq!((first.object(), store.unread(start).count()), (&pods[0], pods.len()));

            store.mark_read();
            store.begin_log();
            assert!(rests(&store, 0));
            store.update("pods", "shop", "0", |pod| pod["metadata"]["deletionTimestamp"] = json!("now"));
            let start = store.revision();
            store.update("pods", "shop", "1", |pod| pod["spec"]["nodeName"] = json!("w2"));
            assert!(!rests(&store, 0) && rests(&store, 1));
            let moved = store.unread(start).next().unwrap().into_owned();
            assert_eq!((pod::node(moved.object()), moved.old().as_ref()), ("w2", Some(&pods[1])));
            assert_eq!(store.pods_on("w2").collect::<Vec<_>>(), [moved.object()]);

            // The pod on w2 was read first, so it rests again after many others were read.
            for (number, pod) in pods.iter().enumerate().skip(2).take(MAX_IN_USE) {
                assert_eq!(store.get("pods", "shop", &number.to_string()), Some(pod));
            }
            assert!(!rests(&store, 1) && !rests(&store, 2));
            store.insert("pods", pod("new", "w1"));
            assert!(!rests(&store, 0) && rests(&store, 1) && !rests(&store, 2));
        });
    }

    #[test]
    fn a_status_that_is_already_there_creates_no_version() {
        crate::runtime().block_on(async {
            let mut store = ObjectStore::new(Clock::start(), 1);
            let set =
                json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": {"replicas": 2}, "status": {}});
            store.insert("replicasets", set);
            let count = |store: &mut ObjectStore| {
                let set = store.get("replicasets", "shop", "web").unwrap().clone();
                let ready = |status: &mut Value| status["ready"] = set["spec"]["replicas"].clone();
                store.update_status("replicasets", &set, ready);
                store.revision()
            };
            let first = count(&mut store);
            assert_eq!(count(&mut store), first);
            let set = store.get("replicasets", "shop", "web").unwrap();
            assert_eq!((&set["status"]["ready"], &set["metadata"]["generation"]), (&json!(2), &json!(1)));
            assert_eq!(set["metadata"]["resourceVersion"], first.to_string());
            let new = json!({"metadata": {"name": "new", "namespace": "shop"}});
            store.insert("replicasets", new.clone());
            store.update_status("replicasets", &new, |status| status["ready"] = json!(1));
            assert_eq!(store.get("replicasets", "shop", "new").unwrap()["status"], json!({"ready": 1}));
        });
    }

    #[test]
    fn a_spec_that_changes_has_a_new_generation() {
        crate::runtime().block_on(async {
            let mut store = ObjectStore::new(Clock::start(), 1);
            store
                .insert("deployments", json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": {}}));
            store.update("deployments", "shop", "web", |d| d["status"] = json!({"replicas": 1}));
            let web =
                store.update("deployments", "shop", "web", |d| d["spec"]["replicas"] = json!(2)).unwrap();
            assert_eq!(web["metadata"]["generation"], 2);
        });
    }
}
