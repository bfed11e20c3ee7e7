//! The diagnosis for a lost node: whether a node is lost, and the commands that repair or remove it.
//!
//! Only a person can tell a dead machine from a network partition, behind which its pods still write to their volumes. So a
//! removal is always conditional, and never a `Remedy` that a program could apply.
//! <https://kubernetes.io/docs/concepts/cluster-administration/node-shutdown/#non-graceful-node-shutdown>

use std::time::Duration;

use engine::inventory::{Inventory, Node};
use engine::law::is_combined;
use engine::problem::Remedy;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{Node as Object, NodeCondition};
use runtime::api_time;
use runtime::failed_read::OrLog;
use runtime::port::Ports;

use crate::api;
use crate::components::etcd::cluster::{EtcdClient, ListedMember};
use crate::host::{Host, failure};
use crate::verb::{Result, timestamp};

/// How long a node can be NotReady during an ordinary reboot.
const REBOOT: SignedDuration = SignedDuration::from_mins(2);

/// The condition of every removal.
const IF_GONE: &str = "If the machine is gone for good, make sure that it is powered off";

/// The state of a node whose kubelet no longer reports to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeAbsence {
    /// It may only be rebooting.
    Brief,
    /// It is unlikely to return by itself.
    Lost,
    /// Its machine is up, so only the kubelet needs a repair.
    KubeletOnly,
}

impl NodeAbsence {
    /// Judges a node's Ready condition at a time since the Unix epoch. Returns `None` if the kubelet reports, even a problem.
    pub(crate) fn of(ready: Option<&NodeCondition>, now: Duration) -> Option<NodeAbsence> {
        let since = ready.filter(|ready| ready.status == "Unknown")?.last_transition_time.as_ref();
        let is_brief =
            since.is_some_and(|since| timestamp(now).duration_since(api_time::convert(since.0)) < REBOOT);
        Some(if is_brief { NodeAbsence::Brief } else { NodeAbsence::Lost })
    }

    /// Does the same for a Node object.
    pub(crate) fn of_node(node: &Object, now: Duration) -> Option<NodeAbsence> {
        NodeAbsence::of(ready_condition(node), now)
    }

    /// Corrects the cluster's view: a machine that kup has logged in to while it was NotReady is not lost.
    pub(crate) fn with_login(self, inventory: &Inventory, name: &str) -> NodeAbsence {
        let is_up = inventory.nodes.get(name).is_some_and(|node| !node.ready && !node.cgroup.is_empty());
        if is_up { NodeAbsence::KubeletOnly } else { self }
    }

    /// Returns how to repair or remove a node. One that the inventory lacks is an excluded worker.
    pub(crate) fn advice(self, inventory: &Inventory, name: &str) -> String {
        match self.with_login(inventory, name) {
            NodeAbsence::Brief => {
                format!("{name} has only just become NotReady and may be rebooting; try again in two minutes")
            }
            NodeAbsence::Lost => format!(
                "{name} is down: start its machine or its kubelet. {IF_GONE}, then {}",
                removal(inventory, name)
            ),
            NodeAbsence::KubeletOnly => kubelet_first(name),
        }
    }

    /// Returns the advice for a node whose pods use up a PDB.
    pub(crate) fn pod_advice(self, inventory: &Inventory, name: &str) -> String {
        let advice = self.advice(inventory, name);
        if self.with_login(inventory, name) != NodeAbsence::Lost {
            return advice;
        }
        format!(
            "{advice}. To keep the powered-off node and only release its pods, run \
             `kubectl taint nodes {name} node.kubernetes.io/out-of-service=nodeshutdown:NoExecute`"
        )
    }
}

/// Returns the advice for a problem that is only a symptom of a broken kubelet.
pub fn kubelet_first(name: &str) -> String {
    format!("fix the kubelet on {name} first")
}

/// Returns the value of `--ssh` that leaves some nodes out of a run without the API, if a control plane node remains.
pub fn remaining_servers(inventory: &Inventory, down: &[&str]) -> Option<String> {
    let up =
        inventory.nodes.values().filter(|node| node.control_plane && !down.contains(&node.name.as_str()));
    let up: Vec<&str> = up.map(|node| node.ssh.as_str()).collect();
    (inventory.cluster.is_empty() && !down.is_empty() && !up.is_empty()).then(|| up.join(","))
}

/// Returns the command that renews the certificates at some SSH destinations.
pub(crate) fn renewal(ssh: &str) -> String {
    format!("kup run std/certs-renew --no-cluster --ssh {}", Remedy::shell(&[ssh]).line(""))
}

/// Returns the advice for dead nodes in a run without the API. Removing them needs the API, so the renewal comes first.
pub fn renewal_without(inventory: &Inventory, down: &[&str]) -> Option<String> {
    let command = renewal(&remaining_servers(inventory, down)?);
    Some(format!(
        "to renew expired certificates without {}, list only the nodes that are up: `{command}`; each restart may interrupt the API",
        down.join(", ")
    ))
}

pub(crate) fn ready_condition(node: &Object) -> Option<&NodeCondition> {
    node.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == "Ready")
}

/// Returns the commands that take a lost node out of the cluster.
fn removal(inventory: &Inventory, name: &str) -> String {
    let mut delete = format!("remove it: `{}`", Remedy::shell(&["kubectl", "delete", "node", name]).line(""));
    let Some(node) = inventory.nodes.get(name) else { return delete };

    // k3s and RKE2 remove the etcd member together with its Node.
    if node.kubelet.as_ref().is_some_and(is_combined) {
        return delete;
    }
    if node.etcd {
        delete += "; the next upgrade plan then shows how to remove its etcd member";
    }
    match replacement(inventory, node) {
        Some(replace) => format!(
            "replace it, which rules out a control plane downgrade: `{}`. Without a new machine, {delete}",
            replace.line("")
        ),
        None => delete,
    }
}

