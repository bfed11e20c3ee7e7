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
mod owning_tool;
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
        verb("eks upgrade control plane", managed::UpgradePart(eks::EksPart::ControlPlane)),
        verb("eks upgrade addon", managed::UpgradePart(eks::EksPart::Addon)),
        verb("eks upgrade other addons", OneByOne(eks_addons::OtherAddons)),
        verb("eks upgrade node group", managed::UpgradePart(eks::EksPart::NodeGroup)),
        verb("eks upgrade empty node groups", OneByOne(EmptyGroups(eks::EksPart::NodeGroup))),
        check("check eks node groups", |cx| Box::pin(node_groups::check(eks::EksPart::NodeGroup, cx))),
        check("check gke", |cx| Box::pin(gke::check(cx))),
        verb("gke upgrade control plane", managed::UpgradePart(gke::GkePart::ControlPlane)),
        verb("gke upgrade node pool", managed::UpgradePart(gke::GkePart::NodePool)),
        verb("gke upgrade empty node pools", OneByOne(EmptyGroups(gke::GkePart::NodePool))),
        check("check gke node pools", |cx| Box::pin(node_groups::check(gke::GkePart::NodePool, cx))),
        check("check aks", |cx| Box::pin(aks::check(cx))),
        verb("aks upgrade control plane", managed::UpgradePart(aks::AksPart::ControlPlane)),
        verb("aks upgrade node pool", managed::UpgradePart(aks::AksPart::NodePool)),
        verb("aks upgrade empty node pools", OneByOne(EmptyGroups(aks::AksPart::NodePool))),
        check("check aks node pools", |cx| Box::pin(node_groups::check(aks::AksPart::NodePool, cx))),
    ];
    [managed, rancher::verbs(), windows::verbs()].into_iter().flatten().collect()
}
