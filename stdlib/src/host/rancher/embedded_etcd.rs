//! The etcd that k3s and RKE2 contain. They install no `etcdctl`, so most verbs for etcd refuse it.

use engine::inventory::{Inventory, Node};
use engine::law::is_combined;
use engine::problem::Failure;

use crate::host::Host;
use crate::host::rancher::distribution;
use crate::verb::Result;

/// Returns the nodes with a member of an embedded etcd.
pub fn members(inventory: &Inventory) -> Vec<&Node> {
    let is_member = |node: &&Node| node.etcd && node.kubelet.as_ref().is_some_and(is_combined);
    inventory.nodes.values().filter(is_member).collect()
}

/// Refuses a node of k3s or RKE2 for the verbs that need `etcdctl` and the certificates of kubeadm. This blocks a plan,
/// because no step can change it.
pub(crate) fn refuse(host: &Host) -> Result<()> {
    let Some(distribution) = host.node.as_deref().and_then(distribution) else { return Ok(()) };
    let name = distribution.name;
    Err(Failure::last(format!("{} runs {name}, whose embedded etcd kup can only back up", host.name))
        .with_hint(format!("back it up with `{name} snapshot` from std/{name}"))
        .for_certain())
}
