//! k3s and RKE2: a node is one binary with one systemd unit. On a server it also contains an etcd member.
//! This module also simulates the pages from which their releases are downloaded.

use engine::hash::Sha256;
use serde_json::json;

use super::process::Process;
use super::{binaries, kubelet, static_pods};
use crate::cli::sha256;
use crate::release::Release;
use crate::shape::Distribution;
use crate::world::etcd::MemberData;
use crate::world::node::ETCD_DATA_DIR;
use crate::world::{Node, World};

/// After how many seconds each component of a restarted server runs again.
const START_SECONDS: [(&str, u64); 4] =
    [("etcd", 6), ("kube-apiserver", 14), ("kube-controller-manager", 18), ("kube-scheduler", 18)];

/// The build date that RKE2 appends to the tags of its images.
const BUILD_DATE: &str = "-build20250814";

/// Returns the name of the binary, or `None` if the node runs neither k3s nor RKE2.
pub(crate) fn program(node: &Node) -> Option<&'static str> {
    match node.distribution() {
        Distribution::Kubeadm | Distribution::SelfBuilt => None,
        Distribution::K3s => Some("k3s"),
        Distribution::Rke2 => Some("rke2"),
    }
}

/// Writes the files that the installer creates. There are no Kubernetes packages, because the binary contains all components.
pub(super) fn set_up(node: &mut Node, version: &str) {
    let Some(program) = program(node) else { return };
    node.files.write(&format!("/usr/local/bin/{program}"), binaries::content(program, version), 0o755);
    if node.control_plane {
        let token = format!("K10{}::server:1f2e3d4c\n", "0".repeat(64));
        node.files.write(&format!("/var/lib/rancher/{program}/server/token"), token, 0o600);
        MemberData::FIRST.write(&mut node.files, ETCD_DATA_DIR);
        let config = format!("/etc/rancher/{program}/{program}.yaml");
        node.files.write(&config, "apiVersion: v1\nkind: Config\n", 0o600);
    }
}

/// Returns the name and version of a binary, found by its path or by its name in the installation directory.
pub(crate) fn version_of(node: &Node, path: &str) -> Option<(String, String)> {
    let program = program(node)?;
    binaries::read(node, node.rancher_folder(), path).filter(|(name, _)| name == program)
}

/// Returns the name of the node's unit.
pub(crate) fn unit(node: &Node) -> Option<&'static str> {
    Some(match (program(node)?, node.control_plane) {
        ("k3s", true) => "k3s",
        ("k3s", false) => "k3s-agent",
        (_, true) => "rke2-server",
        (_, false) => "rke2-agent",
    })
}

/// Returns the image of a component, or `None` on other distributions. k3s runs its components without
/// images, so these names are only used internally.
pub(super) fn image(node: &Node, component: &str) -> Option<String> {
    let program = program(node)?;
    let version = &node.kubelet_running;
    let etcd = Release::parse(version)?.etcd();
    let tag = version.replace('+', "-");
    Some(match (program, component) {
        ("k3s", "etcd") => format!("k3s/etcd:{etcd}"),
        ("k3s", _) => format!("k3s/{component}:{version}"),
        (_, "etcd") => format!("index.docker.io/rancher/hardened-etcd:v{etcd}"),
        (_, _) => format!("index.docker.io/rancher/hardened-kubernetes:{tag}{BUILD_DATE}"),
    })
}

/// Returns the version that an apiserver reports for the tag of its image. Tags cannot contain `+`.
pub(crate) fn version_of_tag(tag: &str) -> String {
    tag.strip_suffix(BUILD_DATE).map_or_else(|| tag.to_string(), |tag| tag.replacen("-rke2r", "+rke2r", 1))
}

/// Restarts the unit with the installed binary. On a server, all components restart too, and it responds
/// again after about 20 seconds. The containers of pods continue to run.
pub(crate) fn restart(process: &Process) {
    kubelet::begin_start(process, None);
    process.later(2, |world, name| _ = kubelet::start(world, name));
    if !process.on(|node| node.control_plane) {
        return;
    }
    for (component, seconds) in START_SECONDS {
        process.world(|world| static_pods::stop_static_pod(world, &process.node, component));
        process.later(seconds, move |world, name| {
            if world.nodes[name].kubelet_active {
                static_pods::run_static_pod(world, name, component);
            }
        });
    }
}

/// Returns the file at a URL of the release page: the binary or the list of checksums.
pub(super) fn download(node: &mut Node, url: &str) -> Option<String> {
    let program = program(node)?;
    let (owner, asset) = if program == "k3s" { ("k3s-io", "k3s") } else { ("rancher", "rke2.linux-amd64") };
    let page = format!("https://github.com/{owner}/{program}/releases/download/");
    let (version, file) = url.strip_prefix(&page)?.split_once('/')?;
    let version = version.replace("%2B", "+");
    if Distribution::of(&version) != node.distribution() || !binaries::is_released(node, &version) {
        return None;
    }
    let binary = binaries::content(program, &version);
    let other = "0".repeat(64);
    let checksums = format!("{other}  {program}-airgap-images-amd64.tar\n{}  {asset}\n", sha256(&binary));
    if file == asset { Some(binary) } else { (file == "sha256sum-amd64.txt").then_some(checksums) }
}

/// Saves a snapshot of the embedded etcd in the snapshot directory. Returns the name of the file, or `None` if etcd does
/// not respond.
pub(crate) fn save(world: &mut World, name: &str, base: &str) -> Option<String> {
    if !world.etcd.quorum() || !world.etcd.is_up(name) {
        return None;
    }
    let revision = world.store.revision();
    let file = format!("{base}-{name}-{}", world.clock.wall().as_secs());
    world.snapshots.insert(revision, world.store.snapshot());
    let mut bytes = format!("etcd snapshot {}\n", json!({"revision": revision})).into_bytes();
    bytes.resize(20 * 4096, 0);
    bytes.extend(Sha256::digest(&bytes));
    let node = world.nodes.get_mut(name)?;
    let path = format!("/var/lib/rancher/{}/server/db/snapshots/{file}", program(node)?);
    node.files.write(&path, bytes, 0o600);
    Some(file)
}
