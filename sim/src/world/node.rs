//! The state of one simulated host: its packages, files, units and kubelet.

use std::collections::BTreeMap;
use std::time::Duration;

use indexmap::IndexMap;

use super::fault::ActiveFault;
use super::files::NodeFileSystem;
use super::heartbeat::Heartbeat;
use super::images::Images;
use super::layout::KubeadmLayout;
use super::manifests::{image, manifest_path};
use super::packages::{CONTAINERD, CRI_TOOLS, Packages};
use super::service::SystemdService;
use super::unit::TransientUnit;
use crate::random::Random;
use crate::release::Release;
use crate::shape::{Cgroup, Distribution, PackageManager};

/// The static pods of a control plane, in the order in which kubeadm upgrades them.
pub(crate) const COMPONENTS: [&str; 4] =
    ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"];

/// The kernel that an update installs.
const NEWER_KERNEL: &str = "6.1.0-40-amd64";

/// The content of `/proc/swaps` without swap.
pub(crate) const SWAPS: &str = "Filename\t\t\t\tType\t\tSize\t\tUsed\t\tPriority\n";

/// The client of the container runtime. Newer packages of kubeadm do not install it.
pub(crate) const CRICTL: &str = "/usr/bin/crictl";

/// A copy of kubeadm that comes before the one of the package on the PATH.
pub(crate) const OTHER_KUBEADM: &str = "/usr/local/bin/kubeadm";

/// A copy of the kubelet that its unit runs instead of the one of the package.
pub(crate) const COPIED_KUBELET: &str = "/opt/bin/kubelet";

/// A plugin of CoreDNS whose configuration kubeadm cannot migrate.
pub(crate) const UNKNOWN_PLUGIN: &str = "kubernetai";

/// The configuration of the kubelet.
pub(crate) const KUBELET_CONFIG: &str = "/var/lib/kubelet/config.yaml";

/// The data directory of an etcd member.
pub(crate) const ETCD_DATA_DIR: &str = "/var/lib/etcd";

