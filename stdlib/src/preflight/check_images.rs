//! `check images`: checks that kubeadm pulls the control plane images from the wanted registry, and that it has the
//! images of each version up to the target. Also reports nodes whose sandbox image comes from a registry that Kubernetes no longer uses.

use std::collections::BTreeMap;

use dsl::value::Minor;
use engine::problem::Note;
use runtime::action::Context;
use serde::Deserialize;
use serde_json::Value as Json;

use crate::checks::Findings;
use crate::components::configuration::CLUSTER;
use crate::components::settings::{self, KubeletSettings};
use crate::dated_table::{DatedTable, table};
use crate::finding::IMAGE_REGISTRY;
use crate::host::runtimes::containerd_file;
use crate::host::{Host, facts};
use crate::kubeadm::registry::{self, DEFAULT, text};
use crate::release::{self, TableDates};
use crate::verb::Result;
use crate::{api, args};

#[derive(Deserialize)]
pub(crate) struct RegistryTable {
    #[serde(flatten)]
    dated: TableDates,
    registry: Vec<RetiredRegistry>,
}

/// A registry that Kubernetes no longer uses.
#[derive(Deserialize)]
struct RetiredRegistry {
    name: String,
    /// The newest minor release whose images the registry has.
    last: Minor,
    instead: String,
    source: String,
}

pub(crate) static TABLE: DatedTable<RegistryTable> = table!("registries.toml");

/// Implements `check images`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let to = args::minor(cx, "to")?;
    let wanted = args::optional_text(cx, "registry").map(|registry| registry.trim_end_matches('/'));
    let kept = CLUSTER.read(&api::client(&cx.ports)?).await?.value;
    let nodes = cx.inventory.nodes.values().filter(|node| !node.outside_cluster);
    let all = settings::kubelets(cx, nodes.collect(), &[facts::file(containerd_file())]).await?;
    let mut findings = Findings::default();
    let main = text(&kept, "/imageRepository").unwrap_or(DEFAULT);
    if let Some(wanted) = wanted.filter(|wanted| *wanted != main) {
        let text = format!("kubeadm pulls from {main}, not from {wanted}");
        findings.refuse(IMAGE_REGISTRY.at(main, text));
    }
    retired_registries(&kept, to, &mut findings);
    let first = facts::control_planes(cx).next();
    if let Some(node) = first
        && let Ok(to) = args::version(cx, "to")
    {
        let versions = release::stops(&cx.inventory.stops, cx.inventory.version.as_ref().unwrap_or(&to), &to);
        let answer = registry::ask_for_upgrade(cx, &Host::named(cx, node), &kept, &versions).await?;
        findings.notes.extend(answer.note);
        findings.against.extend(answer.missing.into_iter().map(|image| match image.ends_with("/coredns") {
            true => format!("image {image} not found: mirrors of {DEFAULT} have it one level deeper; set dns.imageRepository to that path"),
            false => format!("image {image} not found"),
        }));
    }
    for (place, what) in [("/etcd/local/imageTag", "etcd"), ("/dns/imageTag", "CoreDNS")] {
        if let Some(tag) = text(&kept, place) {
            findings.note(format!("kubeadm keeps {what} at {tag}, which its configuration pins"));
        }
    }
    findings.notes.extend(sandbox_notes(&all, wanted));
    findings.notes.extend(TABLE.dated.note("registries", to));
    findings.conclude(
        format!("images come from {main}"),
        "copy the images to the registry: `kup doc air-gap`. Or set a different imageRepository in the ClusterConfiguration: `kup run std/kubeadm-config --set from=FILE --set omitted=keep`",
    )
}

/// Reports the registries of a ClusterConfiguration that have no images of the target.
fn retired_registries(cluster: &Json, to: Minor, findings: &mut Findings) {
    for (place, what) in [("", "kubeadm pulls"), ("/dns", "CoreDNS comes"), ("/etcd/local", "etcd comes")] {
        let Some(from) = text(cluster, &format!("{place}/imageRepository")) else { continue };
        if let Some(RetiredRegistry { last, source, .. }) = retired(from).filter(|old| old.last < to) {
            let text = format!(
                "{what} from {from}, which has no {to} images (the last are for {last}); see {source}"
            );
            findings.refuse(IMAGE_REGISTRY.at(from, text));
        }
    }
}

