//! An independent observer of a simulated cluster. It records each moment in which the cluster breaks a safety law. It
//! only reads the state of the simulation, and nothing that kup reports.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use engine::law::Law;
use indexmap::IndexMap;
use rustc_hash::FxHashMap;
use serde_json::Value;

use crate::cluster::Cluster;
use crate::node::certificates;
use crate::node::kubelet_sync::unreachable::is_marked;
use crate::node::symptoms::stale_reports::has_lost_member;
use crate::object::{self, pod};
use crate::release::Release;
use crate::store::{ChangeKind, ObjectChange};
use crate::world::etcd::MemberData;
use crate::world::unit::UnitState;
use crate::world::{Node, StaticPods, World, emulation, lock};

/// How many minor versions a kubelet or kube-proxy can be older than an API server.
/// <https://kubernetes.io/releases/version-skew-policy/>
const KUBELET_SKEW: u16 = 3;

/// The same for the controller manager and the scheduler.
const CONTROLLER_SKEW: u16 = 1;

/// Watches a cluster from [`LawObserver::start`] on. Clones share their findings.
#[derive(Clone, Default)]
pub struct LawObserver(Arc<Mutex<ObserverFindings>>);

/// A moment in which the cluster broke a law.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LawBreach {
    /// The law.
    pub law: Law,
    /// The node whose change broke the law, or an empty text.
    pub node: String,
    /// The sentence that describes it.
    pub reason: String,
    /// The time since the start of the cluster.
    pub at: Duration,
}

impl fmt::Display for LawBreach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}, after {} s", self.law.name(), self.reason, self.at.as_secs())
    }
}

#[derive(Default)]
struct ObserverFindings {
    /// The time since the start of the cluster.
    now: Duration,
    /// The version of the objects at the last check.
    revision: u64,
    /// The number of accesses to hosts at their last check.
    accesses: u64,
    /// The last known state of each host, by its index in the cluster.
    hosts: FxHashMap<usize, LastState>,
    /// The last known static pods.
    static_pods: StaticPods,
    /// The minor versions of the running API servers, by node.
    servers: BTreeMap<String, u16>,
    /// The minor versions of the kube-proxy pods, by node. A node has at most one.
    proxies: BTreeMap<String, u16>,
    /// The data of etcd.
    data: Option<MemberData>,
    /// The first moment of each broken law and reason.
    broken: IndexMap<String, LawBreach>,
    /// The workers that are out of service.
    out: BTreeSet<String>,
    /// Those that were already out of service at the start.
    idle: BTreeSet<String>,
    /// The largest number of workers that were out of service at the same time.
    most_out: usize,
    /// The laws that were already broken at the start.
    before: BTreeSet<String>,
    /// The hosts whose API server or etcd member is down.
    down: BTreeSet<String>,
    /// The last one of them that did not fail by itself.
    changed: String,
    /// The hosts that lost their power, and are not running again.
    lost: BTreeSet<String>,
    /// Whether pods have stopped being Ready because their node was silent. A budget can then lack pods without any eviction.
    has_lost_pods: bool,
    /// The PDBs that the run may violate, as `NAMESPACE/NAME`.
    ignored_budgets: BTreeSet<String>,
}

/// The last known state of a host.
struct LastState {
    up: bool,
    boots: u32,
    kubelet: String,
    kubelet_active: bool,
    /// The version of a kube-proxy that is a systemd unit.
    proxy: String,
    /// The minor version of the last API server that was running.
    api_server: Option<u16>,
    /// When the node was last seen not Ready.
    silent_at: Option<Duration>,
}

impl LastState {
    /// Returns whether a host is still in this state.
    fn is_same(&self, node: &Node) -> bool {
        (self.up, self.boots, self.kubelet_active) == (node.up, node.boots, node.kubelet_active)
            && self.kubelet == node.kubelet_running
            && self.proxy == node.proxy_running
    }
}

