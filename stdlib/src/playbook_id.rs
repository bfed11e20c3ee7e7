//! Identifies a playbook across kup versions, so that rewording a built-in title does not orphan its runs.
//!
//! Stored plans, cluster records and users' copies contain only the title, so the ID is looked up instead of stored.

/// The name of each built-in playbook, with its title. To reword one, add it to `runtime/src/migration/records.rs`.
const TITLES: &[(&str, &str)] = &[
    ("aks", "Upgrade an AKS cluster, control plane first"),
    ("binaries", "Upgrade a self-built cluster, apiservers first"),
    ("certs-renew", "Renew the certificates of the control plane"),
    ("cgroups-v2", "Move the nodes to cgroups v2"),
    ("cilium", "Replace the network of a cluster by Cilium"),
    ("containerd", "Upgrade containerd, control planes first"),
    ("eks", "Upgrade an EKS cluster, control plane first"),
    ("encryption-key", "Rotate the key that encrypts Secrets"),
    ("etcd-backup", "Save etcd"),
    ("etcd-defrag", "Defragment etcd, the leader last"),
    ("etcd-move-leader", "Move etcd's leadership off a node"),
    ("etcd-restore", "Restore a stacked etcd from a snapshot"),
    ("etcd-servers", "Update the API servers' list of etcd members"),
    ("gke", "Upgrade a GKE cluster, control plane first"),
    ("k3s", "Upgrade a k3s cluster, servers first"),
    ("kubeadm-and-os", "Upgrade Kubernetes and the operating system with one drain of each node"),
    ("kubeadm-config", "Change the configuration of a kubeadm cluster"),
    ("kubeadm-hops", "Upgrade a kubeadm cluster over several minor versions"),
    ("kubeadm-minor", "Upgrade a kubeadm cluster by one minor version, control plane first"),
    ("kubeadm-patch", "Bring a kubeadm cluster to a newer patch, control plane first"),
    ("node-maintenance", "Take nodes out of service for maintenance"),
    ("node-reboot", "Reboot the nodes"),
    ("node-replace", "Replace a node with a new one of the same name"),
    ("os-patch", "Patch the operating system"),
    ("preflight", "Check whether the cluster can be upgraded"),
    ("release", "Return what kup has taken from the cluster"),
    ("rke2", "Upgrade an RKE2 cluster, servers first"),
    ("rollback-control-plane", "Take a kubeadm cluster back by one minor"),
    ("rollback-worker", "Take workers back to an older version"),
    ("validate", "Check that the cluster is healthy and runs one version"),
    ("windows-workers", "Bring the Windows workers to the version of the control plane"),
    ("workers-only", "Bring the workers to the version of the control plane"),
];

/// The identity of a playbook. Edited copies share it, so equal IDs do not imply equal steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlaybookId<'a> {
    /// The name of a built-in playbook, without `std/`.
    BuiltIn(&'static str),
    /// The title of any other playbook.
    Custom(&'a str),
}

impl<'a> PlaybookId<'a> {
    /// Returns the ID of the playbook with this title.
    pub fn of(title: &'a str) -> PlaybookId<'a> {
        match TITLES.iter().find(|(_, known)| *known == runtime::migration::current_title(title)) {
            Some((name, _)) => PlaybookId::BuiltIn(name),
            None => PlaybookId::Custom(title),
        }
    }
}
