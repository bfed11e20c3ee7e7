//! `kup logs [RUN] [NODE]`: prints the commands of a run with their output.

use std::time::Duration;

use dsl::value::LOCAL;
use operations::record::run_location::RunLocation;
use operations::record::run_record::RunRecord;
use operations::{Error, Exit, Result, one_line};
use runtime::logs::{DIRECTORY, EntryKind, LogEntry, LogReader};

use super::run_and_node::{run_and_node, unknown_node};
use crate::cli::Cli;
use crate::report::logs::LogText;
use crate::report::{state_text, typed_line};
use crate::style::OutputStyle;
use crate::terminal::{console, pager};

/// The time between two looks at the log.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Prints the log of a run, or of one of its nodes. With `follow`, continues until no process executes the run.
pub(crate) fn logs(cli: &Cli, words: &[String], follow: bool) -> Result<Exit> {
    let console = cli.console;
    let (mut saved, node) = run_and_node(cli, words)?;
    if let Some(node) = node
        && node != LOCAL
        && !saved.stored.inventory.nodes.contains_key(node)
    {
        return Err(unknown_node(&saved, node));
    }
    if follow && matches!(saved.place, RunLocation::Elsewhere(_)) {
        return Err(Error::usage("`kup logs -f` does not work with `--journal`")
            .hint("omit `--journal` on the machine that executes the run"));
    }

    // With `--journal`, the record is a temporary copy.
    let folder = cli.context.store()?.get(saved.id()).unwrap_or_else(|| saved.folder.clone());
    let directory = folder.path().join(DIRECTORY);
    if !directory.exists() && is_in_secrets(&saved) {
        return Err(Error::usage(format!("this machine has no logs for run {}", saved.id())).hint(
            "logs are not stored in Secrets; run `kup logs` on the machine that executes the run, or with \
             `kubectl exec` for a Job",
        ));
    }
    if console.style != OutputStyle::Json {
        console.say(&one_line(&format!("run {}, {}", saved.id(), saved.cluster_line())));
    }

    let mut reader = LogReader::new(folder.path());
    let mut text = LogText::new(saved.plan());
    let mut is_empty = true;
    loop {
        // Check this first, because a process writes its last entries before it ends.
        let goes_on = follow && saved.is_alive();
        let entries =
            reader.read_new().map_err(|e| Error::of_file(Exit::Environment, "read", &directory, &e))?;

        let mut lines = Vec::new();
        for entry in entries.iter().filter(|entry| node.is_none_or(|node| is_about(entry, node))) {
            lines.push(if console.style == OutputStyle::Json {
                typed_line("log", entry)
            } else {
                text.next(entry)
            });
        }
        is_empty &= lines.is_empty();
        if follow {
            for line in &lines {
                console.result(line);
            }
        } else if !is_empty {
            pager::page(console, &lines.join("\n"));
        }

        if !goes_on || console::is_closed() {
            break;
        }
        std::thread::sleep(POLL_INTERVAL);
    }

    if is_empty {
        console.say(&why_empty(&saved, node, directory.exists()));
    }
    if is_in_secrets(&saved) {
        console.note("showing only the part of the run that executed on this machine");
    }
    if follow && !console::is_closed() {
        saved.read_again()?;
        let state = if saved.is_stopped() { state_text(&saved) } else { "interrupted".to_string() };
        console.say(&format!("run {}: {state}", one_line(saved.id())));
    }
    Ok(Exit::Done)
}

fn is_in_secrets(saved: &RunRecord) -> bool {
    !matches!(saved.place, RunLocation::Here)
}

/// Returns whether a command ran on a node or for it. Gaps and pauses concern every node.
fn is_about(entry: &LogEntry, node: &str) -> bool {
    matches!(entry.kind, EntryKind::Gap | EntryKind::Run)
        || [&entry.node, &entry.host].iter().any(|name| name.as_deref() == Some(node))
}

fn why_empty(saved: &RunRecord, node: Option<&str>, has_logs: bool) -> String {
    if !has_logs {
        let show = saved.command("show");
        return format!(
            "this run has no logs (they require kup 0.7 or later); `{show} --verbose` prints its journal"
        );
    }
    let place = node.map(|node| format!(" on {}", one_line(node))).unwrap_or_default();
    format!("no command has changed anything or failed{place}")
}
