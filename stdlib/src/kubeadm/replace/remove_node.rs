//! `reset node` and `delete node`: remove a node, first from its host, then from the cluster.

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::{Failure, Finding};
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, DeleteParams};
use runtime::action::{Action, Check, Context, Progress};
use runtime::port::Command;

use crate::finding::DATA_LOSS;
use crate::host::{Host, background, failure};
use crate::kubeadm::replace::join_node::KUBELET;
use crate::scheduling::local_volumes;
use crate::verb::{Result, done, needs};
use crate::{api, args};

const WHAT: &str = "`kubeadm reset`";

/// Implements `reset node`.
pub(crate) struct ResetNode;

/// Implements `delete node`.
pub(crate) struct DeleteNode;

#[async_trait]
impl Action for ResetNode {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        if host.read(KUBELET).await?.is_none() {
            return Ok(done(format!("{} is not part of a cluster", host.name)));
        }
        is_not_the_last(cx, &host.name)?;
        Ok(needs("in the cluster", "reset"))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        keeps_local_volumes(cx, &host.name).await?;
        let command = Command::change(["kubeadm", "reset", "--force"]);
        background::start(cx, &host, &command, WHAT).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let ended =
            async |_, output| failure::expect_work(WHAT, &output).map(|()| Progress::Done(Value::None));
        background::follow(cx, handle, WHAT, ended).await
    }

    async fn clean(&self, cx: &Context) {
        background::clean(cx).await;
    }
}

#[async_trait]
impl Action for DeleteNode {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let name = args::node_of(cx)?;
        if api::find_node(&api::client(&cx.ports)?, name).await?.is_none() {
            return Ok(done(format!("the cluster has no node {name}")));
        }
        is_not_the_last(cx, name)?;
        Ok(needs("", "deleted"))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let name = args::node_of(cx)?;
        let nodes = Api::<Node>::all(api::client(&cx.ports)?);
        api::find(&format!("delete node {name}"), nodes.delete(name, &DeleteParams::default())).await?;
        Ok(Progress::Done(Value::None))
    }
}

/// Repeats the plan's check, because a volume can be bound while the run waits.
async fn keeps_local_volumes(cx: &Context, name: &str) -> Result<()> {
    let is_accepted = |finding: &Finding| cx.accepted.contains(&finding.name());
    let Some(kube) = cx.ports.kube.as_ref().filter(|_| !is_accepted(&DATA_LOSS.at(name, ""))) else {
        return Ok(());
    };
    let lost = local_volumes::lost_with(kube, &[name].into()).await?;
    let lost: Vec<Finding> =
        lost.into_iter().map(|(_, finding)| finding).filter(|one| !is_accepted(one)).collect();
    if lost.is_empty() { Ok(()) } else { Err(Failure::of(lost)) }
}

/// Checks that a node is not the only control plane node. The cluster would be lost without it, even with an external etcd.
fn is_not_the_last(cx: &Context, name: &str) -> Result<()> {
    let nodes = &cx.inventory.nodes;
    let is_plane = nodes.get(name).is_some_and(|node| node.control_plane);
    if is_plane && !nodes.values().any(|other| other.control_plane && other.name != name) {
        let text = format!("{name} is the only control plane node, and the cluster would be lost without it");
        return Err(Failure::last(text).with_hint("join another control plane node first").for_certain());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::testing::fixture::{Fixture, perform};

    const SHOW: &str = "systemctl show kup-r1-a2906e1d50-1.service -p LoadState,ActiveState,SubState,Result,ExecMainCode,ExecMainStatus";

    const VOLUMES: &str = "/api/v1/persistentvolumes";

    fn plane(fixture: &Fixture, others: bool) -> Context {
        let mut cx = fixture.step(&[]);
        let mut inventory = (*cx.inventory).clone();
        inventory.nodes[0].control_plane = true;
        if others {
            let name = "n2".to_string();
            let other =
                engine::inventory::Node { name: name.clone(), control_plane: true, ..Default::default() };
            inventory.nodes.insert(name, other);
        }
        cx.inventory = Arc::new(inventory);
        cx
    }

    #[tokio::test]
    async fn keeps_the_only_control_plane_node() {
        let fixture = Fixture::default().file(KUBELET, "kind: Config\n");
        fixture.cluster.node("n1", "v1.34.2", true);
        let alone = plane(&fixture, false);
        for failure in
            [ResetNode.check(&alone).await.unwrap_err(), DeleteNode.check(&alone).await.unwrap_err()]
        {
            assert!(failure.message.contains("n1 is the only control plane"), "{failure:?}");
            assert!(failure.certain, "the plan must be blocked");
        }
        let two = plane(&fixture, true);
        assert!(matches!(ResetNode.check(&two).await, Ok(Check::Needs { .. })));
        assert!(matches!(DeleteNode.check(&two).await, Ok(Check::Needs { .. })));
    }

    #[tokio::test]
    async fn does_nothing_if_the_node_is_already_gone() {
        let fixture = Fixture::default();
        let said = perform(&ResetNode, &fixture.step(&[])).await.unwrap();
        assert_eq!(said.as_text(), Some("n1 is not part of a cluster"));
        let said = perform(&DeleteNode, &fixture.step(&[])).await.unwrap();
        assert_eq!(said.as_text(), Some("the cluster has no node n1"));
        assert_eq!(fixture.sent(), "");
    }

    #[tokio::test]
    async fn keeps_a_volume_that_was_bound_after_the_plan() {
        let fixture = Fixture::default().file(KUBELET, "kind: Config\n");
        fixture.cluster.node("n1", "v1.34.2", false);
        fixture.cluster.pod("shop", "db-0", "n1", |pod| {
            pod["spec"]["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "db"}}]);
        });
        let spec = json!({"claimRef": {"namespace": "shop", "name": "db"}, "hostPath": {"path": "/db"}});
        fixture
            .cluster
            .put(VOLUMES, json!({"metadata": {}, "items": [{"spec": spec, "status": {"phase": "Bound"}}]}));

        let failure = perform(&ResetNode, &fixture.step(&[])).await.unwrap_err();
        assert_eq!(
            Vec::from_iter(failure.findings.iter().map(Finding::name)),
            ["data-loss@shop/db"],
            "{failure:?}"
        );
        assert!(!fixture.sent().contains("kubeadm reset"));
    }

    #[tokio::test]
    async fn reports_why_a_reset_failed() {
        let fixture = Fixture::default()
            .file(KUBELET, "kind: Config\n")
            .says(SHOW, "LoadState=loaded\nActiveState=failed\nSubState=failed\nResult=exit-code\nExecMainCode=1\nExecMainStatus=1\n")
            .file("/run/kup/kup-r1-a2906e1d50-1.err", "error: cannot stop it\n");
        fixture.cluster.put(VOLUMES, json!({"metadata": {}, "items": []}));
        let failure = perform(&ResetNode, &fixture.step(&[])).await.unwrap_err();
        assert!(failure.output.contains("cannot stop it"), "{failure:?}");
        assert!(fixture.sent().contains("-- kubeadm reset --force"));
    }
}
