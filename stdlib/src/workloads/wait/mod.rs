//! The loop in which a step waits for workloads: what it shows, and when it gives up. The time limit begins again with each pod
//! that becomes Ready, so a large workload can take as long as it needs.

pub(crate) mod failed_create;
pub(super) mod obstacle;

use std::time::Duration;

use engine::problem::{Advice, Awaited, Failure, FailureClass, Reason, RootCause};
use engine::workload_history::{ExitKind, PodCrashes};
use k8s_openapi::api::core::v1::{Container, Pod};
use runtime::failed_read::OrLog;
use runtime::workloads::OnWait;

use self::failed_create::failed_create;
use self::obstacle::WaitObstacle;
use super::controller::parts;
use super::watch::WorkloadWatch;
use super::watch::pod_cache::{SETTLE, WorkloadId};
use super::watch::reads::ReadMoment;
use super::watch::state::{CacheStatus, WatchState};
use crate::api::ContainerExit;
use crate::finding::NOT_RECOVERED;
use crate::health::unready_pod;
use crate::verb::{Result, duration_value};

/// The time between two checks. They send no requests while pods are missing.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The time between two checks while the first list of the pods is on its way.
const MOMENT: Duration = Duration::from_millis(100);

/// How long a reason stays as it is. The numbers of a large workload change all the time, and each new reason is a record.
const SHOWN_FOR: Duration = Duration::from_secs(15);

/// How many pods of a workload kup reads to find out how many are stuck.
const MOST_READ: usize = 10;

/// The time limit on a node with GPUs, where a pod can load a model for long. No startup probe gets more.
const LONGEST: Duration = Duration::from_secs(2 * 3600);

/// The result of one check of the workloads of a node.
pub(crate) enum WorkloadReadiness {
    /// The node can continue.
    Ready,
    /// kup does not know enough now.
    Unknown(Reason),
    Blocked(WaitObstacle),
}

/// The result of one poll of `wait pods` or `wait workloads`.
pub(crate) enum WaitOutcome {
    Waits(Reason),
    /// The warnings name the workloads that lack pods, and why kup does not wait for them.
    Passes(Vec<String>),
}

/// Returns the result of a check if the pod cache is older than the wait of a node.
pub(crate) fn stale_cache(watch: &WorkloadWatch, node: &str) -> Option<WorkloadReadiness> {
    let began = watch.start_of_wait(node);
    let state = watch.state();
    match state.status {
        CacheStatus::Forbidden => Some(WorkloadReadiness::Ready),
        _ => state.status.problem(began).map(WorkloadReadiness::Unknown),
    }
}

/// Repeats a check until a node can continue.
pub(crate) async fn wait_until_ready<F: Future<Output = Result<WorkloadReadiness>>>(
    watch: &WorkloadWatch,
    node: &str,
    waiting: OnWait<'_>,
    check: impl Fn() -> F,
) -> Result<()> {
    watch.begin_wait(node);
    let mut last = Reason::default();
    while let Some((reason, again)) = next_wait(watch, node, check().await).await? {
        if reason != last && !reason.is_empty() {
            waiting(reason.clone());
            last = reason;
        }
        watch.sleep(again).await;
    }
    Ok(())
}

/// Returns why a node waits after a check, and the time until the next one. Fails if it has waited for too long.
pub(crate) async fn next_wait(
    watch: &WorkloadWatch,
    node: &str,
    check: Result<WorkloadReadiness>,
) -> Result<Option<(Reason, Duration)>> {
    let usual = POLL_INTERVAL.max(Duration::from_millis(watch.session.inventory.nodes.len() as u64));
    match check {
        Ok(WorkloadReadiness::Ready) => Ok(None),
        Ok(WorkloadReadiness::Unknown(reason)) if reason.is_empty() => Ok(Some((reason, MOMENT))),
        Ok(WorkloadReadiness::Unknown(reason)) => Ok(Some((reason, usual))),
        Ok(WorkloadReadiness::Blocked(obstacle)) => {
            let waited = watch.now() - watch.start_of_wait(node);
            // After a minute, a few seconds more do not matter.
            Ok(Some((explain(watch, node, obstacle).await?, usual.max((waited / 60).min(SHOWN_FOR)))))
        }
        // An API server can be restarting.
        Err(failure) if failure.class == FailureClass::Transient => Ok(Some((failure.reason(), 2 * usual))),
        Err(failure) => Err(failure),
    }
}

