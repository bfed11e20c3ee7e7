//! The checks before a node is cordoned: its workloads can spare its pods, their replacements would be admitted and find their
//! images, and operators and load balancers can do without it. Then kup records the node's pods in the journal.

pub(crate) mod admission_dry_runs;
mod images;
pub(crate) mod node_labels;
pub(crate) mod preemption;
pub(crate) mod pull;
mod pull_credentials;
pub(super) mod reservation;

use std::sync::Arc;
use std::time::Duration;

use engine::plan::StepId;
use engine::problem::{Failure, Reason, RootCause};
use engine::workloads::{NewWorkloadNotes, NodeNote, TrafficState};
use runtime::action::Context;
use runtime::workloads::OnWait;

use self::admission_dry_runs::{ADMISSION_TEST, AdmissionTests, IMAGE_PULL, blocks, is_on};
use self::images::ImageTests;
use self::node_labels::NodeLabels;
use self::preemption::{PreemptionCheck, PreemptionForecast};
use self::reservation::{blocking_workload, note_pods};
use super::gates::{OperatorGates, objects_to_note, obstacle_of_objects};
use super::health::crashes::{held_on, refuse_crashes_beside};
use super::load_balancers::LoadBalancers;
use super::placement::release_pinned_pods;
use super::room;
use super::wait::obstacle::WaitObstacle;
use super::wait::{WorkloadReadiness, stale_cache};
use super::watch::WorkloadWatch;
use super::watch::pod_cache::WorkloadId;
use super::watch::reads::ReadMoment;
use super::watch::state::WatchState;
use crate::api;
use crate::args::DrainArgs;
use crate::verb::Result;

/// The checks before a cordon.
pub(crate) struct PreCordon {
    watch: Arc<WorkloadWatch>,
    gates: Arc<OperatorGates>,
    balancers: Arc<LoadBalancers>,
    pub(crate) admission: AdmissionTests,
    images: ImageTests,
    labels: NodeLabels,
    preemptions: PreemptionCheck,
}

impl PreCordon {
    pub(crate) fn new(
        watch: Arc<WorkloadWatch>,
        gates: Arc<OperatorGates>,
        balancers: Arc<LoadBalancers>,
        foresee: PreemptionForecast,
    ) -> PreCordon {
        let preemptions = PreemptionCheck::new(foresee);
        let admission = AdmissionTests::new(watch.clone());
        let images = ImageTests::new(watch.clone());
        PreCordon {
            labels: NodeLabels::new(watch.clone()),
            watch,
            gates,
            balancers,
            admission,
            images,
            preemptions,
        }
    }