/// Returns the run that replaces a control plane node, if it can succeed. It must reach every node that it does not exclude.
fn replacement(inventory: &Inventory, node: &Node) -> Option<Remedy> {
    if !node.control_plane || !node.has_server_of_kubeadm() || node.etcd_service {
        return None;
    }

    let mut without = inventory.excluded.clone();
    let mut servers = 0;
    for other in inventory.nodes.values().filter(|other| other.name != node.name && !other.outside_cluster) {
        match (other.is_worker(), other.ready) {
            (true, true) => {}
            (true, false) => without.push(other.name.clone()),
            (false, true) => servers += 1,
            (false, false) => return None,
        }
    }

    let needed = if node.etcd { 2 } else { 1 };
    let set = [("old".to_string(), node.name.clone()), ("gone".to_string(), "true".to_string())].into();
    (servers >= needed).then(|| Remedy::Run { playbook: "std/node-replace".to_string(), set, without })
}

/// Returns the name of each etcd member that is down because its node is down or deleted, with its advice.
pub(crate) async fn etcd_members(
    ports: &Ports,
    inventory: &Inventory,
    etcd: &EtcdClient,
) -> Result<Vec<(String, String)>> {
    let members = etcd.members().await?;
    let healthy = etcd.healthy_endpoints().await?;
    // Without a quorum, every member looks unhealthy, and none can be removed.
    if healthy.is_empty() {
        return Ok(Vec::new());
    }

    let nodes = api::nodes(&api::client(ports)?).await?;
    let external = inventory.nodes.values().filter(|node| node.etcd && node.outside_cluster).count();
    let mut all = Vec::new();
    for member in members.iter().filter(|member| !member.urls.iter().any(|url| healthy.contains(url))) {
        let is_known_host = inventory.nodes.get(&member.name).is_some_and(|host| host.outside_cluster);
        let advice = match nodes.iter().find(|node| runs_on(member, node)) {
            Some(node) => NodeAbsence::of_node(node, ports.clock.wall())
                .map(|absence| absence.advice(inventory, api::name(&node.metadata))),
            // An external member never has a Node, and need not have the name of its host.
            None if is_known_host || external >= members.len() => None,
            None => Some(stale_member(etcd, member)),
        };
        all.extend(advice.map(|advice| (member.name.clone(), advice)));
    }
    Ok(all)
}

/// kubeadm names a member after its node. With other installers, only the address matches.
fn runs_on(member: &ListedMember, node: &Object) -> bool {
    let is_listed = |address: &str| {
        let hosts = [format!("//{address}:"), format!("//[{address}]:")];
        member.urls.iter().any(|url| hosts.iter().any(|host| url.contains(host.as_str())))
    };
    let mut addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    member.name == api::name(&node.metadata) || addresses.any(|own| is_listed(&own.address))
}

/// Returns the advice for a member without a Node. `kubectl delete node` leaves one behind: kubernetes/kubernetes#81071.
fn stale_member(etcd: &EtcdClient, member: &ListedMember) -> String {
    let id = format!("{:x}", member.id);
    let tool = etcd.member.tool("etcdctl", &["member", "remove", &id]);
    let words: Vec<&str> = std::iter::once("sudo").chain(tool.iter().map(String::as_str)).collect();
    let remove = format!("run on {}: `{}`", etcd.host.name, Remedy::shell(&words).line(""));
    if member.name.is_empty() {
        return format!("start etcd member {id}; if it is left over from a failed join, {remove}");
    }

    let name = failure::printable(&member.name);
    format!(
        "{name} is still an etcd member, but has no Node: start its machine or its etcd. {IF_GONE}, then {remove}"
    )
}

/// Returns the advice for a user who wants to remove a node that the cluster does not have.
pub async fn deleted_node(ports: &Ports, inventory: &Inventory, name: &str) -> String {
    const JOIN: &str = "add a new machine with `kubeadm join`";

    if let Some(server) = inventory.nodes.values().find(|node| node.etcd && node.ready)
        && let Some(etcd) = EtcdClient::on(&Host::on(ports, server)).await.or_log()
        && let Some(members) = etcd_members(ports, inventory, &etcd).await.or_log()
        && let Some((_, advice)) = members.iter().find(|(member, _)| member == name)
    {
        return format!("{advice}. Afterward, {JOIN}");
    }
    format!("check the name with `kubectl get nodes`; if the node was already deleted, {JOIN}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_long_silence_is_a_loss() {
        let judge = |status: &str, seconds| {
            let ready =
                json!({ "type": "Ready", "status": status, "lastTransitionTime": "1970-01-01T00:00:00Z" });
            let ready: NodeCondition = serde_json::from_value(ready).unwrap();
            NodeAbsence::of(Some(&ready), Duration::from_secs(seconds))
        };
        assert_eq!(judge("True", 9000), None);
        assert_eq!(judge("False", 9000), None);
        assert_eq!(judge("Unknown", 10), Some(NodeAbsence::Brief));
        assert_eq!(judge("Unknown", 9000), Some(NodeAbsence::Lost));
        assert!(!NodeAbsence::Brief.pod_advice(&Inventory::default(), "w1").contains("kubectl"));
    }
}
