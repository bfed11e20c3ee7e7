//! `check kubelet configuration`: checks that kubeadm would write the same configuration for each kubelet as the node has now.
//! kubeadm builds it from the configuration stored in the cluster and a folder of patches. An upgrade loses manual changes on a node.

use engine::inventory::Node;
use engine::problem::{Failure, Note};
use runtime::action::Context;
use serde_json::{Value as Json, json};

use crate::checks::Findings;
use crate::components::configuration::{KUBELET, refuse_other_clusters};
use crate::components::settings::{self, Holds, Kubelet};
use crate::finding::{DANGEROUS_LOSS, LOST_FLAG};
use crate::host::facts::{self, NamedCommand};
use crate::host::{Host, try_together};
use crate::kubeadm::kubelet_certificate::{self, SOON};
use crate::kubeadm::kubelet_files::INSTANCE;
use crate::kubeadm::patches::Patches;
use crate::kubeadm::reconfigure::upload_configuration;
use crate::kubeadm::{options, overwrite_edits};
use crate::preflight::check_machines::{SWAPS, has_swap};
use crate::verb::{Result, count};
use crate::{api, args, document};

/// While systemd-resolved runs, kubeadm sets `resolvConf` to this file, unless the configuration of the cluster has a value.
/// kubernetes/kubernetes: cmd/kubeadm/app/componentconfigs/kubelet_unix.go.
const RESOLVED: NamedCommand = ("resolved", "systemctl is-active systemd-resolved");
const RESOLVED_FILE: &str = "/run/systemd/resolve/resolv.conf";

const RESOLV_CONF: &str = "resolvConf";
const SOCKET: &str = "containerRuntimeEndpoint";

const HINT: &str = "move shared settings to the cluster's KubeletConfiguration (`kup run \
    std/kubeadm-config --set from=FILE --set omitted=keep`) and per-node settings to a kubeadm patches \
    directory, or accept losing them";

const KEEP: &str = "move this setting to the cluster's KubeletConfiguration (`kup run std/kubeadm-config \
    --set from=FILE --set omitted=keep`), or to a `kubeletconfiguration.yaml` patch on the node (`--set \
    patches=DIR`)";

/// Implements `check kubelet configuration`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let refuse = !args::is(cx, "lost", "allow");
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
    let then = next.as_ref().unwrap_or(&kept.value);
    let reads = nodes.iter().map(|node| wanted(cx, node, folder, then)).collect();
    let mut queries = facts::queries(&[SWAPS, RESOLVED]);
    queries.push(facts::file(INSTANCE));
    let (mut all, wanted) =
        futures::try_join!(settings::kubelets(cx, nodes.clone(), &queries), try_together(reads))?;
    let mut findings = Findings::default();
    // Settings from the old configuration may change. Only the others can be lost.
    let before = next.as_ref().map(|_| &kept.value);
    for (kubelet, wanted) in all.iter().zip(&wanted) {
        compare(kubelet, wanted, before, refuse, &mut findings);
    }
    // A new configuration restarts the kubelets. Before an upgrade, `check machines` looks at their certificates.
    if next.is_some() {
        let checks = all.iter_mut().map(|kubelet| kubelet_certificate::check(cx, kubelet, SOON, true));
        try_together(checks.collect()).await?.into_iter().for_each(|found| findings.extend(found));
    }
    findings.conclude(
        format!("the kubelet configuration on {} matches kubeadm's", count(all.len(), "node")),
        HINT,
    )
}

/// Reports the settings that a kubelet would lose.
fn compare(kubelet: &Kubelet, wanted: &Json, before: Option<&Json>, refuse: bool, findings: &mut Findings) {
    let file = settings::usual("kubelet", Holds::Configuration);
    let node = &kubelet.facts.node.name;
    let used = kubelet.path(Holds::Configuration);
    if used != file {
        let text = format!(
            "the kubelet reads {used}, so it ignores the configuration that kubeadm writes to {file}"
        );
        return findings.warn(LOST_FLAG.on(node, text).with_hint(format!("maintain {used} yourself")));
    }
    let files = kubelet.files.split_first().filter(|((path, _), _)| path == file);
    let Some(((_, there), drop_ins)) = files else { return };
    let mut wanted = wanted.clone();
    if wanted[RESOLV_CONF].is_null() && matches!(kubelet.facts.of(RESOLVED.0).trim(), "active" | "activating")
    {
        wanted[RESOLV_CONF] = json!(RESOLVED_FILE);
    }
    let wanted = &wanted;
    // A drop-in or a flag has the last word, and kubeadm does not change it.
    let is_overridden = |path: &str| {
        has_flag(kubelet, path) || drop_ins.iter().any(|(_, drop_in)| !at(drop_in, path).is_null())
    };

    // A new configuration is meant to add settings.
    for (key, value) in wanted.as_object().into_iter().flatten().filter(|_| before.is_none()) {
        if there[key].is_null()
            && !is_empty(value)
            && !is_overridden(key)
            && !["apiVersion", "kind"].contains(&key.as_str())
        {
            findings.warn(
                LOST_FLAG.on(node, format!("{file} does not set {key}: {value}: kubeadm would add it")),
            );
        }
    }

    for (path, text) in lost("", there, wanted, before) {
        if is_overridden(&path) || stays(kubelet, &path, there, wanted) {
            continue;
        }
        let text = format!("{file} {text}");
        match danger(kubelet, &path, there, wanted) {
            Some(why) => {
                findings.refuse(DANGEROUS_LOSS.on(node, format!("{text}, and {why}")).with_hint(KEEP))
            }
            None => findings.put(refuse, LOST_FLAG.on(node, text)),
        }
    }
}

