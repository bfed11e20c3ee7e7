//! Runs the waves of a fleet on this machine, with a process of `kup run --key` for each cluster. If kup is killed, these
//! processes finish their runs, and the same command continues the fleet.

use std::collections::VecDeque;
use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use engine::scheduler::Mode;
use engine::stop::StopCause;
use jiff::Timestamp;
use runtime::action::LONG_WAIT;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::file::{Cluster, Fleet, Wave};
use super::goals;
use super::progress::{ClusterLine, ClusterState, awaits_window, command, of_cluster, time};
use super::record::{Line, Process, Record};
use crate::cli::config::{absolute, whoami};
use crate::cli::console::{CYAN, RESET, Style};
use crate::cli::loader::reason;
use crate::cli::{Cli, Error, Exit, Result, one_line};
use crate::record::key;
use crate::record::run_record::RunRecord;
use crate::report::count;
use crate::run::control_socket::{Request, send};
use crate::run::signal::Signals;

/// How long kup waits if another process works on a cluster, before it tries again. The time doubles after each attempt.
const FIRST_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(60);

/// How often the clock is read during a soak. A computer can sleep in between, and its timers then stop.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// How often kup looks whether a run only waits for its next window.
const WINDOW_INTERVAL: Duration = Duration::from_secs(10);

/// The variable of OpenTelemetry with attributes for traces and metrics.
pub(super) const ATTRIBUTES: &str = "OTEL_RESOURCE_ATTRIBUTES";

/// The messages after the first signal and after further ones.
const STOPPING: &str = "stopping: no other cluster starts, and running steps finish. Press Ctrl-C again \
                        to cancel running steps where that is safe";
const CANCELLING: &str = "cancelling the running steps where that is safe";

/// Who runs a fleet.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Caller {
    /// `kup fleet run`: it waits for soaks and for other processes, and tries failed steps again.
    Person,
    /// `kup fleet apply`: it does what is possible now, and leaves failed steps to a person.
    Schedule,
}

/// Runs all waves, or continues them. Returns when the fleet is done, or when it has to wait. The clusters `again` begin
/// another run, because their last one was rolled back or has failed for good.
pub(crate) fn run(cli: &Cli, fleet: &mut Fleet, again: &[String], caller: Caller) -> Result<Exit> {
    let _lock = Record::read(cli, fleet)?.lock()?;
    let today = fleet.target.as_ref().map(|target| target.today(cli, fleet)).transpose()?;
    let assign =
        |fleet: &mut Fleet| today.as_ref().map_or(Ok(Vec::new()), |today| goals::assign(cli, fleet, today));
    let mut news = assign(fleet)?;
    // Read the record again, because now no other process runs the fleet.
    let mut record = Record::read(cli, fleet)?;
    if !again.is_empty() {
        release(cli, fleet, &mut record, again)?;
        news = assign(fleet)?;
    }
    let file = absolute(&fleet.file)?;
    if caller == Caller::Person || record.file.as_ref() != Some(&file) {
        record.add(Line::Started { file, at: Timestamp::now(), by: whoami() })?;
    }
    news.into_iter()
        .chain(today.iter().flat_map(|today| today.news.clone()))
        .try_for_each(|line| record.add(line))?;
    let failed = |error: io::Error| Error::cannot("start processes", &error);
    let (exit, has_started) = super::runtime()?.block_on(async {
        let signals = Signals::new().map_err(failed)?;
        let kup = std::env::current_exe().map_err(failed)?;
        let mut waves =
            Waves { cli, fleet, kup, caller, record, signals, is_stopping: false, has_started: false };
        Ok::<_, Error>((waves.run().await?, waves.has_started))
    })?;
    if has_started {
        // The caller prints the new versions.
        assign(fleet)?;
    }
    Ok(exit)
}

