//! Turns the changes of pods into the history of their workloads, and writes it to the journal.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use engine::plan::{Step, service};
use engine::workload_history::{ChangeTime, ExitKind, PodCrashes, UnrelatedCause, WorkloadHistory};
use engine::workloads::NewWorkloadNotes;
use runtime::failed_read::{OrLog, if_available};
use serde::{Deserialize, Serialize};

use super::WorkloadStability;
use super::attribution::{
    follows_rollout, has_accepted_crashes, may_have_edited, may_have_evicted, may_have_preempted, unrelated,
    without_unrelated,
};
use super::habits::{LONGEST_LOOP, follow_habit, is_flapping, is_habit, note_habits};
use super::stability::stability;
use super::watch_after_crash::{LONGEST_UPTIME, hold_after, suspicious_uptime};
use crate::api::ContainerExit;
use crate::api::lease::{CRASHING, LeaseRecord, RecordContent};
use crate::pod_owner::has_equal_pods;
use crate::verb::Result;
use crate::workloads::controller::{parts, title};
use crate::workloads::watch::pod_cache::{CachedPod, DrainRole, PodIncident, WorkloadId};
use crate::workloads::watch::reads::ReadMoment;
use crate::workloads::watch::state::WatchState;
use crate::workloads::watch::{WorkloadWatch, lock};

/// How long after an API outage its restarts still arrive. The kubelet reports them only when it has reconnected.
const OUTAGE_ECHO: Duration = Duration::from_secs(45);

pub(crate) static RECORD: LeaseRecord<'static, UnresolvedCrashLoops> = LeaseRecord::at(CRASHING);

/// The crash loops at which a run has paused. Otherwise the run after an abort would excuse them as old trouble.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct UnresolvedCrashLoops {
    /// In seconds since the Unix epoch.
    pub(super) until: u64,
    /// The nodes of each workload.
    pub(super) nodes: BTreeMap<String, BTreeSet<String>>,
}

impl UnresolvedCrashLoops {
    pub(crate) fn has(&self, workload: &str, node: &str) -> bool {
        self.nodes.get(workload).is_some_and(|nodes| nodes.contains(node))
    }
}

/// When restarts are the expected result of an API outage.
#[derive(Default)]
struct ApiOutagePeriod {
    is_upgrading: bool,
    last_seen: Duration,
}

impl ApiOutagePeriod {
    /// A container that started after the outage cannot have exited because of it.
    fn explains(&self, exit: &ContainerExit, now: Duration) -> bool {
        let echo =
            if exit.uptime == 0 { OUTAGE_ECHO } else { OUTAGE_ECHO.min(Duration::from_secs(exit.uptime)) };
        self.is_upgrading || now < self.last_seen + echo
    }
}

/// Records the crashes, rollouts and evictions of each workload.
pub(crate) struct HistoryRecorder {
    watch: Arc<WorkloadWatch>,
    /// The nodes that the plan drains.
    planned_drains: BTreeSet<String>,
    outage: Mutex<ApiOutagePeriod>,
    /// When this process has begun the first and the latest change of each node that is not back yet.
    changing: Mutex<HashMap<String, (i64, i64)>>,
}

impl HistoryRecorder {
    pub(crate) fn new(watch: Arc<WorkloadWatch>) -> HistoryRecorder {
        let (outage, changing) = Default::default();
        HistoryRecorder { planned_drains: watch.drains.values().cloned().collect(), outage, changing, watch }
    }

    /// Notes a failed request to the API.
    pub(crate) fn note_outage(&self) {
        lock(&self.outage).last_seen = self.watch.now();
    }

    /// Notes the start or the end of a step. In an HA cluster, only the clients of the restarted server notice its upgrade.
    pub(crate) fn note_step(&self, step: &Step, is_running: bool) {
        if step.can_change() && service::upgraded_server(step).is_some() {
            *lock(&self.outage) = ApiOutagePeriod { is_upgrading: is_running, last_seen: self.watch.now() };
        }
        if let Some(node) = step.changed_node().filter(|_| is_running && !step.prepares) {
            let wall = self.watch.wall().as_secs() as i64;
            lock(&self.changing).entry(node.to_string()).or_insert((wall, wall)).1 = wall;
        }
    }

