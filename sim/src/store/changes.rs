//! The log of changes. Controllers, kubelets, observers and the watches of clients read it.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tokio::sync::watch;

use super::ObjectStore;
use super::pod_index::PodIndex;
use super::version::ObjectVersion;
use crate::clock::Clock;
use crate::object::{self, pod};

/// How many changes a watch can miss before it gets 410.
const LOG: usize = 20_000;

/// How many changes a watch can miss if they are old, or if there are many pods. The log would otherwise need most of the memory.
const SHORT_LOG: usize = 500;

/// The age from which a change is old. A real apiserver keeps changes for the same time.
/// Source: kubernetes/apiserver, pkg/storage/cacher/cacher.go, `DefaultEventFreshDuration`
const FRESH: Duration = Duration::from_secs(75);

/// How many pods can keep their JSON trees. The trees of all pods of a larger cluster would need some gigabytes, so most of its pods
/// have only a text.
pub(super) const MANY_PODS: usize = 10_000;

/// The log, and the data that follows from each change.
#[derive(Default)]
pub(super) struct ChangeLog {
    pub(super) log: VecDeque<ObjectChange>,
    revision: u64,
    /// The last version that the controllers have read.
    read: u64,
    /// Whether the cluster is still being created. Only the controllers read the log then, and they need no old objects.
    is_new: bool,
    changed: watch::Sender<u64>,
    pub(super) clock: Clock,
    pub(super) pods: PodIndex,
}

/// An entry of the log.
#[derive(Clone, Debug)]
pub struct ObjectChange {
    /// The kind of the change.
    pub kind: ChangeKind,
    /// The plural resource, such as `pods`.
    pub resource: String,
    /// The `resourceVersion` that the change created.
    pub revision: u64,
    /// The time of the change, since the start of the cluster.
    pub at: Duration,
    /// The object before the change. `None` for a new object, and in a new cluster.
    pub before: Option<ObjectSummary>,
    /// The version after the change.
    pub(crate) new: ObjectVersion,
    old: Option<OldObject>,
}

/// The kind of a change to an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// The object was created.
    Added,
    /// The object was changed.
    Modified,
    /// The object was deleted.
    Deleted,
}

/// A summary of an object before a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObjectSummary {
    /// Whether it had the same labels.
    pub had_same_labels: bool,
    /// Whether it had the same `spec`.
    pub had_same_spec: bool,
    /// Whether it was a pod with a node.
    pub had_node: bool,
    /// Whether it was being deleted.
    pub was_terminating: bool,
}

/// An object before a change, for the selectors of watches. After a deletion, they can use its last state.
#[derive(Clone, Debug)]
enum OldObject {
    /// The whole object.
    Version(ObjectVersion),
    /// The phase. Selectors can see no other difference.
    Phase(String),
}

impl ObjectSummary {
    fn of(before: &Value, now: &Value) -> ObjectSummary {
        ObjectSummary {
            had_same_labels: object::same(object::labels(before), object::labels(now)),
            had_same_spec: object::same(object::field(before, "spec"), object::field(now, "spec")),
            ..ObjectSummary::same(before)
        }
    }

    /// Describes an object before a change of its status or of its mark as deleted.
    fn same(object: &Value) -> ObjectSummary {
        ObjectSummary {
            had_same_labels: true,
            had_same_spec: true,
            had_node: !pod::node(object).is_empty(),
            was_terminating: object::terminating(object),
        }
    }
}

/// The functions that read the log.
impl ObjectStore {
    /// Returns the newest version.
    pub fn revision(&self) -> u64 {
        self.changes.revision
    }

