//! `check etcd`: checks that kup knows the host of every etcd member, that etcd is healthy, and that its release can be upgraded
//! without losing data. Without this check, a missing member or an unknown etcd would only be noticed during the upgrade.

use engine::inventory::Node;
use engine::problem::{Failure, FailureClass, Finding, Note};
use runtime::action::Context;
use runtime::failed_read::OrLog;

use crate::checks::{Findings, nameless};
use crate::components::configuration::CLUSTER;
use crate::components::etcd::cluster::{EtcdClient, ListedMember};
use crate::etcd::releases::{self, EtcdUpgrade};
use crate::etcd::snapshot_tool::{self, SnapshotTool};
use crate::finding::{ETCD_BROKEN, ETCD_MEMBERS, ETCD_UNKNOWN};
use crate::health::{etcd, lost_node};
use crate::host::Host;
use crate::host::rancher::embedded_etcd;
use crate::kubeadm::etcd_servers;
use crate::verb::{Result, count};
use crate::{api, args};

/// Implements `check etcd`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let embedded = embedded_etcd::members(&cx.inventory);
    if let Some(first) = embedded.first() {
        if args::is(cx, "embedded", "refuse") {
            embedded_etcd::refuse(&Host::named(cx, first))?;
        }
        return etcd::check_embedded(cx, &embedded).await.map(Into::into);
    }

    let known: Vec<&Node> = cx.inventory.nodes.values().filter(|node| node.etcd).collect();
    let Some(first) = known.first() else {
        return without_hosts(cx);
    };
    let host = Host::named(cx, known.iter().find(|node| node.ready).unwrap_or(first));
    let etcd = EtcdClient::on(&host).await?;
    let status = match etcd.healthy().await {
        Ok(status) => status,
        Err(failure) => return Err(unhealthy(cx, &etcd, failure).await),
    };

    let mut findings = Findings::default();
    let members = status.members.len();
    if members != known.len() {
        findings.refuse(members_differ(&status.members, &known));
    }
    let place = if first.outside_cluster { ", external" } else { "" };

    // kubeadm does not upgrade an etcd that it did not set up.
    let is_of_kubeadm = known.iter().any(|node| node.stacked() && node.apiserver.is_some());
    let to = args::version(cx, "to").ok().filter(|_| is_of_kubeadm);
    if is_of_kubeadm && members > 1 {
        etcd_servers::judge(cx, &status.members, to.is_some(), &mut findings).await?;
    }

    let lacking = if is_of_kubeadm { without_snapshot_tool(cx, &etcd, &known).await? } else { Vec::new() };
    if !lacking.is_empty() {
        let text = format!(
            "etcdutl is neither in the etcd image nor on {}, so kup cannot verify or restore a snapshot",
            lacking.join(", ")
        );
        findings.warn(nameless(text).with_hint("install etcdutl on each control plane node"));
    }

    let pinned = if to.is_some() { pinned_tag(cx).await? } else { None };
    let last = args::version(cx, "last").ok();
    let patched = args::versions(cx, "patched");
    let patches = if is_of_kubeadm { Some(patched.as_slice()) } else { None };
    let upgrade = EtcdUpgrade {
        to: to.as_ref(),
        pinned: pinned.as_deref(),
        last: last.as_ref(),
        stops: &cx.inventory.stops,
        patches,
    };
    releases::judge(&mut findings, &status.version, members, upgrade);

    let summary = format!("{} healthy ({}{place})", count(members, "etcd member"), status.version);
    findings.conclude(summary, if is_of_kubeadm { releases::HINT } else { releases::OTHER_TOOL })
}

/// Completes the failure for an unhealthy etcd.
async fn unhealthy(cx: &Context, etcd: &EtcdClient, mut failure: Failure) -> Failure {
    let lost = lost_node::etcd_members(&cx.ports, &cx.inventory, etcd).await.or_log().unwrap_or_default();
    if !lost.is_empty() {
        failure.hint = Vec::from_iter(lost.into_iter().map(|(_, advice)| advice)).join("; ").into();
    }

    match failure.class {
        FailureClass::Final => {
            Failure { findings: vec![ETCD_BROKEN.here(failure.message.clone())], ..failure }
        }
        // A member that does not answer may be restarting.
        FailureClass::Transient | FailureClass::Unknown => failure,
    }
}

/// Returns the result for a cluster in which kup knows no host of etcd.
fn without_hosts(cx: &Context) -> Result<Note> {
    if args::is(cx, "unknown", "allow") {
        return Ok("no etcd hosts are known, so no snapshot is taken".into());
    }
    let hint = "list them with the role `etcd` in a hosts file (`--hosts FILE`), or take a snapshot yourself and add `--set unsaved=allow`";
    Err(Failure::of(vec![ETCD_UNKNOWN.here("the cluster's etcd hosts are unknown")]).with_hint(hint))
}

/// Returns the finding for an etcd that has more or fewer members than kup knows hosts.
fn members_differ(listed: &[ListedMember], known: &[&Node]) -> Finding {
    let members = listed.len();
    let names: Vec<&str> = listed.iter().map(|member| member.name.as_str()).collect();
    let hosts: Vec<&str> = known.iter().map(|node| node.name.as_str()).collect();
    let hosts = format!("{} of their hosts ({})", hosts.len(), hosts.join(", "));
    let text = format!("etcd has {members} members ({}), but kup knows {hosts}", names.join(", "));
    let hint =
        "list every etcd host with the role `etcd` in the hosts file, or remove the member that has no host";
    ETCD_MEMBERS.here(text).with_hint(hint)
}

