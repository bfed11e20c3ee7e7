//! The initial objects of a cluster: its nodes, the objects of kubeadm and the CNI, and a shop as the workload.

use std::collections::BTreeSet;

use indoc::formatdoc;
use serde_json::{Value, json};

use crate::api::{self, ChangeKind, Key};
use crate::cli::lines;
use crate::clock::micro_stamp;
use crate::controllers::Controllers;
use crate::node::{Node, Release, image, kubespray};
use crate::shape::{Components, Distribution, Pool, Provider, Shape, System};
use crate::world::World;
use crate::{fixed_objects, helm, kubelet_sync, managed, pod};

/// The label and the taint of control plane nodes.
const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";

/// Fills the store after the nodes and static pods have been created. All pods are Ready afterwards.
pub(crate) fn create(world: &mut World) -> Controllers {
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
        match pod::namespace(&object) {
            // Flannel's documentation installs it with `kubectl apply -f kube-flannel.yml`.
            "kube-flannel" => api::applied_by_kubectl(&mut object, &world.clock.stamp()),
            "kube-system" => api::set_manager(&mut object, "kubeadm", &world.clock.stamp()),
            _ => {}
        }
        world.store.create(object);
    }
    for release in world.shape.releases.clone() {
        helm::install(world, &release);
    }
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
        let pending: BTreeSet<Key> = new
            .map(|change| change.read().object().clone())
            .filter(|p| !pod::node(p).is_empty() && pod::phase(p) == "Pending")
            .map(|p| pod::key(&p))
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

/// Registers the nodes, and creates the leases. Hosts of an external etcd and the control plane of a provider are not registered.
fn add_nodes(world: &mut World) {
    let is_managed = world.shape.managed.is_some();
    let nodes = world.nodes.values().filter(|node| !node.outside_cluster).enumerate();
    let nodes = nodes.filter(|(_, node)| !(is_managed && node.control_plane));
    let nodes: Vec<(usize, String)> = nodes.map(|(index, node)| (index, node.name.clone())).collect();
    nodes.iter().for_each(|(index, name)| add_node(world, name, *index));
    nodes.iter().for_each(|(_, name)| add_lease(world, "kube-node-lease", name, name, 40));
    let first = world.control_plane().next().map(str::to_string);
    if let Some(first) = first.filter(|_| !is_managed) {
        for component in ["kube-controller-manager", "kube-scheduler"] {
            let holder = format!("{first}_{}", world.random.uuid());
            add_lease(world, "kube-system", component, &holder, 15);
        }
    }
}

/// Registers a node that was joined with `kubeadm join`. Labels that users had set on an earlier node of this name are not
/// restored.
pub(crate) fn register_node(world: &mut World, name: &str) {
    join_node(world, name);
    let keep = ["kubernetes.io/", "nvidia.com/gpu.present"];
    world.store.update("nodes", "", name, |node| {
        if let Some(labels) = node["metadata"]["labels"].as_object_mut() {
            labels.retain(|key, _| keep.iter().any(|part| key.contains(part)));
            labels.shift_remove("topology.kubernetes.io/zone");
        }
        if let Some(taints) = node["spec"].get_mut("taints").and_then(Value::as_array_mut) {
            taints.retain(|taint| taint["key"] == CONTROL_PLANE);
        }
    });
}

/// Registers a node whose kubelet starts for the first time, and creates its lease.
pub(crate) fn join_node(world: &mut World, name: &str) {
    let index = world.nodes.values().filter(|n| !n.outside_cluster).position(|n| n.name == name);
    if let Some(index) = index {
        add_node(world, name, index);
    }
    add_lease(world, "kube-node-lease", name, name, 40);
    kubelet_sync::register(world, name);
}

