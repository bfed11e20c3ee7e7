//! Finds out what can really take over from a control plane node. The inventory only says what exists, so kup asks the hosts.
//! A caller holds the lock of [`crate::workloads::decide_alone`] until it has recorded its decision on its node.

use engine::inventory::Node;
use runtime::action::Context;
use runtime::failed_read::{OrLog, retried};

use super::{MARK, graceful_stop};
use crate::components::etcd::cluster::EtcdClient;
use crate::health::servers;
use crate::host::{Host, together};
use crate::verb::Result;

/// Returns whether a host is a control plane node, and the cluster has another one.
pub(super) fn has_other_server(cx: &Context, host: &Host) -> bool {
    host.is_control_plane() && other_servers(cx, host).next().is_some()
}

fn other_servers<'c>(cx: &'c Context, host: &'c Host) -> impl Iterator<Item = &'c Node> {
    cx.inventory.nodes.values().filter(|node| node.control_plane && node.name != host.name)
}

/// Returns the other control plane nodes whose API server and member of etcd work now.
pub(super) async fn working(cx: &Context, host: &Host) -> Vec<Host> {
    let nodes: Vec<&Node> = other_servers(cx, host).collect();
    let mut asks = Vec::new();
    for node in &nodes {
        asks.push(servers::check_one(cx, node));
    }

    let mut hosts = Vec::new();
    for (node, problem) in nodes.iter().zip(together(asks).await) {
        if problem.is_none() {
            hosts.push(Host::named(cx, node));
        }
    }
    hosts
}

/// Returns those of them that are not about to stop themselves, because another lane or an earlier run works on them.
pub(crate) async fn in_service(cx: &Context, host: &Host) -> Vec<Host> {
    let mut hosts = Vec::new();
    for other in working(cx, host).await {
        if retried(&cx.ports, || has_mark(&other)).await.or_log() == Some(false) {
            hosts.push(other);
        }
    }
    hosts
}

async fn has_mark(host: &Host) -> Result<bool> {
    Ok(host.read(MARK).await?.is_some() || host.read(graceful_stop::MARK).await?.is_some())
}

/// Returns whether etcd keeps its quorum if the static pods of a host stop. Only the members on the hosts in `others` count.
pub(super) async fn keep_quorum(host: &Host, others: &[Host]) -> Result<bool> {
    if !host.node.as_ref().is_some_and(|node| node.stacked()) {
        return Ok(true);
    }

    let members = EtcdClient::on(host).await?.members().await?;
    let voters = members.iter().filter(|member| !member.is_learner).count();
    let left = others.iter().filter(|other| other.node.as_ref().is_some_and(|node| node.etcd)).count();
    Ok(left > voters / 2)
}
