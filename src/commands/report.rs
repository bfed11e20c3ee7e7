//! `kup report [RUN]`: prints an HTML page about a run.

use crate::cli::console::Style;
use crate::cli::{Cli, Error, Exit, Result, next_command};
use crate::record::run_record::RunRecord;
use crate::report::{Snapshot, page};

/// Prints the page.
pub(crate) fn report(cli: &Cli, run: Option<&str>) -> Result<Exit> {
    if cli.console.style == Style::Json {
        return Err(Error::usage("a report is a page of HTML, and not JSON")
            .hint("`kup show RUN --json` has all that happened"));
    }
    let saved = RunRecord::open(cli, run)?;
    let run = Snapshot::new(&saved);
    cli.console.text(&page(&run, &next_command::for_run(cli, &saved, run.alive), None));
    Ok(Exit::Done)
}
