//! Acts on workloads that crash after the run's changes: one crash holds their good pods, and the next one pauses the run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::plan;
use engine::problem::{Failure, Finding, Reason, RootCause};
use engine::workload_history::PodCrashes;
use runtime::action::Context;
use runtime::failed_read::{OrLog, retried};
use runtime::step_warnings::warn_in_step;
use runtime::workloads::OnWait;

use super::evidence::watched_evidence;
use super::history::{RECORD, UnresolvedCrashLoops};
use super::stability::{judge_pod, stability, worst_crash};
use super::watch_after_crash::{USUAL_HOLD, hold};
use super::{WorkloadHealth, WorkloadStability, judge};
use crate::finding::NOT_RECOVERED;
use crate::host::{Host, pod_log};
use crate::verb::{Result, count, duration_value, rest_in_parens};
use crate::workloads::controller::{parts, title};
use crate::workloads::wait::obstacle::WaitObstacle;
use crate::workloads::wait::{WorkloadReadiness, stale_cache, wait_until_ready};
use crate::workloads::watch::WorkloadWatch;
use crate::workloads::watch::pod_cache::{CachedPod, WorkloadId};
use crate::workloads::watch::reads::ReadMoment;
use crate::workloads::watch::state::WatchState;

/// The kubelet delays a restart by up to this time.
const LONGEST_BACKOFF: Duration = Duration::from_secs(5 * 60);

/// How many log lines a pause shows. A workload's log can contain user data.
const LOG_LINES: usize = 5;

/// After this time, a crash loop is no longer blamed on an earlier run.
const REMEMBERED: Duration = Duration::from_secs(7 * 24 * 3600);

/// Returns the workloads with a crash that is still open. None holds up a rollback.
fn crashed_workloads(state: &WatchState, now: Duration) -> Vec<WorkloadId> {
    if state.notes.changes.is_undoing || state.notes.goes_back {
        return Vec::new();
    }
    let known = state.notes.history.keys().filter_map(|name| state.pods.id_of(name));
    known.filter(|index| stability(state, *index, now) >= WorkloadStability::Unproven).collect()
}

/// Judges only the crashes of a workload, whichever pods it lacks.
fn judge_crashes(state: &WatchState, index: WorkloadId, now: Duration) -> WorkloadHealth {
    let mut evidence = watched_evidence(state, index, now);
    evidence.now = evidence.before;
    judge(&evidence)
}

fn crashes_on(state: &WatchState, index: WorkloadId, node: &str, now: Duration) -> bool {
    let mut all = state.pods.workloads[index].history.crashes.iter();
    all.any(|(name, one)| {
        one.on_changed_node
            && one.node == node
            && judge_pod(state, index, name, one, now) > WorkloadStability::Stable
    })
}

/// Returns the first of some workloads that must still prove that it stays up.
pub(crate) fn suspect(
    state: &WatchState,
    is_meant: impl Fn(WorkloadId) -> bool,
    now: Duration,
) -> Option<WaitObstacle> {
    let mut meant = crashed_workloads(state, now).into_iter().filter(|index| is_meant(*index));
    let index = meant.find(|index| judge_crashes(state, *index, now) != WorkloadHealth::Healthy)?;
    let (_, crashes) = worst_crash(state, index, now)?;

    let name = state.pods.name(index);
    let time = duration_value(hold(crashes));
    let reason =
        Reason::from(format!("{} crashed on {}, and must stay up for {time}", title(name), crashes.node));
    let obstacle = WaitObstacle::other(name, reason.because(crashes.exit.clone()));
    // The verdict can need an exit in an outage, and two crashes.
    Some(WaitObstacle { limit: 3 * (LONGEST_BACKOFF + hold(crashes)), ..obstacle })
}

/// Returns a suspect workload that holds up the drain of a node. With `only`, other workloads do not count.
pub(crate) fn held_on(
    state: &WatchState,
    node: &str,
    only: Option<WorkloadId>,
    now: Duration,
) -> Option<WaitObstacle> {
    // The clients of a workload that needs this node recover only after its drain.
    let needs_node = state.outages.need_node(&state.pods, node);
    let is_held = |index: WorkloadId| {
        let may_go_on = needs_node && (only.is_none() || !state.pods.workloads[index].history.has_crashed());
        only.is_none_or(|only| only == index) && !crashes_on(state, index, node, now) && !may_go_on
    };
    suspect(state, is_held, now)
}

