//! `upload cluster configuration` and `upload kubelet configuration`: change the configuration in
//! kubeadm's ConfigMap. This has no immediate effect on the nodes. Separate steps apply it to each node.

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::{Advice, Failure, Remedy};
use runtime::action::{Action, Check, Context, Progress};
use serde_json::Value as Json;

use crate::components::configuration::{CLUSTER, ConfigurationKind, StoredConfiguration, differences};
use crate::components::yaml::yaml;
use crate::kubeadm::ask_kubeadm;
use crate::kubeadm::reconfigure::change_file;
use crate::release::removed_flags;
use crate::verb::{Result, done, needs_with, text_fields};
use crate::{api, args};

/// The fields of a ClusterConfiguration that only affect the manifests of static pods.
const CLUSTER_MAY: [&str; 6] =
    ["apiServer.", "controllerManager.", "scheduler.", "etcd.local.", "featureGates.", "imageRepository"];

/// Exceptions from these fields: names in certificates, which need new certificates, and the data folder.
const CLUSTER_MAY_NOT: [(&str, &str); 4] = [
    ("apiServer.certSANs", "regenerate the API server certificate: `kubeadm init phase certs apiserver`"),
    ("etcd.local.serverCertSANs", "regenerate the etcd certificate: `kubeadm init phase certs etcd-server`"),
    ("etcd.local.peerCertSANs", "regenerate the etcd certificate: `kubeadm init phase certs etcd-peer`"),
    ("etcd.local.dataDir", "stop the etcd member and move its data first"),
];

/// The fields of a KubeletConfiguration that need more than a restart of the kubelet.
const KUBELET_MAY_NOT: [(&str, &str); 2] = [
    (
        "cgroupDriver",
        "change the container runtime as well: https://kubernetes.io/docs/tasks/administer-cluster/kubeadm/configure-cgroup-driver/",
    ),
    ("staticPodPath", "move the control plane manifests as well"),
];

/// Implements both verbs. The field is the configuration to change.
pub(crate) struct UploadConfiguration(pub(crate) &'static ConfigurationKind);

#[async_trait]
impl Action for UploadConfiguration {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let kind = self.0;
        let kube = api::client(&cx.ports)?;
        let kept = kind.read(&kube).await?;
        let Some(wanted) = validated(cx, kind, &kept).await? else {
            return Ok(done(format!("the file contains no {}", kind.name)));
        };
        let paths = differences(&kept.value, &wanted);
        if paths.is_empty() {
            return Ok(done(format!("the {} already has these values", kind.name)));
        }

        let mut changes = change_file::describe(&kept.value, &wanted);
        if changes.is_empty() {
            changes.push(format!("reorder or reformat {}", paths.join(", ")));
        }

        let reflected = kept.annotation.map(|annotation| ("reflected", annotation));
        let before = text_fields([("text", kept.text)].into_iter().chain(reflected));
        Ok(needs_with("", changes.join(", "), before))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let kind = self.0;
        let kube = api::client(&cx.ports)?;
        let kept = kind.read(&kube).await?;
        if let Some(wanted) = validated(cx, kind, &kept).await? {
            // Nodes without a mark use the configuration from before the first change.
            let reflected = kept.reflected_by(None).to_string();
            kind.write(&kube, &yaml(&wanted), Some(&reflected)).await?;
        }
        Ok(Progress::Done(Value::None))
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let Some(text) = before.get("text").and_then(Value::as_text) else { return Ok(()) };
        let kube = api::client(&cx.ports)?;
        self.0.write(&kube, text, before.get("reflected").and_then(Value::as_text)).await
    }
}

/// Returns the configuration to come, for a check with the argument `from`: the one that is there where the file says nothing of it. `None`
/// without the argument.
pub(crate) async fn next(
    cx: &Context,
    kind: &ConfigurationKind,
    kept: &StoredConfiguration,
) -> Result<Option<Json>> {
    match cx.args.get("from") {
        None | Some(Value::None) => Ok(None),
        Some(_) => Ok(Some(wanted(cx, kind, kept).await?.unwrap_or_else(|| kept.value.clone()))),
    }
}

/// Returns a warning for each document in the file `from` that kup does not apply.
pub(crate) async fn ignored(cx: &Context) -> Result<Vec<String>> {
    match cx.args.get("from") {
        None | Some(Value::None) => Ok(Vec::new()),
        Some(_) => change_file::ignored(cx, &args::path(cx, "from")?.display().to_string()).await,
    }
}

