//! Predicts the static pods that kubeadm writes. It uses kubeadm's defaults, the ClusterConfiguration
//! and a folder of patches. `kubeadm upgrade` removes all other settings of a pod.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::{Map, Value as Json, json};

use crate::components::settings::{PathContent, of_pod, usual};
use crate::dated_table::{DatedTable, table};
use crate::document::merge;
use crate::host::flags;
use crate::kubeadm::emulation;
use crate::kubeadm::patches::KubeadmPatches;
use crate::release::TableDates;

/// The settings of a pod by name. Flags start with `--`. Other settings have names such as `the variable HTTP_PROXY`.
pub(crate) type PodSettings = BTreeMap<String, String>;

/// The defaults of kubeadm.
#[derive(Deserialize)]
pub(crate) struct KubeadmDefaults {
    /// How current the table is.
    #[serde(flatten)]
    pub(crate) dated: TableDates,
    spec: Vec<String>,
    container: Vec<String>,
    filled_in: Vec<String>,
    added_to: Vec<String>,
    volumes: Vec<String>,
    probes: BTreeMap<String, BTreeMap<String, u64>>,
    requests: BTreeMap<String, BTreeMap<String, String>>,
    pub(super) flags: BTreeMap<String, BTreeMap<String, String>>,
}

/// The table of kubeadm's defaults.
pub(crate) static TABLE: DatedTable<KubeadmDefaults> = table!("flags.toml");

/// The name of the setting for the folder on the node in which etcd has its data.
pub(crate) const DATA_FOLDER: &str = "the data folder";

/// Returns the name of the setting for a mount.
pub(crate) fn mount(path: &str) -> String {
    format!("the mount {path}")
}

/// Returns the settings of a component's pod, without its image. The emulated version is left out too, because
/// each upgrade sets or removes it.
pub(crate) fn settings(component: &str, pod: &Json) -> PodSettings {
    let mut all = PodSettings::new();
    for (key, value) in fields(&pod["metadata"]["annotations"]) {
        all.insert(format!("the annotation {key}"), plain(value));
    }
    for (key, value) in fields(&pod["metadata"]["labels"]) {
        all.insert(format!("the label {key}"), plain(value));
    }
    for (key, value) in others(&pod["spec"], &TABLE.spec) {
        all.insert(key.clone(), plain(value));
    }
    for container in items(&pod["spec"]["containers"]) {
        if container["name"] == component {
            of_container(component, container, &pod["spec"]["volumes"], &mut all);
        } else {
            all.insert(format!("the container {}", plain(&container["name"])), plain(&container["image"]));
        }
    }
    // Only the folder on the node matters, and not its path in the container.
    for data in of_pod(component, pod, PathContent::Data) {
        all.retain(|name, _| {
            name != "--data-dir" && data.mount.as_ref().is_none_or(|path| *name != mount(path))
        });
        all.insert(DATA_FOLDER.to_string(), data.on_node);
    }
    all
}

fn of_container(component: &str, container: &Json, volumes: &Json, all: &mut PodSettings) {
    let words = words(container);
    if let Some(program) = words.first().filter(|word| word.rsplit('/').next() != Some(component)) {
        all.insert(format!("the command {program}"), String::new());
    }
    for (name, value) in flags::pairs(words.into_iter()).filter(|(name, _)| name != emulation::FLAG) {
        let values = all.entry(format!("--{name}")).or_default();
        *values = if values.is_empty() { value } else { format!("{values}, {value}") };
    }
    for variable in items(&container["env"]) {
        let value = if variable["value"].is_null() { &variable["valueFrom"] } else { &variable["value"] };
        all.insert(format!("the variable {}", plain(&variable["name"])), plain(value));
    }
    for one in items(&container["volumeMounts"]) {
        let volume = items(volumes).find(|volume| volume["name"] == one["name"]);
        let source = volume.map_or(&Json::Null, |volume| match &volume["hostPath"]["path"] {
            Json::Null => volume,
            path => path,
        });
        all.insert(mount(&plain(&one["mountPath"])), plain(source));
    }
    for (kind, resources) in fields(&container["resources"]) {
        for (resource, amount) in fields(resources) {
            all.insert(format!("resources.{kind}.{resource}"), plain(amount));
        }
    }
    // kubeadm gives the add-ons other probes.
    for (probe, usual) in TABLE.probes.iter().filter(|_| TABLE.flags.contains_key(component)) {
        for field in usual.keys().filter(|field| !container[probe][*field].is_null()) {
            all.insert(format!("{probe}.{field}"), plain(&container[probe][field]));
        }
    }
    for (key, value) in others(container, &TABLE.container).filter(|(key, _)| *key != "args") {
        all.insert(key.clone(), plain(value));
    }
}

