//! The state of the simulation: the nodes, their static pods, etcd, and the objects in the API. Tasks share
//! it with one lock that is never held across an await.

pub(crate) mod backend;
pub(crate) mod deletion;
pub(crate) mod emulation;
pub(crate) mod etcd;
mod fault;
pub(crate) mod files;
mod gap;
mod heartbeat;
pub(crate) mod helm;
mod images;
pub(crate) mod layout;
pub(crate) mod managed;
pub(crate) mod manifests;
pub(crate) mod node;
mod nodes;
pub(crate) mod packages;
mod registry;
mod service;
pub(crate) mod unit;
pub(crate) mod virtual_address;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, watch};

pub use self::backend::ServiceBackend;
use self::etcd::EtcdCluster;
pub(crate) use self::fault::FaultPlace;
pub use self::fault::{ActiveFault, Fault, FaultKind};
pub use self::files::{File, NodeFileSystem};
pub use self::gap::{GapCause, SimulationGap};
pub(crate) use self::heartbeat::Heartbeat;
use self::helm::HelmReleases;
pub use self::images::Images;
use self::managed::ManagedCluster;
pub use self::node::{CommandRecord, Node};
use self::nodes::Nodes;
pub use self::packages::{Packages, Repository};
pub use self::registry::PullFailure;
pub use self::service::SystemdService;
pub use self::unit::{TransientUnit, UnitState};
use crate::clock::Clock;
use crate::object::{self, pod};
use crate::random::Random;
use crate::shape::Shape;
use crate::store::{ObjectStore, StoreSnapshot};

/// The state of the whole simulation.
#[derive(Default)]
pub struct World {
    /// The shape from which the cluster was created.
    pub shape: Shape,
    /// The objects in the API.
    pub store: ObjectStore,
    /// The nodes by name, control planes first.
    pub nodes: Nodes,
    /// The static pods by node and component (`etcd`, `kube-apiserver`, ...).
    pub static_pods: StaticPods,
    /// The files of the computer that runs kup. They exist only in memory.
    pub local_files: NodeFileSystem,
    /// The provider's state of a managed cluster.
    pub managed: Option<ManagedCluster>,
    /// The etcd cluster.
    pub etcd: EtcdCluster,
    /// The objects that the API had at the start.
    pub(crate) initial_objects: StoreSnapshot,
    /// The objects that the API had when each snapshot was saved, by revision.
    pub(crate) snapshots: BTreeMap<u64, StoreSnapshot>,
    /// The releases that helm has installed.
    pub(crate) releases: HelmReleases,
    /// The bootstrap tokens that `kubeadm token create` has created.
    pub(crate) tokens: Vec<String>,
    /// The key of the last upload of the control plane certificates.
    pub(crate) certificate_key: Option<String>,
    /// Whether this upload lacks the certificates for an external etcd.
    pub(crate) lacks_etcd_certificates: bool,
    /// The images that their registries do not serve to everyone.
    pub withheld_images: BTreeMap<String, PullFailure>,
    /// The faults of this simulation.
    pub faults: Vec<Fault>,
    /// The source of random numbers.
    pub random: Random,
    /// How much longer each pod takes to start, while a variant of a run is replayed.
    pub pod_lag: Duration,
    /// The virtual clock.
    pub clock: Clock,
    /// Ends the simulated kup, because its machine crashes (fault F42).
    pub(crate) on_crash: Option<Arc<dyn Fn() + Send + Sync>>,
    /// Whether fault F42 occurs at the first change of its node, and not at a random one.
    pub(crate) crashes_at_first_change: bool,
    /// The URL of the first GET request from a script that no answer matched.
    pub(crate) unanswered_get: Option<String>,
    /// The positions of the shape's answers that a command or a request has received.
    pub(crate) used_answers: BTreeSet<usize>,
    /// The evicted pods that were the last ready one of a workload with several replicas. A large cluster does not record them.
    pub last_pods: Vec<String>,
    /// The parts of changing commands that the simulator has left out, in order.
    pub gaps: Vec<SimulationGap>,
    /// The read-only lines that succeed after some time if the simulator does not know them. Others fail.
    pub trusted_probes: BTreeSet<String>,
    /// Whether `sh -ec` continues after a failed line. A rehearsal assumes that such a line only fails in its model.
    pub ignores_failed_lines: bool,
    /// Whether a command of the user has saved etcd.
    pub has_own_snapshot: bool,
    /// Whether a command of the user has drained a node. The simulation does not wait for disruption budgets then.
    pub(crate) has_own_drains: bool,
    node_changes: watch::Sender<u64>,
    /// Reports the same changes, and wakes the tasks in the order in which they began to wait. A `watch` channel wakes them
    /// in a random order, so the same seed would not give the same run.
    pub(crate) node_waiters: Arc<Notify>,
}

/// The node and the component of a static pod.
pub type StaticPodKey = (String, String);
/// The static pods of all nodes.
pub type StaticPods = BTreeMap<StaticPodKey, StaticPod>;

/// A static pod as the container runtime reports it. Its mirror pod in the API is updated later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StaticPod {
    /// The image, such as `registry.k8s.io/kube-apiserver:v1.33.4`.
    pub image: String,
    /// The minor version in the flag `--emulated-version`, if the manifest has this flag.
    pub emulates: Option<u16>,
    /// The hash of the manifest, `kubernetes.io/config.hash`.
    pub hash: String,
    /// Whether the process is running and responds.
    pub up: bool,
    /// How often the container has restarted since the manifest last changed.
    pub restarts: u32,
    /// When the process started, since the start of the cluster.
    pub since: Duration,
}

