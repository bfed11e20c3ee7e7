//! Finds the pool of a node: from its `pool` label, a provider's label, or its role.

use crate::inventory::Node;
use crate::selection::WORKERS;

/// The labels that contain a node's group on GKE, EKS and AKS.
pub const GROUPS: [&str; 3] =
    ["cloud.google.com/gke-nodepool", "eks.amazonaws.com/nodegroup", "kubernetes.azure.com/agentpool"];

/// More labels that contain the pool of a node. Only batches use them, because the fact `pool` must keep its value.
const MORE_POOLS: [&str; 10] = [
    "nodepool",
    "node-pool",
    "nodegroup",
    "agentpool",
    "alpha.eksctl.io/nodegroup-name",
    "kops.k8s.io/instancegroup",
    "worker.gardener.cloud/pool",
    "doks.digitalocean.com/node-pool",
    "lke.linode.com/pool-id",
    "k8s.scaleway.com/pool-name",
];

impl Node {
    /// Returns the pool, taken from the labels that users and common installers set. Empty if there is none.
    pub fn pool(&self) -> &str {
        let labels =
            ["pool", "node.kubernetes.io/pool"].into_iter().chain(GROUPS).chain(["karpenter.sh/nodepool"]);
        self.first_of(labels)
    }

    /// Returns the node group from the provider's label, or the pool if there is none. The provider knows
    /// only the name in its own label.
    pub fn group(&self) -> &str {
        match self.first_of(GROUPS) {
            "" => self.pool(),
            group => group,
        }
    }

    /// Returns the name of the pool in which a batch counts the node. Nodes with GPUs or with Windows are a separate pool, because
    /// their pods cannot move to the others.
    pub fn batch_pool(&self) -> String {
        let gpu = (self.gpu > 0).then_some("with GPUs");
        let windows = self.windows.then_some("with Windows");
        [Some(self.pool_name()), gpu, windows].into_iter().flatten().collect::<Vec<&str>>().join(" ")
    }

    /// Returns the name of a worker's pool. Without a pool label, a role such as `ingress` counts.
    pub fn pool_name(&self) -> &str {
        let roles = self.labels.keys().filter_map(|label| label.strip_prefix("node-role.kubernetes.io/"));
        match self.labeled_pool() {
            "" => roles.filter(|role| !["worker", "node"].contains(role)).min().unwrap_or(WORKERS),
            pool => pool,
        }
    }

    pub(crate) fn labeled_pool(&self) -> &str {
        match self.pool() {
            "" => self.first_of(MORE_POOLS),
            pool => pool,
        }
    }

    fn first_of(&self, labels: impl IntoIterator<Item = &'static str>) -> &str {
        labels.into_iter().find_map(|label| self.labels.get(label)).map_or("", String::as_str)
    }
}