/// A simulated host. Most hosts are nodes of the cluster.
#[derive(Clone, Debug, Default)]
pub struct Node {
    /// The name in the API and for ssh.
    pub name: String,
    /// The IP address, if the host is a node of the cluster.
    pub address: String,
    /// The family of its addresses, and where kubeadm puts the API server and the certificates.
    pub(crate) layout: KubeadmLayout,
    /// Whether the node runs the static pods of a control plane.
    pub control_plane: bool,
    /// Whether the node runs an etcd member.
    pub etcd: bool,
    /// Whether this is a control plane node that runs etcd as a systemd service.
    pub etcd_service: bool,
    /// Whether the host is not a node of a cluster: it runs etcd or a self-built control plane, or no cluster exists.
    pub outside_cluster: bool,
    /// Whether the node is self-built: each component is a binary with its own systemd unit.
    pub self_built: bool,
    /// Whether Kubespray has set up the node: kubeadm and the kubelet are files.
    pub kubespray: bool,
    /// The package that installed RKE2, if the installer used RPMs.
    pub rke2_rpm: Option<String>,
    /// Whether the node runs Windows.
    pub windows: bool,
    /// The version of the running kube-proxy, if it is a systemd unit.
    pub proxy_running: String,
    /// The errors of units that do not start, as their journals show them.
    pub unit_failures: IndexMap<String, String>,
    /// When the units of a self-built node last started, if this was after the start of the cluster.
    pub(crate) units_since: IndexMap<String, Duration>,
    /// The version of the control groups, unless an argument of the kernel chooses the other one.
    pub(crate) cgroup: Cgroup,
    /// The runtime that the kubelet reports, if it is not containerd.
    pub(crate) other_runtime: Option<String>,
    /// The installed and held packages.
    pub packages: Packages,
    /// When each package of Kubernetes was installed, if this was after the start of the cluster.
    pub(crate) packages_since: BTreeMap<String, Duration>,
    /// The version of the running kubelet, such as `v1.33.4`. It changes when the kubelet restarts.
    pub kubelet_running: String,
    /// Whether the kubelet's unit is active.
    pub kubelet_active: bool,
    /// Whether the kubelet's unit does not start at a boot.
    pub(crate) kubelet_disabled: bool,
    /// When the kubelet process started, since the start of the cluster.
    pub kubelet_since: Duration,
    /// The error of a kubelet that does not start, as its journal shows it.
    pub kubelet_failure: Option<String>,
    /// The last state of the kubelet that the API knows. `None` on hosts that are not nodes of a cluster.
    pub(crate) heartbeat: Option<Heartbeat>,
    /// The boot ID, from `/proc/sys/kernel/random/boot_id`.
    pub boot_id: String,
    /// The machine ID, from `/etc/machine-id`.
    pub machine_id: String,
    /// Whether an installed package requires a reboot.
    pub needs_reboot: bool,
    /// When the certificates of the control plane expire, since the start of the cluster.
    pub certificates: Duration,
    /// The same for the certificates of its etcd member.
    pub etcd_certificates: Duration,
    /// The components that have started with an expired kubeconfig. They run, but do no work.
    pub(crate) locked_out: Vec<&'static str>,
    /// Whether the node is running and reachable.
    pub up: bool,
    /// When the last command of the user that stops the node has its effect, since the start of the cluster.
    pub shutdown_at: Option<Duration>,
    /// How often the node has booted. A process belongs to one boot and ends with it.
    pub boots: u32,
    /// The files of the node that commands read or write.
    pub files: NodeFileSystem,
    /// The images that the container runtime has pulled.
    pub images: Images,
    /// The release of the containerd that runs, unless it comes from a package.
    pub(crate) runtime_running: String,
    /// Why containerd does not work.
    pub(crate) runtime_failure: Option<RuntimeFailure>,
    /// Whether an API server that kubeadm has replaced still waits for its watches.
    pub(crate) has_old_server: bool,
    /// How often the kubelet has replaced the container of kube-vip.
    pub(crate) kube_vip_restarts: u32,
    /// The units that `systemd-run` created.
    pub units: IndexMap<String, TransientUnit>,
    /// The services of the user, as far as a command line has named them.
    pub services: BTreeMap<String, SystemdService>,
    /// The faults that are set at this node.
    pub faults: Vec<ActiveFault>,
    /// The commands that could change something on this node, in order.
    pub transcript: Vec<CommandRecord>,
    /// The source of random numbers for this node.
    pub random: Random,
}

/// The error of a containerd that does not work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RuntimeFailure {
    /// Its process exits at once.
    Exit(String),
    /// It runs without its CRI plugin.
    Plugin(String),
}

/// A command that ran on a node and could change something.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandRecord {
    /// When the command started, since the start of the cluster.
    pub at: Duration,
    /// The command line, quoted for a shell.
    pub line: String,
    /// The exit code. `None` while the command runs, or if the node went down first.
    pub code: Option<i32>,
    /// Whether kubeadm on this node has upgraded kube-proxy while the command ran.
    pub has_upgraded_proxy: bool,
}

impl Node {
    /// Returns the minor version of the running kubelet.
    pub(crate) fn kubelet_minor(&self) -> Option<u16> {
        Release::minor_of(&self.kubelet_running)
    }

