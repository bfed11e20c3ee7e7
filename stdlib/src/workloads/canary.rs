//! Chooses the pods that a soak may move back to a canary node, and waits for their replacements.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::problem::Failure;
use engine::soak::ChosenPod;
use runtime::workloads::OnWait;

use super::controller::{self, Controller, ControllerLookup, parts};
use super::health::crashes::refuse_crashes;
use super::health::evidence::watched_evidence;
use super::wait::obstacle::first_shortage;
use super::wait::{WorkloadReadiness, stale_cache, wait_until_ready};
use super::watch::reads::ReadMoment;
use super::watch::{PodState, WorkloadWatch};
use crate::verb::Result;

/// The volume types whose data does not outlive a pod.
const STATELESS_VOLUMES: [&str; 6] = ["configMap", "secret", "projected", "downwardAPI", "emptyDir", "image"];

/// Further volume types that tie no data to a replica: the drain has already moved it away from them once.
const UNCLAIMED_VOLUMES: [&str; 2] = ["hostPath", "csi"];

/// How long kup waits for a current list of the pods, and how often it looks.
const LIST_TIMEOUT: Duration = Duration::from_secs(3 * 60);
const LIST_POLL: Duration = Duration::from_millis(250);

/// Waits until kup sees the pods as they are now.
pub(crate) async fn await_pods(watch: &WorkloadWatch) -> Result<()> {
    // If the plan has expected no drain, only a wait starts the watch.
    watch.begin_wait("");
    let began = watch.now();
    loop {
        let Some(why) = watch.state().status.problem(began) else { return Ok(()) };
        if watch.now() >= began + LIST_TIMEOUT {
            return Err(Failure::last("cannot list the cluster's pods").waiting_for(&why));
        }
        watch.sleep(LIST_POLL).await;
    }
}

/// Returns the name and the node of the pod of each workload that became Ready last, or is not Ready yet.
pub(crate) fn newest_pods(
    watch: &WorkloadWatch,
    workloads: &BTreeSet<String>,
) -> BTreeMap<String, (String, String)> {
    let state = watch.state();
    let mut all = Vec::new();
    for node in watch.session.inventory.nodes.keys() {
        let own = state.pods.on(node).filter(|pod| workloads.contains(state.pods.name(pod.workload)));
        all.extend(own.map(|pod| (pod, node)));
    }
    all.sort_by_key(|(pod, _)| pod.ready_since.unwrap_or(Duration::MAX));

    let mut newest = BTreeMap::new();
    for (pod, node) in all {
        newest.insert(state.pods.name(pod.workload).to_string(), (pod.name.to_string(), node.clone()));
    }
    newest
}

/// Returns whether a workload has a pod on one of some nodes.
pub(crate) fn runs_on(watch: &WorkloadWatch, workload: &str, nodes: &[String]) -> bool {
    let state = watch.state();
    nodes.iter().any(|node| state.pods.on(node).any(|pod| state.pods.name(pod.workload) == workload))
}

/// Returns why kup must not evict a pod of a workload only to test a node.
pub(crate) async fn why_immovable(watch: &WorkloadWatch, name: &str) -> Result<Option<&'static str>> {
    if parts(name).1 != "Deployment" {
        return Ok(Some("not a Deployment"));
    }
    let ControllerLookup::Object(object) = controller::find(&watch.kube, "apps/v1", name).await? else {
        return Ok(Some("kup cannot read it"));
    };

    let controller = Controller::new(&object);
    let wanted = controller.wanted.unwrap_or(1);
    if wanted < 2 {
        return Ok(Some("single replica"));
    }
    for volume in object["spec"]["template"]["spec"]["volumes"].as_array().into_iter().flatten() {
        if STATELESS_VOLUMES.iter().chain(&UNCLAIMED_VOLUMES).all(|kind| volume[*kind].is_null()) {
            return Ok(Some("persistent storage"));
        }
    }

    // Further pods mean a rollout, and reserved ones the drain of another lane.
    let state = watch.state();
    let is_complete = state.pods.id_of(name).is_some_and(|index| {
        let workload = &state.pods.workloads[index];
        workload.living == wanted && workload.steady(watch.now()) == wanted && workload.reserved == 0
    });
    Ok(if is_complete && !controller.is_behind { None } else { Some("degraded or rolling out") })
}

/// Returns whether an evicted pod has a replacement with a node.
pub(crate) fn has_scheduled_replacement(watch: &WorkloadWatch, pod: &ChosenPod) -> bool {
    if matches!(watch.pod_state(&pod.uid), PodState::Living) {
        return false;
    }
    let state = watch.state();
    state.pods.id_of(&pod.workload).is_some_and(|index| {
        let workload = &state.pods.workloads[index];
        workload.without_node == 0 && workload.living >= state.need(index)
    })
}

/// Waits until the workloads of some evicted pods have recovered, with the settings of a canary.
pub(crate) async fn await_replacements(
    watch: &WorkloadWatch,
    node: &str,
    pods: &[ChosenPod],
    waiting: OnWait<'_>,
) -> Result<()> {
    if watch.settings.only_warns_at(node) {
        return Ok(());
    }
    await_pods(watch).await?;
    wait_until_ready(watch, node, waiting, || check_replacements(watch, node, pods)).await
}

async fn check_replacements(
    watch: &WorkloadWatch,
    node: &str,
    pods: &[ChosenPod],
) -> Result<WorkloadReadiness> {
    if let Some(unknown) = stale_cache(watch, node) {
        return Ok(unknown);
    }
    refuse_crashes(watch).await?;

    let mut workloads = Vec::from_iter(pods.iter().filter_map(|pod| watch.state().pods.id_of(&pod.workload)));
    watch.read_controllers(&workloads, ReadMoment::Check).await?;

    let now = watch.now();
    let mut state = watch.state();
    watch.count_accepted(&mut state, node);
    workloads.retain(|index| watched_evidence(&state, *index, now).is_degraded());
    Ok(first_shortage(&mut state, workloads, now)
        .map_or(WorkloadReadiness::Ready, WorkloadReadiness::Blocked))
}