    /// Records when a node that has just returned was changed. A later process needs this to tell crashes from its restarts.
    pub(crate) fn note_return(&self, state: &mut WatchState, node: String) {
        let ended = self.watch.wall().as_secs() as i64;
        let began = lock(&self.changing).remove(&node).map_or(0, |(first, _)| first);
        self.watch.record(
            state,
            NewWorkloadNotes {
                node,
                changed: Some(ChangeTime { began, ended }),
                ..NewWorkloadNotes::default()
            },
        );
    }

    /// Returns whether the change of a node can have ended a container that stays there.
    fn is_restarted(&self, state: &WatchState, exit: &ContainerExit, node: &str) -> bool {
        let changes = &state.notes.changes;
        if !changes.changing.contains(node) {
            return changes.times.get(node).is_some_and(|time| exit.at <= time.ended);
        }
        match lock(&self.changing).get(node) {
            Some((_, latest)) => exit.at - exit.uptime as i64 <= *latest,
            None => exit.count < 2 || exit.uptime > LONGEST_UPTIME,
        }
    }

    /// Adds the last exit of a pod, unless it is expected. If its cause `is_unclear`, it does not count as a crash, but the pod
    /// must stay up. Returns whether the pod has crashed repeatedly.
    fn add_exit(
        &self,
        state: &WatchState,
        history: &mut WorkloadHistory,
        pod: &CachedPod,
        is_unclear: bool,
    ) -> bool {
        let (Some(exit), Some(node)) = (&pod.exit, state.pods.node_of(pod)) else { return false };
        let (changes, now) = (&state.notes.changes, self.watch.now());
        let is_new = history.crashes.get(&*pod.name).map_or(changes.has_begun, |known| known.at < exit.at);
        if !is_new
            || exit.kind == ExitKind::Lost
            || changes.is_undoing
            || has_accepted_crashes(state, pod.workload)
        {
            return false;
        }

        // A container that exceeds its memory limit does not wait for another workload. But listing all objects again needs memory.
        let outage = match exit.kind {
            _ if lock(&self.outage).explains(exit, now) => Some(UnrelatedCause::ApiOutage),
            ExitKind::OutOfMemory => None,
            _ => state.outages.around(pod.workload, now).next().map(|_| UnrelatedCause::WorkloadOutage),
        };
        let stays = state.pods.workloads[pod.workload].role == DrainRole::Stays
            || !self.planned_drains.contains(node);
        let is_changing = stays && changes.changing.contains(node);
        if (stays && self.is_restarted(state, exit, node))
            || (is_changing && outage == Some(UnrelatedCause::ApiOutage))
        {
            return false;
        }

        if outage.is_none() || (history.is_habit_shared && !history.flapping.contains(&*pod.name)) {
            follow_habit(state, history, pod, exit);
        }
        if is_habit(history, pod, exit) {
            // A pod that reaches its usual crash has no other fault. Finished jobs show less, because they can be short.
            if let Some(crashes) =
                history.crashes.get_mut(&*pod.name).filter(|_| exit.kind != ExitKind::Success)
            {
                crashes.count = 0;
            }
            return false;
        }

        let is_changed = is_changing || state.is_changed(node);
        if let Some(cause) = outage {
            history.unrelated.take_if(|known| *known == UnrelatedCause::ApiOutage);
            history.unrelated.get_or_insert(cause);
            history.is_client |= !is_changed;
            if !is_changed && !(1..=suspicious_uptime(history)).contains(&exit.uptime) {
                return false;
            }
        }

        let known = history.crashes.get(&*pod.name).filter(|known| known.count > 0 && known.node == node);
        let earlier = known
            .map(|known| known.survived.unwrap_or(known.uptime))
            .filter(|seconds| *seconds <= LONGEST_UPTIME);
        let own = changes.times.get(node).and_then(|time| survived(exit, *time)).unwrap_or(exit.uptime);

        let in_rollout = follows_rollout(state, history, pod, exit);
        let crashes = note_exit(history, pod, exit, node);
        crashes.survived = Some(own.max(earlier.unwrap_or(0))).filter(|seconds| *seconds != exit.uptime);
        crashes.on_changed_node |= is_changed;
        if crashes.count == 0 && (outage.is_some() || is_unclear) {
            crashes.in_outage = outage == Some(UnrelatedCause::WorkloadOutage);
        }
        crashes.in_rollout = in_rollout;
        let is_crash = outage.is_none() && !is_unclear && !is_changing;
        crashes.count += u32::from(is_crash);
        is_crash && crashes.count > 1
    }

