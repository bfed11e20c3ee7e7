//! The virtual address of the API. keepalived or kube-vip runs on each control plane node, and gives the address to one of them.

use super::World;
use super::layout::KubeadmLayout;
use super::manifests::manifest_path;
use super::node::Node;
use super::service::SystemdService;
use crate::shape::VirtualAddress;

/// The name in the `controlPlaneEndpoint`.
const ENDPOINT: &str = "api.sim";

/// Returns the address of this name, which no node has by itself. It is virtual, or leads to a load balancer outside the cluster.
fn endpoint_address(world: &World) -> String {
    KubeadmLayout::of(&world.shape).address(255, if world.shape.virtual_address.is_some() { 10 } else { 1 })
}

impl World {
    /// Returns the node that has the virtual address. The first node has the highest priority.
    pub fn address_holder(&self) -> Option<&str> {
        let program = self.shape.virtual_address?;
        let able = if self.shape.broken_failover { 1 } else { usize::MAX };
        self.control_plane().take(able).find(|name| program.runs_on(&self.nodes[*name]))
    }
}

/// Prints the addresses of a node, as `ip -o address show scope global` does.
pub(crate) fn addresses(world: &World, name: &str) -> String {
    let (family, network, single) = if world.shape.ipv6 { ("inet6", 64, 128) } else { ("inet", 16, 32) };
    let line = |address: &str, length: u8| {
        format!(
            "2: eth0    {family} {address}/{length} scope global eth0\\       valid_lft forever preferred_lft forever\n"
        )
    };
    let moving = (world.address_holder() == Some(name)).then(|| line(&endpoint_address(world), single));
    line(&world.nodes[name].address, network) + &moving.unwrap_or_default()
}

/// Prints the addresses of a name, as `getent ahosts` does. Returns `None` for an unknown name.
pub(crate) fn resolve(world: &World, name: &str) -> Option<String> {
    let address = match name {
        "localhost" => "127.0.0.1".to_string(),
        ENDPOINT => endpoint_address(world),
        _ => world.nodes.get(name)?.address.clone(),
    };
    Some(format!("{address:<15} STREAM {name}\n{address:<15} DGRAM  \n{address:<15} RAW    \n"))
}

impl VirtualAddress {
    /// Installs the program on a control plane node.
    pub(crate) fn set_up(self, node: &mut Node) {
        match self {
            VirtualAddress::Keepalived => {
                node.services
                    .insert("keepalived".to_string(), SystemdService { active: true, enabled: true });
            }
            VirtualAddress::KubeVip => {
                let pod =
                    "apiVersion: v1\nkind: Pod\nmetadata:\n  name: kube-vip\n  namespace: kube-system\n";
                node.files.write(&manifest_path("kube-vip"), pod, 0o600);
            }
        }
    }

    /// Returns whether the program runs on a node.
    pub(crate) fn runs_on(self, node: &Node) -> bool {
        let is_started = match self {
            VirtualAddress::Keepalived => node.services.get("keepalived").is_some_and(|unit| unit.active),
            VirtualAddress::KubeVip => node.files.exists(&manifest_path("kube-vip")),
        };
        node.up && is_started
    }
}
