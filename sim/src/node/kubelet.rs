//! The kubelet of a node: its process, and the static pods that it runs from the manifest directory.

use std::time::Duration;

use indoc::formatdoc;
use sha2::{Digest, Sha256};

use super::process::Process;
use super::release::Release;
use super::{COMPONENTS, COPIED_KUBELET, ETCD_DATA_DIR, Node, image, manifest, manifest_path};
use super::{rancher, removed, self_built, windows};
use crate::cli::hex;
use crate::etcd::Data;
use crate::faults::{FaultKind, hidden_pod, stale_reports, swap};
use crate::world::{StaticPod, StaticPodKey, World};
use crate::{emulation, kubelet_sync};

/// How long the initial certificates are valid. The cluster was created some weeks before the simulation starts.
pub(crate) const INITIAL_CERTIFICATE_LIFETIME: Duration = Duration::from_secs(300 * 24 * 3600);

/// How long a certificate from kubeadm is valid.
pub(crate) const CERTIFICATE_LIFETIME: Duration = Duration::from_secs(365 * 24 * 3600);

/// How long systemd waits before it restarts a kubelet that has exited (`RestartSec` of its unit).
pub(crate) const RESTART_SECONDS: u64 = 10;

/// After how many seconds each static pod runs again under a new kubelet. etcd is first, because the apiserver needs it.
const POD_RESTART_SECONDS: [(&str, u64); 4] =
    [("etcd", 9), ("kube-apiserver", 19), ("kube-controller-manager", 22), ("kube-scheduler", 22)];

/// The file in which kubeadm writes flags for the kubelet.
pub(super) const KUBEADM_FLAGS: &str = "/var/lib/kubelet/kubeadm-flags.env";

/// The flag that kubeadm writes up to v1.34, and that the kubelet has lost in v1.35.
pub(super) const PAUSE_FLAG: &str = "pod-infra-container-image";

/// Returns the error of a kubelet that does not support one of its flags, as its journal shows it.
pub(super) fn unknown_flag(name: &str) -> String {
    format!("\"command failed\" err=\"failed to parse kubelet flag: unknown flag: --{name}\"")
}

