//! `kubeadm config images list`, which first validates its configuration.

use runtime::port::Output;
use serde_json::Value;

use super::{fail, init, version_of};
use crate::cli::{lines, success};
use crate::release::{Release, removed};

const REGISTRY: &str = "registry.k8s.io";

/// Lists the images of a ClusterConfiguration. `own` is the version of kubeadm.
pub(crate) fn list(own: Release, text: &str) -> Output {
    let cluster = init::document(text, "ClusterConfiguration");
    let gates = &cluster["featureGates"];
    let mut names = gates.as_object().into_iter().flat_map(|gates| gates.keys());
    if let Some(name) = names.find(|name| removed::is_kubeadm_gate(name, own)) {
        let why = format!("featureGates: Invalid value: {gates}: {name} is not a valid feature name.");
        return fail(format!("could not convert cfg to an internal cfg: {why}"));
    }
    let image = |name: &str, section: &Value, tag: &str| {
        let registry =
            section["imageRepository"].as_str().or(cluster["imageRepository"].as_str()).unwrap_or(REGISTRY);
        let folder = if name == "coredns" && registry == REGISTRY { "coredns/" } else { "" };
        format!("{registry}/{folder}{name}:{}", section["imageTag"].as_str().unwrap_or(tag))
    };
    let tag = format!("v{}", version_of(text).unwrap_or(own));
    let component = |name: &str| image(name, &cluster, &tag);
    let mut images = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"].map(component).to_vec();
    images.extend((cluster["proxy"]["disabled"] != true).then(|| component("kube-proxy")));
    images.extend(
        (cluster["dns"]["disabled"] != true).then(|| image("coredns", &cluster["dns"], own.coredns())),
    );
    images.extend(own.pause().map(|tag| image("pause", &cluster, tag)));
    images.extend(
        cluster["etcd"]["external"].is_null().then(|| image("etcd", &cluster["etcd"]["local"], own.etcd())),
    );
    success(lines(images))
}
