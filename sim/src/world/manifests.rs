//! The images and the static pod manifests that kubeadm gives to the components.

use indoc::formatdoc;

use super::node::{ETCD_DATA_DIR, Node};
use crate::release::Release;

/// Returns the image that kubeadm of a release uses for a component.
pub(crate) fn image(component: &str, release: Release) -> String {
    match component {
        "etcd" => format!("registry.k8s.io/etcd:{}", release.etcd()),
        "coredns" => format!("registry.k8s.io/coredns/coredns:{}", release.coredns()),
        other => format!("registry.k8s.io/{other}:v{release}"),
    }
}

/// Returns the path of a component's static pod manifest.
pub(crate) fn manifest_path(component: &str) -> String {
    format!("/etc/kubernetes/manifests/{component}.yaml")
}

/// Returns a minimal manifest of a component. `extra` contains lines with additional flags.
pub(crate) fn manifest(node: &Node, component: &str, image: &str, extra: &str) -> String {
    let Node { name, address, .. } = node;
    let flags = match component {
        "kube-apiserver" => {
            // A flag in `extraArgs` replaces the one of kubeadm.
            let uses_own_member = node.etcd && !extra.contains("--etcd-servers=");
            let etcd = if uses_own_member { "    - --etcd-servers=https://127.0.0.1:2379\n" } else { "" };
            format!("    - --advertise-address={address}\n{etcd}    - --secure-port=6443\n")
        }
        "etcd" => etcd_flags(name, address),
        _ => String::new(),
    };
    formatdoc! {"
        apiVersion: v1
        kind: Pod
        metadata:
          labels:
            component: {component}
            tier: control-plane
          name: {component}
          namespace: kube-system
        spec:
          containers:
          - command:
            - {component}
        {flags}{extra}    image: {image}
            name: {component}
          hostNetwork: true
          priorityClassName: system-node-critical
    "}
}

fn etcd_flags(name: &str, address: &str) -> String {
    format!(
        "    - --advertise-client-urls=https://{address}:2379\n    \
         - --data-dir={ETCD_DATA_DIR}\n    \
         - --initial-advertise-peer-urls=https://{address}:2380\n    \
         - --name={name}\n"
    )
}
