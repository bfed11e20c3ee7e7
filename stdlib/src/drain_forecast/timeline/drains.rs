//! The part of kup in a timeline: the turn of a node, the rounds of its drain, and the recovery after it. The decisions come from
//! `workloads/rules.rs`, as in a run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Drain, DrainTimeout, DrainWait, PauseCause, Timeline, TimelineEvent};
use crate::drain_forecast::Pace;
use crate::drain_forecast::ids::{BudgetId, NodeId, PodId, WorkloadIndex};
use crate::drain_forecast::workload::ForecastWorkload;
use crate::node::drain::kubevirt;
use crate::node::drain::pods::VmMigration;
use crate::workloads::rules::{
    CordonDecision, EvictionDecision, MissingPodState, OtherDrains, OwnPods, PodFacts, WorkloadCounts,
};
use crate::workloads::urgency::most_urgent_first;

/// What a drain does next.
enum NextAction {
    End,
    /// It waits for this workload.
    Await(WorkloadIndex),
    /// It waits for a time, or for another node.
    Sleep,
}

/// The result of an attempt to evict a pod.
enum EvictionAttempt {
    Evicted,
    /// kup keeps it until more pods of its workload are ready.
    Kept,
    /// The API refuses the eviction.
    Held,
}

impl Timeline {
    /// Returns the place of the most urgent node for which the fewest workloads would have to wait, if possible one without Jobs.
    pub fn choose(&self, nodes: &[&str]) -> usize {
        let ids = Vec::from_iter(nodes.iter().map(|name| self.cluster.placement.node(name)));
        let moving = |node: &Option<NodeId>| {
            node.iter()
                .flat_map(|node| self.pods_on(*node))
                .map(|pod| self.cluster.pods[pod].workload)
                .collect()
        };
        let places = most_urgent_first(&Vec::from_iter(ids.iter().map(moving)), |index| {
            let workload = &self.cluster.workloads[index];
            (self.counts(index), Duration::from_millis(workload.start_ms() + workload.settle()))
        });

        let mut best = (usize::MAX, true, 0);
        for place in places {
            let node = ids[place];
            let has_job = self.cluster.awaited_pods.contains_key(nodes[place]);
            // The count ends when the node cannot win any more.
            let limit = best.0.saturating_add(usize::from(best.1 && !has_job));
            let obstacles = node.map_or(0, |node| self.obstacles_to_turn(node, true).take(limit).count());
            if obstacles == 0 && !has_job {
                return place;
            }
            if obstacles < limit {
                best = (obstacles, has_job, place);
            }
        }
        best.2
    }

    /// At the fast pace, the awaited Jobs finish before the first drain. So no stop is certain that depends on them.
    pub(super) fn finish_jobs_early(&mut self) {
        if self.pace != Pace::Fast {
            return;
        }
        for (node, awaited) in self.cluster.awaited_pods.clone().iter() {
            let Some(node) = self.cluster.placement.node(node) else { continue };
            for pod in Vec::from_iter(self.pods_on(node)) {
                if awaited.iter().any(|awaited| awaited.name == self.cluster.pods[pod].name) {
                    self.cluster.leave(pod);
                }
            }
        }
    }

    /// Begins the wait for the Jobs of a node that has just been cordoned.
    fn await_jobs(&mut self, node: NodeId, drain: &mut Drain) {
        let Some(awaited) = self.cluster.awaited_pods.get(self.cluster.placement.name(node)) else { return };
        drain.jobs_end = drain.jobs_end.max(self.now);
        for pod in awaited {
            let own_end = self.now + pod.wait_ms(self.pace);
            let first_end = *self.awaited_jobs.entry(pod.job_uid.clone()).or_insert(own_end);
            drain.jobs_end = drain.jobs_end.max(if pod.wait.is_default { first_end } else { own_end });
        }

        self.records[drain.record].jobs_ms += drain.jobs_end - self.now;
        drain.timed_since = Some(drain.jobs_end);
    }

