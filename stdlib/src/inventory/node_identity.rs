//! Verifies the identity of each node, so that no command ever runs on the wrong host. The machine ID alone is not
//! enough: cloning a virtual machine copies it, and a renamed node leaves its old object in the API. Where a machine
//! ID is not unique, kup compares the boot ID, which the kernel creates at each boot.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::inventory::{Inventory, Node};
use engine::problem::Failure;
use futures::future::join_all;
use indexmap::IndexMap;
use k8s_openapi::api::core::v1::{Node as Object, NodeCondition};
use runtime::action::IsEnsured;
use runtime::failed_read::{OrLog, retried};
use runtime::hinted_error::HintedError;
use runtime::port::{Command, Ports, ShellError, SshFault};
use runtime::throttling;

use crate::health::lost_node::{NodeAbsence, ready_condition};
use crate::host::Host;
use crate::inventory::error::{
    InventoryError, UnreachableNode, expect_none, expect_right_machines, no_answer,
};
use crate::inventory::presence::is_deleted;
use crate::verb::Result;
use crate::{api, packages};

/// The files that identify a host. `/etc/os-release` must be last: people edit it, so its final newline may be missing.
const IDENTITY_FILES: [&str; 4] =
    ["/etc/machine-id", "/proc/sys/kernel/osrelease", "/proc/self/cgroup", "/etc/os-release"];

/// The file with the boot ID.
const BOOT: &str = "/proc/sys/kernel/random/boot_id";

/// How long a node may take to answer.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The time after a boot until the kubelet reports it, or until the API shows that the node is not ready.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);

/// The time between two requests for that.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// How long the API may take to list the nodes.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// The identity of each node's host, by the name of the node.
pub(super) type HostIdentities = BTreeMap<String, HostIdentity>;

/// The identity of a node's host, as the API shows it.
#[derive(Debug, Default)]
pub(crate) struct HostIdentity {
    /// `status.nodeInfo.machineID`
    id: String,
    /// `status.nodeInfo.bootID`
    boot: String,
    /// Whether the node is ready, so that its kubelet has reported the boot.
    ready: bool,
    /// The Ready condition.
    condition: Option<NodeCondition>,
    /// The addresses and host names of the node.
    addresses: Vec<String>,
}

impl HostIdentity {
    /// Reads the identity from a Node object.
    pub(crate) fn of(node: &Object) -> HostIdentity {
        let status = node.status.as_ref();
        let info = status.and_then(|status| status.node_info.as_ref());
        let addresses = status.and_then(|status| status.addresses.as_deref()).unwrap_or_default();
        HostIdentity {
            id: info.map(|info| info.machine_id.clone()).unwrap_or_default(),
            boot: info.map(|info| info.boot_id.clone()).unwrap_or_default(),
            ready: api::is_node_ready(node),
            condition: ready_condition(node).cloned(),
            addresses: addresses.iter().map(|address| address.address.clone()).collect(),
        }
    }

    pub(super) fn absence(&self, now: Duration) -> Option<NodeAbsence> {
        NodeAbsence::of(self.condition.as_ref(), now)
    }

    /// Returns whether the node is now another machine than when the inventory was read.
    pub(crate) fn is_other(&self, node: &Node) -> bool {
        !self.id.is_empty() && !node.machine_id.is_empty() && !same(node, &self.id, &node.machine_id)
    }

    /// Returns whether the node has one of these addresses or host names.
    pub(crate) fn has_address(&self, addresses: &BTreeSet<String>) -> bool {
        self.addresses.iter().any(|own| addresses.contains(own))
    }
}

/// Compares two machine IDs. On Windows, the machine ID is the host name, which is case-insensitive.
fn same(node: &Node, one: &str, other: &str) -> bool {
    if node.windows { one.eq_ignore_ascii_case(other) } else { one == other }
}

