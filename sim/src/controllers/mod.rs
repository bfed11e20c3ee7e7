//! The controller manager and the scheduler. One loop reads the log of the store, keeps summaries of pods and
//! nodes, and updates every workload, budget and unscheduled pod that a change affects.
//!
//! ```text
//!   log -> cache -> queued workloads -> pods created or deleted
//!                -> unbound pods ------> bound
//!                -> queued budgets ---> status
//! ```

mod adoption;
mod budget;
mod cache;
mod daemon_set;
pub(crate) mod endpoints;
mod preemption;
mod refusals;
mod scheduler;
mod spread;
#[cfg(test)]
mod tests;
pub(crate) mod workload;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use self::budget::BudgetIndex;
use self::cache::ControllerCache;
use self::daemon_set::DaemonSets;
use self::refusals::PodRefusals;
use self::scheduler::Placements;
use self::workload::Rollouts;
use crate::node::kubelet_sync;
use crate::node::symptoms::{new_apiserver, wrong_interface};
use crate::object;
use crate::store::{ChangeKind, ObjectChange, ObjectKey};
use crate::world::{ServiceBackend, SharedWorld, World, lock};

/// How long the loop collects changes before it acts, as informers and work queues do.
const BATCH_TIME: Duration = Duration::from_millis(50);

/// How late the status of a workload or budget can be in a large cluster. Each controller can send 20 requests per second
/// (`--kube-api-qps`), so a change of 200 ReplicaSets takes 10 seconds.
/// Source: kubernetes, staging/src/k8s.io/controller-manager/config/v1alpha1/defaults.go
const MAX_STATUS_DELAY: Duration = Duration::from_secs(10);

/// How many changes a round makes in a large cluster before the next one reads them. The store removes the trees of later changes,
/// and to parse them again takes time.
const MAX_CHANGES: u64 = 5000;

/// The resource, namespace and name of a workload.
type WorkloadKey = (String, ObjectKey);

#[derive(Default)]
struct WorkQueue {
    workloads: BTreeSet<WorkloadKey>,
    budgets: BTreeSet<ObjectKey>,
}

/// A new pod of a ReplicaSet. The next round does not read its tree, which takes time if there are thousands.
struct NewPod {
    name: String,
    owner: Arc<Value>,
    pod: cache::PodSummary,
}

/// The state that the controllers of workloads use in one round.
struct ControllerRound<'a> {
    cache: &'a ControllerCache,
    created: &'a mut BTreeMap<u64, NewPod>,
    daemon_sets: &'a mut DaemonSets,
    rollouts: &'a mut Rollouts,
    refusals: &'a mut PodRefusals,
    scheduler: scheduler::SchedulerRound<'a>,
    /// Whether the cluster is still being created.
    is_new: bool,
    /// Whether a status that is almost right can be written later.
    can_be_late: bool,
}

/// The state that the controllers keep between two rounds.
#[derive(Default)]
pub(crate) struct Controllers {
    revision: u64,
    /// The versions that the last round has created.
    own: Range<u64>,
    /// The pods of ReplicaSets that it has created, by their first versions.
    created: BTreeMap<u64, NewPod>,
    cache: ControllerCache,
    budget_index: BudgetIndex,
    daemon_sets: DaemonSets,
    rollouts: Rollouts,
    refusals: PodRefusals,
    /// The Services with a simulated backend.
    backends: BTreeSet<ObjectKey>,
    /// The workloads and budgets that must be updated.
    queue: WorkQueue,
    /// The workloads and budgets whose status is late, and the time at which they get it.
    late: WorkQueue,
    due: Option<Duration>,
    placements: Placements,
    /// Whether the scheduler has work.
    schedule: bool,
    /// Deleted nodes whose pods still exist.
    deleted_nodes: Vec<String>,
    /// The pods whose labels have changed.
    relabelled: Vec<ObjectKey>,
}

impl Controllers {
    /// Creates controllers that read the log from its beginning.
    pub(crate) fn new(world: &World) -> Controllers {
        Controllers { revision: world.store.oldest(), ..Controllers::default() }
    }

    /// Reads the log and acts on the changes once. Returns whether it changed anything. `is_new` is whether the cluster is still
    /// being created.
    pub(crate) fn step(&mut self, world: &mut World, is_new: bool) -> bool {
        new_apiserver::update(world);
        wrong_interface::update(world);
        self.read(world);

        let now = world.now();
        self.queue.workloads.extend(self.rollouts.overdue(now).map(|key| ("deployments".to_string(), key)));
        self.queue.workloads.extend(self.refusals.take_due(now));
        let is_due = self.due.take_if(|due| *due <= now).is_some();
        if is_due {
            self.queue.workloads.append(&mut self.late.workloads);
            self.queue.budgets.append(&mut self.late.budgets);
        }

        let before = world.store.revision();
        let mut round = ControllerRound {
            cache: &self.cache,
            created: &mut self.created,
            daemon_sets: &mut self.daemon_sets,
            rollouts: &mut self.rollouts,
            refusals: &mut self.refusals,
            scheduler: scheduler::SchedulerRound::new(
                world,
                &self.cache,
                &mut self.placements,
                self.revision,
                is_new,
            ),
            is_new,
            can_be_late: world.store.has_many_pods() && !is_new && !is_due,
        };

        if world.first_up("kube-controller-manager").is_some() {
            self.deleted_nodes.drain(..).for_each(|node| delete_pods_of(world, &node));
            self.relabelled.drain(..).for_each(|pod| adoption::reconcile(world, &pod));
            while let Some(key) = self.queue.workloads.pop_first() {
                if workload::reconcile(world, &mut round, &key) {
                    self.late.workloads.insert(key);
                }
                if world.store.has_many_pods() && world.store.revision() > before + MAX_CHANGES {
                    break;
                }
            }
            for service in &self.backends {
                endpoints::reconcile(world, service);
            }
            let is_late = |key: &ObjectKey| budget::reconcile(world, &round, &self.budget_index, key);
            self.late.budgets.extend(std::mem::take(&mut self.queue.budgets).into_iter().filter(is_late));
        }
        if round.scheduler.is_up && std::mem::take(&mut self.schedule) {
            round.scheduler.bind_all(world);
        }

        if !self.late.workloads.is_empty() || !self.late.budgets.is_empty() {
            self.due = self.due.or(Some(now + MAX_STATUS_DELAY));
        }
        self.own = before + 1..world.store.revision() + 1;
        !self.own.is_empty()
    }

