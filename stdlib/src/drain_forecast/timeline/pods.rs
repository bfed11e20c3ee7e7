//! The part of the cluster in a timeline: an evicted pod ends, and its controller creates a new one, which needs a node and some time.

use std::cmp::Reverse;

use super::{Drain, DrainTimeout, Eviction, NewPod, PauseCause, Timeline, TimelineEvent};
use crate::drain_forecast::ids::{DrainId, NodeId, PodId, WorkloadIndex};
use crate::drain_forecast::{DrainVerdict, Pace};

impl Timeline {
    /// Evicts a pod from a node. `successor` is the node of a new pod that takes over before this one ends. `answering` are the
    /// webhooks that answered before this round of evictions.
    pub(super) fn evict(
        &mut self,
        pod: PodId,
        node: NodeId,
        successor: Option<NodeId>,
        drain: &mut Drain,
        answering: &[bool],
    ) {
        let state = &self.cluster.pods[pod];
        let workload = state.workload;
        let is_replaced = state.is_replaced;
        let is_followed = state.is_followed;
        let migrates = state.migration.is_some();
        let grace = drain.options.grace.unwrap_or(state.grace);
        let mut time_to_end = self.pace.of_stop(grace * 1000);

        let eviction = Some(Eviction { at: self.now, record: drain.record });
        self.release(pod);
        self.remove(pod, eviction);

        let record = &mut self.records[drain.record];
        record.grace = record.grace.max(grace);
        if let Some(other) = successor {
            // The old pod serves until the new one counts.
            self.cluster.join(pod, other);
            let start = self.start_time(workload) + self.cluster.workloads[workload].settle();
            time_to_end += start;
            if !migrates {
                self.seen.surged.insert(workload);
                drain.timed_since = Some(self.now + start);
                let record = &mut self.records[drain.record];
                record.surge_ms = record.surge_ms.max(start);
            }
        } else {
            self.note_eviction(pod, drain.record);
            // Some new pods, such as those of a StatefulSet, are created only after the old one has ended.
            if is_replaced && is_followed {
                self.schedule(time_to_end, TimelineEvent::Created(pod));
            } else if is_replaced {
                // A ReplicaSet creates the new pod while the old one still answers.
                self.create(pod, answering);
            }
        }

        // The drain lasts until its last pod has ended.
        self.workloads[workload].ending += 1;
        self.schedule(time_to_end, TimelineEvent::Ended(workload));
        drain.last_end = drain.last_end.max(Some((self.now + time_to_end, workload)));
        self.note_loss(workload, node);
        self.workload_changed(workload);
    }

    /// Takes a pod from its node. The new pod takes the place of the old one, which may itself be new.
    fn remove(&mut self, pod: PodId, eviction: Option<Eviction>) {
        let workload = self.cluster.pods[pod].workload;
        let old = self.new_pods.insert(pod, NewPod { eviction, ..NewPod::default() }).unwrap_or_default();
        self.workloads[workload].starting -= usize::from(old.ready_at.is_some());
        self.workloads[workload].settling -= usize::from(old.steady_at.is_some());
        self.evictions.push((self.now, pod));
        self.cluster.leave(pod);
    }

    /// Makes room for a new pod as the scheduler does, unless that needs a pod which the run protects. It would pause instead.
    fn preempt_for(&mut self, pod: PodId) {
        let Some(eviction) = self.new_pods.get(&pod).and_then(|new| new.eviction) else { return };
        let Some((node, victims)) = self.cluster.victims(pod) else { return };
        let (drained, ms) = (self.records[eviction.record].node, self.records[eviction.record].timeout);
        for victim in victims {
            let workload = self.cluster.pods[victim].workload;
            self.seen.workloads[workload].timeout.get_or_insert(DrainTimeout { ms, node: drained });
            if self.cluster.is_needed(victim) {
                return self.note_disruption(victim, pod, drained);
            }
            let own = &self.cluster.workloads[workload];
            if own.is_awaited && (own.is_stateful || own.has_budget) && !own.may_be_preempted {
                self.preempted.push((victim, pod, drained));
            }

            self.remove(victim, Some(eviction));
            self.note_eviction(victim, eviction.record);
            if self.cluster.pods[victim].is_replaced {
                self.schedule(0, TimelineEvent::Created(victim));
            }
            self.note_loss(workload, drained);
            self.workload_changed(workload);
        }
        self.unschedulable.pop();
        self.workloads[self.cluster.pods[pod].workload].unschedulable -= 1;
        self.start(pod, node);
    }

