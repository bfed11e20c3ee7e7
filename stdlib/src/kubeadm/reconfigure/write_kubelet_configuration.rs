//! `write kubelet configuration`: lets kubeadm write a node's kubelet configuration from the one in
//! the cluster, and restarts the kubelet, because it only reads the file when it starts.

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};

use crate::api;
use crate::components::configuration::KUBELET;
use crate::host::Host;
use crate::kubeadm::kubelet_files::CONFIG;
use crate::kubeadm::{options, patches, warnings};
use crate::node::restart_kubelet::RestartKubelet;
use crate::verb::{Result, done, needs_with, text_fields};

/// Reads this file. Fails if the node does not have it.
pub(crate) async fn current(host: &Host) -> Result<String> {
    let hint = "kubeadm did not set up this kubelet; exclude the node from this step";
    let missing = || Failure::last(format!("{} has no {CONFIG}", host.name)).with_hint(hint);
    host.read(CONFIG).await?.ok_or_else(missing)
}

pub(crate) struct WriteKubeletConfiguration;

#[async_trait]
impl Action for WriteKubeletConfiguration {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let kube = api::client(&cx.ports)?;
        let host = Host::of(cx)?;
        let kept = KUBELET.read(&kube).await?;
        let mark = KUBELET.marked(&host).await?;
        if kept.reflected_by(mark.as_deref()) == kept.reflection() {
            return Ok(done("the kubelet matches the configuration"));
        }
        let mark = mark.map(|mark| ("mark", mark));
        let before = text_fields([("text", current(&host).await?)].into_iter().chain(mark));
        Ok(needs_with("", "the cluster's configuration", before))
    }

    async fn start(&self, cx: &Context, before: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let mut argv = vec!["kubeadm", "upgrade", "node", "phase", "kubelet-config"];
        if let Some(folder) = patches::present(&host, options::patches(cx)?).await? {
            argv.extend(["--patches", folder]);
        }
        let warned = warnings::run(cx, &host, &argv).await?;
        Ok(warnings::add(RestartKubelet.start(cx, before).await?, warned))
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let progress = RestartKubelet.poll(cx, handle).await?;
        if let Progress::Done(_) | Progress::Noted(_) = progress {
            let kept = KUBELET.read(&api::client(&cx.ports)?).await?;
            KUBELET.set_mark(&Host::of(cx)?, Some(&kept.reflection().to_string())).await?;
        }
        Ok(progress)
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let Some(text) = before.get("text").and_then(Value::as_text) else { return Ok(()) };
        let host = Host::of(cx)?;
        if host.read(CONFIG).await?.as_deref() != Some(text) {
            host.write(CONFIG, text, 0o644).await?;
            host.change(&["systemctl", "restart", "kubelet"]).await?;
        }
        KUBELET.set_mark(&host, before.get("mark").and_then(Value::as_text)).await
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::components::configuration::REFLECTED;
    use crate::testing::fixture::Fixture;

    const MARK: &str = "/var/lib/kup/reflects-kubelet-config";

    /// Returns a cluster whose kubelets used another configuration before kup changed it.
    fn node() -> Fixture {
        let fixture =
            Fixture::default().file(CONFIG, "old\n").says("kubeadm upgrade node phase kubelet-config", "");
        let text = "kind: KubeletConfiguration\nmaxPods: 150\n";
        let map = json!({
            "metadata": { "name": "kubelet-config", "annotations": { REFLECTED: "a b" } }, "data": { "kubelet": text },
        });
        fixture.cluster.put("/api/v1/namespaces/kube-system/configmaps/kubelet-config", map);
        fixture.cluster.node("n1", "v1.33.4", false);
        fixture
    }

    #[tokio::test]
    async fn a_node_is_outdated_until_its_mark_is_set() {
        let fixture = node();
        let cx = fixture.step(&[]);
        assert!(matches!(WriteKubeletConfiguration.check(&cx).await, Ok(Check::Needs { .. })));
        let kept = KUBELET.read(&api::client(&cx.ports).unwrap()).await.unwrap();
        let fixture = fixture.file(MARK, &kept.reflection().to_string());
        assert!(matches!(WriteKubeletConfiguration.check(&fixture.step(&[])).await, Ok(Check::Done(_))));
    }

    #[tokio::test]
    async fn undo_restores_the_file_and_the_mark() {
        let fixture = node().file(MARK, "c d");
        let cx = fixture.step(&[]);
        let Ok(Check::Needs { undo_state: before, .. }) = WriteKubeletConfiguration.check(&cx).await else {
            panic!()
        };
        let fixture = fixture.file(CONFIG, "new\n").file(MARK, "e f");
        WriteKubeletConfiguration.undo(&cx, &before).await.unwrap();
        assert_eq!(
            (fixture.content(CONFIG).unwrap().as_str(), fixture.content(MARK).unwrap().as_str()),
            ("old\n", "c d")
        );
        assert!(fixture.sent().contains("systemctl restart kubelet"));
        WriteKubeletConfiguration.undo(&cx, &before).await.unwrap();
        assert!(!fixture.sent().contains("systemctl restart kubelet"), "the second time it is as it was");
    }

    #[tokio::test]
    async fn reports_a_node_that_kubeadm_did_not_set_up() {
        let fixture = Fixture::default().beside(node());
        fixture.cluster.put(
            "/api/v1/namespaces/kube-system/configmaps/kubelet-config",
            json!({
                "metadata": { "name": "kubelet-config", "annotations": { REFLECTED: "a b" } },
                "data": { "kubelet": "kind: KubeletConfiguration\n" },
            }),
        );
        let failure = WriteKubeletConfiguration.check(&fixture.step(&[])).await.unwrap_err();
        assert!(failure.hint.contains("kubeadm did not set up this kubelet"), "{failure:?}");
    }
}
