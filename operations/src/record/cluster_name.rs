//! The name of a cluster in questions, plans, reports and lists.

use std::fmt;

use engine::inventory::Inventory;
use runtime::address::Address;
use runtime::journal::JournalHeader;
use runtime::real::{self, ClusterClient};
use serde::{Deserialize, Serialize};

use crate::one_line;
use crate::options::RunOptions;
use crate::wording::count;

/// The name of a cluster. It is displayed as `prod-eu1 (https://10.0.0.10:6443)` or `3+5@v1.33.4 (simulated)`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterName {
    /// The context of the kubeconfig, the value of `--sim`, or the file of plain hosts.
    pub name: String,
    /// The address of the API. Empty for plain hosts and simulated clusters.
    pub(crate) server: String,
    /// Whether the cluster is simulated.
    pub simulated: bool,
}

impl ClusterName {
    /// Returns the name of a real cluster. A pod has no context, so there the address is the name.
    pub(crate) fn of(cluster: &ClusterClient) -> ClusterName {
        let server = Address(&cluster.server).without_login();
        ClusterName { name: cluster.context().unwrap_or(&server).to_string(), server, simulated: false }
    }

    /// Returns the name that a real run has recorded.
    pub(super) fn of_run(header: &JournalHeader) -> ClusterName {
        ClusterName { name: header.cluster_name.clone(), server: header.server.clone(), simulated: false }
    }

    /// Returns the kubeconfig context, if kup reached the cluster through one.
    pub fn context(&self) -> Option<&str> {
        (!self.server.is_empty() && !self.name.is_empty() && self.name != self.server)
            .then_some(self.name.as_str())
    }

    /// Returns the name of a simulated cluster, or of hosts without a cluster.
    pub(crate) fn without_kubeconfig(args: &RunOptions) -> ClusterName {
        let hosts = args.hosts.as_ref().map(|file| file.display().to_string());
        let name = args.sim.clone().or(hosts).unwrap_or_default();
        ClusterName { name, server: String::new(), simulated: args.sim.is_some() }
    }

    /// Returns whether these options select the address of this cluster.
    pub(crate) fn is_selected_by(&self, options: &real::ConnectOptions) -> bool {
        real::endpoint_of(options).is_ok_and(|found| Address(&found.server).without_login() == self.server)
    }

    /// Returns only the name, for a reader who knows already whether the cluster is simulated.
    pub fn bare(&self) -> String {
        if self.name.is_empty() { "an unnamed cluster".to_string() } else { one_line(&self.name) }
    }

    /// Returns the name without the address.
    pub fn short(&self) -> String {
        let name = self.bare();
        if self.simulated { format!("{name} (simulated)") } else { name }
    }

    /// Returns the name for a table. The address replaces the name that kubeadm gives to every context.
    pub fn brief(&self) -> String {
        let is_default = self.name == "kubernetes-admin@kubernetes";
        if is_default { one_line(self.server.trim_start_matches("https://")) } else { self.short() }
    }

    /// Returns the name with the number of nodes: `prod-eu1 (https://10.0.0.10:6443), 43 nodes`.
    pub fn with_size(&self, inventory: &Inventory) -> String {
        let outside = inventory.nodes.values().filter(|node| node.outside_cluster).count();
        let all = inventory.nodes.len() + inventory.excluded.len();
        match (inventory.cluster.is_empty(), outside) {
            (true, _) if inventory.nodes.values().any(|node| node.control_plane) => {
                format!("{self}, {} over SSH only", count(all, "host"))
            }
            (true, _) => format!("{self}, {} without Kubernetes", count(all, "host")),
            (false, 0) => format!("{self}, {}", count(all, "node")),
            (false, _) => format!("{self}, {} and {}", count(all - outside, "node"), count(outside, "host")),
        }
    }
}

impl fmt::Display for ClusterName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.server.is_empty() || self.server == self.name {
            true => write!(f, "{}", self.short()),
            false => write!(f, "{} ({})", self.short(), one_line(&self.server)),
        }
    }
}
