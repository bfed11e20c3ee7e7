//! Creates a host with the files of its operating system, and installs Kubernetes on it.

use indoc::indoc;

use super::{container_runtime, keyring, kubelet, rancher};
use crate::random::Random;
use crate::release::Release;
use crate::shape::{Distribution, PackageManager};
use crate::world::etcd::MemberData;
use crate::world::layout::{self, KubeadmLayout};
use crate::world::manifests::{image, manifest, manifest_path};
use crate::world::node::{CRICTL, ETCD_DATA_DIR, KUBELET_CONFIG, SWAPS};
use crate::world::{Node, Packages, Repository};

/// The initial kernel of a node.
const KERNEL: &str = "6.1.0-37-amd64";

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

const SLES_OS_RELEASE: &str = indoc! {r#"
    NAME="SLES"
    VERSION="15-SP6"
    VERSION_ID="15.6"
    PRETTY_NAME="SUSE Linux Enterprise Server 15 SP6"
    ID="sles"
    ID_LIKE="suse"
"#};

/// The role of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MachineRole {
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

impl Node {
    /// Creates a host in the state after its installation. Its address results from its index in the cluster, starting at 0:
    /// `cp1` has 10.77.0.11.
    pub(crate) fn new(
        name: &str,
        index: usize,
        role: MachineRole,
        manager: PackageManager,
        version: &str,
        seed: u64,
        layout: KubeadmLayout,
    ) -> Node {
        let outside_cluster = matches!(role, MachineRole::Etcd | MachineRole::Host);
        let mut node = Node {
            name: name.to_string(),
            address: layout.address(index / 240, 11 + index % 240),
            layout,
            control_plane: matches!(role, MachineRole::ControlPlane { .. }),
            etcd: matches!(role, MachineRole::ControlPlane { etcd: true } | MachineRole::Etcd),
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
        if role == MachineRole::Etcd {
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
            PackageManager::Zypper => SLES_OS_RELEASE,
        };
        if self.packages.manager == PackageManager::Dnf {
            self.files.write("/sys/fs/selinux/enforce", "1", 0o644);
        }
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
        container_runtime::set_up(self, release);
        self.files.make_folder("/etc/kubernetes");
        self.use_repository(release.minor);
        keyring::trust(self, &keyring::current_key());
        *self.images = self.images_for(release).into_iter().collect();
        self.write_kubelet_files(release);
        if self.control_plane {
            self.write_control_plane_files(MemberData::FIRST, |node, c| {
                manifest(node, c, &image(c, release), "")
            });
        }
    }

    /// Writes the repository file of a minor version, and reads its index.
    pub(crate) fn use_repository(&mut self, minor: u16) {
        let (path, text) = Repository::file(self.packages.manager, minor);
        self.files.write(path, text, 0o644);
        self.packages.index = Some(minor);
    }

    /// Writes the files that kubeadm creates for a kubelet.
    pub(crate) fn write_kubelet_files(&mut self, release: Release) {
        self.files.write(KUBELET_CONFIG, kubelet::config(release), 0o644);
        container_runtime::record_socket(self, container_runtime::usual_socket("containerd"), release.minor);
        let mut kubeconfig = "kind: Config\n".to_string();
        if self.control_plane {
            let server = layout::url(&self.address, self.layout.api_port);
            kubeconfig.push_str(&format!("clusters:\n- cluster:\n    server: {server}\n"));
        }
        self.files.write("/etc/kubernetes/kubelet.conf", kubeconfig, 0o600);
    }

    /// Writes the files that kubeadm creates for a control plane. `data` is for a stacked etcd.
    pub(crate) fn write_control_plane_files(
        &mut self,
        data: MemberData,
        manifest: impl Fn(&Node, &str) -> String,
    ) {
        self.files.write("/etc/kubernetes/admin.conf", "kind: Config\n", 0o600);
        if self.etcd {
            data.write(&mut self.files, ETCD_DATA_DIR);
        } else {
            // The apiserver connects to an external etcd with these certificates.
            for file in ["etcd/ca.crt", "apiserver-etcd-client.crt", "apiserver-etcd-client.key"] {
                self.files.write(&format!("{}/{file}", self.layout.certificates), "", 0o600);
            }
        }
        for component in self.components() {
            self.files.write(&manifest_path(component), manifest(self, component), 0o600);
        }
    }

    /// Changes the node so that RKE2 is installed from RPMs, as its installer does on RHEL and similar systems.
    pub(crate) fn install_rpms(&mut self, version: &str) {
        let version = version.trim_start_matches('v').replace('+', "~");
        self.rke2_rpm = Some(format!("rke2-common-{version}-0.el9.x86_64"));
        self.files.rename("/usr/local/bin/rke2", "/usr/bin/rke2");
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
}
