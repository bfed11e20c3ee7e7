//! Copies the nodes: the control plane, and the workers in pools.

use std::collections::{BTreeMap, BTreeSet};

use dsl::value::Version;
use engine::inventory::{Inventory, Node};
use engine::problem::Failure;
use sim::quantity::thousandths;
use sim::{
    ComponentLayout, EtcdHosts, EtcdLayout, EtcdPlace, OperatingSystem, PackageManager, Pool, Provider,
    Shape, node,
};
use stdlib::packages;

use super::{CopyDifferences, Nodes};

/// The label of control plane nodes.
const ROLE: &str = "node-role.kubernetes.io/control-plane";

const ZONE: &str = "topology.kubernetes.io/zone";

/// The ends of domains whose labels Kubernetes, providers and operators set by themselves.
const AUTOMATIC_DOMAINS: [&str; 12] = [
    "kubernetes.io",
    "k8s.io",
    "amazonaws.com",
    "cloud.google.com",
    "azure.com",
    "eksctl.io",
    "nvidia.com",
    "k8s.aws",
    "csi.aws.com",
    "gke.io",
    "k3s.io",
    "cattle.io",
];

/// The resources of a simulated node, if its pool does not have others: CPU in thousandths, memory in MiB, and pods.
const USUAL_RESOURCES: (u64, u64, u64) = (4000, 16_000, 110);

/// One MiB in thousandths of a byte.
pub(super) const MIB: u64 = 1000 << 20;

/// The properties that the nodes of a pool have in common.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PoolProperties {
    name: String,
    /// The node group, in a managed cluster. It is empty for nodes without one.
    group: Option<String>,
    version: Option<String>,
    taints: Vec<String>,
    gpu: u64,
    is_windows: bool,
    packages: PackageManager,
    cpu: u64,
    /// In GiB, because equal machines can report slightly different values.
    memory: u64,
    pods: u64,
}

/// Copies the nodes. `etcd_servers` is the number of etcd servers that the apiservers use.
pub(crate) fn shape(
    inventory: &Inventory,
    objects: &Nodes,
    etcd_servers: usize,
    differences: &mut CopyDifferences,
) -> Result<Shape, Failure> {
    let unknown = || Failure::last("the API server does not report its version");
    let version = inventory.version.as_ref().ok_or_else(unknown)?;
    let mut nodes: Vec<&Node> = inventory.nodes.values().collect();
    nodes.sort_by_key(|node| (node.name.len(), &node.name));
    let (planes, workers): (Vec<&Node>, Vec<&Node>) = nodes.iter().partition(|node| node.control_plane);
    let managed = if planes.is_empty() { Some(provider(version, &workers)?) } else { None };
    note_differences(&nodes, managed.is_some(), differences);

    // Find out how the cluster was installed.
    let is_upstream = managed.is_none() && version.vendor.is_empty();
    let is_self_built = is_upstream && planes.iter().all(|node| node.apiserver.is_none());
    let components = if is_self_built && planes.iter().any(|node| node.outside_cluster) {
        ComponentLayout::HardWay
    } else if is_self_built {
        ComponentLayout::Systemd
    } else if nodes.iter().any(|node| node.installer.is_some()) {
        ComponentLayout::Kubespray
    } else {
        ComponentLayout::Kubeadm
    };

    // The first Linux node gives the system of the copy.
    let first = nodes.iter().find(|node| !node.windows && !node.os.is_empty());
    let unlabelled =
        planes.iter().filter(|node| is_upstream && !node.outside_cluster && !node.labels.contains_key(ROLE));
    Ok(Shape {
        version: text(version),
        downloaded: if is_upstream { downloaded(version, &nodes, objects) } else { None },
        containerd: if is_upstream { first.and_then(|node| containerd(node)) } else { None },
        managed,
        copied: managed.is_some(),
        sqlite: text(version).contains("+k3s")
            && etcd_servers == 0
            && matches!(planes[..], [only] if !only.etcd),
        control_plane: planes.len(),
        control_plane_nodes: names(&planes, "cp"),
        unlabelled: unlabelled.map(|node| node.name.clone()).collect(),
        etcd: etcd(&planes, etcd_servers),
        components,
        os: first.map_or_else(|| Shape::default().os, |node| node.os.clone()),
        packages: first.and_then(|node| package_manager(&node.os)).unwrap_or_default(),
        pools: pools(&text(version), managed, &workers, objects, differences),
        ..Shape::default()
    })
}

