//! Starts and stops the static pods of a control plane node, as its kubelet does from their manifests.

use std::time::Duration;

use engine::hash::{Sha256, hex};

use super::process::Process;
use super::symptoms::stale_reports;
use super::{kubelet_sync, rancher, self_built};
use crate::release::Release;
use crate::world::etcd::MemberData;
use crate::world::manifests::{image, manifest, manifest_path};
use crate::world::node::{COMPONENTS, ETCD_DATA_DIR};
use crate::world::{FaultKind, Node, StaticPod, StaticPodKey, World, emulation};

/// Returns the first flag in the manifest of an apiserver that kubeadm itself does not set.
pub(crate) fn added_flag(manifest: &str) -> Option<&str> {
    let mut flags = manifest.lines().filter_map(|line| line.trim().strip_prefix("- --"));
    flags.find(|flag| {
        !["advertise-address=", "etcd-servers=", "kubelet-client-certificate=", "secure-port="]
            .iter()
            .any(|own| flag.starts_with(own))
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
        "kube-apiserver" => added_flag(&text).is_some() && n.fault_occurs(FaultKind::ComponentFlag),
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
    if let Some(node) = world.nodes.get_mut(name).filter(|node| node.certificates > now) {
        node.locked_out.retain(|idle| *idle != component);
    }
    if let Some(node) = world.nodes.get_mut(name).filter(|_| component == "kube-apiserver") {
        node.has_old_server = false;
    }
    if component == "etcd" {
        let is_trusted = !world.nodes[name].etcd_certificates.is_zero();
        start_member(world, name, image, up && is_trusted);
    }
    world.nodes_changed();
}

/// Starts the etcd member of a static pod with the data on its node. `up` is false if its process exits at once.
fn start_member(world: &mut World, name: &str, image: &str, up: bool) {
    let data = world.nodes.get(name).and_then(|n| MemberData::read(&n.files, ETCD_DATA_DIR));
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
            _ if process.world(|w| waits_for_kubelet(w, &process.node, component)) => {
                start_with_kubelet(process, component);
            }
            _ => restart_static_pod(process, component, 3, 15),
        }
    }
}

fn has_kubelet(world: &World, name: &str) -> bool {
    let node = &world.nodes[name];
    node.kubelet_active && node.kubelet_failure.is_none()
}

/// Returns whether a static pod is stopped, and no kubelet runs that could start it.
fn waits_for_kubelet(world: &World, name: &str, component: &str) -> bool {
    !has_kubelet(world, name) && !world.component_up(name, component)
}

/// Starts a stopped pod from its new manifest when the kubelet is back, unless it has replaced the container by then.
fn start_with_kubelet(process: &Process, component: &'static str) {
    let process = process.clone();
    tokio::spawn(async move {
        kubelet_sync::wait_until(&process.shared, |world: &World| has_kubelet(world, &process.node)).await;
        process.later(15, move |w, name| {
            if !w.component_up(name, component) {
                run_static_pod(w, name, component);
            }
        });
    });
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
        kubelet_sync::wait_until(&process.shared, |world: &World| has_kubelet(world, &process.node)).await;
        process.later(seconds, move |w, name| run_static_pod(w, name, component));
    });
}

/// Returns the initial static pods of a control plane node.
pub(crate) fn first_static_pods(node: &Node, release: Release) -> Vec<(StaticPodKey, StaticPod)> {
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
