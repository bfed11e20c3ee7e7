//! Checks that an RKE2 cluster with ingress-nginx keeps its ingress. RKE2 replaces it by Traefik in two releases.

use dsl::value::Version;
use runtime::action::Context;
use serde_json::Value as Json;
use stdlib::checks::Findings;
use stdlib::finding::ADDON;
use stdlib::host::{Host, everywhere};
use stdlib::verb::{Result, first_of};
use stdlib::{api, document};

/// From this minor version on, ingress-nginx has a separate archive of images. <https://docs.rke2.io/release-notes/v1.36.X>
const SEPARATE_ARCHIVE: u32 = 36;

/// From this minor version on, it runs only next to Traefik. <https://docs.rke2.io/release-notes/v1.37.X>
const NEEDS_TRAEFIK: u32 = 37;

const NAME: &str = "ingress-nginx";
const ARCHIVE: &str = "rke2-images-ingress-nginx";
const IMAGES: &str = "/var/lib/rancher/rke2/agent/images";
const CONFIG: &str = "/etc/rancher/rke2/config.yaml";
const MIGRATE: &str = "migrate to Traefik first: https://docs.rke2.io/reference/ingress_migration";

/// Adds the findings about the ingress of an upgrade to `to`.
pub(super) async fn check(cx: &Context, to: &Version, findings: &mut Findings) -> Result<()> {
    let sets = api::daemon_sets(&api::client(&cx.ports)?).await?;
    let runs = |name: &str| sets.iter().any(|set| api::full_name(&set.metadata) == name);
    let has_nginx = runs("kube-system/rke2-ingress-nginx-controller");
    if has_nginx && to.minor >= SEPARATE_ARCHIVE {
        let lacking = everywhere(cx, |host| async move {
            let files = host.files("-A", IMAGES).await?;
            let has = |start: &str| files.iter().any(|file| file.starts_with(start) && file.contains(".tar"));
            Ok((has("rke2-images") && !has(ARCHIVE)).then(|| host.name.to_string()))
        });
        let lacking: Vec<String> = lacking.await?.into_iter().flatten().collect();
        if !lacking.is_empty() {
            let nodes = first_of(&lacking, 5);
            let text =
                format!("{to} ships the {NAME} images in a separate archive, which is missing on {nodes}");
            let hint = format!("copy the {to} archive {ARCHIVE} to {IMAGES} on these nodes");
            findings.refuse(ADDON.at(ARCHIVE, text).with_hint(hint));
        }
    }
    let is_older = |version: &Version| version.minor < NEEDS_TRAEFIK;
    let servers = cx.inventory.nodes.values().filter(|node| node.control_plane || node.etcd);
    let servers: Vec<_> = servers.filter(|node| node.kubelet.as_ref().is_some_and(is_older)).collect();
    if is_older(to) || servers.is_empty() {
        return Ok(());
    }
    let mut causes = Vec::new();
    if has_nginx && !runs("kube-system/rke2-traefik") {
        causes.push(
            "the cluster has the DaemonSet rke2-ingress-nginx-controller, but not rke2-traefik".to_string(),
        );
    }
    for node in servers {
        let (selected, file) = selected(&Host::named(cx, node)).await?;
        if !selected.is_empty() && selected.iter().all(|name| name == NAME) {
            causes.push(format!("{file} on {} sets `ingress-controller: {NAME}`", node.name));
        }
    }
    if !causes.is_empty() {
        let text = format!("{to} does not run {NAME} without Traefik: {}", first_of(&causes, 4));
        findings.refuse(ADDON.at(NAME, text).with_hint(MIGRATE));
    }
    Ok(())
}

