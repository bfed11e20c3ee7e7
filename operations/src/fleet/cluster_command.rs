//! Runs `kup run --key` for one cluster of a fleet, in a child process.
//!
//! A fleet plans its clusters in its own process. But a run uses what a process has only once: the dated tables with which the
//! run has started, the signals, the output, and the variables of OpenTelemetry. A crash also stops only one cluster, and a
//! person can continue that cluster with the same command.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use engine::scheduler::RunMode;
use engine::stop::StopCause;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::fleet::progress::awaits_window;
use crate::fleet::waves::FleetCaller;
use crate::record::control_socket::{ControlRequest, send};
use crate::record::key;
use crate::record::run_record::RunRecord;
use crate::signals::Signals;
use crate::{Context, Exit, Notice, Result};

/// How long kup waits if another process works on a cluster, before it tries again. The time doubles after each attempt.
const FIRST_DELAY: Duration = Duration::from_secs(1);

const MAX_DELAY: Duration = Duration::from_secs(60);

/// How often kup looks whether a run only waits for its next window.
const WINDOW_INTERVAL: Duration = Duration::from_secs(10);

/// The variable of OpenTelemetry with attributes for traces and metrics.
pub(super) const ATTRIBUTES: &str = "OTEL_RESOURCE_ATTRIBUTES";

/// The command `kup run --key` of a cluster.
pub(super) struct ClusterCommand {
    pub(super) cluster: String,
    /// The program, which replaces the first word of the line.
    pub(super) kup: PathBuf,
    pub(super) line: String,
    /// The file for the output.
    pub(super) log: PathBuf,
    pub(super) cx: Context,
    pub(super) key: String,
    /// Whether the run pauses instead of waiting for a window. A simulated run waits in virtual time.
    pub(super) pauses_for_windows: bool,
    pub(super) caller: FleetCaller,
}

impl ClusterCommand {
    /// Runs the process until it ends, and passes signals on to it. Returns its exit code and its first error. While
    /// another process works on the cluster, tries again.
    pub(super) async fn run(self) -> io::Result<(u8, String)> {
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
                self.cx.report(Notice::ClusterBusy { cluster: &self.cluster });
            }
            if is_stopping
                || self.caller == FleetCaller::Schedule
                || timeout(delay, signals.next()).await.is_ok()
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
            let waits = |run: &RunRecord| run.state().mode == RunMode::Going && awaits_window(run);
            if let Some(run) = key::open(&self.cx, &self.key).ok().flatten().filter(waits) {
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
    send(run, &[ControlRequest::Pause { by, why: String::new(), cause: StopCause::Window }])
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
