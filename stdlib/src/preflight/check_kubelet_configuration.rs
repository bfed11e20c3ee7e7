//! `check kubelet configuration`: checks that kubeadm would write the same configuration for each kubelet as the node has now.
//! kubeadm builds it from the configuration stored in the cluster and a folder of patches. An upgrade loses manual changes on a node.

use engine::inventory::Node;
use engine::problem::{Failure, Note};
use runtime::action::Context;

use crate::components::configuration::{KUBELET, refuse_other_clusters};
use crate::host::try_together;
use crate::kubeadm::edits::kubelet_configuration::ConfigurationRewrite;
use crate::kubeadm::kubelet_certificate::{self, SOON};
use crate::kubeadm::options;
use crate::kubeadm::reconfigure::upload_configuration;
use crate::verb::{Result, count};
use crate::{api, args};

/// Implements `check kubelet configuration`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let refuse = !args::is(cx, "overwrite_edits", "allow");
    let folder = options::patches(cx).map_err(Failure::for_certain)?;
    let kube = api::client(&cx.ports)?;
    let Some(kept) = KUBELET.find(&kube).await? else {
        refuse_other_clusters(&kube).await?;
        return Ok("the cluster has no kubeadm-managed KubeletConfiguration".into());
    };
    let next = upload_configuration::next(cx, &KUBELET, &kept).await?;
    if next.as_ref().is_some_and(|next| *next == kept.value) {
        return Ok("the KubeletConfiguration is unchanged, so no kubelet is reconfigured".into());
    }
    let only = args::node(cx, "node");
    let is_meant =
        |node: &&Node| !node.outside_cluster && !node.windows && only.is_none_or(|name| node.name == name);
    let nodes: Vec<&Node> = cx.inventory.nodes.values().filter(is_meant).collect();

    let configuration = next.as_ref().unwrap_or(&kept.value);
    let rewrite = ConfigurationRewrite {
        configuration,
        before: next.as_ref().map(|_| &kept.value),
        patches: folder,
        refuse,
    };
    let (mut findings, mut all) = rewrite.losses(cx, nodes, only.is_none() && next.is_none()).await?;

    // A new configuration restarts the kubelets. Before an upgrade, `check machines` looks at their certificates.
    if next.is_some() {
        let checks = all.iter_mut().map(|kubelet| kubelet_certificate::check(cx, kubelet, SOON, true));
        try_together(checks.collect()).await?.into_iter().for_each(|found| findings.extend(found));
    }
    findings
        .conclude(format!("the kubelet configuration on {} matches kubeadm's", count(all.len(), "node")), "")
}

#[cfg(test)]
mod tests {
    use dsl::value::Value;
    use serde_json::json;

    use super::*;
    use crate::components::settings::tests::{SHOW, unit};
    use crate::kubeadm::edits::kubelet_configuration::RESOLVED;
    use crate::kubeadm::kubelet_certificate::tests::{EXPIRED, kubeconfig};
    use crate::kubeadm::kubelet_files::INSTANCE;
    use crate::testing::fixture::Fixture;

    const KEPT: &str =
        "kind: KubeletConfiguration\ncgroupDriver: systemd\nevictionHard:\n  memory.available: 100Mi\n";

    async fn check(there: &str, lost: &str, patch: Option<&str>) -> Result<String, String> {
        judge(there, lost, patch, None).await
    }

    async fn judge(
        there: &str,
        lost: &str,
        patch: Option<&str>,
        next: Option<&str>,
    ) -> Result<String, String> {
        on(Fixture::default(), there, lost, patch, next).await
    }

    async fn on(
        fixture: Fixture,
        there: &str,
        lost: &str,
        patch: Option<&str>,
        next: Option<&str>,
    ) -> Result<String, String> {
        let mut fixture = fixture.file("/var/lib/kubelet/config.yaml", there);
        let mut args = vec![("overwrite_edits", Value::Text(lost.into()))];
        if let Some(patch) = patch {
            args.push(("patches", Value::Text("/p".into())));
            fixture = fixture.says("grep -Ra  /p", &format!("/p/kubeletconfiguration.yaml:{patch}\n"));
        }
        if let Some(next) = next {
            args.push(("from", Value::Path("c.yaml".into())));
            fixture = fixture.file("/playbooks/c.yaml", next);
        }
        let map = json!({ "metadata": { "name": "kubelet-config" }, "data": { "kubelet": KEPT } });
        fixture.cluster.put("/api/v1/namespaces/kube-system/configmaps/kubelet-config", map);
        super::check(&fixture.step(&args))
            .await
            .map(|note| note.to_string())
            .map_err(|failure| failure.message)
    }

    #[tokio::test]
    async fn refuses_a_cluster_that_kubeadm_did_not_create() {
        let fixture = Fixture::default();
        let failure = super::check(&fixture.step(&[])).await.unwrap_err();
        assert_eq!(failure.message, "ConfigMap kube-system/kubeadm-config not found");
        assert!(failure.certain);
        let data = json!({ "ClusterConfiguration": "kind: ClusterConfiguration\n" });
        let map = json!({ "metadata": { "name": "kubeadm-config" }, "data": data });
        fixture.cluster.put("/api/v1/namespaces/kube-system/configmaps/kubeadm-config", map);
        let text = super::check(&fixture.step(&[])).await.unwrap();
        assert_eq!(text, "the cluster has no kubeadm-managed KubeletConfiguration");
    }

