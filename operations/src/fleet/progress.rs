//! How far a fleet is: the state of each wave and each cluster, what waits, and the next commands.

use std::fmt::Debug;
use std::path::Path;
use std::time::UNIX_EPOCH;

use engine::event::Outcome;
use engine::excluded_nodes::NodeExceptions;
use engine::problem::Reason;
use engine::scheduler::{RunMode, StepState};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use stdlib::host::log_cause;

use super::file::{Fleet, FleetCluster, Wave};
use super::goals::ClusterDrift;
use super::jobs;
use super::record::FleetRecord;
use crate::advice::next_command;
use crate::options::run::shown_setting;
use crate::record::key;
use crate::record::run_record::RunRecord;
use crate::record::state::waits_for_a_person;
use crate::{Context, Error, Exit, Result, one_line, shell_word};

/// How far a cluster is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClusterProgress {
    /// Its run has not started.
    #[default]
    Waiting,
    /// kup works on it.
    Running,
    /// Its run is paused or was interrupted.
    Paused,
    /// Its run is done.
    Done,
    /// Its run has failed, was rolled back, or cannot start. Or the cluster has broken since its run.
    Failed,
    /// kup cannot read its version before its upgrade. This is not a failure of its wave.
    Unreachable,
}

/// The reason why a cluster that is too old still waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClusterWait {
    /// An earlier wave, or other clusters of the same wave.
    Wave,
    /// The soak of an earlier wave.
    Soak,
    /// A person who opens its wave.
    Gate,
    /// Its maintenance window.
    Window,
    /// Only the next `kup fleet apply`.
    Apply,
}

/// How far a wave is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WaveState {
    /// An earlier wave comes first.
    Waiting,
    /// It waits for a person who opens it.
    Closed,
    /// Its clusters can run.
    Open,
    /// One of its clusters is paused.
    Paused,
    /// All its runs have ended, and the next wave waits.
    Soaking,
    /// The next wave can start.
    Done,
    /// Too many of its clusters have failed, or all of them.
    Failed,
    /// None of its clusters answers, so the next wave has no proof that the version works.
    Unreachable,
}

/// A cluster, as kup prints it for programs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterLine {
    /// The name of its wave.
    pub wave: String,
    /// Its name.
    pub cluster: String,
    /// How far it is.
    pub state: ClusterProgress,
    /// Why it is paused or has failed.
    pub why: String,
    /// The commands that continue it.
    pub next: Vec<String>,
    /// The nodes that its run has left out or lost.
    #[serde(default, skip_serializing_if = "NodeExceptions::is_empty")]
    pub except: NodeExceptions,
    /// How it differs from the `target` of the fleet.
    #[serde(flatten)]
    pub drift: Option<ClusterDrift>,
    /// The reason why it waits, if it is too old.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<ClusterWait>,
    /// Whether only a person or another process continues its run.
    #[serde(skip)]
    pub(super) is_held: bool,
    /// Whether its run has nothing to do until a window opens.
    #[serde(skip)]
    pub(super) is_parked: bool,
    /// When it was done.
    #[serde(skip)]
    pub done: Option<Timestamp>,
    /// Whether its run was rolled back or has failed for good, so that only another run can upgrade it.
    #[serde(skip)]
    pub(super) needs_new_run: bool,
}

/// A wave, as kup prints it for programs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WaveLine {
    /// Its name.
    pub wave: String,
    /// How far it is.
    pub state: WaveState,
    /// The end of its soak.
    until: Option<Timestamp>,
    /// The commands that continue it.
    pub next: Vec<String>,
    /// Its clusters, which kup prints on their own lines.
    #[serde(skip)]
    pub clusters: Vec<ClusterLine>,
}

/// The facts about a wave that its runs or its Job know.
pub(super) struct WaveFacts {
    /// Whether the clusters can start when it is their turn.
    pub(super) is_open: bool,
    /// When the last cluster was done.
    pub(super) done: Option<Timestamp>,
    pub(super) clusters: Vec<ClusterLine>,
}

