//! The ways in which a shape can install a cluster: its distribution, provider, operating system and etcd.

use serde::{Deserialize, Serialize};

/// An operating system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OperatingSystem {
    /// Linux, with a POSIX shell and a package manager.
    #[default]
    Linux,
    /// Windows, with PowerShell. kubeadm has joined the node to the cluster.
    Windows,
}

/// The way in which the components of Kubernetes run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ComponentLayout {
    /// kubeadm: static pods, and a kubelet from a package.
    #[default]
    Kubeadm,
    /// Self-built: each component is a binary with its own systemd unit, also a stacked etcd.
    Systemd,
    /// The same, and the control plane hosts are not nodes, as in "Kubernetes the hard way".
    #[serde(rename = "hard-way")]
    HardWay,
    /// Kubespray: static pods, and kubeadm and the kubelet are plain files.
    Kubespray,
}

impl ComponentLayout {
    /// Returns whether each component has its own systemd unit.
    pub fn are_units(self) -> bool {
        matches!(self, ComponentLayout::Systemd | ComponentLayout::HardWay)
    }

    pub(super) fn is_kubeadm(&self) -> bool {
        *self == ComponentLayout::Kubeadm
    }
}

/// Where etcd runs: `"stacked"`, `"service"`, or `{ hosts = 3 }`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "`etcd` must be \"stacked\", \"service\", or a table such as `{ hosts = 3, packages = \"dnf\" }`"
)]
pub enum EtcdPlace {
    /// On each control plane node.
    ControlPlane(EtcdLayout),
    /// A service on separate hosts named `e1`, `e2`, ..., which are not nodes of the cluster.
    Hosts(EtcdHosts),
}

/// How an etcd member runs on a control plane node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EtcdLayout {
    /// As a static pod. This is the default of kubeadm.
    Stacked,
    /// As a systemd service. This is the default of Kubespray.
    Service,
}

/// The hosts of an external etcd.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EtcdHosts {
    /// The number of hosts.
    pub hosts: usize,
    /// The package manager of the hosts.
    #[serde(default)]
    pub packages: PackageManager,
    /// The version of etcd, such as `3.5.24`. By default, the version that the cluster's kubeadm uses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

impl Default for EtcdPlace {
    fn default() -> EtcdPlace {
        EtcdPlace::ControlPlane(EtcdLayout::Stacked)
    }
}

/// The provider of a managed control plane.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Provider {
    /// Amazon Elastic Kubernetes Service.
    Eks,
    /// Google Kubernetes Engine.
    Gke,
    /// Azure Kubernetes Service.
    Aks,
}

impl Provider {
    /// Formats a release as the provider's apiservers and kubelets report it. AKS adds no suffix.
    pub(crate) fn version(self, release: &str) -> String {
        let plain = release.trim_start_matches('v').split(['-', '+']).next().unwrap_or(release);
        match self {
            Provider::Eks => format!("v{plain}-eks-3025e55"),
            Provider::Gke => format!("v{plain}-gke.1036000"),
            Provider::Aks => format!("v{plain}"),
        }
    }

    /// Returns the label that contains the name of a node's pool.
    pub fn pool_label(self) -> &'static str {
        match self {
            Provider::Eks => "eks.amazonaws.com/nodegroup",
            Provider::Gke => "cloud.google.com/gke-nodepool",
            Provider::Aks => "kubernetes.azure.com/agentpool",
        }
    }
}

/// A package manager.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PackageManager {
    /// apt, on Debian and Ubuntu.
    #[default]
    Apt,
    /// dnf, on Fedora, RHEL and similar systems.
    Dnf,
    /// zypper, on SLES and openSUSE Leap.
    Zypper,
}

/// The way in which a cluster was installed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Distribution {
    /// kubeadm: packages, static pods and a kubelet.
    Kubeadm,
    /// k3s: one binary and one unit per node, which contain all components.
    K3s,
    /// RKE2: one binary and one unit per node, which run static pods and a kubelet.
    Rke2,
    /// Self-built: a binary and a systemd unit for each component.
    SelfBuilt,
}

impl Distribution {
    /// Returns the distribution of a version such as `v1.33.4+k3s1` or `v1.33.4+rke2r1`.
    pub fn of(version: &str) -> Distribution {
        match version.split_once('+') {
            Some((_, vendor)) if vendor.starts_with("k3s") => Distribution::K3s,
            Some((_, vendor)) if vendor.starts_with("rke2r") => Distribution::Rke2,
            Some(_) | None => Distribution::Kubeadm,
        }
    }

    /// Returns whether this is k3s or RKE2.
    pub(crate) fn is_rancher(self) -> bool {
        matches!(self, Distribution::K3s | Distribution::Rke2)
    }
}

/// The program that moves the address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum VirtualAddress {
    /// The systemd service `keepalived`.
    Keepalived,
    /// The static pod `kube-vip`.
    KubeVip,
}
