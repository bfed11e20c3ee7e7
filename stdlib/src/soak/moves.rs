//! `canary_pods`: moves one replica of each replicated, stateless Deployment back to the canaries. kup gives the other nodes a soft
//! taint, and evicts each chosen pod once. The scheduler may still prefer another node, so kup reports where the new pods are.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::plan::Step;
use engine::soak::{ChosenPod, SoakPhase, SoakReport};
use runtime::failed_read::retried;
use runtime::pod;

use super::{MOST_NAMED, Soak};
use crate::api::{self, ListSource};
use crate::args::DrainArgs;
use crate::node::drain::allowed_deletions::DrainPermissions;
use crate::node::drain::emptydir_and_jobs::DrainLosses;
use crate::node::drain::evict_request::{self, EvictionResult, EvictionTarget};
use crate::node::drain::pods::pods_on;
use crate::node::old_workers;
use crate::pod_owner::namespace_of;
use crate::verb::{Result, count, first_of, next_poll};
use crate::workloads::health::crashes;
use crate::workloads::{PodState, WorkloadWatch, canary, title};

/// How long the scheduler may need to see the taints.
const TAINT_DELAY: Duration = Duration::from_secs(1);

/// How long the taints stay for a new pod that has no node yet.
const SCHEDULING_TIME: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Workloads by what has happened to them.
#[derive(Default)]
struct MoveOutcomes(BTreeMap<String, Vec<String>>);

impl MoveOutcomes {
    fn add(&mut self, outcome: String, workload: &str) {
        self.0.entry(outcome).or_default().push(title(workload));
    }

    fn skip(&mut self, why: &str, workload: &str) {
        self.add(format!("not moved ({why})"), workload);
    }

    fn texts(&self) -> Vec<String> {
        self.0.iter().map(|(outcome, names)| format!("{outcome}: {}", first_of(names, MOST_NAMED))).collect()
    }
}

