//! The wait of a node for its applications: what it shows, and when it gives up. The time limit begins again with each pod that
//! becomes ready, so a large workload can take as long as it needs.

use engine::problem::{Awaited, culprit::LastingProblem};
use k8s_openapi::api::core::v1::{Container, Pod};
use kube::api::{Api, ListParams};
use runtime::applications::OnWait;

use super::Watch;
use super::controller::parts;
use super::follow::Sight;
use super::overlap::Overlap;
use super::pods::WorkloadId;
use super::workloads::Moment;
use crate::finding::NOT_RECOVERED;
use crate::health::blame;
use crate::verb::*;

/// The time between two looks. They send no requests while pods are missing.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The time between two looks while the first list of the pods is on its way.
const MOMENT: Duration = Duration::from_millis(100);

/// How long a reason stays as it is. The numbers of a large workload change all the time, and each new reason is a record.
const SHOWN_FOR: Duration = Duration::from_secs(15);

/// How many pods of a workload kup reads to find out how many are stuck.
const MOST_READ: usize = 10;

/// The time limit on a node with GPUs, where a pod can load a model for long. No startup probe gets more.
const LONGEST: Duration = Duration::from_secs(2 * 3600);

/// The result of one look at the applications of a node.
pub(super) enum Look {
    /// The node can continue.
    Ready,
    /// kup does not know enough now.
    Unknown(Reason),
    Blocked(Obstacle),
}

/// Something that a node waits for.
pub(super) struct Obstacle {
    pub(super) subject: Subject,
    /// The name with which a user accepts it.
    pub(super) place: String,
    pub(super) reason: Reason,
    /// The name and the node of a pod that can show the cause. It is in the namespace of the place.
    pub(super) pod: Option<(String, Option<String>)>,
    /// When it last made progress.
    pub(super) since: Duration,
    /// Its own time limit, if that is longer than the usual one.
    pub(super) limit: Duration,
    /// Whether a user who accepts it gives up the last ready pod of a workload.
    pub(super) keeps_last_pod: bool,
    /// The findings that accept it; empty for `not-recovered`.
    pub(super) findings: Vec<Finding>,
}

/// The kind of an obstacle.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject {
    /// A workload, by its index.
    Workload(WorkloadId),
    /// A pod that stays on the node, the node itself, or the object of an operator.
    Other,
}

impl Obstacle {
    /// Creates an obstacle that is not a workload.
    pub(super) fn other(place: &str, reason: impl Into<Reason>) -> Obstacle {
        let place = place.to_string();
        let reason = reason.into();
        Obstacle {
            subject: Subject::Other,
            place,
            reason,
            pod: None,
            since: Duration::ZERO,
            limit: Duration::ZERO,
            keeps_last_pod: false,
            findings: Vec::new(),
        }
    }
}

/// The state of a wait.
#[derive(Default)]
pub(super) struct Wait {
    pub(super) began: Duration,
    /// Since when the objects of operators have been healthy.
    pub(super) healthy_since: Option<Duration>,
    /// How long it may make no progress, if its step has its own limit.
    pub(super) limit: Option<Duration>,
    pub(super) overlap: Overlap,
    /// The last reason, and when kup made it.
    shown: Option<(Reason, Duration)>,
    lasting: LastingProblem,
}

impl Watch {
    /// Begins a new wait for a node.
    pub(super) fn begin_wait(&self, node: &str) {
        self.state().waits.insert(node.to_string(), Wait { began: self.now(), ..Wait::default() });
    }

    /// Reads the wait of a node. A resumed step has none yet, so its wait begins now.
    pub(super) fn read_wait<T>(&self, node: &str, read: impl FnOnce(&Wait) -> T) -> T {
        let mut state = self.state();
        if let Some(wait) = state.waits.get(node) {
            return read(wait);
        }
        read(state.waits.entry(node.to_string()).or_insert(Wait { began: self.now(), ..Wait::default() }))
    }

    /// Returns when the wait of a node has begun.
    pub(super) fn start_of_wait(&self, node: &str) -> Duration {
        self.read_wait(node, |wait| wait.began)
    }

    /// Returns the look at a node if kup does not see the pods as they are since its wait began.
    pub(super) fn look_without_pods(&self, node: &str) -> Option<Look> {
        let began = self.start_of_wait(node);
        let state = self.state();
        match state.sight {
            Sight::Forbidden => Some(Look::Ready),
            _ => state.sight.problem(began).map(Look::Unknown),
        }
    }

