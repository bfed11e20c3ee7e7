//! The numbers by which kup judges a workload: how many ready pods it needs, and how many it can spare.

use std::collections::BTreeMap;

use engine::applications::{Count, Noted};
use futures::{StreamExt, TryStreamExt};

use super::controller::{self, Controller, Found, parts, title};
use super::pods::{Role, WorkloadId, is_steady};
use super::rules::{Counts, OwnPods};
use super::waiting::{Obstacle, Subject};
use super::{State, Watch};
use crate::verb::*;
use crate::workload::has_equal_pods;

/// Most pods end within this time, and need no explanation.
const USUAL_END: Duration = Duration::from_secs(60);

/// How many controllers are read at the same time.
const AT_ONCE: usize = 8;

/// After this time, kup reads the controller of a workload again that has too few pods, or only one. It may have been scaled.
const FEWER_PODS: Duration = Duration::from_secs(10);

/// The same for a workload whose pods exist. A user may have exempted it.
const UNREADY_PODS: Duration = Duration::from_secs(60);

/// The moment at which kup needs a controller. It decides how old the last answer may be.
#[derive(Clone, Copy)]
pub(super) enum Moment {
    /// kup compares the pods with their notes.
    Look,
    /// A drain is about to evict a pod.
    Eviction,
    /// A step waits for the workload.
    Wait,
}

impl State {
    /// Returns the workloads that a drain of a node moves, and that kup waits for.
    pub(super) fn workloads_on(
        &self,
        node: &str,
        now: Duration,
    ) -> impl Iterator<Item = (WorkloadId, OwnPods)> {
        let by_workload = self.pods.present_on(node).chunk_by(|one, other| one.workload == other.workload);
        by_workload.filter_map(move |pods| {
            let index = pods[0].workload;
            let workload = &self.pods.workloads[index];
            if workload.role != Role::Moves || !workload.is_awaited() {
                return None;
            }

            let mut own = OwnPods::default();
            for pod in pods {
                own.ready += u32::from(pod.ready_since.is_some());
                own.steady += u32::from(is_steady(pod.ready_since, workload.settle(), now));
            }
            Some((index, own))
        })
    }

    /// Returns the size of a workload as kup would note it now. It is the noted one, unless the workload has been scaled or has
    /// healed since.
    pub(super) fn count(&self, index: WorkloadId) -> Count {
        let workload = &self.pods.workloads[index];
        let Some(noted) = self.notes.counts.get(self.pods.name(index)) else {
            let ready = workload.ready_at_start.max(workload.ready).min(workload.size());
            return Count { ready, wanted: workload.wanted().unwrap_or(workload.size()), may_stop: false };
        };

        let wanted = workload.wanted().unwrap_or(noted.wanted);
        let ready = noted.kept(wanted).max(workload.available().min(wanted));
        Count { ready, wanted, may_stop: noted.may_stop && ready < 2 }
    }

    /// Returns how many ready pods a workload must have. Pods that were not Ready before are excused, and so is a scale-down.
    pub(super) fn need(&self, index: WorkloadId) -> u32 {
        self.need_with(index, self.count(index))
    }

    /// Returns the same for a workload with this size.
    fn need_with(&self, index: WorkloadId, count: Count) -> u32 {
        if !self.is_protected(index) {
            return 0;
        }
        // The pods that it lacked before can be the same ones.
        let displaced = self.pods.workloads[index].displaced();
        count.ready.min(count.wanted.max(count.ready).saturating_sub(displaced))
    }

    /// Returns whether the rules apply to a workload.
    pub(super) fn is_protected(&self, index: WorkloadId) -> bool {
        let workload = &self.pods.workloads[index];
        workload.is_awaited()
            && workload.controller.as_ref().is_none_or(|(controller, _)| !controller.is_deleted)
    }

    /// Returns the numbers of a workload for the rules.
    pub(super) fn counts(&self, index: WorkloadId, now: Duration) -> Counts {
        let workload = &self.pods.workloads[index];
        let (_, kind, _) = parts(self.pods.name(index));
        let count = self.count(index);
        let mut need = self.need_with(index, count);
        // Other kinds often need a majority, whoever has taken the missing pods.
        if has_equal_pods(kind) {
            need = self.without_unrelated(index, need, now);
        }
        let is_bypassed = self.is_bypassed(index);
        Counts {
            size: workload.size().saturating_sub(workload.displaced()),
            need,
            available: workload.available(),
            steady: workload.steady(now),
            has_budget: !workload.budgets.is_empty() && !is_bypassed,
            has_equal_pods: has_equal_pods(kind) && !is_bypassed,
            is_protected: self.is_protected(index),
            may_stop: count.may_stop,
        }
    }

