//! Explains why a disruption budget blocks an eviction: the node of one of its pods has failed, a pod is not Ready or finds no node, or
//! the budget never allows an eviction.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::problem::{Reason, RootCause};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Api, ListParams};
use kube::core::Selector;
use runtime::action::Context;
use runtime::failed_read::OrLog;

use crate::args::{DrainArgs, VerbArgs};
use crate::health::lost_node::NodeAbsence;
use crate::pod_owner::Workload;
use crate::scheduling::pdb_operators;
use crate::scheduling::pdbs::{allow_second_pod, commands, for_the_run, only_bypass, or_bypass, spare_one};
use crate::verb::{HealthProblem, first_of, rest_in_parens};
use crate::workloads::lacks_surge;
use crate::workloads::placement::cordoned_for;
use crate::workloads::rules::{Pdb, PdbVerdict};
use crate::workloads::wait::startup_allowance;
use crate::{api, health};

/// The maximum number of nodes to look up, because this is repeated every few seconds, and to name.
const NODES: usize = 5;

/// Returns the causes, the most direct one first, and the cordoned nodes that the budget waits for. Returns `None` after an error,
/// because the drain works without them. `drained` is the node of the drain that waits.
pub(super) async fn causes(
    cx: &Context,
    kube: &kube::Client,
    drained: &str,
    namespace: &str,
    name: &str,
) -> Option<(Reason, Vec<String>)> {
    let budgets = Api::<PodDisruptionBudget>::namespaced(kube.clone(), namespace);
    let budgets = api::list("list PDBs", &budgets, ListParams::default()).await.or_log()?;
    let budget = budgets.iter().find(|budget| api::name(&budget.metadata) == name)?;
    let selector = Selector::try_from(budget.spec.as_ref()?.selector.clone()?).ok()?;
    let pods = Api::<Pod>::namespaced(kube.clone(), namespace);
    let params = ListParams::default().labels_from(&selector);
    let pods = api::list("list the pods of a PDB", &pods, params).await.or_log()?;
    let nodes = cordoned_for(kube, drained, &pods).await.or_log()?;
    // If only a person can help, the drain names its own node. A run that stops does not wait for it.
    let only_own = || vec![drained.to_string()];
    if let Some(causes) = on_failed_node(cx, kube, &pods).await {
        return Some((causes, if nodes.is_empty() { only_own() } else { nodes }));
    }
    let causes =
        on_sick_pod(cx, budget, &pods, &nodes).await.or_else(|| on_unfinished_eviction(budget, &pods));
    let mut causes = match causes {
        Some(causes) => causes,
        None => on_numbers(cx, kube, budget, &pods).await,
    };
    // Pods that others replace, or that their startup probes still allow to start, need no repair.
    let mut sick = pods.iter().filter(|pod| !api::is_finished(pod) && !api::is_ready(pod)).peekable();
    if (sick.peek().is_some() || causes.is_empty()) && sick.all(|pod| is_starting(cx, pod)) {
        causes.cause = Some(Box::new(RootCause::cluster().blocking(drained)));
    }
    // A pod that finds no other node needs the drained one.
    if let Some(cause) = causes.cause.as_mut().filter(|cause| cause.as_node().is_none())
        && pods.iter().any(|pod| health::pod::unschedulable(pod).is_some())
    {
        cause.blocks = drained.to_string();
    }
    let allows_none = budget.status.is_some() && at_best(budget).verdict() != PdbVerdict::Eventually;
    Some((causes, if allows_none { only_own() } else { nodes }))
}

fn is_starting(cx: &Context, pod: &Pod) -> bool {
    let created =
        pod.metadata.creation_timestamp.as_ref().map_or(0, |time| time.0.as_second().unsigned_abs());
    let is_young = cx.ports.clock.wall() < Duration::from_secs(created) + startup_allowance(pod);
    is_young && api::node_name(pod).is_some() && !health::pod::has_failed(pod)
}

/// Returns the pod that cannot be replaced because its node has failed, and what helps. Kubernetes deletes the pods of such a node
/// after five minutes, but they end only when the node is back, and a StatefulSet waits for this. A ReplicaSet does not wait.
async fn on_failed_node(cx: &Context, kube: &kube::Client, pods: &[Pod]) -> HealthProblem {
    let is_replaced =
        |pod: &Pod| pod.metadata.deletion_timestamp.is_some() && api::is_owned_by(pod, "ReplicaSet");
    let sick = pods.iter().filter(|pod| !api::is_finished(pod) && !api::is_ready(pod) && !is_replaced(pod));
    let by_node: BTreeMap<&str, &Pod> = sick.filter_map(|pod| Some((api::node_name(pod)?, pod))).collect();
    for (node, pod) in by_node.into_iter().take(NODES) {
        let found = api::find_live_node(kube, node).await.or_log().flatten();
        let Some(found) = found.filter(|found| !found.is_ready()) else { continue };
        let Some(absence) = NodeAbsence::of(found.ready.as_ref(), cx.ports.clock.wall()) else {
            // The kubelet itself reports the cause, for example that the network plugin is not ready. So its machine is not off.
            let causes = [health::pod::not_ready_anywhere(pod), health::node::problem(&found)];
            return Some(causes.into_iter().flatten().collect());
        };
        let text = format!("pod {} is on {node}, which is NotReady", api::full_name(&pod.metadata));
        let reason = Reason::from(text).advising(absence.pod_advice(&cx.inventory, node).into());
        return Some(reason.blaming(RootCause::node(node).down()));
    }
    None
}

