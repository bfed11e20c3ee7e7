//! Adds the hosts of a shape to the world, each with its role and its programs.

use crate::node::install::MachineRole;
use crate::node::static_pods::{first_static_pods, hash};
use crate::node::{cgroups, container_runtime, kubespray, self_built, windows};
use crate::release::Release;
use crate::shape::{
    ComponentLayout, Distribution, EtcdLayout, EtcdPlace, OperatingSystem, PackageManager, Pool, Shape,
};
use crate::world::etcd::MemberData;
use crate::world::layout::KubeadmLayout;
use crate::world::manifests::{manifest, manifest_path};
use crate::world::node::{CRICTL, ETCD_DATA_DIR};
use crate::world::packages::CRI_TOOLS;
use crate::world::{Node, Packages, World};

/// Adds the hosts without a cluster, or the control plane, the workers and the hosts of an external etcd.
pub(super) fn add_hosts(world: &mut World) {
    let packages = world.shape.packages;
    let version = world.shape.version.clone();
    let etcd = world.shape.has_stacked_etcd();
    let (role, mut names) = match world.shape.has_cluster() {
        true => (MachineRole::ControlPlane { etcd }, world.shape.control_plane_names()),
        false => (MachineRole::Host, world.shape.hosts.clone()),
    };
    // A managed cluster has a control plane too, but the API does not show it.
    names.extend(world.shape.managed.map(|_| "cp1".to_string()));
    for (number, name) in (1..).zip(names) {
        let node = add_node(world, &name, role, packages, &version);
        node.packages.updates = Packages::usual_updates(packages, number);
    }
    world.shape.worker_names().iter().for_each(|name| add_worker(world, name, None));
    let Some(etcd) = world.shape.external_etcd().cloned() else { return };
    let release = Release::parse_or_default(&version);
    let tag = etcd.version.as_deref().unwrap_or(release.etcd().trim_end_matches("-0"));
    for (number, name) in (11..).zip(world.shape.etcd_hosts()) {
        add_node(world, &name, MachineRole::Etcd, etcd.packages, &version);
        world.etcd.join(&name, tag, KubeadmLayout::of(&world.shape).address(250, number));
    }
}

/// Adds a worker with the settings of its pool. `version` is that of its kubelet, if it differs from the pool's.
pub(super) fn add_worker(world: &mut World, name: &str, version: Option<&str>) {
    let Some((pool, index)) = world.shape.pool_of(name) else { return };
    let pool = pool.clone();
    let version = version.or(pool.version.as_deref()).unwrap_or(&world.shape.version).to_string();
    let version = world.shape.managed.map_or(version.clone(), |provider| provider.version(&version));
    let first = world.nodes.get(&pool.node(0)).map(|node| node.machine_id.clone());
    let node = add_node(world, name, MachineRole::Worker, pool.packages, &version);
    let usual = || Packages::usual_updates(pool.packages, index + 1);
    node.packages.updates = pool.updates.clone().unwrap_or_else(usual);
    if pool.os == OperatingSystem::Windows {
        windows::set_up(node, &version);
    }
    set_facts(node, &pool);
    if pool.reboot_wanted {
        node.require_reboot();
    }
    if let Some(id) = first.filter(|_| pool.cloned && index > 0) {
        node.files.write("/etc/machine-id", format!("{id}\n"), 0o444);
        node.machine_id = id;
    }
}

/// Gives a worker the software that its pool names.
fn set_facts(node: &mut Node, pool: &Pool) {
    if let Some(version) = pool.cgroup {
        cgroups::set_up(node, version);
    }
    if let Some(runtime) = &pool.runtime {
        container_runtime::set_runtime(node, runtime);
    }
    if let Some(kernel) = &pool.kernel {
        node.files.remove_files(&[&format!("/boot/vmlinuz-{}", node.kernel())]);
        node.files.write(&format!("/boot/vmlinuz-{kernel}"), "", 0o644);
        node.files.write("/proc/sys/kernel/osrelease", format!("{kernel}\n"), 0o444);
    }
    node.packages.others.extend(pool.installed.iter().map(|name| (name.clone(), "1.0-1".to_string())));
}

fn add_node<'w>(
    world: &'w mut World,
    name: &str,
    role: MachineRole,
    packages: PackageManager,
    version: &str,
) -> &'w mut Node {
    let seed = world.random.bits();
    let index = world.nodes.get_index_of(name).unwrap_or(world.nodes.len());
    let mut node = Node::new(name, index, role, packages, version, seed, KubeadmLayout::of(&world.shape));
    add_earlier_upgrades(&world.shape, &mut node);
    install_programs(&world.shape, &mut node, version);
    if node.control_plane {
        start_control_plane(world, &mut node, version);
    }
    if world.shape.managed.is_some() {
        // Without ssh, kup learns the image of its test pod from the status of the node.
        node.images.insert("registry.k8s.io/pause:3.10".to_string());
    }
    if node.control_plane && world.shape.sqlite {
        node.files.write("/var/lib/rancher/k3s/server/db/state.db", "SQLite format 3\n", 0o600);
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
    if let Some(version) = shape.cgroup {
        cgroups::set_up(node, version);
    }
    if let Some(release) = &shape.containerd {
        container_runtime::set_release(node, release);
    }
    match shape.components {
        _ if node.outside_cluster => {}
        ComponentLayout::Kubeadm => {}
        ComponentLayout::Kubespray => kubespray::set_up(node, version),
        units @ (ComponentLayout::Systemd | ComponentLayout::HardWay) => {
            node.outside_cluster = node.control_plane && units == ComponentLayout::HardWay;
            self_built::set_up(node, version);
        }
    }
    if !shape.crictl {
        node.files.remove_files(&[CRICTL, "/usr/local/bin/crictl"]);
        node.packages.remove_others(&[CRI_TOOLS]);
    }
}

/// Starts etcd, the static pods and the program for the virtual address.
fn start_control_plane(world: &mut World, node: &mut Node, version: &str) {
    let release = Release::parse_or_default(version);
    node.etcd_service = world.shape.etcd == EtcdPlace::ControlPlane(EtcdLayout::Service);
    if node.etcd_service {
        MemberData::FIRST.write(&mut node.files, ETCD_DATA_DIR);
    }
    if node.etcd || node.etcd_service {
        world.etcd.join(&node.name, release.etcd().trim_end_matches("-0"), node.address.clone());
    }
    world.static_pods.extend(first_static_pods(node, release));
    patch_etcd(world, node);
    if let Some(program) = world.shape.virtual_address {
        program.set_up(node);
    }
}

/// Gives the static pod of etcd the patch that the shape names.
fn patch_etcd(world: &mut World, node: &mut Node) {
    let Some(version) = world.shape.etcd_patch.clone() else { return };
    let path = manifest_path("etcd");
    if !node.files.exists(&path) {
        return;
    }

    let image = format!("registry.k8s.io/etcd:{version}-0");
    let text = manifest(node, "etcd", &image, "");
    if let Some(pod) = world.static_pods.get_mut(&(node.name.clone(), "etcd".to_string())) {
        pod.image.clone_from(&image);
        pod.hash = hash(&text);
    }
    node.files.write(&path, text, 0o600);
    node.images.extend([image]);
    world.etcd.set_version(&node.name, &version);
}