    fn note_disruption(&mut self, victim: PodId, by: PodId, drained: NodeId) {
        let workload = self.cluster.pods[victim].workload;
        self.seen.preemptions.insert(workload, self.cluster.pods[by].workload);
        self.note_pause(workload, PauseCause::Preempted, drained);
    }

    /// Adds the eviction of a pod to the record of its drain, if the pod is lost or leaves its workload short.
    fn note_eviction(&mut self, pod: PodId, record: DrainId) {
        let state = &self.cluster.pods[pod];
        let workload = state.workload;
        let counts = &self.cluster.workloads[workload];
        let [_, refused_as_unmanaged] = &state.refusals;

        if !state.is_replaced && refused_as_unmanaged.is_some() {
            let forecast = &mut self.records[record].forecast;
            // A blocked drain refuses the pod, so it stays.
            if forecast.verdict != DrainVerdict::Blocked {
                forecast.deleted.push(state.name.clone());
            }
        } else if (state.is_ready && counts.ready == 0 && !counts.is_job)
            || self.records[record].short.contains_key(&workload)
        {
            self.note_shortage(record, workload);
        }
    }

    /// Notes that a pod is not on a cordoned node any more.
    pub(super) fn release(&mut self, pod: PodId) {
        let pod = &self.cluster.pods[pod];
        let reserved = &mut self.workloads[pod.workload].reserved;
        *reserved = reserved.saturating_sub(usize::from(pod.is_healthy()));
    }

    /// Returns a node to service, where some of the waiting pods then start.
    pub(super) fn reopen(&mut self, node: NodeId) {
        let state = &mut self.cluster.placement.nodes[node];
        state.is_out = !state.comes_back;
        self.due.append(&mut self.awaiting_room);

        let mut waiting = self.take_unschedulable();
        if self.pace == Pace::Fast {
            self.sort_by_luck(&mut waiting);
        }
        for pod in waiting {
            if self.cluster.placement.fits(&self.cluster.pods[pod].demand, node) {
                self.start(pod, node);
            } else {
                self.add_unschedulable(pod);
            }
        }

        // After a preemption, a member that finds no place even now would stop a later drain, or the last wait.
        if self.drained.keys().all(|node| !self.cluster.placement.nodes[*node].is_out) {
            for (victim, by, drained) in std::mem::take(&mut self.preempted) {
                let is_member =
                    |pod: &PodId| self.cluster.pods[*pod].workload == self.cluster.pods[victim].workload;
                if self.unschedulable.iter().any(|pod| is_member(pod) && self.new_pods.contains_key(pod)) {
                    self.note_disruption(victim, by, drained);
                }
            }
        }
    }

    pub(super) fn apply(&mut self, change: TimelineEvent) {
        match change {
            TimelineEvent::Created(pod) => self.create(pod, &self.cluster.answering()),
            TimelineEvent::Scheduled => self.place_created(),
            TimelineEvent::Ready(pod) => self.become_ready(pod),
            TimelineEvent::Steady(pod) => {
                if self.new_pods.entry(pod).or_default().steady_at.take_if(|at| *at == self.now).is_some() {
                    let workload = self.cluster.pods[pod].workload;
                    self.workloads[workload].settling -= 1;
                    self.workload_changed(workload);
                }
            }
            TimelineEvent::Ended(workload) => {
                self.workloads[workload].ending -= 1;
                self.workload_changed(workload);
            }
            TimelineEvent::Look(node) => {
                self.due.insert(node);
            }
        }
    }