/// Registers a node. `index` is its position in the cluster.
fn add_node(world: &mut World, name: &str, index: usize) {
    let shape = &world.shape;
    let host = &world.nodes[name];
    let now = world.clock.stamp();
    let is_rancher = shape.distribution().is_rancher();
    let mut node = node_object(host, &shape.os, index, &now);
    kubelet_sync::set_healthy(&mut node, &now);
    if host.control_plane {
        let labels = &mut node["metadata"]["labels"];
        if !shape.unlabelled.contains(&host.name) {
            labels[CONTROL_PLANE] = json!("");
        }
        labels["node.kubernetes.io/exclude-from-external-load-balancers"] = json!("");
        if is_rancher {
            labels[CONTROL_PLANE] = json!("true");
        } else if shape.workers() > 0 {
            node["spec"]["taints"] = json!([{"key": CONTROL_PLANE, "effect": "NoSchedule"}]);
        }
        if is_rancher && host.etcd {
            node["metadata"]["labels"]["node-role.kubernetes.io/etcd"] = json!("true");
            let message = "Node is a voting member of the etcd cluster";
            pod::set_condition(&mut node, ("EtcdIsVoter", "True", "MemberNotLearner", message), &now);
        }
    }
    if let Some((pool, index)) = shape.pool_of(name) {
        add_pool_settings(&mut node, pool, shape.managed, index);
    }
    node["status"]["allocatable"] = node["status"]["capacity"].clone();
    world.store.insert("nodes", node);
}

/// Returns the parts that all nodes have. `linux` is the operating system of nodes without Windows.
fn node_object(host: &Node, linux: &str, index: usize, now: &str) -> Value {
    let (system, os) =
        if host.windows { ("windows", "Windows Server 2022 Datacenter") } else { ("linux", linux) };
    let Node { name, address, machine_id, boot_id, kubelet_running: kubelet, .. } = host;
    let cidr = format!("10.244.{}.0/24", index % 256);
    let kernel = host.kernel();
    json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {
            "name": name,
            "labels": {
                "beta.kubernetes.io/arch": "amd64",
                "kubernetes.io/arch": "amd64",
                "kubernetes.io/hostname": name,
                "beta.kubernetes.io/os": system,
                "kubernetes.io/os": system,
            },
            "annotations": {
                "node.alpha.kubernetes.io/ttl": "0",
                "volumes.kubernetes.io/controller-managed-attach-detach": "true",
            },
        },
        "spec": {"podCIDR": cidr},
        "status": {
            "capacity": {
                "cpu": "4",
                "memory": "16384000Ki",
                "ephemeral-storage": "103079200Ki",
                "pods": "110",
            },
            "allocatable": {},
            "addresses": [
                {"type": "InternalIP", "address": address},
                {"type": "Hostname", "address": name},
            ],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}},
            "nodeInfo": {
                "machineID": machine_id,
                "systemUUID": machine_id,
                "bootID": boot_id,
                "kernelVersion": kernel,
                "osImage": os,
                "containerRuntimeVersion": "containerd://1.7.27",
                "kubeletVersion": kubelet,
                "kubeProxyVersion": "",
                "operatingSystem": system,
                "architecture": "amd64",
            },
            "conditions": [{
                "type": "NetworkUnavailable",
                "status": "False",
                "lastTransitionTime": now,
                "reason": "FlannelIsUp",
                "message": "Flannel is running on this node",
            }],
        },
    })
}

/// Adds the labels, taints and capacity of its pool to a worker. `index` is its position in the pool.
fn add_pool_settings(node: &mut Value, pool: &Pool, provider: Option<Provider>, index: usize) {
    let labels = &mut node["metadata"]["labels"];
    if provider.is_none() || pool.is_group() {
        labels[provider.map_or("node.kubernetes.io/pool", Provider::pool_label)] = json!(pool.name);
    }
    if provider == Some(Provider::Aks) {
        labels["kubernetes.azure.com/cluster"] = json!(managed::RESOURCE_GROUP);
    }
    if !pool.zones.is_empty() {
        labels["topology.kubernetes.io/zone"] = json!(pool.zones[index % pool.zones.len()]);
    }
    pool.labels.iter().for_each(|(key, value)| labels[key] = json!(value));
    if pool.gpu > 0 {
        labels["nvidia.com/gpu.present"] = json!("true");
    }
    let taint = |text: &String| {
        let (key, effect) = text.rsplit_once(':')?;
        let (key, value) = key.split_once('=').unwrap_or((key, ""));
        Some(json!({"key": key, "value": value, "effect": effect}))
    };
    if !pool.taints.is_empty() {
        node["spec"]["taints"] = pool.taints.iter().filter_map(taint).collect();
    }
    let pods = pool.pods.map(|pods| pods.to_string());
    let gpus = (pool.gpu > 0).then(|| pool.gpu.to_string());
    let amounts = [("cpu", &pool.cpu), ("memory", &pool.memory), ("pods", &pods), ("nvidia.com/gpu", &gpus)];
    for (resource, amount) in amounts {
        if let Some(amount) = amount {
            node["status"]["capacity"][resource] = json!(amount);
        }
    }
}