impl Soak<'_> {
    /// Chooses the newest pod of each workload that can spare one. It usually replaced the pod of the canary.
    pub(super) async fn choose(&self, workloads: &BTreeSet<String>) -> Result<SoakReport> {
        let mut pods = Vec::new();
        let mut outcomes = MoveOutcomes::default();
        if let Some(watch) = WorkloadWatch::of(self.cx) {
            canary::await_pods(watch).await?;
            let has_open_canary = self.has_open_canary().await?;
            for (workload, (name, node)) in canary::newest_pods(watch, workloads) {
                if canary::runs_on(watch, &workload, &self.task.nodes) {
                    continue;
                }
                let choice = match canary::why_immovable(watch, &workload).await? {
                    Some(why) => Err(why),
                    None if !has_open_canary => Err("the canary is not schedulable"),
                    None => self.evictable_uid(&workload, &name, &node).await?,
                };
                match choice {
                    Ok(uid) => pods.push(ChosenPod { workload, name, uid, node }),
                    Err(why) => outcomes.skip(why, &workload),
                }
            }
        }

        let mut parts = vec![match pods.len() {
            0 => "no pod to move back to the canary".to_string(),
            number => format!("moving {} back to {}", count(number, "pod"), self.canaries()),
        }];
        parts.extend(outcomes.texts());
        Ok(SoakReport { pods, ..self.task.report(SoakPhase::Moving, parts.join("; ")) })
    }

    async fn has_open_canary(&self) -> Result<bool> {
        let nodes = api::live_nodes(&api::client(&self.cx.ports)?).await?;
        Ok(nodes.iter().any(|node| self.task.nodes.contains(&node.name) && !node.is_unschedulable))
    }

    /// Returns the drain whose settings apply to the pods of a node: its own, or else that of a canary.
    fn drain_for(&self, node: &str) -> Option<&Step> {
        let of = |node: &str| {
            self.plan.ids().find(|id| self.plan.step(*id).drains() && self.plan.subject(*id) == Some(node))
        };
        let drain = of(node).or_else(|| self.task.nodes.iter().find_map(|canary| of(canary)))?;
        Some(self.plan.step(drain))
    }

    /// Returns the UID of a pod, or why a drain would not simply evict it.
    async fn evictable_uid(
        &self,
        workload: &str,
        name: &str,
        node: &str,
    ) -> Result<Result<String, &'static str>> {
        let pods = pods_on(&api::client(&self.cx.ports)?, node, ListSource::Cache).await?;
        let pod =
            pods.iter().find(|pod| pod.target.namespace == namespace_of(workload) && pod.target.name == name);
        let Some(pod) = pod else { return Ok(Err("its pods are changing")) };
        if pod::uid().as_ref() == Some(&pod.target.uid) {
            return Ok(Err("kup runs in it"));
        }

        let permissions = match self.drain_for(node) {
            Some(drain) => DrainPermissions::of_step(self.plan, drain, self.cx.ports.clock.wall())?,
            None => DrainPermissions::default(),
        };
        let mut losses = DrainLosses::default();
        losses.add(node, pod, &BTreeSet::new(), &permissions);
        Ok(if losses.refusal().is_some() { Err("emptyDir data") } else { Ok(pod.target.uid.clone()) })
    }

    /// Moves the chosen pods, and says where they are. After a failure, the run removes the taints as it stops.
    pub(super) async fn move_pods(&self) -> Result<Vec<String>> {
        let Some(watch) = WorkloadWatch::of(self.cx).filter(|_| !self.task.pods.is_empty()) else {
            return Ok(Vec::new());
        };

        // During a pause, a user can turn the setting off or exclude the canary.
        let ports = &self.cx.ports;
        let mut outcomes = MoveOutcomes::default();
        if self.plan.moves_canary_pods() && !self.task.nodes.is_empty() {
            canary::await_pods(watch).await?;
            crashes::refuse_crashes(watch).await?;
            retried(ports, || old_workers::steer_to(self.cx, &self.task.nodes)).await?;
            ports.clock.sleep(next_poll(self.cx, TAINT_DELAY)).await;

            let mut evicted = Vec::new();
            for pod in &self.task.pods {
                match self.evict(watch, pod).await? {
                    None => evicted.push(pod),
                    Some(why) => outcomes.skip(&why, &pod.workload),
                }
            }
            self.await_scheduler(watch, &evicted, &mut outcomes).await;
        }
        retried(ports, || old_workers::stop_steering(ports)).await?;
        Ok(outcomes.texts())
    }

    /// Evicts a pod, unless an earlier process has done so. Returns why it stays.
    async fn evict(&self, watch: &WorkloadWatch, pod: &ChosenPod) -> Result<Option<String>> {
        if !matches!(watch.pod_state(&pod.uid), PodState::Living) {
            return Ok(None);
        }
        // The choice can be older than a pause.
        if let Some(why) = retried(&self.cx.ports, || canary::why_immovable(watch, &pod.workload)).await? {
            return Ok(Some(why.to_string()));
        }

        let kube = api::client(&self.cx.ports)?;
        let namespace = namespace_of(&pod.workload).to_string();
        let target = EvictionTarget { uid: pod.uid.clone(), namespace, name: pod.name.clone() };
        let grace = self.drain_for(&pod.node).and_then(|drain| DrainArgs::of_planned(drain).grace_seconds());
        watch.evict(&pod.uid);
        let why = match evict_request::evict(&kube, &target, grace, None).await {
            EvictionResult::Accepted | EvictionResult::Gone => return Ok(None),
            EvictionResult::Later(why, _) | EvictionResult::Held(_, why, _) => why,
            EvictionResult::Refused(failure) => failure.message,
        };
        watch.keep(&pod.uid);
        Ok(Some(why))
    }

    /// Waits until the replacements of some pods have nodes, and adds these to the outcomes.
    async fn await_scheduler(
        &self,
        watch: &WorkloadWatch,
        evicted: &[&ChosenPod],
        outcomes: &mut MoveOutcomes,
    ) {
        let clock = &self.cx.ports.clock;
        let end = clock.now() + SCHEDULING_TIME;
        while clock.now() < end && !evicted.iter().all(|pod| canary::has_scheduled_replacement(watch, pod)) {
            clock.sleep(POLL_INTERVAL).await;
        }

        let newest = canary::newest_pods(watch, &evicted.iter().map(|pod| pod.workload.clone()).collect());
        for pod in evicted {
            let outcome =
                match newest.get(&pod.workload).filter(|_| canary::has_scheduled_replacement(watch, pod)) {
                    Some((_, node)) if self.task.nodes.contains(node) => format!("moved to {node}"),
                    Some((_, node)) => format!("scheduled on {node} instead"),
                    None => "not scheduled yet".to_string(),
                };
            outcomes.add(outcome, &pod.workload);
        }
    }

    pub(super) async fn await_moved_pods(&self) -> Result<()> {
        match (WorkloadWatch::of(self.cx), self.task.nodes.first()) {
            (Some(watch), Some(node)) if !self.task.pods.is_empty() => {
                canary::await_replacements(watch, node, &self.task.pods, self.waiting).await
            }
            _ => Ok(()),
        }
    }
}