/// Asks every node for its identity, in parallel, and reports all problems together. Returns the nodes that do not
/// answer. The plan decides whether it needs them.
pub(crate) async fn ask_all(
    ports: &Ports,
    inventory: &mut Inventory,
    seen: &HostIdentities,
) -> Result<Vec<UnreachableNode>, InventoryError> {
    let answers = join_all(inventory.nodes.values().map(|node| ask(ports, node))).await;
    let owners = owners(seen);
    let mut silent = Vec::new();
    let mut wrong = Vec::new();
    for (node, answer) in inventory.nodes.values_mut().zip(answers) {
        let machine = match answer {
            Ok(machine) => machine,
            Err(mut unreachable) => {
                unreachable.reason += &former(node, &owners);
                unreachable.absence = seen.get(&node.name).and_then(|seen| seen.absence(ports.clock.wall()));
                silent.push(unreachable);
                continue;
            }
        };
        if !node.machine_id.is_empty() && !same(node, &node.machine_id, &machine.machine_id) {
            wrong.push(&*node);
            continue;
        }
        node.machine_id = machine.machine_id;
        node.packages = machine.packages;
        node.cgroup = machine.cgroup;
        // In a cluster, the API has already provided these values.
        if node.os.is_empty() {
            node.os = machine.os;
        }
        if node.kernel.is_empty() {
            node.kernel = machine.kernel;
        }
    }
    // A wrong host is the more serious problem, because every command would run there.
    expect_right_machines(wrong)?;
    if silent.len() == inventory.nodes.len() && !silent.is_empty() {
        return Err(no_answer(inventory, &silent));
    }
    match tell_apart(ports, inventory, seen, &silent).await {
        Ok(()) => Ok(silent),
        // The missing answer is the cause.
        Err(_) if !silent.is_empty() => Err(no_answer(inventory, &silent)),
        Err(error) => Err(error),
    }
}

/// Returns the nodes of each machine ID.
fn owners(seen: &HostIdentities) -> BTreeMap<&str, Vec<&str>> {
    let mut owners: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, seen) in seen.iter().filter(|(_, seen)| !seen.id.is_empty()) {
        owners.entry(&seen.id).or_default().push(name);
    }
    owners
}

/// Returns a note for a node that does not answer if another node has the same machine ID: the node may have been renamed.
fn former(node: &Node, owners: &BTreeMap<&str, Vec<&str>>) -> String {
    let name = &node.name;
    let same = owners.get(node.machine_id.as_str());
    let Some(other) = same.into_iter().flatten().find(|other| **other != name) else { return String::new() };
    format!(
        "; it has the same machine ID as {other}: if {other} is its new name, run `kubectl delete node {name}`"
    )
}

/// Checks that different nodes are different hosts, where their machine IDs are equal. Nodes that do not answer count as left out.
async fn tell_apart(
    ports: &Ports,
    inventory: &Inventory,
    seen: &HostIdentities,
    silent: &[UnreachableNode],
) -> Result<(), InventoryError> {
    let silent: BTreeSet<&str> = silent.iter().map(|node| node.node.as_str()).collect();
    let has_answered = |name: &str| inventory.nodes.contains_key(name) && !silent.contains(name);
    let mut by_id: BTreeMap<&str, Vec<&Node>> = BTreeMap::new();
    let nodes = inventory.nodes.values().filter(|node| has_answered(&node.name));
    let (named, mut single): (Vec<&Node>, Vec<&Node>) = nodes.partition(|node| !node.machine_id.is_empty());
    for node in named {
        by_id.entry(&node.machine_id).or_default().push(node);
    }
    let owners = owners(seen);
    let mut against = Vec::new();
    for (id, nodes) in by_id {
        let all = owners.get(id).into_iter().flatten().copied();
        let others: Vec<&str> = all.filter(|name| !has_answered(name)).collect();
        if nodes.len() + others.len() == 1 {
            single.extend(nodes);
        } else {
            let alone = inventory.cluster.is_empty();
            let boots = join_all(nodes.iter().map(|node| boot(ports, node, alone))).await;
            against.extend(judge(&nodes.into_iter().zip(boots).collect::<Vec<_>>(), &others, seen));
        }
    }
    expect_none(against)?;
    let copies = single
        .into_iter()
        .map(|node| async move { is_copy(ports, node, seen.get(&node.name)?).await.then_some(node) });
    expect_right_machines(join_all(copies).await.into_iter().flatten())
}

