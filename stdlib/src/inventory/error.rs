//! The reasons why the inventory cannot be read, each with its hint.

use engine::inventory::{Inventory, Node};
use engine::problem::Failure;
use engine::selection::WORKERS;
use indexmap::{IndexMap, IndexSet};
use runtime::hinted_error::HintedError;
use runtime::port::{SshFault, WITHOUT_API, advice};
use thiserror::Error;

use crate::checks::MOST_NAMED;
use crate::components::component::SERVER;
use crate::health::lost_node::{NodeAbsence, renewal_without};

/// The number of unknown names that are compared with all nodes. A hosts file of another cluster may have thousands of hosts.
const COMPARED: usize = 20;

/// Why the inventory could not be read. The text has a line for each problem, and for each hint.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{}", .0.iter().map(HintedError::to_string).collect::<Vec<_>>().join("\n"))]
pub struct InventoryError(Vec<HintedError>);

impl InventoryError {
    /// Adds a hint that lists the pools.
    pub(super) fn with_pools(mut self, inventory: &Inventory) -> InventoryError {
        let mut pools: IndexSet<String> = inventory.nodes.values().flat_map(Node::selectors).collect();
        if inventory.nodes.values().any(Node::is_worker) {
            pools.insert(WORKERS.to_string());
        }
        if let Some(last) = self.0.last_mut() {
            last.hints.push(format!("these pools are also accepted: {}", Vec::from_iter(pools).join(", ")));
        }
        self
    }

    /// Returns all problems as one, with a line for each message.
    pub fn hinted(self) -> HintedError {
        let (lines, hints): (Vec<_>, Vec<_>) = self.0.into_iter().map(|one| (one.message, one.hints)).unzip();
        HintedError { message: lines.join("\n"), hints: hints.concat() }
    }
}

/// A node that did not answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnreachableNode {
    /// The name of the node.
    pub node: String,
    /// Why kup could not reach it.
    pub reason: String,
    /// What is in the way.
    pub obstacle: SshFault,
    /// The command with which the user can try the same connection; empty if there is none.
    pub by_hand: String,
    /// `None` unless the cluster has lost contact with it too.
    pub absence: Option<NodeAbsence>,
}

/// Returns an error with its hint, which can be empty.
pub(super) fn with_hint(text: &str, hint: &str) -> InventoryError {
    InventoryError(vec![HintedError::new(text, hint)])
}

/// Returns an error with one problem.
pub(super) fn of(problem: HintedError) -> InventoryError {
    InventoryError(vec![problem])
}

/// Returns the error for a run with neither a cluster nor hosts.
pub(super) fn nothing() -> InventoryError {
    with_hint("no cluster or hosts file was given", "provide a kubeconfig, or use `--hosts FILE`")
}

/// Returns the error for an API that could not be read.
pub fn api(failure: Failure) -> InventoryError {
    let is_silent = failure.busy && failure.hint.is_empty();
    if !is_silent {
        return with_hint(&failure.message, &failure.hint);
    }
    of(HintedError::new(&failure.message, WITHOUT_API)
        .hint(expiry_hint(&failure.message).unwrap_or_default()))
}

/// Returns a hint if a connection error suggests that no API server runs, also behind a load balancer or a virtual IP. A kubelet
/// with an expired certificate starts none after a reboot: kubernetes/website#42944.
pub fn expiry_hint(error: &str) -> Option<&'static str> {
    let signs = ["Connection refused", "Connection reset", "handshake eof", "No route to host"];
    let hint = "if the logs there show an expired certificate, run `kup run std/certs-renew --no-cluster`";
    signs.iter().any(|sign| error.contains(sign)).then_some(hint)
}

/// Fails if there are problems.
pub(super) fn expect_none(problems: Vec<HintedError>) -> Result<(), InventoryError> {
    if problems.is_empty() { Ok(()) } else { Err(InventoryError(problems)) }
}

/// Fails if there are names that match no node of the cluster. `what` says what they were given for.
pub(super) fn expect_nodes(
    what: &str,
    strays: &[&String],
    inventory: &Inventory,
) -> Result<(), InventoryError> {
    let problem = |(at, name): (usize, &&String)| {
        let near = (at < COMPARED).then(|| nearest(name, inventory)).flatten();
        let hint = near
            .map(|node| format!("did you mean node `{node}`? If `{name}` was deleted, just omit it"))
            .unwrap_or_default();
        HintedError::new(format!("{what} `{name}` is not a node in the cluster"), &hint)
    };
    expect_none(strays.iter().enumerate().map(problem).collect())
}