/// Returns the new configuration, or `None` if the file does not contain this kind.
async fn wanted(cx: &Context, kind: &ConfigurationKind, kept: &StoredConfiguration) -> Result<Option<Json>> {
    let path = args::path(cx, "from")?.display().to_string();
    let Some(changes) = change_file::read(cx, &path, kind).await? else { return Ok(None) };

    let keep = args::is(cx, "omitted", "keep");
    let change_file::MergedConfiguration { value: wanted, omitted } =
        change_file::merged(&kept.value, &changes, keep);
    if let Some(text) = kept.version().and_then(|now| removed_flags::of_kubeadm(&wanted, now.minor()).pop()) {
        let hint = format!(
            "set it to `null` under `featureGates` in {path}: kubeadm cannot generate static pods with it"
        );
        return Err(Failure::last(text).with_hint(hint).for_certain());
    }

    let paths = differences(&kept.value, &wanted);
    if paths.is_empty() {
        return Ok(Some(kept.value.clone()));
    }

    refuse_fields(kind, &paths)?;
    change_file::check_flags(&path, &kept.value, &changes)?;
    if !omitted.is_empty() && !keep && !args::is(cx, "omitted", "remove") {
        return Err(undecided(kind, &path, &omitted));
    }

    Ok(Some(wanted))
}

/// Does the same as [`wanted`], and lets kubeadm validate a configuration that differs.
async fn validated(
    cx: &Context,
    kind: &ConfigurationKind,
    kept: &StoredConfiguration,
) -> Result<Option<Json>> {
    let wanted = wanted(cx, kind, kept).await?;
    if let Some(wanted) = wanted.as_ref().filter(|wanted| **wanted != kept.value) {
        let path = args::path(cx, "from")?.display().to_string();
        ask_kubeadm::validate(cx, kind, wanted, &path).await?;
    }
    Ok(wanted)
}

/// Returns the failure for entries that the file leaves out, if no setting says what happens to them.
fn undecided(kind: &ConfigurationKind, path: &str, omitted: &[String]) -> Failure {
    let text = format!("{path} omits entries of the current {}: {}", kind.name, omitted.join(", "));
    let keep = Remedy::set("omitted", "keep");
    let hint = Advice::new("keep them with ", keep, ", or remove them with `--set omitted=remove`");
    Failure::last(text).with_hint(hint).for_certain()
}

/// Refuses changes of fields that need more than new manifests, or than a restart of the kubelets.
fn refuse_fields(kind: &ConfigurationKind, paths: &[String]) -> Result<()> {
    let refused: Vec<(&String, &str)> =
        paths.iter().filter_map(|path| Some((path, refusal(kind, path)?))).collect();
    if refused.is_empty() {
        return Ok(());
    }
    let names: Vec<String> = refused.iter().map(|(path, _)| format!("`{path}`")).collect();
    let mut hints: Vec<String> = Vec::new();
    for (path, hint) in &refused {
        // Show a hint only once if it applies to several fields.
        match refused.iter().filter(|(_, other)| other == hint).count() {
            1 if refused.len() > 1 => hints.push(format!("{path}: {hint}")),
            _ if hints.iter().any(|known| known == hint) => {}
            _ => hints.push(hint.to_string()),
        }
    }
    let text = format!("{} in the {} cannot be changed this way", names.join(", "), kind.name);
    Err(Failure::last(text).with_hint(hints.join("; ")).for_certain())
}

