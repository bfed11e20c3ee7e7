//! Checks that kup can become root on the nodes where a plan needs it, before the run starts.

use std::collections::BTreeSet;
use std::time::Duration;

use dsl::program::is_node_param;
use dsl::value::{LOCAL, Value};
use engine::inventory::{Inventory, Node};
use engine::law::{is_server, takes_server_away};
use engine::plan::{Plan, Step};
use engine::problem::Failure;
use runtime::port::{Command, Ports, ShellError};

use crate::host::failure;

/// The timeout of sudo. It is long because PAM may wait for a second factor.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A node on which kup cannot become root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeWithoutRoot {
    /// The name of the node.
    pub node: String,
    /// Whether sudo asks for a password that kup does not have.
    pub asks: bool,
    /// Whether kup has not sent the password, because another node has rejected it.
    pub is_untried: bool,
    /// Why sudo failed.
    pub failure: Failure,
}

/// Returns the nodes on which a plan needs root. `needs_root` says which verbs need it.
pub fn nodes_for_root<'i>(
    plan: &Plan,
    inventory: &'i Inventory,
    needs_root: fn(&str) -> bool,
) -> Vec<&'i Node> {
    let mut wanted = nodes_of(plan.steps.iter().filter(|step| needs_root(&step.action)), inventory);
    // Before a step takes one server away, kup asks the others as root.
    let servers: Vec<&Node> = inventory.nodes.values().filter(|node| is_server(node)).collect();
    if !inventory.cluster.is_empty() && servers.len() > 1 && takes_server_away(plan, inventory) {
        wanted.extend(servers.iter().map(|node| node.name.as_str()));
    }
    inventory.nodes.values().filter(|node| wanted.contains(node.name.as_str())).collect()
}

/// Tries sudo, and returns the nodes on which it fails. A node that does not answer is omitted, because a resumed run may wait for it.
///
/// A refusal can count as a failed login, and lock the account. So the first node goes alone.
pub async fn nodes_without_root(ports: &Ports, mut nodes: Vec<&Node>) -> Vec<NodeWithoutRoot> {
    // kup did not log in to nodes without cgroup data: they belong to a provider, and ssh does not reach them.
    nodes.retain(|node| !node.windows && !node.cgroup.is_empty());
    let Some((first, nodes)) = nodes.split_first() else { return Vec::new() };

    let mut closed = Vec::from_iter(try_sudo(ports, first).await);
    if !closed.iter().any(|first| first.asks) {
        let others = futures::future::join_all(nodes.iter().map(|node| try_sudo(ports, node))).await;
        closed.extend(others.into_iter().flatten());
    }
    closed
}

async fn try_sudo(ports: &Ports, node: &Node) -> Option<NodeWithoutRoot> {
    // The checks also run `sh` as root. Every node has it, and sudoers files that only allow the required programs include it.
    let command = Command::read(["sh", "-c", ":"]).as_root();
    let failure = match tokio::time::timeout(TIMEOUT, ports.shells.on(&node.ssh).run(&command)).await {
        Ok(Ok(output)) if output.ok() => return None,
        Ok(Ok(output)) => {
            let failure = failure::classify("sudo", &output);
            Failure { message: failure.message.replace("`sudo`: ", ""), ..failure }
        }
        Ok(Err(ShellError::Unreachable { .. } | ShellError::Lost { .. })) => return None,
        Ok(Err(error @ ShellError::Refused(_))) => failure::shell(&error),
        Err(_) => Failure::last(format!("`sudo sh` did not finish within {}s", TIMEOUT.as_secs())),
    };
    let is = |name: &str| failure::known(&failure.output).is_some_and(|known| known.name == name);
    Some(NodeWithoutRoot {
        node: node.name.clone(),
        asks: is("sudo-password"),
        is_untried: is("sudo-untried"),
        failure,
    })
}

/// Returns the nodes on which these steps run their commands.
fn nodes_of<'p>(steps: impl Iterator<Item = &'p Step>, inventory: &'p Inventory) -> BTreeSet<&'p str> {
    let mut wanted = BTreeSet::new();
    for step in steps {
        match node_of(step) {
            Some(LOCAL) => {}
            Some(node) => drop(wanted.insert(node)),
            // The step chooses its nodes itself.
            None => return inventory.nodes.keys().map(String::as_str).collect(),
        }
    }
    wanted
}

/// Returns the node on which a step runs, if it has one.
pub(crate) fn node_of(step: &Step) -> Option<&str> {
    let named = step.args.iter().find_map(|(name, value)| match value {
        Value::Node(node) if is_node_param(name) => Some(node.as_str()),
        _ => None,
    });
    named.or(step.node.as_deref())
}
