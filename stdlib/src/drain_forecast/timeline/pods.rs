//! The part of the cluster in a timeline: an evicted pod ends, and its controller creates a new one, which needs a node and some time.

use super::{Change, Drain, Timeline};

impl Timeline {
    /// Evicts a pod from a node. `answering` are the webhooks that answered before this round of evictions.
    pub(super) fn evict(&mut self, pod: usize, node: usize, drain: &mut Drain, answering: &[bool]) {
        let state = &self.cluster.pods[pod];
        let app = state.app;
        let is_replaced = state.is_replaced;
        let is_followed = state.is_followed;
        let surges = drain.has_rounds && self.cluster.apps[app].surges && !is_followed;
        let mut stop = self.pace.of_stop(drain.options.grace.unwrap_or(state.grace) * 1000);
        let new = self.new_pods.insert(pod, Default::default()).unwrap_or_default();
        self.apps[app].starting -= usize::from(new.ready_at.is_some());
        self.apps[app].settling -= usize::from(new.steady_at.is_some());
        self.release(pod);
        self.cluster.leave(pod);
        let other = surges.then(|| self.cluster.placement.find(&self.cluster.pods[pod].demand)).flatten();
        if let Some(other) = other {
            // The old pod serves until the new one counts.
            self.cluster.join(pod, other);
            self.seen.surged.insert(app);
            let start = self.start_time(app) + self.cluster.apps[app].settle();
            drain.timed_since = Some(self.now + start);
            stop += start;
        } else if is_replaced && is_followed {
            self.schedule(stop, Change::Created(pod));
        } else if is_replaced {
            self.create(pod, answering);
        }
        self.apps[app].ending += 1;
        self.schedule(stop, Change::Ended(app));
        drain.last_end = drain.last_end.max((self.now + stop, app));
        self.note_loss(app, node);
        self.app_changed(app);
    }

    /// Notes that a pod is not on a cordoned node any more.
    pub(super) fn release(&mut self, pod: usize) {
        let pod = &self.cluster.pods[pod];
        let reserved = &mut self.apps[pod.app].reserved;
        *reserved = reserved.saturating_sub(usize::from(pod.is_healthy()));
    }

    /// Returns a node to service, where some of the waiting pods then start.
    pub(super) fn reopen(&mut self, node: usize) {
        let state = &mut self.cluster.placement.nodes[node];
        state.is_out = !state.comes_back;
        for pod in std::mem::take(&mut self.homeless) {
            match self.cluster.placement.fits(&self.cluster.pods[pod].demand, node) {
                true => self.start(pod, node),
                false => self.homeless.push(pod),
            }
        }
    }

    pub(super) fn apply(&mut self, change: Change) {
        match change {
            Change::Created(pod) => self.create(pod, &self.cluster.answering()),
            Change::Ready(pod) => self.become_ready(pod),
            Change::Steady(pod) => {
                if self.new_pods.entry(pod).or_default().steady_at.take_if(|at| *at == self.now).is_some() {
                    let app = self.cluster.pods[pod].app;
                    self.apps[app].settling -= 1;
                    self.app_changed(app);
                }
            }
            Change::Ended(app) => {
                self.apps[app].ending -= 1;
                self.app_changed(app);
            }
            Change::Look(node) => _ = self.due.insert(node),
        }
    }

    pub(super) fn create(&mut self, pod: usize, answering: &[bool]) {
        if self.cluster.silent_webhook(pod, answering).is_some() {
            return self.refused.push(pod);
        }
        match self.cluster.placement.find(&self.cluster.pods[pod].demand) {
            Some(node) => self.start(pod, node),
            None => self.homeless.push(pod),
        }
    }

    fn start_time(&self, app: usize) -> u64 {
        self.pace.of_start(self.cluster.apps[app].start_ms())
    }

    fn start(&mut self, pod: usize, node: usize) {
        let app = self.cluster.pods[pod].app;
        let time = self.start_time(app);
        self.cluster.start(pod, node);
        self.new_pods.entry(pod).or_default().ready_at = Some(self.now + time);
        if self.cluster.apps[app].is_awaited {
            self.all_ready_at = self.all_ready_at.max(self.now + time);
        }
        self.apps[app].starting += 1;
        self.schedule(time, Change::Ready(pod));
        self.app_changed(app);
    }

    fn become_ready(&mut self, pod: usize) {
        let new = self.new_pods.entry(pod).or_default();
        // Another drain can have evicted it during its start.
        if new.ready_at.take_if(|at| *at == self.now).is_none() {
            return;
        }
        self.cluster.end_start(pod);
        let state = &self.cluster.pods[pod];
        let app = state.app;
        self.apps[app].starting -= 1;
        if state.is_healthy() {
            let settle = self.cluster.apps[app].settle();
            let is_cordoned = state.node.is_some_and(|node| self.cluster.placement.nodes[node].is_out);
            new.steady_at = Some(self.now + settle);
            self.apps[app].reserved += usize::from(is_cordoned);
            self.apps[app].settling += 1;
            self.seen.apps[app].lasts +=
                self.apps[app].lowest_since.take().map_or(0, |since| self.now - since);
            self.schedule(settle, Change::Steady(pod));

            let counts = &mut self.cluster.apps[app];
            if counts.has_last_pod && counts.ready > 1 {
                counts.has_last_pod = false;
                counts.need = counts.ready;
            }
        }
        self.app_changed(app);
        if !self.refused.is_empty() {
            let answering = self.cluster.answering();
            std::mem::take(&mut self.refused).into_iter().for_each(|pod| self.create(pod, &answering));
        }
    }

    /// Records the ready pods of an application after an eviction from a node.
    fn note_loss(&mut self, app: usize, node: usize) {
        let ready = self.cluster.apps[app].ready;
        let seen = &mut self.seen.apps[app];
        if ready < seen.lowest {
            seen.lowest = ready;
            seen.first = Some((self.now, node));
            seen.lasts = 0;
            self.apps[app].lowest_since = Some(self.now);
        } else if ready == seen.lowest && seen.first.is_some() {
            self.apps[app].lowest_since.get_or_insert(self.now);
        }
    }

    /// Wakes the steps that wait for an application.
    pub(super) fn app_changed(&mut self, app: usize) {
        let state = &mut self.apps[app];
        let counts = &self.cluster.apps[app];
        if counts.ready >= counts.need && state.reserved == 0 {
            state.taken.clear();
        }
        state.changed_at = self.now;
        self.due.extend(std::mem::take(&mut state.waiting));
    }
}