/// Creates a lease, unless it exists.
fn add_lease(world: &mut World, namespace: &str, name: &str, holder: &str, seconds: u64) {
    let now = micro_stamp(world.now());
    world.store.create(json!({
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {"name": name, "namespace": namespace},
        "spec": {"holderIdentity": holder, "leaseDurationSeconds": seconds, "renewTime": now},
    }));
}

fn add_mirror_pods(world: &mut World) {
    if !world.shape.has_mirror_pods() {
        return;
    }
    for ((node, component), process) in world.static_pods.clone() {
        let mut mirror = kubelet_sync::mirror_pod(world, &node, &component, &process);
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
    let external = external_etcd(&endpoints);
    let etcd =
        if world.shape.has_stacked_etcd() { "  local:\n    dataDir: /var/lib/etcd" } else { &external };
    let mut maps = fixed_objects::kubeadm_config_maps(etcd, &world.shape.version);
    if world.shape.components == Components::Kubespray {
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
        "addressType": "IPv4",
        "metadata": {
            "name": "kubernetes",
            "namespace": "default",
            "labels": {"kubernetes.io/service-name": "kubernetes"},
        },
        "endpoints": endpoints,
        "ports": [{"name": "https", "port": 6443, "protocol": "TCP"}],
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
        Distribution::K3s => ("10.43", "kube-dns"),
        Distribution::Rke2 => ("10.43", "rke2-coredns-rke2-coredns"),
        Distribution::Kubeadm | Distribution::SelfBuilt => ("10.96", "kube-dns"),
    };
    let mut all = system_workloads(shape);
    all.extend(fixed_objects::services(net, dns));
    all.extend(
        shape.workloads.as_ref().map_or_else(|| shop(shape), |own| crate::workload::objects(shape, own)),
    );
    if shape.pools.iter().any(|pool| pool.os == System::Windows) {
        let specs = all.iter_mut().filter_map(|object| object.pointer_mut("/spec/template/spec"));
        for spec in specs.filter(|spec| spec.get("nodeSelector").is_none()) {
            spec["nodeSelector"] = json!({"kubernetes.io/os": "linux"});
        }
        all.extend(fixed_objects::windows(&shape.version));
    }
    all
}

/// Returns the system components that run as pods.
pub(crate) fn system_workloads(shape: &Shape) -> Vec<Value> {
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

/// Returns a workload whose pods have one container, and a label with its name.
pub(crate) fn workload(kind: &str, namespace: &str, name: &str, label: &str, image: &str) -> Value {
    let labels = json!({label: name});
    json!({
        "apiVersion": "apps/v1",
        "kind": kind,
        "metadata": {"name": name, "namespace": namespace, "labels": labels},
        "spec": {
            "selector": {"matchLabels": labels},
            "template": {
                "metadata": {"labels": labels},
                "spec": {
                    "containers": [{"name": name, "image": image}],
                    "terminationGracePeriodSeconds": 30,
                },
            },
        },
        "status": {},
    })
}

/// Returns an active Namespace.
pub(crate) fn namespace(name: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Namespace",
        "metadata": {"name": name, "labels": {"kubernetes.io/metadata.name": name}},
        "spec": {"finalizers": ["kubernetes"]},
        "status": {"phase": "Active"},
    })
}

fn external_etcd(endpoints: &str) -> String {
    formatdoc! {"
          external:
            caFile: /etc/kubernetes/pki/etcd/ca.crt
            certFile: /etc/kubernetes/pki/apiserver-etcd-client.crt
            endpoints:
        {endpoints}    keyFile: /etc/kubernetes/pki/apiserver-etcd-client.key"}
}

/// Returns a PodDisruptionBudget that its controller has not seen yet.
pub(crate) fn budget(namespace: &str, name: &str, spec: Value) -> Value {
    json!({
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": {"name": name, "namespace": namespace},
        "spec": spec,
        "status": {"currentHealthy": 0, "desiredHealthy": 0, "disruptionsAllowed": 0, "expectedPods": 0},
    })
}
