//! Checks a control plane node after a command, a script or a file of the user. The API can show a healthy node that is about to
//! fail: a kubelet may need 20 seconds to read its manifests (`fileCheckFrequency`), a container runs while it ends, and a
//! kubelet cannot update its mirror pods if it has stopped or has lost its API server. So kup asks the node itself.

use std::time::Duration;

use engine::inventory::Node;
use engine::problem::Reason;
use k8s_openapi::api::core::v1::Pod;
use runtime::action::Context;
use runtime::failed_read::if_available;
use serde_json::Value as Json;

use super::pod::not_ready;
use super::{PodStarts, cluster, control_plane, node, note_start, servers};
use crate::api::{self, ListSource};
use crate::components::etcd::member::MANIFESTS;
use crate::document;
use crate::health::kubelet_service::KubeletService;
use crate::host::containers::{self, ContainerSearch};
use crate::host::failure::{self, printable};
use crate::host::{Host, pod_log, rancher};
use crate::verb::{HealthProblem, Result};

/// How long the node must stay healthy.
pub(crate) const SETTLE: Duration = Duration::from_secs(30);

/// The configuration of a kubelet, which names the folder of its manifests.
const CONFIGURATION: &str = "/var/lib/kubelet/config.yaml";

/// A change gives these flags other values, but does not remove them.
const ADDRESS_FLAGS: [&str; 2] = ["--advertise-address", "--etcd-servers"];

/// A file in the folder of the manifests.
struct Manifest {
    path: String,
    /// `None` if kup cannot parse the file.
    pod: Option<Json>,
}

/// Checks the kubelet of a node, its manifests and their containers. The causes on the node come first, because they are also
/// known while the API does not answer.
pub(crate) async fn check(cx: &Context, node: &Node, starts: &mut PodStarts) -> Result<HealthProblem> {
    let kube = &api::client(&cx.ports)?;
    let host = Host::named(cx, node);
    let mut manifests = Vec::new();
    if host.has_systemd() {
        if let Some(problem) = KubeletService::of(&host, rancher::kubelet_unit(&host)).await?.problem {
            return Ok(Some(problem));
        }
        // RKE2 writes its manifests itself, and has its own container runtime.
        if node.apiserver.is_some() && rancher::distribution(node).is_none() {
            if let Some((folder, found)) = read(&host).await? {
                if let Some(problem) = missing(node, &folder, &found) {
                    return Ok(Some(problem));
                }
                manifests = found;
            }
            if let Some(problem) = stopped(&host, node, starts).await? {
                return Ok(Some(problem));
            }
        }
    }
    if let (Some(problem), _) = node::check_state(cx, &node.name).await? {
        return Ok(Some(problem));
    }
    let pods = api::pods_of(kube, &node.name, ListSource::Etcd).await?;
    for pod in pods.iter().filter(|pod| api::is_static(pod)) {
        if let Some(problem) = check_pod(cx, node, &manifests, pod) {
            return Ok(Some(problem));
        }
    }
    // An API server refuses connections as soon as it begins to end, while its container still runs.
    Ok(servers::check_one(cx, node).await)
}

/// Checks that a static pod has the settings of its manifest, and that it works.
fn check_pod(cx: &Context, node: &Node, all: &[Manifest], pod: &Pod) -> HealthProblem {
    let name = api::name(&pod.metadata);
    let name = name.strip_suffix(&format!("-{}", node.name)).unwrap_or(name);
    if let Some(Manifest { path, pod: Some(wanted) }) = manifest_of(all, name)
        && let Some(setting) = difference(wanted, pod)
    {
        let path = printable(path);
        let setting = printable(&setting);
        return Some(format!("{path} on {} has {setting}, but the running pod does not", node.name).into());
    }

    // After an undo, the old process has all settings of the manifest, and more.
    let is_component = control_plane::components(node).any(|component| component == name);
    if is_component
        && let Some(Manifest { path, pod: Some(wanted) }) = manifest_of(all, name)
        && let Some(flag) = removed_flag(wanted, pod)
    {
        let (path, flag) = (printable(path), printable(flag));
        return Some(
            format!("{name} on {} still runs with {flag}, which is no longer in {path}", node.name).into(),
        );
    }

    // The other checks know when a component may still be starting.
    not_ready(pod).filter(|_| !is_component && cluster::must_run(cx, pod))
}

