//! Turns the changes of pods into the history of their workloads, and writes it to the journal.

use engine::plan::service;
use engine::workload_history::{Cause, Crashes, History};
use serde::Serialize;

use super::attribution::{is_unrelated, may_have_edited, may_have_evicted, may_have_preempted, unrelated};
use super::evidence::{LONGEST_HOLD, SHORTEST_HOLD, open_crashes};
use crate::api::Exit;
use crate::api::lease::{CRASHING, Content, Record};
use crate::applications::prelude::*;
use crate::applications::watch::pod_cache::{Incident, Pod};
use crate::workload::has_equal_pods;

/// How long after an API outage its restarts still arrive. The kubelet reports them only when it has reconnected.
const OUTAGE_ECHO: Duration = Duration::from_secs(45);

/// Crashes that are further apart are not a loop, in seconds.
const LONGEST_LOOP: u64 = 3600;

pub(crate) static RECORD: Record<'static, Unresolved> = Record::at(CRASHING);

/// The crash loops at which a run has paused. Otherwise the run after an abort would excuse them as old trouble.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Unresolved {
    /// In seconds since the Unix epoch.
    pub(super) until: u64,
    /// The nodes of each workload.
    pub(super) nodes: BTreeMap<String, BTreeSet<String>>,
}

impl Unresolved {
    pub(crate) fn has(&self, workload: &str, node: &str) -> bool {
        self.nodes.get(workload).is_some_and(|nodes| nodes.contains(node))
    }
}

/// When restarts are the expected result of an API outage.
#[derive(Default)]
struct Outage {
    is_upgrading: bool,
    last_seen: Duration,
}

impl Outage {
    /// A container that started after the outage cannot have exited because of it.
    fn explains(&self, exit: &Exit, now: Duration) -> bool {
        let echo =
            if exit.uptime == 0 { OUTAGE_ECHO } else { OUTAGE_ECHO.min(Duration::from_secs(exit.uptime)) };
        self.is_upgrading || now < self.last_seen + echo
    }
}

/// Returns whether a pod is in a crash loop, even if it is Ready now. Restarts in an earlier outage or reboot are not one.
fn is_flapping(exit: &Exit, wall: Duration) -> bool {
    let age = |time: i64| wall.as_secs().saturating_sub(time.unsigned_abs());
    if exit.count < 2 || exit.is_reboot || age(exit.at) > LONGEST_LOOP {
        return false;
    }

    let is_chronic = exit.count >= 10 && age(exit.pod_created) / u64::from(exit.count) <= LONGEST_LOOP;
    let has_outlived_loop = exit.running_since.is_some_and(|since| age(since) > 3 * exit.uptime + 60);
    is_chronic || (exit.uptime <= LONGEST_LOOP && !has_outlived_loop)
}

/// Records the crashes, rollouts and evictions of each workload.
pub(crate) struct Recorder {
    watch: Arc<Watch>,
    /// The nodes that the plan drains.
    planned_drains: BTreeSet<String>,
    outage: Mutex<Outage>,
}

impl Recorder {
    pub(crate) fn new(watch: Arc<Watch>) -> Recorder {
        Recorder { planned_drains: watch.drains.values().cloned().collect(), outage: Mutex::default(), watch }
    }

    /// Notes a failed request to the API.
    pub(crate) fn note_outage(&self) {
        lock(&self.outage).last_seen = self.watch.now();
    }

    /// Notes the start or the end of a step. In an HA cluster, only the clients of the restarted server notice its upgrade.
    pub(crate) fn note_step(&self, step: &Step, is_running: bool) {
        if step.can_change() && service::upgraded_server(step).is_some() {
            *lock(&self.outage) = Outage { is_upgrading: is_running, last_seen: self.watch.now() };
        }
    }

    /// Adds the last exit of a pod, unless it is expected. Returns whether the pod has crashed before.
    fn add_exit(&self, state: &State, history: &mut History, pod: &Pod, now: Duration) -> bool {
        let (Some(exit), Some(node)) = (&pod.exit, state.pods.node_of(pod)) else { return false };
        let changes = &state.notes.changes;
        let known = history.crashes.get(&*pod.name);
        let is_new = known.map_or(changes.has_begun, |known| known.at < exit.at);
        let stays =
            state.pods.workloads[pod.workload].role == Role::Stays || !self.planned_drains.contains(node);
        let is_restarted = exit.is_reboot || changes.is_undoing || (stays && changes.changing.contains(node));
        if !is_new || is_restarted || (history.completes && exit.is_success) || is_unrelated(state, pod, now)
        {
            return false;
        }
        if lock(&self.outage).explains(exit, now) {
            history.unrelated.get_or_insert(Cause::ApiOutage);
            // After a short life, this can also be a crash loop. The exit does not count, but the pod must stay up.
            if (1..=SHORTEST_HOLD.as_secs()).contains(&exit.uptime) {
                note_exit(history, pod, exit, node);
            }
            return false;
        }
        if state.outages.around(pod.workload, now).next().is_some() {
            history.unrelated.take_if(|cause| *cause == Cause::ApiOutage);
            history.unrelated.get_or_insert(Cause::WorkloadOutage);
            if exit.uptime <= LONGEST_HOLD.as_secs() {
                note_exit(history, pod, exit, node).in_outage = true;
            }
            return false;
        }

        add_crash(history, pod, exit, node, state.is_changed(node)) > 1
    }

