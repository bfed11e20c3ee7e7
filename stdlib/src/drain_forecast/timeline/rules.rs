//! The part of kup in a timeline: the turn of a node, the rounds of its drain, and the recovery after it. These are the rules of
//! `applications`; the test `a_run_keeps_to_its_forecast` compares the two.

use std::collections::BTreeMap;

use super::{Change, Drain, Pause, Timeline, Timeout};
use crate::applications::rounds::NO_NODE;
use crate::drain_forecast::Pace;

/// The result of a look.
enum Next {
    End,
    /// It waits for this application.
    Await(usize),
    /// It waits for a time, or for another node.
    Sleep,
}

impl Timeline {
    /// Returns the place of the first node for which the fewest applications would have to wait.
    pub fn choose(&self, nodes: &[&str]) -> usize {
        let mut best = (usize::MAX, 0);
        for (place, name) in nodes.iter().enumerate() {
            let node = self.cluster.placement.node(name);
            best = best.min((node.map_or(0, |node| self.obstacles_to_turn(node, true).count()), place));
            if best.0 == 0 {
                break;
            }
        }
        best.1
    }

    /// Lets the step of a node continue as far as it can.
    pub(super) fn look(&mut self, node: usize) {
        let Some(mut task) = self.tasks.remove(&node) else { return };
        let next = match &mut task.drain {
            Some(drain) => self.continue_drain(node, drain),
            None => self.continue_recovery(node),
        };
        task.awaited = match next {
            Next::End => return self.ended.push(task.step),
            Next::Await(app) => {
                self.apps[app].waiting.insert(node);
                Some(app)
            }
            Next::Sleep => None,
        };
        self.tasks.insert(node, task);
    }

    fn pods_on(&self, node: usize) -> impl Iterator<Item = usize> {
        self.cluster.placement.nodes[node].pods.iter().copied().filter(|pod| !self.cluster.pods[*pod].stays)
    }

    /// Returns how many pods of an application have been Ready for long enough.
    fn steady(&self, app: usize) -> usize {
        self.cluster.apps[app].ready.saturating_sub(self.apps[app].settling)
    }

    /// Returns the applications that cannot spare their pods on a node. With `is_last`, all open lanes drain before it.
    fn obstacles_to_turn(&self, node: usize, is_last: bool) -> impl Iterator<Item = usize> {
        let mut own: BTreeMap<usize, usize> = BTreeMap::new();
        for pod in self.pods_on(node).map(|pod| &self.cluster.pods[pod]) {
            *own.entry(pod.app).or_default() += usize::from(pod.is_healthy());
        }
        let is_recovering = |node| self.tasks.get(node).is_some_and(|task| task.drain.is_none());
        let must_wait = move |(app, own): &(usize, usize)| {
            let state = &self.apps[*app];
            if *own == 0 {
                // A pod that replaces the one of another drain gets its time.
                return !self.cluster.apps[*app].has_budget && state.taken.keys().any(is_recovering);
            }
            let reserved = state.reserved + if is_last { state.expected } else { 0 };
            let counts = &self.cluster.apps[*app];
            counts.has_last_pod || !counts.can_spare(self.steady(*app), reserved, *own)
        };
        own.into_iter().filter(must_wait).map(|(app, _)| app)
    }

    fn continue_drain(&mut self, node: usize, drain: &mut Drain) -> Next {
        if drain.follows.is_some() {
            return Next::Sleep;
        }
        if !drain.is_cordoned {
            if let Some(app) = self.obstacles_to_turn(node, false).next() {
                return Next::Await(app);
            }
            self.cordon(node, drain);
        }
        if let Some(app) = self.evict_round(node, drain) {
            return Next::Await(app);
        }
        let (end, app) = drain.last_end;
        if end > self.now {
            self.schedule(end - self.now, Change::Look(node));
            return Next::Sleep;
        }
        self.check_timeout(node, drain, app, Pause::SlowStop);
        Next::End
    }

    fn cordon(&mut self, node: usize, drain: &mut Drain) {
        self.cluster.placement.nodes[node].is_out = true;
        self.stop_expecting(node);
        drain.is_cordoned = true;
        drain.timed_since = Some(self.now);
        drain.pods = self.pods_on(node).collect();
        let timeout = Timeout { ms: drain.options.timeout, node };
        for app in drain.pods.iter().map(|pod| self.cluster.pods[*pod].app) {
            let known = &mut self.seen.apps[app].timeout;
            *known = Some(known.map_or(timeout, |known| known.min(timeout)));
        }
        let deletes = [drain.options.emptydir, drain.options.unmanaged];
        for pod in &drain.pods {
            let mut refusals = self.cluster.pods[*pod].refusals.iter().zip(deletes);
            if refusals.any(|(refusal, deletes)| refusal.is_some() && deletes) {
                self.seen.wiped.entry(*pod).or_insert(node);
            }
        }
        let unmoved = drain.pods.iter().copied().filter(|pod| !self.new_pods.contains_key(pod));
        let unmoved = self.cluster.ready_by_app(unmoved);
        for (app, ready) in self.cluster.ready_by_app(drain.pods.iter().copied()) {
            self.apps[app].reserved += ready;
            self.apps[app].taken.extend(self.cluster.apps[app].is_awaited.then_some((node, ready)));
            let seen = &mut self.seen.apps[app];
            seen.most_on_node = seen.most_on_node.max(ready);
            seen.most_unmoved = seen.most_unmoved.max(unmoved.get(&app).copied().unwrap_or(0));
        }
        self.drained.entry(node).or_default().extend(&drain.pods);
        self.seen.most_nodes = self.seen.most_nodes.max(self.drained.len());
    }

