//! Runs the waves of a fleet on this machine, with a process of `kup run --key` for each cluster. If kup is killed, these
//! processes finish their runs, and the same command continues the fleet.

use std::collections::VecDeque;
use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use jiff::Timestamp;
use runtime::action::LONG_WAIT;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::signal::unix::{self, SignalKind};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::file::{Cluster, Fleet, Wave};
use super::progress::{ClusterLine, ClusterState, command, of_cluster, time};
use super::record::{Line, Process, Record};
use crate::cli::config::{Cli, absolute, whoami};
use crate::cli::console::{CYAN, Console, RESET, Style};
use crate::cli::error::Error;
use crate::cli::exit::Exit;
use crate::cli::loader::reason;
use crate::record::key;
use crate::report::{count, line};

/// How long kup waits if another process works on a cluster, before it tries again. The time doubles after each attempt.
const FIRST_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(60);

/// How often the clock is read during a soak. A computer can sleep in between, and its timers then stop.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// The variable of OpenTelemetry with attributes for traces and metrics.
pub(super) const ATTRIBUTES: &str = "OTEL_RESOURCE_ATTRIBUTES";

/// The messages after the first signal and after further ones.
const STOPPING: &str = "stopping: no other cluster starts, and running steps finish. Press Ctrl-C again \
                        to cancel running steps where that is safe";
const CANCELLING: &str = "cancelling the running steps where that is safe";

/// Runs all waves, or continues them. Returns when the fleet is done, or when a person has to act. The clusters `again` begin
/// another run, because their last one was rolled back or has failed for good.
pub(crate) fn run(cli: &Cli, fleet: &Fleet, again: &[String]) -> Result<Exit, Error> {
    let _lock = Record::read(cli, fleet)?.lock()?;
    let failed = |error: &io::Error| Error::environment(format!("cannot start processes: {}", reason(error)));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| failed(&error))?.block_on(async {
        let signals = Signals::listen().map_err(|error| failed(&error))?;
        let kup = std::env::current_exe().map_err(|error| failed(&error))?;
        // Read the record again, because now no other process runs the fleet.
        let mut record = Record::read(cli, fleet)?;
        let mut without_run = Vec::new();
        for name in again {
            let cluster = fleet.cluster(name)?;
            let found = of_cluster(cli, fleet, &record, cluster, true);
            if !found.needs_new_run {
                return Err(Error::usage(format!("`{name}` needs no other run: {}", found.text()))
                    .hint(format!("`{}` continues the fleet", command(cli, fleet, "run"))));
            }
            without_run.push(cluster);
        }
        record.add(Line::Started { file: absolute(&fleet.file)?, at: Timestamp::now(), by: whoami() })?;
        let mut waves = Waves { cli, fleet, kup, record, signals, is_stopping: false };
        for cluster in without_run {
            // The record may say that the cluster is done, and without a run, nothing contradicts it.
            waves.record.add(Line::Process(Process::started(fleet, cluster)))?;
            key::release(cli, &fleet.key(cluster))?;
        }
        waves.run().await
    })
}

/// A fleet while it runs.
struct Waves<'f> {
    cli: &'f Cli,
    fleet: &'f Fleet,
    /// The path of this program. It is read only once, because a new version can replace the file while the fleet runs.
    kup: PathBuf,
    record: Record,
    signals: Signals,
    /// Whether a signal has stopped the fleet. The runs of its clusters then pause.
    is_stopping: bool,
}