    /// Adds the incidents since the last call.
    pub(crate) fn note_incidents(&self, state: &mut WatchState) {
        let now = self.watch.now();
        for (incident, pod) in std::mem::take(&mut state.pods.incidents) {
            let index = pod.workload;
            if !is_followed(state, index) {
                continue;
            }

            let mut history = state.pods.workloads[index].history.clone();
            match incident {
                PodIncident::Exit => {
                    let is_repeated = self.add_exit(state, &mut history, &pod, false);
                    state.pods.workloads[index].has_crashed_again |= is_repeated;
                }
                // Many pods crash a few times while they wait for another one, so this only starts a hold.
                PodIncident::EarlyExit => {
                    if state.is_on_changed_node(&pod) {
                        self.add_exit(state, &mut history, &pod, true);
                    }
                }
                PodIncident::NewRevision => add_rollout(state, &mut history, &pod),
                PodIncident::Proven => {
                    history.proven = history.proven.max(pod.uptime(now).as_secs() / 60 * 60);
                    history.rollout.take_if(|_| history.proven > hold_after(LONGEST_UPTIME).as_secs());
                }
                PodIncident::Restart => {}
                PodIncident::Evicted { is_preempted: true } => {
                    history.evicted += u32::from(!may_have_preempted(state, index))
                }
                PodIncident::Evicted { is_preempted: false } => {
                    let is_ours =
                        state.is_on_touched_node(&pod) || may_have_evicted(state, state.pods.name(index));
                    history.evicted += u32::from(!is_ours);
                }
            }
            if let (Some(crashes), Some(exit)) = (history.crashes.get_mut(&*pod.name), &pod.exit) {
                let earlier = if is_moved(state, &pod) { 0 } else { pod.earlier_restarts };
                crashes.restarts = crashes.restarts.max(exit.restarts().saturating_sub(earlier));
            }
            self.set_history(state, index, history);

            if matches!(incident, PodIncident::Exit)
                && stability(state, index, now) == WorkloadStability::Undecided
            {
                let name = title(state.pods.name(index));
                state.warn(format!("{name} is crashing, but kup cannot tell whether this run is the cause, and keeps watching it"));
            }
        }
    }

    /// Notes why a workload whose pods have changed lacks some, for the summary.
    pub(crate) fn note_cause(&self, state: &mut WatchState, index: WorkloadId) {
        follow_outage(state, index, false, self.watch.now());
        let workload = &state.pods.workloads[index];
        let mut history = workload.history.clone();
        if workload.ready < workload.living {
            let unrelated = unrelated(state, index, self.watch.now()).filter(|_| is_followed(state, index));
            if let Some(unrelated) = unrelated.filter(|found| found.others < state.count(index).ready) {
                history.unrelated = Some(unrelated.cause);
            }
        } else if workload.ready >= workload.ready_at_start {
            history.evicted = 0;
        }
        self.set_history(state, index, history);
    }

    /// Notes the pods that are in a crash loop before the run's first change. Those that an earlier run broke are not excused.
    pub(crate) fn note_flapping(&self, state: &mut WatchState, unresolved: &UnresolvedCrashLoops) {
        let wall = self.watch.wall();
        for index in state.pods.ids() {
            let known = state.pods.workloads[index].history.clone();
            let mut history = WorkloadHistory { flapping: BTreeSet::new(), habits: BTreeMap::new(), ..known };
            let pods = Vec::from_iter(state.pods.of(index).filter(|_| is_followed(state, index)));
            for pod in &pods {
                let (Some(exit), Some(node)) = (&pod.exit, state.pods.node_of(pod)) else { continue };
                if is_flapping(exit, wall) && unresolved.has(state.pods.name(index), node) {
                    let crashes = note_exit(&mut history, pod, exit, node);
                    (crashes.on_changed_node, crashes.count) = (true, crashes.count.max(1));
                }
            }
            note_habits(&mut history, &pods, state.pods.workloads[index].role, wall);
            self.set_history(state, index, history);
        }

        // A later process can then tell which revisions others have rolled out.
        if state.notes.changes.has_begun {
            let all = state
                .pods
                .workloads
                .iter()
                .filter(|(_, one)| !one.revisions.is_empty() && one.role != DrainRole::Ends);
            let revisions =
                all.map(|(name, one)| (name.clone(), one.revisions.iter().cloned().collect())).collect();
            self.watch.record(state, NewWorkloadNotes { revisions, ..NewWorkloadNotes::default() });
        }
    }

