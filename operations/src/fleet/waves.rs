//! Runs the waves of a fleet on this machine, with a process of `kup run --key` for each cluster. If kup is killed, these
//! processes finish their runs, and the same command continues the fleet.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use futures::{StreamExt, stream};
use jiff::Timestamp;
use runtime::action::LONG_WAIT;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::evidence::HealthEvidence;
use super::file::{Fleet, FleetCluster, Wave};
use super::progress::{ClusterLine, ClusterProgress, command, of_cluster};
use super::record::{ClusterProcess, FleetRecord, RecordLine};
use super::{AT_ONCE, goals};
use crate::error::reason;
use crate::files::paths::absolute;
use crate::fleet::cluster_command::ClusterCommand;
use crate::identity::whoami;
use crate::record::key;
use crate::signals::Signals;
use crate::{Context, Error, Exit, Result};

/// How often the clock is read during a soak. A computer can sleep in between, and its timers then stop.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// How long `kup fleet run` repeats a failed check after a soak, because a pod may just be restarting.
const GRACE_PERIOD: Duration = Duration::from_secs(120);

const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The caller that runs a fleet.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FleetCaller {
    /// `kup fleet run`: it waits for soaks and for other processes, and tries failed steps again.
    Person,
    /// `kup fleet apply`: it does what is possible now, and leaves failed steps to a person.
    Schedule,
}

