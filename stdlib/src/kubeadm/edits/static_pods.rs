//! The edits of static pods that a comparison of their settings does not explain: a new address, and a removed flag. Also finds
//! the entries of a ClusterConfiguration that keep an edit.

use engine::problem::Finding;
use serde_json::{Value as Json, json};

use crate::components::settings;
use crate::document;
use crate::finding::{DANGEROUS_LOSS, LOST_FLAG};
use crate::host::facts::HostFacts;
use crate::host::flags;
use crate::kubeadm::expected_pod::{self, TABLE};
use crate::kubeadm::manifest;
use crate::kubeadm::own_flags::ENDPOINT;
use crate::kubeadm::patches::KubeadmPatches;

const APISERVER: &str = "kube-apiserver";
const ADDRESS_FLAG: &str = "advertise-address";

/// Returns a finding if a node has a new address in its flags, but the old one in the annotation from which kubeadm takes it:
/// kubernetes/kubeadm#338. It corrects the annotation in `facts`, so that the five flags with this address are not reported too.
pub(crate) fn correct_address(
    facts: &mut HostFacts,
    cluster: &Json,
    patches: Option<&KubeadmPatches>,
) -> Option<Finding> {
    let mut pod = document::object(facts.of(APISERVER))?;
    let endpoint = pod["metadata"]["annotations"][ENDPOINT].as_str()?.to_string();
    let (old_host, port) = endpoint.rsplit_once(':')?;
    let address = settings::flags_of(APISERVER, &pod).remove(ADDRESS_FLAG)?;
    let host = if address.contains(':') { format!("[{address}]") } else { address };

    let is_configured = expected_pod::given(APISERVER, cluster).contains_key(ADDRESS_FLAG)
        || patches.is_some_and(|patches| patches.sets_flag(APISERVER, ADDRESS_FLAG));
    if host == old_host || is_configured {
        return None;
    }
    pod["metadata"]["annotations"][ENDPOINT] = json!(format!("{host}:{port}"));
    facts.set(APISERVER, pod.to_string());

    let has_etcd = !facts.of("etcd").trim().is_empty();
    let files = [Some(APISERVER), has_etcd.then_some("etcd")].into_iter().flatten().map(manifest::path);
    let text = format!(
        "its API server uses {host}, but kubeadm's annotations have {old_host}, which the upgrade would restore"
    );
    let hint = format!(
        "on that node, correct the annotations, which restarts these pods: `sudo sed -i '/kubeadm.kubernetes.io/s/{}:/{host}:/' {}`",
        regex::escape(old_host),
        Vec::from_iter(files).join(" ")
    );
    Some(DANGEROUS_LOSS.on(&facts.node.name, text).with_hint(hint))
}

/// Returns a finding for each of kubeadm's own flags that a manifest lacks. Only the node's kubeadm knows which it would write.
/// A patch may remove one, and those of etcd change between releases.
pub(crate) fn removed_flags(
    node: &str,
    component: &str,
    pod: &Json,
    cluster: &Json,
    patches: &KubeadmPatches,
) -> Vec<Finding> {
    if component == "etcd" || patches.has(component) {
        return Vec::new();
    }
    let (now, given) = (settings::flags_of(component, pod), expected_pod::given(component, cluster));
    let written = cluster["node"]["answers"][component].as_object().into_iter().flatten();
    let is_removed = |name: &String| {
        TABLE.flags[component].contains_key(name) && !now.contains_key(name) && !given.contains_key(name)
    };

    let finding = |(name, value): (&String, &Json)| {
        let value = value.as_str().unwrap_or_default();
        let text =
            format!("{} lacks --{name}={value}: kubeadm would add it again", manifest::path(component));
        LOST_FLAG
            .on(node, text)
            .with_hint("set the value that you want in the ClusterConfiguration's `extraArgs`")
    };
    written.filter(|(name, _)| is_removed(name)).map(finding).collect()
}

/// The items of a ClusterConfiguration's list that produce one setting of a static pod.
pub(crate) struct ConfigurationEntry {
    component: String,
    list: &'static str,
    items: Vec<Json>,
}