    /// Lets the step of a node continue as far as it can.
    pub(super) fn look(&mut self, node: NodeId) {
        let Some(mut task) = self.tasks.remove(&node) else { return };
        let next = match (&mut task.drain, &task.early_wait) {
            (Some(drain), _) => self.continue_drain(node, drain),
            (None, Some(name)) => self.continue_early_wait(node, name),
            (None, None) => self.continue_recovery(node, task.began),
        };

        task.awaited = match next {
            NextAction::End => return self.ended.push(node),
            NextAction::Await(workload) => {
                self.workloads[workload].waiting.insert(node);
                Some(workload)
            }
            NextAction::Sleep => None,
        };
        self.tasks.insert(node, task);
    }

    pub(super) fn pods_on(&self, node: NodeId) -> impl Iterator<Item = PodId> {
        self.cluster.placement.nodes[node].pods.iter().copied().filter(|pod| !self.cluster.pods[*pod].stays)
    }

    /// Returns the numbers of a workload for the rules.
    pub(super) fn counts(&self, workload: WorkloadIndex) -> WorkloadCounts {
        let counts = self.cluster.workloads[workload].counts();
        let budgets = self.cluster.workloads[workload].selected.iter().flat_map(|(_, budgets)| budgets);
        let budgets = budgets.map(|id| &self.cluster.budgets[*id]).filter(|budget| !budget.is_listed());
        let spare = budgets.map(|budget| budget.spare()).min();
        WorkloadCounts {
            steady: counts.available.saturating_sub(self.workloads[workload].settling as u32),
            spare,
            ..counts
        }
    }

    /// Returns whether a ready pod has been Ready for long enough.
    pub(super) fn is_steady(&self, pod: PodId) -> bool {
        let is_any_settling = self.workloads[self.cluster.pods[pod].workload].settling > 0;
        !is_any_settling || self.new_pods.get(&pod).is_none_or(|new| new.steady_at.is_none())
    }

    /// Returns whether a workload has a pod on a node that is not Ready.
    fn is_starting(&self, workload: WorkloadIndex) -> bool {
        self.workloads[workload].starting > 0 || self.cluster.workloads[workload].broken > 0
    }

    /// Returns the workloads that cannot spare their pods on a node. For the choice of a lane, all open lanes drain before it.
    fn obstacles_to_turn(&self, node: NodeId, is_choice: bool) -> impl Iterator<Item = WorkloadIndex> {
        // This runs for each candidate of each turn. Sorting a short list is much faster than filling a map.
        let mut pods: Vec<(WorkloadIndex, PodId)> =
            self.pods_on(node).map(|id| (self.cluster.pods[id].workload, id)).collect();
        pods.sort_unstable_by_key(|(workload, _)| *workload);

        // Count the ready and the steady pods that each workload has on the node.
        let mut all = Vec::with_capacity(pods.len());
        for of_workload in pods.chunk_by(|(one, _), (other, _)| one == other) {
            let mut own = OwnPods::default();
            for (_, id) in of_workload {
                if self.cluster.pods[*id].is_healthy() {
                    own.ready += 1;
                    own.steady += u32::from(self.is_steady(*id));
                }
            }
            all.push((of_workload[0].0, own));
        }

        // Ask the rules. A task without a drain waits for the recovery of its node.
        let must_wait = move |(workload, own): &(WorkloadIndex, OwnPods)| {
            let state = &self.workloads[*workload];
            let reserved = state.reserved + if is_choice { state.expected } else { 0 };
            let is_recovering = |node: &NodeId| self.tasks.get(node).is_some_and(|task| task.drain.is_none());
            let others = OtherDrains { reserved: reserved as u32 };
            let is_awaited = || state.taken.keys().any(is_recovering);
            let counts = self.counts(*workload);
            (is_choice && counts.delays_drain(*own, others))
                || counts.cordon(*own, others, is_awaited) != CordonDecision::Proceed
        };
        all.into_iter().filter(must_wait).map(|(workload, _)| workload)
    }

