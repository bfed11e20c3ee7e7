//! `kup watch [RUN]`: follows a run that this or another kup process executes. It prints new events like `kup show`, or
//! serves the page of `kup report` with the newest state. Both read only the journal.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use operations::advice::{next_command, remaining};
use operations::plan::estimate::StepDurations;
use operations::random_code::random_code;
use operations::record::run_record::RunRecord;
use operations::{Error, Exit, Result};
use tokio::net::TcpListener;

use crate::cli::Cli;
use crate::report::{LiveData, RunSnapshot, page, reporter};
use crate::run::next_steps::{print_exceptions, print_with_nodes};
use crate::run::output::print_events;
use crate::run::watch::{TaggedPage, serve};

/// The time between two looks at the journal.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often the times on the page are updated while nothing happens, in milliseconds.
const REFRESH_MS: u64 = 10_000;
/// The length of the key in the address. Each letter has 5 bits.
const KEY_LENGTH: usize = 20;

/// Prints the events of a run until no process executes it.
pub(crate) fn watch(cli: &Cli, run: Option<&str>) -> Result<Exit> {
    let console = cli.console;
    let mut saved = RunRecord::open_to_show(&cli.context, run)?;
    saved.must_be_here("watch")?;
    console.say(&saved.cluster_line());

    let mut reporter = reporter(console.style, console.verbose, &saved, true);
    let mut printed = 0;
    loop {
        let start = Instant::now();
        // Check this before reading the journal, because a process writes the last events before it ends.
        let alive = saved.is_alive();
        saved.read_again()?;
        print_events(console, &mut *reporter, &saved, printed);
        printed = saved.recorded.events.len();

        if !alive {
            print_exceptions(console, &saved);
            print_with_nodes(cli, &saved);
            return Ok(Exit::Done);
        }
        // A long journal takes time to read. This must not slow down the run.
        std::thread::sleep(POLL_INTERVAL.max(start.elapsed() * 10));
    }
}

/// Serves the page of a run on this machine until the process ends. Without a port, uses a free one.
pub(crate) fn watch_web(cli: &Cli, run: Option<&str>, port: Option<u16>) -> Result<Exit> {
    let console = cli.console;
    let saved = RunRecord::open_to_show(&cli.context, run)?;
    let key = random_code(KEY_LENGTH)?;
    saved.must_be_here("watch")?;

    // One thread is enough for a few readers, and leaves the others to the run.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|e| Error::cannot("start the server", &e))?;
    runtime.block_on(async {
        let listener = TcpListener::bind(("127.0.0.1", port.unwrap_or(0))).await;
        let listener = listener.map_err(|e| {
            let port = port.map_or("a free port".to_string(), |port| format!("port {port}"));
            Error::cannot(&format!("use {port}"), &e).hint("without `--port`, kup picks a free port")
        })?;
        let address = listener.local_addr().map_err(|e| Error::cannot("start the server", &e))?;

        console.result(&format!("http://{address}/{key}/"));
        console.say(&saved.cluster_line());
        console.say("open this URL in a browser on this machine; Ctrl-C stops the server but not the run");

        let cli = cli.clone();
        // An earlier run can be large, so read it only once.
        let durations = StepDurations::before(&cli.context, &saved.folder);
        let served = Mutex::new(ServedRun { cli, saved, durations, length: 0 });
        let newest = move |seen: &str| {
            let mut served = served.lock().unwrap_or_else(PoisonError::into_inner);
            served.newest(seen).map_err(|error| error.message)
        };
        serve(listener, key, Arc::new(newest)).await;
        Ok(Exit::Done)
    })
}

/// A run whose page is served.
struct ServedRun {
    cli: Cli,
    saved: RunRecord,
    /// The expected durations of its steps, as known at its start.
    durations: StepDurations,
    /// The length of the journal when it was read, in bytes.
    length: u64,
}

impl ServedRun {
    /// Returns the newest page, or `None` if the tag is still the newest.
    fn newest(&mut self, seen: &str) -> Result<Option<TaggedPage>> {
        let alive = self.saved.is_alive();
        let journal = self.saved.folder.journal();
        let length =
            journal.metadata().map_err(|e| Error::of_file(Exit::Environment, "read", &journal, &e))?.len();
        if length != self.length {
            self.saved.read_again()?;
            self.length = length;
        }

        let tag = format!("\"{length}-{alive}-{}\"", self.saved.now(alive) / REFRESH_MS);
        if tag == seen {
            return Ok(None);
        }
        Ok(Some(TaggedPage { html: html(&self.cli, &self.saved, &self.durations), tag }))
    }
}

fn html(cli: &Cli, saved: &RunRecord, durations: &StepDurations) -> String {
    let run = RunSnapshot::new(saved);
    let mut next = next_command::alternatives(&cli.context, saved, run.alive);
    // An active run can wait for an approval, while its other steps continue.
    if run.alive && next.is_empty() && !saved.state().open_approvals.is_empty() {
        next.push(next_command::approval());
    }
    page(
        &run,
        &remaining::lines(&cli.context, saved),
        &next,
        Some(&LiveData { left: run.time_left(|| durations.clone()) }),
    )
}
