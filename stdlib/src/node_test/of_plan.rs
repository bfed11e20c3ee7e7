//! What the plan says about the node tests: what they connect to, cannot test, or will probably find. None of this blocks the run.

use engine::inventory::Node;
use engine::node_test::NodeTestFacts;
use engine::plan::{Plan, Step, StepId};
use engine::problem::{Failure, Finding};
use indexmap::IndexMap;
use runtime::action::Context;
use runtime::failed_read::{OrLog, retried};
use runtime::session::Session;

use super::compare::STORAGE_SERVICES;
use super::facts::{self, AT_BOOT, MOUNT, NOT_ENABLED, POD, subject_of};
use super::host_paths::{HostPaths, is_within};
use super::observation::untested;
use super::on_host::{self, HostTools};
use super::{host_ports, in_api, intended_changes, network_policy, pod, ports};
use crate::api;
use crate::checks::nameless;
use crate::finding::LOST_AT_BOOT;
use crate::host::{Host, failure, together};
use crate::verb::{Result, first_of};
use crate::workloads::admission::failed_webhook;

/// The checks before a reboot judge the disks of these directories, and what is mounted below them belongs to pods.
const OF_KUBERNETES: [&str; 7] = [
    "/etc/kubernetes",
    "/var/lib/containerd",
    "/var/lib/containers",
    "/var/lib/docker",
    "/var/lib/etcd",
    "/var/lib/kubelet",
    "/var/lib/rancher",
];

/// Returns the warnings of a plan, each with the first step that it concerns.
pub(crate) async fn warnings(cx: &Context, plan: &Plan) -> Vec<(StepId, Finding)> {
    let mut tested: IndexMap<&str, (StepId, &Node)> = IndexMap::new();
    for (id, step) in
        plan.ids().zip(&plan.steps).filter(|(_, step)| step.work.is_wanted() && !step.is_turned_off())
    {
        // A node that is down gets its repair first.
        if let Some(node) =
            step.tested_node().and_then(|name| cx.inventory.nodes.get(name)).filter(|node| node.ready)
        {
            tested.entry(&node.name).or_insert((id, node));
        }
    }
    let hosts: Vec<Host> = tested.values().map(|(_, node)| Host::named(cx, node)).collect();
    let all_tools = together(hosts.iter().map(HostTools::of).collect()).await;

    // Without an answer, the run still warns before its first change.
    let mut warnings = Vec::new();
    if let Some((step, _)) = tested.values().next()
        && let Some(Some(denial)) = retried(&cx.ports, || network_policy::denial(cx)).await.or_log()
    {
        warnings.push((*step, denial));
    }

    let mut gaps: IndexMap<String, (StepId, Vec<String>)> = IndexMap::new();
    let mut of_cluster = None;
    for ((step, node), tools) in tested.into_values().zip(all_tools) {
        // The run names what the plan cannot find out.
        let Some(tools) = tools.or_log() else { continue };
        if of_cluster.is_none() && !node.windows {
            let unknown = |failure: Failure| vec![untested("admission of the test pod", &failure.message)];
            of_cluster = Some(retried(&cx.ports, || refused(cx, node, &tools)).await.unwrap_or_else(unknown));
        }
        for gap in tools.untested().into_iter().chain(of_cluster.iter().flatten().cloned()) {
            gaps.entry(gap).or_insert((step, Vec::new())).1.push(node.name.clone());
        }
    }

    for (gap, (step, nodes)) in gaps {
        warnings.push((step, warning(&gap, &nodes)));
    }
    warnings
}

fn warning(gap: &str, nodes: &[String]) -> Finding {
    let text = format!("on {}, kup cannot test {}", first_of(nodes, 3), failure::printable(gap));
    if gap.contains("kup is not allowed to") {
        return nameless(text).with_hint("`kup rbac` prints the required permissions");
    }
    if !gap.contains(pod::REJECTED) {
        return nameless(text);
    }

    let hint = if failed_webhook(gap).is_some() {
        "check the pods and certificate of that webhook".to_string()
    } else if gap.contains("quota") || gap.contains(" per Container") || gap.contains(" per Pod") {
        "make room for the test pod: `kubectl -n kube-system describe resourcequota,limitrange`".to_string()
    } else {
        format!(
            "exempt pods in kube-system with the label {0}; in a webhook or a policy binding for that namespace, \
             set `objectSelector: {{matchExpressions: [{{key: {0}, operator: DoesNotExist}}]}}`",
            api::TEST_POD
        )
    };
    nameless(format!("NO TEST POD, so the run could break every node without noticing: {text}"))
        .with_hint(hint)
}

/// Returns what the rights and the policies of the cluster leave untested. They are the same for all nodes.
async fn refused(cx: &Context, node: &Node, tools: &HostTools) -> Result<Vec<String>> {
    let kube = api::client(&cx.ports)?;
    let object = in_api::node(&kube, &node.name).await?;
    let mut gaps = in_api::read(cx, &kube, &object).await?.untested;

    let refusal = match tools.image(&object, &NodeTestFacts::new()) {
        Some(image) => pod::create(cx, &object, &image).await?,
        None => Some(pod::NO_IMAGE.to_string()),
    };
    if let Some(why) = refusal {
        gaps.insert(0, untested(subject_of(POD), &why));
    }
    Ok(gaps)
}

