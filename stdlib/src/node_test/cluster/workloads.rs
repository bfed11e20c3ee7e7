//! Compares the Deployments, StatefulSets and DaemonSets. A rollout, a scale-down or a deletion is not a regression.

use std::collections::{BTreeMap, BTreeSet};

use engine::inventory::Node;
use engine::problem::Reason;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use kube::core::Selector;
use runtime::action::Context;
use runtime::failed_read::if_available;

use super::all_nodes::is_manifest_or_chart;
use super::round::ComparisonRound;
use super::{Regression, WORKLOAD, test_pod};
use crate::api;
use crate::finding::NOT_RECOVERED;
use crate::health::pod::not_ready_anywhere;
use crate::health::unready_pod::find_unready;
use crate::node_test::{NodeTester, facts};
use crate::pod_owner::namespace_of;
use crate::verb::{Result, count};
use crate::workloads::health::WorkloadEvidence;
use crate::workloads::health::controller_status::{
    ControllerStatus, ControllerStatuses, RecordedWorkload, list_all,
};
use crate::workloads::{WorkloadWatch, title};

/// How many regressed workloads get their cause, which costs a few requests each.
const MOST_EXPLAINED: usize = 3;

/// Returns `None` without the permissions.
pub(super) async fn list(kube: &kube::Client) -> Result<Option<ControllerStatuses>> {
    let is_optional = true;
    list_all(kube, is_optional).await
}

pub(super) fn facts_of(all: &ControllerStatuses) -> BTreeMap<String, String> {
    all.iter().map(|(name, workload)| (name.clone(), workload.fact())).collect()
}

/// Adds a regression for each workload that has lost Ready pods without a known reason.
pub(super) async fn compare(
    cx: &Context,
    before: &BTreeMap<String, String>,
    now: &ControllerStatuses,
    round: &mut ComparisonRound,
) -> Result<()> {
    find_emptied(cx, before, now, round);
    let degraded = find_degraded(cx, before, now, round);
    if degraded.is_empty() {
        return Ok(());
    }

    let absent = AbsentNodes::read(cx).await?;
    for DegradedWorkload { name, workload, mut evidence } in degraded {
        let ready = evidence.now.ready;
        let needed = evidence.had();
        evidence.on_absent_nodes = absent.pods_of(cx, name, workload).await?;
        if !evidence.is_degraded() {
            excuse(round, name, ready);
            continue;
        }

        let wanted = workload.count.wanted;
        let mut reason =
            Reason::from(format!("{}: {ready} of {wanted} pods are ready (was {needed})", title(name)));
        if let Some(refusal) = &workload.refusal {
            reason = reason.because(format!("FailedCreate: {refusal}"));
        } else if round.regressions.len() < MOST_EXPLAINED {
            let pod = find_unready(cx, namespace_of(name), &workload.selector, not_ready_anywhere).await;
            reason = reason.because(pod.unwrap_or_default());
        }

        let hint =
            format!("check the pods' logs and events: `kubectl -n {} get pods -o wide`", namespace_of(name));
        let finding = NOT_RECOVERED.at(name, reason.parts().join(": ")).with_hint(hint);
        round.regressions.push(Regression { fact: (WORKLOAD, name.to_string()), finding });
        round.missing_pods += needed - ready;
    }
    Ok(())
}

/// Finds the DaemonSets that the run's own manifest or chart has left without a node. Their rollout counts as complete.
fn find_emptied(
    cx: &Context,
    before: &BTreeMap<String, String>,
    now: &ControllerStatuses,
    round: &mut ComparisonRound,
) {
    let Some(tester) = NodeTester::of(cx) else { return };
    let addons = tester.notes().cluster.addons.clone();
    let follows_manifest =
        !addons.is_empty() && addons.iter().all(|id| is_manifest_or_chart(&tester.plan, *id));

    for (name, fact) in before {
        let Some(workload) = now.get(name).filter(|found| found.is_daemon_set && found.count.wanted == 0)
        else {
            continue;
        };
        // With the same template, its nodes have left.
        let before = RecordedWorkload::read(fact);
        if before.count.ready == 0 || workload.is_ignored || workload.generation == before.generation {
            continue;
        }
        if !follows_manifest {
            facts::set(&mut round.updated, WORKLOAD, name, workload.fact());
            continue;
        }

        let text =
            format!("{} matches no nodes, but had {} before", title(name), count(before.count.ready, "pod"));
        let finding =
            NOT_RECOVERED.at(name, text).with_hint("check its nodeSelector, affinity and tolerations");
        round.regressions.push(Regression { fact: (WORKLOAD, name.clone()), finding });
    }
}