/// Returns the tag of the etcd image, if the ClusterConfiguration sets one.
async fn pinned_tag(cx: &Context) -> Result<Option<String>> {
    let kept = CLUSTER.find(&api::client(&cx.ports)?).await?;
    let tag = kept.as_ref().and_then(|kept| kept.value.pointer("/etcd/local/imageTag")?.as_str());
    Ok(tag.filter(|tag| !tag.is_empty()).map(str::to_string))
}

/// Returns the hosts that need their own etcdutl, and have none. A restore runs it on each of them.
async fn without_snapshot_tool(cx: &Context, etcd: &EtcdClient, members: &[&Node]) -> Result<Vec<String>> {
    let mut lacking = Vec::new();
    if !matches!(SnapshotTool::find(etcd).await?, Some(SnapshotTool::OfMember(_))) {
        for node in members {
            if !snapshot_tool::is_on(&Host::named(cx, node)).await? {
                lacking.push(node.name.clone());
            }
        }
    }
    Ok(lacking)
}

#[cfg(test)]
mod tests {
    use dsl::value::Value;
    use engine::inventory::Inventory;
    use serde_json::json;

    use super::*;
    use crate::testing::fixture::Fixture;
    use crate::testing::{Cluster, context, servers, with};

    const CTL: &str = "etcdctl --endpoints=http://e1:2379";

    fn external(version: &str, members: &str) -> Fixture {
        let status =
            r#"[{"Endpoint":"http://e1:2379","Status":{"header":{"revision":9},"version":"VERSION"}}]"#;
        let status = &status.replace("VERSION", version);
        Fixture::default()
            .on("e1")
            .says("systemctl show etcd.service -p MainPID", "MainPID=7\n")
            .file("/proc/7/cmdline", "etcd\0--advertise-client-urls=http://e1:2379\0")
            .says(&format!("{CTL} alarm list -w json"), "{}")
            .says(&format!("{CTL} member list -w json"), members)
            .says(&format!("{CTL} endpoint health --cluster -w json"), r#"[{"endpoint":"x","health":true}]"#)
            .says(&format!("{CTL} endpoint status --cluster -w json"), status)
    }

    async fn judge(fixture: &Fixture, hosts: &[&str], args: &[(&str, Value)]) -> String {
        let node = |name: &&str| {
            let node = Node {
                name: (*name).into(),
                ssh: (*name).into(),
                etcd: true,
                outside_cluster: true,
                ..Node::default()
            };
            (node.name.clone(), node)
        };
        let inventory = Inventory { nodes: hosts.iter().map(node).collect(), ..Inventory::default() };
        let cx = with(fixture.ports(None), inventory, "", args);
        match check(&cx).await.map(|note| note.to_string()) {
            Ok(text) => text,
            Err(failure) => format!("no: {}", failure.message),
        }
    }

    #[tokio::test]
    async fn reports_members_on_unknown_hosts() {
        let two = external("3.5.24", r#"{"members":[{"ID":1,"name":"e1"},{"ID":2,"name":"e2"}]}"#);
        assert_eq!(judge(&two, &["e1", "e2"], &[]).await, "2 etcd members healthy (3.5.24, external)");
        assert_eq!(
            judge(&two, &["e1"], &[]).await,
            "no: etcd has 2 members (e1, e2), but kup knows 1 of their hosts (e1)"
        );
        assert_eq!(judge(&two, &[], &[]).await, "no: the cluster's etcd hosts are unknown");
        let allow = [("unknown", Value::Word("allow".into()))];
        assert_eq!(judge(&two, &[], &allow).await, "no etcd hosts are known, so no snapshot is taken");
    }

    #[tokio::test]
    async fn an_old_external_etcd_is_not_upgraded_by_kubeadm() {
        let old = external("3.5.21", r#"{"members":[{"ID":1,"name":"e1"}]}"#);
        let text = judge(&old, &["e1"], &[]).await;
        assert!(text.contains("Fix: first install a newer etcd patch release with the tool"), "{text}");
        assert!(!text.contains("kubeadm"), "{text}");
    }

    #[tokio::test]
    async fn every_member_of_an_embedded_etcd_must_vote() {
        for (version, unit) in [("v1.33.4+k3s1", "k3s"), ("v1.33.4+rke2r1", "rke2-server")] {
            let cluster = Cluster::new();
            let join = |name: &str, votes: &str| {
                cluster.node(name, version, true);
                let path = format!("/api/v1/nodes/{name}");
                let mut node = cluster.get(&path);
                node["status"]["conditions"] = json!([{ "type": "EtcdIsVoter", "status": votes }]);
                cluster.put(&path, node);
            };
            join("n1", "True");
            join("n2", "True");
            cluster.node("n3", version, false);
            let mut cx = context(&cluster, "", &[]).await;
            cx.ports = servers::rancher(unit, &["n1"]).ports(Some(&cluster));
            let stopped = "kube-apiserver on n2 is not ready <- cannot reach n2: connection refused";
            assert_eq!(check(&cx).await.unwrap_err().message, stopped);
            cx.ports = servers::rancher(unit, &["n1", "n2"]).ports(Some(&cluster));
            assert_eq!(check(&cx).await.unwrap(), "etcd on n1, n2");
            join("n2", "False");
            let failure = check(&cx).await.unwrap_err();
            assert_eq!(failure.message, "the etcd member on n2 is not a voting member");
            assert_eq!(*failure.hint, format!("see `journalctl -u {unit}` on n2"));
            let mut stopped = cluster.get("/api/v1/nodes/n2");
            stopped["status"]["conditions"] = json!([
                { "type": "EtcdIsVoter", "status": "True" },
                { "type": "Ready", "status": "Unknown" },
            ]);
            cluster.put("/api/v1/nodes/n2", stopped);
            let failure = check(&cx).await.unwrap_err();
            assert_eq!(failure.message, "n2, which runs an etcd member, is NotReady");
        }
    }
}