    /// Notes the rollouts and crashes that happened while kup was not running. It has not seen what else was down then.
    pub(crate) async fn catch_up(&self) {
        let notes = self.watch.state().notes.nodes.clone();
        let names = BTreeSet::from_iter(notes.into_values().flat_map(|note| note.takes.into_keys()));
        let taken = Vec::from_iter(names.iter().filter_map(|name| self.watch.state().pods.id_of(name)));

        // Only the controller shows whether a drain can have started a new revision.
        self.watch.read_controllers(&taken, ReadMoment::Check).await.or_log();

        let state = &mut *self.watch.state();
        for index in taken {
            follow_outage(state, index, true, self.watch.now());
        }

        for index in Vec::from_iter(state.pods.ids().filter(|index| is_followed(state, *index))) {
            let mut history = state.pods.workloads[index].history.clone();
            if let Some(pod) = state.pods.of(index).find(|pod| is_new_revision(state, pod) == Some(true)) {
                add_rollout(state, &mut history, pod);
            }
            self.set_history(state, index, history.clone());

            for pod in state.pods.of(index) {
                // Without the time of its change, an exit on a node can be from before the run.
                let changes = &state.notes.changes;
                let is_known =
                    |node: &str| changes.times.contains_key(node) || changes.changing.contains(node);
                let is_recent = pod
                    .exit
                    .as_ref()
                    .is_some_and(|exit| exit.at + LONGEST_LOOP as i64 > self.watch.wall().as_secs() as i64);
                if is_recent && (is_moved(state, pod) || state.pods.node_of(pod).is_some_and(is_known)) {
                    self.add_exit(state, &mut history, pod, true);
                }
            }
            self.set_history(state, index, history);
        }
    }

    fn set_history(&self, state: &mut WatchState, index: WorkloadId, history: WorkloadHistory) {
        if state.pods.workloads[index].history == history {
            return;
        }
        state.pods.workloads[index].history.clone_from(&history);
        let history = BTreeMap::from([(state.pods.name(index).to_string(), history)]);
        self.watch.record(state, NewWorkloadNotes { history, ..NewWorkloadNotes::default() });
    }

    /// Reads the crash loops that an earlier run has caused, if they can matter. A downgrade may be their repair.
    pub(crate) async fn read_unresolved(&self) -> Result<UnresolvedCrashLoops> {
        if !self.sees_flapping() || self.watch.plan.steps.iter().any(Step::may_downgrade) {
            return Ok(UnresolvedCrashLoops::default());
        }

        let now = self.watch.wall().as_secs();
        match if_available(RECORD.read(&self.watch.kube).await)? {
            Some(RecordContent::Valid(record)) if record.until > now => return Ok(record),
            Some(RecordContent::Unparsable(record)) => self.watch.state().warn(record.warning()),
            Some(RecordContent::Valid(_) | RecordContent::Absent) | None => {}
        }
        Ok(UnresolvedCrashLoops::default())
    }

    /// Returns whether any pod is in a crash loop.
    pub(crate) fn sees_flapping(&self) -> bool {
        let state = self.watch.state();
        let mut pods = state.pods.ids().flat_map(|index| state.pods.of(index));
        pods.any(|pod| pod.exit.as_ref().is_some_and(|exit| is_flapping(exit, self.watch.wall())))
    }
}