/// Returns the reason for an obstacle, with its causes. Fails if its time limit is over.
pub(crate) async fn explain(watch: &WorkloadWatch, node: &str, obstacle: WaitObstacle) -> Result<Reason> {
    // Keep a recent reason, because each new one is a record in the journal.
    let now = watch.now();
    if let Some((reason, at)) = watch.read_wait(node, |wait| wait.shown.clone())
        && now < at + SHOWN_FOR
    {
        return Ok(reason);
    }

    let (outage_end, awaits_other) = outages_around(&watch.state(), &obstacle.place, now);
    let stalled = now.saturating_sub(obstacle.since.max(outage_end).max(watch.start_of_wait(node)));
    let mut limit = time_limit(watch, node, &obstacle);

    let mut reason = obstacle.reason.clone();
    if let Some(index) = obstacle.workload {
        // The next check uses the answer. Without one, kup keeps the last.
        let need = watch.state().need(index);
        watch.read_controllers(&[index], ReadMoment::Wait).await.or_log();
        if watch.state().need(index) < need {
            // After a scale-down, the obstacle may be gone.
            return Ok(reason.awaiting(Awaited::Workloads));
        }
        if obstacle.pod.is_none() && stalled >= SHOWN_FOR.min(limit) {
            reason = reason.because(failed_create(watch, index).await);
        }
    }

    // Add the cause that a pod shows.
    if let Some((name, its_node)) = &obstacle.pod {
        let (namespace, ..) = parts(&obstacle.place);
        // Most pods start within seconds, and need no explanation.
        let pod = if stalled >= SHOWN_FOR.min(limit) { watch.read_pod(namespace, name).await } else { None };
        let on = its_node.as_ref().map(|its_node| format!(" on {its_node}")).unwrap_or_default();
        let unready = match &pod {
            Some(pod) => unready_pod::unready(&watch.session, pod).await,
            None => None,
        };
        reason = reason
            .because(unready.unwrap_or_else(|| format!("pod {namespace}/{name}{on} is not Ready").into()));

        if let Some(pod) = &pod {
            // A pod gets at least the time that its startup probes allow.
            let allowed = startup_allowance(pod).min(LONGEST);
            limit = limit.max(allowed);
            if let Some(index) = obstacle.workload {
                let workload = &mut watch.state().pods.workloads[index];
                workload.start_allowed = allowed + workload.settle();
            }
        }
    }

    // A lasting problem of one pod is no reason to give up if the workload can recover anyway.
    let mut reason = reason.blaming(root_cause_of(&obstacle.place));
    if reason.is_lasting()
        && (awaits_other || can_recover_anyway(watch, node, &obstacle).await)
        && let Some(cause) = &mut reason.cause
    {
        cause.waiting_helps = true;
    }

    // A pod that finds no other node needs the one that is drained.
    let is_unschedulable = obstacle.pod.as_ref().is_some_and(|(_, its_node)| its_node.is_none());
    let is_drained = watch.state().notes.nodes.get(node).is_some_and(|note| !note.is_back);
    if is_unschedulable
        && is_drained
        && let Some(cause) = &mut reason.cause
    {
        cause.blocks = node.to_string();
    }

    // Give up if waiting cannot help, or if the time is over.
    let lasting = watch.state().waits.get_mut(node).map(|wait| wait.lasting.note(&reason, now));
    if let Some(Err(failure)) = lasting {
        return Err(not_recovered(&obstacle, failure));
    }

    if stalled >= limit {
        let failure = Failure::last(format!("no progress for {}", duration_value(limit)));
        return Err(not_recovered(&obstacle, failure.waiting_for(&reason)));
    }

    let reason = reason.awaiting(Awaited::Workloads);
    if let Some(wait) = watch.state().waits.get_mut(node) {
        wait.shown = Some((reason.clone(), now));
    }
    Ok(reason)
}

/// Returns when the run's last outage has ended, if the pods of a workload exit, and whether waiting may help them.
fn outages_around(state: &WatchState, name: &str, now: Duration) -> (Duration, bool) {
    let Some(index) = state.pods.id_of(name) else { return (Duration::ZERO, false) };
    // One crash can be chance. Crashes on unchanged nodes point to an outage outside the cluster.
    let is_external =
        |one: &PodCrashes| one.count > 0 && !one.on_changed_node && !state.notes.changes.has_new_server;
    let history = &state.pods.workloads[index].history;
    // A pod that usually runs for a while between its crashes is Ready again after the kubelet's backoff.
    let returns = history.habits.values().any(|uptime| *uptime > 2 * SETTLE.as_secs());
    let may_pass = returns || history.crashes.values().any(|one| one.count == 1 || is_external(one));

    // A container that exceeds its memory limit does not wait for another workload.
    let gives_up = |exit: &ContainerExit| exit.kind != ExitKind::OutOfMemory;
    if !may_pass && !state.pods.of(index).any(|pod| pod.exit.as_deref().is_some_and(gives_up)) {
        return (Duration::ZERO, false);
    }

    // Two broken workloads do not excuse each other.
    let is_on_its_way = |other: WorkloadId| state.pods.workloads[other].failing == 0;
    let awaits_other = state.outages.around(index, now).any(is_on_its_way);
    (state.outages.last_end(index).unwrap_or_default(), may_pass || awaits_other)
}

/// Returns how long an obstacle may make no progress.
fn time_limit(watch: &WorkloadWatch, node: &str, obstacle: &WaitObstacle) -> Duration {
    let own = watch.read_wait(node, |wait| wait.limit);
    let usual = own.unwrap_or(Duration::from_millis(watch.settings.recovery_timeout_at(node)));
    let mut limit = usual.max(obstacle.limit);
    if let Some(index) = obstacle.workload {
        limit = limit.max(watch.state().pods.workloads[index].start_allowed);
    }

    let has_gpus = watch.session.inventory.nodes.get(node).is_some_and(|node| node.gpu > 0);
    if has_gpus { limit.max(LONGEST) } else { limit }
}

/// Returns whether a workload can get the pods that it needs although some are stuck, because these were missing before.
async fn can_recover_anyway(watch: &WorkloadWatch, node: &str, obstacle: &WaitObstacle) -> bool {
    let Some(index) = obstacle.workload else { return false };
    let (spare, unready) = {
        let state = watch.state();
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
        let pod = watch.read_pod(parts(&obstacle.place).0, &name).await;
        stuck += u32::from(pod.is_some_and(|pod| unready_pod::is_stuck(&watch.session, &pod)));
    }
    stuck <= spare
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
fn root_cause_of(place: &str) -> RootCause {
    if place.contains('/') { RootCause::workload(place) } else { RootCause::node(place) }
}

/// Adds the finding with which a user can accept an obstacle to a failure.
fn not_recovered(obstacle: &WaitObstacle, failure: Failure) -> Failure {
    if let Some(finding) = obstacle.findings.first() {
        let findings = obstacle.findings.clone();
        return Failure {
            findings,
            pauses: true,
            certain: obstacle.keeps_hint,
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
