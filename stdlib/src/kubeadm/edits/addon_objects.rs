//! Compares the objects of kube-proxy and CoreDNS with those that kubeadm's addon phase would put in their place.

use std::collections::BTreeMap;
use std::net::IpAddr;

use engine::inventory::Inventory;
use runtime::address::Address;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::TABLE;
use crate::components::settings;
use crate::kubeadm::patches::KubeadmPatches;
use crate::kubeadm::registry;
use crate::verb::{Result, first_of};
use crate::{api, document};

/// An object of the addon phase.
#[derive(Deserialize)]
pub(super) struct AddonObject {
    addon: String,
    path: String,
    written: String,
}

/// The inputs from which kubeadm builds an add-on.
pub(crate) struct AddonSources<'a> {
    /// The ClusterConfiguration.
    pub(crate) cluster: &'a Json,
    pub(crate) patches: &'a KubeadmPatches,
    /// The target of the patches for the add-on's workload, if this kubeadm has one.
    pub(crate) patch_target: Option<&'a str>,
    pub(crate) inventory: &'a Inventory,
}

/// The differences between an add-on and kubeadm's.
#[derive(Debug, Default)]
pub(crate) struct AddonEdits {
    /// Each edited object with its fields, such as `Service kube-dns (spec.type)`. Values are left out, because they can be secret.
    pub(crate) objects: Vec<String>,
    /// Whether the DNS Service has another IP than kubeadm's. This field is immutable, so kubeadm would fail.
    pub(crate) has_other_address: bool,
    /// The image that a patch sets.
    pub(crate) patched_image: Option<String>,
}

const CLUSTER_IP: &str = "spec.clusterIP";

/// Reads the objects of an add-on, and returns their edits.
pub(crate) async fn read(kube: &kube::Client, addon: &str, sources: &AddonSources<'_>) -> Result<AddonEdits> {
    let objects: Vec<&AddonObject> = TABLE.object.iter().filter(|object| object.addon == addon).collect();
    let reads = objects.iter().map(|object| async {
        api::find(&format!("read {}", object.title()), api::get(kube, &object.path)).await
    });
    let found = futures::future::try_join_all(reads).await?;

    let mut edits = AddonEdits::default();
    for (object, live) in objects.into_iter().zip(found) {
        let Some(live) = live else { continue };
        let written = object.after_upgrade(&live, sources);
        let image = written.pointer("/spec/template/spec/containers/0/image").and_then(Json::as_str);
        edits.patched_image = edits.patched_image.or(image.map(String::from));

        let fields = edited_fields(&live, &written, sources);
        edits.has_other_address |= fields.iter().any(|field| field == CLUSTER_IP);
        if !fields.is_empty() {
            edits.objects.push(format!("{} ({})", object.title(), first_of(&fields, 5)));
        }
    }
    Ok(edits)
}

impl AddonObject {
    fn template(&self) -> Json {
        document::object(&self.written).unwrap_or_default()
    }

    fn title(&self) -> String {
        let name = self.path.rsplit('/').next().unwrap_or_default();
        format!("{} {name}", self.template()["kind"].as_str().unwrap_or_default())
    }

    /// Returns the object that kubeadm would write.
    fn after_upgrade(&self, live: &Json, sources: &AddonSources<'_>) -> Json {
        let mut written = self.template();
        if written["kind"] == "Service" {
            let address = dns_address(sources.cluster).map(|address| json!(address));
            written["spec"]["clusterIP"] = address.unwrap_or_else(|| live["spec"]["clusterIP"].clone());
        }

        // If a patch does not fit, its settings count as edits, so they are kept as well.
        let mut patched = written.clone();
        let target = sources.patch_target.filter(|_| written["spec"]["template"].is_object());
        match target.map(|target| sources.patches.apply(target, &mut patched)) {
            Some(Ok(())) => patched,
            Some(Err(_)) | None => written,
        }
    }
}

