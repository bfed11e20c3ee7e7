//! The initial objects of a cluster: its nodes, the objects of kubeadm and the CNI, and a shop as the workload.

use std::collections::BTreeSet;

use indoc::formatdoc;
use serde_json::{Value, json};

use super::fixed_objects::{self, namespace};
use super::{given_objects, workloads};
use crate::api::server_side_apply;
use crate::cli::lines;
use crate::command::helm;
use crate::controllers::Controllers;
use crate::managed;
use crate::node::kubelet_sync::mirror_pods;
use crate::node::kubespray;
use crate::node::registration::add_nodes;
use crate::object::{self, pod};
use crate::release::Release;
use crate::shape::{ComponentLayout, Distribution, OperatingSystem, Shape};
use crate::store::{ChangeKind, ObjectKey};
use crate::world::World;
use crate::world::layout::KubeadmLayout;
use crate::world::manifests::image;

/// Fills the store after the nodes and static pods have been created. All pods are Ready afterwards.
pub(super) fn create(world: &mut World) -> Controllers {
    let mut controllers = Controllers::new(world);
    for name in ["default", "kube-flannel", "kube-node-lease", "kube-public", "kube-system", "shop"] {
        world.store.create(namespace(name));
    }
    add_nodes(world);
    add_mirror_pods(world);
    for object in config_maps(world) {
        world.store.create(object);
    }
    add_api_services(world);
    for mut object in workloads(&world.shape) {
        match object::namespace(&object) {
            // Flannel's documentation installs it with `kubectl apply -f kube-flannel.yml`.
            "kube-flannel" => server_side_apply::applied_by_kubectl(&mut object, &world.clock.stamp()),
            "kube-system" if object["kind"] != "Service" => {
                server_side_apply::set_manager(&mut object, "kubeadm", &world.clock.stamp())
            }
            _ => {}
        }
        world.store.create(object);
    }
    for release in world.shape.releases.clone() {
        helm::install(world, &release);
    }
    given_objects::add(world);
    run_until_stable(world, &mut controllers);
    world.store.begin_log();
    let endpoints = apiserver_endpoints(world);
    world.store.create(endpoints);
    controllers
}

/// Runs the controllers and starts pods immediately, until nothing changes any more.
fn run_until_stable(world: &mut World, controllers: &mut Controllers) {
    loop {
        let before = world.store.revision();
        let changed = controllers.step(world, true);
        let now = world.clock.stamp();
        // The new pods of DaemonSets have a node, and are not Ready yet.
        let changes = world.store.changes_after(before).into_iter().flatten();
        let new = changes.filter(|change| change.resource == "pods" && change.kind == ChangeKind::Added);
        let new = new.filter(|change| !controllers.has_created(change));
        let pending: BTreeSet<ObjectKey> = new
            .map(|change| change.read().object().clone())
            .filter(|p| !pod::node(p).is_empty() && pod::phase(p) == "Pending")
            .map(|p| object::key(&p))
            .collect();
        if !changed && pending.is_empty() {
            return;
        }
        let set_ready = world.store.ready_setter();
        for (namespace, name) in pending {
            world.store.update("pods", &namespace, &name, |p| set_ready(p, &now));
        }
    }
}

fn add_mirror_pods(world: &mut World) {
    if !world.shape.has_mirror_pods() {
        return;
    }
    for ((node, component), process) in world.static_pods.clone() {
        let mut mirror = mirror_pods::mirror_pod(world, &node, &component, &process);
        pod::set_ready(&mut mirror, &world.clock.stamp(), process.restarts);
        world.store.insert("pods", mirror);
    }
}

fn config_maps(world: &World) -> Vec<Value> {
    if world.shape.managed.is_some() {
        return fixed_objects::managed_config_maps(managed::CA_CERTIFICATE);
    }
    if world.shape.distribution() != Distribution::Kubeadm {
        return Vec::new();
    }
    let endpoints = lines(world.etcd.members.values().map(|member| format!("    - {}", member.endpoint())));
    let layout = KubeadmLayout::of(&world.shape);
    let external = external_etcd(&endpoints, &layout.certificates);
    let etcd =
        if world.shape.has_stacked_etcd() { "  local:\n    dataDir: /var/lib/etcd" } else { &external };
    let mut maps = fixed_objects::kubeadm_config_maps(etcd, &world.shape.version, &layout);
    if world.shape.components == ComponentLayout::Kubespray {
        kubespray::change_maps(&mut maps);
    }
    maps
}