/// Returns the folder of the manifests, and the files that the kubelet reads there. Returns `None` if the folder is unknown.
async fn read(host: &Host) -> Result<Option<(String, Vec<Manifest>)>> {
    let configuration = host.read(CONFIGURATION).await?.and_then(|text| document::object(&text));
    let named =
        configuration.as_ref().and_then(|all| all["staticPodPath"].as_str()).filter(|path| !path.is_empty());
    let folder = named.unwrap_or(MANIFESTS).trim_end_matches('/');
    let mut manifests = Vec::new();
    for file in host.files("-A", folder).await?.iter().filter(|file| !file.starts_with('.')) {
        let path = format!("{folder}/{file}");
        // A folder cannot be read, and the kubelet ignores it too.
        if let Some(text) = if_available(host.read(&path).await)?.flatten() {
            let pod = document::documents(&text).ok().map(|all| all.into_iter().next().unwrap_or_default());
            manifests.push(Manifest { path, pod });
        }
    }
    Ok((named.is_some() || !manifests.is_empty()).then(|| (folder.to_string(), manifests)))
}

/// Returns the manifest of a pod. If there are copies, this is the file with the name of the pod.
fn manifest_of<'m>(manifests: &'m [Manifest], name: &str) -> Option<&'m Manifest> {
    let has_name = |manifest: &Manifest| manifest.path.ends_with(&format!("/{name}.yaml"));
    let fits = |manifest: &&Manifest| match &manifest.pod {
        Some(pod) => pod["kind"] == "Pod" && pod["metadata"]["name"] == name,
        // The kubelet accepts some files that kup does not. If it refuses this one, the container ends.
        None => has_name(manifest),
    };
    manifests.iter().filter(fits).max_by_key(|manifest| has_name(manifest))
}

/// Returns the problem of a component without a manifest.
fn missing(node: &Node, folder: &str, manifests: &[Manifest]) -> HealthProblem {
    let lost = control_plane::components(node).find(|name| manifest_of(manifests, name).is_none())?;
    Some(format!("{} has no valid {lost} manifest in {}", node.name, printable(folder)).into())
}

/// Returns the problem of a component whose container does not run, or is another one than at the last check.
async fn stopped(host: &Host, node: &Node, starts: &mut PodStarts) -> Result<HealthProblem> {
    let mut found = None;
    let mut has_any = false;
    let on = &node.name;
    for name in control_plane::components(node) {
        let search =
            containers::find(&*host.shell, Some(node), name).await.map_err(|error| failure::shell(&error))?;
        let problem = match search {
            ContainerSearch::Running(container) => {
                has_any = true;
                let is_new = note_start(starts, format!("the container of {name}-{on}"), container.id);
                is_new.then(|| format!("{name}-{on} has just restarted").into())
            }
            ContainerSearch::Nothing => Some(match pod_log::of_component(host, name).await {
                error if error.is_empty() => Reason::from(format!(
                    "{name} is not running on {on}; check `crictl ps -a --name {name}` and `crictl logs` on that node"
                )),
                error => Reason::from(format!("{name} is not running on {on}")).because(error),
            }),
            ContainerSearch::NoClient | ContainerSearch::Failed(_) => None,
        };
        found = found.or(problem);
    }
    // A client that finds no component at all may be connected to another runtime than the kubelet.
    Ok(found.filter(|_| has_any))
}