    /// Returns whether only its last ready pod is in the way. A user who accepts the workload then gives this pod up.
    fn is_about_last_pod(&self, index: WorkloadId) -> bool {
        self.pods.workloads[index].available() == 1 && self.need(index) < 2
    }

    /// Returns how many pods other nodes have taken from a workload so far. `own` are its reserved pods on this node.
    pub(super) fn taken_by_others(&self, index: WorkloadId, node: &str, own: u32) -> u32 {
        let workload = &self.pods.workloads[index];
        let others = workload.taken.values().sum::<u32>() - workload.taken.get(node).copied().unwrap_or(0);
        others.saturating_sub(workload.reserved.saturating_sub(own))
    }

    /// Records the progress of a workload that lacks pods. Returns the time of its last progress.
    pub(super) fn note_progress(&mut self, index: WorkloadId, now: Duration) -> Duration {
        let workload = &mut self.pods.workloads[index];
        let steady = workload.steady(now);

        // Only a new highest number of steady pods is progress.
        if steady > workload.progress.0 {
            workload.progress = (steady, now);
        }
        workload.progress.1
    }

    /// Describes a workload that lacks pods, and records its progress.
    pub(super) fn shortage(&mut self, index: WorkloadId, now: Duration) -> Obstacle {
        let name = self.pods.name(index).to_string();
        let need = self.need(index);
        let keeps_last_pod = self.is_about_last_pod(index);
        let since = self.note_progress(index, now);

        let workload = &self.pods.workloads[index];
        let size = workload.size();
        let steady = workload.steady(now);
        let available = workload.available();
        let settle = workload.settle();

        let expected = if keeps_last_pod { size.max(need) } else { need };
        let has_all_pods = workload.living >= expected;
        let is_ending = workload.ending > 0;

        // A pod that is Ready for a moment after each crash must not hide its cause.
        let unready = self.pods.unready(index).min_by_key(|pod| (pod.is_homeless, &pod.name));
        // A pod on a dead node never ends, and a StatefulSet does not replace it before.
        let is_stuck = unready.is_none() && is_ending && !has_all_pods && now >= since + USUAL_END;
        let unready = if is_stuck { self.pods.ending(index).min_by_key(|pod| &pod.name) } else { unready };
        let pod = unready.map(|pod| (pod.name.to_string(), self.pods.node_of(pod).map(str::to_string)));

        // Say what the workload waits for. `pod` is one that is not Ready, if there is any.
        let ready = count(available, "ready pod");
        let numbers = if available >= need && size > 1 {
            format!("{} has {ready} of {size}", title(&name))
        } else {
            format!("{} has {ready} (was {need})", title(&name))
        };
        let reason = match &pod {
            None if available > steady => {
                format!("the new pods of {} must stay Ready for {}", title(&name), duration_value(settle))
                    .into()
            }
            None if !has_all_pods && !is_ending => {
                Reason::from(numbers).because("its controller has not created a new pod")
            }
            Some(_) if available >= need && size < 2 => {
                format!("{} is starting a surge pod", title(&name)).into()
            }
            _ => numbers.into(),
        };

        Obstacle {
            subject: Subject::Workload(index),
            pod,
            since,
            keeps_last_pod,
            ..Obstacle::other(&name, reason)
        }
    }

    fn must_read_controller(&self, index: WorkloadId, moment: Moment, now: Duration) -> bool {
        let workload = &self.pods.workloads[index];
        let Some((controller, read_at)) = &workload.controller else { return true };
        if workload.has_grown {
            return true;
        }

        let age = now.saturating_sub(*read_at);
        match moment {
            Moment::Look => false,
            // After this eviction, a rollout that begins could take the last pod.
            Moment::Eviction if workload.available() == 2 => controller.is_behind || age >= FEWER_PODS,
            // A controller can want a second pod, and fail to create it.
            Moment::Eviction => workload.wanted() == Some(1) && age >= FEWER_PODS,
            Moment::Wait if workload.living < self.need(index) => age >= FEWER_PODS,
            Moment::Wait => age >= UNREADY_PODS,
        }
    }

