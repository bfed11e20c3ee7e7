//! Creates the Node object and the lease of a host that belongs to the cluster.

use serde_json::{Value, json};

use super::container_runtime;
use super::kubelet_sync::node_status;
use crate::clock::micro_stamp;
use crate::object;
use crate::release::Release;
use crate::shape::{self, Distribution, Pool, Provider};
use crate::world::{Node, World, managed};

/// The label and the taint of control plane nodes.
const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";

/// Registers the nodes, and creates the leases. Hosts of an external etcd and the control plane of a provider are not registered.
pub(crate) fn add_nodes(world: &mut World) {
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
    node_status::register(world, name);
}

/// Registers a node. `index` is its position in the cluster.
fn add_node(world: &mut World, name: &str, index: usize) {
    let shape = &world.shape;
    let host = &world.nodes[name];
    let now = world.clock.stamp();
    let is_rancher = shape.distribution().is_rancher();
    let mut node = node_object(host, &shape.os, index, &now);
    node_status::set_healthy(&mut node, &now);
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
        if is_rancher && host.etcd && !shape.sqlite {
            node["metadata"]["labels"]["node-role.kubernetes.io/etcd"] = json!("true");
            let message = "Node is a voting member of the etcd cluster";
            object::set_condition(&mut node, ("EtcdIsVoter", "True", "MemberNotLearner", message), &now);
        }
    }
    // Later releases of kubeadm need no record of the socket.
    let needs_socket = Release::parse(&host.kubelet_running).is_some_and(|release| release.minor <= 34);
    if needs_socket && shape.managed.is_none() && shape.distribution() == Distribution::Kubeadm {
        let socket = container_runtime::usual_socket(&container_runtime::reported(host));
        node["metadata"]["annotations"][container_runtime::SOCKET_ANNOTATION] = json!(socket);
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
    let cidr = match host.layout.ipv6 {
        true => format!("fd00:244:0:{:x}::/64", index % 255 + 1),
        false => format!("10.244.{}.0/24", index % 256),
    };
    let kernel = host.kernel();
    let runtime = container_runtime::reported(host);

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
                "containerRuntimeVersion": runtime,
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
    match (provider, pool.node_group()) {
        (None, _) => labels["node.kubernetes.io/pool"] = json!(pool.name),
        (Some(provider), Some(group)) => labels[provider.pool_label()] = json!(group),
        (Some(_), None) => {}
    }
    if pool.group.is_some() {
        labels[shape::POOL_LABEL] = json!(pool.name);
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

    if let Some(arch) = &pool.arch {
        labels["beta.kubernetes.io/arch"] = json!(arch);
        labels["kubernetes.io/arch"] = json!(arch);
        node["status"]["nodeInfo"]["architecture"] = json!(arch);
    }
    if let Some(name) = &pool.os_name {
        node["status"]["nodeInfo"]["osImage"] = json!(name);
    }
    if let Some((address, all)) = pool.external_ips.get(index).zip(node["status"]["addresses"].as_array_mut())
    {
        all.push(json!({"type": "ExternalIP", "address": address}));
    }

    if pool.cordoned {
        node["spec"]["unschedulable"] = json!(true);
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
