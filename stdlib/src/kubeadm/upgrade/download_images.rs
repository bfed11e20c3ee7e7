//! `download images`: pulls the images of a version to a node before the upgrade changes anything. For a control plane
//! node, these are the images that `kubeadm upgrade` pulls in its preflight. For a worker, it is the image of kube-proxy.

use async_trait::async_trait;
use dsl::value::{Value, Version};
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};
use runtime::download::Download;
use runtime::port::{Command, Output};
use serde::Deserialize;

use crate::api::{self, without_tag};
use crate::components::configuration::CLUSTER;
use crate::host::runtimes::{self, Runtime};
use crate::host::{Host, background, failure};
use crate::kubeadm::ask_kubeadm;
use crate::kubeadm::registry::{self, component, of_control_plane};
use crate::verb::{Result, done, needs};
use crate::{args, scripts};

const WHAT: &str = "the download";

const LIST: [&str; 4] = ["crictl", "images", "-o", "json"];

/// The approximate size of the images of a minor release.
const CONTROL_PLANE_SIZE: u64 = 2 << 30;
const WORKER_SIZE: u64 = 256 << 20;

pub(crate) struct DownloadImages;

#[async_trait]
impl Action for DownloadImages {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        let version = args::version(cx, "version")?;
        Ok(match missing(cx, &host, &version).await? {
            MissingImages::NoClient => {
                done(format!("{} has no crictl, so the kubelet will pull images on demand", host.name))
            }
            MissingImages::Images(images) if images.is_empty() => {
                done(format!("{} already has the {version} images", host.name))
            }
            MissingImages::Images(_) => needs("", version.to_string()),
            // The step itself fails for it, before anything is changed.
            MissingImages::Unknown(failure) => needs(failure.message, version.to_string()),
        })
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let version = args::version(cx, "version")?;
        if let Some(unit) = background::find_if_long(cx, &host).await? {
            return Ok(background::started(cx, &unit, &host, WHAT));
        }
        let images = match missing(cx, &host, &version).await? {
            MissingImages::Images(images) if !images.is_empty() => images,
            MissingImages::Images(_) | MissingImages::NoClient => return Ok(Progress::Done(Value::None)),
            MissingImages::Unknown(failure) => return Err(failure),
        };
        let size = if host.is_control_plane() { CONTROL_PLANE_SIZE } else { WORKER_SIZE };
        let stores: Vec<&str> = runtimes::TABLE.runtime.iter().map(Runtime::usual_images).collect();
        host.expect_room(&stores, size, &format!("the {version} images")).await?;
        pull(cx, &host, images).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        background::follow(cx, handle, WHAT, async |_, output| ended(&output)).await
    }

    async fn clean(&self, cx: &Context) {
        background::clean(cx).await;
    }

    async fn downloads(&self, cx: &Context) -> Result<Vec<Download>> {
        list(cx, &args::version(cx, "version")?).await
    }
}

/// Starts to pull images.
pub(super) async fn pull(cx: &Context, host: &Host, images: Vec<String>) -> Result<Progress> {
    let command = Command::change(scripts::PULL.argv(&[]).into_iter().chain(images));
    if cx.long {
        return background::start(cx, host, &command, WHAT).await;
    }
    ended(&host.run(command).await?)
}

/// Lists the images of a version for the node of a step, and says so if some are missing in the list.
pub(super) async fn list(cx: &Context, version: &Version) -> Result<Vec<Download>> {
    let host = Host::of(cx)?;
    let images = wanted(cx, &host, version).await?;
    // kubeadm always lists pause. The table has it only for the releases that it knows.
    let is_complete = images.iter().any(|image| without_tag(image).ends_with("/pause"));

    let mut all: Vec<Download> = images.into_iter().map(registry::download).collect();
    if host.is_control_plane() && !is_complete {
        all.push(Download::Unknown(format!(
            "kup does not know the etcd, CoreDNS and pause images for {version}; list them with that \
             version of kubeadm: `kubeadm config images list --kubernetes-version {version}`"
        )));
    }
    Ok(all)
}

