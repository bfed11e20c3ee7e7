//! `kup show RUN`: prints the events of a journal in the same format as during the run.

use crate::cli::config::Cli;
use crate::cli::console::Style;
use crate::cli::error::Error;
use crate::cli::escape::one_line;
use crate::cli::exit::Exit;
use crate::record::run_record::RunRecord;
use crate::report::reporter;

/// Prints the events of a run.
pub(crate) fn show(cli: &Cli, run: &str) -> Result<Exit, Error> {
    let console = cli.console;
    let saved = RunRecord::open(cli, Some(run))?;
    if console.style != Style::Json {
        let h = &saved.recorded.header;
        console.say(&one_line(&format!("run {}, begun {} by {} on {}", h.run, h.started, h.user, h.host)));
    }
    reporter(console).print(console, saved.plan(), &saved.recorded.events);
    if let Some(incomplete) = saved.recorded.incomplete {
        console.say(&format!(
            "the last {} bytes of the journal were not written to their end and do not count",
            incomplete.bytes
        ));
    }
    Ok(Exit::Done)
}