impl ConfigurationEntry {
    /// Returns the entry for a flag or a `hostPath` mount. Variables get none, because a hint must not print their values.
    pub(crate) fn of(component: &str, pod: &Json, setting: &str) -> Option<ConfigurationEntry> {
        let container = settings::container(component, pod);
        let (list, items) = match setting.strip_prefix("--") {
            Some(name) => ("extraArgs", flag_items(container, name)),
            None => (
                "extraVolumes",
                vec![volume_item(pod, container, setting.strip_prefix(&expected_pod::mount(""))?)?],
            ),
        };
        (!items.is_empty())
            .then(|| ConfigurationEntry { component: component.to_string(), list, items })
            .filter(|_| component != "etcd" || list == "extraArgs")
    }
}

fn flag_items(container: &Json, name: &str) -> Vec<Json> {
    let flags = flags::pairs(expected_pod::words(container).into_iter());
    flags
        .filter(|(own, _)| own == name)
        .map(|(name, value)| json!({ "name": name, "value": value }))
        .collect()
}

fn volume_item(pod: &Json, container: &Json, path: &str) -> Option<Json> {
    let mount = container["volumeMounts"].as_array()?.iter().find(|mount| mount["mountPath"] == path)?;
    let volume = pod["spec"]["volumes"].as_array()?.iter().find(|volume| volume["name"] == mount["name"])?;
    let source = volume["hostPath"]["path"].as_str()?;

    let mut item = json!({ "name": mount["name"], "hostPath": source, "mountPath": path });
    document::merge(
        &mut item,
        &json!({ "readOnly": mount["readOnly"], "pathType": volume["hostPath"]["type"] }),
    );
    Some(item)
}

/// Returns the part of a ClusterConfiguration with these entries, in the API version of the stored one.
pub(crate) fn configuration<'a>(
    entries: impl Iterator<Item = &'a ConfigurationEntry>,
    stored: &Json,
) -> Json {
    let mut all = json!({});
    for ConfigurationEntry { component, list, items } in entries {
        let part = match component.as_str() {
            "etcd" => &mut all["etcd"]["local"],
            APISERVER => &mut all["apiServer"],
            "kube-controller-manager" => &mut all["controllerManager"],
            _ => &mut all["scheduler"],
        };
        let known = &mut part[*list];
        for item in items {
            match (known.as_array_mut(), item["name"].as_str()) {
                (_, Some(name))
                    if *list == "extraArgs" && stored["apiVersion"] == "kubeadm.k8s.io/v1beta3" =>
                {
                    known[name] = item["value"].clone();
                }
                (Some(known), _) => known.push(item.clone()),
                (None, _) => *known = json!([item]),
            }
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCHEDULER: &str = "kube-scheduler";

    fn pod(flags: &[&str]) -> Json {
        json!({ "spec": { "containers": [{ "name": SCHEDULER, "command": flags }] } })
    }

    #[test]
    fn a_removed_flag_is_an_edit_if_the_kubeadm_of_the_node_writes_it() {
        let written =
            json!({ "bind-address": "127.0.0.1", "leader-elect": "true", "of-a-newer-kubeadm": "1" });
        let asked = json!({ "node": { "answers": { SCHEDULER: written } } });
        let found = |flags, cluster| {
            removed_flags("cp1", SCHEDULER, &pod(flags), cluster, &KubeadmPatches::default())
        };

        let [finding] = &found(&["--leader-elect=true"], &asked)[..] else { panic!() };
        assert!(finding.text.ends_with("lacks --bind-address=127.0.0.1: kubeadm would add it again"));
        assert_eq!(found(&["--leader-elect=true", "--bind-address=0.0.0.0"], &asked), []);
        assert_eq!(found(&["--leader-elect=true"], &Json::Null), []);
    }

    #[test]
    fn flags_are_a_map_in_v1beta3() {
        let entry = ConfigurationEntry::of(SCHEDULER, &pod(&["--v", "2"]), "--v").unwrap();
        let written = |version| configuration([&entry].into_iter(), &json!({ "apiVersion": version }));
        assert_eq!(written("kubeadm.k8s.io/v1beta3"), json!({ "scheduler": { "extraArgs": { "v": "2" } } }));
        assert_eq!(
            written("kubeadm.k8s.io/v1beta4"),
            json!({ "scheduler": { "extraArgs": [{ "name": "v", "value": "2" }] } })
        );
    }
}
