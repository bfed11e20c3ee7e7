//! `kup show [RUN]`: prints the events of a journal in the same format as during the run.

use operations::record::run_record::RunRecord;
use operations::{Exit, Result, one_line};

use crate::cli::Cli;
use crate::report::{node_lines, reporter};
use crate::run::next_steps::print_exceptions;
use crate::run::output::print_events;
use crate::style::OutputStyle;

/// Prints the events of a run.
pub(crate) fn show(cli: &Cli, run: Option<&str>) -> Result<Exit> {
    let console = cli.console;
    let saved = RunRecord::open_to_show(&cli.context, run)?;
    if console.style != OutputStyle::Json {
        let header = &saved.recorded.header;
        let begun = format!("started {} by {} on {}", header.started, header.user, header.host);
        console.say(&one_line(&format!("run {}, {begun}", header.run)));
        console.say(&saved.cluster_line());
    }

    print_events(console, &mut *reporter(console.style, console.verbose, &saved, true), &saved, 0);

    if console.style != OutputStyle::Json {
        print_exceptions(console, &saved);
        for line in node_lines(&saved, saved.is_alive()) {
            console.say(&line);
        }
    }
    if let Some(incomplete) = saved.recorded.incomplete {
        console.say(&format!(
            "the last {} bytes of the journal are an incomplete record and were ignored",
            incomplete.bytes
        ));
    }
    Ok(Exit::Done)
}