    /// Lets a drain go as far as it can now: it waits for its turn, cordons the node, evicts pods, and waits for their end.
    fn continue_drain(&mut self, node: NodeId, drain: &mut Drain) -> NextAction {
        // It has given way to another drain, whose node must be back first.
        if drain.follows.is_some() {
            return NextAction::Sleep;
        }

        // Add the wait that ends now to the duration.
        let forecast = &mut self.records[drain.record].forecast;
        match drain.wait.take() {
            Some(DrainWait::Budget { since }) => forecast.ms += self.now - since,
            Some(DrainWait::Workloads { since }) => forecast.waits_ms += self.now - since,
            None => {}
        }

        if !drain.is_cordoned {
            let is_choice = false;
            let obstacle = self.obstacles_to_turn(node, is_choice).next();
            if let Some(workload) = obstacle {
                drain.wait = Some(DrainWait::Workloads { since: self.now });
                self.records[drain.record].awaited = Some(workload);
                return NextAction::Await(workload);
            }
            self.cordon(node, drain);
            self.await_jobs(node, drain);
        }
        if drain.jobs_end > self.now {
            self.schedule(drain.jobs_end - self.now, TimelineEvent::Look(node));
            return NextAction::Sleep;
        }

        self.evict_round(node, drain);
        if let Some(pod) = drain.pods.first() {
            return NextAction::Await(self.cluster.pods[*pod].workload);
        }

        // All pods are evicted, and the last one must still end.
        let Some((end, workload)) = drain.last_end else { return NextAction::End };
        if end > self.now {
            self.schedule(end - self.now, TimelineEvent::Look(node));
            return NextAction::Sleep;
        }
        self.check_timeout(node, drain, workload, PauseCause::SlowStop);
        NextAction::End
    }

    /// Takes a node out of service, and gives its drain the pods to evict.
    pub(super) fn cordon(&mut self, node: NodeId, drain: &mut Drain) {
        self.cluster.placement.nodes[node].is_out = true;
        self.stop_expecting(node);
        drain.is_cordoned = true;
        drain.timed_since = Some(self.now);
        drain.pods = self.pods_on(node).collect();

        let record = &mut self.records[drain.record];
        record.forecast.pods += drain.pods.len();
        // A drain that has given way cordons again, and has noted its refusals already.
        if record.forecast.rounds == 0 {
            record.note_refusals(&self.cluster, &drain.pods, &drain.options);
        }
        self.refuse_machines(drain);

        // Each workload keeps the shortest timeout of its drains.
        let timeout = DrainTimeout { ms: drain.options.timeout, node };
        for workload in drain.pods.iter().map(|pod| self.cluster.pods[*pod].workload) {
            let known = &mut self.seen.workloads[workload].timeout;
            *known = Some(known.map_or(timeout, |known| known.min(timeout)));
        }

        // Reserve the ready pods, as a run does.
        let unmoved = drain.pods.iter().copied().filter(|pod| !self.new_pods.contains_key(pod));
        let unmoved = self.cluster.ready_by_workload(unmoved);
        for (workload, ready) in self.cluster.ready_by_workload(drain.pods.iter().copied()) {
            self.workloads[workload].reserved += ready;
            if self.cluster.workloads[workload].is_awaited {
                self.workloads[workload].taken.insert(node, ready);
            }
            let seen = &mut self.seen.workloads[workload];
            seen.most_on_node = seen.most_on_node.max(ready);
            seen.most_unmoved = seen.most_unmoved.max(unmoved.get(&workload).copied().unwrap_or(0));
        }

        self.drained.entry(node).or_default().extend(&drain.pods);
    }

    /// Records the virtual machines whose eviction KubeVirt denies, and continues as if a person had moved them.
    fn refuse_machines(&mut self, drain: &mut Drain) {
        drain.pods.retain(|id| {
            let pod = &self.cluster.pods[*id];
            let Some(VmMigration::Denied(why)) = &pod.migration else { return true };
            self.records[drain.record].block(&pod.name, why, kubevirt::FIX.into());
            self.cluster.move_away(*id);
            false
        });
    }

    /// Returns the workloads whose pods leave a drained node before the others.
    pub(super) fn first_to_go(&self, drain: &Drain) -> BTreeSet<WorkloadIndex> {
        // By workload, its ready pods on the node, and how many pods its budget can spare.
        let mut budgeted: BTreeMap<WorkloadIndex, (u32, u32)> = BTreeMap::new();
        if drain.options.has_rounds && self.cluster.waits {
            for pod in drain.pods.iter().map(|pod| &self.cluster.pods[*pod]) {
                if pod.is_healthy()
                    && let Some(spare) = self.cluster.spare(pod)
                {
                    budgeted.entry(pod.workload).or_insert((0, spare)).0 += 1;
                }
            }
        }

        let mut first = BTreeSet::new();
        for (workload, (own, spare)) in budgeted {
            if self.counts(workload).goes_first(own, spare, || self.is_starting(workload)) {
                first.insert(workload);
            }
        }
        first
    }

