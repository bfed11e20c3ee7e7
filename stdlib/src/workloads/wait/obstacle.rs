//! Describes what a step waits for, such as a workload that lacks ready pods.

use std::time::Duration;

use engine::problem::{Finding, Reason};

use crate::verb::{count, duration_value};
use crate::workloads::controller::title;
use crate::workloads::watch::pod_cache::WorkloadId;
use crate::workloads::watch::state::WatchState;

/// Something that a node waits for.
#[derive(Default)]
pub(crate) struct WaitObstacle {
    /// The workload that lacks pods; `None` for a pod that stays on the node, the node itself, or the object of an operator.
    pub(crate) workload: Option<WorkloadId>,
    /// The name with which a user accepts it.
    pub(crate) place: String,
    pub(crate) reason: Reason,
    /// The name and the node of a pod that can show the cause. It is in the namespace of the place.
    pub(crate) pod: Option<(String, Option<String>)>,
    /// When it last made progress.
    pub(crate) since: Duration,
    /// Its own time limit, if that is longer than the usual one.
    pub(crate) limit: Duration,
    /// Whether a user who accepts it gives up the last ready pod of a workload.
    pub(crate) keeps_last_pod: bool,
    /// The findings that accept it; empty for `not-recovered`.
    pub(crate) findings: Vec<Finding>,
    /// Whether their hint is meant for a rollback, which otherwise gives its own.
    pub(crate) keeps_hint: bool,
}

impl WaitObstacle {
    /// Creates an obstacle that is not a workload.
    pub(crate) fn other(place: &str, reason: impl Into<Reason>) -> WaitObstacle {
        WaitObstacle { place: place.to_string(), reason: reason.into(), ..WaitObstacle::default() }
    }
}

/// Most pods end within this time, and need no explanation.
const USUAL_END: Duration = Duration::from_secs(60);

/// Describes a workload that lacks pods, and records its progress.
pub(crate) fn shortage(state: &mut WatchState, index: WorkloadId, now: Duration) -> WaitObstacle {
    let name = state.pods.name(index).to_string();
    let need = state.need(index);
    let keeps_last_pod = state.is_about_last_pod(index);
    let since = state.note_progress(index, now);

    let workload = &state.pods.workloads[index];
    let size = workload.size();
    let steady = workload.steady(now);
    let available = workload.available();
    let settle = workload.settle();

    let expected = if keeps_last_pod { size.max(need) } else { need };
    let has_all_pods = workload.living >= expected;
    let is_ending = workload.ending > 0;

    // A pod that is Ready for a moment after each crash must not hide its cause.
    let unready = state.pods.unready(index).min_by_key(|pod| (pod.is_unschedulable, &pod.name));
    // A pod on a dead node never ends, and a StatefulSet does not replace it before.
    let is_stuck = unready.is_none() && is_ending && !has_all_pods && now >= since + USUAL_END;
    let unready = if is_stuck { state.pods.ending(index).min_by_key(|pod| &pod.name) } else { unready };
    let pod = unready.map(|pod| (pod.name.to_string(), state.pods.node_of(pod).map(str::to_string)));

    // Say what the workload waits for. `pod` is one that is not Ready, if there is any.
    let ready = count(available, "ready pod");
    let numbers = if available >= need && size > 1 {
        format!("{} has {ready} of {size}", title(&name))
    } else {
        format!("{} has {ready} (was {need})", title(&name))
    };
    let reason = match &pod {
        None if available > steady => {
            format!("the new pods of {} must stay Ready for {}", title(&name), duration_value(settle)).into()
        }
        None if !has_all_pods && !is_ending => {
            Reason::from(numbers).because("its controller has not created a new pod")
        }
        Some(_) if available >= need && size < 2 => {
            format!("{} is starting a surge pod", title(&name)).into()
        }
        _ => numbers.into(),
    };

    WaitObstacle { workload: Some(index), pod, since, keeps_last_pod, ..WaitObstacle::other(&name, reason) }
}

/// Describes a workload that lacks pods. A pod on a node that is left out is the cause only if there is no other.
pub(crate) fn shortage_in_service(state: &mut WatchState, index: WorkloadId, now: Duration) -> WaitObstacle {
    let obstacle = shortage(state, index, now);

    let pod = state.unready_in_service(index).min_by_key(|pod| (pod.is_unschedulable, pod.name.clone()));
    let pod = pod.map(|pod| (pod.name.to_string(), state.pods.node_of(pod).map(str::to_string)));
    WaitObstacle { pod: pod.or(obstacle.pod), ..obstacle }
}

/// Describes one of the workloads that are `short` of pods.
pub(crate) fn first_shortage(
    state: &mut WatchState,
    short: Vec<WorkloadId>,
    now: Duration,
) -> Option<WaitObstacle> {
    // The one that has made no progress for longest reaches its time limit first.
    let mut ranks = Vec::new();
    for index in short {
        let has_unready_pod = state.pods.unready(index).next().is_some();
        ranks.push((index, (!has_unready_pod, state.note_progress(index, now))));
    }
    let (first, _) = ranks.into_iter().min_by_key(|(_, rank)| *rank)?;
    Some(shortage_in_service(state, first, now))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workloads::watch::tests::{NOW, state_with, web};

    #[test]
    fn a_shortage_names_the_pod_that_shows_its_cause() {
        for (pods, reason, pod) in [
            ("a@w1 b@w2:starting c:pending", "Deployment shop/web has 1 ready pod (was 3)", Some("b")),
            ("a@w1 b@w2 c:pending", "Deployment shop/web has 2 ready pods (was 3)", Some("c")),
            ("a@w1 b@w2", "its controller has not created a new pod", None),
            ("a@w1 b@w2 c@w2:fresh", "must stay Ready for 5s", None),
        ] {
            let mut state = state_with(pods);
            let index = web(&mut state, 3);

            let obstacle = shortage(&mut state, index, NOW);

            assert!(obstacle.reason.to_string().contains(reason), "{pods}: {}", obstacle.reason);
            assert_eq!(obstacle.pod.as_ref().map(|(name, _)| name.as_str()), pod);
        }
    }
}