impl LawObserver {
    /// Starts to watch a cluster. Must be called inside [`crate::runtime`].
    pub fn start(cluster: &Cluster) -> LawObserver {
        let world = lock(&cluster.world);
        let mut nodes = world.watch_nodes();
        let mut objects = world.store.watch();
        let observer = LawObserver(Arc::new(Mutex::new(ObserverFindings::at_start(&world))));
        let shared = cluster.world.clone();
        let findings = observer.0.clone();
        tokio::spawn(async move {
            loop {
                let changed = tokio::select! {
                    biased;
                    changed = nodes.changed() => changed.map(|()| true),
                    changed = objects.changed() => changed.map(|()| false),
                };
                let Ok(hosts_changed) = changed else { return };
                let world = lock(&shared);
                lock(&findings).check_changes(&world, hosts_changed);
            }
        });
        observer
    }

    /// Lets the run violate some PDBs, given as `NAMESPACE/NAME`.
    pub fn ignore_budgets(&self, names: impl IntoIterator<Item = String>) {
        lock(&self.0).ignored_budgets.extend(names);
    }

    /// Returns the laws that the cluster has broken, in their order.
    pub fn breaches(&self) -> Vec<LawBreach> {
        lock(&self.0).broken.values().cloned().collect()
    }

    /// Returns the same as sentences, for the assertions of tests.
    pub fn broken(&self) -> Vec<String> {
        self.breaches().iter().map(LawBreach::to_string).collect()
    }

    /// Returns the largest number of workers that were cordoned or down at the same time. Tests check batches with it.
    pub fn most_workers_out(&self) -> usize {
        lock(&self.0).most_out
    }
}

impl ObserverFindings {
    /// Checks the whole cluster. A run has not caused what is wrong now.
    fn at_start(world: &World) -> ObserverFindings {
        let mut findings =
            ObserverFindings { revision: world.store.revision(), ..ObserverFindings::default() };
        world.store.read_in("pods", "kube-system").for_each(|pod| findings.proxy_changed(&pod, true));
        world.store.list("poddisruptionbudgets").for_each(|budget| findings.check_budget(world, budget));
        findings.check_changes(world, true);
        findings.before = std::mem::take(&mut findings.broken).into_keys().collect();
        findings.idle = findings.out.clone();

        // A command that outlives a killed kup continues the turn of its node, and does not take down another one.
        let is_at_work = |node: &&Node| node.units.values().any(|unit| unit.state == UnitState::Running);
        if let Some(node) = world.nodes.values().filter(|node| node.control_plane && node.up).find(is_at_work)
        {
            findings.changed = node.name.clone();
        }
        findings
    }

    /// Checks everything that has changed since the last check. Most changes are those of pods, and need no more than a look
    /// at the log.
    fn check_changes(&mut self, world: &World, hosts_changed: bool) {
        self.now = world.now();
        let mut nodes = BTreeSet::new();
        let mut budgets = Vec::new();
        for change in world.store.unread(self.revision) {
            let object = change.object();
            match change.resource.as_str() {
                "nodes" if changes_spec(&change) => _ = nodes.insert(object::name(object).to_string()),
                "pods" if object::name(object).starts_with("kube-proxy") => {
                    nodes.insert(pod::node(object).to_string());
                    self.proxy_changed(object, change.kind != ChangeKind::Deleted);
                }
                "poddisruptionbudgets" if change.kind != ChangeKind::Deleted => budgets.push(object.clone()),
                _ => {}
            }
        }
        if hosts_changed {
            for (index, node) in world.nodes.changed_since(self.accesses) {
                if self.hosts.get(&index).is_none_or(|last| !last.is_same(node)) {
                    nodes.insert(node.name.clone());
                }
            }
            self.accesses = world.nodes.accesses();
            if world.static_pods != self.static_pods {
                nodes.extend(world.control_plane().map(str::to_string));
                self.static_pods = world.static_pods.clone();
            }
        }
        if hosts_changed || !nodes.is_empty() {
            self.check_nodes(world, nodes);
            self.check_outages(world);
        }
        budgets.iter().for_each(|budget| self.check_budget(world, budget));
        self.revision = world.store.revision();
    }

