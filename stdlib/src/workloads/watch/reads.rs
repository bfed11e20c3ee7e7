//! Reads what the pod cache lacks: the controllers of workloads, their PDBs, and single nodes and pods.

use std::time::Duration;

use engine::problem::FailureClass;
use futures::{StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Api, ListParams};
use runtime::failed_read::{OrLog, if_available};

use super::WorkloadWatch;
use super::pod_cache::WorkloadId;
use super::state::WatchState;
use crate::api::{self, LiveNode};
use crate::scheduling::pdb_index::BudgetIndex;
use crate::scheduling::pdbs::spare;
use crate::scheduling::volumes::Volumes;
use crate::scheduling::{pdb_operators, selects};
use crate::verb::Result;
use crate::workloads::controller::{self, Controller, ControllerLookup, parts};

/// How many controllers are read at the same time.
const AT_ONCE: usize = 8;

/// After this time, kup reads the controller of a workload again that has too few pods, or only one. It may have been scaled.
const FEWER_PODS: Duration = Duration::from_secs(10);

/// The same for a workload whose pods exist. A user may have exempted it.
const UNREADY_PODS: Duration = Duration::from_secs(60);

/// How long kup uses its list of the disruption budgets.
const BUDGETS_AGE: Duration = Duration::from_secs(5 * 60);

/// How long kup does without a volume that its list lacks.
const VOLUMES_AGE: Duration = Duration::from_secs(60);

/// The moment at which kup needs a controller. It decides how old the last answer may be.
#[derive(Clone, Copy)]
pub(crate) enum ReadMoment {
    /// kup compares the pods with their notes.
    Check,
    /// A drain is about to evict a pod.
    Eviction,
    /// A step waits for the workload.
    Wait,
}

impl WorkloadWatch {
    /// Reads the controllers of those of some workloads that kup has not read, or that may have changed.
    pub(crate) async fn read_controllers(&self, workloads: &[WorkloadId], moment: ReadMoment) -> Result<()> {
        if self.due_controllers(workloads, moment).is_empty() {
            return Ok(());
        }

        // Another lane may read them while this one waits for the lock.
        let _lock = self.reads.lock().await;
        let due = self.due_controllers(workloads, moment);
        let reads = due.into_iter().map(|(index, version, name)| async move {
            controller::find(&self.kube, &version, &name).await.map(|found| (index, found))
        });
        let found: Vec<(WorkloadId, ControllerLookup)> =
            futures::stream::iter(reads).buffered(AT_ONCE).try_collect().await?;

        let mut state = self.state();
        for (index, found) in found {
            let controller = match found {
                ControllerLookup::Object(object) => Controller::new(&object),
                // Pods can outlive their controller.
                ControllerLookup::Missing => Controller { is_deleted: true, ..Controller::default() },
                ControllerLookup::Forbidden(right) => {
                    state.warn(format!("kup is not allowed to {right}, so it treats a scale-down of these workloads as missing pods"));
                    Controller::default()
                }
                ControllerLookup::UnknownKind => Controller::default(),
            };
            state.model.templates.insert(index, controller.requests.clone());
            let workload = &mut state.pods.workloads[index];
            workload.controller = Some((controller, self.now()));
            workload.has_grown = false;
        }
        Ok(())
    }

    /// Returns the workloads whose controller kup must read, each with its API version and its name.
    fn due_controllers(
        &self,
        workloads: &[WorkloadId],
        moment: ReadMoment,
    ) -> Vec<(WorkloadId, String, String)> {
        let state = self.state();
        let now = self.now();

        let mut due = Vec::new();
        for index in workloads.iter().copied() {
            if !must_read_controller(&state, index, moment, now) {
                continue;
            }

            // After a resume, a workload can have no pod that names its API version.
            let known = state.pods.workloads[index].api_version.as_str();
            let version = if known.is_empty() { "apps/v1" } else { known };
            due.push((index, version.to_string(), state.pods.name(index).to_string()));
        }
        due
    }