    /// Returns the directory that contains the binary of k3s or RKE2.
    pub(crate) fn rancher_folder(&self) -> &'static str {
        if self.rke2_rpm.is_some() { "/usr/bin" } else { "/usr/local/bin" }
    }

    /// Returns the distribution of the node. The version of the kubelet identifies it, unless the node is self-built.
    pub(crate) fn distribution(&self) -> Distribution {
        if self.self_built { Distribution::SelfBuilt } else { Distribution::of(&self.kubelet_running) }
    }

    /// Returns the package that owns a file. Only the programs of Kubernetes, containerd and crictl are known.
    pub(crate) fn owner(&self, path: &str) -> Option<String> {
        if self.rke2_rpm.is_some() && path == "/usr/bin/rke2" {
            return self.rke2_rpm.clone();
        }
        let name = path.strip_prefix("/usr/bin/")?;
        let package = match name {
            "containerd" => CONTAINERD,
            "crictl" => CRI_TOOLS,
            _ => return self.packages.version(name).map(|_| name.to_string()),
        };
        self.packages.others.contains_key(package).then(|| package.to_string())
    }

    /// Returns whether the programs of Kubernetes are files from a release page.
    pub(crate) fn has_plain_binaries(&self) -> bool {
        self.self_built || self.kubespray
    }

    /// Returns whether the host only runs etcd, or has no cluster.
    pub(crate) fn is_plain_host(&self) -> bool {
        self.outside_cluster && !self.control_plane
    }

    /// Returns whether etcd runs as a systemd service on this node.
    pub(crate) fn serves_etcd(&self) -> bool {
        (self.etcd && (self.outside_cluster || self.self_built)) || self.etcd_service
    }

    /// Returns whether the API server of this node uses only the etcd member next to it.
    pub(crate) fn uses_only_own_member(&self) -> bool {
        let has_list = || self.etcd_flags().join(",").contains(',');
        self.control_plane && self.etcd && !self.serves_etcd() && !has_list()
    }

    /// Returns the first value of `--etcd-servers` in the manifest of the API server.
    pub(crate) fn etcd_servers(&self) -> Option<String> {
        self.etcd_flags().into_iter().next()
    }

    /// Returns all values of this flag. The API server adds them up.
    fn etcd_flags(&self) -> Vec<String> {
        let manifest = self.files.text(&manifest_path("kube-apiserver")).unwrap_or_default();
        let words = manifest.lines().filter_map(|line| line.trim().strip_prefix("- "));
        let values = words.filter_map(|word| word.trim_matches(['"', '\'']).strip_prefix("--etcd-servers="));
        values.map(str::to_string).collect()
    }

    /// Returns the static pods of this control plane node, in the order in which kubeadm upgrades them. etcd
    /// is included only if it is stacked.
    pub(crate) fn components(&self) -> impl Iterator<Item = &'static str> + use<> {
        let etcd = self.etcd;
        COMPONENTS.into_iter().filter(move |component| etcd || *component != "etcd")
    }

    /// Returns the images that the node needs for a release. On a control plane node, these are all images
    /// that kubeadm pulls.
    pub(crate) fn images_for(&self, release: Release) -> Vec<String> {
        let own = self.components().chain(["coredns"]).filter(|_| self.control_plane);
        let pause = release.pause().filter(|_| self.control_plane);
        let pause = pause.map(|tag| format!("registry.k8s.io/pause:{tag}"));
        own.chain(["kube-proxy"]).map(|component| image(component, release)).chain(pause).collect()
    }

    /// Marks the node as requiring a reboot. Debian packages also create a file. On RHEL, dnf compares the
    /// time of the updates with the time of the boot.
    pub(crate) fn require_reboot(&mut self) {
        self.needs_reboot = true;
        if self.packages.manager == PackageManager::Apt {
            self.files.write("/var/run/reboot-required", "*** System restart required ***\n", 0o644);
        }
    }

    /// Writes a newer kernel to /boot. It requires a reboot.
    pub(crate) fn install_kernel(&mut self) {
        self.files.write(&format!("/boot/vmlinuz-{NEWER_KERNEL}"), "", 0o644);
        self.require_reboot();
    }

    /// Begins a new boot with the newest kernel in /boot.
    pub(crate) fn boot(&mut self) {
        self.new_boot_id();
        if self.files.exists(&format!("/boot/vmlinuz-{NEWER_KERNEL}")) {
            self.files.write("/proc/sys/kernel/osrelease", format!("{NEWER_KERNEL}\n"), 0o444);
        }
    }

    /// Returns the version of the running kernel.
    pub(crate) fn kernel(&self) -> String {
        self.files.text("/proc/sys/kernel/osrelease").map(|text| text.trim().to_string()).unwrap_or_default()
    }

    pub(crate) fn new_boot_id(&mut self) {
        self.boot_id = self.random.uuid();
        self.files.write("/proc/sys/kernel/random/boot_id", format!("{}\n", self.boot_id), 0o444);
    }
}