    /// Notes a node and reserves its pods, if its workloads can spare them now. `step` drains it.
    pub(crate) async fn check(
        &self,
        cx: &Context,
        node: &str,
        step: StepId,
        waiting: OnWait<'_>,
    ) -> Result<WorkloadReadiness> {
        if let Some(unknown) = stale_cache(&self.watch, node) {
            return Ok(unknown);
        }

        if let Some(why) = self.watch.state().node_status.problem(Duration::ZERO) {
            return Ok(WorkloadReadiness::Unknown(why));
        }

        refuse_crashes_beside(&self.watch, node).await?;
        self.watch.note_options(&DrainArgs::of_planned(self.watch.plan.step(step)));

        // A first check needs no lock, so a node that must wait does not hold up other lanes.
        let workloads: Vec<WorkloadId> =
            self.watch.state().workloads_on(node, self.watch.now()).map(|(index, _)| index).collect();
        self.watch.read_budgets().await?;
        self.watch.read_controllers(&workloads, ReadMoment::Check).await?;
        self.watch.complete_model(node).await?;
        if self.watch.read_wait(node, |wait| wait.shown.is_none()) {
            release_pinned_pods(&self.watch, node);
        }
        if let Some(obstacle) = self.obstacle_of_workloads(&mut self.watch.state(), node) {
            return Ok(WorkloadReadiness::Blocked(obstacle));
        }
        if let Some(obstacle) = Box::pin(self.obstacle_to_restart(cx, node, step, waiting)).await? {
            return Ok(WorkloadReadiness::Blocked(obstacle));
        }

        let Some(live) = api::find_live_node(&self.watch.kube, node).await? else {
            return Ok(WorkloadReadiness::Ready);
        };
        let _lock = self.watch.decisions.lock().await;
        let (labels, traffic) = self.labels.for_drain(&live, step, &self.balancers).await?;
        if matches!(traffic, Some(TrafficState::NeededBy(_)))
            && let Some(obstacle) = Box::pin(self.balancers.obstacle_to_reboot(cx, node, step)).await?
        {
            return Ok(WorkloadReadiness::Blocked(obstacle));
        }
        let objects = self.gates.objects_of(node).await?;

        // Other lanes may have reserved pods in the meantime.
        let mut state = self.watch.state();
        if !self.watch.settings.only_warns_at(node)
            && let Some(obstacle) = obstacle_of_objects(&state, node, &objects, self.watch.now())
        {
            return Ok(WorkloadReadiness::Blocked(obstacle));
        }
        if let Some(obstacle) = self.obstacle_of_workloads(&mut state, node) {
            return Ok(WorkloadReadiness::Blocked(obstacle));
        }

        // A drain that is repeated adds to its earlier note.
        let known = state.notes.nodes.get(node).cloned();
        let mut note = known.clone().unwrap_or_else(|| NodeNote {
            conditions: live.problems.iter().cloned().collect(),
            taints: live.taints.iter().map(|taint| taint.key.clone()).collect(),
            ..NodeNote::default()
        });
        note.is_back = false;
        note.marks.remove(api::NO_TRAFFIC);
        note.marks.extend(labels.into_iter().map(str::to_string));
        note.objects.extend(objects.iter().map(|object| object.name.clone()));

        // Write to the journal only if something is new.
        let counts = note_pods(&state, node, &mut note, self.watch.now());
        let objects = objects_to_note(&state, &objects);
        let has_new_traffic = traffic.is_some() && traffic.as_ref() != state.notes.traffic.get(node);
        if known.as_ref() != Some(&note) || has_new_traffic || !counts.is_empty() || !objects.is_empty() {
            let node = node.to_string();
            let noted = NewWorkloadNotes {
                node,
                before: Some(note),
                counts,
                objects,
                traffic,
                ..NewWorkloadNotes::default()
            };
            self.watch.record(&mut state, noted);
        }
        state.waits.remove(node);
        Ok(WorkloadReadiness::Ready)
    }

    /// Returns the first workload for which the drain of a node must wait, and notes its size.
    fn obstacle_of_workloads(&self, state: &mut WatchState, node: &str) -> Option<WaitObstacle> {
        self.watch.count_accepted(state, node);
        let obstacle = room::check(&self.watch, state, node, None)
            .map(|no_room| no_room.obstacle)
            .or_else(|| blocking_workload(state, node, self.watch.now()))
            .or_else(|| held_on(state, node, None, self.watch.now()))?;
        if self.watch.settings.only_warns_at(node) {
            return None;
        }

        if let Some(index) = obstacle.workload {
            let count = state.count(index);
            self.watch.count_once(state, node, &obstacle.place, count);
        }
        Some(obstacle)
    }

    /// Returns why the pods of a node could not be replaced now. Fails if waiting cannot help. `step` drains the node.
    async fn obstacle_to_restart(
        &self,
        cx: &Context,
        node: &str,
        step: StepId,
        waiting: OnWait<'_>,
    ) -> Result<Option<WaitObstacle>> {
        // A rollback may be the repair, and it takes no `--accept`. Only an undo drains for another kind of step.
        if self.watch.goes_back() || cx.repairs_node || !self.watch.drains.contains_key(&step) {
            return Ok(None);
        }

        let drain = self.watch.plan.step(step);
        if let Some(obstacle) = self.preemptions.obstacle(&self.watch, node, drain).await? {
            return Ok(Some(obstacle));
        }
        if is_on(&self.watch.plan, drain, ADMISSION_TEST)
            && let Some(obstacle) = self.admission.refused_workloads(cx, node).await
        {
            return Ok(Some(obstacle));
        }
        if !is_on(&self.watch.plan, drain, IMAGE_PULL) {
            return Ok(None);
        }

        let mut missing = self.images.missing_images(cx, node, waiting).await?;
        missing.retain(|finding| blocks(&self.watch, cx, node, finding));
        let Some(first) = missing.first() else {
            self.images.note_images_tested(node);
            return Ok(None);
        };
        // The scheduler repeats a wait for workloads while other nodes make progress, and each attempt would pull.
        waiting(Reason::default());
        let cause = RootCause::workload(first.places.concat()).blocking(node).lasting().everywhere();
        Err(Failure { pauses: true, ..Failure::of(missing).blaming(cause) })
    }
}