/// Returns the settings of a component's pod after kubeadm has written it again. `cluster` is the ClusterConfiguration, to which
/// `own_flags.rs` can add what belongs to the node. The error describes a patch that cannot be applied.
pub(crate) fn after_upgrade(
    component: &str,
    pod: &Json,
    cluster: &Json,
    patches: &KubeadmPatches,
) -> Result<PodSettings, String> {
    let mut cluster = cluster.clone();
    if component == "etcd" && cluster["etcd"]["local"]["dataDir"].as_str().is_none_or(str::is_empty) {
        merge(
            &mut cluster,
            &json!({ "etcd": { "local": { "dataDir": usual(component, PathContent::Data) } } }),
        );
    }
    let mut new = written(component, pod, &cluster);
    patches.apply(component, &mut new)?;
    Ok(settings(component, &new))
}

/// Returns a pod with only the fields that kubeadm writes, and with the settings of the ClusterConfiguration.
fn written(component: &str, there: &Json, cluster: &Json) -> Json {
    let mut pod = there.clone();
    let part = part_of(component, cluster);
    keep(pod.pointer_mut("/metadata/annotations"), |key| key.starts_with("kubeadm.kubernetes.io/"));
    keep(pod.pointer_mut("/metadata/labels"), |key| key == "component" || key == "tier");
    keep(pod.pointer_mut("/spec"), |key| TABLE.spec.contains(key));
    if let Some(Json::Array(volumes)) = pod.pointer_mut("/spec/volumes") {
        volumes.retain(|volume| is_default_volume(volume, part));
        for (name, field) in [("etcd-data", "/etcd/local/dataDir"), ("k8s-certs", "/certificatesDir")] {
            let Some(path) = cluster.pointer(field) else { continue };
            for volume in volumes.iter_mut().filter(|volume| volume["name"] == name) {
                volume["hostPath"]["path"] = path.clone();
            }
        }
        let volume =
            |extra: &Json| json!({ "name": extra["name"], "hostPath": { "path": extra["hostPath"] } });
        volumes.extend(items(&part["extraVolumes"]).map(volume));
    }
    if let Some(Json::Array(containers)) = pod.pointer_mut("/spec/containers") {
        containers.retain(|container| container["name"] == component);
        containers.iter_mut().for_each(|container| write_container(component, container, cluster));
    }
    pod
}

/// Changes the container of a component to the one that kubeadm writes.
fn write_container(component: &str, container: &mut Json, cluster: &Json) {
    let part = part_of(component, cluster);
    let rootless = cluster["featureGates"]["RootlessControlPlane"] == true;
    let command = command(component, container, cluster, part);
    keep(Some(container), |key| TABLE.container.contains(key) || (rootless && key == "securityContext"));
    container["command"] = command;
    container["env"] = items(&part["extraEnvs"]).cloned().collect();
    container["resources"] = json!({ "requests": TABLE.requests.get(component) });
    for (name, usual) in &TABLE.probes {
        if let Some(probe) = container.get_mut(name) {
            merge(probe, &json!(usual));
        }
    }
    let Some(Json::Array(mounts)) = container.get_mut("volumeMounts") else { return };
    mounts.retain(|mount| is_default_volume(mount, part));
    for data in mounts.iter_mut().filter(|mount| mount["name"] == "etcd-data") {
        data["mountPath"] = part["dataDir"].clone();
    }
    let mount = |extra: &Json| json!({ "name": extra["name"], "mountPath": extra["mountPath"] });
    mounts.extend(items(&part["extraVolumes"]).map(mount));
}