/// How far a fleet is.
pub struct FleetProgress {
    /// The waves, in their order.
    pub waves: Vec<WaveLine>,
    /// How to start another upgrade, if the fleet has no `target`.
    pub other_upgrade: Option<String>,
}

impl ClusterProgress {
    /// Returns the state after a kup process has ended with this code, or while it runs.
    pub(super) fn of_exit(exit: Option<u8>) -> ClusterProgress {
        match exit {
            None => ClusterProgress::Running,
            Some(code) if code == Exit::Done.code() => ClusterProgress::Done,
            Some(code) if code == Exit::Paused.code() => ClusterProgress::Paused,
            Some(_) => ClusterProgress::Failed,
        }
    }
}

impl ClusterLine {
    /// Creates a line without a reason and without commands.
    pub(super) fn new(cluster: &FleetCluster, state: ClusterProgress) -> ClusterLine {
        let wave = cluster.wave.clone();
        let cluster = cluster.name.clone();
        ClusterLine { wave, cluster, state, ..ClusterLine::default() }
    }

    /// Adds the reason why the cluster is paused or has failed, and the commands that continue it.
    pub(super) fn stopped(self, state: ClusterProgress, why: &str, next: Vec<String>) -> ClusterLine {
        ClusterLine { state, why: why.to_string(), next, ..self }
    }

    /// Adds the state of a run.
    pub(super) fn with_run(self, cx: &Context, saved: &RunRecord) -> ClusterLine {
        let scheduler = saved.scheduler();
        let summary = saved.summary();
        let alive = saved.is_alive();
        let failure =
            || summary.failures().first().map(|(_, failed)| log_cause::chain(&failed.failure).to_string());
        let paused = || pause_with_cause(saved).or_else(failure);
        let (state, why) = match scheduler.state().mode {
            RunMode::Finished(Outcome::Done) => (ClusterProgress::Done, None),
            RunMode::Finished(Outcome::Failed) => (ClusterProgress::Failed, failure()),
            RunMode::Finished(Outcome::Compensated) => {
                let why = failure().map_or(String::new(), |why| format!(" after a failure: {why}"));
                (ClusterProgress::Failed, Some(format!("rolled back{why}")))
            }
            RunMode::Finished(Outcome::Paused) | RunMode::Paused => (ClusterProgress::Paused, paused()),
            RunMode::Going | RunMode::Stopping | RunMode::RollingBack if alive => {
                (ClusterProgress::Running, None)
            }
            RunMode::Going | RunMode::Stopping | RunMode::RollingBack => {
                (ClusterProgress::Paused, Some("its kup process exited".to_string()))
            }
        };
        let is_rolled_back = scheduler.state().mode == RunMode::Finished(Outcome::Compensated);
        let has_failed_for_good = state == ClusterProgress::Failed && !scheduler.state().can_go_forward();
        let needs_new_run = is_rolled_back || has_failed_for_good;
        // Without a person who decides, the next process continues the run.
        let resumes_itself = state == ClusterProgress::Paused && !waits_for_a_person(saved);
        let mut next = if resumes_itself { Vec::new() } else { next_command::proposals(cx, saved, alive) };
        if needs_new_run {
            // Outside of the fleet, a run would not count.
            next.retain(|command| !command.starts_run());
        }
        let next = next.iter().map(|command| command.line(saved)).collect();
        let is_held = alive || state == ClusterProgress::Failed || waits_for_a_person(saved);
        let is_parked = !is_held && !saved.state().goes_back() && awaits_window(saved);
        let except = saved.exceptions();
        ClusterLine {
            state,
            why: why.unwrap_or_default(),
            next,
            except,
            needs_new_run,
            is_held,
            is_parked,
            ..self
        }
    }