/// Returns whether ssh reaches a copy of a node, for example in a cloned cluster: its machine ID is the same, but its boot ID differs.
async fn is_copy(ports: &Ports, node: &Node, shown: &HostIdentity) -> bool {
    let Some(kube) = ports.kube.as_ref().filter(|_| shown.ready && !shown.boot.is_empty()) else {
        return false;
    };
    let said = boot(ports, node, false).await;
    if said.is_empty() || said == shown.boot {
        return false;
    }
    // The node may have just started, so its kubelet may not have reported the new boot ID yet.
    let since = ports.clock.now();
    while ports.clock.now().saturating_sub(since) < REPORT_TIMEOUT {
        ports.clock.sleep(POLL_INTERVAL).await;
        let found = api::find_node(kube, &node.name).await;
        let now = found.or_log().flatten().map(|object| HostIdentity::of(&object));
        if now.is_some_and(|now| now.boot == said || !now.ready) {
            return false;
        }
    }
    true
}

/// Returns the node among these that kup is running on. Clones share a machine ID, and nodes in containers share their host's
/// boot ID, so both must match. If kup itself is in a container without a machine ID, the boot ID decides.
pub async fn local_node(ports: &Ports, mut nodes: Vec<&Node>) -> Option<String> {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default().trim().to_string();
    let own_machine = read("/etc/machine-id");
    let own_boot = read(BOOT);
    // Only Linux has a boot ID.
    if own_boot.is_empty() {
        return None;
    }

    nodes.retain(|node| own_machine.is_empty() || node.machine_id == own_machine);
    let boots = join_all(nodes.iter().map(|node| boot(ports, node, false))).await;
    let found = boots.iter().position(|boot| *boot == own_boot)?;
    Some(nodes[found].name.clone())
}

/// A node of a resumed run that is now another machine than when the run started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangedNode {
    /// The node.
    pub node: String,
    /// The destination for ssh.
    pub ssh: String,
    /// Whether the cluster, too, has another machine under the name of the node. Otherwise only ssh leads elsewhere.
    pub is_replaced: bool,
}

