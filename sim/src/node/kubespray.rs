//! A node as Kubespray sets it up. kubeadm has joined it, but its programs are files in /usr/local/bin, and its kubelet has
//! its own settings. Source: kubernetes-sigs/kubespray, roles/kubernetes.

use serde_json::{Value, json};

use super::{binaries, container_runtime};
use crate::world::Node;
use crate::world::node::KUBELET_CONFIG;

const KUBELET_SETTINGS: &str = "KUBELET_ARGS=\"--config=/etc/kubernetes/kubelet-config.yaml \
    --kubeconfig=/etc/kubernetes/kubelet.conf\"\n";

/// Replaces the packages of a node with files. Only a control plane node has kubectl.
pub(crate) fn set_up(node: &mut Node, version: &str) {
    node.kubespray = true;
    let names = ["kubeadm", "kubelet"].into_iter().chain(node.control_plane.then_some("kubectl"));
    binaries::replace_packages(node, names, version);
    container_runtime::set_up_files(node, version);
    let configuration = node.files.text(KUBELET_CONFIG).unwrap_or_default();
    node.files.write("/etc/kubernetes/kubelet-config.yaml", configuration, 0o600);
    node.files.write("/etc/kubernetes/kubelet.env", KUBELET_SETTINGS, 0o600);
    if node.control_plane {
        let text = format!("kind: ClusterConfiguration\nkubernetesVersion: {version}\n");
        node.files.write("/etc/kubernetes/kubeadm-config.yaml", text, 0o640);
    }
}

/// Changes the ConfigMaps of kubeadm: kube-proxy uses a load balancer on its node.
pub(crate) fn change_maps(maps: &mut Vec<Value>) {
    maps.push(json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "kube-proxy", "namespace": "kube-system"},
        "data": {"kubeconfig.conf": "server: https://127.0.0.1:6443\n"},
    }));
}