/// Returns whether kubeadm writes a volume or its mount by itself, and the configuration does not replace it.
fn is_default_volume(volume: &Json, part: &Json) -> bool {
    let name = volume["name"].as_str().unwrap_or_default();
    let numbered = name.trim_end_matches(|c: char| c.is_ascii_digit());
    let known = TABLE.volumes.iter().any(|own| own == name || (own.ends_with('-') && own == numbered));
    known && items(&part["extraVolumes"]).all(|extra| extra["name"] != name)
}

/// Returns the command that kubeadm writes. It keeps the order of the current command, because patches may refer to words by their index.
fn command(component: &str, container: &Json, cluster: &Json, part: &Json) -> Json {
    let own = &TABLE.flags[component];
    let mut extra = extra_flags(part);
    let mut command = vec![component.to_string()];
    let mut seen = Vec::new();
    for (name, value) in flags::pairs(words(container).into_iter()) {
        if seen.contains(&name) {
            continue;
        }
        let (given, rest): (Vec<_>, Vec<_>) = extra.into_iter().partition(|flag| flag.name == name);
        extra = rest;
        let template = own.get(&name).map(String::as_str);
        let answer = cluster["node"]["answers"][component][&name].as_str();
        if given.is_empty() && (template.is_some() || answer.is_some()) {
            let new = match (template, answer) {
                _ if name == "etcd-servers" => etcd_servers(&value, container, cluster),
                (Some("*"), _) | (None, None) => None,
                (_, Some(answer)) => Some(answer.to_string()),
                (Some(template), None) => fill(template, cluster),
            };
            command.push(format!("--{name}={}", new.unwrap_or_else(|| value.clone())));
        }
        command.extend(given.into_iter().map(|flag| {
            let added_to = flag.is_merged || TABLE.added_to.contains(&name);
            let wanted = if added_to && value.contains(&flag.value) { &value } else { &flag.value };
            format!("--{name}={wanted}")
        }));
        seen.push(name);
    }
    command.extend(extra.into_iter().map(|flag| format!("--{}={}", flag.name, flag.value)));
    json!(command)
}

/// Returns the servers of etcd that kubeadm names to the API server, or `None` if they are the current ones.
fn etcd_servers(now: &str, container: &Json, cluster: &Json) -> Option<String> {
    let advertised = flags::of_container(container).remove("advertise-address");
    let is_ipv6 = advertised.map_or(now.contains('['), |address| address.contains(':'));
    let external: Vec<String> = items(&cluster["etcd"]["external"]["endpoints"]).map(plain).collect();
    let new = match given("etcd", cluster).remove("advertise-client-urls") {
        _ if !external.is_empty() => external.join(","),
        Some(urls) => urls,
        None if is_ipv6 => "https://[::1]:2379".to_string(),
        None => "https://127.0.0.1:2379".to_string(),
    };
    let differs = flags::listed(now).collect::<BTreeSet<_>>() != flags::listed(&new).collect();
    differs.then_some(new)
}

/// A flag in `extraArgs`.
struct Flag {
    name: String,
    value: String,
    /// Whether kubeadm merges the value with its default.
    is_merged: bool,
}

/// Returns the flags in the `extraArgs` of a component. They are a list since v1beta4, and a map in older versions.
fn extra_flags(part: &Json) -> Vec<Flag> {
    let flag = |name: &Json, value, is_merged| Flag { name: plain(name), value: plain(value), is_merged };
    match &part["extraArgs"] {
        Json::Array(list) => {
            let merged = |arg: &Json| arg["mergeMethod"].as_str().is_some_and(|how| !how.is_empty());
            list.iter().map(|arg| flag(&arg["name"], &arg["value"], merged(arg))).collect()
        }
        Json::Object(map) => map.iter().map(|(name, value)| flag(&json!(name), value, false)).collect(),
        _ => Vec::new(),
    }
}