    /// Looks at the applications of a node until it can continue.
    pub(super) async fn wait<F>(&self, node: &str, waiting: OnWait<'_>, look: impl Fn() -> F) -> Result<()>
    where
        F: Future<Output = Result<Look>>,
    {
        self.begin_wait(node);
        let mut last = Reason::default();
        while let Some((reason, again)) = self.judge(node, look().await).await? {
            if reason != last && !reason.is_empty() {
                waiting(reason.clone());
                last = reason;
            }
            self.session.ports.clock.sleep(again).await;
        }
        Ok(())
    }

    /// Returns why a node waits after a look, and the time until the next one. Fails if it has waited for too long.
    pub(super) async fn judge(&self, node: &str, look: Result<Look>) -> Result<Option<(Reason, Duration)>> {
        let usual = POLL_INTERVAL.max(Duration::from_millis(self.session.inventory.nodes.len() as u64));
        match look {
            Ok(Look::Ready) => Ok(None),
            Ok(Look::Unknown(reason)) if reason.is_empty() => Ok(Some((reason, MOMENT))),
            Ok(Look::Unknown(reason)) => Ok(Some((reason, usual))),
            Ok(Look::Blocked(obstacle)) => {
                let waited = self.now() - self.start_of_wait(node);
                // After a minute, a few seconds more do not matter.
                Ok(Some((self.explain(node, obstacle).await?, usual.max((waited / 60).min(SHOWN_FOR)))))
            }
            // An API server can be restarting.
            Err(failure) if failure.class == Class::Transient => Ok(Some((failure.reason(), 2 * usual))),
            Err(failure) => Err(failure),
        }
    }

    /// Returns the reason for an obstacle, with its causes. Fails if its time limit is over.
    pub(super) async fn explain(&self, node: &str, obstacle: Obstacle) -> Result<Reason> {
        // Keep a recent reason, because each new one is a record in the journal.
        let now = self.now();
        if let Some((reason, at)) = self.read_wait(node, |wait| wait.shown.clone())
            && now < at + SHOWN_FOR
        {
            return Ok(reason);
        }

        let stalled = now.saturating_sub(obstacle.since.max(self.start_of_wait(node)));
        let workload = if let Subject::Workload(index) = obstacle.subject { Some(index) } else { None };
        let mut limit = self.time_limit(node, &obstacle);

        let mut reason = obstacle.reason.clone();
        if let Some(index) = workload {
            // The next look uses the answer. Without one, kup keeps the last.
            let need = self.state().need(index);
            self.read_controllers(&[index], Moment::Wait).await.or_log();
            if self.state().need(index) < need {
                // After a scale-down, the obstacle may be gone.
                return Ok(reason.awaiting(Awaited::Applications));
            }
            if obstacle.pod.is_none() && stalled >= SHOWN_FOR.min(limit) {
                reason = reason.because(self.failed_create(index).await);
            }
        }

        // Add the cause that a pod shows.
        if let Some((name, its_node)) = &obstacle.pod {
            let (namespace, ..) = parts(&obstacle.place);
            // Most pods start within seconds, and need no explanation.
            let pod =
                if stalled >= SHOWN_FOR.min(limit) { self.read_pod(namespace, name).await } else { None };
            let on = its_node.as_ref().map(|its_node| format!(" on {its_node}")).unwrap_or_default();
            let unready = match &pod {
                Some(pod) => blame::unready(&self.session, pod).await,
                None => None,
            };
            reason = reason.because(
                unready.unwrap_or_else(|| format!("pod {namespace}/{name}{on} is not Ready").into()),
            );

            if let Some(pod) = &pod {
                // A pod gets at least the time that its startup probes allow.
                let allowed = startup_allowance(pod).min(LONGEST);
                limit = limit.max(allowed);
                if let Some(index) = workload {
                    let workload = &mut self.state().pods.workloads[index];
                    workload.start_allowed = allowed + workload.settle();
                }
            }
        }

        // A lasting problem of one pod is no reason to give up if the workload can recover anyway.
        let mut reason = reason.blaming(culprit_of(&obstacle.place));
        if reason.is_lasting()
            && self.can_recover_anyway(node, &obstacle).await
            && let Some(culprit) = &mut reason.culprit
        {
            culprit.waiting_helps = true;
        }

        // A pod that finds no other node needs the one that is drained.
        let is_homeless = obstacle.pod.as_ref().is_some_and(|(_, its_node)| its_node.is_none());
        let is_drained = self.state().notes.nodes.get(node).is_some_and(|note| !note.is_back);
        if is_homeless
            && is_drained
            && let Some(culprit) = &mut reason.culprit
        {
            culprit.blocks = node.to_string();
        }

        // Give up if waiting cannot help, or if the time is over.
        let lasting = self.state().waits.get_mut(node).map(|wait| wait.lasting.note(&reason, now));
        if let Some(Err(failure)) = lasting {
            return Err(not_recovered(&obstacle, failure));
        }

        if stalled >= limit {
            let failure = Failure::last(format!("no progress for {}", duration_value(limit)));
            return Err(not_recovered(&obstacle, failure.waiting_for(&reason)));
        }

        let reason = reason.awaiting(Awaited::Applications);
        if let Some(wait) = self.state().waits.get_mut(node) {
            wait.shown = Some((reason.clone(), now));
        }
        Ok(reason)
    }

    /// Returns how long an obstacle may make no progress.
    fn time_limit(&self, node: &str, obstacle: &Obstacle) -> Duration {
        let own = self.read_wait(node, |wait| wait.limit);
        let usual = own.unwrap_or(Duration::from_millis(self.settings.recovery_timeout_at(node)));
        let mut limit = usual.max(obstacle.limit);
        if let Subject::Workload(index) = obstacle.subject {
            limit = limit.max(self.state().pods.workloads[index].start_allowed);
        }

        let has_gpus = self.session.inventory.nodes.get(node).is_some_and(|node| node.gpu > 0);
        if has_gpus { limit.max(LONGEST) } else { limit }
    }

    /// Returns whether a workload can get the pods that it needs although some are stuck, because these were missing before.
    async fn can_recover_anyway(&self, node: &str, obstacle: &Obstacle) -> bool {
        let Subject::Workload(index) = obstacle.subject else { return false };
        let (spare, unready) = {
            let state = self.state();
            let lacked = state.notes.nodes.get(node).and_then(|note| note.lacked.get(&obstacle.place));
            let need = state.need(index).saturating_sub(lacked.copied().unwrap_or(0));
            let need = need.max(if obstacle.keeps_last_pod { 2 } else { 0 });
            let unready: Vec<String> =
                state.pods.unready(index).take(MOST_READ).map(|pod| pod.name.to_string()).collect();
            (state.pods.workloads[index].size().saturating_sub(need), unready)
        };
        if spare == 0 {
            return false;
        }

        let mut stuck = 0;
        for name in unready {
            let pod = self.read_pod(parts(&obstacle.place).0, &name).await;
            stuck += u32::from(pod.is_some_and(|pod| blame::is_stuck(&self.session, &pod)));
        }
        stuck <= spare
    }

    /// Reads a pod, if this is possible. The request is a list, because a role need not allow `get`.
    pub(super) async fn read_pod(&self, namespace: &str, name: &str) -> Option<Pod> {
        let pods = Api::<Pod>::namespaced(self.kube.clone(), namespace);
        let params = ListParams::default().fields(&format!("metadata.name={name}"));
        api::list("read a pod", &pods, params).await.or_log()?.pop()
    }
}

/// Returns how long the startup probes of a pod let it start.
pub(crate) fn startup_allowance(pod: &Pod) -> Duration {
    let seconds = |container: &Container| {
        let probe = container.startup_probe.as_ref()?;
        let tries =
            i64::from(probe.failure_threshold.unwrap_or(3)) * i64::from(probe.period_seconds.unwrap_or(10));
        u64::try_from(i64::from(probe.initial_delay_seconds.unwrap_or(0)) + tries).ok()
    };
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    Duration::from_secs(containers.filter_map(seconds).max().unwrap_or(0))
}

/// Blames the place of an obstacle, which is a node or has the name `NAMESPACE/KIND/NAME`.
fn culprit_of(place: &str) -> Culprit {
    if place.contains('/') { Culprit::workload(place) } else { Culprit::node(place) }
}

/// Adds the finding with which a user can accept an obstacle to a failure.
fn not_recovered(obstacle: &Obstacle, failure: Failure) -> Failure {
    if let Some(finding) = obstacle.findings.first() {
        return Failure {
            findings: obstacle.findings.clone(),
            pauses: true,
            ..failure.with_hint(finding.hint.clone())
        };
    }

    let finding = NOT_RECOVERED.at(&obstacle.place, &failure.message);
    let hint = if obstacle.keeps_last_pod {
        "kup will not evict its last ready pod; fix the workload, then resume the run. If you accept the finding, kup evicts that pod too"
    } else {
        "kup will not evict more of its pods; fix the workload or accept the finding, then resume the run"
    };
    let hint = Advice::join([&Advice::from(hint), &failure.hint]);
    Failure { findings: vec![finding], pauses: true, ..failure.with_hint(hint) }
}
