//! `kup why [RUN] [NODE]`: explains why something is waiting or has failed, as a tree of causes.

use engine::plan::Plan;

use super::status::word;
use crate::cli::config::Cli;
use crate::cli::console::{BOLD, CYAN, Console, RESET, Style};
use crate::cli::error::Error;
use crate::cli::escape::one_line;
use crate::cli::exit::Exit;
use crate::cli::next_command;
use crate::record::saved_run::SavedRun;
use crate::report::why::{Cause, Kind, Why};
use crate::report::{WhyLine, line};

/// Prints the causes. A single word is a node of the latest run if that run has such a node, and otherwise a
/// run.
pub(crate) fn why(cli: &Cli, words: &[String]) -> Result<Exit, Error> {
    let console = cli.console;
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let (saved, node) = match words[..] {
        [] => (SavedRun::open(cli, None)?, None),
        [run, node, ..] => (SavedRun::open(cli, Some(run))?, Some(node)),
        [one] => match SavedRun::open(cli, None) {
            Ok(latest) if knows(&latest.stored.plan, one) => (latest, Some(one)),
            latest => match SavedRun::open(cli, Some(one)) {
                Ok(saved) => (saved, None),
                // The word is neither a node nor a run. It is most likely a misspelled node.
                Err(_) => (latest?, Some(one)),
            },
        },
    };
    let why = Why::new(&saved);
    let roots = match node {
        None => vec![why.run()],
        Some(node) => why.node(node).ok_or_else(|| stranger(&saved, node))?,
    };
    let commands = next_command::of_run(cli, &saved, why.scheduler(), why.is_alive());
    if console.style == Style::Json {
        let causes = match node {
            None => roots.into_iter().flat_map(|root| root.causes).collect(),
            Some(_) => roots,
        };
        console.result(&line(&WhyLine {
            v: crate::report::VERSION,
            kind: "why".to_string(),
            run: saved.recorded.header.run.clone(),
            state: word(why.scheduler().state().mode).to_string(),
            alive: why.is_alive(),
            node: node.map(str::to_string),
            causes,
            next: commands,
        }));
        return Ok(Exit::Done);
    }
    let mut hints = Vec::new();
    for root in &roots {
        console.result(&format!("{BOLD}{}{RESET}", one_line(&root.text)));
        collect(root, &mut hints);
        for cause in &root.causes {
            tell(console, cause, 1, root.kind == Kind::Run);
        }
    }
    for hint in hints {
        console.result(&format!("{CYAN}hint{RESET}: {}", one_line(hint)));
    }
    for command in commands {
        console.result(&format!("next: {command}"));
    }
    Ok(Exit::Done)
}

fn tell(console: Console, cause: &Cause, depth: usize, side_by_side: bool) {
    let mark = if side_by_side { "" } else { "<- " };
    console.result(&format!("{:indent$}{mark}{}", "", one_line(&cause.text), indent = 2 * depth));
    for inner in &cause.causes {
        tell(console, inner, depth + 1, cause.kind == Kind::Run);
    }
}

/// Collects all hints without duplicates.
fn collect<'c>(cause: &'c Cause, hints: &mut Vec<&'c str>) {
    if !cause.hint.is_empty() && !hints.contains(&cause.hint.as_str()) {
        hints.push(&cause.hint);
    }
    for inner in &cause.causes {
        collect(inner, hints);
    }
}

fn knows(plan: &Plan, node: &str) -> bool {
    plan.steps.iter().any(|step| step.node.as_deref() == Some(node))
}

fn stranger(saved: &SavedRun, node: &str) -> Error {
    const NAMED: usize = 8;
    let mut nodes: Vec<&str> =
        saved.stored.plan.steps.iter().filter_map(|step| step.node.as_deref()).collect();
    nodes.sort_unstable();
    nodes.dedup();
    let more = if nodes.len() > NAMED { ", ..." } else { "" };
    let named = nodes.iter().take(NAMED).copied().collect::<Vec<_>>().join(", ");
    Error::usage(format!("run {} does nothing on a node `{node}`", saved.recorded.header.run))
        .hint(format!("it has steps on {named}{more}"))
}
