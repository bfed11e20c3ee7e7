//! Collects what the watch knows about a workload.

use engine::applications::Count;
use engine::workload_history::{Cause, Crashes};

use super::listed::Listed;
use super::{Evidence, Stability, Unrelated};
use crate::applications::controller::parts;
use crate::applications::pods::{Pod, SETTLE, WorkloadId};
use crate::applications::{State, Watch};
use crate::verb::*;

/// The bounds of the time that a pod must stay up after a crash.
pub(super) const SHORTEST_HOLD: Duration = Duration::from_secs(60);
pub(super) const LONGEST_HOLD: Duration = Duration::from_secs(5 * 60);

/// Returns how long a pod must stay up after a crash: long enough to see the same crash again, if that is possible.
pub(super) fn hold(crashes: &Crashes) -> Duration {
    let uptime = Duration::from_secs(crashes.uptime);
    if uptime > LONGEST_HOLD { SHORTEST_HOLD } else { (2 * uptime).clamp(SHORTEST_HOLD, LONGEST_HOLD) }
}

impl Listed {
    /// Returns the evidence for a comparison with an earlier size. A run without a watch knows only the numbers.
    pub(crate) fn evidence(&self, cx: &Context, name: &str, before: Count) -> Evidence {
        let mut evidence = Evidence { before, now: self.count, ..Evidence::default() };
        if let Some(watch) = Watch::of(cx) {
            let state = watch.state();
            evidence = state.evidence(name, before, self.count, watch.now());
            // The pods that it lacked before can be the same ones.
            let lacked = self.count.wanted - evidence.had();
            evidence.excluded = state.pods_of_left_out_nodes(name, self.count).saturating_sub(lacked);
        }

        if self.is_daemon_set {
            evidence.excluded = evidence.excluded.max(cx.inventory.excluded.len() as u32);
        }
        evidence.is_exempt |= self.is_ignored;
        evidence
    }
}

impl State {
    /// Returns the evidence for a workload whose pods the watch counts itself.
    pub(in crate::applications) fn watched_evidence(&self, index: WorkloadId, now: Duration) -> Evidence {
        let count = self.count(index);
        // The `replicas` of an operator need not be its number of pods.
        let before = Count { wanted: count.wanted.max(count.ready), ..count };
        let steady = Count { ready: self.pods.workloads[index].steady(now), ..before };

        let mut evidence = self.evidence(self.pods.name(index), before, steady, now);
        evidence.is_exempt = !self.is_protected(index);
        evidence.excluded = self.stranded_pods(index);
        // Its count already follows an acceptance, and grows again when it heals.
        evidence.accepted = evidence.accepted.and(Some(count.ready));
        evidence
    }

    fn evidence(&self, name: &str, before: Count, count: Count, now: Duration) -> Evidence {
        let mut evidence = Evidence { before, now: count, ..Evidence::default() };
        evidence.unawaited_on = self.notes.unawaited.get(name).cloned();
        if self.notes.before_accepting.contains_key(name) {
            let counted = self.notes.counts.get(name).filter(|_| !self.notes.accepted.contains(name));
            evidence.accepted = Some(counted.map_or(0, |counted| counted.kept(count.wanted)));
        }

        if let Some(index) = self.pods.id_of(name) {
            evidence.is_exempt = self.pods.workloads[index].has_ignored_pods;
            evidence.displaced = self.pods.workloads[index].displaced();
            evidence.unrelated = self.unrelated(index, now);
            evidence.stability = self.stability(index, now);
        }
        evidence
    }

    /// Returns the pods that a workload lacks through no fault of the run.
    pub(in crate::applications) fn unrelated(&self, index: WorkloadId, now: Duration) -> Option<Unrelated> {
        let workload = &self.pods.workloads[index];
        let history = &workload.history;
        let has_history = !history.flapping.is_empty() || history.rollout.is_some() || history.evicted > 0;
        let cannot_start = workload.failing > 0 && self.pods.unready(index).any(|pod| pod.cannot_start);
        if !has_history && !cannot_start && !self.has_accepted_crashes(index) {
            return None;
        }

        // The successor of a flapping or evicted pod inherits its excuse.
        let original =
            self.pods.of(index).filter(|pod| !pod.is_leaving && history.flapping.contains(&*pod.name));
        let mut flapping = history.flapping.len().saturating_sub(original.count());
        let mut evicted = history.evicted;
        let rollout = self.unproven_revision(index, now);

        let mut causes = Vec::new();
        let mut others = 0;
        for pod in self.pods.of(index).filter(|pod| !pod.is_leaving) {
            if pod.is_steady(workload.settle(), now) {
                others += 1;
            } else if let Some(cause) = self.own_cause(pod, rollout, now) {
                causes.push(cause);
            } else if flapping > 0 && pod.can_run() {
                flapping -= 1;
                causes.push(Cause::Flapping);
            } else if evicted > 0 && !self.is_on_touched_node(pod) {
                evicted -= 1;
                causes.push(Cause::Evicted);
            } else {
                others += 1;
            }
        }

        let uncreated = workload.size().saturating_sub(others + causes.len() as u32);
        causes.extend(std::iter::repeat_n(Cause::Flapping, flapping.min(uncreated as usize)));
        Some(Unrelated { cause: *causes.first()?, pods: causes.len() as u32, others })
    }

    /// Returns how many of the `needed` pods of a workload the run must answer for.
    pub(in crate::applications) fn without_unrelated(
        &self,
        index: WorkloadId,
        needed: u32,
        now: Duration,
    ) -> u32 {
        self.unrelated(index, now).map_or(needed, |unrelated| unrelated.lower(needed))
    }