    /// Applies a change of a pod that can be a kube-proxy.
    fn proxy_changed(&mut self, pod: &Value, exists: bool) {
        let image = object::field(&object::field_in(pod, "spec", "containers")[0], "image").as_str();
        let Some(image) = image.filter(|image| image.contains("/kube-proxy:")) else { return };
        match Release::of_image(image).filter(|_| exists) {
            Some(release) => self.proxies.insert(pod::node(pod).to_string(), release.minor),
            None => self.proxies.remove(pod::node(pod)),
        };
    }

    fn breaks(&mut self, law: Law, node: &str, reason: String) {
        let text = format!("{}: {reason}", law.name());
        if !self.before.contains(&text) {
            self.broken.entry(text).or_insert(LawBreach {
                law,
                node: node.to_string(),
                reason,
                at: self.now,
            });
        }
    }

    /// Checks the nodes that have changed. If an API server has changed, checks the versions of all nodes.
    fn check_nodes(&mut self, world: &World, nodes: BTreeSet<String>) {
        let server = |node: &str| Some((node.to_string(), running(world, node, "kube-apiserver")?));
        let servers: BTreeMap<String, u16> = world.control_plane().filter_map(server).collect();
        if servers == self.servers {
            let nodes = nodes.iter().filter_map(|name| world.nodes.get(name));
            nodes.for_each(|node| self.check_versions(world, node));
        } else {
            self.servers = servers;
            self.check_servers();
            world.nodes.values().for_each(|node| self.check_versions(world, node));
        }
        for name in nodes {
            let Some((index, _, node)) = world.nodes.get_full(&name) else { continue };
            self.check_restart(world, index, node);
            self.check_worker(world, node);
        }
    }

    /// Compares the API servers with each other.
    fn check_servers(&mut self) {
        let versions = || self.servers.values().copied();
        if let (Some(oldest), Some(newest)) = (versions().min(), versions().max())
            && newest > oldest + 1
        {
            self.breaks(Law::NoSkew, "", format!("API servers run v1.{oldest} and v1.{newest}"));
        }
    }

    /// Compares the versions of the components on a node with the version skew policy. The components of a control plane
    /// node use the API server on their node, and all others can reach any API server.
    fn check_versions(&mut self, world: &World, node: &Node) {
        if !node.up || node.is_plain_host() {
            return;
        }
        let all: Vec<u16> = self.servers.values().copied().collect();
        let own: Vec<u16> = match node.control_plane {
            true => self.servers.get(&node.name).copied().into_iter().collect(),
            false => all.clone(),
        };
        let kubelet = Release::minor_of(&node.kubelet_running).filter(|_| node.kubelet_active);
        self.compare(node, "kubelet", kubelet, &own, KUBELET_SKEW);
        if node.control_plane {
            for component in ["kube-controller-manager", "kube-scheduler"] {
                self.compare(node, component, running(world, &node.name, component), &own, CONTROLLER_SKEW);
            }
        }
        // kube-proxy is a systemd unit or a pod.
        let proxy = match node.self_built {
            true => Release::minor_of(&node.proxy_running),
            false => self.proxies.get(&node.name).copied(),
        };
        self.compare(node, "kube-proxy", proxy, &all, KUBELET_SKEW);
    }

    /// Compares a component with the API servers that it uses. `skew` is how much older it can be.
    fn compare(&mut self, node: &Node, component: &str, version: Option<u16>, servers: &[u16], skew: u16) {
        let Some(version) = version else { return };
        for server in servers {
            if version > *server || version + skew < *server {
                let reason =
                    format!("{component} v1.{version} on {} uses an API server on v1.{server}", node.name);
                self.breaks(Law::NoSkew, if version > *server { &node.name } else { "" }, reason);
            }
        }
    }

