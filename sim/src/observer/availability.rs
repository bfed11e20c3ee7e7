//! Watches the workloads of a simulated cluster, and finds the moment with the fewest ready replicas, and each workload that
//! loses its last one.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::Value;

use crate::cluster::Cluster;
use crate::object;
use crate::store::ChangeKind;
use crate::world::{World, lock};

/// A time in which a workload had too few ready replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shortage {
    /// The namespace and the name of the workload: `shop/db`.
    pub workload: String,
    /// The number of ready replicas.
    pub ready: u64,
    /// The number of wanted replicas.
    pub wanted: u64,
    /// When it began, since the start of the cluster.
    pub since: Duration,
    /// How long it lasted.
    pub lasted: Duration,
    /// The nodes that were cordoned when it began.
    pub cordoned: Vec<String>,
}

impl Shortage {
    /// Returns a value that is larger for a worse shortage: one with a smaller share of ready replicas, or else a longer one.
    pub fn severity(&self) -> (Reverse<u64>, Duration) {
        (Reverse(self.ready * 1000 / self.wanted.max(1)), self.lasted)
    }

    fn ended(self, now: Duration) -> Shortage {
        Shortage { lasted: now.saturating_sub(self.since), ..self }
    }
}

/// A shortage, and the nodes that were cordoned when it began. There can be many of both, so only the worst shortage gets its own
/// list of names.
type ShortageStart = (Shortage, Arc<BTreeSet<String>>);

fn severity((shortage, _): &ShortageStart) -> (Reverse<u64>, Duration) {
    shortage.severity()
}

/// Watches a cluster from [`AvailabilityObserver::start`] on.
#[derive(Clone, Default)]
pub struct AvailabilityObserver(Arc<Mutex<ObservedAvailability>>);

#[derive(Default)]
struct ObservedAvailability {
    revision: u64,
    now: Duration,
    cordoned: Arc<BTreeSet<String>>,
    /// The workloads that have too few ready replicas now.
    open: BTreeMap<String, ShortageStart>,
    worst: Option<ShortageStart>,
    /// The last number of ready replicas of each workload.
    ready: BTreeMap<String, u64>,
    /// The lowest one, for those that have lacked replicas.
    lowest: BTreeMap<String, u64>,
    /// Those with several replicas that have lost the last one.
    stopped: BTreeSet<String>,
    /// The Deployments whose only ready pod is one that they do not count.
    surging: BTreeSet<String>,
}

impl AvailabilityObserver {
    /// Starts to watch a cluster. Must be called inside [`crate::runtime`].
    pub fn start(cluster: &Cluster) -> AvailabilityObserver {
        let world = lock(&cluster.world);
        let mut observed =
            ObservedAvailability { revision: world.store.revision(), ..ObservedAvailability::default() };
        world.store.list("nodes").for_each(|node| observed.node_changed(node, false));
        let workloads = world.store.list("deployments").chain(world.store.list("statefulsets"));
        observed.ready = workloads.map(|object| (name_of(object), ready_of(object))).collect();
        let availability = AvailabilityObserver(Arc::new(Mutex::new(observed)));
        let shared = cluster.world.clone();
        let observed = availability.0.clone();
        let mut changes = world.store.watch();
        tokio::spawn(async move {
            while changes.changed().await.is_ok() {
                let world = lock(&shared);
                lock(&observed).read(&world);
            }
        });
        availability
    }

    /// Returns the workloads with several replicas that have lost their last ready one at some time.
    pub fn stopped(&self) -> Vec<String> {
        lock(&self.0).stopped.iter().cloned().collect()
    }

    /// Returns the lowest number of ready replicas of each workload that has lacked some.
    pub fn lowest(&self) -> BTreeMap<String, u64> {
        lock(&self.0).lowest.clone()
    }

    /// Returns the worst shortage so far, or `None` if there was none.
    pub fn worst(&self) -> Option<Shortage> {
        let observed = lock(&self.0);
        let open = observed.open.values().cloned();
        let open = open.map(|(shortage, cordoned)| (shortage.ended(observed.now), cordoned));
        let (worst, cordoned) = open.chain(observed.worst.clone()).max_by_key(severity)?;
        Some(Shortage { cordoned: cordoned.iter().cloned().collect(), ..worst })
    }
}

fn name_of(workload: &Value) -> String {
    format!("{}/{}", object::namespace(workload), object::name(workload))
}

fn ready_of(workload: &Value) -> u64 {
    object::field_in(workload, "status", "readyReplicas").as_u64().unwrap_or(0)
}

