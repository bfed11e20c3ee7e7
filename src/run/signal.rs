//! Handles Ctrl-C, SIGTERM and SIGHUP. After the first signal, no new steps start, and read-only waits end. The
//! second signal cancels the steps that can be cancelled safely. The third one ends kup immediately. This is safe, because the
//! journal is on disk and detached steps continue on their nodes. SIGHUP can only have the effect of a first
//! signal.
//!
//! The signals are handled on a separate thread, so that they also work while kup waits for a full pipe or
//! for an answer.

use std::process::exit;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use engine::scheduler::Input;
use operations::Exit;
use operations::signals::{CTRL_C, HANG_UP, SIGTERM, Signals};
use rustix::process::Signal;
use tokio::sync::mpsc::Sender;
use tokio::sync::mpsc::error::TrySendError;

use crate::terminal::Console;

/// Process managers send SIGKILL some time after SIGTERM; Kubernetes does so after 30 seconds. After a
/// SIGTERM, kup therefore acts as if it received another one each time this period ends.
const SIGTERM_INTERVAL: Duration = Duration::from_secs(10);

/// How long the run has to record its end after the last signal.
const EXIT_DELAY: Duration = Duration::from_secs(2);

/// The number of the part of kup that handles signals now. Earlier parts ignore them.
static HANDLER: AtomicU32 = AtomicU32::new(0);

/// Whether a signal has interrupted a run of this process.
static HAS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Returns whether a signal has asked this process to end during a run.
pub(crate) fn has_interrupted() -> bool {
    HAS_INTERRUPTED.load(Ordering::Relaxed)
}

/// Waits for a signal that asks kup to end, while no run is active.
pub(crate) async fn wait() -> std::io::Result<()> {
    HANDLER.fetch_add(1, Ordering::Relaxed);
    Signals::new()?.with_hang_up().next().await;
    Ok(())
}

/// Passes signals to the run and explains their effect to the user.
#[derive(Clone)]
pub(crate) struct Interrupts {
    console: Console,
    inputs: Sender<Input>,
    /// The number of signals so far.
    count: Arc<AtomicU32>,
    /// The exit code to use when the run is over, or when kup must exit early.
    exit: Arc<AtomicU8>,
}

impl Interrupts {
    /// Creates the signal handling of a run.
    pub(crate) fn new(console: Console, inputs: Sender<Input>) -> Interrupts {
        let exit = Arc::new(AtomicU8::new(Exit::Paused.code()));
        Interrupts { console, inputs, count: Arc::default(), exit }
    }

    /// Stores the exit code of the run. From now on, a signal ends kup immediately with this code.
    pub(crate) fn ended(&self, exit: Exit) {
        self.exit.store(exit.code(), Ordering::Relaxed);
    }

    /// Starts to handle signals.
    pub(crate) fn listen(&self) {
        let this = self.clone();
        let (ready, listens) = mpsc::channel();
        let handler = HANDLER.fetch_add(1, Ordering::Relaxed) + 1;

        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let Ok(runtime) = runtime else { return };
            runtime.block_on(async {
                // Without the handlers, a signal ends kup immediately. The journal is also safe in this case.
                let Ok(signals) = Signals::new().map(Signals::with_hang_up) else { return };
                let _ = ready.send(());
                this.take(handler, signals).await;
            });
        });

        if listens.recv().is_err() {
            self.console.alarm("warning: cannot install signal handlers; Ctrl-C will exit immediately");
        }
    }

    /// Passes each signal to the run, until another part of kup takes over. `handler` is the number of this part in [`HANDLER`].
    async fn take(&self, handler: u32, mut signals: Signals) {
        let mut terminated = false;
        loop {
            // After a SIGTERM, kup repeats it by itself, to end before the SIGKILL that follows.
            let signal = tokio::select! {
                signal = signals.next() => signal,
                () = tokio::time::sleep(SIGTERM_INTERVAL), if terminated => Signal::TERM,
            };
            if HANDLER.load(Ordering::Relaxed) != handler {
                return;
            }
            if signal == Signal::HUP {
                self.hung_up();
                continue;
            }

            terminated |= signal == Signal::TERM;
            let before = self.count.fetch_add(1, Ordering::Relaxed);
            self.send(if signal == Signal::TERM { SIGTERM } else { CTRL_C });

            // The third signal ends kup, after a moment in which the run can record its end.
            if before >= 2 {
                let code = self.exit.clone();
                std::thread::spawn(move || {
                    std::thread::sleep(EXIT_DELAY);
                    exit(i32::from(code.load(Ordering::Relaxed)));
                });
                self.console.view.close();
            }
            self.console.alarm(what_follows(before, terminated));
        }
    }

    /// Handles the loss of the terminal: no new steps start. It has no effect after another signal.
    pub(crate) fn hung_up(&self) {
        let is_first = self.count.compare_exchange(0, 1, Ordering::Relaxed, Ordering::Relaxed).is_ok();
        if is_first {
            self.send(HANG_UP);
            // If stderr is a file, the message can be read later.
            self.console.alarm(
                "the terminal hung up: running steps will finish, and no new ones will start; see `kup \
                 status` for what to do next",
            );
        }
    }

    fn send(&self, by: &str) {
        HAS_INTERRUPTED.store(true, Ordering::Relaxed);
        match self.inputs.try_send(Input::Interrupt { by: by.to_string(), why: String::new() }) {
            // If the channel is full, the run has already received enough signals.
            Ok(()) | Err(TrySendError::Full(_)) => {}
            // The run is over, and kup only has to release its lock.
            Err(TrySendError::Closed(_)) => exit(i32::from(self.exit.load(Ordering::Relaxed))),
        }
    }
}

/// Returns the message for a signal. `before` is the number of earlier signals, and `terminated` is true after a SIGTERM.
fn what_follows(before: u32, terminated: bool) -> &'static str {
    match (before, terminated) {
        (0, false) => {
            "stopping: running steps will finish, and no new ones will start. Press Ctrl-C again to cancel \
             running steps where safe"
        }
        (0, true) => {
            "stopping: no new steps will start. Steps still running after 10 seconds are canceled where \
             safe, and kup exits 10 seconds later"
        }
        (1, _) => "canceling running steps where safe. Press Ctrl-C again to exit immediately",
        _ => "exiting immediately; see `kup status` for what to do next",
    }
}