    /// Returns whether a pod waits because the workloads in `first` go before it.
    pub(super) fn yields(&self, pod: PodId, first: &BTreeSet<WorkloadIndex>) -> bool {
        let pod = &self.cluster.pods[pod];
        !first.is_empty() && !first.contains(&pod.workload) && pod.is_healthy()
    }

    /// Evicts the pods that can leave now.
    fn evict_round(&mut self, node: NodeId, drain: &mut Drain) {
        // A wait for a budget ends here, and may have taken longer than the timeout.
        let workloads: Vec<WorkloadIndex> =
            drain.pods.iter().map(|pod| self.cluster.pods[*pod].workload).collect();
        for workload in &workloads {
            if self.workloads[*workload].held_on.remove(&node) {
                self.check_timeout(node, drain, *workload, PauseCause::Budget);
                drain.timed_since.take_if(|_| self.workloads[*workload].gained_at == Some(self.now));
            }
        }
        drain.timed_since.get_or_insert(self.now);

        // Try each pod. Those that stay return to the list.
        let answering = self.cluster.answering();
        let first = self.first_to_go(drain);
        let kept: Vec<PodId> = drain.pods.iter().copied().filter(|pod| !self.yields(*pod, &first)).collect();
        let mut has_injector_wait = false;
        let mut has_round_wait = false;
        let mut has_budget_wait = false;
        for (pod, workload) in std::mem::take(&mut drain.pods).into_iter().zip(&workloads) {
            if let Some(awaited) = self.injector_hold(pod, drain, &kept) {
                has_injector_wait = true;
                has_round_wait |= self.awaited_injector(pod).is_some();
                self.workloads[awaited].waiting.insert(node);
            } else if !self.yields(pod, &first) {
                match self.try_to_evict(pod, node, drain, &answering) {
                    EvictionAttempt::Evicted => continue,
                    EvictionAttempt::Kept => {
                        has_round_wait = true;
                        self.records[drain.record].awaited = Some(*workload);
                    }
                    EvictionAttempt::Held => {
                        has_budget_wait = true;
                        self.workloads[*workload].held_on.insert(node);
                    }
                }
            }
            drain.pods.push(pod);
        }

        // The first try is a round. A later one counts only if it evicts a pod, and time has passed.
        let has_evicted = drain.pods.len() < workloads.len();
        if drain.last_round.is_none_or(|at| has_evicted && at < self.now) {
            drain.last_round = Some(self.now);
            self.records[drain.record].forecast.rounds += 1;
        }
        if has_evicted && (has_injector_wait || !first.is_empty()) {
            // The other pods may be free to follow.
            self.due.insert(node);
        }

        // The timeout stops while kup itself keeps a pod. If a budget also holds one, it depends on the pod that the drain reports,
        // so only the fast pace assumes that it stops.
        if has_round_wait && (!has_budget_wait || self.pace == Pace::Fast) {
            drain.timed_since = None;
        }
        if has_budget_wait {
            drain.wait = Some(DrainWait::Budget { since: self.now });
        } else if has_round_wait || has_injector_wait {
            drain.wait = Some(DrainWait::Workloads { since: self.now });
        }

        // Look again when the workload of a remaining pod changes, or another one with the same budget.
        for pod in drain.pods.iter().map(|pod| &self.cluster.pods[*pod]) {
            let of_budgets = pod.budgets.iter().flat_map(|budget| &self.cluster.budgets[*budget].workloads);
            for workload in of_budgets.chain([&pod.workload]) {
                self.workloads[*workload].waiting.insert(node);
            }
        }
    }

