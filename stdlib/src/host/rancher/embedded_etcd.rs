//! The etcd that k3s and RKE2 contain. They install no `etcdctl`, so kup reads the state of the members from their nodes,
//! and asks the API server next to each member.

use engine::law::is_combined;

use crate::health::servers;
use crate::host::rancher::{distribution, kubelet_unit};
use crate::verb::*;

/// The condition of a node that shows whether its member votes.
const VOTES: &str = "EtcdIsVoter";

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
    Err(Failure::last(format!("{} belongs to {name}, and kup can only save its etcd", host.name))
        .with_hint(format!("save it with the verb `{name} snapshot` of std/{name}"))
        .for_certain())
}

/// Checks that all members vote, their nodes are Ready, and their API servers reach them. Returns a summary with the names of the nodes.
pub async fn check(cx: &Context, members: &[&Node]) -> Result<String> {
    for node in api::nodes(&api::client(&cx.ports)?).await? {
        let name = node.metadata.name.as_deref().unwrap_or_default();
        let Some(member) = members.iter().find(|member| member.name == name) else { continue };
        let conditions =
            node.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
        let lacks = |kind: &str| conditions.iter().any(|found| found.type_ == kind && found.status != "True");
        let problem = match (lacks(VOTES), lacks("Ready")) {
            (true, _) => format!("the member of {name} does not vote in its etcd").into(),
            // If the server is down, the other condition stays as it was.
            (false, true) => format!("{name}, which has a member of etcd, is not Ready").into(),
            // Both conditions stay true for a while after a server has stopped.
            (false, false) => match servers::check_one(cx, member).await {
                Some(problem) => problem,
                None => continue,
            },
        };
        let unit = kubelet_unit(&Host::named(cx, member));
        return Err(failure_of(&problem, Failure::transient)
            .with_hint(format!("see `journalctl -u {unit}` on {name}")));
    }
    let names: Vec<&str> = members.iter().map(|node| node.name.as_str()).collect();
    Ok(format!("etcd on {}", names.join(", ")))
}
