//! The numbers by which kup judges a workload: how many ready pods it needs, and how many it can spare.

use std::collections::BTreeMap;

use engine::applications::{Count, Noted};
use futures::{StreamExt, TryStreamExt};

use super::controller::{self, Controller, Found, parts, title};
use super::pods::{Role, Workload};
use super::waiting::{Obstacle, Subject};
use super::{State, Watch};
use crate::verb::*;

/// How many controllers are read at the same time.
const AT_ONCE: usize = 8;

/// After this time, kup reads the controller of a workload again that has too few pods. It may have been scaled down.
const FEWER_PODS: Duration = Duration::from_secs(10);

/// The same for a workload whose pods exist. A user may have exempted it.
const UNREADY_PODS: Duration = Duration::from_secs(60);

/// Returns how many pods of a workload without a disruption budget may be missing at the same time. A rolling update of a
/// Deployment also takes a quarter. The pods of other kinds often need a majority.
pub(crate) fn allowance(has_equal_pods: bool, need: u32) -> u32 {
    if has_equal_pods { (need / 4).max(1) } else { 1 }
}

/// The pods of a workload on one node.
#[derive(Clone, Copy, Default)]
pub(super) struct OwnPods {
    pub(super) ready: u32,
    /// The number of those that have been Ready for long enough.
    pub(super) steady: u32,
}

impl State {
    /// Returns the workloads that a drain of a node moves, and that kup waits for.
    pub(super) fn workloads_on(&self, node: &str, now: Duration) -> BTreeMap<usize, OwnPods> {
        let mut all: BTreeMap<usize, OwnPods> = BTreeMap::new();
        for pod in self.pods.on(node).filter(|pod| !pod.is_leaving) {
            let workload = &self.pods.workloads[pod.workload];
            if workload.role == Role::Moves && workload.is_awaited() {
                let own = all.entry(pod.workload).or_default();
                own.ready += u32::from(pod.ready_since.is_some());
                own.steady +=
                    u32::from(pod.ready_since.is_some_and(|since| now >= since + workload.settle()));
            }
        }
        all
    }

    /// Returns the size of a workload before the run: the noted one, or else the one that kup would note now.
    pub(super) fn count(&self, index: usize) -> Count {
        let workload = &self.pods.workloads[index];
        let noted = self.notes.counts.get(self.pods.name(index)).copied();
        noted.unwrap_or_else(|| {
            let wanted = wanted(workload);
            // The `replicas` of an operator need not be its number of pods.
            let most = wanted.filter(|_| workload.api_version == "apps/v1").unwrap_or(workload.living);
            Count {
                ready: workload.ready_at_start.max(workload.ready).min(most),
                wanted: wanted.unwrap_or(most),
            }
        })
    }

    /// Returns how many ready pods a workload must have. Pods that were not Ready before are excused, and so is a scale-down.
    pub(super) fn need(&self, index: usize) -> u32 {
        let workload = &self.pods.workloads[index];
        let count = self.count(index);
        if !workload.is_awaited()
            || workload.controller.as_ref().is_some_and(|(controller, _)| controller.is_deleted)
        {
            return 0;
        }
        count.ready.saturating_sub(count.wanted.saturating_sub(wanted(workload).unwrap_or(count.wanted)))
    }

    /// Returns how many ready pods a workload must keep during drains.
    pub(super) fn floor(&self, index: usize) -> u32 {
        let (_, kind, _) = parts(self.pods.name(index));
        let has_equal_pods =
            matches!(kind, "Deployment" | "ReplicaSet" | "ReplicationController" | "Rollout");
        let need = self.need(index);
        match self.pods.workloads[index].has_budget {
            // The API enforces the budget.
            true => 1,
            false => need.saturating_sub(allowance(has_equal_pods, need)).max(1),
        }
    }

    /// Returns how many pods other nodes have taken from a workload so far. `own` are its reserved pods on this node.
    pub(super) fn taken_by_others(&self, index: usize, node: &str, own: u32) -> u32 {
        let workload = &self.pods.workloads[index];
        let others = workload.taken.iter().filter(|(other, _)| *other != node);
        others.map(|(_, pods)| pods).sum::<u32>().saturating_sub(workload.reserved.saturating_sub(own))
    }