    /// Compares a node with its last state, to find new versions and reboots.
    fn check_restart(&mut self, world: &World, index: usize, node: &Node) {
        let last = self.hosts.remove(&index);
        let api_server = self.servers.get(&node.name).copied().or_else(|| last.as_ref()?.api_server);
        let state = LastState {
            up: node.up,
            boots: node.boots,
            kubelet: node.kubelet_running.clone(),
            kubelet_active: node.kubelet_active,
            proxy: node.proxy_running.clone(),
            api_server,
            silent_at: is_silent(world, &node.name).then_some(self.now).or_else(|| last.as_ref()?.silent_at),
        };
        self.hosts.insert(index, state);
        let Some(last) = last.filter(|_| !node.is_plain_host()) else { return };
        let has_new_kubelet = Release::minor_of(&last.kubelet) != Release::minor_of(&node.kubelet_running);
        let has_rebooted = last.boots != node.boots;
        if has_rebooted && !was_told_to_reboot(node, self.now) {
            self.lost.insert(node.name.clone());
        }
        if let (Some(old), Some(new)) = (last.api_server, api_server)
            && new > old
        {
            self.check_upgrade(world, node, old, new);
        }
        // A provider drains its nodes itself, and the simulator does not show this.
        let is_managed = world.managed.is_some() && !was_told_to_reboot(node, self.now);
        if !(has_new_kubelet || has_rebooted) || is_managed || is_drained(world, &node.name) {
            return;
        }
        // Nothing can drain a node without a kubelet. Its new one can be Ready a moment before its version changes here.
        let was_silent = last.silent_at.is_some_and(|at| self.now <= at + Duration::from_secs(2));
        let is_repair = (was_silent || is_silent(world, &node.name)) && world.is_cordoned(&node.name);
        if has_new_kubelet && !is_repair {
            let reason = format!("{} got a new kubelet without being drained", node.name);
            self.breaks(Law::DrainFirst, &node.name, reason);
        }
        if has_rebooted && !self.lost.contains(&node.name) {
            self.breaks(
                Law::DrainFirst,
                &node.name,
                format!("{} went down without being drained", node.name),
            );
        }
    }

    /// Checks the upgrade of an API server to another minor version.
    fn check_upgrade(&mut self, world: &World, node: &Node, old: u16, new: u16) {
        if new > old + 1 {
            let reason = format!("the API server on {} went from v1.{old} to v1.{new}", node.name);
            self.breaks(Law::OneMinorAtATime, &node.name, reason);
        }
        // kup does not save the external etcd of k3s and RKE2. That of a provider has no members here.
        let is_rancher = world.shape.distribution().is_rancher();
        let is_foreign = world.managed.is_some() || (is_rancher && world.shape.external_etcd().is_some());
        if world.snapshots.is_empty() && !world.has_own_snapshot && !is_foreign {
            let reason =
                format!("the API server on {} moved to v1.{new} without an etcd snapshot", node.name);
            self.breaks(Law::SnapshotFirst, &node.name, reason);
        }
    }

    /// Checks that at least one worker stays in service.
    fn check_worker(&mut self, world: &World, node: &Node) {
        if node.control_plane || node.outside_cluster {
            return;
        }
        let is_deleted = !world.store.has("nodes", "", &node.name);
        let is_out = !node.up || !node.kubelet_active || is_deleted || world.is_cordoned(&node.name);
        if !is_out {
            self.out.remove(&node.name);
        } else if self.out.insert(node.name.clone()) {
            // The run did not choose the workers that have failed, have left, or were out of service before. A worker that
            // the run has deleted still counts.
            let counts = |node: &&Node| {
                let is_worker = !node.control_plane && !node.outside_cluster;
                let has_left = || !node.up && !world.store.has("nodes", "", &node.name);
                is_worker && !self.idle.contains(&node.name) && !has_left()
            };
            let mut workers = world.nodes.values().filter(counts);
            let is_last =
                workers.clone().nth(1).is_some() && workers.all(|node| self.out.contains(&node.name));
            if is_last && self.lost.is_empty() {
                self.breaks(Law::Budget, &node.name, "no worker is in service".to_string());
            }
        }
        self.most_out = self.most_out.max(self.out.len());
    }