/// Returns the first pod that is not Ready, with its causes. `cordoned` are the nodes that may take a pod without a node.
async fn on_sick_pod(
    cx: &Context,
    budget: &PodDisruptionBudget,
    pods: &[Pod],
    cordoned: &[String],
) -> HealthProblem {
    let unfinished = pods.iter().filter(|pod| !api::is_finished(pod));
    let sick: Vec<_> =
        unfinished.filter_map(|pod| Some((pod, health::pod::not_ready_anywhere(pod)?))).collect();
    let stuck: Vec<_> = sick.iter().filter(|(pod, _)| health::unready_pod::is_stuck(cx, pod)).collect();
    let (pod, first) = stuck.first().copied().or(sick.first())?;

    // The number of further pods belongs between the pod's text and its causes.
    let more = rest_in_parens(sick.len());
    let first = first.map(|index, part| if index == 0 { format!("{part}{more}") } else { part.to_string() });
    let mut reason = first.because(health::unready_pod::judge(cx, pod).await);
    if let Some(mut node) = health::unready_pod::accepted_regression(cx, pod).await {
        node.waiting_helps &= !reason.is_lasting();
        reason.cause = Some(Box::new(node));
    }

    // The other pods can be enough for the budget.
    let spare =
        budget.status.as_ref().and_then(|status| Some(status.expected_pods? - status.desired_healthy?));
    if usize::try_from(spare.unwrap_or_default()).is_ok_and(|spare| stuck.len() < spare) {
        reason.cause.iter_mut().for_each(|cause| cause.waiting_helps = true);
    }

    // A node that is left out does not come back in this run.
    let cordoned =
        Vec::from_iter(cordoned.iter().filter(|node| !cx.inventory.excluded.contains(node)).cloned());
    if cordoned.is_empty() || health::pod::unschedulable(pod).is_none() {
        return Some(reason);
    }
    Some(reason.because(format!("kup has cordoned {}, where this pod could run", first_of(&cordoned, NODES))))
}

/// Returns a pod that a budget counts as evicted although it is not ending. The API notes an eviction in the budget before it deletes
/// the pod, and a client that is killed in between leaves this note: `DeletionTimeout` in pkg/controller/disruption/disruption.go.
fn on_unfinished_eviction(budget: &PodDisruptionBudget, pods: &[Pod]) -> HealthProblem {
    let noted = budget.status.as_ref()?.disrupted_pods.as_ref()?;
    let mut living = pods.iter().filter(|pod| pod.metadata.deletion_timestamp.is_none());
    let pod = living.find(|pod| noted.contains_key(api::name(&pod.metadata)))?;

    let name = api::full_name(&pod.metadata);
    Some(
        format!("an eviction of pod {name} did not finish, and the PDB counts it as disrupted for up to 2m")
            .into(),
    )
}

/// Returns the numbers of a PDB whose pods are all Ready.
fn at_best(budget: &PodDisruptionBudget) -> Pdb {
    let status = budget.status.clone().unwrap_or_default();
    Pdb {
        remaining: status.expected_pods.unwrap_or_default() - 1,
        required: status.desired_healthy.unwrap_or_default(),
        is_lifted: pdb_operators::of(budget).is_some(),
    }
}

/// Returns why a budget allows no eviction although all its pods are Ready; empty if its numbers do not show this.
async fn on_numbers(cx: &Context, kube: &kube::Client, budget: &PodDisruptionBudget, pods: &[Pod]) -> Reason {
    let pdb = at_best(budget);
    let expected = pdb.remaining + 1;
    let reason = Reason::from(match usize::try_from(expected) {
        Ok(expected) if pods.len() < expected => {
            return format!("{} of its {expected} pods exist", pods.len()).into();
        }
        _ if expected < 1 || pdb.verdict() == PdbVerdict::Eventually => return Reason::default(),
        Ok(1) => "it never allows its only pod to be evicted".to_string(),
        _ => format!("it allows none of its {expected} pods to be evicted"),
    });
    if let Some(operator) = pdb_operators::of(budget) {
        return reason.because(format!("{} {}", operator.name, operator.does));
    }

    // A second pod is the smaller change, unless it needs the volume of the first one.
    if let [pod] = pods
        && DrainArgs::of(cx).or_log().is_some_and(|drain| !drain.surge)
        && pod
            .spec
            .iter()
            .flat_map(|spec| spec.volumes.iter().flatten())
            .all(|volume| volume.persistent_volume_claim.is_none())
        && let workload = Workload::of(&pod.metadata)
        && workload.kind == "Deployment"
        && lacks_surge(kube, &workload.to_string()).await
    {
        let remedy = allow_second_pod(workload.namespace, workload.stable_name);
        return reason.advising(for_the_run(&commands(vec![remedy])));
    }

    let mut names = DrainArgs::of(cx).or_log().and_then(|drain| drain.bypass_pdbs);
    names.iter_mut().for_each(|names| names.push(api::full_name(&budget.metadata)));
    match (pdb_operators::owner_of(budget), names) {
        (Some(owner), Some(names)) => reason.advising(only_bypass(&names, &owner, "")),
        (Some(_), None) => reason,
        (None, Some(names)) => {
            reason.advising(for_the_run(&or_bypass(&spare_one(budget, expected, true), &names)))
        }
        (None, None) => reason.advising(spare_one(budget, expected, true)),
    }
}