/// Returns the kubelet configuration that kubeadm of a release writes.
pub(crate) fn config(release: Release) -> String {
    let minor = release.minor;
    formatdoc! {"
        apiVersion: kubelet.config.k8s.io/v1beta1
        kind: KubeletConfiguration
        cgroupDriver: systemd
        # kubeadm v1.{minor}
        staticPodPath: /etc/kubernetes/manifests
    "}
}

/// Starts the installed kubelet. Returns whether it starts.
pub(crate) fn start(world: &mut World, name: &str) -> bool {
    let now = world.now();
    let Some(node) = world.nodes.get_mut(name) else { return false };
    node.kubelet_since = now;
    node.kubelet_failure = start_error(node);
    node.kubelet_active = node.kubelet_failure.is_none();
    if node.kubelet_active
        && let Some(version) = installed(node)
    {
        node.kubelet_running = version;
    }
    if node.kubelet_active && rancher::unit(node).is_some() {
        // k3s and RKE2 renew certificates that expire soon: https://docs.k3s.io/cli/certificate
        node.certificates = now + CERTIFICATE_LIFETIME;
        node.etcd_certificates = node.certificates;
    }
    let active = node.kubelet_active;
    world.nodes_changed();
    active
}

/// Returns the error with which the installed kubelet exits before its first report.
fn start_error(node: &mut Node) -> Option<String> {
    let has_unknown_flag =
        (changes_minor(node) && node.fault_occurs(FaultKind::KubeletFlag)) || windows::has_unknown_flag(node);
    if has_unknown_flag {
        return Some(unknown_flag(PAUSE_FLAG));
    }
    removed_flag_error(node).or_else(|| swap::error(node).map(String::from))
}

/// Returns the error for a removed flag in the files that the unit of kubeadm's kubelet reads.
fn removed_flag_error(node: &Node) -> Option<String> {
    let release = node.packages.version("kubelet").filter(|_| !node.windows)?;
    [KUBEADM_FLAGS, "/etc/default/kubelet"].into_iter().find_map(|path| {
        let text = node.files.text(path)?;
        let words =
            text.lines().filter(|line| !line.starts_with('#')).flat_map(|line| line.split([' ', '"', '=']));
        removed::kubelet_flag(words, release).map(unknown_flag)
    })
}

/// Marks the unit as started by a command. The process runs only after [`start`].
pub(crate) fn begin_start(process: &Process, failure: Option<&str>) {
    let now = process.now();
    process.on(|node| {
        node.kubelet_active = true;
        node.kubelet_since = now;
        node.kubelet_failure = failure.map(str::to_string);
    });
    process.world(|world| world.nodes_changed());
}

/// Stops the kubelet process.
pub(crate) fn stop(process: &Process) {
    process.on(|node| {
        node.kubelet_active = false;
        node.kubelet_failure = None;
    });
    process.world(|world| world.nodes_changed());
}

/// Restarts the kubelet. The process starts within a second and reports its status. After a change of the
/// minor version, all static pods of a control plane restart once, some seconds after the node became Ready
/// (observed on real clusters, 1.33 to 1.34).
pub(crate) fn restart(process: &Process) {
    begin_start(process, process.on(start_error).as_deref());
    let own = process.clone();
    process.later(1, move |world, name| {
        let before = world.nodes[name].kubelet_minor();
        let runs = start(world, name);
        hidden_pod::hide(&own.shared, world, name);
        let node = &world.nodes[name];
        if runs && node.control_plane && !node.self_built && node.kubelet_minor() != before {
            for (component, seconds) in POD_RESTART_SECONDS {
                // A pod that was stopped before waits for the kubelet, and starts only once.
                if (node.etcd || component != "etcd") && world.component_up(name, component) {
                    restart_static_pod(&own, component, 3, seconds);
                }
            }
        }
    });
}

/// Starts a kubelet that has failed once more, as systemd does until it stays up.
pub(crate) fn retry(process: &Process) {
    process.later(RESTART_SECONDS, |world, name| {
        if world.nodes[name].kubelet_failure.is_some() {
            start(world, name);
        }
    });
}

/// Returns the version of the binary that the kubelet's unit starts.
fn installed(node: &Node) -> Option<String> {
    let copy = node.files.text(COPIED_KUBELET).map(|text| text.trim().to_string());
    let package = || node.packages.version("kubelet").map(|release| format!("v{release}"));
    copy.or_else(package).or_else(|| node.binary_version())
}

/// Returns whether the installed kubelet has another minor version than the running one.
fn changes_minor(node: &Node) -> bool {
    let installed = installed(node).and_then(|version| Release::minor_of(&version));
    node.kubelet_minor().zip(installed).is_some_and(|(old, new)| old != new)
}

/// Returns whether the manifest of an apiserver has a flag that kubeadm itself does not set.
fn has_added_flag(manifest: &str) -> bool {
    let mut flags = manifest.lines().filter_map(|line| line.trim().strip_prefix("- --"));
    flags.any(|flag| {
        !["advertise-address=", "etcd-servers=", "secure-port="].iter().any(|own| flag.starts_with(own))
    })
}

/// Starts every static pod of a node from its manifest, including those that are already running.
pub(crate) fn run_static_pods(world: &mut World, name: &str) {
    for component in COMPONENTS {
        run_static_pod(world, name, component);
    }
}

/// Starts one static pod from its manifest. If the manifest has changed, this is a new pod; otherwise it is a restart.
pub(crate) fn run_static_pod(world: &mut World, name: &str, component: &str) {
    let Some(node) = world.nodes.get(name) else { return };
    let text = match built_in_image(node, component) {
        Some(image) => {
            node.components().any(|own| own == component).then(|| manifest(node, component, &image, ""))
        }
        None => node.files.text(&manifest_path(component)),
    };
    let Some(text) = text else { return };
    let Some(image) = image_in(&text) else { return };
    let now = world.now();
    let hash = hash(&text);
    if let Some(node) = world.nodes.get_mut(name).filter(|node| node.self_built) {
        node.units_since.insert(component.to_string(), now);
    }
    let up = !world.nodes.get_mut(name).is_some_and(|n| match component {
        "kube-apiserver" => has_added_flag(&text) && n.fault_occurs(FaultKind::ComponentFlag),
        "etcd" => tag(image).starts_with("3.6.") && n.fault_occurs(FaultKind::OldStore),
        _ => false,
    });
    let key = (name.to_string(), component.to_string());
    let restarts =
        world.static_pods.get(&key).filter(|pod| pod.hash == hash).map_or(0, |pod| pod.restarts + 1);
    let emulates = emulation::of_manifest(&text);
    let mut pod = StaticPod { image: image.to_string(), emulates, hash, up, restarts, since: now };
    // A program that does not accept the flag exits at once.
    let versions = emulation::own(&pod).zip(emulates);
    pod.up &= versions.is_none_or(|(own, emulated)| emulation::is_accepted(own, emulated));
    let up = pod.up;
    world.static_pods.insert(key, pod);
    if component == "etcd" {
        start_member(world, name, image, up);
    }
    world.nodes_changed();
}

/// Starts the etcd member of a static pod with the data on its node. `up` is false if its process exits at once.
fn start_member(world: &mut World, name: &str, image: &str, up: bool) {
    let data = world.nodes.get(name).and_then(|n| Data::read(&n.files, ETCD_DATA_DIR));
    if let Some(node) = world.nodes.get_mut(name) {
        stale_reports::end(node);
    }
    world.etcd.set_version(name, tag(image));
    world.etcd.set_data(name, data);
    world.etcd.set_running(name, up);
    world.apply_etcd_restore();
}

/// Returns the image of a component that has no manifest, because the distribution is not kubeadm.
fn built_in_image(node: &Node, component: &str) -> Option<String> {
    self_built::image(node, component).or_else(|| rancher::image(node, component))
}

/// Returns the image in a manifest.
pub(crate) fn image_in(manifest: &str) -> Option<&str> {
    manifest.lines().find_map(|line| line.trim().strip_prefix("image: "))
}

/// Returns the manifest of each component, or nothing if the node has no control plane.
pub(crate) fn manifests(process: &Process) -> Vec<Option<String>> {
    process.on(|node| {
        let components = COMPONENTS.into_iter().filter(|_| node.control_plane);
        components.map(|component| node.files.text(&manifest_path(component))).collect()
    })
}

/// Starts, stops or restarts the static pods whose manifests are not those of `before` any more.
pub(crate) fn follow_manifests(process: &Process, before: &[Option<String>]) {
    for ((component, before), now) in COMPONENTS.into_iter().zip(before).zip(manifests(process)) {
        // The kubelet watches the directory. A container takes a few seconds to exit.
        match (before, &now) {
            _ if *before == now => {}
            (None, _) => process.later(3, move |w, name| run_static_pod(w, name, component)),
            (_, None) => process.later(4, move |w, name| {
                if !w.nodes[name].files.exists(&manifest_path(component)) {
                    stop_static_pod(w, name, component);
                }
            }),
            _ => restart_static_pod(process, component, 3, 15),
        }
    }
}

/// Stops the process of a static pod.
pub(crate) fn stop_static_pod(world: &mut World, name: &str, component: &str) {
    if let Some(pod) = world.static_pods.get_mut(&(name.to_string(), component.to_string())) {
        pod.up = false;
    }
    if component == "etcd" {
        world.etcd.set_running(name, false);
    }
    world.nodes_changed();
}

/// Stops a static pod after `stop` seconds, and starts it from its manifest after `start` seconds. The kubelet
/// does this, so it happens even if the command that caused it is aborted.
pub(crate) fn restart_static_pod(process: &Process, component: &'static str, stop: u64, start: u64) {
    process.later(stop, move |w, name| stop_static_pod(w, name, component));
    process.later(start, move |w, name| run_static_pod(w, name, component));
}

/// Starts a stopped container again after some seconds. Only a kubelet that runs does this.
pub(crate) fn replace_container(process: &Process, component: &'static str, seconds: u64) {
    let process = process.clone();
    tokio::spawn(async move {
        let runs = |world: &World| {
            let node = &world.nodes[&process.node];
            node.kubelet_active && node.kubelet_failure.is_none()
        };
        kubelet_sync::wait_until(&process.shared, runs).await;
        process.later(seconds, move |w, name| run_static_pod(w, name, component));
    });
}

/// Returns the initial static pods of a control plane node.
pub fn first_static_pods(node: &Node, release: Release) -> Vec<(StaticPodKey, StaticPod)> {
    let pod = |component: &str| {
        let image = built_in_image(node, component).unwrap_or_else(|| image(component, release));
        let hash = hash(&manifest(node, component, &image, ""));
        StaticPod { image, emulates: None, hash, up: true, restarts: 0, since: Duration::ZERO }
    };
    node.components().map(|c| ((node.name.clone(), c.to_string()), pod(c))).collect()
}

/// Returns the hash that the kubelet sets as `kubernetes.io/config.hash` for a manifest.
pub(crate) fn hash(manifest: &str) -> String {
    hex(&Sha256::digest(manifest)[..16])
}

/// Returns the version in the tag of an image: `3.5.24` for `registry.k8s.io/etcd:3.5.24-0`.
fn tag(image: &str) -> &str {
    let tag = image.rsplit(':').next().unwrap_or(image).trim_start_matches('v');
    tag.split('-').next().unwrap_or(tag)
}
