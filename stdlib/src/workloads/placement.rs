//! Finds the workloads whose pods no other node can take, so that a drain does not wait for a replacement that cannot start.

use std::collections::BTreeMap;

use engine::problem::{Advice, Failure, Remedy, RootCause};
use engine::workloads::Count;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{Api, ListParams};
use runtime::action::Context;

use super::controller::title;
use super::watch::Watch;
use crate::api::{self, ListSource};
use crate::checks::MOST_NAMED;
use crate::health;
use crate::scheduling::cordon::CORDONED;
use crate::scheduling::volumes::Volumes;
use crate::verb::{Result, first_of};
use crate::workloads::health::evidence::counts;

/// Pods, each with its workload.
type Placed = Vec<(String, Pod)>;

/// Fails before the cordon if a drain would keep a last pod for nodes that do not return in this run. Otherwise each attempt
/// would take the other pods for nothing.
pub(crate) async fn ensure_room(watch: &Watch, cx: &Context, node: &str) -> Result<()> {
    if cx.inventory.excluded.is_empty() || watch.goes_back() {
        return Ok(());
    }
    let (nodes, volumes, pods) = read_placement(watch, node, &workloads_only_on(watch, node)).await?;
    for (workload, pod) in &pods {
        let mut others = Vec::new();
        let mut are_cordoned = true;
        for other in &nodes {
            let name = api::name(&other.metadata);
            if name != node && volumes.may_run(other, pod) {
                are_cordoned &=
                    api::is_cordoned(other) && api::annotation(&other.metadata, CORDONED).is_some();
                others.push(name.to_string());
            }
        }
        if are_cordoned && are_excluded(cx, &others) {
            return Err(no_room(node, workload, &others));
        }
    }
    Ok(())
}

/// Returns the workloads that can only run on a node. Their pods leave together, because no new one can start meanwhile.
pub(crate) async fn pinned_workloads(watch: &Watch, cx: &Context, node: &str) -> Result<Vec<String>> {
    let mut workloads = workloads_only_on(watch, node);
    workloads.retain(|workload| !selects_other_worker(watch, workload, node));

    // The inventory has no taints, and a node can have joined since the plan.
    let (mut nodes, volumes, pods) = read_placement(watch, node, &workloads).await?;
    for other in &mut nodes {
        let known = cx.inventory.nodes.get(api::name(&other.metadata));
        keep_lasting_taints(other, known.is_some_and(|known| known.control_plane));
    }
    for (workload, pod) in &pods {
        if fits_elsewhere(&nodes, &volumes, pod, node) {
            workloads.retain(|other| other != workload);
        }
    }
    Ok(workloads)
}

/// Gives up the only ready pod of each workload whose other pods are unschedulable, if no other node may run them. A single node
/// has such workloads with the defaults of many charts.
pub(crate) async fn release_pinned_pods(watch: &Watch, node: &str) -> Result<()> {
    let mut last_pods = Vec::new();
    {
        let (state, now) = (watch.state(), watch.now());
        for (index, own) in state.workloads_on(node, now) {
            let (workload, counts) = (&state.pods.workloads[index], counts(&state, index, now));
            let are_others_pending =
                workload.unschedulable > 0 && workload.unschedulable + 1 == workload.living;
            if own.ready == 1 && counts.need == 1 && counts.keeps_last_pod() && are_others_pending {
                last_pods.push(state.pods.name(index).to_string());
            }
        }
    }

    // A Pending pod counts too: in a StatefulSet, its volume can be on a node that returns.
    let (nodes, volumes, pods) = read_placement(watch, node, &last_pods).await?;
    for name in last_pods {
        let own: Vec<&Pod> = pods.iter().filter(|(of, _)| *of == name).map(|(_, pod)| pod).collect();
        let is_pinned = !own.is_empty() && !own.iter().any(|pod| fits_elsewhere(&nodes, &volumes, pod, node));
        let mut state = watch.state();
        if let Some(index) = state.pods.id_of(&name).filter(|_| is_pinned) {
            let count = Count { may_stop: true, ..state.count(index) };
            watch.record_counts(&mut state, node, BTreeMap::from([(name, count)]));
        }
    }
    Ok(())
}

fn fits_elsewhere(nodes: &[Node], volumes: &Volumes, pod: &Pod, node: &str) -> bool {
    nodes.iter().any(|other| api::name(&other.metadata) != node && volumes.may_run(other, pod))
}

/// Reads all nodes, and the volumes and pods of some workloads: the pods on one node, and the Pending ones.
async fn read_placement(
    watch: &Watch,
    node: &str,
    workloads: &[String],
) -> Result<(Vec<Node>, Volumes, Placed)> {
    if workloads.is_empty() {
        return Ok(Default::default());
    }
    let kube = &watch.kube;
    let (nodes, pods) = futures::try_join!(api::nodes(kube), api::pods_of(kube, node, ListSource::Etcd))?;
    let mut pods = pods.to_vec();
    if workloads.iter().any(|name| watch.state().pods.workloads[name.as_str()].unschedulable > 0) {
        let pending = ListParams::default().fields("status.phase=Pending");
        pods.extend(api::list("list the Pending pods", &Api::<Pod>::all(kube.clone()), pending).await?);
    }

    let placed = |pod: Pod| Some((watch.workload_name(pod.metadata.uid.as_ref()?)?, pod));
    let pods: Placed =
        pods.into_iter().filter_map(placed).filter(|(name, _)| workloads.contains(name)).collect();
    let own: Vec<&Pod> = pods.iter().map(|(_, pod)| pod).collect();
    let volumes = Volumes::read_for(kube, &own).await?;
    Ok((nodes.to_vec(), volumes, pods))
}

