//! Lists the images that kubeadm will pull, and checks whether an image registry has them. The requests are sent from a
//! node and use the registry API. <https://github.com/opencontainers/distribution-spec/blob/main/spec.md#pull>

use crate::host::try_together;
use crate::release;
use crate::verb::*;

/// The default registry of kubeadm.
/// <https://kubernetes.io/docs/reference/config-api/kubeadm-config.v1beta4/#kubeadm-k8s-io-v1beta4-ClusterConfiguration>
pub(crate) const DEFAULT: &str = "registry.k8s.io";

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
        let certain = pinned.is_some();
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
    let main = text(cluster, "/imageRepository").unwrap_or(DEFAULT);
    let pause = known.and_then(|release| release.pause_of(version)).map(|tag| format!("{main}/pause:{tag}"));
    let images = images(cluster, version).into_iter().filter(is_sure);
    images.map(|image| image.to_string()).chain(pause).collect()
}

/// Returns the images that a registry does not have. An image does not count as missing if the
/// registry does not answer or requires a login.
pub(crate) async fn lacks(host: &Host, cluster: &Json, to: &Version) -> Result<Vec<String>> {
    let images = images(cluster, to);
    let missing = try_together(images.iter().map(|image| is_missing(host, image)).collect()).await?;
    let missing = images.iter().zip(missing).filter(|(_, missing)| *missing).map(|(image, _)| image);
    Ok(missing.map(|image| if image.certain { image.to_string() } else { image.name.clone() }).collect())
}

async fn is_missing(host: &Host, image: &Image) -> Result<bool> {
    let Some((registry, path)) = image.name.split_once('/') else { return Ok(false) };
    let place = format!("https://{registry}/v2/{path}");
    if code(host, &format!("{place}/manifests/{}", image.tag)).await? != "404" {
        return Ok(false);
    }
    // If the tag is not certain, the image only counts as missing if the whole repository does not exist.
    Ok(image.certain || code(host, &format!("{place}/tags/list")).await? == "404")
}

/// Returns the HTTP status code of a response. The text is not a valid code if there is no response.
async fn code(host: &Host, address: &str) -> Result<String> {
    let index = "Accept: application/vnd.oci.image.index.v1+json, application/vnd.docker.distribution.manifest.list.v2+json, \
                 application/vnd.docker.distribution.manifest.v2+json";
    let curl = ["curl", "--silent", "--location", "--connect-timeout", "3", "--max-time", "10"];
    let rest = ["--output", "/dev/null", "--write-out", "%{http_code}", "--header", index, address];
    Ok(host.run(Command::read(curl.into_iter().chain(rest))).await?.stdout.trim().to_string())
}

#[cfg(test)]
mod tests {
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
