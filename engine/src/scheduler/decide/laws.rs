//! Compares steps with the state of the cluster before they start their work, because nodes fail and other tools change
//! versions during a run. A step that would break a law waits. If this does not help, the run pauses. An `undo` block waits in
//! the same way, and then fails.
//!
//! The state is not in the journal. A resumed run probes the step again, and compares it with the new state.

use std::collections::BTreeMap;

use dsl::program::OnFailure;

use super::attempt::FoundWork;
use super::lifecycle::AfterStop;
use crate::event::Event;
use crate::law::{self, Law, LawConflict, LiveCluster, ServerSeverity, WorkerPlaces};
use crate::plan::{Step, StepId, service};
use crate::problem::Failure;
use crate::scheduler::timers::Timer;
use crate::scheduler::{AttemptPhase, Operation, Scheduler, StepState};

/// How long the state of the cluster is valid, in milliseconds. Several steps share it, because the list of 5,000 nodes
/// is large. A step that takes a control plane node out of service always needs a new one, because another node may have
/// gone down since. In a small cluster, so does a step that takes one more worker out of service, or needs a drained node.
const MAX_AGE: u64 = 30_000;

/// The time after which a waiting step needs a new state, in milliseconds.
const POLL_INTERVAL: u64 = 15_000;

/// How long a step waits before the run can pause, in milliseconds. A node that reboots is back by then.
const MAX_WAIT: u64 = 5 * 60 * 1000;

/// The note of a step that starts although the API did not answer. Some steps repair an API, so kup cannot wait for it.
const UNJUDGED: &str =
    "a response from the API server; without one, the step starts with some safety rules unchecked";

/// The hint for an undo that would break a law about versions.
const OTHER_VERSIONS: &str = "the cluster's versions have changed since this run; to downgrade to a specific version, see `kup doc roll-back`";

/// The state of the cluster, and the steps that wait for it.
#[derive(Clone, Debug, Default)]
pub(super) struct ClusterWatch {
    /// The last state with the time of its request. `None` if the API did not answer.
    last: Option<(u64, Option<LiveCluster>)>,
    /// The time of the request that has no answer yet.
    requested: Option<u64>,
    /// Whether the last state contains the answers of etcd and of the API servers.
    has_answers: bool,
    /// Whether the open request asks them.
    asks_servers: bool,
    held: BTreeMap<StepId, HeldStep>,
    /// The steps whose `undo` block has not started: since when it waits, and why.
    held_undos: BTreeMap<StepId, (u64, Option<LawConflict>)>,
}

/// A step that has work but has not started it.
#[derive(Clone, Debug)]
struct HeldStep {
    attempt: u32,
    work: FoundWork,
    /// When the work was found.
    since: u64,
    /// Why the step waits, if it does.
    conflict: Option<LawConflict>,
}

/// Whether a held step can start.
enum LawVerdict {
    Starts,
    /// A part of the state of the cluster is unknown, because kup lacks this.
    StartsWithout(String),
    /// The state of the cluster is too old.
    NeedsState,
    /// The node may not be drained any more, so this drain must be repeated.
    NeedsDrain(StepId),
    Waits(LawConflict),
}

impl Scheduler {
    /// Starts the work of a step, as soon as this breaks no law.
    pub(super) fn start_lawful_work(&mut self, step: StepId, attempt: u32, work: FoundWork) {
        let is_watched = self
            .guard
            .as_ref()
            .is_some_and(|guard| guard.watches(self.plan.step(step)) || self.is_after_drain(step));
        if !is_watched {
            return self.start_work(step, attempt, work);
        }
        self.judge([(step, HeldStep { attempt, work, since: self.now, conflict: None })]);
    }

    /// Starts the undo of a step, as soon as it breaks no law.
    pub(super) fn start_lawful_undo(&mut self, step: StepId) {
        let block = self.plan.step(step).undo_block();
        let restores_version =
            law::restored_minor(self.plan.step(step), self.state.step(step).minor_before).is_some();
        let is_watched = self
            .guard
            .as_ref()
            .is_some_and(|guard| restores_version || block.iter().any(|undo| guard.watches(undo)));
        if !is_watched && !self.asks_servers_for_undo(step) {
            return self.perform_undo(step);
        }

        self.run.cluster.held_undos.insert(step, (self.now, None));
        self.read_cluster();
    }