/// Waits before a node is changed, until the suspect workloads have stayed up. The node can have their last good pods, or be the
/// only place to which they can return.
pub(crate) async fn protect_good_pods(watch: &WorkloadWatch, node: &str, waiting: OnWait<'_>) -> Result<()> {
    let has_crashes = watch.state().notes.history.values().any(|history| !history.crashes.is_empty());
    if !has_crashes || watch.settings.only_warns_at(node) {
        return Ok(());
    }

    watch.await_first_list().await;
    let obstacle = || {
        let (state, now) = (watch.state(), watch.now());
        let is_good = |pod: &&CachedPod| {
            pod.ready_since.is_some() && (pod.exit.is_none() || pod.is_steady(USUAL_HOLD, now))
        };
        let is_held = |index| {
            let has_good_pod = state.pods.on(node).filter(is_good).any(|pod| pod.workload == index);
            (has_good_pod || state.pods.workloads[index].history.has_crashed())
                && !crashes_on(&state, index, node, now)
        };
        // The step may be what brings the API back.
        suspect(&state, is_held, now).filter(|_| state.status.is_current())
    };
    if obstacle().is_none() {
        return Ok(());
    }

    let check = || async {
        refuse_crashes_beside(watch, node).await?;
        // Only the node's return ends the outage of a workload that needs it.
        let obstacle = obstacle();
        let state = watch.state();
        Ok(obstacle
            .filter(|_| !state.outages.need_node(&state.pods, node))
            .map_or(WorkloadReadiness::Ready, WorkloadReadiness::Blocked))
    };
    wait_until_ready(watch, node, waiting, check).await?;
    waiting(Reason::default());
    Ok(())
}

/// Describes the restarts of a workload on changed or on unchanged nodes.
fn restarts_on(state: &WatchState, index: WorkloadId, is_changed: bool) -> String {
    let known = &state.pods.workloads[index].history.crashes;
    let mut restarts = 0;
    let mut nodes = BTreeSet::new();
    for crashes in known.values().filter(|crashes| crashes.on_changed_node == is_changed) {
        restarts += crashes.restarts.max(crashes.count);
        nodes.insert(crashes.node.as_str());
    }
    for pod in state.pods.of(index).filter(|pod| !known.contains_key(&*pod.name)) {
        nodes.extend(state.pods.node_of(pod).filter(|node| state.is_changed(node) == is_changed));
    }

    let kind = if is_changed { "changed" } else { "unchanged" };
    if nodes.is_empty() {
        return format!("no pods on {kind} nodes");
    }
    format!("{} on {kind} nodes ({})", count(restarts, "restart"), plan::names(&Vec::from_iter(nodes)))
}

fn follows_upgrade(state: &WatchState, crashes: &PodCrashes) -> bool {
    !crashes.on_changed_node && state.notes.changes.has_new_server
}

/// Blames a node only if it has been changed, and the same workload works on another one.
fn root_cause(state: &WatchState, index: WorkloadId, crashes: &PodCrashes, now: Duration) -> RootCause {
    let known = &state.pods.workloads[index].history.crashes;
    let works_elsewhere = state.pods.of(index).any(|pod| {
        let is_stable =
            pod.is_steady(hold(crashes), now) && known.get(&*pod.name).is_none_or(|own| own.count == 0);
        is_stable && state.pods.node_of(pod) != Some(&crashes.node)
    });

    let workload = RootCause::workload(state.pods.name(index));
    if follows_upgrade(state, crashes) {
        workload.everywhere().lasting()
    } else if crashes.on_changed_node && works_elsewhere {
        RootCause::node(&crashes.node).lasting()
    } else {
        workload
    }
}

fn crash_finding(state: &WatchState, index: WorkloadId, crashes: &PodCrashes) -> Finding {
    let name = state.pods.name(index);
    let when = if follows_upgrade(state, crashes) { " since the API server upgrade" } else { "" };
    let comparison = format!("{}, {}", restarts_on(state, index, true), restarts_on(state, index, false));
    NOT_RECOVERED.at(name, format!("{} keeps crashing{when}: {comparison}; {}", title(name), crashes.exit))
}

