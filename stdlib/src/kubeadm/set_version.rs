//! `set kube-proxy version` and `set cluster version`: change the two versions that apply to the
//! whole cluster. A rollback needs this, because kubeadm has no command that lowers them.

use async_trait::async_trait;
use dsl::value::{Value, Version};
use kube::api::{Patch, PatchParams};
use runtime::action::{Action, Check, Context, Progress};
use serde_json::json;

use crate::components::configuration::CLUSTER;
use crate::host::{Host, facts};
use crate::kubeadm::upgrade::addons::{self, PROXY};
use crate::kubeadm::{installer, upgrade};
use crate::verb::{Result, done, needs_with};
use crate::{api, args};

/// Implements `set kube-proxy version`.
pub(crate) struct SetProxyVersion;

/// Implements `set cluster version`, which changes the ClusterConfiguration.
pub(crate) struct SetClusterVersion;

#[async_trait]
impl Action for SetProxyVersion {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let to = args::version(cx, "to")?.release();
        let Some(image) = api::proxy_image(&api::client(&cx.ports)?).await? else {
            return Ok(done("there is no kube-proxy: the CNI plugin replaces it"));
        };
        let now = api::tag(&image).unwrap_or_default().to_string();
        if now.parse::<Version>().is_ok_and(|version| version.release() == to) {
            return Ok(done(format!("kube-proxy is {to}")));
        }
        Ok(needs_with(now, to.to_string(), Value::Text(image)))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let to = args::version(cx, "to")?.release();
        set_proxy(&api::client(&cx.ports)?, &to).await.map(|()| Progress::Done(Value::None))
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let Some(image) = before.as_text() else { return Ok(()) };
        set_image(&api::client(&cx.ports)?, PROXY, image).await
    }
}

#[async_trait]
impl Action for SetClusterVersion {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let to = args::version(cx, "to")?.release();
        let now = upgrade::configured(&api::client(&cx.ports)?).await?;
        if now == to {
            return Ok(done(format!("the ClusterConfiguration is at {to}")));
        }
        Ok(needs_with(now.to_string(), to.to_string(), Value::Version(now)))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        set_version(cx, &args::version(cx, "to")?.release()).await.map(|()| Progress::Done(Value::None))
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let Value::Version(version) = before else { return Ok(()) };
        set_version(cx, version).await
    }
}

/// Sets the version of kube-proxy, if the cluster has it.
async fn set_proxy(kube: &kube::Client, to: &Version) -> Result<()> {
    let Some(image) = api::proxy_image(kube).await? else { return Ok(()) };
    set_image(kube, PROXY, &format!("{}:{to}", api::without_tag(&image))).await
}

/// Sets the version in the ClusterConfiguration and in its copies, without changing anything else.
async fn set_version(cx: &Context, version: &Version) -> Result<()> {
    for node in facts::control_planes(cx) {
        installer::record_version(cx, &Host::named(cx, node), version).await?;
    }
    let kube = api::client(&cx.ports)?;
    let kept = CLUSTER.read(&kube).await?;
    CLUSTER.write(&kube, &installer::with_version(&kept.text, version), kept.annotation.as_deref()).await
}

/// Changes the image of kube-proxy or CoreDNS, and nothing else.
pub(super) async fn set_image(kube: &kube::Client, addon: &str, image: &str) -> Result<()> {
    let patch =
        json!({ "spec": { "template": { "spec": { "containers": [{ "name": addon, "image": image }] } } } });
    let params = PatchParams { field_manager: Some("kup".to_string()), ..PatchParams::default() };
    let (workloads, _) = addons::workloads(kube, addon);
    api::call(&format!("update {addon}"), workloads.patch(addon, &params, &Patch::Strategic(&patch)))
        .await
        .map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::{Fixture, perform};

    const SET: &str = "/apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy";
    const MAP: &str = "/api/v1/namespaces/kube-system/configmaps/kubeadm-config";
    const KEPT: &str = "kind: ClusterConfiguration\nkubernetesVersion: v1.34.2\n# by hand\nscheduler: {}\n";

    fn to() -> [(&'static str, Value); 1] {
        [("to", Value::Version("v1.33.4".parse().unwrap()))]
    }

    #[tokio::test]
    async fn keeps_the_registry_of_kube_proxy_but_not_the_digest() {
        for (image, wanted) in [
            ("registry.k8s.io/kube-proxy:v1.34.2", "registry.k8s.io/kube-proxy:v1.33.4"),
            (
                "mirror.example:5000/k/kube-proxy:v1.34.2@sha256:ab",
                "mirror.example:5000/k/kube-proxy:v1.33.4",
            ),
        ] {
            let fixture = Fixture::default();
            let pod = json!({ "spec": { "containers": [{ "name": PROXY, "image": image }] } });
            fixture.cluster.put(SET, json!({ "metadata": { "name": PROXY }, "spec": { "template": pod } }));
            let cx = fixture.step(&to());
            let now =
                || fixture.cluster.get(SET)["spec"]["template"]["spec"]["containers"][0]["image"].clone();
            let Ok(Check::Needs { undo_state: before, .. }) = SetProxyVersion.check(&cx).await else {
                panic!()
            };
            perform(&SetProxyVersion, &cx).await.unwrap();
            assert_eq!(now(), wanted);
            assert!(matches!(SetProxyVersion.check(&cx).await, Ok(Check::Done(_))));
            SetProxyVersion.undo(&cx, &before).await.unwrap();
            assert_eq!(now(), image);
        }
        let said = perform(&SetProxyVersion, &Fixture::default().step(&to())).await.unwrap();
        assert_eq!(said.as_text(), Some("there is no kube-proxy: the CNI plugin replaces it"));
    }

    #[tokio::test]
    async fn changes_one_line_of_the_cluster_configuration() {
        let fixture = Fixture::default();
        let map =
            json!({ "metadata": { "name": "kubeadm-config" }, "data": { "ClusterConfiguration": KEPT } });
        fixture.cluster.put(MAP, map);
        let cx = fixture.step(&to());
        let Ok(Check::Needs { undo_state: before, .. }) = SetClusterVersion.check(&cx).await else {
            panic!()
        };
        perform(&SetClusterVersion, &cx).await.unwrap();
        let now = || fixture.cluster.get(MAP)["data"]["ClusterConfiguration"].clone();
        assert_eq!(now(), KEPT.replace("v1.34.2", "v1.33.4"));
        assert!(matches!(SetClusterVersion.check(&cx).await, Ok(Check::Done(_))));
        SetClusterVersion.undo(&cx, &before).await.unwrap();
        assert_eq!(now(), KEPT);
    }
}
