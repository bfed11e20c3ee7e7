//! Finds out how a cluster was set up, and which shipped playbooks fit it. This asks only the API.

use std::collections::{BTreeMap, BTreeSet};

use dsl::value::{Minor, Version};
use engine::inventory::{Inventory, Node};
use runtime::real::{self, ConnectError};
use stdlib::inventory::{self, must_not_run_talos};
use stdlib::packages::installable::CommonPatches;

use crate::environment::Environment;
use crate::options::{GlobalOptions, RunOptions};
use crate::record::cluster_name::ClusterName;
use crate::{Context, Error, Exit, Result};

/// How a cluster was set up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterKind {
    /// Set up by kubeadm.
    Kubeadm,
    /// A self-built cluster, whose components are systemd units.
    Binaries,
    /// k3s.
    K3s,
    /// RKE2.
    Rke2,
    /// Managed by Amazon.
    Eks,
    /// Managed by Google.
    Gke,
    /// Managed by Microsoft.
    Aks,
}

/// A cluster of a known kind, as its API shows it.
pub struct KnownCluster {
    /// Its name.
    pub name: ClusterName,
    /// How it was set up.
    pub kind: ClusterKind,
    /// The lowest version of its API servers.
    pub version: Version,
    /// The nodes, except those of `--without`.
    pub inventory: Inventory,
    /// The answers for each minor version that the nodes were asked about.
    pub(super) offered: BTreeMap<Minor, CommonPatches>,
}

impl KnownCluster {
    /// Reads the cluster of a run. The hosts file and the sudo password are left for the plan, so that kup asks only once.
    pub fn read(cx: &Context, args: &RunOptions) -> Result<KnownCluster> {
        let global = GlobalOptions { ask_sudo_password: false, sudo_password: None, ..cx.global.clone() };
        let cx = cx.with_options(global);
        let environment = Environment::of_nodes(&cx, &RunOptions { hosts: None, ..args.clone() })?;
        let (inventory, name) = environment.block_on(async {
            let (ports, name) = environment.connect_named(&cx).await?;
            let kube = ports.kube.ok_or_else(|| {
                Error::usage("without a cluster, kup cannot choose a playbook")
                    .hint("run a playbook with `kup run`; list them with `kup doc playbooks`")
            })?;
            let read = inventory::cluster(&kube).await.map_err(inventory::api_error);
            Ok((read.map_err(|error| Error::of(Exit::Environment, error.hinted()))?, name))
        })?;
        let name = name.unwrap_or_else(|| ClusterName::without_kubeconfig(args));
        let mut without = inventory.select(&args.without);
        // The plan explains why the control plane cannot be excluded.
        without.retain(|name| inventory.nodes.get(name).is_some_and(|node| node.is_worker()));
        let inventory = inventory.without(&without);
        must_not_run_talos(&inventory).map_err(|error| Error::of(Exit::Environment, error.hinted()))?;
        let version =
            inventory.version.clone().ok_or_else(|| unknown("the API server reports no version"))?;
        let kind = ClusterKind::of(&inventory, &version)?;
        Ok(KnownCluster { name, kind, version, inventory, offered: BTreeMap::new() })
    }

    /// Returns the versions of all API servers and kubelets.
    pub fn versions(&self) -> impl Iterator<Item = &Version> {
        let nodes = self.inventory.nodes.values();
        nodes.flat_map(|node| node.kubelet.iter().chain(&node.apiserver)).chain([&self.version])
    }
}

impl ClusterKind {
    fn of(inventory: &Inventory, version: &Version) -> Result<ClusterKind> {
        let nodes = || inventory.nodes.values();
        let kubelets = nodes().filter_map(|node| node.kubelet.as_ref());
        // RKE2 also has static pods, and only its kubelets show the name.
        let rancher = |one: &Version| ["+k3s", "+rke2"].into_iter().find(|name| one.vendor.starts_with(name));
        let families: BTreeSet<Option<&str>> = kubelets.map(rancher).collect();
        let is_of_aks = |node: &Node| node.labels.contains_key("kubernetes.azure.com/cluster");
        Ok(match Vec::from_iter(families)[..] {
            [Some("+k3s")] => ClusterKind::K3s,
            [Some(_)] => ClusterKind::Rke2,
            [_, _, ..] => {
                let why = "the kubelets are from different distributions; see `kubectl get nodes`";
                return Err(unknown(why));
            }
            _ if nodes().any(|node| node.apiserver.is_some()) => ClusterKind::Kubeadm,
            _ if version.vendor.starts_with("-eks") => ClusterKind::Eks,
            _ if version.vendor.starts_with("-gke") => ClusterKind::Gke,
            _ if nodes().any(is_of_aks) => ClusterKind::Aks,
            _ if version.vendor.is_empty() => ClusterKind::Binaries,
            _ => return Err(unknown(&format!("unrecognized distribution in version {version}"))),
        })
    }

