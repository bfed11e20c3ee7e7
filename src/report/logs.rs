//! The command log of a run as text, for `kup logs` and the report.

use std::collections::HashMap;

use engine::plan::{Plan, StepId};
use operations::wording::local_time;
use operations::{one_line, printable};
use runtime::logs::{EntryKind, LogEntry};

use crate::style::{BOLD, DIM, RED, RESET, YELLOW};

/// Formats entries in their order, each under the heading of its step.
pub(crate) struct LogText<'p> {
    plan: &'p Plan,
    steps: HashMap<&'p str, StepId>,
    /// The step of the last heading, and whether it was being undone.
    current: Option<(Option<String>, bool)>,
    /// The last date that a heading has shown.
    date: String,
}

impl<'p> LogText<'p> {
    pub(crate) fn new(plan: &'p Plan) -> LogText<'p> {
        let steps = plan.ids().map(|id| (plan.step(id).key.as_str(), id)).collect();
        LogText { plan, steps, current: None, date: String::new() }
    }

    /// Returns the lines of the next entry.
    pub(crate) fn next(&mut self, entry: &LogEntry) -> String {
        let step = Some((entry.step.clone(), entry.undo));
        if matches!(entry.kind, EntryKind::Gap | EntryKind::Run) || step == self.current {
            return entry_text(entry);
        }

        let gap = if self.current.is_some() { "\n" } else { "" };
        self.current = step;
        let date = local_time(entry.time, "%F %Z");
        let new_date = if date == self.date { String::new() } else { format!(" {DIM}({date}){RESET}") };
        self.date = date;
        format!("{gap}{BOLD}== {}{RESET}{new_date}\n{}", self.heading(entry), entry_text(entry))
    }

    fn heading(&self, entry: &LogEntry) -> String {
        let Some(id) = entry.step.as_deref().and_then(|key| self.steps.get(key)) else {
            return "hooks and background work".to_string();
        };
        let node = entry.node.as_ref().map(|node| format!("{node} ")).unwrap_or_default();
        let undo = if entry.undo { "undo " } else { "" };
        one_line(&format!("{node}{undo}{}", self.plan.step(*id).text))
    }
}

/// Returns a command with its output and its result, or a failure with its details.
pub(crate) fn entry_text(entry: &LogEntry) -> String {
    let time = format!("{DIM}{}{RESET}", local_time(entry.time, "%T"));
    let text = printable(&entry.text);
    let color = if entry.failed { RED } else { DIM };
    let result = format!("{color}{}{RESET}", one_line(&entry.result));
    let host = one_line(entry.host.as_deref().unwrap_or_default());

    let mut lines = vec![match entry.kind {
        EntryKind::Command | EntryKind::NodeLog => format!("{time} {host}$ {text}  [{result}]"),
        EntryKind::Failure => format!("{time} {result}: {text}"),
        EntryKind::Run => format!("{time} {YELLOW}-- {text}{RESET}"),
        EntryKind::Gap => format!("{YELLOW}{text}{RESET}"),
    }];
    for (mark, output) in [("|", &entry.stdout), ("!", &entry.stderr)] {
        for line in printable(output).lines() {
            lines.push(format!("  {DIM}{mark}{RESET} {line}"));
        }
    }
    lines.join("\n")
}
