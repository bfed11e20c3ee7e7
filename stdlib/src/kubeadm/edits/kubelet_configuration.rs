//! Compares the configuration file of a kubelet with the one that kubeadm would write: the cluster's KubeletConfiguration, with
//! the node's patches.

use engine::inventory::Node;
use engine::problem::{Failure, Finding};
use indexmap::{IndexMap, IndexSet};
use jiff::SignedDuration;
use runtime::action::Context;
use serde_json::{Value as Json, json};

use super::advice;
use crate::checks::Findings;
use crate::components::configuration::KUBELET;
use crate::components::settings::{self, KubeletSettings, OMITTED_IF_FALSE, PathContent};
use crate::finding::{DANGEROUS_LOSS, LOST_FLAG};
use crate::host::facts::{self, NamedCommand, SWAPS, has_swap};
use crate::host::{Host, try_together};
use crate::kubeadm::kubelet_files::INSTANCE;
use crate::kubeadm::overwrite_edits;
use crate::kubeadm::patches::KubeadmPatches;
use crate::verb::Result;
use crate::{api, document};

/// While systemd-resolved runs, kubeadm sets `resolvConf` to this file, unless the configuration of the cluster has a value.
/// kubernetes/kubernetes: cmd/kubeadm/app/componentconfigs/kubelet_unix.go.
pub(crate) const RESOLVED: NamedCommand = ("resolved", "systemctl is-active systemd-resolved");
const RESOLVED_FILE: &str = "/run/systemd/resolve/resolv.conf";

const RESOLV_CONF: &str = "resolvConf";
const SOCKET: &str = "containerRuntimeEndpoint";

/// The settings that `std/kubeadm-config` does not change.
const FIXED: [&str; 2] = ["cgroupDriver", "staticPodPath"];

/// The configuration that kubeadm is about to write.
pub(crate) struct ConfigurationRewrite<'a> {
    /// The KubeletConfiguration.
    pub(crate) configuration: &'a Json,
    /// The one that it replaces, for `std/kubeadm-config`. Its settings may change.
    pub(crate) before: Option<&'a Json>,
    pub(crate) patches: Option<&'a str>,
    /// Whether a lost setting blocks the run.
    pub(crate) refuse: bool,
}

impl ConfigurationRewrite<'_> {
    /// Reads the kubelets of some nodes, and reports what they would lose.
    pub(crate) async fn losses(
        &self,
        cx: &Context,
        nodes: Vec<&Node>,
        are_all_nodes: bool,
    ) -> Result<(Findings, Vec<KubeletSettings>)> {
        let reads = nodes.iter().map(|node| wanted(cx, node, self.patches, self.configuration)).collect();
        let mut queries = facts::queries(&[SWAPS, RESOLVED]);
        queries.push(facts::file(INSTANCE));
        let (kubelets, wanted) =
            futures::try_join!(settings::kubelets(cx, nodes.clone(), &queries), try_together(reads))?;

        let mut findings = Findings::default();
        let mut losses = LostSettings::new();
        for (kubelet, wanted) in kubelets.iter().zip(&wanted) {
            for (field, value, finding) in compare(kubelet, wanted, self.before, &mut findings) {
                losses.entry((field, value)).or_default().push(finding);
            }
        }
        report(losses, are_all_nodes.then_some(kubelets.len()), self.patches, self.refuse, &mut findings);
        Ok((findings, kubelets))
    }
}

/// Fails if kubeadm is about to overwrite a setting on a host. The preflight checks can be days old by now.
pub(crate) async fn protect(cx: &Context, host: &Host, patches: Option<&str>) -> Result<()> {
    let Some(stored) = KUBELET.find(&api::client(&cx.ports)?).await? else { return Ok(()) };
    let rewrite = ConfigurationRewrite { configuration: &stored.value, before: None, patches, refuse: true };
    let (findings, _) = rewrite.losses(cx, Vec::from_iter(host.node.as_deref()), false).await?;
    super::refuse_losses(cx, findings.named)
}

/// The findings for lost settings, by the top-level field and its value on the node.
type LostSettings = IndexMap<(String, Json), Vec<Finding>>;

/// Reports lost settings, with the commands that keep them. `node_count` is the size of the cluster, if all nodes were read.
fn report(
    losses: LostSettings,
    node_count: Option<usize>,
    folder: Option<&str>,
    refuse: bool,
    findings: &mut Findings,
) {
    let is_shared = |field: &str, found: &[Finding]| {
        let nodes: IndexSet<&String> = found.iter().flat_map(|finding| &finding.places).collect();
        Some(nodes.len()) == node_count && !FIXED.contains(&field)
    };
    let shared = losses.iter().filter(|((field, _), found)| is_shared(field, found));
    let shared = Json::Object(shared.map(|(edit, _)| edit.clone()).collect());

    for ((field, value), found) in losses {
        let hint = match shared.get(&field) {
            Some(_) => advice::for_all_nodes(&KUBELET, &shared),
            None => advice::kubelet_patch(folder, &field, &value),
        };
        for finding in found {
            findings.put(refuse || !finding.never.is_empty(), finding.with_hint(&hint));
        }
    }
}

