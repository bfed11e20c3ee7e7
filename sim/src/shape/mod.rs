//! The shape of a cluster: the number of nodes, their kind and their version. It is written as `3+5@v1.33.4`,
//! or as a TOML file with pools. A shape can also be a list of hosts without a cluster: `hosts:db1,db2`.
//!
//! `docs/simulator.md` has the common fields. These are the others:
//!
//! - Cluster: `upgraded_from` is the previous version, for which kubeadm left backups. `expired` lists expired certificates, as
//!   in `{ control_plane = ["cp1"], kubelets = ["w1"], ca = false, external_ca = false }`. `api_port`, `certificates_dir` and
//!   `cgroup` are for example `8443`, `"/srv/pki"` and `"v1"`. `ipv6`, `crictl`, `versionlock`, `broken_failover`, `autopilot`
//!   (GKE), `sqlite` (k3s) and `rpms` (RKE2) are bools.
//! - Pool: `os = "windows"` makes Windows workers. `os_name`, `runtime`, `kernel` and `arch` are what the node reports.
//!   `installed` and `updates` list extra packages, and those with pending updates. `group` is the provider's node group, or `""`
//!   for self-managed nodes. `cordoned`, `reboot_wanted` and `custom_image` (EKS) are bools.
//!
//! The default cluster has a newer etcd patch than kubeadm installs. Other sizes have kubeadm's, so their plans can warn about
//! etcd.

mod choices;
pub(crate) mod objects;
pub(crate) mod scenario;
mod validation;
mod workload;

use std::sync::Arc;

use indexmap::IndexMap;
use runtime::syntax::toml_mistake;
use serde::{Deserialize, Serialize};

pub use self::choices::{
    ComponentLayout, Distribution, EtcdHosts, EtcdLayout, EtcdPlace, OperatingSystem, PackageManager,
    Provider, VirtualAddress,
};
pub use self::scenario::{Answer, Join, Leave};
pub use self::workload::{Budget, PodCount, Spread, Workload, WorkloadKind};

/// The description of a cluster to simulate, or of hosts without a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Shape {
    /// The names of hosts without a cluster. Most other fields are then unused.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// The initial version of all components, such as `v1.33.4`.
    pub version: String,
    /// The version from which kubeadm upgraded the cluster before. The nodes have the backup files of that upgrade.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upgraded_from: Option<String>,
    /// A later version whose images the nodes of kubeadm have already.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub downloaded: Option<String>,
    /// The provider of a managed cluster. Its control plane has no visible nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub managed: Option<Provider>,
    /// Whether GKE makes and upgrades the nodes by itself, as in an Autopilot cluster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub autopilot: bool,
    /// Whether this is the copy of a managed cluster. Its provider then accepts each cluster name and each version of GKE.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub copied: bool,
    /// The number of control plane nodes, named `cp1`, `cp2`, ...
    pub control_plane: usize,
    /// The names of the control plane nodes, if they are not `cp1`, `cp2`, ...
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub control_plane_nodes: Vec<String>,
    /// The control plane nodes without their role label, because a user removed it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unlabelled: Vec<String>,
    /// The release of containerd, such as `1.7.27`. Without it, the nodes have one that fits their version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub containerd: Option<String>,
    /// The version of the control groups of all nodes. Without it, they have v2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cgroup: Option<Cgroup>,
    /// Whether the nodes have `crictl`. Newer packages of kubeadm do not install it.
    #[serde(skip_serializing_if = "Clone::clone")]
    pub crictl: bool,
    /// The program that moves the address of the API between the control plane nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub virtual_address: Option<VirtualAddress>,
    /// Whether only the first control plane node can hold this address, although the program runs on all of them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub broken_failover: bool,
    /// Whether IPv6 is the first family of addresses.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ipv6: bool,
    /// The port of the API servers, if it is not 6443.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api_port: Option<u16>,
    /// The folder of kubeadm's certificates, if it is not the usual one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificates_dir: Option<String>,
    /// The certificates that have expired before the simulation starts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expired: Option<Expired>,
    /// Where etcd runs.
    pub etcd: EtcdPlace,
    /// Whether the only server of k3s keeps its data in SQLite.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub sqlite: bool,
    /// The version of etcd in the static pods of kubeadm, if they have a newer patch than kubeadm installs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etcd_patch: Option<String>,
    /// The way in which the control plane and the kubelets run. Not used for k3s and RKE2.
    #[serde(skip_serializing_if = "ComponentLayout::is_kubeadm")]
    pub components: ComponentLayout,
    /// The operating system that the API reports, such as `Debian GNU/Linux 12 (bookworm)`.
    pub os: String,
    /// The package manager of the control plane nodes, or of the hosts.
    pub packages: PackageManager,
    /// Whether dnf's versionlock keeps the Kubernetes packages. Applies to all nodes with dnf.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub versionlock: bool,
    /// Whether RKE2 was installed from RPMs, as its installer does on RHEL and similar systems.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub rpms: bool,
    /// The pools of worker nodes.
    #[serde(rename = "pool")]
    pub pools: Vec<Pool>,
    /// The initial helm releases.
    #[serde(rename = "release", skip_serializing_if = "Vec::is_empty")]
    pub releases: Vec<HelmRelease>,
    /// The answers of commands that the simulator does not know.
    #[serde(rename = "answer", skip_serializing_if = "Vec::is_empty")]
    pub answers: Vec<Answer>,
    /// The nodes that join the cluster later.
    #[serde(rename = "join", skip_serializing_if = "Vec::is_empty")]
    pub joins: Vec<Join>,
    /// The nodes that leave the cluster later.
    #[serde(rename = "leave", skip_serializing_if = "Vec::is_empty")]
    pub leaves: Vec<Leave>,
    /// The workloads. Without this field, the cluster runs a shop.
    #[serde(rename = "workload", skip_serializing_if = "Option::is_none")]
    pub workloads: Option<Vec<Workload>>,
    /// The disruption budgets of the workloads.
    #[serde(rename = "budget", skip_serializing_if = "Vec::is_empty")]
    pub budgets: Vec<Budget>,
    /// Further objects, as a YAML manifest.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub objects: String,
}