impl Waves<'_> {
    async fn run(&mut self) -> Result<Exit, Error> {
        let (fleet, mut exit) = (self.fleet, Exit::Done);
        for (i, wave) in fleet.waves.iter().enumerate() {
            if !self.record.is_open(wave) {
                return Ok(Exit::Paused);
            }
            let states = self.wave(wave).await?;
            if self.is_stopping || number_of(&states, ClusterState::Paused) > 0 {
                return Ok(Exit::Paused);
            }
            let failed = number_of(&states, ClusterState::Failed);
            if failed > 0 {
                exit = Exit::Failed;
            }
            if failed > wave.may_fail {
                return Ok(exit);
            }
            if i + 1 < fleet.waves.len() && !self.soak(wave).await {
                return Ok(Exit::Paused);
            }
        }
        Ok(exit)
    }

    /// Runs the clusters of a wave that are not done. Returns the states of all its clusters.
    async fn wave(&mut self, wave: &Wave) -> Result<Vec<ClusterState>, Error> {
        let mut states: Vec<_> = wave.clusters.iter().map(|cluster| self.last_state(cluster)).collect();
        let mut waiting: Vec<_> = (0..states.len()).filter(|i| states[*i] != ClusterState::Done).collect();
        // Continue the upgrades that have begun, before others begin. A paused one would otherwise wait behind a failed one,
        // which waits for it.
        waiting.sort_by_key(|i| match states[*i] {
            ClusterState::Running | ClusterState::Paused | ClusterState::Done => 0,
            ClusterState::Failed => 1,
            ClusterState::Waiting => 2,
        });
        let (mut waiting, mut running) = (VecDeque::from(waiting), JoinSet::new());
        if !waiting.is_empty() {
            let text = format!("{CYAN}wave{RESET} {}: {}", wave.name, count(waiting.len(), "cluster"));
            self.cli.console.say(&text);
        }
        loop {
            while !self.is_stopping
                && let Some(i) = waiting.front().copied()
                && can_start(wave, &states, running.len(), i)
            {
                waiting.pop_front();
                // A failure counts until the cluster is done.
                if states[i] != ClusterState::Failed {
                    states[i] = ClusterState::Running;
                }
                let command = self.start(&wave.clusters[i])?;
                running.spawn(async move { (i, command.run().await) });
            }
            let ended = tokio::select! {
                ended = running.join_next() => ended,
                _ = self.signals.next() => {
                    self.cli.console.alarm(if self.is_stopping { CANCELLING } else { STOPPING });
                    self.is_stopping = true;
                    continue;
                }
            };
            let Some(ended) = ended else {
                // A person may have continued a paused run while others were running.
                let paused = (0..states.len()).filter(|i| states[*i] == ClusterState::Paused);
                let has_continued = |i: &usize| {
                    let now = self.progress(&wave.clusters[*i]).state;
                    matches!(now, ClusterState::Running | ClusterState::Done)
                };
                let again: Vec<usize> = paused.filter(has_continued).collect();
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

    /// Records and prints that a cluster starts. Returns its command.
    fn start(&mut self, cluster: &Cluster) -> Result<ClusterCommand, Error> {
        self.record.add(Line::Process(Process::started(self.fleet, cluster)))?;
        self.print(&ClusterLine::new(cluster, ClusterState::Running));
        let (kup, log, console) = (self.kup.clone(), self.record.log(cluster), self.cli.console);
        let line = self.fleet.command(cluster, &self.cli.global);
        Ok(ClusterCommand { cluster: cluster.name.clone(), kup, line, log, console })
    }

    /// Records and prints how the process of a cluster has ended. Returns the state of the cluster.
    fn ended(&mut self, cluster: &Cluster, exit: u8, why: String) -> Result<ClusterState, Error> {
        // The run may have been done long before, while no process worked on the fleet.
        let process = Process { exit: Some(exit), why: why.clone(), ..Process::started(self.fleet, cluster) };
        let at = self.progress(cluster).done.unwrap_or(process.at);
        self.record.add(Line::Process(Process { at, ..process }))?;
        let mut found = self.progress(cluster);
        if !why.is_empty() {
            found.why = why;
        }
        self.print(&found);
        Ok(match found.state {
            // A person continues the run at the moment, or kup was stopped before it began the run.
            ClusterState::Running | ClusterState::Waiting => ClusterState::Paused,
            state @ (ClusterState::Paused | ClusterState::Done | ClusterState::Failed) => state,
        })
    }

    /// Returns how far a cluster was when its last process ended.
    fn last_state(&self, cluster: &Cluster) -> ClusterState {
        let Some(last) = self.record.process(cluster) else { return ClusterState::Waiting };
        match (ClusterState::of_exit(last.exit), self.record.done(cluster)) {
            // A person may have rolled it back.
            (ClusterState::Done, Some(_)) => self.progress(cluster).state,
            // kup now reaches the cluster in another way, so it has to look again.
            (ClusterState::Done, None) => ClusterState::Running,
            (state, _) => state,
        }
    }

    /// Reads how far a cluster is.
    fn progress(&self, cluster: &Cluster) -> ClusterLine {
        of_cluster(self.cli, self.fleet, &self.record, cluster, true)
    }

    fn print(&self, cluster: &ClusterLine) {
        self.cli.console.result(&match self.cli.console.style {
            Style::Json => line(cluster),
            Style::Human | Style::Plain => cluster.text(),
        });
    }

    /// Waits until the soak of a wave is over. Returns false if another process has to wait for the rest.
    async fn soak(&mut self, wave: &Wave) -> bool {
        let done = wave.clusters.iter().filter_map(|cluster| self.record.done(cluster)).max();
        let Some(end) = done.map(|done| done + wave.soak) else { return true };
        let mut is_reported = false;
        loop {
            // A negative duration means that the soak is over.
            let left = Duration::try_from(end.duration_since(Timestamp::now())).unwrap_or_default();
            if left.is_zero() {
                return true;
            }
            if !is_reported {
                let text = format!("{} is done; the next one waits until {}", wave.name, time(end));
                self.cli.console.say(&format!("{CYAN}wave{RESET} {text}"));
                is_reported = true;
            }
            // During a long soak, kup need not run. A part of the first minute may have passed.
            let is_long = left + POLL_INTERVAL > LONG_WAIT;
            if is_long || timeout(left.min(POLL_INTERVAL), self.signals.next()).await.is_ok() {
                return false;
            }
        }
    }
}

/// Returns whether the process of a cluster can start while others run.
fn can_start(wave: &Wave, states: &[ClusterState], running: usize, cluster: usize) -> bool {
    // A paused cluster is in the middle of its upgrade, so it still counts.
    let in_the_middle = running + number_of(states, ClusterState::Paused);
    match states[cluster] {
        ClusterState::Waiting => {
            in_the_middle < wave.at_once && number_of(states, ClusterState::Failed) <= wave.may_fail
        }
        // Most failed clusters were not ready, so this attempt begins their upgrade.
        ClusterState::Failed => in_the_middle < wave.at_once,
        ClusterState::Running | ClusterState::Paused | ClusterState::Done => running < wave.at_once,
    }
}

fn number_of(states: &[ClusterState], wanted: ClusterState) -> usize {
    states.iter().filter(|state| **state == wanted).count()
}

/// The signals that stop a fleet.
struct Signals {
    interrupt: unix::Signal,
    terminate: unix::Signal,
}

impl Signals {
    fn listen() -> io::Result<Signals> {
        let (interrupt, terminate) = (SignalKind::interrupt(), SignalKind::terminate());
        Ok(Signals { interrupt: unix::signal(interrupt)?, terminate: unix::signal(terminate)? })
    }

    async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.interrupt.recv() => Signal::INT,
            _ = self.terminate.recv() => Signal::TERM,
        }
    }
}

