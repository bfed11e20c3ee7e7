//! A running simulation: the nodes or hosts that a shape describes, and the tasks that simulate them.

mod fixed_objects;
mod given_objects;
mod hosts;
mod http_mock;
mod initial_objects;
mod scenario;
mod volumes;
mod workloads;

use std::fmt;
use std::sync::{Arc, Mutex};

use runtime::port::Ports;
use tokio::runtime::{Builder, Runtime};

use self::hosts::add_hosts;
use crate::clock::Clock;
use crate::command::shells::NodeShells;
use crate::faults::{self, missed, repairs};
use crate::node::kubelet_sync::{self, node_status, pods};
use crate::node::{certificates, etcd_service};
use crate::random::Random;
use crate::shape::{Answer, PackageManager, Shape};
use crate::world::managed::ManagedCluster;
use crate::world::{Fault, Node, SharedWorld, World, lock};
use crate::{api, controllers, managed};

/// A simulated cluster, or hosts without a cluster.
#[derive(Clone)]
pub struct Cluster {
    /// The state of the simulation, for code that needs more than the ports.
    pub world: SharedWorld,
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
        world.managed = world.shape.managed.map(|provider| ManagedCluster::new(&world, provider));
        etcd_service::set_up(&mut world);
        node_status::begin(&mut world);
        let controllers = initial_objects::create(&mut world);
        world.initial_objects = world.store.snapshot();
        certificates::set_up(&mut world);
        faults::activate(&mut world);
        let world = Arc::new(Mutex::new(world));
        tokio::spawn(kubelet_sync::watch_nodes(world.clone()));
        tokio::spawn(pods::watch_pods(world.clone()));
        tokio::spawn(kubelet_sync::clients::watch_clients(world.clone()));
        tokio::spawn(controllers::run(world.clone(), controllers));
        managed::start(&world);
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
            context: String::new(),
            http_mock: Some(Arc::new(self.clone())),
            recent_passes: Arc::default(),
        }
    }

    /// Gives a new cluster other random times. Its machines and objects stay the same.
    pub fn vary(&self, variant: u64) {
        let mut world = lock(&self.world);
        world.random = Random::named(variant, "variant");
        // A run can win a race by seconds that no other random times give, if a slow command precedes it.
        world.pod_lag = std::time::Duration::from_secs(variant % 2 * variant);
        for node in world.nodes.values_mut() {
            node.random = Random::new(node.random.bits() ^ variant);
        }
    }

    /// Adds faults and answers while the cluster is running.
    pub fn add(&self, faults: &[Fault], answers: &[Answer]) {
        let mut world = lock(&self.world);
        faults.iter().for_each(|fault| faults::add(&mut world, fault));
        world.shape.answers.extend_from_slice(answers);
    }

    /// Repairs a node as a person would: removes its faults with all that they have added, and starts what is down. The
    /// changes of kup stay. The cluster needs some minutes to recover.
    pub fn repair(&self, node: &str) {
        repairs::repair(&self.world, node);
    }

    /// Returns the answers that no command or request has received.
    pub fn unused_answers(&self) -> Vec<Answer> {
        let world = lock(&self.world);
        let unused =
            world.shape.answers.iter().enumerate().filter(|(index, _)| !world.used_answers.contains(index));
        unused.map(|(_, answer)| answer.clone()).collect()
    }

    /// Returns a sentence for each fault that has not occurred, with the reason or what the fault does.
    pub fn missed_faults(&self) -> Vec<String> {
        missed::missed(&lock(&self.world), |_| true)
    }

    /// Returns the sentences of [`Cluster::missed_faults`] only for these faults.
    pub fn missed_faults_among(&self, wanted: &[Fault]) -> Vec<String> {
        missed::missed(&lock(&self.world), |fault| wanted.contains(fault))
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
