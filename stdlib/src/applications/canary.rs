//! What the soak asks of the watch when it moves pods back to a canary.

use std::collections::{BTreeMap, BTreeSet};

use engine::soak::ChosenPod;
use runtime::applications::OnWait;

use super::controller::{self, Controller, Found, STATELESS_VOLUMES, parts};
use super::waiting::Look;
use super::workloads::Moment;
use super::{PodState, Watch};
use crate::verb::*;

/// Further volume types that tie no data to a replica: the drain has already moved it away from them once.
const UNCLAIMED_VOLUMES: [&str; 2] = ["hostPath", "csi"];

/// How long kup waits for a current list of the pods, and how often it looks.
const LIST_TIMEOUT: Duration = Duration::from_secs(3 * 60);
const LIST_POLL: Duration = Duration::from_millis(250);

impl Watch {
    /// Waits until kup sees the pods as they are now.
    pub(crate) async fn await_pods(&self) -> Result<()> {
        // If the plan has expected no drain, only a wait starts the watch.
        self.begin_wait("");
        let began = self.now();
        loop {
            let Some(why) = self.state().sight.problem(began) else { return Ok(()) };
            if self.now() >= began + LIST_TIMEOUT {
                return Err(Failure::last("cannot list the cluster's pods").waiting_for(&why));
            }
            self.session.ports.clock.sleep(LIST_POLL).await;
        }
    }

    /// Returns the name and the node of the pod of each workload that became Ready last, or is not Ready yet.
    pub(crate) fn newest_pods(&self, workloads: &BTreeSet<String>) -> BTreeMap<String, (String, String)> {
        let state = self.state();
        let mut all = Vec::new();
        for node in self.session.inventory.nodes.keys() {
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
    pub(crate) fn runs_on(&self, workload: &str, nodes: &[String]) -> bool {
        let state = self.state();
        nodes.iter().any(|node| state.pods.on(node).any(|pod| state.pods.name(pod.workload) == workload))
    }

    /// Returns why kup must not evict a pod of a workload only to test a node.
    pub(crate) async fn why_immovable(&self, name: &str) -> Result<Option<&'static str>> {
        if parts(name).1 != "Deployment" {
            return Ok(Some("not a Deployment"));
        }
        let Found::Object(object) = controller::find(&self.kube, "apps/v1", name).await? else {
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
        let state = self.state();
        let is_complete = state.pods.id_of(name).is_some_and(|index| {
            let workload = &state.pods.workloads[index];
            workload.living == wanted && workload.steady(self.now()) == wanted && workload.reserved == 0
        });
        Ok(if is_complete && !controller.is_behind { None } else { Some("degraded or rolling out") })
    }

    /// Returns whether an evicted pod has a replacement with a node.
    pub(crate) fn has_scheduled_replacement(&self, pod: &ChosenPod) -> bool {
        if matches!(self.pod_state(&pod.uid), PodState::Living) {
            return false;
        }
        let state = self.state();
        state.pods.id_of(&pod.workload).is_some_and(|index| {
            let workload = &state.pods.workloads[index];
            workload.without_node == 0 && workload.living >= state.need(index)
        })
    }

    /// Waits until the workloads of some evicted pods have recovered, with the settings of a canary.
    pub(crate) async fn await_replacements(
        &self,
        node: &str,
        pods: &[ChosenPod],
        waiting: OnWait<'_>,
    ) -> Result<()> {
        if self.settings.only_warns_at(node) {
            return Ok(());
        }
        self.await_pods().await?;
        self.wait(node, waiting, || self.look_at_replacements(node, pods)).await
    }

    async fn look_at_replacements(&self, node: &str, pods: &[ChosenPod]) -> Result<Look> {
        if let Some(look) = self.look_without_pods(node) {
            return Ok(look);
        }
        self.refuse_crashes().await?;

        let mut workloads =
            Vec::from_iter(pods.iter().filter_map(|pod| self.state().pods.id_of(&pod.workload)));
        self.read_controllers(&workloads, Moment::Look).await?;

        let now = self.now();
        let mut state = self.state();
        self.count_accepted(&mut state, node);
        workloads.retain(|index| state.watched_evidence(*index, now).is_degraded());
        Ok(state.first_shortage(workloads, now).map_or(Look::Ready, Look::Blocked))
    }
}
