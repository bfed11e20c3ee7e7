//! Writes the text of a hosts file: for the nodes of a cluster, or for hosts without Kubernetes.

use operations::{Error, Exit, Result};
use runtime::address::Address;
use stdlib::hosts::{self, HostRole};
use stdlib::inventory::{ClusterListing, destinations};

/// Returns a hosts file with all nodes of a cluster. `destination` is written as for `--ssh`: `ops@InternalIP`.
pub(super) fn of_cluster(cluster: &ClusterListing, destination: &str) -> Result<String> {
    let found = destinations(&cluster.nodes, destination).map_err(|why| Error::of(Exit::Usage, why))?;
    let mut text = String::from("# Cluster nodes. See `kup doc hosts`.\n");
    for (node, ssh) in cluster.nodes.iter().zip(found) {
        text.push_str(&entry(&node.name, &ssh, &node.roles));
    }
    checked(text)
}

/// Returns a hosts file for these ssh destinations. The name of a host is that of its machine: `web1` for `ops@web1`.
pub(super) fn of_hosts(written: &[String]) -> Result<String> {
    let mut text = String::from("# Hosts without Kubernetes. See `kup doc hosts`.\n");
    for destination in written {
        // A name cannot have the colons of an IPv6 address.
        let parts: Vec<&str> =
            Address(destination).host().split(':').filter(|part| !part.is_empty()).collect();
        text.push_str(&entry(&parts.join("-"), destination, &[]));
    }
    checked(text)
}

/// Formats a host. Fields with their default are left out.
pub(crate) fn entry(name: &str, ssh: &str, roles: &[HostRole]) -> String {
    let mut text = format!("\n[[host]]\nname = {name:?}\n");
    if ssh != name {
        text.push_str(&format!("ssh = {ssh:?}\n"));
    }
    if !roles.is_empty() {
        let roles = roles.iter().map(|role| match role {
            HostRole::ControlPlane => "\"control-plane\"",
            HostRole::Etcd => "\"etcd\"",
            HostRole::Worker => "\"worker\"",
        });
        text.push_str(&format!("roles = [{}]\n", roles.collect::<Vec<_>>().join(", ")));
    }
    text
}

/// Returns the text if kup can read it as a hosts file.
pub(crate) fn checked(text: String) -> Result<String> {
    hosts::parse(&text).map(|_| text).map_err(|why| Error::of(Exit::Usage, why))
}

#[cfg(test)]
mod tests {

    use stdlib::inventory::ListedNode;

    use super::*;

    fn node(name: &str, address: &str, roles: &[HostRole]) -> ListedNode {
        let addresses = [("InternalIP", address), ("Hostname", name)];
        let addresses = addresses.map(|(kind, value)| (kind.to_string(), value.to_string())).to_vec();
        ListedNode { name: name.to_string(), roles: roles.to_vec(), addresses }
    }

    fn cluster() -> ClusterListing {
        let cp1 = node("cp1", "10.0.0.1", &[HostRole::ControlPlane, HostRole::Etcd]);
        let w1 = node("w1", "10.0.0.11", &[HostRole::Worker]);
        ClusterListing { version: None, next: None, nodes: vec![cp1, w1] }
    }

    #[test]
    fn a_hosts_file_has_every_node_with_its_roles() {
        let expected = "# Cluster nodes. See `kup doc hosts`.\n\n\
                        [[host]]\nname = \"cp1\"\nssh = \"ops@10.0.0.1\"\nroles = [\"control-plane\", \"etcd\"]\n\n\
                        [[host]]\nname = \"w1\"\nssh = \"ops@10.0.0.11\"\nroles = [\"worker\"]\n";
        assert_eq!(of_cluster(&cluster(), "ops@InternalIP").unwrap(), expected);
        let error = of_cluster(&cluster(), "ops@ExternalIP").unwrap_err();
        assert!(error.message.contains("gives no SSH address for node cp1"), "{error:?}");
        assert!(error.hints[0].contains("InternalIP (10.0.0.1)"), "{error:?}");
    }

    #[test]
    fn a_host_with_an_ipv6_address_gets_a_name_without_colons() {
        let text = of_hosts(&["ops@fd00::1".to_string(), "ssh://[fd00::2]:22".to_string()]).unwrap();
        assert!(text.contains("name = \"fd00-1\"") && text.contains("name = \"fd00-2\""), "{text}");
    }

    #[test]
    fn hosts_without_kubernetes_have_the_names_of_their_machines() {
        let hosts = |names: &[&str]| of_hosts(&names.iter().map(|name| name.to_string()).collect::<Vec<_>>());
        let text = hosts(&["web1", "ssh://ops@10.0.0.7:2222"]).unwrap();
        let expected =
            "[[host]]\nname = \"web1\"\n\n[[host]]\nname = \"10.0.0.7\"\nssh = \"ssh://ops@10.0.0.7:2222\"\n";
        assert!(text.ends_with(expected), "{text}");
        assert!(hosts(&["web1", "web1"]).unwrap_err().message.contains("appears twice"));
        assert!(hosts(&["-oProxyCommand=id"]).is_err() && hosts(&["a b"]).is_err() && hosts(&[]).is_err());
    }
}