/// The expired certificates of a kubeadm cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Expired {
    /// The nodes whose control plane certificates have expired.
    pub control_plane: Vec<String>,
    /// The nodes that have rebooted with an expired kubelet certificate.
    pub kubelets: Vec<String>,
    /// Whether the CAs have expired too.
    pub ca: bool,
    /// Whether the nodes lack the CA keys.
    pub external_ca: bool,
}

impl Default for Shape {
    /// Returns a shape without nodes, which is not valid yet.
    fn default() -> Shape {
        Shape {
            hosts: Vec::new(),
            version: String::new(),
            upgraded_from: None,
            downloaded: None,
            managed: None,
            autopilot: false,
            copied: false,
            control_plane: 0,
            control_plane_nodes: Vec::new(),
            unlabelled: Vec::new(),
            containerd: None,
            cgroup: None,
            crictl: true,
            virtual_address: None,
            broken_failover: false,
            ipv6: false,
            api_port: None,
            certificates_dir: None,
            expired: None,
            etcd: EtcdPlace::default(),
            sqlite: false,
            etcd_patch: None,
            components: ComponentLayout::default(),
            os: "Debian GNU/Linux 12 (bookworm)".to_string(),
            packages: PackageManager::default(),
            versionlock: false,
            rpms: false,
            pools: Vec::new(),
            releases: Vec::new(),
            answers: Vec::new(),
            joins: Vec::new(),
            leaves: Vec::new(),
            workloads: None,
            budgets: Vec::new(),
            objects: String::new(),
        }
    }
}

/// A helm release that is installed at the start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HelmRelease {
    /// The name of the release.
    pub name: String,
    /// The namespace of the release.
    #[serde(default = "default_namespace")]
    pub namespace: String,
    /// The chart with its version, as helm prints it: `cilium-1.17.4`.
    pub chart: String,
}

/// A version of the control groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Cgroup {
    /// The old hierarchies.
    V1,
    /// The unified hierarchy.
    #[default]
    V2,
}

