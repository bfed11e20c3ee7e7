//! Judges the workloads of some controllers for `wait pods`, with the rules of the waits after a drain.

use std::time::Duration;

use engine::problem::{FailureClass, Reason};
use runtime::action::Context;

use crate::args;
use crate::verb::Result;
use crate::workloads::health::WorkloadEvidence;
use crate::workloads::health::crashes::{refuse_crashes, suspect};
use crate::workloads::health::evidence::watched_evidence;
use crate::workloads::wait::obstacle::first_shortage;
use crate::workloads::wait::{WaitOutcome, WorkloadReadiness, explain, stale_cache};
use crate::workloads::watch::WorkloadWatch;
use crate::workloads::watch::pod_cache::WorkloadId;
use crate::workloads::watch::reads::ReadMoment;
use crate::workloads::watch::state::{CacheStatus, WatchState};

/// Looks at the workloads of controllers with the names `NAMESPACE/KIND/NAME`. Fails if one of them has stopped making progress.
/// Returns `None` if kup may not list all pods. The playbook has asked for this wait, so `health=warn` does not end it.
pub(crate) async fn judge_owners(
    watch: &WorkloadWatch,
    cx: &Context,
    owners: &[String],
) -> Result<Option<WaitOutcome>> {
    if watch.state().status == CacheStatus::Forbidden {
        return Ok(None);
    }
    if let Some(WorkloadReadiness::Unknown(why)) = stale_cache(watch, &cx.key) {
        return Ok(Some(WaitOutcome::Waits(Reason::from("listing the cluster's pods").because(why))));
    }

    let mut workloads: Vec<WorkloadId> =
        owners.iter().filter_map(|owner| watch.state().pods.id_of_owner(owner)).collect();
    match watch.read_controllers(&workloads, ReadMoment::Check).await {
        Err(failure) if failure.class == FailureClass::Transient => {
            return Ok(Some(WaitOutcome::Waits(failure.reason())));
        }
        answer => answer?,
    }

    refuse_crashes(watch).await?;

    let node = args::node_of(cx)?;
    let obstacle = {
        let mut state = watch.state();
        watch.count_accepted(&mut state, node);
        if let Some(wait) = state.waits.get_mut(&cx.key) {
            wait.limit = Some(cx.timeout);
        }
        let suspect = suspect(&state, |index| workloads.contains(&index), watch.now());
        workloads.retain(|index| lacks_pods(&state, *index, node, watch.now()));
        first_shortage(&mut state, workloads, watch.now()).or(suspect)
    };
    let Some(obstacle) = obstacle else { return Ok(Some(WaitOutcome::Passes(Vec::new()))) };

    // The timeout of this step also runs while its pods make progress.
    let mut reason = explain(watch, &cx.key, obstacle).await?;
    reason.awaited = None;
    Ok(Some(WaitOutcome::Waits(reason)))
}

/// Returns whether a workload lacks pods that it had, or has further ones that are not Ready yet. The playbook may have created them.
/// The pods that other drains have taken do not count, or this wait would last until the last drain of the run.
fn lacks_pods(state: &WatchState, index: WorkloadId, node: &str, now: Duration) -> bool {
    let mut evidence = WorkloadEvidence { unawaited_on: None, ..watched_evidence(state, index, now) };
    let existing = if evidence.accepted.is_some() { 0 } else { state.pods.workloads[index].living };
    let needed = evidence.had().max(existing).saturating_sub(state.taken_by_others(index, node, 0));

    evidence.before.ready = needed;
    evidence.now.wanted = evidence.now.wanted.max(needed);
    evidence.is_degraded()
}