    /// Returns the changes that a part of the simulation has not read yet: those after a version, oldest first.
    pub(crate) fn unread(&self, revision: u64) -> impl Iterator<Item = Cow<'_, ObjectChange>> {
        // The log still has them, so a range that does not exist is a bug.
        let unread = (self.changes.revision - revision) as usize;
        self.changes.log.range(self.changes.log.len() - unread..).map(ObjectChange::read)
    }

    /// Returns the changes after a version, oldest first. Returns `None` if the log does not reach back that far.
    pub fn changes_after(&self, revision: u64) -> Option<impl Iterator<Item = &ObjectChange>> {
        let skip = usize::try_from(revision.checked_sub(self.oldest())?).ok()?;
        Some(self.changes.log.iter().skip(skip))
    }

    /// Returns the oldest version from which the log can list all changes.
    pub fn oldest(&self) -> u64 {
        self.changes.revision - self.changes.log.len() as u64
    }

    /// Records that the controllers have read all changes so far.
    pub(crate) fn mark_read(&mut self) {
        self.changes.read = self.changes.revision;
    }

    /// Returns a channel that receives the newest version.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.changes.changed.subscribe()
    }
}

impl ChangeLog {
    /// Creates the log of a new cluster.
    pub(super) fn new(clock: Clock) -> ChangeLog {
        ChangeLog { revision: 1, is_new: true, clock, ..ChangeLog::default() }
    }

    /// Begins the log for watches, because the cluster is complete. The controllers must have read all changes.
    pub(super) fn begin(&mut self) {
        self.log.clear();
        self.is_new = false;
    }

    /// Returns whether the cluster is so large that the simulation saves time and memory.
    pub(super) fn has_many_pods(&self) -> bool {
        self.pods.count > MANY_PODS
    }

    /// Records a new object, or one that replaces an old version. Returns it with its new version.
    pub(super) fn record(
        &mut self,
        resource: &str,
        object: Value,
        old: Option<ObjectVersion>,
    ) -> ObjectVersion {
        let before = old.as_ref().map(|old| &**old.tree());
        if resource == "pods" {
            self.pods.change(before, Some(&object));
        }
        let kind = if before.is_some() { ChangeKind::Modified } else { ChangeKind::Added };
        let before = before.map(|before| ObjectSummary::of(before, &object));
        self.add(kind, resource, Arc::new(object), before, old.map(OldObject::Version))
    }

    /// Changes a pod without a copy of it, and records this if `change` returns true. `change` must only change the status and the
    /// marks of a deleted object.
    pub(super) fn change_pod(&mut self, stored: &mut ObjectVersion, change: impl FnOnce(&mut Value) -> bool) {
        self.release_trees();
        let mut object = stored.take();
        let before = ObjectSummary::same(&object);
        let phase = pod::phase(&object).to_string();
        *stored = match change(Arc::make_mut(&mut object)) {
            true => {
                self.add(ChangeKind::Modified, "pods", object, Some(before), Some(OldObject::Phase(phase)))
            }
            false => stored.with_tree(object),
        };
    }

    /// Records that an object was removed after a last change, which can change the same as in [`ChangeLog::change_pod`].
    pub(super) fn remove(
        &mut self,
        resource: &str,
        mut object: Arc<Value>,
        change: impl FnOnce(&mut Value),
    ) -> ObjectVersion {
        self.release_trees();
        if resource == "pods" {
            self.pods.change(Some(&object), None);
        }
        let before = ObjectSummary::same(&object);
        change(Arc::make_mut(&mut object));
        self.add(ChangeKind::Deleted, resource, object, Some(before), None)
    }

    /// Adds a change to the log, and returns the object with its new version. Every change has its own version and one log entry,
    /// so the log is indexed by version.
    fn add(
        &mut self,
        kind: ChangeKind,
        resource: &str,
        mut object: Arc<Value>,
        before: Option<ObjectSummary>,
        old: Option<OldObject>,
    ) -> ObjectVersion {
        self.revision += 1;
        Arc::make_mut(&mut object)["metadata"]["resourceVersion"] = Value::String(self.revision.to_string());
        let new = ObjectVersion::new(object);
        self.log.push_back(ObjectChange {
            kind,
            resource: resource.to_string(),
            revision: self.revision,
            at: self.clock.now(),
            before: before.filter(|_| !self.is_new),
            new: new.clone(),
            old: old.filter(|_| !self.is_new),
        });
        let is_short = self.is_new || self.has_many_pods();
        self.forget(|oldest, now| if is_short || oldest.at + FRESH < now { SHORT_LOG } else { LOG });
        // A restore can make hundreds of thousands of changes before anything reads them.
        if self.has_many_pods()
            && let Some(index) = self.log.len().checked_sub(MANY_PODS + 1)
        {
            self.log[index].rest();
        }
        self.changed.send_replace(self.revision);
        new
    }

