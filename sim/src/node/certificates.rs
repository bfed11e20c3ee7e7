//! Expired certificates. etcd members reject each other, the controllers cannot log in, and a kubelet exits before it starts any
//! static pod. etcd and the API server reload their renewed certificates, but the controllers need a restart.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::process::Process;
use super::{kubelet, static_pods};
use crate::clock::timestamp;
use crate::world::node::COMPONENTS;
use crate::world::{Node, World};

const ROTATED: &str = "/var/lib/kubelet/pki/kubelet-client-current.pem";

/// The error of a kubelet with an expired certificate. kubeadm has deleted the file that it falls back to.
const NO_BOOTSTRAP: &str = "\"command failed\" err=\"failed to run Kubelet: unable to load bootstrap kubeconfig: stat \
    /etc/kubernetes/bootstrap-kubelet.conf: no such file or directory\"";

/// Lets the certificates expire that the shape lists.
pub(crate) fn set_up(world: &mut World) {
    let Some(expired) = world.shape.expired.clone() else { return };
    for name in &expired.control_plane {
        let Some(node) = world.nodes.get_mut(name) else { continue };
        node.certificates = Duration::ZERO;
        node.locked_out = vec!["kube-controller-manager", "kube-scheduler"];
        if node.etcd && !node.etcd_service {
            node.etcd_certificates = Duration::ZERO;
            world.etcd.set_running(name, false);
        }
    }

    for name in &expired.kubelets {
        let Some(node) = world.nodes.get_mut(name) else { continue };
        let kubeconfig = format!("users:\n- user:\n    client-certificate: {ROTATED}\n");
        node.files.write("/etc/kubernetes/kubelet.conf", kubeconfig, 0o600);
        node.files.write(ROTATED, pem(name, Duration::ZERO), 0o600);
        kubelet::start(world, name);
        for component in COMPONENTS {
            if world.component_up(name, component) {
                static_pods::stop_static_pod(world, name, component);
            }
        }
    }
}

/// Returns the error of a kubelet whose certificate has expired.
pub(super) fn kubelet_error(node: &Node) -> Option<String> {
    (node.files.text(ROTATED)? == pem(&node.name, Duration::ZERO)).then(|| NO_BOOTSTRAP.to_string())
}

/// Issues a kubelet certificate and restarts the kubelet, as the script `kup-renew-kubelet` does.
pub(crate) fn renew_kubelet(process: &Process, name: &str, path: &str) {
    let certificate = pem(name, process.now() + kubelet::CERTIFICATE_LIFETIME);
    process.on(|node| node.files.write(path, certificate, 0o600));
    kubelet::restart(process);
    for component in COMPONENTS {
        if !process.world(|world| world.component_up(&process.node, component)) {
            static_pods::replace_container(process, component, 20);
        }
    }
}

/// Returns whether a node restarts after its certificates expired, while another control plane node is dead. That outage is
/// unavoidable: the dead node can only be replaced once the cluster works again.
pub(crate) fn is_forced_restart(world: &World, name: &str) -> bool {
    world.shape.expired.iter().flat_map(|expired| &expired.control_plane).any(|node| node == name)
        && world.nodes.get(name).is_some_and(|node| node.files.text("/var/lib/kup/certs-renew").is_some())
        && world.control_plane().any(|other| !world.nodes[other].up)
}

/// Replaces the expired certificates of a node, as a person would.
pub(crate) fn repair(world: &mut World, name: &str) {
    let end = world.now() + kubelet::CERTIFICATE_LIFETIME;
    let Some(node) = world.nodes.get_mut(name) else { return };
    if kubelet_error(node).is_some() {
        node.files.write(ROTATED, pem(name, end), 0o600);
    }
    if node.control_plane && node.certificates.is_zero() {
        node.certificates = end;
        node.locked_out.clear();
        renew_etcd(world, name, end);
    }
}

/// Renews the certificates of an etcd member, whose peers then accept it again.
pub(crate) fn renew_etcd(world: &mut World, name: &str, end: Duration) {
    let Some(node) = world.nodes.get_mut(name) else { return };
    let had_expired = std::mem::replace(&mut node.etcd_certificates, end).is_zero();
    if had_expired && world.component_up(name, "etcd") {
        world.etcd.set_running(name, true);
        world.nodes_changed();
    }
}

/// Returns a kubelet certificate with a subject and an expiry date, but an empty key and signature (RFC 5280, 4.1).
fn pem(node: &str, end: Duration) -> String {
    const SEQUENCE: u8 = 0x30;
    let element = |tag: u8, parts: &[&[u8]]| {
        let content = parts.concat();
        // DER requires the shortest form of a length.
        let header = match u16::try_from(content.len()).unwrap_or_default().to_be_bytes() {
            [0, low @ ..0x80] => vec![tag, low],
            [0, low] => vec![tag, 0x81, low],
            [high, low] => vec![tag, 0x82, high, low],
        };
        [header, content].concat()
    };

    let serial = element(2, &[&[1]]);
    let ed25519 = element(SEQUENCE, &[&element(6, &[&[0x2b, 0x65, 0x70]])]);
    let no_bits = element(3, &[&[0]]);
    let time = element(0x18, &[timestamp(end).strftime("%Y%m%d%H%M%SZ").to_string().as_bytes()]);
    let validity = element(SEQUENCE, &[&time, &time]);
    let user = element(0x0c, &[format!("system:node:{node}").as_bytes()]);
    let common_name = element(SEQUENCE, &[&element(6, &[&[0x55, 4, 3]]), &user]);
    let subject = element(SEQUENCE, &[&element(0x31, &[&common_name])]);
    let key = element(SEQUENCE, &[&ed25519, &no_bits]);

    let signed = element(SEQUENCE, &[&serial, &ed25519, &subject, &validity, &subject, &key]);
    let text = STANDARD.encode(element(SEQUENCE, &[&signed, &ed25519, &no_bits]));
    format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n")
}
