//! What the provider of a managed cluster knows: the versions of its parts, and its operations.

use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;
use tokio::sync::Notify;

use crate::shape::Provider;

/// The state of a managed cluster at its provider.
#[derive(Clone, Debug)]
pub struct ManagedCluster {
    /// The provider of the cluster.
    pub provider: Provider,
    /// How long one minute of a provider's operation takes in the simulation.
    pub minute: Duration,
    /// The control plane under the empty name, and the pools and add-ons under their names.
    pub(crate) parts: IndexMap<String, ManagedPart>,
    /// All operations, the oldest first.
    pub(crate) operations: Vec<ProviderOperation>,
    /// The old version of a GKE control plane that still behaves like it, and until when it can go back.
    pub(crate) emulated: Option<(String, Duration)>,
    /// Wakes the provider when an operation begins.
    pub(crate) begun: Arc<Notify>,
}

/// A part of the cluster that is upgraded separately.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ManagedPart {
    pub(crate) kind: PartKind,
    /// The Kubernetes version, such as `1.33.4`. For an add-on, its own version.
    pub(crate) version: String,
}

/// The kind of a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PartKind {
    ControlPlane,
    Pool,
    Addon,
}

/// An upgrade operation of the provider.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProviderOperation {
    pub(crate) id: String,
    pub(crate) part: String,
    /// The version of the part before the operation.
    pub(crate) from: String,
    pub(crate) to: String,
    /// How long a GKE control plane behaves like the old version after the operation.
    pub(crate) soak: Duration,
    /// When the operation started, since the start of the cluster.
    pub(crate) began: Duration,
    /// The client's request token. A second request with the same token returns the same operation.
    pub(crate) token: String,
    /// Whether pods are deleted even if a budget does not allow their eviction.
    pub(crate) force: bool,
    /// The name of the cluster in the request.
    pub(crate) cluster: String,
    /// The ending that a request has given to the version of GKE, such as `gke.200`.
    pub(crate) build: String,
    /// The node that the upgrade of a pool replaces now.
    pub(crate) turn: Option<NodeReplacement>,
    pub(crate) state: OperationStatus,
}

/// The replacement of one node.
#[derive(Clone, Debug)]
pub(crate) struct NodeReplacement {
    pub(crate) node: String,
    pub(crate) began: Duration,
    /// The IDs of the pods that must leave. It is `None` until the new instance has joined.
    pub(crate) pods: Option<Vec<String>>,
}

impl ProviderOperation {
    /// Returns the target as the components report it.
    pub(crate) fn shown(&self, provider: Provider) -> String {
        if self.build.is_empty() {
            provider.version(&self.to)
        } else {
            format!("v{}-{}", self.to, self.build)
        }
    }
}

/// The state of an operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum OperationStatus {
    #[default]
    Running,
    Done,
    /// The error code of the provider, its message, and the affected resources.
    Failed(&'static str, String, Vec<String>),
}

/// The resource group that AKS creates for the nodes.
pub(crate) const RESOURCE_GROUP: &str = "MC_rg_sim_germanywestcentral";

impl ManagedCluster {
    /// Returns one line for each operation, the oldest first, with its part and version. Tests compare runs with it.
    pub fn started_operations(&self) -> Vec<String> {
        let line = |op: &ProviderOperation| format!("provider upgrades `{}` to {}", op.part, op.to);
        self.operations.iter().map(line).collect()
    }

    /// Returns one line for each part, with its version.
    pub fn versions(&self) -> Vec<String> {
        self.parts.iter().map(|(name, part)| format!("provider has `{name}` {}", part.version)).collect()
    }

    /// Returns the running operation of a part, if there is one.
    pub(crate) fn running(&self, part: &str) -> Option<&ProviderOperation> {
        self.operations.iter().rev().find(|op| op.part == part && op.state == OperationStatus::Running)
    }

    /// Returns a version such as `1.33.4` as the components of a part report it.
    pub(crate) fn shown(&self, part: &str, version: &str) -> String {
        let asked = self.operations.iter().rfind(|op| op.part == part && op.state == OperationStatus::Done);
        match asked.filter(|op| op.to == version.trim_start_matches('v')) {
            Some(operation) => operation.shown(self.provider),
            None => self.provider.version(version),
        }
    }

    /// Returns whether any operation is running.
    pub(crate) fn is_busy(&self) -> bool {
        self.operations.iter().any(|op| op.state == OperationStatus::Running)
    }

    /// Returns the names and versions of all parts of a kind.
    pub(crate) fn of_kind(&self, kind: PartKind) -> IndexMap<&str, &str> {
        let parts = self.parts.iter().filter(|(_, part)| part.kind == kind);
        parts.map(|(name, part)| (name.as_str(), part.version.as_str())).collect()
    }

    /// Returns the version of the control plane.
    pub(crate) fn version(&self) -> &str {
        self.parts.get("").map_or("", |part| part.version.as_str())
    }
}