/// Notes whether the run has taken a workload down. Any pod of a StatefulSet or an operator can be the only one that accepts
/// writes. `was_taken` says that an earlier process has evicted its pods.
fn follow_outage(state: &mut WatchState, index: WorkloadId, was_taken: bool, now: Duration) {
    let workload = &state.pods.workloads[index];
    let had = if workload.role == DrainRole::Moves { state.count(index).ready } else { 0 };
    let needed = if has_equal_pods(parts(state.pods.name(index)).1) { had.min(1) } else { had };
    // Pods that fail for another reason would prolong the outage for ever.
    let needed = if workload.ready < needed { without_unrelated(state, index, needed, now) } else { needed };
    let is_taken = was_taken || !workload.taken.is_empty();
    let is_down = workload.ready < needed && (is_taken || workload.living + workload.ending > 0);

    // A playbook can also restart a node without a drain.
    let is_restarted = |pod: &CachedPod| {
        state.pods.node_of(pod).is_some_and(|node| state.notes.changes.changing.contains(node))
    };
    let is_taken = is_down && (is_taken || state.pods.unready(index).any(is_restarted));
    state.outages.note(index, is_down, is_taken, now);
}

/// Returns whether a pod came to its node after the change, so that it cannot have restarted with the node.
fn is_moved(state: &WatchState, pod: &CachedPod) -> bool {
    state.notes.changes.drained.contains(state.pods.name(pod.workload)) && state.is_on_changed_node(pod)
}

/// Returns whether a workload has a history. Jobs may fail, and the control plane has its own checks.
fn is_followed(state: &WatchState, index: WorkloadId) -> bool {
    state.pods.workloads[index].role != DrainRole::Ends && parts(state.pods.name(index)).1 != "Pod"
}

/// Returns whether a pod has a revision that its workload lacked before the run. Older versions did not record those.
fn is_new_revision(state: &WatchState, pod: &CachedPod) -> Option<bool> {
    let revision = &state.pods.workloads[pod.workload].revisions[pod.revision?];
    let all = Some(&state.notes.revisions).filter(|all| !all.is_empty())?;
    Some(all.get(state.pods.name(pod.workload)).is_none_or(|known| !known.contains(revision)))
}

fn add_rollout(state: &WatchState, history: &mut WorkloadHistory, pod: &CachedPod) {
    let (workload, name) = (&state.pods.workloads[pod.workload], state.pods.name(pod.workload));
    let Some(revision) = pod.revision.map(|revision| &workload.revisions[revision]) else { return };
    let is_new =
        is_new_revision(state, pod).unwrap_or(workload.revisions.len() > 1 || workload.taken.is_empty());
    // With `OnDelete` or an operator, the drain itself can start the new revision.
    let (_, kind, _) = parts(name);
    let rolls_itself = workload.controller.as_ref().is_some_and(|(controller, _)| controller.rolls_itself);
    let rolls_itself = has_equal_pods(kind) || (kind == "StatefulSet" && rolls_itself);
    let is_ours = (!rolls_itself && !workload.taken.is_empty()) || may_have_edited(state, name);
    if is_new && !is_ours && history.rollout.as_ref() != Some(revision) {
        (history.rollout, history.proven) = (Some(revision.clone()), 0);
    }
}

/// Returns for how long a container has outlived the change of its node, if it is older, and has exited soon after.
fn survived(exit: &ContainerExit, ChangeTime { began, ended }: ChangeTime) -> Option<u64> {
    let seconds = exit.at.abs_diff(began).min(LONGEST_UPTIME);
    (exit.uptime > seconds && exit.at.abs_diff(ended) <= LONGEST_UPTIME).then_some(seconds)
}

fn note_exit<'h>(
    history: &'h mut WorkloadHistory,
    pod: &CachedPod,
    exit: &ContainerExit,
    node: &str,
) -> &'h mut PodCrashes {
    let crashes = history.crashes.entry(pod.name.to_string()).or_default();
    // A StatefulSet reuses the name for a new pod.
    if crashes.node != node || exit.uptime > LONGEST_LOOP / 2 {
        *crashes = Default::default();
    }

    crashes.node = node.to_string();
    crashes.since = if crashes.since == 0 { exit.at } else { crashes.since };
    (crashes.previous, crashes.at) = (crashes.at, exit.at);
    crashes.uptime = exit.uptime;
    crashes.exit.clone_from(&exit.text);
    crashes
}