    /// Evicts a pod if the rules and the API allow it. `answering` says for each webhook whether it answered before this round.
    fn try_to_evict(
        &mut self,
        pod: PodId,
        node: NodeId,
        drain: &mut Drain,
        answering: &[bool],
    ) -> EvictionAttempt {
        // Ask the rules. `successor` is the node of a new pod that starts before this one ends.
        let mut successor = None;
        match self.decide(pod, drain) {
            EvictionDecision::Evict => {}
            EvictionDecision::Surge if self.cluster.allows_with_second_pod(pod) => {
                successor = self.node_for_successor(pod, node, answering);
            }
            EvictionDecision::Surge => {}
            // A wait would not help, because no drained node can run the new pod after its return.
            EvictionDecision::NoNode if !self.is_node_expected(pod, node) => {}
            EvictionDecision::Wait(Some(time)) => {
                self.schedule(time.as_millis() as u64, TimelineEvent::Look(node));
                return EvictionAttempt::Kept;
            }
            EvictionDecision::NoNode => {
                self.awaiting_room.insert(node);
                return EvictionAttempt::Kept;
            }
            EvictionDecision::Wait(None) | EvictionDecision::Delay(_) | EvictionDecision::Hold => {
                return EvictionAttempt::Kept;
            }
        }

        // The rules let the pod go, but the API can still refuse.
        let state = &self.cluster.pods[pod];
        let is_lifted = false;
        if successor.is_none() && !self.cluster.allows(state, is_lifted) {
            if let Some(budget) = self.cluster.bypassed_budget(pod, &drain.options) {
                if self.delays_deletion(budget, pod, node) {
                    return EvictionAttempt::Held;
                }
                self.evict(pod, node, None, drain, answering);
                return EvictionAttempt::Evicted;
            }

            self.records[drain.record].kept_by.extend(&state.budgets);
            // An operator may lift its budget.
            if !self.is_released(pod) {
                return EvictionAttempt::Held;
            }
        }

        // A virtual machine leaves only if it has a node to migrate to.
        if state.migration.is_some() {
            successor = self.node_for_successor(pod, node, answering);
            if successor.is_none() {
                return EvictionAttempt::Held;
            }
        }

        self.evict(pod, node, successor, drain, answering);
        EvictionAttempt::Evicted
    }

    /// Returns whether a pod of a bypassed PDB waits for the previous one.
    fn delays_deletion(&self, budget: BudgetId, pod: PodId, node: NodeId) -> bool {
        let ready_here = self.cluster.ready_by_workload(self.pods_on(node));
        for workload in &self.cluster.budgets[budget].workloads {
            let state = &self.workloads[*workload];
            let gone =
                state.taken.get(&node).unwrap_or(&0).saturating_sub(*ready_here.get(workload).unwrap_or(&0));
            let missing = MissingPodState {
                is_starting: self.is_starting(*workload),
                is_unschedulable: self.lacks_node(*workload),
                is_drained: !state.taken.is_empty(),
                ..MissingPodState::default()
            };

            let counts = WorkloadCounts {
                need: self.cluster.workloads[*workload].need as u32,
                ..self.counts(*workload)
            };
            let is_recovering =
                self.cluster.workloads[*workload].moves && counts.delays_deletion(missing, gone as u32);
            if state.ending > 0 || (is_recovering && self.cluster.pods[pod].is_healthy()) {
                return true;
            }
        }
        false
    }

    /// Asks the rules about a pod.
    fn decide(&self, pod: PodId, drain: &Drain) -> EvictionDecision {
        if !drain.options.has_rounds || !self.cluster.pods[pod].is_healthy() {
            return EvictionDecision::Evict;
        }

        let workload = self.cluster.pods[pod].workload;
        let state = &self.workloads[workload];
        let surges = self.cluster.surges(pod, drain.options.surge);
        let counts = self.counts(workload);
        let here = self.cluster.pods[pod].node.and_then(|node| state.taken.get(&node));
        let is_pinned = !counts.has_budget
            && here.is_some_and(|ready| *ready as u32 >= counts.need.max(2))
            && self.cluster.placement.is_pinned(&self.cluster.pods[pod].demand);

        let facts = PodFacts { is_steady: self.is_steady(pod), surges, is_pinned, ..PodFacts::default() };
        let missing = MissingPodState {
            is_ending: state.ending > 0,
            is_starting: self.is_starting(workload),
            is_unschedulable: self.lacks_node(workload),
            is_drained: state.taken.values().sum::<usize>() > state.reserved,
            quiet: Duration::from_millis(self.now - state.changed_at),
        };
        counts.eviction(facts, missing)
    }

    /// Returns whether the budgets of a pod let it go. An operator lifts its budget only while the workload is complete,
    /// unless that needs the drained node.
    pub(super) fn is_released(&self, pod: PodId) -> bool {
        let pod = &self.cluster.pods[pod];
        let is_complete =
            self.counts(pod.workload).steady as usize >= self.cluster.workloads[pod.workload].need;
        self.cluster.allows(pod, is_complete || self.cluster.placement.is_pinned(&pod.demand))
    }

