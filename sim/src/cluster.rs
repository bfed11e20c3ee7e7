//! A running simulation: the nodes or hosts that a shape describes, and the tasks that simulate them.

use std::fmt;
use std::sync::{Arc, Mutex};

use runtime::port::Ports;
use tokio::runtime::{Builder, Runtime};

use crate::clock::Clock;
use crate::etcd::Data;
use crate::faults::{self, Fault};
use crate::managed::Managed;
use crate::node::{self, Node, NodeShells, Release, Role, first_static_pods, set_up_etcd_services};
use crate::scenario::Answer;
use crate::shape::{Components, Distribution, EtcdPlace, Member, PackageManager, Shape, System};
use crate::world::{Shared, World, lock};
use crate::{api, controllers, initial_objects, kubelet_sync, scenario};

/// A simulated cluster, or hosts without a cluster.
#[derive(Clone)]
pub struct Cluster {
    /// The state of the simulation, for code that needs more than the ports.
    pub world: Shared,
}

/// Creates the runtime that a simulation needs: one thread and a paused clock.
pub fn runtime() -> Runtime {
    paused(Builder::new_current_thread().enable_all())
}

/// Creates the same runtime without sockets and signals, and without processes of tokio. A rehearsal needs none of them, and is
/// faster, because the clock advances without system calls.
pub fn runtime_without_io() -> Runtime {
    paused(Builder::new_current_thread().enable_time())
}

#[expect(clippy::expect_used, reason = "a process that cannot make a runtime can do nothing")]
fn paused(builder: &mut Builder) -> Runtime {
    builder.start_paused(true).build().expect("a runtime of one thread can be made")
}

impl Cluster {
    /// Starts a cluster. Must be called inside [`runtime`]. The same shape, seed and faults always give the
    /// same sequence of events.
    pub fn start(shape: Shape, seed: u64, faults: Vec<Fault>) -> Cluster {
        let mut world = World::new(shape, seed, faults);
        add_hosts(&mut world);
        if !world.shape.has_cluster() {
            faults::activate(&mut world);
            return Cluster { world: Arc::new(Mutex::new(world)) };
        }
        if world.shape.versionlock {
            let dnf = |node: &&mut Node| node.packages.manager == PackageManager::Dnf;
            world.nodes.values_mut().filter(dnf).for_each(|node| node.packages.lock());
        }
        world.managed = world.shape.managed.map(|provider| Managed::new(&world, provider));
        set_up_etcd_services(&mut world);
        kubelet_sync::begin(&mut world);
        let controllers = initial_objects::create(&mut world);
        world.initial_objects = world.store.snapshot();
        faults::activate(&mut world);
        let world = Arc::new(Mutex::new(world));
        tokio::spawn(kubelet_sync::watch_nodes(world.clone()));
        tokio::spawn(kubelet_sync::watch_pods(world.clone()));
        tokio::spawn(controllers::run(world.clone(), controllers));
        scenario::start(&world);
        Cluster { world }
    }

    /// Returns the ports that a run needs to reach the nodes, and the API if there is a cluster.
    pub fn ports(&self) -> Ports {
        let has_cluster = lock(&self.world).shape.has_cluster();
        Ports {
            kube: has_cluster.then(|| self.client()),
            server: String::new(),
            shells: Arc::new(NodeShells(self.world.clone())),
            clock: Arc::new(self.clock()),
            http: None,
        }
    }

    /// Adds faults and answers while the cluster is running.
    pub fn add(&self, faults: &[Fault], answers: &[Answer]) {
        let mut world = lock(&self.world);
        faults.iter().for_each(|fault| faults::add(&mut world, fault));
        world.shape.answers.extend_from_slice(answers);
    }

    /// Returns a sentence for each fault that has not occurred, with the reason or what the fault does.
    pub fn missed_faults(&self) -> Vec<String> {
        faults::missed::missed(&lock(&self.world), |_| true)
    }

    /// Returns the sentences of [`Cluster::missed_faults`] only for these faults.
    pub fn missed_faults_among(&self, wanted: &[Fault]) -> Vec<String> {
        faults::missed::missed(&lock(&self.world), |fault| wanted.contains(fault))
    }

    /// Lets fault F42 occur at the first change of its node. Without this, the seed chooses the change, or none.
    pub fn crash_at_first_change(&self) {
        lock(&self.world).crashes_at_first_change = true;
    }

    /// Sets the function that ends kup when fault F42 occurs. Without this, the machine with kup never crashes.
    pub fn on_crash(&self, crash: impl Fn() + Send + Sync + 'static) {
        lock(&self.world).on_crash = Some(Arc::new(crash));
    }

    /// Returns a client of the cluster's API.
    pub fn client(&self) -> kube::Client {
        api::client(&self.world)
    }