/// A workload with fewer Ready pods than it needs.
struct DegradedWorkload<'w> {
    name: &'w str,
    workload: &'w ControllerStatus,
    evidence: WorkloadEvidence,
}

/// Compares the numbers, and notes the rollouts.
fn find_degraded<'w>(
    cx: &Context,
    before: &'w BTreeMap<String, String>,
    now: &'w ControllerStatuses,
    round: &mut ComparisonRound,
) -> Vec<DegradedWorkload<'w>> {
    let watch = WorkloadWatch::of(cx);
    let own_node = cx.node.as_ref().map(|node| node.name.as_str());
    let mut degraded = Vec::new();
    for (name, fact) in before {
        let before = RecordedWorkload::read(fact);
        let Some(workload) = now.get(name).filter(|workload| workload.count.wanted > 0) else {
            if before.count.ready > 0 {
                excuse(round, name, 0);
            }
            continue;
        };

        let mut evidence = workload.evidence(cx, watch, name, before.count);
        evidence.has_new_template = workload.has_new_template(&before);
        if evidence.has_new_template {
            round.rolled_out.insert(name.clone());
            excuse(round, name, workload.count.ready);
            if workload.is_complete {
                facts::set(&mut round.updated, WORKLOAD, name, workload.fact());
            } else if workload.is_daemon_set {
                round.rolling_daemon_sets.insert(name.clone(), !workload.is_on_delete);
            }
        }

        // A workload that an earlier run broke was also crashing before this one.
        if before.template.is_empty() {
            evidence.unrelated = None;
        }
        if let Some(watch) = watch {
            evidence.now.ready = evidence.now.ready.saturating_sub(watch.unsettled_pods(name));
            if watch.is_awaited_elsewhere(name, own_node) {
                evidence.awaited_elsewhere = evidence.had();
            }
        }

        if evidence.is_degraded() {
            degraded.push(DegradedWorkload { name, workload, evidence });
        } else if evidence.now.ready < evidence.had() {
            excuse(round, name, evidence.now.ready);
        }
    }
    degraded
}

/// Notes that a workload may be down, which also excuses the APIs that it serves.
fn excuse(round: &mut ComparisonRound, workload: &str, ready: u32) {
    if ready == 0 {
        round.excused_namespaces.insert(namespace_of(workload).to_string());
    }
}

/// The nodes that cannot take their pods. The laws and the waits for nodes decide whether the run continues without them.
struct AbsentNodes {
    /// Those that are NotReady or excluded.
    down: BTreeSet<String>,
    /// Whether a node is cordoned or has left the cluster.
    has_less_room: bool,
}

impl AbsentNodes {
    async fn read(cx: &Context) -> Result<AbsentNodes> {
        let nodes = api::live_nodes(&api::client(&cx.ports)?).await?;
        let mut absent =
            AbsentNodes { down: cx.inventory.excluded.iter().cloned().collect(), has_less_room: false };
        for node in nodes.iter() {
            absent.has_less_room |= node.is_unschedulable;
            if !node.is_ready() {
                absent.down.insert(node.name.clone());
            }
        }

        let present = BTreeSet::from_iter(nodes.iter().map(|node| node.name.as_str()));
        let has_left = |node: &Node| !node.outside_cluster && !present.contains(node.name.as_str());
        absent.has_less_room |= cx.inventory.nodes.values().any(has_left);
        Ok(absent)
    }

    /// Returns how many pods of a workload are on these nodes or find no other.
    async fn pods_of(&self, cx: &Context, name: &str, workload: &ControllerStatus) -> Result<u32> {
        if workload.is_daemon_set || (self.down.is_empty() && !self.has_less_room) {
            return Ok(self.down.len() as u32);
        }

        let Ok(selector) = Selector::try_from(workload.selector.clone()) else { return Ok(0) };
        let pods = Api::<Pod>::namespaced(api::client(&cx.ports)?, namespace_of(name));
        let pods = api::list("list the pods", &pods, ListParams::default().labels_from(&selector)).await;
        let pods: Vec<Pod> = if_available(pods)?.unwrap_or_default();

        let is_stranded = |pod: &&Pod| match api::node_name(pod) {
            Some(node) => self.down.contains(node) && !api::is_ready(pod),
            None => test_pod::is_unschedulable(pod),
        };
        Ok(pods.iter().filter(is_stranded).count() as u32)
    }
}