    /// Starts the undos that break no law. An undo that has waited long enough fails. `requested` is the time at which
    /// the last state of the cluster was requested.
    fn judge_undos(&mut self, requested: u64) {
        for (id, (since, earlier_conflict)) in std::mem::take(&mut self.run.cluster.held_undos) {
            // The state must be newer than the undo, and must have all the answers that it needs.
            let asks_servers = self.asks_servers_for_undo(id);
            if requested < since || (asks_servers && !self.run.cluster.has_answers) {
                self.run.cluster.held_undos.insert(id, (since, earlier_conflict));
                self.read_cluster();
                continue;
            }

            let conflict = match self.run.cluster.last.as_ref().and_then(|(_, cluster)| cluster.as_ref()) {
                None if asks_servers => Some(law::unanswered()),
                // An undo can repair an API that does not answer.
                None => earlier_conflict,
                Some(cluster) => {
                    self.undo_conflict(id, cluster).or_else(|| unrefuted(earlier_conflict, cluster))
                }
            };
            let Some(conflict) = conflict else {
                self.perform_undo(id);
                continue;
            };

            if conflict.law == Law::OneControlPlaneAtATime
                && let Some(broken) = conflict.reason.cause.as_ref().and_then(|cause| cause.as_node())
                && self.give_way_to(broken, id)
            {
                continue;
            }

            let attempt = self.state.step(id).undo_attempt;
            if self.now.saturating_sub(since) >= MAX_WAIT {
                self.undone(id, attempt, Err(undo_cannot_start(&conflict)));
                continue;
            }

            self.waiting(id, attempt, conflict.reason.clone());
            self.run.cluster.held_undos.insert(id, (since, Some(conflict)));
            self.poll_later();
        }

        if self.run.interrupts > 0 {
            self.abandon_held_undos();
        }
    }

    /// Returns how much of a server was out of service when the run last asked.
    pub(super) fn last_severity(&self, node: &str) -> Option<ServerSeverity> {
        let (_, cluster) = self.run.cluster.last.as_ref()?;
        cluster.as_ref()?.problem_of(node).map(|problem| problem.severity)
    }

    fn asks_servers(&self, id: StepId) -> bool {
        self.guard.as_ref().is_some_and(|guard| guard.asks_servers(self.plan.step(id)))
    }

    fn asks_servers_for_undo(&self, id: StepId) -> bool {
        self.guard.as_ref().is_some_and(|guard| guard.asks_servers_for_undo(self.plan.step(id)))
    }

    /// Returns why the undo of a step must not start now.
    fn undo_conflict(&self, id: StepId, cluster: &LiveCluster) -> Option<LawConflict> {
        for undo in self.plan.step(id).undo_block() {
            let own = || self.guard.as_ref()?.command(id, &undo, cluster);
            // A failed worker does not hold a rollback, because it undoes only one node at a time.
            if let Some(conflict) = law::undo_block_conflict(&undo, cluster).or_else(own) {
                return Some(conflict);
            }
            // The later steps of the block find another cluster.
            let repairs = law::interrupted(&undo).is_some_and(|node| cluster.is_broken(node));
            if repairs || service::upgraded_server(&undo).is_some() {
                break;
            }
        }

        law::own_undo_conflict(self.plan.step(id), self.state.step(id).minor_before, cluster)
    }

    /// Returns whether a request for the state of the cluster has no answer yet.
    pub(super) fn is_reading_cluster(&self) -> bool {
        self.run.cluster.requested.is_some()
    }

    /// Returns whether an undo waits for the state of the cluster.
    pub(super) fn holds_undos(&self) -> bool {
        !self.run.cluster.held_undos.is_empty()
    }

    /// Gives up the undos that wait because of a law. A resumed run starts them again.
    pub(super) fn abandon_held_undos(&mut self) {
        let held = &mut self.run.cluster.held_undos;
        let undos = &mut self.run.undos;
        held.retain(|id, (_, conflict)| conflict.is_none() || undos.remove(id).is_none());
    }

    fn poll_later(&mut self) {
        if self.run.timers.at(Timer::Cluster).is_none() {
            self.run.timers.set(Timer::Cluster, self.now.saturating_add(POLL_INTERVAL));
        }
    }