    /// Returns the cluster's clock.
    pub fn clock(&self) -> Clock {
        lock(&self.world).clock
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster").finish_non_exhaustive()
    }
}

/// Adds the hosts without a cluster, or the control plane, the workers and the hosts of an external etcd.
fn add_hosts(world: &mut World) {
    let packages = world.shape.packages;
    let version = world.shape.version.clone();
    let etcd = world.shape.has_stacked_etcd();
    let (role, mut names) = match world.shape.has_cluster() {
        true => (Role::ControlPlane { etcd }, world.shape.control_plane_names()),
        false => (Role::Host, world.shape.hosts.clone()),
    };
    // A managed cluster has a control plane too, but the API does not show it.
    names.extend(world.shape.managed.map(|_| "cp1".to_string()));
    for (number, name) in (1..).zip(names) {
        let node = add_node(world, &name, role, packages, &version);
        node.packages.updates = node::Packages::usual_updates(packages, number);
    }
    world.shape.worker_names().iter().for_each(|name| add_worker(world, name, None));
    let Some(etcd) = world.shape.external_etcd().cloned() else { return };
    let release = Release::parse_or_default(&version);
    let tag = etcd.version.as_deref().unwrap_or(release.etcd().trim_end_matches("-0"));
    for (number, name) in (11..).zip(world.shape.etcd_hosts()) {
        add_node(world, &name, Role::Etcd, etcd.packages, &version);
        world.etcd.join(&name, tag, format!("10.77.250.{number}"));
    }
}

/// Adds a worker with the settings of its pool. `version` is that of its kubelet, if it differs from the pool's.
pub(crate) fn add_worker(world: &mut World, name: &str, version: Option<&str>) {
    let Some((pool, index)) = world.shape.pool_of(name) else { return };
    let pool = pool.clone();
    let version = version.or(pool.version.as_deref()).unwrap_or(&world.shape.version).to_string();
    let version = world.shape.managed.map_or(version.clone(), |provider| provider.version(&version));
    let first = world.nodes.get(&pool.node(0)).map(|node| node.machine_id.clone());
    let node = add_node(world, name, Role::Worker, pool.packages, &version);
    let usual = || node::Packages::usual_updates(pool.packages, index + 1);
    node.packages.updates = pool.updates.clone().unwrap_or_else(usual);
    if pool.os == System::Windows {
        node::windows::set_up(node, &version);
    }
    if pool.reboot_wanted {
        node.require_reboot();
    }
    if let Some(id) = first.filter(|_| pool.cloned && index > 0) {
        node.files.write("/etc/machine-id", format!("{id}\n"), 0o444);
        node.machine_id = id;
    }
}

fn add_node<'w>(
    world: &'w mut World,
    name: &str,
    role: Role,
    packages: PackageManager,
    version: &str,
) -> &'w mut Node {
    let seed = world.random.bits();
    let index = world.nodes.get_index_of(name).unwrap_or(world.nodes.len());
    let mut node = Node::new(name, index, role, packages, version, seed);
    add_earlier_upgrades(&world.shape, &mut node);
    install_programs(&world.shape, &mut node, version);
    if node.control_plane {
        start_control_plane(world, &mut node, version);
    }
    world.nodes.insert(name.to_string(), node);
    world.nodes.at_mut(index)
}

/// Adds the backups of an earlier upgrade, and the images that were downloaded for the next one.
fn add_earlier_upgrades(shape: &Shape, node: &mut Node) {
    if let Some(release) = shape.upgraded_from.as_deref().and_then(Release::parse) {
        node.add_upgrade_backups(release);
    }
    // Only the nodes of kubeadm have a list of images.
    if let Some(release) = shape.downloaded.as_deref().and_then(Release::parse)
        && !node.images.is_empty()
    {
        let images = node.images_for(release);
        node.images.extend(images);
    }
}

/// Installs the programs in the way that the shape describes.
fn install_programs(shape: &Shape, node: &mut Node, version: &str) {
    if shape.rpms && shape.distribution() == Distribution::Rke2 {
        node.install_rpms(version);
    }
    match shape.components {
        _ if node.outside_cluster => {}
        Components::Kubeadm => {}
        Components::Kubespray => node::kubespray::set_up(node, version),
        units @ (Components::Systemd | Components::HardWay) => {
            node.outside_cluster = node.control_plane && units == Components::HardWay;
            node::self_built::set_up(node, version);
        }
    }
    if !shape.crictl {
        node.files.remove(node::CRICTL);
    }
}

