//! Repairs a host, as a program of the user may do that the simulator does not know.

use super::{etcd_service, kubelet, power, static_pods};
use crate::world::manifests::{manifest, manifest_path};
use crate::world::{SharedWorld, World, lock};

/// Returns whether a host is down, or one of its parts of Kubernetes. A node that has left the cluster needs no repair.
pub fn needs_repair(world: &World, name: &str) -> bool {
    let Some(node) = world.nodes.get(name) else { return false };
    if !node.outside_cluster && !world.store.has("nodes", "", name) {
        return false;
    }
    let is_kubelet_down = !node.outside_cluster && !node.kubelet_active;
    !node.up || is_kubelet_down || is_etcd_service_down(world, name) || !stopped_pods(world, name).is_empty()
}

/// Starts whatever is down on a host. A static pod gets a working manifest with its last image.
pub fn repair(shared: &SharedWorld, name: &str) {
    let mut world = lock(shared);
    if !needs_repair(&world, name) {
        return;
    }
    let stopped = stopped_pods(&world, name);
    let node = &mut world.nodes[name];
    for (component, image) in &stopped {
        let path = manifest_path(component);
        if node.files.text(&path).is_none_or(|text| static_pods::image_in(&text).is_none()) {
            let text = manifest(node, component, image, "");
            node.files.write(&path, text, 0o600);
        }
    }
    if !node.up {
        drop(world);
        return power::reboot(shared, name);
    }
    if !node.outside_cluster && !node.kubelet_active {
        kubelet::start(&mut world, name);
    }
    if is_etcd_service_down(&world, name) {
        etcd_service::set_running(&mut world, name, true);
    }
    for (component, _) in &stopped {
        static_pods::run_static_pod(&mut world, name, component);
    }
}

fn is_etcd_service_down(world: &World, name: &str) -> bool {
    world.nodes[name].serves_etcd() && world.etcd.members.get(name).is_some_and(|member| !member.up)
}

/// Returns the components of a node that do not run, each with its image.
fn stopped_pods(world: &World, name: &str) -> Vec<(String, String)> {
    let stopped = world.static_pods.iter().filter(|((node, _), pod)| node == name && !pod.up);
    stopped.map(|((_, component), pod)| (component.clone(), pod.image.clone())).collect()
}