    /// Finds the workloads that have a disruption budget, unless kup has just done so.
    pub(crate) async fn read_budgets(&self) -> Result<()> {
        let _lock = self.reads.lock().await;
        if self.state().budgets_at.is_some_and(|at| self.now() < at + BUDGETS_AGE) {
            return Ok(());
        }

        let budgets = match api::all::<PodDisruptionBudget>("list PDBs", &self.kube).await {
            // Without the right, all workloads get the stricter rule.
            Err(failure) if failure.class == FailureClass::Final => Vec::new(),
            budgets => budgets?,
        };

        // Give each workload the number of pods that its strictest budget can spare.
        let index = BudgetIndex::new(&budgets);
        for (name, workload) in &mut self.state().pods.workloads {
            let labels = Some(&workload.labels);
            let is_own = |budget: &usize| {
                api::budget_selector(&budgets[*budget]).is_some_and(|own| selects(own, labels))
            };
            let own = index.candidates(parts(name).0, labels).into_iter().filter(is_own);
            let own: Vec<&PodDisruptionBudget> = own.map(|budget| &budgets[budget]).collect();
            workload.budgets = own.iter().map(|budget| api::full_name(&budget.metadata)).collect();

            // An operator such as Longhorn lifts its budget only after the other pods have left.
            let is_managed = own.iter().any(|budget| pdb_operators::of(budget).is_some());
            workload.spare = if is_managed { None } else { own.into_iter().map(spare).min() };
        }

        self.state().budgets_at = Some(self.now());
        Ok(())
    }

    /// Reads what the model needs for the pods of a node, besides the pods and nodes that the watch reports.
    pub(crate) async fn complete_model(&self, node: &str) -> Result<()> {
        if self.state().has_autoscaler_status.is_none() {
            let status = if_available(autoscaler_status(&self.kube).await)?.flatten();
            self.state().has_autoscaler_status =
                Some(status.is_some_and(|status| status["data"].is_object()));
        }

        if self.lacks_volume(node) {
            let _lock = self.reads.lock().await;
            if self.lacks_volume(node) {
                // Without the permission, no volume limits a pod, as in the forecast.
                let volumes = if_available(Volumes::read(&self.kube).await)?.unwrap_or_default();
                let mut state = self.state();
                state.model.set_volumes(volumes);
                state.volumes_at = Some(self.now());
            }
        }
        Ok(())
    }

    fn lacks_volume(&self, node: &str) -> bool {
        let state = self.state();
        let Some(object) = state.model.nodes.get(node) else { return false };
        let with_claim =
            state.pods.moving_on(node).filter(|(_, pod)| state.pods.workloads[pod.workload].has_claim);
        let mut pods = with_claim.filter_map(|(uid, _)| state.model.parsed(uid));
        state.volumes_at.is_none_or(|at| self.now() >= at + VOLUMES_AGE)
            && pods.any(|pod| !state.model.volumes.explain(&pod, object))
    }

    /// Returns a node as it was less than `max_age` ago, or `None` if it did not exist.
    pub(crate) async fn recent_node(&self, node: &str, max_age: Duration) -> Result<Option<LiveNode>> {
        if let Some((live, read_at)) = self.state().recent_nodes.get(node)
            && self.now() < *read_at + max_age
        {
            return Ok(live.clone());
        }

        let live = api::find_live_node(&self.kube, node).await?;
        self.state().recent_nodes.insert(node.to_string(), (live.clone(), self.now()));
        Ok(live)
    }

    /// Reads a pod, if this is possible. The request is a list, because a role need not allow `get`.
    pub(crate) async fn read_pod(&self, namespace: &str, name: &str) -> Option<Pod> {
        let pods = Api::<Pod>::namespaced(self.kube.clone(), namespace);
        let params = ListParams::default().fields(&format!("metadata.name={name}"));
        api::list("read a pod", &pods, params).await.or_log()?.pop()
    }
}

/// Reads the status that Cluster Autoscaler writes. That of a provider has no pod in the cluster.
pub(crate) async fn autoscaler_status(kube: &kube::Client) -> Result<Option<serde_json::Value>> {
    let status = api::get(kube, "/api/v1/namespaces/kube-system/configmaps/cluster-autoscaler-status");
    api::find("look for Cluster Autoscaler", status).await
}

fn must_read_controller(state: &WatchState, index: WorkloadId, moment: ReadMoment, now: Duration) -> bool {
    let workload = &state.pods.workloads[index];
    let Some((controller, read_at)) = &workload.controller else { return true };
    if workload.has_grown {
        return true;
    }

    let age = now.saturating_sub(*read_at);
    match moment {
        ReadMoment::Check => false,
        // After this eviction, a rollout that begins could take the last pod.
        ReadMoment::Eviction if workload.available() == 2 => controller.is_behind || age >= FEWER_PODS,
        // A controller can want a second pod, and fail to create it.
        ReadMoment::Eviction => workload.wanted() == Some(1) && age >= FEWER_PODS,
        ReadMoment::Wait if workload.living < state.need(index) => age >= FEWER_PODS,
        ReadMoment::Wait => age >= UNREADY_PODS,
    }
}