/// Returns the namespaces and names of the crashing pods of each workload that had at least as many before the run.
pub(crate) fn old_crash_loops(watch: &WorkloadWatch) -> BTreeSet<(String, String)> {
    let state = watch.state();
    let mut found = BTreeSet::new();
    for (name, workload) in &state.pods.workloads {
        let pods = state.pods.id_of(name).into_iter().flat_map(|index| state.pods.of(index));
        let crashed = Vec::from_iter(pods.filter(|pod| pod.exit.is_some() && pod.can_run()));
        if crashed.len() <= workload.history.flapping.len() {
            found.extend(crashed.iter().map(|pod| (parts(name).0.to_string(), pod.name.to_string())));
        }
    }
    found
}

/// Fails if a workload that was stable before the run keeps crashing.
pub(crate) async fn refuse_crashes(watch: &WorkloadWatch) -> Result<()> {
    refuse_crashes_beside(watch, "").await
}

/// The same before a drain, which may be the repair for the crashes on its own node.
pub(crate) async fn refuse_crashes_beside(watch: &WorkloadWatch, node: &str) -> Result<()> {
    let mut crashed = crashed_workloads(&watch.state(), watch.now());
    if crashed.is_empty() || watch.settings.only_warns_at(node) {
        return Ok(());
    }

    // A controller can exempt its workload. Without an answer, kup keeps the last one.
    watch.read_controllers(&crashed, ReadMoment::Wait).await.or_log();
    crashed.retain(|index| {
        let state = watch.state();
        judge_crashes(&state, *index, watch.now()) == WorkloadHealth::Crashing
            && !crashes_on(&state, *index, node, watch.now())
    });
    Box::pin(crash_failure(watch, &crashed)).await.map_or(Ok(()), Err)
}

/// Waits until each crashed pod has stayed up, and fails if one crashes again.
pub(crate) async fn await_stability(watch: &WorkloadWatch, cx: &Context, waiting: OnWait<'_>) -> Result<()> {
    if watch.settings.only_warns || crashed_workloads(&watch.state(), watch.now()).is_empty() {
        return Ok(());
    }
    wait_until_ready(watch, &cx.key, waiting, || check_crashes(watch, &cx.key)).await
}

async fn check_crashes(watch: &WorkloadWatch, wait: &str) -> Result<WorkloadReadiness> {
    if let Some(unknown) = stale_cache(watch, wait) {
        return Ok(unknown);
    }
    refuse_crashes(watch).await?;
    Ok(suspect(&watch.state(), |_| true, watch.now())
        .map_or(WorkloadReadiness::Ready, WorkloadReadiness::Blocked))
}

/// Returns the pause for some workloads, with the details of the first one, and records them for later runs.
async fn crash_failure(watch: &WorkloadWatch, workloads: &[WorkloadId]) -> Option<Failure> {
    let until = (watch.wall() + REMEMBERED).as_secs();
    let mut unresolved = UnresolvedCrashLoops { until, nodes: BTreeMap::new() };
    let mut findings = Vec::new();
    let mut first = None;
    for index in workloads.iter().copied() {
        let state = watch.state();
        let Some((pod, crashes)) = worst_crash(&state, index, watch.now()) else { continue };
        let name = state.pods.name(index).to_string();
        let nodes = state.pods.workloads[index].history.crashes.values().map(|one| one.node.clone());
        unresolved.nodes.insert(name.clone(), nodes.collect());
        findings.push(crash_finding(&state, index, crashes));
        let cause = root_cause(&state, index, crashes, watch.now());
        first.get_or_insert((name, pod.to_string(), crashes.clone(), cause));
    }
    let (name, pod, crashes, cause) = first?;
    let (namespace, ..) = parts(&name);

    let write = || RECORD.write(&watch.kube, &unresolved);
    if let Err(failure) = retried(&watch.session.ports, write).await {
        warn_in_step(format!("could not record this regression for later runs: {}", failure.message));
    }

    let log = last_lines(watch, namespace, &pod, &crashes).await;
    let failure = Failure::last(format!("{}{}", findings[0].text, rest_in_parens(findings.len())))
        .with_output(log)
        .with_hint(format!(
            "check `kubectl -n {namespace} logs {pod} --previous`, and fix the cause before you resume"
        ));
    let is_regression = cause.is_everywhere;
    Some(Failure { findings, pauses: true, is_regression, ..failure }.blaming(cause))
}

async fn last_lines(watch: &WorkloadWatch, namespace: &str, pod: &str, crashes: &PodCrashes) -> String {
    let Some(node) = watch.session.inventory.nodes.get(&crashes.node) else { return String::new() };
    let log = pod_log::read(&Host::on(&watch.session.ports, node), namespace, pod).await;
    pod_log::last_before(&log, crashes.at, LOG_LINES)
}
