//! Finds the settings that the components of a node really use. `kubeadm/settings.toml` lists all places. A node that has its
//! settings in the usual places costs one command.

use engine::inventory::Node;
use indexmap::IndexMap;
use k8s_openapi::api::core::v1::ConfigMap;
use runtime::action::Context;
use serde::Deserialize;
use serde_json::Value as Json;

use crate::api;
use crate::dated_table::{DatedTable, table};
use crate::document::{self, merge};
use crate::host::facts::{self, FactQuery, HostFacts};
use crate::host::flags::{self, Flags};
use crate::host::quote::quoted_if_needed;
use crate::host::{systemd, try_together};
use crate::verb::Result;

#[derive(Deserialize)]
pub(crate) struct SettingsTable {
    kubelet: KubeletUnit,
    proxy: ProxyMap,
    place: Vec<Place>,
}

#[derive(Deserialize)]
struct KubeletUnit {
    unit: String,
    kubeadm_flags: String,
    user_flags: Vec<String>,
}

#[derive(Deserialize)]
struct ProxyMap {
    config_map: String,
    key: String,
}

/// Flags of a component that name a file or a folder.
#[derive(Deserialize)]
struct Place {
    component: String,
    flags: Vec<String>,
    holds: PathContent,
    default: Option<String>,
}

/// The content of a file or a folder that a flag names.
#[derive(Clone, Copy, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum PathContent {
    Configuration,
    DropIns,
    Keys,
    Kubeconfig,
    Data,
}

pub(crate) static TABLE: DatedTable<SettingsTable> = table!("settings.toml" in "../kubeadm");

const KUBELET: &str = "kubelet";

/// The kubelet settings that are off by default, and that kubeadm then leaves out. kubernetes/kubelet: config/v1beta1/types.go.
pub(crate) const OMITTED_IF_FALSE: [&str; 5] = [
    "enableContentionProfiling",
    "kernelMemcgNotification",
    "protectKernelDefaults",
    "runOnce",
    "serverTLSBootstrap",
];

fn places(component: &str, holds: PathContent) -> impl Iterator<Item = &'static Place> {
    TABLE.place.iter().filter(move |place| place.component == component && place.holds == holds)
}

/// Returns the path that a component uses without a flag; empty if there is none.
pub(crate) fn usual(component: &str, holds: PathContent) -> &'static str {
    places(component, holds).find_map(|place| place.default.as_deref()).unwrap_or_default()
}

/// The flags of a kubelet that come from one place.
pub(crate) struct FlagSource {
    /// The place, for messages.
    pub(crate) place: String,
    /// Whether kubeadm writes this place.
    pub(crate) is_kubeadms: bool,
    pub(crate) flags: Flags,
}

/// The settings with which the kubelet of a node starts next time.
pub(crate) struct KubeletSettings {
    /// All answers of the node.
    pub(crate) facts: HostFacts,
    /// Its flags, in the order of its command line.
    pub(crate) sources: Vec<FlagSource>,
    /// Its configuration file and the drop-ins, each with its path, in the order in which they apply.
    pub(crate) files: Vec<(String, Json)>,
    /// The result of all these files.
    pub(crate) configuration: Json,
}

/// Reads the kubelets of many nodes, except on Windows. The first command also runs `queries`.
pub(crate) async fn kubelets(
    cx: &Context,
    nodes: Vec<&Node>,
    queries: &[FactQuery],
) -> Result<Vec<KubeletSettings>> {
    let nodes = nodes.into_iter().filter(|node| !node.windows);
    try_together(nodes.map(|node| KubeletSettings::read(cx, node, queries.to_vec())).collect()).await
}

/// The name of the command that shows the unit.
const UNIT: &str = "unit";