impl ObservedAvailability {
    /// Reads the changes since the last call.
    fn read(&mut self, world: &World) {
        self.now = world.now();
        for change in world.store.unread(self.revision) {
            let is_deleted = change.kind == ChangeKind::Deleted;
            match change.resource.as_str() {
                "nodes" => self.node_changed(change.object(), is_deleted),
                "deployments" | "statefulsets" => self.replicas_changed(world, change.object(), is_deleted),
                _ => {}
            }
        }
        // The end of an uncounted pod does not change its Deployment.
        for workload in std::mem::take(&mut self.surging) {
            let (namespace, name) = workload.split_once('/').unwrap_or_default();
            if let Some(object) = world.store.get("deployments", namespace, name) {
                self.replicas_changed(world, object, false);
            }
        }
        self.revision = world.store.revision();
    }

    fn node_changed(&mut self, object: &Value, is_deleted: bool) {
        let node = object::name(object);
        let is_cordoned = !is_deleted && object::field_in(object, "spec", "unschedulable") == true;
        if self.cordoned.contains(node) == is_cordoned {
            return;
        }
        let cordoned = Arc::make_mut(&mut self.cordoned);
        if is_cordoned {
            cordoned.insert(node.to_string())
        } else {
            cordoned.remove(node)
        };
    }

    /// Returns whether a cordoned node has a ready pod that a Deployment selects, but does not count. A surge takes the old pod out
    /// of its ReplicaSet, and it still serves.
    fn has_uncounted_pod(&self, world: &World, deployment: &Value) -> bool {
        let Some(labels) = deployment["spec"]["selector"]["matchLabels"].as_object() else { return false };
        let namespace = object::namespace(deployment);
        self.cordoned.iter().flat_map(|node| world.store.pods_on_in(node, namespace)).any(|pod| {
            let own = &pod["metadata"]["labels"];
            let is_selected = labels.iter().all(|(key, value)| own[key] == *value);
            is_selected && object::pod::ready(pod) && !object::terminating(pod)
        })
    }

    fn replicas_changed(&mut self, world: &World, object: &Value, is_deleted: bool) {
        let workload = name_of(object);
        let replicas = object::field_in(object, "spec", "replicas").as_u64();
        let wanted = if is_deleted { 0 } else { replicas.unwrap_or(1) };
        let ready = match ready_of(object) {
            0 if wanted == 1 && self.has_uncounted_pod(world, object) => {
                self.surging.insert(workload.clone());
                1
            }
            ready => ready,
        };
        if ready < wanted {
            let lowest = self.lowest.entry(workload.clone()).or_insert(ready);
            *lowest = ready.min(*lowest);
        }
        if self.ready.insert(workload.clone(), ready).is_some_and(|before| before > 0)
            && ready == 0
            && wanted > 1
        {
            self.stopped.insert(workload.clone());
        }
        let open = self.open.get(&workload);
        if open.is_some_and(|(open, _)| (open.ready, open.wanted) == (ready, wanted)) {
            return;
        }
        if let Some((open, cordoned)) = self.open.remove(&workload) {
            let worst = self.worst.take().into_iter().chain([(open.ended(self.now), cordoned)]);
            self.worst = worst.max_by_key(severity);
        }
        if ready < wanted {
            let shortage = Shortage {
                workload: workload.clone(),
                ready,
                wanted,
                since: self.now,
                lasted: Duration::ZERO,
                cordoned: Vec::new(),
            };
            self.open.insert(workload, (shortage, self.cordoned.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::world::deletion::delete_pod;
    use crate::{Shape, runtime};

    #[test]
    fn the_worst_moment_has_the_fewest_ready_replicas() {
        runtime().block_on(async {
            let cluster = Cluster::start(Shape::parse("1+3@v1.33.4").unwrap(), 7, Vec::new());
            let availability = AvailabilityObserver::start(&cluster);
            tokio::time::sleep(Duration::from_secs(60)).await;
            assert_eq!(availability.worst(), None);
            {
                let mut world = lock(&cluster.world);
                world.store.update("nodes", "", "w2", |node| node["spec"]["unschedulable"] = json!(true));
                for name in ["db-0", "db-1"] {
                    delete_pod(&mut world, "shop", name);
                }
            }
            tokio::time::sleep(Duration::from_secs(60)).await;
            let worst = availability.worst().unwrap();
            assert_eq!((worst.workload.as_str(), worst.ready, worst.wanted), ("shop/db", 1, 3));
            assert_eq!(worst.cordoned, ["w2"]);
            assert!(worst.since >= Duration::from_secs(60) && worst.lasted < Duration::from_secs(30));
        });
    }
}