/// Returns the workloads that have several ready pods, and all of them on one node. Its drain cannot finish unless another
/// node takes one. With a disruption budget, the API decides.
fn workloads_only_on(watch: &Watch, node: &str) -> Vec<String> {
    let state = watch.state();
    let now = watch.now();

    let mut names = Vec::new();
    for (index, own) in state.workloads_on(node, now) {
        let counts = counts(&state, index, now);
        if own.ready >= counts.available.max(2) && counts.keeps_last_pod() && !counts.has_budget {
            names.push(state.pods.name(index).to_string());
        }
    }
    if watch.settings.only_warns_at(node) { Vec::new() } else { names }
}

/// Returns whether a workload without a PVC selects a worker of the inventory other than `node`. That saves most reads.
fn selects_other_worker(watch: &Watch, workload: &str, node: &str) -> bool {
    let state = watch.state();
    let workload = &state.pods.workloads[workload];
    let selector = &workload.node_selector;
    !workload.has_claim
        && watch.session.inventory.nodes.values().any(|other| {
            let is_worker = other.name != node && !other.control_plane && !other.outside_cluster;
            is_worker && selector.iter().all(|(key, value)| other.labels.get(key) == Some(value))
        })
}

/// Returns the other nodes that kup drains and that may take a pod for which there is no node now. It starts when one of them is back.
pub(crate) async fn cordoned_for(kube: &kube::Client, drained: &str, pods: &[Pod]) -> Result<Vec<String>> {
    let pending: Vec<&Pod> = pods.iter().filter(|pod| health::pod::unschedulable(pod).is_some()).collect();
    if pending.is_empty() {
        return Ok(Vec::new());
    }

    let volumes = Volumes::read_for(kube, &pending).await?;
    let cordoned = ListParams::default().fields("spec.unschedulable=true");
    let nodes = api::list("list the cordoned nodes", &Api::<Node>::all(kube.clone()), cordoned).await?;
    let may_take = |node: &&Node| {
        let is_ours = api::annotation(&node.metadata, CORDONED).is_some();
        is_ours && pending.iter().any(|pod| volumes.may_run(node, pod))
    };
    let names = nodes.iter().filter(may_take).filter_map(|node| node.metadata.name.clone());
    Ok(names.filter(|name| name != drained).collect())
}

/// Removes all taints except that of the control plane. The others can be gone in a moment, for example after a reboot.
fn keep_lasting_taints(node: &mut Node, is_control_plane: bool) {
    if let Some(taints) = node.spec.as_mut().and_then(|spec| spec.taints.as_mut()) {
        taints.retain(|taint| is_control_plane && taint.key == "node-role.kubernetes.io/control-plane");
    }
}

/// Returns whether there are some nodes, and the run has left out all of them.
pub(crate) fn are_excluded(cx: &Context, nodes: &[String]) -> bool {
    !nodes.is_empty() && nodes.iter().all(|node| cx.inventory.excluded.contains(node))
}

/// Returns the failure of a drain whose pods need one of the nodes that are `left_out`. It has no finding to accept: the
/// workload is healthy as soon as its node is in service, so the next attempt would count all of its pods again.
pub(crate) fn no_room(node: &str, workload: &str, excluded: &[String]) -> Failure {
    let (pods, nodes) = (title(workload), first_of(excluded, MOST_NAMED));
    let message = format!(
        "the pods of {pods} fit on no node except {node}, because the run has cordoned and excluded {nodes}"
    );
    let first = &excluded[0];
    let before =
        format!("add a node, or fix {first} and run `kubectl uncordon {first}`; then resume the run. With ");
    let after =
        format!(", the run no longer waits for any workload, and this one is down until {node} is back");
    let hint = Advice::new(&before, Remedy::set("health", "warn"), &after);
    let failure = Failure::last(message).with_hint(hint).blaming(RootCause::cluster().blocking(node));
    Failure { pauses: true, ..failure }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_control_plane_node_takes_only_the_pods_that_tolerate_its_taint() {
        let taint = json!([{ "key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule" }]);
        for (taints, tolerations, expected) in [
            (json!([]), json!([]), false),
            (taint.clone(), json!([]), true),
            (taint.clone(), json!([{ "operator": "Exists" }]), false),
            (taint, json!([{ "key": "gpu", "operator": "Exists" }]), true),
        ] {
            let mut node = serde_json::from_value(json!({ "spec": { "taints": taints } })).unwrap();
            keep_lasting_taints(&mut node, true);
            let pod =
                serde_json::from_value(json!({ "containers": [], "tolerations": tolerations })).unwrap();
            assert_eq!(!crate::scheduling::may_run(&node, &pod, &[]), expected, "{taints} {tolerations}");
        }
    }
}