impl KubeletSettings {
    /// Reads the kubelet of a node. The first command also runs `queries`.
    pub(crate) async fn read(
        cx: &Context,
        node: &Node,
        mut queries: Vec<FactQuery>,
    ) -> Result<KubeletSettings> {
        const PROPERTIES: &str =
            "ExecStart,Environment,EnvironmentFiles,DropInPaths,MainPID,NeedDaemonReload";
        let show = format!("systemctl show {} -p {PROPERTIES}", quoted_if_needed(&TABLE.kubelet.unit));
        queries.push((UNIT.to_string(), show));
        queries.extend(environment_files("").into_iter().map(facts::file));
        queries.push(facts::file(usual(KUBELET, PathContent::Configuration)));
        let mut facts = HostFacts::read(cx, node, queries).await?;
        let unit = facts.of(UNIT);
        let mut more: Vec<FactQuery> = environment_files(unit).into_iter().map(facts::file).collect();
        more.extend(running(unit).as_deref().map(facts::file));
        facts.add(cx, more).await?;
        let sources = flag_sources(&facts);
        let mut kubelet = KubeletSettings { facts, sources, files: Vec::new(), configuration: Json::Null };
        let file = kubelet.path(PathContent::Configuration);
        let folder = kubelet.path(PathContent::DropIns);
        let mut more = vec![facts::file(&file)];
        more.extend((!folder.is_empty()).then(|| facts::folder(&folder)));
        kubelet.facts.add(cx, more).await?;
        // kubernetes/kubernetes: cmd/kubelet/app/server.go, `mergeKubeletConfigurations`.
        let drop_ins =
            kubelet.facts.files_in(&folder).into_iter().filter(|(path, _)| path.ends_with(".conf"));
        let main = (file.clone(), kubelet.facts.of(&file).to_string());
        for (path, text) in [main].into_iter().chain(drop_ins) {
            let Some(document) = document::object(&text) else { continue };
            merge(&mut kubelet.configuration, &document);
            kubelet.files.push((path, document));
        }
        Ok(kubelet)
    }

    /// Returns the last value of a flag.
    pub(crate) fn flag(&self, name: &str) -> Option<&str> {
        self.sources.iter().rev().find_map(|source| source.flags.get(name)).map(String::as_str)
    }

    /// Returns all flags that the kubelet would get if one of its environment files had this text.
    pub(crate) fn flags_with(&mut self, path: &str, text: &str) -> Flags {
        let real = self.facts.of(path).to_string();
        self.facts.set(path, text.to_string());
        let all = flags::collect(flag_sources(&self.facts).into_iter().flat_map(|source| source.flags));
        self.facts.set(path, real);
        all
    }

    /// Returns the path of a file or a folder of the kubelet; empty if it has none.
    pub(crate) fn path(&self, holds: PathContent) -> String {
        let given = places(KUBELET, holds).flat_map(|place| &place.flags).find_map(|flag| self.flag(flag));
        given.unwrap_or(usual(KUBELET, holds)).trim_end_matches('/').to_string()
    }

    /// Returns whether a setting is turned off. The flag overrides the field of the configuration.
    pub(crate) fn is_off(&self, flag: &str, field: &str) -> bool {
        self.flag(flag).map_or(self.configuration[field] == false, |value| flags::truth(value) == Some(false))
    }

    /// Returns whether the files of the unit have changed since systemd read them. systemd then shows old settings.
    pub(crate) fn is_outdated(&self) -> bool {
        systemd::property(self.facts.of(UNIT), "NeedDaemonReload") == "yes"
    }
}

/// Returns the environment files in the output of `systemctl show`, or else the usual ones.
fn environment_files(unit: &str) -> Vec<&str> {
    let named: Vec<&str> = systemd::environment_files(unit).collect();
    let usual = [&TABLE.kubelet.kubeadm_flags].into_iter().chain(&TABLE.kubelet.user_flags);
    if named.is_empty() { usual.map(String::as_str).collect() } else { named }
}

/// Returns the words of the unit's command. Its variables are not expanded.
fn command(unit: &str) -> Vec<&str> {
    let start = systemd::property(unit, "ExecStart");
    let argv = start.split_once("argv[]=").map_or(start, |(_, rest)| rest.split(" ;").next().unwrap_or(rest));
    argv.split_whitespace().collect()
}