    /// Adds how a cluster differs from the `target`, and what it waits for. `of_wave` is what its whole wave waits for.
    fn with_drift(self, cluster: &FleetCluster, of_wave: Option<(ClusterWait, String)>) -> ClusterLine {
        let Some(drift) = &cluster.drift else { return self };
        let window =
            cluster.window_opens().map(|opens| (ClusterWait::Window, format!("its window opens {opens}")));
        let due =
            || (ClusterWait::Apply, "the next `kup fleet apply` starts or resumes its upgrade".to_string());
        let wait = match self.state {
            ClusterProgress::Waiting => Some(of_wave.or(window).unwrap_or_else(due)),
            ClusterProgress::Paused if self.is_parked => Some(window.unwrap_or_else(due)),
            ClusterProgress::Done if drift.behind == Some(true) => {
                Some((ClusterWait::Wave, "a wave must finish an older version first".to_string()))
            }
            ClusterProgress::Running
            | ClusterProgress::Paused
            | ClusterProgress::Done
            | ClusterProgress::Failed
            | ClusterProgress::Unreachable => None,
        };
        let (reason, why) = wait.unzip();
        ClusterLine { drift: Some(drift.clone()), reason, why: why.unwrap_or(self.why), ..self }
    }

    /// Returns whether `kup fleet run` can continue a cluster that has begun.
    fn can_continue(&self) -> bool {
        match self.state {
            ClusterProgress::Running | ClusterProgress::Paused => true,
            ClusterProgress::Failed => !self.needs_new_run,
            ClusterProgress::Waiting | ClusterProgress::Done | ClusterProgress::Unreachable => false,
        }
    }

    /// Returns the line for people.
    pub fn text(&self) -> String {
        let why = if self.why.is_empty() { String::new() } else { format!(": {}", one_line(&self.why)) };
        format!("{}/{} {}{why}", self.wave, self.cluster, self.state_text())
    }

    /// Returns the state for people.
    pub fn state_text(&self) -> String {
        if self.state == ClusterProgress::Done { one_line(&self.except.done()) } else { word(self.state) }
    }

    /// Returns whether its run has reached its end, but has left out or lost a node.
    pub fn is_done_with_exceptions(&self) -> bool {
        self.state == ClusterProgress::Done && !self.except.is_empty()
    }
}

/// Returns why a run is paused, with the causes of its first failed step that the reason does not have.
fn pause_with_cause(saved: &RunRecord) -> Option<String> {
    let pause = saved.summary().pause()?;
    let mut failures = saved.unsolved_failures().into_iter();
    let first = failures.find(|(id, _)| saved.state().step(*id).state != StepState::Skipped);
    let chain = first.map(|(_, failed)| log_cause::chain(&failed.failure)).unwrap_or_default();
    let missing = chain.parts().into_iter().filter(|part| !pause.contains(part));
    Some([pause].into_iter().chain(missing).collect::<Reason>().to_string())
}

/// Returns whether a run waits for a window, and has finished all nodes that it has begun.
pub(super) fn awaits_window(saved: &RunRecord) -> bool {
    let state = saved.state();
    let plan = saved.plan();
    let is_busy =
        |id| matches!(state.step(id).state, StepState::Running { .. } | StepState::BackingOff { .. });
    let is_open =
        |lane| plan.node_of(lane).is_some() && !state.scope(lane).closed && !state.scope(lane).failed;
    let has_begun_node = |id| state.step(id).changed && plan.around(plan.step(id).scope).any(is_open);
    !state.awaited_windows.is_empty() && !plan.ids().any(|id| is_busy(id) || has_begun_node(id))
}

/// Returns the word for a state, which is the same as in JSON.
pub fn word(state: impl Debug) -> String {
    format!("{state:?}").to_lowercase()
}

/// Formats a time for people.
pub fn time(at: Timestamp) -> String {
    at.strftime("%Y-%m-%d %H:%M UTC").to_string()
}

/// Returns a command for this fleet: `kup fleet open stage`.
pub fn command(cx: &Context, fleet: &Fleet, action: &str) -> String {
    let file = match fleet.file.to_str() {
        Some("fleet.toml") => String::new(),
        _ => format!(" {}", shell_word(&fleet.file.to_string_lossy())),
    };
    let starts_runs = ["plan", "run", "apply"].iter().any(|verb| action.starts_with(verb));
    let overrides = fleet.overrides.iter().filter(|_| starts_runs);
    let set: String = overrides.map(|pair| format!(" --set {}", shell_word(&shown_setting(pair)))).collect();
    cx.global.complete(&format!("kup fleet {action}{file}{set}"))
}