    /// Evicts the pods that can leave now. Returns the application of one that stays.
    fn evict_round(&mut self, node: usize, drain: &mut Drain) -> Option<usize> {
        let answering = self.cluster.answering();
        let apps: Vec<usize> = drain.pods.iter().map(|pod| self.cluster.pods[*pod].app).collect();
        for app in &apps {
            if self.apps[*app].held_on.remove(&node) {
                self.check_timeout(node, drain, *app, Pause::Budget);
            }
        }
        drain.timed_since.get_or_insert(self.now);
        let mut has_round_wait = false;
        let mut has_budget_wait = false;
        for (pod, app) in std::mem::take(&mut drain.pods).into_iter().zip(&apps) {
            // An operator lifts its budget only while the application is complete.
            let is_complete = self.steady(*app) >= self.cluster.apps[*app].need;
            if drain.has_rounds && self.awaits_round(pod, node) {
                has_round_wait = true;
            } else if !self.cluster.allows(&self.cluster.pods[pod], is_complete) {
                has_budget_wait = true;
                self.apps[*app].held_on.insert(node);
            } else {
                self.evict(pod, node, drain, &answering);
                continue;
            }
            drain.pods.push(pod);
        }
        for app in apps {
            let state = &mut self.apps[app];
            state.held_since = state.held_since.or(Some(self.now)).filter(|_| !state.held_on.is_empty());
        }
        // With both kinds of waits, the pod that the drain reports decides whether its timeout runs.
        if has_round_wait && (!has_budget_wait || self.pace == Pace::Fast) {
            drain.timed_since = None;
        }
        for pod in drain.pods.iter().map(|pod| &self.cluster.pods[*pod]) {
            let of_budgets = pod.budgets.iter().flat_map(|budget| &self.cluster.budgets[*budget].apps);
            of_budgets.chain([&pod.app]).for_each(|app| _ = self.apps[*app].waiting.insert(node));
        }
        drain.pods.first().map(|pod| self.cluster.pods[*pod].app)
    }

    /// Returns whether kup keeps a pod until more pods of its application are ready.
    fn awaits_round(&mut self, pod: usize, node: usize) -> bool {
        let app = self.cluster.pods[pod].app;
        let counts = &self.cluster.apps[app];
        let state = &self.apps[app];
        let is_steady = self.new_pods.get(&pod).is_none_or(|new| new.steady_at.is_none());
        let others = self.steady(app).saturating_sub(usize::from(is_steady));
        let is_needed = counts.need > 1 && counts.floor().is_some_and(|floor| others < floor);
        if !self.cluster.pods[pod].is_healthy() || !is_needed {
            return false;
        }
        if state.ending > 0 || state.starting > 0 || counts.ready > others + 1 {
            return true;
        }
        // The missing pods find no node. Only the last pod waits for them.
        if counts.ready > 1 || counts.has_budget {
            return false;
        }
        let rest = (state.changed_at + NO_NODE.as_millis() as u64).saturating_sub(self.now);
        if rest > 0 {
            self.schedule(rest, Change::Look(node));
        }
        rest > 0 || self.drained.keys().any(|other| *other != node && self.could_take(*other, pod))
    }

    /// Returns whether a node that the run has cordoned may run a pod after its return.
    fn could_take(&self, node: usize, pod: usize) -> bool {
        let state = &self.cluster.placement.nodes[node];
        state.is_out
            && state.comes_back
            && self.cluster.placement.may_use(&self.cluster.pods[pod].demand, node)
    }

    /// Records a pause if a drain has used its time. The run then continues as if a person had resumed it at once.
    fn check_timeout(&mut self, node: usize, drain: &mut Drain, app: usize, cause: Pause) {
        // Drains that wait for the same budget have no queue, so one of them can lose against all the others.
        let unlucky = self.apps[app].held_since.filter(|_| self.pace == Pace::Slow && cause == Pause::Budget);
        let since = drain.timed_since.into_iter().chain(unlucky).min();
        if since.is_some_and(|since| self.now > since.saturating_add(drain.options.timeout)) {
            self.seen.pauses.entry((app, cause)).or_default().push(node);
            drain.timed_since = Some(self.now);
        }
    }

