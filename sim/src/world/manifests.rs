//! The images and the static pod manifests that kubeadm gives to the components.

use indoc::formatdoc;

use super::layout::{KubeadmLayout, url};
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
    let Node { address, layout, .. } = node;
    let flags = match component {
        "kube-apiserver" => {
            // A flag in `extraArgs` replaces the one of kubeadm.
            let mut etcd = String::new();
            if node.etcd && !extra.contains("--etcd-servers=") {
                etcd = format!("    - --etcd-servers={}\n", url(layout.loopback(), 2379));
            }
            let mut client = String::new();
            if layout.certificates != KubeadmLayout::default().certificates {
                client = format!(
                    "    - --kubelet-client-certificate={}/apiserver-kubelet-client.crt\n",
                    layout.certificates
                );
            }
            format!(
                "    - --advertise-address={address}\n{etcd}{client}    - --secure-port={}\n",
                layout.api_port
            )
        }
        "etcd" => etcd_flags(node),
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

fn etcd_flags(node: &Node) -> String {
    let client = url(&node.address, 2379);
    let certificates = &node.layout.certificates;
    let flags = [
        format!("advertise-client-urls={client}"),
        format!("cert-file={certificates}/etcd/server.crt"),
        format!("data-dir={ETCD_DATA_DIR}"),
        format!("initial-advertise-peer-urls={}", url(&node.address, 2380)),
        format!("key-file={certificates}/etcd/server.key"),
        format!("listen-client-urls={},{client}", url(node.layout.loopback(), 2379)),
        format!("name={}", node.name),
        format!("trusted-ca-file={certificates}/etcd/ca.crt"),
    ];
    flags.map(|flag| format!("    - --{flag}\n")).concat()
}
