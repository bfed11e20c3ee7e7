//! Clusters of other makers: managed ones (EKS, GKE, AKS), k3s and RKE2, and Windows workers. These verbs are experimental:
//! `docs/requirements.md` says how they were tested. Each header file has the name of its module.

use runtime::action::{Verb, verb};

use stdlib::checks::check;

use crate::node_groups::EmptyGroups;
use crate::one_by_one::OneByOne;

mod aks;
mod budgets;
mod eks;
mod eks_addons;
mod gke;
mod managed;
mod node_groups;
mod one_by_one;
mod other_nodes;
mod owner;
mod rancher;
mod same_cluster;
mod windows;

/// The modules, as pairs of the path for `use` and the source text.
pub const MODULES: &[(&str, &str)] = &[
    ("std/aks", include_str!("aks.kup")),
    ("std/eks", include_str!("eks.kup")),
    ("std/gke", include_str!("gke.kup")),
    ("std/k3s", include_str!("rancher/k3s.kup")),
    ("std/rke2", include_str!("rancher/rke2.kup")),
    ("std/windows", include_str!("windows/windows.kup")),
];

/// Returns the actions of the native verbs.
pub fn verbs() -> Vec<Verb> {
    let managed = vec![
        check("check eks", |cx| Box::pin(eks::check(cx))),
        verb("eks upgrade control plane", managed::Upgrade(eks::Part::ControlPlane)),
        verb("eks upgrade addon", managed::Upgrade(eks::Part::Addon)),
        verb("eks upgrade other addons", OneByOne(eks_addons::Others)),
        verb("eks upgrade node group", managed::Upgrade(eks::Part::NodeGroup)),
        verb("eks upgrade empty node groups", OneByOne(EmptyGroups(eks::Part::NodeGroup))),
        check("check eks node groups", |cx| Box::pin(node_groups::check(eks::Part::NodeGroup, cx))),
        check("check gke", |cx| Box::pin(gke::check(cx))),
        verb("gke upgrade control plane", managed::Upgrade(gke::Part::ControlPlane)),
        verb("gke upgrade node pool", managed::Upgrade(gke::Part::NodePool)),
        verb("gke upgrade empty node pools", OneByOne(EmptyGroups(gke::Part::NodePool))),
        check("check gke node pools", |cx| Box::pin(node_groups::check(gke::Part::NodePool, cx))),
        check("check aks", |cx| Box::pin(aks::check(cx))),
        verb("aks upgrade control plane", managed::Upgrade(aks::Part::ControlPlane)),
        verb("aks upgrade node pool", managed::Upgrade(aks::Part::NodePool)),
        verb("aks upgrade empty node pools", OneByOne(EmptyGroups(aks::Part::NodePool))),
        check("check aks node pools", |cx| Box::pin(node_groups::check(aks::Part::NodePool, cx))),
    ];
    [managed, rancher::verbs(), windows::verbs()].into_iter().flatten().collect()
}
