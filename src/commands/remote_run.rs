//! `kup status` and `kup abort` for a run of which this machine has no current copy.

use operations::record::remote_runs::RemoteRun;
use operations::run::cluster_notes;
use operations::wording::utc_time;
use operations::{Exit, Result, one_line};

use crate::cli::Cli;
use crate::report::typed_line;
use crate::style::{BOLD, OutputStyle, RESET};

/// Prints what the cluster knows about a run.
pub(super) fn print(cli: &Cli, remote: &RemoteRun) {
    let console = cli.console;
    if console.style == OutputStyle::Json {
        return console.result(&typed_line("remote_run", remote));
    }

    let RemoteRun { run, title, by, state, progress, cordoned, next, .. } = remote;
    console.wrapped(&format!("{BOLD}{}{RESET}", one_line(title)));
    let mut lines = vec![format!("run {run} by {by}, on another machine"), format!("state: {state}")];
    lines.push(format!(
        "last sign of life: {}",
        utc_time(remote.last_seen.as_millisecond().unsigned_abs(), 0)
    ));
    lines.extend((!progress.is_empty()).then(|| format!("progress: {progress}")));
    lines.extend((!cordoned.is_empty()).then(|| format!("cordoned by this run: {}", cordoned.join(", "))));
    match next.as_slice() {
        [] => lines.push("if its process is gone, the lock expires within a minute".to_string()),
        [close] => {
            let options = &remote.journal_options;
            let with = if options.is_empty() { String::new() } else { format!(" with{options}") };
            lines.extend([
                format!("to finish its work, repeat its command here{with}"),
                format!("or close it: {close}"),
            ]);
        }
        [repeat, .., close] => {
            lines.extend([format!("finish its work: {repeat}"), format!("or close it: {close}")])
        }
    }
    for line in lines {
        console.result(&one_line(&line));
    }
}

/// Closes a run for all its copies.
pub(super) fn abort(cli: &Cli, remote: &RemoteRun, yes: bool) -> Result<Exit> {
    let console = cli.console;
    let (run, by) = (one_line(&remote.run), one_line(&remote.by));
    console.must_be_able_to_ask(yes, "kup status")?;
    console.confirm(
        yes,
        &format!("Close run {run} by {by}? No copy of it can continue or roll back afterward."),
    )?;
    cluster_notes::close_remote(&cli.context, &remote.run)?;

    console.say(&format!("run {run} is closed; nothing was undone"));
    let release = cli.context.global.complete("kup run std/release");
    console.say(&format!("to return its cordons and package holds: {release}"));
    Ok(Exit::Done)
}