/// Returns the hint for a field that cannot be changed like this, or `None` if it can.
fn refusal(kind: &ConfigurationKind, path: &str) -> Option<&'static str> {
    let is_cluster = kind.name == CLUSTER.name;
    let more: &[(&str, &'static str)] = if is_cluster { &CLUSTER_MAY_NOT } else { &KUBELET_MAY_NOT };
    if let Some((_, hint)) = more.iter().find(|(one, _)| path.starts_with(one)) {
        return Some(hint);
    }
    match path {
        "apiVersion" | "kind" => {
            Some("use the cluster's current apiVersion: kubeadm converts it during the next upgrade")
        }
        "kubernetesVersion" => Some("to upgrade, use std/kubeadm-minor or std/kubeadm-patch"),
        _ if is_cluster && !CLUSTER_MAY.iter().any(|one| path.starts_with(one)) => Some(
            "this file can set flags, volumes, images and feature gates: apiServer, controllerManager, scheduler, etcd.local, featureGates, imageRepository",
        ),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::components::configuration::REFLECTED;
    use crate::document::documents;
    use crate::testing::fixture::{Fixture, perform};

    const UPLOAD: UploadConfiguration = UploadConfiguration(&CLUSTER);
    const MAP: &str = "/api/v1/namespaces/kube-system/configmaps/kubeadm-config";
    const NOW: &str = "apiServer:\n  timeoutForControlPlane: 4m0s\netcd:\n  local:\n    dataDir: /var/lib/etcd\nkind: ClusterConfiguration\n\
         kubernetesVersion: v1.33.4\nnetworking:\n  podSubnet: 10.244.0.0/16\n";

    fn cluster(file: &str) -> Fixture {
        let fixture = Fixture::default().file("/playbooks/c.yaml", file);
        let map = json!({ "metadata": { "name": "kubeadm-config" }, "data": { "ClusterConfiguration": NOW, "other": "x" } });
        fixture.cluster.put(MAP, map);
        fixture
    }

    fn from() -> (&'static str, Value) {
        ("from", Value::Path("c.yaml".into()))
    }

    /// Returns a step in a cluster with a control plane node, whose kubeadm accepts everything.
    fn with_kubeadm(fixture: Fixture) -> (Fixture, Context) {
        let script = runtime::shell_script::code(include_str!("../../packages/ask.sh"));
        let command = format!("sh -c {script} kup-ask kubeadm kubeadm config validate --config /dev/stdin");
        let fixture = fixture.says(&command, "ok\n");
        let mut cx = fixture.step(&[from()]);
        std::sync::Arc::make_mut(&mut cx.inventory).nodes[0].control_plane = true;
        (fixture, cx)
    }

    #[tokio::test]
    async fn adds_a_flag_and_records_the_old_configuration() {
        let fixture =
            cluster("kind: ClusterConfiguration\napiServer:\n  extraArgs:\n  - name: v\n    value: \"2\"\n");
        let (fixture, cx) = with_kubeadm(fixture);
        let Ok(Check::Needs { desired: then, undo_state: before, .. }) = UPLOAD.check(&cx).await else {
            panic!()
        };
        assert_eq!(then, "add apiServer.extraArgs[v]=\"2\"");
        perform(&UPLOAD, &cx).await.unwrap();
        let map = fixture.cluster.get(MAP);
        let text = map["data"]["ClusterConfiguration"].as_str().unwrap();
        assert!(
            text.starts_with(
                "apiServer:\n  timeoutForControlPlane: 4m0s\n  extraArgs:\n  - name: v\n    value: \"2\"\n"
            ),
            "{text}"
        );
        assert_eq!(map["data"]["other"], "x");
        let kept = StoredConfiguration {
            text: String::new(),
            value: documents(NOW).unwrap().remove(0),
            annotation: None,
            rollback_window: None,
        };
        assert_eq!(map["metadata"]["annotations"][REFLECTED], kept.reflection().to_string());
        assert!(matches!(UPLOAD.check(&cx).await, Ok(Check::Done(_))));
        UPLOAD.undo(&cx, &before).await.unwrap();
        let map = fixture.cluster.get(MAP);
        assert_eq!(map["data"]["ClusterConfiguration"], NOW);
        assert_eq!(map["metadata"]["annotations"].get(REFLECTED), None);
    }

    #[tokio::test]
    async fn refuses_other_changes_with_a_hint() {
        for (file, path, hint) in [
            ("kubernetesVersion: v1.34.2", "kubernetesVersion", "std/kubeadm-minor"),
            ("featureGates: { EtcdLearnerMode: true }", "EtcdLearnerMode, which was removed", "`null`"),
            ("networking: { podSubnet: 10.0.0.0/8 }", "networking.podSubnet", "flags"),
            ("apiServer: { certSANs: [a.b] }", "apiServer.certSANs", "certs apiserver"),
            ("etcd: { local: { dataDir: /data } }", "etcd.local.dataDir", "move its data"),
            ("etcd: { local: null, external: { endpoints: [a] } }", "etcd.external", "flags"),
        ] {
            let fixture = cluster(&format!("kind: ClusterConfiguration\n{file}\n"));
            let failure = UPLOAD.check(&fixture.step(&[from()])).await.unwrap_err();
            assert!(failure.message.contains(path) && failure.hint.contains(hint), "{failure:?}");
        }
    }

    #[tokio::test]
    async fn skips_a_file_without_this_kind_and_rejects_one_without_any() {
        let fixture = cluster("kind: KubeletConfiguration\nmaxPods: 150\n");
        assert!(matches!(UPLOAD.check(&fixture.step(&[from()])).await, Ok(Check::Done(_))));
        for (file, why) in
            [("a: [", "/playbooks/c.yaml: invalid YAML at line "), ("a: 1\n", "contains neither")]
        {
            let failure = UPLOAD.check(&cluster(file).step(&[from()])).await.unwrap_err();
            assert!(failure.message.contains(why), "{failure:?}");
        }
    }
}
