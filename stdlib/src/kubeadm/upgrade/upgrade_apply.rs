//! `kubeadm upgrade apply`: upgrades the first control plane node and the ClusterConfiguration. With `emulate=true`, the
//! undo restores the manifests and the ClusterConfiguration, because the cluster has stored nothing new.

use async_trait::async_trait;
use dsl::value::{Value, Version};
use engine::check;
use runtime::action::{Action, Check, Context, Progress};
use runtime::download::Download;

use crate::components::configuration::CLUSTER;
use crate::host::{Host, background};
use crate::kubeadm::options::{KubeadmOptions, UpgradeCommand};
use crate::kubeadm::restore_static_pods;
use crate::kubeadm::upgrade::{self, download_images, unchanged_node};
use crate::verb::{Result, done, needs_with, with_fields};
use crate::{api, args};

/// What the undo state has besides the manifests: the ClusterConfiguration, and its annotation.
const CONFIGURATION: &str = "configuration";
const REFLECTED: &str = "reflected";

/// The phases that write the files of the kubelet, even without a change. The kubelet would then need a restart, and so a drain.
const KUBELET_PHASES: [&str; 2] = ["kubelet-config", "post-upgrade"];

pub(crate) struct KubeadmApply;

#[async_trait]
impl Action for KubeadmApply {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let target = args::version(cx, "to")?;
        let kube = api::client(&cx.ports)?;
        let host = Host::of(cx)?;
        let options = KubeadmOptions::of(cx)?;
        options.words(UpgradeCommand::Apply, target.minor())?;
        let configured = upgrade::configured(&kube).await?;
        let now = match configured == target {
            true => upgrade::lacks(cx, &host, &target, &options).await?,
            false => Some(configured.to_string()),
        };
        let Some(now) = now else {
            let text = format!("{} and the ClusterConfiguration are at {target}", host.name);
            return Ok(done(text));
        };
        if !options.emulate {
            let spares_node = configured == target && has_upgraded_node(cx, &host, &target, &options).await?;
            let before = if spares_node { check::outside_of_node() } else { Value::Version(configured) };
            return Ok(needs_with(now, target.to_string(), before));
        }
        let kept = CLUSTER.read(&kube).await?;
        let reflected = kept.annotation.map_or(Value::None, Value::Text);
        let configuration = [(CONFIGURATION, Value::Text(kept.text)), (REFLECTED, reflected)];
        let before = with_fields(&restore_static_pods::saved(&host).await?, configuration);
        Ok(needs_with(now, target.to_string(), before))
    }

    async fn start(&self, cx: &Context, before: &Value) -> Result<Progress> {
        unchanged_node::around(cx, begin(cx, before)).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        UpgradeCommand::Apply.follow(cx, handle, Value::Version(args::version(cx, "to")?)).await
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        restore_static_pods::go_back(cx, &Host::of(cx)?, before).await?;
        let text = |name: &str| before.get(name).and_then(Value::as_text);
        let Some(old) = text(CONFIGURATION) else { return Ok(()) };
        let kube = api::client(&cx.ports)?;
        CLUSTER.write(&kube, old, text(REFLECTED)).await?;
        CLUSTER.set_rollback_window(&kube, None).await
    }

    async fn clean(&self, cx: &Context) {
        background::clean(cx).await;
    }

    async fn downloads(&self, cx: &Context) -> Result<Vec<Download>> {
        download_images::list(cx, &args::version(cx, "to")?).await
    }
}

async fn begin(cx: &Context, before: &Value) -> Result<Progress> {
    let target = args::version(cx, "to")?;
    let host = Host::of(cx)?;
    upgrade::fits(&host, &target).await?;
    let mut options = KubeadmOptions::of(cx)?;
    upgrade::prepare(cx, &host, &target, &mut options).await?;
    if check::is_outside_of_node(before) {
        options.spared.extend(KUBELET_PHASES.map(String::from));
    }

    let mut words = vec![target.to_string(), "--yes".to_string()];
    // `check version skew` has asked for `candidates=allow`. This option also covers alpha and beta versions.
    words.extend(target.is_prerelease().then(|| "--allow-experimental-upgrades".to_string()));
    words.extend(options.words(UpgradeCommand::Apply, target.minor())?);
    UpgradeCommand::Apply.begin(cx, &host, &target, &options, words).await
}