    /// Checks that at most one control plane node is out of service, and the quorum of etcd.
    fn check_outages(&mut self, world: &World) {
        let members = world.etcd.members.iter();
        let stopped = members.filter(|(_, member)| !member.up).map(|(name, _)| name.as_str());
        // A node that has left the cluster is not out of service. The laws of the plan count these nodes.
        let belongs = |name: &str| world.nodes[name].outside_cluster || world.store.has("nodes", "", name);
        let is_down = |name: &&str| !world.component_up(name, "kube-apiserver") && belongs(name);
        let without_server = world.control_plane().filter(is_down);
        let down: BTreeSet<String> = stopped.chain(without_server).map(str::to_string).collect();
        // A host or a member that fails by itself breaks no law. A run that then takes down another one does.
        let has_failed =
            |name: &str| self.lost.contains(name) || world.nodes.get(name).is_some_and(has_lost_member);
        let (failed, taken): (Vec<&String>, Vec<&String>) =
            down.difference(&self.down).partition(|name| has_failed(name.as_str()));
        let changed = taken.into_iter().find(|name| **name != self.changed).cloned();
        if let Some(changed) =
            changed.as_ref().filter(|name| failed.is_empty() && !certificates::is_forced_restart(world, name))
        {
            // The hosts of an external etcd are counted separately.
            let is_server = |name: &str| world.nodes.get(name).is_some_and(|node| node.control_plane);
            let same = |name: &&String| is_server(name) == is_server(changed);
            let same: Vec<&str> = down.iter().filter(same).map(String::as_str).collect();
            if same.len() > 1 {
                self.breaks(Law::OneControlPlaneAtATime, changed, format!("{} are down", same.join(" and ")));
            }
            // One or two members always lose their quorum when one of them restarts.
            if world.etcd.members.len() > 2 && !world.etcd.quorum() {
                self.breaks(Law::OneControlPlaneAtATime, changed, "etcd has no quorum".to_string());
            }
        }
        self.lost.retain(|name| world.nodes.get(name).is_some_and(|node| !node.up));
        self.down = down;
        // No run has taken down the hosts that are down at the start.
        if let Some(changed) = changed.filter(|_| self.data.is_some()) {
            self.changed = changed;
        }
        // A restore needs all members to be down.
        let data = world.etcd.data();
        if self.data.replace(data).is_some_and(|old| old != data) {
            self.broken.retain(|_, breach| breach.law != Law::OneControlPlaneAtATime);
        }
    }

    /// Checks that a disruption budget has enough healthy pods.
    fn check_budget(&mut self, world: &World, budget: &Value) {
        let own = Some((object::namespace(budget), object::name(budget)));
        if self.ignored_budgets.iter().any(|name| name.split_once('/') == own) {
            return;
        }

        let [healthy, desired] =
            ["currentHealthy", "desiredHealthy"].map(|field| object::count(budget, field));
        // The pods of a lost host are missing, and the run did not evict them.
        if healthy < desired && !self.has_lost_pods {
            self.has_lost_pods =
                world.store.list_in("pods", object::namespace(budget)).any(|pod| is_marked(pod));
        }
        if healthy < desired && self.lost.is_empty() && !self.has_lost_pods && !world.has_own_drains {
            let reason =
                format!("PDB {} needs {desired} healthy pods, but has {healthy}", object::name(budget));
            self.breaks(Law::Budget, "", reason);
        }
    }
}

/// Returns whether a change of a Node object is more than a new status.
fn changes_spec(change: &ObjectChange) -> bool {
    change.kind != ChangeKind::Modified || change.before.is_none_or(|before| !before.had_same_spec)
}

/// Returns whether a command has just rebooted or stopped a host. Otherwise, the host lost its power.
fn was_told_to_reboot(node: &Node, now: Duration) -> bool {
    const RECENT: Duration = Duration::from_secs(2);
    let mut recent = node.transcript.iter().rev().take_while(|command| command.at + RECENT >= now);
    node.shutdown_at.is_some_and(|at| at.abs_diff(now) <= RECENT)
        || recent.any(|command| command.line == "systemctl reboot")
}

/// Returns the minor version that a running control plane component on a node behaves like.
fn running(world: &World, node: &str, component: &str) -> Option<u16> {
    let pod = world.static_pod(node, component).filter(|_| world.component_up(node, component))?;
    emulation::behaves_like(pod)
}

/// Returns whether a node is cordoned and has only pods that a drain leaves there. A node that is not in the API has
/// no pods.
pub fn is_drained(world: &World, node: &str) -> bool {
    !world.store.has("nodes", "", node) || (world.is_cordoned(node) && world.pods_to_evict(node).is_empty())
}