/// A group of identical workers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Pool {
    /// The name of the pool. Its nodes are named `NAME1`, `NAME2`, ...
    pub name: String,
    /// The number of nodes.
    pub count: usize,
    /// The names of the nodes, if they are not `NAME1`, `NAME2`, ... The list is shared, because it can be long.
    #[serde(default, skip_serializing_if = "<[String]>::is_empty")]
    pub nodes: Arc<[String]>,
    /// The CPU of each node that pods can use, such as `8` or `7500m`.
    #[serde(default, deserialize_with = "workload::quantity", skip_serializing_if = "Option::is_none")]
    pub cpu: Option<String>,
    /// The memory of each node that pods can use, such as `32Gi`.
    #[serde(default, deserialize_with = "workload::quantity", skip_serializing_if = "Option::is_none")]
    pub memory: Option<String>,
    /// The maximum number of pods on each node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pods: Option<u64>,
    /// The labels of each node.
    #[serde(default)]
    pub labels: IndexMap<String, String>,
    /// The taints of each node, written as `key=value:Effect`.
    #[serde(default)]
    pub taints: Vec<String>,
    /// The number of GPUs of each node.
    #[serde(default)]
    pub gpu: u64,
    /// The package manager of the nodes.
    #[serde(default)]
    pub packages: PackageManager,
    /// The operating system of the nodes.
    #[serde(default)]
    pub os: OperatingSystem,
    /// The version of the kubelets, if it differs from the cluster's version. Workers can be older than the
    /// control plane.
    pub version: Option<String>,
    /// Whether the nodes require a reboot, as after a kernel update.
    #[serde(default)]
    pub reboot_wanted: bool,
    /// The operating system packages that have an update. By default each node has a few, and every second
    /// node has a kernel update.
    pub updates: Option<Vec<String>>,
    /// Whether the nodes are clones that have the machine ID of the first one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cloned: bool,
    /// The zones. Nodes are assigned to them in turn.
    #[serde(default)]
    pub zones: Vec<String>,
    /// The version of the control groups, if it differs from that of the shape.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cgroup: Option<Cgroup>,
    /// The container runtime with its version, such as `docker://24.0.7`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runtime: Option<String>,
    /// The release of the kernel, as `uname -r` prints it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kernel: Option<String>,
    /// The name of the operating system, which is the fact `os`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub os_name: Option<String>,
    /// The architecture, such as `arm64`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arch: Option<String>,
    /// The external addresses, one for each node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub external_ips: Vec<String>,
    /// Whether a person has cordoned the nodes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cordoned: bool,
    /// The names of further packages that are installed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub installed: Vec<String>,
    /// Whether the nodes of an EKS node group use a custom image.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub custom_image: bool,
    /// The provider's node group of the nodes, if it has not the name of the pool. Self-managed nodes have `""`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
}

impl Pool {
    /// Returns the names of the nodes.
    pub fn names(&self) -> Vec<String> {
        (0..self.count).map(|index| self.node(index)).collect()
    }

    /// Returns the name of a node by its index in the pool, starting at 0.
    pub(crate) fn node(&self, index: usize) -> String {
        self.nodes.get(index).cloned().unwrap_or_else(|| format!("{}{}", self.name, index + 1))
    }

    /// Returns the node group under which the provider lists the nodes. Karpenter creates nodes without one.
    pub fn node_group(&self) -> Option<&str> {
        match &self.group {
            Some(group) => Some(group.as_str()).filter(|group| !group.is_empty()),
            None => (!self.labels.contains_key("karpenter.sh/nodepool")).then_some(self.name.as_str()),
        }
    }
}

/// The label with the name of a pool, on nodes whose provider has another name for it.
pub(crate) const POOL_LABEL: &str = "simulated.kubernetes.io/pool";

/// The reason why a shape is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ShapeError(String);