/// Returns the file with the command line of the process, if the unit starts another program. Such a script hides the flags.
fn running(unit: &str) -> Option<String> {
    let is_direct = command(unit).iter().any(|word| word.rsplit('/').next() == Some(KUBELET));
    let pid: u32 = systemd::property(unit, "MainPID").parse().ok()?;
    (!is_direct && pid > 0).then(|| format!("/proc/{pid}/cmdline"))
}

/// Returns the flags of the kubelet by the places that they come from.
fn flag_sources(facts: &HostFacts) -> Vec<FlagSource> {
    let unit = facts.of(UNIT);
    let in_unit = match systemd::property(unit, "DropInPaths") {
        "" => format!("the unit {}", TABLE.kubelet.unit),
        paths => format!("the unit {} or its drop-ins {paths}", TABLE.kubelet.unit),
    };
    let source = |(place, text): (&str, String)| FlagSource {
        place: place.to_string(),
        is_kubeadms: place == TABLE.kubelet.kubeadm_flags,
        flags: flags::of_line(&text),
    };
    let mut sources: Vec<FlagSource> = command_line(facts, &in_unit).into_iter().map(source).collect();
    if let Some(path) = running(unit) {
        let place = format!("the process started by unit {}", TABLE.kubelet.unit);
        let mut own = source((&place, facts.of(&path).replace('\0', " ")));
        own.flags.retain(|name, value| sources.iter().all(|known| known.flags.get(name) != Some(value)));
        sources.push(own);
    }
    sources
}

/// Builds the command line as systemd does. Each part has the place that it comes from; `in_unit` is that of the unit itself.
/// A variable of a file replaces the one of the unit (systemd.exec(5)).
fn command_line<'a>(facts: &'a HostFacts, in_unit: &'a str) -> Vec<(&'a str, String)> {
    let unit = facts.of(UNIT);
    let mut variables: IndexMap<String, (&str, String)> = IndexMap::new();
    // Only new versions of systemd quote a value with spaces. So each word counts as a line of a file.
    let words = systemd::property(unit, "Environment").split_whitespace().map(|word| word.trim_matches('"'));
    let words = words.collect::<Vec<_>>().join("\n");
    let files = environment_files(unit).into_iter().map(|path| (path, facts.of(path)));
    for (place, text) in [(in_unit, words.as_str())].into_iter().chain(files) {
        variables.extend(flags::variables(text).into_iter().map(|(name, value)| (name, (place, value))));
    }
    let expand = |word: String, (name, (_, value)): (&String, &(&str, String))| {
        word.replace(&format!("${{{name}}}"), value)
    };
    let command = command(unit);
    let mut parts: Vec<(&str, String)> = Vec::new();
    for word in &command {
        let name = word.strip_prefix('$').map(|name| name.trim_matches(['{', '}', '"', '\'']));
        let expanded = || variables.iter().fold(word.to_string(), expand);
        match (name, parts.last_mut()) {
            (Some(name), _) => parts.extend(variables.get(name).cloned()),
            (None, Some((place, text))) if *place == in_unit => text.extend([" ", &expanded()]),
            (None, _) => parts.push((in_unit, expanded())),
        }
    }
    // A script can use each variable.
    if !command.iter().any(|word| word.starts_with(['$', '-'])) {
        parts.extend(variables.into_values());
    }
    parts
}

/// A file or a folder that a flag of a static pod names.
pub(crate) struct PodPath {
    /// The path in the container.
    pub(crate) inside: String,
    /// The path on the node.
    pub(crate) on_node: String,
    /// The path of the mount in the container that leads there.
    pub(crate) mount: Option<String>,
}

/// Returns the files or folders that the flags of a static pod name.
pub(crate) fn of_pod(component: &str, pod: &Json, holds: PathContent) -> Vec<PodPath> {
    let flags = flags_of(component, pod);
    let named = places(component, holds).flat_map(|place| &place.flags).filter_map(|flag| flags.get(flag));
    named.map(|inside| through_mounts(component, pod, inside)).collect()
}

