//! The value of `--ssh`: one destination for all nodes, in which a word such as `InternalIP` stands for the address of each.

use std::collections::HashMap;

use runtime::address::Address;
use runtime::hinted_error::HintedError;
use runtime::port::Ports;

use super::error::{self, InventoryError};
use super::listing::{ListedNode, list};
use crate::hosts::{HostEntry, check_ssh};

/// The word for the name of a node. The other words are the types of its addresses, such as `InternalIP`.
const NAME: &str = "Name";

impl ListedNode {
    /// Returns the name and the addresses of the node, each after the word that stands for it.
    pub fn name_and_addresses(&self) -> impl Iterator<Item = (&str, &str)> {
        let others = self.addresses.iter().map(|(word, address)| (word.as_str(), address.as_str()));
        std::iter::once((NAME, self.name.as_str())).chain(others).filter(|(_, value)| !value.is_empty())
    }
}

/// Returns the hosts of the hosts file, and one for each other node of the cluster that the run does not leave out.
pub async fn hosts_at(
    ports: &Ports,
    destination: &str,
    mut hosts: Vec<HostEntry>,
    without: &[String],
) -> Result<Vec<HostEntry>, InventoryError> {
    let Some(kube) = &ports.kube else {
        return Err(error::with_hint("`--ssh` needs a cluster", "provide a kubeconfig, or omit `--ssh`"));
    };
    let mut nodes = list(kube).await.map_err(error::api)?.nodes;
    let mut without = without.to_vec();
    if without.iter().any(|name| nodes.iter().all(|node| node.name != *name)) {
        // The nodes of an excluded pool need no address.
        let mut inventory = super::cluster(kube).await.map_err(error::api)?;
        super::join(&mut inventory, &hosts)?;
        without = inventory.select(&without);
    }
    nodes.retain(|node| !without.contains(&node.name) && hosts.iter().all(|host| host.name != node.name));

    let found = destinations(&nodes, destination).map_err(error::of)?;
    for (node, ssh) in nodes.into_iter().zip(found) {
        hosts.push(HostEntry { name: node.name, ssh, ..HostEntry::default() });
    }
    Ok(hosts)
}

/// Returns how ssh reaches each node. `written` is a pattern such as `ops@InternalIP`, or the destination of one of the nodes.
pub fn destinations(nodes: &[ListedNode], written: &str) -> Result<Vec<String>, HintedError> {
    let pattern = nodes.iter().find_map(|node| pattern_of(node, written)).unwrap_or(written.to_string());
    let pattern = with_scheme(pattern);
    let mut found = Vec::new();
    let mut owners = HashMap::new();
    for node in nodes {
        let ssh = match node.name_and_addresses().find(|(word, _)| pattern.contains(word)) {
            Some((word, value)) => fill_in(&pattern, word, value),
            None => return Err(no_address(node, written)),
        };
        // A kubelet can report any text as its address.
        check_ssh(&node.name, &ssh)?;
        if let Some(other) = owners.insert(ssh.clone(), &node.name) {
            let message =
                format!("`{}` resolves to the same machine for {other} and {}", Address(&ssh), node.name);
            return Err(HintedError::new(
                message,
                "use a different address from `kubectl get nodes -o wide`, or see `kup doc hosts`",
            ));
        }
        found.push(ssh);
    }
    Ok(found)
}

/// Turns `ops@InternalIP:2222` into a URL, which is the only form in which ssh takes a port with the host.
fn with_scheme(pattern: String) -> String {
    let has_port = pattern.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    if has_port && !pattern.contains("://") { format!("ssh://{pattern}") } else { pattern }
}

fn no_address(node: &ListedNode, written: &str) -> HintedError {
    let known: Vec<String> =
        node.name_and_addresses().map(|(word, value)| format!("{word} ({value})")).collect();
    let word = node.addresses.first().map_or(NAME, |(word, _)| word.as_str());
    HintedError::new(
        format!("`{}` gives no SSH address for node {}", Address(written), node.name),
        &format!("use `--ssh USER@{word}`; this node has {}", known.join(", ")),
    )
}

/// Puts the address of a node into a pattern. ssh needs brackets around an IPv6 address in a URL, and refuses them elsewhere.
fn fill_in(pattern: &str, word: &str, value: &str) -> String {
    let pattern = pattern.replace(&format!("[{word}]"), word);
    if pattern.starts_with("ssh://") && value.contains(':') {
        return pattern.replace(word, &format!("[{value}]"));
    }
    pattern.replace(word, value)
}

/// Turns how ssh reaches one node into a pattern for all nodes: `ops@10.0.0.11` becomes `ops@InternalIP`. Returns `None` if
/// the destination is a pattern already, or is not that of this node.
fn pattern_of(node: &ListedNode, destination: &str) -> Option<String> {
    if node.name_and_addresses().any(|(word, _)| destination.contains(word)) {
        return None;
    }

    // The name of a user can contain the name of a node.
    let host = destination.rfind('@').map_or(0, |at| at + 1);
    let is_part = |c: Option<char>| c.is_some_and(char::is_alphanumeric);
    for (word, value) in node.name_and_addresses() {
        let Some(start) = destination[host..].find(value).map(|at| host + at) else { continue };
        let (before, after) = (&destination[..start], &destination[start + value.len()..]);
        if !is_part(before.chars().next_back()) && !is_part(after.chars().next()) {
            return Some(format!("{before}{word}{after}"));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str, address: &str) -> ListedNode {
        let addresses = vec![("InternalIP".to_string(), address.to_string())];
        ListedNode { name: name.to_string(), roles: Vec::new(), addresses }
    }

    #[test]
    fn a_pattern_or_the_destination_of_one_node_gives_that_of_each() {
        let nodes = [node("cp1", "10.0.0.1"), node("w1", "fd00::1")];

        for (written, expected) in [
            ("ops@InternalIP", ["ops@10.0.0.1", "ops@fd00::1"]),
            ("ops@10.0.0.1", ["ops@10.0.0.1", "ops@fd00::1"]),
            ("cp1@10.0.0.1", ["cp1@10.0.0.1", "cp1@fd00::1"]),
            ("w1.example.com", ["cp1.example.com", "w1.example.com"]),
            ("ssh://ops@InternalIP:22", ["ssh://ops@10.0.0.1:22", "ssh://ops@[fd00::1]:22"]),
            ("ssh://ops@[InternalIP]:22", ["ssh://ops@10.0.0.1:22", "ssh://ops@[fd00::1]:22"]),
            ("ops@InternalIP:22", ["ssh://ops@10.0.0.1:22", "ssh://ops@[fd00::1]:22"]),
            ("ops@10.0.0.1:22", ["ssh://ops@10.0.0.1:22", "ssh://ops@[fd00::1]:22"]),
        ] {
            assert_eq!(destinations(&nodes, written).unwrap(), expected);
        }
        for written in ["ops", "ops@ExternalIP", "ops@10.0.0.12", "cp12"] {
            let error = destinations(&nodes, written).unwrap_err();
            assert!(error.hints[0].starts_with("use `--ssh USER@InternalIP`"), "{error}");
        }
    }

    #[test]
    fn an_address_must_be_a_destination_of_one_machine() {
        let twins = [node("cp1", "10.0.2.15"), node("w1", "10.0.2.15")];

        assert!(destinations(&twins, "InternalIP").unwrap_err().message.ends_with("for cp1 and w1"));
        assert!(destinations(&[node("w1", "-oProxyCommand=id")], "InternalIP").is_err());
    }
}