    /// Returns the workloads that a user has accepted, with as many ready pods as they have now.
    fn accepted_counts(&self) -> BTreeMap<String, Count> {
        let mut counts = BTreeMap::new();
        for name in &self.notes.accepted {
            let Some(index) = self.pods.id_of(name) else { continue };
            let workload = &self.pods.workloads[index];
            if workload.role == Role::Moves {
                let count = self.count(index);
                let ready = count.ready.min(workload.available());
                let may_stop = count.may_stop || self.is_about_last_pod(index);
                counts.insert(name.clone(), Count { ready, may_stop, ..count });
            }
        }
        counts
    }
}

impl Watch {
    /// Counts the workloads again that a user has accepted.
    pub(super) fn count_accepted(&self, state: &mut State, node: &str) {
        let counts = state.accepted_counts();
        if !counts.is_empty() {
            self.record(state, Noted { node: node.to_string(), counts, ..Noted::default() });
        }
    }

    /// Protects the only pod of some workloads again, if a user has given up the one before it.
    pub(super) fn count_healed(&self, state: &mut State, node: &str, workloads: &[WorkloadId]) {
        let mut counts = BTreeMap::new();
        for index in workloads {
            let count = state.count(*index);
            if count.may_stop && count.ready == count.wanted {
                counts.insert(state.pods.name(*index).to_string(), Count { may_stop: false, ..count });
            }
        }
        if !counts.is_empty() {
            self.record(state, Noted { node: node.to_string(), counts, ..Noted::default() });
        }
    }

    /// Notes the size of a workload for which a step waits, unless it has a note. The next process would take it as normal.
    pub(super) fn count_once(&self, state: &mut State, node: &str, name: &str, count: Count) {
        if !state.notes.counts.contains_key(name) {
            let counts = BTreeMap::from([(name.to_string(), count)]);
            self.record(state, Noted { node: node.to_string(), counts, ..Noted::default() });
        }
    }

    /// Reads the controllers of those of some workloads that kup has not read, or that may have changed.
    pub(super) async fn read_controllers(&self, workloads: &[WorkloadId], moment: Moment) -> Result<()> {
        if self.due_controllers(workloads, moment).is_empty() {
            return Ok(());
        }

        // Another lane may read them while this one waits for the lock.
        let _turn = self.shared.lock().await;
        let due = self.due_controllers(workloads, moment);
        let reads = due.into_iter().map(|(index, version, name)| async move {
            controller::find(&self.kube, &version, &name).await.map(|found| (index, found))
        });
        let found: Vec<(WorkloadId, Found)> =
            futures::stream::iter(reads).buffered(AT_ONCE).try_collect().await?;

        let mut state = self.state();
        for (index, found) in found {
            let controller = match found {
                Found::Object(object) => Controller::new(&object),
                // Pods can outlive their controller.
                Found::Missing => Controller { is_deleted: true, ..Controller::default() },
                Found::Forbidden(right) => {
                    state.warn(format!("kup is not allowed to {right}, so it treats a scale-down of these workloads as missing pods"));
                    Controller::default()
                }
                Found::UnknownKind => Controller::default(),
            };
            let workload = &mut state.pods.workloads[index];
            workload.controller = Some((controller, self.now()));
            workload.has_grown = false;
        }
        Ok(())
    }

    /// Returns the workloads whose controller kup must read, each with its API version and its name.
    fn due_controllers(&self, workloads: &[WorkloadId], moment: Moment) -> Vec<(WorkloadId, String, String)> {
        let state = self.state();
        let now = self.now();

        let mut due = Vec::new();
        for index in workloads.iter().copied() {
            if !state.must_read_controller(index, moment, now) {
                continue;
            }

            // After a resume, a workload can have no pod that names its API version.
            let known = state.pods.workloads[index].api_version.as_str();
            let version = if known.is_empty() { "apps/v1" } else { known };
            due.push((index, version.to_string(), state.pods.name(index).to_string()));
        }
        due
    }
}