/// Returns whether the static pods and the kubelet of a node are upgraded, so that only kube-proxy can be old.
async fn has_upgraded_node(
    cx: &Context,
    host: &Host,
    target: &Version,
    options: &KubeadmOptions,
) -> Result<bool> {
    if upgrade::node_lacks(cx, host, target, options).await?.is_some() {
        return Ok(false);
    }
    let kubelet = api::live_node(&api::client(&cx.ports)?, &host.name).await?.kubelet_version;
    Ok(kubelet.parse().is_ok_and(|version: Version| version == *target))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use engine::problem::FailureClass;
    use serde_json::json;

    use super::*;
    use crate::testing::fixture::{Fixture, perform};

    const SHOW: &str = "systemctl show kup-r1-a2906e1d50-1.service -p LoadState,ActiveState,SubState,Result,ExecMainCode,ExecMainStatus";

    const ENDED: &str = "LoadState=loaded\nActiveState=active\nSubState=exited\nResult=success\nExecMainCode=1\nExecMainStatus=0\n";
    const MAP: &str = "/api/v1/namespaces/kube-system/configmaps/kubeadm-config";

    fn cluster(configured: &str, running: &str) -> Fixture {
        let fixture = Fixture::default().says("kubeadm version -o short", "v1.34.4\n");
        let config = format!(
            "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\nkubernetesVersion: {configured}\n"
        );
        fixture.cluster.put(
            MAP,
            json!({ "metadata": { "name": "kubeadm-config" }, "data": { "ClusterConfiguration": config } }),
        );
        fixture.cluster.control_plane("n1", running);
        for (kind, name) in [("daemonsets", "kube-proxy"), ("deployments", "coredns")] {
            let path = format!("/apis/apps/v1/namespaces/kube-system/{kind}/{name}");
            fixture.cluster.put(&path, json!({ "metadata": { "name": name } }));
        }
        fixture
    }

    fn step(fixture: &Fixture) -> Context {
        let mut cx = fixture.step(&[("to", Value::Version("v1.34.4".parse().unwrap()))]);
        cx.long = true;
        cx
    }

    #[tokio::test]
    async fn runs_detached_and_is_followed() {
        let fixture = cluster("v1.33.4", "v1.33.4")
            .says(SHOW, "LoadState=loaded\nActiveState=active\nSubState=running\n")
            .says(SHOW, ENDED);
        let value = perform(&KubeadmApply, &step(&fixture)).await.unwrap();
        assert_eq!(value.to_string(), "v1.34.4");
        assert!(fixture.sent().contains("-q -- kubeadm upgrade apply v1.34.4 --yes\n"));
    }

    #[tokio::test]
    async fn done_if_images_and_configuration_are_at_the_target() {
        let done = KubeadmApply.check(&step(&cluster("v1.34.4", "v1.34.4"))).await.unwrap();
        assert!(matches!(done, Check::Done(_)));
        for (configured, running) in [("v1.33.4", "v1.34.4"), ("v1.34.4", "v1.33.4")] {
            let check = KubeadmApply.check(&step(&cluster(configured, running))).await.unwrap();
            assert!(matches!(check, Check::Needs { .. }), "{configured} {running}");
        }
    }

    #[tokio::test]
    async fn not_done_if_the_last_node_did_not_upgrade_the_addons() {
        let fixture = cluster("v1.34.4", "v1.34.4");
        fixture.cluster.node("n1", "v1.34.4", true);
        fixture.cluster.put(
            "/apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy",
            json!({ "metadata": { "name": "kube-proxy" }, "spec": { "selector": {}, "template": { "spec": {
                "containers": [{ "name": "kube-proxy", "image": "registry.k8s.io/kube-proxy:v1.33.4" }] } } } }),
        );
        assert!(matches!(KubeadmApply.check(&step(&fixture)).await, Ok(Check::Needs { .. })));
        // While another control plane node has the old version, kubeadm does not upgrade the add-ons.
        fixture.cluster.control_plane("n2", "v1.33.4");
        assert!(matches!(KubeadmApply.check(&step(&fixture)).await, Ok(Check::Done(_))));
    }

    #[tokio::test]
    async fn an_emulating_upgrade_can_be_undone() {
        let mut fixture = cluster("v1.33.4", "v1.33.4").says(SHOW, ENDED);
        for name in ["kube-apiserver", "kube-controller-manager", "kube-scheduler"] {
            let path = format!("/etc/kubernetes/manifests/{name}.yaml");
            fixture = fixture.file(&path, &format!("image: registry.k8s.io/{name}:v1.33.4\n"));
        }
        let configuration = || fixture.cluster.get(MAP)["data"]["ClusterConfiguration"].clone();
        let old = configuration();
        let mut cx = step(&fixture);
        Arc::make_mut(&mut cx.args).insert("emulate".into(), Value::Bool(true));
        let Ok(Check::Needs { undo_state: before, .. }) = KubeadmApply.check(&cx).await else { panic!() };
        perform(&KubeadmApply, &cx).await.unwrap();
        assert!(fixture.sent().contains(
            "kubeadm upgrade apply v1.34.4 --yes --skip-phases=upload-config/kubelet,kubelet-config,addon,post-upgrade --etcd-upgrade=false \
             --ignore-preflight-errors=CoreDNSUnsupportedPlugins,CoreDNSMigration\n"
        ));
        assert_eq!(configuration().as_str().unwrap().matches("kube=1.33").count(), 3);
        let fixture = (2..=16).fold(fixture.clone(), |fixture, attempt| {
            fixture.says(&SHOW.replace("50-1", &format!("50-{attempt}")), "LoadState=not-found\n")
        });
        KubeadmApply.undo(&cx, &before).await.unwrap();
        assert!(!fixture.sent().contains("kubeadm upgrade"));
        assert_eq!(configuration(), old);
        // Another run has started the same upgrade again.
        CLUSTER.set_rollback_window(&fixture.cluster.client(), Some("r2")).await.unwrap();
        let failure = KubeadmApply.undo(&cx, &before).await.unwrap_err();
        assert_eq!(failure.message, "run r2 continued this upgrade, so this run cannot roll it back");
        CLUSTER.set_rollback_window(&fixture.cluster.client(), None).await.unwrap();
        // Another run has finished the upgrade.
        fixture.cluster.control_plane("n2", "v1.34.4");
        let failure = KubeadmApply.undo(&cx, &before).await.unwrap_err();
        assert!(failure.message.contains("on n2 already acts as v1.34"), "{failure:?}");
    }

    #[tokio::test]
    async fn the_next_upgrade_ends_the_emulation_and_upgrades_the_addons_last() {
        let fixture = cluster("v1.34.4", "v1.34.4").says(SHOW, ENDED);
        fixture.cluster.control_plane("n2", "v1.34.4");
        for node in ["n1", "n2"] {
            let path = format!("/api/v1/namespaces/kube-system/pods/kube-apiserver-{node}");
            let mut pod = fixture.cluster.get(&path);
            pod["spec"]["containers"][0]["command"] =
                json!(["kube-apiserver", "--emulated-version=kube=1.33"]);
            fixture.cluster.put(&path, pod);
        }
        let cx = step(&fixture);
        let Ok(Check::Needs { current, .. }) = KubeadmApply.check(&cx).await else { panic!() };
        assert_eq!(current, "kube-apiserver emulating v1.33");
        perform(&KubeadmApply, &cx).await.unwrap();
        assert!(fixture.sent().contains("kubeadm upgrade apply v1.34.4 --yes --skip-phases=addon --ignore-preflight-errors=CoreDNSUnsupportedPlugins,CoreDNSMigration\n"));
    }

    #[tokio::test]
    async fn a_failed_upgrade_is_retried_only_once() {
        let failed = "LoadState=loaded\nActiveState=failed\nSubState=failed\nResult=exit-code\nExecMainCode=1\nExecMainStatus=1\n";
        let fixture = cluster("v1.33.4", "v1.33.4")
            .says(SHOW, "LoadState=loaded\nActiveState=failed\nSubState=failed\nResult=exit-code\nExecMainCode=1\nExecMainStatus=1\n")
            .file("/run/kup/kup-r1-a2906e1d50-1.err", "error: couldn't upgrade control plane. kubeadm has tried to recover everything into the earlier state. Errors faced: static Pod hash for component etcd on Node n1 did not change after 5m0s\n");
        let failure = perform(&KubeadmApply, &step(&fixture)).await.unwrap_err();
        assert_eq!(failure.class, FailureClass::Transient);
        assert!(failure.message.ends_with("kubeadm restored the old manifests"), "{}", failure.message);
        let second = SHOW.replace("50-1", "50-2");
        // Both failures have exit code 1. Only the output shows the difference.
        let preflight = "error: error execution phase preflight: [preflight] Some fatal errors occurred:\n\t[ERROR ImagePull]: failed to pull image\n";
        for (said, class) in
            [("error: timed out\n", FailureClass::Final), (preflight, FailureClass::Transient)]
        {
            let fixture = cluster("v1.33.4", "v1.33.4").says(&second, failed);
            let fixture = fixture.file("/run/kup/kup-r1-a2906e1d50-2.err", said);
            let mut cx = step(&fixture);
            cx.attempt = 2;
            let handle = background::handle_of(&cx, cx.attempt);
            let failure = KubeadmApply.poll(&cx, &handle).await.unwrap_err();
            assert_eq!(failure.class, class, "{said}");
        }
    }

    #[tokio::test]
    async fn fails_with_the_wrong_kubeadm() {
        let fixture = cluster("v1.33.4", "v1.33.4");
        let mut cx = step(&fixture);
        Arc::make_mut(&mut cx.args).insert("to".into(), Value::Version("v1.35.0".parse().unwrap()));
        let failure = perform(&KubeadmApply, &cx).await.unwrap_err();
        assert_eq!(failure.message, "kubeadm on n1 is v1.34.4, not v1.35.0");
        assert!(!fixture.sent().contains("systemd-run"));
    }
}