/// Notes the properties of nodes that the copy does not have.
fn note_differences(nodes: &[&Node], is_managed: bool, differences: &mut CopyDifferences) {
    for node in nodes {
        if node.unschedulable {
            differences.add("these nodes are cordoned, but schedulable in the copy", &node.name);
        }
        if node.outside_cluster {
            differences.add(
                "the API shows only IP addresses for these control plane hosts, so the copy uses placeholder names",
                &node.name,
            );
            continue;
        }
        if !node.ready {
            differences.add("these nodes are NotReady, but healthy in the copy", &node.name);
        }
        if !is_managed && !node.windows && package_manager(&node.os).is_none() {
            differences.add("these nodes have an unknown package manager, so the copy uses apt", &node.name);
        }
    }
}

/// Returns the release of a node's containerd, unless a simulated node has it anyway.
fn containerd(node: &Node) -> Option<String> {
    let release = node.runtime.strip_prefix("containerd://")?.split(['-', '~', '+']).next()?;
    let is_release =
        release.split('.').count() == 3 && release.split('.').all(|part| part.parse::<u32>().is_ok());

    let usual = node::usual_containerd(u16::try_from(node.kubelet.as_ref()?.minor().minor).ok()?);
    (is_release && release != usual).then(|| release.to_string())
}

/// Returns the provider of a cluster whose control plane is hidden.
fn provider(version: &Version, workers: &[&Node]) -> Result<Provider, Failure> {
    let has = |label: &str| workers.iter().any(|node| node.labels.contains_key(label));
    match version.vendor.as_str() {
        vendor if vendor.starts_with("-eks") => Ok(Provider::Eks),
        vendor if vendor.starts_with("-gke") => Ok(Provider::Gke),
        _ if has("kubernetes.azure.com/cluster") => Ok(Provider::Aks),
        _ => Err(Failure::last("no node runs an API server, and kup does not recognize the provider")
            .with_hint("kup can capture EKS, GKE, AKS and self-managed clusters")),
    }
}

/// Returns the newest version whose images all nodes have, if the cluster does not run it yet.
fn downloaded(cluster: &Version, nodes: &[&Node], objects: &Nodes) -> Option<String> {
    let versions = |node: &&Node| -> BTreeSet<Version> {
        // kubeadm pulls this image together with the others that the node needs.
        let component = if node.control_plane { "/kube-apiserver:" } else { "/kube-proxy:" };
        let status = objects.get(&node.name).and_then(|object| object.status.as_ref());
        let images = status.into_iter().flat_map(|status| status.images.iter().flatten());
        let names = images.flat_map(|image| image.names.iter().flatten());
        names.filter_map(|name| name.rsplit_once(component)?.1.parse().ok()).collect()
    };
    let linux = nodes.iter().filter(|node| !node.windows);
    let common = linux.map(versions).reduce(|all, own| &all & &own)?;
    common.last().filter(|newest| *newest > cluster).map(text)
}

fn etcd(planes: &[&Node], servers: usize) -> EtcdPlace {
    if planes.iter().any(|node| node.etcd_service) {
        EtcdPlace::ControlPlane(EtcdLayout::Service)
    } else if planes.iter().any(|node| node.etcd) || servers == 0 {
        EtcdPlace::default()
    } else {
        EtcdPlace::Hosts(EtcdHosts { hosts: servers, packages: PackageManager::default(), version: None })
    }
}

/// Returns a version as shapes have it: only k3s and RKE2 have their suffix. The tags of their images have a `-` instead of
/// the `+`, and can end with the date of the build.
fn text(version: &Version) -> String {
    let release = version.release();
    let vendor = version.vendor.trim_start_matches(['+', '-']);
    let vendor = vendor.split('-').next().unwrap_or_default();
    let is_rancher = vendor.starts_with("k3s") || vendor.starts_with("rke2");
    if is_rancher { format!("{release}+{vendor}") } else { release.to_string() }
}

