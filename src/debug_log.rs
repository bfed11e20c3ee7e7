//! Sends the events of `tracing` to the debug log of a real run, and to stderr if `KUP_LOG` is set.

use std::io::{self, Write};

use runtime::logs::debug;
use runtime::secret::without_secrets;
use tracing::subscriber::Interest;
use tracing::{Level, Metadata};
use tracing_subscriber::filter::{DynFilterFn, EnvFilter, LevelFilter};
use tracing_subscriber::prelude::*;
use tracing_subscriber::{Registry, fmt};

/// Installs the subscriber, if this process can need one. `KUP_LOG` is a filter such as `debug`.
pub(crate) fn install(executes_a_run: bool) {
    let filter = EnvFilter::try_from_env("KUP_LOG").ok();
    if filter.is_none() && !executes_a_run {
        return;
    }

    let interest =
        |event: &Metadata<'_>| if belongs_in_file(event) { Interest::sometimes() } else { Interest::never() };
    let is_logged = DynFilterFn::<Registry, _>::new(|event, _| debug::is_open() && belongs_in_file(event))
        .with_callsite_filter(interest)
        .with_max_level_hint(LevelFilter::DEBUG);
    let to_file = fmt::layer::<Registry>().with_ansi(false).with_writer(|| MessageWriter(debug::append));

    if let Some(filter) = filter {
        let to_stderr =
            fmt::layer().with_ansi(false).with_writer(|| MessageWriter(print)).with_filter(filter);
        Registry::default().with(to_file.with_filter(is_logged)).with(to_stderr).init();
    } else {
        // With a per-layer filter, a simulation would still build each span and message, only to discard it.
        Registry::default().with(to_file.and_then(is_logged)).init();
    }
}

/// The debug events of libraries are left out, because they can quote the bodies of requests.
fn belongs_in_file(event: &Metadata<'_>) -> bool {
    let most = if event.target().starts_with("kup") { Level::DEBUG } else { Level::WARN };
    *event.level() <= most
}

fn print(message: &str) {
    let _ = io::stderr().write_all(without_secrets(message).as_bytes());
}

/// Passes each write to a function. The subscriber writes one complete message at a time, so no secret is split.
struct MessageWriter(fn(&str));

impl Write for MessageWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0(&String::from_utf8_lossy(bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