fn ended(output: &Output) -> Result<Progress> {
    failure::expect_work(WHAT, output).map(|()| Progress::Done(Value::None))
}

/// The output of `crictl images -o json`.
#[derive(Deserialize)]
struct ImageList {
    images: Vec<Image>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Image {
    #[serde(default)]
    repo_tags: Vec<String>,
}

/// The images that a node lacks.
enum MissingImages {
    Images(Vec<String>),
    /// It has no crictl.
    NoClient,
    /// Its crictl does not list the images.
    Unknown(Failure),
}

/// Returns the images that a node has, or `None` if it has no crictl.
pub(crate) async fn stored(host: &Host) -> Result<Option<Vec<String>>> {
    let output = host.run(Command::read(LIST).as_root()).await?;
    if failure::is_missing(&output) {
        return Ok(None);
    }
    tags(&failure::expect("crictl images", output)?).map(Some)
}

fn tags(output: &Output) -> Result<Vec<String>> {
    let listed: ImageList = serde_json::from_str(&output.stdout)
        .map_err(|error| Failure::last(format!("cannot parse the output of `crictl images`: {error}")))?;
    Ok(listed.images.into_iter().flat_map(|image| image.repo_tags).collect())
}

/// Returns the images that a node lacks.
async fn missing(cx: &Context, host: &Host, version: &Version) -> Result<MissingImages> {
    let output = host.run(Command::read(LIST).as_root()).await?;
    if failure::is_missing(&output) {
        // kubeadm must still accept its configuration.
        if host.is_control_plane() {
            wanted(cx, host, version).await?;
        }
        return Ok(MissingImages::NoClient);
    }
    if !output.ok() {
        return Ok(MissingImages::Unknown(failure::classify("crictl images", &output)));
    }

    let stored = tags(&output)?;
    let mut images = wanted(cx, host, version).await?;
    images.retain(|image| !stored.contains(image));
    Ok(MissingImages::Images(images))
}

/// Returns the images that a node needs for a version.
async fn wanted(cx: &Context, host: &Host, version: &Version) -> Result<Vec<String>> {
    let kube = api::client(&cx.ports)?;
    let kept = CLUSTER.read(&kube).await?;
    if let Some(node) = host.node.as_ref().filter(|node| node.control_plane) {
        let listed = ask_kubeadm::images(host, &kept, version).await?;
        let mut images = listed.unwrap_or_else(|| of_control_plane(&kept.value, version));
        images.retain(|image| node.etcd || !without_tag(image).ends_with("/etcd"));
        return Ok(images);
    }
    let proxy = api::proxy_image(&kube).await?;
    Ok(proxy.map(|_| component(&kept.value, "kube-proxy", version).to_string()).into_iter().collect())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;
    use crate::kubeadm::upgrade::download_packages::DownloadPackages;
    use crate::testing::fixture::Fixture;

    fn images(kept: Json, version: &str) -> String {
        of_control_plane(&kept, &version.parse().unwrap()).join(" ")
    }

    #[test]
    fn pulls_the_images_of_kubeadm_on_a_control_plane_node() {
        assert_eq!(
            images(json!({}), "v1.34.4"),
            "registry.k8s.io/kube-apiserver:v1.34.4 registry.k8s.io/kube-controller-manager:v1.34.4 \
             registry.k8s.io/kube-scheduler:v1.34.4 registry.k8s.io/kube-proxy:v1.34.4 registry.k8s.io/coredns/coredns:v1.12.1 \
             registry.k8s.io/etcd:3.6.5-0 registry.k8s.io/pause:3.10.1"
        );
        let kept = json!({
            "imageRepository": "mirror.example/k8s",
            "dns": {"imageTag": "v1.12.9"},
            "etcd": {"local": {"imageRepository": "mirror.example/etcd/"}},
            "proxy": {"disabled": true},
        });
        assert_eq!(
            images(kept, "v1.34.0"),
            "mirror.example/k8s/kube-apiserver:v1.34.0 mirror.example/k8s/kube-controller-manager:v1.34.0 \
             mirror.example/k8s/kube-scheduler:v1.34.0 mirror.example/k8s/coredns:v1.12.9 mirror.example/etcd/etcd:3.6.4-0 \
             mirror.example/k8s/pause:3.10.1"
        );
        assert!(!images(json!({ "etcd": { "external": {} } }), "v1.34.0").contains("etcd"));
    }

    #[tokio::test]
    async fn reports_a_node_whose_images_cannot_be_listed() {
        let list = "crictl images -o json";
        let fixture = Fixture::default().ends(list, 1, "", "connect: no such file /run/containerd.sock");
        let cx = fixture.step(&[("version", Value::Version("v1.34.2".parse().unwrap()))]);
        let Ok(Check::Needs { current: now, desired: then, .. }) = DownloadImages.check(&cx).await else {
            panic!()
        };
        assert!(now.starts_with("`crictl images`") && then == "v1.34.2", "{now}");
        assert!(DownloadImages.start(&cx, &Value::None).await.is_err());
        assert!(!fixture.sent().contains("crictl pull"));
    }

    #[tokio::test]
    async fn files_that_are_there_already_need_no_room() {
        let installed =
            r"dpkg-query -W -f=${Package} ${Version} ${db:Status-Status}\n kubeadm kubelet kubectl";
        let packages =
            ["kubeadm", "kubelet", "kubectl"].map(|name| format!("{name} 1.34.2-1.1 installed\n")).concat();
        let images = json!({ "images": [{ "repoTags": ["registry.k8s.io/kube-proxy:v1.34.2"] }] });
        let fixture = Fixture::default()
            .says("crictl images -o json", &images.to_string())
            .says(installed, &packages)
            .says("df --output=avail -B1 /var/cache", "1\n");
        let config = "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\n";
        fixture.cluster.put(
            "/api/v1/namespaces/kube-system/configmaps/kubeadm-config",
            json!({ "metadata": { "name": "kubeadm-config" }, "data": { "ClusterConfiguration": config } }),
        );
        let containers = json!([{ "name": "kube-proxy", "image": "registry.k8s.io/kube-proxy:v1.33.4" }]);
        fixture.cluster.put(
            "/apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy",
            json!({ "metadata": { "name": "kube-proxy" }, "spec": { "template": { "spec": { "containers": containers } } } }),
        );
        let cx = fixture.step(&[("version", Value::Version("v1.34.2".parse().unwrap()))]);
        let downloads: [&dyn Action; 2] = [&DownloadImages, &DownloadPackages];
        for download in downloads {
            assert_eq!(download.start(&cx, &Value::None).await, Ok(Progress::Done(Value::None)));
        }
    }

    #[test]
    fn pulls_only_certain_images_of_an_unknown_patch_release() {
        let images = images(json!({}), "v1.34.99");
        assert!(images.ends_with("kube-scheduler:v1.34.99 registry.k8s.io/kube-proxy:v1.34.99"), "{images}");
    }

    #[test]
    fn the_table_has_the_right_tags_of_a_patch_release_or_none() {
        for (version, tags) in [
            ("v1.29.14", "coredns:v1.11.1 registry.k8s.io/etcd:3.5.16-0"),
            ("v1.30.14", "etcd:3.5.15-0"),
            ("v1.31.13", "etcd:3.5.15-0"),
            ("v1.32.9", "etcd:3.5.16-0"),
            ("v1.33.6", "etcd:3.5.24-0"),
            ("v1.35.0", "etcd:3.6.6-0"),
            ("v1.38.0-rc.0", "coredns:v1.15.0 registry.k8s.io/etcd:3.7.3-0 registry.k8s.io/pause:3.10.2"),
        ] {
            assert!(images(json!({}), version).contains(tags), "{version}");
        }
        for version in ["v1.28.2", "v1.29.8", "v1.38.0-rc.1", "v1.38.0"] {
            assert!(!images(json!({}), version).contains("etcd"), "{version}");
        }
    }
}
