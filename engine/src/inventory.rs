//! The inventory: the nodes of the cluster with their roles and versions. It is a snapshot that does not
//! change during a run.

use std::collections::{BTreeMap, BTreeSet};

use dsl::eval::{ClusterFacts, HIDDEN_SERVER};
use dsl::program::BuiltInNodeSet;
use dsl::value::{Secret, Value, Version};
use indexmap::IndexMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::upgrade_path::{ReleaseTable, UpgradeStop};
use crate::version_skew::is_combined;

/// A snapshot of a cluster, or of a list of plain hosts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Inventory {
    /// The UID of the namespace `kube-system`, which identifies a cluster permanently. Empty for plain hosts.
    pub cluster: String,
    /// The kubeconfig context of the run's first process, for the names of snapshots. Empty if it had none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub context: String,
    /// The lowest version of all API servers, if there is a cluster.
    pub version: Option<Version>,
    /// The versions through which an upgrade can go. Not stored with a plan, because the plan already
    /// contains the chosen ones.
    #[serde(skip)]
    pub releases: ReleaseTable,
    /// The intermediate versions that the nodes' repositories have replaced in `releases`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stops: Vec<Version>,
    /// The nodes by name: control plane nodes first, hosts of an external etcd last, and each group sorted by name.
    #[serde(serialize_with = "write_nodes", deserialize_with = "read_nodes")]
    pub nodes: IndexMap<String, Node>,
    /// Nodes of the cluster that a user has excluded. The run neither reads nor changes them.
    #[serde(rename = "left_out", default, skip_serializing_if = "Vec::is_empty")]
    pub excluded: Vec<String>,
    /// The [`Node::selectors`] of the nodes that were excluded from the start.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub excluded_selectors: BTreeMap<String, BTreeSet<String>>,
    /// The only nodes for which an `each` has lanes, or none if it has lanes for all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub only: Vec<String>,
    /// Pods in system namespaces that could not run when the inventory was read, each with its controller.
    /// The run did not cause these problems.
    #[serde(rename = "sick", default, skip_serializing_if = "Vec::is_empty")]
    pub unhealthy: Vec<String>,
    /// The contradictions between the hosts file and the cluster that do not stop a run.
    #[serde(skip)]
    pub warnings: Vec<String>,
    /// The nodes that have a Machine of Cluster API.
    #[serde(skip)]
    pub of_cluster_api: BTreeSet<String>,
    /// What the playbook has read for its plan.
    #[serde(default, skip_serializing_if = "PlaybookInputs::is_empty")]
    pub inputs: PlaybookInputs,
}

/// The data that a playbook reads once. They stay with the nodes, so that each later expansion of the playbook sees the same.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PlaybookInputs {
    /// The value of each top-level `let` with a step, by its name.
    pub readings: IndexMap<String, Value>,
    /// The text of each template, by its path as the arguments have it.
    pub templates: BTreeMap<String, String>,
}

impl PlaybookInputs {
    fn is_empty(&self) -> bool {
        self.readings.is_empty() && self.templates.is_empty()
    }
}