    /// Handles the state of the cluster.
    pub(super) fn cluster_read(&mut self, mut cluster: Option<LiveCluster>) {
        let Some(requested) = self.run.cluster.requested.take() else { return };

        if let Some(cluster) = &mut cluster {
            cluster.forget_others(&self.plan);
            let is_done = |id| self.state.step(id).state == StepState::Done;
            cluster.stopped.extend(self.guard.iter().flat_map(|guard| guard.stopped_servers(&is_done)));
        }
        self.run.cluster.has_answers = self.run.cluster.asks_servers;
        self.run.cluster.last = Some((requested, cluster));

        let held = self.take_held_steps();
        self.judge(held);
        self.judge_undos(requested);
    }

    /// Requests the state of the cluster for the steps that wait.
    pub(super) fn read_cluster(&mut self) {
        let ClusterWatch { held, held_undos, requested, .. } = &self.run.cluster;
        if (held.is_empty() && held_undos.is_empty()) || requested.is_some() {
            return;
        }

        let asks_servers = held.keys().any(|id| self.asks_servers(*id))
            || held_undos.keys().any(|id| self.asks_servers_for_undo(*id));
        self.run.cluster.requested = Some(self.now);
        self.run.cluster.asks_servers = asks_servers;

        let operation = if asks_servers { Operation::AskServers } else { Operation::ReadCluster };
        self.operations.push_back(operation);
    }

    /// Starts the steps that break no law, and holds the others. The run pauses if one of them has waited long enough.
    fn judge(&mut self, steps: impl IntoIterator<Item = (StepId, HeldStep)>) {
        let mut needs_state = false;
        let mut pause = None;
        for (id, step) in steps {
            match self.verdict(id, &step) {
                // The step may have waited for hours, so it is probed again.
                LawVerdict::Starts | LawVerdict::StartsWithout(_) if step.conflict.is_some() => {
                    self.continue_attempt(id)
                }
                LawVerdict::Starts => self.start_work(id, step.attempt, step.work),
                LawVerdict::StartsWithout(missing) => {
                    let node = self.plan.step(id).node.clone();
                    self.emit(Event::Warned { node, text: format!("kup did not get {missing}") });
                    self.waiting(id, step.attempt, missing.into());
                    self.start_work(id, step.attempt, step.work);
                }
                LawVerdict::NeedsDrain(drain) => self.drain_again(id, step.attempt, drain),
                LawVerdict::NeedsState => {
                    needs_state = true;
                    self.run.cluster.held.insert(id, step);
                }
                LawVerdict::Waits(conflict) => {
                    self.clear_timeout(id);
                    self.waiting(id, step.attempt, conflict.reason.clone());
                    self.poll_later();
                    if pause.is_none() && self.now.saturating_sub(step.since) >= MAX_WAIT {
                        pause = Some((id, conflict.clone()));
                    }
                    self.run.cluster.held.insert(id, HeldStep { conflict: Some(conflict), ..step });
                }
            }
        }

        // As long as other steps run or will be retried, they can end the conflict, for example by an `uncordon`.
        let waiting = self.run.abandoned.len() + self.run.cluster.held.len();
        let is_alone =
            self.state.running == waiting && self.state.backing_off == 0 && self.run.undos.is_empty();
        if is_alone && let Some((id, LawConflict { law, reason, fix, .. })) = pause {
            let reason = format!("`{}` cannot start: {reason}; {fix}", self.plan.step(id).key);
            self.stop(law.as_stopper(), String::new(), AfterStop::Pause(reason));
        } else if needs_state {
            self.read_cluster();
        }
    }

    /// Gives up the held steps, because the run starts nothing new. A resumed run probes the same attempts again.
    pub(super) fn abandon_held_steps(&mut self) {
        for id in self.take_held_steps().into_keys() {
            self.clear_timeout(id);
            self.run.abandoned.insert(id);
        }
    }

    /// Returns whether a step waits because of a law.
    pub(super) fn is_held_by_law(&self, step: StepId) -> bool {
        self.run.cluster.held.get(&step).is_some_and(|held| held.conflict.is_some())
    }

