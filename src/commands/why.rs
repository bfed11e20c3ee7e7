//! `kup why [RUN] [NODE]`: explains why something is waiting or has failed, as a tree of causes.

use operations::advice::{next_command, remaining};
use operations::{Exit, Result, one_line};

use super::run_and_node::{run_and_node, unknown_node};
use crate::cli::Cli;
use crate::report::why::{CauseKind, WhyCause};
use crate::report::{RunSnapshot, ending, node_lines, warn_of_exceptions, why_line};
use crate::run::next_steps::proposal_rows;
use crate::style::{BOLD, CYAN, OutputStyle, RESET};
use crate::terminal::Console;

/// Prints the causes. A single word is a node of the latest run if that run has such a node, and otherwise a
/// run.
pub(crate) fn why(cli: &Cli, words: &[String]) -> Result<Exit> {
    let console = cli.console;
    let (saved, node) = run_and_node(cli, words)?;
    let run = RunSnapshot::new(&saved);
    let roots = match node {
        None => vec![run.explain()],
        Some(node) => run.explain_node(node).ok_or_else(|| unknown_node(&saved, node))?,
    };
    if console.style == OutputStyle::Json {
        let commands = next_command::for_run(&cli.context, &saved, run.alive);
        console.result(&why_line(&run, node, roots, commands));
        return Ok(Exit::Done);
    }

    console.say(&saved.cluster_line());
    if node.is_none()
        && let Some(line) = ending::versions(&saved)
    {
        console.say(&console.layout().line(&line));
    }

    let mut hints = Vec::new();
    for root in &roots {
        let title = format!("{BOLD}{}{RESET}", one_line(&root.text));
        console.result(&if root.kind == CauseKind::Run { warn_of_exceptions(&saved, &title) } else { title });
        collect_hints(root, &mut hints);
        for cause in root.shown() {
            print_cause(console, cause, 1, root.kind == CauseKind::Run);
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
    if !console.is_brief() {
        for (label, command) in next_command::for_script(&cli.context, &saved, run.alive) {
            console.result(&format!("{label}: {command}"));
        }
    } else if let Some(rows) = proposal_rows(cli, &saved, run.alive) {
        console.result(&rows);
    }
    Ok(Exit::Done)
}

fn print_cause(console: Console, cause: &WhyCause, depth: usize, side_by_side: bool) {
    let mark = if side_by_side { "" } else { "<- " };
    let head = format!("{}{mark}", "  ".repeat(depth));
    console.result(&console.layout().wrap(&head, &one_line(&cause.text)));
    for inner in cause.shown() {
        print_cause(console, inner, depth + 1, cause.kind == CauseKind::Run);
    }
}

/// Collects all hints without duplicates.
fn collect_hints<'c>(cause: &'c WhyCause, hints: &mut Vec<&'c str>) {
    if !cause.hint.is_empty() && !hints.contains(&cause.hint.as_str()) {
        hints.push(&cause.hint);
    }
    for inner in &cause.causes {
        collect_hints(inner, hints);
    }
}
