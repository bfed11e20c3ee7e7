//! The version skew policy: how far the kubelet and the other components may be from an API server.

use dsl::value::Version;

use crate::claim::{Claim, ClaimName};
use crate::plan::Step;

/// The name of a component that belongs to no single node: the API server of a managed control plane, and the
/// kube-proxy of a DaemonSet.
pub const CLUSTER: &str = "cluster";

/// By how many minor versions a kubelet may be older than the newest API server.
/// <https://kubernetes.io/releases/version-skew-policy/#kubelet>
pub const KUBELET_SKEW: u32 = 3;

/// Returns the allowed skew for a kubelet's minor version. It was two before v1.25.
pub fn max_skew(minor: u32) -> u32 {
    if minor < 25 { 2 } else { KUBELET_SKEW }
}

/// The names of the claims about versions, with their components.
const COMPONENTS: [(ClaimName, ComponentKind); 5] = [
    (ClaimName::ApiServer, ComponentKind::ApiServer),
    (ClaimName::Controllers, ComponentKind::Controllers),
    (ClaimName::Kubelet, ComponentKind::Kubelet),
    // An installed kubelet counts, because it also starts after a crash.
    (ClaimName::KubeletInstalled, ComponentKind::Kubelet),
    (ClaimName::Proxy, ComponentKind::KubeProxy),
];

/// The vendor suffixes of distributions in which a server runs its API server and its kubelet in one version.
const COMBINED: [&str; 2] = ["+k3s", "+rke2"];

/// A kind of component.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum ComponentKind {
    ApiServer,
    /// The controller manager and the scheduler, if a step upgrades them without the API server.
    Controllers,
    Kubelet,
    KubeProxy,
}

impl ComponentKind {
    /// Returns the kind of component that a fact is about.
    pub(crate) fn of(fact: ClaimName) -> Option<ComponentKind> {
        COMPONENTS.iter().find(|(name, _)| *name == fact).map(|(_, kind)| *kind)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            ComponentKind::ApiServer => "API server",
            ComponentKind::Controllers => "controller manager or scheduler",
            ComponentKind::Kubelet => "kubelet",
            ComponentKind::KubeProxy => "kube-proxy",
        }
    }

    /// Returns by how many minor versions a component is too new or too old for an API server.
    pub(crate) fn skew(self, own: u32, server: u32) -> u32 {
        let newer = own.saturating_sub(server);
        let older = server.saturating_sub(own);
        match self {
            ComponentKind::ApiServer => (newer + older).saturating_sub(1),
            ComponentKind::Controllers => newer + older.saturating_sub(1),
            ComponentKind::Kubelet => newer + older.saturating_sub(max_skew(own)),
            // kubeadm upgrades it together with the control plane, so it does not become too old.
            ComponentKind::KubeProxy => newer,
        }
    }

    /// Describes the component of a node, or of the cluster, in a message.
    pub(crate) fn describe(self, node: &str) -> String {
        match node {
            CLUSTER => format!("the {}", self.name()),
            node => format!("the {} on {node}", self.name()),
        }
    }
}

/// Returns the components whose versions change according to some claims, each with its node or its group.
pub(crate) fn components(claims: &[Claim]) -> impl Iterator<Item = (ComponentKind, &str)> {
    claims.iter().filter_map(|claim| Some((ComponentKind::of(claim.name)?, claim.subject())))
}

/// Returns the nodes, the node groups or [`CLUSTER`] whose versions a step changes. A control plane that still behaves like the old
/// version claims no new one, but has new programs.
pub fn versioned(step: &Step) -> impl Iterator<Item = &str> {
    components(&step.ensures).map(|(_, subject)| subject).chain(ClaimName::Applied.subjects_in(&step.ensures))
}

/// Returns whether a kubelet belongs to k3s or RKE2. A server of these runs its API server in the same version.
pub fn is_combined(kubelet: &Version) -> bool {
    COMBINED.iter().any(|vendor| kubelet.vendor.starts_with(*vendor))
}