/// Returns the ingress controllers in the configuration of a server, and the last file that has the setting. A later file
/// replaces the value, or adds to it with `+`. <https://docs.rke2.io/install/configuration#multiple-config-files>
async fn selected(host: &Host) -> Result<(Vec<String>, String)> {
    let mut names = host.files("-A", &format!("{CONFIG}.d")).await?;
    names.retain(|name| name.ends_with(".yaml") || name.ends_with(".yml"));
    names.sort();
    let mut selected = Vec::new();
    let mut last_file = String::new();
    for file in [CONFIG.to_string()].into_iter().chain(names.iter().map(|name| format!("{CONFIG}.d/{name}")))
    {
        let text = host.read(&file).await?.unwrap_or_default();
        // The message of a syntax error could quote the token of the cluster.
        let config = document::documents(&text).unwrap_or_default().into_iter().next().unwrap_or_default();
        for (key, adds) in [("ingress-controller", false), ("ingress-controller+", true)] {
            let Some(value) = config.get(key) else { continue };
            if !adds {
                selected.clear();
            }
            let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
            let values = values.iter().filter_map(Json::as_str).flat_map(|value| value.split(','));
            selected.extend(values.map(|name| name.trim().to_string()));
            last_file.clone_from(&file);
        }
    }
    Ok((selected, last_file))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use fixtures::fixture::Fixture;

    const NGINX: &str = "rke2-ingress-nginx-controller";

    /// Checks a server with these DaemonSets and files, and returns the reason for a refusal.
    async fn refusal(from: &str, to: &str, sets: &[&str], files: &[(&str, &str)]) -> String {
        let fixture = files.iter().fold(Fixture::default(), |fixture, (path, text)| fixture.file(path, text));
        let set = |name: &&str| json!({ "metadata": { "name": name, "namespace": "kube-system" } });
        let items: Vec<Json> = sets.iter().map(set).collect();
        fixture.cluster.answer(
            "GET /apis/apps/v1/daemonsets",
            200,
            json!({ "metadata": {}, "items": items }),
        );
        let version = |text: &str| format!("{text}+rke2r1").parse::<Version>().unwrap();
        let mut cx = fixture.step(&[]);
        let inventory = Arc::make_mut(&mut Arc::get_mut(&mut cx.session).unwrap().inventory);
        let node = &mut inventory.nodes["n1"];
        node.control_plane = true;
        node.kubelet = Some(version(from));
        let mut findings = Findings::default();
        check(&cx, &version(to), &mut findings).await.unwrap();
        findings.conclude(String::new(), "").map_or_else(|failure| failure.message, |note| note.to_string())
    }

    #[tokio::test]
    async fn v1_37_needs_traefik_next_to_ingress_nginx() {
        assert_eq!(
            refusal("v1.36.3", "v1.37.1", &[NGINX], &[]).await,
            "v1.37.1+rke2r1 does not run ingress-nginx without Traefik: the cluster has the DaemonSet \
             rke2-ingress-nginx-controller, but not rke2-traefik"
        );
        assert_eq!(refusal("v1.36.3", "v1.37.1", &[NGINX, "rke2-traefik"], &[]).await, "");
        assert_eq!(refusal("v1.36.3", "v1.37.1", &[], &[]).await, "");
        assert_eq!(refusal("v1.35.3", "v1.36.3", &[NGINX], &[]).await, "");
    }

    #[tokio::test]
    async fn v1_37_does_not_accept_a_configuration_with_only_ingress_nginx() {
        let later = "/etc/rancher/rke2/config.yaml.d/50-ingress.yaml";
        for (main, drop_in, last_file) in [
            ("ingress-controller: ingress-nginx", "", Some(CONFIG)),
            ("ingress-controller:\n- ingress-nginx", "debug: true", Some(CONFIG)),
            ("ingress-controller: traefik", "ingress-controller: [ingress-nginx]", Some(later)),
            ("ingress-controller: ingress-nginx", "ingress-controller+: traefik", None),
            ("ingress-controller: ingress-nginx", "ingress-controller: none", None),
            ("ingress-controller: traefik, ingress-nginx", "", None),
            ("# ingress-controller: ingress-nginx", "", None),
        ] {
            let text = refusal("v1.36.3", "v1.37.1", &[], &[(CONFIG, main), (later, drop_in)]).await;
            let cause =
                last_file.map(|file| format!("{file} on n1 sets `ingress-controller: ingress-nginx`"));
            assert_eq!(text.split_once("Traefik: ").map(|(_, cause)| cause), cause.as_deref(), "{main}");
        }
    }

    #[tokio::test]
    async fn a_node_without_a_registry_needs_the_archive_of_ingress_nginx_from_v1_36_on() {
        let core = format!("{IMAGES}/rke2-images-core.linux-amd64.tar.zst");
        let nginx = format!("{IMAGES}/{ARCHIVE}.linux-amd64.tar.zst");
        let text = refusal("v1.35.3", "v1.36.3", &[NGINX], &[(&core, "")]).await;
        assert!(text.ends_with("in a separate archive, which is missing on n1"), "{text}");
        assert_eq!(refusal("v1.35.3", "v1.36.3", &[NGINX], &[(&core, ""), (&nginx, "")]).await, "");
        assert_eq!(refusal("v1.35.3", "v1.36.3", &["rke2-traefik"], &[(&core, "")]).await, "");
        assert_eq!(refusal("v1.34.3", "v1.35.3", &[NGINX], &[(&core, "")]).await, "");
    }
}