impl Shape {
    /// Parses `3+5@v1.33.4`: three control plane nodes and five workers with that version. Also parses `hosts:db1,db2`: two
    /// hosts without a cluster.
    pub fn parse(text: &str) -> Result<Shape, ShapeError> {
        if let Some(names) = text.strip_prefix("hosts:") {
            let hosts = names.split(',').map(|name| name.trim().to_string()).collect();
            return Shape { hosts, ..Shape::default() }.validated();
        }
        let wrong = || {
            ShapeError(format!("`{text}` is not a valid cluster spec; expected a value like `3+5@v1.33.4`"))
        };
        let (nodes, version) = text.split_once('@').ok_or_else(wrong)?;
        let (control_plane, workers) = nodes.split_once('+').unwrap_or((nodes, "0"));
        let workers = workers.parse().map_err(|_| wrong())?;
        let pool = Pool { name: "w".to_string(), count: workers, ..Pool::default() };
        let (version, managed) = match version.rsplit_once('-') {
            Some((plain, "eks")) => (plain, Some(Provider::Eks)),
            Some((plain, "gke")) => (plain, Some(Provider::Gke)),
            Some((plain, "aks")) => (plain, Some(Provider::Aks)),
            Some(_) | None => (version, None),
        };
        let shape = Shape {
            version: version.to_string(),
            managed,
            control_plane: control_plane.parse().map_err(|_| wrong())?,
            pools: if workers == 0 { Vec::new() } else { vec![pool] },
            ..Shape::default()
        };
        shape.validated()
    }

    /// Parses a shape file.
    pub fn from_toml(text: &str) -> Result<Shape, ShapeError> {
        let shape: Shape =
            toml::from_str(text).map_err(|e| ShapeError(toml_mistake(text, e.span(), e.message())))?;
        shape.validated()
    }

    /// Returns whether there is a cluster. Otherwise, the shape is a list of hosts.
    pub fn has_cluster(&self) -> bool {
        self.hosts.is_empty()
    }

    /// Returns the minor version, such as 33.
    pub fn minor(&self) -> u32 {
        minor(&self.version).unwrap_or_default()
    }

    /// Returns the distribution of the cluster. The version identifies it, unless the cluster is self-built.
    pub fn distribution(&self) -> Distribution {
        match self.components {
            ComponentLayout::Systemd | ComponentLayout::HardWay => Distribution::SelfBuilt,
            ComponentLayout::Kubeadm | ComponentLayout::Kubespray => Distribution::of(&self.version),
        }
    }

    /// Returns whether the API shows the components of the control plane as pods. k3s runs them inside one process.
    pub(crate) fn has_mirror_pods(&self) -> bool {
        self.managed.is_none() && matches!(self.distribution(), Distribution::Kubeadm | Distribution::Rke2)
    }

    /// Returns the names of the control plane nodes.
    pub fn control_plane_names(&self) -> Vec<String> {
        match self.control_plane_nodes.is_empty() {
            true => (1..=self.control_plane).map(|index| format!("cp{index}")).collect(),
            false => self.control_plane_nodes.clone(),
        }
    }

    /// Returns the names of the workers.
    pub fn worker_names(&self) -> Vec<String> {
        self.pools.iter().flat_map(Pool::names).collect()
    }

    /// Returns the number of workers.
    pub fn workers(&self) -> usize {
        self.pools.iter().map(|p| p.count).sum()
    }

    /// Returns whether each control plane node runs its own etcd member, as a static pod or in the equivalent
    /// form of the distribution.
    pub fn has_stacked_etcd(&self) -> bool {
        self.etcd == EtcdPlace::ControlPlane(EtcdLayout::Stacked)
    }

    /// Returns the hosts of an external etcd, or `None` if etcd runs on the control plane.
    pub fn external_etcd(&self) -> Option<&EtcdHosts> {
        match &self.etcd {
            EtcdPlace::ControlPlane(_) => None,
            EtcdPlace::Hosts(hosts) => Some(hosts),
        }
    }

    /// Returns the names of the hosts of an external etcd.
    pub fn etcd_hosts(&self) -> Vec<String> {
        let hosts = self.external_etcd().map_or(0, |etcd| etcd.hosts);
        (1..=hosts).map(|index| format!("e{index}")).collect()
    }

    /// Returns the names of the hosts that run etcd as a service: external hosts, or the nodes of a
    /// self-built control plane.
    pub fn etcd_services(&self) -> Vec<String> {
        match (self.components.are_units(), self.external_etcd()) {
            (true, None) => self.control_plane_names(),
            _ => self.etcd_hosts(),
        }
    }

