//! `kup why [RUN] [NODE]`: explains why something is waiting or has failed, as a tree of causes.

use std::collections::BTreeSet;

use engine::plan::Plan;
use operations::record::run_record::RunRecord;
use operations::record::{next_command, remaining};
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
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let (saved, node) = match words[..] {
        [] => (RunRecord::open(&cli.context, None)?, None),
        [run, node, ..] => (RunRecord::open(&cli.context, Some(run))?, Some(node)),
        [run] if cli.context.store()?.get(run).is_some() => (RunRecord::open(&cli.context, Some(run))?, None),
        [one] => match RunRecord::open(&cli.context, None) {
            Ok(latest) if has_node(&latest.stored.plan, one) || latest.exceptions().of(one).is_some() => {
                (latest, Some(one))
            }
            latest => match RunRecord::open(&cli.context, Some(one)) {
                Ok(saved) => (saved, None),
                // The word is neither a node nor a run. It is most likely a misspelled node.
                Err(_) => (latest?, Some(one)),
            },
        },
    };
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
        node_lines(&saved, run.alive).iter().for_each(|line| console.wrapped(line));
    }
    for hint in hints {
        console.wrapped(&format!("{CYAN}hint{RESET}: {}", one_line(hint)));
    }
    remaining::lines(&cli.context, &saved).iter().for_each(|line| console.wrapped(line));
    if console.style == Style::Human {
        proposal_rows(cli, &saved, run.alive).iter().for_each(|rows| console.result(rows));
    } else {
        commands.iter().for_each(|command| console.result(&format!("next: {command}")));
    }
    Ok(Exit::Done)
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

fn has_node(plan: &Plan, node: &str) -> bool {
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
