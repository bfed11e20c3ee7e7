//! Writes the text of a hosts file: for the nodes of a cluster, or for hosts without Kubernetes.

use operations::{Error, Exit, Result};
use runtime::address::Address;
use stdlib::hosts::{self, Role};
use stdlib::inventory::{ClusterListing, ListedNode};

/// The kind of the name of a node. The other kinds are those of its addresses, such as `InternalIP`.
const NAME: &str = "Name";

/// Returns a hosts file with all nodes of a cluster. `pattern` is how ssh reaches a node, with a kind of its addresses in
/// place of the address: `ops@InternalIP`.
pub(super) fn of_cluster(cluster: &ClusterListing, pattern: &str) -> Result<String> {
    let mut text = String::from("# The nodes of the cluster. `kup doc hosts` explains this file.\n");
    for node in &cluster.nodes {
        let Some((kind, value)) = addresses(node).find(|(kind, _)| pattern.contains(kind)) else {
            let known: Vec<String> =
                addresses(node).map(|(kind, value)| format!("{kind} ({value})")).collect();
            return Err(Error::usage(format!("`{pattern}` does not say how ssh reaches node {}", node.name))
                .hint(format!("use one of {}, for example `ops@{NAME}`", known.join(", "))));
        };
        text.push_str(&entry(&node.name, &destination(pattern, kind, value), &node.roles));
    }
    checked(text)
}

/// Puts the address of a node into a pattern. ssh needs brackets around an IPv6 address in a URL, and refuses them elsewhere.
fn destination(pattern: &str, kind: &str, value: &str) -> String {
    let pattern = pattern.replace(&format!("[{kind}]"), kind);
    if pattern.starts_with("ssh://") && value.contains(':') {
        return pattern.replace(kind, &format!("[{value}]"));
    }
    pattern.replace(kind, value)
}

/// Returns a hosts file for these ssh destinations. The name of a host is that of its machine: `web1` for `ops@web1`.
pub(super) fn of_hosts(destinations: &[String]) -> Result<String> {
    let mut text = String::from("# Hosts without Kubernetes. `kup doc hosts` explains this file.\n");
    for destination in destinations {
        // A name cannot have the colons of an IPv6 address.
        let parts: Vec<&str> =
            Address(destination).host().split(':').filter(|part| !part.is_empty()).collect();
        text.push_str(&entry(&parts.join("-"), destination, &[]));
    }
    checked(text)
}

/// Turns how ssh reaches one node into a pattern for all nodes: `ops@10.0.0.11` becomes `ops@InternalIP`. Returns other
/// texts unchanged.
pub(super) fn pattern(node: &ListedNode, destination: &str) -> String {
    // The name of a user can contain the name of a node.
    let host = destination.rfind('@').map_or(0, |at| at + 1);
    let is_part = |c: Option<char>| c.is_some_and(char::is_alphanumeric);
    for (kind, value) in addresses(node) {
        let Some(start) = destination[host..].find(value).map(|at| host + at) else { continue };
        let (before, after) = (&destination[..start], &destination[start + value.len()..]);
        if !is_part(before.chars().next_back()) && !is_part(after.chars().next()) {
            return format!("{before}{kind}{after}");
        }
    }
    destination.to_string()
}

/// Returns the name and the addresses of a node, each with its kind.
pub(crate) fn addresses(node: &ListedNode) -> impl Iterator<Item = (&str, &str)> {
    let others = node.addresses.iter().map(|(kind, address)| (kind.as_str(), address.as_str()));
    std::iter::once((NAME, node.name.as_str())).chain(others).filter(|(_, value)| !value.is_empty())
}

/// Formats a host. Fields with their default are left out.
pub(crate) fn entry(name: &str, ssh: &str, roles: &[Role]) -> String {
    let mut text = format!("\n[[host]]\nname = {name:?}\n");
    if ssh != name {
        text.push_str(&format!("ssh = {ssh:?}\n"));
    }
    if !roles.is_empty() {
        let roles = roles.iter().map(|role| match role {
            Role::ControlPlane => "\"control-plane\"",
            Role::Etcd => "\"etcd\"",
            Role::Worker => "\"worker\"",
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

    use super::*;

    fn node(name: &str, address: &str, roles: &[Role]) -> ListedNode {
        let addresses = [("InternalIP", address), ("Hostname", name)];
        let addresses = addresses.map(|(kind, value)| (kind.to_string(), value.to_string())).to_vec();
        ListedNode { name: name.to_string(), roles: roles.to_vec(), addresses }
    }

    fn cluster() -> ClusterListing {
        let cp1 = node("cp1", "10.0.0.1", &[Role::ControlPlane, Role::Etcd]);
        let w1 = node("w1", "10.0.0.11", &[Role::Worker]);
        ClusterListing { version: None, next: None, nodes: vec![cp1, w1] }
    }

    #[test]
    fn the_destination_of_one_node_shows_that_of_all() {
        let cp1 = &cluster().nodes[0];
        for (destination, expected) in [
            ("ops@10.0.0.1", "ops@InternalIP"),
            ("ssh://ops@10.0.0.1:2222", "ssh://ops@InternalIP:2222"),
            ("cp1.example.com", "Name.example.com"),
            ("cp1@10.0.0.1", "cp1@InternalIP"),
            ("ops@InternalIP", "ops@InternalIP"),
            // Another address and another name.
            ("ops@10.0.0.12", "ops@10.0.0.12"),
            ("cp12", "cp12"),
        ] {
            assert_eq!(pattern(cp1, destination), expected);
        }
    }

    #[test]
    fn a_hosts_file_has_every_node_with_its_roles() {
        let expected = "# The nodes of the cluster. `kup doc hosts` explains this file.\n\n\
                        [[host]]\nname = \"cp1\"\nssh = \"ops@10.0.0.1\"\nroles = [\"control-plane\", \"etcd\"]\n\n\
                        [[host]]\nname = \"w1\"\nssh = \"ops@10.0.0.11\"\nroles = [\"worker\"]\n";
        assert_eq!(of_cluster(&cluster(), "ops@InternalIP").unwrap(), expected);
        let error = of_cluster(&cluster(), "ops@ExternalIP").unwrap_err();
        assert!(error.message.contains("does not say how ssh reaches node cp1"), "{error:?}");
        assert!(error.hints[0].contains("InternalIP (10.0.0.1)"), "{error:?}");
    }

    #[test]
    fn an_ipv6_address_has_brackets_only_in_a_url() {
        for (pattern, address, expected) in [
            ("ssh://ops@InternalIP:2222", "fd00::1", "ssh://ops@[fd00::1]:2222"),
            ("ssh://ops@[InternalIP]:2222", "fd00::1", "ssh://ops@[fd00::1]:2222"),
            ("ssh://ops@[InternalIP]:2222", "10.0.0.1", "ssh://ops@10.0.0.1:2222"),
            ("ops@InternalIP", "fd00::1", "ops@fd00::1"),
        ] {
            assert_eq!(destination(pattern, "InternalIP", address), expected);
        }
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