/// A node of the cluster, or a plain host.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Node {
    /// The name of the node in the API or in the hosts file.
    pub name: String,
    /// The host name for ssh. It is the same as `name` unless the hosts file contains another one.
    pub ssh: String,
    /// The source of the node's sudo password, if the hosts file specifies one for this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sudo_password: Option<Secret>,
    /// Whether the node runs an API server.
    pub control_plane: bool,
    /// Whether the node runs an etcd member.
    pub etcd: bool,
    /// Whether the host is outside the cluster: it runs an etcd member or a control plane, and has no Node object.
    #[serde(rename = "beside", default, skip_serializing_if = "std::ops::Not::not")]
    pub outside_cluster: bool,
    /// The version of the kubelet.
    pub kubelet: Option<Version>,
    /// The version of the API server, if it is a static pod.
    pub apiserver: Option<Version>,
    /// Whether the API reports the node as `Ready`.
    pub ready: bool,
    /// Whether the node is cordoned.
    pub unschedulable: bool,
    /// The labels of the node.
    pub labels: IndexMap<String, String>,
    /// The taints, written as `key=value:Effect`.
    pub taints: Vec<String>,
    /// The number of GPUs of all vendors: the allocatable ones, and those that are offered through DRA.
    pub gpu: u64,
    /// The value of `status.nodeInfo.osImage`.
    pub os: String,
    /// Whether `status.nodeInfo.operatingSystem` is `windows`. Such a node has no POSIX shell, no packages
    /// and no systemd.
    #[serde(default)]
    pub windows: bool,
    /// The CPU architecture, for example `amd64` or `arm64`.
    pub arch: String,
    /// The release of the kernel.
    pub kernel: String,
    /// The container runtime, for example `containerd://1.7.27`.
    pub runtime: String,
    /// The socket of the container runtime, if kubeadm has noted it in an annotation of the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cri_socket: Option<String>,
    /// The socket that the kubelet uses, unless it is the usual one of containerd.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runtime_socket: Option<String>,
    /// The cgroup version, `v1` or `v2`; empty until it was read from the node.
    #[serde(default)]
    pub cgroup: String,
    /// The package manager; `None` until it was read from the node.
    pub packages: Option<PackageManager>,
    /// The value of `status.nodeInfo.machineID`. It is compared with the id on the host, so that no command
    /// runs on the wrong host.
    pub machine_id: String,
    /// Whether the API server is a static pod but etcd is a system service, as Kubespray sets it up.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub etcd_service: bool,
    /// The programs of Kubernetes that are plain files, by their names. Empty if they come from packages.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub programs: BTreeMap<String, InstalledBinary>,
    /// The tool that has set up the node and keeps its own record of the version, such as `Kubespray`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub installer: Option<String>,
    /// The first address of the type `InternalIP` in `status.addresses`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub internal_ip: Option<String>,
    /// The first address of the type `ExternalIP`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_ip: Option<String>,
}

/// A Kubernetes binary that is a plain file on its host.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct InstalledBinary {
    /// The path of the file.
    pub path: String,
    /// The systemd unit that starts it; `None` for a tool such as kubeadm.
    pub unit: Option<String>,
    /// The version that runs. It is only read for the API server.
    pub version: Option<Version>,
}

/// A package manager that kup supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PackageManager {
    /// apt, on Debian and Ubuntu.
    Apt,
    /// dnf, on Fedora, RHEL, Rocky, Alma and Amazon Linux 2023.
    Dnf,
    /// zypper, on SLES and openSUSE Leap.
    Zypper,
}

impl Node {
    /// Returns the role of the node: `control_plane`, `etcd` (without an API server) or `worker`.
    pub fn role(&self) -> &'static str {
        match (self.control_plane, self.etcd) {
            (true, _) => "control_plane",
            (false, true) => "etcd",
            (false, false) => "worker",
        }
    }

    /// Returns whether an etcd member runs next to the API server and is upgraded together with it.
    pub fn stacked(&self) -> bool {
        self.control_plane && self.etcd && !self.etcd_service
    }

    /// Returns whether the node belongs to the cluster, and is not a control plane node.
    pub fn is_worker(&self) -> bool {
        !self.control_plane && !self.outside_cluster
    }

    /// Returns whether the host runs a component of Kubernetes, and not only etcd.
    pub fn has_kubernetes(&self) -> bool {
        self.control_plane || !self.outside_cluster
    }

    /// Returns whether kubeadm has set up an API server here. Its servers are static pods, but those of RKE2 are too.
    pub fn has_server_of_kubeadm(&self) -> bool {
        self.apiserver.is_some() && !self.kubelet.as_ref().is_some_and(is_combined)
    }

    /// Returns the version of the API server, whether it is a static pod or a systemd unit.
    pub fn server_version(&self) -> Option<&Version> {
        self.apiserver.as_ref().or_else(|| self.programs.get("kube-apiserver")?.version.as_ref())
    }

    /// Returns the folder of the programs that are plain files.
    pub fn folder(&self) -> Option<&str> {
        let program = self.programs.get("kubelet").or_else(|| self.programs.get("kube-apiserver"))?;
        Some(program.path.rsplit_once('/')?.0)
    }
}