/// Fails if a control plane host is not a node, and runs no API server either.
pub(super) fn expect_servers(inventory: &Inventory) -> Result<(), InventoryError> {
    let is_stray =
        |node: &&Node| node.control_plane && node.outside_cluster && !node.programs.contains_key(SERVER);
    let problem = |Node { name, .. }: &Node| {
        let text = format!(
            "host `{name}` is not a node in the cluster, and has no unit {SERVER} that runs {SERVER}"
        );
        let hint = format!(
            "fix its `name` or `roles` in the hosts file, or specify its unit: `units = {{ {SERVER} = \"NAME\" }}`"
        );
        HintedError::new(text, &hint)
    };
    expect_none(inventory.nodes.values().filter(is_stray).map(problem).collect())
}

/// Returns the node that the user most likely meant. A fully qualified host name matches the node
/// with the same first label, and vice versa.
fn nearest<'i>(host: &str, inventory: &'i Inventory) -> Option<&'i str> {
    let names = || inventory.nodes.keys().map(String::as_str);
    let same = names().find(|node| node.split('.').next() == host.split('.').next());
    same.or_else(|| dsl::nearest(host, names()))
}

/// Returns the error for a control plane node or an etcd member, which `--without` cannot leave out.
pub(super) fn needed(inventory: &Inventory, name: &str, absence: Option<NodeAbsence>) -> InventoryError {
    let text = format!("node `{name}` cannot be excluded: the other nodes depend on it");
    let advice = absence.map(|absence| absence.advice(inventory, name));
    let advice = advice.or_else(|| renewal_without(inventory, &[name])).unwrap_or_default();
    of(HintedError::new(text, "`--without` only applies to workers").hint(&advice))
}

/// Returns the error for nodes that did not answer. There is at least one.
pub(super) fn no_answer(inventory: &Inventory, nodes: &[UnreachableNode]) -> InventoryError {
    // Reasons that differ only in a name or an address are one line, with the reason of the first node.
    let mut alike: IndexMap<Vec<&str>, (Vec<&str>, &str)> = IndexMap::new();
    for UnreachableNode { node, reason, .. } in nodes {
        let host = inventory.nodes[node].ssh.rsplit('@').next().unwrap_or_default();
        let words = reason.split([' ', ':', '@']);
        let words = words.filter(|word| *word != host && !word.contains(|c: char| c.is_ascii_digit()));
        alike.entry(words.collect()).or_insert((Vec::new(), reason)).0.push(node);
    }
    let line = |(names, reason): &(Vec<&str>, &str)| format!("cannot reach {}: {reason}", names.join(", "));
    let lines: Vec<String> = alike.values().map(line).collect();
    of(HintedError { message: lines.join("\n"), hints: ways_in(inventory, nodes) })
}

/// Returns what a user can do about nodes that did not answer.
fn ways_in(inventory: &Inventory, nodes: &[UnreachableNode]) -> Vec<String> {
    let mut hints = IndexSet::new();
    let mut others = Vec::new();
    for UnreachableNode { node, obstacle, by_hand, .. } in nodes {
        let node = &inventory.nodes[node];
        // Neither `--ssh` nor a hosts file has named this destination.
        let is_default = node.ssh == node.name && !node.outside_cluster && !inventory.cluster.is_empty();
        if is_default && *obstacle == SshFault::UnknownName {
            hints.insert("to connect by IP address, add `--ssh USER@InternalIP` with your SSH user");
            continue;
        }
        if is_default && matches!(obstacle, SshFault::Login { .. }) {
            hints.insert("to use a different SSH user, add `--ssh USER@Name`");
        }
        others.push((obstacle, by_hand.as_str()));
    }

    let mut hints: Vec<String> = hints.into_iter().map(str::to_string).collect();
    hints.extend(advice(&others));
    let may_be_down = |lost: &UnreachableNode| !lost.obstacle.is_refusal();
    let absent = nodes.iter().filter(|lost| may_be_down(lost));
    hints
        .extend(absent.filter_map(|lost| Some(lost.absence?.advice(inventory, &lost.node))).take(MOST_NAMED));
    if nodes.iter().all(|lost| may_be_down(lost) && inventory.nodes[&lost.node].role() == "worker") {
        hints.push(format!("`--without {}` excludes a worker", nodes[0].node));
    } else if nodes.iter().all(may_be_down) {
        let down: Vec<&str> = nodes.iter().map(|lost| lost.node.as_str()).collect();
        hints.extend(renewal_without(inventory, &down));
    }
    hints
}

/// Fails if there are nodes for which ssh reaches another machine.
pub(super) fn expect_right_machines<'n>(
    wrong: impl IntoIterator<Item = &'n Node>,
) -> Result<(), InventoryError> {
    let line = |node: &Node| format!("ssh {} connects to a machine that is not node {}", node.ssh, node.name);
    let lines: Vec<String> = wrong.into_iter().map(line).collect();
    let hint = "set the correct address with `--ssh USER@InternalIP`, or in a hosts file";
    if lines.is_empty() { Ok(()) } else { Err(with_hint(&lines.join("\n"), hint)) }
}