    /// Stops holding a step. Returns false if no law holds it.
    pub(super) fn release(&mut self, step: StepId) -> bool {
        let is_held = self.run.cluster.held.remove(&step).is_some();
        if is_held {
            self.clear_timeout(step);
        }
        is_held
    }

    /// Removes and returns the held steps. Steps that have reached their timeout in the meantime are left out.
    fn take_held_steps(&mut self) -> BTreeMap<StepId, HeldStep> {
        let mut held = std::mem::take(&mut self.run.cluster.held);
        held.retain(|id, step| self.phase(*id, step.attempt) == Some(AttemptPhase::Probing));
        held
    }

    /// Decides from the last state of the cluster whether a step that has found work can start it.
    fn verdict(&self, id: StepId, held: &HeldStep) -> LawVerdict {
        // The state must be newer than the work or fit to be shared, and have the answers of the servers if the step
        // needs them.
        let Some((requested, cluster)) = &self.run.cluster.last else { return LawVerdict::NeedsState };
        let is_newer = *requested >= held.since;
        let is_shared = cluster.as_ref().is_some_and(|cluster| self.can_share(id, *requested, cluster));
        if (!is_newer && !is_shared) || (self.asks_servers(id) && !self.run.cluster.has_answers) {
            return LawVerdict::NeedsState;
        }

        // The request has got no answer at all.
        let Some(cluster) = cluster else {
            if self.asks_servers(id) {
                return LawVerdict::Waits(law::unanswered());
            }
            // The step itself finds out whether it needs an API that does not answer.
            return held
                .conflict
                .clone()
                .map_or(LawVerdict::StartsWithout(UNJUDGED.into()), LawVerdict::Waits);
        };

        // Look for a law that the work would break now.
        let found = (held.work.current.as_str(), held.work.desired.as_str());
        let mut conflict = self.conflict(id, found, cluster);
        if conflict.is_none()
            && let Some(guard) = &self.guard
        {
            let step = self.plan.step(id);
            let is_out = |node: &str| self.state.out_of_service.contains(node);
            conflict = guard
                .command(id, step, cluster)
                .or_else(|| guard.last_worker(step, cluster, is_newer, &is_out));
        }
        // Only the servers have answered, so an earlier conflict that only the API can show still counts.
        if cluster.is_api_silent {
            let conflict = conflict.or_else(|| unrefuted(held.conflict.clone(), cluster));
            return conflict.map_or(LawVerdict::StartsWithout(UNJUDGED.into()), LawVerdict::Waits);
        }

        // A drain that is repeated must break no law either.
        let drain = self.lost_drain(id, *requested, cluster);
        if conflict.is_none()
            && let Some(drain) = drain
        {
            let no_states = ("", "");
            conflict = self.conflict(drain, no_states, cluster);
        }

        match (conflict, drain) {
            (None, Some(drain)) => LawVerdict::NeedsDrain(drain),
            (None, None) => match &cluster.missing_access {
                Some(missing) if self.takes_another_worker(id, cluster) => {
                    LawVerdict::StartsWithout(missing.clone())
                }
                _ => LawVerdict::Starts,
            },
            // The conflict comes from an older state, and the node may be healthy again.
            (Some(_), _) if !is_newer => LawVerdict::NeedsState,
            (Some(conflict), _) => LawVerdict::Waits(conflict),
        }
    }

    /// Returns whether a step can use a state that was requested before it found its work.
    fn can_share(&self, id: StepId, requested: u64, cluster: &LiveCluster) -> bool {
        let step = self.plan.step(id);
        let node = service::taken_out(step);
        let is_on_server = self.guard.as_ref().is_some_and(|guard| guard.server(step).is_some())
            || cluster.control_plane.iter().any(|server| Some(server.node.as_str()) == node);
        let disrupts_worker = self.takes_another_worker(id, cluster) || law::needs_drained(step).is_some();
        let needs_new = is_on_server || (cluster.is_small && disrupts_worker);
        self.now < requested.saturating_add(MAX_AGE) && !cluster.is_api_silent && !needs_new
    }

    /// Returns whether a step takes a worker out of service that is in service now.
    fn takes_another_worker(&self, id: StepId, cluster: &LiveCluster) -> bool {
        let node = service::taken_out(self.plan.step(id));
        node.is_some_and(|node| cluster.workers.contains(node) && !self.state.out_of_service.contains(node))
    }