    /// Returns the pool of a worker, and the index of the worker in the pool, starting at 0.
    pub fn pool_of(&self, node: &str) -> Option<(&Pool, usize)> {
        self.first_pool_of(node).or_else(|| {
            let join = self.joins.iter().find(|join| join.node == node)?;
            Some((self.pools.iter().find(|pool| pool.name == join.pool())?, join.index()))
        })
    }

    /// Does the same as [`Self::pool_of`], but only for the nodes that exist at the start.
    pub(crate) fn first_pool_of(&self, node: &str) -> Option<(&Pool, usize)> {
        self.pools.iter().find_map(|pool| Some((pool, index_of(node, &pool.nodes, &pool.name, pool.count)?)))
    }

    /// Returns whether a node or host exists at the start.
    pub fn has_node(&self, name: &str) -> bool {
        let is_etcd = self.external_etcd().is_some_and(|etcd| index_of(name, &[], "e", etcd.hosts).is_some());
        is_etcd
            || self.is_control_plane(name)
            || self.first_pool_of(name).is_some()
            || self.hosts.iter().any(|host| host == name)
    }

    fn is_control_plane(&self, name: &str) -> bool {
        index_of(name, &self.control_plane_nodes, "cp", self.control_plane).is_some()
    }

    /// Adds answers of commands, and nodes that join or leave.
    pub fn with(
        mut self,
        answers: Vec<Answer>,
        joins: Vec<Join>,
        leaves: Vec<Leave>,
    ) -> Result<Shape, ShapeError> {
        self.answers.extend(answers);
        self.joins.extend(joins);
        self.leaves.extend(leaves);
        self.validated()
    }
}

/// Returns the index of a name among `names`, or if there are none, among `PREFIX1`, `PREFIX2`, ... This needs no list of these
/// names, because a shape can have any number of nodes before its size is checked.
fn index_of(name: &str, names: &[String], prefix: &str, count: usize) -> Option<usize> {
    if !names.is_empty() {
        return names.iter().position(|known| known == name);
    }
    let number = name.strip_prefix(prefix).filter(|number| !number.starts_with(['0', '+']))?;
    number.parse::<usize>().ok().filter(|number| (1..=count).contains(number)).map(|number| number - 1)
}

/// Returns the minor version of a version such as `v1.33.4`.
pub(crate) fn minor(version: &str) -> Option<u32> {
    let (minor, patch) = version.strip_prefix("v1.")?.split_once('.')?;
    let digits = patch.split(['-', '+']).next().unwrap_or(patch);
    digits.parse::<u32>().ok()?;
    minor.parse().ok()
}

