//! Turns the changes of pods into the history of their workloads, and writes it to the journal.

use std::collections::{BTreeMap, BTreeSet};

use engine::applications::Noted;
use engine::plan::{Step, service};
use engine::workload_history::{Cause, Crashes, History};

use super::crashes::Unresolved;
use super::evidence::SHORTEST_HOLD;
use crate::api::Exit;
use crate::applications::controller::parts;
use crate::applications::pods::{Pod, Role, WorkloadId};
use crate::applications::{State, Watch};
use crate::verb::*;
use crate::workload::has_equal_pods;

/// A new revision works if one of its pods has been Ready for this long. After that, its trouble can be the run's.
const PROVEN: Duration = Duration::from_secs(2 * 60);

/// How long after an API outage its restarts still arrive. The kubelet reports them only when it has reconnected.
const OUTAGE_ECHO: Duration = Duration::from_secs(45);

/// Crashes that are further apart are not a loop, in seconds.
const LONGEST_LOOP: u64 = 3600;

/// A change of a pod that can matter for its workload's history.
pub(in crate::applications) enum Incident {
    /// A container has exited after its pod was steady.
    Exit,
    /// The same, only a moment after the pod became Ready.
    EarlyExit,
    /// It is the first pod of its revision.
    NewRevision,
    /// It has shown that its revision works.
    Proven,
    /// It has left with a `DisruptionTarget` condition.
    Evicted { is_preempted: bool },
}

/// When restarts are the expected result of an API outage.
#[derive(Default)]
pub(in crate::applications) struct Outage {
    is_upgrading: bool,
    last_seen: Duration,
}

impl Outage {
    /// Notes a failed request.
    pub(in crate::applications) fn extend(&mut self, now: Duration) {
        self.last_seen = now;
    }

    /// A container that started after the outage cannot have exited because of it.
    fn explains(&self, exit: &Exit, now: Duration) -> bool {
        let echo =
            if exit.uptime == 0 { OUTAGE_ECHO } else { OUTAGE_ECHO.min(Duration::from_secs(exit.uptime)) };
        self.is_upgrading || now < self.last_seen + echo
    }

    /// Notes the start or the end of a step. In an HA cluster, only the clients of the restarted server notice its upgrade.
    pub(in crate::applications) fn follow(&mut self, step: &Step, is_running: bool, now: Duration) {
        if step.can_change() && service::upgraded_server(step).is_some() {
            self.is_upgrading = is_running;
            self.extend(now);
        }
    }
}

