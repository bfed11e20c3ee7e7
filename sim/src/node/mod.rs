//! The simulated nodes: their packages, files, units and kubelet. The commands in `command/` change a node,
//! and call [`World::nodes_changed`] so that the kubelets and controllers of the simulator notice.

mod binaries;
mod command;
mod etcd_service;
mod files;
mod gap;
pub(crate) mod keyring;
mod kubelet;
pub(crate) mod kubespray;
mod packages;
mod power;
mod process;
mod rancher;
mod release;
pub(crate) mod removed;
mod repair;
pub(crate) mod self_built;
mod service;
mod shell;
#[cfg(test)]
pub(crate) mod tests;
mod unit;
pub(crate) mod windows;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use indexmap::IndexMap;
use indoc::{formatdoc, indoc};

pub use command::outline::commands_in;
pub use etcd_service::set_up as set_up_etcd_services;
pub use files::{File, Files};
pub use gap::{Gap, GapCause};
pub use kubelet::first_static_pods;
pub(crate) use kubelet::stop_static_pod;
pub use packages::{Packages, Repository};
pub(crate) use power::replace_lost_host;
pub use power::{power_off, reboot};
pub(crate) use rancher::version_of_tag;
pub use release::Release;
pub use repair::{needs_repair, repair};
pub use service::Service;
pub(crate) use shell::NodeShells;
pub use unit::{TransientUnit, UnitState};

use crate::etcd::Data;
use crate::faults::ActiveFault;
use crate::kubelet_sync::Heartbeat;
use crate::random::Random;
use crate::shape::{Distribution, PackageManager};

/// The static pods of a control plane, in the order in which kubeadm upgrades them.
pub const COMPONENTS: [&str; 4] = ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"];

/// The initial kernel of a node, and the newer one that an update installs.
const KERNEL: &str = "6.1.0-37-amd64";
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