/// Returns a setting of a manifest that a pod does not have: an image, a flag or a mount. The API fills in and reformats other
/// fields, and admission webhooks can add settings or change the registry. Values of flags are left out, because they can be secret.
fn difference(manifest: &Json, pod: &Pod) -> Option<String> {
    let items = |list: &Json| list.as_array().cloned().unwrap_or_default();
    let spec = pod.spec.as_ref()?;
    items(&manifest["spec"]["containers"]).iter().find_map(|wanted| {
        let name = wanted["name"].as_str()?;
        let Some(running) = spec.containers.iter().find(|running| running.name == name) else {
            return Some(format!("the container {name}"));
        };
        let image = wanted["image"].as_str().unwrap_or_default();
        let tagged = image.rsplit('/').next().unwrap_or(image);
        if !running.image.as_deref().unwrap_or_default().contains(tagged) {
            return Some(format!("the image {image}"));
        }
        let has = |word: &str| running.command.iter().chain(&running.args).flatten().any(|own| own == word);
        let words = [items(&wanted["command"]), items(&wanted["args"])].concat();
        if let Some(word) = words.iter().filter_map(Json::as_str).find(|word| !has(word)) {
            return Some(match word.split(['=', ' ']).next().filter(|flag| flag.starts_with('-')) {
                Some(flag) => format!("a new value for {flag}"),
                None => "a new command".to_string(),
            });
        }
        let is_mounted =
            |path: &str| running.volume_mounts.iter().flatten().any(|own| own.mount_path == path);
        let mounts = items(&wanted["volumeMounts"]);
        let path =
            mounts.iter().filter_map(|mount| mount["mountPath"].as_str()).find(|path| !is_mounted(path))?;
        Some(format!("the mount {path}"))
    })
}

/// Returns an optional flag of a component's pod that its manifest does not mention.
fn removed_flag<'p>(manifest: &Json, pod: &'p Pod) -> Option<&'p str> {
    let wanted = &manifest["spec"]["containers"][0];
    let running =
        pod.spec.as_ref()?.containers.iter().find(|running| wanted["name"] == running.name.as_str())?;
    let text = wanted.to_string();

    let words = running.command.iter().chain(&running.args).flatten();
    let mut flags = words.filter_map(|word| word.split(['=', ' ']).next());
    flags.find(|flag| flag.starts_with("--") && !ADDRESS_FLAGS.contains(flag) && !text.contains(*flag))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn manifest(change: impl FnOnce(&mut Json)) -> Json {
        let mut container = json!({ "name": "kube-apiserver", "image": "registry.k8s.io/kube-apiserver:v1.34.4",
            "command": ["kube-apiserver", "--secure-port=6443"], "volumeMounts": [{ "name": "pki", "mountPath": "/pki" }] });
        change(&mut container);
        json!({ "kind": "Pod", "metadata": { "name": "kube-apiserver" }, "spec": { "containers": [container] } })
    }

    #[test]
    fn names_the_setting_that_the_running_pod_does_not_have() {
        let running = manifest(|container| {
            container["image"] = json!("mirror.example/kube-apiserver:v1.34.4@sha256:1")
        });
        let running: Pod = serde_json::from_value(running).unwrap();
        let after =
            |field: &str, value: Json| difference(&manifest(|container| container[field] = value), &running);
        assert_eq!(after("resources", json!({ "requests": { "cpu": 0.25 } })), None);
        assert_eq!(after("args", json!(["--token=hunter2"])).unwrap(), "a new value for --token");
        assert_eq!(after("command", json!(["--secure-port=443"])).unwrap(), "a new value for --secure-port");
        assert_eq!(
            after("image", json!("r/kube-apiserver:v1.34.5")).unwrap(),
            "the image r/kube-apiserver:v1.34.5"
        );
        assert_eq!(after("volumeMounts", json!([{ "mountPath": "/audit" }])).unwrap(), "the mount /audit");
    }

    #[test]
    fn a_pod_with_a_removed_flag_is_the_old_one() {
        let audited = manifest(|container| container["args"] = json!(["--audit-log-path=-"]));
        let running: Pod = serde_json::from_value(audited.clone()).unwrap();
        assert_eq!(removed_flag(&manifest(|_| {}), &running), Some("--audit-log-path"));
        assert_eq!(removed_flag(&audited, &running), None);
    }

    #[test]
    fn a_manifest_is_found_by_the_name_of_its_pod() {
        let file = |name: &str, pod: Option<Json>| Manifest { path: format!("/m/{name}"), pod };
        let found = |files: &[Manifest]| manifest_of(files, "kube-apiserver").map(|found| found.path.clone());
        let whole = || Some(manifest(|_| {}));
        assert_eq!(found(&[file("api.json", whole())]).unwrap(), "/m/api.json");
        let with_copy = [file("kube-apiserver.yaml", whole()), file("kube-apiserver.yaml.bak", whole())];
        assert_eq!(found(&with_copy).unwrap(), "/m/kube-apiserver.yaml");
        assert_eq!(found(&[file("kube-apiserver.yaml", Some(json!({ "kind": "Pod" })))]), None);
    }
}
