//! `etcd remove member`: removes the member of a node from the etcd cluster, before the node is removed or after it was lost.
//! A member that is only stopped still counts for the quorum. https://etcd.io/docs/v3.6/op-guide/runtime-configuration/

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};

use crate::args;
use crate::components::etcd::cluster::{EtcdClient, ListedMember};
use crate::host::Host;
use crate::verb::{Result, done, needs};

pub(crate) struct EtcdRemoveMember;

#[async_trait]
impl Action for EtcdRemoveMember {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let node = args::node_of(cx)?;
        let etcd = EtcdClient::on(&other(cx, node)?).await?;
        let Some((_, left)) = leaving(&etcd, node).await? else {
            return Ok(done(format!("etcd has no member {node}")));
        };
        Ok(needs(format!("{} members", left + 1), format!("{left} members")))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let node = args::node_of(cx)?;
        let etcd = EtcdClient::on(&other(cx, node)?).await?;
        if let Some((id, _)) = leaving(&etcd, node).await? {
            // etcdctl expects the member ID in hexadecimal.
            etcd.change("etcdctl", &["member", "remove", &format!("{id:x}")]).await?;
        }
        Ok(Progress::Done(Value::Text(format!("{node} is no longer an etcd member"))))
    }
}

/// Returns the ID of a node's member and the number of remaining members, or `None` if the node has
/// no member. Fails if the remaining members would have no quorum.
async fn leaving(etcd: &EtcdClient, node: &str) -> Result<Option<(u64, usize)>> {
    let members = etcd.members().await?;
    let Some(member) = members.iter().find(|member| member.name == node) else { return Ok(None) };
    let left: Vec<&ListedMember> = members.iter().filter(|other| other.id != member.id).collect();
    if left.len() < 2 {
        let text = format!("etcd has {} members, but two must remain after {node} is removed", members.len());
        let hint = "join another control plane node first; if quorum is lost, use std/etcd-restore";
        return Err(Failure::last(text).with_hint(hint).for_certain());
    }
    // A learner has no vote, and a member that was never started has no client URL.
    let voters = left.iter().filter(|other| !other.is_learner).count();
    let healthy = etcd.healthy_endpoints().await?;
    let answer =
        left.iter().filter(|other| !other.is_learner && other.urls.iter().any(|u| healthy.contains(u)));
    let answer = answer.count();
    let quorum = voters / 2 + 1;
    if answer < quorum {
        return Err(Failure::transient(format!(
            "removing {node} would break etcd quorum: {answer} of {voters} other members are healthy, but {quorum} are needed"
        ))
        .with_hint("fix the other members first, or join another control plane node; if quorum is lost, use std/etcd-restore"));
    }
    Ok(Some((member.id, left.len())))
}

/// Returns the host of another member.
fn other(cx: &Context, node: &str) -> Result<Host> {
    let others = cx.inventory.nodes.values().filter(|other| other.etcd && other.name != node);
    // Prefer a node that was Ready when the plan was made.
    let found = others.max_by_key(|other| other.ready || other.outside_cluster);
    found.map(|other| Host::named(cx, other)).ok_or_else(|| {
        Failure::last(format!("{node} is the only etcd member"))
            .with_hint("the last member cannot be removed: join two more control plane nodes first")
            .for_certain()
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::testing::fixture::{Fixture, perform};

    const CTL: &str = "crictl exec abc123 etcdctl --endpoints=https://127.0.0.1:2379 --cacert=/etc/kubernetes/pki/etcd/ca.crt --cert=/etc/kubernetes/pki/etcd/server.crt --key=/etc/kubernetes/pki/etcd/server.key";

    /// Returns an etcd with the members `n1` to `nN`. Those in `sick` do not answer, and `n1` is to be removed.
    fn etcd(members: usize, sick: &[usize]) -> (Fixture, Context) {
        let all = |one: &dyn Fn(usize) -> String| (1..=members).map(one).collect::<Vec<_>>().join(",");
        let rows =
            all(&|i| format!(r#"{{"ID":{},"name":"n{i}","clientURLs":["https://10.0.0.{i}:2379"]}}"#, 9 + i));
        let ends =
            all(&|i| format!(r#"{{"endpoint":"https://10.0.0.{i}:2379","health":{}}}"#, !sick.contains(&i)));
        let code = i32::from(!sick.is_empty());
        let fixture = Fixture::default()
            .says("crictl ps --name ^etcd$ --label io.kubernetes.pod.namespace=kube-system -q", "abc123\n")
            .says(&format!("{CTL} member list -w json"), &format!(r#"{{"members":[{rows}]}}"#))
            .ends(&format!("{CTL} endpoint health --cluster -w json"), code, &format!("[{ends}]"), "")
            .says(&format!("{CTL} member remove a"), "Member a removed\n");
        let mut cx = fixture.step(&[("node", Value::Node("n1".into()))]);
        let mut inventory = (*cx.inventory).clone();
        for i in 1..=members {
            let name = format!("n{i}");
            let node = engine::inventory::Node {
                ssh: name.clone(),
                name: name.clone(),
                etcd: true,
                ready: true,
                ..Default::default()
            };
            inventory.nodes.insert(name, node);
        }
        cx.inventory = std::sync::Arc::new(inventory);
        (fixture, cx)
    }

    #[tokio::test]
    async fn removes_a_member_if_the_others_have_a_quorum() {
        for (members, sick) in [(3, &[][..]), (3, &[1]), (5, &[1, 4]), (4, &[])] {
            let (fixture, cx) = etcd(members, sick);
            perform(&EtcdRemoveMember, &cx).await.unwrap();
            assert!(fixture.sent().contains("member remove a"), "{members} {sick:?}");
        }
        let (fixture, mut cx) = etcd(3, &[]);
        Arc::make_mut(&mut cx.args).insert("node".to_string(), Value::Node("n9".into()));
        let Ok(Check::Done(why)) = EtcdRemoveMember.check(&cx).await else { panic!() };
        assert_eq!(why, "etcd has no member n9");
        assert!(!fixture.sent().contains("member remove"));
    }

    #[tokio::test]
    async fn keeps_a_member_that_the_others_need() {
        for (members, sick, why) in [
            (2, &[][..], "etcd has 2 members, but two must remain after n1 is removed"),
            (3, &[2], "1 of 2 other members are healthy, but 2 are needed"),
            (5, &[2, 3], "2 of 4 other members are healthy, but 3 are needed"),
        ] {
            let (fixture, cx) = etcd(members, sick);
            for failure in [
                EtcdRemoveMember.check(&cx).await.unwrap_err(),
                EtcdRemoveMember.start(&cx, &Value::None).await.unwrap_err(),
            ] {
                assert!(failure.message.contains(why), "{members} {sick:?}: {failure:?}");
                // Members that do not answer can recover before the step.
                assert_eq!(failure.certain, sick.is_empty(), "{members} {sick:?}: {failure:?}");
            }
            assert!(!fixture.sent().contains("member remove"), "{members} {sick:?}");
        }
    }
}