/// Lets clusters begin another run.
fn release(cli: &Cli, fleet: &Fleet, record: &mut Record, names: &[String]) -> Result<()> {
    let clusters = names.iter().map(|name| fleet.cluster(name)).collect::<Result<Vec<_>, _>>()?;
    for cluster in &clusters {
        let found = of_cluster(cli, fleet, record, cluster, true);
        if !found.needs_new_run {
            return Err(Error::usage(format!("`{}` needs no other run: {}", cluster.name, found.text()))
                .hint(format!("`{}` continues the fleet", command(cli, fleet, fleet.action()))));
        }
    }
    for cluster in clusters {
        // The record may say that the cluster is done, and without a run, nothing contradicts it.
        record.add(Line::Process(Process::started(fleet, cluster)))?;
        if key::journal(cli, &fleet.key(cluster)).is_some() {
            key::release(cli, &fleet.key(cluster))?;
        }
    }
    Ok(())
}

/// A fleet while it runs.
struct Waves<'f> {
    cli: &'f Cli,
    fleet: &'f Fleet,
    /// The path of this program. It is read only once, because a new version can replace the file while the fleet runs.
    kup: PathBuf,
    caller: Caller,
    record: Record,
    signals: Signals,
    /// Whether a signal has stopped the fleet. The runs of its clusters then pause.
    is_stopping: bool,
    /// Whether the process of a cluster has started.
    has_started: bool,
}

