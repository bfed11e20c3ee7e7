//! `kup report [RUN]`: writes an HTML page about a run.

use std::io::{self, IsTerminal};
use std::path::Path;

use operations::advice::{next_command, remaining};
use operations::files::atomic_write;
use operations::record::run_record::RunRecord;
use operations::{Error, Exit, Result, one_line};

use crate::cli::Cli;
use crate::report::{RunSnapshot, page};
use crate::style::OutputStyle;

/// Prints the page. On a terminal, saves it instead.
pub(crate) fn report(cli: &Cli, run: Option<&str>) -> Result<Exit> {
    if cli.console.style == OutputStyle::Json {
        return Err(Error::usage("`kup report` writes HTML and does not support `--json`")
            .hint("use `kup show RUN --json` for all events"));
    }
    let saved = RunRecord::open_to_show(&cli.context, run)?;
    let run = RunSnapshot::new(&saved);
    let next = next_command::alternatives(&cli.context, &saved, run.alive);
    let html = page(&run, &remaining::lines(&cli.context, &saved), &next, None);
    if io::stdout().is_terminal() {
        cli.console.result(&format!("saved the report to {}", one_line(&save(&saved, &html)?)));
    } else {
        cli.console.text(&html);
    }
    Ok(Exit::Done)
}

/// Writes a new file in the current directory, and returns its name. Even an earlier report stays, because it may be edited.
fn save(saved: &RunRecord, html: &str) -> Result<String> {
    let suffixes = [String::new()].into_iter().chain((2..=u16::MAX).map(|copy| format!("-{copy}")));
    let mut names = suffixes.map(|suffix| format!("kup-report-{}{suffix}.html", saved.id()));
    let name = names.find(|name| Path::new(name).symlink_metadata().is_err()).unwrap_or_default();
    let failed = |error| Error::of_file(Exit::Environment, "write", Path::new(&name), &error);
    let created = atomic_write::create(Path::new(&name), html.as_bytes(), 0o666).map_err(failed);
    created.map(|()| name).map_err(|error| error.hint("redirect the report to a file in another directory"))
}
