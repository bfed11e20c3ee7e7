//! The phase of an upgrade that writes CoreDNS and kube-proxy, and the preflight checks for CoreDNS.

use runtime::port::Output;
use serde_json::{Value, json};

use super::init::cluster_configuration;
use super::{KubeadmRun, addon_image, messages, running};
use crate::release::Release;
use crate::world::World;
use crate::world::manifests::image;
use crate::world::node::UNKNOWN_PLUGIN;

/// The resource, the kind, the name in messages, and the section in the ClusterConfiguration of each add-on.
const ADDONS: [(&str, &str, &str, &str); 2] =
    [("deployments", "Deployment", "CoreDNS", "dns"), ("daemonsets", "DaemonSet", "kube-proxy", "proxy")];

/// The fields that kubeadm writes in the pods of the add-ons, as far as they are simulated.
const OWN_FIELDS: [&str; 5] =
    ["containers", "hostNetwork", "priorityClassName", "terminationGracePeriodSeconds", "tolerations"];

/// Returns the checks for CoreDNS that fail in a release of kubeadm, each with its error. It cannot migrate the Corefile of a
/// missing CoreDNS, or of a newer one than its own (cmd/kubeadm/app/phases/upgrade/preflight.go).
pub(super) fn failed_checks(world: &World, kubeadm: Release) -> Vec<(&'static str, String)> {
    const PLUGINS: &str = "CoreDNSUnsupportedPlugins";
    let version = match addon_image(world, "deployments", "coredns") {
        Some(image) => image.rsplit_once(":v").map(|(_, version)| version),
        None => Some(""),
    };
    let Some(version) = version else { return Vec::new() };
    let corefile = world.config_text("coredns", "Corefile").unwrap_or_default();

    let numbers = |tag: &str| -> Vec<u32> {
        tag.trim_start_matches('v').split('.').map_while(|part| part.parse().ok()).collect()
    };
    if version.is_empty() || numbers(version) > numbers(kubeadm.coredns()) {
        let why = format!("start version '{version}' not supported");
        return vec![
            (PLUGINS, why.clone()),
            ("CoreDNSMigration", format!("CoreDNS will not be upgraded: {why}")),
        ];
    }
    Vec::from_iter(corefile.contains(UNKNOWN_PLUGIN).then(|| (PLUGINS, messages::unknown_plugin(version))))
}

/// Upgrades CoreDNS and kube-proxy, but only together with the last control plane.
pub(super) async fn upgrade(run: &mut KubeadmRun<'_>, to: Release) -> Result<(), Output> {
    let process = run.process;
    // kubeadm looks at the mirror pods of the API servers, and those of a deleted node are removed with it (kubernetes:
    // cmd/kubeadm/app/phases/upgrade/postupgrade.go, pkg/controller/podgc).
    let is_old = |w: &World, node: &str| {
        w.store.has("nodes", "", node) && running(w, node, "kube-apiserver") != Some(to)
    };
    let nodes = process.world(|w| w.control_plane().filter(|n| is_old(w, n)).collect::<Vec<_>>().join(" "));
    if !nodes.is_empty() {
        run.say(messages::addons_later(&nodes));
        return Ok(());
    }

    process.busy(1000, 2500).await?;
    let proxy = |w: &mut World| addon_image(w, "daemonsets", "kube-proxy").map(str::to_string);
    let old_proxy = process.world(proxy);
    for (resource, kind, title, section) in ADDONS {
        let name = title.to_lowercase();
        // Up to v1.31, kubeadm leaves out an add-on that has neither its pods nor its ConfigMap.
        let is_excluded = process.world(|w| match run.version.minor {
            ..32 => [resource, "configmaps"].iter().all(|of| w.store.get(of, "kube-system", &name).is_none()),
            _ => run.version > Release::new(32, 0) && cluster_configuration(w)[section]["disabled"] == true,
        });
        if is_excluded || run.skips(&format!("addon/{name}")) {
            continue;
        }
        process.world(|w| write(w, resource, kind, &name, to));
        run.say(format!("[addons] Applied essential addon: {title}"));
    }

    if old_proxy.is_some() && process.world(proxy) != old_proxy {
        process.on(|node| {
            for command in node.transcript.iter_mut().filter(|command| command.code.is_none()) {
                command.has_upgraded_proxy = true;
            }
        });
    }
    Ok(())
}

/// Replaces an add-on with that of a release, or installs it.
fn write(world: &mut World, resource: &str, kind: &str, name: &str, to: Release) {
    if world.store.get(resource, "kube-system", name).is_none() {
        let labels = json!({"k8s-app": if name == "coredns" { "kube-dns" } else { name }});
        let spec = json!({"containers": [{"name": name, "image": image(name, to)}], "tolerations": [{"operator": "Exists"}]});
        world.store.create(json!({
            "apiVersion": "apps/v1",
            "kind": kind,
            "metadata": {"name": name, "namespace": "kube-system", "labels": labels},
            "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": spec}},
            "status": {},
        }));
    }
    world.store.update(resource, "kube-system", name, |object: &mut Value| {
        let Some(pod) = object.pointer_mut("/spec/template/spec").and_then(Value::as_object_mut) else {
            return;
        };
        pod.retain(|field, _| OWN_FIELDS.contains(&field.as_str()));
        pod.insert("containers".to_string(), json!([{"name": name, "image": image(name, to)}]));
    });
    if name == "coredns" {
        world.store.update("services", "kube-system", "kube-dns", |service: &mut Value| {
            json_patch::merge(service, &json!({"spec": {"type": "ClusterIP", "externalIPs": null}}))
        });
    }

    // kubeadm points kube-proxy to the endpoint of the control plane.
    if world.config_text(name, "kubeconfig.conf").is_some() {
        let endpoint = cluster_configuration(world)["controlPlaneEndpoint"].as_str().map(str::to_string);
        let kubeconfig = format!("server: https://{}\n", endpoint.unwrap_or_default());
        world.store.update("configmaps", "kube-system", name, |map: &mut Value| {
            map["data"]["kubeconfig.conf"] = json!(kubeconfig)
        });
    }
}