impl Waves<'_> {
    async fn run(&mut self) -> Result<Exit> {
        let fleet = self.fleet;
        let mut exit = Exit::Done;
        for (i, wave) in fleet.waves.iter().enumerate() {
            let states = self.wave(wave).await?;
            let has = |state| number_of(&states, state) > 0;
            if self.is_stopping || has(ClusterState::Paused) {
                return Ok(Exit::Paused);
            }
            if has(ClusterState::Failed) {
                exit = Exit::Failed;
            }
            if number_of(&states, ClusterState::Failed) > wave.may_fail {
                return Ok(if self.record.is_open(wave) { exit } else { Exit::Paused });
            }
            // These clusters wait for a gate or for their windows.
            if has(ClusterState::Waiting) || has(ClusterState::Running) {
                return Ok(Exit::Paused);
            }
            if has(ClusterState::Unreachable) && exit == Exit::Done {
                exit = Exit::Environment;
            }
            if has(ClusterState::Unreachable) && !has(ClusterState::Done) {
                return Ok(exit);
            }
            if i + 1 < fleet.waves.len() && !self.soak(wave).await {
                return Ok(Exit::Paused);
            }
        }
        Ok(exit)
    }

    /// Runs the clusters of a wave that are not done. Returns the states of all its clusters.
    async fn wave(&mut self, wave: &Wave) -> Result<Vec<ClusterState>> {
        let (mut states, can_run): (Vec<_>, Vec<_>) =
            wave.clusters.iter().map(|cluster| self.first_state(cluster)).unzip();
        let mut waiting: Vec<_> =
            (0..states.len()).filter(|i| can_run[*i] && self.record.is_open(wave)).collect();
        // Continue the upgrades that have begun, before others begin. A paused one would otherwise wait behind a failed one,
        // which waits for it.
        waiting.sort_by_key(|i| match states[*i] {
            ClusterState::Running | ClusterState::Paused | ClusterState::Done => 0,
            ClusterState::Failed => 1,
            ClusterState::Waiting | ClusterState::Unreachable => 2,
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
                let paused = (0..states.len()).filter(|i| can_run[*i] && states[*i] == ClusterState::Paused);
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
    fn has_continued(&self, wave: &Wave, cluster: &Cluster) -> bool {
        let can_follow =
            self.caller == Caller::Person && self.record.is_open(wave) && self.is_in_window(cluster);
        can_follow && matches!(self.progress(cluster).state, ClusterState::Running | ClusterState::Done)
    }

    /// Prints that some clusters of a wave are due. From now on, an older file cannot close its gate.
    fn announce(&mut self, wave: &Wave, clusters: usize) -> Result<()> {
        if wave.is_opened_by_file() && !self.record.was_opened(wave) {
            self.record.add(Line::opened(wave))?;
        }
        if clusters > 0 {
            let reason = wave.chosen.as_ref().map(|chosen| format!("; {}", one_line(&chosen.reason)));
            self.say(&format!("{}: {}{}", wave.name, count(clusters, "cluster"), reason.unwrap_or_default()));
        }
        Ok(())
    }

    /// Returns whether the window of a cluster lets its process start now. A run that was interrupted in the middle of a node
    /// continues at any time.
    fn is_in_window(&self, cluster: &Cluster) -> bool {
        let is_interrupted = |found: ClusterLine| found.state == ClusterState::Paused && !found.is_parked;
        cluster.window_opens().is_none() || is_interrupted(self.progress(cluster))
    }

    /// Returns the state of a cluster before its wave runs, and whether it gets a process.
    fn first_state(&self, cluster: &Cluster) -> (ClusterState, bool) {
        if self.caller == Caller::Person && cluster.goal.is_none() {
            let state = self.last_state(cluster);
            return (state, state != ClusterState::Done);
        }
        // No process of this fleet works on the cluster yet.
        let ClusterLine { state, is_held, .. } =
            of_cluster(self.cli, self.fleet, &self.record, cluster, false);
        let is_left_alone = cluster.settled().is_some() || (is_held && self.caller == Caller::Schedule);
        match state {
            // It is in the middle of its upgrade, and counts for `at_once`.
            ClusterState::Running if is_left_alone => (ClusterState::Paused, false),
            state => (state, !is_left_alone && state != ClusterState::Done),
        }
    }

    /// Records and prints that a cluster starts. Returns its command.
    fn start(&mut self, cluster: &Cluster) -> Result<ClusterCommand> {
        self.record.add(Line::Process(Process::started(self.fleet, cluster)))?;
        self.print(&ClusterLine::new(cluster, ClusterState::Running));
        self.has_started = true;
        Ok(ClusterCommand {
            cluster: cluster.name.clone(),
            kup: self.kup.clone(),
            line: self.fleet.command(cluster, &self.cli.global),
            log: self.record.log(cluster),
            cli: self.cli.clone(),
            key: self.fleet.key(cluster),
            pauses_for_windows: cluster.access.sim.is_none()
                && (self.caller == Caller::Schedule || cluster.window.is_some()),
            caller: self.caller,
        })
    }

    /// Records and prints how the process of a cluster has ended. Returns the state of the cluster.
    fn ended(&mut self, cluster: &Cluster, exit: u8, why: String) -> Result<ClusterState> {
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
            state @ (ClusterState::Paused
            | ClusterState::Done
            | ClusterState::Failed
            | ClusterState::Unreachable) => state,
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
            Style::Json => cluster.json(),
            Style::Human | Style::Plain => cluster.text(),
        });
    }

    /// Prints a message that begins with the name of a wave.
    fn say(&self, text: &str) {
        self.cli.console.say(&format!("{CYAN}wave{RESET} {text}"));
    }

    /// Waits until the soak of a wave is over. Returns false if another process has to wait for the rest.
    async fn soak(&mut self, wave: &Wave) -> bool {
        if self.fleet.is_simulated() {
            if self.has_started && !wave.soak.is_zero() {
                self.say(&format!("{} is done; a simulated fleet skips the soak", wave.name));
            }
            return true;
        }
        let done = wave.clusters.iter().filter_map(|cluster| self.progress(cluster).done).max();
        let Some(end) = done.map(|done| done + wave.soak) else { return true };
        let mut is_reported = false;
        loop {
            // A negative duration means that the soak is over.
            let left = Duration::try_from(end.duration_since(Timestamp::now())).unwrap_or_default();
            if left.is_zero() {
                return true;
            }
            if self.caller == Caller::Schedule {
                return false;
            }
            if !is_reported {
                self.say(&format!("{} is done; the next one waits until {}", wave.name, time(end)));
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
        ClusterState::Unreachable => false,
    }
}

fn number_of(states: &[ClusterState], wanted: ClusterState) -> usize {
    states.iter().filter(|state| **state == wanted).count()
}

/// The command `kup run --key` of a cluster.
struct ClusterCommand {
    cluster: String,
    /// The program, which replaces the first word of the line.
    kup: PathBuf,
    line: String,
    /// The file for the output.
    log: PathBuf,
    cli: Cli,
    key: String,
    /// Whether the run pauses instead of waiting for a window. A simulated run waits in virtual time.
    pauses_for_windows: bool,
    caller: Caller,
}

impl ClusterCommand {
    /// Runs the process until it ends, and passes signals on to it. Returns its exit code and its first error. While
    /// another process works on the cluster, tries again.
    async fn run(self) -> io::Result<(u8, String)> {
        let mut signals = Signals::new()?;
        let mut delay = FIRST_DELAY;
        let mut is_stopping = false;
        loop {
            let start = fs::metadata(&self.log).map_or(0, |log| log.len() as usize);
            let mut child = self.spawn()?;
            let code = loop {
                let signal = tokio::select! {
                    ended = child.wait() => break ended?.code(),
                    signal = signals.next() => signal,
                    // The run pauses, and a later command continues it. No process has to wait for days.
                    run = self.only_waits_for_window(), if self.pauses_for_windows && !is_stopping => {
                        if pause_for_window(&run).is_ok() {
                            is_stopping = true;
                            continue;
                        }
                        // A run has no control socket if the path of its folder is too long.
                        Signal::TERM
                    }
                };
                is_stopping = true;
                let pid = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
                // The process may have ended in this moment.
                let _ = pid.map(|pid| kill_process(pid, signal));
            };
            // Without a code, the process was killed. Its run can be continued.
            let code = code.and_then(|code| u8::try_from(code).ok()).unwrap_or(Exit::Paused.code());
            if code != Exit::Locked.code() {
                return Ok((code, self.error_since(start)));
            }
            if delay == FIRST_DELAY {
                self.cli.console.say(&format!("{} waits: another kup works on it", self.cluster));
            }
            if is_stopping || self.caller == Caller::Schedule || timeout(delay, signals.next()).await.is_ok()
            {
                return Ok((Exit::Paused.code(), self.error_since(start)));
            }
            delay = (delay * 2).min(MAX_DELAY);
        }
    }

    /// Returns the run when it waits for a window, and has finished the nodes that it had begun.
    async fn only_waits_for_window(&self) -> RunRecord {
        loop {
            tokio::time::sleep(WINDOW_INTERVAL).await;
            // A paused run still names the window of its last process.
            let waits = |run: &RunRecord| run.state().mode == Mode::Going && awaits_window(run);
            if let Some(run) = key::open(&self.cli, &self.key).ok().flatten().filter(waits) {
                return run;
            }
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
    fn error_since(&self, start: usize) -> String {
        let bytes = fs::read(&self.log).unwrap_or_default();
        first_error(&String::from_utf8_lossy(bytes.get(start..).unwrap_or_default())).to_string()
    }
}

/// Asks a run to pause until its window opens.
fn pause_for_window(run: &RunRecord) -> Result<()> {
    let by = "the closed window".to_string();
    send(run, &[Request::Pause { by, why: String::new(), cause: StopCause::Window }])
}

/// Reads the first error in the log of a process. Before its run has a journal, a process leaves only this text.
fn first_error(log: &str) -> &str {
    let first = log.lines().find(|line| line.starts_with("error") || line.starts_with("blocked: "));
    first.map_or("", |line| line.strip_prefix("error: ").unwrap_or(line))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_error_of_a_log_is_an_error_a_diagnostic_or_a_blocker() {
        assert_eq!(first_error("note: no error\nerror: no context\nerror: other"), "no context");
        assert_eq!(first_error("error[K0203]: no such verb"), "error[K0203]: no such verb");
        assert_eq!(
            first_error("blocked: w1 check disk: full\nhint: clean it"),
            "blocked: w1 check disk: full"
        );
        assert_eq!(first_error("done"), "");
    }
}
