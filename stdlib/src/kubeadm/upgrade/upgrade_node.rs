//! `kubeadm upgrade node`: upgrades a node to the version in the ClusterConfiguration. This changes
//! the static pods of a control plane node, and the kubelet configuration of every node. With `emulate=true`, the undo
//! restores the static pods.

use async_trait::async_trait;
use dsl::value::{Value, Version};
use engine::inventory::Node;
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};

use crate::api;
use crate::components::settings::KubeletSettings;
use crate::host::{Host, background, windows};
use crate::kubeadm::kubelet_files::{CONFIG, KubeletFiles};
use crate::kubeadm::options::{KubeadmOptions, UpgradeCommand};
use crate::kubeadm::{emulation, patches, restore_static_pods, upgrade};
use crate::release::removed_flags;
use crate::verb::{Result, done, needs, needs_with};

/// The configuration of the kubelet on Windows, where kubeadm writes to the system drive.
const CONFIG_ON_WINDOWS: &str = r"C:\var\lib\kubelet\config.yaml";

pub(crate) struct KubeadmNode;

#[async_trait]
impl Action for KubeadmNode {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let kube = api::client(&cx.ports)?;
        let host = Host::of_any(cx)?;
        let target = upgrade::configured(&kube).await?;
        let options = KubeadmOptions::of(cx)?;
        options.words(UpgradeCommand::Node, target.minor())?;
        if host.is_control_plane() {
            return Ok(match upgrade::lacks(cx, &host, &target, &options).await? {
                None => done(format!("the control plane on {} is at {target}", host.name)),
                Some(now) if options.emulate => {
                    needs_with(now, target.to_string(), restore_static_pods::saved(&host).await?)
                }
                // In a plan, the cluster still has the old version.
                Some(now) if now == upgrade::NOT_GRACEFUL => needs(now, "with them"),
                Some(now) => needs(now, target.to_string()),
            });
        }
        // kubeadm does not record its version on a worker. If the kubelet has the cluster's version, kubeadm has run
        // before, unless its files show otherwise. If not, kup runs it again, which only takes a second.
        let mut running = api::live_node(&kube, &host.name).await?.kubelet_version;
        if running.parse().is_ok_and(|version: Version| version == target) {
            if options.skips("kubelet-config") || !KubeletFiles::predate(cx, &host, &target).await? {
                return Ok(done(format!("the kubelet on {} is at {target}", host.name)));
            }
            running = "a kubelet that was upgraded without kubeadm".to_string();
        }
        let configuration = host.read(config(&host)).await?;
        let saved = match host.is_windows() {
            true => configuration.map_or(Value::None, Value::Text),
            false => KubeletFiles::read(cx, &host).await?.with_configuration(configuration),
        };
        Ok(needs_with(running, target.to_string(), saved))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        upgrade::unchanged_node::around(cx, begin(cx)).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        UpgradeCommand::Node.follow(cx, handle, Value::None).await
    }

    async fn clean(&self, cx: &Context) {
        background::clean(cx).await;
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let host = Host::of_any(cx)?;
        if host.is_control_plane() {
            if !matches!(before, Value::Record(_)) {
                return Err(Failure::last("kubeadm cannot downgrade a control plane")
                    .with_hint("std/rollback-control-plane downgrades by one minor version"));
            }
            return restore_static_pods::go_back(cx, &host, before).await;
        }
        let (configuration, files) = KubeletFiles::saved(before);
        let mut has_changed = match files {
            Some(files) => files.write(cx, &host).await?,
            None => false,
        };
        let path = config(&host);
        if let Some(saved) = configuration
            && host.read(path).await?.as_deref() != Some(saved)
        {
            host.write(path, saved, 0o644).await?;
            has_changed = true;
        }
        if !has_changed {
            return Ok(());
        }
        if host.is_windows() {
            return windows::restart(&host).await;
        }
        // The old kubelet may have rejected the newer configuration, so restart it with the old one.
        host.change(&["systemctl", "restart", "kubelet"]).await
    }
}