impl Inventory {
    /// Returns the facts of a node that only a login shows.
    pub fn host_facts(&self) -> &'static [&'static str] {
        if self.cluster.is_empty() {
            &["cgroup", "package_manager", "os", "arch", "kernel", "kernel_version"]
        } else {
            &["cgroup", "package_manager", "etcd", "stacked"]
        }
    }

    /// Returns whether the user wants the run to include a node.
    pub fn is_chosen(&self, node: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|only| only == node)
    }

    /// Returns the version of a node's API server, if it is known. In k3s and RKE2, it is always the version of the
    /// kubelet. In a self-built cluster, it is that version if the API reports the same one.
    fn apiserver_version<'a>(&'a self, node: &'a Node) -> Option<&'a Version> {
        let is_same = |kubelet: &&Version| is_combined(kubelet) || self.version.as_ref() == Some(*kubelet);
        let kubelet = node.kubelet.as_ref().filter(|_| node.control_plane).filter(is_same);
        node.server_version().or(kubelet)
    }

    /// Returns whether this is a cluster without a control plane node, such as that of a provider.
    pub fn hides_control_plane(&self) -> bool {
        // Control plane nodes come first.
        !self.cluster.is_empty() && self.nodes.values().next().is_none_or(|node| !node.control_plane)
    }

    /// Returns the inventory without the nodes that were excluded from the rest of a run.
    pub fn without(&self, names: &[String]) -> Inventory {
        let mut rest = self.clone();
        for name in names {
            if rest.nodes.shift_remove(name).is_some() {
                rest.excluded.push(name.clone());
            }
        }
        rest
    }

    /// Returns a version, or the newest patch of its minor version if a node already runs a newer one.
    pub fn newest_patch(&self, version: &Version) -> Version {
        let running = self.nodes.values().flat_map(|node| node.kubelet.iter().chain(&node.apiserver));
        let patches = running.filter(|other| other.minor() == version.minor()).map(Version::release);
        patches.fold(version.clone(), Ord::max)
    }
}

/// Returns the version in a release of Linux, such as `6.8.0-60-generic`, `6.1.21+` or `5.15.167.4-microsoft`.
fn kernel_version(release: &str) -> Option<Version> {
    let numbers = release.split(|c: char| !c.is_ascii_digit() && c != '.').next()?;
    let mut numbers = numbers.split('.').map(|number| number.parse::<u32>().ok());
    let major = numbers.next()??;
    let minor = numbers.next()??;
    let patch = numbers.next().flatten().unwrap_or(0);
    Some(Version { major, minor, patch, pre: String::new(), vendor: String::new() })
}

/// Stores the nodes as a list, because each of them contains its name.
fn write_nodes<S: Serializer>(nodes: &IndexMap<String, Node>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(nodes.values())
}

fn read_nodes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<IndexMap<String, Node>, D::Error> {
    let nodes = Vec::<Node>::deserialize(deserializer)?;
    Ok(nodes.into_iter().map(|node| (node.name.clone(), node)).collect())
}

impl ClusterFacts for Inventory {
    fn set(&self, set: BuiltInNodeSet) -> Vec<String> {
        let of = |wanted: fn(&Node) -> bool| {
            self.nodes.values().filter(|n| wanted(n)).map(|n| n.name.clone()).collect()
        };
        match set {
            BuiltInNodeSet::Nodes => of(|n| !n.outside_cluster),
            BuiltInNodeSet::ControlPlane => of(|n| n.control_plane),
            BuiltInNodeSet::Workers => of(Node::is_worker),
            BuiltInNodeSet::Etcd => of(|n| n.etcd),
        }
    }