    #[tokio::test]
    async fn reports_only_settings_that_the_old_configuration_does_not_have() {
        let other = "kind: KubeletConfiguration\nevictionHard: { memory.available: 1Gi }\n";
        assert!(judge(KEPT, "refuse", None, Some(other)).await.is_ok());
        let edited = format!("{KEPT}maxPods: 250\n");
        let text = judge(&edited, "refuse", None, Some(other)).await.unwrap_err();
        assert!(text.contains("has maxPods: 250") && !text.contains("evictionHard"), "{text}");
        assert!(judge(&edited, "refuse", None, Some(&format!("{other}maxPods: 250\n"))).await.is_ok());
        let none = "kind: ClusterConfiguration\nfeatureGates: { PublicKeysECDSA: true }\n";
        assert!(
            judge(&edited, "refuse", None, Some(none)).await.is_ok(),
            "the KubeletConfiguration is unchanged"
        );
    }

    #[tokio::test]
    async fn reports_manual_changes() {
        let well = format!("{KEPT}syncFrequency: 0s\nresolvConf: /etc/resolv.conf\n");
        assert_eq!(
            check(&well, "refuse", None).await.unwrap(),
            "the kubelet configuration on 1 node matches kubeadm's"
        );
        let edited = format!("{well}maxPods: 250\nserializeImagePulls: false\n").replace("100Mi", "1Gi");
        let text = check(&edited, "refuse", None).await.unwrap_err();
        assert_eq!(
            text,
            "n1: /var/lib/kubelet/config.yaml has evictionHard.memory.available: \"1Gi\", but the cluster's configuration has \"100Mi\": kubeadm \
             would change it; n1: /var/lib/kubelet/config.yaml has maxPods: 250, which is not in the \
             cluster's configuration: kubeadm would remove it; n1: /var/lib/kubelet/config.yaml has serializeImagePulls: false, which \
             is not in the cluster's configuration: kubeadm would remove it"
        );
        assert!(check(&edited, "allow", None).await.unwrap().contains("warning: n1: "));
        assert!(check(&format!("{well}maxPods: 250\n"), "refuse", Some("maxPods: 250")).await.is_ok());
    }

    #[tokio::test]
    async fn a_value_of_the_node_is_lost_unless_kubeadm_writes_it_again() {
        let resolved = || Fixture::default().says(RESOLVED.1, "active\n");
        let instance =
            || Fixture::default().file(INSTANCE, "containerRuntimeEndpoint: unix:///var/run/crio.sock\n");
        for (fixture, line, is_lost) in [
            (resolved(), "resolvConf: /run/systemd/resolve/resolv.conf", false),
            (Fixture::default(), "resolvConf: /run/systemd/resolve/resolv.conf", true),
            (resolved(), "resolvConf: /etc/resolv.conf", true),
            (Fixture::default(), "resolvConf: \"\"", true),
            (Fixture::default().says(SHOW, &unit("--resolv-conf=/own")), "resolvConf: /other", false),
            (instance(), "containerRuntimeEndpoint: unix:///run/crio.sock", false),
            (instance(), "containerRuntimeEndpoint: unix:///run/own.sock", true),
        ] {
            let there = format!("{KEPT}{line}\n");
            assert_eq!(on(fixture, &there, "refuse", None, None).await.is_err(), is_lost, "{line}");
        }
        let text = on(resolved(), KEPT, "refuse", None, None).await.unwrap();
        assert!(text.contains("warning: n1: /var/lib/kubelet/config.yaml does not set resolvConf"), "{text}");
    }

    #[tokio::test]
    async fn dangerous_losses_cannot_be_allowed() {
        let swap = || Fixture::default().file("/proc/swaps", "Filename\n/dev/sda2\n");
        let flag = Fixture::default().says(SHOW, &unit("--cpu-manager-policy=static"));
        for (fixture, there, is_dangerous) in [
            (Fixture::default(), "cgroupDriver: cgroupfs", true),
            (Fixture::default(), "cpuManagerPolicy: static", true),
            (Fixture::default(), "cpuManagerPolicy: none", false),
            (flag, "cpuManagerPolicy: static", false),
            (Fixture::default(), "failSwapOn: false", false),
            (swap(), "failSwapOn: false", true),
        ] {
            assert_eq!(on(fixture, there, "allow", None, None).await.is_err(), is_dangerous, "{there}");
        }
    }

    #[tokio::test]
    async fn a_setting_is_not_lost_if_the_kubelet_gets_it_elsewhere() {
        let with = |flag: &str| {
            let drop_in = "maxPods: 250\nevictionHard: { memory.available: 1Gi }\n";
            Fixture::default().says(SHOW, &unit(flag)).file("/d/own.conf", drop_in)
        };
        let edited = format!("{KEPT}maxPods: 250\n").replace("100Mi", "1Gi");
        assert!(
            !on(with("--config-dir=/d"), &edited, "refuse", None, None).await.unwrap().contains("warning")
        );
        let text = on(with("--config=/d/own.conf"), &edited, "refuse", None, None).await.unwrap();
        assert!(text.contains("warning: n1: the kubelet reads /d/own.conf"), "{text}");
    }

    #[tokio::test]
    async fn a_new_configuration_needs_a_kubelet_that_can_start_again() {
        let fixture = Fixture::default().file("/etc/kubernetes/kubelet.conf", &kubeconfig(EXPIRED));
        let text = on(fixture, KEPT, "allow", None, Some("kind: KubeletConfiguration\nmaxPods: 9\n"))
            .await
            .unwrap_err();
        assert!(text.contains("kubelet.conf expired"), "{text}");
    }
}