    /// Adds the incidents since the last call.
    pub(crate) fn note_incidents(&self, state: &mut State) {
        let now = self.watch.now();
        for (incident, pod) in std::mem::take(&mut state.pods.incidents) {
            let index = pod.workload;
            if !is_followed(state, index) {
                continue;
            }

            let mut history = state.pods.workloads[index].history.clone();
            match incident {
                Incident::Exit => {
                    let is_repeated = self.add_exit(state, &mut history, &pod, now);
                    state.pods.workloads[index].has_crashed_again |= is_repeated;
                }
                // Many pods crash a few times while they wait for another one, so this only starts a hold.
                Incident::EarlyExit => {
                    if is_moved(state, &pod) && !history.crashes.contains_key(&*pod.name) {
                        self.add_exit(state, &mut history, &pod, now);
                    }
                }
                Incident::NewRevision => add_rollout(state, &mut history, &pod, now),
                Incident::Proven => history.rollout = None,
                Incident::Restart => {}
                Incident::Evicted { is_preempted: true } => {
                    history.evicted += u32::from(!may_have_preempted(state, index))
                }
                Incident::Evicted { is_preempted: false } => {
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
        }
    }

    /// Notes why a workload whose pods have changed lacks some, for the summary.
    pub(crate) fn note_cause(&self, state: &mut State, index: WorkloadId) {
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
    pub(crate) fn note_flapping(&self, state: &mut State, unresolved: &Unresolved) {
        let wall = self.watch.wall();
        for index in state.pods.ids() {
            let mut history =
                History { flapping: BTreeSet::new(), ..state.pods.workloads[index].history.clone() };
            for pod in state.pods.of(index).filter(|_| is_followed(state, index)) {
                let (Some(exit), Some(node)) = (&pod.exit, state.pods.node_of(pod)) else { continue };
                history.completes |= exit.is_success && !exit.is_reboot;
                if !is_flapping(exit, wall) || history.crashes.contains_key(&*pod.name) {
                    continue;
                }
                if unresolved.has(state.pods.name(index), node) {
                    add_crash(&mut history, pod, exit, node, true);
                } else {
                    history.flapping.insert(pod.name.to_string());
                    history.unrelated = Some(Cause::Flapping);
                }
            }
            self.set_history(state, index, history);
        }
    }

    /// Notes the rollouts and crashes that happened while kup was not running.
    pub(crate) fn catch_up(&self, state: &mut State) {
        let now = self.watch.now();
        let taken = state.notes.nodes.values().flat_map(|note| note.takes.keys());
        for index in Vec::from_iter(taken.filter_map(|name| state.pods.id_of(name))) {
            follow_outage(state, index, true, now);
        }

        for index in state.pods.ids() {
            let name = state.pods.name(index);
            let mut history = state.pods.workloads[index].history.clone();
            let ready = state.pods.of(index).filter(|pod| pod.ready_since.is_some());
            let working = BTreeSet::from_iter(ready.filter_map(|pod| pod.revision));

            for pod in state.pods.of(index).filter(|_| is_followed(state, index)) {
                let is_new = pod.revision.is_some_and(|revision| !working.contains(&revision));
                if is_new && !working.is_empty() && has_equal_pods(parts(name).1) {
                    add_rollout(state, &mut history, pod, now);
                    continue;
                }

                if is_moved(state, pod) && history.unrelated != Some(Cause::ApiOutage) {
                    self.add_exit(state, &mut history, pod, now);
                }
            }
            self.set_history(state, index, history);
        }
    }

    fn set_history(&self, state: &mut State, index: WorkloadId, history: History) {
        if state.pods.workloads[index].history == history {
            return;
        }
        state.pods.workloads[index].history.clone_from(&history);
        let history = BTreeMap::from([(state.pods.name(index).to_string(), history)]);
        self.watch.record(state, Noted { history, ..Noted::default() });
    }

    /// Reads the crash loops that an earlier run has caused, if they can matter. A downgrade may be their repair.
    pub(crate) async fn read_unresolved(&self) -> Result<Unresolved> {
        if !self.sees_flapping() || self.watch.plan.steps.iter().any(Step::may_downgrade) {
            return Ok(Unresolved::default());
        }

        let now = self.watch.wall().as_secs();
        match if_available(RECORD.read(&self.watch.kube).await)? {
            Some(Content::Valid(record)) if record.until > now => return Ok(record),
            Some(Content::Unparsable(record)) => self.watch.state().warn(record.warning()),
            Some(Content::Valid(_) | Content::Absent) | None => {}
        }
        Ok(Unresolved::default())
    }

    /// Returns whether any pod is in a crash loop.
    pub(crate) fn sees_flapping(&self) -> bool {
        let state = self.watch.state();
        let mut exits = state.pods.ids().flat_map(|index| state.pods.of(index)).flat_map(|pod| &pod.exit);
        exits.any(|exit| is_flapping(exit, self.watch.wall()))
    }
}

/// Notes whether the run has taken a workload down. Any pod of a StatefulSet or an operator can be the only one that accepts
/// writes. `was_taken` says that an earlier process has evicted its pods.
fn follow_outage(state: &mut State, index: WorkloadId, was_taken: bool, now: Duration) {
    let workload = &state.pods.workloads[index];
    let had = if workload.role == Role::Moves { state.count(index).ready } else { 0 };
    let needed = if has_equal_pods(parts(state.pods.name(index)).1) { had.min(1) } else { had };
    let is_taken = was_taken || !workload.taken.is_empty();
    let is_down = workload.ready < needed && (is_taken || workload.living + workload.ending > 0);

    // A playbook can also restart a node without a drain.
    let is_restarted =
        |pod: &Pod| state.pods.node_of(pod).is_some_and(|node| state.notes.changes.changing.contains(node));
    let is_taken = is_down && (is_taken || state.pods.unready(index).any(is_restarted));
    state.outages.note(index, is_down, is_taken, now);
}

/// Returns whether a pod came to its node after the change, so that it cannot have restarted with the node.
fn is_moved(state: &State, pod: &Pod) -> bool {
    state.notes.changes.drained.contains(state.pods.name(pod.workload)) && state.is_on_changed_node(pod)
}

/// Returns whether a workload has a history. Jobs may fail, and the control plane has its own checks.
fn is_followed(state: &State, index: WorkloadId) -> bool {
    state.pods.workloads[index].role != Role::Ends && parts(state.pods.name(index)).1 != "Pod"
}

fn add_rollout(state: &State, history: &mut History, pod: &Pod, now: Duration) {
    let name = state.pods.name(pod.workload);
    let workload = &state.pods.workloads[pod.workload];
    // With `OnDelete`, the drain itself starts the new revision. And a resumed run can find a workload without any pod.
    let is_replacement = !has_equal_pods(parts(name).1) || workload.revisions.len() == 1;
    let follows_drain = is_replacement && !workload.taken.is_empty();
    if !follows_drain && !may_have_edited(state, name) && open_crashes(state, pod.workload, now).is_empty() {
        history.rollout = pod.revision.map(|revision| workload.revisions[revision].clone());
    }
}

/// Returns how often the pod has crashed in a row.
fn add_crash(history: &mut History, pod: &Pod, exit: &Exit, node: &str, is_changed: bool) -> u32 {
    let crashes = note_exit(history, pod, exit, node);
    crashes.on_changed_node |= is_changed;
    crashes.count += 1;
    crashes.count
}

fn note_exit<'h>(history: &'h mut History, pod: &Pod, exit: &Exit, node: &str) -> &'h mut Crashes {
    let crashes = history.crashes.entry(pod.name.to_string()).or_default();
    // A StatefulSet reuses the name for a new pod.
    if crashes.node != node || exit.uptime > LONGEST_LOOP / 2 {
        *crashes = Default::default();
    }

    crashes.node = node.to_string();
    crashes.at = exit.at;
    crashes.uptime = exit.uptime;
    crashes.exit.clone_from(&exit.text);
    crashes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_loop_that_is_still_going_is_flapping() {
        const NOW: i64 = 100 * 86_400;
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
            let exit = Exit {
                count,
                uptime,
                at,
                running_since: Some(at),
                pod_created: NOW - age,
                ..Exit::default()
            };
            assert_eq!(is_flapping(&exit, Duration::from_secs(NOW as u64)), expected, "{what}");
        }
    }
}