    /// Returns whether the run is not at fault if this pod fails.
    pub(in crate::applications) fn is_unrelated(&self, pod: &Pod, now: Duration) -> bool {
        self.own_cause(pod, self.unproven_revision(pod.workload, now), now).is_some()
    }

    /// A crash loop has no fixed number of ready pods that a user could accept.
    fn has_accepted_crashes(&self, index: WorkloadId) -> bool {
        self.pods.workloads[index].history.crashes.values().any(|crashes| crashes.count > 1)
            && self.notes.before_accepting.contains_key(self.pods.name(index))
    }

    /// Returns whether a pod fails on a changed node, while the same revision runs for longer on an unchanged one.
    fn fails_only_here(&self, pod: &Pod, now: Duration) -> bool {
        let is_changed = |pod: &Pod| self.pods.node_of(pod).is_some_and(|node| self.is_changed(node));
        let longer = SETTLE + Duration::from_secs(pod.exit.as_ref().map_or(0, |exit| exit.uptime));
        let mut equals = self.pods.of(pod.workload).filter(|other| other.revision == pod.revision);
        is_changed(pod)
            && equals.any(|other| !is_changed(other) && other.exit.is_none() && other.is_steady(longer, now))
    }

    fn own_cause(&self, pod: &Pod, rollout: Option<usize>, now: Duration) -> Option<Cause> {
        let name = self.pods.name(pod.workload);
        if self.pods.workloads[pod.workload].history.flapping.contains(&*pod.name) && pod.can_run() {
            return Some(Cause::Flapping);
        }
        if pod.exit.is_some() && self.has_accepted_crashes(pod.workload) {
            return Some(Cause::Accepted);
        }
        if rollout.is_some() && pod.revision == rollout && !self.fails_only_here(pod, now) {
            return Some(Cause::Rollout);
        }
        let is_untouched = !self.is_on_touched_node(pod) && !self.may_have_evicted(name);
        (pod.cannot_start && is_untouched).then_some(Cause::CannotStart)
    }

    fn stability(&self, index: WorkloadId, now: Duration) -> Stability {
        let workload = &self.pods.workloads[index];
        let open = self.open_crashes(index, now);
        let flapping = workload.history.flapping.len();

        // After a resume, the user may have fixed the cause. So only a new crash stops the run again.
        let repeating = open.iter().filter(|(_, crashes)| crashes.count > 1).count();
        if repeating > flapping && workload.has_crashed_again {
            return Stability::Repeating;
        }

        // In a large cluster, some pod on an unchanged node is always restarting. But restarts in an API outage must end with it.
        let has_restarted = workload.history.unrelated == Some(Cause::ApiOutage);
        let suspects =
            open.iter().filter(|(_, crashes)| crashes.on_changed_node || crashes.count > 1 || has_restarted);
        if suspects.count() > flapping { Stability::Unproven } else { Stability::Stable }
    }

    /// Returns the crashed pods that the run may have broken, unless they have stayed up since.
    pub(super) fn open_crashes(&self, index: WorkloadId, now: Duration) -> Vec<(&str, &Crashes)> {
        let history = &self.pods.workloads[index].history;
        let mut open = Vec::new();
        for (name, crashes) in &history.crashes {
            let may_be_ours = crashes.on_changed_node || self.notes.changes.has_new_server;
            if !may_be_ours || self.notes.left_out_nodes.contains(&crashes.node) {
                continue;
            }

            // If the pod is gone, another one on a changed node must show that the workload can run there.
            let mut witnesses = Vec::from_iter(self.pods.of(index).filter(|pod| &*pod.name == name));
            if witnesses.is_empty() && crashes.count > 0 && history.flapping.is_empty() {
                let is_changed =
                    |pod: &&Pod| self.pods.node_of(pod).is_some_and(|node| self.is_changed(node));
                witnesses.extend(self.pods.of(index).filter(is_changed));
            }
            if !witnesses.is_empty() && !witnesses.iter().any(|pod| pod.is_steady(hold(crashes), now)) {
                open.push((name.as_str(), crashes));
            }
        }
        open
    }

    /// Returns how many missing pods of a workload belong to nodes that are left out.
    fn pods_of_left_out_nodes(&self, name: &str, count: Count) -> u32 {
        let pods = match parts(name) {
            (_, "DaemonSet", _) => self.notes.left_out_nodes.len() as u32,
            _ => self.notes.left_out.get(name).copied().unwrap_or(0),
        };
        let Some(index) = self.pods.id_of(name) else { return pods };

        let missing = count.wanted.saturating_sub(count.ready);
        pods.max(self.unready_on_left_out_nodes(index)).min(self.without_new_node(index, missing))
    }

    /// Returns how many pods of a workload wait for the repair of a node that is left out. A StatefulSet does not replace them.
    fn stranded_pods(&self, index: WorkloadId) -> u32 {
        let unready = self.unready_on_left_out_nodes(index);
        if unready == 0 {
            return 0;
        }

        let workload = &self.pods.workloads[index];
        let missing = workload.size().saturating_sub(workload.available());
        unready.min(self.without_new_node(index, missing))
    }

    fn unready_on_left_out_nodes(&self, index: WorkloadId) -> u32 {
        let there = self.notes.left_out_nodes.iter().flat_map(|node| self.pods.all_on(node));
        there.filter(|pod| pod.workload == index && pod.ready_since.is_none()).count() as u32
    }

    /// Returns how many of the `missing` pods of a workload have not found a node in service. The others must start there.
    fn without_new_node(&self, index: WorkloadId, missing: u32) -> u32 {
        let elsewhere = self.unready_in_service(index).filter(|pod| !pod.is_homeless).count();
        missing.saturating_sub(elsewhere as u32)
    }
}