fn default_namespace() -> String {
    "default".to_string()
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_short_form_names_nodes_and_version() {
        let shape = Shape::parse("3+5@v1.33.4").unwrap();
        assert_eq!((shape.control_plane, shape.workers(), shape.minor()), (3, 5, 33));
        assert!(Shape::parse("1@v1.34.0-rc.1").unwrap().pools.is_empty());
        assert!(Shape::parse("99999999999+99999999999@v1.33.4").is_ok(), "kup refuses too many nodes later");
        for wrong in ["3+5", "0+5@v1.33.4", "3+5@1.33", "a+b@v1.33.4"] {
            assert!(Shape::parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_version_identifies_the_distribution() {
        let distribution = |text: &str| Shape::parse(text).unwrap().distribution();
        assert_eq!(distribution("3+5@v1.33.4+k3s1"), Distribution::K3s);
        assert_eq!(distribution("1+1@v1.33.4+rke2r1"), Distribution::Rke2);
        assert_eq!(distribution("1+1@v1.33.4"), Distribution::Kubeadm);
        assert_eq!(Shape::parse("3+5@v1.33.4+k3s1").unwrap().minor(), 33);
    }

    #[test]
    fn a_provider_has_the_control_plane() {
        let shape = Shape::parse("0+3@v1.33.4-eks").unwrap();
        assert_eq!(
            (shape.managed, shape.version.as_str(), shape.workers()),
            (Some(Provider::Eks), "v1.33.4", 3)
        );
        assert_eq!(Shape::parse("0+3@v1.33.4-gke").unwrap().managed, Some(Provider::Gke));
        assert!(Shape::parse("1+3@v1.33.4-aks").is_err() && Shape::parse("0+3@v1.33.4").is_err());
        assert_eq!(Provider::Gke.version("1.34.2"), "v1.34.2-gke.1036000");
    }

    #[test]
    fn a_file_names_pools() {
        let shape = Shape::from_toml(
            r#"
            version = "v1.33.4"
            control_plane = 3
            [[pool]]
            name = "gpu"
            count = 2
            gpu = 8
            taints = ["nvidia.com/gpu=present:NoSchedule"]
            packages = "dnf"
            zones = ["a", "b"]
            [[pool]]
            name = "win"
            count = 1
            os = "windows"
            "#,
        )
        .unwrap();
        assert_eq!(
            (shape.pools[0].os, shape.pools[1].os),
            (OperatingSystem::Linux, OperatingSystem::Windows)
        );
        let rancher = "version = \"v1.33.4+k3s1\"\ncontrol_plane = 1\n[[pool]]\nname = \"win\"\ncount = 1\nos = \"windows\"\n";
        assert!(Shape::from_toml(rancher).is_err());
        assert_eq!(shape.pools[0].gpu, 8);
        assert_eq!(shape.pools[0].packages, PackageManager::Dnf);
        for name in ["", "GPU", "1a", "a b"] {
            let shape =
                format!("version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"{name}\"\ncount = 1\n");
            let error = Shape::from_toml(&shape).unwrap_err().to_string();
            assert_eq!(
                error,
                format!("`{name}` is not a valid pool name: use lowercase letters, digits and `-`")
            );
        }
        let twice = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"cp\"\ncount = 1\n";
        assert_eq!(Shape::from_toml(twice).unwrap_err().to_string(), "the pool name `cp` is already in use");
    }

    #[test]
    fn etcd_is_stacked_or_on_hosts_of_its_own() {
        let with = |etcd: &str| {
            Shape::from_toml(&format!("version = \"v1.33.4\"\ncontrol_plane = 3\netcd = {etcd}\n"))
        };
        assert!(with("\"stacked\"").unwrap().has_stacked_etcd());
        let service = with("\"service\"").unwrap();
        assert!(!service.has_stacked_etcd() && service.external_etcd().is_none());
        let shape = with("{ hosts = 3, packages = \"dnf\" }").unwrap();
        assert_eq!(shape.etcd_hosts(), ["e1", "e2", "e3"]);
        assert_eq!(shape.external_etcd().unwrap().packages, PackageManager::Dnf);
        for (wrong, why) in [
            ("\"external\"", "`etcd` must be \"stacked\", \"service\", or a table"),
            ("{ hosts = 0 }", "needs at least one host"),
            ("{ hosts = 1, version = \"v3.5\" }", "not a valid etcd version"),
        ] {
            let error = with(wrong).unwrap_err().to_string();
            assert!(error.contains(why), "{wrong}: {error}");
        }
    }

    #[test]
    fn hosts_need_no_cluster() {
        let shape = Shape::parse("hosts:pg1,pg2.example").unwrap();
        assert_eq!(shape.hosts, ["pg1", "pg2.example"]);
        assert!(!shape.has_cluster());
        assert!(shape.has_node("pg1") && !shape.has_node("pg3"));
        let file = "hosts = [\"pg1\"]\npackages = \"dnf\"\n";
        assert_eq!(Shape::from_toml(file).unwrap().packages, PackageManager::Dnf);
        for (wrong, why) in [
            ("hosts:", "is not a valid host name"),
            ("hosts:a,local", "is not a valid host name"),
            ("hosts:a,b,a", "two hosts are named `a`"),
        ] {
            assert!(Shape::parse(wrong).unwrap_err().to_string().contains(why), "{wrong}");
        }
        let both = Shape::from_toml(&format!("{file}control_plane = 1\n")).unwrap_err().to_string();
        assert!(both.contains("only be combined with `packages` and `answer`"), "{both}");
        assert!(Shape::from_toml("control_plane = 1\n").unwrap_err().to_string().contains("needs a version"));
    }
}