/// Returns the package manager of an operating system, or `None` if kup does not know it.
fn package_manager(os: &str) -> Option<PackageManager> {
    Some(match packages::manager_of_system(os)? {
        engine::inventory::PackageManager::Apt => PackageManager::Apt,
        engine::inventory::PackageManager::Dnf => PackageManager::Dnf,
        engine::inventory::PackageManager::Zypper => PackageManager::Zypper,
    })
}

/// Returns the names of some nodes, or nothing if they are the default names `PREFIX1`, `PREFIX2`, ...
fn names(nodes: &[&Node], prefix: &str) -> Vec<String> {
    let is_default = (1..).zip(nodes).all(|(number, node)| node.name == format!("{prefix}{number}"));
    if is_default { Vec::new() } else { nodes.iter().map(|node| node.name.clone()).collect() }
}

/// Returns a pool for each group of workers that are alike. `version` is that of the cluster.
fn pools(
    version: &str,
    provider: Option<Provider>,
    workers: &[&Node],
    objects: &Nodes,
    differences: &mut CopyDifferences,
) -> Vec<Pool> {
    let mut pools: Vec<Pool> = Vec::new();
    for (kind, nodes) in by_kind(version, provider, workers, objects) {
        // Nodes of one pool can be different, for example in the middle of an upgrade.
        let namesakes = pools.iter().filter(|pool| pool.name.starts_with(&kind.name)).count();
        if namesakes > 0 {
            differences.add("the nodes in these pools differ, so the copy splits the pools", &kind.name);
        }
        let name = if namesakes == 0 { kind.name } else { format!("{}-{}-", kind.name, namesakes + 1) };

        // A pool names only the resources that differ from the usual ones.
        let memory =
            nodes.iter().map(|node| allocatable(objects, node, "memory") / MIB).min().unwrap_or_default();
        let (usual_cpu, usual_memory, usual_pods) = USUAL_RESOURCES;
        let mut pool = Pool {
            count: nodes.len(),
            nodes: names(&nodes, &name).into(),
            cpu: (kind.cpu != usual_cpu && kind.cpu > 0).then(|| cpu_text(kind.cpu)),
            memory: (memory != usual_memory && memory > 0).then(|| memory_text(memory)),
            pods: (kind.pods != usual_pods && kind.pods > 0).then_some(kind.pods),
            labels: common_labels(&nodes).collect(),
            taints: kind.taints,
            gpu: kind.gpu,
            packages: kind.packages,
            os: if kind.is_windows { OperatingSystem::Windows } else { OperatingSystem::Linux },
            version: kind.version,
            zones: zones(&nodes),
            name,
            ..Pool::default()
        };
        pool.group = kind.group.filter(|group| group != pool.node_group().unwrap_or_default());

        for key in nodes.iter().flat_map(|node| node.labels.keys()) {
            if !is_automatic(key) && !pool.labels.contains_key(key) {
                differences.add("these labels differ within a pool, so the copy omits them", key);
            }
        }
        pools.push(pool);
    }
    pools
}

/// Groups the workers that are alike.
fn by_kind<'a>(
    version: &str,
    provider: Option<Provider>,
    workers: &[&'a Node],
    objects: &Nodes,
) -> BTreeMap<PoolProperties, Vec<&'a Node>> {
    let mut kinds: BTreeMap<PoolProperties, Vec<&Node>> = BTreeMap::new();
    for node in workers.iter().copied() {
        let kubelet = node.kubelet.as_ref().map(text);
        // Kubernetes sets and removes these taints by itself.
        let taints = node.taints.iter().filter(|taint| !taint.starts_with("node.kubernetes.io/"));
        let kind = PoolProperties {
            name: pool_name(node),
            group: provider
                .map(|provider| node.labels.get(provider.pool_label()).cloned().unwrap_or_default()),
            version: kubelet.filter(|kubelet| kubelet != version),
            taints: taints.map(|taint| taint.replace("=:", ":")).collect(),
            gpu: node.gpu,
            is_windows: node.windows,
            packages: package_manager(&node.os).unwrap_or_default(),
            cpu: allocatable(objects, node, "cpu"),
            memory: allocatable(objects, node, "memory") / MIB / 1024,
            pods: allocatable(objects, node, "pods") / 1000,
        };
        kinds.entry(kind).or_default().push(node);
    }
    kinds
}