/// Returns the IP that kubeadm gives to the DNS Service: the tenth of the first service subnet.
fn dns_address(cluster: &Json) -> Option<IpAddr> {
    let subnets = registry::text(cluster, "/networking/serviceSubnet")?;
    let (base, prefix) = subnets.split(',').next()?.trim().split_once('/')?;
    let prefix: u32 = prefix.parse().ok()?;
    Some(match base.parse().ok()? {
        IpAddr::V4(base) => {
            let network = base.to_bits() & u32::MAX.checked_shl(32_u32.checked_sub(prefix)?)?;
            IpAddr::V4(network.checked_add(10)?.into())
        }
        IpAddr::V6(base) => {
            let network = base.to_bits() & u128::MAX.checked_shl(128_u32.checked_sub(prefix)?)?;
            IpAddr::V6(network.checked_add(10)?.into())
        }
    })
}

/// Returns the fields of an object that were added, changed or removed.
fn edited_fields(live: &Json, written: &Json, sources: &AddonSources<'_>) -> Vec<String> {
    let mut edited = Vec::new();
    if let Some(corefile) = live["data"]["Corefile"].as_str() {
        if !is_taken_for_default(corefile) {
            return edited;
        }
        edited.extend(has_own_arguments(corefile, sources.cluster).then(|| "Corefile".to_string()));
    }
    if let Some(kubeconfig) = live["data"]["kubeconfig.conf"].as_str() {
        edited.extend(own_server(kubeconfig, sources).map(|server| format!("server {server}")));
    }

    let (now, then) = (fields(live), fields(written));
    let changed = now.iter().filter(|(path, value)| then.get(*path) != Some(value) && !is_usual(path, value));
    // A field can only have been removed from an object that kubeadm has written, and that still resembles its template.
    let mut managers = live["metadata"]["managedFields"].as_array().into_iter().flatten();
    let remaining = then.keys().filter(|path| now.contains_key(*path)).count();
    let is_from_kubeadm = managers.any(|entry| entry["manager"] == "kubeadm") && 2 * remaining > then.len();
    let removed = then.iter().filter(|(path, _)| is_from_kubeadm && !now.contains_key(*path));

    for (path, _) in changed.chain(removed).filter(|(path, _)| !is_ignored(path)) {
        let name = short_name(path);
        if !edited.contains(&name) {
            edited.push(name);
        }
    }
    edited
}

/// Returns the values of an object by their paths. An item of a list is addressed by its name, if all items have one.
fn fields(object: &Json) -> BTreeMap<String, &Json> {
    let mut all = BTreeMap::new();
    for (key, value) in object.as_object().into_iter().flatten() {
        match key.as_str() {
            "apiVersion" | "kind" | "status" => {}
            "metadata" => {
                add_fields("metadata.labels".to_string(), &value["labels"], &mut all);
                add_fields("metadata.annotations".to_string(), &value["annotations"], &mut all);
            }
            _ => add_fields(key.clone(), value, &mut all),
        }
    }
    all
}

fn add_fields<'a>(path: String, value: &'a Json, all: &mut BTreeMap<String, &'a Json>) {
    match value {
        Json::Null => {}
        Json::Object(map) => {
            map.iter().for_each(|(key, inner)| add_fields(format!("{path}.{key}"), inner, all))
        }
        Json::Array(items) if items.iter().all(|item| item["name"].is_string()) => {
            for item in items {
                add_fields(format!("{path}[{}]", item["name"].as_str().unwrap_or_default()), item, all);
            }
        }
        _ => drop(all.insert(path, value)),
    }
}

/// Returns whether a path leads to an ignored field, or into one.
fn is_ignored(path: &str) -> bool {
    let dotted = format!(".{path}.");
    let leads_to = |field: &String| [".", "["].iter().any(|next| dotted.contains(&format!(".{field}{next}")));
    TABLE.ignored_fields.iter().any(leads_to)
}

fn is_usual(path: &str, value: &Json) -> bool {
    let line = format!("{path}={value}");
    TABLE.usual_values.iter().any(|usual| line.ends_with(usual))
}

/// Shortens a path for a message: `env[A]` stands for `spec.template.spec.containers[coredns].env[A].value`.
fn short_name(path: &str) -> String {
    let mut name = path.trim_start_matches("spec.template.spec.");
    for own in ["containers[coredns].", "containers[kube-proxy]."] {
        name = name.trim_start_matches(own);
    }
    name.split_inclusive(']').next().unwrap_or(name).to_string()
}