    fn fact(&self, node: &str, fact: &str) -> Option<Value> {
        if node == HIDDEN_SERVER && self.hides_control_plane() {
            return self.version.clone().map(Value::Version);
        }
        let n = self.nodes.get(node)?;
        let text = |s: &str| Value::Text(s.to_string());
        Some(match fact {
            "name" => text(&n.name),
            "role" => Value::Word(n.role().to_string()),
            "control_plane" => Value::Bool(n.control_plane),
            "etcd" => Value::Bool(n.etcd),
            "stacked" => Value::Bool(n.stacked()),
            "worker" => Value::Bool(n.is_worker()),
            "taints" => Value::List(n.taints.iter().map(|taint| text(taint)).collect()),
            "gpu" => Value::Number(i64::try_from(n.gpu).unwrap_or(i64::MAX)),
            "zone" => text(n.labels.get("topology.kubernetes.io/zone").map_or("", String::as_str)),
            "pool" => text(n.pool()),
            "group" => text(n.group()),
            "os" => text(&n.os),
            "windows" => Value::Bool(n.windows),
            "arch" => text(&n.arch),
            "kernel" => text(&n.kernel),
            "kernel_version" => Value::Version(kernel_version(&n.kernel)?),
            "internal_ip" => text(n.internal_ip.as_ref()?),
            "external_ip" => text(n.external_ip.as_ref()?),
            "cgroup" if n.cgroup.is_empty() => return None,
            "cgroup" => Value::Word(n.cgroup.clone()),
            "runtime" => text(&n.runtime),
            "runtime_version" => Value::Version(n.runtime.split_once("://")?.1.parse().ok()?),
            "ready" => Value::Bool(n.ready),
            "schedulable" => Value::Bool(!n.unschedulable),
            "kubelet" => Value::Version(n.kubelet.clone()?),
            "apiserver" => Value::Version(self.apiserver_version(n)?.clone()),
            "kubeadm" => Value::Bool(n.has_server_of_kubeadm()),
            "package_manager" => text(match n.packages? {
                PackageManager::Apt => "apt",
                PackageManager::Dnf => "dnf",
                PackageManager::Zypper => "zypper",
            }),
            _ => return None,
        })
    }

    fn label(&self, node: &str, key: &str) -> Option<String> {
        self.nodes.get(node)?.labels.get(key).cloned()
    }