impl Pod {
    pub(in crate::applications) fn proves_revision(&self, now: Duration) -> bool {
        self.is_steady(PROVEN, now)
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

impl State {
    /// Returns whether the run has changed or added a node.
    pub(super) fn is_changed(&self, node: &str) -> bool {
        let changes = &self.notes.changes;
        changes.changed.contains(node) || (changes.replaces_nodes && !self.inventory.nodes.contains_key(node))
    }

    pub(super) fn is_on_touched_node(&self, pod: &Pod) -> bool {
        let Some(node) = self.pods.node_of(pod) else { return false };
        self.is_changed(node)
            || self.notes.changes.changing.contains(node)
            || self.notes.nodes.contains_key(node)
    }

    /// Returns whether a pod came to its node after the change, so that it cannot have restarted with the node.
    fn is_moved(&self, pod: &Pod) -> bool {
        self.notes.changes.drained.contains(self.pods.name(pod.workload))
            && self.pods.node_of(pod).is_some_and(|node| self.is_changed(node))
    }

    /// Returns whether the run itself may have edited a workload. An upgrade replaces the system's add-ons, and a user's command
    /// can be `kubectl`. The rollout of a regressed workload is an attempt to repair it, which can fail.
    fn may_have_edited(&self, name: &str) -> bool {
        let changes = &self.notes.changes;
        let is_worker = |host: &String| self.inventory.nodes.get(host).is_some_and(Node::is_worker);
        parts(name).0 == api::SYSTEM
            || changes.edits_objects
            || changes.failed.contains(name)
            || !changes.custom_hosts.iter().all(|host| host.as_ref().is_some_and(is_worker))
    }

    pub(super) fn may_have_evicted(&self, name: &str) -> bool {
        let changes = &self.notes.changes;
        changes.drained.contains(name) || changes.replaces_nodes || self.may_have_edited(name)
    }

    /// Returns the revision that someone else is rolling out, unless it is known to work.
    pub(super) fn unproven_revision(&self, index: WorkloadId, now: Duration) -> Option<usize> {
        let revision = self.pods.workloads[index].rolling_revision()?;
        let is_proven =
            self.pods.of(index).any(|pod| pod.revision == Some(revision) && pod.proves_revision(now));
        if is_proven { None } else { Some(revision) }
    }

    /// Returns whether a workload has a history. Jobs may fail, and the control plane has its own checks.
    fn is_followed(&self, index: WorkloadId) -> bool {
        self.pods.workloads[index].role != Role::Ends && parts(self.pods.name(index)).1 != "Pod"
    }

    fn add_rollout(&self, history: &mut History, pod: &Pod, now: Duration) {
        let name = self.pods.name(pod.workload);
        let workload = &self.pods.workloads[pod.workload];
        // With `OnDelete`, the drain itself starts the new revision. And a resumed run can find a workload without any pod.
        let is_replacement = !has_equal_pods(parts(name).1) || workload.revisions.len() == 1;
        let follows_drain = is_replacement && !workload.taken.is_empty();
        if !follows_drain && !self.may_have_edited(name) && self.open_crashes(pod.workload, now).is_empty() {
            history.rollout = pod.revision.map(|revision| workload.revisions[revision].clone());
        }
    }

    /// Adds the last exit of a pod, unless it is expected. Returns whether the pod has crashed before.
    fn add_exit(&self, history: &mut History, pod: &Pod, now: Duration) -> bool {
        let (Some(exit), Some(node)) = (&pod.exit, self.pods.node_of(pod)) else { return false };
        let changes = &self.notes.changes;
        let known = history.crashes.get(&*pod.name);
        let is_new = known.map_or(changes.has_begun, |known| known.at < exit.at);
        let stays =
            self.pods.workloads[pod.workload].role == Role::Stays || !self.planned_drains.contains(node);
        let is_restarted = exit.is_reboot || changes.is_undoing || (stays && changes.changing.contains(node));
        if !is_new || is_restarted || self.is_unrelated(pod, now) {
            return false;
        }
        if self.outage.explains(exit, now) {
            history.unrelated.get_or_insert(Cause::ApiOutage);
            // After a short life, this can also be a crash loop. The exit does not count, but the pod must stay up.
            if (1..=SHORTEST_HOLD.as_secs()).contains(&exit.uptime) {
                note_exit(history, pod, exit, node);
            }
            return false;
        }

        add_crash(history, pod, exit, node, self.is_changed(node)) > 1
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

impl Watch {
    /// Adds the incidents since the last call.
    pub(in crate::applications) fn note_incidents(&self, state: &mut State) {
        let now = self.now();
        for (incident, pod) in std::mem::take(&mut state.pods.incidents) {
            let index = pod.workload;
            if !state.is_followed(index) {
                continue;
            }

            let mut history = state.pods.workloads[index].history.clone();
            match incident {
                Incident::Exit => {
                    let is_repeated = state.add_exit(&mut history, &pod, now);
                    state.pods.workloads[index].has_crashed_again |= is_repeated;
                }
                // Many pods crash a few times while they wait for another one, so this only starts a hold.
                Incident::EarlyExit => {
                    if state.is_moved(&pod) && !history.crashes.contains_key(&*pod.name) {
                        state.add_exit(&mut history, &pod, now);
                    }
                }
                Incident::NewRevision => state.add_rollout(&mut history, &pod, now),
                Incident::Proven => history.rollout = None,
                Incident::Evicted { is_preempted } => {
                    // The pods of a drained node can preempt others.
                    let follows_drain = is_preempted && !state.notes.nodes.is_empty();
                    let is_ours =
                        state.is_on_touched_node(&pod) || state.may_have_evicted(state.pods.name(index));
                    history.evicted += u32::from(!follows_drain && !is_ours);
                }
            }
            self.set_history(state, index, history);
        }
    }

    /// Notes why a workload whose pods have changed lacks some, for the summary.
    pub(in crate::applications) fn note_cause(&self, state: &mut State, index: WorkloadId) {
        let workload = &state.pods.workloads[index];
        let mut history = workload.history.clone();
        if workload.ready < workload.living {
            let unrelated = state.unrelated(index, self.now()).filter(|_| state.is_followed(index));
            if let Some(unrelated) = unrelated.filter(|found| found.others < state.count(index).ready) {
                history.unrelated = Some(unrelated.cause);
            }
        } else if workload.ready >= workload.ready_at_start {
            history.evicted = 0;
        }
        self.set_history(state, index, history);
    }

    /// Notes the pods that are in a crash loop before the run's first change. Those that an earlier run broke are not excused.
    pub(in crate::applications) fn note_flapping(&self, state: &mut State, unresolved: &Unresolved) {
        let wall = self.session.ports.clock.wall();
        for index in state.pods.ids() {
            let mut history =
                History { flapping: BTreeSet::new(), ..state.pods.workloads[index].history.clone() };
            for pod in state.pods.of(index).filter(|_| state.is_followed(index)) {
                let (Some(exit), Some(node)) = (&pod.exit, state.pods.node_of(pod)) else { continue };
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

    /// Returns whether any pod is in a crash loop.
    pub(super) fn sees_flapping(&self) -> bool {
        let state = self.state();
        let mut exits = state.pods.ids().flat_map(|index| state.pods.of(index)).flat_map(|pod| &pod.exit);
        exits.any(|exit| is_flapping(exit, self.session.ports.clock.wall()))
    }

    /// Notes the rollouts and crashes that happened while kup was not running.
    pub(in crate::applications) fn catch_up(&self, state: &mut State) {
        let now = self.now();
        for index in state.pods.ids() {
            let name = state.pods.name(index);
            let mut history = state.pods.workloads[index].history.clone();
            let ready = state.pods.of(index).filter(|pod| pod.ready_since.is_some());
            let working = BTreeSet::from_iter(ready.filter_map(|pod| pod.revision));

            for pod in state.pods.of(index).filter(|_| state.is_followed(index)) {
                let is_new = pod.revision.is_some_and(|revision| !working.contains(&revision));
                if is_new && !working.is_empty() && has_equal_pods(parts(name).1) {
                    state.add_rollout(&mut history, pod, now);
                    continue;
                }

                if state.is_moved(pod) && history.unrelated != Some(Cause::ApiOutage) {
                    state.add_exit(&mut history, pod, now);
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
        self.record(state, Noted { history, ..Noted::default() });
    }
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