/// Returns the flags that the ClusterConfiguration sets for a component, by name.
pub(crate) fn given(component: &str, cluster: &Json) -> flags::Flags {
    flags::collect(extra_flags(part_of(component, cluster)).into_iter().map(|flag| (flag.name, flag.value)))
}

fn part_of<'a>(component: &str, cluster: &'a Json) -> &'a Json {
    match component {
        "etcd" => &cluster["etcd"]["local"],
        "kube-apiserver" => &cluster["apiServer"],
        "kube-controller-manager" => &cluster["controllerManager"],
        _ => &cluster["scheduler"],
    }
}

/// Fills in a template of the table. Returns `None` if one of its values is unknown.
fn fill(template: &str, cluster: &Json) -> Option<String> {
    let Some((before, rest)) = template.split_once('{') else { return Some(template.to_string()) };
    let (place, after) = rest.split_once('}')?;
    let value = cluster.pointer(&format!("/{place}"))?.as_str()?;
    Some(format!("{before}{value}{}", fill(after, cluster)?))
}

pub(super) fn words(container: &Json) -> Vec<String> {
    let of = |key: &str| items(&container[key]).map(plain);
    of("command").chain(of("args")).collect()
}

fn keep(object: Option<&mut Json>, wanted: impl Fn(&String) -> bool) {
    if let Some(Json::Object(map)) = object {
        map.retain(|key, _| wanted(key));
    }
}

fn items(list: &Json) -> impl Iterator<Item = &Json> {
    list.as_array().into_iter().flatten()
}

fn fields(object: &Json) -> impl Iterator<Item = (&String, &Json)> {
    object.as_object().into_iter().flat_map(Map::iter)
}

/// Returns the fields that are not in `known` and have an effect.
fn others<'a>(object: &'a Json, known: &'a [String]) -> impl Iterator<Item = (&'a String, &'a Json)> {
    fields(object).filter(move |(key, value)| {
        !known.contains(key) && !TABLE.filled_in.contains(key) && !value.is_null() && *value != "ClusterFirst"
    })
}