/// Returns the data folder of a static pod of etcd.
pub(crate) fn etcd_data(manifest: &str) -> PodPath {
    let pod = document::object(manifest).unwrap_or_default();
    let named = of_pod("etcd", &pod, PathContent::Data).pop();
    named.unwrap_or_else(|| through_mounts("etcd", &pod, usual("etcd", PathContent::Data)))
}

/// Returns the flags of a component in its pod.
pub(crate) fn flags_of(component: &str, pod: &Json) -> Flags {
    flags::of_container(container(component, pod))
}

/// Returns the container of a component in its pod.
pub(crate) fn container<'a>(component: &str, pod: &'a Json) -> &'a Json {
    let mut all = pod["spec"]["containers"].as_array().into_iter().flatten();
    all.find(|container| container["name"] == component).unwrap_or(&pod["spec"]["containers"][0])
}

/// Follows a path in the container of a component to the node.
fn through_mounts(component: &str, pod: &Json, inside: &str) -> PodPath {
    let inside = inside.trim_end_matches('/');
    let mounts = container(component, pod)["volumeMounts"].as_array().into_iter().flatten();
    let leading = mounts.filter_map(|mount| {
        let at = mount["mountPath"].as_str()?;
        let rest = inside.strip_prefix(at.trim_end_matches('/'))?;
        let mut volumes = pod["spec"]["volumes"].as_array()?.iter();
        let volume = volumes.find(|volume| volume["name"] == mount["name"])?;
        let source = volume["hostPath"]["path"].as_str()?.trim_end_matches('/');
        let below = mount["subPath"].as_str().map(|path| format!("/{path}")).unwrap_or_default();
        (rest.is_empty() || rest.starts_with('/')).then(|| (at, format!("{source}{below}{rest}")))
    });
    let (mount, on_node) = leading.max_by_key(|(at, _)| at.len()).unzip();
    let on_node = on_node.unwrap_or_else(|| inside.to_string());
    PodPath { inside: inside.to_string(), on_node, mount: mount.map(str::to_string) }
}

/// Returns the commands that read the configuration files of a static pod. Of a file with keys, they only read the lines
/// that describe its providers.
pub(crate) fn queries_of_pod(component: &str, pod: &Json) -> Vec<FactQuery> {
    let whole =
        of_pod(component, pod, PathContent::Configuration).into_iter().map(|path| facts::file(&path.on_node));
    let keys = of_pod(component, pod, PathContent::Keys).into_iter();
    whole.chain(keys.map(|path| facts::lines(&path.on_node, &["apiVersion", "kms", "endpoint"]))).collect()
}

/// Returns the first word after each use of a key in some lines of YAML or JSON. The lines need not be a complete document.
pub(crate) fn values<'a>(lines: &'a str, key: &'a str) -> impl Iterator<Item = &'a str> {
    let lines = lines.lines().filter(|line| !line.trim_start().starts_with('#'));
    lines.flat_map(move |line| {
        line.match_indices(key).filter_map(move |(at, _)| {
            let is_whole = !line[..at].ends_with(|c: char| c.is_alphanumeric() || "-/".contains(c));
            let rest = line[at + key.len()..].trim_start_matches(['"', '\'']);
            let rest = rest.strip_prefix(':').filter(|_| is_whole)?;
            rest.trim_start_matches([' ', '"', '\'']).split([' ', '"', '\'', ',', '}']).next()
        })
    })
}

/// Returns the configuration of kube-proxy with its place, or `None` if the cluster has none.
pub(crate) async fn proxy(kube: &kube::Client) -> Result<Option<(String, Json)>> {
    let ProxyMap { config_map, key } = &TABLE.proxy;
    let what = format!("read ConfigMap {config_map}");
    let map = api::find_in::<ConfigMap>(&what, kube, api::SYSTEM, config_map).await?;
    let document = map.and_then(|map| document::object(map.data?.get(key)?));
    Ok(document.map(|document| (format!("the ConfigMap {}/{config_map}", api::SYSTEM), document)))
}

#[cfg(test)]
pub(crate) mod tests;
