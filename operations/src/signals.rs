//! Receives the signals that ask kup to end, and names them for the journal. A fleet passes them on to its processes.

use futures::future::OptionFuture;
use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind, signal};

/// The name of SIGINT in a journal.
pub const CTRL_C: &str = "Ctrl-C";

/// The name of SIGTERM in a journal.
pub const SIGTERM: &str = "SIGTERM";

/// The name of SIGHUP in a journal.
pub const HANG_UP: &str = "the terminal's hang-up";

/// The signals that ask kup to end.
pub struct Signals {
    interrupt: unix::Signal,
    terminate: unix::Signal,
    hang_up: Option<unix::Signal>,
}

impl Signals {
    /// Starts to receive Ctrl-C and SIGTERM.
    pub fn new() -> std::io::Result<Signals> {
        let interrupt = signal(SignalKind::interrupt())?;
        let terminate = signal(SignalKind::terminate())?;
        Ok(Signals { interrupt, terminate, hang_up: None })
    }

    /// Also receives SIGHUP.
    pub fn with_hang_up(self) -> Signals {
        // With `nohup`, the run must continue after the terminal is closed. A handler would prevent that.
        let hang_up = if ignores_hang_up() { None } else { signal(SignalKind::hangup()).ok() };
        Signals { hang_up, ..self }
    }

    /// Waits for a signal.
    pub async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.interrupt.recv() => Signal::INT,
            _ = self.terminate.recv() => Signal::TERM,
            Some(_) = OptionFuture::from(self.hang_up.as_mut().map(unix::Signal::recv)) => Signal::HUP,
        }
    }
}

/// Returns whether SIGHUP was already ignored when kup started, as with `nohup`. This is only known on Linux.
fn ignores_hang_up() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    // SIGHUP is signal 1, which is the lowest bit.
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).is_some_and(|mask| mask & 1 == 1)
}
