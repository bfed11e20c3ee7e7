//! The addresses, the port and the folder in which clusters of kubeadm differ from each other.

use crate::shape::{ComponentLayout, Shape};

/// The port of an API server, unless its configuration names another one.
pub(crate) const API_PORT: u16 = 6443;

/// Returns whether a word is an IP address in the network of the simulated nodes.
pub fn is_simulated_address(word: &str) -> bool {
    (word.starts_with("10.77.") || word.starts_with("fd00:77::")) && word.parse::<std::net::IpAddr>().is_ok()
}

/// The options of `kubeadm init`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KubeadmLayout {
    /// Whether IPv6 is the first family of addresses.
    pub(crate) ipv6: bool,
    /// The port of the API server.
    pub(crate) api_port: u16,
    /// The folder of the certificates.
    pub(crate) certificates: String,
}

impl Default for KubeadmLayout {
    fn default() -> KubeadmLayout {
        KubeadmLayout { ipv6: false, api_port: API_PORT, certificates: "/etc/kubernetes/pki".to_string() }
    }
}

impl KubeadmLayout {
    /// Returns the layout of a shape.
    pub(crate) fn of(shape: &Shape) -> KubeadmLayout {
        let certificates = match &shape.certificates_dir {
            Some(folder) => folder.clone(),
            None if shape.components == ComponentLayout::Kubespray => "/etc/kubernetes/ssl".to_string(),
            None => KubeadmLayout::default().certificates,
        };
        KubeadmLayout { ipv6: shape.ipv6, api_port: shape.api_port.unwrap_or(API_PORT), certificates }
    }

    /// Returns the address of a host in the network of the nodes.
    pub(crate) fn address(&self, subnet: usize, host: usize) -> String {
        match (self.ipv6, subnet) {
            (true, 0) => format!("fd00:77::{host}"),
            (true, _) => format!("fd00:77::{subnet}:{host}"),
            (false, _) => format!("10.77.{subnet}.{host}"),
        }
    }

    /// Returns the only loopback address on which kubeadm lets etcd listen (cmd/kubeadm/app/phases/etcd/local.go).
    pub(crate) fn loopback(&self) -> &'static str {
        if self.ipv6 { "::1" } else { "127.0.0.1" }
    }
}

/// Returns the URL of a server.
pub(crate) fn url(address: &str, port: u16) -> String {
    if address.contains(':') {
        format!("https://[{address}]:{port}")
    } else {
        format!("https://{address}:{port}")
    }
}
