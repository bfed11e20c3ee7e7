//! Lists the images that kubeadm will pull, and checks whether an image registry has them. The requests are sent from a
//! node and use the registry API. <https://github.com/opencontainers/distribution-spec/blob/main/spec.md#pull>

use dsl::value::Version;
use runtime::download::Download;
use runtime::failed_read::if_available;
use runtime::port::Command;
use runtime::session::Session;
use serde_json::Value as Json;

use crate::host::{Host, try_together};
use crate::kubeadm::upgrade::download_images;
use crate::verb::Result;
use crate::{api, release};

/// The default registry of kubeadm.
/// <https://kubernetes.io/docs/reference/config-api/kubeadm-config.v1beta4/#kubeadm-k8s-io-v1beta4-ClusterConfiguration>
pub(crate) const DEFAULT: &str = "registry.k8s.io";

/// <https://etcd.io/docs/v3.6/op-guide/container/>
const ETCD_PROJECT: &str = "quay.io/coreos/etcd";

/// An image that kubeadm will pull.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Image {
    /// The name without the tag: `registry.k8s.io/kube-apiserver`
    name: String,
    tag: String,
    /// Whether kubeadm will use exactly this tag. Another patch release of kubeadm may use a different CoreDNS or etcd.
    certain: bool,
}

impl std::fmt::Display for Image {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.name, self.tag)
    }
}

/// Returns the registry or the folder in a field of a ClusterConfiguration; `None` if it is not set.
pub(crate) fn text<'a>(cluster: &'a Json, place: &str) -> Option<&'a str> {
    let text = cluster.pointer(place)?.as_str()?.trim_end_matches('/');
    Some(text).filter(|text| !text.is_empty())
}

/// Returns an image that has the version of Kubernetes as its tag.
pub(crate) fn component(cluster: &Json, name: &str, version: &Version) -> Image {
    let name = format!("{}/{name}", text(cluster, "/imageRepository").unwrap_or(DEFAULT));
    // An image tag cannot contain `+`.
    Image { name, tag: version.to_string().replace('+', "_"), certain: true }
}

/// Returns the images that kubeadm pulls for a version and a ClusterConfiguration.
/// kubernetes/kubernetes: cmd/kubeadm/app/images/images.go.
fn images(cluster: &Json, to: &Version) -> Vec<Image> {
    let main = text(cluster, "/imageRepository").unwrap_or(DEFAULT);
    let known = release::RELEASES.of(to.minor());
    let mut names = vec!["kube-apiserver", "kube-controller-manager", "kube-scheduler"];
    if cluster["proxy"]["disabled"] != true {
        names.push("kube-proxy");
    }
    let mut all: Vec<Image> = names.into_iter().map(|name| component(cluster, name, to)).collect();
    let mut other = |name: &str, place: &str, tag: Option<&str>| {
        let from = text(cluster, &format!("{place}/imageRepository")).unwrap_or(main);
        // Only the Kubernetes registry has CoreDNS in a subfolder.
        let deeper = if name == "coredns" && from == DEFAULT { "coredns/" } else { "" };
        let pinned = text(cluster, &format!("{place}/imageTag"));
        let name = format!("{from}/{deeper}{name}");
        let certain = pinned.is_some() || known.is_some_and(|release| release.knows(to));
        all.extend(pinned.or(tag).map(|tag| Image { name, tag: tag.to_string(), certain }));
    };
    if cluster["dns"]["disabled"] != true {
        other("coredns", "/dns", known.map(|release| release.coredns_of(to)));
    }
    if cluster["etcd"]["external"].is_null() {
        other("etcd", "/etcd/local", known.map(|release| release.etcd_of(to)));
    }
    all
}

/// Returns the image that kubeadm of a version gives to an add-on, if it is known.
pub(crate) fn of_addon(cluster: &Json, name: &str, to: &Version) -> Option<String> {
    let found = images(cluster, to).into_iter().find(|image| image.name.rsplit('/').next() == Some(name));
    found.map(|image| image.to_string())
}