/// Starts etcd, the static pods and the program for the virtual address.
fn start_control_plane(world: &mut World, node: &mut Node, version: &str) {
    let release = Release::parse_or_default(version);
    node.etcd_service = world.shape.etcd == EtcdPlace::ControlPlane(Member::Service);
    if node.etcd_service {
        Data::FIRST.write(&mut node.files, node::ETCD_DATA_DIR);
    }
    if node.etcd || node.etcd_service {
        world.etcd.join(&node.name, release.etcd().trim_end_matches("-0"), node.address.clone());
    }
    world.static_pods.extend(first_static_pods(node, release));
    if let Some(program) = world.shape.virtual_address {
        program.set_up(node);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use runtime::port::Command;

    use super::*;

    #[test]
    fn the_same_seed_makes_the_same_machines() {
        runtime().block_on(async {
            let shape = Shape::parse("3+2@v1.33.4").unwrap();
            let one = Cluster::start(shape.clone(), 7, Vec::new());
            let two = Cluster::start(shape, 7, Vec::new());
            let ids = |cluster: &Cluster| {
                let world = lock(&cluster.world);
                world.nodes.values().map(|n| (n.name.clone(), n.boot_id.clone())).collect::<Vec<_>>()
            };
            let names: Vec<String> = ids(&one).into_iter().map(|(name, _)| name).collect();
            assert_eq!(names, ["cp1", "cp2", "cp3", "w1", "w2"]);
            assert_eq!(ids(&one), ids(&two));
        });
    }

    #[test]
    fn each_control_plane_node_has_its_own_address() {
        runtime().block_on(async {
            for names in [["cp1", "cp2", "cp3"], ["a", "b1", "c1.example.com"]] {
                let text =
                    format!("version = \"v1.33.4\"\ncontrol_plane = 3\ncontrol_plane_nodes = {names:?}\n");
                let cluster = Cluster::start(Shape::from_toml(&text).unwrap(), 7, Vec::new());
                let world = lock(&cluster.world);
                for (name, address) in names.into_iter().zip(["10.77.0.11", "10.77.0.12", "10.77.0.13"]) {
                    let node = world.store.get("nodes", "", name).unwrap();
                    assert_eq!(node["status"]["addresses"][0]["address"], address, "{name}");
                    assert_eq!(world.etcd.members[name].address, address, "{name}");
                }
            }
        });
    }

    #[test]
    fn a_simulation_is_the_same_without_io() {
        let result = |runtime: Runtime| {
            runtime.block_on(async {
                let cluster = Cluster::start(Shape::parse("1+2@v1.33.4").unwrap(), 7, Vec::new());
                let restart = Command::change(["systemctl", "restart", "kubelet"]);
                assert!(cluster.ports().shells.on("w1").run(&restart).await.unwrap().ok());
                tokio::time::sleep(Duration::from_secs(60)).await;
                let world = lock(&cluster.world);
                let nodes: Vec<String> = world.store.list("nodes").map(|node| node.to_string()).collect();
                (nodes, world.now())
            })
        };
        assert_eq!(result(runtime()), result(runtime_without_io()));
    }

    #[test]
    fn hosts_without_a_cluster_have_services_packages_and_files() {
        runtime().block_on(async {
            let cluster = Cluster::start(Shape::parse("hosts:db1,db2").unwrap(), 7, Vec::new());
            let ports = cluster.ports();
            assert!(ports.kube.is_none());
            let host = ports.shells.on("db1");
            for (line, code, output) in [
                ("systemctl stop postgresql", 0, ""),
                ("systemctl is-active postgresql", 3, "inactive\n"),
                ("systemctl is-active kubelet", 3, "inactive\n"),
                ("dpkg-query -W postgresql-16", 1, ""),
                (
                    "apt-get install -y -qq postgresql-16=16.10-1",
                    0,
                    "Setting up postgresql-16 (16.10-1) ...\n",
                ),
                ("dpkg-query -W postgresql-16", 0, "postgresql-16\t16.10-1\n"),
                ("apt-get remove -y postgresql-16", 0, ""),
                ("dpkg-query -W postgresql-16", 1, ""),
            ] {
                let ended = host.run(&Command::change(["sh", "-c", line])).await.unwrap();
                assert_eq!((ended.code, ended.stdout.as_str()), (code, output), "{line}");
            }
            let refused = host.write("/etc/other/a.conf", b"", 0o644).await.unwrap_err();
            assert!(refused.to_string().contains("/etc/other/a.conf"), "{refused}");
            // The package has created its folder.
            host.write("/etc/postgresql/a.conf", b"port = 5432\n", 0o640).await.unwrap();
            let stat = Command::read(["stat", "-c", "%a %U %s", "/etc/postgresql/a.conf"]);
            assert_eq!(host.run(&stat).await.unwrap().stdout, "640 root 12\n");
        });
    }
}