/// Returns the addresses of the apiservers, which each real apiserver stores itself. The apiservers of a
/// provider run on no node of the cluster.
fn apiserver_endpoints(world: &World) -> Value {
    let endpoint = |address: &str| json!({"addresses": [address], "conditions": {"ready": true}});
    let endpoints: Vec<Value> = match world.shape.managed {
        Some(_) => vec![endpoint("172.16.0.2")],
        None => world.control_plane().map(|name| endpoint(&world.nodes[name].address)).collect(),
    };
    json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "addressType": if world.shape.ipv6 { "IPv6" } else { "IPv4" },
        "metadata": {
            "name": "kubernetes",
            "namespace": "default",
            "labels": {"kubernetes.io/service-name": "kubernetes"},
        },
        "endpoints": endpoints,
        "ports": [{"name": "https", "port": KubeadmLayout::of(&world.shape).api_port, "protocol": "TCP"}],
    })
}

fn add_api_services(world: &mut World) {
    for group in ["", "apps", "batch", "coordination.k8s.io", "policy", "storage.k8s.io"] {
        world.store.create(json!({
            "apiVersion": "apiregistration.k8s.io/v1",
            "kind": "APIService",
            "metadata": {"name": format!("v1.{group}")},
            "spec": {
                "group": group,
                "version": "v1",
                "groupPriorityMinimum": 17000,
                "versionPriority": 15,
            },
            "status": {
                "conditions": [{
                    "type": "Available",
                    "status": "True",
                    "lastTransitionTime": world.clock.stamp(),
                    "reason": "Local",
                    "message": "Local APIServices are always available",
                }],
            },
        }));
    }
}

/// Returns all workloads, with their namespaces, Services and budgets.
fn workloads(shape: &Shape) -> Vec<Value> {
    let (net, dns) = match shape.distribution() {
        Distribution::K3s => ("10.43.0.", "kube-dns"),
        Distribution::Rke2 => ("10.43.0.", "rke2-coredns-rke2-coredns"),
        Distribution::Kubeadm if shape.ipv6 => ("fd00:96::", "kube-dns"),
        Distribution::Kubeadm | Distribution::SelfBuilt => ("10.96.0.", "kube-dns"),
    };
    let mut all = system_workloads(shape);
    all.extend(fixed_objects::services(net, dns));
    all.extend(shape.workloads.as_ref().map_or_else(|| shop(shape), |own| workloads::objects(shape, own)));
    if shape.pools.iter().any(|pool| pool.os == OperatingSystem::Windows) {
        let specs = all.iter_mut().filter_map(|object| object.pointer_mut("/spec/template/spec"));
        for spec in specs.filter(|spec| spec.get("nodeSelector").is_none()) {
            spec["nodeSelector"] = json!({"kubernetes.io/os": "linux"});
        }
        all.extend(fixed_objects::windows(&shape.version));
    }
    all
}

/// Returns the system components that run as pods.
pub(super) fn system_workloads(shape: &Shape) -> Vec<Value> {
    let coredns = image("coredns", Release::parse_or_default(&shape.version));
    let mut all = match shape.distribution() {
        Distribution::K3s => return fixed_objects::k3s(&coredns),
        Distribution::Rke2 => return fixed_objects::rke2(&coredns),
        // The kube-proxy of a self-built cluster is a systemd unit.
        Distribution::SelfBuilt => Vec::new(),
        Distribution::Kubeadm => fixed_objects::kube_proxy(&shape.version),
    };
    all.extend(fixed_objects::flannel_and_coredns(&coredns));
    if shape.pools.iter().any(|pool| pool.gpu > 0) {
        all.extend(fixed_objects::gpu_plugin());
    }
    all
}

/// Returns the workloads of the shop, about two pods per worker. A budget is added where it still allows
/// draining one node.
fn shop(shape: &Shape) -> Vec<Value> {
    let workers = shape.workers();
    let web = workers.max(4);
    let api = (workers / 2).max(2);
    let worker = (workers / 2).max(1);
    let mut all = fixed_objects::shop(web, api, worker);
    if workers > 1 {
        all.extend(fixed_objects::shop_budgets());
    }
    all
}

fn external_etcd(endpoints: &str, certificates: &str) -> String {
    formatdoc! {"
          external:
            caFile: {certificates}/etcd/ca.crt
            certFile: {certificates}/apiserver-etcd-client.crt
            endpoints:
        {endpoints}    keyFile: {certificates}/apiserver-etcd-client.key"}
}
