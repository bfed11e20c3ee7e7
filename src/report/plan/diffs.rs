//! The output of `--diff`.

use indexmap::IndexSet;
use operations::escape::one_line;
use operations::plan::diffs::Diff;
use operations::printable;
use serde_json::json;
use stdlib::verb;

use crate::report::json::typed_line;
use crate::style::{BOLD, CYAN, GREEN, RED, RESET};

/// The number of nodes that a heading lists.
const NAMED: usize = 10;

/// Returns a diff under a heading with its nodes.
pub(crate) fn text(diff: &Diff, nodes: &IndexSet<String>) -> String {
    let mut heading = diff.subject.clone();
    if !nodes.is_empty() {
        let nodes: Vec<String> = nodes.iter().cloned().collect();
        heading += &format!(" on {}", verb::first_of(&nodes, NAMED));
    }
    if let Some(note) = &diff.note {
        heading += &format!(" ({note})");
    }

    let mut text = format!("\n{BOLD}{}{RESET}", one_line(&heading));
    for line in printable(&diff.text).lines() {
        let color = match line.chars().next() {
            Some('+') => GREEN,
            Some('-') => RED,
            Some('@') => CYAN,
            _ => "",
        };
        text.extend(["\n", color, line, RESET]);
    }
    text
}

/// Returns a diff as a line of JSON.
pub(crate) fn json_line(diff: &Diff, nodes: &IndexSet<String>) -> String {
    let Diff { subject, note, text } = diff;
    typed_line("diff", &json!({ "subject": subject, "nodes": nodes, "note": note, "diff": printable(text) }))
}