/// The shared state. Its lock is never held across an await.
pub type SharedWorld = Arc<Mutex<World>>;

/// Locks a shared state. Ignores a poisoned lock, because a panic in a task already fails the whole simulation.
pub fn lock<T>(shared: &Arc<Mutex<T>>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

impl World {
    /// Creates the state without nodes.
    pub fn new(shape: Shape, seed: u64, faults: Vec<Fault>) -> World {
        let clock = Clock::start();
        let store = ObjectStore::new(clock, seed);
        let random = Random::new(seed);
        World { shape, store, faults, random, clock, ..World::default() }
    }

    /// Returns the time since the start of the cluster.
    pub fn now(&self) -> Duration {
        self.clock.now()
    }

    /// Cordons or uncordons a node, as a command of the user does.
    pub fn cordon(&mut self, node: &str, is_cordoned: bool) {
        self.store.update("nodes", "", node, |node| {
            let Some(spec) = node["spec"].as_object_mut() else { return };
            match is_cordoned {
                true => spec.insert("unschedulable".to_string(), true.into()),
                false => spec.remove("unschedulable"),
            };
        });
    }

    /// Returns whether the API has a node, and it is cordoned.
    pub(crate) fn is_cordoned(&self, node: &str) -> bool {
        self.store.get("nodes", "", node).is_some_and(|node| node["spec"]["unschedulable"] == true)
    }

    /// Returns a text in a ConfigMap of kube-system.
    pub(crate) fn config_text(&self, map: &str, key: &str) -> Option<&str> {
        self.store.get("configmaps", "kube-system", map)?["data"][key].as_str()
    }

    /// Drains a node at once, as if a command of the user had waited for its pods.
    pub fn drain(&mut self, node: &str) {
        self.has_own_drains = true;
        self.cordon(node, true);
        for (namespace, name) in self.pods_to_evict(node) {
            self.store.remove("pods", &namespace, &name);
        }
    }

    /// Returns the namespaces and names of the pods that a drain removes from a node.
    pub fn pods_to_evict(&self, node: &str) -> Vec<(String, String)> {
        let stays = |pod: &serde_json::Value| {
            let owner = object::controller(pod).and_then(|owner| owner["kind"].as_str());
            pod::finished(pod) || matches!(owner, Some("DaemonSet" | "Node"))
        };
        self.store.pods_on(node).filter(|pod| !stays(pod)).map(|pod| object::key(pod)).collect()
    }

    /// Returns whether the process of a component is running on a node.
    pub fn component_up(&self, node: &str, component: &str) -> bool {
        self.static_pod(node, component).is_some_and(|pod| pod.up)
            && self.nodes.get(node).is_some_and(|n| n.up)
    }

    /// Returns the static pod of a component on a node. There are few, so a search is faster than a key of two new strings.
    pub(crate) fn static_pod(&self, node: &str, component: &str) -> Option<&StaticPod> {
        let mut pods = self.static_pods.iter();
        pods.find(|((on, name), _)| name == component && on == node).map(|(_, pod)| pod)
    }

    /// Returns the names of the control plane nodes. Only these run components.
    pub fn control_plane(&self) -> impl Iterator<Item = &str> {
        self.nodes.values().take_while(|n| n.control_plane).map(|n| n.name.as_str())
    }

    /// Returns the first node on which a component is running, in the order of the cluster.
    pub fn first_up(&self, component: &str) -> Option<&str> {
        self.control_plane().find(|node| {
            self.component_up(node, component)
                && self.nodes[*node].locked_out.iter().all(|idle| *idle != component)
        })
    }

    /// Returns whether the API can respond: a node has its address, an apiserver is running and etcd has a quorum.
    pub fn api_up(&self) -> bool {
        let has_address = self.shape.virtual_address.is_none() || self.address_holder().is_some();
        has_address && self.first_up("kube-apiserver").is_some() && self.etcd.quorum()
    }

    /// Returns whether the API server of a node gets answers from etcd.
    pub(crate) fn reaches_etcd(&self, node: &str) -> bool {
        match self.nodes.get(node).is_some_and(Node::uses_only_own_member) {
            true => self.etcd.answers(node),
            false => self.etcd.quorum(),
        }
    }

    /// Restores the objects of the API if etcd has a quorum with restored data. If the snapshot was saved
    /// outside this simulation, restores the initial objects.
    pub(crate) fn apply_etcd_restore(&mut self) {
        let Some(data) = self.etcd.new_data() else { return };
        let saved = data.revision.and_then(|revision| self.snapshots.get(&revision));
        self.store.restore(saved.unwrap_or(&self.initial_objects));
    }

    /// Wakes the tasks that wait for changes of nodes, kubelets or static pods. Must be called after every
    /// such change.
    pub fn nodes_changed(&self) {
        self.node_changes.send_modify(|n| *n += 1);
        self.node_waiters.notify_waiters();
    }

    /// Returns a channel that reports changes of nodes, kubelets and static pods.
    pub fn watch_nodes(&self) -> watch::Receiver<u64> {
        self.node_changes.subscribe()
    }
}