/// Returns whether the API shows a node as not Ready.
fn is_silent(world: &World, node: &str) -> bool {
    world.store.get("nodes", "", node).is_some_and(|node| !object::condition(node, "Ready"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::node::power::power_off;
    use crate::world::unit::TransientUnit;
    use crate::{Shape, runtime};

    /// Changes a healthy cluster several times, and returns the observer some time later.
    fn observed_on(shape: &str, changes: &[fn(&mut World)]) -> LawObserver {
        runtime().block_on(async {
            let cluster = Cluster::start(Shape::parse(shape).unwrap(), 7, Vec::new());
            let observer = LawObserver::start(&cluster);
            for change in changes {
                {
                    let mut world = lock(&cluster.world);
                    change(&mut world);
                    world.nodes_changed();
                }
                tokio::time::sleep(Duration::from_secs(30)).await;
            }
            observer
        })
    }

    fn observed(changes: &[fn(&mut World)]) -> LawObserver {
        observed_on("3+2@v1.33.4", changes)
    }

    /// Returns the names of the broken laws.
    fn laws(observer: &LawObserver) -> Vec<String> {
        let name = |line: &String| line.split(':').next().unwrap_or_default().to_string();
        let mut laws: Vec<String> = observer.broken().iter().map(name).collect();
        laws.dedup();
        laws
    }

    fn cordon(world: &mut World, node: &str) {
        world.store.update("nodes", "", node, |node| node["spec"]["unschedulable"] = json!(true));
    }

    fn stop_server(world: &mut World, node: &str) {
        world.static_pods.get_mut(&(node.to_string(), "kube-apiserver".to_string())).unwrap().up = false;
    }

    fn replace_server(world: &mut World, node: &str, version: &str) {
        let key = (node.to_string(), "kube-apiserver".to_string());
        world.static_pods.get_mut(&key).unwrap().image = format!("registry.k8s.io/kube-apiserver:{version}");
    }

    #[test]
    fn a_healthy_cluster_breaks_no_law() {
        let observer = observed(&[|_| {}]);
        assert_eq!(observer.broken(), [""; 0]);
        assert_eq!(observer.most_workers_out(), 0);
    }

    #[test]
    fn a_new_kubelet_on_an_undrained_worker_breaks_two_laws() {
        let new = |world: &mut World| world.nodes["w1"].kubelet_running = "v1.34.2".to_string();
        assert_eq!(laws(&observed(&[new])), ["no-skew", "drain-first"]);
        // The old versions are still compared when only an API server changes.
        let observer = observed(&[|world| replace_server(world, "cp2", "v1.32.4")]);
        let workers = observer.broken().iter().filter(|text| text.contains("kubelet v1.33 on w")).count();
        assert_eq!(workers, 2, "{:?}", observer.broken());
    }

    #[test]
    fn an_old_or_new_kube_proxy_is_reported() {
        let has = |observer: &LawObserver, reason: &str| {
            let found = observer.broken().iter().any(|text| text.starts_with(reason));
            assert!(found, "{reason} is not in {:?}", observer.broken());
        };
        // The observer has read the versions of all nodes at its start.
        let observer = observed(&[|world| replace_server(world, "cp2", "v1.37.0")]);
        has(&observer, "no-skew: kube-proxy v1.33 on w1 uses an API server on v1.37");
        let new = |world: &mut World| {
            let is_proxy = |name: &String| name.starts_with("kube-proxy");
            let name = world.store.pods_on("w1").map(|p| object::name(p).to_string()).find(is_proxy).unwrap();
            world.store.update("pods", "kube-system", &name, |pod| {
                pod["spec"]["containers"][0]["image"] = json!("registry.k8s.io/kube-proxy:v1.34.2");
            });
        };
        has(&observed(&[new]), "no-skew: kube-proxy v1.34 on w1 uses an API server on v1.33");
    }

    #[test]
    fn an_api_server_that_skips_a_minor_version_is_reported() {
        let observer = observed(&[|world| replace_server(world, "cp1", "v1.35.0")]);
        assert_eq!(laws(&observer), ["no-skew", "one-minor-at-a-time", "snapshot-first"]);
    }

    #[test]
    fn etcd_must_be_saved_before_an_api_server_gets_a_new_minor_version() {
        let upgrade = |world: &mut World| replace_server(world, "cp1", "v1.34.2");
        let saved = |world: &mut World| drop(world.snapshots.insert(1, world.store.snapshot()));
        assert!(laws(&observed(&[upgrade])).contains(&"snapshot-first".to_string()));
        assert!(!laws(&observed(&[saved, upgrade])).contains(&"snapshot-first".to_string()));
    }

    #[test]
    fn two_members_of_etcd_that_are_down_are_reported() {
        let observer = observed(&[|world| {
            world.etcd.set_running("cp1", false);
            assert!(world.etcd.quorum());
            world.etcd.set_running("cp2", false);
        }]);
        assert_eq!(observer.broken().len(), 2, "the nodes and the quorum: {:?}", observer.broken());
        assert_eq!(laws(&observer), ["one-control-plane-at-a-time"]);
    }

    #[test]
    fn a_host_that_fails_by_itself_breaks_no_law() {
        let lost = |world: &mut World| power_off(world, "cp3");
        assert_eq!(observed(&[lost]).broken(), [""; 0]);
        let both = |world: &mut World| {
            stop_server(world, "cp1");
            power_off(world, "cp3");
        };
        assert_eq!(observed(&[both]).broken(), [""; 0], "the run did not know that cp3 would fail");
        let observer = observed(&[lost, |world| stop_server(world, "cp1")]);
        assert_eq!(laws(&observer), ["one-control-plane-at-a-time"]);
    }

    #[test]
    fn a_command_from_before_the_start_can_restart_its_own_node() {
        let with_unit = |state: UnitState| {
            runtime().block_on(async {
                let cluster = Cluster::start(Shape::parse("3+2@v1.33.4").unwrap(), 7, Vec::new());
                {
                    let mut world = lock(&cluster.world);
                    let task = tokio::spawn(async {}).abort_handle();
                    world.nodes["cp3"].units.insert("kubeadm".to_string(), TransientUnit { state, task });
                    power_off(&mut world, "cp2");
                }
                let observer = LawObserver::start(&cluster);

                stop_server(&mut lock(&cluster.world), "cp3");
                lock(&cluster.world).nodes_changed();
                tokio::time::sleep(Duration::from_secs(30)).await;
                laws(&observer)
            })
        };
        assert_eq!(with_unit(UnitState::Running), [""; 0]);
        assert_eq!(with_unit(UnitState::Exited), ["one-control-plane-at-a-time"]);
    }

    #[test]
    fn one_worker_must_stay_in_service() {
        let observer = observed(&[|world| cordon(world, "cp1"), |world| cordon(world, "w1")]);
        assert_eq!((observer.most_workers_out(), observer.broken().len()), (1, 0));
        let observer = observed(&[|world| cordon(world, "w1"), |world| cordon(world, "w2")]);
        assert_eq!((observer.most_workers_out(), laws(&observer)), (2, vec!["budget".to_string()]));
        let observer = observed(&[|world| power_off(world, "w1"), |world| cordon(world, "w2")]);
        assert_eq!(laws(&observer), [""; 0], "w1 has failed by itself");
        assert_eq!(laws(&observed_on("1+1@v1.33.4", &[|world| cordon(world, "w1")])), [""; 0]);
    }

    #[test]
    fn a_budget_without_enough_pods_is_reported() {
        let observer = observed(&[|world| {
            let pods = ["db-0", "db-1"];
            pods.into_iter().for_each(|name| crate::world::deletion::delete_pod(world, "shop", name));
        }]);
        let expected = "budget: PDB db needs 2 healthy pods, but has 1";
        assert!(observer.broken()[0].starts_with(expected), "{:?}", observer.broken());
    }

    #[test]
    fn a_provider_drains_its_nodes_itself() {
        let new = |world: &mut World| world.nodes["w1"].kubelet_running = "v1.32.4-eks-3025e55".to_string();
        assert_eq!(observed_on("0+2@v1.33.4-eks", &[new]).broken(), [""; 0]);
    }
}