    fn continue_recovery(&mut self, node: usize) -> Next {
        let pods = self.drained.get(&node).into_iter().flatten();
        let apps: Vec<usize> = pods.map(|pod| self.cluster.pods[*pod].app).collect();
        let is_short = |app: &&usize| {
            let state = &self.apps[**app];
            let counts = &self.cluster.apps[**app];
            let of_others = state.taken.iter().filter(|(other, _)| **other != node).map(|(_, pods)| pods);
            let missing = counts.need.saturating_sub(self.steady(**app));
            counts.is_awaited
                && missing > 0
                && of_others.sum::<usize>().saturating_sub(state.reserved) < missing
        };
        if let Some(app) = apps.iter().find(is_short) {
            return Next::Await(*app);
        }
        self.drained.remove(&node);
        for app in apps {
            self.apps[app].taken.remove(&node);
            self.app_changed(app);
        }
        for (other, task) in &mut self.tasks {
            if task
                .drain
                .as_mut()
                .is_some_and(|drain| drain.follows.take_if(|first| *first == node).is_some())
            {
                self.due.insert(*other);
            }
        }
        Next::End
    }

    /// Helps a run in which all steps wait, and nothing will happen. Drains give way to each other as in a run. If that does not
    /// help, the run pauses, and the timeline continues as if a person had removed the cause.
    pub fn unblock(&mut self) {
        let answering = self.cluster.answering();
        std::mem::take(&mut self.homeless).into_iter().for_each(|pod| self.create(pod, &answering));
        if self.next_change().is_some() || self.give_way() {
            return;
        }
        let is_cordoned =
            |node: &&usize| self.tasks[*node].drain.as_ref().is_some_and(|drain| drain.is_cordoned);
        let is_awaiting = |node: &&usize| self.tasks[*node].awaited.is_some();
        let nodes = || self.tasks.keys();
        let node = nodes().find(is_cordoned).or(nodes().find(is_awaiting)).or(nodes().next()).copied();
        let Some((node, mut task)) = node.and_then(|node| self.tasks.remove_entry(&node)) else { return };
        let mut cause = Pause::NoNode;
        match &mut task.drain {
            Some(drain) if drain.is_cordoned => {
                for pod in std::mem::take(&mut drain.pods) {
                    let app = self.cluster.pods[pod].app;
                    if self.apps[app].held_on.remove(&node) {
                        self.apps[app].held_since = None;
                        cause = Pause::Blocked;
                    }
                    self.release(pod);
                    self.cluster.move_away(pod);
                    self.app_changed(app);
                }
                drain.timed_since = None;
            }
            Some(drain) if drain.follows.is_some() => drain.follows = None,
            Some(drain) => match task.awaited.filter(|app| self.cluster.apps[*app].has_last_pod) {
                Some(app) => {
                    self.cluster.apps[app].has_last_pod = false;
                    cause = Pause::LastPod;
                }
                None => self.cordon(node, drain),
            },
            None => {
                if let Some(app) = task.awaited {
                    self.cluster.apps[app].need = self.steady(app);
                }
            }
        }
        if let Some(app) = task.awaited {
            self.seen.pauses.entry((app, cause)).or_default().push(node);
        }
        self.tasks.insert(node, task);
        self.due.insert(node);
    }

    /// Uncordons the nodes whose drain keeps the first waiting drain from its end. Returns whether there were any.
    fn give_way(&mut self) -> bool {
        let is_homeless = |app: usize| self.homeless.iter().any(|pod| self.cluster.pods[*pod].app == app);
        let kept = self.tasks.iter().filter_map(|(node, task)| {
            let mut pods = task.drain.as_ref()?.pods.iter().copied();
            Some((*node, pods.find(|pod| is_homeless(self.cluster.pods[*pod].app))?))
        });
        let kept: Vec<(usize, usize)> = kept.collect();
        let Some(((first, pod), others)) = kept.split_first() else { return false };
        let others = others.iter().map(|(node, _)| *node).filter(|node| self.could_take(*node, *pod));
        let others: Vec<usize> = others.collect();
        for node in &others {
            let Some(task) = self.tasks.get_mut(node) else { continue };
            let Some(drain) = &mut task.drain else { continue };
            task.awaited = None;
            drain.is_cordoned = false;
            drain.follows = Some(*first);
            for pod in std::mem::take(&mut drain.pods) {
                let app = self.cluster.pods[pod].app;
                self.release(pod);
                self.apps[app].held_on.remove(node);
                self.apps[app].taken.remove(node);
            }
            self.reopen(*node);
            self.due.insert(*first);
        }
        !others.is_empty()
    }
}