    /// Returns the time of the next round if nothing changes before.
    fn next(&self) -> Option<Duration> {
        self.rollouts.next().into_iter().chain(self.refusals.next()).chain(self.due).min()
    }

    fn read(&mut self, world: &mut World) {
        for change in world.store.unread(self.revision) {
            match change.resource.as_str() {
                "pods" => self.pod_changed(&change),
                "nodes" => self.node_changed(world, &change),
                "replicasets" => self.replica_set_changed(&change),
                "deployments" | "daemonsets" if self.is_own_status(&change) => (),
                "deployments" | "daemonsets" | "statefulsets" => {
                    self.cache.workload_changed(change.object());
                    self.queue.workloads.insert((change.resource.clone(), object::key(change.object())));
                }
                "services" if ServiceBackend::of(change.object()).is_some() => {
                    self.backends.insert(object::key(change.object()));
                }
                "poddisruptionbudgets" => {
                    self.budget_index.budget_changed(&world.store, &change);
                    self.queue.budgets.insert(object::key(change.object()));
                }
                _ => (),
            }
        }
        self.queue.workloads.extend(self.cache.take_changed());
        self.revision = world.store.revision();
        world.store.mark_read();
    }

    fn node_changed(&mut self, world: &World, change: &ObjectChange) {
        let Some(index) = self.cache.node_changed(change) else { return };
        let name = object::name(change.object());
        self.placements.node_changed(index);
        self.daemon_sets.node_changed(name);
        self.deleted_nodes.extend((change.kind == ChangeKind::Deleted).then(|| name.to_string()));
        self.schedule = true;
        let daemon_sets = world.store.list("daemonsets");
        self.queue.workloads.extend(daemon_sets.map(|set| ("daemonsets".to_string(), object::key(set))));
    }

    fn replica_set_changed(&mut self, change: &ObjectChange) {
        if let Some(owner) = object::controller(change.object()) {
            let key =
                (object::namespace(change.object()).to_string(), object::text(owner, "name").to_string());
            self.queue.workloads.insert(("deployments".to_string(), key));
        }
        if !self.is_own_status(change) {
            self.cache.replica_set_changed(change);
            self.queue.workloads.insert((change.resource.clone(), object::key(change.object())));
        }
    }

    fn pod_changed(&mut self, change: &ObjectChange) {
        if let Some(new) = self.created.remove(&change.revision) {
            self.budget_index.pod_created(&new, &mut self.queue.budgets);
            self.cache.replace(object::namespace(&new.owner), &new.name, Some(new.pod));
            self.schedule = true;
            return;
        }
        if change.before.is_some_and(|before| !before.had_same_labels) {
            self.relabelled.push(object::key(change.object()));
        }
        let owner = self.cache.pod_changed(change);
        self.budget_index.pod_changed(change, owner.is_some(), &mut self.queue.budgets);
        if let Some(owner) = owner {
            if self.cache.owned[owner].resource == Some("daemonsets") {
                self.daemon_sets.pod_changed(change);
            }
            self.schedule = true;
        }
    }

    /// Returns whether a change is a pod that a ReplicaSet has created in the last round. It is complete, or has no node yet.
    pub(crate) fn has_created(&self, change: &ObjectChange) -> bool {
        self.created.contains_key(&change.revision)
    }

    /// Returns whether a change of a workload is a new status that the last round has written. It needs no reaction.
    fn is_own_status(&self, change: &ObjectChange) -> bool {
        self.own.contains(&change.revision)
            && change.kind == ChangeKind::Modified
            && change.before.is_some_and(|before| before.had_same_spec)
    }
}

/// Force-deletes the pods of a node that no longer exists (kubernetes: pkg/controller/podgc).
fn delete_pods_of(world: &mut World, node: &str) {
    if world.store.has("nodes", "", node) {
        return;
    }
    for (namespace, name) in world.store.pods_on(node).map(|pod| object::key(pod)).collect::<Vec<_>>() {
        world.store.remove("pods", &namespace, &name);
    }
}

/// Runs the controllers for as long as the runtime lives.
pub(crate) async fn run(shared: SharedWorld, mut controllers: Controllers) {
    let mut changes = lock(&shared).store.watch();
    let mut nodes = lock(&shared).watch_nodes();
    // The channel does not report changes made between the first round and the start of this task.
    changes.mark_changed();
    loop {
        let late = lock(&shared).clock.until(controllers.next());
        tokio::select! {
            biased;
            changed = changes.changed() => if changed.is_err() { return },
            changed = nodes.changed() => if changed.is_err() { return },
            () = late => {}
        }
        tokio::time::sleep(BATCH_TIME).await;
        kubelet_sync::api_up(&shared).await;
        let mut world = lock(&shared);
        changes.mark_unchanged();
        nodes.mark_unchanged();
        // The next round reads the changes of this one.
        if controllers.step(&mut world, false) {
            changes.mark_changed();
        }
    }
}