const DEBIAN_OS_RELEASE: &str = indoc! {r#"
    PRETTY_NAME="Debian GNU/Linux 12 (bookworm)"
    NAME="Debian GNU/Linux"
    VERSION_ID="12"
    VERSION="12 (bookworm)"
    VERSION_CODENAME=bookworm
    ID=debian
    HOME_URL="https://www.debian.org/"
"#};

const ROCKY_OS_RELEASE: &str = indoc! {r#"
    NAME="Rocky Linux"
    VERSION="9.5 (Blue Onyx)"
    ID="rocky"
    ID_LIKE="rhel centos fedora"
    VERSION_ID="9.5"
    PLATFORM_ID="platform:el9"
    PRETTY_NAME="Rocky Linux 9.5 (Blue Onyx)"
"#};

/// A simulated host. Most hosts are nodes of the cluster.
#[derive(Clone, Debug, Default)]
pub struct Node {
    /// The name in the API and for ssh.
    pub name: String,
    /// The IP address, if the host is a node of the cluster.
    pub address: String,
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
    /// The installed and held packages.
    pub packages: Packages,
    /// The version of the running kubelet, such as `v1.33.4`. It changes when the kubelet restarts.
    pub kubelet_running: String,
    /// Whether the kubelet's unit is active.
    pub kubelet_active: bool,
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
    /// Whether the node is running and reachable.
    pub up: bool,
    /// When the last command of the user that stops the node has its effect, since the start of the cluster.
    pub shutdown_at: Option<Duration>,
    /// How often the node has booted. A process belongs to one boot and ends with it.
    pub boots: u32,
    /// The files of the node that commands read or write.
    pub files: Files,
    /// The images that the container runtime has pulled.
    pub images: BTreeSet<String>,
    /// The units that `systemd-run` created.
    pub units: IndexMap<String, TransientUnit>,
    /// The services of the user, as far as a command line has named them.
    pub services: BTreeMap<String, Service>,
    /// The faults that are set at this node.
    pub faults: Vec<ActiveFault>,
    /// The commands that could change something on this node, in order.
    pub transcript: Vec<CommandRecord>,
    /// The source of random numbers for this node.
    pub random: Random,
}

/// The role of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A control plane node. It runs the static pods, including etcd if that is stacked.
    ControlPlane {
        /// Whether the node runs an etcd member as a static pod.
        etcd: bool,
    },
    /// A worker node.
    Worker,
    /// A host of an external etcd. It runs no component of Kubernetes.
    Etcd,
    /// A host without a cluster.
    Host,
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
}

impl Node {
    /// Creates a host in the state after its installation. Its address results from its index in the cluster, starting at 0:
    /// `cp1` has 10.77.0.11.
    pub fn new(
        name: &str,
        index: usize,
        role: Role,
        manager: PackageManager,
        version: &str,
        seed: u64,
    ) -> Node {
        let outside_cluster = matches!(role, Role::Etcd | Role::Host);
        let mut node = Node {
            name: name.to_string(),
            address: format!("10.77.{}.{}", index / 240, 11 + index % 240),
            control_plane: matches!(role, Role::ControlPlane { .. }),
            etcd: matches!(role, Role::ControlPlane { etcd: true } | Role::Etcd),
            outside_cluster,
            packages: Packages::empty(manager),
            kubelet_running: version.to_string(),
            kubelet_active: !outside_cluster,
            certificates: kubelet::INITIAL_CERTIFICATE_LIFETIME,
            etcd_certificates: kubelet::INITIAL_CERTIFICATE_LIFETIME,
            up: true,
            boots: 1,
            random: Random::named(seed, name),
            ..Node::default()
        };
        node.install_system();
        if role == Role::Etcd {
            node.files.make_folder(ETCD_DATA_DIR);
        } else if !outside_cluster {
            node.install_kubernetes(version);
        }
        node
    }

    /// Writes the files of the operating system.
    fn install_system(&mut self) {
        let release = match self.packages.manager {
            PackageManager::Apt => DEBIAN_OS_RELEASE,
            PackageManager::Dnf => ROCKY_OS_RELEASE,
        };
        self.machine_id = self.random.hex(32);
        self.files.write("/etc/os-release", release, 0o644);
        self.files.write("/proc/sys/kernel/osrelease", format!("{KERNEL}\n"), 0o444);
        self.files.write(&format!("/boot/vmlinuz-{KERNEL}"), "", 0o644);
        self.files.write("/proc/swaps", SWAPS, 0o444);
        self.files.write("/proc/self/cgroup", "0::/user.slice/user-0.slice/session-1.scope\n", 0o444);
        self.new_boot_id();
        self.files.write("/etc/machine-id", format!("{}\n", self.machine_id), 0o444);
    }

    /// Installs the distribution of a version.
    fn install_kubernetes(&mut self, version: &str) {
        self.files.write(CRICTL, "", 0o755);
        if self.distribution() != Distribution::Kubeadm {
            return rancher::set_up(self, version);
        }
        // A version that is not in the table, such as `v1.34.0-rc.1`, still has a minor and a patch version.
        let release = Release::parse_or_default(version);
        self.packages = Packages::new(self.packages.manager, release);
        self.files.make_folder("/etc/kubernetes");
        self.use_repository(release.minor);
        keyring::trust(self, &keyring::current_key());
        self.images = self.images_for(release).into_iter().collect();
        self.write_kubelet_files(release);
        if self.control_plane {
            self.write_control_plane_files(Data::FIRST, |node, c| manifest(node, c, &image(c, release), ""));
        }
    }

    /// Writes the repository file of a minor version, and reads its index.
    pub(crate) fn use_repository(&mut self, minor: u16) {
        let (path, text) = Repository::file(self.packages.manager, minor);
        self.files.write(path, text, 0o644);
        self.packages.index = Some(minor);
    }

    /// Writes the files that kubeadm creates for a kubelet.
    fn write_kubelet_files(&mut self, release: Release) {
        self.files.write(KUBELET_CONFIG, kubelet::config(release), 0o644);
        self.files.write("/etc/kubernetes/kubelet.conf", "kind: Config\n", 0o600);
    }

    /// Writes the files that kubeadm creates for a control plane. `data` is for a stacked etcd.
    fn write_control_plane_files(&mut self, data: Data, manifest: impl Fn(&Node, &str) -> String) {
        self.files.write("/etc/kubernetes/admin.conf", "kind: Config\n", 0o600);
        if self.etcd {
            data.write(&mut self.files, ETCD_DATA_DIR);
        } else {
            // The apiserver connects to an external etcd with these certificates.
            for file in ["etcd/ca.crt", "apiserver-etcd-client.crt", "apiserver-etcd-client.key"] {
                self.files.write(&format!("/etc/kubernetes/pki/{file}"), "", 0o600);
            }
        }
        for component in self.components() {
            self.files.write(&manifest_path(component), manifest(self, component), 0o600);
        }
    }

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

    /// Returns the version of a kubelet that was not installed by a package: the binary of k3s or RKE2, or a
    /// self-built one.
    pub(crate) fn binary_version(&self) -> Option<String> {
        let rancher = || rancher::version_of(self, rancher::program(self)?);
        self_built::version_of(self, "kubelet").or_else(rancher).map(|(_, version)| version)
    }

    /// Returns the package that owns a file. Only the Kubernetes binaries are known.
    pub(crate) fn owner(&self, path: &str) -> Option<String> {
        if self.rke2_rpm.is_some() && path == "/usr/bin/rke2" {
            return self.rke2_rpm.clone();
        }
        let name = path.strip_prefix("/usr/bin/")?;
        self.packages.version(name).map(|_| name.to_string())
    }

    /// Changes the node so that RKE2 is installed from RPMs, as its installer does on RHEL and similar systems.
    pub(crate) fn install_rpms(&mut self, version: &str) {
        let version = version.trim_start_matches('v').replace('+', "~");
        self.rke2_rpm = Some(format!("rke2-common-{version}-0.el9.x86_64"));
        self.files.rename("/usr/local/bin/rke2", "/usr/bin/rke2");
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
        let has_list = || self.etcd_servers().is_some_and(|servers| servers.contains(','));
        self.control_plane && self.etcd && !self.serves_etcd() && !has_list()
    }

    /// Returns the value of `--etcd-servers` in the manifest of the API server.
    pub(crate) fn etcd_servers(&self) -> Option<String> {
        let manifest = self.files.text(&manifest_path("kube-apiserver"))?;
        let mut words = manifest.lines().filter_map(|line| line.trim().strip_prefix("- "));
        words.find_map(|word| {
            word.trim_matches(['"', '\'']).strip_prefix("--etcd-servers=").map(str::to_string)
        })
    }

    /// Writes the backup files that `kubeadm upgrade` from an older release would have left.
    pub(crate) fn add_upgrade_backups(&mut self, from: Release) {
        let tmp = "/etc/kubernetes/tmp";
        if !self.outside_cluster {
            let path = format!("{tmp}/kubeadm-kubelet-config1066319437/config.yaml");
            self.files.write(&path, kubelet::config(from), 0o600);
        }
        for component in self.components().filter(|_| self.control_plane) {
            let text = manifest(self, component, &image(component, from), "");
            let path = format!("{tmp}/kubeadm-backup-manifests-2025-12-20-09-30-00/{component}.yaml");
            self.files.write(&path, text, 0o600);
        }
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
    fn boot(&mut self) {
        self.new_boot_id();
        if self.files.exists(&format!("/boot/vmlinuz-{NEWER_KERNEL}")) {
            self.files.write("/proc/sys/kernel/osrelease", format!("{NEWER_KERNEL}\n"), 0o444);
        }
    }

    /// Returns the version of the running kernel.
    pub(crate) fn kernel(&self) -> String {
        self.files.text("/proc/sys/kernel/osrelease").map(|text| text.trim().to_string()).unwrap_or_default()
    }

    fn new_boot_id(&mut self) {
        self.boot_id = self.random.uuid();
        self.files.write("/proc/sys/kernel/random/boot_id", format!("{}\n", self.boot_id), 0o444);
    }
}

/// Returns the image that kubeadm of a release uses for a component.
pub fn image(component: &str, release: Release) -> String {
    match component {
        "etcd" => format!("registry.k8s.io/etcd:{}", release.etcd()),
        "coredns" => format!("registry.k8s.io/coredns/coredns:{}", release.coredns()),
        other => format!("registry.k8s.io/{other}:v{release}"),
    }
}

/// Returns the path of a component's static pod manifest.
pub(crate) fn manifest_path(component: &str) -> String {
    format!("/etc/kubernetes/manifests/{component}.yaml")
}

/// Returns a minimal manifest of a component. `extra` contains lines with additional flags.
pub(crate) fn manifest(node: &Node, component: &str, image: &str, extra: &str) -> String {
    let Node { name, address, .. } = node;
    let flags = match component {
        "kube-apiserver" => {
            // A flag in `extraArgs` replaces the one of kubeadm.
            let uses_own_member = node.etcd && !extra.contains("--etcd-servers=");
            let etcd = if uses_own_member { "    - --etcd-servers=https://127.0.0.1:2379\n" } else { "" };
            format!("    - --advertise-address={address}\n{etcd}    - --secure-port=6443\n")
        }
        "etcd" => etcd_flags(name, address),
        _ => String::new(),
    };
    formatdoc! {"
        apiVersion: v1
        kind: Pod
        metadata:
          labels:
            component: {component}
            tier: control-plane
          name: {component}
          namespace: kube-system
        spec:
          containers:
          - command:
            - {component}
        {flags}{extra}    image: {image}
            name: {component}
          hostNetwork: true
          priorityClassName: system-node-critical
    "}
}

fn etcd_flags(name: &str, address: &str) -> String {
    format!(
        "    - --advertise-client-urls=https://{address}:2379\n    \
         - --data-dir={ETCD_DATA_DIR}\n    \
         - --initial-advertise-peer-urls=https://{address}:2380\n    \
         - --name={name}\n"
    )
}