/// Returns the images that kubeadm of a version pulls on a control plane node. The tags of etcd, CoreDNS and pause are
/// only known for patch releases in the table. For another patch release, kubeadm pulls these images itself.
pub(crate) fn of_control_plane(cluster: &Json, version: &Version) -> Vec<String> {
    let known = release::RELEASES.of(version.minor()).filter(|release| release.knows(version));
    let is_component =
        |image: &Image| image.name.rsplit('/').next().is_some_and(|name| name.starts_with("kube-"));
    let is_sure = |image: &Image| known.is_some() || is_component(image);
    let images = images(cluster, version).into_iter().filter(is_sure);
    images.chain(pause(cluster, version)).map(|image| image.to_string()).collect()
}

/// Returns the pause image that kubeadm of a version pulls, if it is known.
fn pause(cluster: &Json, version: &Version) -> Option<Image> {
    let known = release::RELEASES.of(version.minor()).filter(|release| release.knows(version))?;
    let main = text(cluster, "/imageRepository").unwrap_or(DEFAULT);
    Some(Image { name: format!("{main}/pause"), tag: known.pause_of(version)?.to_string(), certain: true })
}

/// Returns an image of kubeadm with the original that a mirror copies.
pub(super) fn download(image: String) -> Download {
    let short = api::without_tag(&image).rsplit('/').next().unwrap_or_default();
    let tag = api::tag(&image).unwrap_or_default();
    let source = match short {
        "coredns" => format!("{DEFAULT}/coredns/coredns:{tag}"),
        // Tags such as v3.5.21 come from the registries of the etcd project.
        "etcd" if tag.starts_with('v') => format!("{ETCD_PROJECT}:{tag}"),
        _ => format!("{DEFAULT}/{short}:{tag}"),
    };
    Download::Image { name: image, source }
}

/// What the registries say about some images.
#[derive(Default)]
pub(crate) struct RegistryAnswers {
    /// The images that neither their registry nor the node has. One without a tag stands for its whole repository.
    pub(crate) missing: Vec<String>,
    /// Names a registry that does not answer, or that needs a login.
    pub(crate) note: Option<String>,
}

/// Asks for the images that kubeadm pulls for some versions, unless the plan has just found none missing.
pub(crate) async fn ask_for_upgrade(
    session: &Session,
    host: &Host,
    cluster: &Json,
    versions: &[Version],
) -> Result<RegistryAnswers> {
    let mut all = Vec::new();
    for version in versions {
        for image in images(cluster, version).into_iter().chain(pause(cluster, version)) {
            if !all.contains(&image) {
                all.push(image);
            }
        }
    }

    let question = format!("{} can pull {all:?}", host.name);
    if let Some(note) = session.recent_pass(&question) {
        return Ok(RegistryAnswers { missing: Vec::new(), note: Some(note).filter(|note| !note.is_empty()) });
    }
    let answers = ask_all(host, &all).await?;
    if answers.missing.is_empty() {
        session.remember_pass(question, answers.note.clone().unwrap_or_default());
    }
    Ok(answers)
}

/// Asks for images by their names with tags.
pub(super) async fn ask(host: &Host, names: &[String]) -> Result<RegistryAnswers> {
    let mut all = Vec::new();
    for name in names {
        let tag = api::tag(name).unwrap_or_default().to_string();
        all.push(Image { name: api::without_tag(name).to_string(), tag, certain: true });
    }
    ask_all(host, &all).await
}