    fn hops(&self, to: &Version) -> Result<Vec<Value>, String> {
        let apiserver = self.version.as_ref().ok_or("the API server version is unknown")?;
        let kubelet = self.nodes.values().filter_map(|node| node.kubelet.as_ref()).min();
        let mut hops = self.releases.clone().with_stops(&self.stops).upgrade_path(apiserver, kubelet, to)?;
        let last = hops.len().saturating_sub(1);
        // kup chooses the intermediate versions, so they must not downgrade a node.
        for hop in &mut hops[..last] {
            hop.version = self.newest_patch(&hop.version);
        }

        let hop = |(i, hop): (usize, UpgradeStop)| {
            let fields = [
                ("version", Value::Version(hop.version)),
                ("kubelets", Value::Bool(hop.kubelets)),
                ("first", Value::Bool(i == 0)),
                ("last", Value::Bool(i == last)),
            ];
            Value::Record(fields.map(|(name, value)| (name.to_string(), value)).into_iter().collect())
        };
        Ok(hops.into_iter().enumerate().map(hop).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_known_of_a_node_is_a_fact_and_what_is_not_known_is_none() {
        let taints = vec!["nvidia.com/gpu=present:NoSchedule".to_string()];
        let known = Node {
            name: "cp1".to_string(),
            control_plane: true,
            etcd: true,
            taints,
            runtime: "containerd://1.7.27".to_string(),
            cgroup: "v2".to_string(),
            ..Node::default()
        };
        let unknown = Node { name: "e1".to_string(), etcd: true, ..Node::default() };
        let nodes = [known, unknown].map(|node| (node.name.clone(), node));
        let inventory = Inventory { nodes: nodes.into_iter().collect(), ..Inventory::default() };
        let fact = |node, fact| inventory.fact(node, fact).map_or("unknown".to_string(), |v| v.to_string());
        let both = |name| [fact("cp1", name), fact("e1", name)];
        assert_eq!(both("role"), ["control_plane", "etcd"]);
        assert_eq!(both("stacked"), ["true", "false"]);
        assert_eq!(both("taints"), ["nvidia.com/gpu=present:NoSchedule", ""]);
        assert_eq!(both("runtime_version"), ["v1.7.27", "unknown"]);
        assert_eq!(both("cgroup"), ["v2", "unknown"]);
    }

    #[test]
    fn the_version_of_a_kernel_has_no_suffix() {
        for (release, version) in [
            ("6.8.0-60-generic", "v6.8.0"),
            ("4.18.0-553.el8_10.x86_64", "v4.18.0"),
            ("5.15.167.4-microsoft-standard", "v5.15.167"),
            ("6.1.21+", "v6.1.21"),
            ("6.12-amd64", "v6.12.0"),
            ("", "unknown"),
        ] {
            assert_eq!(kernel_version(release), version.parse().ok(), "{release}");
        }
    }

    /// Stored plans name the facts, so the compiler cannot compare the two lists.
    #[test]
    fn each_fact_of_the_language_has_a_value() {
        let node = Node {
            control_plane: true,
            kubelet: "v1.34.2".parse().ok(),
            apiserver: "v1.34.2".parse().ok(),
            runtime: "containerd://1.7.27".to_string(),
            cgroup: "v2".to_string(),
            packages: Some(PackageManager::Apt),
            kernel: "6.8.0-60-generic".to_string(),
            internal_ip: Some("10.0.0.11".to_string()),
            external_ip: Some("203.0.113.11".to_string()),
            ..Node::default()
        };
        let inventory =
            Inventory { nodes: IndexMap::from([("cp1".to_string(), node)]), ..Inventory::default() };
        for fact in dsl::vocabulary::fact_names() {
            assert!(inventory.fact("cp1", fact).is_some(), "`{fact}` has no value");
        }
    }

    #[test]
    fn the_version_of_an_api_server_is_also_known_if_it_is_not_a_static_pod() {
        let version = |text: &str| text.parse::<Version>().ok();
        let fact = |control_plane: bool, kubelet: &str, apiserver: &str, api: &str| {
            let kubelet = version(kubelet);
            let apiserver = version(apiserver);
            let node = Node { control_plane, kubelet, apiserver, ..Node::default() };
            let nodes = [("n1".to_string(), node)].into_iter().collect();
            let inventory = Inventory { version: version(api), nodes, ..Inventory::default() };
            inventory.fact("n1", "apiserver").map_or("unknown".to_string(), |v| v.to_string())
        };
        assert_eq!(fact(true, "v1.33.4", "v1.34.2", "v1.34.2"), "v1.34.2", "kubeadm");
        assert_eq!(fact(true, "v1.33.7+k3s3", "", "v1.34.2+k3s1"), "v1.33.7+k3s3", "k3s");
        assert_eq!(fact(true, "v1.33.4", "", "v1.33.4"), "v1.33.4", "self-built");
        assert_eq!(fact(true, "v1.33.4", "", "v1.34.2"), "unknown", "self-built, during an upgrade");
        assert_eq!(fact(false, "v1.33.7+k3s3", "", "v1.33.7+k3s3"), "unknown", "a worker");
    }

    #[test]
    fn pools_have_the_name_that_the_provider_gives_them_and_the_fact_that_of_the_user() {
        let labels = |pairs: &[(&str, &str)]| {
            let labels = pairs.iter().map(|(key, value)| (key.to_string(), value.to_string()));
            Node { labels: labels.collect(), ..Node::default() }
        };
        let node = labels(&[("pool", "web"), ("eks.amazonaws.com/nodegroup", "web-spot")]);
        assert_eq!((node.pool(), node.group()), ("web", "web-spot"));
        let node = labels(&[("pool", "web")]);
        assert_eq!((node.pool(), node.group()), ("web", "web"));
    }

    #[test]
    fn a_host_of_etcd_beside_the_cluster_is_no_node_of_it() {
        let node = |name: &str, control_plane, etcd, outside_cluster| {
            (
                name.to_string(),
                Node { name: name.into(), control_plane, etcd, outside_cluster, ..Node::default() },
            )
        };
        let nodes = [
            node("cp1", true, false, false),
            node("e1", false, true, true),
            node("w1", false, false, false),
            node("w2", false, true, false),
        ];
        let inventory = Inventory { nodes: nodes.into_iter().collect(), ..Inventory::default() };
        assert_eq!(inventory.set(BuiltInNodeSet::Nodes), ["cp1", "w1", "w2"]);
        assert_eq!(inventory.set(BuiltInNodeSet::Workers), ["w1", "w2"]);
        assert_eq!(inventory.set(BuiltInNodeSet::Etcd), ["e1", "w2"]);
        assert_eq!(inventory.fact("e1", "worker"), Some(Value::Bool(false)));
    }
}