    /// Describes a workload that lacks pods, and records its progress.
    pub(super) fn shortage(&mut self, index: usize, now: Duration) -> Obstacle {
        let name = self.pods.name(index).to_string();
        let need = self.need(index);
        let workload = &mut self.pods.workloads[index];
        let steady = workload.steady(now);
        let available = workload.available();
        let settle = workload.settle();
        if steady > workload.progress.0 {
            workload.progress = (steady, now);
        }
        let since = workload.progress.1;
        let has_all_pods = workload.living >= need;
        let is_ending = workload.ending > 0;
        // A pod that is Ready for a moment after each crash must not hide its cause.
        let unready = self.pods.unready(index).min_by_key(|pod| (pod.is_homeless, pod.name.clone()));
        let pod = unready.map(|pod| (pod.name.to_string(), self.pods.node_of(pod).to_string()));
        let reason = match &pod {
            None if available > steady => {
                format!("the new pods of {} must stay Ready for {}", title(&name), duration_value(settle))
                    .into()
            }
            None if !has_all_pods && !is_ending => {
                Reason::from(has(&name, available, need)).because("its controller has not created a new pod")
            }
            Some(_) if available >= need => format!("{} starts a new pod first", title(&name)).into(),
            _ => has(&name, available, need).into(),
        };
        Obstacle { subject: Subject::Workload(index), place: name, reason, pod, since, limit: Duration::ZERO }
    }

    /// Returns the workloads that a user has accepted, with as many ready pods as they have now.
    pub(super) fn accepted_counts(&self) -> BTreeMap<String, Count> {
        let lowered = |name: &String| {
            let (index, _, workload) =
                self.pods.workloads.get_full(name).filter(|(.., found)| found.role == Role::Moves)?;
            let count = self.count(index);
            let missing = self.need(index).saturating_sub(workload.available());
            Some((name.clone(), Count { ready: count.ready - missing, ..count }))
        };
        self.notes.accepted.iter().filter_map(lowered).collect()
    }
}

fn wanted(workload: &Workload) -> Option<u32> {
    workload.controller.as_ref()?.0.wanted
}

fn has(workload: &str, ready: u32, need: u32) -> String {
    format!("{} has {}, {need} before", title(workload), count(ready, "ready pod"))
}

impl Watch {
    /// Counts the workloads again that a user has accepted.
    pub(super) fn count_accepted(&self, state: &mut State, node: &str) {
        let counts = state.accepted_counts();
        if !counts.is_empty() {
            self.record(state, Noted { node: node.to_string(), counts, ..Noted::default() });
        }
    }

    /// Reads the controllers of those of some workloads that kup has not read. With `again`, also those that may have changed.
    pub(super) async fn read_controllers(&self, workloads: &[usize], again: bool) -> Result<()> {
        let due = || {
            let state = self.state();
            let now = self.now();
            let is_due = |index: &&usize| {
                let workload = &state.pods.workloads[**index];
                let age = if workload.living < state.need(**index) { FEWER_PODS } else { UNREADY_PODS };
                workload.controller.as_ref().is_none_or(|(_, at)| again && now >= *at + age)
            };
            let read = |index: &usize| {
                // After a resume, a workload can have no pod that names its API version.
                let version = Some(state.pods.workloads[*index].api_version.as_str())
                    .filter(|version| !version.is_empty());
                (*index, version.unwrap_or("apps/v1").to_string(), state.pods.name(*index).to_string())
            };
            workloads.iter().filter(is_due).map(read).collect::<Vec<_>>()
        };
        if due().is_empty() {
            return Ok(());
        }
        let _turn = self.shared.lock().await;
        let reads = due().into_iter().map(|(index, version, name)| async move {
            controller::find(&self.kube, &version, &name).await.map(|found| (index, found))
        });
        let found: Vec<(usize, Found)> = futures::stream::iter(reads).buffered(AT_ONCE).try_collect().await?;
        let mut state = self.state();
        for (index, found) in found {
            let controller = match found {
                Found::Object(object) => Controller::new(&object),
                // Pods can outlive their controller.
                Found::Missing => Controller { is_deleted: true, ..Controller::default() },
                Found::Forbidden(right) => {
                    state.warn(format!("kup lacks the right `{right}`, so it takes a scale-down of such a workload for missing pods"));
                    Controller::default()
                }
                Found::UnknownKind => Controller::default(),
            };
            state.pods.workloads[index].controller = Some((controller, self.now()));
        }
        Ok(())
    }
}