    /// Creates a new pod, unless a webhook refuses it. It gets its node after all evictions of this moment.
    fn create(&mut self, pod: PodId, answering: &[bool]) {
        if self.cluster.silent_webhook(pod, answering).is_some() {
            self.refused.push(pod);
            return self.note_waiting(pod);
        }

        if self.created.is_empty() {
            self.schedule(0, TimelineEvent::Scheduled);
        }
        self.created.push(pod);
    }

    fn place_created(&mut self) {
        let mut created = std::mem::take(&mut self.created);
        self.sort_by_luck(&mut created);

        for pod in created {
            if !self.place(pod) {
                self.preempt_for(pod);
            }
            if self.cluster.pods[pod].node.is_none() {
                self.note_waiting(pod);
                self.workload_changed(self.cluster.pods[pod].workload);
            }
        }
    }

    /// Among equal priorities, chance decides who gets scarce room. So the pods of PDBs come first at one pace, and otherwise last.
    fn sort_by_luck(&self, pods: &mut [PodId]) {
        pods.sort_by_key(|pod| {
            let pod = &self.cluster.pods[*pod];
            (Reverse(pod.priority), pod.budgets.is_empty() == (self.pace == Pace::Fast))
        });
    }

    /// Notes a possible pause for the workloads that have competed for room. In another order, the scheduler can leave gaps
    /// that are too small for their last pod.
    pub(super) fn note_tight_fits(&mut self) {
        let has_rival = self.without_room.len() > 1;
        for (workload, (pod, node)) in std::mem::take(&mut self.without_room) {
            let is_known = self.seen.pauses.keys().any(|(other, _)| *other == workload);
            let is_tight = self.cluster.placement.is_tight(&self.cluster.pods[pod].demand);
            if has_rival && is_tight && !is_known && self.cluster.workloads[workload].is_awaited {
                self.note_pause(workload, PauseCause::Displaced, node);
            }
        }
    }

    /// Starts a new pod on a node. Returns false if no node has room.
    pub(super) fn place(&mut self, pod: PodId) -> bool {
        let node = self.cluster.placement.find(&self.cluster.pods[pod].demand);
        match node {
            Some(node) => self.start(pod, node),
            None => self.add_unschedulable(pod),
        }
        node.is_some()
    }

    pub(super) fn add_unschedulable(&mut self, pod: PodId) {
        self.unschedulable.push(pod);
        self.workloads[self.cluster.pods[pod].workload].unschedulable += 1;
        self.seen.workloads[self.cluster.pods[pod].workload].lacks_room = true;
    }

    pub(super) fn take_unschedulable(&mut self) -> Vec<PodId> {
        for pod in &self.unschedulable {
            self.workloads[self.cluster.pods[*pod].workload].unschedulable -= 1;
        }
        std::mem::take(&mut self.unschedulable)
    }

    /// Adds why a new pod cannot start to the record of the drain that has evicted the old one.
    fn note_waiting(&mut self, pod: PodId) {
        let Some(Eviction { record, .. }) = self.new_pods.get(&pod).and_then(|new| new.eviction) else {
            return;
        };
        let workload = self.cluster.pods[pod].workload;

        if !self.cluster.placement.is_pinned(&self.cluster.pods[pod].demand) {
            self.without_room.insert(workload, (pod, self.records[record].node));
        } else if self.records[record].comes_back {
            self.seen.workloads[workload].until_back = true;
        }
        if self.note_shortage(record, workload).why.is_empty() {
            let why = self.why_waiting(pod);
            self.note_shortage(record, workload).why = why;
        }
    }

