//! Checks that all members of etcd are healthy, also those that k3s and RKE2 contain.

use engine::inventory::Node;
use engine::problem::{Failure, Reason, RootCause};
use runtime::action::Context;

use crate::api;
use crate::components::etcd::cluster::EtcdClient;
use crate::health::servers;
use crate::host::Host;
use crate::host::rancher::{embedded_etcd, kubelet_unit};
use crate::verb::{HealthProblem, Result, failure_of};

/// The condition of a node that shows whether its member votes.
const VOTES: &str = "EtcdIsVoter";

/// Checks that every host that kup knows has an etcd member, and that all members are healthy.
pub(crate) async fn check(cx: &Context) -> Result<HealthProblem> {
    let embedded = embedded_etcd::members(&cx.inventory);
    if !embedded.is_empty() {
        return check_embedded(cx, &embedded).await.map(|_| None);
    }
    let known: Vec<&Node> = cx.inventory.nodes.values().filter(|node| node.etcd).collect();
    if known.is_empty() {
        return Err(Failure::last("no etcd hosts are known"));
    }
    let mut silent = None;
    for node in &known {
        // A member that is just starting does not answer yet. The other members report if one is missing.
        match EtcdClient::on(&Host::named(cx, node)).await {
            Ok(etcd) => {
                let members = etcd.healthy().await?.members.len();
                let hosts = known.len();
                // More members than hosts are no problem: a node that the run has removed can join again.
                return Ok((members < hosts).then(|| format!("etcd has {members} of {hosts} members").into()));
            }
            Err(failure) => silent = silent.or(Some(failure)),
        }
    }
    silent.map_or(Ok(None), Err)
}

/// k3s and RKE2 install no `etcdctl`, so kup reads the state of their members from the nodes.
/// Checks that all members vote, their nodes are Ready, and their API servers reach them. Returns a summary with the names of the nodes.
pub async fn check_embedded(cx: &Context, members: &[&Node]) -> Result<String> {
    for node in api::nodes(&api::client(&cx.ports)?).await? {
        let name = node.metadata.name.as_deref().unwrap_or_default();
        let Some(member) = members.iter().find(|member| member.name == name) else { continue };
        let conditions =
            node.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
        let lacks = |kind: &str| conditions.iter().any(|found| found.type_ == kind && found.status != "True");
        let problem = match (lacks(VOTES), lacks("Ready")) {
            (true, _) => format!("the etcd member on {name} is not a voting member").into(),
            // If the server is down, the other condition stays as it was.
            (false, true) => format!("{name}, which runs an etcd member, is NotReady").into(),
            // Both conditions stay true for a while after a server has stopped.
            (false, false) => match servers::check_one(cx, member).await {
                Some(problem) => problem,
                None => continue,
            },
        };
        let is_down = conditions.iter().any(|found| found.type_ == "Ready" && found.status == "Unknown");
        let problem = Reason::blaming(problem, RootCause { is_down, ..RootCause::node(name) });
        let unit = kubelet_unit(&Host::named(cx, member));
        return Err(failure_of(&problem, Failure::transient)
            .with_hint(format!("see `journalctl -u {unit}` on {name}")));
    }
    let names: Vec<&str> = members.iter().map(|node| node.name.as_str()).collect();
    Ok(format!("etcd on {}", names.join(", ")))
}
