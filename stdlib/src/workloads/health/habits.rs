//! Recognizes the exits that a workload already had before the run: an old crash loop, or a CI runner's finished jobs.

use std::time::Duration;

use engine::workload_history::{ExitKind, UnrelatedCause, WorkloadHistory};

use crate::api::ContainerExit;
use crate::workloads::watch::pod_cache::{CachedPod, DrainRole};
use crate::workloads::watch::state::WatchState;

/// Crashes that are further apart are not a loop, in seconds.
pub(super) const LONGEST_LOOP: u64 = 3600;

/// The same for exits with code 0. A runner can be idle all night.
const LONGEST_JOB: u64 = 24 * 3600;

/// A container that lives this many times shorter than usual fails for another reason. Leaks vary with the load.
const MUCH_SHORTER: u64 = 10;

/// Returns whether a pod is in a crash loop, even if it is Ready now. Restarts in an earlier outage or reboot are not one.
pub(super) fn is_flapping(exit: &ContainerExit, wall: Duration) -> bool {
    let age = |time: i64| wall.as_secs().saturating_sub(time.unsigned_abs());
    if exit.count < 2 || exit.kind == ExitKind::Lost || age(exit.at) > LONGEST_LOOP {
        return false;
    }

    let is_chronic = exit.count >= 10 && age(exit.pod_created) / u64::from(exit.count) <= LONGEST_LOOP;
    let has_outlived_loop = exit.running_since.is_some_and(|since| age(since) > 3 * exit.uptime + 60);
    is_chronic || (exit.uptime <= LONGEST_LOOP && !has_outlived_loop)
}

/// Returns whether a pod regularly exits with 0. A few such exits also come from reboots and liveness probes.
fn completes(exit: &ContainerExit, wall: Duration) -> bool {
    let age = wall.as_secs().saturating_sub(exit.pod_created.unsigned_abs());
    exit.kind == ExitKind::Success && exit.count >= 3 && age / u64::from(exit.count) <= LONGEST_JOB
}

/// Adds the habits of a workload's pods to its history.
pub(super) fn note_habits(
    history: &mut WorkloadHistory,
    pods: &[&CachedPod],
    role: DrainRole,
    wall: Duration,
) {
    for pod in pods {
        let Some(exit) = pod.exit.as_deref().filter(|_| !history.crashes.contains_key(&*pod.name)) else {
            continue;
        };
        let is_flapping = is_flapping(exit, wall);
        if is_flapping || completes(exit, wall) {
            history.flapping.insert(pod.name.to_string());
            add_habit(history, exit);
            history.unrelated = is_flapping.then_some(UnrelatedCause::Flapping).or(history.unrelated);
        }
    }

    // Any runner can get the next job.
    history.is_habit_shared = 2 * history.flapping.len() > pods.len();
    history.completes = history.habits.contains_key(&ExitKind::Success)
        && (role == DrainRole::Moves || history.is_habit_shared);
}

fn add_habit(history: &mut WorkloadHistory, exit: &ContainerExit) {
    let usual = history.habits.entry(exit.kind).or_insert(exit.uptime);
    *usual = exit.uptime.min(*usual);
}

/// Returns whether an exit resembles those before the run. Older versions did not record how they looked.
fn is_usual(history: &WorkloadHistory, exit: &ContainerExit) -> bool {
    let is_as_long =
        |usual: &u64| exit.kind == ExitKind::Success || MUCH_SHORTER * (exit.uptime + 1) >= *usual;
    history.habits.is_empty() || history.habits.get(&exit.kind).is_some_and(is_as_long)
}

/// Returns whether a pod has exited out of habit.
pub(super) fn is_habit(history: &WorkloadHistory, pod: &CachedPod, exit: &ContainerExit) -> bool {
    (history.completes && exit.kind == ExitKind::Success)
        || (history.flapping.contains(&*pod.name) && is_usual(history, exit))
}

/// Lets a pod that has exited inherit the habit of one that is gone. On an unchanged node, a habit can also get a new form.
pub(super) fn follow_habit(
    state: &WatchState,
    history: &mut WorkloadHistory,
    pod: &CachedPod,
    exit: &ContainerExit,
) {
    if history.flapping.contains(&*pod.name) {
        if !state.is_on_touched_node(pod) && !history.habits.is_empty() && !is_usual(history, exit) {
            add_habit(history, exit);
        }
        return;
    }

    let is_gone = |name: &&String| state.pods.of(pod.workload).all(|other| *other.name != ***name);
    let gone = history.flapping.iter().find(is_gone).cloned();
    if (gone.is_some() || history.is_habit_shared) && is_usual(history, exit) {
        history.flapping.remove(&gone.unwrap_or_default());
        history.flapping.insert(pod.name.to_string());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 100 * 86_400;
    const WALL: Duration = Duration::from_secs(NOW as u64);

    #[test]
    fn only_a_loop_that_is_still_going_is_flapping() {
        // exits, the last uptime, the time since the restart, and the pod's age
        for (what, count, uptime, running, age, expected) in [
            ("crashes every 90 s", 2, 90, 40, 300, true),
            ("crashes several times an hour", 212, 1, 900, 86_400, true),
            ("crashed once", 1, 90, 40, 300, false),
            ("restarted in the last upgrade", 14, 2, 600, 90 * 86_400, false),
            ("loses its lease once a week", 5, 7 * 86_400, 30, 40 * 86_400, false),
            ("was fixed yesterday", 900, 20, 86_400, 5 * 86_400, false),
        ] {
            let at = NOW - running;
            let exit = ContainerExit {
                count,
                uptime,
                at,
                running_since: Some(at),
                pod_created: NOW - age,
                ..ContainerExit::default()
            };
            assert_eq!(is_flapping(&exit, WALL), expected, "{what}");
        }
    }

    #[test]
    fn only_regular_exits_with_0_are_finished_jobs() {
        for (count, days, expected) in
            [(40, 3, true), (3, 1, true), (1, 0, false), (1, 90, false), (14, 90, false)]
        {
            let exit = ContainerExit {
                count,
                kind: ExitKind::Success,
                pod_created: NOW - days * 86_400,
                ..ContainerExit::default()
            };
            assert_eq!(completes(&exit, WALL), expected, "{count} exits in {days} days");
        }
    }
}