    /// Returns why a new pod cannot start.
    pub(super) fn why_waiting(&self, pod: PodId) -> String {
        match self.cluster.silent_webhook(pod, &self.cluster.answering()) {
            Some(webhook) => no_answer(webhook),
            None => self.cluster.placement.why_none(&self.cluster.pods[pod].demand),
        }
    }

    fn start_time(&self, workload: WorkloadIndex) -> u64 {
        self.pace.of_start(self.cluster.workloads[workload].start_ms())
    }

    fn start(&mut self, pod: PodId, node: NodeId) {
        let workload = self.cluster.pods[pod].workload;
        let time = self.start_time(workload);
        self.cluster.start(pod, node);
        self.new_pods.entry(pod).or_default().ready_at = Some(self.now + time);
        if self.cluster.workloads[workload].is_awaited {
            self.all_ready_at = self.all_ready_at.max(self.now + time);
        }

        self.workloads[workload].starting += 1;
        self.schedule(time, TimelineEvent::Ready(pod));
        self.workload_changed(workload);
    }

    /// Ends the start of a new pod. If it is healthy, it counts after it has settled.
    fn become_ready(&mut self, pod: PodId) {
        let new = self.new_pods.entry(pod).or_default();
        // Another drain can have evicted it during its start.
        if new.ready_at.take_if(|at| *at == self.now).is_none() {
            return;
        }

        self.cluster.end_start(pod);
        let state = &self.cluster.pods[pod];
        let workload = state.workload;
        self.workloads[workload].starting -= 1;
        if state.is_healthy() {
            let settle = self.cluster.workloads[workload].settle();
            let is_cordoned = state.node.is_some_and(|node| self.cluster.placement.nodes[node].is_out);
            new.steady_at = Some(self.now + settle);
            // The shortage that the eviction has caused ends now.
            if let Some(Eviction { at, record }) = new.eviction
                && let Some(shortage) = self.records[record].short.get_mut(&workload)
            {
                shortage.lasts_ms = shortage.lasts_ms.max(self.now - at);
            }

            self.workloads[workload].reserved += usize::from(is_cordoned);
            self.workloads[workload].settling += 1;
            self.workloads[workload].gained_at = Some(self.now);

            // The workload no longer has its lowest number of ready pods.
            self.seen.workloads[workload].lasts +=
                self.workloads[workload].lowest_since.take().map_or(0, |since| self.now - since);
            self.schedule(settle, TimelineEvent::Steady(pod));
            self.cluster.workloads[workload].note_healing();
        }
        self.workload_changed(workload);

        // The pod may answer a webhook that has refused other pods.
        if !self.refused.is_empty() {
            let answering = self.cluster.answering();
            for pod in std::mem::take(&mut self.refused) {
                self.create(pod, &answering);
            }
        }
    }

    /// Records the ready pods of a workload after an eviction from a node.
    fn note_loss(&mut self, workload: WorkloadIndex, node: NodeId) {
        let ready = self.cluster.workloads[workload].ready;
        let seen = &mut self.seen.workloads[workload];
        if ready < seen.lowest {
            seen.lowest = ready;
            seen.first = Some((self.now, node));
            seen.lasts = 0;
            self.workloads[workload].lowest_since = Some(self.now);
        } else if ready == seen.lowest && seen.first.is_some() {
            self.workloads[workload].lowest_since.get_or_insert(self.now);
        }
    }

    /// Wakes the steps that wait for a workload.
    pub(super) fn workload_changed(&mut self, workload: WorkloadIndex) {
        let state = &mut self.workloads[workload];
        let counts = &self.cluster.workloads[workload];
        if counts.ready >= counts.need && state.reserved == 0 {
            state.taken.clear();
        }
        state.changed_at = self.now;
        self.due.extend(std::mem::take(&mut state.waiting));
    }
}

pub(super) fn no_answer(webhook: &str) -> String {
    format!("webhook {webhook} is down, and pods cannot be created without it")
}
