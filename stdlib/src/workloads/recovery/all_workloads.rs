//! Judges all workloads for `wait workloads`, with the rules of the waits after a drain. So it does not wait for a workload that a
//! user has accepted or exempted, or for the pods of an excluded node.

use std::time::Duration;

use engine::plan;
use engine::problem::Reason;
use engine::workloads::{ReplicaCount, WorkloadBaseline};
use runtime::action::Context;

use crate::finding::NOT_RECOVERED;
use crate::verb::Result;
use crate::workloads::controller::title;
use crate::workloads::health::controller_status::ControllerStatuses;
use crate::workloads::health::crashes::{refuse_crashes, suspect};
use crate::workloads::health::{MissingPodExcuse, WorkloadEvidence, WorkloadHealth, judge};
use crate::workloads::wait::obstacle::{WaitObstacle, shortage_in_service};
use crate::workloads::wait::{WaitOutcome, WorkloadReadiness, explain, stale_cache};
use crate::workloads::watch::WorkloadWatch;
use crate::workloads::watch::pod_cache::DrainRole;
use crate::workloads::watch::state::WatchState;

/// The timeout in the header of `wait workloads`. Any other one is the choice of the playbook, and replaces `recovery_timeout`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Compares all workloads with their notes. Fails if one of them has stopped making progress. `remark` ends each reason.
pub(crate) async fn judge_all(
    watch: &WorkloadWatch,
    cx: &Context,
    baseline: &WorkloadBaseline,
    all: &ControllerStatuses,
    remark: &str,
) -> Result<WaitOutcome> {
    refuse_crashes(watch).await?;
    if watch.state().has_listed {
        // These notes belong to no node, so its name is empty.
        watch.count_accepted(&mut watch.state(), "");
    }

    let mut unhealthy = Vec::new();
    for (name, workload) in all {
        let before = noted_size(&watch.state(), name, baseline, workload.count.wanted);
        let evidence = workload.evidence(cx, Some(watch), name, before);
        if judge(&evidence) != WorkloadHealth::Healthy {
            unhealthy.push((name.as_str(), evidence));
        }
    }

    let Some((first, evidence)) = unhealthy.first() else {
        return Ok(WaitOutcome::Passes(watch.state().new_warnings()));
    };
    if watch.settings.only_warns {
        let short = unhealthy.iter().filter(|(_, evidence)| evidence.now.ready < evidence.had());
        let warnings =
            short.map(|(name, evidence)| format!("{}; `health` is `warn`", describe(name, evidence)));
        return Ok(WaitOutcome::Passes(warnings.collect()));
    }

    // A run without drains begins to follow the pods only now.
    if let Some(WorkloadReadiness::Unknown(why)) = stale_cache(watch, &cx.key) {
        return Ok(WaitOutcome::Waits(Reason::from(describe(first, evidence)).because(why)));
    }

    let (mut obstacles, warnings) = sort_shortages(watch, cx, &unhealthy, remark);
    // The one that has made no progress for longest reaches its time limit first.
    obstacles.sort_by_key(|obstacle| (obstacle.pod.is_none(), obstacle.since));
    if obstacles.is_empty() {
        return Ok(WaitOutcome::Passes([warnings, watch.state().new_warnings()].concat()));
    }

    // Wait for this one, or fail if its time is over.
    let first = obstacles.remove(0);
    match explain(watch, &cx.key, first).await {
        Ok(reason) => Ok(WaitOutcome::Waits(reason)),
        Err(mut failure) => {
            // One command can then accept them all.
            let others =
                obstacles.iter().map(|other| NOT_RECOVERED.at(&other.place, other.reason.to_string()));
            failure.findings.extend(others);
            Err(failure)
        }
    }
}

/// Returns an obstacle or a warning for each workload that is not healthy.
fn sort_shortages(
    watch: &WorkloadWatch,
    cx: &Context,
    unhealthy: &[(&str, WorkloadEvidence)],
    remark: &str,
) -> (Vec<WaitObstacle>, Vec<String>) {
    let mut state = watch.state();

    // The `timeout` of the step replaces `recovery_timeout` if the playbook has set it.
    if let Some(wait) = state.waits.get_mut(&cx.key) {
        // A playbook without drains has no `recovery_timeout`.
        let has_own_limit = cx.timeout != DEFAULT_TIMEOUT || watch.settings.recovery_timeout == 0;
        wait.limit = has_own_limit.then_some(cx.timeout);
    }

    let mut obstacles = Vec::new();
    let mut warnings = Vec::new();
    for (name, evidence) in unhealthy {
        let text = describe(name, evidence);
        match judge(evidence) {
            // The run's summary lists unrelated trouble.
            WorkloadHealth::Healthy | WorkloadHealth::Excused(MissingPodExcuse::Unrelated(_)) => {}
            WorkloadHealth::Excused(MissingPodExcuse::Excluded) => {
                let nodes = Vec::from_iter(state.notes.excluded_nodes.iter().map(String::as_str));
                warnings.push(format!("{text}; the run excludes {}", plan::names(&nodes)));
            }
            WorkloadHealth::Excused(excuse) => warnings.push(format!("{text}; {excuse}")),
            WorkloadHealth::Suspect | WorkloadHealth::Crashing => {
                obstacles.extend(suspect(&state, |index| state.pods.name(index) == *name, watch.now()));
            }
            WorkloadHealth::Degraded => {
                // Note the earlier size, or a later process would take the shortage as normal.
                if state.pods.workloads.get(*name).is_some_and(|own| own.role == DrainRole::Moves) {
                    watch.count_once(
                        &mut state,
                        "",
                        name,
                        ReplicaCount { ready: evidence.had(), ..evidence.now },
                    );
                }
                obstacles.push(obstacle_of(&mut state, name, text + remark, watch.now()));
            }
        }
    }
    (obstacles, warnings)
}

fn describe(name: &str, evidence: &WorkloadEvidence) -> String {
    let ReplicaCount { ready, wanted, .. } = evidence.now;
    format!("{}: {ready} of {wanted} pods are ready (was {})", title(name), evidence.had())
}

/// Returns the largest size that the run has noted for a workload. A new one is not in the baseline.
fn noted_size(state: &WatchState, name: &str, baseline: &WorkloadBaseline, wanted: u32) -> ReplicaCount {
    let counts = baseline.workloads.get(name).into_iter().chain(state.notes.counts.get(name));
    counts.copied().max_by_key(|count| count.kept(wanted)).unwrap_or_default()
}

fn obstacle_of(state: &mut WatchState, name: &str, reason: String, now: Duration) -> WaitObstacle {
    let Some(index) = state.pods.id_of(name) else { return WaitObstacle::other(name, reason) };
    WaitObstacle { reason: reason.into(), ..shortage_in_service(state, index, now) }
}