/// Returns whether kubeadm may replace a Corefile with its own. It keeps any other one, with the whole ConfigMap.
fn is_taken_for_default(corefile: &str) -> bool {
    let mut first_words = corefile.lines().filter_map(|line| line.split_whitespace().next());
    first_words
        .all(|word| word.starts_with('#') || TABLE.default_corefile_words.iter().any(|own| own == word))
}

/// Returns whether a Corefile differs from kubeadm's in the arguments that kubeadm does not compare.
fn has_own_arguments(corefile: &str, cluster: &Json) -> bool {
    let domain = registry::text(cluster, "/networking/dnsDomain").unwrap_or("cluster.local");
    corefile.lines().any(|line| {
        let words: Vec<&str> = line.split_whitespace().filter(|word| *word != "{").collect();
        match words.as_slice() {
            ["forward", ".", upstream] => *upstream != "/etc/resolv.conf",
            ["kubernetes", zones @ ..] => {
                zones.iter().any(|zone| ![domain, "in-addr.arpa", "ip6.arpa"].contains(zone))
            }
            _ => false,
        }
    })
}

/// Returns the address at which kube-proxy reaches the API, unless kubeadm has written it: `controlPlaneEndpoint`, or the address
/// of a control plane node. Kubespray, for one, uses a load balancer on each node.
fn own_server<'a>(kubeconfig: &'a str, sources: &AddonSources<'_>) -> Option<&'a str> {
    let server = settings::values(kubeconfig, "server").next()?;
    let host = Address(server).host();

    let endpoint = registry::text(sources.cluster, "/controlPlaneEndpoint");
    let is_endpoint = endpoint.is_some_and(|endpoint| Address(endpoint).host() == host);
    let nodes = sources.inventory.nodes.values().filter(|node| node.control_plane);
    let mut addresses = nodes.flat_map(|node| [&node.internal_ip, &node.external_ip]).flatten();
    let is_node = addresses.any(|address| address == host.trim_matches(['[', ']']));
    (!is_endpoint && !is_node).then_some(server)
}

#[cfg(test)]
mod tests {
    use engine::inventory::Node;

    use super::*;
    use crate::document::merge;

    /// Returns the edited fields of an object that kubeadm has written, after a JSON merge patch.
    fn edited(title: &str, patch: Json) -> Vec<String> {
        let cluster = json!({ "controlPlaneEndpoint": "api.example:6443", "networking": { "serviceSubnet": "10.96.0.0/12" } });
        let node = Node { control_plane: true, internal_ip: Some("10.0.0.11".into()), ..Node::default() };
        let inventory = Inventory { nodes: [("cp1".to_string(), node)].into(), ..Inventory::default() };
        let sources = AddonSources {
            cluster: &cluster,
            patches: &KubeadmPatches::default(),
            patch_target: None,
            inventory: &inventory,
        };

        let object = TABLE.object.iter().find(|object| object.title() == title).unwrap();
        let written = object.after_upgrade(&Json::Null, &sources);
        let mut live = written.clone();
        merge(&mut live, &json!({ "metadata": { "uid": "1", "managedFields": [{ "manager": "kubeadm" }] } }));
        runtime::merge_patch::strategic(&mut live, &patch);
        edited_fields(&live, &written, &sources)
    }

    fn in_pods(spec: Json) -> Json {
        json!({ "spec": { "template": { "spec": spec } } })
    }

    fn corefile(lines: &str) -> Json {
        json!({ "data": { "Corefile": format!(".:53 {{\n  errors\n  kubernetes cluster.local ip6.arpa {{\n  }}\n  {lines}\n}}\n") } })
    }

    fn server(url: &str) -> Json {
        json!({ "data": { "kubeconfig.conf": format!("clusters:\n- cluster:\n    server: {url}\n"), "config.conf": "mode: ipvs" } })
    }