/// Returns the settings that a kubelet would lose, each with its top-level field and that field's value. Adds the warnings.
fn compare(
    kubelet: &KubeletSettings,
    wanted: &Json,
    before: Option<&Json>,
    findings: &mut Findings,
) -> Vec<(String, Json, Finding)> {
    let file = settings::usual("kubelet", PathContent::Configuration);
    let node = &kubelet.facts.node.name;
    let used = kubelet.path(PathContent::Configuration);
    if used != file {
        let text = format!(
            "the kubelet reads {used}, so it ignores the configuration that kubeadm writes to {file}"
        );
        findings.warn(LOST_FLAG.on(node, text).with_hint(format!("maintain {used} yourself")));
        return Vec::new();
    }
    let files = kubelet.files.split_first().filter(|((path, _), _)| path == file);
    let Some(((_, there), drop_ins)) = files else { return Vec::new() };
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
            let text = format!("{file} does not set {key}: {value}: kubeadm would add it");
            let hint = "if the node must not get it, change it with `kubectl -n kube-system edit configmap kubelet-config`";
            findings.warn(LOST_FLAG.on(node, text).with_hint(hint));
        }
    }

    let mut losses = Vec::new();
    for (path, text) in lost("", there, wanted, before) {
        if is_overridden(&path) || stays(kubelet, &path, there, wanted) {
            continue;
        }
        let finding = match danger(kubelet, &path, there, wanted) {
            Some(why) => DANGEROUS_LOSS.on(node, format!("{file} {text}, and {why}")),
            None => LOST_FLAG.on(node, format!("{file} {text}")),
        };
        let field = path.split('.').next().unwrap_or_default();
        losses.push((field.to_string(), there[field].clone(), finding));
    }
    losses
}

/// Returns whether a flag of the kubelet overrides a field. `cpuManagerPolicy` has the flag `--cpu-manager-policy`.
fn has_flag(kubelet: &KubeletSettings, path: &str) -> bool {
    let mut flags = kubelet.sources.iter().flat_map(|source| source.flags.keys());
    flags.any(|flag| flag.replace('-', "").eq_ignore_ascii_case(path))
}

/// Returns whether a kubelet keeps a value that differs from the configuration of the cluster. It is the default of the kubelet,
/// or kubeadm has it in a place of its own for this node.
fn stays(kubelet: &KubeletSettings, path: &str, there: &Json, wanted: &Json) -> bool {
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
        && let Some(patches) = KubeadmPatches::read(&Host::named(cx, node), folder).await?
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
fn danger(kubelet: &KubeletSettings, path: &str, there: &Json, wanted: &Json) -> Option<&'static str> {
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
        // kubeadm stores the configuration again in its own spelling.
        _ if duration(there).is_some_and(|there| duration(wanted) == Some(there)) => return Vec::new(),
        Json::Null if *there == false && OMITTED_IF_FALSE.contains(&path) => return Vec::new(),
        // kubeadm writes out what is not set: `0s`, `0`, and empty lists. An empty `resolvConf` turns the file off.
        Json::Null if is_unset(there) && path != RESOLV_CONF => return Vec::new(),
        Json::Null => "which is not in the cluster's configuration: kubeadm would remove it".to_string(),
        other => format!("but the cluster's configuration has {other}: kubeadm would change it"),
    };
    vec![(path.to_string(), format!("has {path}: {there}, {fate}"))]
}

fn duration(value: &Json) -> Option<SignedDuration> {
    value.as_str()?.parse().ok()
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
    use super::*;

    #[test]
    fn an_edit_of_all_nodes_belongs_in_the_configuration_and_any_other_in_a_patch() {
        let on = |nodes: &[&str], text| Vec::from_iter(nodes.iter().map(|node| LOST_FLAG.on(node, text)));
        let losses = LostSettings::from([
            (("maxPods".to_string(), json!(250)), on(&["n1", "n2"], "all")),
            (("kubeReserved".to_string(), json!({ "cpu": "1" })), on(&["n2"], "one")),
        ]);
        let mut findings = Findings::default();
        report(losses, Some(2), None, true, &mut findings);

        let [shared, own] = &findings.named[..] else { panic!("{:?}", findings.named) };
        assert_eq!(
            Vec::from_iter(shared.hint.commands()),
            [r#"printf %s '{"kind":"KubeletConfiguration","maxPods":250}' > kubelet-config-edits.json"#]
        );
        let patch = r#"'{"kubeReserved":{"cpu":"1"}}' | sudo tee '/etc/kubernetes/patches/kubeletconfiguration-kubeReserved+merge.json'"#;
        assert!(own.hint.contains(patch), "{}", own.hint);
    }

    #[test]
    fn the_spelling_of_kubeadm_loses_nothing() {
        let there = json!({ "shutdownGracePeriod": "90s", "serverTLSBootstrap": false, "failSwapOn": false });
        let paths = |period| {
            Vec::from_iter(
                lost("", &there, &json!({ "shutdownGracePeriod": period }), None)
                    .into_iter()
                    .map(|(path, _)| path),
            )
        };
        assert_eq!(paths("1m30s"), ["failSwapOn"]);
        assert_eq!(paths("1m0s"), ["shutdownGracePeriod", "failSwapOn"]);
    }
}