/// Returns whether a flag of the kubelet overrides a field. `cpuManagerPolicy` has the flag `--cpu-manager-policy`.
fn has_flag(kubelet: &Kubelet, path: &str) -> bool {
    let mut flags = kubelet.sources.iter().flat_map(|source| source.flags.keys());
    flags.any(|flag| flag.replace('-', "").eq_ignore_ascii_case(path))
}

/// Returns whether a kubelet keeps a value that differs from the configuration of the cluster. It is the default of the kubelet,
/// or kubeadm has it in a place of its own for this node.
fn stays(kubelet: &Kubelet, path: &str, there: &Json, wanted: &Json) -> bool {
    let Some(value) = there[path].as_str() else { return false };
    match path {
        RESOLV_CONF => wanted[path].is_null() && value == "/etc/resolv.conf",
        SOCKET => {
            let instance = document::object(kubelet.facts.of(INSTANCE)).unwrap_or_default();
            let places =
                [instance[path].as_str(), kubelet.facts.node.cri_socket.as_deref(), wanted[path].as_str()];
            let then = places.into_iter().flatten().find(|socket| !socket.is_empty());
            let plain = |socket: &str| socket.trim_start_matches("unix://").replace("/var/run/", "/run/");
            value.is_empty() || plain(value) == plain(then.unwrap_or("/run/containerd/containerd.sock"))
        }
        _ => false,
    }
}

/// Returns the configuration that kubeadm would write on a node. The node may not have the folder of patches.
async fn wanted(cx: &Context, node: &Node, folder: Option<&str>, kept: &Json) -> Result<Json> {
    let mut wanted = kept.clone();
    if let Some(folder) = folder
        && let Some(patches) = Patches::read(&Host::named(cx, node), folder).await?
    {
        patches
            .apply("kubeletconfiguration", &mut wanted)
            .map_err(|why| Failure::last(format!("{}: {why}", node.name)).with_hint("fix the patch"))?;
    }
    Ok(wanted)
}

/// Returns the value at a path such as `evictionHard.memory.available`, whose keys can contain dots.
fn at<'a>(document: &'a Json, path: &str) -> &'a Json {
    let inner = path.match_indices('.').map(|(dot, _)| at(&document[&path[..dot]], &path[dot + 1..]));
    inner.chain([&document[path]]).find(|value| !value.is_null()).unwrap_or(&Json::Null)
}

/// Returns the effect if it is dangerous for this kubelet to lose a setting.
fn danger(kubelet: &Kubelet, path: &str, there: &Json, wanted: &Json) -> Option<&'static str> {
    let plain = |value: &Json| (!value.is_null()).then(|| value.to_string().trim_matches('"').to_string());
    let matters = match path {
        "failSwapOn" => has_swap(&kubelet.facts),
        "failCgroupV1" => kubelet.facts.node.cgroup == "v1",
        _ => true,
    };
    overwrite_edits::effect("kubelet", path, plain(&there[path]).as_deref(), plain(&wanted[path]).as_deref())
        .filter(|_| matters)
}

/// Returns the settings that are there and would be others or none, each with its path and a text.
fn lost(path: &str, there: &Json, wanted: &Json, before: Option<&Json>) -> Vec<(String, String)> {
    if let Json::Object(fields) = there {
        let mut found = Vec::new();
        for (key, value) in fields {
            let inner = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
            found.extend(lost(&inner, value, &wanted[key], before.map(|before| &before[key])));
        }
        return found;
    }
    let fate = match wanted {
        _ if there == wanted || before == Some(there) => return Vec::new(),
        // kubeadm writes out what is not set: `0s`, `0`, and empty lists. An empty `resolvConf` turns the file off.
        Json::Null if is_unset(there) && path != RESOLV_CONF => return Vec::new(),
        Json::Null => "which is not in the cluster's configuration: kubeadm would remove it".to_string(),
        other => format!("but the cluster's configuration has {other}: kubeadm would change it"),
    };
    vec![(path.to_string(), format!("has {path}: {there}, {fate}"))]
}

/// Returns whether a value has no effect, and neither has any of its parts.
fn is_empty(value: &Json) -> bool {
    value.as_object().map_or(is_unset(value), |fields| fields.values().all(is_empty))
}

fn is_unset(value: &Json) -> bool {
    match value {
        Json::Null => true,
        Json::Bool(_) => false,
        Json::Number(number) => number.as_f64() == Some(0.0),
        Json::String(text) => matches!(text.as_str(), "" | "0" | "0s"),
        Json::Array(items) => items.is_empty(),
        Json::Object(fields) => fields.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use dsl::value::Value;
    use serde_json::json;

    use super::*;
    use crate::components::settings::tests::{SHOW, unit};
    use crate::kubeadm::kubelet_certificate::tests::{EXPIRED, kubeconfig};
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
        let mut args = vec![("lost", Value::Text(lost.into()))];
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