/// Reads how far a cluster is on this machine. `alive` is true if a process runs the fleet.
pub(super) fn of_cluster(
    cx: &Context,
    fleet: &Fleet,
    record: &FleetRecord,
    cluster: &FleetCluster,
    alive: bool,
) -> ClusterLine {
    if let Some(settled) = cluster.settled() {
        return settled.clone();
    }

    let line = |state| ClusterLine::new(cluster, state);
    let failed = |why: &str, next| line(ClusterProgress::Waiting).stopped(ClusterProgress::Failed, why, next);
    let Some(last) = record.process(cluster) else { return line(ClusterProgress::Waiting) };

    let done = record.done(cluster);
    let key = fleet.key(cluster);
    // A rollback later writes to the journal. Most clusters have none, so kup does not read their runs.
    let journal = key::journal(cx, &key);
    if done.is_some() && !last.has_exceptions && journal.and_then(|journal| last_write(&journal)) <= done {
        return ClusterLine { done, ..line(ClusterProgress::Done) };
    }

    let state = ClusterProgress::of_exit(last.exit);
    let saved = match key::open(cx, &key) {
        Ok(Some(saved)) => saved,
        // The process has not started the run yet, or it was killed before.
        Ok(None) | Err(_) if state == ClusterProgress::Running => {
            return line(if alive { ClusterProgress::Running } else { ClusterProgress::Waiting });
        }
        Ok(None) if state == ClusterProgress::Failed => {
            return failed(&last.why, vec![fleet.plan_command(cluster, &cx.global)]);
        }
        // A signal has stopped the process before it started the run.
        Ok(None) => return line(ClusterProgress::Waiting),
        // An unreadable run must not hide the others.
        Err(error) => return failed(&error.message, vec![fleet.command(cluster, &cx.global)]),
    };

    let mut found = line(ClusterProgress::Waiting).with_run(cx, &saved);
    if found.needs_new_run {
        found.next.push(command(cx, fleet, &format!("{} --again {}", fleet.action(), cluster.name)));
    }
    if found.state != ClusterProgress::Done {
        return found;
    }
    if done.is_some() {
        return ClusterLine { done, ..found };
    }

    // The run is done. But it counts only if `kup run --key` agrees.
    let ended_with = |exit: Exit| last.exit == Some(exit.code());
    if ended_with(Exit::Usage) {
        // For example, the playbook has changed since the run began.
        failed(&last.why, Vec::new())
    } else if ended_with(Exit::Environment) {
        failed(&last.why, vec![fleet.command(cluster, &cx.global)])
    } else if ended_with(Exit::Done) {
        // kup now reaches the cluster in another way, so it has to look again.
        line(ClusterProgress::Waiting)
    } else {
        let journal = saved.folder.path().join("journal.jsonl");
        ClusterLine { done: last_write(&journal), ..found }
    }
}

/// Returns when kup has last written a journal, in whole seconds.
fn last_write(journal: &Path) -> Option<Timestamp> {
    let time = journal.metadata().ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
    Timestamp::from_second(i64::try_from(time.as_secs()).ok()?).ok()
}

/// Reads the progress of a fleet on this machine. Also returns whether a process runs it.
fn of_runs(cx: &Context, fleet: &Fleet) -> Result<(Vec<WaveFacts>, bool)> {
    let record = FleetRecord::read(cx, fleet)?;
    let is_alive = record.is_alive();
    let with_evidence = |cluster: &FleetCluster| {
        let line = of_cluster(cx, fleet, &record, cluster, is_alive);
        match record.evidence_of(fleet, cluster).failure {
            Some(why) if line.state == ClusterProgress::Done => {
                line.stopped(ClusterProgress::Failed, &why, vec![command(cx, fleet, fleet.action())])
            }
            Some(_) | None => line,
        }
    };
    let of_wave = |wave: &Wave| {
        let clusters: Vec<ClusterLine> = wave.clusters.iter().map(with_evidence).collect();
        let done = clusters.iter().filter_map(|cluster| cluster.done).max();
        WaveFacts { is_open: record.is_open(wave), done, clusters }
    };
    Ok((fleet.waves.iter().map(of_wave).collect(), is_alive))
}