    /// Returns a node for a new pod that starts while the old one still runs on `node`.
    fn node_for_successor(&mut self, pod: PodId, node: NodeId, answering: &[bool]) -> Option<NodeId> {
        if self.cluster.silent_webhook(pod, answering).is_some() {
            return None;
        }

        let found = self.cluster.placement.find(&self.cluster.pods[pod].demand);
        if found.is_none() {
            self.awaiting_room.insert(node);
        }
        found
    }

    /// Returns whether another drained node may run a pod of `node` after its return.
    fn is_node_expected(&self, pod: PodId, node: NodeId) -> bool {
        self.drained.keys().any(|other| *other != node && self.could_take(*other, pod))
    }

    /// Returns whether a node that the run has cordoned may run a pod after its return.
    pub(super) fn could_take(&self, node: NodeId, pod: PodId) -> bool {
        let state = &self.cluster.placement.nodes[node];
        state.is_out
            && state.comes_back
            && self.cluster.placement.may_use(&self.cluster.pods[pod].demand, node)
    }

    /// Records a pause if a drain has used its time. The run then continues as if a person had resumed it at once.
    fn check_timeout(&mut self, node: NodeId, drain: &mut Drain, workload: WorkloadIndex, cause: PauseCause) {
        if drain.timed_since.is_some_and(|since| self.now > since.saturating_add(drain.options.timeout)) {
            self.note_pause(workload, cause, node);
            self.records[drain.record].times_out = true;
            drain.timed_since = Some(self.now);
        }
    }

    /// Returns whether a workload lacks pods that the drain of a node has taken.
    pub(super) fn is_short(&self, workload: WorkloadIndex, node: NodeId) -> bool {
        let counts = self.counts(workload);
        let missing = counts.need.saturating_sub(counts.steady) as usize;
        if missing == 0 {
            return false;
        }

        let state = &self.workloads[workload];
        let of_others = state.taken.iter().filter(|(other, _)| **other != node).map(|(_, pods)| pods);
        of_others.sum::<usize>().saturating_sub(state.reserved) < missing
    }

    /// Waits for one workload, or for all if `name` is empty, while a node is drained. Other drains excuse no missing pod.
    fn continue_early_wait(&mut self, node: NodeId, name: &str) -> NextAction {
        let is_named = |workload: &ForecastWorkload| {
            workload.full_name.eq_ignore_ascii_case(name) || (name.is_empty() && workload.is_awaited)
        };
        if name.is_empty() || self.without_room.len() < 2 {
            let mut named = self.cluster.all_workloads().filter(|(_, workload)| is_named(workload));
            return named
                .find(|(_, workload)| workload.ready < workload.need)
                .map_or(NextAction::End, |(id, _)| NextAction::Await(id));
        }

        // Chance decides which of several workloads finds no room, so the plan only warns: this one loses at a single pace.
        let named = self.cluster.all_workloads().find(|(_, workload)| is_named(workload));
        if let Some((workload, _)) = named.filter(|_| self.pace == Pace::Fast) {
            self.note_pause(workload, PauseCause::EarlyWait, node);
        }
        NextAction::End
    }

    /// Waits until the workloads of a returned node have their pods again, and then ends its lane. `began` is the start of this wait.
    fn continue_recovery(&mut self, node: NodeId, began: u64) -> NextAction {
        let pods = self.drained.get(&node).into_iter().flatten();
        let workloads: Vec<WorkloadIndex> = pods.map(|pod| self.cluster.pods[*pod].workload).collect();
        if let Some(workload) = workloads.iter().find(|workload| self.is_short(**workload, node)) {
            return NextAction::Await(*workload);
        }

        if let Some(record) = self.last_records.remove(&node) {
            self.records[record].forecast.recovery_ms = self.now - began;
        }
        self.drained.remove(&node);
        for workload in workloads {
            self.workloads[workload].taken.remove(&node);
            self.workload_changed(workload);
        }

        // The drains that have given way to this node can start again.
        for (other, task) in &mut self.tasks {
            if let Some(drain) = &mut task.drain
                && drain.follows == Some(node)
            {
                drain.follows = None;
                self.due.insert(*other);
            }
        }
        NextAction::End
    }
}