/// Finds the nodes of a run whose machines have changed since it began: a node may have been replaced by one of its name, and ssh may lead
/// elsewhere from another computer. Nodes that do not answer are left out, since the run may wait for them, and so are nodes that the
/// plan itself replaces.
pub async fn changed_nodes(
    ports: &Ports,
    inventory: &Inventory,
    is_ensured: &IsEnsured<'_>,
) -> Vec<ChangedNode> {
    let seen = &listed(ports).await;
    let is_kept = |node: &&Node| !is_deleted(is_ensured, &node.name);
    // A node without control groups was not asked who it is: ssh does not lead to the machines of a provider.
    let is_reached = |node: &&Node| !node.machine_id.is_empty() && (node.windows || !node.cgroup.is_empty());
    let nodes = inventory.nodes.values().filter(is_kept).filter(is_reached);
    let asked = nodes.map(|node| async move {
        let said = retried(ports, || machine_id(ports, node)).await.or_log()?;
        let shown = seen.get(&node.name);
        let is_replaced = shown.is_some_and(|shown| shown.is_other(node) && same(node, &shown.id, &said));
        let mut is_other = !same(node, &said, &node.machine_id);
        if let Some(shown) = shown {
            is_other = is_other || shown.is_other(node) || is_copy(ports, node, shown).await;
        }
        is_other.then(|| ChangedNode { node: node.name.clone(), ssh: node.ssh.clone(), is_replaced })
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Asks a host for its machine ID. A refused login is final, because further attempts could lock the account.
async fn machine_id(ports: &Ports, node: &Node) -> Result<String> {
    match ask(ports, node).await {
        Ok(machine) => Ok(machine.machine_id),
        Err(silent) if silent.obstacle == SshFault::NoAnswer => Err(Failure::transient(silent.reason)),
        Err(refused) => Err(Failure::last(refused.reason)),
    }
}

/// Lists the machines that the API shows now; none if it does not answer.
pub(super) async fn listed(ports: &Ports) -> HostIdentities {
    let Some(kube) = &ports.kube else { return HostIdentities::new() };
    let answer = throttling::timeout(LIST_TIMEOUT, retried(ports, || api::nodes(kube))).await;
    let Some(found) = answer.and_then(|answer| answer.or_log()) else { return HostIdentities::new() };
    found.iter().map(|node| (api::name(&node.metadata).to_string(), HostIdentity::of(node))).collect()
}

/// Checks nodes with the same machine ID. Each node comes with the boot ID that its host reports.
/// `others` are nodes with this machine ID that the user left out.
fn judge(nodes: &[(&Node, String)], others: &[&str], seen: &HostIdentities) -> Option<HintedError> {
    let mut same: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (at, (_, boot)) in nodes.iter().enumerate().filter(|(_, (_, boot))| !boot.is_empty()) {
        same.entry(boot).or_default().push(at);
    }
    if let Some(twins) = same.values().filter(|places| places.len() > 1).min() {
        return Some(one_machine(nodes[twins[0]].0, nodes[twins[1]].0));
    }
    let of = |name: &str| seen.get(name).map_or("", |seen| seen.boot.as_str());
    let is_clear = |(node, boot): &(&Node, String)| match (boot.as_str(), of(&node.name)) {
        // Without an API, different boot IDs prove different hosts.
        (boot, "") => !boot.is_empty() || nodes.len() == 1,
        // The user has left out all other nodes, so only this one remains.
        ("", _) => nodes.len() == 1,
        (boot, shown) => boot == shown,
    };
    let (node, _) = nodes.iter().find(|one| !is_clear(one))?;
    let name = &node.name;
    let ssh = &node.ssh;
    let twin = nodes.iter().map(|(twin, _)| *twin).find(|twin| twin.name != *name);
    let other = twin.map(|twin| twin.name.as_str()).or(others.first().copied())?;
    let (what, renew) = match node.windows {
        true => ("hostname", "`Rename-Computer`"),
        false => (
            "/etc/machine-id",
            "`rm -f /etc/machine-id /var/lib/dbus/machine-id && systemd-machine-id-setup && systemctl restart kubelet`",
        ),
    };
    let hint =
        twin.and_then(|twin| left_over(node, twin)).map(|hint| hint + "; otherwise ").unwrap_or_default();
    Some(HintedError::new(
        format!("{name} and {other} have the same {what}: kup cannot tell which one `ssh {ssh}` connects to"),
        &format!("{hint}run this on {name} to make it unique: {renew}"),
    ))
}

/// Reports that two names lead to the same host, and suggests a fix.
fn one_machine(node: &Node, twin: &Node) -> HintedError {
    let (one, other) = (&node.name, &twin.name);
    let with_role = |node: &str, host: &Node| {
        let name = &host.name;
        let role = if host.control_plane { "control-plane" } else { "etcd" };
        format!("remove host `{name}` from the hosts file, and give host `{node}` the role `{role}` too")
    };
    let hint = match (node.outside_cluster, twin.outside_cluster) {
        (false, true) => with_role(one, twin),
        (true, false) => with_role(other, node),
        _ => {
            let ssh = "give each host its own `ssh` in the hosts file";
            left_over(node, twin).map_or(ssh.to_string(), |hint| format!("{hint}; otherwise {ssh}"))
        }
    };
    let ways = format!("`ssh {}` and `ssh {}`", node.ssh, twin.ssh);
    HintedError::new(format!("{one} and {other} are the same machine: {ways} both connect to it"), &hint)
}

/// Suggests how to delete the old object of a renamed node. The old object is the one that is no longer Ready.
fn left_over(node: &Node, twin: &Node) -> Option<String> {
    let (old, new) = match (node.ready, twin.ready) {
        (true, false) => (&twin.name, &node.name),
        (false, true) => (&node.name, &twin.name),
        _ => return None,
    };
    Some(format!("if {new} is the new name of {old}, run `kubectl delete node {old}`"))
}

/// Returns the boot ID of a host, or an empty text if the host does not report one. Without a cluster, hosts
/// may be containers that share a kernel and have different ssh ports, so the result then includes the port.
async fn boot(ports: &Ports, node: &Node, alone: bool) -> String {
    if node.windows {
        return String::new();
    }
    let host = Host::on(ports, node);
    let said = async |argv: [&str; 2]| {
        let said = retried(ports, || host.ask(Command::read(argv))).await.or_log();
        said.map(|said| said.trim().to_string()).unwrap_or_default()
    };
    let boot = said(["cat", BOOT]).await;
    if boot.is_empty() || !alone {
        return boot;
    }
    let connection = said(["printenv", "SSH_CONNECTION"]).await;
    format!("{boot} {}", connection.rsplit(' ').next().unwrap_or_default())
}

/// Asks a host for its identity.
async fn ask(ports: &Ports, node: &Node) -> Result<Node, UnreachableNode> {
    let shell = ports.shells.on(&node.ssh);
    let command = match node.windows {
        // kubernetes:pkg/kubelet/winstats/perfcounter_nodestats_windows.go: MachineID is os.Hostname
        true => Command::read(["hostname.exe"]),
        false => Command::read(["cat"].into_iter().chain(IDENTITY_FILES)),
    };
    let silent = |reason: String| UnreachableNode {
        node: node.name.clone(),
        reason,
        obstacle: SshFault::NoAnswer,
        by_hand: String::new(),
        absence: None,
    };
    match tokio::time::timeout(TIMEOUT, shell.run(&command)).await {
        Ok(Ok(output)) if output.ok() => Ok(read(&output.stdout)),
        Ok(Ok(output)) => Err(silent(output.stderr.trim().to_string())),
        Ok(Err(ShellError::Unreachable { reason, obstacle, by_hand, .. })) => {
            Err(UnreachableNode { obstacle, by_hand, ..silent(reason) })
        }
        Ok(Err(error)) => Err(silent(error.to_string())),
        Err(_) => Err(silent(format!("no response within {}s", TIMEOUT.as_secs()))),
    }
}

/// Returns a node that has only the identity and the software that its host reports.
fn read(text: &str) -> Node {
    let mut lines = text.lines().peekable();
    let machine_id = lines.next().unwrap_or_default().trim().to_string();
    let kernel = lines.next().unwrap_or_default().trim().to_string();
    // A single line `0::/...` means cgroups v2 only. See cgroups(7).
    let mut groups = Vec::new();
    while let Some(group) = lines.next_if(|line| line.starts_with(|c: char| c.is_ascii_digit())) {
        groups.push(group);
    }
    let cgroup = match groups.as_slice() {
        [] => "",
        [one] if one.starts_with("0::") => "v2",
        _ => "v1",
    };
    let fields: IndexMap<&str, &str> = lines
        .filter_map(|line| line.split_once('='))
        .map(|(key, value)| (key.trim(), value.trim().trim_matches(['"', '\''])))
        .collect();
    let field = |key: &str| fields.get(key).copied().unwrap_or_default();
    let family = [field("ID"), field("ID_LIKE")].join(" ");
    let packages = family.split_whitespace().find_map(packages::manager_of);
    let os = field("PRETTY_NAME").to_string();
    Node { machine_id, kernel, cgroup: cgroup.to_string(), os, packages, ..Node::default() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::inventory::{check_lost, read, read_with_lost};
    use crate::testing::Cluster;
    use crate::testing::fixture::Fixture;

    /// Returns hosts by ssh name, each with its machine ID and boot ID.
    fn machines(all: &[(&str, &str, &str)]) -> Fixture {
        all.iter().fold(Fixture::default(), |fixture, (ssh, id, boot)| {
            let who = format!("cat {}", IDENTITY_FILES.join(" "));
            let fixture = fixture.on(ssh).says(&who, &format!("{id}\n6.12\n0::/\nID=debian\n"));
            fixture.says(&format!("cat {BOOT}"), &format!("{boot}\n"))
        })
    }

    /// Returns a cluster with one control plane node, and workers with the machine ID and boot ID that the API shows.
    fn cluster(workers: &[(&str, &str, &str, bool)]) -> Cluster {
        let cluster = Cluster::new();
        cluster.node("cp1", "v1.34.2", true);
        cluster.control_plane("cp1", "v1.34.2");
        for (name, id, boot, ready) in workers {
            cluster.node(name, "v1.34.2", false);
            let path = format!("/api/v1/nodes/{name}");
            let mut node = cluster.get(&path);
            node["status"]["nodeInfo"]["machineID"] = json!(id);
            node["status"]["nodeInfo"]["bootID"] = json!(boot);
            node["status"]["conditions"][1]["status"] = json!(if *ready { "True" } else { "Unknown" });
            cluster.put(&path, node);
        }
        cluster
    }

    const CP1: (&str, &str, &str) = ("cp1", "id-cp1", "c");

    async fn look(
        cluster: Option<&Cluster>,
        fixture: &Fixture,
        hosts: &str,
        without: &[&str],
    ) -> Result<usize, String> {
        let hosts = (!hosts.is_empty()).then(|| crate::hosts::parse(hosts).unwrap());
        let without: Vec<String> = without.iter().map(|name| name.to_string()).collect();
        let found = read(&fixture.ports(cluster), hosts.as_deref(), &without).await;
        found.map(|found| found.nodes.len()).map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn boot_ids_distinguish_clones() {
        let cluster = cluster(&[("w1", "same", "b1", true), ("w2", "same", "b2", true)]);
        let well = machines(&[CP1, ("w1", "same", "b1"), ("w2", "same", "b2")]);
        assert_eq!(look(Some(&cluster), &well, "", &[]).await, Ok(3));
        let crossed = machines(&[CP1, ("w1", "same", "b2"), ("w2", "same", "b1")]);
        let text = look(Some(&cluster), &crossed, "", &[]).await.unwrap_err();
        assert!(text.starts_with("w1 and w2 have the same /etc/machine-id: kup cannot tell which"), "{text}");
        assert!(text.contains("systemd-machine-id-setup"), "{text}");
        // The user may leave out the other node, but ssh must still not reach it.
        assert_eq!(look(Some(&cluster), &well, "", &["w2"]).await, Ok(2));
        let text = look(Some(&cluster), &crossed, "", &["w2"]).await.unwrap_err();
        assert!(text.starts_with("w1 and w2 have the same /etc/machine-id"), "{text}");
    }

    #[tokio::test]
    async fn reports_two_ssh_names_of_one_host() {
        let cluster = cluster(&[("w1", "same", "b1", true), ("w2", "same", "b2", true)]);
        let one = machines(&[CP1, ("w1", "same", "b1"), ("root@10.0.0.7", "same", "b1")]);
        let hosts = "[[host]]\nname = \"w2\"\nssh = \"root@10.0.0.7\"";
        let text = look(Some(&cluster), &one, hosts, &[]).await.unwrap_err();
        assert!(
            text.starts_with(
                "w1 and w2 are the same machine: `ssh w1` and `ssh root@10.0.0.7` both connect to it"
            ),
            "{text}"
        );
        // The hosts file lists a control plane node a second time, for its etcd.
        let text = "[[host]]\nname = \"e1\"\nssh = \"root@cp1\"\nroles = [\"etcd\"]";
        let twice = machines(&[CP1, ("root@cp1", "id-cp1", "c")]);
        let text = look(Some(&self::cluster(&[])), &twice, text, &[]).await.unwrap_err();
        assert!(
            text.contains("remove host `e1` from the hosts file, and give host `cp1` the role `etcd`"),
            "{text}"
        );
    }

    #[tokio::test]
    async fn suggests_to_delete_the_old_object_of_a_renamed_node() {
        let cluster = cluster(&[("old", "id", "b", false), ("w1", "id", "b", true)]);
        let both = machines(&[CP1, ("old", "id", "b"), ("w1", "id", "b")]);
        let text = look(Some(&cluster), &both, "", &[]).await.unwrap_err();
        assert!(text.starts_with("old and w1 are the same machine"), "{text}");
        assert!(text.contains("if w1 is the new name of old, run `kubectl delete node old`"), "{text}");
        let one = machines(&[CP1, ("w1", "id", "b")]);
        let text = look(Some(&cluster), &one, "", &[]).await.unwrap_err();
        assert!(text.contains("`kubectl delete node old`"), "{text}");
        assert_eq!(look(Some(&cluster), &one, "", &["old"]).await, Ok(2));
    }

    #[tokio::test]
    async fn only_a_plan_that_deletes_a_node_may_lose_its_machine() {
        let down = cluster(&[("w1", "id-w1", "b1", false), ("w2", "id-w2", "b2", true)]);
        let fixture = machines(&[CP1, ("w2", "id-w2", "b2")]);
        let text = look(Some(&down), &fixture, "", &[]).await.unwrap_err();
        assert!(text.starts_with("cannot reach w1: "), "{text}");
        let real = fixture.ports(Some(&down));
        let (inventory, lost) = read_with_lost(&real, None, &[]).await.unwrap();
        assert_eq!(inventory.nodes.len(), 3);
        assert_eq!(check_lost(&inventory, lost.clone(), &|fact| fact == "deleted(w1)"), Ok(()));
        let error = check_lost(&inventory, lost, &|fact| fact == "deleted(w2)").unwrap_err();
        assert_eq!(error.to_string(), text);
        // A kubelet that still reports shows that the machine is not lost.
        let up = cluster(&[("w1", "id-w1", "b1", true)]);
        let real = machines(&[CP1]).ports(Some(&up));
        let (inventory, lost) = read_with_lost(&real, None, &[]).await.unwrap();
        let error = check_lost(&inventory, lost, &|fact| fact == "deleted(w1)").unwrap_err();
        assert!(error.to_string().starts_with("cannot reach w1: "), "{error}");
    }

    #[tokio::test]
    async fn the_old_object_of_a_renamed_node_is_lost_but_no_plan_replaces_it() {
        let cluster = cluster(&[("old", "id", "b", false), ("w1", "id", "b", true)]);
        let fixture = machines(&[CP1, ("w1", "id", "b")]);
        let real = fixture.ports(Some(&cluster));
        let (inventory, lost) = read_with_lost(&real, None, &[]).await.unwrap();
        assert_eq!(lost.iter().map(|lost| lost.node.as_str()).collect::<Vec<_>>(), ["old"]);
        let error = check_lost(&inventory, lost, &|fact| fact == "deleted(old)").unwrap_err();
        assert!(error.to_string().contains("`kubectl delete node old`"), "{error}");
    }

    #[tokio::test]
    async fn detects_a_node_of_a_cloned_cluster() {
        let cluster = cluster(&[("w1", "id", "b1", true)]);
        assert_eq!(look(Some(&cluster), &machines(&[CP1, ("w1", "id", "b1")]), "", &[]).await, Ok(2));
        let copy = machines(&[CP1, ("w1", "id", "b2")]);
        let text = look(Some(&cluster), &copy, "", &[]).await.unwrap_err();
        assert!(text.starts_with("ssh w1 connects to a machine that is not node w1"), "{text}");
        // A kubelet that is not there has not reported the last boot of its machine.
        let down = self::cluster(&[("w1", "id", "b1", false)]);
        assert_eq!(look(Some(&down), &copy, "", &[]).await, Ok(2));
    }

    #[tokio::test]
    async fn waits_until_the_kubelet_reports_a_new_boot() {
        let cluster = cluster(&[("w1", "id", "before", true)]);
        let mut reported = cluster.get("/api/v1/nodes/w1");
        for boot in ["before", "now"] {
            reported["status"]["nodeInfo"]["bootID"] = json!(boot);
            cluster.answer("GET /api/v1/nodes/w1", 200, reported.clone());
        }
        assert_eq!(look(Some(&cluster), &machines(&[CP1, ("w1", "id", "now")]), "", &[]).await, Ok(2));
    }

    #[tokio::test]
    async fn finds_replaced_nodes_when_a_run_is_resumed() {
        let cluster = cluster(&[("w1", "id", "b1", true)]);
        let well = machines(&[CP1, ("w1", "id", "b1")]);
        let began = well.ports(Some(&cluster));
        let inventory = read(&began, None, &[]).await.unwrap();
        let changed = async |cluster: Option<&Cluster>, fixture: &Fixture, deleted: &str| {
            let ports = fixture.ports(cluster);
            let changed = super::changed_nodes(&ports, &inventory, &|fact| fact == deleted).await;
            changed.into_iter().map(|changed| (changed.node, changed.is_replaced)).collect::<Vec<_>>()
        };
        let w1 = |is_replaced| vec![("w1".to_string(), is_replaced)];
        assert_eq!(changed(Some(&cluster), &well, "").await, []);
        // From here ssh leads to another machine of that name, or to a copy of the node.
        let elsewhere = machines(&[CP1, ("w1", "other", "b2")]);
        assert_eq!(changed(Some(&cluster), &elsewhere, "").await, w1(false));
        assert_eq!(changed(None, &elsewhere, "").await, w1(false), "the API may be down");
        assert_eq!(changed(Some(&cluster), &machines(&[CP1, ("w1", "id", "b2")]), "").await, w1(false));
        // One that does not answer is waited for by its steps.
        assert_eq!(changed(Some(&cluster), &machines(&[CP1]), "").await, []);
        // The node was replaced by a new machine.
        let mut fresh = cluster.get("/api/v1/nodes/w1");
        fresh["status"]["nodeInfo"]["machineID"] = json!("other");
        fresh["status"]["nodeInfo"]["bootID"] = json!("b2");
        cluster.put("/api/v1/nodes/w1", fresh);
        assert_eq!(changed(Some(&cluster), &elsewhere, "").await, w1(true));
        assert_eq!(changed(Some(&cluster), &elsewhere, "deleted(w1)").await, [], "the run itself did it");
        assert_eq!(changed(Some(&cluster), &well, "").await, w1(false), "ssh leads to the old machine");
    }

    #[tokio::test]
    async fn hosts_without_a_cluster_may_share_a_kernel() {
        let hosts = "[[host]]\nname = \"a\"\n[[host]]\nname = \"b\"";
        let by = |a: &str, b: &str| {
            let fixture = machines(&[("a", "id", "k"), ("b", "id", "k")]);
            let fixture = fixture.on("a").says("printenv SSH_CONNECTION", a);
            fixture.on("b").says("printenv SSH_CONNECTION", b)
        };
        let other_port = by("10.0.0.9 5000 10.0.0.1 22\n", "10.0.0.9 5001 10.0.0.1 2222\n");
        assert_eq!(look(None, &other_port, hosts, &[]).await, Ok(2));
        let one = by("10.0.0.9 5000 10.0.0.1 22\n", "10.0.0.9 5001 10.0.0.2 22\n");
        let text = look(None, &one, hosts, &[]).await.unwrap_err();
        assert!(text.starts_with("a and b are the same machine"), "{text}");
    }
}