/// An event during the waves.
#[derive(Clone, Copy)]
#[expect(missing_docs, reason = "the comment of each variant describes its fields")]
pub enum WaveEvent<'a> {
    /// This number of clusters of a wave can start. With a `target`, the reason explains their version.
    Due { wave: &'a str, clusters: usize, reason: Option<&'a str> },
    /// The process of a cluster has started or ended.
    Cluster(&'a ClusterLine),
    /// A wave is done, and the next one waits until this time.
    Soaking { wave: &'a str, until: Timestamp },
    /// A wave of a simulated fleet is done, and the next one does not wait.
    SoakSkipped { wave: &'a str },
    /// After the first signal, no other cluster starts.
    Stopping,
    /// After another signal, the runs cancel their steps where that is safe.
    Cancelling,
}

/// Runs all waves, or continues them. Returns when the fleet is done, or when it has to wait. The clusters `again` begin
/// another run, because their last one was rolled back or has failed for good.
pub fn run(
    cx: &Context,
    fleet: &mut Fleet,
    again: &[String],
    caller: FleetCaller,
    report: &dyn Fn(WaveEvent<'_>),
) -> Result<Exit> {
    let _lock = FleetRecord::read(cx, fleet)?.lock()?;
    let resolved = fleet.target.as_ref().map(|target| target.today(cx, fleet)).transpose()?;
    let assign = |fleet: &mut Fleet| {
        resolved.as_ref().map_or(Ok(Vec::new()), |resolved| goals::assign(cx, fleet, resolved))
    };
    let mut news = assign(fleet)?;
    // Read the record again, because now no other process runs the fleet.
    let mut record = FleetRecord::read(cx, fleet)?;
    if !again.is_empty() {
        release(cx, fleet, &mut record, again)?;
        news = assign(fleet)?;
    }
    let file = absolute(&fleet.file)?;
    if caller == FleetCaller::Person || record.file.as_ref() != Some(&file) {
        record.add(RecordLine::Started { file, at: Timestamp::now(), by: whoami() })?;
    }
    news.into_iter()
        .chain(resolved.iter().flat_map(|resolved| resolved.news.clone()))
        .try_for_each(|line| record.add(line))?;
    let failed = |error: io::Error| Error::cannot("start processes", &error);
    let (exit, has_started) = super::runtime()?.block_on(async {
        let signals = Signals::new().map_err(failed)?;
        let kup = std::env::current_exe().map_err(failed)?;
        let mut waves = RunningFleet {
            cx,
            report,
            fleet,
            kup,
            caller,
            record,
            signals,
            is_stopping: false,
            has_started: false,
        };
        Ok::<_, Error>((waves.run().await?, waves.has_started))
    })?;
    if has_started {
        // The caller prints the new versions.
        assign(fleet)?;
    }
    Ok(exit)
}

/// Lets clusters begin another run.
fn release(cx: &Context, fleet: &Fleet, record: &mut FleetRecord, names: &[String]) -> Result<()> {
    let clusters = names.iter().map(|name| fleet.cluster(name)).collect::<Result<Vec<_>, _>>()?;
    for cluster in &clusters {
        let found = of_cluster(cx, fleet, record, cluster, true);
        if !found.needs_new_run {
            return Err(Error::usage(format!(
                "`{}` does not need a new run: {}",
                cluster.name,
                found.text()
            ))
            .hint(format!("continue the fleet with `{}`", command(cx, fleet, fleet.action()))));
        }
    }
    for cluster in clusters {
        // The record may say that the cluster is done, and without a run, nothing contradicts it.
        record.add(RecordLine::Process(ClusterProcess::started(fleet, cluster)))?;
        if key::journal(cx, &fleet.key(cluster)).is_some() {
            key::release(cx, &fleet.key(cluster))?;
        }
    }
    Ok(())
}

/// A fleet while it runs.
struct RunningFleet<'f> {
    cx: &'f Context,
    report: &'f dyn Fn(WaveEvent<'_>),
    fleet: &'f Fleet,
    /// The path of this program. It is read only once, because a new version can replace the file while the fleet runs.
    kup: PathBuf,
    caller: FleetCaller,
    record: FleetRecord,
    signals: Signals,
    /// Whether a signal has stopped the fleet. The runs of its clusters then pause.
    is_stopping: bool,
    /// Whether the process of a cluster has started.
    has_started: bool,
}

impl RunningFleet<'_> {
    async fn run(&mut self) -> Result<Exit> {
        let fleet = self.fleet;
        let mut exit = Exit::Done;
        for (i, wave) in fleet.waves.iter().enumerate() {
            let mut states = self.wave(wave).await?;
            let later = &fleet.waves[i + 1..];
            if !later.is_empty() && self.has_passed(wave, &states) {
                if !self.soak(wave).await? {
                    return Ok(Exit::Paused);
                }
                self.check(wave, later, &mut states).await?;
            }

            let has = |state| number_of(&states, state) > 0;
            if self.is_stopping || has(ClusterProgress::Paused) {
                return Ok(Exit::Paused);
            }
            if has(ClusterProgress::Failed) {
                exit = Exit::Failed;
            }
            if number_of(&states, ClusterProgress::Failed) > wave.may_fail {
                return Ok(if self.record.is_open(wave) { exit } else { Exit::Paused });
            }
            // These clusters wait for a gate or for their windows.
            if has(ClusterProgress::Waiting) || has(ClusterProgress::Running) {
                return Ok(Exit::Paused);
            }
            if has(ClusterProgress::Unreachable) && exit == Exit::Done {
                exit = Exit::Environment;
            }
            if !self.has_passed(wave, &states) {
                break;
            }
        }
        Ok(exit)
    }

    /// Returns whether the states of its clusters let the fleet go beyond a wave. At least one must show that the upgrade works.
    fn has_passed(&self, wave: &Wave, states: &[ClusterProgress]) -> bool {
        let [done, failed, unreachable] =
            [ClusterProgress::Done, ClusterProgress::Failed, ClusterProgress::Unreachable]
                .map(|state| number_of(states, state));
        !self.is_stopping
            && done > 0
            && failed <= wave.may_fail
            && done + failed + unreachable == states.len()
    }

    /// Looks at the upgraded clusters of a wave again, just before the `later` waves begin, and updates their states.
    async fn check(&mut self, wave: &Wave, later: &[Wave], states: &mut [ClusterProgress]) -> Result<()> {
        let (cx, fleet) = (self.cx, self.fleet);
        let mut later_clusters = later.iter().flat_map(|wave| &wave.clusters);
        let has_work = later_clusters.any(|cluster| self.progress(cluster).state != ClusterProgress::Done);

        let mut open = Vec::new();
        for (i, cluster) in wave.clusters.iter().enumerate() {
            // A person may have rolled it back during the soak.
            if states[i] == ClusterProgress::Done && !wave.soak.is_zero() {
                states[i] = self.progress(cluster).state;
            }
            // Each command simulates a new cluster, which says nothing about the upgraded one.
            let is_due = states[i] == ClusterProgress::Done && cluster.access.sim.is_none();
            if is_due && (has_work || self.record.evidence_of(fleet, cluster).is_open()) {
                open.push(i);
            }
        }

        // The next `kup fleet apply` checks again anyway.
        let grace =
            if self.caller == FleetCaller::Person { wave.soak.min(GRACE_PERIOD) } else { Duration::ZERO };
        let deadline = Instant::now() + grace;
        while !open.is_empty() {
            let mut checks = Vec::new();
            for cluster in open.iter().map(|i| &wave.clusters[*i]) {
                checks.push(self.record.evidence_of(fleet, cluster).check(
                    cx,
                    fleet,
                    cluster,
                    !wave.soak.is_zero(),
                ));
            }
            let checked = stream::iter(checks).buffered(AT_ONCE).collect::<Vec<HealthEvidence>>();
            let Some(results) = self.unless_stopped(checked).await else { break };

            for (i, evidence) in open.iter().zip(results) {
                states[*i] =
                    if evidence.failure.is_some() { ClusterProgress::Failed } else { ClusterProgress::Done };
                self.keep(&wave.clusters[*i], evidence)?;
            }
            open.retain(|i| states[*i] == ClusterProgress::Failed);

            let delay = deadline.saturating_duration_since(Instant::now()).min(CHECK_INTERVAL);
            if open.is_empty() || delay.is_zero() || self.unless_stopped(sleep(delay)).await.is_none() {
                break;
            }
        }
        Ok(())
    }

    /// Records the workloads of a cluster for the end of its wave's soak, unless its run has begun.
    async fn record_baseline(&mut self, wave: &Wave, cluster: &FleetCluster) -> Result<()> {
        let has_begun = key::journal(self.cx, &self.fleet.key(cluster)).is_some();
        if wave.soak.is_zero() || cluster.access.sim.is_some() || has_begun {
            return Ok(());
        }
        let last = self.record.evidence.get(&cluster.name).cloned();
        let read = HealthEvidence::begin(self.cx, self.fleet, cluster, last);
        self.unless_stopped(read).await.map_or(Ok(()), |evidence| self.keep(cluster, evidence))
    }

    /// Records the evidence of a cluster, if it has changed.
    fn keep(&mut self, cluster: &FleetCluster, evidence: HealthEvidence) -> Result<()> {
        if evidence == self.record.evidence_of(self.fleet, cluster) {
            return Ok(());
        }
        self.record.add(RecordLine::Evidence(evidence))
    }

    /// Waits for some work. Returns `None` if a signal stops the fleet first.
    async fn unless_stopped<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        if self.is_stopping {
            return None;
        }
        tokio::select! {
            biased;
            _ = self.signals.next() => {
                (self.report)(WaveEvent::Stopping);
                self.is_stopping = true;
                None
            }
            result = work => Some(result),
        }
    }

    /// Runs the clusters of a wave that are not done. Returns the states of all its clusters.
    async fn wave(&mut self, wave: &Wave) -> Result<Vec<ClusterProgress>> {
        let (mut states, can_run): (Vec<_>, Vec<_>) =
            wave.clusters.iter().map(|cluster| self.first_state(cluster)).unzip();
        let mut waiting: Vec<_> =
            (0..states.len()).filter(|i| can_run[*i] && self.record.is_open(wave)).collect();
        // Continue the upgrades that have begun, before others begin. A paused one would otherwise wait for a failed one,
        // which waits for it.
        waiting.sort_by_key(|i| match states[*i] {
            ClusterProgress::Running | ClusterProgress::Paused | ClusterProgress::Done => 0,
            ClusterProgress::Failed => 1,
            ClusterProgress::Waiting | ClusterProgress::Unreachable => 2,
        });
        let mut waiting = VecDeque::from(waiting);
        let mut running = JoinSet::new();
        self.announce(wave, waiting.iter().filter(|i| self.is_in_window(&wave.clusters[**i])).count())?;
        loop {
            while !self.is_stopping
                && let Some(first) = waiting.iter().position(|i| self.is_in_window(&wave.clusters[*i]))
                && can_start(wave, &states, running.len(), waiting[first])
                && let Some(i) = waiting.remove(first)
            {
                self.record_baseline(wave, &wave.clusters[i]).await?;
                if self.is_stopping {
                    break;
                }

                // A failure counts until the cluster is done.
                if states[i] != ClusterProgress::Failed {
                    states[i] = ClusterProgress::Running;
                }
                let command = self.start(&wave.clusters[i])?;
                running.spawn(async move { (i, command.run().await) });
            }
            let ended = tokio::select! {
                ended = running.join_next() => ended,
                _ = self.signals.next() => {
                    (self.report)(if self.is_stopping { WaveEvent::Cancelling } else { WaveEvent::Stopping });
                    self.is_stopping = true;
                    continue;
                }
            };
            let Some(ended) = ended else {
                // A person may have continued a paused run while others were running.
                let paused =
                    (0..states.len()).filter(|i| can_run[*i] && states[*i] == ClusterProgress::Paused);
                let again: Vec<usize> =
                    paused.filter(|i| self.has_continued(wave, &wave.clusters[*i])).collect();
                if self.is_stopping || again.is_empty() {
                    return Ok(states);
                }
                again.into_iter().for_each(|i| waiting.push_front(i));
                continue;
            };
            let (i, ended) = ended.map_err(|error| Error::new(Exit::Bug, error.to_string()))?;
            // The other clusters continue if, for example, this computer cannot start another process.
            let (exit, why) = ended.unwrap_or_else(|error| {
                (Exit::Environment.code(), format!("cannot start kup: {}", reason(&error)))
            });
            states[i] = self.ended(&wave.clusters[i], exit, why)?;
        }
    }

    /// Returns whether a person has continued the paused run of a cluster, so that the fleet can follow it.
    fn has_continued(&self, wave: &Wave, cluster: &FleetCluster) -> bool {
        let can_follow =
            self.caller == FleetCaller::Person && self.record.is_open(wave) && self.is_in_window(cluster);
        can_follow && matches!(self.progress(cluster).state, ClusterProgress::Running | ClusterProgress::Done)
    }

    /// Reports that some clusters of a wave are due. From now on, an older file cannot close its gate.
    fn announce(&mut self, wave: &Wave, clusters: usize) -> Result<()> {
        if wave.is_opened_by_file() && !self.record.was_opened(wave) {
            self.record.add(RecordLine::opened(wave))?;
        }
        if clusters > 0 {
            let reason = wave.chosen.as_ref().map(|chosen| chosen.reason.as_str());
            (self.report)(WaveEvent::Due { wave: &wave.name, clusters, reason });
        }
        Ok(())
    }

    /// Returns whether the window of a cluster lets its process start now. A run that was interrupted in the middle of a node
    /// continues at any time.
    fn is_in_window(&self, cluster: &FleetCluster) -> bool {
        let is_interrupted = |found: ClusterLine| found.state == ClusterProgress::Paused && !found.is_parked;
        cluster.window_opens().is_none() || is_interrupted(self.progress(cluster))
    }

    /// Returns the state of a cluster before its wave runs, and whether it gets a process.
    fn first_state(&self, cluster: &FleetCluster) -> (ClusterProgress, bool) {
        if self.caller == FleetCaller::Person && cluster.goal.is_none() {
            let state = self.last_state(cluster);
            return (state, state != ClusterProgress::Done);
        }
        // No process of this fleet works on the cluster yet.
        let ClusterLine { state, is_held, .. } =
            of_cluster(self.cx, self.fleet, &self.record, cluster, false);
        let is_left_alone = cluster.settled().is_some() || (is_held && self.caller == FleetCaller::Schedule);
        match state {
            // It is in the middle of its upgrade, and counts for `at_once`.
            ClusterProgress::Running if is_left_alone => (ClusterProgress::Paused, false),
            state => (state, !is_left_alone && state != ClusterProgress::Done),
        }
    }

    /// Records and reports that a cluster starts. Returns its command.
    fn start(&mut self, cluster: &FleetCluster) -> Result<ClusterCommand> {
        self.record.add(RecordLine::Process(ClusterProcess::started(self.fleet, cluster)))?;
        (self.report)(WaveEvent::Cluster(&ClusterLine::new(cluster, ClusterProgress::Running)));
        self.has_started = true;
        Ok(ClusterCommand {
            cluster: cluster.name.clone(),
            kup: self.kup.clone(),
            line: self.fleet.unmasked_command(cluster, &self.cx.global),
            log: self.record.log(cluster),
            cx: self.cx.clone(),
            key: self.fleet.key(cluster),
            pauses_for_windows: cluster.access.sim.is_none()
                && (self.caller == FleetCaller::Schedule || cluster.window.is_some()),
            caller: self.caller,
        })
    }

    /// Records and reports how the process of a cluster has ended. Returns the state of the cluster.
    fn ended(&mut self, cluster: &FleetCluster, exit: u8, why: String) -> Result<ClusterProgress> {
        // The run may have been done long before, while no process worked on the fleet.
        let process = ClusterProcess {
            exit: Some(exit),
            why: why.clone(),
            ..ClusterProcess::started(self.fleet, cluster)
        };
        let ClusterLine { done, except, .. } = self.progress(cluster);
        let at = done.unwrap_or(process.at);
        self.record.add(RecordLine::Process(ClusterProcess {
            at,
            has_exceptions: !except.is_empty(),
            ..process
        }))?;
        let mut found = self.progress(cluster);
        if !why.is_empty() {
            found.why = why;
        }
        (self.report)(WaveEvent::Cluster(&found));
        Ok(match found.state {
            // A person continues the run at the moment, or kup was stopped before it began the run.
            ClusterProgress::Running | ClusterProgress::Waiting => ClusterProgress::Paused,
            state @ (ClusterProgress::Paused
            | ClusterProgress::Done
            | ClusterProgress::Failed
            | ClusterProgress::Unreachable) => state,
        })
    }

    /// Returns how far a cluster was when its last process ended.
    fn last_state(&self, cluster: &FleetCluster) -> ClusterProgress {
        let Some(last) = self.record.process(cluster) else { return ClusterProgress::Waiting };
        match (ClusterProgress::of_exit(last.exit), self.record.done(cluster)) {
            // A person may have rolled it back.
            (ClusterProgress::Done, Some(_)) => self.progress(cluster).state,
            // kup now reaches the cluster in another way, so it has to look again.
            (ClusterProgress::Done, None) => ClusterProgress::Running,
            (state, _) => state,
        }
    }

    /// Reads how far a cluster is.
    fn progress(&self, cluster: &FleetCluster) -> ClusterLine {
        of_cluster(self.cx, self.fleet, &self.record, cluster, true)
    }

    /// Waits until the soak of a wave is over. Returns false if another process has to wait for the rest.
    async fn soak(&mut self, wave: &Wave) -> Result<bool> {
        if self.fleet.is_simulated() {
            if self.has_started && !wave.soak.is_zero() {
                (self.report)(WaveEvent::SoakSkipped { wave: &wave.name });
            }
            return Ok(true);
        }
        let done = wave.clusters.iter().filter_map(|cluster| self.progress(cluster).done).max();
        let Some(end) = done.map(|done| done + wave.soak) else { return Ok(true) };
        // A cluster that was upgraded by hand has no earlier baseline than the start of its soak.
        for cluster in &wave.clusters {
            if end > Timestamp::now() && self.progress(cluster).done.is_some() {
                self.record_baseline(wave, cluster).await?;
            }
        }

        let mut is_reported = false;
        loop {
            // A negative duration means that the soak is over.
            let left = Duration::try_from(end.duration_since(Timestamp::now())).unwrap_or_default();
            if left.is_zero() {
                return Ok(true);
            }
            if self.caller == FleetCaller::Schedule || self.is_stopping {
                return Ok(false);
            }
            if !is_reported {
                (self.report)(WaveEvent::Soaking { wave: &wave.name, until: end });
                is_reported = true;
            }
            // During a long soak, kup need not run. A part of the first minute may have passed.
            let is_long = left + POLL_INTERVAL > LONG_WAIT;
            if is_long || timeout(left.min(POLL_INTERVAL), self.signals.next()).await.is_ok() {
                return Ok(false);
            }
        }
    }
}

/// Returns whether the process of a cluster can start while others run.
fn can_start(wave: &Wave, states: &[ClusterProgress], running: usize, cluster: usize) -> bool {
    // A paused cluster is in the middle of its upgrade, so it still counts.
    let in_the_middle = running + number_of(states, ClusterProgress::Paused);
    match states[cluster] {
        ClusterProgress::Waiting => {
            in_the_middle < wave.at_once && number_of(states, ClusterProgress::Failed) <= wave.may_fail
        }
        // Most failed clusters were not ready, so this attempt begins their upgrade.
        ClusterProgress::Failed => in_the_middle < wave.at_once,
        ClusterProgress::Running | ClusterProgress::Paused | ClusterProgress::Done => running < wave.at_once,
        ClusterProgress::Unreachable => false,
    }
}

fn number_of(states: &[ClusterProgress], wanted: ClusterProgress) -> usize {
    states.iter().filter(|state| **state == wanted).count()
}