/// Returns notes about sandbox images that come from a retired registry, or not from the wanted one.
fn sandbox_notes(kubelets: &[KubeletSettings], wanted: Option<&str>) -> Vec<String> {
    let mut sandboxes: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for kubelet in kubelets {
        let Some(image) = sandbox(kubelet) else { continue };
        sandboxes.entry(image).or_default().push(&kubelet.facts.node.name);
    }
    let note = |(image, nodes): (&str, Vec<&str>)| {
        let why = match retired(image) {
            Some(old) => format!("may be removed from that registry; use the image from {}", old.instead),
            None if !image.starts_with(&format!("{}/", wanted?)) => "is not from the mirror".to_string(),
            None => return None,
        };
        Some(format!("{}: the sandbox image is {image}, which {why}", nodes.join(", ")))
    };
    sandboxes.into_iter().filter_map(note).collect()
}

/// Returns the registry of an image or a repository, if Kubernetes no longer uses it.
fn retired(image: &str) -> Option<&'static RetiredRegistry> {
    TABLE.registry.iter().find(|old| image.split('/').next() == Some(old.name.as_str()))
}

/// Returns the sandbox image of a node: `sandbox_image` of containerd 1, `sandbox` of containerd 2, or the kubelet's flag.
fn sandbox(kubelet: &KubeletSettings) -> Option<&str> {
    let set = kubelet.facts.of(containerd_file()).lines().find_map(|line| {
        let (key, value) = line.split_once('=')?;
        let value = value.trim().trim_matches(['"', '\'']);
        (matches!(key.trim(), "sandbox_image" | "sandbox") && value.contains('/')).then_some(value)
    });
    set.or_else(|| kubelet.flag("pod-infra-container-image"))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use dsl::value::Value;
    use serde_json::json;

    use super::{Host, registry};
    use crate::testing::fixture::Fixture;

    const CURL: &str = "curl --silent --location --connect-timeout 3 --max-time 10 --output /dev/null --write-out %{http_code} --header Accept: \
        application/vnd.oci.image.index.v1+json, application/vnd.docker.distribution.manifest.list.v2+json, \
        application/vnd.docker.distribution.manifest.v2+json, application/vnd.oci.image.manifest.v1+json https://m.example/v2/k";

    async fn check(configuration: &str, machine: &str, registry: Option<&str>) -> Result<String, String> {
        let to = Value::Minor("v1.34".parse().unwrap());
        judge(Fixture::default(), to, configuration, machine, registry).await
    }

    async fn judge(
        fixture: Fixture,
        to: Value,
        configuration: &str,
        machine: &str,
        registry: Option<&str>,
    ) -> Result<String, String> {
        let (containerd, flags) = machine.split_once("== flags\n").unwrap_or((machine, ""));
        let fixture =
            fixture.file("/etc/containerd/config.toml", containerd).file("/etc/default/kubelet", flags);
        let text = format!("apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\n{configuration}");
        let map = json!({
            "metadata": { "name": "kubeadm-config", "namespace": "kube-system" },
            "data": { "ClusterConfiguration": text },
        });
        fixture.cluster.put("/api/v1/namespaces/kube-system/configmaps/kubeadm-config", map);
        let mut args = vec![("to", to)];
        args.extend(registry.map(|registry| ("registry", Value::Text(registry.into()))));
        let mut cx = fixture.step(&args);
        let mut inventory = (*cx.inventory).clone();
        inventory.nodes[0].control_plane = true;
        cx.inventory = inventory.into();
        super::check(&cx).await.map(|note| note.to_string()).map_err(|failure| failure.message)
    }

    #[tokio::test]
    async fn accepts_the_defaults() {
        let text = check("kubernetesVersion: v1.33.4\n", "== containerd\n== flags\n", None).await;
        assert_eq!(text, Ok("images come from registry.k8s.io".into()));
    }

    #[tokio::test]
    async fn fails_without_the_configuration_of_kubeadm() {
        let cx = Fixture::default().step(&[("to", Value::Minor("v1.34".parse().unwrap()))]);
        let failure = super::check(&cx).await.unwrap_err();
        assert_eq!(failure.message, "ConfigMap kube-system/kubeadm-config not found");
        assert_eq!(failure.class, engine::problem::FailureClass::Final);
    }

    #[tokio::test]
    async fn refuses_an_old_registry_without_the_target() {
        let left =
            check("imageRepository: k8s.gcr.io\ndns:\n  imageRepository: k8s.gcr.io/coredns\n", "", None)
                .await;
        let text = left.unwrap_err();
        assert!(text.starts_with("kubeadm pulls from k8s.gcr.io, which has no v1.34 images (the last are for v1.26); see https://"), "{text}");
        assert!(text.contains("CoreDNS comes from k8s.gcr.io/coredns"), "{text}");
        let mirror = check("imageRepository: mirror.example/k8s.gcr.io\n", "", None).await;
        assert_eq!(mirror, Ok("images come from mirror.example/k8s.gcr.io".into()));
    }

    #[tokio::test]
    async fn kubeadm_must_use_the_wanted_mirror() {
        let wanted = Some("mirror.example:5000/k8s/");
        let text = check("imageRepository: mirror.example:5000/k8s\n", "", wanted).await;
        assert_eq!(text, Ok("images come from mirror.example:5000/k8s".into()));
        let text = check("", "", wanted).await.unwrap_err();
        assert_eq!(text, "kubeadm pulls from registry.k8s.io, not from mirror.example:5000/k8s");
    }

    #[tokio::test]
    async fn reports_images_that_a_mirror_lacks() {
        let tag = crate::release::RELEASES.of("v1.34".parse().unwrap()).unwrap().coredns.clone();
        let fixture = Fixture::default()
            .says(&format!("{CURL}/kube-proxy/manifests/v1.34.2"), "404")
            .says(&format!("{CURL}/kube-scheduler/manifests/v1.34.2"), "401")
            .says(&format!("{CURL}/coredns/manifests/{tag}"), "404")
            .says(&format!("{CURL}/coredns/tags/list"), "404");
        let to = Value::Version("v1.34.2".parse().unwrap());
        let text = judge(fixture, to, "imageRepository: m.example/k\n", "", None).await.unwrap_err();
        assert_eq!(
            text,
            "image m.example/k/kube-proxy:v1.34.2 not found; image m.example/k/coredns not found: mirrors of registry.k8s.io have it one level deeper; set dns.imageRepository to that path"
        );
    }

    #[tokio::test]
    async fn reports_sandbox_images_and_pinned_tags() {
        let machine = "== containerd\n    sandbox_image = \"k8s.gcr.io/pause:3.6\"\n== flags\n";
        let text = check("etcd:\n  local:\n    imageTag: 3.5.21-0\n", machine, None).await.unwrap();
        assert!(
            text.contains("note: kubeadm keeps etcd at 3.5.21-0")
                && text.contains("n1: the sandbox image is k8s.gcr.io/pause:3.6"),
            "{text}"
        );
        for machine in [
            "== containerd\n      sandbox = 'registry.k8s.io/pause:3.10'\n",
            "== flags\nKUBELET_KUBEADM_ARGS=\"--pod-infra-container-image=registry.k8s.io/pause:3.10 --x=y\"\n",
        ] {
            let text = check("imageRepository: m/k\n", machine, Some("m/k")).await.unwrap();
            assert!(
                text.ends_with(
                    "the sandbox image is registry.k8s.io/pause:3.10, which is not from the mirror"
                ),
                "{text}"
            );
        }
    }

    #[tokio::test]
    async fn a_registry_is_asked_again_only_after_a_failure_or_a_while() {
        for (status, minutes, asks_again) in
            [("200", 1, false), ("000", 1, false), ("200", 3, true), ("404", 1, true)]
        {
            let fixture = Fixture::default().says(&format!("{CURL}/kube-proxy/manifests/v1.34.2"), status);
            let cx = fixture.step(&[]);
            let (host, cluster) = (Host::of(&cx).unwrap(), json!({ "imageRepository": "m.example/k" }));
            let plan = cx.for_probes();
            let versions = ["v1.34.2".parse().unwrap()];
            let ask =
                async |session| registry::ask_for_upgrade(session, &host, &cluster, &versions).await.unwrap();

            let first = ask(&plan).await;
            assert!(fixture.sent().contains("kube-proxy"));
            cx.ports.clock.sleep(Duration::from_mins(minutes)).await;
            let second = ask(&cx.session).await;

            assert_eq!(fixture.sent().contains("kube-proxy"), asks_again, "{status} after {minutes}m");
            assert_eq!((first.missing, first.note), (second.missing, second.note));
            ask(&plan).await;
            assert!(fixture.sent().contains("kube-proxy"), "another plan asks again");
        }
    }
}