/// The command `kup run --key` of a cluster.
struct ClusterCommand {
    cluster: String,
    /// The program, which replaces the first word of the line.
    kup: PathBuf,
    line: String,
    /// The file for the output.
    log: PathBuf,
    console: Console,
}

impl ClusterCommand {
    /// Runs the process until it ends, and passes signals on to it. Returns its exit code and its first error. While
    /// another process works on the cluster, tries again.
    async fn run(self) -> io::Result<(u8, String)> {
        let (mut signals, mut delay, mut is_stopping) = (Signals::listen()?, FIRST_DELAY, false);
        loop {
            let start = fs::metadata(&self.log).map_or(0, |log| log.len() as usize);
            let mut child = self.spawn()?;
            let code = loop {
                tokio::select! {
                    ended = child.wait() => break ended?.code(),
                    signal = signals.next() => {
                        is_stopping = true;
                        let pid = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
                        // The process may have ended in this moment.
                        let _ = pid.map(|pid| kill_process(pid, signal));
                    }
                }
            };
            // Without a code, the process was killed. Its run can be continued.
            let code = code.and_then(|code| u8::try_from(code).ok()).unwrap_or(Exit::Paused.code());
            if code != Exit::Locked.code() {
                return Ok((code, self.first_error(start)));
            }
            if delay == FIRST_DELAY {
                self.console.say(&format!("{} waits: another kup works on it", self.cluster));
            }
            if is_stopping || timeout(delay, signals.next()).await.is_ok() {
                return Ok((Exit::Paused.code(), self.first_error(start)));
            }
            delay = (delay * 2).min(MAX_DELAY);
        }
    }

    /// Starts the process. It has its own process group, so that Ctrl-C reaches it only once.
    fn spawn(&self) -> io::Result<Child> {
        let log = OpenOptions::new().create(true).append(true).mode(0o600).open(&self.log)?;
        let arguments = self.line.strip_prefix("kup").unwrap_or(&self.line);
        let mut command = Command::new("sh");
        command.args(["-c", &format!("exec \"$0\"{arguments}")]).arg(&self.kup);
        // The attributes of the user come last, so that they count.
        let of_user = std::env::var(ATTRIBUTES).unwrap_or_default();
        command.env(ATTRIBUTES, format!("k8s.cluster.name={},{of_user}", self.cluster));
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).process_group(0).spawn()
    }

    /// Returns the first error that the process has printed, from this position of its log.
    fn first_error(&self, start: usize) -> String {
        let bytes = fs::read(&self.log).unwrap_or_default();
        let text = String::from_utf8_lossy(bytes.get(start..).unwrap_or_default());
        let first = text.lines().find(|line| line.starts_with("error") || line.starts_with("blocked: "));
        first.map_or("", |line| line.strip_prefix("error: ").unwrap_or(line)).to_string()
    }
}