impl WaveFacts {
    /// Returns the state of the wave. Its soak ends at `until`.
    fn state(&self, wave: &Wave, is_turn: bool, until: Option<Timestamp>) -> WaveState {
        let count = |state| self.clusters.iter().filter(|cluster| cluster.state == state).count();
        let paused = count(ClusterProgress::Paused);
        let has_ended = count(ClusterProgress::Waiting) + count(ClusterProgress::Running) + paused == 0;
        let failed = count(ClusterProgress::Failed);
        let has_failed = failed > wave.may_fail || failed == self.clusters.len();
        if count(ClusterProgress::Unreachable) > 0
            && count(ClusterProgress::Done) == 0
            && has_ended
            && !has_failed
        {
            WaveState::Unreachable
        } else if has_ended && !has_failed {
            if until.is_some() { WaveState::Soaking } else { WaveState::Done }
        } else if is_turn && !self.is_open {
            // Nothing can continue before a person has opened it.
            WaveState::Closed
        } else if has_failed {
            WaveState::Failed
        } else if paused > 0 {
            WaveState::Paused
        } else if is_turn {
            WaveState::Open
        } else {
            WaveState::Waiting
        }
    }
}

impl FleetProgress {
    /// Reads the progress of a fleet.
    pub fn read(cx: &Context, fleet: &Fleet) -> Result<FleetProgress> {
        let (found, is_alive) = match &fleet.jobs {
            Some(jobs) => (jobs::read(cx, fleet, jobs)?, true),
            None => of_runs(cx, fleet)?,
        };
        Ok(FleetProgress::new(cx, fleet, found, is_alive, Timestamp::now()))
    }

    fn new(
        cx: &Context,
        fleet: &Fleet,
        found: Vec<WaveFacts>,
        is_alive: bool,
        now: Timestamp,
    ) -> FleetProgress {
        let has_soaks = !fleet.is_simulated();
        let last = fleet.waves.len() - 1;
        let mut waves: Vec<WaveLine> = Vec::with_capacity(found.len());
        for (i, (wave, found)) in fleet.waves.iter().zip(found).enumerate() {
            let until =
                found.done.map(|done| done + wave.soak).filter(|until| has_soaks && i < last && *until > now);
            let first = waves.iter().find(|earlier| earlier.state != WaveState::Done);
            let state = found.state(wave, first.is_none(), until);
            let can_continue = found.clusters.iter().any(ClusterLine::can_continue);
            let next = match (state, &fleet.jobs) {
                (WaveState::Waiting | WaveState::Done | WaveState::Unreachable, _) => Vec::new(),
                (WaveState::Closed, _) => vec![command(cx, fleet, &format!("open {}", wave.name))],
                (WaveState::Failed, Some(jobs)) => jobs::again(cx, fleet, jobs, wave),
                // The same command would only report the same again.
                (WaveState::Failed, None) if !can_continue => Vec::new(),
                _ if is_alive => Vec::new(),
                (WaveState::Open | WaveState::Paused | WaveState::Soaking | WaveState::Failed, _) => {
                    vec![command(cx, fleet, fleet.action())]
                }
            };
            let until = until.filter(|_| state == WaveState::Soaking);
            let line = WaveLine { wave: wave.name.clone(), state, until, next, clusters: Vec::new() };
            let wait = first.unwrap_or(&line).wait(first.is_some());
            let clusters = found.clusters.into_iter().zip(&wave.clusters);
            let clusters = clusters.map(|(found, cluster)| found.with_drift(cluster, wait.clone())).collect();
            waves.push(WaveLine { clusters, ..line });
        }
        FleetProgress { waves, other_upgrade: fleet.target.is_none().then(|| fleet.other_upgrade()) }
    }

    /// Returns the clusters of all waves.
    pub fn clusters(&self) -> impl Iterator<Item = &ClusterLine> {
        self.waves.iter().flat_map(|wave| &wave.clusters)
    }