/// Returns how much of a resource a node offers to pods, in thousandths.
fn allocatable(objects: &Nodes, node: &Node, resource: &str) -> u64 {
    let status = objects.get(&node.name).and_then(|object| object.status.as_ref());
    let amount = status.and_then(|status| status.allocatable.as_ref()?.get(resource));
    amount.and_then(|amount| thousandths(&amount.0)).unwrap_or_default()
}

/// Returns the name of a node's pool: that of its label, or else the name of the node without its number.
fn pool_name(node: &Node) -> String {
    let is_plain = |c: char| c.is_ascii_lowercase() || c == '-';
    let name = match node.group() {
        "" => node.name.trim_end_matches(|c: char| c.is_ascii_digit()).to_string(),
        label => {
            let replace = |c: char| if is_plain(c) || c.is_ascii_digit() { c } else { '-' };
            label.to_lowercase().chars().map(replace).collect()
        }
    };
    let is_valid = name.starts_with(|c: char| c.is_ascii_lowercase())
        && (!node.group().is_empty() || name.chars().all(is_plain))
        && !matches!(name.as_str(), "cp" | "e");
    if is_valid { name } else { "worker".to_string() }
}

/// Returns whether Kubernetes, a provider or an operator has set a label by itself.
fn is_automatic(key: &str) -> bool {
    let domain = key.split_once('/').map_or("", |(domain, _)| domain);
    domain != "node-role.kubernetes.io" && AUTOMATIC_DOMAINS.iter().any(|end| domain.ends_with(end))
}

/// Returns the labels that a person has set, and that all of these nodes have.
fn common_labels(nodes: &[&Node]) -> impl Iterator<Item = (String, String)> {
    let labels = nodes.first().into_iter().flat_map(|node| node.labels.clone());
    let is_common =
        |key: &String, value: &String| nodes.iter().all(|node| node.labels.get(key) == Some(value));
    labels.filter(move |(key, value)| !is_automatic(key) && is_common(key, value))
}

/// Returns the zones of some nodes. A pool uses its zones in turn, so this is the shortest list that gives each node its zone.
fn zones(nodes: &[&Node]) -> Vec<String> {
    let zones: Option<Vec<&String>> = nodes.iter().map(|node| node.labels.get(ZONE)).collect();
    let zones = zones.unwrap_or_default();
    let repeats = |length: &usize| zones.iter().zip(&zones[*length..]).all(|(zone, later)| zone == later);
    let length = (1..=zones.len()).find(repeats).unwrap_or_default();
    zones[..length].iter().map(|zone| (*zone).clone()).collect()
}

/// Formats thousandths of a CPU.
pub(super) fn cpu_text(cpu: u64) -> String {
    if cpu.is_multiple_of(1000) { (cpu / 1000).to_string() } else { format!("{cpu}m") }
}

/// Formats a number of MiB.
pub(super) fn memory_text(mib: u64) -> String {
    if mib.is_multiple_of(1024) { format!("{}Gi", mib / 1024) } else { format!("{mib}Mi") }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn what_differs_within_a_pool_is_named() {
        let node = |name: &str, rack: &str, gpu: u64| {
            let labels = [("pool", "web"), ("rack", rack), ("kubernetes.io/hostname", name)];
            let labels = labels.map(|(key, value)| (key.to_string(), value.to_string())).into();
            Node { name: name.to_string(), labels, gpu, ..Node::default() }
        };
        let nodes = [node("web1", "a", 0), node("web2", "b", 0), node("web3", "b", 1)];
        let mut differences = CopyDifferences::default();
        let pools = pools("v1.33.4", None, &nodes.each_ref(), &BTreeMap::new(), &mut differences);
        let found: Vec<(&str, usize, usize)> =
            pools.iter().map(|pool| (pool.name.as_str(), pool.count, pool.labels.len())).collect();
        assert_eq!(found, [("web", 2, 1), ("web-2-", 1, 2)]);
        let sentences: Vec<String> = differences.sentences().collect();
        assert!(
            sentences.len() == 2 && sentences.iter().any(|text| text.ends_with(": rack")),
            "{sentences:?}"
        );
    }
}