async fn begin(cx: &Context) -> Result<Progress> {
    let kube = api::client(&cx.ports)?;
    let host = Host::of_any(cx)?;
    let target = upgrade::configured(&kube).await?;
    let mut options = KubeadmOptions::of(cx)?;
    if host.is_control_plane() {
        upgrade::prepare(cx, &host, &target, &mut options).await?;
    } else {
        emulation::check_servers(&kube, &target, target.minor()).await?;
        options.patches = patches::present(&host, options.patches.as_deref()).await?.map(str::to_string);
    }
    let words = options.words(UpgradeCommand::Node, target.minor())?;
    if host.is_windows() {
        return windows::kubeadm_upgrade_node(&host, &target, words).await;
    }
    upgrade::fits(&host, &target).await?;
    refuse_left_flags(cx, &host, &target).await?;
    UpgradeCommand::Node.begin(cx, &host, &target, &options, words).await
}

/// Fails if a node skips the only kubeadm that removes one of its flags. Its new kubelet would not start after the drain.
async fn refuse_left_flags(cx: &Context, host: &Host, target: &Version) -> Result<()> {
    let skips = |node: &&Node| node.kubelet.as_ref().is_some_and(|old| old.minor + 1 < target.minor);
    let Some(node) = host.node.as_deref().filter(skips) else { return Ok(()) };
    let kubelet = KubeletSettings::read(cx, node, Vec::new()).await?;
    for source in kubelet.sources.iter().filter(|source| source.is_kubeadms) {
        for name in source.flags.keys() {
            if let Some(minor) = removed_flags::taken_out_by(name).filter(|minor| *minor < target.minor()) {
                let text = format!(
                    "kubelet {target} does not support --{name}, and only kubeadm {minor} removes it"
                );
                return Err(Failure::last(text)
                    .with_hint(format!("remove it from {} on {}", source.place, host.name)));
            }
        }
    }
    Ok(())
}

fn config(host: &Host) -> &'static str {
    if host.is_windows() { CONFIG_ON_WINDOWS } else { CONFIG }
}

#[cfg(test)]
mod tests {
    use engine::problem::FailureClass;
    use serde_json::json;

    use super::*;
    use crate::testing::fixture::{self, Fixture, perform};

    const SHOW: &str = "systemctl show kup-r1-a2906e1d50-1.service -p LoadState,ActiveState,SubState,Result,ExecMainCode,ExecMainStatus";

    fn cluster(kubelet: &str) -> Fixture {
        let fixture =
            Fixture::default().says("kubeadm version -o short", "v1.34.4\n").file(CONFIG, "old: true\n");
        fixture.cluster.put(
            "/api/v1/namespaces/kube-system/configmaps/kubeadm-config",
            json!({ "metadata": { "name": "kubeadm-config" },
                "data": { "ClusterConfiguration": "kind: ClusterConfiguration\nkubernetesVersion: v1.34.4\n" } }),
        );
        fixture.cluster.node("n1", kubelet, false);
        fixture
    }

    #[tokio::test]
    async fn undo_restores_the_configuration_of_a_worker() {
        let fixture = cluster("v1.33.4");
        let cx = fixture.step(&[]);
        let Check::Needs { undo_state: before, .. } = KubeadmNode.check(&cx).await.unwrap() else { panic!() };
        let fixture = fixture.file(CONFIG, "new: true\n");
        KubeadmNode.undo(&cx, &before).await.unwrap();
        assert_eq!(fixture.content(CONFIG).as_deref(), Some("old: true\n"));
        assert!(fixture.sent().ends_with("systemctl restart kubelet\n"));
        KubeadmNode.undo(&cx, &before).await.unwrap();
        assert_eq!(fixture.sent(), "");
        // Older versions of kup have saved only the text.
        KubeadmNode.undo(&cx, &Value::Text("older: true\n".into())).await.unwrap();
        assert_eq!(fixture.content(CONFIG).as_deref(), Some("older: true\n"));
    }

