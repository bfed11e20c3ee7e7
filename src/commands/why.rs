//! `kup why [RUN] [NODE]`: explains why something is waiting or has failed, as a tree of causes.

use std::collections::BTreeSet;

use engine::plan::Plan;
use operations::advice::{next_command, remaining};
use operations::record::run_record::RunRecord;
use operations::{Error, Exit, Result, one_line};

use crate::cli::Cli;
use crate::report::why::{Cause, Kind};
use crate::report::{Snapshot, node_lines, warn_of_exceptions, why_line};
use crate::run::next_steps::proposal_rows;
use crate::style::{BOLD, CYAN, RESET, Style};
use crate::terminal::Console;

/// Prints the causes. A single word is a node of the latest run if that run has such a node, and otherwise a
/// run.
pub(crate) fn why(cli: &Cli, words: &[String]) -> Result<Exit> {
    let console = cli.console;
    let (saved, node) = run_and_node(cli, words)?;
    let run = Snapshot::new(&saved);
    let roots = match node {
        None => vec![run.explain()],
        Some(node) => run.explain_node(node).ok_or_else(|| unknown_node(&saved, node))?,
    };
    let commands = next_command::for_run(&cli.context, &saved, run.alive);
    if console.style == Style::Json {
        console.result(&why_line(&run, node, roots, commands));
        return Ok(Exit::Done);
    }

    console.say(&saved.cluster_line());
    let mut hints = Vec::new();
    for root in &roots {
        let title = format!("{BOLD}{}{RESET}", one_line(&root.text));
        console.result(&if root.kind == Kind::Run { warn_of_exceptions(&saved, &title) } else { title });
        collect_hints(root, &mut hints);
        for cause in root.shown() {
            print_cause(console, cause, 1, root.kind == Kind::Run);
        }
    }
    if node.is_none() {
        for line in node_lines(&saved, run.alive) {
            console.wrapped(&line);
        }
    }

    // Say what the user can do.
    for hint in hints {
        console.wrapped(&format!("{CYAN}hint{RESET}: {}", one_line(hint)));
    }
    for line in remaining::lines(&cli.context, &saved) {
        console.wrapped(&line);
    }
    if console.style != Style::Human {
        for command in commands {
            console.result(&format!("next: {command}"));
        }
    } else if let Some(rows) = proposal_rows(cli, &saved, run.alive) {
        console.result(&rows);
    }
    Ok(Exit::Done)
}

/// Returns the run and the node that the words name. A single word can be either.
fn run_and_node<'w>(cli: &Cli, words: &'w [String]) -> Result<(RunRecord, Option<&'w str>)> {
    let open = |run: Option<&str>| RunRecord::open(&cli.context, run);
    let word = match words {
        [] => return Ok((open(None)?, None)),
        [run, node, ..] => return Ok((open(Some(run.as_str()))?, Some(node.as_str()))),
        [word] => word.as_str(),
    };
    if cli.context.store()?.get(word).is_some() {
        return Ok((open(Some(word))?, None));
    }

    let latest = open(None);
    let is_node = latest
        .as_ref()
        .is_ok_and(|latest| has_node(&latest.stored.plan, word) || latest.exceptions().of(word).is_some());
    if !is_node && let Ok(saved) = open(Some(word)) {
        return Ok((saved, None));
    }

    // A word that is neither a node nor a run is most likely a misspelled node.
    Ok((latest?, Some(word)))
}

fn print_cause(console: Console, cause: &Cause, depth: usize, side_by_side: bool) {
    let mark = if side_by_side { "" } else { "<- " };
    let head = format!("{}{mark}", "  ".repeat(depth));
    console.result(&console.layout().wrap(&head, &one_line(&cause.text)));
    for inner in cause.shown() {
        print_cause(console, inner, depth + 1, cause.kind == Kind::Run);
    }
}

/// Collects all hints without duplicates.
fn collect_hints<'c>(cause: &'c Cause, hints: &mut Vec<&'c str>) {
    if !cause.hint.is_empty() && !hints.contains(&cause.hint.as_str()) {
        hints.push(&cause.hint);
    }
    for inner in &cause.causes {
        collect_hints(inner, hints);
    }
}

pub(super) fn has_node(plan: &Plan, node: &str) -> bool {
    plan.steps.iter().any(|step| step.node.as_deref() == Some(node))
}

fn unknown_node(saved: &RunRecord, node: &str) -> Error {
    const NAMED: usize = 8;
    let nodes: BTreeSet<&str> = saved.plan().steps.iter().filter_map(|step| step.node.as_deref()).collect();
    let more = if nodes.len() > NAMED { ", ..." } else { "" };
    let named = nodes.iter().take(NAMED).copied().collect::<Vec<_>>().join(", ");
    Error::usage(format!("run {} does nothing on a node `{node}`", saved.id()))
        .hint(format!("it has steps on {named}{more}"))
}
