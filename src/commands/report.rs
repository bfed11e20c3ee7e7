//! `kup report [RUN]`: prints an HTML page about a run.

use operations::advice::{next_command, remaining};
use operations::record::run_record::RunRecord;
use operations::{Error, Exit, Result};

use crate::cli::Cli;
use crate::report::{Snapshot, page};
use crate::style::Style;

/// Prints the page.
pub(crate) fn report(cli: &Cli, run: Option<&str>) -> Result<Exit> {
    if cli.console.style == Style::Json {
        return Err(Error::usage("`kup report` writes HTML and does not support `--json`")
            .hint("use `kup show RUN --json` for all events"));
    }
    let saved = RunRecord::open_to_show(&cli.context, run)?;
    let run = Snapshot::new(&saved);
    let next = next_command::alternatives(&cli.context, &saved, run.alive);
    cli.console.text(&page(&run, &remaining::lines(&cli.context, &saved), &next, None));
    Ok(Exit::Done)
}