/// Names the NodePorts and host ports that a run of the plan connects to.
pub async fn node_ports(plan: &Plan, session: &Session) -> Option<String> {
    let connects = |step: &&Step| {
        step.work.is_wanted() && !step.is_turned_off() && intended_changes::tries_node_ports(step)
    };
    plan.steps.iter().find(connects)?;
    let has_peers = session
        .inventory
        .nodes
        .values()
        .filter(|node| Host::on(&session.ports, node).has_systemd())
        .nth(1)
        .is_some();
    if !has_peers {
        return None;
    }

    let kube = session.ports.kube.as_ref()?;
    let (of_services, of_daemon_sets) = futures::join!(name_node_ports(kube), host_ports::name_all(kube));
    of_services.into_iter().chain(of_daemon_sets).reduce(|first, second| format!("{first} and {second}"))
}

async fn name_node_ports(kube: &kube::Client) -> Option<String> {
    let exposed = match ports::exposed(kube).await {
        Ok(exposed) => exposed.filter(|exposed| !exposed.is_empty())?,
        Err(failure) => return Some(format!("HTTP NodePorts ({})", failure.message)),
    };
    let names = exposed.iter().take(ports::MOST).map(|port| format!("{} ({})", port.number, port.service));
    Some(format!("NodePort {}", Vec::from_iter(names).join(" and ")))
}

/// Warns of the mounts and services that workloads need, and that these reboots will not bring back.
pub(crate) async fn lost_at_boot(cx: &Context, reboots: &[(StepId, &Node)]) -> Vec<(StepId, Finding)> {
    let Some(kube) = &cx.ports.kube else { return Vec::new() };
    let hosts: Vec<Host> = reboots.iter().map(|(_, node)| Host::named(cx, node)).collect();
    let all_facts = together(hosts.iter().map(on_host::ask).collect()).await;

    let mut warnings = Vec::new();
    let mut mounts = Vec::new();
    let unknown = |failure: Failure| {
        nameless(format!("kup cannot check which mounts and services survive a reboot: {}", failure.message))
    };
    for ((step, node), facts) in reboots.iter().zip(all_facts) {
        let facts = match facts {
            Ok(facts) => facts,
            Err(failure) => {
                warnings.push((*step, unknown(failure)));
                continue;
            }
        };
        for service in STORAGE_SERVICES.iter().filter(|name| facts::get(&facts, NOT_ENABLED, name).is_some())
        {
            let text = format!(
                "service {service} is not enabled and will not start after a reboot, but volumes depend on it"
            );
            let hint = format!("run `systemctl enable {service}` on the node");
            warnings.push((*step, LOST_AT_BOOT.on(&node.name, text).with_hint(hint)));
        }
        let manual = manual_mounts(&facts);
        if !manual.is_empty() {
            mounts.push((*step, Host::named(cx, node), manual));
        }
    }

    let Some((first, ..)) = mounts.first() else { return warnings };
    let paths = HostPaths::read(kube).await.unwrap_or_else(|failure| {
        warnings.push((*first, unknown(failure)));
        HostPaths::default()
    });
    for kind in &paths.forbidden {
        warnings.push((*first, unknown(Failure::last(format!("it is not allowed to list {kind}s")))));
    }

    let mut asks = Vec::new();
    for (_, host, _) in &mounts {
        asks.push(paths.resolved_on(host));
    }
    let all_resolved = together(asks).await;
    for ((step, host, manual), resolved) in mounts.iter().zip(all_resolved) {
        let paths = resolved.unwrap_or_else(|failure| {
            warnings.push((*step, unknown(failure)));
            paths.clone()
        });
        for mount in manual {
            if let Some(user) = paths.user_of(mount)
                && !paths.may_be_of_pod(mount)
            {
                let text = format!(
                    "{user} uses {mount}, which is not in /etc/fstab or a mount unit and will not survive a reboot"
                );
                let finding = LOST_AT_BOOT.on(&host.name, failure::printable(&text));
                warnings.push((*step, finding.with_hint("add it to /etc/fstab")));
            }
        }
    }
    warnings
}

/// Returns the mounts of a host that nothing restores at a boot. ZFS and automounters have their own tables.
fn manual_mounts(facts: &NodeTestFacts) -> Vec<String> {
    let mut manual = Vec::new();
    for (mount, kind) in facts.get(MOUNT).into_iter().flatten() {
        let returns = facts::get(facts, AT_BOOT, mount).is_some()
            || kind.starts_with("zfs")
            || kind.starts_with("autofs");
        let is_of_kubernetes =
            OF_KUBERNETES.iter().any(|folder| is_within(mount, folder) || is_within(folder, mount));
        if !returns && !is_of_kubernetes {
            manual.push(mount.replace("\\040", " "));
        }
    }
    manual
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_mount_by_hand_is_lost_at_a_boot() {
        let host = "mount / ext4\nmount /mnt/media nfs4\nmount /data xfs\nat-boot /data\nmount /tank zfs\n\
                    mount /var/lib/docker/containers/1/mounts/shm tmpfs";
        assert_eq!(manual_mounts(&facts::read(host)), ["/mnt/media"]);
    }
}
