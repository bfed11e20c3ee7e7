//! `etcd move leader`: if the node's member is the leader, makes another healthy member the leader.

use std::cmp::Reverse;
use std::time::Duration;

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::Node;
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};
use runtime::failed_read::{OrLog, retried};

use crate::components::etcd::cluster::{EtcdClient, MemberStatus};
use crate::host::Host;
use crate::verb::{Result, done, needs, pending};

/// How often kup checks whether there is a new leader.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct EtcdMoveLeader;

#[async_trait]
impl Action for EtcdMoveLeader {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let etcd = EtcdClient::of(cx).await?;
        let status = etcd.status().await?;
        if status.leader == 0 {
            return Err(Failure::transient("etcd has no leader"));
        }
        if !status.leads() {
            return Ok(done(format!("{} is not the etcd leader", etcd.host.name)));
        }
        if etcd.statuses().await?.len() < 2 {
            return Ok(done(format!("{} is the only etcd member", etcd.host.name)));
        }
        Ok(needs(format!("{} is the leader", etcd.host.name), ""))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let etcd = EtcdClient::of(cx).await?;
        let cluster = etcd.healthy().await?;
        let own = etcd.status().await?;
        if !own.leads() {
            return Ok(Progress::Done(Value::None));
        }
        let next = match cx.args.get("to") {
            Some(Value::Node(name)) => wanted(cx, name).await?,
            _ => furthest(etcd.statuses().await?, &own)?,
        };
        // etcdctl expects the member ID in hexadecimal, and only the leader accepts this command.
        etcd.change("etcdctl", &["move-leader", &format!("{next:x}")]).await?;
        let name = cluster.members.iter().find(|member| member.id == next).map(|member| member.name.as_str());
        Ok(waiting_for(name.unwrap_or_default()))
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let status = EtcdClient::of(cx).await?.status().await?;
        let name = handle.as_text().unwrap_or_default();
        Ok(match status.leader != 0 && !status.leads() {
            true => Progress::Done(Value::Text(format!("{name} is the leader"))),
            false => waiting_for(name),
        })
    }
}

/// Moves the leadership away from a host that is about to restart, and returns the new leader. Each move can delay writes. So
/// the leader goes to a host whose turn is over, or else to the last one, and moves at most twice in a run over all hosts.
pub(crate) async fn move_leader_away(cx: &Context, host: &Host) -> Result<Option<String>> {
    let members: Vec<&Node> = cx.inventory.nodes.values().filter(|node| node.etcd).collect();
    let Some(own) = members.iter().position(|node| node.name == host.name) else { return Ok(None) };
    // A member that does not answer cannot lead. That of k3s or RKE2 has no etcdctl.
    let Some(etcd) = retried(&cx.ports, || EtcdClient::on(host)).await.or_log() else { return Ok(None) };
    if !retried(&cx.ports, || etcd.status()).await.or_log().is_some_and(|status| status.leads()) {
        return Ok(None);
    }
    for next in members[..own].iter().rev().chain(members[own + 1..].iter().rev()) {
        if let Some(id) = healthy_id(&Host::named(cx, next)).await {
            etcd.change("etcdctl", &["move-leader", &format!("{id:x}")]).await?;
            return Ok(Some(next.name.clone()));
        }
    }
    Ok(None)
}

/// Returns the member ID of a host, if its member is healthy.
async fn healthy_id(host: &Host) -> Option<u64> {
    let etcd = EtcdClient::on(host).await.or_log()?;
    let is_healthy = etcd.own_health().await.or_log()?.error().is_none();
    Some(etcd.status().await.or_log().filter(|_| is_healthy)?.id())
}

fn waiting_for(name: &str) -> Progress {
    pending(
        &Value::Text(name.to_string()),
        format!("waiting for {name} to become the etcd leader"),
        POLL_INTERVAL,
    )
}

/// Returns the member ID of the host in the argument `to`.
async fn wanted(cx: &Context, name: &str) -> Result<u64> {
    let node =
        cx.inventory.nodes.get(name).ok_or_else(|| Failure::last(format!("there is no node `{name}`")))?;
    Ok(EtcdClient::on(&Host::named(cx, node)).await?.status().await?.id())
}

/// Returns the member that has applied the most log entries, because it has the least to catch up on.
fn furthest(all: Vec<MemberStatus>, own: &MemberStatus) -> Result<u64> {
    let others = all.into_iter().filter(|status| status.id() != own.id());
    let next = others.max_by_key(|status| (status.raft_applied_index, Reverse(status.id())));
    next.map(|status| status.id()).ok_or_else(|| Failure::last("no other etcd member can become the leader"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::{Fixture, perform};

    const CTL: &str = "crictl exec abc123 etcdctl --endpoints=https://127.0.0.1:2379 --cacert=/etc/kubernetes/pki/etcd/ca.crt --cert=/etc/kubernetes/pki/etcd/server.crt --key=/etc/kubernetes/pki/etcd/server.key";

    fn status(id: u64, leader: u64, applied: u64) -> String {
        format!(
            r#"{{"Endpoint":"x","Status":{{"header":{{"member_id":{id},"revision":9}},"version":"3.5.24","leader":{leader},"raftAppliedIndex":{applied}}}}}"#
        )
    }

    fn three(leader: u64) -> Fixture {
        let all =
            format!("[{},{},{}]", status(16, leader, 90), status(255, leader, 80), status(4095, leader, 89));
        Fixture::default()
            .says("crictl ps --name ^etcd$ --label io.kubernetes.pod.namespace=kube-system -q", "abc123\n")
            .says(&format!("{CTL} endpoint status -w json"), &format!("[{}]", status(16, leader, 90)))
            .says(&format!("{CTL} alarm list -w json"), "{}")
            .says(
                &format!("{CTL} member list -w json"),
                r#"{"members":[{"ID":16,"name":"n1"},{"ID":255,"name":"n2"},{"ID":4095,"name":"n3"}]}"#,
            )
            .says(&format!("{CTL} endpoint health --cluster -w json"), r#"[{"endpoint":"x","health":true}]"#)
            .says(&format!("{CTL} endpoint status --cluster -w json"), &all)
    }

    #[tokio::test]
    async fn selects_the_member_with_the_newest_data() {
        let moved = format!("{CTL} move-leader fff");
        // It is the leader during the check and the start, and afterwards another member is.
        let own = |leader: u64| format!("[{}]", status(16, leader, 90));
        let line = format!("{CTL} endpoint status -w json");
        let fixture = Fixture::default().says(&line, &own(16)).says(&line, &own(16)).says(&line, &own(16));
        let fixture = fixture.says(&line, &own(4095)).says(&moved, "Leadership transferred\n");
        let rest = three(16);
        let fixture = fixture.beside(rest);
        let said = perform(&EtcdMoveLeader, &fixture.step(&[])).await.unwrap();
        assert_eq!(said.as_text(), Some("n3 is the leader"));
        assert!(fixture.sent().contains(&moved));
    }

    #[tokio::test]
    async fn does_nothing_if_the_member_does_not_lead() {
        let fixture = three(255);
        let said = perform(&EtcdMoveLeader, &fixture.step(&[])).await.unwrap();
        assert_eq!(said.as_text(), Some("n1 is not the etcd leader"));
    }
}