    /// Returns why a step must not start its work now. `found` are the states before and after it.
    fn conflict(&self, id: StepId, found: (&str, &str), cluster: &LiveCluster) -> Option<LawConflict> {
        let step = self.plan.step(id);
        let full_batch = || law::full_batch(step, &self.places(id, cluster)?);
        let mut found = law::conflict(step, found, cluster).or_else(full_batch)?;
        if let Some(node) = &found.server
            && let Some(Step { key, action, .. }) = self.skipped_upgrade(node)
        {
            found.fix =
                format!("`{key}` was skipped: perform `{action}` on {node} manually, then run `kup resume`");
        }
        Some(found)
    }

    /// Returns the last upgrade of a node's API server, if a user has skipped it.
    fn skipped_upgrade(&self, node: &str) -> Option<&Step> {
        let has_ended = |id: &StepId| {
            self.state.step(*id).passed && service::upgraded_server(self.plan.step(*id)) == Some(node)
        };
        let last = self.plan.ids().filter(has_ended).last()?;
        let record = self.state.step(last);
        let is_skipped = record.state == StepState::Skipped && record.skipped_by.is_some();
        is_skipped.then(|| self.plan.step(last))
    }

    /// Returns how the places in the batch are used, for a step that takes a worker out of service: the size of the
    /// batch, the workers that the run takes out, and those that have failed. Returns `None` if no failed worker limits
    /// the step. That is also the case if its own worker is already out of service, or has failed: the run may repair
    /// it.
    fn places<'a>(&self, id: StepId, cluster: &'a LiveCluster) -> Option<WorkerPlaces<'a>> {
        let step = self.plan.step(id);
        let out = &self.state.out_of_service;
        let LiveCluster { workers, failed_workers, .. } = cluster;
        if failed_workers.is_empty() {
            return None;
        }

        let node = service::taken_out(step)?;
        // A person or another tool may have uncordoned the node.
        let is_back = out.is_kept_out(node) && cluster.schedulable.contains(node);
        let is_out = out.contains(node) && !is_back;
        if !workers.contains(node) || failed_workers.contains(node) || is_out {
            return None;
        }

        let failed = failed_workers.iter().map(String::as_str).filter(|node| !out.contains(node));
        let failed: Vec<&str> = failed.collect();
        // With `on failure { continue }`, the user accepts some failed workers.
        let accepted = if let OnFailure::Continue(most) = *self.plan.on_failure_in(step.scope) {
            most as usize
        } else {
            0
        };
        if failed.len() <= accepted {
            return None;
        }

        // The lane of a node can contain another `each`, which does not limit the workers.
        let own = self.plan.around(step.scope).find(|scope| self.plan.node_of(*scope) == Some(node));
        let lane = own.or_else(|| self.plan.lane_of(step.scope));
        let each = lane.and_then(|lane| self.plan.each_of(lane));
        let Some(lanes) = each.and_then(|each| self.plan.lanes(each)) else {
            return Some(WorkerPlaces { batch: None, taken: 1, failed });
        };

        // Count the workers of this `each` that are out of service, and the one of this step.
        let others =
            lanes.lanes.iter().filter_map(|lane| self.plan.node_of(*lane)).filter(|other| *other != node);
        let taken = others.filter(|other| out.contains(other) && workers.contains(*other)).count() + 1;
        Some(WorkerPlaces { batch: Some(lanes.largest_batch()), taken, failed })
    }
}

/// Returns the failure of an undo whose conflict has not ended in time.
fn undo_cannot_start(conflict: &LawConflict) -> Failure {
    let hint = match conflict.law {
        Law::NoSkew | Law::ControlPlaneFirst | Law::OneMinorAtATime => OTHER_VERSIONS,
        _ => "repair that node first, then try again",
    };
    let failure = Failure::last(format!("the undo cannot start: {}", conflict.reason)).with_hint(hint);
    Failure { cause: conflict.reason.cause.clone(), ..failure }
}

/// Returns an earlier conflict that a new state cannot end, because only the API could show this.
fn unrefuted(earlier: Option<LawConflict>, cluster: &LiveCluster) -> Option<LawConflict> {
    earlier.filter(|conflict| cluster.is_api_silent && conflict.law != Law::OneControlPlaneAtATime)
}