async fn ask_all(host: &Host, images: &[Image]) -> Result<RegistryAnswers> {
    let found = try_together(images.iter().map(|image| look_up(host, image)).collect()).await?;
    let mut stored = Vec::new();
    if found.iter().any(|found| matches!(found, ImagePresence::NoTag | ImagePresence::NoRepository)) {
        // An image that was loaded by hand needs no registry. `download images` asks each node.
        stored = if_available(download_images::stored(host).await)?.flatten().unwrap_or_default();
    }

    let mut answer = RegistryAnswers::default();
    for (image, found) in images.iter().zip(found) {
        let name = match found {
            ImagePresence::Yes => continue,
            ImagePresence::NoAnswer => {
                let registry = image.name.split('/').next().unwrap_or_default();
                answer.note = Some(format!(
                    "{} cannot query {registry}, so the images are checked only when they are pulled",
                    host.name
                ));
                continue;
            }
            ImagePresence::NoTag => image.to_string(),
            ImagePresence::NoRepository => image.name.clone(),
        };
        if !stored.contains(&image.to_string()) && !answer.missing.contains(&name) {
            answer.missing.push(name);
        }
    }
    Ok(answer)
}

/// Whether a registry has an image.
enum ImagePresence {
    Yes,
    NoTag,
    NoRepository,
    NoAnswer,
}

async fn look_up(host: &Host, image: &Image) -> Result<ImagePresence> {
    let Some((registry, path)) = image.name.split_once('/') else { return Ok(ImagePresence::NoAnswer) };
    let mut place = format!("https://{registry}/v2/{path}");
    let mut status = code(host, &format!("{place}/manifests/{}", image.tag)).await?;
    // Without a port in the name, plain HTTP could reach another server.
    if status == "000" && registry.contains(':') {
        place = format!("http://{registry}/v2/{path}");
        status = code(host, &format!("{place}/manifests/{}", image.tag)).await?;
    }
    if status != "404" {
        return Ok(if status == "200" { ImagePresence::Yes } else { ImagePresence::NoAnswer });
    }

    // A mirror often has CoreDNS in the wrong folder.
    let may_be_elsewhere = image.name.ends_with("/coredns");
    if (may_be_elsewhere || !image.certain) && code(host, &format!("{place}/tags/list")).await? == "404" {
        return Ok(ImagePresence::NoRepository);
    }
    // kubeadm may use another tag than the table, so only a missing repository is certain then.
    Ok(if image.certain { ImagePresence::NoTag } else { ImagePresence::Yes })
}

/// Returns the HTTP status code of a response. The text is not a valid code if there is no response.
async fn code(host: &Host, address: &str) -> Result<String> {
    let index = "Accept: application/vnd.oci.image.index.v1+json, application/vnd.docker.distribution.manifest.list.v2+json, \
                 application/vnd.docker.distribution.manifest.v2+json, application/vnd.oci.image.manifest.v1+json";
    let curl = ["curl", "--silent", "--location", "--connect-timeout", "3", "--max-time", "10"];
    let rest = ["--output", "/dev/null", "--write-out", "%{http_code}", "--header", index, address];
    Ok(host.run(Command::read(curl.into_iter().chain(rest))).await?.stdout.trim().to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn names(mut cluster: Json, main: &str) -> Vec<String> {
        cluster["imageRepository"] = json!(main);
        images(&cluster, &"v1.34.2".parse().unwrap()).iter().map(Image::to_string).collect()
    }

    #[test]
    fn coredns_is_in_a_subfolder_only_in_the_default_registry() {
        let own = names(json!({}), "registry.k8s.io");
        assert_eq!(own[0], "registry.k8s.io/kube-apiserver:v1.34.2");
        assert!(own[4].starts_with("registry.k8s.io/coredns/coredns:v1."), "{own:?}");
        let mirror = names(json!({}), "m.example/k8s");
        assert!(
            mirror[4].starts_with("m.example/k8s/coredns:v1.")
                && mirror[5].starts_with("m.example/k8s/etcd:3.6."),
            "{mirror:?}"
        );
        let pinned = json!({
            "dns": { "imageRepository": "m.example/k8s/coredns", "imageTag": "v9" }, "proxy": { "disabled": true },
            "etcd": { "external": {} },
        });
        assert_eq!(names(pinned, "m.example/k8s")[3..], ["m.example/k8s/coredns/coredns:v9"]);
    }
}
