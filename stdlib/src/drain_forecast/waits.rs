//! The waits of a run for its applications, in the forecast: the turn of a node, the rounds of a drain, and the recovery after it.
//! The rules are those of `applications`.

use std::collections::{BTreeMap, HashMap};

use engine::plan::Plan;

use super::cluster::{App, Cluster};
use super::drains::Progress;
use crate::applications::{Controller, SETTLE, allowance};
use crate::finding::NOT_RECOVERED;

/// How long a new pod must be Ready before it counts, in milliseconds.
pub(super) const SETTLE_MS: u64 = SETTLE.as_millis() as u64;

impl App {
    /// Returns how many ready pods it keeps during drains, or `None` if only a disruption budget limits them.
    pub(super) fn floor(&self) -> Option<usize> {
        let spare = allowance(!self.is_stateful, self.need as u32) as usize;
        (self.is_awaited && self.need > 0)
            .then(|| if self.has_budget { 1 } else { self.need.saturating_sub(spare).max(1) })
    }

    /// Returns whether the drain of a node with `own` of its `ready` pods can begin. Other drains will take `reserved` of them.
    pub(super) fn can_spare(&self, ready: usize, reserved: usize, own: usize) -> bool {
        let has_enough = |floor| (reserved == 0 && ready >= self.need) || ready >= floor + reserved + own;
        self.has_budget || self.floor().is_none_or(has_enough)
    }

    /// Returns the name with which a person accepts it as it is.
    pub(super) fn finding(&self) -> String {
        NOT_RECOVERED.at(&self.workload, "").name()
    }

    /// Returns how long a pod needs until it is Ready, in milliseconds.
    pub(super) fn start_ms(&self) -> u64 {
        self.start.unwrap_or_default() * 1000
    }

    /// Returns how long a new pod must be Ready before it counts, in milliseconds.
    pub(super) fn settle(&self) -> u64 {
        self.min_ready.max(SETTLE_MS)
    }
}

impl Cluster {
    /// Lets the forecast wait for applications if `waits`, as a run with `health=wait` does. `controllers` has the Deployments and
    /// StatefulSets by `namespace/name`.
    pub(super) fn expect_waits(
        &mut self,
        waits: bool,
        controllers: &HashMap<String, Controller>,
        surge: bool,
    ) {
        for app in self.apps.values_mut().filter(|app| app.moves) {
            let controller = controllers.get(&app.name);
            app.is_awaited =
                waits && !app.is_ignored && controller.is_none_or(|controller| !controller.is_ignored);
            app.wanted = controller.and_then(|controller| controller.wanted).map(|wanted| wanted as usize);
            app.min_ready = controller.map_or(0, |controller| controller.min_ready.as_millis() as u64);
            app.surges = !app.is_stateful && controller.is_some_and(|controller| controller.surges(surge));
        }
    }

    /// Finds the applications whose last ready pod a run keeps. Returns the accepted findings with which the plan gives some up.
    pub(super) fn find_last_pods(&mut self, plan: &Plan) -> Vec<String> {
        let mut ready = vec![0; self.apps.len()];
        for pod in &self.pods {
            ready[pod.app] += usize::from(pod.is_ready && pod.is_replaced);
        }

        // During a rollout, a Deployment is several applications.
        let mut totals: HashMap<String, (usize, usize)> = HashMap::new();
        for (app, ready) in self.apps.values().zip(&ready).filter(|(app, _)| app.is_awaited) {
            let (all_ready, all_pods) = totals.entry(app.workload.clone()).or_default();
            *all_ready += ready;
            *all_pods += app.pods;
        }

        let mut accepted = Vec::new();
        for (app, ready) in self.apps.values_mut().zip(ready) {
            let Some((1, pods)) = totals.get(&app.workload) else { continue };
            if ready == 0 || app.wanted.unwrap_or(*pods) < 2 {
                continue;
            }
            if plan.acceptance(&app.finding()).is_some() {
                accepted.push(app.finding());
            } else {
                app.has_last_pod = true;
            }
        }
        accepted
    }

    /// Returns whether a pod must stay until more pods of its application are ready.
    pub(super) fn awaits_round(&self, pod: usize) -> bool {
        let pod = &self.pods[pod];
        let app = &self.apps[pod.app];
        pod.is_healthy() && app.need > 1 && app.floor().is_some_and(|floor| app.ready <= floor)
    }

    /// Counts the ready pods of each application among some pods.
    pub(super) fn ready_by_app(&self, pods: impl Iterator<Item = usize>) -> BTreeMap<usize, usize> {
        let mut counts = BTreeMap::new();
        for pod in pods.map(|pod| &self.pods[pod]).filter(|pod| pod.is_healthy() && !pod.stays) {
            *counts.entry(pod.app).or_default() += 1;
        }
        counts
    }
}

impl Progress {
    /// Begins the drains whose applications can spare their pods. Returns whether there were any.
    pub(super) fn give_turns(&mut self) -> bool {
        let mut is_any = false;
        if self.active.iter().all(|active| active.waits_since.is_none()) {
            return false;
        }
        let mut reserved =
            self.cluster.ready_by_app(self.active.iter().flat_map(|active| active.pods.iter().copied()));
        for at in 0..self.active.len() {
            if self.active[at].waits_since.is_none() {
                continue;
            }
            let own = self
                .cluster
                .ready_by_app(self.cluster.placement.nodes[self.active[at].node].pods.iter().copied());
            let must_wait = |(app, own): &(&usize, &usize)| {
                let reserved = reserved.get(*app).copied().unwrap_or(0);
                let app = &self.cluster.apps[**app];
                !app.can_spare(app.ready, reserved, **own)
            };
            match own.iter().find(must_wait) {
                Some((app, _)) => self.active[at].awaited = Some(*app),
                None => {
                    own.into_iter().for_each(|(app, pods)| *reserved.entry(app).or_default() += pods);
                    self.cordon(at);
                    is_any = true;
                }
            }
        }
        is_any
    }

    /// Returns whether a drain waits for a pod of an application.
    pub(super) fn awaits(&self, app: usize) -> bool {
        self.active.iter().any(|active| active.awaited == Some(app))
    }

    /// Records how long the applications of a node need after its return, and how long they were down.
    pub(super) fn note_recovery(&mut self, node: usize) {
        let Some((forecast, pods)) = self.moved.remove(&node) else { return };
        let forecast = &mut self.drains[forecast];
        let pods = pods.into_iter();
        let mut steady = self.now;
        for (pod, evicted) in pods {
            let Some(ready) = self.ready_at.get(&pod).copied().filter(|ready| *ready >= evicted) else {
                continue;
            };
            let app = &self.cluster.apps[self.cluster.pods[pod].app];
            steady = steady.max(if app.is_awaited { ready + SETTLE_MS } else { 0 });
            let own = forecast.short.iter_mut().filter(|short| short.application == app.name);
            own.for_each(|short| short.lasts_ms = short.lasts_ms.max(ready - evicted));
        }
        forecast.recovery_ms = steady - self.now;
        // Other lanes do not wait for this one.
        if self.active.is_empty() && self.moved.is_empty() {
            self.wait_until(steady);
        }
    }
}
