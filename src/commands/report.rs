//! `kup report [RUN]`: prints an HTML page about a run.

use super::status::word;
use crate::cli::config::Cli;
use crate::cli::console::Style;
use crate::cli::error::Error;
use crate::cli::exit::Exit;
use crate::cli::next_command;
use crate::record::saved_run::SavedRun;
use crate::report::why::Why;
use crate::report::{for_people, page};

/// Prints the page.
pub(crate) fn report(cli: &Cli, run: Option<&str>) -> Result<Exit, Error> {
    if cli.console.style == Style::Json {
        return Err(Error::usage("a report is a page of HTML, and not JSON")
            .hint("`kup show RUN --json` has all that happened"));
    }
    let saved = SavedRun::open(cli, run)?;
    let why = Why::new(&saved);
    let state = for_people(word(why.scheduler().state().mode));
    let next = next_command::of_run(cli, &saved, why.scheduler(), why.is_alive());
    cli.console.text(&page(&saved, why.scheduler(), state, &why.run(), &next));
    Ok(Exit::Done)
}