    /// Returns the name of the module for this kind, without `std/`.
    pub fn name(self) -> &'static str {
        match self {
            ClusterKind::Kubeadm => "kubeadm",
            ClusterKind::Binaries => "binaries",
            ClusterKind::K3s => "k3s",
            ClusterKind::Rke2 => "rke2",
            ClusterKind::Eks => "eks",
            ClusterKind::Gke => "gke",
            ClusterKind::Aks => "aks",
        }
    }

    /// Returns whether all modules of a playbook work on such a cluster.
    pub fn fits(self, playbook: &str) -> bool {
        let lines = playbook.lines().filter_map(|line| line.strip_prefix("use "));
        lines.flat_map(|line| line.split(", ")).all(|module| match module.trim_start_matches("std/") {
            "kubeadm" | "reconfigure" | "replace" | "rollback" => self == ClusterKind::Kubeadm,
            "etcd" => [ClusterKind::Kubeadm, ClusterKind::Binaries].contains(&self),
            "os" => ![ClusterKind::Eks, ClusterKind::Gke, ClusterKind::Aks].contains(&self),
            name @ ("binaries" | "k3s" | "rke2" | "eks" | "gke" | "aks") => name == self.name(),
            _ => true,
        })
    }
}

fn unknown(why: &str) -> Error {
    Error::environment(format!("cannot choose a playbook for this cluster: {why}"))
        .hint("if one in `kup doc playbooks` fits, run it with `kup run`")
}

/// Reads the cluster. If its API shows no control plane, only a hosts file can show that the cluster is self-built.
pub fn read_cluster(cx: &Context, args: &RunOptions) -> Result<KnownCluster> {
    let cluster = KnownCluster::read(cx, args)?;
    let has_control_plane = cluster.inventory.nodes.values().any(|node| node.control_plane);
    let knows_all_hosts = has_control_plane || args.hosts.is_some() || args.sim.is_some();
    if cluster.kind == ClusterKind::Binaries && !knows_all_hosts {
        return Err(Error::environment(
            "no node runs an API server, and this is not an EKS, GKE or AKS cluster",
        )
        .hint("for a self-built cluster, list the control plane hosts in `--hosts FILE`; see `kup doc hosts`")
        .hint("if another provider manages it, upgrade it with that provider's tools"));
    }
    Ok(cluster)
}

/// Returns whether there is no kubeconfig, and no option asks for one. Any other problem is left to [`read_cluster`].
pub fn lacks_kubeconfig(cx: &Context) -> Result<bool> {
    if cx.global.kubeconfig.is_some() || cx.global.context.is_some() {
        return Ok(false);
    }
    Environment::new(cx, &RunOptions::default())?.block_on(async {
        Ok(matches!(real::connect(&cx.global.connection()).await, Err(ConnectError::Missing(_))))
    })
}

#[cfg(test)]
mod tests {

    use super::*;

    fn kind(api: &str, kubelets: &[&str]) -> Result<ClusterKind, String> {
        let node = |one: &&str| (one.to_string(), Node { kubelet: one.parse().ok(), ..Node::default() });
        let inventory = Inventory { nodes: kubelets.iter().map(node).collect(), ..Inventory::default() };
        ClusterKind::of(&inventory, &api.parse().unwrap()).map_err(|error| error.message)
    }

    #[test]
    fn a_mixed_or_unknown_cluster_gets_no_playbook() {
        assert_eq!(kind("v1.33.4+k3s1", &["v1.33.4+k3s1", "v1.32.1+k3s2"]), Ok(ClusterKind::K3s));
        let mixed = kind("v1.33.4+k3s1", &["v1.33.4+k3s1", "v1.33.4"]).unwrap_err();
        assert!(mixed.contains("different distributions"), "{mixed}");
        assert!(
            kind("v1.33.4+k0s", &["v1.33.4+k0s"])
                .unwrap_err()
                .ends_with("distribution in version v1.33.4+k0s")
        );
    }
}
