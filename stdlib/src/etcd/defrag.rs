//! `etcd defrag`: returns the free space of a member's database to the disk. The member answers no requests during this
//! time, which takes minutes for a large database. kup therefore does not defragment the leader if there are other members.

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};

use crate::components::etcd::cluster::EtcdClient;
use crate::verb::{Result, done, needs};

/// The timeout for one member. The default of etcdctl is five seconds.
const TIMEOUT: &str = "--command-timeout=14m";

/// The maximum lag of a member in log entries. If a member lags by thousands of entries, the leader sends it
/// a snapshot, which must not happen during a defragmentation: <https://github.com/etcd-io/etcd/pull/20650>.
const MOST_LAG: u64 = 1000;

pub(crate) struct EtcdDefrag;

#[async_trait]
impl Action for EtcdDefrag {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let Some(&Value::Share(waste)) = cx.args.get("waste") else {
            return Err(Failure::last("the argument `waste` is not a percentage"));
        };
        let status = EtcdClient::of(cx).await?.status().await?;
        let size = Value::Size(status.db_size);
        let free = Value::Share(status.free());
        Ok(match status.free() < waste {
            true => done(format!("{free} of {size} is free")),
            false => needs(size.to_string(), Value::Size(status.db_size_in_use).to_string()),
        })
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let etcd = EtcdClient::of(cx).await?;
        let cluster = etcd.healthy().await?;
        if cluster.lag > MOST_LAG {
            return Err(Failure::transient(format!("an etcd member is still {} entries behind", cluster.lag)).with_hint(
                "wait until it catches up: before 3.5.23 and 3.6.5, a member may lose data if it receives a snapshot during defragmentation",
            ));
        }
        if cluster.members.len() > 1 && etcd.status().await?.leads() {
            let hint = "run `etcd move leader` first: the whole etcd cluster stalls while its leader is being defragmented";
            return Err(Failure::last(format!("{} is the etcd leader", etcd.host.name)).with_hint(hint));
        }
        etcd.change("etcdctl", &[TIMEOUT, "defrag"]).await?;
        let status = etcd.status().await?;
        Ok(Progress::Done(Value::Size(status.db_size)))
    }
}

#[cfg(test)]
mod tests {
    use engine::problem::FailureClass;

    use super::*;
    use crate::testing::fixture::{Fixture, perform};

    const CTL: &str = "crictl exec abc123 etcdctl --endpoints=https://127.0.0.1:2379 --cacert=/etc/kubernetes/pki/etcd/ca.crt --cert=/etc/kubernetes/pki/etcd/server.crt --key=/etc/kubernetes/pki/etcd/server.key";

    fn status(leader: u64, size: u64) -> String {
        format!(
            r#"[{{"Endpoint":"x","Status":{{"header":{{"member_id":1,"revision":9}},"version":"3.5.24","leader":{leader},"dbSize":{size},"dbSizeInUse":4096}}}}]"#
        )
    }

    fn member(leader: u64, size: u64) -> Fixture {
        Fixture::default()
            .says("crictl ps --name ^etcd$ --label io.kubernetes.pod.namespace=kube-system -q", "abc123\n")
            .says(&format!("{CTL} endpoint status -w json"), &status(leader, size))
            .says(&format!("{CTL} alarm list -w json"), "{}")
            .says(
                &format!("{CTL} member list -w json"),
                r#"{"members":[{"ID":1,"name":"n1"},{"ID":2,"name":"n2"}]}"#,
            )
            .says(&format!("{CTL} endpoint health --cluster -w json"), r#"[{"endpoint":"x","health":true}]"#)
            .says(&format!("{CTL} endpoint status --cluster -w json"), &status(leader, size))
            .says(&format!("{CTL} --command-timeout=14m defrag"), "Finished defragmenting etcd member[x]\n")
    }

    fn waste() -> (&'static str, Value) {
        ("waste", Value::Share(2000))
    }

    #[tokio::test]
    async fn defragments_a_follower_with_enough_free_space() {
        let fixture = member(2, 8192);
        perform(&EtcdDefrag, &fixture.step(&[waste()])).await.unwrap();
        assert!(fixture.sent().contains(&format!("{CTL} --command-timeout=14m defrag\n")));
        let fixture = member(2, 5000);
        let said = perform(&EtcdDefrag, &fixture.step(&[waste()])).await.unwrap();
        assert_eq!(said.as_text(), Some("18.08% of 5000B is free"));
        assert!(!fixture.sent().contains("defrag"));
    }

    #[tokio::test]
    async fn waits_while_a_member_lags() {
        let at = |index: u64| {
            format!(
                r#"{{"Endpoint":"x","Status":{{"header":{{}},"version":"3.5.24","raftAppliedIndex":{index}}}}}"#
            )
        };
        let lags = Fixture::default().says(
            &format!("{CTL} endpoint status --cluster -w json"),
            &format!("[{},{}]", at(90_000), at(70_000)),
        );
        let fixture = lags.beside(member(2, 8192));
        let failure = perform(&EtcdDefrag, &fixture.step(&[waste()])).await.unwrap_err();
        assert_eq!(
            (failure.class, failure.message.as_str()),
            (FailureClass::Transient, "an etcd member is still 20000 entries behind")
        );
        assert!(!fixture.sent().contains("defrag\n"));
    }

    #[tokio::test]
    async fn refuses_the_leader_of_several_members() {
        let fixture = member(1, 8192);
        let failure = perform(&EtcdDefrag, &fixture.step(&[waste()])).await.unwrap_err();
        assert_eq!((failure.class, failure.message.as_str()), (FailureClass::Final, "n1 is the etcd leader"));
        assert!(!fixture.sent().contains("defrag\n"));
    }
}
