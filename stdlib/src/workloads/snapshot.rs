//! Compares the workloads of a cluster with their baseline outside a run, as a fleet does after a soak. Like a checkpoint, it
//! excuses a rollout, a scale-down and a deletion.

use std::collections::BTreeMap;

use engine::problem::Finding;
use engine::workloads::ReplicaCount;

use super::controller::title;
use super::health::WorkloadEvidence;
use super::health::controller_status::{ControllerStatus, ControllerStatuses, RecordedWorkload, list_all};
use crate::finding::NOT_RECOVERED;
use crate::verb::Result;

/// The workloads by `NAMESPACE/KIND/NAME`, each as a checkpoint records it.
pub type RecordedWorkloads = BTreeMap<String, String>;

/// The Deployments, StatefulSets and DaemonSets of a cluster at one moment.
pub struct WorkloadSnapshot(ControllerStatuses);

impl WorkloadSnapshot {
    /// Lists the workloads. A missing permission is an error.
    pub async fn read(kube: &kube::Client) -> Result<WorkloadSnapshot> {
        let is_optional = false;
        Ok(WorkloadSnapshot(list_all(kube, is_optional).await?.unwrap_or_default()))
    }

    /// Returns a new baseline. A workload that has regressed since `earlier` keeps its entry, so that the damage does not
    /// become normal.
    pub fn baseline(&self, earlier: Option<&RecordedWorkloads>) -> RecordedWorkloads {
        let mut baseline = RecordedWorkloads::new();
        for (name, workload) in &self.0 {
            let fact = earlier.and_then(|earlier| earlier.get(name));
            let regressed =
                fact.filter(|fact| evidence(workload, &RecordedWorkload::read(fact)).is_degraded());
            baseline.insert(name.clone(), regressed.cloned().unwrap_or_else(|| workload.fact()));
        }
        baseline
    }

    /// Returns a finding for each workload that has lost ready pods. Without a baseline, all pods must be ready.
    pub fn regressions(&self, baseline: Option<&RecordedWorkloads>) -> Vec<Finding> {
        let mut found = Vec::new();
        for (name, workload) in &self.0 {
            let ReplicaCount { ready, wanted, .. } = workload.count;
            let before = match baseline.map(|baseline| baseline.get(name)) {
                Some(Some(fact)) => RecordedWorkload::read(fact),
                // The workload is new.
                Some(None) => continue,
                None => RecordedWorkload {
                    count: ReplicaCount { ready: wanted, ..workload.count },
                    generation: "",
                    template: "",
                },
            };

            let evidence = evidence(workload, &before);
            if evidence.is_degraded() {
                let text = format!(
                    "{}: {ready} of {wanted} pods are ready (expected {})",
                    title(name),
                    evidence.had()
                );
                found.push(NOT_RECOVERED.at(name, text));
            }
        }
        found
    }
}

fn evidence(workload: &ControllerStatus, before: &RecordedWorkload<'_>) -> WorkloadEvidence {
    WorkloadEvidence {
        before: before.count,
        now: workload.count,
        is_exempt: workload.is_ignored,
        has_new_template: workload.has_new_template(before),
        ..WorkloadEvidence::default()
    }
}