    #[tokio::test]
    async fn done_if_the_kubelet_has_the_version_of_the_cluster() {
        assert!(matches!(KubeadmNode.check(&cluster("v1.34.4").step(&[])).await, Ok(Check::Done(_))));
    }

    #[tokio::test]
    async fn runs_on_a_worker_that_was_upgraded_without_kubeadm() {
        let by_hand = || {
            let flags = "KUBELET_KUBEADM_ARGS=\"--container-runtime-endpoint=unix:///run/a.sock\"\n";
            cluster("v1.34.4").file("/var/lib/kubelet/kubeadm-flags.env", flags)
        };
        let has_work =
            async |cx: Context| matches!(KubeadmNode.check(&cx).await.unwrap(), Check::Needs { .. });
        assert!(has_work(by_hand().step(&[])).await);

        assert!(!has_work(by_hand().file(crate::kubeadm::kubelet_files::INSTANCE, "a: b\n").step(&[])).await);
        let skipped = ("skip_phases", Value::List(vec![Value::Text("kubelet-config".into())]));
        assert!(!has_work(by_hand().step(&[skipped])).await);

        let fixture = by_hand();
        let text = "kind: ClusterConfiguration\nkubernetesVersion: v1.34.4\nfeatureGates: { NodeLocalCRISocket: false }\n";
        fixture.cluster.put(
            "/api/v1/namespaces/kube-system/configmaps/kubeadm-config",
            json!({ "metadata": { "name": "kubeadm-config" }, "data": { "ClusterConfiguration": text } }),
        );
        assert!(!has_work(fixture.step(&[])).await);
    }

    #[tokio::test]
    async fn checks_the_static_pods_of_a_control_plane_node() {
        let fixture = cluster("v1.33.4");
        fixture.cluster.control_plane("n1", "v1.33.4");
        let mut cx = fixture.step(&[]);
        fixture::node(&mut cx).control_plane = true;
        let Check::Needs { current: now, .. } = KubeadmNode.check(&cx).await.unwrap() else { panic!() };
        assert_eq!(now, "kube-apiserver v1.33.4");
        fixture.cluster.control_plane("n1", "v1.34.4");
        assert!(matches!(KubeadmNode.check(&cx).await, Ok(Check::Done(_))));
    }

    #[tokio::test]
    async fn waits_for_a_right_that_the_api_grants_late() {
        let fixture = cluster("v1.33.4")
            .says(SHOW, "LoadState=loaded\nActiveState=failed\nSubState=failed\nResult=exit-code\nExecMainCode=1\nExecMainStatus=1\n")
            .file("/run/kup/kup-r1-a2906e1d50-1.err", "error: configmaps \"kubelet-config\" is forbidden: User \"system:node:n1\" cannot get resource\n");
        let failure = perform(&KubeadmNode, &fixture.step(&[])).await.unwrap_err();
        assert_eq!(failure.class, FailureClass::Transient);
    }

    #[tokio::test]
    async fn a_long_cause_does_not_end_with_a_part_of_a_secret() {
        let long = "x".repeat(396);
        let fixture = cluster("v1.33.4")
            .says(SHOW, "LoadState=loaded\nActiveState=failed\nSubState=failed\nResult=exit-code\nExecMainCode=1\nExecMainStatus=1\n")
            .file("/run/kup/kup-r1-a2906e1d50-1.err", &format!("error: {long}hunter2\n"));
        let cx = fixture.step(&[]);
        cx.secrets.reveal(&dsl::value::Secret::Env("TOKEN".into())).await.unwrap();
        let failure = perform(&KubeadmNode, &cx).await.unwrap_err();
        assert_eq!(failure.message, format!("`kubeadm upgrade node`: {long}***"));
    }
}