    #[test]
    fn what_the_api_kubectl_or_an_older_kubeadm_wrote_is_no_edit() {
        let old_container = json!({
            "name": "coredns", "image": "a", "terminationMessagePolicy": "File", "livenessProbe": { "httpGet": { "port": 8080 } },
            "securityContext": { "capabilities": { "drop": ["all"] } },
        });
        let restarted =
            json!({ "metadata": { "annotations": { "kubectl.kubernetes.io/restartedAt": "now" } } });
        for (title, patch) in [
            ("Deployment coredns", in_pods(json!({ "containers": [old_container], "securityContext": {} }))),
            (
                "Deployment coredns",
                json!({ "spec": { "replicas": 5, "template": restarted }, "status": { "replicas": 5 } }),
            ),
            (
                "Service kube-dns",
                json!({ "spec": { "clusterIPs": ["10.96.0.10"], "sessionAffinity": "None" } }),
            ),
            ("ServiceAccount coredns", json!({ "secrets": [{ "name": "coredns-token-x" }] })),
            ("ConfigMap coredns", corefile("forward . /etc/resolv.conf {\n max_concurrent 1000\n }")),
            ("ConfigMap kube-proxy", server("https://api.example:6443")),
            ("ConfigMap kube-proxy", server("https://10.0.0.11:6443")),
        ] {
            assert_eq!(edited(title, patch.clone()), [""; 0], "{patch}");
        }
    }

    #[test]
    fn names_what_was_added_changed_or_removed() {
        let container = |fields: Json| {
            let mut container = json!({ "name": "coredns" });
            json_patch::merge(&mut container, &fields);
            in_pods(json!({ "containers": [container] }))
        };
        let no_limit = json!({ "name": "coredns", "resources": { "limits": null } });
        let rule = json!({ "apiGroups": [""], "resources": ["nodes"], "verbs": ["get"] });
        for (title, patch, field) in [
            ("Deployment coredns", in_pods(json!({ "hostAliases": [{ "ip": "192.0.2.7" }] })), "hostAliases"),
            ("Deployment coredns", in_pods(json!({ "dnsPolicy": "ClusterFirst" })), "dnsPolicy"),
            (
                "Deployment coredns",
                in_pods(json!({ "terminationGracePeriodSeconds": 300 })),
                "terminationGracePeriodSeconds",
            ),
            (
                "Deployment coredns",
                container(json!({ "env": [{ "name": "A", "value": "secret" }] })),
                "env[A]",
            ),
            ("Deployment coredns", container(json!({ "imagePullPolicy": "Always" })), "imagePullPolicy"),
            ("Deployment coredns", in_pods(json!({ "containers": [no_limit] })), "resources.limits.memory"),
            (
                "DaemonSet kube-proxy",
                in_pods(json!({ "nodeSelector": { "pool": "a" } })),
                "nodeSelector.pool",
            ),
            ("Service kube-dns", json!({ "spec": { "type": "LoadBalancer" } }), "spec.type"),
            ("Service kube-dns", json!({ "spec": { "clusterIP": "10.96.0.3" } }), CLUSTER_IP),
            (
                "Service kube-dns",
                json!({ "metadata": { "annotations": { "a/b": "c" } } }),
                "metadata.annotations.a/b",
            ),
            (
                "ServiceAccount kube-proxy",
                json!({ "imagePullSecrets": [{ "name": "mirror" }] }),
                "imagePullSecrets[mirror]",
            ),
            ("ClusterRole system:coredns", json!({ "rules": [rule] }), "rules"),
            ("ConfigMap kube-proxy", server("https://127.0.0.1:6443"), "server https://127.0.0.1:6443"),
        ] {
            assert_eq!(edited(title, patch), [field]);
        }
    }

    #[test]
    fn a_corefile_counts_only_if_kubeadm_mistakes_it_for_its_own() {
        assert_eq!(edited("ConfigMap coredns", corefile("forward . 192.0.2.53")), ["Corefile"]);
        assert_eq!(edited("ConfigMap coredns", corefile("forward . 192.0.2.53\n  log")), [""; 0]);
        assert_eq!(edited("ConfigMap coredns", corefile("forward . 192.0.2.53 192.0.2.54")), [""; 0]);
    }

    #[test]
    fn the_dns_address_is_the_tenth_of_the_first_subnet() {
        for (subnets, address) in
            [("10.233.0.1/18", "10.233.0.10"), ("fd00:96::/112,10.96.0.0/16", "fd00:96::a")]
        {
            let cluster = json!({ "networking": { "serviceSubnet": subnets } });
            assert_eq!(dns_address(&cluster).unwrap().to_string(), address);
        }
    }
}
