//! `kup show [RUN]`: prints the events of a journal in the same format as during the run.

use crate::cli::console::Style;
use crate::cli::{Cli, Exit, Result, one_line};
use crate::record::run_record::RunRecord;
use crate::report::{node_lines, reporter};

/// Prints the events of a run.
pub(crate) fn show(cli: &Cli, run: Option<&str>) -> Result<Exit> {
    let console = cli.console;
    let saved = RunRecord::open(cli, run)?;
    if console.style != Style::Json {
        let h = &saved.recorded.header;
        console.say(&one_line(&format!("run {}, begun {} by {} on {}", h.run, h.started, h.user, h.host)));
        console.say(&saved.cluster_line());
    }
    reporter(console, &saved, true).print(console, &saved, 0);
    if console.style != Style::Json {
        node_lines(&saved, saved.is_alive()).iter().for_each(|line| console.say(line));
    }
    if let Some(incomplete) = saved.recorded.incomplete {
        console.say(&format!(
            "the last {} bytes of the journal were not written to their end and do not count",
            incomplete.bytes
        ));
    }
    Ok(Exit::Done)
}
