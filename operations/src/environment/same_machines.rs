//! Checks that a saved run still reaches the cluster and the machines on which it began.

use engine::inventory::Node;
use runtime::failed_read::{OrLog, retried};
use runtime::port::Ports;
use runtime::real::{self, SshOptions};
use stdlib::inventory::{self, ChangedNode};

use crate::environment::{Environment, unusable};
use crate::record::cluster_identity;
use crate::record::run_record::RunRecord;
use crate::{Context, Error, Notice, Result};

/// Fails if the current kubeconfig selects another cluster than the one of a run that does not continue.
pub fn check_cluster(cx: &Context, saved: &RunRecord) -> Result<()> {
    if saved.is_simulated() || saved.stored.inventory.cluster.is_empty() {
        return Ok(());
    }
    Environment::of(saved)?.block_on(async {
        let cluster = real::connect(&cx.global.connection()).await.map_err(unusable)?;
        must_be_same_cluster(cx, &real::ports(Some(cluster), SshOptions::default()), saved).await
    })
}

/// Fails if the current kubeconfig selects another cluster than the one of the run, because the current
/// context may have changed. If the API server is down, the cluster may be unknown. This is allowed,
/// because the run may be what brings the API server back.
pub(super) async fn must_be_same_cluster(cx: &Context, ports: &Ports, saved: &RunRecord) -> Result<()> {
    let own = &saved.stored.inventory.cluster;
    let mut reached = inventory::cluster_id(ports).await;
    if reached.is_none() && !own.is_empty() {
        reached = cluster_identity::from_runs(cx);
    }
    if reached.is_none_or(|reached| reached == *own) || cluster_identity::is_restored_by(cx, saved) {
        Ok(())
    } else {
        Err(saved.on_other_cluster())
    }
}

/// Gives each node the address that the API has now, if `--ssh` has taken its old one from there. The ID of its machine must
/// still be the same.
pub(super) async fn follow_addresses(cx: &Context, ports: &Ports, saved: &mut RunRecord) {
    let has_destination = saved.run_options().is_some_and(|args| args.ssh.is_some());
    let Some(kube) = ports.kube.as_ref().filter(|_| has_destination && !saved.has_restored()) else { return };
    let Some(now) = retried(ports, || inventory::cluster(kube)).await.or_log() else { return };

    for node in saved.stored.inventory.nodes.values_mut() {
        if let Some(address) = now.nodes.get(&node.name).and_then(|live| move_node(node, live)) {
            cx.report(Notice::NewAddress { node: &node.name, address });
        }
    }
}

/// Replaces the old address in the destination of a node. Returns the new one, if it has changed.
fn move_node<'l>(node: &mut Node, live: &'l Node) -> Option<&'l str> {
    for (old, new) in [(&mut node.internal_ip, &live.internal_ip), (&mut node.external_ip, &live.external_ip)]
    {
        if let (Some(old), Some(new)) = (old, new)
            && old != new
            && node.ssh.contains(old.as_str())
        {
            node.ssh = node.ssh.replacen(old.as_str(), new, 1);
            old.clone_from(new);
            return Some(new);
        }
    }
    None
}

/// Fails if the machines are not those of the run. A node may have been replaced by another one with the same
/// name, or ssh may lead elsewhere than before.
pub(super) async fn must_be_same_machines(ports: &Ports, saved: &RunRecord, undoes: bool) -> Result<()> {
    let run = saved.id();
    let stored = &saved.stored;
    let scheduler = saved.scheduler();
    let ports = &Ports { kube: ports.kube.clone().filter(|_| !saved.has_restored()), ..ports.clone() };
    let mut changed =
        inventory::changed_nodes(ports, &stored.inventory, &|fact| stored.plan.ensures(fact)).await;
    // Excluded nodes are not changed any more, but a rollback undoes what was done there before.
    changed.retain(|changed| undoes || !scheduler.state().excluded_nodes.contains(&changed.node));
    if changed.is_empty() {
        return Ok(());
    }
    let line = |ChangedNode { node, ssh, is_replaced }: &ChangedNode| match is_replaced {
        true => format!("{node} has been replaced by a different machine since run {run} started"),
        false => format!("ssh {ssh} does not reach the machine that was node {node} in run {run}"),
    };
    let mut error = Error::environment(changed.iter().map(line).collect::<Vec<_>>().join("\n"));
    if changed.iter().any(|changed| !changed.is_replaced) {
        error = error.hint("use `--ssh-config FILE` to reach the right machine");
    }
    let is_worker = |changed: &ChangedNode| {
        stored.inventory.nodes.get(&changed.node).is_some_and(|node| node.role() == "worker")
    };
    let names: Vec<&str> = changed.iter().map(|changed| changed.node.as_str()).collect();
    if undoes || !changed.iter().all(is_worker) || scheduler.changes_only(&names) {
        error = error.hint("if a machine was replaced, start a new run, which checks every step again");
        let abort = saved.options.complete(&format!("kup abort {run} --why 'a new machine'"));
        return Err(error.hint(if undoes {
            String::new()
        } else {
            format!("abort this run first: `{abort}`")
        }));
    }
    let without: String = names.iter().map(|node| format!(" --without {node}")).collect();
    let resume = saved.options.complete(&format!("kup resume {run}{without}"));
    let advice = "if a machine was replaced, exclude it here and upgrade it in a new run";
    Err(error.hint(format!("{advice}: {resume}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_destination_with_the_old_address_gets_the_new_one() {
        let live = Node { internal_ip: Some("10.0.0.9".into()), ..Node::default() };
        for (ssh, expected) in [("ops@10.0.0.5", "ops@10.0.0.9"), ("ops@w1", "ops@w1")] {
            let mut node = Node { ssh: ssh.into(), internal_ip: Some("10.0.0.5".into()), ..Node::default() };
            assert_eq!(move_node(&mut node, &live).is_some(), ssh != expected);
            assert_eq!(node.ssh, expected);
        }
    }
}