    /// Removes the oldest changes, until the log is not longer than `most` returns. Keeps those that the simulation has not read.
    fn forget(&mut self, most: impl Fn(&ObjectChange, Duration) -> usize) {
        let now = self.clock.now();
        while let Some(oldest) = self.log.front() {
            // One round of the controllers can make more changes than `LOG`, and they read them later. All other parts of the
            // simulation read a change before the clock advances, because it only does so when no task has work.
            let is_unread = oldest.revision > self.read || (oldest.at >= now && !self.is_new);
            if is_unread || self.log.len() <= most(oldest, now) {
                break;
            }
            self.log.pop_front();
        }
    }

    /// Removes all changes that the simulation has read, if there are many pods. As long as the log has the tree of a pod too, a
    /// change of the pod needs a copy.
    fn release_trees(&mut self) {
        if self.has_many_pods() {
            self.forget(|_, _| 0);
        }
    }
}

impl ObjectChange {
    /// Returns the object after the change. After a deletion, this is its last state with the new version.
    pub fn object(&self) -> &Arc<Value> {
        self.new.tree()
    }

    /// Returns this change for a reader that can be late. The log would keep what an old change must parse, and a new cluster can
    /// have hundreds of thousands of changes.
    pub(crate) fn read(&self) -> Cow<'_, ObjectChange> {
        if self.new.is_at_rest() { Cow::Owned(self.clone()) } else { Cow::Borrowed(self) }
    }

    /// Returns the object before the change, as far as the selectors of a watch can see it.
    pub(crate) fn old(&self) -> Option<Arc<Value>> {
        match &self.old {
            Some(OldObject::Version(old)) => Some(old.read()),
            Some(OldObject::Phase(phase)) => {
                let mut object = self.object().clone();
                Arc::make_mut(&mut object)["status"]["phase"] = Value::String(phase.clone());
                Some(object)
            }
            None => (self.kind == ChangeKind::Deleted).then(|| self.object().clone()),
        }
    }

    /// Removes the trees. The texts stay for watches.
    pub(super) fn rest(&mut self) {
        self.new.rest(&self.resource);
        if let Some(OldObject::Version(old)) = &mut self.old {
            old.rest(&self.resource);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(name: &str, node: &str) -> Value {
        json!({"metadata": {"name": name, "namespace": "shop"}, "spec": {"nodeName": node}})
    }

    #[test]
    fn the_log_keeps_what_is_not_read() {
        crate::runtime().block_on(async {
            let mut store = ObjectStore::new(Clock::start(), 1);
            store.begin_log();
            let start = store.revision();
            let add = |store: &mut ObjectStore, name: &str| store.insert("configmaps", pod(name, ""));
            (0..=LOG).for_each(|number| drop(add(&mut store, &number.to_string())));
            tokio::time::sleep(Duration::from_millis(1)).await;
            add(&mut store, "new");
            assert_eq!(store.unread(start).count(), LOG + 2, "the controllers have read nothing");
            let new = store.revision() - 1;
            store.mark_read();
            add(&mut store, "newer");
            assert!(store.changes_after(start).is_none());
            assert_eq!(store.changes_after(store.oldest()).unwrap().count(), LOG);
            (0..=LOG).for_each(|number| drop(store.remove("configmaps", "shop", &number.to_string())));
            store.mark_read();
            add(&mut store, "newest");
            assert_eq!(store.unread(new).count(), LOG + 4, "other parts can still read them");
        });
    }

    #[test]
    #[should_panic]
    fn a_part_of_the_simulation_cannot_miss_a_change_silently() {
        crate::runtime().block_on(async {
            let mut store = ObjectStore::new(Clock::start(), 1);
            let start = store.revision();
            store.insert("pods", pod("a", "w1"));
            store.begin_log();
            store.unread(start).for_each(drop);
        });
    }

    #[test]
    fn the_log_keeps_few_old_changes() {
        crate::runtime().block_on(async {
            let mut store = ObjectStore::new(Clock::start(), 1);
            store.begin_log();
            let start = store.revision();
            for number in 0..=SHORT_LOG {
                store.insert("pods", pod(&number.to_string(), "w1"));
            }
            store.mark_read();
            tokio::time::sleep(FRESH - Duration::from_secs(1)).await;
            store.insert("pods", pod("fresh", "w1"));
            assert!(store.changes_after(start).is_some());
            tokio::time::sleep(Duration::from_secs(2)).await;
            store.insert("pods", pod("last", "w1"));
            assert!(store.changes_after(start).is_none());
            assert_eq!(store.changes_after(store.oldest()).unwrap().count(), SHORT_LOG);
        });
    }

    #[test]
    fn a_pod_of_a_large_cluster_is_changed_without_a_copy() {
        crate::runtime().block_on(async {
            let mut store = ObjectStore::new(Clock::start(), 1);
            (0..MANY_PODS).for_each(|number| drop(store.insert("pods", pod(&number.to_string(), "w1"))));
            store.mark_read();
            store.begin_log();
            let created = Arc::as_ptr(&store.insert("pods", pod("new", "w1")).unwrap());
            let change = |store: &mut ObjectStore, change: fn(&mut Value) -> bool| {
                Arc::as_ptr(&store.update_in_place("pods", "shop", "new", change).unwrap())
            };
            let start = |pod: &mut Value| {
                pod["status"]["phase"] = json!("Running");
                true
            };
            let started = change(&mut store, start);
            assert_ne!(started, created, "the controllers have not read the new pod");

            let revision = store.revision();
            store.mark_read();
            tokio::time::sleep(Duration::from_millis(1)).await;
            assert_eq!((change(&mut store, |_| false), store.revision()), (started, revision));
            let delete = |pod: &mut Value| {
                pod["metadata"]["deletionTimestamp"] = json!("now");
                true
            };
            assert_eq!(change(&mut store, delete), started);
            let deleted = store.unread(revision).next().unwrap().into_owned();
            assert!(object::terminating(deleted.object()));
            let before = ObjectSummary {
                had_same_labels: true,
                had_same_spec: true,
                had_node: true,
                was_terminating: false,
            };
            assert_eq!(deleted.before, Some(before));
            drop(deleted);

            store.mark_read();
            tokio::time::sleep(Duration::from_millis(1)).await;
            let last = store.remove("pods", "shop", "new").unwrap();
            assert_eq!((Arc::as_ptr(&last), store.count_on("w1")), (started, MANY_PODS));
        });
    }

    #[test]
    fn a_watch_knows_the_object_before_each_change() {
        crate::runtime().block_on(async {
            for others in [0, MANY_PODS] {
                let mut store = ObjectStore::new(Clock::start(), 1);
                (0..others).for_each(|number| drop(store.insert("pods", pod(&number.to_string(), "w1"))));
                store.mark_read();
                store.begin_log();
                let start = store.revision();
                store.insert("pods", pod("new", "w1"));
                store.update_in_place("pods", "shop", "new", |pod| {
                    pod["status"]["phase"] = json!("Running");
                    true
                });
                store.remove("pods", "shop", "new");
                let phase = |pod: Arc<Value>| pod::phase(&pod).to_string();
                let changes = store.changes_after(start).unwrap();
                let phases: Vec<_> = changes.map(|change| change.old().map(phase)).collect();
                let expected = [None, Some("Pending".to_string()), Some("Running".to_string())];
                assert_eq!(phases, expected, "{others} other pods");
            }
        });
    }
}
