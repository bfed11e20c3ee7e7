//! Power-off, reboot and the replacement of a lost host.
//! After a reboot, ssh works after 8 s, the kubelet a little later, and the static pods after 20 s.

use std::time::Duration;

use super::install::MachineRole;
use super::process::{CommandResult, Killed, Process};
use super::symptoms::swap;
use super::{cgroups, etcd_service, kubelet, rancher, self_built, static_pods};
use crate::cli::success;
use crate::shape::Distribution;
use crate::world::{FaultKind, Node, SharedWorld, World, lock};

const SSH_DELAY: Duration = Duration::from_secs(8);
const KUBELET_DELAY: Duration = Duration::from_secs(3);
const PODS_DELAY: Duration = Duration::from_secs(9);

/// The shortest and the longest time between a command that stops a node and its effect. A rehearsal waits for the effect.
const EARLIEST_SHUTDOWN: Duration = Duration::from_millis(50);
const LATEST_SHUTDOWN: Duration = Duration::from_secs(3600);

/// Powers off a node. All its processes end, and temporary files are lost.
pub fn power_off(world: &mut World, name: &str) {
    let Some(node) = world.nodes.get_mut(name) else { return };
    node.up = false;
    node.boots += 1;
    node.kubelet_active = false;
    node.units.clear();
    node.packages.locked_until = Duration::ZERO;
    node.needs_reboot = false;
    node.services.values_mut().for_each(|service| service.active = service.enabled);
    node.files.remove("/run");
    node.files.remove("/var/run");
    node.files.remove("/tmp");
    world.static_pods.iter_mut().filter(|((on, _), _)| on == name).for_each(|(_, pod)| pod.up = false);
    world.etcd.set_running(name, false);
    world.nodes_changed();
}

/// Provides a new host for a deleted node of kubeadm whose host is lost, as a person does for `std/node-replace`. It has the
/// name and the address of the old one, and the packages of the cluster's version. It has not joined yet.
pub(crate) fn replace_lost_host(world: &mut World, name: &str) {
    let Some((index, _, old)) = world.nodes.get_full(name) else { return };
    if old.up || old.windows || old.etcd_service || world.shape.distribution() != Distribution::Kubeadm {
        return;
    }
    let mut lines = world.config_text("kubeadm-config", "ClusterConfiguration").unwrap_or_default().lines();
    let Some(version) = lines.find_map(|line| line.strip_prefix("kubernetesVersion: ")) else { return };
    let role =
        if old.control_plane { MachineRole::ControlPlane { etcd: false } } else { MachineRole::Worker };
    let version = version.to_string();
    let mut new =
        Node::new(name, index, role, old.packages.manager, &version, world.random.bits(), old.layout.clone());
    new.boots = old.boots + 1;
    new.kubelet_active = false;
    new.files.remove("/etc/kubernetes");
    new.files.make_folder("/etc/kubernetes");
    *world.nodes.at_mut(index) = new;
    world.static_pods.retain(|(node, _), _| node != name);
    world.nodes_changed();
}

/// Reboots or powers off a node after some minutes, for a command of the user. The command ends first.
pub(crate) fn shut_down(process: &Process, reboots: bool, minutes: u16) -> CommandResult {
    let delay = Duration::from_mins(minutes.into()).clamp(EARLIEST_SHUTDOWN, LATEST_SHUTDOWN);
    let at = process.now() + delay;
    process.on(|node| node.shutdown_at = Some(at));
    let process = process.clone();
    tokio::spawn(async move {
        process.sleep(delay).await.map(|()| match reboots {
            true => reboot(&process.shared, &process.node),
            false => process.world(|w| power_off(w, &process.node)),
        })
    });
    Ok(success(""))
}

/// Reboots the node during a command if fault F41 is set.
pub(crate) fn maybe_reboot(process: &Process) -> Result<(), Killed> {
    if process.fault_occurs(FaultKind::Reboot) {
        reboot(&process.shared, &process.node);
    }
    process.alive()
}

/// Reboots a node.
pub fn reboot(shared: &SharedWorld, name: &str) {
    let boot = {
        let mut world = lock(shared);
        power_off(&mut world, name);
        let Some(node) = world.nodes.get_mut(name) else { return };
        node.boot();
        cgroups::boot(node);
        node.boots
    };
    type Phase = fn(&mut World, &str);
    let phases: [(Duration, Phase); 2] = [(SSH_DELAY, connect), (KUBELET_DELAY, start_services)];
    let shared = shared.clone();
    let name = name.to_string();
    tokio::spawn(async move {
        for (wait, begin) in phases {
            tokio::time::sleep(wait).await;
            let mut world = lock(&shared);
            if world.nodes.get(&name).is_none_or(|node| node.boots != boot) {
                return;
            }
            begin(&mut world, &name);
        }
        loop {
            tokio::time::sleep(PODS_DELAY).await;
            let mut world = lock(&shared);
            let is_same = |node: &&Node| node.boots == boot && !node.is_plain_host();
            let Some(node) = world.nodes.get(&name).filter(is_same) else { return };
            // The kubelet starts the static pods. The components of a self-built node do not need it.
            if node.self_built || (node.kubelet_active && node.kubelet_failure.is_none()) {
                return static_pods::run_static_pods(&mut world, &name);
            }
        }
    });
}

fn connect(world: &mut World, name: &str) {
    let Some(node) = world.nodes.get_mut(name) else { return };
    node.up = true;
    world.nodes_changed();
}

fn start_services(world: &mut World, name: &str) {
    if world.nodes[name].self_built {
        self_built::start_proxy(world, name);
    }
    if world.nodes[name].serves_etcd() {
        etcd_service::set_running(world, name, true);
    }
    swap::boot(&mut world.nodes[name]);
    if !world.nodes[name].outside_cluster && !world.nodes[name].kubelet_disabled {
        kubelet::start(world, name);
    }
    // The kubelet of a server of k3s or RKE2 reports to its own API server, so it is not Ready before this one.
    if rancher::unit(&world.nodes[name]).is_some() && world.nodes[name].kubelet_active {
        static_pods::run_static_pods(world, name);
    }
}