    /// Returns the exit code of `kup fleet apply`. To wait for a window, a soak or a gate is not an error.
    pub fn exit(&self) -> Exit {
        let has = |state| self.clusters().any(|cluster| cluster.state == state && !cluster.is_parked);
        let codes = [
            (ClusterProgress::Failed, Exit::Failed),
            (ClusterProgress::Paused, Exit::Paused),
            (ClusterProgress::Unreachable, Exit::Environment),
        ];
        codes.into_iter().find(|(state, _)| has(*state)).map_or(Exit::Done, |(_, exit)| exit)
    }

    /// Returns the position of the wave whose turn it is, if its gate is closed.
    pub fn closed_wave(&self) -> Option<usize> {
        self.waves.iter().position(|wave| wave.state == WaveState::Closed)
    }

    /// Returns whether a person can open a wave, or false if it is open already. Fails if an earlier wave comes first.
    pub fn can_open(&self, wave: usize) -> Result<bool> {
        let WaveLine { wave: name, state, .. } = &self.waves[wave];
        if *state != WaveState::Waiting {
            return Ok(*state == WaveState::Closed);
        }
        let first = self.waves[..wave].iter().find(|earlier| earlier.state != WaveState::Done);
        let why =
            first.map_or(String::new(), |first| format!(": wave `{}` {}", first.wave, first.predicate()));
        Err(Error::new(Exit::Blocked, format!("wave `{name}` cannot start yet{why}")))
    }
}

impl WaveLine {
    /// Returns the state for people.
    pub fn text(&self) -> String {
        self.until.map_or_else(|| word(self.state), |until| format!("waiting until {}", time(until)))
    }

    /// Returns why this wave keeps a cluster waiting: one of a later wave, or one of this wave.
    fn wait(&self, is_earlier: bool) -> Option<(ClusterWait, String)> {
        let reason = match self.state {
            WaveState::Soaking => ClusterWait::Soak,
            WaveState::Closed if !is_earlier => ClusterWait::Gate,
            WaveState::Open | WaveState::Done if !is_earlier => return None,
            WaveState::Open => return Some((ClusterWait::Wave, format!("wave `{}` comes first", self.wave))),
            WaveState::Waiting
            | WaveState::Closed
            | WaveState::Paused
            | WaveState::Done
            | WaveState::Failed
            | WaveState::Unreachable => ClusterWait::Wave,
        };
        Some((reason, format!("wave `{}` {}", self.wave, self.predicate())))
    }

    /// Returns the state as the end of a sentence.
    fn predicate(&self) -> String {
        match (self.state == WaveState::Failed, self.until) {
            (true, _) => "has failed".to_string(),
            (false, _) => format!("is {}", self.text()),
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_state_of_a_wave_results_from_its_clusters() {
        use ClusterProgress::{Done, Failed, Paused, Running, Unreachable, Waiting};
        let wave = Wave { at_once: 2, may_fail: 1, gate: true, ..Wave::default() };
        let cluster = FleetCluster::default();
        let state = |states: &[ClusterProgress], is_turn, is_open| {
            let clusters = states.iter().map(|state| ClusterLine::new(&cluster, *state)).collect();
            WaveFacts { is_open, done: None, clusters }.state(&wave, is_turn, None)
        };
        assert_eq!(state(&[Waiting, Waiting], false, false), WaveState::Waiting);
        assert_eq!(state(&[Waiting, Waiting], true, false), WaveState::Closed);
        assert_eq!(state(&[Done, Running], true, true), WaveState::Open);
        assert_eq!(state(&[Done, Paused], true, true), WaveState::Paused);
        // If a gate is added later, the paused cluster waits for it too.
        assert_eq!(state(&[Done, Paused], true, false), WaveState::Closed);
        assert_eq!(state(&[Unreachable, Done], true, true), WaveState::Done);
        assert_eq!(state(&[Unreachable, Failed], true, true), WaveState::Unreachable);
        assert_eq!(state(&[Failed, Done], true, true), WaveState::Done);
        assert_eq!(state(&[Failed], true, true), WaveState::Failed);
        assert_eq!(state(&[Failed, Waiting, Failed], true, true), WaveState::Failed);
    }
}