fn plain(value: &Json) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_string)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::documents;

    const POD: &str = "metadata:\n  annotations:\n    kubeadm.kubernetes.io/x: y\n  labels: {component: kube-apiserver, tier: control-plane}\n\
        spec:\n  containers:\n  - command:\n    - kube-apiserver\n    - --advertise-address=10.0.0.1\n    - --client-ca-file=/etc/kubernetes/pki/ca.crt\n    \
        - --enable-admission-plugins=NodeRestriction\n    name: kube-apiserver\n    resources: {requests: {cpu: 250m}}\n    volumeMounts:\n    \
        - {mountPath: /etc/kubernetes/pki, name: k8s-certs}\n  hostNetwork: true\n  volumes:\n  - hostPath: {path: /etc/kubernetes/pki}\n    name: k8s-certs\n";

    /// Returns the changes of an upgrade: `-` for removed settings, `+` for new ones.
    fn changes(pod: &str, cluster: &str) -> Vec<String> {
        let read = |text: &str| documents(text).unwrap().pop().unwrap_or_default();
        let pod = read(pod);
        let cluster = read(cluster);
        let now = settings("kube-apiserver", &pod);
        let then = after_upgrade("kube-apiserver", &pod, &cluster, &KubeadmPatches::default()).unwrap();
        let of = |mark: char, one: &PodSettings, other: &PodSettings| {
            let differs = |(name, value): &(&String, &String)| other.get(*name) != Some(*value);
            one.iter()
                .filter(differs)
                .map(|(name, value)| format!("{mark}{name} {value}"))
                .collect::<Vec<_>>()
        };
        [of('-', &now, &then), of('+', &then, &now)].concat()
    }

    #[test]
    fn a_pod_of_kubeadm_does_not_change() {
        assert_eq!(changes(POD, "certificatesDir: /etc/kubernetes/pki\n"), [""; 0]);
    }

    #[test]
    fn manual_settings_are_lost() {
        let edited = POD
            .replace("    name: kube-apiserver\n", "    - --profiling\n    - \"false\"\n    env: [{name: HTTP_PROXY, value: x}]\n    name: kube-apiserver\n")
            .replace("{requests: {cpu: 250m}}", "{requests: {cpu: \"1\"}, limits: {memory: 4Gi}}")
            .replace("  hostNetwork: true\n", "  - {name: kms, image: kms:1}\n  hostAliases: [{ip: 10.0.0.9}]\n  hostNetwork: true\n")
            .replace("    - {mountPath", "    - {mountPath: /etc/audit, name: audit}\n    - {mountPath")
            .replace("  volumes:\n", "  volumes:\n  - {name: audit, hostPath: {path: /etc/audit}}\n")
            .replace("    kubeadm.kubernetes.io/x: y\n", "    kubeadm.kubernetes.io/x: y\n    prometheus.io/scrape: \"true\"\n");
        assert_eq!(
            changes(&edited, ""),
            [
                "---profiling false",
                "-hostAliases [{\"ip\":\"10.0.0.9\"}]",
                "-resources.limits.memory 4Gi",
                "-resources.requests.cpu 1",
                "-the annotation prometheus.io/scrape true",
                "-the container kms kms:1",
                "-the mount /etc/audit /etc/audit",
                "-the variable HTTP_PROXY x",
                "+resources.requests.cpu 250m",
            ]
        );
    }

    #[test]
    fn changed_defaults_are_reset() {
        let edited =
            POD.replace("pki/ca.crt", "pki/both.crt").replace("path: /etc/kubernetes/pki", "path: /pki");
        assert_eq!(
            changes(&edited, "certificatesDir: /etc/kubernetes/pki\n"),
            [
                "---client-ca-file /etc/kubernetes/pki/both.crt",
                "-the mount /etc/kubernetes/pki /pki",
                "+--client-ca-file /etc/kubernetes/pki/ca.crt",
                "+the mount /etc/kubernetes/pki /etc/kubernetes/pki",
            ]
        );
        let twice = POD.replace("    - --enable", "    - --advertise-address=10.0.0.2\n    - --enable");
        assert_eq!(changes(&twice, "")[0], "---advertise-address 10.0.0.1, 10.0.0.2");
    }

    #[test]
    fn reads_both_formats_of_the_cluster_configuration() {
        let list = "apiServer:\n  extraArgs:\n  - {name: v, value: \"4\"}\n  - {name: enable-admission-plugins, value: NodeRestriction}\n  \
            extraEnvs: [{name: A, value: b}]\n  extraVolumes: [{name: audit, hostPath: /a, mountPath: /b}]\n";
        let added = ["+--v 4", "+the mount /b /a", "+the variable A b"];
        assert_eq!(changes(POD, list), added);
        assert_eq!(changes(POD, "apiServer:\n  extraArgs:\n    v: 4\n"), ["+--v 4"]);
    }

    #[test]
    fn the_table_has_flags_and_requests_of_each_component() {
        for (component, _) in flags::MANIFESTS {
            assert!(
                TABLE.flags.contains_key(component) && TABLE.requests.contains_key(component),
                "{component}"
            );
        }
    }

    #[test]
    fn a_probe_gets_the_limits_of_kubeadm_again() {
        let probe = json!({ "failureThreshold": 20, "timeoutSeconds": 15 });
        let pod = json!({ "spec": { "containers": [{ "name": "etcd", "livenessProbe": probe }] } });
        let now = settings("etcd", &pod);
        let then = after_upgrade("etcd", &pod, &json!({}), &KubeadmPatches::default()).unwrap();
        assert_eq!(
            [&now["livenessProbe.failureThreshold"], &then["livenessProbe.failureThreshold"]],
            ["20", "8"]
        );
        assert_eq!(now["livenessProbe.timeoutSeconds"], then["livenessProbe.timeoutSeconds"]);
    }
}
